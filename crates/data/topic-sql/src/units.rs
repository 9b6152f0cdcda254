//! Tells the unit of a time from its size. No other module guesses that.

use std::ops::Range;

use crate::Value;

/// The years 2001 to 2103. The largest integer, which often stands for "never", is beyond them in every unit.
const LIKELY_SECONDS: Range<f64> = 1e9..4.2e9;
/// As days since 1970, these are the years 1980 to 2106.
pub(crate) const LIKELY_DAYS: Range<i64> = 3_652..50_000;
/// The years 2008 to 2036. They leave out 2 to the power of 30, 31, 40 and 41.
const RECENT_SECONDS: Range<i64> = 1_200_000_000..2_100_000_000;
/// A literal whose seconds are a multiple of this counts as round.
const ROUND_SECONDS: i64 = 10_000_000;
const MEBIBYTE: i64 = 1 << 20;
/// As seconds, a larger number would be beyond the year 5000.
const FIRST_MILLISECONDS: f64 = 1e11;

/// Whether a time of any century with this number cannot be in seconds or in days.
pub(crate) fn is_beyond_seconds(number: f64) -> bool {
    number >= FIRST_MILLISECONDS
}

/// The unit of a time that is a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
}

impl Unit {
    const ALL: [Unit; 4] = [Unit::Seconds, Unit::Milliseconds, Unit::Microseconds, Unit::Nanoseconds];

    pub(crate) fn per_second(self) -> f64 {
        match self {
            Unit::Seconds => 1.0,
            Unit::Milliseconds => 1e3,
            Unit::Microseconds => 1e6,
            Unit::Nanoseconds => 1e9,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Unit::Seconds => "seconds",
            Unit::Milliseconds => "milliseconds",
            Unit::Microseconds => "microseconds",
            Unit::Nanoseconds => "nanoseconds",
        }
    }

    /// The unit in which this number is a time of this century.
    pub(crate) fn of_number(number: f64) -> Option<Unit> {
        Unit::ALL.into_iter().find(|unit| LIKELY_SECONDS.contains(&(number / unit.per_second())))
    }

    /// The same for a literal. A round one is rather a size or a limit.
    pub(crate) fn of_literal(literal: &Value) -> Option<Unit> {
        let Value::Integer(integer) = *literal else { return None };
        let unit = Unit::of_number(integer as f64)?;
        let seconds = integer / unit.per_second() as i64;
        // A multiple of 16 MiB is likely a size. That test is skipped for the smaller units, in which many a midnight
        // is such a multiple.
        let is_size = matches!(unit, Unit::Seconds | Unit::Milliseconds) && integer % (16 * MEBIBYTE) == 0;
        (RECENT_SECONDS.contains(&seconds) && seconds % ROUND_SECONDS != 0 && !is_size).then_some(unit)
    }

    /// The expression that gives `name`, which has this unit, in another.
    pub(crate) fn converted(self, name: &str, other: Unit) -> String {
        match other.per_second() / self.per_second() {
            factor if factor > 1.0 => format!("{factor} * ({name})"),
            // The `.0` keeps SQLite from dividing as integers.
            _ => format!("({name}) / {}.0", self.per_second() / other.per_second()),
        }
    }

    /// The error message for comparing the expression `name`, in this unit, with `other_name`, a time in the unit
    /// `other`.
    pub(crate) fn mismatch(self, name: &str, other: Unit, other_name: &str) -> String {
        let remedy = self.converted(name, other);
        let message = format!("{name} looks like {}, and {other_name} like {}", self.name(), other.name());
        match (self, other) {
            // Read as milliseconds, such a number is in early 1970. That can be right, as for a date of birth.
            (Unit::Seconds, Unit::Milliseconds) => {
                format!("{message}; write {remedy}. If it really is a time in early 1970, write epoch_ms({name})")
            }
            _ => format!("{message}; write {remedy}"),
        }
    }
}
