//! Whether a log takes a batch of a producer that it does not know.
//!
//! Such a producer may begin with any sequence number. So where its first batch is refused for a shortage that passes, the second, which is on
//! its way already, would be written, and the first would then be out of order for good.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use batch::Header;
use parking_lot::Mutex;

use super::writer::OpenLog;
use super::{Log, LogMemory};
use crate::error::StorageError;

/// So long after a refusal, batches may arrive that were sent before their producer heard of it.
const ON_THEIR_WAY: Duration = Duration::from_secs(10);
/// So many producers are told apart. Where more were refused, any producer may have been.
const NAMED: usize = 16;

/// What a log has refused lately.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    /// On the clock's monotonic scale, in nanoseconds: from then on, none of them counts.
    until: AtomicU64,
    lately: Mutex<Lately>,
}

#[derive(Debug, Default)]
struct Lately {
    named: Vec<Refused>,
    /// Until then there are others.
    others_until: Duration,
}

/// The earliest batch of a producer that must come again.
#[derive(Debug)]
struct Refused {
    producer_id: i64,
    sequence: i32,
    until: Duration,
}

impl Log {
    /// An error where the producer is not known, and there is no memory for it, or its batch with this sequence number could overtake another.
    pub(super) fn admit_producer(
        &self,
        open: &OpenLog,
        memory: &LogMemory,
        producer_id: i64,
        sequence: i32,
    ) -> Result<(), StorageError> {
        let room = memory.check_producers();
        if room.is_ok() && open.producers.is_full() && !open.producers.knows(producer_id) {
            memory.note_producer_eviction(self.clock.monotonic());
        }
        let may_overtake = sequence > 0 && self.may_overtake(producer_id, sequence);
        if (room.is_ok() && !may_overtake) || open.producers.knows(producer_id) {
            return Ok(());
        }
        room.and(Err(StorageError::MayOvertake { producer_id, sequence }))
    }

    /// May an earlier batch of this producer have been rejected just now?
    pub fn may_overtake(&self, producer_id: i64, sequence: i32) -> bool {
        if !self.is_before(&self.refusals.until) {
            return false;
        }
        let (now, lately) = (self.clock.monotonic(), self.refusals.lately.lock());
        let own = lately.named.iter().find(|it| it.producer_id == producer_id && now < it.until);
        own.map_or(now < lately.others_until, |refused| sequence > refused.sequence)
    }

    /// This batch was not written, for this reason. To be called before the next one gets its turn.
    pub(super) fn note_refused_batch(&self, batch: &Header, error: &StorageError) {
        self.note_refusal(batch.producer_id(), batch.base_sequence(), error);
    }

    /// The same by producer and sequence number.
    pub(super) fn note_refusal(&self, producer_id: i64, sequence: i32, error: &StorageError) {
        if error.is_shortage() {
            self.note_rejected_batch(producer_id, sequence);
        }
    }

    /// A batch was rejected with an error that its producer retries. If the log does not know the producer, it rejects
    /// the later batches until this one arrives again.
    pub fn note_rejected_batch(&self, producer_id: i64, sequence: i32) {
        if producer_id < 0 || sequence < 0 {
            return;
        }
        let (now, mut lately) = (self.clock.monotonic(), self.refusals.lately.lock());
        let until = now + ON_THEIR_WAY;
        self.refusals.until.store(until.as_nanos() as u64, Ordering::Relaxed);
        lately.named.retain(|it| now < it.until);
        if let Some(earlier) = lately.named.iter_mut().find(|it| it.producer_id == producer_id) {
            (earlier.sequence, earlier.until) = (earlier.sequence.min(sequence), until);
        } else if lately.named.len() < NAMED && lately.others_until <= now {
            lately.named.push(Refused { producer_id, sequence, until });
        } else {
            // Also while there are others: it may be one of them, and this not its earliest batch.
            lately.others_until = until;
        }
    }
}
