//! The tables that wait for an incremental snapshot, and the progress of the first.
//!
//! A copy is a table that a sink builds from the events. A job that replaces rows is called a read. Its marks are
//! headers on the table's events and a record at its end, by which copies find and remove the rows that the read lacks.
//! A condition is a stored report that copies differ from their table. `copy_differs` raises one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Not;

use config::shell_word;
use connect_api::read::{End, Part};
use connect_api::{Config, Error, ErrorKind, Record, Result, SourceOffset};
use runtime::Clock;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::repairs::{Cause, Effect};
use super::routes::{Route, route};
use super::signal::{Action, Request, Signal};
use super::topic::Position;
use super::{AUTO_REPAIR, RowKey};
use crate::debezium::envelopes::{now_us, read_end};
use crate::debezium::packed::checksum;

/// The key of the source offset whose value is the queue as JSON text.
pub(crate) const OFFSET_KEY: &str = "vltava_incremental_snapshot";
/// The key under which Debezium's offsets list the unfinished tables.
const DEBEZIUM_KEY: &str = "incremental_snapshot_collections";

/// These limits keep an offset well within one Kafka record.
const MAX_JOBS_BYTES: usize = 256 << 10;
const MAX_MOVED_BYTES: usize = 32 << 10;
const MAX_MOVED_KEYS: usize = 256;
const MAX_OUTCOMES: usize = 16;
const MAX_TEXT_CHARS: usize = 400;
pub(super) const MAX_DUE_TABLES: usize = 1024;
const MAX_REMEMBERED_TABLES: usize = 512;
/// A loss id identifies a restore or a failover of the cluster. A cluster returns to an earlier loss id when the mirror
/// of a failover is deleted.
const MAX_REMEMBERED_LOSSES: usize = 8;
const MAX_OUTCOME_TOPICS: usize = 32;
/// Each start of a read repeats the rows of the last one in the topic.
const MAX_KEYLESS_STARTS: u32 = 8;

/// The error of a job whose table no longer exists.
pub(crate) const GONE: &str = "the table was dropped or renamed, or is no longer captured";
const UNFINISHED: &str =
    "a new read of this table without a key has not ended, so copies can have rows twice or lack new ones";
const UNAPPLIED: &str = "a new read of this table has not ended, so copies can keep deleted rows, and values of a new type in a further column";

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
    /// Copies remove the rows that it does not read.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub replaces: bool,
    /// Why the connector itself has requested it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cause: Option<Cause>,
}

