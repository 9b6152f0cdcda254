//! Directed runs of a mirror: what follows the source, what stops a topic, and the way back.

mod compaction;
mod conditions;
mod failback;
mod holes;
mod losses;
mod operators;
mod queues;
mod rehearsals;
mod store;
mod streams;

use metadata::ConfigResource;
use wire::{
    CreatePartitionsRequest, DeleteRecordsRequest, DeleteTopicsRequest, IncrementalAlterConfigsRequest,
    OffsetCommitRequest, Request, create_partitions_request, delete_records_request,
    incremental_alter_configs_request as alter, offset_commit_request,
};

use super::*;
use crate::clients::admin;
use crate::scenarios::{A, B, C, TOPIC, WAIT_MS, shape};

const COMPACT: &[(&str, &str)] = &[
    ("cleanup.policy", "compact"),
    ("segment.ms", "100"),
    ("min.cleanable.dirty.ratio", "0.01"),
    ("delete.retention.ms", "5000"),
];

/// The short form runs only the first variant of a scenario that needs several brokers.
fn variants<T>(all: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    all.into_iter().take(if is_short() { 1 } else { usize::MAX })
}

fn single() -> Shape {
    Shape { breaks: 0, ..Shape::single(2) }
}

/// Two clusters. The source has a topic with the records a, b and c of producer 7.
fn pair_of(source: &Shape, target: &Shape, configs: &'static [(&str, &str)]) -> Pair {
    let pair = Pair::new(source, target);
    pair.0.iter().for_each(|world| world.borrow_mut().outages.is_directed = true);
    pair.source().create_topic(TOPIC, configs);
    for (sequence, value) in (0..).zip(["a", "b", "c"]) {
        pair.source().append(TOPIC, Some((7, sequence)), value).unwrap();
    }
    pair
}

impl Pair {
    fn copy(self, settings: &[(&str, &str)]) -> Pair {
        self.create(&[&[("sync.interval.ms", "500")], settings].concat());
        self.target().until_copied(FORTH, 3);
        self
    }

    fn run(&self, what: &str) -> MirrorResponse {
        let response = self.target().until_done(&action(FORTH, what));
        self.target().run_for(1_000);
        response
    }

    /// After a permanent failure, the topic keeps its records and can be made writable.
    fn assert_fails(&self, cause: &str) {
        let mut target = self.target();
        target.until_topic(FORTH, TOPIC, |it| {
            it.state == "failed" && it.error.contains(cause) && it.error.contains("vltava mirrors")
        });
        target.run_for(2_000);
        target.kill(1);
        target.restart(1);
        target.until_topic(FORTH, TOPIC, |it| it.state == "failed");
        assert_eq!(target.mirror_conditions(), ["mirror-failed"]);
        assert_eq!(target.values(), ["a", "b", "c"]);
        target.until(&action(FORTH, "promote"), |it| it.error_message.contains("has failed"));
        target.until_done(&MirrorRequest { topics: TOPIC.into(), ..action(FORTH, "failover") });
        assert_eq!(target.append(TOPIC, None, "local"), Ok(4));
    }
}

