//! Replication through the bucket, with a store that takes 100 ms for a PUT and 50 ms for a GET.

use std::time::Duration;

use bucket_client::Faults;
use replica_manager::partition::Diskless;
use types::ErrorCode;

use super::{Contents, DISKLESS, with_store};
use crate::clients::{admin, produce};
use crate::scenarios::{A, B, C, FOREVER_MS, TOPIC, WAIT_MS, batch, cluster, shape};
use crate::script::Cut;
use crate::world::World;

pub(super) fn diskless(configs: &'static [(&str, &str)]) -> World {
    let mut world = cluster(&with_store(shape(2)), &[A, B, C], configs);
    world.bucket.set_faults(Faults::latency());
    world.write(A, "first");
    world.run_for(500);
    world
}

impl World {
    /// The record bytes that `A` has sent to followers.
    pub(super) fn direct_bytes(&self) -> u64 {
        self.machine(A).node().unwrap().metrics.replication.bytes_out.value()
    }

    /// The virtual milliseconds that a write takes.
    fn timed_write(&mut self, value: &str) -> u128 {
        let began = self.clock.monotonic();
        self.write(A, value);
        (self.clock.monotonic() - began).as_millis()
    }

    pub(super) fn await_leadership(&mut self, broker: i32) {
        self.wait_for("P11: no election", WAIT_MS, |it| it.replica(broker).is_some_and(|it| it.is_leader()));
    }
}

#[test]
fn records_travel_through_one_object_for_each_interval() {
    let mut world = diskless(DISKLESS);
    let (direct, mut responses) = (world.direct_bytes(), Vec::new());
    for _ in 0..100 {
        let (send, clock, began) = (world.send(A, "steady"), world.clock.clone(), world.clock.monotonic());
        responses.push(world.begin(async move { (send.await, clock.monotonic() - began) }));
        world.run_for(23);
        world.check_bucket();
    }
    let mut results: Vec<_> = responses.iter().map(|it| world.finish(it)).collect();
    results.sort_by_key(|it| it.1);
    assert!(results.iter().all(|it| it.0 == Some(ErrorCode::None)));
    assert!(results[50].1 < Duration::from_millis(320), "{:?}", results[50]);
    assert_eq!(world.direct_bytes(), direct);
    world.run_for(20_000);
    assert!(world.wal_objects().len() <= 12, "{:?}", world.wal_objects());
}

#[test]
fn objects_are_full_under_load_and_an_idle_cluster_writes_none() {
    let mut shape = with_store(shape(2));
    shape.settings.push(("vltava.diskless.object.bytes", "10000"));
    let mut world = cluster(&shape, &[A, B, C], DISKLESS);
    world.bucket.set_faults(Faults::latency());
    for _ in 0..30 {
        (0..3).for_each(|_| drop(world.begin(world.send(A, &"x".repeat(1_000)))));
        world.run_for(30);
    }
    world.run_for(25_000);
    assert_eq!(world.replica(A).unwrap().high_watermark(), 90);
    assert!(world.wal_objects().len() <= 11, "{:?}", world.wal_objects());
    let puts = world.bucket.stats().puts;
    world.run_for(15_000);
    assert_eq!(world.bucket.stats().puts, puts);
}

#[test]
fn follower_in_the_leaders_rack_gets_the_records_directly_after_their_upload() {
    for (rack, is_direct) in [("same", true), ("{host}", false)] {
        let mut shape = with_store(shape(2));
        shape.broker_settings.push(("broker.rack", rack));
        let mut world = cluster(&shape, &[A, B, C], DISKLESS);
        world.bucket.set_faults(Faults::latency());
        world.write(A, "first");
        let (direct, downloaded) = (world.direct_bytes(), world.bucket.stats().get_bytes);
        assert!(world.timed_write(&"x".repeat(50_000)) >= 100, "W1");
        assert_eq!(world.direct_bytes() > direct, is_direct);
        assert_eq!(world.bucket.stats().get_bytes < downloaded + 50_000, is_direct);
        world.check_bucket();
    }
}

