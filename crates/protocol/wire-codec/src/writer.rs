//! `Writer`: encodes values. Small ones are copied into one buffer, and large record batches become separate pieces
//! without a copy.
//!
//! The buffer is split into pieces only at the end, so that length prefixes can still be filled in, such as the size of
//! a tagged field or the length of the frame.

use bytes::Bytes;

use crate::encoded::{Encoded, Piece};
use crate::error::EncodeError;
use crate::reader::MAX_TEXT_LENGTH;
use crate::records::Records;
use crate::unknown_tags::UnknownTags;
use crate::value::{Value, Writable};

/// Records longer than this are not copied.
pub const COPY_LIMIT: usize = 4 * 1024;

/// A tagged field that the schema knows: its number, whether it is to be written, its value.
pub type KnownTag<'a> = (u32, bool, &'a dyn Writable);

/// The output buffer of a message.
#[derive(Debug, Default)]
pub struct Writer {
    buffer: Vec<u8>,
    /// The pieces to insert at these positions of the buffer.
    inserted: Vec<(usize, Piece)>,
    /// The total size of those pieces.
    inserted_length: usize,
    flexible: bool,
    /// Inside a tagged field, all bytes must stay in the buffer, because its size prefix is inserted afterwards.
    in_tag: bool,
    /// Once the buffer exceeds this size, writing another string or array fails.
    limit: Option<usize>,
}

impl Writer {
    /// An empty writer.
    pub fn new() -> Writer {
        Writer::default()
    }

    /// An empty writer with this capacity.
    pub fn with_capacity(capacity: usize) -> Writer {
        Writer { buffer: Vec::with_capacity(capacity), ..Writer::default() }
    }

    /// Makes the writer fail once it has copied more than `bytes`. A message that repeats a shared string is small in
    /// memory, but can be huge when encoded.
    #[must_use]
    pub fn limited_to(self, bytes: usize) -> Writer {
        Writer { limit: Some(bytes), ..self }
    }

    #[inline]
    fn check_limit(&self) -> Result<(), EncodeError> {
        match self.limit {
            Some(limit) if self.buffer.len() > limit => Err(EncodeError::OverLimit(limit)),
            _ => Ok(()),
        }
    }

    /// How many bytes have been written, file slices included.
    pub fn length(&self) -> usize {
        self.buffer.len() + self.inserted_length
    }

    /// Whether the writer uses compact lengths and tagged fields.
    pub fn is_flexible(&self) -> bool {
        self.flexible
    }

    /// Chooses between compact and fixed lengths.
    pub fn set_flexible(&mut self, flexible: bool) {
        self.flexible = flexible;
    }

    /// These bytes as they are.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// An unsigned integer in as few bytes as it needs, seven bits each.
    #[inline]
    pub fn unsigned_varint(&mut self, value: u32) {
        if value < 0x80 {
            self.raw(&[value as u8]);
        } else {
            self.unsigned_varlong(value.into());
        }
    }

    /// An unsigned integer in as few bytes as it needs.
    pub fn unsigned_varlong(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.buffer.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.buffer.push(value as u8);
    }

    /// A signed integer, zigzag.
    pub fn varint(&mut self, value: i32) {
        self.unsigned_varint((value << 1 ^ value >> 31) as u32);
    }

    /// A signed integer, zigzag.
    pub fn varlong(&mut self, value: i64) {
        self.unsigned_varlong((value << 1 ^ value >> 63) as u64);
    }

    /// A value.
    pub fn put<T: Value>(&mut self, value: &T, version: i16) -> Result<(), EncodeError> {
        value.write(self, version)
    }

    /// A value with fixed lengths, whatever the message is.
    pub fn put_plain<T: Value>(&mut self, value: &T, version: i16) -> Result<(), EncodeError> {
        let flexible = std::mem::replace(&mut self.flexible, false);
        let written = value.write(self, version);
        self.flexible = flexible;
        written
    }

    /// A value that may be null in some versions only.
    pub fn put_nullable<T: Value>(
        &mut self,
        nullable: bool,
        value: &Option<T>,
        field: &'static str,
        version: i16,
    ) -> Result<(), EncodeError> {
        match value {
            _ if nullable => T::write_nullable(value.as_ref(), self, version),
            Some(value) => value.write(self, version),
            None => Err(EncodeError::FieldNull { field, version }),
        }
    }

