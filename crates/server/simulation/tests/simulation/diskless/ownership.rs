//! Who owns the bucket: restores beside a running cluster, claims, wrong URLs, and the loss of the bucket.

use bucket_client::Faults;
use remote_storage::wal::{Claim, ClaimError, Claimed, Restore, RestoreError, orphans, reported_losses};
use tiering::{Lineage, Owner};
use types::ErrorCode;

use super::replication::diskless;
use super::restore::{dry_run, restore_as};
use super::{DISKLESS, with_store};
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, cluster, shape};
use crate::shape::Shape;
use crate::world::World;

impl World {
    pub(super) fn claim(&mut self, incarnation: u64, accept_loss: bool) -> Result<Claimed, ClaimError> {
        let mut claim = Claim::default();
        claim.cluster_id = self.machine(A).node().unwrap().cluster_id.to_string();
        claim.incarnation = incarnation;
        claim.accept_loss = accept_loss;
        let store = self.bucket.store();
        self.complete(async move { claim.run(&store).await })
    }

    fn empty_bucket(&self) {
        self.bucket.objects().keys().for_each(|name| self.bucket.remove(name));
    }

    /// As if both clusters had used one bucket.
    fn take_bucket_of(&self, other: &World) {
        self.empty_bucket();
        other.bucket.objects().into_iter().for_each(|(name, bytes)| self.bucket.insert(name, bytes));
    }

    fn restored_on_one_node(&self, cluster_id: &str) -> World {
        self.restored_as(&with_store(Shape { breaks: 0, ..Shape::single(1) }), cluster_id, false)
    }

    fn write_to_leader(&mut self, value: &str) {
        self.write(self.registration().leader, value);
    }

    /// Sends a record every 100 ms.
    fn produce_for(&mut self, ms: u64) {
        for _ in 0..ms / 100 {
            self.begin(self.send(A, "steady"));
            self.run_for(100);
        }
    }
}

#[test]
fn restore_takes_the_bucket_of_a_running_cluster_only_with_a_flag_and_a_claim_gives_it_back() {
    let mut world = diskless(DISKLESS);
    world.commit_for("group", 1);
    world.run_for(12_000);
    let before = world.bucket.objects();
    let mut restore = restore_as("second");
    restore.take_over = false;
    assert!(matches!(world.prepare_restore(restore), Err(RestoreError::Running(_))));
    assert!(world.bucket.objects() == before);
    world.write(A, "kept");

    world.prepare_restore(restore_as("second")).unwrap();
    world.await_condition("store-taken");
    assert_eq!(world.claim(0, false).unwrap().abandoned, [1]);
    world.await_no_conditions();
    world.write_to_leader("returned");
    world.check_bucket();
    let mut restored = world.restored_on_one_node("third");
    assert_eq!(restored.values(), ["first", "kept", "returned"]);
    assert_eq!(restored.offset_of("group"), 1);
}

#[test]
fn busy_cluster_sends_few_gets_besides_its_downloads() {
    let mut shape = with_store(shape(2));
    // No sweep falls into the test.
    shape.settings.retain(|it| it.0 != "vltava.backup.offsets.interval.ms");
    let mut world = cluster(&shape, &[A, B, C], DISKLESS);
    world.bucket.set_faults(Faults::latency());
    world.produce_for(2_000);
    let (gets, objects) = (world.bucket.stats().gets, world.wal_objects().len());
    world.produce_for(12_000);
    let downloads = 2 * (world.wal_objects().len() - objects) as u64;
    let others = (world.bucket.stats().gets - gets).saturating_sub(downloads);
    // The leader reads the owner every 2 s, and each follower every 4 s. Looking for challenges would add 36.
    assert!(downloads >= 90 && others <= 16, "{downloads} downloads and {others} other GETs");
}

