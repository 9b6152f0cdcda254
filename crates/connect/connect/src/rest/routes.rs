//! The routes of the REST API, each with the permission that it needs.
//!
//! `/health` is public, and the workers' own routes need a signature. `mod.rs` serves those.

use axum::http::header;
use axum::response::IntoResponse;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_server::{Caller, HttpError, Operation, Resource};
use serde_json::json;

use super::{Call, Reply, connectors, loggers, ok, plugins, status};
use crate::herder::VERSION;
use crate::stores::config_state::TargetState;

/// What a caller needs, in terms of Kafka's ACLs.
#[derive(Clone, Copy)]
pub(super) enum Permission<'a> {
    Authenticated,
    /// An operation on the group `connect-NAME`, which stands for the connector.
    Connector(Operation, &'a str),
    Cluster(Operation),
}

impl Permission<'_> {
    /// Alter on the cluster allows everything for connectors, because it allows replacing them.
    pub(super) fn check(self, caller: &Caller) -> Result<(), HttpError> {
        match self {
            Permission::Authenticated => Ok(()),
            Permission::Connector(..) if caller.may(Operation::Alter, Resource::CLUSTER) => Ok(()),
            Permission::Connector(operation, name) => {
                caller.require(operation, Resource::group(&format!("connect-{name}")))
            }
            Permission::Cluster(operation) => caller.require(operation, Resource::CLUSTER),
        }
    }
}

/// The permission and the handler of a request, or `None` if no route has this method and these path segments. The
/// handler does nothing until it is polled, so the caller can check the permission first.
pub(super) fn find<'a>(
    call: &'a Call,
    method: &str,
    path: &[&'a str],
) -> Option<(Permission<'a>, BoxFuture<'a, Reply>)> {
    let anyone = Permission::Authenticated;
    let observe = Permission::Cluster(Operation::Describe);
    // A connector acts with the worker's credentials and files, so configuring one is an administrator's right.
    let configure = Permission::Cluster(Operation::Alter);
    Some(match (method, path) {
        ("GET", []) => (anyone, root(call).boxed()),
        ("GET", ["metrics"]) => (observe, metrics(call).boxed()),
        // The list has only the connectors that the caller may describe.
        ("GET", ["connectors"]) => (anyone, connectors::list(call).boxed()),
        ("POST", ["connectors"]) => (configure, connectors::create(call).boxed()),
        // This runs the submitted configuration as a trial, which returns sample records and writes nothing.
        ("POST", ["connectors", "try"]) => (configure, plugins::try_connector(call).boxed()),
        ("PUT", &["connectors", name, "config"]) => (configure, connectors::put_config(call, name).boxed()),
        ("PATCH", &["connectors", name, "config"]) => (configure, connectors::patch_config(call, name).boxed()),
        // This lists the keys whose submitted values differ from the stored ones. That can confirm a guessed secret, so
        // Describe on the connector is not enough.
        ("POST", &["connectors", name, "config", "compare"]) => (configure, connectors::compare(call, name).boxed()),
        // A signal is a command to a connector, such as Debezium's `execute-snapshot`. It can contain SQL, which runs
        // with the connector's credentials.
        ("POST", &["connectors", name, "signals"]) => (configure, connectors::signal(call, name).boxed()),
        (_, &["connectors", name, ref rest @ ..]) => {
            let (operation, handler) = of_connector(call, method, name, rest)?;
            (Permission::Connector(operation, name), handler)
        }
        ("GET", ["connector-plugins"]) => (anyone, plugins::list(call).boxed()),
        ("GET", &["connector-plugins", name, "config"]) => (anyone, plugins::keys(call, name).boxed()),
        ("PUT", &["connector-plugins", name, "config", "validate"]) => {
            (configure, plugins::validate(call, name).boxed())
        }
        ("GET", ["admin", "loggers"]) => (observe, loggers::list(call).boxed()),
        ("GET", &["admin", "loggers", name]) => (observe, loggers::get(call, name).boxed()),
        ("PUT", &["admin", "loggers", name]) => (configure, loggers::set(call, name).boxed()),
        _ => return None,
    })
}

/// The routes below `/connectors/NAME`, each with the operation that it needs on the group `connect-NAME`.
fn of_connector<'a>(
    call: &'a Call,
    method: &str,
    name: &'a str,
    path: &[&'a str],
) -> Option<(Operation, BoxFuture<'a, Reply>)> {
    use Operation::{Delete, Describe, Read};
    Some(match (method, path) {
        ("GET", []) => (Describe, connectors::get(call, name).boxed()),
        ("GET", ["config"]) => (Describe, connectors::config(call, name).boxed()),
        ("GET", ["tasks"]) => (Describe, connectors::tasks(call, name).boxed()),
        ("GET", ["offsets"]) => (Describe, connectors::offsets(call, name).boxed()),
        ("GET", ["status"]) => (Describe, status::get(call, name).boxed()),
        ("GET", &["tasks", task, "status"]) => (Describe, status::get_task(call, name, task).boxed()),
        ("GET", ["topics"]) => (Describe, status::topics(call, name).boxed()),
        ("PUT", ["pause"]) => (Read, connectors::set_target(call, name, TargetState::Paused).boxed()),
        ("PUT", ["resume"]) => (Read, connectors::set_target(call, name, TargetState::Started).boxed()),
        ("PUT", ["stop"]) => (Read, connectors::set_target(call, name, TargetState::Stopped).boxed()),
        ("POST", ["restart"]) => (Read, status::restart(call, name).boxed()),
        ("POST", &["tasks", task, "restart"]) => (Read, status::restart_task(call, name, task).boxed()),
        ("PUT", ["topics", "reset"]) => (Read, status::reset_topics(call, name).boxed()),
        ("PATCH", ["offsets"]) => (Read, connectors::alter_offsets(call, name).boxed()),
        ("DELETE", ["offsets"]) => (Read, connectors::reset_offsets(call, name).boxed()),
        // A difference is a stored report that a connector's copy differs from its source.
        ("DELETE", ["differences"]) => (Read, status::dismiss(call, name).boxed()),
        ("DELETE", []) => (Delete, connectors::delete(call, name).boxed()),
        _ => return None,
    })
}

async fn root(call: &Call) -> Reply {
    // The herder is the part of the worker that runs the connectors. The call fails with 503 if it does not start in
    // time.
    ok(&json!({"version": VERSION, "commit": "vltava", "kafka_cluster_id": call.herder().await?.cluster_id}))
}

async fn metrics(call: &Call) -> Reply {
    let media_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    Ok((media_type, call.service.config.print_metrics()).into_response())
}
