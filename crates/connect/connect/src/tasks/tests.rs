//! Tasks with small connectors against a broker in this process.

mod fixtures;
mod sinks;
mod sources;
