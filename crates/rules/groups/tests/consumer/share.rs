//! Share groups, with a set of partitions in place of the share coordinators.

use std::collections::{BTreeMap, BTreeSet};

use groups::{
    Answer, Command, DeleteGroups, ListGroups, ShareAnswer, ShareCommand, ShareHeartbeat, StateChange, StateFailures,
    TopicView,
};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use types::{ErrorCode, Str, Uuid};

use super::coordinator::Coordinated;

const TOPICS: [&str; 3] = ["a", "b", "c"];

type Set = BTreeSet<(Uuid, i32)>;

#[derive(Clone, Default)]
struct Member {
    epoch: i32,
    topics: Vec<Str>,
    partitions: Set,
}

struct World {
    it: Coordinated,
    members: BTreeMap<usize, Member>,
    /// The partitions that have share state.
    stored: Set,
}

fn share(command: ShareCommand) -> Command {
    Command::Share("g".into(), command)
}

fn flat(partitions: &groups::Partitions) -> Set {
    partitions.iter().flat_map(|(id, numbers)| numbers.iter().map(|number| (*id, *number))).collect()
}

impl World {
    fn new(partitions: i32) -> World {
        World { it: Coordinated::with_topics(&[("a", partitions)]), members: BTreeMap::new(), stored: Set::new() }
    }

    fn send(&mut self, id: usize, member_epoch: i32, topics: Option<Vec<Str>>) -> ErrorCode {
        let request = ShareHeartbeat {
            member_id: id.to_string().into(),
            member_epoch,
            topics: topics.clone(),
            ..Default::default()
        };
        match self.it.told(share(ShareCommand::Heartbeat(request))) {
            Answer::Share(ShareAnswer::Heartbeat { member_epoch: -1, .. }) => drop(self.members.remove(&id)),
            Answer::Share(ShareAnswer::Heartbeat { member_epoch, assignment, .. }) => {
                let member = self.members.entry(id).or_default();
                assert!(member_epoch >= member.epoch.max(1));
                member.epoch = member_epoch;
                member.topics = topics.unwrap_or_else(|| member.topics.clone());
                member.partitions = assignment.as_ref().map_or_else(|| member.partitions.clone(), flat);
                assert!(member.partitions.is_subset(&self.stored), "an assigned partition has no state");
            }
            Answer::Share(ShareAnswer::Error(code, _)) => return code,
            other => panic!("{other:?}"),
        }
        ErrorCode::None
    }

    fn join(&mut self, id: usize) -> ErrorCode {
        self.send(id, 0, Some(vec!["a".into()]))
    }

    fn heartbeats(&mut self) {
        for (id, member) in self.members.clone() {
            assert_eq!(self.send(id, member.epoch, None), ErrorCode::None);
        }
    }

    /// The partition numbered `failing` times out, after its change if that number is even.
    fn carry_out_orders(&mut self, failing: i32) {
        for order in std::mem::take(&mut self.it.orders) {
            let mut failures = StateFailures::new();
            for (&partition, change) in order.changes.iter().filter(|_| self.it.soft.awaits(&order)) {
                assert!(self.members.values().all(|it| !it.partitions.contains(&partition)), "state in use is changed");
                failures.extend((partition.1 == failing).then_some((partition, ErrorCode::CoordinatorNotAvailable)));
                match change {
                    _ if partition.1 == failing && failing % 2 == 1 => false,
                    StateChange::Initialize(_) => self.stored.insert(partition),
                    StateChange::Delete => self.stored.remove(&partition),
                };
            }
            self.it.told(share(ShareCommand::OrderDone(order, failures)));
        }
    }

