//! ShareFetch (78), versions 1–2: applies acknowledgements, then acquires records for a member of a share group.
//!
//! Behaviour: records are acquired after the acknowledgements are stored, so that an idle member gets them first. The
//! request waits for `MinBytes`, for at most `MaxWaitMs`, or until the next request of its session or connection. The
//! response has the partitions that the request names, and those with records or an error. Acquired records are never
//! withheld for a quota; the client is throttled afterwards. With `MaxBytes` 0 it waits and gets no records, as on
//! Kafka.
//! Version notes: 2 adds the acquire mode (KIP-1206) and renewals (KIP-1222).
//! Authorization: Read on the group and on each topic.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use coordinators::share_partitions::{Attachment, Delivery, FetchLimits, Fetched, PartitionId, ShareSession};
use replica_manager::partition::{ReadData, Waiter};
use tokio::time::Instant;
use types::ErrorCode;
use wire::share_fetch_response::{AcquiredRecord, CurrentLeader, NodeEndpoint, Partition, Response};
use wire::{Records, ShareFetchRequest, ShareFetchResponse};

use super::access::{self, Failure, LeaderHints};
use super::acknowledgements::{self, Applied, Batches};
use crate::api::records::fetch::{LONGEST_WAIT, MAX_REMOTE_BYTES, Slices};
use crate::request::{Context, Outcome};

/// A fetch waits this long for the share coordinator even if its `MaxWaitMs` is shorter. A leader delivers records only
/// under a lease, which a write to the share coordinator renews. A client that polls without waiting could otherwise
/// always miss it.
const COORDINATOR_WAIT: Duration = Duration::from_millis(500);

/// The partitions of the response.
/// `Ok(None)` is one that the request names, and that has no records.
type Results = BTreeMap<PartitionId, Result<Option<Delivery>, ErrorCode>>;

/// A request that has taken effect in its session.
struct Fetch {
    session: Arc<ShareSession>,
    epoch: i32,
    limits: FetchLimits,
    min_bytes: u32,
    /// `MaxBytes` is positive. A quota can lower `limits.max_bytes` to 0, which still allows one batch.
    takes_records: bool,
    /// The partitions to read, rotated so that none starves.
    /// An attachment keeps the group's delivery state of its partition loaded.
    sources: Vec<(PartitionId, Arc<Attachment>)>,
}

pub(crate) async fn handle(context: Context, request: ShareFetchRequest) -> Outcome<ShareFetchResponse> {
    let node = &*context.node;
    // A later request on the connection raises this count, and so ends the waits below.
    let arrivals = context.session.arrivals();
    let deadline = tasks::now() + tasks::millis(request.max_wait_ms).min(LONGEST_WAIT);
    let (mut fetch, applied, mut results) = match begin(&context, request) {
        Ok(begun) => begun,
        Err(Failure(code, error_message)) => {
            if code == ErrorCode::ShareSessionLimitReached {
                // Clients retry at once, so the response is delayed to keep them from spinning.
                tasks::timeout_at(deadline, context.session.another_after(arrivals)).await;
            }
            return ShareFetchResponse { error_code: code.code(), error_message, ..Default::default() }.into();
        }
    };
    let quotas = context.quotas();
    let quota = quotas.as_ref().and_then(|quotas| quotas.fetch_bytes.as_ref());
    // The quota limits how much is acquired, because acquired records cannot be withheld afterwards.
    let max_bytes = quota.map_or(u32::MAX, |quota| node.quotas.fetch_room(quota)).min(fetch.limits.max_bytes);
    (fetch.limits.max_bytes, fetch.min_bytes) = (max_bytes, fetch.min_bytes.min(max_bytes));

    // This waits until the share coordinator has stored the acknowledgements.
    let failures = applied.failures(&context).await;
    // A client must learn of a moved partition at once. For a lasting error it would only repeat the request.
    let has_moved = results.values().any(|result| matches!(result, Err(ErrorCode::NotLeaderOrFollower)));
    let deadline = if has_moved || !failures.is_empty() { tasks::now() } else { deadline };
    if !fetch.sources.is_empty() {
        tokio::select! {
            biased;
            () = fetch.acquire_or_wait(&context, deadline, &mut results) => {}
            () = context.session.another_after(arrivals) => {}
        }
    }
    let bytes: f64 = results.values().flatten().flatten().map(|delivery| f64::from(delivery.data.length())).sum();
    // The bytes are charged to the quota, which returns the throttle time.
    let pause = quota.map(|quota| node.quotas.use_up(quota, bytes, node.clock.monotonic()));
    respond(&context, &fetch.session, results, failures).and_pause(pause.unwrap_or_default())
}

