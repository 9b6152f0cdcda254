//! `SimpleHeaderConverter`: writes values as text, and guesses their types when it reads (Kafka's `Values`).

use std::fmt::{self, Display, Formatter};
use std::io::Write;

use bytes::Bytes;
use connect_api::{
    Config, Converter, Data, Decimal, Encoded, Error, Logical, RawHeader, Result, Role, Schema, Step, Text, Type, Value,
};
use formats::data::Loss;
use formats::data::decimal::keeps_digits_with;
pub(crate) use formats::data::time::DAY_MS;
use jiff::Timestamp;

use crate::plugins::Built;

/// Text with a deeper nesting of arrays and maps stays a string.
const MAX_DEPTH: usize = 32;
/// Text with a longer number or a larger exponent stays a string.
const MAX_DIGITS: usize = 400;

pub(super) fn new(config: &Config, _role: Role) -> Built<dyn Converter> {
    // The wrapper warns of changed values. `None` says that this converter has no setting that keeps nulls.
    Ok(super::losses::reporting(config, None, SimpleHeaderConverter))
}

struct SimpleHeaderConverter;

impl Converter for SimpleHeaderConverter {
    /// A string is returned without a copy, and the text of any other value is appended to `out`.
    fn encode<'a>(
        &mut self,
        _topic: &str,
        data: &'a Data,
        out: &mut Vec<u8>,
        _headers: &mut Vec<RawHeader>,
    ) -> Result<Step<Encoded<'a>>> {
        Ok(Step::Done(match &data.value {
            Value::Null => Encoded::Null,
            Value::String(text) => Encoded::Borrowed(text.as_bytes()),
            value => write!(out, "{}", AsText(value)).map(|()| Encoded::Written).map_err(Error::data)?,
        }))
    }

    /// Guesses the type of UTF-8 text. Other bytes stay bytes.
    fn decode(&mut self, _topic: &str, bytes: Option<&Bytes>, _headers: &[RawHeader]) -> Result<Step<Data>> {
        let read = |bytes: &Bytes| match Text::try_from(bytes.clone()) {
            Ok(text) => {
                let data = guess(text.clone());
                let is_number = matches!(data.value, Value::Float32(_) | Value::Float64(_) | Value::Decimal(_))
                    || data.value.as_i64().is_some();
                // A number that would be written differently, such as 007, is noted for a warning.
                Loss::Reformatted.note_if(is_number && *data.value.to_string() != *text);
                data
            }
            Err(_) => Data::new(Schema::of(Type::Bytes), bytes.clone()),
        };
        Ok(Step::Done(bytes.map_or(Data::NULL, read)))
    }
}

/// Prints a value as Kafka's `Values.convertToString` does.
pub(crate) struct AsText<'a>(pub(crate) &'a Value);

/// Prints an item of an array, a map or a struct, where strings have quotes.
struct AsItem<'a>(&'a Value);

impl Display for AsText<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        let mut list = |open, items: Vec<String>, close| write!(out, "{open}{}{close}", items.join(","));
        let entry = |key: &Value, value: &Value| format!("{}:{}", AsItem(key), AsItem(value));
        match self.0 {
            Value::Array(items) => list('[', items.iter().map(|item| AsItem(item).to_string()).collect(), ']'),
            Value::Map(entries) => list('{', entries.iter().map(|(key, value)| entry(key, value)).collect(), '}'),
            Value::Struct(row) => {
                let fields = row.schema.fields().iter().zip(&row.values).map(|(field, value)| {
                    let default = field.schema.default.as_ref().filter(|_| value.is_null());
                    // The replaced null is noted for a warning.
                    Loss::NullToDefault.note_if(default.is_some());
                    entry(&field.name.clone().into(), default.unwrap_or(value))
                });
                list('{', fields.collect(), '}')
            }
            Value::Date(days) => write_time(out, i64::from(*days) * DAY_MS),
            Value::Time(ms) => write_time(out, (*ms).into()),
            Value::Timestamp(ms) => write_time(out, *ms),
            value => value.fmt(out),
        }
    }
}

impl Display for AsItem<'_> {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::String(text) => write!(out, "\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")),
            // Bytes are displayed as base64.
            Value::Bytes(_) => write!(out, "\"{}\"", self.0),
            value => AsText(value).fmt(out),
        }
    }
}

/// Kafka chooses the format by the number, not by the type.
/// A value within the first day of 1970 is a time, a whole day is a date, and any other is a timestamp.
fn write_time(out: &mut Formatter<'_>, ms: i64) -> fmt::Result {
    let format = match ms {
        0..DAY_MS => "%H:%M:%S%.3fZ",
        _ if ms % DAY_MS == 0 => "%Y-%m-%d",
        _ => "%Y-%m-%dT%H:%M:%S%.3fZ",
    };
    match Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime(format).fmt(out),
        // A time beyond the calendar's range is printed as its number.
        Err(_) => ms.fmt(out),
    }
}

