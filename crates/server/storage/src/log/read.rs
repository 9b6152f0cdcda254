//! Reads: whole batches of one segment, as a slice of its file.
//!
//! A reader at the log end requests an offset where an append ended, and gets everything up to another such offset. The
//! tail cache has both positions, and usually the bytes. Other reads find their position through the offset index. The
//! headers of batches that come from the file are checked (`header_check`).

use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::Header;
use runtime::{FileSlice, socket};
use types::Offset;

use super::Log;
use super::header_check::Span;
use super::read_buffer::ReadBuffer;
use super::state::{LogState, Mark};
use super::tail::Tail;
use crate::error::StorageError;
use crate::segment::{Headers, Segment, Step, WholeBatches};

/// After a read at the tail, this many writes are cached.
const CACHED_WRITES: u8 = 16;

/// The offset up to which a reader may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The whole log, for replicas.
    LogEnd,
    /// Up to the high watermark, for read_uncommitted.
    HighWatermark,
    /// Up to the last stable offset, for read_committed.
    LastStable,
}

/// The result of a read.
#[derive(Clone, Debug)]
pub struct ReadResult {
    /// Whole batches. The first may start before the requested offset. `None` if no batch is visible yet, or none fits.
    pub slice: Option<FileSlice>,
    /// The offset after the last batch of the slice, or the requested offset if there is no slice.
    pub next_offset: Offset,
    /// For [`Isolation::LastStable`]: the producer id and first offset of each aborted transaction that may have
    /// records in the slice, sorted by first offset.
    pub aborted: Vec<(i64, Offset)>,
    /// As of this read.
    pub log_start_offset: Offset,
    /// As of this read.
    pub log_end_offset: Offset,
    /// As of this read.
    pub high_watermark: Offset,
    /// As of this read.
    pub last_stable_offset: Offset,
}

/// A read that the tail cache cannot serve.
#[derive(Clone, Copy)]
struct Search {
    from: Offset,
    /// The offset up to which the reader may read, with its file position if that is known.
    limit: Mark,
    max_bytes: u32,
    min_one_batch: bool,
    isolation: Isolation,
    /// False if only the size of the result is used.
    checks_headers: bool,
}

/// The visible part of a segment, and the position where the read starts.
struct Found {
    index: usize,
    start: u64,
    /// The position after the last visible byte.
    end: u64,
}

impl Found {
    /// The position and offset after the last batch that ends at or before `last_position`. The search starts at
    /// position `from`.
    /// Returns `None` if no batch fits. With `min_one_batch`, the first batch of the read fits whatever its size.
    fn fitting(
        &self,
        segment: &Segment,
        from: u64,
        last_position: u64,
        min_one_batch: bool,
    ) -> Result<Option<(u64, Offset)>, StorageError> {
        let mut fitting = None;
        let mut headers = Headers::new(segment.file()?, from, self.end);
        while let Step::Batch(position, header) = headers.next().map_err(|error| segment.failed("read", error))? {
            let batch_end = (position + header.size() as u64, header.next_offset());
            if batch_end.0 > last_position {
                // The start of this batch is the end of the result, even if the index led straight to it. But the
                // header of a compressed message of format 0 or 1 lacks its first offset.
                let before = fitting.or((!header.is_legacy()).then_some((position, header.base_offset())));
                return Ok(if position == self.start { min_one_batch.then_some(batch_end) } else { before });
            }
            fitting = Some(batch_end);
        }
        Ok(fitting)
    }
}

/// Fails if the first batch of the slice has a wrong CRC or cannot be parsed.
fn check_first_batch(segment: &Segment, slice: &FileSlice) -> Result<(), StorageError> {
    let end = slice.position + u64::from(slice.length);
    // The reader fetches few bytes at once, because only one batch is needed.
    let mut batches = WholeBatches::new(slice.file.clone(), slice.position, end).reading(batch::HEADER_LENGTH);
    match batches.next().map_err(|error| segment.failed("read", error))? {
        Step::Batch(position, batch) => batch.check_crc().map_err(|error| segment.corrupt(position, error.to_string())),
        Step::Broken(position, reason) => Err(segment.corrupt(position, reason)),
        Step::End => Ok(()),
    }
}

impl Log {
    /// Reads at most `max_bytes` from this offset on. With `min_one_batch`, returns the first batch even if it is
    /// larger.
    pub fn read(
        &self,
        from: Offset,
        max_bytes: u32,
        min_one_batch: bool,
        isolation: Isolation,
    ) -> Result<ReadResult, StorageError> {
        self.read_into(from, max_bytes, min_one_batch, isolation, &mut ReadBuffer::default())
    }

