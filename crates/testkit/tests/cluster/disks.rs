//! Replicas on replaced disks and corrupt replicas are fetched again, unless they are the last ones.

use std::io::IoSlice;
use std::path::Path;

use runtime::Open;
use testkit::{Client, TestCluster, eventually, eventually_eq};
use types::{ErrorCode, NodeId};
use wire::{FetchRequest, fetch_request};

use crate::cluster::support::*;

const VALUES: [&str; 3] = ["a", "b", "c"];
/// The position of a batch's magic byte.
const MAGIC: u64 = 16;

/// Creates the topic `t` with three batches.
async fn fill(cluster: &TestCluster, replicas: &[NodeId], configs: &[(&str, &str)]) {
    create(cluster, "t", replicas, configs).await;
    for value in VALUES {
        write(cluster, replicas[0], "t", &[value]).await;
    }
}

/// Corrupts the second batch of a replica whose broker has stopped cleanly since the last write.
fn corrupt(cluster: &TestCluster, broker: NodeId) {
    let path = cluster.data(broker).join("t-0/00000000000000000000.log");
    let file = cluster.disk(broker).open(&path, Open::ReadWrite).expect("the segment");
    let position = file.len().expect("a length") / 3 + MAGIC;
    // The CRC too, or the broker would restore the magic byte.
    file.write_all_at(&[IoSlice::new(&[0x42; 5])], position).expect("the segment is writable");
}

/// Makes the next start of a broker read all batches.
fn force_recovery(cluster: &TestCluster, broker: NodeId) {
    let (disk, data) = (cluster.disk(broker), cluster.data(broker));
    disk.remove_file(&data.join(".kafka_cleanshutdown")).expect("the stop was clean");
    for entry in disk.list(&data.join("t-0")).expect("the partition") {
        if entry.name.ends_with(".snapshot") {
            disk.remove_file(&data.join("t-0").join(entry.name)).expect("the snapshot is removed");
        }
    }
}

async fn fetch_second_batch(cluster: &TestCluster, broker: NodeId) -> ErrorCode {
    let wanted = fetch_request::Partition { fetch_offset: 1, partition_max_bytes: 1 << 20, ..Default::default() };
    let topics = vec![fetch_request::Topic { topic: "t".into(), partitions: vec![wanted], ..Default::default() }];
    let request = FetchRequest { topics, ..Default::default() };
    let response = Client::connect(cluster.address(broker)).await.ask(11, &request).await;
    ErrorCode::from_code(response.responses[0].partitions[0].error_code)
}

/// Waits until broker 1 has an intact replica in the ISR, and has kept the corrupt files.
async fn wait_for_replacement(cluster: &TestCluster) {
    let is_kept = async || {
        let entries = cluster.disk(1).list(cluster.data(1)).expect("the log directory");
        entries.iter().any(|entry| entry.name.starts_with("t-0.") && entry.name.ends_with("-stray"))
    };
    eventually("the corrupt log is set aside", is_kept).await;
    wait_for_stored(cluster, 1, "t", &VALUES).await;
    wait_for(cluster, "t", "the replica is back", |state| state.leader == 2 && state.isr == [1, 2]).await;
    assert_eq!(cluster.metric(1, "vltava_log_damaged"), Some(0.0));
}

#[tokio::test(start_paused = true)]
async fn corrupt_replica_is_not_elected_and_is_fetched_when_a_leader_appears() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    fill(&cluster, &[1, 2], &[("unclean.leader.election.enable", "true")]).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    corrupt(&cluster, 1);
    force_recovery(&cluster, 1);
    cluster.start(&[1]).await;
    let unreported = "kafka_server_assignmentsmanager_queuedreplicatodirassignments";
    eventually_eq("the controller knows", async || cluster.metric(1, unreported), Some(0.0)).await;
    assert_eq!(state(&cluster, 1, "t").await.expect("the topic is known").leader, -1);
    assert_eq!(cluster.metric(1, "vltava_log_damaged"), Some(1.0));

    cluster.start(&[2]).await;
    wait_for_replacement(&cluster).await;
}

#[tokio::test(start_paused = true)]
async fn last_replica_with_a_corrupt_batch_keeps_leading_and_is_repaired_when_another_returns() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    fill(&cluster, &[1, 2], &[]).await;
    cluster.stop(2).await;
    cluster.restart(1).await;
    wait_for(&cluster, "t", "the last replica leads", |state| state.leader == 1).await;
    corrupt(&cluster, 1);
    assert_eq!(fetch_second_batch(&cluster, 1).await, ErrorCode::CorruptMessage);
    create(&cluster, "later", &[1], &[]).await;
    assert_eq!(state(&cluster, 1, "t").await.expect("the topic is known").leader, 1);

    cluster.start(&[2]).await;
    eventually_eq("the segment is repaired", async || cluster.metric(1, "vltava_log_damaged"), Some(0.0)).await;
    assert_eq!(state(&cluster, 1, "t").await.expect("the topic is known").leader, 1);
    assert_eq!(read(&cluster, "t", 3).await, VALUES);
}

#[tokio::test(start_paused = true)]
async fn replaced_disk_is_filled_when_a_leader_appears_and_a_last_replica_stays_offline() {
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    fill(&cluster, &[1, 2], &[]).await;
    create(&cluster, "single", &[1], &[]).await;
    write(&cluster, 1, "single", &["lost"]).await;
    cluster.stop(1).await;
    cluster.stop(2).await;
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(1, &cluster_id);
    cluster.start(&[1]).await;
    assert_eq!(cluster.metric(1, "kafka_server_replicamanager_offlinereplicacount"), Some(2.0));

    cluster.start(&[2]).await;
    wait_for_isr(&cluster, "t", &[1, 2]).await;
    assert_eq!(stored(&cluster, 1, "t"), VALUES);
    assert_eq!(state(&cluster, 1, "single").await.expect("the topic is known").leader, -1);
}

#[tokio::test(start_paused = true)]
async fn broker_without_one_of_its_directories_is_no_eligible_leader() {
    testkit::simulate();
    let mut cluster = brokers(2)
        .set_for(2, "log.dirs", "/second,/vltava-data")
        .set_for(2, "metadata.log.dir", "/metadata")
        .start()
        .await;
    fill(&cluster, &[1, 2], &[("min.insync.replicas", "2")]).await;
    assert!(cluster.disk(2).exists(Path::new("/second/t-0")));
    cluster.stop(2).await;
    assert_eq!(wait_for_isr(&cluster, "t", &[1]).await.elr, [2]);
    cluster.stop(1).await;
    cluster.set(2, "log.dirs", "/vltava-data");
    cluster.start(&[2]).await;
    assert_eq!(state(&cluster, 2, "t").await.expect("the topic is known").elr, [1]);

    cluster.start(&[1]).await;
    wait_for_isr(&cluster, "t", &[1, 2]).await;
    assert_eq!(stored(&cluster, 2, "t"), VALUES);
}

#[tokio::test(start_paused = true)]
async fn node_that_lost_its_metadata_log_keeps_its_partitions() {
    testkit::simulate();
    for builder in [brokers(2), combined(3)] {
        let mut cluster = builder.start().await;
        fill(&cluster, &[1], &[]).await;
        cluster.stop(1).await;
        cluster.disk(1).remove_dir_all(&cluster.data(1).join("__cluster_metadata-0")).expect("the log is removed");
        cluster.start(&[1]).await;
        assert_eq!(read(&cluster, "t", 3).await, VALUES);
    }
}
