//! The requests of coordinators and administrators: markers, verification, descriptions and the feature level.

use testkit::{Client, TransactionalProducer, Versions, records_of};
use types::ErrorCode;
use wire::write_txn_markers_request::{Marker, Topic};
use wire::{
    AddPartitionsToTxnRequest, DescribeProducersRequest, DescribeTransactionsRequest, FetchRequest,
    ListTransactionsRequest, UpdateFeaturesRequest, WriteTxnMarkersRequest, add_partitions_to_txn_request,
    describe_producers_request, fetch_request, update_features_request,
};

use super::support::{broker_with_topic, end_of, eventually, eventually_committed};

fn marker(producer: (i64, i16), topic: &str, partitions: Vec<i32>, transaction_version: i8) -> WriteTxnMarkersRequest {
    let topic = Topic { name: topic.into(), partition_indexes: partitions, ..Topic::default() };
    let marker = Marker {
        producer_id: producer.0,
        producer_epoch: producer.1,
        transaction_result: false,
        topics: vec![topic],
        coordinator_epoch: 0,
        transaction_version,
        ..Marker::default()
    };
    WriteTxnMarkersRequest { markers: vec![marker], ..WriteTxnMarkersRequest::default() }
}

async fn codes(client: &mut Client, version: i16, request: &WriteTxnMarkersRequest) -> Vec<ErrorCode> {
    let answer = client.ask(version, request).await;
    let partitions = answer.markers[0].topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| ErrorCode::from_code(partition.error_code)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_marker_of_an_administrator_ends_a_hanging_transaction() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(2).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::TWO).await;
    producer.send("t", 0, &["hangs"]).await.expect("a write");
    producer.send("t", 1, &["hangs"]).await.expect("a write");
    // In transaction version 2, a marker with the current epoch cannot end that epoch's transaction.
    let strict = codes(&mut client, 2, &marker(producer.producer, "t", vec![0], 2)).await;
    assert_eq!(strict, [ErrorCode::InvalidProducerEpoch]);
    let told = codes(&mut client, 1, &marker(producer.producer, "t", vec![0, 7], 0)).await;
    assert_eq!(told, [ErrorCode::None, ErrorCode::UnknownTopicOrPartition]);
    // A repeated marker finds no open transaction, which is no error.
    assert_eq!(codes(&mut client, 2, &marker(producer.producer, "t", vec![0], 2)).await, [ErrorCode::None]);
    assert_eq!(end_of(&mut client, 0, 1).await, end_of(&mut client, 0, 0).await);
    assert_eq!(end_of(&mut client, 1, 1).await, 0, "the other partition still waits");
    let internal = codes(&mut client, 1, &marker(producer.producer, "__transaction_state", vec![0], 0)).await;
    assert_eq!(internal, [ErrorCode::InvalidTopicException]);
    eventually_committed(&mut client, 0, &[]).await;
}

