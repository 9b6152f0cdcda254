//! The leader epoch cache (KIP-101): the start offset of each epoch. Followers use it to find where their logs diverge.
//!
//! Epochs and offsets both increase. A new entry removes the entries that conflict with it, because their batches no
//! longer exist.

use types::{LeaderEpoch, NO_EPOCH, NO_OFFSET, Offset};

use crate::format::epoch_file;

/// The first offset of an epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochStart {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Offset of its first record in this log.
    pub start_offset: Offset,
}

/// Where an epoch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    /// The largest epoch of the log that is not above the requested one, or -1 if there is none.
    pub epoch: LeaderEpoch,
    /// The offset after its last record, or -1 if there is none.
    pub end_offset: Offset,
}

impl EpochEnd {
    /// The result for an unknown epoch.
    pub const UNKNOWN: EpochEnd = EpochEnd { epoch: NO_EPOCH, end_offset: NO_OFFSET };
}

/// The epochs of one log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Epochs {
    entries: Vec<EpochStart>,
}

impl Epochs {
    /// Parses the content of `leader-epoch-checkpoint`.
    pub(crate) fn decode(content: &[u8]) -> Result<Epochs, String> {
        let mut epochs = Epochs::default();
        for (epoch, start_offset) in epoch_file::decode(content)? {
            epochs.assign(epoch, start_offset);
        }
        Ok(epochs)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        epoch_file::encode(self.entries.iter().map(|entry| (entry.epoch, entry.start_offset)))
    }

    pub(crate) fn entries(&self) -> &[EpochStart] {
        &self.entries
    }

    pub(crate) fn latest(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Records that a batch of this epoch is at this offset. Returns false and changes nothing if the latest entry
    /// already covers it, or if either number is negative.
    pub(crate) fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        let known = self.entries.last().is_some_and(|last| last.epoch == epoch && last.start_offset <= start_offset);
        if epoch < 0 || start_offset < 0 || known {
            return false;
        }
        // An entry with a higher epoch, or one that starts at or after this offset, describes batches that were
        // replaced.
        while self.entries.last().is_some_and(|last| last.epoch > epoch || last.start_offset >= start_offset) {
            self.entries.pop();
        }
        // If the removal has left this epoch as the latest, it keeps its earlier start.
        if self.latest() != Some(epoch) {
            self.entries.push(EpochStart { epoch, start_offset });
        }
        if let [.., previous, last] = &self.entries[..] {
            debug_assert!(previous.epoch < last.epoch, "leader epochs do not ascend");
            debug_assert!(previous.start_offset < last.start_offset, "the start offsets of epochs do not ascend");
        }
        true
    }

    /// Returns the end of the epoch in a log that ends at `log_end`.
    pub(crate) fn end_of(&self, epoch: LeaderEpoch, log_end: Offset) -> EpochEnd {
        if epoch < 0 {
            return EpochEnd::UNKNOWN;
        }
        if self.latest() == Some(epoch) {
            return EpochEnd { epoch, end_offset: log_end };
        }
        // An epoch ends where the next higher one starts. `above` is the index of that one.
        let above = self.entries.partition_point(|entry| entry.epoch <= epoch);
        match (above.checked_sub(1), self.entries.get(above)) {
            // The epoch is later than any in this log, or the log has none.
            (_, None) => EpochEnd::UNKNOWN,
            // The epoch predates all entries, so the follower may continue from the first known offset.
            (None, Some(first)) => EpochEnd { epoch, end_offset: first.start_offset },
            (Some(floor), Some(next)) => EpochEnd { epoch: self.entries[floor].epoch, end_offset: next.start_offset },
        }
    }

    /// The epoch of the record at this offset.
    pub(crate) fn epoch_of(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        Some(self.entries[after.checked_sub(1)?].epoch)
    }

    /// The start offset of the first epoch that begins after `offset`, or `Offset::MAX`.
    pub(crate) fn next_start(&self, offset: Offset) -> Offset {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        self.entries.get(after).map_or(Offset::MAX, |entry| entry.start_offset)
    }

