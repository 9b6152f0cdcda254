//! `RejectedBatches`: idempotent batches of one connection that were rejected because their partition was not here.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use batch::BatchView;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::partition::Partition;

/// Batches that are remembered; the oldest gives way.
const MAX_BATCHES: usize = 1_024;
/// After this time, no batch that was sent before the producer got the error is still in flight.
const RETENTION: Duration = Duration::from_secs(10);

/// The earliest rejected batch of each producer and partition number. The topic may have been unknown.
#[derive(Debug, Default)]
pub(crate) struct RejectedBatches {
    has_any: AtomicBool,
    batches: Mutex<Vec<Rejected>>,
}

#[derive(Debug)]
struct Rejected {
    producer_id: i64,
    partition: i32,
    sequence: i32,
    until: Duration,
}

impl RejectedBatches {
    pub(crate) fn is_empty(&self) -> bool {
        !self.has_any.load(Ordering::Relaxed)
    }

    pub(crate) fn note(&self, partition: i32, records: &Bytes, now: Duration) {
        let Some(batch) = BatchView::parse(records).ok().filter(|batch| batch.has_producer_id()) else { return };
        let (producer_id, sequence, until) = (batch.producer_id(), batch.base_sequence(), now + RETENTION);
        let mut batches = self.batches.lock();
        match batches.iter_mut().find(|it| (it.producer_id, it.partition) == (producer_id, partition)) {
            Some(earlier) => (earlier.sequence, earlier.until) = (earlier.sequence.min(sequence), until),
            None => {
                if batches.len() == MAX_BATCHES {
                    batches.remove(0);
                }
                batches.push(Rejected { producer_id, partition, sequence, until });
            }
        }
        self.has_any.store(true, Ordering::Relaxed);
    }

    /// Tells a partition of the rejected batch that this one could overtake.
    pub(crate) fn pass_to(&self, partition: &Partition, records: &Bytes, now: Duration) {
        let Ok(batch) = BatchView::parse(records) else { return };
        let mut batches = self.batches.lock();
        batches.retain(|it| now < it.until);
        self.has_any.store(!batches.is_empty(), Ordering::Relaxed);
        if let Some(it) =
            batches.iter().find(|it| (it.producer_id, it.partition) == (batch.producer_id(), partition.number()))
        {
            partition.log().note_rejected_batch(it.producer_id, it.sequence);
        }
    }
}
