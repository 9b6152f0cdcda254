//! Kafka Connect's schemas as shapes, and the JSON of its converters as data.
//!
//! A *shape* is a declared type in the model that all formats share, and a *datum* is a value with that structure.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use data::json::{Scanner, UNION};
use data::{Logical, Result, Schema, Type};

use crate::shape::Budget;
use crate::{Datum, Detail, Encoding, Kind, Shape, scanner};

/// A longer bit string gets no leading zero bytes, because a schema could make each value of any size.
const MAX_PADDED_BITS: usize = 4096;

/// The shape of a schema.
pub fn shape(schema: &Schema) -> Shape {
    shape_of(schema, 0, &mut Budget::default())
}

/// The shape of a schema at this depth. Beyond the `budget` of types and depth, it is the default shape, which gets no
/// column.
fn shape_of(schema: &Schema, depth: usize, budget: &mut Budget) -> Shape {
    let name = schema.name.as_deref().unwrap_or_default();
    if !budget.allows(depth) {
        return Shape::default();
    }
    let mut inner = |schema: &Schema| shape_of(schema, depth + 1, budget);
    let shape = match (schema.logical(), &schema.kind) {
        (Some(Logical::Decimal(scale)), _) => {
            Shape::decimal(schema.parameter("connect.decimal.precision").and_then(|digits| digits.parse().ok()), scale)
        }
        (Some(Logical::Date), _) => Shape::of(Kind::Date),
        (Some(Logical::Time), _) => Shape::encoded(Kind::Time, Encoding::Millis),
        (Some(Logical::Timestamp), _) => Shape::encoded(Kind::TimestampTz, Encoding::Millis),
        (None, Type::Int8 | Type::Int16 | Type::Int32) => Shape::of(Kind::Int),
        (None, Type::Int64) => Shape::of(Kind::Long),
        (None, Type::Float32) => Shape::of(Kind::Float),
        (None, Type::Float64) => Shape::of(Kind::Double),
        (None, Type::Boolean) => Shape::of(Kind::Boolean),
        (None, Type::String) => Shape::of(Kind::String),
        (None, Type::Bytes) => Shape::of(Kind::Binary),
        (None, Type::Array(item)) => Shape::nested(Kind::List, [inner(item)]),
        (None, Type::Map(key, value)) => Shape::nested(Kind::Map, [inner(key), inner(value)]),
        // The members of a union have no names in JSON, so they become the alternatives of a shape without a type.
        (None, Type::Struct(fields)) if name == UNION => {
            Shape { alternatives: fields.iter().map(|field| inner(&field.schema).into()).collect(), ..Shape::default() }
        }
        (None, Type::Struct(fields)) => {
            Shape::nested(Kind::Struct, fields.iter().map(|field| inner(&field.schema).named(&field.name)))
        }
    };
    let shape = with_logical_name(shape, name, &|key| schema.parameter(key).map(str::to_owned));
    Shape { default: default_json(schema), ..shape }
}

/// The schema's default value as JSON, with the converter's default options. `None` if it has none.
fn default_json(schema: &Schema) -> Option<String> {
    let mut json = Vec::new();
    data::json::write_payload(&mut json, Some(schema), schema.default.as_ref()?, Default::default()).ok()?;
    String::from_utf8(json).ok()
}

