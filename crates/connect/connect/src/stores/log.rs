//! A compacted topic as a key-value log (Kafka's `KafkaBasedLog`): one task follows it, and any task may write to it.

use std::collections::BTreeMap;
use std::time::Duration;

use conditions::table::services::WORKER_STALLED;
use conditions::{Conditions, Retry};
use connect_api::{ConsumerRecord, Error, ErrorKind, Properties, Result, TopicPartition};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio_util::task::AbortOnDropHandle;
use types::Backoff;
use vltava_client::{
    Admin, AdminError, ConfigResource, Consumer, ConsumerConfig, DescribeConfigs, ErrorCode, Execution, IsolationLevel,
    NewTopic, OffsetSpec, Producer, ProducerConfig, ProducerRecord, SendError, TransactionError, partition_for_key,
};

use crate::metrics::{ClientKind, Clients};
use crate::stall;

/// The wait after a failed attempt to open or read the topic.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// How often the reader checks its positions while a caller waits. Transaction markers advance them without records.
const CATCH_UP_INTERVAL: Duration = Duration::from_millis(5);
const IDLE_POLL: Duration = Duration::from_secs(3600);
/// After a failure, a poll that lasts this long without an error shows that the topic can be read again.
const RECOVERY_POLL: Duration = Duration::from_secs(2);
/// How long opening may take before it is reported as stalled. A starting worker may have a long topic to read.
const OPEN_STALL_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_QUEUED_READS: usize = 64;

/// A topic and the clients that use it.
#[derive(Clone)]
pub(crate) struct LogSettings {
    /// The topic, as it is created if it is missing. `cleanup.policy=compact` is added.
    pub topic: NewTopic,
    /// The start of the keys that configure the topic, such as `config.storage`, for messages.
    pub key_prefix: &'static str,
    /// The topic must have exactly one partition.
    pub single_partition: bool,
    /// The producer's properties. Keys that are not a client's are ignored, so the worker's properties will do.
    pub producer: Properties,
    /// The consumer's properties, likewise.
    pub consumer: Properties,
    /// Where a topic that cannot be opened or read is reported.
    pub conditions: Conditions,
    /// Where the clients report their traffic.
    pub clients: Clients,
}

/// A key with its value. `None` is a tombstone.
pub(crate) type Entry = (Vec<u8>, Option<Vec<u8>>);

/// A caller that waits until the reader has reached these offsets.
struct Read {
    ends: BTreeMap<TopicPartition, i64>,
    done: oneshot::Sender<Result<()>>,
}

/// An open topic. Dropping it ends the reader. Errors of the kind `Retriable` mean that the cluster was unavailable.
pub(crate) struct TopicLog {
    topic: String,
    partitions: Vec<TopicPartition>,
    producer_config: ProducerConfig,
    producer: Producer,
    clients: Clients,
    /// The transactional producer. It runs one transaction at a time, so its lock is asynchronous.
    exclusive: Mutex<Option<Producer>>,
    reads: mpsc::Sender<Read>,
    _reader: AbortOnDropHandle<()>,
}

impl TopicLog {
    /// Creates or checks the topic and reads it to its last stable offset. It waits for as long as the cluster is
    /// unavailable, but not for open transactions: the worker must first start to fence the producers of a killed one.
    /// The reader passes each committed record to `apply`, in the order of its partition.
    pub async fn open(settings: LogSettings, apply: Box<dyn FnMut(&ConsumerRecord) + Send>) -> Result<TopicLog> {
        let topic = settings.topic.name.clone();
        let producer_config = producer_config(&settings)?;
        let producer = Producer::new(producer_config.clone()).map_err(Error::fatal)?;
        let admin = producer.admin();
        let clients = settings.clients.clone();
        clients.add(ClientKind::Producer, admin.traffic());

        let count = until_available(&settings, || prepare(&admin, &settings)).await?;
        let partitions: Vec<_> = (0..count).map(|number| TopicPartition::new(topic.as_str(), number)).collect();

        let mut consumer = Consumer::new(consumer_config(&settings)?).map_err(Error::fatal)?;
        clients.add(ClientKind::Consumer, consumer.admin().traffic());
        consumer.assign(partitions.clone()).map_err(Error::fatal)?;

        let (reads, requests) = mpsc::channel(MAX_QUEUED_READS);
        let retry = settings.conditions.retry(Backoff::constant(RETRY_DELAY));
        let _reader = AbortOnDropHandle::new(tokio::spawn(follow(topic.clone(), consumer, requests, apply, retry)));
        let log = TopicLog {
            topic,
            partitions,
            producer_config,
            producer,
            clients,
            exclusive: Mutex::default(),
            reads,
            _reader,
        };
        until_available(&settings, || log.read_to(IsolationLevel::ReadCommitted)).await?;
        Ok(log)
    }

