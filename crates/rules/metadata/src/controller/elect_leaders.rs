//! Elects leaders on request (ElectLeaders, key 43).
//!
//! The response has each partition that the request names. For a request about all partitions, it has only those that
//! needed an election.

use types::{ErrorCode, Str};

use super::draft::Draft;
use super::elections::Election;
use super::reassignment::TopicPartitions;
use crate::Refusal;

/// Elects leaders on request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectLeaders {
    /// The type of election.
    pub election_type: ElectionType,
    /// The partitions; `None` for all.
    pub partitions: Option<Vec<TopicPartitions>>,
}

/// The type of election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ElectionType {
    /// Returns leadership to the first replica.
    Preferred,
    /// Elects a leader even if no replica can lead without possible data loss.
    Unclean,
}

impl ElectionType {
    /// The election with Kafka's code.
    pub fn from_code(code: i8) -> Option<ElectionType> {
        match code {
            0 => Some(ElectionType::Preferred),
            1 => Some(ElectionType::Unclean),
            _ => None,
        }
    }
}

/// The results for one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectedTopic {
    /// The topic's name.
    pub name: Str,
    /// Its partitions.
    pub partitions: Vec<ElectedPartition>,
}

/// The result for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ElectedPartition {
    /// The partition's number.
    pub partition: i32,
    /// Success, or the reason why no leader was elected.
    pub result: Result<(), Refusal>,
}

pub(super) fn elect(draft: &mut Draft<'_>, command: ElectLeaders) -> Vec<ElectedTopic> {
    match command.partitions {
        Some(named) => elect_named(draft, command.election_type, named),
        None => elect_all(draft, command.election_type),
    }
}

fn elect_named(draft: &mut Draft<'_>, election_type: ElectionType, named: Vec<TopicPartitions>) -> Vec<ElectedTopic> {
    let mut elected = Vec::with_capacity(named.len());
    for TopicPartitions { name, partitions: numbers } in named {
        let mut partitions = Vec::with_capacity(numbers.len());
        for partition in numbers {
            partitions.push(ElectedPartition { partition, result: elect_one(draft, election_type, &name, partition) });
        }
        elected.push(ElectedTopic { name, partitions });
    }
    elected
}

fn elect_all(draft: &mut Draft<'_>, election_type: ElectionType) -> Vec<ElectedTopic> {
    let topics: Vec<_> = draft.image().topics().cloned().collect();
    let mut elected = Vec::new();
    for topic in topics {
        let mut partitions = Vec::new();
        for &partition in topic.partitions.keys() {
            let result = elect_one(draft, election_type, &topic.name, partition);
            if result.as_ref().is_err_and(|refusal| refusal.code == ErrorCode::ElectionNotNeeded) {
                continue;
            }
            partitions.push(ElectedPartition { partition, result });
        }
        if !partitions.is_empty() {
            elected.push(ElectedTopic { name: topic.name.clone(), partitions });
        }
    }
    elected
}

/// Holds the election for one partition, and pushes its record to `draft`, which collects the records for the metadata
/// log. Fails if no election is needed, or no suitable replica can lead. A replica is unfit if its broker has reported
/// a problem, such as a hung disk.
fn elect_one(draft: &mut Draft<'_>, election_type: ElectionType, name: &str, number: i32) -> Result<(), Refusal> {
    let topic = draft.image().topic(name).cloned();
    let found = topic.as_ref().and_then(|topic| Some((topic, topic.partitions.get(&number)?)));
    let Some((topic, partition)) = found else {
        return Err(Refusal::no_partition(name, number));
    };

    let not_needed = match election_type {
        ElectionType::Preferred => Some(partition.leader) == partition.preferred_leader(),
        ElectionType::Unclean => partition.has_leader(),
    };
    if not_needed {
        return Err(Refusal::new(ErrorCode::ElectionNotNeeded, "The partition does not need a leader election."));
    }

    let mut change = draft.change(topic, number, partition);
    change.election = match election_type {
        ElectionType::Preferred => Election::Preferred,
        // An automatic unclean election waits for a broker that was fenced before its session expired, because it may
        // be alive and have all records. `Forced` does not.
        ElectionType::Unclean => Election::Forced,
    };
    // `into_record` holds the election. Its record may change other fields without electing a leader, and is then
    // dropped: a `leader` of -1 means no leader, and -2 no change.
    let mut record = change.into_record().filter(|record| record.leader >= 0);
    if election_type == ElectionType::Unclean && record.is_none() {
        // The last resort for a topic in the object store: a replica whose disk was replaced leads with an empty log,
        // and rebuilds it from the store. This gives no record while another replica may still have its log.
        record = super::rebuilt::elect_on_new_disk(draft, topic, number, partition);
    }
    // The call returns whether there was a record.
    if draft.push_partition_change(record) {
        return Ok(());
    }

    Err(match election_type {
        ElectionType::Preferred => Refusal::new(
            ErrorCode::PreferredLeaderNotAvailable,
            "The preferred replica cannot become leader: it is offline, not in the ISR, unfit, or unreachable for its followers.",
        ),
        ElectionType::Unclean => {
            Refusal::new(ErrorCode::EligibleLeadersNotAvailable, "No replica of the partition is online.")
        }
    })
}
