//! Fetch (1), versions 4–18: reads record batches, waiting for new ones if need be.
//!
//! Behaviour: the answer leaves when `min_bytes` are there, when a partition has an error or more than fits, or when `max_wait_ms` are over, five
//! minutes at the most. A batch is never cut: the first one found is sent even when it is larger than asked for, and one that
//! begins before the wanted offset is sent whole. Record data goes from the file to the socket; only small pieces are copied.
//! What exceeds the client's quota is withheld: the answer is empty, and the client pauses.
//! Version notes: 7+ sessions (KIP-227); 9+ leader epochs are checked; 12+ divergence is told; 13+ topics by id.
//! Authorization: Read on each topic; ClusterAction on the cluster for replicas.
//! Fetches of followers are in `replica_fetch.rs`, and fetches of the metadata log in `quorum/fetch.rs`.
//! From version 11 on, a leader can send a consumer to a follower in its rack (`read_replica.rs`).

use std::sync::Arc;
use std::time::Duration;

use foldhash::{HashMap, HashMapExt, HashSet, HashSetExt};
use metadata::image::QuotaKey;
use observe::Seldom;
use runtime::FileSlice;
use security::{Operation, Resource};
use types::{ErrorCode, NO_OFFSET, NodeId};
use wire::fetch_response::{AbortedTransaction, CurrentLeader, DivergingEpoch, Partition as Answer, Response};
use wire::{FetchRequest, FetchResponse, Records};

use super::{leader_hints, read_replica, replica_fetch};
use crate::fetch_sessions::{FetchContext, PartitionRef, SessionRequest, Told, TopicRef, Wanted};
use crate::metrics::TopicCounts;
use crate::node::Node;
use crate::partition::{Isolation, Partition, Partitions, Read, ReadError, ReadRequest, Topic, Waiter};
use crate::quotas::{Fetched, client};
use crate::request::{Context, Outcome};
use crate::tasks;

/// Slices up to this size are copied: one write for the whole answer costs less than one `sendfile` for each.
const COPY_UP_TO: u32 = 16 * 1024;
/// Nobody waits longer for records, whatever he asks for: the answer is empty then, and the client asks again.
pub(super) const LONGEST_WAIT: Duration = Duration::from_secs(5 * 60);

/// A request may name so many partitions, and twice those that there are: an entry takes many times its bytes in memory.
const NAMED_PARTITIONS: usize = 100_000;
/// About what a partition takes while a fetch waits.
const WAITING_BYTES: usize = 300;
/// With so many partitions or fewer a fetch waits whatever memory there is.
const ALWAYS_WAITS: usize = 100;
/// Where there is no memory for a fetch that waits, its client waits instead.
const NO_ROOM_TO_WAIT: Duration = Duration::from_millis(100);

