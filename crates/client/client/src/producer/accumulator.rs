//! Where records wait: a queue of batches per partition, filled in place by those who send, emptied by the sender's task.
//!
//! ```text
//!  send ──▶ topic ──▶ partition: [full][full][open ← record]      bytes of all batches ≤ buffer.memory
//!                        │ first batch, or one more is full
//!                        └──▶ awakened ──▶ sender
//! ```
//!
//! The sender is woken when a partition that it had forgotten gets records, and when a batch is full; not while the leader of the
//! partition takes no more requests, because the next answer wakes it anyway.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};

use batch::{BatchBuilder, Codec, Compression, HEADER_LENGTH};
use bytes::Bytes;
use foldhash::fast::FixedState;
use parking_lot::{Mutex, RwLock};
use runtime::{Budget, Permit};
use tokio::sync::Notify;
use tokio::time::{Duration, Instant};
use types::{TimestampMs, TopicPartition};

use super::delivery::{BatchOutcome, Completion, Delivery};
use super::partitioner::{Sticky, choose_adaptively};
use super::record::ProducerRecord;
use super::spares::Spares;

/// What bounds batches.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    pub(super) batch_size: usize,
    pub(super) max_request_size: usize,
    pub(super) compression: Compression,
    pub(super) transactional: bool,
}

/// All waiting records.
#[derive(Debug)]
pub(super) struct Accumulator {
    limits: Limits,
    budget: Budget,
    spares: Spares,
    /// The hasher is fixed, so that a simulation visits the topics in the same order in each run.
    topics: RwLock<HashMap<Arc<str>, Arc<TopicQueue>, FixedState>>,
    awakened: Mutex<Vec<Arc<PartitionQueue>>>,
    wake: Notify,
    /// Batches that have not ended, by their serial number.
    incomplete: Mutex<BTreeMap<u64, Arc<Completion>>>,
    next_serial: AtomicU64,
    /// How many wait for room, flush or close: while there are any, no batch waits for more records.
    hurried: AtomicUsize,
}

/// One topic.
#[derive(Debug)]
pub(super) struct TopicQueue {
    pub(super) name: Arc<str>,
    pub(super) sticky: Sticky,
    partitions: RwLock<Vec<Arc<PartitionQueue>>>,
    /// How many partitions there are now; less than have been known where the topic was made anew.
    count: AtomicUsize,
    /// Packed size of a byte, as seen lately; the bits of an `f32`.
    ratio: AtomicU32,
    /// How many records were given to partitions in turn.
    turns: AtomicU32,
}

/// One partition.
#[derive(Debug)]
pub(super) struct PartitionQueue {
    pub(super) partition: TopicPartition,
    pub(super) topic: std::sync::Weak<TopicQueue>,
    /// Has it a leader, as far as is known?
    pub(super) has_leader: AtomicBool,
    /// Takes its leader no more requests at the moment?
    pub(super) saturated: AtomicBool,
    /// Has its leader taken nothing for so long that records without a key go elsewhere?
    pub(super) is_avoided: AtomicBool,
    waiting: AtomicUsize,
    state: Mutex<QueueState>,
}

#[derive(Debug, Default)]
struct QueueState {
    batches: VecDeque<OpenBatch>,
    /// Does the sender know of it?
    awake: bool,
    /// Size of the last batch: the next one will be of that kind.
    last_size: usize,
}

/// A batch that waits.
#[derive(Debug)]
pub(super) struct OpenBatch {
    pub(super) serial: u64,
    pub(super) builder: BatchBuilder,
    pub(super) completion: Arc<Completion>,
    pub(super) permit: Permit,
    pub(super) created: Instant,
    full: bool,
}

/// What an attempt to append came to.
pub(super) enum Appended {
    /// It is in a batch.
    Done {
        delivery: Delivery,
        /// Bytes that it added.
        bytes: usize,
        /// Is every batch full, so that changing the partition costs nothing?
        between_batches: bool,
    },
    /// A new batch is needed, and room for so many bytes.
    NeedsRoom(usize),
}

/// What [`Accumulator::append_run`] has appended.
pub(super) struct AppendedRun {
    pub(super) records: usize,
    pub(super) bytes: usize,
    pub(super) between_batches: bool,
    /// False if a record was left.
    pub(super) is_complete: bool,
}

