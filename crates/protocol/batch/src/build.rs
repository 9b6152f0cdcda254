//! Builds record batches, for a broker's internal logs, for clients and for tests.

use bytes::Bytes;

use crate::codec::{Codec, Compression, pack};
use crate::control::EndTransactionMarker;
use crate::error::BatchError;
use crate::header::{
    CONTROL_BIT, HEADER_LENGTH, Header, HeaderFields, LOG_OVERHEAD, NO_PRODUCER_EPOCH, NO_PRODUCER_ID, NO_SEQUENCE,
    TIMESTAMP_TYPE_BIT, TRANSACTIONAL_BIT, TimestampType,
};
use crate::varint::{put_varint, varint_length};
use crate::view::BatchView;

/// Collects records and builds one batch from them.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    base_offset: i64,
    leader_epoch: i32,
    /// The producer id, the producer epoch and the base sequence.
    producer: (i64, i16, i32),
    transactional: bool,
    control: bool,
    timestamp_type: TimestampType,
    compression: Compression,
    base_timestamp: i64,
    max_timestamp: i64,
    count: i32,
    /// Offset delta of the next record.
    next_delta: i32,
    /// A record did not fit into the format's limits, so `build` fails.
    overflow: bool,
    /// Space for the header, followed by the records, so that an uncompressed batch is finished in place.
    bytes: Vec<u8>,
}

impl BatchBuilder {
    /// A batch whose first record has this offset (0 in a produce request).
    pub fn new(base_offset: i64) -> BatchBuilder {
        BatchBuilder {
            base_offset,
            leader_epoch: types::NO_EPOCH,
            producer: (NO_PRODUCER_ID, NO_PRODUCER_EPOCH, NO_SEQUENCE),
            transactional: false,
            control: false,
            timestamp_type: TimestampType::CreateTime,
            compression: Compression::NONE,
            base_timestamp: types::NO_TIMESTAMP,
            max_timestamp: types::NO_TIMESTAMP,
            count: 0,
            next_delta: 0,
            overflow: false,
            bytes: Vec::new(),
        }
    }

    /// Reuses this buffer and discards its content. A buffer that is large enough avoids reallocations.
    pub fn buffer(mut self, mut buffer: Vec<u8>) -> BatchBuilder {
        buffer.clear();
        self.bytes = buffer;
        self
    }

    /// The leader's epoch.
    pub fn leader_epoch(mut self, epoch: i32) -> BatchBuilder {
        self.leader_epoch = epoch;
        self
    }

    /// An idempotent producer, its epoch, and the first record's sequence number.
    pub fn producer(mut self, id: i64, epoch: i16, base_sequence: i32) -> BatchBuilder {
        self.producer = (id, epoch, base_sequence);
        self
    }

    /// Part of the producer's transaction.
    pub fn transactional(mut self) -> BatchBuilder {
        self.transactional = true;
        self
    }

    /// A batch of control records.
    pub fn control(mut self) -> BatchBuilder {
        self.control = true;
        self
    }

    /// The timestamp type. With [`TimestampType::LogAppendTime`], every record has the batch's maximum timestamp.
    pub fn timestamp_type(mut self, timestamp_type: TimestampType) -> BatchBuilder {
        self.timestamp_type = timestamp_type;
        self
    }

    /// How the records are compressed.
    pub fn compression(mut self, compression: Compression) -> BatchBuilder {
        self.compression = compression;
        self
    }

