//! Checks the batch headers of a read before its bytes go to `sendfile`.
//!
//! The CRC covers neither the base offset, the length, the leader epoch nor the magic byte, so a client cannot check
//! them. Each header must be consistent with the previous and the next one. Otherwise a verified read determines which
//! batches are intact: it copies them and checks their CRCs.
//!
//! A gap is a range of offsets without a batch. A log's gap limits say where it may have one, for example after
//! compaction. Any other gap is corruption.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use batch::{Batches, HEADER_LENGTH, Header};
use runtime::{Disk, FileSlice, socket};
use types::{LeaderEpoch, NO_EPOCH, Offset};

use super::Log;
use super::state::LogState;
use super::verify::{Gaps, Verified};
use crate::error::StorageError;
use crate::segment::{FileVersion, Headers, Step};

/// Copying a batch of this size costs about as much as a system call for the next header.
const SMALL_BATCH: usize = 4 * 1024;
/// The number of small batches that one system call reads.
const BATCHES_PER_READ: usize = 256;
const MAX_READ_BYTES: usize = 64 * 1024;
/// A span with more batches than this reuses a recent check, and its uncached bytes are prefetched in one read.
const FEW_BATCHES: usize = 8;
/// The limit of a verified read, which copies the batches.
const MAX_VERIFIED_BYTES: u32 = 1024 * 1024;

/// Whole batches of one segment.
#[derive(Clone, Copy)]
pub(super) struct Span {
    /// The index of the segment.
    pub(super) index: usize,
    pub(super) position: u64,
    pub(super) length: u32,
    /// Where the next read starts.
    pub(super) next_offset: Offset,
}

/// Compares leader epochs with `leader-epoch-checkpoint`, in the order of the offsets.
#[derive(Default)]
struct EpochCheck {
    expected: Option<LeaderEpoch>,
    /// The offset at which the next epoch starts.
    end: Offset,
    /// The number of consecutive batches with an unexpected epoch. A log that was copied into a recreated topic has
    /// such runs.
    mismatches: usize,
}

impl EpochCheck {
    /// Takes the next header, or `None` after the last. Returns true if the previous batch has an unexpected epoch and
    /// its neighbours do not.
    fn follows_isolated_mismatch(&mut self, log: &Log, header: Option<&Header>) -> Result<bool, StorageError> {
        // Look up the expected epoch only when a batch crosses into the next one.
        if let Some(offset) = header.map(Header::last_offset).filter(|offset| *offset >= self.end) {
            let (expected, end) = log.with_epochs(|epochs| (epochs.epoch_of(offset), epochs.next_start(offset)))?;
            self.expected = expected;
            self.end = end;
        }

        // A batch without an epoch, or the end of the batches, ends a run of mismatches. Only a run of one is
        // corruption.
        let epoch = header.map_or(NO_EPOCH, Header::leader_epoch);
        if epoch != NO_EPOCH && self.expected.is_some_and(|expected| expected != epoch) {
            self.mismatches += 1;
            return Ok(false);
        }
        Ok(std::mem::take(&mut self.mismatches) == 1)
    }
}