    fn settle(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.heartbeats();
            self.it.pass(30_000);
            self.carry_out_orders(-1);
        }
    }

    fn leave_all(&mut self) {
        self.members.clone().keys().for_each(|&id| assert_eq!(self.send(id, -1, None), ErrorCode::None));
    }

    fn delete_group(&mut self) -> ErrorCode {
        let Answer::DeleteGroups(deleted) =
            self.it.told(Command::DeleteGroups(DeleteGroups { group_ids: vec!["g".into()] }))
        else {
            panic!()
        };
        deleted[0].error
    }

    fn partitions_of(&self, names: &[Str]) -> Set {
        let topics = names.iter().filter_map(|name| self.it.topics.topic(name));
        topics.flat_map(|topic| (0..topic.partitions).map(move |number| (topic.id, number))).collect()
    }

    fn step(&mut self, (kind, id, number): (u8, usize, i32)) {
        let name = TOPICS[id % 3];
        let topic = self.it.topics.topic(name);
        match kind {
            0..=2 => {
                let topics = (0..3).filter(|bit| (number + 1) & (1 << bit) != 0).map(|bit| TOPICS[bit].into());
                self.send(id, self.members.get(&id).map_or(0, |it| it.epoch), Some(topics.collect()));
            }
            3 => _ = self.send(id, -1, None),
            4 => self.leave_all(),
            5 => self.it.set_topic(name, topic.map_or(0, |it| it.partitions) + 1 + number % 2),
            6 if number < 3 => {
                self.it.set_topic(name, 0);
                self.it.ask(Command::TopicsDeleted(Vec::new()));
            }
            7 => {
                let live = self.it.coordinator.share_group("g").cloned();
                self.it.compact();
                self.it.fail_over();
                assert_eq!(self.it.coordinator.share_group("g"), live.as_ref());
            }
            8 => _ = self.it.ask(share(ShareCommand::DeleteOffsets(topic.map(|it| [it.id].into())))),
            9 => _ = self.it.ask(share(ShareCommand::AlterOffsets(topic.iter().map(|it| ((it.id, 0), 5)).collect()))),
            10 => _ = self.delete_group(),
            11..=14 => self.carry_out_orders(number),
            _ => {
                self.it.pass(number as u64 * 150);
                self.heartbeats();
            }
        }
    }
}

fn run(steps: Vec<(u8, usize, i32)>) {
    let mut world = World::new(2);
    steps.into_iter().for_each(|step| world.step(step));
    world.settle(5);
    let (mut assigned, mut subscribed) = (Set::new(), Set::new());
    for member in world.members.values() {
        let readable = world.partitions_of(&member.topics);
        assert!(member.partitions.is_subset(&readable) && member.partitions.is_empty() == readable.is_empty());
        assigned.extend(&member.partitions);
        subscribed.extend(readable);
    }
    assert_eq!(assigned, subscribed);

    world.leave_all();
    world.it.ask(share(ShareCommand::DeleteOffsets(None)));
    world.settle(1);
    world.delete_group();
    world.it.compact();
    assert_eq!((world.it.log.len(), world.it.soft.waiting()), (0, 0));
    assert!(world.stored.is_disjoint(&world.partitions_of(&TOPICS.map(Str::from))), "state outlives its group");
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 100, rng_seed: RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn only_partitions_with_state_are_assigned_and_finally_all(steps in prop::collection::vec((0..20u8, 0..5usize, 0..7), 80)) {
        run(steps);
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3_000))]
    #[test]
    #[ignore = "many cases"]
    fn only_partitions_with_state_are_assigned_in_many_runs(steps in prop::collection::vec((0..20u8, 0..5usize, 0..7), 120)) {
        run(steps);
    }
}

