//! The records that a consumer returns.

use std::collections::BTreeSet;

use batch::RecordHeader;
use bytes::Bytes;
use types::{Offset, TimestampMs, TopicPartition};

/// The source of a record's timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The producer set the timestamp.
    CreateTime,
    /// The broker set the timestamp when it appended the record.
    LogAppendTime,
}

/// A header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The key; text by convention.
    pub key: Bytes,
    /// The value.
    pub value: Option<Bytes>,
}

/// A consumed record.
///
/// The key, the value and the headers share the buffer of the fetch response. Copy them if you keep a few records for a
/// long time, so that the buffer can be freed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic and partition of the record.
    pub partition: TopicPartition,
    /// The offset of the record in its partition.
    pub offset: Offset,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp_ms: TimestampMs,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// The epoch of the leader that appended the record, if known.
    pub leader_epoch: Option<i32>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

/// The records of one poll. The records of each partition are in offset order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerRecords(pub(super) Vec<ConsumerRecord>);

impl ConsumerRecords {
    /// Returns the number of records.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns true if there are no records.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Iterates over the records.
    pub fn iter(&self) -> std::slice::Iter<'_, ConsumerRecord> {
        self.0.iter()
    }

    /// Returns the partitions that have records in this poll.
    pub fn partitions(&self) -> BTreeSet<TopicPartition> {
        self.0.iter().map(|record| record.partition.clone()).collect()
    }
}

impl IntoIterator for ConsumerRecords {
    type Item = ConsumerRecord;
    type IntoIter = std::vec::IntoIter<ConsumerRecord>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

impl<'a> IntoIterator for &'a ConsumerRecords {
    type Item = &'a ConsumerRecord;
    type IntoIter = std::slice::Iter<'a, ConsumerRecord>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

pub(super) fn header(header: RecordHeader) -> Header {
    Header { key: header.key, value: header.value }
}
