//! Sizes, durations and times as people write them: `10GiB`, `7d`, `15m`, `2026-01-31T12:00`.
//!
//! Kafka's protocol and metadata have plain numbers only. [`plain`] converts a value where it enters a program: in a
//! file, a flag or a form. A value in a request is never converted, so Apache Kafka can read all that is stored.

use jiff::civil::Time;
use jiff::fmt::temporal::Pieces;
use jiff::tz::Offset;
use jiff::{Span, SpanRelativeTo, Timestamp};

/// The advice for a value with a trailing comment, which Java's properties files do not support.
pub(crate) const COMMENT_ADVICE: &str = "the text after # is part of the value; a comment needs a line of its own";

/// The value as Kafka writes it: a size or a duration with a unit becomes a number in the unit of its key. Any other
/// value is returned unchanged, and left to the key's own check.
pub fn plain(key: &str, value: &str) -> String {
    converted(key, value.trim()).unwrap_or_else(|| value.to_owned())
}

/// Applies [`plain`] to each value.
pub fn all_plain<K: AsRef<str>, V: AsRef<str>>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(String, String)> {
    pairs.into_iter().map(|(key, value)| (key.as_ref().to_owned(), plain(key.as_ref(), value.as_ref()))).collect()
}

/// The value in Kafka's form. `None` if it needs no conversion, or has no valid unit for this key.
fn converted(key: &str, value: &str) -> Option<String> {
    if key.ends_with("auto.offset.reset") {
        // An age such as `7d` becomes an ISO 8601 duration. One that starts with `P` already is one.
        let age = value.strip_prefix("by_duration:").filter(|age| !age.starts_with(['P', 'p']))?;
        let ms = in_units(age, 1)?;
        return Some(format!("by_duration:PT{}.{:03}S", ms / 1000, ms % 1000));
    }
    if !value.contains(|character: char| character.is_ascii_alphabetic()) {
        return None;
    }
    match time_unit_ms(key) {
        Some(unit_ms) => in_units(value, unit_ms).map(|count| count.to_string()),
        None if is_size_key(key) => bytes(value).map(|bytes| bytes.to_string()),
        None => None,
    }
}

/// The probable reason why `value` is not a number for `key`, if it is a common mistake.
pub fn mistake(key: &str, value: &str) -> Option<&'static str> {
    let value = value.trim();
    let has_unit =
        value.starts_with(|character: char| character.is_ascii_digit()) && value.ends_with(char::is_alphabetic);
    if has_comment(value) {
        Some(COMMENT_ADVICE)
    } else if without_separators(value).is_some() {
        Some("write the number without thousands separators")
    // A file or a flag would have been converted, so this value came in a request.
    } else if has_unit && converted(key, value).is_some() {
        Some("a request needs the plain number; `vltava configs alter` and the console convert units")
    } else if has_unit && time_unit_ms(key).is_some() {
        Some("a duration such as 36h or 1h30m has the units w, d, h, m, s and ms, and must be whole in the key's unit")
    } else {
        None
    }
}

/// True if a value seems to have a trailing comment.
pub fn has_comment(value: &str) -> bool {
    value.contains(" #") || value.contains("\t#")
}

/// The digits of a whole number with thousands separators: `1,234,567`, `1.234.567`, `1 234` or `1'234`.
pub fn without_separators(text: &str) -> Option<String> {
    // The first character that is not a digit must be a separator. The two escapes are no-break spaces.
    let separator = text
        .chars()
        .find(|char| !char.is_ascii_digit())
        .filter(|character| ",._' \u{a0}\u{202f}’".contains(*character))?;
    let groups: Vec<&str> = text.split(separator).collect();
    let digits = groups.concat();
    let is_grouped = (1..=3).contains(&groups[0].len()) && groups[1..].iter().all(|group| group.len() == 3);
    // A leading zero marks a decimal fraction, such as `0.125`.
    (is_grouped && !digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit())).then_some(digits)
}

/// The bytes of `4096`, `64KiB` or `1.5 GB`. KB, MB, GB and TB are powers of 1000. KiB, Ki and K are 1024, as in Java.
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let (number, unit) =
        text.split_at(text.find(|character: char| character.is_ascii_alphabetic()).unwrap_or(text.len()));
    let unit = unit.to_ascii_lowercase();
    let factor = match unit.as_bytes() {
        [] | [b'b'] => 1,
        [prefix, rest @ ..] => {
            let power = b"kmgtp".iter().position(|known| known == prefix)? as u32 + 1;
            match rest {
                [] | [b'i'] | [b'i', b'b'] => 1024_u128.pow(power),
                [b'b'] => 1000_u128.pow(power),
                _ => return None,
            }
        }
    };

    let (whole, decimals) = number.trim_end().split_once('.').unwrap_or((number.trim_end(), ""));
    // `1.000` may mean one thousand, so three or more decimals are rejected. So are decimals of plain bytes: `1.5B`.
    if decimals.len() > 2 || (factor == 1 && !decimals.is_empty()) {
        return None;
    }
    // Integer arithmetic avoids a float's rounding: the decimal point is removed, and divided out at the end.
    // The division rounds down to whole bytes.
    let digits: u64 = format!("{whole}{decimals}").parse().ok()?;
    u64::try_from(u128::from(digits) * factor / 10_u128.pow(decimals.len() as u32)).ok()
}

