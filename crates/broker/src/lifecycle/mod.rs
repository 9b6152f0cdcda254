//! A node's life.
//!
//! ```text
//!  start:  ports ─▶ directories (identity, lock) ─▶ logs ─▶ metadata log ─▶ quorum ─▶ controller
//!          ─▶ register ─▶ unfence ─▶ open the listeners
//!  stop:   close the listeners ─▶ finish requests ─▶ sync and close the logs ─▶ mark the directories clean
//! ```
//!
//! Ports are opened first and directories touched last: a start that fails for a reason that can be known beforehand changes
//! nothing on disk.

mod advertised;
pub(crate) mod assemble;
mod background;
mod exposure;
mod failures;
mod identity;
mod open;
pub(crate) mod ports;
mod preview;
pub(crate) mod register;
mod room;
mod shutdown;
mod start;

pub use preview::{DirectoryPreview, Preview, preview};
pub use start::{Server, ServerOptions, StartError};
