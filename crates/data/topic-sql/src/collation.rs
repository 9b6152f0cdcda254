//! The order of times, times of day and durations, which SQLite has as text.

use std::borrow::Cow;
use std::cmp::Ordering;

use crate::functions::nanos_of;

/// The length of `2026-01-31`.
pub(crate) const DATE_BYTES: usize = 10;
const SECOND_NANOS: i128 = 1_000_000_000;
/// The calendar repeats after 400 years.
const CYCLE_YEARS: i128 = 400;
const CYCLE_NANOS: i128 = 146_097 * 86_400 * SECOND_NANOS;

/// What a text stands for, in nanoseconds. Texts that the collation finds equal have the same measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Measure {
    Instant(i128),
    TimeOfDay(i128),
    Duration(i128),
}

impl Measure {
    pub(crate) fn of(text: &str) -> Option<Measure> {
        match text.as_bytes() {
            b"infinity" => Some(Measure::Instant(i128::MAX)),
            b"-infinity" => Some(Measure::Instant(i128::MIN)),
            [b'0'..=b'9' | b'+' | b'-', .., b's' | b'm' | b'h' | b'd'] => duration(text).map(Measure::Duration),
            [b'0'..=b'9' | b'+' | b'-', ..] => {
                // `nanos_of` reads a time that starts with a date with a four-digit year.
                let instant = nanos_of(text).or_else(|| distant_instant(text));
                instant.map(Measure::Instant).or_else(|| time_of_day(text).map(Measure::TimeOfDay))
            }
            // Without a time, such as `P7D`, it may be a product's code.
            [b'P', ..] if text.contains('T') => span_nanos(text).map(Measure::Duration),
            _ => None,
        }
    }
}

/// Orders times by their instants and durations by their lengths, whatever their forms are, and other texts by their
/// bytes. It is a total order, because it always agrees with that of the texts' [`sort_key`]s.
pub(crate) fn compare(left: &str, right: &str) -> Ordering {
    // The fast path: times with the same layout and without an offset sort by their bytes. A sign after the date starts
    // an offset.
    let has_same_form = left.len() == right.len()
        && left.bytes().zip(right.bytes()).all(|(a, b)| a == b || (a.is_ascii_digit() && b.is_ascii_digit()));
    if has_same_form && starts_with_date(left) && left.rfind(['+', '-']) < Some(DATE_BYTES) {
        return left.cmp(right);
    }

    match (Measure::of(left), Measure::of(right)) {
        (Some(Measure::Instant(left)), Some(Measure::Instant(right)))
        | (Some(Measure::TimeOfDay(left)), Some(Measure::TimeOfDay(right)))
        | (Some(Measure::Duration(left)), Some(Measure::Duration(right))) => left.cmp(&right),
        (left_measure, right_measure) => sort_key(left, left_measure).cmp(&sort_key(right, right_measure)),
    }
}

fn starts_with_date(text: &str) -> bool {
    matches!(text.as_bytes(), [b'0'..=b'9', _, _, _, b'-', _, _, b'-', _, _, ..])
}

/// The key by which texts of different kinds are compared, bytewise. All forms of one measure get the same key. That of
/// an instant in the years 0 to 9999 is its ISO 8601 text, so that the plain text `2026-02` sorts just before that
/// month's first moment. The second part breaks ties between plain texts, and is `None` for a measure.
fn sort_key(text: &str, measure: Option<Measure>) -> (Cow<'_, str>, Option<&str>) {
    // The key of a duration or of a time outside the usual range: its distance from the lowest `i128`, padded to 39
    // digits so that it sorts as a number. `-` sorts before all digits and `~` after them, and the letter after `-`
    // keeps instants and times of day apart.
    let distant = |prefix: &str, nanos: i128| format!("{prefix}{:039}", nanos.abs_diff(i128::MIN));
    let key = match measure {
        // The keys of times have a `T` after the date, so this text needs one to sort among them.
        None if starts_with_date(text) => return (text.replacen(' ', "T", 1).into(), Some(text)),
        None => return (text.into(), Some(text)),
        Some(Measure::Instant(nanos)) => {
            let epoch = jiff::civil::DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
            let seconds = i64::try_from(nanos.div_euclid(SECOND_NANOS)).ok();
            let time = seconds.and_then(|seconds| epoch.checked_add(jiff::SignedDuration::from_secs(seconds)).ok());
            match time.filter(|time| time.year() >= 0) {
                Some(time) => format!("{time}.{:09}", nanos.rem_euclid(SECOND_NANOS)),
                None => distant(if nanos < 0 { "-i" } else { "9999~" }, nanos),
            }
        }
        Some(Measure::TimeOfDay(nanos)) => match nanos.div_euclid(SECOND_NANOS) {
            // Below 100 hours, the hours have two digits.
            seconds @ 0..360_000 => {
                let [hours, minutes] = [seconds / 3_600, seconds / 60 % 60];
                format!("{hours:02}:{minutes:02}:{:02}.{:09}", seconds % 60, nanos % SECOND_NANOS)
            }
            _ => distant(if nanos < 0 { "-t" } else { "99~" }, nanos),
        },
        // The space sorts before all digits, so durations stay together, before the years and hours that start with 0.
        Some(Measure::Duration(nanos)) => distant("0 ", nanos),
    };
    (key.into(), None)
}

