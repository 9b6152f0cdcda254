//! The work of a task, in order: publication, slot, backlog, snapshot, stream. It sends batches to `poll`.
//!
//! The backlog is the part of the stream before a resumed snapshot. The queue has the tables that wait for an
//! incremental snapshot. The `report` functions record that copies of a table may differ from it: with `auto.repair`
//! the table is then read again, and otherwise the user is alerted.

use std::sync::Arc;

use connect_api::{ConfigError, Error, Result, SourceBatch, SourceOffset, TaskHost};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_postgres::error::SqlState;

use super::backlog::Unread;
use super::catalog::{Catalog, Definition, Listed, get};
use super::column_ids::KnownColumns;
use super::config::Settings;
use super::drift::Drift;
use super::events::{Events, now_us};
use super::offset::{self, Lsn, Offset, Progress};
use super::snapshot::Snapshot;
use super::stream::{Backlog, Stream};
use super::table::Table;
use super::{guard, incarnation, publication, signals, slot, sql_state};
use crate::debezium::coverage::{self, Names, Unmatched};
use crate::debezium::envelopes::{MAX_BATCH_BYTES, max_batch_records};
use crate::debezium::formats;
use crate::debezium::topics::Topics;
use crate::incremental::topic::Received;
use crate::incremental::{self, Cause, Declarations, Gap, KeyedBy, Queue, Repairs};

const NO_TABLES: &str =
    "no table matched the lists when the task started; `table.include.list` needs the schema, as in public.orders";
/// The key of the source offset for the OID of the publication.
pub(super) const PUBLICATION_KEY: &str = "vltava_publication";
/// From this version on, the stream continues without an error while the publication does not exist.
const SILENT_PUBLICATION_VERSION: i32 = 180_000;

/// How a task starts.
pub(super) enum Start {
    /// A snapshot without a slot.
    SnapshotOnly(Progress),
    /// Nothing is left to do.
    Finished,
    /// A new slot is created. The gap, if any, describes the changes that this start skips.
    NewSlot(Option<Gap>),
    /// The existing slot continues at this offset. The gap is as in `NewSlot`.
    Continue(Offset, Option<Gap>),
}

pub(super) struct Capture {
    pub settings: Arc<Settings>,
    pub catalog: Catalog,
    pub host: Arc<dyn TaskHost>,
    pub events: Events,
    /// The position of the stored offset.
    pub stored: watch::Receiver<Lsn>,
    /// The input since the last batch. The batch's records may keep all of it in memory.
    pub batch_bytes: usize,
    pub last_flush: Instant,
    /// Finds DDL that changes rows without events, by comparing fingerprints of the tables.
    pub drift: Drift,
    pub repairs: Repairs,
    /// The signals from Kafka.
    pub signals: Option<mpsc::Receiver<Received>>,
    /// The offset that an earlier run has stored.
    pub previous: Option<SourceOffset>,
    /// The keys of each offset that rarely change.
    pub details: SourceOffset,
    /// Where the commit record of the last streamed transaction starts. It serves to detect a restore of the database.
    pub last_commit: Option<Lsn>,
    pub columns: KnownColumns,
    /// With `auto.repair`, the end of the WAL when the task resumed. An earlier run may have written the changes before it.
    pub repeats_until: Option<Lsn>,
    /// The patterns of the include and exclude lists that select nothing so far.
    unmatched: Unmatched,
    queue: Queue,
    /// The queue as the offset stores it.
    queue_text: Option<String>,
    has_queue_changed: bool,
    topics: Topics,
    pub declarations: Declarations,
    max_records: usize,
    last_offset: Option<Offset>,
    pub batches: mpsc::Sender<Result<SourceBatch>>,
}

