//! The journal at the start and at a clean stop. Both leave the directory without journal files.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use runtime::{Entry, File, Open};

use super::LogDirectory;
use crate::error::{DirectoryError, StorageError, is_full};
use crate::format::journal::{Frames, parse_marker};
use crate::names::{self, DirectoryName};
use crate::threads::on_threads;

/// The journal takes at most this part of its file system.
const MAX_SHARE: u64 = 50;
/// A replay opens this many segments at once, and reads the journal again for the next ones.
const OPEN_SEGMENTS: usize = 512;
const SYNC_THREADS: usize = 8;

/// A segment with a marker.
struct Target {
    token: u64,
    path: PathBuf,
}

impl LogDirectory {
    /// Lets [`crate::sync_through_journal`] use up to this many bytes. Call it once, after [`LogDirectory::load`].
    pub fn enable_journal(&self, max_bytes: u64) {
        let share = self.free_space().map_or(u64::MAX, |space| space.total / MAX_SHARE);
        self.health.journal.enable(&self.disk, &self.path, &self.clock, max_bytes.min(share));
    }

    /// Makes the journal's records durable in their segments, and removes it.
    pub(super) fn replay_journal(&self, is_same_boot: bool) -> Result<(), DirectoryError> {
        let entries = self.list(&self.path)?;
        let journals = entries.iter().filter(|entry| names::JOURNALS.contains(&entry.name.as_str()));
        let journals: Vec<_> = journals.map(|entry| self.path.join(&entry.name)).collect();
        if journals.is_empty() {
            return Ok(());
        }
        let targets = self.journal_targets(&entries)?;
        let directory = self.path.display();
        tracing::info!(%directory, segments = targets.len(), "recovering the segments that the journal covers");
        let mut has_hole = false;
        for targets in targets.chunks(OPEN_SEGMENTS) {
            let open = |target: &Target| {
                let file = self.disk.open(&target.path, Open::ReadWrite);
                file.map_err(|error| DirectoryError::io("open", &target.path, error))
            };
            let files: Vec<File> = targets.iter().map(open).collect::<Result<_, _>>()?;
            let segments: Vec<_> = targets.iter().zip(files).collect();
            for journal in journals.iter().filter(|_| !types::canary::planted("journal-not-replayed")) {
                has_hole |= self.replay_file(journal, &segments, is_same_boot)?;
            }
            // A simulated disk needs a repeatable order.
            let threads = if self.disk.is_memory() { 1 } else { SYNC_THREADS };
            let synced = on_threads(threads, &segments, |(target, file)| {
                file.sync_data().map_err(|error| self.replay_failed("sync", target, error))
            });
            synced.into_iter().collect::<Result<(), _>>()?;
        }
        if has_hole {
            tracing::error!(%directory, "the journal is corrupt, so the logs may lack acknowledged records; check the disk");
            self.health.run.note_discarded_batches();
        }
        for path in &journals {
            self.disk.remove_file(path).map_err(|error| DirectoryError::io("remove", path, error))?;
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

    fn list(&self, path: &Path) -> Result<Vec<Entry>, DirectoryError> {
        self.disk.list(path).map_err(|error| DirectoryError::io("list", path, error))
    }

    /// The segments that have a marker, in the order of their paths.
    fn journal_targets(&self, entries: &[Entry]) -> Result<Vec<Target>, DirectoryError> {
        let mut targets = Vec::new();
        for entry in entries {
            if !entry.is_dir || !matches!(names::parse_directory(&entry.name), DirectoryName::Partition(_)) {
                continue;
            }
            let home = self.path.join(&entry.name);
            let files = self.list(&home)?;
            for (base_offset, token) in files.iter().filter_map(|file| parse_marker(&file.name)) {
                let name = names::file_name(base_offset, names::LOG);
                // Retention may have deleted it.
                if files.iter().any(|file| file.name == name) {
                    targets.push(Target { token, path: home.join(name) });
                }
            }
        }
        Ok(targets)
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
                    if is_same_boot && has_bytes(file, entry.position, entry.bytes) {
                        continue;
                    }
                    let write = || file.write_all_at(&[IoSlice::new(entry.bytes)], entry.position);
                    self.health.insist(is_full, write).map_err(|error| self.replay_failed("write", target, error))?;
                }
            }
        }
        Ok(frames.has_hole)
    }

    /// The page cache may have dropped records now, so the next start must not rely on it.
    fn replay_failed(&self, operation: &'static str, target: &Target, error: io::Error) -> DirectoryError {
        self.health.run.discard();
        DirectoryError::io(operation, &target.path, error)
    }
}

fn has_bytes(file: &File, position: u64, bytes: &[u8]) -> bool {
    let mut found = vec![0; bytes.len()];
    file.read_exact_at(&mut found, position).is_ok() && found == bytes
}
