//! Logs and remote segments that lack records in their middle, on tiered and diskless topics.
//!
//! In the seeded runs, brokers stop and return while records are written, and their logs get the holes of an earlier
//! version or lose segments. One broker, which the seed chooses, keeps its files, so no acknowledged record may be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use batch::{BatchBuilder, Batches};
use runtime::Random;
use storage::GapLimits;
use tiering::{LOG_SUFFIX, MANIFEST_SUFFIX, Manifest};
use types::{NodeId, Offset};

use super::scenarios::{committed, drain, put, start_with};
use super::{Auditor, configure, segment_objects};
use crate::clients::produce;
use crate::integrity::gaps::forget_gaps;
use crate::integrity::verify::{directory, remove_batches};
use crate::integrity::{bytes, segments};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS};
use crate::shape::LOG_DIR;
use crate::world::World;

const BROKERS: [NodeId; 3] = [A, B, C];
const TIERED: &[(&str, &str)] = &[("remote.storage.enable", "true"), ("segment.ms", "6000")];
const DISKLESS: &[(&str, &str)] = &[("diskless.enable", "true"), ("segment.ms", "6000")];
const SHORT_RETENTION: &[(&str, &str)] = &[("local.retention.ms", "1000")];
const STEPS: usize = 14;

/// A cluster in which the catalog stays writable while any broker runs.
fn start(seed: u64, replicas: &[NodeId], configs: &'static [(&str, &str)]) -> World {
    // The scan repairs most holes before anything else meets them.
    let scan_rate = if seed % 3 == 2 { "1000000" } else { "0" };
    let settings = [("vltava.log.scan.bytes.per.second", scan_rate), ("auto.leader.rebalance.enable", "false")];
    let mut world = start_with(&settings, replicas, configs);
    world.run_for(1_000);
    world
}

fn base_offsets(batches: &[u8]) -> BTreeSet<Offset> {
    Batches::new(batches).map_while(Result::ok).map(|batch| batch.base_offset()).collect()
}

/// Leaves a marker that accepts all gaps of a stopped broker's log. It then uploads them as an earlier version did.
fn trust_gaps(world: &World, broker: NodeId) {
    let known = base_offsets(&bytes(world, broker)).last().copied().unwrap_or(0);
    let marker = directory().join(GapLimits { known, inherited: 0 }.file_name());
    world.machine(broker).simulated.disk().write_durably(&marker, &[]).unwrap();
}

/// The complete segments in the store, each with the offsets in its range that have no batch.
fn remote_gaps(world: &World) -> Vec<(String, Vec<Offset>)> {
    let objects = segment_objects(world);
    let mut found = Vec::new();
    for (name, content) in &objects {
        let Some(path) = name.strip_suffix(MANIFEST_SUFFIX) else { continue };
        let Some(batches) = objects.get(&format!("{path}{LOG_SUFFIX}")) else { continue };
        let segment = Manifest::decode(content).unwrap().segment;
        let present = base_offsets(batches);
        found
            .push((path.to_owned(), (segment.start..segment.end).filter(|offset| !present.contains(offset)).collect()));
    }
    found
}

struct Run {
    world: World,
    seed: u64,
    random: Random,
    /// The broker whose files stay intact.
    keeper: NodeId,
    /// Brokers with holes upload them unchecked, as an earlier version did.
    uploads_holes: bool,
    /// The value at each acknowledged offset.
    acknowledged: BTreeMap<Offset, String>,
    written: usize,
    auditor: Auditor,
}

impl Run {
    fn below(&self, limit: usize) -> usize {
        self.random.next_u64() as usize % limit
    }

    fn is_running(&self, broker: NodeId) -> bool {
        self.world.machine(broker).node().is_some()
    }

    /// Tries to write a few records. The partition may have no leader.
    fn write(&mut self) {
        for _ in 0..3 + self.below(4) {
            self.written += 1;
            let value = format!("value-{}", self.written);
            let mut builder = BatchBuilder::new(0);
            builder.append(self.world.clock.now_ms(), Some(b"key"), Some(value.as_bytes()), &[]);
            let request = produce(&(TOPIC.to_owned(), 0), builder.build().unwrap(), None);
            let mut client = self.world.client("producer");
            let Ok(response) = self.world.complete(async move { client.ask(11, &request).await }) else { continue };
            let result = &response.responses[0].partition_responses[0];
            if result.error_code == 0 {
                self.acknowledged.insert(result.base_offset, value);
            }
        }
    }

