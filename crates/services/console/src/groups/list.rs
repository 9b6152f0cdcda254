//! The list of groups, with the lag of those on the page.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use askama::Template;
use serde::Serialize;
use vltava_client::{GroupKind, GroupState};

use super::lag::{self, Lag, Listed, Positions};
use super::summaries::{self, Summary};
use super::trend::Trend;
use crate::frame::{Context, Error, Link, Listing, Outcome, fmt};

const PAGE_SIZE: usize = 50;
/// Sorting by lag reads the offsets of every group that matches the search, up to this number.
const MAX_SORTED_GROUPS: usize = 1_000;
const SHOWN_TOPICS: usize = 2;

#[derive(Serialize, Template)]
#[template(path = "groups/list.html")]
struct Page {
    /// The topic whose groups these are.
    topic: Option<String>,
    groups: Vec<Row>,
    /// The groups that match the search, on all pages.
    total: usize,
    next: Option<Link>,
    #[serde(skip)]
    first: Option<Link>,
    #[serde(skip)]
    listing: Listing,
    #[serde(skip)]
    is_by_lag: bool,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    group: Summary,
    topics: Vec<String>,
    lag: Lag,
    trend: Trend,
}

impl Row {
    fn link(&self) -> String {
        super::link(&self.group.id)
    }

    fn label(&self) -> &str {
        super::label(&self.group.id)
    }

    fn tone(&self) -> &'static str {
        super::tone(&self.group.state)
    }

    /// The group's protocol, or its protocol type if the members are not consumers.
    fn kind(&self) -> &str {
        match self.group.protocol_type.as_str() {
            "" | "consumer" => &self.group.kind,
            other => other,
        }
    }

    fn topics_text(&self) -> String {
        match self.topics.split_at_checked(SHOWN_TOPICS) {
            Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
            _ => self.topics.join(", "),
        }
    }
}

/// Shows one page of the groups, in the order of their ids or by lag. The order by lag has a single page.
/// The parameter `page` is the last id of the previous page.
pub(crate) async fn show(context: Context) -> Outcome {
    // The list is also a tab of a topic. `scope` then returns the topic in the URL's path, and `summaries::page` lists
    // only its groups. A `Listing` has the query's search text and sort column, by default `id`.
    let topic = crate::topics::scope(&context).await?;
    let listing = Listing::new(&context, "id");
    let query = context.form();
    let is_by_lag = listing.sort == "lag";
    let after = Some(query.raw("page")).filter(|id| !id.is_empty() && !is_by_lag);

    // `positions` has one entry for each group: its position and lag in each of its partitions.
    let (mut groups, mut positions, total, next) = if is_by_lag {
        let (groups, positions, total) = furthest_behind(&context, &listing.search).await?;
        (groups, positions, total, None)
    } else {
        // One group more than the page holds shows whether a next page exists.
        let mut found = summaries::page(&context, &listing.search, after, PAGE_SIZE + 1).await?;
        let has_more = found.groups.len() > PAGE_SIZE;
        found.groups.truncate(PAGE_SIZE);
        let next = found.groups.last().filter(|_| has_more).map(|last| context.link().with("page", &last.id));
        let positions = positions_of(&context, &found.groups).await;
        (found.groups, positions, found.total, next)
    };

    // A trend says whether a group's lag is growing or falling. There is one for each group, in the same order.
    let trends = Trend::of_groups(&context, groups.iter().map(|group| group.id.clone()).collect());
    // The last two calls fill in each group's number of members, and its lag in time.
    let (trends, (), ()) =
        tokio::join!(trends, summaries::count_members(&context, &mut groups), lag::add_time(&context, &mut positions));
    let row = |((group, positions), trend): ((Summary, Positions), Trend)| {
        let lag = Lag::of(&positions);
        let topics: BTreeSet<&str> = positions.keys().map(|partition| &*partition.topic).collect();
        let topics = topics.into_iter().map(str::to_owned).collect();
        // A lag that lacks a partition can fall while the group gets further behind, so only its growth is shown.
        Row { trend: trend.unless_partial(&lag), group, topics, lag }
    };

    let groups = groups.into_iter().zip(positions).zip(trends).map(row).collect();
    // An empty value removes the parameter, which leads to the first page.
    let first = after.map(|_| context.link().with("page", ""));
    context.page("Consumer groups", &Page { topic, groups, total, next, first, listing, is_by_lag })
}

/// Reads each group's position and lag in its partitions, in the order of `groups`.
async fn positions_of(context: &Context, groups: &[Summary]) -> Vec<Positions> {
    let listed = groups.iter().map(|group| Listed {
        id: &group.id,
        is_share: group.kind.eq_ignore_ascii_case(GroupKind::Share.name()),
        has_members: group.state != GroupState::Empty.as_str(),
    });
    lag::of_listed(context, &Vec::from_iter(listed)).await
}

/// One page of the groups with the largest lag, their positions, and the number of groups that match the search.
async fn furthest_behind(context: &Context, search: &str) -> Result<(Vec<Summary>, Vec<Positions>, usize), Error> {
    let from_first_group = None;
    let found = summaries::page(context, search, from_first_group, MAX_SORTED_GROUPS).await?;
    if found.total > MAX_SORTED_GROUPS {
        let limit = fmt::count(MAX_SORTED_GROUPS);
        // `missing` adds a sentence to the page's notice about missing information.
        context.missing(format!("Only the first {limit} groups are sorted by lag. Narrow the search to see others."));
    }
    let positions = positions_of(context, &found.groups).await;
    let mut rows: Vec<(Summary, Positions)> = found.groups.into_iter().zip(positions).collect();
    rows.sort_by_cached_key(|(_, positions)| Reverse(Lag::of(positions).lag_records));
    let (groups, positions) = rows.into_iter().take(PAGE_SIZE).unzip();
    Ok((groups, positions, found.total))
}
