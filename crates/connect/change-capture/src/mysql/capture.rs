//! The work of a task, in order: checks, backlog, snapshot, stream. It sends batches to `poll`.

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
use crate::incremental::{self, Cause, Gap, Queue, Repairs};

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
    pub queue: Queue,
    pub repairs: Repairs,
    /// With `auto.repair`, the end of the binlog when the task resumed. An earlier run may have written the changes before it.
    pub repeats_until: Position,
    /// The signals from Kafka.
    pub signals: Option<mpsc::Receiver<Received>>,
    /// The columns that the catalog has shown, newest first. The binlog can still have those that are gone.
    pub known: HashMap<Name, Vec<Column>>,
    pub history: History,
    pub columns: AlteredColumns,
    pub unlogged: Option<Unlogged>,
    /// The connection that holds the lock of `snapshot.locking.mode=extended`, until the task has to wait.
    pub lock: Option<Wire>,
    unmatched: Unmatched,
    lists: String,
    formats: Option<String>,
    topics: Topics,
    max_records: usize,
    is_exactly_once: bool,
    partition: SourcePartition,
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
            flushed: Default::default(),
            server,
            settings,
            host,
            stored,
            batches,
        })
    }

    pub(super) async fn run(mut self, stored: Option<SourceOffset>, is_trial: bool) {
        let outcome = if is_trial { Box::pin(self.sample()).await } else { Box::pin(self.capture(stored)).await };
        let batches = self.batches.clone();
        drop(self);
        match outcome {
            // The task may be gone.
            Err(error) => drop(batches.send(Err(error)).await),
            Ok(()) => batches.closed().await,
        }
    }

    async fn sample(&mut self) -> Result<()> {
        let view = View::open(&self.server, &mut self.catalog, Locking::Never).await?;
        self.offset = view.offset.clone();
        snapshot::run(self, view, false).await
    }

    async fn capture(&mut self, previous: Option<SourceOffset>) -> Result<()> {
        let mut stored = previous.as_ref().map(Offset::read).transpose()?;
        let server = self.server.clone();
        let settings = self.settings.clone();
        let mode = settings.snapshot_mode();
        let is_takeover = stored.as_ref().is_some_and(|stored| stored.position.file_id.is_none());
        let tables = Box::pin(self.check(is_takeover)).await?;

        if let Some(loss_id) = self.host.loss_id().filter(|_| settings.streams()) {
            let mut written = Vec::from_iter(tables.iter().map(|(name, _)| name.to_string()));
            // Without a client, no table is known to be new.
            if previous.is_none()
                && let Ok(admin) = self.host.reader()
            {
                written = Box::pin(incremental::written_tables(&admin, &settings.config, written)).await;
            }
            self.repairs.report_loss(&mut self.queue, loss_id, &written);
        }

        let mut reads_again = false;
        if let Some(offset) = stored.as_mut().filter(|_| settings.streams())
            && let Some(gap) = server.gap(&mut self.catalog.wire, offset).await?
        {
            if gap.kind != ErrorKind::Fatal {
                return Err(gap);
            }
            let lost = Gap { subject: "binlog", message: gap.message.clone(), starts_again: true };
            if !settings.starts_again_after_gap() {
                // A reset of the offsets removes all other evidence of the gap.
                lost.raise(&settings.config, None);
                return Err(Error { message: format!("{gap}. {NEW_SNAPSHOT}"), ..gap });
            }
            let captured = Vec::from_iter(tables.iter().map(|(name, _)| name.to_string()));
            reads_again = self.repairs.report_gap(&mut self.queue, &settings.selection, &captured, &lost)?;
            stored = None;
        }

        if stored.is_some() && self.repairs.is_automatic() && !self.is_exactly_once {
            self.repeats_until = server.end(&mut self.catalog.wire).await?;
        }

        let previous = previous.filter(|_| stored.is_some());
        if let Some(previous) =
            previous.as_ref().filter(|_| stored.as_ref().is_some_and(|stored| stored.snapshot.is_none()))
        {
            coverage::report_added(self, previous, &tables).await?;
        }
        if let Some(previous) = &previous {
            let names = tables.iter().map(|(_, names)| names);
            formats::report_changed(previous, &settings.config, names, &mut self.repairs, &mut self.queue)?;
        }

        self.history = History::load(&server, &*self.host, previous.as_ref()).await?;
        self.columns = AlteredColumns::load(previous.as_ref());
        self.unlogged = Unlogged::load(self, previous.as_ref()).await?;

        match stored {
            Some(offset) => Box::pin(self.resume(offset)).await?,
            None if mode.ends_with("recovery") => {
                return Err(Error::fatal("there is no offset to recover; change `snapshot.mode`"));
            }
            None if mode == "never" => {
                let oldest = server.files().await?.into_iter().next().unwrap_or_default();
                self.offset.position = Position { pos: FIRST_POSITION, ..oldest };
            }
            None => Box::pin(self.start(settings.takes_snapshot() && !reads_again)).await?,
        }

        while self.offset.snapshot.is_some() {
            let offset = self.offset.clone();
            Box::pin(self.resume(offset)).await?;
        }
        if settings.streams() { self.stream(None).await } else { Ok(()) }
    }

    /// Returns the names of the captured tables.
    async fn check(&mut self, is_takeover: bool) -> Result<Vec<(Name, Names)>> {
        let settings = self.settings.clone();
        let tables = self.catalog.tables().await?;
        self.server.check(&mut self.catalog, &tables).await?;
        if tables.is_empty() {
            let message = "no table matches; the list needs the database, as in shop.orders, and the user needs SELECT";
            settings.config.warnings().warn("table.include.list", message);
        }

        let mut names = Vec::new();
        for name in &tables {
            self.topics.add(None, &name.database, &name.table, &settings.config)?;
            let columns = self.describe(name).await?.unwrap_or_default().columns;
            names.push(Names::new(&name.database, &name.table, columns.iter().map(|column| &column.name)));
            let is_tiny = |column: &Column| column.sql == SqlType::Integer { width: 1, is_unsigned: false };
            if is_takeover && settings.config.text("tinyint.handling.mode") == "int8" && columns.iter().any(is_tiny) {
                let message =
                    "TINYINT is int8, as in Debezium 3.7.1; if the topics have int16, set this key to `int16`";
                settings.config.warnings().warn("tinyint.handling.mode", message);
            }
            if is_takeover && columns.iter().any(|column| column.declared == "tinyint(1)") {
                self.warn_of_booleans(name);
            }
        }

        if let Some(name) = &settings.signal_table
            && self.catalog.describe(name).await?.is_none()
        {
            settings.config.warnings().warn(incremental::SIGNAL_TABLE, super::signals::missing_table(name));
        }

        self.unmatched = Unmatched::find(&settings.config, "database", &names)?;
        note_hidden(&settings.selection, &names)?;
        coverage::report_hidden(&mut self.catalog, &settings, &self.unmatched).await?;
        Ok(tables.into_iter().zip(names).collect())
    }

    async fn open_view(&mut self, locking: Locking) -> Result<View> {
        let mut view = View::open(&self.server, &mut self.catalog, locking).await?;
        self.lock = view.lock.take();
        Ok(view)
    }

    async fn start(&mut self, reads_rows: bool) -> Result<()> {
        let server = self.server.clone();
        if !reads_rows {
            let end = server.end(&mut self.catalog.wire).await?;
            self.offset = server.offset_at(&mut self.catalog.wire, end).await?;
            self.offset.position.file_id = server.identify(&self.offset.position.file).await?;
            let tables = self.catalog.tables().await?;
            self.complete_history().await?;
            self.store().await?;
            return schema_changes::announce(self, &tables).await;
        }

        snapshot::check(self).await?;
        let view = self.open_view(Locking::AsConfigured).await?;
        let cursor = Cursor::default();
        self.offset = Offset { locked_at: Some(cursor.checksum()), snapshot: Some(cursor), ..view.offset.clone() };
        self.complete_history().await?;
        // After a crash, the stream must start before every row in Kafka. Otherwise it could miss that row's delete.
        self.store().await?;
        schema_changes::announce(self, &view.tables).await?;
        snapshot::run(self, view, false).await
    }

    async fn complete_history(&mut self) -> Result<()> {
        let start = self.offset.position.clone();
        Box::pin(history::complete(self, &start)).await
    }

    /// An unfinished snapshot continues in a new view, after the changes up to that view.
    async fn resume(&mut self, mut offset: Offset) -> Result<()> {
        let is_resumed = offset.snapshot.is_some();
        if let Some(cursor) =
            offset.snapshot.as_mut().filter(|cursor| cursor.selection != snapshot::selection(&self.settings.config))
        {
            let is_inherited = offset.position.file_id.is_none() && self.settings.streams();
            if self.settings.takes_snapshot() && (is_inherited || !cursor.table.is_empty()) {
                self.report_restart("snapshot", "Debezium began it, or an include or exclude list has changed")?;
            }
            *cursor = Cursor::default();
        }

        let again = (self.settings.snapshot_mode() == "always").then(Cursor::default);
        offset.snapshot = offset.snapshot.or(again).filter(|_| self.settings.takes_snapshot());
        self.offset = offset;
        let Some(progress) = self.offset.snapshot.as_ref().map(Cursor::checksum) else { return Ok(()) };

        snapshot::check(self).await?;
        let is_repeated = self.offset.locked_at.replace(progress) == Some(progress);
        // While Kafka takes no offsets, the view would block commits for nothing.
        self.store().await?;
        let view = self.open_view(if is_repeated { Locking::IfUnavoidable } else { Locking::AsConfigured }).await?;
        if self.settings.streams() {
            self.stream(Some(&view.offset)).await?;
        }
        if self.offset.snapshot == Some(Cursor::default()) {
            schema_changes::announce(self, &view.tables).await?;
        }
        snapshot::run(self, view, is_resumed).await
    }

    async fn stream(&mut self, until: Option<&Offset>) -> Result<()> {
        let stream = Box::pin(Stream::open(self)).await?;
        Box::pin(stream.run(until)).await
    }

    /// Reads a captured table's current definition, and remembers its columns.
    pub(super) async fn describe(&mut self, name: &Name) -> Result<Option<Definition>> {
        let Some(definition) = self.catalog.describe(name).await? else { return Ok(None) };
        self.server.check_cascades(name, &definition.ddl)?;
        if self.known.len() >= MAX_CACHED {
            self.known.clear();
        }
        let known = self.known.entry(name.clone()).or_default();
        known.retain(|old| !definition.columns.iter().any(|new| new.name == old.name && new.sql == old.sql));
        known.splice(..0, definition.columns.iter().cloned());
        known.truncate(MAX_CACHED);
        Ok(Some(definition))
    }

    /// Reports that the rows of a table may have changed without events. The binlog can spell its name in another case.
    pub(super) async fn report(&mut self, name: &Name, cause: Cause) -> Result<()> {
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
        let recreated = self.host.take_recreated_topics();
        if !recreated.is_empty() {
            let captured = Vec::from_iter(self.catalog.tables().await?.iter().map(Name::to_string));
            self.repairs.report_recreated(&mut self.queue, &recreated, &captured);
        }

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
        self.settings.copy_differs(subject, kind, None, message);
        Ok(())
    }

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

    pub(super) fn table(&mut self, definition: Definition) -> Result<Table> {
        self.topics.add(None, &definition.name.database, &definition.name.table, &self.settings.config)?;
        let Definition { name, columns, .. } = &definition;
        self.unmatched.note(
            &Names::new(&name.database, &name.table, columns.iter().map(|column| &column.name)),
            &self.settings.config,
        );
        let ids = self.columns.get(&self.server.stored_name(name.clone()));
        Table::new(definition, ids, &self.settings, &self.events.envelopes)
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

        let mut offsets = self.history.take_changes(&mut written, &self.settings.config);
        offsets.push((self.partition.clone(), Some(written)));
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
