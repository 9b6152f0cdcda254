//! The node: the API table, handlers, partitions, and the drivers of machines and ledgers.
//!
//! ```text
//!  socket ─▶ net::Connection ─▶ router ─▶ api/<family>/<api> ─▶ partition ─▶ storage::Log
//!                                              │                coordinator ─▶ groups (ledger) ─▶ partition
//!                                              └──────────────▶ cluster ─▶ metadata (ledger) ─▶ metadata log
//! ```
//!
//! [`Server::start`] brings a node up in the order that `lifecycle` describes, [`Server::stop`] takes it down cleanly.

mod api;
mod audit;
mod authentication;
mod authorization;
mod cluster;
mod compaction;
mod coordinator;
mod directories;
mod format;
mod format_scram;
mod http;
mod lifecycle;
mod live_config;
mod memory;
mod metrics;
mod moves;
mod node;
mod pace;
mod partition;
mod producer_ids;
mod quotas;
mod router;
mod session;
#[cfg(test)]
mod simulation;
mod tasks;

pub use format::{DirectoryUse, Format, FormatError, Formatted};
pub use format_scram::scram_user;
pub use lifecycle::{DirectoryPreview, Preview, Server, ServerOptions, StartError, preview};
