//! The startup of a node.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use broker_state::authorization::Authorization;
use broker_state::node::Node;
use config::Settings;
use controller_client::live_config::LiveConfig;
use metadata_files::format::{Format, FormatError};
use net::ListenerError;
use observe::Loggers;
use replica_manager::memory::Memory;
use replica_manager::peers::Tcp;
use replica_manager::schemas::SchemaRegistry;
use runtime::{Clock, Disk, Random};
use storage::DirectoryError;

use super::advertised::{self, advertised};
use super::assemble::{Assembled, assemble};
use super::ports::{
    self, ending_certificates, exposures, listener_security, metrics_error, open_listeners, open_metrics,
};
use super::process::{Listeners, Process};
use super::sockets::Sockets;
use crate::gauges;
use crate::http;

/// The assumed memory of a machine whose size is unknown, in bytes.
const ASSUMED_MEMORY: u64 = 8 << 30;

/// Why a node does not start. Nothing on disk was changed, unless the message says so.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration is invalid or not supported.
    #[error("{0}")]
    Configuration(String),
    /// A port cannot be opened.
    #[error("{}; {}", .0, ports::remedy(.0))]
    Listener(#[from] ListenerError),
    /// A log directory cannot be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// Formatting failed.
    #[error(transparent)]
    Format(#[from] FormatError),
    /// Logs could not be recovered for lack of disk space.
    #[error(
        "no space is left on the disk of {}, so logs cannot be recovered: no data is lost; free some space and start \
         again",
        .0.display()
    )]
    NoSpace(PathBuf),
    /// The metadata log cannot be used.
    #[error("{0}")]
    Metadata(String),
}

/// The options with which a node starts.
pub struct ServerOptions {
    /// The checked configuration.
    pub settings: Settings,
    /// The file system that holds the node's files.
    pub disk: Disk,
    /// Its clock.
    pub clock: Clock,
    /// Its source of randomness.
    pub random: Random,
    /// The log levels.
    pub loggers: Loggers,
    /// Empty directories are formatted for a new cluster of this node alone.
    pub formats_itself: bool,
    /// With `formats_itself`: how to format instead, for example with a given cluster id or as one of several voters.
    pub initial_format: Option<Format>,
    /// The operator has not chosen the metrics port. If it is in use, the node starts without it and logs a warning.
    pub metrics_port_is_default: bool,
    /// The argument with which the commands in remedies find this configuration: its file, `--from-env`, or none.
    pub config_argument: String,
    /// Where a broker looks up schema ids. Without it, no topic can turn on schema validation.
    pub schema_registry: Option<Arc<dyn SchemaRegistry>>,
}

impl ServerOptions {
    /// A node on this machine's files and clock, and within its memory.
    pub fn new(settings: Settings) -> ServerOptions {
        ServerOptions {
            metrics_port_is_default: settings.explicit("vltava.metrics.listener").is_none(),
            config_argument: String::new(),
            settings: settings.on_machine(runtime::machine_memory_bytes().unwrap_or(ASSUMED_MEMORY)),
            disk: Disk::os(),
            clock: Clock::system(),
            random: Random::system(),
            loggers: Loggers::default(),
            formats_itself: false,
            initial_format: None,
            schema_registry: None,
        }
    }
}

/// A running node.
#[derive(Debug)]
pub struct Server {
    node: Arc<Node>,
    process: Process,
    listeners: Box<dyn Listeners>,
    addresses: Vec<(String, SocketAddr)>,
    metrics_address: Option<SocketAddr>,
}

impl Server {
    /// Starts a node; it serves when this returns. A node of a cluster waits for a majority of the controllers.
    /// Must be called on a tokio runtime with more than one thread.
    pub async fn start(options: ServerOptions) -> Result<Server, StartError> {
        let started = Server::start_unless(options, std::future::pending()).await?;
        started.ok_or_else(|| StartError::Metadata("the start was cancelled".to_owned()))
    }

    /// The same, but if `cancelled` completes while the node waits for its cluster, the node stops cleanly and this
    /// returns `None`.
    pub async fn start_unless(
        options: ServerOptions,
        cancelled: impl Future<Output = ()> + Send + 'static,
    ) -> Result<Option<Server>, StartError> {
        Server::start_boxed(options, Box::pin(cancelled)).await
    }

