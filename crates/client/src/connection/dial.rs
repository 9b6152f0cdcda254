//! From an address to a connection that is ready: TCP, then the first request.
//!
//! ```text
//! [token] ── address ──lookup──▶ IPs ──TCP──▶ stream ──[TLS]──▶ transport ──ApiVersions──▶ versions ──[SASL]──▶ Connection
//! ```
//!
//! Everything after TCP works on any stream of bytes ([`open`] is generic): TLS wraps the stream before [`open`], and the
//! authentication is a further exchange at the end of it, before anybody else gets the connection.

use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

use super::authenticate::{Newcomer, authenticate};
use super::error::{ConnectError, ConnectFailure};
use super::handshake::handshake;
use super::login::{Exchange, Login};
use super::renewal::Renewal;
use super::security::{Security, server_name};
use super::{Connection, Peer};
use crate::config::ClientConfig;

/// What a connection is for: which server must be at the other end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    /// A broker.
    Broker,
    /// A controller.
    Controller,
}

/// How to connect.
#[derive(Clone, Debug)]
pub(crate) struct Dialer {
    pub(crate) config: Arc<ClientConfig>,
    pub(crate) kind: ServerKind,
    /// Made ready at the first connection.
    security: Arc<OnceLock<Result<Security, String>>>,
}

impl Dialer {
    pub(crate) fn new(config: Arc<ClientConfig>, kind: ServerKind) -> Dialer {
        Dialer { config, kind, security: Arc::default() }
    }

    fn security(&self) -> Result<&Security, ConnectFailure> {
        let security = self.security.get_or_init(|| Security::of(&self.config));
        security.as_ref().map_err(|reason| ConnectFailure::Configuration(reason.clone()))
    }

    /// Connects to `host:port`; each of the host's addresses is tried for at most `setup_timeout`.
    pub(crate) async fn connect(&self, peer: Peer, setup_timeout: Duration) -> Result<Connection, ConnectError> {
        let address = peer.address.clone();
        self.reach(peer, setup_timeout).await.map_err(|reason| ConnectError { address, reason })
    }

    async fn reach(&self, peer: Peer, setup_timeout: Duration) -> Result<Connection, ConnectFailure> {
        let security = self.security()?;
        // A token may have to be fetched: no server waits for that.
        let login = match &security.login {
            Some(login) => Some((login.clone(), login.begin().await?)),
            None => None,
        };
        let stream = self.tcp(&peer.address, setup_timeout).await?;
        let Some(config) = &security.tls else {
            return open(stream, peer, self.kind, &self.config, login).await;
        };
        let name = server_name(&peer.address)?;
        match timeout(self.config.request_timeout, TlsConnector::from(config.clone()).connect(name, stream)).await {
            Err(_) => Err(ConnectFailure::Silent(self.config.request_timeout)),
            Ok(Err(error)) => Err(tls_failure(&error)),
            Ok(Ok(stream)) => open(stream, peer, self.kind, &self.config, login).await,
        }
    }

    async fn tcp(&self, address: &str, setup_timeout: Duration) -> Result<TcpStream, ConnectFailure> {
        let looked_up = timeout(setup_timeout, tokio::net::lookup_host(address)).await;
        let found: Vec<SocketAddr> = match looked_up {
            Ok(Ok(found)) => found.collect(),
            Ok(Err(error)) => return Err(ConnectFailure::UnknownHost(error.to_string())),
            Err(_) => return Err(ConnectFailure::UnknownHost(format!("no answer within {setup_timeout:?}"))),
        };
        let mut failure = ConnectFailure::UnknownHost("the name has no address".to_owned());
        for socket_address in found {
            match timeout(setup_timeout, TcpStream::connect(socket_address)).await {
                Err(_) => failure = ConnectFailure::ConnectTimeout(setup_timeout),
                Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => failure = ConnectFailure::Refused,
                Ok(Err(error)) => failure = ConnectFailure::Unreachable(error.to_string()),
                Ok(Ok(stream)) => {
                    let (send, receive) = (self.config.send_buffer, self.config.receive_buffer);
                    let prepared = runtime::socket::prepare(&stream, send, receive);
                    return prepared.map(|()| stream).map_err(|error| ConnectFailure::Unreachable(error.to_string()));
                }
            }
        }
        Err(failure)
    }
}

/// Makes a stream of bytes a connection: asks what the server speaks, and starts the task that serves it.
pub(super) async fn open<S: AsyncRead + AsyncWrite + Unpin + Send + 'static>(
    mut stream: S,
    peer: Peer,
    kind: ServerKind,
    config: &ClientConfig,
    login: Option<(Arc<Login>, Exchange)>,
) -> Result<Connection, ConnectFailure> {
    let first = handshake(&mut stream, &config.client_id);
    let versions = match timeout(config.request_timeout, first).await {
        Ok(answered) => answered?,
        Err(_) => return Err(ConnectFailure::Silent(config.request_timeout)),
    };
    let is_broker = versions.served(wire::ApiKey::Metadata).is_some();
    match kind {
        ServerKind::Broker if !is_broker => Err(ConnectFailure::ControllerPort),
        ServerKind::Controller if is_broker => Err(ConnectFailure::BrokerPort),
        _ => {
            let renewal = match login {
                None => None,
                Some((login, exchange)) => {
                    let mut asker = Newcomer::new(&mut stream, &config.client_id);
                    let done = timeout(config.request_timeout, authenticate(&mut asker, &versions, exchange)).await;
                    let lifetime = done.map_err(|_| ConnectFailure::Silent(config.request_timeout))??;
                    lifetime.map(|lifetime| Renewal::new(login, &versions, config, lifetime))
                }
            };
            Ok(Connection::start(stream, peer, versions, config, renewal))
        }
    }
}

/// What does not speak TLS is told apart from what speaks it and is not believed.
pub(super) fn tls_failure(error: &io::Error) -> ConnectFailure {
    match error.get_ref().and_then(|inner| inner.downcast_ref::<tls::rustls::Error>()) {
        Some(tls::rustls::Error::InvalidMessage(_)) => ConnectFailure::NoTls,
        Some(reason) => ConnectFailure::TlsHandshake(tls::reason(reason)),
        None if error.kind() == io::ErrorKind::UnexpectedEof => ConnectFailure::ClosedAtOnce,
        None => ConnectFailure::Unreachable(error.to_string()),
    }
}
