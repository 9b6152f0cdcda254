//! Tests of failover duration in virtual time. Messages take 1 to 5 ms, and fsyncs take up to 15 ms.

use quorum::{Input, Quorum, RoleName};
use types::test_size::seeds;
use types::{LeaderEpoch, NodeId};

use crate::simulation::fault_free;
use crate::simulation::plan::Plan;
use crate::simulation::world::World;

const SEEDS: u64 = 30;

/// A cluster with one observer that has elected a leader and replicates client records. Returns the leader and its
/// epoch.
pub fn running(seed: u64, voters: i32) -> (World, NodeId, LeaderEpoch) {
    let mut world = World::new(seed, Plan { true_hints: true, ..fault_free(voters) });
    time_until(&mut world, |world| world.checker.committed_end() > 0);
    world.run_until(world.now + 200 + seed * 7);
    let leaders = world.leaders();
    let [leader] = leaders[..] else { panic!("expected one leader, found {leaders:?} (seed {seed})") };
    let epoch = world.quorum(leader).map(Quorum::epoch).expect("the leader runs");
    (world, leader, epoch)
}

/// Runs until `done` holds and returns the elapsed milliseconds. Gives up after ten seconds.
fn time_until(world: &mut World, done: impl Fn(&World) -> bool) -> u64 {
    let start = world.now;
    while !done(world) && world.now < start + 10_000 {
        world.run_until(world.now + 1);
    }
    world.now - start
}

fn new_leader(world: &World, old_epoch: LeaderEpoch) -> Option<NodeId> {
    world.leaders().into_iter().find(|&id| world.quorum(id).is_some_and(|quorum| quorum.epoch() > old_epoch))
}

/// Asserts that a new leader is elected within `limit_ms`, and that the observer follows it within another 50 ms.
fn assert_failover(world: &mut World, old_epoch: LeaderEpoch, limit_ms: u64, seed: u64) {
    let election_ms = time_until(world, |world| new_leader(world, old_epoch).is_some());
    assert!(election_ms <= limit_ms, "the election took {election_ms} ms (seed {seed})");
    let observer = world.plan.voters + 1;
    let discovery_ms = time_until(world, |world| {
        let followed = world.quorum(observer).and_then(Quorum::leader_id);
        followed.is_some() && followed == new_leader(world, old_epoch)
    });
    assert!(discovery_ms <= 50, "the observer took {discovery_ms} ms (seed {seed})");
    let committed = world.checker.committed_end();
    world.run_until(world.now + 300);
    assert!(world.checker.committed_end() > committed, "the new leader commits nothing (seed {seed})");
}

#[test]
fn killed_leader_is_replaced_without_a_timeout() {
    for (voters, seed) in [3, 5].into_iter().flat_map(|voters| seeds(0..SEEDS).map(move |seed| (voters, seed))) {
        let (mut world, leader, epoch) = running(seed, voters);
        world.kill(leader);
        assert_failover(&mut world, epoch, 100, seed);
    }
}

#[test]
fn unresponsive_voter_delays_neither_the_election_nor_the_observer() {
    for seed in seeds(0..SEEDS) {
        let (mut world, leader, epoch) = running(seed, 5);
        world.isolate(if leader == 1 { 2 } else { 1 });
        world.kill(leader);
        assert_failover(&mut world, epoch, 120, seed);
    }
}

#[test]
fn first_ranked_voter_with_a_shorter_log_does_not_delay_the_election() {
    for seed in seeds(0..SEEDS) {
        let (mut world, leader, epoch) = running(seed, 3);
        let first = if leader == 1 { 2 } else { 1 };
        let second = 6 - leader - first;
        world.blocked.insert((leader, first));
        world.run_until(world.now + 400);
        assert!(world.end_offset(first) < world.end_offset(second));
        world.blocked.clear();
        world.kill(leader);
        assert_failover(&mut world, epoch, 70, seed);
        assert_eq!(world.leaders(), [second]);
    }
}

#[test]
fn leader_that_shuts_down_is_replaced_without_a_timeout() {
    for (voters, seed) in [3, 5].into_iter().flat_map(|voters| seeds(0..SEEDS).map(move |seed| (voters, seed))) {
        let (mut world, leader, epoch) = running(seed, voters);
        // The leader's log is longer than all others, so it cannot grant a pre-vote.
        if seed % 2 == 0 {
            world.client();
        }
        world.step(leader, Input::Shutdown);
        assert_failover(&mut world, epoch, 100, seed);
        assert!(world.quorum(leader).is_some_and(Quorum::may_stop));
    }
}

/// R14, even when every replica gets the false hint at the same moment.
#[test]
fn false_hints_do_not_depose_a_healthy_leader() {
    for (voters, seed) in [3, 5].into_iter().flat_map(|voters| seeds(0..SEEDS / 6).map(move |seed| (voters, seed))) {
        let (mut world, leader_id, epoch) = running(seed, voters);
        for _ in 0..20 {
            for id in world.ids() {
                world.step(id, Input::LeaderLost { epoch, leader_id });
            }
            world.run_until(world.now + 97);
        }
        assert_eq!(world.leaders(), [leader_id], "seed {seed}");
        assert!(world.ids().iter().all(|&id| world.quorum(id).map(Quorum::epoch) == Some(epoch)), "seed {seed}");
    }
}

/// R14: the voter cannot reach the leader, but the others can.
#[test]
fn single_voter_that_cannot_reach_the_leader_does_not_depose_it() {
    for seed in seeds(0..SEEDS / 3) {
        let (mut world, leader_id, epoch) = running(seed, 3);
        world.stop_clients();
        world.run_until(world.now + 200);
        let voter = if leader_id == 1 { 2 } else { 1 };
        world.blocked.insert((voter, leader_id));
        for _ in 0..100 {
            world.step(voter, Input::LeaderLost { epoch, leader_id });
            world.run_until(world.now + 50);
        }
        world.blocked.clear();
        world.run_until(world.now + 4_000);
        assert_eq!(world.leaders(), [leader_id], "seed {seed}");
        assert_eq!(world.quorum(voter).map(|it| (it.role(), it.epoch())), Some((RoleName::Follower, epoch)));
    }
}

#[test]
fn commit_reaches_all_replicas_before_the_fetch_max_wait_expires() {
    for (voters, seed) in [3, 5].into_iter().flat_map(|voters| seeds(0..SEEDS / 3).map(move |seed| (voters, seed))) {
        let (mut world, leader, _) = running(seed, voters);
        world.client();
        world.stop_clients();
        let end = Some(world.end_offset(leader));
        let elapsed_ms = time_until(&mut world, |world| {
            world.ids().iter().all(|&id| world.quorum(id).and_then(Quorum::high_watermark) == end)
        });
        assert!(elapsed_ms <= 70, "the commit reached all replicas after {elapsed_ms} ms (seed {seed})");
    }
}
