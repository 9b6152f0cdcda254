//! The task that reads the topic's committed records and publishes snapshots of the state.
//!
//! It does nothing until the first request. Then it follows the topic, if there is one. Requests that need the latest
//! state queue up, and all that are waiting share one ListOffsets request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use conditions::Raiser;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::{Instant, sleep_until, timeout};
use tokio_util::task::AbortOnDropHandle;
use vltava_client::{
    Consumer, ConsumerConfig, ConsumerError, ConsumerRecord, IsolationLevel, OffsetReset, OffsetSpec, TopicPartition,
};

use super::monitor::failing;
use super::{Instance, store_failed, topic};
use crate::RegistryConfig;
use crate::error::{Code, Result};
use crate::records::Decoded;
use crate::state::State;

/// The header in which a new writer announces its [`Instance`].
pub(super) const WRITER_HEADER: &str = "vltava.writer";
/// The header with that writer's cluster id. A mirrored topic has the announcements of another cluster.
pub(super) const CLUSTER_HEADER: &str = "vltava.cluster";
/// The time for one request to the cluster, retries included, and for reading without progress.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read waits for the latest state before it uses the one in memory.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(1);
/// After such a timeout, reads do not wait for this long.
const FRESHNESS_BACKOFF: Duration = Duration::from_secs(5);
/// How long the broker delays the fetch of an idle registry. A broker that stops may wait as long.
const FETCH_MAX_WAIT: Duration = Duration::from_secs(1);
/// A poll does not return when it has only passed a transaction marker, so catching up uses short polls.
const CATCH_UP_POLL: Duration = Duration::from_millis(1);
const IDLE_POLL: Duration = Duration::from_secs(3600);
/// How often the reader checks that the topic was not recreated, or tries to reload it after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const MAX_WAITING: usize = 1024;
/// While the topic is loaded, this many polls are decoded on other threads.
const MAX_DECODING: usize = 4;

/// The state at one offset of the topic.
#[derive(Clone, Default)]
pub(crate) struct Snapshot {
    pub(crate) state: Arc<State>,
    /// The registry that has last announced itself as the writer, and the id of its cluster.
    pub(super) writer: Option<Instance>,
    pub(super) writer_cluster: Option<Arc<str>>,
    pub(super) has_topic: bool,
    /// False until the reader has reached the end of the topic, and again when the topic has lost records.
    is_loaded: bool,
}

/// A request that the task read up to an offset.
struct CatchUp {
    /// The offset to reach, if it is known. Otherwise the last stable offset.
    end: Option<i64>,
    done: oneshot::Sender<Result<()>>,
}

pub(crate) struct Reader {
    snapshots: watch::Receiver<Snapshot>,
    requests: mpsc::Sender<CatchUp>,
    load_timeout: Duration,
    /// Until this time, `latest_if_available` does not wait for the cluster.
    stale_until: watch::Sender<Option<Instant>>,
    _task: AbortOnDropHandle<()>,
}

impl Reader {
    pub(super) fn start(config: Arc<RegistryConfig>, raiser: Raiser) -> Reader {
        let (published, snapshots) = watch::channel(Snapshot::default());
        let (requests, queue) = mpsc::channel(MAX_WAITING);
        let load_timeout = config.load_timeout;
        let partition = TopicPartition::new(config.topic.as_str(), 0);
        let task = Task {
            config,
            partition,
            published,
            consumer: None,
            decoding: VecDeque::new(),
            current: Snapshot::default(),
            topic_id: None,
            raiser,
            is_failing: false,
        };
        let _task = AbortOnDropHandle::new(tokio::spawn(task.run(queue)));
        Reader { snapshots, requests, load_timeout, stale_until: watch::Sender::new(None), _task }
    }

    /// The state in memory, unless the topic has not been read yet.
    pub(crate) fn cached(&self) -> Option<Arc<State>> {
        let snapshot = self.snapshots.borrow();
        snapshot.is_loaded.then(|| snapshot.state.clone())
    }

    /// A snapshot with every write that was acknowledged before this call.
    pub(crate) async fn latest(&self) -> Result<Snapshot> {
        self.read_up_to(None).await
    }

