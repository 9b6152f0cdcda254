//! The handlers for connectors, their configurations, their target states and their offsets.

use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use connect_api::{ErrorKind, Properties};
use http_server::{Operation, json_response};
use serde_json::{Map, Value, json};

use super::routes::Permission;
use super::{Call, Reply, empty, ok, plugins, status};
use crate::error::{ApiError, ApiResult};
use crate::herder::peers::connector_path;
use crate::herder::{Existing, Herder, NewConnector};
use crate::requests;
use crate::stores::config_state::TargetState;

fn masked(herder: &Herder, config: &Properties) -> Properties {
    herder.catalog.masker(config).mask(config)
}

/// A connector as `GET /connectors/NAME` returns it, with its secrets masked.
fn info(herder: &Herder, name: &str) -> ApiResult<Value> {
    let stored = herder.connector(name)?;
    let tasks: Vec<Value> = (0..stored.tasks.len()).map(|task| json!({"connector": name, "task": task})).collect();
    let config = masked(herder, &stored.config);
    let kind = herder.catalog.type_name(&stored.config);
    Ok(json!({"name": name, "config": config, "tasks": tasks, "type": kind}))
}

/// Lists the connectors that the caller may describe. With `expand`, each has its status, its info or both.
pub(super) async fn list(call: &Call) -> Reply {
    let herder = call.herder().await?;
    let mut names: Vec<String> = herder.configs.read(|state| state.connectors.keys().cloned().collect());
    names.retain(|name| Permission::Connector(Operation::Describe, name).check(&call.caller).is_ok());
    if call.query.get("expand").is_none() {
        return ok(&names.into());
    }
    // The worker's own problems appear in the status of every connector.
    let of_worker = herder.worker_conditions();
    let expanded = |name: String| {
        let mut parts = Map::new();
        for part in call.query.all("expand") {
            // A connector that has been deleted since the names were read is left out.
            match part {
                "status" => parts.insert(part.to_owned(), status::of_connector(&herder, &name, &of_worker).ok()?),
                "info" => parts.insert(part.to_owned(), info(&herder, &name).ok()?),
                _ => None,
            };
        }
        Some((name, parts))
    };
    ok(&names.into_iter().filter_map(expanded).collect())
}

/// Stores a configuration. `existing` decides what happens to a connector of that name. The status is 201 for a new
/// one.
async fn put(call: &Call, new: NewConnector, existing: Existing) -> Reply {
    let herder = call.herder().await?;
    let name = new.name.clone();
    let is_new = herder.put_connector(&call.origin(), new, existing).await?;
    let info = plugins::with_warnings(call, info(&herder, &name)?, &herder.connector(&name)?.config).await;
    if !is_new {
        return ok(&info);
    }
    let location = [(header::LOCATION, format!("{}{}", herder.url, connector_path(&name)))];
    Ok((location, json_response(StatusCode::CREATED, &info)).into_response())
}

pub(super) async fn create(call: &Call) -> Reply {
    put(call, NewConnector::parse(&call.json()?)?, Existing::Reject).await
}

pub(super) async fn put_config(call: &Call, name: &str) -> Reply {
    put(call, NewConnector::named(name, requests::properties(&call.json()?)?)?, Existing::Replace).await
}

/// Merges the body into the stored configuration. A null removes a key.
pub(super) async fn patch_config(call: &Call, name: &str) -> Reply {
    let patch = call.json()?;
    let herder = call.herder().await?;
    // Only the leader is sure to have the latest configuration. On another worker, the error forwards the request.
    herder.check_is_leader().await?;
    let stored = herder.connector(name)?;
    let mut config = Properties::clone(&stored.config);
    for (key, value) in requests::object(&patch)? {
        match requests::text(key, value)? {
            Some(value) => config.insert(key.clone(), value),
            None => config.remove(key),
        };
    }
    // With the version, the write fails if another request has changed the connector meanwhile.
    put(call, NewConnector::named(name, config)?, Existing::ReplaceVersion(stored.version)).await
}

