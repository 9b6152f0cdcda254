//! Compaction of one batch: reads its keys, and rewrites it without the obsolete records.
//!
//! The base offset, last offset, producer id, epoch and sequence are preserved, so offsets and sequence numbers stay
//! valid. Records are copied in their encoded form. Timestamp deltas are rewritten only when a delete horizon is set
//! (KIP-534), because the horizon replaces the base timestamp.

use crate::codec::{Codec, Compression, DecompressionLimit, UNPACK_CHUNK, Unpacker, pack};
use crate::error::BatchError;
use crate::header::{
    CONTROL_BIT, DELETE_HORIZON_BIT, HEADER_LENGTH, Header, HeaderFields, LOG_OVERHEAD, TIMESTAMP_TYPE_BIT,
    TRANSACTIONAL_BIT, TimestampType,
};
use crate::varint::{put_varint, take_varint, take_varlong};
use crate::view::BatchView;

/// The fields of a record that compaction needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRecord<'a> {
    /// The record's offset in its partition.
    pub offset: i64,
    /// The key.
    pub key: Option<&'a [u8]>,
    /// False for a tombstone.
    pub has_value: bool,
    timestamp_delta: i64,
}

impl<'a> KeyedRecord<'a> {
    /// Parses a record after its length prefix, up to the length of its value. The rest is not validated.
    #[inline(always)]
    fn parse(header: &Header, body: &'a [u8]) -> Result<KeyedRecord<'a>, &'static str> {
        // The first byte has the record's attributes, which are unused.
        let mut rest = body.get(1..).ok_or("it has no attributes")?;
        let timestamp_delta = take_varlong(&mut rest).ok_or("the timestamp is not a valid varint")?;
        let offset_delta = take_varint(&mut rest).ok_or("the offset is not a valid varint")?;
        let length = take_varint(&mut rest).ok_or("the key's length is not a valid varint")?;
        let key = match length {
            -1 => None,
            _ => {
                let length = usize::try_from(length).map_err(|_| "the key's length is wrong")?;
                let (key, after) = rest.split_at_checked(length).ok_or("the key's length is wrong")?;
                rest = after;
                Some(key)
            }
        };
        let has_value = take_varint(&mut rest).ok_or("the value's length is not a valid varint")? >= 0;
        let offset = header.base_offset().saturating_add(i64::from(offset_delta));
        Ok(KeyedRecord { offset, key, has_value, timestamp_delta })
    }
}

/// The decompressed records of one batch. Reuse it across batches to avoid allocations.
#[derive(Debug, Default)]
pub struct UnpackedRecords(Vec<u8>);

impl UnpackedRecords {
    /// The concatenated encoded records of the batch.
    pub fn of<'a>(&'a mut self, batch: &BatchView<'a>, limit: DecompressionLimit) -> Result<&'a [u8], BatchError> {
        batch.check_current_format()?;
        let codec = batch.codec().map_err(BatchError::UnknownCodec)?;
        if codec == Codec::None {
            return Ok(batch.body());
        }
        let mut unpacker = Unpacker::new(codec, batch.body(), limit)?;
        let mut end = 0;
        loop {
            if end == self.0.len() {
                self.0.resize((end * 2).max(UNPACK_CHUNK), 0);
            }
            match unpacker.read(&mut self.0[end..])? {
                0 => return Ok(&self.0[..end]),
                read => end += read,
            }
        }
    }
}

