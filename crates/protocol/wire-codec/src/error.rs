//! The errors of decoding and encoding messages.

use thiserror::Error;

/// The input does not match the schema. Invalid input never causes a panic or an allocation of the size that it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DecodeError {
    /// The input ends within a value.
    #[error("the input ends in the middle of a value")]
    Truncated,
    /// A varint exceeds its maximum length.
    #[error("a variable-length integer is too long")]
    VarintTooLong,
    /// A length below -1.
    #[error("{0} is not a valid length")]
    NegativeLength(i32),
    /// A text longer than Kafka allows.
    #[error("a string of {0} bytes exceeds the limit of 32767")]
    TextTooLong(usize),
    /// An array declares more elements than the rest of the input can hold.
    #[error("an array declares {0} elements, more than the input can hold")]
    CountBeyondInput(usize),
    /// An array of this length would take many times the memory of the input.
    #[error("an array of {0} elements takes too much memory")]
    CountBeyondMemory(usize),
    /// This many further elements would exceed the reader's limit.
    #[error("{0} more elements exceed the limit for this message")]
    TooManyElements(usize),
    /// A text that is not UTF-8, and too long once the invalid bytes are replaced.
    #[error("a string is not valid UTF-8, and exceeds 32767 bytes with its replacement characters")]
    NotUtf8,
    /// A field is null in a version that does not allow it.
    #[error("a non-nullable field is null")]
    UnexpectedNull,
    /// A tag that is not greater than the one before it.
    #[error("tag {0} is out of order or occurs twice")]
    TagOrder(u32),
    /// A known tagged field is shorter than its declared size.
    #[error("tagged field {0} is shorter than its declared size")]
    TagSize(u32),
    /// Bytes are left after the end of the message.
    #[error("{0} bytes are left after the message")]
    TrailingBytes(usize),
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// An API key that is not known.
    #[error("unknown API key {0}")]
    UnknownApi(i16),
}

/// The message cannot be encoded in this version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum EncodeError {
    /// A version that the message does not have.
    #[error("{message} has no version {version}")]
    UnsupportedVersion {
        /// The message's name.
        message: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is set that the version lacks and that must not be dropped.
    #[error("field {field} is set, but version {version} does not support it")]
    FieldAbsent {
        /// The field's name in the schema.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A field is null in a version that does not allow it.
    #[error("field {field} is null, which version {version} does not allow")]
    FieldNull {
        /// The field's name in the schema.
        field: &'static str,
        /// The requested version.
        version: i16,
    },
    /// A string, an array or a frame is too long for its length field.
    #[error("a length of {0} is too large to encode")]
    TooLong(usize),
    /// The message is larger than its writer allows.
    #[error("the encoded size exceeds {0} bytes")]
    OverLimit(usize),
    /// Unknown tagged fields are set, but the version has no tagged fields.
    #[error("tagged fields are set, but version {0} does not support them")]
    TagsAbsent(i16),
    /// An unknown tagged field has the number of a known one, or they are not in order.
    #[error("tag {0} is out of order or occurs twice")]
    TagOrder(u32),
    /// The message has records that are sent from a file, so it cannot be encoded into a single buffer.
    #[error("records that are sent from a file cannot be encoded into a single buffer")]
    Deferred,
}
