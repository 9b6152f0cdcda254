//! Logical types as text: ISO 8601 for dates and times, and digits for decimals.

use std::io::Write;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};
use num_bigint::BigInt;

use super::{Logical, TimeUnit};
use crate::DataError;
use crate::schema::limits::MAX_DECIMAL_DIGITS;
use crate::tree::decimal_parts;

const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

impl Logical {
    /// The nanoseconds in one unit of a date or a time.
    fn unit_nanos(self) -> Option<i64> {
        match self {
            Self::Date => Some(SECONDS_PER_DAY * NANOS_PER_SECOND),
            Self::Time(unit) | Self::Timestamp(unit) | Self::LocalTimestamp(unit) => Some(match unit {
                TimeUnit::Millis => 1_000_000,
                TimeUnit::Micros => 1000,
                TimeUnit::Nanos => 1,
            }),
            Self::Decimal { .. } | Self::Uuid => None,
        }
    }
}

/// Appends a date or a time. Appends nothing and returns `None` if the value is beyond the calendar or the day.
pub(super) fn write_time(logical: Logical, value: i64, out: &mut Vec<u8>) -> Option<()> {
    let (seconds, nanos) = match logical.unit_nanos()? {
        unit if unit > NANOS_PER_SECOND => (value.checked_mul(SECONDS_PER_DAY)?, 0),
        unit => (value.div_euclid(NANOS_PER_SECOND / unit), value.rem_euclid(NANOS_PER_SECOND / unit) * unit),
    };
    let (days, second_of_day) = (seconds.div_euclid(SECONDS_PER_DAY), seconds.rem_euclid(SECONDS_PER_DAY));
    if let Logical::Time(_) = logical {
        return (days == 0).then(|| write_clock(second_of_day, nanos, out));
    }
    let date = jiff::civil::date(1970, 1, 1).checked_add(SignedDuration::from_secs(days.checked_mul(SECONDS_PER_DAY)?));
    let date = date.ok().filter(|date| date.year() >= 0)?;
    write_digits(date.year().into(), 4, out);
    for part in [date.month(), date.day()] {
        out.push(b'-');
        write_digits(part.into(), 2, out);
    }
    if logical != Logical::Date {
        out.push(b'T');
        write_clock(second_of_day, nanos, out);
        out.extend(matches!(logical, Logical::Timestamp(_)).then_some(b'Z'));
    }
    Some(())
}

fn write_clock(seconds: i64, nanos: i64, out: &mut Vec<u8>) {
    write_digits(seconds / 3600, 2, out);
    for part in [seconds / 60 % 60, seconds % 60] {
        out.push(b':');
        write_digits(part, 2, out);
    }
    if nanos != 0 {
        out.push(b'.');
        match (nanos % 1_000_000, nanos % 1000) {
            (0, _) => write_digits(nanos / 1_000_000, 3, out),
            (_, 0) => write_digits(nanos / 1000, 6, out),
            _ => write_digits(nanos, 9, out),
        }
    }
}

fn write_digits(mut value: i64, width: usize, out: &mut Vec<u8>) {
    let mut digits = [0; 9];
    for digit in digits[..width].iter_mut().rev() {
        (*digit, value) = (b'0' + (value % 10) as u8, value / 10);
    }
    out.extend_from_slice(&digits[..width]);
}

/// Parses ISO 8601. Digits beyond the type's precision are dropped.
pub(super) fn parse_time(logical: Logical, text: &str) -> Option<i64> {
    let epoch = jiff::civil::date(1970, 1, 1);
    let since_epoch = match logical {
        Logical::Date => text.parse::<Date>().ok()?.duration_since(epoch),
        Logical::Time(_) => text.parse::<Time>().ok()?.duration_since(Time::midnight()),
        // A `Timestamp` ends a day before the year 9999 does, and the last day is a common marker for "never".
        Logical::Timestamp(_) => match text.strip_suffix('Z').and_then(|utc| utc.parse::<DateTime>().ok()) {
            Some(utc) => utc.duration_since(epoch.into()),
            None => Offset::UTC.to_datetime(text.parse::<Timestamp>().ok()?).duration_since(epoch.into()),
        },
        _ => text.parse::<DateTime>().ok()?.duration_since(epoch.into()),
    };
    since_epoch.as_nanos().div_euclid(logical.unit_nanos()?.into()).try_into().ok()
}

/// Appends a decimal as a JSON number with all its digits.
pub(super) fn write_decimal(bytes: &[u8], scale: u32, out: &mut Vec<u8>) -> Result<(), DataError> {
    let (mut buffer, large);
    let text = if bytes.len() <= 8 {
        let sign = if bytes.first().is_some_and(|byte| *byte >= 0x80) { -1 } else { 0 };
        buffer = itoa::Buffer::new();
        buffer.format(bytes.iter().fold(sign, |value: i64, byte| value << 8 | i64::from(*byte)))
    } else if bytes.len() <= MAX_DECIMAL_DIGITS / 2 {
        large = BigInt::from_signed_bytes_be(bytes).to_string();
        &large
    } else {
        return Err(too_many_digits());
    };
    let (digits, scale) = (text.trim_start_matches('-').as_bytes(), scale as usize);
    out.extend(text.starts_with('-').then_some(b'-'));
    if scale > MAX_DECIMAL_DIGITS {
        out.extend_from_slice(digits);
        return write!(out, "e-{scale}").map_err(DataError::new);
    }
    let (whole, fraction) = digits.split_at(digits.len().saturating_sub(scale));
    out.extend_from_slice(if whole.is_empty() { b"0" } else { whole });
    out.extend((scale > 0).then_some(b'.'));
    out.resize(out.len() + scale - fraction.len(), b'0');
    out.extend_from_slice(fraction);
    Ok(())
}

/// The two's complement bytes of a JSON number. A number that would need rounding is rejected.
pub(super) fn parse_decimal(number: &str, precision: u32, scale: u32) -> Result<Vec<u8>, DataError> {
    let (sign, unscaled, exponent) = decimal_parts(number).ok_or_else(too_many_digits)?;
    let significant = unscaled.trim_end_matches('0');
    if significant.is_empty() {
        return Ok(vec![0]);
    }
    let zeros = exponent + i64::from(scale) + (unscaled.len() - significant.len()) as i64;
    let length = significant.len() as i64 + zeros;
    if zeros < 0 || length > i64::from(precision) {
        return Err(DataError::new(format_args!(
            "{number} does not fit a decimal of precision {precision} and scale {scale}"
        )));
    }
    if length > MAX_DECIMAL_DIGITS as i64 {
        return Err(too_many_digits());
    }
    let value: BigInt = format!("{sign}{significant}{}", "0".repeat(zeros as usize)).parse().map_err(DataError::new)?;
    Ok(value.to_signed_bytes_be())
}

fn too_many_digits() -> DataError {
    DataError::new(format_args!("the decimal has more than {MAX_DECIMAL_DIGITS} digits"))
}