impl World {
    fn call<R: Request<Response: Send> + Send + Sync + 'static>(&mut self, version: i16, request: R) -> R::Response {
        let (network, broker) = (self.network.clone(), self.shape.brokers[0]);
        self.complete(async move {
            Connection::open(&network, broker, "admin", Random::seeded(0))
                .unwrap()
                .ask(version, &request)
                .await
                .unwrap()
        })
    }

    fn create_topic(&mut self, name: &'static str, configs: &'static [(&str, &str)]) {
        let mut client = self.client("admin");
        self.complete(async move { admin::create(&mut client, name, 1, configs).await });
    }

    fn delete_topic(&mut self) {
        self.call(5, DeleteTopicsRequest { topic_names: vec![TOPIC.into()], timeout_ms: 5_000, ..Default::default() });
    }

    fn delete_before(&mut self, offset: Offset) {
        let partitions = vec![delete_records_request::Partition { offset, ..Default::default() }];
        let topics = vec![delete_records_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
        self.call(2, DeleteRecordsRequest { topics, timeout_ms: 5_000, ..Default::default() });
    }

    fn grow_to(&mut self, count: i32) -> ErrorCode {
        let topics = vec![create_partitions_request::Topic {
            name: TOPIC.into(),
            count,
            assignments: None,
            ..Default::default()
        }];
        code(
            self.call(2, CreatePartitionsRequest { topics, timeout_ms: 5_000, ..Default::default() }).results[0]
                .error_code,
        )
    }

    fn set_topic_config(&mut self, name: &str, value: &str) {
        let configs = vec![alter::Config { name: name.into(), value: Some(value.into()), ..Default::default() }];
        let resources =
            vec![alter::Resource { resource_type: 2, resource_name: TOPIC.into(), configs, ..Default::default() }];
        assert_eq!(
            self.call(1, IncrementalAlterConfigsRequest { resources, ..Default::default() }).responses[0].error_code,
            0
        );
    }

    fn commit_offset(&mut self, group: &str, offset: Offset) {
        self.commit_in_epoch(group, offset, 0);
    }

    fn commit_in_epoch(&mut self, group: &str, committed_offset: Offset, committed_leader_epoch: i32) {
        let partitions =
            vec![offset_commit_request::Partition { committed_offset, committed_leader_epoch, ..Default::default() }];
        let topics = vec![offset_commit_request::Topic { name: TOPIC.into(), partitions, ..Default::default() }];
        let (request, mut client) =
            (OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() }, self.client("consumer"));
        self.complete(async move {
            while !client.ask(8, &request).await.is_ok_and(|it| it.topics[0].partitions[0].error_code == 0) {
                client.back_off().await;
            }
        });
    }

    /// For a world whose leaders are not observed, where an ordinary client would discard the response.
    fn offset_at_any_broker(&mut self, group: &str) -> Offset {
        let (network, brokers) = (self.network.clone(), self.shape.brokers.clone());
        let request = wire::OffsetFetchRequest { group_id: group.into(), topics: None, ..Default::default() };
        self.complete(async move {
            for broker in brokers {
                let mut connection = Connection::open(&network, broker, "admin", Random::seeded(0)).unwrap();
                if let Some(topic) = connection.ask(5, &request).await.unwrap().topics.first() {
                    return topic.partitions[0].committed_offset;
                }
            }
            -1
        })
    }

    /// Writes each value into a segment of its own, if the topic is compacted.
    fn append_each(&mut self, values: &[&str]) {
        for value in values {
            self.run_for(200);
            self.append(TOPIC, None, value).unwrap();
        }
    }

    fn until_copied(&mut self, mirror: &str, end: Offset) {
        self.until_topic(mirror, TOPIC, |it| {
            it.state == "mirroring" && (it.partitions[0].end_offset, it.lag_records) == (end, 0)
        });
        self.settle();
    }
}

#[test]
fn colliding_producer_loses_nothing_at_any_later_leader() {
    let pair = pair_of(&single(), &shape(1), &[]).copy(&[]);
    let (error, message) = pair.target().append(TOPIC, None, "early").unwrap_err();
    assert!(error == ErrorCode::PolicyViolation && message.contains("mirror 'forth'"), "{message}");
    pair.target().until(&action(FORTH, "delete"), |it| it.error_message.contains("still read-only"));
    pair.run("promote");
    pair.run("promote");
    pair.run("delete");
    let mut target = pair.target();
    for (sequence, value) in (0..).zip(["x", "y", "z"]) {
        for _retry in 0..2 {
            assert_eq!(target.append(TOPIC, Some((7, sequence)), value), Ok(4 + i64::from(sequence)));
        }
        // First a follower takes over, and then a replica that has read its producers from a snapshot.
        for broker in if sequence == 0 { vec![target.registration().leader] } else { vec![A, B, C] } {
            target.stop(broker);
            target.restart(broker);
            target.settle();
        }
    }
    assert_eq!(target.values(), ["a", "b", "c", "x", "y", "z"]);
}

