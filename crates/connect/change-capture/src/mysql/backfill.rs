//! Runs incremental snapshots between the stream's transactions, by the rules in [`crate::incremental`].
//!
//! A chunk is the rows of one read, which wait until the stream has passed every change that they contain. A change in
//! the binlog has the whole row, so it replaces the chunk's row of that key. A view is a transaction's consistent
//! state.
//!
//! A table without a key is read by one query, in one view. The position of that view lies between the ends of the binlog
//! before and after its start. So the read starts again if the table has a change in between, which the view may or may not
//! have. If that keeps happening, a short lock of the table keeps its commits out of that time.
//!
//! A job is a request to read one table. A copy is a table that a sink builds from the events. If a job `replaces`
//! rows, its events carry the id of its read, and at the read's end the copies remove the rows that it has not sent.

use std::collections::VecDeque;
use std::time::Duration;

use connect_api::{Error, ErrorKind, Result};
use connector_support::hex::hex;
use runtime::Clock;
use tokio::time::{Instant, sleep};

use super::altered::{BuildTimes, build_times};
use super::capture::Capture;
use super::catalog::{Definition, Name, SqlType};
use super::input::{Input, text};
use super::offset::{Offset, Position};
use super::rows::Cell;
use super::select::{Order, Select};
use super::server::gtids;
use super::table::Table;
use super::view::{self, WAITS_MS};
use super::wire::{Wire, code, identifier};
use crate::debezium::column_ids::absent_fields;
use crate::debezium::envelopes::INCREMENTAL;
use crate::incremental::{CHUNK_SIZE, DELAY_DETAIL, GONE, Job, Progress, Queue, RowKey, Signal, Window, check_size};

const RETRY_BACKOFF: Duration = Duration::from_secs(1);
const MAX_XA_COMMITS: usize = 1024;
/// How often the read of a table without a key may start again.
const MAX_RESTARTS: u32 = 60;
const MAX_RESTARTS_WITHOUT_LOCK: u32 = 3;

struct Chunk {
    /// Each row's cells, with its size in bytes.
    window: Window<(Vec<Cell>, usize)>,
    /// At this position, the stream has passed every change that the chunk contains.
    end: Position,
    /// The progress after it.
    progress: Progress,
}

/// The connection for one definition of one table. DDL that changes the definition is in the binlog before the end of
/// the next chunk, so that chunk is never emitted.
struct Reader {
    wire: Wire,
    table: Table,
    /// It is empty if the table has no key.
    key: Vec<usize>,
    /// The query for such a table, once it runs.
    scan: Option<Select>,
    /// The end of the binlog before that query's view began. The view has all earlier transactions.
    view: Option<Offset>,
    filter: String,
    /// When the table was last built, if it is partitioned. MySQL hides the rows of a rebuilt partition from an older
    /// view.
    built: BuildTimes,
    /// The rows to request next, which are fewer if they are large.
    limit: usize,
    chunk: Option<Chunk>,
}

pub(super) struct Backfill {
    /// The end of the last streamed transaction. At the start, it is the end of the binlog.
    pub streamed: Position,
    /// The ids of streamed XA commits. The position of a view in MariaDB can include one that is not yet visible.
    xa_commits: VecDeque<String>,
    reader: Option<Reader>,
    next_attempt: Instant,
    /// The end of the binlog at some time. Reads that were requested before that time begin when the stream reaches it.
    start: Option<(i64, Position)>,
    /// How often the current read of a table without a key has started again.
    restarts: u32,
    /// Whether [`Backfill::view`] has the transaction that is being streamed.
    pub is_seen: bool,
}

impl Backfill {
    pub(super) fn new(streamed: Position) -> Backfill {
        Backfill {
            streamed,
            xa_commits: VecDeque::new(),
            reader: None,
            next_attempt: Instant::now(),
            start: None,
            restarts: 0,
            is_seen: false,
        }
    }

    /// The position up to which the open read of a table without a key has all transactions.
    pub(super) fn view(&self) -> Option<&Offset> {
        self.reader.as_ref()?.view.as_ref()
    }

    /// Whether that read has the table's rows of the transaction that is being streamed.
    #[inline]
    pub(super) fn has_read(&self, table: &Table) -> bool {
        self.is_seen && self.reader.as_ref().is_some_and(|reader| reader.table.id == table.id)
    }

