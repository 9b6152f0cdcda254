//! One read of a consumer's partitions. It skips those that are idle (`fetch_sessions/consumer.rs`).
//!
//! An idle partition has been read to its end, and becomes active again when it changes. A `SlotKey` is a topic's
//! number in the session and a partition.

use std::sync::Arc;

use replica_manager::fetch_sessions::{Access, ConsumerPartitions, ConsumerTopic, Offsets, SlotKey, Wanted};
use replica_manager::partition::{Isolation, Partition, Read, ReadRequest};
use storage::ReadBuffer;
use types::{ErrorCode, Offset};

use super::read_replica;
use super::session::ConsumerFetch;
use crate::api::records::fetch::MAX_REMOTE_BYTES;
use crate::api::records::fetch::response::{PartitionResult, copy_budget};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Send,
    /// Only the size matters, so the batch headers are not checked.
    Estimate,
}

/// A *pass* reads each of the fetch's active partitions once. These are its results.
#[derive(Default)]
pub(super) struct Pass {
    pub(super) results: Vec<(SlotKey, PartitionResult)>,
    pub(super) bytes: usize,
    /// Waiting would not improve the response.
    pub(super) is_urgent: bool,
}

/// Does one pass, and makes the partitions idle that have nothing new.
pub(super) fn read_active(fetch: &ConsumerFetch<'_>, partitions: &mut ConsumerPartitions, purpose: Purpose) -> Pass {
    // A fetch without partitions has nothing to wait for.
    let mut pass = Pass { is_urgent: partitions.is_empty(), ..Pass::default() };
    // Small reads are copied into this buffer, up to a limit for the whole response.
    let mut buffer = ReadBuffer::with_limit(copy_budget(&fetch.context.node));

    // The closure runs for each active partition, and returning false makes that idle. `slot.wanted` has the parameters
    // that the consumer has sent last for the partition, and `slot.sent` has its offsets in the last response.
    partitions.retain_active(|key, topic, slot, waiter| {
        let mut may_redirect = false;
        let result = match find_partition(fetch, topic, key.1) {
            Err(code) => PartitionResult::Failed { code, current_leader: None },
            Ok(partition) => {
                // When the partition changes, the watch makes it active and wakes the fetch through `waiter`. It
                // precedes the read, so that no change is missed.
                if !slot.watch.as_ref().is_some_and(|watch| watch.is_of(&partition)) {
                    slot.watch = Some(partition.watch(waiter, key));
                }
                // A leader may send the consumer to a follower in its rack at any later fetch, so its partition stays
                // active.
                may_redirect = !fetch.rack.is_empty() && partition.is_leader();
                read_partition(fetch, &partition, &slot.wanted, pass.bytes, purpose, &mut buffer)
            }
        };

        // A partition that is read to its end becomes idle, and gets no result here. A full response lists it anyway,
        // with the offsets in `slot.sent`. An incremental one (KIP-227) omits it, so there it stays active until the
        // consumer has received its current offsets.
        let offsets = offsets_of(&result);
        let is_at_end = offsets.is_some_and(|offsets| slot.wanted.fetch_offset >= visible_end(fetch, offsets));
        if is_at_end && !may_redirect && (!fetch.is_incremental() || slot.sent == offsets) {
            slot.sent = offsets;
            return false;
        }

        // An error or a redirection has no offsets. `is_cut` means that more records follow than this read could take.
        pass.is_urgent |= offsets.is_none() || matches!(&result, PartitionResult::Read(read) if read.is_cut);
        pass.bytes += result.record_bytes();
        pass.results.push((key, result));
        true
    });
    pass
}

/// The local replica of a partition, or the error for it.
fn find_partition(fetch: &ConsumerFetch<'_>, topic: &ConsumerTopic, number: i32) -> Result<Arc<Partition>, ErrorCode> {
    match topic.access {
        Access::Allowed => {
            // The topic has left this broker since its authorization.
            let local = topic.local.upgrade().ok_or(ErrorCode::NotLeaderOrFollower)?;
            local.partition(number).ok_or_else(|| fetch.context.node.why_unreadable(local.name(), number))
        }
        Access::Rejected(code) => Err(code),
        // Another topic, with `count` partitions, has taken the name of this one.
        Access::Recreated(count) if (0..count as i32).contains(&number) => Err(ErrorCode::InconsistentTopicId),
        Access::Recreated(_) => Err(ErrorCode::UnknownTopicOrPartition),
    }
}

/// `response_bytes` are the records of the partitions before this one.
fn read_partition(
    fetch: &ConsumerFetch<'_>,
    partition: &Arc<Partition>,
    wanted: &Wanted,
    response_bytes: usize,
    purpose: Purpose,
    buffer: &mut ReadBuffer,
) -> PartitionResult {
    // A consumer that is sent to a follower gets no records here.
    let preferred_replica = read_replica::preferred(fetch.context, &fetch.rack, partition, wanted.fetch_offset);
    // Records from the object store are held in memory, so a response has a limit for them.
    let exceeds_remote_limit = response_bytes >= MAX_REMOTE_BYTES && partition.is_remote(wanted.fetch_offset);
    let max_bytes = if preferred_replica.is_some() || exceeds_remote_limit {
        0
    } else {
        fetch.max_bytes.saturating_sub(response_bytes as u32).min(wanted.max_bytes.max(0) as u32)
    };

    // Only the response's first batch may exceed the limits (`at_least_one`).
    let request = ReadRequest {
        offset: wanted.fetch_offset,
        max_bytes,
        at_least_one: response_bytes == 0 && preferred_replica.is_none(),
        allows_follower: fetch.allows_follower,
        is_estimate: purpose == Purpose::Estimate,
        isolation: fetch.isolation,
        current_leader_epoch: wanted.current_leader_epoch,
        last_fetched_epoch: wanted.last_fetched_epoch,
    };
    let read = partition.read_into(&request, buffer).map(|read| Read { preferred_replica, ..read });
    PartitionResult::of(read, Some(&**partition))
}

/// The offset up to which this consumer may read.
fn visible_end(fetch: &ConsumerFetch<'_>, offsets: Offsets) -> Offset {
    match fetch.isolation {
        Isolation::Committed => offsets.last_stable_offset,
        Isolation::Uncommitted => offsets.high_watermark,
    }
}

/// `None` for an error or a redirection, which every response includes.
pub(super) fn offsets_of(result: &PartitionResult) -> Option<Offsets> {
    match result {
        PartitionResult::Read(read) if read.preferred_replica.is_none() => Some(Offsets {
            high_watermark: read.high_watermark,
            last_stable_offset: read.last_stable_offset,
            log_start_offset: read.log_start_offset,
        }),
        _ => None,
    }
}
