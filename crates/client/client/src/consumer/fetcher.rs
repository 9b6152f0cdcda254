//! Fetches: one request under way per broker, for the partitions whose records have all been handed out.
//!
//! Requests leave when the program polls, and what arrives waits here until it polls again: the next records are on their way
//! while the program works on the last ones. What waits is bounded by one answer per broker.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Duration, Instant};
use types::{ErrorCode, NodeId, Offset, Str, TopicPartition, Uuid};
use wire::FetchRequest;
use wire::fetch_request::{ForgottenTopicsData, Partition, Topic};
use wire::fetch_response::{FetchResponse, NodeEndpoint, Partition as PartitionAnswer};

use super::Event;
use super::error::ConsumerError;
use super::fetched::Fetched;
use super::position::{Position, Reading};
use super::session::{Asked, Session, SessionRequest};
use super::truncation::Doubt;
use crate::admin::OffsetSpec;
use crate::cluster::{Cluster, Node, Purpose};
use crate::config::{ConsumerConfig, OffsetReset};
use crate::connection::{Connection, Outcome, Reply, RequestError};
use crate::long_wait::LongWait;

/// The last version that names topics; later ones use ids.
const NAMES_UNTIL: i16 = 12;

/// Partitions and how far they have been read.
pub(super) type Readings = BTreeMap<TopicPartition, Reading>;

/// Fetches from all brokers.
#[derive(Debug)]
pub(super) struct Fetcher {
    cluster: Cluster,
    config: Arc<ConsumerConfig>,
    brokers: BTreeMap<NodeId, BrokerFetch>,
    requests: BTreeMap<u64, UnderWay>,
    next_tag: u64,
    answers: mpsc::UnboundedSender<(u64, Outcome)>,
    events: mpsc::UnboundedSender<Event>,
    /// What has arrived and not been handed out.
    pub(super) ready: VecDeque<Fetched>,
    /// Has something changed since brokers were asked last?
    pub(super) due: bool,
    /// Whether new connections free their large receive buffers.
    pub(super) frees_buffers: bool,
}

#[derive(Debug, Default)]
struct BrokerFetch {
    session: Session,
    busy: bool,
    connecting: bool,
    wait: LongWait,
    connection: Option<Connection>,
    rejection: Option<Rejection>,
}

/// A series of logins that a broker has rejected. A short one is not reported, because the broker may be about to get a
/// new signing key or password.
#[derive(Debug)]
struct Rejection {
    since: Instant,
    /// When the latest attempt began. The consumer may see its result much later.
    last_attempt: Instant,
}

#[derive(Debug)]
struct UnderWay {
    node: NodeId,
    connection: Connection,
    version: i16,
    /// With which serial numbers of the readings it was asked.
    serials: BTreeMap<TopicPartition, u64>,
}

/// Brokers have room for few sessions and keep them for minutes: whoever goes ends its own.
impl Drop for Fetcher {
    fn drop(&mut self) {
        for broker in self.brokers.values() {
            let (Some(connection), Some(goodbye)) = (&broker.connection, broker.session.goodbye()) else { continue };
            let Ok(version) = connection.version::<FetchRequest>(i16::MAX) else { continue };
            let request = FetchRequest { max_wait_ms: 0, ..request(&self.config, goodbye, version) };
            let (nobody, _) = oneshot::channel();
            // Where it cannot be sent, the session ends by itself.
            let _ = connection.try_send(version, &request, self.cluster.config().request_timeout, Reply::One(nobody));
        }
    }
}

impl Fetcher {
    pub(super) fn new(
        cluster: Cluster,
        config: Arc<ConsumerConfig>,
        answers: mpsc::UnboundedSender<(u64, Outcome)>,
        events: mpsc::UnboundedSender<Event>,
    ) -> Fetcher {
        Fetcher {
            cluster,
            config,
            brokers: BTreeMap::new(),
            requests: BTreeMap::new(),
            next_tag: 0,
            answers,
            events,
            ready: VecDeque::new(),
            due: true,
            frees_buffers: false,
        }
    }

