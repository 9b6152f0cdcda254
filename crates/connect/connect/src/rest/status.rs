//! The handlers for statuses, restarts, dismissals and active topics.

use std::time::Duration;

use axum::http::StatusCode;
use conditions::Active;
use http_server::json_response;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use vltava_client::JobState;

use super::{Call, Reply, empty, ok};
use crate::error::{ApiError, ApiResult};
use crate::herder::Herder;
use crate::job::Job;
use crate::stores::config_state::Restart;
use crate::stores::status::CONDITIONS;

/// How long a status may lag behind a request that has resumed or restarted its job.
const STATUS_DELAY: Duration = Duration::from_secs(3);
const STATUS_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The status of a job, which is a connector or a task. One that no worker has reported yet is UNASSIGNED.
fn of_job(herder: &Herder, job: &Job) -> Value {
    let mut status =
        herder.statuses.get(job).unwrap_or_else(|| json!({"state": JobState::Unassigned.as_str(), "worker_id": ""}));
    if let Some(fields) = status.as_object_mut() {
        // The stored status becomes that of the REST API, which has no generation, and a trace only after a failure.
        fields.retain(|name, value| name != "generation" && !(name == "trace" && value.is_null()));
        fields.entry("version").or_insert(Value::Null);
        fields.extend(job.task.map(|task| ("id".to_owned(), task.into())));
    }
    status
}

/// Stored differences appear among the warnings of the task that found them, or of the last one.
/// A difference is a reason why the connector's copy may differ from its source.
fn of_tasks(herder: &Herder, name: &str, count: usize) -> Vec<Value> {
    let mut tasks: Vec<Value> = (0..count as u32).map(|task| of_job(herder, &Job::task(name, task))).collect();
    for (key, difference) in herder.differences(name).all() {
        let Some(task) = tasks.get_mut((difference.task as usize).min(count.saturating_sub(1))) else { break };
        // Indexing turns null into an object, and panics at other types.
        if [&task["details"], &task["details"]["warnings"]].iter().all(|value| value.is_null() || value.is_object()) {
            task["details"]["warnings"][key] = difference.message.into();
        }
    }
    tasks
}

/// The status of a connector and its tasks. `of_worker` are this worker's own conditions, the problems that it reports.
pub(super) fn of_connector(herder: &Herder, name: &str, of_worker: &[Active]) -> ApiResult<Value> {
    let stored =
        herder.connector(name).map_err(|_| ApiError::not_found(format!("No status found for connector {name}")))?;
    let tasks = of_tasks(herder, name, stored.tasks.len());
    let mut connector = of_job(herder, &Job::connector(name));
    let kind = herder.catalog.type_name(&stored.config);
    let mut conditions = connector[CONDITIONS].as_array().cloned().unwrap_or_default();
    // The further conditions are `of_worker` and those for the connector's differences.
    conditions.extend(herder.further_conditions(name, of_worker).iter().map(|active| json!(active)));
    if !conditions.is_empty() {
        connector[CONDITIONS] = conditions.into();
    }
    Ok(json!({"name": name, "connector": connector, "tasks": tasks, "type": kind}))
}

