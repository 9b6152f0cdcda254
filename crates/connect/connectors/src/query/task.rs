//! Collects the rows of each step into a batch.
//!
//! A step is a period of `every.ms`, after which the query's statement runs. A `Run` is the running query, which
//! reports the rows of one step after another as events. A position says where the query resumes after a step.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    Bytes, Data, Error, Record, Result, Retrying, SourceBatch, SourceTask, TaskContext, TaskHost, Text, Warnings,
    async_trait, json,
};
use formats::client::Client;
use tokio::time::{Instant, Interval, MissedTickBehavior};
use topic_sql::{Cluster, ErrorKind, Event, Limits, Options, Output, Run, Schedule, Step, Task, Value};
use vltava_client::Admin;
use vltava_client::environment::clock;

use super::interrupted::InterruptedRun;
use super::offsets;

/// One run shares the worker with other connectors.
const LIMITS: Limits = Limits { memory_bytes: 256 << 20, disk_bytes: 1 << 30, time: Some(Duration::from_mins(10)) };
/// A step's rows are held until its end.
const MAX_STEP_BYTES: usize = 64 << 20;
/// The query has a warning at this delay, or at two steps if that is more.
const BEHIND_MS: i64 = 30_000;
const BEHIND_KEY: &str = "every.ms (behind)";
/// Between two steps, the delay is updated this often.
const TICK: Duration = Duration::from_secs(1);
/// While a due step reports nothing, the query looks for offline partitions of its topics this often.
const OFFLINE_CHECK_INTERVAL: Duration = Duration::from_secs(10);
const OFFLINE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct QueryTask {
    host: Arc<dyn TaskHost>,
    warnings: Warnings,
    /// The client with which the query reads its topics.
    admin: Admin,
    /// The Schema Registry client. `None` if neither the connector nor the worker configures a registry.
    registry: Option<Client>,
    /// The SQL statement.
    text: String,
    options: Options,
    /// When the query runs, and where it starts. Its position is that of the last batch, and `None` for a new query.
    schedule: Schedule,
    /// The topic to which the rows are written.
    topic: Text,
    /// `None` before the first poll and after an error or an interruption.
    run: Option<Run>,
    interrupted_run: Option<InterruptedRun>,
    columns: Vec<String>,
    /// The rows of the step that is running.
    rows: Vec<Vec<Value>>,
    row_bytes: usize,
    /// When the next step is due. `None` while a topic has no records.
    due_ms: Option<i64>,
    /// When the run last reported a position.
    reported_at: Instant,
    ticks: Interval,
    /// The delay after the previous step. With `i64::MAX`, the next delay counts as catching up.
    behind_ms: i64,
    /// The delay that the warning names, or 0.
    warned_behind_ms: i64,
    /// Raises a condition, which is a problem that the cluster's health report shows, while the delay is long.
    keeping_up: Retrying,
    /// The warnings that say what the run waits for, by key.
    waits: BTreeMap<String, String>,
    /// The topics that the query reads.
    inputs: BTreeSet<String>,
    inputs_checked_at: Instant,
    has_offline_input: bool,
}

impl QueryTask {
    /// Loads the stored position. The query itself starts at the first poll.
    pub(super) async fn start(context: TaskContext) -> Result<QueryTask> {
        let config = &context.connector.config;
        let mut schedule = super::schedule(config)?;
        let stored = context.host.offset(&offsets::partition()).await?;
        schedule.position = stored.as_ref().map(offsets::read).transpose().map_err(Error::fatal)?;

        // A tolerated invalid value, such as text in a sum, counts as null, whereas `skips_errors` skips a whole record
        // that cannot be read. An alert reports a row only if the previous step had none with the same key. Untyped
        // JSON is not converted to its schema's types, so that an existing connector keeps the types in its topic.
        let options = Options {
            tolerates_invalid_values: !config.text(super::INVALID_VALUES).eq_ignore_ascii_case("fail"),
            text_columns: config.list("text.columns").into_iter().map(str::to_owned).collect(),
            skips_errors: config
                .get("errors.tolerance")
                .is_some_and(|tolerance| tolerance.trim().eq_ignore_ascii_case("all")),
            is_alert: config.flag("alert"),
            limits: LIMITS,
            has_untyped_json: !config.flag("typed.json"),
            ..Options::default()
        };
        // A new query may take long to find its first position. Its first due time is therefore computed from the
        // current time, so that the worker's metric of the due time shows that delay too.
        let end_ms = schedule.position.as_ref().map_or_else(|| clock().now_ms(), |position| position.end_ms);
        let due_ms = Some(schedule.next_due_ms(end_ms));
        context.host.set_due_ms(due_ms);
        let mut ticks = tokio::time::interval(TICK);
        // Ticks are awaited only during a poll. With `Delay`, those missed between two polls do not fire in a burst.
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // `reader` is a client of the worker's cluster, with the credentials that a sink's consumer would have.
        Ok(QueryTask {
            warnings: config.warnings().clone(),
            admin: context.host.reader()?,
            registry: super::registry(&context.connector)?,
            text: config.text("query").to_owned(),
            options,
            schedule,
            topic: config.text("topic").into(),
            host: context.host,
            run: None,
            interrupted_run: None,
            columns: Vec::new(),
            rows: Vec::new(),
            row_bytes: 0,
            due_ms,
            reported_at: Instant::now(),
            ticks,
            behind_ms: i64::MAX,
            warned_behind_ms: 0,
            keeping_up: config.warnings().retrying_in_background("run its steps on time"),
            waits: BTreeMap::new(),
            inputs: BTreeSet::new(),
            inputs_checked_at: Instant::now(),
            has_offline_input: false,
        })
    }

