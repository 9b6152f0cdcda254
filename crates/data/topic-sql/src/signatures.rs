//! What functions take and return. Nothing is assumed of one that is missing here, so its result gets guards.
//!
//! A *guard* is a call that is added to the statement to check values while it runs. A `Term` is what is known of an
//! expression's values. In the *form* of a time as text, `0` stands for each digit.

use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::operand::Sort;
use crate::quirks::Quirk;
use crate::term::{Class, Term};
use crate::tokens::is_among;
use crate::units::Unit;
use crate::{FUNCTIONS, Value};

const BUILT_IN_AGGREGATES: &str = "count sum total avg min max group_concat string_agg json_group_array \
    json_group_object jsonb_group_array jsonb_group_object";
/// They compute a double from numbers.
const MATHEMATICS: &str = "acos asin atan atan2 avg cbrt cos degrees exp ln log log10 log2 median percentile_cont pow \
    power quantile_cont radians sin sqrt stddev stddev_pop stddev_samp tan total var_pop var_samp variance";
/// They take numbers, and their result for integers has no rounding error.
const EXACT_MATHEMATICS: &str = "abs ceil ceiling floor mod round sign sum trunc";
const INTEGER_RESULTS: &str = "count dense_rank instr json_array_length length ntile octet_length rank row_number";
const TEXT_RESULTS: &str = "concat concat_ws format group_concat hex json_type lower printf strftime \
    string_agg time typeof upper";
const JSON_RESULTS: &str = "json json_array json_group_array json_group_object json_insert json_object json_patch \
    json_quote json_remove json_replace json_set";

const INTEGER_TYPES: &str = "INTEGER INT BIGINT SMALLINT";
const REAL_TYPES: &str = "REAL DOUBLE FLOAT";
pub(crate) const TEXT_TYPES: &str = "TEXT VARCHAR CHAR";

pub(crate) fn is_aggregate(name: &str) -> bool {
    is_among(name, BUILT_IN_AGGREGATES)
        || FUNCTIONS.iter().any(|function| function.is_aggregate && function.name.eq_ignore_ascii_case(name))
}

pub(crate) fn takes_number(name: &str, position: usize) -> bool {
    is_among(name, MATHEMATICS)
        || is_among(name, EXACT_MATHEMATICS)
        || (is_among(name, "substr substring") && position > 0)
}

/// The numbers for which a function is defined, if it is not defined for all.
pub(crate) fn domain(name: &str) -> Option<RangeInclusive<f64>> {
    match name {
        "ln" | "log" | "log10" | "log2" | "sqrt" => Some(0.0..=f64::INFINITY),
        "acos" | "asin" => Some(-1.0..=1.0),
        _ => None,
    }
}

/// Whether SQLite's function fails unless its first argument is JSON.
pub(crate) fn takes_json(name: &str) -> bool {
    is_among(name, "json json_array_length json_each json_tree json_type jsonb_each jsonb_tree")
}

/// Whether the argument is a time or a duration.
pub(crate) fn takes_time(name: &str, position: usize) -> bool {
    match position {
        0 => is_among(name, "date datetime duration epoch_ms iso_time julianday time unixepoch"),
        1 => is_among(name, "date_trunc strftime time_bucket"),
        _ => false,
    }
}

/// For each argument that follows a format of `printf`, whether it is formatted as a number.
pub(crate) fn numbers_in_format(format: &str) -> Vec<bool> {
    let mut numbers = Vec::new();
    let mut characters = format.chars();
    // `any` advances to just after the next `%`.
    while characters.any(|character| character == '%') {
        for character in characters.by_ref() {
            match character {
                '%' => break,
                // A width or a precision comes from an argument of its own.
                '*' => numbers.push(true),
                // This is the length modifier of `%ld` and `%lld`, and no conversion.
                'l' => {}
                _ if character.is_ascii_alphabetic() => {
                    numbers.push("diuxXofeEgG".contains(character));
                    break;
                }
                _ => {}
            }
        }
    }
    numbers
}

/// Whether a call with `count` arguments gives a time as text without an offset. A third argument is a zone, with which
/// the start of a day is another instant than that day's date.
pub(crate) fn gives_time_without_offset(name: &str, count: usize) -> bool {
    is_among(name, "date datetime") || (is_among(name, "date_trunc time_bucket") && count == 2)
}

/// Whether the argument is a condition of `iif`. Conditions and values alternate, and a last odd argument is the
/// default.
pub(crate) fn takes_condition(name: &str, position: usize, count: usize) -> bool {
    is_among(name, "iif if") && position.is_multiple_of(2) && position + 1 < count
}

