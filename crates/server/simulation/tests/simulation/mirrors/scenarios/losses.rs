//! Runs in which a switch, a late config or the way back could lose records, or make a group skip them.

use super::*;

impl Pair {
    /// Fails over, and returns the request for the way back.
    pub(super) fn turn_back(&self, settings: &[(&str, &str)]) -> MirrorRequest {
        self.run("failover");
        self.run("delete");
        // The truncation of committed records is intended.
        self.source().misformatted.insert(1);
        MirrorRequest { truncate: true, ..self.target().creation(BACK, settings) }
    }
}

impl World {
    pub(super) fn until_blocked(&mut self, request: &MirrorRequest, reason: &str) {
        self.until(request, |it| it.blockers.iter().any(|it| it.contains(reason)));
    }

    /// Appends without a transaction coordinator.
    pub(super) fn append_batch(&mut self, builder: BatchBuilder) {
        let (leader, batch) = (self.leader(TOPIC, 0), builder.build().unwrap());
        self.complete(
            async move { leader.append_own(None, &batch, storage::Origin::Replication, None).map(drop).unwrap() },
        );
    }
}

#[test]
fn unclean_leader_that_missed_the_switch_forgets_the_producers_of_the_source() {
    let pair = pair_of(&single(), &shape(1), &[]).copy(&[]);
    pair.target().reassign(&[A, B]);
    pair.target().stop(B);
    pair.run("failover");
    pair.run("delete");
    let mut target = pair.target();
    target.stop(A);
    target.invariants.forget_records(TOPIC, 3);
    target.restart(B);
    target.force_elections();
    assert_eq!(target.append(TOPIC, Some((7, 0)), "new"), Ok(4));
    target.stop(B);
    target.restart(B);
    assert_eq!(target.append(TOPIC, Some((7, 0)), "new"), Ok(4), "the next election keeps the new producer");
}

#[test]
fn offsets_of_a_diverged_source_are_not_copied() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[("client.id", OLD_PROTOCOL)]);
    pair.source().commit_offset("g", 1);
    pair.source().run_for(3_000);
    pair.target().kill(1);
    pair.source().delete_topic();
    pair.source().create_topic(TOPIC, &[]);
    pair.source().append_each(&["1", "2", "3", "4"]);
    pair.source().commit_offset("g", 4);
    pair.target().restart(1);
    pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed");
    assert!(pair.run("failover").notes.iter().any(|it| it.contains("than its lag shows")));
    assert_eq!(pair.target().group_offset("g", TOPIC), 1);
}

#[test]
fn copy_is_compacted_only_if_the_source_still_compacts() {
    for policy in ["delete", "compact"] {
        let pair = pair_of(&single(), &single(), COMPACT).copy(&[("sync.interval.ms", "8000")]);
        pair.source().set_topic_config("cleanup.policy", policy);
        pair.source().append_each(&["d", "e", "f"]);
        assert!(!pair.target().machine(1).compact());
        pair.target().run_for(9_000);
        pair.target().machine(1).compact();
        assert_eq!(pair.target().values().len() == 6, policy == "delete");
    }
}

#[test]
fn copied_retention_applies_only_after_the_switch() {
    let pair = pair_of(&single(), &single(), &[("retention.ms", "5000")]).copy(&[("sync.interval.ms", "60000")]);
    pair.source().set_topic_config("retention.ms", "900000");
    pair.target().run_for(6_000);
    pair.target().machine(1).maintain();
    pair.run("promote");
    assert_eq!(pair.target().values(), ["a", "b", "c"]);
    assert_eq!(pair.target().leader(TOPIC, 0).log().options().retention_ms, 900_000);
}

#[test]
fn delete_retention_that_was_lowered_during_a_pause_fails_the_topic() {
    let pair = pair_of(&single(), &single(), &COMPACT[..3]).copy(&[("sync.interval.ms", "60000")]);
    pair.run("pause");
    pair.source().set_topic_config("delete.retention.ms", "500");
    pair.source().append_each(&["d", "e", "f"]);
    assert!(pair.source().machine(1).compact());
    pair.run("resume");
    pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains("delete.retention.ms"));
}

