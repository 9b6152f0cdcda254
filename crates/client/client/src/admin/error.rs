//! The error type of admin calls.

use std::time::Duration;

use types::ErrorCode;

use crate::connection::RequestError;

/// The error of a whole admin call, or of one of its topics, partitions or other keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The request could not be sent, or got no valid response.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The request was rejected with a Kafka error code.
    #[error("{}", error_text(*code, message.as_deref()))]
    Refused {
        /// The error code.
        code: ErrorCode,
        /// The broker's error message, if it sent one.
        message: Option<String>,
    },
    /// The call timed out or used up its retries. The cluster may or may not have applied the change.
    #[error("the request to {} timed out after {after:?}{}", call.replace('_', " "), last_failure(last.as_deref()))]
    TimedOut {
        /// The name of the call.
        call: &'static str,
        /// The timeout of the call.
        after: Duration,
        /// The error of the last attempt.
        last: Option<Box<AdminError>>,
    },
    /// The response has no result for this key. The field is the name of the call.
    #[error("the request to {} returned no result for it", .0.replace('_', " "))]
    Unanswered(&'static str),
    /// An argument is invalid, or the returned data cannot be used. The field is the reason.
    #[error("{0}")]
    Invalid(String),
}

impl AdminError {
    /// Returns the Kafka error code, if the error has one. A timeout is REQUEST_TIMED_OUT.
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            AdminError::Request(error) => error.code(),
            AdminError::Refused { code, .. } => Some(*code),
            AdminError::TimedOut { .. } => Some(ErrorCode::RequestTimedOut),
            AdminError::Unanswered(_) | AdminError::Invalid(_) => None,
        }
    }

    pub(super) fn refused(code: ErrorCode) -> AdminError {
        AdminError::Refused { code, message: None }
    }
}

/// The error's name, followed by the broker's message unless that only repeats the name.
fn error_text(code: ErrorCode, message: Option<&str>) -> String {
    match message.filter(|message| *message != code.to_string()) {
        Some(message) => format!("{code}: {message}"),
        None => code.to_string(),
    }
}

fn last_failure(last: Option<&AdminError>) -> String {
    last.map(|last| format!(": {last}")).unwrap_or_default()
}
