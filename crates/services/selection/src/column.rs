//! Columns: the fields of the filter's grammar that a user has chosen, and their values as text, JSON and CSV.

use std::borrow::Cow;

use serde_json::Value;
use vltava_client::ConsumerRecord;

use crate::filter::Field;
use crate::json::{self, Step};
use crate::{content, csv, parse, time};

/// A field such as `key`, `value.total`, `header.source` or `timestamp`.
#[derive(Clone, Debug)]
pub struct Column {
    name: String,
    /// `None` is the topic.
    field: Option<Field>,
}

impl Column {
    /// Parses fields with commas between them. The error message has the position of the mistake.
    pub fn list(text: &str) -> Result<Vec<Column>, String> {
        let mut columns = Vec::new();
        for (name, mut field) in parse::columns(text)? {
            // A column shows every value of a repeated name, so that none is hidden.
            if let Some(Field::Part(_, path)) = &mut field {
                for step in path {
                    if let Step::Member(name) = step {
                        *step = Step::Members(std::mem::take(name));
                    }
                }
            }
            columns.push(Column { name, field });
        }
        Ok(columns)
    }

    /// The field as it was typed.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether it reads the key (0) or the value (1).
    pub fn reads(&self, part: usize) -> bool {
        matches!(self.field, Some(Field::Part(read, _)) if read == part)
    }

    /// Whether it selects a list, even if a record has only one item.
    fn is_list(&self) -> bool {
        matches!(&self.field, Some(Field::Part(_, path)) if path.iter().any(|step| matches!(step, Step::Every)))
    }
}

/// One value that a column selects.
enum Found<'a> {
    Json(&'a [u8]),
    Bytes(Option<&'a [u8]>),
    Number(i64),
    Text(String),
}

impl Found<'_> {
    /// The text of the value, which for a string has no quotes. `None` is null.
    fn content(&self) -> Option<Cow<'_, [u8]>> {
        match self {
            Found::Json(text) => json::content(text),
            Found::Bytes(bytes) => bytes.map(Cow::Borrowed),
            Found::Number(number) => Some(number.to_string().into_bytes().into()),
            Found::Text(text) => Some(text.as_bytes().into()),
        }
    }

    fn json(&self) -> String {
        match self {
            // It is copied as text, because a parsed number could lose digits. Its line breaks are outside of strings.
            Found::Json(text) => String::from_utf8_lossy(text).split(['\n', '\r']).map(str::trim).collect(),
            Found::Bytes(bytes) => content::as_json(*bytes).to_string(),
            Found::Number(number) => number.to_string(),
            Found::Text(text) => Value::from(text.as_str()).to_string(),
        }
    }
}

/// A record from which columns are read.
pub struct Fields<'a> {
    record: &'a ConsumerRecord,
    parts: [Option<&'a [u8]>; 2],
    /// For each part, whether it is JSON. That is checked once, when a column first needs it.
    is_json: [std::cell::OnceCell<bool>; 2],
}

