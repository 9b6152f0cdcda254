//! Small disks under a steady load, with a store that is fast, slow or absent.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use batch::BatchBuilder;
use bucket_client::Faults;
use runtime::Random;
use storage::SpaceLevel;
use tiering::LOG_SUFFIX;
use types::{ErrorCode, NodeId};

use super::scenarios::{put, start_with};
use super::{Auditor, configure, segment_objects};
use crate::clients::{admin, operator, produce};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS};
use crate::shape::LOG_DIR;
use crate::world::World;

/// Both keep the whole log on the disks, as the backup of all topics does.
const TIERED: &[(&str, &str)] = &[("remote.storage.enable", "true"), ("segment.ms", "1000")];
const BACKED_UP: &[(&str, &str)] = &[
    ("diskless.enable", "true"),
    ("vltava.diskless.direct", "always"),
    ("local.retention.ms", "-2"),
    ("segment.ms", "1000"),
];
/// The active segment grows until the broker rolls it for its space.
const LARGE_SEGMENTS: &[(&str, &str)] = &[("remote.storage.enable", "true")];
/// A follower that catches up would otherwise fetch more at once than eviction keeps free on so small a disk.
const SMALL_FETCHES: &[(&str, &str)] = &[("replica.fetch.max.bytes", "100000")];
const BROKERS: [NodeId; 3] = [A, B, C];
const DISK_BYTES: u64 = 3_000_000;
const VALUE_BYTES: usize = 20_000;
/// The writes that would fill a disk.
const DISK_WRITES: usize = DISK_BYTES as usize / VALUE_BYTES;

struct Load {
    world: World,
    sent: usize,
    acknowledged: Vec<String>,
}

impl Load {
    fn start(configs: &'static [(&str, &str)]) -> Load {
        Load::start_with(&[], configs)
    }

    fn start_with(settings: &[(&'static str, &'static str)], configs: &'static [(&str, &str)]) -> Load {
        // The reserve would be made for the disk's first size.
        let settings = [settings, &[("vltava.disk.reserve.bytes", "0")]].concat();
        let mut world = start_with(&settings, &BROKERS, configs);
        put(&mut world, "key", Some("first"));
        world.run_for(5_000);
        for broker in BROKERS {
            let simulated = &world.machine(broker).simulated;
            let space = simulated.disk().free_space(Path::new(LOG_DIR)).unwrap();
            assert!(space.total - space.available < DISK_BYTES / 3, "{space:?}");
            simulated.set_capacity(DISK_BYTES);
            world.filled.insert(broker);
        }
        Load { world, sent: 0, acknowledged: Vec::new() }
    }

    /// Sends each value once, about four a second. Returns how many were not acknowledged.
    fn write(&mut self, count: usize) -> usize {
        let before = self.acknowledged.len();
        for _ in 0..count {
            self.sent += 1;
            let value = format!("{:0>VALUE_BYTES$}", self.sent);
            let mut builder = BatchBuilder::new(0);
            builder.append(self.world.clock.now_ms(), None, Some(value.as_bytes()), &[]);
            let request = produce(&(TOPIC.to_owned(), 0), builder.build().unwrap(), None);
            let mut client = self.world.client("producer");
            let response = self.world.complete(async move { client.ask(11, &request).await });
            if response.is_ok_and(|it| it.responses[0].partition_responses[0].error_code == ErrorCode::None.code()) {
                self.acknowledged.push(value);
            }
            self.world.run_for(250);
        }
        count - (self.acknowledged.len() - before)
    }

    /// No write may be rejected, and no disk may stop a follower.
    fn write_without_a_stop(&mut self, count: usize) {
        for _ in 0..count {
            assert_eq!(self.write(1), 0, "write {} is rejected", self.sent);
            assert!(!self.is_any_full(), "a disk is full after write {}", self.sent);
        }
    }

