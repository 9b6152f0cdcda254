//! The APIs that every transaction calls to add its partitions and offsets, and to end.

pub(super) mod add_partitions_to_txn;
pub mod ask;
pub(super) mod end_txn;
pub(super) mod inclusion;
mod marker_changes;
pub(super) mod txn_offset_commit;
pub(super) mod write_txn_markers;
