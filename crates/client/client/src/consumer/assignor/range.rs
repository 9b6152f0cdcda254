//! The range assignor: splits each topic into contiguous ranges. The first members get one extra partition if the count
//! does not divide evenly.

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts, empty_assignments};

/// Assigns each topic separately to its subscribers, in the order of `members`. The caller has sorted them: static
/// members first by instance id, then the others by member id. `counts` has the number of partitions of each topic.
/// Every member has an entry in the result, even if it gets no partition.
pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignments {
    let mut assigned = empty_assignments(members);
    for (topic, &count) in counts {
        let subscribers: Vec<&&Member> = members.iter().filter(|member| member.subscribes_to(topic)).collect();
        if subscribers.is_empty() {
            continue;
        }

        let per_member = count / subscribers.len();
        let extra = count % subscribers.len();
        let mut next = 0;
        for (index, member) in subscribers.into_iter().enumerate() {
            let end = next + per_member + usize::from(index < extra);
            let partitions = (next..end).map(|number| TopicPartition::new(topic.clone(), number as i32));
            assigned.entry(member.id.clone()).or_default().extend(partitions);
            next = end;
        }
    }
    assigned
}
