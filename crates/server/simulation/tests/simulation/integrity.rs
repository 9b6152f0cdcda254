//! Directed and seeded runs for copies of truncated records, compaction with absent replicas, and repairs.

pub(super) mod gaps;
pub(super) mod verify;

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use batch::{BatchBuilder, Batches, EndTransactionMarker};
use log_upkeep::compaction;
use runtime::{Open, Random};
use storage::{Origin, Stray, Truncation};
use types::NodeId;

use super::clients::{admin, operator, produce, reader};
use super::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use super::shape::{LOG_DIR, Shape};
use super::world::World;

const ROLLING: &[(&str, &str)] = &[("segment.ms", "100")];
pub(super) const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("delete.retention.ms", "100"),
    ("min.cleanable.dirty.ratio", "0"),
];

pub(super) fn busy_shape() -> Shape {
    let settings = vec![
        ("log.cleaner.backoff.ms", "200"),
        ("log.cleaner.dedupe.buffer.size", "2097152"),
        ("vltava.log.scan.max.pause.ms", "1000"),
        ("vltava.log.padding.writes.per.second", "-1"),
        ("transaction.partition.verification.enable", "false"),
        ("replica.fetch.max.bytes", "100"),
    ];
    Shape { settings, ..shape(1) }
}

fn put_in(world: &mut World, place: (&str, i32), key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(0);
    builder.append(world.clock.now_ms(), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    let request = produce(&(place.0.to_owned(), place.1), builder.build().unwrap(), None);
    let mut client = world.client("producer");
    let response = world.complete(async move {
        // The client may first try a broker that is down.
        loop {
            if let Ok(response) = client.ask(11, &request).await {
                break response;
            }
        }
    });
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
}

pub(super) fn put(world: &mut World, key: &str, value: Option<&str>) {
    put_in(world, (TOPIC, 0), key, value);
}

/// Writes for long enough that compaction removes everything that it may.
pub(super) fn churn(world: &mut World) {
    for _ in 0..8 {
        world.run_for(500);
        put(world, "other", Some("filler"));
    }
}

fn segments_in(world: &World, broker: NodeId, directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let disk = world.machine(broker).simulated.disk();
    let paths = disk.list(directory).unwrap().into_iter().filter(|it| it.name.ends_with(".log"));
    paths.map(|it| directory.join(it.name)).map(|path| (path.clone(), disk.read(&path).unwrap())).collect()
}

pub(super) fn segments(world: &World, broker: NodeId) -> Vec<(PathBuf, Vec<u8>)> {
    segments_in(world, broker, &Path::new(LOG_DIR).join("t-0"))
}

pub(super) fn bytes(world: &World, broker: NodeId) -> Vec<u8> {
    segments(world, broker).into_iter().flat_map(|it| it.1).collect()
}

pub(super) fn contains(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|it| it == text.as_bytes())
}

pub(super) fn strays(world: &World, broker: NodeId) -> Vec<Stray> {
    world.machine(broker).node().unwrap().directories.at(0).unwrap().strays().unwrap()
}

fn awaited(world: &World, broker: NodeId) -> Vec<NodeId> {
    compaction::awaited(&world.machine(broker).node().unwrap().cluster.image(), &world.replica(broker).unwrap())
}

pub(super) fn flip(world: &World, broker: NodeId, segment: usize, bit: usize) {
    let (path, bytes) = segments(world, broker).remove(segment);
    let file = world.machine(broker).simulated.disk().open(&path, Open::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&[bytes[bit / 8] ^ 1 << (bit % 8)])], bit as u64 / 8).unwrap();
    file.sync_data().unwrap();
}

fn is_corrupt(world: &World, broker: NodeId) -> bool {
    world.replica(broker).unwrap().is_damaged()
}

/// A log of four segments with six batches of equal size each. Returns also the bits of a batch.
pub(super) fn filled(shape: &Shape, replicas: &[NodeId]) -> (World, usize) {
    let mut world = cluster(shape, replicas, &[("segment.ms", "2000")]);
    for number in 10..34 {
        put(&mut world, "key", Some(&number.to_string()));
        world.run_for(if number % 6 == 3 { 2_500 } else { 0 });
    }
    replicas.iter().for_each(|broker| world.machine(*broker).maintain());
    assert_eq!(segments(&world, A).len(), 4);
    let bits = bytes(&world, A).len() / 24 * 8;
    (world, bits)
}

