//! Runs incremental snapshots beside the stream, by the rules in [`crate::incremental`].
//!
//! The queue has a job for each table to read. The reader reads the first one in chunks, and a chunk waits in memory
//! until the stream has passed every transaction that it saw. A job that `replaces` rows makes copies of the table
//! remove the rows that it does not read.

use std::time::Duration;

use connect_api::{Error, ErrorKind, Result};
use runtime::Clock;
use tokio::time::{Instant, sleep};

use super::capture::Capture;
use super::catalog::Listed;
use super::chunks::{self, Chunk, Reader, row_key};
use super::events::{INCREMENTAL, Source, now_us};
use super::offset::{Lsn, Offset};
use super::pgoutput::{Cell, Change};
use super::publication;
use super::sql_state;
use super::table::Table;
use super::visibility::Streamed;
use crate::debezium::column_ids::absent_fields;
use crate::incremental::{DELAY_DETAIL, Job, Progress, RowKey, Signal};

/// The stream pauses for these times until its last transactions are visible.
const VISIBILITY_WAITS_MS: [u64; 5] = [1, 4, 15, 60, 200];
const MAX_RESTARTS: u32 = 3;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

pub(super) struct Backfill {
    /// The streamed transactions that queries may not see yet.
    streamed: Streamed,
    /// The transaction that is being streamed.
    xid: u32,
    reader: Option<Reader>,
    chunk: Option<Chunk>,
    next_attempt: Instant,
    /// The end of the WAL at some time. Reads that were requested before that time begin when the stream reaches it.
    start: Option<(i64, Lsn)>,
}

impl Backfill {
    pub(super) fn new(streamed: Streamed) -> Backfill {
        Backfill { streamed, xid: 0, reader: None, chunk: None, next_attempt: Instant::now(), start: None }
    }

    /// Notes that the stream has begun the transaction `xid`.
    pub(super) fn begin(&mut self, xid: u32) {
        self.xid = xid;
        self.streamed.push(xid);
    }

    /// Applies a signal, which starts, stops, pauses or resumes snapshots. An invalid one only gets a warning.
    pub(super) async fn signal(&mut self, capture: &mut Capture, signal: Result<Signal>) -> Result<()> {
        let catalog = capture.catalog.clone();
        let settings = capture.settings.clone();
        // This lists the captured tables. `obey` awaits it only if the signal needs them.
        let captured = async { Ok(publication::streamed(&catalog, &settings).await?.iter().map(Listed::id).collect()) };
        // `obey` returns true if the signal makes the open chunk obsolete.
        if capture.queue_mut().obey(signal, captured, &settings.config).await? {
            self.reader = None;
            self.chunk = None;
            capture.host.set_detail(DELAY_DETAIL, serde_json::Value::Null);
        }
        Ok(())
    }

    /// Emits the chunk if the stream has passed it, and reads the next if `may_read`. Returns whether the next call
    /// has work without further input.
    pub(super) async fn step(&mut self, capture: &mut Capture, offset: &Offset, may_read: bool) -> Result<bool> {
        // This bounds the list of streamed transactions while no chunk is read.
        if self.streamed.needs_pruning() {
            self.streamed.prune(&capture.catalog).await?;
        }

        // These are the signals from the Kafka topic. The offset stores the position after each.
        if let Some((signal, position)) = capture.signals.as_mut().and_then(|signals| signals.try_recv().ok()) {
            self.signal(capture, signal).await?;
            capture.queue_mut().topic = Some(position);
        }
        if self.is_due(offset) {
            self.close(capture, offset).await?;
        }

        let may_read = may_read && self.chunk.is_none() && !capture.queue().is_paused;
        let job = capture.queue().current().filter(|_| may_read && Instant::now() >= self.next_attempt).cloned();
        if let Some(job) = job
            && self.may_begin(capture, &job, offset).await?
        {
            // The records so far must not wait for the read.
            capture.flush(offset).await?;
            let mut delay_reason = None;
            match self.read(capture, &job).await.map_err(classify) {
                Ok(()) => {}
                Err(error) if error.kind == ErrorKind::Failed => return Err(error),
                Err(error) if error.kind == ErrorKind::Retriable => {
                    delay_reason = Some(error.message);
                    self.next_attempt = Instant::now() + RETRY_BACKOFF;
                }
                Err(error) => self.abort(capture, &error.message),
            }
            // This detail of the task's status says why the next chunk cannot be read. Null removes the reason.
            capture.host.set_detail(DELAY_DETAIL, delay_reason.into());
        }
        Ok(self.is_due(offset))
    }

