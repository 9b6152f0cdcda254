//! Memory accounting for all open logs of a node: producer state, segments, and the indexes of active segments.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::Header;

use super::Log;
use super::producer_memory::{FloodedTopic, ProducerMemory, ProducerPressure, TopicAccount};
use super::tail::{LEASED_BYTES, Tail};
use super::writer::OpenLog;
use crate::Origin;
use crate::error::StorageError;
use crate::options::LogOptions;
use crate::producers::Producers;

/// The memory use of all logs that have this value in their options. Clones share the counters.
#[derive(Clone, Debug)]
pub struct LogMemory {
    counts: Arc<Counts>,
    /// The topic that producer state is charged to.
    topic: Arc<TopicAccount>,
}

#[derive(Debug)]
struct Counts {
    producers: ProducerMemory,
    indexes: AtomicUsize,
    segments: AtomicUsize,
    tails: AtomicUsize,
    tail_limit: AtomicUsize,
    segment_limit: usize,
}

impl LogMemory {
    /// The topics share `producer_limit` bytes for producer state. With `segment_limit` segments, only large ones roll.
    pub fn new(producer_limit: usize, segment_limit: usize) -> LogMemory {
        let (indexes, segments, tails, tail_limit) = Default::default();
        let producers = ProducerMemory::new(producer_limit);
        let counts = Arc::new(Counts { producers, indexes, segments, tails, tail_limit, segment_limit });
        LogMemory { counts, topic: Arc::default() }
    }

    /// The same memory for the logs of one topic, which has its own limit for producer state.
    pub fn for_topic(&self, name: &str) -> LogMemory {
        LogMemory { counts: self.counts.clone(), topic: self.counts.producers.account(name) }
    }

    /// Lets logs enlarge their tail caches while these and the indexes together stay within this many bytes.
    pub fn limit_tails(&self, bytes: usize) {
        self.counts.tail_limit.store(bytes, Ordering::Relaxed);
    }

    /// Bytes that enlarged tail caches may take. [`Log::release_tail`] frees those of a log.
    pub fn tail_bytes(&self) -> usize {
        self.counts.tails.load(Ordering::Relaxed)
    }

    pub(super) fn lease_tail(&self) -> Option<TailLease> {
        let used = self.tail_bytes();
        let limit = self.counts.tail_limit.load(Ordering::Relaxed);
        let is_granted = used + LEASED_BYTES + self.index_bytes() <= limit
            && self
                .counts
                .tails
                .compare_exchange(used, used + LEASED_BYTES, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok();
        is_granted.then(|| TailLease(self.clone()))
    }

    /// Segments of the logs that were opened for writing.
    pub fn segments(&self) -> usize {
        self.counts.segments.load(Ordering::Relaxed)
    }

    /// Is the segment limit reached, so that small segments do not roll?
    pub fn has_too_many_segments(&self) -> bool {
        self.segments() >= self.counts.segment_limit
    }

    /// The size of all producer state in bytes.
    pub fn producer_bytes(&self) -> usize {
        self.counts.producers.bytes()
    }

    /// How close this topic's producer state is to its limit.
    pub fn producer_pressure(&self) -> ProducerPressure {
        self.counts.producers.pressure(&self.topic)
    }

    /// If true, no topic's producer state is close to its limit.
    pub fn has_ample_producer_memory(&self) -> bool {
        self.counts.producers.is_ample()
    }

    /// Are the topics that are not close to their own limits together short of memory for producer state?
    pub fn is_short_of_producer_memory(&self) -> bool {
        self.counts.producers.is_short_for_all()
    }

    /// The topics with too many producer ids at this time of the monotonic clock, sorted by name.
    pub fn flooded_topics(&self, now: Duration) -> Vec<FloodedTopic> {
        self.counts.producers.flooded_topics(now)
    }

    pub(super) fn note_producer_eviction(&self, now: Duration) {
        self.counts.producers.note_eviction(&self.topic, now);
    }

    fn is_full(&self) -> bool {
        self.producer_pressure() == ProducerPressure::Full
    }

    /// Fails if the topic has no memory for one more producer. Evicting another one could duplicate its batches.
    pub(super) fn check_producers(&self) -> Result<(), StorageError> {
        if self.is_full() {
            return Err(StorageError::TooManyProducers { limit: self.counts.producers.limit_of(&self.topic) });
        }
        Ok(())
    }

    /// The size of the in-memory indexes in bytes. [`Log::evict_index`] and [`Log::roll`] free those of a log.
    pub fn index_bytes(&self) -> usize {
        self.counts.indexes.load(Ordering::Relaxed)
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
        Arc::ptr_eq(&self.topic, &other.topic)
    }
}

/// Memory for one enlarged tail cache. It has a fixed size, so that appends write no shared counter.
#[derive(Debug)]
pub(super) struct TailLease(LogMemory);

impl Drop for TailLease {
    fn drop(&mut self) {
        self.0.counts.tails.fetch_sub(LEASED_BYTES, Ordering::Relaxed);
    }
}

/// One log's contribution to the counters. Dropping it subtracts the contribution.
#[derive(Debug)]
pub(crate) struct Counted {
    of: LogMemory,
    part: Part,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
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
        match counted {
            Some(counted) if counted.of == *of => counted.set(part),
            _ => counted.insert(Counted { of: of.clone(), part: Part::default() }).set(part),
        }
    }