    pub(super) fn note_xa_commit(&mut self, xid: String) {
        self.xa_commits.push_front(xid);
        self.xa_commits.truncate(MAX_XA_COMMITS);
    }

    /// Applies a signal to the queue. After a stop, a pause or a resume, it drops the reader with its chunk.
    pub(super) async fn signal(&mut self, capture: &mut Capture, signal: Result<Signal>) -> Result<()> {
        let Capture { catalog, queue, settings, host, .. } = capture;
        let captured = async { Ok(catalog.tables().await?.iter().map(Name::to_string).collect()) };
        // `obey` returns whether the open chunk must be dropped. It only warns of an invalid signal.
        if queue.obey(signal, captured, &settings.config).await? {
            self.reader = None;
            // This clears the detail in the task's status that says why the next chunk is delayed.
            host.set_detail(DELAY_DETAIL, serde_json::Value::Null);
        }
        Ok(())
    }

    /// Drops the chunk after DDL on its table or database. After a rename, the table starts again.
    pub(super) fn invalidate(&mut self, queue: &mut Queue, name: &Name, is_rename: bool) {
        // A name without a table stands for a database. It drops the reader of any table.
        self.reader.take_if(|reader| name.table.is_empty() || reader.table.definition.name == *name);
        if is_rename && queue.current().is_some_and(|job| job.table == name.to_string()) {
            queue.progress = Progress::default();
        }
    }

    /// Drops the chunk's rows that have the keys of a change.
    /// `rows` are the change's two row images, of which only an update has the second. For a table without a key, the
    /// read starts again if it is unclear whether its view has the change.
    pub(super) fn supersede(&mut self, table: &Table, rows: [&[Cell]; 2]) {
        // Only the first chunk of a table without a key waits for the stream. Later ones end at the default position.
        let is_unclear = |reader: &mut Reader| {
            reader.key.is_empty() && reader.chunk.as_ref().is_some_and(|chunk| chunk.end != Position::default())
        };
        // A change that the view has leaves the chunk as it is.
        if self.has_read(table) {
            return;
        } else if self.reader.take_if(|reader| reader.table.id == table.id && is_unclear(reader)).is_some() {
            self.restarts += 1;
            self.next_attempt = Instant::now() + RETRY_BACKOFF;
        }

        if let Some(chunk) =
            self.reader.as_mut().filter(|reader| reader.table.id == table.id).and_then(|reader| reader.chunk.as_mut())
        {
            let position = |name: &String| table.definition.columns.iter().position(|column| column.name == *name);
            let key = Vec::from_iter(chunk.progress.columns.iter().filter_map(position));
            chunk.window.take(Some(&rows.map(|cells| identity(&key, cells))));
        }
    }

    /// Emits the chunk if the stream has passed it, or reads the next. Returns whether it did either.
    /// It also returns true after an error that it has handled, by a later retry or by ending the job.
    pub(super) async fn step(&mut self, capture: &mut Capture, position: &Position) -> Result<bool> {
        let outcome = match self.reader.as_ref().and_then(|reader| reader.chunk.as_ref()) {
            Some(chunk) if chunk.end.order() <= position.order() => self.emit(capture).await,
            None if !capture.queue.is_paused && Instant::now() >= self.next_attempt => {
                if !self.may_begin(capture, position).await? {
                    return Ok(false);
                }
                self.read(capture).await
            }
            _ => return Ok(false),
        };

        let mut delay = None;
        if let Err(error) = outcome {
            // Any error drops the reader. `is_stale` means that one was open, whose definition of the table may be
            // outdated.
            let is_stale = self.reader.take().is_some();
            match (code(&error), error.kind) {
                // The connection has failed, the server shuts down (1053), or the query (1317) or connection (1927) was
                // killed. That fails the task.
                (None, ErrorKind::Failed) | (Some(1053 | 1317 | 1927), _) => return Err(error),
                // Too many connections, a lock, or a new definition.
                (None, ErrorKind::Retriable) | (Some(1040 | 1203 | 1205 | 1213 | 1226 | 1412 | 1615), _) => {
                    delay = Some(error.message)
                }
                // An unknown column (1054) or table (1146) may result from DDL after the reader was opened.
                (Some(1054 | 1146), _) if is_stale => delay = Some(error.message),
                // Any other error ends the job. 1969 and 3024 are the statement timeouts of MariaDB and MySQL.
                (number, _) => {
                    let hint = if matches!(number, Some(1969 | 3024)) {
                        "; add an index for the filter and the key"
                    } else {
                        ""
                    };
                    let error = format!("{error}{hint}");
                    // A job of `auto.repair` has a cause, which `finish` reports instead.
                    if let Some(job) = capture.queue.current().filter(|job| job.cause.is_none()) {
                        capture.settings.warn(&job.table, "incomplete snapshot", &error);
                    }
                    capture.queue.finish(Some(&error), &capture.settings.config);
                    self.restarts = 0;
                }
            }
            self.next_attempt = Instant::now() + RETRY_BACKOFF;
        }
        capture.host.set_detail(DELAY_DETAIL, delay.into());
        Ok(true)
    }

