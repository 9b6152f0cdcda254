//! `vltava tables`: runs the writer of Iceberg tables, and manages them through it.

mod endpoint;
pub(crate) mod serve;

#[cfg(feature = "connect")]
pub(crate) use endpoint::describe;

use std::process::ExitCode;

use clap::{Args, Subcommand};
use reqwest::Method;
use serde_json::Value;
use terminal::exit::Failure;
use terminal::output::{Report, Table, size, time};

use self::endpoint::Endpoint;

/// Write topics to Iceberg tables, and manage the tables.
#[derive(Debug, Args)]
pub struct Tables {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Serve(serve::Serve),
    /// List the tables with their state, rows and lag.
    #[command(after_help = "Examples:\n  vltava tables list\n  vltava tables list --url http://tables:8181 --json")]
    List(Request),
    /// Show a table's state, files and columns, and how engines connect to it.
    #[command(after_help = "Examples:\n  vltava tables describe orders")]
    Describe(Named),
    /// Continue a stopped table with the rows that it has, or accept its errors or that it differs from its topic.
    #[command(after_help = "Examples:\n  vltava tables resume orders")]
    Resume(Named),
    /// Write a table again from its topic, with the types of the newest records and of `vltava.table.columns`.
    #[command(after_help = "Examples:\n  vltava tables rebuild orders")]
    Rebuild {
        /// Rebuild the table even if its topic no longer has the records of all rows.
        #[arg(long)]
        discard_rows: bool,
        /// Rebuild the table even if that brings back deleted rows, or undoes other engines' updates and inserts.
        #[arg(long)]
        undo_edits: bool,
        #[command(flatten)]
        named: Named,
    },
    /// Remove a table's rows and columns, and continue at the end of its topic. Do this before a new snapshot of its source.
    #[command(after_help = "Examples:\n  vltava tables empty shop.public.orders")]
    Empty(Named),
    /// Delete a table with its files. If its topic has `vltava.table.enable=true`, it is written again from the log's start.
    #[command(after_help = "Examples:\n  vltava tables drop orders")]
    Drop {
        /// Drop the table even if its topic no longer has the records of all rows.
        #[arg(long)]
        discard_rows: bool,
        #[command(flatten)]
        named: Named,
    },
}

#[derive(Debug, Args)]
struct Request {
    /// Print JSON.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    endpoint: Endpoint,
}

#[derive(Debug, Args)]
struct Named {
    /// The table's topic.
    topic: String,
    #[command(flatten)]
    request: Request,
}

impl Tables {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let mut report = Report::new();
        let discards_rows =
            matches!(self.verb, Verb::Drop { discard_rows: true, .. } | Verb::Rebuild { discard_rows: true, .. });
        let undoes_edits = matches!(self.verb, Verb::Rebuild { undo_edits: true, .. });
        let flags = [discards_rows.then_some("discard-rows=true"), undoes_edits.then_some("undo-edits=true")];
        let query = flags.into_iter().flatten().collect::<Vec<_>>().join("&");
        let query = Some(query.as_str()).filter(|query| !query.is_empty());

        // Each remaining subcommand is one request about a table. `suffix` follows the topic in the path, and `show`
        // turns the response into text.
        let (named, method, suffix, show): (_, _, _, fn(&Value, &mut Report)) = match self.verb {
            Verb::Serve(serve) => return serve.run(),
            Verb::List(request) => {
                // The path is relative to `/tables`, and the last argument is the query string.
                let tables = request.endpoint.call(Method::GET, &[], None)?;
                show_list(&tables, &mut report);
                let unknown = warn_of_unknowns(items(&tables));
                if !unknown.is_empty() {
                    report.set("unknown", unknown);
                }
                report.set("tables", tables);
                return Ok(report.print(request.json)?);
            }
            Verb::Describe(named) => (named, Method::GET, None, show_table),
            Verb::Resume(named) => (named, Method::POST, Some("resume"), show_resumed),
            Verb::Rebuild { named, .. } => (named, Method::POST, Some("rebuild"), show_rebuilding),
            Verb::Empty(named) => (named, Method::POST, Some("empty"), show_emptied),
            Verb::Drop { named, .. } => (named, Method::DELETE, None, show_dropped),
        };

        let path: Vec<&str> = [named.topic.as_str()].into_iter().chain(suffix).collect();
        let response = named.request.endpoint.call(method, &path, query)?;
        show(&response, &mut report);
        // The returned sentences are not needed, because the JSON document gets all fields of the response.
        warn_of_unknowns(std::iter::once(&response));
        for (key, value) in response.as_object().into_iter().flatten() {
            report.set(key, value.clone());
        }
        Ok(report.print(named.request.json)?)
    }
}

fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

