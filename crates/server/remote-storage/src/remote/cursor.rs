//! `Cursor`: reads the batches in a range of offsets from remote segments, and checks them.
//!
//! A `Chain` is the remote part of a log, as a sorted list of pieces. A `Piece` is the range of offsets that is read
//! from one segment. A segment's `Layout` has its indexes, and a chunk is the part of it that is downloaded at once.

use std::ops::Range;
use std::sync::Arc;

use batch::{BatchView, HEADER_LENGTH, Header};
use bytes::Bytes;
use replica_manager::partition::{Partition, Tiered};
use storage::AbortedList;
use tiering::{Chain, PartitionId, Piece};
use types::Offset;

use super::cache::{Layout, Value, Wanted};
use super::{Remote, RemoteError};

/// The chunks that a sequential reader has downloaded ahead of its position: a third of the cache, within these limits.
/// A reader that consumes more in a second gets that much, while the cache has space to spare.
const MIN_READ_AHEAD_CHUNKS: usize = 8;
const MAX_READ_AHEAD_CHUNKS: usize = 16;
/// A larger batch is taken for a corrupt length in a segment without checksums.
const MAX_UNCHECKED_BATCH_BYTES: usize = 128 * 1024 * 1024;

/// How a reader uses the cache.
#[derive(Clone, Copy, Debug)]
pub struct Access {
    /// The reader waits for downloads. Otherwise a missing chunk gives [`RemoteError::NotCached`].
    pub waits: bool,
    /// A read that returns batches also starts the downloads of the following chunks.
    pub(crate) reads_ahead: bool,
}

/// A position in the remote part of a log.
pub struct Cursor<'c> {
    remote: &'c Arc<Remote>,
    partition: PartitionId,
    chain: &'c Chain,
    access: Access,
    /// What is still to be read.
    pub offsets: Range<Offset>,
    /// A batch that was read is part of a transaction.
    pub(super) has_transactions: bool,
    /// What the reader has consumed in about the last second.
    pub(super) recent_bytes: usize,
    open: Option<Open<'c>>,
}

/// The position within a segment.
struct Open<'c> {
    piece: &'c Piece,
    layout: Arc<Layout>,
    position: u32,
    /// The offset after the previous batch.
    previous_end: Option<Offset>,
    /// The last chunk that was used, and its position.
    chunk: (u32, Bytes),
}

