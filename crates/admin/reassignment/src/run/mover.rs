//! Runs the moves of a plan, a limited number at a time, and waits for their end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use health::finding::some_of;
use health::snapshot::{is_deleted, size_in};
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::{Admin, AdminError, ElectionType};

use super::{Error, Observer, Progress, Throttle, about};
use crate::plan::Move;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// DescribeLogDirs lists all replicas of a broker, so the copied bytes are measured less often.
const MEASURE_INTERVAL: Duration = Duration::from_secs(3);
/// After this time without progress, the user gets a warning.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the brokers may take to show the new assignment.
const METADATA_TIMEOUT: Duration = Duration::from_secs(30);
/// Limit on the partitions of one request that only reorders replicas or elects leaders.
const PARTITIONS_PER_REQUEST: usize = 1_000;
/// In the progress bar, each move counts as this many bytes more than it copies.
const MOVE_WEIGHT: u64 = 1 << 20;

/// The state of a run.
pub(super) struct Mover<'a> {
    admin: &'a Admin,
    observer: &'a dyn Observer,
    pending: Vec<&'a Move>,
    running: BTreeMap<&'a TopicPartition, &'a Move>,
    /// The number of all moves and of the bytes that they copy.
    total: (usize, u64),
    /// The bytes that each running move had copied at the last measurement.
    copied: BTreeMap<&'a TopicPartition, u64>,
    /// The target brokers that did not respond at the last measurement.
    down: BTreeSet<NodeId>,
}

