//! When an acknowledgement waits for the disk.
//!
//! With two or more replicas in sync, `acks=all` means that all of them have the records. With one — replication factor 1, or a
//! set that has shrunk — another machine does not have them, so this one syncs first. One sync is under way per log;
//! everything that arrives meanwhile joins the next. Many logs of a directory share one fsync of its journal (`sync_turns`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use tokio::time::Instant;
use types::{ErrorCode, Offset, TimestampMs, canary};

use super::sync_turns::Next;
use super::{Partition, PartitionContext, Waiter, Waiters};

/// `vltava.durability`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// On two machines at least, or on disk.
    ReplicatedOrSynced,
    /// On disk, always.
    Synced,
    /// As in Kafka: the acknowledgement never waits for the disk.
    Kafka,
}

impl Durability {
    /// The mode of this name; the default for any other, which the table of keys does not let through.
    pub fn named(name: &str) -> Durability {
        match name {
            "synced" => Durability::Synced,
            "kafka" => Durability::Kafka,
            _ => Durability::ReplicatedOrSynced,
        }
    }

    /// Must records be synced before `acks=all` is answered, when so many replicas are in sync?
    pub fn needs_sync(self, in_sync: usize) -> bool {
        match self {
            Durability::ReplicatedOrSynced => in_sync < 2,
            Durability::Synced => true,
            Durability::Kafka => false,
        }
    }
}

/// The sync that is under way, if any, and who waits for its end.
#[derive(Debug, Default)]
pub(super) struct Syncing {
    is_under_way: AtomicBool,
    /// The highest offset that was asked for since the last sync ended.
    wanted: AtomicI64,
    waiters: Waiters,
}

impl Partition {
    /// Must what was appended be on this node's disk before it is answered? The rule counts for answers that speak for all in-sync
    /// replicas, `flush.messages` and `flush.ms` for every one.
    pub fn awaits_disk(&self, for_all: bool, now_ms: TimestampMs) -> bool {
        let in_sync = || self.as_leader(|leader| leader.in_sync().len()).unwrap_or(0);
        for_all && self.context.durability.needs_sync(in_sync()) || self.log.needs_sync(now_ms)
    }

    /// Waits until everything before `end` is on disk.
    pub async fn synced(self: &Arc<Partition>, end: Offset, deadline: Instant) -> ErrorCode {
        if self.log.synced_offset() >= end || canary::planted("acknowledged-before-sync") {
            return ErrorCode::None;
        }
        let waiter = Waiter::default();
        let _entered = self.syncing.waiters.enter(&waiter);
        loop {
            if self.log.synced_offset() >= end {
                return ErrorCode::None;
            }
            if self.sync_failed.load(Ordering::Acquire) {
                return ErrorCode::KafkaStorageError;
            }
            if self.log.log_end_offset() < end {
                // A follower has truncated the records.
                return ErrorCode::NotLeaderOrFollower;
            }
            self.begin_sync(end);
            tokio::select! {
                biased;
                () = tasks::sleep_until(deadline) => return ErrorCode::RequestTimedOut,
                () = waiter.changed() => {}
            }
        }
    }

    /// Starts a sync if there is something before `end` that is not on disk.
    pub fn begin_sync_up_to(self: &Arc<Partition>, end: Offset) {
        if self.log.synced_offset() < end {
            self.begin_sync(end);
        }
    }

    /// The same for several partitions of a node, which can then share one fsync.
    pub fn begin_syncs<'p>(wanted: impl Iterator<Item = (&'p Arc<Partition>, Offset)>) {
        let mut by_directory: BTreeMap<usize, Vec<Arc<Partition>>> = BTreeMap::new();
        for (partition, end) in wanted {
            if partition.log.synced_offset() < end && partition.want_sync(end) {
                by_directory.entry(partition.directory()).or_default().push(partition.clone());
            }
        }
        by_directory.into_iter().for_each(|(directory, partitions)| schedule(directory, partitions));
    }

    /// Starts a sync on a thread that may wait, unless one is under way: then its end starts the next.
    fn begin_sync(self: &Arc<Partition>, end: Offset) {
        if self.want_sync(end) {
            schedule(self.directory(), vec![self.clone()]);
        }
    }

    /// Returns true if the caller has set the flag, and so must schedule the sync.
    fn want_sync(&self, end: Offset) -> bool {
        self.syncing.wanted.fetch_max(end, Ordering::SeqCst);
        !self.syncing.is_under_way.swap(true, Ordering::SeqCst)
    }

    /// Whoever calls this has set the flag. True: it stays set, because somebody waits for the next sync already.
    fn sync_now(&self) -> bool {
        if let Err(error) = self.log.sync() {
            // The directory is offline by now: nothing more is acknowledged from it.
            tracing::error!(partition = %self, %error, "cannot fsync a log");
            self.sync_failed.store(true, Ordering::Release);
        }
        self.end_sync()
    }

    /// The second half of [`Partition::sync_now`].
    fn end_sync(&self) -> bool {
        let is_wanted = self.syncing.wanted.swap(0, Ordering::SeqCst) > self.log.synced_offset().max(0);
        let goes_on = is_wanted && !self.sync_failed.load(Ordering::Acquire);
        // In one order with the waiters' count: one that enters now either sees the flag down or is woken.
        self.syncing.is_under_way.swap(goes_on, Ordering::SeqCst);
        self.syncing.waiters.wake();
        goes_on
    }
}

