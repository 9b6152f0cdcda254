//! The simulation's `peers::Transport`: connections from one node to the others.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use replicas::peers::foreign::FOREIGN_SOFTWARE_NAME;
use replicas::peers::{Address, Dialed, Link, PeerError, Role, SOFTWARE_NAME, Transport};
use tasks::BoxFuture;
use types::NodeId;
use wire::{Api, ApiVersionsRequest, Encoded, frame};

use super::mirrors;
use super::network::{End, Network};
use super::shape::node_of;

/// The default of `socket.connection.setup.timeout.ms`.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How often a connection in the backlog of a bound port checks whether the listener serves.
const BACKLOG_INTERVAL: Duration = Duration::from_millis(10);
/// The first version of ApiVersions that names the client software.
const API_VERSIONS: i16 = 3;

/// One node's access to the network.
pub(super) struct Dialer {
    pub(super) network: Network,
    pub(super) node: NodeId,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Dialer({})", self.node)
    }
}

impl Dialer {
    async fn connect(&self, address: (NodeId, u16)) -> Result<End, PeerError> {
        self.network.passable(self.node, address.0).await;
        tasks::sleep(self.network.latency()).await;
        self.network.passable(address.0, self.node).await;
        while self.network.is_bound(address) {
            match self.network.connect(self.node, address) {
                Some(end) => return Ok(end),
                None => tasks::sleep(BACKLOG_INTERVAL).await,
            }
        }
        Err(PeerError::Refused)
    }

    async fn handshake(&self, address: &Address) -> Result<Dialed, PeerError> {
        let mut end = self.connect((node_of(&address.host), address.port)).await?;
        let request = ApiVersionsRequest {
            client_software_name: if self.node == mirrors::FOREIGN_HOST {
                FOREIGN_SOFTWARE_NAME
            } else {
                SOFTWARE_NAME
            }
            .into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        end.outbound.send(frame::request_frame(0, None, API_VERSIONS, &request).and_then(Encoded::into_bytes).unwrap());
        let response = end.inbound.recv().await.ok_or(PeerError::Closed)?;
        let (_, api_versions) = frame::decode_response(response, Api::ApiVersions, API_VERSIONS).unwrap();
        Ok(Dialed { link: Box::new(end), api_versions, lifetime: None })
    }
}

thread_local! {
    /// New connections to controllers then look like those to Apache Kafka.
    pub(super) static CONTROLLERS_ARE_KAFKA: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

impl Transport for Dialer {
    fn dial<'a>(&'a self, role: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        Box::pin(async move {
            let mut dialed = tasks::timeout(SETUP_TIMEOUT, self.handshake(address)).await;
            if let (Role::Controller, true, Some(Ok(dialed))) = (role, CONTROLLERS_ARE_KAFKA.get(), &mut dialed) {
                dialed.api_versions.unknown_tags = Default::default();
            }
            dialed.unwrap_or_else(|| Err(PeerError::Unreachable("the connection setup timed out".to_owned())))
        })
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}

    fn foreign(&self, config: &vltava_client::ClientConfig) -> Arc<dyn Transport> {
        mirrors::transport(config)
    }
}

impl Link for End {
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>> {
        self.outbound.send(frame);
        Box::pin(std::future::ready(Ok(())))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>> {
        self.inbound.poll_recv(context).map(|frame| frame.ok_or(PeerError::Closed))
    }
}
