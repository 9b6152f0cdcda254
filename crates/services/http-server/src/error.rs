//! Errors in the form that Connect and the Schema Registry share: `{"error_code": 404, "message": "…"}`.

use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};

use crate::json_response;

/// A failed request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct HttpError {
    /// The HTTP status, or a longer code whose first three digits are the status, such as 40401.
    pub code: u32,
    /// The cause and the remedy.
    pub message: String,
}

impl HttpError {
    /// An error with this `error_code`.
    pub fn new(code: u32, message: impl Into<String>) -> HttpError {
        HttpError { code, message: message.into() }
    }

    /// The HTTP status.
    pub fn status(&self) -> StatusCode {
        let mut code = self.code;
        while code > 999 {
            code /= 10;
        }
        StatusCode::from_u16(code as u16).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)
    }
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        let status = self.status();
        let mut response =
            json_response(status, &serde_json::json!({"error_code": self.code, "message": self.message}));
        if status == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static("Basic realm=\"vltava\", charset=\"UTF-8\"");
            response.headers_mut().insert(header::WWW_AUTHENTICATE, challenge);
        }
        response
    }
}
