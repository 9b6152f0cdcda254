//! Decides which uses of a value would mislead. SQLite rejects none: any number is less than any text, a text `9` sorts
//! after `100`, and `2026-01-31` minus anything starts from 2026.

use std::sync::LazyLock;

use regex::Regex;

use crate::{Column, Type, Value};

/// The length of `2026-01-31`.
const DATE_BYTES: usize = 10;
/// A short text without a digit, such as `NA`, may stand for a missing number or time.
const PLACEHOLDER_BYTES: usize = 4;
/// As many as a column's sample has.
const CHECKED_NESTED_VALUES: u32 = 1_000;

static TIME: LazyLock<Option<Regex>> =
    LazyLock::new(|| Regex::new(r"^[0-9]{4}-[01][0-9](-[0-3][0-9]([T ][0-9]{2}:[0-9]{2}[^a-z]*)?)?$").ok());

/// What the values of an expression are. The *form* of a text has `0` for each digit. Texts of one form sort as their
/// numbers or times do, and `None` stands for several forms.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    Number(Scale),
    Boolean,
    Text,
    /// Numbers as text, with their form.
    Digits(Option<String>),
    /// Times as text, with their form.
    Time(Option<String>),
    /// What `->>` finds at this path. It shows only when the query runs.
    Nested(String),
}

/// What is known of numbers. Times are recognized by their number of digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    Other,
    Fractions,
    Seconds,
    Milliseconds,
}

impl Scale {
    pub(crate) fn of_digits(digits: &str) -> Scale {
        match digits.len() {
            _ if digits.contains('.') => Scale::Fractions,
            10 => Scale::Seconds,
            13 => Scale::Milliseconds,
            _ => Scale::Other,
        }
    }
}

impl Sort {
    pub(crate) fn of_text(text: &str) -> Sort {
        let zeroed = |text: &str| text.replace(|it: char| it.is_ascii_digit(), "0");
        if TIME.as_ref().is_some_and(|pattern| pattern.is_match(text)) {
            // Times with different offsets do not sort by their text.
            let offset = text.rfind(['+', '-']).filter(|at| *at > DATE_BYTES).unwrap_or(text.len());
            Sort::Time(Some(zeroed(&text[..offset]) + &text[offset..]))
        } else if text.trim().parse::<f64>().is_ok_and(f64::is_finite) {
            Sort::Digits(Some(zeroed(text)).filter(|form| !form.contains(['-', 'e', 'E'])))
        } else {
            Sort::Text
        }
    }

