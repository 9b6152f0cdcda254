//! One segment: a file of batches and its indexes.
//!
//! The active segment keeps its two indexes in memory and appends them to their files on request. A closed segment
//! reads them from the files. Files are opened on first use and can be closed again.

mod aborted;
mod aborted_checksum;
mod checked;
mod cleaned;
mod health;
mod index_files;
mod lookup;
mod memory_index;
mod partition_directory;
mod run_journal;
mod scan;
mod slowness;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use batch::Header;
use parking_lot::{Mutex, RwLock};
use runtime::{Descriptors, File, Open};
use types::{NO_TIMESTAMP, Offset, TimestampMs};

pub(crate) use checked::FileVersion;
pub(crate) use cleaned::{CleanedSegment, FinishedSegment};
pub(crate) use health::Health;
pub use health::SpaceLevel;
pub(crate) use memory_index::MemoryIndex;
pub(crate) use partition_directory::PartitionDirectory;
pub(crate) use scan::{Headers, Step, WholeBatches, Window};
pub(crate) use slowness::Delay;

use crate::error::StorageError;
use crate::format::index::{self, IndexEntry, OffsetEntry, TimeEntry};
use crate::format::txn_index::{self, AbortedTransaction};
use crate::names;

/// The files of a segment. The `.log` file is removed first, so the leftovers of an interrupted removal belong to no
/// segment.
const ALL_FILES: [&str; 5] = [names::LOG, names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::SNAPSHOT];

/// A segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    pub(crate) base_offset: Offset,
    dir: Arc<PartitionDirectory>,
    /// Bytes of whole batches.
    size: AtomicU64,
    parts: RwLock<Parts>,
    /// Held while index entries are written or evicted.
    index_files: Mutex<()>,
    /// The range in which a read has recently checked the batch headers.
    pub(crate) checked: checked::Checked,
}

/// The segment's open file and cached state.
#[derive(Debug, Default)]
struct Parts {
    file: Option<File>,
    /// The indexes, while they are in memory. That is the case for the active segment.
    index: Option<Box<MemoryIndex>>,
    /// The last entry of the time index, cached while the indexes are not in memory.
    largest: Option<TimeEntry>,
    /// The aborted transactions that end in the segment, once they are loaded.
    aborted: Option<Arc<Vec<AbortedTransaction>>>,
    /// The index files were written but not fsynced.
    indexes_unsynced: bool,
    /// The transaction index was written but not fsynced.
    aborted_unsynced: bool,
    /// The transaction index lacks entries, because the disk was full.
    aborted_unwritten: bool,
    /// The files are renamed to `.deleted`, or removed.
    deleted: bool,
}

impl Parts {
    fn memory(&self) -> usize {
        self.index.as_ref().map_or(0, |index| index.bytes())
            + self.aborted.as_ref().map_or(0, |entries| entries.capacity() * size_of::<AbortedTransaction>())
    }

    /// The current name of a file. The caller holds the lock while it opens the file, so that the name stays valid.
    fn name(&self, base_offset: Offset, kind: &str) -> String {
        let name = names::file_name(base_offset, kind);
        if self.deleted { name + names::DELETED } else { name }
    }
}

impl Segment {
    pub(crate) fn new(dir: Arc<PartitionDirectory>, base_offset: Offset, size: u64) -> Segment {
        // An earlier process may have crashed before it fsynced these files.
        let parts = Parts { indexes_unsynced: true, aborted_unsynced: true, ..Parts::default() };
        Segment {
            base_offset,
            dir,
            size: AtomicU64::new(size),
            parts: RwLock::new(parts),
            index_files: Mutex::new(()),
            checked: checked::Checked::default(),
        }
    }

    /// Creates the file of a new segment. A file left by an interrupted attempt holds no acknowledged records.
    pub(crate) fn create(dir: Arc<PartitionDirectory>, base_offset: Offset) -> Result<Segment, StorageError> {
        let segment = Segment::new(dir, base_offset, 0);
        let name = segment.name(names::LOG);
        let file = segment.dir.open(&name, Open::Create)?;
        let failed = |error| segment.dir.failed("truncate", &segment.dir.file(&name), error);
        // Skip an empty file: after a truncation to zero, ext4 flushes the whole file when it is closed.
        if !file.is_empty().map_err(failed)? {
            file.set_len(0).map_err(failed)?;
        }
        for kind in [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX] {
            segment.dir.remove(&segment.name(kind))?;
        }
        *segment.parts.write() =
            Parts { file: Some(file), index: Some(Box::default()), aborted: Some(Arc::default()), ..Parts::default() };
        Ok(segment)
    }

