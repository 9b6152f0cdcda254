//! Reads the batch headers that a share fetch needs. The records themselves go from the file to the socket.

use std::collections::BTreeSet;
use std::ops::Range;

use batch::{BatchView, HEADER_LENGTH, Header};
use bytes::Bytes;
use replica_manager::partition::{Isolation, Partition, Read, ReadData, ReadError, ReadRequest};
use runtime::FileSlice;
use shares::partition::{Acquired, LogBatch, LogRead};
use storage::{Gaps, Verified};
use types::{ErrorCode, NO_EPOCH, Offset};

use super::{Delivery, FetchLimits};

/// The batches that one fetch looks at in one partition.
const MAX_BATCHES: usize = 4_096;
/// After a small batch, the next headers are read in one piece.
const SMALL_BATCH_BYTES: u32 = 2 * 1024;
const CHUNK_BYTES: u32 = 16 * 1024;
/// The size of a verified read, in which the log checks the CRCs and reports the gaps that it cannot explain. In a
/// compacted log, one such read serves many batches.
const VERIFIED_BYTES: usize = 64 * 1024;
/// The log checks every header of a read, and a fetch usually wants far fewer records than its bytes allow. So the
/// first read is small, and each further one is larger by a factor.
const FIRST_READ_BYTES: u32 = 128 * 1024;
const READ_GROWTH: u32 = 4;

/// The batches of a read.
pub(super) struct Scanned {
    pub(super) log: LogRead,
    data: ReadData,
    /// Where each batch begins in the data, and where the last one ends.
    positions: Vec<u32>,
    /// A larger read would add nothing that the fetch can use.
    is_enough: bool,
}

impl Scanned {
    /// Cuts the data to the batches from the first to the last acquired record. `None` if nothing was acquired.
    pub(super) fn delivery(&self, acquired: Vec<Acquired>) -> Option<Delivery> {
        let first = acquired.first()?.first;
        let end = acquired.last()?.end;
        let from = self.positions[self.log.batches.partition_point(|batch| batch.end <= first)];
        let to = self.positions[self.log.batches.partition_point(|batch| batch.first < end)];
        Some(Delivery { data: self.data.part(from, to - from), acquired })
    }
}

/// The bytes of the data. Only a read that misses the page cache blocks the thread.
fn copy(data: ReadData) -> Result<Bytes, ErrorCode> {
    let slice = match data {
        ReadData::Local(slice) => slice,
        ReadData::Remote(bytes) => return Ok(bytes),
    };
    let copied = slice.read_if_cached().transpose().unwrap_or_else(|| tasks::block_in_place(|| slice.read()));
    copied.map_err(|error| {
        tracing::error!(%error, "cannot read a segment");
        ErrorCode::KafkaStorageError
    })
}

/// Reads from the leader's log like a consumer's fetch, without a check of the leader epoch.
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
        is_estimate: false,
    };
    partition.read(&request).map_err(|error| match error {
        ReadError::Refused(code) => code,
        // This cannot occur without a last fetched epoch.
        ReadError::Diverging { .. } => ErrorCode::NotLeaderOrFollower,
    })
}

/// The batches from an offset on, until they have enough records for the fetch.
///
/// A redelivery reads them in full from the file and checks their CRCs, so that a read error or corruption cannot use
/// up the records' delivery attempts.
pub(super) fn batches(
    partition: &Partition,
    from: Offset,
    limits: &FetchLimits,
    is_redelivery: bool,
    isolation: Isolation,
) -> Result<Option<Scanned>, ErrorCode> {
    // An offset that is only in the object store is read with the full limit at once.
    let mut max_bytes = if partition.is_remote(from) { limits.max_bytes } else { FIRST_READ_BYTES };
    loop {
        max_bytes = max_bytes.min(limits.max_bytes);
        let scanned = scan(partition, from, &FetchLimits { max_bytes, ..*limits }, is_redelivery, isolation)?;
        if max_bytes == limits.max_bytes || scanned.as_ref().is_some_and(|scanned| scanned.is_enough) {
            return Ok(scanned);
        }
        max_bytes = max_bytes.saturating_mul(READ_GROWTH);
    }
}

