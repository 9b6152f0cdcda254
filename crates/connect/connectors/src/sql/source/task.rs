//! The task of the SQL source.
//!
//! A reader streams each query's rows into batches, and waits while the worker has not taken the last one. So memory
//! does not depend on the size of a table. After a long wait, it closes its connection, which releases the table.
//!
//! A position is the timestamp and the incrementing number of a row, as far as the mode follows them. A table's
//! identity shows whether it has been created again, in which case its new rows may be below the stored position. In
//! PostgreSQL, the identity is the table's object id (OID).

use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    ConnectorContext, Error, ErrorKind, Record, Result, SourceBatch, SourcePartition, SourceTask, TaskContext,
    TaskHost, Text, Value, async_trait,
};
use jiff::Timestamp;
use runtime::Random;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use types::Backoff;

use super::config::Settings;
use super::decode::{self, Decoder};
use super::identity::{Identity, last_generated};
use super::open_writes::{self, OpenWrites};
use super::query::{self, Position, Query};
use super::watch::Watch;
use crate::sql::connect;
use crate::sql::database::{Access, Database, Row, TableName, all_rows, row_channel};

const MAX_BATCH_BYTES: usize = 1 << 20;
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// The shortest time between checks of whether a table still reaches its offset.
const END_CHECK_INTERVAL: Duration = Duration::from_secs(5);

type Batches = mpsc::Sender<Result<SourceBatch>>;

pub(super) struct SqlSourceTask {
    batches: mpsc::Receiver<Result<SourceBatch>>,
    reader: JoinHandle<()>,
    host: Arc<dyn TaskHost>,
}

#[async_trait]
impl SourceTask for SqlSourceTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        tokio::select! {
            batch = self.batches.recv() => batch.unwrap_or_else(|| Err(Error::failed("the reader has stopped"))),
            // The worker wants `poll` to return, so it gets an empty batch.
            () = self.host.interrupted() => Ok(SourceBatch::default()),
        }
    }
}

