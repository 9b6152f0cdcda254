//! Reads the existing rows with COPY, in key order, so that a restart can continue after the last stored key.
//!
//! The cursor is that key. A row's marker is its `source.snapshot`, which identifies the first and the last rows.

use std::collections::{BTreeMap, HashSet};

use connect_api::{Error, Result};
use connector_support::inexact;
use serde_json::json;
use tokio_postgres::error::SqlState;

use super::backlog::{Unread, row_literal};
use super::capture::Capture;
use super::catalog::{Listed, UniqueKey};
use super::connection::identifier;
use super::events::{Source, now_us, set_marker};
use super::generated;
use super::offset::{Cursor, Lsn, Offset, Progress};
use super::pgoutput::{Cell, copy_row};
use super::publication::{self, Subset};
use super::slot::{self, Exported};
use super::sql_state;
use super::table::Table;
use super::wire::{Purpose, Wire, literal};
use crate::debezium::waiting::{self, Reread};

/// A transaction that sees the database at one position, and the tables that it has to read.
pub(super) struct Snapshot {
    wire: Wire,
    /// The id of the server process behind `wire`, by which a COPY is cancelled.
    process: String,
    pub lsn: Lsn,
    pub progress: Progress,
    pending: Vec<Listed>,
    /// The row filters and column lists of the publication, by table.
    subsets: BTreeMap<u32, Subset>,
    /// The kinds of generated columns to leave out: `s` for stored ones, and `v` for virtual ones.
    omitted: &'static str,
    source: Source,
    /// The rows that this run has read.
    rows: u64,
}

/// The query for one table.
pub(super) struct Scan {
    pub table: Table,
    /// The query up to the end of its WHERE clause.
    pub select: String,
    /// The key that orders the rows, with the positions of its columns.
    pub order: Option<(UniqueKey, Vec<usize>)>,
}

impl Snapshot {
    /// Starts the transaction. Without an exported snapshot, no stream can continue exactly where it ends.
    pub(super) async fn open(capture: &Capture, exported: Option<Exported>, progress: Progress) -> Result<Snapshot> {
        let mut wire = Wire::connect(&capture.settings.endpoint, Purpose::Sql).await?;
        wire.query("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY").await?;
        let lsn = match exported {
            Some(exported) => {
                wire.query(&format!("SET TRANSACTION SNAPSHOT {}", literal(&exported.name))).await?;
                exported.lsn
            }
            None => slot::wal_end(&capture.catalog).await?,
        };

        // `true` is the marker of an ordinary row. All rows have the snapshot's position, and no previous commit.
        let mut source = Source::new("true");
        source.xid = wire.query("SELECT txid_snapshot_xmax(txid_current_snapshot())").await?.concat().parse().ok();
        source.time_us = now_us();
        source.locate(None, lsn);

        let done: HashSet<u32> = progress.done.iter().copied().collect();
        let mut pending = Vec::new();
        for table in capture.tables().await? {
            if !done.contains(&table.oid) && capture.settings.selection.snapshots(&table.id())? {
                pending.push(table);
            }
        }

        // The snapshot omits what the publication leaves out, because the stream would never update or delete it.
        // `snapshot.mode=initial_only` has no stream, and so reads everything.
        let Capture { catalog, settings, .. } = capture;
        let (subsets, omitted) = match settings.streams() {
            true => {
                (publication::subsets(catalog, settings).await?, publication::omitted_columns(catalog, settings).await?)
            }
            false => (BTreeMap::new(), ""),
        };

        // A scan that is run again must return its rows in the same order.
        // A rollback to the savepoint releases the tables that were read since, and keeps the snapshot.
        let process =
            wire.query("SET synchronize_seqscans = off; SAVEPOINT unlocked; SELECT pg_backend_pid()").await?.concat();
        let mut snapshot = Snapshot { wire, process, lsn, progress, pending, subsets, omitted, source, rows: 0 };
        snapshot.check_cursor(capture).await?;
        Ok(snapshot)
    }

