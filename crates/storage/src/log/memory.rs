//! `LogMemory`: what grows with the records of open logs, counted for all logs of a node: their producers, their segments, and the indexes of
//! those that are being written.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use batch::Header;

use super::Log;
use super::tail::{LEASED_BYTES, Tail};
use super::writer::OpenLog;
use crate::Origin;
use crate::error::StorageError;
use crate::options::LogOptions;
use crate::producers::Producers;

/// What the logs take whose options have it. Clones count together.
#[derive(Clone, Debug)]
pub struct LogMemory(Arc<Counts>);

#[derive(Debug)]
struct Counts {
    producers: AtomicUsize,
    indexes: AtomicUsize,
    segments: AtomicUsize,
    tails: AtomicUsize,
    tail_limit: AtomicUsize,
    producer_limit: usize,
    segment_limit: usize,
}

impl LogMemory {
    /// While producers take so many bytes, logs refuse those that they do not know yet. While there are so many segments, only large ones are closed.
    pub fn new(producer_limit: usize, segment_limit: usize) -> LogMemory {
        let (producers, indexes, segments, tails, tail_limit) = Default::default();
        LogMemory(Arc::new(Counts { producers, indexes, segments, tails, tail_limit, producer_limit, segment_limit }))
    }

    /// Lets logs enlarge their tail caches while these and the indexes together stay within this many bytes.
    pub fn limit_tails(&self, bytes: usize) {
        self.0.tail_limit.store(bytes, Ordering::Relaxed);
    }

    /// Bytes that enlarged tail caches may take. [`Log::release_tail`] frees those of a log.
    pub fn tail_bytes(&self) -> usize {
        self.0.tails.load(Ordering::Relaxed)
    }

    pub(super) fn lease_tail(&self) -> Option<TailLease> {
        let (used, limit) = (self.tail_bytes(), self.0.tail_limit.load(Ordering::Relaxed));
        let is_granted = used + LEASED_BYTES + self.index_bytes() <= limit
            && self.0.tails.compare_exchange(used, used + LEASED_BYTES, Ordering::Relaxed, Ordering::Relaxed).is_ok();
        is_granted.then(|| TailLease(self.clone()))
    }

    /// Segments of the logs that were opened for writing.
    pub fn segments(&self) -> usize {
        self.0.segments.load(Ordering::Relaxed)
    }

    /// Are there so many that small ones are not closed?
    pub fn has_too_many_segments(&self) -> bool {
        self.segments() >= self.0.segment_limit
    }

    /// Bytes that producers take.
    pub fn producer_bytes(&self) -> usize {
        self.0.producers.load(Ordering::Relaxed)
    }

    fn is_full(&self) -> bool {
        self.producer_bytes() >= self.0.producer_limit
    }

    /// An error where there is no room for one more producer. Forgetting another one instead would let its batches in twice.
    pub(super) fn check_producers(&self) -> Result<(), StorageError> {
        if self.is_full() { Err(StorageError::TooManyProducers { limit: self.0.producer_limit }) } else { Ok(()) }
    }

    /// Bytes that indexes take. [`Log::evict_index`] and [`Log::roll`] free those of a log.
    pub fn index_bytes(&self) -> usize {
        self.0.indexes.load(Ordering::Relaxed)
    }
}

impl Default for LogMemory {
    /// Without a limit.
    fn default() -> LogMemory {
        LogMemory::new(usize::MAX, usize::MAX)
    }
}

impl PartialEq for LogMemory {
    fn eq(&self, other: &LogMemory) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// Memory for one enlarged tail cache. It has a fixed size, so that appends write no shared counter.
#[derive(Debug)]
pub(super) struct TailLease(LogMemory);

impl Drop for TailLease {
    fn drop(&mut self) {
        self.0.0.tails.fetch_sub(LEASED_BYTES, Ordering::Relaxed);
    }
}

/// One log's part of the counts; taken out of them when it is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    of: LogMemory,
    part: Part,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Part {
    producers: usize,
    index: usize,
    segments: usize,
}

impl Counted {
    /// Replaces the log's part if it has changed.
    pub(super) fn update(
        counted: &mut Option<Counted>,
        of: &LogMemory,
        producers: &Producers,
        index: usize,
        segments: usize,
    ) {
        let part = Part { producers: producers.bytes(), index, segments };
        if !counted.as_ref().is_some_and(|it| (&it.of, it.part) == (of, part)) {
            *counted = Some(Counted::new(of, part));
        }
    }

    fn new(of: &LogMemory, part: Part) -> Counted {
        of.0.producers.fetch_add(part.producers, Ordering::Relaxed);
        of.0.indexes.fetch_add(part.index, Ordering::Relaxed);
        of.0.segments.fetch_add(part.segments, Ordering::Relaxed);
        Counted { of: of.clone(), part }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.of.0.producers.fetch_sub(self.part.producers, Ordering::Relaxed);
        self.of.0.indexes.fetch_sub(self.part.index, Ordering::Relaxed);
        self.of.0.segments.fetch_sub(self.part.segments, Ordering::Relaxed);
    }
}

impl OpenLog {
    /// Is the producer of this batch to be remembered? A marker cannot be refused. Where there is no room, one that ends nothing here leaves no
    /// trace, provided that a late batch of its producer will be verified, and so refused, by the coordinator.
    /// A follower remembers every marker, because the leader may have done so.
    pub(super) fn remembers(&self, options: &LogOptions, batch: &Header, origin: Origin) -> bool {
        let is_dispensable = batch.is_control()
            && origin != Origin::Replication
            && options.transaction_verification
            && options.memory.is_full();
        batch.has_producer_id() && (!is_dispensable || self.producers.knows(batch.producer_id()))
    }
}

impl Log {
    /// Brings its part of the counts up to date. Tables grow by doubling, so this seldom touches what all logs share.
    pub(super) fn count_memory(&self, open: &mut OpenLog) {
        self.count(&mut open.counted, &open.producers, open.active.segment.index_memory());
    }

    /// The same, with so many bytes of index.
    pub(super) fn count(&self, counted: &mut Option<Counted>, producers: &Producers, index: usize) {
        Counted::update(counted, &self.options.load().memory, producers, index, self.segment_count());
    }

    /// Empties the tail cache. The next writes fill it again.
    pub fn release_tail(&self) {
        drop::<Tail>(self.publish(|state, _| std::mem::take(&mut state.tail)));
    }

    /// Moves the active segment's index entries to their files, except for the last few. Waits for the disk.
    pub fn evict_index(&self) -> Result<(), StorageError> {
        self.home.check()?;
        let active = self.lock_writer().opened().map(|open| (self.truncation_count(), open.active.segment.clone()));
        let Some((truncations, segment)) = active else { return Ok(()) };
        self.unless_truncated(truncations, || segment.write_index().map(|()| segment.evict_index()))?;
        if let Some(open) = self.lock_writer().opened() {
            self.count_memory(open);
        }
        Ok(())
    }

    /// Its part of [`LogMemory::index_bytes`].
    pub fn index_bytes(&self) -> usize {
        self.state.load().active().map_or(0, |segment| segment.index_memory())
    }
}
