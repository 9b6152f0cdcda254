//! Lost and corrupt objects, and lost disks.

use std::collections::BTreeMap;

use bytes::Bytes;
use remote_storage::wal::Restored;
use runtime::Random;
use tiering::{LOG_SUFFIX, MANIFEST_SUFFIX};

use super::replication::diskless;
use super::{DISKLESS, with_store};
use crate::clients::admin;
use crate::clients::reader::{self, What};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use crate::shape::Shape;
use crate::tiered::scenarios::{committed, put, transact};
use crate::world::World;

fn dry_run(world: &mut World, verify_bytes: Option<u64>) -> Option<Restored> {
    let mut restore = super::restore::dry_run();
    restore.verify_bytes = verify_bytes;
    world.prepare_restore(restore).ok().map(|it| it.0)
}

/// With the same seed, new segments would get the ids of the old ones.
fn restored_with_loss(world: &World) -> World {
    let mut restored = world.restored_as(&Shape { seed: world.shape.seed + 1, ..world.shape.clone() }, "second", true);
    restored.settle();
    restored
}

/// The committed keys for a reader that relies only on the markers, as a mirror does.
fn committed_by_markers(world: &mut World) -> Vec<String> {
    let mut client = world.client("mirror");
    let found = world.complete(async move { reader::read_all(&mut client, &(TOPIC.to_owned(), 0), false).await });
    let (mut next_marker, mut keys) = (BTreeMap::from([(-1, true)]), Vec::new());
    for it in found.into_iter().rev() {
        match it.what {
            What::End { committed } => _ = next_marker.insert(it.producer.0, committed),
            What::Record { key, .. } => keys.extend(key.filter(|_| next_marker[&it.producer.0])),
        }
    }
    keys.reverse();
    keys
}

fn flipped(bytes: &Bytes, position: usize) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[position] ^= 1;
    bytes.into()
}

