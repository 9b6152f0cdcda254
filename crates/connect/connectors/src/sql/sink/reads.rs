//! Records which rows a connector's [new read](connect_api::read) of a source table contained, so that [`super::sweep`]
//! can remove the others.
//!
//! The notes are in the database, because several tasks write one table, and any of them can be killed. Each read has a
//! row in the table [`LOG`], and a side table with a row for each of its records. A record is noted before it is applied,
//! and under its partition and offset, so noting it again changes nothing.
//!
//! Rows without a key go only to the side table. They replace the table's rows at the read's end.
//!
//! In a new read, change capture sends all rows of a table again (`Part::Row`), and marks the changes that it streams
//! meanwhile (`Part::Change`).

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::read::Part;
use connect_api::{Error, ErrorKind, Result, SinkRecord, Value};

use super::change::{has_key, part_of};
use super::config::{Action, Settings};
use super::evolve::{Alteration, digest};
use super::session::Rejected;
use super::statement::{self, OldRow, Operation, Table};
use crate::sql::database::{Column, Database, TableName, available_rows, find_column};
use crate::sql::dialect::Dialect;

/// The table with the open reads of each table in its schema, and with the last one that has ended.
pub(super) const LOG: &str = "vltava_reads";
/// The first columns of a side table. The records' own columns follow.
pub(super) const PARTITION: &str = "vltava_partition";
pub(super) const OFFSET: &str = "vltava_offset";
/// It is 1 for a row of the read, and 0 for a change.
pub(super) const IS_ROW: &str = "vltava_is_row";
/// It is 1 if the table lacked the row or had other values in it, 2 if the database has rejected the record, or else 0.
pub(super) const STATE: &str = "vltava_state";
pub(super) const OWN_COLUMNS: usize = 4;
/// The number of side tables that a session caches.
const MAX_SIDES: usize = 1000;

/// The id in the log of a read that is due: the connector has announced it, but not begun it. The end of any read
/// removes it. A negative id is a user's [choice](super::retype::choice) of a type.
pub(super) const DUE_ID: i64 = 0;
/// The log's id for a table that the sink has created. It is below the ids of chosen types, as which older builds take it.
pub(super) const CREATED_ID: i64 = -(1 << 62);

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Steady,
    /// A read is due or open, or has not been applied.
    Pending,
    /// A read has ended without showing the types and the key, and the table still has no rows.
    Emptied,
}

/// What the log has about a table.
#[derive(Clone, Default)]
pub(super) struct Logged {
    pub stage: Stage,
    /// The log's ids of the column types that a user has chosen.
    pub choices: Vec<i64>,
    pub was_created: bool,
    /// Whether the session has looked for a choice in all columns.
    pub has_seen_row: bool,
}

impl Logged {
    /// Reads the table's entries in the log. Without a log, the table is steady.
    pub(super) async fn load(database: &mut dyn Database, table: &TableName, dialect: Dialect) -> Result<Logged> {
        let Names { log, target, .. } = Names::new(table, DUE_ID, dialect);
        let sql =
            format!("SELECT read_id, key_columns, end_offset FROM {} WHERE target = '{target}'", dialect.table(&log));
        let mut logged = Logged::default();
        let mut has_shown_nothing = false;
        // `available_rows` returns no rows if the query fails with an error that is not retriable.
        for row in available_rows(database, &sql).await? {
            let [id, key, end] = &row[..] else { continue };
            match id.to_string().parse() {
                Ok(CREATED_ID) => logged.was_created = true,
                Ok(id @ ..DUE_ID) => logged.choices.push(id),
                // A read without an end offset is due or still open.
                _ if end.is_null() => logged.stage = Stage::Pending,
                // A read that has ended without a key in the log has had no rows, or is of a table without a key.
                _ => has_shown_nothing = key.as_str() == Some("[]"),
            }
        }

        // This query returns a row only if the table is empty.
        let sql =
            format!("SELECT 1 FROM (SELECT 1 AS one) q WHERE NOT EXISTS (SELECT 1 FROM {})", dialect.table(table));
        if logged.stage == Stage::Steady && has_shown_nothing && !available_rows(database, &sql).await?.is_empty() {
            logged.stage = Stage::Emptied;
        }
        Ok(logged)
    }
}

/// The names for one read of one table. They are in the table's schema.
pub(super) struct Names {
    /// Identifies the table in the log.
    pub target: String,
    pub log: TableName,
    pub side: TableName,
}

impl Names {
    pub(super) fn new(table: &TableName, id: i64, dialect: Dialect) -> Names {
        let target = digest(&dialect.table_identity(table));
        let beside = |name: String| TableName { name, ..table.clone() };
        Names {
            log: beside(LOG.to_owned()),
            side: beside(format!("vltava_read_{target}_{}", id.unsigned_abs())),
            target,
        }
    }

