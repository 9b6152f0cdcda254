//! How a claim check compares two values. A claim check is Strimzi's `oauth.custom.claim.check`: a filter expression
//! that the claims of a token must satisfy. The rules are those of Jayway's JsonPath, which Strimzi uses.

use std::cmp::Ordering;

use config::java_pattern::JavaPattern;
use regex::Regex;
use serde_json::Value;

/// An operator between two values.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Identical,
    NotIdentical,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    In,
    NotIn,
    SubsetOf,
    AnyOf,
    NoneOf,
    Contains,
    Size,
    Empty,
}

impl Operator {
    pub(super) fn parse(word: &str) -> Option<Operator> {
        Some(match word.to_ascii_lowercase().as_str() {
            "==" => Operator::Equal,
            "!=" => Operator::NotEqual,
            "===" => Operator::Identical,
            "!==" => Operator::NotIdentical,
            "<" => Operator::Less,
            "<=" => Operator::LessOrEqual,
            ">" => Operator::Greater,
            ">=" => Operator::GreaterOrEqual,
            "in" => Operator::In,
            "nin" => Operator::NotIn,
            "subsetof" => Operator::SubsetOf,
            "anyof" => Operator::AnyOf,
            "noneof" => Operator::NoneOf,
            "contains" => Operator::Contains,
            "size" => Operator::Size,
            "empty" => Operator::Empty,
            _ => return None,
        })
    }

    /// Applies the operator. A missing claim is passed as null. Returns `None` where Strimzi rejects the token whatever
    /// the rest of the check says, also under a negation.
    pub(super) fn apply(self, left: &Value, right: &Value) -> Option<bool> {
        // `===` also requires the same JSON type, so it converts nothing.
        let is_identical = || std::mem::discriminant(left) == std::mem::discriminant(right) && equals(left, right);
        Some(match self {
            Operator::Equal => equals(left, right),
            Operator::NotEqual => !equals(left, right),
            Operator::Identical => is_identical(),
            Operator::NotIdentical => !is_identical(),
            Operator::Less => order(left, right).is_some_and(Ordering::is_lt),
            Operator::LessOrEqual => order(left, right).is_some_and(Ordering::is_le),
            Operator::Greater => order(left, right).is_some_and(Ordering::is_gt),
            Operator::GreaterOrEqual => order(left, right).is_some_and(Ordering::is_ge),
            // As in JsonPath, an object in place of a list contains nothing. Any other value that is no list gives
            // `None`.
            Operator::In => !right.is_object() && has(right.as_array()?, left),
            Operator::NotIn => right.is_object() || !has(right.as_array()?, left),
            Operator::SubsetOf | Operator::AnyOf | Operator::NoneOf => self.apply_to_sets(left, right)?,
            Operator::Contains => match (left, right) {
                (Value::String(text), Value::String(part)) => text.contains(part.as_str()),
                (Value::Array(items), _) => has(items, right),
                _ => false,
            },
            // The right side is the expected length, of which a fraction is ignored.
            Operator::Size => size(left).is_some_and(|size| right.as_f64().map(f64::trunc) == Some(size as f64)),
            Operator::Empty if left.is_object() => return None,
            // The right side is a boolean: `@.a empty false` holds for a string or a list that is not empty.
            Operator::Empty => match size(left) {
                Some(size) => (size == 0) == right.as_bool()?,
                None => false,
            },
        })
    }

    /// Applies `subsetof`, `anyof` or `noneof` to two lists. As in JsonPath, an object on either side makes the result
    /// false, and any other value that is no list gives `None`.
    fn apply_to_sets(self, left: &Value, right: &Value) -> Option<bool> {
        if right.is_object() {
            return Some(false);
        }
        let right = right.as_array()?;
        if left.is_object() {
            return Some(false);
        }

        let mut found = left.as_array()?.iter().map(|item| has(right, item));
        Some(match self {
            Operator::SubsetOf => found.all(|is_found| is_found),
            Operator::AnyOf => found.any(|is_found| is_found),
            _ => !found.any(|is_found| is_found),
        })
    }
}