pub(crate) async fn handle(context: Context, mut request: FetchRequest) -> Outcome<FetchResponse> {
    if context.session.is_for_controllers() {
        return Box::pin(crate::api::quorum::fetch::handle(context, request)).await;
    }
    let node = context.node.clone();
    let uses_ids = context.version() >= 13;
    if names_too_many(&context, &request) {
        static LINE: Seldom = Seldom::new();
        LINE.say(node.clock.monotonic(), |left_out| {
            let connection = context.session.id();
            tracing::info!(
                connection,
                left_out,
                "closed a connection: the fetch request lists more partitions than exist"
            );
        });
        return Outcome::Close;
    }
    let from = match request.replica_id.max(request.replica_state.replica_id) {
        ..0 => Who::Consumer,
        _ if context.allows(Operation::ClusterAction, Resource::CLUSTER) => {
            return Box::pin(replica_fetch::handle(context, request)).await;
        }
        _ => Who::Stranger,
    };
    let asked = SessionRequest {
        id: request.session_id,
        epoch: request.session_epoch,
        uses_ids,
        partitions: wanted(&request, uses_ids),
        forgotten: std::mem::take(&mut request.forgotten_topics_data),
    };
    let placed = match node.broker().fetch_sessions.place(asked, node.clock.monotonic()) {
        Ok(placed) => placed,
        Err(code) => return top_error(code).into(),
    };
    let partitions = match &placed {
        FetchContext::Sessionless(partitions) | FetchContext::Full(partitions) => partitions,
        FetchContext::Incremental(_, partitions) => partitions,
    };
    let limited = context.principal().filter(|_| node.quotas.limit(QuotaKey::ConsumerByteRate));
    let limited = limited.map(|principal| client(principal.name(), context.client_id()));
    let room = limited.as_ref().map_or(u32::MAX, |client| node.quotas.fetch_room(client));
    let reader = Reader {
        targets: partitions
            .iter()
            .map(|(partition, wanted)| target(&context, &placed, partition, wanted, from, &request.rack_id))
            .collect(),
        allows_follower: read_replica::allows_follower(&context, &request),
        isolation: if request.isolation_level == 1 { Isolation::Committed } else { Isolation::Uncommitted },
        max_bytes: (request.max_bytes.min(node.settings.get_int("fetch.max.bytes")).max(0) as u32).min(room),
    };
    let min_bytes = (request.min_bytes.max(0) as usize).min(reader.max_bytes as usize);
    let max_wait_ms = request.max_wait_ms;
    // A held fetch must not hold the buffer that it came in.
    drop(request);
    let Some(results) = reader.read_or_wait(min_bytes, max_wait_ms, &node).await else {
        let pause = NO_ROOM_TO_WAIT.min(Duration::from_millis(max_wait_ms as u64));
        return Outcome::Respond(no_news(&placed)).and_pause(pause);
    };
    let Some(client) = limited else {
        reader.count(&node.broker().partitions, &results);
        return answer(&context, placed, results, uses_ids);
    };
    let bytes = results.iter().map(Found::length).sum();
    match node.quotas.fetched(&client, bytes, node.clock.monotonic()) {
        Fetched::Told(pause) => {
            reader.count(&node.broker().partitions, &results);
            answer(&context, placed, results, uses_ids).and_pause(pause)
        }
        Fetched::Withheld(pause) => Outcome::Respond(no_news(&placed)).and_pause(pause),
    }
}

/// An answer without partitions. A session that exists goes on; none begins with it.
fn no_news(placed: &FetchContext) -> FetchResponse {
    let session_id = if let FetchContext::Incremental(session, _) = placed { session.id() } else { 0 };
    FetchResponse { session_id, ..FetchResponse::default() }
}

/// Who reads.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Who {
    Consumer,

    /// Somebody who says that he is another node, and may not.
    Stranger,
}

pub(super) fn top_error(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.code(), ..FetchResponse::default() }
}

pub(super) fn wanted(request: &FetchRequest, uses_ids: bool) -> Vec<(PartitionRef, Wanted)> {
    let topics = request.topics.iter().flat_map(|topic| {
        let name = if uses_ids { TopicRef::Id(topic.topic_id) } else { TopicRef::Name(topic.topic.detached()) };
        topic.partitions.iter().map(move |partition| {
            let wanted = Wanted {
                fetch_offset: partition.fetch_offset,
                max_bytes: partition.partition_max_bytes,
                current_leader_epoch: partition.current_leader_epoch,
                last_fetched_epoch: partition.last_fetched_epoch,
                log_start_offset: partition.log_start_offset,
            };
            ((name.clone(), partition.partition), wanted)
        })
    });
    // A partition that is named twice counts once, as it was named last.
    let mut wanted: Vec<(PartitionRef, Wanted)> = topics.collect();
    if wanted.len() > 1 {
        let mut seen = HashSet::with_capacity(wanted.len());
        wanted.reverse();
        wanted.retain(|(partition, _)| seen.insert(partition.clone()));
        wanted.reverse();
        wanted.shrink_to_fit();
    }
    wanted
}

fn names_too_many(context: &Context, request: &FetchRequest) -> bool {
    let named: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    are_too_many(context, named)
}

pub(super) fn are_too_many(context: &Context, named: usize) -> bool {
    named > NAMED_PARTITIONS && named - NAMED_PARTITIONS > 2 * context.node.cluster.image().partition_count()
}

/// A partition to be read, or why it cannot be.
struct Target {
    found: Result<Arc<Partition>, ErrorCode>,
    wanted: Wanted,
    /// For counting; none where there is no such topic here.
    topic: Option<Arc<Topic>>,
    /// The follower to which the consumer is sent instead of getting records.
    preferred_replica: Option<NodeId>,
}

