//! Produce (0), versions 3–13: appends record batches.
//!
//! Behaviour: every partition of the request is answered, in the order of the request; `acks` 0 gets no answer, and a
//! failure then closes the connection, since nothing else could tell the client. All records are queued before the first wait,
//! so requests of one connection are written in their order, and those that arrive together in one write a partition. `acks` −1
//! waits until every in-sync replica has the records, and, where that is this node alone, until they are on its disk
//! (`vltava.durability`); `flush.messages` and `flush.ms` may ask for a sync whatever `acks` says.
//! Version notes: below 7 zstd is refused; 8+ errors per record; 10+ the present leader; 13 topics by id.
//! Authorization: Write on each topic; Write on the transactional id. Clients may not write to internal topics.
//! What is special about transactions is in `produce_transaction`, and the wait for the leader's lease in `produce_lease`.

use std::sync::Arc;
use std::time::Duration;

use batch::BatchError;
use object_storage::catalog_topic::{self, ADMIN_CLIENT_ID, CATALOG_TOPIC};
use observe::Seldom;
use replicas::partition::{AppendError, Partition, ProduceFrom, QueuedBatch, Topic, Unacknowledged};
use security::Operation;
use storage::{StorageError, VerificationGuard};
use types::{ErrorCode, NO_OFFSET, NO_TIMESTAMP};
use wire::produce_request::{PartitionData, TopicData};
use wire::produce_response::{CurrentLeader, PartitionResponse, RecordError, Response};
use wire::{ProduceRequest, ProduceResponse, Records};

use super::produce_transaction::{self, Verified};
use super::{leader_hints, produce_lease};
use crate::request::rejected_batches::{SentBatch, Sequence};
use crate::request::{Context, Outcome};

/// zstd came with this version.
const ZSTD_SINCE: i16 = 7;

/// So many refused records are named in one answer: a hundred packed bytes can hold a thousand of them.
const MAX_RECORD_ERRORS: usize = 1000;

/// Room for so many batches of a topic is made at once, before they have shown to be any.
const USUAL_PARTITIONS: usize = 256;

/// Records that are queued, and the place of their answer.
struct Placed {
    topic: usize,
    partition: usize,
    on: Arc<Partition>,
    batch: QueuedBatch,
    bytes: usize,
    sequence: Option<Sequence>,
}

/// A partition whose records are not safe enough yet for the request to be answered.
#[derive(Clone)]
pub(super) struct Waiting {
    topic: usize,
    partition: usize,
    pub(super) on: Arc<Partition>,
    pub(super) records: Unacknowledged,
    sequence: Option<Sequence>,
}

pub(crate) async fn handle(mut context: Context, request: ProduceRequest) -> Outcome<ProduceResponse> {
    // While this waits before it appends, no later request of the connection starts.
    let session = context.session.clone();
    let mut postponed = None;
    if context.node.broker().handing_over.get() {
        postponed = Some(session.postpone());
        Box::pin(context.node.broker().handing_over.wait_for(|is_on| !is_on)).await;
    }
    let from = ProduceFrom {
        acks: request.acks,
        allows_zstd: context.version() >= ZSTD_SINCE,
        now_ms: context.node.clock.now_ms(),
    };
    let (acks, timeout_ms) = (request.acks, request.timeout_ms);
    let mut doors: Vec<Door> = request.topic_data.iter().map(|topic| door(&context, topic, acks)).collect();
    let mut verified = Verified::default();
    if produce_transaction::is_transactional(&request) {
        // Waits are boxed: their state would be allocated and copied for every request that has none.
        match Box::pin(produce_transaction::verify(&context, &request, &doors, || postponed = Some(session.postpone())))
            .await
        {
            Ok(found) => verified = found,
            Err(code) => doors.iter_mut().for_each(|door| *door = Err(code)),
        }
    }
    let mut queue = Queue::of(&context, request, doors, &verified, &from);
    if let Some(_postponed) = postponed {
        // The connection has settled its other requests long ago, so this one writes what it has queued.
        queue.placed.iter().for_each(|placed| placed.on.write_queued(context.session.readers()));
    } else if !queue.placed.is_empty() {
        context.session.has_queued_on(queue.placed.iter().map(|placed| &placed.on));
        context.session.settled().await;
    }
    // Readers were woken on this thread and run as soon as it is free: all that is left to do here would only keep them waiting.
    context.session.readers().over().await;
    let waiting = queue.take_results(&context, &from);
    let Queue { mut responses, mut leased, failed, timeout, .. } = queue;
    if acks == 0 {
        return if failed { Outcome::Close } else { Outcome::Nothing };
    }
    let fail_now = |it: &Waiting, code| fail(&context, &mut responses, it, code, timeout);
    if !waiting.is_empty()
        || !leased.is_empty() && produce_lease::check(&context, &mut leased, fail_now, |_| None).is_some()
    {
        // The records are written: two names must not keep their buffer while the disk takes its time.
        context.detach();
        responses.iter_mut().for_each(|topic| topic.name = topic.name.detached());
        let fail = |it: &Waiting, code| fail(&context, &mut responses, it, code, timeout);
        Box::pin(wait_until_safe(&context, waiting, leased, timeout_ms, fail)).await;
    }
    let mut response = ProduceResponse { responses, ..ProduceResponse::default() };
    leader_hints::add_to_produce(&context, &mut response);
    Outcome::Respond(response)
}

