//! Copies of truncated records. Each is a directory `<topic>-<partition>.<id>-stray`, a name that Apache Kafka accepts,
//! with segment files and a marker file. The marker is written last, and its name gives the reason. A copy made during
//! startup is removed once the replica has the same batches again.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::BatchView;
use runtime::{FileSlice, Open};
use types::{NO_EPOCH, Offset, TopicPartition, Uuid, canary};

use super::{LogDirectory, SavedCopy};
use crate::error::StorageError;
use crate::format::partition_metadata;
use crate::inspect::{BatchFile, Found};
use crate::journal::contents::topic_id_in;
use crate::log::{CopySource, Isolation, Log};
use crate::names::{self, DirectoryName};
use crate::segment::{Headers, Step};

/// The size of each read and write while copying.
const CHUNK: u64 = 1024 * 1024;
/// The bytes charged to each copy for its directory and its small files.
const OVERHEAD: u64 = 16 * 1024;
/// The copies are measured at most this often, because an election can truncate thousands of logs.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

/// The marker file in a whole log that was renamed to a stray because it lacked records.
const REPLACED_MARKER: &str = "vltava-replaced";

/// Why truncated records were kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Truncation {
    /// The records were below the replica's high watermark.
    Committed,
    /// The records followed an incomplete or corrupt batch. Earlier versions also kept the uncommitted end of a log for
    /// this reason.
    Unconfirmed,
    /// The replica discarded its log to fetch it again.
    Refetched,
    /// The records may have been committed without the replica's knowledge, and the leader was elected outside the ISR.
    AfterOutage,
    /// The records were in the journal, but were not contiguous with their segment.
    Unapplied,
}

impl Truncation {
    pub(super) const ALL: [Truncation; 5] = [
        Truncation::Committed,
        Truncation::Unconfirmed,
        Truncation::Refetched,
        Truncation::AfterOutage,
        Truncation::Unapplied,
    ];

    pub(super) fn marker_name(self) -> &'static str {
        match self {
            Truncation::Committed => "vltava-truncated-committed",
            Truncation::Unconfirmed => "vltava-truncated-unconfirmed",
            Truncation::Refetched => "vltava-truncated-refetched",
            Truncation::AfterOutage => "vltava-truncated-after-outage",
            Truncation::Unapplied => "vltava-truncated-unplaced",
        }
    }
}

/// A directory of records that the broker does not serve.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stray {
    /// The directory.
    pub path: PathBuf,
    /// The partition in its name.
    pub partition: TopicPartition,
    /// `None` for a whole log that was renamed, and for an unfinished copy.
    pub truncation: Option<Truncation>,
    /// The size of its segment files.
    pub bytes: u64,
    /// The copy was made by a failback, which mirrors a standby cluster back to the original one. Earlier versions
    /// marked only the copy of a split transaction.
    pub is_from_failback: bool,
    /// This is a whole log that lacked segments or its topic id. It is removed once its replica has the same batches.
    pub is_replaced: bool,
}

/// The size limit of the copies in one log directory.
#[derive(Debug, Default)]
pub(super) struct CopyBudget {
    limit: u64,
    used: u64,
    measure_at: Duration,
    /// Copies that are known to contain a batch that the replica lacks. They are not read again.
    different: BTreeSet<PathBuf>,
}

impl LogDirectory {
    /// Sets the size limit for all copies of truncated records in this directory.
    pub fn limit_copies(&self, bytes: u64) {
        self.copies.lock().limit = bytes;
    }

    /// Lists the stray directories.
    pub fn strays(&self) -> Result<Vec<Stray>, StorageError> {
        let entries = self.disk.list(&self.path).map_err(|error| StorageError::io("list", &self.path, error))?;
        let candidates = entries.iter().filter(|entry| entry.is_dir && entry.name.ends_with(names::STRAY_SUFFIX));
        let strays = candidates.filter(|candidate| names::parse_directory(&candidate.name) == DirectoryName::Stray);
        let strays = strays.filter_map(|entry| {
            let path = self.path.join(&entry.name);
            let partition = names::parse_renamed_partition(&entry.name)?;
            // The operator may be removing it.
            let files = self.disk.list(&path).ok().filter(|files| !files.is_empty())?;
            let truncation = Truncation::ALL
                .into_iter()
                .find(|truncation| files.iter().any(|file| file.name == truncation.marker_name()));
            let bytes = files.iter().filter(|file| file.name.ends_with(".log")).map(|file| file.length).sum();
            let is_from_failback =
                files.iter().any(|file| file.name == SavedCopy::FAILBACK || file.name == SavedCopy::SPLIT);
            let is_replaced = files.iter().any(|file| file.name == REPLACED_MARKER);
            Some(Stray { path, partition, truncation, bytes, is_from_failback, is_replaced })
        });
        Ok(strays.collect())
    }

