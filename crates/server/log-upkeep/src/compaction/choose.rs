//! Which log comes next: of those that are due, the one with the largest dirty part.

use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use conditions::Raiser;
use conditions::table::logs::COMPACTION_FAILED;
use replicas::partition::Partition;
use storage::{Cleanable, Log, LogDirectory};
use types::TopicPartition;

use super::Compaction;

/// Logs that are not looked at.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// A thread is at work on them.
    running: HashSet<TopicPartition>,
    /// They cannot be compacted.
    uncleanable: BTreeMap<TopicPartition, Raiser>,
}

impl Taken {
    /// A run is over.
    pub(super) fn give_back(&mut self, partition: &TopicPartition) {
        self.running.remove(partition);
    }
}

/// Leaves a log alone until the next start, or until it is no longer compacted.
pub(super) fn mark_uncleanable(compaction: &Compaction, log: &Log, cause: &dyn std::fmt::Display) {
    // It is dropped under the lock, which the metrics also take.
    let raiser = compaction.logs.conditions.non_blocking_raiser();
    let name = log.partition();
    raiser.raise(COMPACTION_FAILED.because(cause).partition(&name.topic, name.partition).path(log.path().display()));
    compaction.taken.lock().uncleanable.insert(name.clone(), raiser);
}

/// A log to compact.
pub(super) struct Choice {
    pub(super) partition: Arc<Partition>,
    pub(super) log: Arc<Log>,
    pub(super) directory: Arc<LogDirectory>,
    pub(super) cleanable: Cleanable,
}

/// The dirtiest log that is due; nobody else gets it until it is given back.
pub(super) fn dirtiest(compaction: &Compaction) -> Option<Choice> {
    let (mut best, mut dirtiest, mut longest) = (None::<Choice>, 0.0f64, 0);
    for (directory, log, mut cleanable) in candidates(compaction) {
        dirtiest = dirtiest.max(cleanable.dirty_ratio());
        longest = longest.max(cleanable.overdue_ms);
        let due = cleanable.is_due(log.options().min_cleanable_dirty_ratio);
        let better = best.as_ref().is_none_or(|best| best.cleanable.dirty_ratio() < cleanable.dirty_ratio());
        if due
            && better
            && let Some(partition) = replica_of(compaction, &log)
            && !partition.is_damaged()
            && let end = partition.compactable_end()
            && end > cleanable.first_dirty
        {
            cleanable.first_uncleanable = cleanable.first_uncleanable.min(end);
            best = Some(Choice { partition, log, directory, cleanable });
        }
    }
    compaction.stats.looked(compaction.logs.clock.now_ms(), dirtiest, longest);
    let choice = best?;
    compaction.taken.lock().running.insert(choice.log.partition().clone());
    Some(choice)
}

fn replica_of(compaction: &Compaction, log: &Log) -> Option<Arc<Partition>> {
    compaction.logs.partitions.topic(&log.partition().topic)?.partition(log.partition().partition)
}

/// The logs that may be compacted, and what there is to do.
fn candidates(compaction: &Compaction) -> Vec<(Arc<LogDirectory>, Arc<Log>, Cleanable)> {
    let now_ms = compaction.logs.clock.now_ms();
    let mut found = Vec::new();
    let mut there = HashSet::new();
    for (directory, logs) in compaction.logs.directories.grouped(&compaction.logs.partitions.all()) {
        let compacted: Vec<_> = logs.into_iter().filter(|log| log.options().compact).collect();
        if compacted.is_empty() || directory.failure().is_some() {
            continue;
        }
        let cleaned_to = directory.cleaned_to().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read cleaner-offset-checkpoint; compacting from the log start offset");
            BTreeMap::new()
        });
        for log in compacted {
            let partition = log.partition().clone();
            there.insert(partition.clone());
            if is_taken(compaction, &partition) || compaction.moves.has(&partition) {
                continue;
            }
            match log.cleanable(cleaned_to.get(&partition).copied(), now_ms) {
                Ok(None) => {}
                Ok(Some(cleanable)) => {
                    if cleanable.is_reset
                        && let Err(error) = directory.set_cleaned_to(&log, cleanable.first_dirty)
                    {
                        tracing::warn!(%partition, %error, "cannot reset the first dirty offset in cleaner-offset-checkpoint");
                    }
                    found.push((directory.clone(), log, cleanable));
                }
                Err(error) => mark_uncleanable(compaction, &log, &error),
            }
        }
    }
    // Another topic of the same name deserves a new try.
    compaction.taken.lock().uncleanable.retain(|partition, _| there.contains(partition));
    found
}

fn is_taken(compaction: &Compaction, partition: &TopicPartition) -> bool {
    let taken = compaction.taken.lock();
    taken.running.contains(partition) || taken.uncleanable.contains_key(partition)
}

/// For each directory: how many logs cannot be compacted, and how many bytes of them are dirty.
pub(crate) fn uncleanable(compaction: &Compaction) -> Vec<(Arc<LogDirectory>, usize, u64)> {
    let names: HashSet<TopicPartition> = compaction.taken.lock().uncleanable.keys().cloned().collect();
    let grouped = compaction.logs.directories.grouped(&compaction.logs.partitions.all());
    let is_corrupt = |log: &Log| log.options().compact && replica_of(compaction, log).is_some_and(|it| it.is_damaged());
    let of_directory = |(directory, logs): (Arc<LogDirectory>, Vec<Arc<Log>>)| {
        let uncleanable: Vec<_> =
            logs.iter().filter(|log| names.contains(log.partition()) || is_corrupt(log)).collect();
        if uncleanable.is_empty() {
            return (directory, 0, 0);
        }
        let cleaned_to = directory.cleaned_to().unwrap_or_default();
        let dirty = |log: &Arc<Log>| {
            let known = cleaned_to.get(log.partition()).copied();
            log.cleanable(known, compaction.logs.clock.now_ms())
                .ok()
                .flatten()
                .map_or(0, |cleanable| cleanable.dirty_bytes)
        };
        let bytes = uncleanable.iter().map(|log| dirty(log)).sum();
        (directory, uncleanable.len(), bytes)
    };
    grouped.into_iter().map(of_directory).collect()
}
