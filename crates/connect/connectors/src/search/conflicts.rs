//! Records whose document has a version above their offset. They are never written.
//!
//! A document's version is the offset of the record that wrote it. In a replay, where the task reads records again that
//! it has written, the record of this version follows in the same partition. After a topic was recreated or gained
//! partitions, none follows. So the offset stays uncommitted until a later record of the key is written, and the task
//! fails if none comes.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use connect_api::{CommittedOffset, Config, Error, Result, SinkOffsets, Text, TopicPartition};
use tokio::time::Instant;

use super::document::Operation;

/// Without records for this long, a replay is over. A longer wait with records gets a warning.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The limit on the documents that the task keeps in memory while they wait. Above it, the task fails.
const MAX_WAITING_KEYS: usize = 200_000;

/// An index and an id.
type Document = (Text, Option<String>);

#[derive(Default)]
pub(super) struct Conflicts {
    /// The offset of each document's first conflict.
    waiting: BTreeMap<TopicPartition, HashMap<Document, i64>>,
    /// When the waiting conflicts cause a warning.
    warn_at: Option<Instant>,
    /// When the worker calls `put` without records, unless some arrive. It is a deadline and not a duration, because
    /// the worker calls `wake_after` again after each commit.
    idle_at: Option<Instant>,
}

impl Conflicts {
    /// Takes the result of an operation: a success or a conflict.
    /// A success ends the wait of the document's earlier conflict.
    pub(super) fn note(&mut self, operation: Operation<'_>, is_conflict: bool) {
        let origin = &operation.record.origin;
        let document = (operation.index, operation.id);
        if is_conflict {
            self.waiting.entry(origin.partition.clone()).or_default().entry(document).or_insert(origin.offset);
        } else if let Some(documents) = self.waiting.get_mut(&origin.partition) {
            documents.remove(&document);
        }
    }

    /// Fails if the conflicts cannot wait any longer.
    /// `is_idle` says that no records have arrived for `TIMEOUT`. Call it after each batch.
    pub(super) fn check(&mut self, is_idle: bool, config: &Config) -> Result<()> {
        self.waiting.retain(|_, documents| !documents.is_empty());
        // The message names only the first partition that has conflicts.
        let Some(TopicPartition { topic, partition }) = self.waiting.keys().next() else {
            self.warn_at = None;
            return Ok(());
        };

        let message = format!(
            "records of {topic}-{partition} are not written, because their documents are from higher offsets. If the \
             topic was recreated, gained partitions or shares the index, copy it into a new index, or set \
             `behavior.on.version.conflict=overwrite`. If this is a replay, set it to `ignore`"
        );
        if is_idle || self.waiting.values().map(HashMap::len).sum::<usize>() > MAX_WAITING_KEYS {
            return Err(Error::failed(message));
        }

        // Each batch postpones the failure. The time of the warning stays as it is until no conflict waits.
        self.idle_at = Some(Instant::now() + TIMEOUT);
        if *self.warn_at.get_or_insert_with(|| Instant::now() + TIMEOUT) <= Instant::now() {
            config.warnings().warn(super::keys::CONFLICTS, message);
        }
        Ok(())
    }

    /// Forgets the conflicts of partitions that the task no longer has.
    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        self.waiting.retain(|partition, _| !partitions.contains(partition));
    }

    /// Lowers offsets to the first conflict of their partitions.
    /// A restart then reads these records again.
    pub(super) fn limit(&self, mut offsets: SinkOffsets) -> SinkOffsets {
        for (partition, documents) in &self.waiting {
            if let Some(&first) = documents.values().min()
                && offsets.get(partition).is_none_or(|offset| offset.offset > first)
            {
                offsets.insert(partition.clone(), CommittedOffset::new(first));
            }
        }
        offsets
    }

    pub(super) fn wake_after(&self) -> Option<Duration> {
        self.idle_at.filter(|_| !self.waiting.is_empty()).map(|at| at.saturating_duration_since(Instant::now()))
    }
}
