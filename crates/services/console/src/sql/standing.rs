//! Creates a standing query as a connector, and finds the statement of one that runs.
//!
//! The keys and the checks of the statement are those of `vltava sql --into`, in [`topic_sql::connector`]. The user's
//! own clients check the statement, create the topic and call the worker.

use std::collections::BTreeMap;

use askama::Template;
use axum::http::StatusCode;
use reqwest::Method;
use serde::Serialize;
use serde_json::json;
use topic_sql::connector::{self, Check};
use topic_sql::retention::Backfill;
use topic_sql::{Options, Schedule};

use super::run::{self, Running};
use crate::connect;
use crate::findings::capitalized;
use crate::frame::{Connect, Context, Error, Form, Outcome};

const TITLE: &str = "Create a standing query";
const DEFAULT_STEP: &str = "1m";

#[derive(Serialize, Template)]
#[template(path = "sql/standing.html")]
struct Page {
    form: Form,
}

/// The connector that a valid form describes.
struct Request {
    name: String,
    topic: String,
    text: String,
    schedule: Schedule,
    options: Options,
}

pub(super) async fn show(context: Context) -> Outcome {
    // This only fails the request if the console has no Connect worker.
    connect::worker(&context)?;
    context.page(TITLE, &Page { form: context.form().or("every", DEFAULT_STEP) })
}

pub(super) async fn submit(context: Context) -> Outcome {
    let worker = connect::worker(&context)?;
    let mut form = context.form();
    let Some(request) = read(&mut form) else { return context.rejected(TITLE, &Page { form }) };

    match create(&context, &worker, &request).await {
        Ok(warnings) => {
            let message = format!("Created the standing query {}, which writes to {}.", request.name, request.topic);
            return context.redirect_with(connect::link(&request.name), &message, &warnings);
        }
        // This status ends the session, so it must reach the router.
        Err(error) if error.status == StatusCode::UNAUTHORIZED => return Err(error),
        Err(error) if error.status == StatusCode::CONFLICT && error.message.contains("exists") => {
            form.reject("name", "A connector of this name exists. Choose another name, or edit it under Connect.");
        }
        // `fail` shows the error for the whole form, whereas `reject` shows it beside a field.
        Err(error) => form.fail(error),
    }
    context.rejected(TITLE, &Page { form })
}

/// Returns `None` after it has recorded the errors in the form.
fn read(form: &mut Form) -> Option<Request> {
    // A browser sends the line breaks of a text area as CRLF.
    let text = form.required("q").replace("\r\n", "\n");
    let topic = form.required("topic");
    if let Err(error) = types::validate_topic_name(&topic) {
        form.reject("topic", format!("{}.", capitalized(&error.to_string())));
    }
    let name = if form.get("name").is_empty() { topic.clone() } else { form.get("name").to_owned() };
    let options = Options { is_alert: form.is_checked("alert"), ..run::options(form, super::TIME_LIMIT) };
    let schedule = read_schedule(form)?;
    form.is_valid().then_some(Request { name, topic, text, schedule, options })
}

/// Reads when the query runs: after each step of `every`, over the records of the last `window`, and `delay` after the
/// step's end. `None` without a valid step. Errors are recorded in the form.
fn read_schedule(form: &mut Form) -> Option<Schedule> {
    // This only records an error if the field is empty.
    form.required("every");
    let every_ms = duration_ms(form, "every");
    let window_ms = duration_ms(form, "window");
    let delay_ms = duration_ms(form, "delay").unwrap_or(Schedule::DEFAULT_DELAY_MS);
    let from_ms = match form.get("start") {
        "earliest" => Some(0),
        text => record_filter::time::parse(text),
    };
    if from_ms.is_none() && !form.get("start").is_empty() {
        form.reject("start", "Enter earliest, an age such as 15m, or a time in UTC such as 2026-01-31 12:00.");
    }

    let every_ms = every_ms?;
    // A new query has no position of an earlier run.
    let schedule = Schedule { every_ms, window_ms: window_ms.unwrap_or(every_ms), delay_ms, from_ms, position: None };
    if let Err(reason) = schedule.check() {
        form.fail(format!("{}.", capitalized(reason)));
    }
    Some(schedule)
}

/// `None` if the field is empty or is rejected.
fn duration_ms(form: &mut Form, field: &str) -> Option<i64> {
    let length_ms = config::units::duration_ms(form.get(field));
    if length_ms.is_none() && !form.get(field).is_empty() {
        form.reject(field, "Enter a duration such as 10s or 1h30m.");
    }
    length_ms
}

