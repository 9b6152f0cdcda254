//! Reads the chunks of an incremental snapshot, each in a short read-only transaction.
//!
//! A table without a key has no order in which to continue. All its chunks come from one cursor, and so from one snapshot.

use connect_api::{Error, Result};

use super::backlog::row_literal;
use super::capture::Capture;
use super::catalog::{Catalog, Listed, UniqueKey};
use super::connection::identifier;
use super::offset::Lsn;
use super::pgoutput::{Cell, copy_row, data_row};
use super::publication;
use super::snapshot::Scan;
use super::table::Table;
use super::visibility::{self, Visibility};
use super::wire::{Purpose, Wire, literal};
use crate::incremental::{CHUNK_SIZE, GONE, Job, Progress, RowKey, Window, check_size};

/// A position after all visible commits. The server streams only flushed WAL. If some is not flushed, this takes a
/// transaction id, whose commit record makes the WAL writer flush it.
const WAL_END: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn()
    WHEN pg_current_wal_insert_lsn() <= pg_current_wal_flush_lsn() THEN pg_current_wal_flush_lsn()
    WHEN pg_current_xact_id() IS NOT NULL THEN pg_current_wal_insert_lsn() END";

/// The stream waits while a chunk is read. A cursor that waits for Kafka must not keep its table from DDL for long.
const TIMEOUTS: &str =
    "SET lock_timeout = '200ms'; SET statement_timeout = '60s'; SET idle_in_transaction_session_timeout = '10s'";
/// A cursor returns all requested rows at once, so it begins with few until it knows their size.
const FIRST_FETCH_ROWS: usize = 8;

/// The cells of a row, and its size in bytes.
pub(super) type Row = (Vec<Cell>, usize);

pub(super) struct Chunk {
    /// The chunk's rows, in the order of the read and indexed by key. It is full at a fixed memory limit.
    pub window: Window<Row>,
    pub visibility: Visibility,
    /// At this position, the stream has passed every change that the chunk contains.
    pub end: Lsn,
    /// The progress after it. `moved` has the keys that it covers.
    pub progress: Progress,
}

/// The connection and the query for one definition of one table.
pub(super) struct Reader {
    pub table: Table,
    wire: Wire,
    listed: Listed,
    /// What the open cursor sees.
    pub cursor: Option<Visibility>,
    /// It has no columns if the table has no key.
    key: UniqueKey,
    /// The positions of the key's columns in a row.
    positions: Vec<usize>,
    /// The query up to the end of its WHERE clause.
    select: String,
    /// The value of `fingerprint` when the reader was opened.
    fingerprint: String,
    max_rows: usize,
    /// The rows to request next, which are fewer if they are large.
    limit: usize,
}

/// The key in whose order a job reads its table. An error of the kind `Data` says why there is none.
pub(super) async fn order(catalog: &Catalog, table: &Listed, job: &Job) -> Result<UniqueKey> {
    // A key is total if it has no nulls.
    let keys = catalog.unique_keys(table.oid).await?.into_iter().filter(|key| key.is_total);
    // The replica identity is preferred, because the stream shows only its old values. The signal's surrogate key
    // counts only if the table has no total key.
    let key = match (keys.min_by_key(|key| !key.is_replica_identity), &job.surrogate_key) {
        (None, Some(column)) => catalog.column_as_key(table.oid, column.trim_matches('"')).await?,
        (key, _) => key,
    };
    key.ok_or_else(|| Error::data("the table needs a unique NOT NULL key, or one of its columns as `surrogate-key`"))
}

/// A position after all visible commits, which the stream reaches without further writes.
pub(super) async fn flushed_end(catalog: &Catalog) -> Result<Lsn> {
    catalog.value::<String>(&format!("SELECT ({WAL_END})::text")).await?.parse()
}

