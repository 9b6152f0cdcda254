//! The fetched batches of one partition, decoded record by record and filtered by the isolation level.
//!
//! With `read_committed`, the broker returns data up to the last stable offset and lists the aborted transactions with
//! their first offsets. From such an offset, the producer's transactional batches are skipped up to its abort marker.

use std::collections::{BTreeSet, VecDeque};

use batch::{BatchView, DecompressionLimit, EndTransactionMarker, Records};
use bytes::{Buf, Bytes};
use types::{Offset, TopicPartition};

use super::error::ConsumerError;
use super::records::{ConsumerRecord, TimestampType, header};
use crate::IsolationLevel;

/// One partition's records from a fetch response.
#[derive(Debug)]
pub(crate) struct Fetched {
    pub(super) partition: TopicPartition,
    /// The batches that have not been decoded yet.
    rest: Bytes,
    /// The batch that is being read, and the epoch in which it was written.
    current: Option<(Records, Option<i32>)>,
    /// The offset of the next record to return.
    next_offset: Offset,
    /// The leader epoch of the batch that precedes `next_offset`.
    leader_epoch: Option<i32>,
    /// Aborted transactions that have not begun yet: first offset, producer.
    aborted: VecDeque<(Offset, i64)>,
    /// The producers whose current transaction is aborted.
    aborting: BTreeSet<i64>,
    isolation: IsolationLevel,
    check_crcs: bool,
    /// Replaces the default limit on the decompressed size of a batch.
    pub(crate) decompression_limit: Option<DecompressionLimit>,
    /// A record with more headers is an error.
    pub(crate) max_headers: i32,
    /// The end offset of a batch that has a valid header but unreadable records. A reader that skips errors can
    /// continue there.
    pub(crate) failed_batch_end: Option<Offset>,
    /// The tag and the size of the response. Its partitions share one buffer.
    /// The tag identifies the response, so that the consumer counts its memory only once.
    pub(super) response: (u64, usize),
    /// The size of the current batch, if it has been decompressed into a separate buffer.
    pub(super) decompressed_bytes: usize,
}

impl Fetched {
    /// `aborted` lists the first offset and producer id of each aborted transaction, in any order.
    /// `offset` is the fetch offset, before which records are skipped.
    pub(crate) fn new(
        partition: TopicPartition,
        batches: Bytes,
        offset: Offset,
        aborted: Vec<(Offset, i64)>,
        isolation: IsolationLevel,
        check_crcs: bool,
    ) -> Fetched {
        let mut aborted = aborted;
        aborted.sort_unstable();
        Fetched {
            partition,
            rest: batches,
            current: None,
            next_offset: offset,
            leader_epoch: None,
            aborted: aborted.into(),
            aborting: BTreeSet::new(),
            isolation,
            check_crcs,
            decompression_limit: None,
            max_headers: i32::MAX,
            failed_batch_end: None,
            // The fetcher sets this once it has handled the whole response.
            response: (0, 0),
            decompressed_bytes: 0,
        }
    }

    /// The size of the batches that have not been decoded yet.
    pub(super) fn unread_bytes(&self) -> usize {
        self.rest.len()
    }

    /// The offset after the last record that was returned or skipped.
    pub(crate) fn next_offset(&self) -> Offset {
        self.next_offset
    }

    /// The leader epoch of the last record that was returned or skipped.
    pub(super) fn leader_epoch(&self) -> Option<i32> {
        self.leader_epoch
    }

