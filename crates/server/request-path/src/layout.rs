//! Walks over an encoded message by its layout in `protocol.txt`, without decoding it into a struct.
//!
//! This serves two rare cases, so that the generated codec needs no code for them: it translates the versions that Kafka
//! 4 has removed, and it finds the field at which a malformed request fails.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::LazyLock;

use bytes::Bytes;
use schema::{Field, Kind, Message, Type};
use wire::{Api, DecodeError, Reader};

/// `ConfigSource` of a key that has its default value.
const DEFAULT_CONFIG: u8 = 5;

/// The layout of a request or a response.
#[derive(Clone, Copy)]
pub(crate) struct Layout(&'static Message);

impl Layout {
    pub(crate) fn of_request(api: Api) -> Layout {
        Layout::of(api, true)
    }

    pub(crate) fn of_response(api: Api) -> Layout {
        Layout::of(api, false)
    }

    fn of(api: Api, is_request: bool) -> Layout {
        // A node whose clients are all current and correct never parses the table.
        static MESSAGES: LazyLock<BTreeMap<(i16, bool), Message>> = LazyLock::new(|| {
            let messages = schema::protocol_with_removed_versions().expect("the build has parsed the same table");
            let of_apis = messages.into_iter().filter(|message| matches!(message.kind, Kind::Request | Kind::Response));
            of_apis.filter_map(|message| Some(((message.number?, message.kind == Kind::Request), message))).collect()
        });
        Layout(MESSAGES.get(&(api.code(), is_request)).expect("the APIs are generated from the same table"))
    }

    /// Appends the same message in another version. A field that only `to` has gets its default, and one that only
    /// `from` has is dropped. The reader's limit on elements applies.
    pub(crate) fn translate(self, body: Reader, from: i16, to: i16, output: &mut Vec<u8>) -> Result<(), DecodeError> {
        debug_assert!(!self.0.flexible.contains(from) && !self.0.flexible.contains(to), "lengths are copied unchanged");
        let is_kept = true;
        self.walk(body, from, to, output).fields(&self.0.fields, is_kept)
    }

    /// The field at which the message is malformed, such as `Topics[0].Name`. `None` if the fault is elsewhere, as in
    /// the value of a tagged field.
    pub(crate) fn malformed_field(self, body: Reader, version: i16) -> Option<String> {
        let mut unused = Vec::new();
        let mut walk = self.walk(body, version, version, &mut unused);
        // Only a walk that fails has a path. One that has stopped at the reader's limit has not reached the fault.
        let is_kept = false;
        walk.fields(&self.0.fields, is_kept).err().filter(|error| !matches!(error, DecodeError::TooManyElements(_)))?;

        let mut path = String::new();
        for step in walk.path {
            match step {
                Step::Field(name) if path.is_empty() => path += name,
                Step::Field(name) => write!(path, ".{name}").ok()?,
                Step::Element(index) => write!(path, "[{index}]").ok()?,
            }
        }
        Some(path).filter(|path| !path.is_empty())
    }

    fn walk(self, mut reader: Reader, from: i16, to: i16, output: &mut Vec<u8>) -> Walk<'_> {
        reader.set_flexible(self.0.flexible.contains(from));
        Walk { input: reader.rest(), reader, from, to, output, path: Vec::new() }
    }
}

enum Step {
    Field(&'static str),
    Element(usize),
}

struct Walk<'o> {
    input: Bytes,
    reader: Reader,
    from: i16,
    to: i16,
    output: &'o mut Vec<u8>,
    /// Leads to the value that is being read. An error leaves it as it is.
    path: Vec<Step>,
}

