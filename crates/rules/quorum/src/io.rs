//! The inputs and outputs of the quorum state machine.
//!
//! The driver executes all outputs in order before the next step. `Persist` must be durable before any later output is
//! executed; if it fails, the node stops. `AppendControl`, `Append` and `Truncate` change the log immediately. `Sync`
//! only starts an fsync, and `LogSynced` reports its completion. `Quorum::write_returned` reports how long `Persist` or
//! another write has blocked the driver.

use bytes::Bytes;
use state_machine::Ticket;
use types::{ErrorCode, LeaderEpoch, NodeId, Offset, Str};

use crate::batches::Batches;
use crate::checkpoint::SnapshotId;
use crate::control::ControlRecord;
use crate::endpoints::Destination;
use crate::log_view::{EpochEnd, SnapshotInfo};
use crate::message::{Request, Response};
use crate::state::QuorumState;
use crate::voters::VoterSet;

/// An event for the state machine.
#[derive(Clone, Debug)]
pub enum Input {
    /// A timer tick, due at `deadline()`. An early tick is harmless.
    Tick,
    /// A request from a peer or an admin client.
    Request {
        /// Identifies the request in `Output::Respond`.
        ticket: Ticket,
        /// The listener that received the request. The response contains endpoints of that listener.
        listener: Str,
        /// The request.
        request: Request,
    },
    /// A request to a peer completed or failed.
    Response {
        /// The `Destination::id` the request was sent to.
        from: NodeId,
        /// The correlation id of the request.
        correlation: u64,
        /// The response or its top-level error: `BROKER_NOT_AVAILABLE` if the peer is unreachable,
        /// `UNSUPPORTED_VERSION` if it does not support the request.
        result: Result<Response, ErrorCode>,
    },
    /// The driver appended records in the epoch that `append_epoch()` returned.
    Appended {
        /// The epoch of the records.
        epoch: LeaderEpoch,
        /// The new log end offset.
        end_offset: Offset,
    },
    /// The fsync of an `Output::Sync` completed. Both values are copied from that output.
    LogSynced {
        /// The offset up to which the log is durable.
        end_offset: Offset,
        /// The epoch in which the fsync was requested.
        epoch: LeaderEpoch,
    },
    /// This node has written a snapshot.
    SnapshotStored(SnapshotInfo),
    /// The log start offset advanced to the end of a snapshot, and older snapshots were deleted.
    LogStartAdvanced {
        /// The new log start offset.
        start_offset: Offset,
    },
    /// The snapshot of `Output::InstallSnapshot` is in place and the log starts at its end.
    SnapshotInstalled {
        /// The installed snapshot.
        snapshot: SnapshotInfo,
        /// The level of kraft.version in it; 0 if it has none.
        kraft_version: i16,
        /// The voters in it.
        voters: Option<VoterSet>,
    },
    /// The snapshot of `Output::InstallSnapshot` is invalid. The log is unchanged.
    SnapshotRejected {
        /// The rejected snapshot.
        id: SnapshotId,
    },
    /// An administrator raises kraft.version from 0 to 1.
    UpgradeKRaftVersion {
        /// Identifies the request in `Output::Respond`.
        ticket: Ticket,
        /// The requested level.
        level: i16,
        /// Validate the upgrade without applying it.
        validate_only: bool,
    },
    /// The controller resigns as leader of this epoch.
    Resign {
        /// The epoch.
        epoch: LeaderEpoch,
    },
    /// A hint that the leader is down: it refused a connection. The replica looks for a new leader without waiting for
    /// the fetch timeout. The hint may be repeated, late or false. It is ignored for another epoch or leader.
    ///
    /// The replica checks the hint with a fetch. The driver should report the failure of that request without delay.
    LeaderLost {
        /// The epoch in which the connection was refused.
        epoch: LeaderEpoch,
        /// The leader of that epoch.
        leader_id: NodeId,
    },
    /// Whether the log is writable. While it is not, this replica resigns and does not become a candidate, unless it is
    /// the only voter.
    Writable(bool),
    /// Starts a graceful shutdown: a leader resigns and no new work starts. `may_stop()` reports completion.
    Shutdown,
}

impl Input {
    /// The epoch of the peer that has sent this request or response, if the message has it.
    pub(crate) fn sender_epoch(&self) -> Option<LeaderEpoch> {
        match self {
            Input::Request { request: Request::Vote(vote), .. } => Some(vote.epoch),
            Input::Request { request: Request::BeginQuorumEpoch(begin), .. } => Some(begin.epoch),
            Input::Request { request: Request::EndQuorumEpoch(end), .. } => Some(end.epoch),
            Input::Request { request: Request::Fetch(fetch), .. } => Some(fetch.epoch),
            Input::Response { result: Ok(Response::Vote(vote)), .. } => Some(vote.leader.epoch),
            Input::Response { result: Ok(Response::Fetch(fetch)), .. } => Some(fetch.leader.epoch),
            _ => None,
        }
    }
}

