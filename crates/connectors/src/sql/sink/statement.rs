//! Joins consecutive operations into statements, and runs them.

use std::collections::HashSet;
use std::sync::Arc;

use connect_api::{Result, Value};

use super::config::{Action, Settings};
use crate::sql::database::{Column, Database, Row, TableName};
use crate::sql::dialect::Dialect;

/// SQLite's limit, which is the lowest.
const MAX_PARAMETERS: usize = 32_766;
/// A statement ends at this many bytes of parameters. MySQL's `max_allowed_packet` is 4 MiB or more.
const MAX_STATEMENT_BYTES: usize = 1 << 20;
/// Each row of a delete adds a level to its expression, and SQLite allows 1000.
const MAX_DELETE_ROWS: usize = 200;

pub(super) struct Table {
    pub columns: Vec<Column>,
    pub quoted_name: String,
    quoted_columns: Vec<String>,
}

impl Table {
    pub(super) fn new(name: &TableName, columns: Vec<Column>, dialect: Dialect) -> Table {
        let quoted_columns = columns.iter().map(|column| dialect.quote(&column.name)).collect();
        Table { columns, quoted_name: dialect.table(name), quoted_columns }
    }
}

/// The change of one record, ready for the database.
pub(super) struct Operation {
    /// The position of the record in its batch.
    pub index: usize,
    pub table: Arc<Table>,
    pub action: Action,
    /// The positions of the parameters' columns, with the keys first.
    pub columns: Vec<usize>,
    pub key_count: usize,
    pub parameters: Row,
}

impl Operation {
    fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|position| &*self.table.quoted_columns[*position]).collect()
    }

    fn can_join(&self, other: &Operation) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
            && (self.action, self.key_count, &self.columns) == (other.action, other.key_count, &other.columns)
    }

    fn bytes(&self) -> usize {
        let length = |value: &Value| match value {
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            _ => 8,
        };
        self.parameters.iter().map(length).sum()
    }
}

/// Divides operations into runs that one statement each can apply, keeping their order.
pub(super) fn runs<'a>(mut operations: &'a [Operation], settings: &Settings) -> Vec<&'a [Operation]> {
    let mut runs = Vec::new();
    while let Some(first) = operations.first() {
        let max_rows = match first.action {
            Action::Insert | Action::Upsert => settings.max_rows,
            Action::Delete => settings.max_rows.min(MAX_DELETE_ROWS),
            Action::Update | Action::Patch | Action::Truncate => 1,
        };
        let (mut keys, mut bytes) = (HashSet::new(), 0);
        let fits = |operation: &&Operation| {
            bytes += operation.bytes();
            // PostgreSQL does not let one upsert change a row twice.
            let is_new = first.action != Action::Upsert
                || settings.dialect != Dialect::Postgres
                || keys.insert(format!("{:?}", &operation.parameters[..operation.key_count]));
            first.can_join(operation) && is_new && bytes <= MAX_STATEMENT_BYTES
        };
        let candidates = operations.iter().take(max_rows.min(MAX_PARAMETERS / first.columns.len().max(1)));
        let (run, rest) = operations.split_at(candidates.take_while(fits).count().max(1));
        runs.push(run);
        operations = rest;
    }
    runs
}

/// Applies one of the [`runs`], or a part of one.
pub(super) async fn apply(database: &mut dyn Database, run: &[Operation], dialect: Dialect) -> Result<()> {
    let Some(first) = run.first() else { return Ok(()) };
    let parameters = || run.iter().flat_map(|operation| operation.parameters.iter().cloned()).collect();
    let has_values = first.columns.len() > first.key_count;
    let outcome = async {
        if matches!(first.action, Action::Update | Action::Patch) && has_values {
            let mut values_then_keys = first.parameters.clone();
            values_then_keys.rotate_left(first.key_count);
            let matched = database.execute(&update(first, dialect), values_then_keys).await?;
            if matched > 0 || first.action == Action::Update {
                return Ok(0);
            }
        }
        let sql = match first.action {
            Action::Truncate => format!("DELETE FROM {}", first.table.quoted_name),
            Action::Delete => delete(first, run.len(), dialect),
            _ => insert(first, run.len(), dialect),
        };
        database.execute(&sql, parameters()).await
    };
    outcome.await.map(drop).map_err(|error| error.context(format_args!("table {}", first.table.quoted_name)))
}

/// SQL with numbered placeholders.
struct Sql {
    text: String,
    dialect: Dialect,
    parameters: usize,
}

impl Sql {
    fn new(text: String, dialect: Dialect) -> Sql {
        Sql { text, dialect, parameters: 0 }
    }

    /// Appends a placeholder for each name, as `NAME = ?` if `is_named`.
    fn list(&mut self, names: &[&str], is_named: bool, separator: &str) {
        for (index, name) in names.iter().enumerate() {
            self.text += if index == 0 { "" } else { separator };
            if is_named {
                self.text.extend([name, " = "]);
            }
            self.parameters += 1;
            self.dialect.placeholder(self.parameters, &mut self.text);
        }
    }
}

fn insert(operation: &Operation, rows: usize, dialect: Dialect) -> String {
    let names = operation.names();
    let mut sql =
        Sql::new(format!("INSERT INTO {} ({}) VALUES ", operation.table.quoted_name, names.join(", ")), dialect);
    for row in 0..rows {
        sql.text += if row == 0 { "(" } else { ",(" };
        sql.list(&names, false, ",");
        sql.text += ")";
    }
    if operation.action != Action::Insert {
        let (keys, others) = names.split_at(operation.key_count);
        sql.text += &dialect.on_conflict(keys, others);
    }
    sql.text
}

fn update(operation: &Operation, dialect: Dialect) -> String {
    let names = operation.names();
    let (keys, others) = names.split_at(operation.key_count);
    let mut sql = Sql::new(format!("UPDATE {} SET ", operation.table.quoted_name), dialect);
    sql.list(others, true, ", ");
    sql.text += " WHERE ";
    sql.list(keys, true, " AND ");
    sql.text
}

fn delete(operation: &Operation, rows: usize, dialect: Dialect) -> String {
    let keys = operation.names();
    let mut sql = Sql::new(format!("DELETE FROM {} WHERE ", operation.table.quoted_name), dialect);
    for row in 0..rows {
        sql.text += if row == 0 { "" } else { " OR " };
        sql.list(&keys, true, " AND ");
    }
    sql.text
}