#[test]
fn topics_partitions_and_configs_follow_and_local_changes_stay() {
    let source = Shape { settings: vec![("log.retention.ms", "-1")], ..single() };
    let pair = pair_of(&source, &single(), &[("segment.ms", "1000"), ("min.insync.replicas", "2")])
        .copy(&[("topics.include", "t.*")]);
    assert_eq!(pair.target().grow_to(3), ErrorCode::PolicyViolation);
    pair.target().set_topic_config("segment.ms", "7000");
    pair.target().delete_before(2);
    pair.assert_same(TOPIC, 0, 3);
    assert_eq!(pair.source().grow_to(2), ErrorCode::None);
    ["t2", "_schemas", "other"].into_iter().for_each(|name| pair.source().create_topic(name, &[]));
    pair.source().set_topic_config("segment.ms", "2000");
    pair.source().set_topic_config("max.message.bytes", "5000000");
    pair.source().run_for(8_000);
    let image = Arc::clone(&pair.target().machine(1).node().unwrap().cluster.image());
    let topics: Vec<_> = image.topics().map(|it| (it.name.as_str(), it.partitions.len())).collect();
    assert_eq!(topics, [("_schemas", 1), (TOPIC, 2), ("t2", 1)]);
    let config = |name| image.config(&ConfigResource::topic(TOPIC), name).map(|it| it.as_str());
    let names = ["retention.ms", "segment.ms", "max.message.bytes", "min.insync.replicas"];
    assert_eq!(names.map(config), [Some("-1"), Some("7000"), Some("5000000"), None]);
}

#[test]
fn group_offsets_are_clamped_and_follow_resets_until_the_group_has_moved() {
    let pair = pair_of(&single(), &single(), &[]).copy(&[("groups.exclude", "private")]);
    for (group, offset) in [("ahead", 50), ("reset", 2), ("moved", 1), ("private", 1)] {
        pair.source().commit_offset(group, offset);
    }
    pair.source().run_for(3_000);
    pair.source().commit_offset("reset", 0);
    pair.target().commit_offset("moved", 2);
    pair.target().until_blocked(&action(FORTH, "promote"), "group moved has read t further");
    pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("groups.exclude+", "moved")]));
    pair.run("promote");
    pair.source().commit_offset("reset", 3);
    pair.source().run_for(3_000);
    assert_eq!(
        ["ahead", "reset", "moved", "private"].map(|group| pair.target().group_offset(group, TOPIC)),
        [3, 0, 2, -1]
    );
}

#[test]
fn copy_starts_at_the_log_start_offset_of_the_source_and_follows_it() {
    for start in variants([2, 3]) {
        let pair = pair_of(&single(), &shape(2), &[]);
        pair.source().delete_before(start);
        let pair = pair.copy(&[]);
        pair.source().append_each(&["d", "e"]);
        pair.target().until_copied(FORTH, 5);
        pair.assert_same(TOPIC, 0, 5);
        // The last batch can no longer be compared, but nothing is missing.
        pair.run("pause");
        pair.source().append_each(&["f"]);
        pair.source().delete_before(5);
        pair.run("resume");
        pair.target().until_copied(FORTH, 6);
        assert_eq!(pair.target().values(), ["f"]);
    }
}

#[test]
fn pause_stops_the_copy_while_a_metadata_request_waits_for_the_source() {
    let pair = pair_of(&shape(1), &single(), &[]);
    pair.source().reassign(&[A, B]);
    // If B leads, this makes A the leader.
    pair.source().stop(B);
    pair.source().restart(B);
    let pair = pair.copy(&[]);
    assert_eq!(pair.source().registration().leader, A);
    for broker in [B, C] {
        pair.source().network.cut(FOREIGN_HOST, broker, std::time::Duration::from_mins(1));
    }
    // The mirror refreshes its metadata after 10 s, and waits as long for each of the two brokers.
    pair.source().run_for(15_000);
    pair.run("pause");
    pair.source().append_each(&["d"]);
    pair.source().run_for(2_000);
    assert_eq!(pair.target().values(), ["a", "b", "c"]);
    pair.source().network.heal();
    pair.run("resume");
    pair.target().until_copied(FORTH, 4);
    pair.assert_same(TOPIC, 0, 4);
}

