//! The duration in `by_duration:`, for consumers and for share groups.

use std::time::Duration;

/// The limit on a number that is not written as plain digits, such as `1e3`.
const MAX_FLOAT: f64 = 1e9;

/// Parses an unsigned ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT2H3M4.5S`. It ignores case,
/// and each number may have a fraction. The milliseconds of the result fit an `i64`.
pub fn iso_duration(text: &str) -> Option<Duration> {
    let text = text.to_ascii_uppercase();
    // `P` alone, or a `T` without a time after it, is not a duration.
    let parts = text.strip_prefix('P').filter(|parts| !parts.is_empty() && !parts.ends_with('T'))?;
    let (days, time) = parts.split_once('T').unwrap_or((parts, ""));

    let days = sum(days, &[('D', 86_400)])?;
    let time = sum(time, &[('H', 3_600), ('M', 60), ('S', 1)])?;
    days.checked_add(time).filter(|total| i64::try_from(total.as_millis()).is_ok())
}

/// Adds up numbers with units. `units` has each letter with its seconds, in the required order.
fn sum(mut text: &str, units: &[(char, u32)]) -> Option<Duration> {
    let mut total = Duration::ZERO;
    for &(letter, unit_seconds) in units {
        if let Some((number, rest)) = text.split_once(letter) {
            total = total.checked_add(amount(number, unit_seconds)?)?;
            text = rest;
        }
    }
    // Any remaining text has an unknown unit, or has its units in the wrong order.
    text.is_empty().then_some(total)
}

/// The duration of `number` units. `None` if the number is malformed, negative or too large.
fn amount(number: &str, unit_seconds: u32) -> Option<Duration> {
    let float: f64 = number.parse().ok()?;
    let scaled = |count: f64| Duration::from_secs_f64(count * f64::from(unit_seconds));
    // A number with a sign or an exponent, such as `+1e3`, is accepted too, and is read as a float. The range excludes
    // NaN, negative and huge numbers, for which `from_secs_f64` would panic.
    if !number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.') {
        return (0.0..=MAX_FLOAT).contains(&float).then(|| scaled(float));
    }

    // The parts are converted separately, because one float would round a long number.
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    // The added zeros allow an empty part, as in `.5` or `5.`.
    let whole: u64 = format!("0{whole}").parse().ok()?;
    let fraction: f64 = format!("0.{fraction}0").parse().ok()?;
    Duration::from_secs(whole).checked_mul(unit_seconds)?.checked_add(scaled(fraction))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fractions_floats_and_long_numbers_are_exact() {
        for (text, ms) in [
            ("P1.5D", 129_600_000),
            ("pt1.5m", 90_000),
            ("PT.5S", 500),
            ("PT5.S", 5_000),
            ("PT+1e3S", 1_000_000),
            ("PT1.001S", 1_001),
            ("PT0.999999999S", 999),
            ("PT9223372036854775.807S", 9_223_372_036_854_775_807),
        ] {
            assert_eq!(iso_duration(text).map(|it| it.as_millis()), Some(ms), "{text}");
        }
        for text in ["PT9223372036854775.808S", "P1e10D", "PTinfS", "PTnanS", "PT1.2.3S", "PTS", "P1W"] {
            assert_eq!(iso_duration(text), None, "{text}");
        }
    }
}
