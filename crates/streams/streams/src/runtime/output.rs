//! A thread's producer: sends the output of tasks, tracks the acknowledgements, and runs the transactions.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use foldhash::HashMap;
use foldhash::fast::FixedState;
use tokio::sync::Mutex;
use vltava_client::watch;
use vltava_client::{
    CommittedOffset, ConsumerGroupMetadata, ProducerConfig, ProducerRecord, RecordMetadata, SendError, TopicPartition,
};

use super::clients::Producer;
use super::error::Fault;
use super::instance::Signal;
use crate::task::{self, Overflow, Stamp, Task};
use crate::topology::TopicId;

const ABORT_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of sends that wait for their acknowledgements.
const MAX_PENDING_SENDS: usize = 65_536;

type Written = Pin<Box<dyn Future<Output = Result<Option<RecordMetadata>, SendError>> + Send>>;

/// The offset after the last acknowledged record of each partition that was written since the last commit.
pub(super) type EndOffsets = BTreeMap<(TopicId, i32), i64>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Transaction {
    Disabled,
    Uninitialized,
    Ready,
    Open,
}

pub(super) struct Output {
    config: ProducerConfig,
    producer: Producer,
    transaction: Transaction,
    pending: VecDeque<((TopicId, i32), Written)>,
    ends: EndOffsets,
    /// Partition counts, which are looked up again after each commit.
    partition_counts: HashMap<Arc<str>, i32>,
    /// Chooses the partition of the records without a key. It changes with each call of `send_records`.
    turn: u32,
    /// The number of records that overflows have sent since the last [`Output::send`], or their first error.
    overflowed: Result<u64, Fault>,
}

/// Lets the tasks of this thread produce in the middle of a record. The I/O threads send the records meanwhile.
/// A task calls the result when one record has filled its output buffer, and then clears that buffer. The call blocks
/// the stream thread.
pub(super) fn overflow(output: Arc<Mutex<Output>>, stop: watch::Receiver<Signal>) -> Overflow {
    let runtime = tokio::runtime::Handle::current();
    // `cx` is the task's context, which has its buffered output.
    Arc::new(move |cx| {
        let send = async {
            let mut output = output.lock().await;
            let mut stop = stop.clone();
            // After an error, the task is dropped with its uncommitted work, so the records are not needed.
            let Ok(earlier) = output.overflowed else { return };
            output.overflowed = tokio::select! {
                biased;
                sent = output.send_records(cx) => sent.map(|count| earlier + count),
                _ = stop.wait_for(|signal| *signal == Signal::Abort) => Err(Fault::Retry("aborted".to_owned())),
            };
        };
        tokio::task::block_in_place(|| runtime.block_on(send));
    })
}

impl Output {
    pub fn new(config: ProducerConfig) -> Result<Output, Fault> {
        Ok(Output {
            producer: Producer::new(config.clone())?,
            transaction: if config.transactional_id.is_some() {
                Transaction::Uninitialized
            } else {
                Transaction::Disabled
            },
            config,
            pending: VecDeque::new(),
            ends: EndOffsets::new(),
            partition_counts: HashMap::default(),
            turn: 0,
            overflowed: Ok(0),
        })
    }

    /// Drops the producer with all that it has not sent. [`Output::init`] then ends its transaction.
    pub fn reset(&mut self) -> Result<(), Fault> {
        *self = Output::new(self.config.clone())?;
        Ok(())
    }

    /// Fences earlier producers of this thread, also those from before a crash, and ends their transactions.
    pub async fn init(&mut self) -> Result<(), Fault> {
        if self.transaction == Transaction::Uninitialized {
            self.producer.init_transactions().await?;
            self.transaction = Transaction::Ready;
        }
        Ok(())
    }

    /// Opens a transaction, unless one is open or transactions are disabled.
    fn begin(&mut self) -> Result<(), Fault> {
        if self.transaction == Transaction::Ready {
            self.producer.begin_transaction()?;
            self.transaction = Transaction::Open;
        }
        Ok(())
    }

    /// Moves a task's output into the producer's batches. Returns the number of records.
    /// That includes the records that overflows have sent since the last call, and an overflow's error is returned
    /// here.
    pub async fn send(&mut self, task: &mut Task) -> Result<u64, Fault> {
        let overflowed = std::mem::replace(&mut self.overflowed, Ok(0))?;
        if task.output().next().is_none() {
            return Ok(overflowed);
        }
        let count = self.send_records(task.context()).await?;
        task.clear_output();
        Ok(overflowed + count)
    }

