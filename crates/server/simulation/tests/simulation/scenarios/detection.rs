//! Silent failures: their detection, the leader's lease, unreachable leaders and half-open connections.

use super::*;
use crate::network::BROKER_PORT;

pub(super) const DETECTION: &str = "vltava.failure.detection.timeout.ms";
const FOREVER: Duration = Duration::from_millis(FOREVER_MS);

/// One controller and three brokers with the default timeouts.
pub(super) fn separate() -> Shape {
    let settings = vec![
        ("replica.lag.time.max.ms", "30000"),
        ("replica.fetch.wait.max.ms", "500"),
        ("broker.session.timeout.ms", "9000"),
        (DETECTION, "800"),
    ];
    Shape { settings, ..shape(2) }
}

pub(super) fn with(mut shape: Shape, key: &'static str, value: &'static str) -> Shape {
    shape.settings.push((key, value));
    shape
}

/// Three nodes with both roles. Returns the partition's leader, which is the active controller or not, and another node.
pub(super) fn combined(shape: Shape, seed: u64, leader_is_controller: bool) -> (World, NodeId, NodeId) {
    let (controllers, brokers) = (vec![1, 2, 3], vec![1, 2, 3]);
    let shape = Shape { seed, controllers, brokers, has_dynamic_quorum: seed.is_multiple_of(2), ..shape };
    let mut world = cluster(&shape, &[1, 2, 3], &[]);
    let mut replicas = [1, 2, 3];
    replicas.sort_by_key(|&id| (Some(id) == world.active_controller()) != leader_is_controller);
    world.reassign(&replicas);
    elect_preferred(&mut world);
    world.run_for(1_000 + seed * 37);
    world.write(replicas[0], "before");
    (world, replicas[0], replicas[1])
}

fn elect_preferred(world: &mut World) {
    let mut client = world.client("admin");
    world.complete(async move { admin::elect_preferred_leaders(&mut client).await });
}

fn leads(world: &World, broker: NodeId) -> bool {
    world.replica(broker).is_some_and(|it| it.is_leader())
}

fn write_with_acks_1(world: &mut World, broker: NodeId) -> ErrorCode {
    let (network, mut request) = (world.network.clone(), produce(&place(), batch("acks=1"), None));
    request.acks = 1;
    world.complete(async move {
        let mut connection = Connection::open(&network, broker, "producer", Random::seeded(0)).unwrap();
        code(connection.ask(11, &request).await.unwrap().responses[0].partition_responses[0].error_code)
    })
}

#[test]
fn silent_leader_is_replaced_within_1500_ms() {
    // The lowest bit of the seed only repeats a case.
    for seed in (0..8).filter(|seed| seed % 2 == 0 || !types::test_size::is_short()) {
        let (mut world, leader, next) = combined(separate(), seed, seed & 2 == 0);
        let owner = world.machine(leader).owner;
        match seed & 4 {
            0 => world.executor.pause(owner),
            _ => world.partition(leader, Cut::Isolate, FOREVER_MS),
        }
        world.run_for(1_500);
        assert!(leads(&world, next), "seed {seed}");
        world.write(next, "after");
        world.executor.resume(owner);
        world.network.heal();
        world.settle();
        assert!(leads(&world, next), "seed {seed}: the node that returns replaces nobody");
        assert_eq!(world.values(), ["before", "after"]);
    }
}

#[test]
fn pause_of_all_nodes_changes_no_leader() {
    let (mut world, ..) = combined(separate(), 0, false);
    let state = |world: &World| (world.active_controller(), world.registration().partition_epoch);
    let before = state(&world);
    for order in [[1, 2, 3], [2, 3, 1], [3, 1, 2]] {
        order.iter().for_each(|&id| world.executor.pause(world.machine(id).owner));
        world.run_for(1_000);
        for id in order {
            world.executor.resume(world.machine(id).owner);
            world.run_for(150);
        }
        world.run_for(1_000);
    }
    assert_eq!(state(&world), before);
}

#[test]
fn broker_without_detection_keeps_its_session() {
    let mut world = cluster(&Shape { broker_settings: vec![(DETECTION, "0")], ..separate() }, &[A, B, C], &[]);
    world.executor.pause(world.machine(A).owner);
    world.run_for(6_000);
    assert_eq!(world.registration().leader, A);
    world.await_leader(B);
}

/// Only the invariants judge this run.
#[test]
fn isolated_nodes_keep_the_invariants() {
    let (mut world, leader, _) = combined(separate(), 1, true);
    world.partition(leader, Cut::Isolate, 15_000);
    world.run_for(15_000);
    world.settle();
}

