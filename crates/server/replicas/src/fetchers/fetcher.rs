//! One replica fetcher. It sends a fetch, appends the response and fetches again, all in one task.
//!
//! The fetch offset is the acknowledgement, so only one fetch is in flight.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use conditions::table::logs::{LEADER_UNREACHABLE, REPLICA_STUCK};
use conditions::{Raiser, Retry};
use foldhash::HashMap;
use replication::{FetchSession, SessionFetch};
use tokio::time::Instant;
use types::{Backoff, ErrorCode, NodeId};
use wire::tags::REFERRAL_TAG;
use wire::{Api, ApiVersionsRequest, FetchRequest, FetchResponse, Records, fetch_response};

use super::memory::Allowance;
use super::{FetcherParts, Followed, Key, Mailbox, download, log_starts, messages};
use crate::partition::{AppendError, Diskless, Durability, Partition, Tiered};
use crate::peers::{Address, Connection, PeerError, Role};

/// The backoff doubles from here. The first connection failure in a row is retried at once.
const FIRST_BACKOFF: Duration = Duration::from_millis(1);
/// Errors of one partition in a row after which its condition is raised. Fewer are normal during a change of leader.
const ERRORS_BEFORE_CONDITION: u32 = 5;
/// A fetcher whose partitions all back off for longer closes its connection, so that the leader stops waiting for it.
const MAX_CONNECTED_BACKOFF: Duration = Duration::from_millis(200);
/// When a response is this late, the failure detector checks whether the leader can be reached.
const CHECK_AFTER: Duration = Duration::from_millis(500);

/// Fetches partitions from one leader.
pub(super) struct Fetcher {
    parts: Arc<FetcherParts>,
    /// The same, behind a reference count that no other fetcher writes.
    #[expect(clippy::redundant_allocation, reason = "the outer count is the purpose")]
    own_parts: Arc<Arc<FetcherParts>>,
    leader: NodeId,
    mailbox: Arc<Mailbox>,
    partitions: HashMap<Key, Followed>,
    session: FetchSession<Key>,
    /// Partitions that the follower throttle keeps out of the session, and when they are checked again.
    throttled: BTreeSet<Key>,
    throttled_until: Duration,
    /// A download has failed, so the leader is asked for the records themselves until then.
    direct_until: Duration,
    /// When the last response arrived, if it referred to all WAL sections that this follower lacked.
    caught_up_at: Option<Instant>,
    connection: Option<Connection>,
    allowance: Allowance,
    max_silence: Duration,
    alarm: Arc<tasks::Alarm>,
    retry: Retry,
    /// The condition of each partition that keeps failing.
    stuck: HashMap<Key, Raiser>,
}

/// Why one partition of a response was not applied.
#[derive(Debug, thiserror::Error)]
enum PartitionError {
    #[error("the leader returned {0}")]
    Leader(ErrorCode),
    #[error(transparent)]
    Local(#[from] AppendError),
    #[error("the fetched records do not start at this replica's log end offset")]
    NoProgress,
}

impl Fetcher {
    pub(super) fn new(parts: Arc<FetcherParts>, leader: NodeId, mailbox: Arc<Mailbox>) -> Fetcher {
        Fetcher {
            max_silence: parts.options.max_silence,
            own_parts: Arc::new(parts.clone()),
            allowance: Allowance::new(parts.options.memory.clone()),
            retry: parts.conditions.retry(Backoff::new(FIRST_BACKOFF, parts.options.max_backoff)),
            stuck: HashMap::default(),
            parts,
            leader,
            mailbox,
            partitions: HashMap::default(),
            session: FetchSession::default(),
            throttled: BTreeSet::new(),
            throttled_until: Duration::ZERO,
            direct_until: Duration::ZERO,
            caught_up_at: None,
            connection: None,
            alarm: Arc::default(),
        }
    }

