//! Times and durations. A *time* is milliseconds since 1970, as in `_timestamp`, or text in ISO 8601.
//!
//! A *standing* query runs again after each *step* of time, over the records of its *window*.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::{Offset, TimeZone};
use parking_lot::Mutex;
use record_filter::WrittenTime;
use rusqlite::Connection;

use super::Outcome;
use crate::Value;
use crate::collation::Measure;
use crate::session::Session;
use crate::units::{LIKELY_DAYS, Unit, is_beyond_seconds};

const DAY_MS: i64 = 86_400_000;
/// Weeks start on a Monday, and 1970 started on a Thursday.
const FIRST_MONDAY_MS: i64 = 4 * DAY_MS;
/// The Julian day on which the year 1 starts.
const FIRST_JULIAN_DAY: i64 = 1_721_426;
const SMALL_NUMBER: &str = "an integer is too small for a time in milliseconds; for days since 1970, multiply it by \
    86400000, and for a time before 1974, write iso_time(TIME)";
/// A column of times has it.
pub(crate) const TIME_COLLATION: &str = "by_time";
pub(crate) const NOT_A_DURATION: &str =
    "a value is not a duration; expected a duration such as '500ms', '15m', '1h30m' or '7d'";
pub(crate) const NOT_A_TIME: &str =
    "a value is not a time; expected milliseconds since 1970 (seconds * 1000), or text such as '2026-01-31 12:00'";

/// SQLite's functions of times, with the position of their time argument.
const BUILT_IN: [(&str, usize); 6] =
    [("date", 0), ("time", 0), ("datetime", 0), ("julianday", 0), ("unixepoch", 0), ("strftime", 1)];

/// Adds the collation and the functions of times. `session` is the state of the query that uses the connection. Each
/// range is the allowed numbers of arguments, and a null argument gives null. With `add_tolerant`, an invalid value
/// gives null and a warning if the query tolerates such values.
pub(super) fn register(connection: &Connection, session: &Arc<Session>) -> rusqlite::Result<()> {
    connection.create_collation(TIME_COLLATION, crate::collation::compare)?;

    // `ago('15m')` is the time 15 minutes before the query's present.
    let shared = session.clone();
    super::add(connection, "ago", 1..=1, move |arguments| {
        let age_ms = duration_ms(&arguments[0])?;
        // In a standing query, the present `now_ms` is the end of the window. In another, it is the query's start.
        // `max_age_ms` is the window's length if a standing query uses `_timestamp`, and otherwise `i64::MAX`.
        if age_ms > shared.max_age_ms.load(Relaxed) {
            let warning = "ago reaches back before the window, whose records are the only ones that a step reads; \
                           to count older ones, make the window longer";
            // `warn` reports each text once. It fails only if the caller has dropped the query.
            shared.warn(warning.to_owned()).map_err(|error| error.to_string())?;
        }
        Ok(Value::Integer(shared.now_ms.load(Relaxed).saturating_sub(age_ms)))
    })?;

    super::add_tolerant(connection, session.clone(), "duration", 1..=1, |arguments| duration(&arguments[0]))?;
    let shared = session.clone();
    super::add_tolerant(connection, session.clone(), "epoch_ms", 1..=2, move |arguments| {
        warn_of_other_unit(&shared, &arguments[0])?;
        Ok(Value::Integer(time(&arguments[0], &zone(arguments.get(1))?)?.as_millisecond()))
    })?;

    let shared = session.clone();
    super::add_tolerant(connection, session.clone(), "iso_time", 1..=2, move |arguments| {
        warn_of_other_unit(&shared, &arguments[0])?;
        let zone = zone(arguments.get(1))?;
        let time = time(&arguments[0], &zone)?;
        Ok(Value::Text(match arguments.len() {
            // Without a zone, the text is in UTC and ends in `Z`.
            1 => format!("{time:.3}"),
            _ => format!("{:.3}", time.display_with_offset(zone.to_offset(time))),
        }))
    })?;

    let shared = session.clone();
    super::add_tolerant(connection, session.clone(), "time_bucket", 2..=3, move |arguments| {
        warn_of_other_unit(&shared, &arguments[1])?;
        warn_of_local_text(&shared, "time_bucket", &arguments[1], arguments.get(2))?;
        time_bucket(arguments)
    })?;

    let shared = session.clone();
    super::add_tolerant(connection, session.clone(), "date_trunc", 2..=3, move |arguments| {
        warn_of_other_unit(&shared, &arguments[1])?;
        warn_of_local_text(&shared, "date_trunc", &arguments[1], arguments.get(2))?;
        date_trunc(arguments)
    })?;

    // The functions below replace SQLite's own, and still call those. A replaced function can be reached only on
    // another connection.
    let plain = Arc::new(Mutex::new(Connection::open_in_memory()?));
    // SQLite calls these for the keywords such as `CURRENT_DATE`. Its own would read the system's clock, even if a
    // standing query runs a step whose window has ended in the past.
    for (keyword, name) in [("current_date", "date"), ("current_time", "time"), ("current_timestamp", "datetime")] {
        let plain = plain.clone();
        let session = session.clone();
        super::add(connection, keyword, 0..=0, move |_| {
            // The time `now` is the argument 0, and `in_zone` replaces it with the query's present.
            built_in(&plain.lock(), name, 0, in_zone(&session, name, 0, &[Value::Text("now".to_owned())])?)
        })?;
    }

    // These wrap SQLite's own functions, so that they also take milliseconds and zones.
    for (name, position) in BUILT_IN {
        let plain = plain.clone();
        // Up to five arguments can follow the time: a zone and modifiers.
        let counts = position as i32 + 1..=position as i32 + 6;
        let session = session.clone();
        super::add_tolerant(connection, session.clone(), name, counts, move |arguments| {
            let arguments = in_zone(&session, name, position, arguments)?;
            if is_before_calendar(&arguments[position..]) {
                if !session.options.is_tolerant() {
                    return Err(SMALL_NUMBER.to_owned());
                }
                let warning = format!("{name}: {SMALL_NUMBER}. The query takes null for such values");
                return session.warn(warning).map(|()| Value::Null).map_err(|error| error.to_string());
            }
            built_in(&plain.lock(), name, position, arguments)
        })?;
    }
    Ok(())
}