/// The boolean, number, time, array or map that the whole of `text` spells, or else the text itself.
pub(crate) fn guess(text: Text) -> Data {
    let mut parser = Parser { rest: &text };
    let value = parser.value(0).filter(|_| parser.rest.trim_start().is_empty());
    let mut value = value.unwrap_or(Value::String(text));
    Data { schema: infer_schema(&mut value), value }
}

struct Parser<'a> {
    rest: &'a str,
}

impl Parser<'_> {
    /// Skips whitespace, consumes `token` if it comes next, and returns whether it did.
    fn take(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    /// Parses one value at a nesting of `depth`, or returns `None` if the text is none.
    fn value(&mut self, depth: usize) -> Option<Value> {
        if depth > MAX_DEPTH {
            return None;
        }
        if self.take("[") {
            return self.list("]", |parser| parser.value(depth + 1)).map(Value::Array);
        }
        if self.take("{") {
            let entry = |parser: &mut Self| {
                let key = parser.value(depth + 1).filter(|key| !key.is_null() && parser.take(":"))?;
                Some((key, parser.value(depth + 1)?))
            };
            return self.list("}", entry).map(Value::Map);
        }
        // Quotes delimit a string only within an array or a map. At the top, they are part of the text.
        if depth > 0 && self.take("\"") {
            return self.quoted();
        }
        let mut words = [("null", Value::Null), ("true", true.into()), ("false", false.into())].into_iter();
        words
            .find_map(|(word, value)| self.take(word).then_some(value))
            .or_else(|| self.time())
            .or_else(|| self.number())
    }

    /// Parses items that commas separate, up to and including `close`.
    fn list<T>(&mut self, close: &str, item: impl Fn(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.take(close) {
            if !items.is_empty() && !self.take(",") {
                return None;
            }
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Parses the rest of a quoted string. If all of it spells a date or a time, that is the value.
    fn quoted(&mut self) -> Option<Value> {
        let mut text = String::new();
        let mut letters = self.rest.chars();
        loop {
            match letters.next()? {
                '"' => break,
                '\\' if letters.as_str().starts_with(['"', '\\']) => text.extend(letters.next()),
                letter => text.push(letter),
            }
        }
        self.rest = letters.as_str();
        let mut content = Parser { rest: &text };
        Some(content.time().filter(|_| content.rest.is_empty()).unwrap_or_else(|| text.into()))
    }

    /// Parses a timestamp, a date or a time in the formats that `write_time` prints.
    fn time(&mut self) -> Option<Value> {
        // A `0` in `shape` stands for any digit. `before` and `after` complete the text to a timestamp.
        let mut read = |shape: &str, before: &str, after: &str| {
            let (text, rest) = self.rest.split_at_checked(shape.len())?;
            let fits = |(byte, expected): (u8, u8)| byte == expected || (expected == b'0' && byte.is_ascii_digit());
            text.bytes().zip(shape.bytes()).all(fits).then_some(())?;
            let time: Timestamp = format!("{before}{text}{after}").parse().ok()?;
            self.rest = rest;
            Some(time.as_millisecond())
        };
        read("0000-00-00T00:00:00.000Z", "", "")
            .map(Value::Timestamp)
            .or_else(|| read("0000-00-00", "", "T00:00:00Z").map(|ms| Value::Date((ms / DAY_MS) as i32)))
            .or_else(|| read("00:00:00.000Z", "1970-01-01T", "").map(|ms| Value::Time(ms as i32)))
    }

    /// Reads a number as the smallest type that prints the same digits.
    /// Returns `None` if the text is no number or exceeds `MAX_DIGITS`.
    fn number(&mut self) -> Option<Value> {
        let length = self.rest.bytes().take_while(|byte| byte.is_ascii_digit() || b"+-.eE".contains(byte)).count();
        let (text, rest) = self.rest.split_at(length);
        self.rest = rest;
        if length == 0 || length > MAX_DIGITS || text.starts_with(['.', 'e', 'E']) {
            return None;
        }
        if let Ok(integer) = text.parse() {
            return Some(smallest_integer(integer));
        }

        let decimal =
            text.parse().ok().filter(|decimal: &Decimal| decimal.scale().unsigned_abs() as usize <= MAX_DIGITS)?;
        // A whole number with a point or an exponent, such as 1.0 or 1e3, is an integer too.
        if let Some(integer) = decimal.with_scale(0).ok().and_then(|whole| whole.to_string().parse().ok()) {
            return Some(smallest_integer(integer));
        }

        let (single, double): (f32, f64) = (text.parse().ok()?, text.parse().ok()?);
        // A float is used only if Java's text for it has the same digits. Otherwise the number stays a decimal, as does
        // one with the scale 0, which here is an integer beyond 64 bits.
        let is_double = keeps_digits_with(text.trim_start_matches('+'), double, connect_api::java_float);
        Some(match decimal.scale() != 0 && is_double {
            true if single.to_string() == double.to_string() => Value::Float32(single),
            true => Value::Float64(double),
            false => Value::Decimal(decimal),
        })
    }
}

fn smallest_integer(number: i64) -> Value {
    let narrow = number.try_into().map(Value::Int8).or_else(|_| number.try_into().map(Value::Int16));
    narrow.or_else(|_| number.try_into().map(Value::Int32)).unwrap_or(Value::Int64(number))
}

/// The schema of a guessed value. A collection has one only if its items have a common type, to which it widens them.
fn infer_schema(value: &mut Value) -> Option<Schema> {
    Some(Schema::of(match value {
        Value::Null => return None,
        Value::Int8(_) => Type::Int8,
        Value::Int16(_) => Type::Int16,
        Value::Int32(_) => Type::Int32,
        Value::Int64(_) => Type::Int64,
        Value::Float32(_) => Type::Float32,
        Value::Float64(_) => Type::Float64,
        Value::Boolean(_) => Type::Boolean,
        Value::String(_) => Type::String,
        Value::Bytes(_) => Type::Bytes,
        Value::Array(items) => Type::Array(common_schema(items.iter_mut().collect())?),
        Value::Map(entries) => {
            let (keys, values) = entries.iter_mut().map(|(key, value)| (key, value)).unzip();
            Type::Map(common_schema(keys)?, common_schema(values)?)
        }
        Value::Struct(row) => return Some(row.schema.clone()),
        Value::Decimal(decimal) => return Some(Schema::of_logical(Logical::Decimal(decimal.scale()))),
        Value::Date(_) => return Some(Schema::of_logical(Logical::Date)),
        Value::Time(_) => return Some(Schema::of_logical(Logical::Time)),
        Value::Timestamp(_) => return Some(Schema::of_logical(Logical::Timestamp)),
    }))
}

/// The schema that all items other than nulls share, or `None` if there is none. It is optional if an item is null.
fn common_schema(mut items: Vec<&mut Value>) -> Option<Schema> {
    const NUMBERS: [&str; 6] = ["int8", "int16", "int32", "int64", "float32", "float64"];
    let has_null = items.iter().any(|item| item.is_null());
    items.retain(|item| !item.is_null());
    let rank = |item: &&mut Value| NUMBERS.iter().position(|name| *name == item.type_name());
    // If all items are numbers, they are converted to the type with the highest rank in `NUMBERS`.
    if let Some(widest) = items.iter().try_fold(0, |widest, item| Some(rank(item)?.max(widest))) {
        for item in &mut items {
            let integer = item.as_i64().unwrap_or_default();
            // Floats are parsed from the item's text, so that a wider type keeps the same digits.
            let text = item.to_string();
            **item = match widest {
                0 => Value::Int8(integer as i8),
                1 => Value::Int16(integer as i16),
                2 => Value::Int32(integer as i32),
                3 => Value::Int64(integer),
                4 => Value::Float32(connect_api::json::float(&text)?),
                _ => Value::Float64(connect_api::json::float(&text)?),
            };
        }
    }
    let mut schemas = items.into_iter().map(infer_schema);
    let first = schemas.next()??;
    schemas.all(|schema| schema.as_ref() == Some(&first)).then(|| first.with_optional(has_null))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::converters::testing::Harness;

    #[test]
    fn types_are_guessed_and_written_back() {
        let mut converter = Harness::new("SimpleHeaderConverter", &[]);
        let deep = "[".repeat(1000) + &"]".repeat(1000);
        let cases = [
            ("int8", vec!["-1"]),
            ("int32", vec!["40000"]),
            ("float32", vec!["1.5"]),
            ("float64", vec!["3.141592653589793"]),
            ("decimal", vec!["123456789012345678901234567890", "80046999920793.59"]),
            ("boolean", vec!["true"]),
            ("date", vec!["2024-02-29", "1969-12-31"]),
            ("time", vec!["01:02:03.004Z"]),
            ("timestamp", vec!["2024-02-29T01:02:03.000Z"]),
            ("array", vec!["[]", r#"[1,"a\"\\",null,2024-02-29]"#]),
            ("map", vec![r#"{"a":[1.5],"b":[]}"#]),
            ("string", vec!["", "1,2", "10.0.0.1", "true}", "\"a\"", "[1,]", "[a]", "2023-02-29", "1e99999", &deep]),
        ];
        for (kind, texts) in cases {
            for text in texts {
                let data = converter.decode(text).unwrap();
                assert_eq!((data.value.type_name(), &*converter.text(&data)), (kind, text));
            }
        }
        assert_eq!(converter.decode("null"), Ok(Data::NULL));
        assert_eq!(converter.decode(b"\xff").unwrap().value, Bytes::from_static(b"\xff").into());
    }

    #[test]
    fn null_field_is_written_as_its_default() {
        let number = Schema::of(Type::Int32).with_optional(true).with(|parts| parts.default = Some(7.into()));
        let row =
            connect_api::Struct::new(Schema::structure([connect_api::Field::new("a", number)]), vec![Value::Null]);
        assert_eq!(AsText(&row.into()).to_string(), r#"{"a":7}"#);
    }

    #[test]
    fn items_are_widened_to_a_common_type() {
        let schema = Schema::of(Type::Array(Schema::of(Type::Int16)));
        assert_eq!(guess("[1, 300]".into()), Data::new(schema, Value::Array(vec![1i16.into(), 300i16.into()])));
        assert_eq!(guess(r#"[1,"a"]"#.into()).schema, None);
    }
}
