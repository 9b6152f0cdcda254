//! Replaced, restored, wrongly formatted and unwritable disks. The checker verifies its invariants throughout, in
//! particular that every leader has all committed records.

use quorum::{Completeness, Input, Quorum, VersionRange, Voter, VoterSet};
use types::NodeId;

use super::disk::Disk;
use super::fault_free;
use super::plan::Plan;
use super::world::World;
use crate::script::{endpoints, key};

const SEEDS: u64 = 12;
/// Longer than any election on a healthy network.
const ELECTION_MS: u64 = 10_000;
/// The observer of `fault_free(3)`.
const BROKER: NodeId = 4;

impl World {
    fn wait_for(&mut self, what: &str, condition: impl Fn(&World) -> bool) {
        assert!(self.reaches(3 * ELECTION_MS, condition), "R15: timed out waiting until {what}");
    }

    /// Waits until these nodes have committed new records.
    fn commit_on(&mut self, nodes: &[NodeId]) {
        let known = |world: &World, id: NodeId| world.quorum(id).and_then(Quorum::high_watermark);
        let end = nodes.iter().map(|&id| self.end_offset(id) + 20).max();
        self.wait_for("records commit", |world| nodes.iter().all(|&id| known(world, id) > end));
    }

    /// Kills nodes, and waits until their last messages have arrived.
    fn stop(&mut self, nodes: &[NodeId]) {
        nodes.iter().for_each(|&id| self.kill(id));
        self.run_for(300);
    }

    fn start_all(&mut self, nodes: &[NodeId]) {
        nodes.iter().for_each(|&id| self.start(id));
    }

    pub fn is_complete(&self, id: NodeId) -> bool {
        self.disks[&id].identity.is_some_and(|it| it.completeness == Completeness::Complete)
    }
}

/// Runs a case for each seed on a working cluster, with its three voters in an order that the seed chooses.
fn for_each_cluster(case: impl Fn(&mut World, [NodeId; 3])) {
    for seed in types::test_size::seeds(0..SEEDS) {
        println!("seed {seed}");
        let mut world = World::new(seed, Plan { true_hints: seed % 2 == 0, ..fault_free(3) });
        world.commit_on(&[1, 2, 3, BROKER]);
        case(&mut world, [0, 1, 2].map(|index| 1 + (index + seed as NodeId) % 3));
    }
}

#[test]
fn committed_records_survive_random_stops_and_disk_replacements() {
    for seed in types::test_size::seeds(0..2 * SEEDS) {
        println!("seed {seed}");
        let mut world =
            World::new(seed, Plan { others: 0, delay_ms: 30, ..fault_free(if seed % 4 == 0 { 5 } else { 3 }) });
        let all = world.ids();
        world.commit_on(&all);
        for _ in 0..30 {
            let id = world.random.pick(&all).expect("a node");
            let are_all_complete = all.iter().all(|&id| world.is_complete(id));
            if world.quorum(id).is_none() {
                world.start(id);
            } else {
                world.stop(&[id]);
                if are_all_complete && world.random.chance(50) {
                    world.replace_disk(id, Disk::default());
                }
                if world.random.chance(50) {
                    world.start(id);
                }
            }
            let longest = if world.random.chance(50) { 300 } else { 5_000 };
            let pause = world.random.between(0, longest);
            world.run_for(pause);
        }
        let stopped: Vec<_> = all.iter().copied().filter(|&id| world.quorum(id).is_none()).collect();
        world.start_all(&stopped);
        world.commit_on(&all);
    }
}

#[test]
fn wiped_voter_does_not_elect_a_lagging_voter_even_if_partly_caught_up_and_restarted() {
    for_each_cluster(|world, [intact, wiped, lagging]| {
        world.stop(&[lagging, BROKER]);
        world.commit_on(&[intact, wiped]);
        world.stop(&[wiped]);
        world.replace_disk(wiped, Disk::default());
        if world.random.chance(50) && world.leaders() == [intact] {
            world.start(wiped);
            world.wait_for("it has fetched once", |world| world.end_offset(wiped) > 0);
        }
        world.stop(&[intact, wiped]);
        world.start_all(&[wiped, lagging]);
        world.run_for(ELECTION_MS);
        assert!(world.leaders().is_empty());
        world.start(intact);
        world.commit_on(&[1, 2, 3]);
    });
}

#[test]
fn two_wiped_voters_do_not_start_a_new_log_while_a_running_node_has_the_old_one() {
    for_each_cluster(|world, [intact, one, other]| {
        let absent = if world.random.chance(50) { intact } else { BROKER };
        world.stop(&[one, other, absent]);
        for id in [one, other] {
            world.replace_disk(id, Disk::default());
            world.start(id);
        }
        world.run_for(ELECTION_MS);
        world.start(absent);
        world.commit_on(&[1, 2, 3, BROKER]);
    });
}

