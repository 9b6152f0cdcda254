//! Chooses the type of a new column, and converts values to the type of their column.

use std::borrow::Cow;
use std::cell::Cell;
use std::ops::RangeInclusive;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use connect_api::{Bytes, Decimal, Error, Logical, Result, Schema, Text, Type, Value, json};
use connector_support::digits;
use connector_support::hex::{hex, unhex};
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};

use super::bits::{self, is_bits, is_varbit};
use super::config::{BinaryFormat, DecimalFormat, Settings, TimeUnit};
use super::literals;
use crate::sql::database::Kind;
use crate::sql::dialect::Dialect;

/// The lengths of these units in nanoseconds.
const MICRO: i128 = 1000;
const MILLI: i128 = 1_000_000;
const DAY: i128 = 86_400_000 * MILLI;
const EPOCH: DateTime = Date::constant(1970, 1, 1).at(0, 0, 0, 0);
/// A larger number in a date column is a timestamp.
const MAX_DAYS: u64 = 10_000_000;
/// The milliseconds of the year 2286. Microseconds are larger, except within months of 1970.
const MAX_USUAL_MS: u64 = 10_000_000_000_000;
/// A little more than the milliseconds of the year 9999.
const MAX_MS: u64 = 260_000_000_000_000;
/// The Gregorian calendar repeats after 400 years.
const CYCLE: i128 = 146_097 * DAY;
/// The years 1 to 9998.
const USUAL_YEARS: RangeInclusive<i128> = -719_160 * DAY..=2_932_000 * DAY;

/// The column type for one of Avro's or Debezium's logical types, and the nanoseconds in a unit of its number.
/// The unit is 0 for a type that is no time. The 6 in a time's kind is its number of digits after the seconds.
fn named_type(schema: &Schema) -> Option<(Kind, i128)> {
    let timestamp = |has_zone| Kind::Timestamp { has_zone, digits: 6 };
    let of_avro = || schema.parameter("logicalType");
    Some(match schema.name.as_deref().and_then(|name| name.strip_prefix("io.debezium.")).or_else(of_avro)? {
        "timestamp-micros" => (timestamp(true), MICRO),
        "timestamp-nanos" => (timestamp(true), 1),
        "time.Date" | "time.IsoDate" => (Kind::Date, DAY),
        "time.Time" | "time.IsoTime" => (Kind::Time(6), MILLI),
        "time.MicroTime" | "time-micros" => (Kind::Time(6), MICRO),
        "time.NanoTime" => (Kind::Time(6), 1),
        "time.Timestamp" | "time.IsoTimestamp" | "local-timestamp-millis" => (timestamp(false), MILLI),
        "time.MicroTimestamp" | "local-timestamp-micros" => (timestamp(false), MICRO),
        "time.NanoTimestamp" | "local-timestamp-nanos" => (timestamp(false), 1),
        "time.ZonedTimestamp" => (timestamp(true), MILLI),
        "time.MicroDuration" => (Kind::Interval, MICRO),
        "data.Bits" => (Kind::Bits(bits::declared_length(schema)), 0),
        "data.Json" => (Kind::Json, 0),
        "data.Uuid" => (Kind::Uuid, 0),
        "data.VariableScaleDecimal" => (Kind::Decimal(None), 0),
        _ => return None,
    })
}

