//! A cluster inside the test's process, with stop, kill and restart of each node.
//!
//! ```no_run
//! # async fn example() {
//! let mut cluster = testkit::TestCluster::combined(3).set("min.insync.replicas", "2").start().await;
//! let servers = cluster.bootstrap_servers();
//! cluster.kill(2).await;
//! cluster.start(&[2]).await;
//! # }
//! ```
//!
//! Brokers and combined nodes have the ids 1, 2, …, and controller-only nodes 101, 102, …. A broker has the listeners
//! `CLIENT` and `REPLICATION`, a controller has `CONTROLLER`. Ports stay the same across restarts.

mod builder;
mod node;
mod runner;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;

use broker::{Format, Server, StartError};
use runtime::Disk;
use types::{NodeId, Uuid};

pub use builder::ClusterBuilder;
use builder::Quorum;
use node::Node;
pub use node::Role;

use crate::{Proxy, wait_until};

/// The id of the first controller-only node.
pub const FIRST_CONTROLLER: NodeId = 101;

/// Nodes that run in this process and talk over loopback TCP, or in the test's simulation. Dropping the cluster kills them.
#[derive(Debug)]
pub struct TestCluster {
    options: ClusterBuilder,
    cluster_id: String,
    /// The initial voters and their directory ids.
    voters: BTreeMap<NodeId, Uuid>,
    nodes: BTreeMap<NodeId, Node>,
}

impl TestCluster {
    /// A cluster in which every node is a broker and a voter.
    pub fn combined(nodes: i32) -> ClusterBuilder {
        ClusterBuilder::new((1..=nodes).map(|id| (id, Role::Combined)).collect())
    }

    /// A cluster of controller-only voters and broker-only nodes.
    pub fn separate(controllers: i32, brokers: i32) -> ClusterBuilder {
        let controllers = (0..controllers).map(|index| (FIRST_CONTROLLER + index, Role::Controller));
        ClusterBuilder::new(controllers.chain((1..=brokers).map(|id| (id, Role::Broker))).collect())
    }

    /// Formats one more node and leaves it stopped. A controller joins a dynamic quorum as an observer.
    pub async fn add_node(&mut self, id: NodeId, role: Role) {
        self.insert(id, role).await;
        self.configure(id);
    }

    /// Configures the nodes that are added from now on for a dynamic quorum, as after an upgrade of `kraft.version`.
    pub fn use_dynamic_quorum(&mut self) {
        self.options.quorum = Quorum::Dynamic;
    }

    async fn insert(&mut self, id: NodeId, role: Role) {
        let proxy = if self.options.is_proxied && role.is_broker() { Some(Proxy::start().await) } else { None };
        let mut node = Node::new(id, role, self.options.is_on_disk, proxy);
        node.schema_registry = self.options.schema_registry.clone();
        let replaced = self.nodes.insert(id, node);
        assert!(replaced.is_none(), "node {id} exists already");
    }

    /// Gives a new node the cluster's settings and formats its directory.
    fn configure(&mut self, id: NodeId) {
        let voters = self.voters.keys().map(|id| (id, self.controller_address(*id)));
        let (key, entries): (_, Vec<String>) = match self.options.quorum {
            Quorum::Static => ("controller.quorum.voters", voters.map(|(id, at)| format!("{id}@{at}")).collect()),
            Quorum::Dynamic => ("controller.quorum.bootstrap.servers", voters.map(|(_, at)| at.to_string()).collect()),
        };
        self.set(id, key, &entries.join(","));
        for (key, value) in self.options.settings_of(id) {
            self.set(id, &key, &value);
        }
        self.replace_disk(id, &self.cluster_id.clone());
    }

    /// Gives a stopped node an empty disk, formatted for this cluster id.
    pub fn replace_disk(&mut self, id: NodeId, cluster_id: &str) {
        // A replaced disk has a new directory id, which makes the node another replica.
        let is_initial_voter = self.voters.contains_key(&id) && !self.node(id).is_formatted();
        self.format_disk(id, cluster_id, is_initial_voter);
    }

    /// Gives a stopped voter an empty disk, formatted with the command of the cluster's first start.
    pub fn replace_disk_as_initial_voter(&mut self, id: NodeId) {
        let is_initial_voter = true;
        self.format_disk(id, &self.cluster_id.clone(), is_initial_voter);
    }

    fn format_disk(&mut self, id: NodeId, cluster_id: &str, is_initial_voter: bool) {
        let mut format = Format { cluster_id: cluster_id.to_owned(), ..Format::default() };
        if self.options.quorum == Quorum::Dynamic {
            let entry =
                |(id, directory): (&NodeId, &Uuid)| format!("{id}@{}:{directory}", self.controller_address(*id));
            match is_initial_voter {
                true if self.voters.len() == 1 => format.standalone = true,
                true => format.initial_controllers = Some(self.voters.iter().map(entry).collect::<Vec<_>>().join(",")),
                false => format.no_initial_controllers = true,
            }
        }
        self.node_mut(id).format(&format);
    }

    /// Gives a stopped node an empty disk, formatted with `--standalone` and this cluster's id.
    pub fn replace_disk_as_standalone(&mut self, id: NodeId) {
        let format = Format { cluster_id: self.cluster_id.clone(), standalone: true, ..Format::default() };
        self.node_mut(id).format(&format);
    }

