//! Followers, the high watermark, the ISR and truncation.

use testkit::{Client, TestCluster, committed_values, eventually, produce_request, wait_until};
use types::{ErrorCode, NodeId};
use vltava_client::Execution;
use wire::{DeleteRecordsRequest, ProduceRequest, delete_records_request};

use crate::cluster::support::*;

const MIN_ISR_2: [(&str, &str); 1] = [("min.insync.replicas", "2")];

async fn visible(cluster: &TestCluster, leader: NodeId, topic: &str) -> Vec<String> {
    committed_values(&mut Client::connect(cluster.address(leader)).await, topic, 0).await
}

async fn delete_records(cluster: &TestCluster, leader: NodeId, offset: i64, timeout_ms: i32) -> (ErrorCode, i64) {
    let partitions = vec![delete_records_request::Partition { offset, ..Default::default() }];
    let topics = vec![delete_records_request::Topic { name: "t".into(), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms, ..Default::default() };
    let response = Client::connect(cluster.address(leader)).await.ask(2, &request).await;
    let partition = &response.topics[0].partitions[0];
    (ErrorCode::from_code(partition.error_code), partition.low_watermark)
}

#[tokio::test(start_paused = true)]
async fn acks_all_waits_for_every_replica_in_the_isr() {
    testkit::simulate();
    let cluster = brokers(3).proxied().start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "t", &["a", "b"]).await;
    for broker in 1..=3 {
        assert_eq!(stored(&cluster, broker, "t"), ["a", "b"], "broker {broker}");
    }

    cluster.replication_proxy(1).pause();
    let request = ProduceRequest { timeout_ms: 200, ..produce_request("t", 0, &["c"]) };
    assert_eq!(produce(&cluster, 1, &request).await, ErrorCode::RequestTimedOut);
    assert_eq!(visible(&cluster, 1, "t").await, ["a", "b"], "consumers stay below the high watermark");

    cluster.replication_proxy(1).resume();
    write(&cluster, 1, "t", &["d"]).await;
    assert_eq!(visible(&cluster, 1, "t").await, ["a", "b", "c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn lagging_followers_leave_the_isr_and_return() {
    testkit::simulate();
    let cluster = brokers(3).proxied().start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;

    cluster.replication_proxy(1).pause();
    // The response comes only after the controller has removed both followers.
    let request = ProduceRequest { timeout_ms: 100_000, ..produce_request("t", 0, &["b"]) };
    assert_eq!(produce(&cluster, 1, &request).await, ErrorCode::None);
    wait_for_isr(&cluster, "t", &[1]).await;
    assert_eq!(stored(&cluster, 2, "t"), ["a"]);
    assert_eq!(cluster.metric(1, "kafka_server_replicamanager_underreplicatedpartitions"), Some(1.0));

    cluster.replication_proxy(1).resume();
    wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
    assert_eq!(stored(&cluster, 2, "t"), ["a", "b"]);
    for counter in ["kafka_server_replicamanager_isrshrinks_total", "kafka_server_replicamanager_isrexpands_total"] {
        wait_until(counter, async || cluster.metric(1, counter), |it| *it >= Some(1.0)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn acks_all_is_rejected_below_min_insync_replicas() {
    testkit::simulate();
    let mut cluster = brokers(3).start().await;
    create(&cluster, "t", &[1, 2, 3], &MIN_ISR_2).await;
    cluster.kill(3).await;
    write(&cluster, 1, "t", &["two replicas"]).await;
    cluster.stop(2).await;
    wait_for_isr(&cluster, "t", &[1]).await;
    let under_min_isr =
        async || cluster.metric(1, "kafka_server_replicamanager_underminisrpartitioncount") == Some(1.0);
    eventually("the leader has applied the ISR", under_min_isr).await;

    assert_eq!(produce(&cluster, 1, &produce_request("t", 0, &["rejected"])).await, ErrorCode::NotEnoughReplicas);
    write_to_leader_only(&cluster, 1, "t", &["one replica"]).await;
    assert_eq!(visible(&cluster, 1, "t").await, ["two replicas"], "the high watermark waits for min.insync.replicas");

    cluster.start(&[2, 3]).await;
    wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
    assert_eq!(read(&cluster, "t", 2).await, ["two replicas", "one replica"]);
    assert_eq!(stored(&cluster, 3, "t"), ["two replicas", "one replica"]);
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_truncates_what_it_did_not_replicate() {
    testkit::simulate();
    let mut cluster = brokers(3).proxied().start().await;
    create(&cluster, "t", &[1, 2, 3], &MIN_ISR_2).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.replication_proxy(1).pause();
    write_to_leader_only(&cluster, 1, "t", &["lost 1", "lost 2", "lost 3"]).await;
    cluster.kill(1).await;
    cluster.replication_proxy(1).cut();
    cluster.replication_proxy(1).resume();
    assert_eq!(stored(&cluster, 1, "t").len(), 4);

    let leader = wait_for_successor(&cluster, "t", 1).await.leader;
    write(&cluster, leader, "t", &["b"]).await;
    cluster.start(&[1]).await;
    wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
    assert_eq!(stored(&cluster, 1, "t"), ["a", "b"]);

    move_leader(&cluster, "t", &[1, 2, 3]).await;
    write(&cluster, 1, "t", &["c"]).await;
    assert_eq!(read(&cluster, "t", 3).await, ["a", "b", "c"]);
}

#[tokio::test(start_paused = true)]
async fn delete_records_waits_for_the_followers() {
    testkit::simulate();
    let cluster = brokers(2).proxied().start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    for value in ["a", "b", "c"] {
        write(&cluster, 1, "t", &[value]).await;
    }
    cluster.replication_proxy(1).pause();
    assert_eq!(delete_records(&cluster, 1, 2, 200).await.0, ErrorCode::RequestTimedOut);
    cluster.replication_proxy(1).resume();
    assert_eq!(delete_records(&cluster, 1, 2, 30_000).await, (ErrorCode::None, 2));

    move_leader(&cluster, "t", &[2, 1]).await;
    assert_eq!(read(&cluster, "t", 1).await, ["c"], "the new leader has the same log start offset");
}

#[tokio::test(start_paused = true)]
async fn a_follower_behind_the_log_start_restarts_there() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    cluster.stop(2).await;
    for value in ["b", "c", "d"] {
        write(&cluster, 1, "t", &[value]).await;
    }
    assert_eq!(delete_records(&cluster, 1, 3, 30_000).await, (ErrorCode::None, 3), "a stopped follower delays nothing");

    cluster.start(&[2]).await;
    wait_for_isr(&cluster, "t", &[1, 2]).await;
    assert_eq!(stored(&cluster, 2, "t"), ["d"]);
    cluster.stop(1).await;
    write(&cluster, 2, "t", &["e"]).await;
    assert_eq!(read(&cluster, "t", 2).await, ["d", "e"]);
}

#[tokio::test(start_paused = true)]
async fn a_broker_with_an_empty_disk_replicates_everything_again() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a", "b"]).await;
    cluster.stop(1).await;
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(1, &cluster_id);
    cluster.start(&[1]).await;
    assert_eq!(wait_for_isr(&cluster, "t", &[1, 2]).await.leader, 2);
    assert_eq!(stored(&cluster, 1, "t"), ["a", "b"]);
}

#[tokio::test(start_paused = true)]
async fn reassignment_and_deletion_remove_the_files_of_old_replicas() {
    testkit::simulate();
    let cluster = brokers(3).set("log.segment.delete.delay.ms", "0").start().await;
    let has_files = |broker| {
        let entries = cluster.disk(broker).list(cluster.data(broker)).expect("the log directory");
        entries.iter().any(|entry| entry.name.starts_with("t-0"))
    };
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    assert!(has_files(1));

    reassign(&cluster, "t", &[3, 2]).await;
    let leader = wait_for_successor(&cluster, "t", 1).await.leader;
    write(&cluster, leader, "t", &["b"]).await;
    assert_eq!(stored(&cluster, 3, "t"), ["a", "b"]);
    eventually("the removed replica's files are deleted", async || !has_files(1)).await;

    reassign(&cluster, "t", &[3, 1]).await;
    wait_for_stored(&cluster, 1, "t", &["a", "b"]).await;
    assert_eq!(admin(&cluster).delete_topics(["t"]).await["t"], Ok(()));
    eventually("the topic's files are deleted", async || !(1..=3).any(has_files)).await;
}

#[tokio::test(start_paused = true)]
async fn reassignment_to_a_new_leader_is_no_unclean_election() {
    testkit::simulate();
    let cluster = brokers(2).start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    reassign(&cluster, "t", &[2]).await;
    write(&cluster, 2, "t", &["b"]).await;
    assert_eq!(cluster.metric(2, "kafka_controller_controllerstats_uncleanleaderelections_total"), Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn replicas_are_spread_over_racks() {
    testkit::simulate();
    let rack_of = |broker: NodeId| if broker <= 2 { "east" } else { "west" };
    let racks = (1..=4).fold(brokers(4), |cluster, id| cluster.set_for(id, "broker.rack", rack_of(id)));
    let cluster = racks.start().await;
    let admin = admin(&cluster);
    let created = admin.create_topics([vltava_client::NewTopic::new("t", 12, 2)], Execution::Apply).await;
    created["t"].as_ref().expect("the topic is created");
    wait_for(&cluster, "t", "the topic is known", |_| true).await;
    let described = admin.describe_topics(["t"]).await.remove("t").expect("requested").expect("described");
    assert_eq!(described.partitions.len(), 12);
    for partition in described.partitions {
        assert_ne!(rack_of(partition.replicas[0]), rack_of(partition.replicas[1]), "{partition:?}");
    }
    let nodes = admin.nodes().await.expect("the brokers");
    assert!(nodes.iter().all(|node| node.rack.as_deref() == Some(rack_of(node.id))), "{nodes:?}");
}
