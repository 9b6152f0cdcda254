//! The history when its topic or a node's disk fails.

use std::time::Duration;

use activity::history::ChangeQuery;
use activity_reports::ActivityQuery;
use activity_reports::changes::Heartbeat;
use types::{CHANGE_HISTORY, ErrorCode};
use vltava_client::{ConfigChange, ConfigResource, Execution};

use crate::cluster::changes::{ON, history, lines_until, set_retention};
use crate::cluster::support::*;

#[tokio::test(start_paused = true)]
async fn the_history_cannot_be_compacted_and_a_reader_learns_that_it_is_stalled() {
    testkit::simulate();
    let cluster = brokers(2).set(ON.0, ON.1).start().await;
    create(&cluster, "t", &[1], &[]).await;
    let admin = admin(&cluster);
    lines_until(&admin, "create topic t").await;

    let alter = async |change| {
        let results = admin.alter_configs([(ConfigResource::topic(CHANGE_HISTORY), vec![change])], Execution::Apply);
        results.await.into_values().next().unwrap().err().and_then(|error| error.code())
    };
    for change in [ConfigChange::set("cleanup.policy", "compact,delete"), ConfigChange::delete("cleanup.policy")] {
        assert_eq!(alter(change).await, Some(ErrorCode::InvalidConfig));
    }

    let is_stalled = async || {
        let notes = activity::history::read(&admin, &ChangeQuery::default(), &|_| {}).await.unwrap().notes;
        notes.iter().any(|it| it.contains("cannot write its last changes"))
    };
    assert_eq!(alter(ConfigChange::set("max.message.bytes", "100")).await, None);
    // The limit stops only the broker that does not lead the topic.
    for broker in [1, 2] {
        assert!(set_retention(&cluster, broker, 1_000_000).await);
    }
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(is_stalled().await);
    assert_eq!(alter(ConfigChange::set("max.message.bytes", "1000000")).await, None);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(!is_stalled().await);
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_returns_with_an_empty_disk_leaves_a_gap() {
    testkit::simulate();
    let mut cluster = brokers(2).set(ON.0, ON.1).set("offsets.topic.replication.factor", "2").start().await;
    create(&cluster, "t", &[1], &[]).await;
    lines_until(&admin(&cluster), "create topic t").await;

    cluster.kill(2).await;
    let cluster_id = cluster.cluster_id().to_owned();
    cluster.replace_disk(2, &cluster_id);
    cluster.start(&[2]).await;
    lines_until(&admin(&cluster), "node 2 crashed").await;
}

#[tokio::test(start_paused = true)]
async fn a_broker_that_cannot_read_its_history_file_leaves_a_gap() {
    testkit::simulate();
    let mut cluster = brokers(2).set(ON.0, ON.1).set("offsets.topic.replication.factor", "2").start().await;
    create(&cluster, "t", &[1], &[]).await;
    lines_until(&admin(&cluster), "create topic t").await;

    cluster.stop(2).await;
    // A broker reads the file only if it has at most 64 MiB.
    let too_large = vec![b'x'; (64 << 20) + 1];
    cluster.disk(2).write_durably(&cluster.data(2).join("vltava-history"), &too_large).unwrap();
    cluster.start(&[2]).await;
    lines_until(&admin(&cluster), "node 2 could not read").await;
}

#[tokio::test(start_paused = true)]
async fn a_restart_of_all_brokers_leaves_a_gap_only_for_a_crashed_service() {
    testkit::simulate();
    let mut cluster = brokers(2).set(ON.0, ON.1).set("offsets.topic.replication.factor", "2").start().await;
    create(&cluster, "t", &[1], &[]).await;
    let admin = admin(&cluster);
    lines_until(&admin, "create topic t").await;

    let send = async |instance, is_leaving| {
        let query = ActivityQuery {
            heartbeat: Some(Heartbeat { instance, sequence: 0, is_leaving }),
            ..ActivityQuery::default()
        };
        activity::ask_all(&admin, &query, |_| true).await.unwrap();
    };
    send(1, false).await;
    send(2, false).await;
    // The first instance has crashed, and the second leaves while broker 1 is down.
    cluster.stop(1).await;
    send(2, true).await;
    cluster.start(&[1]).await;
    cluster.restart(2).await;

    tokio::time::sleep(Duration::from_secs(200)).await;
    let gaps = Vec::from_iter(history(&admin).await.into_iter().filter(|it| it.reported_by.is_some()));
    assert!(gaps.len() == 1 && gaps[0].is_gap() && gaps[0].id.contains("0000000000000001-timeout"), "{gaps:?}");
}