#[test]
fn consumer_gets_no_wrong_offset_from_a_segment_that_is_known_to_be_corrupt() {
    // The batch in the second segment, and the bit of its base offset.
    for (batch, bit) in [(0, 18), (2, 59), (5, 18)] {
        let (mut world, bits) = filled(&busy_shape(), &[A]);
        flip(&world, A, 1, batch * bits + bit);
        // With a valid CRC, the broker would restore the header.
        flip(&world, A, 1, (batch + 1) * bits - 1);
        world.wait_for("the scan finds nothing", WAIT_MS, |world| is_corrupt(world, A));
        let mut client = world.client("consumer");
        let offsets = world.complete(async move {
            let (mut offsets, mut next, place) = (Vec::new(), 0, (TOPIC.to_owned(), 0));
            while let Some(page) = reader::fetch(&mut client, &place, next, false).await.filter(|it| it.next > next) {
                offsets.extend(page.found.iter().map(|it| it.offset as usize));
                next = page.next;
            }
            offsets
        });
        assert_eq!(offsets, Vec::from_iter(0..6 + batch));
    }
}

#[test]
fn follower_keeps_truncated_records_also_with_a_stale_high_watermark() {
    // The invariants reject a leader without the committed records, so the test gives the follower such a response.
    for (is_restarted, expected) in [(false, Truncation::Committed), (true, Truncation::AfterOutage)] {
        let settings = vec![("replica.high.watermark.checkpoint.interval.ms", "3600000")];
        let mut world = cluster(&Shape { settings, ..shape(1) }, &[A, B], &[]);
        ["stays", "acknowledged", "last"].into_iter().for_each(|value| world.write(A, value));
        if is_restarted {
            // The election outside the ISR could have chosen an older state.
            [1, A, B].into_iter().for_each(|node| world.kill(node));
            [1, A].into_iter().for_each(|node| world.restart(node));
            world.wait_for("no election", WAIT_MS, |world| world.replica(A).is_some_and(|it| it.is_leader()));
            world.network.cut(B, A, std::time::Duration::from_millis(WAIT_MS));
            world.restart(B);
        }
        let (replica, node) = (world.replica(B).unwrap(), world.machine(B).node().unwrap());
        let entered = world.executor.enter(world.machine(B).owner);
        let common = (replica.log().latest_epoch().unwrap(), 1);
        replica.truncate_diverging(replica.leader_epoch(), node.directories.at(0).unwrap(), common).unwrap();
        drop((replica, entered));
        world.lose_power(B);
        world.network.heal();
        world.restart(B);
        let [copy] = &strays(&world, B)[..] else { panic!("the truncated records have no copy") };
        let kept = segments_in(&world, B, &copy.path).remove(0).1;
        assert_eq!(copy.truncation, Some(expected));
        assert!(contains(&kept, "acknowledged") && contains(&kept, "last") && !contains(&kept, "stays"));
    }
}

#[test]
fn follower_that_truncates_into_its_compacted_range_starts_again() {
    let mut world = cluster(&busy_shape(), &[A, B], COMPACTED);
    put(&mut world, "kept", Some("value"));
    churn(&mut world);
    world.stop(B);
    world.network.cut(B, A, std::time::Duration::from_millis(WAIT_MS));
    world.restart(B);
    let (replica, node) = (world.replica(B).unwrap(), world.machine(B).node().unwrap());
    let (common, _node) = ((replica.log().latest_epoch().unwrap(), 2), world.executor.enter(world.machine(B).owner));
    replica.truncate_diverging(replica.leader_epoch(), node.directories.at(0).unwrap(), common).unwrap();
    assert_eq!((replica.log_end(), strays(&world, B).len()), (0, 2));
}

