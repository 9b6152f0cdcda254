//! `vltava top`: the busiest brokers, partitions, topics, clients and groups, refreshed in a terminal.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use activity::Reports;
use activity::clients::{Client, is_own_node};
use activity::load::Loads;
use activity::topics::TopicUsage;
use activity_reports::usage::UsageQuery;
use activity_reports::{ActivityQuery, ClientQuery, GroupLag, Selection, Values};
use clap::{Args, ValueEnum};
use config::units::format_duration;
use serde_json::{Value, json};
use terminal::connect::{Connect, block_on};
use terminal::exit::Failure;
use terminal::keys::Keys;
use terminal::output::{Report, Table, explain, time};
use terminal::stop::Stop;
use types::SharedSort;
use vltava_client::{Admin, AdminError, Unknowns};

use crate::load;

/// The rows of each list without a terminal.
const DEFAULT_ROWS: usize = 10;
/// The lines of a screen that are no rows: the headline, the headers, the gaps, a note, and the keys.
const OTHER_LINES: usize = 11;
/// The headers and the gaps of the two lists that only a cluster of several brokers has.
const CLUSTER_LINES: usize = 4;
/// The partitions that each broker sends. It selects them by their traffic, whatever the order is.
const MIN_PARTITIONS_PER_BROKER: usize = 100;
/// Each broker sends more clients than are shown, because their sums over the brokers decide the order.
const MIN_CLIENTS_PER_BROKER: usize = 200;
const CLEAR_SCREEN: &str = "\x1b[H\x1b[2J";

/// Show the busiest brokers, partitions, topics, clients and groups, live.
#[derive(Debug, Args)]
#[command(after_help = "Rates are per second of the last 10 to 20 seconds. The key q ends it, and t, i, o, r \
and l change the order. Into a pipe, or with --json, it prints once.

Examples:
  vltava top
  vltava top --sort lag --rows 30 --once")]
pub struct Top {
    /// The order of the lists. Groups are ordered by their records, unless it is lag.
    #[arg(long, value_enum, default_value = "traffic")]
    sort: Order,
    /// The rows of each list [default: as many as fit].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    rows: Option<u16>,
    /// The time between two screens, in seconds or with a unit.
    #[arg(long, value_name = "SECONDS", default_value = "2", value_parser = terminal::parse::seconds::<u32>)]
    interval: u32,
    /// Print once and exit.
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Order {
    Traffic,
    In,
    Out,
    Records,
    Lag,
}

impl Order {
    /// Each order's key is its first letter.
    fn of_key(key: u8) -> Option<Order> {
        Order::value_variants().iter().copied().find(|order| order.name().as_bytes()[0] == key)
    }

    fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// The rate by which a row is sorted, the largest first.
    fn weight(self, [bytes_in, bytes_out, records]: Values) -> f32 {
        match self {
            // Only groups have a lag, so that order sorts the other lists by their traffic.
            Order::Traffic | Order::Lag => bytes_in + bytes_out,
            Order::In => bytes_in,
            Order::Out => bytes_out,
            Order::Records => records,
        }
    }
}

impl Top {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        if self.interval == 0 {
            return Err(Failure::usage("--interval must be at least 1 second"));
        }
        block_on(async {
            let admin = self.connect.admin()?;
            // This rejects a connection to the controllers.
            crate::cluster::require_brokers(&admin)?;
            let report = screen(&admin, self.sort, self.rows).await?;
            if self.once || self.connect.json || !terminal::is_displayed() {
                return Ok(report.print(self.connect.json)?);
            }

            // A signal must not end the process before the terminal has its mode back.
            let mut stop = Stop::new()?;
            tokio::select! {
                result = self.refresh(&admin, report) => result?,
                () = stop.asked() => {}
            }
            Ok(ExitCode::SUCCESS)
        })
    }

    /// Shows one screen after the other, until the key q.
    /// `report` is the first screen.
    async fn refresh(&self, admin: &Admin, mut report: Report) -> Result<(), Failure> {
        let mut keys = Keys::listen();
        let mut order = self.sort;
        loop {
            terminal::print(CLEAR_SCREEN)?;
            report.line(format!("sorted by {}; t traffic, i in, o out, r records, l lag, q quit", order.name()));
            let as_json = false;
            report.print(as_json)?;

            // A key cancels the pause or the pending query, and the next screen is then requested at once.
            let mut pause = Duration::from_secs(self.interval.into());
            report = loop {
                let next = async {
                    tokio::time::sleep(pause).await;
                    screen(admin, order, self.rows).await
                };
                let key = tokio::select! {
                    next = next => break next.unwrap_or_else(|error| failed(&error)),
                    key = keys.next() => key.to_ascii_lowercase(),
                };
                if key == b'q' {
                    return Ok(());
                }
                order = Order::of_key(key).unwrap_or(order);
                pause = Duration::ZERO;
            };
        }
    }
}