/// Visits the keys of a batch in order, given its [`UnpackedRecords`].
/// The visitor also gets each record's encoding, including its length prefix.
pub fn walk_keys(
    header: &Header,
    records: &[u8],
    mut visit: impl FnMut(KeyedRecord<'_>, &[u8]),
) -> Result<(), BatchError> {
    let mut rest = records;
    for index in 0..header.count() {
        let invalid = |reason| BatchError::Record { index, reason };
        let start = rest;
        let length = take_varint(&mut rest).ok_or_else(|| invalid("its length is not a valid varint"))?;
        let length = usize::try_from(length).map_err(|_| invalid("its length is wrong"))?;
        let (body, after) = rest.split_at_checked(length).ok_or_else(|| invalid("its length is wrong"))?;
        rest = after;
        let encoding = &start[..start.len() - after.len()];
        visit(KeyedRecord::parse(header, body).map_err(invalid)?, encoding);
    }
    if !rest.is_empty() {
        return Err(BatchError::Record {
            index: header.count(),
            reason: "there are more records than the batch declares",
        });
    }
    Ok(())
}

/// The retained records of a batch. Reuse it across batches to avoid allocations.
#[derive(Debug, Default)]
pub struct Retained {
    /// The concatenated encodings of the retained records. Empty until a record is dropped.
    records: Vec<u8>,
    /// The number of retained records.
    pub kept: i32,
    /// The number of dropped records.
    pub dropped: i32,
    /// A tombstone was kept.
    pub has_tombstones: bool,
    max_timestamp: i64,
}

impl Retained {
    /// Filters the records of a batch with a predicate, given its [`UnpackedRecords`].
    pub fn filter(
        &mut self,
        header: &Header,
        records: &[u8],
        mut keep: impl FnMut(&KeyedRecord<'_>) -> bool,
    ) -> Result<(), BatchError> {
        // This resets the results, and keeps the buffer's allocation.
        *self = Retained { records: std::mem::take(&mut self.records), ..Retained::default() };
        self.records.clear();
        self.max_timestamp = types::NO_TIMESTAMP;

        let mut position = 0;
        walk_keys(header, records, |record, encoding| {
            if keep(&record) {
                self.kept += 1;
                self.has_tombstones |= !record.has_value;
                let timestamp = header.base_timestamp().wrapping_add(record.timestamp_delta);
                self.max_timestamp = self.max_timestamp.max(timestamp);
                if self.dropped > 0 {
                    self.records.extend_from_slice(encoding);
                }
            } else {
                if self.dropped == 0 {
                    // This is the first dropped record. All earlier ones were kept and have not been copied yet.
                    self.records.extend_from_slice(&records[..position]);
                }
                self.dropped += 1;
            }
            position += encoding.len();
        })
    }

    /// Appends the batch with its retained records and its original codec. At least one record must be retained, and
    /// `records` must be the input of [`Retained::filter`]. `horizon` is the new delete horizon, the time after which
    /// compaction may remove its tombstones and markers. With `None`, the batch keeps any horizon that it has.
    pub fn write(
        &self,
        batch: &BatchView<'_>,
        records: &[u8],
        horizon: Option<i64>,
        output: &mut Vec<u8>,
    ) -> Result<(), BatchError> {
        let codec = batch.codec().map_err(BatchError::UnknownCodec)?;
        let mut body = if self.dropped == 0 { records } else { &self.records };
        let (rebased, packed);
        if let Some(horizon) = horizon {
            // The horizon becomes the base timestamp, so the deltas change to preserve each record's timestamp.
            rebased = rebase(body, batch.base_timestamp().wrapping_sub(horizon))?;
            body = &rebased;
        }
        if codec != Codec::None {
            // `pack` compresses. A batch does not store its compression level, so this uses the codec's default.
            packed = pack(Compression::new(codec), body)?;
            body = &packed;
        }

        // With `LogAppendTime`, the header's value is the timestamp of every record, so it must stay.
        let max_timestamp = match batch.timestamp_type() {
            TimestampType::CreateTime => self.max_timestamp,
            TimestampType::LogAppendTime => batch.max_timestamp(),
        };
        let horizon_bit = if horizon.is_some() { DELETE_HORIZON_BIT } else { batch.attributes() & DELETE_HORIZON_BIT };
        put(batch, body, output, |fields| {
            fields.attributes |= i16::from(codec.id()) | horizon_bit;
            fields.base_timestamp = horizon.unwrap_or(batch.base_timestamp());
            fields.max_timestamp = max_timestamp;
            fields.count = self.kept;
        })
    }
}

/// Appends the batch without records. It keeps its producer state and its last offset.
pub fn write_emptied(batch: &BatchView<'_>, output: &mut Vec<u8>) -> Result<(), BatchError> {
    put(batch, &[], output, |fields| fields.max_timestamp = batch.max_timestamp())
}

/// Appends a batch with this body, and with the offsets, producer and type of `batch`. The header starts without a
/// codec, a delete horizon, timestamps or a record count, and `change` sets those that apply.
fn put(
    batch: &BatchView<'_>,
    body: &[u8],
    output: &mut Vec<u8>,
    change: impl FnOnce(&mut HeaderFields),
) -> Result<(), BatchError> {
    let mut fields = HeaderFields {
        base_offset: batch.base_offset(),
        length: i32::try_from(HEADER_LENGTH - LOG_OVERHEAD + body.len()).map_err(|_| BatchError::Build)?,
        leader_epoch: batch.leader_epoch(),
        attributes: batch.attributes() & (TIMESTAMP_TYPE_BIT | TRANSACTIONAL_BIT | CONTROL_BIT),
        last_offset_delta: batch.last_offset_delta(),
        base_timestamp: types::NO_TIMESTAMP,
        max_timestamp: types::NO_TIMESTAMP,
        producer_id: batch.producer_id(),
        producer_epoch: batch.producer_epoch(),
        base_sequence: batch.base_sequence(),
        count: 0,
    };
    change(&mut fields);
    let mut header = Header::new(&fields);
    // `seal` computes the CRC and stores it in the header.
    header.seal(body);
    output.extend_from_slice(header.as_bytes());
    output.extend_from_slice(body);
    Ok(())
}

/// Re-encodes the records with `added` added to each timestamp delta.
fn rebase(records: &[u8], added: i64) -> Result<Vec<u8>, BatchError> {
    // `Retained::filter` has parsed these records already, so this error is not expected.
    let invalid = || BatchError::Record { index: 0, reason: "it was read a moment ago" };
    // The deltas may get longer. The extra eighth is an estimate for that.
    let mut output = Vec::with_capacity(records.len() + records.len() / 8);
    let mut new_start = Vec::new();
    let mut rest = records;
    while !rest.is_empty() {
        let length = take_varint(&mut rest).and_then(|length| usize::try_from(length).ok()).ok_or_else(invalid)?;
        let (body, after) = rest.split_at_checked(length).ok_or_else(invalid)?;
        rest = after;
        let (&attributes, mut other_fields) = body.split_first().ok_or_else(invalid)?;
        let delta = take_varlong(&mut other_fields).ok_or_else(invalid)?;

        new_start.clear();
        new_start.push(attributes);
        put_varint(&mut new_start, delta.wrapping_add(added));
        put_varint(&mut output, (new_start.len() + other_fields.len()) as i64);
        output.extend_from_slice(&new_start);
        output.extend_from_slice(other_fields);
    }
    Ok(output)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{BatchBuilder, Records};
    use bytes::Bytes;
    use proptest::prelude::*;

    const LIMIT: DecompressionLimit = DecompressionLimit::bytes(1 << 24);

    fn batch(codec: Codec, tombstones: &[bool]) -> Bytes {
        let mut builder =
            BatchBuilder::new(100).leader_epoch(3).producer(7, 1, 40).compression(Compression::new(codec));
        for (index, &tombstone) in tombstones.iter().enumerate() {
            let key = format!("key {index}");
            let value = format!("value {index}").repeat(index % 5 * 10);
            let value = (!tombstone).then_some(value.as_bytes());
            builder.append(5000 + 13 * (index as i64 % 7), Some(key.as_bytes()), value, &[(b"h", Some(b"x"))]);
        }
        builder.build().unwrap()
    }

    fn rewrite(bytes: &Bytes, kept: &[bool], horizon: Option<i64>) -> Bytes {
        let view = BatchView::parse(bytes).unwrap();
        let mut retained = Retained::default();
        let mut index = 0;
        let keep = |record: &KeyedRecord<'_>| {
            assert_eq!(record.offset, 100 + index as i64);
            index += 1;
            kept[index - 1]
        };
        let mut unpacked = UnpackedRecords::default();
        let records = unpacked.of(&view, LIMIT).unwrap();
        retained.filter(&view, records, keep).unwrap();
        let mut output = Vec::new();
        retained.write(&view, records, horizon, &mut output).unwrap();
        output.into()
    }

    #[test]
    fn emptied_batch_keeps_offsets_and_producer() {
        let bytes = batch(Codec::Zstd, &[false; 3]);
        let view = BatchView::parse(&bytes).unwrap();
        let mut output = Vec::new();
        write_emptied(&view, &mut output).unwrap();
        let emptied = BatchView::parse(&output).unwrap();
        assert!(emptied.crc_is_valid() && output.len() == HEADER_LENGTH);
        assert_eq!((emptied.count(), emptied.codec(), emptied.base_timestamp()), (0, Ok(Codec::None), -1));
        assert_eq!((emptied.base_offset(), emptied.last_offset(), emptied.leader_epoch()), (100, 102, 3));
        assert_eq!((emptied.producer_id(), emptied.producer_epoch(), emptied.last_sequence()), (7, 1, 42));
        assert_eq!(emptied.max_timestamp(), view.max_timestamp());
    }

    proptest! {
        #[test]
        fn retained_records_are_unchanged(
            kinds in prop::collection::vec((any::<bool>(), any::<bool>()), 1..40),
            codec in 0u8..5,
            horizon in prop::option::of(0i64..1 << 50),
        ) {
            let (tombstones, mut kept): (Vec<bool>, Vec<bool>) = kinds.into_iter().unzip();
            kept[0] = true;
            let codec = Codec::from_id(codec).unwrap();
            let bytes = batch(codec, &tombstones);
            let output = rewrite(&bytes, &kept, horizon);
            let (before, after) = (BatchView::parse(&bytes).unwrap(), BatchView::parse(&output).unwrap());
            prop_assert!(after.crc_is_valid() && after.bytes().len() == output.len());
            prop_assert_eq!((after.base_offset(), after.last_offset()), (100, before.last_offset()));
            prop_assert_eq!((after.last_sequence(), after.codec()), (before.last_sequence(), Ok(codec)));
            prop_assert_eq!(after.delete_horizon_ms(), horizon);
            let records = |bytes: &Bytes| -> Vec<_> { Records::new(bytes).unwrap().map(Result::unwrap).collect() };
            let mut index = 0;
            let mut expected = records(&bytes);
            expected.retain(|_| { index += 1; kept[index - 1] });
            prop_assert_eq!(Some(after.max_timestamp()), expected.iter().map(|record| record.timestamp).max());
            prop_assert_eq!(records(&output), expected);
            // An existing delete horizon does not change.
            let all = vec![true; kept.iter().filter(|&&kept| kept).count()];
            if !output.is_empty() && all.len() == kept.len() {
                prop_assert_eq!(rewrite(&output, &all, None), output);
            }
        }
    }
}
