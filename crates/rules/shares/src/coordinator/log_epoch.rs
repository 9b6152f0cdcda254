//! The leader epoch that ties a share partition's offsets to one history of its log, as KIP-320 does for consumers.
//!
//! It is Vltava's tagged field in the stored records, WriteShareGroupState and the response of ReadShareGroupState.
//! Kafka ignores the field, so the epoch is unknown after a write by a Kafka leader or coordinator.

use types::{LeaderEpoch, Offset};
use wire::tags::ShareLogEpochField;

/// What is known about the log that a state refers to. A greater value replaces a smaller one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogEpoch {
    /// The start offset was set while the partition had this epoch. No record of a later epoch is finished.
    Reset(LeaderEpoch),
    /// The last record that has a state.
    Record {
        /// Its epoch.
        epoch: LeaderEpoch,
        /// The first offset of that epoch in the log.
        start_offset: Offset,
        /// The epoch of the record before that offset, or -1.
        previous: LeaderEpoch,
    },
}

impl LogEpoch {
    /// Reads the tagged field. Returns `None` if it has a start offset but no previous epoch.
    pub fn from_field(field: ShareLogEpochField) -> Option<LogEpoch> {
        let Some(start_offset) = field.start_offset else { return Some(LogEpoch::Reset(field.epoch)) };
        Some(LogEpoch::Record { epoch: field.epoch, start_offset, previous: field.previous_epoch? })
    }

    /// The value of the tagged field.
    pub fn to_field(self) -> ShareLogEpochField {
        match self {
            LogEpoch::Reset(epoch) => ShareLogEpochField { epoch, start_offset: None, previous_epoch: None },
            LogEpoch::Record { epoch, start_offset, previous } => {
                ShareLogEpochField { epoch, start_offset: Some(start_offset), previous_epoch: Some(previous) }
            }
        }
    }
}
