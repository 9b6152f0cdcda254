//! Records: their offsets, epochs and producers, and their deletion. Produce and Fetch are in `request-path`.

pub(crate) mod delete_records;
pub(crate) mod describe_producers;
pub(crate) mod list_offsets;
pub(crate) mod list_offsets_v0;
pub(crate) mod offset_for_leader_epoch;
pub(crate) mod pending_fsyncs;
mod replica_query;
