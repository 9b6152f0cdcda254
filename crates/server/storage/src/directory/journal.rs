//! The journal at the start and at a clean stop. Both leave the directory without journal files, except that the
//! start keeps a corrupt one under another name until the operator removes it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use runtime::{File, Open};

use super::LogDirectory;
use crate::error::{DirectoryError, StorageError, is_full};
use crate::format::journal::{self, Frames, Target};
use crate::names;
use crate::threads::on_threads;

/// The journal takes at most this part of its file system.
const MAX_SHARE: u64 = 50;
/// A replay opens this many segments at once, and reads the journal again for the next ones.
const OPEN_SEGMENTS: usize = 512;
const SYNC_THREADS: usize = 8;

/// A journal file whose records are durable in their segments.
pub(super) struct Replayed {
    path: PathBuf,
    /// Where it is kept if it is corrupt.
    aside: PathBuf,
    is_corrupt: bool,
}

impl LogDirectory {
    /// Lets [`crate::sync_through_journal`] use up to this many bytes. Call it once, after [`LogDirectory::load`].
    pub fn enable_journal(&self, max_bytes: u64) {
        let share = self.free_space().map_or(u64::MAX, |space| space.total / MAX_SHARE);
        self.health.journal.enable(&self.disk, &self.path, &self.clock, max_bytes.min(share));
    }

    /// The corrupt journal files that starts have kept. The logs may lack acknowledged records.
    pub fn corrupt_journals(&self) -> Vec<PathBuf> {
        names::CORRUPT_JOURNALS.into_iter().map(|name| self.path.join(name)).filter(|it| self.disk.exists(it)).collect()
    }

    /// Makes the journal's records durable in their segments. [`LogDirectory::retire_journal`] must follow.
    pub(super) fn replay_journal(&self, is_same_boot: bool) -> Result<Vec<Replayed>, DirectoryError> {
        let entries = self.disk.list(&self.path).map_err(|error| DirectoryError::io("list", &self.path, error))?;
        let mut journals = Vec::new();
        for (name, aside) in names::JOURNALS.into_iter().zip(names::CORRUPT_JOURNALS) {
            if entries.iter().any(|entry| entry.name == name) {
                journals.push(Replayed { path: self.path.join(name), aside: self.path.join(aside), is_corrupt: false });
            }
        }
        if journals.is_empty() {
            return Ok(journals);
        }
        let targets = journal::targets(&self.disk, &self.path);
        let targets = targets.map_err(|(path, error)| DirectoryError::io("list", &path, error))?;
        let directory = self.path.display();
        tracing::info!(%directory, segments = targets.len(), "recovering the segments that the journal covers");
        for targets in targets.chunks(OPEN_SEGMENTS) {
            let open = |target: &Target| {
                let file = self.disk.open(&target.path, Open::ReadWrite);
                file.map_err(|error| DirectoryError::io("open", &target.path, error))
            };
            let files: Vec<File> = targets.iter().map(open).collect::<Result<_, _>>()?;
            let segments: Vec<_> = targets.iter().zip(files).collect();
            for journal in journals.iter_mut().filter(|_| !types::canary::planted("journal-not-replayed")) {
                journal.is_corrupt |= self.replay_file(&journal.path, &segments, is_same_boot)?;
            }
            // A simulated disk needs a repeatable order.
            let threads = if self.disk.is_memory() { 1 } else { SYNC_THREADS };
            let synced = on_threads(threads, &segments, |(target, file)| {
                file.sync_data().map_err(|error| self.replay_failed("sync", target, error))
            });
            synced.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(journals)
    }

    /// Removes the replayed files, or sets them aside. `vltava-run` must be durably gone: with it and without a corrupt
    /// journal, the start after an interrupted one would take the logs for intact.
    pub(super) fn retire_journal(&self, journals: &[Replayed]) -> Result<(), DirectoryError> {
        if journals.is_empty() {
            return Ok(());
        }
        for Replayed { path, aside, is_corrupt } in journals {
            if *is_corrupt {
                let file = aside.display();
                tracing::error!(%file, "the journal is corrupt, so the logs may lack acknowledged records; check the disk");
                self.health.run.note_discarded_batches();
                self.disk.rename(path, aside).map_err(|error| DirectoryError::io("rename", path, error))?;
            } else {
                self.disk.remove_file(path).map_err(|error| DirectoryError::io("remove", path, error))?;
            }
        }
        // Recovery truncates segments, and does not wait until their markers are durably gone.
        self.disk.sync_dir(&self.path).map_err(|error| DirectoryError::io("sync", &self.path, error))
    }

    /// Follows the close of all logs. The caller fsyncs the directory.
    pub(super) fn remove_journal(&self) -> Result<(), StorageError> {
        // A file that stays by mistake does no harm, because no log has a marker.
        let mut present =
            names::JOURNALS.into_iter().map(|name| self.path.join(name)).filter(|it| self.disk.exists(it));
        present.try_for_each(|path| self.disk.remove_file(&path).map_err(|error| self.failed("remove", &path, error)))
    }

    /// Writes a file's entries into these segments. Returns whether the file is corrupt.
    fn replay_file(
        &self,
        journal: &Path,
        segments: &[(&Target, File)],
        is_same_boot: bool,
    ) -> Result<bool, DirectoryError> {
        // A copy of a partition's directory has the same token.
        let mut by_token: BTreeMap<u64, Vec<&(&Target, File)>> = BTreeMap::new();
        segments.iter().for_each(|segment| by_token.entry(segment.0.token).or_default().push(segment));
        let unreadable = |error| DirectoryError::io("read", journal, error);
        let mut frames = self.disk.open(journal, Open::Read).and_then(Frames::new).map_err(unreadable)?;
        while let Some(frame) = frames.next().map_err(unreadable)? {
            for entry in frame.entries() {
                for (target, file) in by_token.get(&entry.token).into_iter().flatten().copied() {
                    // After a kill, the page cache has the bytes, unless the disk was remounted. After a failed
                    // fsync, it may have them and never write them, so they must be written again.
                    if is_same_boot && entry.is_in(file) {
                        continue;
                    }
                    let write = || file.write_all_at(&[IoSlice::new(entry.bytes)], entry.position);
                    self.health.insist(is_full, write).map_err(|error| self.replay_failed("write", target, error))?;
                }
            }
        }
        Ok(frames.hole.is_some())
    }

    /// The page cache may have dropped records now, so the next start must not rely on it.
    fn replay_failed(&self, operation: &'static str, target: &Target, error: io::Error) -> DirectoryError {
        self.health.run.discard();
        DirectoryError::io(operation, &target.path, error)
    }
}