    /// Whether a job may read. One that replaces rows begins only when the stream has caught up with its request,
    /// because a row that an older change writes may have vanished since without an event.
    async fn may_begin(&mut self, capture: &Capture, job: &Job, offset: &Offset) -> Result<bool> {
        // `read` is set once a job that replaces rows has begun.
        if !job.replaces || capture.queue().read.is_some() {
            return Ok(true);
        }
        // A position that was read before the request is too early for this job.
        let start = match self.start.filter(|(time_ms, _)| Some(*time_ms) > job.requested_ms) {
            Some(start) => start,
            None => *self.start.insert((Clock::system().now_ms(), chunks::flushed_end(&capture.catalog).await?)),
        };
        Ok(offset.resume >= start.1)
    }

    /// Whether the open read of this table without a key has the rows of the transaction that is being streamed.
    #[inline]
    pub(super) fn has_read(&self, table: u32) -> bool {
        let reader = self.reader.as_ref().filter(|reader| reader.table.definition.oid == table);
        // The reader's `cursor` is the MVCC snapshot of its open cursor.
        reader.and_then(|reader| reader.cursor.as_ref()).is_some_and(|visibility| visibility.sees(self.xid))
    }

    /// Starts the read of a table without a key again if it has rows that a TRUNCATE has removed since.
    pub(super) fn note_truncate(&mut self, table: u32) {
        let reader = self.reader.as_ref().filter(|reader| reader.table.definition.oid == table);
        if reader.is_some_and(|reader| reader.cursor.is_some()) && !self.has_read(table) {
            self.reader = None;
            self.chunk = None;
        }
    }

    /// Ends the snapshot of the current table, while the stream continues.
    fn abort(&mut self, capture: &mut Capture, reason: &str) {
        let settings = capture.settings.clone();
        // A job with a cause comes from `auto.repair`, and `finish` reports that cause.
        if let Some(job) = capture.queue().current().filter(|job| job.cause.is_none()) {
            settings.warn(&job.table, "incomplete snapshot", reason);
        }
        capture.queue_mut().finish(Some(reason), &settings.config);
        self.reader = None;
        self.chunk = None;
    }

    /// Whether the stream has passed every change that the open chunk contains.
    /// The stream has processed every transaction whose commit starts before `offset.resume`.
    fn is_due(&self, offset: &Offset) -> bool {
        self.chunk.as_ref().is_some_and(|chunk| chunk.end <= offset.resume)
    }

