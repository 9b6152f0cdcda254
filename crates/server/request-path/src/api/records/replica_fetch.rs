//! Fetch (1) from a follower: the fetch offsets acknowledge records, and the response carries records up to the log end.
//!
//! Behaviour: the fetch is parked until an append, an error, `max_wait_ms`, or another request on its connection. A
//! Vltava follower sends such a request when it has new partitions to fetch. An Apache Kafka follower cannot, so its
//! fetch ends soon after any change of the metadata. If the follower's metadata is ahead of this broker's, the
//! response waits briefly for the metadata, because Apache Kafka's followers back off for a second after an error. No
//! client quota applies. The leader throttle delays the records of throttled replicas for followers outside the ISR.
//! For a diskless partition, a follower that offers to download gets references to WAL objects instead of records.
//! Authorization: ClusterAction on the cluster, checked by `fetch.rs`.

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use metadata::ClusterImage;
use replicas::fetch_sessions::{ReplicaSession, Slot, TopicRef, Wanted, has_long_name};
use replicas::partition::{ChangedSlots, Partition, ReadError};
use replicas::partition::{Diskless, gaps};
use replicas::peers::SOFTWARE_NAME;
use replicas::quotas::Throttle;
use replication::FollowerFetch;
use types::{ErrorCode, NodeId};
use wire::tags::{LOG_START_TAG, PURGED_OFFSET_TAG, REFERRAL_TAG};
use wire::{FetchRequest, FetchResponse};

use super::fetch::{self, Found, Slices};
use super::leader_hints;
use crate::request::{Context, Outcome};

/// How long a response waits for metadata that the follower already has.
const METADATA_TIMEOUT: Duration = Duration::from_millis(100);
/// If consumers may read from followers, a new high watermark waits this long for records to travel with.
const HIGH_WATERMARK_DELAY: Duration = Duration::from_millis(2);

pub(super) async fn handle(context: Context, request: FetchRequest) -> Outcome<FetchResponse> {
    let node = &*context.node;
    let (mut session, withdrawn) = match open_session(&context, &request) {
        Ok(opened) => opened,
        Err(code) => return fetch::top_error(code).into(),
    };
    let (follower, broker_epoch) =
        (request.replica_id.max(request.replica_state.replica_id), request.replica_state.replica_epoch);
    context.session.peer().serves_follower(follower);
    let may_join = |image: &ClusterImage| {
        image.broker(follower).is_some_and(|it| it.is_active() && [-1, it.epoch].contains(&broker_epoch))
    };
    let is_eligible = may_join(&node.cluster.image());
    let fetch = FollowerFetch {
        node: follower,
        broker_epoch,
        connection: context.session.id(),
        is_eligible,
        offset: 0,
        log_start: 0,
    };
    let max_bytes = request.max_bytes.min(node.broker().max_fetch_bytes).max(0) as u32;
    let min_bytes = request.min_bytes.max(0) as usize;
    let (max_wait, is_full) = (tasks::millis(request.max_wait_ms).min(fetch::LONGEST_WAIT), request.session_epoch <= 0);
    session.download_bytes = download_offer(node, follower, &request);
    // A follower that starts later is replaced through its directory assignment. Without those it could never rejoin.
    session.matches_log_starts |= request.unknown_tags.as_slice().iter().any(|(tag, _)| *tag == LOG_START_TAG)
        && node.cluster.image().metadata_version().has_directories();
    drop(request);

    let (arrivals, began) = (context.session.arrivals(), tasks::now());
    let changed = session.changed.clone();
    changed.note_fetch(follower, max_wait, node.clock.monotonic());
    let (mut parked, mut respond_by) = (None, began + max_wait);
    let can_interrupt = context.session.software() == Some(SOFTWARE_NAME);
    // An Apache Kafka follower also forgets partitions that it throttles, even in the ISR.
    if can_interrupt && !withdrawn.is_empty() {
        node.broker().isr.follower_withdrew(follower, withdrawn);
    }
    let results = loop {
        let published = node.cluster.published_offset();
        let pass = read_active(node, &mut session, &fetch, max_bytes);
        let is_ready = pass.is_urgent || pass.bytes >= min_bytes;
        if pass.has_new_high_watermark && node.broker().selects_by_rack {
            respond_by = respond_by.min(tasks::now() + HIGH_WATERMARK_DELAY);
        }
        let deadline = if pass.lacks_metadata { respond_by.min(began + METADATA_TIMEOUT) } else { respond_by };
        if is_ready || context.session.arrivals() > arrivals {
            break pass.results;
        }
        parked.get_or_insert_with(|| node.metrics.replication.parked_fetches.hold());
        tokio::select! {
            biased;
            () = context.session.alarm().at(deadline) => {
                node.metrics.replication.parked_fetches.expire();
                break read_active(node, &mut session, &fetch, max_bytes).results;
            }
            () = changed.marked() => {}
            () = tasks::sleep(pass.throttled_for.unwrap_or_default()), if pass.throttled_for.is_some() => {}
            () = context.session.another_after(arrivals) => {}
            () = node.cluster.reached(published + 1), if pass.lacks_metadata || !can_interrupt => {
                if !can_interrupt {
                    respond_by = respond_by.min(tasks::now() + METADATA_TIMEOUT);
                }
            }
            // The follower has been unfenced, and its next fetch can bring it into the ISRs.
            () = node.cluster.wait_for(may_join), if !is_eligible => break pass.results,
        }
    };
    let outcome = respond(&context, &mut session, follower, results, is_full);
    if session.id != 0 {
        context.session.peer().keep_replica_session(session);
    }
    outcome
}

