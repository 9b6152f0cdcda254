//! The store's conditions and their remedies, and the limits on its requests.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use bucket_client::Faults;
use remote_storage::wal::dismiss_loss;
use tokio::time::Instant;
use types::ErrorCode;
use wire::DeleteTopicsRequest;

use super::replication::diskless;
use super::{DISKLESS, with_store};
use crate::clients::{admin, produce};
use crate::scenarios::{A, B, C, TOPIC, batch, cluster, shape};
use crate::world::World;

thread_local! {
    /// When each object was written.
    static WRITES: RefCell<BTreeMap<String, Vec<Instant>>> = RefCell::default();
}

fn note_write(name: &str) {
    WRITES.with_borrow_mut(|all| all.entry(name.to_owned()).or_default().push(tasks::now()));
}

impl World {
    fn has_condition(&self, name: &str) -> bool {
        [A, B, C].into_iter().any(|id| self.conditions(id).iter().any(|it| it == name))
    }

    pub(super) fn await_condition(&mut self, name: &str) {
        self.wait_for(&format!("{name} is not raised"), 15_000, |it| it.has_condition(name));
    }

    pub(super) fn await_no_conditions(&mut self) {
        let all = |it: &World| [A, B, C].map(|id| it.conditions(id)).concat();
        assert!(self.run_until(20_000, |it| all(it).is_empty()), "{:?}", all(self));
    }

    pub(super) fn delete_diskless_topic(&mut self) {
        let mut client = self.client("admin");
        let request = DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 5_000, ..Default::default() };
        self.complete(async move { while client.ask(5, &request).await.is_err() {} });
    }
}

#[test]
fn backlog_is_named_and_ends_with_direct_replication_while_the_uploads_back_off() {
    let mut world = diskless(DISKLESS);
    world.bucket.deny_writes(|_, name, _| {
        note_write(name);
        name.contains("/wal/")
    });
    world.begin(world.send(A, "waits"));
    for _ in 0..3 {
        world.run_for(300);
        world.begin(world.send(A, "waits too"));
    }
    world.await_condition("diskless-backlog");
    WRITES.take();
    world.run_for(10_000);
    let uploads = WRITES.take().into_iter().filter(|it| tiering::wal::ObjectId::parse(&it.0).is_some());
    assert!((1..=7).contains(&uploads.map(|it| it.1.len()).sum::<usize>()));

    world.alter_topic(TOPIC, &[("vltava.diskless.direct", "always")]);
    world.wait_for("the records are not committed", 1_000, |it| it.replica(A).unwrap().high_watermark() == 5);
    world.wait_for("the backlog stays", 5_000, |it| !it.has_condition("diskless-backlog"));
    assert_eq!(world.complete(world.send(A, "direct")), Some(ErrorCode::None));
    world.await_condition("backup-behind");
    world.bucket.deny_writes(|_, _, _| false);
    world.await_no_conditions();
}

#[test]
fn backup_and_tiering_that_are_denied_are_named_and_continue_by_themselves() {
    let mut world = diskless(&[("remote.storage.enable", "true")]);
    world.bucket.deny_writes(|_, name, _| name.contains("/offsets/") || name.ends_with(".log"));
    world.commit_for("group", 1);
    world.roll(A);
    world.await_condition("backup-behind");
    world.await_condition("tiering-stalled");
    world.bucket.deny_writes(|_, _, _| false);
    world.await_no_conditions();
    let mut restored = world.restored();
    assert_eq!(restored.values(), ["first"]);
    assert_eq!(restored.offset_of("group"), 1);
}

#[test]
fn rebuild_without_the_store_is_named_and_its_loss_stays_until_it_is_dismissed() {
    let mut world = diskless(DISKLESS);
    world.write(A, "lost");
    world.write(A, "after the gap");
    world.bucket.remove(&world.wal_objects()[1]);
    let mut restored = world.restored_as(&world.shape, "second", true);
    restored.bucket.set_available(false);
    restored.run_for(5_000);
    restored.await_condition("rebuild-stalled");
    restored.await_condition("store-cleanup-failing");
    restored.bucket.set_available(true);
    restored.settle();
    restored.await_condition("store-records-lost");
    let (store, topic_id) = (restored.bucket.store(), restored.replica(A).unwrap().topic_id());
    assert_eq!(restored.complete(async move { dismiss_loss(&store, topic_id).await }), Ok(1));
    restored.await_no_conditions();
    assert_eq!(restored.values(), ["first"]);
}