/// Reads the log once from the offset `from`, and lists its batches up to `limits.max_records` or `MAX_BATCHES`.
/// `None` if the log has no data there.
fn scan(
    partition: &Partition,
    from: Offset,
    limits: &FetchLimits,
    is_redelivery: bool,
    isolation: Isolation,
) -> Result<Option<Scanned>, ErrorCode> {
    let read = read(partition, from, limits.max_bytes, limits.at_least_one, isolation)?;
    let Some(mut data) = read.data else { return Ok(None) };
    // A redelivery must read and check the file, so the slice's copy of the bytes in memory is dropped.
    if is_redelivery && let ReadData::Local(slice) = &mut data {
        slice.bytes = None;
    }

    let readable_end = if isolation == Isolation::Committed { read.last_stable_offset } else { read.high_watermark };
    // `aborted` lists the aborted transactions by their first offset. `aborting` holds the producers whose aborted
    // transaction is open at the current batch.
    let mut aborted = read.aborted.into_iter().flatten().peekable();
    let mut aborting = BTreeSet::new();
    let mut headers = Headers { checks_all: is_redelivery, ..Headers::new(partition, &data) };

    let mut batches = Vec::new();
    let mut positions = vec![0];
    let mut next = from;
    let mut records = 0;

    while headers.position < data.length() && records < limits.max_records && batches.len() < MAX_BATCHES {
        let header = match headers.read(next..readable_end) {
            Ok(header) => header,
            Err(code) if batches.is_empty() => return Err(code),
            // The intact batches before the error are delivered. The next fetch meets the error again.
            Err(_) => break,
        };

        while let Some((producer, _)) = aborted.next_if(|&(_, first)| first <= header.last_offset()) {
            aborting.insert(producer);
        }
        // A control batch is the marker that ends the producer's transaction.
        if header.is_control() {
            aborting.remove(&header.producer_id());
        }

        let is_aborted = header.is_transactional() && aborting.contains(&header.producer_id());
        // A skipped batch is listed for its offsets, but has no records to deliver.
        let is_skipped = is_aborted || has_no_records(&header);
        // The first batch may begin before `from`. The header of a compressed message of format 0 or 1 lacks its first
        // offset.
        let first = if header.is_legacy() { next } else { header.base_offset().max(next) };
        next = header.next_offset();
        records += if is_skipped { 0 } else { next - first };
        batches.push(LogBatch { first, end: next, timestamp: header.max_timestamp(), is_skipped });
        positions.push(headers.position);
    }

    // `is_cut` means that more data follows the read. A larger one helps only then, and only if this one was used up.
    let is_enough = !read.is_cut || headers.position < data.length() || records >= limits.max_records;
    Ok(Some(Scanned { log: LogRead { from, readable_end, batches }, data, positions, is_enough }))
}

/// Checks that the log has no batch in this range.
pub(super) fn check_empty(partition: &Partition, range: Range<Offset>) -> Result<(), ErrorCode> {
    // One byte is enough, because any batch is a failure. `Gaps::Allowed` accepts the gaps that the log can explain.
    match partition.log().read_verified(range, 1, Gaps::Allowed).map_err(|error| error.code())? {
        Verified::Intact { records, .. } if records.is_empty() => Ok(()),
        _ => Err(ErrorCode::CorruptMessage),
    }
}

/// Checks that the data begins with the log's first batch in this range, and that its offsets are intact.
pub(super) fn check_first(partition: &Partition, data: &ReadData, range: Range<Offset>) -> Result<(), ErrorCode> {
    Headers::new(partition, data).read(range).map(drop)
}

fn has_no_records(header: &Header) -> bool {
    header.is_control() || header.count() == 0
}