impl Capture {
    pub(super) fn new(
        settings: Arc<Settings>,
        catalog: Catalog,
        host: Arc<dyn TaskHost>,
        stored: watch::Receiver<Lsn>,
        batches: mpsc::Sender<Result<SourceBatch>>,
        is_transactional: bool,
    ) -> Result<Capture> {
        Ok(Capture {
            events: Events::new(&settings, host.clone(), is_transactional)?,
            max_records: max_batch_records(&settings.config, is_transactional),
            batch_bytes: 0,
            last_flush: Instant::now(),
            drift: Drift::new(),
            repairs: Repairs::new(&settings.config),
            signals: None,
            previous: None,
            details: SourceOffset::new(),
            last_commit: None,
            repeats_until: None,
            unmatched: Unmatched::default(),
            columns: KnownColumns::default(),
            queue: Queue::default(),
            queue_text: None,
            has_queue_changed: false,
            last_offset: None,
            topics: Topics::default(),
            declarations: Declarations::default(),
            settings,
            catalog,
            host,
            stored,
            batches,
        })
    }

    /// Runs until an error, which it sends to the task. After a snapshot without a stream, it keeps the channel open,
    /// because the task takes a closed channel for a failure.
    pub(super) async fn run(mut self, start: Start) {
        let checked = self.check_lists(&start).await;
        let outcome = match start {
            _ if checked.is_err() => checked,
            Start::SnapshotOnly(progress) => self.snapshot_only(progress).await,
            Start::Finished => Ok(()),
            Start::NewSlot(gap) => self.start_new(gap).await,
            Start::Continue(offset, gap) => self.resume(offset, gap).await,
        };
        match outcome {
            // The task may be gone.
            Err(error) => drop(self.batches.send(Err(self.explain_missing_publication(error))).await),
            Ok(()) => self.batches.closed().await,
        }
    }

    /// Adds the cause and the remedy to the server's error about a missing publication. A slot decodes each change with
    /// the catalog from the time of that change. So it cannot pass a change that was made while the publication was
    /// missing, even after a restart has created the publication again.
    fn explain_missing_publication(&self, mut error: Error) -> Error {
        if error.message.contains("publication \"") && sql_state::has(&error, &SqlState::UNDEFINED_OBJECT) {
            error.message += &format!(
                "; rows have changed while it was dropped, and the slot cannot pass them even if it exists again; run \
                 SELECT pg_drop_replication_slot('{}'), and the next start says how to read the tables again",
                self.settings.slot()
            );
        }
        error
    }

    /// Reports the patterns of the include and exclude lists that select nothing, and the tables that the lists have
    /// gained since their snapshot. The copies of such a table, which sinks build from the events, lack its old rows.
    async fn check_lists(&mut self, start: &Start) -> Result<()> {
        let settings = &self.settings;
        let config = &self.settings.config;
        // These are all tables that the lists select. `self.tables()` has fewer: of a partitioned table and its
        // partitions, it has only the side that the stream reports.
        let captured = publication::captured(&self.catalog.tables().await?, settings)?;
        let columns = self.catalog.column_names(&captured).await?;
        // `Names` has the texts that the patterns are matched against: those of the schema, the table and its columns.
        let names =
            |table: &Listed| Names::new(&table.schema, &table.name, columns.get(&table.oid).into_iter().flatten());
        let all = Vec::from_iter(captured.iter().map(names));
        // `"schema"` selects the keys `schema.include.list` and `schema.exclude.list` for the level above the tables.
        self.unmatched = Unmatched::find(config, "schema", &all)?;
        if self.previous.is_none() {
            self.unmatched.reject_misspelt_columns(config)?;
        }
        // This remembers the excluded and masked columns. A column with the same name that is not hidden then gets a
        // warning.
        coverage::note_hidden(&settings.selection, &all)?;

        // Each offset stores the lists and the settings that format values, so that the next start can compare them.
        self.details.insert(coverage::OFFSET_KEY.to_owned(), coverage::lists(config, "schema").into());
        self.details.extend(formats::encode(config)?.map(|text| (formats::OFFSET_KEY.to_owned(), text.into())));
        // With `auto.repair`, the tables whose values the new settings format differently are reported.
        if let Some(previous) = self.previous.as_ref().filter(|_| self.repairs.is_automatic()) {
            let streamed = Vec::from_iter(self.tables().await?.iter().map(names));
            formats::report_changed(previous, config, streamed.iter(), &mut self.repairs, &mut self.queue)?;
            self.has_queue_changed = true;
        }

        // `progress` is that of an unfinished snapshot, if there is one. A start with a new slot has no earlier
        // snapshot that could lack a table.
        let progress = match start {
            Start::Continue(offset, _) => offset.snapshot.as_ref(),
            Start::SnapshotOnly(progress) => Some(progress),
            Start::Finished => None,
            Start::NewSlot(_) => return Ok(()),
        };
        // The check applies only if the connector takes a snapshot, and does not repeat it at each start.
        let keeps_snapshot = settings.takes_snapshot() && settings.snapshot_mode() != "always";
        let Some(previous) = self.previous.as_ref().filter(|_| keeps_snapshot) else { return Ok(()) };

        let mut tables = self.tables().await?;
        // An unfinished snapshot will still read the tables that it has not completed, so they lack nothing.
        tables.retain(|table| progress.is_none_or(|progress| progress.done.contains(&table.oid)));
        let all = Vec::from_iter(tables.iter().map(names));
        // `added` compares the lists with those in the previous offset. It returns the positions of the tables that
        // they have gained, wholly or in a column.
        for index in coverage::added(previous, config, "schema", all.iter())? {
            let table = &tables[index];
            // `snapshots` applies `snapshot.include.collection.list`. An empty table has no rows that its copies could
            // lack.
            if settings.selection.snapshots(&table.id())? && self.catalog.may_have_rows(table).await {
                coverage::report_added(config, &mut self.repairs, &mut self.queue, &table.id());
                self.has_queue_changed = true;
            }
        }
        Ok(())
    }

