//! The crate's integration tests. They are one binary, so that they compile and link once.

mod acls;
mod balancer;
mod best_log;
mod brokers;
mod client_quotas;
mod configs;
mod delegation_tokens;
mod image;
mod memory;
mod model;
mod partitions;
mod passwords;
mod replay;
mod single_node;
mod state;
mod store_claim;
mod support;
mod topics;