/// The connection's session with the request's changes applied, or a new one, and the partitions that left it.
fn open_session(context: &Context, request: &FetchRequest) -> Result<(ReplicaSession, Vec<Arc<Partition>>), ErrorCode> {
    let mut session = match (context.session.peer().take_replica_session(), request.session_epoch) {
        (_, -1) => ReplicaSession::default(),
        (_, 0) => ReplicaSession::with_id((context.node.random.next_u64() as i32 & i32::MAX).max(1)),
        (Some(session), epoch) if session.id == request.session_id && session.next_epoch == epoch => session,
        (Some(session), _) if session.id == request.session_id => return Err(ErrorCode::InvalidFetchSessionEpoch),
        _ => return Err(ErrorCode::FetchSessionIdNotFound),
    };
    session.next_epoch = request.session_epoch.checked_add(1).unwrap_or(1);
    let forgotten = request.forgotten_topics_data.iter().flat_map(|topic| {
        let name = TopicRef::of(context.version(), topic.topic_id, &topic.topic);
        topic.partitions.iter().map(move |&number| (name.clone(), number))
    });
    let named = request.topics.iter().flat_map(|topic| {
        let name = TopicRef::of(context.version(), topic.topic_id, &topic.topic);
        topic.partitions.iter().map(move |it| ((name.clone(), it.partition), Wanted::of(it)))
    });
    if has_long_name(request) {
        return Err(ErrorCode::InvalidRequest);
    }
    let withdrawn = session.update(named, forgotten);
    if fetch::are_too_many(context, session.len()) { Err(ErrorCode::InvalidRequest) } else { Ok((session, withdrawn)) }
}

/// The bytes that the follower can download. Within a rack, sending the records is cheaper.
fn download_offer(node: &Node, follower: NodeId, request: &FetchRequest) -> Option<u32> {
    let (_, bytes) = request.unknown_tags.as_slice().iter().find(|(tag, _)| *tag == REFERRAL_TAG)?;
    let image = node.cluster.image();
    let [own, other] = [node.id, follower].map(|id| image.broker(id).and_then(|it| it.rack.as_ref()));
    bytes.first_chunk().copied().map(u32::from_be_bytes).filter(|_| own.is_none() || own != other)
}

/// One read of all active slots.
#[derive(Default)]
struct Pass {
    /// In the order of the active slots.
    results: Vec<Found>,
    bytes: usize,
    /// The follower must hear of something now.
    is_urgent: bool,
    /// A partition failed because this broker's metadata may be behind the follower's.
    lacks_metadata: bool,
    /// The follower has records that it does not know to be committed.
    has_new_high_watermark: bool,
    /// The bytes that the leader throttle has let pass.
    throttled_bytes: usize,
    /// The leader throttle holds records back, and can be checked again after this time.
    throttled_for: Option<Duration>,
}

impl Pass {
    /// May the next throttled partition be read?
    fn has_allowance(&mut self, throttle: &Throttle, now: Duration) -> bool {
        let allowance = throttle.allowance(now);
        self.throttled_for = allowance.err().or(self.throttled_for);
        allowance.is_ok_and(|bytes| self.throttled_bytes < bytes)
    }
}

