//! Dates, times, timestamps and intervals, from the text of `DateStyle=ISO` and `IntervalStyle=iso_8601`.
//!
//! PostgreSQL's years range from 4713 BC to 5874897, beyond those of calendar libraries.

use connect_api::{Logical, Schema, Type, Value};
use connector_support::digits;

use super::{Codec, Modes, semantic};
use crate::debezium::time::{DAY_US, Date, SECOND_US, Unit, iso_time};

/// A twelfth of 365.25 days.
const MONTH_US: i64 = DAY_US * 1461 / 48;
/// The milliseconds by which the JDBC driver represents `infinity` and `-infinity`.
const INFINITY_MS: [i64; 2] = [9_223_372_036_825_200_000, -9_223_372_036_832_400_000];
/// Debezium's days for `infinity` and `-infinity`.
const INFINITY_DAYS: [i32; 2] = [2_146_033_979, -2_147_472_691];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::postgres) enum Temporal {
    Date(Unit),
    Time(Unit),
    Timestamp(Unit),
    /// In UTC.
    ZonedTime,
    /// With its own offset.
    OffsetTime,
    /// With this number of digits after the point.
    ZonedTimestamp(usize),
    IntervalMicros,
    IntervalText,
}

/// The codec and schema of a temporal type, or `None` for any other. `modifier` is the number of digits after the
/// point, or -1 for the default of 6.
pub(super) fn map(name: &str, modifier: i32, modes: &Modes) -> Option<(Codec, Schema)> {
    let precision = usize::try_from(modifier).unwrap_or(6).min(6);
    // `time.precision.mode` chooses the unit: a number of some precision, Connect's logical types (`Connect`), or ISO
    // 8601 text (`Iso`).
    let unit = Unit::of(&modes.time, name == "time", precision);
    let temporal = match name {
        "date" => Temporal::Date(unit),
        "time" => Temporal::Time(unit),
        "timestamp" => Temporal::Timestamp(unit),
        "timetz" if modes.keeps_time_offset => Temporal::OffsetTime,
        "timetz" => Temporal::ZonedTime,
        "timestamptz" => Temporal::ZonedTimestamp(precision),
        "interval" if modes.is_interval_text => Temporal::IntervalText,
        "interval" => Temporal::IntervalMicros,
        _ => return None,
    };
    Some((Codec::Temporal(temporal), temporal.schema()))
}

impl Temporal {
    fn schema(self) -> Schema {
        let (kind, name) = match self {
            Temporal::Date(unit) => return unit.schema(Logical::Date),
            Temporal::Time(unit) => return unit.schema(Logical::Time),
            Temporal::Timestamp(unit) => return unit.schema(Logical::Timestamp),
            Temporal::ZonedTime | Temporal::OffsetTime => (Type::String, "time.ZonedTime"),
            Temporal::ZonedTimestamp(_) => (Type::String, "time.ZonedTimestamp"),
            Temporal::IntervalMicros => (Type::Int64, "time.MicroDuration"),
            Temporal::IntervalText => (Type::String, "time.Interval"),
        };
        semantic(kind, name)
    }