#[test]
fn restore_finds_an_owner_whenever_its_uploads_end_and_never_changes_the_owner_object() {
    let mut world = diskless(DISKLESS);
    let owner = world.bucket.objects()[Owner::NAME].clone();
    world.bucket.deny_writes(|client, name, _| client == -1 && name == Owner::NAME);
    for busy_ms in [0, 400, 800, 1_000, 1_200, 1_400, 1_800, 2_400, 6_000] {
        world.produce_for(1_500);
        let mut restore = restore_as("second");
        restore.take_over = false;
        let (store, now_ms) = (world.bucket.store(), world.clock.now_ms());
        let result = world.begin(async move { restore.prepare(&store, now_ms).await.map(drop) });
        world.produce_for(busy_ms);
        assert!(busy_ms < 6_000 || result.lock().is_some(), "the restore waits for the end of the uploads");
        let result = world.finish(&result);
        assert!(matches!(result, Err(RestoreError::Running(_))), "after {busy_ms} ms: {result:?}");
    }
    assert_eq!(world.bucket.objects()[Owner::NAME], owner);
}

#[test]
fn restore_finds_the_followers_of_a_leader_that_has_just_lost_the_store() {
    let mut world = diskless(DISKLESS);
    world.bucket.deny_writes(|client, name, _| client == -1 && name == Owner::NAME);
    world.produce_for(3_000);
    world.bucket.set_reachable(A, false);
    let mut restore = restore_as("second");
    restore.take_over = false;
    assert!(matches!(world.prepare_restore(restore), Err(RestoreError::Running(_))));
}

#[test]
fn restore_finds_an_owner_that_has_not_noticed_its_claim_yet() {
    let mut world = diskless(DISKLESS);
    for pause_ms in [0, 1_000, 2_000, 3_000] {
        world.run_for(8_000 + pause_ms);
        world.claim(0, false).unwrap();
        let owner = world.bucket.objects()[Owner::NAME].clone();
        let mut restore = restore_as("second");
        restore.take_over = false;
        assert!(matches!(world.prepare_restore(restore), Err(RestoreError::Running(_))), "after {pause_ms} ms");
        assert_eq!(world.bucket.objects()[Owner::NAME], owner);
    }
}

#[test]
fn restore_returns_the_bucket_to_an_owner_that_only_uploads() {
    let mut world = diskless(DISKLESS);
    let objects = world.bucket.objects();
    let (name, content) = objects.iter().rfind(|it| it.0.contains("/wal/")).unwrap();
    [A, B, C].into_iter().for_each(|it| world.kill(it));
    world.bucket.remove(name);
    let mut restore = restore_as("second");
    restore.take_over = false;
    restore.accept_loss = true;
    let (store, now_ms) = (world.bucket.store(), world.clock.now_ms());
    let result = world.begin(async move { restore.prepare(&store, now_ms).await.map(drop) });
    world.wait_for("no takeover", WAIT_MS, |it| it.bucket.objects()[Owner::NAME] != objects[Owner::NAME]);
    world.bucket.insert(name, content.clone());
    assert!(matches!(world.finish(&result), Err(RestoreError::Running(_))));
    assert_eq!(world.bucket.objects()[Owner::NAME], objects[Owner::NAME]);
}

#[test]
fn restore_returns_the_bucket_to_an_owner_that_responds_late() {
    let mut world = diskless(DISKLESS);
    [A, B, C].into_iter().for_each(|it| world.bucket.set_reachable(it, false));
    let mut restore = restore_as("second");
    restore.take_over = false;
    let (store, now_ms) = (world.bucket.store(), world.clock.now_ms());
    let result = world.begin(async move { restore.prepare(&store, now_ms).await.map(drop) });
    let is_taken = |it: &World| Owner::decode(&it.bucket.objects()[Owner::NAME]).unwrap().incarnation == 1;
    world.wait_for("no takeover", WAIT_MS, is_taken);
    [A, B, C].into_iter().for_each(|it| world.bucket.set_reachable(it, true));
    assert!(matches!(world.finish(&result), Err(RestoreError::Running(_))));
    world.await_no_conditions();
    world.write_to_leader("second");
}