fn validate(request: &ShareFetchRequest, batches: &Batches<'_>) -> Result<(), Failure> {
    let limits = [request.max_wait_ms, request.min_bytes, request.max_bytes, request.max_records];
    let message = if request.share_session_epoch == 0 && batches.values().any(|batch| !batch.is_empty()) {
        "the request that opens a share session must not have acknowledgements"
    } else if request.is_renew_ack && limits != [0; 4] {
        "with IsRenewAck, MaxWaitMs, MinBytes, MaxBytes and MaxRecords must be 0"
    } else if !(0..=1).contains(&request.share_acquire_mode) {
        "ShareAcquireMode must be 0 (batch_optimized) or 1 (record_limit)"
    } else {
        return Ok(());
    };
    Err(Failure::new(ErrorCode::InvalidRequest, message))
}

/// Everything that happens before the first wait. It consumes the request, whose buffer a parked fetch must not hold.
/// Returns the fetch, the acknowledgements that are applied but not yet stored, and the results that are known so far.
fn begin(context: &Context, mut request: ShareFetchRequest) -> Result<(Fetch, Applied, Results), Failure> {
    // This also checks the permission for the group. The key is the group id and the member id.
    let key = access::member(context, request.group_id.take(), request.member_id.take())?;
    // The acknowledgements of each partition that the request names, by topic id and partition number.
    let mut batches = Batches::new();
    for topic in &request.topics {
        for partition in &topic.partitions {
            let listed = partition.acknowledgement_batches.iter();
            let listed =
                listed.map(|batch| (batch.first_offset, batch.last_offset, batch.acknowledge_types.as_slice()));
            batches.entry((topic.topic_id, partition.partition_index)).or_default().extend(listed);
        }
    }
    validate(&request, &batches)?;

    let broker = context.node.broker();
    let epoch = request.share_session_epoch;
    let full = || {
        let message = "the broker has reached group.share.max.share.sessions or vltava.share.memory.bytes";
        Failure::new(ErrorCode::ShareSessionLimitReached, message)
    };
    // Epoch 0 opens a session, which ends at the latest with this connection. `FINAL_EPOCH` (-1) closes one.
    let session = match epoch {
        0 => broker.share_partitions.open_session(&key, context.session.share_sessions()).ok_or_else(full)?,
        _ => broker.share_partitions.continue_session(&key, epoch)?,
    };

    let mut results: Results = batches.keys().map(|id| (*id, Ok(None))).collect();
    let applied = acknowledgements::apply(context, &session, batches, request.is_renew_ack);
    let forgotten = request.forgotten_topics_data.iter();
    let forgotten = forgotten.flat_map(|topic| topic.partitions.iter().map(|number| (topic.topic_id, *number)));
    // `ids` has all partitions of the session, also those of earlier requests. `None` means that there is no memory for
    // the new ones.
    let Some(mut ids) = session.update(results.keys().copied(), forgotten) else {
        session.end();
        return Err(full());
    };

    if epoch == ShareSession::FINAL_EPOCH {
        session.end();
    }
    // A request that closes the session or wants no records only acknowledges.
    if epoch == ShareSession::FINAL_EPOCH || request.max_records <= 0 {
        ids.clear();
    }
    // This counts the fetch in the metrics of each partition's topic.
    for id in ids.iter() {
        broker.share_partitions.count(id.0, |counts| &counts.fetches);
    }

    // The epoch grows with each request, so the partitions take turns at being read first.
    let rotation = epoch as usize % ids.len().max(1);
    let mut sources = Vec::new();
    ids.rotate_left(rotation);
    for id in ids {
        // `leader` fails unless the client may read the topic and this broker leads the partition.
        match access::leader(context, id).and_then(|partition| session.attachment(&partition)) {
            Ok(attachment) => sources.push((id, attachment)),
            Err(code) => drop(results.insert(id, Err(code))),
        }
    }

    // The response omits the partitions without records, so the client is counted as a reader of each topic here.
    for partitions in sources.chunk_by(|(one, _), (next, _)| one.0 == next.0) {
        let ((topic, _), _) = partitions[0];
        context.count_empty_fetch(topic);
    }

    // `at_least_one` lets the first batch exceed `max_bytes`. The leader's lease must end after `arrived`.
    let limits = FetchLimits {
        max_records: request.max_records.into(),
        batch_size: request.batch_size.into(),
        // Mode 1 is `record_limit`, in which `MaxRecords` is a strict limit.
        is_exact: request.share_acquire_mode == 1,
        max_bytes: request.max_bytes.min(broker.max_fetch_bytes).max(0) as u32,
        at_least_one: true,
        arrived: context.node.clock.monotonic(),
    };
    let min_bytes = request.min_bytes.max(0) as u32;
    Ok((Fetch { session, epoch, limits, min_bytes, takes_records: request.max_bytes > 0, sources }, applied, results))
}

