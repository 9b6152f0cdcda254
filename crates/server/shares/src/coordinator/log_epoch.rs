//! The leader epoch that ties a share partition's offsets to one history of its log, as KIP-320 does for consumers.
//!
//! It is Vltava's tagged field in the stored records, WriteShareGroupState and the response of ReadShareGroupState.
//! Kafka ignores the field, so the epoch is unknown after a write by a Kafka leader or coordinator.

use types::{LeaderEpoch, Offset};
use wire::UnknownTags;
use wire::tags::SHARE_LOG_EPOCH_TAG;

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
    /// Decodes the field.
    pub fn from_tags(tags: &UnknownTags) -> Option<LogEpoch> {
        let (_, bytes) = tags.as_slice().iter().find(|(tag, _)| *tag == SHARE_LOG_EPOCH_TAG)?;
        let (epoch, rest) = bytes.split_first_chunk::<4>()?;
        let epoch = i32::from_be_bytes(*epoch);
        let Some((offset, rest)) = rest.split_first_chunk::<8>() else { return Some(LogEpoch::Reset(epoch)) };
        let previous = i32::from_be_bytes(*rest.first_chunk::<4>()?);
        Some(LogEpoch::Record { epoch, start_offset: i64::from_be_bytes(*offset), previous })
    }

    /// Appends the field to these tags, if the epoch is known.
    pub fn append(known: Option<LogEpoch>, mut tags: UnknownTags) -> UnknownTags {
        let bytes: Vec<u8> = match known {
            None => return tags,
            Some(LogEpoch::Reset(epoch)) => epoch.to_be_bytes().to_vec(),
            Some(LogEpoch::Record { epoch, start_offset, previous }) => {
                [&epoch.to_be_bytes()[..], &start_offset.to_be_bytes()[..], &previous.to_be_bytes()[..]].concat()
            }
        };
        tags.push(SHARE_LOG_EPOCH_TAG, bytes.into());
        tags
    }
}
