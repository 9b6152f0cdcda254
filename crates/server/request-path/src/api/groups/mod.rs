//! Offset commits, and access to a group's coordinator.

pub mod ask;
mod forward;
pub mod offset_changes;
pub(super) mod offset_commit;
