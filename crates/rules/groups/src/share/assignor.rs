//! The `simple` assignor. With M members and P partitions, each partition gets ⌈M/P⌉ members, so partitions are shared
//! only where members outnumber them. Members keep their partitions as far as the balance allows.
//!
//! Topics with the same subscribers are balanced together.

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::ShareGroup;
use crate::{Partitions, Topics};

type TopicPartition = (Uuid, i32);

pub(super) fn each(partitions: &Partitions) -> impl Iterator<Item = TopicPartition> {
    partitions.iter().flat_map(|(&id, numbers)| numbers.iter().map(move |&number| (id, number)))
}

/// The initialized partitions of a topic.
/// Only those can be assigned, because only they have state at the share coordinators.
pub(super) fn assignable(group: &ShareGroup, topics: &Topics, name: &str) -> Vec<TopicPartition> {
    let Some(topic) = topics.topic(name) else { return Vec::new() };
    let numbers =
        group.initialized().get(&topic.id).into_iter().flat_map(|initialized| initialized.range(0..topic.partitions));
    numbers.map(|&number| (topic.id, number)).collect()
}

/// The targets of all members, in the order of their ids. A target is the assignment that a member is meant to get.
pub(super) fn assign(group: &ShareGroup, topics: &Topics) -> Vec<Partitions> {
    // A member is identified by its index in the order of the ids.
    let mut subscribers = BTreeMap::<&Str, Vec<usize>>::new();
    for (index, member) in group.members.values().enumerate() {
        for name in member.topics.iter() {
            subscribers.entry(name).or_default().push(index);
        }
    }

    // A class is a set of subscribers, with the partitions of all topics that exactly these members subscribe to.
    let mut classes = BTreeMap::<Vec<usize>, Vec<TopicPartition>>::new();
    for (name, members) in subscribers {
        classes.entry(members).or_default().extend(assignable(group, topics, name));
    }

    // The members that have each partition in their current target.
    let mut previous = BTreeMap::<TopicPartition, Vec<usize>>::new();
    for (index, id) in group.members.keys().enumerate() {
        for partition in group.targets.get(id).into_iter().flat_map(|target| each(target)) {
            previous.entry(partition).or_default().push(index);
        }
    }

    let mut targets = vec![Partitions::new(); group.members.len()];
    let mut totals = vec![0; group.members.len()];
    for (members, partitions) in classes.iter().filter(|(_, partitions)| !partitions.is_empty()) {
        for (&(id, number), owners) in partitions.iter().zip(balance(members, partitions, &previous, &totals)) {
            for member in owners {
                targets[member].entry(id).or_default().insert(number);
                totals[member] += 1;
            }
        }
    }

    targets
}

/// Returns the members of each of `partitions`. `members` are the indexes of their subscribers, and neither list is
/// empty. `previous` has the members whose current target includes a partition. `totals` counts each member's
/// partitions of the topics that were balanced before, and breaks ties.
fn balance(
    members: &[usize],
    partitions: &[TopicPartition],
    previous: &BTreeMap<TopicPartition, Vec<usize>>,
    totals: &[usize],
) -> Vec<BTreeSet<usize>> {
    // Each partition gets `sharing` members. In an even distribution, each member has `quota` partitions, and `extras`
    // members have one more.
    let sharing = members.len().div_ceil(partitions.len());
    let pairs = sharing * partitions.len();
    let quota = pairs / members.len();
    let mut extras = pairs % members.len();

    // Members keep their previous partitions as far as their quota allows.
    let mut loads: BTreeMap<usize, usize> = members.iter().map(|&member| (member, 0)).collect();
    let mut all_owners = vec![BTreeSet::new(); partitions.len()];
    for (partition, owners) in partitions.iter().zip(&mut all_owners) {
        for member in previous.get(partition).into_iter().flatten() {
            // A previous owner that is not in `members` has unsubscribed from the topic.
            let Some(load) = loads.get_mut(member) else { continue };
            if owners.len() < sharing && (*load < quota || (*load == quota && extras > 0)) {
                extras -= usize::from(*load == quota);
                *load += 1;
                owners.insert(*member);
            }
        }
    }

    // Each partition that has fewer than `sharing` members gets those with the lowest load.
    let mut by_load: BTreeSet<_> = loads.into_iter().map(|(member, load)| (load, totals[member], member)).collect();
    for owners in &mut all_owners {
        let candidates = by_load.iter().filter(|(.., member)| !owners.contains(member));
        let chosen: Vec<_> = candidates.take(sharing - owners.len()).copied().collect();
        for (load, total, member) in chosen {
            by_load.remove(&(load, total, member));
            by_load.insert((load + 1, total, member));
            owners.insert(member);
        }
    }

    all_owners
}