/// Creates a standing query, a connector that runs the statement at intervals and writes its rows to a topic. Checks
/// the request first, and creates the topic if it is missing. Returns the warnings for the user.
async fn create(context: &Context, worker: &Connect, request: &Request) -> Result<Vec<String>, Error> {
    let check = check_statement(context, request).await?;
    check_worker(context, worker).await?;
    let admin = context.admin();
    // `backfill` is `None` unless the query starts in the past. It notes whether the output topic is missing, and so
    // must be read before the connector exists, which may create that topic.
    let backfill = Backfill::of(&admin, &check, &request.schedule, context.now_ms()).await;

    let config = config_of(context, request);
    // The topic's schema validation may reject all rows, which is an error, or only those with a key.
    let validation = connector::check_validation(&admin, &request.topic, &config).await;
    let key_warning = validation.map_err(|error| Error::invalid(format!("{}.", capitalized(&error.message))))?;

    let body = json!({ "name": request.name, "config": config });
    // The empty argument is the query string.
    worker.call(Method::POST, &["connectors"], "", Some(&body)).await.map_err(explain_denial)?;

    let mut warnings = check.warnings;
    warnings.extend(key_warning);
    // The topic is created only now, so that a rejected connector leaves none.
    warnings.extend(connector::create_topic(&admin, &request.topic).await);
    if let Some(backfill) = backfill {
        // Rows of past steps may be older than the topic's retention. A new topic then gets the longest retention of
        // the inputs, and an existing one is not changed. The result is a note for the user, if one is needed.
        warnings.extend(backfill.keep_rows(&admin).await);
    }
    Ok(warnings)
}

/// Binds the statement to its topics without running it. The result names those topics, and has the warnings with which
/// the connector would start.
async fn check_statement(context: &Context, request: &Request) -> Result<Check, Error> {
    let mut check = Check::new(&request.topic);
    let task = Check::task(&request.text, &request.schedule);
    // The last argument names the work to other users who wait for it to finish.
    let mut running = Running::start(context, request.options.clone(), task, "a query").await?;
    while let Some(event) = running.next().await? {
        // `take` collects the inputs and the warnings, and fails if the connector must not be created.
        check.take(event).map_err(|error| Error::invalid(format!("{}.", capitalized(&error.message))))?;
    }

    // The connector would copy the hidden values into a topic in which this user can see them.
    if context.config().masking.hides(context.principal(), Some(&check.inputs)) {
        return Err(Error::forbidden(
            "The query reads a topic with fields that are masked for you, and a connector would copy them without \
             their masks. Ask a user for whom they are not masked, or use vltava sql --into.",
        ));
    }
    Ok(check)
}

/// Fails if the worker belongs to another cluster, where it would run the query over other topics.
async fn check_worker(context: &Context, worker: &Connect) -> Result<(), Error> {
    // A worker's root resource names the Kafka cluster that it belongs to.
    let about = worker.call(Method::GET, &[], "", None).await.map_err(explain_denial)?;
    let include_fenced = false;
    let own_id = context.admin().describe_cluster(include_fenced).await?.cluster_id;
    if about["kafka_cluster_id"].as_str().is_some_and(|id| id != own_id) {
        return Err(Error::invalid(
            "The console's Connect worker belongs to another cluster. Use vltava sql --into with this cluster's worker.",
        ));
    }
    Ok(())
}

/// The connector's configuration. Without a chosen start, it starts now, so that it misses no record while its task
/// starts.
fn config_of(context: &Context, request: &Request) -> BTreeMap<String, String> {
    let mut config = connector::config(&request.text, &request.schedule, &request.options, &request.topic);
    connector::start_at_creation(&mut config, context.now_ms());

    // With a login, the registry needs credentials, which a connector inherits only for its worker's own registry.
    let console = context.config();
    if let Some(url) = console.registry_url.as_ref().filter(|_| !console.requires_authentication()) {
        config.insert("schema.registry.url".to_owned(), connector::without_credentials(url));
    }
    config
}

/// Adds the reason and a remedy to the worker's 403. Other errors pass unchanged.
fn explain_denial(error: Error) -> Error {
    if error.status != StatusCode::FORBIDDEN {
        return error;
    }
    Error::forbidden(format!(
        "A standing query needs Alter on the cluster, because a connector does not act with your credentials \
         ({error}). Ask an administrator to create it."
    ))
}

/// A standing query that exists, as the SQL page shows it.
#[derive(Serialize)]
pub(super) struct Existing {
    pub(super) name: String,
    pub(super) text: String,
    pub(super) every: String,
    pub(super) window: String,
    /// The page of its connector. The demo runs its queries without one.
    pub(super) connector_link: Option<String>,
}

impl Existing {
    pub(super) async fn of_connector(context: &Context, name: &str) -> Result<Existing, Error> {
        let config = connect::stored_config(&connect::worker(context)?, name).await?;
        let (Some(text), Some(every)) = (config.get("query"), config.get("every.ms")) else {
            return Err(Error::not_found(format!("The connector {name} is not a standing query.")));
        };
        // A config provider's placeholder is shown as it is.
        let length = |text: &String| text.parse().map_or_else(|_| text.clone(), config::units::format_duration);
        Ok(Existing {
            name: name.to_owned(),
            text: text.clone(),
            every: length(every),
            window: length(config.get("window.ms").unwrap_or(every)),
            connector_link: Some(connect::link(name)),
        })
    }

    pub(super) fn of_demo(name: &str) -> Result<Existing, Error> {
        let query = topic_sql::demo::QUERIES.into_iter().find(|query| query.name == name);
        let query = query.ok_or_else(|| Error::not_found(format!("The demo has no query {name}.")))?;
        Ok(Existing {
            name: name.to_owned(),
            text: query.text.to_owned(),
            every: config::units::format_duration(query.every_s * 1_000),
            window: config::units::format_duration(query.window_s * 1_000),
            connector_link: None,
        })
    }
}