    /// Adds a record. Each header is a pair of a key and a value.
    pub fn append(
        &mut self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&[u8], Option<&[u8]>)],
    ) -> &mut BatchBuilder {
        self.append_record(timestamp_ms, key, value, headers.iter().copied())
    }

    /// Like `append`, but takes the headers from an iterator.
    /// A record that does not fit into the batch is left out, and `build` then fails.
    pub fn append_record<'h>(
        &mut self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'h [u8], Option<&'h [u8]>)> + Clone,
    ) -> &mut BatchBuilder {
        if self.count == 0 {
            // The first record sets the base timestamp. `build` fills in the header.
            self.base_timestamp = timestamp_ms;
            self.max_timestamp = timestamp_ms;
            self.bytes.resize(HEADER_LENGTH, 0);
        }

        self.max_timestamp = self.max_timestamp.max(timestamp_ms);
        let timestamp_delta = timestamp_ms.wrapping_sub(self.base_timestamp);
        let header_count = headers.clone().count();
        let length = record_length(timestamp_delta, self.next_delta, key, value, headers.clone());
        // The batch length and the offset delta are `i32`. The 16 bytes are a margin that covers the record's length
        // prefix.
        if self.bytes.len() + length > i32::MAX as usize - 16 || self.next_delta == i32::MAX {
            self.overflow = true;
            return self;
        }

        let output = &mut self.bytes;
        // The length prefix takes at most five bytes.
        output.reserve(length + 5);
        put_varint(output, length as i64);
        // The record format defines no attribute bits.
        let record_attributes = 0;
        output.push(record_attributes);
        put_varint(output, timestamp_delta);
        put_varint(output, i64::from(self.next_delta));
        put_field(output, key);
        put_field(output, value);
        put_varint(output, header_count as i64);
        for (key, value) in headers {
            put_field(output, Some(key));
            put_field(output, value);
        }

        self.count += 1;
        self.next_delta += 1;
        self
    }

    /// Gives the next record this offset, which leaves a gap as compaction does. The caller must then append a record.
    /// Returns false if the offset is taken or too far from the base offset.
    pub(crate) fn skip_to(&mut self, offset: i64) -> bool {
        let delta = offset.checked_sub(self.base_offset).and_then(|delta| i32::try_from(delta).ok());
        let Some(delta) = delta.filter(|&delta| delta >= self.next_delta) else { return false };
        self.next_delta = delta;
        true
    }

    /// The control batch that ends this producer's transaction in a partition. It has one marker, and no offset yet.
    pub fn end_transaction(
        producer_id: i64,
        producer_epoch: i16,
        timestamp_ms: i64,
        marker: EndTransactionMarker,
    ) -> BatchBuilder {
        let mut builder =
            BatchBuilder::new(0).producer(producer_id, producer_epoch, NO_SEQUENCE).transactional().control();
        builder.append(timestamp_ms, Some(&marker.key()), Some(&marker.value()), &[]);
        builder
    }

    /// Number of records so far.
    pub fn count(&self) -> i32 {
        self.count
    }

    /// Bytes of the batch so far, not yet compressed.
    pub fn size(&self) -> usize {
        self.bytes.len().max(HEADER_LENGTH)
    }

    /// Bytes that this record would add, not yet compressed.
    pub fn size_of_record<'h>(
        &self,
        timestamp_ms: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl Iterator<Item = (&'h [u8], Option<&'h [u8]>)> + Clone,
    ) -> usize {
        let base = if self.count == 0 { timestamp_ms } else { self.base_timestamp };
        let length = record_length(timestamp_ms.wrapping_sub(base), self.next_delta, key, value, headers);
        varint_length(length as i64) + length
    }

    /// Whether no record has been added.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Builds the batch. Fails if there are no records or too many for one batch, or if compression fails.
    pub fn build(self) -> Result<Bytes, BatchError> {
        if self.count == 0 || self.overflow {
            return Err(BatchError::Build);
        }

        let codec = self.compression.codec();
        let mut bytes = self.bytes;
        if codec != Codec::None {
            let packed = pack(self.compression, &bytes[HEADER_LENGTH..])?;
            // Allocate a buffer of the compressed size, because the one with the records may be many times larger.
            let mut compressed = Vec::with_capacity(HEADER_LENGTH + packed.len());
            compressed.resize(HEADER_LENGTH, 0);
            compressed.extend_from_slice(&packed);
            bytes = compressed;
        }

        // The length field counts the bytes after the base offset and itself, which together are `LOG_OVERHEAD`.
        let length = i32::try_from(bytes.len() - LOG_OVERHEAD).map_err(|_| BatchError::Build)?;
        let flag = |set: bool, bit: i16| if set { bit } else { 0 };
        let mut header = Header::new(&HeaderFields {
            base_offset: self.base_offset,
            length,
            leader_epoch: self.leader_epoch,
            attributes: i16::from(codec.id())
                | flag(self.timestamp_type == TimestampType::LogAppendTime, TIMESTAMP_TYPE_BIT)
                | flag(self.transactional, TRANSACTIONAL_BIT)
                | flag(self.control, CONTROL_BIT),
            last_offset_delta: self.next_delta - 1,
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer.0,
            producer_epoch: self.producer.1,
            base_sequence: self.producer.2,
            count: self.count,
        });

        // `seal` computes the CRC and stores it in the header.
        header.seal(&bytes[HEADER_LENGTH..]);
        bytes[..HEADER_LENGTH].copy_from_slice(header.as_bytes());
        Ok(bytes.into())
    }
}

/// A copy of the batch with another producer id, epoch and base sequence, for a retry after an epoch bump (KIP-360).
pub fn with_producer(batch: &[u8], id: i64, epoch: i16, base_sequence: i32) -> Result<Bytes, BatchError> {
    let view = BatchView::parse(batch)?;
    let mut header = *view.header();
    header.set_producer(id, epoch, base_sequence);
    header.seal(view.body());
    let mut bytes = view.bytes().to_vec();
    bytes[..HEADER_LENGTH].copy_from_slice(header.as_bytes());
    Ok(bytes.into())
}