    /// Counts the strays created so far, so that a caller can skip listing a directory that had none.
    pub fn strays_added(&self) -> usize {
        self.health.strays_added.load(Ordering::Acquire)
    }

    /// Durably copies the batches from offset `from` onwards, up to the size limit. Returns the copy's directory and
    /// the number of bytes that did not fit. After an error the log must not be truncated.
    pub fn keep_copy(&self, log: &Log, from: Offset, reason: Truncation) -> Result<(PathBuf, u64), StorageError> {
        let source = CopySource {
            partition: log.partition(),
            topic_id: log.topic_id(),
            epoch: log.latest_epoch().unwrap_or(NO_EPOCH),
            offsets: from..log.log_end_offset(),
            high_watermark: log.high_watermark(),
            each_slice: &|visit| log.each_slice_from(from, visit),
        };
        self.write_copy(source, reason)
    }

    /// Durably copies the batches before `end`, because the leader has lost them. The log frees the same amount of
    /// space right afterwards, so only the free disk space limits the copy. Returns the same as
    /// [`LogDirectory::keep_copy`].
    pub fn keep_start(&self, log: &Log, end: Offset) -> Result<(PathBuf, u64), StorageError> {
        // If the files of the first segments were removed, the copy starts after them.
        let from = log.missing_start_end().unwrap_or(log.local_start_offset());
        let source = CopySource {
            partition: log.partition(),
            topic_id: log.topic_id(),
            epoch: log.latest_epoch().unwrap_or(NO_EPOCH),
            offsets: from..end,
            high_watermark: log.high_watermark().min(end),
            each_slice: &|visit| {
                log.each_slice_from(from, |base_offset, slice| {
                    if base_offset >= end {
                        return Ok(());
                    }
                    let length =
                        length_before(&slice, end).map_err(|error| StorageError::io("read", &log.path(), error))?;
                    visit(base_offset, FileSlice { length, ..slice })
                })
            },
        };
        self.write_copy_within(source, Truncation::Committed, Some(self.max_copy_bytes()))
    }

    /// Copies the intact batches that recovery is about to truncate, because they follow a corrupt one.
    pub(super) fn keep_discarded(&self, source: CopySource<'_>) -> Result<(), StorageError> {
        let partition = source.partition;
        let offset = source.offsets.start;
        let (copy, omitted_bytes) = self.write_copy(source, Truncation::Unconfirmed)?;
        tracing::info!(
            %partition, offset, copy = %copy.display(), omitted_bytes,
            "keeping a copy of intact batches that follow a torn or corrupt one, until the replica has them again"
        );
        Ok(())
    }

    /// Marks a stray log that ends at `end` for removal once its replica has the same batches.
    pub fn mark_replaced(&self, stray: &Path, end: Offset) -> Result<(), StorageError> {
        let path = stray.join(REPLACED_MARKER);
        let marker = format!("log.end.offset={end}\nomitted.bytes=0\n");
        self.disk.write_durably(&path, marker.as_bytes()).map_err(|error| StorageError::io("write", &path, error))
    }

    /// Removes a copy made during startup, if the replica has committed the same batches. Returns true if it did.
    pub fn remove_redundant_copy(&self, stray: &Stray, log: &Log) -> Result<bool, StorageError> {
        // Only these kinds become redundant: the replica usually fetches their batches again.
        let marker = match stray.truncation {
            Some(reason @ (Truncation::Unconfirmed | Truncation::Unapplied)) => reason.marker_name(),
            None if self.disk.exists(&stray.path.join(REPLACED_MARKER)) => REPLACED_MARKER,
            _ => return Ok(false),
        };
        if self.copies.lock().different.contains(&stray.path) {
            return Ok(false);
        }

        // The operator may be removing the copy, so a failed read is not a directory failure.
        let unreadable = |error| StorageError::io("read", &stray.path, error);
        let marker = self.disk.read(&stray.path.join(marker)).map_err(unreadable)?;
        let marker = String::from_utf8_lossy(&marker);
        let number = |key: &str| marker.lines().find_map(|line| line.strip_prefix(key)?.parse::<i64>().ok());
        let is_committed = number("log.end.offset=").is_some_and(|end| end <= log.high_watermark());
        let topic_id = topic_id_in(&self.disk, &stray.path);
        // The comparison waits until the replica has committed the copy's whole range. An incomplete copy, or one of
        // another topic, stays. A zero id means that the copy's topic is unknown.
        if !is_committed || number("omitted.bytes=") != Some(0) || topic_id != log.topic_id() && !topic_id.is_zero() {
            return Ok(false);
        }

        for file in self.disk.list(&stray.path).map_err(unreadable)?.iter().filter(|entry| entry.name.ends_with(".log"))
        {
            if !self.is_in_log(&stray.path.join(&file.name), log)? {
                self.copies.lock().different.insert(stray.path.clone());
                return Ok(false);
            }
        }

        // The copy is durable, so the batches in the log must be durable before it is removed.
        log.sync()?;
        self.remove_copy(&stray.path, &stray.partition)?;
        tracing::info!(copy = %stray.path.display(), "removed a copy of batches that the replica has again");
        Ok(true)
    }

