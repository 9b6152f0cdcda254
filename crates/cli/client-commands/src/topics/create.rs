//! `vltava topics create NAME…`.

use std::collections::BTreeMap;

use clap::Args;
use config::Scope;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::parse;
use types::ErrorCode;
use vltava_client::{Admin, Execution, NewTopic};

use super::layout::Layout;

/// Create topics.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava topics create orders
  vltava topics create orders payments --partitions 6 --config retention.bytes=10GiB --config retention.ms=7d
  vltava topics create events --config remote.storage.enable=true --config local.retention.ms=3600000
  vltava topics create logs --config diskless.enable=true
  vltava topics create orders-test --like orders
  vltava topics create audit --replica-assignment 1:2,2:3       two partitions on the given brokers")]
pub(crate) struct Create {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions [default: the broker's num.partitions].
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replication factor [default: the broker's default.replication.factor].
    #[arg(short, long, value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// The broker ids of each partition, the preferred leader first.
    #[arg(long, value_name = "NODE:NODE,…", value_parser = parse::assignment, conflicts_with_all = ["partitions", "replication_factor"])]
    replica_assignment: Option<BTreeMap<i32, Vec<i32>>>,
    /// A topic configuration override; may be repeated.
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = parse::pair)]
    config: Vec<(String, String)>,
    /// Take the partitions, the replication factor and the configuration of this topic, unless other flags give them.
    #[arg(long, value_name = "TOPIC", conflicts_with = "replica_assignment")]
    like: Option<String>,
    /// Do not fail if the topic already exists.
    #[arg(long)]
    if_not_exists: bool,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
}

impl Create {
    /// Creates the topics, and reports each both as a line and as JSON. One topic's failure does not stop the others.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        for (key, _) in self.config.iter() {
            warn_of_unknown(key);
        }

        let execution = if self.validate_only { Execution::ValidateOnly } else { Execution::Apply };
        // A layout is what a topic passes on: its partition count, its replication factor and its configuration.
        let model = match &self.like {
            Some(topic) => Some(Layout::of(admin, topic).await?),
            None => None,
        };
        let topics: Vec<NewTopic> = self.topics.iter().map(|name| self.new_topic(name, model.as_ref())).collect();

        // Doubts are warnings about values that are valid but probably not meant. All topics get the same values, so
        // the doubts of the last one are printed once.
        let mut doubts = Vec::new();
        let mut report = Report::new();
        // The JSON entries. They include the topics that were only validated, or that `--if-not-exists` accepts.
        let mut created = Vec::new();
        for (name, outcome) in admin.create_topics(topics, execution).await {
            match outcome {
                Ok(topic) => {
                    doubts = health::doubts::new_topic(&topic, &self.config);
                    let verb = if self.validate_only { "would be created" } else { "created" };
                    // A broker need not report the partition count and the replication factor. The line then omits
                    // them.
                    let partitions = topic.partitions.map(|count| match count {
                        1 => ", 1 partition".to_owned(),
                        count => format!(", {count} partitions"),
                    });
                    let factor = topic.replication_factor.map(|factor| format!(", replication factor {factor}"));
                    report.line(format!(
                        "{name}: {verb}{}{}",
                        partitions.unwrap_or_default(),
                        factor.unwrap_or_default()
                    ));
                    created.push(json!({
                        "name": name, "id": topic.id.to_string(), "partitions": topic.partitions,
                        "replication_factor": topic.replication_factor, "created": !self.validate_only,
                    }));
                }
                Err(error) if self.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) => {
                    report.line(format!("{name}: already exists"));
                    created.push(json!({ "name": name, "created": false }));
                }
                Err(error) => report.fail("topic", name, &error),
            }
        }

        for doubt in doubts.iter() {
            terminal::warn(doubt);
        }
        if !created.is_empty() {
            // The configuration can make the table service write the topic to an Apache Iceberg table. This warns if it
            // does, and the cluster has no such service.
            super::table_service::warn_if_missing(admin, &self.config).await;
        }
        report.set("topics", Value::Array(created));
        Ok(report)
    }

    /// The request for one topic. The flags override `model`, which is the topic of `--like`.
    fn new_topic(&self, name: &str, model: Option<&Layout>) -> NewTopic {
        let mut topic = model.map_or_else(|| NewTopic::with_defaults(name), |model| model.new_topic(name));
        topic.partitions = self.partitions.or(topic.partitions);
        topic.replication_factor = self.replication_factor.or(topic.replication_factor);
        topic.assignments = self.replica_assignment.clone().unwrap_or_default();
        for (key, typed) in &self.config {
            // `plain` turns a value with a unit, such as `7d`, into the number that the broker expects.
            topic.configs.insert(key.clone(), config::units::plain(key, typed));
        }
        topic
    }
}

/// Warns of an unknown key that resembles a known one. It rejects none, because the server may be newer and know it.
pub(crate) fn warn_of_unknown(key: &str) {
    if config::find(Scope::Topic, key).is_none()
        && let Some(nearest) = config::nearest(Scope::Topic, key)
    {
        terminal::warn(&format!("unknown topic configuration key {key}: did you mean {nearest}?"));
    }
}
