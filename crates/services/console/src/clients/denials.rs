//! The operations that the brokers denied recently, each with the ACL that decided.

use std::collections::BTreeMap;

use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::DescribeActivityRequest;
use vltava_client::describe_activity_response::Denial;

use crate::frame::{Context, Listing, Outcome, fmt};
use crate::survey::Survey;

#[derive(Serialize, Template)]
#[template(path = "clients/denials.html")]
struct Denials {
    listing: Listing,
    denials: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    #[serde(flatten)]
    what: Denied,
    at_ms: i64,
    count: i64,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Denied {
    principal: String,
    host: String,
    operation: String,
    resource_type: String,
    resource_name: String,
    api: String,
    /// `None` if no ACL allows the operation.
    acl: Option<String>,
}

/// The page of the denials. Equal ones from several brokers share a row.
pub(super) async fn list(context: Context) -> Outcome {
    // A `Listing` has the search text, the sort column and the page from the request's query. The default order is by
    // time, and `-` makes it descending.
    let mut listing = Listing::new(&context, "-time");
    let request = DescribeActivityRequest { include_denials: true, ..Default::default() };
    // A survey sends the request to all brokers. This one fails if none responds.
    let survey = Survey::require(&context, &request, "denials").await?;
    // Each denial has its latest time and its total count.
    let mut combined: BTreeMap<Denied, (i64, i64)> = BTreeMap::new();
    for denial in survey.responses().flat_map(|(_, response)| &response.denials) {
        let (at_ms, count) = combined.entry(Denied::of(denial)).or_default();
        *at_ms = denial.at_ms.max(*at_ms);
        *count += denial.count;
    }
    let matching = combined.into_iter().filter(|(what, _)| listing.matches(&what.text()));
    let mut rows: Vec<Row> = matching.map(|(what, (at_ms, count))| Row { what, at_ms, count }).collect();
    match listing.sort.as_str() {
        // The map is ordered by principal already.
        "principal" => {}
        "count" => rows.shared_sort_by_key(|row| row.count),
        _ => rows.shared_sort_by_key(|row| row.at_ms),
    }
    // `page_of` takes the rows in ascending order, reverses them if requested, and returns those of the current page.
    context.page("Denials", &Denials { denials: listing.page_of(rows), listing })
}

impl Denied {
    fn of(denial: &Denial) -> Denied {
        Denied {
            principal: denial.principal.to_string(),
            host: denial.host.to_string(),
            operation: denial.operation.to_string(),
            resource_type: denial.resource_type.to_string(),
            resource_name: denial.resource_name.to_string(),
            api: denial.api.to_string(),
            acl: denial.acl.as_ref().map(ToString::to_string),
        }
    }

    fn text(&self) -> String {
        let Denied { principal, host, operation, resource_type, resource_name, api, .. } = self;
        format!("{principal} {host} {operation} {resource_type} {resource_name} {api}")
    }
}
