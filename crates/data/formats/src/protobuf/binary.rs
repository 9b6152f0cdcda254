//! Protobuf's wire format. Unlike `DynamicMessage`, it keeps -0.0 and the order of a map's entries.

use std::borrow::Cow;

use prost_reflect::prost::encoding::{decode_varint, encode_varint};
use prost_reflect::{ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use super::has_presence;
use crate::DataError;
use crate::schema::limits::MAX_DATA_DEPTH;

const VARINT: u8 = 0;
const FIXED64: u8 = 1;
const DELIMITED: u8 = 2;
const GROUP: u8 = 3;
const GROUP_END: u8 = 4;
const FIXED32: u8 = 5;

type Read<T> = Result<T, DataError>;

/// One occurrence of a field in a payload. A value is a slice of these, because a singular field may occur any number
/// of times: the last scalar counts, and messages are merged.
#[derive(Clone, Copy, Default)]
pub(crate) struct Entry<'a> {
    pub number: u32,
    wire_type: u8,
    /// The index of the field's oneof, which `Message::read` fills in.
    oneof: Option<i32>,
    /// The value of a varint or of a fixed-size number.
    bits: u64,
    /// The bytes of a length-delimited value or of a group.
    content: &'a [u8],
}

impl<'a> Entry<'a> {
    /// A whole payload, as the value of a message.
    pub fn of_payload(content: &'a [u8]) -> [Self; 1] {
        [Entry { wire_type: DELIMITED, content, ..Entry::default() }]
    }

    /// Consumes a field. It also returns all its bytes.
    pub fn read(rest: &mut &'a [u8], depth: usize) -> Read<(Self, &'a [u8])> {
        let start = *rest;
        let key = decode_varint(rest).map_err(DataError::new)?;
        // A key is the field number above three bits for the wire type. Keys below 8 have the invalid number 0.
        let key = u32::try_from(key)
            .ok()
            .filter(|key| *key >= 8)
            .ok_or_else(|| DataError::new("a field number is invalid"))?;
        let entry = Self::read_value(key >> 3, key as u8 & 7, rest, depth)?;
        Ok((entry, &start[..start.len() - rest.len()]))
    }

    /// Consumes the value after a key. `depth` limits the nesting of groups.
    fn read_value(number: u32, wire_type: u8, rest: &mut &'a [u8], depth: usize) -> Read<Self> {
        let mut entry = Entry { number, wire_type, ..Entry::default() };
        let take = |rest: &mut &'a [u8], length: u64| {
            let bytes = usize::try_from(length).ok().and_then(|length| rest.split_off(..length));
            bytes.ok_or_else(|| DataError::new("the payload ends within a field"))
        };
        match wire_type {
            VARINT => entry.bits = decode_varint(rest).map_err(DataError::new)?,
            FIXED32 | FIXED64 => {
                let bytes = take(rest, if wire_type == FIXED32 { 4 } else { 8 })?;
                // The bytes are little-endian.
                entry.bits = bytes.iter().rfold(0, |bits, byte| bits << 8 | u64::from(*byte));
            }
            DELIMITED => {
                entry.content = decode_varint(rest).map_err(DataError::new).and_then(|length| take(rest, length))?
            }
            GROUP => {
                let start = *rest;
                let depth = deeper(depth)?;
                // A group has no length, so its fields are skipped up to its end key. The condition peeks at a copy of
                // the slice, and the call after the loop consumes that key.
                while decode_varint(&mut &**rest).map_err(DataError::new)? != key(number, GROUP_END) {
                    Self::read(rest, depth)?;
                }
                entry.content = &start[..start.len() - rest.len()];
                decode_varint(rest).map_err(DataError::new)?;
            }
            _ => return Err(DataError::new("a wire type is invalid")),
        }
        Ok(entry)
    }
}

/// The fields of one message.
pub(crate) struct Message<'a> {
    /// The known fields, by number.
    pub entries: Vec<Entry<'a>>,
    /// The bytes of the unknown fields: those in the order of the numbers, and those after a higher number.
    /// They are kept apart so that encoding can put them back: the first among the known fields, and the second at the
    /// end.
    pub unknown: [Vec<u8>; 2],
    pub depth: usize,
}

