//! Decides which uses of a value would mislead. SQLite rejects none: any number is less than any text, a text `9` sorts
//! after `100`, and `2026-01-31` minus anything starts from 2026.
//!
//! An *objection* is the message that says why a use would mislead, and what to write instead. A `Measure` is the
//! instant, time of day or duration that a text stands for.

use std::sync::LazyLock;

use regex::Regex;

use crate::collation::{DATE_BYTES, Measure};
use crate::functions::nanos_of;
use crate::units::Unit;
use crate::{Column, Type};

/// A short text without a digit, such as `NA`, may stand for a missing number or time.
const PLACEHOLDER_BYTES: usize = 4;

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
    /// Text such as `12:00:00`.
    TimeOfDay,
    /// Text such as `9.500s`.
    Duration,
    /// What `->>` finds at this path. It shows only when the query runs.
    Nested(String),
}

/// What is known of numbers. Times are recognized by their size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    Other,
    Fractions,
    Seconds,
    Milliseconds,
}

impl Scale {
    pub(crate) fn of_unit(unit: Option<Unit>) -> Scale {
        match unit {
            Some(Unit::Seconds) => Scale::Seconds,
            Some(Unit::Milliseconds) => Scale::Milliseconds,
            _ => Scale::Other,
        }
    }
}

impl Sort {
    /// `None` if the column's type is unknown.
    pub(crate) fn of_column(column: &Column) -> Option<Sort> {
        Some(match column.kind {
            Type::Unknown => return None,
            Type::Integer if column.name == "_timestamp" => Sort::Number(Scale::Milliseconds),
            Type::Integer => Sort::Number(Scale::of_unit(column.unit)),
            Type::Real => Sort::Number(Scale::Fractions),
            Type::Boolean => Sort::Boolean,
            Type::Json => Sort::Text,
            // `texts` is what a sample of the column's values looks like.
            Type::Text => column.texts.clone().unwrap_or(Sort::Text),
        })
    }

    /// What a single text looks like: a time, a number, a time of day, a duration, or plain text.
    pub(crate) fn of_text(text: &str) -> Sort {
        // `nanos_of` accepts any time that starts with its year.
        if TIME.as_ref().is_some_and(|pattern| pattern.is_match(text)) || nanos_of(text).is_some() {
            // Times with different offsets do not sort by their text, so the form keeps the digits of the offset.
            let offset = text.rfind(['+', '-']).filter(|at| *at > DATE_BYTES).unwrap_or(text.len());
            Sort::Time(Some(zeroed(&text[..offset]) + &text[offset..]))
        } else if text.trim().parse::<f64>().is_ok_and(f64::is_finite) {
            // Negative numbers and those with an exponent do not sort by their text even in one form, so they get none.
            Sort::Digits(Some(zeroed(text)).filter(|form| !form.contains(['-', 'e', 'E'])))
        } else {
            // Only the forms of schemas and of Go count, because `12d` may be an id, and `1:0` a score.
            match Measure::of(text) {
                Some(Measure::TimeOfDay(_)) if zeroed(text).contains("00:00:00") => Sort::TimeOfDay,
                Some(Measure::Duration(_)) if text.ends_with('s') && !text.contains('d') => Sort::Duration,
                Some(Measure::Duration(_)) if text.starts_with('P') => Sort::Duration,
                _ => Sort::Text,
            }
        }
    }

    /// Whether such texts are compared by the times or the lengths that they stand for.
    pub(crate) fn is_ordered_by_time(&self) -> bool {
        matches!(self, Sort::Time(_) | Sort::TimeOfDay | Sort::Duration)
    }