    /// Gives a running broker the hole that a failed download left in an earlier version.
    fn make_hole(&mut self, broker: NodeId, seed: u64) {
        // After a clean stop, the broker would notice that the segment has become shorter.
        self.world.kill(broker);
        let kept = base_offsets(&bytes(&self.world, self.keeper));
        let is_safe = |offset| kept.contains(&offset) && self.acknowledged.contains_key(&offset);
        if let Some(active) = segments(&self.world, broker).last()
            && remove_batches(&self.world, broker, active, &Random::seeded(seed), is_safe)
        {
            forget_gaps(&self.world, broker);
            if self.uploads_holes {
                trust_gaps(&self.world, broker);
            }
        }
        self.world.restart(broker);
    }

    /// Removes a closed segment of a broker that can then fetch the log again.
    fn lose_segment(&mut self, broker: NodeId) {
        self.restart_all();
        self.world.stop(broker);
        let all = segments(&self.world, broker);
        if all.len() > 2 {
            let (path, _) = &all[1 + self.below(all.len() - 2)];
            self.world.machine(broker).simulated.disk().remove_file(path).unwrap();
        }
        self.restart_all();
    }

    fn restart_all(&mut self) {
        for broker in BROKERS {
            if !self.is_running(broker) {
                self.world.restart(broker);
            }
        }
        self.world.settle();
    }

    fn step(&mut self) {
        let others: Vec<_> = BROKERS.into_iter().filter(|broker| *broker != self.keeper).collect();
        let leader = self.world.registration().leader;
        let broker = if leader > 0 && self.below(2) == 0 { leader } else { BROKERS[self.below(3)] };
        match self.below(10) {
            // Followers download the same objects, so they often have the same hole.
            0..3 => {
                let seed = self.random.next_u64();
                for other in others {
                    if self.is_running(other) && self.below(4) > 0 {
                        self.make_hole(other, seed);
                    }
                }
            }
            3 => self.lose_segment(others[self.below(2)]),
            4 => self.world.run_for(6_000),
            _ if !self.is_running(broker) => self.world.restart(broker),
            5 => self.world.kill(broker),
            _ => self.world.stop(broker),
        }
        self.world.run_for(self.below(1_500) as u64);
        self.write();
        self.check_uploads();
    }

    fn check_uploads(&mut self) {
        self.auditor.check(&self.world);
        let local = BROKERS.map(|broker| base_offsets(&bytes(&self.world, broker)));
        self.world.note(format!("the disks have {local:?}, and the store lacks {:?}", remote_gaps(&self.world)));
        if self.uploads_holes {
            return;
        }
        for (path, mut gaps) in remote_gaps(&self.world) {
            gaps.retain(|offset| self.acknowledged.contains_key(offset));
            assert!(gaps.is_empty(), "T9: seed {}: {path} lacks the offsets {gaps:?}", self.seed);
        }
    }
}

fn run(seed: u64) {
    let random = Random::seeded(seed);
    let configs = if random.next_u64().is_multiple_of(2) { TIERED } else { DISKLESS };
    let mut run = Run {
        world: start(seed, &BROKERS, configs),
        keeper: BROKERS[random.next_u64() as usize % 3],
        uploads_holes: random.next_u64().is_multiple_of(2),
        acknowledged: BTreeMap::new(),
        written: 0,
        auditor: Auditor::default(),
        seed,
        random,
    };
    run.world.invariants.corrupt_brokers().extend(BROKERS.into_iter().filter(|broker| *broker != run.keeper));
    if run.below(2) == 0 {
        configure(&mut run.world, Some(TOPIC), &[("local.retention.ms", "8000")]);
    }
    run.write();
    (0..STEPS).for_each(|_| run.step());

    run.restart_all();
    configure(&mut run.world, Some(TOPIC), SHORT_RETENTION);
    drain(&mut run.world);
    run.check_uploads();
    let found: BTreeSet<_> = committed(&mut run.world).into_iter().filter_map(|(_, value)| value).collect();
    run.acknowledged.retain(|_, value| !found.contains(value));
    assert!(run.acknowledged.is_empty(), "T10: seed {seed}: consumers skip {:?}", run.acknowledged);
}

#[test]
fn bucket_gets_every_acknowledged_record_despite_holes() {
    types::test_size::seeds(0..12).for_each(run);
}

