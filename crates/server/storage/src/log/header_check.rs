//! Checks the batch headers of a read before its bytes go to `sendfile`.
//!
//! The CRC covers neither the base offset, the length, the leader epoch nor the magic byte, so a client cannot check
//! them. Each header must be consistent with the previous and the next one. Otherwise a verified read determines which
//! batches are intact.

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
        if let Some(offset) = header.map(Header::last_offset).filter(|offset| *offset >= self.end) {
            let (expected, end) = log.with_epochs(|epochs| (epochs.epoch_of(offset), epochs.next_start(offset)))?;
            self.expected = expected;
            self.end = end;
        }

        let epoch = header.map_or(NO_EPOCH, Header::leader_epoch);
        if epoch != NO_EPOCH && self.expected.is_some_and(|expected| expected != epoch) {
            self.mismatches += 1;
            return Ok(false);
        }
        Ok(std::mem::take(&mut self.mismatches) == 1)
    }
}

impl Log {
    /// Checks that the span has the log's batches from the start of `offsets` on, and none beyond their end. Returns
    /// `None` if the check fails, in which case the caller falls back to [`Log::verified_span`].
    pub(super) fn checked_span(
        &self,
        state: &LogState,
        span: Span,
        offsets: Range<Offset>,
    ) -> Result<Option<Span>, StorageError> {
        let segment = &state.segments[span.index];
        let size = state.size_of(span.index);
        let segment_end = state.segments.get(span.index + 1).map_or(state.end.offset, |next| next.base_offset);
        let file = segment.file_to_send()?;
        let span_end = span.position + u64::from(span.length);
        let mut headers = Headers::new(file.clone(), span.position, size);
        headers.read_at_once(HEADER_LENGTH);

        let mut epochs = EpochCheck::default();
        let mut expected = offsets.start;
        let mut version = None;
        loop {
            let (position, header) = match headers.next().map_err(|error| segment.failed("read", error))? {
                Step::Batch(position, header) => (position, Some(header)),
                Step::End => (size, None),
                Step::Broken(..) => return Ok(None),
            };

            let base = header.map_or(segment_end, |header| header.base_offset());
            let is_first = position == span.position;
            let continues = match base.cmp(&expected) {
                Ordering::Equal => true,
                // A read can start inside a batch.
                Ordering::Less => is_first && state.is_in_order_up_to(span, expected)?,
                Ordering::Greater if header.is_some_and(|header| header.is_legacy()) => false,
                Ordering::Greater => {
                    self.passes_gap(expected..base)? && (!is_first || state.is_in_order_up_to(span, expected)?)
                }
            };
            if !continues || epochs.follows_isolated_mismatch(self, header.as_ref())? {
                return Ok(None);
            }

            // The header after the span confirms the offsets and the length of its last batch.
            if position >= span_end {
                // The base offset of the next batch is not confirmed yet, so the next read must not skip to it.
                let next_offset = if header.is_some() { expected } else { base.min(offsets.end) };
                let is_valid = position == span_end && expected <= offsets.end;
                if let Some(version) = version.filter(|_| is_valid) {
                    segment.checked.add(version, span.position..span_end);
                }
                return Ok(is_valid.then_some(Span { next_offset, ..span }));
            }

            // One flipped bit in the magic byte makes a batch look like a message of format 0.
            let Some(header) = header.filter(|header| !header.is_legacy() && header.next_offset() > expected) else {
                return Ok(None);
            };
            expected = header.next_offset();
            if is_first && span.length as usize > MAX_READ_BYTES.max(header.size() * FEW_BATCHES) {
                version = FileVersion::of(&file, &self.clock);
                if version.is_some_and(|version| segment.checked.covers(version, &(position..span_end))) {
                    return Ok((span.next_offset <= offsets.end).then_some(span));
                }
                prefetch(FileSlice { file: file.clone(), position, length: span.length, bytes: None });
            }

            let remaining = (span_end - position) as usize;
            let wanted = if header.size() < SMALL_BATCH { header.size() * BATCHES_PER_READ } else { 0 };
            headers.read_at_once(wanted.min(MAX_READ_BYTES).min(remaining).max(HEADER_LENGTH));
        }
    }

    /// Returns the intact batches at the start of these offsets, with the state that the span refers to. Fails if the
    /// first batch is corrupt or missing.
    pub(super) fn verified_span(
        &self,
        mut offsets: Range<Offset>,
        max_bytes: u32,
        min_one_batch: bool,
    ) -> Result<Option<(Arc<LogState>, Span)>, StorageError> {
        let max_bytes = max_bytes.min(MAX_VERIFIED_BYTES);
        offsets.start = offsets.start.max(self.local_start_offset());
        while !offsets.is_empty() {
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
                Verified::Intact { records, next_offset } if records.is_empty() => {
                    offsets.start = next_offset;
                    continue;
                }
                Verified::Intact { records, .. } => records,
            };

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

        let segment = &state.segments[index];
        match self.verified_span(offsets, 0, true)? {
            Some((now, found))
                if now.segments[found.index].base_offset == segment.base_offset && found.position == position =>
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
        let mut end = 0;
        for index in self.floor(from).unwrap_or(0)..=span.index {
            let segment = &self.segments[index];
            let start = if from > segment.base_offset { segment.position_before(from - 1)? } else { 0 };
            let mut headers = Headers::new(segment.file()?, start, self.size_of(index));
            end = end.max(segment.base_offset);
            loop {
                match headers.next().map_err(|error| segment.failed("read", error))? {
                    Step::Batch(_, header) if header.base_offset() < end => return Ok(false),
                    Step::Batch(position, _) if index == span.index && position >= span.position => {
                        return Ok(position == span.position);
                    }
                    Step::Batch(_, header) => end = header.next_offset(),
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
    if !socket::is_cached(&FileSlice { length: slice.length / 2, ..slice.clone() }) {
        // Any error is reported when the headers are read.
        let _ = Disk::block_in_place(|| socket::read_ahead(&slice));
    }
}
