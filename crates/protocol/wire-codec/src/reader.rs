//! `Reader`: walks over received bytes. Texts, bytes and records it returns share the buffer. Only a text that is not
//! valid UTF-8 is copied.
//!
//! Whether lengths are compact is a state of the reader, set for each message by `Message::decode`.

use bytes::Bytes;
use types::Str;

use crate::error::DecodeError;
use crate::unknown_tags::UnknownTags;
use crate::value::Value;

/// The longest text that Kafka reads or writes.
pub const MAX_TEXT_LENGTH: usize = i16::MAX as usize;

/// The maximum initial allocation for an array. It grows beyond that only as its elements are decoded.
const INITIAL_ARRAY_BYTES: usize = 64 * 1024;

/// A copied text counts as one element per this many bytes, so that the limits on elements also bound the copies.
const COPIED_BYTES_PER_ELEMENT: usize = 512;

/// A position in received bytes.
#[derive(Clone, Debug)]
pub struct Reader {
    bytes: Bytes,
    position: usize,
    /// Where the readable bytes end. Within a tagged field, that is the end of the field.
    end: usize,
    flexible: bool,
    /// The remaining memory budget for array elements and unknown tagged fields, in bytes.
    memory_left: usize,
    /// The remaining number of such elements that are allowed.
    elements: usize,
}

/// The memory budget for elements is this many times the input's length, plus `BASE_MEMORY_BYTES`. A string of one byte
/// takes 32 bytes in memory.
const MEMORY_FACTOR: usize = 4;
const BASE_MEMORY_BYTES: usize = 32 * 1024 * 1024;

impl Reader {
    /// A reader at the beginning of these bytes.
    pub fn new(bytes: Bytes) -> Reader {
        let end = bytes.len();
        let memory_left = BASE_MEMORY_BYTES.saturating_add(end.saturating_mul(MEMORY_FACTOR));
        Reader { bytes, position: 0, end, flexible: false, memory_left, elements: usize::MAX }
    }

    /// Limits the total number of further array elements and unknown tagged fields. Each one costs the handler time and
    /// memory, however short it is.
    pub fn limit_elements(&mut self, most: usize) {
        self.elements = most;
    }

    /// The remaining number of elements that are allowed.
    pub fn elements_left(&self) -> usize {
        self.elements
    }

    /// How many bytes are left.
    pub fn remaining(&self) -> usize {
        self.end - self.position
    }

    /// The remaining bytes. The position does not advance.
    pub fn rest(&self) -> Bytes {
        self.bytes.slice(self.position..self.end)
    }

    /// Fails if any bytes remain.
    pub fn finish(&self) -> Result<(), DecodeError> {
        match self.remaining() {
            0 => Ok(()),
            left => Err(DecodeError::TrailingBytes(left)),
        }
    }

