//! The work of a task, in order: checks, backlog, snapshot, stream. It sends batches to `poll`.
//!
//! A view is a transaction that sees everything before a binlog position, and a cursor is the progress of a snapshot. A
//! copy is a table that a sink builds from the events. `auto.repair` reads a table again when its copies may differ.
//! A difference is a stored warning that they may. A report to `repairs` adds the table to `queue` for such a read, or
//! else leaves the read to the user.

use std::collections::HashMap;
use std::sync::Arc;

use connect_api::{Error, ErrorKind, Result, SourceBatch, SourceOffset, SourcePartition, TaskContext, TaskHost};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::binlog::FIRST_POSITION;
use super::catalog::{Catalog, Column, Definition, Name, SqlType};
use super::column_ids::AlteredColumns;
use super::config::Settings;
use super::events::{Events, Source};
use super::history::{self, History};
use super::offset::{Cursor, Offset, Position};
use super::server::Server;
use super::stream::Stream;
use super::table::Table;
use super::unlogged::Unlogged;
use super::view::{Locking, View};
use super::wire::Wire;
use super::{coverage, partition, schema_changes, snapshot};
use crate::debezium::coverage::{Names, OFFSET_KEY as LISTS_KEY, Unmatched, lists, note_hidden};
use crate::debezium::envelopes::{MAX_BATCH_BYTES, max_batch_records, now_us};
use crate::debezium::formats;
use crate::debezium::topics::Topics;
use crate::debezium::waiting::{LOCK_TIMEOUT, is_blocked};
use crate::incremental::topic::Received;
use crate::incremental::{self, Cause, Declarations, Gap, KeyedBy, Queue, Repairs};

/// The tables whose definitions are remembered, and the columns of each.
pub(super) const MAX_CACHED: usize = 8192;
pub(super) const NEW_SNAPSHOT: &str = "To start again with a new snapshot, reset the connector's offsets or set \
    `snapshot.mode=when_needed`. Keep the binlog longer with binlog_expire_logs_seconds";

pub(super) struct Capture {
    pub server: Arc<Server>,
    pub settings: Arc<Settings>,
    pub catalog: Catalog,
    pub host: Arc<dyn TaskHost>,
    pub events: Events,
    /// The offset after the records so far.
    pub offset: Offset,
    /// The input since the last batch. The batch's records may keep all of it in memory.
    pub batch_bytes: usize,
    pub last_flush: Instant,
    /// The number of the last batch, and of the last one whose offset is stored.
    pub ticket: u64,
    pub stored: watch::Receiver<u64>,
    /// The tables that wait for an incremental snapshot.
    pub queue: Queue,
    pub repairs: Repairs,
    /// With `auto.repair`, the end of the binlog when the task resumed. An earlier run may have written the
    /// changes before it.
    pub repeats_until: Position,
    /// The signals from Kafka.
    pub signals: Option<mpsc::Receiver<Received>>,
    /// The columns that the catalog has shown, newest first. The binlog can still have those that are gone.
    pub known: HashMap<Name, Vec<Column>>,
    /// The definitions of the tables at the stream's position, for a binlog without the names of columns.
    pub history: History,
    /// The ids by which consumers can follow renamed and dropped columns.
    pub columns: AlteredColumns,
    /// With `auto.repair`, finds the tables that were created or rebuilt without a statement in the binlog.
    pub unlogged: Option<Unlogged>,
    /// The connection that holds the lock of `snapshot.locking.mode=extended`, until the task has to wait.
    pub lock: Option<Wire>,
    /// The patterns of the configuration that select no table so far.
    unmatched: Unmatched,
    /// The include and exclude lists. Each offset stores them and `formats`, so that a later task can detect a change.
    lists: String,
    formats: Option<String>,
    topics: Topics,
    declarations: Declarations,
    max_records: usize,
    is_exactly_once: bool,
    partition: SourcePartition,
    /// The offset and the queue of the last batch.
    flushed: (Offset, Queue),
    pub batches: mpsc::Sender<Result<SourceBatch>>,
}