    /// Writes segments of one small record each. Their timestamps are those of a quiet partition's last days.
    fn write_tiny_segments(&mut self, topic: &str, count: i64) {
        let mut client = self.world.client("producer");
        let place = (topic.to_owned(), 0);
        let now_ms = self.world.clock.now_ms();
        self.world.complete(async move {
            for age in (1..=count).rev() {
                let mut builder = BatchBuilder::new(0);
                builder.append(now_ms - age * 60_000, None, Some(b"tiny"), &[]);
                let request = produce(&place, builder.build().unwrap(), None);
                let response = client.ask(11, &request).await.unwrap();
                assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            }
        });
    }

    fn fill(&mut self) {
        while self.write(4) < 4 {
            assert!(self.sent < 10 * DISK_WRITES, "the disks do not fill");
        }
    }

    fn is_any_full(&self) -> bool {
        self.world.nodes().any(|node| node.directories.with_metadata().any(|it| it.space_level() >= SpaceLevel::Scarce))
    }

    fn local_starts(&self) -> [i64; 3] {
        BROKERS.map(|broker| self.world.replica(broker).unwrap().local_start())
    }

    fn check_records(&mut self) {
        Auditor::default().check(&self.world);
        let values: BTreeSet<String> = self.world.values().into_iter().collect();
        assert_eq!(self.acknowledged.iter().filter(|it| !values.contains(*it)).count(), 0, "T8: records are lost");
    }
}

#[test]
fn disks_evict_their_oldest_segments_before_a_write_is_rejected() {
    let mut load = Load::start(TIERED);
    assert_eq!(load.write(2 * DISK_WRITES), 0);

    assert_eq!(BROKERS.map(|broker| load.world.conditions(broker)).concat(), [""; 0]);
    for replica in BROKERS.map(|broker| load.world.replica(broker).unwrap()) {
        assert!(replica.local_start() > 0 && replica.log().size() > DISK_BYTES / 2, "{replica} keeps what fits");
    }
    load.check_records();

    // Without its remote segments, the topic would lose records that its retention keeps.
    let mut client = load.world.client("admin");
    let end = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    assert!(!load.world.complete(async move { operator::configure(&mut client, Some(TOPIC), &end).await }));
}

#[test]
fn without_eviction_the_disks_keep_everything_and_fill() {
    let mut load = Load::start(TIERED);
    configure(&mut load.world, None, &[("vltava.disk.eviction.enable", "false")]);
    load.fill();
    assert_eq!(load.local_starts(), [0; 3]);

    configure(&mut load.world, None, &[("vltava.disk.eviction.enable", "true")]);
    put(&mut load.world, "key", Some("again"));
    load.check_records();
}

#[test]
fn without_the_store_only_retention_frees_a_disk() {
    let mut load = Load::start(BACKED_UP);
    load.world.bucket.set_available(false);
    load.fill();
    load.world.run_for(10_000);
    assert!(load.is_any_full() && load.local_starts() == [0; 3]);

    configure(&mut load.world, Some(TOPIC), &[("retention.bytes", "1000000")]);
    put(&mut load.world, "key", Some("again"));
    let leader = load.world.replica(load.world.registration().leader).unwrap();
    assert!((1_000_000..1_500_000).contains(&leader.log().size()), "{}", leader.log().size());

    load.world.bucket.set_available(true);
    load.world.settle();
    let values = load.world.values();
    assert!(load.acknowledged.iter().rev().take(40).all(|it| values.contains(it)));
}

/// A follower with a smaller disk than the others.
fn with_one_small_disk(configs: &'static [(&str, &str)]) -> (Load, NodeId) {
    let mut load = Load::start(configs);
    let leader = load.world.registration().leader;
    let small = BROKERS.into_iter().find(|it| *it != leader).unwrap();
    for broker in BROKERS.into_iter().filter(|it| *it != small) {
        load.world.machine(broker).simulated.set_capacity(10 * DISK_BYTES);
        load.world.filled.remove(&broker);
    }
    (load, small)
}

#[test]
fn tiering_cannot_end_while_only_a_follower_has_evicted_records() {
    let (mut load, small) = with_one_small_disk(TIERED);
    assert_eq!(load.write(DISK_WRITES), 0);
    assert_eq!(load.local_starts().map(|it| it > 0), BROKERS.map(|it| it == small));

    let mut client = load.world.client("admin");
    let end = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    assert!(!load.world.complete(async move { operator::configure(&mut client, Some(TOPIC), &end).await }));
}

