//! Record batches (magic 2): view, validate, build, compress.
//!
//! A batch is the unit of storage and transfer in Kafka's log. It has a 61-byte header, followed by records that may be
//! compressed as one block.
//!
//! ```text
//! baseOffset 8 | length 4 | leaderEpoch 4 | magic 1 | crc 4 | attributes 2 | lastOffsetDelta 4 | baseTimestamp 8
//! | maxTimestamp 8 | producerId 8 | producerEpoch 2 | baseSequence 4 | count 4 | records…
//! ```
//!
//! `length` counts the bytes that follow it. The CRC-32C covers everything from the attributes on, so a leader can
//! patch the base offset and the leader epoch without reading the records. [`validate_produce`] validates the batches
//! of clients, [`Batches`] iterates over stored bytes, [`Records`] reads the records of a batch, and [`BatchBuilder`]
//! builds new batches.
//!
//! Old segments may contain record formats 0 and 1. [`BatchView::parse_stored`] and [`Batches::stored`] accept them, and
//! [`BatchView::upgraded`] converts them to format 2.

mod build;
mod codec;
mod control;
mod convert;
mod error;
mod header;
mod legacy;
mod record;
mod retain;
mod schema_ids;
mod validate;
mod varint;
mod view;

pub use build::{BatchBuilder, with_producer};
pub use codec::{Codec, Compression, DecompressionLimit};
pub use control::{ControlRecordType, EndTransactionMarker, control_record_type};
pub use error::{BatchError, RecordError};
pub use header::{
    HEADER_LENGTH, Header, LOG_OVERHEAD, MAGIC, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE, TimestampType,
    increment_sequence, set_base_offset, set_leader_epoch, stamp_log_append_time,
};
pub use record::{Record, RecordHeader, RecordView, Records, first_record, walk_records};
pub use retain::{KeyedRecord, Retained, UnpackedRecords, walk_keys, write_emptied};
pub use schema_ids::{RecordPart, SchemaRef, SchemaScan, SchemaUse};
pub use validate::{
    ProduceRules, ValidatedBatch, validate_produce, validate_produce_scanning, validate_produce_streaming,
};
pub use view::{BatchView, Batches};
