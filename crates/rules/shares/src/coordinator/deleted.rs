//! The records that retention or DeleteRecords removed before a share group had finished them.
//!
//! The leader counts them, and writes the count with the start offset that passes them. It is a tagged field, so a
//! Kafka coordinator does not keep it.

use types::TimestampMs;
use wire::tags::ShareDeletedRecordsField;

/// The deletions in one share partition since the last dismissal. A greater value replaces a smaller one, and
/// `last_ms` is compared first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct DeletedRecords {
    /// When the leader noticed the last one.
    pub last_ms: TimestampMs,
    /// When it noticed the first one.
    pub first_ms: TimestampMs,
    /// The number of offsets, some of which may have had no record to deliver.
    pub count: i64,
}

impl DeletedRecords {
    /// Adds a deletion of `count` offsets to the `earlier` ones, if any. An operator dismisses the deletions up to a
    /// time by setting `vltava.share.deleted.records.dismissed.ms`, which is `dismissed_ms`. If that covers all earlier
    /// ones, the count starts again.
    pub fn add(earlier: Option<Self>, count: i64, now_ms: TimestampMs, dismissed_ms: TimestampMs) -> Self {
        // A leader's clock can be behind its predecessor's.
        // The time must still increase, because only a greater value replaces the stored one.
        let last_ms = earlier.map_or(now_ms, |earlier| now_ms.max(earlier.last_ms.saturating_add(1)));
        match earlier {
            Some(earlier) if earlier.last_ms > dismissed_ms => {
                DeletedRecords { last_ms, first_ms: earlier.first_ms, count: earlier.count.saturating_add(count) }
            }
            _ => DeletedRecords { last_ms, first_ms: last_ms, count },
        }
    }

    /// The deletions in a tagged field.
    pub fn from_field(ShareDeletedRecordsField { count, first_ms, last_ms }: ShareDeletedRecordsField) -> Self {
        DeletedRecords { last_ms, first_ms, count }
    }

    /// The value of the tagged field.
    pub fn to_field(self) -> ShareDeletedRecordsField {
        ShareDeletedRecordsField { count: self.count, first_ms: self.first_ms, last_ms: self.last_ms }
    }
}
