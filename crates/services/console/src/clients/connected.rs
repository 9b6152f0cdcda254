//! The connected clients, each with its connections to all brokers.

use std::collections::{BTreeMap, BTreeSet};

use askama::Template;
use serde::Serialize;
use traffic::{Query, Selection};
use types::SharedSort;
use vltava_client::DescribeActivityRequest;
use vltava_client::describe_activity_response::Client;

use crate::frame::{Context, Listing, Outcome, fmt, url};
use crate::history::Reports;
use crate::pages::Pages;
use crate::survey::Survey;

/// The most clients that one broker reports. A search finds the others.
const MAX_CLIENTS_PER_BROKER: i32 = 5_000;
/// A client counts as throttled for this long after its last throttled response.
const THROTTLED_FOR_MS: i64 = 60_000;
/// The pairs of a client and a topic that one broker reports for a page, and the topics that a row names.
const MAX_RATES_PER_BROKER: usize = 2_000;
const SHOWN_TOPICS: usize = 3;
/// The software name of brokers and controllers.
const NODE_SOFTWARE: &str = "vltava-node";

#[derive(Serialize, Template)]
#[template(path = "clients/connected.html")]
struct Connected {
    connections: i64,
    principals: usize,
    throttled: usize,
    listing: Listing,
    clients: Vec<Row>,
}

#[derive(Default, Serialize)]
struct Row {
    #[serde(flatten)]
    who: Identity,
    brokers: BTreeSet<i32>,
    connections: i64,
    connected_at_ms: i64,
    requests: i64,
    throttled_ms: i64,
    is_throttled: bool,
    bytes_in_per_second: f64,
    bytes_out_per_second: f64,
    /// What it has written or read in the last hour.
    topics: BTreeSet<String>,
}

#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
struct Identity {
    client_id: String,
    principal: String,
    host: String,
    listener: String,
    software: String,
    software_version: String,
}

pub(super) async fn list(context: Context) -> Outcome {
    let mut listing = Listing::new(&context, "client");
    // Brokers search for one word. The listing applies all words.
    let filter = listing.search.split_whitespace().next().unwrap_or_default().into();
    let request =
        DescribeActivityRequest { include_clients: true, filter, limit: MAX_CLIENTS_PER_BROKER, ..Default::default() };
    let mut rows = combine(&context, &Survey::require(&context, &request, "clients").await?);
    rows.retain(|row| listing.matches(&row.who.text()));
    match listing.sort.as_str() {
        "principal" => rows.shared_sort_by(|a, b| a.who.principal.cmp(&b.who.principal)),
        "software" => rows.shared_sort_by(|a, b| a.who.software.cmp(&b.who.software)),
        "connections" => rows.shared_sort_by_key(|row| row.connections),
        "requests" => rows.shared_sort_by_key(|row| row.requests),
        "throttled" => rows.shared_sort_by_key(|row| row.throttled_ms),
        "since" => rows.shared_sort_by_key(|row| row.connected_at_ms),
        _ => {}
    }
    let mut page = Connected {
        connections: rows.iter().map(|row| row.connections).sum(),
        principals: rows.iter().map(|row| &row.who.principal).collect::<BTreeSet<_>>().len(),
        throttled: rows.iter().filter(|row| row.is_throttled).count(),
        clients: listing.page_of(rows),
        listing,
    };
    add_rates(&context, &mut page.clients).await;
    context.page("Clients", &page)
}

async fn add_rates(context: &Context, rows: &mut [Row]) {
    let names = Some(rows.iter().map(|row| row.who.client_id.clone()).collect());
    let clients = Some(Selection { names, limit: MAX_RATES_PER_BROKER, ..Selection::default() });
    let reports = Reports::read(context, &Query { clients, ..Query::default() }).await;
    // The rates outlast a deleted topic.
    let topics = reports.iter().flat_map(|report| &report.clients).map(|it| it.topic.clone()).collect();
    let pages = Pages::of_topics(context, topics).await;
    for rate in reports.iter().flat_map(|report| &report.clients) {
        let is_same =
            |it: &Identity| [&it.client_id, &it.principal, &it.host] == [&rate.client_id, &rate.principal, &rate.host];
        if let Some(row) = rows.iter_mut().find(|row| is_same(&row.who)) {
            row.bytes_in_per_second += f64::from(rate.rates[0]);
            row.bytes_out_per_second += f64::from(rate.rates[1]);
            row.topics.extend(pages.has_topic(&rate.topic).then(|| rate.topic.clone()));
        }
    }
}

/// One row for each client, in the order of the client ids. Other nodes are no clients.
fn combine(context: &Context, survey: &Survey) -> Vec<Row> {
    let mut rows: BTreeMap<Identity, Row> = BTreeMap::new();
    for (broker, response) in survey.responses() {
        if response.client_count > MAX_CLIENTS_PER_BROKER {
            let (shown, all) = (fmt::count(MAX_CLIENTS_PER_BROKER), fmt::count(response.client_count));
            context.missing(format!("Broker {broker} has {all} clients, and reports {shown}. Search to find others."));
        }
        for client in response.clients.iter().filter(|it| !(it.is_node && it.software_name == NODE_SOFTWARE)) {
            let row = rows.entry(Identity::of(client)).or_insert(Row { connected_at_ms: i64::MAX, ..Row::default() });
            row.brokers.insert(broker);
            row.connections += i64::from(client.connections);
            row.connected_at_ms = row.connected_at_ms.min(client.connected_at_ms);
            row.requests += client.requests;
            row.throttled_ms += client.throttled_ms;
            row.is_throttled |= response.now_at_ms - client.throttled_at_ms <= THROTTLED_FOR_MS;
        }
    }
    rows.into_iter().map(|(who, row)| Row { who, ..row }).collect()
}

impl Identity {
    fn of(client: &Client) -> Identity {
        Identity {
            client_id: client.client_id.to_string(),
            principal: client.principal.to_string(),
            host: client.host.to_string(),
            listener: client.listener.to_string(),
            software: client.software_name.to_string(),
            software_version: client.software_version.to_string(),
        }
    }

    fn text(&self) -> String {
        let Identity { client_id, principal, host, listener, software, software_version } = self;
        format!("{client_id} {principal} {host} {listener} {software} {software_version}")
    }
}