    /// Removes a copy in this directory. The removal is atomic, because startup completes it after a crash.
    pub fn remove_copy(&self, path: &Path, partition: &TopicPartition) -> Result<(), StorageError> {
        debug_assert_eq!(path.parent(), Some(self.path.as_path()));
        let failed = |error| StorageError::io("remove", path, error);
        // Startup removes any directory that has the name of a deleted partition. The random id makes that name unique.
        let id = Uuid::from_bytes(runtime::random_bytes());
        let deleted = self.path.join(names::deleted_directory(partition, id));

        self.disk.rename(path, &deleted).map_err(failed)?;
        self.disk.sync_dir(&self.path).map_err(failed)?;
        self.disk.remove_dir_all(&deleted).map_err(failed)
    }

    /// Returns true if the log has all intact batches of this file.
    fn is_in_log(&self, path: &Path, log: &Log) -> Result<bool, StorageError> {
        let unreadable = |error| StorageError::io("read", path, error);
        let mut file = BatchFile::open(&self.disk, path).map_err(unreadable)?;
        loop {
            let position = file.position();
            let Some(found) = file.next_found().map_err(unreadable)? else { return Ok(true) };
            if let Found::Batch { bytes, .. } = found
                && let Ok(batch) = BatchView::parse_stored(&bytes)
                && batch.crc_is_valid()
            {
                if !has_batch(log, &batch)? {
                    return Ok(false);
                }
            } else {
                // The length of a corrupt batch may be wrong too.
                let Some(next) = file.find_intact(position + 1).map_err(unreadable)? else { return Ok(true) };
                file.seek(next);
            }
        }
    }

    /// Writes a copy within the directory's size limit. Returns its path, and the number of bytes that did not fit.
    pub(super) fn write_copy(
        &self,
        source: CopySource<'_>,
        reason: Truncation,
    ) -> Result<(PathBuf, u64), StorageError> {
        let max_bytes = None;
        self.write_copy_within(source, reason, max_bytes)
    }

    /// Writes a copy, and returns its path and the number of bytes that did not fit. If `max_bytes` is set, it
    /// overrides the directory's size limit for copies.
    fn write_copy_within(
        &self,
        source: CopySource<'_>,
        reason: Truncation,
        max_bytes: Option<u64>,
    ) -> Result<(PathBuf, u64), StorageError> {
        let CopySource { partition, topic_id, epoch, offsets: Range { start: from, end }, high_watermark, each_slice } =
            source;
        // This fails if the log directory is offline.
        self.health.check()?;
        let mut budget = self.copies.lock();
        let mut left = max_bytes.map_or_else(|| self.copy_allowance(&mut budget, reason), Ok)?;

        // The id depends only on what is copied and why, so a retry gets the same name. If no byte fits, the copy has
        // only a marker, and the zero id makes all such copies of a partition share one directory.
        let id_input = format!("{topic_id} {from} {epoch}");
        let id = u128::from(crc_fast::crc32_iscsi(id_input.as_bytes())) << 96 | (reason as u128) << 64 | end as u128;
        let id = if left == 0 { Uuid::ZERO } else { Uuid::from_bytes(id.to_be_bytes()) };
        let path = self.path.join(names::stray_directory(partition, id));
        // The copy at this path may change, so an earlier comparison with the log is void.
        budget.different.remove(&path);
        // Unlike `StorageError::io`, this also takes the log directory offline, unless the disk is only full.
        let failed = |error| self.failed("write", &path, error);
        self.disk.create_dir_all(&path).map_err(failed)?;

        let mut kept = 0;
        let mut omitted = 0;
        // `each_slice` calls this with the part of each segment file that has the records, and the offset that names
        // the file.
        each_slice(&mut |base_offset, slice| {
            let name = names::file_name(base_offset, names::LOG);
            let copied = self.copy_slice(&slice, left, &path.join(name)).map_err(failed)?;
            kept += copied;
            omitted += u64::from(slice.length).saturating_sub(copied);
            // Once a batch is omitted, all later ones are too, so that the copy has no hole.
            left = if omitted == 0 { left.saturating_sub(copied) } else { 0 };
            Ok(())
        })?;
        budget.used += kept + OVERHEAD;

        // A failover can split a transaction, so that the cluster keeps only a part of it. A copy that starts with such
        // a transaction later gets the file `SavedCopy::SPLIT`, which earlier versions did not always create.
        // `marks.split` tells `vltava log resend` that it can rely on the absence of that file.
        let marker = format!(
            "time.ms={}\ntruncated.to={from}\nlog.end.offset={end}\nhigh.watermark={high_watermark}\n\
             kept.bytes={kept}\nomitted.bytes={omitted}\nmarks.split=true\n",
            self.clock.now_ms()
        );
        let metadata = partition_metadata::encode(topic_id);
        self.disk.write_durably(&path.join(names::PARTITION_METADATA), &metadata).map_err(failed)?;
        self.disk.write_durably(&path.join(reason.marker_name()), marker.as_bytes()).map_err(failed)?;
        self.health.strays_added.fetch_add(1, Ordering::Release);
        self.disk.sync_dir(&self.path).map_err(failed)?;
        Ok((path, omitted))
    }

