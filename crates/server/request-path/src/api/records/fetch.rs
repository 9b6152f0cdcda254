//! Fetch (1), versions 4–18: reads record batches, waiting for new ones if need be.
//!
//! Behaviour: the answer leaves when `min_bytes` are there, when a partition has an error or more than fits, or when `max_wait_ms` are over, five
//! minutes at the most. A batch is never cut: the first one found is sent even when it is larger than asked for, and one that
//! begins before the wanted offset is sent whole. Record data goes from the file to the socket; only small pieces are copied.
//! A FindCoordinator request behind a parked fetch ends its wait (`groups/find_coordinator.rs`).
//! What exceeds the client's quota is withheld: the answer is empty, and the client pauses.
//! Version notes: 7+ sessions (KIP-227); 9+ leader epochs are checked; 12+ divergence is told; 13+ topics by id.
//! Authorization: Read on each topic; ClusterAction on the cluster for replicas.
//! `consumer_fetch.rs` reads the partitions.
//! Fetches of followers are in `replica_fetch.rs`, and fetches of the metadata log in `quorum/fetch.rs`.
//! From version 11 on, a leader can send a consumer to a follower in its rack (`read_replica.rs`).

use std::time::Duration;

use broker_state::node::Node;
use foldhash::{HashMap, HashMapExt};
use metadata::image::QuotaKey;
use observe::Seldom;
use replicas::fetch_sessions::{ConsumerPartitions, PartitionRef, SharedConsumer, TopicRef};
use replicas::partition::{Isolation, Partition, Read, ReadData, ReadError};
use replicas::quotas::{Fetched, client};
use runtime::FileSlice;
use security::{Operation, Resource};
use types::{ErrorCode, NO_OFFSET};
use wire::fetch_response::{AbortedTransaction, CurrentLeader, DivergingEpoch, Partition as Answer, Response};
use wire::{FetchRequest, FetchResponse, Records};

use super::consumer_fetch::{Pass, Reader};
use super::{leader_hints, read_replica, replica_fetch};
use crate::request::{Context, Outcome};

/// Slices up to this size are copied: one write for the whole answer costs less than one `sendfile` for each.
const COPY_UP_TO: u32 = 16 * 1024;
/// Nobody waits longer for records, whatever he asks for: the answer is empty then, and the client asks again.
pub(crate) const LONGEST_WAIT: Duration = Duration::from_secs(5 * 60);

/// Remote records are in memory, so a response takes no further ones once it has this many bytes.
pub(crate) const MAX_REMOTE_BYTES: usize = 4 * 1024 * 1024;
/// A request may name so many partitions, and twice those that there are: an entry takes many times its bytes in memory.
const NAMED_PARTITIONS: usize = 100_000;
/// About what a partition takes while a fetch waits.
const WAITING_BYTES: usize = 300;
/// With so many partitions or fewer a fetch waits whatever memory there is.
const ALWAYS_WAITS: usize = 100;
/// Where there is no memory for a fetch that waits, its client waits instead.
const NO_ROOM_TO_WAIT: Duration = Duration::from_millis(100);

