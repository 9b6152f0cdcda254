//! Why there is no connection, and why a request has no answer: what happened, with whom, and what to do about it.

use std::fmt;
use std::time::Duration;

use types::ErrorCode;
use wire::ApiKey;

/// No connection could be made to an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectError {
    /// The address, `host:port`.
    pub address: String,
    /// What went wrong.
    pub reason: ConnectFailure,
}

/// What went wrong while connecting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectFailure {
    /// The host's name has no address.
    UnknownHost(String),
    /// Nobody listens there.
    Refused,
    /// The system says why it cannot be reached.
    Unreachable(String),
    /// No connection within this time.
    ConnectTimeout(Duration),
    /// A connection, but no answer to the first request within this time.
    Silent(Duration),
    /// The connection was closed instead of an answer to the first request.
    ClosedAtOnce,
    /// The connection was closed during the TLS handshake, as a listener without TLS does.
    ClosedInTlsHandshake,
    /// The port expects TLS.
    Tls,
    /// The port does not speak TLS.
    NoTls,
    /// The TLS handshake failed: one side does not believe the other.
    TlsHandshake(String),
    /// The server did not accept who this is, or could not show who it is.
    Authentication(String),
    /// The identity provider, the KDC or AWS has supplied no usable credentials. A retry may succeed.
    NoToken(String),
    /// Keys or files of the configuration do not fit.
    Configuration(String),
    /// What answers does not speak Kafka; the bytes it sent, as text.
    NotKafka(String),
    /// A controller's port where a broker's is needed.
    ControllerPort,
    /// A broker's port where a controller's is needed.
    BrokerPort,
    /// The server refused the first request with this code.
    Handshake(ErrorCode),
}

impl ConnectFailure {
    /// Will trying again not help, because the address is that of something else?
    pub fn is_final(&self) -> bool {
        use ConnectFailure::*;
        matches!(
            self,
            Tls | NoTls
                | TlsHandshake(_)
                | Authentication(_)
                | Configuration(_)
                | NotKafka(_)
                | ControllerPort
                | BrokerPort
                | Handshake(_)
        )
    }
}

impl fmt::Display for ConnectError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let address = &self.address;
        match &self.reason {
            ConnectFailure::UnknownHost(reason) => {
                write!(f, "cannot resolve the host of {address} ({reason}): check the host name")
            }
            ConnectFailure::Refused => {
                write!(
                    f,
                    "connection refused by {address}: check that the broker is running and that the port is correct"
                )
            }
            ConnectFailure::Unreachable(reason) => write!(f, "{address} cannot be reached: {reason}"),
            ConnectFailure::ConnectTimeout(after) => {
                write!(f, "connecting to {address} timed out after {:?}: check for a firewall", rounded(after))
            }
            ConnectFailure::Silent(after) => write!(
                f,
                "{address} accepted the connection but did not respond within {after:?}: it may be overloaded, expect \
                 TLS, or not be Kafka"
            ),
            ConnectFailure::ClosedAtOnce => write!(
                f,
                "{address} closed the connection on the first request: it may expect TLS or SASL, have too many connections, or not be Kafka"
            ),
            ConnectFailure::ClosedInTlsHandshake => write!(
                f,
                "{address} closed the connection during the TLS handshake: the listener may not use TLS; set \
                 `security.protocol` to PLAINTEXT or SASL_PLAINTEXT, or use the port of a TLS listener"
            ),
            ConnectFailure::Tls => {
                write!(
                    f,
                    "{address} expects TLS: set `security.protocol` to SSL or SASL_SSL, or use the port of another listener"
                )
            }
            ConnectFailure::NoTls => write!(
                f,
                "{address} does not use TLS: check `security.protocol`, and that the port belongs to a TLS listener"
            ),
            ConnectFailure::TlsHandshake(reason) => write!(f, "the TLS handshake with {address} failed: {reason}"),
            ConnectFailure::Authentication(reason) => {
                write!(f, "authentication with {address} failed: {}", without_preamble(reason))
            }
            ConnectFailure::NoToken(reason) => write!(f, "cannot authenticate with {address}: {reason}"),
            ConnectFailure::Configuration(reason) => f.write_str(reason),
            ConnectFailure::NotKafka(seen) => {
                write!(f, "{address} does not use the Kafka protocol (it sent {seen}): check the port")
            }
            ConnectFailure::ControllerPort => write!(
                f,
                "{address} is a controller listener: use a broker's port, or `bootstrap.controllers` for requests \
                 that controllers support"
            ),
            ConnectFailure::BrokerPort => {
                write!(f, "{address} is a broker listener: use `bootstrap.servers` for it, or use a controller's port")
            }
            ConnectFailure::Handshake(code) => write!(f, "{address} rejected the first request with {code}"),
        }
    }
}

