//! The example queries for a topic, made from its columns.

use serde::Serialize;
use topic_sql::{Column, Type};

#[derive(Serialize)]
pub(super) struct Example {
    pub(super) title: String,
    pub(super) query: String,
    /// Whether its result is shown as a chart.
    pub(super) is_chart: bool,
}

/// The query that a click on a topic runs.
pub(super) fn first_records(topic: &str) -> String {
    format!("SELECT * FROM {} LIMIT 10", quoted(topic))
}

/// The examples that suit a topic with these columns. If there are none, it returns only those that suit every topic.
pub(super) fn of(topic: &str, columns: &[Column]) -> Vec<Example> {
    let table = quoted(topic);
    let mut examples = Vec::new();
    let mut add = |title: String, query: String, is_chart: bool| examples.push(Example { title, query, is_chart });

    add("First records".to_owned(), first_records(topic), false);
    add("Newest records".to_owned(), format!("SELECT * FROM {table}\nORDER BY _timestamp DESC LIMIT 10"), false);
    let per_minute = format!(
        "SELECT time_bucket('1m', _timestamp) AS minute, count(*) AS records\nFROM {table}\n\
         WHERE _timestamp > ago('1h')\nGROUP BY 1"
    );
    add("Records per minute".to_owned(), per_minute, true);

    // A captured table is a database table whose changes a connector writes to the topic, one record for each change.
    // Only such a topic has a hidden column `op`, which `*` leaves out. Its statistics use `TOPIC@latest`, which has
    // only the latest record of each key.
    let latest = quoted(&format!("{topic}@latest"));
    let is_captured = columns.iter().any(|column| column.name == "op" && column.is_hidden);
    let rows = if is_captured { &latest } else { &table };

    // An id is different in each record, so neither its counts nor its percentiles tell anything.
    // A column with a `field` comes from the records' content, unlike `_key` or `_offset`.
    let fields = || columns.iter().filter(|column| column.field.is_some() && !column.is_hidden && !is_id(&column.name));
    // The types come from a sample of the records. `Unknown` means that the sample has only nulls, so no record has a
    // key.
    let key = columns.iter().find(|column| column.name == "_key" && column.kind != Type::Unknown);
    if let Some(column) = fields().find(|column| column.kind == Type::Text).or(key) {
        let name = quoted(&column.name);
        let query = format!("SELECT {name}, count(*) AS records\nFROM {rows}\nGROUP BY 1 ORDER BY 2 DESC LIMIT 20");
        add(format!("Count by {}", column.name), query, true);
    }
    if let Some(column) = fields().find(|column| matches!(column.kind, Type::Integer | Type::Real)) {
        let name = quoted(&column.name);
        let query = format!(
            "SELECT min({name}) AS min, median({name}) AS median,\n  \
             percentile_cont({name}, 0.99) AS p99, max({name}) AS max\nFROM {rows}"
        );
        add(format!("Percentiles of {}", column.name), query, false);
    }
    if columns.iter().any(|column| column.name == "_value" && column.kind == Type::Text) {
        let query = format!("SELECT * FROM {table}\nWHERE _value LIKE '%error%' LIMIT 100");
        add("Search the text".to_owned(), query, false);
    }
    if key.is_some() {
        add("Latest of each key".to_owned(), format!("SELECT * FROM {latest} LIMIT 100"), false);
    }
    examples
}

fn is_id(name: &str) -> bool {
    name.eq_ignore_ascii_case("id") || name.ends_with("_id") || name.ends_with("Id")
}

/// Every name gets quotes, because a field can be called like a keyword.
fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
