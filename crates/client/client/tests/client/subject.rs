//! What the tests run against, and the names they use there.

use testkit::TestBroker;
pub(crate) use testkit::eventually;
use vltava_client::{Admin, AdminConfig, Execution, NewTopic};

/// A broker that the tests talk to.
pub(crate) struct Subject {
    pub(crate) servers: String,
    _broker: Option<TestBroker>,
}

impl Subject {
    /// The broker that `BOOTSTRAP` names, or one of this test's own.
    pub(crate) async fn start() -> Subject {
        #[expect(clippy::disallowed_methods, reason = "the broker to test against is told by the environment")]
        if let Ok(servers) = std::env::var("BOOTSTRAP") {
            return Subject { servers, _broker: None };
        }
        let set = [("group.initial.rebalance.delay.ms", "0"), ("auto.create.topics.enable", "false")];
        let broker = TestBroker::in_memory_with(&set).await;
        Subject { servers: broker.address().to_string(), _broker: Some(broker) }
    }

    pub(crate) fn admin(&self) -> Admin {
        Admin::new(AdminConfig::new(self.servers.as_str())).expect("a valid configuration")
    }

    /// Does the server have transactions?
    pub(crate) async fn has_transactions(&self) -> bool {
        let add_partitions = wire::ApiKey::AddPartitionsToTxn.code();
        let spoken = self.admin().api_versions().await.expect("nodes are known");
        spoken.values().flatten().any(|node| node.usable(add_partitions).is_some())
    }

    /// A topic that nobody else uses, on which writing and reading work.
    pub(crate) async fn topic(&self, partitions: i32) -> String {
        let name = unique("topic");
        let created = self.admin().create_topics([NewTopic::new(&name, partitions, 1)], Execution::Apply).await;
        created[&name].as_ref().expect("created");
        let admin = self.admin();
        eventually("the topic has leaders", async || {
            let described = admin.describe_topics([&name]).await;
            described[&name].as_ref().is_ok_and(|topic| {
                topic.partitions.len() == partitions as usize && topic.partitions.iter().all(|it| it.leader.is_some())
            })
        })
        .await;
        name
    }
}

/// A name that no other test and no other run has.
pub(crate) fn unique(what: &str) -> String {
    format!("{what}-{:016x}", runtime::Random::system().next_u64())
}
