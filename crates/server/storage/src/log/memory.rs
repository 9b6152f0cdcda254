//! The memory accounts of a node's open logs: producer state, segments, and the indexes and tail caches.

use std::sync::Arc;
use std::time::Duration;

use batch::Header;
use runtime::{Account, Charge, Permit};

use super::Log;
use super::producer_memory::{FloodedTopic, ProducerMemory, ProducerPressure, TopicAccount};
use super::tail::{LEASED_BYTES, Tail};
use super::writer::OpenLog;
use crate::Origin;
use crate::error::StorageError;
use crate::options::LogOptions;
use crate::producers::Producers;

/// The approximate memory usage of one open segment.
const SEGMENT_BYTES: usize = 512;

/// The limits of [`LogAccounts`].
#[derive(Clone, Copy, Debug)]
pub struct LogLimits {
    /// The limit for producer state, shared by all topics.
    pub producer_bytes: usize,
    /// The limit for the in-memory indexes and the enlarged tail caches together.
    pub index_bytes: usize,
    /// A log may enlarge its tail cache while the indexes and tail caches together stay within this many bytes.
    /// A tail cache holds a log's last small writes for readers at the log end.
    pub tail_bytes: usize,
    /// With this many segments, only large ones roll.
    pub segments: usize,
}

impl Default for LogLimits {
    /// No limits, and no enlarged tail caches.
    fn default() -> LogLimits {
        LogLimits { producer_bytes: usize::MAX, index_bytes: usize::MAX, tail_bytes: 0, segments: usize::MAX }
    }
}

/// The accounts to which a log charges its memory. Clones share them.
#[derive(Clone, Debug)]
pub struct LogAccounts {
    node: Arc<NodeAccounts>,
    /// The topic that producer state is charged to.
    topic: Arc<TopicAccount>,
}

#[derive(Debug)]
struct NodeAccounts {
    producers: ProducerMemory,
    indexes: Account,
    tails: Account,
    segments: Account,
}

impl LogAccounts {
    /// Creates the accounts as children of `parent`.
    pub fn new(parent: &Account, limits: LogLimits) -> LogAccounts {
        // A `read_mostly` account suits usage that changes rarely and is checked often.
        let producers = ProducerMemory::new(parent.add("producers", Account::read_mostly(limits.producer_bytes)));
        let indexes = parent.add("indexes", Account::read_mostly(limits.index_bytes));
        let tails = indexes.add("tail_caches", Account::read_mostly(limits.tail_bytes));
        let segments = parent.add("segments", Account::read_mostly(limits.segments.saturating_mul(SEGMENT_BYTES)));

        LogAccounts { node: Arc::new(NodeAccounts { producers, indexes, tails, segments }), topic: Arc::default() }
    }

    /// The same accounts for the logs of one topic, which has its own limit for producer state.
    pub fn for_topic(&self, name: &str) -> LogAccounts {
        LogAccounts { node: self.node.clone(), topic: self.node.producers.account(name) }
    }

    /// The account of the indexes and the tail caches. Over its limit, the broker evicts them.
    pub fn indexes(&self) -> &Account {
        &self.node.indexes
    }

    /// The size of the in-memory indexes in bytes. [`Log::evict_index`] and [`Log::roll`] free those of a log.
    pub fn index_bytes(&self) -> usize {
        self.node.indexes.used().saturating_sub(self.tail_bytes())
    }

    /// The bytes that are reserved for enlarged tail caches. [`Log::release_tail`] frees those of a log.
    pub fn tail_bytes(&self) -> usize {
        self.node.tails.used()
    }

    /// Reserves the memory for one enlarged tail cache. Returns `None` if the indexes and the tail caches together
    /// would then exceed the limit for tail caches.
    pub(super) fn lease_tail(&self) -> Option<TailLease> {
        let NodeAccounts { indexes, tails, .. } = &*self.node;
        if indexes.is_above(tails.limit().checked_sub(LEASED_BYTES)?) {
            return None;
        }

        // The permit enforces the limit of the tail caches. The charge counts the same bytes in the total with the
        // indexes.
        let permit = tails.try_acquire(LEASED_BYTES)?;
        Some(TailLease { _permit: permit, _charge: indexes.charge(LEASED_BYTES) })
    }

    /// Segments of the logs that were opened for writing.
    pub fn segments(&self) -> usize {
        self.node.segments.used() / SEGMENT_BYTES
    }

    /// Returns true if the segment limit is reached, in which case small segments do not roll.
    pub fn has_too_many_segments(&self) -> bool {
        self.node.segments.is_full()
    }

    /// The size of all producer state in bytes.
    pub fn producer_bytes(&self) -> usize {
        self.node.producers.bytes()
    }

    /// How close this topic's producer state is to its limit.
    pub fn producer_pressure(&self) -> ProducerPressure {
        self.node.producers.pressure(&self.topic)
    }

    /// If true, no topic's producer state is close to its limit.
    pub fn has_ample_producer_memory(&self) -> bool {
        self.node.producers.is_ample()
    }