/// A request whose records are queued or refused.
struct Queue {
    topics: Vec<Door>,
    /// One answer for each partition; those of `placed` are filled in later.
    responses: Vec<Response>,
    placed: Vec<Placed>,
    /// The partitions whose acknowledgement needs the leader's lease.
    leased: Vec<Waiting>,
    /// The request's timeout.
    timeout: Duration,
    failed: bool,
    /// How many refused records the answers name.
    record_errors: usize,
    /// Bytes of the batches that were packed anew.
    repacked_bytes: usize,
}

impl Queue {
    fn of(
        context: &Context,
        request: ProduceRequest,
        doors: Vec<Door>,
        verified: &Verified,
        from: &ProduceFrom,
    ) -> Queue {
        let count = request.topic_data.len();
        let (topics, responses) = (Vec::with_capacity(count), Vec::with_capacity(count));
        let mut queue = Queue {
            topics,
            responses,
            placed: Vec::new(),
            leased: Vec::new(),
            timeout: tasks::millis(request.timeout_ms),
            failed: false,
            record_errors: 0,
            repacked_bytes: 0,
        };
        let rejected = context.session.rejected_batches();
        for (topic_index, (topic, door)) in request.topic_data.into_iter().zip(doors).enumerate() {
            let mut answers = Vec::with_capacity(topic.partition_data.len());
            queue.placed.reserve(topic.partition_data.len().min(USUAL_PARTITIONS));
            let counts = door.as_ref().map_or(context.node.broker().partitions.elsewhere(), |topic| topic.counts());
            counts.produce_requests.add(topic.partition_data.len() as u64);
            for data in topic.partition_data {
                let guard = verified.guard((topic_index, answers.len()));
                let on = door.as_ref().ok().and_then(|topic| topic.partition(data.index));
                let (number, sequence) = (data.index, sequence_of(&data));
                let sent = || sequence.map(|it| it.in_partition(&topic.name, topic.topic_id, number));
                if (guard.is_err() || !rejected.is_empty())
                    && let (Some(on), Some(batch)) = (&on, sent())
                {
                    keep_order(context, on, batch, guard.is_err());
                }
                let answer = match (&door, guard, on) {
                    (Err(code), ..) => Some(refused(data.index, *code)),
                    (Ok(_), Err(code), _) => Some(refused(data.index, code)),
                    (Ok(topic), _, None) => {
                        Some(refused(data.index, context.node.why_missing(topic.name(), data.index)))
                    }
                    (Ok(topic), Ok(guard), Some(on)) => {
                        queue.place(context, topic, on, answers.len(), data, from, guard)
                    }
                };
                match answer {
                    Some(mut rejection) => {
                        if let Some(batch) = sent() {
                            let on = door.as_ref().ok().and_then(|topic| topic.partition(number));
                            note_failure(context, on.as_deref(), batch, &mut rejection, queue.timeout);
                        }
                        counts.failed_produce.add(1);
                        queue.failed = true;
                        answers.push(rejection);
                    }
                    None => {
                        if !rejected.is_empty() {
                            sent().into_iter().for_each(|batch| rejected.accepted(batch));
                        }
                        answers.push(PartitionResponse::default());
                    }
                }
            }
            queue.topics.push(door);
            queue.responses.push(Response {
                name: topic.name,
                topic_id: topic.topic_id,
                partition_responses: answers,
                ..Response::default()
            });
        }
        queue
    }

