//! The guards of arithmetic and casts, and the rules for reading text as a number.
//!
//! A *guard* is a call that checks each value of an operand while the query runs, and a `Side` describes that operand.
//! To *reject* a value fails the query with `Failed`, or only warns if the query tolerates invalid values.

use std::cmp::Ordering;

use formats::data::decimal;
use rusqlite::types::ValueRef;

use super::{Check, Failed, Need, Side, text_of};
use crate::Value;
use crate::collation::Measure;
use crate::functions::{Operation, nanos_of};
use crate::operand::{Operand, Scale, Sort, Usage};
use crate::signatures::{class_of_type, domain};
use crate::term::Class;
use crate::units::Unit;

impl Check<'_> {
    /// Checks that a value is a number, or text that is one, and that it suits `need`, the use that the statement makes
    /// of it. Returns the value that SQLite gets in its place, or `None` to leave it unchanged. If the query tolerates
    /// invalid values, null replaces a rejected one.
    pub(super) fn number(&self, side: &Side, need: &Need, value: ValueRef<'_>) -> Result<Option<Value>, Failed> {
        // Messages name the operand by its text in the statement.
        let name = &side.written;
        let number = match value {
            ValueRef::Null => return Ok(None),
            // `is_json` marks JSON text, such as the result of `->`. Its `null`, `true` and `false` become SQL values,
            // and a string is read without its quotes.
            ValueRef::Text(b"null") if side.is_json => return Ok(Some(Value::Null)),
            ValueRef::Text(word @ (b"true" | b"false")) if side.is_json => {
                return Ok(Some(Value::Boolean(word == b"true")));
            }
            ValueRef::Text([b'"', text @ .., b'"']) if side.is_json => number_of(ValueRef::Text(text)),
            _ => number_of(value),
        };
        let Some(number) = number else {
            self.reject_as_null(side, value, || not_a_number(name, need, value))?;
            return Ok(Some(Value::Null));
        };

        match (need, &number) {
            (Need::Integer, Value::Real(real)) if !fits_integer(*real) => {
                self.reject_as_null(side, value, || {
                    format!("{name}: a value is beyond the integers of 64 bits; CAST({name} AS REAL) rounds it")
                })?;
                return Ok(Some(Value::Null));
            }
            (Need::Integer, Value::Real(real)) if real.fract() != 0.0 => {
                // SQLite drops the fraction, which is allowed. `objection` builds the same warning that the check
                // before the query gives for a column that is known to have fractions.
                let operand =
                    Operand { written: name.clone(), sort: Sort::Number(Scale::Fractions), origin: side.origin };
                self.warn(|| operand.objection(&Usage::Truncated).unwrap_or_default());
            }
            // `domain` has the range of a function that is not defined for all numbers, such as `sqrt`.
            (Need::Argument(function), _) if domain(function).is_some_and(|all| !all.contains(&real_of(&number))) => {
                self.reject_as_null(side, value, || {
                    format!("{function} is not defined for a value of {name}; leave such values out with WHERE or CASE")
                })?;
                return Ok(Some(Value::Null));
            }
            // The statement takes the difference between this value and the operand `time`, a timestamp in `unit`.
            // Another unit causes only a warning, because a duration of some weeks in milliseconds looks like a time in
            // seconds.
            (Need::Difference(time, unit), _) => {
                // Unless the value's unit is known, it is the one in which the number would be a time of this century.
                if let Some(own) = side.unit.or(Unit::of_number(real_of(&number))).filter(|own| own != unit) {
                    self.warn(|| own.mismatch(name, *unit, time));
                }
            }
            _ => {}
        }

        // Text is passed on unchanged, so that it keeps all its digits for `sum`. It is converted only where SQLite
        // would misread it: '1e3' as the integer 1, and text in quotes as 0.
        let has_exponent = matches!(value, ValueRef::Text(text) if text.contains(&b'e') || text.contains(&b'E'));
        let has_quotes = matches!(value, ValueRef::Text([b'"', ..]));
        Ok((has_quotes || (has_exponent && *need == Need::Integer)).then_some(number))
    }

    /// SQLite's `/`, with a warning if a division of integers drops a fraction. `written` is the expression's text.
    pub(super) fn divide(&self, written: &str, dividend: ValueRef<'_>, divisor: ValueRef<'_>) -> Value {
        match number_of(dividend).zip(number_of(divisor)) {
            None => Value::Null,
            Some((_, divisor)) if real_of(&divisor) == 0.0 => Value::Null,
            // The one division that overflows, of the lowest integer by -1, is done with doubles.
            Some((Value::Integer(dividend), Value::Integer(divisor))) if dividend.checked_div(divisor).is_some() => {
                if dividend % divisor != 0 {
                    self.warn(|| integer_division(written));
                }
                Value::Integer(dividend / divisor)
            }
            // SQLite turns NaN into null.
            Some((dividend, divisor)) => Value::Real(real_of(&dividend) / real_of(&divisor)),
        }
    }
}

