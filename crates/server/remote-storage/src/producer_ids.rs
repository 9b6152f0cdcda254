//! The producer ids of a restored cluster.

use metadata::ClusterImage;

/// A restore raises the next producer id to a multiple of this number, which no cluster reaches by itself. So the
/// metadata shows that a cluster was restored, and which producers are older.
pub(crate) const RESTORED_PRODUCER_IDS: i64 = 1 << 40;

/// The first producer id since the last restore; 0 if there was none.
pub(crate) fn first_own_producer_id(image: &ClusterImage) -> i64 {
    image.next_producer_id() / RESTORED_PRODUCER_IDS * RESTORED_PRODUCER_IDS
}