pub(crate) async fn handle(context: Context, request: FetchRequest) -> Outcome<FetchResponse> {
    let node = &*context.node;
    if names_too_many(&context, &request) {
        node.surveyed.rejections.note(&machine::limits::FETCH_PARTITIONS);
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
    let is_consumer = request.replica_id.max(request.replica_state.replica_id) < 0;
    if !is_consumer && context.allows(Operation::ClusterAction, Resource::CLUSTER) {
        return Box::pin(replica_fetch::handle(context, request)).await;
    }
    let sessions = &node.broker().fetch_sessions;
    let applied =
        sessions.apply(&request, context.version(), &mut context.session.consumer().lock(), node.clock.monotonic());
    let (consumer, named) = match applied {
        Ok(applied) => applied,
        Err(code) => return top_error(code).into(),
    };
    let limited = context.principal().filter(|_| node.quotas.limit(QuotaKey::ConsumerByteRate));
    let limited = limited.map(|principal| client(principal.name(), context.client_id()));
    let room = limited.as_ref().map_or(u32::MAX, |client| node.quotas.fetch_room(client));
    let session_id = if named.is_none() { request.session_id } else { 0 };
    let reader = Reader {
        context: &context,
        named,
        rack: if node.broker().selects_by_rack { request.rack_id.detached() } else { Default::default() },
        allows_follower: read_replica::allows_follower(&context, &request),
        isolation: if request.isolation_level == 1 { Isolation::Committed } else { Isolation::Uncommitted },
        max_bytes: (request.max_bytes.min(node.broker().max_fetch_bytes).max(0) as u32).min(room),
    };
    let min_bytes = (request.min_bytes.max(0) as usize).min(reader.max_bytes as usize);
    let (max_wait, wants_session) =
        (tasks::millis(request.max_wait_ms.max(0)).min(LONGEST_WAIT), request.session_epoch == 0);
    // A held fetch must not hold the buffer that it came in.
    drop(request);
    let (mut response, mut slices) = (FetchResponse { session_id, ..FetchResponse::default() }, Slices::of(node));
    let respond = |partitions: &mut ConsumerPartitions, pass: Pass| {
        let quota = limited.as_ref().map(|client| node.quotas.fetched(client, pass.bytes, node.clock.monotonic()));
        if !matches!(quota, Some(Fetched::Withheld(_))) {
            partitions.next_read = reader.pause_after(&pass).map(|pause| tasks::now() + pause);
            response.responses = reader.respond(partitions, pass, &mut slices);
        }
        quota
    };
    let pause = match read_or_wait(&reader, &consumer, is_consumer, min_bytes, max_wait, respond).await {
        Some(Fetched::Withheld(pause)) => return Outcome::Respond(response).and_pause(pause),
        Some(Fetched::Told(pause)) => Some(pause),
        None => None,
    };
    if wants_session {
        response.session_id = sessions.begin(&consumer, node.clock.monotonic());
    }
    if response.session_id == 0 && sessions.admit_without_session(&consumer) {
        context.session.consumer().lock().without_session = Some(consumer);
    }
    leader_hints::add_to_fetch(&context, &mut response);
    pause.into_iter().fold(Outcome::RespondWith(response, slices.deferred), Outcome::and_pause)
}

/// Calls `respond` with the last read. Without the memory to wait, the response is withheld and the client waits.
async fn read_or_wait(
    reader: &Reader<'_>,
    consumer: &SharedConsumer,
    is_consumer: bool,
    min_bytes: usize,
    max_wait: Duration,
    respond: impl FnOnce(&mut ConsumerPartitions, Pass) -> Option<Fetched>,
) -> Option<Fetched> {
    let (node, mut is_expired, mut parked) = (&reader.context.node, max_wait.is_zero(), None);
    let (alarm, deadline) = (reader.context.session.alarm(), tasks::now() + max_wait);
    let mut released = std::pin::pin!(reader.context.session.fetches_released());
    let next_read = consumer.lock().partitions.next_read.take();
    if let Some(moment) = next_read.filter(|&moment| min_bytes > 0 && moment > tasks::now()) {
        tasks::sleep_until(moment.min(deadline)).await;
    }
    loop {
        let (waiter, count) = {
            let partitions = &mut consumer.lock().partitions;
            // Another request can use a session while this one waits, even that of another principal.
            if parked.is_none() || partitions.authorized_for != reader.context.session.id() {
                reader.authorize(partitions, is_consumer);
            }
            // A fetch that waits for many bytes wakes at every append, and must not check the same batches each time.
            let is_estimate = parked.is_some() && !is_expired && min_bytes > 1;
            let pass = reader.read(partitions, is_estimate);
            if is_expired || pass.is_urgent || pass.bytes >= min_bytes {
                let pass = if is_estimate { reader.read(partitions, false) } else { pass };
                return respond(partitions, pass);
            }
            (partitions.waiter.clone(), partitions.len())
        };
        if parked.is_none() {
            let memory = (count > ALWAYS_WAITS).then(|| node.memory.to_wait(count * WAITING_BYTES));
            if matches!(memory, Some(None)) {
                return Some(Fetched::Withheld(NO_ROOM_TO_WAIT.min(max_wait)));
            }
            parked = Some((memory, node.metrics.fetches.hold()));
        }
        tokio::select! {
            biased;
            // First: a partition that changes all the time must not delay the response.
            () = alarm.at(deadline) => {
                node.metrics.fetches.expire();
                is_expired = true;
            }
            () = &mut released => is_expired = true,
            () = waiter.changed() => {}
        }
    }
}

pub(super) fn top_error(code: ErrorCode) -> FetchResponse {
    FetchResponse { error_code: code.code(), ..FetchResponse::default() }
}

fn names_too_many(context: &Context, request: &FetchRequest) -> bool {
    let named: usize = request.topics.iter().map(|topic| topic.partitions.len()).sum();
    are_too_many(context, named)
}

pub(super) fn are_too_many(context: &Context, named: usize) -> bool {
    named > NAMED_PARTITIONS && named - NAMED_PARTITIONS > 2 * context.node.cluster.image().partition_count()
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
            Found::Data(read) => read.data.as_ref().map_or(0, |data| data.length() as usize),
            Found::Failed(..) | Found::Diverging(..) => 0,
        }
    }
}

/// The data of an answer: what goes out by file, in the order of the deferred records.
pub(crate) struct Slices {
    pub(crate) deferred: Vec<FileSlice>,
    /// So many more bytes may be copied.
    room: usize,
}

impl Slices {
    pub(crate) fn of(node: &Node) -> Slices {
        Slices { deferred: Vec::new(), room: node.memory.work.usual().bytes() / 2 }
    }

    pub(crate) fn records(&mut self, data: Option<ReadData>) -> Result<Records, ErrorCode> {
        let slice = match data {
            None => return Ok(Records::default()),
            Some(ReadData::Remote(bytes)) => return Ok(Records::Bytes(bytes)),
            Some(ReadData::Local(slice)) => slice,
        };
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
        self.deferred.push(FileSlice { bytes: None, ..slice });
        Ok(records)
    }
}

pub(super) fn partition_answer(number: i32, result: Found, slices: &mut Slices) -> Answer {
    match result {
        Found::Data(read) => match slices.records(read.data) {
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
    }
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
            responses.push(topic.response());
            responses.len() - 1
        });
        responses[place].partitions.push(answer);
    }
    responses
}
