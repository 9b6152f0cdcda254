//! Chooses the directory of a record.

use std::fmt::Write;

use connect_api::{Config, ConfigError, DatePattern, Error, Record, Result, SinkRecord, Value};
use jiff::Timestamp;
use jiff::tz::TimeZone;

const HOUR_MS: i64 = 3_600_000;
const DAY_MS: i64 = 24 * HOUR_MS;
/// S3 allows 1024 bytes in a key. The object's name within the directory takes the rest.
const MAX_DIRECTORY_BYTES: usize = 660;
/// Stores that keep objects in a file system limit each part of a path to this length.
const MAX_SEGMENT_BYTES: usize = 255;

pub(super) struct Partitioner {
    /// `topics.dir` with a delimiter, or nothing.
    prefix: String,
    delimiter: String,
    tombstone_directory: String,
    rule: Rule,
    time_source: TimeSource,
    zone: TimeZone,
    /// The start of the last period, and its path.
    last_period: Option<(i64, String)>,
}

enum Rule {
    Partition,
    Fields(Vec<String>),
    Time { pattern: DatePattern, duration_ms: i64 },
}

#[derive(PartialEq, Eq)]
enum TimeSource {
    Clock,
    Record,
    Field(String),
}

impl Partitioner {
    pub(super) fn new(config: &Config) -> Result<Partitioner, ConfigError> {
        let zone = match config.text("timezone") {
            "" | "UTC" => TimeZone::UTC,
            name => TimeZone::get(name).map_err(|error| ConfigError::new("timezone", error))?,
        };
        // `name_part` rejects `/`, which is valid only as the whole delimiter.
        let delimiter = match config.text("directory.delim") {
            "/" => "/".to_owned(),
            _ => super::config::name_part(config, "directory.delim")?,
        };
        let rule = Rule::new(config, &delimiter, &zone)?;
        let time_source = match config.text("timestamp.extractor") {
            "Record" => TimeSource::Record,
            "RecordField" => TimeSource::Field(config.text("timestamp.field").to_owned()),
            "Wallclock" if matches!(rule, Rule::Time { .. }) => TimeSource::Clock,
            // As the wall clock serves only the time-based partitioners, the others rotate by the record's timestamp.
            "Wallclock" => TimeSource::Record,
            _ => return Err(ConfigError::new("timestamp.extractor", "use Wallclock, Record or RecordField")),
        };

        let prefix = checked_path("topics.dir", config.text("topics.dir"))?;
        let prefix = if prefix.is_empty() { prefix } else { prefix + &delimiter };
        let key = "tombstone.encoded.partition";
        let tombstone_directory = checked_path(key, config.get(key).unwrap_or("tombstone"))?;
        Ok(Partitioner { prefix, delimiter, tombstone_directory, rule, time_source, zone, last_period: None })
    }

    /// The time of a record, for its directory and for `rotate.interval.ms`.
    /// `clock_ms` is the wall-clock time. During a replay, it is that of the first attempt.
    pub(super) fn time(&self, record: &SinkRecord, clock_ms: i64) -> Result<i64> {
        // `origin` is the record as Kafka has it, before any transform.
        let from_record = || record.record.timestamp_ms.unwrap_or(record.origin.timestamp_ms);
        let name = match &self.time_source {
            TimeSource::Clock => return Ok(clock_ms),
            // A tombstone has no fields, so it uses the record's timestamp.
            TimeSource::Field(name) if !record.record.value.value.is_null() => name,
            TimeSource::Field(_) | TimeSource::Record => return Ok(from_record()),
        };
        let time = match field(&record.record, name)? {
            Value::Timestamp(ms) => Some(*ms),
            Value::Date(days) => Some(i64::from(*days) * DAY_MS),
            Value::String(text) => self.parse_time(text).map(Timestamp::as_millisecond),
            other => other.as_i64(),
        };
        time.ok_or_else(|| Error::data(format!("the field `{name}` is neither milliseconds nor an ISO 8601 time")))
    }

    /// Parses ISO 8601. A time without an offset is in the configured zone.
    fn parse_time(&self, text: &str) -> Option<Timestamp> {
        text.parse().ok().or_else(|| self.zone.to_timestamp(text.parse().ok()?).ok())
    }

