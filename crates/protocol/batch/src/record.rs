//! The records inside a batch.
//!
//! ```text
//! length | attributes 1 | timestampDelta | offsetDelta | keyLength key | valueLength value | count (keyLength key valueLength value)…
//! ```
//!
//! Lengths, deltas and counts are zigzag varints, and a length of -1 means null. [`walk_records`] visits each record
//! without copying it, and streams compressed batches through a small buffer. [`Records`] returns records that share
//! the batch's buffer.

use std::ops::ControlFlow;

use bytes::{Buf, Bytes};

use crate::codec::{Codec, DecompressionLimit, UNPACK_CHUNK, Unpacker, direct};
use crate::error::BatchError;
use crate::header::{HEADER_LENGTH, Header, TimestampType};
use crate::varint::{take_varint, take_varlong};
use crate::view::BatchView;

/// A record of a batch, borrowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordView<'a> {
    /// Added to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// Added to the batch's base offset.
    pub offset_delta: i32,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// The value; null is a tombstone.
    pub value: Option<&'a [u8]>,
    headers: &'a [u8],
    header_count: i32,
}

impl<'a> RecordView<'a> {
    /// Parses a record from the bytes after its length prefix.
    #[inline(always)]
    pub(crate) fn parse(body: &'a [u8]) -> Result<RecordView<'a>, &'static str> {
        // The first byte has the record's attributes, which are unused.
        let mut rest = body.get(1..).ok_or("it has no attributes")?;
        let timestamp_delta = take_varlong(&mut rest).ok_or("the timestamp is not a valid varint")?;
        let offset_delta = take_varint(&mut rest).ok_or("the offset is not a valid varint")?;
        let key = take_bytes(&mut rest).ok_or("the key's length is wrong")?;
        let value = take_bytes(&mut rest).ok_or("the value's length is wrong")?;
        let header_count = take_varint(&mut rest).ok_or("the header count is not a valid varint")?;
        // A header takes at least two bytes, so a malicious count is rejected before the loop.
        if header_count < 0 || header_count as usize > rest.len() / 2 {
            return Err("the header count is invalid");
        }
        let headers = rest;
        // The headers are only validated here, and `headers` parses them on demand. A header's key must not be null.
        for _ in 0..header_count {
            take_bytes(&mut rest).flatten().ok_or("a header key is invalid")?;
            take_bytes(&mut rest).ok_or("a header value is invalid")?;
        }
        if !rest.is_empty() {
            return Err("its length is larger than its fields");
        }
        Ok(RecordView { timestamp_delta, offset_delta, key, value, headers, header_count })
    }

    /// The headers: key and value.
    #[inline]
    pub fn headers(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
        let mut rest = self.headers;
        (0..self.header_count).map_while(move |_| Some((take_bytes(&mut rest)??, take_bytes(&mut rest)?)))
    }

    /// The record's time, in a batch with this header.
    pub fn timestamp(&self, header: &Header) -> i64 {
        match header.timestamp_type() {
            TimestampType::CreateTime => self.create_time(header),
            TimestampType::LogAppendTime => header.max_timestamp(),
        }
    }

    /// The producer's timestamp, regardless of the timestamp type in the header.
    pub(crate) fn create_time(&self, header: &Header) -> i64 {
        header.base_timestamp().wrapping_add(self.timestamp_delta)
    }
}

/// Takes a length and that many bytes. The inner `None` is null.
#[inline]
fn take_bytes<'a>(rest: &mut &'a [u8]) -> Option<Option<&'a [u8]>> {
    let length = take_varint(rest)?;
    if length == -1 {
        return Some(None);
    }
    let (field, after) = rest.split_at_checked(usize::try_from(length).ok()?)?;
    *rest = after;
    Some(Some(field))
}

