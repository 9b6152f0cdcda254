//! Directed and seeded runs for gaps between offsets: flipped header bits, holes from a version that did not record its
//! gaps, and the gaps of compaction.

use std::io::IoSlice;
use std::path::Path;
use std::sync::atomic::Ordering;

use replica_manager::partition::gaps;
use runtime::{Open, Random};
use types::{NodeId, Offset};
use wire::fetch_response;

use super::{COMPACTED, busy_shape, bytes, churn, filled, flip, is_corrupt, put, segments, strays};
use crate::clients::{operator, produce, reader};
use crate::damage::Damage;
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, batch, cluster};
use crate::shape::{LOG_DIR, Shape};
use crate::world::World;

fn without_scan() -> Shape {
    let mut shape = busy_shape();
    shape.settings.push(("vltava.log.scan.bytes.per.second", "0"));
    shape
}

/// The offsets that a consumer gets before the end of the log or an error.
fn consume(world: &mut World) -> Vec<Offset> {
    let mut client = world.client("consumer");
    world.complete(async move {
        let (mut offsets, mut next, place) = (Vec::new(), 0, (TOPIC.to_owned(), 0));
        while let Some(page) = reader::fetch(&mut client, &place, next, false).await.filter(|it| it.next > next) {
            offsets.extend(page.found.iter().map(|it| it.offset));
            next = page.next;
        }
        offsets
    })
}

fn repairs(world: &World, broker: NodeId) -> u64 {
    world.machine(broker).node().unwrap().broker().scrubber.counts.repaired_segments.load(Ordering::Relaxed)
}

/// Leaves a stopped broker's log as a version without recorded gaps would.
pub(crate) fn forget_gaps(world: &World, broker: NodeId) {
    let (disk, directory) = (world.machine(broker).simulated.disk(), Path::new(LOG_DIR).join("t-0"));
    for marker in disk.list(&directory).unwrap().iter().filter(|entry| entry.name.starts_with("vltava-gaps-")) {
        disk.remove_file(&directory.join(&marker.name)).unwrap();
    }
}

/// Gives a stopped broker's log the hole that such a version copied from a flipped base offset: the second batch of
/// the last segment has the offset of the fourth, and takes the place of all three.
fn make_hole(world: &mut World, broker: NodeId, size: usize) {
    world.invariants.corrupt_brokers().insert(broker);
    forget_gaps(world, broker);
    let ((path, mut content), disk) = (segments(world, broker).remove(3), world.machine(broker).simulated.disk());
    content.drain(2 * size..4 * size);
    batch::set_base_offset(&mut content[size..], 21);
    let file = disk.open(&path, Open::ReadWrite).unwrap();
    file.write_all_at(&[IoSlice::new(&content)], 0).unwrap();
    file.set_len(content.len() as u64).unwrap();
}

#[test]
fn follower_of_a_compacted_topic_copies_no_hole_above_the_high_watermark() {
    let mut world = cluster(&busy_shape(), &[A, B], &[("cleanup.policy", "compact"), ("min.insync.replicas", "2")]);
    world.stop(B);
    // The tail cache does not keep a batch of this size.
    let mut builder = batch::BatchBuilder::new(0);
    builder.append(world.clock.now_ms(), Some(b"key"), Some(&[7; 20_000]), &[]);
    let request = produce(&(TOPIC.to_owned(), 0), builder.build().unwrap(), None);
    let mut client = world.client("producer");
    world.complete(async move {
        while client.ask(11, &wire::ProduceRequest { acks: 1, ..request.clone() }).await.is_err() {}
    });
    assert_eq!(world.replica(A).unwrap().log_end(), 1);
    let intact = bytes(&world, A);
    world.invariants.corrupt_brokers().insert(A);
    flip(&world, A, 0, 40);
    world.restart(B);
    world.wait_for("the follower does not catch up", WAIT_MS, |world| {
        world.replica(B).is_some_and(|it| it.high_watermark() == 1)
    });
    assert!(bytes(&world, B) == intact);
    assert_eq!(world.replica(B).unwrap().log().gap_limits().unwrap().end(), 0);
}

