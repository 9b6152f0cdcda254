//! The list of topics.

use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::{ConfigEntry, ConfigResource, DescribeConfigs};
use wire::DescribeActivityRequest;

use super::last_use::{LastUse, Uses};
use super::usage::{self, Usage};
use super::writes;
use crate::frame::{Context, Error, Listing, Outcome, fmt, url};

/// The most topics that are sorted by a column other than the name. Brokers report no more in one response.
const MAX_SORTED: i32 = 10_000;

#[derive(Serialize, Template)]
#[template(path = "topics/list.html")]
struct Page {
    topics: Vec<Row>,
    listing: Listing,
    shows_internal: bool,
    only_unhealthy: bool,
    only_unused: bool,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    usage: Usage,
    #[serde(flatten)]
    last_use: LastUse,
    cleanup_policy: Option<String>,
    retention: Option<String>,
    is_protected: bool,
    /// The partitions that have a leader, and still accept no writes with `acks=all`.
    without_writes: usize,
}

pub(super) async fn show(context: Context) -> Outcome {
    let mut listing = Listing::new(&context, "name");
    let shows_internal = context.query("internal") == "true";
    let only_unhealthy = context.query("unhealthy") == "true";
    let selection = DescribeActivityRequest {
        filter: listing.search.as_str().into(),
        only_unhealthy_topics: only_unhealthy,
        ..if shows_internal { DescribeActivityRequest::default() } else { without_internal(&context) }
    };
    let only_unused = context.query("unused") == "true";
    // Brokers page only in ascending order of names. For any other list, the console reads all topics.
    let topics = match listing.sort == "name" && !listing.is_descending && !only_unused {
        true => paged_by_brokers(&context, &mut listing, selection).await?,
        false => sorted_here(&context, &mut listing, selection, only_unused).await?,
    };
    let topics = rows(&context, topics).await;
    context.page("Topics", &Page { topics, listing, shows_internal, only_unhealthy, only_unused })
}

/// Adds the configuration and the last use, and reads the partitions of the topics that may have a problem.
async fn rows(context: &Context, topics: Vec<Usage>) -> Vec<Row> {
    let admin = context.admin();
    let resources: Vec<_> = topics.iter().map(|topic| ConfigResource::topic(&topic.name)).collect();
    // `unreachable` has the brokers that are not fenced but do not respond.
    let doubtful = topics.iter().filter(|topic| topic.under_replicated > 0 || !topic.unreachable.is_empty());
    let doubtful: Vec<String> = doubtful.map(|topic| topic.name.clone()).collect();
    let (mut configs, mut described, uses) = tokio::join!(
        admin.describe_configs(resources, DescribeConfigs::default()),
        admin.describe_topics(doubtful),
        Uses::of(context, Some(topics.iter().map(|topic| topic.name.clone()).collect())),
    );
    let rows = topics.into_iter().map(|usage| {
        let config = configs.remove(&ConfigResource::topic(&usage.name)).and_then(Result::ok).unwrap_or_default();
        let partitions = described.remove(&usage.name).into_iter().flatten().flat_map(|topic| topic.partitions);
        let without_writes = partitions.filter(|partition| {
            let min_isr = writes::min_isr(&config, partition.replicas.len());
            // A partition without a leader already counts as offline. `obstacle` returns the reason why writes with
            // `acks=all` fail or wait.
            partition.leader.is_some()
                && writes::obstacle(partition.leader, &partition.isr, min_isr, &usage.unreachable).is_some()
        });
        let cleanup_policy = writes::value(&config, "cleanup.policy").map(str::to_owned);
        let last_use = uses.last_use(&usage.name);
        let is_protected = activity::deletion::is_protected(&config);
        let retention = retention(&config);
        Row { without_writes: without_writes.count(), last_use, cleanup_policy, retention, is_protected, usage }
    });
    rows.collect()
}

/// `7 days`, `7 days or 1 GiB`, or `unlimited`. `None` unless the policy deletes old records.
fn retention(config: &[ConfigEntry]) -> Option<String> {
    writes::value(config, "cleanup.policy").filter(|policy| policy.contains("delete"))?;
    let limit = |key| writes::value(config, key)?.parse::<u64>().ok();
    let limits = [limit("retention.ms").map(fmt::duration), limit("retention.bytes").map(fmt::bytes)];
    Some(limits.into_iter().flatten().reduce(|a, b| format!("{a} or {b}")).unwrap_or("unlimited".to_owned()))
}

