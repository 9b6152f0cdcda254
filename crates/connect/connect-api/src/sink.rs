//! Tasks that write to another system.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use vltava_client::{CommittedOffset, ConsumerRecord, TopicPartition};

use crate::{Record, Result};

/// For each partition, the offset of the next record to read.
pub type SinkOffsets = BTreeMap<TopicPartition, CommittedOffset>;

/// A record for a sink.
#[derive(Clone, Debug)]
pub struct SinkRecord {
    /// The record after converters and transforms.
    pub record: Record,
    /// The original record from Kafka. Offsets are committed for its partition.
    pub origin: ConsumerRecord,
}

/// A task that writes to another system. The worker calls one method at a time.
#[async_trait]
pub trait SinkTask: Send {
    /// Assigns partitions to the task, each with its committed offset if it has one. The worker calls this before it
    /// passes their records.
    async fn open(&mut self, _partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        Ok(())
    }

    /// Writes or buffers records. After a retriable error, the worker passes the same records again.
    /// After [`wake_after`](SinkTask::wake_after), it passes none.
    async fn put(&mut self, records: &[SinkRecord]) -> Result<()>;

    /// Returns the offsets that are safe to commit. `consumed` is how far the worker has passed or skipped records.
    /// The default suits a task whose `put` returns only after its records are durable.
    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        Ok(consumed)
    }

    /// Revokes partitions. The task must drop their buffered records. The worker calls `flush` first, unless the
    /// group has fenced the task.
    async fn close(&mut self, _partitions: &[TopicPartition]) -> Result<()> {
        Ok(())
    }

    /// The partitions from which the worker fetches no further records for now. It checks this after each call. The task
    /// still gets the records that were fetched already.
    fn paused(&self) -> Vec<TopicPartition> {
        Vec::new()
    }

    /// Whether the task gets the records that [end a new read](crate::read) of a captured table. The worker skips them
    /// for other tasks, because their key does not identify a row.
    fn takes_read_ends(&self) -> bool {
        false
    }

    /// How long the task can wait for the next call of `put` if no records arrive.
    fn wake_after(&self) -> Option<Duration> {
        None
    }

    /// Releases resources that `Drop` cannot release. The worker does not call this after a timeout or a panic.
    async fn stop(&mut self) {}
}
