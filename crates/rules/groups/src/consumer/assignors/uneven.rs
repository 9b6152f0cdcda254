//! `uniform` for members with different subscriptions: as even as the subscriptions allow.
//!
//! Members keep their partitions of the topics that they still subscribe to. Each unassigned partition goes to the
//! subscriber with the fewest. Topics with the fewest subscribers come first, because they leave the least choice.
//! Partitions then move from larger to smaller assignments until no move improves the balance. Each move reduces the
//! sum of the squared sizes, so this terminates.

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::AssignmentSpec;
use crate::consumer::partitions::Partitions;

/// The members, indexed in the order of their ids, and their assignments.
struct Table<'a> {
    ids: Vec<&'a Str>,
    targets: Vec<Partitions>,
    /// The number of partitions in each member's target.
    sizes: Vec<usize>,
    /// The subscribers of each topic.
    readers: BTreeMap<Uuid, Vec<usize>>,
}

/// Returns the target assignment of each member, by member id.
pub(super) fn assign(spec: &AssignmentSpec) -> BTreeMap<Str, Partitions> {
    let mut table = Table::of(spec);
    let mut free = table.free(spec);
    free.sort_by_key(|(topic, number)| (table.readers[topic].len(), *topic, *number));
    for (topic, number) in free {
        if let Some(least_loaded) = table.least_loaded_reader(topic) {
            table.give(least_loaded, topic, number);
        }
    }

    while table.even_out() {}
    table.ids.into_iter().cloned().zip(table.targets).collect()
}

impl<'a> Table<'a> {
    /// Starts from the members' previous targets, without the topics that they no longer subscribe to.
    fn of(spec: &'a AssignmentSpec) -> Table<'a> {
        let mut readers: BTreeMap<Uuid, Vec<usize>> = BTreeMap::new();
        let mut targets = Vec::with_capacity(spec.members.len());
        for (index, member) in spec.members.values().enumerate() {
            for topic in member.topics.iter().filter(|topic| spec.topics.contains_key(*topic)) {
                readers.entry(*topic).or_default().push(index);
            }
            let mut target = member.target.clone();
            target.retain(|topic, _| member.topics.contains(topic));
            targets.push(target);
        }
        let sizes = targets.iter().map(crate::consumer::partitions::count).collect();
        Table { ids: spec.members.keys().collect(), targets, sizes, readers }
    }

    /// The partitions of subscribed topics that no member has.
    fn free(&self, spec: &AssignmentSpec) -> Vec<(Uuid, i32)> {
        let taken: BTreeSet<(Uuid, i32)> = self
            .targets
            .iter()
            .flatten()
            .flat_map(|(topic, numbers)| numbers.iter().map(|number| (*topic, *number)))
            .collect();
        // `spec.topics` has the partition count of each topic.
        let all = self.readers.keys().flat_map(|topic| (0..spec.topics[topic]).map(|number| (*topic, number)));
        all.filter(|partition| !taken.contains(partition)).collect()
    }

    /// The topic's subscriber with the fewest partitions.
    fn least_loaded_reader(&self, topic: Uuid) -> Option<usize> {
        self.readers.get(&topic)?.iter().copied().min_by_key(|reader| self.sizes[*reader])
    }

    fn give(&mut self, to: usize, topic: Uuid, number: i32) {
        self.targets[to].entry(topic).or_default().insert(number);
        self.sizes[to] += 1;
    }

    /// Makes one balancing pass over all topics. Returns whether a partition moved.
    fn even_out(&mut self) -> bool {
        let mut has_moved = false;
        let topics: Vec<Uuid> = self.readers.keys().copied().collect();
        for topic in topics {
            while self.even_out_topic(topic) {
                has_moved = true;
            }
        }
        has_moved
    }

    /// Moves one partition of the topic from its most loaded owner to its least loaded subscriber, if their loads
    /// differ by more than one. Returns whether it did. An owner is a subscriber whose target has a partition of this
    /// topic, and a member's load is the number of its partitions of all topics.
    fn even_out_topic(&mut self, topic: Uuid) -> bool {
        let Some(least_loaded) = self.least_loaded_reader(topic) else { return false };
        let readers = self.readers[&topic].iter().copied();
        let owners = readers.filter(|reader| self.targets[*reader].contains_key(&topic));
        let Some(most_loaded) = owners.max_by_key(|owner| self.sizes[*owner]) else { return false };
        // With a difference of one, a move would only swap the two loads, and the balancing would never end.
        if self.sizes[most_loaded] <= self.sizes[least_loaded] + 1 {
            return false;
        }

        let Some(numbers) = self.targets[most_loaded].get_mut(&topic) else { return false };
        let Some(number) = numbers.pop_last() else { return false };
        // A member counts as an owner while its target has an entry for the topic, so an empty entry must go.
        if numbers.is_empty() {
            self.targets[most_loaded].remove(&topic);
        }
        self.sizes[most_loaded] -= 1;
        self.give(least_loaded, topic, number);
        true
    }
}
