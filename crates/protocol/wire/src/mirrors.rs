//! The tagged fields in which Vltava's mirror messages travel, and those for the records that a failback saves.

use crate::tags::{MIRROR_REQUEST_TAG, MIRROR_TASK_TAG, MIRROR_UPDATE_TAG, SAVED_COPY_TAG};
use crate::{CopyReport, CopyRequest, DecodeError, Message, Reader, UnknownTags};
use crate::{MirrorReport, MirrorRequest, MirrorResponse, MirrorTask, MirrorUpdate};

/// A message that travels in a tagged field of another one.
pub trait Tagged: Message {
    /// The number of the field.
    const TAG: u32;
    /// The maximum number of array elements in the message.
    const MAX_ELEMENTS: usize = 4_000_000;

    /// Tagged fields that hold only this message. If it cannot be encoded, the receiver rejects the empty field.
    fn to_tags(&self) -> UnknownTags {
        let mut tags = UnknownTags::default();
        tags.push(Self::TAG, self.to_bytes(0).unwrap_or_default());
        tags
    }

    /// Whether these tagged fields hold such a message.
    fn is_in(tags: &UnknownTags) -> bool {
        tags.as_slice().iter().any(|(tag, _)| *tag == Self::TAG)
    }

    /// The message in these tagged fields. A missing field is an error.
    fn from_tags(tags: &UnknownTags) -> Result<Self, DecodeError> {
        let field = tags.as_slice().iter().find(|(tag, _)| *tag == Self::TAG);
        let mut reader = Reader::new(field.map(|(_, bytes)| bytes.clone()).unwrap_or_default());
        reader.limit_elements(Self::MAX_ELEMENTS);
        Self::decode(&mut reader, 0).and_then(|message| reader.finish().map(|()| message))
    }
}

impl Tagged for MirrorRequest {
    const TAG: u32 = MIRROR_REQUEST_TAG;
    // It is decoded before it is authorized.
    const MAX_ELEMENTS: usize = 1_000;
}

impl Tagged for MirrorResponse {
    const TAG: u32 = MIRROR_REQUEST_TAG;
}

impl Tagged for MirrorTask {
    const TAG: u32 = MIRROR_TASK_TAG;
}

impl Tagged for MirrorReport {
    const TAG: u32 = MIRROR_TASK_TAG;
}

impl Tagged for MirrorUpdate {
    const TAG: u32 = MIRROR_UPDATE_TAG;
}

impl Tagged for CopyRequest {
    const TAG: u32 = SAVED_COPY_TAG;
}

impl Tagged for CopyReport {
    const TAG: u32 = SAVED_COPY_TAG;
}