    /// The objection to comparing `name`, of this sort, with a string that stands for no such value. The two would be
    /// compared by their bytes.
    pub(crate) fn misfit(&self, name: &str, literal: &str) -> Option<String> {
        // A year, a month or an hour sorts just before its first moment, so such a prefix is a valid bound.
        let is_one_of = |forms: &[&str]| literal.is_empty() || forms.contains(&zeroed(literal).as_str());
        let (noun, example) = match (self, Measure::of(literal)) {
            (Sort::Time(_), Some(Measure::Instant(_)))
            | (Sort::TimeOfDay, Some(Measure::TimeOfDay(_)))
            | (Sort::Duration, Some(Measure::Duration(_))) => return None,
            (Sort::Time(_), _) if !is_one_of(&["0000", "0000-00", "0000-00-00T00"]) => ("time", "'2026-01-31 12:00'"),
            (Sort::TimeOfDay, _) if !is_one_of(&["00"]) => ("time of day", "'13:00'"),
            (Sort::Duration, _) if !literal.is_empty() => ("duration", "'500ms' or '1m'"),
            _ => return None,
        };
        Some(format!("{name} is a {noun}, and is compared with text that is none; write a {noun} such as {example}"))
    }

    /// Adds a value to what is known of a column's texts.
    /// `known` is `None` before the first value. Values of different kinds make it plain text for good.
    pub(crate) fn add_text(known: &mut Option<Sort>, text: &str) {
        let is_placeholder =
            text.len() <= PLACEHOLDER_BYTES && !text.contains(|character: char| character.is_ascii_digit());
        if is_placeholder || *known == Some(Sort::Text) {
            return;
        }
        // The sample passes JSON strings with their escapes, and some encoders escape the µ of a duration.
        let unescaped = text.strip_suffix(r"\u00b5s").map(|number| format!("{number}µs"));
        *known = Some(match (known.take(), Sort::of_text(unescaped.as_deref().unwrap_or(text))) {
            (None, found) => found,
            (Some(earlier), found) if earlier == found => found,
            (Some(Sort::Digits(_)), Sort::Digits(_)) => Sort::Digits(None),
            (Some(Sort::Time(_)), Sort::Time(_)) => Sort::Time(None),
            _ => Sort::Text,
        });
    }

    /// Adds a value from beyond the sample. It only matters if it is a number of another form, which is often the largest.
    pub(crate) fn add_later_text(known: &mut Option<Sort>, text: &str) {
        let Some(Sort::Digits(Some(form))) = known else { return };
        let has_form = text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(form.bytes());
        if !has_form && matches!(Sort::of_text(text), Sort::Digits(_)) {
            *known = Some(Sort::Digits(None));
        }
    }
}

