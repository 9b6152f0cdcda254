//! Queries about a partition that return no record data.

use batch::BatchError;
use storage::{ActiveProducer, OffsetAndTimestamp, StorageError};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset, TimestampMs};

use super::{Isolation, Partition};
use crate::memory::WorkScheduler;

/// Offset, timestamp and leader epoch of a record.
pub type Found = (Offset, TimestampMs, LeaderEpoch);

impl Partition {
    pub fn log_start(&self) -> Offset {
        self.log.log_start_offset()
    }

    pub fn log_end(&self) -> Offset {
        self.log.log_end_offset()
    }

    pub fn high_watermark(&self) -> Offset {
        self.log.high_watermark()
    }

    /// The end of the offsets that a reader with this isolation level may see.
    pub fn readable_end(&self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::Uncommitted => self.log.high_watermark(),
            Isolation::Committed => self.log.last_stable_offset(),
        }
    }

    /// Returns false while a new leader does not know what is committed, which lasts until its high watermark reaches
    /// its own epoch (KIP-207).
    pub fn knows_high_watermark(&self) -> bool {
        // The log's high watermark can be behind the leader's, by the records that wait for their fsync.
        self.as_leader(|leader| leader.knows_high_watermark() && self.high_watermark() >= leader.start()) == Some(true)
    }

    /// Finds the first record whose timestamp is at least the given one.
    pub(crate) fn offset_for_timestamp(
        &self,
        timestamp: TimestampMs,
        work: &WorkScheduler,
    ) -> Result<Option<Found>, ErrorCode> {
        search(work, |max_unpacked_bytes| self.log.offset_for_timestamp(timestamp, max_unpacked_bytes))
    }

    /// The record with the greatest timestamp.
    pub(crate) fn newest_timestamp(&self, work: &WorkScheduler) -> Result<Option<Found>, ErrorCode> {
        search(work, |max_unpacked_bytes| self.log.offset_of_max_timestamp(max_unpacked_bytes))
    }

    /// The log start offset and the leader epoch there; −1 if the log does not know it. As in Kafka, the current epoch
    /// counts from its start, even before it has a record.
    pub fn earliest(&self) -> (Offset, LeaderEpoch) {
        self.with_epoch(self.log_start())
    }

    /// The same for any offset.
    pub fn with_epoch(&self, offset: Offset) -> (Offset, LeaderEpoch) {
        let current = self.as_leader(|leader| (leader.epoch(), leader.start()));
        // A mirror's batches keep the source's epochs, so the current epoch covers only the leader's own records.
        let current =
            current.filter(|&(epoch, start)| self.start_of_own_records(epoch, start) <= offset).map(|(epoch, _)| epoch);
        (offset, current.or_else(|| self.log.epoch_of(offset).ok().flatten()).unwrap_or(NO_EPOCH))
    }

    /// On the leader, returns the largest epoch that is not above `epoch`, and its end offset. The current
    /// epoch ends with the log. A negative or a future epoch gives −1 and −1.
    ///
    /// The log knows only the epochs that have records, so the leader's own epoch and its start are added here.
    pub fn epoch_end(&self, epoch: LeaderEpoch) -> Result<(LeaderEpoch, Offset), ErrorCode> {
        let led = self.as_leader(|leader| (leader.epoch(), leader.start()));
        let (current, start) = led.ok_or(ErrorCode::NotLeaderOrFollower)?;
        if epoch == current {
            return Ok((epoch, self.log.log_end_offset()));
        }
        if !(0..current).contains(&epoch) {
            return Ok((NO_EPOCH, NO_OFFSET));
        }

        // The current epoch starts at the log end at the election. Batches that a mirror has since copied from another
        // cluster keep the source's lower epochs, so they move that start forward.
        let start = self.start_of_own_records(current, start);
        // `latest` is the log's last epoch, if the requested one is later. It is read first, because an append can add
        // the current epoch to the log at any time.
        let latest = self.log.latest_epoch().filter(|latest| *latest < epoch);
        let end = self.log.epoch_end_offset(epoch).map_err(|error| error.code())?;
        let log_start = self.log_start();
        Ok(match end.epoch {
            // The canary is a deliberate bug that only tests turn on.
            NO_EPOCH if types::canary::planted("empty-epoch-unknown") => (NO_EPOCH, NO_OFFSET),
            // No record of an earlier epoch is left.
            _ if start <= log_start => (epoch, log_start),
            // The log has no record of the epoch or of a later one, so its last epoch lasted until the current one
            // started.
            NO_EPOCH => (latest.unwrap_or(epoch), start),
            // An earlier epoch cannot end after the start of the current one, although the log may report its own end.
            found => (found, end.end_offset.min(start)),
        })
    }

    /// Advances the log start offset, and returns the new one. −1 means the high watermark.
    pub fn delete_records(&self, before: Offset) -> Result<Offset, ErrorCode> {
        // `NO_EPOCH` accepts any leader epoch.
        self.check_leader(NO_EPOCH)?;
        let is_marker = false;
        // Records cannot be deleted from a topic that is only compacted, or from a mirror's read-only copy. That copy
        // makes an exception only for transaction markers.
        if !self.rules.load().deletes || self.check_writable(is_marker).is_err() {
            return Err(ErrorCode::PolicyViolation);
        }
        let committed = self.log.high_watermark();
        let before = if before == NO_OFFSET { committed } else { before };
        if before < 0 || before > committed {
            return Err(ErrorCode::OffsetOutOfRange);
        }

        self.log.delete_records_before(before).map_err(|error| error.code())?;
        // The followers' fetches and the backup in the object store must learn the new log start offset.
        self.replica_fetches.mark();
        self.log_start_moved();
        Ok(self.log.log_start_offset())
    }

    /// The producers in the log's producer state; none if that cannot be read.
    pub fn producers(&self) -> Vec<ActiveProducer> {
        self.log.active_producers().unwrap_or_default()
    }

    /// Returns true if a transaction is open whose producer has written nothing since this time. It costs nothing if
    /// none is open.
    pub fn has_transaction_before(&self, timestamp: TimestampMs) -> bool {
        let is_open = self.log.last_stable_offset() < self.log.high_watermark();
        is_open
            && self
                .producers()
                .iter()
                .any(|producer| producer.transaction_start.is_some() && producer.last_timestamp < timestamp)
    }

    /// Bytes of its segments.
    pub fn size_on_disk(&self) -> u64 {
        self.log.size()
    }
}

/// Runs a search by timestamp. `within` does the search with a limit on the decompressed bytes. If a batch exceeds
/// that, the search is repeated without a limit, because a stored batch must be readable whatever its size. Only one
/// thread at a time runs such large work.
fn search(
    work: &WorkScheduler,
    within: impl Fn(u64) -> Result<Option<OffsetAndTimestamp>, StorageError>,
) -> Result<Option<Found>, ErrorCode> {
    let found = match tasks::block_in_place(|| within(work.small_limit().decompressed_bytes())) {
        Err(StorageError::Batch(BatchError::UnpacksTooLarge { .. })) => work.run_large(|| within(u64::MAX)),
        found => found,
    };
    Ok(found.map_err(|error| error.code())?.map(|found| (found.offset, found.timestamp, found.leader_epoch)))
}
