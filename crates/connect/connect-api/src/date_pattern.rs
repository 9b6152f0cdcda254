//! Java's date patterns in configurations, with Connect's errors.

use jiff::tz::TimeZone;

use crate::{Error, Result};

/// A date pattern such as `yyyy-MM-dd'T'HH:mm`. It uses the Gregorian calendar for all years from -9999 to 9999.
#[derive(Clone, Debug)]
pub struct DatePattern(::config::DatePattern);

impl DatePattern {
    /// Compiles a pattern of Java's `SimpleDateFormat`, in which `Y` is the week year. The error is a message.
    pub fn new(pattern: &str) -> Result<DatePattern, String> {
        ::config::DatePattern::new(pattern).map(DatePattern)
    }

    /// Compiles a pattern of Joda-Time, in which `Y` is the calendar year. The error is a message.
    pub fn joda(pattern: &str) -> Result<DatePattern, String> {
        ::config::DatePattern::joda(pattern).map(DatePattern)
    }

    /// Formats milliseconds since 1970 UTC as a time in `zone`.
    pub fn format(&self, timestamp_ms: i64, zone: &TimeZone) -> Result<String> {
        self.0.format(timestamp_ms, zone).map_err(Error::data)
    }

    /// Parses a time to milliseconds since 1970 UTC. `zone` applies if the text names none.
    ///
    /// Like `SimpleDateFormat`, it ignores text after the pattern, and carries a field that is too large into the next.
    pub fn parse(&self, text: &str, zone: &TimeZone) -> Result<i64> {
        self.0.parse(text, zone).map_err(Error::data)
    }

    /// Like [`DatePattern::parse`]. The flag is false if text was ignored, a field was carried into the next, or a
    /// fraction was misread as a number of milliseconds.
    pub fn parse_checked(&self, text: &str, zone: &TimeZone) -> Result<(i64, bool)> {
        self.0.parse_checked(text, zone).map_err(Error::data)
    }
}
