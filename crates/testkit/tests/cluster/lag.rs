//! The metrics for the lag of groups, without a console.

use std::collections::BTreeMap;
use std::time::Duration;

use testkit::{TestCluster, wait_until};
use types::NodeId;
use vltava_client::{CommittedOffset, Consumer, GroupProtocol};

use crate::cluster::support::*;

/// The timestamp of the records that `write` produces.
const WRITTEN_MS: i64 = 1_700_000_000_000;

fn series(unit: &str, group: &str, kind: &str) -> String {
    format!("vltava_group_lag_{unit}{{group=\"{group}\",topic=\"t\",type=\"{kind}\"}}")
}

/// The brokers that have a series, with its value.
fn values(cluster: &TestCluster, name: &str) -> Vec<(NodeId, f64)> {
    cluster.brokers().into_iter().filter_map(|broker| Some((broker, cluster.metric(broker, name)?))).collect()
}

/// Waits until exactly one broker reports this lag, and returns that broker.
async fn wait_for_records(cluster: &TestCluster, group: &str, kind: &str, records: f64) -> NodeId {
    let name = series("records", group, kind);
    let scrape = async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        values(cluster, &name)
    };
    wait_until(&name, scrape, |found| found.len() == 1 && found[0].1 == records).await[0].0
}

async fn commit(cluster: &TestCluster, group: &str, offset: i64) {
    let results = admin(cluster).alter_group_offsets(group, [(partition("t"), CommittedOffset::new(offset))]).await;
    assert_eq!(results.expect("a coordinator responds")[&partition("t")], Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_series_comes_from_one_broker_and_keeps_its_age_when_the_coordinator_moves() {
    testkit::simulate();
    let mut cluster = brokers(3).start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    write(&cluster, 1, "t", &["a", "b", "c", "d"]).await;
    commit(&cluster, "billing", 1).await;
    let shared = admin(&cluster).alter_share_group_offsets("workers", &BTreeMap::from([(partition("t"), 2)])).await;
    assert_eq!(shared.unwrap()[&partition("t")], Ok(()));
    wait_for_records(&cluster, "workers", "share", 2.0).await;
    let first = wait_for_records(&cluster, "billing", "consumer", 3.0).await;

    let seconds = series("seconds", "billing", "consumer");
    let age = ((testkit::now_ms() - WRITTEN_MS) / 1_000) as f64;
    cluster.stop(first).await;
    let second = wait_for_records(&cluster, "billing", "consumer", 3.0).await;
    assert!(cluster.metric(second, &seconds) >= Some(age));

    // Deleted records are no lag.
    assert!(admin(&cluster).delete_records([(partition("t"), 4)]).await[&partition("t")].is_ok());
    wait_for_records(&cluster, "billing", "consumer", 0.0).await;
    assert_eq!(values(&cluster, &seconds), [(second, 0.0)]);

    assert_eq!(admin(&cluster).delete_groups(["billing"]).await["billing"], Ok(()));
    assert!(values(&cluster, &seconds).is_empty());
    assert!(admin(&cluster).delete_topics(["t"]).await["t"].is_ok());
    cluster.await_metadata().await;
    assert!(values(&cluster, &series("records", "workers", "share")).is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_limit_keeps_the_largest_lags_and_each_label_once() {
    testkit::simulate();
    let cluster = brokers(1).set("vltava.metrics.max.lag.series", "2").start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a", "b", "c", "d"]).await;
    let long = "x".repeat(255);
    let (first, second) = (format!("{long}1"), format!("{long}2"));
    for (group, offset) in [(&*first, 0), (&*second, 1), ("a\"b\nc", 2), ("done", 4), ("vltava-redrive.jobs", 0)] {
        commit(&cluster, group, offset).await;
    }
    tokio::time::sleep(Duration::from_secs(61)).await;

    wait_for_records(&cluster, &long, "consumer", 4.0).await;
    wait_for_records(&cluster, r#"a\"b\nc"#, "consumer", 2.0).await;
    let page = cluster.server(1).metrics();
    assert_eq!(page.lines().filter(|line| line.starts_with("vltava_group_lag_records{")).count(), 2);
    assert_eq!(cluster.metric(1, "vltava_group_lag_omitted_series"), Some(2.0));
}

#[tokio::test(start_paused = true)]
async fn a_partition_with_an_owner_and_without_a_commit_counts_from_its_log_start() {
    testkit::simulate();
    let cluster = brokers(1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    write(&cluster, 1, "t", &["a", "b", "c"]).await;
    let mut members = Vec::new();
    for (group, protocol) in [("classic", GroupProtocol::Classic), ("modern", GroupProtocol::Consumer)] {
        let mut consumer =
            Consumer::new(consumer_config(&cluster).group_id(group.to_owned()).group_protocol(protocol)).unwrap();
        consumer.subscribe(["t"]).unwrap();
        poll(&mut consumer, 3).await;
        members.push(consumer);
        wait_for_records(&cluster, group, "consumer", 3.0).await;
    }

    // So far, the group could also have started at the end of a quiet partition, which must not alert.
    let excuse = series("predates_assignment", "classic", "consumer");
    assert!(cluster.metric(1, &series("seconds", "classic", "consumer")) > Some(300.0));
    assert_eq!(cluster.metric(1, &excuse), Some(1.0));
    write(&cluster, 1, "t", &["d"]).await;
    wait_for_records(&cluster, "classic", "consumer", 4.0).await;
    assert_eq!(cluster.metric(1, &excuse), None);
}
