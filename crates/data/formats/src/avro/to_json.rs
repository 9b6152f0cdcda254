//! Decodes Avro binary straight to JSON text, without values in between.

use std::io::Write;

use data::json::write_utf8_string;

use super::binary::Reader;
use super::{AvroSchema, Kind, Logical, Node, NodeId, Record, logical};
use crate::DataError;
use crate::tree::float;
use crate::wire::Guid;

type Written = Result<(), DataError>;

impl AvroSchema {
    /// Appends a whole payload as JSON. Fails once it has appended more than about `max_bytes`.
    pub(crate) fn to_json(&self, payload: &[u8], max_bytes: usize, out: &mut Vec<u8>) -> Written {
        let limit = out.len() + max_bytes;
        let mut printer = Printer { schema: self, reader: Reader::new(payload), out, limit, max_bytes };
        printer.value(self.root)?;
        // This fails if bytes are left after the value.
        printer.reader.finish()
    }
}

struct Printer<'a> {
    schema: &'a AvroSchema,
    reader: Reader<'a>,
    out: &'a mut Vec<u8>,
    /// The length that `out` must not exceed.
    limit: usize,
    max_bytes: usize,
}

impl Printer<'_> {
    fn value(&mut self, id: NodeId) -> Written {
        if self.out.len() > self.limit {
            return Err(DataError::new(format_args!("the JSON text exceeds the limit of {} bytes", self.max_bytes)));
        }
        let node = self.schema.node(id);
        match &node.kind {
            Kind::Union(branches) => self.union(id, branches),
            Kind::Record(record) => self.record(record),
            // The flag is true for a map.
            Kind::Array(items) => self.blocks(*items, false),
            Kind::Map(values) => self.blocks(*values, true),
            _ => scalar(node, &mut self.reader, self.out),
        }
    }

    /// Prints the plain value, or `{"branch": value}` if the plain value could be encoded as another branch.
    fn union(&mut self, id: NodeId, branches: &[NodeId]) -> Written {
        let branch = self.reader.branch(branches)?;
        let start = self.out.len();
        self.value(branch)?;
        if self.is_ambiguous(id, branches, branch, &self.out[start..]) {
            let mut wrapper = vec![b'{'];
            write_utf8_string(&mut wrapper, self.schema.node(branch).label());
            wrapper.push(b':');
            self.out.splice(start..start, wrapper);
            self.out.push(b'}');
        }
        Ok(())
    }

    /// Whether encoding `json`, the plain value of `branch`, could select another branch of the union `id`. The encoder
    /// takes the first branch that accepts a value, so mostly the earlier branches matter.
    ///
    /// A scalar is encoded to find out. For other values that would take quadratic time, so their types decide.
    fn is_ambiguous(&self, id: NodeId, branches: &[NodeId], branch: NodeId, json: &[u8]) -> bool {
        let nodes = || branches.iter().map(|id| self.schema.node(*id));
        let mut earlier = branches.iter().take_while(|id| **id != branch).map(|id| &self.schema.node(*id).kind);
        // An object whose first key is the label of a branch could be taken for the wrapper `{"branch": value}`.
        let starts_with_label = || {
            // Skip the opening `{"`.
            let key = json.get(2..).unwrap_or_default();
            nodes().any(|node| key.strip_prefix(node.label().as_bytes()).is_some_and(|rest| rest.starts_with(b"\":")))
        };

        match &self.schema.node(branch).kind {
            Kind::Null | Kind::Boolean => false,
            // A wrapper has exactly one key. An earlier map may accept any object, and an earlier record may accept one
            // whose keys are all among its fields.
            Kind::Record(own) => {
                let has_fields = |other: &Record| {
                    own.fields.iter().all(|wanted| other.fields.iter().any(|field| field.name == wanted.name))
                };
                (own.fields.len() == 1 && starts_with_label())
                    || earlier.any(|kind| {
                        matches!(kind, Kind::Map(_)) || matches!(kind, Kind::Record(record) if has_fields(record))
                    })
            }
            // The keys of a map may happen to be the fields of an earlier record.
            Kind::Map(_) => starts_with_label() || earlier.any(|kind| matches!(kind, Kind::Record(_))),
            // The encoder also accepts an array of numbers as bytes.
            Kind::Array(_) => earlier.any(|kind| matches!(kind, Kind::Bytes | Kind::Fixed(_))),
            // The encoder prefers the double for a plain number, wherever that branch is.
            Kind::Float if nodes().any(|node| matches!(node.kind, Kind::Double)) => true,
            // A decimal with more digits than its precision is not accepted by its own branch, so even a later branch
            // may take it. `branch_for` returns the branch that the encoder selects.
            Kind::Bytes | Kind::Fixed(_) if nodes().filter(|node| !matches!(node.kind, Kind::Null)).count() > 1 => {
                self.schema.branch_for(id, branches, json) != Some(branch)
            }
            // An earlier null branch accepts only null, so it needs no trial.
            _ => {
                earlier.any(|kind| !matches!(kind, Kind::Null))
                    && self.schema.branch_for(id, branches, json) != Some(branch)
            }
        }
    }

    fn record(&mut self, record: &Record) -> Written {
        // `enter` fails beyond the limit on nesting, or on the number of fields that the payload's size allows.
        self.reader.enter(record.fields.len())?;
        self.out.push(b'{');
        for field in &record.fields {
            // Names have only letters, digits and '_', so they need no escapes.
            self.out.push(b'"');
            self.out.extend_from_slice(field.name.as_bytes());
            self.out.extend_from_slice(b"\":");
            self.value(field.node).map_err(|error| error.within(&field.name))?;
            self.out.push(b',');
        }
        self.close(b'}');
        Ok(())
    }

    /// Prints an array or a map, whose items have the type `inner`.
    fn blocks(&mut self, inner: NodeId, is_map: bool) -> Written {
        // This counts a level of nesting without fields. `close` ends the level.
        self.reader.enter(0)?;
        self.out.push(if is_map { b'{' } else { b'[' });
        // Items come in blocks, each after its count. The count 0 ends the value.
        while let count @ 1.. = self.reader.block()? {
            for _ in 0..count {
                if is_map {
                    write_utf8_string(self.out, self.reader.string()?);
                    self.out.push(b':');
                }
                self.value(inner).map_err(|error| error.within("[]"))?;
                self.out.push(b',');
            }
        }
        self.close(if is_map { b'}' } else { b']' });
        Ok(())
    }

    /// Ends an object or an array. The bracket replaces the comma after the last item.
    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
        self.reader.leave();
    }
}

