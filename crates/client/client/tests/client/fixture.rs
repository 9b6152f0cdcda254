//! The broker under test, and helpers that create topics on it.

use testkit::TestBroker;
pub(crate) use testkit::{eventually, eventually_eq, unique};
use vltava_client::{
    Admin, AdminConfig, Execution, IsolationLevel, NewTopic, OffsetSpec, TopicDescription, TopicPartition,
};

/// The broker that a test connects to, either in-process or external.
pub(crate) struct Fixture {
    pub(crate) servers: String,
    _broker: Option<TestBroker>,
}

impl Fixture {
    /// Uses the broker at `BOOTSTRAP` if that is set. Otherwise starts an in-process broker in virtual time.
    pub(crate) async fn start() -> Fixture {
        if let Some(servers) = testkit::external_cluster() {
            return Fixture { servers, _broker: None };
        }
        testkit::simulate();
        let settings = [("group.initial.rebalance.delay.ms", "0"), ("auto.create.topics.enable", "false")];
        let broker = TestBroker::in_memory_with(&settings).await;
        Fixture { servers: broker.address().to_string(), _broker: Some(broker) }
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin::new(AdminConfig::new(self.servers.as_str())).expect("a valid configuration")
    }

    /// Returns whether the broker supports transactions.
    pub(crate) async fn has_transactions(&self) -> bool {
        let add_partitions = wire::ApiKey::AddPartitionsToTxn.code();
        let versions = self.admin().api_versions().await.expect("nodes are known");
        versions.values().flatten().any(|node| node.usable(add_partitions).is_some())
    }

    /// Creates a topic with a unique name, and waits until its leaders serve it.
    pub(crate) async fn topic(&self, partitions: i32) -> String {
        let name = unique("topic");
        self.create(NewTopic::new(&name, partitions, 1)).await;
        name
    }

    /// Creates a topic, and waits until its leaders serve it.
    pub(crate) async fn create(&self, topic: NewTopic) {
        let admin = self.admin();
        let name = topic.name.clone();
        admin.create_topics([topic], Execution::Apply).await[&name].as_ref().expect("created");
        self.wait_for_leaders(&name, |_| true).await;
    }

    /// Waits until the topic's description satisfies `is_wanted` and the leaders serve all its partitions.
    pub(crate) async fn wait_for_leaders(&self, name: &str, is_wanted: impl Fn(&TopicDescription) -> bool) {
        let admin = self.admin();
        eventually("the topic has leaders", async || {
            let Some(Ok(topic)) = admin.describe_topics([name]).await.remove(name) else { return false };
            // Apache Kafka reports a leader in Metadata before that broker has opened the partition.
            let ends = (0..topic.partitions.len() as i32).map(|it| (TopicPartition::new(name, it), OffsetSpec::Latest));
            is_wanted(&topic)
                && !topic.partitions.is_empty()
                && topic.partitions.iter().all(|it| it.leader.is_some())
                && admin.list_offsets(ends, IsolationLevel::ReadUncommitted).await.values().all(Result::is_ok)
        })
        .await;
    }
}