#[test]
fn leader_with_an_outdated_catalog_does_not_copy_a_segment_again() {
    run(9976669968085);
}

#[test]
#[ignore = "takes minutes"]
fn bucket_gets_every_acknowledged_record_for_a_long_time() {
    crate::seeds_for_minutes().for_each(run);
}

/// A stopped cluster with six records in one segment, of which these brokers lack the same few.
fn with_hole(replicas: &[NodeId], holed: &[NodeId]) -> World {
    let mut world = start(0, replicas, &[("remote.storage.enable", "true")]);
    (0..6).for_each(|number| put(&mut world, "key", Some(&number.to_string())));
    world.settle();
    BROKERS.into_iter().rev().for_each(|broker| world.kill(broker));
    for &broker in holed {
        world.invariants.corrupt_brokers().insert(broker);
        assert!(remove_batches(&world, broker, &segments(&world, broker)[0], &Random::seeded(1), |_| true));
        forget_gaps(&world, broker);
    }
    world
}

fn is_waiting(world: &World) -> bool {
    BROKERS.into_iter().any(|broker| world.conditions(broker).iter().any(|name| name == "gap-unconfirmed"))
}

/// All brokers return, and then `C` stops before anything is uploaded.
fn continue_without_c(world: &mut World) {
    BROKERS.into_iter().for_each(|broker| world.restart(broker));
    world.settle();
    world.stop(C);
}

fn tier_without_c(world: &mut World) {
    continue_without_c(world);
    configure(world, Some(TOPIC), SHORT_RETENTION);
}

#[test]
fn gap_waits_for_every_replica_and_is_then_repaired_or_uploaded() {
    for holed in [&[A, B][..], &[A, B, C]] {
        let mut world = with_hole(&BROKERS, holed);
        let expected = base_offsets(&bytes(&world, C)).len();
        tier_without_c(&mut world);
        world.wait_for("no condition", WAIT_MS, is_waiting);
        assert_eq!(remote_gaps(&world), []);

        world.restart(C);
        drain(&mut world);
        assert_eq!(committed(&mut world).len(), expected);
        assert!(!is_waiting(&world));
    }
}

/// `B` cannot repair its only segment in place, because the records of its first hole are only in the store.
#[test]
fn leader_gives_up_its_corrupt_log_although_the_other_replica_has_deleted_the_tiered_part() {
    let mut world = start(0, &[A, B], &[("remote.storage.enable", "true"), ("local.retention.ms", "20000")]);
    (0..3).for_each(|number| put(&mut world, "key", Some(&number.to_string())));
    let node = world.executor.enter(world.machine(A).owner);
    world.replica(A).unwrap().log().roll().unwrap();
    drop(node);
    world.run_for(15_000);
    (3..6).for_each(|number| put(&mut world, "key", Some(&number.to_string())));
    world.wait_for("the first segment stays", WAIT_MS, |world| world.replica(A).unwrap().local_start() == 3);
    configure(&mut world, Some(TOPIC), &[("local.retention.ms", "3600000")]);

    world.kill(B);
    world.invariants.corrupt_brokers().insert(B);
    for hole in [1, 4] {
        let segment = &segments(&world, B)[0];
        assert!((0..99).any(|seed| remove_batches(&world, B, segment, &Random::seeded(seed), |it| it == hole)));
    }
    forget_gaps(&world, B);
    world.restart(B);
    world.settle();
    world.stop(A);
    world.restart(A);
    world.settle();
    assert_eq!(world.registration().leader, B);

    configure(&mut world, Some(TOPIC), SHORT_RETENTION);
    drain(&mut world);
    assert_eq!(committed(&mut world).len(), 6);
}

#[test]
fn gap_of_an_only_replica_waits_for_the_operator() {
    let mut world = with_hole(&[A], &[A]);
    let expected = base_offsets(&bytes(&world, A)).len();
    tier_without_c(&mut world);
    world.wait_for("no condition", WAIT_MS, is_waiting);
    assert_eq!(remote_gaps(&world), []);

    trust_gaps(&world, A);
    drain(&mut world);
    assert_eq!(committed(&mut world).len(), expected);
    assert!(!is_waiting(&world));
}