    /// Adds the read to the log, unless it is there. `key` has the quoted names of the key's columns.
    pub(super) async fn log(&self, database: &mut dyn Database, id: i64, key: &[&str], dialect: Dialect) -> Result<()> {
        let log = dialect.table(&self.log);
        let create = format!(
            "CREATE TABLE {log} (target CHAR(16) NOT NULL, read_id BIGINT NOT NULL, key_columns TEXT, end_offset BIGINT,
             PRIMARY KEY (target, read_id))"
        );
        ensure(database, &self.log, &create).await?;

        let mut sql = format!("INSERT INTO {log} (target, read_id, key_columns) VALUES ('{}', {id}, ", self.target);
        dialect.placeholder(1, &mut sql);
        // Without columns to update, the clause leaves an existing entry as it is. With `is_primary_key`, MySQL would
        // also check that no other unique key has matched, and the log has no other.
        let is_primary_key = false;
        sql += &format!("){}", dialect.on_conflict(&["target", "read_id"], &[], is_primary_key));
        database.execute(&sql, vec![serde_json::json!(key).to_string().into()]).await.map(drop)
    }
}

/// Creates a table unless it exists, and returns its columns. Another task may create it at the same time.
async fn ensure(database: &mut dyn Database, name: &TableName, create: &str) -> Result<Vec<Column>> {
    if let Some(columns) = database.table(name).await? {
        return Ok(columns);
    }
    // An error counts only if the table is still missing afterwards.
    let outcome = database.execute(create, Vec::new()).await;
    database.table(name).await?.ok_or_else(|| {
        let cause = outcome.err().map(|error| error.message).unwrap_or_default();
        Error::failed(format!(
            "cannot create the table {name} for a new read of the source: {cause}; let the user create tables"
        ))
    })
}

/// The side tables that a session has seen, each with the definition of its table at that time.
#[derive(Default)]
pub(super) struct Sides(HashMap<TableName, (Arc<Table>, Arc<Table>)>);

impl Sides {
    /// The sweep drops side tables, and a repeated record must create its own again.
    pub(super) fn forget(&mut self) {
        self.0.clear();
    }

    /// Notes the operations that belong to a read, and removes those that must wait for its end. Call this outside of a
    /// transaction.
    /// `rejected` gets the rows without a key that the side table rejects.
    pub(super) async fn note(
        &mut self,
        database: &mut dyn Database,
        operations: &mut Vec<Operation>,
        records: &[&SinkRecord],
        settings: &Settings,
        rejected: &mut Rejected,
    ) -> Result<()> {
        // The record's mark, if it has a row and the sink's table is meant to equal its source. The latter can depend
        // on whether the source's records have keys.
        let part = |operation: &Operation| {
            let record = records[operation.index];
            let is_row = !matches!(operation.action, Action::Delete | Action::Truncate);
            part_of(record).filter(|_| is_row && settings.follows_reads(has_key(record)))
        };

        let mut notes = Vec::new();
        // The side tables need `auto.create`. Without it, the read's end reports that it cannot be applied.
        for operation in operations.iter().filter(|_| settings.creates_tables) {
            // The other marks belong to no open read.
            let Some(part @ (Part::Row(id) | Part::Change(id))) = part(operation) else { continue };
            let side = self.side(database, operation, id, settings.dialect).await?;
            notes.push((note_of(operation, records[operation.index], side, part), operation));
        }
        // Consecutive notes with the same side table and partition, which is their first parameter, are written
        // together.
        let is_same_run = |first: &(Operation, &Operation), second: &(Operation, &Operation)| {
            Arc::ptr_eq(&first.0.table, &second.0.table) && first.0.parameters[0] == second.0.parameters[0]
        };
        for group in notes.chunk_by(is_same_run) {
            write(database, group, settings, rejected).await?;
        }

        // A read's row without a key stays only in the side table, until the read ends.
        operations.retain(|operation| operation.key_count > 0 || !matches!(part(operation), Some(Part::Row(_))));
        Ok(())
    }

