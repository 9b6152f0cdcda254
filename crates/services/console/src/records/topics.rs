//! The first page of the console's section "Records", on which the user chooses a topic.

use askama::Template;
use serde::Serialize;
use types::SharedSort;

use crate::frame::{Context, Listing, Outcome, url};

#[derive(Template, Serialize)]
#[template(path = "records/topics.html")]
struct Page {
    topics: Vec<String>,
    shows_internal: bool,
    listing: Listing,
}

pub(super) async fn show(context: Context) -> Outcome {
    // The listing holds the request's search and page number. It needs a default sort column, but this page ignores the
    // sort order: it lists the topics by name, with the internal ones last.
    let mut listing = Listing::new(&context, "name");
    let mut topics = context.admin().list_topics().await?;
    let shows_internal = context.query("internal") == "true";
    // The topics in which services such as Connect keep their state count as internal too.
    for topic in topics.iter_mut() {
        topic.is_internal |= context.config().service_topics.contains(&topic.name);
    }
    topics.retain(|topic| listing.matches(&topic.name) && (shows_internal || !topic.is_internal));
    // `shared_sort_by` gives the result of `sort_by` with less generated code.
    topics.shared_sort_by(|left, right| (left.is_internal, &left.name).cmp(&(right.is_internal, &right.name)));
    let topics = listing.page_of(topics).into_iter().map(|topic| topic.name).collect();
    context.page("Records", &Page { topics, shows_internal, listing })
}