#[test]
fn retention_has_segments_to_delete_although_none_has_reached_its_size() {
    let mut load = Load::start(LARGE_SEGMENTS);
    load.world.bucket.set_available(false);
    load.world.run_for(5_000);
    load.fill();

    configure(&mut load.world, Some(TOPIC), &[("retention.bytes", "50000")]);
    put(&mut load.world, "key", Some("again"));
}

#[test]
fn retention_frees_a_full_follower_without_the_store() {
    let (mut load, _) = with_one_small_disk(TIERED);
    load.world.bucket.set_available(false);
    load.write(DISK_WRITES + 20);
    assert!(load.is_any_full());

    configure(&mut load.world, Some(TOPIC), &[("retention.bytes", "1000000")]);
    load.world.wait_for("the follower's disk stays full", 2 * WAIT_MS, |world| {
        world.nodes().all(|node| node.directories.with_metadata().all(|it| it.space_level() < SpaceLevel::Scarce))
    });
}

#[test]
fn follower_that_runs_short_alone_has_its_leader_roll_and_upload() {
    const COPY_LAG: &[(&str, &str)] = &[
        ("remote.storage.enable", "true"),
        ("segment.ms", "1000"),
        ("remote.copy.lag.ms", "-1"),
        ("remote.copy.lag.bytes", "-1"),
    ];
    for configs in [LARGE_SEGMENTS, COPY_LAG] {
        let (mut load, small) = with_one_small_disk(configs);
        load.write_without_a_stop(DISK_WRITES + 20);
        assert_eq!(load.local_starts().map(|it| it > 0), BROKERS.map(|it| it == small));
        load.check_records();
    }
}

#[test]
fn writes_at_four_fifths_of_the_upload_rate_never_stop() {
    let mut load = Load::start(LARGE_SEGMENTS);
    configure(&mut load.world, None, &[("remote.log.manager.copy.max.bytes.per.second", "100000")]);
    load.write_without_a_stop(DISK_WRITES * if types::test_size::is_short() { 4 } else { 18 } / 3);
    load.check_records();
}

#[test]
fn tiny_segments_do_not_delay_the_eviction_of_large_ones() {
    let mut load = Load::start(TIERED);
    load.world.bucket.set_faults(Faults::none());
    let mut client = load.world.client("admin");
    load.world.complete(async move { admin::create(&mut client, "quiet", 1, TIERED).await });
    load.world.settle();
    let count = if types::test_size::is_short() { 200 } else { 2_000 };
    load.write_tiny_segments("quiet", count);
    load.world.wait_for("the tiny segments are not uploaded", 10 * WAIT_MS, |world| {
        world.nodes().filter_map(|node| Some((node.broker.as_ref()?, node.all_partitions()))).all(
            |(broker, replicas)| {
                let mut quiet = replicas.iter().filter(|it| it.topic_name() == "quiet");
                quiet.all(|it| broker.remote.as_ref().unwrap().tiered_end(it) == Some(count - 1))
            },
        )
    });

    load.world.bucket.set_faults(Faults { get_delay: Duration::from_millis(400), ..Faults::latency() });
    load.write_without_a_stop(DISK_WRITES + 20);
    load.check_records();
}

#[test]
fn eviction_waits_at_a_segment_whose_object_is_lost_until_it_is_copied_again() {
    let mut load = Load::start(TIERED);
    load.write_without_a_stop(DISK_WRITES / 2);
    let lost = segment_objects(&load.world).into_keys().filter(|it| it.ends_with(LOG_SUFFIX)).nth(1).unwrap();
    load.world.bucket.remove(lost);

    load.write(DISK_WRITES / 2 + 20);
    put(&mut load.world, "key", Some("again"));
    assert!(load.local_starts().iter().all(|start| *start > 20), "{:?}", load.local_starts());
    load.check_records();
}

