//! Avro's own JSON encoding, which Confluent's proxy uses: unions are `{"type": value}`, and logical types appear as
//! their underlying types. The codec in `formats` cannot be used: it prefers readable values, so it would take the raw
//! bytes of some decimals for their digits.
//!
//! The scanner reads JSON without building a tree. Its `open` consumes an opening bracket and its `more` a comma or the
//! closing bracket, and both return whether an item follows. `skip` consumes a value and returns its text.

use std::io::Write;

use data::json::{Scanner, write_utf8_string};
use formats::DataError;
use formats::avro::binary::{Reader, write_bytes, write_long};
use formats::avro::{AvroSchema, Kind, NodeId, Record};

use crate::json::{push_number, scanner};

/// Defaults and empty items let a small input expand. This limits the result for one key or value.
const MAX_OUTPUT_BYTES: usize = 16 << 20;

type Done = Result<(), DataError>;

/// Appends the binary encoding of valid JSON text.
pub(crate) fn encode(schema: &AvroSchema, text: &str, out: &mut Vec<u8>) -> Done {
    let mut input = scanner(text);
    // Confluent's serializers omit the length if the whole schema is `bytes`.
    if let Kind::Bytes = schema.node(schema.root()).kind {
        return latin1(&mut input).map(|bytes| out.extend(bytes));
    }
    Encoder { schema, limit: out.len() + MAX_OUTPUT_BYTES, out }.value(schema.root(), &mut input)
}

/// Appends a payload as JSON.
pub(crate) fn decode(schema: &AvroSchema, payload: &[u8], out: &mut Vec<u8>) -> Done {
    // As in `encode`, such a payload has no length.
    if let Kind::Bytes = schema.node(schema.root()).kind {
        print_bytes(payload, out);
        return Ok(());
    }
    let mut printer = Printer { schema, reader: Reader::new(payload), limit: out.len() + MAX_OUTPUT_BYTES, out };
    printer.value(schema.root())?;
    // This fails if bytes are left, which means that the payload has another schema.
    printer.reader.finish()
}

fn syntax(error: data::Error) -> DataError {
    DataError::new(error.message)
}

fn too_large() -> DataError {
    DataError::new(format_args!("the value expands to more than {MAX_OUTPUT_BYTES} bytes"))
}

fn unknown_field(name: &str) -> DataError {
    DataError::new(format_args!(
        "unknown or repeated field `{name:.100}`: correct it, remove it or add it to the schema"
    ))
}

/// Reads a JSON string as bytes. Each character is the byte with its code.
fn latin1(input: &mut Scanner<'_>) -> Result<Vec<u8>, DataError> {
    let text = input.string().map_err(syntax)?;
    let bytes: Result<_, _> = text.chars().map(u8::try_from).collect();
    bytes.map_err(|_| DataError::new("bytes are written as characters up to U+00FF"))
}

struct Encoder<'a> {
    schema: &'a AvroSchema,
    out: &'a mut Vec<u8>,
    /// The length of `out` at which the value counts as too large.
    limit: usize,
}

