//! Finds the stray values in the newest JSON records, such as `"n/a"` among numbers, so that they decide no column's type.

use std::collections::HashMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

use data::Result;
use data::json::Scanner;
use iceberg::Kind;

use super::convert::is_numeric;
use super::evolve::MAX_COLUMNS;
use crate::values::scanner;

/// The newest values of a field that count. Ten are a majority, and as many errors raise a condition.
const MAX_VALUES: usize = 19;
const MAX_FIELDS: usize = 10 * MAX_COLUMNS;

/// The type of a JSON value. The discriminants are stored, so they must not change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum JsonType {
    Boolean = 0,
    Number = 1,
    String = 2,
    List = 3,
    Object = 4,
}

impl JsonType {
    /// The type of the values in a column of this kind.
    pub(super) fn of(kind: Kind) -> JsonType {
        match kind {
            Kind::Boolean => JsonType::Boolean,
            Kind::List => JsonType::List,
            Kind::Struct | Kind::Map => JsonType::Object,
            _ if is_numeric(kind) => JsonType::Number,
            _ => JsonType::String,
        }
    }

    /// The type of the next value. `None` for a null.
    pub(super) fn of_next(scanner: &mut Scanner<'_>) -> Option<JsonType> {
        match scanner.peek() {
            Some(b'n') => None,
            Some(b't' | b'f') => Some(JsonType::Boolean),
            Some(b'"') => Some(JsonType::String),
            Some(b'[') => Some(JsonType::List),
            Some(b'{') => Some(JsonType::Object),
            _ => Some(JsonType::Number),
        }
    }

    pub(super) fn description(self) -> &'static str {
        match self {
            JsonType::Boolean => "a boolean",
            JsonType::Number => "a number",
            JsonType::String => "a string",
            JsonType::List => "a list",
            JsonType::Object => "an object",
        }
    }
}

/// The types of each field's values, the newest first, by the hash of its path.
#[derive(Default)]
pub(crate) struct Strays(HashMap<u64, Vec<JsonType>>);

impl Strays {
    /// Counts the values of a record. Call it for the newest record first.
    pub(crate) fn count(&mut self, text: &str) {
        let mut note = |path, found| {
            if self.0.len() < MAX_FIELDS || self.0.contains_key(&path) {
                let types = self.0.entry(path).or_default();
                if types.len() < MAX_VALUES {
                    types.push(found);
                }
            }
            // Accepting every value makes the walk visit all of them.
            true
        };
        // Invalid JSON gets its error when it becomes a row.
        let _ = walk(&mut scanner(text), 0, &mut note, &mut Vec::new());
    }

    /// The text with nulls in place of its stray values.
    pub(crate) fn remove_from(&self, text: &str) -> String {
        let mut is_usual = |path, found| self.usual_type(path).is_none_or(|usual| usual == found);
        let mut strays = Vec::new();
        // Invalid JSON stays invalid, and gets its error when it becomes a row.
        let _ = walk(&mut scanner(text), 0, &mut is_usual, &mut strays);

        let mut rest = String::new();
        let mut position = 0;
        for stray in strays {
            rest += &text[position..stray.start];
            rest += "null";
            position = stray.end;
        }
        rest + &text[position..]
    }

    /// The most frequent type at a path. In a tie, the oldest value decides, as it does in a new table.
    fn usual_type(&self, path: u64) -> Option<JsonType> {
        let types = self.0.get(&path)?;
        // `max_by_key` returns the last of equal candidates, and the oldest value is last.
        types.iter().copied().max_by_key(|candidate| types.iter().filter(|other| *other == candidate).count())
    }
}

/// Passes each value that shows a type to `accept`, and collects the positions of those that it rejects.
/// `path` is the hash of the value's path, which is 0 for the whole record. It does not descend into a rejected value.
fn walk(
    scanner: &mut Scanner<'_>,
    path: u64,
    accept: &mut dyn FnMut(u64, JsonType) -> bool,
    rejected: &mut Vec<Range<usize>>,
) -> Result<()> {
    let Some(found) = JsonType::of_next(scanner) else { return scanner.skip().map(drop) };
    let close = match found {
        JsonType::List => Some(b']'),
        JsonType::Object => Some(b'}'),
        _ => None,
    };
    // `open` consumes the opening bracket and returns whether an item follows, so this looks ahead on a clone.
    let is_empty = close.is_some_and(|close| scanner.clone().open(close).is_ok_and(|has_more| !has_more));
    // The record itself has no column, and an empty list or object shows no type.
    if path != 0 && !is_empty && !accept(path, found) {
        let start = scanner.position();
        scanner.skip()?;
        rejected.push(start..scanner.position());
        return Ok(());
    }

    let Some(close) = close else { return scanner.skip().map(drop) };
    // `open` fails beyond the scanner's limit on nesting, which bounds the recursion. `more` consumes the comma or the
    // closing bracket after an item.
    let mut has_more = scanner.open(close)?;
    while has_more {
        let name = if found == JsonType::Object { Some(scanner.name()?) } else { None };
        // All elements of a list share one path.
        let inner = BuildHasherDefault::<DefaultHasher>::default().hash_one((path, name.as_deref()));
        walk(scanner, inner, accept, rejected)?;
        has_more = scanner.more(close)?;
    }
    Ok(())
}