/// The nanoseconds since 1970, if the text is a time that starts with its year.
pub(crate) fn nanos_of(text: &str) -> Option<i128> {
    let starts_with_date = matches!(text.as_bytes(), [_, _, _, _, b'-' | b'/', _, _, b'-' | b'/', _, _, ..]);
    starts_with_date.then(|| written_time(text)).flatten().map(|time| time.nanos)
}

/// Parses ISO 8601 or another unambiguous form, without any formats of the user's (`&[]`). It also reads Go's
/// `2026-01-31 12:00:00 +0100 CET`, whose words after the offset add nothing.
fn written_time(text: &str) -> Option<WrittenTime> {
    WrittenTime::parse(text, &[]).or_else(|| {
        let (end, _) = text.match_indices(' ').nth(2)?;
        WrittenTime::parse(&text[..end], &[]).filter(|time| time.has_zone)
    })
}

/// Warns of a number that looks like days or seconds since 1970, because it is read as milliseconds.
fn warn_of_other_unit(session: &Session, value: &Value) -> Result<(), String> {
    let remedy = match value {
        Value::Integer(number) if LIKELY_DAYS.contains(number) => "days by 86400000",
        Value::Integer(number) if Unit::of_number(*number as f64) == Some(Unit::Seconds) => "seconds by 1000",
        Value::Real(number) if Unit::of_number(*number) == Some(Unit::Seconds) => "seconds by 1000",
        _ => return Ok(()),
    };
    let warning = format!("a time is in early 1970, because numbers are milliseconds; multiply {remedy}");
    session.warn(warning).map_err(|error| error.to_string())
}

/// Warns of a time of day without an offset that is given with a zone, because it is read as local to that zone.
/// Text without an offset is often UTC, and then the zone was meant to convert it.
fn warn_of_local_text(session: &Session, name: &str, value: &Value, zone: Option<&Value>) -> Result<(), String> {
    let (Value::Text(text), Some(Value::Text(zone))) = (value, zone) else { return Ok(()) };
    let has_time_of_day = text.len() > "2026-01-31".len();
    if zone == "UTC" || !has_time_of_day || written_time(text).is_none_or(|time| time.has_zone) {
        return Ok(());
    }
    let warning = format!(
        "{name} takes a time without an offset as local to its zone, and does not convert it; if the time is in UTC, \
         give epoch_ms(TIME) instead"
    );
    session.warn(warning).map_err(|error| error.to_string())
}

