//! The share session with one broker: a task that sends one ShareFetch or ShareAcknowledge at a time.
//!
//! A session ends with its connection, and the broker then releases its records. Acknowledgements are therefore never
//! retried: they fail, and the records are delivered again.

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout_at};
use types::{Backoff, ErrorCode, NodeId, Offset, Str, Uuid};
use wire::share_fetch_request::ForgottenTopicsData;
use wire::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};

use super::acknowledgements::{AcknowledgeType, Acknowledgements};
use super::heartbeat::is_retriable;
use super::record::{Acquisition, ShareRecord};
use super::{Member, PartitionId, Partitions, acquired};
use crate::cluster::{Node, Purpose, error_of};
use crate::connection::{Connection, RequestError};
use crate::consumer::ConsumerError;
use crate::long_wait::LongWait;

const OPEN_EPOCH: i32 = 0;
const CLOSE_EPOCH: i32 = -1;
/// How long acknowledgements wait for a fetch that can carry them.
const LINGER: Duration = Duration::from_millis(20);
/// The initial backoff after a failed fetch. It doubles up to `retry.backoff.ms`.
const INITIAL_RETRY_BACKOFF: Duration = Duration::from_millis(5);

/// A command for a session task. The number of records that the application holds bounds the command queue.
#[derive(Debug)]
pub(super) enum Command {
    Fetch(Fetch),
    Acknowledge(Arc<Acquisition>, Offset, AcknowledgeType),
    Commit(oneshot::Sender<()>),
    Close(oneshot::Sender<()>),
}

/// The input of a session task.
#[derive(Debug)]
pub(super) struct Inbox {
    pub(super) commands: mpsc::UnboundedSender<Command>,
    /// The number of `Acknowledge` commands so far.
    pub(super) acknowledged: AtomicU64,
}

#[derive(Debug)]
pub(super) struct Fetch {
    pub(super) partitions: Partitions,
    pub(super) max_records: usize,
    pub(super) max_wait: Duration,
    /// The inbox that receives the acknowledgements of the fetched records.
    pub(super) inbox: Arc<Inbox>,
}

#[derive(Debug)]
pub(super) struct FetchResult {
    pub(super) node: NodeId,
    pub(super) records: Vec<ShareRecord>,
    pub(super) error: Option<ConsumerError>,
}

struct Session {
    member: Arc<Member>,
    node: NodeId,
    state: State,
    /// Counts the fetch responses. The count is the serial of the records that a response delivers.
    fetches: u64,
    failures: u32,
    /// Logs a series of failures once it has lasted long.
    wait: LongWait,
}

/// The state that is discarded when the share session ends.
#[derive(Default)]
struct State {
    connection: Option<Connection>,
    epoch: i32,
    /// The partitions that the broker has in the session.
    partitions: Partitions,
    /// The records that the application holds, each with the serial of its latest delivery.
    unacknowledged: foldhash::HashMap<(PartitionId, Offset), u64>,
    pending: Acknowledgements,
    /// Pending lock renewals. They are sent in a separate request, because a group may forbid renewals and all
    /// acknowledgements of a partition fail together.
    renewals: Acknowledgements,
}

