//! `kafka-reassign-partitions`: its flags. `execute.rs` runs plans, `verify.rs` checks them, and `throttles.rs` sets
//! throttles.

mod execute;
mod throttles;
mod verify;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use clap::Parser;
use client_commands::partitions::reassign::{Plan, PlanFile, plan_of_json};
use runtime::Random;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::list;
use terminal::{input, parse};
use types::TopicPartition;
use vltava_client::{Admin, Node, TopicPartitionReplica, propose_reassignment};

use super::arguments::EitherBootstrap;
use super::printed::{Printed, message};

/// Reassign partitions between brokers and log directories.
#[derive(Debug, Parser)]
pub(crate) struct ReassignPartitions {
    #[command(flatten)]
    bootstrap: EitherBootstrap,
    /// Propose a plan; with --topics-to-move-json-file and --broker-list.
    #[arg(long)]
    generate: bool,
    /// Start the reassignments in --reassignment-json-file.
    #[arg(long)]
    execute: bool,
    /// Show the status of the reassignments in --reassignment-json-file, and remove the throttles when they are
    /// complete.
    #[arg(long)]
    verify: bool,
    /// Cancel the reassignments in --reassignment-json-file.
    #[arg(long)]
    cancel: bool,
    /// List the reassignments in progress.
    #[arg(long)]
    list: bool,
    /// {"version": 1, "partitions": [{"topic": "foo", "partition": 0, "replicas": [1, 2], "log_dirs": ["any", "/data"]}]}.
    #[arg(long, value_name = "FILE")]
    reassignment_json_file: Option<PathBuf>,
    /// {"version": 1, "topics": [{"topic": "foo"}]}.
    #[arg(long, value_name = "FILE")]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers to assign partitions to, separated by commas.
    #[arg(long, value_name = "ID,…")]
    broker_list: Option<String>,
    /// Disable rack-aware replica assignment.
    #[arg(long)]
    disable_rack_aware: bool,
    /// Throttle for replication between brokers, in bytes per second.
    #[arg(long, value_name = "BYTES", default_value_t = -1, allow_hyphen_values = true)]
    throttle: i64,
    /// Throttle for moves between a broker's log directories, in bytes per second.
    #[arg(long, value_name = "BYTES", default_value_t = -1, allow_hyphen_values = true)]
    replica_alter_log_dirs_throttle: i64,
    /// How long to wait for log directory moves to start, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = parse::millis::<u64>)]
    timeout: u64,
    /// Execute even if other reassignments are in progress.
    #[arg(long)]
    additional: bool,
    /// Do not change the throttles.
    #[arg(long)]
    preserve_throttles: bool,
    /// Reject reassignments that change the replication factor.
    #[arg(long)]
    disallow_replication_factor_change: bool,
}

const ONE_ACTION: &str = "Command must include exactly one action: --generate, --execute, --verify, --cancel, --list";

/// Replicas that move to other directories.
type Directories = BTreeMap<TopicPartitionReplica, String>;

impl ReassignPartitions {
    /// Runs the one action that the flags select. Returns the buffered output and the exit status. Errors that occur
    /// before the action starts, such as an invalid plan file, are returned as `Err`.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        let actions = [self.generate, self.execute, self.verify, self.cancel, self.list];
        if actions.into_iter().filter(|action| *action).count() != 1 {
            return Err(Failure::new(ONE_ACTION));
        }
        let admin = self.bootstrap.connect()?.admin()?;
        let mut printed = Printed::new();
        let done = if self.generate {
            self.generate(&admin, &mut printed).await
        } else if self.list {
            list_moves(&admin, &mut printed).await
        } else {
            let (plan, directories) = self.plan()?;
            if self.execute {
                execute::run(&self, &admin, &plan, &directories, &mut printed).await
            } else if self.verify {
                verify::run(&self, &admin, &plan, &directories, &mut printed).await
            } else {
                execute::cancel(&self, &admin, &plan, &directories, &mut printed).await
            }
        };
        // Like Kafka's tool, this prints the action's error on standard output, after the lines that it has produced so
        // far. `fail` sets the exit code to 1.
        if let Err(failure) = done {
            printed.line(failure);
            printed.fail();
        }
        Ok(printed)
    }

    /// Reads `--reassignment-json-file`: each partition's new replicas, and the target directories of the replicas that
    /// have one.
    fn plan(&self) -> Result<(Plan, Directories), Failure> {
        let file = named(&self.reassignment_json_file, "reassignment-json-file")?;
        let PlanFile { replicas, directories } = input::parsed(file, plan_of_json)?;
        if let Some((key, twice)) =
            replicas.iter().find(|(_, nodes)| nodes.iter().collect::<BTreeSet<_>>().len() != nodes.len())
        {
            return Err(Failure::new(format!(
                "Partition replica lists may not contain duplicate entries: {key} has {}",
                list(twice)
            )));
        }
        let directories = directories
            .into_iter()
            .map(|((partition, broker), path)| (TopicPartitionReplica { partition, broker }, path));
        Ok((replicas, directories.collect()))
    }

    /// Prints the current assignment of the topics, and a proposal for the listed brokers. It changes nothing.
    async fn generate(&self, admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
        let topics = input::parsed(named(&self.topics_to_move_json_file, "topics-to-move-json-file")?, topics)?;
        let ids = parse::nodes(named(&self.broker_list, "broker-list")?)
            .ok_or_else(|| Failure::new("--broker-list expects broker ids, separated by commas"))?;
        if ids.iter().collect::<BTreeSet<_>>().len() != ids.len() {
            return Err(Failure::new(format!("Broker list contains duplicate entries: {}", list(&ids))));
        }

        let current = assignment_of(admin, topics).await?;
        let mut brokers: Vec<Node> = admin.nodes().await?;
        brokers.retain(|broker| ids.contains(&broker.id));
        if self.disable_rack_aware {
            for broker in brokers.iter_mut() {
                broker.rack = None;
            }
        }

        let random = Random::system();
        // The random numbers choose each topic's first broker, and the shift of its followers.
        let proposed = propose_reassignment(&current, &brokers, || random.next_u64())?;
        let directories = directories_of(admin, &current).await;
        printed.line(format!("Current partition replica assignment\n{}\n", plan_text(&current, &directories)));
        let any_directory = BTreeMap::new();
        printed
            .line(format!("Proposed partition reassignment configuration\n{}", plan_text(&proposed, &any_directory)));
        Ok(())
    }
}