#[test]
fn leader_dies_before_the_put_after_it_and_after_one_followers_get() {
    for (after_ms, is_kept) in [(50, false), (125, true), (400, true)] {
        let mut world = diskless(DISKLESS);
        world.network.cut(A, C, Duration::from_secs(1));
        world.begin(world.send(A, "unknown"));
        world.run_for(after_ms);
        world.kill(A);
        world.await_leadership(B);
        world.write(B, "after");
        world.restart(A);
        world.settle();
        world.check_bucket();
        let values = world.values();
        assert!(values == ["first", "after"] || is_kept && values == ["first", "unknown", "after"], "{values:?}");
    }
}

#[test]
fn later_put_commits_nothing_before_an_earlier_one_has_finished() {
    let mut world = diskless(DISKLESS);
    world.bucket.set_faults(Faults { put_delay: Duration::from_secs(20), ..Faults::latency() });
    world.begin(world.send(A, "slow"));
    world.run_for(100);
    world.bucket.set_faults(Faults::latency());
    let fast = world.begin(world.send(A, "fast"));
    world.run_for(700);
    assert_eq!((world.wal_objects().len(), world.replica(A).unwrap().high_watermark()), (2, 1), "W1");
    world.check_bucket();
    world.run_for(1_000);
    assert_eq!(*fast.lock(), Some(Some(ErrorCode::None)), "the slow PUT was not repeated");
}

#[test]
fn upload_that_outlasts_a_truncation_changes_neither_the_log_nor_a_restore() {
    let mut world = diskless(DISKLESS);
    world.bucket.set_reachable(A, false);
    for value in ["lost", "lost too", "also lost"] {
        world.begin(world.send(A, value));
        world.run_for(300);
    }
    world.partition(A, Cut::Isolate, FOREVER_MS);
    world.await_leadership(B);
    world.write(B, "kept");
    world.network.heal();
    world.settle();
    world.bucket.set_reachable(A, true);
    world.wait_for("the PUTs are not repeated", WAIT_MS, |it| it.wal_objects().len() >= 5);
    world.check_bucket();
    assert_eq!(world.restored().values(), ["first", "kept"]);
}

#[test]
fn follower_without_the_store_or_its_objects_gets_the_records_from_the_leader() {
    let mut world = diskless(DISKLESS);
    let (direct, partition_epoch) = (world.direct_bytes(), world.registration().partition_epoch);
    world.bucket.set_reachable(C, false);
    world.write(A, "unreachable");
    world.bucket.set_faults(Faults { corrupt: 1_000, ..Faults::latency() });
    world.write(A, "corrupt");
    world.bucket.set_faults(Faults::latency());
    world.check_bucket();
    assert!(world.direct_bytes() > direct && world.registration().partition_epoch == partition_epoch);
    world.bucket.set_reachable(C, true);
    world.stop(C);
    world.write(A, "deleted");
    world.wal_objects().iter().for_each(|name| world.bucket.remove(name));
    world.restart(C);
    world.settle();
    world.kill(A);
    world.run_for(3_000);
    assert_eq!(world.values(), ["first", "unreachable", "corrupt", "deleted"], "W4");
}

#[test]
fn outage_stops_only_mode_never_and_keeps_the_isr() {
    let mut world = diskless(DISKLESS);
    world.bucket.set_available(false);
    world.begin(world.send(A, "waits"));
    let mut client = world.client("classic");
    let slowest = world.complete(async move {
        admin::create(&mut client, "classic", 3, &[]).await;
        tasks::sleep(Duration::from_secs(1)).await;
        let began = client.now_ms();
        for number in 0..3 {
            let response =
                client.ask(11, &produce(&("classic".to_owned(), number), batch("fast"), None)).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0, "W5");
        }
        client.now_ms() - began
    });
    assert!(slowest < 500, "W5: {slowest} ms");
    world.run_for(31_000);
    assert_eq!(world.complete(world.send(A, "rejected")), Some(ErrorCode::NotEnoughReplicas));
    assert_eq!((world.replica(A).unwrap().high_watermark(), world.registration().isr.len()), (1, 3));
    world.alter_topic(TOPIC, &[("vltava.diskless.direct", "auto")]);
    world.wait_for("the backlog is not committed", 1_000, |it| it.replica(A).unwrap().high_watermark() == 2);
    world.write(A, "direct");
    world.kill(A);
    world.await_leadership(B);
    world.bucket.set_available(true);
    world.run_for(10_000);
    assert_eq!(world.restored().values(), ["first", "waits", "direct"]);
}

