//! Server-side assignors. Each is a pure function of the members, their previous targets and the topics.
//!
//! | name | partitions of a topic | keeps what members have |
//! |---|---|---|
//! | `uniform` | spread one by one, all topics together | yes: it moves no more than balance asks for |
//! | `range` | in ranges, topics aligned (co-partitioned topics go to the same member) | as far as members stay |
//!
//! As in Kafka 4.3, neither considers racks.

mod range;
mod uneven;
mod uniform;

use std::collections::{BTreeMap, BTreeSet};

use types::{Str, Uuid};

use super::partitions::Partitions;

/// The input of an assignor.
#[derive(Clone, Debug, Default)]
pub struct AssignmentSpec {
    /// The members in the order of their ids.
    pub members: BTreeMap<Str, MemberSpec>,
    /// The partition count of each subscribed topic.
    pub topics: BTreeMap<Uuid, i32>,
}

/// A member as an assignor sees it.
#[derive(Clone, Debug, Default)]
pub struct MemberSpec {
    /// Its instance id, if it is static.
    pub instance_id: Option<Str>,
    /// The topics that it reads, all of them in `AssignmentSpec::topics`.
    pub topics: BTreeSet<Uuid>,
    /// Its previous target, without the topics and partitions that no longer exist.
    pub target: Partitions,
}

/// An assignor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// `uniform`.
    Uniform,
    /// `range`.
    Range,
}

impl Assignor {
    /// The assignor of this name; Java class names of Kafka's own are understood as well.
    pub fn named(name: &str) -> Option<Assignor> {
        match name {
            "uniform" | "org.apache.kafka.coordinator.group.assignor.UniformAssignor" => Some(Assignor::Uniform),
            "range" | "org.apache.kafka.coordinator.group.assignor.RangeAssignor" => Some(Assignor::Range),
            _ => None,
        }
    }

    /// The name that members and responses use.
    pub const fn name(self) -> &'static str {
        match self {
            Assignor::Uniform => "uniform",
            Assignor::Range => "range",
        }
    }

    /// Computes the target of each member, by member id. A member without partitions gets an empty one.
    /// A member's target is the set of partitions that it should eventually own.
    pub fn assign(self, spec: &AssignmentSpec) -> BTreeMap<Str, Partitions> {
        if spec.members.is_empty() {
            return BTreeMap::new();
        }
        match self {
            Assignor::Range => range::assign(spec),
            Assignor::Uniform if spec.is_homogeneous() => uniform::assign(spec),
            // `uneven` is the variant of `uniform` for members with different subscriptions.
            Assignor::Uniform => uneven::assign(spec),
        }
    }
}