/// The type of a new column. A null without a schema has none.
pub(super) fn column_kind(schema: Option<&Schema>, value: &Value) -> Option<Kind> {
    const TIMESTAMP: Kind = Kind::Timestamp { has_zone: false, digits: 6 };
    if let Some(schema) = schema {
        return Some(match (named_type(schema), schema.logical(), &schema.kind) {
            (Some((kind, _)), ..) => kind,
            // The schema gives only the scale. 65 is MySQL's largest precision.
            (_, Some(Logical::Decimal(scale)), _) => Kind::Decimal(Some((65, scale))),
            (_, Some(Logical::Date), _) => Kind::Date,
            (_, Some(Logical::Time), _) => Kind::Time(6),
            (_, Some(Logical::Timestamp), _) => TIMESTAMP,
            (.., Type::Int8) => Kind::Integer(8),
            (.., Type::Int16) => Kind::Integer(16),
            (.., Type::Int32) => Kind::Integer(32),
            (.., Type::Int64) => Kind::Integer(64),
            (.., Type::Float32) => Kind::Float,
            (.., Type::Float64) => Kind::Double,
            (.., Type::Boolean) => Kind::Boolean,
            (.., Type::String) => Kind::Text,
            (.., Type::Bytes) => Kind::Bytes,
            (.., Type::Array(item)) => match column_kind(Some(item), value)? {
                // An array of nested values becomes one JSON value. Only Debezium's own JSON strings form an array of
                // JSON.
                Kind::Json | Kind::Array(_) if item.name.as_deref() != Some("io.debezium.data.Json") => Kind::Json,
                item => Kind::Array(Box::new(item)),
            },
            (.., Type::Map(..) | Type::Struct(_)) => Kind::Json,
        });
    }
    // Without a schema, later records may have larger values, so numbers get the widest type.
    Some(match value {
        Value::Null => return None,
        Value::Int8(_) | Value::Int16(_) | Value::Int32(_) | Value::Int64(_) => Kind::Integer(64),
        Value::Float32(_) | Value::Float64(_) => Kind::Double,
        Value::Boolean(_) => Kind::Boolean,
        Value::String(_) => Kind::Text,
        Value::Bytes(_) => Kind::Bytes,
        Value::Decimal(_) => Kind::Decimal(None),
        Value::Date(_) => Kind::Date,
        Value::Time(_) => Kind::Time(6),
        Value::Timestamp(_) => TIMESTAMP,
        Value::Map(_) if variable_decimal(value).is_some() => Kind::Decimal(None),
        Value::Array(_) | Value::Map(_) | Value::Struct(_) => Kind::Json,
    })
}

/// Like [`column_kind`], for one database. In PostgreSQL, a `varbit(n)` gets a column without a fixed length, because
/// a fixed one would pad its values. MySQL's BIT is a number, so padding changes nothing there.
pub(super) fn column_kind_in(dialect: Dialect, schema: Option<&Schema>, value: &Value) -> Option<Kind> {
    let is_interval = schema.is_some_and(|schema| schema.name.as_deref() == Some("io.debezium.time.Interval"));
    match column_kind(schema, value)? {
        Kind::Bits(_) if dialect == Dialect::Postgres && is_varbit(schema) => Some(Kind::Bits(None)),
        // No other database has a type for the text of ISO 8601.
        Kind::Text if dialect == Dialect::Postgres && is_interval => Some(Kind::Interval),
        kind => Some(kind),
    }
}

/// Whether it is a time outside of a day, as MySQL's TIME can be.
pub(super) fn is_duration(schema: Option<&Schema>, value: &Value) -> bool {
    let Some(((Kind::Time(_), unit), number)) = schema.and_then(named_type).zip(value.as_i64()) else { return false };
    !(0..=DAY).contains(&(i128::from(number) * unit))
}

/// A date or a time in nanoseconds.
#[derive(Clone, Copy)]
enum Temporal {
    /// Since 1970 UTC.
    Instant(i128),
    /// Since 1970 on a calendar without a zone.
    Civil(i128),
    Date(i128),
    /// Since midnight.
    Time(i128),
}

/// Converts the values of one record.
pub(super) struct Converter<'a> {
    pub settings: &'a Settings,
    /// Whether the record is a change event, whose values without a schema follow Debezium's conventions.
    pub is_event: bool,
    /// Set when a column cannot hold all digits of its value.
    pub has_rounded: Cell<bool>,
}