/// Applies a zone that follows the time. SQLite's functions know only UTC, so they get the zone's clock as if it were.
/// `position` is that of the time. The returned arguments lack the zone, and have the query's present in place of
/// `now`.
fn in_zone(session: &Session, name: &str, position: usize, arguments: &[Value]) -> Result<Vec<Value>, String> {
    let mut arguments = arguments.to_vec();
    // As for `ago`, the present of a standing query is the end of its window.
    if matches!(&arguments[position], Value::Text(text) if text.eq_ignore_ascii_case("now")) {
        let now = time(&Value::Integer(session.now_ms.load(Relaxed)), &TimeZone::UTC)?;
        arguments[position] = Value::Text(now.to_string());
    }
    // These, and `strftime` with the format `%s`, give a number that identifies the instant, so shifting the time to a
    // zone's clock would falsify it.
    let is_instant = ["julianday", "unixepoch"].contains(&name) || arguments[0] == Value::Text("%s".to_owned());
    // SQLite's modifiers are in lower case, or start with a number.
    let is_zone = |text: &str| text.contains('/') || text == "UTC";

    match (&arguments[position], arguments.get(position + 1)) {
        _ if is_instant => {}
        (value, Some(Value::Text(text))) if is_zone(text) => {
            warn_of_other_unit(session, value)?;
            warn_of_local_text(session, name, value, arguments.get(position + 1))?;
            let zone = zone(arguments.get(position + 1))?;
            let time = time(value, &zone)?;
            arguments[position] = Value::Text(zone.to_datetime(time).to_string());
            arguments.remove(position + 1);
        }
        (Value::Text(text), _) if has_offset(text) => {
            let format = if position > 0 { "FORMAT, " } else { "" };
            let example = format!("{name}({format}TIME, 'Europe/Prague')");
            let warning = format!("{name} gives UTC, also for a time with an offset; for a zone, write {example}");
            session.warn(warning).map_err(|error| error.to_string())?;
        }
        _ => {}
    }
    Ok(arguments)
}

/// Whether SQLite would take a time as a Julian day before the year 1. Such an integer rather counts days since 1970.
fn is_before_calendar(time_and_modifiers: &[Value]) -> bool {
    let is_small = matches!(time_and_modifiers[0], Value::Integer(number) if number < FIRST_JULIAN_DAY);
    // With one of these modifiers, the statement says itself what the number counts.
    let is_unit = |text: &str| ["unixepoch", "auto", "julianday"].contains(&text);
    is_small && !matches!(time_and_modifiers.get(1), Some(Value::Text(text)) if is_unit(text))
}

/// Whether a text ends in an offset other than that of UTC.
fn has_offset(text: &str) -> bool {
    // The search starts after the first colon, which skips the dashes of the date.
    let offset = text.split_once(':').and_then(|(_, rest)| rest.rsplit_once(['+', '-']));
    offset.is_some_and(|(_, digits)| digits.contains(|digit: char| matches!(digit, '1'..='9')))
}

/// SQLite's function, which returns null for milliseconds and for anything else that it does not understand.
/// So milliseconds are passed as text, and null becomes an error. `plain` is a connection on which the function is not
/// replaced, and `position` is that of the time.
fn built_in(plain: &Connection, name: &str, position: usize, mut arguments: Vec<Value>) -> Outcome {
    // With one of these modifiers, the statement says itself what the number counts.
    let has_unit =
        matches!(arguments.get(position + 1), Some(Value::Text(unit)) if ["unixepoch", "auto"].contains(&&**unit));
    // A number counts as milliseconds if it is too large to be a time in seconds or in days.
    let is_milliseconds = match arguments[position] {
        Value::Integer(number) => is_beyond_seconds(number as f64),
        Value::Real(number) => is_beyond_seconds(number),
        _ => false,
    };
    if is_milliseconds && !has_unit {
        arguments[position] = Value::Text(time(&arguments[position], &TimeZone::UTC)?.to_string());
    }

    end_months_at_their_last_day(&mut arguments, position + 1);

    let call = format!("SELECT {name}({})", vec!["?"; arguments.len()].join(","));
    let run = |arguments: &[Value]| {
        let result =
            plain.query_row(&call, rusqlite::params_from_iter(arguments), |row| row.get_ref(0).map(Value::of_sql));
        result.map_err(|error| error.to_string())
    };
    let mut result = run(&arguments)?;
    // SQLite lacks some forms of ISO 8601, such as `+0100` and a comma before the fraction.
    if result == Value::Null && matches!(&arguments[position], Value::Text(text) if nanos_of(text).is_some()) {
        arguments[position] = Value::Text(time(&arguments[position], &TimeZone::UTC)?.to_string());
        result = run(&arguments)?;
    }
    match result {
        Value::Null => Err(mistake(position, &arguments)
            .map_or_else(|| format!("a format or a modifier is invalid, or {NOT_A_TIME}"), str::to_owned)),
        value => Ok(value),
    }
}

