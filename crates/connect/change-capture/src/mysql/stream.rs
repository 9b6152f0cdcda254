//! Follows the binlog from transaction to transaction, and keeps the offset.
//!
//! The capture holds the offset and the batch that is being built. `changes` turns events into records, and its
//! `backfill` runs incremental snapshots between transactions. An offset's `processed` is a pair for a partly captured
//! transaction: the events that are done, from BEGIN on, and the rows that are done of the next event. Large futures
//! are boxed to keep that of the main loop small.

use std::sync::Arc;
use std::time::Duration;

use connect_api::{Error, Result};
use serde_json::json;
use tokio::time::Instant;

use super::backfill::Backfill;
use super::binlog::{Binlog, Kind};
use super::capture::Capture;
use super::changes::Changes;
use super::events::Source;
use super::gtid::GtidSet;
use super::offset::Offset;
use super::server::Server;
use super::signals::Inbox;
use super::transaction::{Ending, Prepared, Transaction};
use super::unlogged;
use crate::debezium::time::SECOND_US;

/// The time between offsets without records, and between checks for signals.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// The longest time for which records wait for a full batch while the binlog has input.
const MAX_BATCH_DELAY: Duration = Duration::from_millis(50);
const SPLIT: &str = "the offset is within a transaction of another server, and this server continues with other events, \
    so that transaction's first records are repeated or were never committed here";

pub(super) struct Stream<'a> {
    server: Arc<Server>,
    binlog: Binlog,
    changes: Changes<'a>,
    /// The XA transactions that wait for their commit.
    prepared: Prepared,
    /// Receives the signals that come through a waiting database session.
    inbox: Inbox,
    /// The GTIDs that were streamed while the offset had none.
    unlisted: GtidSet,
    /// Whether the offset is still the one that the stream started with. It can be that of another server.
    is_at_start: bool,
    /// Whether the offset counts the events of a transaction on another server.
    is_split: bool,
    next_tick: Instant,
    next_heartbeat: Option<Instant>,
}

