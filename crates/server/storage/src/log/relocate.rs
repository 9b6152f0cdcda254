//! Moves a log to another log directory while it is in use (KIP-113).
//!
//! ```text
//!  source/t-0                                  target/t-0.<id>-future
//!   copy in rounds while appends continue   ─▶  closed segments, the active one so far; each file fsynced
//!   ── the writer waits ───────────────────────────────────────────────────────────────────────────────
//!   the rest, epochs, producers             ─▶  all of it fsynced
//!                                               the target's checkpoint files get the log's lines
//!                                               t-0.<id>-future ─rename─▶ t-0      the log now lives here
//!   t-0 ─rename─▶ t-0.<id>-delete
//! ```
//!
//! The log stays the same object: its [`PartitionDirectory`] changes, and its files are reopened by name. Reads in
//! flight keep their open files. Until the first rename, the source is unchanged. After it, the copy is complete. A
//! power failure between the two renames leaves both directories, and the next startup keeps the one with the higher
//! end offset.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use runtime::{File, Open};
use types::{Offset, Uuid};

use super::state::LogState;
use super::writer::OpenLog;
use super::{EpochsOnDemand, Log, Removal};
use crate::error::StorageError;
use crate::format::partition_metadata;
use crate::names;
use crate::segment::{PartitionDirectory, Segment};

/// How often a move that waits for a compaction checks whether it was cancelled.
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The auxiliary files that a segment may have.
const AUXILIARY_FILES: [&str; 4] = [names::OFFSET_INDEX, names::TIME_INDEX, names::TXN_INDEX, names::SNAPSHOT];

/// Whether a running move continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveControl {
    /// The move continues.
    Continue,
    /// The move is cancelled, and the copy is removed.
    Cancel,
    /// The move stops and leaves the copy's directory, so that the next startup restarts it.
    Stop,
}

/// The progress of a move.
#[derive(Debug, Default)]
pub struct MoveProgress {
    bytes: AtomicU64,
    end: AtomicI64,
}

impl MoveProgress {
    /// Bytes of batches that were copied.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The copy has every record before this offset. It advances once per copied segment.
    pub fn end(&self) -> Offset {
        self.end.load(Ordering::Relaxed)
    }

    fn begin(&self) {
        self.bytes.store(0, Ordering::Relaxed);
        self.end.store(0, Ordering::Relaxed);
    }
}

/// The parameters of a move.
#[derive(Clone, Copy)]
pub struct Move<'m> {
    /// Receives the progress.
    pub progress: &'m MoveProgress,
    /// Called with the size of each copied chunk, except in the final round. It may block to throttle the move, and
    /// returns whether to continue.
    pub throttle: &'m dyn Fn(u64) -> MoveControl,
    /// Called when the log is in its new directory, before any append there.
    pub on_moved: &'m dyn Fn(),
    /// Bytes that are copied at once.
    pub chunk_bytes: u64,
    /// When at most this many bytes remain, the final round copies them while appends wait.
    pub final_round_bytes: u64,
}

impl<'m> Move<'m> {
    /// Uses the default of 1 MiB for both the chunks and the final round.
    pub fn new(
        progress: &'m MoveProgress,
        throttle: &'m dyn Fn(u64) -> MoveControl,
        on_moved: &'m dyn Fn(),
    ) -> Move<'m> {
        Move { progress, throttle, on_moved, chunk_bytes: 1 << 20, final_round_bytes: 1 << 20 }
    }
}

/// A move and its destination.
pub(crate) struct Relocation<'m> {
    /// The `-future` directory of the copy. It need not exist yet.
    pub future: &'m PartitionDirectory,
    pub how: Move<'m>,
    /// Called when the copy is complete. It must durably update the log's entries in the target's checkpoint files.
    pub prepare: &'m dyn Fn() -> Result<(), StorageError>,
}

/// Why a copy ends early.
enum EarlyExit {
    /// The log was truncated, so the copy must start again.
    Restart,
    Interrupted(MoveControl),
    Failed(StorageError),
}

impl From<StorageError> for EarlyExit {
    fn from(error: StorageError) -> EarlyExit {
        EarlyExit::Failed(error)
    }
}

