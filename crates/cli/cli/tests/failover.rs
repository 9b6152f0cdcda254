//! Failover between real processes that have the default timeouts. A busy machine may cause further elections, so the
//! test of failover asserts only on records. A clean restart is logged in few lines.

use std::path::Path;
use std::time::Duration;

use testkit::{BrokerProcess, in_time, wait_until};
use vltava_client::{
    Admin, AdminConfig, AdminError, Consumer, ConsumerConfig, ErrorCode, Execution, NewTopic, OffsetReset, Producer,
    ProducerConfig, ProducerRecord, TopicPartition,
};

const TOPIC: &str = "orders";
const RECORDS_PER_STEP: usize = 20;

async fn start_nodes() -> Vec<BrokerProcess> {
    let program = Path::new(env!("CARGO_BIN_EXE_vltava"));
    let mut nodes = BrokerProcess::prepare_cluster(program, 3, &[("min.insync.replicas", "2")]);
    for node in &mut nodes {
        node.format();
        node.start().await;
    }
    nodes
}

/// Too few brokers may be registered at first, and an election can make the client repeat a request that succeeded.
async fn create_topic(admin: &Admin, partitions: i32) {
    let create = async || {
        let created = admin.create_topics([NewTopic::new(TOPIC, partitions, 3)], Execution::Apply).await.remove(TOPIC);
        created.expect("a result for the topic").err()
    };
    let exists =
        |error: &Option<AdminError>| error.as_ref().is_none_or(|it| it.code() == Some(ErrorCode::TopicAlreadyExists));
    wait_until("the topic exists", create, exists).await;
}

/// The leader, once all replicas are in the ISR.
async fn settled_leader(admin: &Admin) -> usize {
    let describe = async || admin.describe_topics([TOPIC]).await.remove(TOPIC)?.ok()?.partitions.pop();
    let partition = wait_until("all replicas are in the ISR", describe, |partition| {
        partition.as_ref().is_some_and(|it| it.leader.is_some() && it.isr.len() == 3)
    });
    partition.await.and_then(|it| it.leader).expect("a leader") as usize
}

/// Appends further values to `written`, and expects the acknowledgement of each at its index.
async fn write(producer: &Producer, written: &mut Vec<String>, step: &str) {
    let mut deliveries = Vec::new();
    for number in 0..RECORDS_PER_STEP {
        let value = format!("{step} {number}");
        let delivery = producer.send(ProducerRecord::to(TOPIC).value(&value)).await.expect("accepted");
        deliveries.push((written.len() as i64, delivery));
        written.push(value);
    }

    for (offset, delivery) in deliveries {
        assert_eq!(in_time(step, delivery).await.expect(step).offset, Some(offset), "{step}");
    }
}

async fn read_up_to(consumer: &mut Consumer, read: &mut Vec<String>, written: &[String]) {
    let poll = async || {
        let records = consumer.poll(Duration::from_secs(1)).await.expect("the poll succeeds");
        read.extend(records.into_iter().map(|it| String::from_utf8_lossy(&it.value.unwrap_or_default()).into_owned()));
        read.len()
    };
    wait_until(&format!("{} records arrive", written.len()), poll, |count| *count >= written.len()).await;
    assert_eq!(read, written);
}

