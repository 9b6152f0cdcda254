//! Starts a task, and starts it again with back-off when it fails. A panic in a plug-in is such a failure.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use conditions::Raiser;
use conditions::table::services::{TASK_FAILED, TASK_STALLED};
use connect_api::{Config, ConnectorContext, ConnectorType, Error, ErrorKind, Result};
use futures_util::FutureExt;
use tokio::time::Instant;
use types::Backoff;
use vltava_client::environment::clock;
use vltava_client::watch;

use super::control::Control;
use super::host::Start;
use super::keys::{check_overrides, common_keys, find_connector, joined};
use super::monitor::{Monitor, PLUGIN_STALL_TIMEOUT};
use super::sink::Caution;
use super::{Target, TaskEnvironment, TaskOwner, TaskSpec, TaskState, sink, source};
use crate::{cause, stall};

/// A task that has run for this long is healthy again: its next failure starts with the shortest back-off.
const HEALTHY_AFTER: Duration = Duration::from_secs(300);
/// A task that has failed repeatedly and has no records to move must run for at least this long to have recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(8);
/// A task that is stuck from its start is reported as stalled within this time.
const MAX_TIME_TO_STALL: Duration = Duration::from_secs(80);
const RECOVERY_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a task that has stopped may take to store its last differences.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

/// When a failed task restarts.
#[derive(Clone, Copy, Debug)]
pub(super) struct RestartPolicy {
    pub backoff: Duration,
    pub max_backoff: Duration,
    /// The limit on restarts in a row.
    pub max_attempts: Option<u32>,
}

impl RestartPolicy {
    /// The wait before the next restart, after `attempts` restarts in a row. `None` leaves the task failed.
    fn delay(&self, error: &Error, attempts: u32) -> Option<Duration> {
        let may_restart = error.kind != ErrorKind::Fatal && self.max_attempts.is_none_or(|max| attempts < max);
        // The keys prescribe each wait, so there is no jitter.
        may_restart.then(|| Backoff::new(self.backoff, self.max_backoff).exact_delay(attempts.saturating_add(1)))
    }
}

/// Turns a panic of the future into an error of the kind `Failed`.
pub(crate) async fn catch_panic<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    AssertUnwindSafe(future).catch_unwind().await.unwrap_or_else(|panic| {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref::<&str>().copied());
        Err(Error::failed(format!("the plug-in panicked: {}", message.unwrap_or("no message"))))
    })
}

/// Runs a task until it receives a request to stop.
pub(super) async fn supervise(
    environment: Arc<TaskEnvironment>,
    spec: Arc<TaskSpec>,
    owner: Arc<dyn TaskOwner>,
    targets: watch::Receiver<Target>,
) {
    let metrics = environment.metrics.task(&spec.connector, spec.task);
    let control = Arc::new(Control::new(owner, metrics, Monitor::new(&environment, &spec), targets));
    // The differences are the reasons why the copy may differ from its source. The last ones are stored after the task
    // has ended.
    let running = async {
        run_with_restarts(&environment, &spec, &control).await;
        // The log has them if this fails.
        let _ = tokio::time::timeout(STORE_TIMEOUT, control.monitor.store_differences()).await;
    };
    // The other branches never end. `keep_judging` reports a task that skips nearly all of its records.
    tokio::select! {
        // A busy task uses up tokio's cooperative budget, which would starve later branches, so it comes last.
        biased;
        () = control.report_details() => {}
        () = control.monitor.keep_storing_differences() => {}
        never = control.monitor.keep_following_stalls() => match never {},
        never = control.keep_following_differences() => match never {},
        never = super::skips::keep_judging(&control) => match never {},
        () = running => {}
    }
}

