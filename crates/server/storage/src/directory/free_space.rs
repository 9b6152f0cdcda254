//! Monitors a log directory's free disk space, and keeps a reserve file to release when the disk is full.
//!
//! This module queries the file system periodically, so an append only reads the resulting level from memory.

use std::io;
use std::time::Duration;

use runtime::Open;

use super::LogDirectory;
use crate::error::StorageError;
use crate::names;
use crate::segment::{Delay, SpaceLevel};

/// A log directory's free-space thresholds and the size of its reserve file, in bytes. They are capped at 10%, 5%, 2%
/// and 1% of the file system, respectively.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceThresholds {
    /// Below this, a warning is logged.
    pub warn: u64,
    /// Below this, produce requests are rejected.
    pub reject: u64,
    /// Below this, coordinator writes are rejected too.
    pub read_only: u64,
    /// The size of the reserve file; 0 disables it.
    pub reserve: u64,
}

impl SpaceThresholds {
    pub(super) fn on_disk_of(&self, total: u64) -> SpaceThresholds {
        SpaceThresholds {
            warn: self.warn.min(total / 10),
            reject: self.reject.min(total / 20),
            read_only: self.read_only.min(total / 50),
            reserve: self.reserve.min(total / 100),
        }
    }

    /// A level is left only at 10 % above its threshold, so that the state does not flap.
    fn level(&self, available: u64, before: SpaceLevel) -> SpaceLevel {
        let is_below = |threshold: u64, level: SpaceLevel| {
            available < if before >= level { threshold + threshold / 10 } else { threshold }
        };
        if is_below(self.read_only, SpaceLevel::Exhausted) {
            SpaceLevel::Exhausted
        } else if is_below(self.reject, SpaceLevel::Scarce) {
            SpaceLevel::Scarce
        } else if is_below(self.warn, SpaceLevel::Little) {
            SpaceLevel::Little
        } else {
            SpaceLevel::Enough
        }
    }
}

impl LogDirectory {
    /// The free-space level at the last check.
    pub fn space_level(&self) -> SpaceLevel {
        self.health.space_level()
    }

    /// Marks the disk as slow after a slow I/O call, so that the next writes do not block a worker thread.
    pub fn expect_slow_writes(&self) {
        // This reports a write of the longest duration, so the disk counts as slow for the longest time. `Slept` says
        // that the thread waited for the disk, and was not merely preempted.
        self.health.slowness.record_long_write(self.clock.monotonic(), Duration::MAX, Delay::Slept);
    }

    /// Returns true if the reserve file exists.
    pub fn has_reserve(&self) -> bool {
        self.health.has_reserve()
    }

    /// Returns and clears the flag that indicates that a log in this directory may have padding. If it was set, the
    /// caller must call [`crate::Log::trim_padding_if_quiet`] on all logs. The flag saves an idle node from visiting
    /// every log.
    /// Padding is the zeros after the last batch of a frequently written segment.
    pub fn take_padding_flag(&self) -> bool {
        self.health.take_padding_flag()
    }

    /// Queries the free space and updates the level, which decides whether producers and coordinators may write. The
    /// levels are ordered: `Enough`, `Little` (a warning), `Scarce` (no produce requests) and `Exhausted` (read-only).
    /// Creates the reserve file if it is missing and the level is below `Scarce`.
    pub fn update_space_level(&self, thresholds: &SpaceThresholds) -> io::Result<SpaceLevel> {
        // An offline directory keeps its last level.
        if self.failure().is_some() {
            return Ok(self.space_level());
        }
        let space = self.disk.free_space(&self.path)?;
        let thresholds = thresholds.on_disk_of(space.total);

        // The reserve file is missing at first, and after a full disk has released it. The space that it will take is
        // not available for logs.
        let missing = if self.has_reserve() { 0 } else { thresholds.reserve };
        let mut level = thresholds.level(space.available.saturating_sub(missing), self.space_level());
        // A quota can make the reported free space unusable. So producers are rejected if the reserve cannot be
        // created.
        if missing > 0 && level < SpaceLevel::Scarce && self.create_reserve(missing).is_err() {
            level = SpaceLevel::Scarce;
        }

        let before = self.health.set_space_level(level);
        if level != before {
            self.log_level_change(level, before, space.available);
        }
        Ok(level)
    }

    /// Allocates the reserve file, and registers it for release on a full disk.
    fn create_reserve(&self, bytes: u64) -> Result<(), StorageError> {
        let path = self.path.join(names::RESERVE);
        let created = self.disk.open(&path, Open::Create).and_then(|file| file.allocate(bytes));
        created.map_err(|error| {
            // Free the space that was partly allocated. `failed` takes the directory offline unless the disk is full.
            let _ = self.disk.remove_file(&path);
            self.failed("write", &path, error)
        })?;
        self.health.set_reserve(self.disk.clone(), path);
        Ok(())
    }

    /// Adopts the reserve file of an earlier process, unless it is sparse: deleting that would free nothing.
    pub(super) fn find_reserve(&self) {
        let path = self.path.join(names::RESERVE);
        let is_allocated = || self.disk.open(&path, Open::Read).and_then(|file| file.is_allocated());
        if self.disk.exists(&path) && is_allocated().unwrap_or(false) {
            self.health.set_reserve(self.disk.clone(), path);
        }
    }

    fn log_level_change(&self, level: SpaceLevel, before: SpaceLevel, available: u64) {
        let directory = self.path.display();
        match level {
            SpaceLevel::Enough if before == SpaceLevel::Little => {
                tracing::info!(%directory, available, "the disk has enough free space again")
            }
            SpaceLevel::Enough => {
                tracing::warn!(%directory, available, "the disk has enough free space again: accepting all writes")
            }
            SpaceLevel::Little if before > SpaceLevel::Little => {
                tracing::warn!(%directory, available, "accepting all writes again, but disk space is still low");
            }
            SpaceLevel::Little => tracing::warn!(%directory, available, "the disk is filling up"),
            SpaceLevel::Scarce => tracing::error!(
                %directory, available,
                "the disk is nearly full: produce requests fail with a retriable error until disk space is freed"
            ),
            SpaceLevel::Exhausted => tracing::error!(
                %directory, available,
                "the disk is full: the log directory is read-only until disk space is freed; deletions continue"
            ),
        }
    }

    /// Runs an essential operation. If the disk is full, releases the reserve file and retries.
    pub fn with_reserve_retry<T>(&self, work: impl FnMut() -> Result<T, StorageError>) -> Result<T, StorageError> {
        self.health.with_reserve_retry(StorageError::is_full, work)
    }

    /// Replaces a file of this directory atomically and durably. If the disk is full, releases the reserve file and
    /// retries.
    pub fn write_durably(&self, path: &std::path::Path, content: &[u8]) -> Result<(), StorageError> {
        let written = self.health.with_reserve_retry(crate::error::is_full, || self.disk.write_durably(path, content));
        written.map_err(|error| self.failed("write", path, error))
    }
}
