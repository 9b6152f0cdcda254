//! Step 5 of a consumer's Fetch: builds the response, and keeps the session for the next request.
//!
//! The *pass* has the results of the partitions that were read. The others are *idle*: the consumer has read them to
//! their end. A `SlotKey` is a topic's number in the session and a partition.

use replica_manager::fetch_sessions::{Access, ConsumerPartitions, Offsets, SlotKey};
use replica_manager::partition::Isolation;
use types::{ErrorCode, NO_NODE};
use wire::fetch_response::{Partition as PartitionResponse, Response as TopicResponse};
use wire::{FetchResponse, Records};

use super::quota::{Charged, Throttled};
use super::read::{Pass, offsets_of};
use super::session::ConsumerFetch;
use super::wait::{FinalRead, pause_after};
use crate::api::records::fetch::response::{PartitionResult, ResponseTopics, Slices};
use crate::api::records::leader_hints::{self, is_failure};
use crate::request::Outcome;

/// The first version of Fetch that knows KAFKA_STORAGE_ERROR.
const STORAGE_ERROR_SINCE: i16 = 6;

/// `charged` is the final read, which the client's quota has admitted, with its throttle time.
pub(super) fn respond(charged: Charged<'_>) -> Outcome<FetchResponse> {
    let FinalRead { fetch, mut consumer, pass } = charged.read;
    let mut slices = Slices::of(&fetch.context.node);

    // A consumer that lists many partitions for few records waits briefly before its next read.
    consumer.partitions.next_read = pause_after(fetch, &pass).map(|pause| tasks::now() + pause);
    record_metrics(fetch, &consumer.partitions, &pass);
    let responses = topic_responses(fetch, &mut consumer.partitions, pass, &mut slices);
    // Keeping the session takes its lock again.
    drop(consumer);

    let mut response = FetchResponse { session_id: keep_session(fetch), responses, ..FetchResponse::default() };
    // A partition whose leader has changed gets the new leader and its address (KIP-951).
    leader_hints::add_to_fetch(fetch.context, &mut response);
    if fetch.context.version() < STORAGE_ERROR_SINCE {
        replace_storage_errors(&mut response);
    }
    // The deferred slices are sent from their files. `and_pause` adds the throttle time.
    Outcome::RespondWith(response, slices.deferred).and_pause(charged.throttle_time)
}

/// An old consumer would take KAFKA_STORAGE_ERROR for an unknown and fatal error. As in Kafka, it gets one that makes
/// it refresh its metadata and retry.
#[cold]
fn replace_storage_errors(response: &mut FetchResponse) {
    for partition in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if partition.error_code == ErrorCode::KafkaStorageError.code() {
            partition.error_code = ErrorCode::NotLeaderOrFollower.code();
        }
    }
}

/// The response to a throttled fetch, which has no partitions.
/// This starts no session, and an existing one records nothing as sent.
pub(super) fn respond_empty(fetch: &ConsumerFetch<'_>, throttled: Throttled) -> Outcome<FetchResponse> {
    // The client still counts as a reader of its topics in the traffic statistics.
    for topic in fetch.consumer.lock().partitions.topics.values() {
        // `local` has this broker's replicas of the topic, if any, and `access` is the result of the topic's checks.
        if let (Some(local), Access::Allowed) = (topic.local.upgrade(), &topic.access) {
            fetch.context.count_empty_fetch(local.id());
        }
    }
    let response = FetchResponse { session_id: fetch.session_id, ..FetchResponse::default() };
    Outcome::Respond(response).and_pause(throttled.0)
}

/// Returns the session id. A consumer without a session keeps its partitions with the connection instead.
fn keep_session(fetch: &ConsumerFetch<'_>) -> i32 {
    let node = &*fetch.context.node;
    let sessions = &node.broker().fetch_sessions;

    let session_id =
        if fetch.wants_session { sessions.begin(&fetch.consumer, node.clock.monotonic()) } else { fetch.session_id };
    // Id 0 means no session, also if `begin` could not start one. The connection then keeps the partitions, within
    // the broker's limit on that memory.
    if session_id == 0 && sessions.admit_without_session(&fetch.consumer) {
        fetch.context.session.consumer().lock().without_session = Some(fetch.consumer.clone());
    }
    session_id
}

