//! The ports, files and configuration of a development cluster.
//!
//! ```text
//! vltava-cluster/cluster.properties          cluster id and number of nodes
//! vltava-cluster/node-1/server.properties    written at every start
//! vltava-cluster/node-1/{data/, server.log, pid}
//! ```
//!
//! The quorum is static, so the ports may differ from run to run.

use std::collections::BTreeMap;
use std::io;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use config::{Properties, Settings};
use runtime::{Clock, Disk, Lock, Port};
use terminal::exit::Failure;
use terminal::{config_file, pairs};
use types::{NodeId, Uuid};

use crate::serve::services::{self, CONSOLE_KEY, PROXY_KEY, REGISTRY_KEY};
use crate::serve::{ports, roles};

pub(super) const DEFAULT_PORT: u16 = ports::CLIENT;
/// Every node is a voter, and a larger quorum only commits more slowly.
pub(super) const MAX_NODES: NodeId = 9;
/// The highest first port with which all other ports still exist.
pub(super) const MAX_PORT: u16 = u16::MAX - METRICS_OFFSET - MAX_NODES as u16;
const DEFAULT_NODES: NodeId = 3;
const CONTROLLER_OFFSET: u16 = 100;
/// Gives the first node the default metrics port, 9644.
const METRICS_OFFSET: u16 = ports::METRICS - DEFAULT_PORT;
/// A node's console port is this much lower than its client port, which gives the first node the default one.
const CONSOLE_DISTANCE: u16 = DEFAULT_PORT - ports::CONSOLE;
/// The same for the first node's REST proxy.
const PROXY_DISTANCE: u16 = DEFAULT_PORT - ports::PROXY;
const CLUSTER_FILE: &str = "cluster.properties";
/// The accept queue of a port that is opened only to see whether it is free, and is closed again at once.
const PROBE_BACKLOG: u32 = 1;

/// Keys that `--set` rejects because they contradict the layout, besides those of [`Layout::identity`].
const RESERVED_KEYS: [&str; 5] =
    ["advertised.listeners", "broker.id", "controller.quorum.bootstrap.servers", "log.dir", "metadata.log.dir"];

/// Where each node listens and keeps its files.
#[derive(Debug)]
pub(super) struct Layout {
    directory: PathBuf,
    /// The same as an absolute path, so that a node can be restarted from any working directory.
    absolute: PathBuf,
    cluster_id: String,
    nodes: NodeId,
    port: u16,
    /// The keys and values of `--set`.
    set: Vec<(String, String)>,
    /// The address of the first node's Schema Registry, unless `--set` decides about registries.
    registry: Option<String>,
    /// The same for its REST proxy.
    proxy: Option<String>,
    /// The address of each node's console, unless `--set` decides about consoles.
    consoles: BTreeMap<NodeId, String>,
}

impl Layout {
    /// Reads what an earlier run has left in the directory. Changes nothing.
    pub(super) fn plan(
        directory: &Path,
        nodes: Option<NodeId>,
        port: u16,
        set: Vec<(String, String)>,
    ) -> Result<Layout, Failure> {
        let absolute = std::path::absolute(directory).map_err(|error| unusable(directory, &error))?;
        // `log.dirs` is a list, so a comma would split the path.
        if absolute.to_str().is_none_or(|path| path.contains(',')) {
            let path = absolute.display();
            return Err(Failure::usage(format!(
                "log.dirs needs UTF-8 without commas, not {path}; choose another --dir"
            )));
        }
        // The directory of an earlier run decides the cluster id and the number of nodes.
        let (cluster_id, nodes) = match (stored(directory)?, nodes) {
            (Some((_, stored)), Some(nodes)) if stored != nodes => {
                return Err(Failure::new(format!(
                    "{} holds a cluster of {stored} nodes, not {nodes}; start {stored} nodes, choose another --dir, or \
                     delete the directory",
                    directory.display()
                )));
            }
            (Some(stored), _) => stored,
            (None, nodes) => (Uuid::from_random(runtime::random_bytes()).to_string(), nodes.unwrap_or(DEFAULT_NODES)),
        };
        Ok(Layout {
            directory: directory.to_owned(),
            absolute,
            cluster_id,
            nodes,
            port,
            set,
            registry: None,
            proxy: None,
            consoles: BTreeMap::new(),
        })
    }

