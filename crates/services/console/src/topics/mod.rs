//! The pages of topics: the list, a topic's partitions, clients and configuration, and the forms that change a topic.

mod clients;
pub(crate) mod configuration;
mod create;
mod deletion;
pub(crate) mod last_use;
mod list;
mod manage;
pub(crate) mod members;
mod partitions;
pub(crate) mod usage;
pub(crate) mod writes;

use axum::http::StatusCode;
use vltava_client::{AdminError, Each, ErrorCode, TopicDescription};

pub(crate) use self::list::{count, first_names, without_internal};
use self::usage::until_visible;
use crate::frame::{Context, Error, Form, Route, url};

pub(crate) fn routes() -> Vec<Route> {
    // A `change` route takes a POST request, which read-only mode rejects. The handlers from other modules also serve
    // the lists of the whole cluster, and call `scope` to show only this topic.
    vec![
        Route::get("/topics", list::show),
        Route::get("/create-topic", create::show),
        Route::change("/create-topic", create::submit),
        Route::get("/delete-topics", deletion::show),
        Route::change("/delete-topics", deletion::submit),
        Route::get("/topics/{topic}", partitions::show),
        Route::get("/topics/{topic}/config", configuration::show),
        Route::change("/topics/{topic}/config", configuration::submit),
        Route::get("/topics/{topic}/clients", clients::show),
        Route::get("/topics/{topic}/groups", clients::show_consumers),
        Route::get("/topics/{topic}/connectors", crate::connect::list),
        Route::get("/topics/{topic}/schemas", crate::schemas::list),
        Route::get("/topics/{topic}/acls", crate::security::list_acls),
        Route::get("/topics/{topic}/history", crate::changes::list),
        Route::get("/topics/{topic}/manage", manage::show),
        Route::change("/topics/{topic}/grow", manage::grow),
        Route::change("/topics/{topic}/empty", manage::empty),
        Route::change("/topics/{topic}/delete", manage::delete),
    ]
}

fn link(topic: &str) -> String {
    format!("topics/{}", url::segment(topic))
}

/// The topic that the path names.
async fn describe(context: &Context) -> Result<TopicDescription, Error> {
    let name = context.name("topic");
    only(context.admin().describe_topics([name]).await).map_err(|error| about_topic(name, error))
}

/// For a list that is also a tab of a topic: the topic in the path, if there is one. The user must be able to describe it.
pub(crate) async fn scope(context: &Context) -> Result<Option<String>, Error> {
    if context.name("topic").is_empty() { Ok(None) } else { Ok(Some(describe(context).await?.name)) }
}

fn about_topic(name: &str, error: AdminError) -> Error {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
            Error::not_found(format!("The topic {name} does not exist."))
        }
        _ => error.into(),
    }
}

/// The result of a call about one resource.
pub(crate) fn only<K, V>(results: Each<K, V>) -> Result<V, AdminError> {
    // `Unanswered` means that the response has no result. Its text names the call in the error message.
    results.into_values().next().unwrap_or(Err(AdminError::Unanswered("describe_or_change_a_topic")))
}

/// Shows the cluster's error beside a field. A missing permission is not the field's fault, and fails the request.
pub(crate) fn reject(form: &mut Form, field: &str, error: AdminError) -> Result<(), Error> {
    let text = match &error {
        AdminError::Refused { message: Some(message), .. } => message.clone(),
        _ => error.to_string(),
    };
    let error = Error::from(error);
    if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) {
        return Err(error);
    }
    form.reject(field, text);
    Ok(())
}