    /// Whether the reader uses compact lengths and tagged fields.
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Chooses between compact and fixed lengths.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// The next bytes, sharing the buffer.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<Bytes, DecodeError> {
        if length > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let start = self.position;
        self.position += length;
        Ok(self.bytes.slice(start..self.position))
    }

    /// The next `N` bytes by value.
    pub fn fixed<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        if N > self.remaining() {
            return Err(DecodeError::Truncated);
        }
        let bytes = self.bytes[self.position..].first_chunk::<N>().ok_or(DecodeError::Truncated)?;
        self.position += N;
        Ok(*bytes)
    }

    /// An unsigned varint of one to five bytes. Non-minimal encodings are accepted.
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeError> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.fixed()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong)
    }

    /// An unsigned integer of one to ten bytes.
    pub fn unsigned_varlong(&mut self) -> Result<u64, DecodeError> {
        let mut value = 0;
        for shift in (0..70).step_by(7) {
            let [byte] = self.fixed()?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(DecodeError::VarintTooLong)
    }

    /// A signed integer of one to five bytes, zigzag.
    pub fn varint(&mut self) -> Result<i32, DecodeError> {
        let value = self.unsigned_varint()?;
        Ok((value >> 1) as i32 ^ -((value & 1) as i32))
    }

    /// A signed integer of one to ten bytes, zigzag.
    pub fn varlong(&mut self) -> Result<i64, DecodeError> {
        let value = self.unsigned_varlong()?;
        Ok((value >> 1) as i64 ^ -((value & 1) as i64))
    }

    /// The next value of this type.
    pub fn get<T: Value>(&mut self, version: i16) -> Result<T, DecodeError> {
        T::read(self, version)
    }

    /// The next value of this type with fixed lengths, whatever the message is.
    pub fn get_plain<T: Value>(&mut self, version: i16) -> Result<T, DecodeError> {
        let flexible = std::mem::replace(&mut self.flexible, false);
        let value = T::read(self, version);
        self.flexible = flexible;
        value
    }

    /// The next value of a type that is null in some versions only.
    pub fn get_nullable<T: Value>(&mut self, nullable: bool, version: i16) -> Result<Option<T>, DecodeError> {
        if nullable { T::read_nullable(self, version) } else { T::read(self, version).map(Some) }
    }

    /// A tagged struct that may be null; see [`TaggedStruct`](crate::TaggedStruct).
    pub fn get_tagged_struct<T: Value>(&mut self, version: i16) -> Result<Option<T>, DecodeError> {
        if self.unsigned_varint()? == 0 { Ok(None) } else { T::read(self, version).map(Some) }
    }

    /// The length prefix of a string. `None` is null.
    pub fn text_length(&mut self) -> Result<Option<usize>, DecodeError> {
        let length = if self.flexible {
            self.compact_length()?
        } else {
            fixed_length(i16::from_be_bytes(self.fixed()?).into())?
        };
        match length {
            Some(length) if length > MAX_TEXT_LENGTH => Err(DecodeError::TextTooLong(length)),
            length => Ok(length),
        }
    }

    /// The length prefix of bytes, records or an array. `None` is null.
    pub fn length(&mut self) -> Result<Option<usize>, DecodeError> {
        if self.flexible { self.compact_length() } else { fixed_length(i32::from_be_bytes(self.fixed()?)) }
    }

    /// A compact length is stored plus one, so that 0 stands for null.
    fn compact_length(&mut self) -> Result<Option<usize>, DecodeError> {
        Ok((self.unsigned_varint()? as usize).checked_sub(1))
    }

    /// A text of this length. As in Kafka, U+FFFD replaces invalid UTF-8, so that one bad name does not fail the other
    /// items of its request.
    #[inline]
    pub fn text(&mut self, length: usize) -> Result<Str, DecodeError> {
        match Str::from_utf8(self.take(length)?) {
            Ok(text) => Ok(text),
            Err(_) => self.copy_invalid_text(length),
        }
    }

    /// The `length` bytes before the position, with replacement characters.
    #[cold]
    #[inline(never)]
    fn copy_invalid_text(&mut self, length: usize) -> Result<Str, DecodeError> {
        let text = replace_invalid_utf8(&self.bytes[self.position - length..self.position]);

        // A replacement takes three bytes. Every decoded text must fit into a response and into a stored record.
        if text.len() > MAX_TEXT_LENGTH {
            return Err(DecodeError::NotUtf8);
        }
        // The array type only gives the size that each charged element has.
        self.charge_memory::<[u8; COPIED_BYTES_PER_ELEMENT]>(text.len().div_ceil(COPIED_BYTES_PER_ELEMENT))?;
        Ok(Str::from(text.as_str()))
    }

    /// Reads `count` elements. Fails if the remaining input cannot hold them, or if they would take many times its
    /// memory.
    pub fn elements<T: Value>(&mut self, count: usize, version: i16) -> Result<Vec<T>, DecodeError> {
        let minimum = T::minimum_size(version, self.flexible).max(1);
        if count > self.remaining() / minimum {
            return Err(DecodeError::CountBeyondInput(count));
        }
        self.charge_memory::<T>(count)?;
        let mut elements = Vec::with_capacity(initial_capacity(count, size_of::<T>()));
        for _ in 0..count {
            elements.push(T::read(self, version)?);
        }
        Ok(elements)
    }

    /// Deducts `count` values of type `T` from the element limit and from the memory budget. Fails if either is
    /// exceeded.
    fn charge_memory<T>(&mut self, count: usize) -> Result<(), DecodeError> {
        self.elements = self.elements.checked_sub(count).ok_or(DecodeError::TooManyElements(count))?;
        let size = count.saturating_mul(size_of::<T>());
        self.memory_left = self.memory_left.checked_sub(size).ok_or(DecodeError::CountBeyondMemory(count))?;
        Ok(())
    }

    /// Reads the tagged fields of a struct that defines none. Reads nothing in a version without tagged fields.
    pub fn unknown_tags(&mut self) -> Result<UnknownTags, DecodeError> {
        self.tagged_fields(&mut |_, _| Ok(false))
    }

    /// Reads the tagged fields of a struct. `known` reads the value of a tag that it recognizes and returns true. The
    /// other tags are returned.
    #[inline]
    pub fn tagged_fields(
        &mut self,
        known: &mut dyn FnMut(u32, &mut Reader) -> Result<bool, DecodeError>,
    ) -> Result<UnknownTags, DecodeError> {
        if !self.flexible {
            return Ok(UnknownTags::default());
        }
        // The fast path: nearly every struct has a count of zero.
        if self.position < self.end && self.bytes[self.position] == 0 {
            self.position += 1;
            return Ok(UnknownTags::default());
        }
        self.present_tags(known)
    }

    /// Reads the count and the tagged fields, each a tag, a size and a value. The tags must be strictly ascending.
    /// `known` and the result are as in `tagged_fields`. After an error, the reader must not be used any further.
    fn present_tags(
        &mut self,
        known: &mut dyn FnMut(u32, &mut Reader) -> Result<bool, DecodeError>,
    ) -> Result<UnknownTags, DecodeError> {
        let mut unknown = UnknownTags::default();
        let mut lowest_allowed = 0;
        for _ in 0..self.unsigned_varint()? {
            let tag = self.unsigned_varint()?;
            if u64::from(tag) < lowest_allowed {
                return Err(DecodeError::TagOrder(tag));
            }
            lowest_allowed = u64::from(tag) + 1;

            let size = self.unsigned_varint()? as usize;
            if size > self.remaining() {
                return Err(DecodeError::Truncated);
            }

            // The input ends with this field for now, so that `known` cannot read into the next one.
            let outer_end = self.end;
            let value_end = self.position + size;
            self.end = value_end;
            if !known(tag, self)? {
                // An unknown field is kept in memory, so it counts against the limits like an array element.
                self.charge_memory::<(u32, Bytes)>(1)?;
                unknown.push(tag, self.take(size)?);
            }
            // `known` must consume the whole value.
            if self.position != value_end {
                return Err(DecodeError::TagSize(tag));
            }
            self.end = outer_end;
        }
        Ok(unknown)
    }
}

