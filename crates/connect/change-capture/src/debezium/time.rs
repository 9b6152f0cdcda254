//! Dates, times and timestamps in each `time.precision.mode`.

use std::fmt::Write;

use connect_api::{Logical, Schema, Type, Value};

use super::values::semantic;

pub(crate) const SECOND_US: i64 = 1_000_000;
pub(crate) const DAY_US: i64 = 86_400 * SECOND_US;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Millis,
    Micros,
    Nanos,
    /// Connect's own logical types.
    Connect,
    Iso,
}

impl Unit {
    /// The unit that `time.precision.mode` gives a column with this many digits after the point.
    pub(crate) fn of(mode: &str, is_time: bool, precision: usize) -> Unit {
        match mode {
            "connect" => Unit::Connect,
            "isostring" => Unit::Iso,
            "nanoseconds" => Unit::Nanos,
            "microseconds" => Unit::Micros,
            "adaptive_time_microseconds" if is_time => Unit::Micros,
            _ if precision <= 3 => Unit::Millis,
            _ => Unit::Micros,
        }
    }

    /// The schema of a date, a time or a timestamp in this unit. Its name is Debezium's, such as `time.MicroTimestamp`.
    pub(crate) fn schema(self, kind: Logical) -> Schema {
        let name = match kind {
            Logical::Date => "Date",
            Logical::Time => "Time",
            _ => "Timestamp",
        };
        let (kind, prefix) = match (self, kind) {
            (Unit::Connect, _) => return Schema::of_logical(kind),
            (Unit::Iso, _) => (Type::String, "Iso"),
            (_, Logical::Date) | (Unit::Millis, Logical::Time) => (Type::Int32, ""),
            (Unit::Millis, _) => (Type::Int64, ""),
            (Unit::Micros, _) => (Type::Int64, "Micro"),
            (Unit::Nanos, _) => (Type::Int64, "Nano"),
        };
        // `semantic` puts `io.debezium.` before the name.
        semantic(kind, &format!("time.{prefix}{name}"))
    }

    pub(crate) fn date(self, date: &Date) -> Option<Value> {
        Some(match self {
            Unit::Iso => (date.iso() + "Z").into(),
            Unit::Connect => Value::Date(date.days().try_into().ok()?),
            _ => Value::Int32(date.days().try_into().ok()?),
        })
    }

    /// Converts a time in microseconds. `None` if the unit's type cannot hold it, here and in `date` and `timestamp`.
    pub(crate) fn time(self, us: i64) -> Option<Value> {
        Some(match self {
            Unit::Millis => Value::Int32((us / 1000).try_into().ok()?),
            Unit::Micros => Value::Int64(us),
            Unit::Nanos => Value::Int64(us.checked_mul(1000)?),
            Unit::Connect => Value::Time((us / 1000).try_into().ok()?),
            // With 0 digits, `iso_time` writes as many as the time needs.
            Unit::Iso => iso_time(String::new(), us.rem_euclid(DAY_US), 0),
        })
    }

    /// `us` is the time of day. `digits` is that of [`iso_time`].
    pub(crate) fn timestamp(self, date: &Date, us: i64, digits: usize) -> Option<Value> {
        let ms = || date.days().checked_mul(DAY_US / 1000)?.checked_add(us / 1000);
        let micros = || date.days().checked_mul(DAY_US)?.checked_add(us);
        Some(match self {
            Unit::Millis => Value::Int64(ms()?),
            Unit::Micros => Value::Int64(micros()?),
            Unit::Nanos => Value::Int64(micros()?.checked_mul(1000)?),
            Unit::Connect => Value::Timestamp(ms()?),
            Unit::Iso => iso_time(date.iso() + "T", us, digits),
        })
    }
}

/// A day of the proleptic Gregorian calendar, in which 1 BC is the year 0.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Date {
    pub year: i64,
    pub month: i64,
    pub day: i64,
}

impl Date {
    /// Days since 1970. Counting years from March puts the leap day last.
    fn days(&self) -> i64 {
        let year = self.year - i64::from(self.month <= 2);
        // From March on, every five months have 153 days. 719,468 days lie between 1 March of the year 0 and 1970.
        let day_of_year = (153 * ((self.month + 9) % 12) + 2) / 5 + self.day - 1;
        year * 365 + year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400) + day_of_year - 719_468
    }

    /// The text has capacity for a time to follow.
    fn iso(&self) -> String {
        let mut text = String::with_capacity(32);
        if (0..=9999).contains(&self.year) {
            push_digits(&mut text, self.year, 4);
        } else {
            // ISO 8601 gives other years a sign. Writing to a `String` cannot fail.
            let _ = write!(text, "{:+05}", self.year);
        }
        for part in [self.month, self.day] {
            text.push('-');
            push_digits(&mut text, part, 2);
        }
        text
    }
}

/// Appends a time of day in UTC to `text`, such as `12:30:05.25Z`. `us` is the microseconds since midnight, from 0 to
/// `DAY_US`. The fraction is truncated to `digits` digits, which must be at most 6. With 0, it gets as many as it
/// needs.
pub(crate) fn iso_time(mut text: String, us: i64, mut digits: usize) -> Value {
    let seconds = us / SECOND_US;
    let fraction = us % SECOND_US;
    push_digits(&mut text, seconds / 3600, 2);
    for part in [seconds / 60 % 60, seconds % 60] {
        text.push(':');
        push_digits(&mut text, part, 2);
    }
    if digits == 0 {
        // This is the smallest number of digits that drops only zeros.
        digits = (0..6).find(|digits| fraction % 10_i64.pow(6 - *digits as u32) == 0).unwrap_or(6);
    }
    if digits > 0 {
        text.push('.');
        push_digits(&mut text, fraction, 6);
        text.truncate(text.len() - (6 - digits));
    }
    (text + "Z").into()
}

/// Appends the last `width` digits of a number that is not negative, with leading zeros. `width` is at most 6.
fn push_digits(text: &mut String, mut number: i64, width: usize) {
    let mut digits = [b'0'; 6];
    for digit in digits[..width].iter_mut().rev() {
        *digit += (number % 10) as u8;
        number /= 10;
    }
    text.extend(digits[..width].iter().map(|digit| char::from(*digit)));
}