    /// Stores the publication's OID in the offset, and reports a gap if the publication was dropped and created again.
    async fn check_publication(&mut self) -> Result<()> {
        let rows = self
            .catalog
            .query("SELECT oid FROM pg_publication WHERE pubname = $1", &[&self.settings.publication()])
            .await?;
        let Some(oid) = rows.first().map(|row| get::<u32>(row, 0)).transpose()? else { return Ok(()) };
        let stored = self.previous.as_ref().and_then(|offset| offset.get(PUBLICATION_KEY)?.as_u64());
        // An older server fails the stream in that case, so it needs no report.
        if self.catalog.version >= SILENT_PUBLICATION_VERSION && stored.is_some_and(|stored| stored != u64::from(oid)) {
            let message = "the publication was replaced, and the stream lacks any changes from before it existed; take a snapshot";
            self.report_gap(Some(Gap { subject: "publication", message: message.to_owned(), starts_again: false }))
                .await?;
        }
        // Another publication selects other transactions, so the stored commit cannot serve to detect a restore.
        self.last_commit.take_if(|_| stored != Some(oid.into()));
        self.details.insert(PUBLICATION_KEY.to_owned(), oid.into());
        Ok(())
    }

    /// Takes a snapshot without a slot, so there is no exported snapshot to use. No stream follows, so the offset after
    /// it is not needed.
    async fn snapshot_only(&mut self, progress: Progress) -> Result<()> {
        Snapshot::open(self, None, progress).await?.run(self).await.map(drop)
    }

    /// Replaces any slot by a new one, takes the snapshot that it exports, and then streams.
    async fn start_new(&mut self, gap: Option<Gap>) -> Result<()> {
        // The slot decodes with the catalog of its time, so the publication must be older than the slot.
        self.publish().await?;
        if self.previous.is_none() {
            publication::require_published(&self.catalog, &self.settings).await?;
        }
        // Both `None`s mean that there is no earlier offset whose fingerprints or column ids still apply.
        self.start_watching(None).await?;
        self.report_loss().await?;
        let reads_again = self.report_gap(gap).await?;
        self.columns = KnownColumns::load(&self.catalog, &self.tables().await?, None).await?;

        slot::remove(&self.catalog, self.settings.slot()).await?;
        self.set_phase("creating the slot");
        let exported = slot::create(&self.settings).await?;
        let mut offset = Offset { resume: exported.lsn, time_us: now_us(), ..Offset::default() };
        if self.settings.takes_snapshot() && !reads_again {
            let snapshot = Snapshot::open(self, Some(exported), Progress::default()).await?;
            self.set_phase("snapshot");
            offset = snapshot.run(self).await?;
        } else {
            // This closes the connection that keeps the exported snapshot.
            drop(exported);
        }
        let last_commit = None;
        self.stream(offset, last_commit).await
    }