#[tokio::test]
async fn records_are_written_and_read_once_while_the_leader_is_frozen_or_dead() {
    let mut nodes = start_nodes().await;
    let servers = nodes.iter().map(|node| node.address().to_string()).collect::<Vec<_>>().join(",");
    let admin = Admin::new(AdminConfig::new(servers.as_str())).expect("valid");
    create_topic(&admin, 1).await;
    settled_leader(&admin).await;

    let producer = Producer::new(ProducerConfig::new(servers.as_str())).expect("valid");
    let config = ConsumerConfig::new(servers.as_str()).offset_reset(OffsetReset::Earliest);
    let mut consumer = Consumer::new(config).expect("valid");
    consumer.assign([TopicPartition::new(TOPIC, 0)]).expect("no group");
    let (mut written, mut read) = (Vec::new(), Vec::new());
    write(&producer, &mut written, "before the faults").await;
    read_up_to(&mut consumer, &mut read, &written).await;

    // Its connections stay open, so only a timeout reveals this.
    let frozen = settled_leader(&admin).await;
    nodes[frozen].pause();
    write(&producer, &mut written, "while the leader is frozen").await;
    read_up_to(&mut consumer, &mut read, &written).await;
    nodes[frozen].go_on();
    write(&producer, &mut written, "while the former leader wakes up").await;

    let dead = settled_leader(&admin).await;
    nodes[dead].kill();
    write(&producer, &mut written, "while the leader is dead").await;
    read_up_to(&mut consumer, &mut read, &written).await;
}

/// The values of `partitions` in the lines that have all parts. A line about one partition counts as 1.
fn partitions_per_line(nodes: &[BrokerProcess], parts: &[&str]) -> Vec<i32> {
    let log: String = nodes.iter().map(BrokerProcess::log).collect();
    let count = |line: &str| line.split_once(" partitions=")?.1.split(' ').next()?.parse::<i32>().ok();
    let lines = log.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
    lines.map(|line| count(line).unwrap_or(1)).collect()
}

#[tokio::test]
async fn a_restart_logs_summaries_instead_of_a_line_for_each_partition() {
    const PARTITIONS: i32 = 30;
    // With these timeouts, a busy machine fences no broker and shrinks no ISR.
    let set = [
        ("vltava.failure.detection.timeout.ms", "0"),
        ("vltava.fitness.timeout.ms", "600000"),
        ("broker.session.timeout.ms", "600000"),
        ("replica.lag.time.max.ms", "600000"),
    ];
    let started = tokio::time::Instant::now();
    let nodes = BrokerProcess::prepare_cluster(Path::new(env!("CARGO_BIN_EXE_vltava")), 3, &set);
    let mut nodes: Vec<BrokerProcess> = nodes.into_iter().map(BrokerProcess::keeping_log).collect();
    for node in &mut nodes {
        node.format();
        node.start().await;
    }
    let admin = Admin::new(AdminConfig::new(nodes[0].address().to_string().as_str())).expect("valid");
    create_topic(&admin, PARTITIONS).await;
    let in_sync = async || {
        let topic = admin.describe_topics([TOPIC]).await.remove(TOPIC)?.ok()?;
        Some(topic.partitions.iter().filter(|partition| partition.isr.len() == 3).count())
    };
    wait_until("all replicas are in the ISR", in_sync, |count| *count == Some(PARTITIONS as usize)).await;

    // Any node may be the controller. A start replaces the node's log, so read it first.
    nodes[2].stop();
    let shutdown = "controlled shutdown of broker 2";
    let single = partitions_per_line(&nodes, &[shutdown, " partition="]);
    let summaries = partitions_per_line(&nodes, &[shutdown, " partitions="]);
    assert!(single.is_empty(), "{single:?}");
    assert!(summaries.iter().sum::<i32>() >= PARTITIONS, "{summaries:?}");
    // A new controller repeats a decision that its predecessor did not commit.
    let controllers = partitions_per_line(&nodes, &["became the leader of the metadata quorum"]).len();
    assert!(summaries.len() <= 2 * controllers, "{summaries:?}");

    nodes[2].start().await;
    let expansions = async || partitions_per_line(&nodes, &["expanded the ISR", "follower 2 caught up"]);
    let expansions = wait_until("the leaders log the expansions", expansions, |lines| !lines.is_empty()).await;
    // Each of the two leaders logs one line in two seconds, so a slow machine raises the limit.
    assert!(expansions.len() as u64 <= started.elapsed().as_secs() + 2, "{expansions:?}");
}
