//! The handlers for log levels. A logger is `root` or a path of Rust modules, such as `vltava_connect::group`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::http::StatusCode;
use observe::{Level, Loggers, ROOT};
use parking_lot::Mutex;
use runtime::Clock;
use serde_json::{Value, json};
use tokio::sync::watch;
use types::SharedSort;

use super::{Call, Reply, empty, ok};
use crate::Mode;
use crate::error::ApiError;
use crate::herder::Herder;

/// The worker's parts that log. They are listed even if they have no level of their own.
const PARTS: [&str; 3] = ["vltava_client", "vltava_connect", "vltava_connectors"];
const MAX_NAME_BYTES: usize = 200;

/// The process's loggers, with the times at which requests have changed them.
pub(super) struct Levels {
    loggers: Loggers,
    modified_ms: Mutex<BTreeMap<String, i64>>,
}

impl Levels {
    pub(super) fn new(loggers: Loggers) -> Levels {
        Levels { loggers, modified_ms: Mutex::default() }
    }

    /// The level of each logger and the time of its last change, as the REST API shows them.
    fn all(&self) -> BTreeMap<String, Value> {
        let mut levels = self.loggers.levels();
        let modified = self.modified_ms.lock();
        if let Some(root) = levels.get(ROOT).copied() {
            for part in PARTS.iter() {
                levels.entry(part.to_string()).or_insert(root);
            }
        }
        let entry = |name: &str, level: Level| json!({"level": level.name(), "last_modified": modified.get(name)});
        levels.into_iter().map(|(name, level)| (name.clone(), entry(&name, level))).collect()
    }

    /// Sets the level of a logger and of those below it, and returns their names.
    fn set(&self, name: &str, level: Level) -> Vec<String> {
        let is_below =
            |other: &String| name == ROOT || other.strip_prefix(name).is_some_and(|rest| rest.starts_with("::"));
        let mut names: Vec<String> = self.all().into_keys().filter(is_below).chain([name.to_owned()]).collect();
        names.sort();
        names.dedup();
        // The number of loggers with a level of their own is limited.
        names.retain(|name| self.loggers.has_room_for([name.as_str()].into_iter()));
        for name in &names {
            self.loggers.set(name, Some(level));
            self.modified_ms.lock().insert(name.clone(), Clock::system().now_ms());
        }
        names
    }

    /// Applies the levels that are set for all workers from now on. As in Apache's worker, a restart forgets them.
    pub(super) async fn follow_cluster(self: Arc<Levels>, mut herders: watch::Receiver<Option<Arc<Herder>>>) {
        // The herder, which owns the config store, is replaced after a restore or a failover, and absent meanwhile.
        loop {
            let configs = herders.borrow_and_update().as_ref().map(|herder| herder.configs.subscribe());
            let following = async {
                if let Some(configs) = configs {
                    self.follow(configs).await;
                }
                std::future::pending().await
            };
            let changed = tokio::select! {
                changed = herders.changed() => changed,
                never = following => never,
            };
            // The sender is gone, so the worker has ended.
            if changed.is_err() {
                return;
            }
        }
    }

    /// Applies the levels that are written to the config topic after this call, in the order of their offsets. An
    /// unknown level is ignored.
    async fn follow(&self, mut configs: watch::Receiver<crate::stores::config_state::ConfigState>) {
        let mut since = configs.borrow().offset;
        while configs.changed().await.is_ok() {
            let state = configs.borrow_and_update();
            let mut new: Vec<_> = state.loggers.iter().filter(|(_, (_, offset))| *offset >= since).collect();
            new.shared_sort_by_key(|(_, (_, offset))| offset);
            for (name, (level, _)) in new {
                if let Ok(level) = level.parse() {
                    drop(self.set(name, level));
                }
            }
            since = state.offset;
        }
    }
}

pub(super) async fn list(call: &Call) -> Reply {
    ok(&call.service.loggers.all().into_iter().collect())
}

pub(super) async fn get(call: &Call, name: &str) -> Reply {
    ok(call.service.loggers.all().get(name).ok_or_else(|| ApiError::not_found(format!("Logger {name} not found.")))?)
}

/// Sets a level on this worker, and returns the names of the changed loggers. With `scope=cluster`, it sets the level
/// on all workers through the config topic, and the response has no body.
pub(super) async fn set(call: &Call, name: &str) -> Reply {
    let body = call.json()?;
    let levels = &call.service.loggers;
    let level = body["level"]
        .as_str()
        .ok_or_else(|| ApiError::invalid("Desired 'level' parameter was not specified in request."))?;
    let level: Level = level.to_uppercase().parse().map_err(ApiError::not_found)?;
    if name.len() > MAX_NAME_BYTES || !name.chars().all(|char| char.is_ascii_alphanumeric() || "_-.:$".contains(char)) {
        return Err(ApiError::invalid("A logger is `root` or a path of modules, such as `vltava_connect::group`"));
    }
    // The number of loggers with a level of their own is limited, because each change rebuilds the log filter from all
    // of them.
    if !levels.loggers.has_room_for([name].into_iter()) {
        return Err(ApiError::invalid("Too many loggers have a level of their own; set the level of a common parent"));
    }
    if !call.query.get("scope").is_some_and(|scope| scope.eq_ignore_ascii_case("cluster")) {
        return ok(&levels.set(name, level).into());
    }
    // A standalone worker is the whole cluster. In a distributed one, the herder writes the level to the config topic.
    // That worker also sets its own level below, without waiting to read the record back.
    if call.service.config.mode == Mode::Distributed {
        call.herder().await?.set_cluster_logger(name, level.name()).await?;
    }
    levels.set(name, level);
    empty(StatusCode::NO_CONTENT)
}