    /// Continues in the existing slot. If a snapshot is unfinished or always wanted, the backlog and that snapshot come
    /// first.
    async fn resume(&mut self, mut offset: Offset, gap: Option<Gap>) -> Result<()> {
        self.publish().await?;
        self.start_watching(self.previous.clone()).await?;
        self.report_loss().await?;
        self.report_gap(gap).await?;
        if self.repairs.is_automatic() {
            self.repeats_until = Some(slot::wal_end(&self.catalog).await?);
        }

        self.columns = KnownColumns::load(&self.catalog, &self.tables().await?, self.previous.as_ref()).await?;
        offset.snapshot = offset.snapshot.filter(|_| self.settings.takes_snapshot());
        let last_commit = Some(offset.resume);
        if offset.snapshot.is_none() && self.settings.snapshot_mode() != "always" {
            return self.stream(offset, last_commit).await;
        }

        // The first snapshot has ended with its connection. A temporary slot exports a new one at a known position.
        self.set_phase("creating a temporary slot");
        let exported = slot::export_now(&self.settings, &self.events.run_id).await?;
        let snapshot = Snapshot::open(self, Some(exported), offset.snapshot.clone().unwrap_or_default()).await?;
        let mut backlog = Backlog { end: snapshot.lsn, unread: Unread::default() };
        // The backlog can drop the inserts and updates of the rows that the resumed snapshot has yet to read.
        if let Some(progress) = &mut offset.snapshot {
            progress.clone_from(&snapshot.progress);
            backlog.unread = snapshot.unread(self).await?;
        }

        if offset.resume < backlog.end {
            self.set_phase("streaming the changes before the snapshot");
            Stream::new(self, offset, last_commit, Some(backlog)).await?.run().await?;
        }

        self.set_phase("snapshot");
        let offset = snapshot.run(self).await?;
        let last_commit = None;
        self.stream(offset, last_commit).await
    }

    /// Streams until an error. `last_commit` is the end of the previous transaction, for `source.sequence`.
    async fn stream(&mut self, offset: Offset, last_commit: Option<Lsn>) -> Result<()> {
        self.set_phase("streaming");
        self.flush(&offset).await?;
        let backlog = None;
        Stream::new(self, offset, last_commit, backlog).await?.run().await
    }

    fn set_phase(&self, phase: &str) {
        self.host.set_detail("phase", phase.into());
    }

    /// Creates or extends the publication, and warns of what the stream will lack.
    async fn publish(&mut self) -> Result<()> {
        // The inner error says that the statements would make PostgreSQL reject the application's updates.
        let statements = publication::plan(&self.catalog, &self.settings).await??;
        let is_new = publication::find(&self.catalog, self.settings.publication()).await?.is_none();
        // The guard is an event trigger that keeps a replica identity on published tables. It must precede the
        // publication.
        let trigger = guard::apply(&self.catalog, &self.settings, is_new).await?;
        self.host.set_detail("event_trigger", trigger.into());

        for statement in statements {
            let context = format!("cannot set up the publication {}", self.settings.publication());
            self.catalog.execute(&statement).await.map_err(|error| error.context(context))?;
        }

        self.check_publication().await?;
        let tables = self.tables().await?;
        add_topics(&mut self.topics, &tables, &self.settings)?;
        if self.catalog.value("SELECT current_setting('synchronous_standby_names') LIKE '%*%'").await? {
            let message = "`*` in synchronous_standby_names matches this connector, so commits may wait for it; list \
                the standbys by name";
            self.settings.warn("database", "synchronous standby", message);
        }
        if tables.is_empty() {
            tracing::warn!("{NO_TABLES}");
            self.host.set_detail("warning", NO_TABLES.into());
        }

        let unpublished = publication::unpublished(&self.catalog, &self.settings, &tables).await?;
        if let Some(tables) = &unpublished {
            tracing::warn!(tables, "the publication does not report changes of these captured tables");
        }
        self.host.set_detail("unpublished_tables", unpublished.into());
        // Only the error matters. A missing or unpublished signal table does not stop the capture.
        if let Err(error) = signals::table(&self.catalog, &self.settings).await {
            self.settings.config.warnings().warn(incremental::SIGNAL_TABLE, error);
        }
        Ok(())
    }

