//! Java's date patterns in configurations: those of `SimpleDateFormat` and of Joda-Time, in US English.

use std::fmt::Write;

use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Span, Timestamp};

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];
const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// The abbreviations of time zones that the parser knows, with their offsets in hours.
const ZONES: [(&str, i32); 14] = [
    ("UTC", 0),
    ("GMT", 0),
    ("CEST", 2),
    ("CET", 1),
    ("EDT", -4),
    ("EST", -5),
    ("CDT", -5),
    ("CST", -6),
    ("MDT", -6),
    ("MST", -7),
    ("PDT", -7),
    ("PST", -8),
    ("JST", 9),
    ("Z", 0),
];

/// What a pattern letter stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Era,
    Year,
    /// The year of a week that starts on Sunday; week 1 contains January 1.
    WeekYear,
    Week,
    IsoWeekYear,
    IsoWeek,
    /// The week within the month. Weeks start on Sunday, and week 1 contains the month's first day.
    WeekOfMonth,
    /// Which occurrence of its weekday a day is within the month, such as 2 for the second Friday.
    WeekdayInMonth,
    Month,
    MonthName,
    Day,
    DayOfYear,
    /// 1 for Monday to 7 for Sunday.
    Weekday,
    WeekdayName,
    AmPm,
    /// An hour on a clock with `hours` hours that starts at `first`.
    Hour {
        hours: i64,
        first: i64,
    },
    Minute,
    Second,
    Millisecond,
    /// The decimal digits of a second, as in Joda-Time. In `SimpleDateFormat`, the same letter counts milliseconds.
    Fraction,
    ZoneName,
    ZoneId,
    Offset {
        /// The separator between the hours and the minutes. `None` omits the minutes.
        minutes: Option<&'static str>,
        /// Whether an offset of zero is written as `Z`.
        zero_is_z: bool,
    },
}

impl Unit {
    /// The unit of a letter that is repeated `count` times. `None` if it is not supported in this dialect.
    fn of(letter: char, count: usize, is_joda: bool) -> Option<Unit> {
        let offset = |minutes, zero_is_z| Unit::Offset { minutes, zero_is_z };
        Some(match (letter, is_joda, count) {
            ('G', ..) => Unit::Era,
            ('y', ..) | ('Y', true, _) => Unit::Year,
            ('Y', false, _) => Unit::WeekYear,
            ('x', true, _) => Unit::IsoWeekYear,
            ('w', true, _) => Unit::IsoWeek,
            ('w', false, _) => Unit::Week,
            ('W', false, _) => Unit::WeekOfMonth,
            ('F', false, _) => Unit::WeekdayInMonth,
            ('M' | 'L', _, ..3) => Unit::Month,
            ('M' | 'L', ..) => Unit::MonthName,
            ('d', ..) => Unit::Day,
            ('D', ..) => Unit::DayOfYear,
            ('u', false, _) | ('e', true, _) => Unit::Weekday,
            ('E', ..) => Unit::WeekdayName,
            ('a', ..) => Unit::AmPm,
            ('H', ..) => Unit::Hour { hours: 24, first: 0 },
            ('k', ..) => Unit::Hour { hours: 24, first: 1 },
            ('K', ..) => Unit::Hour { hours: 12, first: 0 },
            ('h', ..) => Unit::Hour { hours: 12, first: 1 },
            ('m', ..) => Unit::Minute,
            ('s', ..) => Unit::Second,
            ('S', false, _) => Unit::Millisecond,
            ('S', true, _) => Unit::Fraction,
            ('z', ..) => Unit::ZoneName,
            ('Z', true, 3..) => Unit::ZoneId,
            // The offsets look like `+01:00` for `ZZ` and `XXX`, `+0100` for `Z` and `XX`, and `+01` for `X`.
            ('Z', true, 2) => offset(Some(":"), false),
            ('Z', ..) => offset(Some(""), false),
            ('X', false, 1) => offset(None, true),
            ('X', false, 2) => offset(Some(""), true),
            ('X', false, 3) => offset(Some(":"), true),
            _ => return None,
        })
    }

