//! Numbers, sizes and times as text. Templates call these as `{{ fmt::bytes(row.size) }}`. `None` is shown as a dash.

const UNKNOWN: &str = "–";

/// A number, a reference to one, or an optional one.
pub(crate) trait Number {
    fn value(&self) -> Option<f64>;
}

macro_rules! numbers {
    ($($type:ty),*) => {
        $(impl Number for $type {
            fn value(&self) -> Option<f64> {
                Some(*self as f64).filter(|value| value.is_finite())
            }
        })*
    };
}
numbers!(i16, i32, i64, u16, u32, u64, usize, f32, f64);

impl<N: Number> Number for &N {
    fn value(&self) -> Option<f64> {
        (**self).value()
    }
}

impl<N: Number> Number for Option<N> {
    fn value(&self) -> Option<f64> {
        self.as_ref()?.value()
    }
}

fn show(number: Option<f64>, text: fn(f64) -> String) -> String {
    number.map_or_else(|| UNKNOWN.to_owned(), text)
}

/// `1,234,567`. Exact up to 2^53.
pub(crate) fn count(number: impl Number) -> String {
    show(number.value(), grouped)
}

/// `1 topic`, `2,000 topics`.
pub(crate) fn plural(number: impl Number, noun: &str) -> String {
    format!("{} {noun}{}", count(&number), if number.value() == Some(1.0) { "" } else { "s" })
}

/// `0.25`, `12.5`, `1.23k`, `45M`.
pub(crate) fn compact(number: impl Number) -> String {
    show(number.value(), |value| scaled(value, 1000.0, &["", "k", "M", "G", "T"]))
}

/// `512 B`, `1.5 MiB`.
pub(crate) fn bytes(number: impl Number) -> String {
    show(number.value(), |value| scaled(value, 1024.0, &[" B", " KiB", " MiB", " GiB", " TiB", " PiB", " EiB"]))
}

/// `1.5 MiB/s`.
pub(crate) fn byte_rate(number: impl Number) -> String {
    show(number.value(), |value| bytes(value) + "/s")
}

/// `1.23k/s`.
pub(crate) fn rate(number: impl Number) -> String {
    show(number.value(), |value| compact(value) + "/s")
}

/// A fraction of one as `12.5%`.
pub(crate) fn percent(number: impl Number) -> String {
    show(number.value(), |value| three_digits(value * 100.0) + "%")
}

/// Milliseconds as `250 ms`, `1.5 s`, `4 min 23 s`, `3 h` or `7 days 2 h`.
pub(crate) fn duration(millis: impl Number) -> String {
    show(millis.value(), |millis| {
        // A value below 10 keeps up to two decimal places, and any other is rounded to a whole number.
        let short = |value: f64| three_digits(if value.abs() < 10.0 { value } else { value.round() });
        // Each limit is half of the smaller unit below 1 min, 1 h or 48 h, so that no rounded value reaches the next
        // form. `unit` is the smaller unit in milliseconds, and `per_large` is how many of it make the larger one.
        let (unit, per_large, [large_name, small_name]) = match millis.abs() {
            ..1e3 => return short(millis) + " ms",
            ..59.5e3 => return short(millis / 1e3) + " s",
            ..3599.5e3 => (1e3, 60.0, ["min", "s"]),
            ..172_770e3 => (60e3, 60.0, ["h", "min"]),
            _ => (3600e3, 24.0, ["days", "h"]),
        };
        let small_units = (millis / unit).round();
        let large = format!("{} {large_name}", grouped((small_units / per_large).trunc()));
        let rest = (small_units % per_large).abs();
        if rest == 0.0 { large } else { format!("{large} {rest} {small_name}") }
    })
}

/// Milliseconds since 1970 as `2026-01-31 12:00:00`, in UTC.
pub(crate) fn time(millis: impl Number) -> String {
    timestamp(millis.value(), "%Y-%m-%d %H:%M:%S")
}

/// Milliseconds since 1970 as `12:00`, in UTC.
pub(crate) fn clock(millis: impl Number) -> String {
    timestamp(millis.value(), "%H:%M")
}

/// Milliseconds since 1970 as `3 min ago`.
pub(crate) fn ago(millis: impl Number) -> String {
    show(millis.value(), |millis| match runtime::Clock::system().now_ms() as f64 - millis {
        // A time more than five seconds in the future is shown as a date. A smaller lead counts as now.
        ..-5e3 => time(millis),
        ..1e3 => "just now".to_owned(),
        age @ ..60e3 => format!("{} s ago", (age / 1e3).floor()),
        age @ ..3600e3 => format!("{} min ago", (age / 60e3).floor()),
        age => duration(age) + " ago",
    })
}

/// A message in pieces. Every second one was between backticks.
pub(crate) fn pieces(text: impl AsRef<str>) -> Vec<String> {
    text.as_ref().split('`').map(str::to_owned).collect()
}

/// Formats a time in UTC. A negative one is unknown.
fn timestamp(millis: Option<f64>, pattern: &str) -> String {
    let time = millis.filter(|ms| *ms >= 0.0).and_then(|ms| jiff::Timestamp::from_millisecond(ms as i64).ok());
    time.map_or_else(|| UNKNOWN.to_owned(), |time| time.strftime(pattern).to_string())
}

/// A rounded number with commas between the thousands.
fn grouped(number: f64) -> String {
    let digits = format!("{:.0}", number.abs());
    // A negative number that rounds to 0 gets no sign.
    let mut text = String::from(if number <= -0.5 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A number in the largest of `units` that it reaches. Each unit is `step` times the previous one.
fn scaled(mut number: f64, step: f64, units: &[&str]) -> String {
    let mut index = 0;
    // A number that would be rounded up to `step` takes the next unit too.
    while number.abs() >= step - 0.5 && index + 1 < units.len() {
        number /= step;
        index += 1;
    }
    three_digits(number) + units[index]
}

/// A number with at most three significant digits and no final zeros. From 100 on, it has all its whole digits.
fn three_digits(number: f64) -> String {
    let text = match number.abs() {
        ..10.0 => format!("{number:.2}"),
        ..100.0 => format!("{number:.1}"),
        _ => return grouped(number),
    };
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_short_and_unknown_ones_are_a_dash() {
        assert_eq!([count(-1_234_567), count(0), count(None::<i64>), count(f64::NAN)], ["-1,234,567", "0", "–", "–"]);
        assert_eq!([bytes(0), bytes(1536), bytes(10 << 20), compact(999_999)], ["0 B", "1.5 KiB", "10 MiB", "1M"]);
        assert_eq!([duration(250), duration(1500), duration(604_800_000)], ["250 ms", "1.5 s", "7 days"]);
        let durations = [262_800, 3_636_000, 3_599_900, 180_000_000].map(duration);
        assert_eq!(durations, ["4 min 23 s", "1 h 1 min", "1 h", "2 days 2 h"]);
        assert_eq!([time(86_400_000), time(-1), time(i64::MAX)], ["1970-01-02 00:00:00", "–", "–"]);
    }
}
