//! Dates and times as numbers since 1970 or midnight, and as ISO 8601 text.

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;
use jiff::{SignedDuration, Timestamp};

/// The milliseconds of a day.
pub const DAY_MS: i64 = SECONDS_PER_DAY * 1000;
const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;
const EPOCH: Date = Date::constant(1970, 1, 1);

/// The unit of a time or a timestamp.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeUnit {
    /// Milliseconds.
    Millis,
    /// Microseconds.
    Micros,
    /// Nanoseconds.
    Nanos,
}

/// The meaning and unit of a date or time value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[allow(missing_docs, reason = "the names are Avro's")]
pub enum Temporal {
    Date,
    Time(TimeUnit),
    Timestamp(TimeUnit),
    LocalTimestamp(TimeUnit),
}

impl Temporal {
    /// The nanoseconds in one unit of the value. The unit of a date is a day.
    fn unit_nanos(self) -> i64 {
        match self {
            Self::Date => SECONDS_PER_DAY * NANOS_PER_SECOND,
            Self::Time(unit) | Self::Timestamp(unit) | Self::LocalTimestamp(unit) => match unit {
                TimeUnit::Millis => 1_000_000,
                TimeUnit::Micros => 1000,
                TimeUnit::Nanos => 1,
            },
        }
    }

    /// The number in the unit of `target`. `None` if it overflows or would be rounded.
    pub fn convert(self, number: i64, target: Temporal) -> Option<i64> {
        if self == target { Some(number) } else { target.count(i128::from(number) * i128::from(self.unit_nanos())) }
    }

    /// Converts nanoseconds to this type's unit. `None` if that overflows or leaves a remainder.
    fn count(self, nanos: i128) -> Option<i64> {
        let unit = i128::from(self.unit_nanos());
        (nanos / unit).try_into().ok().filter(|_| nanos % unit == 0)
    }
}

/// The year, month and day of a number of days since 1970. `None` beyond the years -9999 to 9999.
pub fn date_of(days: i64) -> Option<[i64; 3]> {
    let date = EPOCH.checked_add(SignedDuration::from_secs(days.checked_mul(SECONDS_PER_DAY)?)).ok()?;
    Some([date.year().into(), date.month().into(), date.day().into()])
}

/// The inverse of [`date_of`].
pub fn days_of([year, month, day]: [i64; 3]) -> Option<i32> {
    let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
    (date.duration_since(EPOCH).as_secs() / SECONDS_PER_DAY).try_into().ok()
}

/// Appends a value of this kind as ISO 8601 text. Appends nothing and returns `None` for a year outside 0 to 9999, or
/// for a time that is not within one day.
pub fn write(kind: Temporal, value: i64, out: &mut Vec<u8>) -> Option<()> {
    let (seconds, nanos) = match kind.unit_nanos() {
        // Only a date has a unit above a second.
        unit if unit > NANOS_PER_SECOND => (value.checked_mul(SECONDS_PER_DAY)?, 0),
        unit => (value.div_euclid(NANOS_PER_SECOND / unit), value.rem_euclid(NANOS_PER_SECOND / unit) * unit),
    };
    let days = seconds.div_euclid(SECONDS_PER_DAY);
    let second_of_day = seconds.rem_euclid(SECONDS_PER_DAY);
    if let Temporal::Time(_) = kind {
        return (days == 0).then(|| write_clock(second_of_day, nanos, out));
    }

    // The format has four digits for the year and no sign.
    let [year, month, day] = date_of(days).filter(|[year, ..]| *year >= 0)?;
    write_digits(year, 4, out);
    for part in [month, day] {
        out.push(b'-');
        write_digits(part, 2, out);
    }
    if kind != Temporal::Date {
        out.push(b'T');
        write_clock(second_of_day, nanos, out);
        // A `Timestamp` is an instant, which is written in UTC. A `LocalTimestamp` has no time zone.
        if matches!(kind, Temporal::Timestamp(_)) {
            out.push(b'Z');
        }
    }
    Some(())
}

fn write_clock(seconds: i64, nanos: i64, out: &mut Vec<u8>) {
    write_digits(seconds / 3600, 2, out);
    for part in [seconds / 60 % 60, seconds % 60] {
        out.push(b':');
        write_digits(part, 2, out);
    }
    write_fraction(nanos, out);
}

/// Appends a point and 3, 6 or 9 digits for the nanoseconds within a second, unless they are 0.
pub fn write_fraction(nanos: i64, out: &mut Vec<u8>) {
    if nanos != 0 {
        out.push(b'.');
        match (nanos % 1_000_000, nanos % 1000) {
            (0, _) => write_digits(nanos / 1_000_000, 3, out),
            (_, 0) => write_digits(nanos / 1000, 6, out),
            _ => write_digits(nanos, 9, out),
        }
    }
}

/// Appends the last `width` digits of `value`, with leading zeros. `width` is at most 9.
fn write_digits(mut value: i64, width: usize, out: &mut Vec<u8>) {
    let mut digits = [0; 9];
    for digit in digits[..width].iter_mut().rev() {
        *digit = b'0' + (value % 10) as u8;
        value /= 10;
    }
    out.extend_from_slice(&digits[..width]);
}

/// Parses ISO 8601. `None` if the type cannot hold all of the text, such as further digits or an offset.
pub fn parse(kind: Temporal, text: &str) -> Option<i64> {
    kind.count(parse_nanos(kind, text)?)
}

/// Like [`parse`], but the result is in nanoseconds whatever the type's unit.
pub fn parse_nanos(kind: Temporal, text: &str) -> Option<i128> {
    // The parser would turn a leap second into the one before it, and ignore an offset or a date that it does not need.
    // Such texts are rejected here. `has_extra_part` finds an offset, or a date before a time, by its sign or hyphen.
    let (start, clock) = text.split_once(':').unwrap_or((text, ""));
    let has_extra_part = match kind {
        Temporal::Timestamp(_) => false,
        Temporal::Time(_) => text.contains(['+', '-']),
        _ => clock.contains(['+', '-']) || start.contains('+'),
    };
    if has_extra_part || clock.contains(":60") {
        return None;
    }

    let since_epoch = match kind {
        Temporal::Time(_) => text.parse::<Time>().ok()?.duration_since(Time::midnight()),
        // jiff's `Timestamp` ends a day before the year 9999 does, and the last day is a common marker for "never".
        // So a UTC text is parsed as a `DateTime`, which includes that day.
        Temporal::Timestamp(_) => match text.strip_suffix('Z').and_then(|utc| utc.parse::<DateTime>().ok()) {
            Some(utc) => utc.duration_since(EPOCH.into()),
            None => Offset::UTC.to_datetime(text.parse::<Timestamp>().ok()?).duration_since(EPOCH.into()),
        },
        _ => text.parse::<DateTime>().ok()?.duration_since(EPOCH.into()),
    };
    Some(since_epoch.as_nanos())
}
