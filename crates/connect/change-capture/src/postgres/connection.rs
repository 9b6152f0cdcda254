//! Connections to PostgreSQL with libpq's `sslmode` values. The SQL connectors use them too.

use std::error::Error as _;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{ConfigError, Error, FileAccess, Result};
use connector_support::net::{self, TlsFiles, Verify};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, NoTls};
use tokio_rustls::TlsConnector;

use super::sql_state;

/// The values of `sslmode`.
pub(crate) const SSL_MODES: [&str; 6] = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full"];

/// The limit on connecting, the TLS handshake and authentication together.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The idle time before the first TCP keepalive probe, and between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
const NO_TLS: &str = "the server does not support TLS";
/// The SSLRequest message: its length, and the code 80877103.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];

/// A socket with or without TLS.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Send + Sync + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Sync + Unpin> Socket for T {}

/// Whether and how connections use TLS.
#[derive(Clone)]
pub struct Tls {
    /// The settings of each connection attempt, in order. `None` is an attempt without TLS.
    attempts: Vec<Option<Arc<ClientConfig>>>,
}

impl Tls {
    /// Reads the files that `mode`, one of [`SSL_MODES`], needs. `mode_key` is the configuration key of `mode`.
    pub async fn load(
        mode_key: &str,
        mode: &str,
        tls: TlsFiles<'_>,
        files: &dyn FileAccess,
    ) -> Result<Tls, ConfigError> {
        let verify = match mode {
            "disable" => return Ok(Tls { attempts: vec![None] }),
            // With a root certificate, libpq treats `require` as `verify-ca`.
            "require" if tls.roots.is_some() => Verify::Ca,
            "allow" | "prefer" | "require" => Verify::Nothing,
            "verify-ca" => Verify::Ca,
            "verify-full" => Verify::Full,
            _ => {
                let message = format!("`{mode}` is not an sslmode; use one of {}", SSL_MODES.join(", "));
                return Err(ConfigError::new(mode_key, message));
            }
        };
        let config = Some(net::client_config(mode_key, verify, tls, files).await?);
        let attempts = match mode {
            "allow" => vec![None, config],
            "prefer" => vec![config, None],
            _ => vec![config],
        };
        Ok(Tls { attempts })
    }
}

/// A database, and how to connect to it.
#[derive(Clone)]
pub struct Endpoint {
    pub host: String,
    pub port: u16,
    pub user: String,
    pub password: Option<String>,
    pub database: String,
    pub tls: Tls,
}

/// Why a connection could not be opened.
#[derive(Debug, PartialEq)]
pub(super) struct ConnectError {
    pub message: String,
    /// The server's error code, if it has rejected the connection.
    pub code: Option<SqlState>,
}

impl ConnectError {
    pub(super) fn new(message: impl ToString) -> ConnectError {
        ConnectError { message: message.to_string(), code: None }
    }
}

impl From<ConnectError> for Error {
    fn from(error: ConnectError) -> Error {
        Error::failed(error.message)
    }
}

impl Endpoint {
    /// Opens a connection for SQL. It closes when the client is dropped. Errors are of the kind `Failed`.
    pub async fn connect(&self) -> Result<Client> {
        Ok(self.try_connect().await?)
    }

    /// Like [`Endpoint::connect`], with the server's error code.
    pub(super) async fn try_connect(&self) -> Result<Client, ConnectError> {
        let mut config = tokio_postgres::Config::new();
        config.user(&self.user).dbname(&self.database).application_name("Vltava");
        // `open` negotiates TLS itself, so the driver must not.
        config.ssl_mode(tokio_postgres::config::SslMode::Disable);
        if let Some(password) = &self.password {
            config.password(password);
        }

        let rejected = |error| ConnectError { message: describe(&error), code: error.code().cloned() };
        let start = |socket| async { config.connect_raw(socket, NoTls).await.map_err(rejected) };
        let (client, connection) = self.open(start).await?;
        // This future does the client's I/O, and ends when the client is dropped.
        tokio::spawn(connection);
        Ok(client)
    }

