//! Turns rows into structs with the types that Confluent's JDBC source gives them.

use connect_api::{Data, Decimal, Error, Field, Logical, Result, Schema, Struct, Type, Value};
use connector_support::{digits, inexact};
use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use super::config::{NumericMapping, Settings};
use super::microseconds::FineTime;
use crate::sql::database::{Column, Kind, Row};
use crate::sql::dialect::Dialect;

const DAY_MS: i64 = 86_400_000;
/// The scale of a decimal column that declares none.
const UNCONSTRAINED_SCALE: i32 = 127;
/// The milliseconds of `infinity` and `-infinity` in PostgreSQL's JDBC driver.
const INFINITIES: [(&str, i64); 2] =
    [("infinity", 9_223_372_036_825_200_000), ("-infinity", -9_223_372_036_832_400_000)];

const LOST_MICROSECONDS: &str = "a time lost its microseconds, because Connect's types have milliseconds";
const ROUNDED_TO_DOUBLE: &str = "a number was rounded to a double (see `numeric.mapping`)";

pub(super) struct Decoder {
    /// The columns that it was made for.
    pub columns: Vec<Column>,
    kinds: Vec<Kind>,
    /// For each column, whether a changed value has been reported.
    has_warned: Vec<bool>,
    schema: Schema,
}

impl Decoder {
    /// `first` decides the types of the columns that SQLite does not type.
    /// It is the first row. `name` is the table's name, which the schema gets, and `None` for a query.
    pub(super) fn new(name: Option<&str>, columns: &[Column], first: &Row, settings: &Settings) -> Decoder {
        let kinds: Vec<Kind> = columns.iter().zip(first).map(|(column, cell)| mapped(column, cell, settings)).collect();
        let field = |(column, kind): (&Column, &Kind)| {
            // MySQL allows zero dates in NOT NULL columns, and they become null.
            let has_zero = settings.dialect == Dialect::MySql && matches!(kind, Kind::Date | Kind::Timestamp { .. });
            let schema = FineTime::of(kind, settings).map_or_else(|| schema(kind), FineTime::schema);
            Field::new(&*column.name, schema.with_optional(column.nullable || has_zero))
        };
        let schema = Schema::structure(columns.iter().zip(&kinds).map(field));
        Decoder {
            columns: columns.to_vec(),
            has_warned: vec![false; kinds.len()],
            kinds,
            schema: schema.with(|parts| parts.name = name.map(Into::into)),
        }
    }

    /// Converts a row to a struct. At a value that this changes, it fails, or warns once for each column.
    pub(super) fn decode(&mut self, mut row: Row, settings: &Settings) -> Result<Data> {
        if row.len() != self.columns.len() {
            return Err(Error::retriable("the columns changed while the query started"));
        }
        for (((cell, kind), column), has_warned) in
            row.iter_mut().zip(&self.kinds).zip(&self.columns).zip(&mut self.has_warned)
        {
            let fine_time = FineTime::of(kind, settings);
            if (settings.is_exact || !*has_warned)
                && (fine_time.is_none() || is_zero_date(cell))
                && let Some(change) = change(cell, &column.kind, kind)
            {
                let subject =
                    || format!("{}.{} (changed)", self.schema.name.as_deref().unwrap_or("query"), column.name);
                let message = format_args!("{change}; cast the column to text in a `query`");
                if settings.is_exact && !is_requested(change, settings) {
                    return Err(inexact::failure(subject(), message));
                }
                if !std::mem::replace(has_warned, true) {
                    settings.warnings.warn(&subject(), message);
                }
            }
            let converted = match fine_time {
                Some(fine_time) => fine_time.convert(cell, &settings.zone),
                None => convert(cell, kind, &settings.zone),
            };
            *cell = converted.ok_or_else(|| {
                let name = &column.name;
                Error::failed(format!(
                    "a value in the column `{name}` does not fit its type; cast it to text in a query"
                ))
            })?;
        }
        Ok(Data::new(self.schema.clone(), Struct::new(self.schema.clone(), row)))
    }
}

/// Whether the configuration has chosen the type that causes this [`change`].
fn is_requested(change: &str, settings: &Settings) -> bool {
    match change {
        LOST_MICROSECONDS => !settings.keeps_microseconds,
        ROUNDED_TO_DOUBLE => settings.numeric_mapping >= NumericMapping::BestFit,
        _ => false,
    }
}

