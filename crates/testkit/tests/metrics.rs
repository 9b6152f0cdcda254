//! The metrics page after some traffic: the names that Kafka dashboards and alerts query, and their values.

use std::collections::BTreeSet;

use bytes::Bytes;
use testkit::{Client, TestBroker, committed_values, produce_request};
use types::ErrorCode;
use wire::{
    ApiVersionsRequest, CreateTopicsRequest, DeleteTopicsRequest, FindCoordinatorRequest, OffsetCommitRequest,
    ProduceRequest, create_topics_request, offset_commit_request,
};

/// The required series: a name, or a name with its labels.
const THERE: &[&str] = &[
    "kafka_cluster_partition_underminisr{topic=\"t\",partition=\"0\"}",
    "kafka_controller_controllereventmanager_avgidleratio",
    "kafka_controller_controllereventmanager_eventqueueprocessingtimems",
    "kafka_controller_controllerstats_uncleanleaderelections_total",
    "kafka_controller_kafkacontroller_activecontrollercount",
    "kafka_controller_kafkacontroller_brokerregistrationstate{broker=\"1\"}",
    "kafka_controller_kafkacontroller_lastappliedrecordlagms",
    "kafka_controller_kafkacontroller_lastappliedrecordoffset",
    "kafka_controller_kafkacontroller_lastappliedrecordtimestamp",
    "kafka_controller_kafkacontroller_metadataerrorcount",
    "kafka_controller_kafkacontroller_newactivecontrollerscount",
    "kafka_controller_kafkacontroller_offlinepartitionscount",
    "kafka_coordinator_group_groupmetadatamanager_numgroups",
    "kafka_coordinator_group_groupmetadatamanager_numgroupscompletingrebalance",
    "kafka_coordinator_group_groupmetadatamanager_numgroupsdead",
    "kafka_coordinator_group_groupmetadatamanager_numgroupsempty",
    "kafka_coordinator_group_groupmetadatamanager_numgroupspreparingrebalance",
    "kafka_coordinator_group_groupmetadatamanager_numgroupsstable",
    "kafka_log_log_size{topic=\"t\",partition=\"0\"}",
    "kafka_log_logcleaner_deadthreadcount",
    "kafka_log_logcleanermanager_uncleanable_partitions_count{logDirectory=\"/vltava-data\"}",
    "kafka_log_logflushstats_logflushrateandtimems_count",
    "kafka_log_logmanager_logdirectoryoffline{logDirectory=\"/vltava-data\"}",
    "kafka_log_logmanager_offlinelogdirectorycount",
    "kafka_network_processor_idle_percent{networkProcessor=\"0\"}",
    "kafka_network_requestchannel_requestqueuesize",
    "kafka_network_requestmetrics_localtimems{request=\"Produce\",quantile=\"0.99\"}",
    "kafka_network_requestmetrics_remotetimems{request=\"FetchConsumer\",quantile=\"0.99\"}",
    "kafka_network_requestmetrics_requestbytes{request=\"Produce\",quantile=\"0.5\"}",
    "kafka_network_requestmetrics_responsesendtimems{request=\"Fetch\",quantile=\"0.99\"}",
    "kafka_network_requestmetrics_throttletimems{request=\"Produce\",quantile=\"0.99\"}",
    "kafka_network_requestmetrics_totaltimems{request=\"FetchConsumer\",quantile=\"0.99\"}",
    "kafka_network_socketserver_memorypoolavailable",
    "kafka_network_socketserver_memorypoolused",
    "kafka_network_socketserver_networkprocessoravgidle_percent",
    "kafka_server_brokermetadatametrics_last_applied_record_lag_ms",
    "kafka_server_brokertopicmetrics_bytesrejected_total",
    "kafka_server_brokertopicmetrics_failedfetchrequests_total{topic=\"t\"}",
    "kafka_server_brokertopicmetrics_nokeycompactedtopicrecords_total",
    "kafka_server_delayedoperationpurgatory_purgatorysize{delayedOperation=\"Fetch\"}",
    "kafka_server_delayedoperationpurgatory_purgatorysize{delayedOperation=\"Produce\"}",
    "kafka_server_fetchsessioncache_incrementalfetchsessionevictions_total",
    "kafka_server_fetchsessioncache_numincrementalfetchpartitionscached",
    "kafka_server_group_coordinator_metrics_consumer_group_count{state=\"Stable\"}",
    "kafka_server_group_coordinator_metrics_group_completed_rebalance_count",
    "kafka_server_group_coordinator_metrics_num_partitions{state=\"active\"}",
    "kafka_server_group_coordinator_metrics_partition_load_time_max",
    "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
    "kafka_server_kafkaserver_brokerstate",
    "kafka_server_kafkaserver_clusterid",
    "kafka_server_metadataloader_finalizedlevel{featureName=\"metadata.version\"}",
    "kafka_server_raftmetrics_commit_latency_avg",
    "kafka_server_raftmetrics_current_leader",
    "kafka_server_raftmetrics_current_state{current_state=\"leader\"}",
    "kafka_server_raftmetrics_high_watermark",
    "kafka_server_raftmetrics_log_end_offset",
    "kafka_server_raftmetrics_number_unknown_voter_connections",
    "kafka_server_replicafetchermanager_maxlag{clientId=\"Replica\"}",
    "kafka_server_replicamanager_isrexpands_total",
    "kafka_server_replicamanager_isrshrinks_total",
    "kafka_server_replicamanager_produceridcount",
    "kafka_server_replicamanager_reassigningpartitions",
    "kafka_server_replicamanager_underreplicatedpartitions",
    "kafka_server_snapshotemitter_latestsnapshotgeneratedagems",
    "kafka_server_socket_server_metrics_connection_close_total{listener=\"PLAINTEXT\"}",
    "kafka_server_socket_server_metrics_connection_count{listener=\"PLAINTEXT\"}",
    "kafka_server_transaction_coordinator_metrics_partition_load_time_max",
    "vltava_transactions_in_state{state=\"Ongoing\"}",
];

