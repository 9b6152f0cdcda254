//! Plans the replica moves of a rebalance or a drain from a snapshot of the cluster. Only [`run`] does I/O.

pub mod placement;
pub mod plan;
pub mod run;