    /// Starts the query at the position of the last batch, and discards the rows of an unfinished step.
    fn start_run(&mut self) -> Result<Run> {
        self.end_waits();
        self.rows.clear();
        self.row_bytes = 0;
        // Masks hide columns from a caller. This query sees all columns.
        let cluster = Cluster { admin: self.admin.clone(), registry: self.registry.clone(), masks: None };
        let task = Task::Standing(self.text.clone(), self.schedule.clone());
        // At a low priority, a busy host would delay alerts and make a run exceed its time limit.
        let is_background = false;
        Run::start(cluster, self.options.clone(), task, is_background).map_err(|error| explain(error, &self.schedule))
    }

    /// Takes the current run. Returns `None` if there is none, or if a long interruption has stopped it.
    async fn take_run(&mut self) -> Option<Run> {
        match self.interrupted_run.take() {
            Some(interrupted) => interrupted.take().await,
            None => self.run.take(),
        }
    }

    /// Withdraws the warnings that say what the run waits for. The task's status outlives a run and a task, and the
    /// next run reports only the waits that it finds itself.
    fn end_waits(&mut self) {
        for key in std::mem::take(&mut self.waits).into_keys() {
            self.warnings.withdraw(&key);
        }
    }

    /// Handles one event of the run. Returns a batch at the end of a step, and otherwise `None`.
    fn take(&mut self, event: Event) -> Result<Option<SourceBatch>> {
        match event {
            Event::Table { topic, .. } if *topic == *self.topic => {
                return Err(Error::fatal(format!("the query reads {topic}, so it cannot write to it")));
            }
            Event::Table { topic, .. } => _ = self.inputs.insert(topic),
            Event::Columns(names) => self.columns = names,
            // Times stay numbers in the output records, so it does not matter which columns have them.
            Event::TimeColumns(_) => {}
            Event::Row(values) => {
                self.row_bytes += values.iter().map(Value::size).sum::<usize>();
                if self.row_bytes > MAX_STEP_BYTES {
                    let limit = MAX_STEP_BYTES >> 20;
                    return Err(Error::fatal(format!("one step has more than {limit} MiB of rows; lower `every.ms`")));
                }
                self.rows.push(values);
            }
            Event::Warning(text) => self.warnings.warn(&warning_key(&text), text),
            Event::Waiting(text) => {
                let key = warning_key(&text);
                self.warnings.warn(&key, &text);
                self.waits.insert(key, text);
            }
            Event::Resolved(text) => {
                let key = warning_key(&text);
                self.warnings.withdraw(&key);
                self.waits.remove(&key);
            }
            // The run has skipped `count` records with unreadable values, which the worker counts and logs.
            Event::Skipped { count, first } => self.host.skip_at(&"the window", count, &first),
            Event::Step(step) => return self.batch(step).map(Some),
            Event::Progress { .. } | Event::StepStart(_) | Event::Masked { .. } => {}
        }
        Ok(None)
    }

    /// Turns the rows of a finished step into a batch with the step's position, and updates the task's status.
    fn batch(&mut self, step: Step) -> Result<SourceBatch> {
        let mut records = Vec::new();
        for values in self.rows.drain(..) {
            // `Output` is a row as a key, a timestamp and a JSON value. Without `typed.json`, the row keeps the types
            // that older connectors write.
            let output = if self.options.has_untyped_json {
                Output::of(&self.columns, &values, step.position.end_ms)
            } else {
                Output::of_typed(&self.columns, values, step.position.end_ms)
            };
            let output = output.map_err(Error::fatal)?;
            let mut record = Record::new(self.topic.clone(), Data::schemaless(json::parse(&Bytes::from(output.json))?));
            record.key = output.key.map_or(Data::NULL, |key| Data::schemaless(Text::from(key)));
            record.timestamp_ms = Some(output.timestamp_ms);
            records.push(record);
        }
        self.row_bytes = 0;

        self.host.set_detail("last_step", record_filter::time::format(step.position.end_ms).into());
        // A step without a window has only moved the position, so its delay counts only if it is held back, which means
        // that it waits for an open transaction.
        let is_on_schedule = step.window_ms.is_some() || step.is_held_back;
        // A query that waits for a topic's first record is not too slow.
        self.due_ms = (!step.lacks_input).then(|| self.schedule.next_due_ms(step.position.end_ms));
        self.reported_at = Instant::now();
        // A step has ended, so the query no longer waits for an offline partition.
        self.set_offline_input(None);
        self.host.set_due_ms(self.due_ms);
        self.host.set_detail("behind_ms", step.behind_ms.into());
        if is_on_schedule {
            self.report_delay(step.behind_ms, step.is_held_back);
        }

        let offsets = vec![(offsets::partition(), Some(offsets::write(&step.position)))];
        self.schedule.position = Some(step.position);
        Ok(SourceBatch { records, offsets, ..SourceBatch::default() })
    }

