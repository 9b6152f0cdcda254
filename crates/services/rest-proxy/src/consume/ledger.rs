//! The ledger: the records that an instance has fetched and its caller has not received. No commit passes these
//! records.
//!
//! ```text
//!  offsets ─▶   received   │   unconfirmed   │   buffered   │   not fetched
//!                          ▲ commit point                   ▲ the consumer's position
//! ```
//!
//! An instance is a consumer of API v2. The records of its last response are unconfirmed until a later request shows
//! that the caller has received them.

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
    /// For each partition of which the caller has been sent records.
    pub(super) progress: BTreeMap<TopicPartition, Progress>,
    /// The instance has lost its membership, and has no new assignment yet.
    pub(super) is_rejoining: bool,
}

/// How far the caller has got in a partition. It outlives a lost membership, unlike the consumer's position.
#[derive(Clone, Copy)]
pub(super) struct Progress {
    /// The offset and the timestamp of the first record that was sent.
    pub(super) first: (i64, i64),
    /// The offset after the last record that was sent.
    pub(super) next: i64,
    /// The instance's last commit since the first record.
    pub(super) committed: Option<i64>,
    /// The group has dropped the instance, and the consumer's position does not continue at `next` yet.
    pub(super) is_lost: bool,
}

impl Progress {
    /// Whether the group has this offset without another client's commit. Before the instance's own first commit, it
    /// can be below the first record: at a transaction marker, or at a record that compaction has removed.
    pub(super) fn is_unmoved(&self, offset: i64) -> bool {
        self.committed.map_or(offset <= self.first.0, |committed| offset == committed)
    }
}

impl Ledger {
    /// Removes the first `count` records from the buffer, because a response has them. They become unconfirmed, and
    /// advance their partitions' `progress`.
    pub(super) fn hand_out(&mut self, count: usize) {
        let mut records = self.buffer.drain(..count).peekable();
        while let Some(record) = records.next() {
            // Consecutive records of one partition with rising offsets share one lookup. Only the first and the last
            // one matter.
            let first_record = (record.offset, record.timestamp_ms);
            let mut next = record.offset + 1;
            while let Some(later) = records.next_if(|later| later.partition == record.partition && later.offset >= next)
            {
                next = later.offset + 1;
            }
            let start = Progress { first: first_record, next, committed: None, is_lost: false };
            // An existing entry keeps its first record and its commit, and only `next` moves.
            self.progress.entry(record.partition.clone()).or_insert(start).next = next;

            // Offsets start again after a truncation, and in a recreated topic, so a later record can have the lowest
            // one.
            let lowest = self.unconfirmed.entry(record.partition).or_insert(record.offset);
            *lowest = record.offset.min(*lowest);
        }
    }

    /// Lowers the consumer's positions to the commit points.
    /// It leaves out the revoked and the lost partitions, whose positions say nothing about what the caller has
    /// received.
    pub(super) fn commit_points(&self, mut positions: Offsets) -> Offsets {
        positions.retain(|partition, _| !self.revoked.contains(partition) && !self.is_lost(partition));
        // `planted` is a deliberate bug that only tests turn on.
        let unconfirmed = self.unconfirmed.iter().filter(|_| !types::canary::planted("proxy-commits-unconfirmed"));
        for (partition, offset) in lowest_offsets(&self.buffer).iter().chain(unconfirmed) {
            if let Some(position) = positions.get_mut(partition).filter(|position| *offset < position.offset) {
                *position = CommittedOffset::new(*offset);
            }
        }
        positions
    }

    fn is_lost(&self, partition: &TopicPartition) -> bool {
        self.progress.get(partition).is_some_and(|progress| progress.is_lost)
    }

    /// Whether the instance is a member again, and has lost partitions to continue.
    pub(super) fn can_resume(&self) -> bool {
        !self.is_rejoining && self.progress.values().any(|progress| progress.is_lost)
    }

    /// Whether the instance has lost its membership, and has not continued yet.
    pub(super) fn is_interrupted(&self) -> bool {
        self.is_rejoining || self.can_resume()
    }

