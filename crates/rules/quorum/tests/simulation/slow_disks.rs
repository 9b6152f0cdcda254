//! Tests with fsyncs of up to 5 s. A write of `quorum-state` takes two of them, and blocks its node.

use std::ops::RangeInclusive;

use quorum::{Input, Quorum};
use types::test_size::{is_short, seeds};
use types::{LeaderEpoch, NodeId};

use crate::simulation::failover::running;
use crate::simulation::world::World;
use crate::simulation::{plan, recover};

/// The short form takes the first two.
const FSYNC_MS: [RangeInclusive<u64>; 7] =
    [5_000..=5_000, 0..=5_000, 0..=0, 60..=60, 400..=400, 1_000..=1_000, 2_500..=2_500];

/// Whose disks are slow.
#[derive(Clone, Copy, Debug)]
enum Slow {
    Leader,
    /// The follower with the lowest id, which is the first to stand.
    FirstFollower,
    LastFollower,
    /// Without the leader, the other voters are one short of a majority.
    HalfOfTheFollowers,
    All,
}

/// A running cluster whose disks have just become slow.
struct Case {
    world: World,
    leader: NodeId,
    epoch: LeaderEpoch,
    longest_fsync_ms: u64,
    name: String,
}

fn for_each_case(seed_count: u64, test: impl Fn(Case)) {
    let kinds = [
        (3, Slow::Leader),
        (3, Slow::FirstFollower),
        (3, Slow::LastFollower),
        (3, Slow::All),
        (5, Slow::HalfOfTheFollowers),
        (5, Slow::All),
    ];
    for seed in seeds(0..seed_count) {
        for (voters, slow) in kinds {
            for fsync_ms in FSYNC_MS.into_iter().take(if is_short() { 2 } else { FSYNC_MS.len() }) {
                let (mut world, leader, epoch) = running(seed, voters);
                let followers: Vec<NodeId> = (1..=voters).filter(|id| *id != leader).collect();
                let nodes = match slow {
                    Slow::Leader => vec![leader],
                    Slow::FirstFollower => followers[..1].to_vec(),
                    Slow::LastFollower => followers[followers.len() - 1..].to_vec(),
                    Slow::HalfOfTheFollowers => followers[followers.len() / 2..].to_vec(),
                    Slow::All => world.ids(),
                };
                world.slow_fsync_ms = nodes.into_iter().map(|id| (id, fsync_ms.clone())).collect();
                let name = format!("seed {seed}, {voters} voters, {slow:?}, fsyncs of {fsync_ms:?} ms");
                test(Case { world, leader, epoch, longest_fsync_ms: *fsync_ms.end(), name });
            }
        }
    }
}

/// Runs for longer than any timer, and asserts that the leader stays and commits.
fn assert_stable(world: &mut World, leader: NodeId, name: &str) {
    let epoch = world.quorum(leader).map(Quorum::epoch);
    let committed = world.checker.committed_end();
    world.run_until(world.now + 16_000);
    assert_eq!(world.leaders(), [leader], "{name}");
    assert_eq!(world.quorum(leader).map(Quorum::epoch), epoch, "{name}");
    assert!(world.checker.committed_end() > committed, "nothing is committed: {name}");
}

/// Asserts that a new leader commits in its own epoch and then stays.
fn assert_replaced(Case { mut world, epoch, longest_fsync_ms, name, .. }: Case) {
    // Without records, the successor's first commit does not wait for a backlog.
    world.stop_clients();
    // An election that succeeds at once takes nine fsyncs in a row. This leaves time for four and their timers.
    let limit_ms = 6_000 + 60 * longest_fsync_ms;
    let began = world.now;
    let successor = loop {
        let has_committed = |id: &NodeId| {
            world.quorum(*id).is_some_and(|it| it.epoch() > epoch && it.high_watermark() == Some(it.log_end_offset()))
        };
        if let Some(successor) = world.leaders().into_iter().find(has_committed) {
            break successor;
        }
        assert!(world.now < began + limit_ms, "R15: no successor commits: {name}");
        world.run_until(world.now + 10);
    };
    println!("{name}: {} ms", world.now - began);
    world.clients = true;
    assert_stable(&mut world, successor, &name);
}

#[test]
fn healthy_leader_stays_while_fsyncs_are_slow() {
    for_each_case(4, |mut case| {
        assert_stable(&mut case.world, case.leader, &case.name);
        for id in case.world.ids() {
            case.world.step(id, Input::LeaderLost { epoch: case.epoch, leader_id: case.leader });
        }
        assert_stable(&mut case.world, case.leader, &format!("after a false hint, {}", case.name));
    });
}

#[test]
fn killed_leader_is_replaced_while_fsyncs_are_slow() {
    for_each_case(4, |mut case| {
        case.world.run_until(case.world.now + 300);
        case.world.kill(case.leader);
        assert_replaced(case);
    });
}

#[test]
fn silent_leader_is_replaced_while_fsyncs_are_slow() {
    for_each_case(4, |mut case| {
        case.world.run_until(case.world.now + 300);
        case.world.isolate(case.leader);
        assert_replaced(case);
    });
}

#[test]
fn leader_whose_disk_hangs_is_replaced_while_fsyncs_are_slow() {
    for_each_case(4, |mut case| {
        case.world.step(case.leader, Input::Writable(false));
        assert_replaced(case);
    });
}

#[test]
fn leader_resigns_when_the_disks_of_its_followers_hang() {
    let (mut world, leader, _) = running(0, 3);
    let followers = [1, 2, 3].into_iter().filter(|id| *id != leader);
    world.slow_fsync_ms = followers.clone().map(|id| (id, 3_600_000..=3_600_000)).collect();
    world.run_until(world.now + 10_000);
    assert_eq!(world.leaders(), [leader]);
    followers.for_each(|id| world.step(id, Input::Writable(false)));
    world.run_until(world.now + 3_100);
    assert_eq!(world.leaders(), [0; 0]);
}

/// The checker asserts the safety invariants at each step.
#[test]
fn quorum_with_slow_fsyncs_survives_random_faults() {
    for seed in seeds(400..424) {
        let voters = if seed % 2 == 0 { 3 } else { 5 };
        let mut world = World::new(seed, plan(seed, voters, seed % 3 == 0));
        world.run_until(4_000);
        let longest_ms = [300, 1_000, 5_000][seed as usize / 2 % 3];
        world.slow_fsync_ms = world.ids().into_iter().map(|id| (id, 0..=longest_ms)).collect();
        world.run_until(16_000);
        world.stop_faults();
        world.stop_clients();
        world.slow_fsync_ms.clear();
        // The last write ends, and so do the timers that it has extended.
        world.run_until(world.now + 20 * longest_ms);
        world.clients = true;
        recover(&mut world, seed);
    }
}
