//! Vltava's private tagged fields in the response to a follower's Fetch. The follower's side is in
//! `replica-manager/partition/follow.rs`.

use replica_manager::fetch_sessions::Slot;
use replica_manager::partition::gaps;
use wire::fetch_response;

/// What a partition's response has that the follower does not know yet.
#[derive(Clone, Copy)]
pub(super) struct Changes {
    pub(super) has_records: bool,
    pub(super) has_new_start: bool,
    /// The bytes of the records that count towards the throttle of the balancer, which moves replicas between brokers.
    /// They are what a new replica copies beyond the records that producers have added meanwhile.
    pub(super) balancer_backlog: Option<u32>,
}

/// Adds the tagged fields of one partition that was read without an error. The usual response, with the newest records
/// of a topic that is neither compacted, mirrored nor diskless, gets none. `slot` is the partition's entry in the
/// follower's fetch session.
pub(super) fn add_tags(response: &mut fetch_response::Partition, slot: &Slot, changes: Changes) {
    let Changes { has_records, has_new_start, balancer_backlog } = changes;

    // The slot has no partition before its lookup, and after an error.
    if let Some(partition) = slot.partition() {
        let offset = slot.wanted.fetch_offset;
        // Below the purged offset, compaction may have removed tombstones, so a follower that continues another
        // leader's log there may have to copy the log again. The field is `None` unless that offset is above the fetch
        // offset. It is read after the records, because compaction raises it before it replaces a segment.
        if has_records && let Some(purged) = partition.purged_field(offset) {
            response.set_purged_offset(purged);
        }
        // The limits say below which offsets the log may have gaps, so that the follower can tell these from lost
        // records. They are `None` where the follower expects no gap anyway. References stand for records that the
        // follower downloads from the bucket.
        if (has_records || slot.has_references())
            && let Some(limits) = partition.gap_limits_from(offset)
        {
            response.set_gap_limits(gaps::to_field(limits));
        }
        if has_new_start {
            // The follower has the log start offset from the standard field. This one adds the deletion behind it,
            // if a leader has deleted records that retention would keep, as for DeleteRecords.
            let start = partition.explained_log_start();
            if start.deletion.is_some() {
                response.set_log_start(start.to_field());
            }
        }
    }

    // The follower charges these bytes to its own throttle, in place of its estimate.
    if let Some(bytes) = balancer_backlog {
        response.set_balancer_backlog(bytes);
    }
    // A diskless partition keeps its records in the bucket. Its referral has the references, and the offset up to which
    // the bucket has all records.
    if let Some(referral) = &slot.referral {
        response.set_referral(referral.encode());
    }
}
