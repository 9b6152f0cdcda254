//! Checks and decodes metadata batches that come from another node.

use batch::{BatchError, Records};
use bytes::Bytes;
use quorum::{BatchInfo, Batches, ControlRecord};
use types::{Offset, TimestampMs};

/// Fetched batches that passed all checks.
#[derive(Default)]
pub(super) struct Fetched {
    pub(super) batches: Batches,
    /// The number of metadata records.
    pub(super) records: u64,
    /// The timestamp of the last batch.
    pub(super) last_ms: TimestampMs,
}

/// Checks the CRC of every batch and decodes every record, so that no unreadable record is appended to the log. An
/// incomplete batch at the end is left out, because the size limit of a fetch can cut a response within a batch.
pub(super) fn decode(bytes: &Bytes) -> Result<Fetched, String> {
    let mut fetched = Fetched::default();
    let mut length = 0;
    for batch in batch::Batches::new(bytes) {
        let batch = match batch {
            Err(BatchError::Incomplete { .. }) => break,
            batch => batch.map_err(|error| error.to_string())?,
        };
        batch.check_crc().map_err(|error| error.to_string())?;

        let base_offset = batch.base_offset();
        let delta = batch.last_offset_delta();
        // The offset after the batch must be representable too.
        let last_offset = base_offset.checked_add(delta.into()).filter(|&last| last < Offset::MAX);
        let last_offset = last_offset.ok_or("a batch's offsets overflow")?;
        let mut info = BatchInfo { base_offset, last_offset, epoch: batch.leader_epoch(), control: Vec::new() };

        for record in Records::new(&bytes.slice_ref(batch.bytes())).map_err(|error| error.to_string())? {
            let record = record.map_err(|error| error.to_string())?;
            let offset = record.offset;
            let value = record.value.unwrap_or_default();
            let invalid = |error: &dyn std::fmt::Display| format!("record {offset}: {error}");
            if !(base_offset..=last_offset).contains(&offset) {
                return Err(invalid(&"its offset is outside its batch"));
            }
            if batch.is_control() {
                let key = record.key.unwrap_or_default();
                // A control record of an unknown type is skipped.
                info.control.extend(ControlRecord::read(&key, value).map_err(|error| invalid(&error))?);
            } else {
                // The record is decoded only as a check. The node reads it from its log again when it is committed.
                internal_records::metadata::decode(value).map_err(|error| invalid(&error))?;
                fetched.records += 1;
            }
        }

        length += batch.bytes().len();
        fetched.last_ms = batch.max_timestamp();
        fetched.batches.batches.push(info);
    }

    fetched.batches.bytes = bytes.slice(..length);
    Ok(fetched)
}
