//! The coordinators of share groups on three brokers: initialization, failover, pruning and administration.

use ::shares::coordinator::{OrderId, ShareKey};
use coordinators::coordinator::partition_of;
use types::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, Str};
use wire::{
    Message, Request, alter_share_group_offsets_request as alter, delete_share_group_offsets_request as delete,
    describe_share_group_offsets_request as describe, write_share_group_state_request as write,
};

use super::*;

const GROUP: Str = Str::from_static("g");
const PARTITIONS: i32 = 4;

struct Queue(World);

fn errors(response: &impl Message) -> Vec<ErrorCode> {
    let mut codes = Vec::new();
    response.each_error(&mut |it| codes.push(code(it)));
    codes
}

impl Queue {
    fn new(settings: &[(&'static str, &'static str)]) -> Queue {
        let mut shape = shape(2);
        shape.settings.extend(settings);
        let mut world = World::new(&shape);
        world.outages.is_directed = true;
        world.settle();
        let mut client = world.client("admin");
        world.complete(async move { admin::create(&mut client, TOPIC, PARTITIONS, &[]).await });
        let mut queue = Queue(world);
        queue.ask_broker(A, 3, wire::FindCoordinatorRequest { key: GROUP, ..Default::default() });
        queue.0.settle();
        queue
    }

    fn image(&self) -> Arc<metadata::ClusterImage> {
        Arc::clone(&self.0.machine(1).node().unwrap().cluster.image())
    }

    /// The partition of an internal topic for this key, and its leader.
    fn coordinator(&self, topic: &str, key: &str) -> (i32, NodeId) {
        let number = partition_of(key, self.image().topic(topic).unwrap().partitions.len());
        (number, self.image().leader_of(topic, number).unwrap())
    }

    fn ask_broker<R: Request>(&mut self, broker: NodeId, version: i16, request: R) -> R::Response {
        let network = self.0.network.clone();
        self.0.complete(async move {
            let mut connection = Connection::open(&network, broker, "client", Random::seeded(0)).unwrap();
            connection.ask(version, &request).await.unwrap()
        })
    }

    fn ask<R: Request>(&mut self, version: i16, request: R) -> R::Response {
        self.ask_broker(self.coordinator(CONSUMER_OFFSETS, "g").1, version, request)
    }

    /// Returns the number of assigned partitions.
    fn heartbeat(&mut self, member_epoch: i32) -> usize {
        let (member_id, subscribed_topic_names) = ("m".into(), Some(vec![TOPIC.into()]));
        let request = wire::ShareGroupHeartbeatRequest {
            group_id: GROUP,
            member_id,
            member_epoch,
            subscribed_topic_names,
            ..Default::default()
        };
        let response = self.ask(1, request);
        assert_eq!(errors(&response), []);
        response.assignment.iter().flat_map(|it| &it.topic_partitions).map(|it| it.partitions.len()).sum()
    }

    fn alter(&mut self, start_offset: i64) -> Vec<ErrorCode> {
        let partitions = (0..PARTITIONS).map(|partition_index| alter::Partition {
            partition_index,
            start_offset,
            ..Default::default()
        });
        let topics =
            vec![alter::Topic { topic_name: TOPIC.into(), partitions: partitions.collect(), ..Default::default() }];
        errors(&self.ask(0, wire::AlterShareGroupOffsetsRequest { group_id: GROUP, topics, ..Default::default() }))
    }

    fn delete_offsets(&mut self) -> Vec<ErrorCode> {
        let topics = vec![delete::Topic { topic_name: TOPIC.into(), ..Default::default() }];
        errors(&self.ask(0, wire::DeleteShareGroupOffsetsRequest { group_id: GROUP, topics, ..Default::default() }))
    }

    /// The start offset and the lag of each partition.
    fn offsets(&mut self, names_topic: bool) -> Vec<(i64, i64)> {
        let topic =
            describe::Topic { topic_name: TOPIC.into(), partitions: (0..PARTITIONS).collect(), ..Default::default() };
        let groups =
            vec![describe::Group { group_id: GROUP, topics: names_topic.then(|| vec![topic]), ..Default::default() }];
        let response = self.ask(1, wire::DescribeShareGroupOffsetsRequest { groups, ..Default::default() });
        assert_eq!(errors(&response), []);
        response.groups[0].topics.iter().flat_map(|it| &it.partitions).map(|it| (it.start_offset, it.lag)).collect()
    }

    fn bounce(&mut self, broker: NodeId) {
        self.0.end_process(broker);
        self.0.restart(broker);
        self.0.settle();
    }
}

#[test]
fn offsets_are_initialized_altered_and_deleted_across_failovers() {
    let mut it = Queue::new(&[]);
    for partition in (0..PARTITIONS).cycle().take(12) {
        let leader = it.image().leader_of(TOPIC, partition).unwrap();
        it.ask_broker(leader, 11, produce(&(TOPIC.to_owned(), partition), batch("record"), None));
    }
    assert_eq!(it.heartbeat(0), 0);
    it.bounce(it.coordinator(CONSUMER_OFFSETS, "g").1);
    it.0.run_for(1_000);
    assert_eq!(it.heartbeat(0), 4);
    assert_eq!(it.offsets(false), [(-1, -1); 4]);
    assert_eq!([it.alter(1), it.delete_offsets()], [[ErrorCode::NonEmptyGroup]; 2]);
    it.heartbeat(-1);
    for (start_offset, broker) in [(2, A), (0, B), (1, C)] {
        assert_eq!(it.alter(start_offset), []);
        it.bounce(broker);
        assert_eq!(it.offsets(false), [(start_offset, 3 - start_offset); 4]);
    }
    assert_eq!(it.delete_offsets(), []);
    assert_eq!(it.delete_offsets(), [ErrorCode::UnknownTopicOrPartition]);
    assert_eq!(it.offsets(true), [(-1, -1); 4]);
    assert_eq!(it.alter(1), []);
    let request = wire::DeleteGroupsRequest { groups_names: vec![GROUP], ..Default::default() };
    assert_eq!(errors(&it.ask(2, request.clone())), []);
    assert_eq!(errors(&it.ask(2, request)), [ErrorCode::GroupIdNotFound]);
    assert_eq!(it.offsets(true), [(-1, -1); 4]);
}

