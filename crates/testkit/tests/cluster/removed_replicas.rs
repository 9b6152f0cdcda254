//! The errors of requests whose replica has just left the broker.

use testkit::{Client, TestCluster, produce_request};
use types::{ErrorCode, NodeId};
use wire::{FetchRequest, alter_replica_log_dirs_request as alter, fetch_request, fetch_response};

use crate::cluster::support::*;

/// The first version with leader hints.
const FETCH: i16 = 12;

/// A Fetch of the empty partition `t-0` that the broker has parked.
struct ParkedFetch {
    client: Client,
    correlation_id: i32,
}

impl ParkedFetch {
    async fn start(cluster: &TestCluster, broker: NodeId) -> ParkedFetch {
        let partition = fetch_request::Partition { partition_max_bytes: 1_000, ..Default::default() };
        let topic = fetch_request::Topic { topic: "t".into(), partitions: vec![partition], ..Default::default() };
        let request = FetchRequest { max_wait_ms: 300_000, min_bytes: 1, topics: vec![topic], ..Default::default() };

        let mut client = Client::connect(cluster.address(broker)).await;
        let correlation_id = client.send(FETCH, &request).await;
        ParkedFetch { client, correlation_id }
    }

    async fn result(mut self) -> fetch_response::Partition {
        let mut response = self.client.receive::<FetchRequest>(FETCH, self.correlation_id).await.expect("a response");
        response.responses.remove(0).partitions.remove(0)
    }
}

/// On real threads and files, so that requests run while the publisher deletes the log.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reassigned_replica_reports_its_new_leader_and_no_disk_error() {
    let cluster = brokers(2).on_disk().start().await;
    create(&cluster, "t", &[1], &[]).await;

    for (old, new) in [(1, 2), (2, 1), (1, 2), (2, 1)] {
        let fetch = ParkedFetch::start(&cluster, old).await;
        reassign(&cluster, "t", &[new]).await;

        let result = fetch.result().await;
        assert_eq!(ErrorCode::from_code(result.error_code), ErrorCode::NotLeaderOrFollower);
        assert_eq!(result.current_leader.leader_id, new);
        assert_eq!(cluster.metric(old, "kafka_server_brokertopicmetrics_failedfetchrequests_total"), Some(0.0));
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_wait_while_their_topic_is_deleted_get_unknown_topic() {
    testkit::simulate();
    let cluster = brokers(2).proxied().start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    cluster.replication_proxy(1).pause();

    let fetch = ParkedFetch::start(&cluster, 1).await;
    let mut producer = Client::connect(cluster.address(1)).await;
    let correlation_id = producer.send(PRODUCE, &produce_request("t", 0, &["a"])).await;
    wait_for_stored(&cluster, 1, "t", &["a"]).await;
    admin(&cluster).delete_topics(["t"]).await["t"].as_ref().unwrap();

    let fetched = fetch.result().await;
    let response = producer.receive::<wire::ProduceRequest>(PRODUCE, correlation_id).await.unwrap();
    let produced = &response.responses[0].partition_responses[0];
    let unknown = (ErrorCode::UnknownTopicOrPartition.code(), -1);
    assert_eq!((fetched.error_code, fetched.current_leader.leader_id), unknown);
    assert_eq!((produced.error_code, produced.current_leader.leader_id), unknown);
}

#[tokio::test(start_paused = true)]
async fn move_of_a_replica_that_is_not_here_yet_gets_the_code_that_kafkas_tool_retries() {
    testkit::simulate();
    let cluster = brokers(2).start().await;
    create(&cluster, "t", &[1], &[]).await;

    let topics = vec![alter::Topic { name: "t".into(), partitions: vec![0], ..Default::default() }];
    let path = cluster.data(2).to_string_lossy().into_owned().into();
    let dirs = vec![alter::Dir { path, topics, ..Default::default() }];
    let request = wire::AlterReplicaLogDirsRequest { dirs, ..Default::default() };
    let response = Client::connect(cluster.address(2)).await.ask(2, &request).await;
    assert_eq!(ErrorCode::from_code(response.results[0].partitions[0].error_code), ErrorCode::ReplicaNotAvailable);
}