impl Encoder<'_> {
    /// Encodes the next JSON value as the type `id`. The depth of the text limits the recursion.
    fn value(&mut self, id: NodeId, input: &mut Scanner<'_>) -> Done {
        if self.out.len() > self.limit {
            return Err(too_large());
        }
        let kind = &self.schema.node(id).kind;
        let mismatch = || DataError::new(format_args!("expected {}", self.schema.node(id).label()));
        match (kind, input.peek()) {
            (Kind::Union(branches), _) => self.union(branches, input)?,
            (Kind::Record(record), Some(b'{')) => self.record(record, input)?,
            (Kind::Array(items), Some(b'[')) => self.block(*items, b']', input)?,
            (Kind::Map(values), Some(b'{')) => self.block(*values, b'}', input)?,
            (Kind::String, Some(b'"')) => write_bytes(self.out, input.string().map_err(syntax)?.as_bytes()),
            (Kind::Bytes, Some(b'"')) => write_bytes(self.out, &latin1(input)?),
            (Kind::Fixed(fixed), Some(b'"')) => {
                let bytes = Some(latin1(input)?).filter(|bytes| bytes.len() == fixed.size);
                self.out.extend(bytes.ok_or_else(mismatch)?);
            }
            (Kind::Enum(enumeration), Some(b'"')) => {
                let given = input.string().map_err(syntax)?;
                let index = enumeration.symbols.iter().position(|symbol| *symbol == given).ok_or_else(mismatch)?;
                write_long(self.out, index as i64);
            }
            // The other types need no quotes or brackets. `scalar` also rejects a value of the wrong JSON type.
            _ => scalar(kind, input.skip().map_err(syntax)?, self.out).ok_or_else(mismatch)?,
        }
        Ok(())
    }

    /// Encodes `{"TYPE": value}` or a bare `null` as the index of the branch, and then the value.
    fn union(&mut self, branches: &[NodeId], input: &mut Scanner<'_>) -> Done {
        let labels = || branches.iter().map(|branch| self.schema.node(*branch).label());
        let mismatch = || {
            let labels = labels().collect::<Vec<_>>().join(", ");
            DataError::new(format_args!("expected {{\"TYPE\": value}} with one of the types {labels}"))
        };
        let is_wrapped = input.peek() == Some(b'{') && input.open(b'}').map_err(syntax)?;
        let label = match input.peek() {
            _ if is_wrapped => input.name().map_err(syntax)?,
            // Only `null` starts with this letter.
            Some(b'n') => "null".into(),
            _ => return Err(mismatch()),
        };
        let index = labels().position(|other| other == label).ok_or_else(mismatch)?;
        write_long(self.out, index as i64);
        self.value(branches[index], input)?;
        match is_wrapped && input.more(b'}').map_err(syntax)? {
            true => Err(DataError::new("a union has exactly one member")),
            false => Ok(()),
        }
    }

    /// Encodes an object as a record. Members are encoded as they come while they are in the schema's order. An unknown
    /// one is rejected. Avro's own decoder ignores it, and so stores the default in place of a misspelled field.
    fn record(&mut self, record: &Record, input: &mut Scanner<'_>) -> Done {
        // `next` is the index of the first field that is not encoded yet. `deferred` has the text of the members that
        // came out of order.
        let mut next = 0;
        let mut deferred = std::collections::BTreeMap::new();
        let mut more = input.open(b'}').map_err(syntax)?;
        while more {
            let name = input.name().map_err(syntax)?;
            if let Some(field) = record.fields.get(next).filter(|field| field.name == name) {
                // `within` puts the name in front of the error's path.
                self.value(field.node, input).map_err(|error| error.within(&field.name))?;
                next += 1;
            } else if deferred.insert(name.clone(), input.skip().map_err(syntax)?).is_some() {
                return Err(unknown_field(&name));
            }
            more = input.more(b'}').map_err(syntax)?;
        }
        // The remaining fields come from the deferred members, or else from their defaults.
        for field in &record.fields[next..] {
            let encoded = match deferred.remove(field.name.as_str()) {
                Some(text) => self.value(field.node, &mut scanner(text)),
                None => self.schema.encode_default(field, self.out),
            };
            encoded.map_err(|error| error.within(&field.name))?;
        }
        // A member that is left over names no field, or one that was encoded already.
        deferred.keys().next().map_or(Ok(()), |name| Err(unknown_field(name)))
    }

    /// Encodes an array, or a map if `close` is a brace, as one block of items of the type `inner`.
    fn block(&mut self, inner: NodeId, close: u8, input: &mut Scanner<'_>) -> Done {
        let start = self.out.len();
        let mut count = 0;
        let mut more = input.open(close).map_err(syntax)?;
        while more {
            if close == b'}' {
                write_bytes(self.out, input.name().map_err(syntax)?.as_bytes());
            }
            self.value(inner, input).map_err(|error| error.within(&format!("[{count}]")))?;
            count += 1;
            more = input.more(close).map_err(syntax)?;
        }
        // The count precedes the items but is known only now, so it is appended and then rotated to the front.
        if count > 0 {
            let end = self.out.len();
            write_long(self.out, count);
            let length = self.out.len() - end;
            self.out[start..].rotate_right(length);
        }
        // An empty block ends the array or the map.
        self.out.push(0);
        Ok(())
    }
}