/// Applies Debezium's logical types, which every format carries as a name and parameters.
/// `shape` is that of the underlying type, and is returned unchanged if the name is unknown or does not fit it.
pub(crate) fn with_logical_name(shape: Shape, name: &str, parameter: &dyn Fn(&str) -> Option<String>) -> Shape {
    // A format may have dropped the name's package, so the two fields must confirm it.
    let is_variable_scale = name.ends_with("VariableScaleDecimal")
        && (shape.position("scale"), shape.position("value"), shape.children.len()) == (Some(0), Some(1), 2);
    match (name.strip_prefix("io.debezium.time.").unwrap_or_default(), shape.kind) {
        ("Date", Some(Kind::Int)) => Shape::of(Kind::Date),
        ("Time", Some(Kind::Int)) => Shape::encoded(Kind::Time, Encoding::Millis),
        ("Timestamp", Some(Kind::Long)) => Shape::encoded(Kind::Timestamp, Encoding::Millis),
        ("MicroTimestamp", Some(Kind::Long)) => Shape::of(Kind::Timestamp),
        ("MicroTime", Some(Kind::Long)) => Shape::of(Kind::Time),
        ("ZonedTimestamp", Some(Kind::String)) => Shape::encoded(Kind::TimestampTz, Encoding::Iso),
        // The model's times count microseconds and are numbers. So these keep their types, and a detail says what they
        // mean.
        ("NanoTime", Some(Kind::Long)) => shape.with_detail(Detail::Nanos(Kind::Time)),
        ("NanoTimestamp", Some(Kind::Long)) => shape.with_detail(Detail::Nanos(Kind::Timestamp)),
        ("IsoDate", Some(Kind::String)) => shape.with_detail(Detail::Iso(Kind::Date)),
        ("IsoTime", Some(Kind::String)) => shape.with_detail(Detail::Iso(Kind::Time)),
        ("IsoTimestamp", Some(Kind::String)) => shape.with_detail(Detail::Iso(Kind::Timestamp)),
        ("MicroDuration", Some(Kind::Long)) => shape.with_detail(Detail::Duration),
        (_, Some(Kind::Binary)) if name == "io.debezium.data.Bits" => {
            Shape { bits_width: Some(bits_width(parameter)), has_bits: true, ..shape }
        }
        (_, Some(Kind::String)) if name == "io.debezium.data.Enum" => {
            let labels = parameter("allowed").map(|allowed| allowed.split(',').map(str::to_owned).collect());
            Shape { labels: labels.unwrap_or_default(), ..shape }
        }
        (_, Some(Kind::String)) if name == "io.debezium.data.Uuid" => Shape { is_uuid: true, ..shape },
        // Each value has its own scale, so only text can hold them all.
        _ if is_variable_scale => Shape { kind: Some(Kind::String), encoding: Encoding::VariableScale, ..shape },
        _ => shape,
    }
}

/// The bytes of each value of a `bit(n)`, or 0 if that varies. `parameter` looks up those of the field's schema.
fn bits_width(parameter: &dyn Fn(&str) -> Option<String>) -> usize {
    let is_varying = parameter("__debezium.source.column.type").is_some_and(|name| name == "VARBIT");
    let length = parameter("length").and_then(|text| text.parse::<usize>().ok());
    length.filter(|length| !is_varying && *length <= MAX_PADDED_BITS).map_or(0, |length| length.div_ceil(8))
}

/// Decodes the JSON of a value of this shape.
pub fn decode<'a>(shape: &Shape, text: &'a str) -> Result<Datum<'a>> {
    let mut scanner = scanner(text);
    let datum = read(shape, &mut scanner)?;
    scanner.finish().map(|()| datum)
}