impl Log {
    /// Moves the log, and returns the pending removal of its old directory, or `None` if no old directory is left. The
    /// inner `Err` means that `throttle` ended the move. After an error, the log is unchanged in its old directory.
    pub(crate) fn relocate(
        &self,
        relocation: &Relocation<'_>,
    ) -> Result<Result<Option<Removal>, MoveControl>, StorageError> {
        match self.relocate_exclusively(relocation) {
            Ok(removal) => Ok(Ok(removal)),
            Err(EarlyExit::Interrupted(MoveControl::Stop)) => Ok(Err(MoveControl::Stop)),
            Err(EarlyExit::Interrupted(control)) => remove(relocation.future).map(|()| Err(control)),
            Err(EarlyExit::Restart) => unreachable!("relocate_exclusively retries after a truncation"),
            Err(EarlyExit::Failed(error)) => {
                // If the target directory is offline or the removal fails, the next startup removes the copy.
                let _ = relocation.future.check().and_then(|()| remove(relocation.future));
                Err(error)
            }
        }
    }

    /// Copies the log while compaction is locked out, and starts again after each truncation.
    fn relocate_exclusively(&self, relocation: &Relocation<'_>) -> Result<Option<Removal>, EarlyExit> {
        // Compaction replaces segments, and must not create its files while the directory changes.
        let _maintenance_guard = loop {
            match self.maintenance.try_lock_for(CANCEL_CHECK_INTERVAL) {
                Some(guard) => break guard,
                // No bytes were copied. The call only checks whether the move was cancelled or stopped.
                None => throttle(relocation, 0)?,
            }
        };

        loop {
            // Remove what an earlier attempt has left.
            remove(relocation.future)?;
            relocation.how.progress.begin();
            let truncations = self.truncations.load(Ordering::Acquire);
            match (Copy { log: self, relocation, truncations, copied: BTreeMap::new() }).run() {
                Err(EarlyExit::Restart) => {
                    tracing::info!(partition = %self.dir.partition, "the log was truncated during its move; copying it again")
                }
                ended => return ended,
            }
        }
    }

    /// Switches the log to the new directory. The caller holds the writer's lock. With `copied`, the `-future`
    /// directory has a complete and fsynced copy, and gets the log's name. Otherwise the log has no files yet.
    /// Returns the pending removal of the old directory, if one is left.
    fn finish_move(&self, relocation: &Relocation<'_>, copied: bool) -> Result<Option<Removal>, StorageError> {
        (relocation.prepare)()?;
        let name = names::partition_directory(&self.dir.partition);
        if copied {
            relocation.future.rename_durably(&name)?;
        } else {
            // The directory does not exist yet, so this only sets the name under which it will be created.
            relocation.future.set_future_name(&name);
        }

        // The journal is a write-ahead log that the logs of one log directory share. This log's entries stay in that
        // of the old directory, so the log forgets them.
        self.reset_journal_membership();
        // `former` is the old partition directory. The segments close their files there, and reopen them by name.
        let former = self.dir.switch_to(relocation.future);
        for segment in self.state.load().segments.iter() {
            segment.reset_cached_state();
        }
        // The copy is fsynced up to the log end, so the synced offset and the recovery point rise to it.
        let end = self.log_end_offset();
        self.synced.fetch_max(end, Ordering::AcqRel);
        self.raise_max_recovery_point(end);
        // A running checkpoint has written its files to the old directory. A change of this counter makes it discard
        // its result.
        self.truncations.fetch_add(1, Ordering::AcqRel);
        // The epochs may also have been written to the old directory, so mark their file as out of date.
        if let EpochsOnDemand::Loaded { changed, .. } = &mut *self.epochs.write() {
            *changed = true;
        }

        (relocation.how.on_moved)();
        // A log without files may have had no directory.
        if !former.disk.exists(&former.path()) {
            return Ok(None);
        }

        let id = Uuid::from_bytes(runtime::random_bytes());
        let moved_away = former.rename_as_deleted(&names::deleted_directory(&self.dir.partition, id));
        // Keep a later startup from replaying the old directory's journal entries for this log. `health` has that
        // journal. A failure costs only a needless copy of the entries at that startup.
        self.withdraw_if_possible(&former.health());
        match moved_away {
            Ok(path) => {
                let delay = self.options.load().file_delete_delay_ms;
                Ok(Some(Removal::new(former.disk.clone(), former.health(), vec![path], delay)))
            }
            // The move has succeeded even so. On a full disk a rename can fail, so remove the files at once. If that
            // fails too, the next startup finds both directories and keeps the new one.
            Err(_) => {
                let _ = former.check().and_then(|()| remove(&former));
                Ok(None)
            }
        }
    }
}

/// Removes a directory that need not exist.
fn remove(dir: &PartitionDirectory) -> Result<(), StorageError> {
    let path = dir.path();
    match dir.disk.remove_dir_all(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(dir.failed("remove", &path, error)),
        _ => Ok(()),
    }
}

