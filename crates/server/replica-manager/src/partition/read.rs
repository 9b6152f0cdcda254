//! Reading: whole batches, as a slice of a file or as bytes from the object store.

use std::sync::atomic::Ordering;

use runtime::FileSlice;
use storage::{ReadBuffer, ReadResult, StorageError, Verified};
use types::{ErrorCode, LeaderEpoch, NO_EPOCH, NodeId, Offset};

use super::{Partition, ReadData, ReadError};

/// The isolation level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// All records below the high watermark.
    Uncommitted,
    /// Only records below the last stable offset, with the list of aborted transactions.
    Committed,
}

/// The parameters of a read.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    pub offset: Offset,
    pub max_bytes: u32,
    /// One batch is returned even if it is larger than `max_bytes`.
    pub at_least_one: bool,
    pub isolation: Isolation,
    pub current_leader_epoch: LeaderEpoch,
    pub last_fetched_epoch: LeaderEpoch,
    /// A follower may serve the read, up to its own high watermark (KIP-392).
    pub allows_follower: bool,
    /// Only the size matters, so the batch headers are not checked. The slice must not be sent.
    pub is_estimate: bool,
}

/// The result of a read.
#[derive(Debug)]
pub struct Read {
    pub data: Option<ReadData>,
    /// The data ends with its segment or with the reader's limit, and more follows: waiting would not make it longer.
    pub is_cut: bool,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
    pub log_start_offset: Offset,
    /// Producer id and first offset of the aborted transactions in the slice, for `read_committed` readers.
    pub aborted: Option<Vec<(i64, Offset)>>,
    /// The follower from which the consumer should read instead.
    pub preferred_replica: Option<NodeId>,
}

impl Partition {
    /// Reads from an offset up to the limit of the reader's isolation level.
    pub fn read(&self, request: &ReadRequest) -> Result<Read, ReadError> {
        self.read_into(request, &mut ReadBuffer::default())
    }

    /// Like [`Partition::read`], for the partitions of a fetch, which share `buffer`.
    pub fn read_into(&self, request: &ReadRequest, buffer: &mut ReadBuffer) -> Result<Read, ReadError> {
        // The result is true on the leader, and false on a follower in the ISR.
        match self.check_readable(request.current_leader_epoch)? {
            true => self.check_divergence(request.offset, request.last_fetched_epoch)?,
            false if request.allows_follower => {}
            false => return Err(ErrorCode::NotLeaderOrFollower.into()),
        }
        self.read_from_source(request, buffer)
    }

    /// Reads up to the log end for a follower whose position [`Partition::follower_fetched`] has checked.
    /// The partitions of a fetch share `buffer`.
    #[inline]
    pub fn read_for_follower(
        &self,
        epoch: LeaderEpoch,
        offset: Offset,
        max_bytes: u32,
        at_least_one: bool,
        buffer: &mut ReadBuffer,
    ) -> Result<Read, ReadError> {
        let read = self.read_log(offset, max_bytes, at_least_one, storage::Isolation::LogEnd, buffer);
        // Checked after the read, so that the offsets are those of this epoch.
        self.check_leader(epoch)?;
        // The offset is in the log, but only the object store still has it.
        if read.is_err() && (self.log_start()..self.local_start()).contains(&offset) {
            return Err(ErrorCode::OffsetMovedToTieredStorage.into());
        }
        // `note_damage` starts a repair if the error means corruption.
        let read = read.inspect_err(|error| self.note_damage(error))?;
        Ok(Read {
            is_cut: read.slice.is_some() && read.next_offset < read.log_end_offset,
            data: read.slice.map(ReadData::Local),
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
            aborted: None,
            preferred_replica: None,
        })
    }

    /// Reads from the disk for a consumer. `offset` can be after the request's, behind a gap.
    pub(super) fn read_local(
        &self,
        offset: Offset,
        request: &ReadRequest,
        buffer: &mut ReadBuffer,
    ) -> Result<Read, StorageError> {
        let is_committed = request.isolation == Isolation::Committed;
        let isolation = if is_committed { storage::Isolation::LastStable } else { storage::Isolation::HighWatermark };
        let read = match request.is_estimate {
            true => self.log.measure(offset, request.max_bytes, request.at_least_one, isolation)?,
            false => self.read_log(offset, request.max_bytes, request.at_least_one, isolation, buffer)?,
        };
        let readable_end = if is_committed { read.last_stable_offset } else { read.high_watermark };
        Ok(Read {
            is_cut: read.slice.is_some() && read.next_offset < readable_end,
            data: read.slice.map(ReadData::Local),
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
            aborted: is_committed.then_some(read.aborted),
            preferred_replica: None,
        })
    }