    /// The offset after the confirmed records, for each partition in which the instance has not committed them.
    pub(super) fn uncommitted(&self) -> BTreeMap<TopicPartition, i64> {
        let mut offsets = BTreeMap::new();
        for (partition, progress) in &self.progress {
            let confirmed = *self.unconfirmed.get(partition).unwrap_or(&progress.next);
            if confirmed > progress.committed.unwrap_or(progress.first.0) {
                offsets.insert(partition.clone(), confirmed);
            }
        }
        offsets
    }

    /// Notes that the group has accepted these offsets.
    pub(super) fn note_commit(&mut self, offsets: &Offsets) {
        for (partition, committed) in offsets {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.committed = Some(committed.offset);
            }
        }
    }

    /// Takes back the last response. Returns the offsets to which the consumer must seek.
    pub(super) fn rewind(&mut self) -> BTreeMap<TopicPartition, i64> {
        let mut offsets = std::mem::take(&mut self.unconfirmed);
        for (partition, offset) in &offsets {
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.next = *offset;
            }
        }
        // The consumer may not have a lost partition. If it gets that back, it continues at `next`.
        offsets.retain(|partition, _| !self.is_lost(partition));
        offsets
    }

    /// Drops the buffered and the unconfirmed records of partitions whose position is about to be set to these offsets.
    pub(super) fn seek(&mut self, offsets: &BTreeMap<TopicPartition, i64>) {
        self.buffer.retain(|record| !offsets.contains_key(&record.partition));
        for (partition, offset) in offsets {
            self.unconfirmed.remove(partition);
            if let Some(progress) = self.progress.get_mut(partition) {
                progress.next = *offset;
                progress.is_lost = false;
            }
        }
    }

    /// Drops everything about partitions that are no longer assigned.
    pub(super) fn forget(&mut self, is_gone: impl Fn(&TopicPartition) -> bool) {
        self.buffer.retain(|record| !is_gone(&record.partition));
        self.unconfirmed.retain(|partition, _| !is_gone(partition));
        self.progress.retain(|partition, _| !is_gone(partition));
    }
}

/// Keeps a ledger in step with the assignment. The consumer itself never commits, because it knows only its positions.
pub(super) struct Listener {
    pub(super) ledger: Arc<Mutex<Ledger>>,
    /// Whether commits are automatic.
    pub(super) commits: bool,
}

impl RebalanceListener for Listener {
    /// Returns the offsets that the consumer commits before it gives these partitions up. There are none without
    /// automatic commits.
    fn revoked(&mut self, partitions: &[TopicPartition], positions: &BTreeMap<TopicPartition, i64>) -> Offsets {
        let positions = positions.iter().filter(|_| self.commits);
        let positions = positions.map(|(partition, offset)| (partition.clone(), CommittedOffset::new(*offset)));
        let gone = BTreeSet::from_iter(partitions);
        let mut ledger = self.ledger.lock();
        let points = ledger.commit_points(positions.collect());
        ledger.forget(|partition| gone.contains(partition));
        ledger.revoked.extend(partitions.iter().cloned());
        points
    }

    /// The group has dropped the instance, and these are all its partitions. Their progress stays, because it may get
    /// them back before another member has read them.
    fn lost(&mut self, partitions: &[TopicPartition]) {
        let mut ledger = self.ledger.lock();
        ledger.buffer.clear();
        for progress in ledger.progress.values_mut() {
            progress.is_lost = true;
        }
        ledger.revoked.extend(partitions.iter().cloned());
        ledger.is_rejoining = true;
    }

    /// The consumer calls this after the revoked partitions are gone.
    fn assigned(&mut self, _: &[TopicPartition]) {
        let mut ledger = self.ledger.lock();
        ledger.revoked.clear();
        ledger.is_rejoining = false;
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
    fn group_offset_in_a_gap_before_the_first_record_is_unmoved() {
        let progress = Progress { first: (6, 0), next: 10, committed: None, is_lost: true };
        assert_eq!([5, 6, 7].map(|offset| progress.is_unmoved(offset)), [true, true, false]);

        let progress = Progress { committed: Some(8), ..progress };
        assert_eq!([5, 8, 9].map(|offset| progress.is_unmoved(offset)), [false, true, false]);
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
