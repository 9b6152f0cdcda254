//! Executes and cancels plans, for the command line and the console.
//!
//! A run stores no state. The controller knows the reassignments in progress, and the next run plans from their targets.

mod mover;
mod throttle;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use health::ReadError as Error;
use health::finding::some_of;
use health::snapshot::{Snapshot, is_deleted};
use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::{Admin, AdminError, PartitionDescription};

use self::mover::Mover;
pub use self::mover::elect_preferred;
pub use self::throttle::Throttle;
use crate::placement::traffic_of;
use crate::plan::{Move, Reason};

/// How often, and at which interval, a cancellation reads the metadata again while that is stale.
const METADATA_RETRIES: u32 = 20;
const METADATA_INTERVAL: Duration = Duration::from_millis(250);

/// Shows a run to its operator.
pub trait Observer {
    /// Is called several times a second.
    fn progress(&self, progress: Progress);
    /// Reports a problem that does not end the run.
    fn warn(&self, text: &str);
    /// A broker has stopped responding, and the moves to it wait.
    fn unreachable(&self, broker: NodeId);
    /// The text of an error.
    fn explain(&self, error: &AdminError) -> String {
        error.to_string()
    }
}

/// Each pair is the finished part and the total.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Progress {
    /// Partitions.
    pub moves: (usize, usize),
    /// Copied bytes.
    pub bytes: (u64, u64),
    /// Both in one measure, for a progress bar.
    pub work: (u64, u64),
}

/// What a broker holds.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Load {
    /// The number of its replicas.
    pub replicas: u64,
    /// The number of partitions whose preferred leader it is.
    pub leaders: u64,
    /// The size of its replicas.
    pub bytes: u64,
    /// Its bytes in and out per second, with replication.
    pub traffic: u64,
}

/// The reassignments in progress. `from` omits the replicas that are being added, and `to` those being removed.
pub fn in_progress(snapshot: &Snapshot) -> Vec<Move> {
    let moving = snapshot.partitions.iter().filter(|partition| partition.reassignment.is_some());
    moving
        .map(|partition| Move {
            key: partition.key.clone(),
            from: partition.origin(),
            to: partition.target(),
            bytes: snapshot.size_of(partition),
            reason: Reason::Requested,
        })
        .collect()
}

/// The final replicas of every partition that moves.
/// `resumed` are the reassignments in progress. A new move of the same partition takes precedence.
pub fn targets(resumed: &[Move], moves: &[Move]) -> BTreeMap<TopicPartition, Vec<NodeId>> {
    resumed.iter().chain(moves).map(|planned| (planned.key.clone(), planned.to.clone())).collect()
}

/// Each broker's load before and after a run.
pub fn loads(snapshot: &Snapshot, targets: &BTreeMap<TopicPartition, Vec<NodeId>>) -> BTreeMap<NodeId, [Load; 2]> {
    let mut loads: BTreeMap<NodeId, [Load; 2]> = snapshot.brokers.keys().map(|id| (*id, Default::default())).collect();
    for (id, rack_reads) in &snapshot.rack_reads {
        for load in loads.entry(*id).or_default() {
            load.traffic = *rack_reads;
        }
    }

    for partition in &snapshot.partitions {
        let before = partition.origin();
        let bytes = snapshot.size_of(partition);
        let traffic = traffic_of(snapshot, &partition.key);
        // `time` is 0 before the run, and 1 after it. The first replica is the preferred leader.
        for (time, replicas) in [&before, targets.get(&partition.key).unwrap_or(&before)].into_iter().enumerate() {
            for (position, id) in replicas.iter().enumerate() {
                let load = &mut loads.entry(*id).or_default()[time];
                load.replicas += 1;
                load.leaders += u64::from(position == 0);
                load.bytes += bytes;
                load.traffic = load.traffic.saturating_add(traffic.of_replica(replicas.len(), position == 0));
            }
        }
    }
    loads
}

/// Completes the reassignments in progress and `moves`, with at most `max_moves` copies at a time. Then it elects the
/// preferred leaders of these partitions, or of all partitions with `elects_all`.
pub async fn execute(
    admin: &Admin,
    observer: &dyn Observer,
    throttle: &mut Throttle<'_>,
    moves: &[Move],
    max_moves: usize,
    elects_all: bool,
) -> Result<(), Error> {
    let resumed = in_progress(throttle.snapshot);
    // `Mover` starts the moves and waits for their end. The replication throttle is removed afterwards.
    Mover::new(admin, observer, &resumed, moves).run(throttle, max_moves).await?;
    throttle.remove(admin, observer).await?;
    let targets = targets(&resumed, moves);
    // These partitions may not have their preferred leader. The snapshot is from before the run.
    let displaced = throttle.snapshot.select(|partition| {
        targets.contains_key(&partition.key) || (elects_all && partition.leader != partition.replicas.first().copied())
    });
    // A reassignment also ends when it is cancelled, so the metadata must confirm the new replicas.
    mover::verify(admin, targets).await?;
    mover::elect(admin, observer, &displaced).await
}

