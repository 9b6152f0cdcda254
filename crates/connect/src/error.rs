//! Why the worker rejects a request.

use axum::http::StatusCode;
use vltava_http::HttpError;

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