impl Drop for SqlSourceTask {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// Starts a task. `None` among the tables stands for the configured query.
pub(super) async fn start(
    context: TaskContext,
    settings: Settings,
    tables: Vec<Option<TableName>>,
) -> Result<SqlSourceTask> {
    let names: Vec<String> = tables.iter().flatten().map(ToString::to_string).collect();
    if settings.query.is_none() {
        if names.is_empty() {
            settings.warnings.warn("table.whitelist", "no table matches; check the lists and `table.types`");
        }
        context.host.set_detail("tables", names.into());
    }
    // A task configuration from an older version has not been checked.
    super::tables::check_topics(&Vec::from_iter(tables.iter().flatten().cloned()), &settings)?;
    let mut streams = Vec::new();
    for table in tables {
        streams.push(Stream::open(table, &context, &settings).await?);
    }
    let (sender, batches) = mpsc::channel(1);
    // Only the first task checks the lists of tables, so that each unmatched entry is reported once.
    let reader = tokio::spawn(run(context.connector, context.task == 0, settings, streams, sender));
    Ok(SqlSourceTask { batches, reader, host: context.host })
}

/// The reader. It passes each error to the task, reconnects after a retriable one, and ends after any other.
async fn run(
    context: ConnectorContext,
    checks_lists: bool,
    settings: Settings,
    mut streams: Vec<Stream>,
    batches: Batches,
) {
    let mut backoff = Backoff::constant(RECONNECT_DELAY);
    loop {
        let Err(mut error) = read_until_error(&context, checks_lists, &settings, &mut streams, &batches).await;
        // A source cannot skip a row that the database fails to produce.
        if error.kind == ErrorKind::Data {
            error.kind = ErrorKind::Failed;
        }
        let is_retriable = error.kind == ErrorKind::Retriable;
        if batches.send(Err(error)).await.is_err() || !is_retriable {
            return;
        }
        tokio::time::sleep(backoff.next_delay(Random::system().next_u64())).await;
    }
}

/// Connects, and polls each stream in turn until an error occurs. With `checks_lists`, it first warns of the configured
/// names that select no table.
async fn read_until_error(
    context: &ConnectorContext,
    checks_lists: bool,
    settings: &Settings,
    streams: &mut [Stream],
    batches: &Batches,
) -> Result<std::convert::Infallible> {
    let mut database = connect(context, Access::Read).await?;
    if checks_lists && settings.query.is_none() {
        super::tables::report_unmatched(&mut *database, settings).await?;
    }
    loop {
        for stream in streams.iter_mut() {
            let subject = stream.table.as_ref().map_or_else(|| "the query".to_owned(), ToString::to_string);
            let outcome = loop {
                // The read records its progress in `watch`, and whether it is waiting for the worker.
                let watch = Watch::default();
                // The read continues until it ends, or until the worker has taken no batch for some seconds, as when
                // the task is paused.
                tokio::select! {
                    biased;
                    outcome = stream.read(&mut *database, settings, batches, &watch) => break outcome,
                    () = watch.until_blocked(&subject, &settings.warnings) => {}
                }
                // DDL would wait for the query's lock, and the application behind the DDL.
                drop(database);
                // This waits until the worker has taken the last batch. The read then starts again from the stream's
                // position.
                drop(batches.reserve().await.map_err(Error::failed)?);
                database = connect(context, Access::Read).await?;
            };
            // Automatic restarts would send the same rows again and again, so the error needs a user.
            let outcome = outcome.map_err(|error| match error.kind {
                ErrorKind::Data | ErrorKind::Failed if stream.would_repeat => Error::fatal(error),
                _ => error,
            });
            outcome.map_err(|error| match &stream.table {
                Some(table) => error.context(format_args!("cannot read {table}")),
                None => error.context("cannot run the query"),
            })?;
        }
        tokio::time::sleep(settings.poll_interval).await;
    }
}

/// A table or the query.
struct Stream {
    table: Option<TableName>,
    topic: Text,
    partition: SourcePartition,
    /// The offset of the last batch.
    position: Position,
    /// Whether the last batch of the running query left the offset unchanged, so that a restart sends it again.
    would_repeat: bool,
    decoder: Option<Decoder>,
    open_writes: OpenWrites,
    /// Whether [`open_writes::check_visibility`] has passed.
    is_checked: bool,
    /// The position from which the configuration starts.
    initial: Position,
    /// Only for a table in the mode `incrementing`.
    identity: Option<Identity>,
    /// When to check the end of the table next. It is `None` from a report until the next row.
    next_end_check: Option<Instant>,
}

impl Stream {
    /// Loads the stored position of a table, or with `None` that of the query.
    async fn open(table: Option<TableName>, context: &TaskContext, settings: &Settings) -> Result<Stream> {
        let partition = |pairs: &[(&str, &str)]| -> SourcePartition {
            pairs.iter().map(|(key, value)| (key.to_string(), (*value).into())).collect()
        };
        // Versions of the JDBC source and its drivers differ in how they name a table.
        // So the first of these partitions that has an offset counts. New offsets are stored under the first one.
        let mut partitions = match &table {
            None => vec![partition(&[("query", "query")])],
            Some(table) => vec![
                partition(&[("protocol", "1"), ("table", &table.to_string())]),
                partition(&[("protocol", "1"), ("table", &format!("{}.{table}", settings.database))]),
                partition(&[("table", &table.name)]),
            ],
        };
        let mut stored = None;
        for partition in &partitions {
            // The mode `bulk` has no offsets.
            if stored.is_none() && (settings.incrementing.is_some() || settings.timestamp.is_some()) {
                stored = context.host.offset(partition).await?;
            }
        }

        let initial = initial_position(context)?;
        let identity = match table.as_ref().filter(|_| settings.incrementing.is_some() && settings.timestamp.is_none())
        {
            Some(table) => Some(Identity::load(table, &*context.host).await?),
            None => None,
        };
        Ok(Stream {
            position: stored.as_ref().map_or(Ok(initial), Position::parse)?,
            topic: super::tables::topic(table.as_ref(), settings).into(),
            partition: partitions.swap_remove(0),
            would_repeat: false,
            decoder: None,
            open_writes: OpenWrites::default(),
            is_checked: false,
            next_end_check: Some(Instant::now()),
            table,
            initial,
            identity,
        })
    }

