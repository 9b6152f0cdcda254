//! Records on their way out.

use std::collections::BTreeSet;

use batch::RecordHeader;
use bytes::Bytes;
use types::{Offset, TimestampMs, TopicPartition};

/// Whose time a record carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TimestampType {
    /// The producer's.
    CreateTime,
    /// The broker's, when it was written.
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

/// A record that was read. Key, value and headers share the buffer in which they arrived: whoever keeps a few records of many for
/// long should copy them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offset.
    pub offset: Offset,
    /// Its time, in milliseconds since 1970 UTC.
    pub timestamp_ms: TimestampMs,
    /// Whose time that is.
    pub timestamp_type: TimestampType,
    /// The epoch of the leader that wrote it, where it is known.
    pub leader_epoch: Option<i32>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

/// The records of one poll, those of a partition in their order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConsumerRecords(pub(super) Vec<ConsumerRecord>);

impl ConsumerRecords {
    /// How many there are.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Are there none?
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One after the other.
    pub fn iter(&self) -> std::slice::Iter<'_, ConsumerRecord> {
        self.0.iter()
    }

    /// The partitions that they come from.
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
