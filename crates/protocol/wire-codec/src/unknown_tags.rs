//! Tagged fields that the schema does not define. They are kept unchanged, in tag order, and are written back.

use bytes::Bytes;

/// Unknown tagged fields; one pointer wide, because nearly every struct has none.
#[derive(Clone, Debug, Default, PartialEq)]
#[expect(
    clippy::box_collection,
    reason = "every decoded struct carries one of these: it must be as small as a pointer"
)]
pub struct UnknownTags(Option<Box<Vec<(u32, Bytes)>>>);

impl UnknownTags {
    /// Whether there are no unknown tags.
    pub fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// The tag numbers and their values.
    pub fn as_slice(&self) -> &[(u32, Bytes)] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Adds a field, in any order. A message that has one number twice cannot be encoded.
    pub fn push(&mut self, tag: u32, value: Bytes) {
        let fields = self.0.get_or_insert_default();
        let index = fields.partition_point(|(number, _)| *number <= tag);
        fields.insert(index, (tag, value));
    }

    pub(crate) fn remove(&mut self, tag: u32) {
        // Equality needs one form for "no fields".
        self.0.take_if(|fields| {
            fields.retain(|(number, _)| *number != tag);
            fields.is_empty()
        });
    }
}
