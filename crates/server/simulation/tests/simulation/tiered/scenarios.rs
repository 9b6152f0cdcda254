//! Directed runs on one tiered partition.

use batch::{BatchBuilder, EndTransactionMarker};
use bucket_client::Faults;
use bytes::Bytes;
use remote_storage::remote::{CATALOG_TOPIC, RemoteError};
use replica_manager::partition::Tiered;
use storage::{Origin, SpaceLevel};
use tiering::{LOG_SUFFIX, Owner};
use types::{ErrorCode, NodeId, Offset};
use wire::{DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, fetch_request, list_offsets_request};

use super::{Auditor, TIERED, configure, segment_objects, with_store};
use crate::clients::reader::{self, What};
use crate::clients::{admin, code, is_passing, produce};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use crate::world::World;

const THROTTLED_COPY: &[(&str, &str)] = &[("remote.log.manager.copy.max.bytes.per.second", "1")];

pub(super) fn start(replicas: &[NodeId], configs: &'static [(&str, &str)]) -> World {
    start_with(&[], replicas, configs)
}

pub(super) fn start_with(
    settings: &[(&'static str, &'static str)],
    replicas: &[NodeId],
    configs: &'static [(&str, &str)],
) -> World {
    let mut shape = with_store(shape(1));
    shape.settings.extend(settings);
    shape.settings.extend([
        ("rlmm.config.remote.log.metadata.topic.min.isr", "1"),
        ("transaction.partition.verification.enable", "false"),
        ("vltava.failure.detection.timeout.ms", "0"),
    ]);
    let world = cluster(&shape, replicas, configs);
    world.bucket.set_faults(Faults::latency());
    world
}

/// Returns the base offset.
fn send(world: &mut World, batch: Bytes) -> Offset {
    let (mut client, request) = (world.client("producer"), produce(&(TOPIC.to_owned(), 0), batch, None));
    world.complete(async move {
        loop {
            match client.ask(11, &request).await.map(|it| it.responses[0].partition_responses[0].clone()) {
                Ok(result) if result.error_code == 0 => return result.base_offset,
                Ok(result) => assert!(is_passing(code(result.error_code)), "{result:?}"),
                Err(_) => {}
            }
            client.back_off().await;
        }
    })
}

pub(crate) fn put(world: &mut World, key: &str, value: Option<&str>) {
    let mut builder = BatchBuilder::new(0);
    builder.append(world.clock.now_ms(), Some(key.as_bytes()), value.map(str::as_bytes), &[]);
    send(world, builder.build().unwrap());
}

/// Writes a record of a producer's transaction, or with `Err` its marker.
pub(crate) fn transact(world: &mut World, producer: i64, write: Result<(&str, &str), bool>) {
    let (now_ms, mut builder) = (world.clock.now_ms(), BatchBuilder::new(0).producer(producer, 0, 0).transactional());
    match write {
        Ok((key, value)) => _ = builder.append(now_ms, Some(key.as_bytes()), Some(value.as_bytes()), &[]),
        Err(committed) => {
            builder = BatchBuilder::end_transaction(
                producer,
                0,
                now_ms,
                EndTransactionMarker { committed, coordinator_epoch: 0 },
            )
        }
    }
    let leader = world.registration().leader;
    let (origin, node) =
        (Origin::Coordinator { transaction_version: 1 }, world.executor.enter(world.machine(leader).owner));
    world.replica(leader).unwrap().append_own(None, &builder.build().unwrap(), origin, None).unwrap();
    drop(node);
    world.run_for(50);
}

/// The keys and values that a `read_committed` consumer gets.
pub(crate) fn committed(world: &mut World) -> Vec<(String, Option<String>)> {
    let mut client = world.client("reader");
    let found = world.complete(async move { reader::read_all(&mut client, &(TOPIC.to_owned(), 0), true).await });
    found
        .into_iter()
        .filter_map(|it| if let What::Record { key, value } = it.what { Some((key?, value)) } else { None })
        .collect()
}

