//! Joins consecutive operations into statements, and runs them.
//!
//! An update's event has a TOAST placeholder instead of a large PostgreSQL value that has not changed. A patch is an
//! upsert that lacks such values. A note is an insert that leaves an existing row as it is.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use connect_api::{Error, Result, Value};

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
    /// Without its schema.
    pub name: String,
    pub full_name: TableName,
    pub quoted_name: String,
    /// For each column, whether a rounded value has been reported.
    pub has_rounded: Vec<AtomicBool>,
    quoted_columns: Vec<String>,
}

impl Table {
    pub(super) fn new(name: &TableName, columns: Vec<Column>, dialect: Dialect) -> Table {
        let quoted_columns = columns.iter().map(|column| dialect.quote(&column.name)).collect();
        let has_rounded = columns.iter().map(|_| AtomicBool::new(false)).collect();
        Table {
            columns,
            name: name.name.clone(),
            full_name: name.clone(),
            quoted_name: dialect.table(name),
            has_rounded,
            quoted_columns,
        }
    }
}

/// The change of one record, ready for the database.
#[derive(Clone)]
pub(super) struct Operation {
    /// The position of the record in its batch.
    pub index: usize,
    pub table: Arc<Table>,
    pub action: Action,
    /// The positions of the parameters' columns, with the keys first.
    pub columns: Vec<usize>,
    pub key_count: usize,
    pub parameters: Row,
    /// Whether the record had no TOAST placeholder.
    pub is_complete: bool,
    pub old_row: OldRow,
}

/// The row with the values that an operation lacks.
#[derive(Clone)]
pub(super) enum OldRow {
    SameKey,
    /// The key was updated from this one.
    Key(Row),
    /// The key was updated, and the old row is deleted separately.
    Unknown,
}

impl Operation {
    /// The quoted names of its columns, with the key first.
    pub(super) fn names(&self) -> Vec<&str> {
        self.columns.iter().map(|position| &*self.table.quoted_columns[*position]).collect()
    }

    pub(super) fn key(&self) -> &[Value] {
        &self.parameters[..self.key_count]
    }

    /// Whether its key is exactly the table's primary key.
    pub(super) fn has_primary_key(&self) -> bool {
        let columns = &self.table.columns;
        self.columns[..self.key_count].iter().all(|position| columns[*position].is_key)
            && columns.iter().filter(|column| column.is_key).count() == self.key_count
    }

    /// Whether its key is only a part of the table's primary key, and so may match several rows.
    fn has_partial_key(&self) -> bool {
        let columns = &self.table.columns;
        self.columns[..self.key_count].iter().all(|position| columns[*position].is_key)
            && (1..columns.iter().filter(|column| column.is_key).count()).contains(&self.key_count)
    }

    /// Returns whether a statement has matched a row. It fails if a partial key has matched several.
    fn check_matched(&self, rows: u64) -> Result<bool> {
        if rows > 1 && self.has_partial_key() {
            let remedy = "check pk.fields and the source's key";
            return Err(Error::data(format!(
                "the key is only a part of the primary key and matches {rows} rows; {remedy}"
            )));
        }
        Ok(rows > 0)
    }

    /// Whether one statement can apply both operations.
    fn can_join(&self, other: &Operation) -> bool {
        Arc::ptr_eq(&self.table, &other.table)
            && (self.action, self.key_count, &self.columns) == (other.action, other.key_count, &other.columns)
    }

    /// An estimate of the size of its parameters.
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
            Action::Insert | Action::Upsert | Action::Note => settings.max_rows,
            // It runs alone, so that the count of deleted rows shows whether its key has matched several.
            Action::Delete if first.has_partial_key() => 1,
            Action::Delete => settings.max_rows.min(MAX_DELETE_ROWS),
            Action::Update | Action::Patch | Action::Truncate => 1,
        };
        let mut keys = HashSet::new();
        let mut bytes = 0;
        let fits = |operation: &&Operation| {
            bytes += operation.bytes();
            // PostgreSQL does not let one upsert change a row twice.
            let is_new = first.action != Action::Upsert
                || settings.dialect != Dialect::Postgres
                || keys.insert(format!("{:?}", &operation.parameters[..operation.key_count]));
            first.can_join(operation) && is_new && bytes <= MAX_STATEMENT_BYTES
        };
        let candidates = operations.iter().take(max_rows.min(MAX_PARAMETERS / first.columns.len().max(1)));
        // A run has at least one operation, even if that exceeds a limit.
        let (run, rest) = operations.split_at(candidates.take_while(fits).count().max(1));
        runs.push(run);
        operations = rest;
    }
    runs
}