    /// Returns how many bytes a new copy may take.
    /// Half of the limit is reserved for committed records. A copy takes at most half of the free disk space.
    fn copy_allowance(&self, budget: &mut CopyBudget, reason: Truncation) -> Result<u64, StorageError> {
        let now = self.clock.monotonic();
        if now >= budget.measure_at {
            let copies = self.strays()?.into_iter().filter(|stray| stray.truncation.is_some());
            budget.used = copies.map(|copy| copy.bytes + OVERHEAD).sum();
            budget.measure_at = now + MEASURE_INTERVAL;
        }
        let limit = if reason == Truncation::Committed { budget.limit } else { budget.limit / 2 };
        Ok(limit.saturating_sub(budget.used).min(self.max_copy_bytes()))
    }

    fn max_copy_bytes(&self) -> u64 {
        self.free_space().map_or(u64::MAX, |space| space.available / 2)
    }

    /// Copies the whole batches that fit into `max_bytes`, unless an earlier attempt already did. Returns the size of
    /// the file.
    fn copy_slice(&self, slice: &FileSlice, max_bytes: u64, path: &Path) -> io::Result<u64> {
        if self.disk.exists(path) {
            return self.disk.open(path, Open::Read)?.len();
        }
        let mut length = u64::from(slice.length);
        // Only the batches that end within the limit count.
        if length > max_bytes {
            let mut headers = Headers::new(slice.file.clone(), slice.position, slice.position + max_bytes);
            length = 0;
            while let Step::Batch(_, header) = headers.next()? {
                length += header.size() as u64;
            }
        }
        if length == 0 {
            return Ok(0);
        }

        let temporary = path.with_extension("tmp");
        let file = self.disk.open(&temporary, Open::Create)?;
        let mut buffer = Vec::new();
        for position in (0..length).step_by(CHUNK as usize) {
            buffer.resize(CHUNK.min(length - position) as usize, 0);
            let read = slice.file.read_at(&mut buffer, slice.position + position)?;
            file.write_all_at(&[IoSlice::new(&buffer[..read])], position)?;
        }
        file.set_len(length)?;
        // `planted` is a deliberate bug that only tests turn on.
        if !canary::planted("truncated-copy-skips-fsync") {
            file.sync_data()?;
        }
        self.disk.rename(&temporary, path).map(|()| length)
    }
}

/// Returns the total size of the batches in `slice` that start before `end`. Corrupt bytes are included.
fn length_before(slice: &FileSlice, end: Offset) -> io::Result<u32> {
    let mut headers = Headers::new(slice.file.clone(), slice.position, slice.position + u64::from(slice.length));
    let mut length = 0;
    while let Step::Batch(_, header) = headers.next()? {
        if header.base_offset() >= end {
            return Ok(length);
        }
        length += header.size() as u32;
    }
    Ok(slice.length)
}

/// Returns true if the log has committed this batch. The leader epoch may differ, because a producer may have resent
/// the batch.
fn has_batch(log: &Log, batch: &BatchView<'_>) -> Result<bool, StorageError> {
    let offset = batch.last_offset();
    if !(log.local_start_offset()..log.high_watermark()).contains(&offset) {
        return Ok(false);
    }

    // With these arguments, the read returns only the batch at the offset.
    let max_bytes = 1;
    let min_one_batch = true;
    let slice = log.read(offset, max_bytes, min_one_batch, Isolation::HighWatermark)?.slice;
    let bytes =
        slice.map(|slice| slice.read()).transpose().map_err(|error| StorageError::io("read", &log.path(), error))?;
    let found = bytes.as_ref().and_then(|bytes| BatchView::parse_stored(bytes).ok());

    // A missing batch counts as different: the gap may come from compaction, but also from recovery.
    Ok(found.is_some_and(|found| {
        found.base_offset() == batch.base_offset() && found.crc() == batch.crc() && found.body() == batch.body()
    }))
}
