//! `vltava topics delete-records TOPIC:PARTITION=OFFSET…`: deletes all records before an offset.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, counted};
use terminal::question;
use terminal::{input, parse};
use types::TopicPartition;
use vltava_client::Admin;

use super::delete::{read_users, show_users};

/// Delete the records of partitions before an offset.
#[derive(Debug, Args)]
#[command(
    after_help = "On a terminal, the command shows the clients and groups of a topic that is in use, and asks first.

Examples:
  vltava topics delete-records orders:0=1000 orders:1=1200
  vltava topics delete-records orders:0=-1                    all records of a partition
  vltava topics delete-records --all orders                   all records of a topic
  vltava topics delete-records --file offsets.json            same format as kafka-delete-records"
)]
pub(crate) struct DeleteRecords {
    /// Partitions, each with the first offset to keep (-1 deletes all records).
    #[arg(value_name = "TOPIC:PARTITION=OFFSET", value_parser = parse::partition_and_offset, required_unless_present_any = ["file", "all"])]
    partitions: Vec<(TopicPartition, i64)>,
    /// Partitions and offsets as JSON: {"partitions": [{"topic": "orders", "partition": 0, "offset": 1000}], "version": 1}.
    #[arg(long, conflicts_with = "partitions")]
    file: Option<PathBuf>,
    /// Delete all records of this topic, in each of its partitions.
    #[arg(long, value_name = "TOPIC", conflicts_with_all = ["partitions", "file"])]
    all: Option<String>,
    /// Do not ask on a terminal, even if a topic is in use.
    #[arg(short, long)]
    yes: bool,
}

impl DeleteRecords {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // Each partition gets the first offset to keep. The offset -1 deletes all of its records.
        let before = match (&self.file, &self.all) {
            (Some(file), _) => input::parsed(file, from_json)?,
            (None, Some(topic)) => {
                let partitions = super::layout::describe(admin, topic).await?.partitions;
                partitions
                    .iter()
                    .map(|partition| (TopicPartition::new(topic.as_str(), partition.partition), -1))
                    .collect()
            }
            (None, None) => self.partitions,
        };
        // `Admin::delete_records` keeps one offset for each partition, and would silently drop the other.
        let mut seen = std::collections::BTreeSet::new();
        if let Some((key, _)) = before.iter().find(|(key, _)| !seen.insert(key.clone())) {
            return Err(Failure::usage(format!("{key} is listed twice")));
        }
        // `can_ask` is true only on a terminal, so a script deletes without a question.
        if !self.yes && question::can_ask() {
            confirm(admin, &before).await?;
        }

        let mut report = Report::new();
        let mut table = Table::new(&["TOPIC", "PARTITION", "FIRST OFFSET"]);
        // The report prints `table` as text, or these rows with `--json`.
        let mut rows = Vec::new();
        for (key, outcome) in admin.delete_records(before).await {
            match outcome {
                // `first` is the partition's new log start offset.
                Ok(first) => {
                    table.row([key.topic.to_string(), key.partition.to_string(), first.to_string()]);
                    rows.push(json!({ "topic": *key.topic, "partition": key.partition, "earliest": first }));
                }
                Err(error) => report.fail("partition", key, &error),
            }
        }
        report.table(&table, "nothing was deleted");
        report.set("partitions", Value::Array(rows));
        Ok(report)
    }
}

/// Asks for confirmation if a topic is or may be in use, and fails if the user declines. Deletion protection does not
/// keep records, so the question covers protected topics too.
async fn confirm(admin: &Admin, before: &[(TopicPartition, i64)]) -> Result<(), Failure> {
    let names: Vec<String> = before.iter().map(|(key, _)| key.topic.to_string()).collect();
    // `show_users` returns how the question names the topics, or `None` if none of them may be in use.
    let Some(subject) = show_users(&read_users(admin, &names).await) else { return Ok(()) };

    let amount = if before.iter().all(|(_, offset)| *offset == -1) { "all" } else { "the oldest" };
    let partitions = counted(before.len(), "partition");
    question::confirm(&format!("Delete {amount} records in {partitions} of {subject}?"), "nothing was deleted")
}

/// Partitions and offsets in the form that Kafka's tool reads; each partition once.
pub fn from_json(bytes: &[u8]) -> Result<Vec<(TopicPartition, i64)>, String> {
    let document = input::json(bytes)?;
    if let Some(version) = document.get("version").filter(|version| version.as_i64() != Some(1)) {
        return Err(format!("version {version} is not supported: use version 1"));
    }

    let entries = document.get("partitions").and_then(Value::as_array).ok_or("the list `partitions` is missing")?;
    let mut before: Vec<(TopicPartition, i64)> = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    for entry in entries {
        let read = || {
            let topic = entry.get("topic")?.as_str()?;
            let partition = i32::try_from(entry.get("partition")?.as_i64()?).ok()?;
            Some((TopicPartition::new(topic, partition), entry.get("offset")?.as_i64()?))
        };
        let (key, offset) =
            read().ok_or_else(|| format!("{}: expected a topic, a partition and an offset", input::excerpt(entry)))?;
        if !seen.insert(key.clone()) {
            return Err(format!("Offset json file contains duplicate topic partitions: {key}"));
        }
        before.push((key, offset));
    }
    Ok(before)
}
