//! Reads and writes values as JSON, without changing a number.

use std::sync::Arc;

use data::decimal::has_same_digits;
use data::json::{MAX_DEPTH, Scanner, Syntax, write_utf8_string};
use foldhash::HashMap;
use pyo3::exceptions::PyValueError;
use pyo3::intern;
use pyo3::prelude::*;
use vltava_streams::BoxError;
use vltava_streams::codec::is_printed_float;

use crate::convert::{helper, too_deep};
use crate::value::{Name, Value, field};

/// Objects with at most this many members are checked for duplicate names without a hash table.
const SMALL_OBJECT: usize = 24;

/// Which numbers with a fraction are floats. The others are decimals.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Numbers {
    /// Those that are the shortest text of a float.
    Exact,
    /// Also those that a program has printed from a float with more digits.
    Printed,
}

impl Value {
    pub fn from_json(bytes: bytes::Bytes) -> Result<Value, BoxError> {
        let mut value = Value::Null;
        value.read_json(&bytes).map(|()| value)
    }

    pub fn write_json(&self, out: &mut Vec<u8>) -> Result<(), BoxError> {
        Writer::default().write(self, out, 0)
    }

    pub fn read_json(&mut self, bytes: &[u8]) -> Result<(), BoxError> {
        self.read_json_as(bytes, Numbers::Exact)
    }

    /// Parses into the previous value. If both have the same fields, this allocates nothing.
    pub fn read_json_as(&mut self, bytes: &[u8], numbers: Numbers) -> Result<(), BoxError> {
        let text = str::from_utf8(bytes)?;
        let mut scanner = Scanner::new(text.strip_prefix('\u{feff}').unwrap_or(text), Syntax::Strict, MAX_DEPTH);
        read(&mut scanner, self, numbers).and_then(|()| scanner.finish()).inspect_err(|_| *self = Value::Null)?;
        if self.is_null() {
            *self = Value::Verbatim(Arc::new("null".to_owned()));
        }
        Ok(())
    }
}

fn read(scanner: &mut Scanner<'_>, target: &mut Value, numbers: Numbers) -> data::Result<()> {
    *target = match scanner.peek() {
        Some(b'"') => return scanner.string().map(|text| target.set_text(&text)),
        Some(b'{') => {
            let mut fields = if let Value::Map(fields) = std::mem::take(target) { fields } else { Arc::default() };
            read_fields(scanner, Arc::make_mut(&mut fields), numbers)?;
            Value::Map(fields)
        }
        Some(b'[') => {
            let mut items = if let Value::List(items) = std::mem::take(target) { items } else { Arc::default() };
            read_items(scanner, Arc::make_mut(&mut items), numbers)?;
            Value::List(items)
        }
        Some(b't') => scanner.word("true").map(|()| Value::Bool(true))?,
        Some(b'f') => scanner.word("false").map(|()| Value::Bool(false))?,
        Some(b'n') => scanner.word("null").map(|()| Value::Null)?,
        _ => {
            let (text, is_integer) = scanner.number()?;
            let number = match is_integer {
                true => text.parse().ok().map(Value::Int),
                false => text.parse::<f64>().ok().filter(|float| prints_as(text, *float)).map(Value::Float),
            };
            number.unwrap_or_else(|| long_number(text, numbers))
        }
    };
    Ok(())
}

#[inline(never)]
fn long_number(text: &str, numbers: Numbers) -> Value {
    match text.parse() {
        Ok(float) if numbers == Numbers::Printed && is_printed_float(text, float) => {
            Value::LongFloat(Arc::new((float, text.to_owned())))
        }
        _ => Value::Verbatim(Arc::new(text.to_owned())),
    }
}

/// Whether the nearest float is written as the same number. That of 80046999920793.59 is written as 80046999920793.6,
/// which is another amount for a reader of decimals.
fn prints_as(text: &str, float: f64) -> bool {
    if text.len() <= f64::DIGITS as usize && !text.contains(['e', 'E']) {
        return true;
    }
    float.is_finite() && serde_json::to_string(&float).is_ok_and(|it| has_same_digits(&it, text))
}

fn read_items(scanner: &mut Scanner<'_>, items: &mut Vec<Value>, numbers: Numbers) -> data::Result<()> {
    let (mut count, mut more) = (0, scanner.open(b']')?);
    while more {
        if count == items.len() {
            items.push(Value::Null);
        }
        read(scanner, &mut items[count], numbers)?;
        (count, more) = (count + 1, scanner.more(b']')?);
    }
    items.truncate(count);
    Ok(())
}

fn read_fields(scanner: &mut Scanner<'_>, fields: &mut Vec<(Name, Value)>, numbers: Numbers) -> data::Result<()> {
    let (mut count, mut may_repeat, mut more) = (0, false, scanner.open(b'}')?);
    while more {
        let name = scanner.name()?;
        if fields.get(count).is_none_or(|(previous, _)| previous.as_str() != name) {
            fields.truncate(count);
            may_repeat |= count > SMALL_OBJECT || field(fields, &name).is_some();
            fields.push((Name::new(&name), Value::Null));
        }
        read(scanner, &mut fields[count].1, numbers)?;
        (count, more) = (count + 1, scanner.more(b'}')?);
    }
    fields.truncate(count);
    if may_repeat {
        *fields = without_duplicates(fields);
    }
    Ok(())
}

