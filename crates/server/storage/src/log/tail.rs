//! The tail cache: where the last writes to the active segment ended, and their bytes while readers follow the log.
//!
//! The bytes are in a ring buffer, so a write allocates nothing. Readers get copies, so a slow one retains no part of
//! it.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use types::Offset;

use super::memory::{LogAccounts, TailLease};
use super::read_buffer::ReadBuffer;

/// Larger writes and reads use the file alone: `sendfile` costs less than their copies.
pub(super) const MAX_CACHED_WRITE: u64 = 16 * 1024;
/// Every log may cache this many bytes. They are part of the memory budget of each partition.
const BASE_BYTES: usize = 4 * 1024;
/// The limit of a log that has a [`TailLease`].
/// A lease reserves the additional memory in the node's accounts.
pub(super) const LEASED_BYTES: usize = 32 * 1024;
/// The number of writes that are always tracked.
const MIN_WRITES: usize = 8;
/// The maximum number of tracked writes while the high watermark lags.
const MAX_WRITES: usize = 64;
/// The number of writes below the high watermark that are kept for consumers.
const COMMITTED_WRITES: usize = 4;

/// A write, which starts where the one before it ends.
#[derive(Debug)]
struct Write {
    end_offset: Offset,
    end_position: u64,
    /// Its length if the ring buffer has it, and otherwise 0.
    cached_bytes: usize,
}

/// The last writes to the active segment, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    writes: VecDeque<Write>,
    /// The cached writes, one after the other. The limit applies to the capacity.
    ring: VecDeque<u8>,
    lease: Option<TailLease>,
}

impl Tail {
    /// A tail that knows only the position of this offset.
    pub(super) fn at(end_offset: Offset, end_position: u64) -> Tail {
        Tail { writes: [Write { end_offset, end_position, cached_bytes: 0 }].into(), ..Tail::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds a write that ends at this offset and position. `length` is its size if it should be cached, and
    /// otherwise 0. `fill` appends its bytes to the ring buffer.
    pub(super) fn push(
        &mut self,
        end: (Offset, u64),
        length: usize,
        fill: impl FnOnce(&mut VecDeque<u8>),
        high_watermark: Offset,
        memory: &LogAccounts,
    ) {
        // Forget the oldest write while there are too many, or while `COMMITTED_WRITES` later ones are also below the
        // high watermark.
        while self.writes.len() >= MAX_WRITES
            || self.writes.len() >= MIN_WRITES && self.writes[COMMITTED_WRITES].end_offset <= high_watermark
        {
            let evicted = self.writes.pop_front().map_or(0, |write| write.cached_bytes);
            self.ring.drain(..evicted);
        }

        // `reserve` runs for an uncached write too, because it frees a ring buffer that has become empty.
        let cached_bytes = if self.reserve(length, memory) && length > 0 {
            fill(&mut self.ring);
            length
        } else {
            0
        };
        self.writes.push_back(Write { end_offset: end.0, end_position: end.1, cached_bytes });
        debug_assert!(self.ring.capacity() <= self.limit(), "the tail cache holds memory that is not counted");
    }

    /// Grows the ring buffer or evicts its oldest writes until `length` more bytes fit. Returns false if `length` alone
    /// exceeds the limit. `memory` has the node's accounts, from which it leases the higher limit.
    fn reserve(&mut self, length: usize, memory: &LogAccounts) -> bool {
        let wanted = self.ring.len() + length;
        // Nothing is cached or about to be, so give the memory back.
        if wanted == 0 {
            self.ring = VecDeque::new();
            self.lease = None;
            return true;
        }
        if wanted > BASE_BYTES && self.lease.is_none() {
            // There is no lease while the node's limit for tail caches is reached, and `BASE_BYTES` then stays the
            // limit.
            self.lease = memory.lease_tail();
        }

        let limit = self.limit();
        if length > limit {
            return false;
        }

        // An evicted write loses only its bytes. Its end position stays tracked.
        for write in &mut self.writes {
            if self.ring.len() + length <= limit {
                break;
            }
            self.ring.drain(..std::mem::take(&mut write.cached_bytes));
        }

        let needed = self.ring.len() + length;
        if needed > self.ring.capacity() {
            // The growth that `extend` chooses could exceed the limit.
            self.ring.reserve_exact(needed.next_power_of_two().min(limit) - self.ring.len());
        }
        true
    }

    fn limit(&self) -> usize {
        if self.lease.is_some() { LEASED_BYTES } else { BASE_BYTES }
    }

    /// The position of an offset at which a tracked write ended.
    pub(super) fn position_of(&self, offset: Offset) -> Option<u64> {
        self.writes.iter().rfind(|write| write.end_offset == offset).map(|write| write.end_position)
    }

    /// The range of the ring buffer with the bytes between two file positions, if they are whole writes and all cached.
    pub(super) fn find(&self, start: u64, end: u64) -> Option<Range<usize>> {
        let length = Some(end - start).filter(|&length| length <= MAX_CACHED_WRITE)? as usize;

        // Readers follow the log end, so the search starts at the newest write.
        // `index` is where the current write ends in the ring buffer.
        let mut index = self.ring.len();
        let mut end_index = None;
        for write in self.writes.iter().rev() {
            if write.end_position == end {
                end_index = Some(index);
            }
            if write.end_position == start {
                // A shorter range means that one of the writes is not cached.
                return Some(index..end_index?).filter(|range| range.len() == length);
            }
            index -= write.cached_bytes;
        }
        None
    }

    /// Copies a range that [`Tail::find`] has returned, if it fits within the buffer's limit.
    pub(super) fn copy(&self, range: Range<usize>, buffer: &mut ReadBuffer) -> Option<Bytes> {
        // The ring buffer's content is in two slices, and the range may cross from one into the other.
        let (older, newer) = self.ring.as_slices();
        let wrap = older.len();
        let first = &older[range.start.min(wrap)..range.end.min(wrap)];
        let second = &newer[range.start.saturating_sub(wrap)..range.end.saturating_sub(wrap)];
        buffer.join(first, second)
    }
}