/// The marks of the current job, if that replaces rows and has begun.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
pub(crate) struct Read {
    pub id: i64,
    /// The rows that it has emitted.
    pub rows: u64,
    /// The checksum of the table's definition.
    definition: u32,
    has_key: bool,
    /// How often the job has begun, apart from the starts that emitted no row.
    starts: u32,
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
    /// Notes an update that changed a key and lacks a TOAST value. It may have moved an unread row out of the unread
    /// range. Returns false if there are too many, so that the table must start again. The open chunk, which is read
    /// but not yet emitted, has the rows of the first `covered` keys in `moved`.
    pub(crate) fn note_move(&mut self, from: Option<&RowKey>, to: RowKey, covered: usize) -> bool {
        // At the end of the table, a row can be unread only if its old key is unknown, or still waits in `moved`.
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
    /// The first topics whose rows it has replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    topics: Vec<String>,
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
#[serde(default)]
pub(crate) struct Queue {
    jobs: Vec<Job>,
    pub progress: Progress,
    pub is_paused: bool,
    outcomes: Vec<Outcome>,
    /// The position in the Kafka topic of signals.
    pub topic: Option<Position>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub read: Option<Read>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_read_id: Option<i64>,
    /// The tables that `auto.repair` will read, and that have no job yet.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) due: BTreeMap<String, Cause>,
    /// The tables that become due later, each with that time in milliseconds since 1970. Their events announce no read.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) later: BTreeMap<String, (i64, Cause)>,
    /// The last tables that were dropped or renamed, the oldest first. `DATABASE.` stands for all tables of a database.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    gone: VecDeque<String>,
    /// The tables whose key has changed, which a condition has reported. Their events have [`Part::Reported`].
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    rekeyed: BTreeSet<String>,
    /// The tables whose announced read is left to a user. It stays due, so that no event before it stops a copy.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    postponed: BTreeSet<String>,
    /// The last loss ids of the cluster that the connector has acted on, the oldest first.
    #[serde(skip_serializing_if = "VecDeque::is_empty")]
    losses: VecDeque<String>,
}

impl Queue {
    /// The queue in a source offset, which may be Debezium's. Debezium stores its keys as serialized Java objects, so
    /// its unfinished tables start again.
    pub(crate) fn read(offset: &SourceOffset) -> Result<Queue> {
        if let Some(text) = offset.get(OFFSET_KEY).and_then(Value::as_str) {
            let invalid = |error| Error::fatal(format!("the offset's `{OFFSET_KEY}` is invalid ({error}); remove it"));
            return serde_json::from_str(text).map_err(invalid);
        }

        // Debezium's list of tables is either a JSON array or names with commas between them.
        let text = offset.get(DEBEZIUM_KEY).and_then(Value::as_str).unwrap_or_default();
        let entries: Vec<Value> =
            serde_json::from_str(text).unwrap_or_else(|_| text.split_terminator(',').map(Value::from).collect());
        let job = |entry: &Value| {
            let part = |name: &str| entry[format!("{DEBEZIUM_KEY}_{name}")].as_str().filter(|text| !text.is_empty());
            Job {
                signal: "debezium".to_owned(),
                table: part("id").or(entry.as_str()).unwrap_or_default().replace('"', ""),
                filter: part("additional_condition").map(str::to_owned),
                surrogate_key: part("surrogate_key").map(str::to_owned),
                ..Job::default()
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

    /// Applies a signal. Returns whether the open chunk, the rows that were read but not yet emitted, must be dropped.
    /// `captured` lists the tables. An invalid signal gets only a warning, because an error would stop the stream at
    /// that signal forever.
    pub(crate) async fn obey(
        &mut self,
        signal: Result<Signal>,
        captured: impl Future<Output = Result<Vec<String>>>,
        config: &Config,
    ) -> Result<bool> {
        let (id, outcome) = match signal {
            Ok(signal) => (signal.id.clone(), self.apply(&signal, captured, config).await),
            Err(error) => (String::new(), Err(error)),
        };
        match outcome {
            // The kind `Data` means that the signal itself is invalid. Its outcome has no rows.
            Err(error) if error.kind == ErrorKind::Data => {
                tracing::info!(id, %error, "rejected a signal");
                config.warnings().warn("signal (rejected)", &error);
                self.record(&id, 0, Some(&error.message));
                Ok(false)
            }
            outcome => outcome,
        }
    }

    /// Changes the queue as a signal requests. Returns true after a stop, a pause or a resume, which drop the open
    /// chunk.
    async fn apply(
        &mut self,
        signal: &Signal,
        captured: impl Future<Output = Result<Vec<String>>>,
        config: &Config,
    ) -> Result<bool> {
        // Debezium's watermarks, which it writes around each chunk, are not logged.
        if !signal.kind.starts_with("snapshot-window") {
            let text = signal.data.as_str().or(signal.data["message"].as_str()).filter(|_| signal.kind == "log");
            tracing::info!(id = signal.id, kind = signal.kind, text, "received a signal");
        }
        match signal.action()? {
            Action::Execute(request) => {
                if request.is_blocking() {
                    config.warnings().warn("signal (blocking)", "a blocking snapshot runs as an incremental one");
                }
                // New jobs go to the end of the queue, so the open chunk stays valid.
                return self.add(&signal.id, request.jobs(config, &captured.await?)?).map(|()| false);
            }
            Action::Stop(request) => self.stop(&request, config)?,
            Action::Pause => self.is_paused = self.current().is_some(),
            Action::Resume => self.is_paused = false,
            Action::Nothing => return Ok(false),
        }
        Ok(true)
    }

    /// Appends the jobs of a signal, unless the queue would become too large for the offset.
    fn add(&mut self, signal: &str, jobs: Vec<Job>) -> Result<()> {
        let requested_ms = Some(Clock::system().now_ms());
        let signal = shorten(signal);
        let jobs: Vec<Job> = jobs.into_iter().map(|job| Job { signal: signal.clone(), requested_ms, ..job }).collect();
        if json!([self.jobs, jobs]).to_string().len() > MAX_JOBS_BYTES {
            return Err(Error::data("too many tables would wait for a snapshot; request fewer at a time"));
        }
        // A signal id can be used again, and its earlier outcome must not count for this request.
        self.outcomes.retain(|outcome| outcome.signal != signal);
        self.jobs.extend(jobs);
        Ok(())
    }

    /// Requests a read of a table. It returns the cause if too many tables wait.
    pub(super) fn make_due(&mut self, table: &str, cause: Cause) -> Result<(), Cause> {
        let is_full = self.due.len() + self.jobs.len() >= MAX_DUE_TABLES;
        // A read that has begun may have passed the affected rows, so it cannot serve this request. A job that waits
        // can, and then counts as requested now.
        let begun = usize::from(self.read.is_some());
        let waiting = self.jobs.iter_mut().skip(begun).find(|job| job.table == table && job.cause.is_some());
        let known = match waiting {
            Some(job) => {
                job.requested_ms = Some(Clock::system().now_ms());
                job.cause.as_mut()
            }
            None => self.due.get_mut(table),
        };

        match known {
            // Keep the cause with the more serious effect. One that stands for a snapshot always wins, because it lifts
            // the size limit.
            Some(known) if known.effect < cause.effect || cause.is_snapshot => *known = cause,
            Some(_) => {}
            None if is_full => return Err(cause),
            None => _ = self.due.insert(table.to_owned(), cause),
        }
        Ok(())
    }

    /// Appends a read that `auto.repair` has requested. Its signal id is `auto.repair`.
    pub(super) fn add_repair(&mut self, table: String, cause: Cause) {
        tracing::info!(table, cause = cause.message, "reading a table again");
        self.outcomes.retain(|outcome| outcome.signal != AUTO_REPAIR);
        self.jobs.push(Job {
            signal: AUTO_REPAIR.to_owned(),
            table,
            requested_ms: Some(Clock::system().now_ms()),
            replaces: true,
            cause: Some(cause),
            ..Job::default()
        });
    }

    /// Whether the cluster has been restored or has failed over since this queue was stored.
    pub(crate) fn is_older_than(&self, loss_id: &str) -> bool {
        self.losses.iter().all(|known| known != loss_id)
    }

    pub(super) fn note_loss(&mut self, loss_id: String) {
        if self.losses.len() >= MAX_REMEMBERED_LOSSES {
            self.losses.pop_front();
        }
        self.losses.push_back(loss_id);
    }

    /// Remembers that a table or a database was dropped or renamed, so that a new table with that name gets a read.
    pub(super) fn note_gone(&mut self, table: &str) {
        // Remove an earlier entry, so that the name counts as the newest.
        self.take_gone(table);
        if self.gone.len() == MAX_REMEMBERED_TABLES {
            self.gone.pop_front();
        }
        self.gone.push_back(table.to_owned());
    }

    /// Returns whether the table was gone.
    pub(super) fn take_gone(&mut self, table: &str) -> bool {
        let position = self.gone.iter().position(|gone| gone == table);
        position.and_then(|position| self.gone.remove(position)).is_some()
    }

    /// Whether the table's whole database was dropped earlier.
    pub(super) fn has_lost_database(&self, table: &str) -> bool {
        self.gone.iter().any(|gone| gone.ends_with('.') && table.starts_with(gone))
    }

    /// Notes that a table's key has changed, and that a condition says so. Its copies then need not raise their own.
    pub(crate) fn note_new_key(&mut self, table: &str) {
        if self.rekeyed.len() < MAX_REMEMBERED_TABLES {
            self.rekeyed.insert(table.to_owned());
        }
    }

    /// The header for a change of this table. It says that a read is running, that one is due, or that a new key was
    /// reported. `None` if none of these applies.
    #[inline]
    pub(crate) fn part_of(&self, table: &str) -> Option<Part> {
        if let Some(read) = self.read.as_ref().filter(|_| self.current().is_some_and(|job| job.table == table)) {
            return Some(Part::Change(read.id));
        }
        // Copies rely on a read that events announce. That of a table that was only rewritten can be dropped silently.
        // `Effect::Rewritten` is the mildest effect: the copies are probably still equal.
        let is_announced = |cause: &Cause| cause.effect > Effect::Rewritten;
        let is_due = |job: &Job| job.replaces && job.table == table && job.cause.as_ref().is_none_or(is_announced);
        if self.jobs.iter().any(is_due)
            || self.due.get(table).is_some_and(is_announced)
            || self.postponed.contains(table)
        {
            return Some(Part::Due);
        }
        self.rekeyed.contains(table).then_some(Part::Reported)
    }

    /// Starts the marks of the current job, or continues them. The table starts again with another id if its definition
    /// has changed, or if it has no key by which to continue.
    pub(crate) fn begin_read(&mut self, definition: &str, has_key: bool) -> Result<()> {
        let definition = checksum(definition);
        if has_key && self.read.as_ref().is_some_and(|read| read.definition == definition) {
            return Ok(());
        }
        // Without a key, each start repeats the rows in the topic, so the starts are limited.
        let starts = self.read.as_ref().map_or(1, |read| read.starts + u32::from(read.rows > 0));
        if !has_key && starts > MAX_KEYLESS_STARTS {
            return Err(Error::data("it has no key, and its read was interrupted too often, as by waits for Kafka"));
        }

        // The id is the time, but it increases even if the clock goes back.
        let id = now_us().max(self.last_read_id.map_or(0, |last| last.saturating_add(1)));
        self.last_read_id = Some(id);
        // This read has all changes so far.
        if let Some(job) = self.jobs.first() {
            self.later.remove(&job.table);
        }
        self.read = Some(Read { id, rows: 0, definition, has_key, starts });
        self.progress = Progress::default();
        Ok(())
    }

    /// Makes an open read start again with another id. Otherwise copies would remove the rows that a full snapshot repeats
    /// without marks.
    pub(crate) fn abandon_read(&mut self) {
        if self.read.take().is_some() {
            self.progress = Progress::default();
        }
    }

    /// The queue for a starting task. The task may repeat its first rows, and copies count those again. If the worker
    /// may drop records, copies could then mistake an incomplete read for a complete one.
    pub(crate) fn resume(offset: &SourceOffset, config: &Config) -> Result<Queue> {
        let mut queue = Queue::read(offset)?;
        if may_drop_records(config) {
            queue.abandon_read();
        }
        Ok(queue)
    }

    /// Counts a row of the current job, and returns its header.
    pub(crate) fn count_row(&mut self) -> Option<Part> {
        let read = self.read.as_mut()?;
        read.rows += 1;
        Some(Part::Row(read.id))
    }

    /// Removes the jobs of the tables that a `stop-snapshot` signal names, or all jobs if it names none.
    fn stop(&mut self, request: &Request, config: &Config) -> Result<()> {
        let stopped = request.among(&Vec::from_iter(self.jobs.iter().map(|job| job.table.clone())))?;
        for index in (0..self.jobs.len()).rev() {
            if stopped.contains(&self.jobs[index].table) {
                self.remove(index, Some("a signal stopped the snapshot"), config);
            }
        }
        Ok(())
    }

    /// Ends the current job, whose rows have all been read. Returns the record that ends its marks, if it has one.
    /// `source` has the name-value pairs for that record's `source` object. They name the table as its events do, and
    /// the pair `absent` lists the fields that earlier events may have had and the rows of this read lack.
    pub(crate) fn complete(&mut self, config: &Config, source: &[(&str, &str)]) -> Option<Record> {
        let job = self.current()?.clone();
        // `finish` takes the open read, which only a job that replaces rows has.
        let read = self.read.clone();
        let error = None;
        self.finish(error, config);
        // A table in `rekeyed` has a new key, and one in `postponed` still needs a read that has failed. Only a job
        // that replaces rows repairs those, because it removes the rows with an old key and gives the columns their new
        // types.
        let is_repair = job.replaces || !(self.rekeyed.contains(&job.table) || self.postponed.contains(&job.table));
        // An unfiltered snapshot ends the conditions that were raised for the table before the snapshot was requested.
        if let Some(requested_ms) = job.requested_ms.filter(|_| job.filter.is_none() && is_repair) {
            config.warnings().copied_again(&job.table, requested_ms);
            self.rekeyed.remove(&job.table);
            self.postponed.remove(&job.table);
        }

        // Only a job that replaces rows has an end record. `route` computes the table's topic after the connector's
        // transforms. It gives none for an outbox table, or if a transform may drop records, keep deleted rows or
        // choose a topic for each record.
        let (Some(Read { id, rows, has_key, .. }), Route::Topic(topic)) = (read, route(config, &job.table)) else {
            return None;
        };
        // A job with a cause comes from `auto.repair`. `repaired` logs and counts it as an automatic repair.
        if let Some(cause) = &job.cause {
            config
                .warnings()
                .repaired(format_args!("has read the {rows} rows of {} again: {}", job.table, cause.message));
        }
        // `finish` has made this signal's outcome the last one.
        if let Some(outcome) = self.outcomes.last_mut().filter(|outcome| outcome.topics.len() < MAX_OUTCOME_TOPICS) {
            outcome.topics.push(topic.clone());
        }

        // A copy that has missed rows of the read tells the user to run `vltava connect snapshot` with these arguments,
        // the connector's name and the table.
        let arguments = [config.text("name"), &job.table].map(shell_word).join(" ");
        // `count` states whether `rows` is the number of rows that the topic has received. Only if it is exact may a
        // copy attribute missing rows to compaction.
        let count = if may_drop_records(config) { "upper bound" } else { "exact" };
        // As in Debezium's events, `source.name` is the topic prefix.
        let connector = [("name", config.text("topic.prefix")), ("snapshot", &arguments), ("count", count)];
        let source =
            source.iter().chain(&connector).map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        Some(read_end(topic, &End { id, rows, signal: job.signal, has_key, source }))
    }

    /// Ends the current table.
    pub(crate) fn finish(&mut self, error: Option<&str>, config: &Config) {
        if !self.jobs.is_empty() {
            self.remove(0, error, config);
        }
    }

    /// Removes a job, and adds its result to its signal's outcome. After an `error`, it reports that copies may differ.
    fn remove(&mut self, index: usize, error: Option<&str>, config: &Config) {
        let job = self.jobs.remove(index);
        // Only the first job has progress and an open read.
        let rows = if index == 0 { std::mem::take(&mut self.progress).rows } else { 0 };
        let read = self.read.take_if(|_| index == 0);
        self.is_paused &= !self.jobs.is_empty();
        tracing::info!(table = job.table, rows, error, "the incremental snapshot of a table has ended");
        self.record(&job.signal, rows, error.map(|error| format!("{}: {error}", job.table)).as_deref());

        // A job with a cause comes from `auto.repair`. If its table is gone, a read follows when the name returns.
        // After another error, the read is left to a user.
        match (error, &job.cause) {
            (Some(GONE), Some(_)) => self.note_gone(&job.table),
            (Some(error), Some(cause)) => {
                // Depending on the cause's effect, this raises a condition, warns, or does nothing.
                cause.raise(config, &job.table, Some(error));
                if cause.effect > Effect::Rewritten && self.postponed.len() < MAX_REMEMBERED_TABLES {
                    self.postponed.insert(job.table.clone());
                }
            }
            _ => {}
        }

        // A read that ends early leaves the copies with rows that they would have removed at its end.
        if !job.replaces || error.is_none_or(|error| error == GONE) {
            return;
        }
        let (kind, message) = match (read, job.cause.map(|cause| cause.effect)) {
            (Some(read), _) if !read.has_key => ("repeated", UNFINISHED),
            // Events have announced the read, and no cause has raised a condition.
            (Some(_), Some(Effect::Rewritten)) | (_, None) => ("unfinished", UNAPPLIED),
            _ => return,
        };
        // The arguments are the condition's key, and the table that a snapshot must read to end it.
        config.warnings().copy_differs(&format!("{} ({kind})", job.table), Some(&job.table), message);
    }

    /// Adds to a signal's outcome, which keeps its first error.
    pub(crate) fn record(&mut self, signal: &str, rows: u64, error: Option<&str>) {
        let signal = shorten(signal);
        let earlier = self.outcomes.iter().position(|outcome| outcome.signal == signal);
        let earlier = earlier.map(|index| self.outcomes.remove(index)).unwrap_or_default();
        let error = earlier.error.or(error.map(shorten));
        self.outcomes.push(Outcome { signal, rows: earlier.rows + rows, error, topics: earlier.topics });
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
                "tables_left": self.jobs.len() + self.due.len(),
            }),
            (None, _) if !self.due.is_empty() => {
                json!({"state": "due", "signal": AUTO_REPAIR, "table": self.due.keys().next(), "tables_left": self.due.len()})
            }
            (None, Some(Outcome { signal, rows, error, .. })) => {
                let state = if error.is_some() { "aborted" } else { "completed" };
                json!({"state": state, "signal": signal, "rows_read": rows, "error": error})
            }
            (None, None) => Value::Null,
        }
    }
}

/// Whether the worker may skip records that it cannot convert or send.
fn may_drop_records(config: &Config) -> bool {
    config.text("errors.tolerance").trim().eq_ignore_ascii_case("all")
}

pub(super) fn shorten(text: &str) -> String {
    text.chars().take(MAX_TEXT_CHARS).collect()
}

/// The number of rows that a signal's incremental snapshot has read, or why it is incomplete. It is `None` until the
/// source offset shows the end of all its tables.
pub fn snapshot_outcome(offset: &SourceOffset, signal: &str) -> Option<Result<u64>> {
    let signal = shorten(signal);
    let queue = Queue::read(offset).ok().filter(|queue| queue.jobs.iter().all(|job| job.signal != signal))?;
    let outcome = queue.outcomes.into_iter().find(|outcome| outcome.signal == signal)?;
    Some(outcome.error.map_or(Ok(outcome.rows), |error| Err(Error::data(error))))
}

/// The topics in which a signal's snapshot has replaced rows, or the first ones of many.
pub fn replaced_topics(offset: &SourceOffset, signal: &str) -> Vec<String> {
    let signal = shorten(signal);
    let outcomes = Queue::read(offset).unwrap_or_default().outcomes;
    outcomes.into_iter().filter(|outcome| outcome.signal == signal).flat_map(|outcome| outcome.topics).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outcome_of_a_long_signal_id_is_found() {
        let signal = "s".repeat(MAX_TEXT_CHARS + 1);
        let mut queue = Queue::default();
        queue.record(&signal, 3, None);
        let mut offset = SourceOffset::new();
        offset.insert(OFFSET_KEY.to_owned(), Value::from(serde_json::to_string(&queue).unwrap()));
        assert!(matches!(snapshot_outcome(&offset, &signal), Some(Ok(3))));
    }
}
