//! The judgement in the metrics, from which the alert rules learn what is only an effect.

use testkit::{TestCluster, eventually_eq};
use types::NodeId;
use vltava_client::{ConfigChange, ConfigResource, Execution};

use crate::cluster::support::*;

/// The series of a node's judgement. The test machine's disk may be low.
fn judgement(cluster: &TestCluster, node: NodeId) -> Vec<String> {
    let page = cluster.server(node).metrics();
    let series = page.lines().filter(|line| line.starts_with("vltava_problem") && !line.contains("disk-low"));
    let mut series: Vec<String> = series.map(|line| line.replace('"', "")).collect();
    series.sort();
    series
}

#[tokio::test(start_paused = true)]
async fn dead_broker_is_the_cause_of_what_its_partitions_lack() {
    testkit::simulate();
    let mut cluster = brokers(3).start().await;
    create(&cluster, "t", &[1, 2, 3], &[("min.insync.replicas", "2")]).await;
    assert_eq!(judgement(&cluster, 1), [""; 0]);

    cluster.stop(3).await;
    let expected = [
        "vltava_problem_effect{name=under-replicated,cause=broker-down} 1",
        "vltava_problem{name=broker-down,severity=error,clients=not affected} 1",
    ];
    eventually_eq("one problem", async || judgement(&cluster, 1), expected).await;

    cluster.stop(2).await;
    let expected = [
        "vltava_problem_effect{name=under-min-isr,cause=broker-down} 1",
        "vltava_problem_effect{name=under-replicated,cause=broker-down} 1",
        "vltava_problem{name=broker-down,severity=error,clients=affected} 2",
    ];
    eventually_eq("clients are affected", async || judgement(&cluster, 1), expected).await;
}

#[tokio::test(start_paused = true)]
async fn replica_that_a_move_adds_is_not_missing() {
    testkit::simulate();
    // A fetch gets one batch, which uses up the throttled rate for more than a minute.
    let mut cluster = brokers(4).set("replica.fetch.max.bytes", "1").start().await;
    let throttle = vec![ConfigChange::set("follower.replication.throttled.rate", "1")];
    let changed = admin(&cluster).alter_configs([(ConfigResource::brokers(), throttle)], Execution::Apply).await;
    assert_eq!(changed[&ConfigResource::brokers()], Ok(()));
    create(&cluster, "t", &[1, 2, 3], &[("follower.replication.throttled.replicas", "0:4")]).await;
    cluster.await_metadata().await;
    for value in ["a", "b", "c", "d", "e", "f", "g", "h"] {
        write(&cluster, 1, "t", &[value]).await;
    }

    cluster.stop(3).await;
    let target = [(partition("t"), Some(vec![1, 2, 4]))];
    assert_eq!(admin(&cluster).alter_partition_reassignments(target).await[&partition("t")], Ok(()));
    let moves = async || cluster.metric(1, "kafka_server_replicamanager_reassigningpartitions");
    eventually_eq("the move has started", moves, Some(1.0)).await;

    let expected = [
        "vltava_problem_effect{name=under-replicated,cause=broker-down} 1",
        "vltava_problem{name=broker-down,severity=error,clients=not affected} 1",
    ];
    assert_eq!(judgement(&cluster, 1), expected);
    let page = cluster.server(1).metrics();
    let out_of_sync: Vec<&str> = page.lines().filter(|line| line.starts_with("vltava_out_of_sync_replicas")).collect();
    assert_eq!(out_of_sync, [r#"vltava_out_of_sync_replicas{broker="3"} 1"#]);
}
