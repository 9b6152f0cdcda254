//! `vltava connect list|status|plugins`.

use clap::Args;
use conditions::table::services::TASK_STALLED;
use reqwest::Method;
use serde_json::Value;
use terminal::exit::Failure;
use terminal::output::{Report, Table, time};
use vltava_client::JobState;

use super::rest::Endpoint;

/// A JSON value in a table.
pub(super) fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".to_owned(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// List the connectors with their states.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect list
  vltava connect list --url native=localhost:8083,apache=localhost:8084
  vltava connect list --url https://connect.example.com:8083 --http-user alice --http-password-env PASSWORD")]
pub(super) struct List {
    #[command(flatten)]
    endpoint: Endpoint,
}

impl List {
    pub(super) fn run(self) -> Result<Report, Failure> {
        // `rest` is a client of the REST API of each selected Connect cluster.
        self.endpoint.run(async |rest, report| {
            // With one cluster, the output has no column for it.
            let is_single = rest.clusters.len() == 1;
            let columns = ["CLUSTER", "NAME", "TYPE", "STATE", "TASKS", "RUNNING", "FAILED", "CLASS"];
            // `usize::from(is_single)` is the number of leading columns to skip.
            let mut table = Table::new(&columns[usize::from(is_single)..]);
            let mut statuses = Vec::new();
            let mut stalled = Vec::new();

            for cluster in &rest.clusters {
                // With this query, the response maps each connector's name to its `status` and to its `info`, which has
                // the configuration.
                let query = "expand=status&expand=info";
                let connectors = match rest.call_at(&cluster.url, Method::GET, &["connectors"], query, None).await {
                    // `refuse` records the failure and makes the exit code 1. The other clusters are still listed.
                    Err(failure) if !is_single => {
                        report.refuse("cluster", &cluster.name, failure);
                        continue;
                    }
                    connectors => connectors?,
                };
                for (name, connector) in connectors.as_object().into_iter().flatten() {
                    let cells = [cluster.name.clone(), name.clone()].into_iter().chain(summary(connector));
                    table.row(cells.skip(usize::from(is_single)));
                    if is_stalled(&connector["status"]) {
                        stalled.push(name.clone());
                    }
                    let mut status = connector["status"].clone();
                    if let Some(fields) = status.as_object_mut().filter(|_| !is_single) {
                        fields.insert("cluster".to_owned(), cluster.name.as_str().into());
                    }
                    statuses.push(status);
                }
            }

            report.table(&table, "There are no connectors, or none that you may describe.");
            for name in stalled {
                report.line(format_args!("tasks of {name} make no progress; `vltava connect status` shows the cause"));
            }
            // `set` fills the document that `--json` prints instead of the text.
            report.set("connectors", statuses);
            Ok(())
        })
    }
}

/// Whether a task is `RUNNING` for Kafka, but keeps retrying or waiting.
fn is_stalled(status: &Value) -> bool {
    let mut conditions = items(&status["tasks"]).iter().flat_map(|task| items(&task["conditions"]));
    conditions.any(|condition| condition["name"] == TASK_STALLED.name)
}

/// The cells of a connector in the list, behind its name.
fn summary(connector: &Value) -> [String; 6] {
    let status = &connector["status"];
    let tasks = items(&status["tasks"]);
    let count = |state: JobState| tasks.iter().filter(|task| task["state"] == state.as_str()).count().to_string();
    [
        cell(&status["type"]),
        cell(&status["connector"]["state"]),
        tasks.len().to_string(),
        count(JobState::Running),
        count(JobState::Failed),
        cell(&connector["info"]["config"]["connector.class"]),
    ]
}

/// Show the state of a connector and its tasks, why they have failed, and their conditions.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect status orders-to-s3")]
pub(super) struct Status {
    /// The connector.
    name: String,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Status {
    pub(super) fn run(self) -> Result<Report, Failure> {
        self.endpoint.run(async |rest, report| {
            // The arguments are the segments of the path, and the query string.
            let status = rest.get(&["connectors", &self.name, "status"], "").await?;
            let tasks = items(&status["tasks"]).iter().map(|task| (format!("task {}", task["id"]), task));
            let parts: Vec<_> = [("connector".to_owned(), &status["connector"])].into_iter().chain(tasks).collect();

            let mut table = Table::new(&["PART", "STATE", "WORKER", "RESTARTS", "NEXT-RESTART"]);
            for (name, part) in &parts {
                let restarts = part["restart_count"].as_u64().unwrap_or(0).to_string();
                let next = part["next_restart_ms"].as_i64().map_or_else(|| "-".to_owned(), time::format);
                table.row([name.clone(), cell(&part["state"]), cell(&part["worker_id"]), restarts, next]);
            }
            // The second argument is the text for an empty table. This one always has the connector's row.
            report.table(&table, "");

            for (name, part) in &parts {
                for line in part["trace"].as_str().into_iter().flat_map(str::lines) {
                    report.line(format_args!("{name}: {}", line.trim()));
                }
                let details = part["details"].as_object().into_iter().flatten();
                // A detail that only repeats the trace is not printed again.
                for (key, value) in details.filter(|(_, value)| **value != part["trace"]) {
                    report.line(format_args!("{name}: {key}: {}", cell(value)));
                }
            }

            // Conditions are the named problems that Vltava's worker adds to a status.
            let conditions = parts.iter().flat_map(|(_, part)| items(&part["conditions"]));
            let conditions: Vec<_> =
                conditions.filter_map(|condition| serde_json::from_value(condition.clone()).ok()).collect();
            terminal::conditions::add(report, &conditions);
            for field in ["name", "type", "connector", "tasks"] {
                report.set(field, status[field].clone());
            }
            Ok(())
        })
    }
}

/// List a worker's connectors, converters, transforms and predicates, or the keys of one of them.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava connect plugins
  vltava connect plugins FileStreamSource")]
pub(super) struct Plugins {
    /// Show the keys of this plug-in.
    name: Option<String>,
    #[command(flatten)]
    endpoint: Endpoint,
}

impl Plugins {
    pub(super) fn run(self) -> Result<Report, Failure> {
        self.endpoint.run(async |rest, report| {
            let Some(name) = &self.name else {
                let plugins = rest.get(&["connector-plugins"], "connectorsOnly=false").await?;
                let mut table = Table::new(&["TYPE", "CLASS"]);
                for plugin in items(&plugins).iter() {
                    table.row([cell(&plugin["type"]), cell(&plugin["class"])]);
                }
                report.table(&table, "The worker has no plug-ins.");
                report.set("plugins", plugins);
                return Ok(());
            };
            let keys = rest.get(&["connector-plugins", name, "config"], "").await?;
            let mut table = Table::new(&["KEY", "TYPE", "DEFAULT", "DESCRIPTION"]);
            for key in items(&keys) {
                let default =
                    if key["required"] == true { "(required)".to_owned() } else { cell(&key["default_value"]) };
                table.row([
                    cell(&key["name"]),
                    cell(&key["type"]).to_lowercase(),
                    default,
                    cell(&key["documentation"]),
                ]);
            }
            report.table(&table, "The plug-in has no keys.");
            report.set("keys", keys);
            Ok(())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connector_is_stalled_if_any_task_has_that_condition() {
        let with = |name: &str| serde_json::json!({"tasks": [{"state": "RUNNING"}, {"conditions": [{"name": name}]}]});
        assert!(is_stalled(&with("task-stalled")) && !is_stalled(&with("copy-differs")));
    }
}