/// Is there a batch to send?
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    /// Nothing waits; the queue is forgotten until it gets a record.
    Empty,
    /// There is one.
    Ready,
    /// There will be one then.
    At(Instant),
}

impl Accumulator {
    pub(super) fn new(limits: Limits, buffer_memory: usize) -> Accumulator {
        Accumulator {
            limits,
            budget: Budget::new(buffer_memory),
            spares: Spares::new(limits.batch_size),
            topics: RwLock::default(),
            awakened: Mutex::default(),
            wake: Notify::new(),
            incomplete: Mutex::default(),
            next_serial: AtomicU64::new(0),
            hurried: AtomicUsize::new(0),
        }
    }

    pub(super) fn limits(&self) -> &Limits {
        &self.limits
    }

    pub(super) fn budget(&self) -> &Budget {
        &self.budget
    }

    /// The topic, if it has been written to before.
    pub(super) fn topic(&self, name: &str) -> Option<Arc<TopicQueue>> {
        self.topics.read().get(name).cloned()
    }

    /// The topic, with at least so many partitions.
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
                        ratio: AtomicU32::new(1f32.to_bits()),
                        turns: AtomicU32::new(0),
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

    /// Puts a record into the partition's last batch, or with a permit into a new one.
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
            let builder = BatchBuilder::new(0);
            let size = size_of(&builder, record, timestamp_ms) + HEADER_LENGTH;
            return Appended::NeedsRoom(size.max(self.limits.batch_size));
        };
        let mut open = self.open_batch(queue, permit, state.last_size);
        let size = size_of(&open.builder, record, timestamp_ms);
        append_record(&mut open.builder, record, timestamp_ms);
        let delivery = Delivery::new(open.completion.clone(), 0);
        state.batches.push_back(open);
        queue.waiting.store(state.batches.len(), Ordering::Relaxed);
        let between_batches = state.batches.len() > 1;
        let was_awake = std::mem::replace(&mut state.awake, true);
        drop(state);
        if !was_awake {
            self.awakened.lock().push(queue.clone());
        }
        if !was_awake || newly_full {
            self.wake_for(queue);
        }
        Appended::Done { delivery, bytes: size, between_batches }
    }

    /// Appends leading records to the batch of `last` under one lock, and moves `last` along. `first` is the record that
    /// `last` belongs to. Stops at a record that does not fit, has another destination or has no valid timestamp.
    /// Returns the number of records that it appended.
    pub(super) fn extend(&self, first: &ProducerRecord<'_>, last: &mut Delivery, more: &[ProducerRecord<'_>]) -> usize {
        let Some(queue) = first.partition.and_then(|number| self.topic(first.topic)?.partition(number)) else {
            return 0;
        };
        let ratio = self.ratio(&queue);
        let mut state = queue.state.lock();
        let Some(open) = state.batches.back_mut().filter(|batch| !batch.full && last.is_in(&batch.completion)) else {
            return 0;
        };
        for (index, record) in more.iter().enumerate() {
            let is_next = record.partition == first.partition && record.topic == first.topic;
            let timestamp_ms = record.timestamp_ms.filter(|time| is_next && *time >= types::NO_TIMESTAMP);
            match timestamp_ms.and_then(|time| self.append_to(open, record, time, ratio)) {
                Some((delivery, _)) => *last = delivery,
                None => return index,
            }
        }
        more.len()
    }

    /// Appends records to the partition's open batch under one lock. Stops at a record that does not fit or has no
    /// valid timestamp.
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

    /// How large a byte will be when its batch is packed.
    fn ratio(&self, queue: &PartitionQueue) -> f32 {
        match self.limits.compression.codec() {
            Codec::None => 1.0,
            _ => queue.topic.upgrade().map_or(1.0, |topic| topic.ratio()),
        }
    }

    fn append_to(
        &self,
        open: &mut OpenBatch,
        record: &ProducerRecord<'_>,
        timestamp_ms: TimestampMs,
        ratio: f32,
    ) -> Option<(Delivery, usize)> {
        let added = size_of(&open.builder, record, timestamp_ms);
        let (now, then) = (open.builder.size(), open.builder.size() + added);
        let packed = (now as f32 * ratio) as usize + added;
        if packed > self.limits.batch_size || then > self.limits.max_request_size.max(self.limits.batch_size) {
            return None;
        }
        // Before it is packed a batch may be larger than what it has room for.
        if then > open.permit.bytes() {
            let more = self.budget.try_acquire(then - open.permit.bytes())?;
            open.permit.merge(more);
        }
        let index = open.builder.count();
        append_record(&mut open.builder, record, timestamp_ms);
        Some((Delivery::new(open.completion.clone(), index), added))
    }

    fn open_batch(&self, queue: &PartitionQueue, permit: Permit, last_size: usize) -> OpenBatch {
        let expected = (last_size + last_size / 8).clamp(512, self.limits.batch_size.max(512));
        let mut builder = BatchBuilder::new(0).compression(self.limits.compression).buffer(self.spares.take(expected));
        if self.limits.transactional {
            builder = builder.transactional();
        }
        let (serial, completion) = self.register(&queue.partition);
        OpenBatch { serial, builder, completion, permit, created: Instant::now(), full: false }
    }

    /// A completion for a new batch.
    pub(super) fn register(&self, partition: &TopicPartition) -> (u64, Arc<Completion>) {
        let serial = self.next_serial.fetch_add(1, Ordering::Relaxed);
        let completion = Completion::new(partition.clone());
        self.incomplete.lock().insert(serial, completion.clone());
        (serial, completion)
    }

    /// Ends a batch.
    pub(super) fn complete(&self, serial: u64, outcome: BatchOutcome) {
        let completion = self.incomplete.lock().remove(&serial);
        if let Some(completion) = completion {
            completion.complete(outcome);
        }
    }

    /// The bytes of a batch are not needed any more.
    pub(super) fn reuse(&self, bytes: Bytes) {
        self.spares.give(bytes);
    }

    /// Every batch that has not ended.
    pub(super) fn incomplete(&self) -> Vec<Arc<Completion>> {
        self.incomplete.lock().values().cloned().collect()
    }

    /// Ends every batch that has not ended.
    pub(super) fn fail_all(&self, error: &super::SendError) {
        let all = std::mem::take(&mut *self.incomplete.lock());
        all.into_values().for_each(|completion| completion.complete(BatchOutcome::Failed(error.clone())));
    }

    fn wake_for(&self, queue: &PartitionQueue) {
        if !queue.saturated.load(Ordering::Acquire) {
            self.wake.notify_one();
        }
    }

    /// Wakes the sender.
    pub(super) fn wake(&self) {
        self.wake.notify_one();
    }

    /// Waits for a reason to look.
    pub(super) async fn woken(&self) {
        self.wake.notified().await;
    }

    /// The partitions that got records since the last call.
    pub(super) fn take_awakened(&self) -> Vec<Arc<PartitionQueue>> {
        std::mem::take(&mut *self.awakened.lock())
    }

    /// While the guard lives, no batch waits for more records.
    pub(super) fn hurry(self: &Arc<Accumulator>) -> Hurry {
        self.hurried.fetch_add(1, Ordering::AcqRel);
        self.wake();
        Hurry(self.clone())
    }

    pub(super) fn is_hurried(&self) -> bool {
        self.hurried.load(Ordering::Acquire) > 0
    }
}

