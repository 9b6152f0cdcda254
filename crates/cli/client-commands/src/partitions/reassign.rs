//! `vltava partitions reassign`: starts, lists and cancels reassignments.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table, list};
use terminal::{input, parse};
use types::TopicPartition;
use vltava_client::{Admin, Each};

/// The polling interval of `--wait`.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reassign partitions to other brokers.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava partitions reassign orders:0=1,2,3 orders:1=2,3,1 --wait
  vltava partitions reassign --file plan.json         same format as kafka-reassign-partitions
  vltava partitions reassign --list                   reassignments in progress
  vltava partitions reassign orders:0 --cancel        cancels the reassignment")]
pub(crate) struct Reassign {
    /// Partitions, each with its new replicas, the preferred leader first. With --cancel, omit the replicas.
    #[arg(value_name = "TOPIC:PARTITION=NODES", value_parser = move_of, required_unless_present_any = ["file", "list"])]
    moves: Vec<(TopicPartition, Option<Vec<i32>>)>,
    /// Partitions and replicas as JSON: {"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas":
    /// [1, 2]}]}.
    #[arg(long, conflicts_with = "moves")]
    file: Option<PathBuf>,
    /// List the reassignments in progress.
    #[arg(long, conflicts_with_all = ["moves", "file", "cancel", "wait"])]
    list: bool,
    /// Cancel reassignments in progress.
    #[arg(long)]
    cancel: bool,
    /// Wait until the reassignments are complete, and make each first replica the leader.
    #[arg(long, conflicts_with = "cancel")]
    wait: bool,
}

/// A partition's new replicas.
pub type Plan = BTreeMap<TopicPartition, Vec<i32>>;

/// Parses `TOPIC:PARTITION=NODES`, or `TOPIC:PARTITION` without replicas, as `--cancel` takes it.
fn move_of(text: &str) -> Result<(TopicPartition, Option<Vec<i32>>), String> {
    match text.contains('=') {
        true => parse::partition_and_nodes(text).map(|(key, nodes)| (key, Some(nodes))),
        false => parse::partition(text).map(|key| (key, None)),
    }
}

impl Reassign {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        if self.list {
            // `None` lists all partitions.
            under_way(admin, None, &mut report).await?;
            return Ok(report);
        }

        let moves: Vec<(TopicPartition, Option<Vec<i32>>)> = match &self.file {
            Some(file) => {
                let plan = input::parsed(file, plan_of_json)?;
                if !plan.directories.is_empty() {
                    terminal::warn(
                        "`log_dirs` is ignored: use kafka-reassign-partitions to move replicas between log \
                         directories",
                    );
                }
                plan.replicas.into_iter().map(|(key, nodes)| (key, Some(nodes))).collect()
            }
            None => self.moves.clone(),
        };

        let missing = moves.iter().find(|(_, nodes)| !self.cancel && nodes.is_none());
        if let Some((key, _)) = missing {
            let name = format!("{}:{}", key.topic, key.partition);
            return Err(Failure::usage(format!("{name}: the replicas are missing; list them as in {name}=1,2,3")));
        }

        // A reassignment without target replicas is a cancellation.
        let targets = moves.into_iter().map(|(key, nodes)| (key, nodes.filter(|_| !self.cancel)));
        let outcomes = admin.alter_partition_reassignments(targets).await;
        let begun = self.tell(&mut report, outcomes);
        // The new replicas of a partition without a leader cannot fetch, so its reassignment makes no progress.
        if !self.cancel
            && let Some(warning) = reassignment::run::warning_for_leaderless(admin, &begun).await
        {
            terminal::warn(&warning);
        }

        if self.wait && !begun.is_empty() {
            wait(admin, &begun).await?;
            // A reassignment does not change a leader that stays a replica, so this elects the preferred ones. It
            // returns the failures.
            for (key, error) in reassignment::run::elect_preferred(admin, &begun).await? {
                terminal::warn(&format!(
                    "the first replica of {key} does not lead: {}",
                    terminal::output::explain(&error)
                ));
            }
            report.line("done");
        }
        Ok(report)
    }

    /// Reports the outcome of each partition, and returns those that the controller has accepted.
    fn tell(&self, report: &mut Report, outcomes: Each<TopicPartition, ()>) -> Vec<TopicPartition> {
        let mut begun = Vec::new();
        let mut rows = Vec::new();
        let state = if self.cancel { "taken back" } else { "begun" };
        for (key, outcome) in outcomes {
            match outcome {
                Ok(()) => {
                    report.line(format!("{key}: {state}"));
                    rows.push(json!({ "topic": *key.topic, "partition": key.partition, "reassignment": state }));
                    begun.push(key);
                }
                Err(error) => report.fail("partition", key, &error),
            }
        }
        report.set("partitions", Value::Array(rows));
        begun
    }
}