    /// The next record; `None` at the end. After an error, the unread records and batches are dropped.
    pub(crate) fn next(&mut self) -> Option<Result<ConsumerRecord, ConsumerError>> {
        loop {
            let Some((records, epoch)) = &mut self.current else {
                match self.next_batch() {
                    Ok(true) => continue,
                    Ok(false) => return None,
                    Err(reason) => return Some(Err(self.corrupt(reason))),
                }
            };
            let is_log_append_time = records.header().timestamp_type() == batch::TimestampType::LogAppendTime;
            let batch_end = records.header().next_offset();
            match records.next() {
                None => {
                    // Compaction may have removed the batch's last records, so the position moves to the end of the
                    // batch.
                    let epoch = *epoch;
                    self.current = None;
                    self.skip_to(batch_end, epoch);
                }
                // Brokers return whole batches, so skip the records before the fetch offset.
                Some(Ok(record)) if record.offset < self.next_offset => {}
                Some(Ok(record)) => {
                    self.next_offset = record.offset.saturating_add(1);
                    self.leader_epoch = *epoch;
                    return Some(Ok(ConsumerRecord {
                        partition: self.partition.clone(),
                        offset: record.offset,
                        timestamp_ms: record.timestamp,
                        timestamp_type: if is_log_append_time {
                            TimestampType::LogAppendTime
                        } else {
                            TimestampType::CreateTime
                        },
                        leader_epoch: *epoch,
                        key: record.key,
                        value: record.value,
                        headers: record.headers.into_iter().map(header).collect(),
                    }));
                }
                Some(Err(error)) => {
                    // Stop reading this response, or every call would return the same error.
                    self.current = None;
                    self.rest.clear();
                    self.failed_batch_end = Some(batch_end);
                    return Some(Err(self.corrupt(error.to_string())));
                }
            }
        }
    }

    /// Opens the next batch that has records to return. Returns false at the end.
    /// An error is the reason why the batch is corrupt.
    fn next_batch(&mut self) -> Result<bool, String> {
        while !self.rest.is_empty() {
            // Unlike `parse`, `parse_stored` also accepts the record formats 0 and 1.
            let view = match BatchView::parse_stored(&self.rest) {
                Ok(view) => view,
                // Brokers truncate the last batch at the fetch size limit.
                Err(batch::BatchError::Incomplete { .. }) => return Ok(false),
                Err(error) => return Err(self.discard_remaining(&error)),
            };
            let size = view.bytes().len();
            if self.check_crcs
                && let Err(error) = view.check_crc()
            {
                return Err(self.discard_remaining(&error));
            }

            let header = *view.header();
            let batch_bytes = self.rest.slice(..size);
            // This also tracks the aborted transactions, so it must see even the batches before the fetch offset.
            let is_skipped = self.should_skip(&header, &batch_bytes);
            self.rest.advance(size);
            let epoch = Some(header.leader_epoch()).filter(|epoch| *epoch >= 0);
            if is_skipped || header.next_offset() <= self.next_offset {
                self.skip_to(header.next_offset(), epoch);
                continue;
            }

            // The limit keeps a small batch from decompressing to a huge size. By default it depends on the batch's
            // size.
            let limit = self.decompression_limit.unwrap_or_else(|| DecompressionLimit::for_stored(size));
            let records = Records::with_limit(&batch_bytes, limit).map_err(|error| {
                self.failed_batch_end = Some(header.next_offset());
                self.discard_remaining(&error)
            })?;
            // Records that are larger than the stored batch have been decompressed into a buffer of their own. Others
            // are not counted.
            self.decompressed_bytes = if records.unread_bytes() > size { records.unread_bytes() } else { 0 };
            self.current = Some((records.limit_headers(self.max_headers), epoch));
            return Ok(true);
        }
        Ok(false)
    }

    /// Skips all offsets before `until`.
    /// `epoch` is the leader epoch of the skipped batch. The position never moves back.
    fn skip_to(&mut self, until: Offset, epoch: Option<i32>) {
        if until > self.next_offset {
            self.next_offset = until;
            self.leader_epoch = epoch;
        }
    }

    /// Drops the unread batches, so that the error is returned only once. Returns the error's message.
    fn discard_remaining(&mut self, error: &batch::BatchError) -> String {
        self.rest.clear();
        error.to_string()
    }

