//! Restores, and leaders that rebuild their logs.

use std::time::Duration;

use batch::BatchBuilder;
use bucket_client::Faults;
use metadata_files::format::Format;
use remote_storage::wal::Restore;
use types::{ErrorCode, NodeId};
use wire::{EndTxnRequest, InitProducerIdRequest, InitProducerIdResponse, OffsetCommitRequest, offset_commit_request};

use super::replication::diskless;
use super::{DISKLESS, with_store};
use crate::clients::{admin, committer, produce};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, batch, cluster, shape};
use crate::shape::Shape;
use crate::world::World;

impl World {
    pub(super) fn restored(&self) -> World {
        let mut world = self.restored_as(&self.shape, "second", false);
        world.settle();
        world
    }

    pub(crate) fn roll(&self, broker: NodeId) {
        let _node = self.executor.enter(self.machine(broker).owner);
        self.replica(broker).unwrap().log().roll().unwrap();
    }

    pub(super) fn commit_for(&mut self, group: &str, committed_offset: i64) {
        let partitions = vec![offset_commit_request::Partition { committed_offset, ..Default::default() }];
        let topics = vec![offset_commit_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: group.into(),
            generation_id_or_member_epoch: -1,
            topics,
            ..Default::default()
        };
        let mut client = self.client("member");
        self.complete(async move {
            admin::find_coordinator(&mut client, 0).await;
            while !client.ask(9, &request).await.is_ok_and(|it| it.topics[0].partitions[0].error_code == 0) {
                client.back_off().await;
            }
        });
    }

    pub(super) fn offset_of(&mut self, group: &'static str) -> i64 {
        let mut client = self.client("member");
        self.complete(async move {
            loop {
                match committer::fetch(&mut client, group, TOPIC, 0).await {
                    Some(offset) => return offset,
                    None => client.back_off().await,
                }
            }
        })
    }
}

pub(super) fn dry_run() -> Restore {
    let mut restore = Restore::default();
    restore.dry_run = true;
    restore
}

pub(super) fn restore_as(cluster_id: &str) -> Restore {
    let mut restore = Restore::default();
    restore.take_over = true;
    restore.format = Format { cluster_id: cluster_id.to_owned(), ..Format::default() };
    restore
}

#[test]
fn first_acknowledged_record_of_a_new_topic_is_restored() {
    let mut world = cluster(&with_store(shape(2)), &[A, B, C], DISKLESS);
    world.write(A, "first");
    assert_eq!(world.restored().values(), ["first"], "W1");
}

#[test]
fn preferred_replica_leads_a_restored_partition_although_it_starts_last() {
    let mut world = diskless(DISKLESS);
    world.run_for(11_000);
    let mut restored = world.restored_as(&world.shape, "second", false);
    restored.plan_start(A, WAIT_MS);
    restored.plan_start(C, 5_000);
    restored.await_leadership(B);
    restored.restart(A);
    restored.wait_for("the first broker keeps leading", 5_000, |it| it.registration().leader == A);
    assert_eq!(restored.values(), ["first"], "W1");
    restored.stop(A);
    restored.restart(A);
    restored.settle();
    assert_ne!(restored.registration().leader, A, "later elections wait for their interval");
}

#[test]
fn last_acknowledged_record_is_visible_before_the_restored_leader_uploads() {
    let world = diskless(DISKLESS);
    let mut restored = world.restored_as(&with_store(Shape { breaks: 0, ..Shape::single(1) }), "second", false);
    restored.bucket.deny_writes(|_, name, _| name.contains("/wal/"));
    restored.await_leadership(1);
    assert_eq!(restored.replica(1).unwrap().high_watermark(), 1);
}

#[test]
fn restored_cluster_is_restored_again_onto_one_node() {
    let mut world = diskless(DISKLESS);
    world.roll(A);
    world.write(A, "second");
    world.commit_for("behind", 1);
    world.commit_for("ahead", 99);
    world.run_for(20_000);
    let mut second = world.restored();
    assert_eq!((second.offset_of("behind"), second.offset_of("ahead")), (1, 2));
    second.write(second.registration().leader, "third");
    let mut third = second.restored_as(&with_store(Shape { breaks: 0, ..Shape::single(1) }), "third", false);
    assert_eq!(third.values(), ["first", "second", "third"]);
    assert_eq!(third.offset_of("behind"), 1);
}

