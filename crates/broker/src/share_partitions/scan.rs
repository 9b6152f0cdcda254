//! Reads the batch headers that a share fetch needs. The records themselves go from the file to the socket.

use std::collections::BTreeSet;

use batch::{BatchView, HEADER_LENGTH, Header};
use bytes::Bytes;
use runtime::FileSlice;
use shares::partition::{Acquired, LogBatch, LogRead};
use types::{ErrorCode, NO_EPOCH, Offset};

use super::{Delivery, FetchLimits};
use crate::partition::{Isolation, Partition, Read, ReadError, ReadRequest};
use crate::tasks;

/// The batches that one fetch looks at in one partition.
const MAX_BATCHES: usize = 4_096;
/// After a small batch, the next headers are read in one piece.
const SMALL_BATCH_BYTES: u32 = 2 * 1024;
const CHUNK_BYTES: u32 = 16 * 1024;

/// Batches of a slice.
pub(super) struct Scanned {
    pub(super) log: LogRead,
    slice: FileSlice,
    /// Where each batch begins in the slice, and where the last one ends.
    positions: Vec<u32>,
}

impl Scanned {
    /// Cuts the slice to the batches from the first to the last acquired record.
    pub(super) fn delivery(&self, acquired: Vec<Acquired>) -> Option<Delivery> {
        let (first, end) = (acquired.first()?.first, acquired.last()?.end);
        let from = self.positions[self.log.batches.partition_point(|batch| batch.end <= first)];
        let to = self.positions[self.log.batches.partition_point(|batch| batch.first < end)];
        Some(Delivery { slice: part(&self.slice, from, to - from), acquired })
    }
}

fn part(slice: &FileSlice, from: u32, length: u32) -> FileSlice {
    let length = length.min(slice.length - from);
    let bytes = slice.bytes.as_ref().map(|bytes| bytes.slice(from as usize..(from + length) as usize));
    FileSlice { file: slice.file.clone(), position: slice.position + u64::from(from), length, bytes }
}

fn copy(slice: &FileSlice) -> Result<Bytes, ErrorCode> {
    let copied = slice.read_if_cached().transpose().unwrap_or_else(|| tasks::block_in_place(|| slice.read()));
    copied.map_err(|error| {
        tracing::error!(%error, "cannot read a segment");
        ErrorCode::KafkaStorageError
    })
}

pub(super) fn read(
    partition: &Partition,
    offset: Offset,
    max_bytes: u32,
    at_least_one: bool,
    isolation: Isolation,
) -> Result<Read, ErrorCode> {
    let request = ReadRequest {
        offset,
        max_bytes,
        at_least_one,
        isolation,
        current_leader_epoch: NO_EPOCH,
        last_fetched_epoch: NO_EPOCH,
        allows_follower: false,
    };
    partition.read(&request).map_err(|error| match error {
        ReadError::Refused(code) => code,
        ReadError::Diverging { .. } => ErrorCode::NotLeaderOrFollower,
    })
}

/// The batches from an offset on, until they have enough records for the fetch.
pub(super) fn batches(
    partition: &Partition,
    from: Offset,
    limits: &FetchLimits,
    isolation: Isolation,
) -> Result<Option<Scanned>, ErrorCode> {
    let read = read(partition, from, limits.max_bytes, limits.at_least_one, isolation)?;
    let Some(slice) = read.slice else { return Ok(None) };
    let readable_end = if isolation == Isolation::Committed { read.last_stable_offset } else { read.high_watermark };
    let (mut aborted, mut aborting) = (read.aborted.into_iter().flatten().peekable(), BTreeSet::new());
    let mut headers = Headers { partition, slice: &slice, position: 0, buffered: Bytes::new(), last_size: u32::MAX };
    let (mut batches, mut positions, mut next, mut records) = (Vec::new(), vec![0], from, 0);
    while headers.position < slice.length && records < limits.max_records && batches.len() < MAX_BATCHES {
        let header = match headers.read(next..readable_end) {
            Ok(header) => header,
            Err(code) if batches.is_empty() => return Err(code),
            Err(_) => break,
        };
        while let Some((producer, _)) = aborted.next_if(|&(_, first)| first <= header.last_offset()) {
            aborting.insert(producer);
        }
        if header.is_control() {
            aborting.remove(&header.producer_id());
        }
        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id());
        let is_skipped = is_aborted || has_no_records(&header);
        // The header of a compressed message of format 0 or 1 lacks its first offset.
        let first = if header.is_legacy() { next } else { header.base_offset().max(next) };
        next = header.next_offset();
        records += if is_skipped { 0 } else { next - first };
        batches.push(LogBatch { first, end: next, timestamp: header.max_timestamp(), is_skipped });
        positions.push(headers.position);
    }
    Ok(Some(Scanned { log: LogRead { from, readable_end, batches }, slice, positions }))
}

