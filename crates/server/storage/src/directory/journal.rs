//! Journal recovery. Startup replays the journal, keeps a copy of the entries that it cannot apply, and removes the
//! journal. A corrupt file is kept under a different name until the operator removes it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use batch::Batches;
use runtime::{Disk, FileSlice, Open};
use types::{NO_EPOCH, Offset, canary};

use super::{LogDirectory, Truncation};
use crate::error::{DirectoryError, StorageError, is_full};
use crate::format::journal::Appended;
use crate::journal::contents::{Contents, JournalFile, Target};
use crate::journal::replay::{Replay, offsets_of};
use crate::log::CopySource;
use crate::names;
use crate::threads::on_threads;

/// The journal takes at most `1 / MAX_SIZE_DIVISOR` of its file system.
const MAX_SIZE_DIVISOR: u64 = 50;
/// A replay opens this many segments at once, and reads the journal again for the next ones.
const OPEN_SEGMENTS: usize = 512;
const SYNC_THREADS: usize = 8;

/// The state of the segments at startup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Segments {
    /// A clean shutdown has closed the segments, so a journal is left over from an earlier copy of the directory.
    Closed,
    /// The page cache has survived.
    Cached,
    /// The segments may lack any data that was not fsynced.
    Torn,
    /// The segments were copied from a node that was not shut down cleanly.
    Copied,
}

/// The open segments of a replay, each with its path. The key is the token, the number by which the journal's entries
/// name a segment.
type Replays<'t> = BTreeMap<u64, (&'t Path, Replay)>;

impl LogDirectory {
    /// Lets [`crate::sync_through_journal`] use up to this many bytes. Call it once, after [`LogDirectory::load`].
    pub fn enable_journal(&self, max_bytes: u64) {
        let share = self.free_space().map_or(u64::MAX, |space| space.total / MAX_SIZE_DIVISOR);
        self.health.journal.enable(&self.disk, &self.path, &self.clock, max_bytes.min(share));
    }

    /// The corrupt journal files that were kept at startup. The logs may lack acknowledged records.
    pub fn corrupt_journals(&self) -> Vec<PathBuf> {
        names::CORRUPT_JOURNALS
            .into_iter()
            .map(|name| self.path.join(name))
            .filter(|path| self.disk.exists(path))
            .collect()
    }

    /// The length of the journal's files, and how often they were fsynced for acknowledgements.
    pub fn journal_usage(&self) -> (u64, u64) {
        self.health.journal.usage()
    }

    /// Fsyncs the segments if a journal file was removed. Call it every second: until the removal is detected, a power
    /// failure would lose the records in that file.
    pub fn check_journal(&self) -> Result<(), StorageError> {
        self.health.journal.check(&self.health)
    }

    /// Makes the journal's records durable in their segments or in copies. [`LogDirectory::retire_journal`] must follow.
    /// Returns the journal's files, each marked if it is corrupt.
    pub(super) fn replay_journal(&self, segments: Segments) -> Result<Vec<JournalFile>, DirectoryError> {
        // A target is a segment for which the journal has batches.
        let Contents { mut files, targets } = Contents::read(&self.disk, &self.path)?;
        if !targets.is_empty() && segments != Segments::Closed {
            let directory = self.path.display();
            tracing::info!(%directory, segments = targets.len(), "recovering the segments that the journal covers");
        }

        // `planted` is a deliberate bug that only tests turn on.
        for targets in targets.chunks(OPEN_SEGMENTS).filter(|_| !canary::planted("journal-not-replayed")) {
            let mut replays = Replays::new();
            for target in targets {
                let Some(path) = &target.path else { continue };
                let file =
                    self.disk.open(path, Open::ReadWrite).map_err(|error| DirectoryError::io("open", path, error))?;
                replays.insert(target.token, (path, Replay::new(file, target.next_offset)));
            }

            let is_applied = self.replay_files(&files, &mut replays, segments)?;
            self.sync_replayed(&replays)?;
            // A target whose segment is gone has no replay, so none of its entries was applied.
            if !is_applied || replays.len() < targets.len() {
                self.keep_unapplied(&mut files, targets, &replays)?;
            }
        }

        for file in &mut files {
            // A journal that was copied while frames were being written can have holes. Any resulting loss shows up as
            // entries that cannot be applied.
            file.has_hole &= matches!(segments, Segments::Cached | Segments::Torn);
        }
        Ok(files)
    }