#[test]
fn restored_voter_does_not_elect_a_lagging_voter_while_a_broker_has_later_records() {
    for_each_cluster(|world, [intact, restored, lagging]| {
        world.stop(&[lagging]);
        world.commit_on(&[intact, restored]);
        let copy = world.disks[&restored].clone();
        world.commit_on(&[intact, restored, BROKER]);
        world.stop(&[intact, restored]);
        world.replace_disk(restored, copy);
        world.start(restored);
        world.run_for(1_000);
        world.start(lagging);
        world.run_for(ELECTION_MS);
        assert!(world.leaders().is_empty());
        world.start(intact);
        world.commit_on(&[1, 2, 3, BROKER]);
    });
}

#[test]
fn nodes_keep_their_log_when_a_wiped_or_restored_majority_has_continued_without_them() {
    for_each_cluster(|world, [intact, one, other]| {
        let all = world.ids();
        world.stop(&all);
        let mut copies = world.disks.clone();
        let is_wiped = world.random.chance(30);
        world.start_all(&all);
        world.commit_on(&all);
        world.stop(&all);
        // Reset the checker, because it cannot track two histories.
        world.checker = Default::default();
        world.unrelated.extend(&all);
        for id in [one, other] {
            world.replace_disk(id, copies.remove(&id).filter(|_| !is_wiped).unwrap_or_default());
            world.start(id);
        }
        for _ in 0..world.random.between(1, 4) {
            world.commit_on(&[one, other]);
        }
        let logs = |world: &World| [intact, BROKER].map(|id| world.disks[&id].log.clone());
        let before = logs(world);
        world.start_all(&[intact, BROKER]);
        world.run_for(ELECTION_MS);
        assert!(logs(world) == before, "R6: a log was truncated, or continued with records of another history");
    });
}

#[test]
fn nodes_ignore_the_log_and_epoch_of_a_voter_formatted_as_standalone() {
    for_each_cluster(|world, [standalone, one, other]| {
        let stopped = if world.random.chance(50) { vec![one, other, BROKER] } else { Vec::new() };
        world.stop(&stopped);
        world.stop(&[standalone]);
        let voter =
            Voter { key: key(standalone), endpoints: endpoints(standalone), kraft_version: VersionRange::SUPPORTED };
        world.replace_disk(standalone, Disk { bootstrap: VoterSet::new([voter]).ok(), ..Disk::default() });
        world.unrelated.insert(standalone);
        world.checker.expects_unrelated_logs = true;
        // A sole voter commits its first batch before it accepts connections.
        world.isolate(standalone);
        for _ in 0..world.random.between(1, 40) {
            world.kill(standalone);
            world.start(standalone);
            world.run_for(100);
        }
        world.blocked.clear();
        world.start_all(&stopped);
        world.commit_on(&[one, other, BROKER]);
        assert!(world.quorum(one).is_some_and(|quorum| quorum.epoch() < 10));
    });
}

#[test]
fn new_cluster_forms_with_a_majority_although_its_first_batch_did_not_commit() {
    for seed in types::test_size::seeds(0..SEEDS) {
        let mut world = World::new(seed, fault_free(3));
        let has_third = seed % 2 == 0;
        if !has_third {
            world.kill(3);
        }
        world.wait_for("a voter leads", |world| !world.leaders().is_empty());
        let first = world.leaders()[0];
        world.stop(&[first]);
        assert!(world.end_offset(first) > 0 && world.checker.committed_end() == 0);
        if has_third {
            world.commit_on(&[BROKER]);
        }
        world.start(first);
        world.commit_on(&[1, 2, first, BROKER]);
    }
}

#[test]
fn unwritable_voter_resigns_and_is_elected_only_after_recovery() {
    for_each_cluster(|world, [recovered, ..]| {
        (1..=3).for_each(|id| world.step(id, Input::Writable(false)));
        assert!(world.leaders().is_empty());
        world.run_for(ELECTION_MS);
        assert!(world.leaders().is_empty());
        let longest = (1..=3).max_by_key(|&id| (world.end_offset(id), id == recovered)).expect("a voter");
        world.step(longest, Input::Writable(true));
        world.wait_for("it leads", |world| world.leaders() == [longest]);
    });
    let mut world = World::new(0, fault_free(1));
    world.step(1, Input::Writable(false));
    assert_eq!(world.leaders(), [1], "a sole voter has no successor");
}
