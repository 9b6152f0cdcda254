//! Chooses the next log to compact. A scan of all logs queues those that are due, the one with the highest dirty ratio
//! first. That is the fraction of the log's cleanable bytes that no run has compacted yet.

use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use conditions::Raiser;
use conditions::table::logs::COMPACTION_FAILED;
use replica_manager::partition::Partition;
use storage::{Cleanable, Log, LogDirectory};
use types::{Backoff, SharedSort, TopicPartition};

use super::Compaction;

/// The logs that wait for a thread, and those that a scan skips.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// They were due at the last scan, or have just been compacted and may need another run.
    pub(super) queue: VecDeque<TopicPartition>,
    /// A thread is compacting them.
    running: HashSet<TopicPartition>,
    /// They cannot be compacted.
    uncleanable: BTreeMap<TopicPartition, Uncleanable>,
}

/// The pauses between the attempts at a log that could not be compacted. Each may read the whole log.
const RETRIES: Backoff = Backoff::new(Duration::from_secs(300), Duration::from_secs(6 * 3_600));

#[derive(Debug)]
struct Uncleanable {
    /// Holds the condition.
    _raiser: Raiser,
    failures: u32,
    next_attempt: Duration,
}

impl Taken {
    /// Releases a log after its run.
    pub(super) fn give_back(&mut self, partition: &TopicPartition) {
        self.running.remove(partition);
    }
}

/// Leaves a log alone for a while. Retention, a deletion or a repair may remove the cause meanwhile.
pub(super) fn mark_uncleanable(compaction: &Compaction, log: &Log, cause: &dyn std::fmt::Display) {
    // The raiser holds the health condition until it is dropped. It is dropped under the lock of `taken`, which the
    // metrics also take, so it must be of the kind that never waits for a disk.
    let raiser = compaction.logs.conditions.non_blocking_raiser();
    let name = log.partition();
    raiser.raise(COMPACTION_FAILED.because(cause).partition(&name.topic, name.partition).path(log.path().display()));

    let mut taken = compaction.taken.lock();
    let failures = taken.uncleanable.get(name).map_or(1, |earlier| earlier.failures + 1);
    let next_attempt = compaction.logs.clock.monotonic() + RETRIES.exact_delay(failures);
    taken.uncleanable.insert(name.clone(), Uncleanable { _raiser: raiser, failures, next_attempt });
}

/// Ends the condition of a log that has been compacted or is not due, if it had one.
pub(super) fn mark_cleanable(compaction: &Compaction, name: &TopicPartition) {
    let earlier = compaction.taken.lock().uncleanable.remove(name);
    if earlier.is_some() {
        compaction.logs.conditions.repaired(&COMPACTION_FAILED, format_args!("{name} can be compacted again"));
    }
}

/// A log to compact.
pub(super) struct Choice {
    pub(super) partition: Arc<Partition>,
    pub(super) log: Arc<Log>,
    pub(super) directory: Arc<LogDirectory>,
    pub(super) cleanable: Cleanable,
}

/// Visits all compacted logs, and replaces the queue. Returns the logs that are not being compacted and have kept
/// expired tombstones or markers for a silent replica, which is one that was in the ISR but did not respond.
/// The caller queries those replicas again, because the log's next run may be days away.
pub(super) fn scan(compaction: &Compaction) -> Vec<Arc<Partition>> {
    let mut due = Vec::new();
    let mut with_silent_replicas = Vec::new();
    let mut compacted = HashSet::new();
    let mut dirtiest = 0.0f64;
    let mut longest_delay_ms = 0;

    for partition in compaction.logs.partitions.all().iter().filter(|partition| partition.log().options().compact) {
        let name = partition.log().partition();
        compacted.insert(name.clone());
        // `awaited` is the replicas for which the log's last run has kept expired tombstones or markers.
        let is_waiting = partition.awaited().iter().any(|awaited| awaited.is_silent);
        if is_waiting && !compaction.taken.lock().running.contains(name) {
            with_silent_replicas.push(partition.clone());
        }

        let Some(choice) = examine(compaction, partition) else { continue };
        let ratio = choice.cleanable.dirty_ratio();
        dirtiest = dirtiest.max(ratio);
        // `overdue_ms` is how long the log has had records older than `max.compaction.lag.ms`. The two maxima are
        // metrics.
        longest_delay_ms = longest_delay_ms.max(choice.cleanable.overdue_ms);
        if choice.if_due().is_some() {
            due.push((ratio, name.clone()));
        } else {
            mark_cleanable(compaction, name);
        }
    }
    compaction.stats.record_scan(compaction.logs.clock.now_ms(), dirtiest, longest_delay_ms);

    // `shared_sort_by` is a `sort_by` that compiles to less code.
    due.shared_sort_by(|one, other| other.0.total_cmp(&one.0));
    let mut taken = compaction.taken.lock();
    taken.queue = due.into_iter().map(|(_, name)| name).collect();
    // Logs that are gone or no longer compacted are forgotten. Another topic of the same name deserves a new try.
    taken.uncleanable.retain(|name, _| compacted.contains(name));
    with_silent_replicas
}

