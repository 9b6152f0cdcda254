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
mod config_rules;
mod gauges;
mod http;
mod lifecycle;
mod node;
mod publish;
mod request;
mod router;
#[cfg(test)]
mod simulation;
mod survey;
mod telemetry;

pub use lifecycle::{DirectoryPreview, Preview, Server, ServerOptions, StartError, preview, preview_beside};
pub use object_storage::wal::{Claim, ClaimError, Claimed, Orphan, dismiss_loss, orphans, owning_cluster};
pub use object_storage::wal::{LostOffsets, SilentOwner, reported_losses, silent_owner};
pub use object_storage::wal::{Restore, RestoreError, Restored, RestoredPartition};
pub use replicas::format::{DirectoryUse, Format, FormatError, Formatted, controller_host, names_other_controllers};
pub use replicas::format_scram::scram_user;