#[test]
fn old_cluster_acknowledges_nothing_that_its_successor_lacks() {
    let mut world = diskless(DISKLESS);
    let (store, now_ms, mut responses) = (world.bucket.store(), world.clock.now_ms(), Vec::new());
    let restore = world.begin(async move { restore_as("second").prepare(&store, now_ms).await.unwrap().0 });
    for _ in 0..40 {
        responses.push(world.begin(world.send(A, "late")));
        world.run_for(300);
    }
    let acknowledged = responses.iter().filter(|it| *it.lock() == Some(Some(ErrorCode::None))).count() as i64;
    assert!((1..world.finish(&restore).partitions[0].offsets.end).contains(&acknowledged), "{acknowledged}");
}

#[test]
fn missing_or_corrupt_object_ends_the_log_and_the_later_ones_are_kept() {
    for is_missing in [true, false] {
        let mut world = diskless(DISKLESS);
        world.write(A, "lost");
        world.write(A, "after the gap");
        let names = world.wal_objects();
        if is_missing {
            world.bucket.remove(&names[1]);
        } else {
            // The base offset, which the batch's CRC does not cover.
            let mut bytes = world.bucket.objects()[&names[1]].to_vec();
            bytes[7] ^= 4;
            world.bucket.insert(&names[1], bytes.into());
        }
        let (report, format) = world.prepare_restore(restore_as("second")).unwrap();
        assert!(format.is_none() && report.partitions[0].gaps.first() == Some(&(1..3)), "{report:?}");
        world.run_for(5_000);
        world.write(A, "the old cluster still owns the bucket");
        let mut restored = world.restored_as(&world.shape, "second", true);
        restored.settle();
        restored.roll(restored.registration().leader);
        restored.run_for(20_000);
        assert_eq!(restored.values(), ["first"]);
        assert!(restored.wal_objects().contains(&names[2]));
    }
}

#[test]
fn missing_or_corrupt_segments_and_backups_are_a_loss_and_deleted_records_are_not() {
    let mut world = diskless(DISKLESS);
    for value in ["second", "third"] {
        world.roll(A);
        world.write(A, value);
    }
    world.run_for(20_000);
    let is_loss = |world: &mut World| world.prepare_restore(dry_run()).unwrap().0.has_loss();
    let before = world.bucket.objects();
    for name in before.keys().filter(|name| name.contains("/0/00000000000000000000-")) {
        world.bucket.remove(name);
        assert!(is_loss(&mut world), "{name}");
    }
    assert!(is_loss(&mut world));
    before.iter().for_each(|(name, bytes)| world.bucket.insert(name, bytes.clone()));
    for (name, bytes) in
        before.iter().filter(|it| it.0.contains("/0/00000000000000000001-") || it.0.contains("/marks/"))
    {
        world.bucket.insert(name, bytes.slice(1..));
        assert!(is_loss(&mut world), "{name}");
        world.bucket.insert(name, bytes.clone());
    }
    world.replica(A).unwrap().delete_records(1).unwrap();
    world.run_for(1_000);
    let report = world.prepare_restore(dry_run()).unwrap().0;
    assert!(!report.has_loss() && report.partitions[0].offsets == (1..3), "{report:?}");
    let mut client = world.client("admin");
    world.complete(async move {
        admin::create(&mut client, "newer", 1, DISKLESS).await;
        tasks::sleep(Duration::from_secs(1)).await;
        client.ask(11, &produce(&("newer".to_owned(), 0), batch("record"), None)).await.unwrap();
    });
    let newer =
        world.bucket.objects().into_keys().filter(|name| name.contains("/metadata/") && !before.contains_key(name));
    newer.for_each(|name| world.bucket.remove(name));
    assert!(is_loss(&mut world));
}

