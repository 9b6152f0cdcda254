//! The record accumulator: one queue of batches per partition. Callers append in place, and the sender task drains it.
//!
//! ```text
//!  send ──▶ topic ──▶ partition: [full][full][open ← record]      bytes of all batches ≤ buffer.memory
//!                        │ first batch, or one more is full
//!                        └──▶ newly_active ──▶ sender
//! ```
//!
//! The sender is woken when an inactive partition gets records and when a batch is full. It is not woken while the
//! partition's leader is at its in-flight limit, because the next response wakes it anyway.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use batch::{BatchBuilder, Codec, Compression, HEADER_LENGTH};
use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::{Mutex, RwLock};
use runtime::{Account, Permit};
use tokio::sync::Notify;
use tokio::time::{Duration, Instant};
use types::{TimestampMs, TopicPartition};

use super::buffer_pool::BufferPool;
use super::delivery::{BatchOutcome, Completion, Delivery};
use super::partitioner::{Sticky, choose_adaptively};
use super::record::ProducerRecord;

/// The size limits and the format of batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) batch_size: usize,
    pub(super) max_request_size: usize,
    pub(super) compression: Compression,
    pub(super) transactional: bool,
}

/// The records that wait to be sent.
#[derive(Debug)]
pub(super) struct Accumulator {
    limits: Limits,
    /// The bytes of `buffer.memory`. Each batch holds a `Permit`, which returns its bytes when it is dropped.
    budget: Account,
    buffer_pool: BufferPool,
    /// The hasher is fixed, so that a simulation visits the topics in the same order in each run.
    topics: RwLock<HashMap<Arc<str>, Arc<TopicQueue>, FixedState>>,
    /// The queues that have got records and that the sender does not know of yet.
    newly_active: Mutex<Vec<Arc<PartitionQueue>>>,
    wake: Notify,
    /// The incomplete batches, by serial number.
    incomplete: Mutex<BTreeMap<u64, Arc<Completion>>>,
    next_serial: AtomicU64,
    /// The number of callers that wait for memory, a flush or a close. While it is not zero, `linger.ms` is ignored.
    skips_linger: AtomicUsize,
}

/// The partition queues and the partitioner state of one topic.
#[derive(Debug)]
pub(super) struct TopicQueue {
    pub(super) name: Arc<str>,
    pub(super) sticky: Sticky,
    partitions: RwLock<Vec<Arc<PartitionQueue>>>,
    /// The current partition count. It can be less than the length of `partitions` if the topic was recreated.
    count: AtomicUsize,
    /// The estimated compression ratio, as the bits of an `f32`.
    ratio: AtomicU32,
    /// The round-robin partitioner's counter.
    round_robin_counter: AtomicU32,
}

/// The queued batches of one partition.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub(super) partition: TopicPartition,
    pub(super) topic: std::sync::Weak<TopicQueue>,
    /// Whether the metadata lists a leader.
    pub(super) has_leader: AtomicBool,
    /// Whether the leader is at its limit of in-flight requests.
    pub(super) saturated: AtomicBool,
    /// Whether the leader has exceeded the availability timeout, so that records without a key avoid it.
    pub(super) is_avoided: AtomicBool,
    /// The number of queued batches, which can be read without the lock.
    waiting: AtomicUsize,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    batches: VecDeque<OpenBatch>,
    /// Whether the sender has been notified of this queue.
    is_active: bool,
    /// The size of the last batch, as an estimate for the next one.
    last_size: usize,
}

/// A batch that has not been sent yet.
#[derive(Debug)]
pub(super) struct OpenBatch {
    pub(super) serial: u64,
    pub(super) builder: BatchBuilder,
    pub(super) completion: Arc<Completion>,
    pub(super) permit: Permit,
    pub(super) created: Instant,
    /// Whether a record did not fit, which closes the batch to appends.
    full: bool,
}