impl AssignmentSpec {
    /// Do all members read the same topics?
    fn is_homogeneous(&self) -> bool {
        let mut members = self.members.values();
        let Some(first) = members.next() else { return true };
        members.all(|member| member.topics == first.topics)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn topic(number: u8) -> Uuid {
        Uuid::from_bytes([number + 1; 16])
    }

    /// A spec whose members each subscribe to some of a few topics. `counts` has the topics' partition counts.
    fn spec(members: &[(u8, BTreeSet<u8>)], counts: &[i32]) -> AssignmentSpec {
        let topics = counts.iter().enumerate().map(|(number, &count)| (topic(number as u8), count));
        let members = members.iter().map(|(id, read)| {
            let topics =
                read.iter().filter(|number| usize::from(**number) < counts.len()).map(|&it| topic(it)).collect();
            (Str::from(format!("m{id:03}")), MemberSpec { topics, ..MemberSpec::default() })
        });
        AssignmentSpec { members: members.collect(), topics: topics.collect() }
    }

    fn sizes(targets: &BTreeMap<Str, Partitions>) -> Vec<usize> {
        targets.values().map(super::super::partitions::count).collect()
    }

    fn check_valid(spec: &AssignmentSpec, targets: &BTreeMap<Str, Partitions>) {
        let mut given = BTreeSet::new();
        for (id, target) in targets {
            for (&topic, numbers) in target {
                assert!(spec.members[id].topics.contains(&topic), "{id} was given a topic that it does not read");
                assert!(!numbers.is_empty());
                for &number in numbers {
                    assert!((0..spec.topics[&topic]).contains(&number));
                    assert!(given.insert((topic, number)), "a partition was given twice");
                }
            }
        }
        let read: BTreeSet<Uuid> = spec.members.values().flat_map(|member| member.topics.clone()).collect();
        let expected: i32 = read.iter().map(|topic| spec.topics[topic]).sum();
        assert_eq!(given.len(), expected as usize, "every partition of a subscribed topic is assigned");
        assert_eq!(targets.len(), spec.members.len());
    }

    /// Checks that no partition could move to another subscriber of its topic to make the two members more even.
    fn check_balanced(spec: &AssignmentSpec, targets: &BTreeMap<Str, Partitions>) {
        let size = |id: &Str| super::super::partitions::count(&targets[id]);
        for (id, target) in targets {
            for topic in target.keys() {
                for other in spec.members.keys().filter(|other| spec.members[*other].topics.contains(topic)) {
                    assert!(size(id) <= size(other) + 1, "{id} has {} and {other} has {}", size(id), size(other));
                }
            }
        }
    }

    fn moved(before: &BTreeMap<Str, Partitions>, after: &BTreeMap<Str, Partitions>) -> usize {
        let stays = |id: &Str, topic: &Uuid, number: &i32| {
            before.get(id).is_some_and(|target| super::super::partitions::contains(target, *topic, *number))
        };
        let each = after.iter().flat_map(|(id, target)| {
            target.iter().flat_map(move |(topic, numbers)| numbers.iter().map(move |number| (id, topic, number)))
        });
        each.filter(|(id, topic, number)| !stays(id, topic, number)).count()
    }

    fn with_targets(mut spec: AssignmentSpec, targets: &BTreeMap<Str, Partitions>) -> AssignmentSpec {
        for (id, member) in &mut spec.members {
            member.target = targets.get(id).cloned().unwrap_or_default();
            member.target.retain(|topic, numbers| {
                let count = spec.topics.get(topic).copied().unwrap_or(0);
                numbers.retain(|number| *number < count);
                !numbers.is_empty()
            });
        }
        spec
    }

    fn members(ids: std::ops::Range<u8>, read: &[u8]) -> Vec<(u8, BTreeSet<u8>)> {
        ids.map(|id| (id, read.iter().copied().collect())).collect()
    }

    #[test]
    fn new_member_takes_only_its_quota() {
        let before = Assignor::Uniform.assign(&spec(&members(0..3, &[0, 1]), &[6, 6]));
        assert_eq!(sizes(&before), [4, 4, 4]);
        let grown = with_targets(spec(&members(0..4, &[0, 1]), &[6, 6]), &before);
        let after = Assignor::Uniform.assign(&grown);
        assert_eq!(sizes(&after), [3, 3, 3, 3]);
        assert_eq!(moved(&before, &after), 3);
    }

    #[test]
    fn only_the_partitions_of_a_leaving_member_move() {
        let before = Assignor::Uniform.assign(&spec(&members(0..4, &[0]), &[8]));
        let shrunk = with_targets(spec(&members(0..3, &[0]), &[8]), &before);
        let after = Assignor::Uniform.assign(&shrunk);
        assert_eq!(moved(&before, &after), 2);
        check_balanced(&shrunk, &after);
    }

    #[test]
    fn ranges_of_topics_with_the_same_partitions_are_aligned() {
        let targets = Assignor::Range.assign(&spec(&members(0..3, &[0, 1]), &[8, 8]));
        for target in targets.values() {
            assert_eq!(target[&topic(0)], target[&topic(1)]);
        }
        assert_eq!(sizes(&targets), [6, 6, 4]);
    }

    #[test]
    fn static_members_come_first_in_ranges_by_their_instance_ids() {
        let mut spec = spec(&members(0..2, &[0]), &[4]);
        spec.members.get_mut("m001").unwrap().instance_id = Some(Str::from("a"));
        let targets = Assignor::Range.assign(&spec);
        assert_eq!(targets["m001"][&topic(0)], BTreeSet::from([0, 1]));
    }

    proptest! {
        #[test]
        fn every_assignor_gives_every_partition_once_and_keeps_the_balance(
            before in prop::collection::btree_map(0u8..12, prop::collection::btree_set(0u8..4, 0..4), 1..12),
            after in prop::collection::btree_map(0u8..12, prop::collection::btree_set(0u8..4, 0..4), 1..12),
            counts in prop::collection::vec(1..20i32, 4),
            grown in prop::collection::vec(0..5i32, 4),
        ) {
            let first = spec(&before.into_iter().collect::<Vec<_>>(), &counts);
            let more: Vec<i32> = counts.iter().zip(&grown).map(|(count, more)| count + more).collect();
            for assignor in [Assignor::Uniform, Assignor::Range] {
                let targets = assignor.assign(&first);
                check_valid(&first, &targets);
                let second = with_targets(spec(&after.clone().into_iter().collect::<Vec<_>>(), &more), &targets);
                let targets = assignor.assign(&second);
                check_valid(&second, &targets);
                if assignor == Assignor::Uniform {
                    check_balanced(&second, &targets);
                }
                // Assigning again with the same input moves nothing.
                let third = with_targets(second.clone(), &targets);
                prop_assert_eq!(moved(&targets, &assignor.assign(&third)), 0);
            }
        }
    }
}
