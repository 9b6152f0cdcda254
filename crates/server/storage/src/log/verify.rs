//! Reads that check every batch. The background scan and both sides of a repair use them.
//!
//! The CRC covers neither the base offset nor the leader epoch. So a batch must also fit between its neighbours, and
//! have the epoch that `leader-epoch-checkpoint` gives for its offset. After corrupt bytes the walk searches for the
//! next intact batch, so a corrupt segment can still supply its other records.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use batch::{BatchView, HEADER_LENGTH, Header};
use types::{NO_EPOCH, Offset, canary};

use super::state::LogState;
use super::{GapLimits, GapVerdict, Log};
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::segment::{Headers, Segment, Step, Window};

/// Bytes that are read at once.
const CHUNK: usize = 256 * 1024;
/// The position of the magic byte in a batch.
pub(super) const MAGIC_AT: usize = 16;

/// How a read treats offsets without a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gaps {
    /// A gap counts as lost records, unless it is within the log's gap limits. Those are the offsets below which
    /// compaction or another cause may have left gaps.
    Allowed,
    /// Every gap counts as lost records.
    Rejected,
}

/// The result of [`Log::read_verified`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verified {
    /// All batches from the requested offset up to `next_offset`.
    Intact {
        /// The batches. The first can start before the requested offset.
        records: Vec<u8>,
        /// Where the next read starts.
        next_offset: Offset,
    },
    /// This replica cannot supply the records from the requested offset up to `next_offset`.
    Corrupt {
        /// A description of the corruption.
        reason: String,
        /// Where the next read starts.
        next_offset: Offset,
    },
}

/// The result of [`Log::check_batches`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// Why this replica cannot supply the records from the requested offset up to `next_offset`.
    pub corruption: Option<String>,
    /// Where the next check starts.
    pub next_offset: Offset,
    /// The size of the intact batches.
    pub bytes: usize,
    /// At least one intact batch is a control batch.
    pub has_markers: bool,
}

/// A verified read and its location in the log.
pub(super) struct Located<T = Verified> {
    pub(super) verified: T,
    pub(super) state: Arc<LogState>,
    /// The index of the segment.
    pub(super) index: usize,
    /// The position of the first batch, or of the corruption.
    pub(super) position: u64,
    /// The position after the batches or the corruption.
    pub(super) end_position: u64,
}

impl Log {
    /// The base offset of the active segment.
    pub fn closed_end(&self) -> Offset {
        self.state.peek(|state| state.active().map_or(state.log_start, |active| active.base_offset))
    }

    /// The offsets of the segment that holds this offset.
    pub fn segment_range(&self, offset: Offset) -> Option<Range<Offset>> {
        self.state.peek(|state| {
            let index = state.floor(offset).filter(|_| offset < state.end.offset)?;
            let end = state.segments.get(index + 1).map_or(state.end.offset, |next| next.base_offset);
            Some(state.segments[index].base_offset..end)
        })
    }

    /// If the files of the log's first closed segments were removed, returns the offset after those segments.
    pub fn missing_start_end(&self) -> Option<Offset> {
        let state = self.state.load();
        // `file` reports a missing file as corruption.
        let is_missing = |pair: &&[Arc<Segment>]| matches!(pair[0].file(), Err(StorageError::Corrupt { .. }));
        let closed = state.segments.windows(2).filter(|pair| pair[1].base_offset > state.log_start);
        closed.take_while(is_missing).last().map(|pair| pair[1].base_offset)
    }

    /// Reads about `max_bytes` of one segment from the start of a range that is not empty. A read error counts as
    /// corruption, so that one bad sector does not take the log directory offline.
    pub fn read_verified(&self, range: Range<Offset>, max_bytes: usize, gaps: Gaps) -> Result<Verified, StorageError> {
        self.verify(range, max_bytes, gaps).map(|read| read.verified)
    }

