//! DescribeActivity: what brokers report about topics, groups, clients, denials and elections, and who may see it.

use security::{Operation, ResourceType};
use testkit::{Client, TestBroker, TestCluster, eventually, eventually_eq, produce_request, wait_until};
use types::{ErrorCode, NodeId};
use vltava_client::{Execution, QuotaEntity, QuotaEntityKind};
use wire::{
    ApiKey, ApiVersionsRequest, ConsumerGroupHeartbeatRequest, CreateAclsRequest, CreateTopicsRequest,
    DescribeActivityRequest as Request, DescribeActivityResponse, FindCoordinatorRequest, OffsetCommitRequest,
    create_acls_request, create_topics_request, offset_commit_request,
};

use crate::cluster::support::*;

async fn activity(cluster: &TestCluster, broker: NodeId, request: &Request) -> DescribeActivityResponse {
    let mut responses = admin(cluster).describe_activity(&[broker], request).await;
    responses.remove(&broker).expect("a result for the broker").expect("the broker responds")
}

/// Commits offset 1 of partition 0 of each topic.
async fn commit(client: &mut Client, group: &str, topics: &[&str]) {
    let find = FindCoordinatorRequest { key: group.into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(3, &find).await.error_code, 0).await;
    let partitions = vec![offset_commit_request::Partition { committed_offset: 1, ..Default::default() }];
    let topic = |name: &&str| offset_commit_request::Topic {
        name: (*name).into(),
        partitions: partitions.clone(),
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: group.into(),
        topics: topics.iter().map(topic).collect(),
        ..Default::default()
    };
    assert_eq!(client.ask(8, &request).await.topics[0].partitions[0].error_code, 0);
}