impl<'c> Cursor<'c> {
    pub fn new(
        remote: &'c Arc<Remote>,
        partition: &Partition,
        chain: &'c Chain,
        offsets: Range<Offset>,
        access: Access,
    ) -> Cursor<'c> {
        Cursor {
            remote,
            partition: Tiered::of(partition).id(),
            chain,
            access,
            offsets,
            has_transactions: false,
            recent_bytes: 0,
            open: None,
        }
    }

    /// The next batches, up to `max_bytes` but at least one. It is empty at the end. Only the first batch waits for a
    /// download, and an error after it is left for the next call.
    pub async fn read(&mut self, max_bytes: usize) -> Result<Vec<u8>, RemoteError> {
        let mut batches = Vec::new();
        let filled = self.fill(&mut batches, max_bytes).await;
        match (&filled, &self.open) {
            // A chunk without a checksum was not verified at its download. It is dropped, so that a retry downloads it
            // again.
            (Err(RemoteError::Corrupt { .. }), Some(open)) if !open.layout.chunks.has_checksums() => {
                self.remote.cache.forget(open.layout.id)
            }
            // The result of `read_ahead` is ignored, because it only shows whether the cache had space.
            _ if self.access.reads_ahead && !batches.is_empty() => _ = self.read_ahead(),
            _ => {}
        }
        if batches.is_empty() { filled.map(|()| batches) } else { Ok(batches) }
    }

    /// Appends the next batches to `batches`, up to `max_bytes`. The first batch is appended whatever its size.
    async fn fill(&mut self, batches: &mut Vec<u8>, max_bytes: usize) -> Result<(), RemoteError> {
        while !self.offsets.is_empty() {
            let remote = self.remote;
            let offset = self.offsets.start;
            // Once there is a batch to return, a missing chunk ends the read instead of delaying it.
            let waits = self.access.waits && batches.is_empty();
            // The piece with the next offset is opened at the last index entry before that offset. If no piece has the
            // offset, a segment is missing, which is an error.
            let Some(open) = &mut self.open else {
                let piece = self.chain.within(offset..offset + 1).first().ok_or(RemoteError::Gap(offset))?;
                let layout = remote.layout(&self.partition, piece, waits).await?;
                let position = layout.index.position_before(offset);
                self.open = Some(Open { piece, layout, position, previous_end: None, chunk: (0, Bytes::new()) });
                continue;
            };

            let end = open.piece.end.min(self.offsets.end);
            let header = if offset < end { open.header(remote, offset, waits).await? } else { None };
            // Without a further batch, the piece is finished, and the cursor moves to its end.
            let Some(header) = header.filter(|header| header.base_offset() < end) else {
                // The piece may end before an abort marker. Without that marker, a consumer would also drop the
                // producer's later records in the same response, so the response ends here.
                let may_lack_marker = open.piece.segment.has_aborted;
                self.offsets.start = end.max(offset);
                self.open = None;
                if may_lack_marker && !batches.is_empty() {
                    break;
                }
                continue;
            };

            // The batches between the index entry and the wanted offset are skipped.
            if header.last_offset() >= offset {
                if !batches.is_empty() && batches.len() + header.size() > max_bytes {
                    break;
                }
                let bytes = open.bytes(remote, open.position, header.size(), waits).await?;
                // The buffer is allocated once, for no more than the rest of the segment.
                if batches.is_empty() {
                    batches.reserve_exact(max_bytes.min((open.piece.segment.size - open.position) as usize));
                }
                batches.extend_from_slice(&bytes);
                self.has_transactions |= header.is_transactional();
                self.offsets.start = header.next_offset();
            }

            open.position += header.size() as u32;
            open.previous_end = Some(header.next_offset());
        }
        Ok(())
    }

    /// The number of chunks to download ahead of this reader.
    fn read_ahead_chunks(&self) -> usize {
        let cache = &self.remote.cache;
        let max_bytes = cache.capacity / 3;
        let chunks = |bytes: usize| bytes / tiering::CHUNK_BYTES as usize;
        let usual = chunks(max_bytes).clamp(MIN_READ_AHEAD_CHUNKS, MAX_READ_AHEAD_CHUNKS);
        let wanted = chunks(self.recent_bytes.min(max_bytes));
        // Fast readers must leave space for the usual read-ahead of the others.
        if wanted > usual && cache.read_ahead_bytes() < max_bytes { wanted } else { usual }
    }

    /// Requests the next chunks, also across segments, until the cache has no space for them.
    /// `None` means that it ran out of space.
    fn read_ahead(&self) -> Option<()> {
        // A read-ahead may fill only part of the cache, and evicts no other read-ahead that still awaits its reader.
        let is_read_ahead = true;
        // The additional chunk is the one at the current position.
        let mut left = self.read_ahead_chunks() as u32 + 1;
        for piece in self.chain.within(self.offsets.clone()) {
            // `request` starts a download unless it has begun. The slot has the result once that has finished.
            let slot =
                self.remote.request(&Wanted::Layout(self.partition.clone(), piece.segment.clone()), is_read_ahead)?;
            if left == 0 {
                break;
            }
            // A segment's chunks cannot be requested before its layout has arrived. They still count against the limit.
            let Some(Ok(Value::Layout(layout))) = slot.get() else {
                left = left.saturating_sub(piece.segment.size / tiering::CHUNK_BYTES + 1);
                continue;
            };
            let first = layout.chunks.at(layout.index.position_before(piece.start.max(self.offsets.start)));
            for chunk in (first..layout.chunks.count()).take(left as usize) {
                self.remote.request(&Wanted::Chunk(layout.clone(), chunk), is_read_ahead)?;
                left -= 1;
            }
        }
        Some(())
    }
}

