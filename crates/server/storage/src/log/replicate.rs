//! Appends of batches that already have their offsets: those of a follower, and those of the metadata log's leader.

use std::ops::Range;

use batch::{BatchError, BatchView, Batches, Header};
use bytes::Bytes;
use types::{LeaderEpoch, Offset};

use super::append::{check_epoch, unexpected_offset};
use super::group::Source;
use super::{AppendInfo, GapLimits, GapVerdict, Log, Origin};
use crate::error::StorageError;

/// The leading batches of a buffer. They have valid checksums and ascending offsets.
struct CheckedBatches<'r> {
    records: &'r [u8],
    count: usize,
    first: Header,
    last_offset: Offset,
    /// One batch does not start where the one before it ends.
    has_gap: bool,
}

impl Log {
    /// Appends what a follower fetched. It ignores an incomplete batch at the end, and everything from the first batch
    /// with an epoch above `leader_epoch`, which belongs to a leader that this follower does not know yet. Returns
    /// `None` if nothing was appended. The caller guarantees that any gaps are legitimate, and the log records them.
    pub fn append_as_follower(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<AppendInfo>, StorageError> {
        // Gap limits are the offsets below which a log may have gaps. `known` is for gaps with a known cause, and
        // `inherited` for records from a broker that does not record its gaps.
        self.append_with_gaps(records, leader_epoch, |gap| Some(GapLimits { known: gap.end, inherited: 0 }))
    }

    /// Like [`Log::append_as_follower`], but `explain` gets each gap. It returns limits that cover the gap, or `None`
    /// to reject the batches.
    pub fn append_with_gaps(
        &self,
        records: &Bytes,
        leader_epoch: LeaderEpoch,
        mut explain: impl FnMut(Range<Offset>) -> Option<GapLimits>,
    ) -> Result<Option<AppendInfo>, StorageError> {
        self.append_with_offsets(records, Origin::Replication, leader_epoch, &mut explain)
    }

    /// Appends the batches of the metadata log's leader. They must continue the log without a gap, in this epoch.
    pub fn append_metadata(&self, records: &Bytes, epoch: LeaderEpoch) -> Result<Option<AppendInfo>, StorageError> {
        self.append_with_offsets(records, Origin::RaftLeader, epoch, &mut |_| None)
    }

    /// Checks the batches, records their gaps, and writes them, rolling segments as needed. `origin` selects the
    /// checks: those of `append_as_follower` or of `append_metadata`. `epoch` is the leader's, and `explain` is as in
    /// `append_with_gaps`. Returns `None` if there is no batch to append.
    fn append_with_offsets(
        &self,
        records: &Bytes,
        origin: Origin,
        epoch: LeaderEpoch,
        explain: &mut dyn FnMut(Range<Offset>) -> Option<GapLimits>,
    ) -> Result<Option<AppendInfo>, StorageError> {
        let Some(batches) = CheckedBatches::check(records, origin, epoch)? else { return Ok(None) };
        let info = AppendInfo { last_offset: batches.last_offset, ..self.append_info(&batches.first) };

        let mut writer = self.lock_writer();
        // Open the log for writing, and write any batches that are still queued. `open` is the state of that writer.
        let (open, options) = self.opened_and_written(&mut writer)?;
        let log_end = self.log_end_offset();
        if info.base_offset < log_end {
            return Err(StorageError::UnexpectedOffset { first: info.base_offset, last: info.last_offset, log_end });
        }
        // The raised limits must be durable before the log has the gap.
        if (batches.has_gap || info.base_offset > log_end)
            && let Some(limits) = batches.limits_for_gaps(log_end, explain)?
        {
            self.raise_gap_limits(limits)?;
        }

        // `enqueue` queues a batch, and `write_group` writes the queued batches and makes them visible. With
        // `Source::Fetched` it writes them unchanged, in one piece. `queued` is their byte range in `records`.
        let mut queued = 0..0;
        for _ in 0..batches.count {
            // Parsing the headers again costs less than a list of them.
            let Ok(batch) = &BatchView::parse_stored(&records[queued.end..]) else { unreachable!("checked above") };
            let header = batch.header();
            if self.must_roll(open, options, header, open.next_position()) {
                self.write_group(open, Source::Fetched(&records[queued.clone()]), options)?;
                queued.start = queued.end;
                self.roll_at(open, segment_base_for(header, self.log_end_offset()))?;
            }
            // `None`: the batch needs no shared copy of its body, because it is written from `records`.
            if let Err(error) = open.enqueue(header, batch.body(), None, origin, options) {
                // This fails the batches that are queued but not written, and reverts their changes to the producer
                // state.
                open.reject_queue(error.clone());
                return Err(error);
            }
            queued.end += batch.bytes().len();
        }
        self.write_group(open, Source::Fetched(&records[queued]), options)?;
        Ok(Some(info))
    }
}

impl<'r> CheckedBatches<'r> {
    /// Returns `None` if there is no batch to append.
    fn check(records: &'r [u8], origin: Origin, epoch: LeaderEpoch) -> Result<Option<Self>, StorageError> {
        let mut checked: Option<Self> = None;
        let mut next_offset = 0;
        let mut rest = records;
        while !rest.is_empty() {
            // A follower also accepts record formats 0 and 1, and a fetch response can end inside a batch.
            let parsed =
                if origin == Origin::Replication { BatchView::parse_stored(rest) } else { BatchView::parse(rest) };
            let batch = match &parsed {
                Ok(batch) => batch,
                Err(BatchError::Incomplete { .. }) if origin == Origin::Replication => break,
                Err(error) => return Err(error.clone().into()),
            };
            rest = &rest[batch.bytes().len()..];
            batch.check_crc()?;

            let header = batch.header();
            // The metadata log's leader writes only batches of its own epoch. A follower stops at the first one of a
            // later leader.
            if origin == Origin::RaftLeader {
                check_epoch(header, epoch)?;
            } else if header.leader_epoch() > epoch {
                break;
            }

            // The CRC does not cover the base offset, and `next_offset` saturates.
            let overflows = header.next_offset() == Offset::MAX;
            if header.base_offset() < next_offset || header.last_offset_delta() < 0 || overflows {
                return Err(unexpected_offset(header, next_offset));
            }

            let last_offset = header.last_offset();
            match &mut checked {
                Some(checked) => {
                    checked.count += 1;
                    checked.last_offset = last_offset;
                    checked.has_gap |= header.base_offset() > next_offset;
                }
                None => checked = Some(Self { records, count: 1, first: *header, last_offset, has_gap: false }),
            }
            next_offset = header.next_offset();
        }
        Ok(checked)
    }

