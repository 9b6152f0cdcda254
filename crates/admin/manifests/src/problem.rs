//! An error about a document or an object, with the file and the line that it comes from.

use std::fmt;

use types::ErrorCode;

/// A position in the input. The default is no position, as for a resource from the Kubernetes API.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Origin {
    /// The file's name.
    pub file: String,
    /// The line, counted from 1, or 0.
    pub line: usize,
}

/// Why a document is invalid, or why an object cannot be read or changed.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Problem {
    /// Where the cause is.
    pub origin: Origin,
    /// The cause and the remedy.
    pub message: String,
    /// Kafka's error code, if a broker returned one.
    pub code: Option<ErrorCode>,
    /// The cluster seems to have changed since the snapshot, so a new plan may succeed.
    pub is_stale: bool,
    /// A Connect worker responded with 401: the request had no valid credentials.
    pub is_unauthenticated: bool,
    /// The `reason` in a resource's status, if there is a more exact one than an error of Kafka.
    pub reason: Option<&'static str>,
}

impl Problem {
    /// A problem without a position.
    pub fn new(message: impl Into<String>) -> Problem {
        Problem { message: message.into(), ..Problem::default() }
    }

    pub(crate) fn at_line(line: usize, message: String) -> Problem {
        Problem { origin: Origin { file: String::new(), line }, message, ..Problem::default() }
    }

    /// Puts the failed operation before the message.
    pub(crate) fn during(mut self, operation: &str) -> Problem {
        self.message = format!("{operation}: {}", self.message);
        self
    }

    /// Whether the caller lacks a permission.
    pub fn is_denial(&self) -> bool {
        matches!(self.code, Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed))
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            0 => f.write_str(&self.file),
            line => write!(f, "{}:{line}", self.file),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.origin.file.is_empty() {
            write!(f, "{}: ", self.origin)?;
        }
        f.write_str(&self.message)
    }
}

impl std::error::Error for Problem {}
