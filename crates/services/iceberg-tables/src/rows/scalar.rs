//! Puts one value into a column, if the column's type holds it exactly.

use data::decimal::{keeps_digits, parts, write_plain};
use iceberg::data_file::widen_decimal;
use iceberg::{Column, Kind};

use super::TIMESTAMPS;
use crate::values::{Datum, Encoding};

const DAY_MICROS: i64 = 86_400_000_000;
/// The limit on the bytes and on the scale of a decimal that becomes text. Its conversion takes quadratic time.
const MAX_TEXT_DECIMAL: usize = 16_384;

/// Appends a decoded value. Like each function here, it appends only the value, and the caller appends Parquet's
/// definition and repetition levels. It returns `None`, and appends nothing, if the value does not fit. `kind` is the
/// column's type, and `encoding` says how the record's format has written the value.
///
/// `Datum::Number` is the text of a JSON number. `Encoding::Unscaled` marks a decimal, and has its scale.
pub(super) fn push_datum(column: &mut Column, kind: Kind, encoding: Encoding, datum: &Datum<'_>) -> Option<()> {
    match (datum, encoding, kind) {
        (Datum::Bytes(unscaled), Encoding::Unscaled(scale), _) => push_unscaled(column, kind, unscaled, scale)?,
        // Debezium writes a decimal without a fixed scale as a struct of the scale and the unscaled value.
        (Datum::Items(parts), Encoding::VariableScale, _) => {
            let (scale, unscaled) = match &parts[..] {
                [Datum::Integer(scale), Datum::Bytes(unscaled)] => ((*scale).try_into().ok()?, unscaled),
                [Datum::Number(scale), Datum::Bytes(unscaled)] => (scale.parse().ok()?, unscaled),
                _ => return None,
            };
            push_unscaled(column, kind, unscaled, scale)?;
        }
        // A decimal that arrives as a JSON number keeps its text in a string column.
        (Datum::Number(text), Encoding::Unscaled(_), Kind::String) => column.push_bytes(text.as_bytes()),
        (Datum::Integer(_) | Datum::Number(_), _, Kind::Date | Kind::Time | Kind::Timestamp | Kind::TimestampTz) => {
            let count: i64 = match datum {
                Datum::Integer(count) => (*count).try_into().ok()?,
                Datum::Number(text) => text.parse().ok()?,
                _ => return None,
            };
            // A column stores dates in days and times in microseconds. A `Plain` value already has that unit.
            let factor = match encoding {
                Encoding::Plain => 1,
                Encoding::Millis => 1000,
                _ => return None,
            };
            push_time(column, kind, count.checked_mul(factor)?)?;
        }
        // An integer is a decimal with the scale 0.
        (Datum::Integer(number), ..) => push_scaled(column, kind, *number, 0)?,
        (Datum::Number(text), ..) => push_number(column, kind, text)?,
        // A word is an `i64`, in which a column buffers booleans, integers and times.
        (Datum::Boolean(flag), _, Kind::Boolean) => column.push_word((*flag).into()),
        (Datum::Float(number), _, Kind::Float | Kind::Double) => column.push_float(*number),
        (Datum::Text(text), _, Kind::String) => column.push_bytes(text.as_bytes()),
        (Datum::Bytes(bytes), _, Kind::Binary) => column.push_bytes(bytes),
        _ => return None,
    }
    Some(())
}

/// A JSON number.
#[inline]
pub(super) fn push_number(column: &mut Column, kind: Kind, text: &str) -> Option<()> {
    match kind {
        // `keeps_digits` rejects a number that the float would change.
        Kind::Double => column.push_float(text.parse().ok().filter(|number: &f64| keeps_digits(text, *number))?),
        Kind::Float => {
            column.push_float(data::json::float::<f32>(text).filter(|number| keeps_digits(text, *number))?.into())
        }
        Kind::Long if let Ok(number) = text.parse() => column.push_word(number),
        _ => {
            let (unscaled, scale) = decimal_of(text)?;
            push_scaled(column, kind, unscaled, scale)?;
        }
    }
    Some(())
}