    /// The captured tables, under the names that their events have.
    pub(super) async fn tables(&self) -> Result<Vec<Listed>> {
        publication::streamed(&self.catalog, &self.settings).await
    }

    pub(super) fn queue(&self) -> &Queue {
        &self.queue
    }

    /// The next batch stores the change with its offset.
    pub(super) fn queue_mut(&mut self) -> &mut Queue {
        self.has_queue_changed = true;
        &mut self.queue
    }

    /// Makes the next flush store an offset, even if the stream has not moved.
    pub(super) fn mark_changed(&mut self) {
        self.has_queue_changed = true;
    }

    /// Reports that the rows of a table may have changed without events.
    pub(super) fn report(&mut self, table: &str, cause: Cause) {
        self.mark_changed();
        self.repairs.report(&mut self.queue, table, cause);
    }

    /// Returns whether `auto.repair` reads all tables, which replaces a new snapshot.
    /// A gap is a range of changes that the slot no longer has.
    async fn report_gap(&mut self, gap: Option<Gap>) -> Result<bool> {
        let Some(gap) = gap else { return Ok(false) };
        let captured = Vec::from_iter(self.tables().await?.iter().map(Listed::id));
        self.mark_changed();
        self.repairs.report_gap(&mut self.queue, &self.settings.selection, &captured, &gap)
    }

    /// Reports all captured tables, once, after a restore or failover of the Kafka cluster, which may have lost their
    /// records.
    async fn report_loss(&mut self) -> Result<()> {
        let Some(loss_id) = self.host.loss_id() else { return Ok(()) };
        // The loss may have taken the offset too. The slot then shows that the connector is not new.
        let has_run = self.previous.is_some() || slot::find(&self.catalog, self.settings.slot()).await?.is_some();
        let tables = if has_run { self.tables().await? } else { Vec::new() };
        let written = Vec::from_iter(tables.iter().map(Listed::id));
        self.mark_changed();
        self.repairs.report_loss(&mut self.queue, loss_id, &written);
        Ok(())
    }

    /// Reports a table without a key whose records may be repeated, so that its copies have rows twice.
    pub(super) fn report_keyless_repeats(&mut self, table: &str) {
        self.mark_changed();
        self.repairs.report_repeats(&mut self.queue, table);
    }

    /// Reports an update or a delete without a key.
    pub(super) fn report_keyless_change(&mut self, table: &str) {
        self.has_queue_changed |= self.repairs.report_keyless_change(&mut self.queue, table, now_us() / 1000);
    }

    /// Reports an update that lacks an unchanged TOAST value.
    pub(super) fn report_omitted_value(&mut self, table: &str) {
        self.has_queue_changed |= self.repairs.report_omitted_value(&mut self.queue, table, now_us() / 1000);
    }

    /// Reports a table that was dropped or renamed.
    pub(super) fn report_gone(&mut self, table: &str, cause: &Cause) {
        self.mark_changed();
        self.repairs.report_gone(&mut self.queue, table, cause);
    }

    /// Reports a table that has appeared, if its copies may have the rows of an earlier table with that name.
    pub(super) fn report_new(&mut self, table: &str) {
        self.repairs.report_new(&mut self.queue, table);
    }