#[test]
fn compaction_configs_that_were_changed_and_restored_count_until_the_copy_has_caught_up() {
    let changes = [
        (&COMPACT[..3], "delete.retention.ms", ["500", "86400000"], true),
        (&COMPACT[..3], "delete.retention.ms", ["500", "86400000"], false),
        (&COMPACT[1..], "cleanup.policy", ["compact", "delete"], true),
    ];
    for (configs, name, values, is_during_pause) in changes {
        let pair = pair_of(&single(), &single(), configs).copy(&[]);
        let set = |value: &str| {
            pair.source().set_topic_config(name, value);
            pair.source().run_for(3_000);
        };
        values.into_iter().filter(|_| !is_during_pause).for_each(set);
        pair.run("pause");
        set(values[usize::from(!is_during_pause)]);
        pair.source().append_each(&["d", "e", "f"]);
        assert!(pair.source().machine(1).compact());
        set(values[1]);
        pair.target().stop(1);
        pair.target().restart(1);
        pair.run("resume");
        if is_during_pause {
            pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains("tombstones"));
        } else {
            pair.target().until_copied(FORTH, 6);
        }
    }
}

#[test]
fn copied_retention_deletes_only_what_the_source_has_deleted() {
    let pair = pair_of(&single(), &single(), &[("retention.ms", "20000")]).copy(&[("log.start.follow", "false")]);
    pair.source().delete_before(1);
    pair.source().append_each(&["d"]);
    for (wait_ms, values) in [(2_000, &["a", "b", "c", "d"][..]), (20_000, &["b", "c", "d"])] {
        pair.target().run_for(wait_ms);
        pair.target().machine(1).maintain();
        assert_eq!(pair.target().values(), values);
    }
}

#[test]
fn failover_suspends_cleanup_until_the_source_or_the_operator_confirms_the_configs() {
    const CONFIGS: &[(&str, &str)] = &[("cleanup.policy", "compact,delete"), ("retention.ms", "9000"), COMPACT[1]];
    for (at_source, ending, expected) in [("-1", "return", -1), ("8000", "return", 9_000), ("-1", "failover", 9_000)] {
        let pair = pair_of(&single(), &single(), CONFIGS).copy(&[("sync.interval.ms", "15000")]);
        pair.source().set_topic_config("retention.ms", at_source);
        pair.source().stop(1);
        assert!(pair.run("failover").notes.iter().any(|it| it.contains("--accept-retention")));
        pair.target().append_each(&["d"]);
        pair.target().run_for(9_500);
        pair.target().machine(1).maintain();
        assert!(!pair.target().machine(1).compact());
        assert_eq!(pair.target().values(), ["a", "b", "c", "d"]);
        pair.target().until(&action(FORTH, "delete"), |it| it.error_message.contains("--accept-retention"));
        if ending == "return" {
            pair.source().restart(1);
            pair.target().until(&action(FORTH, "describe"), |it| it.mirrors[0].problems.is_empty());
        } else {
            pair.target().until_done(&MirrorRequest { truncate: true, ..action(FORTH, ending) });
        }
        let leader = pair.target().leader(TOPIC, 0);
        assert_eq!((leader.log().options().retention_ms, leader.compactable_end()), (expected, Offset::MAX));
    }
}