    /// Queues the records of one partition; or the answer that refuses them.
    fn place(
        &mut self,
        context: &Context,
        topic: &Topic,
        on: Arc<Partition>,
        partition: usize,
        data: PartitionData,
        from: &ProduceFrom,
        guard: Option<VerificationGuard>,
    ) -> Option<PartitionResponse> {
        let records = match data.records {
            Some(Records::Bytes(records)) => records,
            _ => bytes::Bytes::new(),
        };
        let work = &context.node.memory.work;
        match on.queue(&records, from, work, guard) {
            Ok(batch) => {
                // A hundred packed bytes for each partition may have become a hundred thousand.
                self.repacked_bytes += batch.own_bytes();
                if self.repacked_bytes > work.usual().bytes() / 4 {
                    on.write_queued(context.session.readers());
                }
                if let Some(conversion) = batch.conversion() {
                    context.node.metrics.conversions.record(conversion);
                }
                let topic = self.responses.len();
                let sequence = Sequence::of(&records);
                self.placed.push(Placed { topic, partition, on, batch, bytes: records.len(), sequence });
                None
            }
            Err(error) => {
                crate::request::limits::note_batch(&context.node, topic.name(), &error);
                if error.code() == ErrorCode::MessageTooLarge {
                    topic.counts().bytes_rejected.add(records.len() as u64);
                }
                if let AppendError::Batch(error) = &error {
                    context.node.metrics.refusals.count(error);
                }
                let record_errors = record_errors(&error, MAX_RECORD_ERRORS - self.record_errors);
                self.record_errors += record_errors.len();
                Some(PartitionResponse { record_errors, ..failure(context, data.index, &on, &error) })
            }
        }
    }

    /// The queued records are written, or not: answers, counts, and what must still be waited for.
    fn take_results(&mut self, context: &Context, from: &ProduceFrom) -> Vec<Waiting> {
        let mut waiting = Vec::new();
        let mut counts = vec![(0, 0, 0); self.topics.len()];
        for Placed { topic, partition, on, batch, bytes, sequence } in std::mem::take(&mut self.placed) {
            let number = on.number();
            let Response { name, topic_id, partition_responses, .. } = &mut self.responses[topic];
            let answer = &mut partition_responses[partition];
            match batch.written() {
                Ok(appended) => {
                    counts[topic].0 += appended.records as u64;
                    counts[topic].1 += bytes as u64;
                    counts[topic].2 += if appended.repacked { appended.records as u64 } else { 0 };
                    answer.index = number;
                    answer.base_offset = appended.base_offset;
                    answer.log_append_time_ms = appended.log_append_time_ms;
                    answer.log_start_offset = appended.log_start_offset;
                    let needs_isr = from.acks == -1;
                    let needs_disk = on.awaits_disk(needs_isr, from.now_ms);
                    if from.acks == 0 {
                        continue;
                    }
                    let records =
                        Unacknowledged { term: appended.term, end: appended.end_offset, needs_isr, needs_disk };
                    let written = Waiting { topic, partition, on, records, sequence };
                    match (needs_isr || needs_disk, written.on.needs_ack_lease(records)) {
                        (true, true) => {
                            self.leased.push(written.clone());
                            waiting.push(written);
                        }
                        (true, false) => waiting.push(written),
                        (false, true) => self.leased.push(written),
                        (false, false) => {}
                    }
                }
                Err(error) => {
                    *answer = failure(context, number, &on, &error);
                    if let Some(batch) = sequence.map(|it| it.in_partition(name, *topic_id, number)) {
                        note_failure(context, Some(&on), batch, answer, self.timeout);
                    }
                    self.failed = true;
                    if let Ok(topic) = &self.topics[topic] {
                        topic.counts().failed_produce.add(1);
                    }
                }
            }
        }
        for (topic, (records, bytes, repacked)) in self.topics.iter().zip(counts) {
            if let (Ok(topic), 1..) = (topic, bytes) {
                topic.counts().messages_in.add(records);
                topic.counts().bytes_in.add(bytes);
                context.count_produced(topic, bytes, records);
                if repacked > 0 {
                    topic.counts().conversions.add(repacked);
                }
            }
        }
        waiting
    }
}