/// The kind that a column has in the records, after `numeric.mapping`. `first` is its cell in the first row.
fn mapped(column: &Column, first: &Value, settings: &Settings) -> Kind {
    let mapping = settings.numeric_mapping;
    match (&column.kind, first) {
        // `Any` is a column of SQLite without a declared type. The number in `Integer` is its width in bits.
        (Kind::Any, Value::Int64(_)) => Kind::Integer(64),
        (Kind::Any, Value::Float64(_)) => Kind::Double,
        (Kind::Any, Value::Bytes(_)) => Kind::Bytes,
        (Kind::Bits(_), _) if settings.dialect == Dialect::MySql => Kind::Bytes,
        // The mappings are ordered, and each includes those before it. The integer is the smallest that holds all
        // digits.
        (Kind::Decimal(Some((precision @ ..=18, 0))), _) if mapping >= NumericMapping::PrecisionOnly => {
            Kind::Integer(match precision {
                ..=2 => 8,
                3..=4 => 16,
                5..=9 => 32,
                _ => 64,
            })
        }
        (Kind::Decimal(Some((..=18, 1..))), _) if mapping >= NumericMapping::BestFit => Kind::Double,
        (Kind::Decimal(None | Some((_, 1..))), _) if mapping == NumericMapping::EagerDouble => Kind::Double,
        // SQLite stores an unconstrained decimal as a double.
        (Kind::Decimal(None), _) if settings.dialect == Dialect::Sqlite => Kind::Double,
        (kind, _) => kind.clone(),
    }
}

/// The scale of a decimal column with this precision and scale, if it declares them.
fn scale(limits: Option<(i32, i32)>) -> i32 {
    limits.map_or(UNCONSTRAINED_SCALE, |(_, scale)| scale)
}

fn schema(kind: &Kind) -> Schema {
    Schema::of(match kind {
        Kind::Decimal(limits) => return Schema::of_logical(Logical::Decimal(scale(*limits))),
        Kind::Date => return Schema::of_logical(Logical::Date),
        Kind::Time(_) => return Schema::of_logical(Logical::Time),
        Kind::Timestamp { .. } => return Schema::of_logical(Logical::Timestamp),
        Kind::Boolean => Type::Boolean,
        Kind::Integer(8) => Type::Int8,
        Kind::Integer(16) => Type::Int16,
        Kind::Integer(32) => Type::Int32,
        Kind::Integer(_) => Type::Int64,
        Kind::Float => Type::Float32,
        Kind::Double => Type::Float64,
        Kind::Bytes => Type::Bytes,
        _ => Type::String,
    })
}

/// How [`convert`] changes the value of a column with the type `declared`.
/// `kind` is the column's type in the records. Returns `None` if the value stays the same.
fn change(cell: &Value, declared: &Kind, kind: &Kind) -> Option<&'static str> {
    Some(match (kind, cell) {
        (Kind::Date | Kind::Timestamp { .. }, _) if is_zero_date(cell) => "a zero date became null",
        // `fraction` counts the digits after the point, without trailing zeros.
        (Kind::Time(_) | Kind::Timestamp { .. }, Value::String(text)) if digits::fraction(text) > 3 => {
            LOST_MICROSECONDS
        }
        // The `true` reads the cell as UTC, so that only its own time of day counts.
        (Kind::Date, _) if epoch_ms(cell, true, &TimeZone::UTC)? % DAY_MS != 0 => "a date lost its time of day",
        (Kind::Double, Value::String(_) | Value::Int64(_))
            if declared != kind && !digits::fits::<f64>(&cell.to_string()) =>
        {
            ROUNDED_TO_DOUBLE
        }
        (Kind::Decimal(limits), Value::Float64(_)) if digits::scale(&cell.to_string())? > scale(*limits).into() => {
            "a number was rounded to the declared scale"
        }
        (Kind::Boolean, Value::Int64(..0 | 2..)) => "a number other than 1 became true",
        (Kind::Text | Kind::Any, Value::Bytes(_)) => "bytes in a text column became base64",
        _ => return None,
    })
}

