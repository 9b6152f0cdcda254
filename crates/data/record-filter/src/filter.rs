//! Record filters. A filter is a tree of comparisons: it is data, and its cost is linear in the size of a record.
//!
//! `parse.rs` has the grammar. Matching works on the record's bytes, and allocates only for JSON escapes and binary numbers.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use memchr::memmem::Finder;
use regex::bytes::Regex;
use vltava_client::ConsumerRecord;

use crate::json::{self, Step};
use crate::{Column, WrittenTime, content, parse};

/// The conditions that a record must all meet. The default filter accepts every record.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    conditions: Vec<Condition>,
    /// Whether any condition reads the key (0), and whether any reads the value (1).
    reads: [bool; 2],
    /// The fields in the JSON of keys and values that the expressions test.
    paths: Vec<Column>,
}

#[derive(Clone, Debug)]
pub(crate) enum Condition {
    All(Vec<Condition>),
    Any(Vec<Condition>),
    Not(Box<Condition>),
    Test(Field, Test),
    /// The key is this text, before or after decoding.
    Key(String),
}

#[derive(Clone, Debug)]
pub(crate) enum Field {
    /// The key (0) or the value (1), or what a path selects in its JSON.
    Part(usize, Vec<Step>),
    Header(String),
    Partition,
    Offset,
    Timestamp,
}

#[derive(Clone, Debug)]
pub(crate) enum Test {
    Exists,
    Contains(Box<Finder<'static>>),
    Matches(Regex),
    Compare(Operator, Literal),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Debug)]
pub(crate) enum Literal {
    Null,
    Text(String),
    Number(Number),
}

/// Integers are kept apart because 64-bit ids do not fit a double.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Number {
    Integer(i128),
    Float(f64),
}

impl Filter {
    /// Adds the condition that the key (0) or the value (1) contains a text.
    pub fn require_text(&mut self, part: usize, text: &str) {
        self.reads[part] = true;
        self.conditions.push(Condition::Test(Field::Part(part, Vec::new()), Test::contains(text)));
    }

    /// Adds the condition that the key is this text or number.
    pub fn require_key(&mut self, key: &str) {
        self.reads[0] = true;
        self.conditions.push(Condition::Key(key.to_owned()));
    }

    /// Adds the condition that a header exists (`name`), or that its value contains a text (`name=text`).
    pub fn require_header(&mut self, header: &str) {
        let (name, test) = match header.split_once('=') {
            Some((name, text)) => (name, Test::contains(text)),
            None => (header, Test::Exists),
        };
        self.conditions.push(Condition::Test(Field::Header(name.trim().to_owned()), test));
    }

    /// Adds the condition that a header has this value.
    pub fn require_exact_header(&mut self, name: &str, value: &str) {
        let test = Test::Compare(Operator::Equal, Literal::Text(value.to_owned()));
        self.conditions.push(Condition::Test(Field::Header(name.to_owned()), test));
    }

    /// Adds an expression. The error message has the position of the mistake.
    pub fn require_expression(&mut self, text: &str) -> Result<(), String> {
        let (condition, paths) = parse::expression(text, &mut self.reads)?;
        self.conditions.push(condition);
        self.paths.extend(paths);
        Ok(())
    }

    /// Whether a condition tests a JSON path with `== null`. A missing member does not pass that test.
    pub fn tests_null(&self) -> bool {
        self.conditions.iter().any(Condition::tests_null)
    }

    /// The fields in the JSON of keys and values that the expressions test.
    pub fn paths(&self) -> &[Column] {
        &self.paths
    }

    /// Whether it accepts every record.
    pub fn is_empty(&self) -> bool {
        self.conditions.is_empty()
    }

    /// Whether the key and the value must be decoded for [`Self::accepts`].
    pub fn reads(&self) -> [bool; 2] {
        self.reads
    }

    /// `parts` are the key and the value after decoding.
    pub fn accepts(&self, record: &ConsumerRecord, parts: [Option<&[u8]>; 2]) -> bool {
        self.conditions.iter().all(|condition| condition.holds(record, parts))
    }
}

