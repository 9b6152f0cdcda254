//! Generated disasters: faults on any subset of the nodes, which can destroy acknowledged records.
//!
//! ```text
//!  backups ─▶ faults that make replicas differ ─▶ outage ─▶ disk faults ─▶ nodes return one by one ─▶ recovery
//! ```
//!
//! Producers write and logs are compacted throughout. The invariants are checked as in every run, and also:
//!
//! | name | what must hold |
//! |---|---|
//! | D11 | if any disk holds an acknowledged record, the cluster serves it, or the partition is offline for a named reason |
//! | D2 | power cuts destroy no acknowledged record if they hit one broker, or with `vltava.durability=synced` |
//! | P11 | if one disk holds all such records and all logs are readable, the partition gets a leader and every replica is repaired |

mod checks;
mod plan;
mod records;

use std::collections::{BTreeMap, BTreeSet};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use metadata_files::format::Format;
use parking_lot::Mutex;
use runtime::Random;
use types::NodeId;

use super::clients::{admin, produce};
use super::damage::{Backup, Damage};
use super::faults::ends_empty;
use super::scenarios::{FOREVER_MS, WAIT_MS};
use super::script::{COMPACTED, Cut};
use super::shape::{LOG_DIR, METADATA_DIR, Shape};
use super::timing_faults::TimingFaults;
use super::world::World;
use plan::{DiskFault, End, Plan, Prelude, Victim};
use records::{Held, Written};

/// The voters elect a leader within this time, if they can.
const ELECTION_MS: u64 = 5_000;
/// Each has one partition with three replicas.
const TOPICS: [&str; 3] = ["first", "second", COMPACTED];
/// Three batches fill a segment.
const SMALL_SEGMENTS: (&str, &str) = ("internal.segment.bytes", "260");
const COMPACTION: &[(&str, &str)] = &[
    SMALL_SEGMENTS,
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "1000"),
];
const SETTINGS: &[(&str, &str)] =
    &[("vltava.disk.reserve.bytes", "0"), ("log.cleaner.backoff.ms", "500"), ("vltava.log.scan.max.pause.ms", "1000")];
const OTHER_CLUSTER: &str = "YW5vdGhlci1jbHVzdGVyIQ";

struct Disaster {
    world: World,
    random: Random,
    written: Arc<Mutex<BTreeMap<&'static str, Written>>>,
    backups: BTreeMap<NodeId, Backup>,
    /// Topics that can stay offline: no single disk is known to hold all required records.
    scattered: BTreeSet<&'static str>,
    /// The replicas with a flipped bit. One outside the range of a CRC leaves the records whole, but stops fetches.
    flipped: BTreeSet<(NodeId, &'static str)>,
    awaits_old_disks: bool,
}

impl Disaster {
    fn run(shape: &Shape, plan: &Plan, random: Random) {
        let mut world = World::new(shape);
        world.outages.is_directed = true;
        world.settle();
        let mut client = world.client("admin");
        world.complete(async move {
            for topic in TOPICS {
                let configs = if topic == COMPACTED { COMPACTION } else { &[SMALL_SEGMENTS] };
                admin::create(&mut client, topic, 1, configs).await;
            }
        });
        world.settle();
        let (written, backups, scattered, flipped) = Default::default();
        let mut disaster = Disaster { world, random, written, backups, scattered, flipped, awaits_old_disks: false };
        disaster.work(8, 400);
        plan.victims.iter().for_each(|victim| disaster.back_up(victim));
        disaster.work(6, 2_400);
        disaster.disturb_time();
        plan.preludes.iter().for_each(|&(id, prelude, ms)| disaster.prelude(id, prelude, ms));
        disaster.outage(&plan.victims, plan.header_flips);
        disaster.bring_back(&plan.victims);
        disaster.give_up_old_disks(&plan.victims);
        disaster.check_recovery(&plan.victims);
    }

    /// Sends one record to each topic with `acks=all`, without retries.
    fn send(&self) {
        for topic in TOPICS {
            let (mut client, written) = (self.world.client("producer"), self.written.clone());
            let number = {
                let mut written = written.lock();
                let sent = &mut written.entry(topic).or_default().sent;
                *sent += 1;
                *sent
            };
            client.reseed(self.random.next_u64());
            let request = produce(&(topic.to_owned(), 0), records::batch(number, client.now_ms()), None);
            self.world.begin(async move {
                let Ok(response) = client.ask(11, &request).await else { return };
                let result = &response.responses[0].partition_responses[0];
                if result.error_code == 0 {
                    client.note(|| format!("record {number} of {topic} is at offset {}", result.base_offset));
                    written.lock().entry(topic).or_default().acknowledged.insert((result.base_offset, number));
                }
            });
        }
    }