    /// The latest state if the cluster responds soon. `None` if the caller should use the cached one.
    pub(crate) async fn latest_if_available(&self) -> Option<Arc<State>> {
        if self.stale_until.borrow().is_some_and(|until| Instant::now() < until) {
            return None;
        }
        let latest = timeout(FRESHNESS_TIMEOUT, self.latest()).await.ok().and_then(Result::ok);
        if latest.is_none() {
            self.stale_until.send_replace(Some(Instant::now() + FRESHNESS_BACKOFF));
        }
        latest.map(|snapshot| snapshot.state)
    }

    /// Reads the topic, and retries until the load timeout, so that the registry can start before the cluster.
    pub(crate) async fn load(&self) -> Result<()> {
        let deadline = Instant::now() + self.load_timeout;
        loop {
            let started = Instant::now();
            match self.latest().await {
                // Only an unreachable cluster makes an attempt take this long.
                Err(error) if started.elapsed() >= REQUEST_TIMEOUT && Instant::now() < deadline => {
                    tracing::warn!(%error, "cannot load the Schema Registry's topic yet");
                }
                outcome => return outcome.map(drop),
            }
        }
    }

    /// A snapshot with all records below `end`, or below the last stable offset for `None`.
    pub(super) async fn read_up_to(&self, end: Option<i64>) -> Result<Snapshot> {
        let (done, outcome) = oneshot::channel();
        let wait = async {
            self.requests.send(CatchUp { end, done }).await.map_err(|_| store_failed("the reader has stopped"))?;
            outcome.await.map_err(|_| store_failed("the reader has stopped"))?
        };
        let timed_out = |_| Code::TimedOut.with("Timed out while reading the registry's topic.");
        // The first request also waits for the whole topic to load.
        timeout(self.load_timeout.max(REQUEST_TIMEOUT), wait).await.map_err(timed_out)??;
        Ok(self.snapshots.borrow().clone())
    }
}

type Decoding = JoinHandle<Vec<(ConsumerRecord, Decoded)>>;

struct Task {
    config: Arc<RegistryConfig>,
    partition: TopicPartition,
    published: watch::Sender<Snapshot>,
    consumer: Option<Consumer>,
    /// While the topic is loaded, the records that were polled and are not applied yet, in order.
    decoding: VecDeque<Decoding>,
    /// The state that is being built. Requests see it only when it is sent to `published`.
    current: Snapshot,
    topic_id: Option<[u8; 16]>,
    /// Raises and clears the condition, shown by `vltava cluster health`, that the topic cannot be read.
    raiser: Raiser,
    /// The last attempt to read has failed.
    is_failing: bool,
}

impl Task {
    /// Serves the requests to catch up. Between them, it follows the topic and checks it periodically.
    async fn run(mut self, mut queue: mpsc::Receiver<CatchUp>) {
        let mut waiting = Vec::new();
        let mut check_at = Instant::now();

        loop {
            // A failed read resets `current`, but the published snapshot stays. So polling stops, and the periodic
            // check reloads the topic. Before the first request, both are false and the task only waits.
            let follows = self.current.has_topic && self.current.is_loaded;
            let had_topic = self.published.borrow().has_topic;
            // A failure of the check or of the poll may be transient, so `raise` announces it only once it has lasted.
            tokio::select! {
                biased;
                () = sleep_until(check_at), if had_topic || self.is_failing => {
                    let outcome = Box::pin(self.check(had_topic)).await;
                    self.note(&outcome, Raiser::raise);
                    check_at = Instant::now() + CHECK_INTERVAL;
                    continue;
                }
                _ = queue.recv_many(&mut waiting, MAX_WAITING) => {}
                outcome = self.poll(IDLE_POLL), if follows => {
                    self.note(&outcome, Raiser::raise);
                    continue;
                }
            }

            // `recv_many` returns nothing only when the `Reader` was dropped.
            if waiting.is_empty() {
                return;
            }

            let outcome = Box::pin(self.catch_up(&waiting)).await;
            // The client has retried for `REQUEST_TIMEOUT`, or the error is permanent, so it is announced at once.
            self.note(&outcome, Raiser::raise_now);
            // The next check would only repeat the attempt that has just failed, so it waits a full interval.
            if outcome.is_err() {
                check_at = check_at.max(Instant::now() + CHECK_INTERVAL);
            }

            for request in waiting.drain(..) {
                // The request may have timed out.
                let _ = request.done.send(outcome.clone());
            }
        }
    }