impl Capture {
    pub(super) async fn new(
        server: Arc<Server>,
        context: &TaskContext,
        stored: watch::Receiver<u64>,
        batches: mpsc::Sender<Result<SourceBatch>>,
    ) -> Result<Capture> {
        let settings = server.settings.clone();
        let host = context.host.clone();
        Ok(Capture {
            catalog: Catalog::connect(&server).await?,
            events: Events::new(&settings, host.clone())?,
            max_records: max_batch_records(&settings.config, context.is_transactional),
            partition: partition(&settings.config),
            offset: Offset::default(),
            batch_bytes: 0,
            is_exactly_once: context.is_transactional,
            last_flush: Instant::now(),
            ticket: 0,
            queue: Queue::default(),
            repairs: Repairs::new(&settings.config),
            repeats_until: Position::default(),
            signals: None,
            known: HashMap::new(),
            history: History::default(),
            columns: AlteredColumns::default(),
            unlogged: None,
            lock: None,
            unmatched: Unmatched::default(),
            lists: lists(&settings.config, "database"),
            formats: formats::encode(&settings.config)?,
            topics: Topics::default(),
            declarations: Declarations::default(),
            flushed: Default::default(),
            server,
            settings,
            host,
            stored,
            batches,
        })
    }

    /// Does the task's work, and sends its error as the last batch. `stored` is the offset of an earlier run. A trial
    /// only shows sample records, and changes nothing on the server.
    pub(super) async fn run(mut self, stored: Option<SourceOffset>, is_trial: bool) {
        // The larger futures in this file are boxed, so that they do not add to the size of their callers.
        let outcome = if is_trial { Box::pin(self.sample()).await } else { Box::pin(self.capture(stored)).await };
        let batches = self.batches.clone();
        // Close the connections and release any lock before waiting for the worker.
        drop(self);
        match outcome {
            // The task may be gone.
            Err(error) => drop(batches.send(Err(error)).await),
            // Keep the channel open until the task stops.
            Ok(()) => batches.closed().await,
        }
    }

    /// Takes the snapshot of a trial, which must not block commits.
    async fn sample(&mut self) -> Result<()> {
        let view = View::open(&self.server, &mut self.catalog, Locking::Never).await?;
        self.offset = view.offset.clone();
        let is_resumed = false;
        snapshot::run(self, view, is_resumed).await
    }