fn target(
    context: &Context,
    placed: &FetchContext,
    (topic, number): &PartitionRef,
    wanted: &Wanted,
    from: Who,
    rack: &str,
) -> Target {
    let partitions = &context.node.broker().partitions;
    let (found, unknown) = match topic {
        TopicRef::Id(id) => (partitions.topic_by_id(*id), ErrorCode::UnknownTopicId),
        TopicRef::Name(name) => (partitions.topic(name), ErrorCode::UnknownTopicOrPartition),
    };
    let name = match (&found, topic) {
        (Some(topic), _) => topic.name(),
        (None, TopicRef::Name(name)) => name,
        (None, TopicRef::Id(id)) => {
            let may_read = |name: &str| context.allows(Operation::Read, Resource::topic(name));
            let code = match from {
                Who::Stranger => ErrorCode::TopicAuthorizationFailed,
                Who::Consumer => placed.missing_id_error(*id, *number, &context.node.cluster.image(), may_read),
            };
            return Target { found: Err(code), wanted: wanted.clone(), topic: None, preferred_replica: None };
        }
    };
    let is_denied = match from {
        Who::Consumer => !context.allows(Operation::Read, Resource::topic(name)),

        Who::Stranger => true,
    };
    let partition = if is_denied {
        Err(ErrorCode::TopicAuthorizationFailed)
    } else {
        found.as_ref().ok_or(unknown).and_then(|topic| {
            let missing = || context.node.why_unreadable(topic.name(), *number);
            topic.partition(*number).ok_or_else(missing)
        })
    };
    let preferred_replica =
        partition.as_ref().ok().and_then(|it| read_replica::preferred(context, rack, it, wanted.fetch_offset));
    Target { found: partition, wanted: wanted.clone(), topic: found, preferred_replica }
}

pub(super) enum Found {
    Data(Read),
    Failed(ErrorCode, Option<(i32, i32)>),
    Diverging(i32, i64),
}

impl Found {
    pub(super) fn of(read: Result<Read, ReadError>, partition: Option<&Partition>) -> Found {
        match read {
            Ok(read) => Found::Data(read),
            Err(ReadError::Diverging { epoch, end_offset }) => Found::Diverging(epoch, end_offset),
            Err(ReadError::Refused(code)) => {
                let moved = matches!(code, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch);
                Found::Failed(code, partition.filter(|_| moved).map(Partition::current_leader))
            }
        }
    }

    /// Bytes of records.
    pub(super) fn length(&self) -> usize {
        match self {
            Found::Data(read) => read.slice.as_ref().map_or(0, |slice| slice.length as usize),
            Found::Failed(..) | Found::Diverging(..) => 0,
        }
    }
}

struct Reader {
    targets: Vec<Target>,
    allows_follower: bool,
    isolation: Isolation,
    max_bytes: u32,
}

impl Reader {
    /// `None`: there is nothing to answer yet, and no memory to wait for it.
    async fn read_or_wait(&self, min_bytes: usize, max_wait_ms: i32, node: &Node) -> Option<Vec<Found>> {
        let (results, enough) = self.read(min_bytes);
        if enough || max_wait_ms <= 0 {
            return Some(results);
        }
        let count = self.targets.len();
        let memory = if count > ALWAYS_WAITS { node.memory.to_wait(count * WAITING_BYTES) } else { None };
        if count > ALWAYS_WAITS && memory.is_none() {
            return None;
        }
        drop(results);
        let _held = node.metrics.fetches.hold();
        // The waiter enters before the second look, so that nothing that happens after it is missed.
        let waiter = Waiter::default();
        let mut seen = HashSet::new();
        let partitions = self.targets.iter().filter_map(|target| target.found.as_ref().ok());
        let partitions = partitions.filter(|partition| seen.insert(Arc::as_ptr(partition) as usize));
        let _entered: Vec<_> = partitions.map(|partition| partition.waiters().enter(&waiter)).collect();
        let wait = Duration::from_millis(max_wait_ms as u64).min(LONGEST_WAIT);
        let deadline = tasks::now() + wait;
        loop {
            let (results, enough) = self.read(min_bytes);
            if enough {
                return Some(results);
            }
            tokio::select! {
                biased;
                // First: a partition that changes all the time must not keep the answer from leaving.
                () = tasks::sleep_until(deadline) => {
                    node.metrics.fetches.expire();
                    return Some(results);
                }
                () = waiter.changed() => {}
            }
        }
    }