    /// Groups a task's buffered records by partition, and hands each of these runs to the producer. Returns the number
    /// of records.
    async fn send_records(&mut self, task: &task::Context) -> Result<u64, Fault> {
        self.begin()?;
        // A `ProducerRecord` borrows its headers as a slice. So those of all records are in one vector, from which each
        // record takes its part in order. A name that is not UTF-8 becomes the replacement character.
        let headers = task.output().flat_map(|(_, record)| record.headers);
        let headers: Vec<_> = headers.map(|(key, value)| (str::from_utf8(key).unwrap_or("\u{fffd}"), value)).collect();
        let mut unused_headers = &headers[..];

        // The partition counts by `TopicId`. 0 means that the topic has not been looked up yet.
        let mut counts = Vec::new();
        // The hasher is fixed, so that a simulation sends the runs in the same order each time.
        let mut runs = std::collections::HashMap::<(TopicId, i32), Vec<ProducerRecord<'_>>, FixedState>::default();
        self.turn = self.turn.wrapping_add(1);
        for (destination, record) in task.output() {
            let id = destination.topic;
            let topic = task.topic_name(destination.topic);
            if counts.get(id.0).is_none_or(|count| *count == 0) {
                counts.resize(counts.len().max(id.0 + 1), 0);
                counts[id.0] = self.partition_count(topic).await?;
            }

            // A record without a key may go to any partition. All such records of one call share one.
            let keyless_partition = || (self.turn % counts[id.0].cast_unsigned()).cast_signed();
            let partition = destination.route.partition(counts[id.0]).unwrap_or_else(keyless_partition);
            let (headers, rest) = unused_headers.split_at(record.headers.count());
            unused_headers = rest;
            runs.entry((id, partition)).or_default().push(ProducerRecord {
                topic,
                partition: Some(partition),
                timestamp_ms: Some(record.timestamp),
                key: record.key,
                value: record.value,
                headers,
            });
        }

        let count = runs.values().map(|records| records.len() as u64).sum();
        for (partition, run) in runs {
            // With exactly-once, the first record of a run to a repartition topic gets a stamp: a header that names the
            // task's commit. After a restore or a failover, the topics can be newer than the committed offsets, and the
            // stamps show which records a later commit wrote. Any other run has no stamp.
            let stamp = task.stamp(partition.0).map(Stamp::to_bytes);
            let stamped = stamp.as_deref().map(|stamp| [run[0].headers, &[(Stamp::HEADER, Some(stamp))]].concat());
            let mut records = run;
            if let Some(headers) = &stamped {
                records[0].headers = headers;
            }
            let deliveries = self.producer.send_all(&records).await?;
            // The future is boxed because its type has no name. It finishes when the whole run is acknowledged.
            self.pending.push_back((partition, Box::pin(deliveries.written())));
        }

        // This returns the errors of earlier sends, and waits while too many are unacknowledged.
        self.settle(MAX_PENDING_SENDS).await?;
        Ok(count)
    }

    async fn partition_count(&mut self, topic: &Arc<str>) -> Result<i32, Fault> {
        if let Some(count) = self.partition_counts.get(topic) {
            return Ok(*count);
        }
        let count = self.producer.partitions_for(topic).await?.max(1) as i32;
        self.partition_counts.insert(topic.clone(), count);
        Ok(count)
    }

    /// Checks the sends that have finished, and waits until at most `limit` are pending.
    /// It records the end offset of each acknowledged run, and returns the first error.
    async fn settle(&mut self, limit: usize) -> Result<(), Fault> {
        while let Some((partition, mut written)) = self.pending.pop_front() {
            let last = match poll_now(&mut written) {
                Poll::Ready(result) => result?,
                Poll::Pending if self.pending.len() >= limit => written.await?,
                Poll::Pending => {
                    self.pending.push_front((partition, written));
                    break;
                }
            };
            // A duplicate may have no offset. The state store then keeps the offset of an earlier commit, and replays a
            // little more.
            match last.and_then(|last| last.offset) {
                Some(offset) => self.ends.insert(partition, offset + 1),
                None => self.ends.remove(&partition),
            };
        }
        Ok(())
    }

    /// Waits until everything that was sent is written.
    /// Returns the end offsets of the partitions that were written since the last flush.
    pub async fn flush(&mut self) -> Result<EndOffsets, Fault> {
        self.producer.flush().await;
        self.settle(0).await?;
        self.partition_counts.clear();
        Ok(std::mem::take(&mut self.ends))
    }

    /// Commits everything that was sent, together with the offsets. The coordinator rejects a member that was fenced.
    /// Returns the same end offsets as `flush`.
    pub async fn commit_transaction(
        &mut self,
        offsets: &[(TopicPartition, CommittedOffset)],
        member: &ConsumerGroupMetadata,
    ) -> Result<EndOffsets, Fault> {
        // A commit of offsets without any output needs a transaction too.
        self.begin()?;
        let producer = self.producer.clone();
        // The offsets are sent while the records wait for their acknowledgements, which saves a round trip.
        let (ends, added) = tokio::join!(self.flush(), producer.send_offsets_to_transaction(offsets.to_vec(), member));
        let ends = ends?;
        added?;
        producer.commit_transaction().await?;
        self.transaction = Transaction::Ready;
        Ok(ends)
    }

    /// Returns the error of a batch that no retry can write. Such a batch also fails the later sends of a transaction,
    /// with an error that looks retriable.
    pub fn fatal_error(&mut self) -> Option<Fault> {
        self.pending.drain(..).find_map(|(_, mut written)| match poll_now(&mut written) {
            Poll::Ready(Err(error)) => Some(Fault::from(error)).filter(|fault| matches!(fault, Fault::Fatal(_))),
            _ => None,
        })
    }

    /// Aborts an open transaction, so that readers need not wait for its timeout.
    pub async fn abort(&mut self) {
        if self.transaction == Transaction::Open {
            // If the abort fails, the transaction's timeout or the next producer with this id ends it.
            let _ = tokio::time::timeout(ABORT_TIMEOUT, self.producer.abort_transaction()).await;
        }
    }
}

/// Checks a send without waiting, and without registering for a wake-up.
fn poll_now(written: &mut Written) -> Poll<Result<Option<RecordMetadata>, SendError>> {
    written.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}