/// The result of an append.
pub(super) enum Appended {
    /// The record was appended.
    Done {
        delivery: Delivery,
        /// The number of bytes that the record added to the batch.
        bytes: usize,
        /// Whether a full batch is queued, so that the sticky partitioner may switch.
        between_batches: bool,
    },
    /// The record needs a new batch, and a memory permit for this many bytes.
    NeedsMemory(usize),
}

/// The result of [`Accumulator::append_run`].
pub(super) struct AppendedRun {
    pub(super) records: usize,
    pub(super) bytes: usize,
    /// Whether a full batch is queued, so that the sticky partitioner may switch.
    pub(super) between_batches: bool,
    /// False if the run stopped at a record that could not be appended.
    pub(super) is_complete: bool,
}

/// Whether a queue has a batch to send.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// The queue is empty. The sender ignores it until it gets a record.
    Empty,
    /// A batch is ready.
    Ready,
    /// A batch will be ready at this time.
    At(Instant),
}

impl Accumulator {
    pub(super) fn new(limits: Limits, buffer_memory: usize) -> Accumulator {
        Accumulator {
            limits,
            budget: Account::new(buffer_memory),
            buffer_pool: BufferPool::new(limits.batch_size),
            topics: RwLock::default(),
            newly_active: Mutex::default(),
            wake: Notify::new(),
            incomplete: Mutex::default(),
            next_serial: AtomicU64::new(0),
            skips_linger: AtomicUsize::new(0),
        }
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(super) fn budget(&self) -> &Account {
        &self.budget
    }

    /// The topic, if it has been written to before.
    pub(super) fn topic(&self, name: &str) -> Option<Arc<TopicQueue>> {
        self.topics.read().get(name).cloned()
    }

    /// Returns the topic's queues, created if needed, and updates its partition count.
    pub(super) fn topic_with(&self, name: &str, partitions: usize) -> Arc<TopicQueue> {
        let topic = {
            let mut topics = self.topics.write();
            match topics.get(name) {
                Some(topic) => topic.clone(),
                None => {
                    let topic = Arc::new(TopicQueue {
                        name: name.into(),
                        sticky: Sticky::default(),
                        partitions: RwLock::default(),
                        count: AtomicUsize::new(0),
                        // Until a batch has been measured, the estimate assumes that nothing is compressed.
                        ratio: AtomicU32::new(1f32.to_bits()),
                        round_robin_counter: AtomicU32::new(0),
                    });
                    topics.insert(topic.name.clone(), topic.clone());
                    topic
                }
            }
        };

        topic.resize(partitions);
        topic
    }

    /// Every topic that has been written to.
    pub(super) fn all_topics(&self) -> Vec<Arc<TopicQueue>> {
        self.topics.read().values().cloned().collect()
    }

    /// Appends a record to the partition's last batch. If the record does not fit, opens a new batch with `permit`.
    /// Without a permit, it returns the size of the permit that the caller must acquire before it calls again.
    /// A permit is a reservation of bytes from `buffer.memory`. It stays with the caller if the record fits.
    pub(super) fn append(
        &self,
        queue: &Arc<PartitionQueue>,
        record: &ProducerRecord<'_>,
        timestamp_ms: TimestampMs,
        permit: &mut Option<Permit>,
    ) -> Appended {
        let mut state = queue.state.lock();
        let ratio = self.ratio(queue);
        let mut newly_full = false;
        if let Some(open) = state.batches.back_mut().filter(|batch| !batch.full) {
            match self.append_to(open, record, timestamp_ms, ratio) {
                Some((delivery, bytes)) => {
                    // Only the last batch is open, so any batch before it is full.
                    let between_batches = state.batches.len() > 1;
                    return Appended::Done { delivery, bytes, between_batches };
                }
                None => {
                    open.full = true;
                    newly_full = true;
                }
            }
        }

        let Some(permit) = permit.take() else {
            drop(state);
            if newly_full {
                self.wake_for(queue);
            }
            // This builder only measures the record, so its base offset, 0, does not matter.
            let builder = BatchBuilder::new(0);
            // `HEADER_LENGTH` is the size of a batch's header. The permit covers a whole batch, or this record if it is
            // larger.
            let size = size_of(&builder, record, timestamp_ms) + HEADER_LENGTH;
            return Appended::NeedsMemory(size.max(self.limits.batch_size));
        };

        // The first record of a batch is appended whatever its size.
        let mut open = self.open_batch(queue, permit, state.last_size);
        let size = size_of(&open.builder, record, timestamp_ms);
        append_record(&mut open.builder, record, timestamp_ms);
        // A delivery is the handle with which the caller awaits the record's result. It consists of the batch's
        // `Completion`, which receives the outcome of the whole batch, and the record's index in the batch.
        let first_index = 0;
        let delivery = Delivery::new(open.completion.clone(), first_index);

        state.batches.push_back(open);
        queue.waiting.store(state.batches.len(), Ordering::Relaxed);
        let between_batches = state.batches.len() > 1;
        let was_active = std::mem::replace(&mut state.is_active, true);
        drop(state);

        if !was_active {
            self.newly_active.lock().push(queue.clone());
        }

        // In both cases the sender has something new to do: start the `linger.ms` timer, or send the full batch.
        if !was_active || newly_full {
            self.wake_for(queue);
        }
        Appended::Done { delivery, bytes: size, between_batches }
    }

    /// Appends a prefix of `more` to the batch of `last` under one lock, and updates `last` to the last appended
    /// record. On entry, `last` is the delivery of `first`. Stops at a record that does not fit, has another
    /// destination or has no valid timestamp. Returns the number of records that it appended.
    pub(super) fn extend(&self, first: &ProducerRecord<'_>, last: &mut Delivery, more: &[ProducerRecord<'_>]) -> usize {
        // Only an explicit partition shows that the next records have the same destination as `first`.
        let Some(queue) = first.partition.and_then(|number| self.topic(first.topic)?.partition(number)) else {
            return 0;
        };
        let ratio = self.ratio(&queue);
        let mut state = queue.state.lock();

        // The sender or another caller may have closed the batch of `last` since that record was appended.
        let Some(open) = state.batches.back_mut().filter(|batch| !batch.full && last.is_in(&batch.completion)) else {
            return 0;
        };
        for (index, record) in more.iter().enumerate() {
            let has_same_destination = record.partition == first.partition && record.topic == first.topic;
            // -1 (`NO_TIMESTAMP`) is valid. `Producer::send` rejects lower values, and fills in a missing timestamp.
            let timestamp_ms = record.timestamp_ms.filter(|time| has_same_destination && *time >= types::NO_TIMESTAMP);
            match timestamp_ms.and_then(|time| self.append_to(open, record, time, ratio)) {
                Some((delivery, _)) => *last = delivery,
                None => return index,
            }
        }
        more.len()
    }

