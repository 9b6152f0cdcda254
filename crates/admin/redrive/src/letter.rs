//! The headers of a dead letter, and the check that a record is its original.

use bytes::Bytes;
use types::{Offset, TopicPartition, Uuid};
use vltava_client::ConsumerRecord;

use crate::Mismatch;

/// A record of a dead letter topic. Any producer can write one, so each header can be absent or wrong.
#[derive(Clone, Copy, Debug)]
pub struct Letter<'r>(pub &'r ConsumerRecord);

impl<'r> Letter<'r> {
    /// The last header with this name, if its value is UTF-8.
    fn header(self, name: &str) -> Option<&'r str> {
        let found = self.0.headers.iter().rfind(|header| header.key[..] == *name.as_bytes())?;
        str::from_utf8(found.value.as_deref()?).ok()
    }

    /// The share group in which the record failed.
    pub fn group(self) -> Option<&'r str> {
        self.header("__dlq.errors.group")
    }

    /// The partition and the offset of the original record.
    pub fn source(self) -> Option<(TopicPartition, Offset)> {
        let partition = self.header("__dlq.errors.partition")?.parse().ok()?;
        // A redrive reads up to the following offset, which must not overflow.
        let offset =
            self.header("__dlq.errors.offset")?.parse().ok().filter(|offset| (0..Offset::MAX).contains(offset))?;
        Some((TopicPartition::new(self.header("__dlq.errors.topic")?, partition), offset))
    }

    /// Whether it lacks the topic id that Vltava's brokers add.
    pub(crate) fn is_from_apache_kafka(self) -> bool {
        self.header("vltava.dlq.topic.id").is_none()
    }

    /// How often the record was delivered.
    pub fn delivery_count(self) -> Option<i16> {
        self.header("__dlq.errors.delivery.count")?.parse().ok()
    }

    /// Why the record is not delivered again.
    pub fn message(self) -> Option<&'r str> {
        self.header("__dlq.errors.message")
    }

    /// Why the letter has no copy of the record although its group enables copies: `too-large` or `unreadable`.
    pub fn omitted(self) -> Option<&'r str> {
        self.header("vltava.dlq.omitted")
    }

    /// The copy of the record's key and value, if it has one of them. A compacted topic's placeholders are no copy.
    pub fn copy(self) -> Option<(Option<Bytes>, Option<Bytes>)> {
        // In a compacted dead letter topic, the broker writes a unique key and a placeholder value, so that compaction
        // keeps the letter. This header names the replaced parts, and a copied key is in a header of its own.
        let placeholders = self.header("vltava.dlq.placeholder").unwrap_or_default();
        let key = match placeholders.contains("key") {
            true => self
                .0
                .headers
                .iter()
                .rfind(|header| header.key == "vltava.dlq.key")
                .and_then(|header| header.value.clone()),
            false => self.0.key.clone(),
        };
        let value = self.0.value.clone().filter(|_| !placeholders.contains("value"));
        (key.is_some() || value.is_some()).then_some((key, value))
    }

    /// Checks that the record at the letter's offset, in the topic with this id, is its original.
    /// A letter with neither a topic id nor a copy proves nothing, and passes only with `allow_unverified`.
    pub fn verify(self, found: &ConsumerRecord, topic_id: Uuid, allow_unverified: bool) -> Result<(), Mismatch> {
        // A recreated topic and an unclean leader reuse offsets, so Vltava's brokers add these two headers to identify
        // the original. Apache Kafka's letters lack them.
        let expected_id = self.header("vltava.dlq.topic.id");
        let expected_epoch = self.header("vltava.dlq.leader.epoch").and_then(|text| text.parse::<i32>().ok());
        let copy = self.copy();
        if copy.as_ref().is_some_and(|(key, value)| (key, value) != (&found.key, &found.value)) {
            Err(Mismatch::Differs)
        } else if expected_id.is_some_and(|id| id.parse::<Uuid>().ok() != Some(topic_id)) {
            Err(Mismatch::Recreated)
        // After a truncation, another leader may have written another record at the same offset.
        } else if expected_epoch.zip(found.leader_epoch).is_some_and(|(expected, actual)| expected != actual) {
            Err(Mismatch::Truncated)
        } else if expected_id.is_none() && copy.is_none() && !allow_unverified {
            Err(Mismatch::Unverified)
        } else {
            Ok(())
        }
    }
}
