//! Properties of plans for random clusters, and examples of each obstacle.

use std::collections::{BTreeMap, BTreeSet};

use proptest::collection::vec;
use proptest::prelude::{Strategy, any};
use proptest::{prop_assert, prop_assert_eq, proptest};
use runtime::Random;
use types::{NodeId, TopicPartition};

use super::bytes::MIN_TOLERANCE;
use super::layout::Layout;
use super::{Broker, Goal, Move, Obstacle, Partition, Reason, State, Traffic, arrange, plan};

const GIB: u64 = 1 << 30;
const UNLIMITED: u64 = u64::MAX / 2;

/// Brokers 1 to `count`, in `racks` racks in turn, or without racks.
fn brokers(count: NodeId, racks: NodeId) -> Vec<Broker> {
    let rack = |id: NodeId| (racks > 0).then(|| format!("rack-{}", id % racks));
    (1..=count)
        .map(|id| Broker { id, rack: rack(id), free_bytes: UNLIMITED, disk_bytes: UNLIMITED, ..Broker::default() })
        .collect()
}

fn partitions(rows: impl IntoIterator<Item = (Vec<NodeId>, u64)>) -> Vec<Partition> {
    let partition = |((replicas, bytes), number): ((Vec<NodeId>, u64), i32)| {
        Partition::new(TopicPartition::new("t", number), replicas, bytes)
    };
    rows.into_iter().zip(0..).map(partition).collect()
}

/// `factor` different brokers out of 1 to `used`.
fn random_replicas(random: &Random, used: NodeId, factor: usize) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = (1..=used).collect();
    (0..factor.min(ids.len())).map(|_| ids.swap_remove(random.next_u64() as usize % ids.len())).collect()
}

/// Up to nine brokers, of which the last ones may be empty, and partitions of mixed replication factors and sizes.
fn clusters(max_racks: NodeId, max_size_bits: u32) -> impl Strategy<Value = (Vec<Broker>, Vec<Partition>)> {
    let rows = vec((any::<u64>(), 1..=4usize, 0..=max_size_bits), 0..60);
    (1..=6 as NodeId, 0..=3 as NodeId, 0..=max_racks, rows).prop_map(|(used, empty, racks, rows)| {
        let rows = rows.into_iter().map(|(seed, factor, bits)| {
            let random = Random::seeded(seed);
            (random_replicas(&random, used, factor), random.next_u64() % (1 << bits))
        });
        (brokers(used + empty, racks), partitions(rows))
    })
}

fn apply(before: &[Partition], moves: &[Move]) -> Vec<Partition> {
    let mut after = before.to_vec();
    let indices: BTreeMap<&TopicPartition, usize> = before.iter().map(|it| &it.key).zip(0..).collect();
    for it in moves {
        let partition = &mut after[indices[&it.key]];
        assert_eq!(partition.replicas, it.from);
        assert_ne!(it.from, it.to);
        assert_eq!(it.to.iter().collect::<BTreeSet<_>>().len(), it.from.len(), "{it:?}");
        partition.replicas.clone_from(&it.to);
    }
    after
}

/// Sums a quantity of each replica by broker.
fn totals(brokers: &[Broker], partitions: &[Partition], of: fn(&Partition, NodeId) -> u64) -> Vec<u64> {
    let total =
        |id: NodeId| -> u64 { partitions.iter().filter(|it| it.replicas.contains(&id)).map(|it| of(it, id)).sum() };
    brokers.iter().map(|broker| total(broker.id)).collect()
}

fn counts(brokers: &[Broker], partitions: &[Partition]) -> Vec<u64> {
    totals(brokers, partitions, |_, _| 1)
}

fn leaders(brokers: &[Broker], partitions: &[Partition]) -> Vec<u64> {
    totals(brokers, partitions, |it, id| u64::from(it.replicas[0] == id))
}

fn sizes(brokers: &[Broker], partitions: &[Partition]) -> Vec<u64> {
    totals(brokers, partitions, |it, _| it.bytes)
}

fn range(values: &[u64]) -> u64 {
    values.iter().max().unwrap() - values.iter().min().unwrap()
}