/// Fails with the remedy if a connector's first task waits for an operator, and so cannot take a signal.
/// A status can lag behind a resume or a restart, so this fails only after `STATUS_DELAY`.
pub(super) async fn require_running(herder: &Herder, name: &str) -> ApiResult<()> {
    let deadline = Instant::now() + STATUS_DELAY;
    loop {
        let states = [Job::connector(name), Job::task(name, 0)].map(|job| of_job(herder, &job)["state"].clone());
        let is = |wanted: JobState| states.iter().any(|state| state == wanted.as_str());
        let obstacle = match () {
            () if is(JobState::Stopped) => format!("is stopped; run `vltava connect resume {name}`"),
            () if is(JobState::Paused) => format!("is paused; run `vltava connect resume {name}`"),
            () if is(JobState::Failed) => {
                format!("has failed; remove the cause that `vltava connect status {name}` shows")
            }
            () => return Ok(()),
        };
        if Instant::now() >= deadline {
            return Err(ApiError::conflict(format!("Connector {name} {obstacle}, and repeat the request")));
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

pub(super) async fn get(call: &Call, name: &str) -> Reply {
    let herder = call.herder().await?;
    ok(&of_connector(&herder, name, &herder.worker_conditions())?)
}

/// Removes the stored difference with the parameter `key`, or all of the connector's.
pub(super) async fn dismiss(call: &Call, name: &str) -> Reply {
    let herder = call.herder().await?;
    let key = call.query.get("key");
    // An unknown connector fails with 404.
    herder.connector(name)?;
    let dismissed = herder.differences(name).dismiss(key).await?;
    if let Some(key) = key.filter(|_| dismissed.is_empty()) {
        return Err(ApiError::not_found(format!("Connector {name} has no stored difference with the key {key}")));
    }
    tracing::info!(connector = name, keys = ?dismissed, "dismissed differences of a copy");
    ok(&json!({"dismissed": dismissed}))
}

pub(super) async fn get_task(call: &Call, name: &str, task: &str) -> Reply {
    let herder = call.herder().await?;
    let count = herder.connector(name).map_or(0, |stored| stored.tasks.len());
    let status = task.parse().ok().and_then(|task| of_tasks(&herder, name, count).into_iter().nth(task));
    ok(&status.ok_or_else(|| ApiError::not_found(format!("No status found for task {name}-{task}")))?)
}

/// Restarts a connector, and with `includeTasks` its tasks too. `onlyFailed` limits the restart to failed jobs. With
/// either flag, the response has the connector's status, with RESTARTING for each affected job (KIP-745).
pub(super) async fn restart(call: &Call, name: &str) -> Reply {
    let include_tasks = call.query.flag("includeTasks");
    let only_failed = call.query.flag("onlyFailed");
    // The herder manages this worker's connectors. If another worker leads the group, the check fails with an error
    // that makes the REST server forward the request there.
    let herder = call.herder().await?;
    herder.check_is_leader().await?;
    // The status from before the restart shows which jobs had failed. It omits this worker's conditions, and its
    // error matters only if the response has a status.
    let before = of_connector(&herder, name, &[]);
    herder.restart(name, Restart { include_tasks, only_failed, task: None }).await?;
    if !include_tasks && !only_failed {
        return empty(StatusCode::NO_CONTENT);
    }
    let mark = |status: &mut Value| {
        if !only_failed || status["state"] == JobState::Failed.as_str() {
            status["state"] = JobState::Restarting.as_str().into();
        }
    };
    let mut status = before?;
    mark(&mut status["connector"]);
    status["tasks"].as_array_mut().into_iter().flatten().filter(|_| include_tasks).for_each(mark);
    Ok(json_response(StatusCode::ACCEPTED, &status))
}

pub(super) async fn restart_task(call: &Call, name: &str, task: &str) -> Reply {
    let task = task.parse().map_err(|_| ApiError::not_found(format!("Unknown task: {name}-{task}")))?;
    call.herder().await?.restart(name, Restart { task: Some(task), ..Restart::default() }).await?;
    empty(StatusCode::NO_CONTENT)
}

fn check_tracking(call: &Call) -> ApiResult<()> {
    let is_enabled = call.service.config.tracks_topics();
    if is_enabled { Ok(()) } else { Err(ApiError::forbidden("Topic tracking is disabled.")) }
}

pub(super) async fn topics(call: &Call, name: &str) -> Reply {
    check_tracking(call)?;
    ok(&json!({name: {"topics": call.herder().await?.statuses.topics(name)}}))
}

pub(super) async fn reset_topics(call: &Call, name: &str) -> Reply {
    check_tracking(call)?;
    if !call.service.config.values.flag("topic.tracking.allow.reset") {
        return Err(ApiError::forbidden("Topic tracking reset is disabled."));
    }
    call.herder().await?.statuses.reset_topics(name);
    empty(StatusCode::ACCEPTED)
}
