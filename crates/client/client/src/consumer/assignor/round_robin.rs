//! The round-robin assignor: cycles through the members for all partitions, skipping members that do not subscribe to
//! the topic.

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts, empty_assignments};

pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignments {
    let mut assigned = empty_assignments(members);
    let mut cursor = 0;
    for (topic, &count) in counts {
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
