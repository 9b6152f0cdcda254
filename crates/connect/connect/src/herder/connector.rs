//! Runs a connector: generates its task configurations, and keeps the stored ones equal to them.

use std::sync::Arc;
use std::time::Duration;

use conditions::table::services::CONNECTOR_FAILED;
use connect_api::{Error, ErrorKind, Properties, Result};
use serde_json::Value;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use types::Backoff;

use super::Herder;
use super::task::JAVA_TASK_KEY;
use crate::cause;
use crate::job::Job;
use crate::secrets::Secrets;
use crate::stores::config_state::{ConfigState, StoredConnector, TargetState};
use crate::stores::status::state;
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
pub(super) async fn run(herder: &Arc<Herder>, job: &Job, stop: &CancellationToken) {
    let name = job.connector.as_str();
    let mut configs = herder.configs.subscribe();
    herder.environment.metrics.connector_count.add(1);
    while !stop.is_cancelled() {
        let (started, since, stored) =
            herder.configs.read(|state| (version(state, name), state.offset, state.connectors.get(name).cloned()));
        let running = async {
            if let (Some(stored), Some((_, target))) = (stored, started) {
                supervise(herder, job, &stored.config, target, !stored.tasks.is_empty()).await;
            }
            std::future::pending().await
        };
        let is_outdated = |state: &ConfigState| {
            let must_restart =
                |connector: &StoredConnector| connector.must_restart(None, since, herder.has_failed(job));
            version(state, name) != started || state.connectors.get(name).is_some_and(must_restart)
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
    herder.release(job);
}

/// Runs this version of the connector until the future is dropped.
async fn supervise(herder: &Arc<Herder>, job: &Job, config: &Properties, target: TargetState, has_tasks: bool) {
    let healthy = match target {
        TargetState::Started => state::RUNNING,
        TargetState::Paused => state::PAUSED,
        TargetState::Stopped => state::STOPPED,
    };

    let class = herder.catalog.connector(config).map(|connector| connector.description().class);
    let class = class.as_deref().unwrap_or("unknown");
    herder.environment.metrics.start_connector(&job.connector, class, herder.catalog.type_name(config));
    let mut status = TaskStatus::default();
    for (key, warning) in herder.catalog.key_warnings(config).await {
        tracing::warn!(connector = job.connector, key, warning, "check the connector's configuration");
        status.add_warning(&key, &warning);
    }

    if target == TargetState::Stopped {
        // The status lists no tasks from now on, so only the connector's state can show that they still run.
        herder.wait_for_end_of_tasks(&job.connector).await;
    }
    if target == TargetState::Stopped || (target == TargetState::Paused && !has_tasks) {
        herder.report(job, healthy, &status);
        return keep_stored(herder, &job.connector, &[]).await;
    }

    let key_warnings = status.details.clone();
    let mut retry = herder.environment.conditions.retry(Backoff::new(MIN_BACKOFF, MAX_BACKOFF));
    loop {
        let mut secrets = herder.catalog.masker(config).secrets(config);
        let generating = timeout(GENERATE_TIMEOUT, catch_panic(generate(herder, job, config, &mut secrets)));
        match generating.await.unwrap_or_else(|_| Err(Error::failed("timed out while dividing the work into tasks"))) {
            Ok(Generated { tasks, refresh_interval, warnings }) => {
                status.details.clone_from(&key_warnings);
                for (key, warning) in warnings {
                    status.add_warning(&key, &secrets.scrub(&warning));
                }
                status.trace = None;
                status.next_restart_ms = None;
                retry.succeeded();
                herder.report(job, healthy, &status);
                submit(herder, &job.connector, &tasks).await;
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
                let delay = if restarts { retry.passing(failed) } else { retry.lasting(failed) };
                status.next_restart_ms = restarts.then(|| herder.clock.now_ms() + delay.as_millis() as i64);
                herder.report(job, state::FAILED, &status);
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

async fn generate(herder: &Herder, job: &Job, config: &Properties, secrets: &mut Secrets) -> Result<Generated> {
    let (connector, context) = herder.catalog.prepare(&job.connector, config, secrets).await?;
    let max_tasks = context.config.count("tasks.max").max(1);
    let tasks = connector.tasks(&context, max_tasks).await?;
    if tasks.len() > max_tasks && !context.config.text("tasks.max.enforce").eq_ignore_ascii_case("false") {
        let count = tasks.len();
        return Err(Error::fatal(format!("the connector has generated {count} tasks; raise `tasks.max` to {count}")));
    }
    check_task_bytes(tasks.len() * json_bytes(config) + tasks.iter().map(json_bytes).sum::<usize>())?;
    let complete =
        |own: Properties| config.clone().into_iter().chain(own).filter(|(key, _)| key != JAVA_TASK_KEY).collect();
    Ok(Generated {
        tasks: tasks.into_iter().map(complete).collect(),
        refresh_interval: connector.refresh_interval(&context.config),
        warnings: context.config.warnings().messages(),
    })
}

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