/// Does the leader throttle apply to this follower of a partition?
fn is_throttled(partition: &Partition, follower: NodeId) -> bool {
    partition.is_throttled_as_leader() && partition.as_leader(|leader| leader.awaits(follower)) == Some(false)
}

fn read_active(node: &Node, session: &mut ReplicaSession, fetch: &FollowerFetch, max_bytes: u32) -> Pass {
    let mut download = session.download_bytes;
    let matches_log_starts = session.matches_log_starts;
    let _whole_objects = download.map(|_| node.broker().partitions.store().uploads.releasing.read());
    session.take_changes();
    let (mut pass, changed) = (Pass::default(), session.changed.clone());
    session.each_active(|slot| {
        let room = max_bytes.saturating_sub(pass.bytes as u32).min(slot.wanted.max_bytes.max(0) as u32);
        let read = check(node, slot, &changed, fetch, matches_log_starts).and_then(|_| {
            let partition = &slot.subscription.as_ref().ok_or(ErrorCode::NotLeaderOrFollower)?.partition;
            let is_throttled = is_throttled(partition, fetch.node);
            let (epoch, offset) = (slot.wanted.current_leader_epoch, slot.wanted.fetch_offset);
            let download = download.as_mut().filter(|_| !is_throttled && partition.purged_above(offset).is_none());
            let sends_records;
            (slot.referral, sends_records) = Diskless::of(partition).refer(offset, download).unzip();
            pass.is_urgent |= has_references(slot);
            let may_read = sends_records != Some(false)
                && (!is_throttled || pass.has_allowance(&node.broker().throttles.leader, node.clock.monotonic()));
            let (room, at_least_one) = if may_read { (room, pass.bytes == 0) } else { (0, false) };
            let read = partition.read_for_follower(epoch, offset, room, at_least_one)?;
            pass.throttled_bytes += read.data.as_ref().filter(|_| is_throttled).map_or(0, |it| it.length() as usize);
            Ok(read)
        });
        let found = Found::of(read, slot.subscription.as_ref().map(|it| &*it.partition));
        match &found {
            Found::Data(read) => {
                pass.is_urgent |= read.is_cut || read.log_start_offset > slot.sent.1.max(slot.wanted.log_start_offset);
                pass.has_new_high_watermark |= read.high_watermark.min(slot.wanted.fetch_offset) > slot.sent.0;
            }
            Found::Failed(code, _) => {
                use ErrorCode::{NotLeaderOrFollower, UnknownLeaderEpoch, UnknownTopicId, UnknownTopicOrPartition};
                let is_unknown = slot.subscription.is_none()
                    && matches!(code, UnknownTopicId | UnknownTopicOrPartition | NotLeaderOrFollower);
                let may_pass = is_unknown || *code == UnknownLeaderEpoch;
                (pass.lacks_metadata, pass.is_urgent) = (pass.lacks_metadata || may_pass, pass.is_urgent || !may_pass);
                // The replica may be removed and created again, so the next pass looks it up again.
                (slot.subscription, slot.checked) = (None, None);
            }
            Found::Diverging(..) => pass.is_urgent = true,
        }
        pass.bytes += found.length();
        pass.results.push(found);
    });
    pass
}

fn has_references(slot: &Slot) -> bool {
    slot.referral.as_ref().is_some_and(|it| !it.references.is_empty())
}

/// Finds the slot's partition and passes the follower's position to it, once for each request.
fn check(
    node: &Node,
    slot: &mut Slot,
    changed: &Arc<ChangedSlots>,
    fetch: &FollowerFetch,
    matches_log_starts: bool,
) -> Result<bool, ReadError> {
    if let Some(checked) = slot.checked {
        return checked;
    }
    let subscription = match slot.subscription.take() {
        Some(subscription) => subscription,
        None => {
            let (partitions, (topic, number)) = (&node.broker().partitions, &slot.key);
            let topic = match topic {
                TopicRef::Id(id) => partitions.topic_by_id(*id).ok_or(ErrorCode::UnknownTopicId)?,
                TopicRef::Name(name) => partitions.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
            };
            let partition = topic.partition(*number).ok_or_else(|| node.why_unreadable(topic.name(), *number))?;
            partition.subscribe(changed, slot.number, node.broker().selects_by_rack)
        }
    };
    let wanted = &slot.wanted;
    let partition = &slot.subscription.insert(subscription).partition;
    // The controller would reject it, and meanwhile the high watermark would wait for it.
    let is_unwanted =
        node.fitness.is_stopped(fetch.node) && partition.replicas().is_some_and(|it| it.in_sync >= it.required);
    // With another start, the follower lacks records or still has deleted ones.
    let is_different = matches_log_starts && wanted.log_start_offset != partition.log_start();
    let is_eligible = fetch.is_eligible && !is_unwanted && !is_different;
    let fetch =
        FollowerFetch { offset: wanted.fetch_offset, log_start: wanted.log_start_offset, is_eligible, ..*fetch };
    *slot.checked.insert(partition.follower_fetched(&fetch, wanted.current_leader_epoch, wanted.last_fetched_epoch))
}