/// `try_cast(VALUE, 'TYPE')`, into which [`crate::dialect::translated`] turns the usual syntax.
pub(crate) fn try_cast(value: &Value, type_name: &Value) -> Result<Value, String> {
    let number = number_of(value.as_sql());
    // The class says whether the type is one of the integer or of the real types.
    Ok(match (class_of_type(text_of(type_name.as_sql())), number) {
        (Class::Integer, Some(Value::Real(real))) if fits_integer(real) => {
            // The text may have more digits than the double.
            // So without an exponent, the digits before the point are parsed directly.
            let whole = text_of(value.as_sql()).split_once('.').filter(|(_, rest)| !rest.contains(['e', 'E']));
            Value::Integer(whole.and_then(|(whole, _)| whole.trim().parse().ok()).unwrap_or(real as i64))
        }
        (Class::Integer, Some(integer @ Value::Integer(_))) => integer,
        (Class::Real, Some(number)) => Value::Real(real_of(&number)),
        (Class::Integer | Class::Real, _) => Value::Null,
        _ => return Err("write try_cast(VALUE AS INTEGER) or try_cast(VALUE AS REAL)".to_owned()),
    })
}

/// Whether the value is a number with a fraction, or such a number as text.
pub(crate) fn has_fraction(value: &Value) -> bool {
    matches!(number_of(value.as_sql()), Some(Value::Real(real)) if real.fract() != 0.0)
}

/// `+`, `-` or `*` without the rounding errors of doubles for decimal amounts. Two integers give an integer unless it
/// overflows, and anything but numbers gives null.
pub(super) fn compute(operation: Operation, left: ValueRef<'_>, right: ValueRef<'_>) -> Value {
    let Some((left, right)) = number_of(left).zip(number_of(right)) else { return Value::Null };
    if let (Value::Integer(left), Value::Integer(right)) = (&left, &right)
        && let Some(Ok(integer)) = operation.of_integers((*left).into(), (*right).into()).map(i64::try_from)
    {
        return Value::Integer(integer);
    }
    Value::Real(operation.of_reals(real_of(&left), real_of(&right)))
}

pub(crate) fn integer_division(written: &str) -> String {
    format!("{written} divides integers, and drops the fraction; write 1.0 * x / y to keep it, or trunc(1.0 * x / y)")
}

fn fits_integer(real: f64) -> bool {
    real.abs() < i64::MAX as f64
}

/// A number, or text that is nothing but one.
pub(super) fn number_of(value: ValueRef<'_>) -> Option<Value> {
    if matches!(value, ValueRef::Integer(_) | ValueRef::Real(_)) {
        return Some(Value::of_sql(value));
    }
    let text = text_of(value).trim_ascii();
    let real = || text.parse::<f64>().ok().filter(|real| real.is_finite());
    text.parse().ok().map(Value::Integer).or_else(|| real().map(Value::Real))
}

/// Like `number_of`, but `None` for text that a double would round.
/// Two long ids must not become equal by rounding.
pub(super) fn exact_number_of(value: ValueRef<'_>) -> Option<Value> {
    match (number_of(value)?, value) {
        (Value::Real(real), ValueRef::Text(_)) if !decimal::keeps_digits(text_of(value).trim_ascii(), real) => None,
        (number, _) => Some(number),
    }
}

/// A number as a double. Any other value gives NaN.
pub(super) fn real_of(number: &Value) -> f64 {
    match number.as_sql() {
        ValueRef::Integer(integer) => integer as f64,
        ValueRef::Real(real) => real,
        _ => f64::NAN,
    }
}

/// Orders integers and doubles exactly. A value that is no number equals nothing.
pub(super) fn order_of_numbers(left: &Value, right: &Value) -> Ordering {
    let approximate = real_of(left).partial_cmp(&real_of(right)).unwrap_or(Ordering::Less);
    // Beyond 53 bits, different integers have the same double.
    let whole = |number: &Value| number.as_sql().as_i64().map_or_else(|_| real_of(number) as i128, i128::from);
    approximate.then_with(|| whole(left).cmp(&whole(right)))
}

pub(super) fn is_duration(text: &str) -> bool {
    matches!(Measure::of(text), Some(Measure::Duration(_)))
}

/// The message for a value that is no number, with a remedy for what it seems to be. It does not quote the value.
pub(super) fn not_a_number(name: &str, need: &Need, value: ValueRef<'_>) -> String {
    let text = text_of(value);
    let remedy = match need {
        Need::Condition => {
            return format!("{name}: a value is neither true nor false; compare it, as in {name} = 'yes'");
        }
        _ if nanos_of(text).is_some() => format!("it is a time, so compute with epoch_ms({name})"),
        _ if is_duration(text) => format!("it is a duration, so compute with duration({name})"),
        _ if matches!(Measure::of(text), Some(Measure::TimeOfDay(_))) => {
            format!("it is a time of day, so compute with epoch_ms('1970-01-01 ' || {name})")
        }
        _ if text.starts_with('{') => format!("it is an object, so read a member with {name} ->> 'NAME'"),
        Need::Integer => format!("try_cast({name} AS INTEGER) gives null for such values"),
        _ => format!("try_cast({name} AS REAL) gives null for such values"),
    };
    let subject = if let Need::Argument(function) = need { function } else { name };
    format!("{subject}: a value is not a number; {remedy}")
}
