//! Clusters, topics with one partition, and views of that partition.

use std::collections::BTreeMap;
use std::time::Duration;

use batch::Batches;
use testkit::{Client, ClusterBuilder, TestCluster, eventually_eq, produce_request, values_of, wait_until};
use types::{ErrorCode, NodeId, TopicPartition};
use vltava_client::{
    Admin, AdminConfig, Consumer, ConsumerConfig, ConsumerRecord, ElectionType, Execution, IsolationLevel, NewTopic,
    OffsetReset,
};
use wire::produce_response::PartitionResponse;
use wire::{DescribeTopicPartitionsRequest, ProduceRequest, describe_topic_partitions_request};

use crate::cluster::logs;

/// The last version of Produce with topic names. It has leader hints.
pub(crate) const PRODUCE: i16 = 12;

/// One controller and this many brokers.
pub(crate) fn brokers(count: i32) -> ClusterBuilder {
    separate(1, count)
}

pub(crate) fn separate(controllers: i32, brokers: i32) -> ClusterBuilder {
    logs::capture();
    TestCluster::separate(controllers, brokers)
}

pub(crate) fn combined(nodes: i32) -> ClusterBuilder {
    logs::capture();
    TestCluster::combined(nodes)
}

/// A test that begins a cluster without one of its voters sets this key to false.
pub(crate) const UNANIMOUS_BOOTSTRAP: &str = "vltava.quorum.unanimous.bootstrap";

pub(crate) fn admin(cluster: &TestCluster) -> Admin {
    Admin::new(AdminConfig::new(cluster.bootstrap_servers().as_str())).expect("a valid configuration")
}

pub(crate) fn partition(topic: &str) -> TopicPartition {
    TopicPartition::new(topic, 0)
}

/// Creates a topic with one partition and waits until every broker knows it. The first replica leads.
pub(crate) async fn create(cluster: &TestCluster, topic: &str, replicas: &[NodeId], configs: &[(&str, &str)]) {
    let new = NewTopic::assigned(topic, BTreeMap::from([(0, replicas.to_vec())]));
    let new = configs.iter().fold(new, |new, (key, value)| new.config(*key, *value));
    if let Err(error) = &admin(cluster).create_topics([new], Execution::Apply).await[topic] {
        // During a change of the controller, the request may be repeated after it has taken effect.
        assert_eq!(error.code(), Some(ErrorCode::TopicAlreadyExists), "{error}");
    }
    wait_for(cluster, topic, "the first replica leads", |state| state.leader == replicas[0]).await;
}

/// A partition as one broker describes it. The ISR and the ELR are sorted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) leader: NodeId,
    pub(crate) epoch: i32,
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) isr: Vec<NodeId>,
    pub(crate) elr: Vec<NodeId>,
}

pub(crate) async fn state(cluster: &TestCluster, broker: NodeId, topic: &str) -> Option<State> {
    let topic = describe_topic_partitions_request::Topic { name: topic.into(), ..Default::default() };
    let request = DescribeTopicPartitionsRequest { topics: vec![topic], ..Default::default() };
    let response = Client::connect(cluster.address(broker)).await.ask(0, &request).await;
    let described = response.topics.first()?.partitions.first()?;
    Some(State {
        leader: described.leader_id,
        epoch: described.leader_epoch,
        replicas: described.replica_nodes.clone(),
        isr: sorted(described.isr_nodes.iter().copied()),
        elr: sorted(described.eligible_leader_replicas.iter().flatten().copied()),
    })
}

pub(crate) fn sorted(ids: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = ids.into_iter().collect();
    ids.sort_unstable();
    ids
}

/// Waits until the condition holds on every running broker, and returns the last state seen.
pub(crate) async fn wait_for(cluster: &TestCluster, topic: &str, what: &str, holds: impl Fn(&State) -> bool) -> State {
    let mut last = None;
    for broker in cluster.brokers() {
        let query = async || state(cluster, broker, topic).await;
        last = wait_until(&format!("{what}, on broker {broker}"), query, |it| it.as_ref().is_some_and(&holds)).await;
    }
    last.expect("a broker is running")
}

pub(crate) async fn wait_for_isr(cluster: &TestCluster, topic: &str, isr: &[NodeId]) -> State {
    wait_for(cluster, topic, &format!("the ISR is {isr:?}"), |state| state.isr == isr).await
}

/// Waits until a broker other than `old` leads.
pub(crate) async fn wait_for_successor(cluster: &TestCluster, topic: &str, old: NodeId) -> State {
    wait_for(cluster, topic, "another broker leads", |state| state.leader >= 0 && state.leader != old).await
}

/// Makes the first of these replicas the preferred one and elects it.
pub(crate) async fn move_leader(cluster: &TestCluster, topic: &str, replicas: &[NodeId]) -> State {
    reassign(cluster, topic, replicas).await;
    let elected = admin(cluster).elect_leaders(ElectionType::Preferred, Some(&[partition(topic)])).await;
    assert_eq!(elected.expect("the election runs")[&partition(topic)], Ok(()));
    wait_for(cluster, topic, "the preferred replica leads", |state| state.leader == replicas[0]).await
}

