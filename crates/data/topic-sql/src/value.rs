//! The values of rows, and their text.

use formats::data::json::{MAX_DEPTH, Scanner, Syntax};
use record_filter::content;
use rusqlite::types::{Assign, ToSql, ValueRef};

use crate::Error;
use crate::functions::nanos_of;
use crate::units::Unit;

/// A value in a row.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// SQL's NULL.
    Null,
    /// SQL sees it as 1 or 0.
    Boolean(bool),
    /// An integer.
    Integer(i64),
    /// A number with a fraction. It is never NaN.
    Real(f64),
    /// Text.
    Text(String),
    /// JSON text. In a table's column it is an object or an array. SQL sees it as text.
    Json(String),
    /// Binary data.
    Bytes(Vec<u8>),
}

impl Value {
    /// The value as people read it. Binary data is hexadecimal, and null has no text.
    pub fn text(&self) -> Option<String> {
        Some(match self {
            Value::Null => return None,
            Value::Boolean(flag) => flag.to_string(),
            Value::Integer(integer) => integer.to_string(),
            Value::Real(real) => real_text(*real),
            Value::Text(text) | Value::Json(text) => text.clone(),
            Value::Bytes(bytes) => {
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                "0x".chars().chain(digits.filter_map(|digit| char::from_digit(digit.into(), 16))).collect()
            }
        })
    }

    /// Like [`Value::text`], but a record's timestamp or a window's bound is shown as a time. `is_time` is what
    /// [`crate::Event::TimeColumns`] says of the column. Without that, its name can still tell. A key in
    /// Connect's envelope is shown without its schema, which would fill the line.
    pub fn display(&self, column: &str, is_time: bool) -> Option<String> {
        let is_named_time = column.contains("_timestamp") || [":start", ":end"].contains(&column);
        match self {
            // A difference or a sum of timestamps can have such a name too, so the size must fit. `Unit::of_number`
            // returns the unit in which a number is a time of this century, if there is one.
            Value::Integer(ms)
                if (is_time || is_named_time) && Unit::of_number(*ms as f64) == Some(Unit::Milliseconds) =>
            {
                Some(record_filter::time::format(*ms))
            }
            Value::Text(text) if column == "_key" && record_types::may_be_envelope(text) => {
                let payload = record_types::split_envelope(text).and_then(|(_, rest)| record_types::payload_of(rest));
                Some(payload.unwrap_or(text).trim_ascii().to_owned())
            }
            _ => self.text(),
        }
    }

    /// The value as one line of JSON.
    pub fn json(&self) -> String {
        match self {
            Value::Null => "null".to_owned(),
            // JSON has no number for infinity.
            Value::Real(real) if real.is_infinite() => format!("\"{}\"", real_text(*real)),
            Value::Text(text) => serde_json::Value::from(text.as_str()).to_string(),
            // Line breaks in JSON are outside of its strings, so removing them changes no value.
            Value::Json(json) => json.split(['\n', '\r']).map(str::trim).collect(),
            Value::Bytes(bytes) => content::as_base64(bytes).to_string(),
            _ => self.text().unwrap_or_default(),
        }
    }

    /// The value as a cell of CSV. Only null is empty. With `guards`, text that a spreadsheet would run as a formula
    /// gets an apostrophe; the flag says whether this cell has got one.
    pub fn csv(&self, guards: bool) -> (String, bool) {
        match self {
            Value::Text(text) | Value::Json(text) if guards => record_filter::csv::guarded(text),
            Value::Text(text) | Value::Json(text) => (record_filter::csv::quoted(text), false),
            _ => (self.text().unwrap_or_default(), false),
        }
    }

    /// The memory that it takes, with the allocator's share.
    pub fn size(&self) -> usize {
        const ALLOCATION: usize = 16;
        size_of::<Value>()
            + match self {
                Value::Text(text) | Value::Json(text) => text.len() + ALLOCATION,
                Value::Bytes(bytes) => bytes.len() + ALLOCATION,
                _ => 0,
            }
    }

