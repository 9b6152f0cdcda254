//! `vltava clients`: every client of the cluster, with its software, rates and topics.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::process::ExitCode;

use activity::clients::{Client, Version, is_own_node, name, oldest_versions, software};
use activity_reports::changes::is_name;
use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use types::SharedSort;
use vltava_client::Admin;

use crate::usage::{bytes_cell, print_unknown};

/// How many APIs a row names, and how many topics for each direction. The JSON document has all.
const SHOWN_VERSIONS: usize = 2;
const SHOWN_TOPICS: usize = 3;
const COLUMNS: [&str; 10] =
    ["USER", "CLIENT ID", "ADDRESS", "SOFTWARE", "OLDEST APIS", "CONNS", "IN/S", "OUT/S", "THROTTLED", "TOPICS"];
/// A terminal that is too narrow loses columns in this order, rather than parts of each cell.
const EXPENDABLE: [&str; 7] = ["OLDEST APIS", "THROTTLED", "CONNS", "TOPICS", "SOFTWARE", "OUT/S", "IN/S"];

/// List the clients: user, client id, address, software, API versions, rates and topics.
#[derive(Debug, Args)]
#[command(after_help = "A row is all connections with one user, client id and address. Rates are bytes per \
second of the last 10 to 20 seconds. OLDEST APIS are Produce, Fetch and Metadata in the versions of an old library, and \
versions that Apache Kafka 4 has removed. Requests that a broker has rejected as unsupported or malformed follow the table. A terminal \
gets the columns that fit, and the one by which you sort. Without Describe on the cluster, \
you see only your own user's clients.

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
    /// Orders the largest figures and the oldest versions first, and names alphabetically.
    fn compare(self, a: &Client, b: &Client) -> Ordering {
        // A larger age means an older library. `rates[0]` are the produced and `rates[1]` the fetched bytes per second.
        let age = |client: &Client| oldest_versions(client).first().map(Version::age);
        match self {
            Order::Traffic => b.bytes_per_second().total_cmp(&a.bytes_per_second()),
            Order::Produced => b.rates[0].total_cmp(&a.rates[0]),
            Order::Fetched => b.rates[1].total_cmp(&a.rates[1]),
            Order::Connections => b.connections.cmp(&a.connections),
            Order::Throttled => b.throttled_ms.cmp(&a.throttled_ms),
            Order::Versions => age(b).cmp(&age(a)),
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
        // This fails with `--bootstrap-controller`.
        crate::cluster::require_brokers(admin)?;
        let activity::clients::Clients { mut all, notes, .. } = activity::clients::read(admin).await?;
        all.retain(|client| self.matches(client));
        // `shared_sort_by` is a stable sort like `sort_by`, with less generated code.
        all.shared_sort_by(|a, b| self.sort.compare(a, b));
        all.truncate(self.limit.map_or(usize::MAX, |limit| limit as usize));

        let rows: Vec<[String; 10]> = all.iter().map(row).collect();
        let mut report = Report::new();
        report.table(&fitted(&rows, self.needed_columns(), terminal::width()), "no matching clients");
        for client in &all {
            add_version_lines(&mut report, client);
        }
        report.set("clients", all.iter().map(document).collect::<Vec<_>>());
        // The notes say what could not be read, such as the clients of a broker that is down.
        print_unknown(&mut report, notes);
        Ok(report)
    }

    /// The columns that the flags ask about.
    fn needed_columns(&self) -> &'static [&'static str] {
        match self.sort {
            _ if self.throttled => &["THROTTLED"],
            Order::Throttled => &["THROTTLED"],
            Order::Versions => &["SOFTWARE", "OLDEST APIS"],
            Order::Connections => &["CONNS"],
            Order::Traffic | Order::Produced | Order::Fetched => &["IN/S", "OUT/S"],
            Order::User | Order::ClientId => &[],
        }
    }

    /// Whether a client passes all filters of the flags.
    fn matches(&self, client: &Client) -> bool {
        let has_text = |search: &String| {
            let texts = [&client.principal, &client.client_id, &client.host, &software(client)];
            texts.iter().any(|text| text.to_lowercase().contains(&search.to_lowercase()))
        };
        // `is_own_node` recognizes the cluster's brokers and controllers. `is_name` also accepts a user without
        // `User:`.
        (self.nodes || !is_own_node(client))
            && (!self.throttled || client.throttled_ms > 0)
            && self.user.as_ref().is_none_or(|user| is_name(user, &client.principal))
            && self.topic.as_ref().is_none_or(|topic| client.writes.contains(topic) || client.reads.contains(topic))
            && self.search.as_ref().is_none_or(has_text)
    }
}

