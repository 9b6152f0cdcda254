//! The errors of codecs and of the registry's client.

use std::fmt;

use crate::schema::SchemaError;
use crate::wire::SchemaId;

/// Why a record could not be decoded or encoded, or why a request to the registry failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The record has neither the wire format's prefix nor a schema id header.
    #[error("the record is not in the Schema Registry's wire format: {0}")]
    NotFramed(&'static str),
    /// The registry has no schema with the record's id.
    #[error("the Schema Registry has no schema with {0}")]
    UnknownSchema(SchemaId),
    /// The payload is not an encoding of its schema, or does not fit the type that it is decoded into.
    #[error("cannot decode the payload: {0}")]
    CorruptPayload(DataError),
    /// The value to encode does not match the schema.
    #[error("the value does not match the schema: {0}")]
    InvalidValue(DataError),
    /// A schema cannot be parsed or used.
    #[error("invalid schema: {0}")]
    InvalidSchema(#[from] SchemaError),
    /// The registry rejected the request.
    #[error("the Schema Registry returned error {code}: {message}")]
    Registry {
        /// The HTTP status.
        status: u16,
        /// The registry's `error_code`, such as 40401. The HTTP status if the response has none.
        code: u32,
        /// The registry's message.
        message: String,
    },
    /// No URL gave a usable response.
    #[error("cannot reach the Schema Registry: {0}")]
    Unavailable(String),
    /// The options or arguments are invalid.
    #[error("{0}")]
    Config(String),
}

impl Error {
    /// Whether the same call may succeed later. The record itself is then not at fault.
    pub fn is_retriable(&self) -> bool {
        // The statuses are a request timeout, too many requests, and any server error.
        matches!(self, Self::Unavailable(_) | Self::Registry { status: 408 | 429 | 500.., .. })
    }
}

/// A mismatch between data and its schema. `Display` gives the path of the field and the reason.
/// The pair is the path and the reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataError(Box<(String, String)>);

impl DataError {
    /// An error without a path.
    #[cold]
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(Box::new((String::new(), reason.to_string())))
    }

    /// Puts a field's name, or an index in brackets, in front of the path.
    #[cold]
    pub fn within(mut self, segment: &str) -> Self {
        let path = &mut self.0.0;
        *path = format!("{segment}{}{path}", if path.is_empty() || path.starts_with('[') { "" } else { "." });
        self
    }
}

impl fmt::Display for DataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, reason) = &*self.0;
        if path.is_empty() { f.write_str(reason) } else { write!(f, "at {path}: {reason}") }
    }
}

impl std::error::Error for DataError {}

impl serde::de::Error for DataError {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self::new(reason)
    }
}

impl serde::ser::Error for DataError {
    fn custom<T: fmt::Display>(reason: T) -> Self {
        Self::new(reason)
    }
}
