//! Record formats 0 and 1, which Kafka wrote before 0.11. Producers may no longer send them, but old segments still
//! contain them, and a broker serves and replicates them unchanged.
//!
//! ```text
//! offset 8 | length 4 | crc 4 | magic 1 | attributes 1 | timestamp 8 (format 1 only) | keyLength 4 key | valueLength 4 value
//! ```
//!
//! The CRC-32 covers everything from the magic on. A compressed message is a wrapper: its value is a compressed sequence
//! of messages, and its offset is that of the last one. Inner offsets are absolute in format 0 and relative in format 1.

use std::borrow::Cow;

use bytes::Bytes;
use types::{NO_EPOCH, NO_TIMESTAMP};

use crate::build::BatchBuilder;
use crate::codec::{Codec, Compression, DecompressionLimit, Unpacker, repair_lz4_header};
use crate::error::BatchError;
use crate::header::{
    CODEC_MASK, Header, HeaderFields, LOG_OVERHEAD, MAGIC_AT, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    TIMESTAMP_TYPE_BIT, TimestampType,
};
use crate::view::{BatchView, Batches};

/// Returns true if the bytes start with a message of format 0 or 1.
pub(crate) fn is_legacy(bytes: &[u8]) -> bool {
    matches!(bytes.get(MAGIC_AT), Some(0 | 1))
}

/// The CRC of one whole message.
#[cold]
pub(crate) fn compute_crc(message: &[u8]) -> u32 {
    crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, &message[MAGIC_AT..]) as u32
}

fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (field, after) = rest.split_first_chunk::<N>()?;
    *rest = after;
    Some(*field)
}

/// Takes a length and that many bytes. The inner `None` is null.
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = i32::from_be_bytes(take(rest)?);
    if length < 0 {
        return Some(None);
    }
    let (field, after) = rest.split_at_checked(length as usize)?;
    *rest = after;
    Some(Some(field))
}

/// The fields before the key.
struct Prefix {
    offset: i64,
    length: i32,
    crc: u32,
    magic: i8,
    attributes: i16,
    timestamp: i64,
}

impl Prefix {
    /// Takes the prefix from the front. `None` if the bytes end within it.
    fn take(rest: &mut &[u8]) -> Option<Prefix> {
        let offset = i64::from_be_bytes(take(rest)?);
        let length = i32::from_be_bytes(take(rest)?);
        let crc = u32::from_be_bytes(take(rest)?);
        let [magic, attributes] = take(rest)?;
        // Format 0 has neither a timestamp nor a timestamp type. The bits that remain mean the same as in format 2.
        let (attributes, timestamp) = match magic {
            0 => (i16::from(attributes) & CODEC_MASK, NO_TIMESTAMP),
            _ => (i16::from(attributes) & (CODEC_MASK | TIMESTAMP_TYPE_BIT), i64::from_be_bytes(take(rest)?)),
        };
        Some(Prefix { offset, length, crc, magic: magic as i8, attributes, timestamp })
    }
}

/// Checks the key length and the value length against the bytes that the message has for them, as far as `visible`
/// shows the lengths.
/// `visible` starts at the key length and may end early. `available` is the message's size from there on, of which the
/// two length fields take 8 bytes. A length of -1 is null.
fn lengths_add_up(mut visible: &[u8], available: i64) -> bool {
    let Some(key_length) = take(&mut visible).map(i32::from_be_bytes) else { return available >= 8 };
    let for_value = available - 8 - i64::from(key_length.max(0));
    let value_length =
        visible.get(key_length.max(0) as usize..).and_then(|mut rest| take(&mut rest)).map(i32::from_be_bytes);
    key_length >= -1
        && for_value >= 0
        && value_length.is_none_or(|value_length| value_length >= -1 && i64::from(value_length.max(0)) == for_value)
}

/// Describes the message that starts in these bytes with a [`Header`]. The end of the message may be missing.
pub(crate) fn header(bytes: &[u8]) -> Result<Header, BatchError> {
    let mut rest = bytes;
    let Some(prefix) = Prefix::take(&mut rest) else {
        // The message's size is still unknown, so the error asks for at least one more byte.
        return Err(BatchError::Incomplete { needed: bytes.len() + 1, available: bytes.len() });
    };
    // The bytes for the key and the value. `length` does not count the offset and itself, which are `LOG_OVERHEAD`.
    let available = i64::from(prefix.length) - (bytes.len() - rest.len() - LOG_OVERHEAD) as i64;
    if !lengths_add_up(rest, available) {
        return Err(BatchError::Length(prefix.length));
    }
    let header = Header::new(&HeaderFields {
        base_offset: prefix.offset,
        length: prefix.length,
        leader_epoch: NO_EPOCH,
        attributes: prefix.attributes,
        last_offset_delta: 0,
        base_timestamp: prefix.timestamp,
        max_timestamp: prefix.timestamp,
        producer_id: NO_PRODUCER_ID,
        producer_epoch: NO_PRODUCER_EPOCH,
        base_sequence: NO_SEQUENCE,
        count: 1,
    });
    // `Header::new` describes format 2, so this puts in the message's own magic and CRC.
    Ok(header.with_format(prefix.magic, prefix.crc))
}

