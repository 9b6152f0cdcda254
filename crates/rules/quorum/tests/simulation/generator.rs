//! One generator for all faults of the quorum. Each kind has its own switch, so that the kinds meet.
//!
//! A run has three parts. First the faults happen, under the checker. Then they freeze, and a healthy majority must
//! commit although the other nodes stay as they are. Last, all nodes run with correct files, and must end with the same
//! log, if necessary after a repair (`progress.rs`).

use std::collections::BTreeSet;
use std::time::{Duration, Instant, SystemTime};

use quorum::{Input, Quorum};
use types::NodeId;

use super::disk::Disk;
use super::plan::Plan;
use super::random::Random;
use super::world::World;

const STEPS: usize = 25;
/// After this time no leader or candidate relies on a stopped voter any more. A static quorum cannot tell a voter's new
/// log from its old one, so it needs that time between the two.
const STATIC_REPLACEMENT_MS: u64 = 8_000;
const CATCH_UP_MS: u64 = 120_000;

/// The faults that `nemesis.rs` does not inject by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    /// A node stops, and stays down for many steps.
    Retirement,
    NewDisk,
    /// The log's directory is removed, and the directory id stays.
    RemovedLog,
    /// Committed records are removed from the end of the log.
    TruncatedLog,
    /// A new disk is formatted with the initial voters and their directory ids.
    RepeatedFormat,
    /// A disk that was taken out returns as it was.
    ReturnedDisk,
    /// A follower's disk is set back to an older copy.
    RestoredDisk,
    Snapshot,
    Upgrade,
    NewAddress,
    NewAddresses,
    /// A node advertises another node's address.
    CopiedAddress,
    /// A controller starts as a broker only.
    LostRole,
}

const FAULTS: [Fault; 13] = [
    Fault::Retirement,
    Fault::NewDisk,
    Fault::RemovedLog,
    Fault::TruncatedLog,
    Fault::RepeatedFormat,
    Fault::ReturnedDisk,
    Fault::RestoredDisk,
    Fault::Snapshot,
    Fault::Upgrade,
    Fault::NewAddress,
    Fault::NewAddresses,
    Fault::CopiedAddress,
    Fault::LostRole,
];

/// What must occur in some seeds, besides every fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Situation {
    Fault(Fault),
    MajorityBesideFaults,
    Repair,
}

struct Run {
    world: World,
    /// The disks that were taken out.
    shelf: Vec<(NodeId, Disk)>,
    seen: BTreeSet<Situation>,
}

fn run(seed: u64) -> BTreeSet<Situation> {
    let mut random = Random::new(seed ^ 0xfa17);
    let voters = random.pick(&[1, 2, 3, 3, 3, 5]).expect("a number");
    let dynamic = random.chance(75);
    let plan = Plan {
        others: if dynamic { random.between(1, if voters < 3 { 4 } else { 3 }) as NodeId } else { 0 },
        brokers: random.between(0, 2) as NodeId,
        changes_voters: random.chance(70),
        unanimous_bootstrap: true,
        max_fetched_batches: random.pick(&[1, 4, 50]).expect("a number"),
        ..super::plan(seed, voters, dynamic)
    };
    // A follower that fetches one batch at a time keeps up with the clients only on a fast network.
    let plan = Plan { delay_ms: plan.delay_ms.min(10 * plan.max_fetched_batches), ..plan };
    let faults = Vec::from_iter(FAULTS.into_iter().filter(|_| random.chance(40)));

    let mut run = Run { world: World::new(seed, plan), shelf: Vec::new(), seen: BTreeSet::new() };
    if random.chance(50) {
        for id in run.world.ids() {
            run.world.hosts.get_mut(&id).expect("a host").clock_rate = random.between(800, 1_250);
            run.restart(id);
        }
    }
    // The cluster forms under the nemesis, but no log is lost before there is one.
    run.world.run_for(random.between(0, 5_000));
    run.calmly(|run| assert!(run.catches_up(), "R15: the cluster does not form:\n{}", run.world.describe()));

    for _ in 0..STEPS {
        run.step(&faults);
    }
    run.require_progress_beside_faults();
    run.require_recovery();
    run.seen
}

