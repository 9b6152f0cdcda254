//! Plans the replica moves of a rebalance or a drain from a snapshot of the cluster. It does no I/O.

pub mod placement;
pub mod plan;