#[test]
fn records_of_a_mistaken_restore_never_replace_those_of_the_cluster_that_continues() {
    for is_claimed in [true, false] {
        let mut world = diskless(DISKLESS);
        world.run_for(12_000);
        let owner = world.bucket.objects()[Owner::NAME].clone();
        let mut mistake = world.restored();
        mistake.write_to_leader("mistake");
        if is_claimed {
            mistake.roll(mistake.registration().leader);
        }
        mistake.run_for(12_000);
        world.run_for((mistake.clock.now_ms() - world.clock.now_ms()) as u64);
        world.take_bucket_of(&mistake);
        assert!(matches!(world.claim(0, false), Err(ClaimError::Diverged(_))));
        if is_claimed {
            world.claim(0, true).unwrap();
        } else {
            // What an operator of an earlier release had to do.
            world.bucket.insert(Owner::NAME, owner);
        }
        // A restart also causes a new backup.
        world.alter_topic(TOPIC, &[("retention.ms", "-1")]);
        world.run_for(11_000);
        world.write_to_leader("continued");
        let shape = with_store(Shape { breaks: 0, ..Shape::single(1) });
        assert_eq!(world.restored_as(&shape, "third", !is_claimed).values(), ["first", "continued"]);
    }
}

#[test]
fn restore_without_a_current_owner_object_ignores_an_earlier_cluster_whose_clock_was_ahead() {
    let mut world = diskless(DISKLESS);
    let mut second = world.restored();
    second.write_to_leader("second");
    world.run_for((second.clock.now_ms() - world.clock.now_ms()).max(0) as u64 + 5_000);
    world.alter_topic(TOPIC, &[("retention.ms", "-1")]);
    world.run_for(11_000);
    // Also its owner object, and the backup that the restored cluster has not deleted yet.
    world.bucket.objects().into_iter().for_each(|(name, bytes)| second.bucket.insert(name, bytes));
    assert_eq!(second.restored_on_one_node("third").values(), ["first", "second"]);
    second.bucket.remove(Owner::NAME);
    assert_eq!(second.restored_on_one_node("third").values(), ["first", "second"]);
}

#[test]
fn restore_names_the_records_that_it_would_set_aside_and_can_continue_either_cluster() {
    let mut world = diskless(DISKLESS);
    let mut second = world.restored();
    second.write_to_leader("second");
    // By the clocks, the restored cluster ran last.
    second.run_for(12_000);
    world.write_to_leader("continued");
    world.bucket.objects().into_iter().for_each(|(name, bytes)| second.bucket.insert(name, bytes));
    [A, B, C].into_iter().for_each(|it| second.kill(it));
    let before = second.bucket.objects();
    let lost = format!("(offsets 1-1 of {TOPIC}-0)");
    assert!(second.prepare_restore(dry_run()).unwrap().0.not_carried.iter().any(|it| it.contains(&lost)));
    let Err(RestoreError::Diverged(message)) = second.prepare_restore(restore_as("third")) else { panic!("restored") };
    assert!(message.contains(&lost) && message.contains("--cluster-id second --incarnation 1`"), "{message}");
    assert!(second.bucket.objects() == before);
    let shape = with_store(Shape { breaks: 0, ..Shape::single(1) });
    assert_eq!(second.restored_as(&shape, "third", true).values(), ["first", "continued"]);

    let mut claim = Claim::default();
    claim.cluster_id = "second".to_owned();
    claim.incarnation = 1;
    let store = second.bucket.store();
    second.complete(async move { claim.run(&store).await }).unwrap();
    assert_eq!(second.restored_on_one_node("third").values(), ["first", "second"]);
}

#[test]
fn claim_finds_the_segments_of_a_first_restore_whose_metadata_a_second_one_has_deleted() {
    let mut world = diskless(&[("remote.storage.enable", "true")]);
    world.roll(A);
    world.run_for(12_000);
    let mut second = world.restored_on_one_node("second");
    second.await_leadership(1);
    second.write(1, "mistake");
    second.roll(1);
    second.run_for(12_000);
    let mut third = second.restored_on_one_node("third");
    let has_metadata = |it: &World| it.bucket.objects().keys().any(|name| name.starts_with("vltava/1/metadata/"));
    third.wait_for("the metadata stays", WAIT_MS, |it| !has_metadata(it));

    // Either kind of object is enough.
    for lost in [&["/epochs"][..], &["/marks/1-", "/receipts/1-"]] {
        world.take_bucket_of(&third);
        let names = world.bucket.objects().into_keys();
        names.filter(|name| lost.iter().any(|it| name.contains(it))).for_each(|name| world.bucket.remove(name));
        let error = world.claim(0, false).unwrap_err().to_string();
        assert!(error.contains(&format!("(offsets 1-1 of {TOPIC}-0)")), "{error}");
    }
    assert_eq!(world.claim(0, true).unwrap().lost[0].offsets, 1..2);
    world.run_for(12_000);
    world.write_to_leader("continued");
    world.roll(world.registration().leader);
    world.run_for(12_000);
    assert_eq!(world.restored_on_one_node("fourth").values(), ["first", "continued"]);
}

