//! When an acknowledgement waits for the disk. Readers then wait too (`high_watermark.rs`).
//!
//! With two or more replicas in the ISR, `acks=all` means that all of them have the records. With one, no other machine
//! has them, so this broker fsyncs first. A log has one fsync at a time, and the requests that arrive meanwhile share
//! the next ([`thread_handover::SyncRequests`]). Many logs of a directory share one fsync of its journal
//! ([`thread_handover::SyncTurns`]).

use std::collections::BTreeMap;
use std::sync::Arc;

use thread_handover::Next;
use tokio::time::Instant;
use types::{ErrorCode, Offset, TimestampMs, canary};

use super::{Partition, PartitionContext};

/// `vltava.durability`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// On two brokers at least, or on disk.
    ReplicatedOrSynced,
    /// On disk, always.
    Synced,
    /// As in Kafka: only `flush.messages` and `flush.ms` make the acknowledgement wait for the disk.
    Kafka,
}

impl Durability {
    /// The mode of this name. The configuration rejects other names.
    pub fn named(name: &str) -> Durability {
        match name {
            "synced" => Durability::Synced,
            "kafka" => Durability::Kafka,
            _ => Durability::ReplicatedOrSynced,
        }
    }

    /// Does `acks=all` need an fsync with an ISR of this size?
    pub fn needs_sync(self, in_sync: usize) -> bool {
        match self {
            Durability::ReplicatedOrSynced => in_sync < 2,
            Durability::Synced => true,
            Durability::Kafka => false,
        }
    }
}

impl Partition {
    /// Must appended records be fsynced before the response? `vltava.durability` applies to `acks=all` only, and
    /// `flush.messages` and `flush.ms` to every request.
    #[inline]
    pub fn awaits_disk(&self, needs_isr: bool, now_ms: TimestampMs) -> bool {
        let durability = self.context.durability;
        let is_required = match durability {
            _ if !needs_isr => false,
            // Only this mode needs the lock of the role.
            Durability::ReplicatedOrSynced => {
                durability.needs_sync(self.as_leader(|leader| leader.in_sync().len()).unwrap_or(0))
            }
            Durability::Synced => true,
            Durability::Kafka => false,
        };
        is_required || self.log.needs_sync(now_ms)
    }

    /// Waits until the records before `end` are fsynced.
    pub async fn synced(&self, end: Offset, deadline: Instant) -> ErrorCode {
        // A canary is a deliberate bug that only tests turn on.
        if self.log.synced_offset() >= end || canary::planted("acknowledged-before-sync") {
            return ErrorCode::None;
        }
        let result = self.syncs.wait_for(end, || self.result_or_request_sync(end));
        tasks::timeout_at(deadline, result).await.unwrap_or(ErrorCode::RequestTimedOut)
    }

    /// The result of waiting for an fsync up to `end`. While there is none, this requests the fsync.
    fn result_or_request_sync(&self, end: Offset) -> Option<ErrorCode> {
        if self.log.synced_offset() >= end {
            return Some(ErrorCode::None);
        }
        if self.syncs.has_failed() {
            return Some(ErrorCode::KafkaStorageError);
        }
        if self.log.log_end_offset() < end {
            // This broker has become a follower, and has truncated the records.
            return Some(ErrorCode::NotLeaderOrFollower);
        }

        self.request_sync(end);
        None
    }

    /// Requests an fsync, unless the records before `end` are fsynced.
    pub fn begin_sync_up_to(&self, end: Offset) {
        if self.log.synced_offset() < end {
            self.request_sync(end);
        }
    }

    /// The same for several partitions, which can then share one fsync.
    pub fn begin_syncs<'p>(wanted: impl Iterator<Item = (&'p Arc<Partition>, Offset)>) {
        Partition::request_syncs(wanted.filter(|(partition, end)| partition.log.synced_offset() < *end));
    }

    /// Like [`Partition::request_sync`], for partitions that can share one fsync.
    pub(super) fn request_syncs<'p>(wanted: impl Iterator<Item = (&'p Arc<Partition>, Offset)>) {
        let mut by_directory: BTreeMap<usize, Vec<Arc<Partition>>> = BTreeMap::new();
        for (partition, end) in wanted {
            // `request` returns false if the log's running fsync will start the next one.
            if partition.syncs.request(end) {
                by_directory.entry(partition.directory()).or_default().push(partition.clone());
            }
        }

        for (directory, partitions) in by_directory {
            schedule(directory, partitions);
        }
    }

    /// Starts an fsync on a blocking thread. If one is running, its end starts the next.
    pub(super) fn request_sync(&self, end: Offset) {
        if self.syncs.request(end) {
            schedule(self.directory(), self.this.upgrade().into_iter().collect());
        }
    }

    /// Runs a requested fsync. Returns true if the caller must run another.
    fn sync_now(&self) -> bool {
        if let Err(error) = self.log.sync() {
            // The log is deleted or its directory is offline by now, so nothing more is acknowledged from it.
            if !matches!(error, storage::StorageError::Deleted { .. }) {
                tracing::error!(partition = %self, %error, "cannot fsync a log");
            }
            self.syncs.fail();
        }
        self.finish_sync()
    }

    /// Ends an fsync and wakes its waiters. Returns true if the caller must run another.
    fn finish_sync(&self) -> bool {
        let needs_another = self.syncs.finish(|| self.log.synced_offset());
        // This comes second, so that it covers every request that has found this fsync running.
        self.show_synced_records();
        needs_another
    }
}