    /// A step that is slow or stuck reports nothing, so the clock gives the delay meanwhile.
    async fn tick(&mut self) {
        let Some(due_ms) = self.due_ms else { return };
        let behind_ms = (clock().now_ms() - due_ms).max(0);
        self.host.set_detail("behind_ms", behind_ms.into());
        let is_late = u128::from(behind_ms.unsigned_abs()) >= OFFLINE_CHECK_INTERVAL.as_millis();
        // Each check is a metadata request, so it waits for an interval after both the last step and the last check.
        if is_late && self.reported_at.max(self.inputs_checked_at).elapsed() >= OFFLINE_CHECK_INTERVAL {
            self.check_inputs().await;
        }

        // Within a step the delay always grows, also in a query that catches up.
        // So it is reported only when no step has ended for a long time.
        let is_stuck = self.reported_at.elapsed() >= Duration::from_millis(self.delay_limit_ms().unsigned_abs());
        if is_stuck && !self.has_offline_input {
            let is_held_back = false;
            self.report_delay(behind_ms, is_held_back);
        }
    }

    /// The run waits for an offline partition without an error, which would look like a slow query.
    /// So this looks for a partition without a leader in the query's topics, and reports it to the worker.
    async fn check_inputs(&mut self) {
        let described = self.admin.within(OFFLINE_CHECK_TIMEOUT).describe_topics(self.inputs.clone()).await;
        self.inputs_checked_at = Instant::now();
        let mut topics = described.values().flatten();
        match topics.find(|topic| topic.partitions.iter().any(|partition| partition.leader.is_none())) {
            Some(topic) => self.set_offline_input(Some(&topic.name)),
            None if described.values().all(Result::is_ok) => self.set_offline_input(None),
            // Some topics could not be described, so the result of the previous check stays.
            None => {}
        }
    }

    /// Reports the topic whose offline partition blocks the query, or with `None` that the outage has ended.
    fn set_offline_input(&mut self, topic: Option<&str>) {
        if topic.is_none() && !self.has_offline_input {
            return;
        }
        self.has_offline_input = topic.is_some();
        self.host.set_offline_input(topic);

        // The outage explains the delay, and the query catches up after it.
        self.keeping_up.succeeded();
        self.warnings.withdraw(BEHIND_KEY);
        self.warned_behind_ms = 0;
        self.behind_ms = i64::MAX;
        self.reported_at = Instant::now();
    }

    fn delay_limit_ms(&self) -> i64 {
        BEHIND_MS.max(2 * self.schedule.every_ms)
    }

    /// Raises or clears the condition and the warning for a query that is `behind_ms` late. `is_held_back` says that
    /// the step waits for an open transaction, so the query itself is not too slow.
    fn report_delay(&mut self, behind_ms: i64, is_held_back: bool) {
        // A query that starts in the past and catches up needs no warning.
        let is_catching_up = behind_ms < std::mem::replace(&mut self.behind_ms, behind_ms);
        // The condition names what the run waits for if that is known, and otherwise says that the query is behind.
        let limit_ms = self.delay_limit_ms();
        if behind_ms < limit_ms {
            self.keeping_up.succeeded();
        } else if is_held_back && !self.waits.is_empty() {
            self.keeping_up.held_back(Vec::from_iter(self.waits.values().cloned()).join("; "));
        } else if is_held_back || !is_catching_up {
            self.keeping_up.failed(Retrying::BEHIND);
        }

        if is_held_back {
            // The wait has its own warning, and the query catches up after it.
            self.behind_ms = i64::MAX;
        } else if !is_catching_up && behind_ms >= limit_ms.max(2 * self.warned_behind_ms) {
            // A delay that has doubled replaces the warning.
            let advice = "if that lasts, give the worker more CPU, raise `every.ms` or lower `window.ms`";
            // A key keeps its first warning, so the old one must be withdrawn first.
            self.warnings.withdraw(BEHIND_KEY);
            self.warnings.warn(BEHIND_KEY, format_args!("the query is {} s behind; {advice}", behind_ms / 1_000));
            self.warned_behind_ms = behind_ms;
        } else if behind_ms == 0 {
            self.warnings.withdraw(BEHIND_KEY);
            self.warned_behind_ms = 0;
        }
    }
}