/// Visits the records of a batch in order, until the visitor breaks. If it never does, the number of records must match
/// the header. The visitor gets each record's index and encoded size, including the length prefix.
pub fn walk_records(
    batch: &BatchView<'_>,
    limit: DecompressionLimit,
    visit: impl FnMut(i32, RecordView<'_>, usize) -> ControlFlow<()>,
) -> Result<(), BatchError> {
    walk(batch, limit, visit).map(drop)
}

/// Like [`walk_records`], for a visitor that never breaks. Returns true if every supported client can decompress the batch.
pub(crate) fn walk_and_check_portable(
    batch: &BatchView<'_>,
    limit: DecompressionLimit,
    visit: impl FnMut(i32, RecordView<'_>, usize) -> ControlFlow<()>,
) -> Result<bool, BatchError> {
    Ok(match walk(batch, limit, visit)? {
        Frames::Plain(_) => true,
        Frames::Packed { unpacker, .. } => unpacker.is_portable(),
    })
}

/// Visits the records of a batch on the fast path. `Some` means that the batch is well-formed and portable.
/// After `None`, the caller discards what it has seen and uses [`walk_and_check_portable`].
/// Portable means that every supported client can decompress it. `max_buffered` limits the size of a record, and of the
/// decompressed bytes that wait in memory. The visitor returns `None` to give up.
pub(crate) fn walk_directly(
    batch: &BatchView<'_>,
    limit: DecompressionLimit,
    max_buffered: usize,
    mut visit: impl FnMut(i32, RecordView<'_>) -> Option<()>,
) -> Option<()> {
    batch.check_current_format().ok()?;
    let mut index = 0;
    let count = batch.count();
    // Visits the whole records at the start of these bytes, and returns their length.
    let mut consume = |bytes: &[u8]| {
        let mut rest = bytes;
        loop {
            let consumed = bytes.len() - rest.len();
            let Some(length) = take_varint(&mut rest) else {
                // A short remainder may be a length that the next chunk completes. A longer one is malformed.
                return (bytes.len() - consumed < LENGTH_BYTES).then_some(consumed);
            };
            let length = usize::try_from(length).ok().filter(|&length| length <= max_buffered && index < count)?;
            // An incomplete record is left for the next call.
            let Some(body) = rest.split_off(..length) else { return Some(consumed) };
            visit(index, RecordView::parse(body).ok()?)?;
            index += 1;
        }
    };

    let body = batch.body();
    match batch.codec().ok()? {
        Codec::None => (consume(body)? == body.len()).then_some(())?,
        codec => direct::decompress(codec, body, limit, max_buffered, &mut consume)?,
    }
    (index == count).then_some(())
}

/// Visits the records like `walk_records`, and returns the splitter, whose decoder knows whether the input was
/// portable.
#[inline(always)]
fn walk<'a>(
    batch: &BatchView<'a>,
    limit: DecompressionLimit,
    mut visit: impl FnMut(i32, RecordView<'_>, usize) -> ControlFlow<()>,
) -> Result<Frames<'a>, BatchError> {
    // This rejects record formats 0 and 1.
    batch.check_current_format()?;
    let codec = batch.codec().map_err(BatchError::UnknownCodec)?;
    let mut frames = Frames::new(codec, batch.body(), limit)?;
    for index in 0..batch.count() {
        let invalid = |reason| BatchError::Record { index, reason };
        let frame = frames.next(index)?.ok_or_else(|| invalid("the batch ends before it"))?;
        let record = RecordView::parse(frame.body).map_err(invalid)?;
        if visit(index, record, frame.size).is_break() {
            return Ok(frames);
        }
    }
    // Reading past the last record also makes the decoder reach the end of its input.
    if frames.next(batch.count())?.is_some() {
        return Err(BatchError::Record {
            index: batch.count(),
            reason: "there are more records than the batch declares",
        });
    }
    Ok(frames)
}

/// The first record of an uncompressed batch, given its header and body. A control batch has only this record.
pub fn first_record<'a>(header: &Header, body: &'a [u8]) -> Result<RecordView<'a>, BatchError> {
    let invalid = |reason| BatchError::Record { index: 0, reason };
    if header.codec() != Ok(Codec::None) {
        return Err(invalid("control batches must not be compressed"));
    }
    let mut rest = body;
    let length = take_varint(&mut rest).ok_or_else(|| invalid("its length is not a valid varint"))?;
    let record = usize::try_from(length).ok().and_then(|length| rest.get(..length));
    RecordView::parse(record.ok_or_else(|| invalid("its length is wrong"))?).map_err(invalid)
}

