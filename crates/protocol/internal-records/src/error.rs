//! The errors of decoding a record.

use thiserror::Error;
use wire::DecodeError;

/// The reason why a record cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum RecordError {
    /// The fields do not match the schema.
    #[error(transparent)]
    Fields(#[from] DecodeError),
    /// A frame of another version than 1, the only one there is.
    #[error("frame version {0} is unknown")]
    FrameVersion(u32),
    /// A kind of record that is not known.
    #[error("record type {0} is unknown")]
    UnknownType(u32),
    /// The version is out of range.
    #[error("{0} is not a valid record version")]
    Version(u32),
}
