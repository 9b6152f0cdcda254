//! The codec behind the generated accessors of Vltava's private tagged fields.
//!
//! A private field stays among its struct's [`UnknownTags`] until an accessor reads it. So it adds nothing to the size
//! of the struct, and a malformed value does not fail the message.

use bytes::Bytes;

use crate::{DecodeError, Message, Reader, UnknownTags};

/// A big-endian integer, or a struct of them that the schema declares as `fixed`.
pub trait Fixed: Sized {
    /// The size with all optional parts.
    const MAX_BYTES: usize;

    /// Reads a value from the front. A missing integer consumes the rest, so that no later part is read from it.
    fn read(bytes: &mut &[u8]) -> Option<Self>;

    /// Appends the value up to its first absent part. Returns whether all parts were present.
    fn write(&self, bytes: &mut Vec<u8>) -> bool;
}

macro_rules! integers {
    ($($integer:ty),*) => {$(
        impl Fixed for $integer {
            const MAX_BYTES: usize = size_of::<Self>();

            #[inline]
            fn read(bytes: &mut &[u8]) -> Option<Self> {
                let (first, rest) = std::mem::take(bytes).split_first_chunk()?;
                *bytes = rest;
                Some(Self::from_be_bytes(*first))
            }

            #[inline]
            fn write(&self, bytes: &mut Vec<u8>) -> bool {
                bytes.extend_from_slice(&self.to_be_bytes());
                true
            }
        }
    )*};
}

integers!(i8, i32, u32, i64);

impl<T: Fixed> Fixed for Option<T> {
    const MAX_BYTES: usize = T::MAX_BYTES;

    fn read(bytes: &mut &[u8]) -> Option<Self> {
        Some(T::read(bytes))
    }

    fn write(&self, bytes: &mut Vec<u8>) -> bool {
        self.as_ref().is_some_and(|value| value.write(bytes))
    }
}

/// The bytes of a field.
#[inline]
pub fn bytes(tags: &UnknownTags, tag: u32) -> Option<&Bytes> {
    tags.as_slice().iter().find(|(number, _)| *number == tag).map(|(_, bytes)| bytes)
}

/// The text of a field. `None` if it is absent or not UTF-8.
pub fn text(tags: &UnknownTags, tag: u32) -> Option<&str> {
    str::from_utf8(bytes(tags, tag)?).ok()
}

/// The value of a field. `None` if it is absent or too short, or with `is_exact` if bytes follow the value.
#[inline]
pub fn fixed<T: Fixed>(tags: &UnknownTags, tag: u32, is_exact: bool) -> Option<T> {
    let mut rest = &bytes(tags, tag)?[..];
    T::read(&mut rest).filter(|_| !is_exact || rest.is_empty())
}

/// The message in a field. An absent field counts as a truncated one.
/// It has version 0. With `is_exact`, bytes after it are an error. `max_elements` limits its array elements and unknown
/// tagged fields.
pub fn data<M: Message>(tags: &UnknownTags, tag: u32, is_exact: bool, max_elements: usize) -> Result<M, DecodeError> {
    let mut reader = Reader::new(bytes(tags, tag).ok_or(DecodeError::Truncated)?.clone());
    reader.limit_elements(max_elements);
    let message = M::decode(&mut reader, 0)?;
    if is_exact {
        reader.finish()?;
    }
    Ok(message)
}

/// Adds, replaces or removes a field.
pub fn set_bytes(tags: &mut UnknownTags, tag: u32, value: Option<Bytes>) {
    tags.remove(tag);
    if let Some(value) = value {
        tags.push(tag, value);
    }
}

/// Adds, replaces or removes a field with a fixed layout.
pub fn set_fixed<T: Fixed>(tags: &mut UnknownTags, tag: u32, value: Option<T>) {
    let encoded = value.map(|value| {
        let mut bytes = Vec::with_capacity(T::MAX_BYTES);
        // The result only says whether optional parts were omitted, which is valid.
        value.write(&mut bytes);
        bytes.into()
    });
    set_bytes(tags, tag, encoded);
}

/// Adds or replaces a field with a message. If that cannot be encoded, the receiver rejects the empty field.
pub fn set_data<M: Message>(tags: &mut UnknownTags, tag: u32, message: &M) {
    set_bytes(tags, tag, Some(message.to_bytes(0).unwrap_or_default()));
}
