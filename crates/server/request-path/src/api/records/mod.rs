//! Produce and Fetch.

mod consumer_fetch;
pub(super) mod fetch;
pub(super) mod leader_hints;
pub(super) mod produce;
mod produce_lease;
mod produce_transaction;
mod read_replica;
mod replica_fetch;