/// Fails if a read that replaces rows would lack some, or if it is too large for `auto.repair`. After such a read
/// (`Job::replaces`), the copies, which are the tables that sinks build from the events, remove the rows that it lacks.
async fn check_replacement(wire: &mut Wire, capture: &Capture, table: &Listed, job: &Job) -> Result<()> {
    let sql = format!(
        "SELECT row_security_active({oid}::oid), sum(pg_table_size(part))::int8
         FROM (SELECT {oid}::oid UNION SELECT relid FROM pg_partition_tree({oid}::oid::regclass)) p (part)",
        oid = table.oid
    );
    match &wire.query(&sql).await?[..] {
        [hides_rows, _] if hides_rows == "t" => {
            Err(Error::data("row-level security may hide rows; give the user BYPASSRLS"))
        }
        [_, bytes] => check_size(&capture.settings.config, job, bytes.parse().unwrap_or(0)),
        _ => Ok(()),
    }
}

/// An expression whose value changes with the table's definition.
fn fingerprint(table: &Listed) -> String {
    let name = literal(&format!("{}.{}", identifier(&table.schema), identifier(&table.name)));
    let catalogs = [("pg_attribute", "attrelid"), ("pg_index", "indrelid"), ("pg_publication_rel", "prrelid")];
    let versions = catalogs.map(|(catalog, column)| {
        format!("ARRAY(SELECT xmin::text FROM {catalog} WHERE {column} = {}::oid ORDER BY 1)", table.oid)
    });
    format!("concat(to_regclass({name})::oid, {}, (SELECT count(*) FROM pg_enum))", versions.join(", "))
}

impl Reader {
    /// Connects, and builds the query for the job's table. A job is a request to read one table while the replication
    /// stream continues. An error of the kind `Data` ends only this job.
    pub(super) async fn open(capture: &mut Capture, job: &Job) -> Result<Reader> {
        let catalog = capture.catalog.clone();
        let settings = capture.settings.clone();
        // `listed` is the table's entry in PostgreSQL's catalog. `GONE` says that it was dropped or renamed, or is not
        // captured.
        let listed = capture.tables().await?.into_iter().find(|table| table.id() == job.table);
        let listed = listed.ok_or_else(|| Error::data(GONE))?;

        // `catalog` runs the queries about definitions. `wire` is the reader's own connection, for the rows.
        let mut wire = Wire::connect(&settings.endpoint, Purpose::Sql).await?;
        // The empty SELECT fails early if the table is locked or cannot be read.
        wire.query(&format!("{TIMEOUTS}; SET jit = off; SELECT FROM {} LIMIT 0", listed.sql())).await?;
        let fingerprint = wire.query(&format!("SELECT {}", fingerprint(&listed))).await?.concat();
        // A job with `replaces` makes the sinks remove the rows that its read lacks. It may not need a key, so the
        // error is kept for later.
        let key = order(&catalog, &listed, job).await;
        // The read leaves out what the stream lacks. `subset` is the publication's row filter and column list for this
        // table, and `omitted` identifies the generated columns that are not published.
        let subset = publication::subsets(&catalog, &settings).await?.remove(&listed.oid).unwrap_or_default();
        let omitted = publication::omitted_columns(&catalog, &settings).await?;
        if job.replaces {
            check_replacement(&mut wire, capture, &listed, job).await?;
        }

        // `Scan` builds the table's schemas and its SELECT, here without a snapshot query of the user's own. Its
        // `order` is the key with the positions of its columns in a row.
        let custom_query = None;
        let Scan { table, mut select, order } =
            Scan::new(capture, &listed, subset, omitted, key.clone().ok(), custom_query).await?;
        let (key, positions) = match key {
            // If the table's records have no key, sinks can distinguish new rows from old ones only at the end of a
            // read. The empty key makes `read` use one cursor for the whole table.
            _ if job.replaces && !table.is_keyed() => Default::default(),
            Err(error) => return Err(error),
            Ok(_) => order.ok_or_else(|| Error::data("the publication lacks a column of the table's key"))?,
        };
        if job.replaces {
            // The events of a replacing read carry its id. An interrupted read continues under that id if the table has
            // a key and the same definition. Otherwise it starts again with a new id.
            let definition = format!("{} {:?} {:?}", listed.oid, key.columns, table.definition.columns);
            capture.queue_mut().begin_read(&definition, table.is_keyed())?;
        }

        if let Some(filter) = &job.filter {
            // The filter is an SQL condition from the user. The server first parses it without parentheses, which fails
            // for a text such as `a) OR (b` that would escape from the parentheses below.
            catalog.result_columns(&format!("{select} AND {filter}")).await?;
            // The line break ends a comment at the end of the filter.
            select += &format!(" AND ({filter}\n)");
        }

        let max_rows = settings.config.count(CHUNK_SIZE);
        let limit = if key.columns.is_empty() { FIRST_FETCH_ROWS.min(max_rows) } else { max_rows };
        Ok(Reader { table, wire, listed, cursor: None, key, positions, select, fingerprint, max_rows, limit })
    }

