//! The share consumer (KIP-932): reads topics as a queue, and acknowledges each record individually.
//!
//! ```text
//!  heartbeat.rs ──assignment──▶ ShareConsumer::poll ──fetch──▶ session.rs, one task for each broker
//!                                        │                         ▲
//!                                        └──▶ ShareRecord ──accept, release, reject, renew
//! ```
//!
//! Only `poll` starts a fetch, because a record's acquisition lock timer starts when the record is fetched.

mod acknowledgements;
mod acquired;
mod heartbeat;
mod record;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use types::{ErrorCode, NodeId, Str, TopicPartition, Uuid};

pub use record::ShareRecord;

use crate::cluster::{Cluster, Interest, Metadata};
use crate::config::{ConfigError, ShareConsumerConfig};
use crate::connection::ServerKind;
use crate::consumer::ConsumerError;
use crate::watch;
use session::{Command, Fetch, FetchResult, Inbox};

/// The timeout of `close` for leaving the group. If it elapses, the coordinator removes the member at the session
/// timeout.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long `poll_one_leader` waits for a leader beyond `fetch.max.wait.ms` before it tries the next leader.
const SLOW_LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// A topic id and a partition index.
type PartitionId = (Uuid, i32);
/// Partitions with their topic names.
type Partitions = BTreeMap<PartitionId, TopicPartition>;
type Topics = BTreeSet<Arc<str>>;
/// The partitions of this member by topic id, or the reason why it cannot join.
type Assignment = Result<BTreeMap<Uuid, Vec<i32>>, ConsumerError>;

/// Acknowledgements failed, or their result is unknown. The records may be delivered again.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("acknowledgements failed, so records may be delivered again: {}", list(partitions))]
#[non_exhaustive]
pub struct AcknowledgeError {
    /// The first error of each partition. INVALID_RECORD_STATE means that an acquisition lock had expired.
    pub partitions: BTreeMap<TopicPartition, ErrorCode>,
}

fn list(partitions: &BTreeMap<TopicPartition, ErrorCode>) -> String {
    partitions.iter().map(|(partition, code)| format!("{partition}: {code}")).collect::<Vec<_>>().join("; ")
}

/// The state that the consumer and its tasks share.
#[derive(Debug)]
struct Member {
    config: ShareConsumerConfig,
    cluster: Cluster,
    group_id: Str,
    id: Str,
    last_poll: Mutex<Instant>,
    /// Acknowledgement errors since the last commit.
    failures: Mutex<BTreeMap<TopicPartition, ErrorCode>>,
    /// Whether new connections free their large receive buffers.
    frees_buffers: AtomicBool,
}

impl Member {
    /// Records a failed acknowledgement for the next commit to report. A partition keeps its first error.
    fn fail(&self, partition: &TopicPartition, code: ErrorCode) {
        self.failures.lock().entry(partition.clone()).or_insert(code);
    }

    fn group_error(&self, code: ErrorCode, message: Option<String>) -> ConsumerError {
        ConsumerError::Group { group: self.config.group_id.clone(), code, message }
    }
}

/// The consumer's side of a session task. Dropping it closes the session.
#[derive(Debug)]
struct SessionHandle {
    inbox: Arc<Inbox>,
    /// The number of acknowledgements that a commit has waited for.
    committed: u64,
    is_fetching: bool,
}

impl Drop for SessionHandle {
    fn drop(&mut self) {
        // A drop cannot wait, so the completion channel has no receiver. The send fails only if the task has ended.
        let _ = self.inbox.commands.send(Command::Close(oneshot::channel().0));
    }
}

