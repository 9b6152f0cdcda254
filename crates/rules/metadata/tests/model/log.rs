//! The model of a log.

use std::fmt;

use types::{LeaderEpoch, NO_EPOCH, Offset};

const CAPACITY: usize = 4;

/// The leader epoch of each record. A leader writes each offset once, so the offset and the epoch identify a record.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Log {
    epochs: [u8; CAPACITY],
    length: u8,
}

impl Log {
    fn records(&self) -> &[u8] {
        &self.epochs[..usize::from(self.length)]
    }

    pub fn end(&self) -> Offset {
        self.length.into()
    }

    pub fn append(&mut self, epoch: LeaderEpoch) {
        self.epochs[usize::from(self.length)] = epoch as u8;
        self.length += 1;
    }

    /// The records before this offset.
    pub fn up_to(mut self, end: Offset) -> Log {
        self.length = end.min(self.end()) as u8;
        self.epochs[usize::from(self.length)..].fill(0);
        self
    }

    pub fn epoch_at(&self, offset: Offset) -> Option<LeaderEpoch> {
        self.records().get(usize::try_from(offset).ok()?).map(|epoch| LeaderEpoch::from(*epoch))
    }

    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epoch_at(self.end() - 1).unwrap_or(NO_EPOCH)
    }

    /// The largest epoch that is not above this one, and its end offset. An epoch before all records ends at 0.
    pub fn end_of(&self, epoch: LeaderEpoch) -> (LeaderEpoch, Offset) {
        let end = self.records().partition_point(|own| LeaderEpoch::from(*own) <= epoch) as Offset;
        (self.epoch_at(end - 1).unwrap_or(epoch), end)
    }

    pub fn starts_with(&self, prefix: &Log) -> bool {
        self.records().starts_with(prefix.records())
    }

    pub fn diverges_from(&self, other: &Log) -> bool {
        !self.starts_with(other) && !other.starts_with(self)
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.records().fmt(f)
    }
}