fn copies(moves: &[Move]) -> u64 {
    moves.iter().map(|it| it.added().count() as u64).sum()
}

fn racks_of(brokers: &[Broker], replicas: &[NodeId]) -> usize {
    replicas.iter().map(|&id| &brokers[id as usize - 1].rack).collect::<BTreeSet<_>>().len()
}

fn obstacles(brokers: &[Broker], partitions: &[Partition], goal: Goal<'_>) -> Vec<Obstacle> {
    let kinds: BTreeSet<Obstacle> = plan(brokers, partitions, goal).unwrap_err().into_iter().map(|it| it.0).collect();
    kinds.into_iter().collect()
}

proptest! {
    #[test]
    fn rebalance_without_racks_copies_the_fewest_replicas((brokers, before) in clusters(0, 10)) {
        let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
        let (mut old, mut new) = (counts(&brokers, &before), counts(&brokers, &apply(&before, &moves)));
        prop_assert!(range(&new) <= 1);
        old.sort_unstable();
        new.sort_unstable();
        let surplus: u64 = old.iter().zip(&new).map(|(old, new)| old.saturating_sub(*new)).sum();
        prop_assert_eq!(copies(&moves), surplus);
    }

    #[test]
    fn rebalance_uses_all_racks_and_evens_out_each_rack((brokers, before) in clusters(4, 36)) {
        let after = apply(&before, &plan(&brokers, &before, Goal::Rebalance).unwrap());
        let mut by_rack: BTreeMap<Option<String>, Vec<u64>> = BTreeMap::new();
        for (broker, count) in brokers.iter().zip(counts(&brokers, &after)) {
            by_rack.entry(broker.rack.clone()).or_default().push(count);
        }
        prop_assert!(by_rack.values().all(|counts| range(counts) <= 1));
        for it in &after {
            prop_assert_eq!(racks_of(&brokers, &it.replicas), it.replicas.len().min(by_rack.len()));
        }
    }

    #[test]
    fn no_follower_leads_two_partitions_fewer_than_its_leader((brokers, before) in clusters(4, 36)) {
        let after = apply(&before, &plan(&brokers, &before, Goal::Rebalance).unwrap());
        let leaders = leaders(&brokers, &after);
        for it in &after {
            let of = |id: NodeId| leaders[id as usize - 1];
            prop_assert!(it.replicas.iter().all(|&id| of(id) + 1 >= of(it.replicas[0])));
        }
    }

    #[test]
    fn a_second_rebalance_moves_nothing((brokers, before) in clusters(4, 36)) {
        let after = apply(&before, &plan(&brokers, &before, Goal::Rebalance).unwrap());
        prop_assert_eq!(plan(&brokers, &after, Goal::Rebalance).unwrap(), Vec::<Move>::new());
    }

    #[test]
    fn no_plan_overfills_a_disk_or_changes_an_excluded_broker(
        (mut brokers, before) in clusters(3, 34),
        free in vec(0..40 * GIB, 9),
        drains in any::<bool>(),
    ) {
        brokers.iter_mut().zip(free).for_each(|(broker, free)| broker.free_bytes = free);
        let excluded = brokers.len() as NodeId / 2 + 1;
        brokers[excluded as usize - 1].state = State::Excluded;
        let goal = if drains && excluded != 1 { Goal::Drain(&[1]) } else { Goal::Rebalance };
        for moves in plan(&brokers, &before, goal).iter() {
            for broker in &brokers {
                let received = moves.iter().filter(|it| it.added().any(|id| id == broker.id));
                prop_assert!(received.map(|it| it.bytes).sum::<u64>() <= broker.free_bytes);
            }
            prop_assert!(moves.iter().all(|it| it.from.contains(&excluded) == it.to.contains(&excluded)));
        }
    }

    #[test]
    fn drain_replaces_exactly_the_brokers_replicas_or_no_replacement_exists((brokers, before) in clusters(4, 36)) {
        let has_replacement = |it: &Partition| {
            brokers.iter().filter(|broker| !it.replicas.contains(&broker.id)).any(|broker| {
                let replaced: Vec<NodeId> = it.replicas.iter().map(|&id| if id == 1 { broker.id } else { id }).collect();
                racks_of(&brokers, &replaced) >= racks_of(&brokers, &it.replicas)
            })
        };
        let affected: Vec<&Partition> = before.iter().filter(|it| it.replicas.contains(&1)).collect();
        let planned = plan(&brokers, &before, Goal::Drain(&[1]));
        prop_assert_eq!(planned.is_ok(), affected.iter().copied().all(has_replacement));
        for moves in planned.iter() {
            prop_assert_eq!(counts(&brokers, &apply(&before, moves))[0], 0);
            prop_assert_eq!((moves.len(), copies(moves) as usize), (affected.len(), affected.len()));
            prop_assert!(moves.iter().all(|it| racks_of(&brokers, &it.to) >= racks_of(&brokers, &it.from)));
        }
    }
}

