//! `LogMemory`: what grows with the records of open logs, counted for all logs of a node: their producers, and the indexes of the segments
//! that are being written.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use runtime::Clock;

use super::Log;
use super::writer::OpenLog;
use crate::error::StorageError;

/// So long after a refusal, batches may arrive that were sent before their producer heard of it.
const ON_THEIR_WAY: Duration = Duration::from_secs(10);

/// What the logs take whose options have it. Clones count together.
#[derive(Clone, Debug)]
pub struct LogMemory(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    producers: AtomicUsize,
    indexes: AtomicUsize,
    producer_limit: usize,
}

impl LogMemory {
    /// While producers take so many bytes, logs refuse those that they do not know yet.
    pub fn new(producer_limit: usize) -> LogMemory {
        LogMemory(Arc::new(Counts { producers: AtomicUsize::new(0), indexes: AtomicUsize::new(0), producer_limit }))
    }

    /// Bytes that producers take.
    pub fn producer_bytes(&self) -> usize {
        self.0.producers.load(Ordering::Relaxed)
    }

    /// Bytes that indexes take. [`Log::roll`] frees those of a log.
    pub fn index_bytes(&self) -> usize {
        self.0.indexes.load(Ordering::Relaxed)
    }
}

impl Default for LogMemory {
    /// Without a limit.
    fn default() -> LogMemory {
        LogMemory::new(usize::MAX)
    }
}

impl PartialEq for LogMemory {
    fn eq(&self, other: &LogMemory) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// One log's part of the counts; taken out of them when it is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    of: LogMemory,
    producers: usize,
    index: usize,
}

impl Counted {
    fn new(of: &LogMemory, producers: usize, index: usize) -> Counted {
        of.0.producers.fetch_add(producers, Ordering::Relaxed);
        of.0.indexes.fetch_add(index, Ordering::Relaxed);
        Counted { of: of.clone(), producers, index }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.of.0.producers.fetch_sub(self.producers, Ordering::Relaxed);
        self.of.0.indexes.fetch_sub(self.index, Ordering::Relaxed);
    }
}

impl OpenLog {
    /// An error where the log would have to remember one more producer, whose batch has this sequence number, and there is no room for that.
    /// Forgetting another one instead would let its batches in twice.
    pub(super) fn admit_producer(
        &mut self,
        memory: &LogMemory,
        producer_id: i64,
        sequence: i32,
        clock: &Clock,
    ) -> Result<(), StorageError> {
        let limit = memory.0.producer_limit;
        let is_full = memory.producer_bytes() >= limit;
        // A producer that is not known may begin with any number: a batch must not overtake the one that was refused before it.
        let may_overtake = sequence != 0 && self.refused_at.is_some_and(|at| clock.monotonic() < at + ON_THEIR_WAY);
        if !(is_full || may_overtake) || self.producers.knows(producer_id) {
            return Ok(());
        }
        if is_full {
            self.refused_at = Some(clock.monotonic());
        }
        Err(StorageError::TooManyProducers { limit })
    }

    /// Brings its part of the counts up to date. Tables grow by doubling, so this seldom touches what all logs share.
    pub(super) fn count_in(&mut self, memory: &LogMemory) {
        let (producers, index) = (self.producers.bytes(), self.active.segment.index_memory());
        if !self.counted.as_ref().is_some_and(|it| (&it.of, it.producers, it.index) == (memory, producers, index)) {
            self.counted = Some(Counted::new(memory, producers, index));
        }
    }
}

impl Log {
    /// Its part of [`LogMemory::index_bytes`].
    pub fn index_bytes(&self) -> usize {
        self.state.load().active().map_or(0, |segment| segment.index_memory())
    }
}