    /// Sets a key of one node for its next start.
    pub fn set(&mut self, id: NodeId, key: &str, value: &str) {
        self.node_mut(id).set(key, value);
    }

    /// From its next start on, a broker has no Schema Registry.
    pub fn remove_schema_registry(&mut self, id: NodeId) {
        self.node_mut(id).schema_registry = None;
    }

    /// Starts these nodes concurrently. Returns when all serve, and every running broker knows that.
    pub async fn start(&mut self, ids: &[NodeId]) {
        self.start_without_propagation(ids).await;
        // A controller also starts without a quorum, and the brokers then cannot catch up.
        if ids.iter().any(|id| self.node(*id).role.is_broker()) {
            self.await_metadata().await;
        }
    }

    /// Like [`TestCluster::start`], for a test in which a running broker has stale metadata.
    pub async fn start_without_propagation(&mut self, ids: &[NodeId]) {
        ids.iter().for_each(|id| self.begin_start(*id));
        for &id in ids {
            self.finish_start(id).await.unwrap_or_else(|error| panic!("node {id} did not start: {error}"));
        }
    }

    /// Starts a node without waiting for it.
    pub fn begin_start(&mut self, id: NodeId) {
        self.node_mut(id).begin_start();
    }

    /// Waits for the outcome of [`TestCluster::begin_start`]. A node that fails can be started again.
    pub async fn finish_start(&mut self, id: NodeId) -> Result<(), StartError> {
        self.node_mut(id).finish_start().await
    }

    /// Stops a node with a controlled shutdown, as SIGTERM does.
    pub async fn stop(&mut self, id: NodeId) {
        self.node_mut(id).stop().await;
    }

    /// Ends a node as `kill -9` does: its sockets close, and its logs need recovery.
    pub async fn kill(&mut self, id: NodeId) {
        self.node_mut(id).kill().await;
    }

    /// Stops a node cleanly and starts it again.
    pub async fn restart(&mut self, id: NodeId) {
        self.stop(id).await;
        self.start(&[id]).await;
    }

    /// The cluster id.
    pub fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// The ids of the running brokers.
    pub fn brokers(&self) -> Vec<NodeId> {
        self.running(Role::is_broker)
    }

    /// The ids of the running controllers.
    pub fn controllers(&self) -> Vec<NodeId> {
        self.running(Role::is_controller)
    }

    fn running(&self, has_role: fn(Role) -> bool) -> Vec<NodeId> {
        let running = self.nodes.iter().filter(|(_, node)| has_role(node.role) && node.server().is_some());
        running.map(|(id, _)| *id).collect()
    }

    /// The client addresses of the running brokers, for `bootstrap.servers`.
    pub fn bootstrap_servers(&self) -> String {
        self.brokers().iter().map(|id| self.address(*id).to_string()).collect::<Vec<_>>().join(",")
    }

    /// The addresses of the running controllers, for `bootstrap.controllers`.
    pub fn bootstrap_controllers(&self) -> String {
        self.controllers().iter().map(|id| self.controller_address(*id).to_string()).collect::<Vec<_>>().join(",")
    }

    /// A broker's `CLIENT` listener.
    pub fn address(&self, id: NodeId) -> SocketAddr {
        self.node(id).client
    }

    /// A broker's `REPLICATION` listener.
    pub fn replication_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).replication
    }

    /// A controller's listener.
    pub fn controller_address(&self, id: NodeId) -> SocketAddr {
        self.node(id).controller
    }

    /// The proxy through which other brokers reach this one. Needs [`ClusterBuilder::proxied`].
    pub fn replication_proxy(&self, id: NodeId) -> &Proxy {
        self.node(id).proxy.as_ref().expect("a broker of a proxied cluster")
    }

    /// A running node.
    pub fn server(&self, id: NodeId) -> &Server {
        self.node(id).server().unwrap_or_else(|| panic!("node {id} is not running"))
    }

    /// The value of a running node's metric, with the labels written as they are printed.
    pub fn metric(&self, id: NodeId, name: &str) -> Option<f64> {
        let metrics = self.server(id).metrics();
        metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until every running broker has applied the metadata that any running node has applied now. A client may
    /// query any broker.
    pub async fn await_metadata(&self) {
        const METRIC: &str = "kafka_server_brokermetadatametrics_last_applied_record_offset";
        let applied = |id| self.metric(id, METRIC).expect("every node has the metric");
        let latest = self.running(|_| true).into_iter().map(applied).fold(0.0, f64::max);
        for id in self.brokers() {
            let what = format!("broker {id} has applied the metadata offset {latest}");
            wait_until(&what, async || applied(id), |offset| *offset >= latest).await;
        }
    }

    /// The configuration of a node's next start.
    pub fn settings(&self, id: NodeId) -> config::Settings {
        self.node(id).settings()
    }

    /// A node's disk.
    pub fn disk(&self, id: NodeId) -> &Disk {
        &self.node(id).disk
    }

    /// A node's log directory on its disk.
    pub fn data(&self, id: NodeId) -> &Path {
        &self.node(id).data
    }

    /// The name of a node's runtime threads, unique in this process.
    pub fn thread_name(&self, id: NodeId) -> String {
        self.node(id).thread_name()
    }

    fn node(&self, id: NodeId) -> &Node {
        self.nodes.get(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    fn node_mut(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }
}
