//! ListOffsets on followers, and on a leader that does not know its high watermark yet.

use testkit::{Client, TestCluster};
use types::{ErrorCode, NodeId};
use wire::ListOffsetsRequest;
use wire::list_offsets_request::{Partition, Topic};

use crate::cluster::support::*;

const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
const MAX_TIMESTAMP: i64 = -3;

async fn look_up(
    cluster: &TestCluster,
    broker: NodeId,
    version: i16,
    replica_id: i32,
    timestamp: i64,
) -> (ErrorCode, i64) {
    let partitions = vec![Partition { timestamp, ..Default::default() }];
    let topics = vec![Topic { name: "t".into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id, topics, ..Default::default() };
    let response = Client::connect(cluster.address(broker)).await.ask(version, &request).await;
    let found = &response.topics[0].partitions[0];
    (ErrorCode::from_code(found.error_code), found.offset)
}

#[tokio::test(start_paused = true)]
async fn follower_serves_only_the_debugging_replica_id() {
    testkit::simulate();
    let cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    assert_eq!(look_up(&cluster, 2, 7, -2, LATEST).await, (ErrorCode::None, 1));
    assert_eq!(look_up(&cluster, 2, 7, -1, LATEST).await, (ErrorCode::NotLeaderOrFollower, -1));
}

#[tokio::test(start_paused = true)]
async fn new_leader_with_an_uncommitted_end_makes_consumers_retry() {
    testkit::simulate();
    // Below `min.insync.replicas` the high watermark stands still, so the record stays uncommitted in the next epoch.
    let mut cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[("min.insync.replicas", "2")]).await;
    cluster.stop(2).await;
    wait_for_isr(&cluster, "t", &[1]).await;
    write_to_leader_only(&cluster, 1, "t", &["a"]).await;
    cluster.restart(1).await;
    wait_for(&cluster, "t", "broker 1 leads again", |state| state.leader == 1).await;
    for timestamp in [LATEST, MAX_TIMESTAMP, 0] {
        assert_eq!(look_up(&cluster, 1, 7, -1, timestamp).await.0, ErrorCode::OffsetNotAvailable, "{timestamp}");
    }
    assert_eq!(look_up(&cluster, 1, 4, -1, LATEST).await.0, ErrorCode::LeaderNotAvailable);
    assert_eq!(look_up(&cluster, 1, 7, -1, EARLIEST).await, (ErrorCode::None, 0));
    assert_eq!(look_up(&cluster, 1, 7, 2, MAX_TIMESTAMP).await, (ErrorCode::None, 0));
}
