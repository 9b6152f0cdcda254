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
    #[serde(skip)]
    decoders: Vec<(String, String)>,
}

impl Browse {
    /// The folded fields that are in use: a label, and the link that clears the field.
    fn chips(&self) -> Vec<(String, Link)> {
        // The fields for the key and the value are always visible. The form folds the others away.
        let folded = self.query.link.parameters().iter().filter(|(name, _)| name != "key" && name != "value");
        let chips = folded.map(|(name, value)| {
            // `key_as` and `value_as` name a decoder, which is shown by its label. A check box is shown by its name
            // alone.
            let decoder = self.decoders.iter().find(|(decoder, _)| name.ends_with("_as") && decoder == value);
            let label = match decoder.map_or(value, |(_, label)| label).as_str() {
                "true" => name.clone(),
                value => format!("{}: {value}", name.replace('_', " ")),
            };
            // An empty value removes the parameter from the link.
            (label, self.query.link.with(name, ""))
        });
        chips.collect()
    }

    /// Each column with the link to its counts.
    fn counts(&self) -> Vec<(&str, Link)> {
        let columns = self.query.view.columns.iter();
        columns.map(|column| (column.name(), self.query.link_to("counts").with("by", column.source()))).collect()
    }
}

/// Shows the form with a page of records. For a live tail or a search, the page instead gets the link to an event
/// stream, from which its script loads the records.
pub(super) async fn show(context: Context) -> Outcome {
    let topic = context.name("topic").to_owned();
    let mut form = context.form();
    // Masking rules hide parts of records from a user. A dead letter is masked by the rules of the topic that it came
    // from, so this reads the connectors' configurations, which show where each one sends its dead letters.
    super::mask_scope::learn(&context).await;
    // This records invalid fields in `form`. The query's `view` says how records are decoded and shown, its `scope`
    // which ones are read, and its `filter` what a search looks for.
    let query = Query::read(&context, &mut form);
    // `source` reads the topic with the user's own clients.
    let source = Source::of(&context, query.isolation, query.view.clone())?;
    // The extent has the range of offsets that the query covers in each partition.
    let extent = source.extent(query.scope).await?;
    if let Err(error) = source::check_partition(query.scope.partition, extent.partition_count) {
        form.reject("partition", error);
    }

    let title = format!("Records of {topic}");
    // A browser without scripts follows this link to get the results of a search.
    let waiting = context.link().with("wait", true);
    let mut page = Browse {
        topic,
        form,
        results: None,
        search: None,
        tail: None,
        waiting,
        decoders: query.view.options(&context),
        query: query.clone(),
    };
    if !page.form.is_valid() {
        // The page shows the form's errors, with the status 422.
        return context.rejected(&title, &page);
    }

    if page.form.is_checked("live") {
        page.tail = Some(tail::link(&query));
    } else if !query.is_search() {
        page.results = Some(list(&context, source, query, extent).await?);
    } else if context.wants_json() || page.form.is_checked("wait") {
        // Without a script to read events, the page waits for the search, which then sends only its final result. The
        // flag beside the results says that they are the last.
        let mut results = search::start(&context, source, query, extent, search::Mode::Waiting).await?;
        page.results = results.next().await.transpose()?.map(|(results, _)| results);
    } else {
        // `before` and `after` are the cursors for paging. Passing them on starts the search where this page starts.
        let paging = ["before", "after"].into_iter();
        page.search = Some(paging.fold(query.link_to("search"), |link, name| link.with(name, page.form.get(name))));
    }
    context.page(&title, &page)
}

/// One page of records without a filter. The slot limits how many such pages the node reads at once.
async fn list(context: &Context, source: Source, query: Query, extent: Extent) -> Result<Results, Error> {
    let _slot = slots::acquire(context, Kind::Page).await?;
    let mut pager = Pager::new(source, query, extent);
    // The scan stops at the timeout, so the page may be incomplete.
    let is_complete = pager.scan.run(context.config().timeout).await;
    pager.results(is_complete).await
}