/// A member of a share group, like Java's `KafkaShareConsumer` with explicit acknowledgement. Delivery is at least
/// once, and ordering across batches is not guaranteed.
///
/// The group's `share.auto.offset.reset` sets where a new group starts; the default is the end of the log.
///
/// This worker releases a job on its first delivery, as it would after a failure, and accepts it on the second:
///
/// ```
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = testkit::TestBroker::in_memory_with(&[("group.initial.rebalance.delay.ms", "0")]).await;
/// # let servers = broker.address().to_string();
/// # let servers = servers.as_str();
/// # use vltava_client::{Execution, NewTopic, Producer, ProducerConfig, ProducerRecord, TopicPartition};
/// # let producer = Producer::new(ProducerConfig::new(servers))?;
/// # let admin = producer.admin();
/// # assert!(admin.create_topics([NewTopic::new("jobs", 1, 1)], Execution::Apply).await["jobs"].is_ok());
/// # producer.send(ProducerRecord::to("jobs").value("resize photo 7")).await?.await?;
/// # let start = std::collections::BTreeMap::from([(TopicPartition::new("jobs", 0), 0)]);
/// # assert!(admin.alter_share_group_offsets("workers", &start).await?.values().all(Result::is_ok));
/// # let started = std::time::Instant::now();
/// use std::time::Duration;
/// use vltava_client::{ShareConsumer, ShareConsumerConfig};
///
/// let mut consumer = ShareConsumer::new(ShareConsumerConfig::new(servers, "workers"))?;
/// consumer.subscribe(["jobs"]);
///
/// let mut deliveries = Vec::new();
/// while deliveries.len() < 2 {
/// #   assert!(started.elapsed() < Duration::from_secs(60), "deliveries: {deliveries:?}");
///     for record in consumer.poll(Duration::from_secs(1)).await? {
///         assert_eq!(record.value.as_deref(), Some(&b"resize photo 7"[..]));
///         deliveries.push(record.delivery_count());
///         if record.delivery_count() == 1 { record.release() } else { record.accept() }
///     }
///     consumer.commit().await?;
/// }
/// assert_eq!(deliveries, [1, 2]);
/// consumer.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct ShareConsumer {
    member: Arc<Member>,
    topics: watch::Sender<Topics>,
    assignment: watch::Receiver<Assignment>,
    metadata: watch::Receiver<Arc<Metadata>>,
    heartbeats: JoinHandle<()>,
    sessions: BTreeMap<NodeId, SessionHandle>,
    /// Holds at most one result of each session.
    results: mpsc::UnboundedReceiver<FetchResult>,
    result_sender: mpsc::UnboundedSender<FetchResult>,
    /// An error that came together with records. The next poll returns it.
    error: Option<ConsumerError>,
    rotation: Rotation,
}

/// The state of [`ShareConsumer::poll_one_leader`].
#[derive(Debug, Default)]
struct Rotation {
    /// Counts the fetches, to choose the next leader.
    fetches: usize,
    /// The number of empty fetches in a row.
    empty: usize,
    /// The deadline of the fetch in flight.
    deadline: Option<Instant>,
}

impl ShareConsumer {
    /// Creates a consumer, which joins the group when it subscribes. Call this within a tokio runtime.
    pub fn new(config: ShareConsumerConfig) -> Result<ShareConsumer, ConfigError> {
        config.check()?;

        let client = &config.client;
        let creates_topics = config.allow_auto_create_topics;
        let cluster = Cluster::new(client, &client.bootstrap_servers, ServerKind::Broker, creates_topics);
        let member = Arc::new(Member {
            group_id: Str::from(&config.group_id),
            // In a share group, the client chooses its own member id.
            id: Uuid::from_random(cluster.random().next_16()).to_string().into(),
            last_poll: Mutex::new(Instant::now()),
            failures: Mutex::default(),
            frees_buffers: AtomicBool::new(false),
            config,
            cluster,
        });
        let (topics, subscription) = watch::channel(Topics::new());
        let (assigned, assignment) = watch::channel(Ok(BTreeMap::new()));
        let (result_sender, results) = mpsc::unbounded_channel();
        Ok(ShareConsumer {
            heartbeats: tokio::spawn(heartbeat::run(member.clone(), subscription, assigned)),
            metadata: member.cluster.metadata_changes(),
            member,
            topics,
            assignment,
            sessions: BTreeMap::new(),
            results,
            result_sender,
            error: None,
            rotation: Rotation::default(),
        })
    }

    /// Replaces the subscription. With no topics the member leaves the group.
    pub fn subscribe<T: AsRef<str>>(&mut self, topics: impl IntoIterator<Item = T>) {
        let topics: Topics = topics.into_iter().map(|topic| Arc::from(topic.as_ref())).collect();
        // The metadata requests name exactly these topics, which never expire (`None`).
        self.member.cluster.set_interest(Interest::Topics(topics.iter().map(|topic| (topic.clone(), None)).collect()));
        self.topics.send_replace(topics);
    }

    /// The partitions that this member fetches from. Other members may have the same ones.
    pub fn assignment(&self) -> BTreeSet<TopicPartition> {
        self.assigned(&self.member.cluster.metadata()).unwrap_or_default().into_values().collect()
    }

    /// Returns the records of one fetch, or none after `timeout`. It is cancel safe, and may be called after an error.
    pub async fn poll(&mut self, timeout: Duration) -> Result<Vec<ShareRecord>, ConsumerError> {
        self.poll_at_most(usize::MAX, timeout).await
    }

