//! The times that users type, and the timestamps of records.

use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp};

/// Milliseconds since 1970 for such a number, for `YYYY-MM-DD[THH:MM[:SS[.sss]]]` with an optional offset (the default
/// is UTC), or for an age such as `15m` or `2 days ago`.
pub(super) fn parse(text: &str) -> Option<i64> {
    let text = text.trim();
    let milliseconds = if let Ok(number) = text.parse() {
        number
    } else if let Ok(pieces) = Pieces::parse(text) {
        let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
        pieces.to_numeric_offset().unwrap_or(Offset::UTC).to_timestamp(local).ok()?.as_millisecond()
    } else {
        let age = text.parse::<Span>().ok()?.abs().to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
        runtime::Clock::system().now_ms().saturating_sub(age.as_millis().try_into().ok()?).max(0)
    };
    // ListOffsets gives negative timestamps other meanings.
    (milliseconds >= 0).then_some(milliseconds)
}

/// `2026-01-31T12:00:00.000Z`. A record without a timestamp gives an empty text, and one beyond the calendar its number.
pub(super) fn format(timestamp_ms: i64) -> String {
    match Timestamp::from_millisecond(timestamp_ms) {
        _ if timestamp_ms < 0 => String::new(),
        Ok(time) => format!("{time:.3}"),
        Err(_) => timestamp_ms.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_numbers_dates_or_ages() {
        for text in ["86400000", "1970-01-02", "1970-01-02 00:00", "1970-01-02T01:00:00+01:00", &format(86_400_000)] {
            assert_eq!(parse(text), Some(86_400_000), "{text}");
        }
        assert!(parse("2 days ago").unwrap() < parse("15m").unwrap());
        assert_eq!([parse("-1"), parse("1969-01-01"), parse("soon")], [None; 3]);
    }
}