fn respond(
    context: &Context,
    session: &mut ReplicaSession,
    follower: NodeId,
    results: Vec<Found>,
    is_full: bool,
) -> Outcome<FetchResponse> {
    let node = &*context.node;
    let (mut slices, mut results, mut partitions) = (Slices::of(node), results.into_iter(), Vec::new());
    let mut sent_records = Vec::new();
    session.each_active(|slot| {
        let Some(found) = results.next() else { return };
        let mut is_news = true;
        let mut has_new_start = false;
        if let Found::Data(read) = &found {
            let marks = (read.high_watermark, read.log_start_offset);
            let has_records = read.data.is_some() || has_references(slot);
            has_new_start = slot.sent.1 != read.log_start_offset;
            is_news = std::mem::replace(&mut slot.sent, marks) != marks || has_records || is_full;
            let has_all =
                slot.subscription.as_ref().is_some_and(|it| it.partition.log_end() == slot.wanted.fetch_offset);
            if has_records {
                sent_records.push(slot.number);
                slot.is_active = false;
            } else if has_all && read.high_watermark == slot.wanted.fetch_offset && slot.checked == Some(Ok(true)) {
                slot.is_active = false;
            }
        }
        if let Some(subscription) = slot.subscription.as_ref().filter(|_| found.length() > 0) {
            count(node, &subscription.partition, follower, found.length());
        }
        if is_news {
            // Read after the records: compaction raises it before it replaces a segment.
            let sending = slot.subscription.as_ref().filter(|_| found.length() > 0);
            let purged = sending.and_then(|it| it.partition.purged_field(slot.wanted.fetch_offset));
            let start =
                slot.subscription.as_ref().filter(|_| has_new_start).map(|it| it.partition.explained_log_start());
            let gap_limits = slot.subscription.as_ref().filter(|_| found.length() > 0 || has_references(slot));
            let gap_limits = gap_limits.and_then(|it| it.partition.gap_limits_from(slot.wanted.fetch_offset));
            let referral = slot.referral.take().filter(|_| matches!(found, Found::Data(_)));
            let mut response = fetch::partition_answer(slot.key.1, found, &mut slices);
            if let Some(purged) = purged {
                response.unknown_tags.push(PURGED_OFFSET_TAG, purged);
            }
            if let Some(limits) = gap_limits {
                gaps::encode(limits, &mut response.unknown_tags);
            }
            if let Some(start) = start.filter(|it| it.deletion.is_some()) {
                response.unknown_tags.push(LOG_START_TAG, start.encode());
            }
            if let Some(referral) = referral {
                response.unknown_tags.push(REFERRAL_TAG, referral.encode());
            }
            partitions.push((slot.key.clone(), response));
        }
    });
    session.responded(sent_records);
    let mut response =
        FetchResponse { session_id: session.id, responses: fetch::by_topic(partitions), ..Default::default() };
    leader_hints::add_to_fetch(context, &mut response);
    Outcome::RespondWith(response, slices.deferred)
}

/// Counts the record bytes that go to a follower.
fn count(node: &Node, partition: &Partition, follower: NodeId, bytes: usize) {
    let metrics = &node.metrics.replication;
    metrics.bytes_out.add(bytes as u64);
    if partition.has_adding_replicas() && node.cluster.is_adding(follower, partition.topic_id(), partition.number()) {
        metrics.reassignment_bytes_out.add(bytes as u64);
    }
    if partition.is_throttled_as_leader() {
        node.broker().throttles.leader.record(bytes, !is_throttled(partition, follower), node.clock.monotonic());
    }
}