/// Somebody waits for batches to be sent.
pub(super) struct Hurry(Arc<Accumulator>);

impl Drop for Hurry {
    fn drop(&mut self) {
        self.0.hurried.fetch_sub(1, Ordering::AcqRel);
    }
}

/// The estimate moves down slowly and up fast, as in Kafka: a batch that turns out too large costs more than a small one.
const RATIO_FALLS: f32 = 0.005;
const RATIO_RISES: f32 = 0.05;

impl TopicQueue {
    /// The partition with this number.
    pub(super) fn partition(&self, number: i32) -> Option<Arc<PartitionQueue>> {
        self.partitions.read().get(usize::try_from(number).ok()?).cloned()
    }

    /// How many partitions it has.
    pub(super) fn count(&self) -> usize {
        self.count.load(Ordering::Acquire)
    }

    /// The topic has so many partitions now. Metadata with an error names none: keys go where they went meanwhile.
    pub(super) fn resize(self: &Arc<TopicQueue>, count: usize) {
        if count == 0 || self.count() == count {
            return;
        }
        let mut partitions = self.partitions.write();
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

    /// A partition for records without a key: one with a leader if there is any; where `adaptive`, one whose leader takes records, and
    /// rather one where little waits.
    pub(super) fn choose(&self, adaptive: bool, random: u64) -> i32 {
        let partitions = self.partitions.read();
        let partitions = &partitions[..self.count().min(partitions.len())];
        let candidates = |fits: &dyn Fn(&PartitionQueue) -> bool| -> Vec<(i32, usize)> {
            let waiting = |queue: &PartitionQueue| if adaptive { queue.waiting.load(Ordering::Relaxed) } else { 0 };
            partitions
                .iter()
                .filter(|queue| fits(queue))
                .map(|queue| (queue.partition.partition, waiting(queue)))
                .collect()
        };
        let is_led = |queue: &PartitionQueue| queue.has_leader.load(Ordering::Relaxed);
        let mut chosen = candidates(&|queue| is_led(queue) && !(adaptive && queue.is_avoided.load(Ordering::Relaxed)));
        if chosen.is_empty() {
            chosen = candidates(&is_led);
        }
        if chosen.is_empty() {
            chosen = candidates(&|_| true);
        }
        choose_adaptively(&chosen, random).unwrap_or(0)
    }

    /// The partition whose turn it is, of those with a leader; of all where none has one. As Java's `RoundRobinPartitioner`.
    pub(super) fn next_in_turn(&self) -> i32 {
        let turn = (self.turns.fetch_add(1, Ordering::Relaxed) & 0x7fff_ffff) as usize;
        let partitions = self.partitions.read();
        let partitions = &partitions[..self.count().min(partitions.len())];
        let led = partitions.iter().filter(|queue| queue.has_leader.load(Ordering::Relaxed));
        let mut numbers: Vec<i32> = led.map(|queue| queue.partition.partition).collect();
        if numbers.is_empty() {
            numbers = partitions.iter().map(|queue| queue.partition.partition).collect();
        }
        numbers.get(turn % numbers.len().max(1)).copied().unwrap_or(0)
    }

    fn ratio(&self) -> f32 {
        f32::from_bits(self.ratio.load(Ordering::Relaxed))
    }

    /// Learns how well a batch was packed.
    pub(super) fn packed(&self, before: usize, after: usize) {
        let seen = after as f32 / before.max(1) as f32;
        let known = self.ratio();
        let next = if seen > known { (known + RATIO_RISES).max(seen) } else { (known - RATIO_FALLS).max(seen) };
        self.ratio.store(next.to_bits(), Ordering::Relaxed);
    }
}

impl PartitionQueue {
    /// Is there a batch to send at this time? `hurried`: without waiting for more records.
    pub(super) fn readiness(&self, now: Instant, linger: Duration, hurried: bool) -> Readiness {
        let mut state = self.state.lock();
        let several = state.batches.len() > 1;
        let Some(front) = state.batches.front() else {
            state.awake = false;
            return Readiness::Empty;
        };
        let due = front.created + linger;
        if several || front.full || hurried || due <= now { Readiness::Ready } else { Readiness::At(due) }
    }

