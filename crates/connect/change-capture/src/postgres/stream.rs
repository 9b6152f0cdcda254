//! Turns the replication stream into batches, and tracks the position to resume from.
//!
//! The capture holds the batch that is being built, and the backfill runs incremental snapshots beside the stream.
//! These read a table again in chunks, and buffer the rows of a chunk until they are emitted. A signal is a command for
//! the task that arrives in the WAL, such as the request for such a snapshot.
//!
//! A Relation message describes a table before its changes. A report on a table says that its copies, which consumers
//! build from the records, may differ from it. With `auto.repair`, the connector then reads the table again.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::Duration;

use connect_api::read::Part;
use connect_api::{Error, Result};
use tokio::time::{Instant, sleep};

use super::attributes::Names;
use super::backfill::Backfill;
use super::backlog::Unread;
use super::capture::Capture;
use super::catalog::Definition;
use super::column_ids::{self, Identified};
use super::events::{Source, now_us};
use super::key_checks::KeyChecks;
use super::liveness::Silence;
use super::offset::{Lsn, Offset, Partial};
use super::pgoutput::{Cell, Change, Event, Relation};
use super::replication::{Feed, Item};
use super::table::Table;
use super::types::SqlType;
use super::visibility::{self, Streamed};
use super::{generated, signals, slot};
use crate::debezium::envelopes::{SKIPPED_TRUNCATE, TRUNCATED};
use crate::incremental::{Cause, Effect};

/// The pause after the socket was empty. It turns many small reads and batches into a few large ones.
const LINGER: Duration = Duration::from_millis(2);
/// The shortest time between batches that only move the offset.
const IDLE_OFFSET_INTERVAL: Duration = Duration::from_millis(500);
/// The most tables to remember. The server does not report dropped tables, so a reconnect clears them.
const MAX_TABLES: usize = 200_000;

const REPEATED_MOVE: &str = "a key update lacks a TOAST value, so a copy can get another row's value if a crash repeats \
    the update; set REPLICA IDENTITY FULL, or `exactly.once.source.support=enabled`";

/// The part of the stream before a snapshot.
pub(super) struct Backlog {
    /// The snapshot's position.
    pub end: Lsn,
    /// The rows that the snapshot will read, whose inserts and updates are dropped.
    pub unread: Unread,
}

pub(super) struct Stream<'a> {
    capture: &'a mut Capture,
    offset: Offset,
    backlog: Option<Backlog>,
    /// `None` for a table that is not captured.
    tables: HashMap<u32, Option<(Relation, Table)>>,
    /// By table OID, the numbers that its columns have if no further Relation message precedes a change from this
    /// position on. `confirm_ids` applies them.
    unconfirmed: HashMap<u32, (Lsn, Names)>,
    /// The OID of the signal table, once the server has described it.
    signal_table: Option<u32>,
    backfill: Backfill,
    key_checks: KeyChecks,
    source: Source,
    last_commit: Option<Lsn>,
    /// Where the commit record of the open transaction starts.
    commit: Lsn,
    /// The last event of the open transaction.
    current: Option<Partial>,
    /// The last event that an earlier run has processed.
    processed: Option<Partial>,
    next_heartbeat: Instant,
}

