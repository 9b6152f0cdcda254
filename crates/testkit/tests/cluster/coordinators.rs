//! Groups and transactions whose coordinators and partitions are on different nodes, and coordinators that move.

use std::time::Duration;

use testkit::{Client, TestCluster, eventually, eventually_eq, wait_until};
use types::NodeId;
use vltava_client::{
    CommittedOffset, Consumer, ConsumerGroupMetadata, Execution, GroupProtocol, NewTopic, Producer, ProducerConfig,
    ProducerRecord,
};
use wire::FindCoordinatorRequest;

use crate::cluster::support::*;

const GROUP: i8 = 0;
const TRANSACTION: i8 = 1;
/// One topic led by each broker, so that most partitions are remote from any coordinator.
const TOPICS: [(&str, [NodeId; 3]); 3] = [("on-1", [1, 2, 3]), ("on-2", [2, 3, 1]), ("on-3", [3, 1, 2])];

async fn coordinator(cluster: &TestCluster, key_type: i8, key: &str) -> NodeId {
    let mut client = Client::connect(cluster.address(cluster.brokers()[0])).await;
    let request = FindCoordinatorRequest { key_type, key: key.into(), ..Default::default() };
    let find = async || client.ask(3, &request).await;
    wait_until("a running broker is the coordinator", find, |it| cluster.brokers().contains(&it.node_id)).await.node_id
}

async fn committed(cluster: &TestCluster, group: &str, topic: &str) -> Option<i64> {
    let offsets = admin(cluster).list_group_offsets(group, Some(&[partition(topic)])).await.expect("listed");
    offsets[&partition(topic)].clone().ok().flatten().map(|committed| committed.offset)
}

async fn send_to_all(producer: &Producer, value: &str) {
    for (topic, _) in TOPICS {
        producer.send(ProducerRecord::to(topic).value(value)).await.expect("accepted").await.expect("written");
    }
}

async fn with_topics() -> TestCluster {
    let cluster = brokers(3).set("min.insync.replicas", "2").start().await;
    for (topic, replicas) in TOPICS {
        create(&cluster, topic, &replicas, &[]).await;
    }
    cluster
}

async fn transactional(cluster: &TestCluster, id: &str) -> Producer {
    let config = ProducerConfig::new(cluster.bootstrap_servers().as_str()).transactional_id(id.to_owned());
    let producer = Producer::new(config).expect("a valid configuration");
    producer.init_transactions().await.expect("initialized");
    producer
}

async fn group_survives_its_coordinator(protocol: GroupProtocol) {
    let mut cluster = brokers(3).set("min.insync.replicas", "2").start().await;
    let old = coordinator(&cluster, GROUP, "g").await;
    let leader = old % 3 + 1;
    create(&cluster, "t", &[leader, old, leader % 3 + 1], &[]).await;
    write(&cluster, leader, "t", &["a", "b"]).await;
    let config = consumer_config(&cluster).in_group("g").group_protocol(protocol);
    let mut consumer = Consumer::new(config.clone()).expect("a valid configuration");
    consumer.subscribe(["t"]).expect("a group");
    assert_eq!(poll(&mut consumer, 2).await, ["a", "b"]);
    consumer.commit_sync().await.expect("committed");
    let member = consumer.group_metadata();

    cluster.kill(old).await;
    assert_eq!(committed(&cluster, "g", "t").await, Some(2));
    write(&cluster, leader, "t", &["c"]).await;
    assert_eq!(poll(&mut consumer, 1).await, ["c"]);
    consumer.commit_sync().await.expect("the new coordinator accepts the member");
    assert_eq!(consumer.group_metadata(), member, "the group did not rebalance");
    consumer.close().await.expect("closed");

    // The first coordinator must load the later commit when it takes over again.
    cluster.start(&[old]).await;
    let admin = admin(&cluster);
    eventually_eq(
        "the first coordinator is back",
        async || {
            admin.elect_leaders(vltava_client::ElectionType::Preferred, None).await.expect("the election runs");
            coordinator(&cluster, GROUP, "g").await
        },
        old,
    )
    .await;
    assert_eq!(committed(&cluster, "g", "t").await, Some(3));
}

