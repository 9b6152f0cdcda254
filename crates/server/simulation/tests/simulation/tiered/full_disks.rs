//! Small disks under a steady load, with a store that is fast, slow or absent.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use batch::BatchBuilder;
use runtime::Random;
use storage::SpaceLevel;
use store::Faults;
use types::{ErrorCode, NodeId};

use super::scenarios::{put, start_with};
use super::{Auditor, configure};
use crate::clients::{operator, produce};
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
        // The reserve would be made for the disk's first size.
        let mut world = start_with(&[("vltava.disk.reserve.bytes", "0")], &BROKERS, configs);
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
    let mut load = Load::start(&[("remote.storage.enable", "true")]);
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

fn run(seed: u64) {
    eprintln!("seed {seed}");
    let random = Random::seeded(seed);
    let below = |limit: u64| random.next_u64() % limit;
    let mut load = Load::start(if seed.is_multiple_of(2) { BACKED_UP } else { TIERED });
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
    (0..if types::test_size::is_short() { 2 } else { 8 }).for_each(run);
}

#[test]
#[ignore = "takes minutes"]
fn writes_resume_without_a_command_for_a_long_time() {
    crate::seeds_for_minutes().for_each(run);
}