/// Warns of what the service could not read of these tables, and returns the warnings' sentences.
fn warn_of_unknowns<'v>(tables: impl Iterator<Item = &'v Value>) -> Vec<String> {
    // `Unknowns` drops repeated sentences, and limits their number.
    let unknowns = vltava_client::Unknowns::default();
    for sentence in tables.flat_map(|table| items(&table["unknown"])).filter_map(Value::as_str) {
        unknowns.note(sentence);
    }
    let already_reported = &[];
    terminal::output::warn_of_unknowns(&unknowns, already_reported)
}

fn size_cell(bytes: &Value) -> String {
    bytes.as_u64().map_or("-".to_owned(), size::format)
}

fn show_list(tables: &Value, report: &mut Report) {
    let mut listing = Table::new(&["TOPIC", "STATE", "MODE", "ROWS", "LAG", "FILES", "SIZE"]);
    for table in items(tables) {
        let cells = ["topic", "state", "mode", "rows", "lag", "files"].map(|key| cell(&table[key]));
        listing.row(cells.into_iter().chain([size_cell(&table["bytes"])]));
    }
    report.table(
        &listing,
        "There are no tables, or none that you may describe. \
         `vltava configs alter --topic TOPIC --set vltava.table.enable=true` gives a topic one.",
    );
}

/// Describes one Iceberg table from the table service's JSON: its state, its columns, and the connection settings for
/// three query engines. `cause` explains the state. The mode is `append` for a row per record, or `upsert` for a row
/// per key. The lag is how far the table is behind its topic.
fn show_table(table: &Value, report: &mut Report) {
    let cause = table["cause"].as_str().map(|cause| format!(": {cause}")).unwrap_or_default();
    let files = cell(&table["files"]);
    let deletes = cell(&table["delete_files"]);
    let bytes = size_cell(&table["bytes"]);
    for (label, text) in [
        ("Table", cell(&table["table"])),
        ("State", format!("{}{cause}", cell(&table["state"]))),
        ("Mode", cell(&table["mode"])),
        ("Rows", cell(&table["rows"])),
        ("Lag", cell(&table["lag"])),
        ("Files", format!("{files} with data, {deletes} with deletes, {bytes}")),
        ("Snapshots", cell(&table["snapshots"])),
        ("Committed", table["committed_ms"].as_i64().map_or("-".to_owned(), time::format)),
        ("Location", cell(&table["location"])),
    ] {
        report.line(format_args!("{label:<11}{text}"));
    }

    // If a connector captures a database table into the topic, it can read that whole source table again to repair this
    // one. `last_read` is the result of the last such read, and is absent if there was none.
    if let Some(rows) = table["last_read"]["rows"].as_u64() {
        let count = |name: &str| table["last_read"][name].as_u64().map_or("-".to_owned(), |count| count.to_string());
        report.line(format_args!(
            "Last read  {rows} rows of the source; {} corrected, {} removed",
            count("corrected"),
            count("removed")
        ));
    }
    if let Some(count) = table["error_rows"].as_i64().filter(|count| *count > 0) {
        report.line(format_args!("Errors     {count} of the stored rows; `_kafka.error` has the reasons"));
    }
    // These are configuration keys of the topic, such as `vltava.table.mode`, whose values differ from the table's.
    for key in items(&table["ignored_keys"]) {
        report.line(format_args!("Ignored    {}, which applies only when the table is created", cell(key)));
    }

    let mut columns = Table::new(&["COLUMN", "TYPE"]);
    for column in items(&table["columns"]) {
        columns.row([cell(&column["name"]), cell(&column["type"])]);
    }
    if !columns.is_empty() {
        report.line("");
        report.table(&columns, "");
    }

    report.line("");
    for (label, key) in [("DuckDB", "duckdb"), ("PyIceberg", "pyiceberg"), ("Spark", "spark")] {
        report.line(format_args!("{label:<11}{}", cell(&table["connect"][key])));
    }
}

/// Lists the causes that the request has accepted. There are none if the table was not stopped.
fn show_resumed(response: &Value, report: &mut Report) {
    let topic = cell(&response["topic"]);
    for cause in items(&response["accepted"]) {
        report.line(format_args!("Accepted: {}.", cell(cause)));
    }
    match items(&response["accepted"]).next() {
        Some(_) => report.line(format_args!("Resumed the table of {topic}.")),
        None => report.line(format_args!("The table of {topic} has not stopped.")),
    }
}

fn show_rebuilding(response: &Value, report: &mut Report) {
    let topic = cell(&response["topic"]);
    report.line(format_args!(
        "The table of {topic} is being written again. `vltava tables describe {topic}` shows its lag."
    ));
}

fn show_emptied(response: &Value, report: &mut Report) {
    report.line(format_args!("Emptied the table of {}. It continues at the log's end.", cell(&response["topic"])));
}

fn show_dropped(response: &Value, report: &mut Report) {
    let outcome = if response["rebuilds"] == true { " It is written again from the log's start." } else { "" };
    report.line(format_args!("Dropped the table of {}.{outcome}", cell(&response["topic"])));
}