#[test]
fn restore_rejects_the_loss_of_any_object_that_it_needs() {
    let mut world = diskless(DISKLESS);
    world.commit_for("group", 1);
    for value in ["second", "third"] {
        world.roll(A);
        world.write(A, value);
    }
    world.run_for(20_000);
    world.write(A, "newest");
    let written_ms = world.clock.now_ms();
    world.run_for(1_500);
    [A, B, C].into_iter().for_each(|it| world.bucket.set_reachable(it, false));
    world.bucket.set_faults(Default::default());
    let is_accepted = |world: &mut World| dry_run(world, None).is_some_and(|it| !it.has_loss());
    let (objects, mut wrong) = (world.bucket.objects(), Vec::new());
    let metadata = objects.keys().rfind(|name| name.contains("/metadata/")).unwrap();
    for (name, bytes) in &objects {
        let is_unused = name != metadata && ["/metadata/", "/owner", "/lineage"].iter().any(|it| name.contains(it));
        // A backup does not use the base offset and the leader epoch of its batches.
        let position = bytes.len() - 1 - world.random.next_u64() as usize % bytes.len().min(50);
        for damage in [None, Some(Bytes::new()), Some(flipped(bytes, position))] {
            world.bucket.remove(name);
            damage.iter().for_each(|it| world.bucket.insert(name, it.clone()));
            let is_harmless = is_unused || name.contains("/receipts/") && damage.is_none();
            wrong.extend((is_accepted(&mut world) != is_harmless).then_some((name, damage.map(|it| it.len()))));
        }
        world.bucket.insert(name, bytes.clone());
    }
    assert!(wrong.is_empty(), "{wrong:?}");
    assert_eq!([None, Some(0)].map(|it| dry_run(&mut world, it).unwrap().unverified_segments), [0, 2]);

    let verified_until = |world: &mut World| dry_run(world, None).unwrap().verified_until_ms[&A];
    assert!((written_ms..written_ms + 1_500).contains(&verified_until(&mut world).unwrap()));

    // As earlier releases and Aiven's plug-in write it.
    objects.keys().filter(|name| name.contains("/receipts/")).for_each(|name| world.bucket.remove(name));
    assert_eq!(verified_until(&mut world), None);
    let [(log_name, log), (name, manifest)] =
        [LOG_SUFFIX, MANIFEST_SUFFIX].map(|suffix| objects.iter().find(|it| it.0.ends_with(suffix)).unwrap());
    let (plain, _) = std::str::from_utf8(manifest).unwrap().split_once(r#","vltava""#).unwrap();
    world.bucket.insert(name, format!("{plain}}}}}").into());
    assert_eq!(world.restored().values(), ["first", "second", "third", "newest"]);
    for position in (0..12).chain(16..log.len()) {
        world.bucket.insert(log_name, flipped(log, position));
        assert!(!is_accepted(&mut world), "byte {position}");
    }
}

#[test]
fn receipts_cover_the_last_upload_before_a_leader_change() {
    let (tiered, mut unnoticed) = (&[("remote.storage.enable", "true")][..], Vec::new());
    for (configs, is_killed) in [(tiered, true), (tiered, false), (DISKLESS, true), (DISKLESS, false)] {
        // New marks would also cause a receipt.
        let mut shape = with_store(shape(2));
        shape.settings.retain(|it| it.0 != "vltava.backup.offsets.interval.ms");
        let mut world = cluster(&shape, &[A, C, B], configs);
        world.write(A, "first");
        world.reassign(&[C, A, B]);
        world.run_for(12_000);
        let older = world.bucket.objects();
        world.write(A, "last");
        world.roll(A);
        world.write(A, "active");
        world.run_for(300);
        // The pause before an upload and the store's latency can add up to more than that.
        let is_uploaded =
            |it: &String| !older.contains_key(it) && (it.contains("/wal/") || it.ends_with(MANIFEST_SUFFIX));
        world.wait_for("nothing is uploaded", 6_000, |world| world.bucket.objects().keys().any(is_uploaded));
        if is_killed {
            world.kill(A);
        } else {
            // Only the old leader can write a receipt.
            world.bucket.set_reachable(C, false);
            let mut client = world.client("admin");
            world.complete(async move { admin::elect_preferred_leaders(&mut client).await });
        }
        world.await_leadership(C);
        world.run_for(3_000);
        assert!(!dry_run(&mut world, None).unwrap().has_loss());
        let mut newer = world.bucket.objects();
        newer.retain(|it, _| !older.contains_key(it) && (it.contains("/wal/") || it.ends_with(LOG_SUFFIX)));
        assert!(!newer.is_empty());
        newer.keys().for_each(|it| world.bucket.remove(it));
        unnoticed.extend((!dry_run(&mut world, None).unwrap().has_loss()).then_some((configs, is_killed)));
    }
    assert!(unnoticed.is_empty(), "{unnoticed:?}");
}

/// Transactions of three producers cross four segments, of which the second is lost.
fn pass_a_gap(seed: u64) {
    let mut shape = with_store(shape(1));
    shape.settings.push(("transaction.partition.verification.enable", "false"));
    let (mut world, random) = (cluster(&shape, &[A], &[("remote.storage.enable", "true")]), Random::seeded(seed));
    world.write(A, "first");
    let (mut open, mut required, mut allowed) = (<[Vec<(usize, String)>; 3]>::default(), Vec::new(), Vec::new());
    for step in 0..23 {
        let (segment, producer) = (step / 6, if step < 20 { random.next_u64() as usize % 3 } else { step - 20 });
        // Seed 0 leaves no transaction open at the gap.
        let producer = if seed == 0 && step < 6 { 0 } else { producer };
        if step < 20 && (seed, step) != (0, 5) && (open[producer].is_empty() || random.next_u64() % 5 < 2) {
            let key = step.to_string();
            transact(&mut world, producer as i64, Ok((&key, "value")));
            open[producer].push((segment, key));
        } else {
            let commits = random.next_u64().is_multiple_of(2);
            transact(&mut world, producer as i64, Err(commits));
            for (written, key) in open[producer].drain(..).filter(|it| commits && it.0 != 1) {
                required.extend((written > 1 || !(1..=2).contains(&segment)).then(|| key.clone()));
                allowed.push(key);
            }
        }
        if step % 6 == 5 || step == 22 {
            world.roll(A);
        }
    }
    world.run_for(12_000);
    let objects = world.bucket.objects();
    let (name, bytes) = objects.iter().filter(|it| it.0.contains("000007-")).nth(seed as usize % 3).unwrap();
    if seed.is_multiple_of(2) {
        world.bucket.remove(name)
    } else {
        world.bucket.insert(name, flipped(bytes, 9))
    }
    assert_eq!(dry_run(&mut world, None).unwrap().partitions[0].gaps.first(), Some(&(7..13)));
    let mut restored = restored_with_loss(&world);
    for policy in ["delete", "compact"] {
        restored.alter_topic(TOPIC, &[("cleanup.policy", policy)]);
        restored.run_for(6_000);
        let keys: Vec<String> = committed(&mut restored).into_iter().map(|it| it.0).collect();
        assert!(keys.iter().all(|it| allowed.contains(it)), "seed {seed}: {keys:?} exceeds {allowed:?}");
        assert!(required.iter().all(|it| keys.contains(it)), "seed {seed}: {keys:?} lacks some of {required:?}");
        assert_eq!(committed_by_markers(&mut restored), keys, "seed {seed}");
    }
    assert!(!dry_run(&mut restored, None).unwrap().has_loss());
}

/// Transactions of five producers cross two lost segments of one offset each.
fn pass_small_gaps(seed: u64) {
    let mut shape = with_store(shape(1));
    shape.settings.push(("transaction.partition.verification.enable", "false"));
    let (mut world, random) = (cluster(&shape, &[A], &[("remote.storage.enable", "true")]), Random::seeded(seed));
    let (mut open, mut required, mut allowed) = (<[Vec<usize>; 5]>::default(), Vec::new(), Vec::new());
    let lost = [12, 17];
    for offset in 0..35 {
        let producer = if offset < 30 { random.next_u64() as usize % 5 } else { offset - 30 };
        if offset < 30 && (open[producer].is_empty() || random.next_u64() % 5 < 3) {
            // With seed 0, the first segment has a batch that crosses two chunks.
            let value = "v".repeat(if seed == 0 && offset < 9 { 900_000 } else { 1 });
            transact(&mut world, producer as i64, Ok((&offset.to_string(), &value)));
            open[producer].push(offset);
        } else {
            let commits = !random.next_u64().is_multiple_of(4);
            transact(&mut world, producer as i64, Err(commits));
            for written in open[producer].drain(..).filter(|_| commits) {
                required.extend(lost.iter().all(|it| !(written..=offset).contains(it)).then(|| written.to_string()));
                allowed.push(written.to_string());
            }
        }
        if [8, 11, 12, 16, 17, 34].contains(&offset) {
            world.roll(A);
        }
    }
    world.run_for(12_000);
    let is_lost = |name: &&String| lost.iter().any(|it| name.contains(&format!("/{it:020}-")));
    world.bucket.objects().keys().filter(is_lost).for_each(|it| world.bucket.remove(it));
    let mut restored = restored_with_loss(&world);
    for policy in ["delete", "compact"] {
        restored.alter_topic(TOPIC, &[("cleanup.policy", policy)]);
        restored.run_for(6_000);
        let keys: Vec<String> = committed(&mut restored).into_iter().map(|it| it.0).collect();
        assert!(keys.iter().all(|it| allowed.contains(it)), "seed {seed}: {keys:?} exceeds {allowed:?}");
        assert!(required.iter().all(|it| keys.contains(it)), "seed {seed}: {keys:?} lacks some of {required:?}");
        assert_eq!(committed_by_markers(&mut restored), keys, "seed {seed}");
        assert!(!dry_run(&mut restored, None).unwrap().has_loss());
    }
}

#[test]
fn markers_agree_with_the_transaction_index_around_small_gaps() {
    (0..2).for_each(pass_small_gaps);
}

#[test]
fn consumers_pass_an_accepted_gap_and_get_no_aborted_record() {
    (0..3).for_each(pass_a_gap);
}

/// The lost segment has one marker, and any of four transactions may have ended there.
#[test]
fn consumers_and_compaction_pass_a_gap_with_fewer_offsets_than_transactions() {
    let mut shape = with_store(shape(1));
    shape.settings.push(("transaction.partition.verification.enable", "false"));
    let mut world = cluster(&shape, &[A], &[("remote.storage.enable", "true")]);
    put(&mut world, "plain", Some("value"));
    (0..4).for_each(|it| transact(&mut world, it, Ok(("plain", "undecided"))));
    world.roll(A);
    transact(&mut world, 3, Err(false));
    world.roll(A);
    (0..3).for_each(|it| transact(&mut world, it, Err(true)));
    for (producer, key) in [(0, "0"), (1, "1"), (2, "aborted"), (2, "2"), (3, "3")] {
        transact(&mut world, producer, Ok((key, "value")));
        transact(&mut world, producer, Err(key != "aborted"));
    }
    world.roll(A);
    world.run_for(12_000);
    world.bucket.objects().keys().filter(|it| it.contains("000005-")).for_each(|it| world.bucket.remove(it));
    assert_eq!(committed_by_markers(&mut restored_with_loss(&world)), ["plain", "0", "1", "2", "3"]);

    // Earlier releases wrote the filler, and left the first segment as it was.
    let objects = world.restored_as(&shape, "second", true).bucket.objects();
    objects.into_iter().filter(|it| it.0.contains("000005-")).for_each(|it| world.bucket.insert(&it.0, it.1));
    let mut restored = restored_with_loss(&world);
    assert!(!dry_run(&mut restored, None).unwrap().has_loss());
    // The second read is from the cache, so one response could span all segments.
    for (policy, uncommitted) in [("delete", 10), ("delete", 10), ("compact", 5)] {
        restored.alter_topic(TOPIC, &[("cleanup.policy", policy)]);
        restored.run_for(6_000);
        let expected = ["plain", "0", "1", "2", "3"].map(|key| (key.to_owned(), Some("value".to_owned())));
        assert_eq!((committed(&mut restored), restored.values().len()), (expected.to_vec(), uncommitted));
    }
}

#[test]
fn gap_includes_an_unverified_neighbour_with_corrupt_indexes() {
    let mut world = diskless(&[("remote.storage.enable", "true")]);
    for value in ["lost", "corrupt", "intact", "local"] {
        world.roll(A);
        world.write(A, value);
    }
    world.run_for(12_000);
    for name in world.bucket.objects().keys().filter(|it| it.ends_with(tiering::INDEXES_SUFFIX)) {
        if name.contains("000001-") {
            world.bucket.remove(name);
        } else if name.contains("000002-") {
            world.bucket.insert(name, Bytes::new());
        }
    }
    assert_eq!(dry_run(&mut world, Some(0)).unwrap().partitions[0].gaps.first(), Some(&(1..3)));
}

#[test]
#[ignore = "takes minutes"]
fn consumers_pass_many_accepted_gaps_for_a_long_time() {
    for seed in crate::seeds_for_minutes() {
        pass_a_gap(seed);
        pass_small_gaps(seed);
    }
}

#[test]
fn unclean_election_rebuilds_a_partition_whose_disks_were_all_replaced() {
    for replicas in [&[A][..], &[A, B], &[A, B, C]] {
        let mut world = cluster(&with_store(shape(replicas.len().min(2))), replicas, DISKLESS);
        world.write(A, "tiered");
        world.roll(A);
        world.run_for(12_000);
        world.write(A, "newest");
        replicas.iter().for_each(|it| world.kill(*it));
        if replicas.len() == 3 {
            world.invariants.forget_records(remote_storage::remote::CATALOG_TOPIC, 0);
        }
        replicas.iter().for_each(|it| world.replace_disk(*it, &world.shape.format_of(*it)));
        replicas.iter().for_each(|it| world.restart(*it));
        world.run_for(3_000);
        assert!(!world.registration().has_leader(), "the disks may only be unmounted");
        world.force_elections();
        world.wait_for("no rebuild", WAIT_MS, |it| it.registration().isr.len() == replicas.len());
        world.await_leadership(A);
        world.write(A, "after");
        assert_eq!(world.values(), ["tiered", "newest", "after"], "W1: {replicas:?}");
        world.check_bucket();
    }
}

#[test]
fn new_disk_is_not_elected_while_a_stopped_broker_has_the_log() {
    let mut world = cluster(&with_store(shape(1)), &[A, B], &[("remote.storage.enable", "true")]);
    world.write(A, "untiered");
    world.stop(A);
    world.stop(B);
    world.replace_disk(A, &world.shape.format_of(A));
    world.restart(A);
    world.run_for(3_000);
    world.force_elections();
    world.run_for(1_000);
    world.restart(B);
    assert_eq!(world.values(), ["untiered"]);
}

#[test]
fn old_disk_that_is_mounted_again_does_not_replace_the_records_after_a_rebuild() {
    let mut world = cluster(&with_store(shape(1)), &[A], DISKLESS);
    world.write(A, "common");
    world.alter_topic(TOPIC, &[("vltava.diskless.direct", "always")]);
    world.bucket.set_available(false);
    (0..2).for_each(|_| world.write(A, "only on the old disk"));
    world.stop(A);
    world.bucket.set_available(true);
    let old = world.machine(A).simulated.clone();
    world.replace_disk(A, &world.shape.format_of(A));
    world.invariants.forget_records(TOPIC, 1);
    world.restart(A);
    world.force_elections();
    world.await_leadership(A);
    world.settle();
    world.write(A, "on the new disk");
    world.stop(A);
    world.forget_disk(A);
    world.machines[A as usize - 1].simulated = old;
    world.invariants.corrupt_brokers().insert(A);
    // The broker restarts again before it can read the bucket.
    world.bucket.set_available(false);
    world.restart(A);
    world.wait_for("no election", WAIT_MS, |it| it.registration().leader == A);
    world.run_for(2_000);
    world.stop(A);
    world.bucket.set_available(true);
    world.restart(A);
    assert_eq!(world.values(), ["common", "on the new disk"]);
}

#[test]
fn readers_and_restores_get_the_last_values_at_every_step_of_a_compaction() {
    let mut world = diskless(&[("remote.storage.enable", "true"), ("local.retention.bytes", "1")]);
    for (key, value) in [("kept", Some("old")), ("deleted", Some("old")), ("kept", Some("new")), ("deleted", None)] {
        put(&mut world, key, value);
        world.roll(A);
    }
    world.run_for(12_000);
    let check = |world: &mut World| {
        let last: BTreeMap<_, _> = committed(world).into_iter().collect();
        assert_eq!(last.into_values().flatten().collect::<Vec<_>>(), ["new"]);
    };
    let count = |world: &World| world.bucket.objects().keys().filter(|name| !name.starts_with("vltava/")).count();
    world.alter_topic(TOPIC, &[("cleanup.policy", "compact"), ("delete.retention.ms", "0")]);
    let (mut client, bucket) = (world.client("slow"), world.bucket.clone());
    // Its first fetch is from the old segments, and the others follow their deletion.
    let first = bucket.objects().into_keys().next().unwrap();
    let spanning = world.begin(async move {
        let place = (TOPIC.to_owned(), 0);
        let mut next = 0;
        while next < 5 {
            next = reader::fetch(&mut client, &place, next, true).await.map_or(next, |page| page.next);
            while bucket.objects().contains_key(&first) {
                client.back_off().await;
            }
        }
        next
    });
    while let before @ 4.. = count(&world) {
        assert!((0..WAIT_MS).any(|_| world.run_until(0, |it| count(it) != before)), "the compaction does not end");
        check(&mut world.restored_as(&with_store(Shape { breaks: 0, ..Shape::single(1) }), "second", false));
    }
    assert_eq!(world.finish(&spanning), 5);
    check(&mut world);
}

#[test]
#[ignore = "takes minutes"]
fn outage_of_an_hour_loses_nothing() {
    let configs = &[("diskless.enable", "true"), ("vltava.diskless.direct", "auto"), ("segment.ms", "60000")];
    let (mut world, mut written) = (diskless(configs), vec!["first".to_owned()]);
    world.bucket.set_available(false);
    for minute in 0..60 {
        world.write(A, &minute.to_string());
        written.push(minute.to_string());
        world.run_for(60_000);
    }
    assert_eq!((world.replica(A).unwrap().local_start(), world.registration().isr.len()), (0, 3), "T2");
    world.bucket.set_available(true);
    world.wait_for("tiering does not resume", WAIT_MS, |it| it.replica(A).unwrap().local_start() > 0);
    assert_eq!(world.values(), written);
    assert_eq!(world.restored().values(), written, "W1");
}
