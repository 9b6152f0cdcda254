//! The clients, each with its connections to all brokers, its traffic and its topics.

use std::collections::{BTreeMap, BTreeSet};

use activity::clients::{self, Client};
use askama::Template;
use serde::Serialize;
use traffic::{ClientQuery, Query, Report};
use types::SharedSort;
use vltava_client::DescribeActivityRequest;
use vltava_client::describe_activity_response::Client as Connections;

use crate::frame::{Context, Error, Listing, Outcome, fmt, url};
use crate::history;
use crate::pages::Pages;
use crate::survey::Survey;

/// The most clients whose connections one broker reports. A search finds the others.
const MAX_CLIENTS_PER_BROKER: i32 = 5_000;
/// A client counts as throttled for this long after its last throttled response.
const THROTTLED_FOR_MS: i64 = 60_000;
/// The written topics that a row names, and the read ones.
const SHOWN_TOPICS: usize = 3;
/// The software name of brokers and controllers.
const NODE_SOFTWARE: &str = "vltava-node";

#[derive(Serialize, Template)]
#[template(path = "clients/connected.html")]
struct Connected {
    connections: i64,
    principals: usize,
    throttled: usize,
    only_busy: bool,
    only_throttled: bool,
    listing: Listing,
    clients: Vec<Row>,
    #[serde(skip)]
    pages: Pages,
}

#[derive(Default, Serialize)]
struct Row {
    client_id: String,
    principal: String,
    host: String,
    listener: String,
    software: String,
    software_version: String,
    brokers: BTreeSet<i32>,
    connections: i64,
    connected_at_ms: Option<i64>,
    requests: i64,
    throttled_ms: i64,
    is_throttled: bool,
    bytes_in_per_second: f64,
    bytes_out_per_second: f64,
    /// What it has written or read in the last hour.
    topics: BTreeSet<String>,
    writes: BTreeSet<String>,
    reads: BTreeSet<String>,
    /// Those furthest behind first.
    oldest_versions: Vec<Version>,
}

/// The oldest version in which a client has used an API.
#[derive(Serialize)]
struct Version {
    api: &'static str,
    version: i16,
    /// The number of newer versions.
    behind: i16,
}

/// The rows by client id, principal and host, and then by listener, software and version.
type Rows = BTreeMap<[String; 3], BTreeMap<[String; 3], Row>>;

pub(super) async fn list(context: Context) -> Outcome {
    let mut listing = Listing::new(&context, "client");
    let only_busy = context.query("busy") == "true";
    let only_throttled = context.query("throttled") == "true";

    let mut rows = read(&context, &listing.search).await?;
    rows.retain(|row| (!only_busy || row.bytes_per_second() > 0.0) && (!only_throttled || row.is_throttled));
    rows.retain(|row| listing.search.is_empty() || listing.matches(&row.text()));
    sort(&mut rows, &listing.sort);

    let mut page = Connected {
        connections: rows.iter().map(|row| row.connections).sum(),
        principals: rows.iter().map(|row| &row.principal).collect::<BTreeSet<_>>().len(),
        throttled: rows.iter().filter(|row| row.is_throttled).count(),
        only_busy,
        only_throttled,
        clients: listing.page_of(rows),
        listing,
        pages: Pages::default(),
    };
    let named = page.clients.iter().flat_map(Row::topic_lists).flat_map(|(_, topics)| topics.iter().take(SHOWN_TOPICS));
    page.pages = Pages::of_topics(&context, named.cloned().collect()).await;
    context.page("Clients", &page)
}

fn sort(rows: &mut [Row], column: &str) {
    let key: fn(&Row) -> f64 = match column {
        "principal" => return rows.shared_sort_by(|a, b| a.principal.cmp(&b.principal)),
        "software" => return rows.shared_sort_by(|a, b| a.software.cmp(&b.software)),
        "versions" => |row| row.oldest_versions.first().map_or(-1.0, |it| it.behind.into()),
        "traffic" => Row::bytes_per_second,
        "in" => |row| row.bytes_in_per_second,
        "out" => |row| row.bytes_out_per_second,
        "connections" => |row| row.connections as f64,
        "requests" => |row| row.requests as f64,
        "throttled" => |row| row.throttled_ms as f64,
        "since" => |row| row.connected_at_ms.unwrap_or(0) as f64,
        _ => return,
    };
    rows.shared_sort_by(|a, b| key(a).total_cmp(&key(b)));
}

