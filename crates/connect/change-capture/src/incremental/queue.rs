//! The tables that wait for an incremental snapshot, and the progress of the first.

use connect_api::{Error, ErrorKind, Result, SourceOffset, Warnings};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::RowKey;
use super::signal::{Action, Request, Signal};
use super::topic::Position;

/// The key of the source offset whose value is the queue as JSON text.
pub(crate) const OFFSET_KEY: &str = "vltava_incremental_snapshot";
const DEBEZIUM_KEY: &str = "incremental_snapshot_collections";

/// These limits keep an offset well within one Kafka record.
const MAX_JOBS_BYTES: usize = 256 << 10;
const MAX_MOVED_BYTES: usize = 32 << 10;
const MAX_MOVED_KEYS: usize = 256;
const MAX_OUTCOMES: usize = 16;
const MAX_TEXT_CHARS: usize = 400;

/// A table to read.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct Job {
    /// The id of the signal.
    pub signal: String,
    pub table: String,
    /// A condition in SQL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub surrogate_key: Option<String>,
    /// When the task received the signal. The snapshot repairs only what happened before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_ms: Option<i64>,
}

/// How far a table has been read.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// The key's columns.
    pub columns: Vec<String>,
    /// What else the order of the rows depends on. The table starts again if it changes.
    pub order: String,
    pub last: Option<RowKey>,
    /// The largest key at the start. Later rows arrive as changes.
    pub maximum: Option<RowKey>,
    pub is_at_end: bool,
    /// Keys to read with the next chunk. See [`Progress::note_move`].
    pub moved: Vec<RowKey>,
    /// How often too many such keys made the table start again.
    pub restarts: u32,
    pub rows: u64,
    pub estimated_rows: i64,
}

impl Progress {
    /// Notes an update that changed a key and lacks a value. It may have moved an unread row out of the unread range.
    /// Returns false if there are too many, so that the table must start again. The open chunk has read the first
    /// `covered` keys.
    pub(crate) fn note_move(&mut self, from: Option<&RowKey>, to: RowKey, covered: usize) -> bool {
        let may_be_unread = !self.is_at_end || from.is_none_or(|from| self.moved.contains(from));
        if may_be_unread && !self.moved.iter().skip(covered).any(|key| *key == to) {
            self.moved.push(to);
        }
        let bytes: usize = self.moved.iter().flatten().map(String::len).sum();
        self.moved.len() <= MAX_MOVED_KEYS && bytes <= MAX_MOVED_BYTES
    }
}

/// The result of a signal's tables so far.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
struct Outcome {
    signal: String,
    rows: u64,
    /// Why a table is incomplete.
    error: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Queue {
    jobs: Vec<Job>,
    pub progress: Progress,
    pub is_paused: bool,
    outcomes: Vec<Outcome>,
    pub topic: Option<Position>,
}

impl Queue {
    /// Debezium stores its keys as serialized Java objects, so its unfinished tables start again.
    pub(crate) fn read(offset: &SourceOffset) -> Result<Queue> {
        if let Some(text) = offset.get(OFFSET_KEY).and_then(Value::as_str) {
            let invalid = |error| Error::fatal(format!("the offset's `{OFFSET_KEY}` is invalid ({error}); remove it"));
            return serde_json::from_str(text).map_err(invalid);
        }
        let text = offset.get(DEBEZIUM_KEY).and_then(Value::as_str).unwrap_or_default();
        let entries: Vec<Value> =
            serde_json::from_str(text).unwrap_or_else(|_| text.split_terminator(',').map(Value::from).collect());
        let job = |entry: &Value| {
            let part = |name: &str| entry[format!("{DEBEZIUM_KEY}_{name}")].as_str().filter(|it| !it.is_empty());
            Job {
                signal: "debezium".to_owned(),
                table: part("id").or(entry.as_str()).unwrap_or_default().replace('"', ""),
                filter: part("additional_condition").map(str::to_owned),
                surrogate_key: part("surrogate_key").map(str::to_owned),
                requested_ms: None,
            }
        };
        Ok(Queue { jobs: entries.iter().map(job).collect(), ..Queue::default() })
    }

    /// The value for [`OFFSET_KEY`]. A connector that never had a signal has none.
    pub(crate) fn write(&self) -> Option<String> {
        serde_json::to_string(self).ok().filter(|_| *self != Queue::default())
    }

    pub(crate) fn current(&self) -> Option<&Job> {
        self.jobs.first()
    }

    /// Returns whether the open chunk must be dropped. `captured` lists the tables. An invalid signal gets a warning,
    /// because failing would stop the stream at it for ever.
    pub(crate) async fn obey(
        &mut self,
        signal: Result<Signal>,
        captured: impl Future<Output = Result<Vec<String>>>,
        warnings: &Warnings,
    ) -> Result<bool> {
        let (id, outcome) = match signal {
            Ok(signal) => (signal.id.clone(), self.apply(&signal, captured, warnings).await),
            Err(error) => (String::new(), Err(error)),
        };
        match outcome {
            Err(error) if error.kind == ErrorKind::Data => {
                tracing::info!(id, %error, "rejected a signal");
                warnings.warn("signal (rejected)", &error);
                self.record(&id, 0, Some(&error.message));
                Ok(false)
            }
            outcome => outcome,
        }
    }

