//! Fences late initializations and deletions. DeleteShareGroupState has no epoch, and a new group of the same name
//! starts its epochs again, so a delayed request could remove newer state.
//!
//! The group coordinator sends its log position in a tagged field, and snapshots keep that of the last initialization.
//! Kafka neither sends nor checks the field.

use types::{LeaderEpoch, Offset, TimestampMs};
use wire::UnknownTags;
use wire::tags::SHARE_ORDER_TAG;

/// A fence ends, because the positions start again if `__consumer_offsets` is replaced.
pub(super) const FENCE_TIMEOUT_MS: u64 = 3_600_000;

/// The leader epoch and the high watermark of the group's partition of `__consumer_offsets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderId(pub LeaderEpoch, pub Offset);

impl OrderId {
    /// Decodes the field of a request.
    pub fn from_tags(tags: &UnknownTags) -> Option<OrderId> {
        OrderId::split(tags).map(|(id, _)| id)
    }

    /// Encodes the field of a request.
    pub fn to_tags(self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        self.append(&[], &mut tags);
        tags
    }

    fn split(tags: &UnknownTags) -> Option<(OrderId, &[u8])> {
        let (_, bytes) = tags.as_slice().iter().find(|(tag, _)| *tag == SHARE_ORDER_TAG)?;
        let (epoch, rest) = bytes.split_first_chunk::<4>()?;
        let (offset, rest) = rest.split_first_chunk::<8>()?;
        Some((OrderId(i32::from_be_bytes(*epoch), i64::from_be_bytes(*offset)), rest))
    }

    fn append(self, rest: &[u8], tags: &mut UnknownTags) {
        let bytes: Vec<u8> = [&self.0.to_be_bytes()[..], &self.1.to_be_bytes()[..], rest].concat();
        tags.push(SHARE_ORDER_TAG, bytes.into());
    }
}

/// The order that last initialized a state.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fence {
    pub(super) id: OrderId,
    pub(super) at_ms: TimestampMs,
}

impl Fence {
    pub(super) fn rejects(self, id: OrderId, now_ms: TimestampMs) -> bool {
        id < self.id && now_ms.abs_diff(self.at_ms) < FENCE_TIMEOUT_MS
    }

    pub(super) fn from_tags(tags: &UnknownTags) -> Option<Fence> {
        let (id, rest) = OrderId::split(tags)?;
        Some(Fence { id, at_ms: i64::from_be_bytes(*rest.first_chunk::<8>()?) })
    }

    pub(super) fn append(self, tags: &mut UnknownTags) {
        self.id.append(&self.at_ms.to_be_bytes(), tags);
    }
}
