//! Compaction of remote segments against a map of the last committed values.

use std::collections::BTreeMap;
use std::sync::Arc;

use bucket_client::Faults;
use replica_manager::partition::Tiered;
use runtime::Random;
use tiering::{Event, RemoteSegment};
use types::{NO_EPOCH, Uuid};

use super::scenarios::{committed, drain, put, start, transact};
use super::{Auditor, TIERED, configure, segment_objects};
use crate::clients::operator;
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS};
use crate::world::World;

const COMPACTED: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("min.cleanable.dirty.ratio", "0"),
    ("delete.retention.ms", "1"),
    ("segment.ms", "1000"),
];

/// Writes for long enough that compaction removes everything that it may.
fn churn(world: &mut World) {
    for _ in 0..4 {
        put(world, "churn", Some("churn"));
        drain(world);
        world.run_for(2_000);
    }
}

#[test]
fn last_committed_values_survive_pauses_and_kills_of_the_cleaner() {
    for seed in 0..if types::test_size::is_short() { 1 } else { 3 } {
        let (mut world, mut auditor, random) = (start(&[A, B, C], COMPACTED), Auditor::default(), Random::seeded(seed));
        let (below, mut model) =
            (|limit: u64| random.next_u64() % limit, BTreeMap::from([("churn".to_owned(), Some("churn".to_owned()))]));
        world.bucket.set_faults(Faults::all());
        for step in 0..if types::test_size::is_short() { 25 } else { 50 } {
            // By then the replicas have compacted their disks, each in its own way.
            if step == 15 {
                configure(&mut world, Some(TOPIC), TIERED);
            }
            let (key, value, leader) =
                (format!("key-{}", below(8)), format!("value-{step}"), world.registration().leader);
            match below(12) {
                0 => {
                    world.kill(leader);
                    world.restart(leader);
                }
                1 => {
                    let owner = world.machine(leader).owner;
                    world.executor.pause(owner);
                    world.run_for(12_000);
                    world.executor.resume(owner);
                }
                kind @ (2..=4) => {
                    transact(&mut world, step, Ok((&key, &value)));
                    world.run_for(below(2_000));
                    transact(&mut world, step, Err(kind == 2));
                    model.extend((kind == 2).then_some((key, Some(value))));
                }
                kind => {
                    put(&mut world, &key, (kind > 7).then_some(&value));
                    model.insert(key, (kind > 7).then_some(value));
                }
            }
            world.run_for(below(1_200));
            world.settle();
            auditor.check(&world);
        }
        world.bucket.set_faults(Faults::latency());
        churn(&mut world);
        world.wait_for("replaced segments stay", WAIT_MS, |world| {
            segment_objects(world).keys().filter(|it| it.ends_with("manifest")).count() == 1
        });
        let mut found = committed(&mut world);
        found.sort();
        assert_eq!(found, model.into_iter().filter(|it| it.1.is_some()).collect::<Vec<_>>(), "seed {seed}");
    }
}

#[test]
fn tombstone_stays_while_an_older_segment_may_be_in_the_store() {
    let mut world = start(&[A], COMPACTED);
    configure(&mut world, Some(TOPIC), TIERED);
    put(&mut world, "key", Some("value"));
    put(&mut world, "key", None);
    // The copy of a deposed leader, which reaches further than the finished segments.
    let epochs = Box::new([(world.registration().leader_epoch, 0)]);
    let segment =
        Arc::new(RemoteSegment { id: Uuid::from_bytes([9; 16]), end: 100, epochs, ..RemoteSegment::default() });
    for (event, has_tombstone) in [(Event::CopyStarted, true), (Event::DeleteStarted, false)] {
        let remote = world.machine(A).node().unwrap().broker().remote.clone().unwrap();
        let (id, events) = (Tiered::of(&world.replica(A).unwrap()).id(), [(segment.clone(), event)]);
        let node = world.executor.enter(world.machine(A).owner);
        tasks::spawn(async move {
            while remote.record(&id, NO_EPOCH, &events).await.is_err() {
                tasks::sleep(tasks::millis(10)).await
            }
        });
        drop(node);
        churn(&mut world);
        let values: Vec<_> = committed(&mut world).into_iter().filter(|it| it.0 == "key").map(|it| it.1).collect();
        assert_eq!(values, Vec::from_iter(has_tombstone.then_some(None)), "T5");
    }
}

#[test]
fn record_replaces_no_other_before_its_commit_marker_is_in_the_store() {
    let mut world = start(&[A], COMPACTED);
    configure(&mut world, Some(TOPIC), &[("remote.storage.enable", "true")]);
    put(&mut world, "key", Some("old"));
    transact(&mut world, 1, Ok(("key", "new")));
    world.run_for(1_100);
    transact(&mut world, 1, Err(true));
    world.run_for(8_000);
    let objects = segment_objects(&world);
    assert!(objects.len() == 3 && objects.values().any(|it| it.windows(3).any(|it| it == b"old")));
    configure(&mut world, Some(TOPIC), TIERED);
    world.run_for(8_000);
    assert_eq!(world.values(), ["new"]);
}

