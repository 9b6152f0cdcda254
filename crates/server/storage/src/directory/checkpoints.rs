//! The checkpoint files, which cover all logs of a directory. A file is written only when its content has changed, so
//! an idle node writes nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use foldhash::HashMap;
use types::{Offset, SharedSort, TopicPartition};

use super::LogDirectory;
use super::changes::Listing;
use crate::error::StorageError;
use crate::format::clean_shutdown;
use crate::format::logs_checkpoint::{self, ClosedLog};
use crate::format::offset_checkpoint::{self, Offsets};
use crate::log::Log;
use crate::names;
use crate::threads::on_threads;

/// A checkpoint starts one thread per this many changed logs. The file system merges concurrent fsyncs.
const LOGS_PER_THREAD: usize = 32;
const MAX_CHECKPOINT_THREADS: usize = 4;

/// The CRC and length of the content that was last written to each file.
pub(super) type Written = HashMap<&'static str, (u32, usize)>;

/// Per file, the entries to preserve: those of unusable logs, and those of logs that the next writer may not know yet.
pub(super) type Kept = HashMap<&'static str, Offsets>;

impl LogDirectory {
    /// Checkpoints the logs: fsyncs the changed ones, then writes the recovery points and log start offsets. A log that
    /// fails keeps its old recovery point and does not affect the others. Returns the first error. A log that was
    /// deleted since the list was made is not an error.
    pub fn checkpoint(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        let raised = self.raise_recovery_points(logs);
        self.write_checkpoint(logs).and(raised)
    }

