//! Parses JSON text into a [`Tree`].

use super::{Members, Tree, Value};
use crate::schema::SchemaError;
use crate::schema::limits::MAX_JSON_NESTING;

/// The length of a number's text. Java's parser has the same limit.
const MAX_NUMBER_BYTES: usize = 1000;

pub(crate) fn parse(text: &str) -> Result<Tree, SchemaError> {
    Parser { text, at: 0, comments: false }.document()
}

/// Also skips `//` and `/* */` comments, as Apache Avro does.
pub(crate) fn parse_with_comments(text: &str) -> Result<Tree, SchemaError> {
    Parser { text, at: 0, comments: true }.document()
}

pub(crate) fn is_number(text: &str) -> bool {
    text.len() <= MAX_NUMBER_BYTES
        && text.starts_with(|c: char| c == '-' || c.is_ascii_digit())
        && text.ends_with(|c: char| c.is_ascii_digit())
        && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    comments: bool,
}

impl<'a> Parser<'a> {
    fn document(mut self) -> Result<Tree, SchemaError> {
        let tree = self.value(0)?;
        self.skip_space();
        if self.rest().is_empty() { Ok(tree) } else { Err(self.expected("the end of the text")) }
    }

    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    fn error(&self, reason: impl Into<String>) -> SchemaError {
        SchemaError::at(self.text, self.at, reason)
    }

    fn expected(&self, what: &str) -> SchemaError {
        match self.rest().chars().next() {
            Some(found) => self.error(format!("invalid JSON: expected {what}, found {found:?}")),
            None => self.error(format!("invalid JSON: expected {what}, found the end of the text")),
        }
    }

    fn skip_space(&mut self) {
        loop {
            self.at += self.rest().bytes().take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r')).count();
            let rest = self.rest();
            self.at += match rest.as_bytes() {
                [b'/', b'/', ..] if self.comments => rest.find('\n').unwrap_or(rest.len()),
                [b'/', b'*', ..] if self.comments => rest[2..].find("*/").map_or(rest.len(), |end| end + 4),
                _ => return,
            };
        }
    }

    fn take(&mut self, token: &str) -> bool {
        self.skip_space();
        let found = self.rest().starts_with(token);
        self.at += if found { token.len() } else { 0 };
        found
    }

    fn value(&mut self, depth: usize) -> Result<Tree, SchemaError> {
        self.skip_space();
        let at = self.at;
        let value = match self.rest().bytes().next() {
            Some(b'[' | b'{') if depth == MAX_JSON_NESTING => {
                return Err(self.error(format!("the JSON nests deeper than the limit of {MAX_JSON_NESTING}")));
            }
            Some(b'[') => self.array(depth + 1)?,
            Some(b'{') => self.object(depth + 1)?,
            Some(b'"') => Value::String(self.string()?),
            Some(b'-' | b'0'..=b'9') => self.number()?,
            _ if self.take("null") => Value::Null,
            _ if self.take("true") => Value::Bool(true),
            _ if self.take("false") => Value::Bool(false),
            _ => return Err(self.expected("a value")),
        };
        Ok(Tree { at, value })
    }

    fn array(&mut self, depth: usize) -> Result<Value, SchemaError> {
        self.at += 1;
        let mut items = Vec::new();
        while !self.take("]") {
            if !items.is_empty() && !self.take(",") {
                return Err(self.expected("',' or ']'"));
            }
            items.push(self.value(depth)?);
        }
        Ok(Value::Array(items))
    }

    fn object(&mut self, depth: usize) -> Result<Value, SchemaError> {
        self.at += 1;
        let mut members = Box::new(Members::new());
        while !self.take("}") {
            if !members.is_empty() && !self.take(",") {
                return Err(self.expected("',' or '}'"));
            }
            let key = self.string()?;
            if !self.take(":") {
                return Err(self.expected("':'"));
            }
            members.insert(key, self.value(depth)?);
        }
        Ok(Value::Object(members))
    }

    fn string(&mut self) -> Result<String, SchemaError> {
        self.skip_space();
        let rest = self.rest();
        if !rest.starts_with('"') {
            return Err(self.expected("a string"));
        }
        let (mut end, mut is_plain) = (1, true);
        loop {
            match rest.as_bytes().get(end) {
                None => return Err(self.error("invalid JSON: the string does not end")),
                Some(b'"') => break,
                Some(b'\\' | ..b' ') => (end, is_plain) = (end + 1 + usize::from(rest.as_bytes()[end] == b'\\'), false),
                Some(_) => end += 1,
            }
        }
        let text = if is_plain {
            rest[1..end].to_owned()
        } else {
            serde_json::from_str(&rest[..=end])
                .map_err(|_| self.error("invalid JSON: the string has a control character or an invalid escape"))?
        };
        self.at += end + 1;
        Ok(text)
    }

    fn number(&mut self) -> Result<Value, SchemaError> {
        let rest = self.rest();
        let length =
            rest.bytes().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')).count();
        if length > MAX_NUMBER_BYTES {
            return Err(self.error(format!("the number is longer than the limit of {MAX_NUMBER_BYTES} characters")));
        }
        let digits = &rest[..length];
        if !is_number(digits) {
            return Err(self.error(format!("invalid JSON: {digits} is not a number")));
        }
        self.at += length;
        Ok(Value::Number(digits.to_owned()))
    }
}
