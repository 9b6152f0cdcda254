//! Runs a connector: generates its task configurations, and keeps the stored ones equal to them.
//!
//! The *herder* runs this worker's jobs. A *job* is a connector or one of its tasks, and here always the connector.
//! A *condition* is a problem that the cluster's health reports while it lasts.

use std::sync::Arc;
use std::time::Duration;

use conditions::table::services::CONNECTOR_FAILED;
use connect_api::{Error, ErrorKind, Properties, Result};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::Backoff;
use vltava_client::JobState;

use super::Herder;
use super::task::JAVA_TASK_KEY;
use crate::cause;
use crate::job::Job;
use crate::secrets::Secrets;
use crate::stores::config_state::{ConfigState, StoredConnector, TargetState};
use crate::tasks::{TaskStatus, catch_panic};
use crate::validate::{check_task_bytes, json_bytes};

const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(60);
/// The wait before the task configurations are sent to the leader again.
const SUBMIT_RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long a connector may take to divide its work.
const GENERATE_TIMEOUT: Duration = Duration::from_secs(90);

/// The offset of the connector's configuration, and its target state. A change of either restarts the connector.
fn version(state: &ConfigState, name: &str) -> Option<(i64, TargetState)> {
    Some((state.connectors.get(name)?.version, state.target(name)))
}

/// Runs the connector until `stop`.
/// It starts again when its configuration or target state changes, and when a user requests a restart.
pub(super) async fn run(herder: &Arc<Herder>, job: &Job, stop: &CancellationToken) {
    let name = job.connector.as_str();
    let mut configs = herder.configs.subscribe();
    herder.environment.metrics.connector_count.add(1);
    while !stop.is_cancelled() {
        // Restart requests before the config offset `since` do not concern this run.
        let (started_version, since, stored) =
            herder.configs.read(|state| (version(state, name), state.offset, state.connectors.get(name).cloned()));
        let running = async {
            if let (Some(stored), Some((_, target))) = (stored, started_version) {
                supervise(herder, job, &stored.config, target, !stored.tasks.is_empty()).await;
            }
            // A deleted connector has nothing to run. Only the other branches of the `select!` end this wait.
            std::future::pending().await
        };
        let is_outdated = |state: &ConfigState| {
            // `None` selects the requests for the connector itself, not those for one of its tasks.
            let must_restart =
                |connector: &StoredConnector| connector.must_restart(None, since, herder.has_failed(job));
            version(state, name) != started_version || state.connectors.get(name).is_some_and(must_restart)
        };
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            _ = configs.wait_for(is_outdated) => {}
            () = running => {}
        }
    }
    herder.environment.metrics.connector_count.add(-1);
    herder.environment.metrics.remove_connector(name);
    // This publishes the status UNASSIGNED, or removes the status of a deleted connector.
    herder.release(job);
}