    /// Like [`Log::read`], for one of many reads. Bytes from the tail cache are copied into the buffer that they share.
    pub fn read_into(
        &self,
        from: Offset,
        max_bytes: u32,
        min_one_batch: bool,
        isolation: Isolation,
        buffer: &mut ReadBuffer,
    ) -> Result<ReadResult, StorageError> {
        self.read_slice(from, max_bytes, min_one_batch, isolation, Some(buffer))
    }

    /// Like [`Log::read`], but the batch headers are not checked. Only the size of the result may be used, which a
    /// delayed fetch needs after every append.
    pub fn measure(
        &self,
        from: Offset,
        max_bytes: u32,
        min_one_batch: bool,
        isolation: Isolation,
    ) -> Result<ReadResult, StorageError> {
        self.read_slice(from, max_bytes, min_one_batch, isolation, None)
    }

    /// Without a buffer, only the size matters: nothing is copied or checked.
    #[inline]
    fn read_slice(
        &self,
        from: Offset,
        max_bytes: u32,
        min_one_batch: bool,
        isolation: Isolation,
        buffer: Option<&mut ReadBuffer>,
    ) -> Result<ReadResult, StorageError> {
        let checks_headers = buffer.is_some();
        // Try the tail cache under the state's lock. `Break` has the final slice, if any. `Continue` has a copy of the
        // state for a search, which runs without the lock because it may wait for the disk.
        let (result, limit, tail_read) = self.state.peek(|state| {
            // The caller must read the records before a tiered log's first local segment from the object store.
            if from < state.log_start || from > state.end.offset || (self.is_tiered() && from < state.local_start()) {
                let log_start = state.log_start;
                let log_end = state.end.offset;
                return Err(StorageError::OffsetOutOfRange { offset: from, log_start, log_end });
            }
            let limit = match isolation {
                Isolation::LogEnd => state.end,
                Isolation::HighWatermark => state.high_watermark,
                Isolation::LastStable => state.last_stable,
            };
            let result = ReadResult {
                slice: None,
                next_offset: from,
                aborted: Vec::new(),
                log_start_offset: state.log_start,
                log_end_offset: state.end.offset,
                high_watermark: state.high_watermark.offset,
                last_stable_offset: state.last_stable.offset,
            };
            // Once a fetch has reached its byte limit, its remaining partitions open no files.
            let is_full = !min_one_batch && (max_bytes as usize) < batch::HEADER_LENGTH;
            let tail_read = if is_full {
                ControlFlow::Break(None)
            } else {
                self.read_tail(state, from, limit, max_bytes, isolation, buffer)
            };
            Ok((result, limit, tail_read))
        })?;

        match tail_read {
            ControlFlow::Break(None) => Ok(result),
            // A read from the tail cache always reaches the limit.
            ControlFlow::Break(slice) => Ok(ReadResult { slice, next_offset: limit.offset, ..result }),
            ControlFlow::Continue(state) => {
                let search = Search { from, limit, max_bytes, min_one_batch, isolation, checks_headers };
                self.read_by_search(&state, search, result)
            }
        }
    }

    /// Finds the batches through the offset index and their headers, and adds them to `result`. It returns `result`
    /// without a slice if no batch is visible or none fits.
    #[inline(never)]
    fn read_by_search(
        &self,
        state: &LogState,
        search: Search,
        mut result: ReadResult,
    ) -> Result<ReadResult, StorageError> {
        let Search { from, limit, max_bytes, min_one_batch, isolation, checks_headers } = search;

        // A span is a run of whole batches in one segment. `checked_span` returns `None` if their headers do not match
        // the requested offsets. `None` means that the search cannot be trusted, so that a verified read, which checks
        // each CRC, must decide. That one fails if the first batch is corrupt.
        let span = match state.search(from, limit, max_bytes, min_one_batch) {
            // The first batch does not fit.
            Ok(Some(span)) if span.length == 0 && !min_one_batch => return Ok(result),
            Ok(Some(span)) if span.length > 0 && span.next_offset > from => {
                if checks_headers {
                    self.checked_span(state, span, from..limit.offset)?
                } else {
                    Some(span)
                }
            }
            // A corrupt header can mislead the search.
            Ok(_) | Err(StorageError::Corrupt { .. }) => None,
            Err(error) => return Err(error),
        };

        let verified = match span {
            Some(_) => None,
            None => self.verified_span(from..limit.offset, max_bytes, min_one_batch)?,
        };

        // A verified read has loaded its own state, to which its span refers.
        let (state, span) = match (span, &verified) {
            (Some(span), _) => (state, span),
            (None, Some((state, span))) => (&**state, *span),
            (None, None) => return Ok(result),
        };

        let Span { index, position, length, next_offset } = span;
        debug_assert!(from < next_offset);
        let segment = &state.segments[index];
        let slice = FileSlice { file: segment.file_to_send()?, position, length, bytes: None };
        // `sendfile` does not check CRCs. The bookmarks remember where recent reads have ended. They run the closure
        // for a read that does not continue an earlier one, as when a client retries after a wrong CRC. The closure
        // returns whether it could check the batch. This applies only to old records: those before the recovery
        // point, up to which the log is flushed to disk.
        if from < self.recovery_point() {
            // Check only a cached batch, so as not to wait for the disk. A client that retries has just brought the
            // batch into the page cache.
            self.bookmarks.record(from, next_offset, || match socket::is_cached(&slice) {
                true => check_first_batch(segment, &slice).map(|()| true),
                false => Ok(false),
            })?;
        }

        result.slice = Some(slice);
        result.next_offset = next_offset;
        if isolation == Isolation::LastStable {
            result.aborted = state.aborted(index, from, next_offset)?;
        }
        Ok(result)
    }