/// The value of a series.
fn number(page: &str, name: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

async fn broker_with_topic() -> (TestBroker, Client) {
    let broker = TestBroker::in_memory().await;
    let mut client = Client::connect(broker.address()).await;
    let topic = create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(7, &create).await.topics[0].error_code, 0);
    (broker, client)
}

async fn produce(client: &mut Client, request: &ProduceRequest) -> ErrorCode {
    ErrorCode::from_code(client.ask(9, request).await.responses[0].partition_responses[0].error_code)
}

/// The same request with one bit of its records flipped.
fn damaged(mut request: ProduceRequest) -> ProduceRequest {
    let data = &mut request.topic_data[0].partition_data[0];
    let mut records = data.records.as_ref().and_then(|records| records.as_bytes()).expect("records").to_vec();
    *records.last_mut().expect("some bytes") ^= 1;
    data.records = Some(Bytes::from(records).into());
    request
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dashboards_for_kafka_find_their_metrics() {
    let (broker, mut client) = broker_with_topic().await;
    let hello = ApiVersionsRequest {
        client_software_name: "test.client".into(),
        client_software_version: "1.2".into(),
        ..Default::default()
    };
    client.ask(3, &hello).await;
    assert_eq!(produce(&mut client, &produce_request("t", 0, &["a", "b"])).await, ErrorCode::None);
    let unknown = produce(&mut client, &produce_request("missing", 0, &["a"])).await;
    assert_eq!(unknown, ErrorCode::UnknownTopicOrPartition);
    let corrupt = produce(&mut client, &damaged(produce_request("t", 0, &["a"]))).await;
    assert_eq!(corrupt, ErrorCode::CorruptMessage);
    assert_eq!(committed_values(&mut client, "t", 0).await, ["a", "b"]);
    let coordinator = FindCoordinatorRequest { coordinator_keys: vec!["g".into()], ..Default::default() };
    assert_eq!(client.ask(4, &coordinator).await.coordinators[0].error_code, 0);
    let partition = offset_commit_request::Partition { committed_offset: 2, ..Default::default() };
    let topic = offset_commit_request::Topic { name: "t".into(), partitions: vec![partition], ..Default::default() };
    let commit = OffsetCommitRequest {
        group_id: "g".into(),
        generation_id_or_member_epoch: -1,
        topics: vec![topic],
        ..Default::default()
    };
    assert_eq!(client.ask(8, &commit).await.topics[0].partitions[0].error_code, 0);

    let page = broker.server().metrics();
    let has =
        |name: &str| page.lines().any(|line| line.strip_prefix(name).is_some_and(|rest| rest.starts_with([' ', '{'])));
    let missing: Vec<&&str> = THERE.iter().filter(|name| !has(name)).collect();
    assert!(missing.is_empty(), "{missing:#?} are not in\n{page}");
    for (name, wanted) in [
        ("kafka_coordinator_group_groupmetadatamanager_numgroupsempty", 1.0),
        ("kafka_coordinator_group_groupmetadatamanager_numoffsets", 1.0),
        ("kafka_network_requestmetrics_errors_total{request=\"Produce\",error=\"CORRUPT_MESSAGE\"}", 1.0),
        ("kafka_network_requestmetrics_errors_total{request=\"Produce\",error=\"NONE\"}", 1.0),
        ("kafka_network_requestmetrics_errors_total{request=\"Produce\",error=\"UNKNOWN_TOPIC_OR_PARTITION\"}", 1.0),
        ("kafka_network_requestmetrics_requests_total{request=\"Produce\",version=\"9\"}", 3.0),
        ("kafka_server_brokertopicmetrics_failedproducerequests_total", 1.0),
        ("kafka_server_brokertopicmetrics_failedproducerequests_total{topic=\"t\"}", 1.0),
        ("kafka_server_brokertopicmetrics_invalidmessagecrcrecords_total", 1.0),
        ("kafka_server_brokertopicmetrics_messagesin_total{topic=\"t\"}", 2.0),
        ("kafka_server_brokertopicmetrics_totalproducerequests_total{topic=\"t\"}", 2.0),
        ("kafka_server_group_coordinator_metrics_offset_commit_count", 1.0),
        (
            "kafka_server_socket_server_metrics_connections_software\
             {clientSoftwareName=\"test.client\",clientSoftwareVersion=\"1.2\",listener=\"PLAINTEXT\"}",
            1.0,
        ),
    ] {
        assert_eq!(number(&page, name), Some(wanted), "{name} in\n{page}");
    }
    for name in [
        "kafka_server_brokertopicmetrics_bytesout_total{topic=\"t\"}",
        "kafka_server_socket_server_metrics_incoming_byte_total{listener=\"PLAINTEXT\"}",
        "kafka_server_socket_server_metrics_outgoing_byte_total{listener=\"PLAINTEXT\"}",
        "kafka_log_logflushstats_logflushrateandtimems_count",
    ] {
        assert!(number(&page, name).is_some_and(|number| number > 0.0), "{name} in\n{page}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cost_of_recompression_is_counted() {
    let (broker, mut client) = broker_with_topic().await;
    let config = create_topics_request::Config {
        name: "compression.type".into(),
        value: Some("gzip".into()),
        ..Default::default()
    };
    let topic = create_topics_request::Topic {
        name: "packed".into(),
        num_partitions: 1,
        replication_factor: 1,
        configs: vec![config],
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(7, &create).await.topics[0].error_code, 0);
    for name in ["t", "packed"] {
        assert_eq!(produce(&mut client, &produce_request(name, 0, &["a"])).await, ErrorCode::None);
    }
    let cost = |name: &str| broker.metric(&format!("kafka_network_requestmetrics_{name}{{request=\"Produce\"}}"));
    assert_eq!(cost("messageconversionstimems_count"), Some(1.0));
    assert!(cost("temporarymemorybytes_sum") > Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn counts_of_a_deleted_topic_stay_in_the_total() {
    const ALL: &str = "kafka_server_brokertopicmetrics_messagesin_total";
    let (broker, mut client) = broker_with_topic().await;
    assert_eq!(produce(&mut client, &produce_request("t", 0, &["a", "b"])).await, ErrorCode::None);
    let before = number(&broker.server().metrics(), ALL);
    let delete = DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 60_000, ..Default::default() };
    assert_eq!(client.ask(4, &delete).await.responses[0].error_code, 0);
    let page = broker.server().metrics();
    assert_eq!((before, number(&page, ALL)), (Some(2.0), Some(2.0)));
    assert_eq!(number(&page, &format!("{ALL}{{topic=\"t\"}}")), None);
}

#[tokio::test(start_paused = true)]
async fn median_has_both_spellings_of_its_label() {
    testkit::simulate();
    let (broker, mut client) = broker_with_topic().await;
    assert_eq!(produce(&mut client, &produce_request("t", 0, &["a"])).await, ErrorCode::None);
    let page = broker.server().metrics();
    let median =
        |label| format!("kafka_network_requestmetrics_requestbytes{{request=\"Produce\",quantile=\"{label}\"}}");
    assert!(number(&page, &median("0.5")) > Some(0.0), "{page}");
    assert_eq!(number(&page, &median("0.50")), number(&page, &median("0.5")));

    // Prometheus 3 rewrites the label in the lines after a summary's type.
    let (before, _) = page.split_once("quantile=\"0.50\"").expect("a median");
    let last_type = before.lines().rfind(|line| line.starts_with("# TYPE")).expect("a type");
    assert!(!last_type.ends_with(" summary"), "{last_type}");
    assert!(!page.contains("persec"), "Confluent's names are off by default");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confluent_naming_adds_its_names_and_labels() {
    let broker = TestBroker::in_memory_with(&[("vltava.metrics.naming", "confluent")]).await;
    let mut client = Client::connect(broker.address()).await;
    let hello = ApiVersionsRequest {
        client_software_name: "Test.Client".into(),
        client_software_version: "1.2".into(),
        ..Default::default()
    };
    client.ask(3, &hello).await;
    let topic = create_topics_request::Topic {
        name: "t".into(),
        num_partitions: 1,
        replication_factor: 1,
        ..Default::default()
    };
    let create = CreateTopicsRequest { topics: vec![topic], timeout_ms: 10_000, ..Default::default() };
    assert_eq!(client.ask(7, &create).await.topics[0].error_code, 0);
    assert_eq!(produce(&mut client, &produce_request("t", 0, &["a", "b"])).await, ErrorCode::None);

    let page = broker.server().metrics();
    for (name, wanted) in [
        ("kafka_controller_controllerstats_uncleanleaderelectionspersec", 0.0),
        ("kafka_log_logmanager_logdirectoryoffline{logdirectory=\"/vltava-data\"}", 0.0),
        ("kafka_network_requestmetrics_requestspersec{request=\"Produce\",version=\"9\"}", 1.0),
        ("kafka_server_brokertopicmetrics_messagesinpersec{topic=\"t\"}", 2.0),
        ("kafka_server_raft_metrics_current_leader", 1.0),
        ("kafka_server_replicafetchermanager_maxlag{clientid=\"Replica\"}", 0.0),
        (
            "kafka_server_socketservermetrics_connections\
             {client_software_name=\"Test.Client\",client_software_version=\"1.2\",listener=\"PLAINTEXT\"}",
            1.0,
        ),
        // Vltava's own dashboard queries the default names.
        ("kafka_server_brokertopicmetrics_messagesin_total{topic=\"t\"}", 2.0),
    ] {
        assert_eq!(number(&page, name), Some(wanted), "{name} in\n{page}");
    }
    let connections = number(&page, "kafka_server_socketservermetrics_connection_count{listener=\"PLAINTEXT\"}");
    assert!(connections >= Some(1.0), "{page}");
    let idle = "kafka_server_kafkarequesthandlerpool_requesthandleravgidle";
    let default_name = number(&page, &format!("{idle}_percent")).expect("the idle fraction");
    assert_eq!(number(&page, &format!("{idle}percent_oneminuterate")), Some(default_name));

    let series: Vec<&str> = page.lines().filter_map(|line| Some(line.rsplit_once(' ')?.0)).collect();
    assert_eq!(series.iter().collect::<BTreeSet<_>>().len(), series.len(), "a series appears twice in\n{page}");
}

/// Only a TCP listener counts its connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_names_no_software_counts_as_unknown() {
    let broker = TestBroker::in_memory().await;
    let mut old = Client::connect(broker.address()).await;
    old.ask(1, &wire::MetadataRequest::default()).await;

    let name = "kafka_server_socket_server_metrics_connections_software\
                {clientSoftwareName=\"unknown\",clientSoftwareVersion=\"unknown\",listener=\"PLAINTEXT\"}";
    testkit::eventually_eq("it is counted", async || broker.metric(name), Some(1.0)).await;
}