/// What is wrong with arguments that other databases accept. `position` is that of the time.
fn mistake(position: usize, arguments: &[Value]) -> Option<&'static str> {
    let has = |index: usize, part: &str| matches!(&arguments[index], Value::Text(text) if text.contains(part));
    // Only `strftime` has its time after another argument, which is the format.
    if position > 0 && has(position, "%") && !has(0, "%") {
        return Some("the format comes first, as in strftime('%H', TIME)");
    }
    if position > 0 && ["%a", "%A", "%b", "%B"].iter().any(|name| has(0, name)) {
        return Some("SQLite has no names of months and days; '%m' is the month's number, and '%u' the weekday's");
    }
    let has_weeks = (position + 1..arguments.len()).any(|index| has(index, " week"));
    has_weeks.then_some("a modifier has no weeks; write '-7 days'")
}

/// Without the modifier `floor`, SQLite takes a month before March 31 to be March 3.
/// So it is inserted after each shift by months or years, unless the statement has `floor` or `ceiling` there.
fn end_months_at_their_last_day(arguments: &mut Vec<Value>, first_modifier: usize) {
    let modifier = |value: Option<&Value>| value.and_then(Value::text).unwrap_or_default().to_ascii_lowercase();
    // The loop goes backwards, so that an insertion does not move the modifiers that are still to come.
    for position in (first_modifier..arguments.len()).rev() {
        let own = modifier(arguments.get(position));
        let unit = own.strip_suffix('s').unwrap_or(&own);
        // `start of month` ends like a shift, and is none.
        let is_shift = !own.starts_with("start") && (unit.ends_with(" month") || unit.ends_with(" year"));
        if is_shift && !["floor", "ceiling"].contains(&modifier(arguments.get(position + 1)).as_str()) {
            arguments.insert(position + 1, Value::Text("floor".to_owned()));
        }
    }
}

/// A length in milliseconds. One from a record, such as Protobuf's `-0.000250s`, may be negative or have a fraction.
fn duration(value: &Value) -> Outcome {
    let measure = if let Value::Text(text) = value { Measure::of(text) } else { None };
    let Some(Measure::Duration(nanos)) = measure else {
        return duration_ms(value).map(Value::Integer).map_err(|_| NOT_A_DURATION.to_owned());
    };
    Ok(match i64::try_from(nanos / 1_000_000) {
        Ok(ms) if nanos % 1_000_000 == 0 => Value::Integer(ms),
        _ => Value::Real(nanos as f64 / 1e6),
    })
}

/// A length as the configuration writes it, such as `15m`. It cannot be negative.
fn duration_ms(value: &Value) -> Result<i64, String> {
    let parsed = if let Value::Text(text) = value { config::units::duration_ms(text) } else { None };
    parsed.filter(|ms| *ms >= 0).ok_or_else(|| "expected a duration such as '500ms', '15m', '1h30m' or '7d'".to_owned())
}

/// The zone with this name or offset. Without an argument, it is UTC.
fn zone(name: Option<&Value>) -> Result<TimeZone, String> {
    let Some(name) = name.and_then(Value::text) else { return Ok(TimeZone::UTC) };
    jiff::fmt::temporal::DateTimeParser::new()
        .parse_time_zone(&name)
        .map_err(|_| "the time zone is unknown; expected a name such as 'Europe/Prague', or '+02:00'".to_owned())
}

/// Text without an offset is in `zone`.
fn time(value: &Value, zone: &TimeZone) -> Result<Timestamp, String> {
    let time = match value {
        Value::Integer(ms) => Timestamp::from_millisecond(*ms).ok(),
        Value::Real(ms) => Timestamp::from_millisecond(ms.floor() as i64).ok(),
        Value::Text(text) => written_time(text).and_then(|written| {
            let time = Timestamp::from_nanosecond(written.nanos).ok()?;
            // Without a zone, `time` has the text's clock as if it were UTC.
            if written.has_zone { Some(time) } else { zone.to_timestamp(Offset::UTC.to_datetime(time)).ok() }
        }),
        _ => None,
    };
    time.ok_or_else(|| NOT_A_TIME.to_owned())
}

fn time_bucket(arguments: &[Value]) -> Outcome {
    let with_advice = |reason: String| format!("{reason}; for months, quarters and years, use date_trunc");
    let length_ms = duration_ms(&arguments[0]).map_err(with_advice)?;
    let length_ms = Some(length_ms).filter(|ms| *ms > 0).ok_or("the duration must not be 0")?;
    start_of_interval(length_ms, arguments)
}