/// A size in the largest binary unit that it reaches, with at most one decimal: "512 B" or "1.5 GiB".
pub fn format_size(bytes: u64) -> String {
    const BINARY_UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
    // Each unit is 2^10 times the previous one.
    let power = (bytes.max(1).ilog2() / 10) as usize;
    let number = format!("{:.1}", bytes as f64 / 1024_f64.powi(power as i32));
    format!("{} {}", number.trim_end_matches(".0"), BINARY_UNITS[power])
}

/// True if the values of this broker, topic, client or quota key are bytes, or bytes per second.
pub fn is_size_key(key: &str) -> bool {
    let others = ["batch.size", "buffer.memory", "max.request.size", "log.cleaner.dedupe.buffer.size"];
    key.split(['.', '_']).any(|word| matches!(word, "bytes" | "byte"))
        || key.ends_with(".throttled.rate")
        || key.ends_with(".buffer.size")
        || others.contains(&key)
}

/// The milliseconds in one unit of a key that takes a duration, by Kafka's naming of keys.
pub fn time_unit_ms(key: &str) -> Option<i64> {
    match key.rsplit('.').next()? {
        "ms" | "millis" => Some(1),
        "seconds" | "secs" | "sec" => Some(1000),
        "minutes" => Some(60_000),
        "hours" => Some(3_600_000),
        // Connect's `errors.retry.timeout` is in milliseconds, although its name does not say so.
        _ => key.ends_with("errors.retry.timeout").then_some(1),
    }
}

/// A duration as a count of `unit_ms`. It is never rounded, and never negative: many keys read 0 and -1 as "off".
pub fn in_units(text: &str, unit_ms: i64) -> Option<i64> {
    let nanos = duration_nanos(text).filter(|nanos| *nanos >= 0)?;
    let unit_nanos = i128::from(unit_ms) * 1_000_000;
    i64::try_from(nanos / unit_nanos).ok().filter(|_| nanos % unit_nanos == 0)
}

/// The milliseconds of a duration in weeks or smaller units: `7d`, `1h30m`, `2 days ago`, `P1DT2H3M4.5S`, `-P7D`.
pub fn duration_ms(text: &str) -> Option<i64> {
    i64::try_from(duration_nanos(text)? / 1_000_000).ok()
}