/// Waits until no running replica has a record on its disk.
pub(super) fn drain(world: &mut World) {
    let is_drained =
        |world: &World| [A, B, C].iter().filter_map(|&it| world.replica(it)).all(|it| it.log().size() == 0);
    world.wait_for("segments stay on a disk", WAIT_MS, is_drained);
}

/// Writes one segment for each value.
fn write_segments(world: &mut World, values: &[&str]) {
    for value in values {
        put(world, "key", Some(value));
        world.run_for(1_100);
    }
}

/// A cluster whose three records are only in the store.
fn tiered(replicas: &[NodeId]) -> World {
    let mut world = start(replicas, TIERED);
    write_segments(&mut world, &["a", "b", "c"]);
    drain(&mut world);
    world
}

/// Fetches from an offset until an error, an empty response or `end`. Returns the last error code and the bytes.
fn fetch(world: &mut World, offset: Offset, end: Offset) -> (ErrorCode, usize) {
    fetch_in_version(world, 11, offset, end)
}

fn fetch_in_version(world: &mut World, version: i16, mut offset: Offset, end: Offset) -> (ErrorCode, usize) {
    let (mut client, mut bytes) = (world.client("consumer"), 0);
    world.complete(async move {
        loop {
            let partition =
                fetch_request::Partition { fetch_offset: offset, partition_max_bytes: 1 << 20, ..Default::default() };
            let topics =
                vec![fetch_request::Topic { topic: TOPIC.into(), partitions: vec![partition], ..Default::default() }];
            let request = FetchRequest { max_wait_ms: 3_000, min_bytes: 1, topics, ..Default::default() };
            let Ok(response) = client.ask(version, &request).await else { continue };
            let partition = &response.responses[0].partitions[0];
            let records = partition.records.as_ref().and_then(|it| it.as_bytes()).cloned().unwrap_or_default();
            for batch in batch::Batches::new(&records).map(Result::unwrap) {
                assert!(
                    batch.crc_is_valid() && batch.base_offset() == offset,
                    "T4: {batch:?} in place of offset {offset}"
                );
                (offset, bytes) = (batch.next_offset(), bytes + batch.size());
            }
            if records.is_empty() || offset >= end {
                return (code(partition.error_code), bytes);
            }
        }
    })
}

fn list(world: &mut World, timestamp: i64) -> Offset {
    let partitions = vec![list_offsets_request::Partition { timestamp, ..Default::default() }];
    let topics = vec![list_offsets_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    let (mut client, request) =
        (world.client("admin"), ListOffsetsRequest { replica_id: -1, topics, ..Default::default() });
    let response = world.complete(async move { client.ask(11, &request).await }).unwrap();
    assert_eq!(response.topics[0].partitions[0].error_code, 0);
    response.topics[0].partitions[0].offset
}

fn delete_topic(world: &mut World, name: &str) {
    let (mut client, request) = (
        world.client(remote_storage::catalog_topic::ADMIN_CLIENT_ID),
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 5_000, ..Default::default() },
    );
    world.complete(async move { while client.ask(5, &request).await.is_err() {} });
}

fn delete_records(world: &mut World, before: Offset) {
    let node = world.executor.enter(world.machine(A).owner);
    world.replica(A).unwrap().delete_records(before).unwrap();
    drop(node);
    world.run_for(5_000);
}

#[test]
fn remote_records_survive_a_stop_a_kill_and_a_power_cut() {
    let mut world = tiered(&[A]);
    for end in [World::stop, World::kill, World::lose_power] {
        end(&mut world, A);
        world.network.heal();
        world.restart(A);
        world.settle();
        Auditor::default().check(&world);
        assert_eq!(world.values(), ["a", "b", "c"]);
    }
    drain(&mut world);
    assert_eq!([-2, -4, -5, -6, -1].map(|it| list(&mut world, it)), [0, 3, 2, 3, 3]);
}

#[test]
fn local_segments_stay_until_their_copy_has_finished() {
    let mut world = start(&[A, B], TIERED);
    configure(&mut world, None, THROTTLED_COPY);
    write_segments(&mut world, &["a", "b", "c"]);
    world.run_for(6_000);
    Auditor::default().check(&world);
    assert_eq!(list(&mut world, -6), 1, "the quota admits one segment");
}