    /// Reads the next chunk. The read must see all streamed transactions, or an old row would replace a newer one.
    async fn read(&mut self, capture: &mut Capture, job: &Job) -> Result<()> {
        let mut waits = VISIBILITY_WAITS_MS.into_iter().map(Duration::from_millis);
        // `prune` returns a streamed transaction that is not visible yet.
        while let Some(xid) = self.streamed.prune(&capture.catalog).await? {
            sleep(waits.next().ok_or_else(|| Error::retriable(format!("transaction {xid} has not ended")))?).await;
        }
        // After an error, the reader is not put back, so the next attempt opens a new connection.
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => Reader::open(capture, job).await?,
        };
        self.chunk = Some(reader.read(&mut capture.queue_mut().progress).await?);
        self.reader = Some(reader);
        Ok(())
    }

    /// Emits the rest of the chunk, advances the progress, and ends the job after its last chunk.
    async fn close(&mut self, capture: &mut Capture, offset: &Offset) -> Result<()> {
        self.emit(capture, offset, None).await?;
        // The chunk is gone if `emit` has aborted the job.
        let Some(Chunk { progress, .. }) = self.chunk.take() else { return Ok(()) };
        let queue = capture.queue_mut();
        // `moved` has the new keys of updated rows that must be read again. The chunk has read the first ones.
        let moved = queue.progress.moved.drain(..).skip(progress.moved.len()).collect();
        queue.progress = Progress { moved, ..progress };
        let is_complete = queue.progress.is_at_end && queue.progress.moved.is_empty();
        if let Some(Reader { table, .. }) = self.reader.take_if(|_| is_complete) {
            let settings = capture.settings.clone();
            let columns = table.definition.columns.iter().map(|column| &column.name);
            // The record that ends the read names the fields that earlier events may have had, and that the rows lack.
            let absent =
                absent_fields(capture.columns.ids(&table.definition), columns, table.row_schema(), &settings.config);
            let source = [
                ("db", &*settings.endpoint.database),
                ("schema", &*table.schema_name),
                ("table", &*table.name),
                ("absent", &*absent),
            ];
            let end = capture.queue_mut().complete(&settings.config, &source);
            capture.events.records.extend(end);
        }
        capture.flush(offset).await
    }

    /// Runs before a streamed change is emitted. If the open chunk did not see the change, its row for that key is
    /// emitted first, because it would otherwise replace the newer one. This also notes a row whose key has changed.
    pub(super) async fn before_change(
        &mut self,
        capture: &mut Capture,
        offset: &Offset,
        table: &Table,
        change: &Change,
    ) -> Result<()> {
        let queue = capture.queue();
        let columns = &table.definition.columns;
        // `progress.columns` names the key by which the current job's table is read. Without such a key for this table,
        // the change cannot be matched to a row, so all rows of its chunk go first.
        if queue.progress.columns.is_empty() || queue.current().is_none_or(|job| *job.table != *table.id) {
            return self.release(capture, offset, change.table, None).await;
        }

        let position = |name: &String| columns.iter().position(|column| column.name == *name);
        let positions: Option<Vec<usize>> = queue.progress.columns.iter().map(position).collect();
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let key = |cells: Option<&[Cell]>| row_key(positions.as_ref()?, cells?);
        // An old row has only the columns of the replica identity, so the old key is known only if all its columns are
        // among them. An update without an old row has kept those columns, so the new row has its old key.
        let has_old_key = positions.iter().flatten().all(|index| columns[*index].is_identity);
        let old_key = key(old.or(new)).filter(|_| has_old_key);
        let new_key = key(new.or(old));
        // If either key is unknown, this is `None`, which releases all rows.
        let keys: Option<Vec<RowKey>> = [old_key.clone(), new_key.clone()].into_iter().collect();

        self.release(capture, offset, change.table, keys.as_deref()).await?;
        // A key update can move an unread row into the range that has been read. If the event lacks a TOAST value
        // (`Cell::Unchanged`), no record would ever have that value, so the row must be read again under its new key.
        // `note_move` queues that key in `moved`, of which the open chunk has read the first `covered`. If too many
        // keys wait, or the new key is unknown, the table's snapshot starts again.
        let covered = self.chunk.as_ref().map_or(0, |chunk| chunk.progress.moved.len());
        if old_key != new_key
            && new.is_some_and(|cells| cells.contains(&Cell::Unchanged))
            && !new_key
                .is_some_and(|new_key| capture.queue_mut().progress.note_move(old_key.as_ref(), new_key, covered))
        {
            let message = "too many key updates lacked a TOAST value; set REPLICA IDENTITY FULL";
            let restarts = capture.queue().progress.restarts + 1;
            table.warn("snapshot restart", message);
            capture.queue_mut().progress = Progress { restarts, ..Progress::default() };
            self.chunk = None;
            if restarts > MAX_RESTARTS {
                self.abort(capture, message);
            }
        }
        Ok(())
    }

    /// Emits some or all of a table's rows, if the chunk did not see the transaction that is being streamed.
    /// `keys` selects the rows, and `None` stands for all.
    pub(super) async fn release(
        &mut self,
        capture: &mut Capture,
        offset: &Offset,
        table: u32,
        keys: Option<&[RowKey]>,
    ) -> Result<()> {
        if self.reader.as_ref().is_some_and(|reader| reader.table.definition.oid == table)
            && self.chunk.as_ref().is_some_and(|chunk| !chunk.visibility.sees(self.xid))
        {
            self.emit(capture, offset, keys).await?;
        }
        Ok(())
    }

    /// Appends the chunk's rows with these keys, or with `None` all that are left. A row that cannot be converted
    /// aborts the job.
    async fn emit(&mut self, capture: &mut Capture, offset: &Offset, keys: Option<&[RowKey]>) -> Result<()> {
        let (Some(reader), Some(chunk)) = (&self.reader, &mut self.chunk) else { return Ok(()) };
        let mut source = Source::new(INCREMENTAL);
        source.time_us = now_us();
        source.locate(Some(offset.resume), offset.resume);
        for (cells, bytes) in chunk.window.take(keys) {
            if capture.is_full() {
                capture.flush(offset).await?;
            }
            capture.batch_bytes += bytes;
            // In a read that replaces rows, each row is counted and gets a header with the read's id.
            source.part = capture.queue_mut().count_row();
            // `r` is Debezium's operation for a row that a snapshot has read.
            if let Err(error) = capture.events.row("r", &reader.table, &cells, &source) {
                self.abort(capture, &error.message);
                break;
            }
        }
        Ok(())
    }
}

/// A lock or a conflict delays the snapshot, and a failure of the server restarts the task. Other errors of a query,
/// such as a wrong filter or a missing permission, end only this table.
fn classify(error: Error) -> Error {
    let state = sql_state::of(&error);
    let kind = match state.as_ref().and_then(|state| state.code().split_at_checked(2)) {
        // The query was cancelled, as by `statement_timeout`.
        Some(("57", "014")) => return Error::data(format!("{error}; add an index for the filter and the key")),
        // An error without a SQLSTATE, a connection failure, an operator's intervention or a system error keeps its
        // kind.
        None | Some(("08" | "57" | "58", _)) => error.kind,
        // A rollback as after a deadlock, a lack of resources, a lock timeout, or the timeout of an idle transaction.
        Some(("40" | "53", _) | ("55" | "25", "P03")) => ErrorKind::Retriable,
        Some(_) => ErrorKind::Data,
    };
    Error { kind, ..error }
}