    /// Raises the condition for a failed read with `raise`, or clears it at the first success.
    fn note(&mut self, outcome: &Result<()>, raise: fn(&Raiser, conditions::Condition)) {
        match outcome {
            Err(error) => raise(&self.raiser, failing(&self.config.topic, "read", &error.message)),
            Ok(()) if self.is_failing => self.raiser.clear(),
            Ok(()) => {}
        }
        self.is_failing = outcome.is_err();
    }

    /// The periodic check. After a failure it also catches up, so that the condition ends without a request.
    /// `had_topic` is true if the published snapshot has a topic.
    async fn check(&mut self, had_topic: bool) -> Result<()> {
        if had_topic {
            self.check_topic().await?;
        }
        // If that topic is gone, `catch_up` would publish an empty state, so it is skipped.
        if self.is_failing && (self.current.has_topic || !had_topic) {
            // No caller waits for this request, so its receiver is dropped.
            self.catch_up(&[CatchUp { end: None, done: oneshot::channel().0 }]).await?;
        }
        Ok(())
    }

    /// Lookups by id use the published snapshot without a request to this task, so it must not stay outdated.
    /// This discards the state if the topic has a new id, and reloads a state that was reset.
    async fn check_topic(&mut self) -> Result<()> {
        if self.current.has_topic {
            let admin = self.consumer()?.admin().within(FRESHNESS_TIMEOUT);
            // The id is `None` if the topic does not exist, or if the cluster reports no ids.
            let id = topic::id(&admin, &self.config).await?;
            if id.zip(self.topic_id).is_some_and(|(new, old)| new != old) {
                // The error that `discard` returns is not needed, because the reload follows below.
                self.discard(&"the topic was recreated");
            }
            self.topic_id = id.or(self.topic_id);
        }
        // If the topic is deleted, `open` returns false, and the published schemas stay available.
        if !self.current.is_loaded && (self.current.has_topic || self.open().await?) {
            self.catch_up(&[]).await?;
        }
        Ok(())
    }

    /// Reads until the end that all requests need, and publishes the state. A missing topic gives an empty state.
    async fn catch_up(&mut self, requests: &[CatchUp]) -> Result<()> {
        if !self.current.has_topic && !self.open().await? {
            self.published.send_replace(Snapshot { is_loaded: true, ..Snapshot::default() });
            return Ok(());
        }

        let mut end = requests.iter().filter_map(|request| request.end).max().unwrap_or(0);
        if !self.current.is_loaded || requests.iter().any(|request| request.end.is_none()) {
            let admin = self.consumer()?.admin().within(REQUEST_TIMEOUT);
            let latest = [(self.partition.clone(), OffsetSpec::Latest)];
            for listed in admin.list_offsets(latest, IsolationLevel::ReadCommitted).await.into_values() {
                end = end.max(listed.map_err(store_failed)?.offset.unwrap_or(0));
            }
        }

        // The timeout restarts whenever the position advances. -1 is below every position, so the first round starts
        // it.
        let mut reached = -1;
        let mut deadline = Instant::now();
        loop {
            let partition = self.partition.clone();
            let position = self.consumer()?.position(&partition).await.map_err(store_failed)?;
            if position >= end {
                break;
            } else if position > reached {
                reached = position;
                deadline = Instant::now() + REQUEST_TIMEOUT;
            } else if Instant::now() > deadline {
                return Err(Code::TimedOut.with(format!("Timed out at offset {position} of {end} in {partition}.")));
            }
            if self.current.is_loaded { self.poll(CATCH_UP_POLL).await? } else { self.load_next().await? }
        }

        // Apply all polls that are still being decoded.
        self.apply_decoded(0).await?;
        if !std::mem::replace(&mut self.current.is_loaded, true) {
            tracing::info!(topic = self.config.topic, end_offset = end, "loaded the Schema Registry's topic");
            self.published.send_replace(self.current.clone());
        }
        Ok(())
    }

    fn consumer(&mut self) -> Result<&mut Consumer> {
        let consumer = match self.consumer.take() {
            Some(consumer) => consumer,
            None => {
                // Without an offset reset, a log that has lost records causes an error, on which `poll` discards the
                // state.
                let config = ConsumerConfig::new(self.config.client.clone())
                    .isolation_level(IsolationLevel::ReadCommitted)
                    .offset_reset(OffsetReset::None)
                    .allow_auto_create_topics(false)
                    .fetch_max_wait(FETCH_MAX_WAIT)
                    .api_timeout(REQUEST_TIMEOUT);
                Consumer::new(config).map_err(store_failed)?
            }
        };
        Ok(self.consumer.insert(consumer))
    }