#[test]
fn full_catalog_keeps_segments_on_the_disk_until_others_expire() {
    let mut shape = with_store(shape(1));
    shape.settings.push(("vltava.store.max.segments", "2"));
    let mut world = cluster(&shape, &[A], TIERED);
    write_segments(&mut world, &["a", "b", "c"]);
    world.run_for(8_000);
    let problem = world.machine(A).node().unwrap().broker().remote.as_ref().unwrap().problem();
    assert!(matches!(problem, Some(RemoteError::TooManySegments(2))), "{problem:?}");
    assert_eq!((segment_objects(&world).len(), world.values().len()), (6, 3));
    delete_records(&mut world, 1);
    drain(&mut world);
    assert_eq!(world.values(), ["b", "c"]);
}

#[test]
fn fetch_below_version_6_gets_an_error_that_it_knows_during_an_outage() {
    let mut world = tiered(&[A, B]);
    world.bucket.set_available(false);
    assert_eq!(fetch_in_version(&mut world, 6, 0, 3), (ErrorCode::KafkaStorageError, 0));
    assert_eq!(fetch_in_version(&mut world, 5, 0, 3), (ErrorCode::NotLeaderOrFollower, 0));
}

#[test]
fn outage_deletes_nothing_and_does_not_stop_a_new_replica() {
    let mut world = tiered(&[A, B]);
    world.bucket.set_available(false);
    write_segments(&mut world, &["d", "e"]);
    configure(&mut world, Some(TOPIC), &[("retention.ms", "2000")]);
    world.run_for(20_000);
    world.machine(A).maintain();
    assert_eq!(fetch(&mut world, 0, 5), (ErrorCode::KafkaStorageError, 0), "T4");
    world.reassign(&[C]);
    assert_eq!([-2, -4].map(|it| list(&mut world, it)), [0, 3]);
    configure(&mut world, Some(TOPIC), &[("retention.ms", "-1")]);
    world.bucket.set_available(true);
    drain(&mut world);
    assert_eq!(world.values(), ["a", "b", "c", "d", "e"]);
}

#[test]
fn full_disks_drain_to_the_bucket_when_it_returns() {
    for (divisor, room) in [(30, SpaceLevel::Scarce), (70, SpaceLevel::Exhausted)] {
        let mut world = tiered(&[A, B, C]);
        configure(&mut world, Some(TOPIC), &[("file.delete.delay.ms", "0")]);
        world.bucket.set_available(false);
        let large = "x".repeat(900_000);
        write_segments(&mut world, &[&large, &large, &large]);

        [A, B, C].into_iter().for_each(|broker| world.leave_free(broker, divisor));
        world.run_for(5_000);
        for broker in [A, B, C] {
            assert!(
                world.machine(broker).node().unwrap().directories.with_metadata().all(|it| it.space_level() == room)
            );
        }

        world.bucket.set_available(true);
        drain(&mut world);
        put(&mut world, "key", Some("again"));
        assert_eq!(world.values(), ["a", "b", "c", &large, &large, &large, "again"]);
    }
}

#[test]
fn new_replica_recognizes_a_duplicate_of_a_remote_batch() {
    let (mut world, mut builder) = (tiered(&[A]), BatchBuilder::new(0).producer(9, 0, 0));
    builder.append(world.clock.now_ms(), None, Some(b"once"), &[]);
    let batch = builder.build().unwrap();
    assert_eq!(send(&mut world, batch.clone()), 3);
    drain(&mut world);
    world.reassign(&[B]);
    world.kill(B);
    world.restart(B);
    assert_eq!(send(&mut world, batch), 3);
    assert_eq!(world.values(), ["a", "b", "c", "once"]);
}

