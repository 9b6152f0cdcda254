//! The state machine's view of the log: start, end and durable offsets, epochs and snapshots.
//!
//! The driver owns the log. This view is updated with every output that changes the log and every input that reports a
//! change, so the two always agree. The epoch table grows with elections and is truncated with the log.

use std::collections::BTreeMap;

use types::{LeaderEpoch, Offset};

use crate::checkpoint::SnapshotId;
use crate::origin::LogIdentity;
use crate::voters::VoterSet;

/// Where an epoch begins in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// The offset of its first record.
    pub start_offset: Offset,
}

/// Where an epoch ends in a log. Ordered by epoch, then by offset, which is how elections compare logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EpochEnd {
    /// The requested epoch, or the largest earlier epoch in the log.
    pub epoch: LeaderEpoch,
    /// The offset after its last record.
    pub end_offset: Offset,
}

impl std::fmt::Display for EpochEnd {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "offset {} in epoch {}", self.end_offset, self.epoch)
    }
}

/// A snapshot on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The snapshot id.
    pub id: SnapshotId,
    /// The length of its file.
    pub size_bytes: i64,
}

/// The state of the log at startup, with the control records of the latest snapshot and of the log.
#[derive(Clone, Debug, Default)]
pub struct RecoveredLog {
    /// The log start offset.
    pub start_offset: Offset,
    /// The offset of the next record.
    pub end_offset: Offset,
    /// The offset up to which the log is durable. It is the end offset if the driver fsyncs the log on opening it.
    pub synced_end_offset: Offset,
    /// The epochs of the log, ascending (`leader-epoch-checkpoint`, or rebuilt from the log).
    pub epochs: Vec<EpochStart>,
    /// Complete snapshots; the bootstrap checkpoint `0-0` may be among them.
    pub snapshots: Vec<SnapshotInfo>,
    /// The kraft.version levels with their record offsets. A snapshot's level has the offset `end_offset - 1`.
    pub kraft_versions: Vec<(Offset, i16)>,
    /// The voter sets with their record offsets, as in `kraft_versions`. The bootstrap checkpoint's set has offset −1.
    pub voters: Vec<(Offset, VoterSet)>,
    /// The last `Quorum::log_identity` that was stored.
    pub identity: Option<LogIdentity>,
    /// Positions up to which the log was committed before this start, in any order.
    pub committed: Vec<EpochEnd>,
}

/// The result of validating a replica's fetch offset and last fetched epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position {
    /// The logs are equal up to the fetch offset.
    Valid,
    /// The logs diverge, at this epoch end or earlier.
    Diverging(EpochEnd),
    /// The replica must fetch this snapshot instead of the log.
    Snapshot(SnapshotId),
}

/// The offsets, the epoch table and the snapshots of the local log. `snapshots` maps each id to the file's size.
#[derive(Clone, Debug, Hash)]
pub(crate) struct LogView {
    start_offset: Offset,
    end_offset: Offset,
    synced_end_offset: Offset,
    epochs: Vec<EpochStart>,
    snapshots: BTreeMap<SnapshotId, i64>,
}

impl LogView {
    /// The view of the log that the driver has found at startup. The bootstrap checkpoint, which formatting writes,
    /// does not count as a snapshot, because it is never sent to another replica.
    pub(crate) fn new(recovered: &RecoveredLog) -> LogView {
        assert!(
            0 <= recovered.start_offset && recovered.start_offset <= recovered.end_offset,
            "the log start offset must be between 0 and the log end offset"
        );
        let view = LogView {
            start_offset: recovered.start_offset,
            end_offset: recovered.end_offset,
            synced_end_offset: recovered.synced_end_offset.clamp(recovered.start_offset, recovered.end_offset),
            epochs: recovered.epochs.clone(),
            snapshots: recovered
                .snapshots
                .iter()
                .filter(|snapshot| snapshot.id != SnapshotId::BOOTSTRAP)
                .map(|snapshot| (snapshot.id, snapshot.size_bytes))
                .collect(),
        };

        // Records are deleted only once a snapshot covers them. Without one, the state before the log's start would be
        // lost.
        assert!(view.start_offset == 0 || !view.snapshots.is_empty(), "a log that starts above 0 has a snapshot");
        view
    }

