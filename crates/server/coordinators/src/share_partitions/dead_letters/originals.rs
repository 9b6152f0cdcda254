//! Reads the records that a share group has failed to process, by ascending offsets, for their dead letters.

use std::iter::Peekable;

use batch::{BatchView, DecompressionLimit, Record, Records};
use replica_manager::partition::{Isolation, Partition};
use types::{ErrorCode, Offset};

use super::DeadLetterError;
use crate::share_partitions::scan;

/// Limits the memory for decoding a record.
const MAX_HEADERS: i32 = 500_000;

/// What the log has at an offset.
pub(super) enum Original {
    Found(Record),
    /// Retention or compaction has removed it.
    Deleted,
    /// Its batch is intact, but cannot be decoded within the broker's limits. No repair changes that.
    Unreadable,
}

pub(super) struct Originals<'p> {
    partition: &'p Partition,
    /// The offset after the last batch that was read.
    end: Offset,
    /// Its remaining records, or `None` if they cannot be decoded.
    records: Option<Peekable<Records>>,
}

impl<'p> Originals<'p> {
    pub(super) fn of(partition: &'p Partition) -> Originals<'p> {
        Originals { partition, end: 0, records: None }
    }

    /// The record at this offset. Each call must ask for a higher offset than the one before.
    pub(super) fn find(&mut self, offset: Offset) -> Result<Original, DeadLetterError> {
        if offset >= self.end && !self.read(offset)? {
            return Ok(Original::Deleted);
        }
        let Some(records) = &mut self.records else { return Ok(Original::Unreadable) };
        while records.next_if(|next| next.as_ref().is_ok_and(|record| record.offset < offset)).is_some() {}
        // The next item is taken unless it is a later record, which means that compaction has removed this one.
        Ok(match records.next_if(|next| !next.as_ref().is_ok_and(|record| record.offset > offset)) {
            Some(Ok(record)) => Original::Found(record),
            None => Original::Deleted,
            Some(Err(_)) => {
                self.records = None;
                Original::Unreadable
            }
        })
    }

    /// Loads the batch with this offset into `records`, or the next one if compaction has removed that. Returns false
    /// if the offset is outside the log or no batch is left there.
    fn read(&mut self, offset: Offset) -> Result<bool, DeadLetterError> {
        let partition = self.partition;
        let failed = |code| DeadLetterError::Read(offset, code);
        if !(partition.log_start()..partition.log_end()).contains(&offset) {
            return Ok(false);
        }

        // A limit of one byte, with `true` for at least one batch, reads exactly one batch.
        let read = scan::read(partition, offset, 1, true, Isolation::Uncommitted).map_err(failed)?;
        if offset >= read.high_watermark {
            // A new leader's high watermark can lag.
            return Err(failed(ErrorCode::OffsetNotAvailable));
        }
        // The offset is only in the object store, and its download has not finished.
        if read.data.is_none() && partition.is_remote(offset) {
            return Err(DeadLetterError::Downloading);
        }
        let Some(data) = read.data else {
            // An empty read could also hide corruption. So the record counts as deleted only if `check_empty`, which
            // reads with verification, finds no batch either.
            return scan::check_empty(partition, offset..offset + 1).map(|()| false).map_err(failed);
        };

        // The CRC does not cover a batch's offsets, so they are checked separately.
        scan::check_first(partition, &data, offset..read.high_watermark).map_err(failed)?;
        let bytes = data.read().map_err(|_| failed(ErrorCode::KafkaStorageError))?;
        let batch = BatchView::parse_stored(&bytes).and_then(|batch| batch.check_crc().map(|()| batch));
        self.end = batch.map_err(|_| failed(ErrorCode::CorruptMessage))?.header().next_offset();
        let records = Records::with_limit(&bytes, DecompressionLimit::for_stored(bytes.len()));
        // The CRC is valid, so a failure here is no corruption. `find` reports such records as `Unreadable`.
        self.records = records.ok().map(|records| records.limit_headers(MAX_HEADERS).peekable());
        Ok(true)
    }
}
