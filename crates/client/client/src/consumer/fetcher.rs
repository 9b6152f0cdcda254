//! The fetcher: at most one request in flight per broker, for the partitions that have no buffered records.
//!
//! A poll sends the requests, and the responses are buffered until later polls. The next records are therefore fetched
//! while the application processes the previous ones. Each partition buffers at most one response.

mod responses;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Duration, Instant};
use types::{NodeId, Str, TopicPartition, Uuid};
use wire::FetchRequest;
use wire::fetch_request::{ForgottenTopicsData, Partition, Topic};

use super::Event;
use super::fetched::Fetched;
use super::position::{PartitionState, Position};
use super::session::{FetchParams, Session, SessionRequest};
use super::truncation::Validation;
use crate::admin::OffsetSpec;
use crate::cluster::{Cluster, Purpose};
use crate::config::{ConsumerConfig, OffsetReset};
use crate::connection::{Connection, Outcome, RequestError, ResponseTarget};
use crate::long_wait::LongWait;

/// The last Fetch version that identifies topics by name; later ones use topic ids.
const LAST_VERSION_WITH_TOPIC_NAMES: i16 = 12;

/// The state of each assigned partition.
pub(super) type PartitionStates = BTreeMap<TopicPartition, PartitionState>;

/// Fetches from all brokers.
#[derive(Debug)]
pub(super) struct Fetcher {
    cluster: Cluster,
    config: Arc<ConsumerConfig>,
    brokers: BTreeMap<NodeId, BrokerFetch>,
    /// The requests in flight, by the tag that their response will have.
    requests: BTreeMap<u64, InFlight>,
    next_tag: u64,
    /// The channel on which the connections deliver the responses to the consumer.
    responses: mpsc::UnboundedSender<(u64, Outcome)>,
    events: mpsc::UnboundedSender<Event>,
    /// The fetched records that no poll has returned yet.
    pub(super) ready: VecDeque<Fetched>,
    /// Whether anything has changed since the last call of `fetch`.
    pub(super) due: bool,
    /// Whether new connections free their large receive buffers.
    pub(super) frees_buffers: bool,
}

/// The state of the fetches from one broker.
#[derive(Debug, Default)]
struct BrokerFetch {
    /// The incremental fetch session (KIP-227).
    session: Session,
    /// Whether a fetch is in flight.
    busy: bool,
    connecting: bool,
    /// Logs a warning once the connection attempts have failed for a long time.
    wait: LongWait,
    connection: Option<Connection>,
    auth_failures: Option<AuthFailures>,
}

/// Consecutive authentication failures at one broker. They are reported only if they persist, because the broker may be
/// about to receive a new signing key or password.
#[derive(Debug)]
struct AuthFailures {
    since: Instant,
    /// When the latest attempt began. The consumer may see its result much later.
    last_attempt: Instant,
}

#[derive(Debug)]
struct InFlight {
    node: NodeId,
    connection: Connection,
    version: i16,
    /// The partitions' serial numbers at the time of the request.
    /// A seek or a new assignment changes a partition's serial number, and its part of the response is then ignored.
    serials: BTreeMap<TopicPartition, u64>,
}

/// Closes the fetch sessions, because a broker caches only a limited number and keeps them for minutes.
impl Drop for Fetcher {
    fn drop(&mut self) {
        for broker in self.brokers.values() {
            let (Some(connection), Some(close_request)) = (&broker.connection, broker.session.close_request()) else {
                continue;
            };
            // `version` is the highest one that both sides support, up to the given limit.
            let Ok(version) = connection.version::<FetchRequest>(i16::MAX) else { continue };
            // Nothing reads the response, so the broker need not wait for records.
            let request = FetchRequest { max_wait_ms: 0, ..request(&self.config, close_request, version) };
            let (ignored, _) = oneshot::channel();
            // If the request cannot be sent, the broker evicts the session later.
            let _ = connection.try_send(
                version,
                &request,
                self.cluster.config().request_timeout,
                ResponseTarget::One(ignored),
            );
        }
    }
}

