//! Why a page cannot be shown.

use axum::http::StatusCode;
use axum::response::Response;
use http_server::HttpError;
use vltava_client::{AdminError, ConnectError, ConnectFailure, ErrorCode, RequestError};

/// What a handler returns. The router renders an error as a page or as JSON.
pub(crate) type Outcome = Result<Response, Error>;

/// A failed request. The status 401 ends the session.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    pub(crate) status: StatusCode,
    /// The cause and the remedy.
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(status: StatusCode, message: impl Into<String>) -> Error {
        Error { status, message: message.into() }
    }

    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl Into<String>) -> Error {
        Error::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl Into<String>) -> Error {
        Error::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn unavailable(message: impl Into<String>) -> Error {
        Error::new(StatusCode::SERVICE_UNAVAILABLE, message)
    }

    /// An error of the cluster, with the status that fits Kafka's code.
    /// A retriable error, or one without a code, counts as a temporary outage.
    pub(crate) fn of_kafka(code: Option<ErrorCode>, message: impl Into<String>) -> Error {
        use ErrorCode::*;
        let status = match code {
            Some(
                TopicAuthorizationFailed
                | GroupAuthorizationFailed
                | ClusterAuthorizationFailed
                | TransactionalIdAuthorizationFailed,
            ) => StatusCode::FORBIDDEN,
            Some(UnknownTopicOrPartition | UnknownTopicId | GroupIdNotFound | ResourceNotFound) => {
                StatusCode::NOT_FOUND
            }
            Some(code) if !code.is_retriable() => StatusCode::BAD_REQUEST,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Error::new(status, message)
    }

    /// An error of Connect or the registry. Their 401 becomes 403, because it does not mean that the cluster has
    /// rejected the session.
    pub(crate) fn of_service(status: u16, message: impl Into<String>) -> Error {
        let status = match status {
            401 => StatusCode::FORBIDDEN,
            400..500 => StatusCode::from_u16(status).unwrap_or(StatusCode::BAD_REQUEST),
            _ => StatusCode::BAD_GATEWAY,
        };
        Error::new(status, message)
    }

    /// Whether the message names one of Kafka's authorization errors. The errors of queries, Connect and the registry
    /// have the code only as text.
    pub(crate) fn is_acl_denial(&self) -> bool {
        let codes = [
            ErrorCode::TopicAuthorizationFailed,
            ErrorCode::GroupAuthorizationFailed,
            ErrorCode::ClusterAuthorizationFailed,
            ErrorCode::TransactionalIdAuthorizationFailed,
            ErrorCode::DelegationTokenAuthorizationFailed,
        ];
        codes.iter().any(|code| self.message.contains(code.name()))
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        match &error {
            AdminError::Request(RequestError::Connect(ConnectError {
                reason: ConnectFailure::Authentication(_),
                ..
            })) => Error::new(StatusCode::UNAUTHORIZED, error.to_string()),
            AdminError::Invalid(message) => Error::invalid(message),
            _ => Error::of_kafka(error.code(), error.to_string()),
        }
    }
}

impl From<formats::Error> for Error {
    fn from(error: formats::Error) -> Error {
        match &error {
            formats::Error::Registry { status, .. } => Error::of_service(*status, error.to_string()),
            formats::Error::Unavailable(_) => Error::unavailable(error.to_string()),
            _ => Error::invalid(error.to_string()),
        }
    }
}

impl From<vltava_client::ConfigError> for Error {
    fn from(error: vltava_client::ConfigError) -> Error {
        Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("The console's Kafka client is misconfigured: {error}"))
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Error {
        Error::new(error.status(), error.message)
    }
}

impl From<askama::Error> for Error {
    fn from(error: askama::Error) -> Error {
        Error::new(StatusCode::INTERNAL_SERVER_ERROR, format!("The page cannot be rendered: {error}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_authorization_errors_of_kafka_are_acl_denials() {
        let denied = Error::from(AdminError::Refused { code: ErrorCode::TopicAuthorizationFailed, message: None });
        assert!(denied.is_acl_denial());
        assert!(Error::of_service(403, format!("cannot read the topic: {denied}")).is_acl_denial());
        assert!(!Error::forbidden("This console is read-only.").is_acl_denial());
    }
}
