//! Connections to other nodes. `Transport` is the only abstraction over the network: TCP implements it in production,
//! and the simulation has its own. Framing, timeouts, pooling and retries are built on it, so the simulation runs them
//! too.

mod brokers;
mod connection;
pub mod foreign;
mod lost;
mod pool;
mod query;
mod security;
mod tcp;
#[cfg(test)]
mod tests;

pub use brokers::BrokerClient;
pub use connection::{Connection, Transferred};
pub use lost::LostBrokers;
pub use pool::Pool;
pub use security::client_config;
pub use tcp::Tcp;

use std::fmt::{self, Debug};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use config::{Settings, key};
use metadata::ClusterImage;
use runtime::Random;
use tasks::BoxFuture;
use types::{NodeId, Str};
use wire::{Api, ApiVersionsResponse};

/// The client software name that a node sends in ApiVersions.
pub const SOFTWARE_NAME: &str = "vltava-node";
/// The name of Vltava's client library in ApiVersions.
pub const CLIENT_SOFTWARE_NAME: &str = "vltava-client";

/// A connection whose peer acknowledges nothing for this long is replaced. `None` without failure detection.
/// It is five times the detection timeout, between 4 seconds and an hour.
pub(crate) fn half_open_limit(settings: &Settings) -> Option<Duration> {
    let timeout = tasks::millis(settings.get_int(key!("vltava.failure.detection.timeout.ms")));
    (!timeout.is_zero()).then(|| (timeout * 5).clamp(Duration::from_secs(4), Duration::from_secs(3_600)))
}

/// The two roles of a node, each with its own listeners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Broker,
    Controller,
}

/// Where a node listens.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: Str,
    pub port: u16,
}

impl Address {
    /// The address of a registered broker on one listener.
    pub fn of_broker(image: &ClusterImage, broker: NodeId, listener: &str) -> Result<Address, PeerError> {
        let endpoint = image.broker_endpoint(broker, listener).ok_or_else(|| {
            PeerError::Misconfigured(format!(
                "broker {broker} does not advertise the listener {listener}: set the same inter.broker.listener.name \
                 on all brokers"
            ))
        })?;
        Ok(Address { host: endpoint.host.clone(), port: endpoint.port })
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Why a request to another node has no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The host is up and no process listens on the port.
    #[error("the connection was refused")]
    Refused,
    #[error("the connection was closed")]
    Closed,
    #[error("no response in time")]
    TimedOut,
    #[error("{0}")]
    Unreachable(String),
    /// A retry does not help until an operator changes a setting. The text names the cause and the remedy.
    #[error("{0}")]
    Misconfigured(String),
    #[error("the node supports no common version of {0}")]
    Unsupported(Api),
    #[error("malformed message: {0}")]
    Malformed(String),
}

/// Opens connections to other nodes.
pub trait Transport: Debug + Send + Sync {
    /// Connects to a listener of this role, exchanges ApiVersions and authenticates.
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>>;

    /// Uses these settings for later connections.
    fn reconfigure(&self, settings: &Arc<Settings>);

    /// The transport to another cluster.
    fn foreign(&self, config: &vltava_client::ClientConfig) -> Arc<dyn Transport> {
        Arc::new(foreign::Foreign::new(config.clone()))
    }
}

/// A new connection.
pub struct Dialed {
    pub link: Box<dyn Link>,
    pub api_versions: ApiVersionsResponse,
    /// How long the SASL session lasts, if the peer limits it.
    pub lifetime: Option<Duration>,
}

/// Frames in both directions. Dropping a link closes it.
pub trait Link: Send {
    /// Sends one frame, which starts with its length.
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>>;

    /// Receives the next frame, without its length.
    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>>;

    /// The length of the next frame, as soon as it is known. Only `poll_receive` allocates memory for the frame. A link
    /// without a receive buffer returns 0 at once.
    fn poll_frame_length(&mut self, _: &mut Context<'_>) -> Poll<Result<usize, PeerError>> {
        Poll::Ready(Ok(0))
    }

    /// The bytes that have arrived of an incomplete frame.
    fn partial_bytes(&self) -> usize {
        0
    }

    /// Frees the receive buffer of an idle link.
    fn release_buffer(&mut self) {}
}

/// This node's access to the others. Clones share the transport.
#[derive(Clone, Debug)]
pub struct Peers {
    transport: Arc<dyn Transport>,
    client_id: Arc<str>,
    /// The node's, for the jitter of retries.
    pub random: Random,
}

impl Peers {
    pub fn new(node: NodeId, transport: Arc<dyn Transport>, random: Random) -> Peers {
        Peers { transport, client_id: client_id(node).into(), random }
    }

    /// Opens a connection. The caller limits the time.
    pub async fn connect(&self, role: Role, address: &Address) -> Result<Connection, PeerError> {
        Ok(Connection::new(self.transport.dial(role, address).await?, self.client_id.clone()))
    }

    /// Uses these settings for later connections.
    pub fn reconfigure(&self, settings: &Arc<Settings>) {
        self.transport.reconfigure(settings);
    }
}

fn client_id(node: NodeId) -> String {
    format!("vltava-node-{node}")
}
