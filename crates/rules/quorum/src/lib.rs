//! KRaft, the metadata quorum, as a `Machine`: leader election, log replication and voter changes.
//!
//! The protocol is pull-based Raft (KIP-595): followers fetch, and the fetch offset acknowledges all records below it.
//! It includes pre-vote (KIP-996), dynamic voters (KIP-853) and snapshots (KIP-630), and interoperates with Apache
//! Kafka's controllers. The state machine does no I/O; `io.rs` defines its inputs and outputs.
//!
//! The invariants, with the names that the tests use:
//!
//! | | |
//! |---|---|
//! | R1 | an epoch has at most one leader |
//! | R2, R3 | a replica's epoch never decreases, and it votes once per epoch, even across restarts |
//! | R4, R5 | logs with the same epoch at an offset are equal up to it; a leader has all committed records |
//! | R6, R7 | committed records are never lost or changed; the high watermark is monotonic and durable on a majority |
//! | R8 | nothing is committed in an epoch before its first record |
//! | R9 | voters change one at a time |
//! | R12 | every replica learns of the same committed records in the same order |
//! | R13 | no message is fatal to an Apache Kafka node |
//! | R14 | a pre-vote never raises the epoch; a replica that was partitioned does not depose a healthy leader |
//! | R15 | if a majority is healthy, a leader is eventually elected |
//! | R16 | otherwise each controller names the cause, and a repair keeps every committed record that a disk still has |

mod batches;
mod checkpoint;
mod connections;
mod control;
mod eligibility;
mod endpoints;
mod failover;
mod fingerprint;
mod io;
mod leadership;
mod log_view;
mod membership;
pub mod message;
mod options;
mod origin;
mod outline;
mod persist;
mod quorum;
mod random;
mod rejoin;
mod replica;
mod report;
mod role;
mod slow_disks;
mod snapshot_point;
mod stall;
mod state;
mod transition;
mod voters;
mod votes;

pub use batches::{BatchInfo, Batches};
pub use checkpoint::{
    CheckpointName, DELETED_SUFFIX, Framing, InvalidCheckpoint, PARTIAL_SUFFIX, Part, SUFFIX, SnapshotId, Stage,
};
pub use control::{ControlRecord, InvalidControlRecord, LeaderChange};
pub use eligibility::{Abstention, Completeness};
pub use endpoints::{Destination, Endpoint, Endpoints, MAX_ENDPOINTS};
pub use io::{Alarm, Input, Output};
pub use log_view::{EpochEnd, EpochStart, RecoveredLog, SnapshotInfo};
pub use options::{CAUGHT_UP_WITHIN_MS, MAX_OBSERVERS, MAX_WAITING_FETCHES, OBSERVER_SESSION_MS, QuorumOptions};
pub use origin::{LOG_IDENTITY_FILE, LogIdentity};
pub use outline::{LogOutline, UnrelatedLogs, best_log};
pub use quorum::Quorum;
pub use replica::ReplicaKey;
pub use role::RoleName;
pub use snapshot_point::SnapshotPoint;
pub use stall::{Stall, Standing, Verdict};
pub use state::{InvalidQuorumState, MAX_QUORUM_STATE_BYTES, QUORUM_STATE_FILE, QuorumState};
pub use voters::{InvalidVoters, MAX_VOTERS, VersionRange, Voter, VoterSet, parse_bootstrap_servers};