    pub(super) fn uses_clock(&self) -> bool {
        self.time_source == TimeSource::Clock
    }

    /// Whether a record at the second wall-clock time belongs in another directory than at the first.
    pub(super) fn clock_changes_directory(&self, first_ms: i64, second_ms: i64) -> bool {
        let Rule::Time { duration_ms, .. } = self.rule else { return false };
        self.uses_clock() && self.floor(first_ms, duration_ms) != self.floor(second_ms, duration_ms)
    }

    /// The first multiple of `interval_ms` after local midnight that follows `now_ms`, or the next midnight.
    pub(super) fn next_scheduled(&self, now_ms: i64, interval_ms: i64) -> i64 {
        let midnight = self.floor(now_ms, DAY_MS);
        let next = ((now_ms - midnight) / interval_ms + 1).saturating_mul(interval_ms).min(DAY_MS);
        // The result must lie in the future, also on a day that a change of daylight saving time makes longer.
        (midnight + next).max(now_ms + 1)
    }

    /// Rounds a time down to a multiple of `duration_ms` in local time.
    fn floor(&self, ms: i64, duration_ms: i64) -> i64 {
        let Ok(time) = Timestamp::from_millisecond(ms) else { return ms };
        let offset_ms = |time| i64::from(self.zone.to_offset(time).seconds()) * 1000;
        let start = ms.saturating_sub((ms + offset_ms(time)).rem_euclid(duration_ms));
        // The offset may have changed since the start of the period.
        let change = Timestamp::from_millisecond(start).map_or(0, |start| offset_ms(time) - offset_ms(start));
        // A period that is no longer than the change needs no correction, which would move its start by a whole period.
        if change.abs() < duration_ms { start + change } else { start }
    }

    /// Replaces `out` with the record's directory, which ends with the delimiter.
    /// `time_ms` is the result of `time`, and matters only for a time-based rule.
    pub(super) fn directory(&mut self, record: &SinkRecord, time_ms: i64, out: &mut String) -> Result<()> {
        out.clone_from(&self.prefix);
        // The topic is that after the transforms. The partition below is the one from which the record was read.
        escape(&record.record.topic, out);
        out.push_str(&self.delimiter);
        match &self.rule {
            // Tombstones have a directory of their own, whatever the partitioner is.
            _ if record.record.value.value.is_null() => out.push_str(&self.tombstone_directory),
            Rule::Partition => _ = write!(out, "partition={}", record.origin.partition.partition),
            Rule::Fields(names) => {
                for (index, name) in names.iter().enumerate() {
                    out.push_str(if index == 0 { "" } else { &self.delimiter });
                    escape(&format!("{name}={}", field_text(&record.record, name)?), out);
                }
            }
            Rule::Time { pattern, duration_ms } => {
                let start = self.floor(time_ms, *duration_ms);
                // Consecutive records are usually in one period, so its formatted path is cached.
                let period = match self.last_period.take().filter(|(last, _)| *last == start) {
                    Some(period) => period,
                    None => (start, pattern.format(start, &self.zone)?.trim_matches('/').to_owned()),
                };
                out.push_str(&self.last_period.insert(period).1);
            }
        }
        out.push_str(&self.delimiter);

        if out.len() > MAX_DIRECTORY_BYTES || out.split('/').any(|segment| segment.len() > MAX_SEGMENT_BYTES) {
            return Err(Error::data(format!(
                "the record's directory exceeds {MAX_DIRECTORY_BYTES} bytes, or a part of it {MAX_SEGMENT_BYTES}"
            )));
        }
        Ok(())
    }
}