/// What one pass over the partitions found, by increasing precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Pass {
    Nothing,
    /// A partition may have records in a moment, and wakes the fetch then.
    Pending,
    /// A partition has records or an error, so the response is due.
    Complete,
}

impl Fetch {
    /// Waits until records are acquired, a partition fails, the deadline passes, or the session has a later request.
    async fn acquire_or_wait(&self, context: &Context, deadline: Instant, results: &mut Results) {
        let waiter = Waiter::default();
        let delayed = &context.node.broker().share_partitions.metrics.parked;
        // A change of a partition's delivery state (`led`), of its log or of the session wakes the fetch.
        let lists = self
            .sources
            .iter()
            .flat_map(|(_, attachment)| [&attachment.led.waiters, attachment.led.partition.waiters()]);
        let _entered: Vec<_> = lists.chain([&self.session.waiters]).map(|list| list.enter(&waiter)).collect();
        let mut limits = self.limits;
        let mut now = tasks::now();
        // The guard counts the fetch in the metrics of delayed requests.
        let _parked = delayed.hold();
        let longer_deadline = deadline.max(now) + COORDINATOR_WAIT;
        let began = now;
        let mut is_counted = false;

        // `is_at` is false once the session has ended or has received its next request.
        while self.session.is_at(self.epoch) {
            is_counted = is_counted || self.count(context, now - began, now >= deadline);
            let is_due = self.takes_records && (now >= deadline || self.has_min_bytes());
            let pass = if is_due { self.acquire(limits, results) } else { Pass::Nothing };
            let until = match pass {
                Pass::Complete => return,
                Pass::Pending => longer_deadline,
                Pass::Nothing => deadline,
            };

            if now >= until {
                // The metric counts a fetch that has timed out.
                return delayed.expire();
            }
            tasks::timeout_at(until, waiter.changed()).await;
            // Skipping a long run of aborted batches wakes the fetch again and again, so it must yield to other tasks.
            tokio::task::coop::consume_budget().await;
            now = tasks::now();
            // A fetch gets records only if the lease ends after `arrived`. That time stays while a partition is
            // pending, so that the awaited renewal covers the fetch.
            if pass == Pass::Nothing {
                limits.arrived = context.node.clock.monotonic();
            }
        }
    }

    /// Enters the fetch in its group's histograms once a partition can deliver, or at its deadline.
    /// Returns true if it did. The histograms get the wait, and the percentage of the partitions that can deliver.
    fn count(&self, context: &Context, waited: Duration, is_due: bool) -> bool {
        let ready = self.sources.iter().filter(|(_, attachment)| attachment.led.can_deliver()).count();
        let is_counted = ready > 0 || is_due;
        if is_counted {
            let metrics = &context.node.broker().share_partitions.metrics;
            metrics.count_fetch(self.session.group(), 100 * ready / self.sources.len().max(1), waited);
        }
        is_counted
    }

    fn has_min_bytes(&self) -> bool {
        let available =
            self.sources.iter().map(|(_, attachment)| u64::from(attachment.led.available_bytes(self.min_bytes)));
        self.min_bytes <= 1 || available.sum::<u64>() >= self.min_bytes.into()
    }

