//! What a caller requests from a broker, and the broker's response.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use types::{NodeId, TimestampMs};

use crate::backlog::{BacklogQuery, BacklogReport};
use crate::balancer::Status;
use crate::changes::{ChangePage, ChangeQuery, Heartbeat};
use crate::load::{Load, LoadQuery};
use crate::usage::{UsageHandover, UsageQuery, UsageReport};
use crate::{Axis, Values};

/// The sections that the caller wants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActivityQuery {
    /// Extends the broker's samples in DescribeActivity from one hour to 24.
    pub samples_of_day: bool,
    /// The report has one line for each.
    pub graphs: Vec<GraphQuery>,
    /// The lag of groups in their topics. Those that have waited for a minute come first, and then the largest lag.
    pub lags: Option<Selection>,
    /// The rates of clients in their topics, the highest first. This needs Describe on the cluster.
    pub clients: Option<Selection>,
    /// Each client once, the busiest first. Without Describe on the cluster, only those of the caller's principal.
    pub client_list: Option<ClientQuery>,
    /// The writers and readers of topics.
    pub usage: Option<UsageQuery>,
    /// A page of the history of changes. Only the leader of the topic that stores the history returns one.
    pub changes: Option<ChangeQuery>,
    /// The oldest unread records behind offsets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backlogs: Vec<BacklogQuery>,
    /// The broker's traffic and disks. It needs Describe on the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<LoadQuery>,
    /// The balancer's status. It needs Describe on the cluster.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub balancer: bool,
    /// The number of this principal's delegation tokens, also of hidden ones. It needs Describe on the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens_of: Option<String>,
    /// Shows that a service which reports changes is running. If these stop, the brokers mark a gap in the history.
    #[serde(rename = "presence", skip_serializing_if = "Option::is_none")]
    pub heartbeat: Option<Heartbeat>,
    /// What a broker that stops knows about the last use of topics. It needs ClusterAction.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub handover: Option<UsageHandover>,
}

/// One subject on one axis.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GraphQuery {
    /// What the graph shows.
    pub subject: Subject,
    /// Leaves out the subject's other topics.
    pub topic: Option<String>,
    /// The points in time.
    pub axis: Axis,
}

/// What has a history. Its values are sums over the topics that the caller may describe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Subject {
    /// Bytes in, bytes out and records in, per second.
    Topic(String),
    /// The lag in offsets, the offsets finished per second, and a number above 0 while an offset is unknown.
    Group(String),
    /// What a source connector writes, with the values of a topic.
    Connector(String),
}

/// Selects the rows of a list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Selection {
    /// Only the rows of these topics.
    pub topics: Option<Vec<String>>,
    /// Only the rows of these group ids or client ids.
    pub names: Option<Vec<String>>,
    /// A part of the topic's name or of that id, in any case.
    pub search: String,
    /// The maximum number of rows. The broker lowers it to its own.
    pub limit: usize,
}

/// One broker's part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ActivityReport {
    /// For each graph, the values at the points of its axis. A line is empty if the broker knows nothing.
    pub lines: Vec<Vec<Option<Values>>>,
    /// See [`ActivityQuery::lags`].
    pub lags: Vec<GroupLag>,
    /// See [`ActivityQuery::clients`].
    pub clients: Vec<ClientRate>,
    /// See [`ActivityQuery::client_list`]. This and the next two are absent if the broker's version does not know them.
    pub client_list: Option<Vec<Client>>,
    /// See [`ActivityQuery::usage`].
    pub usage: Option<UsageReport>,
    /// See [`ActivityQuery::changes`].
    pub changes: Option<ChangePage>,
    /// See [`ActivityQuery::backlogs`]. It has only the queries about which the broker knows something.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backlogs: Vec<BacklogReport>,
    /// See [`ActivityQuery::load`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
    /// See [`ActivityQuery::balancer`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub balancer: Option<Status>,
    /// See [`ActivityQuery::tokens_of`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tokens: Option<usize>,
    /// Whether a limit has left something out of this report or out of the history.
    pub is_truncated: bool,
}

/// A group in one topic, at the coordinator's last sample.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupLag {
    /// The group id.
    pub group: String,
    /// Whether it is a share group.
    pub is_share: bool,
    /// The number of its members.
    pub members: usize,
    /// The topic.
    pub topic: String,
    /// The unfinished offsets in the partitions with a committed offset or an owner, from the oldest unread record on. Transaction
    /// markers behind that record count too.
    pub offsets: i64,
    /// The offsets that the group finishes per second.
    pub rate: f32,
    /// For how long the coordinator has seen offsets that are still unfinished.
    pub waited_ms: i64,
    /// The lag in time, as in the metric `vltava_group_lag_seconds`.
    pub age_ms: Option<i64>,
    /// Whether it is behind only by records that are older than the assignment of their partition, without a commit there.
    pub predates_assignment: bool,
}

impl GroupLag {
    /// A group is behind if a record has waited for this long.
    pub const BEHIND_MS: i64 = 60_000;

    /// The larger, the more it needs attention.
    /// The result is a sort key: whether the group is behind, and then its lag in offsets.
    pub fn rank(waited_ms: i64, offsets: i64) -> (bool, i64) {
        (waited_ms >= GroupLag::BEHIND_MS, offsets)
    }
}