impl Condition {
    fn tests_null(&self) -> bool {
        match self {
            Condition::All(parts) | Condition::Any(parts) => parts.iter().any(Condition::tests_null),
            Condition::Not(inner) => inner.tests_null(),
            Condition::Test(Field::Part(_, path), Test::Compare(Operator::Equal, Literal::Null)) => !path.is_empty(),
            _ => false,
        }
    }

    /// Whether the record meets the condition. `parts` are its key and its value after decoding, which turns data that
    /// has a schema into JSON. A null key or value is `None`.
    fn holds(&self, record: &ConsumerRecord, parts: [Option<&[u8]>; 2]) -> bool {
        match self {
            Condition::All(all) => all.iter().all(|condition| condition.holds(record, parts)),
            Condition::Any(any) => any.iter().any(|condition| condition.holds(record, parts)),
            Condition::Not(inner) => !inner.holds(record, parts),
            Condition::Key(wanted) => is_key(wanted.as_bytes(), record.key.as_deref(), parts[0]),
            Condition::Test(Field::Part(part, path), test) => match (parts[*part], path.is_empty()) {
                // A null key or value has no members, and does not count for `exists`. Only a test of the whole part
                // can pass.
                (None, is_whole) => is_whole && !matches!(test, Test::Exists) && test.passes(None),
                (bytes, true) => test.passes(bytes),
                // A path can select several values, and one that passes is enough.
                (Some(bytes), false) => json::any(bytes, path, &mut |found| test.passes_json(found)),
            },
            // A header's name can repeat, and one value that passes is enough. A missing header fails even `!=`.
            Condition::Test(Field::Header(name), test) => record
                .headers
                .iter()
                .any(|header| header.key == name.as_bytes() && test.passes(header.value.as_deref())),
            Condition::Test(Field::Partition, test) => test.passes_integer(record.partition.partition.into()),
            Condition::Test(Field::Offset, test) => test.passes_integer(record.offset),
            Condition::Test(Field::Timestamp, test) => test.passes_integer(record.timestamp_ms),
        }
    }
}

/// Whether the key, before (`raw`) or after decoding, is the wanted text.
/// A decoded string counts without its quotes, and a binary integer as its digits.
fn is_key(wanted: &[u8], raw: Option<&[u8]>, decoded: Option<&[u8]>) -> bool {
    let (Some(raw), Some(decoded)) = (raw, decoded) else { return false };
    if raw == wanted || decoded == wanted {
        return true;
    }
    // The two differ if a schema has decoded the key to JSON.
    if raw != decoded {
        return json::content(decoded).is_some_and(|content| *content == *wanted);
    }
    // `binary_integer` reads 2, 4 or 8 big-endian bytes, as Kafka's serializers write them, unless they are text.
    content::binary_integer(raw).is_some_and(|integer| integer.to_string().as_bytes() == wanted)
}

impl Test {
    pub(crate) fn contains(text: &str) -> Test {
        Test::Contains(Box::new(Finder::new(text).into_owned()))
    }

    /// Whether a JSON value passes. Apart from numbers, the test applies to a string's content or to another value's
    /// text.
    /// A JSON number compares as a number also with a literal in quotes, and so does an infinity that a decoder has named.
    fn passes_json(&self, json: &[u8]) -> bool {
        if let Test::Compare(operator, literal) = self {
            let numbers = match (literal, json) {
                (Literal::Text(text), _) => {
                    Number::parse(json).and_then(|number| Some((number, Number::parse(text.as_bytes())?)))
                }
                (Literal::Number(number), b"\"Infinity\"") => Some((Number::Float(f64::INFINITY), *number)),
                (Literal::Number(number), b"\"-Infinity\"") => Some((Number::Float(f64::NEG_INFINITY), *number)),
                _ => None,
            };
            if let Some((number, literal)) = numbers {
                return operator.allows(number.compare(literal));
            }
        }
        self.passes(json::content(json).as_deref())
    }

