//! What every strategy promises, and what each promises beyond that.

use super::*;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

const ALL: [AssignmentStrategy; 4] = [
    AssignmentStrategy::Range,
    AssignmentStrategy::RoundRobin,
    AssignmentStrategy::Sticky,
    AssignmentStrategy::CooperativeSticky,
];

fn counts(topics: &[(&str, usize)]) -> PartitionCounts {
    topics.iter().map(|(topic, count)| (Arc::from(*topic), *count)).collect()
}

fn member(id: &str, topics: &[&str]) -> Member {
    let topics = topics.iter().map(|topic| (*topic).to_owned()).collect();
    let subscription = Subscription { topics, generation: -1, ..Subscription::default() };
    Member { id: id.to_owned(), instance_id: None, subscription }
}

/// The same members in the next generation, with what they got.
fn next(members: &[Member], assigned: &Assignments, strategy: AssignmentStrategy, generation: i32) -> Vec<Member> {
    let with = |member: &Member| {
        let owned = assigned.get(&member.id).cloned().unwrap_or_default();
        let user_data = strategy.user_data(&owned, generation);
        let subscription = Subscription { owned, generation, user_data, ..member.subscription.clone() };
        Member { subscription, ..member.clone() }
    };
    members.iter().map(with).collect()
}

fn names(assigned: &Assignments, member: &str) -> Vec<String> {
    assigned[member].iter().map(ToString::to_string).collect()
}

#[test]
fn ranges_and_turns_are_those_of_the_java_client() {
    let topics = counts(&[("t0", 3), ("t1", 3)]);
    let members = [member("c0", &["t0", "t1"]), member("c1", &["t0", "t1"])];
    let range = AssignmentStrategy::Range.assign(&members, &topics);
    assert_eq!(names(&range, "c0"), ["t0-0", "t0-1", "t1-0", "t1-1"]);
    assert_eq!(names(&range, "c1"), ["t0-2", "t1-2"]);
    let turns = AssignmentStrategy::RoundRobin.assign(&members, &topics);
    assert_eq!(names(&turns, "c0"), ["t0-0", "t0-2", "t1-1"]);
    assert_eq!(names(&turns, "c1"), ["t0-1", "t1-0", "t1-2"]);
    let topics = counts(&[("t0", 1), ("t1", 2), ("t2", 3)]);
    let members = [member("c0", &["t0"]), member("c1", &["t0", "t1"]), member("c2", &["t0", "t1", "t2"])];
    let turns = AssignmentStrategy::RoundRobin.assign(&members, &topics);
    assert_eq!(names(&turns, "c0"), ["t0-0"]);
    assert_eq!(names(&turns, "c1"), ["t1-0"]);
    assert_eq!(names(&turns, "c2"), ["t1-1", "t2-0", "t2-1", "t2-2"]);
}

#[test]
fn static_members_come_first_whatever_the_coordinator_calls_them() {
    let mut members = [member("z", &["t"]), member("a", &["t"])];
    members[0].instance_id = Some("one".to_owned());
    let assigned = AssignmentStrategy::Range.assign(&members, &counts(&[("t", 3)]));
    assert_eq!(names(&assigned, "z"), ["t-0", "t-1"]);
}

#[test]
fn what_two_members_claim_from_one_generation_belongs_to_neither_and_the_later_claim_wins() {
    let topics = counts(&[("t", 2)]);
    let strategy = AssignmentStrategy::Sticky;
    let mut members = [member("a", &["t"]), member("b", &["t"])];
    let both = [TopicPartition::new("t", 0), TopicPartition::new("t", 1)];
    members[0].subscription.user_data = strategy.user_data(&both[..1], 4);
    members[1].subscription.user_data = strategy.user_data(&both, 5);
    let assigned = strategy.assign(&members, &topics);
    assert_eq!((assigned["a"].len(), assigned["b"].len()), (1, 1));
    members[0].subscription.user_data = strategy.user_data(&both[..1], 6);
    let assigned = strategy.assign(&members, &topics);
    assert_eq!((names(&assigned, "a"), names(&assigned, "b")), (vec!["t-0".to_owned()], vec!["t-1".to_owned()]));
}

#[test]
fn a_cooperative_member_gets_a_partition_only_when_its_owner_has_given_it_up() {
    let strategy = AssignmentStrategy::CooperativeSticky;
    let topics = counts(&[("t", 4)]);
    let alone = [member("a", &["t"])];
    let first = strategy.assign(&alone, &topics);
    assert_eq!(first["a"].len(), 4);
    let mut two = next(&alone, &first, strategy, 1);
    two.push(member("b", &["t"]));
    let second = strategy.assign(&two, &topics);
    assert_eq!((second["a"].len(), second["b"].len()), (2, 0));
    let third = strategy.assign(&next(&two, &second, strategy, 2), &topics);
    assert_eq!((third["a"].len(), third["b"].len()), (2, 2));
    assert_eq!(third["a"], second["a"]);
}