/// Splits the body of a batch into records.
enum Frames<'a> {
    Plain(&'a [u8]),
    /// A compressed body. `buffer[start..end]` is decompressed and not yet returned.
    Packed {
        unpacker: Unpacker<'a>,
        buffer: Vec<u8>,
        start: usize,
        end: usize,
    },
}

/// An encoded record: the bytes after its length prefix, and its size including the prefix.
struct Frame<'a> {
    body: &'a [u8],
    size: usize,
}

/// Longest encoding of a record's length.
const LENGTH_BYTES: usize = 5;

impl<'a> Frames<'a> {
    fn new(codec: Codec, body: &'a [u8], limit: DecompressionLimit) -> Result<Frames<'a>, BatchError> {
        Ok(match codec {
            Codec::None => Frames::Plain(body),
            _ => {
                let unpacker = Unpacker::new(codec, body, limit)?;
                Frames::Packed { unpacker, buffer: vec![0; UNPACK_CHUNK], start: 0, end: 0 }
            }
        })
    }

    /// The next record. `None` at the end of the input.
    /// `index` is only for error messages.
    #[inline(always)]
    fn next(&mut self, index: i32) -> Result<Option<Frame<'_>>, BatchError> {
        let invalid = |reason| BatchError::Record { index, reason };
        match self {
            Frames::Plain(rest) => {
                if rest.is_empty() {
                    return Ok(None);
                }
                let before = rest.len();
                let length = take_varint(rest).ok_or_else(|| invalid("its length is not a valid varint"))?;
                let (body, after) = usize::try_from(length)
                    .ok()
                    .and_then(|length| rest.split_at_checked(length))
                    .ok_or_else(|| invalid("its length is wrong"))?;
                *rest = after;
                Ok(Some(Frame { body, size: before - after.len() }))
            }
            Frames::Packed { unpacker, buffer, start, end } => {
                // The length prefix is decompressed first, because it tells how much more is needed. At the end of the
                // input, `fill` succeeds with fewer bytes than wanted, so each call is followed by a check.
                fill(unpacker, buffer, start, end, LENGTH_BYTES)?;
                if start == end {
                    return Ok(None);
                }

                let mut rest = &buffer[*start..*end];
                let before = rest.len();
                let length = take_varint(&mut rest).ok_or_else(|| invalid("its length is not a valid varint"))?;
                let length = usize::try_from(length).map_err(|_| invalid("its length is wrong"))?;
                let size = before - rest.len() + length;
                fill(unpacker, buffer, start, end, size)?;
                if *end - *start < size {
                    return Err(invalid("its length is wrong"));
                }

                let body = *start + size - length..*start + size;
                *start += size;
                Ok(Some(Frame { body: &buffer[body], size }))
            }
        }
    }
}

/// Decompresses until `wanted` bytes are available or the stream ends. The buffer grows only as bytes arrive.
fn fill(
    unpacker: &mut Unpacker<'_>,
    buffer: &mut Vec<u8>,
    start: &mut usize,
    end: &mut usize,
    wanted: usize,
) -> Result<(), BatchError> {
    while *end - *start < wanted {
        // The unread bytes move to the front of a full buffer. It grows only if that frees no space.
        if *end == buffer.len() {
            buffer.copy_within(*start..*end, 0);
            *end -= *start;
            *start = 0;
            if *end == buffer.len() {
                buffer.resize(buffer.len() * 2, 0);
            }
        }
        match unpacker.read(&mut buffer[*end..])? {
            0 => break,
            read => *end += read,
        }
    }
    Ok(())
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The key; text by convention.
    pub key: Bytes,
    /// The value.
    pub value: Option<Bytes>,
}

/// A record that shares the buffer of its batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The record's offset in its partition.
    pub offset: i64,
    /// Offset minus the batch's base offset.
    pub offset_delta: i32,
    /// The record's time in milliseconds.
    pub timestamp: i64,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; null is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<RecordHeader>,
}