    /// Runs one query, and sends the rows that are new. A table that was dropped has none. Through `watch`, the caller
    /// notices that the worker takes no batches while the query is open, and then cancels the read.
    async fn read(
        &mut self,
        database: &mut dyn Database,
        settings: &Settings,
        batches: &Batches,
        watch: &Watch,
    ) -> Result<()> {
        let columns = match &self.table {
            Some(table) => database.table(table).await?,
            None => Some(query::columns_of_query(database, settings).await?),
        };
        // The first argument says whether the table exists. A recreation is only reported, and the position stays.
        if let Some(identity) = &mut self.identity
            && identity.has_changed(columns.is_some(), database, settings.dialect).await?
        {
            self.report_recreation("the table was created again, and", settings);
        }

        let Some(columns) = columns else { return Ok(()) };
        let query = Query::new(self.table.as_ref(), columns, settings).map_err(Error::failed)?;
        // A decoder is valid only for the columns that it was made for.
        self.decoder.take_if(|decoder| decoder.columns != query.columns);
        if !self.is_checked {
            open_writes::check_visibility(database, self.table.as_ref(), &query, settings).await?;
            self.is_checked = true;
        }
        let limit = self.open_writes.limit(database, self.table.as_ref(), &query, self.position, settings).await?;
        let sql = query.sql(self.position, limit, settings);
        // The suffix (`query.suffix`) is the user's SQL, so the whole statement is checked to be a single SELECT.
        if !settings.suffix.is_empty() {
            query::describe_select(database, &sql).await?;
        }

        database.execute(settings.dialect.begin_read(), Vec::new()).await?;
        // `has_other_rows` detects the replacement of a table without an OID. It must run in the query's transaction,
        // so that both see the same table.
        if let Some(identity) = &mut self.identity
            && identity.has_other_rows(&query, self.position.number, database, settings.dialect).await?
        {
            // This may be a false alarm, after which a reset of the offsets would send every row twice.
            let cause = "the newest rows have changed since DDL ran. If they were only updated or deleted, dismiss \
                         this. If the table was created again,";
            self.report_recreation(cause, settings);
        }

        let (sender, rows) = row_channel();
        let before = self.position;
        let ((), (last_records, position)) =
            tokio::try_join!(database.select(&sql, sender), self.receive(rows, &query, settings, batches, watch))?;
        // The transaction has only read, so this merely ends it.
        database.execute("ROLLBACK", Vec::new()).await?;

        // The last batch carries the position of its last row, which is safe only once no more rows can have that
        // timestamp. The send may wait long for the worker, but no query is open, so `set_finished` keeps the caller
        // from cancelling it. `set_sending` clears that state.
        watch.set_finished();
        self.send(last_records, position, batches).await?;
        self.would_repeat = false;
        watch.set_sending(false);

        // A table without new rows may have been replaced by a shorter one, so its end is checked at intervals.
        if self.position != before {
            self.next_end_check = Some(Instant::now() + END_CHECK_INTERVAL);
        } else if self.next_end_check.is_some_and(|time| time <= Instant::now()) {
            self.check_end(database, &query, settings).await?;
        }
        Ok(())
    }

    /// Reports that the rows of a recreated table are not read up to the offset. `cause` starts the message.
    fn report_recreation(&self, cause: &str, settings: &Settings) {
        // Before the first row, a recreated table skips nothing.
        let last = self.position.number.filter(|_| self.position != self.initial);
        let (Some(table), Some(last)) = (&self.table, last) else { return };
        let message = format_args!(
            "{cause} its rows up to the offset {last} are not read. To read them, stop the connector and reset its \
             offsets"
        );
        settings.warnings.stop_at_difference(&format!("{table} (recreated)"), message);
    }