/// `A` and `B` upload their hole and a later record, and delete their segments, while `C` is stopped.
fn upload_hole_without_c(world: &mut World) {
    [A, B].into_iter().for_each(|broker| trust_gaps(world, broker));
    continue_without_c(world);
    // The log of `C` then ends within the remote segment, so the catalog alone cannot show the hole.
    put(world, "key", Some("later"));
    configure(world, Some(TOPIC), SHORT_RETENTION);
    drain(world);
    assert!(committed(world).len() < 7);
}

#[test]
fn follower_with_the_only_whole_copy_replaces_the_remote_segment_before_it_skips_ahead() {
    let mut world = with_hole(&BROKERS, &[A, B]);
    [A, B].into_iter().for_each(|broker| trust_gaps(&world, broker));
    tier_without_c(&mut world);
    put(&mut world, "key", Some("later"));
    drain(&mut world);
    assert!(committed(&mut world).len() < 7);

    world.restart(C);
    world.settle();
    drain(&mut world);
    assert_eq!(committed(&mut world).len(), 7);
}

/// The offsets in a broker's stray directories.
fn stray_offsets(world: &World, broker: NodeId) -> BTreeSet<Offset> {
    let disk = world.machine(broker).simulated.disk();
    let mut offsets = BTreeSet::new();
    for stray in disk.list(Path::new(LOG_DIR)).unwrap().iter().filter(|entry| entry.name.ends_with("-stray")) {
        let path = Path::new(LOG_DIR).join(&stray.name);
        for file in disk.list(&path).unwrap().iter().filter(|file| file.name.ends_with(".log")) {
            offsets.extend(base_offsets(&disk.read(&path.join(&file.name)).unwrap()));
        }
    }
    offsets
}

#[test]
fn follower_that_cannot_compare_its_log_keeps_a_copy_before_it_skips_ahead() {
    let mut world = with_hole(&BROKERS, &[A, B]);
    upload_hole_without_c(&mut world);

    world.bucket.set_reachable(C, false);
    world.restart(C);
    world.wait_for("the follower waits for the bucket", WAIT_MS, |world| world.registration().isr.contains(&C));
    assert_eq!(stray_offsets(&world, C), (0..6).collect());
}

#[test]
fn follower_replaces_the_remote_segment_after_a_short_outage_of_the_bucket() {
    let mut world = with_hole(&BROKERS, &[A, B]);
    upload_hole_without_c(&mut world);

    world.bucket.set_reachable(C, false);
    world.restart(C);
    world.run_for(12_000);
    world.bucket.set_reachable(C, true);
    world.settle();
    drain(&mut world);
    assert_eq!(committed(&mut world).len(), 7);
    assert_eq!(stray_offsets(&world, C), BTreeSet::new());
}

/// Takes the batch at one offset out of a stopped broker's first segment.
fn remove_offset(world: &mut World, broker: NodeId, offset: Offset) {
    world.invariants.corrupt_brokers().insert(broker);
    let segment = &segments(world, broker)[0];
    let remove = |seed| remove_batches(world, broker, segment, &Random::seeded(seed), |other| other == offset);
    assert!((0..1_000).any(remove));
    forget_gaps(world, broker);
}

/// The bucket lacks one of the first six offsets, and the returning `C` lacks another.
fn with_different_holes(in_bucket: Offset, on_c: Offset) -> World {
    let mut world = with_hole(&BROKERS, &[]);
    for (broker, offset) in [(A, in_bucket), (B, in_bucket), (C, on_c)] {
        remove_offset(&mut world, broker, offset);
    }
    upload_hole_without_c(&mut world);
    world.restart(C);
    world
}

#[test]
fn upload_starts_after_a_gap_that_the_bucket_covers() {
    let mut world = with_different_holes(3, 1);
    world.settle();
    drain(&mut world);

    assert_eq!(committed(&mut world).len(), 7);
    let objects = segment_objects(&world);
    let mut uploaded = objects.iter().filter(|(name, _)| name.ends_with(LOG_SUFFIX));
    assert!(uploaded.any(|(_, batches)| base_offsets(batches) == (2..6).collect()));
}

#[test]
fn replacement_never_hides_a_record_of_the_bucket() {
    let mut world = with_different_holes(1, 3);
    world.run_for(15_000);

    assert!(committed(&mut world).contains(&("key".to_owned(), Some("3".to_owned()))));
    assert!(base_offsets(&bytes(&world, C)).contains(&1));
    assert!(is_waiting(&world));
}