/// Runs the session with broker `node` until it is closed. Each `Fetch` command puts one result on `results`.
pub(super) async fn run(
    member: Arc<Member>,
    node: NodeId,
    mut commands: mpsc::UnboundedReceiver<Command>,
    results: mpsc::UnboundedSender<FetchResult>,
) {
    let mut session =
        Session { member, node, state: State::default(), fetches: 0, failures: 0, wait: LongWait::default() };
    let mut flush_at = None;
    loop {
        // Acknowledgements wait up to `LINGER`, counted from the first one, for a fetch that carries them.
        let command = if session.state.pending.is_empty() && session.state.renewals.is_empty() {
            flush_at = None;
            Ok(commands.recv().await)
        } else {
            timeout_at(*flush_at.get_or_insert_with(|| Instant::now() + LINGER), commands.recv()).await
        };
        match command {
            // The linger time has passed without a fetch.
            Err(_) => session.flush().await,
            Ok(Some(Command::Acknowledge(acquisition, offset, kind))) => session.add(&acquisition, offset, kind),
            // If the consumer is gone, the result is dropped with its records.
            Ok(Some(Command::Fetch(fetch))) => drop(results.send(session.fetch(fetch).await)),
            Ok(Some(Command::Commit(done))) => {
                session.flush().await;
                let _ = done.send(());
            }
            Ok(Some(Command::Close(done))) => {
                let pending = take(&mut session.state.pending);
                // Closing releases all records, so pending renewals are not sent, and this request is no renewal
                // (`false`).
                session.acknowledge(pending, CLOSE_EPOCH, false).await;
                let _ = done.send(());
                return;
            }
            // The consumer and all its records are gone.
            Ok(None) => return,
        }
    }
}

impl Session {
    /// Queues the acknowledgement of one record. `acquisition` describes the fetch that delivered it.
    fn add(&mut self, acquisition: &Acquisition, offset: Offset, kind: AcknowledgeType) {
        if self.state.unacknowledged.get(&(acquisition.id, offset)) != Some(&acquisition.serial) {
            // The record was acknowledged already, its session has ended, or it was delivered again. Drop the
            // acknowledgement, or it could apply to a later delivery. The acquisition has ended anyway, so a dropped
            // release is no failure.
            if kind != AcknowledgeType::Release {
                self.member.fail(&acquisition.partition, ErrorCode::InvalidRecordState);
            }
        } else if kind == AcknowledgeType::Renew {
            self.state.renewals.add(acquisition, (offset, offset, kind));
        } else {
            self.state.unacknowledged.remove(&(acquisition.id, offset));
            self.state.pending.add(acquisition, (offset, offset, kind));
        }
    }

    /// Sends the pending renewals, and then the other acknowledgements, each in its own ShareAcknowledge.
    async fn flush(&mut self) {
        for is_renewal in [true, false] {
            let waiting = take(if is_renewal { &mut self.state.renewals } else { &mut self.state.pending });
            if !waiting.is_empty() {
                self.acknowledge(waiting, self.state.epoch, is_renewal).await;
            }
        }
    }

