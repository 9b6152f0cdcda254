//! Tasks with small connectors against a broker in this process.

mod exact_copy;
mod fixtures;
mod problems;
mod sinks;
mod sources;
mod table_topics;
