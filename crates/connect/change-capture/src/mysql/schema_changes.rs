//! The content of the topic of schema changes: the DDL of a snapshot, and the entries of `tableChanges`.

use connect_api::{Field, Result, Schema, Type, Value};

use super::binlog::{Binlog, Kind};
use super::capture::Capture;
use super::catalog::{Column, Definition, Name, SqlType};
use super::events::Source;
use super::input::text;
use super::offset::Position;
use super::source_type::SourceType;
use super::statement::{Query, Statement, classify};
use super::wire::{identifier, literal};
use crate::debezium::values::{data, optional, required, structure};

/// How much of the binlog after DDL is searched for later DDL.
pub(super) const MAX_LOOKAHEAD_BYTES: u64 = 4 << 20;

/// Sends a record to the topic of schema changes for each statement that would create `tables`. The task calls this
/// when a snapshot, its initial copy of the tables, starts. `capture` is the task's state, with its batch of records.
/// As in Debezium, the statements first drop the tables and the databases. None of them is run on the server.
pub(super) async fn announce(capture: &mut Capture, tables: &[Name]) -> Result<()> {
    if !capture.settings.config.flag("include.schema.changes") {
        return Ok(());
    }

    // `wire` is the connection on which the catalog queries the server.
    let [charset, collation] = capture.catalog.wire.row("SELECT @@character_set_server, @@collation_server").await?;
    let setting = format!("SET character_set_server={charset}, collation_server={collation}");
    // An empty name stands for the whole server, and a name without a table for a database.
    write(capture, &Name::default(), None, &setting).await?;
    for name in tables {
        write(capture, name, None, &format!("DROP TABLE IF EXISTS {}", name.sql())).await?;
    }

    // `tables` is sorted by name, so the tables of a database are adjacent.
    for group in tables.chunk_by(|first, second| first.database == second.database) {
        let database = Name::new(&group[0].database, "");
        let quoted = identifier(&group[0].database);
        let sql = "SELECT default_character_set_name, default_collation_name FROM information_schema.schemata";
        let [charset, collation] =
            capture.catalog.wire.row(&format!("{sql} WHERE schema_name = {}", literal(&database.database))).await?;
        let create = format!("CREATE DATABASE {quoted} CHARSET {charset} COLLATE {collation}");
        for ddl in [format!("DROP DATABASE IF EXISTS {quoted}"), create, format!("USE {quoted}")] {
            write(capture, &database, None, &ddl).await?;
        }

        for name in group {
            // The result is `None` if the table is gone, or if the user may not read it.
            if let Some(definition) = capture.catalog.describe(name).await? {
                write(capture, name, Some(&definition), &definition.ddl).await?;
            }
        }
    }
    // This passes the remaining records to the Connect worker.
    capture.flush().await
}

/// Appends one statement of a snapshot, and sends the batch if it is full. `created` is the table of a CREATE TABLE.
async fn write(capture: &mut Capture, name: &Name, created: Option<&Definition>, ddl: &str) -> Result<()> {
    // `true` is the value of `source.snapshot`.
    let source = capture.snapshot_source("true");
    // The action appears only in the entry of a table, and a table's only other statement here is its DROP.
    capture.events.schema_change(created.map_or("DROP", |_| "CREATE"), name, created, ddl, &source);
    capture.batch_bytes += ddl.len();
    if capture.is_full() { capture.flush().await } else { Ok(()) }
}

/// The table as the DDL at `source` has left it. That is its current definition, unless later DDL may have changed it.
/// The result is `None` in that case, if the table is gone, and if too much of the binlog would have to be searched.
pub(super) async fn definition_after(
    capture: &mut Capture,
    name: &Name,
    source: &Source,
) -> Result<Option<Definition>> {
    // Unlike the catalog's `describe`, this also remembers the table's columns for the rows in the binlog.
    let definition = capture.describe(name).await?;
    let end = capture.server.end(&mut capture.catalog.wire).await?;
    if definition.is_none() || end.file != source.file || end.pos > source.pos + MAX_LOOKAHEAD_BYTES {
        return Ok(None);
    }

    // The replica id 0 does not displace the task's own stream. Without GTIDs (`None`), the read starts at the
    // position. `source.begin` is where the DDL's transaction starts, and `source.pos` is the DDL itself.
    let mut binlog = Binlog::open(&capture.server, 0, &Position::new(&source.file, source.begin), None).await?;
    while binlog.position.order() < end.order() {
        let event = Some(binlog.next().await?).filter(|event| event.kind == Kind::Query && event.pos > source.pos);
        if let Some(query) = event.as_ref().and_then(Query::parse)
            && let Statement::Ddl(ddl) = classify(&text(&query.sql), &query.database)
            && ddl.names.iter().any(|other| other.to_string().eq_ignore_ascii_case(&name.to_string()))
        {
            return Ok(None);
        }
    }
    Ok(definition)
}

