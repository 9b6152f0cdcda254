//! The leader epoch that ties a share partition's offsets to one history of its log, as KIP-320 does for consumers.
//!
//! It is Vltava's tagged field in the stored records, WriteShareGroupState and the response of ReadShareGroupState.
//! Kafka ignores the field, so the epoch is unknown after a write by a Kafka leader or coordinator.

use types::{LeaderEpoch, Offset};
use wire::UnknownTags;

/// An int32 and an int64.
const TAG: u32 = 10_001;

/// The leader epoch of the last record that has a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LogEpoch {
    /// The epoch.
    pub epoch: LeaderEpoch,
    /// Its first offset in the log.
    pub start_offset: Offset,
}

impl LogEpoch {
    /// Decodes the field.
    pub fn from_tags(tags: &UnknownTags) -> Option<LogEpoch> {
        let (_, bytes) = tags.as_slice().iter().find(|(tag, _)| *tag == TAG)?;
        let (epoch, offset) = bytes.split_first_chunk::<4>()?;
        Some(LogEpoch { epoch: i32::from_be_bytes(*epoch), start_offset: i64::from_be_bytes(offset.try_into().ok()?) })
    }

    /// Appends the field to these tags, if the epoch is known.
    pub fn append(known: Option<LogEpoch>, mut tags: UnknownTags) -> UnknownTags {
        if let Some(LogEpoch { epoch, start_offset }) = known {
            tags.push(TAG, [&epoch.to_be_bytes()[..], &start_offset.to_be_bytes()[..]].concat().into());
        }
        tags
    }
}
