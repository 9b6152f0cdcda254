//! The producer. It collects records into batches and sends them to the partition leaders, pipelined and in order.
//!
//! | question | file |
//! |---|---|
//! | where do records wait? | `accumulator.rs`, in buffers from `buffer_pool.rs` |
//! | which partition does a record go to? | `partitioner.rs` |
//! | when are batches sent? | `sender.rs` and its submodules, `request.rs` |
//! | what keeps the order? | `window.rs` |
//! | which errors are retried? | `response.rs` |
//! | what happens to the valid records of a rejected batch? | `isolation.rs` |
//! | transactions | `transaction.rs` |

mod accumulator;
mod buffer_pool;
mod delivery;
mod error;
mod identity;
mod isolation;
mod partitioner;
mod record;
mod request;
mod response;
mod sender;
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

/// Writes records to Kafka, like Java's `KafkaProducer`. Clones are cheap and share batches and connections. Any number
/// of tasks may send concurrently.
///
/// Records that one task sends to one partition keep their order. Dropping the last clone fails all incomplete records
/// with [`SendError::Closed`], so call [`close`](Producer::close) or [`flush`](Producer::flush) first.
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

/// What all clones of a producer share. Dropping it stops the sender task, and fails the incomplete records.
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

/// The state that the producer shares with its sender task.
#[derive(Debug)]
struct Shared {
    config: ProducerConfig,
    cluster: Cluster,
    accumulator: Arc<Accumulator>,
    transactions: Option<Arc<Transactions>>,
    isolates_invalid_records: bool,
    clock: Clock,
}