/// A log accepts any sequence number from a producer that it does not know. So if this broker rejects a producer's first
/// batch, for example because its metadata is behind, the log must learn of that before the second batch arrives.
fn keep_order(context: &Context, partition: &Partition, batch: SentBatch, is_unverified: bool) {
    let (log, Sequence { producer_id, base, .. }) = (partition.log(), batch.sequence);
    if let Some(earlier) = context.session.rejected_batches().predecessor(batch, context.node.clock.monotonic())
        && !log.may_overtake(producer_id, base)
    {
        log.note_rejected_batch(producer_id, earlier);
    }
    if is_unverified {
        log.note_rejected_batch(producer_id, base);
    }
}

fn sequence_of(data: &PartitionData) -> Option<Sequence> {
    let Some(Records::Bytes(records)) = &data.records else { return None };
    Sequence::of(records)
}

/// Remembers the retriable error of an idempotent batch, and repeats it for the batches that it has put out of order.
fn note_failure(
    context: &Context,
    partition: Option<&Partition>,
    batch: SentBatch,
    response: &mut PartitionResponse,
    timeout: Duration,
) {
    let (rejected, now) = (context.session.rejected_batches(), context.node.clock.monotonic());
    match ErrorCode::from_code(response.error_code) {
        ErrorCode::OutOfOrderSequenceNumber => {
            let Sequence { producer_id, base, .. } = batch.sequence;
            let log_has_rejected = partition.is_some_and(|it| it.log().may_overtake(producer_id, base));
            if let Some(code) = rejected.explain(batch, log_has_rejected, now) {
                response.error_code = code.code();
                response.error_message = Some("an earlier batch of this producer must be retried first".into());
            }
        }
        code if code.is_retriable() => rejected.note(batch, code, now, timeout),
        _ => {}
    }
}

pub(super) type Door = Result<Arc<Topic>, ErrorCode>;

/// What holds for every partition of a topic.
fn door(context: &Context, topic: &TopicData, acks: i16) -> Door {
    let by_id = context.version() >= 13;
    let partitions = &context.node.broker().partitions;
    let found = if by_id { partitions.topic_by_id(topic.topic_id) } else { partitions.topic(&topic.name) };
    let name = found.as_ref().map_or(topic.name.as_str(), |found| found.name());
    if !context.allows_partitions(Operation::Write, name, topic.partition_data.len()) {
        return Err(if by_id && found.is_none() {
            ErrorCode::UnknownTopicId
        } else {
            ErrorCode::TopicAuthorizationFailed
        });
    }
    if types::is_internal(name) && context.client_id() != ADMIN_CLIENT_ID
        || name == CATALOG_TOPIC && !catalog_topic::may_produce(context.client_id())
    {
        return Err(ErrorCode::InvalidTopicException);
    }
    // The cluster rehearses a restore.
    if partitions.store().is_read_only.load(std::sync::atomic::Ordering::Relaxed) && name != CATALOG_TOPIC {
        return Err(ErrorCode::PolicyViolation);
    }
    let topic = found.ok_or(if by_id { ErrorCode::UnknownTopicId } else { ErrorCode::UnknownTopicOrPartition })?;
    if matches!(acks, -1..=1) { Ok(topic) } else { Err(ErrorCode::InvalidRequiredAcks) }
}