    /// Gives the first node a Schema Registry on the default port, if that is free.
    pub(super) async fn add_registry(&mut self) {
        if !services::is_built("registry") || self.set.iter().any(|(key, _)| key == REGISTRY_KEY) {
            return;
        }
        let port = ports::REGISTRY;
        match Port::open("localhost", port, PROBE_BACKLOG).await {
            Ok(_) => self.registry = Some(format!("localhost:{port}")),
            Err(error) => terminal::warn(&format!("the cluster runs without a Schema Registry: port {port}: {error}")),
        }
    }

    /// Gives the first node a REST proxy, if its port is free.
    pub(super) async fn add_proxy(&mut self) {
        if !services::is_built("proxy") || self.set.iter().any(|(key, _)| key == PROXY_KEY) {
            return;
        }
        // A low client port leaves no port for the proxy. Port 0 would select a random one.
        let Some(port) = self.port.checked_sub(PROXY_DISTANCE).filter(|port| *port > 0) else { return };
        match Port::open("localhost", port, PROBE_BACKLOG).await {
            Ok(_) => self.proxy = Some(format!("localhost:{port}")),
            Err(error) => terminal::warn(&format!("the cluster runs without a REST proxy: port {port}: {error}")),
        }
    }

    /// Gives each node a console, if its port is free.
    pub(super) async fn add_consoles(&mut self) {
        if !services::is_built("console") || self.set.iter().any(|(key, _)| key == CONSOLE_KEY) {
            return;
        }
        for id in self.ids() {
            // The offset 0 gives the node's client port. A low one leaves no port for the console.
            let Some(port) = self.port_of(id, 0).checked_sub(CONSOLE_DISTANCE).filter(|port| *port > 0) else {
                continue;
            };
            match Port::open("localhost", port, PROBE_BACKLOG).await {
                Ok(_) => _ = self.consoles.insert(id, format!("localhost:{port}")),
                Err(error) => terminal::warn(&format!("node {id} runs without a console: port {port}: {error}")),
            }
        }
    }

    pub(super) fn console_url(&self, id: NodeId) -> Option<String> {
        self.consoles.get(&id).map(|address| format!("http://{address}"))
    }

    pub(super) fn proxy_url(&self) -> Option<String> {
        self.proxy.as_ref().map(|address| format!("http://{address}"))
    }

    pub(super) fn registry_url(&self) -> Option<String> {
        self.registry.as_ref().map(|address| format!("http://{address}"))
    }

    /// Checks the settings and ports, then writes the configuration files and formats new directories. The lock keeps
    /// a second command out of the directory.
    pub(super) async fn prepare(&self) -> Result<Lock, Failure> {
        let settings = self.ids().map(|id| self.settings(id)).collect::<Result<Vec<_>, _>>()?;
        self.check_ports().await?;

        let disk = Disk::os();
        let failed = |error| unusable(&self.directory, &error);
        disk.create_dir_all_durably(&self.directory).map_err(failed)?;
        let lock = disk.lock(&self.directory.join(".lock")).map_err(failed)?.ok_or_else(|| {
            let directory = self.directory.display();
            Failure::new(format!("another `vltava dev cluster` uses {directory}; stop it, or choose another --dir"))
        })?;

        let cluster = format!("cluster.id={}\nnodes={}\n", self.cluster_id, self.nodes);
        disk.write_durably(&self.directory.join(CLUSTER_FILE), cluster.as_bytes()).map_err(failed)?;
        let format =
            broker::Format { cluster_id: self.cluster_id.clone(), ignore_formatted: true, ..broker::Format::default() };
        for (id, settings) in self.ids().zip(settings) {
            disk.create_dir_all_durably(&self.node_directory(id)).map_err(failed)?;
            let text = Properties::write(&self.properties(id));
            let text = format!("# `vltava dev cluster` replaces this file at every start. Use its --set flag.\n{text}");
            // This file needs no fsync, because every start writes it again.
            disk.write_replacing(&self.configuration(id), text.as_bytes()).map_err(failed)?;
            format.run(&disk, &settings, &Clock::system())?;
        }
        Ok(lock)
    }

