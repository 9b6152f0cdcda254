//! The limits of column types that the database enforces by rounding or truncating, without an error.

use connect_api::Value;

use crate::digits;

/// A limit that the column's [`Kind`](super::database::Kind) does not describe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    /// Spaces beyond this many characters are removed. Other characters there are an error.
    Characters(usize),
    Bytes(usize),
    /// The digits after the point.
    Fraction(usize),
    /// How many of an interval's hours, minutes and seconds are kept.
    ClockFields(usize),
}

impl Limit {
    /// Whether the database would change the value, or an element of it.
    pub(super) fn changes(self, value: &Value) -> bool {
        match value {
            Value::Null => false,
            Value::Array(items) => items.iter().any(|item| self.changes(item)),
            Value::String(text) => self.changes_text(text),
            _ => self.changes_text(&value.to_string()),
        }
    }

    fn changes_text(self, text: &str) -> bool {
        match self {
            Limit::Characters(kept) => text.ends_with(' ') && text.chars().count() > kept,
            // PostgreSQL's `"char"` has an octal escape for a byte outside ASCII.
            Limit::Bytes(1) if text.len() == 4 && text.starts_with('\\') => false,
            Limit::Bytes(kept) => text.len() > kept,
            Limit::Fraction(kept) => digits::fraction(text) > kept,
            Limit::ClockFields(kept) => {
                let clock = text.rsplit(['T', ' ']).next().filter(|_| text.contains(['T', ':'])).unwrap_or_default();
                let mut dropped = clock.split([':', 'H', 'M']).skip(kept).flat_map(str::bytes);
                dropped.any(|digit| matches!(digit, b'1'..=b'9'))
            }
        }
    }
}