impl<'a> Fields<'a> {
    /// `parts` are the key and the value after decoding.
    pub fn new(record: &'a ConsumerRecord, parts: [Option<&'a [u8]>; 2]) -> Fields<'a> {
        Fields { record, parts, is_json: Default::default() }
    }

    /// The selected values with commas between them, until they exceed `max_bytes`. `None` if there are none.
    pub fn text(&self, column: &Column, max_bytes: usize) -> Option<Vec<u8>> {
        let mut all = Vec::new();
        self.visit(column, &mut |found| {
            all.extend_from_slice(b", ");
            all.extend_from_slice(found.content().as_deref().unwrap_or(b"null"));
            all.len() - 2 > max_bytes
        });
        all.get(2..).map(<[u8]>::to_vec)
    }

    /// One line of JSON with a member for each column. A missing field is null, and several values are an array.
    pub fn json(&self, columns: &[Column]) -> String {
        let member = |column: &Column| format!("{}:{}", Value::from(column.name()), as_json(column, &self.all(column)));
        format!("{{{}}}", columns.iter().map(member).collect::<Vec<_>>().join(","))
    }

    /// The column's CSV cell, and whether it got an apostrophe. Null and a missing field are empty, and several values
    /// and binary data are JSON.
    pub fn cell(&self, column: &Column) -> (String, bool) {
        match self.all(column).as_slice() {
            [] => (String::new(), false),
            [Found::Number(number)] => (number.to_string(), false),
            [found] if !column.is_list() => match found.content() {
                None => (String::new(), false),
                Some(bytes) => match content::printable(&bytes) {
                    Ok(text) => csv::cell(text),
                    Err(_) => csv::cell(&content::as_base64(&bytes).to_string()),
                },
            },
            all => csv::cell(&as_json(column, all)),
        }
    }

    fn all(&self, column: &Column) -> Vec<Found<'a>> {
        let mut all = Vec::new();
        self.visit(column, &mut |found| {
            all.push(found);
            false
        });
        all
    }

    /// Passes the selected values to `take` until it returns true.
    fn visit(&self, column: &Column, take: &mut dyn FnMut(Found<'a>) -> bool) {
        let record = self.record;
        match &column.field {
            None => take(Found::Text(record.partition.topic.to_string())),
            Some(Field::Partition) => take(Found::Number(record.partition.partition.into())),
            Some(Field::Offset) => take(Found::Number(record.offset)),
            Some(Field::Timestamp) if record.timestamp_ms < 0 => false,
            Some(Field::Timestamp) => take(Found::Text(time::format(record.timestamp_ms))),
            Some(Field::Header(name)) => {
                record.headers.iter().any(|it| it.key == name.as_bytes() && take(Found::Bytes(it.value.as_deref())))
            }
            Some(Field::Part(part, path)) if path.is_empty() => take(self.whole(*part)),
            Some(Field::Part(part, path)) => {
                self.json_of(*part).is_some_and(|text| json::any(text, path, &mut |found| take(Found::Json(found))))
            }
        };
    }

    /// A key such as `007` or `true` stays text. Only an object, an array and what a schema has decoded are JSON.
    fn whole(&self, part: usize) -> Found<'a> {
        let raw = [&self.record.key, &self.record.value][part].as_deref();
        let is_structure = |text: &[u8]| matches!(text.trim_ascii_start().first(), Some(b'{' | b'['));
        let may_be_json = self.parts[part].is_some_and(|text| is_structure(text) || Some(text) != raw);
        match may_be_json.then(|| self.json_of(part)).flatten() {
            Some(text) => Found::Json(text),
            None => Found::Bytes(self.parts[part]),
        }
    }

    fn json_of(&self, part: usize) -> Option<&'a [u8]> {
        self.parts[part].filter(|text| *self.is_json[part].get_or_init(|| json::is_valid(text)))
    }
}

fn as_json(column: &Column, all: &[Found<'_>]) -> String {
    match all {
        [] if !column.is_list() => "null".to_owned(),
        [found] if !column.is_list() => found.json(),
        _ => format!("[{}]", all.iter().map(Found::json).collect::<Vec<_>>().join(",")),
    }
}

#[cfg(test)]
mod tests {
    use vltava_client::{Header, TimestampType, TopicPartition};

    use super::*;

    const ORDER: &str = "{\n \"id\": 9007199254740993, \"total\": 12.50, \"note\": \"=1\", \"a,b\": null,\r\n \"items\": [{\"sku\": \"t\"}]}";

    fn record() -> ConsumerRecord {
        ConsumerRecord {
            partition: TopicPartition::new("orders", 2),
            offset: 40,
            timestamp_ms: 86_400_000,
            timestamp_type: TimestampType::CreateTime,
            leader_epoch: None,
            key: Some("7".into()),
            value: Some(ORDER.into()),
            headers: vec![Header { key: "h".into(), value: Some(vec![0xff].into()) }],
        }
    }

    #[test]
    fn each_field_has_its_json_and_its_cell() {
        let record = record();
        let fields = Fields::new(&record, [record.key.as_deref(), record.value.as_deref()]);
        for (name, json, cell) in [
            ("topic", r#""orders""#, r#""orders""#),
            ("offset", "40", "40"),
            ("timestamp", r#""1970-01-02T00:00:00.000Z""#, r#""1970-01-02T00:00:00.000Z""#),
            ("key", r#""7""#, r#""7""#),
            ("value.id", "9007199254740993", r#""9007199254740993""#),
            ("value.total", "12.50", r#""12.50""#),
            ("value.note", r#""=1""#, r#""'=1""#),
            ("value['a,b']", "null", ""),
            ("value.missing", "null", ""),
            ("value.items[*].sku", r#"["t"]"#, r#""[""t""]""#),
            ("header.h", r#"{"base64":"/w=="}"#, r#""{""base64"":""/w==""}""#),
        ] {
            let columns = Column::list(name).unwrap();
            assert_eq!(fields.json(&columns), format!(r#"{{"{name}":{json}}}"#));
            assert_eq!(fields.cell(&columns[0]).0, cell, "{name}");
        }
    }

    #[test]
    fn a_json_value_is_embedded_on_one_line() {
        let record = record();
        let line =
            Fields::new(&record, [Some(b"8"), record.value.as_deref()]).json(&Column::list(" key, value,").unwrap());
        let parsed: Value = serde_json::from_str(&line).unwrap();
        assert!(!line.contains(['\n', '\r']) && parsed["value"]["items"][0]["sku"] == "t", "{line}");
        assert_eq!(parsed["key"], 8, "a decoded key is JSON");
        assert!(Column::list("key value").unwrap_err().contains("expected a comma"));
    }
}