/// An iterator over the records of one batch. A compressed batch is decompressed up front, within the limit.
#[derive(Clone, Debug)]
pub struct Records {
    header: Header,
    rest: Bytes,
    index: i32,
    max_headers: i32,
}

impl Records {
    /// The records of the batch at the beginning of these bytes.
    pub fn new(batch: &Bytes) -> Result<Records, BatchError> {
        Records::with_limit(batch, DecompressionLimit::for_stored(batch.len()))
    }

    /// The records of the batch at the beginning of these bytes, decompressed within this limit. Record formats 0 and 1
    /// are converted to format 2 first.
    pub fn with_limit(batch: &Bytes, limit: DecompressionLimit) -> Result<Records, BatchError> {
        let view = BatchView::parse_stored(batch)?;
        if let Some(upgraded) = view.upgraded(limit)? {
            return Records::with_limit(&upgraded, limit);
        }
        let rest = match view.codec().map_err(BatchError::UnknownCodec)? {
            Codec::None => batch.slice(HEADER_LENGTH..view.bytes().len()),
            codec => Unpacker::new(codec, view.body(), limit)?.read_to_end()?.into(),
        };
        Ok(Records { header: *view.header(), rest, index: 0, max_headers: i32::MAX })
    }

    /// Makes the iteration fail at a record with more headers. A header takes up to 32 times its stored size in memory.
    pub fn limit_headers(self, max_headers: i32) -> Records {
        Records { max_headers, ..self }
    }

    /// The decompressed size of the records that have not been read.
    pub fn unread_bytes(&self) -> usize {
        self.rest.len()
    }

    /// The header of the batch.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Parses the next record and advances past it.
    fn read(&mut self) -> Result<Record, BatchError> {
        let index = self.index;
        let mut frames = Frames::Plain(&self.rest);
        let frame = frames.next(index)?.ok_or(BatchError::Record { index, reason: "the batch ends before it" })?;
        let view = RecordView::parse(frame.body).map_err(|reason| BatchError::Record { index, reason })?;
        if view.header_count > self.max_headers {
            return Err(BatchError::Record { index, reason: "it has more headers than this reader accepts" });
        }
        // `slice_ref` makes a `Bytes` that shares the buffer instead of copying the field.
        let share = |field: Option<&[u8]>| field.map(|field| self.rest.slice_ref(field));
        let record = Record {
            offset: self.header.base_offset().saturating_add(i64::from(view.offset_delta)),
            offset_delta: view.offset_delta,
            timestamp: view.timestamp(&self.header),
            key: share(view.key),
            value: share(view.value),
            headers: view
                .headers()
                .map(|(key, value)| RecordHeader { key: self.rest.slice_ref(key), value: share(value) })
                .collect(),
        };
        let size = frame.size;
        self.rest.advance(size);
        Ok(record)
    }
}

