//! Stores the log start offsets of individual logs, and the deletions that advanced them (`log/start.rs`).

use std::io;
use std::sync::Arc;

use types::TopicPartition;

use super::LogDirectory;
use crate::error::StorageError;
use crate::format::deletions::{self, Deletions};
use crate::log::Log;
use crate::names;

impl LogDirectory {
    /// Makes the log start offsets of these logs durable, with their deletions (see `store_deletions`). The checkpoint
    /// file has a line for each partition, and those of all other logs stay as they are.
    pub fn store_log_starts(&self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        // `has` is false for a log that was deleted or moved to another directory since the caller listed it.
        self.store_deletions(logs.iter().map(Arc::as_ref).filter(|log| self.has(log)))?;
        // `edit` passes the entries of the checkpoint file, and writes the file if the closure returns true.
        self.edit(names::LOG_STARTS, |offsets| {
            let mut kept = self.kept.lock();
            let mut has_changed = false;
            for log in logs.iter().filter(|log| self.has(log)) {
                let start = log.log_start_offset();
                // A later checkpoint rewrites the file from a list of logs that may lack this one. `kept` has the
                // entries that it preserves all the same. In the file, a missing line means offset 0.
                kept.entry(names::LOG_STARTS).or_default().insert(log.partition().clone(), start);
                has_changed |= offsets.insert(log.partition().clone(), start).unwrap_or(0) != start;
            }
            has_changed
        })
    }

    /// Stores the deletion of each log that has one: the offset and leader epoch up to which a leader has deleted
    /// records that retention would keep.
    pub(super) fn store_deletions<'l>(&self, logs: impl Iterator<Item = &'l Log>) -> Result<(), StorageError> {
        let mut logs = logs.filter(|log| log.deletion().is_some()).peekable();
        if logs.peek().is_none() {
            return Ok(());
        }
        self.edit_deletions(|all| {
            all.extend(logs.filter_map(|log| Some((log.partition().clone(), (log.topic_id(), log.deletion()?)))));
        })
    }

    pub(super) fn remove_deletions(&self, partitions: &[TopicPartition]) -> Result<(), StorageError> {
        self.edit_deletions(|all| {
            for partition in partitions {
                all.remove(partition);
            }
        })
    }

    /// Loads each log's deletion. A log without one is fetched again if it starts later than the leader's log.
    pub(super) fn load_deletions(&self, logs: &[Arc<Log>]) {
        let all = self.read_deletions().unwrap_or_default();
        for log in logs {
            // A line with another topic id belongs to an earlier topic of the same name.
            if let Some((_, deletion)) = all.get(log.partition()).filter(|(id, _)| *id == log.topic_id()) {
                log.record_deletion(*deletion);
            }
        }
    }

    fn edit_deletions(&self, change: impl FnOnce(&mut Deletions)) -> Result<(), StorageError> {
        // This fails if the log directory is offline.
        self.health.check()?;
        // The lock of the checkpoint files keeps concurrent edits from overwriting each other.
        let _written = self.written.lock();
        let before = self.read_deletions()?;
        let mut all = before.clone();
        change(&mut all);
        if all == before {
            return Ok(());
        }
        self.write_durably(&self.path.join(names::DELETIONS), &deletions::encode(&all))
    }

    fn read_deletions(&self) -> Result<Deletions, StorageError> {
        let path = self.path.join(names::DELETIONS);
        match self.disk.read(&path) {
            Ok(content) => Ok(deletions::decode(&content)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Deletions::new()),
            Err(error) => Err(self.failed("read", &path, error)),
        }
    }
}