impl Converter<'_> {
    /// The parameter for a column. Text that is not understood here goes to the database, which may reject it.
    pub(super) fn parameter(&self, schema: Option<&Schema>, value: &Value, kind: &Kind) -> Result<Value> {
        let parameter = self.convert(schema, value, kind)?;
        if self.rounds(value, &parameter, kind) {
            self.has_rounded.set(true);
        }
        Ok(parameter)
    }

    /// Whether the database rounds a parameter, which it does without an error.
    /// `value` is the record's value, and `parameter` what has been made of it for a column of this `kind`.
    fn rounds(&self, value: &Value, parameter: &Value, kind: &Kind) -> bool {
        let is_sqlite = self.settings.dialect == Dialect::Sqlite;
        let text = || parameter.as_str().map_or_else(|| Cow::Owned(parameter.to_string()), Cow::Borrowed);
        match (kind, value) {
            (_, Value::Null) | (Kind::Float | Kind::Double, Value::Float32(_)) | (Kind::Double, Value::Float64(_)) => {
                false
            }
            // `fits` says whether the digits survive the float. `scale` and `fraction` count the digits after the
            // point.
            (Kind::Float, _) => !digits::fits::<f32>(&text()),
            (Kind::Double, _) => !digits::fits::<f64>(&text()),
            (Kind::Integer(_), _) if parameter.as_i64().is_some() => false,
            // SQLite stores a number as a 64-bit integer or a double, and a time as text.
            (Kind::Decimal(_) | Kind::Integer(_), _) if is_sqlite => {
                text().parse::<i64>().is_err() && !digits::fits::<f64>(&text())
            }
            _ if is_sqlite => false,
            (Kind::Decimal(Some((_, scale))), _) => digits::scale(&text()) > Some((*scale).into()),
            (Kind::Integer(_), _) => digits::scale(&text()) > Some(0),
            (Kind::Time(kept) | Kind::Timestamp { digits: kept, .. }, _) => {
                digits::fraction(&text()) > usize::from(*kept)
            }
            // A date column drops a time of day other than midnight.
            (Kind::Date, Value::String(text)) => text.split_once(['T', ' ']).is_some_and(|(_, time)| {
                time.contains(':') && (!time.starts_with("00:00:00") || digits::fraction(time) > 0)
            }),
            _ => false,
        }
    }

    /// Converts a value to the statement parameter for a column of this kind: null, text, bytes, an int64 or a float64.
    /// `schema` is `None` for a value from a format without schemas, such as plain JSON.
    fn convert(&self, schema: Option<&Schema>, value: &Value, kind: &Kind) -> Result<Value> {
        let is_postgres = self.settings.dialect == Dialect::Postgres;
        // PostgreSQL has its own text for infinite values and for years outside 1 to 9999, so those come before other
        // times. `infinity` recognizes the special numbers and texts by which Debezium and JDBC represent the former.
        if is_postgres && let Some(text) = literals::infinity(value, kind, self.is_event) {
            return Ok(text.into());
        }
        if is_postgres
            && matches!(kind, Kind::Date | Kind::Timestamp { .. })
            && let Some(text) = value.as_str().and_then(literals::distant_date)
        {
            return Ok(text.into());
        }
        if let Some(temporal) = self.temporal(schema, value, kind)? {
            let formatted = self.format(temporal, value, kind);
            return formatted.ok_or_else(|| Error::data("the time is outside the years that are supported"));
        }

        Ok(match (kind, value) {
            (_, Value::Null) => Value::Null,
            // Text that is JSON already is passed on. Any other value is encoded as JSON.
            (Kind::Json, Value::String(_)) if matches!(schema.and_then(named_type), Some((Kind::Json, _))) => {
                value.clone()
            }
            (Kind::Json, Value::String(text)) if json::parse(&text.clone().into_bytes()).is_ok() => value.clone(),
            (Kind::Json, _) => to_json(schema, value)?,
            (Kind::Array(item), Value::Array(items)) => self.array(schema, items, item)?.into(),
            (Kind::Bytes, Value::String(text)) => Value::Bytes(self.binary(schema, text)?),
            // Without a schema, text for a numeric column may be a decimal in base64. Any other text is passed on.
            (Kind::Decimal(_) | Kind::Integer(_) | Kind::Float | Kind::Double, Value::String(text))
                if schema.is_none() =>
            {
                self.base64_decimal(text, kind)?.map_or_else(|| value.clone(), |decimal| decimal.to_string().into())
            }
            // Debezium writes a decimal without a fixed scale as a struct of its scale and its unscaled value.
            (
                Kind::Decimal(_) | Kind::Integer(_) | Kind::Float | Kind::Double | Kind::Text,
                Value::Struct(_) | Value::Map(_),
            ) if let Some(decimal) = variable_decimal(value) => decimal.to_string().into(),
            // PostgreSQL takes a bit string as binary digits, with leading zeros up to the column's length.
            (Kind::Bits(length), _) if let Some(bytes) = self.debezium_bits(schema, value) => match is_postgres {
                true => {
                    let digits = bits::digits(&bytes, *length);
                    // A `varbit` value has its own length, so padding it to the column's length changes it.
                    if is_varbit(schema) && bits::is_padded(&digits) {
                        self.has_rounded.set(true);
                    }
                    digits.into()
                }
                false => bits::for_mysql(&bytes),
            },
            // A bit string from Debezium becomes binary digits in a text column, and its number in a numeric column.
            (Kind::Text, Value::Bytes(bytes)) if is_bits(schema) => {
                // The declared length of a `varbit(n)` is only its maximum, so it gets no padding.
                let length = schema.filter(|_| !is_varbit(schema)).and_then(bits::declared_length);
                bits::digits(bytes, length).into()
            }
            (Kind::Integer(_) | Kind::Decimal(_) | Kind::Float | Kind::Double, Value::Bytes(bytes))
                if is_bits(schema) =>
            {
                bits::number(bytes).ok_or_else(|| Error::data("the bit string is too long for a number; use text"))?
            }
            // `Geometry` is one of PostgreSQL's own geometric types, and `PostGis` a type of that extension.
            (Kind::Geometry, _) if let Some(text) = literals::geometry(value) => text.into(),
            // MySQL's spatial columns take the SRID and then the WKB.
            (Kind::Bytes, Value::Struct(_) | Value::Map(_)) if let Some((srid, wkb)) = spatial(value) => {
                Value::Bytes([&srid.to_le_bytes()[..], &wkb[..]].concat().into())
            }
            (Kind::PostGis, _) if let Some((srid, wkb)) = spatial(value) => match srid {
                // The SRID identifies the coordinate system, and 0 means none. WKB is the well-known binary form of a
                // geometry.
                0 => hex(&wkb).into(),
                _ => format!("SRID={srid};{}", hex(&wkb)).into(),
            },
            // An hstore is PostgreSQL's type for a map of strings.
            (Kind::Hstore, _) if let Some(text) = hstore(value) => text.into(),
            (Kind::Interval, _) if let Some(number) = value.as_i64() => {
                // Debezium writes a duration in microseconds, with or without its schema.
                let is_micros = self.is_event || schema.and_then(named_type).is_some();
                let unit = if is_micros { MICRO } else { self.unit(number, kind)? };
                // Before version 15, PostgreSQL reads only 32 bits of microseconds.
                // So the interval is passed as hours, minutes and seconds.
                self.clock(i128::from(number) * unit)
            }
            (Kind::Integer(_), Value::Float32(_) | Value::Float64(_) | Value::Decimal(_)) => {
                // `with_scale` fails if digits would be lost, so a fraction is rejected and not rounded.
                let whole = value.to_string().parse::<Decimal>().and_then(|number| number.with_scale(0));
                whole.map_err(|_| Error::data("the number is not an integer"))?.to_string().into()
            }
            (Kind::Text | Kind::Array(_), Value::Bytes(bytes)) => {
                std::str::from_utf8(bytes).map_err(|_| Error::data("the bytes for a text column are not UTF-8"))?.into()
            }
            (Kind::Text, Value::Boolean(_)) => value.to_string().into(),
            (_, Value::Decimal(decimal)) => decimal.to_string().into(),
            (_, Value::Boolean(flag)) => Value::Int64((*flag).into()),
            // Going through text keeps the decimal digits, whereas a cast would turn 0.1 into 0.10000000149.
            (_, Value::Float32(number)) => self.float(number.to_string().parse().unwrap_or(f64::NAN))?,
            (_, Value::Float64(number)) => self.float(*number)?,
            (_, Value::Array(_) | Value::Map(_) | Value::Struct(_)) => to_json(schema, value)?,
            // An integer of any width becomes an int64. Text and bytes are passed on.
            _ => value.as_i64().map_or_else(|| value.clone(), Value::Int64),
        })
    }

    /// The bytes of a string for a binary column. JSON without a schema has bytes as base64.
    fn binary(&self, schema: Option<&Schema>, text: &Text) -> Result<Bytes> {
        let (bytes, name) = match self.settings.binary_format {
            // With a schema, the string is real text, and is stored as UTF-8.
            BinaryFormat::Unknown if schema.is_some() => return Ok(text.clone().into_bytes()),
            BinaryFormat::Unknown if self.may_be_hex(text) => {
                return Err(Error::data(
                    "the text for a binary column may be hex or base64; set string.binary.format to `hex` or `base64`",
                ));
            }
            BinaryFormat::Unknown | BinaryFormat::Base64 => (base64(text), "base64"),
            BinaryFormat::Base64Url => {
                (BASE64_URL_SAFE.decode(text.as_bytes()).ok().map(Into::into), "URL-safe base64")
            }
            BinaryFormat::Hex => (unhex(text).map(Into::into), "hex"),
        };
        bytes.ok_or_else(|| {
            Error::data(format!("the text for a binary column is not {name}; check string.binary.format"))
        })
    }

    /// Whether the text has only hexadecimal digits, with all letters in one case. In a change event only lower case
    /// counts, because Debezium writes that.
    fn may_be_hex(&self, text: &str) -> bool {
        let has_only =
            |letters: RangeInclusive<u8>| text.bytes().all(|digit| digit.is_ascii_digit() || letters.contains(&digit));
        !text.is_empty() && (has_only(b'a'..=b'f') || !self.is_event && has_only(b'A'..=b'F'))
    }

    /// A decimal that JSON without a schema has as base64, or `None` for other text. The JSON has lost its scale.
    fn base64_decimal(&self, text: &str, kind: &Kind) -> Result<Option<Decimal>> {
        let format = self.settings.decimal_format;
        // `Infinity` happens to be valid base64.
        if format == DecimalFormat::Number || text.is_empty() || text == "Infinity" {
            return Ok(None);
        }
        let Some(unscaled) = base64(text) else { return Ok(None) };
        // Some text, such as `1234`, is both a number and base64. Plain JSON means the number.
        let is_plain = || !self.is_event && (!matches!(kind, Kind::Decimal(_)) || text.parse::<Decimal>().is_ok());
        match (format, kind) {
            (DecimalFormat::Base64, Kind::Decimal(Some((_, scale)))) => Decimal::from_bytes(unscaled, *scale).map(Some),
            (DecimalFormat::Unknown, _) if is_plain() => Ok(None),
            _ => Err(Error::data(
                "the text may be a decimal in base64, whose scale is unknown; enable schemas, or set \
                 string.decimal.format to `number` if the source writes digits, or to `base64` if the column is a \
                 decimal with the source's scale",
            )),
        }
    }

    /// The bytes of Debezium's `Bits`, which start with the lowest.
    fn debezium_bits(&self, schema: Option<&Schema>, value: &Value) -> Option<Bytes> {
        match (schema, value) {
            (_, Value::Bytes(bytes)) if is_bits(schema) => Some(bytes.clone()),
            (None, Value::String(text)) if self.is_event => base64(text),
            _ => None,
        }
    }

    /// The parameter for a float, which may be a value that the database cannot store.
    fn float(&self, number: f64) -> Result<Value> {
        match self.settings.dialect {
            Dialect::MySql if !number.is_finite() => Err(Error::data("MySQL cannot store NaN or infinity")),
            // SQLite would store NULL.
            Dialect::Sqlite if number.is_nan() => Ok("NaN".into()),
            _ => Ok(number.into()),
        }
    }

    /// Reads a value as a date or a time, by its logical type or else by the column's `kind`. Returns `None` if it is
    /// none, or is to be stored as it is.
    fn temporal(&self, schema: Option<&Schema>, value: &Value, kind: &Kind) -> Result<Option<Temporal>> {
        let number = match value {
            Value::Date(days) => return Ok(Some(Temporal::Date(i128::from(*days) * DAY))),
            Value::Time(ms) => return Ok(Some(Temporal::Time(i128::from(*ms) * MILLI))),
            Value::Timestamp(ms) => return Ok(Some(Temporal::Instant(i128::from(*ms) * MILLI))),
            Value::String(text) if matches!(kind, Kind::Timestamp { .. }) => return Ok(self.parse(schema, text)),
            _ if let Some(number) = value.as_i64() => number,
            _ => return Ok(None),
        };

        let scaled = |unit: i128| i128::from(number) * unit;
        // Debezium writes a date as an int32 of days, so in a change event any such number counts as days.
        let is_days = number.unsigned_abs() < MAX_DAYS || self.is_event && i32::try_from(number).is_ok();
        Ok(Some(match (schema.and_then(named_type), kind) {
            // A numeric column gets the number unchanged.
            (_, Kind::Integer(_) | Kind::Decimal(_)) => return Ok(None),
            (Some((Kind::Date, unit)), _) => Temporal::Date(scaled(unit)),
            (Some((Kind::Time(_), unit)), _) => Temporal::Time(scaled(unit)),
            (Some((Kind::Timestamp { has_zone: true, .. }, unit)), _) => Temporal::Instant(scaled(unit)),
            (Some((Kind::Timestamp { .. }, unit)), _) => Temporal::Civil(scaled(unit)),
            (_, Kind::Date) if is_days => Temporal::Date(scaled(DAY)),
            (_, Kind::Time(_)) => Temporal::Time(scaled(self.unit(number, kind)?)),
            (_, Kind::Date | Kind::Timestamp { .. }) => {
                let nanos = scaled(self.unit(number, kind)?);
                // Debezium writes a timestamp as a number only if it has no zone.
                if self.is_event { Temporal::Civil(nanos) } else { Temporal::Instant(nanos) }
            }
            _ => return Ok(None),
        }))
    }

    /// The nanoseconds in a unit of a number without a logical type. A guess uses its size and the column's precision.
    fn unit(&self, number: i64, kind: &Kind) -> Result<i128> {
        let size = number.unsigned_abs();
        // Debezium writes microseconds for a column with more than three digits after the seconds.
        let is_fine = self.is_event && matches!(kind, Kind::Time(4..) | Kind::Timestamp { digits: 4.., .. });
        Ok(match (self.settings.time_unit, kind) {
            // `integer.time.unit` names the unit.
            (TimeUnit::Nanos(unit), _) => unit,
            // Zero is the same in every unit.
            (TimeUnit::Unknown, _) if number != 0 => {
                return Err(Error::data(
                    "the number has no unit of time; use Avro or JSON with schemas, or set integer.time.unit to \
                     `seconds`, `milliseconds`, `microseconds`, `nanoseconds` or `guess`",
                ));
            }
            // The remaining arms guess. A time of day cannot have more milliseconds than a day has.
            (_, Kind::Interval) => MICRO,
            (_, Kind::Time(_)) if size > 86_400_000 || is_fine => MICRO,
            _ if size < MAX_USUAL_MS || size < MAX_MS && !is_fine => MILLI,
            _ if size < MAX_MS * 1000 => MICRO,
            _ => 1,
        })
    }

    /// Reads ISO 8601 with or without an offset.
    fn parse(&self, schema: Option<&Schema>, text: &str) -> Option<Temporal> {
        // This type of Debezium writes `Z` after times that have no zone.
        let is_civil = schema.is_some_and(|schema| schema.name.as_deref() == Some("io.debezium.time.IsoTimestamp"));
        match text.parse::<Timestamp>() {
            Ok(time) if is_civil => Some(Temporal::Civil(time.as_nanosecond())),
            Ok(time) => Some(Temporal::Instant(time.as_nanosecond())),
            Err(_) => Some(Temporal::Civil(text.parse::<DateTime>().ok()?.duration_since(EPOCH).as_nanos())),
        }
    }

    /// The parameter for a date or a time, or `None` if its year is out of range. Sessions run in UTC, so text for a
    /// column with a zone needs no offset.
    fn format(&self, temporal: Temporal, value: &Value, kind: &Kind) -> Option<Value> {
        let calendar = |nanos: i128| {
            let seconds = nanos.div_euclid(1000 * MILLI).try_into().ok()?;
            EPOCH.checked_add(SignedDuration::new(seconds, nanos.rem_euclid(1000 * MILLI) as i32)).ok()
        };
        let zone = &self.settings.zone;
        let has_zone = matches!(kind, Kind::Timestamp { has_zone: true, .. });

        // A distant date is converted as the same day of a nearer cycle, which the calendar library supports.
        let (Temporal::Instant(nanos) | Temporal::Civil(nanos) | Temporal::Date(nanos) | Temporal::Time(nanos)) =
            temporal;
        let is_distant = self.settings.dialect == Dialect::Postgres && !USUAL_YEARS.contains(&nanos);
        // Two cycles remain, so that the nearer day is 800 to 1200 years from 1970 and on the same side of it.
        let cycles = if is_distant { nanos / CYCLE - 2 * nanos.signum() } else { 0 };
        let near = nanos - cycles * CYCLE;

        let time = match (temporal, kind) {
            // Confluent's sink stores milliseconds in SQLite's NUMERIC columns.
            (_, Kind::Integer(_) | Kind::Decimal(_)) => {
                return value.as_i64().or((nanos / MILLI).try_into().ok()).map(Value::Int64);
            }
            (Temporal::Time(nanos), _) => return Some(self.clock(nanos)),
            // A column without a zone holds local time in `db.timezone`.
            (Temporal::Instant(_), _) if !has_zone && *zone != TimeZone::UTC => {
                zone.to_datetime(Timestamp::from_nanosecond(near).ok()?)
            }
            // A value without a zone is local time in `db.timezone`, and this column needs it in UTC.
            (Temporal::Civil(_) | Temporal::Date(_), _) if has_zone && *zone != TimeZone::UTC => {
                TimeZone::UTC.to_datetime(zone.to_timestamp(calendar(near)?).ok()?)
            }
            _ => calendar(near)?,
        };

        let pattern = match (kind, temporal) {
            (Kind::Time(_), _) => "%H:%M:%S%.f",
            (Kind::Timestamp { .. }, _) => "%Y-%m-%d %H:%M:%S%.f",
            (Kind::Date, _) | (_, Temporal::Date(_)) => "%Y-%m-%d",
            _ => "%Y-%m-%d %H:%M:%S%.f",
        };
        let is_clock = matches!(kind, Kind::Time(_));
        // A date column loses the time of day, and a time column the date.
        if *kind == Kind::Date && time.time() != EPOCH.time() || is_clock && time.date() != EPOCH.date() {
            self.has_rounded.set(true);
        }

        let text = time.strftime(pattern).to_string();
        // The four digits of the nearer year are replaced by the real year.
        Some(match is_distant && !is_clock {
            true => literals::with_year(i128::from(time.year()) + 400 * cycles, text.get(4..)?).into(),
            false => text.into(),
        })
    }

    /// A time or a duration as `HH:MM:SS.ffffff`. Digits below a microsecond are lost, which counts as rounding.
    fn clock(&self, nanos: i128) -> Value {
        if nanos % MICRO != 0 {
            self.has_rounded.set(true);
        }
        clock_text(nanos).into()
    }

    /// An array in PostgreSQL's syntax.
    fn array(&self, schema: Option<&Schema>, items: &[Value], kind: &Kind) -> Result<String> {
        let schema = schema.and_then(|schema| if let Type::Array(item) = &schema.kind { Some(item) } else { None });
        let element = |item: &Value| {
            // A nested array is a further dimension, unless the items are JSON.
            if let (Value::Array(inner), false) = (item, *kind == Kind::Json) {
                return self.array(schema, inner, kind);
            }
            Ok(match self.parameter(schema, item, kind)? {
                Value::Null => "NULL".to_owned(),
                Value::Bytes(bytes) => {
                    format!(r#""\\x{}""#, hex(&bytes))
                }
                other => quoted(&other),
            })
        };
        Ok(format!("{{{}}}", items.iter().map(element).collect::<Result<Vec<_>>>()?.join(",")))
    }
}

