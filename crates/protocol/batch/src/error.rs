//! The reasons for rejecting a batch, and their error codes.

use types::ErrorCode;

use crate::codec::Codec;

/// The error of one record in a rejected batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordError {
    /// The record's index in the batch, from 0.
    pub batch_index: i32,
    /// The reason for the rejection.
    pub message: String,
}

/// The reason why a batch is malformed or may not be appended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the batch is truncated: {needed} bytes are needed, {available} are available")]
    Incomplete {
        /// The size of the whole batch, or of its header if that is incomplete too.
        needed: usize,
        /// The number of bytes available.
        available: usize,
    },
    /// The length field is invalid.
    #[error("the batch length {0} is invalid")]
    Length(i32),
    /// The magic byte is unknown.
    #[error("magic {0} is not a known record format")]
    Magic(i8),
    /// Message sets of the formats 0 and 1.
    #[error("record format {0} is not supported, record batches must have magic 2")]
    OldFormat(i8),
    /// The CRC does not match the content.
    #[error("the batch is corrupt: stored CRC {stored:#010x}, computed {computed:#010x}")]
    Crc {
        /// The CRC in the header.
        stored: u32,
        /// The CRC computed from the content.
        computed: u32,
    },
    /// A produce request without a batch for the partition.
    #[error("there must be exactly one record batch per partition, but there is none")]
    NoBatch,
    /// A produce request with several batches for one partition.
    #[error("there must be exactly one record batch per partition, but there are more")]
    ManyBatches,
    /// Larger than `max.message.bytes`.
    #[error("the batch has {size} bytes, at most {limit} are allowed")]
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// `max.message.bytes`.
        limit: usize,
    },
    /// The decompressed records exceed the limit.
    #[error("the records of the batch decompress to more than {limit} bytes")]
    UnpacksTooLarge {
        /// The limit that was exceeded.
        limit: u64,
    },
    /// Compression 5, 6 or 7.
    #[error("compression type {0} is unknown")]
    UnknownCodec(u8),
    /// The batch uses zstd in a Produce request before version 7.
    #[error("this version of Produce is not allowed to use zstd")]
    ZstdNotAllowed,
    /// The records cannot be decompressed.
    #[error("the {codec} data of the batch is invalid: {reason}")]
    Unpack {
        /// The codec that the batch names.
        codec: Codec,
        /// The codec's error message.
        reason: String,
    },
    /// The records cannot be compressed.
    #[error("cannot compress with {codec}: {reason}")]
    Pack {
        /// The requested codec.
        codec: Codec,
        /// The codec's error message.
        reason: String,
    },
    /// The base offset is not 0. Clients must send 0, and the leader assigns the real offset.
    #[error("the base offset of a produced batch must be 0, it is {0}")]
    BaseOffset(i64),
    /// The record count does not match the last offset delta.
    #[error("the batch declares {count} records, but its last offset delta is {last_offset_delta}")]
    Count {
        /// The record count in the header.
        count: i32,
        /// Delta of the last record.
        last_offset_delta: i32,
    },
    /// A control batch from a client.
    #[error("clients are not allowed to write control records")]
    ControlFromClient,
    /// A transactional batch has no producer id.
    #[error("a transactional batch needs a producer id")]
    TransactionalWithoutProducer,
    /// A batch with a producer id has a negative epoch or sequence.
    #[error("producer {producer_id} sent epoch {epoch} and sequence {sequence}, both must be at least 0")]
    Sequence {
        /// The producer.
        producer_id: i64,
        /// Its epoch.
        epoch: i16,
        /// The first record's sequence number.
        sequence: i32,
    },
    /// A record that does not parse.
    #[error("record {index} of the batch is invalid: {reason}")]
    Record {
        /// The record's index in the batch, from 0.
        index: i32,
        /// What is wrong.
        reason: &'static str,
    },
    /// Well-formed records that violate the topic's rules.
    #[error("{} of the batch's records are rejected, the first: {}", .errors.len(), .errors.first().map_or("", |e| e.message.as_str()))]
    Records {
        /// The errors of the records, truncated if there are very many.
        errors: Vec<RecordError>,
        /// Whether any of the errors is a timestamp out of range.
        timestamp: bool,
        /// The number of records that lack the key which a compacted topic requires.
        without_key: u64,
    },
    /// A control record whose key or value does not parse.
    #[error("the control record is invalid: {0}")]
    Control(&'static str),
    /// The builder was given more than a batch can hold.
    #[error("a batch must have at most {} bytes and at least one record", i32::MAX)]
    Build,
}

impl BatchError {
    /// The error code for the response. Of these codes, a producer retries only CORRUPT_MESSAGE.
    pub fn code(&self) -> ErrorCode {
        match self {
            BatchError::Length(_) | BatchError::Magic(_) | BatchError::Crc { .. } => ErrorCode::CorruptMessage,
            BatchError::TooLarge { .. } | BatchError::UnpacksTooLarge { .. } => ErrorCode::MessageTooLarge,
            BatchError::UnknownCodec(_) | BatchError::ZstdNotAllowed => ErrorCode::UnsupportedCompressionType,
            BatchError::Records { timestamp: true, .. } => ErrorCode::InvalidTimestamp,
            // These are failures of the code that builds a batch, not faults of a received one.
            BatchError::Pack { .. } | BatchError::Build => ErrorCode::UnknownServerError,
            BatchError::Incomplete { .. }
            | BatchError::OldFormat(_)
            | BatchError::NoBatch
            | BatchError::ManyBatches
            | BatchError::Unpack { .. }
            | BatchError::BaseOffset(_)
            | BatchError::Count { .. }
            | BatchError::ControlFromClient
            | BatchError::TransactionalWithoutProducer
            | BatchError::Sequence { .. }
            | BatchError::Record { .. }
            | BatchError::Records { timestamp: false, .. }
            | BatchError::Control(_) => ErrorCode::InvalidRecord,
        }
    }

    /// The errors of single records. Empty if the batch is rejected as a whole.
    pub fn record_errors(&self) -> &[RecordError] {
        match self {
            BatchError::Records { errors, .. } => errors,
            _ => &[],
        }
    }
}
