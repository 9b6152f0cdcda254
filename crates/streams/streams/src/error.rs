//! Errors of topologies and tasks, and the handler that decides what happens to a record that fails.

use std::fmt;
use std::sync::Arc;

use crate::codec::CodecError;

/// Any error of user code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The result of passing a record through operators. An error stops the task.
pub(crate) type Flow<T = ()> = Result<T, TaskError>;

/// The mistakes in a topology that the compiler cannot find, each with its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid topology: {}", .0.join("; "))]
pub struct TopologyError(pub(crate) Vec<String>);

/// Why a task stopped. A task that has stopped commits nothing more.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// A record failed, and the error handler did not skip it.
    #[error(transparent)]
    Record(Box<Failure>),
    /// A state store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// A codec failed on the content of a state store or on a key.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The topology is invalid.
    #[error(transparent)]
    Topology(#[from] TopologyError),
    /// The task was used after an error.
    #[error("the task has stopped after an earlier error")]
    Stopped,
}

/// Why a state store cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum StoreError {
    /// The storage engine failed.
    #[error("state store I/O failed: {0}")]
    Backend(BoxError),
    /// The named store holds an entry that does not have the store's format.
    #[error("store {0} has a corrupt entry; check that its changelog belongs to this kind of operator")]
    Corrupt(Box<str>),
    /// A processor used a store that is not connected to it.
    #[error("a processor used a store that is not connected to it; list the store in the call of `process`")]
    NotConnected,
    /// The named suppression buffer is over its limit.
    #[error("suppression buffer {0} is full; raise its limit or let it emit early")]
    Full(Box<str>),
}

/// The step at which a record failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FailureKind {
    /// The key or the value cannot be decoded, or the timestamp is invalid.
    Decode,
    /// User code returned an error.
    Process,
    /// A result cannot be encoded, is too large for its topic, or has a null key for a compacted topic.
    Encode,
    /// User code panicked. The task always stops, and the handler is not called.
    Panic,
}

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

/// A record that failed, with its position in the input.
#[derive(Debug)]
#[non_exhaustive]
pub struct Failure {
    /// The step that failed.
    pub kind: FailureKind,
    /// The topic of the input record, or `None` in a punctuation: a scheduled callback, which has no input record.
    pub topic: Option<String>,
    /// The partition of the input record.
    pub partition: i32,
    /// The offset of the input record, or -1 in a punctuation.
    pub offset: i64,
    /// The part of the input record that cannot be decoded.
    pub part: Option<RecordPart>,
    /// The cause.
    pub error: BoxError,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let step = match self.kind {
            FailureKind::Decode if self.part == Some(RecordPart::Key) => "cannot decode the key of",
            FailureKind::Decode if self.part == Some(RecordPart::Value) => "cannot decode the value of",
            FailureKind::Decode => "cannot decode",
            FailureKind::Process => "cannot process",
            FailureKind::Encode => "cannot encode a result of",
            FailureKind::Panic => "panic while processing",
        };
        let Failure { partition, offset, error, .. } = self;
        match &self.topic {
            Some(topic) => {
                write!(f, "{step} the record at topic {topic}, partition {partition}, offset {offset}: {error}")
            }
            None => write!(f, "{step} a punctuation of partition {partition}: {error}"),
        }
    }
}

impl std::error::Error for Failure {}

/// What happens to a record that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorAction {
    /// Stop the application without committing the record.
    Stop,
    /// Log the failure and continue.
    Skip,
    /// Write the input record to this topic with Kafka Streams' `__streams.errors.*` headers, and continue.
    ///
    /// If a cache, a buffer or an asynchronous call delayed the failed result, the input's bytes are gone. The dead
    /// letter then has a null key and value, and its headers give the position of the input. A value that is too large
    /// for the dead letter topic is also replaced with null.
    DeadLetter(String),
}

/// Decides what happens to records that fail. The default stops the application.
#[derive(Clone)]
pub struct ErrorHandler(Arc<dyn Fn(&Failure) -> ErrorAction + Send + Sync>);

impl ErrorHandler {
    /// Calls `decide` for each failure.
    pub fn new(decide: impl Fn(&Failure) -> ErrorAction + Send + Sync + 'static) -> ErrorHandler {
        ErrorHandler(Arc::new(decide))
    }

    /// Logs and skips every record that fails.
    pub fn skip() -> ErrorHandler {
        ErrorHandler::new(|_| ErrorAction::Skip)
    }

    /// Writes every record that fails to `topic`.
    pub fn dead_letter(topic: impl Into<String>) -> ErrorHandler {
        let topic = topic.into();
        ErrorHandler::new(move |_| ErrorAction::DeadLetter(topic.clone()))
    }

    pub(crate) fn decide(&self, failure: &Failure) -> ErrorAction {
        (self.0)(failure)
    }
}

impl Default for ErrorHandler {
    fn default() -> ErrorHandler {
        ErrorHandler::new(|_| ErrorAction::Stop)
    }
}

impl fmt::Debug for ErrorHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ErrorHandler")
    }
}
