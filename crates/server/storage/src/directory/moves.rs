//! Replicas that change their log directory, and what a start makes of one that was caught in between.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::Arc;

use foldhash::HashMap;
use types::{TopicPartition, Uuid};

use super::{LoadedLogs, LogDirectory};
use crate::error::StorageError;
use crate::log::{Log, Move, Pace, Relocation, Removal};
use crate::names;
use crate::segment::Home;

impl LogDirectory {
    /// Takes a log over from another directory of this node, while it is used; waits for the disks. From the moment at which it is here,
    /// this directory's files speak of it. Gives back what is to be removed in the other directory, or how the move was ended. After an
    /// error the log is as it was, and where it was; only the directory at fault is offline.
    pub fn take_over(
        &self,
        log: &Log,
        from: &LogDirectory,
        how: Move<'_>,
    ) -> Result<Result<Option<Removal>, Pace>, StorageError> {
        self.health.check()?;
        from.health.check()?;
        let taken = self.path.join(names::partition_directory(log.partition()));
        if self.disk.exists(&taken) {
            return Err(StorageError::Occupied { path: taken });
        }
        let name = names::future_directory(log.partition(), Uuid::from_bytes(runtime::random_bytes()));
        self.futures.lock().insert(name.clone());
        let moved = self.take_over_as(&name, log, from, how);
        self.futures.lock().remove(&name);
        // Only one of them has the log. Where the other one's files keep a line, it matters to the next log of its name alone.
        let without = if log.is_in(&self.health) { from } else { self };
        if without.failure().is_none()
            && let Err(error) = without.forget(std::slice::from_ref(log.partition()))
        {
            tracing::warn!(partition = %log.partition(), %error, "cannot remove the checkpointed offsets of a log that is in another directory");
        }
        moved
    }

    /// Keeps the files of a log that cannot be used under another name, so that another log can have theirs. Gives back where they are.
    pub fn set_aside(&self, partition: &TopicPartition) -> Result<PathBuf, StorageError> {
        let path = self.path.join(names::partition_directory(partition));
        let home = Home::new(self.disk.clone(), partition.clone(), path, self.health.clone());
        let kept = home.set_aside()?;
        self.forget(std::slice::from_ref(partition))?;
        Ok(kept)
    }

    fn take_over_as(
        &self,
        name: &str,
        log: &Log,
        from: &LogDirectory,
        how: Move<'_>,
    ) -> Result<Result<Option<Removal>, Pace>, StorageError> {
        let path = self.path.join(name);
        let future = Home::new(self.disk.clone(), log.partition().clone(), path, self.health.clone());
        let prepare = || {
            let cleaned_to = from.cleaned_offset(log.partition())?;
            self.prepare_for(log, cleaned_to)
        };
        log.relocate(&Relocation { future: &future, how, prepare: &prepare })
    }
}

/// Where a partition was found in two directories, a move was interrupted between its last two steps: the log that goes further stays,
/// which is the one of the later leader epoch, then the longer, then the first. The others get names of their own, and are kept.
pub fn settle_duplicates(loaded: &mut [(Arc<LogDirectory>, LoadedLogs)]) -> Result<(), StorageError> {
    let mut places: HashMap<TopicPartition, Vec<usize>> = HashMap::default();
    for (index, (_, found)) in loaded.iter().enumerate() {
        found.logs.iter().for_each(|log| places.entry(log.partition().clone()).or_default().push(index));
    }
    let mut twice: Vec<_> = places.into_iter().filter(|(_, indexes)| indexes.len() > 1).collect();
    twice.sort_unstable();
    for (partition, indexes) in twice {
        let logs = indexes.iter().filter_map(|&index| find(&loaded[index].1, &partition).map(|log| (index, log)));
        // Of equals the first: the reversed index decides.
        let best = logs.max_by_key(|(index, log)| (log.latest_epoch(), log.log_end_offset(), Reverse(*index)));
        let Some((best, used)) = best.map(|(index, log)| (index, log.path())) else { continue };
        for index in indexes.into_iter().filter(|&index| index != best) {
            let (directory, found) = &mut loaded[index];
            let Some(log) = find(found, &partition).cloned() else { continue };
            found.logs.retain(|other| !Arc::ptr_eq(other, &log));
            // A log that was never written has no directory to keep.
            if !directory.disk.exists(&log.path()) {
                drop(log.delete()?);
                continue;
            }
            let kept = log.set_aside()?;
            directory.forget(std::slice::from_ref(&partition))?;
            tracing::warn!(
                %partition,
                used = %used.display(),
                kept = %kept.display(),
                "found a partition in two log directories: using the log with the higher end offset and setting the \
                 other aside"
            );
        }
    }
    Ok(())
}

fn find<'f>(found: &'f LoadedLogs, partition: &TopicPartition) -> Option<&'f Arc<Log>> {
    found.logs.iter().find(|log| log.partition() == partition)
}