impl Producer {
    /// Creates a producer, or fails if the configuration is invalid. It connects on first use.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn new(config: ProducerConfig) -> Result<Producer, ConfigError> {
        let isolates_invalid_records = false;
        Producer::start(config, isolates_invalid_records)
    }

    /// Like [`new`](Producer::new), for records that are independent of each other, such as those of several callers.
    ///
    /// A broker rejects a whole batch with INVALID_RECORD or INVALID_TIMESTAMP if one record is invalid, and Java's
    /// producer then fails all its records. This producer fails only the invalid ones, and sends the others again in
    /// their order. In a transaction there is no difference, because one failed record aborts it.
    ///
    /// # Panics
    ///
    /// Panics if called outside a tokio runtime.
    pub fn isolating_invalid_records(config: ProducerConfig) -> Result<Producer, ConfigError> {
        let is_transactional = config.transactional_id.is_some();
        Producer::start(config, !is_transactional)
    }

    /// Checks the configuration, and spawns the sender task.
    fn start(config: ProducerConfig, isolates_invalid_records: bool) -> Result<Producer, ConfigError> {
        config.check()?;
        // The producer's metadata requests allow the broker to create a missing topic.
        let creates_topics = true;
        let cluster =
            Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, creates_topics);
        let limits = Limits {
            // Only a record that opens a batch is checked against `max.request.size`.
            batch_size: config.batch_size.min(config.max_request_size),
            max_request_size: config.max_request_size,
            compression: config.compression_of_batches(),
            transactional: config.transactional_id.is_some(),
        };

        let transactions = config.transactional_id.as_ref().map(|id| {
            let timeout = config.transaction_timeout;
            let max_block = config.max_block;
            Arc::new(Transactions::new(id, timeout, max_block, cluster.clone()))
        });

        let accumulator = Arc::new(Accumulator::new(limits, config.buffer_memory));
        let clock = crate::environment::clock();
        let shared = Arc::new(Shared { config, cluster, accumulator, transactions, isolates_invalid_records, clock });
        let (commands, received) = mpsc::unbounded_channel();
        let task = tokio::spawn(Sender::run(shared.clone(), received)).abort_handle();
        Ok(Producer(Arc::new(Handle { shared, commands, task })))
    }

    /// An admin client that shares this producer's connections.
    pub fn admin(&self) -> Admin {
        let shared = self.shared();
        Admin::with_cluster(shared.cluster.clone(), AdminConfig::new(shared.config.client.clone()))
    }

    fn shared(&self) -> &Shared {
        &self.0.shared
    }

    /// Appends a record to a batch, which is sent in the background. Await the returned [`Delivery`] for the broker's
    /// acknowledgement. Dropping the `Delivery` does not cancel the send.
    ///
    /// This call waits up to `max.block.ms` for the topic's metadata, and up to `max.block.ms` for space in
    /// `buffer.memory`.
    ///
    /// # Errors
    ///
    /// Fails if either wait times out, if the record is too large or has an invalid partition or timestamp, or if a
    /// transactional producer has no open transaction. The `Delivery` reports all later errors.
    pub async fn send(&self, record: ProducerRecord<'_>) -> Result<Delivery, SendError> {
        let shared = self.shared();
        if let Some(timestamp_ms) = record.timestamp_ms.filter(|time| *time < types::NO_TIMESTAMP) {
            return Err(SendError::InvalidTimestamp(timestamp_ms));
        }

        let transaction = self.open_transaction()?;
        // The accumulator has the topic only after an earlier send. A negative partition becomes a huge `usize`, so it
        // also takes the slow path, which rejects it.
        let topic = match shared.accumulator.topic(record.topic) {
            Some(topic) if record.partition.is_none_or(|partition| (partition as usize) < topic.count()) => topic,
            _ => {
                let topic = self.wait_for_metadata(&record).await?;
                self.check_still_open(transaction)?;
                topic
            }
        };

        let timestamp_ms = record.timestamp_ms.unwrap_or_else(|| shared.clock.now_ms());
        let (queue, is_sticky) = self.queue_for(&topic, &record)?;
        // The first attempt has no memory permit (`None`), because most records fit into the open batch.
        let appended = shared.accumulator.append(&queue, &record, timestamp_ms, &mut None);
        let appended = match appended {
            Appended::Done { .. } => appended,
            Appended::NeedsMemory(bytes) => {
                self.append_in_new_batch(&queue, &record, timestamp_ms, bytes, transaction).await?
            }
        };

        match appended {
            Appended::Done { delivery, bytes, between_batches } => {
                // The sticky partitioner keeps records without a key on one partition. It counts their bytes, and
                // chooses another partition after about `batch.size` of them. `between_batches` says that a full batch
                // is queued, so that it may switch.
                if is_sticky {
                    let number = queue.partition.partition;
                    let batch_size = shared.config.batch_size.max(1);
                    topic.sticky.wrote(number, bytes, batch_size, between_batches, || self.choose(&topic));
                }
                Ok(delivery)
            }
            // This does not occur, because an append with a permit always succeeds.
            Appended::NeedsMemory(size) => {
                Err(SendError::TooLarge { size, limit: shared.config.buffer_memory, key: "buffer.memory" })
            }
        }
    }

    /// Like [`send`](Producer::send) for each record, in order. Consecutive records that name the same partition and
    /// have a timestamp cost one lock for each batch. After an error, the records before the failed one are still sent.
    pub async fn send_all(&self, mut records: &[ProducerRecord<'_>]) -> Result<Deliveries, SendError> {
        let mut deliveries = Vec::new();
        while let Some((first, more)) = records.split_first() {
            let mut last = self.send(*first).await?;
            // `extend` appends further records to the batch of `first`, returns their number, and moves `last` to the
            // last of them.
            records = &more[self.shared().accumulator.extend(first, &mut last, more)..];
            deliveries.push(last);
        }
        Ok(Deliveries(deliveries))
    }

    /// Like [`send`](Producer::send) for the leading records that fit into open batches, with one lock for each run of
    /// records that go to one partition. It never waits. Passes each record's delivery to `accept`, which must not use
    /// the producer, and returns the number of records appended. Pass the next record to `send`, which opens a batch or
    /// reports the error.
    ///
    /// It stops at a record without a timestamp. A transactional or round-robin producer appends no records.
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
            let Ok((queue, is_sticky)) = self.queue_for(&topic, &first) else { break };
            // Records share a partition if they name the same one, or name none and have the same key. Comparing the
            // topics' addresses first usually saves comparing their text.
            let is_in_run = |next: &ProducerRecord<'_>| {
                next.partition == first.partition
                    && (next.partition.is_some() || next.key == first.key)
                    && (std::ptr::eq(next.topic, name) || next.topic == name)
            };

            let run = std::iter::from_fn(|| records.next_if(is_in_run));
            let appended = shared.accumulator.append_run(&queue, run, &mut accept);
            count += appended.records;
            if is_sticky && appended.records > 0 {
                let number = queue.partition.partition;
                let batch_size = shared.config.batch_size.max(1);
                topic
                    .sticky
                    .wrote(number, appended.bytes, batch_size, appended.between_batches, || self.choose(&topic));
            }

            // A record of the run could not be appended. It is left for `send`, with all later ones.
            if !appended.is_complete {
                break;
            }
        }
        count
    }

    /// The number of the open transaction, or `None` if the producer is not transactional.
    fn open_transaction(&self) -> Result<Option<u64>, TransactionError> {
        self.shared().transactions.as_ref().map(|transactions| transactions.check_send()).transpose()
    }

    /// Fails if the transaction has ended, so that a record that had to wait is not sent in the next transaction.
    fn check_still_open(&self, transaction: Option<u64>) -> Result<(), SendError> {
        if self.open_transaction()? == transaction { Ok(()) } else { Err(SendError::Aborted) }
    }

    /// Returns the queue of the record's partition, and whether the sticky partitioner chose it.
    fn queue_for(
        &self,
        topic: &Arc<TopicQueue>,
        record: &ProducerRecord<'_>,
    ) -> Result<(Arc<PartitionQueue>, bool), SendError> {
        let key = record.key.filter(|_| !self.shared().config.ignore_keys);
        let (number, sticky) = match (record.partition, self.shared().config.partitioner, key) {
            (Some(number), ..) => (number, false),
            (None, Partitioner::RoundRobin, _) => (topic.next_round_robin(), false),
            (None, Partitioner::ByKey, Some(key)) => (partition_for_key(key, topic.count()), false),
            (None, Partitioner::ByKey, None) => (topic.sticky.current(topic.count(), || self.choose(topic)), true),
        };
        let queue = topic.partition(number);
        let queue = queue.ok_or_else(|| SendError::NoPartition(TopicPartition::new(topic.name.clone(), number)))?;
        Ok((queue, sticky))
    }

    /// Chooses the next sticky partition, which receives the records without a key.
    fn choose(&self, topic: &TopicQueue) -> i32 {
        topic.choose(self.shared().config.adaptive_partitioning, self.shared().cluster.random().next_u64())
    }

    /// Checks the record against the size limits, reserves `bytes` of `buffer.memory`, and appends the record with that
    /// permit. `transaction` is the number of the transaction that was open when the send began.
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
                // Skip `linger.ms` while the buffer is full, so that memory is freed sooner.
                let _skip_linger = shared.accumulator.skip_linger();
                let waited = tokio::time::timeout(shared.config.max_block, budget.acquire(bytes)).await;
                Some(waited.map_err(|_| SendError::BufferFull(shared.config.max_block))?)
            }
        };

        self.check_still_open(transaction)?;
        Ok(shared.accumulator.append(queue, record, timestamp_ms, &mut permit))
    }

    /// Waits until the metadata lists the record's topic, and its partition if the record specifies one.
    /// Returns the topic's queues in the accumulator, which are created if needed. Fails after `max.block.ms`, or at
    /// once if the partition is negative or the topic's error is not retriable.
    #[cold]
    async fn wait_for_metadata(&self, record: &ProducerRecord<'_>) -> Result<Arc<TopicQueue>, SendError> {
        let shared = self.shared();
        let max_block = shared.config.max_block;
        let deadline = Instant::now() + max_block;
        let name: Arc<str> = record.topic.into();
        if let Some(number) = record.partition.filter(|number| *number < 0) {
            return Err(SendError::NoPartition(TopicPartition::new(name, number)));
        }

        // The topic stays in the metadata requests until it has been unused for `metadata.max.idle.ms`.
        shared.cluster.want_topics([&name], Some(shared.config.metadata_max_idle));
        let mut attempts = 0;
        loop {
            let metadata = shared.cluster.metadata();
            // `code` is the reason why the record cannot be sent yet. A missing partition is retried like a missing
            // topic, because it may have been added since this metadata was fetched.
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

            // `after` is the waiting time that the error reports, which is zero for an error that is not retried.
            if metadata.topic(&name).is_some() && !code.is_retriable() {
                return Err(SendError::Topic { topic: record.topic.to_owned(), code, after: Duration::ZERO });
            }
            // The first two refreshes are requested without a backoff.
            if attempts > 1 {
                tokio::time::sleep(shared.cluster.retry_backoff(attempts).min(deadline - Instant::now())).await;
            }

            attempts += 1;
            // `metadata_after` requests a refresh, and waits for metadata that is newer than this version. It fails
            // at the deadline, or when the refresh is given up.
            if let Err(error) = shared.cluster.metadata_after(metadata.version, deadline).await {
                let timed_out = error.code() == Some(ErrorCode::RequestTimedOut);
                let known = shared.cluster.metadata().topic(&name).is_some();
                // If the brokers have reported the topic, its state explains a timeout better than the timeout itself.
                return Err(match record.partition {
                    Some(number) if known && timed_out && code == ErrorCode::UnknownTopicOrPartition => {
                        SendError::NoPartition(TopicPartition::new(name, number))
                    }
                    _ if known && timed_out => {
                        SendError::Topic { topic: record.topic.to_owned(), code, after: max_block }
                    }
                    _ => SendError::Metadata { topic: record.topic.to_owned(), error },
                });
            }
        }
    }

    /// Returns the number of partitions of a topic. Waits up to `max.block.ms` for its metadata.
    pub async fn partitions_for(&self, topic: &str) -> Result<usize, SendError> {
        Ok(self.wait_for_metadata(&ProducerRecord::to(topic)).await?.count())
    }

    /// Sends all buffered records without waiting for `linger.ms`, and waits until every record sent before this call
    /// has succeeded or failed. Errors are reported only through each record's [`Delivery`].
    pub async fn flush(&self) {
        let _skip_linger = self.shared().accumulator.skip_linger();
        for completion in self.shared().accumulator.incomplete() {
            completion.ended().await;
        }
    }

    /// Flushes the buffered records and drops this handle. `delivery.timeout.ms` limits the wait. Other clones remain
    /// usable. The connections close with the last one.
    pub async fn close(self) {
        self.flush().await;
    }

    /// Like [`close`](Producer::close), but waits at most `timeout`. If this is the last clone, the remaining records
    /// fail with [`SendError::Closed`].
    pub async fn close_within(self, timeout: Duration) {
        // Dropping the producer fails the records that remain after the timeout.
        let _ = tokio::time::timeout(timeout, self.flush()).await;
    }

    /// The transaction state, or an error for the method `call` if the producer is not transactional.
    fn transactions(&self, call: &'static str) -> Result<&Arc<Transactions>, TransactionError> {
        let state = "the producer has no `transactional.id`";
        self.shared().transactions.as_ref().ok_or(TransactionError::WrongState { call, state })
    }

    /// Initializes a producer that has a `transactional.id`. Call it once, before any other transactional method.
    ///
    /// It fences earlier producers with the same id, and the coordinator completes or aborts their open transaction. It
    /// waits up to `max.block.ms`.
    pub async fn init_transactions(&self) -> Result<(), TransactionError> {
        let (identity, number) = self.transactions("init_transactions")?.init().await?;
        // The sender task gets the producer id and epoch, and the number of the next transaction.
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    /// Begins a transaction. `read_committed` consumers see either all of its records or none.
    ///
    /// Fails if [`init_transactions`](Producer::init_transactions) has not succeeded or the previous transaction has
    /// not ended.
    pub fn begin_transaction(&self) -> Result<(), TransactionError> {
        self.transactions("begin_transaction")?.begin()
    }

    /// Adds a consumer group's offsets to the open transaction, so that they are committed only if it commits
    /// (KIP-447).
    ///
    /// Each offset is that of the next record to read. The consumer must not also commit them, so disable
    /// `enable.auto.commit`.
    ///
    /// # Examples
    ///
    /// Consume, transform and produce exactly once. The topic `words` holds one record, `tea`.
    ///
    /// ```
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = testkit::TestBroker::in_memory_with(&[("group.initial.rebalance.delay.ms", "0")]).await;
    /// # let servers = broker.address().to_string();
    /// # let servers = servers.as_str();
    /// use std::time::Duration;
    /// use vltava_client::{
    ///     Consumer, ConsumerConfig, IsolationLevel, OffsetReset, Producer, ProducerConfig, ProducerRecord,
    ///     TopicPartition,
    /// };
    ///
    /// # use vltava_client::{Execution, NewTopic};
    /// # let source = Producer::new(ProducerConfig::new(servers))?;
    /// # let admin = source.admin();
    /// # let topics = [NewTopic::new("words", 1, 1), NewTopic::new("capitals", 1, 1)];
    /// # assert!(admin.create_topics(topics, Execution::Apply).await.values().all(Result::is_ok));
    /// # source.send(ProducerRecord::to("words").value("tea")).await?.await?;
    /// let config = ConsumerConfig::new(servers)
    ///     .isolation_level(IsolationLevel::ReadCommitted)
    ///     .offset_reset(OffsetReset::Earliest)
    ///     .auto_commit(false);
    /// let mut consumer = Consumer::new(config.clone().in_group("capitalizers"))?;
    /// consumer.subscribe(["words"])?;
    /// let producer = Producer::new(ProducerConfig::new(servers).transactional_id("capitalizer-1".to_owned()))?;
    /// producer.init_transactions().await?;
    ///
    /// let records = consumer.poll(Duration::from_secs(60)).await?;
    /// producer.begin_transaction()?;
    /// for record in &records {
    ///     let capitals = record.value.as_deref().unwrap_or_default().to_ascii_uppercase();
    ///     // The commit fails if a record fails, so there is no need to await the delivery.
    ///     drop(producer.send(ProducerRecord::to("capitals").value(&capitals)).await?);
    /// }
    /// let group = consumer.group_metadata().ok_or("the consumer has no group")?;
    /// producer.send_offsets_to_transaction(consumer.positions(), &group).await?;
    /// producer.commit_transaction().await?;
    ///
    /// let mut reader = Consumer::new(config)?;
    /// reader.assign([TopicPartition::new("capitals", 0)])?;
    /// let output = reader.poll(Duration::from_secs(60)).await?;
    /// assert_eq!(output.iter().next().and_then(|record| record.value.as_deref()), Some(&b"TEA"[..]));
    /// # let input = TopicPartition::new("words", 0);
    /// # let committed = async || {
    /// #     let listed = admin.list_group_offsets("capitalizers", Some(std::slice::from_ref(&input))).await;
    /// #     listed.expect("listed")[&input].clone().expect("no error").map(|it| it.offset)
    /// # };
    /// # testkit::eventually_eq("the offset is committed", async || committed().await, Some(1)).await;
    /// # Ok(())
    /// # }
    /// ```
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

    /// Flushes the buffered records and commits the transaction.
    ///
    /// # Errors
    ///
    /// After [`TransactionError::Abortable`], for example because a record failed, call
    /// [`abort_transaction`](Producer::abort_transaction). After [`TransactionError::TimedOut`], the commit may have
    /// succeeded: call this method again. After [`TransactionError::Fatal`], close the producer.
    pub async fn commit_transaction(&self) -> Result<(), TransactionError> {
        let transactions = self.transactions("commit_transaction")?;
        let is_commit = true;
        // `begin_end` closes the transaction to new records.
        transactions.begin_end(is_commit)?;
        self.flush().await;
        // A record that failed during the flush has made the transaction abortable.
        if let Some(failure) = transactions.failure() {
            return Err(failure);
        }
        let (identity, number) = transactions.end(is_commit).await?;
        // Ending a transaction can change the epoch, so the sender task gets the identity for the next one.
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    /// Aborts the transaction. `read_committed` consumers never see its records, and unsent records fail with
    /// [`SendError::Aborted`]. After [`TransactionError::TimedOut`], call this method again.
    pub async fn abort_transaction(&self) -> Result<(), TransactionError> {
        let transactions = self.transactions("abort_transaction")?;
        let is_commit = false;
        transactions.begin_end(is_commit)?;
        // The sender task fails the unsent batches, and stops retrying.
        let (done, aborted) = oneshot::channel();
        self.command(Command::Abort(done));
        // The task lives as long as this handle.
        let _ = aborted.await;
        // The batches in flight must finish before the transaction ends.
        self.flush().await;
        let (identity, number) = transactions.end(is_commit).await?;
        self.command(Command::Identity(identity, number));
        Ok(())
    }

    fn command(&self, command: Command) {
        // The task lives as long as this handle.
        let _ = self.0.commands.send(command);
    }
}
