//! Step 2 of a follower's Fetch: a fetch offset acknowledges all records before it.
//!
//! [`Partition::follower_fetched`] takes each offset. It moves the high watermark, which wakes the waiting Produce
//! requests and consumers, and it proposes a follower that has caught up for the ISR.
//!
//! A *slot* is one partition of the follower's fetch session. It is *active* if the request lists it, if it has
//! changed, or if the follower has not caught up on it.
//!
//! [`Partition::follower_fetched`]: replica_manager::partition::Partition::follower_fetched

use std::sync::Arc;
use std::time::Duration;

use broker_state::node::Node;
use replica_manager::fetch_sessions::{Slot, TopicRef};
use replica_manager::partition::{ChangedSlots, ReadError, Subscription};
use replication::FollowerFetch;
use types::{ErrorCode, Offset};

use super::session::{Follower, ReplicaFetch};

/// A fetch whose offsets the leader has counted. Each active slot has the result in [`Slot::checked`].
pub(super) struct AcknowledgedFetch<'c> {
    pub(super) fetch: ReplicaFetch<'c>,
    /// The metadata offset before the partitions were looked up. A later one may resolve their errors.
    pub(super) metadata_offset: Offset,
}

pub(super) fn acknowledge_fetch_offsets(mut fetch: ReplicaFetch<'_>) -> AcknowledgedFetch<'_> {
    let context = fetch.context;
    let now = context.node.clock.monotonic();
    let metadata_offset = context.node.cluster.published_offset();

    // The fetch also counts towards the lease that lets this broker assume that it still leads.
    fetch.session.changed.note_fetch(fetch.follower.id, fetch.max_wait, now);
    acknowledge_unchecked(&mut fetch, now);
    AcknowledgedFetch { fetch, metadata_offset }
}

/// Passes the fetch offsets of the unchecked slots to their partitions. A slot is checked once for each request, and
/// again after an error that newer metadata may resolve.
pub(super) fn acknowledge_unchecked(fetch: &mut ReplicaFetch<'_>, now: Duration) {
    let context = fetch.context;
    let node = &*context.node;
    let acknowledger = Acknowledger {
        node,
        follower: fetch.follower,
        connection: context.session.id(),
        is_eligible: fetch.is_eligible,
        is_stopped: node.fitness.is_stopped(fetch.follower.id),
        matches_log_starts: fetch.session.matches_log_starts,
        now,
    };

    fetch.session.each_active(|slot, changed| {
        if slot.checked.is_none() {
            slot.checked = Some(acknowledger.acknowledge(slot, changed));
        }
    });
}

/// What the partitions of a request share.
struct Acknowledger<'n> {
    node: &'n Node,
    follower: Follower,
    /// Identifies the fetch's connection, so that the leader can tell when the follower has closed it.
    connection: u64,
    /// The follower is an active broker in its registered epoch, as it must be to join an ISR.
    is_eligible: bool,
    /// The follower has a problem, such as a hung disk, for which the controller keeps it out of the ISRs.
    is_stopped: bool,
    /// The follower keeps its log start offsets equal to the leader's, which Apache Kafka does not.
    matches_log_starts: bool,
    now: Duration,
}

impl Acknowledger<'_> {
    /// Passes the slot's fetch offset to its partition, and returns whether the follower is in the ISR. An error
    /// becomes that partition's error in the response. `changed` collects the session's slots whose partitions change.
    fn acknowledge(&self, slot: &mut Slot, changed: &Arc<ChangedSlots>) -> Result<bool, ReadError> {
        // The subscription is the slot's reference to its partition, and is kept between fetches.
        let subscription = match slot.subscription.take() {
            Some(subscription) => subscription,
            None => self.subscribe(slot, changed)?,
        };
        let partition = &slot.subscription.insert(subscription).partition;
        // `wanted` has what the follower has last sent for this partition.
        let wanted = &slot.wanted;

        // A stopped follower is not proposed for an ISR that has its minimum size (`required`) without it. The
        // controller would reject it, and meanwhile the high watermark would wait for it.
        let is_unwanted =
            self.is_stopped && partition.replicas().is_some_and(|replicas| replicas.in_sync >= replicas.required);
        // With another log start offset, the follower lacks records or still has deleted ones, so it may not join.
        let has_other_start = self.matches_log_starts && wanted.log_start_offset != partition.log_start();

        let fetch = FollowerFetch {
            node: self.follower.id,
            broker_epoch: self.follower.broker_epoch,
            connection: self.connection,
            is_eligible: self.is_eligible && !is_unwanted && !has_other_start,
            offset: wanted.fetch_offset,
            log_start: wanted.log_start_offset,
        };
        partition.follower_fetched(&fetch, wanted.current_leader_epoch, wanted.last_fetched_epoch, self.now)
    }

    /// Looks the partition up. The session keeps it until it has an error.
    /// The subscription marks the slot in `changed` whenever the partition changes.
    fn subscribe(&self, slot: &Slot, changed: &Arc<ChangedSlots>) -> Result<Subscription, ErrorCode> {
        let broker = self.node.broker();
        let (reference, number) = &slot.key;

        let topic = match reference {
            TopicRef::Id(id) => broker.partitions.topic_by_id(*id).ok_or(ErrorCode::UnknownTopicId)?,
            TopicRef::Name(name) => broker.partitions.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)?,
        };
        let partition = topic.partition(*number).ok_or_else(|| self.node.why_unreadable(topic.name(), *number))?;
        // `slot.number` identifies the slot in `changed`, and is not the partition number. With `selects_by_rack`,
        // consumers may read from followers, so a new high watermark counts as a change too.
        Ok(partition.subscribe(changed, slot.number, broker.selects_by_rack))
    }
}