/// One row for each client, in the order of the client ids. Other nodes are no clients.
async fn read(context: &Context, search: &str) -> Result<Vec<Row>, Error> {
    let request =
        DescribeActivityRequest { include_clients: true, limit: MAX_CLIENTS_PER_BROKER, ..Default::default() };
    let query = Query { client_list: Some(ClientQuery { limit: usize::MAX }), ..Query::default() };
    let mut survey = Survey::require(context, &history::request(request.clone(), &query), "clients").await?;
    let traffic = traffic_of(context, &survey);

    // Brokers search for one word, and not in topics. So they search only if their lists would be incomplete.
    let is_incomplete = survey.responses().any(|(_, response)| response.client_count > MAX_CLIENTS_PER_BROKER);
    if let Some(word) = search.split_whitespace().next().filter(|_| is_incomplete) {
        survey = Survey::take(context, &DescribeActivityRequest { filter: word.into(), ..request }).await?;
    }

    let mut rows = connections_of(context, &survey);
    for client in traffic.all.into_iter().filter(|it| !(it.is_node && it.software_name == NODE_SOFTWARE)) {
        // Brokers count traffic by the first three alone, so the first of several rows gets it.
        let identity = [&client.client_id, &client.principal, &client.host].map(String::clone);
        let first = rows.get(&identity).and_then(|variants| variants.keys().next().cloned());
        row_of(&mut rows, identity, first.unwrap_or_default()).add_traffic(client, traffic.now_ms);
    }
    Ok(rows.into_values().flat_map(BTreeMap::into_values).collect())
}

fn traffic_of(context: &Context, survey: &Survey) -> clients::Clients {
    let mut reports = activity::Reports::default();
    for (broker, response) in survey.responses() {
        let json = response.traffic_report().unwrap_or_default();
        let report: Report = serde_json::from_str(json).unwrap_or_default();
        if report.client_list.is_none() {
            context.missing(format!("The traffic and API versions at broker {broker}: it runs an earlier version."));
        } else if report.is_truncated {
            context.missing(format!("The traffic of the least busy clients of broker {broker}: it has too many."));
        }
        reports.now_ms = reports.now_ms.max(response.now_at_ms);
        reports.of_brokers.insert(broker, report);
    }
    clients::combine(&mut reports)
}

fn connections_of(context: &Context, survey: &Survey) -> Rows {
    let mut rows = Rows::new();
    for (broker, response) in survey.responses() {
        if response.client_count > MAX_CLIENTS_PER_BROKER {
            let (shown, all) = (fmt::count(MAX_CLIENTS_PER_BROKER), fmt::count(response.client_count));
            context.missing(format!("Broker {broker} has {all} clients, and reports {shown}. Search to find others."));
        }
        for client in response.clients.iter().filter(|it| !(it.is_node && it.software_name == NODE_SOFTWARE)) {
            let identity = [&client.client_id, &client.principal, &client.host].map(ToString::to_string);
            let variant = [&client.listener, &client.software_name, &client.software_version].map(ToString::to_string);
            row_of(&mut rows, identity, variant).add_connections(broker, client, response.now_at_ms);
        }
    }
    rows
}

fn row_of(rows: &mut Rows, identity: [String; 3], variant: [String; 3]) -> &mut Row {
    let [client_id, principal, host] = identity.clone();
    let [listener, software, software_version] = variant.clone();
    let new = Row { client_id, principal, host, listener, software, software_version, ..Row::default() };
    rows.entry(identity).or_default().entry(variant).or_insert(new)
}

impl Row {
    fn add_connections(&mut self, broker: i32, part: &Connections, now_ms: i64) {
        self.brokers.insert(broker);
        self.connections += i64::from(part.connections);
        self.connected_at_ms = Some(part.connected_at_ms.min(self.connected_at_ms.unwrap_or(i64::MAX)));
        self.requests += part.requests;
        self.throttled_ms += part.throttled_ms;
        self.is_throttled |= now_ms - part.throttled_at_ms <= THROTTLED_FOR_MS;
    }

    fn add_traffic(&mut self, client: Client, now_ms: i64) {
        let versions = clients::oldest_versions(&client).into_iter();
        self.oldest_versions =
            versions.map(|it| Version { api: it.api, version: it.version, behind: it.behind }).collect();
        self.bytes_in_per_second = client.rates[0].into();
        self.bytes_out_per_second = client.rates[1].into();
        self.topics = &client.writes | &client.reads;
        self.writes = client.writes;
        self.reads = client.reads;

        // Its connections have just closed, or exceed the limit of their list.
        if self.brokers.is_empty() {
            self.software = client.software_name;
            self.software_version = client.software_version;
            self.connections = client.connections.into();
            self.requests = client.requests;
            self.throttled_ms = client.throttled_ms;
            self.is_throttled = client.throttled_at_ms.is_some_and(|at_ms| now_ms - at_ms <= THROTTLED_FOR_MS);
        }
    }

    fn bytes_per_second(&self) -> f64 {
        self.bytes_in_per_second + self.bytes_out_per_second
    }

    fn software_name(&self) -> &str {
        if self.software.is_empty() { "unknown" } else { &self.software }
    }

    fn topic_lists(&self) -> [(&'static str, &BTreeSet<String>); 2] {
        [("Writes", &self.writes), ("Reads", &self.reads)]
    }

    /// Identifies the row's list of versions, so that it stays open during a refresh.
    fn versions_id(&self) -> String {
        url::segment(format!("versions {} {} {}", self.client_id, self.principal, self.host))
    }

    /// What the search covers.
    fn text(&self) -> String {
        let mut words = vec![&*self.client_id, &self.principal, &self.host, &self.listener];
        words.extend([self.software_name(), &self.software_version]);
        words.extend(self.topics.iter().map(String::as_str));
        words.join(" ")
    }
}
