//! Why an admin call failed, for the whole of it or for one of the things it was about.

use std::time::Duration;

use types::ErrorCode;

use crate::connection::RequestError;

/// An admin call, or its part about one thing, failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdminError {
    /// The request has no answer.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The cluster refused.
    #[error("{}", refusal(*code, message.as_deref()))]
    Refused {
        /// Kafka's code.
        code: ErrorCode,
        /// The server's words, where it gave some.
        message: Option<String>,
    },
    /// The time for the call is over. Whether it was carried out is not known.
    #[error("the request to {} timed out after {after:?}{}", call.replace('_', " "), last_failure(last.as_deref()))]
    TimedOut {
        /// The call.
        call: &'static str,
        /// The time it had.
        after: Duration,
        /// What the last attempt failed with.
        last: Option<Box<AdminError>>,
    },
    /// The answer says nothing about it.
    #[error("the request to {} returned no result for it", .0.replace('_', " "))]
    Unanswered(&'static str),
    /// Something was asked for that cannot be.
    #[error("{0}")]
    Invalid(String),
}

impl AdminError {
    /// Kafka's code, where there is one.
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

fn refusal(code: ErrorCode, message: Option<&str>) -> String {
    match message.filter(|message| *message != code.to_string()) {
        Some(message) => format!("{code}: {message}"),
        None => code.to_string(),
    }
}

fn last_failure(last: Option<&AdminError>) -> String {
    last.map(|last| format!(": {last}")).unwrap_or_default()
}