    pub(super) async fn run(mut self) {
        self.parts.detector.introduced().await;
        loop {
            self.apply_changes();
            self.allowance.set_active(!self.partitions.is_empty());
            if self.connection.as_ref().is_none_or(Connection::is_expiring) {
                self.session.reset();
            }
            let now = self.parts.clock.monotonic();
            let throttled_until = self.resume_throttled(now);
            let fetch = self.session.next_fetch(now);
            self.mailbox.failed.store(self.session.delayed_count(), Ordering::Relaxed);
            let next_retry =
                self.session.deadline().into_iter().chain(throttled_until).min().map(|due| due.saturating_sub(now));
            let Some(fetch) = fetch else {
                self.rest(next_retry).await;
                continue;
            };
            let result = self.fetch(fetch, next_retry).await;
            self.connection.take_if(|_| result.is_err());
            self.allowance.finish(self.connection.as_mut());
            match result {
                Ok(()) => self.retry.succeeded(),
                Err(error) => self.back_off(&error).await,
            }
        }
    }

    fn apply_changes(&mut self) {
        let changes = std::mem::take(&mut *self.mailbox.changes.lock());
        for (key, change) in changes {
            // A partition starts without its backoff under a new epoch.
            self.remove(&key);
            if let Some((partition, epoch)) = change {
                self.session.set(key, partition.position(epoch));
                self.partitions.insert(key, (partition, epoch));
            }
        }
    }

    fn remove(&mut self, key: &Key) {
        self.session.remove(key);
        self.partitions.remove(key);
        self.throttled.remove(key);
        self.stuck.remove(key);
        if self.partitions.is_empty() {
            self.retry.succeeded();
        }
    }

    /// Takes these partitions out of the session if the follower throttle is exceeded.
    fn throttle(&mut self, keys: Vec<Key>) {
        if keys.is_empty() {
            return;
        }
        let now = self.parts.clock.monotonic();
        if let Err(delay) = self.parts.throttles.follower.allowance(now) {
            keys.iter().for_each(|key| self.session.remove(key));
            self.throttled.extend(keys);
            self.throttled_until = now + delay;
        }
    }

    /// Puts throttled partitions back into the session when that is due. Returns the time of the next check.
    fn resume_throttled(&mut self, now: Duration) -> Option<Duration> {
        if !self.throttled.is_empty() && now >= self.throttled_until {
            let delay = self.parts.throttles.follower.allowance(now).err();
            self.throttled.retain(|key| {
                let Some((partition, epoch)) = self.partitions.get(key) else { return false };
                let stays = delay.is_some() && partition.is_throttled_as_follower() && !partition.is_in_isr();
                if !stays {
                    self.session.set(*key, partition.position(*epoch));
                }
                stays
            });
            self.throttled_until = now + delay.unwrap_or_default();
        }
        (!self.throttled.is_empty()).then_some(self.throttled_until)
    }

    /// Waits while no partition can be fetched.
    async fn rest(&mut self, next_retry: Option<Duration>) {
        if self.throttled.is_empty() {
            self.mailbox.max_lag.store(0, Ordering::Relaxed);
            self.connection.take_if(|_| next_retry.is_none_or(|wait| wait > MAX_CONNECTED_BACKOFF));
        }
        self.allowance.free_buffer(self.connection.as_mut());
        match next_retry {
            Some(wait) => drop(tasks::timeout(wait, self.mailbox.changed.notified()).await),
            None => self.mailbox.changed.notified().await,
        }
    }

    async fn back_off(&mut self, error: &PeerError) {
        self.parts.detector.check(self.leader);
        if *error == PeerError::TimedOut {
            self.max_silence = (self.max_silence * 2).min(self.parts.options.socket_timeout);
        }
        if matches!(error, PeerError::Closed | PeerError::Refused) {
            self.parts.lost.lost(self.leader, *error == PeerError::Refused);
        }
        let condition = LEADER_UNREACHABLE.because(error).node(self.leader);
        let delay = match error {
            PeerError::Misconfigured(_) | PeerError::Unsupported(_) => self.retry.lasting(condition),
            _ => self.retry.passing(condition),
        };
        if self.retry.failures() > 1 {
            tasks::timeout(delay, self.mailbox.changed.notified()).await;
        }
    }