#[test]
fn failover_takes_the_last_changes_of_a_source_that_responds() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[("sync.interval.ms", "600000")]);
    pair.source().set_topic_config("retention.ms", "900000000");
    pair.source().commit_offset("g", 2);
    pair.target().commit_offset("local", 1);
    pair.source().set_topic_config("retention.bytes", "1");
    pair.target().until_done(&MirrorRequest { dry_run: true, ..action(FORTH, "failover") });
    assert_eq!(pair.target().group_offset("g", TOPIC), -1);
    assert!(pair.run("failover").notes.is_empty());
    assert_eq!(pair.target().leader(TOPIC, 0).log().options().retention_ms, 900_000_000);
    assert_eq!(pair.target().leader(TOPIC, 0).log().options().retention_bytes, -1);
    assert_eq!(pair.target().group_offset("g", TOPIC), 2);
}

#[test]
fn deletion_of_a_group_follows_the_source_but_that_of_its_topic_does_not() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    ["deleted", "moved", "kept"].into_iter().for_each(|group| pair.source().commit_offset(group, 2));
    pair.source().run_for(3_000);
    pair.target().commit_offset("moved", 3);
    pair.target().commit_in_epoch("local", 1, -1);
    pair.target().stop(1);
    let groups_names = vec!["deleted".into(), "moved".into()];
    pair.source().call(2, wire::DeleteGroupsRequest { groups_names, ..Default::default() });
    pair.target().restart(1);
    pair.target().run_for(3_000);
    pair.target().until_done(&MirrorRequest { dry_run: true, ..action(FORTH, "promote") });
    pair.source().delete_topic();
    pair.source().run_for(2_000);
    pair.source().stop(1);
    pair.run("failover");
    let offsets = ["deleted", "moved", "kept", "local"].map(|group| pair.target().group_offset(group, TOPIC));
    assert_eq!(offsets, [-1, 3, 2, 1]);
}

#[test]
fn consumer_without_leader_epochs_keeps_its_offset_through_refreshes_and_a_change_of_coordinator() {
    let target = Shape { settings: vec![("offsets.retention.minutes", "1")], ..single() };
    let pair = pair_of(&single(), &target, &[]).copy(&[]);
    let groups = ["ahead", "level", "copied"];
    groups.into_iter().for_each(|group| pair.source().commit_offset(group, 1));
    pair.source().run_for(3_000);
    pair.target().commit_in_epoch("ahead", 2, -1);
    pair.target().commit_in_epoch("level", 1, -1);
    pair.run("pause");
    pair.source().run_for(20_000);
    pair.run("resume");
    pair.source().run_for(16_000);
    pair.target().stop(1);
    groups.into_iter().for_each(|group| pair.source().commit_offset(group, 0));
    pair.target().restart(1);
    pair.source().run_for(3_000);
    assert_eq!(groups.map(|group| pair.target().group_offset(group, TOPIC)), [2, 1, 0]);
    let groups_names = groups.map(Into::into).to_vec();
    pair.source().call(2, wire::DeleteGroupsRequest { groups_names, ..Default::default() });
    pair.source().run_for(2_000);
    pair.run("promote");
    assert_eq!(groups.map(|group| pair.target().group_offset(group, TOPIC)), [2, 1, -1]);
}

#[test]
fn copied_offset_that_the_source_lacks_blocks_a_promotion() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let alter = |excluded| with_settings(action(FORTH, "alter"), &[("groups.exclude", excluded)]);
    pair.source().commit_offset("g", 2);
    pair.source().run_for(3_000);
    pair.target().until_done(&alter("g"));
    pair.source().run_for(2_000);
    pair.source().call(2, wire::DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() });
    pair.target().until_done(&alter("other"));
    pair.target().until_blocked(&action(FORTH, "promote"), "group g has offsets of t here that the source lacks");
}

#[test]
fn one_reused_address_only_stalls_the_copy() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[("bootstrap.servers", "node-1:9092,node-2:9092")]);
    NETWORKS.with_borrow_mut(|all| all.swap(0, 1));
    pair.source().stop(1);
    pair.target().until_topic(FORTH, TOPIC, |it| it.state == "stalled" && it.error.contains("belongs to cluster"));
    NETWORKS.with_borrow_mut(|all| all.swap(0, 1));
    pair.source().restart(1);
    pair.source().append_each(&["d"]);
    pair.target().until_copied(FORTH, 4);
}

