//! The writes of an elected replica that recovers records from the bucket. It is a follower until it has finished.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::{BatchBuilder, BatchView, EndTransactionMarker};
use bytes::Bytes;
use storage::{ActiveProducer, LogDirectory};
use types::{LeaderEpoch, Offset};

use super::{AppendError, Partition};

impl Partition {
    /// Has the replica been in the ISR of a live leader since this process started?
    pub fn is_confirmed(&self) -> bool {
        self.diskless.is_confirmed.load(Ordering::Relaxed)
    }

    pub fn confirm(&self) {
        self.diskless.is_confirmed.store(true, Ordering::Relaxed);
    }

    /// Makes these batches the log from `offset` on. A log without records moves to them.
    pub fn append_recovered(
        &self,
        epoch: LeaderEpoch,
        directory: &Arc<LogDirectory>,
        offset: Offset,
        records: &Bytes,
    ) -> Result<(), AppendError> {
        self.as_follower(epoch, || {
            // A log start offset can be inside a batch.
            let base = BatchView::parse_stored(records).map_or(offset, |it| it.base_offset().min(offset));
            if self.log_start() == self.log_end() && base != self.log_end() {
                self.restart_log(directory, base)?;
            } else if offset < self.log_end() {
                self.truncate(directory, offset)?;
            }
            self.checkpoint_truncation()?;
            self.log.append_as_follower(records, epoch).map(drop)
        })
    }

    /// Aborts the open transactions that no coordinator will end, and fsyncs the log. Returns how many it aborted.
    pub fn finish_rebuild(
        &self,
        epoch: LeaderEpoch,
        (log_start, committed): (Offset, Offset),
        is_orphaned: impl Fn(&ActiveProducer) -> bool,
    ) -> Result<usize, AppendError> {
        let mut open = self.log.active_producers()?;
        // The markers of a mirrored topic come from its source.
        open.retain(|it| self.check_not_mirrored(false).is_ok() && it.transaction_start.is_some() && is_orphaned(it));
        open.sort_by_key(|it| it.transaction_start);
        self.as_follower(epoch, || {
            self.checkpoint_truncation()?;
            self.log.advance_high_watermark(committed);
            self.log.advance_log_start(log_start.min(self.high_watermark()))?;
            for producer in &open {
                let marker =
                    EndTransactionMarker { committed: false, coordinator_epoch: producer.coordinator_epoch.max(0) };
                let builder = BatchBuilder::end_transaction(
                    producer.producer_id,
                    producer.epoch,
                    self.context.clock.now_ms(),
                    marker,
                );
                let mut batch = builder.leader_epoch(epoch).build()?.to_vec();
                batch::set_base_offset(&mut batch, self.log_end());
                self.log.append_as_follower(&batch.into(), epoch)?;
            }
            Ok(())
        })?;
        self.log.sync()?;
        Ok(open.len())
    }
}
