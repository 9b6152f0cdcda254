//! Share consumers: sessions, locks, delays, dead letters, and changes of the leader.

use runtime::Random;
use shares::partition::AcknowledgeType::{self, Accept, Reject, Release, Renew};
use types::{ErrorCode, NodeId, Offset, SHARE_GROUP_STATE, Uuid};
use wire::{
    AlterShareGroupOffsetsRequest, ShareFetchRequest, ShareFetchResponse, alter_share_group_offsets_request as reset,
};

use super::{A, B, C, FOREVER_MS, TOPIC, WAIT_MS, cluster, shape};
use crate::clients::sharer::{self, DEAD_LETTERS, GROUP, GROUP_RESOURCE};
use crate::clients::{admin, code};
use crate::connection::Connection;
use crate::integrity::{bytes, filled, flip};
use crate::script::Cut;
use crate::shape::Shape;
use crate::world::World;

pub(super) type Configs = &'static [(&'static str, &'static str)];

pub(super) const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");
const TO_DEAD_LETTERS: (&str, &str) = ("errors.deadletterqueue.topic.name", DEAD_LETTERS);
const COPY: (&str, &str) = ("errors.deadletterqueue.copy.record.enable", "true");
const TOPIC_RESOURCE: i8 = 2;

/// A cluster whose topic has the records `a` and `b`, and a share group that has not fetched yet.
pub(super) fn queue(settings: Configs, group: Configs) -> World {
    queue_in(cluster(&Shape { settings: settings.to_vec(), ..shape(2) }, &[A, B, C], &[]), group)
}

pub(super) fn queue_in(mut world: World, group: Configs) -> World {
    world.set_configs(GROUP_RESOURCE, GROUP, group);
    let mut client = world.client("admin");
    world.complete(async move { sharer::subscribe(&mut client, &[TOPIC]).await });
    let leader = world.registration().leader;
    world.write(leader, "a");
    world.write(leader, "b");
    world
}

impl World {
    fn set_configs(&mut self, resource_type: i8, name: &'static str, configs: Configs) {
        let mut client = self.client("admin");
        self.complete(async move { sharer::configure(&mut client, resource_type, name, configs).await });
        self.settle();
    }

    /// The given fields of each dead letter, after the longest pause between two attempts.
    fn dead_letters(&mut self, fields: &[&str]) -> Vec<String> {
        self.run_for(6_000);
        let mut client = self.client("reader");
        let letters = self.complete(async move { sharer::dead_letters(&mut client).await });
        let line = |letter: std::collections::BTreeMap<String, String>| {
            let value = |field: &&str| letter.iter().find(|it| it.0.ends_with(*field)).map_or("-", |it| it.1.as_str());
            fields.iter().map(value).collect::<Vec<_>>().join(" ")
        };
        letters.into_iter().map(line).collect()
    }

    fn all_conditions(&self) -> Vec<String> {
        [A, B, C].into_iter().flat_map(|broker| self.conditions(broker)).collect()
    }

    fn create_dead_letter_topic(&mut self, configs: Configs) {
        let mut client = self.client("admin");
        let configs = [configs, &[("errors.deadletterqueue.group.enable", "true")]].concat();
        self.complete(async move { admin::create(&mut client, DEAD_LETTERS, 1, &configs).await });
        self.settle();
    }

    pub(super) fn reset_share_offset(&mut self, start_offset: Offset) {
        let partitions = vec![reset::Partition { start_offset, ..Default::default() }];
        let topics = vec![reset::Topic { topic_name: TOPIC.into(), partitions, ..Default::default() }];
        let request = AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics, ..Default::default() };
        let mut client = self.client("admin");
        // The client may try a stopped broker first.
        self.complete(async move {
            while !client.ask(0, &request).await.is_ok_and(|response| response.error_code == 0) {
                tasks::sleep(tasks::millis(100)).await;
            }
        });
    }

    /// Stops one broker, and elects another, whose log differs from this offset on.
    pub(super) fn elect_unclean(&mut self, old: NodeId, new: NodeId, common_end: Offset) {
        self.stop(old);
        self.invariants.forget_records(TOPIC, common_end);
        self.restart(new);
        self.run_for(5_000);
        self.force_elections();
        self.await_leader(new);
    }

    pub(super) fn share_bytes(&self, broker: NodeId) -> usize {
        self.machine(broker).node().unwrap().broker().share_partitions.bytes()
    }
}