/// Lists the keys whose values differ from the stored ones. Unlike a validation, it needs no connection to a database.
/// It compares with the unmasked values and so can confirm a guessed secret, for which Describe is not enough.
pub(super) async fn compare(call: &Call, name: &str) -> Reply {
    let config = requests::properties(&call.json()?)?;
    let herder = call.herder().await?;
    let stored = herder.connector(name)?.config;
    let keys = config.iter().filter(|(key, value)| stored.get(*key) != Some(value)).map(|(key, _)| key);
    ok(&json!({"differing": Vec::from_iter(keys)}))
}

pub(super) async fn get(call: &Call, name: &str) -> Reply {
    ok(&info(&*call.herder().await?, name)?)
}

pub(super) async fn config(call: &Call, name: &str) -> Reply {
    ok(&info(&*call.herder().await?, name)?["config"])
}

pub(super) async fn tasks(call: &Call, name: &str) -> Reply {
    let herder = call.herder().await?;
    let task = |(task, config)| json!({"id": {"connector": name, "task": task}, "config": masked(&herder, config)});
    ok(&herder.connector(name)?.tasks.iter().enumerate().map(task).collect())
}

pub(super) async fn delete(call: &Call, name: &str) -> Reply {
    call.herder().await?.delete_connector(&call.origin(), name).await?;
    empty(StatusCode::NO_CONTENT)
}

pub(super) async fn set_target(call: &Call, name: &str, target: TargetState) -> Reply {
    call.herder().await?.set_target(&call.origin(), name, target).await?;
    empty(if target == TargetState::Stopped { StatusCode::NO_CONTENT } else { StatusCode::ACCEPTED })
}

/// Passes a signal, a command such as Debezium's `execute-snapshot`, to a connector's tasks. It travels through the
/// system that the connector reads, such as its database, so any worker can send it. The response has the signal's id.
pub(super) async fn signal(call: &Call, name: &str) -> Reply {
    let body = call.json()?;
    let herder = call.herder().await?;
    let expected = r#"The body must look like {"type":"execute-snapshot","data":{"data-collections":["public.a"]}}"#;
    let kind = body["type"].as_str().ok_or_else(|| ApiError::invalid(expected))?;
    let random_id = || format!("{:032x}", u128::from_be_bytes(runtime::random_bytes()));
    let id = body["id"].as_str().map_or_else(random_id, str::to_owned);
    let data = body.get("data").filter(|data| !data.is_null()).cloned().unwrap_or_else(|| json!({}));

    let stored = herder.connector(name)?;
    // `secrets` collects the values that `scrub` removes from error messages. `prepare` adds those of the config
    // providers while it resolves the configuration, and looks up the connector's plug-in.
    let mut secrets = herder.catalog.masker(&stored.config).secrets(&stored.config);
    let sent = match herder.catalog.prepare(name, &stored.config, &mut secrets).await {
        Ok((connector, context)) => {
            // Such a connector waits until its task has taken the signal, so a task that cannot take it is an error.
            if connector.signals_need_running_task(&context.config) {
                status::require_running(&herder, name).await?;
            }
            connector.signal(&context, &id, kind, &data).await
        }
        Err(error) => Err(error),
    };

    match sent {
        Ok(()) => Ok(json_response(StatusCode::ACCEPTED, &json!({"id": id}))),
        // An error of the kind `Data` means that the signal is invalid.
        Err(error) if error.kind == ErrorKind::Data => Err(ApiError::invalid(secrets.scrub(&error.message))),
        Err(error) => Err(ApiError::internal(secrets.scrub(&error.message))),
    }
}

pub(super) async fn offsets(call: &Call, name: &str) -> Reply {
    ok(&call.herder().await?.offsets(name).await?)
}

pub(super) async fn alter_offsets(call: &Call, name: &str) -> Reply {
    ok(&call.herder().await?.change_offsets(&call.origin(), name, Some(&call.json()?)).await?)
}

pub(super) async fn reset_offsets(call: &Call, name: &str) -> Reply {
    ok(&call.herder().await?.change_offsets(&call.origin(), name, None).await?)
}