#[test]
fn truncation_by_a_mistaken_restore_does_not_void_the_records_of_the_cluster_that_continues() {
    let mut world = diskless(DISKLESS);
    world.run_for(12_000);
    let mut second = world.restored_on_one_node("second");
    second.await_leadership(1);
    let replica = second.replica(1).unwrap();
    let cut = tiering::Cut { leader_epoch: replica.leader_epoch(), offset: 1 };
    let name = cut.name(&replica_manager::partition::Tiered::of(&replica).id());
    drop(replica);
    let store = second.bucket.store();
    second.complete(async move { store.put(&name, Default::default()).await.unwrap() });
    world.take_bucket_of(&second);
    assert!(matches!(world.claim(0, false), Err(ClaimError::Diverged(_))));
    world.claim(0, true).unwrap();
    world.run_for(12_000);
    world.write_to_leader("continued");
    world.run_for(12_000);
    assert_eq!(world.restored_on_one_node("third").values(), ["first", "continued"]);
}

#[test]
fn tiered_partition_gets_a_leader_without_the_store_only_if_it_is_known_to_be_empty() {
    let tiered = &[("remote.storage.enable", "true")][..];
    let like_a_changelog = &[("diskless.enable", "true"), ("vltava.diskless.direct", "always")][..];
    for (configs, is_known) in [(tiered, true), (tiered, false), (like_a_changelog, true)] {
        let shape = with_store(shape(1));
        let mut world = cluster(&shape, &[A], configs);
        world.run_for(6_000);
        world.bucket.set_available(false);
        let directory = world.machine(A).node().unwrap().directories.at(world.replica(A).unwrap().directory()).cloned();
        let directory = directory.unwrap();
        if !is_known {
            directory.disk().remove_file(&directory.path().join("vltava-empty")).unwrap();
        }
        drop(directory);
        [A, B, C].into_iter().for_each(|it| world.kill(it));
        [A, B, C].into_iter().for_each(|it| world.plan_start(it, 0));
        let leads = |it: &World| it.replica(A).is_some_and(|it| it.is_leader());
        assert_eq!(world.run_until(60_000, leads), is_known);
        if is_known {
            world.write(A, "first");
        }
    }
}

#[test]
fn restored_cluster_never_fills_an_empty_bucket_by_itself_and_a_claim_keeps_its_ancestors() {
    let second = diskless(DISKLESS).restored();
    let mut third = second.restored_as(&second.shape, "third", false);
    third.settle();
    assert_eq!(third.claim(0, true).unwrap().abandoned, [0; 0]);
    third.bucket.set_url("s3://simulated/moved");
    third.claim(0, false).unwrap();
    third.run_for(5_000);
    [A, B, C].into_iter().for_each(|it| third.stop(it));
    third.empty_bucket();
    [A, B, C].into_iter().for_each(|it| third.restart(it));
    third.await_condition("store-lost");
    assert!(third.bucket.objects().is_empty());
}

#[test]
fn restore_finds_the_last_cluster_without_its_owner_object_and_with_a_stale_one() {
    let world = diskless(DISKLESS);
    let stale = world.bucket.objects()[Owner::NAME].clone();
    let mut second = world.restored();
    second.run_for(15_000);
    second.write_to_leader("second");
    second.bucket.insert(Owner::NAME, stale);
    assert_eq!(second.restored_on_one_node("third").values(), ["first", "second"]);
    second.bucket.remove(Owner::NAME);
    assert_eq!(second.restored_on_one_node("third").values(), ["first", "second"]);
}