    /// Removes the replayed files, or renames them if they are corrupt. The removal of `vltava-run` must already be
    /// durable: if this startup is interrupted, the next one would otherwise find that file without a corrupt journal,
    /// and treat the logs as intact.
    /// `vltava-run` is the file from which a start after an unclean shutdown decides whether the logs are intact.
    pub(super) fn retire_journal(&self, files: &[JournalFile], segments: Segments) -> Result<(), DirectoryError> {
        // The guard is an empty directory that exists while the journal does, and keeps Apache Kafka from starting.
        let guard = self.path.join(names::JOURNAL_GUARD);
        let has_guard = self.disk.exists(&guard);
        if files.is_empty() && !has_guard {
            return Ok(());
        }

        // A guard without files shows that the journal was removed. That loses records only if the page cache is lost
        // too. An empty file under the corrupt name keeps the warning until the operator removes it.
        if files.is_empty() && segments == Segments::Torn {
            let corrupt_path = self.path.join(names::CORRUPT_JOURNALS[0]);
            let directory = self.path.display();
            tracing::error!(%directory, "the journal was removed, so the logs may lack acknowledged records");
            // This keeps the logs from counting as intact after an unclean shutdown.
            self.health.run.record_discarded_batches();
            self.disk
                .open(&corrupt_path, Open::Create)
                .map_err(|error| DirectoryError::io("create", &corrupt_path, error))?;
        }
        if has_guard {
            self.disk.remove_dir_all(&guard).map_err(|error| DirectoryError::io("remove", &guard, error))?;
        }

        for JournalFile { path, corrupt_path, has_hole, has_unapplied_batches, .. } in files {
            // A hole is an invalid frame before valid ones. Unapplied batches are neither in a segment nor in a copy.
            if *has_hole || *has_unapplied_batches {
                let file = corrupt_path.display();
                tracing::error!(%file, "the journal is corrupt, so the logs may lack acknowledged records; check the disk");
                self.health.run.record_discarded_batches();
                self.disk.rename(path, corrupt_path).map_err(|error| DirectoryError::io("rename", path, error))?;
            } else {
                self.disk.remove_file(path).map_err(|error| DirectoryError::io("remove", path, error))?;
            }
        }
        // Recovery truncates segments without withdrawing their entries, so the journal must be durably gone before it
        // runs.
        self.disk.sync_dir(&self.path).map_err(|error| DirectoryError::io("sync", &self.path, error))
    }

    /// Replays the files. Returns true if the segments in `replays` now contain all their entries.
    fn replay_files(
        &self,
        files: &[JournalFile],
        replays: &mut Replays<'_>,
        segments: Segments,
    ) -> Result<bool, DirectoryError> {
        let mut is_applied = Vec::new();
        for file in files {
            is_applied.push(self.replay_file(file, replays, segments)?);
        }

        // It is unknown which file is older, and the entries of the first may continue those of the second.
        if let [first @ false, _] = &mut is_applied[..] {
            *first = self.replay_file(&files[0], replays, segments)?;
        }
        Ok(!is_applied.contains(&false))
    }

    /// Replays one file. Returns false if one of its entries for `replays` is still missing from its segment.
    fn replay_file(
        &self,
        file: &JournalFile,
        replays: &mut Replays<'_>,
        segments: Segments,
    ) -> Result<bool, DirectoryError> {
        let mut is_applied = true;
        file.each_entry(&self.disk, |token, entry| {
            if let Some((path, replay)) = replays.get_mut(&token) {
                is_applied &= self
                    .replay_entry(&entry, replay, segments)
                    .map_err(|error| self.replay_failed("write", path, error))?;
            }
            Ok(())
        })?;
        Ok(is_applied)
    }

    /// Returns true if the segment has the entry afterwards.
    fn replay_entry(&self, entry: &Appended<'_>, replay: &mut Replay, segments: Segments) -> io::Result<bool> {
        let is_present = entry.is_in(&replay.file);
        // Segments of a clean shutdown are never changed. Otherwise a missing entry must continue its segment, and must
        // not overwrite another batch.
        if segments == Segments::Closed || !is_present && !replay.accepts(entry)? {
            return Ok(is_present);
        }

        // After a failed fsync, the page cache may have the bytes and never write them, so they are written again.
        if !is_present || segments != Segments::Cached {
            let write = || replay.file.write_all_at(&[IoSlice::new(entry.bytes)], entry.position);
            self.health.with_reserve_retry(is_full, write)?;
        }
        replay.record_applied(entry);
        Ok(true)
    }

    fn sync_replayed(&self, replays: &Replays<'_>) -> Result<(), DirectoryError> {
        let mut segments: Vec<_> = replays.values().collect();
        segments.sort_by_key(|(path, _)| *path);

        // A simulated disk needs a repeatable order.
        let threads = if self.disk.is_memory() { 1 } else { SYNC_THREADS };
        let synced = on_threads(threads, &segments, |(path, replay)| {
            replay.file.sync_data().map_err(|error| self.replay_failed("sync", path, error))
        });
        synced.into_iter().collect()
    }

