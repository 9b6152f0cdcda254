//! What the copies of a table have corrected at a snapshot that replaces their rows.
//!
//! A copy is an Iceberg table or a SQL sink that follows a database table through its topic. In a snapshot, the source
//! connector reads that table again, and each copy corrects or removes the rows that differ. The signal is the id of
//! the request that started the snapshot.

use std::time::Duration;

use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use tokio::time::Instant;
use vltava_client::JobState;

use super::rest::Rest;
use super::show::cell;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A copy that is further behind shows its result later, in its own status.
const TIMEOUT: Duration = Duration::from_secs(60);

enum Copy {
    /// The Iceberg table of a topic.
    Table(String),
    /// A SQL sink, and one of its topics.
    Sink(String, String),
}

impl Copy {
    /// The counts of the last snapshot that the copy has applied, or `None` if that is not the signal's.
    async fn result(&self, rest: &Rest, signal: &Value) -> Result<Option<Value>, Failure> {
        let results: Vec<Value> = match self {
            Copy::Table(topic) => {
                let table = describe_table(&rest.settings, topic).await?;
                table.iter().map(|table| table["last_read"].clone()).collect()
            }
            Copy::Sink(name, topic) => {
                let status = rest.get(&["connectors", name, "status"], "").await?;
                status["tasks"]
                    .as_array()
                    .into_iter()
                    .flatten()
                    .map(|task| task["details"]["last_reads"][topic].clone())
                    .collect()
            }
        };
        Ok(results.into_iter().find(|result| result["signal"] == *signal))
    }

    /// The sink's name, if it has a failed task.
    async fn failed_sink(&self, rest: &Rest) -> Option<&str> {
        let Copy::Sink(name, _) = self else { return None };
        let status = rest.get(&["connectors", name, "status"], "").await.ok()?;
        status["tasks"].as_array()?.iter().any(|task| task["state"] == JobState::Failed.as_str()).then_some(name)
    }

    fn line(&self, result: &Result<Option<Value>, Failure>) -> String {
        let (name, command) = match self {
            Copy::Table(topic) => (format!("The Iceberg table of {topic}"), format!("tables describe {topic}")),
            Copy::Sink(name, topic) => (format!("The sink {name} for {topic}"), format!("connect status {name}")),
        };
        match result {
            Ok(Some(result)) => {
                format!("{name}: {} corrected, {} removed.", cell(&result["corrected"]), cell(&result["removed"]))
            }
            Ok(None) => format!("{name} has no result yet. `vltava {command}` will show it."),
            Err(failure) => terminal::visible(&format!("{name} could not be checked: {failure}")),
        }
    }
}

#[cfg(feature = "tables")]
use crate::tables::describe as describe_table;

#[cfg(not(feature = "tables"))]
async fn describe_table(_: &terminal::connect::settings::Settings, _: &str) -> Result<Option<Value>, Failure> {
    Ok(None)
}

/// The copies that the caller can see. A failure only adds to `unknown`, because the snapshot itself has succeeded.
async fn find(rest: &Rest, topics: &[String], unknown: &mut Vec<String>) -> Vec<Copy> {
    let mut copies = Vec::new();
    for topic in topics {
        let table = describe_table(&rest.settings, topic).await.unwrap_or_else(|failure| {
            unknown.push(format!("cannot check an Iceberg table of {topic}: {failure}"));
            None
        });
        // Only a running table that upserts by key replaces its rows.
        let is_upsert = table.is_some_and(|table| table["mode"] == "upsert" && table["state"] == "running");
        if is_upsert {
            copies.push(Copy::Table(topic.clone()));
        }
    }

    let connectors = rest.get(&["connectors"], "expand=info&expand=status").await.unwrap_or_else(|failure| {
        unknown.push(format!("cannot check any SQL sink, because the connectors cannot be listed: {failure}"));
        Value::Null
    });
    for (name, connector) in connectors.as_object().into_iter().flatten() {
        let config =
            |keys: &[&str]| keys.iter().find_map(|key| connector["info"]["config"][key].as_str()).unwrap_or_default();
        let class = config(&["connector.class"]);
        // A sink removes rows only if it applies deletes, or if its table has no key.
        let may_remove =
            config(&["delete.enabled"]) == "true" || matches!(config(&["pk.mode", "primary.key.mode"]), "" | "none");
        if (class == "sql-sink" || class.contains("JdbcSink"))
            && may_remove
            && connector["status"]["connector"]["state"] == JobState::Running.as_str()
        {
            // Connect's active topics are those that the connector has actually read.
            let active = rest.get(&["connectors", name, "topics"], "").await.unwrap_or_else(|failure| {
                unknown.push(format!("cannot check the sink {name}, because its topics cannot be listed: {failure}"));
                Value::Null
            });
            let is_read = |topic: &&String| {
                active[name]["topics"].as_array().is_some_and(|topics| topics.contains(&json!(topic)))
            };
            copies.extend(topics.iter().filter(is_read).map(|topic| Copy::Sink(name.clone(), topic.clone())));
        }
    }
    copies
}

/// Waits until the copies of these topics have applied the snapshot, and adds their results to the report. `rest` is
/// the client of Connect's REST API. Fails only if a sink has failed.
pub(super) async fn report(rest: &Rest, topics: &[String], signal: &Value, report: &mut Report) -> Result<(), Failure> {
    let mut unchecked = Vec::new();
    let copies = find(rest, topics, &mut unchecked).await;
    for sentence in unchecked.iter() {
        // `visible` escapes control characters.
        terminal::warn(&terminal::visible(sentence));
    }
    if !copies.is_empty() {
        terminal::note("waiting for the copies");
    }

    // All copies share one deadline. A failed request is repeated until then too.
    let deadline = Instant::now() + TIMEOUT;
    let mut entries = Vec::new();
    for copy in copies {
        let mut result = copy.result(rest, signal).await;
        while !matches!(result, Ok(Some(_))) && Instant::now() < deadline {
            if let Some(name) = copy.failed_sink(rest).await {
                return Err(Failure::new(format!(
                    "the snapshot is complete, but the sink {name} has failed and has not applied it; `vltava connect \
                     status {name}` shows why, and `vltava connect restart {name}` continues"
                )));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            result = copy.result(rest, signal).await;
        }
        report.line(copy.line(&result));
        if result.is_err() {
            unchecked.push(copy.line(&result));
        }

        // A copy without a result by the deadline has null counts in the JSON form.
        let result = result.ok().flatten().unwrap_or_default();
        let (topic, sink) = match &copy {
            Copy::Table(topic) => (topic, None),
            Copy::Sink(name, topic) => (topic, Some(name)),
        };
        entries.push(
            json!({"topic": topic, "sink": sink, "corrected": result["corrected"], "removed": result["removed"]}),
        );
    }
    report.set("copies", entries);
    report.set("unknown", unchecked);
    Ok(())
}