#[test]
fn flipped_header_bit_on_a_running_leader_reaches_no_consumer_and_is_repaired_in_place() {
    [&[A][..], &[A, B]].into_iter().for_each(flip_header_bits);
}

fn flip_header_bits(replicas: &[NodeId]) {
    let (mut world, _) = filled(&without_scan(), replicas);
    // A restart empties the tail cache, from which the last batches would be sent.
    [B, A].into_iter().for_each(|broker| world.stop(broker));
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    world.settle();
    let (intact, registration) = (bytes(&world, A), world.registration());
    let (leader, all) = (registration.leader, Vec::from_iter(0..24));
    for seed in types::test_size::seeds(0..10) {
        let disk = world.machine(leader).simulated.disk();
        let done = Damage::FlipHeaderBit.apply(&disk, &Path::new(LOG_DIR).join("t-0"), &Random::seeded(seed)).unwrap();
        assert!(all.starts_with(&consume(&mut world)), "{done}");
        world.wait_for(&done, WAIT_MS, |world| bytes(world, leader) == intact && !is_corrupt(world, leader));
        assert_eq!(consume(&mut world), all, "{done}");
    }
    assert_eq!((world.registration().leader_epoch, strays(&world, leader)), (registration.leader_epoch, Vec::new()));
}

#[test]
fn new_replica_copies_no_hole_from_a_flipped_base_offset() {
    let (mut world, bits) = filled(&without_scan(), &[A, B]);
    let intact = bytes(&world, A);
    // Offset 1 becomes 17, and each fetch has one batch.
    flip(&world, A, 0, bits + 60);
    world.reassign(&[A, B, C]);
    assert!(bytes(&world, C) == intact && bytes(&world, A) == intact);
}

#[test]
fn flipped_epoch_in_the_last_batch_wins_no_election_and_does_not_stop_replication() {
    let mut world = cluster(&without_scan(), &[A, B, C], &[]);
    ["one", "two", "six"].into_iter().for_each(|value| world.write(A, value));
    [A, B, C].into_iter().for_each(|broker| world.kill(broker));
    let (intact, (path, _)) = (bytes(&world, A), segments(&world, B).remove(0));
    let size = intact.len() / 3;
    world.machine(B).simulated.disk().open(&path, Open::ReadWrite).unwrap().set_len(2 * size as u64).unwrap();
    flip(&world, B, 0, (size + 15) * 8 + 7);
    world.invariants.corrupt_brokers().insert(B);
    [B, C, A].into_iter().for_each(|broker| world.restart(broker));
    world.wait_for("the replica stays corrupt", WAIT_MS, |world| bytes(world, B) == intact);
    assert_eq!(world.values(), ["one", "two", "six"]);
}

#[test]
fn follower_takes_no_gap_that_its_leader_cannot_have() {
    let mut world = cluster(&without_scan(), &[A, B], &[]);
    world.write(A, "first");
    let (replica, node) = (world.replica(B).unwrap(), world.machine(B).node().unwrap());
    let _node = world.executor.enter(world.machine(B).owner);
    let append = |offset, limits: Option<storage::GapLimits>| {
        let mut records = batch("value").to_vec();
        batch::set_base_offset(&mut records, offset);
        let mut fetched = fetch_response::Partition { high_watermark: 100, ..Default::default() };
        fetched.set_gap_limits(limits.map(gaps::to_field));
        let directory = node.directories.at(0).unwrap();
        replica.append_fetched(replica.leader_epoch(), directory, &records.into(), &fetched).is_ok()
    };
    let limits = Some(storage::GapLimits { known: 5, inherited: 0 });
    assert_eq!([append(6, limits), append(5, limits)], [false, true]);
    // Apache Kafka sends no limits.
    assert_eq!([append(6 | 1 << 20, None), append(9, None)], [false, true]);
    assert_eq!(replica.take_inherited_gap(), Some(6));
    // Without limits, a gap must end at or below the high watermark.
    assert_eq!([append(101, None), append(100, None), append(104, None)], [false, true, false]);
    assert_eq!(replica.log_end(), 101);
}