impl Fetcher {
    pub(super) fn new(
        cluster: Cluster,
        config: Arc<ConsumerConfig>,
        responses: mpsc::UnboundedSender<(u64, Outcome)>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Fetcher {
        Fetcher {
            cluster,
            config,
            brokers: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_tag: 0,
            responses,
            events,
            ready: VecDeque::new(),
            due: true,
            frees_buffers: false,
        }
    }

    /// Sends a fetch to each idle broker, if anything has changed. Returns the positions that must be validated first.
    /// `is_revoking` means that some buffered records may never be returned.
    /// A position is validated after a leader change, to detect that the new leader's log was truncated (KIP-320).
    pub(super) fn fetch(&mut self, states: &mut PartitionStates, is_revoking: bool) -> Vec<Validation> {
        let mut validations = Vec::new();
        if !std::mem::take(&mut self.due) {
            return validations;
        }

        let now = Instant::now();
        let metadata = self.cluster.metadata();
        // The partitions to request from each broker.
        let mut wanted: BTreeMap<NodeId, BTreeMap<TopicPartition, FetchParams>> = BTreeMap::new();
        let buffered: BTreeSet<&TopicPartition> = self.ready.iter().map(|fetched| &fetched.partition).collect();
        let mut leaderless = false;
        // A broker is draining if one of its partitions has buffered records. It is lagging if one of its other
        // partitions is known to have more records to fetch.
        let mut draining = BTreeSet::new();
        let mut lagging = BTreeSet::new();

        for (partition, state) in states.iter_mut() {
            // A partition cannot be fetched while its position is looked up, or during its retry backoff
            // (`not_before`).
            let Position::At { offset, .. } = state.position else { continue };
            if state.paused || state.not_before.is_some_and(|at| at > now) {
                continue;
            }
            let Some((leader, leader_epoch)) = metadata.leader(&partition.topic, partition.partition) else {
                leaderless = true;
                continue;
            };
            if buffered.contains(partition) {
                // `preferred` is the follower that the leader has told this consumer to read from (KIP-392), with its
                // expiry.
                draining.insert(state.preferred.map_or(leader, |(node, _)| node));
                continue;
            }

            let topic_id = metadata.topic(&partition.topic).map_or(Uuid::ZERO, |topic| topic.id);
            // This stores the topic id, and returns true if it differs from the stored one. It returns false if the
            // cluster id has changed too, because that topic may be a mirror with the same offsets.
            let is_recreated = state.observe_topic(metadata.cluster_id.as_ref(), topic_id);
            // The new topic may have passed the old offset already, and then no OFFSET_OUT_OF_RANGE causes a reset.
            // With another reset policy, the consumer keeps its offset.
            if is_recreated && matches!(self.config.offset_reset, OffsetReset::Earliest) {
                tracing::warn!(%partition, offset, "the topic was recreated; reading it from its start");
                state.position = Position::ToReset(OffsetSpec::Earliest);
                // The next call must not be skipped, because the position has changed.
                self.due = true;
                continue;
            }

            // The consumer has already read records of a later epoch than this leader's, so the metadata is stale.
            if state.is_ahead_of(leader_epoch) {
                // A deposed leader would return OFFSET_OUT_OF_RANGE, and the reset would rewind the group.
                tracing::debug!(%partition, leader, leader_epoch, "the leader epoch in the metadata is older than that of the fetch position");
                let cause = format_args!(
                    "the position in {partition} is from a later epoch than the leader's {leader_epoch}; if it is from \
                     an earlier topic with this name, reset the group's offsets"
                );
                // `ahead` logs a warning if this lasts. `refresh_stale` requests the metadata from a random broker
                // instead of the usual one, which has returned the outdated leader.
                state.ahead.failed("fetch", &cause);
                self.cluster.refresh_stale();
                continue;
            }
            state.ahead.succeeded();

            // `epoch` is that of the last record that was read. It is returned if the leader is newer and has not been
            // validated yet. The partition is not fetched meanwhile, and has only one validation at a time.
            if let Some(epoch) = state.epoch_to_validate(leader_epoch) {
                if !std::mem::replace(&mut state.is_validating, true) {
                    let partition = partition.clone();
                    // A seek or a new assignment changes the serial number, which shows that a result is outdated.
                    let serial = state.serial;
                    validations.push(Validation { partition, serial, epoch, leader, leader_epoch });
                }
                continue;
            }

            state.preferred = state.preferred.filter(|(node, until)| *until > now && metadata.nodes.contains_key(node));
            let node = state.preferred.map_or(leader, |(node, _)| node);
            // Both end offsets are from the last response. The last stable offset is preferred if it is known.
            if state.last_stable.or(state.high_watermark).is_some_and(|end| end > offset) {
                lagging.insert(node);
            }
            let max_bytes = limit(self.config.max_partition_fetch_bytes);
            wanted
                .entry(node)
                .or_default()
                .insert(partition.clone(), FetchParams { topic_id, offset, leader_epoch, max_bytes });
        }

        if leaderless {
            self.cluster.refresh();
        }
        // Clear the authentication failures of brokers with nothing to fetch. They may be stale by the next fetch.
        for (node, broker) in &mut self.brokers {
            broker.auth_failures.take_if(|_| !wanted.contains_key(node));
        }

        // While `fetch.max.bytes` are buffered, a lagging broker gets no early fetch. With many lagging partitions,
        // responses would otherwise arrive faster than polls empty them.
        let is_full = self.ready.iter().map(Fetched::unread_bytes).sum::<usize>() >= self.config.fetch_max_bytes;
        for (node, wanted) in wanted {
            // The broker would park a fetch of idle partitions for `fetch.max.wait.ms`, and the busy partitions would
            // have to wait for it. The fetch is therefore deferred until polls have drained the buffered records.
            // It is sent anyway during a revocation, when those records may never be drained, and to a lagging broker,
            // which responds at once.
            if is_revoking || (lagging.contains(&node) && !is_full) || !draining.contains(&node) {
                self.send_fetch(node, wanted, states);
            }
        }
        validations
    }

    /// Sends one Fetch request for the `wanted` partitions, unless the broker is busy. Without an open connection it
    /// only connects, and the resulting event triggers the fetch.
    fn send_fetch(&mut self, node: NodeId, wanted: BTreeMap<TopicPartition, FetchParams>, states: &PartitionStates) {
        let broker = self.brokers.entry(node).or_default();
        if broker.busy || broker.connecting {
            return;
        }
        let connection = match &broker.connection {
            Some(connection) if !connection.is_closed() => connection.clone(),
            _ => {
                // A new connection starts with a full fetch in a new session.
                broker.session.end();
                return self.connect(node);
            }
        };

        // A zero id is unknown, and forces a version that identifies topics by name.
        let all_have_ids = wanted.values().all(|requested| !requested.topic_id.is_zero());
        let max_version = if all_have_ids { i16::MAX } else { LAST_VERSION_WITH_TOPIC_NAMES };
        let version = match connection.version::<FetchRequest>(max_version) {
            Ok(version) => version,
            Err(error) => return self.fail(error),
        };

        // The broker omits an unchanged partition of the session. The consumer would then never receive the high
        // watermark of a partition that has been assigned to it again.
        let lacks_high_watermark =
            |partition| states.get(partition).is_some_and(|state| state.high_watermark.is_none());
        if wanted
            .keys()
            .any(|partition| lacks_high_watermark(partition) && broker.session.requested(partition).is_some())
        {
            // The next request becomes a full fetch, whose response covers every partition.
            broker.session.renew();
        }

        let serials = wanted.keys().filter_map(|key| Some((key.clone(), states.get(key)?.serial))).collect();
        let request = request(&self.config, broker.session.request(wanted), version);
        let tag = self.next_tag;
        self.next_tag += 1;
        // The broker may delay the response for `fetch.max.wait.ms`.
        let timeout = self.cluster.config().request_timeout + self.config.fetch_max_wait;
        match connection.try_send(version, &request, timeout, ResponseTarget::Tagged(tag, self.responses.clone())) {
            Ok(()) => {
                broker.busy = true;
                self.requests.insert(tag, InFlight { node, connection, version, serials });
            }
            Err(error) => {
                // The session already includes the changes of this request, which the broker has not seen.
                broker.session.end();
                broker.connection = None;
                // Both branches send an event, which triggers the next attempt.
                if error.is_retriable() { self.connect(node) } else { self.fail(error) }
            }
        }
    }

    /// Reports an error to the application at a later poll.
    fn fail(&self, error: RequestError) {
        // The send cannot fail, because the consumer owns both ends of the channel.
        let _ = self.events.send(Event::Failed(error.into()));
    }

    /// Connects to a broker in a background task, which reports the result as an event.
    fn connect(&mut self, node: NodeId) {
        // Fetches have their own connection, because the broker delays them. The lookup fails if the metadata lacks the
        // node.
        let Ok(broker) = self.cluster.broker(node, Purpose::Fetch) else {
            return self.cluster.refresh();
        };
        if let Some(entry) = self.brokers.get_mut(&node) {
            entry.connecting = true;
            if let Some(auth_failures) = &mut entry.auth_failures {
                auth_failures.last_attempt = Instant::now();
            }
        }

        let events = self.events.clone();
        tokio::spawn(async move {
            let connected = broker.connection().await;
            // The consumer may have been dropped.
            let _ = events.send(Event::Connected(node, connected));
        });
    }

    /// Handles the result of a connection attempt.
    pub(super) fn connected(
        &mut self,
        node: NodeId,
        outcome: Result<Connection, crate::connection::ConnectError>,
        states: &mut PartitionStates,
    ) {
        let broker = self.brokers.entry(node).or_default();
        broker.connecting = false;
        // Any result other than another authentication failure ends the series.
        let auth_failures = broker.auth_failures.take();

        match outcome {
            Ok(connection) => {
                if self.frees_buffers {
                    connection.free_receive_buffers();
                }
                broker.connection = Some(connection);
                broker.wait.succeeded();
            }
            Err(error) => {
                tracing::debug!(node, %error, "cannot reach a partition leader");
                broker.wait.failed("connect to a partition leader", &error);
                // Partitions that prefer this replica fall back to their leaders.
                for state in states.values_mut() {
                    state.preferred.take_if(|(preferred, _)| *preferred == node);
                }
                self.cluster.refresh();

                // Older connections may still work, so other requests may never report an authentication failure.
                let error = RequestError::from(error);
                if error.is_authentication_failure() {
                    let now = Instant::now();
                    let auth_failures = broker
                        .auth_failures
                        .insert(auth_failures.unwrap_or(AuthFailures { since: now, last_attempt: now }));
                    // The application gets the error once the attempts have failed for `request.timeout.ms`.
                    if auth_failures.last_attempt - auth_failures.since >= self.cluster.config().request_timeout {
                        self.fail(error);
                    }
                }
            }
        }
    }

    /// Whether a fetch is in flight.
    pub(super) fn is_fetching(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The memory that `ready` keeps allocated.
    pub(super) fn buffered_bytes(&self) -> usize {
        // The partitions of one response share its buffer, so the map counts each response's size once, by its tag.
        let responses = BTreeMap::from_iter(self.ready.iter().map(|fetched| fetched.response));
        responses.values().sum::<usize>() + self.ready.iter().map(|fetched| fetched.decompressed_bytes).sum::<usize>()
    }

    /// The earliest time at which a partition's retry backoff ends.
    pub(super) fn next_retry(states: &PartitionStates, now: Instant) -> Option<Instant> {
        states.values().filter_map(|state| state.not_before).filter(|at| *at > now).min()
    }
}

/// The offset to look up for a reset policy, or `None` if the policy is `none`.
pub(super) fn reset_spec(reset: OffsetReset) -> Option<OffsetSpec> {
    match reset {
        OffsetReset::Earliest => Some(OffsetSpec::Earliest),
        OffsetReset::Latest => Some(OffsetSpec::Latest),
        OffsetReset::None => None,
        OffsetReset::ByDuration(age) => {
            let now = crate::environment::clock().now_ms();
            Some(OffsetSpec::Timestamp(now.saturating_sub(milliseconds(age))))
        }
    }
}

fn milliseconds(time: Duration) -> i64 {
    i64::try_from(time.as_millis()).unwrap_or(i64::MAX)
}

/// Converts a byte limit to the protocol's type.
fn limit(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

/// Builds a Fetch request from the partitions that the session adds, changes and removes.
fn request(config: &ConsumerConfig, session: SessionRequest, version: i16) -> FetchRequest {
    let by_id = version > LAST_VERSION_WITH_TOPIC_NAMES;
    let mut topics: Vec<Topic> = Vec::new();
    for (partition, requested) in session.requested {
        let data = Partition {
            partition: partition.partition,
            current_leader_epoch: requested.leader_epoch,
            fetch_offset: requested.offset,
            partition_max_bytes: requested.max_bytes,
            ..Partition::default()
        };

        // The partitions are sorted, so those of one topic are adjacent.
        match topics.last_mut().filter(|topic| *topic.topic == *partition.topic && topic.topic_id == requested.topic_id)
        {
            Some(topic) => topic.partitions.push(data),
            None => topics.push(Topic {
                topic: Str::from(&partition.topic),
                topic_id: requested.topic_id,
                partitions: vec![data],
                ..Topic::default()
            }),
        }
    }

    // These partitions leave the session.
    let forgotten = session.forgotten.into_iter().map(|(partition, topic_id)| ForgottenTopicsData {
        topic: Str::from(&partition.topic),
        topic_id: if by_id { topic_id } else { Uuid::ZERO },
        partitions: vec![partition.partition],
        ..ForgottenTopicsData::default()
    });

    FetchRequest {
        max_wait_ms: i32::try_from(config.fetch_max_wait.as_millis()).unwrap_or(i32::MAX),
        min_bytes: limit(config.fetch_min_bytes),
        max_bytes: limit(config.fetch_max_bytes),
        isolation_level: config.isolation_level as i8,
        session_id: session.id,
        session_epoch: session.epoch,
        topics,
        forgotten_topics_data: forgotten.collect(),
        rack_id: (&config.client_rack).into(),
        ..FetchRequest::default()
    }
}

#[cfg(test)]
mod tests {
    use wire::fetch_response::Partition as PartitionResponse;

    use wire::MetadataResponse;
    use wire::metadata_response::{Broker, Partition as MetadataPartition, Topic as MetadataTopic};

    use super::*;
    use crate::cluster::Metadata;
    use crate::connection::ServerKind;

    /// Metadata in which partition 0 of `t` has a leader with this epoch.
    fn with_leader_epoch(leader_epoch: i32) -> Metadata {
        with_topic_id(Uuid::ZERO, leader_epoch)
    }

    fn with_topic_id(topic_id: Uuid, leader_epoch: i32) -> Metadata {
        let broker = Broker { node_id: 1, host: "h".into(), port: 1, ..Broker::default() };
        let partition = MetadataPartition { leader_id: 1, leader_epoch, ..MetadataPartition::default() };
        let topic =
            MetadataTopic { name: Some("t".into()), topic_id, partitions: vec![partition], ..MetadataTopic::default() };
        let response = MetadataResponse { brokers: vec![broker], topics: vec![topic], ..MetadataResponse::default() };
        Metadata::default().with_response(&response)
    }

    #[tokio::test]
    async fn a_recreated_topic_is_read_from_its_start_but_a_copy_in_another_cluster_is_not() {
        let at = Position::At { offset: 150, epoch: None };
        for (offset_reset, cluster_id, expected) in [
            (OffsetReset::Earliest, "first", Position::ToReset(OffsetSpec::Earliest)),
            (OffsetReset::Earliest, "standby", at),
            (OffsetReset::Latest, "first", at),
        ] {
            let config = Arc::new(ConsumerConfig { offset_reset, ..ConsumerConfig::new("127.0.0.1:1") });
            let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
            let (responses, _response_receiver) = mpsc::unbounded_channel();
            let (events, _event_receiver) = mpsc::unbounded_channel();
            let mut fetcher = Fetcher::new(cluster.clone(), config, responses, events);
            let partition = TopicPartition::new("t", 0);
            let mut states = PartitionStates::from([(partition.clone(), PartitionState::new(at, 0))]);
            for (cluster_id, topic_id) in [("first", 1), (cluster_id, 2)] {
                let metadata = with_topic_id(Uuid::from_bytes([topic_id; 16]), 0);
                cluster.update_metadata(Metadata { cluster_id: Some(cluster_id.into()), ..metadata });
                fetcher.due = true;
                fetcher.fetch(&mut states, false);
            }
            assert_eq!(states[&partition].position, expected, "{offset_reset:?} in {cluster_id}");
        }
    }

    #[tokio::test]
    async fn a_leader_older_than_the_position_gets_no_fetch() {
        let [first, recreated] = [1, 2].map(|byte| Uuid::from_bytes([byte; 16]));
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        for (topic_id, epoch, fetches) in [(first, 3, true), (recreated, 0, true), (first, 1, false)] {
            let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
            let (responses, _response_receiver) = mpsc::unbounded_channel();
            let (events, _event_receiver) = mpsc::unbounded_channel();
            let mut fetcher = Fetcher::new(cluster.clone(), config.clone(), responses, events);
            let state = PartitionState::new(Position::At { offset: 150, epoch: Some(3) }, 0);
            let mut states = PartitionStates::from([(TopicPartition::new("t", 0), state)]);
            cluster.update_metadata(with_topic_id(first, 2));
            fetcher.fetch(&mut states, false);
            assert!(fetcher.brokers.is_empty(), "the leader of epoch 2 is deposed");
            cluster.update_metadata(with_topic_id(topic_id, epoch));
            fetcher.due = true;
            fetcher.fetch(&mut states, false);
            assert_eq!(fetcher.brokers.contains_key(&1), fetches, "topic {topic_id}, epoch {epoch}");
        }
    }

    #[tokio::test]
    async fn response_from_a_deposed_leader_is_ignored() {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
        let (responses, _response_receiver) = mpsc::unbounded_channel();
        let (events, _event_receiver) = mpsc::unbounded_channel();
        let mut fetcher = Fetcher::new(cluster.clone(), config, responses, events);
        let mut state = PartitionState::new(Position::At { offset: 7, epoch: Some(3) }, 0);
        for (epoch, buffered) in [(4, 0), (3, 1)] {
            cluster.update_metadata(with_leader_epoch(epoch));
            let requested = FetchParams { topic_id: Uuid::ZERO, offset: 7, leader_epoch: 3, max_bytes: 1 };
            let records = wire::Records::Bytes(bytes::Bytes::from_static(b"records"));
            let response = PartitionResponse { records: Some(records), ..PartitionResponse::default() };
            assert_eq!(
                fetcher.handle_partition(TopicPartition::new("t", 0), requested, response, &[], &mut state),
                None
            );
            assert_eq!(fetcher.ready.len(), buffered, "leader of epoch {epoch}");
        }
    }
}
