//! A low-level interface: a byte stream to one broker or controller, after TLS, ApiVersions and SASL.
//!
//! The caller frames its own requests and reads the responses in its own task. Brokers use this to reach each other.

use std::sync::Arc;
use std::time::Duration;

use wire::ApiVersionsResponse;

use super::dial::{Dialer, ServerKind};
use super::error::{ConnectError, ConnectFailure};
use crate::config::ClientConfig;
use crate::join_all::Boxed;
pub use crate::stream::Stream;

/// An authenticated connection with no request in flight.
pub struct RawConnection {
    /// The stream. Dropping it resets the connection and discards unsent bytes, so that the kernel cannot deliver an
    /// abandoned request after its retry.
    pub stream: Box<dyn Stream>,
    /// The server's response to ApiVersions.
    pub api_versions: ApiVersionsResponse,
    /// How long the SASL session lasts, if the server limits it (KIP-368).
    pub session_lifetime: Option<Duration>,
}

/// Opens connections with one configuration. Clones share the loaded keys and tokens.
#[derive(Clone, Debug)]
pub struct RawDialer(Dialer);

impl RawDialer {
    /// A dialer for broker listeners. `software_name` is sent in ApiVersions (KIP-511).
    pub fn for_brokers(config: ClientConfig, software_name: &'static str) -> RawDialer {
        RawDialer(Dialer::new(Arc::new(config), ServerKind::Broker).with_software_name(software_name))
    }

    /// A dialer for controller listeners.
    pub fn for_controllers(config: ClientConfig, software_name: &'static str) -> RawDialer {
        RawDialer(Dialer::new(Arc::new(config), ServerKind::Controller).with_software_name(software_name))
    }

    /// Makes a connection fail when the peer's kernel has acknowledged nothing for this long. Linux only.
    pub fn with_half_open_limit(mut self, limit: Option<Duration>) -> RawDialer {
        self.0.half_open_limit = limit;
        self
    }

    /// Connects to `host:port`. `setup_timeout` limits the TCP connection to each address of the host.
    pub async fn connect(&self, address: &str, setup_timeout: Duration) -> Result<RawConnection, ConnectError> {
        let connected = self.connect_boxed(address, setup_timeout).await;
        connected.map_err(|reason| ConnectError { address: address.to_owned(), reason })
    }

    /// The future is boxed so that TLS and SASL are compiled in this crate, not in each crate that connects.
    fn connect_boxed<'a>(
        &'a self,
        address: &'a str,
        timeout: Duration,
    ) -> Boxed<'a, Result<RawConnection, ConnectFailure>> {
        Box::pin(self.0.connect_raw(address, timeout))
    }
}
