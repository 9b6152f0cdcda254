//! Why the worker rejects a request, or does not start.

use axum::http::StatusCode;
use connect_api::ConfigError;
use http_server::HttpError;

/// A rejected request, with the status code of Apache's worker.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) message: String,
    /// The URL of the leader, if the request must go there.
    pub(crate) leader: Option<String>,
}

pub(crate) type ApiResult<T> = Result<T, ApiError>;

impl ApiError {
    pub(crate) fn new(status: StatusCode, message: impl ToString) -> ApiError {
        ApiError { status, message: message.to_string(), leader: None }
    }

    pub(crate) fn invalid(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::BAD_REQUEST, message)
    }

    pub(crate) fn forbidden(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::FORBIDDEN, message)
    }

    pub(crate) fn not_found(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::NOT_FOUND, message)
    }

    pub(crate) fn conflict(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::CONFLICT, message)
    }

    pub(crate) fn internal(message: impl ToString) -> ApiError {
        ApiError::new(StatusCode::INTERNAL_SERVER_ERROR, message)
    }

    pub(crate) fn unknown_connector(name: &str) -> ApiError {
        ApiError::not_found(format!("Connector {name} not found"))
    }

    /// Clients repeat a request whose 409 mentions a rebalance.
    pub(crate) fn rebalancing() -> ApiError {
        ApiError::conflict("Cannot complete request because of a conflicting operation (e.g. worker rebalance)")
    }
}

impl From<connect_api::Error> for ApiError {
    fn from(error: connect_api::Error) -> ApiError {
        ApiError::internal(error)
    }
}

impl From<HttpError> for ApiError {
    fn from(error: HttpError) -> ApiError {
        ApiError::new(error.status(), error.message)
    }
}

/// Why a worker does not start or cannot continue, or why it rejects a connector.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WorkerError {
    /// The worker's configuration is invalid. The message names the key.
    #[error("{0}")]
    Config(String),
    /// A listener cannot be opened.
    #[error("{0}; set `listeners` to a free address")]
    Listen(String),
    /// A connector was not created.
    #[error("{0}")]
    Connector(String),
    /// The worker has ended, for example because an internal topic is not compacted.
    #[error("{0}")]
    Failed(String),
}

impl WorkerError {
    /// One error with a line for each invalid key.
    pub(crate) fn of_keys(errors: Vec<ConfigError>) -> WorkerError {
        WorkerError::Config(errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    }

    pub(crate) fn config(error: impl ToString) -> WorkerError {
        WorkerError::Config(error.to_string())
    }
}
