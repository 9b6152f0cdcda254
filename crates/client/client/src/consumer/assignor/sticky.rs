//! The sticky assignor (KIP-54): balances the partitions and moves as few as possible.
//!
//! 1. A member keeps a partition if it still subscribes to the topic and no other member claims it from a later
//!    generation. If two members claim it from the same generation, neither keeps it.
//! 2. Each unowned partition goes to the least loaded subscriber, starting with the topics with the fewest subscribers.
//! 3. A partition moves while its owner has at least two more partitions than another subscriber of its topic.

use std::collections::{BTreeMap, BTreeSet};

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts};

/// Runs the three steps. `counts` has the number of partitions of each topic, and `owned` returns a member's claim: its
/// previous partitions and the generation in which it got them.
pub(super) fn assign(
    members: &[&Member],
    counts: &PartitionCounts,
    owned: impl Fn(&Member) -> (Vec<TopicPartition>, i32),
) -> Assignments {
    let claims: Vec<(Vec<TopicPartition>, i32)> = members.iter().map(|member| owned(member)).collect();
    let mut balancer = Balancer::from_claims(members, counts, &claims);
    balancer.assign_unowned(counts);
    balancer.balance();
    let named = balancer.owned.into_iter().enumerate();
    named.map(|(index, partitions)| (members[index].id.clone(), partitions.into_iter().collect())).collect()
}

/// The assignment in progress, by member index.
struct Balancer<'a> {
    /// The subscribers of each topic.
    subscribers: BTreeMap<&'a str, Vec<usize>>,
    owned: Vec<BTreeSet<TopicPartition>>,
    /// The previous owner of each partition. Returning a partition to it does not count as a move.
    previous_owners: BTreeMap<TopicPartition, usize>,
}

impl<'a> Balancer<'a> {
    /// Step 1: gives each partition to the only member that claims it from the latest generation. If that member no
    /// longer subscribes to the topic, or the partition no longer exists, no member keeps it. `claims` has the previous
    /// partitions and their generation for each of `members`, in the same order.
    fn from_claims(
        members: &[&Member],
        counts: &'a PartitionCounts,
        claims: &[(Vec<TopicPartition>, i32)],
    ) -> Balancer<'a> {
        let subscribers: BTreeMap<&str, Vec<usize>> = counts
            .keys()
            .map(|topic| {
                let indexes = (0..members.len()).filter(|index| members[*index].subscribes_to(topic));
                (&**topic, indexes.collect())
            })
            .collect();

        // For each partition, the latest generation that claims it, and the claimants.
        let mut latest: BTreeMap<&TopicPartition, (i32, Vec<usize>)> = BTreeMap::new();
        for (index, (partitions, generation)) in claims.iter().enumerate() {
            for partition in partitions {
                let claim = latest.entry(partition).or_insert((*generation, Vec::new()));
                match generation.cmp(&claim.0) {
                    std::cmp::Ordering::Greater => *claim = (*generation, vec![index]),
                    // A member that lists a partition twice must not conflict with itself.
                    std::cmp::Ordering::Equal if !claim.1.contains(&index) => claim.1.push(index),
                    _ => {}
                }
            }
        }

        let mut owned = vec![BTreeSet::new(); members.len()];
        let mut previous_owners = BTreeMap::new();
        for (partition, (_, claimants)) in latest {
            // With several claimants from the same generation, the partition stays unowned.
            let [index] = claimants[..] else { continue };
            let exists = counts.get(&partition.topic).is_some_and(|count| (partition.partition as usize) < *count);
            if exists && partition.partition >= 0 && members[index].subscribes_to(&partition.topic) {
                owned[index].insert(partition.clone());
                previous_owners.insert(partition.clone(), index);
            }
        }
        Balancer { subscribers, owned, previous_owners }
    }

    /// Step 2: gives each partition without an owner to the least loaded subscriber of its topic.
    fn assign_unowned(&mut self, counts: &PartitionCounts) {
        let taken: BTreeSet<TopicPartition> = self.owned.iter().flatten().cloned().collect();
        let mut topics: Vec<_> = counts.iter().collect();
        // The topics with the fewest subscribers leave the least choice, so they come first. The name breaks ties.
        topics.sort_by_key(|(topic, _)| (self.subscribers[&***topic].len(), (*topic).clone()));
        // The least loaded members come first. A partition without subscribers stays unassigned.
        let mut by_load: BTreeSet<(usize, usize)> = self.loads().collect();
        for (topic, &count) in topics {
            for number in 0..count {
                let partition = TopicPartition::new(topic.clone(), number as i32);
                if taken.contains(&partition) {
                    continue;
                }
                let subscribers = &self.subscribers[&**topic];
                let Some((load, index)) = by_load.iter().copied().find(|(_, index)| subscribers.contains(index)) else {
                    break;
                };
                by_load.remove(&(load, index));
                by_load.insert((load + 1, index));
                self.owned[index].insert(partition);
            }
        }
    }

    /// The number of partitions and the index of each member.
    fn loads(&self) -> impl Iterator<Item = (usize, usize)> {
        self.owned.iter().enumerate().map(|(index, partitions)| (partitions.len(), index))
    }

    /// Moves partitions until the assignment is balanced. The loop terminates because every move reduces the sum of the
    /// squared loads.
    fn balance(&mut self) {
        while let Some((partition, from, to)) = self.next_move() {
            self.owned[from].remove(&partition);
            self.owned[to].insert(partition);
        }
    }

    /// Chooses the next move: from the most loaded member, preferably a partition that it did not own before.
    /// Returns the partition and the indexes of its old and new owner, or `None` if the assignment is balanced.
    fn next_move(&self) -> Option<(TopicPartition, usize, usize)> {
        let mut by_load_descending: Vec<(usize, usize)> = self.loads().collect();
        by_load_descending.sort_by_key(|(load, index)| (std::cmp::Reverse(*load), *index));
        for (load, index) in by_load_descending {
            // The least loaded subscriber of the partition's topic, if it has at least two partitions fewer. With a
            // difference of one, a move would only swap the loads.
            let target = |partition: &TopicPartition| {
                let subscribers = self.subscribers.get(&*partition.topic)?;
                let least = subscribers.iter().copied().min_by_key(|other| (self.owned[*other].len(), *other))?;
                (self.owned[least].len() + 1 < load).then_some(least)
            };
            let movable = self.owned[index].iter().filter_map(|partition| Some((partition, target(partition)?)));
            // Moving a partition that has already moved costs nothing extra. Among equals, the last partition moves
            // first.
            let chosen = movable.max_by_key(|(partition, _)| {
                let kept = self.previous_owners.get(*partition) == Some(&index);
                (!kept, (*partition).clone())
            });
            if let Some((partition, to)) = chosen {
                return Some((partition.clone(), index, to));
            }
        }
        None
    }
}