    /// Appends records to the partition's open batch under one lock. Stops at a record that does not fit or has no
    /// valid timestamp.
    /// Passes the delivery of each appended record to `accept`. It never opens a batch.
    pub(super) fn append_run<'a>(
        &self,
        queue: &PartitionQueue,
        records: impl Iterator<Item = ProducerRecord<'a>>,
        accept: &mut impl FnMut(Delivery),
    ) -> AppendedRun {
        let ratio = self.ratio(queue);
        let mut state = queue.state.lock();
        let mut run =
            AppendedRun { records: 0, bytes: 0, between_batches: state.batches.len() > 1, is_complete: false };
        let Some(open) = state.batches.back_mut().filter(|batch| !batch.full) else { return run };
        for record in records {
            let timestamp_ms = record.timestamp_ms.filter(|time| *time >= types::NO_TIMESTAMP);
            let appended = timestamp_ms.and_then(|time| self.append_to(open, &record, time, ratio));
            let Some((delivery, bytes)) = appended else { return run };
            accept(delivery);
            run.records += 1;
            run.bytes += bytes;
        }
        AppendedRun { is_complete: true, ..run }
    }

    /// The estimated compression ratio for the queue's topic.
    fn ratio(&self, queue: &PartitionQueue) -> f32 {
        match self.limits.compression.codec() {
            Codec::None => 1.0,
            _ => queue.topic.upgrade().map_or(1.0, |topic| topic.ratio()),
        }
    }

    /// Appends a record to an open batch, and returns its delivery and the bytes that it added. Returns `None` if the
    /// record does not fit into the batch or into `buffer.memory`. `ratio` is the estimated compression ratio.
    fn append_to(
        &self,
        open: &mut OpenBatch,
        record: &ProducerRecord<'_>,
        timestamp_ms: TimestampMs,
        ratio: f32,
    ) -> Option<(Delivery, usize)> {
        let added = size_of(&open.builder, record, timestamp_ms);
        let size_before = open.builder.size();
        let size_after = open.builder.size() + added;
        // `batch.size` limits the estimated compressed size, in which the new record counts in full. The uncompressed
        // size has its own limit, because the estimate may be too low.
        let compressed = (size_before as f32 * ratio) as usize + added;
        if compressed > self.limits.batch_size || size_after > self.limits.max_request_size.max(self.limits.batch_size)
        {
            return None;
        }

        // The uncompressed batch may outgrow its memory permit.
        if size_after > open.permit.bytes() {
            let more = self.budget.try_acquire(size_after - open.permit.bytes())?;
            open.permit.merge(more);
        }

        let index = open.builder.count();
        append_record(&mut open.builder, record, timestamp_ms);
        Some((Delivery::new(open.completion.clone(), index), added))
    }

    /// Starts an empty batch. `last_size` is the size of the partition's previous batch.
    fn open_batch(&self, queue: &PartitionQueue, permit: Permit, last_size: usize) -> OpenBatch {
        // The buffer has space for an eighth more than the previous batch, so that a similar batch does not reallocate
        // it. Its size is at least 512 bytes, and otherwise at most `batch.size`.
        let expected = (last_size + last_size / 8).clamp(512, self.limits.batch_size.max(512));
        // The base offset is 0 in a Produce request, because the broker assigns the offsets.
        let mut builder =
            BatchBuilder::new(0).compression(self.limits.compression).buffer(self.buffer_pool.take(expected));
        if self.limits.transactional {
            builder = builder.transactional();
        }
        let (serial, completion) = self.register(&queue.partition);
        OpenBatch { serial, builder, completion, permit, created: Instant::now(), full: false }
    }

    /// Registers a new batch, and returns its serial number and completion.
    pub(super) fn register(&self, partition: &TopicPartition) -> (u64, Arc<Completion>) {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let completion = Completion::new(partition.clone());
        self.incomplete.lock().insert(serial, completion.clone());
        (serial, completion)
    }

    /// Completes a batch.
    pub(super) fn complete(&self, serial: u64, outcome: BatchOutcome) {
        let completion = self.incomplete.lock().remove(&serial);
        if let Some(completion) = completion {
            completion.complete(outcome);
        }
    }

    /// Recycles the buffer of a batch that is no longer needed.
    pub(super) fn reuse(&self, bytes: Bytes) {
        self.buffer_pool.recycle(bytes);
    }

    /// All incomplete batches.
    pub(super) fn incomplete(&self) -> Vec<Arc<Completion>> {
        self.incomplete.lock().values().cloned().collect()
    }

    /// Fails all incomplete batches.
    pub(super) fn fail_all(&self, error: &super::SendError) {
        let all = std::mem::take(&mut *self.incomplete.lock());
        for completion in all.into_values() {
            completion.complete(BatchOutcome::Failed(error.clone()));
        }
    }

    /// Wakes the sender, unless the partition's leader is at its in-flight limit. The next response then wakes it.
    fn wake_for(&self, queue: &PartitionQueue) {
        if !queue.saturated.load(Ordering::Acquire) {
            self.wake.notify_one();
        }
    }

    /// Wakes the sender.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits until the sender is woken.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The partitions that got records since the last call.
    pub(super) fn take_newly_active(&self) -> Vec<Arc<PartitionQueue>> {
        std::mem::take(&mut *self.newly_active.lock())
    }

    /// While the guard lives, no batch waits for more records.
    pub(super) fn skip_linger(self: &Arc<Accumulator>) -> SkipLinger {
        self.skips_linger.fetch_add(1, Ordering::AcqRel);
        self.wake();
        SkipLinger(self.clone())
    }

    pub(super) fn is_linger_skipped(&self) -> bool {
        self.skips_linger.load(Ordering::Acquire) > 0
    }
}

