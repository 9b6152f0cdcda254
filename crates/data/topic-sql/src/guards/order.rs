//! The guards of comparisons, which order two values of any types.
//!
//! A *guard* is a call that checks each value of an operand while the query runs. A `Side` describes that operand: its
//! `origin` is a column, a literal or a computation, its `unit` is set if it is certainly a time as a number, and its
//! `places` say where to search for the record of a value. To *reject* a value fails the query with `Failed`, or only
//! warns if the query tolerates invalid values.

use std::cmp::Ordering;

use rusqlite::types::ValueRef;

use super::numbers::{exact_number_of, is_duration, not_a_number, number_of, order_of_numbers, real_of};
use super::{Check, Failed, Need, Side, text_of};
use crate::functions::nanos_of;
use crate::operand::{Operand, Origin, Scale, Sort, Usage, mirrored};
use crate::units::{LIKELY_DAYS, Unit};
use crate::{Value, collation};

/// Two fields are taken for times in different units only if they would then be this near to each other.
const NEAR_SECONDS: f64 = 30.0 * 86_400.0;

impl Check<'_> {
    /// The order of `left` relative to `right`, which the statement then tests with `operator`.
    /// `None` is null.
    pub(super) fn order(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
    ) -> Result<Option<Ordering>, Failed> {
        let is_number = |value| matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
        match (left.1, right.1) {
            (ValueRef::Null, ValueRef::Null) if operator.starts_with("IS") => Ok(Some(Ordering::Equal)),
            // `IS` and `IS NOT` never give null. Any order but equality serves for unequal values.
            (ValueRef::Null, _) | (_, ValueRef::Null) => Ok(operator.starts_with("IS").then_some(Ordering::Less)),
            (ValueRef::Text(first), ValueRef::Text(second)) => {
                self.order_texts(left, operator, right, order_of_texts(first, second))
            }
            (ValueRef::Blob(first), ValueRef::Blob(second)) => Ok(Some(first.cmp(second))),
            (first, _) if is_number(first) => self.order_with_number(left, operator, right),
            (_, second) if is_number(second) => {
                Ok(self.order_with_number(right, mirrored(operator), left)?.map(Ordering::reverse))
            }
            // As in SQLite, text is less than binary data.
            (first, _) => Ok(Some(if matches!(first, ValueRef::Text(_)) { Ordering::Less } else { Ordering::Greater })),
        }
    }

    /// Returns `order`, the order of two texts, unless it would mislead. `None` is null, for a rejected value.
    fn order_texts(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
        order: Ordering,
    ) -> Result<Option<Ordering>, Failed> {
        if !is_ordered(operator) {
            return Ok(Some(order));
        }
        // A time or a duration that is ordered against a literal of another form would be compared by its characters.
        // `misfit` has the message for that. The text given to `reject` says what a tolerant query does instead.
        for ((side, value), (other, literal)) in [(left, right), (right, left)] {
            if side.origin != Origin::Literal
                && other.origin == Origin::Literal
                && let Some(message) = Sort::of_text(text_of(value)).misfit(&side.written, text_of(literal))
            {
                self.reject(&side.places, value, "compares their characters", || message)?;
            }
        }

        // A hexadecimal id can look like a number with an exponent.
        let digits = |value: ValueRef<'_>| number_of(value).filter(|_| !text_of(value).contains(['e', 'E']));
        let as_numbers = digits(left.1).zip(digits(right.1)).map(|(first, second)| order_of_numbers(&first, &second));
        let is_month = |value| matches!(value, ValueRef::Text([_, _, _, _, b'-', _, _]));
        // The order is right unless the texts are numbers whose order differs, or only one is a month such as
        // `2026-01`.
        if as_numbers.is_none_or(|other| other == order) && is_month(left.1) == is_month(right.1) {
            return Ok(Some(order));
        }

        let Some(message) = objection(left, operator, right) else { return Ok(Some(order)) };
        // The side that can be traced to a record is the one to report.
        let (side, value) = if left.0.places.is_empty() { right } else { left };
        self.reject_as_null(side, value, || message)?;
        Ok(None)
    }

    /// Orders `left`, whose value is a number, relative to `right`, whose value has any type but null. Returns `None`,
    /// which makes the comparison null, if a value is rejected in a query that tolerates invalid values.
    fn order_with_number(
        &self,
        left: (&Side, ValueRef<'_>),
        operator: &'static str,
        right: (&Side, ValueRef<'_>),
    ) -> Result<Option<Ordering>, Failed> {
        let own = Value::of_sql(left.1);
        // If `left` is certainly a time and `right` is a time as text, that text is converted to the unit of `left`.
        if let Some(time) = time_in(left.0.unit, right) {
            return Ok(Some(order_of_numbers(&own, &time)));
        }
        let other = match right.1 {
            ValueRef::Integer(_) | ValueRef::Real(_) => Some(Value::of_sql(right.1)),
            // A test for equality rejects nothing: a value that is not exactly a number is simply unequal. `Less` only
            // stands for "unequal" here.
            _ if !is_ordered(operator) => match exact_number_of(right.1) {
                None => return Ok(Some(Ordering::Less)),
                other => other,
            },
            _ => self.converted(left, operator, right)?,
        };
        let Some(other) = other else { return Ok(None) };

        self.warn_of_days(left.0, &own, right.0);
        self.warn_of_days(right.0, &other, left.0);

        // Two times in different units, such as seconds and milliseconds, would compare wrongly. If a unit is not
        // certain, `of_number` guesses the one in which the number would be a time of this century, if there is any.
        let numbers = [real_of(&own), real_of(&other)];
        let units = [left.0.unit.or(Unit::of_number(numbers[0])), right.0.unit.or(Unit::of_number(numbers[1]))];
        if let [Some(first), Some(second)] = units
            && first != second
        {
            let is_near = (numbers[0] / first.per_second() - numbers[1] / second.per_second()).abs() < NEAR_SECONDS;
            let are_fields = left.0.origin == Origin::Column && right.0.origin == Origin::Column;
            // If `left` has a certain unit, `right` is rejected. If only `right` has one, `left` is rejected. Two
            // guessed units are weak evidence, so they reject `left` only if both sides are columns with nearly the
            // same time. `mismatch` builds the message, with the conversion to write.
            if left.0.unit.is_some() {
                self.reject_as_null(right.0, right.1, || second.mismatch(&right.0.written, first, &left.0.written))?;
                return Ok(None);
            }
            if right.0.unit.is_some() || (are_fields && is_near) {
                self.reject_as_null(left.0, left.1, || first.mismatch(&left.0.written, second, &right.0.written))?;
                return Ok(None);
            }
        }
        Ok(Some(order_of_numbers(&own, &other)))
    }

    /// Without a schema, a captured date is a number of days.
    /// So this warns if the field `side` has a `number` that looks like days, and is compared with a time in
    /// milliseconds.
    fn warn_of_days(&self, side: &Side, number: &Value, time: &Side) {
        let is_field = side.origin == Origin::Column && side.unit.is_none();
        let is_time = time.origin != Origin::Literal && time.unit == Some(Unit::Milliseconds);
        if is_field && is_time && matches!(number, Value::Integer(days) if LIKELY_DAYS.contains(days)) {
            let name = &side.written;
            let time = &time.written;
            self.warn(|| format!("{name} looks like days, and {time} is in milliseconds; write 86400000 * ({name})"));
        }
    }

    /// The number for text that is ordered against one. `None` is null.
    fn converted(
        &self,
        number: (&Side, ValueRef<'_>),
        operator: &'static str,
        text: (&Side, ValueRef<'_>),
    ) -> Result<Option<Value>, Failed> {
        let converted = number_of(text.1);
        // SQLite itself converts text that is compared with a column of numbers. Beside a literal or a computation, it
        // would not.
        let is_allowed = converted.is_some() && number.0.origin == Origin::Column;
        if !is_allowed {
            let (side, value) = if text.0.places.is_empty() { number } else { text };
            // A duration gets the remedy of `not_a_number`, which names the function `duration`.
            let message = || match objection(number, operator, text) {
                Some(message) if !is_duration(text_of(text.1)) => message,
                _ => not_a_number(&text.0.written, &Need::Number, text.1),
            };
            match converted {
                // A tolerant query uses the number instead of null, so that an alert on a large amount still fires.
                Some(_) => {
                    self.reject(&side.places, value, "converts it, and takes null for text that is no number", message)?
                }
                None => self.reject_as_null(side, value, message)?,
            }
        }
        Ok(converted)
    }

    /// Converts the value that a column is compared with to a number, with the checks of a comparison. The column, such
    /// as `_timestamp`, gets no guard itself, so that it can still limit the scan. `None` passes the value on, and null
    /// replaces a rejected one.
    pub(super) fn bound(
        &self,
        column: &Side,
        operator: &'static str,
        side: &Side,
        value: ValueRef<'_>,
    ) -> Result<Option<Value>, Failed> {
        // Only the column's type matters for the checks, and not its value.
        let column = (column, ValueRef::Integer(0));
        if let Some(time) = time_in(column.0.unit, (side, value)) {
            return Ok(Some(time));
        }
        let number = match value {
            ValueRef::Null => return Ok(None),
            ValueRef::Integer(_) | ValueRef::Real(_) => Some(Value::of_sql(value)),
            _ => self.converted(column, operator, (side, value))?,
        };
        let Some(number) = number else { return Ok(Some(Value::Null)) };
        // The order does not matter. The call only rejects a time in another unit.
        let is_accepted = self.order_with_number(column, operator, (side, number.as_sql()))?.is_some();
        Ok(Some(if is_accepted { number } else { Value::Null }))
    }
}

/// Whether the operator depends on the order, and not only on equality.
fn is_ordered(operator: &str) -> bool {
    matches!(operator, "<" | "<=" | ">" | ">=")
}

/// Times and durations compare by what they stand for, and other texts by their bytes.
pub(super) fn order_of_texts(left: &[u8], right: &[u8]) -> Ordering {
    match (str::from_utf8(left), str::from_utf8(right)) {
        (Ok(left), Ok(right)) => collation::compare(left, right),
        _ => left.cmp(right),
    }
}

/// A time as text, as a number in the unit of the time that it is compared with.
/// `None` without a unit, for any other value, for a literal, and for a time whose zone is not known.
pub(super) fn time_in(unit: Option<Unit>, (side, value): (&Side, ValueRef<'_>)) -> Option<Value> {
    let unit = unit.filter(|_| side.origin != Origin::Literal && !side.lacks_zone)?;
    let nanos = nanos_of(text_of(value))?;
    let unit_nanos = (1e9 / unit.per_second()) as i128;
    let whole = i64::try_from(nanos.div_euclid(unit_nanos)).ok()?;
    // Half a unit stands for any fraction, which a double would lose if it were small.
    Some(if nanos % unit_nanos == 0 { Value::Integer(whole) } else { Value::Real(whole as f64 + 0.5) })
}

/// The message that the analysis of the query would have for a comparison of columns with these values, or `None` if
/// such a comparison is sound.
fn objection(left: (&Side, ValueRef<'_>), operator: &'static str, right: (&Side, ValueRef<'_>)) -> Option<String> {
    let operand = |(side, value): (&Side, ValueRef<'_>)| {
        let is_number = matches!(value, ValueRef::Integer(_) | ValueRef::Real(_));
        let sort = if is_number { Sort::Number(Scale::Other) } else { Sort::of_text(text_of(value)) };
        Operand { written: side.written.clone(), sort, origin: side.origin }
    };
    operand(left).objection(&Usage::Compared(operator, operand(right)))
}