    /// Moves the cursor's table to the front, or forgets the cursor if the table or its key has changed.
    async fn check_cursor(&mut self, capture: &Capture) -> Result<()> {
        let Some(cursor) = self.progress.cursor.take() else { return Ok(()) };
        let Some(index) = self.pending.iter().position(|table| table.oid == cursor.table) else { return Ok(()) };
        if order(capture, &self.pending[index]).await?.is_some_and(|key| key.columns == cursor.columns) {
            if !capture.settings.streams() {
                let message = "`initial_only` continues after a restart, so a row whose key has changed meanwhile \
                    can be missing or repeated; reset the offsets, or use `snapshot.mode=initial`";
                // Copies are the tables that sinks build from the events. `None` says that no table's snapshot repairs
                // them.
                capture.settings.copy_differs(&self.pending[index].id(), "resumed", None, message);
            }
            self.pending[..=index].rotate_right(1);
            self.progress.cursor = Some(cursor);
        }
        Ok(())
    }

    /// The rows that this snapshot will read. The stream before it can drop their inserts and updates.
    pub(super) async fn unread(&self, capture: &Capture) -> Result<Unread> {
        // A user's query may leave rows out, so it does not make their changes redundant.
        let whole = self.pending.iter().filter(|table| capture.settings.snapshot_query(&table.id()).is_none());
        // `split` is the table that is partly read. `check_cursor` has moved it to the front.
        let split = match (&self.progress.cursor, self.pending.first()) {
            (Some(cursor), Some(table)) => order(capture, table).await?.map(|key| (cursor.clone(), key)),
            _ => None,
        };
        Ok(Unread { tables: whole.map(|table| table.oid).collect(), split })
    }

    /// Reads all tables, and returns the offset after the snapshot.
    ///
    /// A full batch is sent only when another row follows. So the last row is still there when its marker is known.
    pub(super) async fn run(mut self, capture: &mut Capture) -> Result<Offset> {
        // An open incremental read must start again. Otherwise copies would remove the rows that this snapshot repeats.
        capture.queue_mut().abandon_read();
        let total = self.progress.done.len() + self.pending.len();
        for listed in std::mem::take(&mut self.pending) {
            let read = self.read(capture, &listed, total).await;
            read.map_err(|error| error.context(format!("cannot read the snapshot of {}", listed.id())))?;
            // This releases the table's lock. DDL would wait for it, and the application would wait behind the DDL.
            self.wire.query("ROLLBACK TO unlocked").await?;
            self.progress.done.push(listed.oid);
            self.progress.cursor = None;
        }
        if let Some(last) = capture.events.records.last_mut() {
            set_marker(last, "last");
        }
        let offset = Offset { snapshot: None, ..self.offset() };
        capture.flush(&offset).await?;
        capture.host.set_detail("snapshot", serde_json::Value::Null);
        Ok(offset)
    }

    fn offset(&self) -> Offset {
        Offset { resume: self.lsn, partial: None, time_us: self.source.time_us, snapshot: Some(self.progress.clone()) }
    }