impl Walk<'_> {
    fn position(&self) -> usize {
        self.input.len() - self.reader.remaining()
    }

    /// Reads a struct. With `is_kept`, also writes it.
    fn fields(&mut self, fields: &'static [Field], is_kept: bool) -> Result<(), DecodeError> {
        for field in fields.iter().filter(|field| field.tag.is_none()) {
            let is_written = is_kept && field.versions.contains(self.to);
            if field.versions.contains(self.from) {
                self.path.push(Step::Field(&field.name));
                self.value(field, &field.kind, field.nullable.contains(self.from), is_written)?;
                self.path.pop();
            } else if is_written {
                self.write_missing(field);
            }
        }
        // Tagged fields are skipped by their sizes, because the closure recognizes no tag.
        self.reader.tagged_fields(&mut |_, _| Ok(false)).map(drop)
    }

    /// Reads the value of a field, or one element of an array field, whose type `kind` then is. With `is_kept`, also
    /// copies it to the output.
    fn value(
        &mut self,
        field: &'static Field,
        kind: &Type,
        is_nullable: bool,
        is_kept: bool,
    ) -> Result<(), DecodeError> {
        let start = self.position();
        // Only the value's own bytes are copied here: all of a plain value, or the prefix of a struct or an array.
        // `children` is an array's length, or 1 for a struct that is not null. Those follow one by one, because their
        // fields can differ between the versions.
        let children = self.skip_own_bytes(kind, is_nullable)?;
        if is_kept {
            let end = self.position();
            self.output.extend_from_slice(&self.input[start..end]);
        }

        match kind {
            // A null struct has no children.
            Type::Struct if children > 0 => self.fields(&field.children, is_kept)?,
            Type::Array(element) => {
                let is_element_nullable = false;
                for index in 0..children {
                    self.path.push(Step::Element(index));
                    self.value(field, element, is_element_nullable, is_kept)?;
                    self.path.pop();
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Skips a plain value, or the prefix of a struct or an array. Returns how many structs or elements follow.
    fn skip_own_bytes(&mut self, kind: &Type, is_nullable: bool) -> Result<usize, DecodeError> {
        let reader = &mut self.reader;
        // A null has no content, so it counts as length 0 where it is allowed.
        let non_null = |length: Option<usize>| length.or(is_nullable.then_some(0)).ok_or(DecodeError::UnexpectedNull);

        let size = match kind {
            // A nullable struct starts with one byte, which is negative for null.
            // The argument of `get` is a version, which does not matter for a byte.
            Type::Struct => return Ok(usize::from(!is_nullable || reader.get::<i8>(0)? >= 0)),
            Type::Array(_) => {
                let count = non_null(reader.length()?)?;
                // The count must be plausible for the remaining bytes, and is then charged to the request's limit on
                // elements.
                if count > reader.remaining() {
                    return Err(DecodeError::CountBeyondInput(count));
                }
                let left = reader.elements_left().checked_sub(count).ok_or(DecodeError::TooManyElements(count))?;
                reader.limit_elements(left);
                return Ok(count);
            }
            Type::String => non_null(reader.text_length()?)?,
            Type::Bytes | Type::Records => non_null(reader.length()?)?,
            fixed => size_without_content(fixed),
        };
        reader.take(size).map(|_| 0)
    }

    /// Writes a field that the input's version lacks.
    fn write_missing(&mut self, field: &Field) {
        // DescribeConfigs 0 has this flag in place of the one-byte ConfigSource, which was read last.
        if field.name == "IsDefault" {
            let source = self.input[self.position() - 1];
            return self.output.push(u8::from(source == DEFAULT_CONFIG));
        }

        // The default of a string or an array is its length.
        let number = match field.default.as_deref() {
            None | Some("false") => Ok(0),
            Some(text) => text.strip_prefix("0x").map_or_else(|| text.parse(), |hex| i128::from_str_radix(hex, 16)),
        };
        let bytes = number.expect("the tests translate each removed version").to_be_bytes();
        // The last bytes of the 128-bit big-endian number are its encoding in the field's width.
        self.output.extend_from_slice(&bytes[bytes.len() - size_without_content(&field.kind)..]);
    }
}

/// The size of a number, or of the length prefix in a version that is not flexible.
fn size_without_content(kind: &Type) -> usize {
    match kind {
        Type::Struct => 0,
        Type::Bool | Type::Int8 => 1,
        Type::Int16 | Type::Uint16 | Type::String => 2,
        Type::Int32 | Type::Uint32 | Type::Bytes | Type::Records | Type::Array(_) => 4,
        Type::Int64 | Type::Float64 => 8,
        Type::Uuid => 16,
    }
}