    pub(crate) fn name(&self, kind: &str) -> String {
        names::file_name(self.base_offset, kind)
    }

    pub(crate) fn size(&self) -> u64 {
        self.size.load(Ordering::Acquire)
    }

    pub(crate) fn set_size(&self, size: u64) {
        self.size.store(size, Ordering::Release);
    }

    /// The `.log` file. A closed segment keeps it open only while file descriptors are plentiful.
    pub(crate) fn file(&self) -> Result<File, StorageError> {
        if let Some(file) = &self.parts.read().file {
            return Ok(file.clone());
        }

        let mut parts = self.parts.write();
        // Another thread may have opened the file between the two locks.
        if let Some(file) = &parts.file {
            return Ok(file.clone());
        }
        let name = parts.name(self.base_offset, names::LOG);
        let Some(file) = self.dir.open_if_exists(&name, Open::ReadWrite)? else {
            // The reader has outlasted `file.delete.delay.ms`. That is not a disk failure.
            if parts.deleted || self.dir.is_deleted() {
                return Err(StorageError::Deleted { partition: self.dir.partition.to_string() });
            }
            // A single removed file is not a disk failure. A node cannot run without its metadata log, however.
            if *self.dir.partition.topic != *types::CLUSTER_METADATA && self.dir.disk.exists(&self.dir.path()) {
                return Err(self.corrupt(0, "the file is missing".to_owned()));
            }
            // `failed` takes the log directory offline.
            return Err(self.dir.failed("open", &self.dir.file(&name), std::io::ErrorKind::NotFound.into()));
        };

        // Only the active segment has its index in memory.
        if parts.index.is_some() || self.dir.disk.descriptors() == Descriptors::Plenty {
            parts.file = Some(file.clone());
        }
        Ok(file)
    }

    /// Like [`Segment::file`], for a fetch response, which a slow client can keep open indefinitely.
    pub(crate) fn file_to_send(&self) -> Result<File, StorageError> {
        if let Some(file) = &self.parts.read().file {
            return Ok(file.clone());
        }
        // Do not open another file when nearly all file descriptors are in use.
        self.dir.check_descriptors(Descriptors::Exhausted)?;
        self.file()
    }

    /// The file, if it is open and no thread holds the lock. With `committed_from`, it must also be known that no
    /// aborted transaction ends at or after that offset.
    #[inline]
    pub(crate) fn file_if_ready(&self, committed_from: Option<Offset>) -> Option<File> {
        let parts = self.parts.try_read()?;
        match committed_from {
            Some(from) if parts.aborted.as_ref()?.last().is_some_and(|entry| entry.last_offset >= from) => None,
            _ => parts.file.clone(),
        }
    }

    /// Closes the file until its next use. The active segment keeps its file open.
    pub(crate) fn release(&self) {
        let mut parts = self.parts.write();
        if parts.index.is_none() {
            // Entries that a full disk kept out of the file exist only in memory, so they must stay.
            let aborted = if parts.aborted_unwritten { None } else { parts.aborted.take() };
            let file = parts.file.take();
            // Close the file and free the entries after the lock is released.
            drop(parts);
            drop((file, aborted));
        }
    }

    /// Drops the open file and the cached state, after the files were moved and fsynced.
    pub(crate) fn reset_cached_state(&self) {
        let mut parts = self.parts.write();
        let largest = parts.index.as_ref().map_or(parts.largest, |index| index.largest);
        let kept = Parts { largest, deleted: parts.deleted, ..Parts::default() };
        let former = std::mem::replace(&mut *parts, kept);
        // Close the file and free the memory after the lock is released.
        drop(parts);
        drop(former);
    }