    pub(crate) fn start_offset(&self) -> Offset {
        self.start_offset
    }

    pub(crate) fn end_offset(&self) -> Offset {
        self.end_offset
    }

    pub(crate) fn synced_end_offset(&self) -> Offset {
        self.synced_end_offset
    }

    /// The epoch of the last record. If the log is empty, the epoch of the latest snapshot, or 0 without a snapshot.
    pub(crate) fn last_epoch(&self) -> LeaderEpoch {
        match self.epochs.last() {
            Some(last) => last.epoch,
            None => self.latest_snapshot().map_or(0, |id| id.epoch),
        }
    }

    /// The epoch of the record before `end_offset`, if the log contains that record.
    pub(crate) fn epoch_before(&self, end_offset: Offset) -> Option<LeaderEpoch> {
        if end_offset <= self.start_offset || end_offset > self.end_offset {
            return None;
        }
        self.epochs.iter().rfind(|entry| entry.start_offset < end_offset).map(|entry| entry.epoch)
    }

    pub(crate) fn epochs(&self) -> &[EpochStart] {
        &self.epochs
    }

    pub(crate) fn end(&self) -> EpochEnd {
        EpochEnd { epoch: self.last_epoch(), end_offset: self.end_offset }
    }

    /// Pairs `end_offset` with the epoch of the preceding record, taken from the log or the latest snapshot.
    pub(crate) fn position_at(&self, end_offset: Offset) -> Option<EpochEnd> {
        let snapshot = self.latest_snapshot().filter(|id| id.end_offset == end_offset);
        let epoch = self.epoch_before(end_offset).or(snapshot.map(|id| id.epoch))?;
        Some(EpochEnd { epoch, end_offset })
    }

    /// The end of the largest epoch not above `epoch`.
    pub(crate) fn end_offset_for_epoch(&self, epoch: LeaderEpoch) -> EpochEnd {
        // The index of the first later epoch, whose start is the wanted end.
        let above = self.epochs.partition_point(|entry| entry.epoch <= epoch);
        // Without a later epoch, the wanted one is the log's last.
        let Some(next) = self.epochs.get(above) else {
            return EpochEnd { epoch: self.last_epoch(), end_offset: self.end_offset };
        };

        let end_offset = next.start_offset;
        match above.checked_sub(1).and_then(|index| self.epochs.get(index)) {
            Some(entry) => EpochEnd { epoch: entry.epoch, end_offset },
            // The log has no such epoch, but the snapshot before it may end with one.
            None => match self.earliest_snapshot() {
                Some(id) if id.end_offset == end_offset => EpochEnd { epoch: id.epoch, end_offset },
                // Nothing is known about earlier epochs, so the requested one ends where the log's first epoch starts.
                _ => EpochEnd { epoch, end_offset },
            },
        }
    }

    /// Validates the fetch position of a replica whose log ends at `offset` with a record of `epoch`.
    pub(crate) fn position_of(&self, offset: Offset, epoch: LeaderEpoch) -> Position {
        if offset == 0 {
            // An empty replica catches up faster from a snapshot than from the whole log.
            return self.latest_snapshot().map_or(Position::Valid, Position::Snapshot);
        }
        // The log cannot show where the replica's log ends or diverges if that is before the log's start.
        if let (Some(earliest), Some(latest)) = (self.earliest_snapshot(), self.latest_snapshot()) {
            let before_start = offset < self.start_offset;
            let differs_at_start = self.start_offset > 0 && offset == self.start_offset && epoch != earliest.epoch;
            let predates_snapshot = self.start_offset > 0 && epoch < earliest.epoch;
            if before_start || differs_at_start || predates_snapshot {
                return Position::Snapshot(latest);
            }
        }

        // The logs are equal up to `offset` if this log has the same epoch, and it reaches at least that far.
        let end = self.end_offset_for_epoch(epoch);
        if end.epoch != epoch || end.end_offset < offset { Position::Diverging(end) } else { Position::Valid }
    }