impl Run {
    fn step(&mut self, faults: &[Fault]) {
        let world = &mut self.world;
        let id = world.random.pick(&world.ids()).expect("a node");
        match world.random.pick(faults).filter(|_| world.random.chance(50)) {
            Some(fault) => {
                if self.inject(fault, id) {
                    self.seen.insert(Situation::Fault(fault));
                }
            }
            None => self.correct(id),
        }
        let longest = if self.world.random.chance(50) { 300 } else { 4_000 };
        let pause = self.world.random.between(0, longest);
        self.world.run_for(pause);
    }

    /// Corrects the node's file, and starts it if it is down.
    fn correct(&mut self, id: NodeId) {
        let world = &mut self.world;
        let host = world.hosts.get_mut(&id).expect("a host");
        let before = *host;
        host.advertised_port = host.port;
        host.is_controller = world.plan.controllers().contains(&id);
        if before != *host || world.quorum(id).is_none() {
            self.restart(id);
        }
    }

    fn restart(&mut self, id: NodeId) {
        self.world.kill(id);
        self.world.start(id);
    }

    /// Returns false if the fault cannot happen to this node now.
    fn inject(&mut self, fault: Fault, id: NodeId) -> bool {
        let world = &mut self.world;
        let controllers = world.plan.controllers();
        match fault {
            Fault::Retirement => world.kill(id),
            Fault::Snapshot => world.take_snapshot(id),
            _ if !controllers.contains(&id) => return false,
            Fault::NewDisk | Fault::RemovedLog | Fault::TruncatedLog | Fault::RepeatedFormat | Fault::ReturnedDisk => {
                return self.change_disk(fault, id);
            }
            Fault::RestoredDisk => return self.calmly(|run| run.restore_disk(id)),
            Fault::Upgrade => {
                let Some(&leader) = world.leaders().first() else { return false };
                world.administer(leader, |ticket| Input::UpgradeKRaftVersion {
                    ticket,
                    level: 1,
                    validate_only: false,
                });
                return !world.plan.dynamic && world.quorum(leader).is_some_and(|quorum| quorum.kraft_version() == 1);
            }
            Fault::NewAddress => self.move_nodes(&[id]),
            Fault::NewAddresses => self.move_nodes(&controllers),
            Fault::CopiedAddress => {
                let other = world.random.pick(&controllers).expect("a node");
                world.checker.expects_wrong_addresses = true;
                world.hosts.get_mut(&id).expect("a host").advertised_port = world.hosts[&other].port;
                self.restart(id);
            }
            Fault::LostRole => {
                // A broker does not notice that it has lost records.
                if !world.is_complete(id) {
                    return false;
                }
                world.hosts.get_mut(&id).expect("a host").is_controller = false;
                self.restart(id);
            }
        }
        true
    }

    fn move_nodes(&mut self, nodes: &[NodeId]) {
        for id in nodes {
            self.world.kill(*id);
            let host = self.world.hosts.get_mut(id).expect("a host");
            host.port += 100;
            host.advertised_port = host.port;
        }
        nodes.iter().for_each(|id| self.world.start(*id));
    }