    /// Counts what is about to be answered.
    fn count(&self, partitions: &Partitions, results: &[Found]) {
        for (target, result) in self.targets.iter().zip(results) {
            let counts: &TopicCounts = target.topic.as_ref().map_or(partitions.elsewhere(), |topic| topic.counts());
            counts.fetch_requests.add(1);
            match result {
                Found::Failed(..) => counts.failed_fetch.add(1),
                _ => match result.length() {
                    0 => {}
                    bytes => counts.bytes_out.add(bytes as u64),
                },
            }
        }
    }

    /// Reads every partition once. Is it enough to answer?
    fn read(&self, min_bytes: usize) -> (Vec<Found>, bool) {
        let mut room = self.max_bytes;
        let mut bytes = 0;
        let mut urgent = self.targets.is_empty();
        let mut results = Vec::with_capacity(self.targets.len());
        for &Target { ref found, ref wanted, preferred_replica, .. } in &self.targets {
            let result = match found {
                Err(code) => Found::Failed(*code, None),
                Ok(partition) => {
                    let request = ReadRequest {
                        offset: wanted.fetch_offset,
                        max_bytes: if preferred_replica.is_some() {
                            0
                        } else {
                            room.min(wanted.max_bytes.max(0) as u32)
                        },
                        at_least_one: bytes == 0 && preferred_replica.is_none(),
                        allows_follower: self.allows_follower,
                        isolation: self.isolation,
                        current_leader_epoch: wanted.current_leader_epoch,
                        last_fetched_epoch: wanted.last_fetched_epoch,
                    };
                    Found::of(partition.read(&request).map(|read| Read { preferred_replica, ..read }), Some(partition))
                }
            };
            match &result {
                Found::Data(read) => {
                    let length = read.slice.as_ref().map_or(0, |slice| slice.length);
                    room = room.saturating_sub(length);
                    bytes += length as usize;
                    urgent |= read.is_cut || read.preferred_replica.is_some();
                }
                Found::Failed(..) | Found::Diverging(..) => urgent = true,
            }
            results.push(result);
        }
        (results, urgent || bytes >= min_bytes)
    }
}

/// The data of an answer: what goes out by file, in the order of the deferred records.
pub(super) struct Slices {
    pub(super) deferred: Vec<FileSlice>,
    /// So many more bytes may be copied.
    room: usize,
}

impl Slices {
    pub(super) fn of(node: &Node) -> Slices {
        Slices { deferred: Vec::new(), room: node.memory.work.usual().bytes() / 2 }
    }

    fn records(&mut self, slice: Option<FileSlice>) -> Result<Records, ErrorCode> {
        let Some(slice) = slice else { return Ok(Records::default()) };
        if slice.length <= COPY_UP_TO && slice.length as usize <= self.room {
            let copied = slice.read_if_cached().map_err(|error| {
                tracing::error!(%error, "cannot read a segment");
                ErrorCode::KafkaStorageError
            })?;
            if let Some(copied) = copied {
                self.room -= copied.len();
                return Ok(Records::Bytes(copied));
            }
        }
        let records = Records::Deferred { index: self.deferred.len() as u32, length: slice.length };
        self.deferred.push(slice);
        Ok(records)
    }
}