    /// The side table of the read `id`, with all columns of the operation, which is one record's write to its table.
    /// It logs the read, and creates or alters the side table if necessary.
    async fn side(
        &mut self,
        database: &mut dyn Database,
        operation: &Operation,
        id: i64,
        dialect: Dialect,
    ) -> Result<Arc<Table>> {
        let table = &operation.table;
        // This finds the first of the operation's columns that the side table lacks. `operation.columns` has positions
        // in `table.columns`.
        let missing = |side: &[Column]| {
            operation
                .columns
                .iter()
                .map(|column| &table.columns[*column])
                .find(|column| find_column(side, &column.name).is_none())
        };

        let names = Names::new(&table.full_name, id, dialect);
        // The cached side table is valid only while the table's own definition is the same.
        if let Some((side, known)) = self.0.get(&names.side)
            && Arc::ptr_eq(known, table)
            && missing(&side.columns).is_none()
        {
            return Ok(side.clone());
        }

        // The names are quoted, and the first `key_count` are those of the key.
        let names_of_columns = operation.names();
        names.log(database, id, &names_of_columns[..operation.key_count], dialect).await?;

        // The columns get the table's types and collations. The outer join frees them of NOT NULL in MySQL.
        let side = dialect.table(&names.side);
        let large = if dialect == Dialect::MySql { "SIGNED" } else { "BIGINT" };
        // The query has no rows, and only defines the columns. The large number makes the offset's column 64 bits wide.
        let create = format!(
            "CREATE TABLE {side} AS SELECT 0 AS {PARTITION}, CAST({} AS {large}) AS {OFFSET}, 0 AS {IS_ROW}, 0 AS {STATE}, {}
             FROM (SELECT 1 AS vltava_one) one LEFT JOIN {} t ON 1 = 0 WHERE 1 = 0",
            i64::MAX,
            Vec::from_iter(names_of_columns.iter().map(|name| format!("t.{name}"))).join(", "),
            table.quoted_name
        );

        let mut columns = ensure(database, &names.side, &create).await?;
        while let Some(column) = missing(&columns) {
            // Another task may add the column at the same time, so an error counts only if it is still missing.
            let outcome = database.execute(&dialect.add_column(&names.side, column), Vec::new()).await;
            columns = ensure(database, &names.side, &create).await?;
            if find_column(&columns, &column.name).is_none() {
                return Err(Error::failed(outcome.err().map(|error| error.message).unwrap_or_default()));
            }
        }

        // The sink may have widened a column of the table since the side table was created, and the side table must
        // take the same values. SQLite cannot alter a column's type.
        for column in columns.iter_mut().skip(OWN_COLUMNS).filter(|_| dialect != Dialect::Sqlite) {
            let table_kind = find_column(&table.columns, &column.name).map(|position| &table.columns[position].kind);
            if let Some(kind) = table_kind.filter(|kind| **kind != column.kind) {
                let sql = Alteration::Retype(column, kind.clone()).statement(database, &names.side, dialect).await?;
                database.execute(&sql, Vec::new()).await?;
                column.kind = kind.clone();
            }
        }
        // This index makes a repeated note of the same record change nothing. `n` is the suffix of its name.
        create_index(database, &names.side, "UNIQUE", "n", &format!("{PARTITION}, {OFFSET}"), dialect).await?;

        // Clearing the cache loses nothing, because every step above can be repeated.
        if self.0.len() >= MAX_SIDES {
            self.0.clear();
        }
        let side = Arc::new(Table::new(&names.side, columns, dialect));
        self.0.insert(names.side, (side.clone(), table.clone()));
        Ok(side)
    }
}

/// Creates an index of a side table, unless it exists.
/// `kind` is `UNIQUE` or empty, and `suffix` follows the table's name in the name of the index.
pub(super) async fn create_index(
    database: &mut dyn Database,
    side: &TableName,
    kind: &str,
    suffix: &str,
    columns: &str,
    dialect: Dialect,
) -> Result<()> {
    let sql = format!("CREATE {kind} INDEX {}_{suffix} ON {} ({columns})", side.name, dialect.table(side));
    // These are PostgreSQL's errors for an existing or a concurrently created index, then MySQL's and SQLite's.
    let exists =
        |error: &Error| ["42P07)", "23505)", "1061)", "already exists"].iter().any(|text| error.message.contains(text));
    database.execute(&sql, Vec::new()).await.map(drop).or_else(|error| if exists(&error) { Ok(()) } else { Err(error) })
}

/// The row of the side table for an operation. That of a change needs only the key.
fn note_of(operation: &Operation, record: &SinkRecord, side: Arc<Table>, part: Part) -> Operation {
    let is_row = matches!(part, Part::Row(_));
    // Without a key, only all columns identify the row.
    let count = if is_row || operation.key_count == 0 { operation.columns.len() } else { operation.key_count };
    let position =
        |column: &usize| find_column(&side.columns, &operation.table.columns[*column].name).expect("it has them all");

    // The values of `PARTITION`, `OFFSET`, `IS_ROW` and `STATE`. The first two are the note's key.
    let own = [record.origin.partition.partition.into(), record.origin.offset, is_row.into(), 0].map(Value::Int64);
    // `is_complete` and `old_row` say that no TOAST value has to be taken from an old row.
    Operation {
        index: operation.index,
        action: Action::Note,
        columns: (0..OWN_COLUMNS).chain(operation.columns[..count].iter().map(position)).collect(),
        key_count: 2,
        parameters: own.into_iter().chain(operation.parameters[..count].iter().cloned()).collect(),
        is_complete: true,
        old_row: OldRow::SameKey,
        table: side,
    }
}