    /// PostgreSQL's text for the type's zero: the start of 1970, midnight, or an empty interval.
    pub(super) fn zero(self) -> &'static str {
        match self {
            Temporal::Date(_) => "1970-01-01",
            Temporal::Time(_) | Temporal::ZonedTime | Temporal::OffsetTime => "00:00:00",
            Temporal::Timestamp(_) | Temporal::ZonedTimestamp(_) => "1970-01-01 00:00:00",
            Temporal::IntervalMicros | Temporal::IntervalText => "PT0S",
        }
    }

    /// Converts PostgreSQL's text to a value of this type's schema. A `Unit` selects the form: a number, one of
    /// Connect's logical types, or ISO 8601 text. Returns `None` if the text is malformed, or the schema cannot hold
    /// the value.
    pub(super) fn decode(self, text: &str) -> Option<Value> {
        if text.ends_with("infinity") {
            return self.infinity(text);
        }
        Some(match self {
            Temporal::Date(unit) => unit.date(&date(text)?.0)?,
            Temporal::Time(unit) => unit.time(time(text)?.0)?,
            // The last argument applies only to ISO text: the digits after the point, or 0 for as many as needed.
            Temporal::Timestamp(unit) => timestamp(text, unit, 0)?,
            // The session's time zone is UTC, so the text needs no conversion.
            Temporal::ZonedTimestamp(digits) => timestamp(text, Unit::Iso, digits)?,
            Temporal::ZonedTime => match time(text)? {
                // The time is converted to UTC, and wraps around midnight. Only `24:00:00+00` stays as it is.
                // `iso_time` appends `HH:MM:SS`, the necessary fraction and `Z` to the given string.
                (DAY_US, 0) => iso_time(String::new(), DAY_US, 0),
                (us, offset) => iso_time(String::new(), (us - offset).rem_euclid(DAY_US), 0),
            },
            Temporal::OffsetTime => offset_time(text)?,
            Temporal::IntervalMicros => {
                let [years, months, days, hours, minutes, seconds] = interval(text)?;
                // A month counts as `MONTH_US` and a day as 24 hours. The sum is in `i128`, so that an interval beyond
                // the range of `i64` gives `None` instead of an overflow.
                let whole =
                    [(years * 12.0 + months, MONTH_US), (days, DAY_US), (hours * 60.0 + minutes, 60 * SECOND_US)];
                let us: i128 = whole.into_iter().map(|(count, unit)| count as i128 * i128::from(unit)).sum();
                Value::Int64((us + (seconds * 1e6).round() as i128).try_into().ok()?)
            }
            Temporal::IntervalText => {
                let [years, months, days, hours, minutes, seconds] = interval(text)?;
                format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S").into()
            }
        })
    }

    /// What the conversion drops of this value, and the remedy.
    pub(super) fn loss(self, text: &str) -> Option<&'static str> {
        match self {
            Temporal::Time(Unit::Connect) | Temporal::Timestamp(Unit::Connect) if digits::fraction(text) > 3 => {
                Some("its microseconds; set `time.precision.mode=adaptive`")
            }
            Temporal::Time(Unit::Iso) if text.starts_with("24") => {
                Some("the hour 24; set `time.precision.mode=adaptive`")
            }
            Temporal::ZonedTime if !text.ends_with("+00") => {
                Some("its offset, and is in UTC; store the zone separately")
            }
            // An interval that starts with `PT` has only hours, minutes and seconds.
            Temporal::IntervalMicros if !text.starts_with("PT") => {
                Some("its months and days, which became microseconds; set `interval.handling.mode=string`")
            }
            _ => None,
        }
    }

    /// Debezium's value for `infinity` or `-infinity`.
    fn infinity(self, text: &str) -> Option<Value> {
        // The index into each pair: 0 for the positive value, and 1 for the negative one.
        let side = usize::from(text.starts_with('-'));
        Some(match self {
            Temporal::ZonedTimestamp(_) | Temporal::IntervalText => text.into(),
            Temporal::Date(Unit::Iso) => ["+5877611-06-21Z", "-5877611-06-22Z"][side].into(),
            Temporal::Timestamp(Unit::Iso) => ["+292278994-08-16T23:00:00Z", "-292275055-05-16T23:00:00Z"][side].into(),
            Temporal::Date(Unit::Connect) => Value::Date(INFINITY_DAYS[side]),
            Temporal::Date(_) => Value::Int32(INFINITY_DAYS[side]),
            Temporal::Timestamp(Unit::Connect) => Value::Timestamp(INFINITY_MS[side]),
            Temporal::Timestamp(Unit::Millis) => Value::Int64(INFINITY_MS[side]),
            Temporal::Timestamp(_) | Temporal::IntervalMicros => Value::Int64([i64::MAX, i64::MIN][side]),
            _ => return None,
        })
    }
}

/// Parses the date at the start of `text`. Also returns what follows it, without a final ` BC`.
fn date(text: &str) -> Option<(Date, &str)> {
    let before_christ = text.strip_suffix(" BC");
    let (year, rest) = number(before_christ.unwrap_or(text))?;
    let (month, rest) = number(rest.strip_prefix('-')?)?;
    let (day, rest) = number(rest.strip_prefix('-')?)?;
    // `Date` counts 1 BC as the year 0.
    Some((Date { year: if before_christ.is_some() { 1 - year } else { year }, month, day }, rest))
}

/// Converts a date with a time. It ignores the offset, which is 0 in the session's time zone.
fn timestamp(text: &str, unit: Unit, digits: usize) -> Option<Value> {
    let (date, rest) = date(text)?;
    let us = time(rest.strip_prefix(' ')?)?.0;
    unit.timestamp(&date, us, digits)
}

/// A `timetz` in ISO 8601. PostgreSQL's text differs only in an offset of whole hours, which lacks the minutes.
fn offset_time(text: &str) -> Option<Value> {
    time(text)?;
    let (local, offset) = text.split_at(text.find(['+', '-']).unwrap_or(text.len()));
    Some(match offset {
        "" | "+00" => format!("{local}Z").into(),
        _ if offset.contains(':') => text.into(),
        _ => format!("{text}:00").into(),
    })
}