/// Starts the syncs of partitions whose flags the caller has set.
fn schedule(directory: usize, mut partitions: Vec<Arc<Partition>>) {
    for partition in partitions.extract_if(.., |partition| partition.log.bypasses_journal()) {
        sync_alone(partition, directory);
    }
    let Some(context) = partitions.first().map(|partition| partition.context.clone()) else { return };
    match context.sync_turns.schedule(directory, partitions, |partition| partition.log.prefers_journal()) {
        Next::Alone(partitions) => partitions.into_iter().for_each(|partition| sync_alone(partition, directory)),
        Next::Round(round) => tasks::spawn_blocking(move || sync_in_rounds(&context, round, directory)),
        Next::Wait => {}
    }
}

fn sync_alone(partition: Arc<Partition>, directory: usize) {
    if partition.context.sync_turns.take(directory, || partition.clone()) {
        tasks::spawn_blocking(move || sync_in_turn(partition, directory));
    }
}

/// Syncs a log that has a turn in this directory, and then those that wait for one.
fn sync_in_turn(partition: Arc<Partition>, directory: usize) {
    let mut next = Some(partition);
    while let Some(partition) = next {
        let turns = &partition.context.sync_turns;
        let is_wanted = partition.sync_now();
        let keeps_turn = is_wanted && (!turns.is_crowded(directory) || partition.log.bypasses_journal());
        next = turns.end(directory, keeps_turn.then(|| partition.clone()));
        if is_wanted && !keeps_turn {
            schedule(partition.directory(), vec![partition]);
        }
    }
}

/// Runs rounds of a directory's journal for as long as many logs wait.
fn sync_in_rounds(context: &PartitionContext, mut round: Vec<Arc<Partition>>, directory: usize) {
    // The requests of one read from a socket arrive while this thread wakes up.
    round.extend(context.sync_turns.arrivals(directory));
    loop {
        let logs: Vec<_> = round.iter().map(|partition| partition.log.clone()).collect();
        let result = storage::sync_through_journal(&logs);
        if let Some(flush) = result.flush {
            // A failure takes the directory offline, which reports it.
            tasks::spawn_blocking(move || drop(flush.run()));
        }
        let mut again = Vec::new();
        for (partition, is_durable) in round.into_iter().zip(result.is_durable) {
            if !is_durable {
                sync_alone(partition, directory);
            } else if partition.end_sync() {
                again.push(partition);
            }
        }
        match context.sync_turns.end_round(directory, again, |partition| partition.log.prefers_journal()) {
            Next::Round(next) => round = next,
            Next::Alone(rest) => return rest.into_iter().for_each(|partition| sync_alone(partition, directory)),
            Next::Wait => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use batch::{BatchBuilder, ProduceRules};
    use replication::LeaderView;
    use runtime::{Clock, Disk};
    use storage::{LogDirectory, LogOptions, Origin};
    use types::{TopicPartition, Uuid};

    use super::*;
    use crate::partition::{PartitionContext, SyncTurns, TopicRules};

    /// A partition with one record, of which this node has the only replica.
    fn partition(durability: Durability, options: LogOptions) -> Arc<Partition> {
        let (disk, path, clock) = (Disk::memory(), Path::new("/d"), Clock::manual(1_000));
        LogDirectory::format(&disk, path, "c", 1).unwrap();
        let directory = LogDirectory::open(&disk, path, "c", 1, clock.clone()).unwrap();
        let log = directory.create_log(TopicPartition::new("t", 0), Uuid::ZERO, Arc::new(options));
        let rules = TopicRules { produce: ProduceRules::default(), min_in_sync: 1, deletes: true };
        let (isr_changes, _) = tokio::sync::mpsc::unbounded_channel();
        let context = PartitionContext {
            clock,
            durability,
            sync_turns: SyncTurns::new(1),
            isr_changes,
            activity: Arc::default(),
            lease: Arc::default(),
            store: Arc::default(),
        };
        let partition = Arc::new(Partition::new(Uuid::ZERO, log, 0, Arc::new(rules), Arc::new(context)));
        let (replicas, in_sync) = (vec![1], vec![1]);
        partition.become_leader(LeaderView {
            node: 1,
            epoch: 0,
            replicas,
            in_sync,
            partition_epoch: 0,
            is_recovering: false,
        });
        let mut builder = BatchBuilder::new(0);
        builder.append(1, None, Some(b"v"), &[]);
        let origin = Origin::Coordinator { transaction_version: 0 };
        partition.append_own(None, &builder.build().unwrap(), origin, None).unwrap();
        partition
    }

    #[test]
    fn acknowledgements_wait_for_the_disk_as_the_rule_and_the_topic_say() {
        use Durability::{Kafka, ReplicatedOrSynced, Synced};
        let awaits = |durability, for_all| partition(durability, LogOptions::default()).awaits_disk(for_all, 1_000);
        assert!(awaits(ReplicatedOrSynced, true) && awaits(Synced, true) && !awaits(Kafka, true));
        assert!(!awaits(ReplicatedOrSynced, false) && !awaits(Synced, false) && !awaits(Kafka, false), "acks=1");
        let every_message = partition(Kafka, LogOptions { flush_messages: 1, ..LogOptions::default() });
        let every_second = partition(Kafka, LogOptions { flush_ms: 1_000, ..LogOptions::default() });
        for for_all in [false, true] {
            assert!(every_message.awaits_disk(for_all, 1_000));
            assert!(!every_second.awaits_disk(for_all, 1_999) && every_second.awaits_disk(for_all, 2_000));
        }
        every_message.log().sync().unwrap();
        assert!(!every_message.awaits_disk(false, 1_000), "all of it is there");
    }

    #[test]
    fn one_replica_syncs_two_do_not() {
        assert!(Durability::named("replicated-or-synced").needs_sync(1));
        assert!(!Durability::named("replicated-or-synced").needs_sync(2));
        assert!(Durability::named("synced").needs_sync(3));
        assert!(!Durability::named("kafka").needs_sync(1));
    }
}