    fn change_disk(&mut self, fault: Fault, id: NodeId) -> bool {
        let world = &mut self.world;
        let others = Vec::from_iter(world.plan.controllers().into_iter().filter(|other| *other != id));
        // Some log must survive. A static quorum is safe only if one voter at a time loses its log.
        let is_tolerated = match world.plan.dynamic {
            true => others.iter().any(|other| world.end_offset(*other) > 0 && world.is_complete(*other)),
            false => others.len() > 1 && others.iter().all(|other| world.is_complete(*other)),
        };
        if !is_tolerated || !world.hosts[&id].is_controller {
            return false;
        }

        let old = world.disks[&id].clone();
        let new = match fault {
            Fault::NewDisk => world.new_disk(),
            Fault::RemovedLog => Disk { directory: old.directory, ..Disk::default() },
            // If all initial voters were formatted so, they would be a new cluster.
            Fault::RepeatedFormat if id > 1 && id <= world.plan.voters => world.plan.formatted_disk(id),
            Fault::TruncatedLog => {
                let known = old.start_offset()..old.committed.map_or(0, |committed| committed.end_offset);
                let starts = old.log.iter().map(|batch| batch.base_offset).filter(|start| known.contains(start));
                let Some(end_offset) = world.random.pick(&Vec::from_iter(starts)) else { return false };
                let mut disk = old;
                disk.truncate(end_offset);
                disk
            }
            Fault::ReturnedDisk if world.plan.dynamic => {
                let Some(index) = self.shelf.iter().position(|(owner, _)| *owner == id) else { return false };
                self.shelf.remove(index).1
            }
            _ => return false,
        };

        world.kill(id);
        if matches!(fault, Fault::NewDisk | Fault::RepeatedFormat | Fault::ReturnedDisk) {
            self.shelf.push((id, world.disks[&id].clone()));
        }
        // The messages to the old process have arrived by then.
        world.run_for(if world.plan.dynamic { 300 } else { STATIC_REPLACEMENT_MS });
        world.replace_disk(id, new);
        world.start(id);
        true
    }

    /// No node can notice an older copy of a whole disk, so that is safe only while the leader stays.
    fn restore_disk(&mut self, id: NodeId) -> bool {
        if !self.catches_up() || self.world.leaders() == [id] {
            return false;
        }
        let copy = self.world.disks[&id].clone();
        let leaders = self.world.leaders();
        self.world.run_for(500);
        let now = &self.world.disks[&id];
        if self.world.leaders() != leaders || now.state != copy.state || now.directory != copy.directory {
            return false;
        }
        self.world.kill(id);
        self.world.replace_disk(id, copy);
        self.world.start(id);
        assert!(self.catches_up(), "R15: a restored follower does not catch up:\n{}", self.world.describe());
        true
    }

    /// Does something while all nodes run with correct files, and no fault happens.
    fn calmly<T>(&mut self, work: impl FnOnce(&mut Run) -> T) -> T {
        let plan = self.world.plan.clone();
        self.world.stop_faults();
        self.world.ids().into_iter().for_each(|id| self.correct(id));
        let result = work(self);
        self.world.plan = plan;
        result
    }

    /// Waits until all nodes have a record that is not committed yet, and the leader's voters are these nodes.
    fn catches_up(&mut self) -> bool {
        let before = self.world.checker.committed_end();
        let has_caught_up = |world: &World| {
            let [leader] = world.leaders()[..] else { return false };
            let voters = world.quorum(leader).expect("it runs").voters();
            world.ids().into_iter().all(|id| {
                let quorum = world.quorum(id).expect("it runs");
                let is_listed = voters.get(id).is_none_or(|voter| voter.key.matches(&quorum.local()));
                quorum.high_watermark() > Some(before) && world.is_complete(id) && is_listed
            })
        };
        self.world.reaches(STATIC_REPLACEMENT_MS, |world| world.checker.committed_end() > before)
            && self.world.reaches(CATCH_UP_MS, has_caught_up)
            || self.world.is_majority(&self.world.healthy_nodes()) && self.world.reaches(CATCH_UP_MS, has_caught_up)
    }