#[test]
fn replicas_agree_on_every_key_after_seeded_absences() {
    for seed in types::test_size::seeds(0..3) {
        let (mut world, random) =
            (cluster(&Shape { seed, ..busy_shape() }, &[A, B, C], COMPACTED), Random::seeded(seed));
        let (keys, mut present) = (["key-a", "key-b", "key-c"], [false; 3]);
        for _ in 0..3 {
            let absent = [A, B, C][random.next_u64() as usize % 3];
            world.stop(absent);
            world.run_for(500);
            for _ in 0..3 {
                let index = random.next_u64() as usize % 3;
                present[index] ^= true;
                put(&mut world, keys[index], present[index].then_some("value"));
            }
            churn(&mut world);
            world.restart(absent);
            world.settle();
        }
        churn(&mut world);
        for broker in [A, B, C] {
            assert_eq!(keys.map(|key| contains(&bytes(&world, broker), key)), present, "seed {seed}, broker {broker}");
            assert_eq!(strays(&world, broker), [], "seed {seed}");
        }
    }
}

#[test]
fn many_truncations_rewrite_the_recovery_points_once() {
    let mut world = cluster(&shape(1), &[A, B, C], &[]);
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, "many", 12, &[]).await });
    world.settle();
    (0..12).for_each(|number| put_in(&mut world, ("many", number), "key", Some("value")));
    let (machine, node) = (world.machine(B), world.machine(B).node().unwrap());
    machine.maintain();
    let (directory, _node) = (node.directories.at(0).unwrap(), world.executor.enter(machine.owner));
    let lines = || {
        let content = machine.simulated.disk().read(&Path::new(LOG_DIR).join("recovery-point-offset-checkpoint"));
        String::from_utf8(content.unwrap())
            .unwrap()
            .lines()
            .filter(|it| it.starts_with("many") && it.ends_with(" 1"))
            .count()
    };
    let mut followed = node.broker().partitions.topic("many").unwrap().partitions();
    followed.retain(|it| !it.is_leader());
    followed.iter().for_each(|it| it.truncate_diverging(it.leader_epoch(), directory, (0, 0)).unwrap());
    assert_eq!(lines(), 12);
    followed[0]
        .append_fetched(followed[0].leader_epoch(), directory, &Default::default(), &Default::default())
        .unwrap();
    assert_eq!(lines(), 12 - followed.len(), "the first append lowers all of them");
}

#[test]
fn tombstone_stays_for_an_absent_replica_across_elections_and_restarts() {
    let mut world = cluster(&busy_shape(), &[A, B, C], COMPACTED);
    put(&mut world, "doomed", Some("old-value"));
    world.stop(C);
    put(&mut world, "doomed", None);
    churn(&mut world);
    world.stop(A);
    world.restart(A);
    churn(&mut world);
    for broker in [A, B] {
        let log = bytes(&world, broker);
        assert!(contains(&log, "doomed") && !contains(&log, "old-value"), "broker {broker}");
        assert_eq!(awaited(&world, broker), [C]);
    }
    world.restart(C);
    world.settle();
    assert_eq!(awaited(&world, A), [0; 0]);
    churn(&mut world);
    for broker in [A, B, C] {
        assert!(!contains(&bytes(&world, broker), "doomed") && strays(&world, broker).is_empty(), "broker {broker}");
    }
}

#[test]
fn replica_that_responds_again_is_not_reported_until_the_next_compaction() {
    let mut world = cluster(&busy_shape(), &[A, B, C], COMPACTED);
    // Both followers stay in the ISR.
    world.network.cut(B, C, std::time::Duration::from_secs(3_600));
    put(&mut world, "doomed", None);
    for _ in 0..3 {
        churn(&mut world);
    }
    world.run_for(20_000);
    assert_eq!(awaited(&world, B), [C]);

    world.network.heal();
    world.wait_for("broker B still waits for C", WAIT_MS, |world| awaited(world, B).is_empty());
}

