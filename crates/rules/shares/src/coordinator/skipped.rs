//! The records that reached the delivery limit in a group without a dead letter topic.
//!
//! They are counted, stored and dismissed like [deleted records](super::DeletedRecords). They are still in the log, so
//! their offsets are kept too.

use types::{Offset, TimestampMs};
use wire::tags::ShareSkippedRecordsField;

use super::DeletedRecords;
use crate::partition::Skipped;

/// The skipped records of one share partition since the last dismissal. A greater value replaces a smaller one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SkippedRecords {
    /// Their number and times.
    pub tally: DeletedRecords,
    /// The lowest of their offsets.
    pub lowest: Offset,
    /// The highest of their offsets.
    pub highest: Offset,
}

impl SkippedRecords {
    /// Adds records to the `earlier` ones, or starts again if those were skipped before `dismissed_ms`.
    pub fn add(earlier: Option<Self>, new: Skipped, now_ms: TimestampMs, dismissed_ms: TimestampMs) -> Self {
        let kept = earlier.filter(|earlier| earlier.tally.last_ms > dismissed_ms);
        SkippedRecords {
            tally: DeletedRecords::add(earlier.map(|earlier| earlier.tally), new.count, now_ms, dismissed_ms),
            lowest: kept.map_or(new.lowest, |kept| kept.lowest.min(new.lowest)),
            highest: kept.map_or(new.highest, |kept| kept.highest.max(new.highest)),
        }
    }

    /// The records in a tagged field.
    pub fn from_field(field: ShareSkippedRecordsField) -> Self {
        let tally = DeletedRecords { last_ms: field.last_ms, first_ms: field.first_ms, count: field.count };
        SkippedRecords { tally, lowest: field.lowest_offset, highest: field.highest_offset }
    }

    /// The value of the tagged field.
    pub fn to_field(self) -> ShareSkippedRecordsField {
        let DeletedRecords { last_ms, first_ms, count } = self.tally;
        ShareSkippedRecordsField { count, first_ms, last_ms, lowest_offset: self.lowest, highest_offset: self.highest }
    }
}
