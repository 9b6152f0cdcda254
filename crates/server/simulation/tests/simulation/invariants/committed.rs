//! `Committed`: the batches of one partition that any replica has seen committed.

use std::collections::BTreeMap;
use std::ops::Range;

use batch::Batches;
use replica_manager::partition::Partition;
use storage::{Isolation, Log};
use types::{LeaderEpoch, Offset};

use crate::history::violated;

/// The committed prefix of a log.
#[derive(Default)]
pub(super) struct Committed {
    /// The leader epoch and the CRC of each batch, by base offset.
    batches: BTreeMap<Offset, (LeaderEpoch, u32)>,
    /// Batches that were gone from a replica before they could be compared end here at the latest.
    unseen_end: Offset,
    /// A leader had gaps up to this offset, which its followers may copy.
    gaps_end: Offset,
    /// The topic is or was compacted, so each replica has gaps of its own.
    was_compacted: bool,
    pub(super) end: Offset,
    /// The leaders from this epoch on must have everything before `end`.
    pub(super) epoch: LeaderEpoch,
    /// A run has flipped bits. In the leader epoch of a log's last batch, that cannot be detected and is replicated.
    pub(super) may_have_flipped_epoch: bool,
}

impl Committed {
    pub(super) fn truncate(&mut self, end: Offset) {
        self.batches.retain(|&base, _| base < end);
        self.end = self.end.min(end);
    }

    /// Does a committed batch of this epoch end at this offset? True if the batches there were never seen.
    pub(super) fn has_boundary(&self, end: Offset, epoch: LeaderEpoch) -> bool {
        let has_epoch = self.batches.range(..end).next_back().is_some_and(|(_, batch)| batch.0 == epoch);
        end <= self.unseen_end || (has_epoch && (end == self.end || self.batches.contains_key(&end)))
    }

    /// A flipped epoch that exceeds the partition's is noticed later, and the batch then gets that of its predecessor.
    fn is_same_epoch(&self, base: Offset, known: LeaderEpoch, found: LeaderEpoch) -> bool {
        let is_previous = || self.batches.range(..base).next_back().is_some_and(|(_, batch)| batch.0 == found);
        known == found || self.may_have_flipped_epoch && ((known ^ found).count_ones() == 1 || is_previous())
    }

    /// A follower has only the gaps of compaction, those that it has recorded as known, and those that a leader had.
    pub(super) fn check_gap(&mut self, replica: &Partition, gap: Range<Offset>) -> Result<(), String> {
        if replica.is_leader() {
            self.gaps_end = self.gaps_end.max(gap.end);
        }
        // The gaps of a corrupt leader are not seen.
        let is_explained = gap.end <= self.gaps_end || self.was_compacted || self.may_have_flipped_epoch;
        if is_explained || gap.end <= replica.log().gap_limits().map_err(|error| error.to_string())?.known {
            return Ok(());
        }
        Err(format!("the committed offsets {gap:?} are missing"))
    }

    /// Compares the batches in a range of one replica with the known ones, and adds the new ones. Returns the gaps.
    pub(super) fn compare(
        &mut self,
        log: &Log,
        range: Range<Offset>,
        epoch: LeaderEpoch,
    ) -> Result<Vec<Range<Offset>>, String> {
        // Compaction removes batches, and records from batches.
        let is_compacted = log.options().compact;
        self.was_compacted |= is_compacted;
        let mut offset = range.start.max(log.local_start_offset());
        if offset > self.end {
            self.unseen_end = offset;
        }
        let epochs = log.epoch_starts().map_err(|error| error.to_string())?;
        if !epochs.is_sorted_by(|a, b| a.epoch < b.epoch && a.start_offset < b.start_offset) {
            violated(format!("P6: the epochs of {} do not increase: {epochs:?}", log.partition()));
        }
        let mut gaps = Vec::new();
        let mut expected = offset;
        while offset < range.end {
            let read = log.read(offset, 1 << 20, true, Isolation::LogEnd).map_err(|error| error.to_string())?;
            let Some(slice) = read.slice else { return Err(format!("no batch holds offset {offset}")) };
            let bytes = slice.read().map_err(|error| error.to_string())?;
            for batch in Batches::new(&bytes).map_while(Result::ok).take_while(|it| it.last_offset() < range.end) {
                let (base, found) = (batch.base_offset(), (batch.leader_epoch(), batch.crc()));
                if base > expected {
                    gaps.push(expected..base);
                }
                expected = batch.next_offset();
                match self.batches.get(&base) {
                    Some(known)
                        if self.is_same_epoch(base, known.0, found.0) && (is_compacted || known.1 == found.1) => {}
                    None if base >= self.end || base < self.unseen_end || is_compacted => {
                        self.batches.insert(base, found);
                    }
                    known => {
                        return Err(format!("offset {base} has epoch and CRC {found:?}, but {known:?} is committed"));
                    }
                }
                let cached = epochs.iter().rfind(|it| it.start_offset <= batch.last_offset()).map(|it| it.epoch);
                if cached != Some(found.0) {
                    let (name, epoch) = (log.partition(), found.0);
                    violated(format!("P6: offset {base} of {name} has epoch {epoch}, but the log has {epochs:?}"));
                }
                if batch.next_offset() > self.end {
                    (self.end, self.epoch) = (batch.next_offset(), self.epoch.max(epoch));
                }
            }
            offset = read.next_offset;
        }
        Ok(gaps)
    }
}
