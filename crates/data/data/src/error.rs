//! Errors of values, and of the connectors, converters and transforms that handle them.

/// The result of a plug-in's method.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// How the worker handles an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The same call may succeed later. The worker repeats it.
    Retriable,
    /// One record is invalid. `errors.tolerance` decides whether the task continues.
    Data,
    /// The task cannot continue. The worker restarts it with back-off, from the stored offsets.
    Failed,
    /// A restart cannot help, such as after a lost replication slot. The task stays failed until a user restarts it.
    Fatal,
}

/// An error with a message for the operator. The message must not contain secrets.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// How the worker handles the error.
    pub kind: ErrorKind,
    /// What happened, and the remedy.
    pub message: String,
}

impl Error {
    /// See [`ErrorKind::Retriable`].
    pub fn retriable(message: impl ToString) -> Error {
        Error { kind: ErrorKind::Retriable, message: message.to_string() }
    }

    /// See [`ErrorKind::Data`].
    pub fn data(message: impl ToString) -> Error {
        Error { kind: ErrorKind::Data, message: message.to_string() }
    }

    /// See [`ErrorKind::Failed`].
    pub fn failed(message: impl ToString) -> Error {
        Error { kind: ErrorKind::Failed, message: message.to_string() }
    }

    /// See [`ErrorKind::Fatal`].
    pub fn fatal(message: impl ToString) -> Error {
        Error { kind: ErrorKind::Fatal, message: message.to_string() }
    }

    /// The same error with `context` before its message.
    #[must_use]
    pub fn context(self, context: impl std::fmt::Display) -> Error {
        Error { kind: self.kind, message: format!("{context}: {}", self.message) }
    }
}
