//! The Iceberg tables of topics. The table service checks the user's ACLs on each call.

use std::collections::BTreeMap;

use askama::Template;
use conditions::Subject;
use reqwest::Method;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use types::SharedSort;

use crate::findings::Findings;
use crate::frame::{Context, Error, Form, Listing, Outcome, RestClient, Route, fmt, url};
use crate::pages::Pages;

/// The start of the names of the table service's conditions.
const CONDITION_PREFIX: &str = "table-";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/tables", list),
        Route::get("/tables/{topic}", show),
        Route::change("/tables/{topic}/resume", resume),
        Route::change("/tables/{topic}/drop", drop_table),
    ]
}

/// A table as the service reports it. A list omits the last three fields.
#[derive(Deserialize, Serialize)]
struct Table {
    topic: String,
    table: String,
    state: String,
    cause: Option<String>,
    mode: Option<String>,
    rows: Option<i64>,
    files: Option<i64>,
    delete_files: Option<i64>,
    bytes: Option<i64>,
    snapshots: Option<i64>,
    lag: Option<i64>,
    committed_ms: Option<i64>,
    location: Option<String>,
    /// What the service could not read.
    #[serde(default, skip_serializing)]
    unknown: Vec<String>,
    #[serde(default)]
    columns: Vec<Column>,
    #[serde(default)]
    partitions: Vec<Partition>,
    /// By engine, the lines that read the table.
    #[serde(default)]
    connect: BTreeMap<String, String>,
}

#[derive(Deserialize, Serialize)]
struct Column {
    name: String,
    #[serde(rename = "type")]
    data_type: String,
}

#[derive(Deserialize, Serialize)]
struct Partition {
    partition: i32,
    offset: Option<i64>,
    end: Option<i64>,
}

impl Table {
    fn link(&self) -> String {
        link(&self.topic)
    }

    /// Adds what the service could not read to the page's notice about missing information.
    fn note_unknowns(&self, context: &Context) {
        let unknowns = context.admin().unknowns();
        for sentence in self.unknown.iter() {
            unknowns.note(sentence);
        }
    }

    fn tone(&self) -> &'static str {
        match self.state.as_str() {
            "running" => "ok",
            "stopped" | "stalled" => "bad",
            _ => "info",
        }
    }
}

#[derive(Serialize, Template)]
#[template(path = "tables/list.html")]
struct List {
    is_configured: bool,
    findings: Findings,
    listing: Listing,
    tables: Vec<Table>,
}

#[derive(Serialize, Template)]
#[template(path = "tables/table.html")]
struct Page {
    table: Table,
    findings: Findings,
    can_resume: bool,
    #[serde(skip)]
    pages: Pages,
    form: Form,
}

fn link(topic: &str) -> String {
    format!("tables/{}", url::segment(topic))
}

fn engine_name(key: &str) -> &str {
    match key {
        "duckdb" => "DuckDB",
        "pyiceberg" => "PyIceberg",
        "spark" => "Spark",
        other => other,
    }
}

fn service(context: &Context) -> Result<RestClient, Error> {
    let hint = "No table service is configured. Set vltava.tables.listener or vltava.console.tables.url.";
    context.tables()?.ok_or_else(|| Error::not_found(hint))
}

/// Reads a resource of the table service.
async fn get<T: DeserializeOwned>(service: &RestClient, path: &[&str]) -> Result<T, Error> {
    // With a timeout, the service responds with what it has, even while a leader or the catalog does not respond.
    let query = format!("timeout-ms={}", service.timeout.as_millis());
    serde_json::from_value(service.call(Method::GET, path, &query, None).await?)
        .map_err(|error| Error::of_service(502, format!("The table service's response is invalid: {error}")))
}

/// The problems that the table service reports, about one topic or about all.
async fn table_conditions(context: &Context, topic: Option<&str>) -> Vec<conditions::Active> {
    let subject = Subject { topic: topic.map(str::to_owned), ..Subject::default() };
    let mut conditions = health::conditions::read(&context.admin(), &subject).await;
    conditions.retain(|condition| condition.name.starts_with(CONDITION_PREFIX));
    conditions
}

/// The list of tables. If no table service is configured, the list is empty, and the page says so.
async fn list(context: Context) -> Outcome {
    let service = context.tables()?;
    let mut tables: Vec<Table> = match &service {
        Some(service) => get(service, &["tables"]).await?,
        None => Vec::new(),
    };

    // The listing has the request's search, order and page. `topic` is the default order.
    let mut listing = Listing::new(&context, "topic");
    tables.retain(|table| listing.matches(&table.topic));
    // The `shared_sort` methods are stable sorts that compile to less code than the standard ones. So the topic breaks
    // ties in the order below.
    tables.shared_sort_by(|a, b| a.topic.cmp(&b.topic));
    match listing.sort.as_str() {
        "rows" => tables.shared_sort_by_key(|table| table.rows),
        "size" => tables.shared_sort_by_key(|table| table.bytes),
        "lag" => tables.shared_sort_by_key(|table| table.lag),
        _ => {}
    }

    // `page_of` expects ascending order. It applies the requested direction, and keeps the rows of the current page.
    let tables = listing.page_of(tables);
    for table in tables.iter() {
        table.note_unknowns(&context);
    }
    // The findings are the service's current problems, as the page shows them.
    let findings = Findings::of_conditions(&context, table_conditions(&context, None).await).await;
    context.page("Tables", &List { is_configured: service.is_some(), findings, listing, tables })
}

/// The page of the table whose topic is in the request's path.
async fn load(context: &Context, form: Form) -> Result<Page, Error> {
    let topic = context.name("topic");
    let table: Table = get(&service(context)?, &["tables", topic]).await?;
    table.note_unknowns(context);
    let conditions = table_conditions(context, Some(topic)).await;
    // A running table has a cause if it may differ from its topic.
    let can_resume = table.state == "stopped" || (table.state == "running" && table.cause.is_some());
    let findings = Findings::of_conditions(context, conditions).await;
    // The page links to the topic only if the user can open it.
    let pages = Pages::of_topics(context, [topic.to_owned()].into()).await;
    Ok(Page { table, findings, can_resume, pages, form })
}

async fn show(context: Context) -> Outcome {
    let page = load(&context, Form::default()).await?;
    context.page(&page.table.table, &page)
}

async fn resume(context: Context) -> Outcome {
    let topic = context.name("topic");
    service(&context)?.call(Method::POST, &["tables", topic, "resume"], "", None).await?;
    context.redirect(link(topic), "The table keeps its rows and continues.")
}

async fn drop_table(context: Context) -> Outcome {
    let topic = context.name("topic");
    let mut form = context.form();
    // `confirm` checks that the user has typed the topic's name. If not, the page is shown again with the form's error.
    if !form.confirm(topic) {
        let page = load(&context, form).await?;
        return context.rejected(&page.table.table, &page);
    }
    // That confirmation also covers rows that the topic cannot bring back.
    service(&context)?.call(Method::DELETE, &["tables", topic], "discard-rows=true", None).await?;
    context.redirect("tables", &format!("Dropped the table of {topic}."))
}
