//! The times that users type, and the timestamps of records.

use jiff::Timestamp;

/// Milliseconds since 1970 for such a number, for `YYYY-MM-DD[THH:MM[:SS[.sss]]]` with an optional offset (the default
/// is UTC), or for an age such as `15m` or `2 days ago`.
pub fn parse(text: &str) -> Option<i64> {
    config::units::time_ms(text, runtime::Clock::system().now_ms()).filter(|milliseconds| *milliseconds >= 0)
}

/// `2026-01-31T12:00:00.000Z`. A record without a timestamp gives an empty text, and one beyond the calendar its number.
pub fn format(timestamp_ms: i64) -> String {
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