#[test]
fn abort_marker_is_found_in_later_remote_and_local_segments() {
    let mut world = start(&[A], TIERED);
    configure(&mut world, None, THROTTLED_COPY);
    transact(&mut world, 1, Ok(("key", "aborted")));
    write_segments(&mut world, &["a", "b", "c"]);
    assert!(segment_objects(&world).is_empty(), "the transaction is open");
    transact(&mut world, 1, Err(false));
    world.wait_for("no segment leaves the disk", WAIT_MS, |world| world.replica(A).unwrap().local_start() > 0);
    assert_eq!(committed(&mut world).len(), 3);
    configure(&mut world, None, &[("remote.log.manager.copy.max.bytes.per.second", "1000000")]);
    drain(&mut world);
    assert_eq!((committed(&mut world).len(), world.values().len()), (3, 4));
}

#[test]
fn searches_by_time_match_a_scan_after_deleting_records() {
    let (mut world, mut times) = (start(&[A], TIERED), Vec::new());
    for index in 0..8 {
        let mut builder = BatchBuilder::new(0);
        for _ in 0..3 {
            let timestamp = 1_780_000_000_000 - (world.random.next_u64() % 50) as i64;
            builder.append(timestamp, None, Some(&[0; 20_000]), &[]);
            times.push(timestamp);
        }
        send(&mut world, builder.build().unwrap());
        if index % 3 == 2 {
            drain(&mut world);
        }
    }
    for start in [0, 4, 17] {
        for &wanted in &times {
            assert_eq!(list(&mut world, wanted), (start..24).find(|&it| times[it as usize] >= wanted).unwrap_or(-1));
        }
        assert_eq!(Some(list(&mut world, -3)), (start..24).rev().max_by_key(|&it| times[it as usize]));
        delete_records(&mut world, if start == 0 { 4 } else { 17 });
    }
    assert_eq!(fetch(&mut world, 16, 24).0, ErrorCode::OffsetOutOfRange);
    assert!(!segment_objects(&world).keys().any(|name| name.contains("/00000000000000000000-")));
}

#[test]
fn log_start_after_retention_survives_a_kill() {
    let mut world = tiered(&[A]);
    configure(&mut world, Some(TOPIC), &[("retention.bytes", "100")]);
    world.wait_for("no segment expires", WAIT_MS, |world| segment_objects(world).len() == 6);
    world.kill(A);
    world.restart(A);
    assert_eq!(world.values(), ["b", "c"]);
    configure(&mut world, Some(TOPIC), &[("retention.ms", "1000")]);
    world.wait_for("segments do not expire", WAIT_MS, |world| segment_objects(world).is_empty());
    assert_eq!(list(&mut world, -2), 3);
}

#[test]
fn tiering_can_be_made_read_only_switched_off_and_switched_on_again() {
    let mut world = tiered(&[A, B]);
    configure(&mut world, Some(TOPIC), &[("remote.log.copy.disable", "true"), ("local.retention.ms", "-2")]);
    write_segments(&mut world, &["d", "e", "f"]);
    assert_eq!((segment_objects(&world).len(), world.values().len()), (9, 6));
    // The retention keeps the first three records, which no disk has.
    const END: &[(&str, &str)] = &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
    let mut client = world.client("admin");
    assert!(!world.complete(async move { crate::clients::operator::configure(&mut client, Some(TOPIC), END).await }));
    delete_records(&mut world, 3);
    world.run_for(1_000);
    configure(&mut world, Some(TOPIC), END);
    world.wait_for("remote segments stay", WAIT_MS, |world| segment_objects(world).is_empty());
    assert_eq!(world.values(), ["d", "e", "f"]);
    configure(&mut world, Some(TOPIC), &[("remote.log.copy.disable", "false")]);
    configure(&mut world, Some(TOPIC), TIERED);
    drain(&mut world);
    assert_eq!(world.values(), ["d", "e", "f"]);
}