#[test]
fn records_that_were_deleted_by_disabling_tiering_are_not_restored() {
    let mut shape = with_store(shape(2));
    shape.settings.retain(|it| it.0 != "vltava.backup.offsets.interval.ms");
    let mut world = cluster(&shape, &[A, B, C], &[("diskless.enable", "true"), ("local.retention.ms", "0")]);
    world.write(A, "deleted");
    world.roll(A);
    world.wait_for("the segment stays", WAIT_MS, |it| it.replica(A).unwrap().local_start() == 1);
    for on in ["false", "true"] {
        let set = [("diskless.enable", on), ("remote.storage.enable", on), ("remote.log.delete.on.disable", "true")];
        world.alter_topic(TOPIC, &set);
        world.run_for(2_000);
    }
    assert!(!world.wal_objects().is_empty());
    let report = world.prepare_restore(dry_run()).unwrap().0;
    assert!(!report.has_loss() && report.partitions[0].offsets == (1..1), "{report:?}");
}

#[test]
fn acknowledged_commit_is_restored_and_an_open_transaction_is_aborted() {
    // The open transaction keeps the classic records from being tiered.
    let mut world = diskless(&[]);
    (0..2).for_each(|_| world.write(A, &"x".repeat(600_000)));
    for (id, committed) in [("open", false), ("committed", true)] {
        if committed {
            world.alter_topic(TOPIC, DISKLESS);
        }
        let mut client = world.client(id);
        world.complete(async move {
            admin::find_coordinator(&mut client, 1).await;
            tasks::sleep(Duration::from_secs(1)).await;
            let init = InitProducerIdRequest {
                transactional_id: Some(id.into()),
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let InitProducerIdResponse { producer_id, producer_epoch, .. } = client.ask(4, &init).await.unwrap();
            let mut builder = BatchBuilder::new(0).producer(producer_id, producer_epoch, 0).transactional();
            builder.append(client.now_ms(), None, Some(id.as_bytes()), &[]);
            let response =
                client.ask(12, &produce(&(TOPIC.to_owned(), 0), builder.build().unwrap(), Some(id))).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
            let end = EndTxnRequest {
                transactional_id: id.into(),
                producer_id,
                producer_epoch,
                committed,
                ..Default::default()
            };
            assert!(!committed || client.ask(5, &end).await.unwrap().error_code == 0);
        });
    }
    let found = world.restored().committed_records(TOPIC, 0);
    assert_eq!(found.iter().map(|it| it.offset).collect::<Vec<_>>(), [0, 1, 2, 4]);
}

#[test]
fn rebuild_continues_after_a_kill_at_any_step() {
    let mut world = diskless(DISKLESS);
    world.roll(A);
    world.write(A, "second");
    world.run_for(15_000);
    let mut restored = world.restored_as(&with_store(Shape { breaks: 0, ..Shape::single(1) }), "second", false);
    restored.bucket.set_faults(Faults::latency());
    for end in 0..3 {
        let has_reached = |it: &World| it.replica(1).is_some_and(|it| it.log_end() >= end);
        assert!((0..WAIT_MS).any(|_| restored.run_until(0, has_reached)));
        restored.kill(1);
        restored.plan_start(1, 0);
    }
    // A restarted leader of a diskless topic starts from its checkpointed high watermark.
    let is_committed = |it: &World| it.replica(1).is_some_and(|it| it.is_leader() && it.high_watermark() == 2);
    restored.wait_for("the records are not committed again", WAIT_MS, is_committed);
    assert_eq!(restored.values(), ["first", "second"]);
}

#[test]
fn uncleanly_elected_replica_recovers_what_it_lacks_from_the_bucket() {
    for (is_empty, mode) in [(false, "never"), (true, "never"), (false, "always")] {
        let mut world = diskless(DISKLESS);
        world.alter_topic(TOPIC, &[("vltava.diskless.direct", mode)]);
        world.stop(C);
        world.write(A, "missed");
        world.run_for(6_000);
        world.kill(A);
        world.kill(B);
        if is_empty {
            world.replace_disk(C, &world.shape.format_of(C));
        }
        world.restart(C);
        world.run_for(10_000);
        world.force_elections();
        world.await_leadership(C);
        world.restart(B);
        world.restart(A);
        world.settle();
        assert_eq!(world.values(), ["first", "missed"], "W1");
    }
}