    fn set(&mut self, part: Part) {
        if part == self.part {
            return;
        }

        let counts = &self.of.counts;
        let before = std::mem::replace(&mut self.part, part);
        counts.producers.resize(&self.of.topic, before.producers, part.producers);
        // The addition wraps, so it also subtracts.
        counts.indexes.fetch_add(part.index.wrapping_sub(before.index), Ordering::Relaxed);
        counts.segments.fetch_add(part.segments.wrapping_sub(before.segments), Ordering::Relaxed);
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set(Part::default());
    }
}

impl OpenLog {
    /// Does this batch's producer go into the producer state? A marker cannot be rejected. If memory is full, a marker
    /// of an unknown producer creates no entry, provided that transaction verification is on: the coordinator then
    /// rejects any late batch of that producer. A follower tracks every marker, because the leader may have done so.
    pub(super) fn remembers(&self, options: &LogOptions, batch: &Header, origin: Origin) -> bool {
        let is_dispensable = batch.is_control()
            && origin != Origin::Replication
            && options.transaction_verification
            && options.memory.is_full();
        batch.has_producer_id() && (!is_dispensable || self.producers.knows(batch.producer_id()))
    }
}

impl Log {
    /// Updates this log's contribution. Tables grow by doubling, so this rarely writes the shared counters.
    pub(super) fn count_memory(&self, open: &mut OpenLog) {
        self.count(&mut open.counted, &open.producers, open.active.segment.index_memory());
    }

    /// Like `count_memory`, given the size of the index in bytes.
    pub(super) fn count(&self, counted: &mut Option<Counted>, producers: &Producers, index: usize) {
        Counted::update(counted, &self.options.load().memory, producers, index, self.segment_count());
    }

    /// Empties the tail cache. The next writes fill it again.
    pub fn release_tail(&self) {
        drop::<Tail>(self.publish(|state, _| std::mem::take(&mut state.tail)));
    }

    /// Moves the active segment's index entries to their files, except for the last few. Waits for the disk.
    pub fn evict_index(&self) -> Result<(), StorageError> {
        self.dir.check()?;
        let active = self.lock_writer().opened().map(|open| (self.truncation_count(), open.active.segment.clone()));
        let Some((truncations, segment)) = active else { return Ok(()) };
        self.unless_truncated(truncations, || segment.write_index().map(|()| segment.evict_index()))?;
        if let Some(open) = self.lock_writer().opened() {
            self.count_memory(open);
        }
        Ok(())
    }

    /// This log's contribution to [`LogMemory::index_bytes`].
    pub fn index_bytes(&self) -> usize {
        self.state.load().active().map_or(0, |segment| segment.index_memory())
    }
}