/// Runs this version of the connector until the future is dropped.
/// `has_tasks` is whether the config store has task configurations for it.
async fn supervise(herder: &Arc<Herder>, job: &Job, config: &Properties, target: TargetState, has_tasks: bool) {
    let healthy_state = match target {
        TargetState::Started => JobState::Running,
        TargetState::Paused => JobState::Paused,
        TargetState::Stopped => JobState::Stopped,
    };

    // The catalog has the worker's plug-ins. If it lacks the class, that is only a label here, and `generate` fails.
    let class = herder.catalog.connector(config).map(|connector| connector.description().class);
    let class = class.as_deref().unwrap_or("unknown");
    herder.environment.metrics.start_connector(&job.connector, class, herder.catalog.type_name(config));
    let mut status = TaskStatus::default();
    // These warnings are about keys that are unknown, have no effect, or will probably make a task fail.
    for (key, warning) in herder.catalog.key_warnings(config).await {
        tracing::warn!(connector = job.connector, key, warning, "check the connector's configuration");
        status.add_warning(&key, &warning);
    }

    if target == TargetState::Stopped {
        // A stopped connector's status lists no tasks. So STOPPED is reported only after they have ended, or after a
        // time limit.
        herder.wait_for_end_of_tasks(&job.connector).await;
    }
    // A stopped connector has no tasks, and a paused one gets its first tasks when it is resumed.
    if target == TargetState::Stopped || (target == TargetState::Paused && !has_tasks) {
        // `report` publishes the connector's status.
        herder.report(job, healthy_state, &status);
        return keep_stored(herder, &job.connector, &[]).await;
    }

    let key_warnings = status.details.clone();
    let mut retry = herder.environment.conditions.retry(Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
    loop {
        // `secrets` has the passwords in `config`, which `scrub` masks in messages. `generate` adds the values of
        // config providers to it.
        let mut secrets = herder.catalog.masker(config).secrets(config);
        let generating = timeout(GENERATE_TIMEOUT, catch_panic(generate(herder, job, config, &mut secrets)));
        match generating.await.unwrap_or_else(|_| Err(Error::failed("timed out while dividing the work into tasks"))) {
            Ok(Generated { tasks, refresh_interval, warnings }) => {
                // The warnings of the previous generation are replaced. Those about the keys stay.
                status.details.clone_from(&key_warnings);
                for (key, warning) in warnings {
                    status.add_warning(&key, &secrets.scrub(&warning));
                }
                status.trace = None;
                status.next_restart_ms = None;
                retry.succeeded();
                herder.report(job, healthy_state, &status);
                submit(herder, &job.connector, &tasks).await;
                // The timeout is the normal end of this wait: the loop then generates the tasks again. Without a
                // refresh interval, it never does.
                let _ = timeout(refresh_interval.unwrap_or(Duration::MAX), keep_stored(herder, &job.connector, &tasks))
                    .await;
            }
            Err(error) => {
                let trace = secrets.scrub(&error.message);
                let restarts = error.kind != ErrorKind::Fatal;
                tracing::error!(connector = job.connector, error = trace, restarts, "the connector has failed");
                let cause = cause::summary("it cannot divide its work into tasks", &trace);
                let failed = CONNECTOR_FAILED.because(cause).connector(&job.connector);
                status.trace = Some(trace);
                // Both calls raise the condition `failed` and return the back-off. `lasting` announces it at once, and
                // `passing` only if no attempt succeeds within a grace period.
                let delay = if restarts { retry.passing(failed) } else { retry.lasting(failed) };
                status.next_restart_ms = restarts.then(|| herder.clock.now_ms() + delay.as_millis() as i64);
                herder.report(job, JobState::Failed, &status);
                if !restarts {
                    // The condition lasts until the caller drops this future.
                    return std::future::pending().await;
                }
                sleep(delay).await;
                status.restarts += 1;
            }
        }
    }
}

/// What a connector returns when it divides its work.
struct Generated {
    tasks: Vec<Properties>,
    /// The time after which the tasks are generated again.
    refresh_interval: Option<Duration>,
    warnings: Properties,
}

/// Has the connector divide its work, and adds the connector's configuration to the keys of each task.
async fn generate(herder: &Herder, job: &Job, config: &Properties, secrets: &mut Secrets) -> Result<Generated> {
    let (connector, context) = herder.catalog.prepare(&job.connector, config, secrets).await?;
    let max_tasks = context.config.count("tasks.max").max(1);
    let tasks = connector.tasks(&context, max_tasks).await?;
    if tasks.len() > max_tasks && !context.config.text("tasks.max.enforce").eq_ignore_ascii_case("false") {
        let count = tasks.len();
        return Err(Error::fatal(format!("the connector has generated {count} tasks; raise `tasks.max` to {count}")));
    }
    // Each task's record in the config topic repeats the connector's configuration.
    check_task_bytes(tasks.len() * json_bytes(config) + tasks.iter().map(json_bytes).sum::<usize>())?;
    // `JAVA_TASK_KEY` marks a task of Apache's worker, which this worker does not start.
    let complete =
        |own: Properties| config.clone().into_iter().chain(own).filter(|(key, _)| key != JAVA_TASK_KEY).collect();
    Ok(Generated {
        tasks: tasks.into_iter().map(complete).collect(),
        refresh_interval: connector.refresh_interval(&context.config),
        warnings: context.config.warnings().messages(),
    })
}

/// Whether `tasks` must be written to the config store. That is never the case for a deleted connector.
fn differs(state: &ConfigState, name: &str, tasks: &[Properties]) -> bool {
    state.connectors.get(name).is_some_and(|stored| !stored.has_stored(tasks))
}

/// Returns when the config store has these task configurations.
async fn submit(herder: &Arc<Herder>, name: &str, tasks: &[Properties]) {
    let mut retry = herder.environment.conditions.retry(Backoff::constant(SUBMIT_RETRY_DELAY));
    while herder.configs.read(|state| differs(state, name, tasks)) {
        let body = tasks.iter().map(|task| task.clone().into_iter().collect::<Value>()).collect();
        if let Err(error) = herder.on_leader(name, super::Internal::Tasks(body)).await {
            let cause = format!("the leader has not stored its task configurations: {error}");
            // `passing` raises the condition if the failures last, and returns the delay before the next attempt.
            sleep(retry.passing(CONNECTOR_FAILED.because(cause).connector(name))).await;
        }
    }
}

/// Submits the task configurations whenever the stored ones differ, such as after a late write of a former worker.
async fn keep_stored(herder: &Arc<Herder>, name: &str, tasks: &[Properties]) {
    let mut configs = herder.configs.subscribe();
    while configs.wait_for(|state| differs(state, name, tasks)).await.is_ok() {
        submit(herder, name, tasks).await;
        sleep(SUBMIT_RETRY_DELAY).await;
    }
}
