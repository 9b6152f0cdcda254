//! Callbacks for rebalances.

use std::collections::BTreeMap;

use types::{Offset, TopicPartition};

use crate::group::CommittedOffset;

/// Callbacks for changes of the assignment, like Java's `ConsumerRebalanceListener`.
///
/// Set it with [`Consumer::on_rebalance`](crate::Consumer::on_rebalance). The callbacks run synchronously inside calls
/// on the consumer, such as `poll` and `close`, never on a background task.
pub trait RebalanceListener: Send {
    /// Called after a rebalance with the newly assigned partitions, which may be none (`onPartitionsAssigned`).
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }

    /// Called before partitions are revoked (`onPartitionsRevoked`). `positions` has the next offset to read for each
    /// of them whose position is known.
    ///
    /// The consumer commits the returned offsets, in addition to the automatically committed ones, before another
    /// member gets the partitions.
    fn revoked(
        &mut self,
        partitions: &[TopicPartition],
        positions: &BTreeMap<TopicPartition, Offset>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        let _ = (partitions, positions);
        BTreeMap::new()
    }

    /// Returns true if the rebalance should wait after [`revoked`](RebalanceListener::revoked) until the application
    /// calls [`Consumer::complete_revocation`](crate::Consumer::complete_revocation). The application can flush and
    /// commit asynchronously in between. It must do so within `max.poll.interval.ms`.
    fn defers_revocation(&self) -> bool {
        false
    }

    /// Called when the consumer has lost its membership (`onPartitionsLost`). Other members may already own these
    /// partitions, so it is too late to commit their offsets.
    fn lost(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }
}
