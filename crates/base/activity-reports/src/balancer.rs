//! What brokers and the balancer in the active controller tell each other, as JSON. The balancer reassigns partitions
//! by itself, for example to even out the brokers' traffic or to drain a broker.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::NodeId;

use crate::load::Load;

/// A broker's request to the active controller. The response to one without a load is the [`Status`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Call {
    /// The broker.
    pub broker: NodeId,
    /// Its load, with all replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub load: Option<Load>,
}

/// What the balancer does, as of its last round.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    /// `vltava.balancer.enable`.
    pub is_enabled: bool,
    /// Whether the fields from `moves` on are the result of a round.
    pub is_known: bool,
    /// A node of the cluster does not support the balancer, so no move starts.
    pub is_resting: bool,
    /// Each round of the last five minutes (by default) has had a wait with `is_blocking`.
    pub is_blocked: bool,
    /// `vltava.balancer.drain`. It has no effect while the balancer is off.
    pub draining: Vec<NodeId>,
    /// `vltava.balancer.bytes.per.second`. The broker that responds to a client adds it while the balancer works.
    pub bytes_per_second: u64,
    /// The running moves, of the topics that the caller may describe.
    pub moves: Vec<Moving>,
    /// The moves between one broker's log directories. The broker that responds to a client adds its own.
    pub directory_moves: Vec<DirectoryMove>,
    /// The number of running moves of other topics. Earlier versions report 0.
    pub hidden_moves: usize,
    /// The number of planned moves that wait for others.
    pub queued: usize,
    /// The bytes that those moves will copy. Earlier versions report 0.
    pub queued_bytes: u64,
    /// What keeps it from acting.
    pub waits: Vec<Wait>,
    /// The figures from which it decides, for each registered broker. Earlier versions do not report them.
    pub figures: Vec<BrokerFigures>,
    /// The number of reassignments in progress that other clients have started. Earlier versions do not report it.
    pub other_reassignments: Option<usize>,
    /// Only in the response to a report: when the controller expects the next one. Earlier versions do not report it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub report_interval_ms: Option<u64>,
}

impl Status {
    /// A balancer that is on, and whose state is not known for this reason.
    pub fn unknown(draining: Vec<NodeId>, text: String) -> Status {
        Status { is_enabled: true, draining, waits: vec![Wait { text, ..Wait::default() }], ..Status::default() }
    }

    /// Whether the balancer would perform a drain. In a cluster with Apache Kafka, the client must.
    pub fn is_working(&self) -> bool {
        self.is_enabled && !self.is_resting
    }

    /// The brokers in `draining` that have no replica left.
    pub fn drained(&self) -> Vec<NodeId> {
        self.draining.iter().copied().filter(|id| self.is_empty(*id)).collect()
    }

    /// The other brokers in `draining`. They still have replicas, or their replicas have not been counted.
    pub fn being_drained(&self) -> Vec<NodeId> {
        self.draining.iter().copied().filter(|id| !self.is_empty(*id)).collect()
    }

    /// Whether a broker is known to have no replica. It is false for a broker without figures.
    fn is_empty(&self, id: NodeId) -> bool {
        self.figures.iter().any(|broker| broker.id == id && broker.replicas == 0)
    }

    /// The state as one word. Queued moves count as `moving`, and a wait shows only if there is no move at all.
    pub fn state(&self) -> &'static str {
        if !self.is_enabled {
            "off"
        } else if !self.moves.is_empty() || !self.directory_moves.is_empty() || self.hidden_moves + self.queued > 0 {
            "moving"
        } else if !self.waits.is_empty() {
            "waiting"
        } else {
            "idle"
        }
    }
}