    pub(crate) fn as_sql(&self) -> ValueRef<'_> {
        match self {
            Value::Null => ValueRef::Null,
            Value::Boolean(flag) => ValueRef::Integer((*flag).into()),
            Value::Integer(integer) => ValueRef::Integer(*integer),
            Value::Real(real) => ValueRef::Real(*real),
            Value::Text(text) | Value::Json(text) => ValueRef::Text(text.as_bytes()),
            Value::Bytes(bytes) => ValueRef::Blob(bytes),
        }
    }

    /// The result of a JSON function. Text that a strict parser rejects stays text, so that the output is always JSON.
    pub(crate) fn of_json_text(text: String) -> Value {
        let mut scanner = Scanner::new(&text, Syntax::Strict, MAX_DEPTH);
        let is_valid = scanner.skip().is_ok() && scanner.finish().is_ok();
        if is_valid { Value::Json(text) } else { Value::Text(text) }
    }

    pub(crate) fn of_sql(value: ValueRef<'_>) -> Value {
        match value {
            ValueRef::Null => Value::Null,
            ValueRef::Integer(integer) => Value::Integer(integer),
            ValueRef::Real(real) => Value::Real(real),
            // A cast can make text of any bytes, so text that is not UTF-8 becomes binary data.
            ValueRef::Text(bytes) => {
                str::from_utf8(bytes).map_or_else(|_| Value::Bytes(bytes.to_vec()), |text| Value::Text(text.to_owned()))
            }
            ValueRef::Blob(bytes) => Value::Bytes(bytes.to_vec()),
        }
    }
}

impl ToSql for Value {
    fn to_sql(&self, assign: Assign) -> rusqlite::Result<()> {
        self.as_sql().to_sql(assign)
    }
}

/// The shortest text that reads back as this number. It has a point or an exponent, so it stays a number with a fraction.
fn real_text(real: f64) -> String {
    match real {
        f64::INFINITY => "Infinity".to_owned(),
        f64::NEG_INFINITY => "-Infinity".to_owned(),
        // Adding zero turns -0.0 into 0.0.
        _ => format!("{:?}", real + 0.0),
    }
}

/// One line of JSON with these members.
pub fn json_object<'a>(members: impl IntoIterator<Item = (&'a String, &'a Value)>) -> String {
    let member = |(name, value): (&String, &Value)| format!("{}:{}", serde_json::Value::from(&**name), value.json());
    format!("{{{}}}", members.into_iter().map(member).collect::<Vec<_>>().join(","))
}

/// A row of a standing query as a record. Such a query runs repeatedly, each time over a window of record time.
#[derive(Debug, PartialEq)]
pub struct Output {
    /// The text of the column `_key`.
    pub key: Option<String>,
    /// The column `_timestamp`, or else the last millisecond of the window.
    pub timestamp_ms: i64,
    /// An object with the other columns.
    pub json: String,
}

impl Output {
    /// Like [`Output::of`], but a time as text in `_timestamp` also becomes the timestamp, and no member of the value.
    pub fn of_typed(columns: &[String], mut values: Vec<Value>, end_ms: i64) -> Result<Output, Error> {
        check_timestamp_unit(columns, &values)?;
        for (_, value) in columns.iter().zip(&mut values).filter(|(name, _)| *name == "_timestamp") {
            let time_ms = match &*value {
                Value::Text(text) => nanos_of(text).and_then(|nanos| i64::try_from(nanos.div_euclid(1_000_000)).ok()),
                // A double counts only if it has the size of a time, whose unit was checked above.
                Value::Real(real) => Unit::of_number(*real).map(|_| *real as i64),
                _ => None,
            };
            if let Some(time_ms @ 0..) = time_ms {
                *value = Value::Integer(time_ms);
            }
        }
        Output::of_checked(columns, &values, end_ms)
    }