impl<'a> Message<'a> {
    /// Reads the fields of a message, merged from all occurrences in `value`.
    /// `depth` is that of the enclosing message.
    pub fn read(kind: &MessageDescriptor, value: &[Entry<'a>], depth: usize) -> Read<Self> {
        let mut entries = Vec::new();
        let mut unknown = [Vec::new(), Vec::new()];
        let depth = deeper(depth)?;
        // For each oneof, the field number of the member that is set, and the index in `entries` at which that member
        // has taken over. No field has the number 0.
        let mut chosen = vec![(0, 0); kind.oneofs().len()];
        let mut highest = 0;

        for part in value {
            let mut rest = if let DELIMITED | GROUP = part.wire_type { part.content } else { return Err(wrong_type()) };
            while !rest.is_empty() {
                let (mut entry, bytes) = Entry::read(&mut rest, depth)?;
                // After the first field that is out of order, `highest` stays at `u32::MAX`, which no field number
                // reaches.
                highest = if entry.number < highest { u32::MAX } else { entry.number };
                let field = kind.get_field(entry.number);
                if field.is_none() && kind.get_extension(entry.number).is_none() {
                    unknown[usize::from(highest == u32::MAX)].extend_from_slice(bytes);
                    continue;
                }

                entry.oneof = field.and_then(|field| field.field_descriptor_proto().oneof_index);
                // Another member of the oneof replaces the previous one.
                if let Some(choice) = entry
                    .oneof
                    .and_then(|oneof| chosen.get_mut(oneof as usize))
                    .filter(|(number, _)| *number != entry.number)
                {
                    *choice = (entry.number, entries.len());
                }
                entries.push(entry);
            }
        }

        // Drop the entries of each oneof that came before its final member took over. `count` is the entry's index plus
        // 1.
        let mut count = 0;
        entries.retain(|entry| {
            count += 1;
            entry.oneof.and_then(|oneof| chosen.get(oneof as usize)).is_none_or(|(_, first)| count > *first)
        });
        // `get` needs this order. The sort is stable, so it keeps the order within a field.
        entries.sort_by_key(|entry| entry.number);
        Ok(Message { entries, unknown, depth })
    }

    /// The value of a field. It is empty if the field is not set.
    pub fn get(&self, number: u32) -> &[Entry<'a>] {
        let rest = &self.entries[self.entries.partition_point(|entry| entry.number < number)..];
        &rest[..rest.partition_point(|entry| entry.number == number)]
    }

    /// The value of an int32 or an int64.
    pub fn integer(&self, number: u32) -> Read<i64> {
        last(self.get(number), VARINT).map(|entry| entry.bits.cast_signed())
    }

    /// The value of a string or of bytes.
    pub fn bytes(&self, number: u32) -> Read<&'a [u8]> {
        last(self.get(number), DELIMITED).map(|entry| entry.content)
    }

    pub fn has_unknown(&self) -> bool {
        self.unknown.iter().any(|bytes| !bytes.is_empty())
    }
}