#[test]
fn running_cluster_writes_a_lost_owner_lineage_and_backup_again() {
    let mut world = diskless(DISKLESS);
    world.commit_for("group", 1);
    world.run_for(12_000);
    world.bucket.remove(Owner::NAME);
    world.run_for(5_000);
    world.write(A, "second");
    let is_backup = |name: &&String| name.starts_with("vltava/") && !name.contains("/wal/") && *name != Owner::NAME;
    world.bucket.objects().keys().filter(is_backup).for_each(|name| world.bucket.remove(name));
    world.run_for(65_000);
    assert!(world.bucket.objects().contains_key(&Lineage::name(0)));
    let mut restored = world.restored_on_one_node("second");
    assert_eq!(restored.values(), ["first", "second"]);
    assert_eq!(restored.offset_of("group"), 1);
}

#[test]
fn corrupt_backups_are_a_loss_that_can_be_accepted() {
    let mut world = diskless(DISKLESS);
    world.commit_for("group", 1);
    world.run_for(12_000);
    let objects = world.bucket.objects();
    for part in ["/metadata/", "/offsets/"] {
        let (name, bytes) = objects.iter().rfind(|it| it.0.contains(part)).unwrap();
        world.bucket.insert(name, bytes.slice(1..));
        assert!(world.prepare_restore(dry_run()).unwrap().0.unreadable.contains(name));
        assert_eq!(world.restored_as(&world.shape, "second", true).values(), ["first"]);
        world.bucket.insert(name, bytes.clone());
    }
}

#[test]
fn late_node_joins_a_restored_cluster_only_while_it_runs() {
    let mut second = diskless(DISKLESS).restored();
    second.run_for(3_000);
    let (report, format) = second.prepare_restore(restore_as("second")).unwrap();
    assert!(report.joins && format.is_some_and(|it| it.scram.is_empty()));
    [A, B, C].into_iter().for_each(|it| second.bucket.set_reachable(it, false));
    assert!(matches!(second.prepare_restore(restore_as("second")), Err(RestoreError::UsedClusterId(_))));
}

#[test]
fn restore_names_the_topics_that_get_fewer_replicas() {
    let mut restore = dry_run();
    restore.brokers = vec![A, B];
    let restored = diskless(DISKLESS).prepare_restore(restore).unwrap().0;
    assert_eq!((restored.fewer_replicas[TOPIC], restored.replication_factors[TOPIC]), ((3, 2), 2));
}

#[test]
fn later_node_reports_the_replicas_that_the_first_one_has_chosen() {
    let mut world = diskless(DISKLESS);
    for brokers in [vec![A], vec![A, B, C]] {
        let mut restore = dry_run();
        (restore.dry_run, restore.take_over, restore.brokers) = (false, true, brokers);
        restore.format.cluster_id = "dGhlLW90aGVyLWNsdXN0ZQ".to_owned();
        let restored = world.prepare_restore(restore).unwrap().0;
        assert_eq!((restored.brokers.len(), restored.replication_factors[TOPIC]), (1, 1));
    }
}

#[test]
fn cluster_continues_with_its_disks_after_the_loss_of_the_bucket() {
    let mut world = diskless(&[("diskless.enable", "true"), ("local.retention.ms", "0")]);
    // On all replicas, because the leader can change and the next one would keep the record.
    let is_deleted = |world: &World| [A, B, C].iter().all(|it| world.replica(*it).unwrap().local_start() == 1);
    world.wait_for("the segment stays", WAIT_MS, is_deleted);
    world.alter_topic(TOPIC, &[("local.retention.ms", "-2")]);
    world.run_for(500);
    world.write(A, "tiered and local");
    world.roll(A);
    world.write(A, "local");
    world.run_for(6_000);
    world.empty_bucket();
    world.await_condition("store-lost");
    world.run_for(4_000);
    let waiting = world.begin(world.send(A, "waits"));
    world.run_for(2_000);
    assert_ne!(*waiting.lock(), Some(Some(ErrorCode::None)));
    assert!(matches!(world.claim(0, false), Err(ClaimError::Empty(_))));

    let incarnation = world.claim(0, true).unwrap().incarnation;
    let store = world.bucket.store();
    let reported = world.complete(async move { reported_losses(&store, incarnation).await }).unwrap();
    assert!(reported.is_complete);
    assert_eq!(Vec::from_iter(reported.lost.iter().map(ToString::to_string)), [format!("offsets 0-0 of {TOPIC}-0")]);
    world.await_no_conditions();
    world.write_to_leader("after");
    world.run_for(8_000);
    world.check_bucket();
    let values = world.values();
    assert_eq!(values[..2], ["tiered and local", "local"]);
    assert_eq!(world.restored_on_one_node("second").values(), values);
}