    /// The validated settings of a node. Warns once about `--set` keys that have no effect.
    fn settings(&self, id: NodeId) -> Result<Settings, Failure> {
        let identity = self.identity(id);
        let is_reserved = |key: &str| RESERVED_KEYS.contains(&key) || identity.iter().any(|(known, _)| *known == key);
        if let Some((key, _)) = self.set.iter().find(|(key, _)| is_reserved(key)) {
            return Err(Failure::usage(format!(
                "--set {key}: this command sets the roles, ports and directories itself; use --port or --dir, or \
                 start each node with `vltava serve`"
            )));
        }

        let pairs: Vec<String> = self.properties(id).iter().map(|(key, value)| format!("{key}={value}")).collect();
        let no_file = None;
        let (settings, mut warnings) = config_file::load(no_file, &pairs)?;
        // This warns if `default.replication.factor` exceeds the number of nodes.
        warnings.extend(roles::replication_warning(&settings, self.nodes));
        // This rejects the settings of a service that this build lacks.
        services::check_features(&settings)?;
        // Every node has the same `--set` keys, so only the first node's warnings are printed.
        let of_user = warnings.iter().filter(|warning| id == 1 && self.set.iter().any(|(key, _)| key == warning.key()));
        for warning in of_user {
            terminal::warn(&warning.to_string());
        }
        Ok(settings)
    }

    /// A node's `server.properties`: its identity, the defaults of a development cluster, its services, and the keys of
    /// `--set`. Those come last, and `pairs::set` replaces an earlier value, so they override the defaults.
    fn properties(&self, id: NodeId) -> Vec<(String, String)> {
        let replicas = self.nodes.min(3).to_string();
        let min_isr = self.nodes.min(2).to_string();
        // The replication settings fit the number of nodes, and groups get their assignments without a delay.
        let defaults = [
            ("default.replication.factor", replicas.as_str()),
            ("min.insync.replicas", &min_isr),
            ("offsets.topic.replication.factor", &replicas),
            ("transaction.state.log.replication.factor", &replicas),
            ("transaction.state.log.min.isr", &min_isr),
            ("share.coordinator.state.topic.replication.factor", &replicas),
            ("share.coordinator.state.topic.min.isr", &min_isr),
            ("group.share.assignment.interval.ms", "0"),
            ("group.initial.rebalance.delay.ms", "0"),
            ("group.consumer.assignment.interval.ms", "0"),
            ("group.streams.initial.rebalance.delay.ms", "0"),
            ("group.streams.assignment.interval.ms", "0"),
        ];

        let mut pairs = Vec::new();
        for (key, value) in self.identity(id).iter() {
            pairs::set(&mut pairs, key, value);
        }
        for (key, value) in defaults.iter() {
            pairs::set(&mut pairs, key, value);
        }
        // `REGISTRY_KEY`, `PROXY_KEY` and `CONSOLE_KEY` each turn on a service within the node, and give its listener's
        // address.
        if let Some(address) = self.registry.as_ref().filter(|_| id == 1) {
            pairs::set(&mut pairs, REGISTRY_KEY, address);
        }
        // The other nodes need the first one's registry to validate schemas.
        if let Some(url) = self.registry_url().filter(|_| id != 1) {
            pairs::set(&mut pairs, "confluent.schema.registry.url", &url);
        }
        if let Some(address) = self.proxy.as_ref().filter(|_| id == 1) {
            pairs::set(&mut pairs, PROXY_KEY, address);
        }
        if let Some(address) = self.consoles.get(&id) {
            pairs::set(&mut pairs, CONSOLE_KEY, address);
            self.registry_url().inspect(|url| pairs::set(&mut pairs, "vltava.console.registry.url", url));
        }
        for (key, value) in self.set.iter() {
            pairs::set(&mut pairs, key, value);
        }
        pairs
    }