impl Rule {
    /// Reads the rule of `partitioner.class`. The daily and hourly ones are time-based rules with a fixed pattern.
    fn new(config: &Config, delimiter: &str, zone: &TimeZone) -> Result<Rule, ConfigError> {
        let class = config.text("partitioner.class");
        let day = format!("'year'=yyyy'{delimiter}month'=MM'{delimiter}day'=dd");
        let missing = |key| ConfigError::new(key, format!("{class} needs this key"));
        let (format, duration_ms) = match class.trim_start_matches("io.confluent.connect.storage.partitioner.") {
            "DefaultPartitioner" => return Ok(Rule::Partition),
            "FieldPartitioner" => {
                let names: Vec<String> = config.list("partition.field.name").into_iter().map(Into::into).collect();
                return if names.is_empty() { Err(missing("partition.field.name")) } else { Ok(Rule::Fields(names)) };
            }
            "DailyPartitioner" => (day, DAY_MS),
            "HourlyPartitioner" => (format!("{day}'{delimiter}hour'=HH"), HOUR_MS),
            "TimeBasedPartitioner" => {
                let duration = config.integer("partition.duration.ms").filter(|ms| *ms > 0);
                let format = config.get("path.format").ok_or_else(|| missing("path.format"))?;
                check_locale(format, config)?;
                (format.to_owned(), duration.ok_or_else(|| missing("partition.duration.ms"))?)
            }
            _ => {
                let known =
                    "DefaultPartitioner, FieldPartitioner, TimeBasedPartitioner, DailyPartitioner or HourlyPartitioner";
                return Err(ConfigError::new("partitioner.class", format!("`{class}` is not supported; use {known}")));
            }
        };

        let invalid = |error: &dyn ToString| ConfigError::new("path.format", error.to_string());
        let pattern = DatePattern::joda(&format).map_err(|error| invalid(&error))?;
        // Formatting any time, here the epoch, shows whether the pattern gives a valid path.
        if checked_path("path.format", &pattern.format(0, zone).map_err(|error| invalid(&error))?)?.is_empty() {
            return Err(missing("path.format"));
        }
        Ok(Rule::Time { pattern, duration_ms })
    }
}

/// Rejects a locale other than English if the pattern has names: of months (`MMM`), of days (`E`), or AM and PM (`a`).
fn check_locale(format: &str, config: &Config) -> Result<(), ConfigError> {
    let is_english = ["", "en", "US"].contains(&config.text("locale").split(['-', '_']).next().unwrap_or_default());
    let has_names = |letters: &str| letters.contains("MMM") || letters.contains(['E', 'a']);
    // Text between single quotes is literal, so only every second piece has pattern letters.
    if !is_english && format.split('\'').step_by(2).any(has_names) {
        return Err(ConfigError::new("locale", "only English names of months and days are supported"));
    }
    Ok(())
}

/// Checks a configured path, and returns it without a leading and a trailing `/`. It may be empty.
fn checked_path(key: &str, path: &str) -> Result<String, ConfigError> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let name = path.strip_suffix('/').unwrap_or(path);
    if path.is_empty() || bucket_client::is_valid_name(name) {
        return Ok(name.to_owned());
    }
    Err(ConfigError::new(key, "use a path without `//`, `.`, `..` and control characters"))
}

/// A field of the value. Dots select nested fields, unless a field has the whole name.
fn field<'a>(record: &'a Record, name: &str) -> Result<&'a Value> {
    let value = &record.value.value;
    let found = value.get(name).or_else(|| name.split('.').try_fold(value, |value, part| value.get(part)));
    found.ok_or_else(|| Error::data(format!("the value has no field `{name}`, which the partitioner needs")))
}

fn field_text(record: &Record, name: &str) -> Result<String> {
    match field(record, name)? {
        value @ (Value::Null | Value::String(_) | Value::Boolean(_)) => Ok(value.to_string()),
        value => value.as_i64().map(|number| number.to_string()).ok_or_else(|| {
            let kind = value.type_name();
            Error::data(format!("the partitioner needs a string, integer or boolean in `{name}`, which has a {kind}"))
        }),
    }
}

/// Appends text as one name. As in Hive, `%` and two hex digits stand for a character that would have a meaning.
fn escape(text: &str, out: &mut String) {
    // `.` and `..` are no valid parts of a path, and neither is the empty text, which becomes `%00`.
    let is_dots = text.bytes().all(|byte| byte == b'.');
    out.push_str(if text.is_empty() { "%00" } else { "" });
    for letter in text.chars() {
        if is_dots || letter.is_ascii_control() || matches!(letter, '/' | '\\' | '%') {
            _ = write!(out, "%{:02X}", u32::from(letter));
        } else {
            out.push(letter);
        }
    }
}
