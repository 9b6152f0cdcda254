//! Finds records that were deleted before a sink read them. Its consumer skips them without an error.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use connect_api::{ConsumerRecord, TopicPartition};
use vltava_client::{Admin, IsolationLevel, OffsetSpec};

use super::errors::ErrorHandler;

/// How long a sink waits for the log start offsets.
const LOG_START_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Gaps {
    /// The offset after the last record of each partition.
    next: BTreeMap<TopicPartition, i64>,
    /// The longest gap of each partition since the last report. Compaction and transactions leave gaps too.
    unchecked: BTreeMap<TopicPartition, Range<i64>>,
}

impl Gaps {
    pub fn open(&mut self, partition: &TopicPartition, committed: i64) {
        self.unchecked.insert(partition.clone(), committed..i64::MAX);
    }

    pub fn close(&mut self, partition: &TopicPartition) {
        self.next.remove(partition);
    }

    pub fn note(&mut self, records: &[ConsumerRecord]) {
        for same in records.chunk_by(|one, next| one.partition == next.partition) {
            let Some((first, last)) = same.first().zip(same.last()) else { continue };
            let Some(expected) = self.next.insert(first.partition.clone(), last.offset + 1) else { continue };
            // A gap of one offset is usually a transaction marker.
            let longest = self.unchecked.get(&first.partition).map_or(1, |gap| gap.end - gap.start);
            if first.offset - expected > longest {
                self.unchecked.insert(first.partition.clone(), expected..first.offset);
            }
        }
    }

    /// Counts and logs the parts of the gaps that are before their logs' start.
    pub async fn report(&mut self, admin: &Admin, errors: &ErrorHandler) {
        if self.unchecked.is_empty() {
            return;
        }
        let (gaps, admin) = (std::mem::take(&mut self.unchecked), admin.clone().within(LOG_START_TIMEOUT));
        let wanted: Vec<_> = gaps.keys().map(|partition| (partition.clone(), OffsetSpec::Earliest)).collect();
        for (partition, start) in admin.list_offsets(wanted, IsolationLevel::ReadUncommitted).await {
            let Some((start, gap)) = start.ok().and_then(|it| it.offset).zip(gaps.get(&partition)) else { continue };
            if start > gap.start {
                let reason = "the records were deleted before the sink read them; raise the topic's retention";
                let count = start.min(gap.end).abs_diff(gap.start);
                errors.skipped(&format_args!("{partition} at offset {}", gap.start), count, reason);
            }
            if gap.end == i64::MAX {
                self.next.entry(partition).or_insert(start.max(gap.start));
            }
        }
    }
}
