//! The history of administrative changes, of the whole cluster or of one topic.

use activity::history::{self, Change, ChangeQuery, export, kind};
use activity_reports::changes::{HIDDEN, Outcome as ChangeOutcome};
use askama::Template;
use axum::http::header;
use axum::response::IntoResponse;
use serde::Serialize;

use crate::findings::capitalized;
use crate::frame::{Context, Error, Link, Outcome, Route, fmt};

const PAGE_SIZE: usize = 50;
/// The keys of a change that are visible at once.
const SHOWN_KEYS: usize = 3;
/// The entries of an export. `vltava cluster history --csv` has no limit.
const MAX_EXPORTED: usize = 20_000;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/history", list)]
}

#[derive(Serialize, Template)]
#[template(path = "changes.html")]
struct Page {
    /// The topic whose tab this is.
    topic: Option<String>,
    /// The newest first. The page has one for each operation, and its JSON has each entry.
    changes: Vec<Change>,
    /// What is not recorded.
    notes: Vec<String>,
    /// Why the history could not be read to its end.
    failure: Option<String>,
    older: Option<Link>,
    #[serde(skip)]
    newest: Option<Link>,
    #[serde(skip)]
    link: Link,
    #[serde(skip)]
    query: ChangeQuery,
    /// The first and the last day, as they were entered.
    #[serde(skip)]
    days: [String; 2],
}

/// One key of a change.
#[derive(Template)]
#[template(path = "changed_value.html")]
struct Difference<'a> {
    key: &'a str,
    before: Option<&'a str>,
    after: Option<&'a str>,
}

/// The parameters are `kind`, `name`, `user`, `denied`, the days `from` and `to`, and `before` for an older page.
/// `format=csv` downloads all pages.
pub(crate) async fn list(context: Context) -> Outcome {
    // This page is also a tab of a topic, and then has only that topic's changes.
    let topic = crate::topics::scope(&context).await?;
    let query = query(&context, topic.as_deref())?;
    if context.query("format") == "csv" {
        return download(&context, query).await;
    }
    // The brokers hide entries from a user without Describe on the cluster, so the page gets a notice.
    history::note_if_restricted(&context.admin()).await;
    // An entry records one change, and an operation such as a rebalance can have many. JSON has each entry, and HTML
    // one row for each operation: `read_operations` reads the entries of a page of operations, and `operations`
    // combines them. The empty closures ignore the progress.
    let history = if context.wants_json() {
        history::read(&context.admin(), &query, &|_| {}).await?
    } else {
        let entries = history::read_operations(&context.admin(), &query, &|_| {}).await?;
        history::ChangeHistory { changes: history::operations(&entries.changes), ..entries }
    };

    // `before` is an offset in the topic that stores the history, and `next_offset` is where the next older page
    // starts. An empty value removes the parameter, so this links to the newest page.
    let link = context.link().with("before", "");
    let page = Page {
        topic,
        changes: history.changes,
        notes: history.notes.iter().map(|note| capitalized(note)).collect(),
        failure: history.failure.as_deref().map(capitalized),
        older: history.next_offset.map(|offset| link.with("before", offset)),
        newest: query.before_offset.map(|_| link.clone()),
        link,
        query,
        days: ["from", "to"].map(|name| context.query(name).to_owned()),
    };
    context.page("History", &page)
}

/// Exports the matching changes from the newest on as CSV, including the routine ones that the page omits.
/// Those are the requests that applications repeat.
async fn download(context: &Context, query: ChangeQuery) -> Outcome {
    let query = ChangeQuery { before_offset: None, limit: MAX_EXPORTED, with_routine: true, ..query };
    let mut history = history::read(&context.admin(), &query, &|_| {}).await?;
    let too_many = format!("the export has only the newest {MAX_EXPORTED} entries; choose fewer days");

    let mut csv = export::COLUMNS.join(",") + "\n";
    // What the export lacks appears in it as an entry of the kind `gap`.
    for change in &export::take_entries(&mut history, &too_many, context.now_ms()) {
        let time = jiff::Timestamp::from_millisecond(change.at_ms).map(|time| format!("{time:.3}"));
        // A cell is quoted, and escaped so that no spreadsheet takes it for a formula. `.0` is its text.
        let cells = export::row(change, time.unwrap_or_default()).map(|text| record_filter::csv::cell(&text).0);
        csv += &(cells.join(",") + "\n");
    }
    let disposition = "attachment; filename=\"history.csv\"";
    Ok(([(header::CONTENT_TYPE, "text/csv; charset=utf-8"), (header::CONTENT_DISPOSITION, disposition)], csv)
        .into_response())
}

/// The start of the day in a parameter, in UTC.
fn day_ms(context: &Context, name: &str) -> Result<Option<i64>, Error> {
    let Some(text) = Some(context.query(name)).filter(|text| !text.is_empty()) else { return Ok(None) };
    let start = format!("{text}T00:00:00Z").parse::<jiff::Timestamp>();
    let start = start.map_err(|_| Error::invalid("Enter a day such as 2026-01-31."))?;
    Ok(Some(start.as_millisecond()))
}

/// Builds the query from the parameters. On a topic's tab, `topic` replaces `kind` and `name`.
fn query(context: &Context, topic: Option<&str>) -> Result<ChangeQuery, Error> {
    let text = |name| Some(context.query(name).to_owned()).filter(|text| !text.is_empty());
    let before_offset = text("before").map(|offset| offset.parse()).transpose();
    let no_page = |_| Error::not_found("The history has no such page. Remove `before` from the address.");

    Ok(ChangeQuery {
        kind: topic.map(|_| kind::TOPIC.to_owned()).or_else(|| text("kind")),
        name: topic.map(str::to_owned).or_else(|| text("name")),
        user: text("user"),
        only_denied: context.query("denied") == "true",
        with_routine: false,
        before_offset: before_offset.map_err(no_page)?,
        limit: PAGE_SIZE,
        since_ms: day_ms(context, "from")?,
        // The last day is included.
        until_ms: day_ms(context, "to")?.map(|start_ms| start_ms + activity_reports::DAY_MS),
    })
}

impl Page {
    fn is_filtered(&self) -> bool {
        let ChangeQuery { kind, name, user, only_denied, since_ms, until_ms, .. } = &self.query;
        *only_denied || kind.is_some() || name.is_some() || user.is_some() || since_ms.or(*until_ms).is_some()
    }

    /// Each kind of resource, and whether it is selected.
    fn kinds(&self) -> Vec<(&'static str, bool)> {
        // A gap is no resource, but marks that entries may be missing.
        let kinds = kind::ALL.into_iter().filter(|listed| *listed != kind::GAP);
        kinds.map(|kind| (kind, self.query.kind.as_deref() == Some(kind))).collect()
    }
}

/// The history of a change's resource.
fn resource_link(change: &Change) -> Link {
    Link::to("history").with("kind", &change.kind).with("name", &change.name)
}

/// The tone of the badge for an outcome. A change that was made has none.
fn tone(change: &Change) -> Option<&'static str> {
    match change.known_outcome() {
        Some(ChangeOutcome::Done) => None,
        Some(ChangeOutcome::Denied) => Some("bad"),
        _ => Some("warn"),
    }
}

fn differences(change: &Change) -> Vec<Difference<'_>> {
    change.differences().map(|(key, before, after)| Difference { key, before, after }).collect()
}