    fn is_number(self) -> bool {
        use Unit::*;
        !matches!(self, Era | MonthName | WeekdayName | AmPm | ZoneName | ZoneId | Offset { .. })
    }
}

#[derive(Clone, Copy, Debug)]
enum Part {
    Literal(char),
    /// A unit, and how often its letter is repeated.
    Unit(Unit, usize),
}

/// A date pattern such as `yyyy-MM-dd'T'HH:mm`. It uses the Gregorian calendar for all years from -9999 to 9999.
#[derive(Clone, Debug)]
pub struct DatePattern {
    text: String,
    parts: Vec<Part>,
}

impl DatePattern {
    /// Compiles a pattern of Java's `SimpleDateFormat`, in which `Y` is the week year. The error is a message.
    pub fn new(pattern: &str) -> Result<DatePattern, String> {
        DatePattern::compile(pattern, false)
    }

    /// Compiles a pattern of Joda-Time, in which `Y` is the calendar year. The error is a message.
    pub fn joda(pattern: &str) -> Result<DatePattern, String> {
        DatePattern::compile(pattern, true)
    }

    /// Splits a pattern into literal characters and runs of one letter.
    fn compile(pattern: &str, is_joda: bool) -> Result<DatePattern, String> {
        let mut parts = Vec::new();
        let mut letters = pattern.chars().peekable();
        let mut is_quoted = false;
        while let Some(letter) = letters.next() {
            match letter {
                // A single quote starts or ends quoted text. Of two quotes, the guard consumes one and the next arm
                // keeps the other as a literal.
                '\'' if letters.next_if_eq(&'\'').is_none() => is_quoted = !is_quoted,
                _ if is_quoted || !letter.is_ascii_alphabetic() => parts.push(Part::Literal(letter)),
                _ => {
                    let count = 1 + std::iter::from_fn(|| letters.next_if_eq(&letter)).count();
                    // The count becomes the width to which a number is padded, so it is bounded.
                    let unit = Unit::of(letter, count, is_joda).filter(|_| count <= usize::from(u8::MAX));
                    let unknown =
                        || format!("`{letter}` is not valid in the date pattern `{pattern}`; quote text: 'T'");
                    parts.push(Part::Unit(unit.ok_or_else(unknown)?, count));
                }
            }
        }
        if is_quoted {
            return Err(format!("the date pattern `{pattern}` lacks a closing quote"));
        }
        Ok(DatePattern { text: pattern.to_owned(), parts })
    }

    /// Formats milliseconds since 1970 UTC as a time in `zone`.
    pub fn format(&self, timestamp_ms: i64, zone: &TimeZone) -> Result<String, String> {
        let out_of_range = || format!("the timestamp {timestamp_ms} ms is outside the years ±9999");
        let instant = Timestamp::from_millisecond(timestamp_ms).map_err(|_| out_of_range())?;
        // The extra capacity is for fields that are longer than their letters, such as names.
        let mut out = String::with_capacity(self.text.len() + 8);
        let time = zone.to_datetime(instant);
        for part in &self.parts {
            match *part {
                Part::Literal(letter) => out.push(letter),
                Part::Unit(unit, count) => {
                    format_unit(&mut out, unit, count, time, (zone, instant)).map_err(|_| out_of_range())?;
                }
            }
        }
        Ok(out)
    }

    /// Parses a time to milliseconds since 1970 UTC. `zone` applies if the text names none.
    ///
    /// Like `SimpleDateFormat`, it ignores text after the pattern, and carries a field that is too large into the next.
    pub fn parse(&self, text: &str, zone: &TimeZone) -> Result<i64, String> {
        self.parse_checked(text, zone).map(|(ms, _)| ms)
    }

