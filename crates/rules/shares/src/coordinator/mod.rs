//! The share coordinator: a ledger over one partition of `__share_group_state`.
//!
//! ```text
//!  Command ─▶ operation.rs    initialize, read, write, delete ─┐
//!  timers  ─▶ maintenance.rs  snapshots of idle keys, pruning ─┴─▶ record.rs ─▶ ledger.rs ─▶ state.rs
//! ```
//!
//! The topic is not compacted. The state of a key is its last snapshot and the updates after it, so the log is needed
//! only from the oldest of these snapshots.
//!
//! The share coordinator gives every key a new snapshot after 2,000 records, or after more if the state is large.
//! Tagged field 10000 of these snapshots has the offset from which a replay is complete, so a failover reads only the
//! log's tail. Pruning deletes the records that were already redundant one prune interval earlier. Tagged field 10001
//! has the leader epoch of the last record with a state and the epoch before it, or the partition's epoch at an offset
//! reset. A new leader detects a truncation from it. Without the field, it compares the state's leader epoch with the
//! partition's last two unclean elections, which metadata snapshots keep in tagged field 10003.

mod deleted;
mod ledger;
mod log_epoch;
mod maintenance;
mod operation;
mod order;
mod record;
mod skipped;
mod soft;
mod state;
#[cfg(test)]
mod tests;

pub use deleted::DeletedRecords;
pub use ledger::{Answer, Command, ShareCoordinator};
pub use log_epoch::LogEpoch;
pub use operation::Operation;
pub use order::OrderId;
pub use record::ShareStateRecord;
pub use skipped::SkippedRecords;
pub use soft::{CoordinatorOptions, PartitionView, Soft};
pub use state::{ShareKey, ShareState, merge};