    /// The length prefix of a string. `None` is null.
    pub fn text_length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        self.check_limit()?;
        match length {
            Some(length) if length > MAX_TEXT_LENGTH => return Err(EncodeError::TooLong(length)),
            _ if self.flexible => self.compact_length(length),
            Some(length) => self.raw(&(length as i16).to_be_bytes()),
            None => self.raw(&i16::to_be_bytes(-1)),
        }
        Ok(())
    }

    /// The length prefix of bytes, records or an array. `None` is null.
    pub fn length_prefix(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        self.check_limit()?;
        match length {
            Some(length) if length >= i32::MAX as usize => return Err(EncodeError::TooLong(length)),
            _ if self.flexible => self.compact_length(length),
            Some(length) => self.raw(&(length as i32).to_be_bytes()),
            None => self.raw(&i32::to_be_bytes(-1)),
        }
        Ok(())
    }

    /// A compact length is stored plus one, so that 0 stands for null.
    fn compact_length(&mut self, length: Option<usize>) {
        self.unsigned_varint(length.map_or(0, |length| length as u32 + 1));
    }

    /// The elements of an array. The buffer grows once for all of them, because each doubling would copy it.
    pub(crate) fn elements<T: Value>(&mut self, elements: &[T], version: i16) -> Result<(), EncodeError> {
        // The estimate is each element's minimum size, plus its record batches that are small enough to be copied.
        let mut bytes = elements.len() * T::minimum_size(version, self.flexible);
        for element in elements {
            bytes += element.copied_record_bytes();
        }
        self.reserve(bytes);

        for element in elements {
            element.write(self, version)?;
        }
        Ok(())
    }

    /// Reserves capacity, up to the writer's limit. The margin of 1/32 is for longer length prefixes, and for the
    /// fields after an array.
    fn reserve(&mut self, bytes: usize) {
        self.buffer.reserve((bytes + bytes / 32).min(self.limit.unwrap_or(usize::MAX)));
    }

    /// Record batches without their length: copied if small, a piece of their own otherwise.
    pub fn records(&mut self, records: &Records) -> Result<(), EncodeError> {
        match records {
            Records::Bytes(bytes) if self.in_tag || bytes.len() <= COPY_LIMIT => self.raw(bytes),
            Records::Bytes(bytes) => self.insert(Piece::Bytes(bytes.clone()), bytes.len()),
            // Deferred records are sent from a file, so they cannot be in the buffer as a tagged field requires.
            Records::Deferred { .. } if self.in_tag => return Err(EncodeError::Deferred),
            Records::Deferred { index, length } => self.insert(Piece::Deferred(*index), *length as usize),
        }
        Ok(())
    }

    fn insert(&mut self, piece: Piece, length: usize) {
        self.inserted.push((self.buffer.len(), piece));
        self.inserted_length += length;
    }

    /// Writes the tagged fields of a struct in tag order. `known` must be sorted, and the unknown tags are merged in.
    #[inline(always)]
    pub fn tagged_fields(
        &mut self,
        version: i16,
        known: &[KnownTag<'_>],
        unknown: &UnknownTags,
    ) -> Result<(), EncodeError> {
        if unknown.as_slice().is_empty() && known.iter().all(|(_, present, _)| !present) {
            if self.flexible {
                // The count of tagged fields.
                self.buffer.push(0);
            }
            return Ok(());
        }
        self.present_tags(version, known, unknown)
    }

    /// Writes the count and the tagged fields, if at least one is set. `unknown` has the fields that the schema lacks,
    /// as their tags and raw bytes. The protocol requires ascending tags, so the two sorted lists are merged.
    fn present_tags(&mut self, version: i16, known: &[KnownTag<'_>], unknown: &UnknownTags) -> Result<(), EncodeError> {
        let mut unknown = unknown.as_slice();
        if !self.flexible {
            // Only flexible versions have tagged fields, so the unknown ones would be lost. The generated code has
            // already checked the known ones against the version.
            return if unknown.is_empty() { Ok(()) } else { Err(EncodeError::TagsAbsent(version)) };
        }

        let present = known.iter().filter(|(_, present, _)| *present);
        self.unsigned_varint((present.clone().count() + unknown.len()) as u32);
        let mut previous_tag = None;
        for &(tag, _, value) in present {
            while let Some(((number, bytes), rest)) = unknown.split_first().filter(|((number, _), _)| *number < tag) {
                self.unknown_tag(*number, bytes, &mut previous_tag)?;
                unknown = rest;
            }
            self.tag_number(tag, &mut previous_tag)?;
            self.sized(|writer| value.write(writer, version))?;
        }
        for (number, bytes) in unknown {
            self.unknown_tag(*number, bytes, &mut previous_tag)?;
        }
        Ok(())
    }

    /// Writes a tag's number, and stores it in `last`. Fails unless it is greater than the previous one.
    fn tag_number(&mut self, tag: u32, last: &mut Option<u32>) -> Result<(), EncodeError> {
        if last.is_some_and(|last| last >= tag) {
            return Err(EncodeError::TagOrder(tag));
        }
        *last = Some(tag);
        self.unsigned_varint(tag);
        Ok(())
    }

    fn unknown_tag(&mut self, tag: u32, bytes: &[u8], last: &mut Option<u32>) -> Result<(), EncodeError> {
        self.tag_number(tag, last)?;
        self.unsigned_varint(u32::try_from(bytes.len()).map_err(|_| EncodeError::TooLong(bytes.len()))?);
        self.raw(bytes);
        Ok(())
    }

    /// Writes a value, and then inserts its size as a prefix.
    fn sized(&mut self, write: impl FnOnce(&mut Writer) -> Result<(), EncodeError>) -> Result<(), EncodeError> {
        let was_in_tag = std::mem::replace(&mut self.in_tag, true);
        let start = self.buffer.len();
        write(self)?;
        self.in_tag = was_in_tag;
        let end = self.buffer.len();
        self.unsigned_varint(u32::try_from(end - start).map_err(|_| EncodeError::TooLong(end - start))?);
        // The size is known only now and has a variable length, so it is appended and then rotated in front of the
        // value.
        self.buffer[start..].rotate_left(end - start);
        Ok(())
    }

    /// Leaves four bytes for a length; [`Writer::fill_length`] sets them to what has been written since.
    pub fn reserve_length(&mut self) {
        self.raw(&i32::to_be_bytes(0));
    }

    /// Sets the first four bytes to the length of everything after them.
    pub fn fill_length(&mut self) -> Result<(), EncodeError> {
        let length = self.length().saturating_sub(4);
        let size = i32::try_from(length).map_err(|_| EncodeError::TooLong(length))?;
        if let Some(place) = self.buffer.first_chunk_mut() {
            *place = size.to_be_bytes();
        }
        Ok(())
    }

    /// The output, in pieces.
    pub fn into_encoded(self) -> Encoded {
        let length = self.length();
        let mut buffer = Bytes::from(self.buffer);
        // Each inserted piece may have bytes of the buffer before it, and the buffer's rest comes last.
        let mut pieces = Vec::with_capacity(2 * self.inserted.len() + 1);
        let mut split_off_bytes = 0;
        for (position, piece) in self.inserted {
            push_bytes(&mut pieces, buffer.split_to(position - split_off_bytes));
            split_off_bytes = position;
            pieces.push(piece);
        }
        push_bytes(&mut pieces, buffer);
        Encoded { pieces, length }
    }

    /// Whether all output is in the writer's own buffer, so that [`Writer::into_bytes`] copies nothing.
    pub fn is_contiguous(&self) -> bool {
        self.inserted.is_empty()
    }

    /// The output in one buffer. Fails if it includes records that are sent from a file.
    pub fn into_bytes(self) -> Result<Bytes, EncodeError> {
        if self.is_contiguous() { Ok(self.buffer.into()) } else { self.into_encoded().into_bytes() }
    }
}

fn push_bytes(pieces: &mut Vec<Piece>, bytes: Bytes) {
    if !bytes.is_empty() {
        pieces.push(Piece::Bytes(bytes));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_records_are_a_piece_of_their_own_and_not_copied() {
        let large = Bytes::from(vec![7; COPY_LIMIT + 1]);
        let mut writer = Writer::new();
        writer.put(&1i32, 0).expect("written");
        writer.put(&Records::Bytes(large.clone()), 0).expect("written");
        writer.put(&2i16, 0).expect("written");
        let encoded = writer.into_encoded();
        assert_eq!(encoded.length(), 4 + 4 + large.len() + 2);
        let [Piece::Bytes(front), Piece::Bytes(middle), Piece::Bytes(back)] = encoded.pieces.as_slice() else {
            panic!("three pieces are expected, not {}", encoded.pieces.len());
        };
        assert_eq!(front.as_ref(), [0, 0, 0, 1, 0, 0, 0x10, 0x01]);
        assert_eq!(middle.as_ptr(), large.as_ptr());
        assert_eq!(back.as_ref(), [0, 2]);
    }

    #[test]
    fn limit_counts_repeated_strings_but_not_shared_records() {
        let mut writer = Writer::new().limited_to(1_000);
        let records = vec![Records::Bytes(Bytes::from(vec![7; COPY_LIMIT + 1])); 10];
        assert_eq!(writer.put(&records, 0), Ok(()));
        assert_eq!(writer.put(&vec![types::Str::from("again"); 10_000], 0), Err(EncodeError::OverLimit(1_000)));
        assert!(writer.buffer.len() < 1_100);
    }

    #[test]
    fn buffer_for_many_partitions_has_about_their_size() {
        let records = Some(Records::Bytes(Bytes::from(vec![7; 850])));
        let partition = crate::fetch_response::Partition { records, ..Default::default() };
        for count in [40, 70, 100] {
            let mut writer = Writer::new();
            writer.set_flexible(true);
            writer.put(&vec![partition.clone(); count], 13).expect("written");
            assert!(writer.buffer.capacity() < writer.buffer.len() * 11 / 10, "{count} partitions");
        }
    }

    #[test]
    fn small_records_are_copied_into_the_buffer() {
        let mut writer = Writer::new();
        writer.put(&Records::Bytes(Bytes::from_static(b"abc")), 0).expect("written");
        assert_eq!(writer.into_encoded().pieces, [Piece::Bytes(Bytes::from_static(b"\0\0\0\x03abc"))]);
    }

    #[test]
    fn deferred_records_count_but_cannot_be_bytes() {
        let mut writer = Writer::new();
        writer.reserve_length();
        writer.put(&Records::Deferred { index: 3, length: 1000 }, 0).expect("written");
        writer.fill_length().expect("fits");
        let encoded = writer.into_encoded();
        assert_eq!(encoded.length(), 8 + 1000);
        assert_eq!(encoded.pieces[0], Piece::Bytes(Bytes::from_static(&[0, 0, 3, 0xec, 0, 0, 3, 0xe8])));
        assert_eq!(encoded.pieces[1], Piece::Deferred(3));
        assert_eq!(encoded.into_bytes(), Err(EncodeError::Deferred));
    }

    #[test]
    fn known_and_unknown_tags_are_written_in_order() {
        let mut unknown = UnknownTags::default();
        for tag in [200, 0, 2] {
            unknown.push(tag, Bytes::from_static(b"x"));
        }
        let mut writer = Writer::new();
        writer.set_flexible(true);
        writer.tagged_fields(0, &[(1, true, &5i8), (3, false, &6i8), (4, true, &7i16)], &unknown).expect("written");
        let bytes = writer.into_bytes().expect("one buffer");
        assert_eq!(bytes.as_ref(), [5, 0, 1, b'x', 1, 1, 5, 2, 1, b'x', 4, 2, 0, 7, 0xc8, 1, 1, b'x']);
    }

    #[test]
    fn duplicate_tag_is_rejected() {
        let mut unknown = UnknownTags::default();
        unknown.push(1, Bytes::new());
        let mut writer = Writer::new();
        writer.set_flexible(true);
        assert_eq!(writer.tagged_fields(0, &[(1, true, &5i8)], &unknown), Err(EncodeError::TagOrder(1)));
        let mut plain = Writer::new();
        assert_eq!(plain.tagged_fields(4, &[], &unknown), Err(EncodeError::TagsAbsent(4)));
    }

    #[test]
    fn oversized_strings_are_rejected() {
        let text = types::Str::from("x".repeat(MAX_TEXT_LENGTH + 1));
        assert_eq!(Writer::new().put(&text, 0), Err(EncodeError::TooLong(MAX_TEXT_LENGTH + 1)));
    }

    #[test]
    fn varints_have_the_minimal_length() {
        let mut writer = Writer::new();
        writer.unsigned_varint(300);
        writer.varint(-1);
        writer.varlong(i64::MIN);
        let bytes = writer.into_bytes().expect("one buffer");
        assert_eq!(bytes.as_ref(), [0xac, 0x02, 0x01, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01]);
    }
}
