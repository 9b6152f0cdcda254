//! The HTTP API. A table has the ACLs of its topic.
//!
//! | route | permission on the topic |
//! |---|---|
//! | `GET /tables`, `GET /tables/T`, the catalog's listings | Describe |
//! | loading a table from the catalog | Read |
//! | `POST /tables/T/resume`, creating or changing a table in the catalog | Alter |
//! | `DELETE /tables/T`, `POST /tables/T/empty` and `/rebuild`, dropping a table from the catalog | Delete |
//! | `GET /metrics` | Describe on the cluster |

mod catalog;
mod describe;
mod manage;
mod metrics;
mod reset;
mod tokens;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::Response;
use axum::routing::{get, post};
use http_server::{Caller, HttpError, Operation, Resource, json_response};
use serde_json::Value;

use self::reset::Reset;
#[cfg(test)]
pub(crate) use self::reset::start_over;
pub(crate) use self::tokens::TokenAccess;
use crate::Shared;
use crate::error::Error;

type State = axum::extract::State<Arc<Shared>>;

pub(crate) fn router(shared: Arc<Shared>, access: Arc<TokenAccess>) -> Router {
    let own = Router::new()
        .route("/metrics", get(metrics::print))
        .route("/tables", get(list))
        .route("/tables/{topic}", get(describe).delete(drop_table))
        .route("/tables/{topic}/resume", post(resume))
        .route("/tables/{topic}/empty", post(empty))
        .route("/tables/{topic}/rebuild", post(rebuild));
    // An external catalog has its own users and rules, which a proxy would bypass.
    let router = if shared.config.catalog.is_none() { own.merge(catalog::routes(access)) } else { own };
    router.fallback(async || HttpError::new(404, "there is no such route")).with_state(shared)
}

impl From<Error> for HttpError {
    fn from(error: Error) -> HttpError {
        // `Stopped` means that the table's state forbids the request until an operator acts. Other errors may be
        // transient.
        let is_conflict = matches!(error, Error::Stopped(_) | Error::Table(iceberg::Error::Conflict(_)));
        HttpError::new(if is_conflict { 409 } else { 503 }, error.to_string())
    }
}

/// Also rejects a name that no topic can have, so that it never becomes part of a path.
fn require(caller: &Caller, operation: Operation, topic: &str) -> Result<(), HttpError> {
    caller.require(operation, Resource::topic(topic))?;
    types::validate_topic_name(topic).map_err(|error| HttpError::new(400, error.to_string()))
}

fn ok(value: &Value) -> Response {
    json_response(StatusCode::OK, value)
}

fn no_table(topic: &str) -> HttpError {
    HttpError::new(404, format!("the topic {topic} has no table; `vltava.table.enable=true` gives it one"))
}

/// The URL under which the caller reaches this process.
fn own_url(shared: &Shared, headers: &HeaderMap) -> String {
    // The host ends up in commands that users copy into a shell, so it must have no special characters.
    let is_plain = |host: &&str| host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_:[]".contains(&byte));
    let host = headers.get(header::HOST).and_then(|host| host.to_str().ok()).filter(is_plain);
    // The scheme of the process's URL is that of the first listener. With several, the request may have used another.
    let scheme = shared
        .url
        .split_once("://")
        .map(|(scheme, _)| scheme)
        .filter(|_| shared.config.http.server.listeners.len() == 1);
    scheme.zip(host).map_or_else(|| shared.url.clone(), |(scheme, host)| format!("{scheme}://{host}"))
}

/// With `timeout-ms`, a caller states how long it waits.
fn deadlines(uri: &Uri) -> Result<describe::Deadlines, HttpError> {
    let text = uri.query().unwrap_or_default().split('&').find_map(|pair| pair.strip_prefix("timeout-ms="));
    let timeout_ms = text.map(str::parse).transpose();
    let timeout_ms = timeout_ms.map_err(|_| HttpError::new(400, "timeout-ms must be a number of milliseconds"))?;
    Ok(describe::Deadlines::of(timeout_ms.map(Duration::from_millis)))
}

async fn list(shared: State, caller: Caller, uri: Uri) -> Result<Response, HttpError> {
    let is_visible = |topic: &str| caller.may(Operation::Describe, Resource::topic(topic));
    Ok(ok(&describe::list(&shared, deadlines(&uri)?, is_visible).await?))
}

/// `GET /tables/T`: the details of a topic's Iceberg table. They include the URL at which query engines reach the
/// catalog. What cannot be read before the deadlines is left out.
async fn describe(
    shared: State,
    caller: Caller,
    Path(topic): Path<String>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, HttpError> {
    require(&caller, Operation::Describe, &topic)?;
    // The columns' names can come from the records, so only a caller who may read those sees them.
    let shows_columns = caller.may(Operation::Read, Resource::topic(&topic));
    Ok(ok(&describe::one(&shared, deadlines(&uri)?, &topic, &own_url(&shared, &headers), shows_columns)
        .await?
        .ok_or_else(|| no_table(&topic))?))
}

async fn resume(shared: State, caller: Caller, Path(topic): Path<String>) -> Result<Response, HttpError> {
    require(&caller, Operation::Alter, &topic)?;
    // `accepted` lists what the table continues despite, such as deleted records that have stopped it.
    let accepted = manage::resume(&shared, &topic).await?.ok_or_else(|| no_table(&topic))?;
    Ok(ok(&serde_json::json!({"topic": topic, "accepted": accepted})))
}

async fn empty(shared: State, caller: Caller, Path(topic): Path<String>) -> Result<Response, HttpError> {
    reset_table(&shared, &caller, &topic, Reset::Empty).await
}

async fn rebuild(shared: State, caller: Caller, Path(topic): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    // With `undo-edits`, the rebuild may bring back deleted rows, and undo other engines' updates and inserts.
    let reset = Reset::Rebuild { discards_rows: discards_rows(&uri), undoes_edits: has_flag(&uri, "undo-edits=true") };
    reset_table(&shared, &caller, &topic, reset).await
}

async fn reset_table(shared: &Shared, caller: &Caller, topic: &str, reset: Reset) -> Result<Response, HttpError> {
    require(caller, Operation::Delete, topic)?;
    if !reset::reset(shared, topic, reset).await? {
        return Err(no_table(topic));
    }
    Ok(ok(&serde_json::json!({"topic": topic})))
}

/// Whether the caller accepts the loss of rows that the topic can no longer rebuild.
fn discards_rows(uri: &Uri) -> bool {
    has_flag(uri, "discard-rows=true")
}

fn has_flag(uri: &Uri, flag: &str) -> bool {
    uri.query().is_some_and(|query| query.split('&').any(|pair| pair == flag))
}

async fn drop_table(shared: State, caller: Caller, Path(topic): Path<String>, uri: Uri) -> Result<Response, HttpError> {
    require(&caller, Operation::Delete, &topic)?;
    let table_name = manage::table_name(&shared, &topic).await?;
    if !manage::drop_table(&shared, &topic, &table_name, discards_rows(&uri)).await? {
        return Err(no_table(&topic));
    }
    // The service writes a new table if the topic is still enabled, unless it is named like a service's internal topic.
    let is_rebuilt = shared.topics.borrow().get(&topic).is_some_and(|known| !known.has_service_name);
    Ok(ok(&serde_json::json!({"topic": topic, "rebuilds": is_rebuilt})))
}