#[test]
fn state_survives_a_load_from_the_tail_and_pruning() {
    let mut it = Queue::new(&[
        ("share.coordinator.state.topic.num.partitions", "1"),
        ("share.coordinator.state.topic.prune.interval.ms", "20000"),
    ]);
    assert_eq!(it.alter(7), []);
    let key = ShareKey { group: GROUP, topic_id: it.image().topic(TOPIC).unwrap().id, partition: 0 };
    let coordinator = |it: &Queue| it.coordinator(SHARE_GROUP_STATE, &key.to_string());
    for first in (1..5_000).step_by(500) {
        let partitions = (first..first + 500).map(|start_offset| write::Partition {
            state_epoch: -1,
            start_offset,
            ..Default::default()
        });
        let topics =
            vec![write::Topic { topic_id: key.topic_id, partitions: partitions.collect(), ..Default::default() }];
        let request = wire::WriteShareGroupStateRequest { group_id: GROUP, topics, ..Default::default() };
        assert_eq!(errors(&it.ask_broker(coordinator(&it).1, 1, request)), []);
    }
    for _ in 0..2 {
        it.bounce(coordinator(&it).1);
        assert_eq!(it.offsets(false), [(5_000, -1), (7, 0), (7, 0), (7, 0)]);
        it.0.run_for(45_000);
        let (number, leader) = coordinator(&it);
        let broker = it.0.machine(leader).node().unwrap().broker();
        assert!(broker.partitions.topic(SHARE_GROUP_STATE).unwrap().partition(number).unwrap().log_start() > 2_000);
        assert!(broker.persister.coordinators.are_as_logged());
    }
}

#[test]
fn other_protocols_cannot_use_the_id_of_a_share_group() {
    let mut it = Queue::new(&[]);
    assert_eq!(it.alter(0), []);
    let join = wire::JoinGroupRequest {
        group_id: GROUP,
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Default::default()],
        ..Default::default()
    };
    assert_eq!(errors(&it.ask(5, join)), [ErrorCode::InconsistentGroupProtocol]);
    let heartbeat = wire::ConsumerGroupHeartbeatRequest {
        group_id: GROUP,
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(Vec::new()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(errors(&it.ask(0, heartbeat)), [ErrorCode::GroupIdNotFound]);
    let topic = wire::offset_commit_request::Topic {
        name: TOPIC.into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit = wire::OffsetCommitRequest { group_id: GROUP, topics: vec![topic], ..Default::default() };
    assert_eq!(errors(&it.ask(9, commit)), [ErrorCode::GroupIdNotFound]);
}

#[test]
fn offsets_and_members_need_permissions_on_their_topics() {
    let mut it = Queue::new(&[
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ]);
    assert_eq!(it.alter(0), []);
    it.heartbeat(0);
    // Allow Read on the literal topic name to another user, which ends the access of all others.
    let acl = create_acls_request::Creation {
        resource_type: 2,
        resource_name: TOPIC.into(),
        resource_pattern_type: 3,
        principal: "User:other".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    };
    assert_eq!(errors(&it.ask(3, CreateAclsRequest { creations: vec![acl], ..Default::default() })), []);
    it.0.run_for(1_000);
    let describe = wire::ShareGroupDescribeRequest { group_ids: vec![GROUP], ..Default::default() };
    assert_eq!(errors(&it.ask(1, describe)), [ErrorCode::TopicAuthorizationFailed]);
    it.0.run_for(WAIT_MS);
    assert_eq!(it.offsets(false), []);
    assert_eq!([it.alter(1), it.delete_offsets()].concat(), [ErrorCode::TopicAuthorizationFailed; 5]);
}

#[test]
fn late_deletion_leaves_newer_share_state() {
    use wire::delete_share_group_state_request::{Partition, Topic};

    let mut it = Queue::new(&[]);
    assert_eq!(it.alter(0), []);
    let topic_id = it.image().topic(TOPIC).unwrap().id;
    for partition in 0..PARTITIONS {
        let mut partitions = vec![Partition { partition, ..Default::default() }];
        partitions[0].set_share_order(OrderId(0, 0).to_field());
        let topics = vec![Topic { topic_id, partitions, ..Default::default() }];
        let request = wire::DeleteShareGroupStateRequest { group_id: GROUP, topics, ..Default::default() };
        let (_, broker) =
            it.coordinator(SHARE_GROUP_STATE, &ShareKey { group: GROUP, topic_id, partition }.to_string());
        assert_eq!(errors(&it.ask_broker(broker, 0, request)), [ErrorCode::FencedStateEpoch]);
    }
    assert_eq!(it.offsets(false), [(0, 0); 4]);
}