impl<'a> Stream<'a> {
    /// Connects as a replica at the capture's offset.
    pub(super) async fn open(capture: &'a mut Capture) -> Result<Stream<'a>> {
        let server = capture.server.clone();
        let config = &capture.settings.config;
        let replica = config.count("database.server.id") as u32;
        let binlog = Binlog::open(&server, replica, &capture.offset.position, capture.offset.gtids.as_ref()).await?;
        let next_heartbeat = (config.count("heartbeat.interval.ms") > 0).then(Instant::now);
        // A start with GTIDs goes back to the beginning of a file, and the stored position may be another server's.
        let stored = capture.offset.position.clone();
        let is_local =
            stored.file == binlog.position.file && stored.file_id.is_none_or(|id| Some(id) == binlog.position.file_id);
        // The schema history gets the tables that it lacks, as they are where the stream starts.
        Box::pin(super::history::complete(capture, if is_local { &stored } else { &binlog.position })).await?;
        // `backfill.streamed`, the end of the last streamed transaction, starts as the present end of the binlog.
        let backfill = Backfill::new(server.end(&mut capture.catalog.wire).await?);
        let changes = Changes::new(capture, backfill);
        let prepared = Prepared::default();
        let inbox = Inbox::default();
        Ok(Stream {
            server,
            binlog,
            changes,
            prepared,
            inbox,
            unlisted: GtidSet::default(),
            is_at_start: true,
            is_split: false,
            next_tick: Instant::now(),
            next_heartbeat,
        })
    }

    /// Streams for ever, or the transactions that are visible at `until`.
    pub(super) async fn run(mut self, until: Option<&Offset>) -> Result<()> {
        let phase = if until.is_some() { "streaming the changes before the snapshot" } else { "streaming" };
        self.changes.capture.host.set_detail("phase", phase.into());
        while until.is_none_or(|end| !self.has_reached(end)) {
            let now = Instant::now();
            if now >= self.next_tick {
                Box::pin(self.tick()).await?;
            }
            // A heartbeat's statement would wait for the snapshot's lock.
            if until.is_none() && self.next_heartbeat.is_some_and(|time| now >= time) {
                Box::pin(self.heartbeat()).await?;
            }

            let Changes { capture, backfill, .. } = &mut self.changes;
            // `queue` has the tables that wait for an incremental snapshot. Their rows must not come between the two
            // parts of a transaction that a restart has split.
            let may_read = until.is_none() && !self.is_at_start && capture.queue.current().is_some();
            // After a step of an incremental snapshot, the next one follows at once unless the binlog has input.
            if may_read && Box::pin(backfill.step(capture, &self.binlog.position)).await? && !self.binlog.has_input() {
                continue;
            }

            // The next read may block, so records do not wait for it if the binlog has no input.
            if capture.record_count() > 0
                && (capture.is_full() || now >= capture.last_flush + MAX_BATCH_DELAY || !self.binlog.has_input())
            {
                capture.flush().await?;
            }

            match Transaction::read(&mut self.binlog, &self.server).await? {
                Some(transaction) if until.is_some_and(|end| self.is_invisible(&transaction, end)) => break,
                Some(transaction) => self.process(transaction).await?,
                None => self.idle(),
            }
        }
        self.changes.capture.flush().await
    }

    /// Whether the stream has passed all that the snapshot at `end` sees. On MySQL, a commit is in the binlog before it
    /// is visible, so GTIDs decide if there are any.
    fn has_reached(&self, end: &Offset) -> bool {
        match (&self.changes.capture.offset.gtids, &end.gtids) {
            (Some(own), Some(visible)) if !self.server.is_mariadb => own.contains(visible),
            _ => self.binlog.position.order() >= end.position.order(),
        }
    }

    /// Whether a snapshot at `end` lacks this transaction.
    fn is_invisible(&self, transaction: &Transaction, end: &Offset) -> bool {
        match (&transaction.gtid, &end.gtids) {
            (Some(gtid), Some(visible)) if !self.server.is_mariadb => !visible.has(gtid),
            _ => transaction.begin.order() >= end.position.order(),
        }
    }

    /// Moves the offset past events between transactions, so that older files can be purged.
    fn idle(&mut self) {
        // A start with GTIDs goes back to the beginning of a file.
        // So the offset must not move until the stream has reached the end that the binlog had at its start.
        self.is_at_start &= self.binlog.position.order() < self.changes.backfill.streamed.order();
        if !self.is_at_start && self.binlog.position.file_id.is_some() {
            let offset = &mut self.changes.capture.offset;
            offset.position = self.binlog.position.clone();
            offset.processed = (0, 0);
        }
    }

    /// Emits the records of a complete transaction, and moves the offset past it.
    async fn process(&mut self, mut transaction: Transaction) -> Result<()> {
        // An incremental snapshot may be reading a table without a key, as it was at the offset `view`. `is_seen` says
        // that this read already has the transaction's rows, so its changes need not restart the read. An XA commit
        // never counts, because it can be before `view` and still be invisible to the read.
        let is_seen = self.changes.backfill.view().is_some_and(|view| !self.is_invisible(&transaction, view));
        self.changes.backfill.is_seen = is_seen && transaction.ending != Ending::XaCommit;

        // The binlog has been read to the end of this transaction, so `self.binlog.position` is that end.
        let capture = &mut *self.changes.capture;
        let gtid = transaction.gtid.take();
        let offset = &mut capture.offset;
        let is_at_start = std::mem::take(&mut self.is_at_start);
        // Only Debezium's offsets lack the identity of their file.
        let is_inherited = is_at_start && offset.position.file_id.is_none();
        // After DDL, Debezium's GTIDs are one behind its position.
        // So the server sends that statement again. It ends at the stored position, and has about the stored time.
        // DDL has no BEGIN, and so is not `is_explicit`.
        let is_repeated = is_inherited
            && !transaction.is_explicit
            && offset.position.is(&self.binlog.position)
            && offset.seconds.abs_diff(transaction.seconds.into()) <= 1;
        // The counts in `processed` belong to the transaction at the stored position. If another one comes first, as
        // after a failover, and the counts are beyond `(1, 0)`, which is only BEGIN, `emit` must find the row again.
        let is_elsewhere = !is_at_start || !offset.position.is(&transaction.begin);
        self.is_split = is_elsewhere && offset.processed > (1, 0);
        if is_elsewhere && !self.is_split {
            offset.processed = (0, 0);
        }

        offset.seconds = transaction.seconds.into();
        offset.server_id = transaction.server_id.into();
        offset.position = transaction.begin.clone();
        // `batch_bytes` is the input that the batch's records may keep in memory, and an empty batch keeps none.
        capture.batch_bytes += if capture.record_count() > 0 { transaction.bytes } else { 0 };
        // `changes.end` is the position after this transaction.
        self.changes.end.clone_from(&self.binlog.position);
        // The marker is the value of `source.snapshot`.
        self.changes.source = Source {
            marker: "false",
            time_us: transaction.time_us.unwrap_or(i64::from(transaction.seconds) * SECOND_US),
            server_id: transaction.server_id,
            gtid: gtid.as_ref().map(|gtid| gtid.to_string().into()),
            file: transaction.begin.file.clone(),
            pos: transaction.begin.pos,
            begin: transaction.begin.pos,
            thread: transaction.thread,
            ..Source::default()
        };

        match transaction.ending {
            _ if is_repeated => {}
            // A transaction that was rolled back can still have statements whose effects remain.
            Ending::Commit | Ending::Rollback => self.emit(transaction, is_inherited).await?,
            // The rows of an XA transaction are logged at its prepare, and emitted only at its commit. `note` remembers
            // the transaction at its prepare, and forgets it at its rollback.
            Ending::XaPrepare | Ending::XaRollback => self.prepared.note(transaction, &self.server),
            Ending::XaCommit => match Box::pin(self.prepared.take(&transaction, &self.server)).await? {
                Some(prepared) => {
                    // A later incremental snapshot must wait until this commit is visible.
                    self.changes.backfill.note_xa_commit(transaction.xid);
                    let is_inherited = false;
                    Box::pin(self.emit(prepared, is_inherited)).await?;
                }
                None => {
                    // `reject` stops the task, or skips and reports the change, as configured.
                    self.changes.reject(Error::data("the rows of an XA COMMIT are in a purged binlog file")).await?
                }
            },
        }

        // `emit` clears this flag, so it remains only if this transaction had no records to continue.
        if self.is_split {
            // The first two arguments are the subject and the kind of the report. With exactly-once delivery,
            // `inexact.copy.handling.mode` can make it stop the task.
            self.changes.capture.report_repeats("binlog", "failover", SPLIT)?;
        }
        let offset = &mut self.changes.capture.offset;
        offset.position = self.binlog.position.clone();
        offset.processed = (0, 0);
        // An offset without GTIDs gets them in `tick`, which checks that they include those in `unlisted`.
        if let Some(gtid) = gtid {
            offset.gtids.as_mut().unwrap_or(&mut self.unlisted).add(&gtid);
        }
        self.changes.backfill.streamed = self.binlog.position.clone();
        Ok(())
    }

    /// After a failover within a transaction, finds the same row in this server's events.
    /// If it finds none, the transaction is emitted from its start, and the repeats are reported.
    async fn rejoin(&mut self, transaction: &mut Transaction) -> Result<()> {
        let Changes { capture, source, .. } = &mut self.changes;
        let row = std::mem::take(&mut capture.offset.processed).1;
        // `partial` has the GTID of the partly captured transaction, and a checksum of its rows up to the end of the
        // next event. `find` returns this server's number for that event.
        if let Some((gtid, checksum)) = &capture.offset.partial
            && source.gtid.as_ref() == Some(gtid)
            && let Some(number) = transaction.find(*checksum, &self.server).await?
        {
            capture.offset.processed = (number, row);
            return Ok(());
        }
        capture.report_repeats("binlog", "failover", SPLIT)
    }

    /// Turns the events of a transaction into records. `is_inherited` says that the stored offset is Debezium's.
    ///
    /// Debezium numbers MariaDB's annotations too, although `include.query` decides whether the server sends them.
    async fn emit(&mut self, mut transaction: Transaction, is_inherited: bool) -> Result<()> {
        if std::mem::take(&mut self.is_split) {
            Box::pin(self.rejoin(&mut transaction)).await?;
        }

        let changes = &mut self.changes;
        let mut replay = transaction.replay(&self.server).await?;
        changes.begin(transaction.is_explicit)?;
        // `index` counts all events. `number` is the count in offsets, which leaves out MariaDB's annotations: the
        // events with the statement of the following rows.
        let mut index = 0;
        let mut number = 0_u64;
        while let Some(event) = replay.next().await? {
            changes.capture.batch_bytes += event.body.len();
            changes.source.pos = event.pos;
            changes.source.time_us = transaction.time_us.unwrap_or(i64::from(event.seconds) * SECOND_US);
            // A statement can change tables that a rollback does not restore.
            if (!transaction.is_undone(index) || !matches!(event.kind, Kind::Rows(_)))
                && let Err(error) = changes.apply(&event, number).await
            {
                Box::pin(changes.reject(error)).await?;
            }
            index += 1;
            if event.kind != Kind::RowsQuery || !self.server.is_mariadb {
                number += 1;
            } else if is_inherited && number < changes.capture.offset.processed.0 {
                // Debezium has counted this annotation, so its count is converted to one without it.
                changes.capture.offset.processed.0 -= 1;
            }
        }

        let count = changes.capture.record_count();
        let envelopes = &mut changes.capture.events.envelopes;
        envelopes.end(|| changes.source.transaction_id(), changes.source.time_us);
        // The offset of Debezium's END record points at the commit.
        // If the stored count has reached the last event, the END record was written before, and is removed again.
        // `max(2)` keeps a count of 0, which means that nothing was processed, from matching.
        if changes.capture.offset.processed.0 >= number.max(2) - 1 {
            envelopes.records.truncate(count);
        }
        Ok(())
    }

    /// The periodic work: signals, checks for `auto.repair`, the status, and a batch with the current offset.
    async fn tick(&mut self) -> Result<()> {
        let Changes { capture, backfill, .. } = &mut self.changes;
        // These are the signals from the Kafka topic. The offset stores the position after each.
        while let Some((signal, position)) = capture.signals.as_mut().and_then(|signals| signals.try_recv().ok()) {
            backfill.signal(capture, signal).await?;
            capture.queue.topic = Some(position);
        }

        self.inbox.poll(capture, backfill).await?;
        // This finds the tables that were created or rebuilt without a statement in the binlog.
        unlogged::poll(capture, &self.binlog.position).await?;
        capture.schedule_repairs().await?;

        let wire = &mut capture.catalog.wire;
        let position = &self.binlog.position;
        // An offset without GTIDs gets them when the stream is at the end.
        let wants_gtids =
            self.server.has_gtids && capture.offset.gtids.is_none() && capture.offset.position == *position;
        let gtids = if wants_gtids { self.server.offset_at(wire, position.clone()).await?.gtids } else { None };
        let end = self.server.end(wire).await?;
        // MySQL has only the GTIDs that are visible now. They fit the position only if the binlog has not grown since,
        // and if they include all that was streamed.
        if wants_gtids && (self.server.is_mariadb || end.is(position)) {
            capture.offset.gtids = gtids.filter(|visible| visible.contains(&self.unlisted));
        }

        capture.host.set_detail("binlog", json!({"position": position.to_string(), "end": end.to_string()}));
        capture.flush().await?;
        // MariaDB does not end the stream at a reset. The end was read after the position, so only a reset puts it
        // first. The restart then handles the gap as `snapshot.mode` says.
        if end.order() < position.order() {
            return Err(Error::failed(format!("the binlog was reset: it ends at {end}, but {position} was read")));
        }
        self.next_tick = Instant::now() + TICK_INTERVAL;
        Ok(())
    }

    /// Runs `heartbeat.action.query`, and appends a heartbeat record.
    async fn heartbeat(&mut self) -> Result<()> {
        let capture = &mut self.changes.capture;
        let config = &self.server.settings.config;
        if let Some(sql) = config.get("heartbeat.action.query") {
            capture.catalog.wire.query(sql).await.map_err(|error| error.context("`heartbeat.action.query`"))?;
        }
        capture.events.envelopes.heartbeat();
        self.next_heartbeat = Some(Instant::now() + config.millis("heartbeat.interval.ms"));
        Ok(())
    }
}