    /// The key's columns in SQL, each with a suffix.
    fn columns(&self, suffix: &str) -> String {
        Vec::from_iter(self.key.columns.iter().map(|name| format!("t.{}{suffix}", identifier(name)))).join(", ")
    }

    /// Starts a transaction.
    /// Returns which transactions it sees, or a retriable error if the table's definition has changed.
    async fn begin(&mut self) -> Result<Visibility> {
        // The lock precedes the snapshot, to which a table that is rewritten later would look empty.
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; LOCK {} IN ACCESS SHARE MODE; SELECT {}, {}",
            self.listed.sql(),
            fingerprint(&self.listed),
            visibility::CURRENT
        );
        match &self.wire.query(&begin).await?[..] {
            [fingerprint, current] if *fingerprint == self.fingerprint => Visibility::parse(current),
            _ => Err(Error::retriable("the table's definition has changed")),
        }
    }

    /// Reads the next rows of a table without a key from the cursor. Only the last chunk waits until the stream has
    /// passed the cursor's snapshot.
    async fn fetch(&mut self, progress: &Progress) -> Result<Chunk> {
        let visibility = match self.cursor.clone() {
            Some(visibility) => visibility,
            None => {
                let visibility = self.begin().await?;
                // A standby's snapshot does not list the running transactions, so it cannot show exactly which changes
                // the rows have.
                if visibility.is_standby {
                    return Err(Error::data("on a standby, the table needs a unique NOT NULL key"));
                }
                self.wire.query(&format!("DECLARE new_read NO SCROLL CURSOR FOR {}", self.select)).await?;
                self.cursor.insert(visibility).clone()
            }
        };

        let mut window = Window::new();
        let mut rows = 0;
        // The response is a RowDescription (`T`), a DataRow (`D`) for each row, and ReadyForQuery (`Z`).
        self.wire.start_copy(&format!("FETCH {} FROM new_read", self.limit), b'T').await?;
        loop {
            match self.wire.reader.next().await? {
                (b'D', body) => {
                    let bytes = body.len() + self.table.definition.columns.len() * size_of::<Cell>();
                    // The window holds the chunk's rows by key. Here, the row's number takes the place of a key.
                    window.push(vec![rows.to_string()], (data_row(body)?, bytes), bytes);
                    rows += 1;
                }
                (b'Z', _) => break,
                _ => {}
            }
        }

        let is_at_end = rows < self.limit;
        // The number of rows adapts, so that a chunk stays near the window's memory limit.
        self.limit = if window.is_full() { self.limit.div_ceil(2) } else { self.max_rows.min(self.limit * 2) };
        // The position 0 lets the rows be emitted at once.
        let end = if is_at_end {
            self.wire.query(&format!("COMMIT; {WAL_END}")).await?.concat().parse()?
        } else {
            Lsn::default()
        };
        let estimated_rows = self.listed.estimated_rows;
        let progress = Progress { is_at_end, rows: progress.rows + rows as u64, estimated_rows, ..Progress::default() };
        Ok(Chunk { window, visibility, end, progress })
    }

    /// Reads the chunk after `progress`, which it initializes for a new table. It is useless after an error.
    pub(super) async fn read(&mut self, progress: &mut Progress) -> Result<Chunk> {
        if self.key.columns.is_empty() {
            return self.fetch(progress).await;
        }
        let visibility = self.begin().await?;

        // The stored keys are valid only for the same table and key. Otherwise the read starts again, and keeps only
        // `restarts`, which counts how often too many moved keys have restarted it.
        let order = format!("{} {}", self.listed.oid, self.key.types.join(", "));
        if progress.order != order || progress.columns != self.key.columns {
            let columns = self.key.columns.clone();
            let estimated_rows = self.listed.estimated_rows;
            *progress = Progress {
                columns,
                order,
                estimated_rows,
                restarts: progress.restarts,
                maximum: self.maximum().await?,
                ..Progress::default()
            };
        }

        let mut window = Window::new();
        let mut next = Progress { moved: Vec::new(), ..progress.clone() };
        self.read_range(&mut window, &mut next).await?;
        // These are the new keys of rows that an update has moved without all their values. Each is read again.
        for key in &progress.moved {
            self.start(&format!("({}) = {}", self.columns(""), row_literal(&self.key, key))).await?;
            while let Some((key, row @ (_, bytes))) = self.next().await? {
                window.push(key, row, bytes);
            }
            next.moved.push(key.clone());
            if window.is_full() {
                break;
            }
        }

        let end = self.wire.query(&format!("COMMIT; {WAL_END}")).await?.concat().parse()?;
        Ok(Chunk { window, visibility, end, progress: next })
    }

    /// The largest key, or `None` in an empty table. Nulls sort last, so this also finds those of a surrogate key.
    async fn maximum(&mut self) -> Result<Option<RowKey>> {
        self.start(&format!("true ORDER BY {} LIMIT 1", self.columns(" DESC"))).await?;
        let mut maximum = None;
        while let Some((key, _)) = self.next().await? {
            maximum = Some(key);
        }
        Ok(maximum)
    }

    /// Reads the next rows up to `progress.maximum`, the largest key at the start. Later rows arrive as changes.
    async fn read_range(&mut self, window: &mut Window<Row>, progress: &mut Progress) -> Result<()> {
        progress.is_at_end |= progress.maximum.is_none();
        let Some(maximum) = progress.maximum.as_ref().filter(|_| !progress.is_at_end) else { return Ok(()) };

        let columns = self.columns("");
        let mut range = format!("({columns}) <= {}", row_literal(&self.key, maximum));
        if let Some(last) = &progress.last {
            range += &format!(" AND ({columns}) > {}", row_literal(&self.key, last));
        }

        // The additional row shows whether the table has more rows, and whether the last key is unique.
        self.start(&format!("{range} ORDER BY {columns} LIMIT {}", self.limit + 1)).await?;
        let mut kept = 0;
        progress.is_at_end = true;
        while let Some((key, row @ (_, bytes))) = self.next().await? {
            if progress.last.as_ref() == Some(&key) {
                return Err(Error::data("two rows have the same `surrogate-key`; choose a unique column"));
            } else if kept == self.limit || window.is_full() {
                // The loop goes on, because the result must be read to its end.
                progress.is_at_end = false;
            } else {
                progress.last = Some(key.clone());
                window.push(key, row, bytes);
                kept += 1;
            }
        }

        progress.rows += kept as u64;
        // The next chunk requests as many rows as fit into memory, or else twice as many as this one.
        self.limit = if window.is_full() { kept } else { self.max_rows.min(self.limit * 2) };
        Ok(())
    }

    /// Starts a COPY of the rows that meet `condition`, and waits for its CopyOutResponse (`H`).
    async fn start(&mut self, condition: &str) -> Result<()> {
        self.wire.start_copy(&format!("COPY ({} AND {condition}) TO STDOUT", self.select), b'H').await
    }

    /// The next row of the COPY, which is a CopyData message (`d`), or `None` at ReadyForQuery (`Z`).
    async fn next(&mut self) -> Result<Option<(RowKey, Row)>> {
        let line = loop {
            match self.wire.reader.next().await? {
                (b'd', line) => break line,
                (b'Z', _) => return Ok(None),
                _ => {}
            }
        };
        let mut cells = Vec::with_capacity(self.table.definition.columns.len());
        let bytes = line.len() + cells.capacity() * size_of::<Cell>();
        copy_row(line, &mut cells)?;
        let key = row_key(&self.positions, &cells);
        Ok(Some((key.ok_or_else(|| Error::data("the `surrogate-key` has nulls; choose another"))?, (cells, bytes))))
    }
}

/// The key at these positions, unless a part of it is null or missing.
pub(super) fn row_key(positions: &[usize], cells: &[Cell]) -> Option<RowKey> {
    positions.iter().map(|index| Some(cells.get(*index)?.text()?.to_owned())).collect()
}