    /// Boxed, so that the node's code is compiled in this crate and not again in each caller.
    fn start_boxed(
        options: ServerOptions,
        cancelled: tasks::BoxFuture<'static, ()>,
    ) -> tasks::BoxFuture<'static, Result<Option<Server>, StartError>> {
        Box::pin(Server::start_now(options, cancelled))
    }

    /// Checks the settings, opens the ports, loads the logs, and joins the cluster, in that order. Returns `None` if
    /// `cancelled` completes while the node waits for its cluster.
    async fn start_now(
        options: ServerOptions,
        cancelled: tasks::BoxFuture<'static, ()>,
    ) -> Result<Option<Server>, StartError> {
        let settings = Arc::new(options.settings.clone());
        check_served(&settings)?;
        let listener_security = listener_security(&settings, &options.disk)?;

        runtime::raise_open_file_limit();
        // `memory` has the accounts that limit the memory of the node's parts, including its connections.
        let memory = Memory::of(&settings);
        let listeners = open_listeners(&settings, &memory).await?;

        let mut warnings = Vec::new();
        let metrics_port =
            open_metrics(&options, &mut warnings).await.map_err(|error| metrics_error(&settings, &error))?;
        let addresses: Vec<(String, SocketAddr)> =
            listeners.iter().map(|listener| (listener.name().to_owned(), listener.address())).collect();
        // The warnings are about insecure ports that other machines can reach, certificates that expire, and advertised
        // names that do not resolve. With `vltava.advertised.listeners.verify=true`, an unknown name is an error.
        warnings.extend(exposures(&settings, &addresses));
        warnings.extend(ending_certificates(&listener_security, options.clock.now_ms()));
        warnings.extend(advertised::verify(&settings).await?);
        for warning in warnings.iter() {
            tracing::warn!("{warning}");
        }

        // `sockets` accepts the incoming connections, and `transport` opens those to other nodes.
        let sockets = Box::new(Sockets::new(listeners, &listener_security));
        let transport = Arc::new(Tcp::new(settings.clone()));
        let metrics_address = metrics_port.as_ref().and_then(|port| port.address().ok());
        // Served from here on, so that /live responds during log recovery and while the node waits for its quorum.
        let endpoint = http::Endpoint::start(metrics_port);
        let probes = endpoint.probes();

        // The client of the object store, if one is configured.
        let store = settings.store().map(|config| bucket_client::Store::open(&config)).transpose();
        let store = store.map_err(|error| StartError::Configuration(error.to_string()))?;
        // `assemble` opens the directories and recovers the logs, which blocks.
        let assembled =
            tasks::block_in_place(|| assemble(options, settings, listener_security, memory, transport, store))?;
        // From here on, the metrics and the health checks report on the node.
        gauges::register(&assembled.node);
        endpoint.attach(&assembled.node, &assembled.background);

        let Some(server) = Server::join(assembled, sockets, addresses, cancelled).await? else {
            return Ok(None);
        };
        // The health checks report from now on that the start is over.
        probes.set_started();
        Ok(Some(Server { metrics_address, ..server }))
    }

    /// Joins the cluster with these listeners, which a simulation can replace.
    #[doc(hidden)]
    pub async fn join(
        assembled: Assembled,
        mut listeners: Box<dyn Listeners>,
        addresses: Vec<(String, SocketAddr)>,
        cancelled: tasks::BoxFuture<'static, ()>,
    ) -> Result<Option<Server>, StartError> {
        let Some(process) = Process::start(assembled, &addresses, &mut *listeners, cancelled).await? else {
            return Ok(None);
        };
        Ok(Some(Server { node: process.node.clone(), process, listeners, addresses, metrics_address: None }))
    }

    /// Stops cleanly: leaderships move to other brokers, requests in progress finish, the logs are fsynced and closed,
    /// and the directories are marked as clean. An error means that a log could not be closed; the next start recovers
    /// it.
    pub async fn stop(self) -> Result<(), String> {
        self.stop_boxed().await
    }

    fn stop_boxed(self) -> tasks::BoxFuture<'static, Result<(), String>> {
        let Server { process, mut listeners, .. } = self;
        Box::pin(async move { process.stop(&mut *listeners).await })
    }

    /// The client of its object store.
    pub fn store(&self) -> Option<&bucket_client::Store> {
        self.node.store.as_ref()
    }

    /// Is this node the active controller?
    pub fn is_active_controller(&self) -> bool {
        self.node.kraft.is_active_here()
    }

    /// The listeners and where they listen.
    pub fn addresses(&self) -> &[(String, SocketAddr)] {
        &self.addresses
    }

    /// Where clients connect: the first listener that is not for controllers.
    pub fn address(&self) -> Option<SocketAddr> {
        let listeners = self.node.settings.listeners();
        self.addresses.iter().find(|(name, _)| !listeners.is_controller(name)).map(|(_, address)| *address)
    }

    /// The advertised `host:port` of the listener of [`Server::address`]; `None` if that is not advertised.
    pub fn advertised_address(&self) -> Option<String> {
        let listeners = self.node.settings.listeners();
        let (name, _) = self.addresses.iter().find(|(name, _)| !listeners.is_controller(name))?;
        let mut endpoints = advertised(&self.node.settings, &self.addresses).into_iter();
        let (_, host, port) = endpoints.find(|(listener, ..)| listener.name == *name)?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// Where metrics are served, if they are.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// The current metrics, in Prometheus' text format.
    pub fn metrics(&self) -> String {
        crate::metric_names::print(&self.node)
    }

    /// What has stopped or is at risk on this node.
    pub fn conditions(&self) -> &conditions::Conditions {
        &self.node.conditions
    }

    /// The cluster's id.
    pub fn cluster_id(&self) -> &str {
        &self.node.cluster_id
    }

    /// The node's id.
    pub fn node_id(&self) -> i32 {
        self.node.id
    }

    /// Log directories that are offline, and why.
    pub fn offline_directories(&self) -> Vec<(PathBuf, Arc<str>)> {
        let all = self.node.directories.iter();
        all.filter_map(|directory| Some((directory.path().to_owned(), directory.failure()?))).collect()
    }

    /// Returns a function that takes a certificate's location and its expiry in seconds since 1970, and reports whether
    /// a Kafka listener presents it. The node raises `certificate-expiring` for those certificates itself.
    pub fn certificate_filter(&self) -> impl Fn(&str, i64) -> bool + Send + use<> {
        let listeners = self.node.listener_security.clone();
        move |location: &str, end: i64| {
            listeners.iter().filter_map(|security| security.encryption()).any(|tls| tls.presents(location, end))
        }
    }

    /// Returns a function that reports whether automatic repairs are enabled at the time of its call.
    pub fn repair_switch(&self) -> impl Fn() -> bool + Send + use<> {
        let node = Arc::downgrade(&self.node);
        move || node.upgrade().is_some_and(|node| node.may_repair())
    }

    /// A warning for each key of the node's file that a stored value overrides.
    pub fn overridden_keys(&self) -> Vec<String> {
        let live = LiveConfig::of(&self.node.cluster.image(), self.node.id);
        live.layers(&self.node.settings).overridden_keys()
    }

    /// Finalized feature levels that this version does not support.
    pub fn unserved_features(&self) -> Vec<String> {
        let finalized = self.node.cluster.finalized_features().into_iter();
        let unsupported = finalized.filter(|(name, level)| !metadata::features::supported_levels(name).contains(level));
        unsupported.map(|(name, level)| format!("{name}={level}")).collect()
    }

    /// Returns when the node cannot continue, with the reason.
    pub async fn failed(&self) -> String {
        self.node.failure().await
    }
}