    /// Reads from the log. The log itself hands the worker's other tasks to another thread if it misses the page cache.
    /// Doing that here for all old records would start a thread for each consumer that catches up.
    fn read_log(
        &self,
        offset: Offset,
        max_bytes: u32,
        at_least_one: bool,
        isolation: storage::Isolation,
        buffer: &mut ReadBuffer,
    ) -> Result<ReadResult, StorageError> {
        let mut read = || {
            let read = self.log.read_into(offset, max_bytes, at_least_one, isolation, buffer);
            // The read has passed a gap without a known cause, which is then compared with the other replicas.
            if let Some(offset) = self.log.take_passed_gap() {
                self.note_inherited_gap(offset);
            }
            read
        };
        // A consumer must not get corrupt batches. Only followers read up to the log end, and they check what they
        // append.
        if self.is_damaged() && isolation != storage::Isolation::LogEnd {
            return tasks::block_in_place(|| self.intact_prefix(offset, read()?));
        }
        read()
    }

    /// Shortens `read`, which starts at `offset`, to the batches whose checksums are valid, if it touches a segment
    /// that is known to be corrupt. Fails if there is no such batch at its start. Other reads check only the headers.
    fn intact_prefix(&self, mut offset: Offset, mut read: ReadResult) -> Result<ReadResult, StorageError> {
        let Some(slice) = &mut read.slice else { return Ok(read) };
        let ends_after_offset = |base| self.log.segment_range(base).is_some_and(|segment| segment.end > offset);
        // The map has the base offset of each corrupt segment, and its rule for gaps, which are offsets without a
        // batch.
        let mut corrupt = self.corrupt_segments();
        corrupt.retain(|&base, _| base < read.next_offset && ends_after_offset(base));
        // `Gaps::Allowed` tolerates a gap where compaction or another recorded cause may have left one. The greater
        // `Gaps::Rejected` counts every gap as lost records. The stricter rule applies, because a hole that other
        // replicas have shown must not be skipped. A read without a corrupt segment is returned as it is.
        let Some(gaps) = corrupt.into_values().max() else { return Ok(read) };

        let reason = loop {
            match self.log.read_verified(offset..read.next_offset, slice.length as usize, gaps)? {
                // The rest of this segment has no batch, so the check continues in the next.
                Verified::Intact { records, next_offset } if records.is_empty() && next_offset < read.next_offset => {
                    offset = next_offset;
                }
                Verified::Intact { records, next_offset } => {
                    // The slice comes from the unchecked read, and must start with the same batches.
                    if records.is_empty() || !slice.read().is_ok_and(|bytes| bytes.starts_with(&records)) {
                        break format!("the search for offset {offset} ends at a corrupt batch");
                    }
                    // The slice is cut to the verified batches. `bytes` is its copy in memory, which would be too long.
                    slice.length = records.len() as u32;
                    slice.bytes = None;
                    read.next_offset = next_offset;
                    return Ok(read);
                }
                Verified::Corrupt { reason, .. } => break reason,
            }
        };

        let base = self.log.segment_range(offset).map_or(offset, |segment| segment.start);
        let path = self.log.path().join(format!("{base:020}.log"));
        Err(StorageError::Corrupt { path, position: slice.position, reason })
    }

    /// Is a segment known to be corrupt?
    pub fn is_damaged(&self) -> bool {
        self.damaged.load(Ordering::Relaxed)
    }

    /// Reads records that this node wrote itself, whether they are committed or not. The first batch is returned even
    /// if it exceeds `max_bytes`.
    pub fn read_own(&self, offset: Offset, max_bytes: u32) -> Result<Option<FileSlice>, ErrorCode> {
        let read = self.log.read(offset, max_bytes, true, storage::Isolation::LogEnd);
        read.inspect_err(|error| self.note_damage(error)).map(|read| read.slice).map_err(|error| error.code())
    }

    /// Checks the epoch of the reader's last record. The reader's log has diverged if that epoch ends earlier in this
    /// log.
    pub(super) fn check_divergence(&self, offset: Offset, last_fetched_epoch: LeaderEpoch) -> Result<(), ReadError> {
        if last_fetched_epoch == NO_EPOCH {
            return Ok(());
        }
        // `epoch_end` returns the largest epoch of this log that is not above the given one, and its end offset.
        match self.epoch_end(last_fetched_epoch)? {
            // The reader's epoch is unknown here, or is later than the current one.
            (NO_EPOCH, _) => Err(ReadError::Refused(ErrorCode::OffsetOutOfRange)),
            _ if offset < self.log_start() => Err(ReadError::Refused(ErrorCode::OffsetOutOfRange)),
            (epoch, end_offset) if epoch == last_fetched_epoch && end_offset >= offset => Ok(()),
            (epoch, end_offset) => Err(ReadError::Diverging { epoch, end_offset }),
        }
    }
}