    async fn fetch(&mut self, fetch: SessionFetch<Key>, next_retry: Option<Duration>) -> Result<(), PeerError> {
        let failed = fsync_if_required(&self.parts, &self.partitions, &fetch).await;
        if !failed.is_empty() {
            // Their directory is offline now. The fetch must not acknowledge them, so it is built again without them.
            failed.iter().for_each(|key| self.remove(key));
            self.session.reset();
            return Ok(());
        }
        let (max_wait, socket_timeout) = (self.parts.options.max_wait, self.parts.options.socket_timeout);
        let max_wait = next_retry.map_or(max_wait, |due| max_wait.min(due + Duration::from_millis(1)));
        let (parts, leader, began) = (self.own_parts.clone(), self.leader, tasks::now());
        let alarm = self.alarm.clone();
        let overdue = async {
            alarm.at(began + max_wait + CHECK_AFTER.min(socket_timeout)).await;
            parts.detector.check(leader);
            tasks::sleep_until(began + max_wait + socket_timeout).await;
        };
        let response = tokio::select! {
            biased;
            response = self.exchange(&fetch, max_wait) => response?,
            () = overdue => return Err(PeerError::TimedOut),
        };
        let Some(mut response) = response else {
            self.connection = None;
            return Ok(());
        };
        let late = tasks::now().saturating_duration_since(began + max_wait);
        if late >= CHECK_AFTER {
            parts.detector.reached(leader);
        }
        if late < parts.options.max_silence {
            self.max_silence = parts.options.max_silence;
        }
        match ErrorCode::from_code(response.error_code) {
            ErrorCode::None => self.session.accepted(response.session_id),
            ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch if fetch.session_epoch != 0 => {
                self.session.reset();
                return Ok(());
            }
            code => return Err(PeerError::Unreachable(format!("the leader returned {code}"))),
        }
        let mut _memory = None;
        if let Some(downloads) = parts.downloads.as_ref().filter(|_| self.mailbox.is_diskless) {
            let partitions = &self.partitions;
            let log_end = |key: Key| partitions.get(&key).map(|it| it.0.log_end());
            let is_complete;
            (_memory, is_complete) = Box::pin(downloads.resolve(&mut response, &mut self.caught_up_at, log_end)).await;
            if !is_complete {
                self.direct_until = parts.clock.monotonic() + download::DIRECT_AFTER_FAILURE;
            }
            if parts.clock.monotonic() < self.direct_until {
                self.caught_up_at = None;
            }
        }
        self.apply(response).await
    }

    /// Sends the fetch and waits for the response. `None` means that the fetch was abandoned for new partitions.
    async fn exchange(
        &mut self,
        fetch: &SessionFetch<Key>,
        max_wait: Duration,
    ) -> Result<Option<FetchResponse>, PeerError> {
        let (parts, mailbox, silence) = (&self.parts, &self.mailbox, max_wait + self.max_silence);
        let connection = match &mut self.connection {
            Some(connection) if fetch.session_epoch != 0 || !connection.is_expiring() => connection,
            // An expiring connection stays open until its successor is, or the leader would suspect this follower.
            current => {
                let address = Address::of_broker(&parts.cluster.image(), self.leader, &parts.options.listener)?;
                let connection = tokio::select! {
                    biased;
                    connection = parts.peers.connect(Role::Broker, &address) => connection?,
                    () = tasks::sleep(self.max_silence) => return Err(PeerError::TimedOut),
                    () = has_new_partitions(mailbox) => return Ok(None),
                };
                parts.lost.found(self.leader);
                current.insert(connection)
            }
        };
        let version = connection.version(Api::Fetch)?;
        if version < messages::MIN_FETCH_VERSION {
            return Err(PeerError::Unsupported(Api::Fetch));
        }
        let mut request =
            messages::fetch_request(fetch, &parts.options, parts.cluster.broker_epoch(), max_wait, version);
        request.max_bytes = request.max_bytes.min(self.allowance.max_bytes());
        request.min_bytes = request.min_bytes.min(request.max_bytes);
        if let Some(downloads) =
            parts.downloads.as_ref().filter(|_| mailbox.is_diskless && parts.clock.monotonic() >= self.direct_until)
        {
            request.unknown_tags.push(REFERRAL_TAG, downloads.max_bytes().to_be_bytes().to_vec().into());
        }
        connection.send(version, &request).await?;
        let alarm = &self.alarm;
        tokio::select! {
            biased;
            response = self.allowance.receive::<FetchRequest>(connection, version, silence, alarm) => return response.map(Some),
            () = has_new_partitions(mailbox) => {}
        }
        // A parked fetch would hide the new partitions. Vltava releases it when another request arrives.
        if !connection.is_vltava() {
            return Ok(None);
        }
        connection.send(0, &ApiVersionsRequest::default()).await?;
        let response = self.allowance.receive::<FetchRequest>(connection, version, silence, alarm).await?;
        connection.receive_unless_silent::<ApiVersionsRequest>(0, silence, alarm).await?;
        Ok(Some(response))
    }