#[test]
fn follower_of_a_compacted_topic_accepts_the_gaps_of_apache_kafka_above_the_high_watermark() {
    let world = cluster(&without_scan(), &[A, B], COMPACTED);
    let replica = world.replica(B).unwrap();
    let machine = world.machine(B);
    let _node = world.executor.enter(machine.owner);
    let mut records = batch("value").to_vec();
    batch::set_base_offset(&mut records, 7);

    let directory = machine.node().unwrap().directories.at(0).unwrap();
    replica.append_fetched(replica.leader_epoch(), directory, &records.into(), &Default::default()).unwrap();
    assert_eq!((replica.log_end(), replica.take_inherited_gap()), (8, None));
}

#[test]
fn hole_from_an_earlier_version_is_filled_from_the_only_whole_replica() {
    for (whole, is_flipped) in [(A, true), (C, false)] {
        let (mut world, bits) = filled(&busy_shape(), &[A, B, C]);
        let intact = bytes(&world, A);
        [C, B, A].into_iter().for_each(|broker| world.stop(broker));
        [A, B, C].into_iter().filter(|it| *it != whole).for_each(|broker| make_hole(&mut world, broker, bits / 8));
        if is_flipped {
            world.invariants.corrupt_brokers().insert(whole);
            flip(&world, whole, 3, bits + 61);
        }
        [A, B, C].into_iter().for_each(|broker| world.restart(broker));
        world.wait_for("a hole stays", WAIT_MS, |world| [A, B, C].iter().all(|it| bytes(world, *it) == intact));
    }
}

#[test]
fn fetch_that_passes_an_inherited_hole_starts_its_repair() {
    let (mut world, bits) = filled(&without_scan(), &[A, B]);
    let intact = bytes(&world, A);
    [B, A].into_iter().for_each(|broker| world.stop(broker));
    make_hole(&mut world, A, bits / 8);
    [A, B].into_iter().for_each(|broker| world.restart(broker));
    // It can copy the hole before the leader has been repaired.
    world.invariants.corrupt_brokers().insert(C);
    world.reassign(&[A, B, C]);
    world.wait_for("a hole stays", WAIT_MS, |world| [A, B, C].iter().all(|it| bytes(world, *it) == intact));
}

#[test]
fn corrupt_log_is_not_replaced_by_one_with_fewer_records() {
    let (mut world, bits) = filled(&busy_shape(), &[A, B]);
    world.stop(B);
    make_hole(&mut world, B, bits / 8);
    // No replica has offset 19 now, and only A has offsets 20 and 21.
    flip(&world, A, 3, bits + 65 * 8);
    let before = bytes(&world, A);
    world.restart(B);
    world.run_for(20_000);
    assert!(is_corrupt(&world, A) && bytes(&world, A) == before && strays(&world, A).is_empty());
}

#[test]
fn change_from_compact_to_delete_is_no_corruption() {
    for is_inherited in [false, true] {
        let mut world = cluster(&busy_shape(), &[A, B], COMPACTED);
        let log = world.replica(B).unwrap().log().clone();
        log.update_options(storage::LogOptions { min_cleanable_dirty_ratio: 1.0, ..(*log.options()).clone() }.into());
        drop(log);
        put(&mut world, "other", Some("first"));
        churn(&mut world);
        let mut client = world.client("operator");
        world.complete(
            async move { operator::configure(&mut client, Some(TOPIC), &[("cleanup.policy", "delete")]).await },
        );
        world.settle();
        let compacted = bytes(&world, A);
        assert!(compacted.len() < bytes(&world, B).len());
        if is_inherited {
            // After a kill, the start does not take the missing file for a change that outdates the cleaner's checkpoint.
            world.kill(A);
            forget_gaps(&world, A);
            world.restart(A);
        } else {
            world.reassign(&[A, B, C]);
            assert!(bytes(&world, C) == compacted);
        }
        world.run_for(10_000);
        assert!(bytes(&world, A) == compacted);
        assert_eq!([A, B, C].map(|broker| repairs(&world, broker)), [0; 3]);
    }
}