    async fn apply(
        &mut self,
        signal: &Signal,
        captured: impl Future<Output = Result<Vec<String>>>,
        warnings: &Warnings,
    ) -> Result<bool> {
        if !signal.kind.starts_with("snapshot-window") {
            let text = signal.data.as_str().or(signal.data["message"].as_str()).filter(|_| signal.kind == "log");
            tracing::info!(id = signal.id, kind = signal.kind, text, "received a signal");
        }
        match signal.action()? {
            Action::Execute(request) => {
                if request.is_blocking() {
                    warnings.warn("signal (blocking)", "a blocking snapshot runs as an incremental one");
                }
                return self.add(&signal.id, request.jobs(&captured.await?)?).map(|()| false);
            }
            Action::Stop(request) => self.stop(&request)?,
            Action::Pause => self.is_paused = self.current().is_some(),
            Action::Resume => self.is_paused = false,
            Action::Nothing => return Ok(false),
        }
        Ok(true)
    }

    fn add(&mut self, signal: &str, jobs: Vec<Job>) -> Result<()> {
        let requested_ms = Some(Clock::system().now_ms());
        let jobs: Vec<Job> = jobs.into_iter().map(|job| Job { signal: shorten(signal), requested_ms, ..job }).collect();
        if json!([self.jobs, jobs]).to_string().len() > MAX_JOBS_BYTES {
            return Err(Error::data("too many tables would wait for a snapshot; request fewer at a time"));
        }
        self.outcomes.retain(|outcome| outcome.signal != signal);
        self.jobs.extend(jobs);
        Ok(())
    }

    pub(crate) fn stop(&mut self, request: &Request) -> Result<()> {
        let stopped = request.among(&Vec::from_iter(self.jobs.iter().map(|job| job.table.clone())))?;
        for index in (0..self.jobs.len()).rev() {
            if stopped.contains(&self.jobs[index].table) {
                self.remove(index, Some("a signal stopped the snapshot"));
            }
        }
        Ok(())
    }

    /// Ends the current table, whose rows have all been read.
    pub(crate) fn complete(&mut self, warnings: &Warnings) {
        if let Some(Job { table, filter: None, requested_ms: Some(requested_ms), .. }) = self.current() {
            warnings.copied_again(table, *requested_ms);
        }
        self.finish(None);
    }

    /// Ends the current table.
    pub(crate) fn finish(&mut self, error: Option<&str>) {
        if !self.jobs.is_empty() {
            self.remove(0, error);
        }
    }

    fn remove(&mut self, index: usize, error: Option<&str>) {
        let job = self.jobs.remove(index);
        let rows = if index == 0 { std::mem::take(&mut self.progress).rows } else { 0 };
        self.is_paused &= !self.jobs.is_empty();
        tracing::info!(table = job.table, rows, error, "the incremental snapshot of a table has ended");
        self.record(&job.signal, rows, error.map(|error| format!("{}: {error}", job.table)).as_deref());
    }

    /// Adds to a signal's outcome, which keeps its first error.
    pub(crate) fn record(&mut self, signal: &str, rows: u64, error: Option<&str>) {
        let signal = shorten(signal);
        let earlier = self.outcomes.iter().position(|outcome| outcome.signal == signal);
        let earlier = earlier.map(|index| self.outcomes.remove(index)).unwrap_or_default();
        self.outcomes.push(Outcome { signal, rows: earlier.rows + rows, error: earlier.error.or(error.map(shorten)) });
        if self.outcomes.len() > MAX_OUTCOMES {
            self.outcomes.remove(0);
        }
    }

    /// The detail for the task's status.
    pub(crate) fn detail(&self) -> Value {
        match (self.current(), self.outcomes.last()) {
            (Some(job), _) => json!({
                "state": if self.is_paused { "paused" } else { "running" },
                "signal": job.signal,
                "table": job.table,
                "table_rows_read": self.progress.rows,
                "table_rows_estimated": self.progress.estimated_rows,
                "tables_left": self.jobs.len(),
            }),
            (None, Some(Outcome { signal, rows, error })) => {
                let state = if error.is_some() { "aborted" } else { "completed" };
                json!({"state": state, "signal": signal, "rows_read": rows, "error": error})
            }
            (None, None) => Value::Null,
        }
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

/// The number of rows that a signal's incremental snapshot has read, or why it is incomplete. It is `None` until the
/// source offset shows the end of all its tables.
pub fn snapshot_outcome(offset: &SourceOffset, signal: &str) -> Option<Result<u64>> {
    let queue = Queue::read(offset).ok().filter(|queue| queue.jobs.iter().all(|job| job.signal != signal))?;
    let outcome = queue.outcomes.into_iter().find(|outcome| outcome.signal == signal)?;
    Some(outcome.error.map_or(Ok(outcome.rows), |error| Err(Error::data(error))))
}