pub(super) struct Member {
    id: &'static str,
    broker: NodeId,
    connection: Option<Connection>,
    epoch: i32,
    max_wait_ms: i32,
}

impl Member {
    fn new(id: &'static str, broker: NodeId) -> Member {
        Member { id, broker, connection: None, epoch: 0, max_wait_ms: 0 }
    }

    pub(super) fn waiting(id: &'static str, broker: NodeId, max_wait_ms: i32) -> Member {
        Member { max_wait_ms, ..Member::new(id, broker) }
    }

    fn send(
        &mut self,
        world: &mut World,
        acknowledged: &[(Offset, AcknowledgeType)],
        change: impl FnOnce(&mut ShareFetchRequest),
    ) -> ShareFetchResponse {
        let topic_id = world.machine(1).node().unwrap().cluster.image().topic_id(TOPIC).unwrap();
        let mut request = sharer::share_fetch(self.id, (topic_id, 0), acknowledged);
        (request.share_session_epoch, request.max_wait_ms) = (self.epoch, self.max_wait_ms);
        change(&mut request);
        let (connection, network, broker) = (self.connection.take(), world.network.clone(), self.broker);
        let (response, connection) = world.complete(async move {
            let mut connection =
                connection.or_else(|| Connection::open(&network, broker, "", Random::seeded(1))).unwrap();
            (connection.ask(2, &request).await.unwrap(), connection)
        });
        self.connection = Some(connection);
        self.epoch += i32::from(response.error_code == 0);
        response
    }

