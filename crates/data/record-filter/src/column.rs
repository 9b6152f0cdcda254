//! Columns: the fields of the filter's grammar that a user has chosen, and their values as text, JSON and CSV.

use std::borrow::Cow;

use serde_json::Value;
use vltava_client::ConsumerRecord;

use crate::filter::Field;
use crate::json::{self, Step};
use crate::{content, csv, parse, time};

/// How deep [`Fields::paths`] looks into a key or a value.
const MAX_LISTED_DEPTH: usize = 4;

/// A field such as `key`, `value.total`, `header.source` or `timestamp`.
#[derive(Clone, Debug)]
pub struct Column {
    name: String,
    /// The field as it was typed, without `as NAME`.
    source: String,
    /// `None` is the topic.
    field: Option<Field>,
    shape: Shape,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Shape {
    Plain,
    /// `integer(key)`: the bytes are a big-endian integer.
    Integer,
    /// `value.*`: it stands for one column for each member.
    Spread,
}

/// What a column has in one record, for a row of CSV.
#[derive(Debug, PartialEq)]
pub enum Cell<'a> {
    /// The record has no such field.
    Missing,
    /// A null, or a tombstone.
    Null,
    /// A number or a boolean.
    Literal(Cow<'a, str>),
    /// A string, or the JSON of a structure.
    Text(Cow<'a, str>),
    /// A key, a value or a header that is not text.
    Binary(&'a [u8]),
}

impl Column {
    /// `field` is `None` for the topic.
    pub(crate) fn new(name: String, source: String, mut field: Option<Field>, shape: Shape) -> Column {
        // `Member` selects only the first value of a repeated name, and `Members` all. A column hides none.
        if let Some(Field::Part(_, path)) = &mut field {
            for step in path {
                if let Step::Member(name) = step {
                    *step = Step::Members(std::mem::take(name));
                }
            }
        }
        Column { name, source, field, shape }
    }

    /// Parses fields with commas between them. The error message has the position of the mistake.
    pub fn list(text: &str) -> Result<Vec<Column>, String> {
        parse::columns(text)
    }

    /// The name after `as`, or else the field as it was typed.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The field as it was typed.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Whether it ends in `.*`. Unless it is replaced by [`Self::member`], it selects the whole object.
    pub fn is_spread(&self) -> bool {
        self.shape == Shape::Spread
    }

    /// The column of one member of a spread. It has the member's name, or with `is_qualified` its whole path.
    /// A *spread* is a column such as `value.*`.
    pub fn member(&self, name: &str, is_qualified: bool) -> Column {
        let mut field = self.field.clone();
        if let Some(Field::Part(_, path)) = &mut field {
            path.push(Step::Member(name.to_owned()));
        }
        let source = format!("{}{name}", self.source.trim_end_matches('*'));
        Column::new(if is_qualified { source.clone() } else { name.to_owned() }, source, field, Shape::Plain)
    }

    /// Whether it reads the key (0) or the value (1).
    pub fn reads(&self, part: usize) -> bool {
        matches!(self.field, Some(Field::Part(read, _)) if read == part)
    }

    /// Whether its path has `[*]`. It then selects a list, even if a record has only one item.
    fn is_list(&self) -> bool {
        matches!(&self.field, Some(Field::Part(_, path)) if path.iter().any(|step| matches!(step, Step::Every)))
    }
}

/// One value that a column selects.
enum Found<'a> {
    /// The JSON text of a value within a key or a value.
    Json(&'a [u8]),
    /// A whole key, value or header. `None` is null.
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
    /// The key (0) and the value (1), after decoding.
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
            // Each value gets a separator of 2 bytes before it, and the first separator is dropped at the end.
            all.extend_from_slice(b", ");
            all.extend_from_slice(found.content().as_deref().unwrap_or(b"null"));
            // `true` ends the visit.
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
    /// The apostrophe keeps a spreadsheet from running the text as a formula.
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

    /// The column's value with its type. Several values are a JSON array.
    pub fn typed_cell(&self, column: &Column) -> Cell<'a> {
        let text = |bytes: Cow<'a, [u8]>| match bytes {
            Cow::Borrowed(bytes) => String::from_utf8_lossy(bytes),
            Cow::Owned(bytes) => String::from_utf8_lossy(&bytes).into_owned().into(),
        };
        let mut all = self.all(column);
        if all.len() > 1 || (column.is_list() && !all.is_empty()) {
            return Cell::Text(as_json(column, &all).into());
        }
        match all.pop() {
            None => Cell::Missing,
            Some(Found::Bytes(None)) => Cell::Null,
            Some(Found::Bytes(Some(bytes))) => {
                content::printable(bytes).map_or(Cell::Binary(bytes), |text| Cell::Text(text.into()))
            }
            Some(Found::Number(number)) => Cell::Literal(number.to_string().into()),
            Some(Found::Text(text)) => Cell::Text(text.into()),
            // `content` is `None` for null, and strips the quotes of a string. So the first byte must tell the type.
            Some(Found::Json(json)) => match (json::content(json), json.trim_ascii_start().first()) {
                (None, _) => Cell::Null,
                (Some(content), Some(b'"' | b'{' | b'[')) => Cell::Text(text(content)),
                (Some(content), _) => Cell::Literal(text(content)),
            },
        }
    }

    /// The names of the members of the object that a column selects. `None` if it selects no object.
    pub fn member_names(&self, column: &Column) -> Option<Vec<String>> {
        let all = self.all(column);
        let Some(Found::Json(object)) = all.first() else { return None };
        Some(json::members(object)?.iter().map(|(name, _)| String::from_utf8_lossy(name).into_owned()).collect())
    }

    /// The fields that this record has, such as `value.total` and `header.source`.
    pub fn paths(&self) -> Vec<String> {
        // Appends the path of each member of `json`, and those of the members within it.
        fn add(prefix: &str, json: &[u8], depth: usize, paths: &mut Vec<String>) {
            for (name, value) in json::members(json).filter(|_| depth < MAX_LISTED_DEPTH).unwrap_or_default() {
                let path = format!("{prefix}{}", parse::step_to(&String::from_utf8_lossy(&name)));
                add(&path, value, depth + 1, paths);
                paths.push(path);
            }
        }
        let headers = self.record.headers.iter();
        let mut paths: Vec<String> =
            headers.map(|header| format!("header{}", parse::step_to(&String::from_utf8_lossy(&header.key)))).collect();
        for (part, name) in ["key", "value"].into_iter().enumerate() {
            add(name, self.json_of(part).unwrap_or_default(), 0, &mut paths);
        }
        paths
    }

    /// Every value that the column selects.
    fn all(&self, column: &Column) -> Vec<Found<'a>> {
        let mut all = Vec::new();
        self.visit(column, &mut |found| {
            all.push(found);
            // `false` continues the visit.
            false
        });
        all
    }

