//! `vltava partitions elect`.

use std::path::PathBuf;

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table};
use terminal::{input, parse};
use types::{ErrorCode, TopicPartition};
use vltava_client::{Admin, ElectionType};

/// Elect partition leaders.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava partitions elect --all                        preferred leader election for all partitions
  vltava partitions elect orders:0 orders:1
  vltava partitions elect orders:0 --unclean           unclean leader election: records may be lost")]
pub(crate) struct Elect {
    /// The partitions to elect leaders for.
    #[arg(value_name = "TOPIC:PARTITION", value_parser = parse::partition, required_unless_present_any = ["all", "file"])]
    partitions: Vec<TopicPartition>,
    /// All partitions.
    #[arg(long, conflicts_with_all = ["partitions", "file"])]
    all: bool,
    /// Partitions as JSON: {"partitions": [{"topic": "orders", "partition": 0}]}.
    #[arg(long, conflicts_with = "partitions")]
    file: Option<PathBuf>,
    /// Elect an out-of-sync replica if no in-sync replica is available; records may be lost.
    #[arg(long)]
    unclean: bool,
}

impl Elect {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // `None` selects all partitions.
        let partitions = match (&self.file, self.all) {
            (Some(file), _) => Some(input::parsed(file, partitions_of_json)?),
            (None, true) => None,
            (None, false) => Some(self.partitions),
        };
        let election = if self.unclean { ElectionType::Unclean } else { ElectionType::Preferred };
        let mut report = Report::new();
        let mut table = Table::new(&["TOPIC", "PARTITION", "ELECTION"]);
        let mut rows = Vec::new();
        for (key, outcome) in admin.elect_leaders(election, partitions.as_deref()).await? {
            let result = match outcome {
                Ok(()) => "elected",
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => "not needed",
                Err(error) => {
                    // The report lists failures apart from the table, and the other partitions are still reported.
                    report.fail("partition", key, &error);
                    continue;
                }
            };
            table.row([key.topic.to_string(), key.partition.to_string(), result.to_owned()]);
            rows.push(json!({ "topic": *key.topic, "partition": key.partition, "elected": result == "elected" }));
        }
        // This sentence is printed instead of a table without rows.
        let empty = match (report.has_failures(), self.unclean) {
            (false, _) => "no election was needed",
            (true, false) => "no leader was elected",
            (true, true) => "no leader was elected; `vltava cluster health` shows what offline partitions need",
        };
        report.table(&table, empty);
        report.set("partitions", Value::Array(rows));
        Ok(report)
    }
}

/// Parses the JSON file of `kafka-leader-election`. A partition that is listed twice is an error.
pub fn partitions_of_json(bytes: &[u8]) -> Result<Vec<TopicPartition>, String> {
    let document = input::json(bytes)?;
    let entries = document.get("partitions").and_then(Value::as_array);
    let entries = entries.ok_or("Replica election data is missing \"partitions\" field")?;
    let mut partitions = Vec::new();
    let mut seen = std::collections::BTreeSet::new();
    for entry in entries {
        let read = || {
            let partition = i32::try_from(entry.get("partition")?.as_i64()?).ok()?;
            Some(TopicPartition::new(entry.get("topic")?.as_str()?, partition))
        };
        let key = read().ok_or_else(|| format!("{}: expected a topic and a partition", input::excerpt(entry)))?;
        if !seen.insert(key.clone()) {
            return Err(format!("Replica election data contains duplicate partitions: {key}"));
        }
        partitions.push(key);
    }
    Ok(partitions)
}
