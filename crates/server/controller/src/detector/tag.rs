//! A probe and its response travel in a tagged field of ApiVersions, which every listener serves. A node that does not
//! know the field responds without it.

use metadata::controller::MAX_BROKERS;
use wire::tags::PROBE_TAG;
use wire::{Message, Reader, UnknownTags};

/// Does an ApiVersions request or response have the field?
pub fn is_in(tags: &UnknownTags) -> bool {
    tags.as_slice().iter().any(|(tag, _)| *tag == PROBE_TAG)
}

/// `None` if the field is absent or invalid.
pub fn read<M: Message>(tags: &UnknownTags) -> Option<M> {
    let (_, bytes) = tags.as_slice().iter().find(|(tag, _)| *tag == PROBE_TAG)?;
    let mut reader = Reader::new(bytes.clone());
    reader.limit_elements(MAX_BROKERS);
    M::decode(&mut reader, 0).ok()
}

pub fn write<M: Message>(message: &M) -> UnknownTags {
    let mut tags = UnknownTags::default();
    tags.push(PROBE_TAG, message.to_bytes(0).unwrap_or_default());
    tags
}