    /// Checks the server, reports what has changed since the offset `previous` was stored, takes or continues a
    /// snapshot, and then streams.
    async fn capture(&mut self, previous: Option<SourceOffset>) -> Result<()> {
        let mut stored = previous.as_ref().map(Offset::read).transpose()?;
        let server = self.server.clone();
        let settings = self.settings.clone();
        let mode = settings.snapshot_mode();
        // Debezium's offsets lack the identity of the binlog file, so its absence means that this task takes over from
        // Debezium.
        let is_takeover = stored.as_ref().is_some_and(|stored| stored.position.file_id.is_none());
        let tables = Box::pin(self.check(is_takeover)).await?;
        Box::pin(coverage::report_hidden(&mut self.catalog, &settings, &self.unmatched, previous.is_none())).await?;
        if previous.is_none() {
            self.unmatched.reject_misspelt_columns(&settings.config)?;
        }

        // A loss id identifies a restore or a failover of the Kafka cluster, which may have lost the last records of
        // any table. Without an offset, only the tables whose topics have had records are affected. `streams` is false
        // only for `snapshot.mode=initial_only`.
        if let Some(loss_id) = self.host.loss_id().filter(|_| settings.streams()) {
            let mut written = Vec::from_iter(tables.iter().map(|(name, _)| name.to_string()));
            // `reader` is a Kafka client. Without one, the topics cannot be checked, so all tables count as affected.
            if previous.is_none()
                && let Ok(admin) = self.host.reader()
            {
                written = Box::pin(incremental::written_tables(&admin, &settings.config, written)).await;
            }
            // This does nothing if the queue has recorded this loss id already.
            self.repairs.report_loss(&mut self.queue, loss_id, &written);
        }

        // A gap means that the server cannot send the changes after the offset. `reads_again` is true if `auto.repair`
        // will read all tables, which replaces the new snapshot.
        let mut reads_again = false;
        if let Some(offset) = stored.as_mut().filter(|_| settings.streams())
            && let Some(gap) = server.gap(&mut self.catalog.wire, offset).await?
        {
            // Waiting may help, as when a new server lacks some transactions yet.
            if gap.kind != ErrorKind::Fatal {
                return Err(gap);
            }
            // `starts_again` means that the stream can continue only after a new snapshot, and not at its offset.
            let lost = Gap { subject: "binlog", message: gap.message.clone(), starts_again: true };
            if !settings.starts_again_after_gap() {
                // A reset of the offsets removes all other evidence of the gap, so `raise` stores it as a difference of
                // the copies. `None` adds no reason why `auto.repair` has not read the tables.
                lost.raise(&settings.config, None);
                return Err(Error { message: format!("{gap}. {NEW_SNAPSHOT}"), ..gap });
            }
            let captured = Vec::from_iter(tables.iter().map(|(name, _)| name.to_string()));
            reads_again = self.repairs.report_gap(&mut self.queue, &settings.selection, &captured, &lost)?;
            stored = None;
        }

        // Without exactly-once delivery, the last run may have written records beyond its stored offset.
        if stored.is_some() && self.repairs.is_automatic() && !self.is_exactly_once {
            self.repeats_until = server.end(&mut self.catalog.wire).await?;
        }

        // After a gap, the rest of the old offset does not apply either. Tables that were added to the include and
        // exclude lists matter only after a finished snapshot, because an unfinished one starts again when these
        // change.
        let previous = previous.filter(|_| stored.is_some());
        if let Some(previous) =
            previous.as_ref().filter(|_| stored.as_ref().is_some_and(|stored| stored.snapshot.is_none()))
        {
            coverage::report_added(self, previous, &tables).await?;
        }
        // A changed configuration can give a table's keys or values another form than its earlier events have.
        if let Some(previous) = &previous {
            let names = tables.iter().map(|(_, names)| names);
            formats::report_changed(previous, &settings.config, names, &mut self.repairs, &mut self.queue)?;
        }

        self.history = History::load(&server, &*self.host, previous.as_ref()).await?;
        self.columns = AlteredColumns::load(previous.as_ref());
        self.unlogged = Unlogged::load(self, previous.as_ref()).await?;

        match stored {
            Some(offset) => Box::pin(self.resume(offset)).await?,
            // Debezium's modes `recovery` and `schema_only_recovery` only continue from an offset.
            None if mode.ends_with("recovery") => {
                return Err(Error::fatal("there is no offset to recover; change `snapshot.mode`"));
            }
            // Without a snapshot, the stream starts at the beginning of the oldest file.
            None if mode == "never" => {
                let oldest = server.files().await?.into_iter().next().unwrap_or_default();
                self.offset.position = Position { pos: FIRST_POSITION, ..oldest };
            }
            None => Box::pin(self.start(settings.takes_snapshot() && !reads_again)).await?,
        }

        // A snapshot ends early if it must release a table to DDL. It then continues in a new view.
        while self.offset.snapshot.is_some() {
            let offset = self.offset.clone();
            Box::pin(self.resume(offset)).await?;
        }
        let until = None;
        if settings.streams() { self.stream(until).await } else { Ok(()) }
    }

    /// Checks the server and the captured tables, and warns of likely mistakes. Returns each table with the names that
    /// the include and exclude lists match. `is_takeover` means that the offset is Debezium's, whose records may have
    /// had other types.
    async fn check(&mut self, is_takeover: bool) -> Result<Vec<(Name, Names)>> {
        let settings = self.settings.clone();
        let tables = self.catalog.tables().await?;
        self.server.check(&mut self.catalog, &tables).await?;
        if tables.is_empty() {
            let message = "no table matches; the list needs the database, as in shop.orders, and the user needs SELECT";
            settings.config.warnings().warn("table.include.list", message);
        }

        let mut names = Vec::new();
        let mut described = Vec::new();
        for name in &tables {
            // This fails if two tables would share a topic. MySQL's tables have no OID.
            self.topics.add(None, &name.database, &name.table, &settings.config)?;
            let Definition { columns, key, .. } = self.describe(name).await?.unwrap_or_default();
            names.push(Names::new(&name.database, &name.table, columns.iter().map(|column| &column.name)));
            // `width` is in bytes, so this is a signed TINYINT.
            let is_tiny = |column: &Column| column.sql == SqlType::Integer { width: 1, is_unsigned: false };
            if is_takeover && settings.config.text("tinyint.handling.mode") == "int8" && columns.iter().any(is_tiny) {
                let message =
                    "TINYINT is int8, as in Debezium 3.7.1; if the topics have int16, set this key to `int16`";
                settings.config.warnings().warn("tinyint.handling.mode", message);
            }
            if is_takeover && columns.iter().any(|column| column.declared == "tinyint(1)") {
                self.warn_of_booleans(name);
            }
            described.push((name.to_string(), Vec::from_iter(columns.into_iter().map(|column| column.name)), key));
        }

        // The topics of tables that never change must keep their rows too.
        let keyed_by = Vec::from_iter(described.iter().map(|(table, columns, key)| KeyedBy {
            table,
            columns: columns.iter().map(|column| &**column).collect(),
            key: key.clone(),
        }));
        self.declarations.add(&*self.host, &settings.config, &settings.selection, &keyed_by)?;

        if let Some(name) = &settings.signal_table
            && self.catalog.describe(name).await?.is_none()
        {
            settings.config.warnings().warn(incremental::SIGNAL_TABLE, super::signals::missing_table(name));
        }

        // Warn of patterns that select nothing, and remember the excluded and masked columns.
        self.unmatched = Unmatched::find(&settings.config, "database", &names)?;
        note_hidden(&settings.selection, &names)?;
        Ok(tables.into_iter().zip(names).collect())
    }