/// The connections with one client id, principal and host, in one topic.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientRate {
    /// The client id.
    pub client_id: String,
    /// The principal.
    pub principal: String,
    /// The client's address.
    pub host: String,
    /// The topic.
    pub topic: String,
    /// Bytes produced, bytes fetched and records produced, per second of the last sample.
    pub rates: Values,
    /// When it last produced.
    pub produced_at_ms: Option<TimestampMs>,
}

/// Selects clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ClientQuery {
    /// The maximum number of clients. The broker lowers it to its own.
    pub limit: usize,
}

/// The connections with one principal, client id and host. A client stays listed for a moment after its last connection
/// has closed, so that the traffic of short-lived programs shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Client {
    /// The principal.
    pub principal: String,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// The software's name from ApiVersions. It is empty if the client has not sent one.
    pub software_name: String,
    /// The software's version.
    pub software_version: String,
    /// The names and versions of further software on its connections, such as that of other programs behind one NAT.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub other_software: BTreeSet<(String, String)>,
    /// Whether it is a node of this cluster.
    pub is_node: bool,
    /// The listeners of its open connections.
    pub listeners: BTreeSet<String>,
    /// The brokers of its open connections.
    pub brokers: BTreeSet<NodeId>,
    /// When the oldest of them opened.
    pub connected_at_ms: Option<TimestampMs>,
    /// The open connections.
    pub connections: i32,
    /// The requests on them.
    pub requests: i64,
    /// The time for which quotas have throttled them.
    pub throttled_ms: i64,
    /// When that last happened.
    pub throttled_at_ms: Option<TimestampMs>,
    /// The oldest version in which they have used each API, by the API's key.
    pub oldest_versions: BTreeMap<i16, i16>,
    /// Bytes produced, bytes fetched and records produced, per second of the last 10 to 20 seconds.
    pub rates: Values,
    /// The topics that it has written within the last hour, and that the caller may describe.
    pub writes: BTreeSet<String>,
    /// The same for the topics that it has read.
    pub reads: BTreeSet<String>,
    /// The kinds of requests for which a broker has recently closed its connection.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rejected: Vec<RejectedRequest>,
}

/// A client's requests of one API and version that a broker does not support or cannot parse.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RejectedRequest {
    /// The API's name.
    pub api: String,
    /// The requests' version.
    pub version: i16,
    /// What is wrong with the latest, as a clause.
    pub reason: String,
    /// The client release or setting that helps, as a clause.
    pub advice: String,
    /// The number of these requests.
    pub count: u64,
    /// When the latest arrived.
    pub at_ms: TimestampMs,
}

impl RejectedRequest {
    /// Such as "Produce v2 is rejected: the version is too old; upgrade …".
    pub fn text(&self) -> String {
        format!("{} v{} is rejected: {}; {}", self.api, self.version, self.reason, self.advice)
    }
}

impl Client {
    /// A client can send another name on each connection.
    const MAX_OTHER_SOFTWARE: usize = 16;

    /// Bytes produced and fetched, per second.
    pub fn bytes_per_second(&self) -> f32 {
        self.rates[0] + self.rates[1]
    }

    /// Adds further connections of the same client.
    /// Counts and rates are summed, sets are united, and each time keeps the earliest or latest value that its field
    /// describes.
    pub fn add(&mut self, other: Client) {
        self.add_software(other.software_name, other.software_version);
        for (name, version) in other.other_software {
            self.add_software(name, version);
        }
        self.is_node |= other.is_node;
        self.listeners.extend(other.listeners);
        self.brokers.extend(other.brokers);
        self.connected_at_ms = self.connected_at_ms.into_iter().chain(other.connected_at_ms).min();
        self.connections += other.connections;
        self.requests += other.requests;
        self.throttled_ms += other.throttled_ms;
        self.throttled_at_ms = self.throttled_at_ms.max(other.throttled_at_ms);

        for (api, version) in other.oldest_versions {
            let oldest = self.oldest_versions.entry(api).or_insert(version);
            *oldest = version.min(*oldest);
        }
        for (sum, rate) in self.rates.iter_mut().zip(other.rates) {
            *sum += rate;
        }
        self.writes.extend(other.writes);
        self.reads.extend(other.reads);
        for request in other.rejected {
            self.add_rejected(request);
        }
    }

    /// Merges the rejected requests of one API and version into one entry, which keeps its reason and its advice.
    fn add_rejected(&mut self, request: RejectedRequest) {
        match self.rejected.iter_mut().find(|known| known.api == request.api && known.version == request.version) {
            Some(known) => {
                known.count += request.count;
                known.at_ms = known.at_ms.max(request.at_ms);
            }
            None => self.rejected.push(request),
        }
    }

    /// The first software with a name becomes the client's own. Different ones go to `other_software`, up to its limit.
    fn add_software(&mut self, name: String, version: String) {
        // An empty name means that the connection has sent none, so there is nothing to add.
        let is_known = name.is_empty() || (name == self.software_name && version == self.software_version);
        if self.software_name.is_empty() {
            self.software_name = name;
            self.software_version = version;
        } else if !is_known && self.other_software.len() < Client::MAX_OTHER_SOFTWARE {
            self.other_software.insert((name, version));
        }
    }
}