/// The reassignments in progress, as a table.
async fn under_way(admin: &Admin, only: Option<&[TopicPartition]>, report: &mut Report) -> Result<(), Failure> {
    let mut table = Table::new(&["TOPIC", "PARTITION", "REPLICAS", "ADDING", "REMOVING"]);
    let mut rows = Vec::new();
    for (key, running) in admin.list_partition_reassignments(only).await? {
        table.row([
            key.topic.to_string(),
            key.partition.to_string(),
            list(&running.replicas),
            list(&running.adding),
            list(&running.removing),
        ]);
        rows.push(json!({
            "topic": *key.topic, "partition": key.partition, "replicas": running.replicas, "adding": running.adding,
            "removing": running.removing,
        }));
    }
    report.table(&table, "no reassignments in progress");
    report.set("partitions", Value::Array(rows));
    Ok(())
}

/// Returns when none of these partitions moves any more.
async fn wait(admin: &Admin, partitions: &[TopicPartition]) -> Result<(), Failure> {
    loop {
        let left = admin.list_partition_reassignments(Some(partitions)).await?.len();
        if left == 0 {
            terminal::end_progress();
            return Ok(());
        }
        terminal::progress(&format!("{left} of {} partitions are still being reassigned", partitions.len()));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The content of a plan file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanFile {
    /// The nodes of each partition.
    pub replicas: Plan,
    /// The directory of a replica on a node, where the file names one.
    pub directories: BTreeMap<(TopicPartition, i32), String>,
}

/// A plan in the form that Kafka's tool reads and writes.
pub fn plan_of_json(bytes: &[u8]) -> Result<PlanFile, String> {
    let document = input::json(bytes)?;
    if let Some(version) = document.get("version").filter(|version| version.as_i64() != Some(1)) {
        return Err(format!("Not supported version field value {version}"));
    }

    let entries = document.get("partitions").and_then(Value::as_array).ok_or("the list `partitions` is missing")?;
    let mut plan = PlanFile::default();
    for entry in entries {
        let invalid_entry = || format!("{}: expected a topic, a partition and replicas", input::excerpt(entry));
        let read = || {
            let partition = i32::try_from(entry.get("partition")?.as_i64()?).ok()?;
            let replicas = entry.get("replicas")?.as_array()?;
            let replicas: Option<Vec<i32>> =
                replicas.iter().map(|replica| i32::try_from(replica.as_i64()?).ok()).collect();
            Some((TopicPartition::new(entry.get("topic")?.as_str()?, partition), replicas?))
        };

        let (key, replicas) = read().ok_or_else(invalid_entry)?;
        if let Some(directories) = entry.get("log_dirs") {
            let directories = directories.as_array().ok_or_else(invalid_entry)?;
            if directories.len() != replicas.len() {
                return Err(format!("{key}: size of replicas list and size of log dirs list are different"));
            }
            // `log_dirs` has one entry for each replica, in the same order. `any` leaves the choice to the broker.
            let named = replicas.iter().zip(directories).filter_map(|(node, path)| Some((*node, path.as_str()?)));
            let named = named.filter(|(_, path)| *path != "any");
            plan.directories.extend(named.map(|(node, path)| ((key.clone(), node), path.to_owned())));
        }

        if replicas.is_empty() {
            return Err(format!("Partition {key} has no replicas"));
        }
        if plan.replicas.insert(key.clone(), replicas).is_some() {
            return Err(format!("Partition reassignment contains duplicate topic partitions: {key}"));
        }
    }

    if plan.replicas.is_empty() {
        return Err("Partition reassignment list cannot be empty".to_owned());
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plans_are_read_and_wrong_ones_named() {
        let text =
            br#"{"version":1,"partitions":[{"topic":"a","partition":0,"replicas":[1,2],"log_dirs":["any","/d"]}]}"#;
        let plan = plan_of_json(text).expect("valid");
        let key = TopicPartition::new("a", 0);
        assert_eq!(plan.replicas[&key], [1, 2]);
        assert_eq!(plan.directories[&(key, 2)], "/d");
        assert_eq!(plan.directories.len(), 1);
        for wrong in [
            r#"{"partitions":[]}"#,
            r#"{"version":2,"partitions":[]}"#,
            r#"{"partitions":[{"topic":"a","partition":0,"replicas":[]}]}"#,
            r#"{"partitions":[{"topic":"a","partition":0,"replicas":["x"]}]}"#,
            "nonsense",
        ] {
            assert!(plan_of_json(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
