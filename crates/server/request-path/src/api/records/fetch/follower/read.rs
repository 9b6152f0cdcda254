//! One read of a follower's active slots, up to the log end.
//!
//! A *slot* is one partition of the follower's fetch session. It is *active* unless the follower has caught up on it
//! and it has not changed since. The *balancer* moves replicas between brokers, and has a throttle of its own.

use std::time::Duration;

use broker_state::node::Node;
use replica_manager::fetch_sessions::Slot;
use replica_manager::partition::{Diskless, Partition, Read, ReadError};
use storage::ReadBuffer;
use types::{ErrorCode, NodeId};

use super::session::ReplicaFetch;
use crate::api::records::fetch::response::{PartitionResult, copy_budget};

/// A *pass* reads each active slot once. This is what its results mean for the wait.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) bytes: usize,
    /// Waiting would not improve the response.
    pub(super) is_urgent: bool,
    /// A partition failed because this broker's metadata may be behind the follower's.
    pub(super) lacks_metadata: bool,
    /// The follower has records that it does not know to be committed.
    pub(super) has_new_high_watermark: bool,
    /// The leader throttle withholds records, and can be checked again after this time.
    pub(super) throttled_for: Option<Duration>,
}

/// Replaces `results` with one for each active slot.
pub(super) fn read_active(fetch: &mut ReplicaFetch<'_>, results: &mut Vec<PartitionResult>) -> Pass {
    let context = fetch.context;
    let node = &*context.node;
    // An upload releases the partitions of its WAL object one by one. Under this lock, a response has all or none. That
    // matters only to a follower that downloads those objects.
    let _whole_objects = fetch.download_bytes.map(|_| node.broker().partitions.store().uploads.releasing.read());
    // The slots whose partitions have changed become active.
    fetch.session.take_changes();

    let mut reader = Reader {
        node,
        follower: fetch.follower.id,
        max_bytes: fetch.max_bytes,
        download_bytes: fetch.download_bytes,
        throttled_bytes: [0; 2],
        // The budget is how many bytes of records the response may hold in memory. The rest is sent from the files.
        buffer: ReadBuffer::with_limit(copy_budget(node)),
        pass: Pass::default(),
    };
    results.clear();
    results.reserve_exact(fetch.session.active_len());
    fetch.session.each_active(|slot, _| {
        let read = reader.read(slot);
        let result = PartitionResult::of(read, slot.partition());
        reader.note_result(slot, &result);
        results.push(result);
    });
    reader.pass
}

/// True if a pass would find no reason to respond: the follower is at the log end of each active slot. Any later change
/// marks its slot, which wakes the fetch.
pub(super) fn has_nothing_new(fetch: &ReplicaFetch<'_>) -> bool {
    let is_current = |slot: &Slot| {
        let Some(partition) = slot.partition() else { return false };
        // `Ok(true)` means that the fetch offset is valid, and the follower is in the ISR.
        slot.checked == Some(Ok(true))
            && partition.log_end() == slot.wanted.fetch_offset
            && partition.log_start() <= slot.wanted.log_start_offset
    };
    // If consumers may read from followers, a new high watermark is a reason too.
    !fetch.context.node.broker().selects_by_rack && fetch.session.is_unchanged_and_all(is_current)
}

/// Does the leader throttle or the balancer's apply to this follower of a partition?
/// A follower for which the high watermark waits is never throttled.
pub(super) fn is_throttled(partition: &Partition, follower: NodeId) -> bool {
    (partition.is_throttled_as_leader() || partition.is_balanced_to(follower))
        && partition.as_leader(|leader| leader.awaits(follower)) == Some(false)
}

/// The limits and the buffer that the partitions of one read share.
struct Reader<'n> {
    node: &'n Node,
    follower: NodeId,
    max_bytes: u32,
    /// The bytes that the follower may still be directed to download from the object store, if it has offered that.
    download_bytes: Option<u32>,
    /// The bytes that the leader throttle has let pass, and the same for the balancer's.
    throttled_bytes: [usize; 2],
    buffer: ReadBuffer,
    pass: Pass,
}

