//! Generated runs in which an operator changes the cluster while replicas are down.
//!
//! ```text
//!  ┌─▶ brokers leave and return, and the operator acts ─▶ all brokers run ─▶ the operator ends the waiting elections ─┐
//!  └─────────────────────────────────────────────────────────────────────────────────────────────────────────────────┘
//! ```
//!
//! Producers write throughout. No step destroys a record: a replaced disk is only unmounted, and the power fails only
//! with `vltava.durability=synced`. So P1 and P2 must hold for every election, unless unclean elections are on or the
//! operator has asked for one. Once the old disks are back, every partition must get a leader (P11).

mod late_leaders;
mod operator;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use metadata::ClusterImage;
use runtime::{Random, SimulatedDisk};
use types::{LeaderEpoch, NodeId, Uuid};

use super::clients::produce;
use super::scenarios::{WAIT_MS, batch};
use super::script::Cut;
use super::shape::Shape;
use super::world::World;

const CONTROLLER: NodeId = 1;
const BROKERS: [NodeId; 4] = [2, 3, 4, 5];
const TOPICS: [&str; 3] = ["first", "second", "third"];
const PARTITIONS: i32 = 2;
const ROUNDS: usize = 3;
const STEPS_PER_ROUND: usize = 20;
/// Longer than a broker's session and the wait for replicas that have just started.
const ELECTION_MS: u64 = 15_000;

/// A follower lags sooner than a leader is replaced for its stale metadata. A restarted controller reads a snapshot.
const SETTINGS: &[(&str, &str)] = &[
    ("vltava.disk.reserve.bytes", "0"),
    ("replica.lag.time.max.ms", "1500"),
    ("replica.fetch.wait.max.ms", "1000"),
    ("metadata.log.max.record.bytes.between.snapshots", "3000"),
];

struct Run {
    world: World,
    random: Random,
    /// The old disks of the brokers that have new ones.
    unmounted: BTreeMap<NodeId, SimulatedDisk>,
    /// The topics that allow unclean elections, with each partition's `clean_since` from before they did.
    unclean: BTreeMap<Uuid, Vec<LeaderEpoch>>,
    /// The topics in which the operator has accepted a loss.
    given_up: BTreeSet<Uuid>,
    written: u64,
}

impl Run {
    fn new(world: World, random: Random) -> Run {
        Run {
            world,
            random,
            unmounted: BTreeMap::new(),
            unclean: BTreeMap::new(),
            given_up: BTreeSet::new(),
            written: 0,
        }
    }

    fn play(seed: u64) {
        let random = Random::seeded(seed ^ 0x5e77);
        let shape = Shape {
            brokers: BROKERS.to_vec(),
            is_synced: random.next_u64().is_multiple_of(3),
            min_in_sync: 1 + (random.next_u64() % 2) as usize,
            breaks: 0,
            settings: SETTINGS.to_vec(),
            ..Shape::single(seed)
        };
        let mut world = World::new(&shape);
        world.outages.is_directed = true;
        world.settle();
        let mut run = Run::new(world, random);

        for _ in 0..ROUNDS {
            TOPICS.into_iter().for_each(|topic| run.create(topic));
            run.world.settle();
            for _ in 0..STEPS_PER_ROUND {
                run.write();
                run.step();
                let pause_ms = run.pick(&[0, 100, 100, 1_000, 2_500, 7_000]);
                run.world.run_for(pause_ms);
            }
            run.recover();
        }
    }