    /// Passes the selected values to `take` until it returns true.
    fn visit(&self, column: &Column, take: &mut dyn FnMut(Found<'a>) -> bool) {
        let record = self.record;
        // For `integer(…)`, 2, 4 or 8 bytes become the number that Kafka's serializer has written. Other values stay as
        // they are.
        let take = &mut |found: Found<'a>| match found {
            Found::Bytes(Some(bytes)) if column.shape == Shape::Integer => {
                take(content::integer(bytes).map_or(found, Found::Number))
            }
            found => take(found),
        };
        // Each arm says whether `take` has asked to stop, which does not matter after the last value.
        match &column.field {
            None => take(Found::Text(record.partition.topic.to_string())),
            Some(Field::Partition) => take(Found::Number(record.partition.partition.into())),
            Some(Field::Offset) => take(Found::Number(record.offset)),
            // A negative timestamp means that the record has none.
            Some(Field::Timestamp) if record.timestamp_ms < 0 => false,
            Some(Field::Timestamp) => take(Found::Text(time::format(record.timestamp_ms))),
            Some(Field::Header(name)) => record
                .headers
                .iter()
                .any(|header| header.key == name.as_bytes() && take(Found::Bytes(header.value.as_deref()))),
            // `part` is 0 for the key and 1 for the value, and an empty path selects all of it. An integer is read from
            // the record's own bytes, and not from `parts`, which may have been decoded to text.
            Some(Field::Part(part, path)) if path.is_empty() && column.shape == Shape::Integer => {
                take(Found::Bytes([&record.key, &record.value][*part].as_deref()))
            }
            Some(Field::Part(part, path)) if path.is_empty() => take(self.whole(*part)),
            // A path can select several values, each of which `json::any` passes on. It selects none if the part is not
            // JSON.
            Some(Field::Part(part, path)) => {
                self.json_of(*part).is_some_and(|text| json::any(text, path, &mut |found| take(Found::Json(found))))
            }
        };
    }

    /// The whole key (0) or value (1), as JSON or as bytes.
    /// A key such as `007` or `true` stays text. Only an object, an array and what a schema has decoded are JSON.
    fn whole(&self, part: usize) -> Found<'a> {
        let raw = [&self.record.key, &self.record.value][part].as_deref();
        let is_structure = |text: &[u8]| matches!(text.trim_ascii_start().first(), Some(b'{' | b'['));
        // In the output, `{"base64": …}` stands for binary data. So a record's own object of that form stays text.
        let is_base64 = |text: &[u8]| {
            text.trim_ascii_start()
                .strip_prefix(b"{")
                .is_some_and(|members| members.trim_ascii_start().starts_with(b"\"base64\""))
        };
        // A part that differs from the record's bytes has been decoded with a schema.
        let may_be_json =
            self.parts[part].is_some_and(|text| (is_structure(text) && !is_base64(text)) || Some(text) != raw);
        match may_be_json.then(|| self.json_of(part)).flatten() {
            Some(text) => Found::Json(text),
            None => Found::Bytes(self.parts[part]),
        }
    }

    /// The key (0) or the value (1), if it is valid JSON.
    fn json_of(&self, part: usize) -> Option<&'a [u8]> {
        self.parts[part].filter(|text| *self.is_json[part].get_or_init(|| json::is_valid(text)))
    }
}

/// The JSON of the values that a column has selected. A path with `[*]` always gives an array.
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
    fn columns_are_renamed_spread_and_read_as_integers() {
        let record = ConsumerRecord { key: Some(vec![0, 0, 1, 2].into()), ..record() };
        let fields = Fields::new(&record, [record.key.as_deref(), record.value.as_deref()]);
        let columns = Column::list("integer(key) as id, value.total as 'in all', value.*").unwrap();
        assert_eq!(fields.json(&columns[..2]), r#"{"id":258,"in all":12.50}"#);
        assert_eq!(fields.member_names(&columns[2]).unwrap(), ["id", "total", "note", "a,b", "items"]);
        let cells = ["total", "note", "a,b", "none"].map(|name| fields.typed_cell(&columns[2].member(name, false)));
        assert_eq!(cells, [Cell::Literal("12.50".into()), Cell::Text("=1".into()), Cell::Null, Cell::Missing]);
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
