//! The crate's integration tests. They are one binary, so that they compile and link once.

mod elections;
mod exploration;
mod membership;
mod rejoin;
mod replication;
mod script;
mod simulation;
mod wire_forms;
