//! The history of administrative changes, of the whole cluster or of one topic.

use activity::history::{self, Change, ChangeQuery, kind, outcome};
use askama::Template;
use serde::Serialize;
use traffic::changes::HIDDEN;

use crate::findings::capitalized;
use crate::frame::{Context, Error, Link, Outcome, Route, fmt};

const PAGE_SIZE: usize = 50;
/// The keys of a change that are visible at once.
const SHOWN_KEYS: usize = 3;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/history", list)]
}

#[derive(Serialize, Template)]
#[template(path = "changes.html")]
struct Page {
    /// The topic whose tab this is.
    topic: Option<String>,
    /// The newest first.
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
}

/// One key of a change.
#[derive(Template)]
#[template(path = "changed_value.html")]
struct Difference<'a> {
    key: &'a str,
    before: Option<&'a str>,
    after: Option<&'a str>,
}

/// The parameters are `kind`, `name`, `user`, `denied`, and `before` for an older page.
pub(crate) async fn list(context: Context) -> Outcome {
    let topic = crate::topics::scope(&context).await?;
    let query = query(&context, topic.as_deref())?;
    let history = history::read(&context.admin(), &query, &|_| {}).await?;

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
    };
    context.page("History", &page)
}

fn query(context: &Context, topic: Option<&str>) -> Result<ChangeQuery, Error> {
    let text = |name| Some(context.query(name).to_owned()).filter(|it| !it.is_empty());
    let before_offset = text("before").map(|it| it.parse()).transpose();
    let no_page = |_| Error::not_found("The history has no such page. Remove `before` from the address.");

    Ok(ChangeQuery {
        kind: topic.map(|_| kind::TOPIC.to_owned()).or_else(|| text("kind")),
        name: topic.map(str::to_owned).or_else(|| text("name")),
        user: text("user"),
        only_denied: context.query("denied") == "true",
        before_offset: before_offset.map_err(no_page)?,
        limit: PAGE_SIZE,
        since_ms: None,
    })
}

impl Page {
    fn is_filtered(&self) -> bool {
        let ChangeQuery { kind, name, user, only_denied, .. } = &self.query;
        *only_denied || kind.is_some() || name.is_some() || user.is_some()
    }

    /// Each kind of resource, and whether it is selected.
    fn kinds(&self) -> Vec<(&'static str, bool)> {
        let kinds = kind::ALL.into_iter().filter(|it| *it != kind::GAP);
        kinds.map(|it| (it, self.query.kind.as_deref() == Some(it))).collect()
    }
}

/// The history of a change's resource.
fn resource_link(change: &Change) -> Link {
    Link::to("history").with("kind", &change.kind).with("name", &change.name)
}

/// The tone of the badge for an outcome. A change that was made has none.
fn tone(change: &Change) -> Option<&'static str> {
    match change.outcome.as_str() {
        outcome::DONE => None,
        outcome::DENIED => Some("bad"),
        _ => Some("warn"),
    }
}

fn differences(change: &Change) -> Vec<Difference<'_>> {
    change.differences().map(|(key, before, after)| Difference { key, before, after }).collect()
}
