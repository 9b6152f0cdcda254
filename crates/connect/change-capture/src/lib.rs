//! The sources that capture changes from PostgreSQL, MySQL and MariaDB, with Debezium's keys and records.
#![allow(missing_docs, reason = "the items are public only for the other crates of connectors")]

mod debezium;
mod incremental;
pub mod mysql;
pub mod postgres;

pub use incremental::{replaced_topics, snapshot_outcome};