/// The right side of the operator `=~`.
#[derive(Clone, Debug)]
pub(super) struct Pattern {
    regex: Regex,
    /// With the flag `i` and without `u`, Java ignores only the case of ASCII letters. `regex` ignores that of all.
    folds_only_ascii: bool,
}

impl Pattern {
    /// `None` for a pattern that is malformed, or that would match other values than in Java.
    pub(super) fn new(text: &str) -> Option<Pattern> {
        // Collect the letters of all inline flag groups, such as `(?i)`.
        let flags = text.split("(?").skip(1).flat_map(|rest| rest.chars().take_while(char::is_ascii_alphabetic));
        let flags = String::from_iter(flags);
        let folds_only_ascii = flags.contains('i') && !flags.contains(['u', 'U']);

        // `regex` would also ignore the case of a letter outside ASCII, and an escape can denote such a letter.
        let has_other_letter =
            text.chars().any(|char| !char.is_ascii() && (char.is_lowercase() || char.is_uppercase()));
        let has_code_point = text.contains(r"\u") || text.contains(r"\x");
        if folds_only_ascii && (has_other_letter || has_code_point) {
            return None;
        }
        // `exact` rejects syntax that Java reads differently, and `matcher` requires the whole text to match.
        Some(Pattern { regex: JavaPattern::new(text).exact()?.matcher()?, folds_only_ascii })
    }

    /// Whether the pattern matches the value. One element of an array is enough, and a value without text counts as
    /// empty.
    pub(super) fn matches(&self, value: &Value) -> bool {
        let is_match = |value: &Value| match value {
            // Outside ASCII, only the Kelvin sign and the long s match an ASCII letter when case is ignored. They are
            // replaced with letters that do not, so the result is Java's.
            Value::String(text) if self.folds_only_ascii => {
                self.regex.is_match(&text.replace('\u{212a}', "Ǩ").replace('\u{17f}', "š"))
            }
            Value::String(text) => self.regex.is_match(text),
            Value::Number(_) | Value::Bool(_) => self.regex.is_match(&value.to_string()),
            _ => self.regex.is_match(""),
        };
        value.as_array().map_or_else(|| is_match(value), |items| items.iter().any(is_match))
    }
}

fn has(items: &[Value], value: &Value) -> bool {
    items.iter().any(|item| equals(value, item))
}

/// The right value is converted to the type of the left one, so `9 == '9.0'` holds, and `'9.0' == 9` does not.
fn equals(left: &Value, right: &Value) -> bool {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => {
            compare_numbers(&left.to_string(), &right.to_string()) == Some(Ordering::Equal)
        }
        (Value::Number(left), Value::String(right)) => {
            compare_numbers(&left.to_string(), right) == Some(Ordering::Equal)
        }
        (Value::String(left), Value::Number(right)) => *left == right.to_string(),
        _ => left == right,
    }
}

/// Orders two numbers or two strings. `None` for other types, for which `<` and `>` are both false.
fn order(left: &Value, right: &Value) -> Option<Ordering> {
    match (left, right) {
        (Value::Number(left), Value::Number(right)) => compare_numbers(&left.to_string(), &right.to_string()),
        // Java orders strings by their UTF-16 code units.
        (Value::String(left), Value::String(right)) => Some(left.encode_utf16().cmp(right.encode_utf16())),
        _ => None,
    }
}

/// Integers are compared exactly, because two large ids can be the same floating-point number.
fn compare_numbers(left: &str, right: &str) -> Option<Ordering> {
    if let (Ok(left), Ok(right)) = (left.parse::<i128>(), right.parse::<i128>()) {
        return Some(left.cmp(&right));
    }
    let finite = |text: &str| text.parse::<f64>().ok().filter(|number| number.is_finite());
    finite(left)?.partial_cmp(&finite(right)?)
}

/// The length of a list, or of a string in UTF-16 code units, as Java counts it.
fn size(value: &Value) -> Option<usize> {
    match value {
        Value::String(text) => Some(text.encode_utf16().count()),
        Value::Array(items) => Some(items.len()),
        _ => None,
    }
}