    /// Whether the current job may read. One that replaces the rows of the sinks' copies first waits until the stream
    /// has reached the end that the binlog had after its request. An older change could write a row that has vanished
    /// since.
    async fn may_begin(&mut self, capture: &mut Capture, position: &Position) -> Result<bool> {
        let Some(job) = capture.queue.current().filter(|job| job.replaces && self.reader.is_none()) else {
            return Ok(true);
        };
        let requested_ms = job.requested_ms;
        // The saved end counts only if it was read after the request. Otherwise the server is queried again.
        let (_, end) = match &mut self.start {
            Some(start) if Some(start.0) > requested_ms => start,
            outdated => {
                outdated.insert((Clock::system().now_ms(), capture.server.end(&mut capture.catalog.wire).await?))
            }
        };
        Ok(position.order() >= end.order())
    }

    /// Reads the next chunk of the current job, in a view that has all streamed transactions.
    async fn read(&mut self, capture: &mut Capture) -> Result<()> {
        let Some(job) = capture.queue.current().cloned() else { return Ok(()) };
        if self.restarts > MAX_RESTARTS {
            return Err(Error::data(
                "the table changes too often to be read without a key; give it a unique NOT NULL key, or give the user \
                 the privilege LOCK TABLES with a `snapshot.locking.mode` other than `none`",
            ));
        }

        capture.flush().await?;
        let reader = match &mut self.reader {
            Some(reader) => reader,
            none => none.insert(Reader::open(capture, &job).await?),
        };
        // The one query of a table without a key is already running. The default position lets its rows be emitted at
        // once.
        if reader.scan.is_some() {
            return reader.fetch(capture, Position::default()).await;
        }

        let server = capture.server.clone();
        let may_lock = capture.settings.config.text("snapshot.locking.mode") != "none";
        let mut lock = None;
        if reader.key.is_empty() && may_lock && self.restarts > MAX_RESTARTS_WITHOUT_LOCK {
            // Only this table's commits are blocked. The result is a connection, whose lock ends when it is dropped. It
            // is `None` if the user may not lock or the lock does not come in time, and the read then runs without.
            let may_lock_server = false;
            lock = view::lock(&server, std::slice::from_ref(&reader.table.definition.name), may_lock_server).await?;
        }

        // A commit reaches the binlog before it becomes visible, so the view may need several attempts.
        for wait in WAITS_MS {
            if reader.key.is_empty() {
                // The view's position lies between `before` and `end`, so the first rows wait until the stream is at
                // `end`.
                let before = server.end(&mut reader.wire).await?;
                let view = server.offset_at(&mut reader.wire, before).await?;
                if begin(capture, &mut reader.wire, &view.position, &mut self.xa_commits).await? {
                    let end = server.end(&mut reader.wire).await?;
                    drop(lock);
                    reader.view = Some(view);
                    return reader.fetch(capture, end).await;
                }
            } else if begin(capture, &mut reader.wire, &self.streamed, &mut self.xa_commits).await? {
                return reader.read(capture).await;
            }
            sleep(Duration::from_millis(wait)).await;
        }
        Err(Error::retriable("a streamed commit is not yet visible"))
    }