/// A move of the balancer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Moving {
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The replicas before the move.
    pub from: Vec<NodeId>,
    /// The replicas after it.
    pub to: Vec<NodeId>,
    /// The size of one replica.
    pub bytes: u64,
    /// A name such as `lost`, `drain` or `traffic`.
    pub reason: String,
    /// The size of the new replica that is furthest behind; `None` until its broker has reported it.
    pub copied_bytes: Option<u64>,
    /// How fast that replica has grown in the last minute.
    pub bytes_per_second: Option<u64>,
    /// The time that the rest takes at that rate; `None` if the replica does not grow.
    pub remaining_ms: Option<u64>,
}

/// What the balancer knows of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerFigures {
    /// The broker.
    pub id: NodeId,
    /// The number of its replicas, with those that are arriving or leaving.
    pub replicas: usize,
    /// The number of partitions whose preferred leader it is.
    pub preferred_leaders: usize,
    /// Its bytes in and out per second, with replication, as a mean over `vltava.balancer.window.ms`.
    pub traffic: u64,
    /// That traffic as a percentage of the mean of the brokers that take replicas; `None` for another broker.
    pub traffic_percent: Option<u64>,
    /// How full its disks are together, without evictable segments; `None` if it has no current report.
    pub disk_used_percent: Option<u64>,
}

/// A replica's move out of a log directory that is nearly full, to another one of the same broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DirectoryMove {
    /// The broker.
    pub broker: NodeId,
    /// The topic.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// The path of the full directory.
    pub from: String,
    /// The path of the other one.
    pub to: String,
    /// The size of the replica.
    pub bytes: u64,
    /// The part that is copied. Earlier versions do not report it, or the next two fields.
    pub copied_bytes: Option<u64>,
    /// The mean rate since the move began; `None` in its first second.
    pub bytes_per_second: Option<u64>,
    /// The time that the rest takes at that rate.
    pub remaining_ms: Option<u64>,
}

impl DirectoryMove {
    /// Sets the copied bytes, and the rate and the remaining time that follow from them.
    /// `age` is the time since the move began.
    pub fn set_progress(&mut self, copied_bytes: u64, age: Duration) {
        self.copied_bytes = Some(copied_bytes);
        self.bytes_per_second = (age.as_secs() > 0).then(|| (copied_bytes as f64 / age.as_secs_f64()) as u64);

        let missing_bytes = self.bytes.saturating_sub(copied_bytes);
        self.remaining_ms = self.bytes_per_second.and_then(|rate| remaining_ms(missing_bytes, rate));
    }
}

/// The time to copy these bytes, rounded up to whole seconds because the rate varies. `None` at a rate of zero.
pub fn remaining_ms(missing_bytes: u64, bytes_per_second: u64) -> Option<u64> {
    (bytes_per_second > 0).then(|| missing_bytes.div_ceil(bytes_per_second).saturating_mul(1_000))
}

/// Something that keeps the balancer from acting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// The `Moving::reason` of the moves that wait; `None` if it can concern any.
    pub reason: Option<String>,
    /// The brokers that these moves would take replicas from; empty if it can concern any.
    pub brokers: Vec<NodeId>,
    /// Why they wait. It names no topic.
    pub text: String,
    /// Whether it is unlikely to end unless an operator acts.
    pub is_blocking: bool,
    /// The first of the partitions that it holds up, as `TOPIC-NUMBER`, of the topics that the caller may describe.
    pub partitions: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn balancer_is_moving_although_the_caller_may_describe_no_move() {
        assert_eq!(Status { is_enabled: true, hidden_moves: 1, ..Status::default() }.state(), "moving");
    }

    #[test]
    fn directory_move_has_a_rate_and_a_remaining_time_after_its_first_second() {
        let progress = |copied_bytes, age_ms| {
            let mut moving = DirectoryMove { bytes: 1_000, ..DirectoryMove::default() };
            moving.set_progress(copied_bytes, Duration::from_millis(age_ms));
            (moving.bytes_per_second, moving.remaining_ms)
        };
        assert_eq!(progress(100, 500), (None, None));
        assert_eq!(progress(0, 5_000), (Some(0), None));
        assert_eq!(progress(300, 2_000), (Some(150), Some(5_000)));
    }
}
