//! Parses payloads, with or without a schema.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::Engine;
use bytes::Bytes;

use super::scan::{Scanner, utf8};
use super::{MAX_DEPTH, Options, Syntax, UNION};
use crate::decimal::{is_printed_differently, keeps_digits, keeps_digits_with};
use crate::{Decimal, Error, Field, Logical, Loss, Losses, Result, Schema, Struct, Text, Type, Value};

/// The most values of one payload that come from its schema: missing fields and the contents of defaults. Without a
/// limit, a small array of empty objects could expand to gigabytes.
const MAX_IMPLIED_VALUES: usize = 1 << 20;
/// Objects with at most this many members are checked for duplicate names without a hash table.
const SMALL_OBJECT: usize = 24;

/// Parses JSON without a schema.
///
/// Objects become maps that keep the order of their keys; of duplicate keys, the last value counts. Integers become
/// int64, or decimals if they are too large. Other numbers become float64, or decimals if that would round them.
pub fn parse(input: &Bytes) -> Result<Value> {
    parse_payload(input, None, Options::default())
}

/// Parses JSON without an envelope as a value of `schema`. It fails if a value has another type or is out of range.
/// Members that a struct's schema lacks are ignored.
pub fn parse_payload(input: &Bytes, schema: Option<&Schema>, options: Options) -> Result<Value> {
    let is_instance = false;
    read(input, schema, options, is_instance)
}

/// Like [`parse_payload`], for the text of [`write_instance`](super::write_instance).
/// That is an instance of a JSON Schema: a union is the bare value of its branch, and a map without required string
/// keys is an array of `{"key": …, "value": …}`.
pub fn parse_instance(input: &Bytes, schema: &Schema, options: Options) -> Result<Value> {
    let is_instance = true;
    read(input, Some(schema), options, is_instance)
}

fn read(input: &Bytes, schema: Option<&Schema>, options: Options, is_instance: bool) -> Result<Value> {
    let text = utf8(input)?;
    let scanner = Scanner::new(&text, Syntax::Lenient, MAX_DEPTH);
    let mut reader = Reader { input: &text, scanner, options, is_instance, implied_values: 0 };
    let value = reader.item(schema)?;
    reader.scanner.finish()?;
    Ok(value)
}

/// Splits a JSON object into the names and the JSON text of its members. It returns `None` for other valid JSON.
pub fn members(input: &Bytes) -> Result<Option<Vec<(Text, Bytes)>>> {
    split(input, b'{', b'}')
}

/// Splits a JSON array into the JSON text of its items. It returns `None` for other valid JSON.
pub fn items(input: &Bytes) -> Result<Option<Vec<Bytes>>> {
    Ok(split(input, b'[', b']')?.map(|parts| parts.into_iter().map(|(_, item)| item).collect()))
}

/// Splits the array or object with these brackets into names and JSON texts. An array's items have empty names. Returns
/// `None` for valid JSON of another type.
fn split(input: &Bytes, open: u8, close: u8) -> Result<Option<Vec<(Text, Bytes)>>> {
    let text = utf8(input)?;
    let mut scanner = Scanner::new(&text, Syntax::Lenient, MAX_DEPTH);
    if scanner.peek() != Some(open) {
        // Invalid JSON is an error and not `None`, so the value is still checked.
        scanner.skip()?;
        return scanner.finish().map(|()| None);
    }

    let mut parts = Vec::new();
    let mut more = scanner.open(close)?;
    while more {
        let name = if open == b'{' { share(&text, scanner.name()?) } else { Text::new() };
        parts.push((name, input.slice_ref(scanner.skip()?.as_bytes())));
        more = scanner.more(close)?;
    }
    scanner.finish().map(|()| Some(parts))
}

/// A string of the input as shared text.
fn share(input: &Text, string: Cow<'_, str>) -> Text {
    match string {
        Cow::Borrowed(part) => input.slice_ref(part),
        Cow::Owned(string) => string.into(),
    }
}