/// Encodes a null, a boolean or a number. `None` if `text` is not a value of this type.
fn scalar(kind: &Kind, text: &str, out: &mut Vec<u8>) -> Option<()> {
    // Some encoders write 3 as 3.0.
    let is_zero = |fraction: &str| fraction.bytes().all(|digit| digit == b'0');
    let integer = || text.split_once('.').filter(|(_, fraction)| is_zero(fraction)).map_or(text, |(whole, _)| whole);
    // JSON has no numbers for these three, so they are strings. Any other infinite result is a number that is too large
    // for its type.
    let is_non_finite_name = ["\"NaN\"", "\"Infinity\"", "\"-Infinity\""].contains(&text);
    let float = if is_non_finite_name { text.trim_matches('"') } else { text };
    match (kind, text) {
        (Kind::Null, "null") => {}
        (Kind::Boolean, "true" | "false") => out.push(u8::from(text == "true")),
        (Kind::Int, _) => write_long(out, integer().parse::<i32>().ok()?.into()),
        (Kind::Long, _) => write_long(out, integer().parse().ok()?),
        (Kind::Float, _) => out
            .extend(float.parse::<f32>().ok().filter(|number| is_non_finite_name || number.is_finite())?.to_le_bytes()),
        (Kind::Double, _) => out
            .extend(float.parse::<f64>().ok().filter(|number| is_non_finite_name || number.is_finite())?.to_le_bytes()),
        _ => return None,
    }
    Some(())
}

struct Printer<'a> {
    schema: &'a AvroSchema,
    reader: Reader<'a>,
    out: &'a mut Vec<u8>,
    limit: usize,
}

impl Printer<'_> {
    /// Prints the next value of the payload, which has the type `id`. The reader limits the recursion.
    fn value(&mut self, id: NodeId) -> Done {
        if self.out.len() > self.limit {
            return Err(too_large());
        }
        match &self.schema.node(id).kind {
            Kind::Union(branches) => {
                // `branch` reads the union's index from the payload, and returns the type that it selects.
                let branch = self.reader.branch(branches)?;
                let node = self.schema.node(branch);
                // A union's null is printed bare, and any other branch as `{"TYPE": value}`.
                if let Kind::Null = node.kind {
                    return self.value(branch);
                }
                self.out.push(b'{');
                self.member(node.label(), branch)?;
                self.close(b'}');
            }
            Kind::Record(record) => {
                // `enter` enforces the limits on the depth and on the number of fields.
                self.reader.enter(record.fields.len())?;
                self.out.push(b'{');
                record.fields.iter().try_for_each(|field| self.member(&field.name, field.node))?;
                self.close(b'}');
                self.reader.leave();
            }
            Kind::Array(items) => self.blocks(*items, *b"[]")?,
            Kind::Map(values) => self.blocks(*values, *b"{}")?,
            Kind::Boolean => self.out.extend_from_slice(if self.reader.boolean()? { b"true" } else { b"false" }),
            Kind::Int => push_number(self.out, self.reader.int()?),
            Kind::Long => push_number(self.out, self.reader.long()?),
            Kind::Float => print_float(self.reader.float()?, self.out),
            Kind::Double => print_float(self.reader.double()?, self.out),
            Kind::String => write_utf8_string(self.out, self.reader.string()?),
            Kind::Enum(enumeration) => write_utf8_string(self.out, self.reader.symbol(enumeration)?),
            Kind::Bytes => print_bytes(self.reader.bytes()?, self.out),
            Kind::Fixed(fixed) => print_bytes(self.reader.fixed(fixed.size)?, self.out),
            // Only the type `null` is left, which takes no bytes in the payload.
            _ => self.out.extend_from_slice(b"null"),
        }
        Ok(())
    }

    /// Prints `"name":value` and a comma. `close` removes the last comma.
    fn member(&mut self, name: &str, id: NodeId) -> Done {
        write_utf8_string(self.out, name);
        self.out.push(b':');
        self.value(id).map(|()| self.out.push(b','))
    }

    /// Prints an array, or a map if the brackets are braces.
    fn blocks(&mut self, inner: NodeId, [open, close]: [u8; 2]) -> Done {
        // An array or a map has no fields, so only its depth counts. A block of 0 items ends it.
        self.reader.enter(0)?;
        self.out.push(open);
        while let count @ 1.. = self.reader.block()? {
            for _ in 0..count {
                if open == b'{' {
                    let key = self.reader.string()?;
                    self.member(key, inner)?;
                } else {
                    self.value(inner)?;
                    self.out.push(b',');
                }
            }
        }
        self.close(close);
        self.reader.leave();
        Ok(())
    }

    fn close(&mut self, bracket: u8) {
        self.out.pop_if(|last| *last == b',');
        self.out.push(bracket);
    }
}

