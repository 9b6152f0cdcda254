//! Turns the parts of a record into values. No value is rounded or converted in silence.

use std::borrow::Cow;

use formats::data::decimal;
use formats::data::json::{MAX_DEPTH, Scanner, Syntax};
use record_filter::content;
use vltava_client::ConsumerRecord;

use crate::decode::Part;
use crate::{Column, Type, Value};

/// The integers that a double holds exactly.
pub(crate) const MAX_EXACT_INTEGER: u64 = 1 << f64::MANTISSA_DIGITS;

/// Whether the JSON is an integer that a double holds exactly.
pub(crate) fn is_exact_integer(json: &str) -> bool {
    json.parse::<i64>().is_ok_and(|integer| integer.unsigned_abs() <= MAX_EXACT_INTEGER)
}

/// Whether the JSON seems to have an integer beyond 64 bits.
pub(crate) fn has_long_integer(json: &str) -> bool {
    // Every integer of up to 18 digits fits.
    let is_long = |word: &str| word.len() > 18 && word.parse::<i64>().is_err();
    let is_integer = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    json.split([',', ':', '[', ']', '}']).map(str::trim_ascii).any(|word| is_long(word) && is_integer(word))
}

/// Passes the name and the JSON text of each member to `take`. Fails unless all of `json` is a valid object.
pub(crate) fn members<'a>(json: &'a str, take: &mut dyn FnMut(Cow<'a, str>, &'a str)) -> Result<(), String> {
    // The text may start with a byte order mark.
    let mut scanner = Scanner::new(json.trim_start_matches('\u{feff}'), Syntax::Strict, MAX_DEPTH);
    if scanner.peek() != Some(b'{') {
        return Err("it is not a JSON object".to_owned());
    }
    let mut read = || {
        // `open` and `more` consume a bracket or a comma, and return whether a member follows. `skip` returns the text
        // of a value.
        let mut has_more = scanner.open(b'}')?;
        while has_more {
            let name = scanner.name()?;
            take(name, scanner.skip()?.trim_start());
            has_more = scanner.more(b'}')?;
        }
        scanner.finish()
    };
    read().map_err(|error| error.to_string())
}

/// The text of a value that has fields. `None` is a tombstone.
/// `part` is the result of decoding `raw` with the Schema Registry, and is `Raw` if no schema applies.
pub(crate) fn object_text<'a>(part: &'a Part, raw: Option<&'a [u8]>) -> Result<Option<&'a str>, String> {
    match (part, raw) {
        (Part::Undecodable(reason), _) => Err(reason.clone()),
        (Part::Decoded(json, _), _) => Ok(Some(json)),
        (Part::Raw, Some(bytes)) => str::from_utf8(bytes).map(Some).map_err(|error| {
            format!("it is not a JSON object, because its byte {} is not valid UTF-8", error.valid_up_to())
        }),
        (Part::Raw, None) => Ok(None),
    }
}

/// The value of valid JSON text.
pub(crate) fn of_json(json: &str) -> Result<Value, String> {
    Ok(match Type::of_json(json) {
        Type::Unknown => Value::Null,
        Type::Boolean => Value::Boolean(json == "true"),
        Type::Json => Value::Json(json.to_owned()),
        Type::Text => Value::Text(unquoted(json)?),
        Type::Integer => Value::Integer(json.parse().map_err(|_| "it is an integer beyond 64 bits".to_owned())?),
        Type::Real => Value::Real(real(json)?),
    })
}

fn unquoted(json: &str) -> Result<String, String> {
    Scanner::new(json, Syntax::Strict, MAX_DEPTH).string().map(Cow::into_owned).map_err(|error| error.to_string())
}

/// Parses a double, and fails if that would lose digits of the text.
fn real(text: &str) -> Result<f64, String> {
    let real = text.parse::<f64>().ok().filter(|real| decimal::keeps_digits(text, *real));
    real.ok_or_else(|| "it has more digits than a double keeps".to_owned())
}

/// The value of a field in its column. `kind` is the column's type, which the first value decides if it is unknown.
/// An error is the reason why the value does not fit the column. JSON's null has the type `Unknown`.
pub(crate) fn of_field(json: &str, column: &Column, kind: &mut Type) -> Result<Value, String> {
    let found = Type::of_json(json);
    match (*kind, found) {
        (_, Type::Unknown) => Ok(Value::Null),
        // The user has requested this column as text. A string loses its quotes, and any other value keeps its JSON
        // text.
        (_, Type::Text) if column.is_forced_to_text => unquoted(json).map(Value::Text),
        _ if column.is_forced_to_text => Ok(Value::Text(json.to_owned())),
        (Type::Unknown, _) => {
            *kind = found;
            of_json(json)
        }
        (Type::Real, Type::Integer) if !is_exact_integer(json) => {
            Err("it is an integer that a double would round, among numbers with fractions".to_owned())
        }
        // A column can mix both kinds of numbers, and its type does not change. A fraction among integers is not
        // rounded.
        (Type::Real, Type::Integer) | (Type::Integer, Type::Real) => real(json).map(Value::Real),
        // JSON has no number for these floats, so the Avro and Protobuf decoders write them as strings. The string of a
        // NaN can continue with its bits.
        (Type::Real, Type::Text) if json == "\"Infinity\"" => Ok(Value::Real(f64::INFINITY)),
        (Type::Real, Type::Text) if json == "\"-Infinity\"" => Ok(Value::Real(f64::NEG_INFINITY)),
        (Type::Real, Type::Text) if json.starts_with("\"NaN") => Err("it is NaN, which SQLite lacks".to_owned()),
        _ if *kind == found => of_json(json),
        _ => Err(format!("it is {}, and in other records {}", found.noun(), kind.noun())),
    }
}

/// The whole key or value: what its schema says, text, a binary integer, or bytes. `kind` is the type of its column.
pub(crate) fn of_part(part: &Part, raw: Option<&[u8]>, kind: Type, is_key: bool) -> Result<Value, String> {
    let bytes = match (part, raw) {
        (Part::Undecodable(reason), _) => return Err(reason.clone()),
        (Part::Decoded(json, _), _) => return of_json(json),
        (Part::Raw, None) => return Ok(Value::Null),
        (Part::Raw, Some(bytes)) => bytes,
    };
    // `integer` reads any 2, 4 or 8 bytes as a big-endian integer, and `binary_integer` only those that are not text.
    // In a column of integers, one whose bytes happen to be text is an integer too.
    let integer = if kind == Type::Integer { content::integer(bytes) } else { content::binary_integer(bytes) };
    // Read as an integer, a float or a double has a large magnitude. So a value beyond this limit is not taken as an
    // integer. A key has no such limit.
    let limit = if bytes.len() == size_of::<f64>() { MAX_EXACT_INTEGER } else { 1 << f32::MANTISSA_DIGITS };
    match integer.filter(|integer| is_key || integer.unsigned_abs() <= limit) {
        Some(integer) => Ok(Value::Integer(integer)),
        None => Ok(text_or_bytes(bytes)),
    }
}

pub(crate) fn text_or_bytes(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| Value::Bytes(bytes.to_vec()), |text| Value::Text(text.to_owned()))
}

/// An object with the last header of each name, as Kafka's `lastHeader` returns it.
pub(crate) fn of_headers(record: &ConsumerRecord) -> Value {
    let member = |header: &vltava_client::Header| {
        (String::from_utf8_lossy(&header.key).into_owned(), content::as_json(header.value.as_deref()))
    };
    Value::Json(serde_json::Value::Object(record.headers.iter().map(member).collect()).to_string())
}