    /// Emits the chunk's rows, and advances the queue's progress. At the table's end, it completes the job.
    async fn emit(&mut self, capture: &mut Capture) -> Result<()> {
        let Some(Reader { chunk, table, key, .. }) = &mut self.reader else { return Ok(()) };
        let Some(Chunk { mut window, progress, .. }) = chunk.take() else { return Ok(()) };

        let mut source = capture.snapshot_source(INCREMENTAL);
        let earlier = &capture.queue.progress;
        // `order` identifies the sort order of the key. Another one means that the table has started again.
        let earlier_rows = if earlier.order == progress.order { earlier.rows } else { 0 };
        if capture.is_full() {
            capture.flush().await?;
        }

        // `take(None)` returns all rows that no change has replaced, in order.
        for ((cells, bytes), rows) in window.take(None).into_iter().zip(earlier_rows + 1..) {
            capture.batch_bytes += bytes;
            // If the job replaces rows, `part` is the header that marks the row as part of that read.
            source.part = capture.queue.count_row();
            // `r` is Debezium's operation for a row of a snapshot.
            capture.events.row("r", table, &cells, &source)?;
            if capture.is_full() {
                // The batch's offset must cover only the rows so far, so that a restart continues after this one.
                let last = Order { table, key }.literals(&cells);
                capture.queue.progress = Progress { last, rows, is_at_end: false, ..progress.clone() };
                capture.flush().await?;
            }
        }

        capture.queue.progress = progress;
        if capture.queue.progress.is_at_end {
            let name = &table.definition.name;
            // The end record of a read names the fields that earlier events may have had, and that the rows now lack.
            let ids = capture.columns.get(&capture.server.stored_name(name.clone()));
            let known = capture.known.get(name).into_iter().flatten().map(|column| &column.name);
            let absent = absent_fields(ids, known, table.row_schema(), &capture.settings.config);
            let source = [("db", &*table.database), ("table", &*table.name), ("absent", &*absent)];
            capture.events.envelopes.records.extend(capture.queue.complete(&capture.settings.config, &source));
            self.reader = None;
            self.restarts = 0;
        }
        capture.flush().await
    }
}

/// Starts a transaction, and returns whether it sees all that has been streamed.
/// `streamed` is the position that it must see. `xa` has the streamed XA commits that may not be visible yet.
async fn begin(capture: &Capture, wire: &mut Wire, streamed: &Position, xa: &mut VecDeque<String>) -> Result<bool> {
    let server = &capture.server;
    let is_visible = match &capture.offset.gtids {
        // XA RECOVER lists a transaction until its commit is visible.
        _ if server.is_mariadb => {
            let waiting = if xa.is_empty() { Vec::new() } else { wire.query("XA RECOVER").await? };
            let waiting = Vec::from_iter(waiting.iter().filter_map(|row| xid(Input(row))));
            xa.retain(|xid| waiting.contains(xid));
            xa.is_empty()
        }
        // With GTIDs, the server's executed set must contain the streamed one. Without them, the commits in progress
        // must end.
        Some(own) => gtids(wire, "@@global.gtid_executed").await?.contains(own),
        None if view::commits_have_ended(server, wire).await? => true,
        None => return Err(Error::retriable("a commit is waiting")),
    };
    // Only MariaDB reports the position of a view.
    Ok(is_visible && view::begin(server, wire).await?.is_none_or(|view| view.order() >= streamed.order()))
}

/// A row of XA RECOVER in the form that the binlog has.
fn xid(mut row: Input<'_>) -> Option<String> {
    // The columns are the format id, the lengths of the global id and of the branch, and both ids joined.
    let format = text(row.string()?);
    let length = text(row.string()?);
    let _ = row.string()?;
    let data = row.string()?;
    data.split_at_checked(length.parse().ok()?)
        .map(|(global, branch)| format!("x'{}',x'{}',{format}", hex(global), hex(branch)))
}

/// The text by which a row of the chunk is matched with a change. It is only compared for equality.
fn identity(key: &[usize], cells: &[Cell]) -> RowKey {
    key.iter().map(|index| format!("{:?}", cells.get(*index))).collect()
}

