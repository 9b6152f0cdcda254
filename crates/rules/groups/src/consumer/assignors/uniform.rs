//! `uniform` for members with equal subscriptions: the members' partition counts differ by at most one.
//!
//! A member's *target* is the set of partitions that it should own, by topic id. Its *quota* is the size of its new
//! target: the partition count divided by the member count, and one more for as many members as the remainder needs.
//! A member keeps its previous target up to its quota. The larger quotas go first to the members that already have that
//! many partitions, so that fewer partitions move.

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::AssignmentSpec;
use crate::consumer::partitions::{Partitions, count};

/// Returns the target assignment of each member, by member id.
pub(super) fn assign(spec: &AssignmentSpec) -> BTreeMap<Str, Partitions> {
    // All members subscribe to the same topics, so the first one's stand for all. `spec.topics` has each topic's
    // partition count.
    let Some(first) = spec.members.values().next() else { return BTreeMap::new() };
    let topics: BTreeMap<Uuid, i32> =
        first.topics.iter().filter_map(|topic| Some((*topic, *spec.topics.get(topic)?))).collect();
    let total: usize = topics.values().map(|count| *count as usize).sum();
    let share = total / spec.members.len();
    // The number of members that may still get one partition more than the share.
    let mut extra = total % spec.members.len();

    // First, each member keeps as much of its previous target as its quota allows.
    let mut free: BTreeSet<(Uuid, i32)> =
        topics.iter().flat_map(|(topic, count)| (0..*count).map(|number| (*topic, number))).collect();
    let mut targets = BTreeMap::new();
    for (id, member) in &spec.members {
        let mut target = member.target.clone();
        target.retain(|topic, _| topics.contains_key(topic));
        let mut quota = share;
        if count(&target) > share && extra > 0 {
            quota += 1;
            extra -= 1;
        }
        truncate(&mut target, quota);

        for (topic, numbers) in &target {
            for number in numbers {
                free.remove(&(*topic, *number));
            }
        }
        targets.insert(id.clone(), target);
    }

    // Then the free partitions fill the quotas.
    let mut free = free.into_iter();
    for target in targets.values_mut() {
        let mut size = count(target);
        // A member above the share got its larger quota in the loop above.
        let mut quota = share;
        if size <= share && extra > 0 {
            quota += 1;
            extra -= 1;
        }
        while size < quota {
            let Some((topic, number)) = free.next() else { break };
            target.entry(topic).or_default().insert(number);
            size += 1;
        }
    }
    targets
}

/// Truncates a target to its first `most` partitions.
fn truncate(target: &mut Partitions, most: usize) {
    let mut left = most;
    target.retain(|_, numbers| {
        if numbers.len() > left {
            *numbers = numbers.iter().take(left).copied().collect();
        }
        left -= numbers.len();
        !numbers.is_empty()
    });
}