    /// Asks every broker that is not busy for what is to be read from it, if anything has changed. Returns the positions that have
    /// to be checked first. `is_revoking` means that some buffered records may never be returned.
    pub(super) fn fetch(&mut self, readings: &mut Readings, is_revoking: bool) -> Vec<Doubt> {
        let mut doubts = Vec::new();
        if !std::mem::take(&mut self.due) {
            return doubts;
        }
        let now = Instant::now();
        let metadata = self.cluster.metadata();
        let mut wanted: BTreeMap<NodeId, BTreeMap<TopicPartition, Asked>> = BTreeMap::new();
        let waiting: BTreeSet<&TopicPartition> = self.ready.iter().map(|fetched| &fetched.partition).collect();
        let mut leaderless = false;
        // The brokers of partitions with buffered records, and of other partitions that are known to have more.
        let (mut draining, mut lagging) = (BTreeSet::new(), BTreeSet::new());
        for (partition, reading) in readings.iter_mut() {
            let Position::At { offset, .. } = reading.position else { continue };
            if reading.paused || reading.not_before.is_some_and(|at| at > now) {
                continue;
            }
            let Some((leader, leader_epoch)) = metadata.leader(&partition.topic, partition.partition) else {
                leaderless = true;
                continue;
            };
            if waiting.contains(partition) {
                draining.insert(reading.preferred.map_or(leader, |(node, _)| node));
                continue;
            }
            let topic_id = metadata.topic(&partition.topic).map_or(Uuid::ZERO, |topic| topic.id);
            let is_recreated = reading.observe_topic(metadata.cluster_id.as_ref(), topic_id);
            // The new topic may have passed the old offset already, and then no OFFSET_OUT_OF_RANGE causes a reset.
            if is_recreated && matches!(self.config.offset_reset, OffsetReset::Earliest) {
                tracing::warn!(%partition, offset, "the topic was recreated; reading it from its start");
                reading.position = Position::ToReset(OffsetSpec::Earliest);
                self.due = true;
                continue;
            }
            if reading.is_ahead_of(leader_epoch) {
                // A deposed leader would return OFFSET_OUT_OF_RANGE, and the reset would rewind the group.
                tracing::debug!(%partition, leader, leader_epoch, "the leader epoch in the metadata is older than that of the fetch position");
                let cause = format_args!(
                    "the position in {partition} is from a later epoch than the leader's {leader_epoch}; if it is from \
                     an earlier topic with this name, reset the group's offsets"
                );
                reading.ahead.failed("fetch", &cause);
                self.cluster.refresh_stale();
                continue;
            }
            reading.ahead.succeeded();
            if let Some(epoch) = reading.doubtful_epoch(leader_epoch) {
                if !std::mem::replace(&mut reading.is_in_doubt, true) {
                    let (partition, serial) = (partition.clone(), reading.serial);
                    doubts.push(Doubt { partition, serial, epoch, leader, leader_epoch });
                }
                continue;
            }
            reading.preferred =
                reading.preferred.filter(|(node, until)| *until > now && metadata.nodes.contains_key(node));
            let node = reading.preferred.map_or(leader, |(node, _)| node);
            if reading.last_stable.or(reading.high_watermark).is_some_and(|end| end > offset) {
                lagging.insert(node);
            }
            let max_bytes = limit(self.config.max_partition_fetch_bytes);
            wanted
                .entry(node)
                .or_default()
                .insert(partition.clone(), Asked { topic_id, offset, leader_epoch, max_bytes });
        }
        if leaderless {
            self.cluster.refresh();
        }
        // A rejection says nothing about the time when the broker is needed again.
        for (node, broker) in &mut self.brokers {
            broker.rejection.take_if(|_| !wanted.contains_key(node));
        }
        // With many lagging partitions, responses would otherwise arrive faster than polls empty them.
        let is_full = self.ready.iter().map(Fetched::unread_bytes).sum::<usize>() >= self.config.fetch_max_bytes;
        for (node, wanted) in wanted {
            // The broker would park a fetch of idle partitions for `fetch.max.wait.ms`, and the busy partitions would
            // have to wait for it. So the fetch is sent when their buffered records are gone.
            if is_revoking || (lagging.contains(&node) && !is_full) || !draining.contains(&node) {
                self.ask(node, wanted, readings);
            }
        }
        doubts
    }

