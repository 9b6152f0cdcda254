//! Tagged fields that the schema does not define. They are kept unchanged, in tag order, and are written back.

use std::mem::ManuallyDrop;

use bytes::Bytes;

/// The tag numbers with their values. The box makes it one pointer wide.
type Fields = Box<Vec<(u32, Bytes)>>;

/// Unknown tagged fields; one pointer wide, because nearly every struct has none.
#[derive(Clone, Default, PartialEq)]
pub struct UnknownTags(ManuallyDrop<Option<Fields>>);

// The compiler's own drop code is too large to inline, so each struct of a message would call it to find no tags.
impl Drop for UnknownTags {
    #[inline]
    fn drop(&mut self) {
        if self.0.is_some() {
            self.clear();
        }
    }
}

impl std::fmt::Debug for UnknownTags {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("UnknownTags").field(&*self.0).finish()
    }
}

impl UnknownTags {
    /// Whether there are no unknown tags.
    pub fn is_empty(&self) -> bool {
        self.as_slice().is_empty()
    }

    /// The tag numbers and their values.
    #[inline]
    pub fn as_slice(&self) -> &[(u32, Bytes)] {
        self.0.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Adds a field, in any order. A message that has one number twice cannot be encoded.
    pub fn push(&mut self, tag: u32, value: Bytes) {
        let fields = self.0.get_or_insert_default();
        let index = fields.partition_point(|(number, _)| *number <= tag);
        fields.insert(index, (tag, value));
    }

    #[cold]
    fn clear(&mut self) {
        *self.0 = None;
    }

    pub(crate) fn remove(&mut self, tag: u32) {
        // Equality needs one form for "no fields".
        self.0.take_if(|fields| {
            fields.retain(|(number, _)| *number != tag);
            fields.is_empty()
        });
    }
}
