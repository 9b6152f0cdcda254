//! Without an ACL nothing is allowed: every API fails with its own error code, and no response reveals what exists.

use security::{Operation, ResourceType};
use testkit::{Client, TestBroker, eventually_eq, produce_request};
use types::ErrorCode;

fn code(number: i16) -> ErrorCode {
    ErrorCode::from_code(number)
}

#[tokio::test(start_paused = true)]
async fn user_without_acls_sees_nothing() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut client = Client::connect(broker.address()).await;
    let answer = client.ask(9, &produce_request("t", 0, &["x"])).await;
    assert_eq!(code(answer.responses[0].partition_responses[0].error_code), ErrorCode::TopicAuthorizationFailed);

    let asked = wire::metadata_request::Topic { name: Some("t".into()), ..Default::default() };
    let request =
        wire::MetadataRequest { topics: Some(vec![asked]), allow_auto_topic_creation: true, ..Default::default() };
    let answer = client.ask(9, &request).await;
    assert_eq!(code(answer.topics[0].error_code), ErrorCode::TopicAuthorizationFailed);
    let all = client.ask(9, &wire::MetadataRequest { topics: None, ..Default::default() }).await;
    assert!(all.topics.is_empty(), "nothing was created, nothing is shown");

    let topic = wire::create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let answer = client.ask(5, &wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    assert_eq!(code(answer.topics[0].error_code), ErrorCode::TopicAuthorizationFailed);

    let answer = client.ask(5, &wire::JoinGroupRequest { group_id: "g".into(), ..Default::default() }).await;
    assert_eq!(code(answer.error_code), ErrorCode::GroupAuthorizationFailed);
    let answer = client.ask(3, &wire::HeartbeatRequest { group_id: "g".into(), ..Default::default() }).await;
    assert_eq!(code(answer.error_code), ErrorCode::GroupAuthorizationFailed);
    let answer = client.ask(3, &wire::FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await;
    assert_eq!(code(answer.error_code), ErrorCode::GroupAuthorizationFailed);
    let answer = client
        .ask(
            2,
            &wire::InitProducerIdRequest {
                transactional_id: None,
                producer_id: -1,
                producer_epoch: -1,
                ..Default::default()
            },
        )
        .await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let answer = client.ask(4, &wire::DescribeLogDirsRequest::default()).await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let answer = client.ask(0, &wire::DescribeQuorumRequest::default()).await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let answer = client.ask(1, &wire::UpdateFeaturesRequest::default()).await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let answer = client.ask(0, &wire::UnregisterBrokerRequest { broker_id: 9, ..Default::default() }).await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
    let answer = client.ask(0, &wire::AlterPartitionReassignmentsRequest::default()).await;
    assert_eq!(code(answer.error_code), ErrorCode::ClusterAuthorizationFailed);
}

#[tokio::test(start_paused = true)]
async fn an_acl_grants_only_its_own_permission() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    broker.allow("ANONYMOUS", Operation::Create, ResourceType::Cluster, "kafka-cluster").await;
    broker.allow("ANONYMOUS", Operation::Write, ResourceType::Topic, "open").await;
    let mut client = Client::connect(broker.address()).await;
    for name in ["open", "closed"] {
        let topic = wire::create_topics_request::Topic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        };
        let answer = client.ask(5, &wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
        assert_eq!(answer.topics[0].error_code, 0);
    }
    let answer = client.ask(9, &produce_request("open", 0, &["x"])).await;
    assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
    let answer = client.ask(9, &produce_request("closed", 0, &["x"])).await;
    assert_eq!(code(answer.responses[0].partition_responses[0].error_code), ErrorCode::TopicAuthorizationFailed);
    let all = client.ask(9, &wire::MetadataRequest { topics: None, ..Default::default() }).await;
    assert_eq!(all.topics.len(), 1, "writing implies describing, and nothing else is shown");
}

#[tokio::test(start_paused = true)]
async fn resource_without_acls_can_be_open_to_all_users() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[("allow.everyone.if.no.acl.found", "true")]).await;
    broker.allow("alice", Operation::Write, ResourceType::Topic, "hers").await;
    let mut client = Client::connect(broker.address()).await;
    for (topic, told) in [("hers", ErrorCode::TopicAuthorizationFailed), ("other", ErrorCode::UnknownTopicOrPartition)]
    {
        let answer = client.ask(9, &produce_request(topic, 0, &["x"])).await;
        assert_eq!(code(answer.responses[0].partition_responses[0].error_code), told);
    }
}

