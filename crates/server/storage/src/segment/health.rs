//! Whether a log directory can be written to: what has failed, how much room is left, and a file that is given up when there is none.
//!
//! ```text
//!  Enough ──▶ Little ──▶ Scarce ──▶ Exhausted
//!             a line     producers  so are coordinators: what is left is for the metadata log, for checkpoints,
//!             in the log are refused and for what makes room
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

/// How much room a log directory has, in steps that the configuration sets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Room {
    /// No need to think of it.
    #[default]
    Enough,
    /// Somebody should know.
    Little,
    /// Producers are refused.
    Scarce,
    /// Coordinators are refused, too: the directory is read-only but for what makes room.
    Exhausted,
}

impl Room {
    fn from_number(number: u8) -> Room {
        match number {
            0 => Room::Enough,
            1 => Room::Little,
            2 => Room::Scarce,
            _ => Room::Exhausted,
        }
    }
}

/// Whether a log directory can be written to. The first failure takes it offline for good: after a failed write or sync nobody
/// knows what the disk holds, and a second try may succeed without the data.
#[derive(Debug, Default)]
pub(crate) struct Health {
    pub(crate) run: RunJournal,
    pub(crate) journal: Journal,
    has_padding: AtomicBool,
    /// Counts the logs and copies that were set aside.
    pub(crate) strays_added: AtomicUsize,
    failed: AtomicBool,
    pub(crate) slowness: Slowness,
    /// A [`Room`].
    room: AtomicU8,
    reason: Mutex<Option<Arc<str>>>,
    /// Logs that live in the directory.
    logs: AtomicUsize,
    reserve: Mutex<Option<(Disk, PathBuf)>>,
    /// How often the reserve was given up.
    given_up: AtomicUsize,
    watch: OnceLock<SyncWatch>,
}

/// Is told how long each sync of a log took.
struct SyncWatch(Box<dyn Fn(Duration) + Send + Sync>);

impl fmt::Debug for SyncWatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SyncWatch")
    }
}

impl Health {
    /// One of its logs has padding.
    pub(crate) fn note_padding(&self) {
        self.has_padding.store(true, Ordering::Release);
    }

    /// Was that said since this was asked last?
    pub(crate) fn take_note_of_padding(&self) -> bool {
        self.has_padding.swap(false, Ordering::AcqRel)
    }

    /// An error where the directory is offline.
    pub(crate) fn check(&self) -> Result<(), StorageError> {
        if !self.failed.load(Ordering::Acquire) {
            return Ok(());
        }
        Err(StorageError::Offline { reason: self.failure().unwrap_or_else(|| "unknown".into()) })
    }

    /// Tells this from now on how long syncs take. The first one who asks is told.
    pub(crate) fn watch_syncs(&self, tell: impl Fn(Duration) + Send + Sync + 'static) {
        let _ = self.watch.set(SyncWatch(Box::new(tell)));
    }

    /// A log was synced within this time.
    pub(crate) fn synced_within(&self, time: Duration) {
        if let Some(watch) = self.watch.get() {
            (watch.0)(time);
        }
    }

    /// Number of logs that live in the directory.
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
        // After a failed write, the page cache may have dropped records.
        self.run.abandon();
    }

    /// How much room there was at the last look.
    pub(crate) fn room(&self) -> Room {
        Room::from_number(self.room.load(Ordering::Relaxed))
    }

    /// Sets it; gives back what it was.
    pub(crate) fn set_room(&self, room: Room) -> Room {
        Room::from_number(self.room.swap(room as u8, Ordering::Relaxed))
    }

    /// This file holds room that can be had by removing it.
    pub(crate) fn hold_reserve(&self, disk: Disk, path: PathBuf) {
        *self.reserve.lock() = Some((disk, path));
    }

    pub(crate) fn has_reserve(&self) -> bool {
        self.reserve.lock().is_some()
    }

    /// Does what the node cannot go on without. Where the disk is full, the reserve is given up for it, and it is done once more.
    pub(crate) fn insist<T, E>(
        &self,
        is_full: impl Fn(&E) -> bool,
        mut work: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        let given_up = self.given_up.load(Ordering::Acquire);
        match work() {
            Err(error) if is_full(&error) && self.give_up_reserve(given_up) => work(),
            result => result,
        }
    }

    /// True where there is room now that was not there when the reserve had been given up so often.
    fn give_up_reserve(&self, known: usize) -> bool {
        let mut reserve = self.reserve.lock();
        if let Some((disk, path)) = reserve.take() {
            // First: nobody else shall take the room.
            self.set_room(Room::Exhausted);
            match disk.remove_file(&path) {
                Ok(()) => tracing::warn!(
                    path = %path.display(),
                    "the disk is full: releasing the reserve file so that checkpoints, deletions and the metadata \
                     log can continue"
                ),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => tracing::warn!(path = %path.display(), %error, "cannot release the reserve file"),
            }
            self.given_up.fetch_add(1, Ordering::AcqRel);
        }
        self.given_up.load(Ordering::Acquire) != known
    }
}