    /// Checks what [`Log::read_verified`] would read, and keeps no records.
    pub fn check_batches(&self, range: Range<Offset>, max_bytes: usize, gaps: Gaps) -> Result<Checked, StorageError> {
        // The open segment of a deleted log stays readable, so the background scan would continue for minutes and keep
        // its disk space in use.
        if self.is_deleted() {
            return Err(StorageError::Deleted { partition: self.dir.partition.to_string() });
        }
        let records = None;
        self.walk(range, max_bytes, gaps, records).map(|read| read.verified)
    }

    /// The offsets without a batch at the start of a range, up to the end of the segment. It is empty if the range
    /// starts with a batch, and `None` if the log is corrupt there.
    pub fn gap_at(&self, range: Range<Offset>) -> Result<Option<Range<Offset>>, StorageError> {
        let start = range.start;
        // A limit of 1 byte reads at most one batch.
        let Verified::Intact { records, next_offset } = self.read_verified(range, 1, Gaps::Allowed)? else {
            return Ok(None);
        };
        let end = match Header::parse_stored(&records) {
            // A compressed message of format 0 or 1 stores only its last offset.
            Ok(header) if header.is_legacy() => start,
            Ok(header) => header.base_offset().max(start),
            // The read returned no batch, so all of its offsets are a gap.
            Err(_) => next_offset,
        };
        Ok(Some(start..end))
    }

    /// Like `read_verified`, and also returns where the result is in the log.
    pub(super) fn verify(&self, range: Range<Offset>, max_bytes: usize, gaps: Gaps) -> Result<Located, StorageError> {
        let mut records = Vec::new();
        let Located { verified: Checked { corruption, next_offset, .. }, state, index, position, end_position } =
            self.walk(range, max_bytes, gaps, Some(&mut records))?;
        let verified = match corruption {
            Some(reason) => Verified::Corrupt { reason, next_offset },
            None => Verified::Intact { records, next_offset },
        };
        Ok(Located { verified, state, index, position, end_position })
    }

    /// Checks about `max_bytes` of batches in the segment that holds the start of the range, and copies the intact ones
    /// into `records` if that is given. Corruption and read errors are reported in the result. It fails with
    /// `OffsetOutOfRange` if the log lacks that offset, or is truncated meanwhile.
    fn walk(
        &self,
        range: Range<Offset>,
        max_bytes: usize,
        gaps: Gaps,
        records: Option<&mut Vec<u8>>,
    ) -> Result<Located<Checked>, StorageError> {
        // This fails if the log directory is offline.
        self.dir.check()?;
        let (state, truncations) = {
            // A truncation increments `truncations` and publishes the shorter log under this lock.
            let _sync_guard = self.sync_lock.lock();
            (self.state.load(), self.truncations.load(Ordering::Acquire))
        };

        let offset = range.start;
        let log_start = state.log_start;
        let log_end = state.end.offset;
        let out_of_range = StorageError::OffsetOutOfRange { offset, log_start, log_end };
        // `floor` gives the index of the segment that has the offset, or `None` if the offset precedes all segments.
        let Some(index) = state.floor(offset).filter(|_| offset < log_end.min(range.end)) else {
            return Err(out_of_range);
        };

        let segment = &state.segments[index];
        let size = state.size_of(index);
        let limit = state.segments.get(index + 1).map_or(log_end, |next| next.base_offset);
        let until = range.end.min(limit);
        // `file_to_send` gives a handle that may stay open for long, as for a fetch response.
        let file = match segment.file_to_send() {
            Ok(file) => file,
            // The file is missing, so the segment has none of its records.
            Err(error @ StorageError::Corrupt { .. }) => {
                let verified =
                    Checked { corruption: Some(error.to_string()), next_offset: until, ..Checked::default() };
                return Ok(Located { verified, state, index, position: 0, end_position: 0 });
            }
            Err(error) => return Err(error),
        };

        // `limits.known` is the offset below which gaps have a known cause, such as compaction. `largest_timestamp` is
        // the last entry of the time index, with its offset.
        let limits = self.gap_limits()?;
        let mut walk = Walk {
            state: &state,
            index,
            window: Window::new(file, size, CHUNK),
            epochs: self.with_epochs(Epochs::clone)?,
            last_indexed: segment.largest_timestamp()?.map_or(-1, |(_, offset)| offset),
            compacted_end: limits.known,
            gap_limits: (gaps == Gaps::Allowed).then_some(limits),
            size,
            limit,
            position: 0,
            start: 0,
            end: segment.base_offset,
            follows_unexpected_epoch: false,
        };
        walk.seek(segment, offset)?;
        let verified = walk.read(offset..until, max_bytes, records).unwrap_or_else(|error| Checked {
            corruption: Some(format!("cannot read the segment: {error}")),
            next_offset: until,
            ..Checked::default()
        });
        // A truncation may have changed the bytes that were read, so the result could show corruption that does not
        // exist.
        if self.truncations.load(Ordering::Acquire) != truncations {
            return Err(out_of_range);
        }

        let Walk { start, position, .. } = walk;
        Ok(Located { verified, state, index, position: start, end_position: position })
    }
}