#[test]
fn failback_takes_the_lower_offsets_of_the_standby() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let request = pair.turn_back(&[]);
    pair.source().commit_offset("g", 3);
    pair.target().commit_offset("g", 1);
    pair.source().until_done(&request);
    pair.source().until_done(&action(BACK, "promote"));
    assert_eq!(pair.source().offset_at_any_broker("g"), 1);
}

#[test]
fn failback_keeps_history_that_the_standby_has_deleted() {
    let pair = pair_of(&single(), &single(), &[("retention.ms", "-1")]).copy(&[]);
    let request = pair.turn_back(&[]);
    pair.target().delete_before(2);
    pair.source().until_blocked(&request, "2 old records");
    pair.target().set_topic_config("retention.ms", "600000");
    pair.source().until_blocked(&request, "retention.ms=600000 would delete");
    let request =
        pair.target().creation(BACK, &[("log.start.follow", "false"), ("topic.properties.exclude", "retention.ms")]);
    pair.source().until_done(&request);
    pair.source().until_done(&action(BACK, "promote"));
    assert_eq!(pair.source().values(), ["a", "b", "c"]);
    assert_eq!(pair.source().leader(TOPIC, 0).log().options().retention_ms, -1);
}

#[test]
fn failback_waits_for_an_open_transaction_and_saves_its_records() {
    fail_back_with_split_transaction(false);
}

#[test]
fn split_transaction_is_saved_after_a_crash_that_follows_the_truncation() {
    fail_back_with_split_transaction(true);
}

fn fail_back_with_split_transaction(crashes: bool) {
    let pair = pair_of(&single(), &single(), &[]).copy(&[]);
    let (mut records, now_ms) = (BatchBuilder::new(0).producer(8, 0, 0).transactional(), pair.source().clock.now_ms());
    records.append(now_ms, None, Some(&[b'x'; 5_000][..]), &[]);
    pair.source().append_batch(records);
    pair.target().until_topic(FORTH, TOPIC, |it| it.partitions[0].end_offset == 4);
    let request = pair.turn_back(&[]);
    let mut old = pair.source();
    old.until_blocked(&request, "open transaction");
    let marker = batch::EndTransactionMarker { committed: true, coordinator_epoch: 0 };
    old.append_batch(BatchBuilder::end_transaction(8, 0, now_ms, marker));
    if crashes {
        // The marker's copy fits, and the transaction's does not.
        old.machine(1).node().unwrap().directories.at(0).unwrap().limit_copies(18_000);
    }
    assert!(old.until_done(&request).notes.iter().any(|it| it.contains("may have committed here")));
    if crashes {
        old.run_for(2_000);
        assert_eq!(old.leader(TOPIC, 0).log_end(), 4);
        old.lose_power(1);
        old.restart(1);
    }
    old.until_done(&action(BACK, "promote"));
    let copies = old.machine(1).node().unwrap().directories.at(0).unwrap().strays().unwrap();
    assert!(copies.len() == 2 && copies.iter().any(|it| it.bytes > 5_000));
}

#[test]
fn records_that_the_source_has_deleted_do_not_return_after_a_switch_and_a_crash() {
    let values = [("promote", 0), ("failover", 10_000)].map(|(switch, delay_ms)| {
        // The rate delays the fetch that shows the deletion.
        let pair = pair_of(&single(), &single(), &[]).copy(&[("bytes.per.second", "10")]);
        pair.source().delete_before(2);
        let mut target = pair.target();
        target.run_for(delay_ms);
        target.until_done(&action(FORTH, switch));
        let before = target.leader(TOPIC, 0).log_start();
        target.kill(1);
        target.restart(1);
        (before, target.values().concat())
    });
    assert!(values.iter().all(|(start, values)| *start == 2 && values == "c"), "{values:?}");
}
