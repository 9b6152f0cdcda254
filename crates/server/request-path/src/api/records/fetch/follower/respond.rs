//! Step 4 of a follower's Fetch: builds the response, and returns the session to the connection.
//!
//! A *slot* is one partition of the follower's fetch session. The *balancer* moves replicas between brokers, and has a
//! throttle of its own.

use broker_state::node::Node;
use replica_manager::fetch_sessions::{NextRead, SentOffsets, Slot};
use replica_manager::partition::Partition;
use types::NodeId;
use wire::FetchResponse;

use super::read::is_throttled;
use super::session::ReplicaFetch;
use super::tags::{Changes, add_tags};
use super::wait::FinalRead;
use crate::api::records::fetch::response::{PartitionResult, ResponseTopics, Slices};
use crate::api::records::leader_hints;
use crate::request::Outcome;

pub(super) fn respond(read: FinalRead<'_>) -> Outcome<FetchResponse> {
    let FinalRead { fetch, results } = read;
    let ReplicaFetch { context, mut session, follower, is_full, .. } = fetch;
    debug_assert_eq!(results.len(), session.active_len(), "the active slots have changed since the read");

    let node = &*context.node;
    let mut builder = Builder {
        node,
        follower: follower.id,
        is_full,
        topics: ResponseTopics::for_partitions(results.len()),
        slices: Slices::of(node),
    };
    let mut results = results.into_iter();
    // Each active slot has one result. The closure returns when that slot is read next.
    session.finish_request(|slot| match results.next() {
        Some(result) => builder.add(slot, result),
        None => NextRead::InOrder,
    });

    let responses = builder.topics.finish();
    let mut response = FetchResponse { session_id: session.id, responses, ..FetchResponse::default() };
    // This adds the current leader of each partition whose error says that its leader has moved.
    leader_hints::add_to_fetch(context, &mut response);

    // Id 0 means that the follower fetches without a session.
    if session.id != 0 {
        context.session.peer().keep_replica_session(session);
    }
    // The deferred slices are sent from their files.
    Outcome::RespondWith(response, builder.slices.deferred)
}

struct Builder<'n> {
    node: &'n Node,
    follower: NodeId,
    /// The response lists every partition, even an unchanged one.
    is_full: bool,
    topics: ResponseTopics,
    slices: Slices,
}

impl Builder<'_> {
    /// Adds a partition to the response, unless the follower knows all of it.
    /// Returns when its slot must be read again.
    fn add(&mut self, slot: &mut Slot, result: PartitionResult) -> NextRead {
        // An error or a divergence is always sent, and the next request reads the slot again.
        let PartitionResult::Read(read) = &result else {
            self.push(slot, result, None);
            return NextRead::InOrder;
        };
        let offsets = SentOffsets { high_watermark: read.high_watermark, log_start: read.log_start_offset };
        // `slot.sent` has the offsets that the follower got last, so that unchanged ones need not be sent again.
        let previous = std::mem::replace(&mut slot.sent, offsets);
        // Instead of records, a response can have references to the objects from which the follower downloads them.
        let sends_data = read.data.is_some() || slot.has_references();
        let record_bytes = result.record_bytes();

        // A partition that has sent data is read last by the next request, so that none starves when the responses are
        // full. `AfterChange` skips the slot until its partition changes, and `InOrder` keeps its position.
        let next_read = if sends_data {
            NextRead::Last
        } else if is_caught_up(slot) {
            NextRead::AfterChange
        } else {
            NextRead::InOrder
        };

        let mut balancer_backlog = None;
        if let Some(partition) = slot.partition().filter(|_| record_bytes > 0) {
            balancer_backlog = self.record_metrics(partition, record_bytes);
        }
        if sends_data || offsets != previous || self.is_full {
            let has_new_start = offsets.log_start != previous.log_start;
            let changes = Changes { has_records: record_bytes > 0, has_new_start, balancer_backlog };
            self.push(slot, result, Some(changes));
        }
        next_read
    }

    /// Adds a partition's result. `changes` selects its tagged fields, and is `None` for an error or a divergence.
    fn push(&mut self, slot: &mut Slot, result: PartitionResult, changes: Option<Changes>) {
        let (topic, number) = &slot.key;
        let mut response = result.into_response(*number, &mut self.slices);
        if let Some(changes) = changes {
            add_tags(&mut response, slot, changes);
        }
        self.topics.partitions_of(topic).push(response);

        // The references to the bucket are for this response only.
        slot.referral = None;
    }

    /// Counts the record bytes that go to the follower, also towards the leader throttle. Returns the part that
    /// counts towards the balancer's throttle, if that applies.
    fn record_metrics(&self, partition: &Partition, bytes: usize) -> Option<u32> {
        let node = self.node;
        let metrics = &node.metrics.replication;
        metrics.bytes_out.add(bytes as u64);

        if partition.has_adding_replicas()
            && node.cluster.is_adding(self.follower, partition.topic_id(), partition.number())
        {
            metrics.reassignment_bytes_out.add(bytes as u64);
        }
        // If the balancer is adding this follower, its throttle applies instead of the leader throttle.
        if partition.is_balanced_to(self.follower) {
            if is_throttled(partition, self.follower) {
                // Only what exceeds the producers' new bytes counts. A follower for which the high watermark waits is
                // never throttled, so this one is not in sync.
                let backlog = partition.backlog_in_sent(bytes);
                let is_in_sync = false;
                node.broker().throttles.balancer_leader.record(backlog, is_in_sync, node.clock.monotonic());
                return u32::try_from(backlog).ok();
            }
        } else if partition.is_throttled_as_leader() {
            // An in-sync follower is not slowed down, but its bytes count towards the throttle.
            let is_exempt = !is_throttled(partition, self.follower);
            node.broker().throttles.leader.record(bytes, is_exempt, node.clock.monotonic());
        }
        None
    }
}

/// The follower is in the ISR, has the whole log, and learns from this response that all of it is committed.
fn is_caught_up(slot: &Slot) -> bool {
    let offset = slot.wanted.fetch_offset;
    let is_in_isr = slot.checked == Some(Ok(true));
    is_in_isr
        && slot.sent.high_watermark == offset
        && slot.partition().is_some_and(|partition| partition.log_end() == offset)
}