    /// Opens a view, and keeps its lock, if it still has one, where `flush` and `store` can release it.
    async fn open_view(&mut self, locking: Locking) -> Result<View> {
        let mut view = View::open(&self.server, &mut self.catalog, locking).await?;
        self.lock = view.lock.take();
        Ok(view)
    }

    /// Starts without an offset: with a snapshot if `reads_rows`, and otherwise at the end of the binlog.
    async fn start(&mut self, reads_rows: bool) -> Result<()> {
        let server = self.server.clone();
        if !reads_rows {
            let end = server.end(&mut self.catalog.wire).await?;
            self.offset = server.offset_at(&mut self.catalog.wire, end).await?;
            self.offset.position.file_id = server.identify(&self.offset.position.file).await?;
            let tables = self.catalog.tables().await?;
            self.complete_history().await?;
            self.store().await?;
            // `announce` emits a schema change record for each table.
            return schema_changes::announce(self, &tables).await;
        }

        snapshot::check(self).await?;
        let view = self.open_view(Locking::AsConfigured).await?;
        let cursor = Cursor::default();
        // `locked_at` records the progress at which the snapshot has blocked commits. See `resume`.
        self.offset = Offset { locked_at: Some(cursor.checksum()), snapshot: Some(cursor), ..view.offset.clone() };
        self.complete_history().await?;
        // After a crash, the stream must start before every row in Kafka. Otherwise it could miss that row's delete.
        self.store().await?;
        schema_changes::announce(self, &view.tables).await?;
        let is_resumed = false;
        snapshot::run(self, view, is_resumed).await
    }

    /// Adds the captured tables that the schema history lacks, as they are at the offset's position.
    async fn complete_history(&mut self) -> Result<()> {
        let start = self.offset.position.clone();
        Box::pin(history::complete(self, &start)).await
    }

    /// Continues at a stored offset. An unfinished snapshot continues in a new view, after the changes up to that view.
    async fn resume(&mut self, mut offset: Offset) -> Result<()> {
        let is_resumed = offset.snapshot.is_some();
        // The snapshot starts again if other lists have chosen its tables, or if Debezium began it. That repeats rows,
        // unless it had not reached its first table.
        if let Some(cursor) =
            offset.snapshot.as_mut().filter(|cursor| cursor.selection != snapshot::selection(&self.settings.config))
        {
            // Debezium's offsets lack the identity of the binlog file.
            let is_inherited = offset.position.file_id.is_none() && self.settings.streams();
            if self.settings.takes_snapshot() && (is_inherited || !cursor.table.is_empty()) {
                self.report_restart("snapshot", "Debezium began it, or an include or exclude list has changed")?;
            }
            *cursor = Cursor::default();
        }

        // With `always`, each start takes a snapshot. A mode without snapshots drops an unfinished one.
        let again = (self.settings.snapshot_mode() == "always").then(Cursor::default);
        offset.snapshot = offset.snapshot.or(again).filter(|_| self.settings.takes_snapshot());
        self.offset = offset;
        let Some(progress) = self.offset.snapshot.as_ref().map(Cursor::checksum) else { return Ok(()) };

        snapshot::check(self).await?;
        // If the snapshot has made no progress since its last lock, it avoids another one. Otherwise a persistent error
        // would block the server at each restart.
        let is_repeated = self.offset.locked_at.replace(progress) == Some(progress);
        // While Kafka takes no offsets, the view would block commits for nothing. So an offset is stored first.
        self.store().await?;
        let view = self.open_view(if is_repeated { Locking::IfUnavoidable } else { Locking::AsConfigured }).await?;
        if self.settings.streams() {
            self.stream(Some(&view.offset)).await?;
        }
        // A snapshot that starts from the beginning first emits a schema change record for each table.
        if self.offset.snapshot == Some(Cursor::default()) {
            schema_changes::announce(self, &view.tables).await?;
        }
        snapshot::run(self, view, is_resumed).await
    }

