//! Reports to the controller in which log directory each replica is (KIP-858): after a move, after a start, and for new
//! partitions. A corrupt replica is reported in the directory LOST, which takes it out of the ISR and of elections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use conditions::table::nodes::CONTROLLER_FAILING;
use metadata::controller::{AssignReplicasToDirs, DirectoryAssignment, MAX_ASSIGNMENTS, TopicAssignment};
use metadata::image::PartitionRegistration;
use metadata::{Answer, Command};
use replica_manager::directories::{Directories, is_electable};
use replica_manager::partition::Partition;
use types::{Backoff, NodeId, Uuid};

use super::Moves;

/// The pause after a report, in which further changes collect.
const PAUSE: Duration = Duration::from_millis(100);
/// The pause after a report that failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Reports as long as the broker runs: at its start, and then whenever a replica needs it.
pub async fn keep_reported(moves: Arc<Moves>) {
    let mut retry = moves.logs.conditions.retry(Backoff::constant(RETRY_INTERVAL));
    loop {
        match report(&moves).await {
            Ok(()) => {
                retry.succeeded();
                tasks::sleep(PAUSE).await;
                // The notification means that the controller may have the wrong directory for a replica.
                moves.logs.partitions.activity().directories.notified().await;
            }
            Err(error) => {
                // `passing` returns the pause, and raises the health condition if the failures last.
                tasks::sleep(retry.passing(CONTROLLER_FAILING.because(error).key("AssignReplicasToDirs"))).await
            }
        }
    }
}

/// The directory id to report to the controller for an open replica on the broker `node`. `registration` is the
/// partition's state in the metadata. Returns `None` if that has the right id already, if it does not list this
/// replica, or if the report must wait.
///
/// To give up a replica is to report it as LOST, after which its log is fetched again from the leader. A corrupt
/// replica is given up only if another one is intact and the ISR is large enough without it. Otherwise its intact
/// records are worth more than its replacement.
pub fn assignment_due(
    directories: &Directories,
    node: NodeId,
    replica: &Partition,
    registration: &PartitionRegistration,
) -> Option<Uuid> {
    let known = registration.directory_of(node)?;
    // `remains_of_open` is `Some` for a log that was opened without its first segments, is LOST in the metadata, and
    // has no leader. It must stay LOST, because an ordinary election would not notice that it lacks its first records.
    if directories.remains_of_open(replica, registration, node).is_some() {
        return None;
    }
    // A corrupt replica is replaceable once another one has verified its log. One that is LOST already stays so, unless
    // the partition has no leader or lists it as an eligible leader replica, and so may need it for an election.
    let is_given_up = replica.is_replaceable()
        && match known {
            Uuid::DIRECTORY_LOST => registration.has_leader() && !registration.eligible_leader_replicas.contains(&node),
            // `others_needed` is the minimum ISR size. It is 1 if the corruption has left a hole in the offsets,
            // because consumers that skip records are worse than an ISR that is too small for a while.
            _ => registration.isr.iter().filter(|&&id| id != node).count() >= replica.others_needed(),
        };
    // A follower whose log starts later than its leader's has lost records, and is fetched again. Only the change to
    // LOST sets its log aside, so one that is still LOST from an election reports its directory first.
    let is_still_lost = known == Uuid::DIRECTORY_LOST && registration.has_leader() && !is_electable(registration, node);
    let is_given_up = is_given_up || replica.lacks_first_records() && !is_still_lost;
    // `replica.directory()` is an index into this broker's log directories.
    let due = if is_given_up { Uuid::DIRECTORY_LOST } else { directories.at(replica.directory())?.id() };

    // A replica that is fetched again is not reported, and so stays offline for the controller, until its leader has
    // responded to a fetch. Until then, the leader may still count the end of the old log for it. But a log with
    // records must become electable if its leader is lost before that.
    let is_follower = registration.has_leader() && registration.leader != node;
    let must_wait = replica.awaits_first_fetch() && (is_follower || replica.log().size() == 0);
    (due != known && !must_wait).then_some(due)
}

