//! The share coordinator: a ledger over one partition of `__share_group_state`.
//!
//! ```text
//!  Command ─▶ operation.rs    initialize, read, write, delete ─┐
//!  timers  ─▶ maintenance.rs  snapshots of idle keys, pruning ─┴─▶ record.rs ─▶ ledger.rs ─▶ state.rs
//! ```
//!
//! The topic is not compacted. The state of a key is its last snapshot and the updates after it, so the log is needed
//! only from the oldest of these snapshots.

mod deleted;
mod ledger;
mod log_epoch;
mod maintenance;
mod operation;
mod order;
mod record;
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
pub use soft::{CoordinatorOptions, PartitionView, Soft};
pub use state::{ShareKey, ShareState, merge};