/// Prints a number with the digits of its own type, so that an `f32` gets none from widening. JSON has no infinities
/// and no NaN, so those are strings.
fn print_float(number: impl Into<f64> + std::fmt::Debug + Copy, out: &mut Vec<u8>) {
    match number.into() {
        f64::INFINITY => out.extend_from_slice(b"\"Infinity\""),
        f64::NEG_INFINITY => out.extend_from_slice(b"\"-Infinity\""),
        wide if wide.is_nan() => out.extend_from_slice(b"\"NaN\""),
        // Writing to a vector cannot fail.
        _ => drop(write!(out, "{number:?}")),
    }
}

/// Prints bytes as a string in which each character has the code of one byte.
fn print_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    write_utf8_string(out, &bytes.iter().copied().map(char::from).collect::<String>());
}

#[cfg(test)]
mod tests {
    use formats::schema::{Schema, SchemaType};

    use super::*;

    const SCHEMA: &str = r#"{"type":"record","name":"n.R","fields":[
        {"name":"id","type":"long"},
        {"name":"note","type":["null","string"],"default":null},
        {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":4,"scale":2}},
        {"name":"day","type":{"type":"int","logicalType":"date"}},
        {"name":"rates","type":{"type":"map","values":{"type":"array","items":"float"}}},
        {"name":"next","type":["null","R"],"default":null}]}"#;

    fn round_trip(text: &str) -> Result<(Vec<u8>, String), DataError> {
        let Ok(Schema::Avro(schema)) = Schema::parse(SchemaType::Avro, SCHEMA, &[]) else { panic!("a valid schema") };
        let mut bytes = Vec::new();
        encode(&schema, text, &mut bytes)?;
        let mut json = Vec::new();
        decode(&schema, &bytes, &mut json)?;
        Ok((bytes, String::from_utf8(json).unwrap()))
    }

    #[test]
    fn values_keep_avros_json_encoding() {
        let inner = r#"{"id":-1,"note":null,"price":"ÿ","day":0,"rates":{},"next":null}"#;
        let text = format!(
            r#"{{"id":9007199254740993,"note":{{"string":"a"}},"price":"12","day":3,"rates":{{"x":[0.1,"NaN"],"y":[]}},"next":{{"n.R":{inner}}}}}"#
        );
        assert_eq!(round_trip(&text).unwrap().1, text);
        let (bytes, _) = round_trip(r#"{"rates":{},"day":1,"price":"12","id":2}"#).unwrap();
        assert_eq!(bytes, [4, 0, 4, b'1', b'2', 2, 0, 0]);
    }

    #[test]
    fn mismatch_names_the_field() {
        for (members, field) in [
            (r#""id":1.5"#, "id"),
            (r#""id":9223372036854775808"#, "id"),
            (r#""id":1,"note":"a""#, "note"),
            (r#""id":1,"note":{}"#, "note"),
            (r#""id":1,"note":{"string":"a","null":null}"#, "note"),
            (r#""id":1,"price":"€""#, "price"),
            (r#""id":1,"price":"""#, "day"),
        ] {
            let error = round_trip(&format!("{{{members}}}")).unwrap_err().to_string();
            assert!(error.starts_with(&format!("at {field}:")), "{members}: {error}");
        }
    }
}
