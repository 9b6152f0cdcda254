//! Iceberg's REST protocol for the built-in catalog. It hands out no credentials: engines bring their own for the bucket.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use futures_util::{StreamExt, stream};
use http_server::{Body, Caller, HttpError, Operation, Query, Resource, json_response};
use iceberg::Table;
use iceberg::catalog::Catalog;
use iceberg::metadata::{Commit, NewTable, Update};
use serde::de::DeserializeOwned;
use serde_json::json;

use super::{State, TokenAccess, manage, ok, require, tokens};
use crate::Shared;
use crate::lake::MAX_COMMIT_ATTEMPTS;
use crate::options::{TOPIC_PROPERTY, topic_of};

const ENDPOINTS: [&str; 10] = [
    "GET /v1/{prefix}/namespaces",
    "POST /v1/{prefix}/namespaces",
    "GET /v1/{prefix}/namespaces/{namespace}",
    "HEAD /v1/{prefix}/namespaces/{namespace}",
    "GET /v1/{prefix}/namespaces/{namespace}/tables",
    "POST /v1/{prefix}/namespaces/{namespace}/tables",
    "GET /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "HEAD /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "POST /v1/{prefix}/namespaces/{namespace}/tables/{table}",
    "DELETE /v1/{prefix}/namespaces/{namespace}/tables/{table}",
];
const MAX_CONCURRENT_CHECKS: usize = 8;

/// The protocol's error: a status, the name of Java's exception, and a message.
struct Failure(StatusCode, &'static str, String);

type Outcome = Result<Response, Failure>;
/// The extractor's own rejection would not have the protocol's form.
type Login = Result<Caller, HttpError>;
type TablePath = Path<(String, String)>;

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let Failure(status, kind, message) = self;
        json_response(status, &json!({"error": {"message": message, "type": kind, "code": status.as_u16()}}))
    }
}

impl From<HttpError> for Failure {
    fn from(error: HttpError) -> Failure {
        let kind = match error.status() {
            StatusCode::UNAUTHORIZED => "NotAuthorizedException",
            StatusCode::FORBIDDEN => "ForbiddenException",
            StatusCode::BAD_REQUEST => "BadRequestException",
            _ => "ServiceUnavailableException",
        };
        Failure(error.status(), kind, error.message)
    }
}

impl From<iceberg::Error> for Failure {
    /// An engine deletes its files after a conflict, so a commit with an unknown outcome must return a server error.
    fn from(error: iceberg::Error) -> Failure {
        match error {
            iceberg::Error::Conflict(_) => Failure(StatusCode::CONFLICT, "CommitFailedException", error.to_string()),
            iceberg::Error::Invalid(cause) => Failure(StatusCode::BAD_REQUEST, "BadRequestException", cause),
            _ => Failure(StatusCode::INTERNAL_SERVER_ERROR, "CommitStateUnknownException", error.to_string()),
        }
    }
}

pub(super) fn routes(access: Arc<TokenAccess>) -> Router<Arc<Shared>> {
    let token = move |headers: HeaderMap, body: Body| async move { tokens::issue(&access, &headers, &body).await };
    Router::new()
        .route("/v1/config", get(config))
        .route("/v1/oauth/tokens", post(token))
        .route("/v1/namespaces", get(namespaces).post(create_namespace))
        .route("/v1/namespaces/{namespace}", get(namespace).head(namespace_exists))
        .route("/v1/namespaces/{namespace}/tables", get(tables).post(create))
        .route("/v1/namespaces/{namespace}/tables/{table}", get(load).head(exists).post(commit).delete(drop_table))
}

fn check_namespace(shared: &Shared, namespace: &str) -> Result<(), Failure> {
    let unknown = || {
        Failure(
            StatusCode::NOT_FOUND,
            "NoSuchNamespaceException",
            format!("the only namespace is {}", shared.config.namespace),
        )
    };
    (namespace == shared.config.namespace).then_some(()).ok_or_else(unknown)
}

fn no_table(name: &str) -> Failure {
    Failure(StatusCode::NOT_FOUND, "NoSuchTableException", format!("there is no table {name}"))
}

/// Loads the table of this path, if the caller may perform `operation` on it. Engines probe names that no topic can
/// have, such as those of metadata tables. Such a name gets a 404.
async fn find(
    shared: &Shared,
    caller: &Caller,
    operation: Operation,
    Path((namespace, name)): &TablePath,
) -> Result<Table, Failure> {
    if *namespace != shared.config.namespace || types::validate_topic_name(name).is_err() {
        return Err(no_table(name));
    }
    let loaded = shared.lake.catalog.load(name).await;
    // The permission is checked first, so that a caller without it learns nothing about the table or a failed load.
    require_on_table(caller, operation, name, &loaded)?;
    loaded?.ok_or_else(|| no_table(name))
}