/// Rejects a configuration that needs an unsupported feature, before anything is changed.
pub(super) fn check_served(settings: &Settings) -> Result<(), StartError> {
    // Only the error matters here, such as for an unsupported authorizer class.
    Authorization::of(settings).map_err(StartError::Configuration)?;
    check_own_voter_entry(settings)
}

/// Rejects an entry in `controller.quorum.voters` that gives this node the port of its broker listener. If all nodes
/// list broker ports as voters, none of them serves, so no peer's response can reveal the mistake.
fn check_own_voter_entry(settings: &Settings) -> Result<(), StartError> {
    let voters = settings.quorum_voters();
    let listeners = settings.listeners();
    // A sole voter connects to no other, so its entry does not matter.
    let Some(own) = voters.iter().find(|voter| voter.id == settings.node_id() && voters.len() > 1) else {
        return Ok(());
    };
    // If several listeners share the port, one of them may be the controller's.
    let mut on_that_port = listeners.all.iter().filter(|listener| listener.port == own.port);
    match on_that_port
        .next()
        .filter(|listener| !listeners.is_controller(&listener.name) && on_that_port.next().is_none())
    {
        None => Ok(()),
        Some(listener) => Err(StartError::Configuration(format!(
            "controller.quorum.voters gives this node the port {}, and this is a broker listener ({}): list the port \
             of each node's controller listener",
            own.port, listener.name
        ))),
    }
}

#[cfg(test)]
mod directory_move_tests;
#[cfg(test)]
mod frozen_reader_tests;
#[cfg(test)]
mod many_cores_tests;