#[test]
fn large_replicas_are_swapped_for_small_ones() {
    let rows = (0..20).map(|number| if number < 10 { (vec![1], 10 * GIB) } else { (vec![2], GIB) });
    let (brokers, before) = (brokers(2, 0), partitions(rows));
    let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
    let after = apply(&before, &moves);
    assert_eq!((counts(&brokers, &after), sizes(&brokers, &after)), (vec![10, 10], vec![55 * GIB, 55 * GIB]));
    assert_eq!(copies(&moves), 10);
}

#[test]
fn swaps_that_gain_little_are_not_made() {
    let small_difference = partitions([(vec![1], MIN_TOLERANCE / 2), (vec![1], 9), (vec![2], 0), (vec![2], 0)]);
    let one_giant = partitions([(vec![1], 1000 * GIB), (vec![1], 1000), (vec![2], 0), (vec![2], 0)]);
    for before in [small_difference, one_giant] {
        assert!(plan(&brokers(2, 0), &before, Goal::Rebalance).unwrap().is_empty());
    }
}

#[test]
fn a_leadership_passes_along_a_chain_without_copying() {
    let rows = [[1, 2], [1, 2], [2, 3], [3, 4], [1, 2], [2, 3], [3, 4], [4, 1]];
    let (brokers, before) = (brokers(4, 0), partitions(rows.map(|replicas| (replicas.to_vec(), 0))));
    let mut layout = Layout::new(&brokers, &before, &[]);
    super::leaders::even_out(&mut layout, super::leaders::Scope::All);
    let moves = layout.moves();
    assert_eq!((leaders(&brokers, &apply(&before, &moves)), copies(&moves)), (vec![2; 4], 0));
}

#[test]
fn impossible_plans_name_their_obstacle() {
    let mut before = partitions([(vec![1, 2, 3], GIB), (vec![2, 3, 1], GIB), (vec![3, 1, 2], GIB)]);
    assert_eq!(obstacles(&brokers(3, 0), &before, Goal::Drain(&[1])), [Obstacle::TooFewBrokers]);
    assert_eq!(obstacles(&brokers(4, 3), &before, Goal::Drain(&[2])), [Obstacle::TooFewRacks]);
    assert_eq!(obstacles(&brokers(2, 0), &before, Goal::Rebalance), [Obstacle::BrokerDown(3)]);
    let mut four = brokers(4, 0);
    four[3].free_bytes = GIB + 1;
    assert_eq!(obstacles(&four, &before, Goal::Drain(&[1])), [Obstacle::NoSpace(4)]);
    assert_eq!(obstacles(&four, &before, Goal::Rebalance), [Obstacle::NoSpace(4)]);
    let mut four = brokers(4, 2);
    four[3].rack = None;
    assert_eq!(obstacles(&four, &before, Goal::Rebalance), [Obstacle::MissingRack(4)]);
    before[0].has_leader = false;
    assert_eq!(obstacles(&brokers(4, 0), &before, Goal::Drain(&[1])), [Obstacle::NoLeader]);
}

#[test]
fn a_broker_that_is_no_longer_registered_can_be_drained() {
    let before = partitions([(vec![9, 1, 2], GIB)]);
    let moves = plan(&brokers(3, 2), &before, Goal::Drain(&[9])).unwrap();
    assert_eq!(moves[0].added().collect::<Vec<_>>(), [3]);
}