    /// The response as text: its errors, then its ranges as `first-last#count`.
    pub(super) fn fetch_with(
        &mut self,
        world: &mut World,
        acknowledged: &[(Offset, AcknowledgeType)],
        change: impl FnOnce(&mut ShareFetchRequest),
    ) -> String {
        let response = self.send(world, acknowledged, change);
        let partitions = || response.responses.iter().flat_map(|topic| &topic.partitions);
        let codes = partitions().flat_map(|it| [it.acknowledge_error_code, it.error_code]).chain([response.error_code]);
        let ranges = partitions().flat_map(|it| &it.acquired_records);
        let ranges = ranges.map(|it| format!("{}-{}#{}", it.first_offset, it.last_offset, it.delivery_count));
        codes.filter(|it| *it != 0).map(|it| code(it).name().to_owned()).chain(ranges).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn fetch(&mut self, world: &mut World, acknowledged: &[(Offset, AcknowledgeType)]) -> String {
        self.fetch_with(world, acknowledged, |_| {})
    }
}

#[test]
fn share_session_checks_epochs_and_releases_its_records_when_it_ends() {
    let world = &mut queue(&[("group.share.max.share.sessions", "2"), ("group.share.max.size", "2")], &[EARLIEST]);
    let [mut one, mut two, mut three] = ["one", "two", "three"].map(|id| Member::new(id, A));
    assert_eq!(one.fetch_with(world, &[], |it| it.share_session_epoch = 1), "SHARE_SESSION_NOT_FOUND");
    assert_eq!(one.fetch(world, &[(0, Accept)]), "INVALID_REQUEST");
    assert_eq!(one.fetch(world, &[]), "0-1#1");
    assert_eq!(one.fetch_with(world, &[], |it| it.share_session_epoch = 7), "INVALID_SHARE_SESSION_EPOCH");
    assert_eq!(two.fetch(world, &[]), "");
    assert_eq!(two.fetch(world, &[(0, Accept)]), "INVALID_RECORD_STATE");
    assert_eq!(three.fetch(world, &[]), "SHARE_SESSION_LIMIT_REACHED");
    drop(one);
    two.max_wait_ms = 1_000;
    assert_eq!(two.fetch(world, &[]), "0-1#2");
    two.epoch = 0;
    assert_eq!(two.fetch(world, &[]), "");
    assert_eq!(two.fetch_with(world, &[(0, Accept)], |it| it.share_session_epoch = -1), "");
    world.wait_for("an unused share partition stays loaded", WAIT_MS, |world| world.share_bytes(A) == 0);
    assert_eq!(three.fetch(world, &[]), "1-1#3");
}

#[test]
fn share_sessions_stay_within_their_memory() {
    let world = &mut queue(&[("vltava.share.memory.bytes", "1048576")], &[EARLIEST]);
    let mut member = Member::new("one", A);
    let many = |request: &mut ShareFetchRequest| {
        let partition =
            |partition_index| wire::share_fetch_request::Partition { partition_index, ..Default::default() };
        request.topics[0].partitions = (0..4_000).map(partition).collect();
    };
    assert_eq!(member.fetch_with(world, &[], many), "SHARE_SESSION_LIMIT_REACHED");
    assert_eq!(world.share_bytes(A), 0);
    assert_eq!(member.fetch_with(world, &[], |it| it.topics[0].topic_id = Uuid::ZERO), "UNKNOWN_TOPIC_ID");
    assert_eq!(member.fetch_with(world, &[], |it| it.max_bytes = 1), "UNKNOWN_TOPIC_ID 0-0#1");
}

#[test]
fn share_lock_lasts_while_it_is_renewed() {
    let world = &mut queue(&[], &[EARLIEST, ("share.record.lock.duration.ms", "6000")]);
    let (mut one, mut two) = (Member::new("one", A), Member { max_wait_ms: 7_000, ..Member::new("two", A) });
    assert_eq!(one.send(world, &[], |_| {}).acquisition_lock_timeout_ms, 6_000);
    world.run_for(4_000);
    assert_eq!(one.fetch(world, &[(1, Renew)]), "INVALID_REQUEST");
    let renews = |it: &mut ShareFetchRequest| (it.is_renew_ack, it.max_bytes, it.max_records) = (true, 0, 0);
    assert_eq!(one.fetch_with(world, &[(1, Renew)], renews), "");
    assert_eq!(two.fetch(world, &[]), "0-0#2");
    assert_eq!(one.fetch(world, &[(0, Accept), (1, Accept)]), "INVALID_RECORD_STATE");
    assert_eq!(one.fetch(world, &[(1, Accept)]), "");
}

#[test]
fn share_fetch_waits_for_the_delay_the_backoff_and_min_bytes() {
    let configs = &[EARLIEST, ("vltava.share.delivery.delay.ms", "60000"), ("vltava.share.retry.backoff.ms", "2000")];
    let world = &mut queue(&[], configs);
    let mut member = Member { max_wait_ms: 7_000, ..Member::new("one", A) };
    // The records have the time at which the simulation began.
    while member.fetch(world, &[]).is_empty() && world.clock.monotonic().as_secs() < 70 {}
    assert_eq!(world.clock.monotonic().as_secs(), 60);
    for (offset, min_bytes, expected, seconds) in [(0, 1, "0-0#2", 2), (0, 1, "0-0#3", 4), (1, 9_999, "1-1#2", 7)] {
        let before = world.clock.monotonic();
        assert_eq!(member.fetch_with(world, &[(offset, Release)], |it| it.min_bytes = min_bytes), expected);
        assert_eq!((world.clock.monotonic() - before).as_secs(), seconds);
    }
}

#[test]
fn share_group_keeps_its_first_start_offset_when_the_leader_fails() {
    let world = &mut queue(&[], &[("share.auto.offset.reset", "latest")]);
    assert_eq!(Member::new("one", A).fetch(world, &[]), "");
    let response = Member::new("one", B).send(world, &[], |_| {});
    let partition = &response.responses[0].partitions[0];
    assert_eq!(code(partition.error_code), ErrorCode::NotLeaderOrFollower);
    assert_eq!((partition.current_leader.leader_id, response.node_endpoints[0].node_id), (A, A));
    world.write(A, "c");
    world.end_process(A);
    world.await_leader(B);
    assert_eq!(Member { max_wait_ms: 1_000, ..Member::new("two", B) }.fetch(world, &[]), "2-2#1");
}

#[test]
fn share_group_starts_by_duration() {
    let old: Configs = &[("share.auto.offset.reset", "by_duration:PT1H")];
    let recent: Configs = &[("share.auto.offset.reset", "by_duration:PT0.001S")];
    for (configs, expected) in [(old, "0-1#1"), (recent, "")] {
        assert_eq!(Member::new("one", A).fetch(&mut queue(&[], configs), &[]), expected);
    }
}

#[test]
fn deposed_leader_does_not_deliver_what_a_share_group_has_accepted() {
    let world = &mut queue(&[], &[EARLIEST]);
    let (mut stale, mut member) = (Member::new("one", A), Member { max_wait_ms: 5_000, ..Member::new("two", B) });
    assert_eq!(stale.fetch_with(world, &[], |it| it.max_records = 1), "0-0#1");
    world.partition(A, Cut::Isolate, FOREVER_MS);
    world.await_leader(B);
    assert_eq!(member.fetch(world, &[]), "0-1#1");
    assert_eq!(member.fetch(world, &[(0, Accept), (1, Accept)]), "");
    assert!(world.replica(A).unwrap().is_leader());
    assert_eq!(stale.fetch(world, &[]), "");
}

#[test]
fn share_locks_survive_a_move_of_the_coordinator() {
    let (world, mut member) = (&mut queue(&[], &[EARLIEST]), Member::new("one", A));
    assert_eq!(member.fetch(world, &[]), "0-1#1");
    for number in 0..2 {
        let (mut client, place) = (world.client("admin"), (SHARE_GROUP_STATE.to_owned(), number));
        assert!(world.complete(async move { admin::reassign(&mut client, &place, vec![C, B, A]).await }));
    }
    let mut client = world.client("admin");
    world.complete(async move { admin::elect_preferred_leaders(&mut client).await });
    world.settle();
    world.end_process(C);
    assert_eq!(member.fetch(world, &[(0, Accept), (1, Release)]), "1-1#2");
}

#[test]
fn share_offset_reset_takes_effect_beside_an_old_session() {
    let (world, mut old) = (&mut queue(&[], &[EARLIEST]), Member::new("one", A));
    old.fetch(world, &[]);
    assert_eq!(old.fetch(world, &[(0, Accept), (1, Accept)]), "");
    world.reset_share_offset(1);
    let mut new = Member::new("two", A);
    assert_eq!([new.fetch(world, &[]), new.fetch(world, &[])], ["NOT_LEADER_OR_FOLLOWER", "1-1#1"]);
}

#[test]
fn share_group_keeps_a_record_until_its_dead_letter_is_written() {
    let world = &mut queue(&[], &[EARLIEST, TO_DEAD_LETTERS, COPY, ("share.delivery.count.limit", "2")]);
    let mut member = Member::new("one", A);
    member.fetch(world, &[]);
    assert_eq!(member.fetch(world, &[(0, Reject), (1, Release)]), "1-1#2");
    assert_eq!(member.fetch(world, &[(1, Release)]), "");
    let mut client = world.client("admin");
    world.complete(async move { admin::create(&mut client, DEAD_LETTERS, 1, &[]).await });
    assert_eq!(world.dead_letters(&[]), [""; 0]);
    let too_small = &[("errors.deadletterqueue.group.enable", "true"), ("max.message.bytes", "100")];
    world.set_configs(TOPIC_RESOURCE, DEAD_LETTERS, too_small);
    world.stop(A);
    world.restart(A);
    // No member fetches after the restart.
    assert_eq!(world.dead_letters(&[]), [""; 0]);
    assert_eq!(world.all_conditions(), ["dead-letters-rejected"]);
    world.set_configs(TOPIC_RESOURCE, DEAD_LETTERS, &[("max.message.bytes", "400")]);
    assert_eq!(
        world.dead_letters(&["value", "topic", "partition", "offset", "group", "delivery.count", "message"]),
        ["a t 0 0 queue 1 Offset rejected by client.", "b t 0 1 queue 2 Offset delivery count exceeded the threshold."]
    );
    assert_eq!([A, B, C].map(|broker| world.share_bytes(broker)), [0; 3]);
}

#[test]
fn share_group_creates_its_dead_letter_topic_and_marks_deleted_records() {
    let settings = &[("errors.deadletterqueue.auto.create.topics.enable", "true")];
    let (world, mut member) = (&mut queue(settings, &[EARLIEST, TO_DEAD_LETTERS]), Member::new("one", A));
    member.fetch(world, &[]);
    member.fetch(world, &[(0, Reject)]);
    assert_eq!(world.dead_letters(&["offset", "value", "missing"]), ["0  -"]);
    let topic_id = world.machine(1).node().unwrap().cluster.image().topic_id(TOPIC).unwrap();
    let epoch = world.registration().leader_epoch;
    assert_eq!(world.dead_letters(&["topic.id", "leader.epoch"]), [format!("{topic_id} {epoch}")]);
    world.set_configs(GROUP_RESOURCE, GROUP, &[COPY]);
    world.write(A, "c");
    world.write(A, "d");
    world.replica(A).unwrap().delete_records(3).unwrap();
    assert_eq!(member.fetch(world, &[(1, Reject)]), "3-3#1");
    member.fetch(world, &[(3, Reject)]);
    assert_eq!(world.dead_letters(&["offset", "value", "missing"]), ["0  -", "1  true", "3 d -"]);
}

#[test]
fn share_dead_letter_is_written_in_a_form_that_its_topic_accepts() {
    let small: Configs = &[("max.message.bytes", "500")];
    // The topic's leader decompresses the letter, which fits only compressed.
    let uncompressed: Configs = &[("max.message.bytes", "2000"), ("compression.type", "uncompressed")];
    let compacted: Configs = &[("max.message.bytes", "500"), ("cleanup.policy", "compact")];
    let punctual: Configs = &[
        ("max.message.bytes", "500"),
        ("message.timestamp.before.max.ms", "0"),
        ("message.timestamp.after.max.ms", "0"),
    ];
    let plain = ["0 a - -", "2  too-large -", "3 c - -"];
    let keyed = ["0 a - key", "2  too-large key,value", "3 c - key"];
    for (configs, expected) in [(small, plain), (uncompressed, plain), (compacted, keyed), (punctual, plain)] {
        let (world, mut member) = (&mut queue(&[], &[EARLIEST, TO_DEAD_LETTERS, COPY]), Member::new("one", A));
        world.create_dead_letter_topic(configs);
        let random = Random::seeded(1);
        world.write(A, &String::from_iter((0..130).map(|_| format!("{:016x}", random.next_u64()))));
        world.write(A, "c");
        assert_eq!(member.fetch(world, &[]), "0-3#1");
        member.fetch(world, &[(0, Reject), (1, Accept), (2, Reject), (3, Reject)]);
        assert_eq!(world.dead_letters(&["offset", "value", "omitted", "placeholder"]), expected, "{configs:?}");
        assert_eq!(world.all_conditions(), [""; 0]);
    }
}

#[test]
fn share_dead_letter_waits_for_its_isr_and_outlives_its_setting() {
    let (world, mut member) = (&mut queue(&[], &[EARLIEST, TO_DEAD_LETTERS]), Member::new("one", A));
    world.create_dead_letter_topic(&[("min.insync.replicas", "3")]);
    member.fetch(world, &[]);
    world.stop(C);
    world.run_for(3_000);
    assert_eq!(member.fetch(world, &[(0, Reject)]), "");
    world.run_for(8_000);
    assert!(world.conditions(A).contains(&"dead-letters-failing".to_owned()), "{:?}", world.conditions(A));
    let mut client = world.client("admin");
    let unset = [("errors.deadletterqueue.topic.name", "")];
    world.complete(async move { sharer::configure(&mut client, GROUP_RESOURCE, GROUP, &unset).await });
    world.restart(C);
    world.settle();
    assert_eq!(world.dead_letters(&["offset"]), ["0"]);
    assert_eq!(world.all_conditions(), [""; 0]);
}

#[test]
fn share_records_that_are_deleted_without_a_member_are_reported_by_any_coordinator() {
    // One of these leaders is not the share coordinator.
    for replicas in [[A, B, C], [B, C, A]] {
        let world = &mut queue_in(cluster(&shape(2), &replicas, &[]), &[EARLIEST]);
        let leader = replicas[0];
        let mut member = Member::waiting("one", leader, 500);
        assert_eq!(member.fetch(world, &[]), "0-1#1");
        assert_eq!(member.fetch(world, &[(0, Accept)]), "");
        drop(member);
        world.replica(leader).unwrap().delete_records(1).unwrap();
        world.run_for(6_000);
        assert_eq!((world.all_conditions().len(), world.share_bytes(leader)), (0, 0));
        world.replica(leader).unwrap().delete_records(2).unwrap();
        world.run_for(6_000);
        assert_eq!(world.all_conditions(), ["share-records-deleted"]);
        for broker in replicas {
            world.stop(broker);
            world.restart(broker);
            world.settle();
            world.run_for(4_000);
            assert_eq!(world.all_conditions(), ["share-records-deleted"]);
        }
    }
}

#[test]
fn share_fetch_without_max_bytes_waits_and_gets_no_records() {
    let (world, mut member) = (&mut queue(&[], &[EARLIEST]), Member::waiting("one", A, 2_000));
    let before = world.clock.monotonic();
    assert_eq!(member.fetch_with(world, &[], |it| it.max_bytes = 0), "");
    assert_eq!((world.clock.monotonic() - before).as_secs(), 2);
    assert_eq!(member.fetch(world, &[]), "0-1#1");
}

#[test]
fn share_fetch_is_throttled_and_counted() {
    use wire::alter_client_quotas_request::{Entity, Entry, Op};

    let (world, mut member) = (&mut queue(&[], &[EARLIEST]), Member::new("one", A));
    let (node, metrics) = (world.machine(A).node().unwrap().clone(), observe::Registry::default());
    metrics.collect_with(move |page| node.broker().share_partitions.print(page));
    assert_eq!(metrics.print(), "");
    let entity = vec![Entity { entity_type: "user".into(), entity_name: None, ..Default::default() }];
    let ops = vec![Op { key: "consumer_byte_rate".into(), value: 5.0, ..Default::default() }];
    let entries = vec![Entry { entity, ops, ..Default::default() }];
    let (network, request) = (world.network.clone(), wire::AlterClientQuotasRequest { entries, ..Default::default() });
    world.complete(async move {
        Connection::open(&network, A, "admin", Random::seeded(1)).unwrap().ask(1, &request).await.unwrap()
    });
    world.settle();
    assert!(member.send(world, &[], |_| {}).throttle_time_ms > 0);
    assert_eq!(member.fetch(world, &[(0, Accept)]), "1-1#1");
    let page = metrics.print();
    let in_flight = r#"inflightmessagecount{group="queue",topic="t",partition="0"} 1"#;
    for line in [
        r#"recordacknowledgements_total{ackType="Accept"} 1"#,
        "sharesessionscount 1",
        in_flight,
        r#"vltava_topic_totalsharefetchrequests_total{topic="t"} 2"#,
        r#"vltava_topic_totalshareacknowledgementrequests_total{topic="t"} 1"#,
        r#"requesttopicpartitionsfetchratio_count{group="queue"} 2"#,
        r#"inflightbatchmessagecount_sum{group="queue",topic="t",partition="0"} 2"#,
    ] {
        assert!(page.contains(line), "{line} is not in {page}");
    }
    let name = "kafka_server_brokertopicmetrics_totalsharefetchrequests_total";
    assert_eq!(Vec::from_iter(page.lines().filter_map(|line| line.strip_prefix(name))), [" 2"]);
}

#[test]
fn member_gets_a_record_only_after_its_fsync() {
    let (world, mut member) = (&mut queue(&[], &[]), Member::new("one", A));
    world.reassign(&[A]);
    assert_eq!(member.fetch(world, &[]), "");
    let request = wire::ProduceRequest { acks: 1, ..super::produce(&super::place(), super::batch("c"), None) };
    let mut client = world.client("producer");
    world.complete(async move { client.ask(11, &request).await }).unwrap();
    let log = world.replica(A).unwrap().log().clone();
    assert_eq!((member.fetch(world, &[]), log.synced_offset()), ("2-2#1".to_owned(), 3));
    assert_eq!(member.fetch(world, &[(2, Accept)]), "");
}

#[test]
fn corrupt_batch_header_does_not_make_a_share_group_skip_records() {
    let (mut world, bits) = filled(&shape(1), &[A]);
    world.set_configs(GROUP_RESOURCE, GROUP, &[EARLIEST]);
    let (world, mut member) = (&mut world, Member::new("one", A));
    let mut client = world.client("admin");
    world.complete(async move { sharer::subscribe(&mut client, &[TOPIC]).await });
    let intact = bytes(world, A);
    for offset in 0..6 {
        // The base offset in both directions, the control and transactional flags, the last offset delta, the value.
        for bit in [7 * 8, 7 * 8 + 1, 7 * 8 + 2, 7 * 8 + 3, 22 * 8 + 5, 22 * 8 + 4, 26 * 8 + 2, bits - 16] {
            flip(world, A, 0, offset * bits + bit);
            assert_eq!(member.fetch_with(world, &[], |it| it.max_bytes = 1), "CORRUPT_MESSAGE", "{offset}, bit {bit}");
            // The broker restores a base offset by itself.
            if bytes(world, A) != intact {
                flip(world, A, 0, offset * bits + bit);
            }
        }
        assert_eq!(member.fetch_with(world, &[], |it| it.max_records = 1), format!("{offset}-{offset}#1"));
    }
}

#[test]
fn share_dead_letter_waits_while_its_record_has_a_corrupt_offset() {
    let settings = vec![("errors.deadletterqueue.auto.create.topics.enable", "true")];
    let (mut world, bits) = filled(&Shape { settings, ..shape(1) }, &[A]);
    world.set_configs(
        GROUP_RESOURCE,
        GROUP,
        &[EARLIEST, TO_DEAD_LETTERS, COPY, ("share.record.lock.duration.ms", "30000")],
    );
    let (world, mut member) = (&mut world, Member::new("one", A));
    let mut client = world.client("admin");
    world.complete(async move { sharer::subscribe(&mut client, &[TOPIC]).await });
    assert_eq!(member.fetch(world, &[]), "0-5#1");
    // With a valid CRC, the broker would restore the offset at once.
    let flipped = [3 * bits + 7 * 8, 4 * bits - 1];
    flipped.into_iter().for_each(|bit| flip(world, A, 0, bit));
    assert_eq!(member.fetch_with(world, &[(3, Reject)], |it| it.max_records = 0), "");
    assert_eq!(world.dead_letters(&[]), [""; 0]);
    world.run_for(4_000);
    assert!(world.conditions(A).contains(&"dead-letter-copy-failing".to_owned()));
    flipped.into_iter().for_each(|bit| flip(world, A, 0, bit));
    assert_eq!(world.dead_letters(&["offset", "value"]), ["3 13"]);
    assert!(!world.conditions(A).contains(&"dead-letter-copy-failing".to_owned()));
}

#[test]
fn open_share_session_follows_an_offset_reset() {
    for replicas in [&[A][..], &[A, B, C][..]] {
        let world = &mut queue_in(cluster(&shape(1), replicas, &[]), &[EARLIEST]);
        let mut member = Member { max_wait_ms: 500, ..Member::new("one", A) };
        assert_eq!(member.fetch(world, &[]), "0-1#1");
        assert_eq!(member.fetch(world, &[(0, Accept), (1, Accept)]), "");
        for (start_offset, expected) in [(1, "1-1#1"), (3, "")] {
            world.reset_share_offset(start_offset);
            world.run_for(1_000);
            assert_eq!([member.fetch(world, &[]), member.fetch(world, &[])], ["NOT_LEADER_OR_FOLLOWER", expected]);
            world.write(A, "c");
        }
    }
}

#[test]
fn unreadable_record_does_not_use_up_its_share_deliveries() {
    let (world, mut member) = (&mut queue_in(cluster(&shape(1), &[A], &[]), &[EARLIEST]), Member::new("one", A));
    assert_eq!(member.fetch(world, &[]), "0-1#1");
    let value_bit = (super::batch("a").len() - 2) * 8;
    flip(world, A, 0, value_bit);
    assert_eq!(member.fetch(world, &[(0, Release)]), "CORRUPT_MESSAGE");
    flip(world, A, 0, value_bit);
    assert_eq!(member.fetch(world, &[]), "0-0#2");
}
