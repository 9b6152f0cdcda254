//! The clients, each with its connections to all brokers, its traffic and its topics.

use std::collections::BTreeSet;

use activity::clients::{self, Client};
use activity_reports::{ActivityQuery, ActivityReport, ClientQuery};
use askama::Template;
use serde::Serialize;
use types::SharedSort;
use vltava_client::DescribeActivityRequest;

use crate::frame::{Context, Error, Listing, Outcome, fmt, url};
use crate::history;
use crate::pages::Pages;
use crate::survey::Survey;

/// A client counts as throttled for this long after its last throttled response.
const THROTTLED_FOR_MS: i64 = 60_000;
/// The written topics that a row names, and the read ones.
const SHOWN_TOPICS: usize = 3;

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

#[derive(Serialize)]
struct Row {
    client_id: String,
    principal: String,
    host: String,
    listener: String,
    software: String,
    software_version: String,
    /// The name and version of each further software on its connections.
    other_software: Vec<String>,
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
    /// Each kind of request that a broker has recently rejected, with the reason and the advice.
    rejected: Vec<String>,
    /// The oldest first.
    oldest_versions: Vec<Version>,
    /// How old the first of these versions is, for sorting. The larger, the older.
    #[serde(skip)]
    age: Option<(bool, i16)>,
}

/// The oldest version in which a client has used an API.
#[derive(Serialize)]
struct Version {
    api: &'static str,
    version: i16,
    /// The number of newer versions.
    behind: i16,
    is_old: bool,
}

/// The page of the clients, filtered by `busy`, `throttled` and the search.
pub(super) async fn list(context: Context) -> Outcome {
    // The listing has the search, the sort column and the page number from the URL. The default column is the traffic,
    // and `-` makes the order descending.
    let mut listing = Listing::new(&context, "-traffic");
    let only_busy = context.query("busy") == "true";
    let only_throttled = context.query("throttled") == "true";

    let mut rows = read(&context).await?;
    rows.retain(|row| (!only_busy || row.bytes_per_second() > 0.0) && (!only_throttled || row.is_throttled));
    rows.retain(|row| listing.search.is_empty() || listing.matches(&row.text()));
    // `sort` is stable and ascending, and `page_of` reverses the result for a descending list. Reversing the rows
    // before the sort too keeps equal ones in the order of their client ids. The column `client` has no sort, so it
    // needs only the one reversal.
    if listing.is_descending && listing.sort != "client" {
        rows.reverse();
    }
    sort(&mut rows, &listing.sort);

    // The totals cover all rows that pass the filters, and `clients` has only those of the current page.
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
    // The name of a topic becomes a link only if the console has a page for it, so the shown names are looked up.
    let named = page.clients.iter().flat_map(Row::topic_lists).flat_map(|(_, topics)| topics.iter().take(SHOWN_TOPICS));
    page.pages = Pages::of_topics(&context, named.cloned().collect()).await;
    context.page("Clients", &page)
}

/// Sorts in ascending order. For `client` and unknown columns, the rows stay in the order of their client ids.
fn sort(rows: &mut [Row], column: &str) {
    let key: fn(&Row) -> f64 = match column {
        "principal" => return rows.shared_sort_by(|a, b| a.principal.cmp(&b.principal)),
        "software" => return rows.shared_sort_by(|a, b| a.software.cmp(&b.software)),
        "versions" => return rows.shared_sort_by_key(|row| row.age),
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

/// The same clients as in `vltava clients`, in the order of their ids.
async fn read(context: &Context) -> Result<Vec<Row>, Error> {
    let query = ActivityQuery { client_list: Some(ClientQuery { limit: usize::MAX }), ..ActivityQuery::default() };
    let request = history::request(DescribeActivityRequest::default(), &query);
    // A survey sends the request to all brokers. This one fails if none responds.
    let survey = Survey::require(context, &request, "clients").await?;
    // Without Describe on the cluster, the brokers silently omit other users' clients, so the page gets a notice.
    activity::note_if_restricted(&context.admin(), clients::HIDDEN_CLIENTS).await;
    let clients::Clients { mut all, now_ms, .. } = clients_of(context, &survey);

    // The cluster's own brokers and controllers are no clients.
    all.retain(|client| !clients::is_own_node(client));
    all.shared_sort_by(|a, b| (&a.client_id, &a.principal, &a.host).cmp(&(&b.client_id, &b.principal, &b.host)));
    Ok(all.into_iter().map(|client| Row::new(client, now_ms)).collect())
}

/// Combines the brokers' reports into one entry for each client, with a notice for each report that is incomplete.
fn clients_of(context: &Context, survey: &Survey) -> clients::Clients {
    let mut reports = activity::Reports::default();
    for (broker, response) in survey.responses() {
        let json = response.traffic_report().unwrap_or_default();
        let report: ActivityReport = serde_json::from_str(json).unwrap_or_default();
        if report.client_list.is_none() {
            context.missing(format!("The clients of broker {broker}: it runs an earlier version."));
        } else if report.is_truncated {
            context.missing(format!("The least busy clients of broker {broker}: it has too many."));
        }
        reports.now_ms = reports.now_ms.max(response.now_at_ms);
        reports.of_brokers.insert(broker, report);
    }
    clients::combine(&mut reports)
}

impl Row {
    fn new(client: Client, now_ms: i64) -> Row {
        let versions = clients::oldest_versions(&client);
        Row {
            age: versions.first().map(clients::Version::age),
            oldest_versions: versions
                .into_iter()
                .map(|used| Version { api: used.api, version: used.version, behind: used.behind, is_old: used.is_old })
                .collect(),
            rejected: client.rejected.iter().map(|request| request.text()).collect(),
            client_id: client.client_id,
            principal: client.principal,
            host: client.host,
            listener: Vec::from_iter(client.listeners).join(", "),
            software: client.software_name,
            software_version: client.software_version,
            other_software: client.other_software.iter().map(|(name, version)| format!("{name} {version}")).collect(),
            brokers: client.brokers,
            connections: client.connections.into(),
            connected_at_ms: client.connected_at_ms,
            requests: client.requests,
            throttled_ms: client.throttled_ms,
            is_throttled: client.throttled_at_ms.is_some_and(|at_ms| now_ms - at_ms <= THROTTLED_FOR_MS),
            bytes_in_per_second: client.rates[0].into(),
            bytes_out_per_second: client.rates[1].into(),
            topics: &client.writes | &client.reads,
            writes: client.writes,
            reads: client.reads,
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
        words.extend(self.other_software.iter().chain(&self.topics).map(String::as_str));
        words.join(" ")
    }
}