/// Builds values from the tokens of one payload. Where it changes a value instead of failing, it notes a `Loss`, which
/// the caller can collect to warn or to reject the record.
struct Reader<'a> {
    input: &'a Text,
    scanner: Scanner<'a>,
    options: Options,
    /// Whether unions and maps have the form of a JSON Schema instance, as in `parse_instance`.
    is_instance: bool,
    /// The count that `MAX_IMPLIED_VALUES` limits.
    implied_values: usize,
}

impl Reader<'_> {
    /// Reads a value without a schema. Its items and members have none either.
    fn untyped(&mut self) -> Result<Value> {
        match self.scanner.peek() {
            Some(b'"') => self.string(),
            Some(b'{') => self.object(None),
            Some(b'[') => self.array(None),
            Some(b't') => self.scanner.word("true").map(|()| true.into()),
            Some(b'f') => self.scanner.word("false").map(|()| false.into()),
            Some(b'n') => self.scanner.word("null").map(|()| Value::Null),
            _ => match self.scanner.number()? {
                // The flag is true for a number that is written as an integer.
                (text, true) => text.parse().map(Value::Int64).or_else(|_| text.parse().map(Value::Decimal)),
                (text, false) => match text.parse::<f64>() {
                    // The number becomes a float64 only if that keeps its digits when it is printed again in Java's
                    // format.
                    Ok(float) if keeps_digits_with(text, float, crate::java_float) => {
                        // Even so, a text of more than 15 digits may be printed with other digits that give the same
                        // double.
                        Loss::Shortened.note_if(is_printed_differently(text, float));
                        Ok(float.into())
                    }
                    _ => text.parse().map(Value::Decimal),
                },
            },
        }
    }

    /// Reads a value of `schema`. The schema's type and the value's first byte select the method.
    fn typed(&mut self, schema: &Schema) -> Result<Value> {
        let first = self.scanner.peek();
        match (&schema.kind, first) {
            (_, Some(b'n')) => {
                let value = self.scanner.word("null").and_then(|()| self.null(schema))?;
                Loss::NullToDefault.note_if(!value.is_null());
                Ok(value)
            }
            (Type::String, Some(b'"')) => self.string(),
            (Type::Boolean, Some(b't' | b'f')) => self.untyped(),
            // A struct with the name `UNION` has one optional field for each branch of a `oneOf` or an `anyOf`.
            (Type::Struct(_), _) if self.is_instance && schema.name.as_deref() == Some(UNION) => self.union(schema),
            (Type::Map(key, value), Some(b'[')) if self.is_instance => self.entries(key, value),
            (Type::Struct(_), Some(b'{')) => self.structure(schema),
            (Type::Array(item), Some(b'[')) => self.array(Some(item)),
            (Type::Map(key, value), Some(b'{')) if key.kind == Type::String => self.object(Some(value)),
            (Type::Map(key, value), Some(b'[')) if key.kind != Type::String => self.pairs(key, value),
            (Type::Bytes, Some(b'"')) => self.bytes(schema),
            // Jackson writes the floats that JSON lacks as strings.
            (Type::Float32 | Type::Float64, Some(b'"')) => match &*self.scanner.string()? {
                text @ ("NaN" | "Infinity" | "-Infinity") => Self::number(schema, text),
                _ => Err(mismatch(schema, first)),
            },
            (_, Some(b'-' | b'0'..=b'9')) => {
                let (text, _) = self.scanner.number()?;
                Self::number(schema, text)
            }
            // Skipping the value first lets a syntax error take precedence over the type mismatch.
            _ => self.scanner.skip().and_then(|_| Err(mismatch(schema, first))),
        }
    }

    fn item(&mut self, schema: Option<&Schema>) -> Result<Value> {
        match schema {
            Some(schema) => self.typed(schema),
            None => self.untyped(),
        }
    }

    fn string(&mut self) -> Result<Value> {
        let string = self.scanner.string()?;
        Ok(Value::String(share(self.input, string)))
    }

    /// Converts the text of a number to the schema's logical type, or else to its physical type.
    fn number(schema: &Schema, text: &str) -> Result<Value> {
        let value = match (&schema.kind, schema.logical()) {
            (_, Some(Logical::Decimal(scale))) => {
                let decimal: Decimal = text.parse()?;
                // Like Apache's `JsonConverter`, keep the digits that the schema's scale cannot hold.
                Some(Value::Decimal(decimal.with_scale(scale).unwrap_or(decimal)))
            }
            (_, Some(Logical::Date)) => integer(text).map(Value::Date),
            (_, Some(Logical::Time)) => integer(text).map(Value::Time),
            (_, Some(Logical::Timestamp)) => integer(text).map(Value::Timestamp),
            (Type::Int8, _) => integer(text).map(Value::Int8),
            (Type::Int16, _) => integer(text).map(Value::Int16),
            (Type::Int32, _) => integer(text).map(Value::Int32),
            (Type::Int64, _) => integer(text).map(Value::Int64),
            (Type::Float32, _) => float(text).map(Value::Float32),
            (Type::Float64, _) => float(text).map(Value::Float64),
            // Without a first byte, the message reports that a number was found.
            _ => return Err(mismatch(schema, None)),
        };
        value.ok_or_else(|| Error::data(format!("the number does not fit the schema's type {}", schema.kind.name())))
    }

    /// Reads a base64 string. For a decimal, it holds the unscaled value.
    fn bytes(&mut self, schema: &Schema) -> Result<Value> {
        let bytes = base64::engine::general_purpose::STANDARD.decode(&*self.scanner.string()?);
        let bytes = Bytes::from(bytes.map_err(|_| Error::data("the string is not valid base64"))?);
        match schema.logical() {
            Some(Logical::Decimal(scale)) => Decimal::from_bytes(bytes, scale).map(Value::Decimal),
            _ => Ok(Value::Bytes(bytes)),
        }
    }

    /// The value of a null or of a missing field.
    fn null(&mut self, schema: &Schema) -> Result<Value> {
        match &schema.default {
            Some(default) if self.options.replace_null_with_default => {
                self.imply(count_values(default))?;
                Ok(default.clone())
            }
            _ if schema.optional => Ok(Value::Null),
            _ => Err(Error::data("the value is null or missing, but its schema is required and has no default")),
        }
    }

    /// Counts values that come from the schema and not from the input. Fails beyond `MAX_IMPLIED_VALUES`.
    fn imply(&mut self, count: usize) -> Result<()> {
        self.implied_values += count;
        if self.implied_values > MAX_IMPLIED_VALUES {
            return Err(Error::data(format!("the payload has over {MAX_IMPLIED_VALUES} missing fields and defaults")));
        }
        Ok(())
    }

    fn array(&mut self, schema: Option<&Schema>) -> Result<Value> {
        let mut items = Vec::new();
        let mut more = self.scanner.open(b']')?;
        while more {
            items.push(self.item(schema)?);
            more = self.scanner.more(b']')?;
        }
        Ok(Value::Array(items))
    }

    /// Reads an object as a map. `schema` is that of its values.
    fn object(&mut self, schema: Option<&Schema>) -> Result<Value> {
        let mut more = self.scanner.open(b'}')?;
        // An empty object allocates nothing.
        let mut entries = Vec::with_capacity(if more { 8 } else { 0 });
        while more {
            let name = self.scanner.name()?;
            entries.push((Value::String(share(self.input, name)), self.item(schema)?));
            more = self.scanner.more(b'}')?;
        }

        let is_repeated =
            |index: usize| entries[..index].iter().any(|(name, _)| name.as_str() == entries[index].0.as_str());
        let may_repeat = entries.len() > SMALL_OBJECT || (1..entries.len()).any(is_repeated);
        Ok(Value::Map(if may_repeat { without_duplicates(entries) } else { entries }))
    }

    /// Reads a map that is written as `[[key, value], …]`.
    fn pairs(&mut self, key_schema: &Schema, value_schema: &Schema) -> Result<Value> {
        let invalid = || Error::data("a map whose keys are not strings must be an array of [key, value] pairs");
        let require = |found: bool| if found { Ok(()) } else { Err(invalid()) };
        let mut entries = Vec::new();
        let mut more = self.scanner.open(b']')?;
        while more {
            // `open` and `more` return whether an item follows. Each pair must have exactly two.
            require(self.scanner.peek() == Some(b'[') && self.scanner.open(b']')?)?;
            let key = self.typed(key_schema)?;
            require(self.scanner.more(b']')?)?;
            entries.push((key, self.typed(value_schema)?));
            require(!self.scanner.more(b']')?)?;
            more = self.scanner.more(b']')?;
        }
        Ok(Value::Map(entries))
    }

    /// Reads a map that is written as `[{"key": …, "value": …}, …]`.
    fn entries(&mut self, key: &Schema, value: &Schema) -> Result<Value> {
        let entry = Schema::structure([Field::new("key", key.clone()), Field::new("value", value.clone())]);
        // `array` returns nothing but an array, so the error cannot occur.
        let Value::Array(rows) = self.array(Some(&entry))? else { return Err(mismatch(&entry, None)) };
        Ok(Value::Map(rows.iter().filter_map(|row| row.get("key").cloned().zip(row.get("value").cloned())).collect()))
    }

    /// Takes the first branch that accepts the value. A number prefers a branch that does not round it.
    fn union(&mut self, schema: &Schema) -> Result<Value> {
        let start = self.scanner.clone();
        let mut values = vec![Value::Null; schema.fields().len()];
        let is_nested = matches!(self.scanner.peek(), Some(b'[' | b'{'));

        // A double is printed with at most 17 digits, so a long integer prefers int64. An integer has no negative zero,
        // so `-0.0` prefers float64.
        let preferred = match start.clone().number() {
            Ok((digits, true)) if digits.len() > f64::DIGITS as usize => Some(Type::Int64),
            Ok(("-0.0", _)) => Some(Type::Float64),
            _ => None,
        };
        let preferred = schema.fields().iter().position(|field| Some(&field.schema.kind) == preferred.as_ref());
        let mut indexes = preferred.into_iter().chain(0..values.len());

        let mut read = |index: usize| {
            self.scanner = start.clone();
            self.typed(&schema.fields()[index].schema).map(|value| (index, value))
        };
        // `Losses::avoid` picks the first branch that reads a scalar unchanged, or else the first that reads it at all.
        let found = if is_nested {
            indexes.find_map(|index| read(index).ok())
        } else {
            Losses::avoid(indexes, read).and_then(Result::ok)
        };

        let (index, value) = found.ok_or_else(|| Error::data("the value matches no branch of its union"))?;
        values[index] = value;
        Ok(Struct::new(schema.clone(), values).into())
    }

    /// Reads an object as a struct. Unknown members are dropped, and missing fields get their default or null.
    fn structure(&mut self, schema: &Schema) -> Result<Value> {
        let fields = schema.fields();
        let in_field = |index: usize, error: Error| error.context(format_args!("field `{}`", fields[index].name));
        let mut values = Vec::with_capacity(fields.len());
        // Members usually come in the schema's order, and are then appended to `values` without a lookup. From the
        // first field that is out of order, all are buffered here with their indexes.
        let mut displaced = Vec::new();

        let mut more = self.scanner.open(b'}')?;
        while more {
            let name = self.scanner.name()?;
            let is_next = displaced.is_empty() && fields.get(values.len()).is_some_and(|field| *field.name == *name);
            match if is_next { Some(values.len()) } else { schema.field_index(&name) } {
                Some(index) => {
                    let value = self.typed(&fields[index].schema).map_err(|error| in_field(index, error))?;
                    if is_next { values.push(value) } else { displaced.push((index, value)) }
                }
                // The schema lacks this member. Dropping it loses data unless it is null.
                None => Loss::DroppedField.note_if(self.scanner.skip()? != "null"),
            }
            more = self.scanner.more(b'}')?;
        }

        let in_order = values.len();
        // The fields without a member count against the limit on implied values.
        self.imply((fields.len() - in_order).saturating_sub(displaced.len()))?;
        values.resize(fields.len(), Value::Null);
        for (index, value) in displaced {
            // If the field already has a value, the object has the member twice, and the last one counts.
            Loss::DuplicateKey.note_if(!std::mem::replace(&mut values[index], value).is_null());
        }
        // The remaining nulls are missing fields or displaced nulls. They take their default or must be optional.
        for (index, value) in values.iter_mut().enumerate().skip(in_order).filter(|(_, value)| value.is_null()) {
            *value = self.null(&fields[index].schema).map_err(|error| in_field(index, error))?;
        }
        Ok(Value::Struct(Struct::new(schema.clone(), values)))
    }
}

