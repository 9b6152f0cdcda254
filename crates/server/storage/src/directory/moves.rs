//! Moves replicas between log directories, and resolves interrupted moves at startup.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::Arc;

use foldhash::HashMap;
use types::{TopicPartition, Uuid};

use super::{LoadedLogs, LogDirectory};
use crate::error::StorageError;
use crate::log::{Log, Move, MoveControl, Relocation, Removal};
use crate::names;
use crate::segment::PartitionDirectory;

impl LogDirectory {
    /// Moves a log here from another directory of this node while the log is in use. Blocks on disk I/O. This
    /// directory's checkpoint files cover the log from the moment it arrives. The inner result has the files to remove
    /// from the source directory, or says whether the move was cancelled or stopped. After a `StorageError` the log is
    /// unchanged in the source directory, and only the directory that failed is offline.
    pub fn move_log(
        &self,
        log: &Log,
        from: &LogDirectory,
        options: Move<'_>,
    ) -> Result<Result<Option<Removal>, MoveControl>, StorageError> {
        self.health.check()?;
        from.health.check()?;
        let target = self.path.join(names::partition_directory(log.partition()));
        if self.disk.exists(&target) {
            return Err(StorageError::Occupied { path: target });
        }

        // The copy grows in a `-future` directory. Listing its name keeps the search for leftovers from removing it.
        let name = names::future_directory(log.partition(), Uuid::from_bytes(runtime::random_bytes()));
        self.futures.lock().insert(name.clone());
        let moved = self.move_via_future_directory(&name, log, from, options);
        self.futures.lock().remove(&name);

        // Whether the move has succeeded or not, only one directory has the log. A stale checkpoint entry in the other
        // affects only a later log of the same name, so a failure to remove it is only logged.
        let stale = if log.is_in(&self.health) { from } else { self };
        if stale.failure().is_none()
            && let Err(error) = stale.remove_checkpoints(std::slice::from_ref(log.partition()))
        {
            tracing::warn!(partition = %log.partition(), %error, "cannot remove the checkpointed offsets of a log that is in another directory");
        }
        moved
    }

    /// Renames the directory of an unusable log, so that a new log can take its name. Returns the new path.
    /// A stray is a directory whose records the broker keeps but does not serve.
    pub fn rename_as_stray(&self, partition: &TopicPartition) -> Result<PathBuf, StorageError> {
        let path = self.path.join(names::partition_directory(partition));
        let dir = PartitionDirectory::new(self.disk.clone(), partition.clone(), path, self.health.clone());
        let kept = dir.rename_as_stray()?;
        self.remove_checkpoints(std::slice::from_ref(partition))?;
        Ok(kept)
    }

    fn move_via_future_directory(
        &self,
        name: &str,
        log: &Log,
        from: &LogDirectory,
        options: Move<'_>,
    ) -> Result<Result<Option<Removal>, MoveControl>, StorageError> {
        let path = self.path.join(name);
        let future = PartitionDirectory::new(self.disk.clone(), log.partition().clone(), path, self.health.clone());
        // This runs when the copy is complete, and enters the log in this directory's checkpoint files before it
        // arrives.
        let prepare = || {
            // The log keeps the offset up to which it is compacted.
            let cleaned_to = from.cleaned_offset(log.partition())?;
            self.prepare_for(log, cleaned_to)
        };
        log.relocate(&Relocation { future: &future, how: options, prepare: &prepare })
    }
}

/// Resolves partitions that exist in two directories, because a move was interrupted after the copy got its final name
/// and before the original was removed. `loaded` has each log directory with the logs found in it at startup. It uses
/// the log with the latest leader epoch, then the longest, then the first. The others are removed from `loaded`, and
/// stay on disk as strays.
///
/// Logs with the same name but different topic ids all stay, because only the metadata says which topic exists.
pub fn resolve_duplicates(loaded: &mut [(Arc<LogDirectory>, LoadedLogs)]) -> Result<(), StorageError> {
    let mut locations: HashMap<(TopicPartition, Uuid), Vec<usize>> = HashMap::default();
    for (index, (_, found)) in loaded.iter().enumerate() {
        for log in &found.logs {
            locations.entry((log.partition().clone(), log.topic_id())).or_default().push(index);
        }
    }

    let mut duplicates: Vec<_> = locations.into_iter().filter(|(_, indexes)| indexes.len() > 1).collect();
    // The order of a hash map varies, so this makes the order of the renames deterministic.
    duplicates.sort_unstable();

    for ((partition, _), indexes) in duplicates {
        let logs = indexes.iter().filter_map(|&index| find(&loaded[index].1, &partition).map(|log| (index, log)));
        // The reversed index makes the first log win a tie.
        let best = logs.max_by_key(|(index, log)| (log.latest_epoch(), log.log_end_offset(), Reverse(*index)));
        let Some((best, used)) = best.map(|(index, log)| (index, log.path())) else { continue };

        for index in indexes.into_iter().filter(|&index| index != best) {
            let (directory, found) = &mut loaded[index];
            let Some(log) = find(found, &partition).cloned() else { continue };
            found.logs.retain(|other| !Arc::ptr_eq(other, &log));
            // A log that was never written has no directory to keep.
            if !directory.disk.exists(&log.path()) {
                // The result only lists files to remove, and this log has none.
                drop(log.delete()?);
                continue;
            }

            let kept = log.rename_as_stray()?;
            // The log's entries in the directory's checkpoint files must not apply to a later log with its name.
            directory.remove_checkpoints(std::slice::from_ref(&partition))?;
            tracing::warn!(
                %partition,
                used = %used.display(),
                kept = %kept.display(),
                "found a partition in two log directories: using the log with the later leader epoch, or else the \
                 higher end offset, and setting the other aside"
            );
        }
    }
    Ok(())
}

fn find<'f>(found: &'f LoadedLogs, partition: &TopicPartition) -> Option<&'f Arc<Log>> {
    found.logs.iter().find(|log| log.partition() == partition)
}
