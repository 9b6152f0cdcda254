//! `vltava logdirs describe`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use terminal::connect::Connect;
use terminal::exit::Failure;
use terminal::output::{Report, Table, dash, size};
use vltava_client::{Admin, LogDir};

/// Inspect the brokers' log directories.
#[derive(Debug, Args)]
pub struct LogDirs {
    #[command(flatten)]
    connect: Connect,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Describe(Describe),
}

/// Show log directories, their disk space and their replicas.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava logdirs describe
  vltava logdirs describe --broker 1 --topic orders       sizes of the replicas")]
struct Describe {
    /// Only this broker; may be repeated.
    #[arg(long, value_name = "ID")]
    broker: Vec<i32>,
    /// Show the replicas of this topic; may be repeated.
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Print sizes as numbers of bytes on a terminal too.
    #[arg(long)]
    bytes: bool,
}

impl LogDirs {
    /// Runs the command.
    pub fn run(self) -> Result<ExitCode, Failure> {
        let LogDirs { connect, verb: Verb::Describe(verb) } = self;
        connect.run(async |admin| verb.run(&admin).await)
    }
}

/// The given brokers, or all brokers if none is given.
pub(crate) async fn brokers(admin: &Admin, named: &[i32]) -> Result<Vec<i32>, Failure> {
    match named {
        [] => Ok(admin.nodes().await?.into_iter().map(|node| node.id).collect()),
        named => Ok(named.to_vec()),
    }
}

impl Describe {
    /// Lists the log directories, and with `--topic` also the replicas of those topics. The report has both forms of
    /// the output: the tables as text, and `rows` in the document for `--json`.
    async fn run(mut self, admin: &Admin) -> Result<Report, Failure> {
        // `shows` uses a binary search.
        self.topic.sort();
        let mut report = Report::new();
        let mut directories = Table::new(&["BROKER", "DIRECTORY", "REPLICAS", "BYTES", "FREE", "TOTAL"]);
        let mut replicas = Table::new(&["BROKER", "TOPIC", "PARTITION", "BYTES", "BEHIND", "DIRECTORY"]);
        let mut rows = Vec::new();

        for (broker, outcome) in admin.describe_log_dirs(brokers(admin, &self.broker).await?).await {
            let found = match outcome {
                Ok(found) => found,
                Err(error) => {
                    // The report keeps the failure, and still shows the other brokers.
                    report.fail("broker", broker, &error);
                    continue;
                }
            };
            for (path, directory) in found {
                match directory {
                    Ok(directory) => {
                        let bytes: i64 = directory.replicas.values().map(|replica| replica.size).sum();
                        // `dash` prints `-` for a size that the broker has not reported.
                        directories.row([
                            broker.to_string(),
                            path.clone(),
                            directory.replicas.len().to_string(),
                            self.size(bytes.unsigned_abs()),
                            dash(directory.usable_bytes.map(|bytes| self.size(bytes))),
                            dash(directory.total_bytes.map(|bytes| self.size(bytes))),
                        ]);
                        self.replicas(broker, &path, &directory, &mut replicas);
                        rows.push(self.document(broker, &path, &directory));
                    }
                    Err(error) => report.fail("directory", format!("{path} of broker {broker}"), &error),
                }
            }
        }

        // The default list has only running brokers. This records a note in `admin` for each one that is down, which is
        // printed as a warning with the report.
        if self.broker.is_empty() {
            activity::stopped::note(admin, "its log directories are unknown").await;
        }

        report.table(&directories, "no directories");
        if !self.topic.is_empty() {
            report.line("");
            report.table(&replicas, "no replicas");
        }
        report.set("directories", Value::Array(rows));
        Ok(report)
    }

    fn shows(&self, topic: &str) -> bool {
        self.topic.is_empty() || self.topic.binary_search_by(|name| name.as_str().cmp(topic)).is_ok()
    }

    /// A size with a unit on a terminal, and in bytes for a pipe or with `--bytes`.
    fn size(&self, bytes: u64) -> String {
        if self.bytes || !terminal::is_displayed() { bytes.to_string() } else { size::format(bytes) }
    }

    fn replicas(&self, broker: i32, path: &str, directory: &LogDir, table: &mut Table) {
        for (key, replica) in directory.replicas.iter().filter(|(key, _)| self.shows(&key.topic)) {
            table.row([
                broker.to_string(),
                key.topic.to_string(),
                key.partition.to_string(),
                self.size(replica.size.unsigned_abs()),
                replica.offset_lag.to_string(),
                if replica.is_future { format!("{path} (future replica)") } else { path.to_owned() },
            ]);
        }
    }

    fn document(&self, broker: i32, path: &str, directory: &LogDir) -> Value {
        let replicas = directory.replicas.iter().filter(|(key, _)| self.shows(&key.topic)).map(|(key, replica)| {
            json!({
                "topic": *key.topic, "partition": key.partition, "size": replica.size,
                "offset_lag": replica.offset_lag, "future": replica.is_future,
            })
        });
        json!({
            "broker": broker, "path": path, "total_bytes": directory.total_bytes,
            "usable_bytes": directory.usable_bytes, "cordoned": directory.is_cordoned,
            "replicas": replicas.collect::<Vec<_>>(),
        })
    }
}
