//! The leader's validation and conversion of a produced batch.
//!
//! The checks run in Kafka's order: batch count, format, codec, size, CRC, header, records. An unchanged batch is not
//! copied. The result shares the request's buffer and keeps the 61-byte header separately, so that the writer can patch
//! the base offset and leader epoch. LogAppendTime or a wrong maximum timestamp requires a new header (timestamp type,
//! maximum timestamp, CRC). A `compression.type` other than the producer's requires a new batch. A batch that some
//! supported client could not decompress is recompressed with the same codec.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use crate::codec::{Codec, Compression, DecompressionLimit};
use crate::convert::rebuild;
use crate::error::{BatchError, RecordError};
use crate::header::{HEADER_LENGTH, Header, TimestampType};
use crate::record::{RecordView, walk_and_check_portable, walk_directly};
use crate::schema_ids::SchemaScan;
use crate::view::BatchView;

/// A topic's requirements for a produced batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProduceRules {
    /// `max.message.bytes`: bytes of a batch.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: bytes of one record in a compressed batch, without its length prefix.
    pub max_record_bytes: u32,
    /// `cleanup.policy` contains compact: every record needs a key.
    pub compacted: bool,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`; `None` keeps the producer's.
    pub compression: Option<Compression>,
    /// Whether the client may use zstd, which requires Produce version 7.
    pub allow_zstd: bool,
    /// The maximum decompressed size of the records. [`DecompressionLimit::for_packed`] also applies.
    pub max_unpacked_bytes: u64,
}

impl Default for ProduceRules {
    /// Kafka's defaults of a topic.
    fn default() -> ProduceRules {
        ProduceRules {
            max_message_bytes: 1024 * 1024 + 12,
            max_record_bytes: u32::MAX,
            compacted: false,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: None,
            allow_zstd: true,
            max_unpacked_bytes: u64::MAX,
        }
    }
}

/// The maximum number of record errors that are reported for a rejected batch.
const MAX_RECORD_ERRORS: usize = 1000;
/// The default of `max.decompressed.message.bytes`.
const NO_RECORD_LIMIT: u32 = 2_147_483_639;

/// A batch that may be appended. It owns its header, and shares the buffer of its records.
#[derive(Clone, Debug)]
pub struct ValidatedBatch {
    header: Header,
    body: Bytes,
    rewritten: bool,
    repacked: bool,
}

impl ValidatedBatch {
    /// Wraps a batch that this process built. Only its length and format are checked.
    pub fn trusted(batch: &Bytes) -> Result<ValidatedBatch, BatchError> {
        let view = BatchView::parse(batch)?;
        if view.bytes().len() != batch.len() {
            return Err(BatchError::ManyBatches);
        }
        let body = batch.slice(HEADER_LENGTH..);
        Ok(ValidatedBatch { header: *view.header(), body, rewritten: false, repacked: false })
    }

    /// The header: count, offsets, timestamps, producer. A writer patches a copy of it.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// The bytes after the header.
    pub fn body(&self) -> &Bytes {
        &self.body
    }

    /// Bytes of the whole batch.
    pub fn size(&self) -> usize {
        HEADER_LENGTH + self.body.len()
    }

    /// Whether the batch differs from the bytes that the client sent.
    pub fn is_rewritten(&self) -> bool {
        self.rewritten
    }

    /// Whether the records were re-encoded or recompressed, which costs much more than a new header.
    pub fn is_repacked(&self) -> bool {
        self.repacked
    }

    /// Copies the whole batch into one buffer.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.size());
        bytes.extend_from_slice(self.header.as_bytes());
        bytes.extend_from_slice(&self.body);
        bytes.freeze()
    }
}

/// Validates a client's batch for one partition, and converts it as the topic requires. `now_ms` is the timestamp for
/// topics with LogAppendTime.
pub fn validate_produce(records: &Bytes, rules: &ProduceRules, now_ms: i64) -> Result<ValidatedBatch, BatchError> {
    validate_produce_streaming(records, rules, now_ms, rules.max_unpacked_bytes)
}

/// Like [`validate_produce`], but a batch that needs no recompression may decompress to `max_streamed_bytes`.
/// `rules.max_unpacked_bytes` then limits only what is in memory at once: a record, a block and the codec's window.
#[inline]
pub fn validate_produce_streaming(
    records: &Bytes,
    rules: &ProduceRules,
    now_ms: i64,
    max_streamed_bytes: u64,
) -> Result<ValidatedBatch, BatchError> {
    validate_produce_scanning(records, rules, now_ms, max_streamed_bytes, None)
}

/// Like [`validate_produce_streaming`], and passes each record to the scan, which checks its schema ids, in the same
/// pass over the records. If the result is `Ok`, the scan has seen all records, some perhaps twice. Whether it accepts
/// them does not change the result: the caller acts on that.
pub fn validate_produce_scanning(
    records: &Bytes,
    rules: &ProduceRules,
    now_ms: i64,
    max_streamed_bytes: u64,
    mut scan: Option<&mut SchemaScan<'_>>,
) -> Result<ValidatedBatch, BatchError> {
    let batch = only_batch(records)?;
    let codec = batch.codec().map_err(BatchError::UnknownCodec)?;
    if codec == Codec::Zstd && !rules.allow_zstd {
        return Err(BatchError::ZstdNotAllowed);
    }
    check_size(batch.bytes().len(), rules)?;
    batch.check_crc()?;
    check_header(batch.header())?;

    // `by_ratio` depends on the compressed size, and guards against decompression bombs. Only the fast path,
    // `accept_records`, may stream up to `max_streamed_bytes`. All other work uses `limit`.
    let by_ratio = DecompressionLimit::for_packed(batch.body().len());
    let at_most = |bytes| by_ratio.min(DecompressionLimit::bytes(bytes));
    let limit = at_most(rules.max_unpacked_bytes);
    // The pass is compiled twice, so that a topic without schema validation has no branch for it in each record.
    let accepted = match scan.as_deref_mut() {
        None => accept_records(&batch, rules, at_most(max_streamed_bytes), now_ms, |_, _| {}),
        Some(scan) => accept_and_scan_records(&batch, rules, at_most(max_streamed_bytes), now_ms, scan),
    };
    // The fast path gives up on any error, and on compressed data that some client could not decompress. The slow path
    // then reads the batch again from its start, and reports the errors.
    let found = match accepted {
        Some(found) => found,
        None => check_records(&batch, rules, limit, now_ms, scan)?,
    };

    // The limit applies only to compressed batches. `max.message.bytes` already bounds the records of the others. The
    // key's default counts as no limit, which saves this further pass.
    if codec != Codec::None && rules.max_record_bytes < NO_RECORD_LIMIT {
        check_record_sizes(&batch, rules.max_record_bytes, limit)?;
    }

    // The compression to rebuild the batch with, or `None` to keep its records as they are. A rebuild also repairs
    // wrong offset deltas, and framing that some client could not decompress.
    let rebuild_with = match rules.compression {
        Some(compression) if compression.codec() != codec => Some(compression),
        _ if !found.offsets_in_order || !found.is_portable => {
            Some(rules.compression.unwrap_or(Compression::new(codec)))
        }
        _ => None,
    };
    let (mut header, body, mut rewritten) = match rebuild_with {
        Some(compression) => {
            let bytes = rebuild(&batch, compression, rules.timestamp_type, limit)?;
            // The new batch may be larger than the producer's.
            check_size(bytes.len(), rules)?;
            (*BatchView::parse(&bytes)?.header(), bytes.slice(HEADER_LENGTH..), true)
        }
        None => (*batch.header(), records.slice(HEADER_LENGTH..batch.bytes().len()), false),
    };

    let max_timestamp = match rules.timestamp_type {
        TimestampType::CreateTime => found.max_timestamp,
        TimestampType::LogAppendTime => now_ms,
    };
    if header.timestamp_type() != rules.timestamp_type || header.max_timestamp() != max_timestamp {
        header.set_timestamps(rules.timestamp_type, max_timestamp);
        // `seal` recomputes the CRC, which covers both fields.
        header.seal(&body);
        rewritten = true;
    }
    Ok(ValidatedBatch { header, body, rewritten, repacked: rebuild_with.is_some() })
}

/// Exactly one batch. Bytes after it that are too few for another one are ignored, as in Kafka.
#[inline]
fn only_batch(records: &Bytes) -> Result<BatchView<'_>, BatchError> {
    if records.is_empty() {
        return Err(BatchError::NoBatch);
    }
    let batch = BatchView::parse(records)?;

    let rest = &records[batch.bytes().len()..];
    if rest.is_empty() {
        return Ok(batch);
    }
    match BatchView::parse(rest) {
        Err(BatchError::Incomplete { .. }) => Ok(batch),
        Ok(_) => Err(BatchError::ManyBatches),
        Err(error) => Err(error),
    }
}

fn check_size(size: usize, rules: &ProduceRules) -> Result<(), BatchError> {
    if size > rules.max_message_bytes {
        return Err(BatchError::TooLarge { size, limit: rules.max_message_bytes });
    }
    Ok(())
}

/// Fails if a record exceeds `max_bytes`. It is a separate pass, so that topics without a limit do no work per record.
#[cold]
fn check_record_sizes(batch: &BatchView<'_>, max_bytes: u32, limit: DecompressionLimit) -> Result<(), BatchError> {
    // The walk reports sizes with the length prefix, which the limit excludes. This is the size of the prefix of a
    // record at the limit: the bits of its zigzag form, at seven for each byte.
    let prefix_bytes = (u64::BITS - (u64::from(max_bytes) << 1).leading_zeros()).div_ceil(7);
    let mut result = Ok(());
    crate::record::walk_records(batch, limit, |index, _, size| {
        if size <= (max_bytes + prefix_bytes) as usize {
            return ControlFlow::Continue(());
        }
        result = Err(BatchError::Record { index, reason: "it is larger than max.decompressed.message.bytes" });
        ControlFlow::Break(())
    })?;
    result
}

/// Checks the header fields that a client's batch must satisfy on any topic.
fn check_header(header: &Header) -> Result<(), BatchError> {
    if header.base_offset() != 0 {
        return Err(BatchError::BaseOffset(header.base_offset()));
    }

    let count = header.count();
    let last_offset_delta = header.last_offset_delta();
    // A produced batch has at least one record, and no gaps between its offsets.
    if count <= 0 || last_offset_delta != count - 1 {
        return Err(BatchError::Count { count, last_offset_delta });
    }
    if header.is_control() {
        return Err(BatchError::ControlFromClient);
    }

    if header.has_producer_id() {
        let producer_id = header.producer_id();
        let epoch = header.producer_epoch();
        let sequence = header.base_sequence();
        if epoch < 0 || sequence < 0 {
            return Err(BatchError::Sequence { producer_id, epoch, sequence });
        }
    } else if header.is_transactional() {
        return Err(BatchError::TransactionalWithoutProducer);
    }
    Ok(())
}

/// The facts collected from a batch's records.
#[derive(Debug, PartialEq, Eq)]
struct Found {
    max_timestamp: i64,
    /// Each record's offset delta equals its index.
    offsets_in_order: bool,
    /// Every supported client can decompress them.
    is_portable: bool,
}

impl Found {
    const EMPTY: Found = Found { max_timestamp: types::NO_TIMESTAMP, offsets_in_order: true, is_portable: true };

    /// Takes one more record into account, and returns its timestamp.
    #[inline(always)]
    fn add(&mut self, index: i32, record: &RecordView<'_>, header: &Header) -> i64 {
        // Use the producer's timestamp even if it claims LogAppendTime, because the stored batch gets the topic's
        // timestamp type.
        let timestamp = record.create_time(header);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.offsets_in_order &= record.offset_delta == index;
        timestamp
    }
}

/// The fast path, for a batch without errors. `None` leaves the decision to [`check_records`].
#[inline]
fn accept_records(
    batch: &BatchView<'_>,
    rules: &ProduceRules,
    limit: DecompressionLimit,
    now_ms: i64,
    mut visit: impl FnMut(i32, &RecordView<'_>),
) -> Option<Found> {
    let mut found = Found::EMPTY;
    let max_buffered = usize::try_from(rules.max_unpacked_bytes).unwrap_or(usize::MAX);
    // `walk_directly` also returns `None` for a batch that it cannot read, or that some client could not decompress.
    walk_directly(batch, limit, max_buffered, |index, record| {
        visit(index, &record);
        let timestamp = found.add(index, &record, batch);
        // The first violation ends the fast path. `check_records` then collects the errors.
        refuse(&record, timestamp, batch, rules, now_ms).is_none().then_some(())
    })?;
    Some(found)
}

/// The fast path with schema validation.
#[inline(never)]
fn accept_and_scan_records(
    batch: &BatchView<'_>,
    rules: &ProduceRules,
    limit: DecompressionLimit,
    now_ms: i64,
    scan: &mut SchemaScan<'_>,
) -> Option<Found> {
    accept_records(batch, rules, limit, now_ms, |index, record| scan.visit(index, record))
}

/// The slow path, which decides about every batch that the fast path has not accepted. It continues after a violation,
/// so that the response can name each rejected record.
#[cold]
fn check_records(
    batch: &BatchView<'_>,
    rules: &ProduceRules,
    limit: DecompressionLimit,
    now_ms: i64,
    mut scan: Option<&mut SchemaScan<'_>>,
) -> Result<Found, BatchError> {
    let mut found = Found::EMPTY;
    let mut errors = Vec::new();
    let mut has_timestamp_error = false;
    let mut without_key = 0;
    found.is_portable = walk_and_check_portable(batch, limit, |index, record, _| {
        if let Some(scan) = &mut scan {
            scan.visit(index, &record);
        }
        let timestamp = found.add(index, &record, batch);
        if let Some(violation) = refuse(&record, timestamp, batch, rules, now_ms) {
            match violation {
                Violation::Key => without_key += 1,
                Violation::Timestamp(_) => has_timestamp_error = true,
            }
            if errors.len() < MAX_RECORD_ERRORS {
                errors.push(RecordError { batch_index: index, message: violation.to_string() });
            }
        }
        ControlFlow::Continue(())
    })?;
    if errors.is_empty() {
        return Ok(found);
    }
    Err(BatchError::Records { errors, timestamp: has_timestamp_error, without_key })
}

/// The reason why a record is rejected.
#[derive(Debug, thiserror::Error)]
enum Violation {
    #[error("Compacted topic cannot accept message without key")]
    Key,
    #[error("Timestamp {0}")]
    Timestamp(String),
}

/// The rule of the topic that this record violates, if any. `timestamp` is the producer's.
#[inline(always)]
fn refuse(
    record: &RecordView<'_>,
    timestamp: i64,
    header: &Header,
    rules: &ProduceRules,
    now_ms: i64,
) -> Option<Violation> {
    if rules.compacted && record.key.is_none() {
        return Some(Violation::Key);
    }
    // A topic with LogAppendTime replaces the timestamps, so their range does not matter there.
    if rules.timestamp_type == TimestampType::CreateTime && timestamp != types::NO_TIMESTAMP {
        // The difference of two arbitrary `i64` values can overflow an `i64`.
        let age = i128::from(now_ms) - i128::from(timestamp);
        if age > i128::from(rules.timestamp_before_max_ms) || -age > i128::from(rules.timestamp_after_max_ms) {
            let before = rules.timestamp_before_max_ms;
            let after = rules.timestamp_after_max_ms;
            return Some(Violation::Timestamp(format!(
                "{timestamp} is out of range: it must be within [{}, {}]",
                now_ms.saturating_sub(before),
                now_ms.saturating_add(after)
            )));
        }
    } else if header.timestamp_type() == TimestampType::LogAppendTime {
        // This is reached only if the topic has LogAppendTime, or the record has no timestamp. Otherwise the producer's
        // timestamp type is replaced with the topic's.
        return Some(Violation::Timestamp("type LogAppendTime must not be set by producers".to_owned()));
    }
    None
}

#[cfg(test)]
mod direct_tests;
#[cfg(test)]
mod portability_tests;
#[cfg(test)]
mod schema_tests;
#[cfg(test)]
mod tests;