#[tokio::test(start_paused = true)]
async fn describing_a_group_needs_describe_on_its_topics() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    let mut admin = Client::login(broker.sasl_address(), "admin").await;
    let find = wire::FindCoordinatorRequest { key: "g".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || admin.ask(3, &find).await.error_code, 0).await;
    let joins = wire::ConsumerGroupHeartbeatRequest {
        group_id: "g".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["hidden".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    eventually_eq("it has joined", async || admin.ask(1, &joins).await.error_code, 0).await;
    broker.allow("ANONYMOUS", Operation::Describe, ResourceType::Group, "g").await;
    let mut client = Client::connect(broker.address()).await;
    let asked = wire::ConsumerGroupDescribeRequest { group_ids: vec!["g".into()], ..Default::default() };
    let refused = client.ask(1, &asked).await.groups.remove(0);
    assert_eq!((code(refused.error_code), refused.members.len()), (ErrorCode::TopicAuthorizationFailed, 0));
    broker.allow("ANONYMOUS", Operation::Describe, ResourceType::Topic, "hidden").await;
    assert_eq!(client.ask(1, &asked).await.groups[0].members.len(), 1);
}

/// CVE-2018-1288: any client that claimed to be a replica got records, and could make a broker lose some.
#[tokio::test(start_paused = true)]
async fn replica_fetch_needs_cluster_action() {
    testkit::simulate();
    let broker = TestBroker::secured_with(&[]).await;
    broker.allow("ANONYMOUS", Operation::Create, ResourceType::Cluster, "kafka-cluster").await;
    for operation in [Operation::Read, Operation::Write] {
        broker.allow("ANONYMOUS", operation, ResourceType::Topic, "t").await;
    }
    let mut client = Client::connect(broker.address()).await;
    let topic = wire::create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let created = client.ask(7, &wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    let topic_id = created.topics[0].topic_id;
    client.ask(9, &produce_request("t", 0, &["x"])).await;
    let partition = wire::fetch_request::Partition { partition_max_bytes: 1000, ..Default::default() };
    let topic =
        wire::fetch_request::Topic { topic: "t".into(), topic_id, partitions: vec![partition], ..Default::default() };
    let request = wire::FetchRequest { topics: vec![topic], session_epoch: -1, ..Default::default() };
    let answer = client.ask(11, &request).await;
    assert_eq!((answer.error_code, answer.responses.len()), (0, 1), "a consumer may");

    let as_replica = wire::FetchRequest { replica_id: 1, ..request.clone() };
    let state = wire::fetch_request::ReplicaState { replica_id: 1, ..Default::default() };
    let since_15 = wire::FetchRequest { replica_state: state, ..request };
    for (version, request) in [(11, as_replica), (15, since_15)] {
        let answer = client.ask(version, &request).await;
        let told = &answer.responses[0].partitions[0];
        assert_eq!(code(told.error_code), ErrorCode::TopicAuthorizationFailed, "version {version}");
        assert!(told.records.as_ref().and_then(|records| records.as_bytes()).is_none_or(|bytes| bytes.is_empty()));
    }
}

/// Sends every request of a producer with the transactional id "x", and returns the error code of each.
async fn transaction_codes(client: &mut Client) -> Vec<(&'static str, ErrorCode)> {
    let (id, group) = ("x", "g");
    let find = wire::FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
    let mut told = vec![("FindCoordinator", client.ask(3, &find).await.error_code)];
    let init = wire::InitProducerIdRequest {
        transactional_id: Some(id.into()),
        transaction_timeout_ms: 60_000,
        producer_id: -1,
        producer_epoch: -1,
        ..Default::default()
    };
    let initialised = client.ask(4, &init).await;
    told.push(("InitProducerId", initialised.error_code));
    let (producer_id, producer_epoch) = (initialised.producer_id, initialised.producer_epoch);
    let topic = wire::add_partitions_to_txn_request::V3AndBelowTopic {
        name: "t".into(),
        partitions: vec![0],
        ..Default::default()
    };
    let add = wire::AddPartitionsToTxnRequest {
        v3_and_below_transactional_id: id.into(),
        v3_and_below_producer_id: producer_id,
        v3_and_below_producer_epoch: producer_epoch,
        v3_and_below_topics: vec![topic],
        ..Default::default()
    };
    let added = client.ask(3, &add).await;
    let added = added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code;
    told.push(("AddPartitionsToTxn", added));
    let mut produce = produce_request("t", 0, &["x"]);
    let mut builder =
        batch::BatchBuilder::new(0).producer(producer_id.max(0), producer_epoch.max(0), 0).transactional();
    builder.append(1, None, Some(b"x"), &[]);
    produce.topic_data[0].partition_data[0].records = Some(builder.build().expect("a batch").into());
    produce.transactional_id = Some(id.into());
    told.push(("Produce", client.ask(9, &produce).await.responses[0].partition_responses[0].error_code));
    produce.transactional_id = None;
    told.push(("Produce without an id", client.ask(9, &produce).await.responses[0].partition_responses[0].error_code));
    let add_offsets = wire::AddOffsetsToTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        group_id: group.into(),
        ..Default::default()
    };
    told.push(("AddOffsetsToTxn", client.ask(3, &add_offsets).await.error_code));
    let topic = wire::txn_offset_commit_request::Topic {
        name: "t".into(),
        partitions: vec![Default::default()],
        ..Default::default()
    };
    let commit = wire::TxnOffsetCommitRequest {
        transactional_id: id.into(),
        group_id: group.into(),
        producer_id,
        producer_epoch,
        generation_id: -1,
        topics: vec![topic],
        ..Default::default()
    };
    told.push(("TxnOffsetCommit", client.ask(3, &commit).await.topics[0].partitions[0].error_code));
    let end = wire::EndTxnRequest {
        transactional_id: id.into(),
        producer_id,
        producer_epoch,
        committed: true,
        ..Default::default()
    };
    told.push(("EndTxn", client.ask(3, &end).await.error_code));
    let describe = wire::DescribeTransactionsRequest { transactional_ids: vec![id.into()], ..Default::default() };
    told.push(("DescribeTransactions", client.ask(0, &describe).await.transaction_states[0].error_code));
    let listed = client.ask(1, &wire::ListTransactionsRequest::default()).await.transaction_states.len();
    assert_eq!(listed, usize::from(initialised.error_code == 0), "what may not be described is not listed");
    let topic =
        wire::write_txn_markers_request::Topic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let marker =
        wire::write_txn_markers_request::Marker { producer_id: 9_999, topics: vec![topic], ..Default::default() };
    let markers = wire::WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    told.push(("WriteTxnMarkers", client.ask(1, &markers).await.markers[0].topics[0].partitions[0].error_code));
    told.push(("AddPartitionsToTxn 4", client.ask(4, &wire::AddPartitionsToTxnRequest::default()).await.error_code));
    told.into_iter().map(|(name, number)| (name, code(number))).collect()
}

#[tokio::test(start_paused = true)]
async fn transactions_need_acls_for_ids_topics_and_groups() {
    testkit::simulate();
    use ErrorCode::*;
    let nothing = TestBroker::secured_with(&[]).await;
    let told = transaction_codes(&mut Client::connect(nothing.address()).await).await;
    let id = TransactionalIdAuthorizationFailed;
    assert_eq!(
        told,
        [
            ("FindCoordinator", id),
            ("InitProducerId", id),
            ("AddPartitionsToTxn", id),
            ("Produce", id),
            ("Produce without an id", id),
            ("AddOffsetsToTxn", id),
            ("TxnOffsetCommit", id),
            ("EndTxn", id),
            ("DescribeTransactions", id),
            ("WriteTxnMarkers", ClusterAuthorizationFailed),
            ("AddPartitionsToTxn 4", ClusterAuthorizationFailed),
        ]
    );
    // An ACL for the transactional id only, and none for topics or groups. The topic is created first, so that it
    // exists.
    let only_id = TestBroker::secured_with(&[]).await;
    only_id.allow("ANONYMOUS", Operation::Create, ResourceType::Cluster, "kafka-cluster").await;
    only_id.allow("ANONYMOUS", Operation::Write, ResourceType::TransactionalId, "x").await;
    let mut client = Client::connect(only_id.address()).await;
    let told = transaction_codes(&mut client).await;
    assert_eq!(
        told,
        [
            ("FindCoordinator", None),
            ("InitProducerId", None),
            ("AddPartitionsToTxn", TopicAuthorizationFailed),
            ("Produce", TopicAuthorizationFailed),
            ("Produce without an id", id),
            ("AddOffsetsToTxn", GroupAuthorizationFailed),
            ("TxnOffsetCommit", GroupAuthorizationFailed),
            ("EndTxn", InvalidTxnState),
            ("DescribeTransactions", None),
            ("WriteTxnMarkers", ClusterAuthorizationFailed),
            ("AddPartitionsToTxn 4", ClusterAuthorizationFailed),
        ]
    );
    // Every ACL except Read on the topic, which an offset commit needs.
    let almost = TestBroker::secured_with(&[]).await;
    for (operation, kind, name) in [
        (Operation::Create, ResourceType::Cluster, "kafka-cluster"),
        (Operation::Write, ResourceType::TransactionalId, "x"),
        (Operation::Write, ResourceType::Topic, "t"),
        (Operation::Read, ResourceType::Group, "g"),
        (Operation::ClusterAction, ResourceType::Cluster, "kafka-cluster"),
    ] {
        almost.allow("ANONYMOUS", operation, kind, name).await;
    }
    let mut client = Client::connect(almost.address()).await;
    let topic = wire::create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    client.ask(5, &wire::CreateTopicsRequest { topics: vec![topic], ..Default::default() }).await;
    client.ask(3, &wire::FindCoordinatorRequest { key: "g".into(), ..Default::default() }).await;
    let told = transaction_codes(&mut client).await;
    assert_eq!(
        told,
        [
            ("FindCoordinator", None),
            ("InitProducerId", None),
            ("AddPartitionsToTxn", None),
            ("Produce", None),
            ("Produce without an id", id),
            ("AddOffsetsToTxn", None),
            ("TxnOffsetCommit", TopicAuthorizationFailed),
            ("EndTxn", None),
            ("DescribeTransactions", None),
            ("WriteTxnMarkers", None),
            ("AddPartitionsToTxn 4", None),
        ]
    );
}