    /// `end_ms` is the end of the row's window.
    pub fn of(columns: &[String], values: &[Value], end_ms: i64) -> Result<Output, Error> {
        check_timestamp_unit(columns, values)?;
        Output::of_checked(columns, values, end_ms)
    }

    /// Builds the record from a row whose unit of `_timestamp` has been checked. A `_timestamp` that is negative or no
    /// integer stays a member of the value. `end_ms` is the exclusive end of the row's window.
    fn of_checked(columns: &[String], values: &[Value], end_ms: i64) -> Result<Output, Error> {
        let mut key = None;
        let mut timestamp_ms = end_ms - 1;
        let mut members = Vec::new();
        for (name, value) in columns.iter().zip(values) {
            match (name.as_str(), value) {
                ("_key", Value::Bytes(_)) => {
                    return Err(Error::invalid(
                        "a key is binary, and keys are written as text; select hex(_key) AS _key",
                    ));
                }
                ("_key", _) => key = value.text(),
                ("_timestamp", Value::Integer(time_ms @ 0..)) => timestamp_ms = *time_ms,
                _ => members.push((name, value)),
            }
        }
        Ok(Output { key, timestamp_ms, json: json_object(members) })
    }
}

/// Fails if the row's `_timestamp` looks like a time in another unit than milliseconds. Seconds would date a record in
/// January 1970, so that retention deletes it at once.
fn check_timestamp_unit(columns: &[String], values: &[Value]) -> Result<(), Error> {
    let unit = match columns.iter().zip(values).find(|(name, _)| *name == "_timestamp") {
        Some((_, Value::Integer(integer))) => Unit::of_number(*integer as f64),
        Some((_, Value::Real(real))) => Unit::of_number(*real),
        _ => None,
    };
    let Some(unit) = unit.filter(|unit| *unit != Unit::Milliseconds) else { return Ok(()) };
    Err(Error::invalid(format!(
        "the result's _timestamp looks like {}, and a record's timestamp is in milliseconds; select {} AS _timestamp, \
         or a time as text",
        unit.name(),
        unit.converted("TIME", Unit::Milliseconds)
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_shown_without_its_schema() {
        let key = Value::Text(r#"{"schema":{"type":"struct"},"payload":{"id":1}}"#.to_owned());
        assert_eq!(key.display("_key", false).as_deref(), Some(r#"{"id":1}"#));
        assert_eq!(key.display("_value", false), key.text());
    }

    #[test]
    fn a_timestamp_must_be_in_milliseconds() {
        let columns = ["_timestamp".to_owned()];
        for (value, remedy) in [
            (Value::Integer(1_800_000_000), "1000 * (TIME)"),
            (Value::Real(1_800_000_000.5), "1000 * (TIME)"),
            (Value::Integer(1_800_000_000_000_000), "(TIME) / 1000.0"),
        ] {
            let values = vec![value];
            assert!(Output::of(&columns, &values, 9_000).unwrap_err().message.contains(remedy));
            assert!(Output::of_typed(&columns, values, 9_000).unwrap_err().message.contains(remedy));
        }

        let time_ms = |value| Output::of_typed(&columns, vec![value], 9_000).unwrap().timestamp_ms;
        assert_eq!(time_ms(Value::Real(1_800_000_000_000.5)), 1_800_000_000_000);
        assert_eq!(time_ms(Value::Text("1970-01-21".to_owned())), 1_728_000_000);
    }

    #[test]
    fn a_time_as_text_becomes_the_timestamp_only_of_typed_output() {
        let columns = ["_timestamp".to_owned()];
        let values = vec![Value::Text("1970-01-01T01:00:02+01:00".to_owned())];
        let untyped = Output::of(&columns, &values, 9_000).unwrap();
        assert!(untyped.timestamp_ms == 8_999 && untyped.json.contains("_timestamp"));

        let typed = Output::of_typed(&columns, values, 9_000).unwrap();
        assert_eq!((typed.timestamp_ms, typed.json.as_str()), (2_000, "{}"));
    }
}
