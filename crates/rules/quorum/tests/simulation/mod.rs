//! Seeded cluster simulations in virtual time. They check safety under faults, then liveness without faults.

pub mod checker;
pub mod disk;
mod disk_faults;
mod failover;
mod generator;
mod nemesis;
pub mod plan;
mod progress;
mod random;
mod slow_disks;
pub mod world;

use plan::Plan;
use quorum::{Quorum, RoleName};
use random::Random;
use world::World;

/// How long the clients write with faults, and then without.
const FAULT_PHASE_MS: u64 = 12_000;
const RECOVERY_MS: u64 = 12_000;
/// On the slowest network a follower fetches barely faster than the clients write, so it catches up only after the last
/// record.
const CATCH_UP_MS: u64 = 10_000;

/// Swarm testing: each seed has its own mix of faults, and some have none.
fn plan(seed: u64, voters: i32, dynamic: bool) -> Plan {
    let mut random = Random::new(seed ^ 0x5eed);
    Plan {
        voters,
        others: if dynamic { 2 } else { random.between(0, 3) as i32 },
        dynamic,
        changes_voters: dynamic,
        loss_percent: random.pick(&[0, 0, 2, 10]).unwrap_or(0),
        repeat_percent: random.pick(&[0, 0, 5, 20]).unwrap_or(0),
        delay_ms: random.pick(&[2, 10, 30, 100]).unwrap_or(2),
        crashes: random.chance(75),
        partitions: random.chance(75),
        true_hints: random.chance(60),
        false_hints: random.chance(50),
        ..fault_free(voters)
    }
}

fn run(seed: u64, plan: Plan) -> World {
    let mut world = World::new(seed, plan);
    world.run_until(FAULT_PHASE_MS);
    world.stop_faults();
    recover(&mut world, seed);
    world
}

/// Runs without faults, and asserts that all replicas end with the same committed log.
fn recover(world: &mut World, seed: u64) {
    let before = world.checker.committed_end();
    world.run_until(world.now + RECOVERY_MS);
    world.stop_clients();
    world.run_until(world.now + CATCH_UP_MS);
    let end = world.checker.committed_end();
    assert!(end > before, "R15 EventuallyLeader: nothing was committed after the faults (seed {seed})");
    let leaders = world.leaders();
    assert_eq!(leaders.len(), 1, "R15: one leader after the faults (seed {seed})");
    for id in world.ids() {
        let known = world.quorum(id).and_then(Quorum::high_watermark);
        assert_eq!(known, Some(end), "R15: node {id} reaches the final high watermark (seed {seed})");
        assert_eq!(world.end_offset(id), end, "R4: all logs are equal after the faults, node {id} (seed {seed})");
    }
}

fn run_seeds(seeds: std::ops::Range<u64>, voters: i32, dynamic: bool) {
    for seed in types::test_size::seeds(seeds) {
        run(seed, plan(seed, voters, dynamic));
    }
}

#[test]
fn one_voter_survives_random_faults() {
    run_seeds(0..40, 1, false);
}

#[test]
fn three_voters_survive_random_faults() {
    run_seeds(100..150, 3, false);
}

#[test]
fn three_voters_survive_random_faults_with_more_seeds() {
    run_seeds(150..180, 3, false);
}

#[test]
fn five_voters_survive_random_faults() {
    run_seeds(200..240, 5, false);
}

#[test]
fn dynamic_voters_survive_random_faults() {
    run_seeds(300..340, 3, true);
}

#[test]
fn same_seed_gives_the_same_run() {
    for seed in 0..5 {
        let once = run(seed, plan(seed, 3, seed % 2 == 0));
        let again = run(seed, plan(seed, 3, seed % 2 == 0));
        assert_eq!(once.digest, again.digest, "seed {seed}");
        assert!(once.checker.commits > 0);
    }
}

pub fn fault_free(voters: i32) -> Plan {
    Plan {
        voters,
        others: 1,
        brokers: 0,
        dynamic: false,
        changes_voters: false,
        unanimous_bootstrap: false,
        retry_backoff_ms: 20,
        max_fetched_batches: 4,
        loss_percent: 0,
        repeat_percent: 0,
        delay_ms: 5,
        crashes: false,
        partitions: false,
        true_hints: false,
        false_hints: false,
    }
}

/// R14: a partitioned follower fails its pre-vote and follows again. The leader and the epoch do not change.
#[test]
fn partitioned_voter_does_not_depose_the_leader() {
    for seed in types::test_size::seeds(0..20) {
        let mut world = World::new(seed, fault_free(3));
        world.run_until(5_000);
        let leaders = world.leaders();
        let [leader] = leaders[..] else { panic!("expected one leader, found {leaders:?}") };
        let epoch = world.quorum(leader).map(Quorum::epoch);
        // Without writes its log stays up to date, so only the pre-vote prevents its election.
        world.stop_clients();
        world.run_until(6_000);
        let follower = if leader == 3 { 1 } else { 3 };
        world.isolate(follower);
        world.run_until(20_000);
        assert_ne!(world.quorum(follower).map(Quorum::role), Some(RoleName::Leader));
        world.stop_faults();
        world.run_until(26_000);
        assert_eq!(world.leaders(), [leader], "R14, seed {seed}");
        assert_eq!(world.quorum(leader).map(Quorum::epoch), epoch, "R14, seed {seed}");
        assert_eq!(world.quorum(follower).map(Quorum::epoch), epoch, "R14, seed {seed}");
    }
}

/// Regression test for record loss: a leader loses records that a follower has, and restarts before any election. In
/// its old epoch it would write other records at the same offsets.
#[test]
fn crashed_leader_that_restarts_first_does_not_lead_an_old_epoch() {
    for seed in types::test_size::seeds(0..20) {
        let (mut world, leader, epoch) = failover::running(seed, 3);
        world.slow_fsync_ms.insert(leader, 5_000..=5_000);
        world.run_until(world.now + 500);
        let committed = world.checker.committed_end();

        world.crash(leader);
        world.slow_fsync_ms.clear();
        let disk = world.disks.get_mut(&leader).expect("a disk");
        disk.truncate(disk.synced_end);
        assert!(world.end_offset(leader) < committed, "the leader has lost no committed record (seed {seed})");
        world.start(leader);
        let restarted = world.quorum(leader).map(|it| (it.role(), it.epoch(), it.append_epoch()));
        assert_eq!(restarted, Some((RoleName::Resigned, epoch, None)), "seed {seed}");

        // The checker asserts at each step that no node leads an epoch twice, and that no commit is lost.
        recover(&mut world, seed);
        assert_ne!(world.leaders(), [leader], "R5: its log is too short (seed {seed})");
        assert!(world.checker.elections() > 1, "seed {seed}");
    }
}
