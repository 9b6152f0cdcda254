//! Decodes a payload to Protobuf's JSON mapping. Names are those of the schema and 64-bit integers are numbers, as in
//! the other two formats.

use data::Loss;
use data::json::{write_base64, write_utf8_string};
use prost_reflect::{Kind, MessageDescriptor};

use super::binary::{Entry, Field, Message, Scalar, items};
use super::well_known::{self, Form, NULL_VALUE, TYPE_KEY, UNKNOWN_KEYS};
use crate::DataError;
use crate::tree::float;

type Written = Result<(), DataError>;

/// Appends a payload of the message `kind` as JSON. Fails once it has appended more than about `max_bytes`. With
/// `keeps_unknown`, fields that the schema lacks are printed as base64, and otherwise they are dropped.
pub(crate) fn to_json(
    kind: &MessageDescriptor,
    payload: &[u8],
    max_bytes: usize,
    keeps_unknown: bool,
    out: &mut Vec<u8>,
) -> Written {
    // The depth counts the enclosing messages. `Message::read` limits it.
    let depth = 0;
    Printer { start: out.len(), max_bytes, keeps_unknown, out }.message(kind, &Entry::of_payload(payload), depth)
}

struct Printer<'a> {
    out: &'a mut Vec<u8>,
    /// The length of `out` before this payload.
    start: usize,
    max_bytes: usize,
    keeps_unknown: bool,
}