    /// Opens a socket and calls `start`, which sends the start-up message and authenticates. If TLS or `start` fails,
    /// it tries the mode's next attempt, with or without TLS, on a new socket. The error has the reasons of all
    /// attempts.
    pub(super) async fn open<T, F>(&self, start: impl Fn(Box<dyn Socket>) -> F) -> Result<T, ConnectError>
    where
        F: Future<Output = Result<T, ConnectError>>,
    {
        let attempts = async {
            let mut reasons = Vec::new();
            for tls in &self.tls.attempts {
                // A TCP failure ends all attempts, because it does not depend on TLS.
                let tcp = tcp(self.bare_host(), self.port).await.map_err(ConnectError::new)?;
                let started = match self.secure(tcp, tls.clone()).await {
                    Ok(socket) => start(socket).await,
                    Err(error) => Err(ConnectError::new(error)),
                };
                match started {
                    Ok(connection) => return Ok(connection),
                    Err(reason) => reasons.push(reason),
                }
            }

            reasons.dedup();
            if reasons.len() > 1 {
                // The mode allows a connection without TLS, so the other attempt has the cause.
                reasons.retain(|reason| reason.message != NO_TLS);
            }
            let message = reasons.iter().map(|reason| reason.message.as_str()).collect::<Vec<_>>().join("; ");
            Err(ConnectError { message, code: reasons.into_iter().find_map(|reason| reason.code) })
        };

        let outcome = tokio::time::timeout(CONNECT_TIMEOUT, attempts).await;
        let timed_out = |_| Err(ConnectError::new(format!("no response within {CONNECT_TIMEOUT:?}")));
        outcome.unwrap_or_else(timed_out).map_err(|ConnectError { message, code }| ConnectError {
            message: format!("cannot connect to PostgreSQL at {}:{}: {message}", self.host, self.port),
            code,
        })
    }

    /// The host without the brackets of an IPv6 address.
    fn bare_host(&self) -> &str {
        self.host.trim_matches(['[', ']'])
    }

    /// Requests TLS and does the handshake. Without `tls`, it returns the plain socket.
    async fn secure(&self, mut tcp: TcpStream, tls: Option<Arc<ClientConfig>>) -> io::Result<Box<dyn Socket>> {
        let Some(config) = tls else { return Ok(Box::new(tcp)) };
        tcp.write_all(&SSL_REQUEST).await?;
        // The server responds with `S` if it supports TLS.
        if tcp.read_u8().await? != b'S' {
            return Err(io::Error::other(NO_TLS));
        }
        let name = ServerName::try_from(self.bare_host().to_owned()).map_err(io::Error::other)?;
        Ok(Box::new(TlsConnector::from(config).connect(name, tcp).await?))
    }
}

pub(crate) async fn tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let tcp = TcpStream::connect((host, port)).await?;
    tcp.set_nodelay(true)?;
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_INTERVAL).with_interval(KEEPALIVE_INTERVAL);
    SockRef::from(&tcp).set_tcp_keepalive(&keepalive)?;
    Ok(tcp)
}

/// The server's message with its SQLSTATE, or the driver's message with its cause.
pub fn describe(error: &tokio_postgres::Error) -> String {
    match (error.as_db_error(), error.source()) {
        // These details name the objects that depend on a column. Others can have the values of a row.
        // The codes are `feature_not_supported` and `dependent_objects_still_exist`.
        (Some(error), _) if let ("0A000" | "2BP01", Some(detail)) = (error.code().code(), error.detail()) => {
            sql_state::append(&format!("{}: {detail}", error.message()), error.code().code())
        }
        (Some(error), _) => sql_state::append(error.message(), error.code().code()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

/// A name as a quoted SQL identifier.
pub(crate) fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_tls_is_reported_only_if_the_mode_requires_it() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            while let Ok((mut socket, _)) = listener.accept().await {
                if socket.read_u64().await.is_ok() {
                    socket.write_u8(b'N').await.unwrap();
                }
            }
        });
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
        let tls = Some(Arc::new(builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth()));
        for (attempts, reason) in [(vec![tls.clone(), None], "wrong password"), (vec![tls], NO_TLS)] {
            let (host, user, database) = ("127.0.0.1".to_owned(), String::new(), String::new());
            let endpoint = Endpoint { host, port, user, password: None, database, tls: Tls { attempts } };
            let error =
                endpoint.open(|_| async { Err::<(), _>(ConnectError::new("wrong password")) }).await.unwrap_err();
            assert_eq!(error.message, format!("cannot connect to PostgreSQL at 127.0.0.1:{port}: {reason}"));
        }
    }
}
