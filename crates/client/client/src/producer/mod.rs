//! The producer: records are collected into batches, batches go to the leaders of their partitions, many at once, in order.
//!
//! | question | file |
//! |---|---|
//! | where do records wait? | `accumulator.rs`, in buffers from `spares.rs` |
//! | which partition does a record go to? | `partitioner.rs` |
//! | who sends, and when? | `sender.rs` and its parts, `request.rs` |
//! | what keeps the order? | `window.rs` |
//! | what is tried again, and what fails? | `judge.rs` |
//! | transactions | `transaction.rs` |

mod accumulator;
mod delivery;
mod error;
mod identity;
mod judge;
mod partitioner;
mod record;
mod request;
mod sender;
mod spares;
mod transaction;
mod window;

use std::sync::Arc;
use std::time::Duration;

use runtime::Clock;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::Instant;
use types::{ErrorCode, TopicPartition};

pub use delivery::{Deliveries, Delivery};
pub use error::{SendError, TransactionError};
pub use partitioner::{murmur2, partition_for_key};
pub use record::{ProducerRecord, RecordMetadata};

use crate::admin::Admin;
use crate::cluster::Cluster;
use crate::config::{AdminConfig, ConfigError, Partitioner, ProducerConfig};
use crate::connection::ServerKind;
use crate::group::{CommittedOffset, ConsumerGroupMetadata};
use accumulator::{Accumulator, Appended, Limits, PartitionQueue, TopicQueue, size_alone};
use sender::{Command, Sender};
use transaction::Transactions;

/// Writes records. Cheap to clone; clones share batches and connections, and any number of tasks may send at the same time.
///
/// Records of one task to one partition keep their order. When the last clone is dropped, what has not been sent fails: call
/// [`close`](Producer::close) or [`flush`](Producer::flush) before.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use vltava_client::{Producer, ProducerConfig, ProducerRecord};
///
/// let producer = Producer::new(ProducerConfig::new("localhost:9092"))?;
/// let delivery = producer.send(ProducerRecord::to("orders").key("customer-7").value("3 x tea")).await?;
/// println!("written at {:?}", delivery.await?.offset);
/// producer.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Producer(Arc<Handle>);

#[derive(Debug)]
struct Handle {
    shared: Arc<Shared>,
    commands: mpsc::UnboundedSender<Command>,
    task: AbortHandle,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
        self.shared.accumulator.fail_all(&SendError::Closed);
    }
}

#[derive(Debug)]
struct Shared {
    config: ProducerConfig,
    cluster: Cluster,
    accumulator: Arc<Accumulator>,
    transactions: Option<Arc<Transactions>>,
    clock: Clock,
}

