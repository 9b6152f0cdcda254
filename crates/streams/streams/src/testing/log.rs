//! The topics of the test driver, and typed access to them.

use std::collections::BTreeMap;

use crate::codec::{Codec, CodecError, Field, SharedCodec};
use crate::store::Codecs;
use crate::task::{RecordRef, Route};
use crate::{Data, Headers};

/// A record as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RawRecord {
    /// The topic.
    pub topic: String,
    /// The partition. The driver sets it.
    pub partition: i32,
    /// The offset. The driver sets it.
    pub offset: i64,
    /// The key.
    pub key: Option<Vec<u8>>,
    /// The value.
    pub value: Option<Vec<u8>>,
    /// The timestamp in milliseconds.
    pub timestamp: i64,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl RawRecord {
    /// Creates a record without headers.
    pub fn new(topic: &str, key: Option<&[u8]>, value: Option<&[u8]>, timestamp: i64) -> RawRecord {
        RawRecord::copy(topic, RecordRef { key, value, timestamp, headers: Headers::default() })
    }

    pub(super) fn copy(topic: &str, record: RecordRef<'_>) -> RawRecord {
        let headers =
            record.headers.map(|(key, value)| (String::from_utf8_lossy(key).into(), value.map(Vec::from))).collect();
        let key = record.key.map(Vec::from);
        let value = record.value.map(Vec::from);
        RawRecord { topic: topic.to_owned(), partition: 0, offset: 0, key, value, timestamp: record.timestamp, headers }
    }
}

/// A decoded record: the key, the value and the timestamp.
pub type TestRecord<K, V> = (K, V, i64);

/// A topic with its codecs, for sending and reading records.
#[derive(Clone)]
pub struct TestTopic<K, V>(Codecs<K, V>);

impl<K: Data, V: Data> TestTopic<K, V> {
    /// Use [`Opt`](crate::codec::Opt) to send or read null keys and tombstones.
    pub fn new(name: &str, key: impl Codec<K>, value: impl Codec<V>) -> Self {
        let key = SharedCodec::new(key);
        let value = SharedCodec::new(value);
        TestTopic(Codecs {
            // `bound` tells each codec the topic and the part that it encodes, which a schema registry's codec needs.
            // `written` marks the topic as one that the application writes.
            key: key.bound(Field::key(name).written()),
            value: value.bound(Field::value(name).written()),
        })
    }

    pub(super) fn name(&self) -> &str {
        &self.0.key.field.topic
    }

    /// Encodes a record, and returns it with the route by which Kafka's default partitioner would choose its partition.
    pub(super) fn encode(&self, key: &K, value: &V, timestamp: i64) -> Result<(RawRecord, Route), CodecError> {
        let key = self.0.key.to_vec(Some(key))?;
        let value = self.0.value.to_vec(Some(value))?;
        let route = Route::of_key(key.as_ref().map(|key| self.0.key.codec.partition_key(key)));
        Ok((RawRecord::new(self.name(), key.as_deref(), value.as_deref(), timestamp), route))
    }

    pub(super) fn decode(&self, record: &RawRecord) -> Result<TestRecord<K, V>, CodecError> {
        let key = self.0.key.decode_nullable(record.key.as_deref())?;
        Ok((key, self.0.value.decode_nullable(record.value.as_deref())?, record.timestamp))
    }
}

/// The records of all topics, in the order in which they were written.
#[derive(Default)]
pub(super) struct Log {
    /// Each record with its encoded headers.
    records: Vec<(RawRecord, Vec<u8>)>,
    /// The positions of each partition's records.
    partitions: BTreeMap<(String, i32), Vec<usize>>,
    /// The positions of each topic's output records that the test has not read.
    unread: BTreeMap<String, Vec<usize>>,
}

impl Log {
    /// Appends a record and returns its position. A record without a partition goes to partition 0.
    /// The position counts the records of all topics. `is_output` marks a record of the topology, which the test can
    /// then read.
    pub fn append(&mut self, mut record: RawRecord, partition: Option<i32>, is_output: bool) -> usize {
        let position = self.records.len();
        let mut headers = Vec::new();
        record.partition = partition.unwrap_or(0);
        let positions = self.partitions.entry((record.topic.clone(), record.partition)).or_default();
        record.offset = positions.len() as i64;
        positions.push(position);
        if is_output {
            self.unread.entry(record.topic.clone()).or_default().push(position);
        }
        for (key, value) in record.headers.iter() {
            Headers::append(&mut headers, key.as_bytes(), value.as_deref());
        }
        self.records.push((record, headers));
        position
    }

    /// The record at a position, as an owned one and in the form that a task takes.
    pub fn get(&self, position: usize) -> (&RawRecord, RecordRef<'_>) {
        let (record, headers) = &self.records[position];
        let key = record.key.as_deref();
        let value = record.value.as_deref();
        (record, RecordRef { key, value, timestamp: record.timestamp, headers: Headers(headers) })
    }

    pub fn records(&self) -> impl Iterator<Item = &RawRecord> {
        self.records.iter().map(|(record, _)| record)
    }

    fn positions(&self, topic: &str, partition: i32) -> &[usize] {
        self.partitions.get(&(topic.to_owned(), partition)).map_or(&[], Vec::as_slice)
    }

    /// Returns the records of a partition with their offsets.
    pub fn partition(&self, topic: &str, partition: i32) -> impl Iterator<Item = (i64, RecordRef<'_>)> {
        (0..).zip(self.positions(topic, partition).iter().map(|position| self.get(*position).1))
    }

    pub fn end(&self, topic: &str, partition: i32) -> i64 {
        self.positions(topic, partition).len() as i64
    }

    /// Removes and returns the unread output of the topics that `is_wanted` selects, in the order in which it was
    /// written.
    pub fn take_unread(&mut self, is_wanted: &dyn Fn(&str) -> bool) -> Vec<RawRecord> {
        let mut positions: Vec<_> =
            self.unread.extract_if(.., |topic, _| is_wanted(topic)).flat_map(|(_, list)| list).collect();
        positions.sort_unstable();
        positions.into_iter().map(|position| self.records[position].0.clone()).collect()
    }
}
