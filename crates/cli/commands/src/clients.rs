//! `vltava clients`: every client of the cluster, with its software, rates and topics.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::process::ExitCode;

use activity::clients::{Client, oldest_versions, software};
use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use traffic::changes::is_name;
use types::SharedSort;
use vltava_client::Admin;

use crate::usage::{bytes_cell, tell_unknown};

/// The APIs and the topics that a row names. The JSON document has all.
const SHOWN_VERSIONS: usize = 2;
const SHOWN_TOPICS: usize = 3;

/// List the clients: user, client id, address, software, API versions, rates and topics.
#[derive(Debug, Args)]
#[command(after_help = "A row is all connections with one user, client id and address. Rates are bytes per \
second of the last 10 to 20 seconds. OLDEST APIS are the requests whose versions are furthest behind. Without \
Describe on the cluster, you see only your own user's clients.

Examples:
  vltava clients
  vltava clients --topic orders
  vltava clients --sort versions --limit 10
  vltava clients --user billing --json")]
pub struct Clients {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Debug, Args)]
struct Selection {
    /// The order of the rows.
    #[arg(long, value_enum, default_value = "traffic")]
    sort: Order,
    /// Only the clients of this user.
    #[arg(long)]
    user: Option<String>,
    /// Only clients that write or read this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only clients with this text in their user, client id, address or software, in any case.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only clients that a quota has throttled.
    #[arg(long)]
    throttled: bool,
    /// Include the cluster's own nodes.
    #[arg(long)]
    nodes: bool,
    /// Only the first rows.
    #[arg(long, value_name = "ROWS", value_parser = clap::value_parser!(u32).range(1..))]
    limit: Option<u32>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Order {
    Traffic,
    Produced,
    Fetched,
    Connections,
    Throttled,
    Versions,
    User,
    ClientId,
}

impl Order {
    fn compare(self, a: &Client, b: &Client) -> Ordering {
        let behind = |client: &Client| oldest_versions(client).first().map(|it| it.behind);
        match self {
            Order::Traffic => b.bytes_per_second().total_cmp(&a.bytes_per_second()),
            Order::Produced => b.rates[0].total_cmp(&a.rates[0]),
            Order::Fetched => b.rates[1].total_cmp(&a.rates[1]),
            Order::Connections => b.connections.cmp(&a.connections),
            Order::Throttled => b.throttled_ms.cmp(&a.throttled_ms),
            Order::Versions => behind(b).cmp(&behind(a)),
            Order::User => a.principal.cmp(&b.principal),
            Order::ClientId => a.client_id.cmp(&b.client_id),
        }
    }
}

impl Clients {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        self.connect.run(async |admin| self.selection.run(&admin).await)
    }
}

impl Selection {
    async fn run(&self, admin: &Admin) -> Result<Report, Failure> {
        crate::cluster::require_brokers(admin)?;
        let activity::clients::Clients { mut all, notes, .. } = activity::clients::read(admin).await?;
        all.retain(|client| self.matches(client));
        all.shared_sort_by(|a, b| self.sort.compare(a, b));
        all.truncate(self.limit.map_or(usize::MAX, |limit| limit as usize));

        let mut table = Table::new(&[
            "USER",
            "CLIENT ID",
            "ADDRESS",
            "SOFTWARE",
            "OLDEST APIS",
            "CONNS",
            "IN/S",
            "OUT/S",
            "THROTTLED",
            "TOPICS",
        ]);
        for client in &all {
            table.row(row(client));
        }

        let mut report = Report::new();
        report.table(&table, "no matching clients");
        report.set("clients", all.iter().map(document).collect::<Vec<_>>());
        tell_unknown(&mut report, notes);
        Ok(report)
    }

    fn matches(&self, client: &Client) -> bool {
        let has_text = |search: &String| {
            let texts = [&client.principal, &client.client_id, &client.host, &software(client)];
            texts.iter().any(|text| text.to_lowercase().contains(&search.to_lowercase()))
        };
        (self.nodes || !client.is_node)
            && (!self.throttled || client.throttled_ms > 0)
            && self.user.as_ref().is_none_or(|user| is_name(user, &client.principal))
            && self.topic.as_ref().is_none_or(|topic| client.writes.contains(topic) || client.reads.contains(topic))
            && self.search.as_ref().is_none_or(has_text)
    }
}

fn row(client: &Client) -> [String; 10] {
    let versions = oldest_versions(client);
    let versions: Vec<String> =
        versions.iter().take(SHOWN_VERSIONS).map(|it| format!("{} v{}", it.api, it.version)).collect();
    let throttled = if client.throttled_ms > 0 { format!("{} ms", client.throttled_ms) } else { String::new() };

    let cells = [
        client.principal.clone(),
        client.client_id.clone(),
        client.host.clone(),
        software(client),
        versions.join(", "),
        client.connections.to_string(),
        bytes_cell(client.rates[0] as i64),
        bytes_cell(client.rates[1] as i64),
        throttled,
        topics_cell(client),
    ];
    cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { cell })
}

/// "writes a, b; reads c".
pub(crate) fn topics_cell(client: &Client) -> String {
    let part = |verb: &str, topics: &BTreeSet<String>| {
        let shown: Vec<&str> = topics.iter().take(SHOWN_TOPICS).map(String::as_str).collect();
        match topics.len() - shown.len() {
            _ if shown.is_empty() => None,
            0 => Some(format!("{verb} {}", shown.join(", "))),
            more => Some(format!("{verb} {} and {more} more", shown.join(", "))),
        }
    };
    let parts: Vec<String> =
        [part("writes", &client.writes), part("reads", &client.reads)].into_iter().flatten().collect();
    parts.join("; ")
}

pub(crate) fn document(client: &Client) -> Value {
    let mut versions = Map::new();
    for it in oldest_versions(client) {
        versions.insert(it.api.to_owned(), it.version.into());
    }
    let known = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());

    json!({
        "user": client.principal, "client_id": client.client_id, "address": client.host,
        "software": known(&client.software_name), "software_version": known(&client.software_version),
        "is_node": client.is_node, "connections": client.connections, "requests": client.requests,
        "oldest_versions": versions,
        "bytes_in_per_sec": client.rates[0], "bytes_out_per_sec": client.rates[1], "records_in_per_sec": client.rates[2],
        "throttled_ms": client.throttled_ms, "throttled_at_ms": client.throttled_at_ms,
        "writes": client.writes, "reads": client.reads,
    })
}