/// The first of the topics that the list has by default.
pub(crate) async fn first_names(context: &Context, broker: i32, limit: i32) -> Vec<String> {
    let request = DescribeActivityRequest { include_topics: true, limit, ..without_internal(context) };
    let response = super::only(context.admin().describe_activity(&[broker], &request).await);
    response.into_iter().flat_map(|response| response.topics).map(|topic| topic.name.to_string()).collect()
}

/// A request that leaves out Kafka's internal topics, and those in which services keep their state.
pub(crate) fn without_internal(context: &Context) -> DescribeActivityRequest {
    let mut request = DescribeActivityRequest { exclude_internal_topics: true, ..DescribeActivityRequest::default() };
    request.set_excluded_topics(context.config().service_topics.join(","));
    request
}

/// The number of topics that the list has by default.
/// `None` without a broker to query, or if that fails. With a limit of 0, the response has only the number.
pub(crate) async fn count(context: &Context, broker: Option<i32>) -> Option<i32> {
    let request = DescribeActivityRequest { include_topics: true, limit: 0, ..without_internal(context) };
    Some(super::only(context.admin().describe_activity(&[broker?], &request).await).ok()?.topic_count)
}

/// The current page in the order of names. It also sets the listing's total.
async fn paged_by_brokers(
    context: &Context,
    listing: &mut Listing,
    selection: DescribeActivityRequest,
) -> Result<Vec<Usage>, Error> {
    // A page beyond the end moves to the last one, which is then requested again.
    loop {
        let page = listing.page;
        let rows = listing.rows();
        let skip = i32::try_from(rows.start).unwrap_or(i32::MAX);
        let limit = rows.len() as i32;
        let (topics, total) =
            usage::gather(context, DescribeActivityRequest { skip, limit, ..selection.clone() }).await?;
        listing.set_total(total);
        if listing.page == page {
            return Ok(topics);
        }
    }
}

/// Reads up to `MAX_SORTED` topics, sorts them by the listing's column, and returns the current page.
/// `selection` has the request's filters, and a `Usage` is one topic's size and traffic as the brokers report them.
async fn sorted_here(
    context: &Context,
    listing: &mut Listing,
    selection: DescribeActivityRequest,
    only_unused: bool,
) -> Result<Vec<Usage>, Error> {
    let (mut topics, total) =
        usage::gather(context, DescribeActivityRequest { limit: MAX_SORTED, ..selection }).await?;
    if total > topics.len() {
        let sorted = fmt::count(topics.len());
        let total = fmt::count(total);
        // `missing` adds a sentence to the page's notice about incomplete information.
        context.missing(format!("This order covers the first {sorted} of {total} topics by name. Narrow the search."));
    }

    // `Uses` has each topic's growth and last use. It takes a further request, so it is read only if it is needed.
    let needs_uses = only_unused || matches!(listing.sort.as_str(), "growth" | "used");
    let all_topics = None;
    let uses = if needs_uses { Uses::of(context, all_topics).await } else { Uses::default() };
    // A topic is unused if no client has used it for a week, and nothing depends on it.
    topics.retain(|topic| !only_unused || uses.last_use(&topic.name).is_unused);
    let key = |topic: &Usage| match listing.sort.as_str() {
        "partitions" => topic.partitions.into(),
        "records" => topic.records as f64,
        "size" => topic.bytes as f64,
        "in" => topic.bytes_in_per_second,
        "out" => topic.bytes_out_per_second,
        "growth" => uses.last_use(&topic.name).growth_per_day.map_or(f64::MIN, |bytes| bytes as f64),
        "used" => uses.last_use(&topic.name).used_at_ms.unwrap_or(0) as f64,
        // The topics arrive in the order of their names, which the stable sort keeps.
        _ => 0.0,
    };
    // The sort is ascending. `page_of` reverses it if the listing is descending, and cuts out the current page.
    topics.shared_sort_by(|a, b| key(a).total_cmp(&key(b)));
    Ok(listing.page_of(topics))
}