/// The first queued log that is still due. No other thread gets it until it is released.
pub(super) fn next(compaction: &Compaction) -> Option<Choice> {
    loop {
        let name = compaction.taken.lock().queue.pop_front()?;
        let Some(partition) = replica_of(compaction, &name) else { continue };
        if let Some(choice) = examine(compaction, &partition).and_then(Choice::if_due) {
            compaction.taken.lock().running.insert(name);
            return Some(choice);
        }
    }
}

impl Choice {
    /// The choice, if the log is dirty enough or overdue, and has no corrupt segment that waits for its repair.
    fn if_due(mut self) -> Option<Choice> {
        if !self.cleanable.is_due(self.log.options().min_cleanable_dirty_ratio) || self.partition.is_damaged() {
            return None;
        }
        // A mirror's copy must not be compacted beyond this offset, because its source may have stopped compacting.
        let end = self.partition.compactable_end();
        self.cleanable.first_uncleanable = self.cleanable.first_uncleanable.min(end);
        (end > self.cleanable.first_dirty).then_some(self)
    }
}

fn replica_of(compaction: &Compaction, name: &TopicPartition) -> Option<Arc<Partition>> {
    compaction.logs.partitions.topic(&name.topic)?.partition(name.partition)
}

/// What there is to compact in a log now. `None` if there is nothing, or if the log must be left alone.
fn examine(compaction: &Compaction, partition: &Arc<Partition>) -> Option<Choice> {
    let log = partition.log().clone();
    let name = log.partition();
    let directory = compaction.logs.directories.at(partition.directory())?.clone();
    // A log that is moving to another directory is not compacted.
    if directory.failure().is_some() || is_taken(compaction, name) || compaction.moves.has(name) {
        return None;
    }

    let cleaned_to = directory.cleaned_offset(name).unwrap_or_else(|error| {
        tracing::warn!(%error, "cannot read cleaner-offset-checkpoint; compacting from the log start offset");
        None
    });
    let cleanable = log.cleanable(cleaned_to, compaction.logs.clock.now_ms());
    // `cleanable` is `Ok(None)` if compaction is off or the log is empty.
    let cleanable = cleanable.inspect_err(|error| mark_uncleanable(compaction, &log, error)).ok()??;
    // The checkpointed offset is outside the log, and is replaced.
    if cleanable.is_reset
        && let Err(error) = directory.set_cleaned_to(&log, cleanable.first_dirty)
    {
        tracing::warn!(partition = %name, %error, "cannot reset the first dirty offset in cleaner-offset-checkpoint");
    }
    Some(Choice { partition: partition.clone(), log, directory, cleanable })
}

/// Whether a log is being compacted, or has failed and is not due for a retry. Without `vltava.auto.repair.enable`, a
/// failed log is not retried.
fn is_taken(compaction: &Compaction, partition: &TopicPartition) -> bool {
    let taken = compaction.taken.lock();
    let waits = |uncleanable: &Uncleanable| {
        compaction.logs.clock.monotonic() < uncleanable.next_attempt || !compaction.logs.may_repair()
    };
    taken.running.contains(partition) || taken.uncleanable.get(partition).is_some_and(waits)
}

/// For each directory: how many logs cannot be compacted, and how many bytes of them are dirty.
pub(crate) fn uncleanable(compaction: &Compaction) -> Vec<(Arc<LogDirectory>, usize, u64)> {
    let names: HashSet<TopicPartition> = compaction.taken.lock().uncleanable.keys().cloned().collect();
    let grouped = compaction.logs.directories.grouped(&compaction.logs.partitions.all());
    let is_corrupt = |log: &Log| {
        log.options().compact && replica_of(compaction, log.partition()).is_some_and(|replica| replica.is_damaged())
    };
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
