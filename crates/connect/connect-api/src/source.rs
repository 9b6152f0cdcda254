//! Tasks that read from another system.

use async_trait::async_trait;

use crate::{Record, Result};

/// Names a stream of a source, such as a file or a table. Its values are JSON primitives.
pub type SourcePartition = serde_json::Map<String, serde_json::Value>;

/// A position in a source partition. Its values are JSON primitives.
pub type SourceOffset = serde_json::Map<String, serde_json::Value>;

/// Records, and the offsets to resume from after all of them are in Kafka.
///
/// The worker stores the offsets when it has delivered or skipped this batch and all earlier ones. It never splits a
/// batch between transactions. A batch may have offsets without records. Keep it to about a megabyte.
#[derive(Clone, Debug, Default)]
pub struct SourceBatch {
    /// The records, in order.
    pub records: Vec<Record>,
    /// The new offsets. `None` removes one.
    pub offsets: Vec<(SourcePartition, Option<SourceOffset>)>,
    /// A number of the task's choice, which the worker passes to `delivered` and `stored`. Without one, it calls neither.
    pub ticket: Option<u64>,
    /// With `transaction.boundary=connector`, the worker commits after this batch.
    pub ends_transaction: bool,
}

/// Where the worker wrote a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivered {
    /// The partition.
    pub partition: i32,
    /// The offset.
    pub offset: i64,
}

/// A task that reads from another system. The worker calls one method at a time, and does not poll a paused task.
#[async_trait]
pub trait SourceTask: Send {
    /// Returns the next batch. While there is no data, wait for data or for
    /// [`TaskHost::interrupted`](crate::TaskHost::interrupted), and return an empty batch after the latter.
    /// The worker cancels this call only before it drops the task.
    async fn poll(&mut self) -> Result<SourceBatch>;

    /// Kafka has acknowledged the batch with this ticket, and committed its transaction if there is one. `records` has
    /// an entry for each of its records, which is `None` if the record was dropped or its offset is not known.
    async fn delivered(&mut self, _ticket: u64, _records: &[Option<Delivered>]) -> Result<()> {
        Ok(())
    }

    /// The offsets of the batch with this ticket and of all earlier batches are stored.
    async fn stored(&mut self, _ticket: u64) -> Result<()> {
        Ok(())
    }

    /// Releases resources that `Drop` cannot release. The worker does not call this after a timeout or a panic.
    async fn stop(&mut self) {}
}
