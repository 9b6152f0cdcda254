//! Deletes segments by age, by size or below the log start offset, and deletes whole logs.
//!
//! Files are first renamed, which does not affect reads in flight, and are removed later.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use runtime::Disk;
use types::{NO_EPOCH, Offset, TimestampMs, Uuid, canary};

use super::state::LogState;
use super::writer::{OpenLog, closed};
use super::{Deletion, Log};
use crate::error::StorageError;
use crate::names;
use crate::options::LogOptions;
use crate::segment::{Health, Segment};

/// Renamed files that are pending removal. If this value is dropped, the next startup removes them.
#[derive(Debug)]
#[must_use]
pub struct Removal {
    disk: Disk,
    health: Arc<Health>,
    paths: Vec<PathBuf>,
    delay: Duration,
    /// A drain fsyncs the logs that depend on the directory's journal, a write-ahead log, and then removes its files.
    /// For a deleted log that has used the journal: the journal's drain count at the time of the deletion.
    journal_drains: Option<u64>,
}

impl Removal {
    pub(crate) fn new(disk: Disk, health: Arc<Health>, paths: Vec<PathBuf>, delay_ms: i64) -> Removal {
        let delay = Duration::from_millis(u64::try_from(delay_ms).unwrap_or(0));
        Removal { disk, health, paths, delay, journal_drains: None }
    }

    /// How long to wait for reads in flight before the removal: `file.delete.delay.ms`.
    pub fn delay(&self) -> Duration {
        self.delay
    }

