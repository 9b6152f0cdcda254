//! Replication throttles, cancelled reassignments, and the number of replica fetchers. The simulation checks the rates.

use std::collections::BTreeMap;

use testkit::{TestCluster, eventually_eq, produce_request};
use types::{ErrorCode, NodeId};
use vltava_client::{ConfigChange, ConfigResource, Execution, NewTopic};

use crate::cluster::support::*;

const VALUES: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];

async fn change_brokers(cluster: &TestCluster, change: ConfigChange) {
    let changed = admin(cluster).alter_configs([(ConfigResource::brokers(), vec![change])], Execution::Apply).await;
    assert_eq!(changed[&ConfigResource::brokers()], Ok(()));
    cluster.await_metadata().await;
}

/// Starts a reassignment, or cancels it, and waits until the partition has these replicas.
async fn alter(cluster: &TestCluster, target: Option<Vec<NodeId>>, replicas: &[NodeId]) {
    assert_eq!(admin(cluster).alter_partition_reassignments([(partition("t"), target)]).await[&partition("t")], Ok(()));
    wait_for(cluster, "t", "the replicas change", |state| sorted(state.replicas.clone()) == replicas).await;
}

async fn throttled_reassignment(side: &str, replicas: &str) {
    // A fetch gets one batch, which uses up the rate for more than a minute.
    let cluster = brokers(3).set("replica.fetch.max.bytes", "1").start().await;
    let rate = format!("{side}.replication.throttled.rate");
    change_brokers(&cluster, ConfigChange::set(&rate, "1")).await;
    create(&cluster, "t", &[1, 2], &[(&format!("{side}.replication.throttled.replicas"), replicas)]).await;
    for value in &VALUES[..4] {
        write(&cluster, 1, "t", &[value]).await;
    }
    alter(&cluster, Some(vec![1, 3]), &[1, 2, 3]).await;
    for value in &VALUES[4..] {
        write(&cluster, 1, "t", &[value]).await;
    }
    assert_eq!(stored(&cluster, 2, "t"), VALUES, "a replica in the ISR is not throttled");
    assert!(stored(&cluster, 3, "t").len() < 4, "the new replica is throttled");

    alter(&cluster, None, &[1, 2]).await;
    wait_for_stored(&cluster, 3, "t", &[]).await;
    alter(&cluster, Some(vec![1, 3]), &[1, 2, 3]).await;
    change_brokers(&cluster, ConfigChange::delete(&rate)).await;
    wait_for(&cluster, "t", "the reassignment is complete", |state| state.replicas == [1, 3]).await;
    assert_eq!(stored(&cluster, 3, "t"), VALUES);

    let bytes = |broker, name: &str| cluster.metric(broker, &format!("kafka_server_brokertopicmetrics_{name}_total"));
    assert_eq!(bytes(2, "reassignmentbytesin"), Some(0.0));
    assert!(bytes(3, "reassignmentbytesin") > Some(0.0));
    assert!(bytes(1, "reassignmentbytesout") >= bytes(3, "reassignmentbytesin"));
    assert!(bytes(1, "reassignmentbytesout") < bytes(1, "replicationbytesout"));
}

#[tokio::test(start_paused = true)]
async fn leader_throttle_delays_only_the_new_replica() {
    testkit::simulate();
    throttled_reassignment("leader", "0:1,0:2").await;
}

#[tokio::test(start_paused = true)]
async fn follower_throttle_delays_only_the_new_replica() {
    testkit::simulate();
    throttled_reassignment("follower", "*").await;
}

#[tokio::test]
async fn the_number_of_fetchers_changes_without_a_restart() {
    let cluster = brokers(2).start().await;
    let topic = NewTopic::assigned("t", (0..4).map(|number| (number, vec![1, 2])).collect::<BTreeMap<_, _>>());
    admin(&cluster).create_topics([topic], Execution::Apply).await["t"].as_ref().expect("the topic is created");
    let connections = r#"kafka_server_socket_server_metrics_connection_count{listener="REPLICATION"}"#;
    for (count, value) in [4, 2].into_iter().zip(VALUES) {
        change_brokers(&cluster, ConfigChange::set("num.replica.fetchers", count.to_string())).await;
        for number in 0..4 {
            assert_eq!(produce(&cluster, 1, &produce_request("t", number, &[value])).await, ErrorCode::None);
        }
        eventually_eq("each fetcher has a connection", async || cluster.metric(1, connections), Some(count.into()))
            .await;
    }
    wait_for_stored(&cluster, 2, "t", &VALUES[..2]).await;
}
