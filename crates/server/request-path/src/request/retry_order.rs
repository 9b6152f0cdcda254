//! `RetryOrder`: keeps the batches of a producer without idempotence in order while the Schema Registry is down.
//!
//! A batch with an unknown schema id then gets a retriable error. The batches in flight behind it can have known ids,
//! and would overtake it. They have no sequence numbers, so the connection remembers the failed batches of the partition
//! by their first records, and admits them only in their first order.
//!
//! Java's producer repeats its batches unchanged, but in any order. librdkafka keeps the order, but builds new batches.
//! Once the first batch has passed, the others wait for their turn instead of failing. Otherwise Java's producer would
//! add a new batch for each one that passes, and never get them all in order.

use std::collections::{BTreeMap, VecDeque};
use std::hash::BuildHasher;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use batch::{BatchView, DecompressionLimit, walk_records};
use foldhash::fast::FixedState;
use parking_lot::Mutex;
use types::Uuid;

/// A producer that has not repeated a batch for this long has given it up. Clients back off for about a second.
const RETRY_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARTITIONS: usize = 1024;
/// The batches of one partition whose order is remembered. Further ones wait for all of these.
const MAX_BATCHES: usize = 32;

/// The topic's id and the partition's number.
pub type PartitionKey = (Uuid, i32);

/// Recognizes a batch when the producer sends it again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    /// Without the timestamp, because some clients set that for each attempt.
    first_record: u64,
    whole: u64,
}

impl Fingerprint {
    /// `None` if the batch is idempotent or malformed.
    pub fn of(records: &[u8], max_decompressed_bytes: u64) -> Option<Fingerprint> {
        let batch = BatchView::parse(records).ok().filter(|batch| !batch.has_producer_id())?;
        let hasher = FixedState::default();
        let mut first_record = None;
        let walked = walk_records(&batch, DecompressionLimit::bytes(max_decompressed_bytes), |_, record, _| {
            first_record = Some(hasher.hash_one((record.key, record.value)));
            ControlFlow::Break(())
        });
        walked.ok()?;
        Some(Fingerprint { first_record: first_record?, whole: hasher.hash_one(batch.body()) })
    }
}

/// Whether a batch may be appended now.
#[derive(Debug, PartialEq, Eq)]
pub enum Admission {
    Now,
    /// The earlier batches pass again, so this one should wait for them.
    Soon,
    /// An earlier batch must be retried first.
    Later,
    /// The same, and the producer retries in the wrong order, so the caller also delays the error response.
    LaterAndReordered,
}

/// The failed batches of one connection.
#[derive(Debug, Default)]
pub struct RetryOrder {
    has_any: AtomicBool,
    partitions: Mutex<BTreeMap<PartitionKey, Failed>>,
}

#[derive(Debug, Default)]
struct Failed {
    /// In the order of their first arrival.
    batches: VecDeque<Fingerprint>,
    /// The index of the batch that a producer which keeps the order sends next.
    expected: usize,
    /// The last batch that was admitted has not failed again.
    is_recovering: bool,
    /// When the batches count as given up.
    until: Duration,
}

impl RetryOrder {
    #[inline]
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    /// An admitted batch has failed with a retriable error.
    pub fn note_failure(&self, partition: PartitionKey, batch: Fingerprint, now: Duration) {
        let mut partitions = self.partitions.lock();
        if partitions.len() >= MAX_PARTITIONS && !partitions.contains_key(&partition) {
            return;
        }

        let failed = partitions.entry(partition).or_default();
        // The batch was admitted, so it precedes all that are listed.
        failed.batches.push_front(batch);
        failed.batches.truncate(MAX_BATCHES);
        // A producer that keeps the order sends the batch behind the failed one next.
        failed.expected = 1;
        failed.is_recovering = false;
        failed.until = now + RETRY_TIMEOUT;
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Decides whether a batch may be appended now.
    /// `batch` is called only if the partition has failed batches.
    pub fn admit(
        &self,
        partition: PartitionKey,
        batch: impl FnOnce() -> Option<Fingerprint>,
        now: Duration,
    ) -> Admission {
        let mut partitions = self.partitions.lock();
        partitions.retain(|_, failed| now < failed.until && !failed.batches.is_empty());
        self.has_any.store(!partitions.is_empty(), Ordering::Relaxed);

        let Some(failed) = partitions.get_mut(&partition) else { return Admission::Now };
        // A batch without a fingerprint is idempotent or malformed, and the log deals with it.
        batch().map_or(Admission::Now, |batch| failed.admit(batch, now))
    }
}

impl Failed {
    /// Admits a batch only if it is the oldest in the list. A batch that is not listed joins the end of the list,
    /// because it must follow the failed ones.
    fn admit(&mut self, batch: Fingerprint, now: Duration) -> Admission {
        // The list is full. The batch is rejected without being remembered.
        let Some(index) = self.position_of(batch) else { return Admission::Later };
        // The oldest failed batch has its turn. If it fails again, `note_failure` puts it back.
        if index == 0 {
            self.batches.pop_front();
            self.expected = 0;
            self.is_recovering = true;
            self.until = now + RETRY_TIMEOUT;
            return Admission::Now;
        }
        // The last admitted batch has not failed, so the caller can hold this one until its turn.
        if self.is_recovering {
            return Admission::Soon;
        }

        // The batch is rejected either way. `expected` only shows whether the retries arrive in their original order.
        let expected = std::mem::replace(&mut self.expected, index + 1);
        if index == expected { Admission::Later } else { Admission::LaterAndReordered }
    }

    /// Finds a batch or adds it. `None` if there is no room for it.
    fn position_of(&mut self, batch: Fingerprint) -> Option<usize> {
        if let Some(index) = self.batches.iter().position(|earlier| *earlier == batch) {
            return Some(index);
        }
        // A producer that has built a batch again builds the later ones again too, and they start at other records.
        if let Some(index) = self.batches.iter().position(|earlier| earlier.first_record == batch.first_record) {
            self.batches.truncate(index);
        }
        if self.batches.len() >= MAX_BATCHES {
            return None;
        }

        // A new batch is not a retry, so it never counts as reordered.
        self.expected = self.batches.len();
        self.batches.push_back(batch);
        Some(self.expected)
    }
}