    /// Writes this many records to each topic within this time.
    fn work(&mut self, records: u64, ms: u64) {
        for _ in 0..records {
            self.send();
            self.world.run_for(ms / records);
            for machine in self.world.shape.nodes().map(|id| self.world.machine(id)) {
                if self.random.next_u64().is_multiple_of(16) {
                    machine.maintain();
                }
            }
        }
    }

    /// Pauses nodes and steps their clocks. The pauses have ended when this returns.
    fn disturb_time(&mut self) {
        let faults = TimingFaults::new(self.world.shape.seed);
        for step in (0..4).filter_map(|_| faults.draw(3)) {
            self.world.inject(step.seed, step.deed);
            self.work(3, 1_200);
        }
    }

    fn back_up(&mut self, victim: &Victim) {
        let (Some(DiskFault::Restore { was_stopped, .. }), id) = (victim.disk, victim.id) else { return };
        if was_stopped {
            self.world.stop(id);
        }
        self.backups.insert(id, Backup::of(&self.world.machine(id).simulated.disk(), Path::new(LOG_DIR)));
        if was_stopped {
            self.world.restart(id);
            self.world.settle();
        }
    }

    fn prelude(&mut self, id: NodeId, prelude: Prelude, ms: u64) {
        self.world.note(format!("node {id}: {prelude:?}"));
        match prelude {
            Prelude::Down(end) => self.end(id, end),
            Prelude::Partition(cut) => self.world.partition(id, cut, FOREVER_MS),
            Prelude::HalfOpen => self.world.network.make_half_open(id),
            Prelude::FullDisk => self.world.fill_disk(id, FOREVER_MS),
        }
        self.work(12, ms);
    }

    fn end(&mut self, id: NodeId, end: End) {
        self.world.note(format!("node {id}: {end:?}"));
        match end {
            End::Stop => self.world.stop(id),
            End::Kill => self.world.kill(id),
            End::PowerCut => {
                self.world.lose_power(id);
                self.world.partition(id, Cut::Isolate, FOREVER_MS);
            }
        }
    }

    fn on_disks(&self, topic: &str) -> Vec<Held> {
        self.world.shape.nodes().map(|id| records::on_disk(&self.world.machine(id).simulated.disk(), topic)).collect()
    }

    /// Ends the victims' processes while writes are in flight, and applies their disk faults.
    fn outage(&mut self, victims: &[Victim], header_flips: Option<NodeId>) {
        victims.iter().filter(|it| it.end == End::Stop).for_each(|it| self.end(it.id, it.end));
        self.send();
        self.world.run_for(self.random.next_u64() % 12);
        let before = TOPICS.map(|topic| self.on_disks(topic));
        victims.iter().filter(|it| it.end != End::Stop).for_each(|it| self.end(it.id, it.end));
        let after_power_cuts = TOPICS.map(|topic| self.on_disks(topic));
        let journaled: [_; TOPICS.len()] =
            std::array::from_fn(|index| self.only_in_journals(TOPICS[index], &before[index], &after_power_cuts[index]));
        self.world.shape.nodes().for_each(|id| self.world.machine(id).simulated.set_full(false));
        victims.iter().for_each(|victim| self.damage(victim));
        header_flips.into_iter().for_each(|id| self.flip_header_bits(id));
        for (index, topic) in TOPICS.into_iter().enumerate() {
            self.account(topic, victims, &before[index], &after_power_cuts[index], &journaled[index]);
        }
        let ms = self.random.next_u64() % 3_000;
        self.work(2, ms);
        self.world.end_faults();
    }