/// Members with topics of their own choice, and the topics that exist.
fn groups() -> impl Strategy<Value = (Vec<Member>, PartitionCounts)> {
    let topics = btree_map("[a-e]", 0usize..7, 1..5);
    let wishes = vec(vec("[a-f]", 0..5), 1..7);
    (topics, wishes).prop_map(|(topics, wishes)| {
        let members = wishes.into_iter().enumerate().map(|(number, wanted)| {
            let mut wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
            wanted.sort_unstable();
            wanted.dedup();
            member(&format!("m{number}"), &wanted)
        });
        let counts = topics.into_iter().map(|(topic, count)| (Arc::from(topic), count)).collect();
        (members.collect(), counts)
    })
}

/// Nobody gets what it does not want, nothing goes to two, and what somebody wants goes to somebody.
fn check(members: &[Member], topics: &PartitionCounts, assigned: &Assignments) -> Result<(), TestCaseError> {
    let mut seen = BTreeSet::new();
    for member in members {
        for partition in &assigned[&member.id] {
            prop_assert!(member.wants(&partition.topic), "{} does not want {partition}", member.id);
            prop_assert!(topics.get(&partition.topic).is_some_and(|count| (partition.partition as usize) < *count));
            prop_assert!(seen.insert(partition.clone()), "{partition} has two owners");
        }
    }
    let wanted = topics.iter().filter(|(topic, _)| members.iter().any(|member| member.wants(topic)));
    prop_assert_eq!(seen.len(), wanted.map(|(_, count)| count).sum::<usize>());
    Ok(())
}

/// Could a partition move from somebody to somebody else who has at least two less?
fn is_even(members: &[Member], assigned: &Assignments) -> bool {
    members.iter().all(|rich| {
        assigned[&rich.id].iter().all(|partition| {
            let poorer = |other: &Member| assigned[&other.id].len() + 1 < assigned[&rich.id].len();
            !members.iter().any(|other| other.wants(&partition.topic) && poorer(other))
        })
    })
}

proptest! {
    #[test]
    fn every_partition_that_is_wanted_has_exactly_one_owner((members, topics) in groups()) {
        for strategy in ALL {
            let assigned = strategy.assign(&members, &topics);
            check(&members, &topics, &assigned)?;
            let mut turned = members.clone();
            turned.reverse();
            prop_assert_eq!(&strategy.assign(&turned, &topics), &assigned, "the order of the members means nothing");
        }
    }

    #[test]
    fn sticky_shares_are_even_and_do_not_change_without_reason((members, topics) in groups()) {
        for strategy in [AssignmentStrategy::Sticky, AssignmentStrategy::CooperativeSticky] {
            let first = strategy.assign(&members, &topics);
            prop_assert!(is_even(&members, &first), "{first:?}");
            let again = strategy.assign(&next(&members, &first, strategy, 1), &topics);
            prop_assert_eq!(&again, &first);
        }
    }

    #[test]
    fn when_a_member_leaves_only_its_partitions_change_hands((members, topics) in groups(), gone in 0usize..7) {
        prop_assume!(members.len() > 1);
        let gone = gone % members.len();
        // With the same wishes nobody has to give up anything.
        let wishes = members[0].subscription.clone();
        let members: Vec<Member> =
            members.into_iter().map(|member| Member { subscription: wishes.clone(), ..member }).collect();
        let strategy = AssignmentStrategy::Sticky;
        let first = strategy.assign(&members, &topics);
        let mut left = next(&members, &first, strategy, 1);
        let id = left.remove(gone).id;
        let second = strategy.assign(&left, &topics);
        check(&left, &topics, &second)?;
        prop_assert!(is_even(&left, &second));
        for (member, partitions) in &second {
            let kept = first[member].iter().filter(|partition| partitions.contains(partition)).count();
            prop_assert_eq!(kept, first[member].len(), "{} lost something although only {} left", member, id);
        }
    }

    #[test]
    fn cooperative_rounds_come_to_rest((members, topics) in groups(), (others, _) in groups()) {
        let strategy = AssignmentStrategy::CooperativeSticky;
        let mut assigned = strategy.assign(&members, &topics);
        let others: Vec<Member> = others.into_iter().map(|it| Member { id: format!("x{}", it.id), ..it }).collect();
        let mut all = next(&members, &assigned, strategy, 1);
        all.extend(others);
        for generation in 2..5 {
            assigned = strategy.assign(&all, &topics);
            for member in &all {
                for partition in &assigned[&member.id] {
                    let foreign = |other: &Member| other.id != member.id && other.subscription.owned.contains(partition);
                    prop_assert!(!all.iter().any(foreign), "{partition} is still somebody else's");
                }
            }
            all = next(&all, &assigned, strategy, generation);
        }
        check(&all, &topics, &assigned)?;
        prop_assert!(is_even(&all, &assigned));
    }
}
