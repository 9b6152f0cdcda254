//! Starts a query on its own thread, and hands its results to the caller.
//!
//! A *standing* query runs its statement again at the end of each *step*, a fixed interval, over a window of recent
//! records. An *alert* is a standing query that reports a row only if the previous step had none with the same `_key`.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};

use crate::alerts::Alerts;
use crate::engine::Engine;
use crate::error::Result;
use crate::held_rows::HeldRows;
use crate::session::Session;
use crate::table::Table;
use crate::{Cluster, Column, Error, ErrorKind, Options, Position, Schedule, Value, engine, sandbox, standing};

/// The events that wait for the caller.
const BUFFERED_EVENTS: usize = 64;

/// What to run.
#[derive(Clone, Debug)]
pub enum Task {
    /// A statement, over the records that exist at its start.
    Once(String),
    /// A statement, after each step.
    Standing(String, Schedule),
    /// No run: it reports the errors and warnings with which the same standing query would start.
    Check(String, Schedule),
    /// No statement: it reports the [columns](Event::Table) of a table.
    Describe(String),
}

/// What a query reports.
#[derive(Clone, Debug)]
pub enum Event {
    /// The query reads this table. It comes before the table's first row is read.
    Table {
        /// The topic, without `@latest`.
        topic: String,
        /// Whether the table has only the latest value of each key.
        is_latest: bool,
        /// The table's columns.
        columns: Vec<Column>,
    },
    /// The names of the result's columns, which are unique. It comes before the first row, and again if a standing query's
    /// topic has got its first records.
    Columns(Vec<String>),
    /// For each of those columns, whether its integers are times in milliseconds. It follows [`Event::Columns`].
    TimeColumns(Vec<bool>),
    /// A row of the result. The result is complete only if the run ends without an error.
    Row(Vec<Value>),
    /// A run is taking a while.
    Progress {
        /// The records that it has read.
        records: u64,
        /// The offsets that its scans cover so far. Compaction and transactions leave offsets without records.
        offsets: u64,
    },
    /// Something that may make the result differ from what the user expects.
    Warning(String),
    /// The statement has read a masked value. It can come again for the same column.
    Masked {
        /// The table's name.
        table: String,
        /// The column's name.
        column: String,
    },
    /// Why the query waits for records. It holds until [`Event::Resolved`], or until the query ends.
    Waiting(String),
    /// The wait with this text has ended.
    Resolved(String),
    /// A run has skipped records with unreadable values.
    Skipped {
        /// How many, without those that the runs of earlier windows have counted.
        count: u64,
        /// The position and the fault of the first.
        first: String,
    },
    /// A standing query starts to run for the window that ends at this time.
    StepStart(i64),
    /// A standing query has reported all rows of a step.
    Step(Step),
}

/// The end of a step.
#[derive(Clone, Debug)]
pub struct Step {
    /// The times of its window. `None` if the statement has not run, and only the position is new.
    pub window_ms: Option<Range<i64>>,
    /// How long ago the following step was due. It is 0 for a query that keeps up.
    pub behind_ms: i64,
    /// Whether the statement has not run because the step waits for an open transaction.
    pub is_held_back: bool,
    /// Whether the statement cannot run before a topic has its first record.
    pub lacks_input: bool,
    /// Where the query resumes after these rows.
    pub position: Position,
}

/// A running query. Dropping it cancels the query.
pub struct Run {
    events: mpsc::Receiver<Result<Event>>,
    /// Completes when the query's thread ends. `None` once that was seen.
    ended: Option<oneshot::Receiver<()>>,
    /// The events pass through these two, if the options ask for them, and then wait in `ready`.
    alerts: Option<Alerts>,
    held_rows: Option<HeldRows>,
    ready: VecDeque<Event>,
}