/// Counts the moves that the planner considers, which does not depend on the machine's speed.
#[test]
fn cost_grows_linearly_up_to_20_000_partitions() {
    for (used, all, racks) in [(3, 4, 0), (18, 24, 3)] {
        let steps = |count: usize| {
            let random = Random::seeded(7);
            let size = || random.next_u64() % (1 << (24 + random.next_u64() % 10));
            let before = partitions((0..count).map(|_| (random_replicas(&random, used, 3), size())));
            let brokers = brokers(all, racks);
            let mut layout = Layout::new(&brokers, &before, &[]);
            arrange(&mut layout, Goal::Rebalance).unwrap();
            let after = apply(&before, &layout.moves());
            let sizes = sizes(&brokers, &after);
            assert!(range(&counts(&brokers, &after)) <= 1 && range(&leaders(&brokers, &after)) <= 1);
            // With one replica in each rack, bytes cannot move between racks.
            let first_rack: Vec<u64> = sizes.iter().copied().step_by(racks.max(1) as usize).collect();
            assert!(range(&first_rack) <= sizes.iter().sum::<u64>() / all as u64 / 10, "{sizes:?}");
            layout.steps.get()
        };
        let (small, large) = (steps(2_000), steps(20_000));
        assert!(large < 15 * small, "{small} steps for 2,000 partitions and {large} for 20,000");
    }
}

fn traffic(brokers: &[Broker], partitions: &[Partition]) -> Vec<u64> {
    totals(brokers, partitions, |it, id| it.traffic.of_replica(it.replicas.len(), it.replicas[0] == id))
}

/// A topic on brokers 1 to 3, as the controller places it. `written` gives each partition's rate.
fn topic(name: &str, count: i32, written: impl Fn(i32) -> u64) -> Vec<Partition> {
    let partition = |number: i32| Partition {
        traffic: Traffic { written: written(number), served: written(number) },
        ..Partition::new(TopicPartition::new(name, number), (number..).take(3).map(|it| it % 3 + 1).collect(), 0)
    };
    (0..count).map(partition).collect()
}

#[test]
fn busy_leaders_are_separated_without_copying() {
    let before = topic("orders", 18, |number| if number % 3 == 0 { 100_000 } else { 0 });
    let brokers = brokers(3, 0);
    let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
    let after = apply(&before, &moves);

    assert_eq!((range(&traffic(&brokers, &after)), leaders(&brokers, &after)), (0, vec![6; 3]));
    assert_eq!((moves.len(), copies(&moves)), (8, 0));
    assert!(moves.iter().all(|it| it.reason == Reason::Traffic));
    assert!(plan(&brokers, &after, Goal::Rebalance).unwrap().is_empty());
}

#[test]
fn traffic_moves_no_busy_coordinator_and_nothing_for_a_trickle() {
    let coordinators = topic(types::CONSUMER_OFFSETS, 18, |number| if number % 3 == 0 { 100_000 } else { 0 });
    let trickle = topic("orders", 18, |number| if number % 3 == 0 { 500 } else { 0 });
    for before in [coordinators, trickle] {
        assert!(plan(&brokers(3, 0), &before, Goal::Rebalance).unwrap().is_empty());
    }
}

#[test]
fn idle_coordinator_is_given_in_return_only_if_no_other_partition_can_be() {
    let moved_coordinators = |idle_topics: &[&str]| {
        // Broker 1 leads two busy partitions and broker 3 none, and all lead equally many partitions.
        let mut before = topic("clicks", 3, |_| 100_000);
        before[2].replicas = vec![1, 2, 3];
        let first_idle = before.len();
        before.extend(idle_topics.iter().flat_map(|name| topic(name, 6, |_| 0)));
        before[first_idle].replicas = vec![3, 1, 2];

        let brokers = brokers(3, 0);
        let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
        let after = apply(&before, &moves);
        assert_eq!((range(&traffic(&brokers, &after)), range(&leaders(&brokers, &after)), moves.len()), (0, 0, 2));
        moves.iter().filter(|it| types::is_internal(&it.key.topic)).count()
    };
    assert_eq!(moved_coordinators(&[types::CONSUMER_OFFSETS]), 1);
    assert_eq!(moved_coordinators(&[types::CONSUMER_OFFSETS, "idle"]), 0);
}