#[test]
fn full_disk_advises_deleting_records_only_without_the_store() {
    let full_disk = |load: &Load| {
        let mut conditions = load.world.nodes().flat_map(|node| node.conditions.list().conditions);
        conditions.find(|it| it.name == "full-disk").expect("a disk is full")
    };
    let mut load = Load::start(TIERED);
    configure(&mut load.world, None, &[("remote.log.manager.copy.max.bytes.per.second", "1")]);
    load.fill();
    load.world.run_for(10_000);
    let condition = full_disk(&load);
    assert!(condition.cause.contains("0 B are evictable, 2.7 MiB await their upload"), "{}", condition.cause);
    assert!(condition.remedy.starts_with("the object store works"), "{}", condition.remedy);

    load.world.bucket.set_available(false);
    load.world.run_for(WAIT_MS);
    assert!(full_disk(&load).remedy.contains("retention.bytes"));
}

#[derive(Clone, Copy, Debug)]
enum Disks {
    Equal,
    /// One is small, and the others are up to three times as large. No segment reaches its size or its age.
    Unequal,
}

fn run(seed: u64, disks: Disks) {
    eprintln!("seed {seed}, {disks:?} disks");
    let random = Random::seeded(seed);
    let below = |limit: u64| random.next_u64() % limit;
    let mut load = match (disks, seed.is_multiple_of(2)) {
        (Disks::Equal, true) => Load::start(BACKED_UP),
        (Disks::Equal, false) => Load::start(TIERED),
        (Disks::Unequal, true) => Load::start_with(SMALL_FETCHES, &BACKED_UP[..3]),
        (Disks::Unequal, false) => Load::start_with(SMALL_FETCHES, LARGE_SEGMENTS),
    };
    if let Disks::Unequal = disks {
        let small = BROKERS[below(3) as usize];
        for broker in BROKERS.into_iter().filter(|it| *it != small) {
            load.world.machine(broker).simulated.set_capacity(DISK_BYTES + below(2 * DISK_BYTES));
        }
    }
    for _ in 0..2 {
        load.write(below(DISK_WRITES as u64) as usize);
        let slow = Faults { put_delay: Duration::from_secs(3 + below(10)), ..Faults::latency() };
        match below(3) {
            0 => load.world.bucket.set_faults(slow),
            1 => load.world.bucket.deny_writes(|_, _, _| true),
            _ => load.world.bucket.set_available(false),
        }
        // A slow store may still keep up.
        for _ in 0..2 * DISK_WRITES / 4 {
            if load.write(4) == 4 && load.is_any_full() {
                break;
            }
        }

        let victim = BROKERS[below(3) as usize];
        match below(4) {
            0 => load.world.kill(victim),
            1 => load.world.stop(victim),
            2 => BROKERS.into_iter().for_each(|broker| load.world.kill(broker)),
            _ => {}
        }
        load.world.run_for(below(20_000));
        let stopped: Vec<NodeId> = BROKERS.into_iter().filter(|it| load.world.machine(*it).node().is_none()).collect();
        stopped.into_iter().for_each(|broker| load.world.plan_start(broker, 0));
        load.world.run_for(below(20_000));

        load.world.bucket.set_faults(Faults::latency());
        load.world.bucket.deny_writes(|_, _, _| false);
        load.world.bucket.set_available(true);
        load.world.wait_for("T8: a disk stays full", 2 * WAIT_MS, |world| {
            world.nodes().all(|node| node.directories.with_metadata().all(|it| it.space_level() < SpaceLevel::Scarce))
        });
        put(&mut load.world, "key", Some("again"));
        load.world.settle();
    }
    load.check_records();
}

#[test]
fn writes_resume_without_a_command_when_the_store_returns() {
    (0..if types::test_size::is_short() { 2 } else { 8 }).for_each(|seed| run(seed, Disks::Equal));
}

#[test]
fn writes_resume_on_unequal_disks_too() {
    (1..if types::test_size::is_short() { 2 } else { 9 }).for_each(|seed| run(seed, Disks::Unequal));
}

#[test]
#[ignore = "takes minutes"]
fn writes_resume_without_a_command_for_a_long_time() {
    crate::seeds_for_minutes().for_each(|seed| run(seed, if seed % 4 < 2 { Disks::Equal } else { Disks::Unequal }));
}
