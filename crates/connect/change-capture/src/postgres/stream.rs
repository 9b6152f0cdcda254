//! Turns the replication stream into batches, and tracks the position to resume from.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::time::Duration;

use connect_api::{Error, Result};
use tokio::time::{Instant, sleep, timeout};

use super::backfill::Backfill;
use super::backlog::Unread;
use super::capture::Capture;
use super::catalog::Definition;
use super::events::{Source, now_us};
use super::offset::{Lsn, Offset, Partial};
use super::pgoutput::{Cell, Change, Event, Relation};
use super::replication::{Feed, Item};
use super::table::Table;
use super::visibility::Streamed;
use super::{column_ids, signals, slot};

/// The pause after the socket was empty. It turns many small reads and batches into a few large ones.
const LINGER: Duration = Duration::from_millis(2);
/// The shortest time between batches that only move the offset.
const IDLE_OFFSET_INTERVAL: Duration = Duration::from_millis(500);
/// The most tables to remember. The server does not report dropped tables, so a reconnect clears them.
const MAX_TABLES: usize = 200_000;

/// The part of the stream before a snapshot.
pub(super) struct Backlog {
    pub end: Lsn,
    pub unread: Unread,
}

pub(super) struct Stream<'a> {
    capture: &'a mut Capture,
    offset: Offset,
    backlog: Option<Backlog>,
    /// `None` for a table that is not captured.
    tables: HashMap<u32, Option<(Relation, Table)>>,
    /// By table, the next transaction that has changed its columns, if their ids are a guess.
    next_ddl: HashMap<u32, u32>,
    /// The OID of the signal table, once the server has described it.
    signal_table: Option<u32>,
    backfill: Backfill,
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
            signal_table: None,
            capture,
            processed: offset.partial,
            offset,
            backlog,
            tables: HashMap::new(),
            next_ddl: HashMap::new(),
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
        let tick = settings.heartbeat_interval().unwrap_or(Duration::MAX).min(IDLE_OFFSET_INTERVAL);
        loop {
            let is_busy = self.backfill.step(self.capture, &self.offset, self.backlog.is_none()).await?;
            let wait = if is_busy { Duration::ZERO } else { tick };
            let has_more = timeout(wait, feed.fill()).await.unwrap_or(Ok(false))?;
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

    async fn process(&mut self, item: Item) -> Result<ControlFlow<()>> {
        let end = self.backlog.as_ref().map_or(Lsn(u64::MAX), |backlog| backlog.end);
        match item {
            Item::Keepalive(_) if self.current.is_some() => {}
            Item::Keepalive(lsn) | Item::Event(Event::Begin { commit: lsn, .. }, ..) if lsn >= end => {
                return Ok(ControlFlow::Break(()));
            }
            // This position is the end of the message's record.
            Item::Event(Event::Message { is_transactional: false, .. }, lsn, _) if lsn > end => {
                return Ok(ControlFlow::Break(()));
            }
            Item::Keepalive(lsn) if lsn > self.offset.resume => {
                (self.offset.resume, self.offset.time_us) = (lsn, now_us());
            }
            Item::Keepalive(_) => {}
            Item::Event(event, lsn, size) => {
                self.capture.batch_bytes += size;
                self.event(event, lsn).await?;
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    async fn event(&mut self, event: Event, lsn: Lsn) -> Result<()> {
        match event {
            Event::Begin { commit, time_us, xid } => {
                self.commit = commit;
                self.begin(time_us, xid, lsn);
            }
            Event::Commit { end } => {
                self.capture.last_commit = Some(self.commit);
                self.complete(end);
                self.capture.events.end(&self.source);
            }
            Event::Origin { lsn, name } => self.source.origin = Some((name.into(), lsn)),
            Event::Relation(relation) => self.relation(relation).await?,
            Event::Type => {}
            Event::Change(change) => {
                let kind = match &change.new {
                    Some(_) if change.is_insert => "INSERT",
                    Some(_) => "UPDATE",
                    None => "DELETE",
                };
                if self.capture.queue().current().is_some()
                    && let Some(Some((_, table))) = self.tables.get(&change.table)
                {
                    self.backfill.before_change(self.capture, &self.offset, table, &change).await?;
                }
                let repeated = self.advance(lsn, kind);
                if self.signal_table == Some(change.table) && change.is_insert && repeated.is_none() {
                    let signal = signals::of_row(change.new.as_deref().unwrap_or_default());
                    self.backfill.signal(self.capture, signal).await?;
                }
                // Repeated events are built again only for their counts.
                if repeated.is_none() || self.capture.events.counts_events() {
                    self.change(&change).await?;
                }
                self.discard(repeated);
            }
            Event::Truncate(tables) => {
                for oid in tables {
                    self.backfill.release(self.capture, &self.offset, oid, None).await?;
                    let repeated = self.advance(lsn, "TRUNCATE");
                    if let Some(Some((_, table))) = self.tables.get(&oid) {
                        self.capture.events.truncate(table, &self.source);
                    }
                    self.discard(repeated);
                }
            }
            Event::Message { is_transactional, prefix, content } => {
                let repeated = self.advance(lsn, "MESSAGE");
                if !is_transactional {
                    (self.source.time_us, self.source.xid, self.source.origin) = (now_us(), None, None);
                    self.complete(lsn);
                }
                if let Some(slot) = prefix.strip_prefix(signals::MESSAGE_PREFIX) {
                    let (settings, catalog) = (&self.capture.settings, &self.capture.catalog);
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

    fn begin(&mut self, time_us: i64, xid: u32, lsn: Lsn) {
        self.backfill.begin(xid);
        (self.source.time_us, self.source.xid, self.source.origin) = (time_us, Some(xid.into()), None);
        self.source.locate(self.last_commit, lsn);
        self.current = Some(Partial { xid, lsn, count: 0, kind: "BEGIN" });
        self.processed = self.processed.filter(|processed| processed.xid == xid);
        let repeated = self.processed.map(|_| self.capture.events.records.len());
        self.capture.events.begin(&self.source);
        self.discard(repeated);
        self.offset.partial = self.processed.or(self.current);
        self.offset.time_us = time_us;
    }

    /// Moves to an event. If an earlier run has processed it, this returns the batch's length for [`Self::discard`].
    fn advance(&mut self, lsn: Lsn, kind: &'static str) -> Option<usize> {
        let current = self.current.as_mut()?;
        if lsn != current.lsn {
            (current.lsn, current.count) = (lsn, 0);
            self.source.locate(self.last_commit, lsn);
        }
        (current.count, current.kind) = (current.count + 1, kind);
        if self.processed.is_some_and(|processed| (lsn, current.count) <= (processed.lsn, processed.count)) {
            return Some(self.capture.events.records.len());
        }
        (self.offset.partial, self.processed) = (self.current, None);
        None
    }

    fn discard(&mut self, repeated: Option<usize>) {
        if let Some(length) = repeated {
            self.capture.events.records.truncate(length);
        }
    }

    fn complete(&mut self, end: Lsn) {
        (self.current, self.processed, self.offset.partial) = (None, None, None);
        (self.offset.resume, self.last_commit) = (end.max(self.offset.resume), Some(end));
        self.source.locate(self.last_commit, end);
    }

    async fn relation(&mut self, relation: Relation) -> Result<()> {
        if self.tables.len() >= MAX_TABLES {
            return Err(Error::failed(format!("the stream has described {MAX_TABLES} tables, which is the limit")));
        }
        if self.capture.settings.is_signal_table(&relation.schema, &relation.name) {
            self.signal_table = Some(relation.oid);
        }
        // After DDL, the same key can have another text.
        self.backfill.release(self.capture, &self.offset, relation.oid, None).await?;
        if !self.capture.settings.selection.captures(&relation.schema, &relation.name)? {
            self.tables.insert(relation.oid, None);
            return Ok(());
        }
        let definition = self.capture.catalog.definition(&relation).await?;
        self.define(relation, definition).await
    }

    async fn define(&mut self, relation: Relation, definition: Definition) -> Result<()> {
        let streamed = self.current.map(|current| column_ids::Streamed {
            position: (self.commit.0, current.lsn.0),
            xid: current.xid,
            time_us: self.source.time_us,
        });
        let (ids, next_xid) =
            self.capture.columns.identify(&self.capture.catalog, &self.capture.settings, &definition, streamed).await?;
        self.next_ddl.remove(&relation.oid);
        self.next_ddl.extend(next_xid.map(|xid| (relation.oid, xid)));

        // The server repeats the message after each ANALYZE, for example. The old schemas are cached downstream.
        let mut table = match self.tables.remove(&relation.oid).flatten() {
            Some((_, table)) if table.definition == definition => table,
            _ => self.capture.table(definition)?,
        };
        table.set_ids(&ids);
        self.tables.insert(relation.oid, Some((relation, table)));
        Ok(())
    }

    /// If the DDL has preceded the last message, no further one comes to correct a guess of the columns' ids.
    async fn check_ids(&mut self, oid: u32) -> Result<()> {
        let Some((ddl, current)) = self.next_ddl.get(&oid).zip(self.current) else { return Ok(()) };
        match self.tables.get(&oid) {
            Some(Some((relation, table))) if current.xid.wrapping_sub(*ddl).cast_signed() > 0 => {
                self.define(relation.clone(), table.definition.clone()).await
            }
            _ => Ok(()),
        }
    }

    /// Widens a table's schema for a new row with a null in a column that is required by now, or a new enum label.
    async fn fit(&mut self, oid: u32, cells: &[Cell]) -> Result<()> {
        let Some(Some((relation, table))) = self.tables.get(&oid) else { return Ok(()) };
        if table.definition.columns.iter().zip(cells).all(|(column, cell)| column.allows(cell)) {
            return Ok(());
        }
        let (relation, mut definition) = (relation.clone(), table.definition.clone());
        let current = self.capture.catalog.definition(&relation).await?;
        for ((column, current), cell) in definition.columns.iter_mut().zip(current.columns).zip(cells) {
            column.widen(current.sql, cell);
        }
        self.define(relation, definition).await
    }

    async fn change(&mut self, change: &Change) -> Result<()> {
        self.check_ids(change.table).await?;
        if let Some(new) = &change.new {
            self.fit(change.table, new).await?;
        }
        let undescribed = || Error::failed(format!("the server has not described the table {}", change.table));
        let Some((_, table)) = self.tables.get(&change.table).ok_or_else(undescribed)? else { return Ok(()) };
        let (old, new) = (change.old.as_deref(), change.new.as_deref());
        let is_unread = match (&self.backlog, new) {
            (Some(backlog), Some(new)) => {
                backlog.unread.contains(change.table, table, new, &self.capture.catalog).await?
            }
            _ => false,
        };
        let (events, source) = (&mut self.capture.events, &self.source);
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