impl Printer<'_> {
    /// Prints a message of the type `kind` as an object. Some of Google's well-known types have a *special form* in the
    /// JSON mapping instead, such as a string for a timestamp. The output must encode to the same message again.
    ///
    /// `value` has each occurrence of the message's field in the payload, and `Message::read` merges them. Its
    /// `entries` are the known fields that are set. `depth` is that of the enclosing message.
    fn message(&mut self, kind: &MessageDescriptor, value: &[Entry<'_>], depth: usize) -> Written {
        let message = Message::read(kind, value, depth)?;
        let no_form = || DataError::new(format_args!("this {} has no JSON form", kind.full_name()));
        match well_known::form(kind) {
            // A special form has no place for unknown fields. The other types fall back to an object. For a wrapper or
            // a `Value`, the encoder would take that object for the wrapped value, so they fail.
            Some(Form::Wrapper | Form::Value) if message.has_unknown() => return Err(no_form()),
            _ if message.has_unknown() => {}
            // A wrapper, a `Struct` or a `ListValue` is printed as its only field.
            Some(Form::Wrapper) => return self.field(&Field::numbered(kind, 1)?, &message),
            Some(Form::Value) => {
                // A `google.protobuf.Value` is printed as the member of its oneof that is set.
                let field = Field::numbered(kind, message.entries.first().ok_or_else(no_form)?.number)?;
                return match Scalar::read(&field.kind, message.get(field.number))? {
                    // The string `"NaN"` would be read back as a string. The only integer member is the enum
                    // `NullValue`, and its `null` would be read back as 0.
                    Scalar::Double(number) if !number.is_finite() => Err(no_form()),
                    Scalar::Integer(number) if number != 0 => Err(no_form()),
                    _ => self.field(&field, &message),
                };
            }
            // A timestamp, a duration or a field mask is a string, unless its value is invalid.
            Some(Form::Text) => {
                if let Some(text) = well_known::text(kind, &message) {
                    write_utf8_string(self.out, &String::from_utf8_lossy(&text));
                    return Ok(());
                }
            }
            // An `Any` without a type URL and a message has nothing to decode.
            Some(Form::Any) if message.entries.is_empty() => {
                self.out.extend_from_slice(b"{}");
                return Ok(());
            }
            // Field 1 is the type URL, and field 2 is the packed message. With an unknown type, both are printed as
            // fields.
            Some(Form::Any) => {
                let url = str::from_utf8(message.bytes(1)?).unwrap_or_default();
                if let Some(packed) = well_known::packed_type(kind, url) {
                    return self.any(url, &packed, &Entry::of_payload(message.bytes(2)?), message.depth);
                }
            }
            Some(Form::Empty) | None => {}
        }
        // This is the ordinary object. `fields` closes it.
        self.out.push(b'{');
        self.fields(kind, &message)
    }

    /// Prints a `google.protobuf.Any`: `@type`, and then the fields of the packed message, or its special form under
    /// `value`.
    fn any(&mut self, url: &str, kind: &MessageDescriptor, value: &[Entry<'_>], depth: usize) -> Written {
        self.out.push(b'{');
        self.key(TYPE_KEY);
        write_utf8_string(self.out, url);
        if well_known::form(kind).is_none() {
            return self.fields(kind, &Message::read(kind, value, depth)?);
        }
        self.key("value");
        self.message(kind, value, depth).map(|()| self.out.push(b'}'))
    }

    /// Prints the members of an object, and closes it.
    fn fields(&mut self, kind: &MessageDescriptor, message: &Message<'_>) -> Written {
        // An optional field is left out if it is not set. Any other is printed with its default. Extensions are
        // optional.
        let mut print = |name: &str, field: Field, is_optional: bool| {
            if is_optional && message.get(field.number).is_empty() {
                return Ok(());
            }
            self.key(name);
            self.field(&field, message).map_err(|error| error.within(name))
        };
        kind.fields().try_for_each(|field| print(field.name(), Field::of(&field), super::has_presence(&field)))?;
        kind.extensions()
            .try_for_each(|extension| print(extension.json_name(), Field::of_extension(&extension), true))?;

        // Unknown fields have two members, `@unknown` for those among the known fields and `@trailing` for those at the
        // end, so that encoding can put them back.
        for (key, bytes) in UNKNOWN_KEYS.iter().zip(&message.unknown).filter(|(_, bytes)| !bytes.is_empty()) {
            if self.keeps_unknown {
                self.key(key);
                write_base64(self.out, bytes);
            } else {
                // The note lets the caller warn that data was dropped.
                Loss::DroppedField.note();
            }
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Starts a member of an object, with a comma unless it is the first.
    fn key(&mut self, name: &str) {
        if self.out.last() != Some(&b'{') {
            self.out.push(b',');
        }
        write_utf8_string(self.out, name);
        self.out.push(b':');
    }

    /// Prints the value of a field: an object for a map, an array for a list, or a single value.
    fn field(&mut self, field: &Field, message: &Message<'_>) -> Written {
        let value = message.get(field.number);
        if let Some(entry) = field.entry_type() {
            return self.map(entry, value, message.depth);
        }
        if !field.is_repeated {
            return self.item(&field.kind, value, message.depth);
        }
        self.out.push(b'[');
        // `items` decodes a packed list. Each item is passed on as a value with one occurrence.
        for (index, item) in items(&field.kind, value)?.chunks(1).enumerate() {
            if index > 0 {
                self.out.push(b',');
            }
            self.item(&field.kind, item, message.depth)?;
        }
        self.out.push(b']');
        Ok(())
    }

    /// Of several entries with one key, the last counts.
    fn map(&mut self, kind: &MessageDescriptor, value: &[Entry<'_>], depth: usize) -> Written {
        // The key is field 1 of an entry, and the value is field 2.
        let keys = Field::numbered(kind, 1)?;
        let values = Field::numbered(kind, 2)?;
        let mut entries = indexmap::IndexMap::new();
        for entry in value.chunks(1) {
            let entry = Message::read(kind, entry, depth)?;
            let key = match Scalar::read(&keys.kind, entry.get(1))? {
                Scalar::Text(text) => text.to_owned(),
                Scalar::Integer(number) => number.to_string(),
                // The only other type that a map's key can have is `bool`.
                flag => (flag == Scalar::Bool(true)).to_string(),
            };
            entries.insert(key, entry);
        }

        self.out.push(b'{');
        for (key, entry) in &entries {
            self.key(key);
            self.field(&values, entry)?;
        }
        self.out.push(b'}');
        Ok(())
    }

    /// Prints one value that is not a list or a map. An enum is printed by name, or as a number if that is unknown.
    fn item(&mut self, kind: &Kind, value: &[Entry<'_>], depth: usize) -> Written {
        if self.out.len() - self.start > self.max_bytes {
            return Err(DataError::new(format_args!("the JSON text exceeds the limit of {} bytes", self.max_bytes)));
        }
        if let Kind::Message(kind) = kind {
            return self.message(kind, value, depth);
        }
        match Scalar::read(kind, value)? {
            Scalar::Bool(flag) => self.out.extend_from_slice(if flag { b"true" } else { b"false" }),
            Scalar::Integer(number) => match kind.as_enum().and_then(|choice| choice.get_value(number as i32)) {
                Some(known) if known.parent_enum().full_name() == NULL_VALUE => self.out.extend_from_slice(b"null"),
                Some(known) => write_utf8_string(self.out, known.name()),
                None => self.out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()),
            },
            // The bits distinguish an unusual NaN, which is printed with them.
            Scalar::Float(number) => float::print(number, number.to_bits().into(), self.out)?,
            Scalar::Double(number) => float::print(number, number.to_bits(), self.out)?,
            Scalar::Text(text) => write_utf8_string(self.out, text),
            Scalar::Bytes(bytes) => write_base64(self.out, bytes),
        }
        Ok(())
    }
}