    /// The first step of [`LogDirectory::checkpoint`]. It accepts any subset of the logs.
    pub fn raise_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        // A simulated disk needs a repeatable order.
        // With 0 threads, the work runs on the caller's thread.
        let changed = if self.disk.is_memory() { 0 } else { logs.iter().filter(|log| log.needs_checkpoint()).count() };
        let threads = (changed / LOGS_PER_THREAD).min(MAX_CHECKPOINT_THREADS);
        // A light checkpoint skips the producer snapshot and the indexes, which recovery can rebuild.
        let may_be_light = true;
        let results = on_threads(threads, logs, |log| log.raise_recovery_point(may_be_light));
        results.into_iter().filter(|result| !matches!(result, Err(StorageError::Deleted { .. }))).collect()
    }

    /// The second step of [`LogDirectory::checkpoint`]. It needs all logs of the directory.
    pub fn write_checkpoint(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_recovery_points(logs)?;
        self.write_log_starts(logs)?;
        // The logs are fsynced, so this is a cheap moment to switch the files of the journal, their shared write-ahead
        // log.
        self.health.journal.checkpoint(&self.health)
    }

    /// Writes the current recovery points.
    pub(crate) fn write_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_offsets(names::RECOVERY_POINTS, logs, Log::recovery_point)
    }

    /// Writes the log start offsets. Later writes preserve these entries, because the next caller's list may predate
    /// one of these logs, and deleted records must not reappear.
    pub fn write_log_starts(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        {
            let mut kept = self.kept.lock();
            let advanced = logs.iter().filter(|log| self.has(log) && log.log_start_offset() > 0);
            let lines = advanced.map(|log| (log.partition().clone(), log.log_start_offset()));
            kept.entry(names::LOG_STARTS).or_default().extend(lines);
        }
        // A deletion records that a leader has deleted records on purpose, which distinguishes the new log start from a
        // lost file.
        self.store_deletions(logs.iter().map(Arc::as_ref).filter(|log| self.has(log)))?;
        self.write_offsets(names::LOG_STARTS, logs, Log::log_start_offset)
    }

    /// Writes the high watermarks.
    pub fn write_high_watermarks(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_offsets(names::HIGH_WATERMARKS, logs, Log::high_watermark)
    }

    /// Returns true if the log is still in this directory. A list of logs may predate a move or a deletion. The log's
    /// entries are then already removed, and must not reappear for a new log of the same name.
    pub(super) fn has(&self, log: &Log) -> bool {
        log.is_in(&self.health) && !log.is_deleted()
    }

    /// Replaces one checkpoint file with `offset` of each log, and the preserved entries of logs that are not listed.
    fn write_offsets(
        &self,
        name: &'static str,
        logs: &[Arc<Log>],
        offset: impl Fn(&Log) -> Offset,
    ) -> Result<(), StorageError> {
        // This fails if the directory is offline.
        self.health.check()?;
        // Read the offsets under the lock, so that the last write has the newest values.
        let mut written = self.written.lock();
        // A log's current offset replaces its preserved entry. Zeros are left out, because a missing line means offset
        // 0.
        let kept = self.kept.lock();
        let mut lines: BTreeMap<&TopicPartition, Offset> =
            kept.get(name).into_iter().flatten().map(|(partition, &offset)| (partition, offset)).collect();
        lines.extend(logs.iter().filter(|log| self.has(log)).map(|log| (log.partition(), offset(log))));
        lines.retain(|_, offset| *offset > 0);
        let content = offset_checkpoint::encode(lines.into_iter());

        // A second file has each log's latest leader epoch. If a replica later lacks committed records, a higher epoch
        // at their offsets shows that they were replaced, and so are lost. The epochs are read after the high
        // watermarks and written before them, so that no record below a high watermark has a later epoch than the
        // stored one.
        if name == names::HIGH_WATERMARKS {
            self.write_if_changed(&mut written, names::COMMITTED_EPOCHS, &self.encode_epochs(logs))?;
        }
        self.write_if_changed(&mut written, name, &content)
    }

    fn write_if_changed(&self, written: &mut Written, name: &'static str, content: &[u8]) -> Result<(), StorageError> {
        let fingerprint = (crc_fast::crc32_iscsi(content), content.len());
        if written.get(name) == Some(&fingerprint) {
            return Ok(());
        }
        self.write_file(name, content)?;
        written.insert(name, fingerprint);
        Ok(())
    }

    /// Removes the entries of deleted partitions, so that a new log of the same name does not inherit them. Call it
    /// after [`Log::delete`] and before [`LogDirectory::create_log`].
    pub fn remove_checkpoints(&self, partitions: &[TopicPartition]) -> Result<(), StorageError> {
        // `vltava-run` lists the segments of the running process. This keeps the next startup from expecting these
        // logs.
        self.record_removal(partitions);
        self.remove_lines(names::MISSING_SEGMENTS, partitions)?;
        self.remove_deletions(partitions)?;
        for name in [names::RECOVERY_POINTS, names::LOG_STARTS, names::HIGH_WATERMARKS, names::CLEANED_TO] {
            self.edit(name, |offsets| {
                let before = offsets.len();
                let mut kept = self.kept.lock();
                for partition in partitions {
                    offsets.remove(partition);
                    kept.entry(name).or_default().remove(partition);
                }
                offsets.len() < before
            })?;
        }
        Ok(())
    }

    /// Writes the entries of a complete, fsynced log that is about to move here. They are preserved even if the next
    /// writer does not know the log yet.
    /// `cleaned_to` is how far the log is compacted, by the checkpoint of its old directory.
    pub(super) fn prepare_for(&self, log: &Log, cleaned_to: Option<Offset>) -> Result<(), StorageError> {
        let line = |name: &'static str, offset: Offset| {
            self.edit(name, |offsets| {
                // A missing line means offset 0.
                let before = match offset {
                    0 => offsets.remove(log.partition()),
                    _ => offsets.insert(log.partition().clone(), offset),
                };
                self.kept.lock().entry(name).or_default().insert(log.partition().clone(), offset);
                before.unwrap_or(0) != offset
            })
        };

        // `vltava-run` gets the log's end offset and segments, against which a startup after a crash checks the log. If
        // the fsync fails, `sync` discards that file instead of returning an error.
        self.health.run.append(|| log.end_line());
        self.health.run.sync();
        self.store_deletions(std::iter::once(log))?;
        line(names::RECOVERY_POINTS, log.log_end_offset())?;
        line(names::LOG_STARTS, log.log_start_offset())?;
        line(names::HIGH_WATERMARKS, log.high_watermark())?;
        self.edit(names::CLEANED_TO, |offsets| match cleaned_to {
            Some(offset) => offsets.insert(log.partition().clone(), offset) != Some(offset),
            None => offsets.remove(log.partition()).is_some(),
        })
    }

    /// Lowers the checkpoints of truncated logs. Call it before the next append to them, because recovery never
    /// truncates below the stored recovery point.
    pub fn lower_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        // Records that replace the truncated ones have not been compacted.
        self.edit(names::CLEANED_TO, |offsets| lower(offsets, logs, Log::log_end_offset))?;
        self.edit(names::HIGH_WATERMARKS, |offsets| lower(offsets, logs, Log::log_end_offset))?;
        self.edit(names::LOG_STARTS, |offsets| lower(offsets, logs, Log::log_start_offset))?;
        // The file has a line for each partition, and a leader change can truncate thousands of logs. So it is read
        // only if a recovery point has moved back.
        if !logs.iter().any(|log| log.has_lowered_recovery_point()) {
            return Ok(());
        }
        self.edit(names::RECOVERY_POINTS, |offsets| lower(offsets, logs, Log::recovery_point))
    }

    /// Removes the lines of these partitions from one checkpoint file.
    pub(super) fn remove_lines(&self, name: &'static str, partitions: &[TopicPartition]) -> Result<(), StorageError> {
        if partitions.is_empty() {
            return Ok(());
        }
        self.edit(name, |offsets| partitions.iter().filter_map(|partition| offsets.remove(partition)).count() > 0)
    }

    /// Edits a checkpoint file, and writes it if `change` returns true.
    pub(super) fn edit(
        &self,
        name: &'static str,
        change: impl FnOnce(&mut Offsets) -> bool,
    ) -> Result<(), StorageError> {
        // The offsets of this file are kept in memory, and can be ahead of it.
        if name == names::CLEANED_TO {
            return self.edit_cleaned(change);
        }
        self.health.check()?;
        let mut written = self.written.lock();
        let mut offsets = self.read_offsets(name)?;
        if change(&mut offsets) {
            let lines = offsets.iter().map(|(partition, &offset)| (partition, offset));
            // The remembered checksum describes the old content, and must not suppress a later write.
            written.remove(name);
            self.write_file(name, &offset_checkpoint::encode(lines))?;
        }
        Ok(())
    }

    pub(super) fn read_offsets(&self, name: &str) -> Result<Offsets, StorageError> {
        let path = self.path.join(name);
        let content = match self.disk.read(&path) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Offsets::new()),
            Err(error) => return Err(self.failed("read", &path, error)),
        };
        match offset_checkpoint::decode(&content) {
            // This file is only an optimization, and the next compaction rewrites it.
            Err(_) if name == names::CLEANED_TO => Ok(Offsets::new()),
            decoded => decoded.map_err(|reason| StorageError::Corrupt { path, position: 0, reason }),
        }
    }

    /// Preserves the entries of unusable logs until these logs can be loaded again.
    pub(super) fn keep(&self, name: &'static str, offsets: Offsets) {
        self.kept.lock().insert(name, offsets);
    }

    /// Converts an I/O error, and takes the directory offline unless the disk is merely full.
    pub(super) fn failed(&self, operation: &'static str, path: &Path, error: io::Error) -> StorageError {
        let error = StorageError::io(operation, path, error);
        if !matches!(error, StorageError::DiskFull { .. }) {
            self.health.fail(&error);
        }
        error
    }

    fn write_file(&self, name: &str, content: &[u8]) -> Result<(), StorageError> {
        let path = self.path.join(name);
        self.write_durably(&path, content)
    }

    /// Closes the logs and writes the clean-shutdown marker with `broker_epoch` (-1 if there is none). After an error
    /// there is no marker, and the next start runs recovery. Several threads let the file system merge fsyncs.
    pub fn close(&self, logs: &[Arc<Log>], broker_epoch: i64, threads: usize) -> Result<(), StorageError> {
        self.health.journal.stop();
        let closed: Result<Vec<_>, _> = on_threads(threads, logs, |log| self.close_log(log)).into_iter().collect();
        let mut closed: Vec<ClosedLog> = closed?.into_iter().flatten().collect();
        closed.shared_sort_by(|one, other| one.partition.cmp(&other.partition));

        self.write_recovery_points(logs)?;
        self.write_log_starts(logs)?;
        self.write_high_watermarks(logs)?;
        self.write_cleaned_offsets()?;
        // All logs are fsynced, so this removes the journal's files.
        self.health.journal.close(&self.health)?;

        // With a broker epoch in the marker, the next startup needs neither `vltava-run` nor `vltava-boot`, which this
        // removes.
        if broker_epoch >= 0 {
            self.health.run.discard();
        }
        // The summary of the logs is valid only with the marker, so the marker is written last.
        self.write_file(names::LOGS, &logs_checkpoint::encode(broker_epoch, &closed))?;
        self.write_file(names::CLEAN_SHUTDOWN, &clean_shutdown::encode(broker_epoch))
    }

    /// Returns the log's line in the summary, or `None` if the log was deleted or moved to another directory.
    fn close_log(&self, log: &Log) -> Result<Option<ClosedLog>, StorageError> {
        let summary = log.close()?;
        if !self.has(log) {
            return Ok(None);
        }
        let path = log.path();
        let listing = Listing::of(&self.disk, &path).map_err(|error| self.failed("list", &path, error))?;
        Ok(Some(ClosedLog { partition: log.partition().clone(), summary, fingerprint: Some(listing.fingerprint) }))
    }
}

/// Lowers each log's entry to `offset` if it is higher. Returns true if an entry changed.
fn lower(offsets: &mut Offsets, logs: &[Arc<Log>], offset: impl Fn(&Log) -> Offset) -> bool {
    let mut lowered = false;
    for log in logs {
        let limit = offset(log);
        if let Some(stored) = offsets.get_mut(log.partition()).filter(|stored| **stored > limit) {
            *stored = limit;
            lowered = true;
        }
    }
    lowered
}