    /// Returns everything up to `limit` if that needs no I/O, and otherwise a copy of the state for the search.
    /// `Break(None)` means that the reader is at its limit, so there is nothing to read yet.
    #[inline]
    fn read_tail(
        &self,
        state: &LogState,
        from: Offset,
        limit: Mark,
        max_bytes: u32,
        isolation: Isolation,
        buffer: Option<&mut ReadBuffer>,
    ) -> ControlFlow<Option<FileSlice>, Box<LogState>> {
        if from >= limit.offset {
            self.record_tail_read();
            return ControlFlow::Break(None);
        }

        let Some(position) = state.tail.position_of(from) else {
            return ControlFlow::Continue(Box::new(state.without_tail()));
        };
        self.record_tail_read();
        // The slice must be within the active segment, and fit as a whole.
        let slice = state.active().zip(limit.location).and_then(|(active, end)| {
            let length = u32::try_from(end.position.checked_sub(position)?).ok()?;
            if end.segment != active.base_offset || length == 0 || length > max_bytes {
                return None;
            }
            // A `read_committed` reader needs the search if the range may have aborted transactions to report.
            let file = active.file_if_ready((isolation == Isolation::LastStable).then_some(from))?;
            let cached = state.tail.find(position, end.position);
            // The search checks bytes of the file for corruption. Replication of new records skips that check: they
            // were just written, and the follower checks them.
            let is_new = from >= state.high_watermark.offset && from >= self.recovery_point();
            if cached.is_none() && !is_new {
                return None;
            }
            let bytes = cached.zip(buffer).and_then(|(range, buffer)| state.tail.copy(range, buffer));
            Some(FileSlice { file, position, length, bytes })
        });
        match slice {
            Some(_) => ControlFlow::Break(slice),
            None => {
                // The copy keeps the start position, so that the search need not look it up.
                ControlFlow::Continue(Box::new(LogState { tail: Tail::at(from, position), ..state.without_tail() }))
            }
        }
    }

    /// Records that a reader follows the log end, so that the next writes keep their bytes in the tail cache.
    fn record_tail_read(&self) {
        // Raise the count only when it is half used, so that most reads do not write to it.
        if self.writes_to_cache.load(Ordering::Relaxed) <= CACHED_WRITES / 2 {
            self.writes_to_cache.store(CACHED_WRITES, Ordering::Relaxed);
        }
    }
}

impl LogState {
    /// Finds the batches from this offset on that fit in `max_bytes`. The span is empty if the first batch is too
    /// large.
    fn search(
        &self,
        from: Offset,
        limit: Mark,
        max_bytes: u32,
        min_one_batch: bool,
    ) -> Result<Option<Span>, StorageError> {
        let Some(found) = self.find(from, limit)? else { return Ok(None) };
        let (length, next_offset) = self.fit(&found, limit, max_bytes, min_one_batch)?;
        Ok(Some(Span { index: found.index, position: found.start, length, next_offset }))
    }

    /// The batch that holds this offset, or the first after it.
    fn find(&self, from: Offset, limit: Mark) -> Result<Option<Found>, StorageError> {
        // If the offset is before the first segment, start there.
        let Some(mut index) = self.floor(from).or(Some(0)).filter(|_| !self.segments.is_empty()) else {
            return Ok(None);
        };
        while index < self.segments.len() {
            let Some(end) = self.visible_end(index, limit)? else { return Ok(None) };
            // The tail cache may know the position in the active segment.
            let recent = if index + 1 == self.segments.len() { self.tail.position_of(from) } else { None };
            let start = match recent {
                Some(position) => Some(position),
                None => find_batch(&self.segments[index], from, end)?.map(|(position, _)| position),
            };
            match start {
                Some(start) if start < end => return Ok(Some(Found { index, start, end })),
                _ => index += 1,
            }
        }
        Ok(None)
    }