/// A table has the ACLs of its topic, and otherwise those of its own name. Returns that topic or name.
fn require_on_table(
    caller: &Caller,
    operation: Operation,
    name: &str,
    loaded: &iceberg::Result<Option<Table>>,
) -> Result<String, Failure> {
    let topic = loaded.as_ref().ok().and_then(Option::as_ref).map_or(name, topic_of);
    if topic == name || caller.may(operation, Resource::topic(topic)) {
        require(caller, operation, topic)?;
        return Ok(topic.to_owned());
    }
    // The caller may not know the topic's name.
    Err(HttpError::new(403, format!("the table {name} has the ACLs of its topic, which do not allow this")).into())
}

/// A caller that assigns a table to a topic must be allowed to create that topic's table.
fn require_on_new_topic(caller: &Caller, properties: &BTreeMap<String, String>) -> Result<(), Failure> {
    properties.get(TOPIC_PROPERTY).map_or(Ok(()), |topic| require_creation(caller, topic))
}

/// The responses of a creation and of a commit have the metadata, so they need Read too.
fn require_creation(caller: &Caller, name: &str) -> Result<(), Failure> {
    require(caller, Operation::Alter, name)?;
    Ok(require(caller, Operation::Read, name)?)
}

/// The protocol's response with a table's metadata.
fn loaded(table: &Table) -> Outcome {
    Ok(ok(&json!({"metadata-location": table.metadata_location, "metadata": table.metadata, "config": {}})))
}

fn parse<T: DeserializeOwned>(body: &Body) -> Result<T, Failure> {
    let parsed = serde_json::from_value(body.json()?);
    Ok(parsed.map_err(|error| HttpError::new(400, format!("the request is invalid or not supported: {error}")))?)
}

/// `GET /v1/config`. Its defaults give engines the endpoint and the region of an S3 store.
async fn config(shared: State, caller: Login) -> Outcome {
    // Any authenticated caller may read this.
    caller?;
    let store = &shared.config.store;
    let mut defaults = BTreeMap::new();
    // `home` is the store that has the tables.
    if store.home.as_ref().is_some_and(|(url, _)| url.starts_with("s3:")) {
        defaults.extend(
            store.get("endpoint").into_iter().flat_map(|url| [("s3.endpoint", url), ("s3.path-style-access", "true")]),
        );
        defaults.extend(
            store.get("region").into_iter().flat_map(|region| [("s3.region", region), ("client.region", region)]),
        );
    }
    Ok(ok(&json!({"defaults": defaults, "overrides": {}, "endpoints": ENDPOINTS})))
}

async fn namespaces(shared: State, caller: Login, query: Query) -> Outcome {
    caller?;
    match query.get("parent").filter(|parent| !parent.is_empty()) {
        // The only namespace has no children.
        Some(parent) => check_namespace(&shared, parent).map(|()| ok(&json!({"namespaces": []}))),
        None => Ok(ok(&json!({"namespaces": [[shared.config.namespace]]}))),
    }
}

/// Engines create the namespace before a table, unless it exists.
async fn create_namespace(shared: State, caller: Login, body: Body) -> Outcome {
    caller?;
    let namespace = &shared.config.namespace;
    if body.json()?["namespace"] == json!([namespace]) {
        return Err(Failure(StatusCode::CONFLICT, "AlreadyExistsException", "the namespace exists".into()));
    }
    Err(HttpError::new(400, format!("the only namespace is {namespace}")).into())
}

async fn namespace(shared: State, caller: Login, Path(namespace): Path<String>) -> Outcome {
    caller?;
    check_namespace(&shared, &namespace).map(|()| ok(&json!({"namespace": [namespace], "properties": {}})))
}

async fn namespace_exists(shared: State, caller: Login, path: Path<String>) -> Outcome {
    namespace(shared, caller, path).await.map(|_| StatusCode::NO_CONTENT.into_response())
}

