//! The judgement in the metrics, from which the alert rules learn what is only an effect.

use testkit::{TestCluster, eventually_eq};
use types::NodeId;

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
