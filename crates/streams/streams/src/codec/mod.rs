//! Codecs convert keys and values to and from bytes (Java's serdes).
//!
//! An operator takes codecs wherever it reads or writes a topic or a store. The codecs for strings, numbers, bytes and
//! windowed keys write the same bytes as Java's.
//!
//! A null key or value is an error unless the codec accepts it. [`Opt`] reads null as `None`, and [`Ignore`] accepts
//! anything. Tables need neither: they drop null keys and treat null values as deletions.

mod basic;
mod bound;
mod long_numbers;
#[cfg(feature = "registry")]
mod registered;
mod round_trip;
mod windowed;

use std::pin::Pin;
use std::sync::Arc;

pub use basic::{Bool, Empty, F32, F64, I16, I32, I64, Ignore, Json, Opt, Raw, Str};
pub(crate) use bound::{Serde, SharedCodec};
pub use long_numbers::is_printed_float;
#[cfg(feature = "registry")]
pub use registered::Registered;
pub use windowed::{SessionWindowed, TimeWindowed};
pub(crate) use windowed::{WindowStoreKey, put_session_suffix, put_window_suffix};

use crate::BoxError;

/// The number of bytes of a key that an error shows.
const MAX_SHOWN_KEY_BYTES: usize = 200;

/// Converts values of type `T` to and from bytes. All tasks share one instance, which may hold state behind a lock.
///
/// Equal keys must have equal bytes. Equal values need not.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not a codec for `{T}`",
    label = "expected a codec for `{T}`",
    note = "use `Str` for `String`, `I64` for `i64`, `Raw` for `Vec<u8>`, `Json` for serde types, `TimeWindowed` or `SessionWindowed` for `Windowed` keys, and `Opt(codec)` for an `Option`"
)]
pub trait Codec<T>: Send + Sync + 'static {
    /// Appends the bytes of `value` to `out`. It is not called for a value that [`is_null`](Codec::is_null).
    fn encode(&self, field: &Field, value: &T, out: &mut Vec<u8>) -> Result<(), CodecError>;

    /// Reads a value that is not null.
    fn decode(&self, field: &Field, bytes: &[u8]) -> Result<T, CodecError>;

    /// Reads a value into the previous one. Override it to reuse the previous value's memory.
    fn decode_into(&self, field: &Field, bytes: &[u8], target: &mut T) -> Result<(), CodecError> {
        *target = self.decode(field, bytes)?;
        Ok(())
    }

    /// Returns the value that stands for null, or `None` if null is an error.
    fn null(&self) -> Option<T> {
        None
    }

    /// Returns whether `value` is written as null.
    fn is_null(&self, _value: &T) -> bool {
        false
    }

    /// Returns whether `decode` is certain to accept all that `encode` writes. If not, a store decodes each value
    /// before it keeps it.
    fn reads_back(&self) -> bool {
        false
    }

    /// Names the format of the bytes. An application does not start if a store was built with another format; see
    /// `state.changed.action`. The default is the type's name without its path and its parameters.
    fn format_name(&self) -> String {
        let path = std::any::type_name::<Self>().split('<').next().unwrap_or_default();
        path.rsplit("::").next().unwrap_or(path).to_owned()
    }

    /// Returns the part of an encoded key that chooses the partition.
    fn partition_key<'a>(&self, encoded: &'a [u8]) -> &'a [u8] {
        encoded
    }

    /// Returns work that must finish before any record is processed, such as registering a schema. It is called once
    /// for each place where the topology uses the codec.
    fn prepare(&self, _field: &Field) -> Option<Fetch> {
        None
    }
}

/// The place where a codec is used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Field {
    /// The topic. For a store, this is its changelog.
    pub topic: Arc<str>,
    /// Whether the codec is used for keys.
    pub is_key: bool,
    /// Whether the application writes the topic.
    pub is_written: bool,
    /// The store that keeps the bytes.
    pub(crate) store: Option<Arc<str>>,
}

impl Field {
    /// The keys of a topic that is only read.
    pub fn key(topic: &str) -> Field {
        Field { topic: topic.into(), is_key: true, is_written: false, store: None }
    }

    /// The values of a topic that is only read.
    pub fn value(topic: &str) -> Field {
        Field { is_key: false, ..Field::key(topic) }
    }

    /// Marks the topic as written by the application.
    pub fn written(self) -> Field {
        Field { is_written: true, ..self }
    }
}

/// Asynchronous work that makes a codec ready, such as a request to a schema registry.
pub type Fetch = Pin<Box<dyn Future<Output = Result<(), BoxError>> + Send + 'static>>;

/// Why a codec cannot convert a value.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum CodecError {
    /// The bytes or the value are invalid.
    #[error("{0}")]
    Invalid(BoxError),
    /// The codec needs data that it must fetch first. Create it with [`CodecError::not_ready`].
    #[error("the codec is not ready; it must load what it needs for stores and output topics in `prepare`")]
    NotReady(Box<dyn FnOnce() -> Fetch + Send + Sync>),
    /// The codec cannot work, and the record is not at fault. The task stops, and the error handler cannot skip it.
    #[error("{0}")]
    Unavailable(BoxError),
}

/// A longer message for an error, which stays available as the source.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct Reworded {
    message: String,
    source: BoxError,
}

impl CodecError {
    /// Reports invalid bytes or an invalid value.
    pub fn invalid(cause: impl Into<BoxError>) -> CodecError {
        CodecError::Invalid(cause.into())
    }

    /// Changes the message of an error about invalid data.
    #[cold]
    pub(crate) fn reword(self, message: impl FnOnce(&BoxError) -> String) -> CodecError {
        match self {
            CodecError::Invalid(cause) => CodecError::invalid(Reworded { message: message(&cause), source: cause }),
            other => other,
        }
    }

    /// Adds the encoded key of the row that failed.
    pub(crate) fn of_key(self, key: &[u8]) -> CodecError {
        self.reword(|cause| format!("key \"{}\": {cause}", key[..key.len().min(MAX_SHOWN_KEY_BYTES)].escape_ascii()))
    }

    /// Pauses the task until the future that `fetch` returns has finished. The task then decodes the record again.
    ///
    /// This works for records of input topics. For stores and output topics, use [`Codec::prepare`].
    pub fn not_ready(fetch: impl FnOnce() -> Fetch + Send + Sync + 'static) -> CodecError {
        CodecError::NotReady(Box::new(fetch))
    }
}

impl std::fmt::Debug for CodecError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "CodecError({self})")
    }
}