#[test]
fn follower_with_a_later_local_start_keeps_its_log_when_tiering_is_switched_off() {
    let mut world = start(&[A, B], TIERED);
    // As if the leader's segments ended later.
    Tiered::of(&world.replica(A).unwrap()).state().rules.lock().local_retention_ms = -1;
    write_segments(&mut world, &["a", "b", "c"]);
    world.wait_for("the segments stay", WAIT_MS, |world| world.replica(B).unwrap().local_start() == 2);
    configure(&mut world, Some(TOPIC), &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")]);
    world.run_for(1_000);
    put(&mut world, "key", Some("d"));
    world.run_for(10_000);
    assert_eq!(crate::integrity::strays(&world, B), []);
    assert_eq!([A, B].map(|broker| world.replica(broker).unwrap().log_start()), [2; 2]);
}

#[test]
fn topic_that_is_deleted_without_its_leader_leaves_no_objects() {
    let mut world = tiered(&[A]);
    world.stop(A);
    delete_topic(&mut world, TOPIC);
    world.wait_for("the objects stay", WAIT_MS, |world| segment_objects(world).is_empty());
    world.restart(A);
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, TOPIC, 1, TIERED).await });
    write_segments(&mut world, &["new"]);
    drain(&mut world);
    assert_eq!(world.values(), ["new"]);
}

#[test]
fn lost_catalog_is_rebuilt_from_the_store() {
    let mut world = tiered(&[A, B]);
    let id = |world: &World| world.machine(A).node().unwrap().cluster.image().topic_id(CATALOG_TOPIC);
    let before = id(&world);
    delete_topic(&mut world, CATALOG_TOPIC);
    world.run_for(500);
    assert_eq!(world.values(), ["a", "b", "c"], "T4");
    assert_ne!(id(&world), before);
}

#[test]
fn empty_leader_continues_after_the_remote_segments() {
    let mut world = start(&[A, B], TIERED);
    world.stop(B);
    write_segments(&mut world, &["a", "b", "c"]);
    drain(&mut world);
    world.stop(A);
    world.restart(B);
    world.force_elections();
    write_segments(&mut world, &["d"]);
    assert_eq!(world.values(), ["a", "b", "c", "d"], "T6");
}

#[test]
fn unclean_leader_takes_over_a_segment_that_straddles_its_log_end() {
    let mut world = start(&[A, B], &[("remote.storage.enable", "true")]);
    put(&mut world, "key", Some("common"));
    world.stop(B);
    put(&mut world, "key", Some("only on A"));
    configure(&mut world, Some(TOPIC), TIERED);
    drain(&mut world);
    world.stop(A);
    world.invariants.forget_records(TOPIC, 1);
    world.restart(B);
    world.force_elections();
    write_segments(&mut world, &["new"]);
    drain(&mut world);
    let values = world.values();
    assert_eq!(values, ["common", "only on A", "new"]);
    world.restart(A);
    world.reassign(&[A]);
    assert_eq!(world.values(), values);
}

#[test]
fn cluster_stops_writing_when_the_store_is_not_its_own() {
    for is_foreign in [true, false] {
        let mut world = tiered(&[A, B]);
        match is_foreign {
            true => world.bucket.insert(Owner::NAME, Owner::new("another", 1).encode()),
            // What a mistyped URL looks like.
            false => world.bucket.objects().keys().for_each(|name| world.bucket.remove(name)),
        }
        let before = segment_objects(&world);
        world.run_for(1_100);
        write_segments(&mut world, &["d", "e"]);
        delete_records(&mut world, 2);
        assert!(segment_objects(&world) == before && list(&mut world, -4) == 3, "T7");
        let problem = world.machine(A).node().unwrap().broker().remote.as_ref().unwrap().problem();
        assert!(
            matches!(
                (is_foreign, &problem),
                (true, Some(RemoteError::Taken { .. })) | (false, Some(RemoteError::Lost { .. }))
            ),
            "{problem:?}"
        );
    }
}

