//! Log compaction: of each key only the last record stays.
//!
//! ```text
//!  first segment        first dirty            first uncleanable       log end
//!  ─────┼────────────────────┼──────────────────────────┼─────────────────┼
//!       │ cleaned before     │ keys go into the map     │ never touched
//!       └────── read once more, without what the map knows better ──┘
//! ```
//!
//! A run (`clean`) fills a table of fixed size with the last offset of each key in the dirty part (`offset_map`), then copies all segments
//! up to there, group by group, into new ones without the records that the table knows a later one of. What decides about a batch is
//! in `retain`, about transactions in `transactions`. A finished group takes the place of its segments in one step (`replace`), which the
//! next start completes or undoes. A record makes way only for one that is on the disk. Nothing at or above the last stable offset, and
//! never the active segment, is touched. Offsets, batches' first and last offsets, and their codecs stay. Kafka's LogCleaner and KIP-534 are
//! the measure of all rules.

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