    /// The offset to truncate to when the leader reports the diverging epoch `end`.
    pub(crate) fn truncation_for(&self, end: EpochEnd) -> Offset {
        let own = self.end_offset_for_epoch(end.epoch);
        // If both logs have the epoch, they agree up to the lower of its two ends. Otherwise the log is truncated to
        // the end of its own earlier epoch, and the next fetch compares again. Epoch 0 has no earlier one.
        let offset =
            if own.epoch == end.epoch || end.epoch == 0 { own.end_offset.min(end.end_offset) } else { own.end_offset };
        offset.min(self.end_offset)
    }

    /// Records an append in `epoch` that ends at `end_offset`.
    pub(crate) fn append(&mut self, epoch: LeaderEpoch, end_offset: Offset) {
        assert!(end_offset >= self.end_offset, "an append does not shorten the log");
        if end_offset > self.end_offset && self.epochs.last().is_none_or(|last| last.epoch < epoch) {
            self.epochs.push(EpochStart { epoch, start_offset: self.end_offset });
        }
        self.end_offset = end_offset;
    }

    /// Records a truncation to `end_offset`.
    pub(crate) fn truncate(&mut self, end_offset: Offset) {
        self.end_offset = end_offset.clamp(self.start_offset, self.end_offset);
        self.synced_end_offset = self.synced_end_offset.min(self.end_offset);
        self.epochs.retain(|entry| entry.start_offset < self.end_offset);
    }

    /// Records that the log is durable up to `end_offset`.
    pub(crate) fn synced(&mut self, end_offset: Offset) {
        self.synced_end_offset = self.synced_end_offset.max(end_offset.min(self.end_offset));
    }

    /// Records a snapshot that this replica has written.
    pub(crate) fn snapshot_stored(&mut self, snapshot: SnapshotInfo) {
        if snapshot.id != SnapshotId::BOOTSTRAP {
            self.snapshots.insert(snapshot.id, snapshot.size_bytes);
        }
    }

    /// Advances the log start offset and drops the snapshots that end before it.
    pub(crate) fn start_advanced(&mut self, start_offset: Offset) {
        self.start_offset = start_offset.clamp(self.start_offset, self.end_offset);
        let start_offset = self.start_offset;
        self.snapshots.retain(|id, _| id.end_offset >= start_offset);

        // Keeps the epoch that contains the new start offset, and moves its start there.
        let first_kept = self.epochs.partition_point(|entry| entry.start_offset <= start_offset).saturating_sub(1);
        self.epochs.drain(..first_kept);
        if let Some(first) = self.epochs.first_mut() {
            first.start_offset = first.start_offset.max(start_offset);
        }
    }

    /// Records that a snapshot replaced the whole log.
    pub(crate) fn replaced_by(&mut self, snapshot: SnapshotInfo) {
        self.start_offset = snapshot.id.end_offset;
        self.end_offset = snapshot.id.end_offset;
        self.synced_end_offset = snapshot.id.end_offset;
        self.epochs.clear();
        self.snapshots = BTreeMap::from([(snapshot.id, snapshot.size_bytes)]);
    }