    /// The topic's name.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns when `apply` has seen all records that were written before this call. It waits for open transactions.
    pub async fn read_to_end(&self) -> Result<()> {
        self.read_to(IsolationLevel::ReadUncommitted).await
    }

    /// Waits until the reader has reached the present ends: the last stable offsets with `ReadCommitted`, or else the
    /// high watermarks.
    async fn read_to(&self, isolation: IsolationLevel) -> Result<()> {
        let latest = self.partitions.iter().map(|partition| (partition.clone(), OffsetSpec::Latest));
        let mut ends = BTreeMap::new();
        for (partition, end) in self.producer.admin().list_offsets(latest, isolation).await {
            let end =
                end.map_err(|error| admin_error(&error).context(format!("cannot find the end of {partition}")))?;
            // An empty partition has nothing to wait for.
            ends.extend(end.offset.filter(|end| *end > 0).map(|end| (partition, end)));
        }

        let (done, outcome) = oneshot::channel();
        let ended = || Error::failed(format!("the reader of the topic {} has ended", self.topic));
        self.reads.send(Read { ends, done }).await.map_err(|_| ended())?;
        outcome.await.map_err(|_| ended())?
    }

    /// Writes entries in order and waits for the acknowledgements. `apply` sees them later.
    pub async fn write(&self, entries: &[Entry]) -> Result<()> {
        write_entries(&self.producer, &self.topic, entries).await
    }

    /// Becomes the only writer with this transactional id, and fences the previous one.
    pub async fn claim(&self, transactional_id: &str) -> Result<()> {
        let mut exclusive = self.exclusive.lock().await;
        // If this call fails, no earlier producer remains in use.
        *exclusive = None;
        let config = self.producer_config.clone().transactional_id(transactional_id.to_owned());
        let producer = Producer::new(config).map_err(Error::fatal)?;
        self.clients.add(ClientKind::Producer, producer.admin().traffic());
        producer.init_transactions().await.map_err(|error| transaction_error(&error))?;
        *exclusive = Some(producer);
        Ok(())
    }

    /// Writes entries in one transaction. An error or a cancellation drops the claim: call [`TopicLog::claim`] again.
    pub async fn write_claimed(&self, entries: &[Entry]) -> Result<()> {
        let mut exclusive = self.exclusive.lock().await;
        let unclaimed = || Error::failed(format!("this worker is not the writer of the topic {}", self.topic));
        // The producer is put back only after the commit, so any other outcome drops the claim.
        let producer = exclusive.take().ok_or_else(unclaimed)?;
        producer.begin_transaction().map_err(|error| transaction_error(&error))?;
        if let Err(error) = write_entries(&producer, &self.topic, entries).await {
            // If the abort fails too, the next claim or the transaction's timeout ends the transaction.
            let _ = producer.abort_transaction().await;
            return Err(error);
        }
        producer.commit_transaction().await.map_err(|error| transaction_error(&error))?;
        *exclusive = Some(producer);
        Ok(())
    }
}

/// Sends entries with any producer and waits for the acknowledgements.
pub(crate) async fn write_entries(producer: &Producer, topic: &str, entries: &[Entry]) -> Result<()> {
    // All records of a key must be in one partition, whatever partitioner the producer has.
    let count = producer.partitions_for(topic).await.map_err(|error| send_error(&error))?;
    let mut deliveries = Vec::with_capacity(entries.len());
    for (key, value) in entries {
        let record = ProducerRecord::to(topic).partition(partition_for_key(key, count)).key(key);
        let record = ProducerRecord { value: value.as_deref(), ..record };
        deliveries.push(producer.send(record).await.map_err(|error| send_error(&error))?);
    }
    producer.flush().await;
    for delivery in deliveries {
        delivery.await.map_err(|error| send_error(&error))?;
    }
    Ok(())
}

/// Classifies an error of the admin client.
pub(crate) fn admin_error(error: &AdminError) -> Error {
    match error {
        AdminError::TimedOut { .. } | AdminError::Unanswered(_) => Error::retriable(error),
        _ if error.code().is_some_and(ErrorCode::is_retriable) => Error::retriable(error),
        _ => Error::failed(error),
    }
}

/// Classifies an error of the producer.
pub(crate) fn send_error(error: &SendError) -> Error {
    match error {
        SendError::Transaction(error) => transaction_error(error),
        SendError::BufferFull(_) => Error::retriable(error),
        _ if error.code().is_some_and(ErrorCode::is_retriable) => Error::retriable(error),
        _ => Error::failed(error),
    }
}

/// Classifies an error of a transaction.
pub(crate) fn transaction_error(error: &TransactionError) -> Error {
    match error {
        TransactionError::TimedOut { .. } => Error::retriable(error),
        _ => Error::failed(error),
    }
}

