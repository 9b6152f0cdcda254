//! The shape and the settings of a [`TestCluster`].

use std::collections::BTreeMap;
use std::sync::Arc;

use broker::SchemaRegistry;
use types::{NodeId, Uuid};
use vltava_client::environment;

use super::{Role, TestCluster};
use crate::stalls::{extended_defaults, stall_allowance_ms};
use crate::virtual_time::{self, is_simulated};

/// The timeouts on the real clock. In virtual time, the nodes have the product's defaults.
fn real_time_settings() -> [(&'static str, String); 3] {
    [
        ("broker.heartbeat.interval.ms", "200".to_owned()),
        // A stall of a busy machine must not move leaders. A killed node is noticed by its closed connections.
        ("vltava.failure.detection.timeout.ms", (5_000 + stall_allowance_ms()).to_string()),
        ("vltava.fitness.timeout.ms", "30000".to_owned()),
    ]
}

/// How the nodes find the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Quorum {
    /// `controller.quorum.voters`.
    Static,
    /// `controller.quorum.bootstrap.servers`, with the voters in the metadata log (KIP-853).
    Dynamic,
}

/// Options of a [`TestCluster`]. By default the quorum is static and the files are in memory.
#[derive(Debug)]
#[must_use]
pub struct ClusterBuilder {
    roles: BTreeMap<NodeId, Role>,
    pub(super) quorum: Quorum,
    pub(super) is_on_disk: bool,
    pub(super) is_proxied: bool,
    pub(super) schema_registry: Option<Arc<dyn SchemaRegistry>>,
    /// Keys and values for one node, or for all. Later entries win.
    set: Vec<(Option<NodeId>, String, String)>,
}

impl ClusterBuilder {
    pub(super) fn new(roles: BTreeMap<NodeId, Role>) -> ClusterBuilder {
        let brokers = roles.values().filter(|role| role.is_broker()).count().max(1);
        let (replicas, min_isr) = (brokers.min(3).to_string(), brokers.min(2).to_string());
        let timing = match is_simulated() {
            true => virtual_time::SETTINGS.map(|(key, value)| (key, value.to_owned())).to_vec(),
            false => [&extended_defaults()[..], &real_time_settings()].concat(),
        };
        let set = timing.into_iter().map(|(key, value)| (None, key.to_owned(), value)).collect();
        ClusterBuilder {
            roles,
            quorum: Quorum::Static,
            is_on_disk: false,
            is_proxied: false,
            schema_registry: None,
            set,
        }
        .set("default.replication.factor", &replicas)
        .set("offsets.topic.num.partitions", "3")
        .set("offsets.topic.replication.factor", &replicas)
        .set("transaction.state.log.num.partitions", "3")
        .set("transaction.state.log.replication.factor", &replicas)
        .set("transaction.state.log.min.isr", &min_isr)
        .set("share.coordinator.state.topic.num.partitions", "3")
        .set("share.coordinator.state.topic.replication.factor", &replicas)
        .set("share.coordinator.state.topic.min.isr", &min_isr)
        .set("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1")
        .set("group.initial.rebalance.delay.ms", "0")
        .set("group.consumer.assignment.interval.ms", "0")
        .set("group.streams.initial.rebalance.delay.ms", "0")
        .set("group.streams.assignment.interval.ms", "0")
        // The records of `produce_request` have old timestamps.
        .set("log.retention.ms", "-1")
    }

    /// Uses a dynamic quorum: one voter is formatted as standalone, several as initial controllers.
    pub fn dynamic(self) -> ClusterBuilder {
        ClusterBuilder { quorum: Quorum::Dynamic, ..self }
    }

    /// Keeps the files in temporary directories.
    pub fn on_disk(self) -> ClusterBuilder {
        ClusterBuilder { is_on_disk: true, ..self }
    }

    /// Puts a proxy in front of every `REPLICATION` listener; see [`TestCluster::replication_proxy`]. Failure
    /// detection is off, so that a leader behind a paused proxy keeps its partitions.
    pub fn proxied(self) -> ClusterBuilder {
        ClusterBuilder { is_proxied: true, ..self }.set("vltava.failure.detection.timeout.ms", "0")
    }

    /// Gives the brokers a registry for schema validation.
    pub fn schema_registry(self, registry: Arc<dyn SchemaRegistry>) -> ClusterBuilder {
        ClusterBuilder { schema_registry: Some(registry), ..self }
    }

    /// Sets a key on every node.
    pub fn set(mut self, key: &str, value: &str) -> ClusterBuilder {
        self.set.push((None, key.to_owned(), value.to_owned()));
        self
    }

    /// Sets a key on one node.
    pub fn set_for(mut self, id: NodeId, key: &str, value: &str) -> ClusterBuilder {
        self.set.push((Some(id), key.to_owned(), value.to_owned()));
        self
    }

    /// Formats all nodes and starts none.
    pub async fn format(self) -> TestCluster {
        let random_id = || Uuid::from_random(environment::random().next_16());
        let roles = self.roles.clone();
        let voters = roles.iter().filter(|(_, role)| role.is_controller()).map(|(id, _)| (*id, random_id())).collect();
        let mut cluster =
            TestCluster { options: self, cluster_id: random_id().to_string(), voters, nodes: BTreeMap::new() };
        for (id, role) in &roles {
            cluster.insert(*id, *role).await;
        }
        roles.keys().for_each(|id| cluster.configure(*id));
        cluster
    }

    /// Formats and starts all nodes, and returns when they serve.
    pub async fn start(self) -> TestCluster {
        let ids: Vec<NodeId> = self.roles.keys().copied().collect();
        let mut cluster = self.format().await;
        cluster.start(&ids).await;
        cluster
    }

    pub(super) fn settings_of(&self, id: NodeId) -> Vec<(String, String)> {
        let own = self.set.iter().filter(|(node, ..)| node.is_none_or(|node| node == id));
        own.map(|(_, key, value)| (key.clone(), value.clone())).collect()
    }
}