#[test]
fn quiet_leadership_returns_along_a_chain() {
    let rows = [[1, 2], [1, 2], [2, 3], [2, 3], [3, 1], [3, 1]];
    let mut before = partitions(rows.map(|replicas| (replicas.to_vec(), 0)));
    for busy in &mut before[..2] {
        busy.traffic = Traffic { written: 0, served: 1_000_000 };
    }
    let brokers = brokers(3, 0);
    let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
    let after = apply(&before, &moves);

    assert_eq!(traffic(&brokers, &after), [1_000_000, 1_000_000, 0]);
    assert_eq!((leaders(&brokers, &after), moves.len(), copies(&moves)), (vec![2; 3], 3, 0));
}

#[test]
fn drain_spares_the_reserve_of_a_broker_while_another_has_space() {
    let before = partitions([(vec![1], GIB), (vec![3], GIB)]);
    let mut brokers = brokers(3, 0);
    brokers[1].reserved_bytes = UNLIMITED;
    assert_eq!(plan(&brokers, &before, Goal::Drain(&[1])).unwrap()[0].to, [3]);
}

/// Three brokers grow to six. One of 20 topics has half of the traffic.
#[test]
fn growth_spreads_each_topic_and_the_traffic() {
    for seed in 0..40 {
        let random = Random::seeded(seed);
        let mut before = Vec::new();
        for number in 0..20 {
            let count = [6, 12, 24][random.next_u64() as usize % 3];
            let total: u64 = if number == 0 { 19_000_000 } else { 1_000_000 };
            before.extend(topic(&format!("t{number}"), count, |_| total / count as u64));
        }
        let brokers = brokers(6, [0, 3][seed as usize % 2]);
        let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
        let after = apply(&before, &moves);

        let traffic = traffic(&brokers, &after);
        assert!(traffic.iter().max().unwrap() * 60 <= traffic.iter().sum::<u64>() * 11, "seed {seed}: {traffic:?}");
        assert!(range(&counts(&brokers, &after)) <= 1 && range(&leaders(&brokers, &after)) <= 1, "seed {seed}");
        assert!(copies(&moves) * 10 <= before.len() as u64 * 3 / 2 * 12, "seed {seed}: {} copies", copies(&moves));
        for of_topic in after.chunk_by(|a, b| a.key.topic == b.key.topic) {
            assert!(range(&counts(&brokers, of_topic)) <= 4, "seed {seed}: {:?}", counts(&brokers, of_topic));
        }
        assert!(plan(&brokers, &after, Goal::Rebalance).unwrap().is_empty(), "seed {seed}");
    }
}

#[test]
fn a_nearly_full_broker_gives_replicas_away_and_takes_none() {
    let before = partitions((0..12).map(|number| (vec![number % 3 + 1], 10 * GIB)));
    let mut brokers = brokers(3, 0);
    (brokers[0].excess_bytes, brokers[0].reserved_bytes) = (15 * GIB, UNLIMITED);
    let moves = plan(&brokers, &before, Goal::Rebalance).unwrap();
    assert_eq!(counts(&brokers, &apply(&before, &moves)), [2, 5, 5]);
    assert!(moves.iter().all(|it| it.reason == Reason::Disk));
}

#[test]
fn one_move_replaces_the_replicas_of_two_lost_brokers() {
    let mut brokers = brokers(5, 0);
    (brokers[0].state, brokers[1].state) = (State::Down, State::Down);
    let before = partitions([(vec![1, 2, 3], GIB)]);
    assert_eq!(obstacles(&brokers, &before, Goal::Drain(&[1])), [Obstacle::KeepsLostReplica(2)]);
    let moves = plan(&brokers, &before, Goal::Drain(&[1, 2])).unwrap();
    assert_eq!(moves[0].added().collect::<BTreeSet<_>>(), BTreeSet::from([4, 5]));
}
