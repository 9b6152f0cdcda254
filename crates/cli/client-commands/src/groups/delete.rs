//! `vltava groups delete GROUP…`.

use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use vltava_client::Admin;

use super::named_or_all;

/// Delete groups that have no members, with their offsets.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava groups delete billing")]
pub(crate) struct Delete {
    /// Group ids.
    #[arg(required_unless_present = "all_groups", conflicts_with = "all_groups", value_name = "GROUP")]
    groups: Vec<String>,
    /// All groups.
    #[arg(long)]
    all_groups: bool,
}

impl Delete {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut groups = Vec::new();
        // `groups` is empty only with `--all-groups`. This then lists all groups, and records each broker that does not
        // respond as a failure in `report`.
        let names = named_or_all(admin, &self.groups, &mut report).await?;
        for (id, outcome) in admin.delete_groups(names).await {
            match outcome {
                Ok(()) => {
                    report.line(format!("{id}: deleted"));
                    groups.push(json!({ "id": id, "deleted": true }));
                }
                // The brokers reject the deletion of a group whose offsets a mirror copies from another cluster.
                // `refuse` records a failure as `fail` does, but with this message instead of the broker's error.
                Err(error) if error.code() == Some(types::ErrorCode::PolicyViolation) => {
                    let message = "a mirror would copy it again: reset its offsets instead, or first run `vltava mirrors \
                                   alter MIRROR --config groups.exclude+=GROUP`";
                    report.refuse("group", id, message);
                }
                Err(error) => report.fail("group", id, &error),
            }
        }
        report.set("groups", Value::Array(groups));
        Ok(report)
    }
}