    /// Keeps a copy of the entries that are missing from their segments, unless retention or compaction removed them.
    /// Each of `targets` is a segment for which the journal has batches. It has no replay if the segment is gone.
    fn keep_unapplied(
        &self,
        files: &mut [JournalFile],
        targets: &[Target],
        replays: &Replays<'_>,
    ) -> Result<(), DirectoryError> {
        // These two checkpoint files have a line for each partition: the offset up to which it is compacted, and its
        // log start offset.
        let cleaned_to = self.cleaned_to().map_err(|error| self.write_failed(names::CLEANED_TO, &error))?;
        let log_starts =
            self.read_offsets(names::LOG_STARTS).map_err(|error| self.write_failed(names::LOG_STARTS, &error))?;
        let mut unapplied: BTreeMap<u64, (&Target, BTreeMap<Offset, Vec<u8>>)> =
            targets.iter().map(|target| (target.token, (target, BTreeMap::new()))).collect();
        for file in files.iter() {
            file.each_entry(&self.disk, |token, entry| {
                let Some((target, batches)) = unapplied.get_mut(&token) else { return Ok(()) };
                // The checkpoint lines apply only with `has_log`, that is, if the target's topic has segments of the
                // partition in this directory. They do not describe an earlier topic of that name, or a removed log.
                let lines =
                    [&cleaned_to, &log_starts].into_iter().filter_map(|offsets| offsets.get(&target.name.partition));
                // Retention, a deletion or compaction explains a missing record below this offset. `first_offset` is
                // the base offset of the partition's first segment.
                let kept_from = lines.filter(|_| target.has_log).copied().fold(target.first_offset, Offset::max);
                let is_obsolete = offsets_of(entry.bytes).is_none_or(|offsets| offsets.end <= kept_from);
                if !is_obsolete && !replays.get(&token).is_some_and(|(_, replay)| entry.is_in(&replay.file)) {
                    // The batches are keyed by base offset, which orders them and drops duplicates.
                    let found = Batches::stored(entry.bytes).flatten();
                    batches.extend(found.map(|batch| (batch.base_offset(), batch.bytes().to_vec())));
                }
                Ok(())
            })?;
        }

        for (target, batches) in unapplied.into_values().filter(|(_, batches)| !batches.is_empty()) {
            let bytes = batches.into_values().collect::<Vec<_>>().concat();
            let omitted_bytes =
                self.keep_batches(target, &bytes).map_err(|error| self.write_failed(names::JOURNALS[0], &error))?;
            // If the copy is incomplete, the journal files are the only source of the rest, so they are kept as
            // corrupt.
            for file in files.iter_mut().filter(|file| omitted_bytes > 0 && file.has_token(target.token)) {
                file.has_unapplied_batches = true;
            }
        }
        Ok(())
    }

    /// Writes the batches to a copy of truncated records, from which an operator can produce them again. Returns the
    /// number of bytes that did not fit into the limit for such copies.
    fn keep_batches(&self, target: &Target, bytes: &[u8]) -> Result<u64, StorageError> {
        let partition = &target.name.partition;
        let offsets = offsets_of(bytes).unwrap_or_default();
        let slice = in_memory(bytes).map_err(|error| StorageError::io("read", &self.path, error))?;
        let source = CopySource {
            partition,
            topic_id: target.name.topic_id,
            epoch: Batches::stored(bytes).flatten().next().map_or(NO_EPOCH, |batch| batch.leader_epoch()),
            offsets: offsets.clone(),
            // The high watermark is unknown.
            high_watermark: -1,
            each_slice: &|visit| visit(offsets.start, slice.clone()),
        };
        let (copy, omitted_bytes) = self.write_copy(source, Truncation::Unapplied)?;

        self.health.run.record_discarded_batches();
        tracing::error!(
            %partition, first_offset = offsets.start, last_offset = offsets.end - 1, copy = %copy.display(), omitted_bytes,
            "keeping a copy of journal entries that do not continue their segment"
        );
        Ok(omitted_bytes)
    }

    /// Converts an I/O error during replay. The page cache may have dropped records, so the next start must not rely on
    /// it.
    fn replay_failed(&self, operation: &'static str, segment: &Path, error: io::Error) -> DirectoryError {
        // This removes `vltava-boot`, the file that vouches for the page cache.
        self.health.run.discard();
        DirectoryError::io(operation, segment, error)
    }
}

/// Wraps bytes in a file on an in-memory disk, because a copy is written from file slices.
fn in_memory(bytes: &[u8]) -> io::Result<FileSlice> {
    let disk = Disk::memory();
    disk.create_dir_all(Path::new("/journal"))?;
    let file = disk.open(Path::new("/journal/batches"), Open::Create)?;
    file.write_all_at(&[IoSlice::new(bytes)], 0)?;
    Ok(FileSlice { file, position: 0, length: u32::try_from(bytes.len()).map_err(io::Error::other)?, bytes: None })
}