/// The properties of one of the log's clients. The `fixed` ones replace those that are `given`.
fn client_properties(settings: &LogSettings, given: &Properties, fixed: &[(&str, &str)]) -> Properties {
    let mut properties = given.clone();
    // In a worker's properties, these keys configure the workers' group.
    for key in ["group.id", "group.instance.id", "session.timeout.ms", "heartbeat.interval.ms", "transactional.id"] {
        properties.remove(key);
    }
    let client = given.get("client.id").or(given.get("group.id")).map_or("connect", String::as_str);
    properties.insert("client.id".to_owned(), format!("{client}-{}", settings.topic.name));
    properties.extend(fixed.iter().map(|(key, value)| (key.to_string(), value.to_string())));
    properties
}

fn producer_config(settings: &LogSettings) -> Result<ProducerConfig> {
    let properties =
        client_properties(settings, &settings.producer, &[("acks", "all"), ("enable.idempotence", "true")]);
    Ok(ProducerConfig::from_properties(properties).map_err(Error::fatal)?.0)
}

fn consumer_config(settings: &LogSettings) -> Result<ConsumerConfig> {
    let fixed = [
        ("auto.offset.reset", "earliest"),
        ("enable.auto.commit", "false"),
        ("isolation.level", "read_committed"),
        ("allow.auto.create.topics", "false"),
        ("fetch.min.bytes", "1"),
        ("fetch.max.bytes", "1048576"),
        ("fetch.max.wait.ms", "2000"),
    ];
    let properties = client_properties(settings, &settings.consumer, &fixed);
    Ok(ConsumerConfig::from_properties(properties).map_err(Error::fatal)?.0)
}

/// Repeats `attempt` while its error is retriable. Meanwhile, a condition shows the stall in the cluster's health.
async fn until_available<T, F: Future<Output = Result<T>>>(
    settings: &LogSettings,
    attempt: impl Fn() -> F,
) -> Result<T> {
    let stalled = |cause: String| WORKER_STALLED.because(cause).topic(&settings.topic.name);
    let mut retry = settings.conditions.retry(Backoff::constant(RETRY_DELAY));
    loop {
        let is_slow = || stalled("the topic has not been opened and read to its end yet".to_owned());
        // `watch` does not cancel a slow attempt. It only raises the condition `is_slow` until the attempt returns.
        match stall::watch(&settings.conditions, OPEN_STALL_TIMEOUT, is_slow, attempt()).await {
            Err(error) if error.kind == ErrorKind::Retriable => {
                // `passing` raises the condition if the failures last, and returns the delay before the next attempt.
                tokio::time::sleep(retry.passing(stalled(format!("the topic is unavailable: {error}")))).await;
            }
            outcome => return outcome,
        }
    }
}

/// The number of a topic's partitions, or `None` if it does not exist.
pub(crate) async fn partition_count(admin: &Admin, topic: &str) -> Result<Option<i32>> {
    match admin.describe_topics([topic]).await.into_values().next() {
        Some(Ok(description)) => Ok(Some(description.partitions.len() as i32)),
        Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            Err(admin_error(&error).context(format!("cannot describe the topic {topic}")))
        }
        _ => Ok(None),
    }
}

/// Creates a topic unless it exists. Returns the number of its partitions if this call has created it and knows them.
/// `key_prefix` is the start of the keys that configure the topic.
pub(crate) async fn create_topic(admin: &Admin, topic: NewTopic, key_prefix: &str) -> Result<Option<i32>> {
    let name = topic.name.clone();
    match admin.create_topics([topic], Execution::Apply).await.into_values().next() {
        Some(Ok(created)) => {
            tracing::info!(topic = name, "created a topic");
            Ok(created.partitions)
        }
        Some(Err(error)) if error.code() == Some(ErrorCode::InvalidReplicationFactor) => Err(Error::failed(format!(
            "cannot create the topic {name}: {error}; lower `{key_prefix}.replication.factor`, or set it to -1 for the \
             broker's default"
        ))),
        Some(Err(error)) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
            Err(admin_error(&error).context(format!("cannot create the topic {name}")))
        }
        _ => Ok(None),
    }
}