/// Reports at once, so that the controller knows the directory of every replica after a clean shutdown.
pub async fn report_now(moves: &Moves) {
    if let Err(error) = report(moves).await {
        tracing::warn!(%error, "the controller did not accept the assignment of replicas to log directories");
    }
}

/// The number of replicas whose directory is not yet reported to the controller.
pub fn unreported(moves: &Moves) -> usize {
    let has_directories = moves.logs.cluster.image().metadata_version().has_directories();
    if has_directories { misplaced_replicas(moves).len() } else { 0 }
}

/// Sends all due assignments, in requests of up to `MAX_ASSIGNMENTS`. An older metadata version has no directories.
async fn report(moves: &Moves) -> Result<(), String> {
    if !moves.logs.cluster.image().metadata_version().has_directories() {
        return Ok(());
    }
    let mut all = misplaced_replicas(moves);
    while !all.is_empty() {
        let rest = all.split_off(all.len().min(MAX_ASSIGNMENTS));
        let command = AssignReplicasToDirs {
            broker_id: moves.logs.node,
            broker_epoch: moves.logs.cluster.broker_epoch(),
            directories: grouped(std::mem::replace(&mut all, rest)),
        };
        let error = match moves.controller.ask(Command::AssignReplicasToDirs(command)).await {
            // The results for single partitions are not checked. Each report compares all replicas with the metadata
            // again.
            Ok(Answer::AssignReplicasToDirs(Ok(_))) => continue,
            Ok(Answer::AssignReplicasToDirs(Err(refusal))) => refusal.to_string(),
            Ok(_) => "the response belongs to another request".to_owned(),
            Err(code) => code.to_string(),
        };
        return Err(error);
    }
    Ok(())
}

/// The replicas whose directory differs from the one in the metadata.
/// Each entry has the directory id to report, the topic id and the partition number.
fn misplaced_replicas(moves: &Moves) -> Vec<(Uuid, Uuid, i32)> {
    let image = moves.logs.cluster.image();
    let node = moves.logs.node;
    let directories = &moves.logs.directories;
    let open = moves.logs.partitions.all().into_iter().filter_map(|replica| {
        let registration = image.topic_by_id(replica.topic_id())?.partitions.get(&replica.number())?;
        Some((assignment_due(directories, node, &replica, registration)?, replica.topic_id(), replica.number()))
    });
    // These logs were found corrupt at the start, and are not open. They are reported as LOST, except that the only
    // replica stays the leader, so that consumers get CORRUPT_MESSAGE instead of waiting for one.
    let corrupt = directories.damaged().into_iter().filter_map(|name| {
        let topic = image.topic(&name.topic)?;
        let registration = topic.partitions.get(&name.partition).filter(|partition| partition.replicas.len() > 1)?;
        let is_due = registration.directory_of(node)? != Uuid::DIRECTORY_LOST;
        is_due.then_some((Uuid::DIRECTORY_LOST, topic.id, name.partition))
    });
    open.chain(corrupt).collect()
}

/// Groups entries of directory id, topic id and partition number as the request needs them.
fn grouped(assignments: Vec<(Uuid, Uuid, i32)>) -> Vec<DirectoryAssignment> {
    let mut directories: BTreeMap<Uuid, BTreeMap<Uuid, Vec<i32>>> = BTreeMap::new();
    for (directory, topic, partition) in assignments {
        directories.entry(directory).or_default().entry(topic).or_default().push(partition);
    }
    let topics = |topics: BTreeMap<Uuid, Vec<i32>>| {
        topics.into_iter().map(|(topic_id, partitions)| TopicAssignment { topic_id, partitions }).collect()
    };
    directories.into_iter().map(|(directory, of)| DirectoryAssignment { directory, topics: topics(of) }).collect()
}
