//! Runs incremental snapshots beside the stream, by the rules in [`crate::incremental`].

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
use super::table::Table;
use super::visibility::Streamed;
use crate::debezium::column_ids::absent_fields;
use crate::incremental::{DELAY_DETAIL, Job, Progress, RowKey, Signal};

/// The stream pauses for these times until its last transactions are visible.
const VISIBILITY_WAITS_MS: [u64; 5] = [1, 4, 15, 60, 200];
const MAX_RESTARTS: u32 = 3;
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

pub(super) struct Backfill {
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

    pub(super) fn begin(&mut self, xid: u32) {
        self.xid = xid;
        self.streamed.push(xid);
    }

    pub(super) async fn signal(&mut self, capture: &mut Capture, signal: Result<Signal>) -> Result<()> {
        let catalog = capture.catalog.clone();
        let settings = capture.settings.clone();
        let captured = async { Ok(publication::streamed(&catalog, &settings).await?.iter().map(Listed::id).collect()) };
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
        if self.streamed.needs_pruning() {
            self.streamed.prune(&capture.catalog).await?;
        }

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
            capture.flush(offset).await?;
            let mut waiting = None;
            match self.read(capture, &job).await.map_err(classify) {
                Ok(()) => {}
                Err(error) if error.kind == ErrorKind::Failed => return Err(error),
                Err(error) if error.kind == ErrorKind::Retriable => {
                    waiting = Some(error.message);
                    self.next_attempt = Instant::now() + RETRY_BACKOFF;
                }
                Err(error) => self.abort(capture, &error.message),
            }
            capture.host.set_detail(DELAY_DETAIL, waiting.into());
        }
        Ok(self.is_due(offset))
    }

    async fn may_begin(&mut self, capture: &Capture, job: &Job, offset: &Offset) -> Result<bool> {
        if !job.replaces || capture.queue().read.is_some() {
            return Ok(true);
        }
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
        if let Some(job) = capture.queue().current().filter(|job| job.cause.is_none()) {
            settings.warn(&job.table, "incomplete snapshot", reason);
        }
        capture.queue_mut().finish(Some(reason), &settings.config);
        self.reader = None;
        self.chunk = None;
    }

    fn is_due(&self, offset: &Offset) -> bool {
        self.chunk.as_ref().is_some_and(|chunk| chunk.end <= offset.resume)
    }

    async fn read(&mut self, capture: &mut Capture, job: &Job) -> Result<()> {
        let mut waits = VISIBILITY_WAITS_MS.into_iter().map(Duration::from_millis);
        while let Some(xid) = self.streamed.prune(&capture.catalog).await? {
            sleep(waits.next().ok_or_else(|| Error::retriable(format!("transaction {xid} has not ended")))?).await;
        }
        let mut reader = match self.reader.take() {
            Some(reader) => reader,
            None => Reader::open(capture, job).await?,
        };
        self.chunk = Some(reader.read(&mut capture.queue_mut().progress).await?);
        self.reader = Some(reader);
        Ok(())
    }

    async fn close(&mut self, capture: &mut Capture, offset: &Offset) -> Result<()> {
        self.emit(capture, offset, None).await?;
        let Some(Chunk { progress, .. }) = self.chunk.take() else { return Ok(()) };
        let queue = capture.queue_mut();
        let moved = queue.progress.moved.drain(..).skip(progress.moved.len()).collect();
        queue.progress = Progress { moved, ..progress };
        let is_complete = queue.progress.is_at_end && queue.progress.moved.is_empty();
        if let Some(Reader { table, .. }) = self.reader.take_if(|_| is_complete) {
            let settings = capture.settings.clone();
            let columns = table.definition.columns.iter().map(|column| &column.name);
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

    /// Emits the rows that must precede a change, and notes a row that it moves.
    pub(super) async fn before_change(
        &mut self,
        capture: &mut Capture,
        offset: &Offset,
        table: &Table,
        change: &Change,
    ) -> Result<()> {
        let queue = capture.queue();
        let columns = &table.definition.columns;
        if queue.progress.columns.is_empty() || queue.current().is_none_or(|job| *job.table != *table.id) {
            return self.release(capture, offset, change.table, None).await;
        }

        let position = |name: &String| columns.iter().position(|column| column.name == *name);
        let positions: Option<Vec<usize>> = queue.progress.columns.iter().map(position).collect();
        let old = change.old.as_deref();
        let new = change.new.as_deref();
        let key = |cells: Option<&[Cell]>| row_key(positions.as_ref()?, cells?);
        // An update without an old row has kept its replica identity.
        let has_old_key = positions.iter().flatten().all(|index| columns[*index].is_identity);
        let from = key(old.or(new)).filter(|_| has_old_key);
        let to = key(new.or(old));
        let keys: Option<Vec<RowKey>> = [from.clone(), to.clone()].into_iter().collect();

        self.release(capture, offset, change.table, keys.as_deref()).await?;
        let covered = self.chunk.as_ref().map_or(0, |chunk| chunk.progress.moved.len());
        if from != to
            && new.is_some_and(|cells| cells.contains(&Cell::Unchanged))
            && !to.is_some_and(|to| capture.queue_mut().progress.note_move(from.as_ref(), to, covered))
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
            source.part = capture.queue_mut().count_row();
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
    let kind = match error.message.rsplit_once("(SQLSTATE ").and_then(|(_, code)| code.get(..5)?.split_at_checked(2)) {
        Some(("57", "014")) => return Error::data(format!("{error}; add an index for the filter and the key")),
        None | Some(("08" | "57" | "58", _)) => error.kind,
        Some(("40" | "53", _) | ("55" | "25", "P03")) => ErrorKind::Retriable,
        Some(_) => ErrorKind::Data,
    };
    Error { kind, ..error }
}
