//! Pauses, resumes, stops, restarts and deletes connectors.

use askama::Template;
use reqwest::Method;
use serde::Serialize;

use super::{link, stored_config, worker};
use crate::frame::{Context, Error, Form, Outcome};

pub(super) async fn pause(context: Context) -> Outcome {
    send(&context, Method::PUT, &["pause"], "", "The connector is pausing.").await
}

pub(super) async fn resume(context: Context) -> Outcome {
    send(&context, Method::PUT, &["resume"], "", "The connector is resuming.").await
}

pub(super) async fn stop(context: Context) -> Outcome {
    send(&context, Method::PUT, &["stop"], "", "The connector is stopping. It keeps its offsets.").await
}

pub(super) async fn restart(context: Context) -> Outcome {
    let (query, message) = match context.form().is_checked("only-failed") {
        true => ("includeTasks=true&onlyFailed=true", "The failed parts of the connector are restarting."),
        false => ("includeTasks=true", "The connector and its tasks are restarting."),
    };
    send(&context, Method::POST, &["restart"], query, message).await
}

pub(super) async fn restart_task(context: Context) -> Outcome {
    send(&context, Method::POST, &["tasks", context.name("task"), "restart"], "", "The task is restarting.").await
}

/// Sends a request to a path below the connector, and returns to the connector's page.
/// `query` is the request's query string, and `message` is what that page shows.
async fn send(context: &Context, method: Method, path: &[&str], query: &str, message: &str) -> Outcome {
    let name = context.name("connector");
    worker(context)?.call(method, &[&["connectors", name], path].concat(), query, None).await?;
    context.redirect(link(name), message)
}

#[derive(Serialize, Template)]
#[template(path = "connect/delete.html")]
struct Delete<'a> {
    name: &'a str,
    link: String,
    form: Form,
}

impl Delete<'_> {
    async fn load(context: &Context, form: Form) -> Result<Delete<'_>, Error> {
        let name = context.name("connector");
        // This only fails the request if the connector does not exist or cannot be read.
        stored_config(&worker(context)?, name).await?;
        Ok(Delete { name, link: link(name), form })
    }
}

pub(super) async fn confirm_delete(context: Context) -> Outcome {
    let page = Delete::load(&context, Form::default()).await?;
    context.page(&format!("Delete {}", page.name), &page)
}

pub(super) async fn delete(context: Context) -> Outcome {
    let mut page = Delete::load(&context, context.form()).await?;
    // The user must have typed the connector's name.
    if !page.form.confirm(page.name) {
        return context.rejected(&format!("Delete {}", page.name), &page);
    }
    worker(&context)?.call(Method::DELETE, &["connectors", page.name], "", None).await?;
    context.redirect("connect", &format!("Deleted the connector {}.", page.name))
}