/// Removes the moves of partitions without a leader from a cancellation, and returns a warning if there are any.
/// A cancellation deletes the new replicas, and theirs may have the only records.
pub fn spare_leaderless(snapshot: &Snapshot, moves: &mut Vec<Move>) -> Option<String> {
    let leaderless: BTreeSet<TopicPartition> =
        snapshot.select(|partition| partition.leader.is_none()).into_iter().collect();
    let spared: Vec<Move> = moves.extract_if(.., |planned| leaderless.contains(&planned.key)).collect();
    let first = &spared.first()?.key;
    let keys: Vec<&TopicPartition> = spared.iter().map(|planned| &planned.key).collect();
    Some(format!(
        "not cancelled, because the new replicas of a partition without a leader may have its only records: {}; \
         to delete them anyway, run `vltava partitions reassign --cancel {}:{}` for each",
        some_of(&keys),
        first.topic,
        first.partition
    ))
}

/// A warning if some of these reassigned partitions have no leader. It omits the topics that the user may not describe.
pub async fn warning_for_leaderless(admin: &Admin, partitions: &[TopicPartition]) -> Option<String> {
    let described = describe(admin, partitions).await;
    let leaderless =
        Vec::from_iter(described.iter().filter(|(_, partition)| partition.leader.is_none()).map(|(key, _)| key));
    (!leaderless.is_empty()).then(|| {
        let names = some_of(&leaderless);
        format!("new replicas stay empty while these partitions have no leader: {names}; see `vltava cluster health`")
    })
}

/// Cancels reassignments. Each move leads back: `from` is the reassignment's target, and `to` has the old replicas.
/// The caller reports `moves` as cancelled, so a move is removed from it if its reassignment has completed before the
/// cancellation, or if its topic is deleted.
pub async fn cancel(admin: &Admin, moves: &mut Vec<Move>) -> Result<(), Error> {
    // A reassignment without target replicas is a cancellation.
    let outcomes = admin.alter_partition_reassignments(moves.iter().map(|planned| (planned.key.clone(), None))).await;
    let mut ended = Vec::new();
    for (key, outcome) in outcomes {
        match outcome {
            Err(error) if error.code() == Some(ErrorCode::NoReassignmentInProgress) || is_deleted(&error) => {
                ended.push(key);
            }
            Err(error) => return Err(about(error, format!("cannot cancel the move of {key}"))),
            Ok(()) => {}
        }
    }

    // A reassignment that had already ended has completed, or Vltava's automatic replica balancer has cancelled it
    // first, as it does with its own move to a lost broker. The replicas show which, but a broker's metadata may
    // lag behind the controller.
    let mut now = describe(admin, &ended).await;
    for _ in 0..METADATA_RETRIES {
        // Stale metadata still shows the replicas of the reassignment, which are neither the old nor the new ones.
        let is_stale = |planned: &Move| {
            now.get(&planned.key).is_some_and(|now| ![&planned.from, &planned.to].contains(&&now.replicas))
        };
        if !moves.iter().any(is_stale) {
            break;
        }
        tokio::time::sleep(METADATA_INTERVAL).await;
        now = describe(admin, &ended).await;
    }
    // A move that had already ended stays in the list only if the partition is back on its old replicas. It is also
    // removed if the metadata is still stale after all retries.
    moves.retain(|planned| {
        !ended.contains(&planned.key) || now.get(&planned.key).is_some_and(|now| now.replicas == planned.to)
    });
    Ok(())
}

/// Omits the partitions that cannot be described.
async fn describe(admin: &Admin, keys: &[TopicPartition]) -> BTreeMap<TopicPartition, PartitionDescription> {
    let mut described = BTreeMap::new();
    if keys.is_empty() {
        return described;
    }
    let topics = admin.describe_topics(BTreeSet::from_iter(keys.iter().map(|key| &*key.topic))).await;
    for key in keys {
        let Some(Ok(topic)) = topics.get(&*key.topic) else { continue };
        if let Some(partition) = topic.partitions.iter().find(|partition| partition.partition == key.partition) {
            described.insert(key.clone(), partition.clone());
        }
    }
    described
}

/// Adds what has failed to an error.
fn about(error: AdminError, subject: String) -> Error {
    Error { subject: Some(subject), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancellation_spares_a_partition_without_a_leader() {
        let mut snapshot = Snapshot::example(2, &[(&[1, 2], &[1], 1), (&[1, 2], &[1], 1)]);
        let moved = |it: &health::snapshot::Partition| Move {
            key: it.key.clone(),
            from: vec![1],
            to: vec![2],
            bytes: 0,
            reason: Reason::Requested,
        };
        let mut moves: Vec<Move> = snapshot.partitions.iter().map(moved).collect();
        assert_eq!(spare_leaderless(&snapshot, &mut moves), None);

        snapshot.partitions[1].leader = None;
        let warning = spare_leaderless(&snapshot, &mut moves).unwrap();
        assert!(warning.contains("`vltava partitions reassign --cancel t:1`"), "{warning}");
        assert_eq!(moves, [moved(&snapshot.partitions[0])]);
    }
}