    fn ask(&mut self, node: NodeId, wanted: BTreeMap<TopicPartition, Asked>, readings: &Readings) {
        let broker = self.brokers.entry(node).or_default();
        if broker.busy || broker.connecting {
            return;
        }
        let connection = match &broker.connection {
            Some(connection) if !connection.is_closed() => connection.clone(),
            _ => {
                broker.session.end();
                return self.connect(node);
            }
        };
        let all_have_ids = wanted.values().all(|asked| !asked.topic_id.is_zero());
        let at_most = if all_have_ids { i16::MAX } else { NAMES_UNTIL };
        let version = match connection.version::<FetchRequest>(at_most) {
            Ok(version) => version,
            Err(error) => return self.fail(error),
        };
        // The broker omits an unchanged partition of the session. One that was assigned again would never learn its end.
        let lacks_end = |partition| readings.get(partition).is_some_and(|reading| reading.high_watermark.is_none());
        if wanted.keys().any(|partition| lacks_end(partition) && broker.session.asked(partition).is_some()) {
            broker.session.renew();
        }
        let serials = wanted.keys().filter_map(|it| Some((it.clone(), readings.get(it)?.serial))).collect();
        let request = request(&self.config, broker.session.request(wanted), version);
        let tag = self.next_tag;
        self.next_tag += 1;
        let timeout = self.cluster.config().request_timeout + self.config.fetch_max_wait;
        match connection.try_send(version, &request, timeout, Reply::Tagged(tag, self.answers.clone())) {
            Ok(()) => {
                broker.busy = true;
                self.requests.insert(tag, UnderWay { node, connection, version, serials });
            }
            Err(error) => {
                broker.session.end();
                broker.connection = None;
                // Either way an event follows, and with it the next attempt.
                if error.is_retriable() { self.connect(node) } else { self.fail(error) }
            }
        }
    }

    fn fail(&self, error: RequestError) {
        // The consumer owns both ends.
        let _ = self.events.send(Event::Failed(error.into()));
    }

    fn connect(&mut self, node: NodeId) {
        let Ok(broker) = self.cluster.broker(node, Purpose::Fetch) else {
            return self.cluster.refresh();
        };
        if let Some(entry) = self.brokers.get_mut(&node) {
            entry.connecting = true;
            if let Some(rejection) = &mut entry.rejection {
                rejection.last_attempt = Instant::now();
            }
        }
        let events = self.events.clone();
        tokio::spawn(async move {
            let connected = broker.connection().await;
            // A consumer that was dropped does not need it.
            let _ = events.send(Event::Connected(node, connected));
        });
    }