#[test]
fn mode_auto_uses_the_bucket_while_that_is_cheaper_and_the_store_responds() {
    let mut world = diskless(&[("diskless.enable", "true"), ("vltava.diskless.direct", "auto")]);
    assert!(world.timed_write("small") < 100);
    let large = "x".repeat(150_000);
    world.write(A, &large);
    world.run_for(300);
    let direct = world.direct_bytes();
    (0..3).for_each(|_| world.write(A, &large));
    assert_eq!(world.direct_bytes(), direct);
    world.bucket.set_available(false);
    assert!(world.timed_write(&large) < 3_000);
}

#[test]
fn large_classic_log_is_tiered_when_it_becomes_diskless() {
    let mut world = diskless(&[]);
    (0..2).for_each(|_| world.write(A, &"x".repeat(600_000)));
    world.alter_topic(TOPIC, &[DISKLESS[0], ("vltava.diskless.direct", "always")]);
    world.wait_for("W1: the log is not tiered", WAIT_MS, |it| {
        Diskless::of(&it.replica(A).unwrap()).stored_end().is_some()
    });
    world.alter_topic(TOPIC, &[("vltava.diskless.direct", "never")]);
    world.run_for(100);
    assert!(world.timed_write("diskless") >= 100);
    assert_eq!(world.wal_objects().len(), 1);
    assert_eq!(Contents::of(&world).plan(&world.replica(A).unwrap()).offsets, 0..4);
    world.alter_topic(TOPIC, &[("diskless.enable", "false")]);
    world.run_for(500);
    assert!(world.timed_write("tiered") < 100);
}

#[test]
fn mode_never_acknowledges_nothing_above_a_gap_in_the_bucket() {
    for (earlier_mode, crashes) in [(None, false), (Some("always"), false), (Some("auto"), true)] {
        // The quota keeps tiering from closing the gap.
        let mut shape = with_store(shape(2));
        shape.settings.push(("remote.log.manager.copy.max.bytes.per.second", "1"));
        let mut world = cluster(&shape, &[A, B, C], &[]);
        world.bucket.set_faults(Faults::latency());
        (0..3).for_each(|_| world.write(A, &"x".repeat(600_000)));
        if let Some(mode) = earlier_mode {
            world.alter_topic(TOPIC, &[DISKLESS[0], ("vltava.diskless.direct", mode)]);
            world.run_for(6_000);
        }
        world.bucket.set_available(!crashes);
        world.write(A, "direct");
        world.alter_topic(TOPIC, &[DISKLESS[0], ("vltava.diskless.direct", "never")]);
        world.run_for(100);
        if crashes {
            for broker in [A, B, C] {
                world.kill(broker);
            }
            world.bucket.set_available(true);
            for broker in [A, B, C] {
                world.restart(broker);
            }
            world.settle();
        }
        world.write(world.registration().leader, "acknowledged");
        assert!(!world.bucket.objects().keys().any(|name| name.ends_with(tiering::MANIFEST_SUFFIX)));
        world.check_bucket();
        assert_eq!(world.restored().values()[3..], ["direct", "acknowledged"], "W1: {earlier_mode:?}");
    }
}

#[test]
fn tiered_records_are_not_uploaded_again() {
    let mut world = diskless(&[("remote.storage.enable", "true")]);
    world.roll(A);
    world.run_for(20_000);
    world.alter_topic(TOPIC, DISKLESS);
    world.run_for(2_000);
    assert!(world.wal_objects().is_empty() && Diskless::of(&world.replica(A).unwrap()).upload_lag().is_none());
    world.write(A, "second");
    world.check_bucket();
}

#[test]
fn sweeper_deletes_an_object_when_its_records_are_tiered() {
    let mut world = diskless(DISKLESS);
    world.roll(A);
    world.write(A, "active");
    let last = world.wal_objects().split_off(1);
    world.run_for(20_000);
    assert_eq!(world.wal_objects(), last, "W1");
    world.stop(A);
    world.roll(B);
    world.wait_for("an absent broker's objects stay", WAIT_MS, |it| it.wal_objects().is_empty());
    assert_eq!(world.restored().values(), ["first", "active"]);
}
