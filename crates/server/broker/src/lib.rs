//! The node: the API table, handlers, partitions, and the drivers of machines and ledgers.
//!
//! ```text
//!  socket ─▶ net::Connection ─▶ router ─▶ api/<family>/<api> ─▶ partition ─▶ storage::Log
//!                                              │                coordinator ─▶ groups (ledger) ─▶ partition
//!                                              └──────────────▶ kraft ─▶ metadata (ledger) ─▶ metadata log
//! ```
//!
//! [`Server::start`] brings a node up in the order that `lifecycle` describes, [`Server::stop`] takes it down cleanly.

mod activity;
mod api;
mod authentication;
mod authorization;
mod cluster;
mod compaction;
mod controller_link;
mod coordinator;
mod detector;
mod directories;
mod fetch_sessions;
mod fetchers;
mod fitness;
mod format;
mod format_scram;
mod gauges;
mod http;
mod isr;
mod kraft;
mod lifecycle;
mod live_config;
mod log_manager;
mod memory;
mod metrics;
mod mirrors;
mod moves;
mod node;
mod pace;
mod partition;
mod peers;
mod producer_ids;
mod publish;
mod quotas;
mod remote;
mod request;
mod router;
mod scrub;
mod share_partitions;
#[cfg(test)]
mod simulation;
mod tasks;
mod telemetry;
mod tier;
mod topic_client;
mod wal;

pub use format::{DirectoryUse, Format, FormatError, Formatted, controller_host, names_other_controllers};
pub use format_scram::scram_user;
pub use lifecycle::{DirectoryPreview, Preview, Server, ServerOptions, StartError, preview, preview_beside};
pub use wal::{Restore, RestoreError, Restored, RestoredPartition};