impl Run {
    /// Starts the task. The current runtime does its I/O, and must outlive it: see [`Run::stop`].
    ///
    /// With `is_background`, the query takes only the CPU time that the rest of the machine leaves.
    pub fn start(cluster: Cluster, options: Options, task: Task, is_background: bool) -> Result<Run> {
        let schedule = match &task {
            Task::Standing(_, schedule) | Task::Check(_, schedule) => Some(schedule),
            Task::Once(_) | Task::Describe(_) => None,
        };
        // `position` is where an earlier run has ended. It has the keys of that run's last step, so a resumed alert
        // does not report them again.
        let alerts = schedule.filter(|_| options.is_alert).map(|schedule| Alerts::new(schedule.position.as_ref()));
        // Held rows wait for the end of their step, so that a step which is repeated after an outage gives no row
        // twice.
        let held_rows = (schedule.is_some() && options.waits_through_outages).then(HeldRows::default);

        let (sender, events) = mpsc::channel(BUFFERED_EVENTS);
        // The session is the state of the query's thread. It sends the events to `events`.
        let session = Arc::new(Session::new(cluster, options, sender));
        let ended = on_own_thread(move || {
            if is_background {
                // A failure is ignored, because the query still works with the usual priority.
                let _ = runtime::lower_thread_priority();
            }
            if let Err(error) = perform(&session, task) {
                // This fails only if the caller has left.
                let _ = session.send(Err(error));
            }
        })?;
        Ok(Run { events, ended: Some(ended), alerts, held_rows, ready: VecDeque::new() })
    }

    /// The next event, or `None` after the last. It is safe to cancel.
    pub async fn next(&mut self) -> Result<Option<Event>> {
        // An event can be dropped or held back on its way to `ready`, and can also release several others.
        while self.ready.is_empty() {
            let Some(event) = self.receive().await? else { break };
            let event = match &mut self.alerts {
                Some(alerts) => alerts.filter(event, &mut self.ready)?,
                None => Some(event),
            };
            match (event, &mut self.held_rows) {
                (Some(event), Some(held_rows)) => held_rows.take(event, &mut self.ready)?,
                (event, _) => self.ready.extend(event),
            }
        }
        Ok(self.ready.pop_front())
    }

    /// The next event from the query's thread, or `None` once that has ended normally.
    async fn receive(&mut self) -> Result<Option<Event>> {
        if let Some(event) = self.events.recv().await {
            return event.map(Some);
        }
        // A panic closes the channel too, and must not look like the end of a complete result.
        let Some(ended) = &mut self.ended else { return Ok(None) };
        let outcome = ended.await;
        self.ended = None;
        outcome.map(|()| None).map_err(|_| internal_error())
    }

    /// Whether [`Run::next`] would have to wait.
    pub fn is_idle(&self) -> bool {
        self.ready.is_empty() && self.events.is_empty()
    }

    /// Cancels the query, and waits until it no longer uses the runtime.
    pub async fn stop(mut self) {
        self.events.close();
        if let Some(ended) = self.ended.take() {
            // The outcome no longer matters.
            let _ = ended.await;
        }
    }
}

/// Finds the mistakes in a statement that show without its topics.
pub async fn check_syntax(text: String) -> Result<()> {
    on_own_thread(move || engine::check_syntax(&text))?.await.unwrap_or_else(|_| Err(internal_error()))
}

/// Runs the work on a new thread, whose stack is large enough for SQLite. The receiver gets no value after a panic.
fn on_own_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<oneshot::Receiver<T>> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("sql-query".to_owned()).stack_size(sandbox::STACK_BYTES);
    let started = thread.spawn(move || _ = sender.send(work()));
    started.map_err(|error| Error::new(ErrorKind::Unavailable, format!("cannot start the query's thread: {error}")))?;
    Ok(receiver)
}

fn internal_error() -> Error {
    Error::invalid("the query has stopped because of an internal error")
}

/// Runs the task on the query's thread. Its results go to the caller as events.
fn perform(session: &Arc<Session>, task: Task) -> Result<()> {
    // This starts the time limit, and resets the counts of what was read.
    session.start_run();
    match task {
        Task::Once(text) => {
            let mut engine = Engine::new(session, text)?;
            // Binding opens the statement's topics as tables. A query that runs once has no position to resume from.
            engine.bind(&Position::default())?;
            // The range gives the values of `:start` and `:end`, which are 1970 and now unless the options have times.
            let times_ms = session.options.times_ms();
            let end_ms = if times_ms.end == i64::MAX { session.clock.now_ms() } else { times_ms.end };
            engine.prepare()?.run(times_ms.start.max(0)..end_ms).map(drop)
        }
        Task::Standing(text, schedule) => standing::run(session, &text, &schedule),
        Task::Check(text, schedule) => standing::check(session, &text, &schedule),
        // Opening a table reports its columns. The empty list says that no earlier run has used any field.
        Task::Describe(name) => Table::open(session, &name, &[]).map(drop),
    }
}