    /// Are there batches that nobody has taken up?
    pub(super) fn has_waiting(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// When its oldest batch was begun.
    pub(super) fn oldest(&self) -> Option<Instant> {
        self.state.lock().batches.front().map(|batch| batch.created)
    }

    /// The batch that is next; nothing is added to it any more.
    pub(super) fn take(&self) -> Option<OpenBatch> {
        let mut state = self.state.lock();
        let batch = state.batches.pop_front()?;
        state.last_size = batch.builder.size();
        self.waiting.store(state.batches.len(), Ordering::Relaxed);
        Some(batch)
    }

    /// The batches that were begun before this time.
    pub(super) fn take_older(&self, than: Instant) -> Vec<OpenBatch> {
        let mut state = self.state.lock();
        let old = state.batches.iter().take_while(|batch| batch.created <= than).count();
        let taken = state.batches.drain(..old).collect();
        self.waiting.store(state.batches.len(), Ordering::Relaxed);
        taken
    }
}

fn size_of(builder: &BatchBuilder, record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) -> usize {
    builder.size_of_record(timestamp_ms, record.key, record.value, record.header_bytes())
}

fn append_record(builder: &mut BatchBuilder, record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) {
    builder.append_record(timestamp_ms, record.key, record.value, record.header_bytes());
}

/// Bytes of a record in a batch of its own, not compressed.
pub(super) fn size_alone(record: &ProducerRecord<'_>, timestamp_ms: TimestampMs) -> usize {
    HEADER_LENGTH + size_of(&BatchBuilder::new(0), record, timestamp_ms)
}

#[cfg(test)]
mod tests;
