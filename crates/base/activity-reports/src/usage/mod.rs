//! Who has written and read each topic, and when.
//!
//! Each broker keeps a [`UsageTracker`] of what it has served, and stores it in a file. A caller asks all brokers, so a
//! former leader still reports the clients that it had. A broker that stops gives the others a [`UsageHandover`].
//! [`known_since`] and [`Crashes`] say from when their reports together are complete.

mod file;
#[cfg(test)]
mod tests;
mod tracker;

pub use file::Save;
pub use tracker::{USER_RETENTION_MS, UsageTracker};

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{NodeId, TimestampMs};

use crate::Values;

/// A new broker starts its tracker within this time after the others have seen it.
const START_SLACK_MS: TimestampMs = 60_000;

/// Selects topics.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageQuery {
    /// Only these topics.
    pub topics: Option<Vec<String>>,
    /// Only the topics that have traffic now.
    pub only_busy: bool,
    /// Whether to list each topic's users.
    pub with_users: bool,
    /// Whether to list each topic's dependents.
    pub with_dependents: bool,
}

/// One broker's part.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageReport {
    /// From when the tracker is complete: its start, or the broker's last start after a crash.
    pub since_ms: TimestampMs,
    /// The tracker's start, if the broker has crashed since. A crash loses only the uses that were not saved yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub started_ms: Option<TimestampMs>,
    /// When it has seen each other broker serve, also one that has been removed.
    pub brokers: BTreeMap<NodeId, Span>,
    /// The topics that the caller may describe.
    pub topics: Vec<TopicUse>,
    /// Whether the caller lacks Describe on the cluster, and so gets only the users with its own principal.
    pub hides_users: bool,
    /// Whether the topics have all dependents that this broker is responsible for.
    pub has_dependents: bool,
    /// A sum over the leader epochs of the partitions in which brokers search for dependents. If it differs between
    /// two reports, a partition has moved, and neither broker may have searched it.
    pub leader_epochs: i64,
    /// The ids of Connect's status topics in which this broker has found connectors, each with whether it has also
    /// found a topic of one.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub status_topics: BTreeMap<String, bool>,
    /// Whether it has found a connector that may use topics which its configuration does not name.
    pub needs_tracking: bool,
}

/// What a broker that stops knows about the use of topics. It can take several requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct UsageHandover {
    /// The broker.
    pub broker: NodeId,
    /// The last uses, by topic id.
    pub topics: Vec<(String, LastUse)>,
    /// When it has seen each other broker serve.
    pub brokers: BTreeMap<NodeId, Span>,
    /// Only in the last request.
    pub complete: Option<HandedOver>,
}

/// A tracker has all last uses of another broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HandedOver {
    /// The epoch with which that broker stopped.
    pub epoch: i64,
    /// From when that broker's tracker was complete.
    pub since_ms: TimestampMs,
}

/// Something that needs a topic even while it has no traffic.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Dependent {
    /// One of the constants. It is text, so that a kind of a later version counts too.
    pub kind: String,
    /// Absent if the caller may not describe it.
    pub name: Option<String>,
    /// The members of a group.
    pub members: usize,
}

impl Dependent {
    /// A group with offsets in the topic, or with a member that subscribes to it.
    pub const GROUP: &str = "group";
    /// A connector that has used the topic, or whose configuration names it.
    pub const CONNECTOR: &str = "connector";
    /// The topic's Iceberg table.
    pub const TABLE: &str = "table";
    /// The mirror that writes the topic.
    pub const MIRROR: &str = "mirror";
    /// A service or an application that reads the topic when it starts, as its name or configuration suggests.
    pub const STATE: &str = "state";

    /// Whether it is a group without members.
    pub fn is_idle(&self) -> bool {
        self.kind == Dependent::GROUP && self.members == 0
    }
}

/// The first and the last time at which a broker was active.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The first time.
    pub first_ms: TimestampMs,
    /// The last time.
    pub last_ms: TimestampMs,
    /// The broker's epoch at the last time. Each new registration with the controller gives it a higher one.
    #[serde(default)]
    pub epoch: i64,
    /// What the broker handed over when it last stopped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handed_over: Option<HandedOver>,
}

impl Span {
    /// Adds what another tracker knows about the same broker. The handover with the later epoch wins.
    pub fn add(&mut self, other: Span) {
        self.first_ms = self.first_ms.min(other.first_ms);
        self.last_ms = self.last_ms.max(other.last_ms);
        self.epoch = self.epoch.max(other.epoch);
        self.handed_over = self.handed_over.max(other.handed_over);
    }
}

/// The last write and the last read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LastUse {
    /// The last Produce request, even one that was rejected.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub written_ms: Option<TimestampMs>,
    /// The last fetch of a consumer, even one that found no records.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read_ms: Option<TimestampMs>,
}

impl LastUse {
    /// The later of the two.
    pub fn latest_ms(self) -> Option<TimestampMs> {
        self.written_ms.max(self.read_ms)
    }

    /// Takes the later of each time.
    pub fn add(&mut self, other: LastUse) {
        self.written_ms = self.written_ms.max(other.written_ms);
        self.read_ms = self.read_ms.max(other.read_ms);
    }
}

