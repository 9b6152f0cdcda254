//! Values of keys, values and headers, and their text as Java prints it.

use std::fmt::{self, Display, Formatter};

use bytes::Bytes;

use crate::time::DAY_MS;
use crate::{Decimal, Error, Loss, Result, Schema};

/// Immutable UTF-8 text. It can share the buffer that it was read from.
pub type Text = bytestring::ByteString;

/// A value. It has the logical variant if and only if its schema has that [`Logical`](crate::Logical) type.
#[derive(Clone, Debug, Default, PartialEq)]
#[allow(missing_docs, reason = "the names are Connect's")]
pub enum Value {
    #[default]
    Null,
    Int8(i8),
    Int16(i16),
    Int32(i32),
    Int64(i64),
    Float32(f32),
    Float64(f64),
    Boolean(bool),
    String(Text),
    Bytes(Bytes),
    Array(Vec<Value>),
    /// Entries in the order in which they are written. A JSON object without a schema is a map.
    Map(Vec<(Value, Value)>),
    Struct(Struct),
    Decimal(Decimal),
    /// Days since 1970.
    Date(i32),
    /// Milliseconds since midnight.
    Time(i32),
    /// Milliseconds since 1970 UTC.
    Timestamp(i64),
}

/// A value for each field of a schema.
#[derive(Clone, Debug, PartialEq)]
pub struct Struct {
    /// The schema, whose type is a struct.
    pub schema: Schema,
    /// The values, in the order of the schema's fields.
    pub values: Vec<Value>,
}

impl Struct {
    /// A struct with one value for each field of `schema`.
    pub fn new(schema: Schema, values: Vec<Value>) -> Struct {
        debug_assert_eq!(schema.fields().len(), values.len());
        Struct { schema, values }
    }

    /// The position and the value of the field that is set, in a struct that stands for a union.
    /// `None` if no field is set. Fails if several are.
    pub fn member(&self) -> Result<Option<(usize, &Value)>> {
        let mut members = self.values.iter().enumerate().filter(|(_, value)| !value.is_null());
        match (members.next(), members.next()) {
            (member, None) => Ok(member),
            _ => Err(Error::data("a union has values in several of its branches")),
        }
    }

    /// The value of a field.
    pub fn get(&self, name: &str) -> Option<&Value> {
        self.values.get(self.schema.field_index(name)?)
    }
}

impl Value {
    /// Whether it is null.
    pub fn is_null(&self) -> bool {
        matches!(self, Value::Null)
    }

    /// The text of a string.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// The number of an integer of any width.
    pub fn as_i64(&self) -> Option<i64> {
        match *self {
            Value::Int8(number) => Some(number.into()),
            Value::Int16(number) => Some(number.into()),
            Value::Int32(number) => Some(number.into()),
            Value::Int64(number) => Some(number),
            _ => None,
        }
    }

    /// A field of a struct, or the entry of a map with this string as its key.
    pub fn get(&self, name: &str) -> Option<&Value> {
        match self {
            Value::Struct(fields) => fields.get(name),
            Value::Map(entries) => entries.iter().find(|(key, _)| key.as_str() == Some(name)).map(|(_, value)| value),
            _ => None,
        }
    }

    /// The name of its type, for messages.
    pub fn type_name(&self) -> &'static str {
        match self {
            Value::Null => "null",
            Value::Int8(_) => "int8",
            Value::Int16(_) => "int16",
            Value::Int32(_) => "int32",
            Value::Int64(_) => "int64",
            Value::Float32(_) => "float32",
            Value::Float64(_) => "float64",
            Value::Boolean(_) => "boolean",
            Value::String(_) => "string",
            Value::Bytes(_) => "bytes",
            Value::Array(_) => "array",
            Value::Map(_) => "map",
            Value::Struct(_) => "struct",
            Value::Decimal(_) => "decimal",
            Value::Date(_) => "date",
            Value::Time(_) => "time",
            Value::Timestamp(_) => "timestamp",
        }
    }
}

macro_rules! from {
    ($($source:ty => $variant:ident),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Value {
                Value::$variant(value.into())
            }
        }
    )*};
}

from!(i8 => Int8, i16 => Int16, i32 => Int32, i64 => Int64, f32 => Float32, f64 => Float64, bool => Boolean);
from!(Text => String, String => String, &str => String, Bytes => Bytes, Struct => Struct, Decimal => Decimal);

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Value {
        value.map_or(Value::Null, Into::into)
    }
}