/// The size of a record without its length prefix.
fn record_length<'h>(
    timestamp_delta: i64,
    offset_delta: i32,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: impl Iterator<Item = (&'h [u8], Option<&'h [u8]>)>,
) -> usize {
    let mut header_count = 0i64;
    let mut header_bytes = 0;
    for (key, value) in headers {
        header_count += 1;
        header_bytes += field_length(Some(key)) + field_length(value);
    }
    // The first byte is the record's attributes.
    1 + varint_length(timestamp_delta)
        + varint_length(i64::from(offset_delta))
        + field_length(key)
        + field_length(value)
        + varint_length(header_count)
        + header_bytes
}

/// The encoded size of a key or a value. Null takes one byte, for the length -1.
fn field_length(field: Option<&[u8]>) -> usize {
    field.map_or(1, |field| varint_length(field.len() as i64) + field.len())
}

fn put_field(output: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => put_varint(output, -1),
        Some(field) => {
            put_varint(output, field.len() as i64);
            output.extend_from_slice(field);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Records;

    #[test]
    fn plain_batch_is_byte_for_byte_kafkas() {
        let mut builder = BatchBuilder::new(0).producer(7, 1, 3);
        builder.append(1000, Some(b"k"), Some(b"v"), &[(b"h", None)]);
        builder.append(1001, None, None, &[]);
        let bytes = builder.build().unwrap();
        let mut expected = vec![0; 8];
        expected.extend([0, 0, 0, 69]); // 49 + 12 + 8
        expected.extend([0xff; 4]);
        expected.push(2);
        expected.extend(crc32c::crc32c(&bytes[21..]).to_be_bytes());
        expected.extend([0, 0, 0, 0, 0, 1]);
        expected.extend(1000i64.to_be_bytes());
        expected.extend(1001i64.to_be_bytes());
        expected.extend(7i64.to_be_bytes());
        expected.extend([0, 1, 0, 0, 0, 3, 0, 0, 0, 2]);
        expected.extend([22, 0, 0, 0, 2, b'k', 2, b'v', 2, 2, b'h', 1]);
        expected.extend([12, 0, 2, 2, 1, 1, 0]);
        expected[11] = (expected.len() - 12) as u8;
        assert_eq!(bytes, expected);
    }

    #[test]
    fn marker_batch_is_a_transactional_control_batch() {
        let marker = EndTransactionMarker { committed: false, coordinator_epoch: 12 };
        let bytes = BatchBuilder::end_transaction(5, 2, 99, marker).build().unwrap();
        let view = BatchView::parse(&bytes).unwrap();
        assert!(view.is_control() && view.is_transactional() && view.crc_is_valid());
        assert_eq!((view.producer_id(), view.producer_epoch(), view.base_sequence()), (5, 2, -1));
        let record = Records::new(&bytes).unwrap().next().unwrap().unwrap();
        assert_eq!(EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref()), Ok(Some(marker)));
    }

    #[test]
    fn predicted_sizes_match_the_batch() {
        let mut builder = BatchBuilder::new(0).buffer(vec![9; 4_096]);
        let headers = [(&b"h"[..], Some(&b"x"[..])), (b"", None)];
        for (timestamp, length) in [(1_000, 0usize), (900, 63), (1_000_000, 64), (1_000, 3_000)] {
            let (key, value) = (vec![1; length / 2], vec![2; length]);
            let record = (timestamp, Some(&key[..]), Some(&value[..]));
            let told = builder.size_of_record(record.0, record.1, record.2, headers.iter().copied());
            let before = builder.size();
            builder.append(record.0, record.1, record.2, &headers);
            assert_eq!(builder.size() - before, told);
        }
        let size = builder.size();
        assert_eq!(builder.build().unwrap().len(), size);
    }

    #[test]
    fn changing_the_producer_keeps_the_records() {
        let mut builder = BatchBuilder::new(0).producer(7, 1, 3);
        builder.append(1000, Some(b"k"), Some(b"v"), &[]);
        let again = with_producer(&builder.clone().build().unwrap(), 8, 2, 0).unwrap();
        assert_eq!(again, builder.producer(8, 2, 0).build().unwrap());
        assert!(with_producer(b"short", 8, 2, 0).is_err());
    }

    #[test]
    fn batch_without_records_is_not_built() {
        assert_eq!(BatchBuilder::new(0).build(), Err(BatchError::Build));
    }
}
