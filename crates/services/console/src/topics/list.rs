//! The list of topics.

use askama::Template;
use serde::Serialize;
use wire::DescribeActivityRequest;

use super::usage::{self, Usage};
use crate::frame::{Context, Error, Listing, Outcome, fmt, url};

/// The most topics that are sorted by a column other than the name. Brokers report no more in one response.
const MAX_SORTED: i32 = 10_000;

#[derive(Serialize, Template)]
#[template(path = "topics/list.html")]
struct Page {
    topics: Vec<Usage>,
    listing: Listing,
    shows_internal: bool,
    only_unhealthy: bool,
}

pub(super) async fn show(context: Context) -> Outcome {
    let mut listing = Listing::new(&context, "name");
    let (shows_internal, only_unhealthy) = (context.query("internal") == "true", context.query("unhealthy") == "true");
    let selection = DescribeActivityRequest {
        filter: listing.search.as_str().into(),
        only_unhealthy_topics: only_unhealthy,
        ..if shows_internal { DescribeActivityRequest::default() } else { without_internal(&context) }
    };
    let topics = match listing.sort == "name" && !listing.is_descending {
        true => paged_by_brokers(&context, &mut listing, selection).await?,
        false => sorted_here(&context, &mut listing, selection).await?,
    };
    context.page("Topics", &Page { topics, listing, shows_internal, only_unhealthy })
}

fn without_internal(context: &Context) -> DescribeActivityRequest {
    let mut request = DescribeActivityRequest { exclude_internal_topics: true, ..DescribeActivityRequest::default() };
    request.unknown_tags.push(wire::activity_tags::EXCLUDED_TOPICS, context.config().service_topics.join(",").into());
    request
}

/// The number of topics that the list has by default.
pub(crate) async fn count(context: &Context, broker: Option<i32>) -> Option<i32> {
    let request = DescribeActivityRequest { include_topics: true, limit: 0, ..without_internal(context) };
    Some(super::only(context.admin().describe_activity(&[broker?], &request).await).ok()?.topic_count)
}

async fn paged_by_brokers(
    context: &Context,
    listing: &mut Listing,
    selection: DescribeActivityRequest,
) -> Result<Vec<Usage>, Error> {
    // A page behind the end moves to the last one, which is then requested again.
    loop {
        let (page, rows) = (listing.page, listing.rows());
        let (skip, limit) = (i32::try_from(rows.start).unwrap_or(i32::MAX), rows.len() as i32);
        let (topics, total) =
            usage::gather(context, DescribeActivityRequest { skip, limit, ..selection.clone() }).await?;
        listing.set_total(total);
        if listing.page == page {
            return Ok(topics);
        }
    }
}

async fn sorted_here(
    context: &Context,
    listing: &mut Listing,
    selection: DescribeActivityRequest,
) -> Result<Vec<Usage>, Error> {
    let (mut topics, total) =
        usage::gather(context, DescribeActivityRequest { limit: MAX_SORTED, ..selection }).await?;
    if total > topics.len() {
        let (sorted, total) = (fmt::count(topics.len()), fmt::count(total));
        context.missing(format!("This order covers the first {sorted} of {total} topics by name. Narrow the search."));
    }
    let key: fn(&Usage) -> f64 = match listing.sort.as_str() {
        "partitions" => |topic| topic.partitions.into(),
        "records" => |topic| topic.records as f64,
        "size" => |topic| topic.bytes as f64,
        "in" => |topic| topic.bytes_in_per_second,
        "out" => |topic| topic.bytes_out_per_second,
        _ => |_| 0.0,
    };
    topics.sort_by(|a, b| key(a).total_cmp(&key(b)));
    Ok(listing.page_of(topics))
}