    /// Reads one table, after the cursor if there is one. `total` is the number of tables, for the status.
    async fn read(&mut self, capture: &mut Capture, listed: &Listed, total: usize) -> Result<()> {
        self.lock(listed).await?;
        let subset = self.subsets.remove(&listed.oid).unwrap_or_default();
        let settings = capture.settings.clone();
        let key = order(capture, listed).await?;
        let scan = Scan::new(capture, listed, subset, self.omitted, key, settings.snapshot_query(&listed.id())).await?;
        // This is set if a task with `auto.repair` has resumed. An earlier run may have written some of these rows, and
        // without a key, a sink would have them twice.
        if capture.repeats_until.is_some() && !scan.table.is_keyed() {
            capture.report_keyless_repeats(&scan.table.id);
        }

        self.start(&scan).await?;
        let first_marker = match &self.progress {
            Progress { cursor: Some(_), .. } => "true",
            Progress { done, .. } if done.is_empty() => "first",
            _ => "first_in_data_collection",
        };

        let mut cells = Vec::new();
        let mut rows = 0_u64;
        // If a query without an order has to run again, `reread` skips the rows that were emitted before.
        let mut reread = Reread::default();
        loop {
            // CopyData (`d`) has a row, and ReadyForQuery (`Z`) ends the COPY. `skips` fails if a query that runs again
            // returns other rows, or if its end (`None`) comes too early.
            let line = match self.wire.reader.next().await.map_err(|error| scan.classify(error))? {
                (b'd', line) if !reread.skips(Some(&line))? => line,
                (b'Z', _) if !reread.skips(None)? => break,
                _ => continue,
            };

            if capture.is_full() {
                // `cells` still has the previous row, which is the last of the batch.
                if rows > 0 {
                    self.progress.cursor = scan.cursor(listed.oid, &cells);
                }
                self.report(capture, listed, rows, total);
                // The Connect worker has taken no batch for a while, as in a pause, and the table must not stay locked
                // meanwhile. The query then is repeated and returns this row again. The wait is boxed to keep this
                // future small.
                if waiting::is_blocked(&capture.batches).await {
                    Box::pin(self.wait_unlocked(capture, listed, &scan)).await?;
                    reread.restart();
                    continue;
                }
                capture.flush(&self.offset()).await?;
            }

            if scan.order.is_none() {
                reread.add(&line);
            }
            // The cells share the line's buffer, so the batch keeps all of it in memory.
            capture.batch_bytes += line.len();
            copy_row(line, &mut cells)?;
            self.source.marker = if rows == 0 { first_marker } else { "true" };
            // This appends the row's record to the batch. `r` is Debezium's operation for a row that a snapshot has
            // read.
            capture.events.row("r", &scan.table, &cells, &self.source)?;
            rows += 1;
        }

        // The very first row of the snapshot keeps its marker, even if it is its table's only row.
        if let Some(last) = capture.events.records.last_mut().filter(|_| rows > 0 && self.source.marker != "first") {
            set_marker(last, "last_in_data_collection");
        }
        self.rows += rows;
        Ok(())
    }

    /// Starts the COPY of the rows after the cursor, and waits for its CopyOutResponse (`H`).
    async fn start(&mut self, scan: &Scan) -> Result<()> {
        self.wire.start_copy(&format!("COPY ({}) TO STDOUT", scan.after(self.progress.cursor.as_ref())), b'H').await
    }

    /// Releases the table until the worker has taken the batch, and then runs the query again. See [`waiting`].
    async fn wait_unlocked(&mut self, capture: &mut Capture, listed: &Listed, scan: &Scan) -> Result<()> {
        capture.catalog.execute(&format!("SELECT pg_cancel_backend({})", self.process)).await?;
        // The rest of the COPY is discarded, up to ReadyForQuery (`Z`). The cancellation is expected.
        loop {
            match self.wire.reader.next().await {
                Ok((b'Z', _)) => break,
                Err(error) if !sql_state::has(&error, &SqlState::QUERY_CANCELED) => return Err(error),
                _ => {}
            }
        }
        self.wire.query("ROLLBACK TO unlocked").await?;
        waiting::until_unblocked(&capture.batches).await?;
        capture.flush(&self.offset()).await?;
        self.lock(listed).await?;
        self.start(scan).await
    }

    /// Locks the table against DDL. A table that was rewritten after the snapshot's start would look empty.
    async fn lock(&mut self, listed: &Listed) -> Result<()> {
        // The empty SELECT takes the lock. The count compares the files in the snapshot's catalog with the present
        // ones.
        let sql = format!(
            "SELECT FROM {table} LIMIT 0; SELECT count(*) FROM pg_class WHERE relfilenode <> pg_relation_filenode(oid) \
             AND (oid = {oid} OR oid IN (SELECT relid FROM pg_partition_tree({oid}::oid::regclass)))",
            table = listed.sql(),
            oid = listed.oid,
        );
        if self.wire.query(&sql).await? != ["0"] {
            return Err(Error::failed("the table was rewritten or truncated; the snapshot continues after a restart"));
        }
        Ok(())
    }

    /// Shows the progress in the task's status.
    fn report(&self, capture: &Capture, listed: &Listed, rows: u64, total: usize) {
        let detail = json!({
            "table": listed.id(),
            "table_rows_read": rows,
            "table_rows_estimated": listed.estimated_rows,
            "rows_read": self.rows + rows,
            "tables_done": self.progress.done.len(),
            "tables": total,
        });
        capture.host.set_detail("snapshot", detail);
    }
}

