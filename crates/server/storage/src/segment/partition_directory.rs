//! The partition directory of a log. It can be renamed or moved to another log directory.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use parking_lot::{Mutex, RwLock};
use runtime::{Descriptors, Disk, Entry, File, Open};
use types::{TopicPartition, Uuid, canary};

use super::{Health, SpaceLevel};
use crate::error::{StorageError, is_full};
use crate::format::{partition_metadata, run_file};
use crate::names;

/// The directory of one partition. Each operation that opens, replaces or removes a file holds the lock on the
/// directory's location, so a move to another log directory happens entirely before or after it.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct PartitionDirectory {
    /// The health in `location` until the log moves. Appends read it without a lock.
    /// A `Health` is the state that all logs of a log directory share, such as whether it is offline.
    first_health: Arc<Health>,
    has_moved: AtomicBool,
    pub(crate) partition: TopicPartition,
    pub(crate) disk: Disk,
    /// The base offset of the first segment that `vltava-run` lists for the log; `i64::MAX` if it lists none.
    /// That file of the log directory lets the next startup detect missing segments.
    pub(crate) first_recorded: AtomicI64,
    /// The highest base offset that the first segment can have, unless a file is lost.
    pub(crate) max_first_segment: AtomicI64,
    /// `vltava-run` lists closed segments in a line that a power failure could still undo.
    pub(crate) has_unsynced_line: AtomicBool,
    location: RwLock<Location>,
    /// Held during a directory fsync, so that a caller that finds nothing to fsync knows that the previous fsync has
    /// finished.
    directory_sync: Mutex<()>,
    /// Directory entries have changed since the last fsync. Set after the change, so that a concurrent fsync cannot
    /// clear it too early.
    entries_changed: AtomicBool,
    /// The topic id may be only in the page cache, because an earlier version did not fsync it at once.
    identity_changed: AtomicBool,
    /// The log is deleted.
    deleted: AtomicBool,
}

/// Where a partition's directory is, and the health of the log directory that contains it.
#[derive(Debug)]
struct Location {
    path: PathBuf,
    health: Arc<Health>,
}

impl PartitionDirectory {
    /// Does no I/O, and the directory need not exist yet. `health` is that of the log directory that contains `path`.
    pub(crate) fn new(disk: Disk, partition: TopicPartition, path: PathBuf, health: Arc<Health>) -> PartitionDirectory {
        PartitionDirectory {
            first_health: health.clone(),
            has_moved: AtomicBool::new(false),
            disk,
            partition,
            first_recorded: AtomicI64::new(i64::MAX),
            max_first_segment: AtomicI64::new(0),
            has_unsynced_line: AtomicBool::new(false),
            location: RwLock::new(Location { path, health }),
            directory_sync: Mutex::new(()),
            // An earlier process may have crashed before it fsynced its changes.
            entries_changed: AtomicBool::new(true),
            identity_changed: AtomicBool::new(true),
            deleted: AtomicBool::new(false),
        }
    }

    pub(crate) fn path(&self) -> PathBuf {
        self.location.read().path.clone()
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.location.read().path.join(name)
    }

    /// The health of the log directory that currently holds the log.
    pub(crate) fn health(&self) -> Arc<Health> {
        self.location.read().health.clone()
    }

    /// Runs `read` on the current health. Unless the log has moved, this takes no lock.
    #[inline]
    pub(crate) fn with_health<T>(&self, read: impl FnOnce(&Health) -> T) -> T {
        if self.has_moved.load(Ordering::Acquire) {
            read(&self.location.read().health)
        } else {
            read(&self.first_health)
        }
    }

