//! The round-robin assignor: cycles through the members for all partitions, skipping members that do not subscribe to
//! the topic.

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts, empty_assignments};

/// Deals out the partitions in the order of `members`. `counts` has the number of partitions of each topic.
pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignments {
    let mut assigned = empty_assignments(members);
    // The cursor carries over from one topic to the next, which balances the members across topics.
    let mut cursor = 0;
    for (topic, &count) in counts {
        // Without a subscriber, the search below would never end.
        if !members.iter().any(|member| member.subscribes_to(topic)) {
            continue;
        }

        for number in 0..count {
            while !members[cursor % members.len()].subscribes_to(topic) {
                cursor += 1;
            }
            let partition = TopicPartition::new(topic.clone(), number as i32);
            assigned.entry(members[cursor % members.len()].id.clone()).or_default().push(partition);
            cursor += 1;
        }
    }
    assigned
}