/// Runs the task, and restarts it after each failure that a restart may cure. It returns only when the task is to stop.
/// `control.target()` is what the worker wants of the task. A stall is a period in which the task runs but is stuck.
async fn run_with_restarts(environment: &Arc<TaskEnvironment>, spec: &TaskSpec, control: &Arc<Control>) {
    // The number of restarts in a row.
    let mut attempts = 0;
    // How a restarted sink limits the records that a further failure would repeat: it commits after each of its first
    // `Batches`, or `SingleRecords`. It is `None` until the first failure.
    let mut caution = Caution::None;
    // Whether a failure since the last healthy run has left records that a restart writes again.
    let mut has_repeated = false;
    // This holds the task's failure as a condition, a problem that the cluster's health reports.
    let failure = environment.conditions.raiser();
    // Whether the next run must show that it works before the condition is cleared. Otherwise its start is enough.
    let mut needs_progress = false;
    // How long the last run worked before it stalled or failed.
    let mut worked = Duration::ZERO;

    loop {
        // Each failure sets `caution`, also for a source.
        let is_restart = caution != Caution::None;
        match control.target() {
            Target::Stop => return,
            Target::Pause => {
                // A failed task keeps showing its failure.
                if !is_restart {
                    control.set_state(TaskState::Paused);
                }
                control.changed(Target::Pause).await;
                continue;
            }
            // The plug-in starts before the dismissal, so that this also covers the events that it finds again.
            Target::Run | Target::AwaitDismissal => {}
        }

        if is_restart {
            control.metrics.restarts.add(1);
            control.update(|status| status.restarts += 1);
        }
        // While this is set, the metrics still report the running task as failed.
        control.metrics.is_recovering.store(needs_progress, Ordering::Relaxed);
        let started = Instant::now();

        let outcome = tokio::select! {
            biased;
            never = clear_after_recovery(control, &failure, needs_progress, worked), if is_restart => match never {},
            outcome = catch_panic(Box::pin(run_once(environment, spec, control, caution))) => outcome,
        };
        // `Ok` means that the task has stopped on request.
        let Err(error) = outcome else { return };
        // If the Schema Registry has denied a converter, this adds the missing grant to the message.
        let mut error = super::denial::explain_registry(error, &control.monitor);

        // If the run has ended in a stall, or just after one, the time since the stall began does not count as work.
        let stalled_since = control.monitor.recently_stalled_since();
        worked = stalled_since.unwrap_or_else(Instant::now).saturating_duration_since(started);
        if worked >= HEALTHY_AFTER {
            attempts = 0;
            has_repeated = false;
        }

        // `take_records_to_repeat` is true if the failed run has left records that a restart writes again. One restart
        // shows whether the cause lasts. Further ones would fill the topics with duplicates.
        if control.take_records_to_repeat() && std::mem::replace(&mut has_repeated, true) {
            error =
                Error::fatal(format!("{error}; each restart repeats records, so the task waits for a user's restart"));
        }

        let delay = environment.settings.restart.delay(&error, attempts);
        // A start proves nothing if the task has failed repeatedly, or was stuck from its start. That applies only if
        // this run had started, which the state `Running` shows. If the start itself has failed, a successful one is
        // enough.
        let has_only_stalled = stalled_since.is_some() && worked < MAX_TIME_TO_STALL;
        needs_progress = (attempts > 0 || has_only_stalled) && control.metrics.state() == TaskState::Running;
        raise_failure(control, &failure, &error, delay.is_some());
        report_failure(spec, control, &error, delay);
        // A request to stop ends the sleep, and the next round returns. Without a delay, the task stays failed until it
        // is stopped.
        match delay {
            Some(delay) => control.sleep(delay).await,
            None => return control.stopped().await,
        };

        // A bad record or a second failure is likely to recur, so a sink then passes its first records one at a time.
        let may_last = error.kind == ErrorKind::Data || is_restart;
        caution = if may_last { Caution::SingleRecords } else { Caution::Batches };
        attempts = attempts.saturating_add(1);
    }
}

/// Clears the failure when the restarted task runs. With `needs_progress`, the task must also commit records, or run
/// without a stall for clearly longer than it `worked` last time. So a task that alternates between a stall and a failure
/// has one condition that lasts. It never returns.
async fn clear_after_recovery(
    control: &Control,
    failure: &Raiser,
    needs_progress: bool,
    worked: Duration,
) -> std::convert::Infallible {
    let metrics = &control.metrics;
    let written = metrics.written.value();
    let commits = metrics.commits.value();
    while metrics.state() == TaskState::Failed {
        tokio::time::sleep(RECOVERY_CHECK_INTERVAL).await;
    }
    let started = Instant::now();
    let has_progressed = || metrics.written.value() > written && metrics.commits.value() > commits;
    let required_run_time = (2 * worked).clamp(RECOVERED_AFTER, HEALTHY_AFTER);
    let keeps_running = || started.elapsed() >= required_run_time && control.monitor.recently_stalled_since().is_none();
    while needs_progress && !has_progressed() && !keeps_running() {
        tokio::time::sleep(RECOVERY_CHECK_INTERVAL).await;
    }
    failure.clear();
    metrics.is_recovering.store(false, Ordering::Relaxed);
    std::future::pending().await
}

/// Raises the condition of a failed task. If the task `restarts`, it is announced only after a grace period.
fn raise_failure(control: &Control, failure: &Raiser, error: &Error, restarts: bool) {
    if control.target() == Target::Stop {
        return;
    }
    let what = match control.monitor.bad_record.lock().take() {
        Some(position) => format!("it cannot process {position}"),
        None if control.metrics.state() == TaskState::Running => "it has ended with an error".to_owned(),
        None => "it cannot start".to_owned(),
    };
    let next = if restarts { "the worker keeps restarting it" } else { "it waits for a restart" };
    let mut cause = format!("{}; {next}", cause::summary(&what, &error.message));
    // A broker renders a service's remedies from its own table, so the grant travels in the cause.
    if let Some(grant) = control.monitor.missing_grant.lock().take() {
        cause = format!("{cause}; {grant}");
    }
    let condition = control.monitor.condition(&TASK_FAILED, &cause);
    if restarts { failure.raise(condition) } else { failure.raise_now(condition) }
}