fn has_no_records(header: &Header) -> bool {
    header.is_control() || header.count() == 0
}

struct Headers<'s> {
    partition: &'s Partition,
    slice: &'s FileSlice,
    position: u32,
    /// The bytes from `position` on that are read already.
    buffered: Bytes,
    last_size: u32,
}

impl Headers<'_> {
    fn fill(&mut self, needed: u32) -> Result<(), ErrorCode> {
        if self.buffered.len() < needed as usize {
            let length = if self.last_size <= SMALL_BATCH_BYTES { CHUNK_BYTES.max(needed) } else { needed };
            self.buffered = copy(&part(self.slice, self.position, length))?;
        }
        Ok(())
    }

    /// The next header, whose last offset must be in this range. A corrupt one must not make the group skip records.
    fn read(&mut self, expected: std::ops::Range<Offset>) -> Result<Header, ErrorCode> {
        self.fill(HEADER_LENGTH as u32)?;
        let header = Header::parse_stored(&self.buffered).map_err(|_| ErrorCode::CorruptMessage)?;
        let last = header.base_offset().checked_add(header.last_offset_delta().into());
        let fits = header.size() <= (self.slice.length - self.position) as usize;
        if !fits || header.last_offset_delta() < 0 || !last.is_some_and(|last| expected.contains(&last)) {
            return Err(ErrorCode::CorruptMessage);
        }
        if has_no_records(&header) || header.count().checked_sub(1) != Some(header.last_offset_delta()) {
            self.fill(header.size() as u32)?;
            let checked = BatchView::parse_stored(&self.buffered).and_then(|batch| batch.check_crc());
            checked.map_err(|_| ErrorCode::CorruptMessage)?;
        }
        self.last_size = header.size() as u32;
        self.position += self.last_size;
        self.buffered = self.buffered.slice(header.size().min(self.buffered.len())..);
        if header.base_offset() > expected.start && !header.is_legacy() && self.is_overlapped(&header)? {
            return Err(ErrorCode::CorruptMessage);
        }
        Ok(header)
    }

    /// The CRC does not cover the base offset. So the gap before the last batch is real only if no later batch has its offsets.
    fn is_overlapped(&self, header: &Header) -> Result<bool, ErrorCode> {
        let (position, length) = (self.slice.position + u64::from(self.position), HEADER_LENGTH as u32);
        let in_file = || {
            Header::parse_stored(
                &FileSlice { file: self.slice.file.clone(), position, length, bytes: None }.read().ok()?,
            )
            .ok()
        };
        if let Some(next) = Header::parse_stored(&self.buffered).ok().or_else(in_file) {
            return Ok(next.base_offset() <= header.last_offset());
        }
        // It is the last batch of its segment.
        let Some(slice) = read(self.partition, header.last_offset(), 1, true, Isolation::Uncommitted)?.slice else {
            return Ok(false);
        };
        let found = Header::parse_stored(&copy(&part(&slice, 0, length))?).map_err(|_| ErrorCode::CorruptMessage)?;
        Ok(found.crc() != header.crc() && found.base_offset() <= header.last_offset())
    }
}