/// The value of a flag that this action requires.
fn named<'a, T: ?Sized, U: AsRef<T>>(value: &'a Option<U>, flag: &str) -> Result<&'a T, Failure> {
    value.as_ref().map(AsRef::as_ref).ok_or_else(|| Failure::new(format!("Missing required argument \"[{flag}]\"")))
}

/// The topics of `--topics-to-move-json-file`. A topic that is listed twice is an error.
fn topics(bytes: &[u8]) -> Result<BTreeSet<String>, String> {
    let document = input::json(bytes)?;
    let entries = document.get("topics").and_then(Value::as_array);
    let entries = entries.ok_or("the list `topics` is missing")?;
    let mut topics = BTreeSet::new();
    for entry in entries {
        let name = entry.get("topic").and_then(Value::as_str);
        let name = name.ok_or_else(|| format!("{}: expected a topic", input::excerpt(entry)))?;
        if !topics.insert(name.to_owned()) {
            return Err(format!("List of topics to reassign contains duplicate entries: {name}"));
        }
    }
    Ok(topics)
}

/// The current replicas of these topics' partitions.
async fn assignment_of(admin: &Admin, topics: BTreeSet<String>) -> Result<Plan, Failure> {
    let mut current = Plan::new();
    for (name, outcome) in admin.describe_topics(topics).await {
        let topic = outcome.map_err(|error| Failure::new(format!("Error: {name}: {}", message(&error))))?;
        let partitions = topic.partitions.into_iter();
        current.extend(
            partitions.map(|partition| (TopicPartition::new(name.as_str(), partition.partition), partition.replicas)),
        );
    }
    Ok(current)
}

/// The directory of each replica, if its broker reports it.
async fn directories_of(admin: &Admin, plan: &Plan) -> Directories {
    let brokers: BTreeSet<i32> = plan.values().flatten().copied().collect();
    let mut directories = Directories::new();
    for (broker, outcome) in admin.describe_log_dirs(brokers).await {
        for (path, directory) in outcome.unwrap_or_default() {
            let Ok(directory) = directory else { continue };
            // A future replica is the incomplete copy of a move between log directories.
            let current_replicas =
                directory.replicas.into_iter().filter(|(key, replica)| !replica.is_future && plan.contains_key(key));
            directories.extend(
                current_replicas.map(|(partition, _)| (TopicPartitionReplica { partition, broker }, path.clone())),
            );
        }
    }
    directories
}

/// A plan as Kafka's tool writes it, the fields in its order.
/// A replica that is not in `directories` gets the log directory `any`.
fn plan_text(plan: &Plan, directories: &Directories) -> String {
    let partitions = plan.iter().map(|(key, replicas)| {
        let directory = |broker: &i32| {
            let replica = TopicPartitionReplica { partition: key.clone(), broker: *broker };
            directories.get(&replica).map_or("any", String::as_str)
        };
        let paths: Vec<&str> = replicas.iter().map(directory).collect();
        format!(
            r#"{{"topic":{},"partition":{},"replicas":{},"log_dirs":{}}}"#,
            json!(*key.topic),
            key.partition,
            json!(replicas),
            json!(paths)
        )
    });
    format!(r#"{{"version":1,"partitions":[{}]}}"#, partitions.collect::<Vec<_>>().join(","))
}

/// Prints the reassignments in progress.
async fn list_moves(admin: &Admin, printed: &mut Printed) -> Result<(), Failure> {
    let all_partitions = None;
    let moves = admin.list_partition_reassignments(all_partitions).await?;
    if moves.is_empty() {
        printed.line("No partition reassignments found.");
        return Ok(());
    }
    printed.line("Current partition reassignments:");
    for (key, running) in moves {
        let part = |name: &str, nodes: &[i32]| match nodes {
            [] => String::new(),
            nodes => format!(" {name}: {}.", list(nodes)),
        };
        let adding = part("adding", &running.adding);
        let removing = part("removing", &running.removing);
        printed.line(format!("{key}: replicas: {}.{adding}{removing}", list(&running.replicas)));
    }
    Ok(())
}

/// Names of partitions, separated by commas.
fn names<'a>(keys: impl IntoIterator<Item = &'a TopicPartition>) -> String {
    keys.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
