//! The error codes of the REST API. The HTTP status is a code's first three digits.

use http_server::HttpError;

pub(crate) type Result<T> = std::result::Result<T, HttpError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    BadRequest = 400,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    NoSubjectConfig = 40408,
    NoSubjectMode = 40409,
    /// The topic has several schemas with the id.
    AmbiguousId = 409,
    Incompatible = 40901,
    /// Only between registries: the receiver of a forwarded write is not the writer.
    NotTheWriter = 421,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    IdDoesNotMatch = 42207,
    InvalidSubject = 42208,
    TooLarge = 42209,
    InvalidRuleSet = 42210,
    ContextNotEmpty = 42211,
    Internal = 500,
    StoreFailed = 50001,
    TimedOut = 50002,
    ForwardingFailed = 50003,
    NoWriter = 50004,
}

impl Code {
    pub(crate) fn with(self, message: impl Into<String>) -> HttpError {
        HttpError::new(self as u32, message)
    }
}

// Clients match the texts of these three errors, so they are Confluent's.

pub(crate) fn subject_not_found(subject: &str) -> HttpError {
    Code::SubjectNotFound.with(format!("Subject '{subject}' not found."))
}

pub(crate) fn version_not_found(version: i32) -> HttpError {
    Code::VersionNotFound.with(format!("Version {version} not found."))
}

pub(crate) fn schema_not_found() -> HttpError {
    Code::SchemaNotFound.with("Schema not found")
}
