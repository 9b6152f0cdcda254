//! Gives times with microseconds the types that change capture gives them, because Connect's own have milliseconds.

use connect_api::{Schema, Type, Value};
use jiff::SignedDuration;
use jiff::civil::{DateTime, date};
use jiff::tz::TimeZone;

use super::config::Settings;
use super::decode::{epoch_ms, infinity_ms, is_zero_date, time_ms};
use crate::sql::database::Kind;
use crate::sql::dialect::Dialect;

const EPOCH: DateTime = date(1970, 1, 1).at(0, 0, 0, 0);

#[derive(Clone, Copy)]
pub(super) enum FineTime {
    /// Microseconds since midnight.
    Time,
    /// Microseconds since 1970 on a calendar without a zone.
    Civil,
    /// ISO 8601 in UTC. Without `has_zone`, the column is in `db.timezone`.
    Instant { has_zone: bool },
}

impl FineTime {
    /// `None` if a column of this kind keeps Connect's type. SQLite's types say nothing about the digits.
    pub(super) fn of(kind: &Kind, settings: &Settings) -> Option<FineTime> {
        match *kind {
            _ if !settings.keeps_microseconds || settings.dialect == Dialect::Sqlite => None,
            Kind::Time(4..) => Some(FineTime::Time),
            Kind::Timestamp { has_zone: false, digits: 4.. } if settings.zone == TimeZone::UTC => Some(FineTime::Civil),
            Kind::Timestamp { has_zone, digits: 4.. } => Some(FineTime::Instant { has_zone }),
            _ => None,
        }
    }

    pub(super) fn schema(self) -> Schema {
        match self {
            FineTime::Time => Schema::of(Type::Int64).named("io.debezium.time.MicroTime"),
            FineTime::Civil => Schema::of(Type::Int64).named("io.debezium.time.MicroTimestamp"),
            FineTime::Instant { .. } => Schema::of(Type::String).named("io.debezium.time.ZonedTimestamp"),
        }
    }

    /// Returns `None` if the cell is no valid time.
    pub(super) fn convert(self, cell: &Value, zone: &TimeZone) -> Option<Value> {
        if cell.is_null() || is_zero_date(cell) {
            return Some(Value::Null);
        }
        let text = cell.as_str()?;
        let since_epoch = |has_zone| Some(epoch_ms(cell, has_zone, zone)? * 1000 + beyond_milliseconds(text)?);
        Some(match (self, infinity_ms(cell)) {
            (FineTime::Time, _) => {
                let sign = if text.starts_with('-') { -1 } else { 1 };
                Value::Int64(time_ms(text)? * 1000 + sign * beyond_milliseconds(text)?)
            }
            // Debezium uses the same numbers for the infinities in every unit.
            (FineTime::Civil, Some(number)) => Value::Int64(number),
            (FineTime::Civil, None) => Value::Int64(since_epoch(false)?),
            (FineTime::Instant { .. }, Some(_)) => cell.clone(),
            (FineTime::Instant { has_zone }, None) => {
                let utc = EPOCH.checked_add(SignedDuration::from_micros(since_epoch(has_zone)?)).ok()?;
                format!("{utc:.6}Z").into()
            }
        })
    }
}

/// The fourth to sixth digit after the point, as a number.
fn beyond_milliseconds(text: &str) -> Option<i64> {
    let rest = text.split_once('.').map_or("", |(_, rest)| rest);
    let fraction = rest.split(|letter: char| !letter.is_ascii_digit()).next()?;
    format!("{fraction:0<6.6}")[3..].parse().ok()
}