impl Iterator for Records {
    type Item = Result<Record, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.index >= self.header.count() {
            return None;
        }
        let record = self.read();
        // After an error the next record cannot be found, so `i32::MAX` ends the iteration.
        self.index = if record.is_ok() { self.index + 1 } else { i32::MAX };
        Some(record)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Compression};
    use proptest::prelude::*;

    type Row = (i64, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Option<Vec<u8>>)>);

    fn rows() -> impl Strategy<Value = Vec<Row>> {
        let bytes = || prop::option::of(prop::collection::vec(any::<u8>(), 0..300));
        let headers = prop::collection::vec(("[a-z]{0,8}", bytes()), 0..4);
        prop::collection::vec((0..i64::MAX / 2, bytes(), bytes(), headers), 1..40)
    }

    fn build(rows: &[Row], codec: Codec) -> Bytes {
        let mut builder = BatchBuilder::new(100).compression(Compression::new(codec));
        for (timestamp, key, value, headers) in rows {
            let headers: Vec<_> = headers.iter().map(|(key, value)| (key.as_bytes(), value.as_deref())).collect();
            builder.append(*timestamp, key.as_deref(), value.as_deref(), &headers);
        }
        builder.build().unwrap()
    }

    proptest! {
        #[test]
        fn records_survive_every_codec(rows in rows()) {
            for codec in Codec::ALL {
                let bytes = build(&rows, codec);
                let view = BatchView::parse(&bytes).unwrap();
                prop_assert!(view.crc_is_valid());
                prop_assert_eq!(view.codec(), Ok(codec));
                prop_assert_eq!(view.max_timestamp(), rows.iter().map(|row| row.0).max().unwrap());
                let records: Vec<_> = Records::new(&bytes).unwrap().collect::<Result<_, _>>().unwrap();
                prop_assert_eq!(records.len(), rows.len());
                for (index, (record, row)) in records.iter().zip(&rows).enumerate() {
                    prop_assert_eq!(record.offset, 100 + index as i64);
                    prop_assert_eq!(record.timestamp, row.0);
                    prop_assert_eq!(record.key.as_deref(), row.1.as_deref());
                    prop_assert_eq!(record.value.as_deref(), row.2.as_deref());
                    let headers: Vec<_> = record.headers.iter()
                        .map(|header| (String::from_utf8(header.key.to_vec()).unwrap(), header.value.as_deref().map(<[u8]>::to_vec)))
                        .collect();
                    prop_assert_eq!(&headers, &row.3);
                }
                let mut walked = 0;
                walk_records(&view, DecompressionLimit::for_packed(bytes.len()), |index, record, _| {
                    assert_eq!(record.key, records[index as usize].key.as_deref());
                    walked += 1;
                    ControlFlow::Continue(())
                }).unwrap();
                prop_assert_eq!(walked, rows.len());
            }
        }

        #[test]
        fn broken_batches_never_panic(rows in rows(), at in 0usize..2000, byte: u8, cut in 0usize..2000) {
            for codec in Codec::ALL {
                let mut bytes = build(&rows, codec).to_vec();
                if let Some(place) = bytes.get_mut(at) {
                    *place = byte;
                }
                bytes.truncate(cut.max(HEADER_LENGTH));
                let length = (bytes.len() - 12) as i32;
                bytes[8..12].copy_from_slice(&length.to_be_bytes());
                let bytes = Bytes::from(bytes);
                if let Ok(records) = Records::with_limit(&bytes, DecompressionLimit::bytes(1 << 20)) {
                    let _ = records.count();
                }
                if let Ok(view) = BatchView::parse(&bytes) {
                    let _ = walk_records(&view, DecompressionLimit::bytes(1 << 20), |_, _, _| ControlFlow::Continue(()));
                }
            }
        }
    }

    #[test]
    fn record_larger_than_the_buffer_is_walked() {
        let value = vec![3; 5 * UNPACK_CHUNK];
        let mut builder = BatchBuilder::new(0).compression(Compression::new(Codec::Zstd));
        builder.append(1, None, Some(&value), &[]);
        builder.append(2, None, Some(b"small"), &[]);
        let bytes = builder.build().unwrap();
        let view = BatchView::parse(&bytes).unwrap();
        let mut lengths = Vec::new();
        walk_records(&view, DecompressionLimit::for_packed(bytes.len()), |_, record, _| {
            lengths.push(record.value.unwrap().len());
            ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!(lengths, [value.len(), 5]);
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        // attributes, timestamp, offset, key length -2
        assert!(RecordView::parse(&[0, 0, 0, 3, 1, 0]).is_err());
        // key longer than the record
        assert!(RecordView::parse(&[0, 0, 0, 20, 1, 0]).is_err());
        // a million headers
        assert!(RecordView::parse(&[0, 0, 0, 1, 1, 0x80, 0x89, 0x7a]).is_err());
        // null header key
        assert!(RecordView::parse(&[0, 0, 0, 1, 1, 2, 1, 1]).is_err());
        // a byte too many
        assert!(RecordView::parse(&[0, 0, 0, 1, 1, 0, 0]).is_err());
        assert!(RecordView::parse(&[0, 0, 0, 1, 1, 0]).is_ok());
    }
}
