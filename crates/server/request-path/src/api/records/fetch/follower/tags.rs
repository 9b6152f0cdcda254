//! Vltava's private tagged fields in a follower's Fetch, on the leader. The follower's side is in
//! `replicas/partition/follow.rs`.

use replicas::fetch_sessions::Slot;
use replicas::partition::gaps;
use wire::UnknownTags;
use wire::tags::{LOG_START_TAG, PURGED_OFFSET_TAG, REFERRAL_TAG};

/// What a Vltava follower adds to its request.
pub(super) struct RequestTags {
    /// The follower makes its log start offsets equal to the leader's. Only the first request of a session has this.
    pub(super) matches_log_starts: bool,
    /// The bytes that the follower can download from the bucket.
    pub(super) download_bytes: Option<u32>,
}

impl RequestTags {
    pub(super) fn decode(tags: &UnknownTags) -> RequestTags {
        let field = |wanted: u32| tags.as_slice().iter().find(|(tag, _)| *tag == wanted).map(|(_, bytes)| bytes);
        RequestTags {
            matches_log_starts: field(LOG_START_TAG).is_some(),
            download_bytes: field(REFERRAL_TAG).and_then(|bytes| bytes.first_chunk().copied()).map(u32::from_be_bytes),
        }
    }
}

/// The fields of one partition that was read without an error. New records of a plain topic have none.
pub(super) fn partition_tags(slot: &Slot, has_records: bool, has_new_start: bool) -> UnknownTags {
    let mut tags = UnknownTags::default();

    if let Some(partition) = slot.partition() {
        let offset = slot.wanted.fetch_offset;
        // Read after the records: compaction raises it before it replaces a segment.
        if has_records && let Some(purged) = partition.purged_field(offset) {
            tags.push(PURGED_OFFSET_TAG, purged);
        }
        if (has_records || slot.has_references())
            && let Some(limits) = partition.gap_limits_from(offset)
        {
            gaps::encode(limits, &mut tags);
        }
        if has_new_start {
            let start = partition.explained_log_start();
            if start.deletion.is_some() {
                tags.push(LOG_START_TAG, start.encode());
            }
        }
    }

    if let Some(referral) = &slot.referral {
        tags.push(REFERRAL_TAG, referral.encode());
    }
    tags
}
