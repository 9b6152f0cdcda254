//! What a program may want to do when partitions come and go.

use std::collections::BTreeMap;

use types::{Offset, TopicPartition};

use crate::group::CommittedOffset;

/// Hears of partitions that come and go. All calls are made while the consumer is polled.
pub trait RebalanceListener: Send {
    /// These partitions are this consumer's from now on.
    fn assigned(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }

    /// These partitions are given up. `positions` says how far each has been handed out. The offsets that are returned are
    /// committed before anybody else gets the partitions, in addition to those that are committed by themselves.
    fn revoked(
        &mut self,
        partitions: &[TopicPartition],
        positions: &BTreeMap<TopicPartition, Offset>,
    ) -> BTreeMap<TopicPartition, CommittedOffset> {
        let _ = (partitions, positions);
        BTreeMap::new()
    }

    /// Whether the group waits after [`revoked`](RebalanceListener::revoked) until the program calls
    /// [`Consumer::complete_revocation`](crate::Consumer::complete_revocation). The program can flush and commit
    /// asynchronously in between. It must do so within `max.poll.interval.ms`.
    fn defers_revocation(&self) -> bool {
        false
    }

    /// These partitions are somebody else's already: the group went on without this consumer.
    fn lost(&mut self, partitions: &[TopicPartition]) {
        let _ = partitions;
    }
}