    /// Adds a value to what is known of a column's texts.
    pub(crate) fn add_text(known: &mut Option<Sort>, text: &str) {
        let is_placeholder = text.len() <= PLACEHOLDER_BYTES && !text.contains(|it: char| it.is_ascii_digit());
        if is_placeholder || *known == Some(Sort::Text) {
            return;
        }
        *known = Some(match (known.take(), Sort::of_text(text)) {
            (None, found) => found,
            (Some(earlier), found) if earlier == found => found,
            (Some(Sort::Digits(_)), Sort::Digits(_)) => Sort::Digits(None),
            (Some(Sort::Time(_)), Sort::Time(_)) => Sort::Time(None),
            _ => Sort::Text,
        });
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A column or a `CAST`. SQLite converts the other side of a comparison to its type, if it can.
    Column,
    Literal,
    Computed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Operand {
    /// The expression, for messages.
    pub(crate) written: String,
    pub(crate) sort: Sort,
    pub(crate) origin: Origin,
}

/// What a statement does with an operand.
#[derive(Clone, Debug)]
pub(crate) enum Usage {
    /// It is on the left of this operator.
    Compared(&'static str, Operand),
    Ordered,
    Arithmetic,
    /// `%` or a cast to an integer drops its fraction.
    Truncated,
}

impl Usage {
    /// Whether it may well be meant, so that an objection is only a warning.
    pub(crate) fn is_plausible(&self) -> bool {
        matches!(self, Usage::Ordered | Usage::Truncated)
    }
}

impl Operand {
    /// `None` if the column's type is unknown.
    pub(crate) fn of_column(column: &Column) -> Option<Operand> {
        let sort = match column.kind {
            Type::Unknown => return None,
            Type::Integer => Sort::Number(match &column.texts {
                Some(Sort::Digits(Some(form))) => Scale::of_digits(form),
                _ if column.name == "_timestamp" => Scale::Milliseconds,
                _ => Scale::Other,
            }),
            Type::Real => Sort::Number(Scale::Fractions),
            Type::Boolean => Sort::Boolean,
            Type::Json => Sort::Text,
            Type::Text => column.texts.clone().unwrap_or(Sort::Text),
        };
        Some(Operand { written: column.name.clone(), sort, origin: Origin::Column })
    }

    /// A value that SQLite passes to a scan. The scan does not get the exact operator, so it cannot judge forms.
    pub(crate) fn of_argument(column: &Column, value: &Value) -> Option<Operand> {
        let sort = match value {
            Value::Integer(_) | Value::Real(_) => Sort::Number(Scale::Other),
            Value::Text(_) if matches!(column.kind, Type::Text | Type::Json) => return None,
            Value::Text(text) => Sort::of_text(text),
            _ => return None,
        };
        Some(Operand { written: "the other side".to_owned(), sort, origin: Origin::Literal })
    }

    /// Why this usage would mislead, with the remedy.
    pub(crate) fn objection(&self, usage: &Usage) -> Option<String> {
        let name = &self.written;
        match (usage, &self.sort) {
            (Usage::Compared(operator, other), _) => self.against(operator, other).or_else(|| {
                // Each rule is written for one side.
                other.against(mirrored(operator), self)
            }),
            (Usage::Ordered, Sort::Digits(None)) => {
                Some(format!("{name} is text, so 9 sorts after 10; CAST({name} AS REAL) sorts as a number"))
            }
            (Usage::Truncated, Sort::Number(Scale::Fractions)) => {
                Some(format!("the fraction of {name} is cut off, also that of 1998.9999…; round or trunc it first"))
            }
            (Usage::Ordered, Sort::Time(None)) if self.origin != Origin::Column => {
                Some(format!("{name} has times in several forms, and sorts as text; epoch_ms({name}) sorts by time"))
            }
            (Usage::Arithmetic, Sort::Time(_)) => {
                Some(format!("{name} is a time as text; compute with epoch_ms({name}) and duration('1h')"))
            }
            _ => None,
        }
    }

    fn against(&self, operator: &str, other: &Operand) -> Option<String> {
        let (name, other_name) = (&self.written, &other.written);
        let is_ordered = operator != "=";
        let is_text = |operand: &Operand| matches!(operand.sort, Sort::Text | Sort::Digits(_) | Sort::Time(_));

        Some(match (&self.sort, &other.sort) {
            (Sort::Number(Scale::Seconds), Sort::Number(Scale::Milliseconds)) if is_ordered => {
                format!("{name} looks like seconds, and {other_name} like milliseconds; write 1000 * ({name})")
            }
            (Sort::Boolean, _) if is_text(other) && self.origin == Origin::Literal => {
                format!("{other_name} is text; compare it with 'true' or 'false', in quotes")
            }
            (Sort::Boolean, _) if is_text(other) => {
                format!("{name} is a boolean; compare it with true or false, without quotes")
            }
            (Sort::Number(_), _) if is_text(other) && other.origin == Origin::Literal => match other.sort {
                Sort::Digits(_) if self.origin == Origin::Column => return None,
                Sort::Digits(_) => format!("{name} is a number; write {other_name} without quotes"),
                _ => format!(
                    "{name} is a number, and is compared with text. For a time, write epoch_ms('2026-01-31 12:00') or ago('15m')"
                ),
            },
            (Sort::Time(_), Sort::Number(_)) if self.origin != Origin::Literal => {
                format!("{name} is a time as text, and is compared with a number; write epoch_ms({name}) or ago('15m')")
            }
            (Sort::Text | Sort::Digits(_), Sort::Number(_)) if self.origin != Origin::Literal => {
                let is_converted = other.origin == Origin::Column || (self.origin == Origin::Column && !is_ordered);
                if is_converted {
                    return None;
                }
                format!(
                    "{name} is text, and is compared with a number; write CAST({name} AS REAL), or for a time epoch_ms({name})"
                )
            }
            (Sort::Digits(form), Sort::Digits(other_form))
                if is_ordered && self.origin != Origin::Literal && (form.is_none() || form != other_form) =>
            {
                format!("{name} is text, so 9 is more than 10; compare CAST({name} AS REAL) with a number")
            }
            (Sort::Time(_), Sort::Time(_)) if !self.is_comparable_time(operator, other) => format!(
                "{name} and {other_name} are times in different forms, and would be compared as text; \
                 compare epoch_ms({name}) with epoch_ms({other_name})"
            ),
            _ => return None,
        })
    }

    fn is_comparable_time(&self, operator: &str, other: &Operand) -> bool {
        let (Sort::Time(form), Sort::Time(other_form)) = (&self.sort, &other.sort) else { return true };
        let length = |form: &Option<String>| form.as_ref().map_or(usize::MAX, String::len);
        // A day or a month sorts just before its first moment.
        let starts = |short, long| length(short) <= DATE_BYTES && length(short) < length(long);
        let has_literal = [self.origin, other.origin].contains(&Origin::Literal);
        // A column's collation compares instants. It needs at least a date.
        let is_collated =
            [self.origin, other.origin].contains(&Origin::Column) && length(form).min(length(other_form)) >= DATE_BYTES;

        match operator {
            _ if is_collated || (form.is_some() && form == other_form) => true,
            ">=" | "<" => starts(other_form, form),
            "<=" | ">" => starts(form, other_form),
            // Equal times of one source have equal texts.
            _ => !has_literal && (form.is_none() || other_form.is_none()),
        }
    }
}

/// The operator with its sides exchanged.
pub(crate) fn mirrored(operator: &str) -> &'static str {
    match operator {
        "<" => ">",
        "<=" => ">=",
        ">" => "<",
        ">=" => "<=",
        _ => "=",
    }
}

/// A usage of what `->>` finds at a path. The first values show its sort.
pub(crate) struct NestedUsage {
    operand: Operand,
    usage: Usage,
    texts: Option<Sort>,
    values_left: u32,
}

impl NestedUsage {
    pub(crate) fn new(operand: Operand, usage: Usage) -> NestedUsage {
        NestedUsage { operand, usage, texts: None, values_left: CHECKED_NESTED_VALUES }
    }

    pub(crate) fn objection(&mut self, value: &Value) -> Option<String> {
        self.values_left = self.values_left.checked_sub(u32::from(*value != Value::Null)).filter(|left| *left > 0)?;
        self.operand.sort = match value {
            Value::Boolean(_) => Sort::Boolean,
            Value::Integer(_) | Value::Real(_) => Sort::Number(Scale::Other),
            Value::Text(text) => {
                Sort::add_text(&mut self.texts, text);
                self.texts.clone()?
            }
            _ => return None,
        };
        self.operand.objection(&self.usage)
    }
}
