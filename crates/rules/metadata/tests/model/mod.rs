//! Explores every state of one partition on three brokers, within bounds. The controller, the leaders and the
//! followers' truncation are the real code. `docs/contributing/model-checking.md` describes the model.

mod broker;
mod checker;
mod controller;
mod log;
mod searches;
mod world;

use types::NodeId;

const BROKERS: [NodeId; 3] = [1, 2, 3];

fn index(broker: NodeId) -> usize {
    broker as usize - 1
}

/// How a process ends.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Crash {
    /// It closes its log cleanly, but does not hand its leadership over.
    Shutdown,
    Kill,
    /// Any number of its last records are lost.
    PowerCut,
    NewDisk,
}

/// How often each kind of event may happen in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Hash)]
struct Budget {
    records: u8,
    crashes: u8,
    /// A running broker is fenced, or a leader finds that a follower lags or has disconnected.
    suspicions: u8,
    /// An AlterPartition request is overtaken by its own repetition, or the response to a fetch is lost.
    network_faults: u8,
    minimum_changes: u8,
    moves: u8,
    cancellations: u8,
    /// Preferred elections, and failovers of the controller.
    elections: u8,
}

/// The first state of a search, and what may happen in it.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    replicas: &'static [NodeId],
    min_in_sync: usize,
    allows_unclean_election: bool,
    budget: Budget,
    crashes: &'static [Crash],
    /// The values to which `min.insync.replicas` may change.
    minimums: &'static [usize],
    /// The replicas to which the partition may move.
    targets: &'static [&'static [NodeId]],
}