/// A whole number in the range of `T`. It may be written as `1.0` or `1e3`.
fn integer<T: TryFrom<i64>>(text: &str) -> Option<T> {
    let whole = || {
        // An `i64` has at most 19 digits, so a larger scale cannot fit. Rejecting it early avoids computing a huge
        // power of ten for a text such as `1e100000`.
        let decimal =
            text.parse().ok().filter(|decimal: &Decimal| decimal.scale().unsigned_abs() as usize <= text.len() + 18)?;
        decimal.with_scale(0).ok()?.to_string().parse::<i64>().ok()
    };
    text.parse().ok().or_else(whole)?.try_into().ok()
}

/// The nearest float to a JSON number, `NaN` or an infinity. `None` if it overflows. It notes [`Loss::Rounded`].
pub fn float<F: std::str::FromStr + Copy + Into<f64> + std::fmt::LowerExp>(text: &str) -> Option<F> {
    let float: F = text.parse().ok()?;
    if !float.into().is_finite() {
        // Rust parses a number that overflows as an infinity, so only the explicit names are accepted.
        return matches!(text, "NaN" | "Infinity" | "-Infinity").then_some(float);
    }
    Loss::Rounded.note_if(!keeps_digits(text, float));
    Some(float)
}

/// The error for a value of the wrong type. `first` is the value's first byte, and `None` stands for a number.
#[cold]
fn mismatch(schema: &Schema, first: Option<u8>) -> Error {
    let found = match first {
        Some(b'"') => "a string",
        Some(b'{') => "an object",
        Some(b'[') => "an array",
        Some(b't' | b'f') => "a boolean",
        _ => "a number",
    };
    Error::data(format!("the schema has the type {}, but the JSON has {found}", schema.kind.name()))
}

/// The number of values in `value`, itself included.
fn count_values(value: &Value) -> usize {
    1 + match value {
        Value::Array(values) | Value::Struct(Struct { values, .. }) => values.iter().map(count_values).sum(),
        Value::Map(entries) => entries.iter().map(|(key, value)| count_values(key) + count_values(value)).sum(),
        _ => 0,
    }
}

/// Keeps each name at its first position, with its last value.
fn without_duplicates(entries: Vec<(Value, Value)>) -> Vec<(Value, Value)> {
    // Maps each name to its position among the distinct names.
    let mut first = HashMap::with_capacity(entries.len());
    let positions = entries.iter().map(|(key, _)| {
        let next = first.len();
        *first.entry(key.as_str()).or_insert(next)
    });
    let positions: Vec<usize> = positions.collect();
    if first.len() == entries.len() {
        return entries;
    }

    Loss::DuplicateKey.note();
    let mut unique = Vec::new();
    for (position, entry) in positions.into_iter().zip(entries) {
        match unique.get_mut(position) {
            Some(earlier) => *earlier = entry,
            None => unique.push(entry),
        }
    }
    unique
}