impl Reader<'_> {
    /// Reads one slot within the limits of the response and the throttles.
    fn read(&mut self, slot: &mut Slot) -> Result<Read, ReadError> {
        debug_assert!(slot.checked.is_some(), "a slot is read before its fetch offset is checked");
        // `checked` has the result of the validation of the follower's fetch offset.
        if let Some(Err(error)) = slot.checked {
            return Err(error);
        }
        // The subscription holds the slot's replica on this broker. The slot has none if that was not found.
        let partition = &slot.subscription.as_ref().ok_or(ErrorCode::NotLeaderOrFollower)?.partition;
        let offset = slot.wanted.fetch_offset;
        let is_throttled = is_throttled(partition, self.follower);
        let is_balanced = is_throttled && partition.is_balanced_to(self.follower);

        // A download would bypass the throttle. It would also have the tombstones and markers that compaction has
        // removed from this log, which lie below the offset that `purged_above` returns unless the follower has reached
        // it.
        let download =
            self.download_bytes.as_mut().filter(|_| !is_throttled && partition.purged_above(offset).is_none());
        // A diskless topic stores its records in the object store, and the follower can get a referral instead of the
        // records: references to the objects that have them. These are sent without waiting. For other topics, both
        // values are `None`.
        let (referral, sends_records) = Diskless::of(partition).refer(offset, download).unzip();
        slot.referral = referral;
        self.pass.is_urgent |= slot.has_references();

        // A read without any bytes still returns the partition's offsets.
        // `sends_records` is `Some(false)` if the follower must not get the records themselves.
        let may_read = sends_records != Some(false) && (!is_throttled || self.has_throttle_allowance(is_balanced));
        let remaining = self.max_bytes.saturating_sub(self.pass.bytes as u32);
        let max_bytes = if may_read { remaining.min(slot.wanted.max_bytes.max(0) as u32) } else { 0 };
        // As in Kafka, the first batch of a response may exceed the limits, so that the follower always makes progress.
        let at_least_one = may_read && self.pass.bytes == 0;

        let epoch = slot.wanted.current_leader_epoch;
        let read = partition.read_for_follower(epoch, offset, max_bytes, at_least_one, &mut self.buffer)?;
        if is_throttled && let Some(data) = &read.data {
            self.throttled_bytes[usize::from(is_balanced)] += data.length() as usize;
        }
        Ok(read)
    }

    /// May the next throttled partition be read?
    fn has_throttle_allowance(&mut self, is_balanced: bool) -> bool {
        let throttles = &self.node.broker().throttles;
        let throttle = if is_balanced { &throttles.balancer_leader } else { &throttles.leader };
        match throttle.allowance(self.node.clock.monotonic()) {
            // The throttle is charged only for the final response, so this pass's own bytes must be counted here.
            Ok(bytes) => self.throttled_bytes[usize::from(is_balanced)] < bytes,
            Err(delay) => {
                self.pass.throttled_for = Some(self.pass.throttled_for.map_or(delay, |shortest| shortest.min(delay)));
                false
            }
        }
    }

    /// Updates the pass with a slot's result.
    fn note_result(&mut self, slot: &mut Slot, result: &PartitionResult) {
        let pass = &mut self.pass;
        pass.bytes += result.record_bytes();

        match result {
            PartitionResult::Read(read) => {
                // A log start offset that the follower neither has nor was sent needs a response at once.
                let has_new_start = read.log_start_offset > slot.sent.log_start.max(slot.wanted.log_start_offset);
                // `is_cut` means that more records follow which this read could not take.
                pass.is_urgent |= read.is_cut || has_new_start;
                // The high watermark matters to the follower only up to its own log end.
                pass.has_new_high_watermark |=
                    read.high_watermark.min(slot.wanted.fetch_offset) > slot.sent.high_watermark;
            }
            PartitionResult::Diverging { .. } => pass.is_urgent = true,
            PartitionResult::Failed { code, .. } => {
                if may_lack_metadata(slot, *code) {
                    pass.lacks_metadata = true;
                } else {
                    pass.is_urgent = true;
                }
                // The replica may be removed and created again, so it is looked up again.
                slot.subscription = None;
                slot.checked = None;
            }
        }
    }
}

/// Whether the error may only mean that this broker's metadata is behind the follower's.
fn may_lack_metadata(slot: &Slot, code: ErrorCode) -> bool {
    match code {
        ErrorCode::UnknownLeaderEpoch => true,
        // With a subscription, the replica exists here, and the error is its own.
        ErrorCode::UnknownTopicId | ErrorCode::UnknownTopicOrPartition | ErrorCode::NotLeaderOrFollower => {
            slot.subscription.is_none()
        }
        _ => false,
    }
}
