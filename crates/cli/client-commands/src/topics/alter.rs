//! `vltava topics alter NAME --partitions N`: topics grow; settings are changed by `vltava configs alter`.

use std::collections::BTreeMap;

use clap::Args;
use serde_json::json;
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::parse;
use vltava_client::{Admin, Execution, NewPartitions};

/// Increase a topic's number of partitions.
#[derive(Debug, Args)]
#[command(
    after_help = "Adding partitions changes which partition a key maps to. The partition count cannot be reduced.

Examples:
  vltava topics alter orders --partitions 12
  vltava configs alter --topic orders --set retention.ms=86400000      changes its configuration"
)]
pub(crate) struct Alter {
    /// Name of the topic.
    topic: String,
    /// The new total number of partitions.
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(1..))]
    partitions: i32,
    /// The broker ids of each new partition, the preferred leader first.
    #[arg(long, value_name = "NODE:NODE,…", value_parser = parse::assignment)]
    replica_assignment: Option<BTreeMap<i32, Vec<i32>>>,
    /// Validate the request without applying it.
    #[arg(long)]
    validate_only: bool,
}

impl Alter {
    /// Sends CreatePartitions for the topic. A rejection becomes a failure in the report, and so gives the exit code 1.
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let execution = if self.validate_only { Execution::ValidateOnly } else { Execution::Apply };
        // The map's keys are only the positions in the flag's list, so its values are in the order of the new
        // partitions.
        let assignments = self.replica_assignment.map(|all| all.into_values().collect());
        let new = NewPartitions { total: self.partitions, assignments };
        let mut report = Report::new();
        for (name, outcome) in admin.create_partitions(BTreeMap::from([(self.topic, new)]), execution).await {
            match outcome {
                Ok(()) => {
                    // A doubt is a warning about a value that is valid but probably not meant.
                    if let Some(doubt) = health::doubts::partitions(self.partitions) {
                        terminal::warn(&doubt);
                    }
                    // An owner, such as a run of `vltava apply`, may manage the topic from a document. It cannot remove
                    // partitions, so `warn_of_conflict` then warns that its runs can fail until `remedy` holds.
                    let remedy = "its document has the new number of partitions";
                    crate::ownership::warn_of_conflict(admin, crate::ownership::TOPIC, &name, remedy).await;
                    let verb = if self.validate_only { "would have" } else { "has" };
                    report.line(format!("{name}: {verb} {}", terminal::output::counted(self.partitions, "partition")));
                    let altered = !self.validate_only;
                    report.set("topics", json!([{ "name": name, "partitions": self.partitions, "altered": altered }]));
                }
                Err(error) => report.fail("topic", name, &error),
            }
        }
        Ok(report)
    }
}