    /// Whether the batch is skipped: a control batch, or part of an aborted transaction.
    fn should_skip(&mut self, header: &batch::Header, batch_bytes: &Bytes) -> bool {
        if self.isolation == IsolationLevel::ReadCommitted && header.has_producer_id() {
            // Each aborted transaction that has begun by the end of this batch marks its producer.
            while let Some((_, producer)) = self.aborted.front().filter(|(first, _)| *first <= header.last_offset()) {
                self.aborting.insert(*producer);
                self.aborted.pop_front();
            }
            if header.is_control() {
                // The abort marker ends the transaction, so the producer's later batches are read again.
                if is_abort(batch_bytes) {
                    self.aborting.remove(&header.producer_id());
                }
            } else if header.is_transactional() && self.aborting.contains(&header.producer_id()) {
                return true;
            }
        }
        header.is_control()
    }

    fn corrupt(&self, reason: String) -> ConsumerError {
        ConsumerError::Corrupt { partition: self.partition.clone(), offset: self.next_offset, reason }
    }
}

/// Whether the control batch is an abort marker.
fn is_abort(batch_bytes: &Bytes) -> bool {
    let record = Records::new(batch_bytes).ok().and_then(|mut records| records.next()).and_then(Result::ok);
    let marker = record
        .and_then(|record| EndTransactionMarker::parse(record.key.as_deref(), record.value.as_deref()).ok().flatten());
    marker.is_some_and(|marker| !marker.committed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use batch::BatchBuilder;

    /// Builds a batch at an offset. It is transactional if a producer is given.
    fn values(offset: Offset, producer: Option<i64>, values: &[&str]) -> Bytes {
        let mut builder = BatchBuilder::new(offset).leader_epoch(4);
        if let Some(id) = producer {
            builder = builder.producer(id, 0, 0).transactional();
        }
        for value in values {
            builder.append(1, None, Some(value.as_bytes()), &[]);
        }
        builder.build().expect("records")
    }

    fn marker(offset: Offset, producer: i64, committed: bool) -> Bytes {
        let marker = EndTransactionMarker { committed, coordinator_epoch: 0 };
        let mut bytes = BatchBuilder::end_transaction(producer, 0, 1, marker).build().expect("a marker").to_vec();
        bytes[..8].copy_from_slice(&offset.to_be_bytes());
        bytes.into()
    }

    fn read(
        batches: &[Bytes],
        offset: Offset,
        aborted: Vec<(Offset, i64)>,
        isolation: IsolationLevel,
    ) -> (Vec<String>, Offset) {
        let mut fetched =
            Fetched::new(TopicPartition::new("t", 0), batches.concat().into(), offset, aborted, isolation, true);
        let mut found = Vec::new();
        while let Some(record) = fetched.next() {
            let record = record.expect("intact");
            found.push(String::from_utf8_lossy(record.value.as_deref().unwrap_or_default()).into_owned());
        }
        (found, fetched.next_offset())
    }

    #[test]
    fn records_before_the_offset_are_skipped_and_markers_move_the_position() {
        let batches = [values(10, None, &["a", "b", "c"]), values(13, Some(1), &["d"]), marker(14, 1, true)];
        let expected = (["b", "c", "d"].map(str::to_owned).to_vec(), 15);
        assert_eq!(read(&batches, 11, Vec::new(), IsolationLevel::ReadUncommitted), expected);
        assert_eq!(read(&batches, 11, Vec::new(), IsolationLevel::ReadCommitted), expected);
    }

    #[test]
    fn messages_of_format_1_are_read() {
        // Size, CRC-32, magic, attributes, timestamp, no key, and the value "old".
        let message = |offset: Offset| -> Bytes {
            let body: &[u8] = b"\0\0\0\x19\x03\xaa\xe6\x70\x01\0\0\0\0\0\0\0\0\x01\xff\xff\xff\xff\0\0\0\x03old";
            [&offset.to_be_bytes()[..], body].concat().into()
        };
        let batches = [message(0), message(1), values(2, None, &["new"])];
        let expected = (["old", "new"].map(str::to_owned).to_vec(), 3);
        assert_eq!(read(&batches, 1, Vec::new(), IsolationLevel::ReadCommitted), expected);
    }

    #[test]
    fn read_committed_skips_aborted_transactions() {
        let batches = [
            values(0, Some(1), &["no 1"]),
            values(1, Some(2), &["yes 2"]),
            values(2, None, &["plain"]),
            marker(3, 1, false),
            values(4, Some(1), &["yes 1"]),
            marker(5, 1, true),
            marker(6, 2, true),
            values(7, Some(2), &["no 2"]),
            marker(8, 2, false),
        ];
        let aborted = vec![(7, 2), (0, 1)];
        let (committed, end) = read(&batches, 0, aborted.clone(), IsolationLevel::ReadCommitted);
        assert_eq!((committed, end), (["yes 2", "plain", "yes 1"].map(str::to_owned).to_vec(), 9));
        let (all, _) = read(&batches, 0, aborted, IsolationLevel::ReadUncommitted);
        assert_eq!(all.len(), 5);
    }

    #[test]
    fn skipped_batch_updates_the_leader_epoch() {
        let mut marker = marker(1, 1, true).to_vec();
        batch::set_leader_epoch(&mut marker, 6);
        for (batches, expected) in [(marker, (2, Some(6))), (Vec::new(), (1, None))] {
            let partition = TopicPartition::new("t", 0);
            let isolation = IsolationLevel::ReadCommitted;
            let mut fetched = Fetched::new(partition, batches.into(), 1, Vec::new(), isolation, true);
            assert!(fetched.next().is_none());
            assert_eq!((fetched.next_offset(), fetched.leader_epoch()), expected);
        }
    }

    #[test]
    fn incomplete_batch_is_left_for_the_next_fetch() {
        let batch_bytes = values(0, None, &["a"]);
        let mut truncated = values(1, None, &["b"]);
        truncated.truncate(truncated.len() - 1);
        assert_eq!(
            read(&[batch_bytes, truncated], 0, Vec::new(), IsolationLevel::ReadUncommitted),
            (vec!["a".to_owned()], 1)
        );
    }

    #[test]
    fn corrupt_batch_is_reported_unless_crc_checks_are_off() {
        let mut bytes = [values(0, None, &["a"]), values(1, None, &["b"])].concat();
        let last = bytes.len() - 2;
        bytes[last] ^= 1;
        let fetched = |check_crcs| {
            let partition = TopicPartition::new("t", 0);
            let isolation = IsolationLevel::ReadUncommitted;
            Fetched::new(partition, bytes.clone().into(), 0, Vec::new(), isolation, check_crcs)
        };
        let mut checked = fetched(true);
        assert!(checked.next().expect("the first batch").is_ok());
        let corrupt = checked.next().expect("the second batch").expect_err("corrupt");
        assert!(matches!(corrupt, ConsumerError::Corrupt { offset: 1, .. }), "{corrupt}");
        assert!(checked.next().is_none());
        assert_eq!(checked.next_offset(), 1, "the position stays at the corrupt batch");
        let mut unchecked = fetched(false);
        assert!(unchecked.next().is_some_and(|record| record.is_ok()));
        assert!(unchecked.next().is_some_and(|record| record.is_ok()));
    }

    #[test]
    fn messages_of_formats_0_and_1_are_read_between_batches() {
        // Offset 11, no key and the value `two`, in each format.
        let messages = [
            "000000000000000b000000116732f40b0000ffffffff0000000374776f",
            "000000000000000b00000019de6ea12b010000000000000003e9ffffffff0000000374776f",
        ];
        for hex in messages {
            let bytes = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).expect("hex"));
            let batches = [bytes.collect(), values(12, None, &["new"])];
            let expected = (["two", "new"].map(str::to_owned).to_vec(), 13);
            assert_eq!(read(&batches, 11, Vec::new(), IsolationLevel::ReadCommitted), expected);
        }
    }
}