#[test]
fn corrupt_object_fails_only_its_own_range() {
    let mut world = tiered(&[A]);
    let second = segment_objects(&world).into_iter().filter(|it| it.0.contains("00001-"));
    for (name, intact) in second.collect::<Vec<_>>() {
        // In the log, this is the base offset, which the batch's CRC does not cover.
        let (mut flipped, truncated) = (intact.to_vec(), intact.slice(..intact.len() - 1));
        flipped[7] ^= 1;
        for corrupt in [flipped.into(), truncated] {
            world.bucket.insert(&name, corrupt);
            world.stop(A);
            world.restart(A);
            world.settle();
            world.run_for(1_000);
            let (first, last) = (fetch(&mut world, 0, 3), fetch(&mut world, 2, 3));
            assert_eq!((first.0, last.0, first.1), (ErrorCode::CorruptMessage, ErrorCode::None, last.1), "{name}");
        }
        world.bucket.insert(&name, intact);
    }
    assert_eq!(world.values(), ["a", "b", "c"]);
}

#[test]
fn corrupt_local_segment_is_repaired_before_its_copy() {
    let mut world = start(&[A, B], &[("segment.ms", "1000")]);
    write_segments(&mut world, &["a", "b"]);
    world.invariants.corrupt_brokers().insert(A);
    crate::integrity::flip(&world, A, 0, 68 * 8);
    configure(&mut world, Some(TOPIC), TIERED);
    drain(&mut world);
    assert_eq!(world.values(), ["a", "b"]);
}

#[test]
fn readers_share_downloads_and_keep_to_the_quota() {
    let mut world = start(&[A], &[("remote.storage.enable", "true")]);
    (0..14).for_each(|_| put(&mut world, "key", Some(&"x".repeat(700_000))));
    configure(&mut world, Some(TOPIC), TIERED);
    drain(&mut world);
    let size = segment_objects(&world).iter().find(|it| it.0.ends_with(LOG_SUFFIX)).unwrap().1.len();
    let before = world.bucket.stats().get_bytes;
    let downloaded = |world: &World| (world.bucket.stats().get_bytes - before) as usize;
    fetch(&mut world, 0, 2);
    world.run_for(200);
    assert!(downloaded(&world) >= size, "a sequential reader reads ahead");
    configure(&mut world, None, &[("remote.log.manager.fetch.max.bytes.per.second", "2000000")]);
    let began = world.clock.monotonic();
    assert_eq!(fetch(&mut world, 0, 14), (ErrorCode::None, size));
    assert!((world.clock.monotonic() - began).as_secs() >= 3 && downloaded(&world) < size + 100_000);
}

#[test]
fn segment_without_checksums_never_gives_a_wrong_batch() {
    let mut world = start(&[A], TIERED);
    (0..3).for_each(|_| put(&mut world, "key", Some("value")));
    drain(&mut world);
    let [_, (log_name, log), (name, manifest)] = Vec::from_iter(segment_objects(&world)).try_into().unwrap();
    // As Aiven's plug-in writes it.
    let (plain, _) = std::str::from_utf8(&manifest).unwrap().split_once(r#","vltava""#).unwrap();
    world.bucket.insert(&name, format!("{plain}}}}}").into());
    // The base offset, the length, the magic byte, the last offset delta and the value of each batch.
    for position in (0..3).flat_map(|batch| [0, 7, 8, 11, 16, 26, 72].map(|it| batch * log.len() / 3 + it)) {
        let mut flipped = log.to_vec();
        flipped[position] ^= 1;
        world.bucket.insert(&log_name, flipped.into());
        assert_eq!(fetch(&mut world, 0, 3).0, ErrorCode::CorruptMessage, "byte {position}");
    }
    world.bucket.insert(&log_name, log.clone());
    assert_eq!(fetch(&mut world, 0, 3), (ErrorCode::None, log.len()));
}

#[test]
fn empty_cluster_with_the_same_id_leaves_the_store_alone() {
    let old = tiered(&[A]).bucket.objects();
    let mut world = World::new(&with_store(crate::shape::Shape { seed: 2, ..shape(1) }));
    old.iter().for_each(|(name, bytes)| world.bucket.insert(name, bytes.clone()));
    world.shape.nodes().for_each(|id| world.plan_start(id, 60_000));
    world.settle();
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, TOPIC, 1, TIERED).await });
    world.run_for(30_000);
    assert!(world.bucket.objects() == old, "T7");
    let mut problems = world.nodes().filter_map(|node| node.broker.as_ref()?.remote.as_ref()?.problem());
    assert!(matches!(problems.next(), Some(RemoteError::Reformatted)));
}