    /// Converts an I/O error on this segment's `.log` file.
    pub(crate) fn failed(&self, operation: &'static str, error: std::io::Error) -> StorageError {
        self.dir.failed(operation, &self.dir.file(&self.name(names::LOG)), error)
    }

    /// Builds the error for corruption in the `.log` file.
    pub(crate) fn corrupt(&self, position: u64, reason: String) -> StorageError {
        StorageError::Corrupt { path: self.dir.file(&self.name(names::LOG)), position, reason }
    }

    /// Loads the offset index and the time index into memory, which makes this segment writable: an append adds its
    /// entries there. A missing file counts as empty.
    pub(crate) fn load_index(&self) -> Result<(), StorageError> {
        let mut parts = self.parts.write();
        if parts.index.is_some() {
            return Ok(());
        }
        let read = |kind: &str| -> Result<Vec<u8>, StorageError> {
            Ok(self.dir.read_if_exists(&self.name(kind))?.unwrap_or_default())
        };

        let size = self.size();
        let offset_bytes = read(names::OFFSET_INDEX)?;
        let time_bytes = read(names::TIME_INDEX)?;
        // Decoding stops at the first entry that is out of order, and entries that point beyond the batches are
        // dropped too. The files are intact if no bytes were dropped, and recovery trusts them only then.
        let mut offsets: Vec<OffsetEntry> = index::decode(&offset_bytes);
        offsets.retain(|entry| u64::from(entry.position) < size);
        let times: Vec<TimeEntry> = index::decode(&time_bytes);
        let intact = offsets.len() * OffsetEntry::LENGTH == offset_bytes.len()
            && times.len() * TimeEntry::LENGTH == time_bytes.len();

        // The index is sparse, and the bytes since its last entry decide when the next one is due. The `_written`
        // counts are the entries that the files already have, so that only later ones are appended.
        let unindexed = size - offsets.last().map_or(0, |entry| u64::from(entry.position));
        let offsets_written = offsets.len();
        let times_written = times.len();
        let largest = times.last().copied();
        parts.index = Some(Box::new(MemoryIndex {
            offsets,
            times,
            largest,
            unindexed,
            offsets_written,
            times_written,
            intact,
            ..MemoryIndex::default()
        }));
        Ok(())
    }

    /// Rewrites the index files from an index that was built by scanning the whole segment.
    pub(crate) fn replace_index(&self, mut index: MemoryIndex) -> Result<(), StorageError> {
        index.offsets_written = 0;
        index.times_written = 0;
        self.extend_index(index)
    }

    /// Takes an index that has grown since it was loaded, and appends its new entries to the files.
    pub(crate) fn extend_index(&self, index: MemoryIndex) -> Result<(), StorageError> {
        {
            let mut parts = self.parts.write();
            parts.index = Some(Box::new(index));
            parts.largest = None;
        }
        self.close_index()
    }

    /// Drops the indexes from memory. Their files must be up to date.
    pub(crate) fn unload_index(&self) {
        self.parts.write().index = None;
    }

    /// Runs `work` on the in-memory indexes, if they are loaded.
    pub(crate) fn with_index<T>(&self, work: impl FnOnce(&mut MemoryIndex) -> T) -> Option<T> {
        self.parts.write().index.as_deref_mut().map(work)
    }

    /// Indexes batches by their positions. Returns the entry counts and [`Segment::index_memory`].
    /// The counts, of the offset index and the time index, are `None` if the indexes are not in memory.
    pub(crate) fn index_batches<'a>(
        &self,
        batches: impl Iterator<Item = (u64, &'a Header)>,
        interval: u32,
    ) -> (Option<(usize, usize)>, usize) {
        let mut parts = self.parts.write();
        let counts = parts.index.as_deref_mut().map(|index| {
            batches.for_each(|(position, header)| index.add(self.base_offset, position, header, interval));
            index.entry_counts()
        });
        (counts, parts.memory())
    }

    /// The memory usage of the indexes in bytes, including the transaction index.
    pub(crate) fn index_memory(&self) -> usize {
        self.parts.read().memory()
    }

