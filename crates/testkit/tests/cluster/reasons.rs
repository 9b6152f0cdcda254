//! Rebalances, elections, fencing and ISR changes are logged with their reasons, each under its logger.

use testkit::{Client, eventually, eventually_eq};
use wire::create_topics_request::Topic;
use wire::leave_group_request::Member;
use wire::{
    ConsumerGroupHeartbeatRequest, CreateTopicsRequest, FindCoordinatorRequest, JoinGroupRequest, LeaveGroupRequest,
};

use crate::cluster::logs::{count_lines, has_line};
use crate::cluster::support::*;

async fn wait_for_line(parts: &[&str]) {
    eventually(&format!("a log line has {parts:?}"), async || has_line(parts)).await;
}

#[tokio::test(start_paused = true)]
async fn rebalances_of_both_protocols_are_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    testkit::simulate();
    let cluster = combined(1).set("group.initial.rebalance.delay.ms", "0").start().await;
    let mut client = Client::connect(cluster.address(1)).await;
    let find = FindCoordinatorRequest { key: "any".into(), ..Default::default() };
    eventually_eq("there is a coordinator", async || client.ask(3, &find).await.error_code, 0).await;

    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "two\nlines".into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(client.ask(1, &heartbeat).await.error_code, 0);
    wait_for_line(&["INFO", " groups:", r#"group="two\nlines" epoch=2 member="m" reason="the member joined""#]).await;

    let join = JoinGroupRequest {
        group_id: "logged".into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![wire::join_group_request::Protocol { name: "range".into(), ..Default::default() }],
        ..Default::default()
    };
    let member_id = client.ask(3, &join).await.member_id;
    let members = vec![Member { member_id, reason: Some("poll timeout".into()), ..Default::default() }];
    client.ask(5, &LeaveGroupRequest { group_id: "logged".into(), members, ..Default::default() }).await;
    for part in ["the member joined", "generation=1 members=1", "the member left", r#"client_reason="poll timeout""#] {
        wait_for_line(&["INFO", " groups:", r#"group="logged""#, part]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn quorum_role_changes_are_logged() {
    if testkit::ran_in_own_process() {
        return;
    }
    testkit::simulate();
    let mut cluster = separate(3, 0).start().await;
    let first = active_controller(&cluster).await;
    cluster.stop(first).await;
    wait_for_line(&[" quorum:", "from=Leader to=Resigned", "shutting down"]).await;
    wait_for_line(&[" quorum:", "became the leader"]).await;
}

#[tokio::test(start_paused = true)]
async fn failover_of_many_partitions_is_logged_in_few_lines() {
    if testkit::ran_in_own_process() {
        return;
    }
    testkit::simulate();
    let mut cluster = brokers(2).start().await;
    let topic = Topic { name: "many".into(), num_partitions: 400, replication_factor: 2, ..Default::default() };
    let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
    assert_eq!(Client::connect(cluster.address(2)).await.ask(7, &request).await.topics[0].error_code, 0);

    cluster.stop(1).await;
    wait_for_line(&[" metadata:", "fenced a broker", "controlled shutdown of broker 1"]).await;
    wait_for_line(&[" metadata:", "elected leaders", "many (", "controlled shutdown of broker 1"]).await;
    wait_for_line(&[" metadata:", "changed ISRs", "many (", "controlled shutdown of broker 1"]).await;
    cluster.start(&[1]).await;
    let under_replicated = || cluster.metric(2, "kafka_server_replicamanager_underreplicatedpartitions");
    eventually_eq("broker 1 is in every ISR", async || under_replicated(), Some(0.0)).await;
    wait_for_line(&[" replication:", "expanded the ISR", "many", "follower 1 caught up"]).await;
    assert_eq!(count_lines(&["INFO", " metadata:", "partition=", "controlled shutdown of broker 1"]), 0);
}
