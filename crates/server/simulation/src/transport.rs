//! The simulation's `peers::Transport`: connections from one node to the others.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use config::Settings;
use replica_manager::peers::foreign::FOREIGN_SOFTWARE_NAME;
use replica_manager::peers::{Address, Dialed, Link, PeerError, Role, SOFTWARE_NAME, Transport};
use tasks::BoxFuture;
use types::NodeId;
use wire::{Api, ApiVersionsRequest, Encoded, frame};

use super::network::{End, Network};

/// The host from which the nodes of another cluster seem to connect.
pub const FOREIGN_HOST: NodeId = 99;
/// The default of `socket.connection.setup.timeout.ms`.
const SETUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The first version of ApiVersions that names the client software.
const API_VERSIONS: i16 = 3;

/// One node's access to the network.
pub struct Dialer {
    /// The network.
    pub network: Network,
    /// The node's host.
    pub node: NodeId,
}

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Dialer({})", self.node)
    }
}

impl Dialer {
    async fn handshake(&self, address: &Address) -> Result<Dialed, PeerError> {
        let host = self.network.resolve(&address.host, address.port).ok_or(PeerError::Refused)?;
        let mut end = self.network.dial(self.node, (host, address.port)).await.ok_or(PeerError::Refused)?;
        let request = ApiVersionsRequest {
            client_software_name: if self.node == FOREIGN_HOST { FOREIGN_SOFTWARE_NAME } else { SOFTWARE_NAME }.into(),
            client_software_version: "1".into(),
            ..Default::default()
        };
        end.outbound.send(
            frame::request_frame(0, None, API_VERSIONS, &request)
                .and_then(Encoded::into_bytes)
                .expect("a valid message"),
        );
        let response = end.inbound.recv().await.ok_or(PeerError::Closed)?;
        let (_, api_versions) =
            frame::decode_response(response, Api::ApiVersions, API_VERSIONS).expect("a valid message");
        Ok(Dialed { link: Box::new(NodeLink { end, arrived: None }), api_versions, lifetime: None })
    }
}

impl Transport for Dialer {
    fn dial<'a>(&'a self, _: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        Box::pin(async move {
            let dialed = tasks::timeout(SETUP_TIMEOUT, self.handshake(address)).await;
            dialed.unwrap_or_else(|| Err(PeerError::Unreachable("the connection setup timed out".to_owned())))
        })
    }

    fn reconfigure(&self, _: &Arc<Settings>) {}

    fn foreign(&self, _: &vltava_client::ClientConfig) -> Arc<dyn Transport> {
        Arc::new(Dialer { network: self.network.clone(), node: FOREIGN_HOST })
    }
}

/// A node's end of a connection that it has opened.
struct NodeLink {
    end: End,
    /// The frame whose length has been reported.
    arrived: Option<Bytes>,
}

impl Link for NodeLink {
    fn send(&mut self, frame: Bytes) -> BoxFuture<'_, Result<(), PeerError>> {
        self.end.outbound.send(frame);
        Box::pin(std::future::ready(Ok(())))
    }

    fn poll_receive(&mut self, context: &mut Context<'_>) -> Poll<Result<Bytes, PeerError>> {
        match self.arrived.take() {
            Some(frame) => Poll::Ready(Ok(frame)),
            None => self.end.inbound.poll_recv(context).map(|frame| frame.ok_or(PeerError::Closed)),
        }
    }

    /// It waits for the frame as a socket does, because a fetcher takes that time for the round trip.
    fn poll_frame_length(&mut self, context: &mut Context<'_>) -> Poll<Result<usize, PeerError>> {
        let frame = ready!(self.poll_receive(context))?;
        Poll::Ready(Ok(self.arrived.insert(frame).len()))
    }
}
