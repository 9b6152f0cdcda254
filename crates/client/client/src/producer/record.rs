//! The records that the producer sends, and the metadata that it returns for them.

use types::{Offset, TimestampMs, TopicPartition};

/// A record to send. It borrows its data, which [`Producer::send`](super::Producer::send) copies into a batch.
///
/// ```
/// use vltava_client::ProducerRecord;
///
/// let headers = [("trace", Some(&b"7f3a"[..]))];
/// let record = ProducerRecord::to("orders").key("customer-7").value("3 x tea").headers(&headers);
/// # let _ = record;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerRecord<'a> {
    /// The topic.
    pub topic: &'a str,
    /// The partition; `None` leaves the choice to the partitioner.
    pub partition: Option<i32>,
    /// The timestamp in milliseconds since the Unix epoch. With `None`, the producer uses the current time.
    pub timestamp_ms: Option<TimestampMs>,
    /// The key. The default partitioner sends records with the same key to the same partition.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

impl<'a> ProducerRecord<'a> {
    /// Creates a record for `topic` with no key, value or headers.
    pub fn to(topic: &'a str) -> ProducerRecord<'a> {
        ProducerRecord { topic, partition: None, timestamp_ms: None, key: None, value: None, headers: &[] }
    }

    /// Sets the partition, which bypasses the partitioner.
    #[must_use]
    pub fn partition(self, partition: i32) -> ProducerRecord<'a> {
        ProducerRecord { partition: Some(partition), ..self }
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp_ms(self, timestamp_ms: TimestampMs) -> ProducerRecord<'a> {
        ProducerRecord { timestamp_ms: Some(timestamp_ms), ..self }
    }

    /// Sets the key.
    #[must_use]
    pub fn key<K: AsRef<[u8]> + ?Sized>(self, key: &'a K) -> ProducerRecord<'a> {
        ProducerRecord { key: Some(key.as_ref()), ..self }
    }

    /// Sets the value.
    #[must_use]
    pub fn value<V: AsRef<[u8]> + ?Sized>(self, value: &'a V) -> ProducerRecord<'a> {
        ProducerRecord { value: Some(value.as_ref()), ..self }
    }

    /// Sets the headers. A header's value may be null.
    #[must_use]
    pub fn headers(self, headers: &'a [(&'a str, Option<&'a [u8]>)]) -> ProducerRecord<'a> {
        ProducerRecord { headers, ..self }
    }

    pub(super) fn header_bytes(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
        self.headers.iter().map(|(key, value)| (key.as_bytes(), *value))
    }
}

/// The position of a record that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The topic and partition.
    pub partition: TopicPartition,
    /// The record's offset. It is `None` with `acks=0`, and if the broker reported the batch as a duplicate without an
    /// offset.
    pub offset: Option<Offset>,
    /// The broker's timestamp if the topic uses `LogAppendTime`, or `None` if the record kept its own timestamp.
    pub log_append_time_ms: Option<TimestampMs>,
}