/// The rows of the list of brokers, and of each other list, on a screen of this height.
fn fitting_rows(height: usize, brokers: usize) -> (usize, usize) {
    let lines = height.saturating_sub(OTHER_LINES);
    // A single broker leaves three lists to share the lines: topics, clients and groups.
    if brokers < 2 {
        return (1, (lines / 3).max(1));
    }
    // The brokers get a line each, up to half of the lines. The four other lists share the rest equally, and what the
    // division leaves goes to the brokers.
    let lines = lines.saturating_sub(CLUSTER_LINES);
    let rows = (lines.saturating_sub(brokers.min(lines / 2)) / 4).max(1);
    (lines.saturating_sub(4 * rows).max(1), rows)
}

fn failed(error: &AdminError) -> Report {
    let mut report = Report::new();
    report.line(format!("{}; trying again", explain(error)));
    report
}

/// Queries every broker and builds one screen. `rows` is the value of `--rows`.
async fn screen(admin: &Admin, order: Order, rows: Option<u16>) -> Result<Report, AdminError> {
    // For a number of brokers, this gives the rows of the list of brokers and those of each other list.
    let rows_for = |brokers: usize| match (rows, terminal::height()) {
        (Some(rows), _) => (rows.into(), rows.into()),
        (None, Some(height)) => fitting_rows(height, brokers),
        (None, None) => (usize::MAX, DEFAULT_ROWS),
    };
    // The number of brokers is not known yet. One broker gives the longest lists, so the query requests enough.
    let (_, rows) = rows_for(1);
    // This clone of the client collects its failed reads, and `read_by` below makes the report name them.
    let admin = &admin.recording(&Unknowns::default());
    let query = ActivityQuery {
        load: activity::load::query(MIN_PARTITIONS_PER_BROKER.max(rows)),
        // `only_busy` leaves out the topics without traffic.
        usage: Some(UsageQuery { only_busy: true, ..UsageQuery::default() }),
        client_list: Some(ClientQuery { limit: MIN_CLIENTS_PER_BROKER.max(2 * rows) }),
        lags: Some(Selection { limit: usize::MAX, ..Selection::default() }),
        ..ActivityQuery::default()
    };
    // `ask_all` queries every unfenced broker. A report without `usage` comes from a version that does not know this
    // query, so that broker counts as one without a report.
    let mut reports = activity::ask_all(admin, &query, |report| report.usage.is_some()).await?;
    // Each `combine` takes one section out of the brokers' reports and merges it.
    let topics = Vec::from_iter(activity::topics::combine(&mut reports).topics);

    let mut report = Report::new();
    report.line(headline(&reports, &topics));
    // Each note names brokers without a report and the reason, and ends with this text. `set` puts the notes into the
    // JSON form.
    let notes = reports.notes("its traffic is missing");
    for note in &notes {
        report.line(note);
    }
    report.set("unknown", notes);

    let loads = activity::load::combine(&mut reports);
    let (broker_rows, rows) = rows_for(loads.brokers.len());
    print_load(&mut report, loads, order, broker_rows, rows);
    print_topics(&mut report, topics, order, rows);
    print_clients(&mut report, activity::clients::combine(&mut reports).all, order, rows);
    print_groups(&mut report, reports, order, rows);
    // This records a note for each broker that is down.
    activity::stopped::note(admin, "it is not listed").await;
    Ok(report.read_by(admin))
}

/// The first line: the time, and the rates summed over all topics.
fn headline(reports: &Reports, topics: &[(String, TopicUsage)]) -> String {
    if reports.of_brokers.is_empty() {
        return "no broker reports its traffic".to_owned();
    }
    let [bytes_in, bytes_out, records] =
        [0, 1, 2].map(|index| topics.iter().map(|(_, usage)| usage.rates[index]).sum::<f32>());
    let [bytes_in, bytes_out] = [bytes_in, bytes_out].map(|bytes| terminal::output::size::format(bytes as u64));
    format!("{}  in {bytes_in}/s, {} records/s  out {bytes_out}/s", time::format(reports.now_ms), records as u64)
}

/// Adds the busiest brokers and partitions. With a single broker, only the JSON document has them, so that their lines
/// go to the other lists.
fn print_load(report: &mut Report, loads: Loads, order: Order, broker_rows: usize, rows: usize) {
    // Records are not counted by partition, so the incoming bytes stand in for them.
    let weight = |[bytes_in, bytes_out]: [f32; 2]| order.weight([bytes_in, bytes_out, bytes_in]);
    let is_cluster = loads.brokers.len() > 1;

    let mut brokers = Vec::from_iter(loads.brokers);
    // `shared_sort_by` sorts as `sort_by` does, with less generated code.
    brokers.shared_sort_by(|(_, a), (_, b)| weight(b.rates).total_cmp(&weight(a.rates)));
    brokers.truncate(broker_rows);
    let mut partitions = loads.partitions;
    partitions.shared_sort_by(|a, b| weight(b.rates).total_cmp(&weight(a.rates)));
    partitions.truncate(rows);

    if is_cluster {
        report.line("");
        // The second argument is the text that replaces a table without rows.
        report.table(&load::broker_table(&brokers), "");
        report.line("");
        report.table(&load::partition_table(&partitions), "no partition has traffic");
    }
    report.set("brokers", brokers.iter().map(load::broker_document).collect::<Vec<_>>());
    report.set("partitions", partitions.iter().map(load::partition_document).collect::<Vec<_>>());
}

