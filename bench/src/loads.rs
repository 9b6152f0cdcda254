//! The loads. Each prepares its data, runs under the meter, verifies its result, and cleans up.

pub mod cluster;
pub mod compaction;
pub mod connections;
pub mod consume;
pub mod defaults;
pub mod durable;
pub mod encrypted;
pub mod flood;
pub mod latency;
pub mod partitions;
pub mod produce;
pub mod rebalance;
pub mod start;
pub mod topics;
pub mod transactions;
pub mod window;

use std::time::{SystemTime, UNIX_EPOCH};

use types::TimestampMs;

/// The timestamp for records.
pub fn now_ms() -> TimestampMs {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as TimestampMs)
}
