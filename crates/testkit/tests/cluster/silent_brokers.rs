//! `vltava-client` when a broker goes silent. Its timeouts are an hour, so only the failover check can pass these tests.

use std::time::Duration;

use runtime::Random;
use testkit::{FIRST_CONTROLLER, Proxy, TestCluster, in_time};
use tokio::time::sleep;
use types::{CONSUMER_OFFSETS, TRANSACTION_STATE};
use vltava_client::{
    Admin, AdminConfig, ClientConfig, Consumer, ConsumerConfig, IsolationLevel, OffsetReset, OffsetSpec, Producer,
    ProducerConfig, ProducerRecord,
};

use crate::cluster::support::*;

const HOUR: Duration = Duration::from_hours(1);

/// Three brokers. Clients reach broker 1 through a proxy, and it leads `topics`.
async fn start(topics: &[&str]) -> (TestCluster, Proxy, ClientConfig) {
    let mut cluster = brokers(3).format().await;
    let (proxy, replication) = (Proxy::start().await, cluster.replication_address(1));
    proxy.pass_to(cluster.address(1));
    cluster.set(1, "advertised.listeners", &format!("CLIENT://{},REPLICATION://{replication}", proxy.address()));
    cluster.start(&[FIRST_CONTROLLER, 1, 2, 3]).await;
    for topic in topics {
        create(&cluster, topic, &[1, 2, 3], &[]).await;
    }
    let client = ClientConfig::new(&proxy.address().to_string()).request_timeout(HOUR);
    (cluster, proxy, client)
}

fn producer_config(client: &ClientConfig) -> ProducerConfig {
    ProducerConfig::new(client.clone()).delivery_timeout(2 * HOUR)
}

async fn send(producer: &Producer, value: &str) {
    producer.send(ProducerRecord::to("t").value(value)).await.expect("accepted").await.expect("written");
}

async fn soon<T>(work: impl Future<Output = T>) -> T {
    in_time("the client leaves the silent broker", work).await
}

/// The seed chooses when the leader goes silent, and whether it is fenced or only loses the partition.
async fn write_and_read_through_silence(seed: u64) {
    let (mut cluster, proxy, client) = start(&["t"]).await;
    let producer = Producer::new(producer_config(&client)).expect("valid");
    let mut consumer = Consumer::new(ConsumerConfig::new(client).offset_reset(OffsetReset::Earliest)).expect("valid");
    consumer.assign([partition("t")]).expect("no group");
    send(&producer, "first").await;
    assert_eq!(poll(&mut consumer, 1).await, ["first"]);
    let silent_from = Random::seeded(seed).next_u64() % 50;
    let values: Vec<String> = (0..100).map(|number| number.to_string()).collect();
    let mut deliveries = Vec::new();
    for (number, value) in (0..).zip(&values) {
        deliveries.push(producer.send(ProducerRecord::to("t").value(value)).await.expect("accepted"));
        sleep(Duration::from_millis(2)).await;
        match number {
            75 if seed.is_multiple_of(2) => cluster.kill(1).await,
            75 => drop(move_leader(&cluster, "t", &[2, 3, 1]).await),
            _ if number == silent_from => proxy.pause(),
            _ => {}
        }
    }
    for delivery in deliveries {
        soon(delivery).await.expect("written");
    }
    assert_eq!(poll(&mut consumer, values.len()).await, values, "seed {seed}");
    // The abandoned requests arrive late.
    proxy.resume();
    send(&producer, "last").await;
    assert_eq!(poll(&mut consumer, 1).await, ["last"], "seed {seed}");
}

#[tokio::test(start_paused = true)]
async fn records_arrive_once_and_in_order_when_the_leader_goes_silent() {
    testkit::simulate();
    tokio::join!(write_and_read_through_silence(0), write_and_read_through_silence(1));
}

#[tokio::test(start_paused = true)]
#[ignore = "takes minutes"]
async fn records_arrive_once_and_in_order_with_many_seeds() {
    testkit::simulate();
    for seed in 2..30 {
        write_and_read_through_silence(seed).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transaction_and_a_group_member_follow_their_coordinators() {
    testkit::simulate();
    let (cluster, proxy, client) = start(&[CONSUMER_OFFSETS, TRANSACTION_STATE]).await;
    create(&cluster, "t", &[2, 3], &[]).await;
    let producer = Producer::new(producer_config(&client).transactional_id("id".to_owned())).expect("valid");
    let config = ConsumerConfig::new(client).in_group("g").offset_reset(OffsetReset::Earliest).auto_commit(false);
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.subscribe(["t"]).expect("a group");
    producer.init_transactions().await.expect("initialized");
    producer.begin_transaction().expect("ready");
    send(&producer, "a").await;
    assert_eq!(poll(&mut consumer, 1).await, ["a"]);

    proxy.pause();
    for topic in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
        move_leader(&cluster, topic, &[2, 3, 1]).await;
    }
    soon(producer.commit_transaction()).await.expect("committed");
    soon(consumer.commit_sync()).await.expect("still a member");
    assert_eq!(read(&cluster, "t", 1).await, ["a"]);
}

#[tokio::test(start_paused = true)]
async fn an_admin_call_abandons_its_connection_attempt() {
    testkit::simulate();
    let (mut cluster, proxy, _) = start(&["t"]).await;
    write(&cluster, 1, "t", &["a"]).await;
    proxy.pause();
    let client = ClientConfig::new(&cluster.address(2).to_string()).request_timeout(HOUR);
    let admin = Admin::new(AdminConfig::new(client)).expect("valid").within(HOUR);
    let listed = admin.list_offsets([(partition("t"), OffsetSpec::Latest)], IsolationLevel::ReadUncommitted);
    let (listed, ()) = tokio::join!(soon(listed), async {
        sleep(Duration::from_secs(1)).await;
        cluster.kill(1).await;
    });
    assert_eq!(listed[&partition("t")].as_ref().expect("listed").offset, Some(1));
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_gets_no_request_twice() {
    testkit::simulate();
    let (cluster, proxy, client) = start(&["t"]).await;
    let producer = Producer::new(producer_config(&client).idempotence(false)).expect("valid");
    send(&producer, "a").await;
    proxy.pause();
    tokio::join!(send(&producer, "b"), async {
        sleep(Duration::from_secs(2)).await;
        proxy.resume();
    });
    send(&producer, "c").await;
    assert_eq!(read(&cluster, "t", 3).await, ["a", "b", "c"]);
}