/// A guard that disables `linger.ms` while a caller waits for batches to be sent.
pub(super) struct SkipLinger(Arc<Accumulator>);

impl Drop for SkipLinger {
    fn drop(&mut self) {
        self.0.skips_linger.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The compression ratio estimate decreases slowly and increases quickly, as in Kafka, because an oversized batch costs
/// more than an undersized one.
const RATIO_DECREASE_STEP: f32 = 0.005;
const RATIO_INCREASE_STEP: f32 = 0.05;

impl TopicQueue {
    /// The partition with this number. It also returns a surplus queue beyond `count`.
    pub(super) fn partition(&self, number: i32) -> Option<Arc<PartitionQueue>> {
        self.partitions.read().get(usize::try_from(number).ok()?).cloned()
    }

    /// The topic's partition count.
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// Sets the partition count. Metadata with an error lists no partitions; it is ignored, so that keys keep their
    /// partitions.
    pub(super) fn resize(self: &Arc<TopicQueue>, count: usize) {
        if count == 0 || self.count() == count {
            return;
        }
        let mut partitions = self.partitions.write();

        // Queues are only added. After a topic was recreated with fewer partitions, `count` hides the surplus ones.
        for number in partitions.len()..count {
            partitions.push(Arc::new(PartitionQueue {
                partition: TopicPartition::new(self.name.clone(), number as i32),
                topic: Arc::downgrade(self),
                has_leader: AtomicBool::new(true),
                saturated: AtomicBool::new(false),
                is_avoided: AtomicBool::new(false),
                waiting: AtomicUsize::new(0),
                state: Mutex::default(),
            }));
        }
        self.count.store(count, Ordering::Release);
    }

    /// Chooses a partition for records without a key, and prefers those with a leader. With `adaptive`, it also prefers
    /// available leaders and short queues.
    pub(super) fn choose(&self, adaptive: bool, random: u64) -> i32 {
        let partitions = self.partitions.read();
        let partitions = &partitions[..self.count().min(partitions.len())];
        // Lists the number and the queue length of each partition that fits. Without `adaptive`, all lengths count as
        // 0, which makes the choice uniform.
        let candidates = |fits: &dyn Fn(&PartitionQueue) -> bool| -> Vec<(i32, usize)> {
            let waiting = |queue: &PartitionQueue| if adaptive { queue.waiting.load(Ordering::Relaxed) } else { 0 };
            partitions
                .iter()
                .filter(|queue| fits(queue))
                .map(|queue| (queue.partition.partition, waiting(queue)))
                .collect()
        };

        let has_known_leader = |queue: &PartitionQueue| queue.has_leader.load(Ordering::Relaxed);
        let mut chosen =
            candidates(&|queue| has_known_leader(queue) && !(adaptive && queue.is_avoided.load(Ordering::Relaxed)));
        if chosen.is_empty() {
            chosen = candidates(&has_known_leader);
        }

        if chosen.is_empty() {
            chosen = candidates(&|_| true);
        }
        // There is no candidate only if the topic has no partitions.
        choose_adaptively(&chosen, random).unwrap_or(0)
    }

    /// The next partition in round-robin order, as in Java's `RoundRobinPartitioner`. Skips partitions without a leader
    /// unless none has one.
    pub(super) fn next_round_robin(&self) -> i32 {
        // The mask clears the sign bit, as Java's `Utils.toPositive` does.
        let counter = (self.round_robin_counter.fetch_add(1, Ordering::Relaxed) & 0x7fff_ffff) as usize;
        let partitions = self.partitions.read();
        let partitions = &partitions[..self.count().min(partitions.len())];
        let with_leader = partitions.iter().filter(|queue| queue.has_leader.load(Ordering::Relaxed));
        let mut numbers: Vec<i32> = with_leader.map(|queue| queue.partition.partition).collect();
        if numbers.is_empty() {
            numbers = partitions.iter().map(|queue| queue.partition.partition).collect();
        }
        numbers.get(counter % numbers.len().max(1)).copied().unwrap_or(0)
    }

    fn ratio(&self) -> f32 {
        f32::from_bits(self.ratio.load(Ordering::Relaxed))
    }

    /// Updates the compression ratio estimate with a batch's size before and after compression.
    pub(super) fn record_compression(&self, before: usize, after: usize) {
        let seen = after as f32 / before.max(1) as f32;
        let known = self.ratio();
        // The estimate moves by one step, but never stays below the ratio that this batch had.
        let next = if seen > known {
            (known + RATIO_INCREASE_STEP).max(seen)
        } else {
            (known - RATIO_DECREASE_STEP).max(seen)
        };
        self.ratio.store(next.to_bits(), Ordering::Relaxed);
    }
}

impl PartitionQueue {
    /// Checks whether a batch is ready at `now`. `skips_linger` ignores `linger`.
    /// An empty queue becomes inactive, so that its next record notifies the sender again.
    pub(super) fn readiness(&self, now: Instant, linger: Duration, skips_linger: bool) -> Readiness {
        let mut state = self.state.lock();
        // Only the last batch is open, so any batch before it is full.
        let has_full_batch = state.batches.len() > 1;
        let Some(front) = state.batches.front() else {
            state.is_active = false;
            return Readiness::Empty;
        };
        let due = front.created + linger;
        if has_full_batch || front.full || skips_linger || due <= now { Readiness::Ready } else { Readiness::At(due) }
    }

    /// Whether any batch is queued.
    pub(super) fn has_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// The creation time of the oldest batch.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.state.lock().batches.front().map(|batch| batch.created)
    }

    /// Removes the oldest batch, which closes it to appends.
    pub(super) fn take(&self) -> Option<OpenBatch> {
        let mut state = self.state.lock();
        let batch = state.batches.pop_front()?;
        state.last_size = batch.builder.size();
        self.waiting.store(state.batches.len(), Ordering::Relaxed);
        Some(batch)
    }

    /// Removes the batches that were created at or before this time.
    pub(super) fn take_older(&self, cutoff: Instant) -> Vec<OpenBatch> {
        let mut state = self.state.lock();
        let old = state.batches.iter().take_while(|batch| batch.created <= cutoff).count();
        let taken = state.batches.drain(..old).collect();
        self.waiting.store(state.batches.len(), Ordering::Relaxed);
        taken
    }
}

/// The number of bytes that the record would add to this batch.
fn size_of(builder: &BatchBuilder, record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) -> usize {
    builder.size_of_record(timestamp_ms, record.key, record.value, record.header_bytes())
}

fn append_record(builder: &mut BatchBuilder, record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) {
    builder.append_record(timestamp_ms, record.key, record.value, record.header_bytes());
}

/// The uncompressed size of a batch that contains only this record.
pub(super) fn size_alone(record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) -> usize {
    HEADER_LENGTH + size_of(&BatchBuilder::new(0), record, timestamp_ms)
}

#[cfg(test)]
mod tests;
