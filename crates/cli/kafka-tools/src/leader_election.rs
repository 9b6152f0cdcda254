//! `kafka-leader-election`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};
use client_commands::partitions::elect::partitions_of_json;
use terminal::exit::Failure;
use terminal::input;
use types::{ErrorCode, TopicPartition};
use vltava_client::ElectionType;

use super::arguments::Bootstrap;
use super::exceptions::exception;
use super::java;
use super::printed::Printed;

/// Elect partition leaders.
#[derive(Debug, Parser)]
pub(crate) struct LeaderElection {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// The former name of --command-config.
    #[arg(long = "admin.config", value_name = "FILE", hide = true)]
    admin_config: Option<PathBuf>,
    /// The election type: preferred, or unclean when no in-sync replica is available.
    #[arg(long, value_name = "TYPE", ignore_case = true)]
    election_type: Election,
    /// All partitions.
    #[arg(long, conflicts_with_all = ["topic", "path_to_json_file"])]
    all_topic_partitions: bool,
    /// A topic; with --partition.
    #[arg(long, requires = "partition")]
    topic: Option<String>,
    /// The topic's partition.
    #[arg(long, requires = "topic")]
    partition: Option<i32>,
    /// {"partitions": [{"topic": "foo", "partition": 1}]}.
    #[arg(long, value_name = "FILE", conflicts_with = "topic")]
    path_to_json_file: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Election {
    Preferred,
    Unclean,
}

impl LeaderElection {
    /// Runs the election, and returns the output of Kafka's tool.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        // `None` selects all partitions.
        let partitions: Option<Vec<TopicPartition>> = match (&self.path_to_json_file, &self.topic, self.partition) {
            (Some(file), ..) => Some(input::parsed(file, partitions_of_json)?),
            (None, Some(topic), Some(partition)) => Some(vec![TopicPartition::new(topic.as_str(), partition)]),
            _ if self.all_topic_partitions => None,
            _ => {
                return Err(Failure::new(
                    "One and only one of the following options is required: topic, all-topic-partitions, path-to-json-file",
                ));
            }
        };

        let (kind, name) = match self.election_type {
            Election::Preferred => (ElectionType::Preferred, "PREFERRED"),
            Election::Unclean => (ElectionType::Unclean, "UNCLEAN"),
        };

        let mut connect = self.bootstrap.connect();
        // `--admin.config` is the old name of `--command-config`, and applies if that is missing.
        connect.command_config = connect.command_config.or(self.admin_config);
        let admin = connect.admin()?;

        let mut elected = Vec::new();
        let mut needless = Vec::new();
        let mut failed = Vec::new();
        for (key, outcome) in admin.elect_leaders(kind, partitions.as_deref()).await? {
            match outcome {
                Ok(()) => elected.push(key),
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => needless.push(key),
                Err(error) => failed.push((key, error)),
            }
        }

        // Kafka's tool prints the partitions in the order of a Java hash map.
        let names = |keys: Vec<TopicPartition>| {
            java::partitions(keys).iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };

        let mut printed = Printed::new();
        if !elected.is_empty() {
            let partitions = names(elected);
            printed.line(format!("Successfully completed leader election ({name}) for partitions {partitions}"));
        }
        if !needless.is_empty() {
            printed.line(format!("Valid replica already elected for partitions {}", names(needless)));
        }
        if !failed.is_empty() {
            // `error` writes to standard error, and `fail` sets the exit code to 1.
            printed.error(format!("{} replica(s) could not be elected", failed.len()));
            printed.fail();
        }
        for (key, error) in failed {
            // `exception` formats the error as Java prints it, with the exception's class and message.
            let error = exception(&error);
            printed.line(format!("Error completing leader election ({name}) for partition: {key}: {error}"));
        }
        Ok(printed)
    }
}