    /// A connection was made, or not.
    pub(super) fn connected(
        &mut self,
        node: NodeId,
        outcome: Result<Connection, crate::connection::ConnectError>,
        readings: &mut Readings,
    ) {
        let broker = self.brokers.entry(node).or_default();
        broker.connecting = false;
        let rejection = broker.rejection.take();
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
                // Partitions that were sent to this replica go back to their leaders.
                for reading in readings.values_mut() {
                    reading.preferred.take_if(|(preferred, _)| *preferred == node);
                }
                self.cluster.refresh();
                // Older connections may still work, so no other request need report this.
                let error = RequestError::from(error);
                if error.is_rejected_login() {
                    let now = Instant::now();
                    let rejection =
                        broker.rejection.insert(rejection.unwrap_or(Rejection { since: now, last_attempt: now }));
                    if rejection.last_attempt - rejection.since >= self.cluster.config().request_timeout {
                        self.fail(error);
                    }
                }
            }
        }
    }

    /// An answer has come, or will not come.
    pub(super) fn answered(&mut self, tag: u64, outcome: Outcome, readings: &mut Readings) -> Vec<ConsumerError> {
        let Some(under_way) = self.requests.remove(&tag) else { return Vec::new() };
        let Some(broker) = self.brokers.get_mut(&under_way.node) else { return Vec::new() };
        broker.busy = false;
        let response_bytes = outcome.as_ref().map_or(0, |frame| frame.len());
        let read = outcome.and_then(|frame| under_way.connection.read::<FetchRequest>(under_way.version, frame));
        let response = match read {
            Ok(response) => response,
            Err(error) => {
                broker.session.end();
                broker.connection = None;
                self.cluster.refresh();
                // Whoever was sent to this replica goes back to the leader.
                for partition in under_way.serials.keys() {
                    if let Some(reading) = readings.get_mut(partition) {
                        reading.preferred = None;
                    }
                }
                return if error.is_retriable() { Vec::new() } else { vec![error.into()] };
            }
        };
        let code = ErrorCode::from_code(response.error_code);
        broker.session.answered(code, response.session_id);
        if code != ErrorCode::None {
            if code.refreshes_metadata() || code == ErrorCode::FetchSessionTopicIdError {
                self.cluster.refresh();
            }
            return Vec::new();
        }
        let earlier = self.ready.len();
        let errors = self.take_apart(&under_way, response, readings);
        self.ready.range_mut(earlier..).for_each(|fetched| fetched.response = (tag, response_bytes));
        errors
    }

    /// Whether a fetch is in flight.
    pub(super) fn is_fetching(&self) -> bool {
        !self.requests.is_empty()
    }

    /// The memory that `ready` keeps allocated.
    pub(super) fn buffered_bytes(&self) -> usize {
        let responses = BTreeMap::from_iter(self.ready.iter().map(|fetched| fetched.response));
        responses.values().sum::<usize>() + self.ready.iter().map(|fetched| fetched.decompressed_bytes).sum::<usize>()
    }

    fn take_apart(
        &mut self,
        under_way: &UnderWay,
        response: FetchResponse,
        readings: &mut Readings,
    ) -> Vec<ConsumerError> {
        let mut errors = Vec::new();
        let names = self.brokers.get(&under_way.node).map(|broker| broker.session.topic_names()).unwrap_or_default();
        for topic in response.responses {
            let name = if under_way.version > NAMES_UNTIL {
                names.get(&topic.topic_id).cloned()
            } else {
                Some(Arc::from(&*topic.topic))
            };
            let Some(name) = name else { continue };
            for answer in topic.partitions {
                let partition = TopicPartition::new(name.clone(), answer.partition_index);
                let session = self.brokers.get(&under_way.node).map(|broker| &broker.session);
                let asked = session.and_then(|session| session.asked(&partition)).copied();
                let (Some(reading), Some(asked)) = (readings.get_mut(&partition), asked) else { continue };
                // It was sought elsewhere meanwhile, or given up and got again.
                let current = under_way.serials.get(&partition) == Some(&reading.serial);
                if current && reading.offset() == Some(asked.offset) {
                    let taken = self.take(partition, asked, answer, &response.node_endpoints, reading);
                    errors.extend(taken);
                }
            }
        }
        errors
    }

    /// The answer for one partition.
    fn take(
        &mut self,
        partition: TopicPartition,
        asked: Asked,
        answer: PartitionAnswer,
        endpoints: &[NodeEndpoint],
        reading: &mut Reading,
    ) -> Option<ConsumerError> {
        let leader = self.cluster.metadata().leader(&partition.topic, partition.partition);
        if leader.is_some_and(|(_, epoch)| epoch > asked.leader_epoch) {
            // Somebody else leads meanwhile, in whose log these records need not be. That one is asked, from the same place on.
            return None;
        }
        match ErrorCode::from_code(answer.error_code) {
            ErrorCode::None => self.take_records(partition, asked, answer, reading),
            ErrorCode::OffsetOutOfRange => {
                if reading.preferred.take().is_some() {
                    // A follower may be behind: the leader knows.
                    return None;
                }
                match reset_spec(self.config.offset_reset) {
                    Some(spec) => {
                        (reading.position, reading.reset_from) = (Position::ToReset(spec), Some(asked.offset))
                    }
                    None => {
                        reading.not_before = Some(Instant::now() + self.cluster.retry_pause(1));
                        return Some(ConsumerError::OffsetOutOfRange { partition, offset: asked.offset });
                    }
                }
                None
            }
            code @ (ErrorCode::TopicAuthorizationFailed | ErrorCode::CorruptMessage) => {
                reading.not_before = Some(Instant::now() + self.cluster.retry_pause(1));
                Some(ConsumerError::Partition { partition, code })
            }
            code => {
                tracing::debug!(%partition, %code, "fetch failed for a partition");
                reading.preferred = None;
                if !self.follow_leader(&partition, &answer, endpoints) {
                    reading.not_before = Some(Instant::now() + self.cluster.retry_pause(1));
                    self.cluster.refresh();
                }
                None
            }
        }
    }

    fn take_records(
        &mut self,
        partition: TopicPartition,
        asked: Asked,
        answer: PartitionAnswer,
        reading: &mut Reading,
    ) -> Option<ConsumerError> {
        reading.valid_in = reading.valid_in.max(asked.leader_epoch);
        let known = |offset: Offset| Some(offset).filter(|offset| *offset >= 0);
        reading.high_watermark = known(answer.high_watermark).or(reading.high_watermark);
        reading.last_stable = known(answer.last_stable_offset).or(reading.last_stable);
        reading.log_start = known(answer.log_start_offset).or(reading.log_start);
        if answer.preferred_read_replica >= 0 {
            let until = Instant::now() + self.cluster.config().metadata_max_age;
            reading.preferred = Some((answer.preferred_read_replica, until));
        }
        let bytes = answer.records.and_then(|records| records.as_bytes().cloned()).unwrap_or_default();
        if !bytes.is_empty() {
            let aborted = answer.aborted_transactions.unwrap_or_default();
            let aborted = aborted.iter().map(|it| (it.first_offset, it.producer_id)).collect();
            let (isolation, check) = (self.config.isolation_level, self.config.check_crcs);
            self.ready.push_back(Fetched::new(partition, bytes, asked.offset, aborted, isolation, check));
        }
        None
    }

    /// A broker that does not lead the partition any more may say who does (KIP-951).
    fn follow_leader(&self, partition: &TopicPartition, answer: &PartitionAnswer, endpoints: &[NodeEndpoint]) -> bool {
        let leader = &answer.current_leader;
        let nodes = endpoints.iter().map(|node| Node {
            id: node.node_id,
            host: node.host.as_str().to_owned(),
            port: node.port,
            rack: node.rack.as_ref().map(|rack| rack.as_str().to_owned()),
        });
        let (id, epoch) = (leader.leader_id, leader.leader_epoch);
        id >= 0 && self.cluster.leader_moved(&partition.topic, partition.partition, id, epoch, nodes)
    }

    /// When the next partition may be asked again that may not be asked now.
    pub(super) fn next_retry(readings: &Readings, now: Instant) -> Option<Instant> {
        readings.values().filter_map(|reading| reading.not_before).filter(|at| *at > now).min()
    }
}