#[test]
fn transaction_marker_stays_for_an_absent_replica() {
    let append = |world: &mut World, builder: BatchBuilder| {
        let (origin, node) =
            (Origin::Coordinator { transaction_version: 1 }, world.executor.enter(world.machine(A).owner));
        world.replica(A).unwrap().append_own(None, &builder.build().unwrap(), origin, None).unwrap();
        drop(node);
        world.run_for(500);
    };
    let has_marker = |world: &World, broker| {
        Batches::new(&bytes(world, broker)).map(Result::unwrap).any(|it| it.is_control() && it.count() > 0)
    };
    for committed in [false, true] {
        let mut world = cluster(&busy_shape(), &[A, B, C], COMPACTED);
        let (mut builder, now_ms) = (BatchBuilder::new(0).producer(7, 0, 0).transactional(), world.clock.now_ms());
        builder.append(now_ms, Some(b"other"), Some(b"in-transaction"), &[]);
        append(&mut world, builder);
        world.stop(C);
        append(
            &mut world,
            BatchBuilder::end_transaction(7, 1, now_ms, EndTransactionMarker { committed, coordinator_epoch: 0 }),
        );
        churn(&mut world);
        assert!(has_marker(&world, A) && has_marker(&world, B));
        world.restart(C);
        world.settle();
        churn(&mut world);
        assert!(world.replica(C).unwrap().log().last_stable_offset() > 1, "the transaction is still open");
        assert!([A, B, C].iter().all(|broker| !has_marker(&world, *broker)) && strays(&world, C).is_empty());
    }
}

#[test]
fn replica_that_is_restored_from_before_a_purged_tombstone_is_fetched_again() {
    let mut world = cluster(&busy_shape(), &[A, B, C], COMPACTED);
    put(&mut world, "doomed", Some("old-value"));
    world.stop(C);
    let (disk, directory) = (world.machine(C).simulated.disk(), Path::new(LOG_DIR).join("t-0"));
    let paths = disk.list(&directory).unwrap().into_iter().map(|it| directory.join(it.name));
    let backup: Vec<_> = paths.map(|path| (disk.read(&path).unwrap(), path)).collect();
    world.restart(C);
    put(&mut world, "doomed", None);
    churn(&mut world);
    assert!(!contains(&bytes(&world, A), "doomed"));
    for broker in [A, B] {
        world.stop(broker);
        world.restart(broker);
        world.settle();
    }
    world.stop(C);
    disk.remove_dir_all(&directory).unwrap();
    disk.create_dir_all(&directory).unwrap();
    backup.iter().for_each(|(content, path)| disk.write_durably(path, content).unwrap());
    world.restart(C);
    world.settle();
    assert!(!contains(&bytes(&world, C), "old-value"), "the deleted key has returned");
    assert!(contains(&segments_in(&world, C, &strays(&world, C)[0].path)[0].1, "old-value"));
}

#[test]
fn new_replica_starts_again_if_its_next_leader_has_purged_more() {
    let mut world = cluster(&busy_shape(), &[A, B], COMPACTED);
    // Only the follower compacts.
    let log = world.replica(A).unwrap().log().clone();
    let mut client = world.client("operator");
    world.complete(async move {
        operator::configure(&mut client, None, &[("follower.replication.throttled.rate", "100")]).await;
        operator::configure(&mut client, Some(TOPIC), &[("follower.replication.throttled.replicas", "*")]).await;
    });
    world.settle();
    log.update_options(storage::LogOptions { min_cleanable_dirty_ratio: 1.0, ..(*log.options()).clone() }.into());
    drop(log);
    put(&mut world, "doomed", Some("old-value"));
    (0..20).for_each(|_| put(&mut world, "other", Some("filler")));
    put(&mut world, "doomed", None);
    churn(&mut world);
    assert!(!contains(&bytes(&world, B), "doomed"));
    let mut client = world.client("admin");
    world.complete(async move { admin::reassign(&mut client, &(TOPIC.to_owned(), 0), vec![A, B, C]).await });
    world.wait_for("the copy does not start", WAIT_MS, |world| world.replica(C).is_some_and(|it| it.log_end() > 0));
    world.stop(C);
    assert!(contains(&bytes(&world, C), "old-value"));
    world.stop(A);
    world.restart(C);
    world.wait_for("the copy does not end", WAIT_MS, |world| world.registration().isr.contains(&C));
    assert!(!contains(&bytes(&world, C), "old-value"), "the deleted key has returned");
    assert_eq!(strays(&world, C).iter().map(|it| it.truncation).collect::<Vec<_>>(), [Some(Truncation::Refetched)]);
}