/// The key in whose order the table is read.
/// It is `None` for a user's query, and if no unique key is free of nulls.
async fn order(capture: &Capture, table: &Listed) -> Result<Option<UniqueKey>> {
    if capture.settings.snapshot_query(&table.id()).is_some() {
        return Ok(None);
    }
    Ok(capture.catalog.unique_keys(table.oid).await?.into_iter().find(|key| key.is_total))
}

impl Scan {
    /// Builds the table's schemas and its query. `subset` has the publication's row filter and column list, `omitted`
    /// the kinds of generated columns to leave out, and `query` is the user's own.
    pub(super) async fn new(
        capture: &mut Capture,
        listed: &Listed,
        subset: Subset,
        omitted: &str,
        key: Option<UniqueKey>,
        query: Option<&str>,
    ) -> Result<Scan> {
        let definition = capture.catalog.current(listed, subset.columns.as_deref(), omitted).await?;
        generated::check(capture, &definition).await?;
        // Column ids let consumers follow renamed columns.
        let ids = capture.columns.identify_current(&capture.catalog, &definition).await?;
        let mut table = capture.table(definition)?;
        table.set_ids(&ids);
        if capture.catalog.value(&format!("SELECT row_security_active({}::oid)", listed.oid)).await? {
            let message = "row-level security may hide rows from the snapshot; give the user BYPASSRLS";
            if inexact::stops(&capture.settings.config) {
                return Err(inexact::failure(&table.id, message));
            }
            table.copy_differs("row security", message);
        }

        let columns = &table.definition.columns;
        let position = |name: &String| columns.iter().position(|column| column.name == *name);
        // The rows have no order if the publication leaves out a column of the key.
        let order = key.and_then(|key| {
            let positions: Vec<usize> = key.columns.iter().map(position).collect::<Option<_>>()?;
            Some((key, positions))
        });

        // The line break ends a comment at the end of the user's query.
        let (from, available) = match query {
            Some(query) => (format!("({query}\n)"), Some(capture.catalog.result_columns(query).await?)),
            None => (listed.sql(), None),
        };
        // A user's query decides on its rows, and may lack the filter's columns.
        let row_filter = subset.row_filter.filter(|_| available.is_none()).unwrap_or_else(|| "true".to_owned());
        // A column that is not needed or not available is selected as NULL, so that the others keep their positions.
        let select = |(index, name): (usize, &String)| {
            let is_needed = table.uses(index) || order.as_ref().is_some_and(|(_, key)| key.contains(&index));
            let is_available = available.as_ref().is_none_or(|names| names.contains(name));
            if is_needed && is_available { format!("t.{}", identifier(name)) } else { "NULL".to_owned() }
        };
        let list: Vec<String> = columns.iter().map(|column| &column.name).enumerate().map(select).collect();
        Ok(Scan { select: format!("SELECT {} FROM {from} t WHERE ({row_filter})", list.join(", ")), table, order })
    }

    /// The query for the rows after a cursor.
    fn after(&self, cursor: Option<&Cursor>) -> String {
        let mut sql = self.select.clone();
        if let Some((key, _)) = &self.order {
            let names = Vec::from_iter(key.columns.iter().map(|name| format!("t.{}", identifier(name)))).join(", ");
            if let Some(cursor) = cursor.filter(|cursor| cursor.columns == key.columns) {
                sql += &format!(" AND ({names}) > {}", row_literal(key, &cursor.values));
            }
            sql += &format!(" ORDER BY {names}");
        }
        sql
    }

    /// Without an order, each restart would send the same rows again and fail at the same value.
    /// So errors that depend on the data become fatal, and the task does not restart.
    fn classify(&self, error: Error) -> Error {
        let is_in = |class: &&str| sql_state::has_class(&error, class);
        // The classes are cardinality violations, data exceptions, program limits, PL/pgSQL errors and internal errors.
        if self.order.is_none() && ["21", "22", "54", "P0", "XX"].iter().any(is_in) {
            Error::fatal(error)
        } else {
            error
        }
    }

    /// The cursor at the row `cells`, or `None` if the rows have no order.
    fn cursor(&self, table: u32, cells: &[Cell]) -> Option<Cursor> {
        let (key, positions) = self.order.as_ref()?;
        let values =
            positions.iter().map(|index| Some(cells.get(*index)?.text()?.to_owned())).collect::<Option<_>>()?;
        Some(Cursor { table, columns: key.columns.clone(), values })
    }
}