/// The narrowest type that holds a JSON number exactly.
pub(super) fn kind_of_number(text: &str, is_integer: bool) -> Option<Kind> {
    if is_integer && text.parse::<i64>().is_ok() {
        return Some(Kind::Long);
    }
    let is_double = text.parse().is_ok_and(|number: f64| keeps_digits(text, number));
    let decimal = || {
        let scale = u8::try_from(decimal_of(text)?.1.max(0)).ok().filter(|scale| *scale <= Kind::MAX_PRECISION)?;
        let kind = Kind::Decimal { precision: Kind::MAX_PRECISION, scale };
        push_number(&mut Column::default(), kind, text).map(|()| kind)
    };
    let double = is_double.then_some(Kind::Double);
    // An integer beyond a long prefers a decimal, and a fraction prefers a double.
    if is_integer { decimal().or(double) } else { double.or_else(decimal) }
}

/// The unscaled value and the scale of a JSON number, without trailing zeros.
pub(super) fn decimal_of(text: &str) -> Option<(i128, i64)> {
    let (sign, digits, exponent) = parts(text)?;
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some((0, 0));
    }
    Some((format!("{sign}{significant}").parse().ok()?, -exponent - (digits.len() - significant.len()) as i64))
}

/// Appends a decimal whose unscaled value is big-endian bytes. A string column gets its plain text.
fn push_unscaled(column: &mut Column, kind: Kind, unscaled: &[u8], scale: i32) -> Option<()> {
    if kind != Kind::String {
        return push_scaled(column, kind, i128::from_be_bytes(widen_decimal(unscaled)?), scale.into());
    }
    if unscaled.len().max(scale.unsigned_abs() as usize) > MAX_TEXT_DECIMAL {
        return None;
    }
    let mut text = Vec::new();
    write_plain(unscaled, scale, &mut text);
    column.push_bytes(&text);
    Some(())
}

/// Appends the number `unscaled / 10^scale`.
fn push_scaled(column: &mut Column, kind: Kind, unscaled: i128, scale: i64) -> Option<()> {
    // This yields the unscaled value at the target scale, or `None` if that would overflow or lose digits.
    let rescaled = |target: u8| {
        let shift = i64::from(target) - scale;
        let factor = 10_i128.checked_pow(shift.unsigned_abs().try_into().ok()?)?;
        if shift >= 0 { unscaled.checked_mul(factor) } else { (unscaled % factor == 0).then(|| unscaled / factor) }
    };
    match kind {
        Kind::Int => column.push_word(i32::try_from(rescaled(0)?).ok()?.into()),
        Kind::Long => column.push_word(rescaled(0)?.try_into().ok()?),
        // A double holds every integer up to 2^53 exactly.
        Kind::Double => {
            column.push_float(rescaled(0).filter(|number| number.unsigned_abs() <= 1 << f64::MANTISSA_DIGITS)? as f64)
        }
        Kind::Decimal { precision, scale } => {
            let number = rescaled(scale).filter(|number| number.unsigned_abs() < 10_u128.pow(precision.into()))?;
            column.push_bytes(&number.to_be_bytes());
        }
        _ => return None,
    }
    Some(())
}

/// `count` is in days for a date, and otherwise in microseconds. `TIMESTAMPS` spans the years 1 to 9999, which all
/// readers support.
pub(super) fn push_time(column: &mut Column, kind: Kind, count: i64) -> Option<()> {
    let is_valid = match kind {
        Kind::Date => TIMESTAMPS.contains(&count.checked_mul(DAY_MICROS)?),
        Kind::Time => (0..DAY_MICROS).contains(&count),
        _ => TIMESTAMPS.contains(&count),
    };
    is_valid.then(|| column.push_word(count))
}
