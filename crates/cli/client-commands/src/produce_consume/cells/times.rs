//! Dates and times in cells, and the numbers that cannot be meant as one.
//!
//! A `Notation` has the flags that say how a file writes its values, such as `--date-format`. `Notes` collects the
//! assumptions that were made about a column, each of which becomes one warning.

use record_filter::WrittenTime;

use super::numbers::Number;
use super::{Notation, Notes};

/// In nanoseconds, as are all units here.
pub(in crate::produce_consume) const MILLISECOND: i128 = 1_000_000;
const DAY: i128 = 86_400_000 * MILLISECOND;
/// The milliseconds from 1970 to 1973 and to 2200. Today's time in seconds or in microseconds is outside.
const PLAUSIBLE_MS: std::ops::Range<i128> = 100_000_000_000..7_258_118_400_000;
pub(in crate::produce_consume) const AS_DATE: &str = "write it as a date, in pandas with to_json(date_format=\"iso\")";
const FAR_TIME: &str = "a number is a time before 1740 or after 2199; check its unit";
/// The days from 1970 to the year 10000.
const MAX_DAYS: i128 = 2_932_897;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum TimeKind {
    Date,
    /// A time of day.
    Clock,
    /// A timestamp in UTC.
    Instant,
    /// A timestamp without a time zone.
    Local,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TimeType {
    kind: TimeKind,
    /// In nanoseconds.
    unit: i128,
}

/// Checks the value of `--date-format`.
pub(super) fn format(text: &str) -> Result<String, String> {
    // The second one would replace the month.
    if text.matches("%m").count() > 1 {
        return Err("%m, the month, is given twice; minutes are %M".to_owned());
    }
    let advice = "expected the notation of strptime, such as '%d.%m.%Y %H:%M:%S' for 31.01.2026 12:30:00";
    if text.contains('%') { Ok(text.to_owned()) } else { Err(advice.to_owned()) }
}

/// The timestamp of a record. The error continues a sentence about the cell.
pub(in crate::produce_consume) fn timestamp_ms(
    text: &str,
    notation: &Notation,
    notes: &mut Notes,
) -> Result<i64, String> {
    let nanos = TimeType::new(TimeKind::Instant, MILLISECOND).read(text, notation, notes)?.nanos;
    if nanos % MILLISECOND != 0 {
        notes.add("the timestamp of a record keeps only milliseconds");
    }
    let milliseconds = i64::try_from(nanos / MILLISECOND).ok().filter(|_| nanos >= 0);
    milliseconds.ok_or_else(|| "is before 1970, which the timestamp of a record cannot be".to_owned())
}

impl TimeType {
    pub(in crate::produce_consume) const DATE: TimeType = TimeType { kind: TimeKind::Date, unit: DAY };

    pub(in crate::produce_consume) fn new(kind: TimeKind, unit: i128) -> TimeType {
        TimeType { kind, unit }
    }

    /// The text that the encoders read. The error continues a sentence about the cell.
    pub(super) fn to_iso(self, text: &str, notation: &Notation, notes: &mut Notes) -> Result<String, String> {
        let time = self.read(text, notation, notes)?;
        self.check_precision(time)?;
        let iso = time.to_iso().ok_or("is outside the years 0 to 9999")?;
        let (date, clock) = iso.split_once('T').unwrap_or_default();
        Ok(match self.kind {
            TimeKind::Date => date.to_owned(),
            TimeKind::Clock => clock.to_owned(),
            TimeKind::Instant => iso + "Z",
            TimeKind::Local => iso,
        })
    }

    /// Whether the text is a date, or a timestamp with a zone, in the form that JSON Schema requires.
    pub(in crate::produce_consume) fn is_rfc_3339(self, text: &str) -> bool {
        let has_form = match (self.kind, text.as_bytes()) {
            (TimeKind::Date, date) => matches!(date, [_, _, _, _, b'-', _, _, b'-', _, _]),
            (_, [_, _, _, _, b'-', _, _, b'-', _, _, b'T' | b't', _, _, b':', _, _, b':', _, _, zone @ ..]) => {
                matches!(zone, [.., b'Z' | b'z'] | [.., b'+' | b'-', _, _, b':', _, _])
            }
            _ => false,
        };
        // The empty list allows no `--date-format`, so only the built-in forms count.
        has_form && self.parse(text, &[]).is_some()
    }

    /// The JSON of a `google.type.Date` or a `google.type.TimeOfDay`.
    pub(super) fn to_parts(self, text: &str, notation: &Notation, notes: &mut Notes) -> Result<String, String> {
        let iso = self.to_iso(text, notation, notes)?;
        let (whole, fraction) = iso.split_once('.').unwrap_or((&iso, ""));
        // Pad the fraction to nine digits.
        let nanos = format!("{fraction:0<9}");
        let names = match self.kind {
            TimeKind::Date => &["year", "month", "day"][..],
            _ => &["hours", "minutes", "seconds", "nanos"],
        };
        let member =
            |(name, digits): (&&str, &str)| format!("\"{name}\":{}", digits.parse::<u32>().unwrap_or_default());
        let members: Vec<String> = names.iter().zip(whole.split(['-', ':']).chain([&*nanos])).map(member).collect();
        Ok(format!("{{{}}}", members.join(",")))
    }

    /// Why this number is probably not meant as a time of this type.
    /// The number counts this type's unit. `None` if it is plausible.
    pub(in crate::produce_consume) fn doubt(self, number: i128) -> Option<String> {
        let nanos = number.saturating_mul(self.unit);
        let (is_plausible, origin) = match self.kind {
            TimeKind::Date => (number.abs() < MAX_DAYS, "1970"),
            TimeKind::Clock => ((0..DAY).contains(&nanos), "midnight"),
            TimeKind::Instant | TimeKind::Local => (PLAUSIBLE_MS.contains(&(nanos / MILLISECOND).abs()), "1970"),
        };
        if is_plausible {
            return None;
        }
        let meaning = match (WrittenTime { nanos, has_zone: false }).to_iso() {
            _ if self.kind == TimeKind::Clock => "is outside the day".to_owned(),
            Some(iso) => format!("is in the year {}", &iso[..4]),
            None => "is outside the years 0 to 9999".to_owned(),
        };
        Some(format!("counts {} since {origin}, so it {meaning}", self.unit_name()))
    }

    /// Whether a number that [`Self::doubt`] rejects commonly stands for "no time" or "no end", as 9999-12-31 does.
    pub(in crate::produce_consume) fn is_placeholder(self, number: i64) -> bool {
        let time = WrittenTime { nanos: i128::from(number).saturating_mul(self.unit), has_zone: true };
        let is_far = matches!(self.kind, TimeKind::Instant | TimeKind::Local)
            && (time.nanos / MILLISECOND).abs() >= PLAUSIBLE_MS.end
            && time.to_iso().is_some();
        is_far || [0, -1, i64::MIN, i64::MAX].contains(&number)
    }

    fn parse(self, text: &str, formats: &[String]) -> Option<WrittenTime> {
        match self.kind {
            TimeKind::Clock => WrittenTime::parse_clock(text, formats),
            _ => WrittenTime::parse(text, formats),
        }
    }

    /// Reads a cell as a written time, as seconds since 1970 with `%s`, or else as a count in the field's unit.
    fn read(self, text: &str, notation: &Notation, notes: &mut Notes) -> Result<WrittenTime, String> {
        // Without a format, a number is never a timestamp in writing, so the search through the formats is saved.
        let is_count = matches!(self.kind, TimeKind::Instant | TimeKind::Local)
            && notation.date_format.is_empty()
            && text.bytes().all(|byte| byte.is_ascii_digit());
        let parsed = if is_count { None } else { self.parse(text, &notation.date_format) };
        let seconds = self.declared_seconds(text, notation);
        // `parse` rejects the last day of 9999 as `%s`, but that day often stands for "no end", so `seconds` covers it.
        let Some(time) = parsed.or_else(|| seconds.filter(|time| time.to_iso().is_some())) else {
            let time = self.read_count(text, notation, notes)?;
            if seconds.is_some() {
                notes.add("a number that is too large for seconds is read in the field's unit");
            }
            return Ok(time);
        };
        if seconds == Some(time) && (time.nanos / MILLISECOND).abs() >= PLAUSIBLE_MS.end {
            notes.add(FAR_TIME);
        }
        match (self.kind, time.has_zone) {
            (TimeKind::Instant, false) => notes.add("a time without a zone is read as UTC"),
            // Seconds since 1970 name no zone.
            (TimeKind::Date | TimeKind::Local, true) if text.parse::<f64>().is_err() => {
                return Err("has a time zone, which the field cannot hold".to_owned());
            }
            _ => {}
        }
        Ok(time)
    }

    /// An integer as seconds since 1970, if `--date-format %s` is given.
    fn declared_seconds(self, text: &str, notation: &Notation) -> Option<WrittenTime> {
        if self.kind == TimeKind::Clock || !notation.date_format.iter().any(|format| format == "%s") {
            return None;
        }
        let seconds = text.parse::<i64>().ok()?;
        Some(WrittenTime { nanos: i128::from(seconds) * 1_000 * MILLISECOND, has_zone: true })
    }

    /// Reads a cell that matches no date format as a count of the field's unit since 1970. Only a timestamp is read
    /// that way: a number for a date or a time of day could be in any unit, and spreadsheets count days from 1900.
    /// Everything else gets an error with advice, which continues a sentence about the cell.
    fn read_count(self, text: &str, notation: &Notation, notes: &mut Notes) -> Result<WrittenTime, String> {
        // `notation` has the file's decimal mark. A number with a fraction fails like any text that is no number.
        let number = Number::parse(text, notation).and_then(|number| number.to_integer());
        let (example, format) = match (self.kind, number) {
            (TimeKind::Instant | TimeKind::Local, Ok(number)) => {
                let time = WrittenTime { nanos: number.saturating_mul(self.unit), has_zone: true };
                // Twelve digits that start with 19 or 20 may be a date and a time, such as 202603041230.
                if text.len() == 12 && ("19".."21").contains(&text) {
                    notes.add("12 digits are read as a count since 1970; for a date, add --date-format %Y%m%d%H%M");
                }
                return match self.doubt(number) {
                    None => Ok(time),
                    // A time up to the year 9999 gets only a warning, because 9999-12-31 often stands for "no end".
                    // Today's time in a unit that is 1,000 times too fine lies beyond that year, so it still fails.
                    Some(_) if (time.nanos / MILLISECOND).abs() >= PLAUSIBLE_MS.end && time.to_iso().is_some() => {
                        notes.add(FAR_TIME);
                        Ok(time)
                    }
                    // The number would be plausible as seconds.
                    Some(doubt) if PLAUSIBLE_MS.contains(&number.saturating_mul(1_000)) => {
                        Err(format!("{doubt}; write it as a date, or for seconds add --date-format %s"))
                    }
                    Some(doubt) => Err(format!("{doubt}; {AS_DATE}")),
                };
            }
            (TimeKind::Date, _) => ("a date such as 2026-03-04", "%d/%m/%Y"),
            (TimeKind::Clock, _) => ("a time such as 12:30:00", "%H.%M"),
            _ => ("a timestamp such as 2026-03-04 12:30:00", "%d/%m/%Y %H:%M"),
        };
        Err(match notation.date_format.is_empty() {
            true => format!("is not {example}; name its form, as in --date-format '{format}'"),
            false => format!("is not {example}, and does not match --date-format"),
        })
    }

    /// Fails if the time is not a whole number of the field's unit.
    fn check_precision(self, time: WrittenTime) -> Result<(), String> {
        match self.kind {
            _ if time.nanos % self.unit == 0 => Ok(()),
            TimeKind::Date => Err("has a time of day, which a date cannot hold".to_owned()),
            _ => Err(format!(
                "has more digits than the field's {}; round it, or give the field a finer unit",
                self.unit_name()
            )),
        }
    }

    /// The digits of a second's fraction. `None` for a date.
    pub(in crate::produce_consume) fn digits(self) -> Option<usize> {
        (self.kind != TimeKind::Date).then(|| 9 - self.unit.ilog10() as usize)
    }

    fn unit_name(self) -> &'static str {
        match self.unit {
            DAY => "days",
            MILLISECOND => "milliseconds",
            1 => "nanoseconds",
            _ => "microseconds",
        }
    }
}
