//! The transport to the brokers of another cluster, which see an ordinary client.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use config::Settings;
use parking_lot::Mutex;
use tasks::BoxFuture;
use vltava_client::ClientConfig;
use vltava_client::raw::RawDialer;

use super::{Address, Dialed, PeerError, Peers, Role, Transport, tcp};

/// A Vltava broker advertises its own API only to this client software.
pub const FOREIGN_SOFTWARE_NAME: &str = "vltava-client";
const SETUP_TIMEOUT: Duration = Duration::from_secs(5);
/// More than the largest batch that a broker with the default `socket.request.max.bytes` accepts.
const MAX_RESPONSE_BYTES: usize = 128 << 20;

pub(super) struct Foreign {
    config: ClientConfig,
    /// Keeps the loaded keys and tokens.
    dialer: Mutex<Option<RawDialer>>,
}

impl Foreign {
    pub(super) fn new(config: ClientConfig) -> Foreign {
        Foreign { config, dialer: Mutex::default() }
    }
}

impl fmt::Debug for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Foreign")
    }
}

impl Transport for Foreign {
    /// Connects to a broker, exchanges ApiVersions and authenticates. The peer's role, broker or controller, is
    /// ignored, because only brokers are called.
    fn dial<'a>(&'a self, _: Role, address: &'a Address) -> BoxFuture<'a, Result<Dialed, PeerError>> {
        // Clones of the dialer share its loaded keys and tokens.
        let new = || RawDialer::for_brokers(self.config.clone(), FOREIGN_SOFTWARE_NAME);
        let dialer = self.dialer.lock().get_or_insert_with(new).clone();
        Box::pin(async move {
            let raw = dialer.connect(&address.to_string(), SETUP_TIMEOUT).await.map_err(|error| {
                // A final error comes from wrong settings or credentials, which a retry does not correct.
                if !error.reason.is_final() {
                    return PeerError::Unreachable(error.to_string());
                }
                // The operator may replace a key store, so the next attempt reads the files again.
                *self.dialer.lock() = None;
                PeerError::Misconfigured(error.to_string())
            })?;
            // `link` sends and receives frames on the stream. `lifetime` is how long the SASL session lasts, if the
            // broker limits it.
            Ok(Dialed {
                link: tcp::link(raw.stream, MAX_RESPONSE_BYTES),
                api_versions: raw.api_versions,
                lifetime: raw.session_lifetime,
            })
        })
    }

    /// This node's settings do not apply here, because the connections use the client's configuration.
    fn reconfigure(&self, _: &Arc<Settings>) {}
}

impl Peers {
    /// Access to another cluster with a client's configuration.
    pub fn foreign(&self, config: &ClientConfig) -> Peers {
        Peers {
            transport: self.transport.foreign(config),
            client_id: config.client_id.as_str().into(),
            random: self.random.clone(),
        }
    }
}