    /// Like [`poll`](Self::poll), with a lower `max.poll.records` for the fetches that this call starts.
    pub async fn poll_at_most(
        &mut self,
        max_records: usize,
        timeout: Duration,
    ) -> Result<Vec<ShareRecord>, ConsumerError> {
        let mut timeout = std::pin::pin!(sleep(timeout));
        loop {
            // The heartbeat task leaves the group if this time is older than `max.poll.interval.ms`.
            *self.member.last_poll.lock() = Instant::now();
            // A result that has already arrived is returned before more records are acquired.
            if self.error.is_none() && self.results.is_empty() {
                self.error = self.start_fetches(max_records.clamp(1, self.member.config.max_poll_records)).err();
            }
            if self.error.is_some() {
                // The heartbeat and session tasks must run even if the caller polls in a loop and every poll fails.
                tokio::task::yield_now().await;
            }
            if let Some(error) = self.error.take() {
                return Err(error);
            }
            tokio::select! {
                biased;
                // A broker's fetch has ended. Its error is returned by the next poll if the result also has records,
                // and otherwise by the next iteration.
                Some(result) = self.results.recv() => {
                    self.sessions.entry(result.node).and_modify(|session| session.is_fetching = false);
                    self.error = result.error;
                    if !result.records.is_empty() {
                        return Ok(result.records);
                    }
                }
                () = &mut timeout => return Ok(Vec::new()),
                // A new assignment or new leaders can allow further fetches.
                Ok(()) = self.assignment.changed() => {}
                Ok(()) = self.metadata.changed() => {}
                // A long poll must renew `last_poll` in time.
                () = sleep(self.member.config.max_poll_interval / 2) => {}
            }
        }
    }

    /// Fetches once from the next leader in round-robin order, and returns the records, if any. It is cancel safe.
    ///
    /// [`poll`](Self::poll) fetches from all leaders at once, and so acquires records that the caller has not requested
    /// yet. Each acquisition counts towards the delivery limit. This call is for callers that may never poll again.
    pub async fn poll_one_leader(&mut self, max_records: usize) -> Result<Vec<ShareRecord>, ConsumerError> {
        let now = Instant::now();
        let max_wait = self.member.config.fetch_max_wait;
        // After a pause, the earlier empty responses no longer show that the leaders have no records.
        if now - std::mem::replace(&mut *self.member.last_poll.lock(), now) > 2 * max_wait {
            self.rotation.empty = 0;
        }
        if let Some(error) = self.error.take() {
            return Err(error);
        }

        // A cancelled call can leave a fetch in flight or a result, and this call then waits for that one.
        if self.rotation.deadline.is_none() && self.results.is_empty() {
            let mut leaders = self.partitions_by_leader()?;
            leaders.retain(|node, _| !self.sessions.get(node).is_some_and(|session| session.is_fetching));
            let leader_count = leaders.len();
            self.rotation.fetches = self.rotation.fetches.wrapping_add(1);
            if let Some((node, partitions)) = leaders.into_iter().nth(self.rotation.fetches % leader_count.max(1)) {
                // Use a long poll only after every leader has returned an empty response.
                let wait = if self.rotation.empty < leader_count { Duration::ZERO } else { max_wait };
                self.start_fetch(node, partitions, max_records.clamp(1, self.member.config.max_poll_records), wait);
                self.rotation.deadline = Some(now + max_wait + SLOW_LEADER_TIMEOUT);
            }
        }

        let deadline = self.rotation.deadline.unwrap_or(now + max_wait);
        let result = tokio::time::timeout_at(deadline, self.results.recv()).await;
        self.rotation.deadline = None;
        let Ok(Some(result)) = result else { return Ok(Vec::new()) };

        self.sessions.entry(result.node).and_modify(|session| session.is_fetching = false);
        self.rotation.empty = if result.records.is_empty() { self.rotation.empty.saturating_add(1) } else { 0 };
        self.error = result.error;
        // An error is returned now only if there are no records. Otherwise the next poll returns it.
        self.error.take_if(|_| result.records.is_empty()).map_or(Ok(result.records), Err)
    }

    /// Like [`Consumer::free_receive_buffers`](crate::Consumer::free_receive_buffers).
    pub fn free_receive_buffers(&mut self) {
        self.member.frees_buffers.store(true, Ordering::Relaxed);
    }

    /// Releases the records that have arrived since the last poll. This counts as a delivery attempt.
    pub fn release_buffered(&mut self) {
        // Dropping a result releases its records.
        while let Ok(result) = self.results.try_recv() {
            self.sessions.entry(result.node).and_modify(|session| session.is_fetching = false);
            self.rotation.deadline = None;
            self.error = self.error.take().or(result.error);
        }
    }

    /// Waits until the brokers have stored all acknowledgements so far. Returns the failures since the last commit.
    pub async fn commit(&mut self) -> Result<(), AcknowledgeError> {
        let is_closing = false;
        self.flush(is_closing).await
    }

