//! `range`: splits the partitions of each topic into ranges, one for each subscriber in order.
//!
//! Static members come first, sorted by instance id, so that they keep their ranges when they return with new member
//! ids.

use std::collections::BTreeMap;

use types::{Str, Uuid};

use super::{AssignmentSpec, MemberSpec};
use crate::consumer::partitions::Partitions;

/// How the ranges of one topic are handed out.
struct RangeCursor {
    next: i32,
    end: i32,
    quota: i32,
    /// The number of subscribers that get one extra partition.
    extra: i32,
}

impl RangeCursor {
    /// The next subscriber's range. It is empty when the partitions are used up.
    fn take(&mut self) -> std::ops::Range<i32> {
        let mut length = self.quota;
        if self.extra > 0 {
            length += 1;
            self.extra -= 1;
        }

        let start = self.next;
        self.next = (start + length).min(self.end);
        start..self.next
    }
}

/// Returns the partitions of each member, by member id.
pub(super) fn assign(spec: &AssignmentSpec) -> BTreeMap<Str, Partitions> {
    let mut subscriber_counts: BTreeMap<Uuid, i32> = BTreeMap::new();
    for topic in spec.members.values().flat_map(|member| &member.topics) {
        *subscriber_counts.entry(*topic).or_default() += 1;
    }

    let mut cursors: BTreeMap<Uuid, RangeCursor> = BTreeMap::new();
    for (topic, subscriber_count) in subscriber_counts {
        // `spec.topics` has the partition count of each topic. Nothing is assigned of a topic that it lacks.
        let Some(&end) = spec.topics.get(&topic) else { continue };
        cursors
            .insert(topic, RangeCursor { next: 0, end, quota: end / subscriber_count, extra: end % subscriber_count });
    }

    let mut members: Vec<(&Str, &MemberSpec)> = spec.members.iter().collect();
    members.sort_by_key(|(id, member)| (member.instance_id.is_none(), &member.instance_id, *id));
    let targets = members.into_iter().map(|(id, member)| {
        let mut target = Partitions::new();
        for topic in &member.topics {
            let range = cursors.get_mut(topic).map_or(0..0, RangeCursor::take);
            if !range.is_empty() {
                target.insert(*topic, range.collect());
            }
        }
        (id.clone(), target)
    });
    targets.collect()
}
