//! Rewrites a closed segment from its own intact batches and from batches of other replicas. The new segment replaces
//! the old one in the same steps as in compaction.
//!
//! Replicas compact independently, and a mix of two states can hold a value without its tombstone. So the result must
//! have the size of the old segment, or have every offset.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use batch::{BatchView, Batches, HEADER_LENGTH, LOG_OVERHEAD};
use types::{Offset, canary};

use super::verify::{Gaps, MAGIC_AT, Verified, has_unexpected_epoch};
use super::{Log, Removal};
use crate::error::StorageError;
use crate::segment::{CleanedSegment, Segment};

/// Bytes that are read or written at once.
const IO_BYTES: usize = 1024 * 1024;

/// The batches of other replicas for each corrupt range, by the offset at which [`Log::read_verified`] reports it.
pub type Patches = BTreeMap<Offset, Vec<u8>>;

impl Log {
    /// Returns true if these batches are intact and match this log's epoch history. Equal offsets and leader epochs
    /// mean equal records.
    pub fn is_own_history(&self, records: &[u8]) -> Result<bool, StorageError> {
        self.with_epochs(|epochs| {
            let is_own = |batch: BatchView<'_>| batch.crc_is_valid() && !has_unexpected_epoch(epochs, &batch);
            Batches::stored(records).all(|batch| batch.is_ok_and(is_own))
        })
    }

    /// The patch for a corrupt range that needs no other replica: one batch with a valid CRC that fills the range
    /// exactly. Its neighbours and the log's epochs give the header fields that the CRC does not cover.
    /// Returns `None` if the range is not such a batch, or has more than `max_bytes`.
    pub fn restore_header(&self, range: Range<Offset>, max_bytes: usize) -> Result<Option<Vec<u8>>, StorageError> {
        // A verified read reports the file positions of the corrupt bytes. The limit of 1 byte stops it at the first
        // result.
        let read = self.verify(range.clone(), 1, Gaps::Allowed)?;
        let length = read.end_position.saturating_sub(read.position) as usize;
        if !matches!(read.verified, Verified::Corrupt { .. }) || !(HEADER_LENGTH..=max_bytes).contains(&length) {
            return Ok(None);
        }

        let mut bytes = vec![0; length];
        // A read error only means that the patch must come from another replica.
        if read.state.segments[read.index].file()?.read_exact_at(&mut bytes, read.position).is_err() {
            return Ok(None);
        }

        batch::set_base_offset(&mut bytes, range.start);
        // The batch length follows the base offset, and counts the bytes after these two fields (`LOG_OVERHEAD`).
        bytes[size_of::<Offset>()..LOG_OVERHEAD].copy_from_slice(&((length - LOG_OVERHEAD) as u32).to_be_bytes());
        bytes[MAGIC_AT] = batch::MAGIC as u8;
        if let Some(epoch) = self.epoch_of(range.end - 1)? {
            batch::set_leader_epoch(&mut bytes, epoch);
        }

        let is_intact =
            BatchView::parse(&bytes).is_ok_and(|batch| batch.crc_is_valid() && batch.next_offset() == range.end);
        Ok(is_intact.then_some(bytes))
    }

    /// Repairs the closed segment with this base offset. `None` means that the log is busy or has changed, and
    /// [`StorageError::Corrupt`] that the patches do not restore the segment. The log is unchanged in both cases.
    /// `gaps` says whether the segment may lack offsets. Returns the pending removal of the old files.
    pub fn repair(&self, base: Offset, patches: &Patches, gaps: Gaps) -> Result<Option<Removal>, StorageError> {
        let Some(_maintenance_guard) = self.maintenance.try_lock() else { return Ok(None) };
        let truncations = self.truncations.load(Ordering::Acquire);
        let state = self.state.load();
        let Some([segment, next]) = state.segments.windows(2).find(|pair| pair[0].base_offset == base) else {
            return Ok(None);
        };

        // The new segment keeps the old transaction index.
        let aborted = segment.aborted()?.to_vec();
        let mut output = CleanedSegment::create(&self.dir, base, self.options.load().index_interval_bytes)?;
        let copied = self.copy_patched(segment, base..next.base_offset, patches, gaps, &mut output);
        match copied.and_then(|()| output.finish(aborted)) {
            Ok(finished) if self.truncations.load(Ordering::Acquire) == truncations => {
                // `replace` returns `None` if the log has been truncated or deleted since the segment was read.
                let removal = self.replace(std::slice::from_ref(segment), finished)?;
                self.add_earlier_epochs()?;
                Ok(removal)
            }
            // The copy failed, or the log was truncated meanwhile. Remove the new files, and return any error.
            result => CleanedSegment::remove(&self.dir, base).and(result.map(|_| None)),
        }
    }

    /// Writes the segment's intact batches to `output`, with a patch in place of each corrupt range. Fails if a patch
    /// is missing or does not restore the segment. `range` has the segment's offsets.
    ///
    /// With `Gaps::Rejected`, every offset without a batch counts as corrupt. `Gaps::Allowed` accepts the gaps that
    /// compaction may have left.
    fn copy_patched(
        &self,
        segment: &Segment,
        range: Range<Offset>,
        patches: &Patches,
        gaps: Gaps,
        output: &mut CleanedSegment,
    ) -> Result<(), StorageError> {
        // The 0 is the file position in the error.
        let reject = |reason: &str| Err(segment.corrupt(0, reason.to_owned()));
        let log_start = self.log_start_offset();
        let mut offset = range.start;
        // The offset after the last batch that was copied.
        let mut end = range.start;
        // The result may differ in size from the old segment only if it has every offset from the log start on.
        let mut may_resize = gaps == Gaps::Rejected;

        while offset < range.end {
            // Each read returns either intact batches or one corrupt range, from `offset` to `next_offset`.
            let verified = self.read_verified(offset..range.end, IO_BYTES, gaps)?;
            let (records, next_offset, is_patch) = match &verified {
                Verified::Intact { records, next_offset } => (records, *next_offset, false),
                Verified::Corrupt { reason, next_offset } => match patches.get(&offset) {
                    Some(records) if self.is_own_history(records)? => (records, *next_offset, true),
                    _ => return reject(reason),
                },
            };

            for batch in Batches::stored(records) {
                let batch = batch?;
                if batch.base_offset() < end || batch.next_offset() > next_offset {
                    return reject("the batches of the other replicas overlap the intact ones");
                }
                // A resized segment must have no gap before this batch. It must have no transactional batch from a
                // patch either: the old transaction index is kept, and may not cover batches that the segment lacked.
                may_resize &= batch.base_offset() <= end.max(log_start) && !(is_patch && batch.is_transactional());
                end = batch.next_offset();
                output.add(batch.bytes(), IO_BYTES)?;
            }
            offset = next_offset;
        }

        let is_restored = output.size() == segment.size() || (may_resize && end == range.end);
        // A canary is a deliberate bug that only tests enable.
        if !is_restored && !canary::planted("repair-accepts-any-patch") {
            return reject("the other replicas store the corrupt range differently");
        }
        Ok(())
    }
}
