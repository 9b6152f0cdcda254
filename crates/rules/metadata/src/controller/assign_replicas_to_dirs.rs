//! A broker reports which log directories hold its replicas (AssignReplicasToDirs, key 73).
//!
//! A replica in a directory that is not online leaves the ISR. A replica that was in such a directory and is found in
//! another one may lead again at once.

use types::{ErrorCode, NodeId, Uuid};

use super::draft::Draft;
use super::elections::{Departure, elect_where_leaderless, remove_from_partitions};
use crate::Refusal;

/// The most replicas that one request may assign.
pub const MAX_ASSIGNMENTS: usize = 2_250;

/// A broker reports which log directories hold its replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignReplicasToDirs {
    /// The broker.
    pub broker_id: NodeId,
    /// The broker epoch from its registration.
    pub broker_epoch: i64,
    /// The directories.
    pub directories: Vec<DirectoryAssignment>,
}

/// The replicas in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirectoryAssignment {
    /// The directory's id.
    pub directory: Uuid,
    /// By topic.
    pub topics: Vec<TopicAssignment>,
}

/// The replicas of a topic in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicAssignment {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The numbers of its partitions.
    pub partitions: Vec<i32>,
}

/// The results for one directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedDirectory {
    /// The directory's id.
    pub directory: Uuid,
    /// By topic.
    pub topics: Vec<AssignedTopic>,
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedTopic {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The result for each partition, by its number.
    pub partitions: Vec<(i32, Result<(), Refusal>)>,
}

/// Records the directory of each replica, and then updates the ISRs and leaders of the affected partitions.
/// `draft` collects the metadata records, and its image is the metadata with them applied.
pub(super) fn assign(draft: &mut Draft<'_>, command: AssignReplicasToDirs) -> Result<Vec<AssignedDirectory>, Refusal> {
    if !draft.image().metadata_version().has_directories() {
        let message =
            format!("Directory assignment is not supported at metadata.version {}.", draft.image().metadata_version());
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message));
    }

    // The whole request fails unless the broker is registered with this epoch.
    let broker = draft.broker_with_epoch(command.broker_id, command.broker_epoch)?.clone();
    let topics = command.directories.iter().flat_map(|directory| &directory.topics);
    let assignments: usize = topics.map(|topic| topic.partitions.len()).sum();
    if assignments > MAX_ASSIGNMENTS {
        let message = format!("One request may assign at most {MAX_ASSIGNMENTS} replicas, not {assignments}.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, message));
    }

    // The assigned replicas by the state of their directory, each as a topic id and a partition number.
    let mut online = Vec::new();
    let mut offline = Vec::new();
    // A broker gives up a replica, such as a corrupt one, by reporting it under the reserved directory id LOST. These
    // are such replicas of partitions that another broker leads, from which they can be fetched again.
    let mut given_up = Vec::new();
    let mut assigned = Vec::with_capacity(command.directories.len());
    for DirectoryAssignment { directory, topics } in command.directories {
        let is_online = broker.has_online_directory(directory);
        let mut assigned_topics = Vec::with_capacity(topics.len());
        for TopicAssignment { topic_id, partitions: numbers } in topics {
            let mut partitions = Vec::with_capacity(numbers.len());
            for number in numbers {
                let result = assign_one(draft, broker.id, directory, topic_id, number);
                if result.is_ok() {
                    if is_online {
                        online.push((topic_id, number));
                    } else if directory == Uuid::DIRECTORY_LOST && is_led_by_another(draft, broker.id, topic_id, number)
                    {
                        given_up.push((topic_id, number));
                    } else {
                        offline.push((topic_id, number));
                    }
                }
                partitions.push((number, result));
            }
            assigned_topics.push(AssignedTopic { topic_id, partitions });
        }
        assigned.push(AssignedDirectory { directory, topics: assigned_topics });
    }

    // A clean departure takes the replica out of the ISR, but lets it stay an eligible leader replica (ELR).
    remove_from_partitions(draft, broker.id, Departure::Clean, &offline);
    // An unclean departure removes it from the ELR too. A broker does not discard a replica that may be elected, so one
    // that stayed there would not be fetched again, and the ISR would stay too small.
    remove_from_partitions(draft, broker.id, Departure::Unclean, &given_up);
    // A partition without a leader may have been waiting for one of the replicas that are online.
    elect_where_leaderless(draft, &online);
    Ok(assigned)
}

fn is_led_by_another(draft: &Draft<'_>, broker: NodeId, topic_id: Uuid, number: i32) -> bool {
    let partition = draft.image().topic_by_id(topic_id).and_then(|topic| topic.partitions.get(&number));
    partition.is_some_and(|partition| partition.has_leader() && partition.leader != broker)
}

/// Records that this broker's replica of one partition is in `directory`. It writes no record if nothing changes.
fn assign_one(
    draft: &mut Draft<'_>,
    broker: NodeId,
    directory: Uuid,
    topic_id: Uuid,
    number: i32,
) -> Result<(), Refusal> {
    let Some(topic) = draft.image().topic_by_id(topic_id).cloned() else {
        return Err(Refusal::new(ErrorCode::UnknownTopicId, format!("No topic has id {topic_id}.")));
    };
    let Some(partition) = topic.partitions.get(&number) else {
        let message = format!("Topic '{}' has no partition {number}.", topic.name);
        return Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, message));
    };
    if !partition.replicas.contains(&broker) {
        let message = format!("Broker {broker} is not a replica of {}-{number}.", topic.name);
        return Err(Refusal::new(ErrorCode::NotLeaderOrFollower, message));
    }

    let mut change = draft.change(&topic, number, partition);
    change.directory = Some((broker, directory));
    let record = change.into_record();
    draft.push_partition_change(record);
    Ok(())
}