/// Returns true if the batch's leader epoch differs from the log's epoch for its offsets.
pub(super) fn has_unexpected_epoch(epochs: &Epochs, batch: &Header) -> bool {
    let epoch = batch.leader_epoch();
    epoch != NO_EPOCH && epochs.epoch_of(batch.last_offset()).is_some_and(|expected| expected != epoch)
}

/// A walk over one segment.
struct Walk<'a> {
    state: &'a LogState,
    /// The index of the segment.
    index: usize,
    window: Window,
    epochs: Epochs,
    /// The last offset in the time index. The segment had a batch there.
    last_indexed: Offset,
    /// Gaps are to be expected below this offset.
    compacted_end: Offset,
    /// `None` if every gap counts as corruption.
    gap_limits: Option<GapLimits>,
    size: u64,
    /// The base offset of the next segment.
    limit: Offset,
    position: u64,
    /// The position after the last batch that precedes the result.
    start: u64,
    /// The offset after the last intact batch.
    end: Offset,
    /// The previous batch had a leader epoch that differs from the log's.
    follows_unexpected_epoch: bool,
}

impl Walk<'_> {
    /// Moves past an indexed batch that is intact and lies before this offset, if there is one.
    fn seek(&mut self, segment: &Segment, offset: Offset) -> Result<(), StorageError> {
        let mut position = segment.position_before(offset - 1)?.min(self.size);
        while position > 0 {
            if let Ok(Ok(header)) = self.batch_at(position)
                && header.next_offset() <= offset
            {
                self.position = position;
                self.pass(&header);
                break;
            }
            // Try the previous index entry. The position must fall even if the index is corrupt.
            position = segment.indexed_position(position - 1)?.min(position - 1);
        }
        Ok(())
    }

    /// Moves past the intact batch at the current position.
    fn pass(&mut self, header: &Header) {
        self.position += header.size() as u64;
        self.end = header.next_offset();
        self.follows_unexpected_epoch = has_unexpected_epoch(&self.epochs, header);
    }

    /// Returns either adjacent intact batches from the start of the range, up to about `max_bytes`, or the corrupt or
    /// missing offsets at that start. A result never has both.
    fn read(
        &mut self,
        range: Range<Offset>,
        max_bytes: usize,
        mut records: Option<&mut Vec<u8>>,
    ) -> io::Result<Checked> {
        let mut checked = Checked::default();
        let mut offset = range.start;
        while offset < range.end && checked.bytes < max_bytes.max(1) {
            if checked.bytes == 0 {
                self.start = self.position;
            }
            let (header, fault) = self.next_intact()?;
            // The batches of one result are adjacent in the file, so the next read must handle the fault.
            if fault.is_some() && checked.bytes > 0 {
                break;
            }

            // Without a further batch, the next segment's base offset takes its place.
            let base = header.map_or(self.limit, |header| header.base_offset());
            // `judge` takes the offset before which the gap ends. A gap below the log start or the gap limits is no
            // loss.
            let is_lost = |limits: GapLimits| limits.judge(base, self.state.log_start) == GapVerdict::Lost;
            // A compressed message of format 0 or 1 stores only its last offset.
            let is_lost_gap = self.gap_limits.is_none_or(is_lost) && !header.is_some_and(|header| header.is_legacy());
            // The file ends before a batch that the time index knows of.
            let is_truncated = header.is_none() && (self.end..self.limit).contains(&self.last_indexed);
            if base > offset && (fault.is_some() || is_lost_gap || is_truncated) {
                // Return the progress so far. The next read starts at the corruption.
                if offset > range.start {
                    break;
                }
                // Inside a segment, a gap means that the next batch has a wrong base offset, so that batch counts as
                // corrupt too.
                let end = header.filter(|_| fault.is_none()).map_or(base, |header| header.next_offset());
                let reason = fault.unwrap_or_else(|| {
                    let remedy =
                        "if no replica has them, delete vltava-gaps-* in the partition's directory and restart";
                    format!("offsets {offset} to {} are missing; {remedy}", base - 1)
                });
                return Ok(Checked { corruption: Some(reason), next_offset: end.min(range.end), ..Checked::default() });
            }

            // The rest of the range is a legitimate gap.
            let Some(header) = header.filter(|_| base < range.end) else {
                offset = range.end;
                break;
            };
            // Batches before the range are only passed.
            if header.next_offset() > offset {
                if checked.bytes == 0 {
                    self.start = self.position;
                }
                if let Some(records) = &mut records {
                    let bytes = self.window.at(self.position, header.size())?;
                    records.extend_from_slice(bytes.get(..header.size()).ok_or(io::ErrorKind::UnexpectedEof)?);
                }
                checked.bytes += header.size();
                checked.has_markers |= header.is_control();
                offset = header.next_offset();
            }
            self.pass(&header);
        }
        Ok(Checked { next_offset: offset, ..checked })
    }

    /// Moves to the next intact batch. Returns its header, and what was wrong with the bytes before it.
    /// The header is `None` at the end of the segment.
    fn next_intact(&mut self) -> io::Result<(Option<Header>, Option<String>)> {
        let mut fault = None;
        let mut has_overlap = false;
        while self.position < self.size {
            let (reason, skipped) = match self.batch_at(self.position)? {
                // The length cannot be trusted, so the search continues at the next byte.
                Err(reason) => (reason, 1),
                Ok(header) => {
                    // A batch after a misplaced one, or after corrupt bytes where compaction has left no gaps, must end
                    // exactly where the next one starts.
                    let must_be_contiguous = has_overlap || (fault.is_some() && self.end >= self.compacted_end);
                    let Some(reason) = self.neighbour_mismatch(&header, must_be_contiguous)? else {
                        return Ok((Some(header), fault));
                    };
                    has_overlap = true;
                    (reason, header.size() as u64)
                }
            };
            fault.get_or_insert_with(|| format!("at byte {}: {reason}", self.position));
            self.position += skipped;
            self.search()?;
        }
        Ok((None, fault))
    }

    /// The header of the batch at a position, if its length, CRC and range of offsets are valid.
    /// The outer error is an I/O error, and the inner one says why the batch is invalid.
    fn batch_at(&mut self, position: u64) -> io::Result<Result<Header, String>> {
        let header = match Header::parse_stored(self.window.at(position, HEADER_LENGTH)?) {
            Ok(header) => header,
            Err(error) => return Ok(Err(error.to_string())),
        };

        let base = header.base_offset();
        let batch_end = position + header.size() as u64;
        if !(self.end..self.limit).contains(&base) || !(base..self.limit).contains(&header.last_offset()) {
            return Ok(Err(format!("the offsets from {base} are not between {} and {}", self.end, self.limit)));
        }

        // A corrupt length must not cause a large allocation, so a batch above 4 MiB must be followed by a valid header
        // or by the end of the segment.
        if batch_end > self.size
            || (header.size() > 16 * CHUNK && batch_end < self.size && self.header_at(batch_end)?.is_none())
        {
            return Ok(Err(format!("invalid batch size of {} bytes", header.size())));
        }

        // Also read the next header, which the neighbour check needs. `canary::planted` is true only in tests that
        // enable this deliberate bug.
        let batch = BatchView::parse_stored(self.window.at(position, header.size() + HEADER_LENGTH)?);
        let checked =
            batch.and_then(|batch| if canary::planted("scan-skips-crc") { Ok(()) } else { batch.check_crc() });
        Ok(checked.map(|()| header).map_err(|error| error.to_string()))
    }

    fn header_at(&mut self, position: u64) -> io::Result<Option<Header>> {
        Ok(Header::parse_stored(self.window.at(position, HEADER_LENGTH)?).ok())
    }

    /// Checks the base offset and the epoch of the current batch against its neighbours.
    /// Returns the reason if the batch does not fit.
    fn neighbour_mismatch(&mut self, header: &Header, must_be_contiguous: bool) -> io::Result<Option<String>> {
        let batch_end = self.position + header.size() as u64;
        let next = if batch_end < self.size { self.header_at(batch_end)? } else { None };
        // A next header with an impossible base offset is no evidence against this batch.
        let next = next.filter(|next| (self.end..self.limit).contains(&next.base_offset()));
        let fits = match next.map(|next| next.base_offset()).or((batch_end == self.size).then_some(self.limit)) {
            Some(next_base) if must_be_contiguous => next_base == header.next_offset(),
            // In an overlap, this batch is the correct one if it continues the previous batch exactly.
            Some(next_base) => next_base >= header.next_offset() || header.base_offset() == self.end,
            None => !must_be_contiguous,
        };
        if !fits {
            return Ok(Some(format!("base offset {} does not fit the next batch", header.base_offset())));
        }

        // A log that was copied into a recreated topic has whole runs of batches with unexpected epochs, so only an
        // isolated one is corrupt.
        let is_corrupt = has_unexpected_epoch(&self.epochs, header)
            && !self.follows_unexpected_epoch
            && !next.is_some_and(|next| has_unexpected_epoch(&self.epochs, &next))
            && !self
                .neighbours_in_other_segments(batch_end)
                .any(|neighbour| has_unexpected_epoch(&self.epochs, &neighbour));
        Ok(is_corrupt.then(|| format!("leader epoch {} differs from leader-epoch-checkpoint", header.leader_epoch())))
    }

    /// The batches next to the current one, which ends at `batch_end`, that lie in other segments and can be read.
    fn neighbours_in_other_segments(&self, batch_end: u64) -> impl Iterator<Item = Header> {
        // The headers of a segment, from its last index entry at or before the position `near`.
        let headers = |index: usize, near: u64| {
            let segment = self.state.segments.get(index)?;
            let start = segment.indexed_position(near).ok()?;
            let mut headers = Headers::new(segment.file().ok()?, start, self.state.size_of(index));
            Some(std::iter::from_fn(move || match headers.next() {
                Ok(Step::Batch(_, header)) => Some(header),
                _ => None,
            }))
        };

        let previous = self.index.checked_sub(1).filter(|_| self.position == 0);
        let next = (batch_end == self.size).then_some(self.index + 1);
        // Read the previous segment from its last index entry, and the next one from its start.
        let before = previous.and_then(|index| headers(index, u64::MAX)?.last());
        before.into_iter().chain(next.and_then(|index| headers(index, 0)?.next()))
    }

    /// Moves to the next position that has the magic byte and a possible base offset.
    fn search(&mut self) -> io::Result<()> {
        let offsets = self.end..self.limit;
        let is_candidate = |bytes: &[u8]| {
            bytes[MAGIC_AT] == 2 && bytes.first_chunk().is_some_and(|base| offsets.contains(&i64::from_be_bytes(*base)))
        };

        loop {
            let bytes = self.window.at(self.position, HEADER_LENGTH)?;
            if bytes.len() < HEADER_LENGTH {
                self.position = self.size;
                return Ok(());
            }
            if let Some(found) = bytes.windows(HEADER_LENGTH).position(is_candidate) {
                self.position += found as u64;
                return Ok(());
            }
            // Continue at the first position whose header was not completely in these bytes.
            self.position += (bytes.len() - HEADER_LENGTH + 1) as u64;
        }
    }
}