/// An entry of `tableChanges`, which has this [`schema`]. Its `table` is null without a `definition`.
/// `data` builds a struct from its schema and the values of its fields.
pub(super) fn entry(
    schema: &Schema,
    action: &str,
    name: &Name,
    definition: Option<&Definition>,
    no_list: &Value,
) -> Value {
    let table = definition.and_then(|Definition { columns, key, collation, .. }| {
        // These are the schemas of the entry's `table`, and of an item in that table's `columns`.
        let table = &schema.fields().last()?.schema;
        let Type::Array(item) = &table.fields().get(2)?.schema.kind else { return None };
        let key = key.iter().map(|index| columns[*index].name.as_str().into()).collect();
        let columns = columns
            .iter()
            .zip(1..)
            .map(|(definition, position)| data(item, column(definition, position, no_list)).value)
            .collect();
        // The null is the table's comment.
        Some(data(table, vec![charset(collation), Value::Array(key), Value::Array(columns), Value::Null]).value)
    });
    data(schema, vec![action.into(), format!(r#""{}"."{}""#, name.database, name.table).into(), table.into()]).value
}

/// The character set with which a collation's name starts, or null if there is none.
fn charset(collation: &str) -> Value {
    collation.split_once('_').map(|parts| parts.0).into()
}

/// The values of a column's struct, in the order of `Column` in `schema`. `position` counts from 1. The nulls are
/// `nativeType` and `comment`. The type's name is also its `typeExpression`, and `generated` repeats `autoIncremented`.
fn column(column: &Column, position: i32, no_list: &Value) -> Vec<Value> {
    let SourceType { name, length, scale } = SourceType::of(column);
    let name = Value::from(name);
    let base = column.declared.split('(').next().unwrap_or_default();
    let labels = column.labels.iter().map(|label| format!("'{}'", label.replace('\'', "''")).into());
    // The catalog shows the default of a BIT as `b'101'`, and the record has only the digits.
    let is_bit = matches!(column.sql, SqlType::Bit(_));
    vec![
        column.name.as_str().into(),
        jdbc_type(column.sql, base).into(),
        Value::Null,
        name.clone(),
        name,
        charset(&column.collation),
        length.into(),
        scale.into(),
        position.into(),
        column.is_optional.into(),
        column.is_auto_increment.into(),
        column.is_auto_increment.into(),
        Value::Null,
        column.default.as_deref().map(|text| text.trim_matches(|character| is_bit && "b'".contains(character))).into(),
        if column.labels.is_empty() { no_list.clone() } else { Value::Array(labels.collect()) },
    ]
}

/// The constant in `java.sql.Types`.
/// `name` is the declared type without its arguments.
fn jdbc_type(sql: SqlType, name: &str) -> i32 {
    match (sql, name) {
        // BIT, TINYINT, SMALLINT, BIGINT and INTEGER.
        (SqlType::Bit(_), _) => -7,
        (SqlType::Integer { width: 1, .. }, _) => -6,
        (SqlType::Integer { width: 2, .. }, _) => 5,
        (SqlType::Integer { width: 8, .. }, _) => -5,
        (SqlType::Integer { .. } | SqlType::Year, _) => 4,
        // DECIMAL, FLOAT and DOUBLE.
        (SqlType::Decimal { .. }, _) => 3,
        (SqlType::Float, _) => 6,
        (SqlType::Double, _) => 8,
        // CHAR, VARCHAR, BINARY, VARBINARY and BLOB.
        (_, "char" | "enum" | "set") => 1,
        (SqlType::Text, _) => 12,
        (_, "binary") => -2,
        (_, "varbinary") => -3,
        (SqlType::Binary, _) => 2004,
        // DATE, TIME, TIMESTAMP, TIMESTAMP_WITH_TIMEZONE and OTHER.
        (_, "date") => 91,
        (_, "time") => 92,
        (_, "datetime") => 93,
        (_, "timestamp") => 2014,
        _ => 1111,
    }
}

/// Debezium's schema for an entry of `tableChanges`.
pub(super) fn schema() -> Schema {
    let named = |name: &str, fields| structure(&format!("io.debezium.connector.schema.{name}"), fields);
    let text = |name| optional(name, Type::String);
    let number = |name| optional(name, Type::Int32);
    let flag = |name| optional(name, Type::Boolean);
    let texts = |name| optional(name, Type::Array(Schema::of(Type::String)));
    let column = [
        &[required("name", Type::String), required("jdbcType", Type::Int32), number("nativeType")][..],
        &[required("typeName", Type::String), text("typeExpression"), text("charsetName"), number("length")],
        &[number("scale"), required("position", Type::Int32), flag("optional"), flag("autoIncremented")],
        &[flag("generated"), text("comment"), text("defaultValueExpression"), texts("enumValues")],
    ];
    let columns = required("columns", Type::Array(named("Column", column.concat())));
    let table =
        named("Table", vec![text("defaultCharsetName"), texts("primaryKeyColumnNames"), columns, text("comment")]);
    let [kind, id] = ["type", "id"].map(|name| required(name, Type::String));
    named("Change", vec![kind, id, Field::new("table", table.with_optional(true))])
}
