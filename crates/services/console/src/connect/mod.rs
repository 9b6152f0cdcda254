//! The pages of Connect. They call a worker's REST API with the user's credentials.

mod actions;
mod config_topic;
mod edit;
mod fields;
mod secrets;
mod status;
mod topics;

use std::collections::BTreeMap;

use reqwest::Method;
use serde_json::Value;

pub(crate) use self::config_topic::RecordMasker;
pub(crate) use self::status::list;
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

fn link(connector: &str) -> String {
    format!("connect/{}", url::segment(connector))
}

fn worker(context: &Context) -> Result<Connect, Error> {
    let message = "No Connect worker is configured. Set vltava.connect.listener or vltava.console.connect.url.";
    context.connect()?.ok_or_else(|| Error::not_found(message))
}

/// A connector's configuration. Apache Kafka's worker returns it with its secrets.
async fn stored_config(worker: &Connect, connector: &str) -> Result<Config, Error> {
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
