//! Times and durations as people write them (ISO 8601). Times are printed in UTC.

pub use config::units::{date_ms as parse, duration_ms as parse_duration};
use jiff::Timestamp;
use jiff::civil::{DateTime, Time};
use jiff::tz::{Offset, TimeZone};
use vltava_client::TimestampType;

/// The Unix milliseconds of `today`, `yesterday`, or a time of today such as `13:00`, in this machine's time zone.
pub fn parse_local(text: &str, now_ms: i64) -> Option<i64> {
    parse_in(TimeZone::system(), text, now_ms)
}

/// `parse_local` for a given time zone. `None` if the text has none of its forms.
fn parse_in(zone: TimeZone, text: &str, now_ms: i64) -> Option<i64> {
    let today = zone.to_datetime(Timestamp::from_millisecond(now_ms).ok()?).date();
    let local = match text.trim() {
        "today" => today.to_datetime(Time::midnight()),
        "yesterday" => today.yesterday().ok()?.to_datetime(Time::midnight()),
        // The parser would ignore a UTC offset, so the guard rejects one. It also needs two digits for the hour.
        clock if clock.bytes().all(|byte| byte.is_ascii_digit() || b":.".contains(&byte)) => {
            let (hour, rest) = clock.split_once(':').filter(|(hour, _)| !hour.is_empty())?;
            today.to_datetime(format!("{hour:0>2}:{rest}").parse().ok()?)
        }
        _ => return None,
    };
    zone.to_timestamp(local).ok().map(Timestamp::as_millisecond)
}

/// The date and time in UTC. A time beyond the years -9999 to 9999 becomes the nearest one within them.
pub fn in_utc(timestamp_ms: i64) -> DateTime {
    let nearest = if timestamp_ms < 0 { Timestamp::MIN } else { Timestamp::MAX };
    Offset::UTC.to_datetime(Timestamp::from_millisecond(timestamp_ms).unwrap_or(nearest))
}

/// `2026-01-31T12:00:00.000Z` for Unix milliseconds. A number beyond the calendar is printed as it is.
pub fn format(timestamp_ms: i64) -> String {
    Timestamp::from_millisecond(timestamp_ms).map_or_else(|_| timestamp_ms.to_string(), |time| format!("{time:.3}"))
}

/// Kafka's name of a timestamp type.
pub fn type_name(timestamp_type: TimestampType) -> &'static str {
    match timestamp_type {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_read_and_written() {
        assert_eq!(format(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(format(951_827_696_789), "2000-02-29T12:34:56.789Z");
        assert_eq!(format(i64::MAX), "9223372036854775807");
        assert_eq!(in_utc(i64::MAX).year(), 9999);
        for time in
            ["T12:34:56.789", " 12:34:56.789Z", "T14:34:56.789+02:00", "T14:34:56.789+0200", "T14:34:56.789[+02]"]
        {
            assert_eq!(parse(&format!("2000-02-29{time}")), Some(951_827_696_789), "{time}");
        }
        assert_eq!(parse("1970-01-02"), Some(86_400_000));
        for wrong in ["2001-02-29", "2000-13-01", "yesterday", "2000-01-01T24:00", "2000-01-01T00:00:00.x", ""] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
        assert_eq!(parse("2000-01-01T00:00[No/Where]"), None);
    }

    #[test]
    fn days_and_times_of_day_are_local() {
        let now_ms = parse("2026-01-31T23:30Z").unwrap();
        let local = |text| parse_in(TimeZone::fixed(Offset::constant(1)), text, now_ms).map(format);
        assert_eq!(local("today").unwrap(), "2026-01-31T23:00:00.000Z");
        assert_eq!(local("yesterday").unwrap(), "2026-01-30T23:00:00.000Z");
        assert_eq!(local("9:05").unwrap(), "2026-02-01T08:05:00.000Z");
        assert_eq!(["25:00", "13:00+02:00", "1300", ":30", "noon"].map(local), [None, None, None, None, None]);
    }

    #[test]
    fn durations_are_read() {
        let durations = ["P1DT2H3M4.5S", "-PT30S", "p1w", "1h30m", "PT1H-30M"].map(parse_duration);
        assert_eq!(durations, [93_784_500, -30_000, 604_800_000, 5_400_000, 1_800_000].map(Some));
        for wrong in ["", "P", "PT", "5", "PT1X", "PT1S2M", "P1M", "PT--1S"] {
            assert_eq!(parse_duration(wrong), None, "{wrong}");
        }
    }
}
