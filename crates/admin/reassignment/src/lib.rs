//! Plans and runs the replica moves of a rebalance or a drain. The crate `balancing` chooses the moves.

pub mod balancer;
pub mod placement;
pub mod rates;
pub mod run;

pub use balancing::plan;