const UNLIMITED: &[(&str, &str)] = &[("retention.ms", "-1"), ("local.retention.ms", "-1")];
const CLASSIC: &[(&str, &str)] = &[("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];

/// Writes a value, a deleted key and an aborted record, and then for long enough that they are compacted.
fn write_keys(world: &mut World, producer: i64) {
    put(world, "kept", Some("value"));
    put(world, "deleted", Some("value"));
    transact(world, producer, Ok(("kept", "aborted")));
    world.run_for(1_100);
    transact(world, producer, Err(false));
    put(world, "deleted", None);
    keep_busy(world);
}

fn keep_busy(world: &mut World) {
    for _ in 0..5 {
        world.run_for(2_100);
        put(world, "busy", Some("value"));
    }
}

fn check_keys(world: &mut World) {
    let mut last: BTreeMap<_, _> = committed(world).into_iter().collect();
    last.retain(|_, value| value.is_some());
    assert_eq!(Vec::from_iter(last), ["busy", "kept"].map(|key| (key.to_owned(), Some("value".to_owned()))));
}

#[test]
fn compacted_topic_keeps_its_local_retention_and_is_compacted_on_the_disks() {
    let mut world = start(&[A, B], COMPACTED);
    configure(&mut world, Some(TOPIC), &[("remote.storage.enable", "true")]);
    write_keys(&mut world, 1);
    assert!(!segment_objects(&world).is_empty());
    world.bucket.set_available(false);
    world.machine(A).maintain();
    check_keys(&mut world);
    assert!(world.values().len() < 8, "{:?}", world.values());
    // The disk has lost tombstones that the store may still need.
    world.bucket.set_available(true);
    configure(&mut world, Some(TOPIC), TIERED);
    while world.replica(A).unwrap().log().size() > 0 {
        check_keys(&mut world);
        world.run_for(200);
    }
    check_keys(&mut world);
}

#[test]
fn compacted_topic_becomes_classic_only_after_its_keys_are_downloaded() {
    let mut world = start(&[A, B], COMPACTED);
    configure(&mut world, Some(TOPIC), TIERED);
    write_keys(&mut world, 1);
    // These stay uncompacted in the store.
    configure(&mut world, Some(TOPIC), &[("min.cleanable.dirty.ratio", "1")]);
    write_keys(&mut world, 2);
    drain(&mut world);
    let mut client = world.client("admin");
    assert!(!world.complete(async move { operator::configure(&mut client, Some(TOPIC), CLASSIC).await }));

    configure(&mut world, Some(TOPIC), UNLIMITED);
    let is_whole = |it: &World| [A, B].iter().all(|id| it.replica(*id).is_some_and(|it| it.local_start() == 0));
    world.wait_for("no download", WAIT_MS, is_whole);
    world.lose_power(B);
    world.network.heal();
    world.restart(B);
    world.settle();
    configure(&mut world, Some(TOPIC), CLASSIC);
    world.wait_for("remote segments stay", WAIT_MS, |world| segment_objects(world).is_empty());
    check_keys(&mut world);
    configure(&mut world, Some(TOPIC), COMPACTED);
    keep_busy(&mut world);
    world.stop(A);
    check_keys(&mut world);
    assert_eq!(crate::integrity::strays(&world, B), []);
}

#[test]
fn compacted_topic_stays_tiered_while_its_local_retention_can_delete_keys() {
    let mut world = start(&[A, B], COMPACTED);
    configure(&mut world, Some(TOPIC), &[("remote.storage.enable", "true"), ("local.retention.ms", "600000")]);
    write_keys(&mut world, 1);
    assert!([A, B].iter().all(|id| !world.replica(*id).unwrap().log().has_remote_only_records()));
    let mut client = world.client("admin");
    assert!(!world.complete(async move { operator::configure(&mut client, Some(TOPIC), CLASSIC).await }));
    configure(&mut world, Some(TOPIC), UNLIMITED);
    configure(&mut world, Some(TOPIC), CLASSIC);
    world.wait_for("remote segments stay", WAIT_MS, |world| segment_objects(world).is_empty());
    check_keys(&mut world);
}

#[test]
fn compacted_topic_stays_tiered_while_a_follower_in_the_isr_lacks_keys() {
    let mut world = start(&[A, B], COMPACTED);
    configure(&mut world, Some(TOPIC), TIERED);
    write_keys(&mut world, 1);
    drain(&mut world);
    let local_start = |world: &World, id| world.replica(id).unwrap().local_start();
    world.wait_for("the follower keeps its segments", WAIT_MS, |it| local_start(it, B) > 0);
    world.bucket.set_reachable(B, false);
    configure(&mut world, Some(TOPIC), UNLIMITED);
    world.wait_for("no download", WAIT_MS, |it| local_start(it, A) == 0);
    // Each attempt may reach another broker.
    for _ in 0..4 {
        let mut client = world.client("admin");
        assert!(!world.complete(async move { operator::configure(&mut client, Some(TOPIC), CLASSIC).await }));
    }
    assert_eq!(world.registration().isr.len(), 2);

    world.bucket.set_reachable(B, true);
    configure(&mut world, Some(TOPIC), CLASSIC);
    world.kill(A);
    world.wait_for("remote segments stay", WAIT_MS, |world| segment_objects(world).is_empty());
    check_keys(&mut world);
}
