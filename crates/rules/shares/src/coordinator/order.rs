//! Fences late initializations and deletions. DeleteShareGroupState has no epoch, and a new group of the same name
//! starts its epochs again, so a delayed request could remove newer state.
//!
//! The group coordinator sends its log position in a tagged field, and snapshots keep that of the last initialization.
//! Kafka neither sends nor checks the field.

use types::{LeaderEpoch, Offset, TimestampMs};
use wire::tags::ShareOrderField;

/// How long a fence lasts. It must end, because the positions start again if `__consumer_offsets` is replaced.
pub(super) const FENCE_TIMEOUT_MS: u64 = 3_600_000;

/// The leader epoch and the high watermark of the group's partition of `__consumer_offsets`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct OrderId(pub LeaderEpoch, pub Offset);

impl OrderId {
    /// The position in a request's tagged field.
    pub fn from_field(field: ShareOrderField) -> OrderId {
        OrderId(field.epoch, field.offset)
    }

    /// The value of a request's tagged field.
    pub fn to_field(self) -> ShareOrderField {
        ShareOrderField { epoch: self.0, offset: self.1 }
    }
}

/// The order that last initialized a state.
/// An order is a group coordinator's request to initialize or delete a state.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Fence {
    pub(super) id: OrderId,
    pub(super) at_ms: TimestampMs,
}

impl Fence {
    /// Whether the order `id` is older than this one, while the fence lasts. A clock that was set back also ends it.
    pub(super) fn rejects(self, id: OrderId, now_ms: TimestampMs) -> bool {
        id < self.id && now_ms.abs_diff(self.at_ms) < FENCE_TIMEOUT_MS
    }
}