/// The columns in whose order a job reads its table.
/// They are its key, or else the column that the signal names as `surrogate-key`, unless that is JSON.
pub(super) fn key(definition: &Definition, job: &Job) -> Result<Vec<usize>> {
    let name = job.surrogate_key.as_deref().unwrap_or_default().trim_matches(['`', '"']);
    match definition
        .columns
        .iter()
        .position(|column| column.name.eq_ignore_ascii_case(name) && column.sql != SqlType::Json)
    {
        _ if !definition.key.is_empty() => Ok(definition.key.clone()),
        Some(index) => Ok(vec![index]),
        None => Err(Error::data("the table needs a unique NOT NULL key, or one of its columns as `surrogate-key`")),
    }
}

impl Reader {
    /// Connects, and checks the job's table, filter and key. If the job replaces rows, this also gives its read an id,
    /// or continues with the id that it has.
    async fn open(capture: &mut Capture, job: &Job) -> Result<Reader> {
        let gone = || Error::data(GONE);
        let name =
            capture.catalog.tables().await?.into_iter().find(|name| name.to_string() == job.table).ok_or_else(gone)?;

        // The stream waits while a chunk is read, so a query may take a minute, and wait a second for a lock.
        let limit = if capture.server.is_mariadb { "max_statement_time = 60" } else { "max_execution_time = 60000" };
        let mut wire = capture.server.connect().await?;
        wire.query(&format!("SET lock_wait_timeout = 1, {limit}")).await?;

        // The user's filter is first prepared alone. A text that parses without the parentheses cannot close them.
        let filter = job.filter.as_deref().unwrap_or("TRUE");
        if let Err(error) = Select::prepare(&mut wire, &format!("SELECT 1 FROM {} WHERE {filter}", name.sql())).await {
            // The table may have been dropped just now.
            return Err(if capture.catalog.tables().await?.contains(&name) { error } else { gone() });
        }

        let definition = capture.describe(&name).await?.ok_or_else(gone)?;
        // The line break ends a comment at the end of the filter.
        let filter = format!("({filter}\n)");
        let table = capture.table(definition)?;
        let definition = &table.definition;
        // Without a key, copies can distinguish new rows from old ones only at the end of a read. The empty key makes
        // one query read the whole table.
        let key = if job.replaces && !table.has_key() { Vec::new() } else { key(definition, job)? };

        // A job with a cause was requested by the connector itself, for `auto.repair`. `check_size` can reject its
        // table as too large.
        if job.cause.is_some() {
            let sql = format!("SELECT data_length FROM information_schema.tables WHERE {}", name.condition());
            let [bytes] = wire.row(&sql).await?;
            check_size(&capture.settings.config, job, bytes.parse().unwrap_or(0))?;
        }
        if job.replaces {
            let columns = Vec::from_iter(definition.columns.iter().map(|column| (&column.name, &column.declared)));
            // The text identifies the definition. The read starts again with a new id if it changes, and always for a
            // table without a key.
            capture.queue.begin_read(&format!("{key:?} {columns:?}"), table.has_key())?;
        }

        if key.is_empty() {
            // The one query may run for any time, but it blocks DDL on its table. So the server must end it if the task
            // takes no rows for 10 seconds, as while it waits for Kafka.
            let limit = if capture.server.is_mariadb { "max_statement_time" } else { "max_execution_time" };
            wire.query(&format!("SET {limit} = 0, net_write_timeout = 10")).await?;
        } else if definition.key.is_empty() {
            // The key is the signal's `surrogate-key`. Chunks would skip rows if it had nulls or duplicates.
            let column = identifier(&definition.columns[key[0]].name);
            let sql = format!("SELECT COUNT(*) = COUNT(DISTINCT {column}) FROM {} WHERE {filter}", name.sql());
            wire.query("START TRANSACTION READ ONLY").await?;
            if wire.row(&sql).await? != ["1"] {
                return Err(Error::data("the `surrogate-key` has nulls or equal values; choose a unique column"));
            }
        }

        Ok(Reader {
            built: build_times(&capture.server, &mut capture.catalog.wire, Some(&name)).await?,
            wire,
            table,
            key,
            scan: None,
            view: None,
            filter,
            limit: capture.settings.config.count(CHUNK_SIZE),
            chunk: None,
        })
    }

