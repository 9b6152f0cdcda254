//! `vltava topics delete NAME…`.

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use types::ErrorCode;
use vltava_client::Admin;

/// Delete topics and all their records.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava topics delete orders
  vltava topics delete orders payments --if-exists")]
pub(crate) struct Delete {
    /// Names of the topics.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not fail if the topic does not exist.
    #[arg(long)]
    if_exists: bool,
}

impl Delete {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let (mut report, mut topics) = (Report::new(), Vec::new());
        for (name, outcome) in admin.delete_topics(self.topics).await {
            match outcome {
                Ok(()) => {
                    report.line(format!("{name}: deleted"));
                    topics.push(json!({ "name": name, "deleted": true }));
                }
                Err(error) if self.if_exists && error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    report.line(format!("{name}: does not exist"));
                    topics.push(json!({ "name": name, "deleted": false }));
                }
                Err(error) => report.fail("topic", name, &error),
            }
        }
        report.set("topics", Value::Array(topics));
        Ok(report)
    }
}
