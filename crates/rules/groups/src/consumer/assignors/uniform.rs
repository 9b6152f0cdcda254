//! `uniform` for members with equal subscriptions: the members' partition counts differ by at most one.
//!
//! A member keeps its partitions up to its quota. The quotas that are larger by one go first to the members that
//! already have that many.

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::AssignmentSpec;
use crate::consumer::partitions::{Partitions, count};

pub(super) fn assign(spec: &AssignmentSpec) -> BTreeMap<Str, Partitions> {
    let topics = spec.members.values().next().map(|member| &member.topics);
    let topics: BTreeMap<Uuid, i32> =
        topics.into_iter().flatten().filter_map(|topic| Some((*topic, *spec.topics.get(topic)?))).collect();
    let total: usize = topics.values().map(|count| *count as usize).sum();
    let (share, mut extra) = (total / spec.members.len(), total % spec.members.len());
    let mut free: BTreeSet<(Uuid, i32)> =
        topics.iter().flat_map(|(topic, count)| (0..*count).map(|number| (*topic, number))).collect();
    let mut targets = BTreeMap::new();
    for (id, member) in &spec.members {
        let mut target = member.target.clone();
        target.retain(|topic, _| topics.contains_key(topic));
        let has_more = count(&target) > share && extra > 0;
        extra -= usize::from(has_more);
        cut(&mut target, share + usize::from(has_more));
        for (topic, numbers) in &target {
            numbers.iter().for_each(|number| {
                free.remove(&(*topic, *number));
            });
        }
        targets.insert(id.clone(), target);
    }
    let mut free = free.into_iter();
    for target in targets.values_mut() {
        let mut size = count(target);
        // A member that has the larger quota got it in the loop above.
        let mut wanted = share.max(size);
        if size == share && extra > 0 {
            wanted += 1;
            extra -= 1;
        } else if size < share {
            wanted = share + usize::from(extra > 0);
            extra -= usize::from(extra > 0);
        }
        while size < wanted {
            let Some((topic, number)) = free.next() else { break };
            target.entry(topic).or_default().insert(number);
            size += 1;
        }
    }
    targets
}

/// Truncates a target to its first `most` partitions.
fn cut(target: &mut Partitions, most: usize) {
    let mut left = most;
    target.retain(|_, numbers| {
        if numbers.len() > left {
            *numbers = numbers.iter().take(left).copied().collect();
        }
        left -= numbers.len();
        !numbers.is_empty()
    });
}