struct Headers<'s> {
    partition: &'s Partition,
    data: &'s ReadData,
    position: u32,
    /// The bytes from `position` on that are read already.
    buffered: Bytes,
    /// The size of the previous batch. It starts at `u32::MAX`, so that the first header is read alone.
    last_size: u32,
    /// The remaining batches of the last verified read.
    verified: Bytes,
    /// Every batch gets a CRC check.
    checks_all: bool,
}

impl<'s> Headers<'s> {
    fn new(partition: &'s Partition, data: &'s ReadData) -> Headers<'s> {
        Headers {
            partition,
            data,
            position: 0,
            buffered: Bytes::new(),
            last_size: u32::MAX,
            verified: Bytes::new(),
            checks_all: false,
        }
    }

    /// Buffers at least this many bytes from `position` on.
    fn fill(&mut self, needed: u32) -> Result<(), ErrorCode> {
        if self.buffered.len() < needed as usize {
            let length = if self.last_size <= SMALL_BATCH_BYTES { CHUNK_BYTES.max(needed) } else { needed };
            self.buffered = copy(self.data.part(self.position, length))?;
        }
        Ok(())
    }

    /// The next header, whose last offset must be in this range. A corrupt one must not make the group skip records.
    fn read(&mut self, expected: Range<Offset>) -> Result<Header, ErrorCode> {
        self.fill(HEADER_LENGTH as u32)?;
        let header = Header::parse_stored(&self.buffered).map_err(|_| ErrorCode::CorruptMessage)?;
        let last = header.base_offset().checked_add(header.last_offset_delta().into());
        let fits = header.size() <= (self.data.length() - self.position) as usize;
        if !fits || header.last_offset_delta() < 0 || !last.is_some_and(|last| expected.contains(&last)) {
            return Err(ErrorCode::CorruptMessage);
        }

        // Consumers reject or release a corrupt batch, so the group would archive its records before the repair. A
        // batch therefore gets a CRC check if it may come from the disk, or if its header makes the group skip offsets.
        let is_unbuffered = matches!(self.data, ReadData::Local(FileSlice { bytes: None, .. }));
        let may_be_from_disk = is_unbuffered && expected.start < self.partition.log().recovery_point();
        // A header skips offsets if the batch has no records, or if its count does not match its offset range.
        if self.checks_all
            || may_be_from_disk
            || has_no_records(&header)
            || header.count().checked_sub(1) != Some(header.last_offset_delta())
        {
            self.fill(header.size() as u32)?;
            let checked = BatchView::parse_stored(&self.buffered).and_then(|batch| batch.check_crc());
            checked.map_err(|error| self.corrupt(header.base_offset(), &error))?;
        }

        self.last_size = header.size() as u32;
        self.position += self.last_size;
        self.buffered = self.buffered.slice(header.size().min(self.buffered.len())..);

        // The CRC does not cover the base offset. It is intact if the batch adjoins its neighbors. Otherwise the log
        // must confirm the gap.
        let end = header.next_offset();
        if let ReadData::Local(slice) = self.data
            && (header.base_offset() > expected.start
                || (end < expected.end && self.next_base_offset(slice) != Some(end)))
        {
            self.verify(&header, expected)?;
        }
        Ok(header)
    }

    /// The base offset of the segment's next batch, which may be outside the slice.
    fn next_base_offset(&mut self, slice: &FileSlice) -> Option<Offset> {
        let position = slice.position + u64::from(self.position);
        let length = HEADER_LENGTH as u32;
        let bytes = if self.position < slice.length {
            self.fill(length).ok()?;
            self.buffered.clone()
        } else {
            FileSlice { file: slice.file.clone(), position, length, bytes: None }.read().ok()?
        };
        Header::parse_stored(&bytes).ok().map(|header| header.base_offset())
    }

    /// Checks that a verified read finds this batch as the first of the range. It tells a gap from a corrupt batch.
    fn verify(&mut self, header: &Header, range: Range<Offset>) -> Result<(), ErrorCode> {
        let log = self.partition.log();
        // No segment has `range.start` if the first one begins after the log start offset.
        let mut from = if log.segment_range(range.start).is_some() { range.start } else { header.last_offset() };
        loop {
            while let Ok(found) = Header::parse_stored(&self.verified) {
                self.verified = self.verified.slice(found.size().min(self.verified.len())..);
                // Batches before the range are left over from an earlier call.
                if found.next_offset() > range.start {
                    // They differ if a repair or compaction has replaced the segment since the slice was read.
                    // OFFSET_OUT_OF_RANGE makes the fetch start again.
                    return (found.base_offset() == header.base_offset())
                        .then_some(())
                        .ok_or(ErrorCode::OffsetOutOfRange);
                }
            }
            let read = tasks::block_in_place(|| log.read_verified(from..range.end, VERIFIED_BYTES, Gaps::Allowed));
            match read.map_err(|error| error.code())? {
                Verified::Intact { records, next_offset } => {
                    (self.verified, from) = (Bytes::from(records), next_offset)
                }
                Verified::Corrupt { reason, .. } => return Err(self.corrupt(from, &reason)),
            }
        }
    }

    /// Starts the repair of the segment with this offset, and returns the error for the fetch.
    fn corrupt(&self, offset: Offset, reason: &dyn std::fmt::Display) -> ErrorCode {
        if let Some(segment) = self.partition.log().segment_range(offset) {
            // With `Gaps::Allowed`, the repair accepts the gaps that the log can explain.
            self.partition.note_corruption(segment.start, Gaps::Allowed, reason);
        }
        ErrorCode::CorruptMessage
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;
    use std::time::Duration;

    use batch::BatchBuilder;
    use replica_manager::partition::Durability;
    use replication::LeaderView;
    use runtime::{Clock, Disk};
    use storage::{LogDirectory, LogOptions, Origin};
    use types::{TopicPartition, Uuid};

    use super::*;
    use crate::coordinator::tests::replica;

    /// A leader with 200 batches of one record of 10 KB.
    fn backlog() -> Arc<Partition> {
        let (disk, path, clock) = (Disk::memory(), Path::new("/d"), Clock::manual(1_000));
        LogDirectory::format(&disk, path, "c", 1).unwrap();
        let directory = LogDirectory::open(&disk, path, "c", 1, clock.clone()).unwrap();
        let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::new(LogOptions::default()));
        let partition = replica(log, Uuid::ZERO, &clock, Durability::Kafka);
        partition.become_leader(LeaderView {
            node: 1,
            epoch: 0,
            replicas: vec![1],
            uncounted_replicas: 0,
            in_sync: vec![1],
            partition_epoch: 0,
            is_recovering: false,
        });
        for _ in 0..200 {
            let mut builder = BatchBuilder::new(0);
            builder.append(1, None, Some(&[0; 10_000]), &[]);
            let origin = Origin::Coordinator { transaction_version: 0 };
            partition.append_own(None, &builder.build().unwrap(), origin, None).unwrap();
        }
        partition
    }

    #[test]
    fn a_fetch_gets_its_records_without_a_read_of_the_whole_backlog() {
        let partition = backlog();
        for (max_records, max_bytes, expected) in
            [(5, u32::MAX, 5), (40, u32::MAX, 40), (500, u32::MAX, 200), (500, 305_000, 30)]
        {
            let limits = FetchLimits {
                max_records,
                batch_size: max_records,
                is_exact: false,
                max_bytes,
                at_least_one: true,
                arrived: Duration::ZERO,
            };
            let scanned = batches(&partition, 0, &limits, false, Isolation::Uncommitted).unwrap().unwrap();
            assert_eq!(scanned.log.batches.len(), expected);
            let used = *scanned.positions.last().unwrap();
            assert!(scanned.data.length() <= FIRST_READ_BYTES.max(used * READ_GROWTH));
        }
    }
}
