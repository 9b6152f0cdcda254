//! Whether a log directory is writable: its first failure, its free-space level, and its reserve file.
//!
//! ```text
//!  Enough ──▶ Little ──▶ Scarce ──▶ Exhausted
//!             logs a     rejects    also rejects coordinators: the remaining space is for the metadata log,
//!             warning    producers  checkpoints and operations that free space
//! ```

use std::fmt;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Disk;

use super::run_journal::RunJournal;
use super::slowness::Slowness;
use crate::error::StorageError;
use crate::journal::Journal;

/// The free-space level of a log directory. The thresholds are configurable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum SpaceLevel {
    /// There is enough free space.
    #[default]
    Enough,
    /// Space is low, and a warning is logged.
    Little,
    /// Produce requests are rejected.
    Scarce,
    /// Coordinator writes are rejected too. The directory is read-only, except for operations that free space.
    Exhausted,
}

impl SpaceLevel {
    fn from_number(number: u8) -> SpaceLevel {
        match number {
            0 => SpaceLevel::Enough,
            1 => SpaceLevel::Little,
            2 => SpaceLevel::Scarce,
            _ => SpaceLevel::Exhausted,
        }
    }
}

/// Whether a log directory is writable. The first failure takes it offline permanently: after a failed write or fsync
/// the disk's content is unknown, and a retry may succeed although the data is lost.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// `vltava-run`, which records the segments and the end of each log, so that startup can detect a loss.
    pub(crate) run: RunJournal,
    /// The write-ahead log that makes many logs durable with one fsync.
    pub(crate) journal: Journal,
    has_padding: AtomicBool,
    /// The number of stray directories that were created. They hold records that no partition uses, such as copies of
    /// truncated ones.
    pub(crate) strays_added: AtomicUsize,
    failed: AtomicBool,
    /// Predicts whether the next write will block on the disk.
    pub(crate) slowness: Slowness,
    /// A [`SpaceLevel`].
    space_level: AtomicU8,
    reason: Mutex<Option<Arc<str>>>,
    /// The number of logs in the directory.
    logs: AtomicUsize,
    reserve: Mutex<Option<(Disk, PathBuf)>>,
    /// How often the reserve file was released.
    reserve_releases: AtomicUsize,
    watch: OnceLock<SyncWatch>,
}

/// A callback that receives the duration of each log fsync.
struct SyncWatch(Box<dyn Fn(Duration) + Send + Sync>);

impl fmt::Debug for SyncWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncWatch")
    }
}

impl Health {
    /// Records that a log of the directory has padding: zeros after a busy log's last batch, which must be trimmed once
    /// the log is quiet.
    pub(crate) fn set_padding_flag(&self) {
        self.has_padding.store(true, Ordering::Release);
    }

    /// Returns and clears the flag that [`Health::set_padding_flag`] sets.
    pub(crate) fn take_padding_flag(&self) -> bool {
        self.has_padding.swap(false, Ordering::AcqRel)
    }

    /// Fails if the directory is offline.
    #[inline]
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if self.failed.load(Ordering::Acquire) { Err(self.offline()) } else { Ok(()) }
    }

    #[cold]
    fn offline(&self) -> StorageError {
        StorageError::Offline { reason: self.failure().unwrap_or_else(|| "unknown".into()) }
    }

    /// Registers a callback that receives fsync durations. Only the first registration takes effect.
    pub(crate) fn watch_syncs(&self, observer: impl Fn(Duration) + Send + Sync + 'static) {
        let _ = self.watch.set(SyncWatch(Box::new(observer)));
    }

    /// Reports the duration of a log fsync.
    pub(crate) fn record_sync_duration(&self, time: Duration) {
        if let Some(watch) = self.watch.get() {
            (watch.0)(time);
        }
    }

    /// The number of logs in the directory.
    pub(crate) fn log_count(&self) -> usize {
        self.logs.load(Ordering::Relaxed)
    }

    pub(crate) fn add_log(&self) {
        self.logs.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn remove_log(&self) {
        self.logs.fetch_sub(1, Ordering::Relaxed);
    }

    /// Why the directory is offline.
    pub(crate) fn failure(&self) -> Option<Arc<str>> {
        self.reason.lock().clone()
    }

    /// Takes the directory offline.
    pub(crate) fn fail(&self, error: &impl fmt::Display) {
        let mut reason = self.reason.lock();
        if reason.is_none() {
            tracing::error!(%error, "log directory is offline");
            *reason = Some(error.to_string().into());
        }
        self.failed.store(true, Ordering::Release);
        drop(reason);
        // After a failed write, the page cache may have dropped records, so the next startup must not trust
        // `vltava-run`.
        self.run.abandon();
    }

    /// The free-space level at the last check.
    pub(crate) fn space_level(&self) -> SpaceLevel {
        SpaceLevel::from_number(self.space_level.load(Ordering::Relaxed))
    }

    /// Sets the free-space level, and returns the previous one.
    pub(crate) fn set_space_level(&self, level: SpaceLevel) -> SpaceLevel {
        SpaceLevel::from_number(self.space_level.swap(level as u8, Ordering::Relaxed))
    }

    /// Registers the reserve file, which can be deleted to free space.
    pub(crate) fn set_reserve(&self, disk: Disk, path: PathBuf) {
        *self.reserve.lock() = Some((disk, path));
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.reserve.lock().is_some()
    }

    /// Runs an essential operation. If the disk is full, releases the reserve file and retries once.
    /// That file occupies disk space only so that it can be freed for such operations.
    pub(crate) fn with_reserve_retry<T, E>(
        &self,
        is_full: impl Fn(&E) -> bool,
        mut work: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let reserve_releases = self.reserve_releases.load(Ordering::Acquire);
        match work() {
            Err(error) if is_full(&error) && self.release_reserve(reserve_releases) => work(),
            result => result,
        }
    }

    /// Deletes the reserve file, if it is still registered. `known` is the number of releases that the caller read
    /// before its operation failed. Returns true if this or another thread has released the file since, so a retry may
    /// succeed.
    fn release_reserve(&self, known: usize) -> bool {
        // The lock is held during the deletion, so that another thread does not retry before the space is free.
        let mut reserve = self.reserve.lock();
        if let Some((disk, path)) = reserve.take() {
            // Set the level first, so that other writers do not take the freed space.
            self.set_space_level(SpaceLevel::Exhausted);
            match disk.remove_file(&path) {
                Ok(()) => tracing::warn!(
                    path = %path.display(),
                    "the disk is full: releasing the reserve file so that checkpoints, deletions and the metadata \
                     log can continue"
                ),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(path = %path.display(), %error, "cannot release the reserve file"),
            }
            self.reserve_releases.fetch_add(1, Ordering::AcqRel);
        }
        self.reserve_releases.load(Ordering::Acquire) != known
    }
}
