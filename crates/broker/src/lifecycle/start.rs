//! Bringing a node up.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use config::Settings;
use net::{Listener, ListenerError, Stops};
use observe::Loggers;
use runtime::{Clock, Disk, Port, Random};
use storage::DirectoryError;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::advertised::{self, advertised};
use super::assemble::{Assembled, assemble};
use super::ports::{self, doors, ending_certificates, exposures, open_listeners, open_metrics};
use super::{background, register};
use crate::authentication::{Door, Encryption};
use crate::authorization::Authorization;
use crate::format::FormatError;
use crate::http;
use crate::memory::Memory;
use crate::metrics::gauges;
use crate::node::Node;
use crate::router::Router;
use crate::tasks;

/// The memory of a machine that does not tell, in bytes.
const ASSUMED_MEMORY: u64 = 8 << 30;

/// Why a node does not start. Nothing on disk was changed, unless the message says so.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The configuration asks for what cannot be done.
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
    /// Logs could not be recovered for want of space.
    #[error(
        "no space is left on the disk of {}, so logs cannot be recovered: nothing is lost; free some space and start again",
        .0.display()
    )]
    NoSpace(PathBuf),
    /// The metadata log cannot be used.
    #[error("{0}")]
    Metadata(String),
}

/// What a node is started with.
pub struct ServerOptions {
    /// The checked configuration.
    pub settings: Settings,
    /// Where its files are.
    pub disk: Disk,
    /// Its clock.
    pub clock: Clock,
    /// Its source of randomness.
    pub random: Random,
    /// What is logged, and how much.
    pub loggers: Loggers,
    /// Empty directories are formatted for a new cluster of this node alone.
    pub formats_itself: bool,
}

impl ServerOptions {
    /// A node on this machine's files and clock, and within its memory.
    pub fn new(settings: Settings) -> ServerOptions {
        ServerOptions {
            settings: settings.on_machine(runtime::machine_memory_bytes().unwrap_or(ASSUMED_MEMORY)),
            disk: Disk::os(),
            clock: Clock::system(),
            random: Random::system(),
            loggers: Loggers::default(),
            formats_itself: false,
        }
    }
}

/// A running node.
#[derive(Debug)]
pub struct Server {
    pub(super) node: Arc<Node>,
    pub(super) addresses: Vec<(String, SocketAddr)>,
    pub(super) metrics_address: Option<SocketAddr>,
    pub(super) serving: Stops,
    pub(super) stop_background: CancellationToken,
    pub(super) connections: TaskTracker,
    pub(super) background: TaskTracker,
    pub(super) controller: Option<std::thread::JoinHandle<()>>,
    pub(super) failure: watch::Receiver<Option<String>>,
}

impl Server {
    /// Starts a node; it serves when this returns. Must be called on a tokio runtime with more than one thread.
    pub async fn start(options: ServerOptions) -> Result<Server, StartError> {
        let settings = Arc::new(options.settings.clone());
        check_served(&settings)?;
        let doors = doors(&settings, &options.disk)?;
        runtime::raise_open_file_limit();
        let memory = Memory::of(&settings);
        let listeners = open_listeners(&settings, &memory).await?;
        let metrics_port = open_metrics(&settings).await?;
        let addresses: Vec<(String, SocketAddr)> =
            listeners.iter().map(|listener| (listener.name().to_owned(), listener.address())).collect();
        let mut warnings = exposures(&settings, &addresses);
        warnings.extend(ending_certificates(&doors, options.clock.now_ms()));
        warnings.extend(advertised::verify(&settings).await?);
        warnings.iter().for_each(|told| tracing::warn!("{told}"));
        let assembled = tasks::block_in_place(|| assemble(options, settings, doors.clone(), memory))?;
        let Assembled { node, driver, failure, clean_broker_epoch } = assembled;
        let controller = driver.run_on_thread(tokio::runtime::Handle::current());
        let controller = controller.map_err(|error| StartError::Metadata(error.to_string()))?;
        gauges::register(&node);
        register::register(&node, &addresses, clean_broker_epoch).await?;
        node.directories.remove_strays();
        let mut server = Server {
            node: node.clone(),
            addresses,
            metrics_address: metrics_port.as_ref().and_then(|port| port.address().ok()),
            serving: Stops::default(),
            stop_background: CancellationToken::new(),
            connections: TaskTracker::new(),
            background: TaskTracker::new(),
            controller: Some(controller),
            failure,
        };
        server.serve(listeners.into_iter().zip(doors.iter().cloned()), metrics_port);
        Ok(server)
    }

    fn serve(&mut self, listeners: impl Iterator<Item = (Listener, Arc<Door>)>, metrics: Option<Port>) {
        for (listener, door) in listeners {
            let for_controllers = self.node.settings.listeners().is_controller(listener.name());
            let traffic = self.node.metrics.traffic(listener.name());
            let router = Arc::new(Router { node: self.node.clone(), for_controllers, door, traffic });
            let listener = listener.with_tls(router.door.encryption().map(Encryption::shared));
            let tasks = self.connections.clone();
            self.connections.spawn(listener.serve(router, self.serving.clone(), tasks));
        }
        for socket in metrics.into_iter().flat_map(Port::into_sockets) {
            self.background.spawn(http::serve(socket, self.node.clone(), self.stop_background.clone()));
        }
        background::spawn(&self.node, &self.background, &self.stop_background);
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

    /// What clients are told to connect to, as `host:port`, on the listener of [`Server::address`]; `None` where it is not advertised.
    pub fn advertised_address(&self) -> Option<String> {
        let listeners = self.node.settings.listeners();
        let (name, _) = self.addresses.iter().find(|(name, _)| !listeners.is_controller(name))?;
        let mut told = advertised(&self.node.settings, &self.addresses).into_iter();
        let (_, host, port) = told.find(|(listener, ..)| listener.name == *name)?;
        Some(if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") })
    }

    /// Where metrics are served, if they are.
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics_address
    }

    /// The metrics as they are now, in Prometheus' text format.
    pub fn metrics(&self) -> String {
        self.node.metrics.registry.print()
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

    /// Features that the cluster has finalised and that this program does not serve yet.
    pub fn unserved_features(&self) -> Vec<String> {
        use metadata::features::{SHARE_VERSION, STREAMS_VERSION};
        let image = self.node.cluster.image();
        let unserved = [SHARE_VERSION, STREAMS_VERSION];
        let finalised = unserved.iter().map(|&name| (name, image.feature_level(name))).filter(|(_, level)| *level > 0);
        finalised.map(|(name, level)| format!("{name}={level}")).collect()
    }

    /// Returns when the node cannot go on, with the reason.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        let waited = failure.wait_for(Option::is_some).await;
        waited.ok().and_then(|reason| reason.clone()).unwrap_or_else(|| "the controller has ended".to_owned())
    }
}

/// What the configuration asks for must be served; what is not is said before anything is touched.
pub(super) fn check_served(settings: &Settings) -> Result<(), StartError> {
    let refuse = |message: String| Err(StartError::Configuration(message));
    if !(settings.is_broker() && settings.is_controller()) {
        return refuse(
            "process.roles must be `broker,controller`: nodes with one role need clusters of several nodes, which are not served yet"
                .to_owned(),
        );
    }
    let voters = settings.quorum_voters();
    if voters.iter().any(|voter| voter.id != settings.node_id()) {
        return refuse(
            "controller.quorum.voters names other nodes: clusters of several nodes are not served yet".to_owned(),
        );
    }
    Authorization::of(settings).map_err(StartError::Configuration)?;
    Ok(())
}