#[test]
fn replicas_that_are_all_corrupt_repair_each_other() {
    for replicas in [&[A, B][..], &[A, B, C]] {
        let (mut world, bits) = filled(&busy_shape(), replicas);
        let (intact, epoch) = (bytes(&world, A), world.registration().leader_epoch);
        for seed in types::test_size::seeds(0..12) {
            let random = Random::seeded(seed);
            let below = |limit: usize| random.next_u64() as usize % limit;
            for (index, broker) in replicas.iter().enumerate() {
                let bit = if below(2) == 0 { below(17 * 8) } else { below(bits) };
                flip(&world, *broker, below(3), (2 * index + seed as usize) % 6 * bits + bit);
            }
            world.wait_for(&format!("seed {seed}: a replica stays corrupt"), WAIT_MS, |world| {
                replicas.iter().all(|it| bytes(world, *it) == intact && !is_corrupt(world, *it))
            });
        }
        assert_eq!(world.registration().leader_epoch, epoch);
        assert!(replicas.iter().all(|broker| strays(&world, *broker).is_empty()));
    }
}

#[test]
fn corruption_without_an_intact_copy_is_reported_and_nothing_is_discarded() {
    for replicas in [&[A][..], &[A, B]] {
        let (mut world, bits) = filled(&busy_shape(), replicas);
        replicas.iter().for_each(|broker| flip(&world, *broker, 1, 3 * bits - 20));
        let before = bytes(&world, A);
        world.run_for(20_000);
        for &broker in replicas {
            assert!(is_corrupt(&world, broker) && bytes(&world, broker) == before && strays(&world, broker).is_empty());
        }
        assert_eq!(world.registration().isr.len(), replicas.len());
    }
}

#[test]
fn removed_segment_is_restored_from_another_replica() {
    let (mut world, _) = filled(&busy_shape(), &[A, B]);
    world.kill(B);
    world.machine(B).simulated.disk().remove_file(&segments(&world, B)[1].0).unwrap();
    world.restart(B);
    world.settle();
    world.wait_for("the gap stays", WAIT_MS, |world| bytes(world, B) == bytes(world, A));
}

#[test]
fn corrupt_replica_that_compacted_differently_is_fetched_again() {
    let mut world = cluster(&busy_shape(), &[A, B], COMPACTED);
    let log = world.replica(A).unwrap().log().clone();
    log.update_options(storage::LogOptions { min_cleanable_dirty_ratio: 1.0, ..(*log.options()).clone() }.into());
    put(&mut world, "doomed", Some("old-value"));
    world.run_for(500);
    put(&mut world, "doomed", None);
    churn(&mut world);
    // The other replica no longer has the tombstone, so a patch would bring the value back.
    flip(&world, A, 1, 65 * 8);
    world.wait_for("the replica is not replaced", WAIT_MS, |world| !strays(world, A).is_empty());
    world.run_for(5_000);
    world.settle();
    assert!(!contains(&bytes(&world, A), "old-value") && !is_corrupt(&world, A));
}

#[test]
fn scan_keeps_to_its_rate_and_continues_after_restarts() {
    let settings = vec![("vltava.log.scan.bytes.per.second", "10000")];
    let mut world = cluster(&Shape { settings, ..shape(1) }, &[A], ROLLING);
    for _ in 0..25 {
        put(&mut world, "key", Some(&"x".repeat(20_000)));
        world.run_for(110);
    }
    flip(&world, A, 23, 8_000);
    let mut runs = 0;
    while !is_corrupt(&world, A) {
        runs += 1;
        assert!(runs < 8, "the scan makes no progress");
        world.stop(A);
        world.restart(A);
        world.run_for(20_000);
        let counts = &world.machine(A).node().unwrap().broker().scrubber.counts;
        assert!(counts.scanned_bytes.load(Ordering::Relaxed) <= 200_000);
    }
    assert!(runs >= 3);
    world.stop(A);
    world.restart(A);
    world.wait_for("a restart hides the corruption", 1_000, |world| is_corrupt(world, A));
}