    fn damage(&mut self, victim: &Victim) {
        let (Some(fault), id) = (victim.disk, victim.id) else { return };
        let (disk, format) = (self.world.machine(id).simulated.disk(), self.world.shape.format_of_replacement(id));
        self.world.note(format!("node {id}: {fault:?}"));
        match fault {
            DiskFault::Files(damage) => {
                let mut hits_closed_segment = matches!(damage, Damage::FlipBit | Damage::RemoveClosedSegment);
                for topic in TOPICS.into_iter().filter(|_| !self.random.next_u64().is_multiple_of(3)) {
                    let directory = records::directory(topic);
                    // The last segment with records is a closed one if an empty one follows it.
                    hits_closed_segment |= damage == Damage::RemoveLastSegment && ends_empty(&disk, &directory);
                    let Some(done) = damage.apply(&disk, &directory, &self.random) else { continue };
                    self.world.note(done);
                    if damage == Damage::FlipBit {
                        self.flipped.insert((id, topic));
                    }
                }
                if hits_closed_segment {
                    self.world.invariants.corrupt_brokers().insert(id);
                }
            }
            DiskFault::Replace => self.world.replace_disk(id, &format),
            DiskFault::Restore { with_metadata, .. } => {
                self.backups[&id].restore(&disk, Path::new(LOG_DIR), if with_metadata { &[] } else { &[METADATA_DIR] });
                self.world.forget_disk(id);
            }
            DiskFault::Misformat { standalone } => {
                // A power cut can empty the log of a new broker, which could then follow either quorum.
                let has_log = |other| records::has_metadata(&self.world.machine(other).simulated.disk());
                let wrong = match standalone && self.world.shape.nodes().all(has_log) {
                    true => Format { standalone, no_initial_controllers: false, ..format },
                    false => Format { cluster_id: OTHER_CLUSTER.to_owned(), ..format },
                };
                self.world.replace_disk(id, &wrong);
                self.world.misformatted.insert(id);
            }
        }
    }

    fn flip_header_bits(&mut self, id: NodeId) {
        let disk = self.world.machine(id).simulated.disk();
        for topic in TOPICS {
            // Divergence is found by the epoch of the last batch, which no checksum covers.
            if self.written.lock()[topic].contradicts(&records::on_disk(&disk, topic)) {
                continue;
            }
            let flip = || Damage::FlipHeaderBit.apply(&disk, &records::directory(topic), &self.random);
            let done = records::unless_invisible(&disk, topic, flip);
            done.into_iter().for_each(|done| self.world.note(format!("node {id}: {done}")));
            self.flipped.insert((id, topic));
        }
        self.world.invariants.corrupt_brokers().insert(id);
    }

    /// Starts the nodes whose disks can look intact. A voter with restored metadata could elect one that is behind, so
    /// it lets the others elect a leader first. That leader gives each broker a whole session to return.
    fn start_together(&mut self, victims: &[Victim]) {
        let is_voter = |it: &Victim| self.world.shape.controllers.contains(&it.id);
        let is_restored = |it: &Victim| matches!(it.disk, Some(DiskFault::Restore { with_metadata: true, .. }));
        let (late, others): (Vec<&Victim>, Vec<_>) = victims.iter().partition(|it| is_voter(it) && is_restored(it));
        others.iter().for_each(|victim| self.world.start(victim.id));
        for victim in late {
            self.world.run_until(ELECTION_MS, |world| world.active_controller().is_some());
            self.world.start(victim.id);
        }
    }

    fn bring_back(&mut self, victims: &[Victim]) {
        // A full disk can have ended other processes.
        for id in self.world.shape.nodes().filter(|&id| victims.iter().all(|it| it.id != id)) {
            self.start_if_down(id);
        }
        let (first, last) = victims.split_at(victims.partition_point(|it| !it.can_look_intact()));
        for victim in first {
            if victim.disk == Some(DiskFault::Misformat { standalone: true }) {
                // Each start raises the epoch of its own quorum.
                for _ in 0..self.random.next_u64() % 8 {
                    self.world.start(victim.id);
                    self.world.run_for(100);
                    self.world.kill(victim.id);
                }
            }
            self.world.start(victim.id);
            self.work(2, victim.pause_ms);
            self.check_served();
        }
        self.start_together(last);
        if !self.world.misformatted.is_empty() {
            self.work(2, 5_000);
        }
        for id in std::mem::take(&mut self.world.misformatted) {
            self.world.note(format!("node {id} is formatted correctly"));
            self.world.kill(id);
            self.world.replace_disk(id, &self.world.shape.format_of_replacement(id));
        }
        self.world.shape.nodes().for_each(|id| self.start_if_down(id));
        let all_serve = |world: &World| world.shape.nodes().all(|id| world.machine(id).is_serving());
        self.world.wait_for("R15: a node does not serve", WAIT_MS, all_serve);
    }

