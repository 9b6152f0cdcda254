//! The mirrors, with the state and the lag of their topics. Their settings are not shown.

use askama::Template;
use health::mirrors::State;
use serde::Serialize;
use types::SharedSort;

use crate::findings::Findings;
use crate::frame::{Context, Listing, Outcome, Route, fmt, url};
use crate::pages::Pages;
use crate::survey::is_unsupported;

pub(crate) fn routes() -> Vec<Route> {
    vec![Route::get("/mirrors", list)]
}

#[derive(Serialize, Template)]
#[template(path = "mirrors.html")]
struct Mirrors {
    findings: Findings,
    mirrors: Vec<Mirror>,
    listing: Listing,
    topics: Vec<Topic>,
    #[serde(skip)]
    pages: Pages,
}

#[derive(Serialize)]
struct Mirror {
    name: String,
    state: String,
    source_cluster_id: String,
    topics: usize,
    groups: i32,
    sync_age_ms: Option<i64>,
}

#[derive(Serialize)]
struct Topic {
    name: String,
    mirror: String,
    state: String,
    error: String,
    partitions: usize,
    lag: Option<i64>,
    lag_ms: Option<i64>,
}

/// The CSS class of the state of a mirror or of one of its topics.
pub(crate) fn tone(state: &str) -> &'static str {
    match State::named(state) {
        State::Active | State::Mirroring => "ok",
        State::Failed => "bad",
        State::Stalled | State::Paused => "warn",
        _ => "info",
    }
}

/// Lists the mirrors, which copy topics from another cluster, with one page of their topics.
async fn list(context: Context) -> Outcome {
    let all = match health::mirrors::describe(&context.admin()).await {
        // Brokers without the API, such as Apache Kafka's, have no mirrors.
        Err(error) if is_unsupported(&error) => Vec::new(),
        described => described?,
    };

    // Brokers report an unknown value as a negative number.
    let known = |number: i64| Some(number).filter(|number| *number >= 0);
    // The listing has the request's search words and page. The table offers no choice of order, so the default sort
    // column `name` is not used.
    let mut listing = Listing::new(&context, "name");
    let mut mirrors = Vec::new();
    let mut topics = Vec::new();
    for mirror in &all {
        mirrors.push(Mirror {
            name: mirror.name.to_string(),
            state: mirror.state.to_string(),
            source_cluster_id: mirror.source_cluster_id.to_string(),
            topics: mirror.topics.len(),
            groups: mirror.group_count,
            sync_age_ms: known(mirror.sync_age_ms),
        });
        topics.extend(mirror.topics.iter().filter(|topic| listing.matches(&topic.name)).map(|topic| Topic {
            name: topic.name.to_string(),
            mirror: mirror.name.to_string(),
            state: topic.state.to_string(),
            error: topic.error.to_string(),
            partitions: topic.partitions.len(),
            lag: known(topic.lag_records),
            lag_ms: known(topic.lag_ms),
        }));
    }

    // Topics with an error come first.
    topics.shared_sort_by_key(|topic| topic.error.is_empty());
    let topics = listing.page_of(topics);
    // Conditions are the problems that the nodes report, and the default filter selects all. Those about a mirror
    // become its findings, which the page shows with their causes and remedies.
    let conditions = health::conditions::read(&context.admin(), &Default::default()).await;
    let findings = Findings::new(
        &context,
        all.iter().flat_map(|mirror| health::mirrors::findings_with(mirror, &conditions)).collect(),
    );
    // A condition may be about a topic or a group that has no page.
    let findings = findings.without_dead_links(&context).await;
    // The page links only to the topics that the user can open.
    let names = topics.iter().map(|topic| topic.name.clone()).collect();
    let pages = Pages::of_topics(&context, names).await;
    context.page("Mirrors", &Mirrors { findings, mirrors, listing, topics, pages })
}