    /// The end position of this segment's visible part, or `None` if nothing of it is visible.
    fn visible_end(&self, index: usize, limit: Mark) -> Result<Option<u64>, StorageError> {
        let segment = &self.segments[index];
        // The base offset of the segment that contains the limit.
        let limit_segment = match limit.location {
            Some(location) => location.segment,
            None => self.floor(limit.offset).map_or(Offset::MIN, |index| self.segments[index].base_offset),
        };

        let size = self.size_of(index);
        if segment.base_offset < limit_segment {
            return Ok(Some(size));
        }
        if segment.base_offset > limit_segment {
            return Ok(None);
        }
        match limit.location {
            Some(location) => Ok(Some(location.position)),
            None => Ok(Some(find_batch(segment, limit.offset, size)?.map_or(size, |(position, _)| position))),
        }
    }

    /// How many bytes of whole batches fit, and the offset after them.
    fn fit(
        &self,
        found: &Found,
        limit: Mark,
        max_bytes: u32,
        min_one_batch: bool,
    ) -> Result<(u32, Offset), StorageError> {
        let segment = &self.segments[found.index];
        let available = found.end - found.start;
        if available <= u64::from(max_bytes) {
            let next =
                self.segments.get(found.index + 1).map_or(limit.offset, |next| next.base_offset.min(limit.offset));
            return Ok((available as u32, next));
        }

        // Not all of it fits. Start at the last index entry within the limit, so that only a few headers are read.
        let last_position = found.start + u64::from(max_bytes);
        let indexed = segment.indexed_position(last_position)?.max(found.start);
        let mut fitting = found.fitting(segment, indexed, last_position, min_one_batch)?;
        // The index points at corrupt bytes. The batches before them are still valid.
        if fitting.is_none() && indexed > found.start {
            fitting = found.fitting(segment, found.start, last_position, min_one_batch)?;
        }

        // If nothing fits, the length is 0, and callers ignore the offset.
        let (end, next_offset) = fitting.unwrap_or((found.start, limit.offset));
        Ok((u32::try_from(end - found.start).unwrap_or(0), next_offset))
    }

    /// The aborted transactions that may have records in these offsets.
    /// Returns the producer id and the first offset of each, sorted by that offset. `first` is the index of the segment
    /// that contains `from`.
    pub(super) fn aborted(&self, first: usize, from: Offset, to: Offset) -> Result<Vec<(i64, Offset)>, StorageError> {
        let mut aborted = Vec::new();
        'segments: for segment in &self.segments[first..] {
            let all = segment.aborted()?;
            // They are in the order of their markers.
            for transaction in &all[all.partition_point(|entry| entry.last_offset < from)..] {
                if transaction.first_offset < to {
                    aborted.push((transaction.producer_id, transaction.first_offset));
                }
                // All transactions that started before `to` had ended by this marker, so no later entry can matter.
                if transaction.last_stable_offset >= to {
                    break 'segments;
                }
            }
        }
        aborted.sort_unstable_by_key(|&(_, first_offset)| first_offset);
        Ok(aborted)
    }
}

/// Position and header of the first batch of a segment whose last offset is not before this one.
/// `end` is the position at which the search stops.
pub(super) fn find_batch(
    segment: &Arc<Segment>,
    offset: Offset,
    end: u64,
) -> Result<Option<(u64, Header)>, StorageError> {
    let start = segment.position_before(offset)?;
    match walk_to(segment, offset, start, end)? {
        Ok(found) => Ok(found),
        // If the index points at no batch, scan the segment from its start.
        Err(_) if start > 0 => walk_to(segment, offset, 0, end)?.map_err(|(at, reason)| segment.corrupt(at, reason)),
        Err((at, reason)) => Err(segment.corrupt(at, reason)),
    }
}

/// The error has the position of the bytes that are not a batch, and the reason.
type Walked = Result<Option<(u64, Header)>, (u64, String)>;

/// Reads the headers between two positions, up to the first batch whose last offset is not before `offset`. The outer
/// error is an I/O error, and the inner one is corruption.
fn walk_to(segment: &Arc<Segment>, offset: Offset, start: u64, end: u64) -> Result<Walked, StorageError> {
    let mut headers = Headers::new(segment.file()?, start, end);
    loop {
        match headers.next().map_err(|error| segment.failed("read", error))? {
            Step::Batch(position, header) if header.last_offset() >= offset => return Ok(Ok(Some((position, header)))),
            Step::Batch(..) => {}
            Step::End => return Ok(Ok(None)),
            Step::Broken(position, reason) => return Ok(Err((position, reason))),
        }
    }
}