/// A length of time in its largest unit, rounded down: "40 s", "12 min", "5 h" or "3 days".
pub fn format_duration(ms: i64) -> String {
    // A unit is used from two of it on: 2 minutes, 2 hours and 2 days.
    match ms.max(0) / 1_000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Parses a duration in ISO 8601 or in a form such as `1h30m`. `None` if it is malformed or ambiguous.
fn duration_nanos(text: &str) -> Option<i128> {
    // `86,400s` and `86.400s` may have a thousands separator, which jiff reads as a decimal point, so they are
    // rejected. In the ISO 8601 and `HH:MM:SS` forms, it is always a decimal point.
    let mut numbers = text.split(|character: char| !character.is_ascii_digit() && !matches!(character, ',' | '.'));
    if !text.contains(['P', 'p', ':']) && numbers.any(|number| without_separators(number).is_some()) {
        return None;
    }
    let Ok(span) = text.parse::<Span>() else { return parse_signed_parts(text).map(|ms| i128::from(ms) * 1_000_000) };
    Some(span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?.as_nanos())
}

/// Java's `Duration` also allows a sign on each part, as in `PT1H-30M`. ISO 8601 does not.
/// Returns the milliseconds of such a duration, and `None` for any other text.
fn parse_signed_parts(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let parts = text.strip_prefix(['P', 'p']).filter(|parts| parts.contains(['-', '+']))?;
    // Each part is parsed as a duration of its own. After `T` it needs the prefix `PT`, in which `M` means minutes.
    let mut prefix = "P";
    let mut total = 0_i64;
    for part in parts.split_inclusive(|character: char| character.is_ascii_alphabetic()) {
        if part.eq_ignore_ascii_case("T") {
            prefix = "PT";
            continue;
        }
        let amount = part.strip_prefix(['-', '+']).unwrap_or(part);
        // A second sign is an error. Rejecting it also ends the recursion through `duration_ms`.
        let ms = duration_ms(&format!("{prefix}{}", Some(amount).filter(|amount| !amount.contains(['-', '+']))?))?;
        total = total.checked_add(if part.starts_with('-') { -ms } else { ms })?;
    }
    total.checked_mul(sign)
}

/// The Unix milliseconds of such a number, of a date, of `now`, or of an age such as `15m`, `-1h` or `PT15M`.
pub fn time_ms(text: &str, now_ms: i64) -> Option<i64> {
    let text = text.trim();
    if let Ok(number) = text.parse::<i64>() {
        // ListOffsets gives negative timestamps other meanings, such as "latest", so they are rejected.
        return (number >= 0).then_some(number);
    }
    if text == "now" {
        return Some(now_ms);
    }
    // `+1h` is a time in the future, and `12:00:00` a time of day. Neither is an age.
    let age = duration_ms(text).filter(|_| !text.contains(['+', ':']));
    // An age counts backwards from now, with or without a minus sign.
    date_ms(text).or_else(|| Some(now_ms.saturating_sub(age?.saturating_abs()).max(0)))
}

/// The Unix milliseconds of `YYYY-MM-DD[THH:MM[:SS[.sss]]]`, followed by an offset (`Z`, `+02:00`), a time zone
/// (`[Europe/Prague]`) or neither. The default is UTC, as in Kafka's tools.
pub fn date_ms(text: &str) -> Option<i64> {
    let pieces = Pieces::parse(text).ok()?;
    let local = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    let time = match (pieces.to_numeric_offset(), pieces.to_time_zone().ok()?) {
        (None, Some(zone)) => zone.to_timestamp(local),
        // If the text has both an offset and a zone, the offset is used.
        (offset, _) => offset.unwrap_or(Offset::UTC).to_timestamp(local),
    };
    time.ok().map(Timestamp::as_millisecond)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_with_units_become_numbers_in_the_unit_of_their_key() {
        for (key, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("producer.override.linger.ms", " 1.5s", "1500"),
            ("log.retention.hours", "P2D", "48"),
            ("offsets.retention.minutes", "1h30m", "90"),
            ("quota.window.size.seconds", "2 min", "120"),
            ("retention.bytes", "1m", "1048576"),
            ("share.auto.offset.reset", "by_duration:1h", "by_duration:PT3600.000S"),
        ] {
            assert_eq!(plain(key, value), expected, "{key}");
        }
    }

    #[test]
    fn ambiguous_and_inexact_values_are_not_converted() {
        for value in ["-1", "007", "-1h", "1M", "1mo", "1y", "500us", "86,400s", "1.000s", "1:30:00", "7d # a week"] {
            assert_eq!(plain("retention.ms", value), value);
        }
        assert_eq!(plain("log.retention.hours", "90m"), "90m");
        assert_eq!(plain("broker.rack", "1d"), "1d");
        assert_eq!(plain("auto.offset.reset", "by_duration:PT1H"), "by_duration:PT1H");
    }

    #[test]
    fn sizes_are_printed_in_binary_units() {
        let printed = [0, 1023, 1024, 1536 << 20, u64::MAX].map(format_size);
        assert_eq!(printed, ["0 B", "1023 B", "1 KiB", "1.5 GiB", "16 EiB"]);
    }

    #[test]
    fn durations_are_printed_in_a_unit_that_they_reach_twice() {
        let printed = [-1, 119_999, 120_000, 7_199_000, 7_200_000, 172_800_000].map(format_duration);
        assert_eq!(printed, ["0 s", "119 s", "2 min", "119 min", "2 h", "2 days"]);
    }

    #[test]
    fn common_mistakes_are_named() {
        for (value, expected) in [("3 # few", "comment"), ("1,000", "thousands"), ("90m", "whole"), ("7d", "request")] {
            assert!(mistake("log.retention.hours", value).unwrap().contains(expected), "{value}");
        }
        assert_eq!([mistake("num.partitions", "many"), mistake("num.partitions", "1.0")], [None; 2]);
    }

    #[test]
    fn thousands_separators_need_groups_of_three() {
        for text in ["1,234,567", "1.234.567", "1 234 567", "1\u{a0}234\u{a0}567", "1'234'567"] {
            assert_eq!(without_separators(text).as_deref(), Some("1234567"), "{text}");
        }
        for text in ["", "1234", "1,23", "1234,567", "1,234.567", "0.500", ",234"] {
            assert_eq!(without_separators(text), None, "{text}");
        }
    }

    #[test]
    fn times_are_numbers_dates_or_ages() {
        let now = 86_400_000;
        for text in ["85500000", "1970-01-01T23:45", "15m", "-15m", "PT15M", "15 minutes ago"] {
            assert_eq!(time_ms(text, now), Some(85_500_000), "{text}");
        }
        assert_eq!([time_ms("now", now), time_ms("2d", now)], [Some(now), Some(0)]);
        for text in ["-5", "+1h", "12:00:00", "soon", ""] {
            assert_eq!(time_ms(text, now), None, "{text}");
        }
    }
}