#[test]
fn isolated_leader_stops_acknowledging_acks_1() {
    for (timeout, limit_ms) in [("800", 3_000), ("0", 12_500)] {
        for is_controller in [false, true] {
            let (mut world, leader, _) = combined(with(separate(), DETECTION, timeout), 0, is_controller);
            world.partition(leader, Cut::Isolate, FOREVER_MS);
            world.run_for(limit_ms);
            assert_eq!(write_with_acks_1(&mut world, leader), ErrorCode::NotLeaderOrFollower, "{timeout}");
        }
    }
}

#[test]
fn leader_that_was_paused_acknowledges_nothing_before_it_has_the_metadata() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.executor.pause(world.machine(A).owner);
    world.run_for(4_000);
    world.stall_publisher(A, 5_000);
    world.executor.resume(world.machine(A).owner);
    for _ in 0..10 {
        assert_eq!(write_with_acks_1(&mut world, A), ErrorCode::NotLeaderOrFollower);
        world.run_for(200);
    }
}

#[test]
fn leader_serves_without_controllers_while_all_followers_fetch() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.kill(1);
    for pause_ms in [0, 900, 900, 10_000, 300] {
        world.run_for(pause_ms);
        assert_eq!(write_with_acks_1(&mut world, A), ErrorCode::None);
        world.write(A, "acks=all");
    }
    // For all that the leader knows, this follower is with the controller and leads.
    world.partition(C, Cut::Isolate, FOREVER_MS);
    world.run_for(3_000);
    assert_eq!(write_with_acks_1(&mut world, A), ErrorCode::NotLeaderOrFollower);
}

#[test]
fn isolated_leader_serves_only_what_no_other_replica_could_lead() {
    let cases: [(&[NodeId], &[_], _); 4] = [
        (&[A], &[], ErrorCode::None),
        (&[A, B], &[], ErrorCode::None),
        (&[A, B], &[("min.insync.replicas", "2")], ErrorCode::NotLeaderOrFollower),
        (&[A, B], &[("unclean.leader.election.enable", "true")], ErrorCode::NotLeaderOrFollower),
    ];
    for (replicas, configs, expected) in cases {
        let mut world = cluster(&Shape { min_in_sync: 1, ..separate() }, replicas, configs);
        world.stop(B);
        world.run_for(500);
        world.partition(A, Cut::Isolate, FOREVER_MS);
        world.run_for(4_000);
        assert_eq!(write_with_acks_1(&mut world, A), expected, "{replicas:?} {configs:?}");
    }
}

#[test]
fn unreachable_leader_hands_over_and_is_not_elected_again() {
    let mut world = cluster(&with(separate(), "leader.imbalance.check.interval.seconds", "1"), &[A, B, C], &[]);
    world.write(A, "before");
    let epoch = world.registration().leader_epoch;
    world.network.bind((A, BROKER_PORT));
    world.network.make_half_open(A);
    world.run_for(5_000);
    world.write(B, "after");
    world.run_for(12_000);
    let registration = world.registration();
    assert_eq!((registration.leader, registration.leader_epoch, registration.isr.len()), (B, epoch + 1, 3));
    world.network.heal();
    world.stop(A);
    world.restart(A);
    world.await_leader(A);
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn leader_that_reaches_only_the_controller_hands_over_and_leaves_the_isr() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    world.write(A, "before");
    [B, C].into_iter().for_each(|follower| world.network.cut(follower, A, FOREVER));
    world.run_for(5_000);
    world.write(B, "after");
    assert!(!world.registration().isr.contains(&A));
    assert_eq!(world.values(), ["before", "after"]);
}

#[test]
fn half_open_connections_are_replaced_without_an_election() {
    for is_controller in [false, true] {
        let (mut world, leader, _) = combined(separate(), 0, is_controller);
        let (epoch, began) = (world.registration().leader_epoch, world.clock.monotonic());
        world.network.make_half_open(leader);
        world.write(leader, "after");
        assert!(world.clock.monotonic() - began < Duration::from_secs(4));
        world.run_for(10_000);
        assert_eq!((world.registration().leader_epoch, world.unsettled(true)), (epoch, None));
    }
}

/// The controller unfences a broker at its first heartbeat, although the broker may not know of its successor yet.
#[test]
fn leader_that_wakes_after_its_session_rejects_writes_until_it_has_the_metadata() {
    let mut world = cluster(&separate(), &[A, B, C], &[]);
    let owner = world.machine(A).owner;
    world.executor.pause(owner);
    world.run_for(15_000);
    assert!(leads(&world, B) || leads(&world, C));

    world.stall_publisher(A, 1_000);
    world.executor.resume(owner);
    world.run_for(300);
    assert!(leads(&world, A), "the metadata is still stale");
    assert_eq!(write_with_acks_1(&mut world, A), ErrorCode::NotLeaderOrFollower);
}