/// Starts the requested fsyncs of logs in one directory. A few logs are fsynced directly. Many share a *round*, which
/// is one fsync of the directory's journal.
fn schedule(directory: usize, mut partitions: Vec<Arc<Partition>>) {
    // A round would skip these logs, because they have rolled or have too much new data.
    for partition in partitions.extract_if(.., |partition| partition.log.bypasses_journal()) {
        sync_alone(partition, directory);
    }

    let Some(context) = partitions.first().map(|partition| partition.context.clone()) else { return };
    // `prefers_journal` is true if a round is faster than a direct fsync even for that log alone.
    match context.sync_turns.schedule(directory, partitions, |partition| partition.log.prefers_journal()) {
        Next::Alone(partitions) => sync_each_alone(partitions, directory),
        Next::Round(round) => tasks::spawn_blocking(move || sync_in_rounds(&context, round, directory)),
        // The logs join the next round of a thread that is already running.
        Next::Wait => {}
    }
}

fn sync_each_alone(partitions: Vec<Arc<Partition>>, directory: usize) {
    for partition in partitions {
        sync_alone(partition, directory);
    }
}

/// Fsyncs one log directly. That needs one of the directory's limited turns. If none is free, the log is queued for the
/// thread that ends one.
fn sync_alone(partition: Arc<Partition>, directory: usize) {
    if partition.context.sync_turns.take(directory, || partition.clone()) {
        tasks::spawn_blocking(move || sync_in_turn(partition, directory));
    }
}

/// Fsyncs a log that has a turn in this directory, and then those that wait for one.
fn sync_in_turn(partition: Arc<Partition>, directory: usize) {
    let mut next = Some(partition);
    while let Some(partition) = next {
        let turns = &partition.context.sync_turns;
        let needs_another = partition.sync_now();

        // In a crowded directory, a busy log gives up its turn and joins the journal's rounds.
        let keeps_turn = needs_another && (!turns.is_crowded(directory) || partition.log.bypasses_journal());
        next = turns.end(directory, keeps_turn.then(|| partition.clone()));
        if needs_another && !keeps_turn {
            schedule(partition.directory(), vec![partition]);
        }
    }
}

/// Runs rounds for as long as many logs wait. A round writes the new data of several logs to their directory's journal,
/// so that one fsync makes them all durable. `round` has the logs of the first one.
fn sync_in_rounds(context: &PartitionContext, mut round: Vec<Arc<Partition>>, directory: usize) {
    // Further logs may have requested an fsync while this thread was starting, and join the first round.
    round.extend(context.sync_turns.arrivals(directory));
    loop {
        let logs: Vec<_> = round.iter().map(|partition| partition.log.clone()).collect();
        let result = storage::sync_through_journal(&logs);
        // A flush fsyncs the logs that depend on the journal's older file, and frees that file. Without it the journal
        // fills up.
        if let Some(flush) = result.flush {
            // A failure takes the directory offline, which reports it.
            tasks::spawn_blocking(move || drop(flush.run()));
        }

        // A round skips a log with a new segment or much new data, and all logs if the journal is full or has failed.
        // Those are fsynced directly. A log with further requests needs another fsync.
        let mut again = Vec::new();
        for (partition, is_durable) in round.into_iter().zip(result.is_durable) {
            if !is_durable {
                sync_alone(partition, directory);
            } else if partition.finish_sync() {
                again.push(partition);
            }
        }

        // `end_round` adds the logs that have arrived meanwhile, and chooses between another round and direct fsyncs.
        // `Wait` leaves this thread nothing to do.
        match context.sync_turns.end_round(directory, again, |partition| partition.log.prefers_journal()) {
            Next::Round(next) => round = next,
            Next::Alone(rest) => return sync_each_alone(rest, directory),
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
        let rules = TopicRules { produce: ProduceRules::default(), min_in_sync: 1, deletes: true, schemas: None };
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
        let partition = Partition::new(Uuid::ZERO, log, 0, Arc::new(rules), Arc::new(context));
        // The fsyncs that the append requests must not run, so one counts as running already.
        assert!(partition.syncs.request(0));
        let (replicas, in_sync) = (vec![1], vec![1]);
        partition.become_leader(LeaderView {
            node: 1,
            epoch: 0,
            replicas,
            uncounted_replicas: 0,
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
    fn durability_mode_and_topic_decide_whether_acks_wait_for_the_disk() {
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
    fn isr_of_one_needs_an_fsync_and_isr_of_two_does_not() {
        assert!(Durability::named("replicated-or-synced").needs_sync(1));
        assert!(!Durability::named("replicated-or-synced").needs_sync(2));
        assert!(Durability::named("synced").needs_sync(3));
        assert!(!Durability::named("kafka").needs_sync(1));
    }
}
