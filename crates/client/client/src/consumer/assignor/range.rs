//! Each topic for itself: its partitions in ranges, the first members get one more where it does not come out even.

use types::TopicPartition;

use super::{Assignments, Member, PartitionCounts, nothing};

pub(super) fn assign(members: &[&Member], counts: &PartitionCounts) -> Assignments {
    let mut assigned = nothing(members);
    for (topic, &count) in counts {
        let wanting: Vec<&&Member> = members.iter().filter(|member| member.wants(topic)).collect();
        if wanting.is_empty() {
            continue;
        }
        let (share, extra) = (count / wanting.len(), count % wanting.len());
        let mut next = 0;
        for (place, member) in wanting.into_iter().enumerate() {
            let end = next + share + usize::from(place < extra);
            let partitions = (next..end).map(|number| TopicPartition::new(topic.clone(), number as i32));
            assigned.entry(member.id.clone()).or_default().extend(partitions);
            next = end;
        }
    }
    assigned
}