fn answer(context: &Context, placed: FetchContext, results: Vec<Found>, uses_ids: bool) -> Outcome<FetchResponse> {
    let node = &context.node;
    let mut slices = Slices::of(node);
    let mut session_id = 0;
    let mut answers: Vec<(PartitionRef, Answer)> = Vec::with_capacity(results.len());
    match placed {
        FetchContext::Sessionless(partitions) => {
            for ((partition, _), result) in partitions.into_iter().zip(results) {
                let answer = partition_answer(partition.1, result, &mut slices).0;
                answers.push((partition, answer));
            }
        }
        FetchContext::Full(partitions) => {
            let mut begun = Vec::with_capacity(partitions.len());
            for ((partition, wanted), result) in partitions.into_iter().zip(results) {
                let (answer, told) = partition_answer(partition.1, result, &mut slices);
                let untold = Told { high_watermark: -1, last_stable_offset: -1, log_start_offset: -1 };
                begun.push((partition.clone(), wanted, told.unwrap_or(untold)));
                answers.push((partition, answer));
            }
            session_id = node.broker().fetch_sessions.begin(uses_ids, begun, node.clock.monotonic());
            node.broker().fetch_sessions.resolve_names(session_id, &node.cluster.image());
        }
        FetchContext::Incremental(session, partitions) => {
            session_id = session.id();
            let mut gave = Vec::new();
            for ((partition, _), result) in partitions.into_iter().zip(results) {
                let has_records = matches!(&result, Found::Data(read) if read.slice.is_some());
                let told = told(&result);
                if session.is_news(&partition, told, has_records) {
                    let answer = partition_answer(partition.1, result, &mut slices).0;
                    if has_records {
                        gave.push(partition.clone());
                    }
                    answers.push((partition, answer));
                }
            }
            session.move_to_end(&gave);
            session.resolve_names(&node.cluster.image());
        }
    }
    let mut response = FetchResponse { session_id, responses: by_topic(answers), ..FetchResponse::default() };
    leader_hints::add_to_fetch(context, &mut response);
    Outcome::RespondWith(response, slices.deferred)
}

fn told(result: &Found) -> Option<Told> {
    match result {
        // Like an error, a redirection goes into every response.
        Found::Data(read) if read.preferred_replica.is_none() => Some(Told {
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
        }),
        _ => None,
    }
}

pub(super) fn partition_answer(number: i32, result: Found, slices: &mut Slices) -> (Answer, Option<Told>) {
    let told = told(&result);
    let answer = match result {
        Found::Data(read) => match slices.records(read.slice) {
            Err(code) => failed(number, code, None),
            Ok(records) => Answer {
                partition_index: number,
                high_watermark: read.high_watermark,
                last_stable_offset: read.last_stable_offset,
                log_start_offset: read.log_start_offset,
                aborted_transactions: read.aborted.map(aborted),
                preferred_read_replica: read.preferred_replica.unwrap_or(types::NO_NODE),
                records: Some(records),
                ..Answer::default()
            },
        },
        Found::Diverging(epoch, end_offset) => Answer {
            diverging_epoch: DivergingEpoch { epoch, end_offset, ..DivergingEpoch::default() },
            ..failed(number, ErrorCode::None, None)
        },
        Found::Failed(code, leader) => failed(number, code, leader),
    };
    (answer, told)
}

fn aborted(transactions: Vec<(i64, i64)>) -> Vec<AbortedTransaction> {
    let list = transactions.into_iter();
    list.map(|(producer_id, first_offset)| AbortedTransaction { producer_id, first_offset, ..Default::default() })
        .collect()
}

fn failed(number: i32, code: ErrorCode, leader: Option<(i32, i32)>) -> Answer {
    let current_leader = leader.map_or_else(CurrentLeader::default, |(leader_id, leader_epoch)| CurrentLeader {
        leader_id,
        leader_epoch,
        ..CurrentLeader::default()
    });
    Answer {
        partition_index: number,
        error_code: code.code(),
        high_watermark: NO_OFFSET,
        last_stable_offset: NO_OFFSET,
        log_start_offset: NO_OFFSET,
        current_leader,
        preferred_read_replica: types::NO_NODE,
        records: Some(Records::default()),
        ..Answer::default()
    }
}

/// Answers of one topic stand together, topics in the order in which they first appear.
pub(super) fn by_topic(answers: Vec<(PartitionRef, Answer)>) -> Vec<Response> {
    let mut places: HashMap<TopicRef, usize> = HashMap::new();
    let mut responses: Vec<Response> = Vec::new();
    for ((topic, _), answer) in answers {
        let place = *places.entry(topic).or_insert_with_key(|topic| {
            let mut response = Response::default();
            match topic {
                TopicRef::Name(name) => response.topic = name.clone(),
                TopicRef::Id(id) => response.topic_id = *id,
            }
            responses.push(response);
            responses.len() - 1
        });
        responses[place].partitions.push(answer);
    }
    responses
}
