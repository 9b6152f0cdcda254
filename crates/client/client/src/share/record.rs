//! A record that a share consumer has acquired, and the ways to acknowledge it.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use types::TopicPartition;

use super::PartitionId;
use super::acknowledgements::AcknowledgeType;
use super::session::{Command, Inbox};
use crate::consumer::ConsumerRecord;

/// The state shared by all records of one partition in one ShareFetch response.
#[derive(Debug)]
pub(super) struct Acquisition {
    pub(super) id: PartitionId,
    pub(super) partition: TopicPartition,
    /// The sequence number of the fetch. It distinguishes two deliveries of one record.
    pub(super) serial: u64,
    pub(super) lock_timeout: Duration,
    /// The input of the session task that has fetched the records, and that sends their acknowledgements.
    pub(super) inbox: Arc<Inbox>,
}

/// A record that is locked for this member. Dropping it releases it, so an error or a panic never loses a record.
///
/// It may be moved to another task. Acknowledgements are sent in the background, and
/// [`ShareConsumer::commit`](crate::ShareConsumer::commit) waits for their results.
#[derive(Debug)]
#[must_use = "a record that is not accepted or rejected is delivered again"]
pub struct ShareRecord {
    pub(super) record: ConsumerRecord,
    pub(super) delivery_count: i16,
    pub(super) acquisition: Arc<Acquisition>,
    /// The acknowledgement to send when the record is dropped.
    pub(super) outcome: AcknowledgeType,
}

impl ShareRecord {
    /// Returns the number of times that the group has acquired this record, which is 1 for the first delivery.
    pub fn delivery_count(&self) -> i16 {
        self.delivery_count
    }

    /// The duration of the acquisition lock, counted from the fetch or the last renewal.
    pub fn lock_timeout(&self) -> Duration {
        self.acquisition.lock_timeout
    }

    /// Moves the key, the value and the headers out, so that a record that stays locked holds no fetched bytes.
    pub fn take_content(&mut self) -> ConsumerRecord {
        let key = self.record.key.take();
        let value = self.record.value.take();
        let headers = std::mem::take(&mut self.record.headers);
        ConsumerRecord { key, value, headers, ..self.record.clone() }
    }

    /// Marks the record as processed.
    pub fn accept(mut self) {
        self.outcome = AcknowledgeType::Accept;
    }

    /// Releases the record for redelivery. At the group's delivery limit, this is the same as `reject`.
    pub fn release(mut self) {
        self.outcome = AcknowledgeType::Release;
    }

    /// Marks the record as unprocessable, so that it is not delivered again. The record goes to the group's dead letter
    /// topic, if there is one.
    pub fn reject(mut self) {
        self.outcome = AcknowledgeType::Reject;
    }

    /// Restarts the acquisition lock (KIP-1222).
    pub fn renew(&self) {
        self.send(AcknowledgeType::Renew);
    }

    /// Passes an acknowledgement of this record to its session task.
    fn send(&self, kind: AcknowledgeType) {
        let inbox = &self.acquisition.inbox;
        // A closed session has released its records.
        let _ = inbox.commands.send(Command::Acknowledge(self.acquisition.clone(), self.offset, kind));
        // A commit compares this count with the last one to find the sessions that it must wait for.
        inbox.acknowledged.fetch_add(1, Ordering::Release);
    }
}

impl Deref for ShareRecord {
    type Target = ConsumerRecord;

    fn deref(&self) -> &ConsumerRecord {
        &self.record
    }
}

impl Drop for ShareRecord {
    fn drop(&mut self) {
        self.send(self.outcome);
    }
}