impl Drop for QueryTask {
    fn drop(&mut self) {
        self.end_waits();
        self.set_offline_input(None);
        self.warnings.withdraw(BEHIND_KEY);
    }
}

/// The status keeps only the first warning of a key, so each text has its own.
fn warning_key(text: &str) -> String {
    format!("query ({:08x})", BuildHasherDefault::<DefaultHasher>::default().hash_one(text) as u32)
}

#[async_trait]
impl SourceTask for QueryTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        // After an error the run is dropped, and the next poll repeats the step.
        let mut run = match self.take_run().await {
            Some(run) => run,
            None => self.start_run()?,
        };
        let batch = loop {
            let event = tokio::select! {
                event = run.next() => event,
                // The worker wants the poll to return. The run continues for a few seconds, in case another poll
                // follows.
                () = self.host.interrupted() => {
                    self.interrupted_run = Some(InterruptedRun::new(run));
                    return Ok(SourceBatch::default());
                }
                _ = self.ticks.tick() => {
                    self.tick().await;
                    continue;
                }
            };
            let event = match event {
                Err(error) if error.lacks_acl() => return Err(explain_denial(error, &self.admin).await),
                event => event.map_err(|error| explain(error, &self.schedule))?,
            };
            // A standing query never ends by itself, so the end of its events is an error.
            if let Some(batch) = self.take(event.ok_or_else(|| Error::failed("the query has ended"))?)? {
                break batch;
            }
        };
        self.run = Some(run);
        Ok(batch)
    }

    async fn stop(&mut self) {
        if let Some(run) = self.take_run().await {
            run.stop().await;
        }
    }
}

/// Converts an authorization error. It names the connector's principal, because the user who has created the
/// connector may be allowed to read the topic.
async fn explain_denial(error: topic_sql::Error, admin: &Admin) -> Error {
    let principal = activity::principal(admin).await;
    let denial = activity::denial::Denial::in_error(&error.message);
    let grant = denial.map(|denial| format!(" with `{}`", denial.grant(principal.as_deref()))).unwrap_or_default();
    let principal = principal.as_deref().unwrap_or("the worker's principal");
    Error::failed(format!(
        "{error}; grant Read on it to {principal}{grant}, or give the connector other credentials with \
         `consumer.override.*`"
    ))
}

/// Decides whether the worker tries again, and adds the keys that help.
/// A retriable error repeats the poll, a failed one restarts the task, and a fatal one stops it until a user acts.
fn explain(error: topic_sql::Error, schedule: &Schedule) -> Error {
    match error.kind {
        _ if error.lacks_registry() => Error::fatal(format!("{error}; set `{}`", super::REGISTRY_URL)),
        _ if error.is_denied_by_registry() => Error::failed(format!(
            "{error}; set the connector's `basic.auth.user.info` or `bearer.auth.token` for a user that may read \
             the schemas"
        )),
        // A table `TOPIC@latest` holds the latest value of each key.
        _ if error.is_latest_too_large() => Error::fatal(format!(
            "{error}; such a table has all keys, whatever the window is. Use a topic with fewer keys or smaller \
             values, or a table of Streams"
        )),
        ErrorKind::Unavailable => Error::retriable(error),
        // The topic, the column or the permission may appear later.
        ErrorKind::Invalid | ErrorKind::Denied | ErrorKind::Cancelled => Error::failed(error),
        ErrorKind::Record => Error::fatal(format!(
            "{error}; `text.columns` reads a column as text, and `errors.tolerance=all` skips and counts such records. \
             To set them, repeat `vltava sql --into` with --replace, and --text or --skip-errors; the query then \
             continues at this step"
        )),
        // Records that the query still needs have been deleted from the topic.
        ErrorKind::Deleted => {
            let Some(position) = &schedule.position else { return Error::failed(error) };
            // A reset would skip or repeat the records of the other partitions.
            // The suggested offset has only `end_ms`, so the query continues at that time.
            let offset = serde_json::json!({"partition": offsets::partition(), "offset": {"end_ms": position.end_ms}});
            let file = serde_json::json!({"offsets": [offset]});
            Error::fatal(format!(
                "{error}. To continue without them, stop the connector, run `vltava connect offsets NAME --alter FILE` \
                 with {file} in the file, and resume it. The window must be shorter than the topic's retention"
            ))
        }
        ErrorKind::Memory | ErrorKind::Disk | ErrorKind::Time => Error::fatal(format!("{error}; lower `window.ms`")),
    }
}
