//! Properties common to all assignors, and those specific to each.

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

/// The same members in the next generation, owning their assigned partitions.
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
fn range_and_round_robin_match_the_java_client() {
    let topics = counts(&[("t0", 3), ("t1", 3)]);
    let members = [member("c0", &["t0", "t1"]), member("c1", &["t0", "t1"])];
    let range = AssignmentStrategy::Range.assign(&members, &topics);
    assert_eq!(names(&range, "c0"), ["t0-0", "t0-1", "t1-0", "t1-1"]);
    assert_eq!(names(&range, "c1"), ["t0-2", "t1-2"]);
    let round_robin = AssignmentStrategy::RoundRobin.assign(&members, &topics);
    assert_eq!(names(&round_robin, "c0"), ["t0-0", "t0-2", "t1-1"]);
    assert_eq!(names(&round_robin, "c1"), ["t0-1", "t1-0", "t1-2"]);
    let topics = counts(&[("t0", 1), ("t1", 2), ("t2", 3)]);
    let members = [member("c0", &["t0"]), member("c1", &["t0", "t1"]), member("c2", &["t0", "t1", "t2"])];
    let round_robin = AssignmentStrategy::RoundRobin.assign(&members, &topics);
    assert_eq!(names(&round_robin, "c0"), ["t0-0"]);
    assert_eq!(names(&round_robin, "c1"), ["t1-0"]);
    assert_eq!(names(&round_robin, "c2"), ["t1-1", "t2-0", "t2-1", "t2-2"]);
}

#[test]
fn static_members_come_first_regardless_of_member_id() {
    let mut members = [member("z", &["t"]), member("a", &["t"])];
    members[0].instance_id = Some("one".to_owned());
    let assigned = AssignmentStrategy::Range.assign(&members, &counts(&[("t", 3)]));
    assert_eq!(names(&assigned, "z"), ["t-0", "t-1"]);
}

#[test]
fn claim_from_the_later_generation_wins() {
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
fn a_cooperative_member_gets_a_partition_only_when_its_owner_has_revoked_it() {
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

/// Generates members with arbitrary subscriptions, and the existing topics.
fn groups() -> impl Strategy<Value = (Vec<Member>, PartitionCounts)> {
    let topics = btree_map("[a-e]", 0usize..7, 1..5);
    let subscriptions = vec(vec("[a-f]", 0..5), 1..7);
    (topics, subscriptions).prop_map(|(topics, subscriptions)| {
        let members = subscriptions.into_iter().enumerate().map(|(number, wanted)| {
            let mut wanted: Vec<&str> = wanted.iter().map(String::as_str).collect();
            wanted.sort_unstable();
            wanted.dedup();
            member(&format!("m{number}"), &wanted)
        });
        let counts = topics.into_iter().map(|(topic, count)| (Arc::from(topic), count)).collect();
        (members.collect(), counts)
    })
}

/// Checks that each partition of a subscribed topic has exactly one owner, which subscribes to that topic.
fn check(members: &[Member], topics: &PartitionCounts, assigned: &Assignments) -> Result<(), TestCaseError> {
    let mut seen = BTreeSet::new();
    for member in members {
        for partition in &assigned[&member.id] {
            prop_assert!(member.subscribes_to(&partition.topic), "{} does not subscribe to {partition}", member.id);
            prop_assert!(topics.get(&partition.topic).is_some_and(|count| (partition.partition as usize) < *count));
            prop_assert!(seen.insert(partition.clone()), "{partition} has two owners");
        }
    }
    let wanted = topics.iter().filter(|(topic, _)| members.iter().any(|member| member.subscribes_to(topic)));
    prop_assert_eq!(seen.len(), wanted.map(|(_, count)| count).sum::<usize>());
    Ok(())
}

/// True if no partition could move to a subscriber that has at least two fewer partitions.
fn is_balanced(members: &[Member], assigned: &Assignments) -> bool {
    members.iter().all(|owner| {
        assigned[&owner.id].iter().all(|partition| {
            let has_fewer = |other: &Member| assigned[&other.id].len() + 1 < assigned[&owner.id].len();
            !members.iter().any(|other| other.subscribes_to(&partition.topic) && has_fewer(other))
        })
    })
}

proptest! {
    #[test]
    fn every_subscribed_partition_has_exactly_one_owner((members, topics) in groups()) {
        for strategy in ALL {
            let assigned = strategy.assign(&members, &topics);
            check(&members, &topics, &assigned)?;
            let mut reversed = members.clone();
            reversed.reverse();
            prop_assert_eq!(&strategy.assign(&reversed, &topics), &assigned, "member order must not matter");
        }
    }

    #[test]
    fn sticky_assignment_is_balanced_and_stable((members, topics) in groups()) {
        for strategy in [AssignmentStrategy::Sticky, AssignmentStrategy::CooperativeSticky] {
            let first = strategy.assign(&members, &topics);
            prop_assert!(is_balanced(&members, &first), "{first:?}");
            let again = strategy.assign(&next(&members, &first, strategy, 1), &topics);
            prop_assert_eq!(&again, &first);
        }
    }

    #[test]
    fn when_a_member_leaves_only_its_partitions_move((members, topics) in groups(), leaver in 0usize..7) {
        prop_assume!(members.len() > 1);
        let leaver = leaver % members.len();
        // With identical subscriptions, no remaining member has to lose a partition.
        let common = members[0].subscription.clone();
        let members: Vec<Member> =
            members.into_iter().map(|member| Member { subscription: common.clone(), ..member }).collect();
        let strategy = AssignmentStrategy::Sticky;
        let first = strategy.assign(&members, &topics);
        let mut remaining = next(&members, &first, strategy, 1);
        let id = remaining.remove(leaver).id;
        let second = strategy.assign(&remaining, &topics);
        check(&remaining, &topics, &second)?;
        prop_assert!(is_balanced(&remaining, &second));
        for (member, partitions) in &second {
            let kept = first[member].iter().filter(|partition| partitions.contains(partition)).count();
            prop_assert_eq!(kept, first[member].len(), "{} lost a partition although only {} left", member, id);
        }
    }

    #[test]
    fn cooperative_rounds_converge((members, topics) in groups(), (others, _) in groups()) {
        let strategy = AssignmentStrategy::CooperativeSticky;
        let mut assigned = strategy.assign(&members, &topics);
        let others: Vec<Member> = others.into_iter().map(|it| Member { id: format!("x{}", it.id), ..it }).collect();
        let mut all = next(&members, &assigned, strategy, 1);
        all.extend(others);
        for generation in 2..5 {
            assigned = strategy.assign(&all, &topics);
            for member in &all {
                for partition in &assigned[&member.id] {
                    let is_other_owner =
                        |other: &Member| other.id != member.id && other.subscription.owned.contains(partition);
                    prop_assert!(!all.iter().any(is_other_owner), "{partition} is still owned by another member");
                }
            }
            all = next(&all, &assigned, strategy, generation);
        }
        check(&all, &topics, &assigned)?;
        prop_assert!(is_balanced(&all, &assigned));
    }
}