    /// Reports a table whose numbers end below the offset, because the rows up to there would never be read.
    async fn check_end(&mut self, database: &mut dyn Database, query: &Query, settings: &Settings) -> Result<()> {
        self.next_end_check = Some(Instant::now() + END_CHECK_INTERVAL);
        // A position that is still the configured one proves nothing about the table.
        let last = self.position.number.filter(|_| self.position != self.initial);
        let (Some(table), Some(last), Some((column, sql))) = (&self.table, last, query.largest_number(settings)) else {
            return Ok(());
        };
        let rows = all_rows(database, &sql).await?;
        let largest = rows.iter().flatten().find_map(decode::integer).filter(|largest| *largest < last);
        // Deleting the newest rows is harmless while the database does not generate their numbers again.
        if let Some(largest) = largest
            && last_generated(table, column, database, settings.dialect).await?.is_none_or(|number| number < last)
        {
            let message = format_args!(
                "the incrementing column ends at {largest}, below the offset {last}. Either the newest rows were deleted, \
                 or the table was recreated or restored, and its new rows up to {last} are not read. To read them, stop \
                 the connector and reset its offsets"
            );
            settings.warnings.copy_differs(&format!("{table} (offset)"), None, message);
            self.next_end_check = None;
        }
        Ok(())
    }

    /// Sends full batches, and returns the last one with the position of its last row.
    async fn receive(
        &mut self,
        mut rows: mpsc::Receiver<Row>,
        query: &Query,
        settings: &Settings,
        batches: &Batches,
        watch: &Watch,
    ) -> Result<(Vec<Record>, Position)> {
        let mut records = Vec::new();
        let mut bytes = 0;
        // A restart continues after `complete`, so no unread row may have that position.
        let mut complete = self.position;
        let mut last = self.position;

        while let Some(mut row) = rows.recv().await {
            watch.note_progress();
            // This also removes the cell that was selected only for the position.
            let position = query.take_position(&mut row, settings)?;
            // Several rows can share a timestamp. A position is complete only when a row with another one has arrived.
            if position != last {
                complete = last;
                last = position;
            }

            if records.len() >= settings.max_rows || bytes >= MAX_BATCH_BYTES {
                self.would_repeat = complete == self.position;
                watch.set_sending(true);
                self.send(std::mem::take(&mut records), complete, batches).await?;
                watch.set_sending(false);
                bytes = 0;
            }

            bytes += row.iter().map(cell_bytes).sum::<usize>();
            let name = self.table.as_ref().map(|table| &*table.name);
            let decoder = self.decoder.get_or_insert_with(|| Decoder::new(name, &query.columns, &row, settings));
            records.push(Record::new(self.topic.clone(), decoder.decode(row, settings)?));
        }
        Ok((records, last))
    }

    /// Sends a batch with `position` as its offset, and with the table's identity. A batch without records is sent only
    /// to store a changed identity.
    async fn send(&mut self, records: Vec<Record>, position: Position, batches: &Batches) -> Result<()> {
        // Before the first row, a recreated table skips nothing.
        let has_identity = self.position != self.initial && self.identity.as_ref().is_some_and(Identity::is_unsent);
        if records.is_empty() && !has_identity {
            return Ok(());
        }
        // The position is empty in the mode `bulk`.
        let offset = Some(position.to_offset()).filter(|offset| !offset.is_empty() && !records.is_empty());
        let offset = offset.map(|offset| (self.partition.clone(), Some(offset)));
        let offsets = offset.into_iter().chain(self.identity.as_ref().and_then(Identity::offset)).collect();
        batches.send(Ok(SourceBatch { records, offsets, ..SourceBatch::default() })).await.map_err(Error::failed)?;
        // An error of the query cancels the send, so the position advances only afterwards.
        self.position = position;
        self.identity.iter_mut().for_each(Identity::set_sent);
        Ok(())
    }
}

/// The position at which a stream without a stored offset starts. A `timestamp.initial` of -1 means now.
fn initial_position(context: &TaskContext) -> Result<Position> {
    let config = &context.connector.config;
    let time = match config.integer("timestamp.initial") {
        Some(-1) => Some(Timestamp::now()),
        ms => ms.map(Timestamp::from_millisecond).transpose().map_err(Error::fatal)?,
    };
    Ok(Position { time, number: config.integer("incrementing.initial") })
}

fn cell_bytes(cell: &Value) -> usize {
    size_of::<Value>()
        + match cell {
            Value::String(text) => text.len(),
            Value::Bytes(bytes) => bytes.len(),
            _ => 0,
        }
}