#[test]
fn other_url_is_not_used_until_it_is_claimed_and_an_emptied_bucket_is_filled_again_after_a_restart() {
    let mut world = diskless(DISKLESS);
    world.run_for(12_000);
    // A copy of the bucket.
    world.bucket.set_url("s3://simulated/copy");
    world.await_condition("store-wrong-url");
    world.run_for(4_000);
    let before = world.bucket.objects();
    world.begin(world.send(A, "waits"));
    world.run_for(3_000);
    assert_eq!(world.replica(A).unwrap().high_watermark(), 1);
    assert!(before.keys().all(|name| world.bucket.objects().contains_key(name)));
    world.claim(0, false).unwrap();
    world.await_no_conditions();

    [A, B, C].into_iter().for_each(|it| world.stop(it));
    world.empty_bucket();
    [A, B, C].into_iter().for_each(|it| world.restart(it));
    world.settle();
    world.write_to_leader("last");
    let values = world.values();
    assert_eq!(world.restored_on_one_node("second").values(), values);
}

#[test]
fn rehearsed_restore_serves_the_records_and_changes_nothing() {
    let mut world = diskless(&[("diskless.enable", "true"), ("retention.ms", "40000")]);
    world.roll(A);
    world.write(A, "second");
    world.commit_for("group", 1);
    world.commit_for("ahead", 9);
    world.run_for(12_000);
    let mut flags = Restore::default();
    flags.read_only = true;
    let mut rehearsal = world.restored_by(&world.shape, "rehearsal", &flags);
    rehearsal.settle();
    assert_eq!(rehearsal.values(), ["first", "second"]);
    assert_eq!(rehearsal.offset_of("group"), 1);
    assert_eq!(rehearsal.offset_of("ahead"), 2);
    let leader = rehearsal.registration().leader;
    assert_eq!(rehearsal.complete(rehearsal.send(leader, "rejected")), Some(ErrorCode::PolicyViolation));
    rehearsal.commit_for("group", 2);
    rehearsal.alter_topic(TOPIC, &[("retention.ms", "1")]);
    rehearsal.run_for(12_000);
    rehearsal.await_no_conditions();
    rehearsal.stop(leader);
    let stats = rehearsal.bucket.stats();
    assert_eq!((stats.puts, stats.deletes), (0, 0));
}

#[test]
fn restored_cluster_deletes_the_old_backups_and_deleted_topics_and_the_rest_is_listed() {
    let mut world = diskless(&[("remote.storage.enable", "true")]);
    world.roll(A);
    world.run_for(12_000);
    let mut segment = world.bucket.objects();
    segment.retain(|name, _| !name.starts_with("vltava/"));
    assert_eq!(segment.len(), 3);
    world.delete_diskless_topic();
    let is_marked = |it: &World| it.bucket.objects().keys().any(|name| name.starts_with("vltava/deleted/"));
    world.wait_for("no marker", WAIT_MS, is_marked);
    world.run_for(300);
    assert!(is_marked(&world));
    // As if the deletions had failed, beside a topic that is newer than the backup.
    segment.iter().for_each(|(name, bytes)| world.bucket.insert(name, bytes.clone()));
    let unknown = format!("newer-{}/0/00000000000000000000-id.log", types::Uuid::from_bytes([7; 16]));
    world.bucket.insert(&unknown, "records".into());

    let mut restored = world.restored_on_one_node("second");
    let is_left = |name: &String| segment.contains_key(name) || name.starts_with("vltava/0/metadata/");
    restored.wait_for("objects stay", WAIT_MS, |it| !it.bucket.objects().keys().any(is_left));
    let store = restored.bucket.store();
    let listed = restored.complete(async move { orphans(&store).await }).unwrap();
    assert_eq!(listed.into_iter().map(|it| it.name).collect::<Vec<_>>(), [unknown]);
}
