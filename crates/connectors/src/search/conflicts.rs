//! Records whose document has a version above their offset.
//!
//! In a replay, the record that wrote this version follows, and the index must not go back. After a topic was recreated
//! or gained partitions, none follows, and the record must not be lost. So it waits, uncommitted, for a later record
//! of its key. If none comes, it overwrites the document.

use std::collections::HashMap;
use std::time::Duration;

use connect_api::{CommittedOffset, SinkOffsets, SinkRecord, TaskHost, Text, TopicPartition};
use tokio::time::Instant;

use super::document::Operation;

/// Without records for this long, a replay is over.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_WAIT: Duration = Duration::from_secs(30);
/// A waiting record keeps its fetch's buffer, so this limits the input that it may wait for.
const MAX_INPUT_BYTES: u64 = 64 << 20;
const RECORD_OVERHEAD_BYTES: usize = 256;

#[derive(Clone)]
pub(super) struct Conflict {
    pub record: SinkRecord,
    pub index: Text,
    pub stored_version: i64,
    /// The time and the amount of input at which the wait ends.
    until: (Instant, u64),
}

#[derive(Default)]
pub(super) struct Conflicts {
    waiting: HashMap<(Text, Option<String>), Conflict>,
    input_bytes: u64,
}

impl Conflicts {
    /// Takes the result of an operation: a success, or a conflict with a stored version.
    pub(super) fn note(&mut self, operation: Operation<'_>, conflict: Option<i64>, host: &dyn TaskHost) {
        let Operation { record, index, id, .. } = operation;
        let key = (index.clone(), id);
        let earlier = self.waiting.remove(&key);
        if let Some(earlier) = earlier.as_ref().filter(|it| it.record.origin.offset != record.origin.offset) {
            host.skip(&earlier.record, "the document has a higher version, and a later record of the key follows");
        }
        if let Some(stored_version) = conflict {
            let until = earlier.map_or((Instant::now() + MAX_WAIT, self.input_bytes + MAX_INPUT_BYTES), |it| it.until);
            self.waiting.insert(key, Conflict { record: record.clone(), index, stored_version, until });
        }
    }

    /// Those whose wait is over after this batch. An empty batch means that the topics are idle.
    pub(super) fn due(&mut self, batch: &[SinkRecord]) -> Vec<Conflict> {
        for SinkRecord { origin, .. } in batch {
            self.input_bytes += (origin.value.as_ref().map_or(0, |value| value.len()) + RECORD_OVERHEAD_BYTES) as u64;
        }
        let now = Instant::now();
        let is_due = |it: &&Conflict| batch.is_empty() || now >= it.until.0 || self.input_bytes >= it.until.1;
        self.waiting.values().filter(is_due).cloned().collect()
    }

    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        self.waiting.retain(|_, it| !partitions.contains(&it.record.origin.partition));
    }

    /// Lowers offsets to the first waiting record of their partitions.
    pub(super) fn limit(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        for Conflict { record: SinkRecord { origin, .. }, .. } in self.waiting.values() {
            if offsets.get(&origin.partition).is_none_or(|it| it.offset > origin.offset) {
                offsets.insert(origin.partition.clone(), CommittedOffset::new(origin.offset));
            }
        }
        offsets
    }

    pub(super) fn wake_after(&self) -> Option<Duration> {
        (!self.waiting.is_empty()).then_some(IDLE_TIMEOUT)
    }
}