impl<'a> Stream<'a> {
    /// `last_commit` is the end of the previous transaction, if one has been streamed.
    pub(super) async fn new(
        capture: &'a mut Capture,
        offset: Offset,
        last_commit: Option<Lsn>,
        backlog: Option<Backlog>,
    ) -> Result<Stream<'a>> {
        Ok(Stream {
            backfill: Backfill::new(Streamed::new(&capture.catalog).await?),
            key_checks: KeyChecks::default(),
            signal_table: None,
            capture,
            processed: offset.partial,
            offset,
            backlog,
            tables: HashMap::new(),
            unconfirmed: HashMap::new(),
            // `false` is the value of `source.snapshot`.
            source: Source::new("false"),
            last_commit,
            commit: Lsn::default(),
            current: None,
            next_heartbeat: Instant::now(),
        })
    }

    /// Streams until the end of the backlog, or until an error if there is no backlog.
    pub(super) async fn run(mut self) -> Result<()> {
        let settings = self.capture.settings.clone();
        let slot = slot::find_released(&self.capture.catalog, settings.slot()).await?;
        // The server would start at the slot without an error. The restarted task reports what was missed.
        if slot.is_some_and(|slot| slot.confirmed > Some(self.offset.resume)) {
            return Err(Error::failed(format!("another client has advanced the replication slot {}", settings.slot())));
        }

        let mut feed = Feed::open(&settings, self.offset.resume, self.capture.stored.clone()).await?;
        // The longest wait for input, so that heartbeats and offsets are on time.
        let tick = settings.heartbeat_interval().unwrap_or(Duration::MAX).min(IDLE_OFFSET_INTERVAL);
        let mut silence = Silence::new(settings.config.warnings());

        loop {
            // This looks for DDL that has changed rows without events.
            self.capture.check_drift().await?;
            // This starts the new reads of tables that `auto.repair` has found to be due.
            self.capture.schedule_repairs().await?;
            // Incremental snapshots read nothing during a backlog. `is_busy` says that the next step needs no further
            // input.
            let is_busy = self.backfill.step(self.capture, &self.offset, self.backlog.is_none()).await?;
            let wait = if is_busy { Duration::ZERO } else { tick };
            // `has_more` means that the socket may have more bytes.
            let has_more = feed.fill(wait).await?;
            // This fails if the server has been silent for so long that the stream needs a new connection.
            silence.check(&feed, &self.capture.catalog).await?;
            while let Some(item) = feed.buffered()? {
                if self.process(item).await?.is_break() {
                    return self.capture.flush(&self.offset).await;
                }
                if self.capture.is_full() {
                    self.capture.flush(&self.offset).await?;
                }
            }

            self.heartbeat().await?;
            let has_records = !self.capture.events.records.is_empty();
            if (has_records && !has_more) || self.capture.last_flush.elapsed() >= IDLE_OFFSET_INTERVAL {
                self.capture.flush(&self.offset).await?;
            }
            if !has_more && !is_busy {
                sleep(LINGER).await;
            }
        }
    }

    /// Appends a heartbeat record and runs `heartbeat.action.query`, if the interval has passed.
    async fn heartbeat(&mut self) -> Result<()> {
        let Capture { settings, catalog, events, .. } = &mut *self.capture;
        let Some(interval) = settings.heartbeat_interval().filter(|_| Instant::now() >= self.next_heartbeat) else {
            return Ok(());
        };
        self.next_heartbeat = Instant::now() + interval;
        events.heartbeat();
        match settings.config.get("heartbeat.action.query") {
            Some(query) => catalog.execute(query).await.map_err(|error| error.context("`heartbeat.action.query`")),
            None => Ok(()),
        }
    }

    /// Handles one item of the stream. It breaks at the end of the backlog.
    async fn process(&mut self, item: Item) -> Result<ControlFlow<()>> {
        let end = self.backlog.as_ref().map_or(Lsn(u64::MAX), |backlog| backlog.end);
        match item {
            // Within a transaction, a keepalive must not move the offset.
            Item::Keepalive(_) if self.current.is_some() => {}
            Item::Keepalive(lsn) | Item::Event(Event::Begin { commit: lsn, .. }, ..) if lsn >= end => {
                return Ok(ControlFlow::Break(()));
            }
            // This position is the end of the message's record, so a message at `end` still belongs to the backlog.
            Item::Event(Event::Message { is_transactional: false, .. }, lsn, _) if lsn > end => {
                return Ok(ControlFlow::Break(()));
            }
            // The offset follows keepalives, so that the slot releases WAL while the captured tables are idle.
            Item::Keepalive(lsn) if lsn > self.offset.resume => {
                self.offset.resume = lsn;
                self.offset.time_us = now_us();
            }
            Item::Keepalive(_) => {}
            Item::Event(event, lsn, size) => {
                self.capture.batch_bytes += size;
                self.event(event, lsn).await?;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Applies an event at `lsn` to the batch and the offset. After a restart, the server sends an interrupted
    /// transaction from its start, so this discards the records of the events that the earlier run has processed.
    async fn event(&mut self, event: Event, lsn: Lsn) -> Result<()> {
        match event {
            Event::Begin { commit, time_us, xid } => {
                self.commit = commit;
                self.begin(time_us, xid, lsn);
            }
            Event::Commit { end } => {
                // The offset stores the start of the commit record, with which the next start can detect a restored
                // database. The stream itself resumes at `end`, the end of that record.
                self.capture.last_commit = Some(self.commit);
                self.complete(end);
                // With `provide.transaction.metadata`, this appends the END record with the transaction's event counts.
                self.capture.events.end(&self.source);
            }
            // The transaction was replicated from another server. `source` supplies the metadata of its records.
            Event::Origin { lsn, name } => self.source.origin = Some((name.into(), lsn)),
            Event::Relation(relation) => self.relation(relation).await?,
            // The catalog describes a type better than this message does.
            Event::Type => {}
            Event::Change(change) => {
                let kind = match &change.new {
                    Some(_) if change.is_insert => "INSERT",
                    Some(_) => "UPDATE",
                    None => "DELETE",
                };
                // The queue's current job is the running incremental snapshot. Buffered rows that are older than this
                // change must be emitted first, or they would overwrite it in the copies.
                if self.capture.queue().current().is_some()
                    && let Some(Some((_, table))) = self.tables.get(&change.table)
                {
                    self.backfill.before_change(self.capture, &self.offset, table, &change).await?;
                }
                let repeated = self.advance(lsn, kind);
                // An insert into the signal table is a signal, unless an earlier run has processed it.
                if self.signal_table == Some(change.table) && change.is_insert && repeated.is_none() {
                    let signal = signals::of_row(change.new.as_deref().unwrap_or_default());
                    self.backfill.signal(self.capture, signal).await?;
                }
                // A repeated change is built only if the END record must count it. `discard` removes its records.
                if repeated.is_none() || self.capture.events.counts_events() {
                    self.change(&change).await?;
                }
                self.discard(repeated);
            }
            Event::Truncate(tables) => {
                for oid in tables {
                    // A running snapshot of a table without a key starts again if it still sees the truncated rows.
                    self.backfill.note_truncate(oid);
                    // `None` emits all buffered rows of the table that are older than the truncate.
                    self.backfill.release(self.capture, &self.offset, oid, None).await?;
                    let repeated = self.advance(lsn, "TRUNCATE");
                    if let Some(Some((_, table))) = self.tables.get(&oid) {
                        // `t` is the code of a truncate in `skipped.operations`.
                        let (effect, message) = match self.capture.events.skips("t") {
                            true => (Effect::Differs, SKIPPED_TRUNCATE),
                            false => (Effect::Followed, TRUNCATED),
                        };
                        if repeated.is_none() {
                            self.capture.report(&table.id, Cause::new(effect, &table.id, "truncate", message));
                        }
                        // `part` is the header that relates a row to a new read of its table. A truncate has no row.
                        self.source.part = None;
                        self.capture.events.truncate(table, &self.source);
                    }
                    self.discard(repeated);
                }
            }
            // A client has written this logical decoding message with `pg_logical_emit_message`.
            Event::Message { is_transactional, prefix, content } => {
                let repeated = self.advance(lsn, "MESSAGE");
                // A non-transactional message has no Begin or Commit around it. It must not inherit the metadata of the
                // last transaction, and the offset moves past it at once.
                if !is_transactional {
                    self.source.time_us = now_us();
                    self.source.xid = None;
                    self.source.origin = None;
                    self.complete(lsn);
                }
                // A message with this prefix is a signal, and never becomes a record. One for another connector's slot
                // is ignored. Any database user can write a message, so `of_message` accepts it only while a session of
                // the connector's own user waits for its delivery. Other messages are filtered by their prefix.
                if let Some(slot) = prefix.strip_prefix(signals::MESSAGE_PREFIX) {
                    let settings = &self.capture.settings;
                    let catalog = &self.capture.catalog;
                    if slot == settings.slot()
                        && let Some(signal) = signals::of_message(catalog, settings, &content).await?
                    {
                        self.backfill.signal(self.capture, Ok(signal)).await?;
                    }
                } else if self.capture.settings.selection.messages.allows(&prefix)? {
                    self.capture.events.message(prefix, content, &self.source);
                }
                self.discard(repeated);
            }
        }
        Ok(())
    }

    /// Opens a transaction. If an earlier run has stopped within this one, its BEGIN record is not repeated.
    fn begin(&mut self, time_us: i64, xid: u32, lsn: Lsn) {
        self.backfill.begin(xid);
        self.source.time_us = time_us;
        self.source.xid = Some(xid.into());
        self.source.origin = None;
        // This sets the event's position, and Debezium's `sequence`, which also has the last commit.
        self.source.locate(self.last_commit, lsn);
        self.current = Some(Partial { xid, lsn, count: 0, kind: "BEGIN" });
        self.processed = self.processed.filter(|processed| processed.xid == xid);
        self.key_checks.begin(self.processed.is_some());
        let repeated = self.processed.map(|_| self.capture.events.records.len());
        self.capture.events.begin(&self.source);
        self.discard(repeated);
        // The offset must not go back behind what the earlier run has processed.
        self.offset.partial = self.processed.or(self.current);
        self.offset.time_us = time_us;
    }

    /// Moves to an event. If an earlier run has processed it, this returns the batch's length for [`Self::discard`].
    /// Outside a transaction, it does nothing.
    fn advance(&mut self, lsn: Lsn, kind: &'static str) -> Option<usize> {
        let current = self.current.as_mut()?;
        if lsn != current.lsn {
            current.lsn = lsn;
            current.count = 0;
            self.source.locate(self.last_commit, lsn);
        }
        current.count += 1;
        current.kind = kind;
        if self.processed.is_some_and(|processed| (lsn, current.count) <= (processed.lsn, processed.count)) {
            return Some(self.capture.events.records.len());
        }
        self.offset.partial = self.current;
        self.processed = None;
        None
    }

    /// Removes the records of a repeated event. `repeated` is the batch's length before that event.
    fn discard(&mut self, repeated: Option<usize>) {
        if let Some(length) = repeated {
            self.capture.events.records.truncate(length);
        }
    }

    /// Moves the offset to `end`, after a transaction or a message outside of one.
    fn complete(&mut self, end: Lsn) {
        self.current = None;
        self.processed = None;
        self.offset.partial = None;
        self.offset.resume = end.max(self.offset.resume);
        self.last_commit = Some(end);
        self.source.locate(self.last_commit, end);
    }

    /// Handles a Relation message: it builds the table's schemas and column ids, and reports DDL that copies may not
    /// follow.
    async fn relation(&mut self, relation: Relation) -> Result<()> {
        if self.tables.len() >= MAX_TABLES {
            return Err(Error::failed(format!("the stream has described {MAX_TABLES} tables, which is the limit")));
        }
        if self.capture.settings.is_signal_table(&relation.schema, &relation.name) {
            self.signal_table = Some(relation.oid);
        }
        // After DDL, the same key can have another text.
        // So all buffered rows of an incremental snapshot are emitted first.
        self.backfill.release(self.capture, &self.offset, relation.oid, None).await?;
        if !self.capture.settings.selection.captures(&relation.schema, &relation.name)? {
            self.tables.insert(relation.oid, None);
            return Ok(());
        }

        let outside = || Error::failed("the server has described a table outside of a transaction");
        let current = self.current.ok_or_else(outside)?;
        let position = (self.commit.0, current.lsn.0);
        let streamed = column_ids::Streamed { position, xid: current.xid, time_us: self.source.time_us };

        let Capture { catalog, settings, columns, .. } = &mut *self.capture;
        // The catalog must show any DDL of this transaction. That is impossible if its commit waits for this connector.
        let is_visible = visibility::wait_for_ddl(catalog, settings, relation.oid, current.xid).await?;
        let definition = catalog.definition(&relation).await?;
        let identified = if is_visible {
            columns.identify(catalog, &definition, streamed).await?
        } else {
            let doubt = Some((
                Effect::Differs,
                "the commit of a migration has waited for this connector, which could not see it",
            ));
            Identified { ids: columns.unchanged(&definition, streamed), doubt, unless_described_again: None }
        };
        // If the message leaves the columns' identities open, a later change may confirm them.
        self.unconfirmed.remove(&relation.oid);
        self.unconfirmed.extend(identified.unless_described_again.map(|ids| (relation.oid, ids)));

        // A table that the stream has described as not captured must have had another name too.
        let was_renamed = self.tables.get(&relation.oid).is_some_and(|known| {
            known.as_ref().is_none_or(|(old, _)| (&old.schema, &old.name) != (&relation.schema, &relation.name))
        });
        // This compares the table with its last known definition in the catalog, and reports a rename or other DDL.
        self.capture.check_relation(&relation, &definition, was_renamed).await?;
        if let Some((effect, message)) = identified.doubt {
            let table = format!("{}.{}", relation.schema, relation.name);
            self.capture.report(&table, Cause::new(effect, &table, "DDL", message));
        }

        // The server repeats the message after each ANALYZE, for example. The old schemas are cached downstream.
        let mut table = match self.tables.remove(&relation.oid).flatten() {
            Some((_, table)) if table.definition == definition => table,
            _ => {
                generated::check(self.capture, &definition).await?;
                self.key_checks.forget(relation.oid);
                self.capture.table(definition)?
            }
        };
        table.set_ids(&identified.ids);
        self.tables.insert(relation.oid, Some((relation, table)));
        Ok(())
    }

    /// A change without a further message can show which columns the last one had.
    /// That holds for a change after the position at which the catalog was read.
    fn confirm_ids(&mut self, oid: u32) {
        if self.unconfirmed.get(&oid).is_some_and(|(end, _)| self.commit >= *end)
            && let Some((_, names)) = self.unconfirmed.remove(&oid)
            && let Some(Some((_, table))) = self.tables.get_mut(&oid)
            && let Some(ids) = self.capture.columns.confirm(&table.id, names)
        {
            table.set_ids(&ids);
        }
    }

    /// Widens a table's schema for a new row with a null in a column that is required by now, or a new enum label.
    async fn fit(&mut self, oid: u32, cells: &[Cell]) -> Result<()> {
        let Some(Some((relation, table))) = self.tables.get_mut(&oid) else { return Ok(()) };
        if table.definition.columns.iter().zip(cells).all(|(column, cell)| column.allows(cell)) {
            return Ok(());
        }
        let mut definition: Definition = table.definition.clone();
        let current = self.capture.catalog.definition(relation).await?;
        if Self::has_renamed_label(&current, cells) {
            let cause = Cause::new(Effect::Differs, &table.id, "DDL", "a label of an enum was renamed");
            self.capture.report(&table.id, cause);
        }
        for ((column, current), cell) in definition.columns.iter_mut().zip(current.columns).zip(cells) {
            column.widen(current.sql, cell);
        }

        // The new schemas have the same columns, so the headers with their ids stay.
        let column_headers = table.column_headers.clone();
        *table = self.capture.table(definition)?;
        table.column_headers = column_headers;
        Ok(())
    }

    /// Whether a cell has an enum label that `definition`, which is from the catalog, lacks. Such a label was added and
    /// renamed between two of the periodic checks of the catalog.
    fn has_renamed_label(definition: &Definition, cells: &[Cell]) -> bool {
        let mut pairs = definition.columns.iter().zip(cells);
        pairs.any(|(column, cell)| {
            matches!((&column.sql, cell), (SqlType::Enum(_), Cell::Text(_))) && !column.allows(cell)
        })
    }

    /// Appends the records of an insert, an update or a delete.
    async fn change(&mut self, change: &Change) -> Result<()> {
        self.confirm_ids(change.table);
        if let Some(new) = &change.new {
            self.fit(change.table, new).await?;
        }

        let undescribed = || Error::failed(format!("the server has not described the table {}", change.table));
        let Some((_, table)) = self.tables.get(&change.table).ok_or_else(undescribed)? else { return Ok(()) };
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let is_unread = match (&self.backlog, new) {
            (Some(backlog), Some(new)) => {
                backlog.unread.contains(change.table, table, new, &self.capture.catalog).await?
            }
            _ => false,
        };

        let is_skipped = self.capture.events.skips(if new.is_some() { "u" } else { "d" });
        if !table.has_old_key && !change.is_insert && !is_skipped {
            self.key_checks.check_identity(self.capture, table).await?;
        }
        if table.definition.has_deferrable_key && self.capture.repairs.is_automatic() {
            self.key_checks.check_deferrable(self.capture, table, change)?;
        }

        // An earlier run may have written the changes before `repeats_until`. Without exactly-once delivery, a table
        // without a key then has rows twice, so it needs a new read unless one is already announced.
        let may_repeat = Some(self.commit) < self.capture.repeats_until && !self.capture.events.is_transactional;
        if may_repeat && !table.is_keyed() && self.capture.queue().part_of(&table.id).is_none() {
            self.capture.report_keyless_repeats(&table.id);
        }
        // `part` is the header that relates the change to a new read of its table. If that read already has the
        // change's rows, the change does not count as a part of it.
        let has_read = self.backfill.has_read(change.table);
        self.source.part = self.capture.queue().part_of(&table.id).map(|part| if has_read { Part::Due } else { part });

        // Without the old key, an update may have changed the key unnoticed.
        let is_keyless =
            !table.is_keyed() || !table.has_old_key || new.is_none() && old.is_some_and(|old| !table.has_key(old));
        if is_keyless && !change.is_insert && !has_read {
            self.capture.report_keyless_change(&table.id);
        }
        let is_omitted = |(index, cell): (usize, &Cell)| *cell == Cell::Unchanged && table.uses(index);
        if new.is_some_and(|cells| cells.iter().enumerate().any(is_omitted)) {
            self.capture.report_omitted_value(&table.id);
            // A sink takes that value from its row with the old key, which may be another row if the update is repeated.
            if let Some((old, new)) = old.zip(new)
                && !self.capture.events.is_transactional
                && table.changes_key(old, new)?
            {
                if may_repeat {
                    self.capture.report(&table.id, Cause::new(Effect::Unsure, &table.id, "key update", REPEATED_MOVE));
                } else if !self.capture.repairs.is_automatic() {
                    table.warn("key update", REPEATED_MOVE);
                }
            }
        }

        let events = &mut self.capture.events;
        let source = &self.source;
        // The snapshot will read an unread row. So of a key update that leads to one, only the delete of the old key
        // remains.
        match (old, new) {
            (Some(old), Some(new)) if is_unread && table.changes_key(old, new)? => events.delete(table, old, source),
            _ if is_unread => Ok(()),
            (_, Some(new)) if change.is_insert => events.row("c", table, new, source),
            (old, Some(new)) => events.update(table, old, new, source),
            (Some(old), None) => events.delete(table, old, source),
            (None, None) => Ok(()),
        }
    }
}