struct Message<'a> {
    offset: i64,
    timestamp: i64,
    key: Option<&'a [u8]>,
    value: Option<&'a [u8]>,
}

impl<'a> Message<'a> {
    fn parse(batch: &BatchView<'a>) -> Option<Message<'a>> {
        let mut rest = batch.bytes();
        let Prefix { offset, timestamp, .. } = Prefix::take(&mut rest)?;
        Some(Message { offset, timestamp, key: take_bytes(&mut rest)?, value: take_bytes(&mut rest)? })
    }
}

/// The error for the message with this index in its wrapper. Errors of the outer message use 0.
fn invalid(index: i32, reason: &'static str) -> BatchError {
    BatchError::Record { index, reason }
}

/// The messages inside a wrapper's decompressed value.
fn inner_messages(bytes: &[u8]) -> impl Iterator<Item = Result<Message<'_>, BatchError>> {
    // `Batches::stored` accepts formats 0 and 1, and yields each message as a batch.
    Batches::stored(bytes).zip(0..).map(|(inner, index)| {
        let inner = inner.map_err(|_| invalid(index, "its length is wrong"))?;
        if !inner.is_legacy() || inner.codec() != Ok(Codec::None) {
            return Err(invalid(index, "it is not an uncompressed message of format 0 or 1"));
        }
        Message::parse(&inner).ok_or_else(|| invalid(index, "its length is wrong"))
    })
}

/// Converts a message or a wrapper to a batch of format 2 with the same records, offsets, timestamps and codec.
/// `limit` bounds the decompression of a wrapper's value.
pub(crate) fn upgrade(batch: &BatchView<'_>, limit: DecompressionLimit) -> Result<Bytes, BatchError> {
    // The new batch gets a new CRC, which would hide corruption.
    batch.check_crc()?;
    let outer = Message::parse(batch).ok_or_else(|| invalid(0, "its length is wrong"))?;
    let codec = batch.codec().map_err(BatchError::UnknownCodec)?;
    if codec == Codec::None {
        return build(batch, codec, std::iter::once(Ok(outer)));
    }

    let value = outer.value.ok_or_else(|| invalid(0, "a compressed message has no value"))?;
    // In format 0, Kafka wrote a wrong checksum into the LZ4 frame header, which the decoder would reject.
    let value = if codec == Codec::Lz4 && batch.magic() == 0 { repair_lz4_header(value) } else { Cow::Borrowed(value) };
    let inner = Unpacker::new(codec, &value, limit)?.read_to_end()?;

    // The first `?` is for a wrapper without messages, and the second for an invalid message, which ends the iteration.
    let last = inner_messages(&inner).last().ok_or_else(|| invalid(0, "a compressed message is empty"))??;
    // The wrapper has the absolute offset of the last message, so the difference makes the relative offsets of format 1
    // absolute. In format 0 they are absolute already, and must agree with the wrapper.
    let shift = if batch.magic() == 0 { 0 } else { outer.offset.saturating_sub(last.offset) };
    if last.offset.saturating_add(shift) != outer.offset {
        return Err(invalid(0, "the last inner offset differs from the wrapper's"));
    }

    // With LogAppendTime, the broker has stamped only the wrapper.
    let with_final_offsets = inner_messages(&inner).map(|inner| {
        inner.map(|inner| Message {
            offset: inner.offset.saturating_add(shift),
            timestamp: match batch.timestamp_type() {
                TimestampType::CreateTime => inner.timestamp,
                TimestampType::LogAppendTime => outer.timestamp,
            },
            ..inner
        })
    });
    build(batch, codec, with_final_offsets)
}

/// Builds a batch of format 2 from messages with absolute offsets. `batch` supplies the timestamp type.
fn build<'a>(
    batch: &Header,
    codec: Codec,
    messages: impl Iterator<Item = Result<Message<'a>, BatchError>>,
) -> Result<Bytes, BatchError> {
    let mut messages = messages.peekable();
    // If the first message is an error, the loop returns it, so the fallback 0 is never used.
    let base_offset = messages.peek().and_then(|first| first.as_ref().ok()).map_or(0, |first| first.offset);
    let mut builder =
        BatchBuilder::new(base_offset).compression(Compression::new(codec)).timestamp_type(batch.timestamp_type());
    for message in messages {
        let Message { offset, timestamp, key, value } = message?;
        // `skip_to` keeps the gaps that compaction has left, and fails unless the offsets increase.
        if !builder.skip_to(offset) {
            return Err(invalid(builder.count(), "its offset is out of order"));
        }
        builder.append(timestamp, key, value, &[]);
    }
    builder.build()
}

#[cfg(test)]
mod tests;