#[tokio::test(start_paused = true)]
async fn topics_and_groups_are_paged_with_their_rates_offsets_and_rebalances() {
    testkit::simulate();
    let cluster = combined(1).start().await;
    for topic in ["audit", "orders", "Orders-dlq"] {
        create(&cluster, topic, &[1], &[]).await;
    }
    write(&cluster, 1, "orders", &["a", "b"]).await;
    let request = Request { include_topics: true, include_replicas: true, include_history: true, ..Request::default() };
    let response = activity(&cluster, 1, &Request { filter: "ORD".into(), skip: 1, ..request }).await;
    let [orders] = &response.topics[..] else { panic!("{:?}", response.topics) };
    assert_eq!((response.topic_count, orders.name.as_str(), orders.records), (2, "orders", 2));
    assert!(orders.leader_bytes > 0 && orders.replicas[0].size_bytes == orders.leader_bytes);
    assert!(orders.records_in_per_sec > 0.0 && !response.samples.is_empty());

    let mut client = Client::connect(cluster.address(1)).await;
    for group in ["c", "a", "b"] {
        commit(&mut client, group, &["orders"]).await;
    }
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "b".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["orders".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.ask(1, &heartbeat).await.error_code, 0);
    let request =
        Request { include_groups: true, include_offsets: true, include_rebalances: true, ..Request::default() };
    let paged = activity(&cluster, 1, &Request { after: Some("a".into()), limit: 1, ..request.clone() }).await;
    let named = activity(&cluster, 1, &Request { names: Some(vec!["b".into(), "x".into()]), ..request }).await;
    assert_eq!((paged.group_count, named.group_count), (3, 1));
    for response in [paged, named] {
        let [group] = &response.groups[..] else { panic!("{:?}", response.groups) };
        assert_eq!((group.group_id.as_str(), group.group_type.as_str(), group.member_count), ("b", "consumer", 1));
        assert_eq!((group.committed_offsets[0].topic.as_str(), group.committed_offsets[0].offset), ("orders", 1));
        assert_eq!(group.rebalances[0].reason, "the member joined");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_is_listed_with_its_throttle_time_until_it_disconnects() {
    testkit::simulate();
    let cluster = combined(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    let everyone = QuotaEntity([(QuotaEntityKind::ClientId, None)].into());
    let quota = (everyone, vec![("producer_byte_rate".to_owned(), Some(100.0))]);
    assert!(admin(&cluster).alter_client_quotas([quota], Execution::Apply).await.values().all(Result::is_ok));
    let (name, version) = ("shop".into(), "1.2".into());
    let hello =
        ApiVersionsRequest { client_software_name: name, client_software_version: version, ..Default::default() };
    let mut connections = [Client::connect(cluster.address(1)).await, Client::connect(cluster.address(1)).await];
    for connection in &mut connections {
        let apis = connection.ask(3, &hello).await.api_keys;
        assert!(apis.iter().all(|it| it.api_key != ApiKey::DescribeActivity.code()), "only Vltava's client sees it");
    }
    let (large, [producer, _]) = (produce_request("t", 0, &[&"x".repeat(5_000)]), &mut connections);
    wait_until("the quota applies", async || producer.ask(PRODUCE, &large).await.throttle_time_ms, |it| *it > 0).await;

    let request = Request { include_clients: true, filter: "shop".into(), ..Request::default() };
    let clients = activity(&cluster, 1, &request).await.clients;
    let [shop] = &clients[..] else { panic!("{clients:?}") };
    assert_eq!(
        (shop.principal.as_str(), shop.software_version.as_str(), shop.connections),
        ("User:ANONYMOUS", "1.2", 2)
    );
    assert!(shop.requests >= 3 && shop.throttled_ms > 0 && !shop.client_id.is_empty(), "{shop:?}");
    let [_throttled, idle] = connections;
    drop(idle);
    let has_one = async || activity(&cluster, 1, &request).await.clients[0].connections == 1;
    eventually("the closed connection is not counted", has_one).await;
}

#[tokio::test(start_paused = true)]
async fn every_broker_reports_a_failover_with_its_cause() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "moved", &[1, 2], &[]).await;
    create(&cluster, "calm", &[2], &[]).await;
    cluster.stop(1).await;
    wait_for_successor(&cluster, "moved", 1).await;
    let request =
        Request { include_events: true, include_topics: true, only_unhealthy_topics: true, ..Request::default() };
    let response = activity(&cluster, 2, &request).await;
    let election = response.events.iter().find(|it| it.kind == "election").expect("an election");
    assert_eq!(election.summary, "Leadership moved from broker 1 to broker 2");
    assert_eq!(election.cause, "controlled shutdown of broker 1");
    assert_eq!((election.partition_count, election.event_partitions[0].topic.as_str()), (1, "moved"));
    let topics: Vec<_> = response.topics.iter().map(|it| (it.name.as_str(), it.under_replicated_count)).collect();
    assert_eq!(topics, [("moved", 1)]);
    assert!(admin(&cluster).describe_activity(&[1], &request).await[&1].is_err());

    cluster.start(&[1]).await;
    wait_for_isr(&cluster, "moved", &[1, 2]).await;
    let events = activity(&cluster, 2, &request).await.events;
    assert!(events.iter().any(|it| it.summary == "Broker 1 joined the ISR"), "{events:?}");
}

#[tokio::test(start_paused = true)]
async fn each_section_needs_describe_and_denials_name_the_acl() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let topics = ["open", "secret"].map(|name| create_topics_request::Topic {
        name: name.into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    });
    admin.ask(7, &CreateTopicsRequest { topics: topics.into(), timeout_ms: 30_000, ..Default::default() }).await;
    commit(&mut admin, "open", &["open", "secret"]).await;
    commit(&mut admin, "secret", &["open"]).await;
    broker.allow("bob", Operation::Describe, ResourceType::Topic, "open").await;
    broker.allow("bob", Operation::Describe, ResourceType::Group, "open").await;
    let deny = create_acls_request::Creation {
        resource_type: ResourceType::Topic.code(),
        resource_name: "sec".into(),
        resource_pattern_type: security::PatternType::Prefixed.code(),
        principal: "User:bob".into(),
        host: "*".into(),
        operation: Operation::Write.code(),
        permission_type: security::Permission::Deny.code(),
        ..Default::default()
    };
    admin.ask(3, &CreateAclsRequest { creations: vec![deny], ..Default::default() }).await;

    let mut bob = Client::login(broker.sasl_address(), "bob").await;
    let request = Request { include_topics: true, include_groups: true, include_offsets: true, ..Request::default() };
    for names in [None, Some(vec!["open".into(), "secret".into()])] {
        let seen = bob.ask(0, &Request { names, ..request.clone() }).await;
        assert_eq!((seen.topic_count, seen.group_count, seen.groups[0].committed_offsets.len()), (1, 1, 1));
        assert!(!format!("{seen:?}").contains("secret"), "{seen:?}");
    }
    for request in [
        Request { include_status: true, ..Request::default() },
        Request { include_history: true, ..Request::default() },
        Request { include_clients: true, ..Request::default() },
        Request { include_denials: true, ..Request::default() },
        Request { include_events: true, ..Request::default() },
        Request { include_open_transactions: true, ..Request::default() },
    ] {
        let error_code = ErrorCode::ClusterAuthorizationFailed.code();
        assert_eq!(bob.ask(0, &request).await, DescribeActivityResponse { error_code, ..Default::default() });
    }
    bob.ask(9, &produce_request("secret", 0, &["x"])).await;

    let denials = admin.ask(0, &Request { include_denials: true, ..Request::default() }).await.denials;
    let rows: Vec<_> = denials.iter().map(|it| (it.resource_name.as_str(), it.count, it.acl.as_deref())).collect();
    let acl = "DENY User:bob WRITE on Topic with prefix sec from host *";
    assert_eq!(rows, [("secret", 1, Some(acl)), (security::CLUSTER_NAME, 6, None)]);
}