    /// Completes the index files, and drops the indexes from memory.
    pub(crate) fn close_index(&self) -> Result<(), StorageError> {
        self.with_index(MemoryIndex::add_largest);
        self.write_index()?;
        let _writing = self.index_files.lock();
        let mut parts = self.parts.write();
        if let Some(index) = parts.index.take() {
            parts.largest = index.largest;
        }
        Ok(())
    }

    /// The position of a batch that is at or before the one with this offset.
    pub(crate) fn position_before(&self, offset: Offset) -> Result<u64, StorageError> {
        let relative = offset - self.base_offset;
        let is_before = |entry: &OffsetEntry| i64::from(entry.relative_offset) <= relative;
        let entry = self.search(names::OFFSET_INDEX, |index| (&index.offsets, index.offsets_evicted), is_before)?;
        Ok(entry.map_or(0, |entry| u64::from(entry.position)))
    }

    /// The position of an indexed batch that is at or before this position.
    pub(crate) fn indexed_position(&self, position: u64) -> Result<u64, StorageError> {
        let is_before = |entry: &OffsetEntry| u64::from(entry.position) <= position;
        let entry = self.search(names::OFFSET_INDEX, |index| (&index.offsets, index.offsets_evicted), is_before)?;
        Ok(entry.map_or(0, |entry| u64::from(entry.position)))
    }

    /// Returns an offset such that all earlier records are older than `timestamp`.
    pub(crate) fn offset_before(&self, timestamp: TimestampMs) -> Result<Offset, StorageError> {
        let is_before = |entry: &TimeEntry| entry.timestamp <= timestamp;
        let entry = self.search(names::TIME_INDEX, |index| (&index.times, index.times_evicted), is_before)?;
        Ok(entry.map_or(self.base_offset, |entry| self.base_offset + i64::from(entry.relative_offset)))
    }