#[test]
fn no_object_is_written_twice_within_a_second() {
    let mut world = diskless(DISKLESS);
    world.bucket.deny_writes(|_, name, _| {
        note_write(name);
        false
    });
    for offset in 1..15 {
        world.write(A, "expires");
        world.replica(A).unwrap().delete_records(offset).unwrap();
    }
    world.stop(A);
    let writes = WRITES.take();
    assert!(writes.iter().any(|it| it.0.contains("/marks/") && it.1.len() > 2));
    for (name, times) in writes {
        assert!(times.windows(2).all(|it| it[1] - it[0] >= Duration::from_secs(1)), "{name}");
    }
}

#[test]
fn large_uploads_that_are_all_slow_are_not_sent_twice() {
    let mut world = diskless(DISKLESS);
    world.bucket.set_faults(Faults { put_delay: Duration::from_millis(1_600), ..Faults::latency() });
    world.bucket.deny_writes(|_, name, _| {
        note_write(name);
        false
    });
    for _ in 0..12 {
        world.begin(world.send(A, &"x".repeat(300_000)));
        world.run_for(400);
    }
    let uploads = WRITES.take().into_iter().filter(|it| tiering::wal::ObjectId::parse(&it.0).is_some());
    let counts: Vec<usize> = uploads.map(|it| it.1.len()).collect();
    assert!(counts.len() > 3 && counts.iter().all(|it| *it == 1), "{counts:?}");
}

#[test]
fn records_of_a_deleted_topic_leave_the_bucket_although_a_slow_topic_shares_their_objects() {
    let mut world = diskless(DISKLESS);
    let mut client = world.client("slow");
    world.complete(async move { admin::create(&mut client, "slow", 3, DISKLESS).await });
    world.run_for(1_000);
    for number in 0..9 {
        let (mut client, request) =
            (world.client("slow"), produce(&("slow".to_owned(), number % 3), batch("beat"), None));
        world.begin(async move { client.ask(11, &request).await });
        world.begin(world.send(A, "personal"));
        world.run_for(100);
    }
    world.run_for(7_000);
    let has = |bytes: &[u8], text: &[u8]| bytes.windows(text.len()).any(|it| it == text);
    assert!(world.bucket.objects().values().any(|it| has(it, b"personal") && has(it, b"beat")));
    world.delete_diskless_topic();
    world.wait_for("the records stay", 20_000, |it| !it.bucket.objects().values().any(|it| has(it, b"personal")));
}

#[test]
fn records_leave_the_wal_although_their_segment_is_not_due() {
    let configs = &[("diskless.enable", "true"), ("segment.ms", "604800000"), ("local.retention.ms", "-2")];
    let mut world = cluster(&with_store(shape(1)), &[A], configs);
    world.write(A, "slow");
    world.wait_for("the object stays", 120_000, |it| it.wal_objects().is_empty());
}

#[test]
fn catalog_that_needs_more_brokers_is_named() {
    let mut shape = with_store(shape(1));
    shape.settings.push(("rlmm.config.remote.log.metadata.topic.replication.factor", "4"));
    let mut world = cluster(&shape, &[A], &[("remote.storage.enable", "true")]);
    world.await_condition("store-catalog-unavailable");
}

#[test]
fn records_of_a_lost_wal_object_are_uploaded_again() {
    let mut world = diskless(DISKLESS);
    world.run_for(11_000);
    let lost = world.wal_objects();
    assert!(!lost.is_empty());
    lost.iter().for_each(|name| world.bucket.remove(name));

    world.run_for(20_000);
    let mut restored = world.restored_as(&with_store(shape(2)), "second", false);
    restored.settle();
    assert_eq!(restored.values(), ["first"]);
}

#[test]
fn backup_continues_after_a_deletion_of_records_that_were_not_uploaded() {
    let mut world = diskless(&[("diskless.enable", "true"), ("vltava.diskless.direct", "always")]);
    world.run_for(6_000);
    for round in 0..3 {
        // The first write may start an upload at once, and the second then waits for the next one.
        world.write(A, "deleted");
        world.write(A, "deleted too");
        let node = world.executor.enter(world.machine(A).owner);
        let leader = world.replica(A).unwrap();
        leader.delete_records(leader.high_watermark()).unwrap();
        drop((node, leader));
        world.write(A, "kept");
        world.run_for(20_000);
        assert!(!world.has_condition("backup-behind"), "round {round}");
    }

    let mut restored = world.restored_as(&with_store(shape(2)), "second", false);
    restored.settle();
    assert_eq!(restored.values(), ["kept"]);
}