/// A writer or reader of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// The principal.
    pub principal: String,
    /// The client id.
    pub client_id: String,
    /// The client's address.
    pub host: String,
    /// When it last used the topic.
    pub last: LastUse,
}

impl User {
    /// Whether both have the same principal, client id and address.
    pub fn is_same(&self, other: &User) -> bool {
        self.client_id == other.client_id && self.host == other.host && self.principal == other.principal
    }
}

/// The usage of one topic, as recorded by one broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicUse {
    /// The topic's name.
    pub topic: String,
    /// When the tracker first had the topic.
    pub first_seen_ms: TimestampMs,
    /// The broker's crashes after this time have lost no use of the topic, because the broker had no replica of it.
    /// Absent if its last crash may have lost a use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spared_since_ms: Option<TimestampMs>,
    /// The last use by anyone. It outlasts the users.
    pub last: LastUse,
    /// The users of the last 30 days.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<User>,
    /// Whether a limit has displaced users of that time.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub omits_users: bool,
    /// The groups that this broker coordinates, and what else it knows to need the topic.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<Dependent>,
    /// Bytes produced, bytes fetched and records produced, per second of the last 10 to 20 seconds.
    pub rates: Values,
    /// The size of the partitions that the broker leads.
    pub bytes: u64,
    /// How much its replicas grow in a day, divided by the replication factor. Absent while its tracker is too young.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub growth_per_day: Option<i64>,
}

/// Why earlier uses are unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    /// No broker recorded uses before.
    #[default]
    Start,
    /// This broker served clients until then, and does not report them.
    Absent(NodeId),
    /// This broker served clients before its tracker starts.
    NewTracker(NodeId),
    /// This broker started then after a crash.
    Crash(NodeId),
}

/// The time from which these reports contain every use of every topic, except those that a broker had not saved when
/// it crashed (see [`Crashes`]). `None` without a report.
///
/// A broker without a report may have served clients until the others last saw it, unless it has handed over its uses.
/// If a broker's tracker started well after the others first saw that broker serve, its earlier uses are missing: it
/// has lost its disk, or has run another version.
pub fn known_since(reports: &BTreeMap<NodeId, UsageReport>) -> Option<(TimestampMs, Cause)> {
    // Combine what all reporting brokers have seen of each broker.
    let mut spans: BTreeMap<NodeId, Span> = BTreeMap::new();
    for (broker, span) in reports.values().flat_map(|report| &report.brokers) {
        spans.entry(*broker).or_insert(*span).add(*span);
    }

    // The start of the tracker itself, even after a crash, because `Crashes` accounts for crashes by topic.
    let start_of = |report: &UsageReport| report.started_ms.unwrap_or(report.since_ms);
    // Nothing is known from before the oldest tracker.
    let mut since = (reports.values().map(start_of).min()?, Cause::Start);
    // Each broker whose uses are known only from a later time moves the result forward.
    for (broker, span) in spans {
        // A handover counts only if the broker has not been seen with a later epoch, in which it may have served again.
        let handed_over = span.handed_over.filter(|handover| handover.epoch >= span.epoch);
        let tracker_since_ms = reports.get(&broker).map(start_of).or(handed_over.map(|handover| handover.since_ms));
        match tracker_since_ms {
            None => since = since.max((span.last_ms, Cause::Absent(broker))),
            Some(start_ms) if start_ms > span.first_ms + START_SLACK_MS => {
                since = since.max((start_ms, Cause::NewTracker(broker)));
            }
            // The tracker has covered the broker since the others first saw it.
            Some(_) => {}
        }
    }
    Some(since)
}

/// The crashes of the brokers that report.
#[derive(Debug)]
pub struct Crashes(Vec<Crashed>);

#[derive(Debug)]
struct Crashed {
    broker: NodeId,
    restarted_ms: TimestampMs,
    /// [`TopicUse::spared_since_ms`] by topic.
    spared: BTreeMap<String, TimestampMs>,
}

impl Crashes {
    /// Finds them in the reports.
    pub fn of(reports: &BTreeMap<NodeId, UsageReport>) -> Crashes {
        let mut crashes = Vec::new();
        // A report has `started_ms` only after a crash. Its `since_ms` is then the time of the restart.
        for (broker, report) in reports.iter().filter(|(_, report)| report.started_ms.is_some()) {
            let spared =
                report.topics.iter().filter_map(|topic| topic.spared_since_ms.map(|ms| (topic.topic.clone(), ms)));
            crashes.push(Crashed { broker: *broker, restarted_ms: report.since_ms, spared: spared.collect() });
        }
        Crashes(crashes)
    }

    /// Advances the result of [`known_since`] past the last crash that may have lost a use of this topic.
    pub fn limit(&self, topic: &str, mut since: (TimestampMs, Cause)) -> (TimestampMs, Cause) {
        for crashed in &self.0 {
            // The broker's record is complete from its restart on, or from earlier if it had no replica of the topic
            // when it crashed.
            let complete_ms = crashed.spared.get(topic).copied().unwrap_or(crashed.restarted_ms);
            if complete_ms > since.0 {
                since = (complete_ms, Cause::Crash(crashed.broker));
            }
        }
        since
    }
}
