//! The startup and shutdown of a node.
//!
//! ```text
//!  start:  ports ─▶ directories (identity, lock) ─▶ logs ─▶ metadata log ─▶ controller listeners ─▶ quorum
//!          ─▶ register ─▶ open partitions ─▶ unfence ─▶ broker listeners
//!  stop:   hand over leaderships ─▶ close broker listeners ─▶ resign from the quorum ─▶ close controller listeners
//!          ─▶ fsync and close the logs ─▶ mark the directories clean
//! ```
//!
//! Ports are opened first and directories are written last, so a start that fails for a predictable reason changes
//! nothing on disk.

mod advertised;
pub(crate) mod assemble;
pub(crate) mod background;
mod balancer;
mod checkpoints;
mod exposure;
mod failures;
mod history;
mod history_topic;
mod identity;
mod lag_sampler;
pub(crate) mod log_memory;
mod log_report;
mod membership;
mod open;
pub(crate) mod ports;
mod preflight;
mod preview;
pub(crate) mod process;
mod quorum_wait;
mod room;
mod run_record;
mod self_check;
mod shared_groups;
mod sockets;
mod start;
mod topic_ids;
mod usage_handover;
mod voter_list;

pub use preview::{DirectoryPreview, Preview, preview, preview_beside};
pub use start::{Server, ServerOptions, StartError};
