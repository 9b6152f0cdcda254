//! Who gets which partition: the strategies of Kafka's Java client, as functions from members to assignments.
//!
//! The leader of a group runs one of them. They are deterministic, so that the same members get the same partitions again.

mod range;
mod round_robin;
mod sticky;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use types::{SharedSort, TopicPartition};

use super::protocol::{self, Subscription};
use crate::config::AssignmentStrategy;

/// A member of the group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// The id that the coordinator gave it.
    pub(crate) id: String,
    /// The id that it gave itself.
    pub(crate) instance_id: Option<String>,
    /// What it wants and has.
    pub(crate) subscription: Subscription,
}

impl Member {
    /// The order in which members get their share: static ones first, by the id that survives a restart.
    fn rank(&self) -> (bool, &str) {
        match &self.instance_id {
            Some(instance) => (false, instance),
            None => (true, &self.id),
        }
    }

    fn wants(&self, topic: &str) -> bool {
        // This client sends its topics sorted; others may not.
        let topics = &self.subscription.topics;
        topics.binary_search_by(|wanted| wanted.as_str().cmp(topic)).is_ok()
            || topics.iter().any(|wanted| wanted == topic)
    }
}

/// Number of partitions of each topic. A topic that does not exist is missing.
pub(crate) type PartitionCounts = BTreeMap<Arc<str>, usize>;

/// By member id, what it gets.
pub(crate) type Assignments = BTreeMap<String, Vec<TopicPartition>>;

impl AssignmentStrategy {
    /// Divides the partitions of the topics that somebody wants.
    pub(crate) fn assign(self, members: &[Member], counts: &PartitionCounts) -> Assignments {
        let mut members: Vec<&Member> = members.iter().collect();
        members.shared_sort_by_key(|member| member.rank());
        match self {
            AssignmentStrategy::Range => range::assign(&members, counts),
            AssignmentStrategy::RoundRobin => round_robin::assign(&members, counts),
            AssignmentStrategy::Sticky => sticky::assign(&members, counts, |member| {
                let words = member.subscription.user_data.as_ref();
                words.and_then(protocol::sticky_from_bytes).unwrap_or((Vec::new(), -1))
            }),
            AssignmentStrategy::CooperativeSticky => {
                let owned = |member: &Member| {
                    let subscription = &member.subscription;
                    let words = subscription.user_data.as_ref().and_then(protocol::cooperative_from_bytes);
                    (subscription.owned.clone(), words.unwrap_or(subscription.generation))
                };
                let mut assigned = sticky::assign(&members, counts, owned);
                leave_with_owners(&members, &mut assigned);
                assigned
            }
        }
    }

    /// Do members keep reading while partitions change hands?
    pub(crate) fn is_cooperative(self) -> bool {
        self == AssignmentStrategy::CooperativeSticky
    }

    /// The assignor's words in a subscription of a member that has these partitions since this generation.
    pub(crate) fn user_data(self, owned: &[TopicPartition], generation: i32) -> Option<Bytes> {
        match self {
            AssignmentStrategy::Range | AssignmentStrategy::RoundRobin => None,
            AssignmentStrategy::Sticky if owned.is_empty() && generation < 0 => None,
            AssignmentStrategy::Sticky => Some(protocol::sticky_to_bytes(owned, generation)),
            AssignmentStrategy::CooperativeSticky => Some(protocol::cooperative_to_bytes(generation)),
        }
    }
}

/// A partition goes to its new owner only after the old one has given it up: until then nobody gets it, and the old owner joins
/// again when it has noticed.
fn leave_with_owners(members: &[&Member], assigned: &mut Assignments) {
    let mut owners: BTreeMap<&TopicPartition, BTreeSet<&str>> = BTreeMap::new();
    for member in members {
        for partition in &member.subscription.owned {
            owners.entry(partition).or_default().insert(&member.id);
        }
    }
    for (member, partitions) in assigned.iter_mut() {
        partitions
            .retain(|partition| owners.get(partition).is_none_or(|owners| owners.iter().all(|owner| owner == member)));
    }
}

/// Nobody has anything.
fn nothing(members: &[&Member]) -> Assignments {
    members.iter().map(|member| (member.id.clone(), Vec::new())).collect()
}