#[test]
fn copied_offsets_do_not_expire_while_the_source_is_gone() {
    let settings = vec![("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "5000")];
    let pair = pair_of(&single(), &Shape { settings, ..single() }, &[]).copy(&[]);
    pair.source().commit_offset("g", 2);
    pair.source().run_for(3_000);
    pair.source().kill(1);
    pair.target().run_for(80_000);
    pair.run("failover");
    assert_eq!(pair.target().group_offset("g", TOPIC), 2);
}

#[test]
fn recreated_source_topic_fails_the_topic_with_and_without_topic_ids() {
    for (client_id, cause) in [(FORTH, "recreated"), (OLD_PROTOCOL, "last batches differ")] {
        let pair = pair_of(&single(), &single(), &[]).copy(&[("client.id", client_id)]);
        pair.run("pause");
        pair.source().delete_topic();
        pair.source().create_topic(TOPIC, &[]);
        pair.source().append_each(&["1", "2", "3", "4"]);
        pair.run("resume");
        pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains(cause));
        assert_eq!(pair.target().values(), ["a", "b", "c"]);
        pair.target().delete_topic();
        pair.target().until_copied(FORTH, 4);
        pair.assert_same(TOPIC, 0, 4);
    }
}

#[test]
fn unclean_election_at_the_source_fails_the_topic() {
    let written = &["1", "2", "3"][..];
    // Without diverging epochs, all records of the source count as missing.
    for (client_id, values, lag) in variants([(FORTH, written, 3), (OLD_PROTOCOL, written, 4), (OLD_PROTOCOL, &[], 1)])
    {
        let pair = Pair::new(&shape(1), &single());
        pair.0.iter().for_each(|world| world.borrow_mut().outages.is_directed = true);
        let mut source = pair.source();
        source.create_topic(TOPIC, &[]);
        source.reassign(&[A, B]);
        source.append_each(&["a"]);
        source.stop(B);
        source.append_each(&["b", "c"]);
        drop(source);
        let pair = pair.copy(&[("client.id", client_id)]);
        pair.run("pause");
        let mut source = pair.source();
        source.stop(A);
        source.invariants.forget_records(TOPIC, 1);
        source.restart(B);
        source.force_elections();
        source.append_each(values);
        drop(source);
        pair.run("resume");
        pair.assert_fails("diverged");
        assert_eq!(pair.run("failover").mirrors[0].topics[0].lag_records, lag);
    }
}

#[test]
fn lag_beyond_delete_retention_fails_a_compacted_topic_unless_that_is_allowed() {
    let pair = pair_of(&single(), &single(), COMPACT).copy(&[]);
    pair.run("pause");
    pair.source().append_each(&["d", "e", "f"]);
    assert!(pair.source().machine(1).compact());
    pair.source().run_for(6_000);
    pair.run("resume");
    pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains("delete.retention.ms"));
    assert_eq!(pair.target().leader(TOPIC, 0).log_end(), 3);
    pair.target().until_done(&with_settings(action(FORTH, "alter"), &[("compaction.gaps.allowed", "true")]));
    pair.run("resume");
    pair.target().until_copied(FORTH, 6);
}