/// Keeps each name at its first position with its last value, as Python's `json` does.
fn without_duplicates(fields: &[(Name, Value)]) -> Vec<(Name, Value)> {
    let mut last: HashMap<_, _> = fields.iter().map(|(name, value)| (name.as_str(), value)).collect();
    fields.iter().filter_map(|(name, _)| Some((name.clone(), last.remove(name.as_str())?.clone()))).collect()
}

#[derive(Clone, Copy, Default)]
pub struct Writer {
    /// Rejects what would be read back as another type, such as a tuple or a dataclass.
    pub keeps_types: bool,
    /// Gives equal keys equal bytes.
    pub sorts_fields: bool,
    /// Whether the text is read with [`Numbers::Printed`].
    pub reads_floats: bool,
}

impl Writer {
    pub fn write(self, value: &Value, out: &mut Vec<u8>, depth: usize) -> Result<(), BoxError> {
        match value {
            Value::Null => out.extend_from_slice(b"null"),
            Value::Bool(flag) => out.extend_from_slice(if *flag { b"true" } else { b"false" }),
            Value::Int(int) => out.extend_from_slice(itoa::Buffer::new().format(*int).as_bytes()),
            Value::Float(float) if float.is_finite() => serde_json::to_writer(out, float)?,
            Value::Float(float) => return Err(not_finite(float)),
            Value::LongFloat(long) => out.extend_from_slice(long.1.as_bytes()),
            Value::Text(text) => write_utf8_string(out, text),
            Value::Verbatim(text) => out.extend_from_slice(text.as_bytes()),
            _ if depth >= MAX_DEPTH => return Err(too_deep().into()),
            Value::Tuple(_) if self.keeps_types => return Err(changes_type(value)),
            Value::List(items) | Value::Tuple(items) => {
                out.push(b'[');
                for (index, item) in items.iter().enumerate() {
                    out.extend((index > 0).then_some(b','));
                    self.write(item, out, depth + 1)?;
                }
                out.push(b']');
            }
            Value::Map(fields) if self.sorts_fields => {
                let mut sorted = fields.to_vec();
                sorted.sort_by(|a, b| a.0.as_str().cmp(b.0.as_str()));
                self.write_fields(&sorted, out, depth)?;
            }
            Value::Map(fields) => self.write_fields(fields, out, depth)?,
            _ => self.write(&Python::attach(|py| self.replacement(py, value))?, out, depth + 1)?,
        }
        Ok(())
    }

    fn write_fields(self, fields: &[(Name, Value)], out: &mut Vec<u8>, depth: usize) -> Result<(), BoxError> {
        out.push(b'{');
        for (index, (name, value)) in fields.iter().enumerate() {
            if index > 0 {
                out.push(b',');
            }
            write_utf8_string(out, name.as_str());
            out.push(b':');
            self.write(value, out, depth + 1)?;
        }
        out.push(b'}');
        Ok(())
    }

    /// Returns what is written in place of a type that JSON lacks.
    fn replacement(self, py: Python<'_>, value: &Value) -> Result<Value, BoxError> {
        let object = value.to_python(py)?;
        if object.is_exact_instance(&helper(intern!(py, "Decimal"))?) {
            let (text, mut read) = (object.to_string(), Value::Null);
            let numbers = if self.reads_floats { Numbers::Printed } else { Numbers::Exact };
            read.read_json_as(text.as_bytes(), numbers).map_err(|_| not_finite(&text))?;
            if !self.keeps_types || (matches!(read, Value::Verbatim(_)) && text.contains(['.', 'E', 'e'])) {
                return Ok(Value::Verbatim(Arc::new(text)));
            }
        }
        if self.keeps_types {
            let scalar = Value::from_python(&helper(intern!(py, "from_numpy"))?.call1((object,))?)?;
            return if is_plain(&scalar, 0) { Ok(scalar) } else { Err(changes_type(value)) };
        }
        Ok(Value::from_python(&helper(intern!(py, "to_json"))?.call1((object,))?)?)
    }
}

/// Whether JSON certainly returns the value unchanged.
pub fn is_plain(value: &Value, depth: usize) -> bool {
    match value {
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::LongFloat(_) | Value::Text(_) | Value::Verbatim(_) => {
            true
        }
        Value::Float(float) => float.is_finite(),
        Value::List(items) => depth < MAX_DEPTH && items.iter().all(|item| is_plain(item, depth + 1)),
        Value::Map(fields) => depth < MAX_DEPTH && fields.iter().all(|(_, value)| is_plain(value, depth + 1)),
        _ => false,
    }
}

fn not_finite(number: &dyn std::fmt::Display) -> BoxError {
    PyValueError::new_err(format!("JSON has no number {number}; replace it, for example with None")).into()
}

fn changes_type(value: &Value) -> BoxError {
    value.wrong_type(
        "a type that JSON returns unchanged (dict with str keys, list, str, int, float, bool or None)",
        "convert it, or pass its type or serde as key= or value=",
    )
}