    /// `None` is null. JSON also counts without its escapes, and a binary integer also as its digits.
    fn passes(&self, text: Option<&[u8]>) -> bool {
        // `!=` must hold for both forms, and any other test for one.
        // `decisive` is the outcome that makes a test of the other form unnecessary.
        let decisive = !matches!(self, Test::Compare(Operator::NotEqual, _));
        if self.passes_as_is(text) == decisive {
            return decisive;
        }
        let other = text.and_then(|text| match content::binary_integer(text) {
            Some(integer) => Some(integer.to_string().into_bytes()),
            None => json::without_escapes(text),
        });
        // Without another form, the outcome of the first one stands.
        other.map_or(!decisive, |other| self.passes_as_is(Some(&other)))
    }

    /// Tests exactly these bytes. `None` is null.
    fn passes_as_is(&self, text: Option<&[u8]>) -> bool {
        match self {
            // The caller has found the field, or it would not test it.
            Test::Exists => true,
            Test::Contains(finder) => text.is_some_and(|text| finder.find(text).is_some()),
            Test::Matches(regex) => text.is_some_and(|text| regex.is_match(text)),
            Test::Compare(operator, literal) => operator.allows(match (text, literal) {
                (None, Literal::Null) => Some(Ordering::Equal),
                (Some(text), Literal::Text(literal)) => Some(compare_texts(text, literal.as_bytes())),
                (Some(text), Literal::Number(literal)) => {
                    Number::parse(text).and_then(|number| number.compare(*literal))
                }
                // The two have different types, and so no order.
                _ => None,
            }),
        }
    }

    /// The parser allows only comparisons with numbers for the fields that are integers.
    fn passes_integer(&self, integer: i64) -> bool {
        let Test::Compare(operator, Literal::Number(literal)) = self else { return false };
        operator.allows(Number::Integer(integer.into()).compare(*literal))
    }
}

/// Two times in ISO 8601 compare as instants, because their fractions, offsets and separators upset the order of their
/// texts. A time without a zone is UTC.
fn compare_texts(text: &[u8], literal: &[u8]) -> Ordering {
    let instant = |bytes: &[u8]| {
        // The shape `YYYY-MM-DDT` is checked first, because a date alone and other texts compare by their bytes.
        let is_time = matches!(bytes, [_, _, _, _, b'-', _, _, b'-', _, _, b'T' | b' ', ..]);
        // The empty list means no formats besides the standard ones.
        Some(WrittenTime::parse(str::from_utf8(is_time.then_some(bytes)?).ok()?, &[])?.nanos)
    };
    match instant(literal).and_then(|literal| Some((instant(text)?, literal))) {
        Some((time, literal)) => time.cmp(&literal),
        None => text.cmp(literal),
    }
}

impl Operator {
    /// `None` stands for values of different types, which are only unequal.
    fn allows(self, ordering: Option<Ordering>) -> bool {
        let Some(ordering) = ordering else { return self == Operator::NotEqual };
        match self {
            Operator::Equal => ordering.is_eq(),
            Operator::NotEqual => ordering.is_ne(),
            Operator::Less => ordering.is_lt(),
            Operator::LessOrEqual => ordering.is_le(),
            Operator::Greater => ordering.is_gt(),
            Operator::GreaterOrEqual => ordering.is_ge(),
        }
    }
}

impl Number {
    pub(crate) fn parse(text: &[u8]) -> Option<Number> {
        // Rust would also accept `inf` and `nan`.
        text.last().filter(|last| last.is_ascii_digit())?;
        let text = str::from_utf8(text).ok()?;
        text.parse().map(Number::Integer).ok().or_else(|| text.parse().map(Number::Float).ok())
    }

    /// Two integers compare exactly, and any other pair as doubles. `None` if one is NaN.
    fn compare(self, other: Number) -> Option<Ordering> {
        let float = |number| match number {
            Number::Integer(integer) => integer as f64,
            Number::Float(float) => float,
        };
        match (self, other) {
            (Number::Integer(left), Number::Integer(right)) => Some(left.cmp(&right)),
            _ => float(self).partial_cmp(&float(other)),
        }
    }
}
