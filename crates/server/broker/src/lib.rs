//! The node: its life cycle, the publishing of metadata, and the APIs that `request-path` does not have.
//!
//! ```text
//!  request_path::router ─▶ api/<family>/<api> ─▶ coordinator ─▶ groups (ledger) ─▶ partition
//!                               └──────────────▶ kraft ─▶ metadata (ledger) ─▶ metadata log
//! ```
//!
//! [`Server::start`] brings a node up in the order that `lifecycle` describes, [`Server::stop`] takes it down cleanly.

mod api;
mod config_rules;
mod gauges;
mod http;
mod lifecycle;
mod publish;
#[cfg(test)]
mod simulation;
mod survey;

pub use lifecycle::{DirectoryPreview, Preview, Server, ServerOptions, StartError, preview, preview_beside};
pub use metadata_link::format::{
    DirectoryUse, Format, FormatError, Formatted, controller_host, names_other_controllers,
};
pub use metadata_link::format_scram::scram_user;
pub use object_storage::wal::{Claim, ClaimError, Claimed, Orphan, dismiss_loss, orphans, owning_cluster};
pub use object_storage::wal::{LostOffsets, SilentOwner, reported_losses, silent_owner};
pub use object_storage::wal::{Restore, RestoreError, Restored, RestoredPartition};