impl std::error::Error for ConnectError {}

/// A broker's reason without its leading "Authentication failed".
fn without_preamble(reason: &str) -> &str {
    let preambles = [
        "Authentication failed: ",
        "Authentication failed during authentication due to ",
        "Authentication failed due to ",
    ];
    preambles.into_iter().find_map(|preamble| reason.strip_prefix(preamble)).unwrap_or(reason)
}

/// A duration for a message: whole milliseconds below a second, and tenths of a second above.
pub(super) fn rounded(duration: &Duration) -> Duration {
    let step = if duration.as_secs() == 0 { 1 } else { 100 };
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Duration::from_millis(millis.saturating_add(step / 2) / step * step)
}

/// A request that has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// There is no connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection ended before the answer came; whether the request was carried out is not known.
    #[error("{api} to {peer}: the connection closed before the response arrived ({reason})")]
    Disconnected {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// Why the connection ended.
        reason: String,
    },
    /// No answer in time; whether the request was carried out is not known.
    #[error("{api} to {peer} timed out after {:?}", rounded(after))]
    TimedOut {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// How long it was waited for.
        after: Duration,
    },
    /// The server has no version of the request that this client has.
    #[error("{peer} does not support {api} in any version that this client supports ({served}): use a newer server")]
    Unsupported {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// What the server has.
        served: String,
    },
    /// The request cannot be said in the version that the server has.
    #[error("{api} cannot be sent to {peer}: {reason}")]
    Inexpressible {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// What does not fit.
        reason: String,
    },
    /// The answer is not what the protocol says.
    #[error("cannot decode the {api} response from {peer}: {reason}")]
    Malformed {
        /// The request.
        api: ApiKey,
        /// Who answered.
        peer: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster's metadata names no such node.
    #[error("node {0} is not in the cluster metadata: check that it is running")]
    UnknownNode(i32),
    /// Metadata was refused with this code.
    #[error("the metadata request failed with {0}")]
    Metadata(ErrorCode),
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl RequestError {
    /// True if the server closed an unauthenticated connection on its first request after ApiVersions.
    pub(crate) fn suggests_sasl(&self) -> bool {
        matches!(self, RequestError::Disconnected { reason, .. } if reason.ends_with(super::task::EXPECTS_LOGIN))
    }

    pub(crate) fn is_rejected_login(&self) -> bool {
        matches!(self, RequestError::Connect(ConnectError { reason: ConnectFailure::Authentication(_), .. }))
    }

    /// May the same request succeed later without anybody changing it?
    pub fn is_retriable(&self) -> bool {
        match self {
            RequestError::Connect(error) => !error.reason.is_final(),
            RequestError::Disconnected { .. } | RequestError::TimedOut { .. } | RequestError::UnknownNode(_) => true,
            RequestError::Metadata(code) => code.is_retriable(),
            _ => false,
        }
    }

    /// Kafka's code for it, where there is one.
    pub fn code(&self) -> Option<ErrorCode> {
        Some(match self {
            RequestError::Disconnected { .. } => ErrorCode::NetworkException,
            RequestError::TimedOut { .. } => ErrorCode::RequestTimedOut,
            RequestError::Unsupported { .. } | RequestError::Inexpressible { .. } => ErrorCode::UnsupportedVersion,
            RequestError::Metadata(code) => *code,
            _ => return None,
        })
    }
}
