//! Records: writing, reading, offsets, producers.

mod consumer_fetch;
pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod fetch;
pub(super) mod leader_hints;
pub(crate) mod list_offsets;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod produce;
mod produce_lease;
mod produce_transaction;
mod read_replica;
mod replica_fetch;
mod replica_query;