/// A time whose year has a sign, because it is not between 0 and 9999.
fn distant_instant(text: &str) -> Option<i128> {
    let year_digits = text.strip_prefix(['+', '-'])?.find('-').filter(|year_digits| *year_digits >= 4)?;
    let (year, rest) = text.split_at(1 + year_digits);
    let year = i128::from(year.parse::<i32>().ok()?);
    // The parser knows only four-digit years. So the year is moved by whole cycles into 2000 to 2399, and their length
    // is added back.
    let cycles = (year - 2000).div_euclid(CYCLE_YEARS);
    Some(nanos_of(&format!("{}{rest}", year - cycles * CYCLE_YEARS))? + cycles * CYCLE_NANOS)
}

/// `HH:MM[:SS[.fff]]`. MySQL's times can be negative, and longer than a day.
fn time_of_day(text: &str) -> Option<i128> {
    let (sign, text) = signed(text);
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    Some(sign * ((integer(hours)? * 60 + integer(minutes)?) * 60 * SECOND_NANOS + seconds_nanos(seconds)?))
}

/// `9.500s`, as schemas have it, `10.784ms`, as Go has it, or `1h30m`, as users write it.
fn duration(text: &str) -> Option<i128> {
    let (sign, text) = signed(text);
    // The comma of `1,500ms` may separate thousands.
    let of_units = || span_nanos(text).filter(|_| !text.contains(','));
    Some(sign * text.strip_suffix('s').and_then(seconds_nanos).or_else(of_units)?)
}

/// `1m30s`, or `PT1M30S` as Java and JSON Schema have it. Months and years have no fixed length.
fn span_nanos(text: &str) -> Option<i128> {
    let span = text.parse::<jiff::Span>().ok()?;
    Some(span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()?.as_nanos())
}

/// The sign as 1 or -1, and the text without it.
fn signed(text: &str) -> (i128, &str) {
    text.strip_prefix('-').map_or((1, text), |rest| (-1, rest))
}

/// The nanoseconds of `S[.fff]`. `None` with more than nine digits of fraction.
fn seconds_nanos(text: &str) -> Option<i128> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing_digits = 9_u32.checked_sub(fraction.len().try_into().ok()?)?;
    Some(integer(whole)? * SECOND_NANOS + integer(fraction)? * 10_i128.pow(missing_digits))
}

/// Only digits count, although Rust's parser also accepts a plus sign.
fn integer(digits: &str) -> Option<i128> {
    digits.parse::<u64>().ok().filter(|_| !digits.starts_with('+')).map(i128::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_of_all_kinds_have_one_order() {
        let texts = "|-|NA|5|50x|9s|10s|1m90s|2m10s|PT1M|60s|-3s|09:00|9:30|100:00:00|-01:00:00|13|2026|2026-02|\
            2026-01-31|2026-01-31 12:00|2026-01-31 99:00|2026-01-31T11:00|2026-02-01T00:30+02:00|2026-01-31T23:00:00Z|\
            2026-13-45|9999-12-31|+10000-01-01|-0043-03-15|infinity|-infinity|item";
        let texts: Vec<&str> = texts.split('|').collect();
        for left in &texts {
            for right in &texts {
                let of_keys = sort_key(left, Measure::of(left)).cmp(&sort_key(right, Measure::of(right)));
                assert_eq!(compare(left, right), of_keys, "{left} and {right}");
            }
        }
        assert!(compare("2026-01-31 23:00", "2026-02").is_lt() && compare("2026-02", "2026-02-01").is_lt());
    }

    #[test]
    fn each_type_is_ordered_by_its_values() {
        let times = [
            "-infinity",
            "-4712-01-01",
            "-0043-03-15T12:00:00",
            "-0042-03-15T11:00:00",
            "2026-01-31",
            "2026-01-31T00:00:00.500Z",
            "2026-01-31 02:00+01:00",
            "9999-12-31",
            "+10000-01-01",
            "infinity",
        ];
        let times_of_day =
            ["-838:59:59", "-02:00:00", "-01:00:00", "09:00", "09:00:00.000001", "24:00:00", "100:00:00"];
        let durations = [
            "-10s",
            "-9s",
            "-8s",
            "0.000001s",
            "250µs",
            "10.784ms",
            "10.9ms",
            "0.030s",
            "500ms",
            "9.500s",
            "10s",
            "PT11S",
            "1m",
            "PT1M30S",
            "120s",
            "1d",
            "P1DT1H",
        ];
        for texts in [&times[..], &times_of_day, &durations] {
            for (left_position, left) in texts.iter().enumerate() {
                for (right_position, right) in texts.iter().enumerate() {
                    assert_eq!(compare(left, right), left_position.cmp(&right_position), "{left} and {right}");
                }
            }
        }
        assert_eq!([compare("120s", "2m"), compare("09:00", "09:00:00")], [Ordering::Equal; 2]);
    }
}