    /// Like [`DatePattern::parse`]. The flag is false if text was ignored, a field was carried into the next, or a
    /// fraction was misread as a number of milliseconds.
    pub fn parse_checked(&self, text: &str, zone: &TimeZone) -> Result<(i64, bool), String> {
        let parsed = self.read(text).and_then(|fields| fields.timestamp_ms(zone));
        parsed.ok_or_else(|| format!("the text does not match the date pattern `{}`", self.text))
    }

    /// Reads the fields that the pattern names. `None` if the text does not match.
    fn read(&self, mut text: &str) -> Option<Fields> {
        let mut fields = Fields::default();
        for (index, part) in self.parts.iter().enumerate() {
            text = match *part {
                Part::Literal(letter) => text.strip_prefix(letter)?,
                Part::Unit(unit, count) if unit.is_number() => {
                    // The count limits the digits only where two numbers touch.
                    let touches = matches!(self.parts.get(index + 1), Some(Part::Unit(next, _)) if next.is_number());
                    // Otherwise a number has up to nine digits, which always fit a `u32`.
                    let (digits, rest) = split_digits(text.trim_start(), if touches { count } else { 9 });
                    fields.set_number(unit, count, digits)?;
                    rest
                }
                Part::Unit(unit, _) => fields.set_text(unit, text.trim_start())?,
            };
        }
        fields.is_inexact |= !text.trim().is_empty();
        Some(fields)
    }
}

/// Appends one field. `count` is the number of its letters in the pattern, and `time` is `instant` in `zone`.
/// As in Java, `count` is the minimum width of a number.
fn format_unit(
    out: &mut String,
    unit: Unit,
    count: usize,
    time: jiff::civil::DateTime,
    (zone, instant): (&TimeZone, Timestamp),
) -> std::fmt::Result {
    let date = time.date();
    // Up to three letters select the abbreviated name.
    let name = |name: &'static str| if count < 4 { &name[..3] } else { name };
    // Years are printed within their era, so the year 0 is 1 BC. Two letters select the last two digits, and the
    // remainder by `i64::MAX` keeps all of them.
    let year = |year: i16| i64::from(if year < 1 { 1 - year } else { year }) % if count == 2 { 100 } else { i64::MAX };
    // A US week runs from Sunday to Saturday, and week 1 contains January 1. So its Saturday decides the week's year
    // and number.
    let days_to_saturday = || 6 - i64::from(date.weekday().to_sunday_zero_offset());
    let saturday = || date.saturating_add(Span::new().days(days_to_saturday()));

    // Numeric units share the zero padding at the end, and the others return early. `(n + 6) / 7` rounds days up to
    // weeks.
    let number = match unit {
        Unit::Year => year(date.year()),
        Unit::WeekYear => year(saturday().year()),
        Unit::Week => i64::from(saturday().day_of_year() + 6) / 7,
        Unit::IsoWeekYear => year(date.iso_week_date().year()),
        Unit::IsoWeek => date.iso_week_date().week().into(),
        Unit::WeekOfMonth => (i64::from(date.day()) + days_to_saturday() + 6) / 7,
        Unit::WeekdayInMonth => (i64::from(date.day()) + 6) / 7,
        Unit::Month => date.month().into(),
        Unit::Day => date.day().into(),
        Unit::DayOfYear => date.day_of_year().into(),
        Unit::Weekday => date.weekday().to_monday_one_offset().into(),
        Unit::Hour { hours, first } => (i64::from(time.hour()) - first).rem_euclid(hours) + first,
        Unit::Minute => time.minute().into(),
        Unit::Second => time.second().into(),
        Unit::Millisecond => time.millisecond().into(),
        // The three digits of the milliseconds are truncated, or padded with zeros on the right, to `count` digits.
        Unit::Fraction => return write!(out, "{:0<count$.count$}", format!("{:03}", time.millisecond())),
        Unit::Era => return out.write_str(if date.year() < 1 { "BC" } else { "AD" }),
        Unit::MonthName => return out.write_str(name(MONTHS[date.month() as usize - 1])),
        Unit::WeekdayName => return out.write_str(name(WEEKDAYS[date.weekday().to_monday_zero_offset() as usize])),
        Unit::AmPm => return out.write_str(if time.hour() < 12 { "AM" } else { "PM" }),
        Unit::ZoneName => return out.write_str(zone.to_offset_info(instant).abbreviation()),
        Unit::ZoneId => return out.write_str(zone.iana_name().unwrap_or(zone.to_offset_info(instant).abbreviation())),
        Unit::Offset { minutes, zero_is_z } => {
            let offset_minutes = zone.to_offset(instant).seconds() / 60;
            if offset_minutes == 0 && zero_is_z {
                return out.write_str("Z");
            }
            write!(out, "{}{:02}", if offset_minutes < 0 { '-' } else { '+' }, offset_minutes.abs() / 60)?;
            return minutes.map_or(Ok(()), |separator| write!(out, "{separator}{:02}", offset_minutes.abs() % 60));
        }
    };
    write!(out, "{number:0count$}")
}