    /// Fails if the log directory is offline.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        self.with_health(Health::check)
    }

    /// Fails if the log directory is offline, or if its free-space level has reached `rejected_at`.
    #[inline]
    pub(crate) fn check_space(&self, rejected_at: SpaceLevel) -> Result<(), StorageError> {
        let level = self.with_health(|health| health.check().map(|()| health.space_level()))?;
        if level < rejected_at { Ok(()) } else { Err(StorageError::NearlyFull { path: self.path() }) }
    }

    /// Fails if the process's file descriptor usage has reached `rejected_at`.
    pub(crate) fn check_descriptors(&self, rejected_at: Descriptors) -> Result<(), StorageError> {
        if self.disk.descriptors() < rejected_at { Ok(()) } else { Err(StorageError::TooManyFiles) }
    }

    /// Returns true if the log is in the log directory with this health.
    pub(crate) fn is_in(&self, health: &Arc<Health>) -> bool {
        Arc::ptr_eq(&self.location.read().health, health)
    }

    /// Converts an I/O error. Any error but a full disk takes the log directory offline.
    pub(crate) fn failed(&self, operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        self.failed_in(&self.location.read(), operation, path, source)
    }

    /// Like `failed`, for a caller that holds the lock on the location.
    fn failed_in(&self, location: &Location, operation: &'static str, path: &Path, source: io::Error) -> StorageError {
        // An operation on a deleted log finds its files missing. That is not a disk failure.
        if self.is_deleted() && source.kind() == io::ErrorKind::NotFound {
            return StorageError::Deleted { partition: self.partition.to_string() };
        }
        let error = StorageError::io(operation, path, source);
        if !matches!(error, StorageError::DiskFull { .. }) {
            location.health.fail(&error);
        }
        error
    }

    /// Runs an essential operation. If the disk is full, releases the log directory's reserve file and retries.
    /// That file occupies disk space only so that it can be freed for such operations.
    pub(crate) fn with_reserve_retry<T>(&self, work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        self.health().with_reserve_retry(is_full, work)
    }

    /// Runs `work` on the file with this name. The directory cannot move meanwhile.
    /// On a full disk, `work` runs once more after the reserve file is released.
    fn with_file<T>(
        &self,
        operation: &'static str,
        name: &str,
        work: impl Fn(&Disk, &Path) -> io::Result<T>,
    ) -> Result<T, StorageError> {
        let location = self.location.read();
        let path = location.path.join(name);
        let done = location.health.with_reserve_retry(is_full, || work(&self.disk, &path));
        done.map_err(|error| self.failed_in(&location, operation, &path, error))
    }

    /// Lists the directory's files.
    pub(crate) fn list(&self) -> Result<Vec<Entry>, StorageError> {
        let location = self.location.read();
        let entries =
            self.disk.list(&location.path).map_err(|error| self.failed_in(&location, "list", &location.path, error))?;
        Ok(entries.into_iter().filter(|entry| !entry.is_dir).collect())
    }

    pub(crate) fn open(&self, name: &str, mode: Open) -> Result<File, StorageError> {
        let file = self.with_file("open", name, |disk, path| disk.open(path, mode));
        if mode == Open::Create || mode == Open::CreateNew {
            self.entries_changed.store(true, Ordering::Release);
        }
        file
    }

    /// Opens a file that need not exist.
    pub(crate) fn open_if_exists(&self, name: &str, mode: Open) -> Result<Option<File>, StorageError> {
        // The call may wait for the disk, so this thread hands off its other tasks.
        Disk::block_in_place(|| self.with_file("open", name, |disk, path| if_exists(disk.open(path, mode))))
    }

    /// Reads a file that need not exist.
    pub(crate) fn read_if_exists(&self, name: &str) -> Result<Option<Vec<u8>>, StorageError> {
        Disk::block_in_place(|| self.with_file("read", name, |disk, path| if_exists(disk.read(path))))
    }

    /// Replaces a file atomically.
    /// With `durably`, the change is fsynced. Otherwise the next `sync_directory` fsyncs only the directory entry.
    pub(crate) fn write(&self, name: &str, content: &[u8], durably: bool) -> Result<(), StorageError> {
        if durably {
            return self.with_file("write", name, |disk, path| disk.write_durably(path, content));
        }
        let written =
            Disk::block_in_place(|| self.with_file("write", name, |disk, path| disk.write_replacing(path, content)));
        self.entries_changed.store(true, Ordering::Release);
        written
    }

    /// Writes the topic id of an existing directory durably.
    pub(crate) fn write_identity(&self, topic_id: Uuid) -> Result<(), StorageError> {
        self.write(names::PARTITION_METADATA, &partition_metadata::encode(topic_id), true)
    }

    /// Creates the directory with its topic id. Directory entries reach the disk in order, so a segment that is created
    /// afterwards never survives a power failure without the id.
    pub(crate) fn create_with_identity(&self, topic_id: Uuid) -> Result<(), StorageError> {
        let temporary = format!("{}{}", names::PARTITION_METADATA, names::TEMPORARY);
        let content = partition_metadata::encode(topic_id);
        // A canary is a deliberate bug that only tests enable. Otherwise the id is always fsynced.
        let is_synced = !canary::planted("log-adopted-by-name");
        self.make_directory()?;
        self.with_file("write", &temporary, |disk, path| {
            let file = disk.open(path, Open::Create)?;
            file.write_all_at(&[IoSlice::new(&content)], 0)?;
            if is_synced { file.sync_data() } else { Ok(()) }
        })?;
        self.identity_changed.store(!is_synced, Ordering::Release);

        // Nothing has changed since the first fsync, so a journaling file system needs one commit for both.
        self.sync_parent(&self.location.read())?;
        self.rename(&temporary, names::PARTITION_METADATA).map(drop)
    }

    /// Removes the segment list from `vltava-run` if `name` is a listed segment, so that the next startup does not
    /// report that segment as missing.
    fn record_removal(&self, name: &str) {
        if let Some((base_offset, names::LOG)) = names::parse_file_name(name)
            && base_offset >= self.first_recorded.load(Ordering::Relaxed)
        {
            self.record_segment_change();
        }
    }

    /// Call this before the first segment changes, so that the next startup does not mistake the change for a loss.
    pub(crate) fn record_first_segment(&self, base_offset: i64) {
        let before = self.max_first_segment.swap(base_offset, Ordering::Relaxed);
        // `vltava-run` has no line for the metadata log.
        if before != base_offset && *self.partition.topic != *types::CLUSTER_METADATA {
            self.record_segment_change();
        }
    }

    /// Durably marks the log's segment list in `vltava-run` as unknown, and records the highest base offset that the
    /// first segment can have.
    fn record_segment_change(&self) {
        let health = self.health();
        health.run.append(|| {
            self.first_recorded.store(i64::MAX, Ordering::Relaxed);
            run_file::encode_changing_segments(&self.partition, self.max_first_segment.load(Ordering::Relaxed))
        });
        health.run.sync();
    }

    /// Removes a file that need not exist.
    pub(crate) fn remove(&self, name: &str) -> Result<(), StorageError> {
        self.record_removal(name);
        if self.with_file("remove", name, |disk, path| if_exists(disk.remove_file(path)))?.is_some() {
            self.entries_changed.store(true, Ordering::Release);
        }
        Ok(())
    }

    /// Renames a file that need not exist. Returns true if it existed.
    pub(crate) fn rename(&self, from: &str, to: &str) -> Result<bool, StorageError> {
        self.record_removal(from);
        // A rename also removes any file that has the target name.
        self.record_removal(to);
        let renamed =
            self.with_file("rename", from, |disk, path| if_exists(disk.rename(path, &path.with_file_name(to))))?;
        if renamed.is_some() {
            self.entries_changed.store(true, Ordering::Release);
        }
        Ok(renamed.is_some())
    }

    /// Creates the directory and fsyncs its parent.
    pub(crate) fn create(&self) -> Result<(), StorageError> {
        self.make_directory()?;
        self.sync_parent(&self.location.read())
    }

    fn make_directory(&self) -> Result<(), StorageError> {
        let location = self.location.read();
        let Location { path, .. } = &*location;
        let created = location.health.with_reserve_retry(is_full, || self.disk.create_dir_all(path));
        created.map_err(|error| self.failed_in(&location, "create", path, error))
    }

    fn sync_parent(&self, location: &Location) -> Result<(), StorageError> {
        match location.path.parent() {
            Some(parent) => self.disk.sync_dir(parent).map_err(|error| self.failed_in(location, "sync", parent, error)),
            None => Ok(()),
        }
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.deleted.load(Ordering::Acquire)
    }

    /// Renames the directory and marks the log as deleted.
    pub(crate) fn rename_as_deleted(&self, name: &str) -> Result<PathBuf, StorageError> {
        let mut location = self.location.write();
        self.rename_in(&mut location, name)?;
        self.deleted.store(true, Ordering::Release);
        self.sync_parent(&location)?;
        Ok(location.path.clone())
    }

    /// Renames the directory to a stray directory.
    /// Such a directory is kept on the disk, but no partition uses it.
    pub(crate) fn rename_as_stray(&self) -> Result<PathBuf, StorageError> {
        let id = Uuid::from_bytes(runtime::random_bytes());
        let moved = self.rename_as_deleted(&names::stray_directory(&self.partition, id));
        // A change of this count makes the broker list the stray directories again.
        self.health().strays_added.fetch_add(1, Ordering::Release);
        moved
    }

    /// Renames the directory durably. A failed fsync takes the log directory offline, even on a full disk, because the
    /// name on disk is then unknown.
    pub(crate) fn rename_durably(&self, name: &str) -> Result<(), StorageError> {
        let mut location = self.location.write();
        self.rename_in(&mut location, name)?;
        self.sync_parent(&location).inspect_err(|error| location.health.fail(error))
    }

    /// Changes the name of a directory that has not been created yet.
    pub(crate) fn set_future_name(&self, name: &str) {
        let mut location = self.location.write();
        location.path.set_file_name(name);
    }

    fn rename_in(&self, location: &mut Location, name: &str) -> Result<(), StorageError> {
        let target = location.path.with_file_name(name);
        let renamed = location.health.with_reserve_retry(is_full, || self.disk.rename(&location.path, &target));
        renamed.map_err(|error| self.failed_in(location, "rename", &location.path, error))?;
        location.path = target;
        Ok(())
    }

    /// Switches to the location of `other`, which has the same files, all fsynced. Returns the previous location, for
    /// its removal.
    pub(crate) fn switch_to(&self, other: &PartitionDirectory) -> PartitionDirectory {
        let (path, health) = {
            let other = other.location.read();
            (other.path.clone(), other.health.clone())
        };
        // Each log directory counts its logs.
        health.add_log();
        let mut location = self.location.write();
        self.has_moved.store(true, Ordering::Release);
        let former = std::mem::replace(&mut *location, Location { path, health });
        former.health.remove_log();
        // All files in the new location are fsynced.
        self.entries_changed.store(false, Ordering::Release);
        self.identity_changed.store(false, Ordering::Release);
        drop(location);
        PartitionDirectory::new(self.disk.clone(), self.partition.clone(), former.path, former.health)
    }

    /// Fsyncs a file that need not exist.
    pub(crate) fn sync_file(&self, name: &str) -> Result<(), StorageError> {
        let sync =
            |disk: &Disk, path: &Path| if_exists(disk.open(path, Open::ReadWrite).and_then(|file| file.sync_data()));
        self.with_file("sync", name, sync).map(|_| ())
    }

    /// Returns true if [`PartitionDirectory::sync_directory`] has nothing to do or to wait for.
    pub(crate) fn is_directory_synced(&self) -> bool {
        // Another thread is in the middle of a directory fsync.
        let Some(_guard) = self.directory_sync.try_lock() else { return false };
        let flags = [&self.entries_changed, &self.identity_changed, &self.has_unsynced_line];
        !flags.iter().any(|flag| flag.load(Ordering::Acquire)) && self.check().is_ok()
    }

    /// Fsyncs the directory if its entries have changed. A failure is never retried, so it takes the log directory
    /// offline, even if the disk is only full.
    pub(crate) fn sync_directory(&self) -> Result<(), StorageError> {
        let _guard = self.directory_sync.lock();
        self.check()?;
        self.sync_new_entries().inspect_err(|error| {
            if !matches!(error, StorageError::Deleted { .. }) {
                self.health().fail(error);
            }
        })?;
        // Without its line in `vltava-run`, a log that has lost its first segment looks as if retention had deleted it.
        if self.has_unsynced_line.swap(false, Ordering::AcqRel) {
            self.health().run.sync();
        }
        Ok(())
    }

    /// Fsyncs `partition.metadata` and the directory, each only if it may have changed.
    fn sync_new_entries(&self) -> Result<(), StorageError> {
        if self.identity_changed.swap(false, Ordering::AcqRel) {
            self.sync_file(names::PARTITION_METADATA)?;
        }
        if !self.entries_changed.swap(false, Ordering::AcqRel) {
            return Ok(());
        }
        let location = self.location.read();
        self.disk.sync_dir(&location.path).map_err(|error| self.failed_in(&location, "sync", &location.path, error))
    }
}

/// Maps a missing file to `None`.
fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use runtime::SimulatedDisk;

    use super::*;

    #[test]
    fn second_caller_waits_for_a_running_directory_fsync() {
        let simulated = SimulatedDisk::new(1);
        let dir = PartitionDirectory::new(simulated.disk(), TopicPartition::new("t", 0), "/t-0".into(), Arc::default());
        dir.create().unwrap();
        simulated.block_writes_to("t-0");
        let (done, synced) = mpsc::channel();
        std::thread::scope(|scope| {
            for _ in 0..2 {
                scope.spawn(|| done.send(dir.sync_directory()));
            }
            let early = synced.recv_timeout(Duration::from_millis(100));
            simulated.unblock_writes();
            assert!(early.is_err(), "the disk has synced nothing");
        });
        assert_eq!(synced.try_iter().filter(Result::is_ok).count(), 2);
    }
}