/// A value that is not a message. Integers include enums.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scalar<'a> {
    Bool(bool),
    Integer(i128),
    Float(f32),
    Double(f64),
    Text(&'a str),
    Bytes(&'a [u8]),
}

impl<'a> Scalar<'a> {
    /// A field that is not set gives zero.
    pub fn read(kind: &Kind, value: &[Entry<'a>]) -> Read<Self> {
        let Entry { bits, content, .. } = last(value, wire_type(kind))?;
        // A negative int32 or enum is sign-extended to 64 bits. A sint32 is zigzag-encoded, so it never is.
        let fits = u32::try_from(bits).is_ok() || (*kind != Kind::Sint32 && i32::try_from(bits.cast_signed()).is_ok());
        Ok(match kind {
            Kind::Int32 | Kind::Uint32 | Kind::Sint32 | Kind::Enum(_) if !fits => {
                return Err(DataError::new("a number exceeds 32 bits"));
            }
            Kind::Int32 | Kind::Sfixed32 | Kind::Enum(_) => Self::Integer((bits as i32).into()),
            Kind::Uint32 | Kind::Fixed32 => Self::Integer((bits as u32).into()),
            Kind::Int64 | Kind::Sfixed64 => Self::Integer(bits.cast_signed().into()),
            Kind::Uint64 | Kind::Fixed64 => Self::Integer(bits.into()),
            // Zigzag encoding keeps the sign in the lowest bit.
            Kind::Sint32 | Kind::Sint64 => Self::Integer(i128::from(bits >> 1) ^ -i128::from(bits & 1)),
            Kind::Bool => Self::Bool(bits != 0),
            Kind::Float => Self::Float(f32::from_bits(bits as u32)),
            Kind::Double => Self::Double(f64::from_bits(bits)),
            Kind::String => Self::Text(str::from_utf8(content).map_err(|_| DataError::new("a string is not UTF-8"))?),
            Kind::Bytes | Kind::Message(_) => Self::Bytes(content),
        })
    }

    /// Appends the value without a key or a length. `None` if it has another type or is out of range.
    pub fn write(self, kind: &Kind, out: &mut Vec<u8>) -> Option<()> {
        match (self, kind) {
            (Self::Bool(flag), Kind::Bool) => out.push(flag.into()),
            (Self::Float(number), Kind::Float) => out.extend(number.to_le_bytes()),
            (Self::Float(number), Kind::Double) => out.extend(f64::from(number).to_le_bytes()),
            (Self::Double(number), Kind::Double) => out.extend(number.to_le_bytes()),
            (Self::Text(text), Kind::String) => out.extend_from_slice(text.as_bytes()),
            (Self::Bytes(bytes), Kind::Bytes) => out.extend_from_slice(bytes),
            (Self::Integer(number), _) => {
                let range = match kind {
                    Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 | Kind::Enum(_) => -1 << 31..1 << 31,
                    Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => -1 << 63..1 << 63,
                    Kind::Uint32 | Kind::Fixed32 => 0..1 << 32,
                    Kind::Uint64 | Kind::Fixed64 => 0..1_i128 << 64,
                    _ => return None,
                };
                match (kind, range.contains(&number).then_some(wire_type(kind))?) {
                    (Kind::Sint32 | Kind::Sint64, _) => encode_varint(((number << 1) ^ (number >> 127)) as u64, out),
                    (_, FIXED32) => out.extend((number as u32).to_le_bytes()),
                    (_, FIXED64) => out.extend((number as u64).to_le_bytes()),
                    _ => encode_varint(number as u64, out),
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// How a field or an extension is encoded.
pub(crate) struct Field {
    pub number: u32,
    pub kind: Kind,
    /// Whether it is a list or a map.
    pub is_repeated: bool,
    /// Whether a zero is written.
    pub has_presence: bool,
    is_group: bool,
    is_packed: bool,
}

impl Field {
    pub fn of(field: &FieldDescriptor) -> Field {
        // Google's libraries always write both fields of a map's entry.
        // Otherwise, a field has presence if leaving it unset differs from setting its default value.
        let has_presence = has_presence(field) || field.parent_message().is_map_entry();
        let is_repeated = field.is_list() || field.is_map();
        let is_group = field.is_group();
        let is_packed = field.is_packed();
        Field { number: field.number(), kind: field.kind(), is_repeated, has_presence, is_group, is_packed }
    }

    pub fn of_extension(field: &ExtensionDescriptor) -> Field {
        let is_repeated = field.is_list();
        let is_group = field.is_group();
        let is_packed = field.is_packed();
        Field {
            number: field.number(),
            kind: field.kind(),
            is_repeated,
            has_presence: !is_repeated,
            is_group,
            is_packed,
        }
    }

    /// The field of `message` with this number. Fails if there is none.
    pub fn numbered(message: &MessageDescriptor, number: u32) -> Read<Field> {
        let field = message.get_field(number).as_ref().map(Field::of);
        field.ok_or_else(|| DataError::new(format_args!("{} has no field {number}", message.full_name())))
    }

    /// The type of a map's entries.
    pub fn entry_type(&self) -> Option<&MessageDescriptor> {
        self.kind.as_message().filter(|message| self.is_repeated && message.is_map_entry())
    }

    /// Appends the items of a list, or the one value of another field. `write` appends one without a key or a length.
    pub fn write<T, E>(
        &self,
        items: impl IntoIterator<Item = T>,
        out: &mut Vec<u8>,
        mut write: impl FnMut(T, &mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let wire_type = match (self.is_group, self.is_packed) {
            (true, _) => GROUP,
            (_, true) => DELIMITED,
            _ => wire_type(&self.kind),
        };
        let mut items = items.into_iter();
        while let Some(item) = items.next() {
            let start = out.len();
            encode_varint(key(self.number, wire_type), out);
            let content = out.len();
            write(item, out)?;
            // A packed list has all its items under one key.
            if self.is_packed {
                items.try_for_each(|item| write(item, out))?;
            }
            let end = out.len();
            if wire_type == GROUP {
                encode_varint(key(self.number, GROUP_END), out);
            } else if wire_type == DELIMITED {
                // The length is known only now, so it is appended and then rotated in front of the content.
                encode_varint((end - content) as u64, out);
                out[content..].rotate_left(end - content);
            }
            // A field without presence omits its default, which is encoded as only zero bytes. -0.0 is not, so it
            // stays.
            if !self.has_presence && !self.is_repeated && out[content..].iter().all(|byte| *byte == 0) {
                out.truncate(start);
            }
        }
        Ok(())
    }
}

/// Appends the fields 1, 2, and so on of a message.
pub(crate) fn write_scalars(message: &MessageDescriptor, values: &[Scalar<'_>], out: &mut Vec<u8>) -> Read<()> {
    (1..).zip(values).try_for_each(|(number, value)| {
        let field = Field::numbered(message, number)?;
        field.write([value], out, |value, out| value.write(&field.kind, out).ok_or_else(wrong_type))
    })
}

/// The items of a list, which may be packed or not.
pub(crate) fn items<'a, 'e>(kind: &Kind, value: &'e [Entry<'a>]) -> Read<Cow<'e, [Entry<'a>]>> {
    // Strings, bytes and messages are never packed.
    if wire_type(kind) == DELIMITED {
        return Ok(value.into());
    }
    let mut items = Vec::new();
    for entry in value {
        if entry.wire_type != DELIMITED {
            items.push(*entry);
        }
        // Only a packed entry has content, so the loop skips the others.
        let mut rest = entry.content;
        while !rest.is_empty() {
            // Packed items are numbers, so the depth does not matter.
            items.push(Entry::read_value(entry.number, wire_type(kind), &mut rest, 0)?);
        }
    }
    Ok(items.into())
}

/// The depth of a message within one of this depth.
pub(crate) fn deeper(depth: usize) -> Read<usize> {
    let too_deep = || DataError::new(format_args!("the value nests deeper than the limit of {MAX_DATA_DEPTH}"));
    (depth < MAX_DATA_DEPTH).then_some(depth + 1).ok_or_else(too_deep)
}

/// The last occurrence of a field, or a zero entry if there is none. Fails if any has another wire type.
fn last<'a>(value: &[Entry<'a>], wire_type: u8) -> Read<Entry<'a>> {
    let is_valid = value.iter().all(|entry| entry.wire_type == wire_type);
    is_valid.then(|| value.last().copied().unwrap_or_default()).ok_or_else(wrong_type)
}

fn key(number: u32, wire_type: u8) -> u64 {
    u64::from(number) << 3 | u64::from(wire_type)
}

fn wire_type(kind: &Kind) -> u8 {
    match kind {
        Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED32,
        Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED64,
        Kind::String | Kind::Bytes | Kind::Message(_) => DELIMITED,
        _ => VARINT,
    }
}

fn wrong_type() -> DataError {
    DataError::new("a field has another type than in the schema")
}