    /// Sends one ShareAcknowledge with this session epoch. Failures are recorded for the member's next commit to
    /// report.
    async fn acknowledge(&mut self, mut sent: Acknowledgements, epoch: i32, is_renew_ack: bool) {
        let Some(connection) = self.state.connection.clone() else {
            return sent.fail(ErrorCode::ShareSessionNotFound, &self.member);
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.member.group_id.clone()),
            member_id: Some(self.member.id.clone()),
            share_session_epoch: epoch,
            is_renew_ack,
            topics: sent.acknowledge_topics(),
            ..Default::default()
        };
        let response = match connection.request(&request).await {
            // The broker is too old for renewals. Nothing was sent, so the session continues.
            Err(RequestError::Inexpressible { .. }) => return sent.fail(ErrorCode::UnsupportedVersion, &self.member),
            Err(error) => Err(error.into()),
            Ok(response) => self.advance(response.error_code, response.error_message.as_ref()).map(|()| response),
        };
        match response {
            Ok(response) => {
                for topic in &response.responses {
                    for partition in &topic.partitions {
                        sent.complete((topic.topic_id, partition.partition_index), partition.error_code, &self.member);
                    }
                }
                // `sent` now has only the partitions that the response omits, whose result is unknown.
                sent.fail(ErrorCode::InvalidRecordState, &self.member);
            }
            Err(error) => {
                sent.fail(error.code().unwrap_or(ErrorCode::NetworkException), &self.member);
                self.reset(error.code());
            }
        }
    }

    /// Checks the top-level error of a response, and moves to the next session epoch.
    fn advance(&mut self, code: i16, message: Option<&Str>) -> Result<(), ConsumerError> {
        // After `i32::MAX` the epoch wraps to 1, because 0 would open a new session.
        self.state.epoch = self.state.epoch.checked_add(1).unwrap_or(OPEN_EPOCH + 1);
        error_of(code, message).map_or(Ok(()), |(code, message)| Err(self.member.group_error(code, message)))
    }

    /// Discards the session and fails its pending acknowledgements. The next fetch opens a new one.
    /// `code` is their error. `None` stands for a lost connection.
    fn reset(&mut self, code: Option<ErrorCode>) {
        let ended = take(&mut self.state);
        for mut waiting in [ended.pending, ended.renewals] {
            waiting.fail(code.unwrap_or(ErrorCode::NetworkException), &self.member);
        }
    }

    /// Sends one ShareFetch with the pending acknowledgements. The result has only an error that is not retriable.
    async fn fetch(&mut self, fetch: Fetch) -> FetchResult {
        // Listing a partition in a ShareFetch adds it to the session, so acknowledgements for partitions outside this
        // fetch must be sent separately.
        if !self.state.renewals.is_empty() || !self.state.pending.is_within(&fetch.partitions) {
            self.flush().await;
        }

        let (records, errors) = match self.request_records(&fetch).await {
            Ok(response) => self.read(fetch, response),
            Err(error) => {
                self.reset(error.code());
                (Vec::new(), vec![error])
            }
        };

        self.failures = if errors.is_empty() { 0 } else { self.failures.saturating_add(1) };
        if let Some(error) = errors.first() {
            tracing::debug!(node = self.node, %error, "share fetch failed");
            self.wait.failed("fetch from a partition leader", &format_args!("broker {}: {error}", self.node));
            let cluster = &self.member.cluster;
            // After repeated failures, the usual broker's metadata may be outdated, so `refresh_stale` queries a random
            // one.
            if self.failures > 1 {
                cluster.refresh_stale()
            } else {
                cluster.refresh()
            }
            // The consumer fetches again as soon as it has the result, so the backoff comes before it. Records are not
            // delayed, because their locks are running.
            if records.is_empty() {
                let backoff = Backoff::new(INITIAL_RETRY_BACKOFF, cluster.config().retry_backoff);
                sleep(backoff.delay(self.failures, cluster.random().next_u64())).await;
            }
        } else {
            self.wait.succeeded();
        }
        FetchResult { node: self.node, records, error: errors.into_iter().find(|error| !is_retriable(error)) }
    }

    /// Returns the session's connection, or connects if it is closed.
    async fn connection(&mut self) -> Result<Connection, RequestError> {
        if let Some(connection) = self.state.connection.as_ref().filter(|connection| !connection.is_closed()) {
            return Ok(connection.clone());
        }
        // The session has ended with its connection.
        self.reset(None);
        let cluster = &self.member.cluster;
        let broker = cluster.broker(self.node, Purpose::Fetch)?;
        // Waiting for the reconnect backoff here would delay the search for a new leader.
        if broker.backoff_until().is_some() {
            return Err(RequestError::Metadata(ErrorCode::LeaderNotAvailable));
        }
        let connection = cluster.connect(&broker, Instant::now() + cluster.config().request_timeout).await?;
        // On the application's request, the connection frees the buffer of each large response instead of reusing it.
        if self.member.frees_buffers.load(Ordering::Relaxed) {
            connection.free_receive_buffers();
        }
        Ok(self.state.connection.insert(connection).clone())
    }

    /// Sends a ShareFetch, and checks its top-level error.
    async fn request_records(&mut self, fetch: &Fetch) -> Result<ShareFetchResponse, ConsumerError> {
        let connection = self.connection().await?;
        // The broker keeps a session's partitions until the request lists them as forgotten.
        let mut forgotten: BTreeMap<Uuid, Vec<i32>> = BTreeMap::new();
        for id in self.state.partitions.keys().filter(|id| !fetch.partitions.contains_key(id)) {
            forgotten.entry(id.0).or_default().push(id.1);
        }

        let config = &self.member.config;
        let int32 = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
        let request = ShareFetchRequest {
            group_id: Some(self.member.group_id.clone()),
            member_id: Some(self.member.id.clone()),
            share_session_epoch: self.state.epoch,
            max_wait_ms: i32::try_from(fetch.max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: int32(config.fetch_min_bytes),
            max_bytes: int32(config.fetch_max_bytes),
            max_records: int32(fetch.max_records),
            batch_size: int32(fetch.max_records),
            share_acquire_mode: config.acquire_mode as i8,
            topics: self.state.pending.fetch_topics(&fetch.partitions),
            forgotten_topics_data: forgotten
                .into_iter()
                .map(|(topic_id, partitions)| ForgottenTopicsData { topic_id, partitions, ..Default::default() })
                .collect(),
            ..Default::default()
        };
        let response = connection.request(&request).await?;
        self.advance(response.error_code, response.error_message.as_ref())?;
        Ok(response)
    }

    /// Completes the acknowledgements that the fetch carried, and returns the acquired records and the partitions'
    /// errors.
    fn read(&mut self, fetch: Fetch, response: ShareFetchResponse) -> (Vec<ShareRecord>, Vec<ConsumerError>) {
        self.fetches += 1;
        // The request has carried all pending acknowledgements. `complete` removes those of one partition from `sent`.
        // It and `fail` record errors for the member's next commit to report.
        let mut sent = take(&mut self.state.pending);
        let mut records = Vec::new();
        let mut errors = Vec::new();
        let lock_timeout = Duration::from_millis(response.acquisition_lock_timeout_ms.max(0) as u64);
        let endpoints = response.node_endpoints.iter().map(|endpoint| Node {
            id: endpoint.node_id,
            host: endpoint.host.to_string(),
            port: endpoint.port,
            rack: endpoint.rack.as_ref().map(Str::to_string),
        });

        for topic in response.responses {
            for result in topic.partitions {
                let id = (topic.topic_id, result.partition_index);
                sent.complete(id, result.acknowledge_error_code, &self.member);
                let Some(partition) = fetch.partitions.get(&id).cloned() else { continue };

                let code = ErrorCode::from_code(result.error_code);
                // The former leader names the new one (KIP-951), which saves a metadata request.
                if matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
                    let leader = result.current_leader.leader_id;
                    let epoch = result.current_leader.leader_epoch;
                    self.member.cluster.leader_moved(&partition.topic, id.1, leader, epoch, endpoints.clone());
                }
                if code != ErrorCode::None {
                    errors.push(ConsumerError::Partition { partition, code });
                    continue;
                }

                let batches = result.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
                // A batch can have records that this member has not acquired, so only those in the acquired ranges are
                // decoded.
                let found = acquired::read(&partition, batches, result.acquired_records, self.member.config.check_crcs);

                // The records of a partition share an `Acquisition`, which routes their acknowledgements back to this
                // session.
                let serial = self.fetches;
                let inbox = fetch.inbox.clone();
                let acquisition = Arc::new(Acquisition { id, partition, serial, lock_timeout, inbox });
                // The records before a corrupt batch are still delivered.
                errors.extend(found.error);
                // The application never sees an acquired offset without a record, so the session acknowledges it: as a
                // gap if no record exists, or with a release if it could not be read.
                for range in found.missing {
                    self.state.pending.add(&acquisition, range);
                }
                for (record, delivery_count) in found.records {
                    self.state.unacknowledged.insert((id, record.offset), serial);
                    let acquisition = acquisition.clone();
                    // A record that is dropped without a decision is released.
                    let outcome = AcknowledgeType::Release;
                    records.push(ShareRecord { record, delivery_count, acquisition, outcome });
                }
            }
        }

        // The result is unknown for a partition that the response omits.
        sent.fail(ErrorCode::InvalidRecordState, &self.member);
        // The next fetch compares its partitions with these, to list those that the broker must forget.
        self.state.partitions = fetch.partitions;
        (records, errors)
    }
}
