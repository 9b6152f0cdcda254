//! Dates and times as programs write them into files. Only forms with one meaning are read without a given format.

use jiff::civil::{DateTime, Time};
use jiff::fmt::strtime;
use jiff::fmt::temporal::Pieces;
use jiff::{SignedDuration, Timestamp};

const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);
const DATE_FORMATS: [&str; 13] = [
    "%Y-%m-%d %H:%M:%S%.f %z",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%d %H:%M",
    "%Y-%m-%d",
    "%Y/%m/%d %H:%M:%S%.f",
    "%Y/%m/%d %H:%M",
    "%Y/%m/%d",
    "%d-%b-%Y",
    "%d %b %Y",
    "%d %B %Y",
    "%b %d %Y",
    "%b %d, %Y",
    "%B %d, %Y",
];
const CLOCK_FORMATS: [&str; 4] = ["%H:%M:%S%.f", "%H:%M", "%I:%M:%S %p", "%I:%M %p"];
/// `%Y` also accepts two digits, which would give a year of antiquity.
const MIN_FORMATTED_YEAR: i16 = 1000;

/// A date with a time of day, which is midnight if none was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrittenTime {
    /// The nanoseconds since 1970, in UTC if there is a zone.
    pub nanos: i128,
    /// Whether the text has an offset or a time zone.
    pub has_zone: bool,
}

impl WrittenTime {
    /// Reads one of `formats`, which are in the notation of `strptime`, or ISO 8601, or another unambiguous form.
    pub fn parse(text: &str, formats: &[String]) -> Option<WrittenTime> {
        // The parser would turn a leap second into the second before it.
        if text.contains(":60") {
            return None;
        }
        if let Some(time) = formats.iter().find_map(|format| formatted(text, format)) {
            return Some(time);
        }
        let utc = text.strip_suffix(" UTC");
        let text = utc.unwrap_or(text);
        let time = iso(text).or_else(|| DATE_FORMATS.iter().find_map(|format| formatted(text, format)))?;
        Some(WrittenTime { has_zone: time.has_zone || utc.is_some(), ..time })
    }

    /// Reads a time of day, as that time on the first day of 1970.
    pub fn parse_clock(text: &str, formats: &[String]) -> Option<WrittenTime> {
        let mut formats = formats.iter().map(String::as_str).chain(CLOCK_FORMATS);
        let time = formats.find_map(|format| {
            let parsed = strtime::parse(format, text).ok()?;
            // A caller's format may also be one for dates or for zoned times, which are no times of day.
            let is_clock = parsed.hour().is_some() && parsed.day().is_none() && parsed.offset().is_none();
            parsed.to_time().ok().filter(|_| is_clock && !text.contains(":60"))
        })?;
        Some(WrittenTime { nanos: time.duration_since(Time::midnight()).as_nanos(), has_zone: false })
    }

    /// `2026-01-31T12:00:00.5`, without a zone. `None` outside the years 0 to 9999.
    pub fn to_iso(self) -> Option<String> {
        let seconds = i64::try_from(self.nanos.div_euclid(1_000_000_000)).ok()?;
        let since_epoch = SignedDuration::new(seconds, self.nanos.rem_euclid(1_000_000_000) as i32);
        EPOCH.checked_add(since_epoch).ok().filter(|time| time.year() >= 0).map(|time| time.to_string())
    }

    /// A date and time without a zone, or at a fixed offset from UTC.
    fn of_civil(time: DateTime, offset_seconds: Option<i32>) -> WrittenTime {
        let offset_nanos = i128::from(offset_seconds.unwrap_or(0)) * 1_000_000_000;
        WrittenTime { nanos: time.duration_since(EPOCH).as_nanos() - offset_nanos, has_zone: offset_seconds.is_some() }
    }

    fn of_instant(time: Timestamp) -> WrittenTime {
        WrittenTime { nanos: time.as_nanosecond(), has_zone: true }
    }
}

/// Reads ISO 8601, with an optional offset and an optional zone in brackets. If it has both, the offset counts.
fn iso(text: &str) -> Option<WrittenTime> {
    let pieces = Pieces::parse(text).ok()?;
    let civil = pieces.date().to_datetime(pieces.time().unwrap_or(Time::midnight()));
    match (pieces.to_numeric_offset(), pieces.to_time_zone().ok()?) {
        (None, Some(zone)) => zone.to_timestamp(civil).ok().map(WrittenTime::of_instant),
        (offset, _) => Some(WrittenTime::of_civil(civil, offset.map(|offset| offset.seconds()))),
    }
}

/// Reads a text in one `strptime` format. `None` if it does not match.
fn formatted(text: &str, format: &str) -> Option<WrittenTime> {
    // `%s` is whole seconds since 1970, so a fraction is read separately, and padded to nanoseconds.
    if let ("%s", Some((seconds, fraction))) = (format, text.split_once('.')) {
        let is_fraction = fraction.len() <= 9 && fraction.bytes().all(|byte| byte.is_ascii_digit());
        let nanos: i128 = format!("{fraction:0<9}").parse().ok().filter(|_| is_fraction)?;
        let whole = formatted(seconds, format)?;
        // The fraction has the sign of the whole text, so `-0.5` is half a second before 1970.
        return Some(WrittenTime { nanos: whole.nanos + if text.starts_with('-') { -nanos } else { nanos }, ..whole });
    }

    let mut parsed = strtime::parse(format, text).ok()?;
    // If the format has no other directives than years and months, the text stands for the first day of that period.
    if format.split('%').skip(1).all(|directive| directive.starts_with(['Y', 'y', 'm', 'b', 'B'])) {
        parsed.set_month(parsed.month().or(Some(1))).ok()?;
        parsed.set_day(Some(1)).ok()?;
    }

    // The instant comes from `%s` or from a named zone if the text has one, and else from the date and an optional
    // offset.
    if parsed.timestamp().is_some() {
        return parsed.to_timestamp().ok().map(WrittenTime::of_instant);
    }
    if parsed.iana_time_zone().is_some() {
        return parsed.to_zoned_datetime().ok().map(|zoned| WrittenTime::of_instant(zoned.timestamp()));
    }
    let civil = parsed.to_datetime().ok().filter(|time| time.year() >= MIN_FORMATTED_YEAR)?;
    Some(WrittenTime::of_civil(civil, parsed.offset().map(|offset| offset.seconds())))
}
