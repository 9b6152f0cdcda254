//! The files over all logs of a directory. A file is written only when its content has changed, so that an idle node writes nothing.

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

/// A checkpoint starts a thread for each this many changed logs. The file system merges concurrent fsyncs.
const LOGS_PER_THREAD: usize = 32;
const MAX_CHECKPOINT_THREADS: usize = 4;

/// CRC and length of what each file holds.
pub(super) type Written = HashMap<&'static str, (u32, usize)>;

/// What each file says about logs that cannot be used, and about those that whoever writes it may not know of yet.
pub(super) type Kept = HashMap<&'static str, Offsets>;

impl LogDirectory {
    /// Checkpoints the logs: each is synced as far as it has changed, then the recovery points and log starts are written. A log
    /// that fails keeps its old recovery point, and does not keep the others from theirs; the first failure is given back. One that was
    /// deleted since the list was made is none.
    pub fn checkpoint(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        let raised = self.raise_recovery_points(logs);
        self.write_checkpoint(logs).and(raised)
    }

    /// The first part of [`LogDirectory::checkpoint`], for any of the logs.
    pub fn raise_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        // A simulated disk needs a repeatable order.
        let changed = if self.disk.is_memory() { 0 } else { logs.iter().filter(|log| log.needs_checkpoint()).count() };
        let threads = (changed / LOGS_PER_THREAD).min(MAX_CHECKPOINT_THREADS);
        let results = on_threads(threads, logs, |log| log.raise_recovery_point(true));
        results.into_iter().filter(|it| !matches!(it, Err(StorageError::Deleted { .. }))).collect()
    }

    /// The second part, which needs all logs of the directory.
    pub fn write_checkpoint(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_recovery_points(logs)?;
        self.write_log_starts(logs)?;
        self.health.journal.checkpoint(&self.health)
    }

    /// Writes the recovery points as they are.
    pub(crate) fn write_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_offsets(names::RECOVERY_POINTS, logs, Log::recovery_point)
    }

    /// Writes the logs' first offsets. They stay in the file, whoever writes it next: his list may be older than one of these logs, and
    /// what was deleted must not come back.
    pub fn write_log_starts(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        {
            let mut kept = self.kept.lock();
            let begun = logs.iter().filter(|log| self.has(log) && log.log_start_offset() > 0);
            let lines = begun.map(|log| (log.partition().clone(), log.log_start_offset()));
            kept.entry(names::LOG_STARTS).or_default().extend(lines);
        }
        self.store_deletions(logs.iter().map(Arc::as_ref).filter(|log| self.has(log)))?;
        self.write_offsets(names::LOG_STARTS, logs, Log::log_start_offset)
    }

    /// Writes the high watermarks.
    pub fn write_high_watermarks(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        self.write_offsets(names::HIGH_WATERMARKS, logs, Log::high_watermark)
    }

    /// Is the log here? A list of logs may be older than a move to another directory, or than a deletion: then the lines are gone, and
    /// another log of the name must not find them again.
    pub(super) fn has(&self, log: &Log) -> bool {
        log.is_in(&self.health) && !log.is_deleted()
    }

    fn write_offsets(
        &self,
        name: &'static str,
        logs: &[Arc<Log>],
        offset: impl Fn(&Log) -> Offset,
    ) -> Result<(), StorageError> {
        self.health.check()?;
        // The offsets are read under the lock: whoever writes last has not read first.
        let mut written = self.written.lock();
        // Zero is what a missing line means.
        let kept = self.kept.lock();
        let mut lines: BTreeMap<&TopicPartition, Offset> =
            kept.get(name).into_iter().flatten().map(|(partition, &offset)| (partition, offset)).collect();
        lines.extend(logs.iter().filter(|log| self.has(log)).map(|log| (log.partition(), offset(log))));
        lines.retain(|_, offset| *offset > 0);
        let content = offset_checkpoint::encode(lines.into_iter());
        // Read after the high watermarks and written before them, so that no record below one has a later epoch.
        if name == names::HIGH_WATERMARKS {
            self.write_if_changed(&mut written, names::COMMITTED_EPOCHS, &self.encode_epochs(logs))?;
        }
        self.write_if_changed(&mut written, name, &content)
    }

    fn write_if_changed(&self, written: &mut Written, name: &'static str, content: &[u8]) -> Result<(), StorageError> {
        let mark = (crc_fast::crc32_iscsi(content), content.len());
        if written.get(name) == Some(&mark) {
            return Ok(());
        }
        self.write_file(name, content)?;
        written.insert(name, mark);
        Ok(())
    }

    /// These partitions are gone: another log of their name must not find what was said about them. Comes after [`Log::delete`] and
    /// before [`LogDirectory::create_log`].
    pub fn forget(&self, partitions: &[TopicPartition]) -> Result<(), StorageError> {
        self.record_removal(partitions);
        self.remove_lines(names::MISSING_SEGMENTS, partitions)?;
        self.forget_deletions(partitions)?;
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

    /// A log is about to be here, complete and synced: what the files say is true of it from now on, also when they are written by
    /// somebody who does not know of it yet.
    pub(super) fn prepare_for(&self, log: &Log, cleaned_to: Option<Offset>) -> Result<(), StorageError> {
        let line = |name: &'static str, offset: Offset| {
            self.edit(name, |offsets| {
                // Zero is what a missing line means.
                let before = match offset {
                    0 => offsets.remove(log.partition()),
                    _ => offsets.insert(log.partition().clone(), offset),
                };
                self.kept.lock().entry(name).or_default().insert(log.partition().clone(), offset);
                before.unwrap_or(0) != offset
            })
        };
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

    /// These logs were truncated. Comes before anything is appended to them again: recovery never cuts below the recovery point that
    /// it finds.
    pub fn lower_recovery_points(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        // What is appended in the place of what was cut is dirty.
        self.edit(names::CLEANED_TO, |offsets| lower(offsets, logs, Log::log_end_offset))?;
        self.edit(names::HIGH_WATERMARKS, |offsets| lower(offsets, logs, Log::log_end_offset))?;
        self.edit(names::LOG_STARTS, |offsets| lower(offsets, logs, Log::log_start_offset))?;
        // The file has a line for each partition, and a change of leader can truncate thousands of logs.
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

    /// Changes lines of a file, and writes it where `change` says that it has.
    pub(super) fn edit(
        &self,
        name: &'static str,
        change: impl FnOnce(&mut Offsets) -> bool,
    ) -> Result<(), StorageError> {
        if name == names::CLEANED_TO {
            return self.edit_cleaned(change);
        }
        self.health.check()?;
        let mut written = self.written.lock();
        let mut offsets = self.read_offsets(name)?;
        if change(&mut offsets) {
            let lines = offsets.iter().map(|(partition, &offset)| (partition, offset));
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
            // It only saves work, and the next run writes it anew.
            Err(_) if name == names::CLEANED_TO => Ok(Offsets::new()),
            decoded => decoded.map_err(|reason| StorageError::Damaged { path, position: 0, reason }),
        }
    }

    /// What the files say about logs that cannot be used stays, for the day when they can.
    pub(super) fn keep(&self, name: &'static str, offsets: Offsets) {
        self.kept.lock().insert(name, offsets);
    }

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

    /// Closes the logs cleanly and marks the directory as clean. `broker_epoch` goes into the mark, -1 where there is none. After
    /// an error there is no mark, and the next start recovers. Several threads let the file system put syncs together.
    pub fn close(&self, logs: &[Arc<Log>], broker_epoch: i64, threads: usize) -> Result<(), StorageError> {
        self.health.journal.stop();
        let closed: Result<Vec<_>, _> = on_threads(threads, logs, |log| self.close_log(log)).into_iter().collect();
        let mut closed: Vec<ClosedLog> = closed?.into_iter().flatten().collect();
        closed.shared_sort_by(|one, other| one.partition.cmp(&other.partition));
        self.write_recovery_points(logs)?;
        self.write_log_starts(logs)?;
        self.write_high_watermarks(logs)?;
        self.write_cleaned_offsets()?;
        self.health.journal.close(&self.health)?;
        if broker_epoch >= 0 {
            self.health.run.discard();
        }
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

/// Lowers what is said about these logs where it is above what they have; true where that changed anything.
fn lower(offsets: &mut Offsets, logs: &[Arc<Log>], offset: impl Fn(&Log) -> Offset) -> bool {
    let mut lowered = false;
    for log in logs {
        let limit = offset(log);
        if let Some(promised) = offsets.get_mut(log.partition()).filter(|promised| **promised > limit) {
            (*promised, lowered) = (limit, true);
        }
    }
    lowered
}
