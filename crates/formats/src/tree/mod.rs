//! A JSON tree that keeps the order of keys, the digits of numbers and the position of each value.
//!
//! `serde_json` keeps the first two only with features that would change every crate of a build.

mod parse;
mod print;

use indexmap::IndexMap;

pub(crate) use self::parse::{parse, parse_with_comments};
pub(crate) use self::print::{Numbers, java_double, quote};

pub(crate) type Members = IndexMap<String, Tree>;

#[derive(Clone, Debug)]
pub(crate) struct Tree {
    /// The byte offset of the value in its text.
    pub at: usize,
    pub value: Value,
}

#[derive(Clone, Debug)]
pub(crate) enum Value {
    Null,
    Bool(bool),
    /// The number as it was written.
    Number(String),
    String(String),
    Array(Vec<Tree>),
    Object(Box<Members>),
}

impl Tree {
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
        self.print(Numbers::AsWritten, false, &mut text);
        shorten(text)
    }
}

/// Truncates text that a message quotes.
pub(crate) fn shorten(mut text: String) -> String {
    const MAX_EXCERPT_BYTES: usize = 120;
    if text.len() > MAX_EXCERPT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_EXCERPT_BYTES));
        text.push_str("...");
    }
    text
}