/// Where reading begins without an offset; `None` is nowhere.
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

fn limit(bytes: usize) -> i32 {
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

fn request(config: &ConsumerConfig, session: SessionRequest, version: i16) -> FetchRequest {
    let by_id = version > NAMES_UNTIL;
    let mut topics: Vec<Topic> = Vec::new();
    for (partition, asked) in session.asked {
        let data = Partition {
            partition: partition.partition,
            current_leader_epoch: asked.leader_epoch,
            fetch_offset: asked.offset,
            partition_max_bytes: asked.max_bytes,
            ..Partition::default()
        };
        match topics.last_mut().filter(|topic| *topic.topic == *partition.topic && topic.topic_id == asked.topic_id) {
            Some(topic) => topic.partitions.push(data),
            None => topics.push(Topic {
                topic: Str::from(&partition.topic),
                topic_id: asked.topic_id,
                partitions: vec![data],
                ..Topic::default()
            }),
        }
    }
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
    use wire::MetadataResponse;
    use wire::metadata_response::{Broker, Partition as Led, Topic as Named};

    use super::*;
    use crate::cluster::Metadata;
    use crate::connection::ServerKind;

    /// A cluster in which somebody leads partition 0 of `t` in this epoch.
    fn led_in(leader_epoch: i32) -> Metadata {
        with_topic_id(Uuid::ZERO, leader_epoch)
    }

    fn with_topic_id(topic_id: Uuid, leader_epoch: i32) -> Metadata {
        let broker = Broker { node_id: 1, host: "h".into(), port: 1, ..Broker::default() };
        let partition = Led { leader_id: 1, leader_epoch, ..Led::default() };
        let topic = Named { name: Some("t".into()), topic_id, partitions: vec![partition], ..Named::default() };
        let answer = MetadataResponse { brokers: vec![broker], topics: vec![topic], ..MetadataResponse::default() };
        Metadata::default().of_answer(&answer)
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
            let (answers, _answered) = mpsc::unbounded_channel();
            let (events, _happened) = mpsc::unbounded_channel();
            let mut fetcher = Fetcher::new(cluster.clone(), config, answers, events);
            let partition = TopicPartition::new("t", 0);
            let mut readings = Readings::from([(partition.clone(), Reading::new(at, 0))]);
            for (cluster_id, topic_id) in [("first", 1), (cluster_id, 2)] {
                let metadata = with_topic_id(Uuid::from_bytes([topic_id; 16]), 0);
                cluster.learn(Metadata { cluster_id: Some(cluster_id.into()), ..metadata });
                fetcher.due = true;
                fetcher.fetch(&mut readings, false);
            }
            assert_eq!(readings[&partition].position, expected, "{offset_reset:?} in {cluster_id}");
        }
    }

    #[tokio::test]
    async fn a_leader_older_than_the_position_gets_no_fetch() {
        let [first, recreated] = [1, 2].map(|byte| Uuid::from_bytes([byte; 16]));
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        for (topic_id, epoch, fetches) in [(first, 3, true), (recreated, 0, true), (first, 1, false)] {
            let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
            let ((answers, _answered), (events, _happened)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
            let mut fetcher = Fetcher::new(cluster.clone(), config.clone(), answers, events);
            let reading = Reading::new(Position::At { offset: 150, epoch: Some(3) }, 0);
            let mut readings = Readings::from([(TopicPartition::new("t", 0), reading)]);
            cluster.learn(with_topic_id(first, 2));
            fetcher.fetch(&mut readings, false);
            assert!(fetcher.brokers.is_empty(), "the leader of epoch 2 is deposed");
            cluster.learn(with_topic_id(topic_id, epoch));
            fetcher.due = true;
            fetcher.fetch(&mut readings, false);
            assert_eq!(fetcher.brokers.contains_key(&1), fetches, "topic {topic_id}, epoch {epoch}");
        }
    }

    #[tokio::test]
    async fn what_a_leader_says_after_its_time_does_not_count() {
        let config = Arc::new(ConsumerConfig::new("127.0.0.1:1"));
        let cluster = Cluster::new(&config.client, &config.client.bootstrap_servers, ServerKind::Broker, false);
        let ((answers, _answered), (events, _happened)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let mut fetcher = Fetcher::new(cluster.clone(), config, answers, events);
        let mut reading = Reading::new(Position::At { offset: 7, epoch: Some(3) }, 0);
        for (epoch, taken) in [(4, 0), (3, 1)] {
            cluster.learn(led_in(epoch));
            let asked = Asked { topic_id: Uuid::ZERO, offset: 7, leader_epoch: 3, max_bytes: 1 };
            let records = wire::Records::Bytes(bytes::Bytes::from_static(b"records"));
            let answer = PartitionAnswer { records: Some(records), ..PartitionAnswer::default() };
            assert_eq!(fetcher.take(TopicPartition::new("t", 0), asked, answer, &[], &mut reading), None);
            assert_eq!(fetcher.ready.len(), taken, "leader of epoch {epoch}");
        }
    }
}