    /// The keys that define a node's roles, ports and directory.
    fn identity(&self, id: NodeId) -> [(&'static str, String); 7] {
        let voters: Vec<String> = self.ids().map(|id| format!("{id}@{}", self.controller_address(id))).collect();
        [
            ("process.roles", "broker,controller".to_owned()),
            ("node.id", id.to_string()),
            ("listeners", format!("PLAINTEXT://{},CONTROLLER://{}", self.address(id), self.controller_address(id))),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.voters", voters.join(",")),
            ("log.dirs", self.absolute.join(format!("node-{id}/data")).display().to_string()),
            ("vltava.metrics.listener", self.metrics_address(id)),
        ]
    }

    /// Fails if a client, controller or metrics port of any node cannot be opened.
    async fn check_ports(&self) -> Result<(), Failure> {
        for (purpose, offset) in [("client", 0), ("controller", CONTROLLER_OFFSET), ("metrics", METRICS_OFFSET)] {
            for id in self.ids() {
                let port = self.port_of(id, offset);
                if let Err(error) = Port::open("localhost", port, PROBE_BACKLOG).await {
                    return Err(Failure::new(format!(
                        "cannot open port {port}, the {purpose} port of node {id}: {error}; stop the process that \
                         uses it, or move all ports with --port"
                    )));
                }
            }
        }
        Ok(())
    }

    pub(super) fn ids(&self) -> RangeInclusive<NodeId> {
        1..=self.nodes
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.cluster_id
    }

    /// A node's port of one kind. `offset` is the distance of that kind from the client ports, which have the offset 0.
    fn port_of(&self, id: NodeId, offset: u16) -> u16 {
        self.port + offset + (id - 1) as u16
    }

    pub(super) fn address(&self, id: NodeId) -> String {
        format!("localhost:{}", self.port_of(id, 0))
    }

    pub(super) fn controller_address(&self, id: NodeId) -> String {
        format!("localhost:{}", self.port_of(id, CONTROLLER_OFFSET))
    }

    pub(super) fn metrics_address(&self, id: NodeId) -> String {
        format!("localhost:{}", self.port_of(id, METRICS_OFFSET))
    }

    fn node_directory(&self, id: NodeId) -> PathBuf {
        self.directory.join(format!("node-{id}"))
    }

    pub(super) fn configuration(&self, id: NodeId) -> PathBuf {
        self.node_directory(id).join("server.properties")
    }

    pub(super) fn log(&self, id: NodeId) -> PathBuf {
        self.node_directory(id).join("server.log")
    }

    pub(super) fn pid_file(&self, id: NodeId) -> PathBuf {
        self.node_directory(id).join("pid")
    }
}

/// The cluster id and the number of nodes of an earlier run.
fn stored(directory: &Path) -> Result<Option<(String, NodeId)>, Failure> {
    let file = directory.join(CLUSTER_FILE);
    if !Disk::os().exists(&file) {
        return Ok(None);
    }
    let pairs = pairs::properties(&file)?;
    let value = |key: &str| pairs.iter().find(|(known, _)| known == key).map(|(_, value)| value.clone());
    let nodes = value("nodes").and_then(|text| text.parse().ok()).filter(|nodes| (1..=MAX_NODES).contains(nodes));
    value("cluster.id").zip(nodes).map(Some).ok_or_else(|| {
        let file = file.display();
        Failure::new(format!("{file} has no valid cluster.id and nodes; choose another --dir, or delete the directory"))
    })
}

fn unusable(directory: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("cannot use the directory {}: {error}; choose another --dir", directory.display()))
}