impl Open<'_> {
    fn corrupt(&self, reason: impl std::fmt::Display) -> RemoteError {
        RemoteError::corrupt(&self.layout.name, format!("at byte {}: {reason}", self.position))
    }

    /// The bytes at a position; fewer at the end of the segment.
    async fn bytes(
        &mut self,
        remote: &Arc<Remote>,
        position: u32,
        length: usize,
        waits: bool,
    ) -> Result<Bytes, RemoteError> {
        let length = length.min(self.piece.segment.size.saturating_sub(position) as usize);
        let mut joined = Vec::new();
        while joined.len() < length {
            let position = position + joined.len() as u32;
            if !(self.chunk.0..self.chunk.0 + self.chunk.1.len() as u32).contains(&position) {
                let number = self.layout.chunks.at(position);
                // A reader that waits must not keep an evicted chunk in memory.
                self.chunk.1 = Bytes::new();
                // A request for a chunk never yields a layout, so the error is only a fallback.
                let Value::Chunk(bytes) = remote.load(Wanted::Chunk(self.layout.clone(), number), waits).await? else {
                    return Err(RemoteError::NotCached);
                };
                self.chunk = (self.layout.chunks.positions(number).start, bytes);
            }

            let from = (position - self.chunk.0) as usize;
            let part = self.chunk.1.slice(from..self.chunk.1.len().min(from + length - joined.len()));
            // Bytes within one chunk are returned without a copy.
            if part.len() == length {
                return Ok(part);
            }
            joined.extend_from_slice(&part);
        }
        Ok(joined.into())
    }

    /// The header of the next batch, on the way to the offset `wanted`.
    /// `None` at the end of the segment. A batch that does not fit the segment or its index is reported as corrupt.
    async fn header(
        &mut self,
        remote: &Arc<Remote>,
        wanted: Offset,
        waits: bool,
    ) -> Result<Option<Header>, RemoteError> {
        let size = self.piece.segment.size;
        let end = self.piece.segment.end;
        // An index entry must point to a batch, so the end of the segment is an error there.
        let is_from_index = self.previous_end.is_none() && self.position > 0;
        if self.position == size && !is_from_index {
            return Ok(None);
        }

        let bytes = self.bytes(remote, self.position, HEADER_LENGTH, waits).await?;
        let header = Header::parse_stored(&bytes).map_err(|error| self.corrupt(error))?;
        drop(bytes);

        // A batch must start after the previous one, and end within the segment. One that the index has selected must
        // end before `wanted`.
        let is_in_order = (self.previous_end.unwrap_or(0)..end).contains(&header.base_offset())
            && (self.piece.segment.start.max(header.base_offset())..if is_from_index { wanted } else { end })
                .contains(&header.last_offset());
        if !is_in_order || header.size() > (size - self.position) as usize {
            return Err(self.corrupt("the offsets or the length of the batch do not fit the segment and its index"));
        }

        // Without checksums of the chunks, the batch's own CRC is checked. The 8 further bytes are the next batch's
        // base offset.
        if !self.layout.chunks.has_checksums() {
            let bytes =
                self.bytes(remote, self.position, header.size().min(MAX_UNCHECKED_BATCH_BYTES) + 8, waits).await?;
            BatchView::parse_stored(&bytes).and_then(|batch| batch.check_crc()).map_err(|error| self.corrupt(error))?;
            // The CRC does not cover the base offset, so the batch must also fit between its neighbours.
            let next = bytes[header.size()..].first_chunk().copied().map_or(end, Offset::from_be_bytes);
            if next < header.next_offset() || header.base_offset() < self.piece.segment.start {
                return Err(self.corrupt("the batch overlaps another one"));
            }
        }
        Ok(Some(header))
    }
}