/// Creates the topic or checks the existing one, and returns the number of its partitions.
async fn prepare(admin: &Admin, settings: &LogSettings) -> Result<i32> {
    let topic = &settings.topic.name;
    let key = settings.key_prefix;
    let mut count = partition_count(admin, topic).await?;
    if count.is_none() {
        if let Some(count) =
            create_topic(admin, settings.topic.clone().config("cleanup.policy", "compact"), key).await?
        {
            return Ok(count);
        }
        // Another worker has created the topic first, or the response lacks the number of partitions.
        count = partition_count(admin, topic).await?;
    }
    let count = count.ok_or_else(|| Error::retriable("the broker does not have its metadata yet"))?;
    if settings.single_partition && count != 1 {
        let problem = format!("the topic {topic} has {count} partitions, but needs exactly one");
        return Err(Error::fatal(format!("{problem}; name another topic in `{key}.topic`")));
    }
    // A principal without DescribeConfigs cannot check the policy, and uses the topic as it is.
    match cleanup_policy(admin, topic).await {
        Some(policy) if policy.trim() != "compact" => Err(Error::fatal(format!(
            "the topic {topic} has cleanup.policy={policy}, so retention would delete the worker's state; set \
             cleanup.policy=compact, or name another topic in `{key}.topic`"
        ))),
        _ => Ok(count),
    }
}

/// `None` if the broker does not return it.
pub(crate) async fn cleanup_policy(admin: &Admin, topic: &str) -> Option<String> {
    let described = admin.describe_configs([ConfigResource::topic(topic)], DescribeConfigs::default()).await;
    described.into_values().flatten().flatten().find(|entry| entry.name == "cleanup.policy")?.value
}

/// The reader: passes each record to `apply`, and completes each of the `requests` when it has reached its offsets.
/// It runs until its `TopicLog` is dropped.
///
/// `retry` counts the failed polls and returns the delay after each. It also raises a *condition*, a problem that the
/// cluster's health report shows, until `succeeded` is called.
async fn follow(
    topic: String,
    mut consumer: Consumer,
    mut requests: mpsc::Receiver<Read>,
    mut apply: Box<dyn FnMut(&ConsumerRecord) + Send>,
    mut retry: Retry,
) {
    let mut waiting: Vec<Read> = Vec::new();

    loop {
        let idle_poll = if retry.failures() > 0 { RECOVERY_POLL } else { IDLE_POLL };
        let timeout = if waiting.is_empty() { idle_poll } else { CATCH_UP_INTERVAL };
        tokio::select! {
            // Each caller of `read_to` first queries the end offsets, so requests cannot starve the poll. A poll that
            // a request cancels loses no records.
            biased;
            Some(read) = requests.recv() => waiting.push(read),
            polled = consumer.poll(timeout) => match polled {
                Ok(records) => {
                    records.iter().for_each(&mut apply);
                    // An empty poll shows a recovery only if it has lasted for the whole `RECOVERY_POLL`.
                    if !records.is_empty() || timeout == RECOVERY_POLL {
                        retry.succeeded();
                    }
                }
                Err(error) => {
                    let stalled = WORKER_STALLED.because(format_args!("cannot read the topic: {error}")).topic(&topic);
                    // An error that needs an operator fails the waiting callers, and `lasting` announces its condition
                    // at once. After any other, they keep waiting, and `passing` announces it only after a grace
                    // period.
                    let delay = if error.code().is_some_and(|code| !code.is_retriable()) {
                        for read in waiting.drain(..) {
                            let _ = read.done.send(Err(Error::failed(&error)));
                        }
                        retry.lasting(stalled)
                    } else {
                        retry.passing(stalled)
                    };
                    tokio::time::sleep(delay).await;
                }
            },
        }

        if !waiting.is_empty() {
            let positions = consumer.positions();
            let reached = |(partition, end): (&TopicPartition, &i64)| {
                positions.get(partition).is_some_and(|at| at.offset >= *end)
            };
            // The requests of cancelled callers are removed too.
            for read in waiting.extract_if(.., |read| read.done.is_closed() || read.ends.iter().all(reached)) {
                let _ = read.done.send(Ok(()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use testkit::TestBroker;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn open_does_not_wait_for_an_open_transaction() {
        let broker = TestBroker::in_memory_with(&[]).await;
        let client = Properties::from([("bootstrap.servers".to_owned(), broker.address().to_string())]);
        let settings = LogSettings {
            topic: NewTopic::new("offsets", 1, 1),
            key_prefix: "offset.storage",
            single_partition: false,
            producer: client.clone(),
            consumer: client,
            conditions: stall::new_conditions("http://worker"),
            clients: Clients::default(),
        };
        let first = TopicLog::open(settings.clone(), Box::new(|_| ())).await.unwrap();
        first.claim("task").await.unwrap();
        let producer = first.exclusive.lock().await.take().unwrap();
        producer.begin_transaction().unwrap();
        write_entries(&producer, "offsets", &[(b"key".to_vec(), None)]).await.unwrap();
        let (seen, mut offsets) = mpsc::unbounded_channel();
        let second = TopicLog::open(settings, Box::new(move |it| seen.send(it.offset).unwrap())).await.unwrap();
        // This fails if the transaction has timed out.
        producer.commit_transaction().await.unwrap();
        second.read_to_end().await.unwrap();
        assert_eq!(offsets.try_recv(), Ok(0));
    }
}