impl<'a> Mover<'a> {
    /// `resumed` are the reassignments that are in progress already.
    pub(super) fn new(
        admin: &'a Admin,
        observer: &'a dyn Observer,
        resumed: &'a [Move],
        moves: &'a [Move],
    ) -> Mover<'a> {
        let total = (resumed.len() + moves.len(), resumed.iter().chain(moves).map(Move::copied_bytes).sum());
        let running = resumed.iter().map(|planned| (&planned.key, planned)).collect();
        Mover {
            admin,
            observer,
            pending: moves.iter().collect(),
            running,
            total,
            copied: BTreeMap::new(),
            down: BTreeSet::new(),
        }
    }

    /// Returns when no reassignment of the run is in progress any more.
    /// `max_moves` limits the moves that copy data at the same time. A stall causes only a warning.
    pub(super) async fn run(mut self, throttle: &mut Throttle<'_>, max_moves: usize) -> Result<(), Error> {
        let resumed: Vec<&Move> = self.running.values().copied().collect();
        // `apply` sets the replication throttle for the topics of the moves in its first list, and lists the replicas
        // of those in its second as throttled. An earlier run may have started these moves, so `start_next` never sees
        // them.
        throttle.apply(self.admin, &resumed, &resumed).await?;

        let mut measured_at = Instant::now();
        let mut advanced_at = Instant::now();
        let mut furthest = 0;
        while !self.pending.is_empty() || !self.running.is_empty() {
            self.start_next(throttle, max_moves).await?;
            sleep(POLL_INTERVAL).await;

            // `None` lists all reassignments. A move that the controller no longer lists has completed or was
            // cancelled.
            let listed = self.admin.list_partition_reassignments(None).await?;
            let ended = self.running.extract_if(.., |key, _| !listed.contains_key(*key));
            let targets = ended.map(|(key, planned)| (key.clone(), planned.to.clone())).collect();
            // If another client has cancelled these moves, the run must not start the next ones. The caller verifies
            // the last moves.
            if !self.pending.is_empty() {
                verify(self.admin, targets).await?;
            }

            if measured_at.elapsed() > MEASURE_INTERVAL {
                self.measure().await;
                measured_at = Instant::now();
            }

            let done = self.show_progress();
            if done > furthest {
                furthest = done;
                advanced_at = Instant::now();
            } else if advanced_at.elapsed() > STALL_TIMEOUT {
                self.warn_of_stall();
                advanced_at = Instant::now();
            }
        }
        Ok(())
    }

    /// Starts as many moves as the limits allow. A move waits for a running reassignment of the same partition.
    async fn start_next(&mut self, throttle: &mut Throttle<'_>, max_moves: usize) -> Result<(), Error> {
        let mut copy_slots = max_moves.saturating_sub(self.running.len());
        let mut reorder_slots = PARTITIONS_PER_REQUEST;
        let mut starting: Vec<&'a Move> = Vec::new();
        self.pending.retain(|&planned| {
            // A move that adds no broker copies nothing, so `max_moves` does not delay it.
            let slots = if planned.added().next().is_some() { &mut copy_slots } else { &mut reorder_slots };
            let waits = *slots == 0 || self.running.contains_key(&planned.key);
            if !waits {
                *slots -= 1;
                starting.push(planned);
            }
            waits
        });

        self.running.extend(starting.iter().map(|&planned| (&planned.key, planned)));
        let running: Vec<&Move> = self.running.values().copied().collect();
        // The throttle is set first, so that it limits the moves from their start.
        throttle.apply(self.admin, &starting, &running).await?;

        // `move_partitions` lets the controller reject a change of the replica count (KIP-860). So the moves that are
        // meant to change it need the plain request.
        let (moved, resized): (Vec<&Move>, Vec<&Move>) =
            starting.into_iter().partition(|planned| planned.from.len() == planned.to.len());
        let mut outcomes =
            self.admin.move_partitions(moved.iter().map(|planned| (planned.key.clone(), planned.to.clone()))).await;
        let resized = resized.iter().map(|planned| (planned.key.clone(), Some(planned.to.clone())));
        outcomes.extend(self.admin.alter_partition_reassignments(resized).await);

        for (key, outcome) in outcomes {
            // A topic that has been deleted since the plan needs no move.
            if let Some(error) = outcome.err().filter(|error| !is_deleted(error)) {
                return Err(about(error, format!("cannot move {key}")));
            }
        }
        Ok(())
    }

    /// Measures the copied bytes for the progress bar, and warns of each target broker that stops responding.
    async fn measure(&mut self) {
        let receivers: BTreeSet<NodeId> = self.running.values().flat_map(|planned| planned.added()).collect();
        // `within` is the timeout of this call.
        let directories = self.admin.within(MEASURE_INTERVAL).describe_log_dirs(receivers).await;
        let mut down = BTreeSet::new();
        for (&id, outcome) in &directories {
            // A broker that returns an error code has responded.
            if matches!(outcome, Ok(_) | Err(AdminError::Refused { .. })) {
                continue;
            }
            down.insert(id);
            if !self.down.contains(&id) {
                self.observer.unreachable(id);
            }
        }
        self.down = down;
        let copied = |planned: &Move| -> u64 {
            planned.added().filter_map(|id| Some(size_in(directories.get(&id)?.as_ref().ok()?, &planned.key))).sum()
        };
        self.copied = self.running.iter().map(|(&key, &planned)| (key, copied(planned))).collect();
    }

    /// Reports the progress to the observer.
    /// Returns a number that grows with every copied byte and every finished move.
    fn show_progress(&self) -> u64 {
        let (moves, bytes) = self.total;
        let unfinished = || self.pending.iter().chain(self.running.values());
        let finished = moves - unfinished().count();
        let partial: u64 = self.running.keys().filter_map(|key| self.copied.get(key)).sum();
        let copied = bytes - unfinished().map(|planned| planned.copied_bytes()).sum::<u64>() + partial;
        let done = copied + finished as u64 * MOVE_WEIGHT;
        let work = (done, bytes + moves as u64 * MOVE_WEIGHT);
        // A partition may have grown since the plan, so the copied bytes can exceed the total.
        self.observer.progress(Progress { moves: (finished, moves), bytes: (copied.min(bytes), bytes), work });
        done
    }

    fn warn_of_stall(&self) {
        let keys: Vec<&TopicPartition> = self.running.keys().copied().collect();
        self.observer.warn(&format!(
            "no progress for {} s on {}: check `vltava cluster health`, and that the throttle exceeds the write rate",
            STALL_TIMEOUT.as_secs(),
            some_of(&keys)
        ));
    }
}