/// Reports copied bytes to the move's throttle, which may block. Fails if the move must end.
fn throttle(relocation: &Relocation<'_>, bytes: u64) -> Result<(), EarlyExit> {
    match (relocation.how.throttle)(bytes) {
        MoveControl::Continue => Ok(()),
        control => Err(EarlyExit::Interrupted(control)),
    }
}

/// A segment in the copy.
struct Copied {
    segment: Arc<Segment>,
    /// Bytes of batches.
    bytes: u64,
    /// The segment is closed, and its auxiliary files are copied too.
    complete: bool,
}

/// A copy in progress, while appends continue.
struct Copy<'m> {
    log: &'m Log,
    relocation: &'m Relocation<'m>,
    /// The log's truncation count when the copy began.
    truncations: u64,
    copied: BTreeMap<Offset, Copied>,
}

impl Copy<'_> {
    /// Copies in rounds until little remains, and then finishes the move while appends wait.
    fn run(mut self) -> Result<Option<Removal>, EarlyExit> {
        let future = self.relocation.future;
        if self.log.segment_count() > 0 {
            future.create()?;
        }

        loop {
            let state = self.load_state()?;
            let remaining = self.remaining_bytes(&state);
            if remaining <= self.relocation.how.final_round_bytes {
                break;
            }
            let is_last_round = false;
            self.round(&state, is_last_round)?;
        }

        let mut writer = self.log.writer.lock();
        // A log without segments still needs a directory if it has offsets, or a start after a crash would not find it.
        let removal = if self.log.segment_count() > 0 || self.log.log_end_offset() > 0 {
            let open = self.log.opened(&mut writer)?;
            self.finish(open)?
        } else if writer.is_deleted() {
            return Err(self.deleted());
        } else {
            let has_copy = false;
            self.log.finish_move(self.relocation, has_copy)?
        };

        // The writer's open files are those of the old directory.
        writer.reset();
        Ok(removal)
    }

    /// Completes the copy under the writer's lock, to the state of a clean shutdown. Writes nothing to the source,
    /// whose disk may be full.
    fn finish(&mut self, open: &mut OpenLog) -> Result<Option<Removal>, EarlyExit> {
        let log = self.log;
        let future = self.relocation.future;
        // Wait for a running fsync, and block new ones.
        let _sync_guard = log.sync_lock.lock();
        if self.was_truncated() {
            return Err(EarlyExit::Restart);
        }

        future.create()?;
        // Complete the time index and the producer state, as a snapshot at the log end requires.
        open.active.index_largest_timestamp();
        open.producers.set_end(log.log_end_offset());
        let state = log.state.load();
        self.drop_deleted(&state)?;
        let is_last_round = true;
        self.round(&state, is_last_round)?;

        self.write(&names::file_name(state.end.offset, names::SNAPSHOT), &open.producers.to_snapshot())?;
        self.write(names::PARTITION_METADATA, &partition_metadata::encode(log.topic_id()))?;
        if let Some(purged) = log.dir.read_if_exists(names::PURGED)? {
            self.write(names::PURGED, &purged)?;
        }

        // A gap marker is an empty file. Its name records where the log may have gaps.
        for marker in log.gap_markers()? {
            self.write(&marker, &[])?;
        }

        self.write(names::EPOCHS, &log.with_epochs(|epochs| epochs.encode())?)?;
        future.sync_directory()?;
        let has_copy = true;
        Ok(log.finish_move(self.relocation, has_copy)?)
    }

    /// The error for a log that was deleted during its move.
    fn deleted(&self) -> EarlyExit {
        StorageError::Deleted { partition: self.log.dir.partition.to_string() }.into()
    }

    /// Loads the log's state under the writer's lock, so that no roll is in progress.
    fn load_state(&mut self) -> Result<Arc<LogState>, EarlyExit> {
        let writer = self.log.writer.lock();
        if writer.is_deleted() {
            return Err(self.deleted());
        }

        let state = self.log.state.load();
        drop(writer);
        if self.was_truncated() {
            return Err(EarlyExit::Restart);
        }
        self.drop_deleted(&state)?;
        Ok(state)
    }

    /// The number of bytes that remain to be copied.
    fn remaining_bytes(&self, state: &LogState) -> u64 {
        let remaining = |index: usize| {
            let copied_bytes = self.copied.get(&state.segments[index].base_offset).map_or(0, |copied| copied.bytes);
            state.size_of(index).saturating_sub(copied_bytes)
        };
        (0..state.segments.len()).map(remaining).sum()
    }

    /// Removes the copies of segments that retention has deleted meanwhile.
    fn drop_deleted(&mut self, state: &LogState) -> Result<(), EarlyExit> {
        let is_in_log = |copied: &Copied| state.segments.iter().any(|segment| Arc::ptr_eq(segment, &copied.segment));
        let gone: Vec<Offset> =
            self.copied.iter().filter(|(_, segment)| !is_in_log(segment)).map(|(&offset, _)| offset).collect();
        for offset in gone {
            self.copied.remove(&offset);
            for kind in [names::LOG].into_iter().chain(AUXILIARY_FILES) {
                self.relocation.future.remove(&names::file_name(offset, kind))?;
            }
        }
        Ok(())
    }

    /// Copies the bytes that are not copied yet. The last round runs under the writer's lock and does not call
    /// `throttle`.
    fn round(&mut self, state: &LogState, last: bool) -> Result<(), EarlyExit> {
        for (index, segment) in state.segments.iter().enumerate() {
            // The active segment still gets appends, except in the last round.
            let may_grow = !last && index + 1 == state.segments.len();
            let (bytes, complete) =
                self.copied.get(&segment.base_offset).map_or((0, false), |copied| (copied.bytes, copied.complete));
            if complete {
                continue;
            }
            let size = state.size_of(index);
            match self.copy(segment, bytes, size, !may_grow, last) {
                Ok(()) => {}
                // Retention has deleted the segment. The next round's state will not list it.
                Err(EarlyExit::Failed(StorageError::Deleted { .. })) if !last && !self.log.dir.is_deleted() => continue,
                Err(halt) => return Err(halt),
            }
            let copied = Copied { segment: segment.clone(), bytes: size, complete: !may_grow };
            self.copied.insert(segment.base_offset, copied);
            let end = state.segments.get(index + 1).map_or(state.end.offset, |next| next.base_offset);
            self.relocation.how.progress.end.store(end, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Copies and fsyncs a segment's bytes between two positions. `closed` means that the segment will not grow, so its
    /// auxiliary files are copied too. `last` means the last round, which is not throttled.
    fn copy(&self, segment: &Segment, from: u64, to: u64, closed: bool, last: bool) -> Result<(), EarlyExit> {
        let future = self.relocation.future;
        let name = segment.name(names::LOG);
        let source = segment.file()?;
        let target = future.open(&name, Open::Create)?;
        let chunk_bytes = self.relocation.how.chunk_bytes.max(1);
        let mut buffer = vec![0; chunk_bytes.min(to - from) as usize];
        let mut position = from;

        while position < to {
            let chunk = chunk_bytes.min(to - position) as usize;
            self.read(segment, &source, &mut buffer[..chunk], position)?;
            let written = target.write_all_at(&[IoSlice::new(&buffer[..chunk])], position);
            written.map_err(|error| future.failed("write", &future.file(&name), error))?;
            position += chunk as u64;
            self.relocation.how.progress.bytes.fetch_add(chunk as u64, Ordering::Relaxed);
            if !last {
                throttle(self.relocation, chunk as u64)?;
            }
        }

        target.sync_data().map_err(|error| future.failed("sync", &future.file(&name), error))?;
        if closed {
            for kind in AUXILIARY_FILES {
                if let Some(content) = segment.read_index_file(kind)? {
                    self.write(&segment.name(kind), &content)?;
                }
            }
        }
        Ok(())
    }

    fn read(&self, segment: &Segment, source: &File, buffer: &mut [u8], position: u64) -> Result<(), EarlyExit> {
        match source.read_exact_at(buffer, position) {
            Ok(()) => Ok(()),
            // The log was truncated meanwhile.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof && self.was_truncated() => {
                Err(EarlyExit::Restart)
            }
            Err(error) => Err(segment.failed("read", error).into()),
        }
    }

    fn was_truncated(&self) -> bool {
        self.log.truncations.load(Ordering::Acquire) != self.truncations
    }

    /// Writes and fsyncs a small file of the copy. An incomplete copy is never used, so the write need not be atomic.
    fn write(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        let future = self.relocation.future;
        let file = future.open(name, Open::Create)?;
        file.set_len(content.len() as u64)
            .and_then(|()| file.write_all_at(&[IoSlice::new(content)], 0))
            .and_then(|()| file.sync_data())
            .map_err(|error| future.failed("write", &future.file(name), error))
    }
}