/// Lists the tables whose topics the caller may describe.
async fn tables(shared: State, caller: Login, Path(namespace): Path<String>) -> Outcome {
    let caller = caller?;
    check_namespace(&shared, &namespace)?;
    let mut names = shared.lake.catalog.names().await?;

    let topics = shared.topics.borrow().clone();
    let topic_by_table: BTreeMap<String, &String> =
        topics.values().map(|topic| (topic.table_name(), &topic.name)).collect();
    names.retain(|name| caller.may(Operation::Describe, Resource::topic(topic_by_table.get(name).unwrap_or(&name))));

    // The built-in catalog also lists the names of dropped tables, so each name is checked.
    let checks: Vec<_> = names.iter().map(|name| shared.lake.catalog.exists(name)).collect();
    let checks: Vec<iceberg::Result<bool>> = stream::iter(checks).buffered(MAX_CONCURRENT_CHECKS).collect().await;
    let mut identifiers = Vec::new();
    for (name, exists) in names.iter().zip(checks) {
        if exists? {
            identifiers.push(json!({"namespace": [namespace], "name": name}));
        }
    }
    Ok(ok(&json!({"identifiers": identifiers})))
}

async fn load(shared: State, caller: Login, path: TablePath) -> Outcome {
    loaded(&find(&shared, &caller?, Operation::Read, &path).await?)
}

async fn exists(shared: State, caller: Login, path: TablePath) -> Outcome {
    find(&shared, &caller?, Operation::Describe, &path).await.map(|_| StatusCode::NO_CONTENT.into_response())
}

async fn create(shared: State, caller: Login, Path(namespace): Path<String>, body: Body) -> Outcome {
    let caller = caller?;
    check_namespace(&shared, &namespace)?;
    let table: NewTable = parse(&body)?;
    require_creation(&caller, &table.name)?;
    require_on_new_topic(&caller, &table.properties)?;
    created(shared.lake.catalog.create(table).await)
}

/// The response to a creation. A conflict means that the name is taken.
fn created(outcome: iceberg::Result<Table>) -> Outcome {
    match outcome {
        Err(iceberg::Error::Conflict(_)) => {
            Err(Failure(StatusCode::CONFLICT, "AlreadyExistsException", "the table exists".into()))
        }
        created => loaded(&created?),
    }
}

/// Applies a query engine's commit, which has updates and the requirements that the table must meet for them. A commit
/// that requires the table not to exist creates it. It completes a staged creation, whose first request has stored
/// nothing.
async fn commit(shared: State, caller: Login, path: TablePath, body: Body) -> Outcome {
    let caller = caller?;
    let commit: Commit = parse(&body)?;
    // A table property names the table's topic, whose ACLs then apply to it. Setting it needs rights on that topic.
    for update in &commit.updates {
        if let Update::SetProperties { updates } = update {
            require_on_new_topic(&caller, updates)?;
        }
    }

    // These routes are served only with the built-in catalog.
    if let (true, Catalog::BuiltIn(catalog)) = (commit.creates(), &shared.lake.catalog) {
        // `path.0.0` is the namespace, and `path.1` is the table's name.
        require_creation(&caller, &path.1)?;
        check_namespace(&shared, &path.0.0)?;
        return created(catalog.create_from(&path.1, &commit).await);
    }

    // The catalog returns a conflict for a failed requirement, and also if another commit has stored the next version
    // first. Only the former is a conflict for the engine, so the commit is tried again on the reloaded table.
    let mut attempts = 0;
    let mut tried_version = None;
    loop {
        let table = find(&shared, &caller, Operation::Alter, &path).await?;
        // The response has the table's metadata, which needs Read.
        require(&caller, Operation::Read, topic_of(&table))?;
        attempts += 1;
        // If the table is unchanged since the last attempt, a requirement has failed, and it would fail again.
        let is_last = attempts == MAX_COMMIT_ATTEMPTS || tried_version == table.metadata_location;
        match shared.lake.catalog.commit(&table, &commit).await {
            Err(iceberg::Error::Conflict(_)) if !is_last => tried_version = table.metadata_location,
            committed => return loaded(&committed?),
        }
    }
}

async fn drop_table(shared: State, caller: Login, Path((namespace, name)): TablePath) -> Outcome {
    let caller = caller?;
    // The table is loaded only to find its topic. If that fails, the ACLs of its own name apply.
    let topic = require_on_table(&caller, Operation::Delete, &name, &shared.lake.catalog.load(&name).await)?;
    check_namespace(&shared, &namespace)?;
    // The protocol has no flag that accepts a loss, so this drops only a table that its topic can rebuild.
    let discards_rows = false;
    let existed = manage::drop_table(&shared, &topic, &name, discards_rows).await.map_err(HttpError::from)?;
    existed.then(|| StatusCode::NO_CONTENT.into_response()).ok_or_else(|| no_table(&name))
}