/// An element of an array or an hstore.
fn quoted(value: &Value) -> String {
    format!("\"{}\"", value.to_string().replace('\\', r"\\").replace('"', "\\\""))
}

/// A map, or a JSON object as text, in the syntax of an hstore.
fn hstore(value: &Value) -> Option<String> {
    let parsed = value.as_str().and_then(|text| json::parse(&Bytes::copy_from_slice(text.as_bytes())).ok());
    let Value::Map(entries) = parsed.as_ref().unwrap_or(value) else { return None };
    let pair = |(key, value): &(Value, Value)| {
        format!("{}=>{}", quoted(key), if value.is_null() { "NULL".to_owned() } else { quoted(value) })
    };
    Some(entries.iter().map(pair).collect::<Vec<_>>().join(","))
}

/// `HH:MM:SS.ffffff`, which in MySQL may be negative or longer than a day.
fn clock_text(nanos: i128) -> String {
    let sign = if nanos < 0 { "-" } else { "" };
    let micros = nanos.abs() / MICRO;
    let seconds = micros / 1_000_000;
    let fraction = format!(".{:06}", micros % 1_000_000);
    let fraction = fraction.trim_end_matches('0').trim_end_matches('.');
    format!("{sign}{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

fn to_json(schema: Option<&Schema>, value: &Value) -> Result<Value> {
    let mut text = Vec::new();
    let options = json::Options { numeric_decimals: true, replace_null_with_default: false };
    json::write_payload(&mut text, schema, value, options)?;
    String::from_utf8(text).map(Into::into).map_err(Error::data)
}

fn base64(text: &str) -> Option<Bytes> {
    BASE64_STANDARD.decode(text).ok().map(Into::into)
}

/// The SRID and the well-known binary of Debezium's `Point` or `Geometry`, with or without its schema.
fn spatial(value: &Value) -> Option<(u32, Bytes)> {
    let wkb = match value.get("wkb")? {
        Value::Bytes(bytes) => bytes.clone(),
        other => base64(other.as_str()?)?,
    };
    Some((value.get("srid").and_then(Value::as_i64).unwrap_or(0) as u32, wkb))
}

/// Debezium's `VariableScaleDecimal`, with or without its schema.
fn variable_decimal(value: &Value) -> Option<Decimal> {
    let unscaled = match (value, value.get("value")?) {
        (Value::Struct(fields), Value::Bytes(bytes)) if fields.values.len() == 2 => bytes.clone(),
        (Value::Map(entries), Value::String(text)) if entries.len() == 2 => base64(text)?,
        _ => return None,
    };
    Decimal::from_bytes(unscaled, value.get("scale")?.as_i64()?.try_into().ok()?).ok()
}