    /// Starts the reads that `auto.repair` has found to be due, if it is time for them.
    pub(super) async fn schedule_repairs(&mut self) -> Result<()> {
        // A topic that was deleted and created again lacks the earlier rows of its table.
        let recreated = self.host.take_recreated_topics();
        if !recreated.is_empty() {
            let captured = Vec::from_iter(self.tables().await?.iter().map(Listed::id));
            self.mark_changed();
            self.repairs.report_recreated(&mut self.queue, &recreated, &captured);
        }

        self.has_queue_changed |= self.repairs.release(&mut self.queue, now_us() / 1000);
        if !self.repairs.is_ready(&self.queue) {
            return Ok(());
        }
        // Otherwise a late fingerprint of a change that the stream has shown would cause a second read.
        Box::pin(self.observe_now()).await?;
        // The observation may have found new DDL, which delays the reads again.
        if !self.repairs.is_ready(&self.queue) {
            return Ok(());
        }
        let captured = Vec::from_iter(self.tables().await?.iter().map(Listed::id));
        self.mark_changed();
        self.repairs.schedule(&mut self.queue, &self.settings.selection, &captured)
    }

    /// Builds a table's schemas. It fails if another table has the same topic.
    pub(super) fn table(&mut self, definition: Definition) -> Result<Table> {
        self.topics.add(Some(definition.oid), &definition.schema, &definition.name, &self.settings.config)?;
        let names =
            Names::new(&definition.schema, &definition.name, definition.columns.iter().map(|column| &column.name));
        // This withdraws the warnings of the patterns that select this table.
        self.unmatched.note(&names, &self.settings.config);
        let ids = self.columns.ids(&definition);
        let table = Table::new(definition, ids, &self.settings, &self.events)?;
        let columns = table.definition.columns.iter().map(|column| &*column.name).collect();
        let keyed_by = KeyedBy { table: &table.id, columns, key: table.definition.key.clone() };
        self.declarations.add(&*self.host, &self.settings.config, &self.settings.selection, &[keyed_by])?;
        Ok(table)
    }

    pub(super) fn is_full(&self) -> bool {
        let records = self.events.records.len();
        records >= self.max_records || (records > 0 && self.batch_bytes >= MAX_BATCH_BYTES)
    }

    /// Sends the records so far with the offset after them, unless there is nothing new. It waits for the worker.
    pub(super) async fn flush(&mut self, offset: &Offset) -> Result<()> {
        self.batch_bytes = 0;
        let count = self.events.records.len();
        if count == 0 && !self.has_queue_changed && self.last_offset.as_ref() == Some(offset) {
            return Ok(());
        }

        if std::mem::take(&mut self.has_queue_changed) {
            self.queue_text = self.queue.write();
            self.host.set_detail("incremental_snapshot", self.queue.detail());
        }

        let mut written = offset.write();
        written.extend(self.details.clone());
        self.columns.write(&mut written, &self.settings.config);
        written.extend(self.last_commit.map(|commit| (incarnation::COMMIT_KEY.to_owned(), commit.0.into())));
        written.extend(self.queue_text.as_deref().map(|text| (incremental::OFFSET_KEY.to_owned(), text.into())));

        // The worker returns the ticket when it has stored the offset, and the slot may then advance to that position.
        let batch = SourceBatch {
            records: std::mem::replace(&mut self.events.records, Vec::with_capacity(count)),
            offsets: vec![(offset::partition(self.settings.prefix()), Some(written))],
            ticket: Some(offset.resume.0),
            ends_transaction: false,
        };
        self.batches.send(Ok(batch)).await.map_err(|_| Error::failed("the task has stopped"))?;
        self.last_offset = Some(offset.clone());
        self.last_flush = Instant::now();
        Ok(())
    }
}

/// Fails if two tables would share a topic.
pub(super) fn add_topics(topics: &mut Topics, tables: &[Listed], settings: &Settings) -> Result<(), ConfigError> {
    tables.iter().try_for_each(|table| topics.add(Some(table.oid), &table.schema, &table.name, &settings.config))
}
