//! The node: its life cycle, the publishing of metadata, and the APIs that `request-path` does not have.
//!
//! ```text
//!  request_path::router ─▶ api/<family>/<api> ─▶ coordinator ─▶ groups (ledger) ─▶ partition
//!                               └──────────────▶ kraft ─▶ metadata (ledger) ─▶ metadata log
//! ```
//!
//! [`Server::start`] starts a node in the order that `lifecycle` describes, and [`Server::stop`] shuts it down cleanly.

mod api;
mod config_rules;
mod gauges;
mod http;
mod lag;
mod lifecycle;
mod metric_names;
mod publish;
pub mod repair;
mod survey;

pub use lifecycle::{DirectoryPreview, Preview, Server, ServerOptions, StartError, preview, preview_beside};
pub use metadata_files::format::{
    DirectoryUse, Format, FormatError, Formatted, controller_host, names_other_controllers,
};
pub use metadata_files::format_scram::scram_user;
pub use remote_storage::wal::{Claim, ClaimError, Claimed, Orphan, dismiss_loss, orphans, owning_cluster};
pub use remote_storage::wal::{LostOffsets, SilentOwner, reported_losses, silent_owner};
pub use remote_storage::wal::{Restore, RestoreError, Restored, RestoredPartition};
pub use replica_manager::schemas::{SchemaRegistry, Subject};

/// What the crate `simulation` needs to run a node without sockets and threads.
#[doc(hidden)]
pub mod parts {
    pub use crate::api::router;
    pub use crate::gauges::register as register_gauges;
    pub use crate::lifecycle::assemble::{Assembled, assemble};
    pub use crate::lifecycle::background::retain;
    pub use crate::lifecycle::log_memory::forget_silent;
    pub use crate::lifecycle::ports::listener_security;
    pub use crate::lifecycle::process::{Listeners, Process};
}
