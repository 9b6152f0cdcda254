//! `vltava topics list`.

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use vltava_client::Admin;

/// List topics.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava topics list
  vltava topics list --exclude-internal --json")]
pub(crate) struct List {
    /// Exclude internal topics.
    #[arg(long)]
    exclude_internal: bool,
}

impl List {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let (mut report, mut topics) = (Report::new(), Vec::new());
        for topic in admin.list_topics().await? {
            if self.exclude_internal && topic.is_internal {
                continue;
            }
            report.line(&topic.name);
            topics.push(json!({ "name": topic.name, "id": topic.id.to_string(), "internal": topic.is_internal }));
        }
        report.set("topics", Value::Array(topics));
        Ok(report)
    }
}
