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
    /// The balancer moves replicas between brokers.
    /// The bytes of the records that count towards the balancer's throttle.
    pub(super) balancer_backlog: Option<u32>,
}

/// Adds the fields of one partition that was read without an error. New records of a plain topic have none.
pub(super) fn add_tags(response: &mut fetch_response::Partition, slot: &Slot, changes: Changes) {
    let Changes { has_records, has_new_start, balancer_backlog } = changes;

    if let Some(partition) = slot.partition() {
        let offset = slot.wanted.fetch_offset;
        // Read after the records: compaction raises it before it replaces a segment.
        // Below the purged offset, compaction may have removed tombstones.
        if has_records && let Some(purged) = partition.purged_field(offset) {
            response.set_purged_offset(purged);
        }
        // The limits say below which offsets the log may have gaps. References stand for records that the follower
        // downloads from the bucket.
        if (has_records || slot.has_references())
            && let Some(limits) = partition.gap_limits_from(offset)
        {
            response.set_gap_limits(gaps::to_field(limits));
        }
        if has_new_start {
            // The field is needed only if a deletion other than by retention explains the start.
            let start = partition.explained_log_start();
            if start.deletion.is_some() {
                response.set_log_start(start.to_field());
            }
        }
    }

    if let Some(bytes) = balancer_backlog {
        response.set_balancer_backlog(bytes);
    }
    // A diskless partition's referral has those references, and the offset up to which the bucket has all records.
    if let Some(referral) = &slot.referral {
        response.set_referral(referral.encode());
    }
}