impl Producer {
    /// A producer for the cluster of this configuration. Connects with the first record.
    pub fn new(config: ProducerConfig) -> Result<Producer, ConfigError> {
        config.check()?;
        let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, true);
        let limits = Limits {
            // Only a record that opens a batch is checked against `max.request.size`.
            batch_size: config.batch_size.min(config.max_request_size),
            max_request_size: config.max_request_size,
            compression: config.compression_of_batches(),
            transactional: config.transactional_id.is_some(),
        };
        let transactions = config.transactional_id.as_ref().map(|id| {
            let (timeout, patience) = (config.transaction_timeout, config.max_block);
            Arc::new(Transactions::new(id, timeout, patience, cluster.clone()))
        });
        let accumulator = Arc::new(Accumulator::new(limits, config.buffer_memory));
        let clock = crate::environment::clock();
        let shared = Arc::new(Shared { config, cluster, accumulator, transactions, clock });
        let (commands, received) = mpsc::unbounded_channel();
        let task = tokio::spawn(Sender::run(shared.clone(), received)).abort_handle();
        Ok(Producer(Arc::new(Handle { shared, commands, task })))
    }

    /// An admin client that shares this producer's connections.
    pub fn admin(&self) -> Admin {
        let shared = self.shared();
        Admin::over(shared.cluster.clone(), AdminConfig::new(shared.config.client.clone()))
    }

    fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Puts a record into its batch. Waits, for `max.block.ms` at most, where the topic is not known yet or `buffer.memory` is
    /// full. The [`Delivery`] says what becomes of the record; dropping it changes nothing.
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<Delivery, SendError> {
        let shared = self.shared();
        if let Some(timestamp_ms) = record.timestamp_ms.filter(|time| *time < types::NO_TIMESTAMP) {
            return Err(SendError::InvalidTimestamp(timestamp_ms));
        }
        let transaction = self.open_transaction()?;
        let topic = match shared.accumulator.topic(record.topic) {
            Some(topic) if record.partition.is_none_or(|it| (it as usize) < topic.count()) => topic,
            _ => {
                let topic = self.learn_topic(&record).await?;
                self.check_still_open(transaction)?;
                topic
            }
        };
        let timestamp_ms = record.timestamp_ms.unwrap_or_else(|| shared.clock.now_ms());
        let (queue, sticky) = self.place(&topic, &record)?;
        let appended = shared.accumulator.append(&queue, &record, timestamp_ms, &mut None);
        let appended = match appended {
            Appended::Done { .. } => appended,
            Appended::NeedsRoom(bytes) => {
                self.append_in_new_batch(&queue, &record, timestamp_ms, bytes, transaction).await?
            }
        };
        match appended {
            Appended::Done { delivery, bytes, between_batches } => {
                if sticky {
                    let number = queue.partition.partition;
                    let batch_size = shared.config.batch_size.max(1);
                    topic.sticky.wrote(number, bytes, batch_size, between_batches, || self.choose(&topic));
                }
                Ok(delivery)
            }
            Appended::NeedsRoom(size) => {
                Err(SendError::TooLarge { size, limit: shared.config.buffer_memory, key: "buffer.memory" })
            }
        }
    }

    /// Like [`send`](Producer::send) for each record, in order. Consecutive records that name the same partition and have
    /// a timestamp cost one lock for each batch. After an error, the records before the failed one are still sent.
    pub async fn send_all(&self, mut records: &[ProducerRecord<'_>]) -> Result<Deliveries, SendError> {
        let mut deliveries = Vec::new();
        while let Some((first, more)) = records.split_first() {
            let mut last = self.send(*first).await?;
            records = &more[self.shared().accumulator.extend(first, &mut last, more)..];
            deliveries.push(last);
        }
        Ok(Deliveries(deliveries))
    }

    /// Like [`send`](Producer::send) for the leading records that fit into open batches, with one lock for each run of
    /// records that go to one partition. It never waits. Passes each record's delivery to `accept`, which must not use
    /// the producer, and returns their number. Pass the next record to `send`, which opens a batch or reports the error.
    ///
    /// It takes no record without a timestamp, and none in a transactional or round-robin producer.
    pub fn try_send_each<'a>(
        &self,
        records: impl IntoIterator<Item = ProducerRecord<'a>>,
        mut accept: impl FnMut(Delivery),
    ) -> usize {
        let shared = self.shared();
        let mut records = records.into_iter().peekable();
        let is_supported = shared.transactions.is_none() && matches!(shared.config.partitioner, Partitioner::ByKey);
        let Some(name) = records.peek().map(|first| first.topic).filter(|_| is_supported) else { return 0 };
        let Some(topic) = shared.accumulator.topic(name) else { return 0 };
        let mut count = 0;
        while let Some(first) = records.peek().copied().filter(|first| first.topic == name) {
            let Ok((queue, sticky)) = self.place(&topic, &first) else { break };
            let is_in_run = |next: &ProducerRecord<'_>| {
                next.partition == first.partition
                    && (next.partition.is_some() || next.key == first.key)
                    && (std::ptr::eq(next.topic, name) || next.topic == name)
            };
            let run = std::iter::from_fn(|| records.next_if(is_in_run));
            let appended = shared.accumulator.append_run(&queue, run, &mut accept);
            count += appended.records;
            if sticky && appended.records > 0 {
                let number = queue.partition.partition;
                let batch_size = shared.config.batch_size.max(1);
                topic
                    .sticky
                    .wrote(number, appended.bytes, batch_size, appended.between_batches, || self.choose(&topic));
            }
            if !appended.is_complete {
                break;
            }
        }
        count
    }

    /// The number of the transaction that takes records; none for a producer without transactions.
    fn open_transaction(&self) -> Result<Option<u64>, TransactionError> {
        self.shared().transactions.as_ref().map(|transactions| transactions.check_send()).transpose()
    }

    /// A record that had to wait must not land in the next transaction.
    fn check_still_open(&self, transaction: Option<u64>) -> Result<(), SendError> {
        if self.open_transaction()? == transaction { Ok(()) } else { Err(SendError::Aborted) }
    }

    /// The queue of the record's partition; was it chosen for a record without a key?
    fn place(
        &self,
        topic: &Arc<TopicQueue>,
        record: &ProducerRecord<'_>,
    ) -> Result<(Arc<PartitionQueue>, bool), SendError> {
        let key = record.key.filter(|_| !self.shared().config.ignore_keys);
        let (number, sticky) = match (record.partition, self.shared().config.partitioner, key) {
            (Some(number), ..) => (number, false),
            (None, Partitioner::RoundRobin, _) => (topic.next_in_turn(), false),
            (None, Partitioner::ByKey, Some(key)) => (partition_for_key(key, topic.count()), false),
            (None, Partitioner::ByKey, None) => (topic.sticky.current(topic.count(), || self.choose(topic)), true),
        };
        let queue = topic.partition(number);
        let queue = queue.ok_or_else(|| SendError::NoPartition(TopicPartition::new(topic.name.clone(), number)))?;
        Ok((queue, sticky))
    }

    fn choose(&self, topic: &TopicQueue) -> i32 {
        topic.choose(self.shared().config.adaptive_partitioning, self.shared().cluster.random().next_u64())
    }

    #[cold]
    async fn append_in_new_batch(
        &self,
        queue: &Arc<PartitionQueue>,
        record: &ProducerRecord<'_>,
        timestamp_ms: i64,
        bytes: usize,
        transaction: Option<u64>,
    ) -> Result<Appended, SendError> {
        let shared = self.shared();
        let size = size_alone(record, timestamp_ms);
        let too_large = |limit, key| Err(SendError::TooLarge { size, limit, key });
        if size > shared.config.max_request_size {
            return too_large(shared.config.max_request_size, "max.request.size");
        }
        if size > shared.config.buffer_memory {
            return too_large(shared.config.buffer_memory, "buffer.memory");
        }
        let budget = shared.accumulator.budget();
        let mut permit = match budget.try_acquire(bytes) {
            Some(permit) => Some(permit),
            None => {
                // Nothing waits for more records while there is no room for them.
                let _hurry = shared.accumulator.hurry();
                let waited = tokio::time::timeout(shared.config.max_block, budget.acquire(bytes)).await;
                Some(waited.map_err(|_| SendError::BufferFull(shared.config.max_block))?)
            }
        };
        self.check_still_open(transaction)?;
        Ok(shared.accumulator.append(queue, record, timestamp_ms, &mut permit))
    }

    /// Waits until the topic, and its partition if one is named, is known.
    #[cold]
    async fn learn_topic(&self, record: &ProducerRecord<'_>) -> Result<Arc<TopicQueue>, SendError> {
        let shared = self.shared();
        let after = shared.config.max_block;
        let deadline = Instant::now() + after;
        let name: Arc<str> = record.topic.into();
        if let Some(number) = record.partition.filter(|number| *number < 0) {
            return Err(SendError::NoPartition(TopicPartition::new(name, number)));
        }
        shared.cluster.want_topics([&name], Some(shared.config.metadata_max_idle));
        let mut attempts = 0;
        loop {
            let metadata = shared.cluster.metadata();
            let code = match metadata.topic(&name) {
                Some(topic) if topic.error == ErrorCode::None => {
                    let count = topic.partitions.len();
                    if record.partition.is_none_or(|partition| (partition as usize) < count) {
                        return Ok(shared.accumulator.topic_with(&name, count));
                    }
                    ErrorCode::UnknownTopicOrPartition
                }
                Some(topic) => topic.error,
                None => ErrorCode::UnknownTopicOrPartition,
            };
            if metadata.topic(&name).is_some() && !code.is_retriable() {
                return Err(SendError::Topic { topic: record.topic.to_owned(), code, after: Duration::ZERO });
            }
            if attempts > 1 {
                tokio::time::sleep(shared.cluster.retry_pause(attempts).min(deadline - Instant::now())).await;
            }
            attempts += 1;
            if let Err(error) = shared.cluster.metadata_after(metadata.version, deadline).await {
                let timed_out = error.code() == Some(ErrorCode::RequestTimedOut);
                let known = shared.cluster.metadata().topic(&name).is_some();
                return Err(match record.partition {
                    Some(number) if known && timed_out && code == ErrorCode::UnknownTopicOrPartition => {
                        SendError::NoPartition(TopicPartition::new(name, number))
                    }
                    _ if known && timed_out => SendError::Topic { topic: record.topic.to_owned(), code, after },
                    _ => SendError::Metadata { topic: record.topic.to_owned(), error },
                });
            }
        }
    }

    /// The partitions of a topic, for those who choose one themselves. Waits for `max.block.ms` at most.
    pub async fn partitions_for(&self, topic: &str) -> Result<usize, SendError> {
        Ok(self.learn_topic(&ProducerRecord::to(topic)).await?.count())
    }

    /// Sends everything now and waits until all records that were sent before this call have succeeded or failed.
    pub async fn flush(&self) {
        let _hurry = self.shared().accumulator.hurry();
        for completion in self.shared().accumulator.incomplete() {
            completion.ended().await;
        }
    }

    /// Sends everything that is waiting, as far as `delivery.timeout.ms` allows, and ends.
    pub async fn close(self) {
        self.flush().await;
    }

    /// Sends what can be sent within this time, and ends. What is left fails with [`SendError::Closed`].
    pub async fn close_within(self, timeout: Duration) {
        // What is over time is failed when the producer is dropped.
        let _ = tokio::time::timeout(timeout, self.flush()).await;
    }

    fn transactions(&self, call: &'static str) -> Result<&Arc<Transactions>, TransactionError> {
        let state = "the producer has no `transactional.id`";
        self.shared().transactions.as_ref().ok_or(TransactionError::WrongState { call, state })
    }

    /// Prepares for transactions; once, before anything else. Ends what an earlier producer with the same `transactional.id` has
    /// left open, and fences it. Takes `max.block.ms` at most.
    pub async fn init_transactions(&self) -> Result<(), TransactionError> {
        let (identity, number) = self.transactions("init_transactions")?.init().await?;
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    /// Begins a transaction: what is sent from now on becomes visible together, or not at all.
    pub fn begin_transaction(&self) -> Result<(), TransactionError> {
        self.transactions("begin_transaction")?.begin()
    }

    /// Makes it part of the transaction that a group has read up to these offsets (KIP-447). The consumer must not commit them
    /// itself.
    pub async fn send_offsets_to_transaction(
        &self,
        offsets: impl IntoIterator<Item = (TopicPartition, CommittedOffset)>,
        group: &ConsumerGroupMetadata,
    ) -> Result<(), TransactionError> {
        let offsets: Vec<(TopicPartition, CommittedOffset)> = offsets.into_iter().collect();
        let transactions = self.transactions("send_offsets_to_transaction")?;
        if offsets.is_empty() {
            return Ok(());
        }
        transactions.send_offsets(&offsets, group).await
    }

    /// Sends what is waiting, then commits. Fails where a record of the transaction failed: abort it then.
    pub async fn commit_transaction(&self) -> Result<(), TransactionError> {
        let transactions = self.transactions("commit_transaction")?;
        transactions.begin_end(true)?;
        self.flush().await;
        if let Some(failure) = transactions.failure() {
            return Err(failure);
        }
        let (identity, number) = transactions.end(true).await?;
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    /// Aborts: what has been sent never becomes visible to those who read committed records, what is waiting is not sent.
    pub async fn abort_transaction(&self) -> Result<(), TransactionError> {
        let transactions = self.transactions("abort_transaction")?;
        transactions.begin_end(false)?;
        let (done, aborted) = oneshot::channel();
        self.command(Command::Abort(done));
        // The task lives as long as this handle.
        let _ = aborted.await;
        self.flush().await;
        let (identity, number) = transactions.end(false).await?;
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    fn command(&self, command: Command) {
        // The task lives as long as this handle.
        let _ = self.0.commands.send(command);
    }
}