/// The form of a text.
fn zeroed(text: &str) -> String {
    text.replace(|character: char| character.is_ascii_digit(), "0")
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Origin {
    /// A column, a nested value or a `CAST`. The other side of a comparison is converted to its type, if it can be.
    Column,
    Literal,
    #[default]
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
    /// `||` or a cast makes text of it.
    AsText,
}

impl Operand {
    /// Why this usage would mislead, with the remedy.
    pub(crate) fn objection(&self, usage: &Usage) -> Option<String> {
        let name = &self.written;
        match (usage, &self.sort) {
            (Usage::Compared(operator, other), _) => self.against(operator, other).or_else(|| {
                // Each rule is written for one side, so the comparison is also tried the other way round.
                other.against(mirrored(operator), self)
            }),
            (Usage::Ordered, Sort::Digits(None)) => {
                Some(format!("{name} is text, so 9 sorts after 10; CAST({name} AS REAL) sorts as a number"))
            }
            (Usage::Truncated, Sort::Number(Scale::Fractions)) => {
                Some(format!("the fraction of {name} is cut off, also that of 1998.9999…; round or trunc it first"))
            }
            (Usage::AsText, Sort::Boolean) if self.origin != Origin::Literal => {
                Some(format!("{name} is a boolean, which is '1' or '0' as text; write iif({name}, 'true', 'false')"))
            }
            (Usage::Arithmetic, Sort::Time(_)) => {
                Some(format!("{name} is a time as text; compute with epoch_ms({name}) and duration('1h')"))
            }
            _ => None,
        }
    }

    /// The objection to `self OPERATOR other`. The operator is `=` for any test of equality.
    /// It is `None` if no rule matches with the sides in this order. A quoted literal that is compared with a number
    /// matches only with the number on the left, because it needs another remedy.
    fn against(&self, operator: &str, other: &Operand) -> Option<String> {
        let name = &self.written;
        let other_name = &other.written;
        let is_ordered = operator != "=";
        let is_text = |operand: &Operand| {
            matches!(operand.sort, Sort::Text | Sort::Digits(_)) || operand.sort.is_ordered_by_time()
        };

        Some(match (&self.sort, &other.sort) {
            // In an equality, the two sides may be ids that only look like times.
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
                // SQLite converts the quoted number to the column's type.
                Sort::Digits(_) if self.origin == Origin::Column => return None,
                Sort::Digits(_) => format!("{name} is a number; write {other_name} without quotes"),
                _ => format!(
                    "{name} is a number, and is compared with text. For a time, write epoch_ms('2026-01-31 12:00') or ago('15m')"
                ),
            },
            (Sort::Time(_), Sort::Number(_)) if self.origin != Origin::Literal => {
                format!("{name} is a time as text, and is compared with a number; write epoch_ms({name}) or ago('15m')")
            }
            (Sort::Duration, Sort::Number(_)) if self.origin != Origin::Literal => format!(
                "{name} is a duration, and is compared with a number; compare it with '10s', or write duration({name}) \
                 for its milliseconds"
            ),
            (Sort::TimeOfDay, Sort::Number(_)) if self.origin != Origin::Literal => {
                format!("{name} is a time of day, and is compared with a number; compare it with '13:00'")
            }
            (Sort::Text | Sort::Digits(_), Sort::Number(_)) if self.origin != Origin::Literal => {
                // A column of numbers converts the text to a number. A column of text converts the number to text
                // instead, which is right for an equality, but not for an order.
                let is_converted = other.origin == Origin::Column || (self.origin == Origin::Column && !is_ordered);
                if is_converted {
                    return None;
                }
                let may_be_time = self.sort == Sort::Text && self.origin == Origin::Column;
                let for_time = if may_be_time { format!(", or for a time epoch_ms({name})") } else { String::new() };
                format!("{name} is text, and is compared with a number; write CAST({name} AS REAL){for_time}")
            }
            (Sort::Digits(form), Sort::Digits(other_form))
                if is_ordered && self.origin != Origin::Literal && (form.is_none() || form != other_form) =>
            {
                format!("{name} is text, so 9 is more than 10; compare CAST({name} AS REAL) with a number")
            }
            (Sort::Time(form), Sort::Time(other_form)) if !self.is_comparable_time(operator, other) => {
                // Only the result of a function that was given a time zone has `±` in its form. The suggestion then has
                // a placeholder for that zone.
                let is_zoned = [form, other_form].into_iter().flatten().any(|form| form.contains('±'));
                let zone = if is_zoned { ", ZONE" } else { "" };
                format!(
                    "{name} and {other_name} are times in different forms, and would be compared as text; \
                     compare epoch_ms({name}{zone}) with epoch_ms({other_name}{zone})"
                )
            }
            _ => return None,
        })
    }

    /// Whether SQLite compares two times as text correctly with this operator. It is true if they are not both times.
    fn is_comparable_time(&self, operator: &str, other: &Operand) -> bool {
        let (Sort::Time(form), Sort::Time(other_form)) = (&self.sort, &other.sort) else { return true };
        let length = |form: &Option<String>| form.as_ref().map_or(usize::MAX, String::len);
        // A day or a month sorts just before its first moment. So it works as an inclusive lower or an exclusive upper
        // bound of a longer form. Slashes sort differently from the hyphens of other forms.
        let has_slashes = [form, other_form].into_iter().flatten().any(|form| form.starts_with("0000/"));
        let is_day_or_month_of =
            |short, long| !has_slashes && length(short) <= DATE_BYTES && length(short) < length(long);
        let has_literal = [self.origin, other.origin].contains(&Origin::Literal);
        // A column's collation compares instants. It needs at least a date.
        let is_collated =
            [self.origin, other.origin].contains(&Origin::Column) && length(form).min(length(other_form)) >= DATE_BYTES;

        match operator {
            _ if is_collated || (form.is_some() && form == other_form) => true,
            ">=" | "<" => is_day_or_month_of(other_form, form),
            "<=" | ">" => is_day_or_month_of(form, other_form),
            // Equal times of one source have equal texts, so an equality with mixed forms passes unless it has a
            // literal.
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
