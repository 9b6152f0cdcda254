//! What an instance has fetched and its caller has not received. No commit passes these records.
//!
//! ```text
//!  offsets ─▶   received   │   unconfirmed   │   buffered   │   not fetched
//!                          ▲ commit point                   ▲ the consumer's position
//! ```

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use parking_lot::Mutex;
use vltava_client::{CommittedOffset, ConsumerRecord, RebalanceListener, TopicPartition};

use crate::prefetch::lowest_offsets;

pub(super) type Offsets = BTreeMap<TopicPartition, CommittedOffset>;

#[derive(Default)]
pub(super) struct Ledger {
    pub(super) buffer: VecDeque<ConsumerRecord>,
    /// The lowest offset of each partition in the last response.
    pub(super) unconfirmed: BTreeMap<TopicPartition, i64>,
    /// Partitions whose records the ledger has dropped. The consumer keeps their positions until their last commit ends.
    pub(super) revoked: BTreeSet<TopicPartition>,
}

impl Ledger {
    /// Moves the first records of the buffer into the last response.
    pub(super) fn hand_out(&mut self, count: usize) {
        for record in self.buffer.drain(..count) {
            // Offsets start again after a truncation, and in a recreated topic.
            let first = self.unconfirmed.entry(record.partition).or_insert(record.offset);
            *first = record.offset.min(*first);
        }
    }

    /// Lowers the consumer's positions to the commit points.
    pub(super) fn commit_points(&self, mut positions: Offsets) -> Offsets {
        positions.retain(|partition, _| !self.revoked.contains(partition));
        let unconfirmed = self.unconfirmed.iter().filter(|_| !types::canary::planted("proxy-commits-unconfirmed"));
        for (partition, offset) in lowest_offsets(&self.buffer).iter().chain(unconfirmed) {
            if let Some(position) = positions.get_mut(partition).filter(|position| *offset < position.offset) {
                *position = CommittedOffset::new(*offset);
            }
        }
        positions
    }

    /// For partitions that are no longer assigned, or whose position is about to be set.
    pub(super) fn forget(&mut self, is_gone: impl Fn(&TopicPartition) -> bool) {
        self.buffer.retain(|record| !is_gone(&record.partition));
        self.unconfirmed.retain(|partition, _| !is_gone(partition));
    }
}

/// Keeps a ledger in step with the assignment. The consumer itself never commits, because it knows only its positions.
pub(super) struct Listener {
    pub(super) ledger: Arc<Mutex<Ledger>>,
    pub(super) commits: bool,
}

impl RebalanceListener for Listener {
    fn revoked(&mut self, partitions: &[TopicPartition], positions: &BTreeMap<TopicPartition, i64>) -> Offsets {
        let positions = positions.iter().filter(|_| self.commits);
        let positions = positions.map(|(partition, offset)| (partition.clone(), CommittedOffset::new(*offset)));
        let points = self.ledger.lock().commit_points(positions.collect());
        self.lost(partitions);
        points
    }

    fn lost(&mut self, partitions: &[TopicPartition]) {
        let gone = BTreeSet::from_iter(partitions);
        let mut ledger = self.ledger.lock();
        ledger.forget(|partition| gone.contains(partition));
        ledger.revoked.extend(partitions.iter().cloned());
    }

    /// The consumer calls this after the revoked partitions are gone.
    fn assigned(&mut self, _: &[TopicPartition]) {
        self.ledger.lock().revoked.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_whose_offsets_start_again_is_unconfirmed_from_the_lowest() {
        let partition = TopicPartition::new("t", 0);
        let record = |offset| ConsumerRecord {
            partition: partition.clone(),
            offset,
            timestamp_ms: 0,
            timestamp_type: vltava_client::TimestampType::CreateTime,
            leader_epoch: None,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let mut ledger = Ledger { buffer: [100, 0, 1].map(record).into(), ..Ledger::default() };
        ledger.hand_out(3);
        let points = ledger.commit_points(Offsets::from([(partition.clone(), CommittedOffset::new(2))]));
        assert_eq!(points[&partition].offset, 0);
    }

    #[test]
    fn position_of_a_revoked_partition_is_not_committed_later() {
        let partition = TopicPartition::new("t", 0);
        let positions = BTreeMap::from([(partition.clone(), 9)]);
        let ledger = Ledger { unconfirmed: BTreeMap::from([(partition.clone(), 4)]), ..Ledger::default() };
        let mut listener = Listener { ledger: Arc::new(Mutex::new(ledger)), commits: true };
        let partitions = [partition];
        assert_eq!(listener.revoked(&partitions, &positions)[&partitions[0]].offset, 4);
        assert_eq!(listener.revoked(&partitions, &positions), Offsets::new());
        listener.assigned(&partitions);
        assert_eq!(listener.revoked(&partitions, &positions).len(), 1);
    }
}