    async fn apply(&mut self, response: FetchResponse) -> Result<(), PeerError> {
        let (mut bytes, mut max_lag, mut to_throttle) = (0, 0, Vec::new());
        let mut truncated = Vec::new();
        let mut moved = Vec::new();
        for topic in response.responses {
            for fetched in topic.partitions {
                let key = (topic.topic_id, fetched.partition_index);
                let Some(followed) = self.partitions.get(&key).cloned() else { continue };
                let result = match ErrorCode::from_code(fetched.error_code) {
                    ErrorCode::None => self.mailbox.write(&key, || self.append(&followed, &fetched)).unwrap_or(Ok(0)),
                    ErrorCode::OffsetOutOfRange => self.move_into_range(&key, &followed).await?.map(|()| 0),
                    ErrorCode::OffsetMovedToTieredStorage => self.skip_remote(&key, &followed).map(|()| 0),
                    code => Err(PartitionError::Leader(code)),
                };
                truncated.extend(followed.0.has_pending_truncation().then(|| followed.0.clone()));
                let lag = fetched.high_watermark.saturating_sub(followed.0.log_end());
                if let Ok(&appended) = result.as_ref() {
                    bytes += appended;
                    to_throttle.extend(self.count(&followed.0, appended, lag).then_some(key));
                }
                max_lag = max_lag.max(lag);
                match result {
                    Ok(_) if followed.0.has_unstored_log_start() => moved.push((key, followed)),
                    result => self.note_result(key, &followed, result.map(drop)),
                }
            }
        }
        truncated.iter().for_each(|partition| partition.finish_truncation());
        if !moved.is_empty() {
            for (key, followed, result) in log_starts::store(&self.parts, moved) {
                self.note_result(key, &followed, result.map_err(|error| AppendError::from(error).into()));
            }
        }
        self.throttle(to_throttle);
        self.parts.metrics.bytes_in.add(bytes as u64);
        self.parts.metrics.fetches.add(1);
        self.mailbox.max_lag.store(max_lag, Ordering::Relaxed);
        if bytes == 0 {
            self.allowance.free_buffer(self.connection.as_mut());
        }
        Ok(())
    }

    /// Counts appended bytes towards the throttle and a reassignment. Returns whether the throttle may delay the replica.
    fn count(&self, partition: &Partition, bytes: usize, lag: i64) -> bool {
        let FetcherParts { cluster, options, metrics, throttles, clock, .. } = &*self.parts;
        if partition.has_adding_replicas() && cluster.is_adding(options.node, partition.topic_id(), partition.number())
        {
            metrics.reassignment_bytes_in.add(bytes as u64);
        }
        if !partition.is_throttled_as_follower() {
            return false;
        }
        // A replica that has reached the high watermark is about to join the ISR.
        let is_in_sync = partition.is_in_isr() || lag <= 0;
        throttles.follower.record(bytes, partition.is_in_isr(), clock.monotonic());
        !is_in_sync
    }

    /// Appends the records of one partition, or truncates where the leader says. Returns the bytes appended.
    fn append(
        &self,
        (partition, epoch): &Followed,
        fetched: &fetch_response::Partition,
    ) -> Result<usize, PartitionError> {
        let directory = self.parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
        let diverging = &fetched.diverging_epoch;
        let records = match &fetched.records {
            Some(Records::Bytes(records)) => records,
            _ => &Bytes::new(),
        };
        let must_leave = (diverging.epoch >= 0 || !records.is_empty()).then(|| partition.position(*epoch));
        if diverging.epoch >= 0 {
            let common = (diverging.epoch, diverging.end_offset);
            tasks::block_in_place(|| partition.truncate_diverging(*epoch, directory, common))?;
        } else {
            partition.append_fetched(*epoch, directory, records, fetched)?;
            Diskless::of(partition).update(|state, log| {
                state.note_leaders_stored_end(
                    download::referral(fetched).map_or(types::NO_OFFSET, |it| it.stored_end),
                    log,
                );
            });
        }
        if must_leave.is_some_and(|before| partition.position(*epoch) == before) {
            Err(PartitionError::NoProgress)
        } else {
            Ok(records.len())
        }
    }

