//! The metrics that clients have pushed to the brokers (KIP-714).

use std::cmp::Reverse;

use askama::Template;
use serde::{Deserialize, Serialize};
use types::SharedSort;
use vltava_client::DescribeActivityRequest;

use crate::frame::{Context, Listing, Outcome, fmt};
use crate::survey::Survey;

const MAX_SERIES_PER_BROKER: i32 = 2_000;

#[derive(Serialize, Template)]
#[template(path = "clients/metrics.html")]
struct Metrics {
    listing: Listing,
    series: Vec<Row>,
}

#[derive(Deserialize)]
struct Pushed {
    is_complete: bool,
    series: Vec<Row>,
}

#[derive(Deserialize, Serialize)]
struct Row {
    client_id: String,
    client_instance_id: String,
    principal: String,
    name: String,
    labels: Vec<String>,
    value: f64,
    pushed_at_ms: i64,
}

impl Row {
    /// Identifies a series.
    fn key(&self) -> ([&String; 4], &[String]) {
        ([&self.client_id, &self.client_instance_id, &self.principal, &self.name], self.labels.as_slice())
    }

    /// The value with up to three decimals, or in scientific notation if it is very small or very large.
    fn rounded(&self) -> String {
        match self.value.abs() {
            0.0 | 0.001..1e15 => ((self.value * 1000.0).round() / 1000.0).to_string(),
            _ => format!("{:.3e}", self.value),
        }
    }
}

/// The page of the latest value of each series. The brokers apply the search.
pub(super) async fn list(context: Context) -> Outcome {
    // The listing has the request's search text, sort order and page. `client` is the default sort column.
    let mut listing = Listing::new(&context, "client");
    let filter = listing.search.as_str().into();
    let mut request = DescribeActivityRequest { filter, limit: MAX_SERIES_PER_BROKER, ..Default::default() };
    request.set_wants_client_metrics(true);
    // This queries all brokers, and fails if none responds. The page has a notice about missing information, which
    // names each broker that does not. `context.missing` adds a sentence to it.
    let survey = Survey::require(&context, &request, "client metrics").await?;

    let mut rows: Vec<Row> = Vec::new();
    for (id, response) in survey.responses() {
        let Some(pushed) = response.client_metrics().and_then(|json| serde_json::from_slice::<Pushed>(json).ok())
        else {
            context.missing(format!("The client metrics of broker {id}: its version does not report them."));
            continue;
        };
        if !pushed.is_complete {
            let shown = fmt::count(pushed.series.len() as i64);
            context.missing(format!("The series of broker {id} after the first {shown}: narrow the search."));
        }
        rows.extend(pushed.series);
    }

    // A client that has moved to another broker is on both for a while. The later push sorts first, so `dedup_by` keeps
    // it. `shared_sort_by` is a stable sort like `sort_by`, with less generated code.
    rows.shared_sort_by(|a, b| (a.key(), Reverse(a.pushed_at_ms)).cmp(&(b.key(), Reverse(b.pushed_at_ms))));
    rows.dedup_by(|a, b| a.key() == b.key());
    match listing.sort.as_str() {
        "metric" => rows.shared_sort_by(|a, b| a.name.cmp(&b.name)),
        "value" => rows.shared_sort_by(|a, b| a.value.total_cmp(&b.value)),
        // The rows are ordered by client already.
        _ => {}
    }
    // `page_of` reverses the rows for a descending sort, and keeps those of the current page.
    context.page("Client metrics", &Metrics { series: listing.page_of(rows), listing })
}
