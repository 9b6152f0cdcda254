//! The partition assignors of the Java client, as functions from members to assignments.
//!
//! The group leader runs one of them. They are deterministic: the same members get the same partitions again.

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
    /// The member id, from the coordinator.
    pub(crate) id: String,
    /// The `group.instance.id` of a static member.
    pub(crate) instance_id: Option<String>,
    /// The subscribed topics and owned partitions.
    pub(crate) subscription: Subscription,
}

impl Member {
    /// The sort key of members: static members first, by their instance id, which survives a restart.
    fn rank(&self) -> (bool, &str) {
        match &self.instance_id {
            Some(instance) => (false, instance),
            None => (true, &self.id),
        }
    }

    fn subscribes_to(&self, topic: &str) -> bool {
        // This client sends its topics sorted; others may not.
        let topics = &self.subscription.topics;
        topics.binary_search_by(|wanted| wanted.as_str().cmp(topic)).is_ok()
            || topics.iter().any(|wanted| wanted == topic)
    }
}

/// Number of partitions of each topic. Topics that do not exist are omitted.
pub(crate) type PartitionCounts = BTreeMap<Arc<str>, usize>;

/// The assigned partitions by member id.
pub(crate) type Assignments = BTreeMap<String, Vec<TopicPartition>>;

impl AssignmentStrategy {
    /// Assigns the partitions of all subscribed topics.
    pub(crate) fn assign(self, members: &[Member], counts: &PartitionCounts) -> Assignments {
        let mut members: Vec<&Member> = members.iter().collect();
        // The result must not depend on the order in which the members are passed. `shared_sort_by_key` sorts as
        // `sort_by_key` does, but all types share its machine code.
        members.shared_sort_by_key(|member| member.rank());
        match self {
            AssignmentStrategy::Range => range::assign(&members, counts),
            AssignmentStrategy::RoundRobin => round_robin::assign(&members, counts),
            // The closure returns a member's previous partitions and their generation. If several members claim a
            // partition, the latest generation wins. With this assignor, a member revokes all its partitions before it
            // joins, so only its user data has them. Without valid user data it claims nothing, in the unknown
            // generation -1.
            AssignmentStrategy::Sticky => sticky::assign(&members, counts, |member| {
                let user_data = member.subscription.user_data.as_ref();
                user_data.and_then(protocol::sticky_from_bytes).unwrap_or((Vec::new(), -1))
            }),
            AssignmentStrategy::CooperativeSticky => {
                let owned = |member: &Member| {
                    let subscription = &member.subscription;
                    // A member keeps its partitions during the rebalance, so its subscription lists them. The user data
                    // has only the generation, for which older subscription versions have no field.
                    let user_data_generation =
                        subscription.user_data.as_ref().and_then(protocol::cooperative_from_bytes);
                    (subscription.owned.clone(), user_data_generation.unwrap_or(subscription.generation))
                };
                let mut assigned = sticky::assign(&members, counts, owned);
                withhold_owned(&members, &mut assigned);
                assigned
            }
        }
    }

    /// Whether members keep consuming during a rebalance.
    pub(crate) fn is_cooperative(self) -> bool {
        self == AssignmentStrategy::CooperativeSticky
    }

    /// The assignor's user data for a member that got these partitions in this generation.
    pub(crate) fn user_data(self, owned: &[TopicPartition], generation: i32) -> Option<Bytes> {
        match self {
            AssignmentStrategy::Range | AssignmentStrategy::RoundRobin => None,
            // The member has never had an assignment.
            AssignmentStrategy::Sticky if owned.is_empty() && generation < 0 => None,
            AssignmentStrategy::Sticky => Some(protocol::sticky_to_bytes(owned, generation)),
            AssignmentStrategy::CooperativeSticky => Some(protocol::cooperative_to_bytes(generation)),
        }
    }
}

/// Removes the partitions that another member still owns. They stay unassigned until that member has revoked them and
/// rejoined.
fn withhold_owned(members: &[&Member], assigned: &mut Assignments) {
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

/// An empty assignment for each member.
fn empty_assignments(members: &[&Member]) -> Assignments {
    members.iter().map(|member| (member.id.clone(), Vec::new())).collect()
}