#[inline]
fn scalar(node: &Node, reader: &mut Reader<'_>, out: &mut Vec<u8>) -> Written {
    match &node.kind {
        Kind::Boolean => out.extend_from_slice(if reader.boolean()? { b"true" } else { b"false" }),
        Kind::Int => integer(reader.int()?.into(), node, out),
        Kind::Long => integer(reader.long()?, node, out),
        // The bits distinguish an unusual NaN, which is printed with them.
        Kind::Float => reader.float().and_then(|number| float::print(number, number.to_bits().into(), out))?,
        Kind::Double => reader.double().and_then(|number| float::print(number, number.to_bits(), out))?,
        Kind::String => write_utf8_string(out, reader.string()?),
        Kind::Enum(enumeration) => write_utf8_string(out, reader.symbol(enumeration)?),
        Kind::Bytes => bytes(reader.bytes()?, node.logical, out)?,
        Kind::Fixed(fixed) => bytes(reader.fixed(fixed.size)?, node.logical, out)?,
        // Only null is left, because the caller handles the types with children.
        _ => out.extend_from_slice(b"null"),
    }
    Ok(())
}

/// Prints a date or a time as an ISO 8601 string, and any other integer as a number.
#[inline]
fn integer(value: i64, node: &Node, out: &mut Vec<u8>) {
    if let Some(kind) = node.temporal() {
        out.push(b'"');
        if data::time::write(kind, value, out).is_some() {
            return out.push(b'"');
        }
        // The value is beyond the calendar or the day. Remove the quote and print the number.
        out.pop();
    }
    out.extend_from_slice(itoa::Buffer::new().format(value).as_bytes());
}

/// Prints a bytes or a fixed: a decimal as a number, and anything else as a string.
fn bytes(bytes: &[u8], logical: Option<Logical>, out: &mut Vec<u8>) -> Written {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    match (logical, <[u8; 16]>::try_from(bytes)) {
        (Some(Logical::Decimal { scale, .. }), _) => return logical::write_decimal(bytes, scale, out),
        (Some(Logical::Uuid), Ok(uuid)) => return write!(out, "\"{}\"", Guid(uuid)).map_err(DataError::new),
        _ => {}
    }

    // As in Avro's JSON encoding, each byte is the character with its code.
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b' '..=b'~' => out.push(byte),
            _ => out.extend_from_slice(&[
                b'\\',
                b'u',
                b'0',
                b'0',
                HEX[usize::from(byte >> 4)],
                HEX[usize::from(byte & 15)],
            ]),
        }
    }
    out.push(b'"');
    Ok(())
}