    /// Returns true if memory for producer state is low overall, because of topics that are each well below their own
    /// limit.
    pub fn is_short_of_producer_memory(&self) -> bool {
        self.node.producers.is_low_overall()
    }

    /// The topics with too many producer ids at this time of the monotonic clock, sorted by name.
    pub fn flooded_topics(&self, now: Duration) -> Vec<FloodedTopic> {
        self.node.producers.flooded_topics(now)
    }

    /// Records that a partition of this topic evicts idle producers, so that `flooded_topics` reports the topic.
    pub(super) fn record_producer_eviction(&self, now: Duration) {
        self.node.producers.record_eviction(&self.topic, now);
    }

    fn is_full(&self) -> bool {
        self.producer_pressure() == ProducerPressure::Full
    }

    /// Fails if the topic has no memory for one more producer. Evicting another one could duplicate its batches.
    pub(super) fn check_producers(&self) -> Result<(), StorageError> {
        if self.is_full() {
            return Err(StorageError::TooManyProducers { limit: self.node.producers.limit_of(&self.topic) });
        }
        Ok(())
    }
}

impl From<LogLimits> for LogAccounts {
    /// For logs that belong to no node.
    fn from(limits: LogLimits) -> LogAccounts {
        LogAccounts::new(&Account::new(usize::MAX), limits)
    }
}

impl Default for LogAccounts {
    fn default() -> LogAccounts {
        LogLimits::default().into()
    }
}

impl PartialEq for LogAccounts {
    fn eq(&self, other: &LogAccounts) -> bool {
        Arc::ptr_eq(&self.topic, &other.topic)
    }
}

/// Memory for one enlarged tail cache. It has a fixed size, so that appends write no counter.
#[derive(Debug)]
pub(super) struct TailLease {
    _permit: Permit,
    _charge: Charge,
}

/// The memory that one log has charged to the accounts.
#[derive(Debug)]
pub(crate) struct Counted {
    accounts: LogAccounts,
    producer_bytes: usize,
    index: Charge,
    segments: Charge,
}

impl Counted {
    /// Sets the log's charges to its current producer state, index size and number of `segments`. `counted` holds the
    /// charges, and is `None` before the first call. A `Charge` counts its bytes in an account until it is dropped.
    pub(super) fn update(
        counted: &mut Option<Counted>,
        accounts: &LogAccounts,
        producers: &Producers,
        index_bytes: usize,
        segments: usize,
    ) {
        // If the log's options name other accounts, dropping the old value releases its charges there.
        let counted = match counted {
            Some(counted) if counted.accounts == *accounts => counted,
            _ => counted.insert(Counted::new(accounts)),
        };

        counted.set_producer_bytes(producers.bytes());
        counted.index.set(index_bytes);
        counted.segments.set(segments * SEGMENT_BYTES);
    }

    #[cold]
    fn new(accounts: &LogAccounts) -> Counted {
        let index = accounts.node.indexes.charge(0);
        let segments = accounts.node.segments.charge(0);
        Counted { accounts: accounts.clone(), producer_bytes: 0, index, segments }
    }

    #[inline]
    fn set_producer_bytes(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.producer_bytes, bytes);
        if before != bytes {
            self.accounts.node.producers.resize(&self.accounts.topic, before, bytes);
        }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.set_producer_bytes(0);
    }
}

impl OpenLog {
    /// Returns true if this batch's producer is added to the producer state. A marker cannot be rejected. If memory is
    /// full, a marker of an unknown producer creates no entry, provided that transaction verification is on: the
    /// coordinator then rejects any late batch of that producer. A follower tracks every marker, because the leader may
    /// have done so.
    pub(super) fn tracks_producer(&self, options: &LogOptions, batch: &Header, origin: Origin) -> bool {
        let is_dispensable = batch.is_control()
            && origin != Origin::Replication
            && options.transaction_verification
            && options.memory.is_full();
        batch.has_producer_id() && (!is_dispensable || self.producers.contains(batch.producer_id()))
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
        // `publish` blocks readers while the closure runs, so the old cache is freed only after it has returned.
        drop::<Tail>(self.publish(|state, _| std::mem::take(&mut state.tail)));
    }

    /// Moves the active segment's index entries to their files, except for the last few. Waits for the disk.
    /// This frees their memory.
    pub fn evict_index(&self) -> Result<(), StorageError> {
        // This fails if the log directory is offline.
        self.dir.check()?;
        let active = self.lock_writer().opened().map(|open| (self.truncation_count(), open.active.segment.clone()));
        let Some((truncations, segment)) = active else { return Ok(()) };
        // The files are written without the writer's lock, so skip that if the log was truncated or moved meanwhile.
        self.unless_truncated(truncations, || segment.write_index().map(|()| segment.evict_index()))?;
        if let Some(open) = self.lock_writer().opened() {
            self.count_memory(open);
        }
        Ok(())
    }

    /// This log's contribution to [`LogAccounts::index_bytes`].
    pub fn index_bytes(&self) -> usize {
        self.state.load().active().map_or(0, |segment| segment.index_memory())
    }
}