/// Converts a fixed-size length prefix, in which -1 stands for null.
fn fixed_length(length: i32) -> Result<Option<usize>, DecodeError> {
    match length {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| DecodeError::NegativeLength(length)),
    }
}

/// Decodes as Java does, so that a group id or a transactional id has the same name and coordinator as in Kafka.
/// Unlike `String::from_utf8_lossy`, Java replaces an encoded surrogate with one character, not one for each byte.
fn replace_invalid_utf8(mut bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    while let Some(chunk) = bytes.utf8_chunks().next() {
        text.push_str(chunk.valid());
        bytes = &bytes[chunk.valid().len()..];

        // 0xed and a byte from 0xa0 start a surrogate, which is complete with a third byte.
        let invalid_length = match bytes {
            [] => break,
            [0xed, 0xa0..=0xbf, 0x80..=0xbf, ..] => 3,
            [0xed, 0xa0..=0xbf, ..] => 2,
            _ => chunk.invalid().len(),
        };
        text.push(char::REPLACEMENT_CHARACTER);
        bytes = &bytes[invalid_length..];
    }
    text
}

/// The initial capacity of an array. It is capped, because an element can be far larger in memory than on the wire.
fn initial_capacity(count: usize, element_size: usize) -> usize {
    count.min(INITIAL_ARRAY_BYTES / element_size.max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reader(bytes: &'static [u8]) -> Reader {
        Reader::new(Bytes::from_static(bytes))
    }

    #[test]
    fn varints_may_be_longer_than_needed_but_not_endless() {
        assert_eq!(reader(&[0x01]).unsigned_varint(), Ok(1));
        assert_eq!(reader(&[0x81, 0x80, 0x80, 0x80, 0x00]).unsigned_varint(), Ok(1));
        assert_eq!(reader(&[0xff, 0xff, 0xff, 0xff, 0x0f]).unsigned_varint(), Ok(u32::MAX));
        assert_eq!(reader(&[0x81, 0x80, 0x80, 0x80, 0x80, 0x00]).unsigned_varint(), Err(DecodeError::VarintTooLong));
        assert_eq!(reader(&[0x80, 0x80]).unsigned_varint(), Err(DecodeError::Truncated));
        assert_eq!(
            reader(&[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]).unsigned_varlong(),
            Ok(u64::MAX)
        );
        assert_eq!(reader(&[0x80; 11]).unsigned_varlong(), Err(DecodeError::VarintTooLong));
    }

    #[test]
    fn signed_varints_are_zigzag() {
        for (bytes, value) in
            [(&[0x00][..], 0), (&[0x01], -1), (&[0x02], 1), (&[0xff, 0xff, 0xff, 0xff, 0x0f], i32::MIN)]
        {
            assert_eq!(Reader::new(Bytes::copy_from_slice(bytes)).varint(), Ok(value));
        }
        assert_eq!(reader(&[0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]).varlong(), Ok(i64::MAX));
    }

    #[test]
    fn texts_share_the_buffer() {
        let frame = Bytes::from_static(b"\x00\x06orders");
        let text: Str = Reader::new(frame.clone()).get(0).expect("a text");
        assert_eq!(text, "orders");
        assert_eq!(text.as_ptr(), frame[2..].as_ptr());
    }

    #[test]
    fn invalid_utf8_is_replaced_as_in_java() {
        // A question mark stands for U+FFFD.
        let cases: [(&[u8], &str); 9] = [
            (b"b\xfcro", "b?ro"),
            (b"\xff\xfe", "??"),
            (b"\xc3\xbc\xc3", "\u{fc}?"),
            (b"\xe2\x82x", "?x"),
            (b"\xc0\x80", "??"),
            (b"\xf0\x9f\x98", "?"),
            (b"\xf4\x90\x80\x80", "????"),
            (b"\xed\xa0\xbd\xed\xb8\x80", "??"),
            (b"\xed\xa0x\xed\xbf", "?x?"),
        ];
        for (bytes, expected) in cases {
            let mut input = Reader::new([b"<", bytes, b">"].concat().into());
            assert_eq!(input.fixed(), Ok(*b"<"));
            assert_eq!(input.text(bytes.len()), Ok(Str::from(expected.replace('?', "\u{fffd}"))));
            assert_eq!(input.fixed(), Ok(*b">"));
        }
    }

    #[test]
    fn text_with_replacements_stays_within_the_limits() {
        let invalid = || Reader::new(vec![0xff; MAX_TEXT_LENGTH].into());
        let longest = MAX_TEXT_LENGTH / 3;
        assert_eq!(invalid().text(longest).map(|text| text.len()), Ok(3 * longest));
        assert_eq!(invalid().text(longest + 1), Err(DecodeError::NotUtf8));

        let mut limited = invalid();
        limited.limit_elements(5);
        assert!(limited.text(COPIED_BYTES_PER_ELEMENT).is_ok());
        assert_eq!(limited.text(COPIED_BYTES_PER_ELEMENT), Err(DecodeError::TooManyElements(3)));
    }

    #[test]
    fn invalid_lengths_are_rejected() {
        assert_eq!(reader(&[0xff, 0xfe]).get::<Str>(0), Err(DecodeError::NegativeLength(-2)));
        assert_eq!(reader(&[0xff, 0xff]).get::<Str>(0), Err(DecodeError::UnexpectedNull));
        assert_eq!(reader(&[0xff, 0xff]).get::<Option<Str>>(0), Ok(None));
        assert_eq!(reader(&[0x80, 0, 0, 0]).get::<Bytes>(0), Err(DecodeError::NegativeLength(i32::MIN)));
        assert_eq!(reader(&[0x7f, 0xff, 0xff, 0xff, 0]).get::<Bytes>(0), Err(DecodeError::Truncated));
        let mut compact = reader(&[0x81, 0x80, 0x02]);
        compact.set_flexible(true);
        assert_eq!(compact.get::<Str>(0), Err(DecodeError::TextTooLong(0x8000)));
    }

    #[test]
    fn elements_of_all_arrays_and_unknown_tags_are_counted_together() {
        let mut arrays = reader(&[0, 0, 0, 1, 7, 0, 0, 0, 2, 7, 7]);
        arrays.limit_elements(2);
        assert_eq!(arrays.get::<Vec<i8>>(0), Ok(vec![7]));
        assert_eq!(arrays.get::<Vec<i8>>(0), Err(DecodeError::TooManyElements(2)));
        let mut tags = reader(&[2, 1, 0, 2, 0]);
        tags.set_flexible(true);
        tags.limit_elements(1);
        assert_eq!(tags.unknown_tags(), Err(DecodeError::TooManyElements(1)));
    }

    #[test]
    fn count_is_bounded_by_the_remaining_input() {
        assert_eq!(
            reader(&[0x7f, 0xff, 0xff, 0xff, 0, 0]).get::<Vec<i32>>(0),
            Err(DecodeError::CountBeyondInput(0x7fff_ffff))
        );
        assert_eq!(
            reader(&[0, 0, 0, 2, 0, 0, 0, 1, 0, 0, 0]).get::<Vec<i32>>(0),
            Err(DecodeError::CountBeyondInput(2))
        );
        assert_eq!(initial_capacity(usize::MAX, 200), INITIAL_ARRAY_BYTES / 200);
        assert_eq!(initial_capacity(3, 200), 3);
        assert_eq!(initial_capacity(3, INITIAL_ARRAY_BYTES + 1), 0);
    }
}