    /// Reads the next rows of a table without a key. They wait until the stream is at `end`.
    async fn fetch(&mut self, capture: &Capture, end: Position) -> Result<()> {
        let select = match &mut self.scan {
            Some(select) => select,
            none => {
                // All rows, in no order. Only the columns of a user's own query have to be matched by name.
                let sql = Order { table: &self.table, key: &[] }.query("TRUE", "");
                let is_custom_query = false;
                none.insert(Select::start(&mut self.wire, &sql, &self.table, is_custom_query).await?)
            }
        };

        let estimated_rows = self.table.definition.estimated_rows;
        let mut progress = Progress { estimated_rows, ..capture.queue.progress.clone() };
        let mut window = Window::new();
        let mut cells = Vec::new();
        for number in 0..self.limit {
            // The server ends a query that has waited for too long. So an error without a server code is retried.
            let row = select.next(&mut self.wire, &mut cells).await;
            let Some(row) =
                row.map_err(|error| if code(&error).is_none() { Error::retriable(error) } else { error })?
            else {
                progress.is_at_end = true;
                break;
            };
            let bytes = row.len() + size_of_val(&cells[..]);
            // The rows have no key, so their numbers keep them apart in the window.
            window.push(vec![number.to_string()], (std::mem::take(&mut cells), bytes), bytes);
            progress.rows += 1;
            if window.is_full() {
                break;
            }
        }
        self.chunk = Some(Chunk { window, end, progress });
        Ok(())
    }

    /// Reads the next chunk of a table with a key in the open transaction, and ends that transaction.
    async fn read(&mut self, capture: &Capture) -> Result<()> {
        let wire = &mut self.wire;
        let table = &self.table;
        let filter = &self.filter;
        let order = Order { table, key: &self.key };
        let mut progress = capture.queue.progress.clone();
        let mut cells = Vec::new();
        // The queries select the table's columns in order, so they need not be matched by name.
        let is_custom_query = false;

        // At the start, or if the key's order has changed, the table starts again. Its largest key bounds the read,
        // because later rows arrive as changes.
        if progress.order != order.signature() {
            let columns = self.key.iter().map(|index| table.definition.columns[*index].name.clone()).collect();
            let estimated_rows = table.definition.estimated_rows;
            progress = Progress { columns, order: order.signature(), estimated_rows, ..Progress::default() };
            let select =
                Select::start(wire, &(order.query("TRUE", "DESC") + " LIMIT 1"), table, is_custom_query).await?;
            while select.next(wire, &mut cells).await?.is_some() {
                progress.maximum = order.literals(&cells);
            }
        }

        // A bound without a key is `TRUE`, as for the start of the first chunk.
        let from = order.bound(">", progress.last.as_ref());
        let to = order.bound("<=", progress.maximum.as_ref());
        let sql = format!("{} LIMIT {}", order.query(&format!("{from} AND {to} AND {filter}"), ""), self.limit);
        let select = Select::start(wire, &sql, table, is_custom_query).await?;

        let mut window = Window::new();
        let mut kept = 0;
        // The whole result must be consumed, even after the window has reached its memory limit.
        while let Some(row) = select.next(wire, &mut cells).await? {
            if !window.is_full() {
                let bytes = row.len() + size_of_val(&cells[..]);
                progress.last = order.literals(&cells);
                kept += 1;
                window.push(identity(&self.key, &cells), (std::mem::take(&mut cells), bytes), bytes);
            }
        }

        wire.query("COMMIT").await?;
        // The view may have lacked the rows of a partition that was rebuilt.
        if !self.built.is_empty()
            && self.built != build_times(&capture.server, wire, Some(&table.definition.name)).await?
        {
            return Err(Error::retriable("a partition was rebuilt"));
        }

        progress.is_at_end = kept < self.limit && !window.is_full();
        progress.rows += kept as u64;
        // Request only as many rows as have fitted. Otherwise double the number, up to the configured size.
        self.limit =
            if window.is_full() { kept } else { capture.settings.config.count(CHUNK_SIZE).min(self.limit * 2) };
        self.chunk = Some(Chunk { window, end: capture.server.end(wire).await?, progress });
        Ok(())
    }
}
