//! The Connect worker.

#![allow(dead_code, unused_imports, reason = "the worker's control plane is the only user of these modules")]

mod converters;
mod files;
mod metrics;
mod offsets;
mod plugins;
mod schema_cache;
mod stores {
    pub(crate) mod log;
}
mod tasks;
mod transforms;

pub use plugins::Plugins;