/// Converts a cell to a Connect value of this kind, or returns `None` if it does not fit. `zone` applies to timestamps
/// without one. Whatever its column's type, a cell is null, a string, bytes, an int64 or a float64.
fn convert(cell: &Value, kind: &Kind, zone: &TimeZone) -> Option<Value> {
    let text = cell.as_str();
    Some(match (kind, cell) {
        (_, Value::Null) => Value::Null,
        (Kind::Boolean, _) => match text {
            Some("t" | "true" | "TRUE") => true.into(),
            Some("f" | "false" | "FALSE") => false.into(),
            _ => (integer(cell)? != 0).into(),
        },
        (Kind::Integer(8), _) => Value::Int8(integer(cell)?.try_into().ok()?),
        (Kind::Integer(16), _) => Value::Int16(integer(cell)?.try_into().ok()?),
        (Kind::Integer(32), _) => Value::Int32(integer(cell)?.try_into().ok()?),
        (Kind::Integer(_), _) => Value::Int64(integer(cell)?),
        (Kind::Float, _) => Value::Float32(text?.parse().ok()?),
        (Kind::Double, Value::Float64(_)) | (Kind::Bytes, Value::Bytes(_)) => cell.clone(),
        (Kind::Double, Value::Int64(number)) => Value::Float64(*number as f64),
        (Kind::Double, _) => Value::Float64(text?.parse().ok()?),
        (Kind::Decimal(limits), _) => {
            let scale = scale(*limits);
            let digits = match cell {
                // SQLite may store a decimal as a double, which is rounded to the scale here.
                Value::Float64(number) => format!("{number:.*}", usize::try_from(scale).ok()?),
                _ => cell.to_string(),
            };
            digits.parse::<Decimal>().ok()?.with_scale(scale).ok()?.into()
        }
        // Text in PostgreSQL's `\x` form is decoded. Any other value gives the bytes of its text.
        (Kind::Bytes, _) => Value::Bytes(text.and_then(hex).unwrap_or_else(|| cell.to_string().into()).into()),
        // This is MySQL's zero date, which Connect's types cannot represent.
        (Kind::Date | Kind::Timestamp { .. }, _) if is_zero_date(cell) => Value::Null,
        (Kind::Date, _) => {
            // A date is read as UTC, hence the `true`, so that `zone` cannot move it to another day.
            let ms = infinity_ms(cell).or_else(|| epoch_ms(cell, true, zone))?;
            // The clamp turns the infinities into the largest and the smallest date.
            Value::Date(ms.div_euclid(DAY_MS).clamp(i32::MIN.into(), i32::MAX.into()) as i32)
        }
        // An integer is taken as milliseconds since midnight.
        (Kind::Time(_), _) => Value::Time(cell.as_i64().or_else(|| time_ms(text?))?.try_into().ok()?),
        (Kind::Timestamp { has_zone, .. }, _) => {
            Value::Timestamp(infinity_ms(cell).or_else(|| epoch_ms(cell, *has_zone, zone))?)
        }
        // All remaining kinds have a string schema.
        (_, Value::String(_)) => cell.clone(),
        _ => cell.to_string().into(),
    })
}

pub(super) fn is_zero_date(cell: &Value) -> bool {
    cell.as_str().is_some_and(|text| text.starts_with("0000-00-00"))
}

pub(super) fn infinity_ms(cell: &Value) -> Option<i64> {
    INFINITIES.iter().find(|(name, _)| cell.as_str() == Some(name)).map(|(_, ms)| *ms)
}

pub(super) fn integer(cell: &Value) -> Option<i64> {
    cell.as_i64().or_else(|| cell.as_str()?.parse().ok())
}

/// Reads milliseconds, or text with or without an offset. Without one, a column with a zone is in UTC.
pub(super) fn timestamp(cell: &Value, has_zone: bool, zone: &TimeZone) -> Option<Timestamp> {
    let Some(text) = cell.as_str() else { return Timestamp::from_millisecond(cell.as_i64()?).ok() };
    let pieces = jiff::fmt::temporal::Pieces::parse(text).ok()?;
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
    let time = match pieces.to_numeric_offset() {
        Some(offset) => offset.to_timestamp(civil),
        None if has_zone => TimeZone::UTC.to_timestamp(civil),
        None => zone.to_timestamp(civil),
    };
    time.ok()
}

/// Like [`timestamp`], in milliseconds. It also reads 9999-12-31, a common end date that is past `Timestamp::MAX`.
pub(super) fn epoch_ms(cell: &Value, has_zone: bool, zone: &TimeZone) -> Option<i64> {
    timestamp(cell, has_zone, zone).map(milliseconds).or_else(|| {
        let pieces = jiff::fmt::temporal::Pieces::parse(cell.as_str()?).ok()?;
        let civil = pieces.date().to_datetime(pieces.time().unwrap_or_default());
        // Beyond the supported range, the zone keeps its last known offset.
        let implied = if has_zone { Offset::UTC } else { zone.to_offset(Timestamp::MAX) };
        let offset_ms = i64::from(pieces.to_numeric_offset().unwrap_or(implied).seconds()) * 1000;
        Some(civil.duration_since(Offset::UTC.to_datetime(Timestamp::UNIX_EPOCH)).as_millis() as i64 - offset_ms)
    })
}

/// Milliseconds since 1970, rounded down.
pub(super) fn milliseconds(time: Timestamp) -> i64 {
    time.as_nanosecond().div_euclid(1_000_000) as i64
}

/// Reads `HH:MM:SS.fff`. In MySQL it may be negative or longer than a day.
pub(super) fn time_ms(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let mut parts = whole.split(':').map(|part| part.parse::<u16>().ok().map(i64::from));
    let seconds = parts.next()?? * 3600 + parts.next()?? * 60 + parts.next().unwrap_or(Some(0))?;
    // The fraction is padded or truncated to three digits, which are the milliseconds.
    Some(sign * (seconds * 1000 + format!("{fraction:0<3.3}").parse::<i64>().ok()?))
}

/// Reads PostgreSQL's `\x` form.
fn hex(text: &str) -> Option<Vec<u8>> {
    connector_support::hex::unhex(text.strip_prefix("\\x")?)
}
