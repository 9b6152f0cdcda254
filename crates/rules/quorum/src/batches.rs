//! Fetched batches and the data that the state machine needs from them: offsets, epochs and control records.
//!
//! The driver, which does the state machine's I/O, checks the length and CRC of each batch in a Fetch response and
//! decodes the control batches. The state machine then checks that the batches continue its log, and only then are the
//! bytes appended unchanged.

use bytes::Bytes;
use types::{LeaderEpoch, Offset};

use crate::control::ControlRecord;

/// One record batch.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchInfo {
    /// The offset of its first record.
    pub base_offset: Offset,
    /// The offset of its last record.
    pub last_offset: Offset,
    /// Its partition leader epoch.
    pub epoch: LeaderEpoch,
    /// The records of a control batch, at consecutive offsets from `base_offset`. Empty for a data batch.
    pub control: Vec<ControlRecord>,
}

/// The batches of a Fetch response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batches {
    /// The bytes of all batches.
    pub bytes: Bytes,
    /// The batches, in the order in which they appear in `bytes`.
    pub batches: Vec<BatchInfo>,
}

impl Batches {
    /// Returns true if there are no batches.
    pub fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    /// Returns true if the batches follow `end_offset` without a gap, and their epochs never decrease and lie between
    /// `last_epoch` and `epoch`.
    /// `end_offset` and `last_epoch` describe the end of the local log, and `epoch` is the current leader epoch.
    pub(crate) fn continue_log(&self, end_offset: Offset, last_epoch: LeaderEpoch, epoch: LeaderEpoch) -> bool {
        let mut next_offset = end_offset;
        let mut previous_epoch = last_epoch;
        for batch in &self.batches {
            let follows = batch.base_offset == next_offset && batch.last_offset >= batch.base_offset;
            let in_order = previous_epoch <= batch.epoch && batch.epoch <= epoch;
            if !follows || !in_order {
                return false;
            }

            let Some(batch_end) = batch.last_offset.checked_add(1) else { return false };
            next_offset = batch_end;
            previous_epoch = batch.epoch;
        }
        true
    }

    /// The offset after the last batch.
    pub(crate) fn end_offset(&self) -> Option<Offset> {
        self.batches.last().map(|batch| batch.last_offset + 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(ranges: &[(Offset, Offset, LeaderEpoch)]) -> Batches {
        let batch = |&(base_offset, last_offset, epoch): &(Offset, Offset, LeaderEpoch)| BatchInfo {
            base_offset,
            last_offset,
            epoch,
            control: Vec::new(),
        };
        Batches { bytes: Bytes::new(), batches: ranges.iter().map(batch).collect() }
    }

    #[test]
    fn batches_must_continue_the_log() {
        assert!(batches(&[(10, 12, 3), (13, 13, 4)]).continue_log(10, 3, 4));
        assert!(batches(&[]).continue_log(10, 3, 4));
        for invalid in [
            &[(11, 12, 3)][..],
            &[(10, 9, 3)],
            &[(10, 12, 3), (14, 14, 4)],
            &[(10, 12, 5)],
            &[(10, 12, 2)],
            &[(10, 12, 4), (13, 14, 3)],
            &[(10, Offset::MAX, 3)],
        ] {
            assert!(!batches(invalid).continue_log(10, 3, 4), "{invalid:?}");
        }
    }
}
