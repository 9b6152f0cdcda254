//! Replicas whose logs start at different offsets.

use runtime::Open;
use wire::{DeleteRecordsRequest, delete_records_request};

use super::*;
use crate::integrity::{segments, strays};

const ALL: [NodeId; 3] = [A, B, C];
const DAY_MS: i64 = 86_400_000;

/// Nine records in three segments. They expire after seven days.
fn with_records(shape: &Shape, replicas: &[NodeId]) -> World {
    let mut world = cluster(shape, replicas, &[("internal.segment.bytes", "220")]);
    (0..9).for_each(|number| world.write(A, &number.to_string()));
    let is_committed = |world: &World| replicas.iter().all(|id| world.replica(*id).unwrap().high_watermark() == 9);
    world.wait_for("a follower lacks the high watermark", WAIT_MS, is_committed);
    assert_eq!(segments(&world, A).len(), 3);
    world
}

fn step_clock(world: &World, broker: NodeId, days: i64) {
    let clock = &world.machine(broker).clock;
    clock.set(clock.now_ms() + days * DAY_MS);
}

fn starts(world: &World, brokers: &[NodeId]) -> Vec<i64> {
    brokers.iter().map(|broker| world.replica(*broker).unwrap().log_start()).collect()
}

fn delete_records(world: &mut World, offset: i64) -> ErrorCode {
    let partitions = vec![delete_records_request::Partition { offset, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() };
    let mut connection = Connection::open(&world.network, A, "admin", Random::seeded(0)).unwrap();
    let response = world.complete(async move { connection.ask(2, &request).await.unwrap() });
    code(response.topics[0].partitions[0].error_code)
}

/// Applies a follower's own retention, as Apache Kafka and earlier versions do.
fn expire_alone(world: &World, broker: NodeId) {
    let log = world.replica(broker).unwrap().log().clone();
    log.set_follows_leader(false);
    world.machine(broker).maintain();
    log.set_follows_leader(true);
    assert_eq!(log.log_start_offset(), 9);
}

#[test]
fn only_the_leader_applies_retention() {
    let mut world = with_records(&shape(2), &ALL);
    step_clock(&world, B, 8);
    world.machine(B).maintain();
    assert_eq!((starts(&world, &ALL), segments(&world, B).len()), (vec![0; 3], 3));
    step_clock(&world, A, 8);
    world.machine(A).maintain();
    world.run_for(100);
    assert_eq!(starts(&world, &ALL), [9; 3]);
    assert_eq!(ALL.map(|broker| segments(&world, broker).len()), [1; 3]);
}

#[test]
fn replica_that_starts_later_is_fetched_again_before_it_joins_the_isr() {
    for (replicas, is_restarted) in [(&ALL[..], true), (&ALL, false), (&[A, B], true), (&[A, B], false)] {
        let mut world = with_records(&shape(2), replicas);
        step_clock(&world, B, 8);
        expire_alone(&world, B);
        step_clock(&world, B, -8);
        if is_restarted {
            world.stop(B);
            world.restart(B);
        } else {
            world.write(A, "next");
            world.wait_for("it stays in the ISR", WAIT_MS, |world| !world.registration().isr.contains(&B));
        }
        world.wait_for("it does not return", WAIT_MS, |world| world.registration().isr.contains(&B));
        assert_eq!(starts(&world, &[B]), [0]);
        world.settle();
    }
}

#[test]
fn replica_that_starts_later_rejoins_where_it_cannot_be_replaced() {
    let shape = Shape { release_version: Some("3.6"), has_dynamic_quorum: false, ..shape(2) };
    let mut world = with_records(&shape, &[A, B]);
    step_clock(&world, B, 8);
    expire_alone(&world, B);
    world.stop(B);
    world.restart(B);
    world.wait_for("it does not return", WAIT_MS, |world| world.registration().isr.contains(&B));
    world.write(A, "next");
}

#[test]
fn power_cut_does_not_undo_the_retention_of_a_leader() {
    for seed in types::test_size::seeds(1..5) {
        let mut world = with_records(&Shape { seed, ..shape(2) }, &ALL);
        step_clock(&world, A, 8);
        world.machine(A).maintain();
        world.run_for(100);
        step_clock(&world, A, -8);
        [1, A, B, C].into_iter().for_each(|node| world.lose_power(node));
        [1, A].into_iter().for_each(|node| world.restart(node));
        assert_eq!(starts(&world, &[A]), [9], "seed {seed}");
        [B, C].into_iter().for_each(|node| world.restart(node));
        world.settle();
        assert_eq!(starts(&world, &ALL), [9; 3], "seed {seed}");
        assert!(ALL.iter().all(|broker| strays(&world, *broker).is_empty()), "seed {seed}");
    }
}

#[test]
fn leader_deletes_expired_records_that_a_follower_no_longer_has() {
    let mut world = with_records(&shape(2), &ALL);
    ALL.into_iter().for_each(|broker| step_clock(&world, broker, 8));
    expire_alone(&world, B);
    world.stop(B);
    world.restart(B);
    world.settle();
    assert_eq!((starts(&world, &ALL), strays(&world, B)), (vec![9; 3], Vec::new()));
}

#[test]
fn deleted_records_stay_deleted_when_all_brokers_die() {
    for (loses_power, is_one_absent, offset) in [(false, false, 4), (true, false, 4), (true, true, 4), (true, true, 9)]
    {
        let mut world = with_records(&shape(2), &ALL);
        ALL.into_iter().for_each(|broker| world.machine(broker).maintain());
        if is_one_absent {
            world.stop(B);
        }
        assert_eq!(delete_records(&mut world, offset), ErrorCode::None);
        for node in [1, A, B, C] {
            if loses_power { world.lose_power(node) } else { world.kill(node) }
        }
        // Only the followers can know of the deletion.
        world.replace_disk(A, &world.shape.format_of_replacement(A));
        [1, B, C, A].into_iter().for_each(|node| world.restart(node));
        let leader = |world: &World| ALL.into_iter().filter_map(|id| world.replica(id)).find(|it| it.is_leader());
        world.wait_for("no election", WAIT_MS, |world| leader(world).is_some());
        assert_eq!(leader(&world).unwrap().log_start(), offset);
        world.settle();
        assert_eq!(starts(&world, &ALL), [offset; 3]);
        assert!(ALL.iter().all(|broker| strays(&world, *broker).is_empty()));
    }
}

#[test]
fn deletion_does_not_succeed_without_an_eligible_replica() {
    let mut world = with_records(&shape(2), &[A, B]);
    world.stop(B);
    assert_eq!(delete_records(&mut world, 4), ErrorCode::RequestTimedOut);
    world.kill(A);
    world.restart(B);
    world.await_leader(B);
    world.restart(A);
    world.settle();
    assert_eq!((starts(&world, &[A, B]), strays(&world, A)), (vec![4; 2], Vec::new()));
}

#[test]
fn first_segment_that_is_removed_after_a_power_cut_is_noticed_without_an_fsync_of_the_log() {
    for seed in types::test_size::seeds(0..4) {
        let mut world = with_records(&Shape { seed, ..shape(2) }, &ALL);
        let (disk, directory) = (world.machine(A).simulated.disk(), Path::new(LOG_DIR).join("t-0"));
        // The kernel writes the segments back, but not `vltava-run`.
        for entry in disk.list(&directory).unwrap() {
            disk.open(&directory.join(entry.name), Open::ReadWrite).unwrap().sync_data().unwrap();
        }
        [&directory, Path::new(LOG_DIR)].into_iter().for_each(|path| disk.sync_dir(path).unwrap());
        [1, B, C].into_iter().for_each(|node| world.kill(node));
        world.lose_power(A);
        world.machine(A).simulated.disk().remove_file(&segments(&world, A)[0].0).unwrap();
        [1, A].into_iter().for_each(|node| world.restart(node));
        assert!(world.machine(A).node().unwrap().directories.is_damaged(TOPIC, 0), "seed {seed}");
        [B, C].into_iter().for_each(|node| world.restart(node));
        world.settle();
        assert_eq!((starts(&world, &ALL), world.values().len()), (vec![0; 3], 9), "seed {seed}");
    }
}
