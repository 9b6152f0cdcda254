//! All partitions of all topics in turn; who does not want a topic is passed over.

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts, nothing};

pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignments {
    let mut assigned = nothing(members);
    let mut turn = 0;
    for (topic, &count) in counts {
        if !members.iter().any(|member| member.wants(topic)) {
            continue;
        }
        for number in 0..count {
            while !members[turn % members.len()].wants(topic) {
                turn += 1;
            }
            let partition = TopicPartition::new(topic.clone(), number as i32);
            assigned.entry(members[turn % members.len()].id.clone()).or_default().push(partition);
            turn += 1;
        }
    }
    assigned
}