    /// Commits, releases all unacknowledged records, and leaves the group.
    pub async fn close(mut self) -> Result<(), AcknowledgeError> {
        let is_closing = true;
        let result = self.flush(is_closing).await;
        // The heartbeat task leaves the group when this sender is dropped.
        drop(self.topics);
        let _ = tokio::time::timeout(LEAVE_TIMEOUT, self.heartbeats).await;
        result
    }

    /// Makes the sessions send their acknowledgements, waits for the responses, and returns the failures since the last
    /// commit. With `is_closing`, the sessions also close.
    async fn flush(&mut self, is_closing: bool) -> Result<(), AcknowledgeError> {
        let mut completions = Vec::new();
        for session in self.sessions.values_mut() {
            // This is the number of acknowledgements that the records have handed to the session so far.
            let acknowledged = session.inbox.acknowledged.load(Ordering::Acquire);
            // A commit must not wait for the long poll of a session that has no acknowledgements.
            if is_closing || acknowledged > session.committed {
                let (done, completion) = oneshot::channel();
                // If the session task has ended, `done` is dropped, and the wait below ends at once.
                let _ =
                    session.inbox.commands.send(if is_closing { Command::Close(done) } else { Command::Commit(done) });
                completions.push((session, acknowledged, completion));
            }
        }
        for (session, acknowledged, completion) in completions {
            let _ = completion.await;
            session.committed = acknowledged;
        }
        let partitions = std::mem::take(&mut *self.member.failures.lock());
        if partitions.is_empty() { Ok(()) } else { Err(AcknowledgeError { partitions }) }
    }

    /// Resolves the topic ids of the assignment, and requests metadata if one is unknown.
    fn assigned(&self, metadata: &Metadata) -> Result<Partitions, ConsumerError> {
        let topics = self.topics.borrow();
        let assignment = self.assignment.borrow();
        if topics.is_empty() {
            return Err(ConsumerError::WrongUse("the share consumer has no topics: subscribe first".to_owned()));
        }

        let assignment = assignment.as_ref().map_err(ConsumerError::clone)?;
        let mut partitions = Partitions::new();
        for name in topics.iter() {
            let Some(topic) = metadata.topic(name) else { continue };
            if topic.error != ErrorCode::None && !topic.error.is_retriable() {
                // The refresh lets a later poll see that the error is gone.
                self.member.cluster.refresh();
                return Err(ConsumerError::Topic { topic: name.to_string(), code: topic.error });
            }
            for &index in assignment.get(&topic.id).into_iter().flatten() {
                partitions.insert((topic.id, index), TopicPartition::new(name.clone(), index));
            }
        }

        // Some assigned topic id is not in the metadata yet.
        if partitions.len() < assignment.values().map(Vec::len).sum::<usize>() {
            self.member.cluster.refresh();
        }
        Ok(partitions)
    }

    /// Starts a fetch at each leader that has none in flight.
    fn start_fetches(&mut self, max_records: usize) -> Result<(), ConsumerError> {
        for (node, partitions) in self.partitions_by_leader()? {
            self.start_fetch(node, partitions, max_records, self.member.config.fetch_max_wait);
        }
        Ok(())
    }

    /// Groups the assigned partitions by leader. One without a leader is left out, and causes a metadata refresh.
    fn partitions_by_leader(&mut self) -> Result<BTreeMap<NodeId, Partitions>, ConsumerError> {
        let metadata = self.metadata.borrow_and_update().clone();
        let mut by_leader: BTreeMap<NodeId, Partitions> = BTreeMap::new();
        for (id, partition) in self.assigned(&metadata)? {
            match metadata.leader(&partition.topic, partition.partition) {
                Some((leader, _)) => drop(by_leader.entry(leader).or_default().insert(id, partition)),
                None => self.member.cluster.refresh(),
            }
        }
        Ok(by_leader)
    }

    /// Starts a fetch at this broker, unless one is in flight there. The first fetch spawns the broker's session task.
    fn start_fetch(&mut self, node: NodeId, partitions: Partitions, max_records: usize, max_wait: Duration) {
        let session = self.sessions.entry(node).or_insert_with(|| {
            let (commands, received) = mpsc::unbounded_channel();
            tokio::spawn(session::run(self.member.clone(), node, received, self.result_sender.clone()));
            let inbox = Arc::new(Inbox { commands, acknowledged: AtomicU64::new(0) });
            SessionHandle { inbox, committed: 0, is_fetching: false }
        });
        if !std::mem::replace(&mut session.is_fetching, true) {
            let fetch = Fetch { partitions, max_records, max_wait, inbox: session.inbox.clone() };
            // The task runs until this handle closes it.
            let _ = session.inbox.commands.send(Command::Fetch(fetch));
        }
    }
}
