//! The pages of Connect. They call a worker's REST API with the user's credentials.

mod actions;
mod config_topic;
mod edit;
mod failures;
mod fields;
mod secrets;
mod status;
pub(crate) mod topics;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use reqwest::{Method, StatusCode};
use serde_json::Value;

pub(crate) use self::config_topic::RecordMasker;
pub(crate) use self::failures::{Failure, failures};
pub(crate) use self::status::{Connector, list};
use crate::frame::{Connect, Context, Error, Route, url};

const CLASS_KEY: &str = "connector.class";
const NAME_KEY: &str = "name";

/// A connector's configuration.
type Config = BTreeMap<String, String>;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/connect", list),
        Route::get("/create-connector", edit::show_new),
        Route::change("/create-connector", edit::create),
        Route::get("/connect/{connector}", status::show),
        Route::get("/connect/{connector}/edit", edit::show_existing),
        Route::change("/connect/{connector}/edit", edit::save),
        Route::change("/connect/{connector}/pause", actions::pause),
        Route::change("/connect/{connector}/resume", actions::resume),
        Route::change("/connect/{connector}/stop", actions::stop),
        Route::change("/connect/{connector}/restart", actions::restart),
        Route::change("/connect/{connector}/tasks/{task}/restart", actions::restart_task),
        Route::get("/connect/{connector}/delete", actions::confirm_delete),
        Route::change("/connect/{connector}/delete", actions::delete),
    ]
}

pub(crate) fn link(connector: &str) -> String {
    format!("connect/{}", url::segment(connector))
}

/// The client of the request's Connect cluster. It is an error if there is none.
pub(crate) fn worker(context: &Context) -> Result<Connect, Error> {
    let message = "No Connect worker is configured. Set vltava.connect.listener or vltava.console.connect.url.";
    context.connect()?.ok_or_else(|| Error::not_found(message))
}

/// The connectors of every Connect cluster that responds. `report` gets the errors other than a missing permission.
pub(crate) async fn all_connectors(context: &Context, report: impl Fn(Error)) -> Vec<Connector> {
    let clusters = context.all_connect_clusters().map_err(&report).unwrap_or_default();
    // The arguments of `call` are the method, the path's segments, the query string and the body. The query makes the
    // response include each connector's status and configuration.
    let lists =
        clusters.iter().map(|(_, worker)| worker.call(Method::GET, &["connectors"], "expand=status&expand=info", None));
    let lists = join_all(Vec::from_iter(lists)).await;
    let mut connectors = Vec::new();
    for ((path, worker), list) in clusters.iter().zip(lists) {
        match list {
            Ok(list) => {
                // `path` is the console's page for this cluster, and `listed_at` links the connector below it.
                connectors.extend(Connector::all_in(context, &list).map(|connector| connector.listed_at(path, worker)))
            }
            Err(error) if error.status == StatusCode::FORBIDDEN => {}
            Err(error) => report(error),
        }
    }
    connectors
}

/// A connector's configuration. Apache Kafka's worker returns it with its secrets.
pub(crate) async fn stored_config(worker: &Connect, connector: &str) -> Result<Config, Error> {
    Ok(config_of(&worker.call(Method::GET, &["connectors", connector, "config"], "", None).await?))
}

fn config_of(value: &Value) -> Config {
    let entries = value.as_object().into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

/// A JSON string, or the empty string for any other value.
fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// The items of a JSON array. Any other value has none.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// A class without its package.
fn short_class(class: &str) -> &str {
    class.rsplit('.').next().unwrap_or(class)
}
