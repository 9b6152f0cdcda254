//! The list of a topic's records, with the form that selects them.

use askama::Template;
use futures_util::StreamExt;
use serde::Serialize;

use super::query::Query;
use super::results::{Pager, Results};
use super::slots::{self, Kind};
use super::source::{self, Extent, Source};
use super::{search, tail};
use crate::frame::{Context, Error, Form, Link, Outcome};

const ORDERS: [(&str, &str); 2] = [("", "Newest first"), ("oldest", "Oldest first")];

#[derive(Template, Serialize)]
#[template(path = "records/browse.html")]
struct Browse {
    topic: String,
    form: Form,
    #[serde(flatten)]
    results: Option<Results>,
    /// The event stream that delivers the results of a search.
    #[serde(skip)]
    search: Option<Link>,
    /// The event stream of the live tail.
    #[serde(skip)]
    tail: Option<Link>,
    /// This page, for a browser without scripts.
    #[serde(skip)]
    waiting: Link,
    #[serde(skip)]
    query: Query,
}

impl Browse {
    /// Whether one of the fields that are folded away by default is in use.
    fn has_options(&self) -> bool {
        ["partition", "offset", "since", "until", "filter"].iter().any(|it| !self.form.get(it).is_empty())
    }
}

pub(super) async fn show(context: Context) -> Outcome {
    let (topic, mut form) = (context.name("topic").to_owned(), context.form());
    let query = Query::read(&topic, &mut form);
    let source = Source::of(&context, query.isolation)?;
    let extent = source.extent(query.scope).await?;
    if let Err(error) = source::check_partition(query.scope.partition, extent.partition_count) {
        form.reject("partition", error);
    }
    let (title, waiting) = (format!("Records of {topic}"), context.link().with("wait", true));
    let mut page = Browse { topic, form, results: None, search: None, tail: None, waiting, query: query.clone() };
    if !page.form.is_valid() {
        return context.rejected(&title, &page);
    }
    if page.form.is_checked("live") {
        page.tail = Some(tail::link(&query));
    } else if query.filter.is_empty() {
        page.results = Some(list(&context, source, query, extent).await?);
    } else if context.wants_json() || page.form.is_checked("wait") {
        let mut results = search::start(&context, source, query, extent, search::Mode::Waiting).await?;
        page.results = results.next().await.transpose()?.map(|(results, _)| results);
    } else {
        let paging = ["before", "after"].into_iter();
        page.search = Some(paging.fold(query.link_to("search"), |link, name| link.with(name, page.form.get(name))));
    }
    context.page(&title, &page)
}

async fn list(context: &Context, source: Source, query: Query, extent: Extent) -> Result<Results, Error> {
    let _slot = slots::acquire(context, Kind::Page).await?;
    let mut pager = Pager::new(source, query, extent);
    let is_complete = pager.scan.run(context.config().timeout).await;
    pager.results(is_complete).await
}