/// Splits off at most `limit` leading digits. Returns them and the rest of the text.
fn split_digits(text: &str, limit: usize) -> (&str, &str) {
    text.split_at(text.bytes().take(limit).take_while(u8::is_ascii_digit).count())
}

/// The index of the name that `text` begins with, in full or by its first three letters, and the text after it.
fn split_name<'a>(text: &'a str, names: &[&str]) -> Option<(i64, &'a str)> {
    let after = |name: &str| text.split_at_checked(name.len()).filter(|(start, _)| start.eq_ignore_ascii_case(name));
    (0..).zip(names).find_map(|(index, name)| Some((index, after(name).or_else(|| after(name.get(..3)?))?.1)))
}

/// The fields of a parsed time. Months, weeks and days count from 0.
#[derive(Default)]
struct Fields {
    year: Option<i64>,
    is_before_christ: bool,
    /// `WeekYear` or `IsoWeekYear` if `year` was read as such, and `None` for a calendar year.
    week_year: Option<Unit>,
    month: i64,
    /// The day of the month or of the year.
    day: Option<i64>,
    week: Option<i64>,
    /// Days since Monday.
    weekday: Option<i64>,
    hour: i64,
    /// The hour is on a 24-hour clock, so `is_afternoon` does not apply.
    has_24_hours: bool,
    is_afternoon: bool,
    /// The time since the full hour.
    milliseconds: i64,
    has_day_of_month: bool,
    /// Text was ignored, a field was out of range, or digits of a second's fraction were misread or lost.
    is_inexact: bool,
    zone: Option<TimeZone>,
}

impl Fields {
    /// Stores a numeric field, whose letter the pattern has `count` times. `None` if `digits` is empty or too large.
    fn set_number(&mut self, unit: Unit, count: usize, digits: &str) -> Option<()> {
        let number = i64::from(digits.parse::<u32>().ok()?);
        self.has_day_of_month |= unit == Unit::Day;
        self.is_inexact |= match unit {
            Unit::Month => !(1..=12).contains(&number),
            Unit::Hour { hours, first } => !(first..first + hours).contains(&number),
            Unit::Minute | Unit::Second => number > 59,
            // `SimpleDateFormat` reads the `5` of `12.5` as 5 ms, although the writer meant 500 ms.
            Unit::Millisecond => number != 0 && digits.len() != 3,
            // Digits below a millisecond are lost.
            Unit::Fraction => digits.trim_end_matches('0').len() > 3,
            _ => false,
        };

        match unit {
            Unit::Year | Unit::WeekYear | Unit::IsoWeekYear => {
                let is_short = count <= 2 && digits.len() == 2;
                // Two-digit years are 1950 to 2049.
                self.year = Some(if is_short { 1950 + (number + 50) % 100 } else { number });
                self.week_year = Some(unit).filter(|unit| *unit != Unit::Year);
            }
            Unit::Month => self.month = number - 1,
            Unit::Day | Unit::DayOfYear => self.day = Some(number - 1),
            Unit::Week | Unit::IsoWeek => self.week = Some(number - 1),
            Unit::Weekday => self.weekday = Some(number - 1),
            Unit::Hour { hours, first } => {
                // On a clock that starts at 1, the last hour (12 or 24) is hour 0.
                self.hour = if first == 1 && number == hours { 0 } else { number };
                self.has_24_hours = hours == 24;
            }
            Unit::Minute => self.milliseconds += number * 60_000,
            Unit::Second => self.milliseconds += number * 1000,
            Unit::Millisecond => self.milliseconds += number,
            // Pad or truncate the fraction to three digits, which are its milliseconds.
            Unit::Fraction => self.milliseconds += format!("{digits:0<3.3}").parse::<i64>().ok()?,
            // The week of the month and the weekday's number in the month do not affect the result.
            _ => {}
        }
        Some(())
    }