/// The number of up to seven digits at the start of `text`, and the rest.
fn number(text: &str) -> Option<(i64, &str)> {
    let (digits, rest) = text.split_at(text.bytes().take(7).take_while(u8::is_ascii_digit).count());
    (!digits.is_empty()).then(|| (digits.bytes().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0')), rest))
}

/// `HH[:MM[:SS]]` as microseconds, and the rest.
fn clock(mut text: &str) -> Option<(i64, &str)> {
    let mut seconds = 0;
    for weight in [3600, 60, 1] {
        let (part, rest) = number(text).filter(|(part, _)| *part < 100)?;
        seconds += part * weight;
        text = rest.strip_prefix(':').unwrap_or(rest);
        // No colon follows, so this was the last part.
        if text.len() == rest.len() {
            break;
        }
    }
    Some((seconds * SECOND_US, text))
}

/// The time of day and the offset from UTC, in microseconds.
fn time(text: &str) -> Option<(i64, i64)> {
    let (mut us, mut rest) = clock(text)?;
    if let Some(fraction) = rest.strip_prefix('.') {
        let (digits, after) = number(fraction)?;
        // The fraction is scaled from its number of digits to microseconds.
        us += digits * 10_i64.pow(6_u32.checked_sub((fraction.len() - after.len()) as u32)?);
        rest = after;
    }
    match rest.split_at_checked(1) {
        Some(("-", offset)) => Some((us, -clock(offset)?.0)),
        Some((_, offset)) => Some((us, clock(offset)?.0)),
        None => Some((us, 0)),
    }
}

/// Years, months, days, hours, minutes and seconds.
fn interval(text: &str) -> Option<[f64; 6]> {
    let mut parts = [0.0; 6];
    // `M` stands for months before the `T`, and for minutes after it.
    let mut in_time = false;
    for item in text.strip_prefix('P')?.split_inclusive(|letter: char| letter.is_ascii_uppercase()) {
        let (amount, unit) = item.split_at_checked(item.len() - 1)?;
        match unit {
            "T" => in_time = true,
            _ if in_time => parts[3 + "HMS".find(unit)?] = amount.parse().ok()?,
            _ => parts["YMD".find(unit)?] = amount.parse().ok()?,
        }
    }
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edges_of_the_calendar_and_the_clock() {
        let cases: [(Temporal, &str, Value); 17] = [
            (Temporal::IntervalMicros, "PT1.000001S", 1_000_001_i64.into()),
            (Temporal::Date(Unit::Micros), "infinity", 2_146_033_979.into()),
            (Temporal::Date(Unit::Iso), "-infinity", "-5877611-06-22Z".into()),
            (Temporal::Date(Unit::Micros), "0001-12-31 BC", (-719_163).into()),
            (Temporal::Date(Unit::Iso), "0002-01-01 BC", "-0001-01-01Z".into()),
            (Temporal::Timestamp(Unit::Millis), "1969-12-31 23:59:59.999", (-1_i64).into()),
            (Temporal::Timestamp(Unit::Iso), "12345-01-02 03:04:05.6", "+12345-01-02T03:04:05.6Z".into()),
            (Temporal::Timestamp(Unit::Micros), "-infinity", i64::MIN.into()),
            (Temporal::ZonedTimestamp(3), "0001-01-01 00:00:00+00 BC", "0000-01-01T00:00:00.000Z".into()),
            (Temporal::Time(Unit::Micros), "24:00:00", DAY_US.into()),
            (Temporal::ZonedTime, "00:10:00.25+05:30", "18:40:00.25Z".into()),
            (Temporal::ZonedTime, "23:00:00-02", "01:00:00Z".into()),
            (Temporal::OffsetTime, "23:00:00-02", "23:00:00-02:00".into()),
            (Temporal::OffsetTime, "00:10:00.25+00:30", "00:10:00.25+00:30".into()),
            (Temporal::OffsetTime, "24:00:00+00", "24:00:00Z".into()),
            (Temporal::IntervalText, "P-1Y-2MT3M-4.5S", "P-1Y-2M0DT0H3M-4.5S".into()),
            (Temporal::IntervalMicros, "P1M", 2_629_800_000_000_i64.into()),
        ];
        for (temporal, text, expected) in cases {
            assert_eq!(temporal.decode(text), Some(expected), "{text}");
        }
        assert_eq!(Temporal::Timestamp(Unit::Nanos).decode("2300-01-01 00:00:00"), None);
    }
}
