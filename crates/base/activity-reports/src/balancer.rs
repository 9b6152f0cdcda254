//! What brokers and the balancer in the active controller tell each other, as JSON.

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
    /// A node has no balancer, so nothing starts.
    pub is_resting: bool,
    /// `vltava.balancer.drain`. It has no effect while the balancer is off.
    pub draining: Vec<NodeId>,
    /// `vltava.balancer.bytes.per.second`. The broker that responds to a client adds it while the balancer works.
    pub bytes_per_second: u64,
    /// The running moves, of the topics that the caller may describe.
    pub moves: Vec<Moving>,
    /// The moves between one broker's log directories. The broker that responds to a client adds its own.
    pub directory_moves: Vec<DirectoryMove>,
    /// The number of planned moves that wait for others.
    pub queued: usize,
    /// What keeps it from acting.
    pub waits: Vec<Wait>,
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

    /// `off`, `moving`, `waiting` or `idle`.
    pub fn state(&self) -> &'static str {
        if !self.is_enabled {
            "off"
        } else if !self.moves.is_empty() || !self.directory_moves.is_empty() || self.queued > 0 {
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
}

/// Something that keeps the balancer from acting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Wait {
    /// The reason of the moves that wait; `None` if it can concern any.
    pub reason: Option<String>,
    /// The brokers that these moves would take replicas from; empty if it can concern any.
    pub brokers: Vec<NodeId>,
    /// Why they wait.
    pub text: String,
}
