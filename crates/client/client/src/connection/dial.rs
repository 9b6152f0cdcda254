//! Connection setup: name resolution, TCP, TLS, ApiVersions and SASL.
//!
//! ```text
//! [token] ── address ──lookup──▶ IPs ──TCP──▶ stream ──[TLS]──▶ transport ──ApiVersions──▶ versions ──[SASL]──▶ Connection
//! ```
//!
//! All steps after TCP work on any byte stream (`raw::Stream`). TLS wraps the stream before `open`, which
//! authenticates before it returns the connection.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use runtime::{BufferedReads, Interruptible};
use tls::rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::TlsConnector;
use wire::ApiVersionsRequest;

use super::authenticate::{DirectTransport, authenticate};
use super::error::{ConnectError, ConnectFailure, rounded};
use super::exchange::{Exchange, host_of};
use super::failover_watch::{FailoverCheck, LATE_AFTER, REPLACED};
use super::handshake::{api_versions_request, handshake};
use super::raw::{RawConnection, Stream};
use super::renewal::Renewal;
use super::revocable::Revocable;
use super::versions::Versions;
use super::{Connection, Peer, Traffic};
use crate::config::{ClientConfig, Login, Security};
use crate::environment::{self, Network};

/// The kind of server that a connection must reach.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// A broker.
    Broker,
    /// A controller.
    Controller,
}

/// Opens connections with one configuration.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) kind: ServerKind,
    pub(crate) traffic: Arc<Traffic>,
    /// Loaded on the first connection attempt.
    security: Arc<OnceLock<Result<Security, String>>>,
    /// The first request of each connection.
    introduction: ApiVersionsRequest,
    /// Detects that the cluster has replaced an unresponsive node. Only the dialers of known nodes have it.
    failover: Option<Arc<dyn FailoverCheck>>,
    /// The timeout for detecting a half-open connection. It applies only to raw connections.
    pub(super) half_open_limit: Option<Duration>,
}

impl Dialer {
    pub(crate) fn new(config: Arc<ClientConfig>, kind: ServerKind) -> Dialer {
        Dialer {
            traffic: Arc::new(Traffic { client_id: config.client_id.clone(), ..Traffic::default() }),
            config,
            kind,
            security: Arc::default(),
            introduction: api_versions_request(),
            failover: None,
            half_open_limit: None,
        }
    }

    /// Adds a node's failover check. The dialer's connections and connection attempts end when that node is replaced.
    pub(crate) fn with_failover(self, check: Arc<dyn FailoverCheck>) -> Dialer {
        Dialer { failover: Some(check), ..self }
    }

    /// Sets the client software name.
    pub(super) fn with_software_name(mut self, software_name: &'static str) -> Dialer {
        self.introduction.client_software_name = software_name.into();
        self
    }

    /// Returns a dialer with the same credentials. Its ApiVersions request names the `caller` on whose behalf a service
    /// connects, which Vltava records in its history of changes.
    pub(crate) fn for_caller(&self, caller: &str) -> Dialer {
        let mut introduction = api_versions_request();
        introduction.set_caller(caller.to_owned());
        Dialer { introduction, ..self.clone() }
    }

    /// The TLS configuration and the SASL credentials. They are loaded once, and an error is cached too.
    fn security(&self) -> Result<&Security, ConnectFailure> {
        let security = self.security.get_or_init(|| Security::of(&self.config));
        security.as_ref().map_err(|reason| ConnectFailure::Configuration(reason.clone()))
    }

    /// Connects to `host:port`; each of the host's addresses is tried for at most `setup_timeout`.
    pub(crate) async fn connect(&self, peer: Peer, setup_timeout: Duration) -> Result<Connection, ConnectError> {
        let address = peer.address.clone();
        // If the attempt is still pending after `LATE_AFTER`, the failover check starts. It abandons the attempt once
        // other nodes have taken over. Without a check this yields `None`, which disables its branch below.
        let replaced = async {
            let check = self.failover.as_ref()?;
            let since = Instant::now();
            sleep(LATE_AFTER).await;
            // This tells the check that a connection attempt is late, not a response on an open connection.
            let is_connected = false;
            check.replaced(since, is_connected).await;
            Some(ConnectFailure::Unreachable(REPLACED.to_owned()))
        };

        let outcome = tokio::select! {
            biased;
            outcome = self.establish(peer, setup_timeout) => outcome,
            Some(failure) = replaced => Err(failure),
        };

        if let Err(ConnectFailure::Authentication(_) | ConnectFailure::TlsHandshake(_)) = outcome {
            self.traffic.failed_authentications.add(1);
        }
        outcome.map_err(|reason| ConnectError { address, reason })
    }