    /// Stores a field that is a name or a time zone. Returns the text after the field, or `None` if it does not match.
    fn set_text<'a>(&mut self, unit: Unit, text: &'a str) -> Option<&'a str> {
        let names: &[&str] = match unit {
            Unit::Era => &["AD", "BC"],
            Unit::AmPm => &["AM", "PM"],
            Unit::MonthName => &MONTHS,
            Unit::WeekdayName => &WEEKDAYS,
            Unit::ZoneId => {
                let (name, rest) = text.split_at(text.find(' ').unwrap_or(text.len()));
                self.zone = Some(TimeZone::get(name).ok()?);
                return Some(rest);
            }
            _ => return self.set_offset(text),
        };
        let (index, rest) = split_name(text, names)?;
        match unit {
            Unit::Era => self.is_before_christ = index == 1,
            Unit::AmPm => self.is_afternoon = index == 1,
            Unit::MonthName => self.month = index,
            _ => self.weekday = Some(index),
        }
        Some(rest)
    }

    /// Reads `Z`, `PST`, `+01`, `+0100`, `+01:00` or `GMT+1:00`.
    /// Returns the text after it, or `None` if the text begins with no zone.
    fn set_offset<'a>(&mut self, text: &'a str) -> Option<&'a str> {
        let named = ZONES.iter().find_map(|(name, hours)| Some((hours * 60, text.strip_prefix(name)?)));
        let (mut minutes, mut rest) = named.unwrap_or((0, text));
        // A numeric offset may stand alone, or follow a name for UTC.
        if let Some(unsigned) = rest.strip_prefix(['+', '-']).filter(|_| minutes == 0) {
            let (hours, after) = split_digits(unsigned, 2);
            let (minute_digits, after) = split_digits(after.strip_prefix(':').unwrap_or(after), 2);
            minutes = hours.parse::<i32>().ok()? * 60 + minute_digits.parse().unwrap_or(0);
            minutes *= if rest.starts_with('-') { -1 } else { 1 };
            rest = after;
        }
        self.zone = Some(Offset::from_seconds(minutes * 60).ok()?.to_time_zone());
        Some(rest).filter(|rest| rest.len() < text.len())
    }

    /// The milliseconds since 1970 UTC, and whether all fields were read exactly. `zone` applies if the text named
    /// none. `None` if the time is out of range.
    fn timestamp_ms(&self, zone: &TimeZone) -> Option<(i64, bool)> {
        let year = self.year.map_or(1970, |year| if self.is_before_christ { 1 - year } else { year });
        let new_year = Date::new(year.try_into().ok()?, 1, 1).ok()?;
        let new_year_weekday = i64::from(new_year.weekday().to_monday_zero_offset());

        // The date as months and days after January 1. The week counts only if the text has no day.
        let (months, days) = match (self.week.filter(|_| self.day.is_none()), self.week_year) {
            // ISO week 1 contains the year's first Thursday. The last two terms are the days from January 1 to its
            // Monday.
            (Some(week), Some(Unit::IsoWeekYear)) => {
                (0, week * 7 + self.weekday.unwrap_or(0) + 3 - (new_year_weekday + 3) % 7)
            }
            // US week 1 contains January 1 and begins on Sunday, so both weekdays are converted to days since Sunday.
            (Some(week), _) => (0, week * 7 + self.weekday.map_or(0, |day| (day + 1) % 7) - (new_year_weekday + 1) % 7),
            (None, _) => (self.month, self.day.unwrap_or(0)),
        };

        // Adding the fields as durations carries one that is too large into the next, as Java does.
        let hours = days * 24 + self.hour + if self.is_afternoon && !self.has_24_hours { 12 } else { 0 };
        let month = new_year.checked_add(Span::new().try_months(months).ok()?).ok()?.at(0, 0, 0, 0);
        let time = month.checked_add(SignedDuration::from_millis(hours * 3_600_000 + self.milliseconds)).ok()?;

        let day_count = if self.has_day_of_month { month.days_in_month().into() } else { month.days_in_year().into() };
        let is_exact = !self.is_inexact && self.day.is_none_or(|day| (0i64..day_count).contains(&day));
        Some((self.zone.as_ref().unwrap_or(zone).to_timestamp(time).ok()?.as_millisecond(), is_exact))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Monday, 2024-12-30 15:04:05.067 UTC, which is in week 1 of 2025.
    const TIME: i64 = 1_735_571_045_067;

    #[test]
    fn both_dialects_format_as_in_java() {
        let zone = TimeZone::fixed(Offset::from_seconds(-12_600).unwrap());
        let simple = |pattern, zone| DatePattern::new(pattern).unwrap().format(TIME, zone).unwrap();
        assert_eq!(simple("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", &zone), "2024-12-30T11:34:05.067-03:30");
        let utc = TimeZone::UTC;
        assert_eq!(simple("EEE, d MMMM yy h 'o''clock' a z Z X", &utc), "Mon, 30 December 24 3 o'clock PM UTC +0000 Z");
        assert_eq!(simple("YYYY w W F D u k K SSSSSS", &utc), "2025 1 5 5 365 1 15 3 000067");
        let joda = DatePattern::joda("'year'=YYYY/xxxx-ww SSSSSS SS ZZ").unwrap();
        assert_eq!(joda.format(TIME, &zone).unwrap(), "year=2024/2025-01 067000 06 -03:30");
        assert!(joda.format(i64::MAX, &zone).is_err());
        assert!(DatePattern::new("yyyyTHH").is_err() && DatePattern::new("'open").is_err());
    }

    #[test]
    fn parser_reads_names_offsets_and_touching_numbers() {
        let parse = |pattern, text| DatePattern::new(pattern).unwrap().parse(text, &TimeZone::UTC).ok();
        assert_eq!(parse("yyyyMMddHHmmssSSS", "20241230150405067"), Some(TIME));
        assert_eq!(parse("yyyy-MM-dd'T'HH:mm:ss.SSSXXX", "2024-12-30T16:34:05.067+01:30"), Some(TIME));
        assert_eq!(parse("EEE MMM d yy h:m:s.S a z", "mon December 30 24 7:04:05.67 AM PST"), Some(TIME));
        assert_eq!(parse("YYYY w u H:m:s.S", "2025 1 1 15:04:05.67"), Some(TIME));
        assert_eq!(parse("yyyy-MM-dd", "1969-13-02 and more"), Some(86_400_000));
        for invalid in ["", "2024/12/30", "2024-12-", "99999-01-01", "2024-999999999-1", "2024-1-999999999"] {
            assert_eq!(parse("yyyy-MM-dd", invalid), None, "{invalid}");
        }
    }
}
