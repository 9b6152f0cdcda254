//! `kafka-log-dirs`.

use std::collections::BTreeSet;

use clap::Parser;
use terminal::exit::Failure;
use terminal::output::list;
use types::TopicPartition;
use vltava_client::{AdminError, Each, LogDir};

use super::arguments::Bootstrap;
use super::exceptions::class;
use super::java;
use super::printed::Printed;

/// Describe the brokers' log directories and their replicas.
#[derive(Debug, Parser)]
pub(crate) struct LogDirs {
    #[command(flatten)]
    bootstrap: Bootstrap,
    /// Describe the log directories.
    #[arg(long)]
    describe: bool,
    /// Only these topics, separated by commas.
    #[arg(long, value_name = "TOPIC,…")]
    topic_list: Option<String>,
    /// Only these brokers, separated by commas.
    #[arg(long, value_name = "ID,…")]
    broker_list: Option<String>,
}

impl LogDirs {
    /// Prints two status lines and one line of JSON, in the format of Kafka's tool. It fails if the request to any
    /// selected broker fails. The error of a single directory is part of the JSON.
    pub(crate) async fn run(self) -> Result<Printed, Failure> {
        if !self.describe {
            return Err(Failure::new("Missing required argument \"[describe]\""));
        }

        let words = |text: &Option<String>| -> Vec<String> {
            let text = text.as_deref().unwrap_or_default();
            text.split(',').filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let topics: BTreeSet<String> = words(&self.topic_list).into_iter().collect();
        let requested_ids: Result<Vec<i32>, _> = words(&self.broker_list).iter().map(|id| id.parse()).collect();
        let requested_ids =
            requested_ids.map_err(|_| Failure::new("--broker-list expects broker ids, separated by commas"))?;

        let admin = self.bootstrap.connect().admin()?;
        let cluster_ids: Vec<i32> = admin.nodes().await?.into_iter().map(|node| node.id).collect();
        let missing: Vec<i32> = requested_ids.iter().copied().filter(|id| !cluster_ids.contains(id)).collect();
        if !missing.is_empty() {
            return Err(Failure::new(format!(
                "ERROR: The given brokers do not exist from --broker-list: {}. Current existent brokers: {}",
                list(&missing),
                list(&cluster_ids)
            )));
        }

        let brokers = if requested_ids.is_empty() { cluster_ids } else { requested_ids };
        let mut printed = Printed::new();
        printed.line("Querying brokers for log directories information");
        let found = admin.describe_log_dirs(brokers.iter().copied()).await;
        let mut documents = Vec::new();
        for (broker, outcome) in found {
            let directories = document(outcome?, &topics);
            documents.push(format!(r#"{{"broker":{broker},"logDirs":[{directories}]}}"#));
        }
        printed.line(format!("Received log directory information from brokers {}", list(&brokers)));
        printed.line(format!(r#"{{"brokers":[{}],"version":1}}"#, documents.join(",")));
        Ok(printed)
    }
}

/// One broker's directories as JSON objects, separated by commas. The fields are in the order in which Kafka's tool
/// writes them.
fn document(directories: Each<String, LogDir>, topics: &BTreeSet<String>) -> String {
    // `texts` gives the order of a Java hash map, in which Kafka's tool has the directories.
    let paths: Vec<String> = java::texts(directories.keys().cloned().collect());
    let objects = paths.iter().filter_map(|path| Some((path, directories.get(path)?))).map(|(path, directory)| {
        let partitions = directory.as_ref().map(|directory| replicas(directory, topics)).unwrap_or_default();
        let error = match directory {
            Ok(_) => "null".to_owned(),
            Err(error) => text(&error_class(error)),
        };
        format!(r#"{{"partitions":[{partitions}],"error":{error},"logDir":{}}}"#, text(path))
    });
    objects.collect::<Vec<_>>().join(",")
}

/// A directory's replicas of `topics` as JSON objects, separated by commas. An empty set selects all topics.
fn replicas(directory: &LogDir, topics: &BTreeSet<String>) -> String {
    let keys: Vec<TopicPartition> =
        directory.replicas.keys().filter(|key| topics.is_empty() || topics.contains(&*key.topic)).cloned().collect();
    let objects = java::partitions(keys).into_iter().map(|key| {
        let replica = &directory.replicas[&key];
        format!(
            r#"{{"partition":{},"size":{},"offsetLag":{},"isFuture":{}}}"#,
            text(&key.to_string()),
            replica.size,
            replica.offset_lag,
            replica.is_future
        )
    });
    objects.collect::<Vec<_>>().join(",")
}

/// The name of the Java exception for the error's code, or else the error's own text.
fn error_class(error: &AdminError) -> String {
    error.code().map_or_else(|| error.to_string(), class)
}

/// A text as JSON.
fn text(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
