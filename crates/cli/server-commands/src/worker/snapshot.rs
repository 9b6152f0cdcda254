//! `vltava connect snapshot`.

use std::time::Duration;

use clap::Args;
use reqwest::Method;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use vltava_client::JobState;

use super::rest::{Endpoint, Rest};
use super::show::cell;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Read tables again while their changes continue to stream.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect snapshot shop public.orders --wait
  vltava connect snapshot shop public.orders --replace --wait
  vltava connect snapshot shop public.orders --filter 'id > 1000'
  vltava connect snapshot shop --stop")]
pub(super) struct Snapshot {
    /// The connector.
    name: String,
    /// The tables with their schemas, or regular expressions for them.
    #[arg(value_name = "TABLE", required_unless_present = "control")]
    tables: Vec<String>,
    /// Read only the rows that meet this SQL condition.
    #[arg(long, value_name = "SQL", conflicts_with = "control")]
    filter: Option<String>,
    /// The unique column by which to read a table that has no key.
    #[arg(long, value_name = "COLUMN", conflicts_with = "control")]
    surrogate_key: Option<String>,
    /// Make Iceberg tables and the SQL sink remove the rows that the table no longer has. This also reads a table without a
    /// key. It is the default with auto.repair=true.
    #[arg(long, conflicts_with_all = ["control", "filter"])]
    replace: bool,
    /// Show the progress until all rows are in Kafka. After a snapshot that replaces rows, show how many each copy has
    /// corrected.
    #[arg(long, conflicts_with = "control")]
    wait: bool,
    /// Stop the snapshots of these tables, or of all.
    #[arg(long, group = "control")]
    stop: bool,
    /// Pause the snapshots.
    #[arg(long, group = "control", conflicts_with = "tables")]
    pause: bool,
    /// Resume the snapshots.
    #[arg(long, group = "control", conflicts_with = "tables")]
    resume: bool,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Snapshot {
    pub(super) fn run(self) -> Result<Report, Failure> {
        let controls = [(self.stop, "stop"), (self.pause, "pause"), (self.resume, "resume")];
        let action = controls.into_iter().find(|(is_set, _)| *is_set).map_or("execute", |(_, action)| action);

        // The request is a signal in Debezium's format, which starts or controls an incremental snapshot.
        let mut data = json!({"type": "incremental", "data-collections": self.tables});
        if let Some(filter) = &self.filter {
            data["additional-conditions"] = json!([{"data-collection": ".*", "filter": filter}]);
        }
        if let Some(column) = &self.surrogate_key {
            data["surrogate-key"] = json!(column);
        }
        if self.replace {
            data["replace"] = json!(true);
        }

        let name = self.name.as_str();
        let signal = json!({"type": format!("{action}-snapshot"), "data": data});
        self.endpoint.run(async |rest, report| {
            let sent = rest.call(Method::POST, &["connectors", name, "signals"], "", Some(&signal)).await?;
            report.set("connector", name);
            report.set("signal", sent["id"].clone());
            if self.wait {
                let (rows, topics) = wait(rest, name, &sent["id"]).await?;
                report.line(format_args!("The snapshot is complete. Rows read: {rows}."));
                report.set("rows_read", rows);
                // The copies of these topics, which are Iceberg tables and SQL sinks, report the rows that they have
                // corrected.
                if !topics.is_empty() {
                    super::copies::report(rest, &topics, &sent["id"], report).await?;
                }
            } else {
                report.line(format_args!("Sent {action}-snapshot. `vltava connect status {name}` shows the progress."));
            }
            Ok(())
        })
    }
}

/// Waits for the snapshot that the signal with this id has started, and prints its progress. Returns the number of rows
/// read, and the topics in which these replace all earlier rows, as with `--replace`. The connector's stored source
/// offset shows the end, because its status is ahead of what Kafka has.
async fn wait(rest: &Rest, name: &str, signal: &Value) -> Result<(u64, Vec<String>), Failure> {
    let mut shown = String::new();
    loop {
        let offsets = rest.get(&["connectors", name, "offsets"], "").await?;
        let signal = signal.as_str().unwrap_or_default();
        for offset in
            offsets["offsets"].as_array().into_iter().flatten().filter_map(|entry| entry["offset"].as_object())
        {
            // The outcome is `None` until the offset shows the end of all tables of this signal.
            if let Some(outcome) = connectors::snapshot_outcome(offset, signal) {
                let rows = outcome.map_err(|error| Failure::new(format!("the snapshot is incomplete: {error}")))?;
                return Ok((rows, connectors::replaced_topics(offset, signal)));
            }
        }

        let status = rest.get(&["connectors", name, "status"], "").await?;
        // A change capture connector has one task. Without it, only the connector's state is available.
        let task = status["tasks"].get(0).unwrap_or(&status["connector"]);
        // A failed task with a scheduled restart can still continue.
        if task["state"] == JobState::Failed.as_str() && task["next_restart_ms"].is_null() {
            return Err(Failure::new(format!("the snapshot cannot continue: {}", cell(&task["trace"]))));
        }

        // The task reports the table that it is reading in this detail. `cell` turns a JSON value into text, and null
        // into a dash.
        let progress = &task["details"]["incremental_snapshot"];
        let [table, state, rows] = ["table", "state", "table_rows_read"].map(|field| cell(&progress[field]));
        let is_running = task["state"] == JobState::Running.as_str();
        let connector_state = status["connector"]["state"].as_str().and_then(JobState::parse);
        // Without an estimate from a running task, no table is being read.
        let line = match progress["table_rows_estimated"].as_i64().filter(|_| is_running) {
            None if matches!(connector_state, Some(JobState::Paused | JobState::Stopped)) => {
                let state = cell(&status["connector"]["state"]);
                format!("waiting for the connector, which is {state}; run `vltava connect resume {name}`")
            }
            None => format!("waiting for the task, which is {}", cell(&task["state"])),
            // An estimate of 0 says nothing about the table's size, so it is left out.
            Some(0) => format!("{table}: {state}, {rows} rows"),
            Some(estimate) => format!("{table}: {state}, {rows} of about {estimate} rows"),
        };
        if line != shown {
            terminal::note(&line);
            shown = line;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