    fn below(&self, limit: usize) -> usize {
        (self.random.next_u64() % limit as u64) as usize
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    fn image(&self) -> Arc<ClusterImage> {
        image_of(&self.world)
    }

    fn is_running(&self, id: NodeId) -> bool {
        self.world.machine(id).node().is_some()
    }

    /// Sends one record to each partition, without retries. The invariants see which of them are committed.
    fn write(&mut self) {
        for topic in TOPICS {
            for number in 0..PARTITIONS {
                self.written += 1;
                let mut client = self.world.client("producer");
                client.reseed(self.random.next_u64());
                let request = produce(&(topic.to_owned(), number), batch(&self.written.to_string()), None);
                self.world.begin(async move {
                    // The first broker that a client asks for the leader may be down.
                    for _ in BROKERS {
                        if client.ask(11, &request).await.is_ok() {
                            return;
                        }
                    }
                });
            }
        }
        self.world.run_for(300);
    }

    fn step(&mut self) {
        let broker = self.pick(&BROKERS);
        match self.below(20) {
            0..=4 => self.end(broker),
            5..=6 => self.start(broker),
            7..=8 => self.replace_disk(broker),
            9..=12 => self.change_setting(),
            13 => self.change_setting_unnoticed(broker),
            14..=15 => self.reassign(),
            16 => self.cancel_reassignments(),
            17 => self.unregister(broker),
            18 if self.below(2) == 0 => self.recreate(),
            18 => self.elect_preferred_leaders(),
            _ => self.restart_controller(),
        }
    }

    fn end(&mut self, broker: NodeId) {
        self.world.note(format!("broker {broker} goes down"));
        match self.below(3) {
            0 if self.world.shape.is_synced => self.world.lose_power(broker),
            1 => self.stop(broker),
            _ => self.world.kill(broker),
        }
    }

    /// A broker that has not joined the cluster yet may not stop in time.
    fn stop(&mut self, broker: NodeId) {
        self.world.machine(broker).terminate();
        self.world.run_until(ELECTION_MS, |world| world.machine(broker).node().is_none());
        self.world.kill(broker);
    }

    fn start(&mut self, broker: NodeId) {
        if !self.is_running(broker) {
            self.edit_properties(broker);
            self.world.start(broker);
        }
    }

    fn restart_controller(&mut self) {
        self.world.kill(CONTROLLER);
        self.world.restart(CONTROLLER);
        self.world.wait_for("R15: no active controller", WAIT_MS, |world| world.active_controller().is_some());
    }

    /// A broker applies a change late, and meanwhile loses a follower.
    fn change_setting_unnoticed(&mut self, broker: NodeId) {
        self.world.note(format!("broker {broker} applies no metadata"));
        self.world.stall_publisher(broker, 2_800);
        self.change_min_in_sync();
        let other = self.pick(&BROKERS);
        if self.below(2) == 0 {
            self.world.partition(other, Cut::OneLink, 10_000);
        } else {
            self.end(other);
        }
        (0..8).for_each(|_| self.write());
    }

    fn replace_disk(&mut self, broker: NodeId) {
        if self.unmounted.contains_key(&broker) {
            return;
        }
        self.end(broker);
        self.world.note(format!("broker {broker} gets a new disk"));
        let old = self.mount(broker, SimulatedDisk::new(0));
        self.unmounted.insert(broker, old);
        self.world.replace_disk(broker, &self.world.shape.format_of_replacement(broker));
    }

    /// Returns the disk that the broker had.
    fn mount(&mut self, broker: NodeId, disk: SimulatedDisk) -> SimulatedDisk {
        self.world.forget_disk(broker);
        std::mem::replace(&mut self.world.machines[broker as usize - 1].simulated, disk)
    }

    /// Starts all brokers. Where an election still waits, the operator mounts the old disks or accepts the loss.
    fn recover(&mut self) {
        self.world.end_faults();
        let mut brokers = BROKERS;
        brokers.sort_by_cached_key(|_| self.random.next_u64());
        for broker in brokers {
            self.start(broker);
            let pause_ms = self.pick(&[0, 1_000, 8_000]);
            self.world.run_for(pause_ms);
        }
        self.await_elections();

        if self.below(4) == 0 {
            self.force_elections();
        }
        for (broker, old) in std::mem::take(&mut self.unmounted) {
            let image = self.image();
            let mut partitions = image.topics().flat_map(|topic| topic.partitions.values());
            if partitions.any(|partition| !partition.has_leader() && partition.replicas.contains(&broker)) {
                self.stop(broker);
                self.world.note(format!("broker {broker} gets its old disk back"));
                self.mount(broker, old);
                self.start(broker);
                self.await_elections();
            }
        }
        self.world.settle();
    }

    /// Waits until all brokers serve, and each partition is in sync or has had the time for an election.
    fn await_elections(&mut self) {
        let all_serve = |world: &World| BROKERS.into_iter().all(|id| world.machine(id).is_serving());
        self.world.wait_for("R15: a broker does not serve", WAIT_MS, all_serve);
        self.world.run_until(ELECTION_MS, |world| world.unsettled(true).is_none());
    }
}

fn image_of(world: &World) -> Arc<ClusterImage> {
    Arc::clone(&world.machine(CONTROLLER).node().expect("the controller runs").cluster.image())
}

fn run_all(seeds: impl Iterator<Item = u64>) {
    let mut runs = 0;
    let mut failed = Vec::new();
    for seed in seeds {
        runs += 1;
        if catch_unwind(AssertUnwindSafe(|| Run::play(seed))).is_err() {
            eprintln!("seed {seed} fails");
            failed.push(seed);
        }
    }
    println!("{runs} seeds have run");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn no_change_makes_an_election_lose_committed_records() {
    run_all(types::test_size::seeds(2..10));
}

#[test]
#[ignore = "takes minutes"]
fn many_changes_make_no_election_lose_committed_records_for_a_long_time() {
    run_all(super::seeds_for_minutes());
}