/// Reads one JSON value. One that does not fit the shape is no error: a scalar keeps its JSON type, and anything else
/// becomes `Datum::unfit`, a null with the reason. Only invalid JSON and a malformed pair of a map are errors.
fn read<'a>(shape: &Shape, scanner: &mut Scanner<'a>) -> Result<Datum<'a>> {
    // A decimal with a variable scale has the kind of a string, and is an object in JSON.
    let is_struct = shape.kind == Some(Kind::Struct) || shape.encoding == Encoding::VariableScale;
    // The match is on the value's first byte. `children` has the element of a list, or the key and the value of a map.
    Ok(match (scanner.peek(), shape.kind, &shape.children[..]) {
        (Some(b'n'), ..) => scanner.word("null").map(|()| Datum::Null)?,
        (Some(b't' | b'f'), ..) => Datum::Boolean(scanner.skip()? == "true"),
        (Some(b'"'), kind, _) => {
            let text = scanner.string()?;
            // Bytes and the unscaled value of a decimal are base64.
            let has_bytes = kind == Some(Kind::Binary) || matches!(shape.encoding, Encoding::Unscaled(_));
            match (kind, &*text) {
                _ if has_bytes => {
                    STANDARD.decode(&*text).map_or(Datum::unfit("it is not base64"), |bytes| Datum::Bytes(bytes.into()))
                }
                (Some(Kind::Float | Kind::Double), "NaN") => Datum::Float(f64::NAN),
                (Some(Kind::Float | Kind::Double), "Infinity") => Datum::Float(f64::INFINITY),
                (Some(Kind::Float | Kind::Double), "-Infinity") => Datum::Float(f64::NEG_INFINITY),
                _ => Datum::Text(text),
            }
        }
        (Some(b'{'), ..) if is_struct => read_struct(shape, scanner)?,
        // A map's keys and values alternate in one list. `open` and `more` consume a bracket or a comma, and return
        // whether an item follows.
        (Some(b'{'), Some(Kind::Map), [_, value]) => {
            let mut items = Vec::new();
            let mut has_more = scanner.open(b'}')?;
            while has_more {
                items.push(Datum::Text(scanner.name()?));
                items.push(read(value, scanner)?);
                has_more = scanner.more(b'}')?;
            }
            Datum::Items(items)
        }
        // A map whose keys are no strings is an array of pairs.
        (Some(b'['), Some(Kind::Map), parts) => {
            let mut items = Vec::new();
            let mut has_more = scanner.open(b']')?;
            while has_more {
                let pair = if scanner.peek() == Some(b'[') { read_array(parts, scanner)? } else { Vec::new() };
                if pair.len() != 2 {
                    return Err(scanner.expected("a key and a value"));
                }
                items.extend(pair);
                has_more = scanner.more(b']')?;
            }
            Datum::Items(items)
        }
        (Some(b'['), Some(Kind::List), element) => Datum::Items(read_array(element, scanner)?),
        (Some(b'{' | b'['), ..) => scanner.skip().map(|_| Datum::unfit("it does not have its schema's type"))?,
        // The number stays its text, so that no digit is lost. `number` also returns whether it is an integer.
        _ => Datum::Number(scanner.number()?.0),
    })
}

/// Reads an array whose items cycle through `shapes`: one shape for a list, and two for a map's pair.
fn read_array<'a>(shapes: &[std::sync::Arc<Shape>], scanner: &mut Scanner<'a>) -> Result<Vec<Datum<'a>>> {
    let mut items = Vec::new();
    let mut has_more = scanner.open(b']')?;
    while has_more {
        items.push(read(&shapes[items.len() % shapes.len()], scanner)?);
        has_more = scanner.more(b']')?;
    }
    Ok(items)
}

/// Reads an object into the order of the shape's fields. A missing field is null, or is left out at the end. The result
/// is marked as incomplete if a member with a value had to be skipped.
fn read_struct<'a>(shape: &Shape, scanner: &mut Scanner<'a>) -> Result<Datum<'a>> {
    let mut fields = Vec::new();
    let mut is_complete = true;
    let mut has_more = scanner.open(b'}')?;
    while has_more {
        let name = scanner.name()?;
        // Members usually come in the schema's order, which saves the search.
        let is_next = shape.children.get(fields.len()).is_some_and(|child| child.name == name);
        let index = if is_next { Some(fields.len()) } else { shape.position(&name) };
        // A member that is unknown, or whose field has a value already, is skipped.
        match index.filter(|index| matches!(fields.get(*index), None | Some(Datum::Null))) {
            Some(index) => {
                fields.resize(fields.len().max(index + 1), Datum::Null);
                fields[index] = read(&shape.children[index], scanner)?;
            }
            None => is_complete &= scanner.skip()? == "null",
        }
        has_more = scanner.more(b'}')?;
    }
    let datum = Datum::Items(fields);
    Ok(if is_complete { datum } else { Datum::Incomplete(Box::new(datum), "it has fields that its schema lacks") })
}
