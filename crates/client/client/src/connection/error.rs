//! Connection and request errors. Their messages name the peer, the cause and the remedy.

use std::fmt;
use std::time::Duration;

use types::ErrorCode;
use wire::ApiKey;

/// The start of the message for [`ConnectFailure::Authentication`].
const AUTHENTICATION_PREFIX: &str = "authentication with ";

/// A connection attempt failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectError {
    /// The address, `host:port`.
    pub address: String,
    /// The cause.
    pub reason: ConnectFailure,
}

/// The cause of a failed connection attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectFailure {
    /// The host name could not be resolved.
    UnknownHost(String),
    /// The TCP connection was refused: no process listens on the port.
    Refused,
    /// The server is unreachable for another reason, such as an operating system error.
    Unreachable(String),
    /// The TCP connection was not established within this time.
    ConnectTimeout(Duration),
    /// The server accepted the connection, but did not respond to the TLS handshake, ApiVersions or SASL within this
    /// time.
    Silent(Duration),
    /// The server closed the connection instead of responding to the first request.
    ClosedAtOnce,
    /// The connection was closed during the TLS handshake, as a listener without TLS does.
    ClosedInTlsHandshake,
    /// The listener expects TLS, but the client does not use it.
    Tls,
    /// The client uses TLS, but the listener does not.
    NoTls,
    /// The TLS handshake failed, for example because one side does not trust the other's certificate.
    TlsHandshake(String),
    /// SASL authentication failed: the server rejected the credentials or the mechanism, or could not prove its
    /// identity.
    Authentication(String),
    /// The identity provider, the KDC or AWS has supplied no usable credentials. A retry may succeed.
    NoToken(String),
    /// The security configuration, or a file that it names, is invalid.
    Configuration(String),
    /// The peer does not use the Kafka protocol. The string shows the first bytes that it sent.
    NotKafka(String),
    /// The address is a controller listener, but a broker listener is required.
    ControllerPort,
    /// The address is a broker listener, but a controller listener is required.
    BrokerPort,
    /// The server rejected ApiVersions or SaslHandshake with this error code.
    Handshake(ErrorCode),
}

impl ConnectFailure {
    /// Returns true if a retry will not help, because the address, the security settings or the credentials are wrong.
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

impl ConnectError {
    /// Whether `message` is that of an error with [`ConnectFailure::Authentication`].
    pub(crate) fn is_authentication_message(message: &str) -> bool {
        message.starts_with(AUTHENTICATION_PREFIX)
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
                write!(f, "{AUTHENTICATION_PREFIX}{address} failed: {}", without_preamble(reason))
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

/// Rounds a duration for display: to milliseconds if it is below one second, and otherwise to tenths of a second.
pub(super) fn rounded(duration: &Duration) -> Duration {
    let step = if duration.as_secs() == 0 { 1 } else { 100 };
    let millis = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    // Adding half a step makes the integer division round to the nearest step.
    Duration::from_millis(millis.saturating_add(step / 2) / step * step)
}

/// A request failed without a usable response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// The client could not connect.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection closed before the response arrived. The server may have executed the request.
    #[error("{api} to {peer}: the connection closed before the response arrived ({reason})")]
    Disconnected {
        /// The request's API.
        api: ApiKey,
        /// The server that the request was for.
        peer: String,
        /// Why the connection closed.
        reason: String,
    },
    /// No response arrived in time. The server may have executed the request.
    #[error("{api} to {peer} timed out after {:?}", rounded(after))]
    TimedOut {
        /// The request's API.
        api: ApiKey,
        /// The server that the request was for.
        peer: String,
        /// How long the client waited.
        after: Duration,
    },
    /// The client and the server have no version of this API in common.
    #[error("{peer} does not support {api} in any version that this client supports ({served}): use a newer server")]
    Unsupported {
        /// The request's API.
        api: ApiKey,
        /// The server that the request was for.
        peer: String,
        /// A description of the versions that the server supports.
        served: String,
    },
    /// The request cannot be encoded in the version that the server supports.
    #[error("{api} cannot be sent to {peer}: {reason}")]
    Inexpressible {
        /// The request's API.
        api: ApiKey,
        /// The server that the request was for.
        peer: String,
        /// The encoding error.
        reason: String,
    },
    /// The response cannot be decoded, or violates the protocol.
    #[error("cannot decode the {api} response from {peer}: {reason}")]
    Malformed {
        /// The request's API.
        api: ApiKey,
        /// The server that sent the response.
        peer: String,
        /// What is wrong with the response.
        reason: String,
    },
    /// The node with this id is not in the cluster metadata.
    #[error("node {0} is not in the cluster metadata: check that it is running")]
    UnknownNode(i32),
    /// The metadata request failed with this error code.
    #[error("the metadata request failed with {0}")]
    Metadata(ErrorCode),
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl RequestError {
    /// True if the server closed an unauthenticated connection on its first request after ApiVersions.
    pub(crate) fn suggests_sasl(&self) -> bool {
        // The connection's task appends this hint to the reason in exactly that case.
        matches!(self, RequestError::Disconnected { reason, .. } if reason.ends_with(super::task::SASL_HINT))
    }

    pub(crate) fn is_authentication_failure(&self) -> bool {
        matches!(self, RequestError::Connect(ConnectError { reason: ConnectFailure::Authentication(_), .. }))
    }

    /// Returns true if a retry of the same request may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            RequestError::Connect(error) => !error.reason.is_final(),
            RequestError::Disconnected { .. } | RequestError::TimedOut { .. } | RequestError::UnknownNode(_) => true,
            RequestError::Metadata(code) => code.is_retriable(),
            _ => false,
        }
    }

    /// Returns the corresponding Kafka error code, if there is one.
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