/// The positions of the arguments whose values the function returns unchanged.
pub(crate) fn passed_arguments(name: &str, count: usize) -> Vec<usize> {
    let all = 0..count;
    match name {
        "coalesce" | "ifnull" | "max" | "min" | "greatest" | "least" => all.collect(),
        "first_value" | "last_value" | "nth_value" | "nullif" => all.take(1).collect(),
        // The arguments are the value, the offset and the default.
        "lag" | "lead" => all.step_by(2).collect(),
        "iif" | "if" => all.filter(|position| !takes_condition(name, *position, count)).collect(),
        _ => Vec::new(),
    }
}

/// The class of what a CAST to this type gives.
pub(crate) fn class_of_type(name: &str) -> Class {
    // DOUBLE PRECISION has two words.
    let name = name.split_whitespace().next().unwrap_or_default();
    let classes = [(INTEGER_TYPES, Class::Integer), (REAL_TYPES, Class::Real), (TEXT_TYPES, Class::Text)];
    classes.into_iter().find(|(names, _)| is_among(name, names)).map_or(Class::Any, |(_, class)| class)
}

/// Whether the call's text starts with a zero-padded hour, minute, second, day or month.
fn starts_with_two_digits(name: &str, arguments: &[Term]) -> bool {
    match (name, arguments.first().and_then(|first| first.literal.as_ref())) {
        ("strftime", Some(Value::Text(format))) => {
            ["%H", "%I", "%M", "%S", "%R", "%T", "%d", "%m"].iter().any(|start| format.starts_with(start))
        }
        _ => name == "time",
    }
}

/// The result of a function, unless it returns one of its arguments (see `passed_arguments`).
///
/// `class` is the SQLite type that each value certainly has, and `sort` the kind of the values. `lacks_zone` says that
/// a time in the text has no known zone, and `is_ordered_by_time` that the texts are compared by the times or durations
/// that they stand for. `Class::Number` is an integer or a real, and `Term::default()` says that nothing is known.
pub(crate) fn result(name: &str, arguments: &[Term]) -> Term {
    let time = |form: &str| Term { sort: Some(Sort::Time(Some(form.to_owned()))), ..Term::of_class(Class::Text) };
    let first_class = arguments.first().map(|first| first.class).filter(|class| class.is_number());
    match (name, arguments.len()) {
        ("ago", _) => Term::of_time(Unit::Milliseconds),
        // `is_asked_as_number` marks a time that the statement has converted to a number on purpose.
        ("epoch_ms", _) => Term { is_asked_as_number: true, ..Term::of_time(Unit::Milliseconds) },
        ("unixepoch", _) => Term::of_time(Unit::Seconds),
        ("date", _) => Term { lacks_zone: true, ..time("0000-00-00") },
        ("datetime", _) => Term { lacks_zone: true, ..time("0000-00-00 00:00:00") },
        ("iso_time", 1) => time("0000-00-00T00:00:00.000Z"),
        ("time_bucket", 2) => time("0000-00-00T00:00:00Z"),
        // With a zone as their last argument, these give an offset. No literal has this form, because the offset
        // changes with the season.
        ("iso_time" | "time_bucket", _) | ("date_trunc", 3) => {
            Term { is_ordered_by_time: true, ..time("0000-00-00T00:00:00±00:00") }
        }
        ("unhex" | "from_base64", _) => Term { is_binary: true, ..Term::default() },
        // A duration is a number of milliseconds.
        ("duration", _) => Term::of_class(Class::Number),
        // `is_computed` marks a result of arithmetic with doubles, whose last digits are noise.
        ("abs" | "mod", _) => Term {
            is_computed: name == "mod" || arguments.iter().any(|argument| argument.is_computed),
            ..Term::of_class(Class::Number)
        },
        // A sum of integers is an integer, and one of reals is a real.
        ("sum", _) => Term::of_class(first_class.unwrap_or(Class::Number)),
        _ if is_among(name, MATHEMATICS) || name == "julianday" => {
            Term { is_computed: true, ..Term::of_class(Class::Number) }
        }
        _ if is_among(name, EXACT_MATHEMATICS) => Term::of_class(Class::Number),
        _ if is_among(name, INTEGER_RESULTS) => Term::of_class(Class::Integer),
        // These can extract a duration or a time from a longer text, such as a line of a log.
        _ if is_among(name, "ltrim replace rtrim substr substring trim") => {
            Term { lacks_zone: true, is_ordered_by_time: true, ..Term::of_class(Class::Text) }
        }
        _ if is_among(name, TEXT_RESULTS) => {
            // `Quirk::Padded` marks a text such as `07`, which does not equal `7` when it is compared as text.
            let quirk = starts_with_two_digits(name, arguments).then(|| Arc::new(Quirk::Padded));
            Term { lacks_zone: true, quirk, ..Term::of_class(Class::Text) }
        }
        _ if is_among(name, JSON_RESULTS) => Term { is_json: true, ..Term::of_class(Class::Text) },
        _ => Term::default(),
    }
}