impl Log {
    /// Checks that the span has the log's batches from the start of `offsets` on, and none beyond their end. `state` is
    /// the snapshot of the log's segments in which the span was found. Returns `None` if the check fails, in which case
    /// the caller falls back to [`Log::verified_span`]. The returned span has a `next_offset` that the headers confirm.
    pub(super) fn checked_span(
        &self,
        state: &LogState,
        span: Span,
        offsets: Range<Offset>,
    ) -> Result<Option<Span>, StorageError> {
        let segment = &state.segments[span.index];
        let size = state.size_of(span.index);
        let segment_end = state.segments.get(span.index + 1).map_or(state.end.offset, |next| next.base_offset);
        // Unlike `file`, this fails instead of opening another file when nearly all file descriptors are in use.
        let file = segment.file_to_send()?;
        let span_end = span.position + u64::from(span.length);
        let mut headers = Headers::new(file.clone(), span.position, size);
        // Read only one header until the size of the batches is known.
        headers.read_at_once(HEADER_LENGTH);

        let mut epochs = EpochCheck::default();
        let mut expected_offset = offsets.start;
        // The version identifies the file's content before the check, so that a later write invalidates a cached
        // result. It is set only for a large span.
        let mut file_version = None;
        loop {
            let (position, header) = match headers.next().map_err(|error| segment.failed("read", error))? {
                Step::Batch(position, header) => (position, Some(header)),
                // `End` is the end of the segment, and `Broken` is a header that cannot be parsed.
                Step::End => (size, None),
                Step::Broken(..) => return Ok(None),
            };

            // At the end of the segment, the next segment's base offset takes the place of a header.
            let base = header.map_or(segment_end, |header| header.base_offset());
            let is_first = position == span.position;
            let continues = match base.cmp(&expected_offset) {
                Ordering::Equal => true,
                // Only the first batch may start before the expected offset, because a read can start inside a batch.
                Ordering::Less => is_first && state.is_in_order_up_to(span, expected_offset)?,
                // A compressed message of format 0 or 1 stores only its last offset, so a verified read must judge it.
                Ordering::Greater if header.is_some_and(|header| header.is_legacy()) => false,
                Ordering::Greater => {
                    // The log's gap limits must allow the gap, and a corrupt batch before the span must not have caused
                    // it.
                    self.passes_gap(expected_offset..base)?
                        && (!is_first || state.is_in_order_up_to(span, expected_offset)?)
                }
            };
            if !continues || epochs.follows_isolated_mismatch(self, header.as_ref())? {
                return Ok(None);
            }

            // The header after the span confirms the offsets and the length of its last batch.
            if position >= span_end {
                // The base offset of the next batch is not confirmed yet, so the next read must not skip to it. At the
                // end of the segment, it may skip to the next segment, as far as `offsets` reaches.
                let next_offset = if header.is_some() { expected_offset } else { base.min(offsets.end) };
                let is_valid = position == span_end && expected_offset <= offsets.end;
                // Cache the checked range for other consumers that read the same backlog.
                if let Some(file_version) = file_version.filter(|_| is_valid) {
                    segment.checked.add(file_version, span.position..span_end);
                }
                return Ok(is_valid.then_some(Span { next_offset, ..span }));
            }

            // One flipped bit in the magic byte makes a batch look like a message of format 0, so a verified read must
            // judge any such message. A batch must also reach beyond the expected offset.
            let Some(header) = header.filter(|header| !header.is_legacy() && header.next_offset() > expected_offset)
            else {
                return Ok(None);
            };
            expected_offset = header.next_offset();

            // A large span with many batches is costly to check. Reuse a recent check of the unchanged file, or else
            // bring the span into the page cache with one read.
            if is_first && span.length as usize > MAX_READ_BYTES.max(header.size() * FEW_BATCHES) {
                // This is `None` if a later write could go unnoticed: the modification time is recent or unknown.
                file_version = FileVersion::of(&file, &self.clock);
                if file_version.is_some_and(|file_version| segment.checked.covers(file_version, &(position..span_end)))
                {
                    return Ok((span.next_offset <= offsets.end).then_some(span));
                }
                prefetch(FileSlice { file: file.clone(), position, length: span.length, bytes: None });
            }

            let remaining = (span_end - position) as usize;
            // Read many small batches with one system call, but only the header of a large one.
            let wanted = if header.size() < SMALL_BATCH { header.size() * BATCHES_PER_READ } else { 0 };
            headers.read_at_once(wanted.min(MAX_READ_BYTES).min(remaining).max(HEADER_LENGTH));
        }
    }