    /// Runs all steps of the setup, over the simulated network if a test has installed one.
    async fn establish(&self, peer: Peer, setup_timeout: Duration) -> Result<Connection, ConnectFailure> {
        let login = self.begin_login(&peer.address).await?;
        let stream = match environment::network() {
            Some(network) => self.simulated(&*network, &peer.address, setup_timeout).await?,
            None => self.secure(self.tcp(&peer.address, setup_timeout).await?, &peer.address).await?,
        };
        self.open(stream, peer, login).await
    }

    /// Performs the handshake and the authentication on a stream, and starts the connection's task.
    /// `login` has the credentials and their first SASL exchange, or is `None` without SASL.
    async fn open(
        &self,
        stream: Box<dyn Stream>,
        peer: Peer,
        login: Option<(Arc<Login>, Exchange)>,
    ) -> Result<Connection, ConnectFailure> {
        let config = &*self.config;
        let (login, exchange) = login.unzip();
        let raw = negotiate(stream, self.kind, config, &self.introduction, exchange).await?;
        let versions = Versions::new(&raw.api_versions);
        // A session with a lifetime needs re-authentication before it expires (KIP-368).
        let renewal = login
            .zip(raw.session_lifetime)
            .map(|(login, lifetime)| Renewal::new(login, &peer.address, &versions, config, lifetime));
        Ok(Connection::start(raw.stream, peer, versions, config, renewal, self.failover.clone(), self.traffic.clone()))
    }

    /// Connects and authenticates, and returns the stream to the caller.
    pub(super) async fn connect_raw(&self, address: &str, setup: Duration) -> Result<RawConnection, ConnectFailure> {
        let exchange = self.begin_login(address).await?.map(|(_, exchange)| exchange);
        let stream = self.tcp(address, setup).await?;
        // A half-open connection is one whose peer has vanished without closing it. With zero linger, dropping the
        // stream discards its unsent bytes, so the kernel cannot deliver an abandoned request after its retry.
        self.half_open_limit
            .map_or(Ok(()), |limit| runtime::socket::fail_when_half_open(&stream, limit))
            .and_then(|()| stream.set_zero_linger())
            .map_err(|error| ConnectFailure::Unreachable(error.to_string()))?;
        negotiate(self.secure(stream, address).await?, self.kind, &self.config, &self.introduction, exchange).await
    }

    /// Fetches a token if the mechanism needs one. This happens before connecting, so that the server does not wait for
    /// the token.
    /// Returns the credentials and the prepared SASL exchange, or `None` if the client does not use SASL.
    async fn begin_login(&self, address: &str) -> Result<Option<(Arc<Login>, Exchange)>, ConnectFailure> {
        match &self.security()?.login {
            Some(login) => Ok(Some((login.clone(), login.begin(address).await?))),
            None => Ok(None),
        }
    }

    /// Performs the TLS handshake, or returns the stream unchanged if the client does not use TLS.
    async fn secure(&self, stream: TcpStream, address: &str) -> Result<Box<dyn Stream>, ConnectFailure> {
        let Some(config) = &self.security()?.tls else { return Ok(Box::new(stream)) };
        let name = server_name(address)?;
        // The interrupter lets another thread shut the socket down if the server's certificate is revoked later.
        let stream = Interruptible::new(stream);
        let socket = stream.interrupter();
        // rustls reads small pieces, which would cost one system call each without a buffer.
        let stream = BufferedReads::new(stream);
        match timeout(self.config.request_timeout, TlsConnector::from(config.clone()).connect(name, stream)).await {
            Err(_) => Err(ConnectFailure::Silent(self.config.request_timeout)),
            // A listener without TLS closes the connection during the handshake.
            Ok(Err(error)) if is_closed(&error) => Err(ConnectFailure::ClosedInTlsHandshake),
            Ok(Err(error)) => Err(tls_failure(&error)),
            Ok(Ok(mut stream)) => {
                // The handshake is complete, so turn the read buffer on.
                stream.get_mut().0.enable();
                let chain = stream.get_ref().1.peer_certificates();
                // The revocation watch lasts as long as its guard, which `Revocable` keeps with the stream.
                let watch = tls::close_when_revoked(chain, &address, move || socket.shut_down());
                Ok(Box::new(Revocable { stream, _watch: watch }))
            }
        }
    }

    /// Connects over a simulated network, which does not support TLS.
    async fn simulated(
        &self,
        network: &dyn Network,
        address: &str,
        setup_timeout: Duration,
    ) -> Result<Box<dyn Stream>, ConnectFailure> {
        assert!(self.security()?.tls.is_none(), "TLS is not simulated");
        connect_within(setup_timeout, network.connect(&self.config.client_id, address)).await
    }

