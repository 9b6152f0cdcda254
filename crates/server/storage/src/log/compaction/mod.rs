//! Log compaction: retains only the last record of each key.
//!
//! ```text
//!  first segment        first dirty            first uncleanable       log end
//!  ─────┼────────────────────┼──────────────────────────┼─────────────────┼
//!       │ cleaned before     │ keys go into the map     │ never touched
//!       └────── copied, without the records that are superseded ────┘
//! ```
//!
//! A run (`clean`) fills a fixed-size map with the last offset of each key in the dirty range (`offset_map`). It then
//! copies all segments up to the end of that range, group by group, and drops superseded records. `retain` filters
//! batches, and `transactions` tracks transactions. A cleaned segment replaces its group atomically (`replace`); after
//! a crash, startup completes or undoes the replacement. A record is removed only when its successor is on disk.
//! Compaction never changes the active segment or records at or above the last stable offset. It preserves record
//! offsets, and the first offset, last offset and codec of each batch. The rules follow Kafka's LogCleaner and KIP-534.

mod clean;
mod key_hash;
mod offset_map;
mod plan;
mod purged;
mod replace;
mod retain;
mod stream;
mod superseded;
mod transactions;

pub use clean::{CleanStats, Cleaned, CleanerOptions};
pub use plan::Cleanable;
pub use purged::Purged;
pub(super) use purged::PurgedFile;
pub use stream::{CleanerPosition, StreamCleaner};

#[cfg(test)]
mod tests;