/// Applies one of the [`runs`], or a part of one. Returns false if an update or a patch found no row.
pub(super) async fn apply(database: &mut dyn Database, run: &[Operation], dialect: Dialect) -> Result<bool> {
    let Some(first) = run.first() else { return Ok(true) };
    let parameters = || run.iter().flat_map(|operation| operation.parameters.iter().cloned()).collect();
    let outcome = async {
        match first.action {
            Action::Update | Action::Patch => return patch(database, first, dialect).await,
            Action::Truncate => {
                _ = database.execute(&format!("DELETE FROM {}", first.table.quoted_name), Row::new()).await?
            }
            Action::Delete => {
                // Only the error counts, because a delete need not find a row.
                _ = first.check_matched(database.execute(&delete(first, run.len(), dialect), parameters()).await?)?
            }
            Action::Insert | Action::Upsert | Action::Note => {
                _ = database.execute(&insert(first, run.len(), dialect), parameters()).await?
            }
        }
        Ok(true)
    };
    outcome.await.map_err(|error| error.context(format_args!("table {}", first.table.quoted_name)))
}

/// Applies an update or a patch, and returns whether it has found a row. If the source has changed the key, it moves
/// the old row to the new key, which keeps the values that the operation lacks. A patch is an upsert, so it inserts the
/// row if it finds none. It tries the update first, because an insert without some columns could violate NOT NULL even
/// if the row exists.
async fn patch(database: &mut dyn Database, operation: &Operation, dialect: Dialect) -> Result<bool> {
    let Operation { parameters, key_count, .. } = operation;
    // `skipped` is the number of leading columns that the update does not set. A statement must set at least one, so
    // the key's columns are skipped only if there are others.
    let skipped = if parameters.len() > *key_count { *key_count } else { 0 };
    // The parameters are the values to set, and then the key for the condition.
    let in_place = [&parameters[skipped..], &parameters[..*key_count]].concat();
    let mut is_found =
        operation.check_matched(database.execute(&update(operation, skipped, dialect), in_place).await?)?;
    match &operation.old_row {
        OldRow::Key(old) => {
            // A row can have the new key already, because records are replayed after a restart. In a collation that
            // ignores case, both keys can also name the same row.
            if is_found {
                // The row with the old key is deleted, because moving it would duplicate the new key. `AND NOT` with
                // the new key keeps a row that both keys name.
                let mut sql =
                    Sql { text: delete(operation, 1, dialect) + " AND NOT (", dialect, parameters: *key_count };
                let is_named = true;
                sql.list(&operation.names()[..*key_count], is_named, " AND ");
                let keys = [old, &parameters[..*key_count]].concat();
                operation.check_matched(database.execute(&(sql.text + ")"), keys).await?)?;
            }
            // This update skips no column, so it also sets the new key in the row that has the old one.
            let moved = database.execute(&update(operation, 0, dialect), [&parameters[..], old].concat()).await?;
            is_found |= operation.check_matched(moved)?;
        }
        // The key has changed, but the old one is unknown. An insert would lose the values that only the old row has.
        OldRow::Unknown if !is_found && operation.action == Action::Patch => {
            return Err(Error::data(
                "a key update lacks an unchanged TOAST value, and its delete is skipped or in another partition; set \
                 REPLICA IDENTITY FULL on the source table",
            ));
        }
        _ => {}
    }
    if !is_found && operation.action == Action::Patch {
        database.execute(&insert(operation, 1, dialect), parameters.clone()).await?;
    }
    Ok(is_found)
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

/// The INSERT of `rows` rows with the operation's columns. Except for a plain insert, it has a clause for an existing
/// key.
fn insert(operation: &Operation, rows: usize, dialect: Dialect) -> String {
    let names = operation.names();
    let mut sql =
        Sql::new(format!("INSERT INTO {} ({}) VALUES ", operation.table.quoted_name, names.join(", ")), dialect);
    let is_named = false;
    for row in 0..rows {
        sql.text += if row == 0 { "(" } else { ",(" };
        sql.list(&names, is_named, ",");
        sql.text += ")";
    }
    if operation.action != Action::Insert {
        let (keys, others) = names.split_at(operation.key_count);
        let others = if operation.action == Action::Note { &[] } else { others };
        sql.text += &dialect.on_conflict(keys, others, operation.has_primary_key());
    }
    sql.text
}

/// The UPDATE of the row with the operation's key. It sets all columns after the first `skipped`.
fn update(operation: &Operation, skipped: usize, dialect: Dialect) -> String {
    let names = operation.names();
    let keys = &names[..operation.key_count];
    let others = &names[skipped..];
    let mut sql = Sql::new(format!("UPDATE {} SET ", operation.table.quoted_name), dialect);
    let is_named = true;
    sql.list(others, is_named, ", ");
    sql.text += " WHERE ";
    sql.list(keys, is_named, " AND ");
    sql.text
}

/// The DELETE of `rows` rows by the operation's key columns.
fn delete(operation: &Operation, rows: usize, dialect: Dialect) -> String {
    let keys = operation.names();
    let mut sql = Sql::new(format!("DELETE FROM {} WHERE ", operation.table.quoted_name), dialect);
    let is_named = true;
    for row in 0..rows {
        sql.text += if row == 0 { "" } else { " OR " };
        sql.list(&keys[..operation.key_count], is_named, " AND ");
    }
    sql.text
}
