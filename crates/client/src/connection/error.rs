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
    /// The port expects TLS.
    Tls,
    /// The port does not speak TLS.
    NoTls,
    /// The TLS handshake failed: one side does not believe the other.
    TlsHandshake(String),
    /// The server did not accept who this is, or could not show who it is.
    Authentication(String),
    /// The identity provider has given no token to log in with.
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
                write!(f, "the host of {address} has no address ({reason}): check the name")
            }
            ConnectFailure::Refused => {
                write!(f, "nothing listens at {address}: is the broker running, and is the port right?")
            }
            ConnectFailure::Unreachable(reason) => write!(f, "{address} cannot be reached: {reason}"),
            ConnectFailure::ConnectTimeout(after) => {
                write!(f, "{address} did not take the connection within {after:?}: is a firewall in between?")
            }
            ConnectFailure::Silent(after) => write!(
                f,
                "{address} took the connection and said nothing for {after:?}: it may be overloaded, expect TLS, or not be Kafka"
            ),
            ConnectFailure::ClosedAtOnce => write!(
                f,
                "{address} closed the connection on the first request: it may expect TLS or SASL, have too many connections, or not be Kafka"
            ),
            ConnectFailure::Tls => {
                write!(
                    f,
                    "{address} expects TLS: set `security.protocol` to SSL or SASL_SSL, or use the port of another listener"
                )
            }
            ConnectFailure::NoTls => write!(
                f,
                "{address} does not speak TLS: is `security.protocol` right, and is the port that of a listener with TLS?"
            ),
            ConnectFailure::TlsHandshake(reason) => write!(f, "the TLS handshake with {address} failed: {reason}"),
            ConnectFailure::Authentication(reason) => write!(f, "the authentication at {address} failed: {reason}"),
            ConnectFailure::NoToken(reason) => write!(f, "cannot log in at {address}: {reason}"),
            ConnectFailure::Configuration(reason) => f.write_str(reason),
            ConnectFailure::NotKafka(seen) => {
                write!(f, "{address} does not speak Kafka (it sent {seen}): is the port right?")
            }
            ConnectFailure::ControllerPort => write!(
                f,
                "{address} is a controller's port: use a broker's, or `bootstrap.controllers` for what controllers answer"
            ),
            ConnectFailure::BrokerPort => {
                write!(f, "{address} is a broker's port: use `bootstrap.servers` for it, or a controller's port")
            }
            ConnectFailure::Handshake(code) => write!(f, "{address} refused the first request with {code}"),
        }
    }
}

impl std::error::Error for ConnectError {}

/// A request that has no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// There is no connection.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The connection ended before the answer came; whether the request was carried out is not known.
    #[error("{api} to {peer}: the connection ended before the answer ({reason})")]
    Disconnected {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// Why the connection ended.
        reason: String,
    },
    /// No answer in time; whether the request was carried out is not known.
    #[error("{api} to {peer} was not answered within {after:?}")]
    TimedOut {
        /// The request.
        api: ApiKey,
        /// Whom it was for.
        peer: String,
        /// How long it was waited for.
        after: Duration,
    },
    /// The server has no version of the request that this client has.
    #[error("{peer} does not serve {api} in a version that this client speaks ({served}): use a newer server")]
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
    #[error("the answer of {peer} to {api} cannot be read: {reason}")]
    Malformed {
        /// The request.
        api: ApiKey,
        /// Who answered.
        peer: String,
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster's metadata names no such node.
    #[error("node {0} is not in the cluster's metadata: is it running?")]
    UnknownNode(i32),
    /// Metadata was refused with this code.
    #[error("the cluster's metadata was refused with {0}")]
    Metadata(ErrorCode),
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
}

impl RequestError {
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