    /// Removes the entries from this offset on. Returns true if anything changed.
    pub(crate) fn truncate_end(&mut self, log_end: Offset) -> bool {
        let before = self.entries.len();
        self.entries.retain(|entry| entry.start_offset < log_end);
        self.entries.len() != before
    }

    /// Removes the entries before this offset. Returns true if anything changed.
    pub(crate) fn truncate_start(&mut self, log_start: Offset) -> bool {
        let after = self.entries.partition_point(|entry| entry.start_offset <= log_start);
        let Some(floor) = after.checked_sub(1) else { return false };
        let changed = floor > 0 || self.entries[floor].start_offset != log_start;
        // The epoch that contains the new log start stays, and begins there.
        self.entries.drain(..floor);
        self.entries[0].start_offset = log_start;
        changed
    }

    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn epochs(entries: &[(i32, i64)]) -> Epochs {
        let mut epochs = Epochs::default();
        for &(epoch, offset) in entries {
            epochs.assign(epoch, offset);
        }
        epochs
    }

    #[test]
    fn end_of_an_epoch_is_the_start_of_the_next_one() {
        let epochs = epochs(&[(1, 0), (3, 10), (7, 25)]);
        let end = |epoch| {
            let end = epochs.end_of(epoch, 40);
            (end.epoch, end.end_offset)
        };
        assert_eq!(end(0), (0, 0), "older than everything");
        assert_eq!(end(1), (1, 10));
        assert_eq!(end(2), (1, 10), "the largest epoch that is not above");
        assert_eq!(end(3), (3, 25));
        assert_eq!(end(7), (7, 40));
        assert_eq!(end(8), (-1, -1), "never seen");
        assert_eq!(end(-1), (-1, -1));
    }

    #[test]
    fn contradicted_entries_are_removed() {
        assert_eq!(epochs(&[(1, 0), (3, 10), (4, 20), (5, 10)]), epochs(&[(1, 0), (5, 10)]));
        assert_eq!(epochs(&[(1, 0), (3, 10), (2, 10)]), epochs(&[(1, 0), (2, 10)]), "the last append wins");
        assert_eq!(epochs(&[(1, 0), (3, 10), (4, 20), (3, 25)]), epochs(&[(1, 0), (3, 10)]));
        assert_eq!(epochs(&[(1, 5), (1, 9)]), epochs(&[(1, 5)]));
    }

    #[test]
    fn both_ends_can_be_truncated() {
        let mut truncated = epochs(&[(1, 0), (3, 10), (7, 25)]);
        assert!(truncated.truncate_start(12));
        assert_eq!(truncated, epochs(&[(3, 12), (7, 25)]));
        assert!(!truncated.truncate_start(12));
        assert!(truncated.truncate_end(25));
        assert_eq!(truncated, epochs(&[(3, 12)]));
        assert!(truncated.truncate_end(0));
        assert_eq!(truncated, Epochs::default());
        assert!(!truncated.truncate_start(5));
    }

    #[test]
    fn epoch_of_an_offset_is_that_of_its_batch() {
        let epochs = epochs(&[(1, 5), (3, 10)]);
        assert_eq!([4, 5, 9, 10, 99].map(|offset| epochs.epoch_of(offset)), [None, Some(1), Some(1), Some(3), Some(3)]);
    }

    proptest! {
        #[test]
        fn epochs_and_offsets_always_increase(steps in prop::collection::vec((0i32..20, 0i64..100, 0u8..4), 0..40)) {
            let mut epochs = Epochs::default();
            for (epoch, offset, action) in steps {
                match action {
                    0 => { epochs.truncate_end(offset); }
                    1 => { epochs.truncate_start(offset); }
                    _ => { epochs.assign(epoch, offset); }
                }
                prop_assert!(epochs.entries.windows(2).all(|p| p[0].epoch < p[1].epoch && p[0].start_offset < p[1].start_offset));
                prop_assert_eq!(&Epochs::decode(&epochs.encode()).unwrap(), &epochs);
            }
        }
    }
}