    /// The last entry of an index for which `is_before` holds. `entries` returns the entries in memory, and the number
    /// of earlier ones that are only in the file. The file is searched if the result may be there.
    fn search<E: IndexEntry>(
        &self,
        kind: &str,
        entries: impl Fn(&MemoryIndex) -> (&Vec<E>, usize),
        is_before: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        let parts = self.parts.read();
        if let Some(index) = &parts.index {
            let (entries, evicted) = entries(index);
            let found = lookup::last_in_memory(entries, &is_before);
            if found.is_some() || evicted == 0 {
                return Ok(found);
            }
        }
        let name = parts.name(self.base_offset, kind);
        let Some(file) = self.dir.open_if_exists(&name, Open::Read)? else { return Ok(None) };
        drop(parts);
        match lookup::last_in_file(&file, is_before) {
            // A truncation has shortened the file. The start of the segment is always a valid result.
            Err(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => Ok(None),
            found => found.map_err(|error| self.dir.failed("read", &self.dir.file(&name), error)),
        }
    }

    /// The sizes of the offset index and the time index, in bytes.
    pub(crate) fn index_bytes(&self) -> Result<(u64, u64), StorageError> {
        let parts = self.parts.read();
        if let Some(index) = &parts.index {
            let (offsets, times) = index.entry_counts();
            return Ok(((offsets * OffsetEntry::LENGTH) as u64, (times * TimeEntry::LENGTH) as u64));
        }
        let length = |kind: &str| -> Result<u64, StorageError> {
            let name = parts.name(self.base_offset, kind);
            let Some(file) = self.dir.open_if_exists(&name, Open::Read)? else { return Ok(0) };
            file.len().map_err(|error| self.dir.failed("read", &self.dir.file(&name), error))
        };
        Ok((length(names::OFFSET_INDEX)?, length(names::TIME_INDEX)?))
    }

    /// The highest timestamp and the last offset of its batch, or `None` if no batch has a timestamp.
    pub(crate) fn largest_timestamp(&self) -> Result<Option<(TimestampMs, Offset)>, StorageError> {
        let absolute = |entry: TimeEntry| (entry.timestamp, self.base_offset + i64::from(entry.relative_offset));
        let mut parts = self.parts.write();
        if let Some(index) = &parts.index {
            return Ok(index.largest.map(absolute));
        }
        if let Some(largest) = parts.largest {
            return Ok(Some(absolute(largest)));
        }
        let name = parts.name(self.base_offset, names::TIME_INDEX);
        let Some(file) = self.dir.open_if_exists(&name, Open::Read)? else { return Ok(None) };
        let last = lookup::last_of_file::<TimeEntry>(&file)
            .map_err(|error| self.dir.failed("read", &self.dir.file(&name), error))?;
        parts.largest = last;
        Ok(last.map(absolute))
    }

    /// The time from which retention and the compaction lag count: the largest timestamp, or the file's modification time
    /// if no record has a timestamp.
    pub(crate) fn newest_ms(&self) -> Result<Option<TimestampMs>, StorageError> {
        match self.largest_timestamp()? {
            Some((timestamp, _)) => Ok(Some(timestamp)),
            None => self.file()?.modified_ms().map_err(|error| self.failed("read", error)),
        }
    }

    /// Truncates the segment at `offset`. `position` is the start of the batch with that offset.
    pub(crate) fn truncate(&self, offset: Offset, position: u64) -> Result<(), StorageError> {
        let file = self.file()?;
        file.set_len(position).map_err(|error| self.failed("truncate", error))?;
        self.set_size(position);
        self.load_index()?;

        let relative = u32::try_from(offset - self.base_offset).unwrap_or(0);
        let largest = {
            let mut parts = self.parts.write();
            let Some(index) = parts.index.as_deref_mut() else { return Ok(()) };
            // The new end may be among the entries that were evicted from memory, so read them back first.
            self.restore_index(index)?;
            index.truncate(relative, position);
            index.offsets_written = index.offsets_written.min(index.offsets.len());
            index.times_written = index.times_written.min(index.times.len());
            index.largest
        };

        // A batch after the last remaining entry may have a higher timestamp, so read those headers.
        let from = self.position_before(
            largest.map_or(self.base_offset, |entry| self.base_offset + i64::from(entry.relative_offset)),
        )?;
        let mut headers = Headers::new(file, from, position);
        while let Step::Batch(_, header) = headers.next().map_err(|error| self.failed("read", error))? {
            self.with_index(|index| {
                if header.max_timestamp() > index.largest.map_or(NO_TIMESTAMP, |largest| largest.timestamp) {
                    let relative_offset = (header.last_offset() - self.base_offset) as u32;
                    index.largest = Some(TimeEntry { timestamp: header.max_timestamp(), relative_offset });
                }
            });
        }
        self.truncate_index_files(offset)
    }

    /// Truncates the index files to the remaining entries. This writes nothing, so it needs no disk space.
    fn truncate_index_files(&self, offset: Offset) -> Result<(), StorageError> {
        let aborted = self.aborted()?;
        let kept = aborted.partition_point(|transaction| transaction.last_offset < offset);
        // Keep the aborted transactions until the truncation of their batches is durable. Recovery trusts the index
        // below the recovery point.
        if kept < aborted.len() {
            // The checksum file covers the entries of the transaction index, so it would not match the shorter one.
            self.dir.remove(&self.name(names::TXN_CHECKSUM))?;
            self.sync()?;
        }

        let (offsets, times) =
            self.with_index(|index| (index.offsets_written, index.times_written)).unwrap_or_default();
        for (kind, length) in [
            (names::OFFSET_INDEX, offsets * OffsetEntry::LENGTH),
            (names::TIME_INDEX, times * TimeEntry::LENGTH),
            (names::TXN_INDEX, kept * txn_index::ENTRY_LENGTH),
        ] {
            let name = self.name(kind);
            let path = self.dir.file(&name);
            let truncate = || match self.dir.disk.open(&path, Open::ReadWrite) {
                // Fsync, or recovery could apply entries that reappear after a crash to the batches appended later.
                Ok(file) if file.len()? > length as u64 => file.set_len(length as u64).and_then(|()| file.sync_data()),
                Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
                _ => Ok(()),
            };
            truncate().map_err(|error| self.dir.failed("truncate", &path, error))?;
        }
        let mut parts = self.parts.write();
        parts.aborted = Some(aborted[..kept].to_vec().into());
        parts.aborted_unsynced = true;
        Ok(())
    }

    /// Returns the content of an index file, if it exists. An index that is in memory is encoded from there.
    pub(crate) fn read_index_file(&self, kind: &str) -> Result<Option<Vec<u8>>, StorageError> {
        let parts = self.parts.read();
        match (&parts.index, kind) {
            (Some(index), names::OFFSET_INDEX) => {
                return Ok(Some(index::encode(&self.all_entries(kind, &index.offsets, index.offsets_evicted)?)));
            }
            (Some(index), names::TIME_INDEX) => {
                return Ok(Some(index::encode(&self.all_entries(kind, &index.times, index.times_evicted)?)));
            }
            (_, names::TXN_INDEX) if parts.aborted_unwritten => {
                return Ok(parts.aborted.as_ref().map(|aborted| txn_index::encode(aborted)));
            }
            _ => {}
        }
        self.dir.read_if_exists(&parts.name(self.base_offset, kind))
    }

    /// Renames the files so that the next start removes them, and returns the new names. Reads in progress are not
    /// affected. The producer snapshot at the base offset is included unless `keeps_snapshot` is set.
    pub(crate) fn mark_deleted(&self, keeps_snapshot: bool) -> Result<Vec<String>, StorageError> {
        let mut parts = self.parts.write();
        parts.deleted = true;
        // The checksum of the transaction index has no readers, so it is removed at once.
        self.dir.remove(&self.name(names::TXN_CHECKSUM))?;
        let mut marked = Vec::new();
        for kind in ALL_FILES.into_iter().filter(|&kind| kind != names::SNAPSHOT || !keeps_snapshot) {
            let name = self.name(kind);
            let target = format!("{name}{}", names::DELETED);
            match self.dir.rename(&name, &target) {
                Ok(true) => marked.push(target),
                // The segment has no such file.
                Ok(false) => {}
                // On a full disk even a rename can fail. Remove the file now to free space, although readers lose it
                // early.
                Err(StorageError::DiskFull { .. }) => self.dir.remove(&name)?,
                Err(error) => return Err(error),
            }
        }
        Ok(marked)
    }

    /// Removes the files immediately. Readers that have one open are not affected.
    pub(crate) fn remove_files(&self) -> Result<(), StorageError> {
        let mut parts = self.parts.write();
        parts.deleted = true;
        self.dir.remove(&self.name(names::TXN_CHECKSUM))?;
        ALL_FILES.into_iter().try_for_each(|kind| self.dir.remove(&self.name(kind)))
    }

    /// Fsyncs the files that recovery trusts: the transaction index, the offset index and the time index.
    pub(crate) fn sync_index_files(&self) -> Result<(), StorageError> {
        self.sync_aborted()?;
        // Clear the flag first, so that a write during the fsync sets it again. A failure restores it.
        if std::mem::take(&mut self.parts.write().indexes_unsynced) {
            let synced = [names::OFFSET_INDEX, names::TIME_INDEX]
                .iter()
                .try_for_each(|kind| self.dir.sync_file(&self.name(kind)));
            synced.inspect_err(|_| self.parts.write().indexes_unsynced = true)?;
        }
        Ok(())
    }

    /// Fsyncs the aborted transactions if they have changed.
    pub(crate) fn sync_aborted(&self) -> Result<(), StorageError> {
        if std::mem::take(&mut self.parts.write().aborted_unsynced) {
            // Take the entries before the fsync, so that the checksum covers only flushed ones. A failure restores the
            // flag.
            let flushed = self.unsynced_aborted().inspect_err(|_| self.parts.write().aborted_unsynced = true)?;
            // Entries that a full disk has kept out of the file are written first.
            let synced = self.write_missing_aborted().and_then(|()| self.dir.sync_file(&self.name(names::TXN_INDEX)));
            synced.inspect_err(|_| self.parts.write().aborted_unsynced = true)?;
            self.write_aborted_checksum(&flushed)?;
        }
        Ok(())
    }

    /// Fsyncs the `.log` file.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        match self.file() {
            // A removed file has nothing to fsync, and is not a disk failure. Reads and the background scan report it.
            Err(StorageError::Corrupt { .. }) => Ok(()),
            file => file?.sync_data().map_err(|error| self.failed("sync", error)),
        }
    }
}