#[tokio::test(start_paused = true)]
async fn without_verification_a_transaction_can_hang_and_is_found_and_ended() {
    testkit::simulate();
    let set = [("transaction.partition.verification.enable", "false")];
    let broker = testkit::TestBroker::in_memory_with(&set).await;
    let mut client = Client::connect(broker.address()).await;
    super::support::create(&mut client, "t", 1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    // The partition was never added, so the coordinator has no transaction to end there.
    producer.write("t", 0, &["stray"]).await.expect("nobody asks");
    client.ask(9, &testkit::produce_request("t", 0, &["plain"])).await;
    assert_eq!(end_of(&mut client, 0, 1).await, 0, "it hangs");
    let topic =
        describe_producers_request::Topic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let answer = client.ask(0, &DescribeProducersRequest { topics: vec![topic], ..Default::default() }).await;
    let active = &answer.topics[0].partitions[0].active_producers[0];
    assert_eq!((active.producer_id, active.current_txn_start_offset), (producer.producer.0, 0));
    let found = (active.producer_id, active.producer_epoch as i16);
    assert_eq!(codes(&mut client, 1, &marker(found, "t", vec![0], 0)).await, [ErrorCode::None]);
    eventually_committed(&mut client, 0, &["plain"]).await;
}

#[tokio::test(start_paused = true)]
async fn another_broker_may_ask_whether_partitions_are_part_of_a_transaction() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(2).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    producer.add("t", 0).await.expect("an addition");
    let ask = |id: &str, verify_only| add_partitions_to_txn_request::Transaction {
        transactional_id: id.into(),
        producer_id: producer.producer.0,
        producer_epoch: producer.producer.1,
        verify_only,
        topics: vec![add_partitions_to_txn_request::Topic {
            name: "t".into(),
            partitions: vec![0, 1],
            ..Default::default()
        }],
        ..Default::default()
    };
    for (verify_only, second) in [(true, ErrorCode::TransactionAbortable), (false, ErrorCode::None)] {
        let transactions = vec![ask("x", verify_only), ask("y", verify_only)];
        let request = AddPartitionsToTxnRequest { transactions, ..Default::default() };
        for version in 4..=5 {
            let answer = client.ask(version, &request).await;
            let told: Vec<Vec<ErrorCode>> = answer
                .results_by_transaction
                .iter()
                .map(|transaction| {
                    let partitions = &transaction.topic_results[0].results_by_partition;
                    partitions.iter().map(|it| ErrorCode::from_code(it.partition_error_code)).collect()
                })
                .collect();
            let unknown = ErrorCode::InvalidProducerIdMapping;
            assert_eq!(told, [vec![ErrorCode::None, second], vec![unknown, unknown]], "version {version}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn transactions_and_their_producers_are_described_and_listed() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(2).await;
    let mut producer = TransactionalProducer::start(broker.address(), "orders-1", Versions::TWO).await;
    TransactionalProducer::start(broker.address(), "payments-1", Versions::TWO).await;
    producer.send("t", 1, &["x", "y"]).await.expect("a write");
    let transactional_ids = vec!["orders-1".into(), "missing".into()];
    let answer = client.ask(0, &DescribeTransactionsRequest { transactional_ids, ..Default::default() }).await;
    let told = &answer.transaction_states[0];
    assert_eq!((told.error_code, told.transaction_state.as_str()), (0, "Ongoing"));
    assert_eq!((told.producer_id, told.producer_epoch), producer.producer);
    assert_eq!((told.topics[0].topic.as_str(), &told.topics[0].partitions), ("t", &vec![1]));
    assert!(told.transaction_start_time_ms > 0);
    let missing = ErrorCode::from_code(answer.transaction_states[1].error_code);
    assert_eq!(missing, ErrorCode::TransactionalIdNotFound);
    for (version, request, ids) in [
        (0, ListTransactionsRequest::default(), vec!["orders-1", "payments-1"]),
        (0, ListTransactionsRequest { state_filters: vec!["Ongoing".into()], ..Default::default() }, vec!["orders-1"]),
        (0, ListTransactionsRequest { state_filters: vec!["None".into()], ..Default::default() }, vec![]),
        (0, ListTransactionsRequest { producer_id_filters: vec![-5], ..Default::default() }, vec![]),
        (
            1,
            ListTransactionsRequest {
                duration_filter: 3_600_000,
                state_filters: vec!["Ongoing".into()],
                ..Default::default()
            },
            vec![],
        ),
        (
            2,
            ListTransactionsRequest { transactional_id_pattern: Some("pay.*".into()), ..Default::default() },
            vec!["payments-1"],
        ),
    ] {
        let answer = client.ask(version, &request).await;
        assert_eq!(answer.error_code, 0);
        let mut listed: Vec<&str> = answer.transaction_states.iter().map(|it| it.transactional_id.as_str()).collect();
        listed.sort_unstable();
        assert_eq!(listed, ids, "{request:?}");
        let unknown: &[_] = if request.state_filters.iter().any(|it| it == "None") { &["None"] } else { &[] };
        assert_eq!(answer.unknown_state_filters, unknown);
    }
    let topic =
        describe_producers_request::Topic { name: "t".into(), partition_indexes: vec![1], ..Default::default() };
    let answer = client.ask(0, &DescribeProducersRequest { topics: vec![topic], ..Default::default() }).await;
    let active = &answer.topics[0].partitions[0].active_producers[0];
    assert_eq!((active.producer_id, active.producer_epoch), (producer.producer.0, producer.producer.1.into()));
    assert_eq!((active.last_sequence, active.current_txn_start_offset), (1, 0));
}

async fn level(client: &mut Client, level: i16, upgrade: bool) {
    let update = update_features_request::FeatureUpdate {
        feature: "transaction.version".into(),
        max_version_level: level,
        upgrade_type: if upgrade { 1 } else { 2 },
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![update], timeout_ms: 10_000, ..Default::default() };
    let answer = client.ask(1, &request).await;
    assert_eq!((answer.error_code, answer.results[0].error_code), (0, 0), "{answer:?}");
}

/// The version of the newest record of the transaction topic.
async fn newest_version(client: &mut Client) -> i16 {
    let mut newest = (0, -1);
    for partition in 0..3 {
        let wanted = fetch_request::Partition { partition, partition_max_bytes: 1 << 20, ..Default::default() };
        let topic = fetch_request::Topic {
            topic: "__transaction_state".into(),
            partitions: vec![wanted],
            ..Default::default()
        };
        let request = FetchRequest { max_bytes: 1 << 20, session_epoch: -1, topics: vec![topic], ..Default::default() };
        let answer = client.ask(11, &request).await;
        let records = answer.responses[0].partitions[0].records.as_ref().and_then(|records| records.as_bytes());
        for record in records.map(records_of).unwrap_or_default() {
            let value = record.value.expect("no tombstones yet");
            newest = newest.max((record.offset, i16::from_be_bytes([value[0], value[1]])));
        }
    }
    newest.1
}

#[tokio::test(start_paused = true)]
async fn the_feature_level_selects_the_record_version() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic(1).await;
    let mut producer = TransactionalProducer::start(broker.address(), "x", Versions::ONE).await;
    // A new cluster begins at 2.
    for (to, upgrade, version) in [(2, true, 1), (0, false, 0), (1, true, 1), (2, true, 1), (1, false, 1)] {
        level(&mut client, to, upgrade).await;
        producer.send("t", 0, &["x"]).await.expect("a write");
        producer.end(true).await.expect("a commit");
        eventually(version, async || newest_version(&mut client).await).await;
    }
    // A record and a marker each.
    eventually(10, async || end_of(&mut client, 0, 1).await).await;
}

#[tokio::test(start_paused = true)]
async fn a_write_right_after_end_txn_is_accepted_while_the_markers_are_in_flight() {
    testkit::simulate();
    const PARTITIONS: i32 = 8;
    let (broker, mut client) = broker_with_topic(PARTITIONS).await;
    let address = broker.address();
    // Several at once, so that the markers of one wait for those of another.
    let writers = (0..4).map(|number| {
        tokio::spawn(async move {
            let id = format!("writer-{number}");
            let mut producer = TransactionalProducer::start(address, &id, Versions::TWO).await;
            for transaction in 0..40 {
                for partition in 0..PARTITIONS {
                    let written = producer.write("t", partition, &["x"]).await;
                    assert!(written.is_ok(), "{id}, transaction {transaction}, partition {partition}: {written:?}");
                }
                producer.end(transaction % 2 == 0).await.expect("an end");
            }
        })
    });
    for writer in writers.collect::<Vec<_>>() {
        writer.await.expect("no refusal");
    }
    for partition in 0..PARTITIONS {
        eventually_committed(&mut client, partition, &["x"; 4 * 20]).await;
    }
}