    /// Removes the files.
    pub fn run(self) -> Result<(), StorageError> {
        // `check` fails if the log directory is offline. A failed removal below takes it offline.
        self.health.check()?;
        // Remove the log's records from the journal too. Until then, journal replay recognizes the deleted log by its
        // renamed directory.
        if let Some(drains) = self.journal_drains {
            self.health.journal.drain_after(&self.health, drains)?;
        }

        for path in &self.paths {
            // Only the files of segments end in `.deleted`. Any other path is a partition directory.
            let is_file = path.to_string_lossy().ends_with(names::DELETED);
            match if is_file { self.disk.remove_file(path) } else { self.disk.remove_dir_all(path) } {
                Err(error) if error.kind() != io::ErrorKind::NotFound => {
                    let error = StorageError::io("remove", path, error);
                    self.health.fail(&error);
                    return Err(error);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Log {
    /// Applies retention, which deletes nothing at or above the high watermark. Returns the pending removal of the
    /// files.
    pub fn retain(&self, now_ms: TimestampMs) -> Result<Option<Removal>, StorageError> {
        let mut options = self.options.load_full();
        // In a tiered log, the retention limits may apply to the remote segments instead of the local ones.
        if !self.state.peek(|state| self.expires_locally(state)) {
            // Delete only the segments below the log start offset.
            Arc::make_mut(&mut options).delete = false;
        }

        // Most logs have nothing to delete, so check before opening the log for writing.
        if deletable(&self.state.load(), &options, self.follows_leader(), now_ms)?.is_none() {
            return Ok(None);
        }
        self.with_writer(|open| {
            let state = self.state.load();
            let Some(keep_from) = deletable(&state, &options, self.follows_leader(), now_ms)? else { return Ok(None) };
            // The active segment can be deleted only after a roll has closed it.
            if keep_from >= state.end.offset && state.active().is_some_and(|active| active.size() > 0) {
                self.roll_at(open, state.end.offset)?;
            }
            self.delete_before(open, keep_from, &options).map(Some)
        })
    }

    /// The offset before which [`Log::retain`] would delete the records, if the log had these options.
    pub fn expired_end(&self, options: &LogOptions, now_ms: TimestampMs) -> Result<Option<Offset>, StorageError> {
        let state = self.state.load();
        let is_follower = false;
        if self.expires_locally(&state) { deletable(&state, options, is_follower, now_ms) } else { Ok(None) }
    }

    /// Removes the closed segments that end at or before this offset, and moves the log's start there.
    fn delete_before(
        &self,
        open: &mut OpenLog,
        keep_from: Offset,
        options: &LogOptions,
    ) -> Result<Removal, StorageError> {
        let state = self.state.load();
        let count = closed(&state)
            .iter()
            .zip(state.segments.iter().skip(1))
            .take_while(|(_, next)| next.base_offset <= keep_from)
            .count();

        // A power failure may keep only some of the deletions. The snapshot at the resulting first segment is then the
        // only record of earlier producers, so fsync each of them.
        for index in 1..=count {
            self.secure_snapshot(open, &state, index)?;
        }
        self.dir.sync_directory()?;
        // Announce the new first segment in `vltava-run`, so that the next startup does not take the deletion for a
        // loss.
        self.dir.record_first_segment(state.segments[count].base_offset);
        self.move_start(open, state.segments[count].base_offset);

        // Rename before updating the list. Otherwise an fsync in between would skip segments that a power failure can
        // bring back, perhaps with an incomplete last batch.
        // The producer snapshot at each segment's base offset is deleted with it.
        let keeps_snapshot = false;
        let marked = state.segments[..count].iter().map(|segment| {
            open.producers.snapshots.remove(&segment.base_offset);
            segment.mark_deleted(keeps_snapshot)
        });
        let marked: Result<Vec<_>, _> = marked.collect();
        // The segments leave the list even if a rename has failed. The error is returned afterwards.
        self.publish(|state, _| state.segments = state.segments[count..].to_vec().into());
        let paths = marked?.iter().flatten().map(|name| self.dir.file(name)).collect();

        // List the remaining segments in `vltava-run`.
        self.record_segments();
        tracing::info!(partition = %self.dir.partition, segments = count, log_start = self.log_start_offset(), "deleted old segments");
        Ok(Removal::new(self.dir.disk.clone(), self.dir.health(), paths, options.file_delete_delay_ms))
    }

    /// Moves the log's start up to this offset.
    /// The high watermark, the leader epochs and the producer state follow it.
    fn move_start(&self, open: &mut OpenLog, offset: Offset) {
        let moved = self.publish(|state, _| {
            let moves = offset > state.log_start;
            if moves {
                state.log_start = offset;
                if state.high_watermark.offset < offset {
                    state.high_watermark = state.mark(offset);
                }
            }
            moves
        });
        if moved {
            // In memory only: the file may keep the old entries until its next write. The call fails only if the
            // epochs cannot be loaded.
            let _ = self.change_epochs(|epochs| ((), epochs.truncate_start(offset)));
            if open.producers.end() < offset {
                open.producers.set_end(offset);
            }
        }
    }

    /// Raises the log start offset to this offset, which must not be above the high watermark. The next [`Log::retain`]
    /// deletes the segments before it. Returns the log start offset, which is durable after the directory's next
    /// checkpoint.
    pub fn delete_records_before(&self, offset: Offset) -> Result<Offset, StorageError> {
        let state = self.state.load();
        if offset < 0 || offset > state.high_watermark.offset {
            let log_start = state.log_start;
            // The valid range ends at the high watermark, so the error reports that as the log end.
            let log_end = state.high_watermark.offset;
            return Err(StorageError::OffsetOutOfRange { offset, log_start, log_end });
        }
        if offset > state.log_start {
            let epoch = self.latest_epoch().unwrap_or(NO_EPOCH);
            self.advance_log_start(offset)?;
            // Replicas must distinguish this deletion from a start offset that retention or a lost file has raised.
            self.record_deletion(Deletion { offset, epoch });
        }
        Ok(self.log_start_offset())
    }

    /// Raises the log start offset to the leader's, at most to the log end offset.
    pub fn advance_log_start(&self, offset: Offset) -> Result<(), StorageError> {
        if offset <= self.log_start_offset() {
            return Ok(());
        }
        self.with_writer(|open| {
            self.move_start(open, offset.min(self.log_end_offset()));
            Ok(())
        })
    }

    /// Takes the log offline, and keeps its directory under another name. Returns the new path.
    pub fn rename_as_stray(&self) -> Result<PathBuf, StorageError> {
        let mut writer = self.writer.lock();
        // `delete` rejects all further writes. It returns false if the log was already deleted.
        if writer.delete() {
            // This only lowers the directory's count of logs.
            self.dir.health().remove_log();
            // Startup replays the journal only into partitions that are in use, so the segment itself must be fsynced.
            self.stop_journaling()?;
            // This withdraws the log's entries from the journal. After a failure, the next startup only keeps a
            // needless copy.
            self.withdraw_if_possible(&self.dir.health());
        }
        self.dir.rename_as_stray()
    }

    /// Deletes the log: renames its directory at once, and returns the pending removal. Returns `None` if it had no
    /// directory.
    pub fn delete(&self) -> Result<Option<Removal>, StorageError> {
        let mut writer = self.writer.lock();
        // The appends that still wait to be written fail.
        if let Some(open) = writer.opened() {
            open.queue.fail(StorageError::Deleted { partition: self.dir.partition.to_string() });
        }
        // `delete` rejects all further writes. It returns false if the log was already deleted.
        if writer.delete() {
            self.dir.health().remove_log();
        }
        if !self.dir.disk.exists(&self.dir.path()) {
            return Ok(None);
        }

        let id = Uuid::from_bytes(runtime::random_bytes());
        let path = self.dir.rename_as_deleted(&names::deleted_directory(&self.dir.partition, id))?;
        let delay = self.options.load().file_delete_delay_ms;
        let health = self.dir.health();
        // A replica that is added again has the same topic id and segment names, so withdraw this log's entries from
        // the journal. Otherwise a replay could write them into the new log.
        self.withdraw_if_possible(&health);
        let journal_drains = self.has_used_journal().then(|| health.journal.drains());
        Ok(Some(Removal { journal_drains, ..Removal::new(self.dir.disk.clone(), health, vec![path], delay) }))
    }
}

/// The offset before which segments can be deleted, if any. This includes the active segment, after a roll, if all of
/// it exceeds the time or size limit.
fn deletable(
    state: &LogState,
    options: &LogOptions,
    is_follower: bool,
    now: TimestampMs,
) -> Result<Option<Offset>, StorageError> {
    let total: u64 = (0..state.segments.len()).map(|index| state.size_of(index)).sum();
    // The bytes above `retention.bytes`. A negative limit means that there is none. The size and time limits apply only
    // with `options.delete`, which means that `cleanup.policy` contains `delete`.
    let mut excess = match u64::try_from(options.retention_bytes) {
        Ok(allowed) if options.delete => total.saturating_sub(allowed),
        _ => 0,
    };

    let mut keep_from = None;
    for index in 0..state.segments.len() {
        let size = state.size_of(index);
        let next = state.segments.get(index + 1).map(|next| next.base_offset);
        let end = next.unwrap_or(state.end.offset);
        // Uncommitted records stay, and so does an empty active segment. A canary is a deliberate bug that only tests
        // enable.
        if (end > state.high_watermark.offset && !canary::planted("retention-above-high-watermark"))
            || (next.is_none() && size == 0)
        {
            break;
        }

        // A follower deletes only below its log start offset. Its clock and its segment boundaries differ from the
        // leader's, which may still serve these records.
        if is_follower && end > state.log_start {
            break;
        }

        // A closed segment below the log start offset is deleted under any cleanup policy.
        let before_start = next.is_some_and(|next| next <= state.log_start);
        // A segment is deleted for size only if the rest of the log still has at least `retention.bytes`.
        let exceeds_size = options.delete && excess >= size && excess > 0;
        if !before_start && !exceeds_size && !has_expired(state, index, options, now)? {
            break;
        }
        excess = excess.saturating_sub(size);
        keep_from = Some(end);
    }
    Ok(keep_from)
}

/// Returns true if the segment with this index has exceeded `retention.ms`. If its files were removed, which shows as
/// `Corrupt`, its age is unknown, so it expires with the next segment that has records.
fn has_expired(state: &LogState, index: usize, options: &LogOptions, now: TimestampMs) -> Result<bool, StorageError> {
    let candidates =
        (index..state.segments.len()).filter(|candidate| *candidate == index || state.size_of(*candidate) > 0);
    let mut results =
        candidates.map(|candidate| is_too_old(&state.segments[candidate], state.size_of(candidate), options, now));
    results.find(|result| !matches!(result, Err(StorageError::Corrupt { .. }))).unwrap_or(Ok(false))
}

/// Returns true if the segment's newest record has exceeded `retention.ms`. Records without timestamps are as old as
/// their file.
pub(super) fn is_too_old(
    segment: &Segment,
    size: u64,
    options: &LogOptions,
    now: TimestampMs,
) -> Result<bool, StorageError> {
    if !options.delete || options.retention_ms < 0 {
        return Ok(false);
    }

    // Compaction has emptied the segment, and it must not block the deletion of later ones.
    if size == 0 {
        return Ok(true);
    }
    Ok(segment.newest_ms()?.is_some_and(|newest| now.saturating_sub(newest) > options.retention_ms))
}
