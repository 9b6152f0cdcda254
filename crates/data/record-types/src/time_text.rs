//! The text of dates and times, also of those that no column of their type can hold.

use std::fmt::Write;

use crate::Kind;

const SECOND_NANOS: i128 = 1_000_000_000;
const DAY_NANOS: i128 = 86_400 * SECOND_NANOS;
/// Debezium's days for PostgreSQL's `infinity` and `-infinity`.
const INFINITE_DAYS: [i64; 2] = [2_146_033_979, -2_147_472_691];
/// Debezium's timestamps for the two infinities are at least this far from 0, in any unit.
const MIN_INFINITE_COUNT: u64 = 9_223_372_036_825_200_000;
/// The calendar repeats after 400 years.
const CYCLE_DAYS: i128 = 146_097;

/// Formats a date, a time or a timestamp in ISO 8601, in which a year beyond 0 to 9999 has a sign, and the year 0 is 1
/// BC. A time beyond the day is a duration, such as `25:00:00`. `count` is in days for a date, and otherwise in units
/// of `unit_nanos` nanoseconds. It counts from 1970-01-01, or from midnight for a time. `None` only passes on errors of
/// the helpers, which no input causes.
pub fn time_text(kind: Kind, count: i64, unit_nanos: i64) -> Option<String> {
    let is_infinite =
        if kind == Kind::Date { INFINITE_DAYS.contains(&count) } else { count.unsigned_abs() >= MIN_INFINITE_COUNT };
    // Only an infinity and a negative time get their sign here. `write_date` signs a year itself.
    let mut text = String::from(if count < 0 && (is_infinite || kind == Kind::Time) { "-" } else { "" });
    if is_infinite {
        return Some(text + "infinity");
    }

    let nanos = i128::from(count) * i128::from(unit_nanos);
    match kind {
        Kind::Date => write_date(count.into(), &mut text)?,
        Kind::Time => write_clock(nanos.abs(), &mut text)?,
        // The remaining kinds are timestamps. One with a time zone is in UTC.
        _ => {
            write_date(nanos.div_euclid(DAY_NANOS), &mut text)?;
            text.push('T');
            write_clock(nanos.rem_euclid(DAY_NANOS), &mut text)?;
            if kind == Kind::TimestampTz {
                text.push('Z');
            }
        }
    }
    Some(text)
}

/// Appends the date that is this many days after 1970-01-01.
fn write_date(days: i128, text: &mut String) -> Option<()> {
    // `date_of` ends at the year 9999, so it gets the day within the 400-year cycle, and the whole cycles are added to
    // the year.
    let [year, month, day] = data::time::date_of(days.rem_euclid(CYCLE_DAYS) as i64)?;
    let year = i128::from(year) + 400 * days.div_euclid(CYCLE_DAYS);
    let sign = match year {
        ..0 => "-",
        0..=9999 => "",
        _ => "+",
    };
    write!(text, "{sign}{:04}-{month:02}-{day:02}", year.abs()).ok()
}

/// Appends `HH:MM:SS` with a fraction if there is one. The hours can exceed 23.
fn write_clock(nanos: i128, text: &mut String) -> Option<()> {
    let seconds = nanos / SECOND_NANOS;
    let mut fraction = Vec::new();
    data::time::write_fraction((nanos % SECOND_NANOS) as i64, &mut fraction);
    let fraction = String::from_utf8_lossy(&fraction);
    write!(text, "{:02}:{:02}:{:02}{fraction}", seconds / 3600, seconds / 60 % 60, seconds % 60).ok()
}