#[test]
fn added_partitions_and_recreated_topics_start_at_their_beginning() {
    // Returns the ordered start offsets by partition, and fails over before the retry.
    fn starts(world: &mut World, failing: i32) -> Vec<(i32, i64)> {
        world.heartbeats();
        world.it.pass(30_000);
        let orders = world.it.orders.iter().filter(|order| world.it.soft.awaits(order));
        let starts = orders.flat_map(|order| &order.changes).filter_map(|((_, number), change)| match change {
            StateChange::Initialize(offset) => Some((*number, *offset)),
            StateChange::Delete => None,
        });
        let starts = starts.collect();
        world.carry_out_orders(failing);
        world.it.compact();
        world.it.fail_over();
        starts
    }
    let world = &mut World::new(3);
    let topic_id = world.it.topics.topic("a").unwrap().id;
    world.it.ask(share(ShareCommand::AlterOffsets([((topic_id, 0), 5)].into())));
    world.carry_out_orders(-1);
    world.join(0);
    assert_eq!(starts(world, 2), [(1, -1), (2, -1)]);
    world.it.set_topic("a", 4);
    assert_eq!(starts(world, 3), [(2, -1), (3, 0)]);
    assert_eq!(starts(world, -1), [(3, 0)]);

    world.leave_all();
    world.it.set_topic("a", 0);
    world.it.ask(Command::TopicsDeleted(Vec::new()));
    assert_eq!(starts(world, -1), []);
    world.it.set_topic("a", 2);
    world.join(0);
    assert_eq!(starts(world, 1), [(0, 0), (1, 0)]);
    assert_eq!(starts(world, -1), [(1, 0)]);

    world.leave_all();
    world.it.ask(share(ShareCommand::DeleteOffsets(None)));
    world.carry_out_orders(-1);
    world.join(0);
    assert_eq!(starts(world, -1), [(0, -1), (1, -1)]);
}

#[test]
fn assignment_is_balanced_and_sticky() {
    for partitions in [1, 2, 3, 7] {
        let mut world = World::new(partitions as i32);
        for (id, joins) in (0..8).map(|id| (id, true)).chain((0..7).map(|id| (id * 3 % 8, false))) {
            let before = world.members.clone();
            assert_eq!(if joins { world.join(id) } else { world.send(id, -1, None) }, ErrorCode::None);
            world.settle(2);
            world.it.compact();
            let members = world.members.len();
            let pairs = members.div_ceil(partitions) * partitions;
            assert_eq!(world.members.values().map(|it| it.partitions.len()).sum::<usize>(), pairs);
            for (id, member) in &world.members {
                assert!((pairs / members..=pairs.div_ceil(members)).contains(&member.partitions.len()));
                if let Some(old) = before.get(id).filter(|_| joins && members <= partitions) {
                    assert!(member.partitions.is_subset(&old.partitions));
                }
            }
        }
    }
}

#[test]
fn epochs_sessions_and_limits_are_enforced() {
    let mut world = World::new(1);
    assert_eq!(world.send(0, 1, None), ErrorCode::GroupIdNotFound);
    world.join(0);
    world.settle(2);
    assert_eq!(world.send(1, 3, None), ErrorCode::UnknownMemberId);
    let (fenced, accepted) = (ErrorCode::FencedMemberEpoch, ErrorCode::None);
    assert_eq!([1, 2, 3, 4].map(|epoch| world.send(0, epoch, None)), [fenced, accepted, accepted, fenced]);
    assert_eq!(world.delete_group(), ErrorCode::NonEmptyGroup);
    for (max_size, max_bytes) in [(1, 1 << 20), (2, 100)] {
        (world.it.options.share.max_group_size, world.it.options.max_member_bytes) = (max_size, max_bytes);
        world.it.fail_over();
        assert_eq!(world.join(1), ErrorCode::GroupMaxSizeReached);
    }
    world.it.pass(45_000);
    let list = Command::List(ListGroups { states: vec!["empty".into()], types: vec!["Share".into()] });
    assert!(matches!(world.it.told(list), Answer::List(Ok(groups)) if groups.len() == 1));
}

#[test]
fn member_that_joins_right_after_a_deletion_does_not_get_its_old_target() {
    let mut world = World::new(2);
    world.join(0);
    world.settle(1);
    world.heartbeats();
    world.leave_all();
    world.it.ask(share(ShareCommand::DeleteOffsets(None)));
    assert_eq!(world.join(0), ErrorCode::CoordinatorLoadInProgress);
    world.carry_out_orders(-1);
    assert_eq!(world.join(0), ErrorCode::None);
    assert!(world.members[&0].partitions.is_empty());
}
