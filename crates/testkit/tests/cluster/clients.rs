//! Leader hints (KIP-951), and Vltava's own client while leaders change.

use std::net::SocketAddr;
use std::time::Duration;

use testkit::{Client, FIRST_CONTROLLER, Proxy, TestCluster, eventually, produce_request};
use types::ErrorCode;
use vltava_client::{
    Admin, AdminConfig, ClientConfig, CommittedOffset, Consumer, ConsumerConfig, OffsetReset, Producer, ProducerConfig,
    ProducerRecord,
};
use wire::{FetchRequest, fetch_request};

use crate::cluster::support::*;

/// The first version of Fetch with `NodeEndpoints`.
const FETCH: i16 = 16;

#[tokio::test(start_paused = true)]
async fn brokers_that_do_not_lead_return_the_leader_and_its_address() {
    testkit::simulate();
    let cluster = brokers(3).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    let epoch = move_leader(&cluster, "t", &[2, 1]).await.epoch;
    write(&cluster, 2, "t", &["a"]).await;
    let topic_id = admin(&cluster).describe_topics(["t"]).await["t"].as_ref().expect("described").id;
    let endpoint = [(2, "127.0.0.1".to_owned(), i32::from(cluster.address(2).port()))];
    let hint = (ErrorCode::NotLeaderOrFollower.code(), 2, epoch);

    // Broker 1 is a follower, and broker 3 has no replica.
    for broker in [1, 3] {
        let mut client = Client::connect(cluster.address(broker)).await;
        let response = client.ask(PRODUCE, &produce_request("t", 0, &["b"])).await;
        let it = &response.responses[0].partition_responses[0];
        assert_eq!((it.error_code, it.current_leader.leader_id, it.current_leader.leader_epoch), hint, "{broker}");
        let nodes = response.node_endpoints.iter().map(|node| (node.node_id, node.host.to_string(), node.port));
        assert_eq!(nodes.collect::<Vec<_>>(), endpoint, "Produce on broker {broker}");

        let wanted = fetch_request::Partition { current_leader_epoch: 0, partition_max_bytes: 1, ..Default::default() };
        let topics = vec![fetch_request::Topic { topic_id, partitions: vec![wanted], ..Default::default() }];
        let response = client.ask(FETCH, &FetchRequest { topics, ..Default::default() }).await;
        let it = &response.responses[0].partitions[0];
        let code = ErrorCode::from_code(it.error_code);
        assert!(matches!(code, ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower), "{code}");
        assert_eq!((it.current_leader.leader_id, it.current_leader.leader_epoch), (2, epoch), "{broker}");
        let nodes = response.node_endpoints.iter().map(|node| (node.node_id, node.host.to_string(), node.port));
        assert_eq!(nodes.collect::<Vec<_>>(), endpoint, "Fetch on broker {broker}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_follow_a_leader_hint_without_their_retry_backoff() {
    testkit::simulate();
    let cluster = brokers(2).start().await;
    create(&cluster, "t", &[1, 2], &[]).await;
    write(&cluster, 1, "t", &["a"]).await;
    // A client that waited for this backoff would fail the test.
    let hour = Duration::from_hours(1);
    let client = ClientConfig::new(&cluster.bootstrap_servers()).retry_backoff(hour).retry_backoff_max(hour);
    let producer = Producer::new(ProducerConfig::new(client.clone()).idempotence(false)).expect("valid");
    let send = async |value: &str| {
        let delivery = producer.send(ProducerRecord::to("t").value(value)).await.expect("accepted");
        tokio::time::timeout(Duration::from_secs(60), delivery).await.expect("no backoff").expect("written");
    };
    let mut consumer = Consumer::new(ConsumerConfig::new(client).offset_reset(OffsetReset::Earliest)).expect("valid");
    consumer.assign([partition("t")]).expect("no group");
    send("b").await;
    assert_eq!(poll(&mut consumer, 2).await, ["a", "b"]);

    move_leader(&cluster, "t", &[2, 1]).await;
    write(&cluster, 2, "t", &["c"]).await;
    send("d").await;
    assert_eq!(poll(&mut consumer, 2).await, ["c", "d"]);
}

#[tokio::test(start_paused = true)]
async fn records_arrive_once_and_in_order_through_a_kill_and_a_rolling_restart() {
    testkit::simulate();
    let mut cluster = combined(3).set("min.insync.replicas", "2").start().await;
    create(&cluster, "t", &[1, 2, 3], &[]).await;
    let producer = Producer::new(ProducerConfig::new(cluster.bootstrap_servers().as_str())).expect("valid");
    let mut consumer = Consumer::new(consumer_config(&cluster)).expect("valid");
    consumer.assign([partition("t")]).expect("no group");
    let (stop, mut stopped) = tokio::sync::oneshot::channel::<()>();
    let load = tokio::spawn(async move {
        let mut deliveries = Vec::new();
        while stopped.try_recv().is_err() {
            let value = deliveries.len().to_string();
            deliveries.push(producer.send(ProducerRecord::to("t").value(&value)).await.expect("accepted"));
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        let count = deliveries.len();
        for delivery in deliveries {
            delivery.await.expect("written");
        }
        count
    });

    let mut values = poll(&mut consumer, 10).await;
    cluster.kill(1).await;
    wait_for_successor(&cluster, "t", 1).await;
    cluster.start(&[1]).await;
    for node in [2, 3] {
        wait_for_isr(&cluster, "t", &[1, 2, 3]).await;
        cluster.restart(node).await;
        values.extend(poll(&mut consumer, 10).await);
    }
    stop.send(()).expect("the load runs");
    let count = load.await.expect("every record is acknowledged");
    values.extend(poll(&mut consumer, count - values.len()).await);
    assert_eq!(values, (0..count).map(|number| number.to_string()).collect::<Vec<_>>());
}

#[tokio::test(start_paused = true)]
async fn a_deposed_leader_does_not_rewind_a_group() {
    testkit::simulate();
    let mut cluster = brokers(2).set("offsets.topic.num.partitions", "1").format().await;
    // Broker 1 knows the controller only through the proxy.
    let (proxy, direct) = (Proxy::start().await, cluster.controller_address(FIRST_CONTROLLER));
    proxy.pass_to(direct);
    let advertise = |cluster: &mut TestCluster, address: SocketAddr| {
        cluster.set(FIRST_CONTROLLER, "controller.quorum.voters", &format!("{FIRST_CONTROLLER}@{address}"));
        cluster.set(FIRST_CONTROLLER, "advertised.listeners", &format!("CONTROLLER://{address}"));
    };
    advertise(&mut cluster, proxy.address());
    cluster.set(1, "controller.quorum.voters", &format!("{FIRST_CONTROLLER}@{}", proxy.address()));
    cluster.start(&[FIRST_CONTROLLER, 1, 2]).await;
    create(&cluster, "__consumer_offsets", &[2], &[]).await;
    create(&cluster, "t", &[1, 2], &[("unclean.leader.election.enable", "true")]).await;
    write(&cluster, 1, "t", &["a"]).await;

    proxy.pause();
    cluster.kill(FIRST_CONTROLLER).await;
    cluster.kill(2).await;
    advertise(&mut cluster, direct);
    cluster.start_without_propagation(&[FIRST_CONTROLLER, 2]).await;
    eventually("broker 2 leads", async || state(&cluster, 2, "t").await.is_some_and(|state| state.leader == 2)).await;
    let admin = Admin::new(AdminConfig::new(cluster.address(2).to_string().as_str())).expect("valid");
    write(&cluster, 2, "t", &["b"]).await;
    write(&cluster, 2, "t", &["c"]).await;
    let epoch = state(&cluster, 2, "t").await.expect("described").epoch;
    let committed = CommittedOffset { leader_epoch: Some(epoch), ..CommittedOffset::new(2) };
    let outcome = admin.alter_group_offsets("g", [(partition("t"), committed)]).await;
    assert_eq!(outcome.expect("the coordinator responds")[&partition("t")], Ok(()));

    assert_eq!(state(&cluster, 1, "t").await.expect("described").leader, 1, "broker 1 has stale metadata");
    let config = ConsumerConfig::new(cluster.address(1).to_string().as_str()).in_group("g").auto_commit(false);
    for _ in 0..4 {
        let mut consumer = Consumer::new(config.clone().offset_reset(OffsetReset::Earliest)).expect("valid");
        consumer.assign([partition("t")]).expect("no subscription");
        assert_eq!(poll(&mut consumer, 1).await, ["c"]);
    }
}