    /// Acquires records from one partition after another. `limits` shrinks by what each delivers.
    fn acquire(&self, mut limits: FetchLimits, results: &mut Results) -> Pass {
        let mut pass = Pass::Nothing;
        for (id, attachment) in &self.sources {
            let result = match attachment.fetch(&self.session, &limits) {
                Ok(Fetched::Nothing) => continue,
                Ok(Fetched::Pending) => {
                    pass = pass.max(Pass::Pending);
                    continue;
                }
                Ok(Fetched::Records(delivery)) => {
                    limits.max_records -= delivery.acquired.iter().map(|range| range.end - range.first).sum::<i64>();
                    // Records from the object store have a lower limit for the whole response.
                    if matches!(delivery.data, ReadData::Remote(_)) {
                        limits.max_bytes = limits.max_bytes.min(MAX_REMOTE_BYTES as u32);
                    }
                    limits.max_bytes = limits.max_bytes.saturating_sub(delivery.data.length());
                    // Only the response's first batch may exceed `max_bytes`.
                    limits.at_least_one = false;
                    Ok(Some(delivery))
                }
                Err(code) => Err(code),
            };
            results.insert(*id, result);
            pass = Pass::Complete;
            if limits.max_records <= 0 {
                break;
            }
        }
        pass
    }
}

/// Builds the response from the fetch results and the failed acknowledgements, and counts the bytes in the metrics.
fn respond(
    context: &Context,
    session: &ShareSession,
    results: Results,
    mut failures: BTreeMap<PartitionId, Failure>,
) -> Outcome<ShareFetchResponse> {
    // `slices` collects the records that are sent from their files instead of being copied into the response.
    let mut slices = Slices::of(&context.node);
    let mut hints = LeaderHints::default();
    let broker = context.node.broker();
    let mut responses = Vec::<Response>::new();

    for (id, result) in results {
        let records = result.and_then(|delivery| {
            let (data, acquired) = delivery.map(|delivery| (delivery.data, delivery.acquired)).unzip();
            Ok((slices.records(data)?, acquired.unwrap_or_default()))
        });
        let code = records.as_ref().err().copied().unwrap_or(ErrorCode::None);
        let (records, acquired): (Records, Vec<_>) = records.unwrap_or_default();
        if !code.is_none() {
            broker.share_partitions.count(id.0, |counts| &counts.failed_fetches);
        } else if let Some(topic) = broker.partitions.topic_by_id(id.0) {
            topic.counts().bytes_out.add(records.len() as u64);
            // The first call counts the bytes for the client, and the second for the partition.
            context.count_fetched(&topic, records.len() as u64);
            // A share consumer always reads from the leader.
            let no_rack = "";
            context.count_served(&topic, [(id.1, records.len())].into_iter(), no_rack);
        }

        let Failure(acknowledge_code, acknowledge_error_message) = failures.remove(&id).unwrap_or(Failure::NONE);
        // The hint names the current leader if either error says that the partition has moved.
        let (leader_id, leader_epoch) = hints.of(context, id, &[code, acknowledge_code]);
        let acquired = acquired.into_iter().map(|range| AcquiredRecord {
            first_offset: range.first,
            last_offset: range.end - 1,
            delivery_count: range.delivery_count,
            ..Default::default()
        });
        let partition = Partition {
            partition_index: id.1,
            error_code: code.code(),
            acknowledge_error_code: acknowledge_code.code(),
            acknowledge_error_message,
            current_leader: CurrentLeader { leader_id, leader_epoch, ..Default::default() },
            records: Some(records),
            acquired_records: acquired.collect(),
            ..Default::default()
        };
        // The results are sorted by topic id, so a topic's partitions are adjacent.
        match responses.last_mut().filter(|topic| topic.topic_id == id.0) {
            Some(topic) => topic.partitions.push(partition),
            None => responses.push(Response { topic_id: id.0, partitions: vec![partition], ..Default::default() }),
        }
    }

    let endpoint = |(node_id, host, port, rack)| NodeEndpoint { node_id, host, port, rack, ..Default::default() };
    let response = ShareFetchResponse {
        acquisition_lock_timeout_ms: session.lock_ms(),
        responses,
        node_endpoints: hints.endpoints(context).map(endpoint).collect(),
        ..Default::default()
    };
    Outcome::RespondWith(response, slices.deferred)
}