#[tokio::test(start_paused = true)]
async fn a_classic_group_survives_its_coordinator() {
    testkit::simulate();
    group_survives_its_coordinator(GroupProtocol::Classic).await;
}

#[tokio::test(start_paused = true)]
async fn a_consumer_group_survives_its_coordinator() {
    testkit::simulate();
    group_survives_its_coordinator(GroupProtocol::Consumer).await;
}

#[tokio::test(start_paused = true)]
async fn transactions_span_all_brokers() {
    testkit::simulate();
    let cluster = with_topics().await;
    let producer = transactional(&cluster, "id").await;
    for (offset, value, commits) in [(1, "first", true), (2, "aborted", false), (3, "second", true), (4, "no", false)] {
        producer.begin_transaction().expect("begun");
        send_to_all(&producer, value).await;
        // The groups hash to three different partitions of the offsets topic.
        for group in ["a", "b", "c"] {
            let offsets = [(partition("on-1"), CommittedOffset::new(offset))];
            producer.send_offsets_to_transaction(offsets, &ConsumerGroupMetadata::new(group)).await.expect("added");
        }
        let ended = if commits { producer.commit_transaction().await } else { producer.abort_transaction().await };
        ended.expect("ended");
    }
    for (topic, _) in TOPICS {
        assert_eq!(read(&cluster, topic, 2).await, ["first", "second"], "{topic}");
    }
    for group in ["a", "b", "c"] {
        eventually_eq("the committed offset is visible", async || committed(&cluster, group, "on-1").await, Some(3))
            .await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_open_transaction_commits_after_its_coordinator_is_killed() {
    testkit::simulate();
    let mut cluster = with_topics().await;
    let producer = transactional(&cluster, "id").await;
    producer.begin_transaction().expect("begun");
    send_to_all(&producer, "before").await;
    let old = coordinator(&cluster, TRANSACTION, "id").await;
    cluster.kill(old).await;
    send_to_all(&producer, "after").await;
    producer.commit_transaction().await.expect("committed");
    for (topic, _) in TOPICS {
        assert_eq!(read(&cluster, topic, 2).await, ["before", "after"], "{topic}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_coordinator_fences_the_old_producer_and_aborts_its_transaction() {
    testkit::simulate();
    let mut cluster = with_topics().await;
    let old_producer = transactional(&cluster, "id").await;
    old_producer.begin_transaction().expect("begun");
    send_to_all(&old_producer, "aborted").await;
    let old = coordinator(&cluster, TRANSACTION, "id").await;
    cluster.stop(old).await;

    let producer = transactional(&cluster, "id").await;
    old_producer.commit_transaction().await.expect_err("the old producer is fenced");
    producer.begin_transaction().expect("begun");
    send_to_all(&producer, "committed").await;
    producer.commit_transaction().await.expect("committed");
    for (topic, _) in TOPICS {
        assert_eq!(read(&cluster, topic, 1).await, ["committed"], "{topic}");
    }
}

#[tokio::test(start_paused = true)]
async fn members_share_partitions_and_groups_are_listed_from_all_brokers() {
    testkit::simulate();
    let cluster = brokers(3).start().await;
    let admin = admin(&cluster);
    admin.create_topics([NewTopic::new("t", 6, 3)], Execution::Apply).await["t"].as_ref().expect("created");
    let member = |group: &str| {
        let config = consumer_config(&cluster).in_group(group).heartbeat_interval(Duration::from_millis(100));
        let mut consumer = Consumer::new(config).expect("a valid configuration");
        consumer.subscribe(["t"]).expect("a group");
        consumer
    };
    let mut members = ["a", "a", "b", "c"].map(member);
    eventually("every member has its partitions", async || {
        for member in &mut members {
            member.poll(Duration::from_millis(10)).await.expect("the poll succeeds");
        }
        members.iter().map(|member| member.assignment().len()).eq([3, 3, 6, 6])
    })
    .await;
    let mut coordinators = Vec::new();
    for group in ["a", "b", "c"] {
        coordinators.push(coordinator(&cluster, GROUP, group).await);
    }
    assert_eq!(sorted(coordinators), [1, 2, 3]);
    let listed = admin.list_groups(&Default::default()).await.expect("listed");
    assert_eq!((listed.found.len(), listed.failed.len()), (3, 0), "{listed:?}");
}
