//! Errors with Confluent's codes. The first three digits of a code are the HTTP status.

use std::fmt::Display;
use std::sync::Arc;

use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use http_server::HttpError;
use vltava_client::{AdminError, CommitError, ConnectFailure, ConsumerError, ErrorCode, RequestError, SendError};

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    Rejected = 40002,
    Unauthenticated = 40101,
    Forbidden = 40301,
    NotFound = 404,
    NoTopic = 40401,
    NoPartition = 40402,
    /// Also an unknown topic in API v3.
    NoInstance = 40403,
    WrongMethod = 405,
    WrongFormat = 40601,
    TooSlow = 408,
    Undecodable = 40801,
    NameTaken = 40902,
    IllegalState = 40903,
    LockEnded = 41001,
    TooLarge = 413,
    WrongMediaType = 415,
    Invalid = 422,
    NoKeySchema = 42201,
    NoValueSchema = 42202,
    InvalidConsumerConfig = 42204,
    InvalidSchema = 42205,
    InvalidPayload = 42206,
    SchemaUnavailable = 42207,
    InvalidBatch = 42208,
    AtLimit = 429,
    Failed = 50002,
    Retriable = 50003,
}

impl Code {
    #[cold]
    pub(crate) fn with(self, message: impl Display) -> Error {
        Error { code: self as u32, message: message.to_string().into() }
    }
}

/// Clones are cheap, because all records of a request can fail with one error.
#[derive(Clone, Debug)]
pub(crate) struct Error {
    pub(crate) code: u32,
    pub(crate) message: Arc<str>,
}

impl Error {
    pub(crate) fn is(&self, code: Code) -> bool {
        self.code == code as u32
    }
}

impl IntoResponse for Error {
    fn into_response(self) -> Response {
        let mut response = HttpError::new(self.code, &*self.message).into_response();
        if self.is(Code::AtLimit) {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
        }
        response
    }
}

impl From<HttpError> for Error {
    fn from(error: HttpError) -> Error {
        Error { code: error.code, message: error.message.into() }
    }
}

/// Invalid JSON.
impl From<data::Error> for Error {
    fn from(error: data::Error) -> Error {
        Code::BadRequest.with(error.message)
    }
}

impl From<vltava_client::ConfigError> for Error {
    fn from(error: vltava_client::ConfigError) -> Error {
        Code::Failed.with(format_args!("cannot create a Kafka client: {error}"))
    }
}

/// The proxy's code for an error code of Kafka.
fn of_code(code: ErrorCode) -> Code {
    match code {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => Code::Forbidden,
        ErrorCode::SaslAuthenticationFailed => Code::Unauthenticated,
        ErrorCode::UnknownTopicOrPartition => Code::NoTopic,
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => Code::TooLarge,
        ErrorCode::GroupIdNotFound => Code::NotFound,
        ErrorCode::UnknownServerError => Code::Failed,
        code if code.is_retriable() => Code::Retriable,
        _ => Code::Rejected,
    }
}

/// The proxy's code for a failed request to a broker.
fn of_request(error: &RequestError) -> Code {
    match error {
        RequestError::Connect(error) if matches!(error.reason, ConnectFailure::Authentication(_)) => {
            Code::Unauthenticated
        }
        error if error.is_retriable() => Code::Retriable,
        error => error.code().map_or(Code::Failed, of_code),
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Error {
        let code = match &error {
            AdminError::Request(cause) => of_request(cause),
            AdminError::Refused { code, .. } => of_code(*code),
            AdminError::Invalid(_) => Code::Rejected,
            AdminError::TimedOut { .. } | AdminError::Unanswered(_) => Code::Retriable,
        };
        code.with(error)
    }
}

impl From<CommitError> for Error {
    fn from(error: CommitError) -> Error {
        let code = match &error {
            CommitError::Fenced(_) | CommitError::Rebalancing => Code::IllegalState,
            CommitError::Request(cause) => of_request(cause),
            _ => error.code().map_or(Code::Failed, of_code),
        };
        code.with(error)
    }
}

impl From<ConsumerError> for Error {
    fn from(error: ConsumerError) -> Error {
        let code = match error {
            ConsumerError::Admin(cause) => return cause.into(),
            ConsumerError::Commit(cause) => return cause.into(),
            ConsumerError::Request(ref cause) => of_request(cause),
            ConsumerError::Group { .. } if error.is_group_authentication_failure() => Code::Unauthenticated,
            ConsumerError::WrongUse(_)
            | ConsumerError::NoOffset { .. }
            | ConsumerError::OffsetOutOfRange { .. }
            | ConsumerError::Truncated { .. } => Code::IllegalState,
            ConsumerError::Corrupt { .. } => Code::Undecodable,
            _ => error.code().map_or(Code::Failed, of_code),
        };
        code.with(error)
    }
}

impl From<&SendError> for Error {
    /// Converts the failure to produce one record. If the caller may retry a record that a broker may have stored, the
    /// message warns of a duplicate.
    fn from(error: &SendError) -> Error {
        let code = match error {
            SendError::Metadata { error, .. } | SendError::Request { error, .. } => of_request(error),
            // The producer's buffer is full, so the caller gets 429 and can retry.
            SendError::BufferFull(_) => Code::AtLimit,
            SendError::NoPartition(_) => Code::NoPartition,
            // The record is not at fault if its producer was closed, so the caller can send it again.
            SendError::Closed => Code::Retriable,
            _ => error.code().map_or(Code::Failed, of_code),
        };
        // With these errors the record may have reached a broker. A retriable `Refused` means that the producer's
        // retries are exhausted, and an error such as REQUEST_TIMED_OUT can follow the append.
        let was_sent = matches!(
            error,
            SendError::TimedOut { .. } | SendError::Request { .. } | SendError::Refused { .. } | SendError::Closed
        );
        match was_sent && code == Code::Retriable {
            true => code.with(format_args!(
                "{error}. The result is unknown: the record may be stored, so sending it again can duplicate it"
            )),
            false => code.with(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_says_that_a_retry_can_duplicate() {
        let partition = vltava_client::TopicPartition::new("t", 0);
        let error = Error::from(&SendError::TimedOut { partition, after: Default::default(), last: None });
        assert!(error.is(Code::Retriable) && error.message.contains("can duplicate"), "{error:?}");
    }
}