    /// Heals only the links within a random healthy majority, if there is one.
    fn require_progress_beside_faults(&mut self) {
        let world = &mut self.world;
        world.freeze_faults();
        for id in world.ids() {
            if world.quorum(id).is_none() {
                world.kill(id);
            }
        }
        // A voter change that has begun is appended or has timed out by then.
        world.run_for(3_000);

        let mut majority = world.healthy_nodes();
        for _ in 0..majority.len() {
            let left_out = world.random.pick(&majority);
            let smaller = Vec::from_iter(majority.iter().copied().filter(|id| Some(*id) != left_out));
            if world.is_majority(&smaller) {
                majority = smaller;
            }
        }
        if !world.is_majority(&majority) {
            return;
        }
        world.blocked.retain(|(from, to)| !majority.contains(from) || !majority.contains(to));
        for id in world.ids() {
            if !majority.contains(&id) && world.random.chance(30) {
                world.kill(id);
            }
        }
        // The first commit may be of a record that was on its way.
        for _ in 0..2 {
            world.assert_progress(&format!("by the healthy majority {majority:?}"));
            world.run_for(300);
            if !world.is_majority(&majority) {
                break;
            }
        }
        self.seen.insert(Situation::MajorityBesideFaults);
    }

    fn require_recovery(&mut self) {
        self.world.stop_faults();
        for id in self.world.ids() {
            self.correct(id);
            // A node reads the other nodes' addresses only when it starts.
            if self.world.hosts.iter().any(|(id, host)| host.port != self.world.plan.hosts()[id].port) {
                self.restart(id);
            }
        }
        // A leader whose majority is gone has resigned by then.
        self.world.run_for(STATIC_REPLACEMENT_MS);
        if self.world.commit_or_repair() {
            self.seen.insert(Situation::Repair);
        }
        // A long run leaves a log that takes many minutes to fetch in small parts.
        let mut lag = self.world.largest_lag();
        while !self.catches_up() {
            let before = std::mem::replace(&mut lag, self.world.largest_lag());
            assert!(lag < before, "R15: a node does not catch up, or become a voter:\n{}", self.world.describe());
        }

        self.world.stop_clients();
        let is_equal = |world: &World| {
            let end = world.checker.committed_end();
            let is_at_end = |id| world.quorum(id).and_then(Quorum::high_watermark) == Some(end);
            world.ids().into_iter().all(|id| is_at_end(id) && world.end_offset(id) == end)
        };
        assert!(self.world.reaches(CATCH_UP_MS, is_equal), "R4: the logs differ:\n{}", self.world.describe());
    }
}

#[test]
fn quorum_survives_every_mix_of_faults() {
    let required = FAULTS.map(Situation::Fault).into_iter().chain([Situation::MajorityBesideFaults, Situation::Repair]);
    let mut missing = BTreeSet::from_iter(required);
    let least = types::test_size::seeds(0..40).end;
    for seed in 0..200 {
        if seed >= least && missing.is_empty() {
            return;
        }
        println!("seed {seed}");
        missing = &missing - &run(seed);
    }
    panic!("this has never happened: {missing:?}");
}

/// The removed voter does not know that its removal is committed, and the only other voter has a new address.
#[test]
fn removed_voter_asks_the_bootstrap_servers_between_its_elections() {
    run(7644813322190);
}

/// Two of five voters advertise a wrong address, and each deposes the other before it resigns.
#[test]
fn unreachable_leaders_do_not_take_turns() {
    run(8800586348658);
}

#[test]
#[ignore = "takes minutes"]
#[allow(clippy::disallowed_methods, reason = "the person who runs the test says how long")]
fn quorum_survives_every_mix_of_faults_for_a_long_time() {
    let number = |name: &str| std::env::var(name).ok().and_then(|number| number.parse::<u64>().ok());
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970").as_millis() as u64;
    let first = number("VLTAVA_SIMULATION_SEED").unwrap_or(now_ms);
    let end = Instant::now() + Duration::from_secs(60 * number("VLTAVA_SIMULATION_MINUTES").unwrap_or(5));
    for seed in (first..).take_while(|seed| *seed == first || Instant::now() < end) {
        println!("seed {seed}");
        run(seed);
    }
}
