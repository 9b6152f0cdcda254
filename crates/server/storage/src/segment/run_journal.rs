//! The open `vltava-run` file of a log directory, to which its logs append their end offsets.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use runtime::{Disk, File, Open};
use types::{Offset, TopicPartition};

use crate::format::offset_checkpoint::Offsets;

/// The file is rewritten once it has doubled, and has grown by at least this much. Each removal of a segment appends
/// the log's whole list, so a larger allowance would take back the space that eviction frees on a small disk.
const MIN_APPENDED_BYTES: u64 = 64 << 10;

/// Appends to the file, if the directory has one. A file that cannot be written is removed, so the next start does not
/// trust the logs.
/// It also collects what recovery has found, from which startup decides whether the logs may lack records.
#[derive(Debug, Default)]
pub(crate) struct RunJournal {
    open: Mutex<Option<OpenJournal>>,
    has_torn_log: AtomicBool,
    has_discarded_batches: AtomicBool,
    has_unrecovered_log: AtomicBool,
    /// The offset at which recovery has found a log corrupt above its recovery point.
    corrupt_batches: Mutex<Offsets>,
    /// The offsets that recovery has found missing between the segments of a log copied without a clean shutdown.
    holes: Mutex<Vec<(TopicPartition, Range<Offset>)>>,
    /// `vltava-boot`, which is removed together with `vltava-run`.
    boot_file: Mutex<Option<(Disk, PathBuf)>>,
}

#[derive(Debug)]
struct OpenJournal {
    disk: Disk,
    path: PathBuf,
    file: File,
    /// The length of the file, which is where the next line goes.
    length: u64,
    /// Above this length, the file needs a rewrite.
    max_length: u64,
}

impl RunJournal {
    /// Replaces the file at `path` atomically, without an fsync, and opens it for appends. `content` runs under the
    /// file's lock, so no line is appended between its call and the replacement. A failure calls `discard`.
    pub(crate) fn replace(&self, disk: &Disk, path: PathBuf, content: impl FnOnce() -> String) -> io::Result<()> {
        // The block releases the lock, which `discard` takes again.
        let replaced = {
            let mut open = self.open.lock();
            let content = content();
            let length = content.len() as u64;
            let max_length = length + length.max(MIN_APPENDED_BYTES);
            let file = disk.write_replacing(&path, content.as_bytes()).and_then(|()| disk.open(&path, Open::ReadWrite));
            file.map(|file| *open = Some(OpenJournal { disk: disk.clone(), path, file, length, max_length }))
        };
        replaced.inspect_err(|_| self.discard())
    }

    /// Appends lines without an fsync. `lines` runs under the file's lock, and only if the file is open.
    pub(crate) fn append(&self, lines: impl FnOnce() -> String) {
        let written = self.open.lock().as_mut().map(|open| {
            let lines = lines();
            let position = open.length;
            open.length += lines.len() as u64;
            open.file.write_all_at(&[IoSlice::new(lines.as_bytes())], position)
        });
        if let Some(Err(_)) = written {
            self.discard();
        }
    }

    /// Fsyncs the file without delaying appends.
    pub(crate) fn sync(&self) {
        let file = self.open.lock().as_ref().map(|open| open.file.clone());
        if file.is_some_and(|file| file.sync_data().is_err()) {
            self.discard();
        }
    }

    /// Discards the file of a failed directory, but keeps its lists of segments. The failure may have been caused by a
    /// removed segment.
    pub(crate) fn abandon(&self) {
        if let Some(open) = &*self.open.lock() {
            // If the rename fails, `discard` removes the file instead.
            let _ = open.disk.rename(&open.path, &open.path.with_file_name(crate::names::FAILED_RUN));
        }
        self.discard();
    }

    /// Removes `vltava-run` and `vltava-boot`, so that the next startup does not take the logs to be intact.
    pub(crate) fn discard(&self) {
        if let Some(open) = self.open.lock().take() {
            // A failed disk may reject this too. The controller still compares the logs.
            let _ = open.disk.remove_file(&open.path);
        }
        if let Some((disk, path)) = self.boot_file.lock().take() {
            let _ = disk.remove_file(&path);
        }
    }

    /// Registers `vltava-boot`, the file that shows whether the page cache has survived, for removal by `discard`.
    pub(crate) fn remove_on_discard(&self, disk: &Disk, path: PathBuf) {
        *self.boot_file.lock() = Some((disk.clone(), path));
    }

    /// Records that the recovery of a log failed, so the log may still have the torn writes of a power failure.
    pub(crate) fn record_unrecovered_log(&self) {
        self.has_unrecovered_log.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_unrecovered_log(&self) -> bool {
        self.has_unrecovered_log.load(Ordering::Relaxed)
    }

    pub(crate) fn record_corrupt_batch(&self, partition: &TopicPartition, offset: Offset) {
        self.corrupt_batches.lock().insert(partition.clone(), offset);
    }

    pub(crate) fn take_corrupt_batch(&self, partition: &TopicPartition) -> Option<Offset> {
        self.corrupt_batches.lock().remove(partition)
    }

    pub(crate) fn record_hole(&self, partition: &TopicPartition, offsets: Range<Offset>) {
        self.holes.lock().push((partition.clone(), offsets));
    }

    pub(crate) fn take_holes(&self) -> Vec<(TopicPartition, Range<Offset>)> {
        std::mem::take(&mut *self.holes.lock())
    }

    /// Returns true if the file is not open, or has grown too large.
    pub(crate) fn needs_rewrite(&self) -> bool {
        self.open.lock().as_ref().is_none_or(|open| open.length > open.max_length)
    }

    /// Records that recovery truncated an incomplete batch of a topic's log.
    pub(crate) fn record_torn_log(&self) {
        self.has_torn_log.store(true, Ordering::Relaxed);
    }

    /// Records that recovery discarded intact batches, so the corrupt batch before them may have been complete once.
    pub(crate) fn record_discarded_batches(&self) {
        self.has_discarded_batches.store(true, Ordering::Relaxed);
    }

    pub(crate) fn has_discarded_batches(&self) -> bool {
        self.has_discarded_batches.load(Ordering::Relaxed)
    }

    pub(crate) fn has_torn_log(&self) -> bool {
        self.has_torn_log.load(Ordering::Relaxed)
    }
}