    /// Streams the binlog for ever, or only the transactions that are visible at `until`.
    async fn stream(&mut self, until: Option<&Offset>) -> Result<()> {
        let stream = Box::pin(Stream::open(self)).await?;
        Box::pin(stream.run(until)).await
    }

    /// Reads a captured table's current definition, and remembers its columns.
    /// `None` if the table does not exist, or if the user may not read it.
    pub(super) async fn describe(&mut self, name: &Name) -> Result<Option<Definition>> {
        let Some(definition) = self.catalog.describe(name).await? else { return Ok(None) };
        // The binlog can lack the changes that a foreign key cascades. That fails the task or warns, as configured.
        self.server.check_cascades(name, &definition.ddl)?;
        if self.known.len() >= MAX_CACHED {
            self.known.clear();
        }
        let known = self.known.entry(name.clone()).or_default();
        // The current columns go first. Older ones stay behind them, unless a current one has the same name and type.
        known.retain(|old| !definition.columns.iter().any(|new| new.name == old.name && new.sql == old.sql));
        known.splice(..0, definition.columns.iter().cloned());
        known.truncate(MAX_CACHED);
        Ok(Some(definition))
    }

    /// Reports that the rows of a table may have changed without events. The binlog can spell its name in another case.
    pub(super) async fn report(&mut self, name: &Name, cause: Cause) -> Result<()> {
        // A name without a table stands for a whole database.
        if !name.table.is_empty() {
            self.catalog.wait_for_ddl(name).await?;
        }
        let tables = self.catalog.tables().await?;
        match tables
            .iter()
            .find(|table| self.server.stored_name((*table).clone()) == self.server.stored_name(name.clone()))
        {
            Some(table) => self.repairs.report(&mut self.queue, &table.to_string(), cause),
            None => self.repairs.report_gone(&mut self.queue, &name.to_string(), &cause),
        }
        Ok(())
    }

    /// Starts the reads that `auto.repair` has found to be due, if it is time for them.
    pub(super) async fn schedule_repairs(&mut self) -> Result<()> {
        // A topic that was deleted and created again lacks its table's earlier rows.
        let recreated = self.host.take_recreated_topics();
        if !recreated.is_empty() {
            let captured = Vec::from_iter(self.catalog.tables().await?.iter().map(Name::to_string));
            self.repairs.report_recreated(&mut self.queue, &recreated, &captured);
        }

        self.repairs.release(&mut self.queue, now_us() / 1000);
        if !self.repairs.is_ready(&self.queue) {
            return Ok(());
        }
        let captured = Vec::from_iter(self.catalog.tables().await?.iter().map(Name::to_string));
        self.repairs.schedule(&mut self.queue, &self.settings.selection, &captured)
    }

    /// Reports that records may be repeated, which only exactly-once delivery rules out.
    pub(super) fn report_repeats(&self, subject: &str, kind: &str, message: &str) -> Result<()> {
        if self.is_exactly_once {
            return self.report_duplicates(subject, kind, message);
        }
        // The difference names no table, because a snapshot would not remove the repeated records.
        self.settings.copy_differs(subject, kind, None, message);
        Ok(())
    }

    /// Stops the task or stores a difference, as `inexact.copy.handling.mode` says.
    fn report_duplicates(&self, subject: &str, kind: &str, message: &str) -> Result<()> {
        connector_support::inexact::report_event(&self.settings.config, &format!("{subject} ({kind})"), message)
    }

    /// Reports that a snapshot reads rows again. That is normal without exactly-once delivery.
    pub(super) fn report_restart(&self, subject: &str, reason: &str) -> Result<()> {
        let message = format!(
            "the interrupted snapshot must start again and write rows twice, because {reason}; \
            delete the topics and reset the offsets"
        );
        if self.is_exactly_once { self.report_duplicates(subject, "repeated", &message) } else { Ok(()) }
    }