    /// Returns the intact batches at the start of these offsets, with the state that the span refers to. Fails if the
    /// first batch is corrupt or missing.
    /// Returns `None` if the offsets have no batch, or if none fits in `max_bytes`. With `min_one_batch`, the first
    /// batch is returned even if it is larger.
    pub(super) fn verified_span(
        &self,
        mut offsets: Range<Offset>,
        max_bytes: u32,
        min_one_batch: bool,
    ) -> Result<Option<(Arc<LogState>, Span)>, StorageError> {
        let max_bytes = max_bytes.min(MAX_VERIFIED_BYTES);
        // The offsets before the first local segment are deleted, or only in the object store.
        offsets.start = offsets.start.max(self.local_start_offset());
        while !offsets.is_empty() {
            // `verify` reads the batches and checks their CRCs. It accepts the gaps that the log's gap limits allow.
            let read = match Disk::block_in_place(|| self.verify(offsets.clone(), max_bytes as usize, Gaps::Allowed)) {
                // The log has changed, which the next read will report.
                Err(StorageError::OffsetOutOfRange { .. }) => break,
                read => read?,
            };

            let records = match read.verified {
                Verified::Corrupt { reason, .. } => {
                    // The error already includes the position.
                    let reason = reason.trim_start_matches(&format!("at byte {}: ", read.position)).to_owned();
                    return Err(read.state.segments[read.index].corrupt(read.position, reason));
                }
                // The offsets are in a legitimate gap, so continue after it.
                Verified::Intact { records, next_offset } if records.is_empty() => {
                    offsets.start = next_offset;
                    continue;
                }
                Verified::Intact { records, .. } => records,
            };

            // The verified read may have gone beyond the limits, so take only the batches within them.
            let mut span = Span { index: read.index, position: read.position, length: 0, next_offset: offsets.start };
            for batch in Batches::stored(&records).map_while(Result::ok) {
                let length = span.length + batch.size() as u32;
                let fits = length <= max_bytes || (span.length == 0 && min_one_batch);
                if !fits || batch.next_offset() > offsets.end {
                    break;
                }
                span.length = length;
                span.next_offset = batch.next_offset();
            }
            return Ok((span.length > 0).then_some((read.state, span)));
        }
        Ok(None)
    }

    /// Fails unless the batch at this position has the offsets that its header gives.
    /// `index` is the index of its segment.
    pub(super) fn check_offsets(
        &self,
        state: &LogState,
        (index, position): (usize, u64),
        header: &Header,
    ) -> Result<(), StorageError> {
        let span = Span { index, position, length: header.size() as u32, next_offset: header.next_offset() };
        let offsets = header.base_offset()..state.end.offset;
        if state.is_in_order_up_to(span, offsets.start)? && self.checked_span(state, span, offsets.clone())?.is_some() {
            return Ok(());
        }

        // The headers leave a doubt, so a verified read of one batch decides. It must find this very batch.
        let segment = &state.segments[index];
        let max_bytes = 0;
        let min_one_batch = true;
        match self.verified_span(offsets, max_bytes, min_one_batch)? {
            Some((current_state, found))
                if current_state.segments[found.index].base_offset == segment.base_offset
                    && found.position == position =>
            {
                Ok(())
            }
            _ => Err(segment.corrupt(position, format!("base offset {} is out of order", header.base_offset()))),
        }
    }
}

impl LogState {
    /// Returns true if the offsets ascend from a batch before `from` up to the first batch of the span. If corruption
    /// has lowered a base offset, the search for `from` skips that batch, which then looks like a gap.
    fn is_in_order_up_to(&self, span: Span, from: Offset) -> Result<bool, StorageError> {
        let mut previous_end = 0;
        // Walk from the segment that contains `from` to the segment of the span.
        for index in self.floor(from).unwrap_or(0)..=span.index {
            let segment = &self.segments[index];
            // Start at an indexed batch before `from`, so that the walk also sees the batch that the search may have
            // skipped.
            let start = if from > segment.base_offset { segment.position_before(from - 1)? } else { 0 };
            let mut headers = Headers::new(segment.file()?, start, self.size_of(index));
            previous_end = previous_end.max(segment.base_offset);
            loop {
                match headers.next().map_err(|error| segment.failed("read", error))? {
                    Step::Batch(_, header) if header.base_offset() < previous_end => return Ok(false),
                    Step::Batch(position, _) if index == span.index && position >= span.position => {
                        return Ok(position == span.position);
                    }
                    Step::Batch(_, header) => previous_end = header.next_offset(),
                    Step::End => break,
                    Step::Broken(..) => return Ok(false),
                }
            }
        }
        Ok(false)
    }
}

/// Brings a slice into the page cache if its middle is not there. The search has just read both of its ends.
fn prefetch(slice: FileSlice) {
    // `is_cached` probes the end of the slice that it gets, so the first half tests the middle.
    if !socket::is_cached(&FileSlice { length: slice.length / 2, ..slice.clone() }) {
        // Any error is reported when the headers are read.
        let _ = Disk::block_in_place(|| socket::read_ahead(&slice));
    }
}