    async fn move_into_range(
        &mut self,
        key: &Key,
        (partition, epoch): &Followed,
    ) -> Result<Result<(), PartitionError>, PeerError> {
        let (parts, connection) = (&self.parts, self.connection.as_mut().ok_or(PeerError::Closed)?);
        let range = messages::offset_range(connection, parts.options.node, partition, *epoch);
        let range = tasks::timeout(parts.options.socket_timeout, range).await.ok_or(PeerError::TimedOut)??;
        Ok(range.map_err(PartitionError::Leader).and_then(|range| {
            let directory = parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
            let before = partition.log_end();
            let write = || tasks::block_in_place(|| partition.move_into_range(*epoch, directory, range));
            self.mailbox.write(key, write).transpose()?;
            if partition.log_end() == before { Err(PartitionError::NoProgress) } else { Ok(()) }
        }))
    }

    fn skip_remote(&self, key: &Key, (partition, epoch): &Followed) -> Result<(), PartitionError> {
        let directory = self.parts.directories.at(partition.directory()).ok_or(PartitionError::NoProgress)?;
        match self
            .mailbox
            .write(key, || tasks::block_in_place(|| Tiered::of(partition).skip_remote(*epoch, directory)))
            .transpose()?
        {
            Some(false) => Err(PartitionError::Leader(ErrorCode::OffsetMovedToTieredStorage)),
            _ => Ok(()),
        }
    }

    fn note_result(&mut self, key: Key, (partition, epoch): &Followed, result: Result<(), PartitionError>) {
        let position = partition.position(*epoch);
        let Err(error) = result else {
            if !self.stuck.is_empty() {
                self.stuck.remove(&key);
            }
            return self.session.set(key, position);
        };
        let now = self.parts.clock.monotonic();
        if self.session.delay(&key, position, self.parts.options.max_backoff, now) >= ERRORS_BEFORE_CONDITION {
            let hint = match error {
                PartitionError::Leader(ErrorCode::TopicAuthorizationFailed) => {
                    "; this broker's principal needs ClusterAction"
                }
                PartitionError::Leader(ErrorCode::OffsetMovedToTieredStorage) => "; run `vltava store check` here",
                _ => "",
            };
            let condition = REPLICA_STUCK.because(format_args!("fetching from broker {}: {error}{hint}", self.leader));
            let raiser = self.stuck.entry(key).or_insert_with(|| self.parts.conditions.raiser());
            raiser.raise(condition.partition(partition.topic_name(), partition.number()));
        }
    }
}

/// Returns when a partition has been added, or has a new epoch.
async fn has_new_partitions(mailbox: &Mailbox) {
    while !mailbox.changes.lock().values().any(Option::is_some) {
        mailbox.changed.notified().await;
    }
}

/// With `vltava.durability=synced` or a flush rule, a follower acknowledges only what is on its disk. Returns the
/// partitions whose fsync failed.
async fn fsync_if_required(
    parts: &FetcherParts,
    partitions: &HashMap<Key, Followed>,
    fetch: &SessionFetch<Key>,
) -> Vec<Key> {
    let always = parts.durability == Durability::Synced && !types::canary::planted("follower-skips-fsync");
    let now_ms = parts.clock.now_ms();
    let named = fetch.partitions.iter().filter_map(|(key, _)| partitions.get(key));
    let due: Vec<_> =
        named.map(|(partition, _)| partition).filter(|it| always || it.log().needs_sync(now_ms)).collect();
    Partition::begin_syncs(due.iter().map(|&partition| (partition, partition.log_end())));
    let mut failed = Vec::new();
    for partition in due {
        let mut code = ErrorCode::RequestTimedOut;
        while code == ErrorCode::RequestTimedOut {
            code = partition.synced(partition.log_end(), tasks::now() + parts.options.socket_timeout).await;
        }
        failed.extend((!code.is_none()).then_some((partition.topic_id(), partition.number())));
    }
    failed
}