    /// An election waits for the operator if the replaced disks could commit by themselves.
    fn give_up_old_disks(&mut self, victims: &[Victim]) {
        let new_disks =
            victims.iter().filter(|it| it.has_new_disk() && self.world.shape.brokers.contains(&it.id)).count();
        if new_disks < self.world.shape.min_in_sync {
            return;
        }
        self.world.run_for(10_000);
        if self.world.invariants.corrupt_brokers().is_empty() {
            return self.world.force_elections();
        }
        // A forced election would also pass over a corrupt log.
        let image = Arc::clone(&self.world.nodes().next().unwrap().cluster.image());
        self.awaits_old_disks = true;
        self.scattered
            .extend(TOPICS.into_iter().filter(|it| image.partition(it, 0).is_some_and(|it| !it.has_leader())));
    }

    fn start_if_down(&mut self, id: NodeId) {
        if self.world.machine(id).node().is_none() {
            self.world.start(id);
        }
    }
}

/// Runs all seeds, and prints the plan of each that fails.
fn run_all(seeds: impl Iterator<Item = u64>) {
    let (mut runs, mut failed) = (0, Vec::new());
    for seed in seeds {
        let (mut shape, random) = (Shape::cluster(seed), Random::seeded(seed ^ 0xd15a));
        shape.settings.extend(SETTINGS);
        (shape.breaks, shape.has_auto_join) = (0, shape.has_dynamic_quorum);
        let plan = Plan::generate(&shape, &random);
        runs += 1;
        if catch_unwind(AssertUnwindSafe(|| Disaster::run(&shape, &plan, random))).is_err() {
            eprintln!("seed {seed} fails: {shape:?} {plan:?}");
            failed.push(seed);
        }
    }
    println!("{runs} seeds have run");
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}

#[test]
fn acknowledged_records_on_any_disk_are_served() {
    run_all(types::test_size::seeds(0..6));
}

#[test]
#[ignore = "takes minutes"]
fn acknowledged_records_survive_many_disasters_for_a_long_time() {
    run_all(super::seeds_for_minutes());
}

/// The longest log lacks a closed segment, and its broker returns while a dead one still counts as the leader.
#[test]
fn incomplete_log_is_not_given_up_for_a_dead_leader() {
    run_all([1_798_426_524_683].into_iter());
}

/// The leader's compacted log cannot be patched, and the third replica cannot fetch past the corruption.
#[test]
fn corrupt_leader_does_not_wait_for_the_follower_that_it_blocks() {
    run_all([7_443_541_981_421].into_iter());
}

/// The leader has a corrupt batch, and both other replicas have set their logs aside.
#[test]
fn partition_without_an_intact_replica_is_reported() {
    run_all([5_003].into_iter());
}

/// A power cut hits a replica whose log has just rolled, and its first segment is removed.
#[test]
fn removed_first_segment_is_noticed_after_a_power_cut() {
    run_all([1_798_510_305_507].into_iter());
}

/// Snapshots that look intact meet a longer log with a removed segment.
#[test]
fn restored_snapshots_do_not_outvote_an_unreadable_log() {
    run_all([1_040, 1_150].into_iter());
}

/// A backup brings the mark of a clean stop back, beside a metadata log that a power cut has torn.
#[test]
fn restored_shutdown_mark_does_not_make_a_torn_metadata_log_corrupt() {
    run_all([1_798_531_944_043].into_iter());
}

/// A power cut empties the file of leader epochs, and the first batch is corrupt.
#[test]
fn repaired_first_segment_gets_its_leader_epochs_back() {
    run_all([8_800_586_343_626, 8_800_586_344_099].into_iter());
}

/// The only copy of an acknowledged record is in the journal of a broker that loses its power.
#[test]
fn record_that_is_only_in_a_journal_is_served() {
    run_all([8_800_586_343_490].into_iter());
}

/// A power cut follows a compaction that has removed the value of a deleted key.
#[test]
fn power_cut_does_not_bring_a_deleted_key_back() {
    run_all([5_658_420_711_426].into_iter());
}

/// Compaction removes the first batch of an epoch, a power cut follows, and the former leader returns.
#[test]
fn former_leader_truncates_where_a_compacted_epoch_began() {
    run_all([4_821_524_218_310].into_iter());
}
