//! What the link needs from the quorum on its own node. The crate `controller` implements it.

use std::fmt::Debug;
use std::sync::Arc;

use metadata::{Answer, Command};
use replica_manager::peers::Address;
use runtime::Permit;
use tasks::{BoxFuture, Watched};
use types::{ErrorCode, LeaderEpoch, NodeId, Offset};

/// The controller's response, and the metadata offset that includes its effect.
pub type Decided = Result<(Answer, Offset), ErrorCode>;

/// Where the active controller is, as far as this node knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum ActiveController {
    /// An election is in progress, or this node has not found the leader.
    #[default]
    Unknown,
    /// This node leads this epoch and takes commands.
    Here(LeaderEpoch),
    /// Another node leads.
    At { id: NodeId, epoch: LeaderEpoch, address: Address },
    /// The driver has ended.
    Stopped,
}

/// This node's member or observer of the metadata quorum.
pub trait LocalQuorum: Debug + Send + Sync {
    /// Where the active controller is.
    fn active(&self) -> &Watched<ActiveController>;

    /// Submits a command to this node's controller, and waits until its records are committed. Fails with
    /// NOT_CONTROLLER if the controller is not active or resigns first; the records may still commit in that case.
    fn ask_controller(&self, command: Command, memory: Option<Arc<Permit>>) -> BoxFuture<'_, Decided>;
}