    pub(super) fn warn_of_booleans(&self, name: &Name) {
        if self.settings.config.get("converters").is_none() {
            let message = "BOOLEAN columns are integers. Debezium makes them boolean if it has streamed their DDL; for that \
                type, set `converters=b` and `b.type=io.debezium.connector.binlog.converters.TinyIntOneToBooleanConverter`";
            self.settings.warn(name, "boolean", message);
        }
    }

    /// Builds the schemas and conversions for a table's events. It fails if another table has the same topic, and
    /// withdraws the warnings of the patterns that select this table.
    pub(super) fn table(&mut self, definition: Definition) -> Result<Table> {
        self.topics.add(None, &definition.name.database, &definition.name.table, &self.settings.config)?;
        let Definition { name, columns, .. } = &definition;
        self.unmatched.note(
            &Names::new(&name.database, &name.table, columns.iter().map(|column| &column.name)),
            &self.settings.config,
        );
        let ids = self.columns.get(&self.server.stored_name(name.clone()));
        let table = Table::new(definition, ids, &self.settings, &self.events.envelopes)?;
        let columns = table.definition.columns.iter().map(|column| &*column.name).collect();
        let keyed_by = KeyedBy { table: &table.id, columns, key: table.definition.key.clone() };
        self.declarations.add(&*self.host, &self.settings.config, &self.settings.selection, &[keyed_by])?;
        Ok(table)
    }

    /// The `source` of rows that a query has read.
    pub(super) fn snapshot_source(&self, marker: &'static str) -> Source {
        let Position { file, pos, .. } = self.offset.position.clone();
        Source { marker, time_us: now_us(), file, pos, ..Source::default() }
    }

    pub(super) fn record_count(&self) -> usize {
        self.events.envelopes.records.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.record_count() >= self.max_records || (self.record_count() > 0 && self.batch_bytes >= MAX_BATCH_BYTES)
    }

    /// Sends the records so far with the offset, unless there is nothing new. It waits for the worker.
    pub(super) async fn flush(&mut self) -> Result<()> {
        let count = self.record_count();
        self.batch_bytes = 0;
        self.last_flush = Instant::now();
        // A change of the queue alone is worth a batch, because the offset stores the queue.
        if self.queue != self.flushed.1 {
            self.flushed.1 = self.queue.clone();
            self.host.set_detail("incremental_snapshot", self.queue.detail());
        } else if count == 0 && self.offset == self.flushed.0 && !self.history.has_changes() {
            return Ok(());
        }

        self.flushed.0 = self.offset.clone();
        self.ticket += 1;
        let mut written = self.offset.write();
        written.extend(self.queue.write().map(|text| (incremental::OFFSET_KEY.to_owned(), text.into())));
        written.insert(LISTS_KEY.to_owned(), self.lists.as_str().into());
        written.extend(self.formats.as_deref().map(|text| (formats::OFFSET_KEY.to_owned(), text.into())));
        self.columns.write(&mut written, &self.settings.config);
        if let Some(unlogged) = &self.unlogged {
            unlogged.write(&mut written);
        }

        // The schema history has a source offset for each changed table, and a checksum in the connector's own.
        let mut offsets = self.history.take_changes(&mut written, &self.settings.config);
        offsets.push((self.partition.clone(), Some(written)));
        // A lock must not block the server's writers while the worker takes no batch.
        if self.lock.is_some() && is_blocked(&self.batches).await {
            self.lock = None;
        }

        let batch = SourceBatch {
            records: std::mem::replace(&mut self.events.envelopes.records, Vec::with_capacity(count)),
            offsets,
            ticket: Some(self.ticket),
            ends_transaction: false,
        };
        self.batches.send(Ok(batch)).await.map_err(|_| Error::failed("the task has stopped"))
    }

    /// Waits until the worker has stored the offset.
    async fn store(&mut self) -> Result<()> {
        self.host.set_detail("phase", "storing the first offset".into());
        self.flush().await?;
        let ticket = self.ticket;
        // If that takes long, release the lock, so that it does not block the server's writers.
        if tokio::time::timeout(LOCK_TIMEOUT, self.stored.wait_for(|stored| *stored >= ticket)).await.is_err() {
            self.lock = None;
        }
        self.stored
            .wait_for(|stored| *stored >= ticket)
            .await
            .map(drop)
            .map_err(|_| Error::failed("the task has stopped"))
    }
}