fn refused(number: i32, code: ErrorCode) -> PartitionResponse {
    PartitionResponse {
        index: number,
        error_code: code.code(),
        base_offset: NO_OFFSET,
        log_append_time_ms: NO_TIMESTAMP,
        log_start_offset: NO_OFFSET,
        ..PartitionResponse::default()
    }
}

fn failure(context: &Context, number: i32, partition: &Partition, error: &AppendError) -> PartitionResponse {
    let code = error.code();
    if let AppendError::Storage(full @ StorageError::DiskFull { .. }) = error {
        context.node.warn_of_full_disk(full);
    }
    // Most clients show no more than the code, which speaks of the size that was sent.
    if let AppendError::Batch(BatchError::UnpacksTooLarge { limit }) = *error {
        static LINE: Seldom = Seldom::new();
        LINE.say(context.node.clock.monotonic(), |left_out| {
            tracing::info!(%partition, limit, left_out, "rejected a batch that is too large when decompressed; the limit is at most 1/64 of vltava.memory.bytes");
        });
    }
    PartitionResponse {
        error_message: Some(error.to_string().into()),
        current_leader: current_leader(context, code, partition),
        ..refused(number, code)
    }
}

fn current_leader(context: &Context, code: ErrorCode, partition: &Partition) -> CurrentLeader {
    if code != ErrorCode::NotLeaderOrFollower || context.version() < 10 {
        return CurrentLeader::default();
    }
    let (leader_id, leader_epoch) = partition.current_leader();
    CurrentLeader { leader_id, leader_epoch, ..CurrentLeader::default() }
}

fn record_errors(error: &AppendError, most: usize) -> Vec<RecordError> {
    let told = error.record_errors().iter().take(most).map(|record| RecordError {
        batch_index: record.batch_index,
        batch_index_error_message: Some(record.message.as_str().into()),
        ..RecordError::default()
    });
    told.collect()
}

async fn wait_until_safe(
    context: &Context,
    waiting: Vec<Waiting>,
    mut leased: Vec<Waiting>,
    timeout_ms: i32,
    mut fail: impl FnMut(&Waiting, ErrorCode),
) {
    let deadline = context.node.deadline_in(timeout_ms);
    let delayed = &context.node.metrics.produces;
    let _held = delayed.hold();
    // All syncs run beside each other; only then each is waited for.
    Partition::begin_syncs(waiting.iter().filter(|it| it.records.needs_disk).map(|it| (&it.on, it.records.end)));
    for it in waiting {
        let (on, records) = (&it.on, it.records);
        if records.needs_isr {
            // The usual wait uses the connection's timer.
            tokio::select! {
                biased;
                () = on.decided(records.term, records.end) => {}
                () = context.session.alarm().at(deadline) => {}
            }
        }
        let code = on.acknowledged(records, deadline).await;
        if code == ErrorCode::RequestTimedOut {
            delayed.expire();
        }
        if !code.is_none() {
            fail(&it, code);
        }
    }
    if !leased.is_empty() && produce_lease::check(context, &mut leased, &mut fail, |_| None).is_some() {
        Box::pin(produce_lease::wait(context, leased, timeout_ms, fail)).await;
    }
}

/// Replaces the response for records that were appended, unless it is an error already.
fn fail(context: &Context, responses: &mut [Response], waiting: &Waiting, code: ErrorCode, timeout: Duration) {
    let Response { name, topic_id, partition_responses, .. } = &mut responses[waiting.topic];
    let answer = &mut partition_responses[waiting.partition];
    if answer.error_code != 0 {
        return;
    }
    let number = answer.index;
    *answer = PartitionResponse { current_leader: current_leader(context, code, &waiting.on), ..refused(number, code) };
    // A truncation can still remove the batch, and this broker can lead again before the next one arrives.
    if let Some(batch) = waiting.sequence.map(|it| it.in_partition(name, *topic_id, number)) {
        note_failure(context, Some(&waiting.on), batch, answer, timeout);
    }
}