/// Writes the notes of one partition and one read, each with its operation.
/// A note's first four parameters are its `PARTITION`, `OFFSET`, `IS_ROW` and `STATE`.
async fn write(
    database: &mut dyn Database,
    group: &[(Operation, &Operation)],
    settings: &Settings,
    rejected: &mut Rejected,
) -> Result<()> {
    let dialect = settings.dialect;
    let notes = Vec::from_iter(group.iter().map(|(note, _)| note.clone()));
    let key_count = group[0].1.key_count;

    // A run is a slice of notes that one statement can insert.
    let mut pending = statement::runs(&notes, settings);
    while let Some(run) = pending.pop() {
        match (statement::apply(database, run, dialect).await, run) {
            (Err(error), [note]) if error.kind == ErrorKind::Data => {
                // The database has rejected this one note, so the table's old row stays. A record with a key gets the
                // same error later, when it is applied to its table.
                // A read's row without a key reaches no other table, so its record is rejected here.
                if key_count == 0 && note.parameters[2] == Value::Int64(1) {
                    rejected.push((note.index, error));
                }
                // The record is still noted, as rejected, so that the read's count of rows is complete. The note keeps
                // its key if the database accepts that, and otherwise only the side table's own columns.
                let mut note = note.clone();
                note.parameters[3] = Value::Int64(2);
                for count in [key_count, 0] {
                    note.columns.truncate(OWN_COLUMNS + count);
                    note.parameters.truncate(OWN_COLUMNS + count);
                    match statement::apply(database, std::slice::from_ref(&note), dialect).await {
                        Err(error) if error.kind == ErrorKind::Data => {}
                        Err(error) => return Err(error),
                        Ok(_) => break,
                    }
                }
            }
            // Halving the run isolates the note that the database rejects.
            (Err(error), _) if error.kind == ErrorKind::Data => pending.extend(run.chunks(run.len().div_ceil(2))),
            (outcome, _) => drop(outcome?),
        }
    }

    // Only rows with a key can be compared with the table now. The others are compared at the read's end.
    match group.iter().find(|(note, _)| note.parameters[2] == Value::Int64(1)) {
        Some((_, row)) if key_count > 0 => mark_corrected(database, &notes, row, dialect).await,
        _ => Ok(()),
    }
}

/// Marks those of the read's rows that the table does not have as they are. `row` is the operation for one of them.
/// The sweep counts them as corrected. This must run before the rows are written to the table.
async fn mark_corrected(
    database: &mut dyn Database,
    notes: &[Operation],
    row: &Operation,
    dialect: Dialect,
) -> Result<()> {
    let first = &notes[0];
    let last = &notes[notes.len() - 1];
    let side = &first.table.quoted_name;
    let names = row.names();

    let same_key = names[..row.key_count].iter().map(|name| format!("t.{name} = {side}.{name}"));
    // Not every type has an equality, and a collation may ignore differences.
    let same_value = names[row.key_count..].iter().map(|name| match dialect {
        Dialect::Postgres => format!("t.{name}::text IS NOT DISTINCT FROM {side}.{name}::text"),
        Dialect::MySql => format!("CAST(t.{name} AS BINARY) <=> CAST({side}.{name} AS BINARY)"),
        Dialect::Sqlite => format!("t.{name} IS {side}.{name}"),
    });
    // The first two parameters of a note are its partition and its offset.
    let sql = format!(
        "UPDATE {side} SET {STATE} = 1 WHERE {PARTITION} = {} AND {OFFSET} BETWEEN {} AND {} AND {IS_ROW} = 1 AND {STATE} = 0
         AND NOT EXISTS (SELECT 1 FROM {} t WHERE {})",
        first.parameters[0],
        first.parameters[1],
        last.parameters[1],
        row.table.quoted_name,
        Vec::from_iter(same_key.chain(same_value)).join(" AND ")
    );
    match database.execute(&sql, Vec::new()).await {
        // A key's type may have changed since the side table was created. That must not stop the records.
        Err(error) if error.kind != ErrorKind::Retriable => tracing::warn!(%error, "cannot count the corrected rows"),
        outcome => drop(outcome?),
    }
    Ok(())
}