#[test]
fn segment_whose_objects_are_lost_is_copied_again_before_it_leaves_the_disk() {
    let mut world = start(&[A, B], &[("remote.storage.enable", "true"), ("segment.ms", "1000")]);
    write_segments(&mut world, &["a", "b", "c"]);
    let names: Vec<String> = segment_objects(&world).into_keys().collect();
    // The indexes of the first segment, and the batches of the second.
    world.bucket.insert(&names[0], Bytes::new());
    world.bucket.remove(&names[4]);
    configure(&mut world, Some(TOPIC), TIERED);
    drain(&mut world);
    assert_eq!(world.values(), ["a", "b", "c"]);
}

#[test]
fn lost_segments_that_nothing_reads_are_copied_again_while_the_disk_has_them() {
    let mut world = start(&[A], &[("remote.storage.enable", "true"), ("segment.ms", "1000")]);
    write_segments(&mut world, &["a", "b", "c"]);
    let names: Vec<String> = segment_objects(&world).into_keys().collect();
    names.iter().for_each(|name| world.bucket.remove(name));
    world.wait_for("the segments stay lost", 150_000, |world| segment_objects(world).len() >= names.len());
    world.wait_for("the condition stays", 15_000, |world| world.conditions(A).is_empty());
}

#[test]
fn lost_segment_that_nothing_reads_is_reported_if_only_the_store_had_it() {
    let mut world = tiered(&[A]);
    world.bucket.remove(segment_objects(&world).keys().next().unwrap());
    world.wait_for("the loss is not reported", 150_000, |world| world.conditions(A) == ["store-object-missing"]);
}

#[test]
fn committed_records_before_a_lost_segment_stay_readable() {
    let mut world = start(&[A], TIERED);
    transact(&mut world, 1, Ok(("key", "committed")));
    transact(&mut world, 1, Err(true));
    transact(&mut world, 2, Ok(("key", "aborted in the gap")));
    world.run_for(1_100);
    transact(&mut world, 2, Err(false));
    drain(&mut world);
    segment_objects(&world).keys().skip(3).for_each(|name| world.bucket.remove(name));
    delete_topic(&mut world, CATALOG_TOPIC);
    world.run_for(4_000);
    let (mut client, place) = (world.client("reader"), (TOPIC.to_owned(), 0));
    let next = world.complete(async move {
        let mut next = 0;
        for _ in 0..20 {
            next = reader::fetch(&mut client, &place, next, true).await.map_or(next, |page| page.next);
            client.back_off().await;
        }
        next
    });
    assert_eq!(next, 2);
}

#[test]
fn failed_log_directory_is_not_reported_as_a_failure_of_the_store() {
    let mut shape = with_store(shape(1));
    shape.broker_settings = vec![("log.dirs", "/first,/second"), ("metadata.log.dir", "/metadata")];
    shape.settings.push(("rlmm.config.remote.log.metadata.topic.min.isr", "1"));
    let configs = &[("remote.storage.enable", "true"), ("local.retention.ms", "10000"), ("segment.ms", "1000")];
    let mut world = cluster(&shape, &[A, B, C], configs);
    world.bucket.set_faults(Faults::latency());
    write_segments(&mut world, &["a", "b", "c"]);

    // Local retention becomes due in the failed directory.
    world.machine(A).simulated.fail_next_on("t-0", runtime::Fault::Io);
    assert_eq!(world.complete(world.send(A, "failed")), Some(ErrorCode::KafkaStorageError));
    world.run_for(120_000);

    let names = world.conditions(A);
    assert!(!names.iter().any(|name| name.starts_with("store-") || name == "tiering-stalled"), "{names:?}");
    assert!(world.machine(A).node().unwrap().broker().remote.as_ref().unwrap().failure().is_none());
}
