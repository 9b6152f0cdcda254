//! The writes of an elected replica that recovers records from the bucket. It is a follower until it has finished.

use std::sync::Arc;

use batch::{BatchBuilder, BatchView, EndTransactionMarker};
use bytes::Bytes;
use replica_manager::partition::{AppendError, Partition};
use runtime::Clock;
use storage::{ActiveProducer, LogDirectory};
use types::{LeaderEpoch, Offset, SharedSort};

/// Makes these batches the log from `offset` on. A log without records moves to them.
/// Without batches, it only truncates or moves the log. It fails unless the replica follows in this epoch.
pub(super) fn append_recovered(
    partition: &Partition,
    epoch: LeaderEpoch,
    directory: &Arc<LogDirectory>,
    offset: Offset,
    records: &Bytes,
) -> Result<(), AppendError> {
    partition.as_follower(epoch, || {
        // A log start offset can be inside a batch.
        let base = BatchView::parse_stored(records).map_or(offset, |batch| batch.base_offset().min(offset));
        if partition.log_start() == partition.log_end() && base != partition.log_end() {
            partition.restart_log(directory, base)?;
        } else if offset < partition.log_end() {
            partition.truncate(directory, offset)?;
        }
        // A truncation must be checkpointed before the first append after it.
        partition.checkpoint_truncation()?;
        partition.log().append_as_follower(records, epoch).map(drop)
    })
}

/// Aborts the open transactions that will get no marker, and fsyncs the log. Returns how many it aborted. It first
/// raises the log start offset and the high watermark (`committed`) to the given values. `is_orphaned` selects the
/// producers of those transactions, such as one from before a restore, which has no coordinator.
pub(super) fn finish_rebuild(
    partition: &Partition,
    epoch: LeaderEpoch,
    (log_start, committed): (Offset, Offset),
    clock: &Clock,
    is_orphaned: impl Fn(&ActiveProducer) -> bool,
) -> Result<usize, AppendError> {
    let mut open = partition.log().active_producers()?;
    // A topic that a mirror copies from another cluster fails `check_writable`. It gets no markers here, because they
    // come from its source. With `is_marker`, the check would let it pass while a local transaction is open.
    let is_marker = false;
    open.retain(|producer| {
        partition.check_writable(is_marker).is_ok() && producer.transaction_start.is_some() && is_orphaned(producer)
    });
    // The oldest transaction is aborted first. `shared_sort_by_key` is `sort_by_key` with less generated code.
    open.shared_sort_by_key(|producer| producer.transaction_start);

    // `as_follower` holds the replica's write lock, and fails unless the replica follows in this epoch.
    partition.as_follower(epoch, || {
        // A truncation must be checkpointed before the first append after it.
        partition.checkpoint_truncation()?;
        partition.log().advance_high_watermark(committed);
        partition.log().advance_log_start(log_start.min(partition.high_watermark()))?;
        for producer in &open {
            // The coordinator epoch is -1 for a producer that has had no marker yet.
            let marker =
                EndTransactionMarker { committed: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
            let builder = BatchBuilder::end_transaction(producer.producer_id, producer.epoch, clock.now_ms(), marker);
            let mut batch = builder.leader_epoch(epoch).build()?.to_vec();
            // A follower's append assigns no offsets.
            batch::set_base_offset(&mut batch, partition.log_end());
            partition.log().append_as_follower(&batch.into(), epoch)?;
        }
        Ok(())
    })?;

    partition.log().sync()?;
    Ok(open.len())
}