/// Adds lines that name the requests that a broker has rejected, and the API versions that Apache Kafka 4 has removed.
/// These are too long for a cell, and must not be among the columns that a narrow terminal loses.
fn add_version_lines(report: &mut Report, client: &Client) {
    for request in &client.rejected {
        report.line(format!("{}: {}", name(client), request.text()));
    }

    let removed = oldest_versions(client).into_iter().filter(|used| used.is_removed);
    let removed: Vec<String> = removed.map(|used| format!("{} v{}", used.api, used.version)).collect();
    if !removed.is_empty() {
        report.line(format!("{} uses versions that Apache Kafka 4 has removed: {}", name(client), removed.join(", ")));
    }
}

/// The table without as many `EXPENDABLE` columns as it takes to fit into `width` characters. Without a width, it has
/// all. The columns in `needed` are never dropped.
fn fitted(rows: &[[String; 10]], needed: &[&str], width: Option<usize>) -> Table {
    let mut shown: Vec<usize> = (0..COLUMNS.len()).collect();
    let mut expendable = EXPENDABLE.into_iter().filter(|column| !needed.contains(column));
    let header_widths = COLUMNS.map(str::len);
    let widest =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).fold(header_widths[column], usize::max);
    // Each column takes two spaces as a separator. A list of topics may be cut off, so it claims at most 24 characters.
    let column_width =
        |column: &usize| 2 + if COLUMNS[*column] == "TOPICS" { widest(*column).min(24) } else { widest(*column) };

    // The last column has no separator, hence the `+ 2`.
    while width.is_some_and(|width| shown.iter().map(column_width).sum::<usize>() > width + 2) {
        let Some(dropped) = expendable.next() else { break };
        shown.retain(|column| COLUMNS[*column] != dropped);
    }

    let mut table = Table::new(&Vec::from_iter(shown.iter().map(|column| COLUMNS[*column])));
    // If it is still too wide, `Table` truncates its widest cells when it is printed. So the last column, TOPICS, is
    // truncated here to the width that the other columns leave.
    let last = COLUMNS.len() - 1;
    let others: usize = shown.iter().filter(|column| **column != last).map(column_width).sum();
    let topics_width = width.map_or(usize::MAX, |width| width.saturating_sub(others).max(1));
    for row in rows {
        let mut row = row.clone();
        if row[last].chars().count() > topics_width {
            row[last] = row[last].chars().take(topics_width - 1).chain(['…']).collect();
        }
        table.row(shown.iter().map(|column| row[*column].as_str()));
    }
    table
}

/// The cells of a client, in the order of `COLUMNS`.
fn row(client: &Client) -> [String; 10] {
    // This has the oldest version that the client has used of each API. `is_old` marks those that show an old library.
    let versions = oldest_versions(client);
    let versions: Vec<String> = versions
        .iter()
        .filter(|version| version.is_old)
        .take(SHOWN_VERSIONS)
        .map(|version| format!("{} v{}", version.api, version.version))
        .collect();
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
    for oldest in oldest_versions(client) {
        versions.insert(oldest.api.to_owned(), oldest.version.into());
    }
    let non_empty = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    // One row can have the connections of several programs, for example behind a NAT.
    let others = client.other_software.iter();
    let other_software: Vec<Value> =
        others.map(|(name, version)| json!({ "software": name, "software_version": version })).collect();

    json!({
        "user": client.principal, "client_id": client.client_id, "address": client.host,
        "software": non_empty(&client.software_name), "software_version": non_empty(&client.software_version),
        "other_software": other_software,
        "is_node": client.is_node, "connections": client.connections, "requests": client.requests,
        "oldest_versions": versions, "rejected": client.rejected,
        "bytes_in_per_sec": client.rates[0], "bytes_out_per_sec": client.rates[1], "records_in_per_sec": client.rates[2],
        "throttled_ms": client.throttled_ms, "throttled_at_ms": client.throttled_at_ms,
        "writes": client.writes, "reads": client.reads,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_narrow_terminal_loses_whole_columns_but_not_the_sorted_one() {
        let cells = ["User:billing", "invoice-writer-7", "10.244.13.201", "confluent-kafka-python 2.16.1", "Fetch v11"];
        let rates = ["12", "228.0 KiB", "11.0 KiB", "40 ms", "writes invoices, payments; reads orders, refunds"];
        let rows = [std::array::from_fn(|index| cells.iter().chain(&rates).nth(index).unwrap().to_string())];
        let text = |needed: &[&str], width| fitted(&rows, needed, Some(width)).text(Some(width));

        for needed in [&["IN/S", "OUT/S"][..], &["SOFTWARE", "OLDEST APIS"], &["THROTTLED"]] {
            let text = text(needed, 80);
            assert!(text.lines().all(|line| line.chars().count() <= 80), "{text}");
            assert!(needed.iter().all(|column| text.contains(column)), "{text}");
        }
        assert!(!text(&["IN/S", "OUT/S"], 80).contains('…') && text(&["IN/S", "OUT/S"], 130).contains("2.16.1"));
        assert!(fitted(&rows, &[], None).text(None).contains("OLDEST APIS"));
    }
}