/// An action for the driver to execute.
#[derive(Clone, Debug, PartialEq)]
pub enum Output {
    /// Write and fsync `quorum-state` before executing any later output.
    Persist(QuorumState),
    /// Append one control batch at the end of the log.
    AppendControl {
        /// The offset of the first record, equal to the log end offset.
        base_offset: Offset,
        /// The batch's partition leader epoch.
        epoch: LeaderEpoch,
        /// The records.
        records: Vec<ControlRecord>,
    },
    /// Append fetched batches unchanged.
    Append(Batches),
    /// Truncate the log.
    Truncate {
        /// The new log end offset.
        end_offset: Offset,
    },
    /// Start an fsync of the log, then report `LogSynced` with the same values.
    Sync {
        /// The end of the log.
        end_offset: Offset,
        /// The current epoch.
        epoch: LeaderEpoch,
    },
    /// Send a request. Report its response or failure as `Input::Response` with the same correlation id.
    Send {
        /// The correlation id.
        correlation: u64,
        /// The destination.
        to: Destination,
        /// The request.
        request: Request,
    },
    /// Respond to a request. An `Err` is a top-level error.
    Respond {
        /// The ticket of the request.
        ticket: Ticket,
        /// The response.
        response: Result<Response, ErrorCode>,
    },
    /// The high watermark advanced. It never decreases.
    Commit {
        /// The high watermark.
        high_watermark: Offset,
    },
    /// This replica became the leader. The controller may become active once it has applied all records up to
    /// `epoch_start_offset`, which requires a `Commit` above that offset.
    BecameLeader {
        /// The epoch.
        epoch: LeaderEpoch,
        /// The offset of the epoch's first record.
        epoch_start_offset: Offset,
    },
    /// This replica is no longer the leader. Its uncommitted records may or may not survive.
    LostLeadership {
        /// The epoch in which this replica was the leader.
        epoch: LeaderEpoch,
    },
    /// The epoch or the known leader changed.
    LeaderChanged {
        /// The epoch.
        epoch: LeaderEpoch,
        /// Its leader.
        leader_id: Option<NodeId>,
    },
    /// Create a partial file for a snapshot download, replacing any earlier one with that name.
    BeginSnapshot(SnapshotId),
    /// Append a chunk to the partial file.
    AppendSnapshot {
        /// The snapshot id.
        id: SnapshotId,
        /// The position of the chunk, equal to the current file length.
        position: i64,
        /// The chunk.
        bytes: Bytes,
    },
    /// The download is complete: fsync and rename the file, validate it, replace the log with it, and report
    /// `SnapshotInstalled` or `SnapshotRejected`.
    InstallSnapshot(SnapshotId),
    /// Delete the partial file.
    AbandonSnapshot(SnapshotId),
    /// Report an abnormal condition. The replica continues to run.
    Alarm(Alarm),
}

/// An abnormal condition to report to the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Alarm {
    /// A peer reports a leader that conflicts with the local state for the same epoch.
    #[error("{} reports {named} as the leader of epoch {epoch}, but {}", peer(*from), known_leader(*known))]
    InconsistentLeader {
        /// The reporting peer.
        from: NodeId,
        /// The reported leader.
        named: NodeId,
        /// The epoch.
        epoch: LeaderEpoch,
        /// The leader that this replica knows.
        known: Option<NodeId>,
    },
    /// The leader requests the truncation of committed records.
    #[error("the leader requests truncation to {end_offset}, below the high watermark {high_watermark}")]
    TruncationBelowHighWatermark {
        /// The requested truncation offset.
        end_offset: Offset,
        /// The local high watermark.
        high_watermark: Offset,
    },
    /// The leader reports a diverging epoch that would truncate nothing.
    #[error("the leader reports that the logs diverge, but gives no offset to truncate to")]
    DivergenceWithoutTruncation,
    /// Fetched batches do not continue the log.
    #[error("fetched records do not start at the log end offset {end_offset}")]
    InvalidRecords {
        /// The log end offset.
        end_offset: Offset,
    },
    /// An offered or downloaded snapshot is invalid.
    #[error("snapshot {0} is invalid")]
    InvalidSnapshot(SnapshotId),
    /// A response of the wrong type or with an unexpected error.
    #[error("{} responded with {error}", peer(*from))]
    UnexpectedResponse {
        /// The responding peer.
        from: NodeId,
        /// The error; `CORRUPT_MESSAGE` for a response of another kind.
        error: ErrorCode,
    },
    /// This controller tries to become a voter by itself, and cannot for this reason.
    #[error("this controller cannot become a voter: {0}")]
    CannotJoin(Str),
    /// The epoch has reached its maximum value.
    #[error("epoch {0} is the maximum and cannot be incremented")]
    EpochsExhausted(LeaderEpoch),
    /// The majority of the voters did not fetch.
    #[error("resigning as leader of epoch {0}: a majority of the voters did not fetch in time")]
    QuorumLost(LeaderEpoch),
    /// A peer has the same cluster id, but different committed records.
    #[error(
        "the metadata log of node {node_id} has another origin or other committed records than this node's \
         (committed there: {theirs}; here: {own})"
    )]
    UnrelatedLog {
        /// The peer.
        node_id: NodeId,
        /// The end of its committed records.
        theirs: EpochEnd,
        /// The end of this replica's committed records.
        own: EpochEnd,
    },
    /// This replica is the only voter of its quorum, and a leader of another quorum has the same cluster id.
    #[error(
        "this node is the only voter of its own metadata quorum, but node {leader_id} leads another quorum with the \
         same cluster id in epoch {epoch}"
    )]
    ForeignLeader {
        /// The leader of the other quorum.
        leader_id: NodeId,
        /// Its epoch.
        epoch: LeaderEpoch,
    },
}

/// Describes a peer for an alarm message. Bootstrap servers have negative ids, which mean nothing to an operator.
fn peer(id: NodeId) -> String {
    if id < 0 { "a bootstrap server".to_owned() } else { format!("node {id}") }
}

fn known_leader(id: Option<NodeId>) -> String {
    id.map_or_else(|| "no leader is known".to_owned(), |id| format!("the known leader is {id}"))
}