#[test]
fn another_cluster_at_the_address_fails_the_topic_until_it_is_resumed() {
    // With the long interval, only the leader knows of the failure.
    for interval in ["500", "600000"] {
        let pair = pair_of(&single(), &single(), &[]).copy(&[("sync.interval.ms", interval)]);
        NETWORKS.with_borrow_mut(|all| all.swap(0, 1));
        pair.source().kill(1);
        pair.target().until_topic(FORTH, TOPIC, |it| it.state == "failed" && it.error.contains("belongs to cluster"));
        NETWORKS.with_borrow_mut(|all| all.swap(0, 1));
        pair.source().restart(1);
        pair.source().append_each(&["d"]);
        pair.target().run_for(2_000);
        assert_eq!(pair.target().values(), ["a", "b", "c"]);
        pair.run("resume");
        pair.target().until_copied(FORTH, 4);
        pair.assert_same(TOPIC, 0, 4);
    }
}

#[test]
fn byte_rate_limits_the_copy_and_a_promotion_waits_for_it() {
    let pair = pair_of(&single(), &single(), &[]);
    pair.source().append_each(&["x".repeat(1_000).as_str(); 20]);
    pair.create(&[("bytes.per.second", "2000")]);
    pair.target().run_for(5_000);
    let copied = pair.target().leader(TOPIC, 0).size_on_disk();
    assert!((8_000..14_000).contains(&copied), "{copied}");
    pair.target().until(&action(FORTH, "promote"), |it| it.blockers.iter().any(|it| it.contains("records behind")));
    pair.run("promote");
    pair.assert_same(TOPIC, 0, 23);
}

#[test]
fn existing_topic_is_only_taken_if_it_is_empty() {
    let pair = pair_of(&single(), &single(), &[]);
    pair.target().create_topic(TOPIC, &[]);
    pair.target().append_each(&["own"]);
    let request = MirrorRequest { truncate: true, ..pair.source().creation(FORTH, &[]) };
    pair.target().until(&request, |it| it.blockers.iter().any(|it| it.contains("other records")));
    pair.target().delete_topic();
    pair.target().create_topic(TOPIC, &[]);
    pair.copy(&[]).assert_same(TOPIC, 0, 3);
}

#[test]
fn failback_saves_and_truncates_on_every_replica_and_rewinds_groups() {
    for configs in variants([&[][..], &COMPACT[..1]]) {
        let pair = pair_of(&shape(1), &single(), configs).copy(&[]);
        pair.run("pause");
        pair.source().append_each(&["lost", "lost too"]);
        pair.source().commit_offset("g", 5);
        pair.source().run_for(2_000);
        assert_eq!(pair.run("failover").mirrors[0].topics[0].lag_records, 2);
        pair.run("delete");
        pair.target().append(TOPIC, Some((7, 0)), "new").unwrap();

        let request = pair.target().creation(BACK, &[]);
        let mut old = pair.source();
        // The truncation of committed records is intended here.
        old.misformatted.extend([A, B, C]);
        old.stop(C);
        old.until(&request, |it| it.blockers.iter().any(|it| it.contains("2 records that the source lacks")));
        assert_eq!(
            old.until_done(&MirrorRequest { truncate: true, ..request }).mirrors[0].topics[0].truncated_records,
            2
        );
        old.until(&action(BACK, "describe"), |it| {
            it.mirrors[0].problems.iter().any(|it| it.contains("waits for broker 4"))
        });
        old.lose_power(A);
        [A, C].into_iter().for_each(|broker| old.restart(broker));
        old.until_copied(BACK, 5);
        old.until_done(&action(BACK, "promote"));
        assert_eq!(old.append(TOPIC, Some((7, 0)), "home"), Ok(6));
        old.wait_for("P11: the replicas differ", WAIT_MS, |world| world.unsettled(true).is_none());
        assert_eq!(
            (old.values(), old.offset_at_any_broker("g")),
            (["a", "b", "c", "new", "home"].map(String::from).to_vec(), 3)
        );
        let expected = bytes(&old.leader(TOPIC, 0), 0, 7);
        for broker in [A, B, C] {
            assert!(bytes(&old.replica(broker).unwrap(), 0, 7) == expected, "M1: broker {broker}");
            let copies = old.machine(broker).node().unwrap().directories.at(0).unwrap().strays().unwrap();
            assert!(copies.iter().any(|it| it.bytes > 0), "broker {broker} has saved nothing");
        }
    }
}
