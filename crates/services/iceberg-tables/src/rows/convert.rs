//! Puts a value into a column of another type, by way of its text, if that keeps the value.
//!
//! `kind` is the column's type, and `shape` is the type that the record's schema declares for the value.

use std::borrow::Cow;

use data::time::{Temporal, TimeUnit};
use iceberg::{Column, Kind};
use record_types::time_text;

use super::scalar::{push_datum, push_number, push_time};
use crate::values::{Datum, Encoding, Shape, scanner};

/// How a value has arrived in its column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Fit {
    Exact,
    /// A time has lost its nanoseconds, which no type of format version 2 has.
    Rounded,
}

pub(super) fn is_temporal(kind: Kind) -> bool {
    matches!(kind, Kind::Date | Kind::Time | Kind::Timestamp | Kind::TimestampTz)
}

pub(super) fn is_numeric(kind: Kind) -> bool {
    matches!(kind, Kind::Int | Kind::Long | Kind::Float | Kind::Double | Kind::Decimal { .. })
}

/// Appends a value of a declared type. Like the functions of `scalar`, it appends nothing if it returns `None`.
#[inline]
pub(super) fn push_typed(column: &mut Column, kind: Kind, shape: &Shape, datum: &Datum<'_>) -> Option<Fit> {
    match datum {
        // The text is a timestamp in ISO 8601.
        Datum::Text(text) if shape.encoding == Encoding::Iso => push_text(column, kind, text),
        // The column has the declared type, or one of Iceberg's promotions of it.
        _ if kind.includes(shape.kind?) => push_datum(column, kind, shape.encoding, datum).map(|()| Fit::Exact),
        _ => push_converted(column, kind, shape, datum),
    }
}

/// Appends a value whose declared type is not the column's. `None` if the conversion would change the value.
fn push_converted(column: &mut Column, kind: Kind, shape: &Shape, datum: &Datum<'_>) -> Option<Fit> {
    match (datum, shape.kind?, kind) {
        (Datum::Text(text), _, Kind::Binary) => column.push_bytes(text.as_bytes()),
        (Datum::Bytes(bytes), Kind::Binary, Kind::Uuid) if bytes.len() == 16 => column.push_bytes(bytes),
        (Datum::Bytes(bytes), Kind::Binary, Kind::Fixed(size)) if bytes.len() == usize::from(size) => {
            column.push_bytes(bytes)
        }
        // The bytes of a bit string are no text.
        _ if shape.bits_width.is_some() => return None,
        _ => return push_text(column, kind, &text_of(shape, datum)?),
    }
    Some(Fit::Exact)
}

/// The text of a primitive value. `None` for a null, a nested value, or bytes that are not UTF-8.
pub(crate) fn text_of<'a>(shape: &Shape, datum: &'a Datum<'_>) -> Option<Cow<'a, str>> {
    let source = shape.kind?;
    Some(match datum {
        // With any other encoding, these are a decimal. A temporary string column yields its digits.
        Datum::Bytes(_) | Datum::Items(_) if shape.encoding != Encoding::Plain => {
            let mut decimal = Column::default();
            push_datum(&mut decimal, Kind::String, shape.encoding, datum)?;
            String::from_utf8_lossy(decimal.bytes_at(0)).into_owned().into()
        }
        Datum::Bytes(bytes) => std::str::from_utf8(bytes).ok()?.into(),
        Datum::Text(text) => Cow::Borrowed(&**text),
        Datum::Boolean(flag) => flag.to_string().into(),
        // Printing a widened `f32` as a double would add digits that the value never had.
        Datum::Float(number) if source == Kind::Float => format!("{:?}", *number as f32).into(),
        Datum::Float(number) => format!("{number:?}").into(),
        Datum::Integer(number) => {
            as_time(shape, (*number).try_into().ok()).unwrap_or_else(|| number.to_string()).into()
        }
        Datum::Number(text) => as_time(shape, text.parse().ok()).map_or(Cow::Borrowed(*text), Cow::Owned),
        _ => return None,
    })
}

/// The ISO 8601 text of a count of time units. `None` unless the shape is a date or a time.
fn as_time(shape: &Shape, count: Option<i64>) -> Option<String> {
    let unit_nanos = if shape.encoding == Encoding::Millis { 1_000_000 } else { 1000 };
    time_text(shape.kind.filter(|kind| is_temporal(*kind))?, count?, unit_nanos)
}

/// The `data` crate's type for one of Iceberg's date and time types.
fn temporal(kind: Kind) -> Temporal {
    match kind {
        Kind::Date => Temporal::Date,
        Kind::Time => Temporal::Time(TimeUnit::Micros),
        Kind::Timestamp => Temporal::LocalTimestamp(TimeUnit::Micros),
        _ => Temporal::Timestamp(TimeUnit::Micros),
    }
}

/// Parses `text` as a value of the column's Iceberg type `kind`, and appends it. Returns `None`, and appends nothing,
/// if the text is not such a value, or if the type cannot hold it exactly. The only loss that is accepted is that of a
/// time's digits below a microsecond.
pub(super) fn push_text(column: &mut Column, kind: Kind, text: &str) -> Option<Fit> {
    match kind {
        Kind::String => column.push_bytes(text.as_bytes()),
        // A word is the `i64` in which a column stores a boolean or an integer.
        Kind::Boolean => column.push_word(text.parse::<bool>().ok()?.into()),
        Kind::Uuid => {
            // `from_str_radix` would accept a leading plus sign.
            let has_form = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && !text.contains('+');
            let number = u128::from_str_radix(&text.replace('-', ""), 16).ok().filter(|_| has_form)?;
            column.push_bytes(&number.to_be_bytes());
        }
        Kind::Date => {
            // A timestamp fits a date too, if it is midnight in UTC. `push_time` takes days for a date and otherwise
            // microseconds, and rejects a value outside the years 1 to 9999.
            let instant = temporal(Kind::TimestampTz);
            let midnight_in_utc = || instant.convert(data::time::parse(instant, text)?, Temporal::Date);
            push_time(column, kind, data::time::parse(Temporal::Date, text).or_else(midnight_in_utc)?)?;
        }
        Kind::Time | Kind::Timestamp | Kind::TimestampTz => {
            // Text with a zone also fits a timestamp without one, and the reverse. The missing zone is taken as UTC.
            let other = if kind == Kind::Timestamp { Kind::TimestampTz } else { Kind::Timestamp };
            let in_utc = || data::time::parse_nanos(temporal(other), text).filter(|_| kind != Kind::Time);
            let nanos = data::time::parse_nanos(temporal(kind), text).or_else(in_utc)?;
            push_time(column, kind, nanos.div_euclid(1000).try_into().ok()?)?;
            return Some(if nanos % 1000 == 0 { Fit::Exact } else { Fit::Rounded });
        }
        // The whole text must be a number in JSON's syntax. That excludes leading zeros, as in `007`, which a number
        // would lose. `push_number` fails if the column's type would change the value.
        _ if is_numeric(kind) && scanner(text).number().is_ok_and(|(number, _)| number == text) => {
            push_number(column, kind, text)?;
        }
        _ => return None,
    }
    Some(Fit::Exact)
}