    /// Starts to read from the beginning. False if the topic does not exist.
    async fn open(&mut self) -> Result<bool> {
        let config = self.config.clone();
        let partitions = [self.partition.clone()];
        let consumer = self.consumer()?;
        let admin = consumer.admin().within(REQUEST_TIMEOUT);
        if !topic::exists(&admin, &config).await? {
            return Ok(false);
        }
        let topic_id = topic::id(&admin, &config).await?;
        consumer
            .assign(partitions.clone())
            .and_then(|()| consumer.seek_to_beginning(&partitions))
            .map_err(store_failed)?;
        self.current.has_topic = true;
        self.topic_id = topic_id;
        Ok(true)
    }

    /// Applies the next records. It can be cancelled.
    async fn poll(&mut self, wait: Duration) -> Result<()> {
        let records = self.consumer()?.poll(wait).await.map_err(|error| match error {
            ConsumerError::Truncated { .. } | ConsumerError::OffsetOutOfRange { .. } => self.discard(&error),
            _ => self.reset(&error),
        })?;
        for record in records.iter() {
            self.apply(record, decode(record));
        }
        if self.current.is_loaded && !records.is_empty() {
            self.published.send_replace(self.current.clone());
        }
        Ok(())
    }

    /// Starts to decode the next records on another thread, and applies the previous ones meanwhile.
    async fn load_next(&mut self) -> Result<()> {
        let records = self.consumer()?.poll(CATCH_UP_POLL).await.map_err(|error| self.reset(&error))?;
        let with_decoded = |record| {
            let decoded = decode(&record);
            (record, decoded)
        };
        self.decoding.push_back(spawn_blocking(move || records.into_iter().map(with_decoded).collect()));
        self.apply_decoded(MAX_DECODING).await
    }

    /// Applies the polls that are decoded, and waits for further ones until at most `max_left` are left.
    async fn apply_decoded(&mut self, max_left: usize) -> Result<()> {
        loop {
            let must_wait = self.decoding.len() > max_left;
            let Some(next) = self.decoding.pop_front_if(|task| must_wait || task.is_finished()) else { return Ok(()) };
            for (record, decoded) in next.await.map_err(|error| self.reset(&error))? {
                self.apply(&record, decoded);
            }
        }
    }

    /// The log was truncated or replaced, so an id may now belong to another schema. Reads wait for the reload.
    fn discard(&mut self, reason: &dyn std::fmt::Display) -> http_server::HttpError {
        self.published.send_modify(|snapshot| snapshot.is_loaded = false);
        self.reset(reason)
    }

    /// The topic will be read again. Until that is complete, the published snapshot stays.
    fn reset(&mut self, error: &dyn std::fmt::Display) -> http_server::HttpError {
        if !self.is_failing {
            tracing::warn!(topic = self.config.topic, %error, "cannot read the Schema Registry's topic; it will be reloaded");
        }
        self.consumer = None;
        self.decoding = VecDeque::new();
        self.current = Snapshot::default();
        store_failed(error)
    }

    /// Applies a record to the state, and notes the writer if the record announces one.
    fn apply(&mut self, record: &ConsumerRecord, decoded: Decoded) {
        if let Some(header) = record.headers.iter().find(|header| header.key == WRITER_HEADER) {
            self.current.writer = header.value.as_ref().and_then(|value| serde_json::from_slice(value).ok());
            let cluster = record.headers.iter().find(|header| header.key == CLUSTER_HEADER);
            self.current.writer_cluster =
                cluster.and_then(|cluster| Some(String::from_utf8_lossy(cluster.value.as_ref()?).into()));
        }
        if let Err(error) = Arc::make_mut(&mut self.current.state).load(decoded, record.timestamp_ms) {
            tracing::warn!(topic = self.config.topic, offset = record.offset, error, "skipped an invalid record");
        }
    }
}

fn decode(record: &ConsumerRecord) -> Decoded {
    Decoded::new(record.key.as_deref().unwrap_or_default(), record.value.as_deref())
}