    pub(crate) fn latest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots.keys().next_back().copied()
    }

    fn earliest_snapshot(&self) -> Option<SnapshotId> {
        self.snapshots.keys().next().copied()
    }

    pub(crate) fn snapshot_size(&self, id: SnapshotId) -> Option<i64> {
        self.snapshots.get(&id).copied()
    }

    /// Returns true if the snapshot is ahead of the log and so can replace it.
    pub(crate) fn is_behind(&self, id: SnapshotId) -> bool {
        (id.epoch, id.end_offset) > (self.last_epoch(), self.end_offset)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log(end_offset: Offset, epochs: &[(LeaderEpoch, Offset)]) -> LogView {
        LogView::new(&RecoveredLog {
            end_offset,
            synced_end_offset: end_offset,
            epochs: epochs.iter().map(|&(epoch, start_offset)| EpochStart { epoch, start_offset }).collect(),
            ..RecoveredLog::default()
        })
    }

    fn end(epoch: LeaderEpoch, end_offset: Offset) -> EpochEnd {
        EpochEnd { epoch, end_offset }
    }

    #[test]
    fn end_of_an_epoch_is_the_start_of_the_next() {
        let log = log(30, &[(1, 0), (3, 10), (5, 20)]);
        assert_eq!(log.end_offset_for_epoch(1), end(1, 10));
        assert_eq!(log.end_offset_for_epoch(4), end(3, 20));
        assert_eq!(log.end_offset_for_epoch(5), end(5, 30));
        assert_eq!(log.end_offset_for_epoch(9), end(5, 30));
        assert_eq!(log.end_offset_for_epoch(0), end(0, 0));
    }

    #[test]
    fn position_beyond_the_epochs_end_diverges() {
        let log = log(30, &[(1, 0), (3, 10), (5, 20)]);
        assert_eq!(log.position_of(10, 1), Position::Valid);
        assert_eq!(log.position_of(11, 1), Position::Diverging(end(1, 10)));
        assert_eq!(log.position_of(25, 4), Position::Diverging(end(3, 20)));
        assert_eq!(log.position_of(30, 5), Position::Valid);
        assert_eq!(log.position_of(0, 0), Position::Valid);
    }

    #[test]
    fn divergence_converges_within_the_number_of_epochs() {
        let leader = log(30, &[(1, 0), (4, 10), (6, 20)]);
        let mut follower = log(40, &[(1, 0), (2, 5), (3, 8), (5, 30)]);
        let mut rounds = 0;
        while let Position::Diverging(at) = leader.position_of(follower.end_offset(), follower.last_epoch()) {
            let truncation = follower.truncation_for(at);
            assert!(truncation < follower.end_offset(), "every round makes progress");
            follower.truncate(truncation);
            rounds += 1;
        }
        assert!(rounds <= 4);
        assert_eq!((follower.end_offset(), follower.last_epoch()), (5, 1));
    }

    #[test]
    fn fetch_below_the_log_start_offset_gets_a_snapshot() {
        let id = SnapshotId::new(10, 1);
        let mut log = log(30, &[(1, 0), (3, 10), (5, 20)]);
        log.snapshot_stored(SnapshotInfo { id, size_bytes: 7 });
        assert_eq!(log.position_of(5, 1), Position::Valid);
        log.start_advanced(10);
        assert_eq!(log.position_of(5, 1), Position::Snapshot(id));
        assert_eq!(log.position_of(10, 1), Position::Valid, "the snapshot ends exactly there");
        assert_eq!(log.position_of(10, 0), Position::Snapshot(id));
        assert_eq!(log.position_of(0, 0), Position::Snapshot(id));
        assert_eq!(log.position_of(25, 5), Position::Valid);
    }

    #[test]
    fn truncation_drops_epochs_and_lowers_the_durable_offset() {
        let mut log = log(30, &[(1, 0), (3, 10), (5, 20)]);
        log.truncate(15);
        assert_eq!((log.last_epoch(), log.end_offset(), log.synced_end_offset()), (3, 15, 15));
        log.append(7, 18);
        assert_eq!((log.last_epoch(), log.synced_end_offset()), (7, 15));
        assert_eq!(log.end_offset_for_epoch(6), end(3, 15));
    }

    #[test]
    fn installed_snapshot_replaces_the_whole_log() {
        let mut log = log(30, &[(1, 0)]);
        let id = SnapshotId::new(100, 8);
        assert!(log.is_behind(id));
        log.replaced_by(SnapshotInfo { id, size_bytes: 7 });
        assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (100, 100, 8));
        assert!(!log.is_behind(id));
        assert_eq!(log.position_of(100, 8), Position::Valid);
    }
}
