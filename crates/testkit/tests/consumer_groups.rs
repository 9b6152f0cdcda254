//! Groups of the consumer protocol over sockets: the requests that a client sends before and while it is a member.

use testkit::{Client, TestBroker};
use types::{ErrorCode, Str, Uuid};
use wire::create_topics_request::Topic;
use wire::metadata_request::Topic as Asked;
use wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, CreateTopicsRequest, FindCoordinatorRequest,
    MetadataRequest, OffsetFetchRequest, offset_fetch_request,
};

async fn broker_without_coordinator() -> (TestBroker, Client) {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let topic = Topic { name: "t".into(), num_partitions: 3, replication_factor: 1, ..Default::default() };
    let created = CreateTopicsRequest { topics: vec![topic], timeout_ms: 5_000, ..Default::default() };
    assert_eq!(client.ask(7, &created).await.topics[0].error_code, 0);
    (broker, client)
}

async fn broker_with_topic() -> (TestBroker, Client) {
    let (broker, mut client) = broker_without_coordinator().await;
    let coordinator = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    assert_eq!(client.ask(4, &coordinator).await.coordinators[0].error_code, 0);
    (broker, client)
}

fn joins(topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
    ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(topics.iter().map(|topic| Str::from(*topic)).collect()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    }
}

async fn topic_id(client: &mut Client) -> Uuid {
    let topics = Some(vec![Asked { name: Some("t".into()), ..Default::default() }]);
    client.ask(12, &MetadataRequest { topics, ..Default::default() }).await.topics[0].topic_id
}

#[tokio::test(start_paused = true)]
async fn a_member_is_given_partitions_by_topic_id_and_is_described() {
    testkit::simulate();
    let (_broker, mut client) = broker_with_topic().await;
    let id = topic_id(&mut client).await;
    let told = client.ask(1, &joins(&["t"])).await;
    assert_eq!((told.error_code, told.member_epoch), (0, 2), "{:?}", told.error_message);
    let given = told.assignment.expect("an assignment").topic_partitions;
    assert_eq!((given[0].topic_id, given[0].partitions.as_slice()), (id, [0, 1, 2].as_slice()));
    let asked = ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let described = client.ask(1, &asked).await.groups;
    assert_eq!(described[0].group_state.as_str(), "Stable");
    assert_eq!(described[0].members[0].assignment.topic_partitions[0].topic_name.as_str(), "t");
    assert_eq!(described[0].members[0].subscribed_topic_regex.as_deref(), Some(""));
}

#[tokio::test(start_paused = true)]
async fn offset_fetch_lists_unknown_topic_ids_last() {
    testkit::simulate();
    use wire::offset_fetch_request::{Group, GroupTopic};
    let (_broker, mut client) = broker_with_topic().await;
    let (unknown, known) = (Uuid::from_random([7; 16]), topic_id(&mut client).await);
    let topic = |topic_id| GroupTopic { topic_id, partition_indexes: vec![0], ..Default::default() };
    let group = Group { group_id: "g".into(), topics: Some(vec![topic(unknown), topic(known)]), ..Default::default() };
    let response = client.ask(10, &OffsetFetchRequest { groups: vec![group], ..Default::default() }).await;
    let topics = response.groups[0].topics.iter().map(|it| (it.topic_id, it.partitions[0].error_code));
    assert_eq!(Vec::from_iter(topics), [(known, 0), (unknown, ErrorCode::UnknownTopicId.code())]);
}

#[tokio::test(start_paused = true)]
async fn metadata_by_id_takes_an_empty_name_for_none() {
    testkit::simulate();
    let (_broker, mut client) = broker_with_topic().await;
    let topic_id = topic_id(&mut client).await;
    let topics = Some(vec![Asked { name: Some(Str::EMPTY), topic_id, ..Default::default() }]);
    let answer = client.ask(12, &MetadataRequest { topics, ..Default::default() }).await;
    assert_eq!(answer.topics[0].error_code, ErrorCode::None.code());
    assert_eq!(answer.topics[0].name.as_deref(), Some("t"));
}