fn print_topics(report: &mut Report, mut topics: Vec<(String, TopicUsage)>, order: Order, rows: usize) {
    topics.shared_sort_by(|(_, a), (_, b)| order.weight(b.rates).total_cmp(&order.weight(a.rates)));

    let mut table = Table::new(&["TOPIC", "IN/S", "OUT/S", "RECORDS/S"]);
    let mut documents = Vec::new();
    for (name, topic) in topics.into_iter().take(rows) {
        let [bytes_in, bytes_out, records] = topic.rates;
        let mut document = json!({ "name": name });
        document["bytes_in_per_sec"] = bytes_in.into();
        document["bytes_out_per_sec"] = bytes_out.into();
        document["records_in_per_sec"] = records.into();
        documents.push(document);
        table.row([name, load::rate_cell(bytes_in), load::rate_cell(bytes_out), format!("{records:.1}")]);
    }
    report.line("");
    report.table(&table, "no topic has traffic");
    report.set("topics", documents);
}

/// Adds the clients with the most traffic, without the cluster's own nodes.
fn print_clients(report: &mut Report, mut clients: Vec<Client>, order: Order, rows: usize) {
    clients.retain(|client| !is_own_node(client) && client.bytes_per_second() > 0.0);
    clients.shared_sort_by(|a, b| order.weight(b.rates).total_cmp(&order.weight(a.rates)));
    clients.truncate(rows);

    let mut table = Table::new(&["CLIENT ID", "USER", "ADDRESS", "IN/S", "OUT/S", "TOPICS"]);
    for client in &clients {
        let [bytes_in, bytes_out, _] = client.rates.map(load::rate_cell);
        let topics = crate::clients::topics_cell(client);
        table.row([
            client.client_id.clone(),
            client.principal.clone(),
            client.host.clone(),
            bytes_in,
            bytes_out,
            topics,
        ]);
    }
    report.line("");
    report.table(&table, "no client has traffic");
    report.set("clients", clients.iter().map(crate::clients::document).collect::<Vec<_>>());
}

/// Adds the groups that read the most records, or that have the largest lag.
fn print_groups(report: &mut Report, reports: Reports, order: Order, rows: usize) {
    // The brokers report a group once for each topic that it reads. `offsets` is its lag there, and `age_ms` is how
    // long a record has waited for it.
    let mut by_id: BTreeMap<String, GroupLag> = BTreeMap::new();
    for in_topic in reports.of_brokers.into_values().flat_map(|report| report.lags) {
        let group = by_id.entry(in_topic.group).or_default();
        group.members = in_topic.members;
        group.rate += in_topic.rate;
        group.offsets += in_topic.offsets;
        group.age_ms = group.age_ms.max(in_topic.age_ms);
    }

    let mut groups = Vec::from_iter(by_id);
    groups.shared_sort_by(|(_, a), (_, b)| match order {
        Order::Lag => b.offsets.cmp(&a.offsets),
        _ => b.rate.total_cmp(&a.rate).then(b.offsets.cmp(&a.offsets)),
    });

    let mut table = Table::new(&["GROUP", "MEMBERS", "RECORDS/S", "LAG", "BEHIND FOR"]);
    let mut documents: Vec<Value> = Vec::new();
    for (id, GroupLag { members, rate, offsets, age_ms, .. }) in groups.into_iter().take(rows) {
        documents.push(json!({ "group": id, "members": members, "records_per_sec": rate, "lag": offsets }));
        // A group counts as behind only when a record has waited for a minute.
        let behind = age_ms.filter(|ms| *ms >= GroupLag::BEHIND_MS).map_or_else(|| "-".to_owned(), format_duration);
        table.row([id, members.to_string(), format!("{rate:.1}"), offsets.to_string(), behind]);
    }
    report.line("");
    report.table(&table, "no group reads");
    report.set("groups", documents);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_fit_on_the_screen() {
        assert_eq!([(24, 1), (24, 3), (50, 3)].map(|(height, it)| fitting_rows(height, it)), [(1, 4), (5, 1), (3, 8)]);
        for (height, brokers) in (20..70).flat_map(|height| [2, 6, 100].map(|brokers| (height, brokers))) {
            let (broker_rows, rows) = fitting_rows(height, brokers);
            assert!(
                OTHER_LINES + CLUSTER_LINES + broker_rows + 4 * rows <= height,
                "{height} lines, {brokers} brokers"
            );
        }
    }
}