/// The topics of the response. A full response has every partition of the request. An incremental one has those that
/// changed. `slices` collects the records that are sent from their files, instead of being copied into the response.
fn topic_responses(
    fetch: &ConsumerFetch<'_>,
    partitions: &mut ConsumerPartitions,
    pass: Pass,
    slices: &mut Slices,
) -> Vec<TopicResponse> {
    // A full fetch has the request's partitions in `listed`. An incremental one has only those that were read.
    let read_keys: Vec<SlotKey>;
    let keys = match &fetch.listed {
        Some(listed) => listed,
        None => {
            read_keys = pass.results.iter().map(|(key, _)| *key).collect();
            &read_keys
        }
    };

    // The results are in the order of the keys, without the idle partitions.
    let mut results = pass.results.into_iter().peekable();
    let mut topics = ResponseTopics::default();
    for keys in keys.chunk_by(|one, next| one.0 == next.0) {
        let Some(topic) = partitions.topics.get(&keys[0].0) else { continue };
        // This adds the topic to the response if it is new, and returns its list of partitions.
        let responses = topics.partitions_of(&topic.reference);
        responses.reserve(keys.len());

        for &key in keys {
            let Some((_, result)) = results.next_if(|(next, _)| *next == key) else {
                // An idle partition repeats the offsets of its last response, which are still current.
                responses.extend(partitions.offsets(key).map(|offsets| idle_response(fetch, key.1, offsets)));
                continue;
            };
            // A partition with records moves behind the others in the session, so that none starves.
            let moves_to_end = fetch.is_incremental() && result.record_bytes() > 0;
            // `note_sent` remembers the offsets for the next fetch. It returns true for new offsets, records, an error
            // or a redirection to a preferred replica.
            let has_changed = partitions.note_sent(key, offsets_of(&result), moves_to_end);
            if has_changed || !fetch.is_incremental() {
                responses.push(result.into_response(key.1, slices));
            }
        }
    }
    topics.finish()
}

/// The response for an idle partition: its last offsets, and no records.
fn idle_response(fetch: &ConsumerFetch<'_>, partition_index: i32, offsets: Offsets) -> PartitionResponse {
    PartitionResponse {
        partition_index,
        high_watermark: offsets.high_watermark,
        last_stable_offset: offsets.last_stable_offset,
        log_start_offset: offsets.log_start_offset,
        aborted_transactions: (fetch.isolation == Isolation::Committed).then(Vec::new),
        preferred_read_replica: NO_NODE,
        records: Some(Records::default()),
        ..PartitionResponse::default()
    }
}

/// Counts the fetch in the metrics of its topics, and in the statistics of the client's traffic.
fn record_metrics(fetch: &ConsumerFetch<'_>, partitions: &ConsumerPartitions, pass: &Pass) {
    // All topics without a local replica share these counters.
    let unknown_topics = fetch.context.node.broker().partitions.elsewhere();
    // The fingerprint is a sum over the addresses of the topics. They are squared, so that different sets differ.
    let addresses = partitions.topics.values().map(|topic| topic.local.as_ptr().addr() as u64);
    let fingerprint = addresses.fold(0_u64, |sum, address| sum.wrapping_add(address.wrapping_mul(address)));
    // A topic without new records counts as read only once in each sample interval, and when the fingerprint changes.
    let is_first_fetch = fetch.context.is_first_fetch(fingerprint);

    for topic in partitions.topics.values() {
        let local = topic.local.upgrade();
        let counts = local.as_ref().map_or(unknown_topics, |local| local.counts());
        counts.fetch_requests.add(topic.partitions as u64);
        if is_first_fetch && let (Some(local), Access::Allowed) = (&local, &topic.access) {
            fetch.context.count_empty_fetch(local.id());
        }
    }

    for results in pass.results.chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let (topic_number, _) = results[0].0;
        let Some(topic) = partitions.topics.get(&topic_number) else { continue };
        let bytes: u64 = results.iter().map(|(_, result)| result.record_bytes() as u64).sum();
        // An error that only sends the client to fresh metadata is not a failure.
        let has_failed =
            |result: &PartitionResult| matches!(result, PartitionResult::Failed { code, .. } if is_failure(*code));
        let failures = results.iter().filter(|(_, result)| has_failed(result)).count();

        let local = topic.local.upgrade();
        let counts = local.as_ref().map_or(unknown_topics, |local| local.counts());
        counts.bytes_out.add(bytes);
        counts.failed_fetch.add(failures as u64);
        if let Some(local) = local.as_ref().filter(|_| bytes > 0) {
            // The first call counts the bytes for the client's traffic, and the second for each partition's load.
            fetch.context.count_fetched(local, bytes);
            let served = results.iter().map(|((_, number), result)| (*number, result.record_bytes()));
            fetch.context.count_served(local, served, &fetch.rack);
        }
    }
}