#[tokio::test(start_paused = true)]
async fn streams_member_gets_internal_topics_and_tasks_and_is_described() {
    testkit::simulate();
    use wire::streams_group_heartbeat_request::{StateChangelogTopic, Subtopology, Topology};
    let (_broker, mut client) = broker_with_topic().await;
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![StateChangelogTopic { name: "g-changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    let join = wire::StreamsGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        topology: Some(Topology { subtopologies: vec![subtopology], ..Default::default() }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    let mut response = client.ask(0, &join).await;
    assert_eq!(response.status.as_ref().expect("statuses")[0].status_code, 3, "MISSING_INTERNAL_TOPICS");
    for _ in 0..300 {
        if response.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty()) {
            break;
        }
        tokio::time::sleep(std::time::Duration::from_millis(response.heartbeat_interval_ms as u64)).await;
        response = client.ask(0, &join).await;
        assert_eq!(response.error_code, 0, "{:?}", response.error_message);
    }
    assert_eq!(response.active_tasks.expect("tasks")[0].partitions, [0, 1, 2]);
    assert_eq!(response.task_offset_interval_ms, 60_000);
    let failed = client.ask(1, &wire::StreamsGroupHeartbeatRequest { group_id: Str::EMPTY, ..join }).await;
    assert_eq!(failed.error_code, ErrorCode::InvalidRequest.code());
    assert_eq!((failed.task_offset_interval_ms, failed.acceptable_recovery_lag_long), (0, -1));

    let request = wire::StreamsGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let group = client.ask(0, &request).await.groups.remove(0);
    assert_eq!(group.group_state.as_str(), "Stable");
    let subtopologies = group.topology.and_then(|topology| topology.subtopologies).expect("a topology");
    assert_eq!(subtopologies[0].state_changelog_topics[0].partitions, 3);
    let request = wire::StreamsGroupDescribeRequest { include_topology_description: true, ..request };
    let group = client.ask(1, &request).await.groups.remove(0);
    assert_eq!((group.assignor_name.as_deref(), group.topology_description_status), (Some("sticky"), 1));
    assert_eq!(client.ask(1, &joins(&["t"])).await.error_code, ErrorCode::GroupIdNotFound.code());
}

#[tokio::test(start_paused = true)]
async fn streams_member_without_the_rack_tags_gets_a_status() {
    testkit::simulate();
    use wire::incremental_alter_configs_request::{Config, Resource};
    use wire::streams_group_heartbeat_request::{ClientTag, Subtopology, Topology};
    let (_broker, mut client) = broker_with_topic().await;
    let (name, value) = ("streams.rack.aware.assignment.tags".into(), Some("zone, host".into()));
    let configs = vec![Config { name, value, ..Default::default() }];
    let resources = vec![Resource { resource_type: 32, resource_name: "g".into(), configs, ..Default::default() }];
    let altered = client.ask(1, &wire::IncrementalAlterConfigsRequest { resources, ..Default::default() }).await;
    assert_eq!(altered.responses[0].error_code, 0);
    for (version, keys, is_reported) in [(0, "zone", false), (1, "zone", true), (1, "host zone", false)] {
        let part = Subtopology { subtopology_id: "0".into(), source_topics: vec!["t".into()], ..Default::default() };
        let join = wire::StreamsGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: "m".into(),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { subtopologies: vec![part], ..Default::default() }),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            client_tags: Some(keys.split(' ').map(|key| ClientTag { key: key.into(), ..Default::default() }).collect()),
            ..Default::default()
        };
        let statuses = client.ask(version, &join).await.status.expect("statuses");
        let status = statuses.iter().find(|it| it.status_code == 6);
        assert_eq!(status.map(|it| it.status_detail.contains("[host]")), is_reported.then_some(true), "{statuses:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn forwarded_commit_does_not_overwrite_a_later_one_of_its_connection() {
    testkit::simulate();
    let (broker, mut reader) = broker_without_coordinator().await;
    let mut writer = Client::connect(broker.address()).await;
    // Version 0 for the group g and partition 0 of t.
    let commit = |offset: i64| {
        let header = [0, 8, 0, 0, 0, 0, 0, 1, 0, 0];
        let partition = [0, 1, b'g', 0, 0, 0, 1, 0, 1, b't', 0, 0, 0, 1, 0, 0, 0, 0];
        let frame = [&header[..], &partition, &offset.to_be_bytes(), &[0, 0]].concat();
        [&(frame.len() as i32).to_be_bytes()[..], &frame].concat()
    };
    let groups = vec![offset_fetch_request::Group { group_id: "g".into(), topics: None, ..Default::default() }];
    let fetch = OffsetFetchRequest { groups, ..Default::default() };

    // The first commit creates the offsets topic, and waits to retry. The second finds the coordinator ready.
    writer.send_raw(&commit(100)).await;
    while reader.ask(8, &fetch).await.groups[0].error_code != 0 {
        tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    }
    writer.send_raw(&commit(200)).await;
    for _ in 0..2 {
        assert!(writer.receive_raw().await.unwrap().ends_with(&[0, 0]), "the commit succeeds");
    }

    assert_eq!(reader.ask(8, &fetch).await.groups[0].topics[0].partitions[0].committed_offset, 200);
}