/// Logs a failure and puts it into the status. `delay` is the wait before the restart, if there is one.
fn report_failure(spec: &TaskSpec, control: &Control, error: &Error, delay: Option<Duration>) {
    let TaskSpec { connector, task, .. } = spec;
    // `scrub` masks the task's secrets, and truncates a long message.
    let error = control.owner.scrub(&error.message);
    match delay {
        _ if control.target() == Target::Stop => {
            tracing::warn!(connector, task, %error, "the task stopped with an error")
        }
        Some(delay) => tracing::error!(connector, task, %error, ?delay, "the task failed; it will be restarted"),
        None => tracing::error!(connector, task, %error, "the task failed; remove the cause, then restart it"),
    }
    control.update(|status| {
        status.state = TaskState::Failed;
        status.trace = Some(error.clone());
        status.next_restart_ms = delay.map(|delay| clock().now_ms() + delay.as_millis() as i64);
        // The other details describe the run that has ended.
        status.details.retain(|name, _| matches!(&**name, "warnings" | "skipped_records" | "filtered_records"));
        // This remains when the task runs again.
        status.details.extend(delay.map(|_| ("last_failure".to_owned(), error.clone().into())));
    });
}

/// Starts the task and runs it. `Ok` means that it has stopped on request.
async fn run_once(
    environment: &Arc<TaskEnvironment>,
    spec: &TaskSpec,
    control: &Arc<Control>,
    caution: Caution,
) -> Result<()> {
    environment.metrics.task_startup_attempts.add(1);
    let is_slow = || {
        // A task that has not started has no status yet, and the condition is shown in the status.
        control.report_again();
        control.monitor.condition(&TASK_STALLED, "its start waits for Kafka or for the other system")
    };
    let starting = Box::pin(start(environment, spec, control, caution));
    let started = tokio::select! {
        biased;
        started = stall::watch(&environment.conditions, PLUGIN_STALL_TIMEOUT, is_slow, starting) => started,
        () = control.stopped() => return Ok(()),
    };
    let running = started.inspect_err(|_| environment.metrics.task_startup_failures.add(1))?;
    environment.metrics.task_startup_successes.add(1);
    tracing::info!(connector = spec.connector, task = spec.task, "the task started");
    control.set_state(TaskState::Running);
    match running {
        Running::Source(source) => source.run().await,
        Running::Sink(sink) => sink.run().await,
    }
}

enum Running {
    Source(Box<source::Source>),
    Sink(Box<sink::Sink>),
}

/// Resolves and checks the task's configuration, and starts its clients and its plug-in.
async fn start(
    environment: &Arc<TaskEnvironment>,
    spec: &TaskSpec,
    control: &Arc<Control>,
    caution: Caution,
) -> Result<Running> {
    // `resolve` replaces the placeholders of config providers.
    let spec = TaskSpec { properties: control.owner.resolve(&spec.properties).await?, ..spec.clone() };
    let connector = find_connector(&environment.plugins, &spec.properties)?;
    let direction = connector.connector_type();
    *control.metrics.is_source.lock() = Some(direction == ConnectorType::Source);

    let mut properties = spec.properties.clone();
    properties.entry("name".to_owned()).or_insert_with(|| spec.connector.clone());
    let common = Config::parse(&common_keys(direction), &properties).map_err(joined)?;
    let config = Config::parse(&connector.description().keys, &properties).map_err(joined)?;
    // The overrides are checked again, because a config provider's value may have changed since the validation.
    let errors = check_overrides(&environment.settings, &*environment.files, &properties);
    if !errors.is_empty() {
        return Err(joined(errors));
    }

    let reporter = control.clone();
    let name = spec.connector.clone();
    let task = spec.task;
    // The plug-in's warnings go to the status, and its retries and differences to the task's monitor.
    config.warnings().forward(move |key, message| reporter.warn(&name, task, key, message));
    config.warnings().observe(control.clone());
    control.set_requires_exact_copy(super::exact_copy::is_required(&*connector, &properties));

    let context = ConnectorContext::new(&spec.connector, config, environment.files.clone());
    let start = Start { environment: environment.clone(), spec, common, connector, context, control: control.clone() };
    Ok(match direction {
        ConnectorType::Source => Running::Source(Box::new(source::Source::start(start).await?)),
        ConnectorType::Sink => Running::Sink(Box::new(sink::Sink::start(start, caution).await?)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_back_off_doubles_up_to_its_limit_and_fatal_errors_have_none() {
        let seconds = Duration::from_secs;
        let policy = RestartPolicy { backoff: seconds(1), max_backoff: seconds(5), max_attempts: Some(100) };
        let delays = [0, 1, 2, 3, 99, 100].map(|attempts| policy.delay(&Error::failed(""), attempts));
        assert_eq!(delays, [Some(1), Some(2), Some(4), Some(5), Some(5), None].map(|delay| delay.map(seconds)));
        assert_eq!(policy.delay(&Error::fatal(""), 0), None);
    }
}