pub(crate) async fn reassign(cluster: &TestCluster, topic: &str, replicas: &[NodeId]) {
    let target = [(partition(topic), Some(replicas.to_vec()))];
    assert_eq!(admin(cluster).alter_partition_reassignments(target).await[&partition(topic)], Ok(()));
    wait_for(cluster, topic, "the reassignment is complete", |state| state.replicas == replicas).await;
}

/// Sends one Produce request. Repeats it while the broker has not yet taken over the partition.
pub(crate) async fn produce(cluster: &TestCluster, leader: NodeId, request: &ProduceRequest) -> ErrorCode {
    let mut client = Client::connect(cluster.address(leader)).await;
    let send = async || {
        let response: PartitionResponse =
            client.ask(PRODUCE, request).await.responses[0].partition_responses[0].clone();
        ErrorCode::from_code(response.error_code)
    };
    let leads = |code: &ErrorCode| !matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition);
    wait_until("the broker leads the partition", send, leads).await
}

/// Writes with `acks=all`.
pub(crate) async fn write(cluster: &TestCluster, leader: NodeId, topic: &str, values: &[&str]) {
    assert_eq!(produce(cluster, leader, &produce_request(topic, 0, values)).await, ErrorCode::None, "{values:?}");
}

/// Writes with `acks=1`.
pub(crate) async fn write_to_leader_only(cluster: &TestCluster, leader: NodeId, topic: &str, values: &[&str]) {
    let request = ProduceRequest { acks: 1, ..produce_request(topic, 0, values) };
    assert_eq!(produce(cluster, leader, &request).await, ErrorCode::None, "{values:?}");
}

/// The values in a replica's segment files.
pub(crate) fn stored(cluster: &TestCluster, broker: NodeId, topic: &str) -> Vec<String> {
    let (disk, directory) = (cluster.disk(broker), cluster.data(broker).join(format!("{topic}-0")));
    let mut names: Vec<String> = disk.list(&directory).unwrap_or_default().into_iter().map(|it| it.name).collect();
    names.sort();
    let segments = names.iter().filter(|name| name.ends_with(".log"));
    let values = segments.flat_map(|name| {
        let mut bytes = disk.read(&directory.join(name)).unwrap_or_default();
        // An active segment may end with padding or with a batch that is being written.
        let intact = Batches::new(&bytes).map_while(Result::ok).take_while(|batch| batch.crc_is_valid());
        let length = intact.map(|batch| batch.bytes().len()).sum();
        bytes.truncate(length);
        values_of(&bytes.into())
    });
    values.collect()
}

/// Waits until a replica's files hold exactly these values.
pub(crate) async fn wait_for_stored(cluster: &TestCluster, broker: NodeId, topic: &str, values: &[&str]) {
    let what = format!("broker {broker} stores {values:?}");
    wait_until(&what, async || stored(cluster, broker, topic), |stored| stored == values).await;
}

pub(crate) fn consumer_config(cluster: &TestCluster) -> ConsumerConfig {
    ConsumerConfig::new(cluster.bootstrap_servers().as_str())
        .offset_reset(OffsetReset::Earliest)
        .isolation_level(IsolationLevel::ReadCommitted)
        .auto_commit(false)
}

/// The first `count` committed values of a topic, and any that arrive with them.
pub(crate) async fn read(cluster: &TestCluster, topic: &str, count: usize) -> Vec<String> {
    let mut consumer = Consumer::new(consumer_config(cluster)).expect("a valid configuration");
    consumer.assign([partition(topic)]).expect("no group");
    poll(&mut consumer, count).await
}

/// Polls until at least `count` values have arrived.
pub(crate) async fn poll(consumer: &mut Consumer, count: usize) -> Vec<String> {
    let text = |record: ConsumerRecord| String::from_utf8_lossy(&record.value.unwrap_or_default()).into_owned();
    let mut values = Vec::new();
    wait_until(
        &format!("{count} records arrive"),
        async || {
            values.extend(
                consumer.poll(Duration::from_millis(200)).await.expect("the poll succeeds").into_iter().map(text),
            );
            values.len()
        },
        |it| *it >= count,
    )
    .await;
    values
}

/// Waits until exactly one running controller is active, and returns it.
pub(crate) async fn active_controller(cluster: &TestCluster) -> NodeId {
    let is_active =
        |id: &NodeId| cluster.metric(*id, "kafka_controller_kafkacontroller_activecontrollercount") == Some(1.0);
    let mut active = Vec::new();
    eventually_eq(
        "exactly one controller is active",
        async || {
            active = cluster.controllers().into_iter().filter(is_active).collect();
            active.len()
        },
        1,
    )
    .await;
    active[0]
}