impl Remote {
    /// A segment's layout from the cache. If it needs a download and `waits` is false, the error is `NotCached`.
    pub(super) async fn layout(
        self: &Arc<Self>,
        partition: &PartitionId,
        piece: &Piece,
        waits: bool,
    ) -> Result<Arc<Layout>, RemoteError> {
        match self.load(Wanted::Layout(partition.clone(), piece.segment.clone()), waits).await? {
            Value::Layout(layout) => Ok(layout),
            Value::Chunk(_) => Err(RemoteError::NotCached),
        }
    }

    /// The size of the batches in a piece's segment that end before this offset. Within the segment, that takes a
    /// download.
    pub(crate) async fn bytes_before(
        self: &Arc<Self>,
        partition: &PartitionId,
        piece: &Piece,
        offset: Offset,
    ) -> Result<u32, RemoteError> {
        if offset <= piece.segment.start {
            return Ok(0);
        }
        if offset >= piece.segment.end {
            return Ok(piece.segment.size);
        }

        let waits = true;
        let layout = self.layout(partition, piece, waits).await?;
        let position = layout.index.position_before(offset);
        let mut open = Open { piece, layout, position, previous_end: None, chunk: (0, Bytes::new()) };
        while let Some(header) = open.header(self, offset, waits).await?.filter(|header| header.last_offset() < offset)
        {
            open.position += header.size() as u32;
            open.previous_end = Some(header.next_offset());
        }
        Ok(open.position)
    }

    /// The aborted transactions whose markers are in this piece, below `end`.
    pub(crate) async fn aborted_in(
        self: &Arc<Self>,
        partition: &PartitionId,
        piece: &Piece,
        end: Offset,
    ) -> Result<AbortedList, RemoteError> {
        let waits = true;
        // The list takes the transactions that overlap its range, so this one takes all.
        let mut list = AbortedList::new(0..Offset::MAX);
        self.layout(partition, piece, waits).await?.index.collect_aborted(piece.start..piece.end.min(end), &mut list);
        Ok(list)
    }

    /// The aborted transactions that overlap these offsets. Their markers may be in later segments, also local ones.
    pub async fn aborted(
        self: &Arc<Self>,
        partition: &Partition,
        chain: &Chain,
        offsets: Range<Offset>,
        waits: bool,
    ) -> Result<AbortedList, RemoteError> {
        let id = Tiered::of(partition).id();
        let start = offsets.start;
        let mut list = AbortedList::new(offsets.clone());

        // `covered` is where the remote pieces end or have a gap. They are searched up to `end`, and the local log from
        // there.
        let covered = chain.covered_from(start);
        let local_start = partition.local_start();
        // Below `known`, the local log may have gaps from compaction. The local cleaner drops the index entries of
        // transactions whose records are not on the disk, so the remote indexes are searched up to there.
        let local_from = local_start.max(partition.log().gap_limits()?.known);
        let end = covered.min(local_from.max(offsets.end));
        let has_gap = covered < local_start;

        for piece in chain.within(start..end) {
            let is_last_read = (piece.start..piece.end).contains(&(offsets.end - 1));
            // A layout may need a download, so a segment without abort markers is skipped. The exceptions can prove
            // that the search is over: the one with the last offset that is read, and the last one before a gap.
            if !(piece.segment.has_aborted || is_last_read || (has_gap && piece.end == end)) {
                continue;
            }
            let layout = self.layout(&id, piece, waits).await?;
            layout.index.collect_aborted(piece.start..piece.end.min(end), &mut list);
            // No later marker matters once every transaction that began before the end of `offsets` has ended.
            // `stable_end` shows that only for a piece that ends with its segment.
            if list.is_complete() || (piece.is_whole() && piece.end <= end && layout.stable_end >= offsets.end) {
                return Ok(list);
            }
        }

        // A marker may be in the offsets that neither the store nor the local log has.
        if has_gap {
            return Err(RemoteError::Gap(end));
        }
        partition.log().collect_aborted(end..Offset::MAX, &mut list)?;
        Ok(list)
    }
}
