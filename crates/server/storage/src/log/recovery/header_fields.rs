//! Recovery checks for the header fields that the CRC does not cover. A corrupt base offset would move the log end
//! offset, and a corrupt leader epoch would rewrite the log's history.

use std::io::IoSlice;

use batch::Header;
use types::{NO_EPOCH, Offset};

use super::Recovery;
use crate::error::StorageError;
use crate::log::gaps::{GapLimits, GapVerdict};
use crate::segment::{Headers, Segment, Step};

impl Recovery<'_> {
    /// Returns true if the offsets just before this one may be absent.
    pub(super) fn allows_gap_before(&self, offset: Offset) -> bool {
        // The gap limits are the offsets below which gaps are legitimate. A log that records none may have gaps
        // anywhere. A gap is `Lost` if it ends above both the limits and the log start offset.
        self.gap_limits.unwrap_or(GapLimits::UNRECORDED).judge(offset, self.hints.log_start) != GapVerdict::Lost
    }

    /// Returns an error message if the batch starts after the expected offset and the gap is not legitimate.
    pub(super) fn check_gap(
        &self,
        (segment, position): (&Segment, u64),
        header: &Header,
        expected: Offset,
    ) -> Result<Option<String>, StorageError> {
        let base = header.base_offset();
        // A compressed message of format 0 or 1 stores only its last offset.
        if base <= expected || header.is_legacy() {
            return Ok(None);
        }
        // Even where gaps are allowed, the base offset is too high if the next batch starts in the gap or inside this
        // batch.
        let overlaps = |next: Header| (expected + 1..header.next_offset()).contains(&next.base_offset());
        let is_corrupt =
            !self.allows_gap_before(base) || self.header_after(segment, position, header)?.is_some_and(overlaps);
        Ok(is_corrupt.then(|| format!("offsets {expected} to {} are missing, or the base offset is corrupt", base - 1)))
    }

    /// Corrects one flipped bit in the base offset of a batch with a valid CRC, and returns true if it did. The batch
    /// is at `position` in `segment`, and `expected` is the offset after the previous batch. Where a log has no gaps,
    /// the neighbouring batches determine the correct value. Truncating instead could lose acknowledged records.
    pub(super) fn restore_base_offset(
        &self,
        (segment, position): (&Segment, u64),
        header: &Header,
        expected: Offset,
    ) -> Result<bool, StorageError> {
        let found = header.base_offset();
        // A message of format 0 or 1 may store its last offset instead. If a gap may start at `expected`, a higher
        // offset could be correct.
        if (found ^ expected).count_ones() != 1 || header.is_legacy() || self.allows_gap_before(expected + 1) {
            return Ok(false);
        }

        // With the corrected offset, the batch must end exactly where the next batch or segment starts. If neither
        // follows, the previous batch alone decides.
        let end = expected + i64::from(header.last_offset_delta()) + 1;
        let next_batch = self.header_after(segment, position, header)?.map(|next| next.base_offset());
        let next_segment = self.segment_after(segment, position, header).map(|next| next.base_offset);
        if next_batch.or(next_segment).is_some_and(|next| next != end) {
            return Ok(false);
        }

        // The base offset is the first field of the batch.
        let written = segment.file()?.write_all_at(&[IoSlice::new(&expected.to_be_bytes())], position);
        written.map_err(|error| segment.failed("write", error))?;
        segment.sync()?;
        let partition = &self.dir.partition;
        tracing::warn!(%partition, segment = segment.base_offset, position, found, expected, "corrected a corrupt base offset; check the disk");
        Ok(true)
    }

    /// Returns true if the batch's leader epoch is corrupt, rather than the epoch history that disagrees with it. The
    /// history then stays unchanged, and a read of the batch reports the corruption.
    pub(super) fn has_corrupt_epoch(
        &self,
        (segment, position): (&Segment, u64),
        header: &Header,
    ) -> Result<bool, StorageError> {
        // Without an epoch in the batch or in the history, there is nothing to compare.
        if header.leader_epoch() == NO_EPOCH || self.epochs.epoch_of(header.base_offset()).is_none() {
            return Ok(false);
        }
        Ok(match self.header_after(segment, position, header)? {
            // If the next batch agrees with the history, only this batch is wrong.
            Some(next) => self.epochs.epoch_of(next.base_offset()) == Some(next.leader_epoch()),
            // The last batch has no such witness. The history is trusted only in a log that records its gaps, and below
            // the recovery point, because above it the file can lack the newest epoch.
            None => self.gap_limits.is_some() && header.last_offset() < self.hints.recovery_point,
        })
    }

    /// The next segment, if this batch is the last in `segment`.
    fn segment_after(&self, segment: &Segment, position: u64, header: &Header) -> Option<&Segment> {
        let next = self.segments.iter().find(|later| later.base_offset > segment.base_offset)?;
        (position + header.size() as u64 >= segment.size()).then_some(next)
    }

    /// The header of the log's next batch, if it can be parsed.
    fn header_after(&self, segment: &Segment, position: u64, header: &Header) -> Result<Option<Header>, StorageError> {
        let (segment, position) = match self.segment_after(segment, position, header) {
            Some(next) => (next, 0),
            None => (segment, position + header.size() as u64),
        };
        let mut headers = Headers::new(segment.file()?, position, segment.size());
        // Only one header is needed, so this turns off the read-ahead.
        headers.read_at_once(batch::HEADER_LENGTH);
        Ok(match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(_, header) => Some(header),
            Step::End | Step::Broken(..) => None,
        })
    }
}
