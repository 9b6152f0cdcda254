//! The Connect worker.

mod converters;
mod plugins;
mod schema_cache;
mod transforms;

pub use plugins::Plugins;