fn date_trunc(arguments: &[Value]) -> Outcome {
    let unit = arguments[0].text().unwrap_or_default().to_ascii_lowercase();
    match unit.strip_suffix('s').unwrap_or(&unit) {
        "millisecond" => start_of_interval(1, arguments),
        "second" => start_of_interval(1_000, arguments),
        "minute" => start_of_interval(60_000, arguments),
        "hour" => start_of_interval(3_600_000, arguments),
        "day" => start_of_interval(DAY_MS, arguments),
        "week" => start_of_interval(7 * DAY_MS, arguments),
        "month" => start_of_months(1, arguments),
        "quarter" => start_of_months(3, arguments),
        "year" => start_of_months(12, arguments),
        _ => Err("the first argument is 'millisecond', 'second', 'minute', 'hour', 'day', 'week', 'month', 'quarter' \
                  or 'year'"
            .to_owned()),
    }
}

/// Like [`start_of_interval`], for a number of months that divides the year.
fn start_of_months(months: i8, arguments: &[Value]) -> Outcome {
    let zone = zone(arguments.get(2))?;
    let local = zone.to_datetime(time(&arguments[1], &zone)?);
    let first_month = local.month() - (local.month() - 1) % months;
    let start = Date::new(local.year(), first_month, 1).and_then(|day| zone.to_timestamp(day.at(0, 0, 0, 0)));
    // The start of a month needs no digits of a fraction (0).
    Ok(start_as_text(start.map_err(|_| NOT_A_TIME)?, 0, arguments.get(2).map(|_| &zone)))
}

/// The start of the interval that contains the second argument, as text. The intervals follow the clocks of the zone
/// in the third.
fn start_of_interval(length_ms: i64, arguments: &[Value]) -> Outcome {
    let zone = zone(arguments.get(2))?;
    let time = time(&arguments[1], &zone)?;

    // `local_ms` is the zone's clock as if it were UTC, in which the intervals are aligned.
    let offset = zone.to_offset(time);
    let local_ms = time.as_nanosecond().div_euclid(1_000_000) as i64 + i64::from(offset.seconds()) * 1_000;
    let origin_ms = if length_ms % (7 * DAY_MS) == 0 { FIRST_MONDAY_MS } else { 0 };
    let start_ms = local_ms - (local_ms - origin_ms).rem_euclid(length_ms);
    let local_start = Offset::UTC.to_datetime(Timestamp::from_millisecond(start_ms).map_err(|_| NOT_A_TIME)?);

    // The hour that a zone repeats in autumn is two intervals. A day is one, although its offset changes.
    let same_offset = offset.to_timestamp(local_start).ok().filter(|start| zone.to_offset(*start) == offset);
    let start = match same_offset.filter(|_| length_ms < DAY_MS) {
        Some(start) => start,
        None => zone.to_timestamp(local_start).map_err(|_| NOT_A_TIME)?,
    };
    // All texts of one length of interval have the same form, so that they sort by time.
    let digits = if length_ms % 1_000 == 0 { 0 } else { 3 };
    Ok(start_as_text(start, digits, arguments.get(2).map(|_| &zone)))
}

/// ISO 8601 with `digits` places of a second. It ends in `Z`, or in the offset of a given zone.
fn start_as_text(start: Timestamp, digits: usize, zone: Option<&TimeZone>) -> Value {
    Value::Text(match zone {
        None => format!("{start:.digits$}"),
        Some(zone) => format!("{:.digits$}", start.display_with_offset(zone.to_offset(start))),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_of_go_has_its_offset() {
        for text in ["1970-01-01 02:00:01 +0200 CEST", "1970-01-01 00:00:01 +0000 UTC m=+0.01"] {
            assert_eq!(nanos_of(text), Some(1_000_000_000), "{text}");
        }
        assert_eq!(nanos_of("1970-01-01 02:00:01 CEST and more"), None);
    }

    #[test]
    fn buckets_follow_the_clocks_of_their_zone() {
        let bucket = |arguments: &[&str]| {
            let arguments: Vec<Value> = arguments.iter().map(|it| Value::Text((*it).to_owned())).collect();
            time_bucket(&arguments).unwrap().text().unwrap()
        };
        assert_eq!(bucket(&["1m", "2026-01-31T12:00:59.9Z"]), "2026-01-31T12:00:00Z");
        assert_eq!(bucket(&["7d", "2026-01-31"]), "2026-01-26T00:00:00Z");
        assert_eq!(bucket(&["1d", "2026-10-25T22:30Z", "Europe/Prague"]), "2026-10-25T00:00:00+02:00");
        assert_eq!(bucket(&["1h", "2026-10-25T00:30Z", "Europe/Prague"]), "2026-10-25T02:00:00+02:00");
        assert_eq!(bucket(&["1h", "2026-10-25T01:30Z", "Europe/Prague"]), "2026-10-25T02:00:00+01:00");
    }
}
