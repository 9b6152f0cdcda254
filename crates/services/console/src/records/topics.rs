//! The first page of the section: the choice of a topic.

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
    let mut listing = Listing::new(&context, "name");
    let mut topics = context.admin().list_topics().await?;
    let shows_internal = context.query("internal") == "true";
    // The topics in which services such as Connect keep their state count as internal too.
    for topic in topics.iter_mut() {
        topic.is_internal |= context.config().service_topics.contains(&topic.name);
    }
    topics.retain(|topic| listing.matches(&topic.name) && (shows_internal || !topic.is_internal));
    topics.shared_sort_by(|left, right| (left.is_internal, &left.name).cmp(&(right.is_internal, &right.name)));
    let topics = listing.page_of(topics).into_iter().map(|topic| topic.name).collect();
    context.page("Records", &Page { topics, shows_internal, listing })
}
