//! The worker's state in compacted topics, or in memory for a standalone worker.

pub(crate) mod config;
pub(crate) mod config_state;
pub(crate) mod log;
pub(crate) mod status;