    /// The gap limits needed to append the batches at `log_end`, or `None` if there is no gap.
    #[cold]
    fn limits_for_gaps(
        &self,
        mut log_end: Offset,
        explain: &mut dyn FnMut(Range<Offset>) -> Option<GapLimits>,
    ) -> Result<Option<GapLimits>, StorageError> {
        let mut limits: Option<GapLimits> = None;
        for batch in Batches::stored(self.records).take(self.count).map_while(Result::ok) {
            let header = batch.header();
            let base_offset = header.base_offset();

            // A compressed message of format 0 or 1 stores only its last offset.
            if base_offset > log_end && !header.is_legacy() {
                // The limits that `explain` returns must cover the gap. With a log start of 0, no deletion can explain
                // it.
                let needed =
                    explain(log_end..base_offset).filter(|limits| limits.judge(base_offset, 0) != GapVerdict::Lost);
                let needed = needed.ok_or_else(|| unexpected_offset(header, log_end))?;
                limits = Some(needed.merge(limits.unwrap_or_default()));
            }
            log_end = header.next_offset();
        }
        Ok(limits)
    }
}

/// The base offset of a segment that starts with this batch. The header of a compressed message of format 0 or 1 has
/// only the last offset, so its segment starts at the log end, as in Kafka.
/// The base offset is raised if the distance to the last offset would not fit in the indexes' 32 bits.
fn segment_base_for(header: &Header, log_end: Offset) -> Offset {
    if header.is_legacy() { log_end.max(header.last_offset() - i64::from(i32::MAX)) } else { header.base_offset() }
}
