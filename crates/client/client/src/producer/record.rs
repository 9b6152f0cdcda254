//! Records on their way in, and what is known of them once they are written.

use types::{Offset, TimestampMs, TopicPartition};

/// A record to send. It borrows: `send` copies it into its batch.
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
    /// Milliseconds since 1970 UTC; `None` is now.
    pub timestamp_ms: Option<TimestampMs>,
    /// The key. Records with the same key go to the same partition.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The headers, in order.
    pub headers: &'a [(&'a str, Option<&'a [u8]>)],
}

impl<'a> ProducerRecord<'a> {
    /// An empty record for this topic.
    pub fn to(topic: &'a str) -> ProducerRecord<'a> {
        ProducerRecord { topic, partition: None, timestamp_ms: None, key: None, value: None, headers: &[] }
    }

    /// Into this partition.
    #[must_use]
    pub fn partition(self, partition: i32) -> ProducerRecord<'a> {
        ProducerRecord { partition: Some(partition), ..self }
    }

    /// With this time, in milliseconds since 1970 UTC.
    #[must_use]
    pub fn timestamp_ms(self, timestamp_ms: TimestampMs) -> ProducerRecord<'a> {
        ProducerRecord { timestamp_ms: Some(timestamp_ms), ..self }
    }

    /// With this key.
    #[must_use]
    pub fn key<K: AsRef<[u8]> + ?Sized>(self, key: &'a K) -> ProducerRecord<'a> {
        ProducerRecord { key: Some(key.as_ref()), ..self }
    }

    /// With this value.
    #[must_use]
    pub fn value<V: AsRef<[u8]> + ?Sized>(self, value: &'a V) -> ProducerRecord<'a> {
        ProducerRecord { value: Some(value.as_ref()), ..self }
    }

    /// With these headers.
    #[must_use]
    pub fn headers(self, headers: &'a [(&'a str, Option<&'a [u8]>)]) -> ProducerRecord<'a> {
        ProducerRecord { headers, ..self }
    }

    pub(super) fn header_bytes(&self) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
        self.headers.iter().map(|(key, value)| (key.as_bytes(), *value))
    }
}

/// Where a record was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// Its partition.
    pub partition: TopicPartition,
    /// Its offset; `None` where the broker did not tell: with `acks=0`, and for a batch that it had already.
    pub offset: Option<Offset>,
    /// The time it was given by the broker, where the topic has `LogAppendTime`; `None` where its own time was kept.
    pub log_append_time_ms: Option<TimestampMs>,
}
