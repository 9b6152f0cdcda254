//! What the console requests from a broker, and the broker's response.

use serde::{Deserialize, Serialize};
use types::TimestampMs;

use crate::{Axis, Values};

/// The sections that the caller wants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Extends the broker's samples in DescribeActivity from one hour to 24.
    pub samples_of_day: bool,
    /// The report has one line for each.
    pub graphs: Vec<GraphQuery>,
    /// The lag of groups in their topics. Those that have waited for a minute come first, and then the largest lag.
    pub lags: Option<Selection>,
    /// The rates of clients in their topics, the highest first. This needs Describe on the cluster.
    pub clients: Option<Selection>,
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
pub struct Report {
    /// For each graph, the values at the points of its axis. A line is empty if the broker knows nothing.
    pub lines: Vec<Vec<Option<Values>>>,
    /// See [`Query::lags`].
    pub lags: Vec<GroupLag>,
    /// See [`Query::clients`].
    pub clients: Vec<ClientRate>,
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
    /// Whether it is behind only by records that are older than the assignment of their partition, without a commit there.
    pub predates_assignment: bool,
}

impl GroupLag {
    /// A group is behind if a record has waited for this long.
    pub const BEHIND_MS: i64 = 60_000;

    /// The larger, the more it needs attention.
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