/// Waits until the metadata shows these replicas. A reassignment also leaves the controller's list when it is cancelled.
pub(super) async fn verify(admin: &Admin, mut targets: BTreeMap<TopicPartition, Vec<NodeId>>) -> Result<(), Error> {
    let began = Instant::now();
    while !targets.is_empty() {
        let topics: BTreeSet<String> = targets.keys().map(|key| key.topic.to_string()).collect();
        for (name, described) in admin.describe_topics(topics).await {
            match described {
                Ok(topic) => topic.partitions.iter().for_each(|partition| {
                    let key = TopicPartition::new(name.as_str(), partition.partition);
                    if targets.get(&key) == Some(&partition.replicas) {
                        targets.remove(&key);
                    }
                }),
                Err(error) if is_deleted(&error) => targets.retain(|key, _| *key.topic != *name),
                Err(error) => return Err(error.into()),
            }
        }
        if !targets.is_empty() {
            if began.elapsed() > METADATA_TIMEOUT {
                let keys: Vec<TopicPartition> = targets.into_keys().collect();
                return Err(AdminError::Invalid(format!(
                    "another client has cancelled or changed moves: {}",
                    some_of(&keys)
                ))
                .into());
            }
            sleep(POLL_INTERVAL).await;
        }
    }
    Ok(())
}

/// Elects the preferred leaders. One that is not in sync is no failure: the controller elects it later.
pub(super) async fn elect(admin: &Admin, observer: &dyn Observer, partitions: &[TopicPartition]) -> Result<(), Error> {
    let failed = elect_preferred(admin, partitions).await?;
    let failed: Vec<String> =
        failed.iter().map(|(key, error)| format!("{key} ({})", observer.explain(error))).collect();
    if !failed.is_empty() {
        observer.warn(&format!("preferred leaders were not elected: {}", some_of(&failed)));
    }
    Ok(())
}

/// Elects the preferred leaders, and waits until the metadata shows them. Returns the elections that have failed.
pub async fn elect_preferred(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<Vec<(TopicPartition, AdminError)>, AdminError> {
    let mut awaited = BTreeSet::new();
    let mut failed = Vec::new();
    for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
        for (key, outcome) in admin.elect_leaders(ElectionType::Preferred, Some(chunk)).await? {
            match outcome {
                Err(error) if is_deleted(&error) => {}
                Err(error) if error.code() != Some(ErrorCode::ElectionNotNeeded) => failed.push((key, error)),
                // The election has succeeded, or the preferred replica was the leader already.
                _ => _ = awaited.insert(key),
            }
        }
    }

    let began = Instant::now();
    while !awaited.is_empty() && began.elapsed() < METADATA_TIMEOUT {
        let topics: BTreeSet<String> = awaited.iter().map(|key| key.topic.to_string()).collect();
        let mut displaced = BTreeSet::new();
        // The elections have succeeded, so a topic that cannot be described is no failure.
        for topic in admin.describe_topics(topics).await.into_values().flatten() {
            let partitions =
                topic.partitions.iter().filter(|partition| partition.leader != partition.replicas.first().copied());
            displaced.extend(partitions.map(|partition| TopicPartition::new(topic.name.as_str(), partition.partition)));
        }
        awaited.retain(|key| displaced.contains(key));
        if !awaited.is_empty() {
            sleep(POLL_INTERVAL).await;
        }
    }
    // A partition that is still awaited after the timeout counts as failed.
    let replaced = || AdminError::Invalid("another broker leads it again".to_owned());
    failed.extend(awaited.into_iter().map(|key| (key, replaced())));
    Ok(failed)
}