    /// Resolves the host and tries its addresses in order. If all fail, returns the error of the last one.
    async fn tcp(&self, address: &str, setup_timeout: Duration) -> Result<TcpStream, ConnectFailure> {
        let looked_up = timeout(setup_timeout, tokio::net::lookup_host(address)).await;
        let found: Vec<SocketAddr> = match looked_up {
            Ok(Ok(found)) => found.collect(),
            Ok(Err(error)) => return Err(ConnectFailure::UnknownHost(error.to_string())),
            Err(_) => {
                return Err(ConnectFailure::UnknownHost(format!("no response within {:?}", rounded(&setup_timeout))));
            }
        };

        // This error remains only if the name has resolved to no address.
        let mut failure = ConnectFailure::UnknownHost("the host name does not resolve".to_owned());
        for socket_address in found {
            match connect_within(setup_timeout, TcpStream::connect(socket_address)).await {
                Err(error) => failure = error,
                Ok(stream) => {
                    let send = self.config.send_buffer;
                    let receive = self.config.receive_buffer;
                    // Sets `TCP_NODELAY`, keepalive and the buffer sizes.
                    let prepared = runtime::socket::prepare(&stream, send, receive);
                    return prepared.map(|()| stream).map_err(|error| ConnectFailure::Unreachable(error.to_string()));
                }
            }
        }
        Err(failure)
    }
}

/// Waits for one connection attempt.
async fn connect_within<S>(
    setup_timeout: Duration,
    attempt: impl Future<Output = io::Result<S>>,
) -> Result<S, ConnectFailure> {
    match timeout(setup_timeout, attempt).await {
        Err(_) => Err(ConnectFailure::ConnectTimeout(setup_timeout)),
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => Err(ConnectFailure::Refused),
        Ok(Err(error)) => Err(ConnectFailure::Unreachable(error.to_string())),
        Ok(Ok(stream)) => Ok(stream),
    }
}

/// Sends ApiVersions, checks the kind of the server, and authenticates.
/// `introduction` is the ApiVersions request, and `exchange` is the SASL exchange, if the client uses SASL.
async fn negotiate(
    mut stream: Box<dyn Stream>,
    kind: ServerKind,
    config: &ClientConfig,
    introduction: &ApiVersionsRequest,
    exchange: Option<Exchange>,
) -> Result<RawConnection, ConnectFailure> {
    // `Silent` means that the server has accepted the connection, but has not responded in time.
    let silent = |_| ConnectFailure::Silent(config.request_timeout);
    let first = handshake(&mut stream, &config.client_id, introduction);
    let api_versions = timeout(config.request_timeout, first).await.map_err(silent)??;
    let versions = Versions::new(&api_versions);
    // Controller listeners do not support Metadata.
    let is_broker = versions.supported_range(wire::ApiKey::Metadata).is_some();

    // The two errors name the kind of listener that the client has reached by mistake. The lifetime is `None` without
    // SASL, or if the server does not limit the session (KIP-368).
    let session_lifetime = match (kind, exchange) {
        (ServerKind::Broker, _) if !is_broker => return Err(ConnectFailure::ControllerPort),
        (ServerKind::Controller, _) if is_broker => return Err(ConnectFailure::BrokerPort),
        (_, None) => None,
        (_, Some(exchange)) => {
            // No task serves the connection yet, so the SASL requests are written directly to the stream.
            let mut transport = DirectTransport::new(&mut stream, &config.client_id);
            timeout(config.request_timeout, authenticate(&mut transport, &versions, exchange))
                .await
                .map_err(silent)??
        }
    };
    Ok(RawConnection { stream, api_versions, session_lifetime })
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

/// Distinguishes a peer that does not use TLS from a failed TLS handshake.
pub(super) fn tls_failure(error: &io::Error) -> ConnectFailure {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<tls::rustls::Error>()) {
        Some(tls::rustls::Error::InvalidMessage(_)) => ConnectFailure::NoTls,
        Some(reason) => ConnectFailure::TlsHandshake(tls::reason(reason)),
        // The TLS handshake's own EOF is handled in `secure`. Here, the server did not respond to the first request.
        None if error.kind() == io::ErrorKind::UnexpectedEof => ConnectFailure::ClosedAtOnce,
        None => ConnectFailure::Unreachable(error.to_string()),
    }
}

/// The name that a server's certificate must have: the host of `host:port`.
fn server_name(address: &str) -> Result<ServerName<'static>, ConnectFailure> {
    ServerName::try_from(host_of(address).to_owned())
        .map_err(|_| ConnectFailure::UnknownHost("the host name is not a valid TLS server name".to_owned()))
}
