//! Converts stored batches into uncompressed messages of record format 0 or 1 (Kafka's down-conversion).
//!
//! ```text
//! offset 8 | length 4 | crc 4 | magic 1 | attributes 1 | timestamp 8 (format 1 only) | keyLength 4 key | valueLength 4 value
//! ```
//!
//! These formats have no headers and no transaction markers, so both are left out, as in Kafka 3.

use std::ops::ControlFlow;

use batch::{BatchError, BatchView, Batches, DecompressionLimit, RecordView, TimestampType, walk_records};
use types::Offset;

/// The attribute of a message whose timestamp is the broker's.
const LOG_APPEND_TIME: u8 = 0x08;

/// The messages for one partition of a response.
pub(super) struct MessageSet {
    pub(super) bytes: Vec<u8>,
    /// The offset from which records are still wanted. It also passes batches that yield no message.
    pub(super) next_offset: Offset,
    /// The record format: 0 or 1.
    magic: u8,
    max_bytes: usize,
}

impl MessageSet {
    /// Converts the records from `offset` on that fit into `max_bytes`. The first one is included even if it is larger.
    ///
    /// A batch that is incomplete or corrupt ends the set. That is an error only if nothing precedes the batch.
    /// `limit` is the maximum decompressed size of one batch.
    pub(super) fn convert(
        stored: &[u8],
        offset: Offset,
        magic: u8,
        max_bytes: usize,
        limit: DecompressionLimit,
    ) -> Result<MessageSet, BatchError> {
        let mut set = MessageSet { bytes: Vec::new(), next_offset: offset, magic, max_bytes };
        for batch in Batches::stored(stored) {
            match batch.and_then(|batch| set.add_batch(&batch, limit)) {
                Ok(ControlFlow::Continue(())) => {}
                // The offset has not moved, so no earlier batch has yielded anything.
                Err(error) if set.next_offset == offset => return Err(error),
                Ok(ControlFlow::Break(())) | Err(_) => break,
            }
        }
        Ok(set)
    }

    /// Adds the records of one batch. Breaks if one does not fit.
    fn add_batch(&mut self, batch: &BatchView<'_>, limit: DecompressionLimit) -> Result<ControlFlow<()>, BatchError> {
        // Each message gets a new checksum, so the consumer could not detect a corrupt batch.
        batch.check_crc()?;
        // A stored message of format 0 or 1 is first converted to a batch of format 2.
        if let Some(upgraded) = batch.upgraded(limit)? {
            return self.add_batch(&BatchView::parse(&upgraded)?, limit);
        }

        let mut flow = ControlFlow::Continue(());
        if !batch.is_control() {
            walk_records(batch, limit, |_, record, _| {
                flow = self.add_record(batch, record);
                flow
            })?;
        }
        if flow.is_continue() {
            self.next_offset = self.next_offset.max(batch.next_offset());
        }
        Ok(flow)
    }

    /// Appends a record of `batch` as one message, in the layout above. Breaks if it does not fit into `max_bytes`.
    fn add_record(&mut self, batch: &BatchView<'_>, record: RecordView<'_>) -> ControlFlow<()> {
        let offset = batch.base_offset().saturating_add(record.offset_delta.into());
        // The first batch can begin before the fetch offset.
        if offset < self.next_offset {
            return ControlFlow::Continue(());
        }

        let start = self.bytes.len();
        self.bytes.extend_from_slice(&offset.to_be_bytes());
        // The length and the checksum are filled in below.
        self.bytes.extend_from_slice(&[0; 8]);
        let checked_from = self.bytes.len();

        if self.magic == 0 {
            // The magic byte and the attributes.
            self.bytes.extend_from_slice(&[0, 0]);
        } else {
            let attributes = if batch.timestamp_type() == TimestampType::LogAppendTime { LOG_APPEND_TIME } else { 0 };
            self.bytes.extend_from_slice(&[self.magic, attributes]);
            self.bytes.extend_from_slice(&record.timestamp(batch).to_be_bytes());
        }
        // A length of -1 stands for null.
        for field in [record.key, record.value] {
            self.bytes.extend_from_slice(&field.map_or(-1, |bytes| bytes.len() as i32).to_be_bytes());
            self.bytes.extend_from_slice(field.unwrap_or(&[]));
        }
        // The first message stays even if it is too large, so that the consumer makes progress.
        if start > 0 && self.bytes.len() > self.max_bytes {
            self.bytes.truncate(start);
            return ControlFlow::Break(());
        }

        // These formats use CRC-32, not CRC-32C.
        let checked = &self.bytes[checked_from..];
        let crc = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, checked) as u32;
        let length = (size_of_val(&crc) + checked.len()) as i32;
        self.bytes[checked_from - 8..checked_from - 4].copy_from_slice(&length.to_be_bytes());
        self.bytes[checked_from - 4..checked_from].copy_from_slice(&crc.to_be_bytes());
        self.next_offset = offset.saturating_add(1);
        ControlFlow::Continue(())
    }
}