/// Java's `toString()` with UTC as the time zone. Bytes are base64, where Java prints their address.
impl Display for Value {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match self {
            Value::Null => out.write_str("null"),
            Value::Int8(number) => number.fmt(out),
            Value::Int16(number) => number.fmt(out),
            Value::Int32(number) => number.fmt(out),
            Value::Int64(number) => number.fmt(out),
            Value::Float32(number) => out.write_str(&java_float(*number)),
            Value::Float64(number) => out.write_str(&java_float(*number)),
            Value::Boolean(value) => value.fmt(out),
            Value::String(text) => out.write_str(text),
            Value::Bytes(bytes) => {
                base64::display::Base64Display::new(bytes, &base64::engine::general_purpose::STANDARD).fmt(out)
            }
            Value::Array(items) => list(out, ["[", ", ", "]"], items.iter().map(|item| (None, item))),
            Value::Map(entries) => {
                list(out, ["{", ", ", "}"], entries.iter().map(|(key, value)| (Some(key as &dyn Display), value)))
            }
            // Connect's `Struct.toString()` omits null fields, and has no space after a comma.
            Value::Struct(Struct { schema, values }) => {
                let present = schema.fields().iter().zip(values).filter(|(_, value)| !value.is_null());
                let named = present.map(|(field, value)| (Some(&field.name as &dyn Display), value));
                list(out, ["Struct{", ",", "}"], named)
            }
            Value::Decimal(decimal) => out.write_str(&decimal.to_java_string()),
            // In Java, all three types are a `java.util.Date`, so each is printed as a date with a time.
            Value::Date(days) => java_date(out, i64::from(*days) * DAY_MS),
            Value::Time(ms) => java_date(out, i64::from(*ms)),
            Value::Timestamp(ms) => java_date(out, *ms),
        }
    }
}

/// Prints items between two brackets. An item with a name is printed as `name=value`.
fn list<'a>(
    out: &mut Formatter<'_>,
    [open, separator, close]: [&str; 3],
    items: impl Iterator<Item = (Option<&'a dyn Display>, &'a Value)>,
) -> fmt::Result {
    out.write_str(open)?;
    for (index, (name, value)) in items.enumerate() {
        out.write_str(if index == 0 { "" } else { separator })?;
        if let Some(name) = name {
            write!(out, "{name}=")?;
        }
        value.fmt(out)?;
    }
    out.write_str(close)
}

/// Prints milliseconds since 1970 as Java's `Date.toString()` does, or as a number if they are out of range.
fn java_date(out: &mut Formatter<'_>, ms: i64) -> fmt::Result {
    // The format has whole seconds. The note lets the caller warn that the fraction was lost.
    Loss::TruncatedTime.note_if(ms % 1000 != 0);
    match jiff::Timestamp::from_millisecond(ms) {
        Ok(time) => time.strftime("%a %b %d %H:%M:%S UTC %Y").fmt(out),
        Err(_) => ms.fmt(out),
    }
}

/// A float or a double as Java prints it: `1.0`, `1.0E10`, `NaN`, `-Infinity`.
pub fn java_float<F: Copy + Display + fmt::LowerExp + Into<f64>>(number: F) -> String {
    let wide: f64 = number.into();
    if !wide.is_finite() {
        return wide.to_string().replace("inf", "Infinity");
    }
    // Java prints numbers in this range without an exponent.
    let is_plain = wide == 0.0 || (1e-3..1e7).contains(&wide.abs());
    let mut text = if is_plain { number.to_string() } else { format!("{number:e}").replace('e', "E") };
    // Java always prints a digit after the point.
    if !text.contains('.') {
        text.insert_str(text.find('E').unwrap_or(text.len()), ".0");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Field, Type};

    #[test]
    fn values_print_as_in_java() {
        let doubles = [1.0, -0.0, 1e10, 1.5e-4, 0.001, f64::NEG_INFINITY].map(java_float);
        assert_eq!(doubles, ["1.0", "-0.0", "1.0E10", "1.5E-4", "0.001", "-Infinity"]);
        assert_eq!(java_float(0.1f32), "0.1");
        let decimals =
            ["0.0000000001", "1.28E+5", "0.000001"].map(|it| Value::Decimal(it.parse().unwrap()).to_string());
        assert_eq!(decimals, ["1E-10", "1.28E+5", "0.000001"]);
        let text = Schema::of(Type::String).with_optional(true);
        let schema = Schema::structure(["a", "b", "c"].map(|name| Field::new(name, text.clone())));
        let row = Value::Struct(Struct::new(schema, vec!["x".into(), Value::Null, "y".into()]));
        let map = Value::Map(vec![("k".into(), Value::Array(vec![row, Value::Date(1)]))]);
        assert_eq!(map.to_string(), "{k=[Struct{a=x,c=y}, Fri Jan 02 00:00:00 UTC 1970]}");
    }
}
