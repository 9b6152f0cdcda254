//! A JSON tree that keeps the order of keys, the digits of numbers and the position of each value.

mod deserialize;
pub(crate) mod float;
mod parse;
mod print;
mod serialize;

pub(crate) use data::decimal::parts as decimal_parts;
use indexmap::IndexMap;

pub(crate) use self::deserialize::MapKey;
pub(crate) use self::parse::{is_number, parse, parse_data, parse_with_comments};
pub(crate) use self::print::{Numbers, non_finite_name, quote};
pub(crate) use self::serialize::to_tree;

const MAX_EXCERPT_BYTES: usize = 120;

pub(crate) type Members = IndexMap<String, Tree>;

#[derive(Clone, Debug)]
pub(crate) struct Tree {
    /// The byte offset of the value in its text.
    pub at: usize,
    pub value: Value,
    /// The type of a value that comes from no text: a struct's name, `variant`, `map`, `str`, `f32`, `f64` or `ms`.
    /// `variant` is the wrapper of an enum's variant, and `ms` is a time or a timestamp in milliseconds.
    pub origin: Option<&'static str>,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(String),
    String(String),
    /// Only serde produces bytes. They are printed in base64.
    Bytes(Vec<u8>),
    Array(Vec<Tree>),
    Object(Box<Members>),
}

impl Tree {
    /// A value that comes from no text.
    pub fn new(value: Value) -> Self {
        Self { at: 0, value, origin: None }
    }

    /// Converts a value of Connect's data model, without using a schema. Unlike its JSON text, the tree keeps bytes and
    /// the unit of times.
    pub fn of(value: &data::Value) -> data::Result<Self> {
        use data::Value as Typed;
        Ok(match value {
            Typed::String(text) => Self::new(Value::String(text.to_string())),
            Typed::Bytes(bytes) => Self::new(Value::Bytes(bytes.to_vec())),
            Typed::Array(items) => Self::new(Value::Array(items.iter().map(Self::of).collect::<Result<_, _>>()?)),
            Typed::Map(entries) if entries.iter().all(|(key, _)| key.as_str().is_some()) => {
                let members = entries.iter().map(|(key, value)| Ok((key.to_string(), Self::of(value)?)));
                Self::new(Value::Object(Box::new(members.collect::<data::Result<_>>()?)))
            }
            Typed::Struct(row) => {
                let names = row.schema.fields().iter().map(|field| field.name.clone().into());
                Self::of(&Typed::Map(names.zip(row.values.iter().cloned()).collect()))?
            }
            _ => {
                // Any other value, including a map with keys that are not strings, is converted through its JSON text.
                // That has a decimal as a number, and a date or a time as its days or milliseconds.
                let mut text = Vec::new();
                let origin = matches!(value, Typed::Time(_) | Typed::Timestamp(_)).then_some("ms");
                data::json::write_payload(&mut text, None, value, Default::default())?;
                Self { origin, ..parse_data(&String::from_utf8_lossy(&text)).map_err(data::Error::data)? }
            }
        })
    }

    /// Whether a float in a Rust value is NaN or infinite.
    pub fn has_non_finite(&self) -> bool {
        match &self.value {
            Value::Array(items) => items.iter().any(Self::has_non_finite),
            Value::Object(members) => members.values().any(Self::has_non_finite),
            // Such a float is stored as a string, and only its origin distinguishes it from text.
            _ => self.as_str().is_some() && matches!(self.origin, Some("f32" | "f64")),
        }
    }

    /// The number of values, this one included.
    pub fn count(&self) -> usize {
        1 + match &self.value {
            Value::Array(items) => items.iter().map(Self::count).sum(),
            Value::Object(members) => members.values().map(Self::count).sum(),
            _ => 0,
        }
    }

    /// Like [`Self::excerpt`], in constant time.
    pub fn summary(&self) -> String {
        match &self.value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::Bytes(bytes) => format!("{} bytes", bytes.len()),
            // Only the start is escaped, but more than `shorten` keeps, so that it still marks the truncation.
            Value::String(text) => shorten(format!("{:?}", &text[..text.floor_char_boundary(2 * MAX_EXCERPT_BYTES)])),
            _ => self.excerpt(),
        }
    }

    pub fn get(&self, key: &str) -> Option<&Tree> {
        self.as_object()?.get(key)
    }

    pub fn as_object(&self) -> Option<&Members> {
        if let Value::Object(members) = &self.value { Some(members) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Tree]> {
        if let Value::Array(items) = &self.value { Some(items) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = &self.value { Some(text) } else { None }
    }

    pub fn as_number(&self) -> Option<&str> {
        if let Value::Number(digits) = &self.value { Some(digits) } else { None }
    }

    pub fn as_i64(&self) -> Option<i64> {
        self.as_number()?.parse().ok()
    }

    /// The start of the value's text, for messages.
    pub fn excerpt(&self) -> String {
        let mut text = String::new();
        let sort_keys = false;
        self.print(Numbers::AsWritten, sort_keys, &mut text);
        shorten(text)
    }
}

pub(crate) fn java_double(number: f64) -> String {
    data::java_float(number)
}

/// Truncates text that a message quotes.
pub(crate) fn shorten(mut text: String) -> String {
    if text.len() > MAX_EXCERPT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_EXCERPT_BYTES));
        text.push_str("...");
    }
    text
}
