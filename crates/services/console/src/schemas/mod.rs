//! The Schemas pages: subjects, their versions, a diff, and the forms that register, configure and delete them.

mod check;
mod diff;
mod manage;
mod subject;
mod subjects;

use axum::http::StatusCode;
use formats::client::{Client, Definition};
use formats::schema::SchemaType;

pub(crate) use self::subjects::show as list;
use crate::frame::{Context, Error, Route, url};

/// Indentation can make a deeply nested schema many times as long. A longer text is shown as it is stored.
const MAX_INDENTED_SCHEMA_BYTES: usize = 256 << 10;

/// `check` and `change` are both POST routes. A `check` changes nothing, so read-only mode rejects only a `change`.
/// A `level` is a compatibility level, of one subject or the registry's default.
pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/schemas", list),
        Route::get("/schemas/{subject}", subject::show),
        Route::get("/schemas/{subject}/diff", diff::show),
        Route::get("/schemas/{subject}/check", check::show),
        Route::check("/schemas/{subject}/check", check::submit),
        Route::change("/schemas/{subject}/register", check::register),
        Route::get("/schemas/{subject}/manage", manage::show),
        Route::change("/schemas/{subject}/level", manage::set_subject_level),
        Route::change("/schemas/{subject}/delete", manage::delete),
        Route::get("/register-schema", manage::choose_subject),
        Route::change("/schema-level", manage::set_default_level),
        Route::get("/schema-ids/{id}", subject::show_by_id),
    ]
}

fn path(subject: &str) -> String {
    format!("schemas/{}", url::segment(subject))
}

fn registry(context: &Context) -> Result<Client, Error> {
    let message = "The console has no Schema Registry. Set vltava.registry.listener or vltava.console.registry.url.";
    context.registry()?.ok_or_else(|| Error::new(StatusCode::NOT_FOUND, message))
}

/// The version that a query parameter names. `None` if the parameter is absent or `latest`.
fn version_parameter(context: &Context, name: &str) -> Result<Option<i32>, Error> {
    match context.query(name) {
        "" | "latest" => Ok(None),
        text => text.parse().map(Some).map_err(|_| Error::invalid(format!("The parameter `{name}` must be a number."))),
    }
}

/// The compatibility level of a subject, or the registry's default. The page can do without it.
async fn level(context: &Context, registry: &Client, subject: Option<&str>) -> Option<String> {
    // With `inherited`, a subject without a level of its own gets the registry's default. `partial` turns an error into
    // a notice on the page and returns `None`.
    let inherited = true;
    let config = context.partial("The compatibility level", registry.config(subject, inherited).await)??;
    Some(config.get("compatibilityLevel")?.as_str()?.to_owned())
}

/// A schema's text with one member on each line. Protobuf and a very long text stay as they are stored.
fn readable(definition: &Definition) -> String {
    let text = definition.schema.trim();
    match definition.schema_type == SchemaType::Protobuf || text.len() > MAX_INDENTED_SCHEMA_BYTES {
        true => text.to_owned(),
        false => formats::text::indent_json(text),
    }
}

fn type_name(schema_type: SchemaType) -> &'static str {
    match schema_type {
        SchemaType::Avro => "Avro",
        SchemaType::Json => "JSON Schema",
        SchemaType::Protobuf => "Protobuf",
    }
}

/// For each subject its topic, if that exists and the user may describe it.
async fn existing_topics(context: &Context, subjects: &[String]) -> Vec<Option<String>> {
    let names: Vec<String> = subjects.iter().filter_map(|subject| topic_of(subject)).map(str::to_owned).collect();
    let described = context.admin().describe_topics(names).await;
    let existing = |subject: &String| Some(described.get(topic_of(subject)?)?.as_ref().ok()?.name.clone());
    subjects.iter().map(existing).collect()
}

/// The topic that a subject belongs to under the default naming strategy.
fn topic_of(subject: &str) -> Option<&str> {
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"))?;
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (!topic.is_empty() && topic.bytes().all(is_legal)).then_some(topic)
}
