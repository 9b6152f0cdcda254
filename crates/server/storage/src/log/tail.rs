//! The tail cache: where the last writes to the active segment ended, and their bytes while readers follow the log.

use std::collections::VecDeque;

use bytes::Bytes;
use types::Offset;

use super::memory::{LogMemory, TailLease};

/// Larger writes and reads use the file alone: `sendfile` costs less than their copies.
pub(super) const MAX_CACHED_WRITE: u64 = 16 * 1024;
/// Every log may cache this many bytes. The budget of a partition includes them.
const FREE_BYTES: usize = 4 * 1024;
/// The limit of a log that has a [`TailLease`].
pub(super) const LEASED_BYTES: usize = 32 * 1024;
/// The number of writes that are always remembered.
const MIN_WRITES: usize = 8;
/// The limit on remembered writes while the high watermark lags.
const MAX_WRITES: usize = 64;
/// Writes below the high watermark that stay for consumers.
const COMMITTED_WRITES: usize = 4;

/// A write, which starts where the one before it ends.
#[derive(Debug)]
struct Write {
    end_offset: Offset,
    end_position: u64,
    bytes: Option<Bytes>,
}

/// The last writes to the active segment, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Tail {
    writes: VecDeque<Write>,
    cached_bytes: usize,
    lease: Option<TailLease>,
}

impl Tail {
    /// A tail that knows only the position of this offset.
    pub(super) fn at(end_offset: Offset, end_position: u64) -> Tail {
        Tail { writes: [Write { end_offset, end_position, bytes: None }].into(), ..Tail::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.writes.is_empty()
    }

    /// Adds a write that ends at this offset and position.
    pub(super) fn push(
        &mut self,
        end: (Offset, u64),
        bytes: Option<Bytes>,
        high_watermark: Offset,
        memory: &LogMemory,
    ) {
        while self.writes.len() >= MAX_WRITES
            || self.writes.len() >= MIN_WRITES && self.writes[COMMITTED_WRITES].end_offset <= high_watermark
        {
            self.cached_bytes -= self.writes.pop_front().and_then(|it| it.bytes).map_or(0, |it| it.len());
        }
        self.cached_bytes += bytes.as_ref().map_or(0, Bytes::len);
        self.writes.push_back(Write { end_offset: end.0, end_position: end.1, bytes });
        if self.cached_bytes == 0 {
            self.lease = None;
        } else if self.cached_bytes > FREE_BYTES && self.lease.is_none() {
            self.lease = memory.lease_tail();
        }
        let limit = if self.lease.is_some() { LEASED_BYTES } else { FREE_BYTES };
        for write in &mut self.writes {
            if self.cached_bytes <= limit {
                break;
            }
            self.cached_bytes -= write.bytes.take().map_or(0, |it| it.len());
        }
    }

    /// The position of an offset at which a remembered write ended.
    pub(super) fn position_of(&self, offset: Offset) -> Option<u64> {
        self.writes.iter().rfind(|it| it.end_offset == offset).map(|it| it.end_position)
    }

    /// The bytes between two positions, if they are whole writes and all cached.
    pub(super) fn bytes_between(&self, start: u64, end: u64) -> Option<Bytes> {
        let length = Some(end - start).filter(|&length| length <= MAX_CACHED_WRITE)? as usize;
        let index_of = |position| self.writes.iter().rposition(|it| it.end_position == position);
        let (first, last) = (index_of(start)? + 1, index_of(end)?);
        if first == last {
            return self.writes[last].bytes.clone();
        }
        let mut joined = Vec::with_capacity(length);
        for write in self.writes.range(first..=last) {
            joined.extend_from_slice(write.bytes.as_ref()?);
        }
        Some(joined.into())
    }
}
