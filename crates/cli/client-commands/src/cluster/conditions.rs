//! `vltava cluster conditions`: each condition that a broker or a service has raised, with its own remedy.

use clap::Args;
use conditions::Subject;
use terminal::exit::Failure;
use terminal::output::Report;
use types::ErrorCode;
use vltava_client::Admin;

use super::snapshot::require_brokers;

/// No node raises these problems, so the list alone does not show that the cluster is healthy.
const SEE_HEALTH: &str = "offline partitions, stopped brokers and the quorum are checked by `vltava cluster health`";

/// List the conditions that nodes and services have raised, with the command that ends each.
#[derive(Debug, Args)]
#[command(
    after_help = "It needs only Describe on the subjects. `vltava cluster health` summarizes the same conditions, \
also checks the cluster as a whole, for example for offline partitions, and has an exit code for scripts.

Examples:
  vltava cluster conditions
  vltava cluster conditions --group workers
  vltava cluster conditions --name stray-log --json"
)]
pub(super) struct Conditions {
    /// Only conditions with this name.
    #[arg(long)]
    name: Option<String>,
    /// Only those about this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Only those about this group.
    #[arg(long)]
    group: Option<String>,
    /// Only those about this mirror.
    #[arg(long)]
    mirror: Option<String>,
    /// Only those about this connector.
    #[arg(long)]
    connector: Option<String>,
}

impl Conditions {
    /// Lists the conditions that match the flags. A condition is a problem that a node or a service has raised.
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        // The brokers report the conditions, so this rejects `--bootstrap-controller`.
        require_brokers(admin)?;
        let Conditions { name, topic, group, mirror, connector } = self;
        if let Some(name) = &name {
            let known: Vec<&'static str> = conditions::table::all().map(|kind| kind.name).collect();
            terminal::parse::warn_of_unknown("condition", &known, name);
        }

        // A condition's subject is what it is about, and an unset field matches all. Every broker is queried, and
        // `failures` has those whose request failed. The request selects only by subject, so `--name` is applied here.
        let filter = Subject { topic, group, mirror, connector, ..Subject::default() };
        let (mut listing, failures) = health::conditions::read_all(admin, &filter).await?;
        listing.conditions.retain(|condition| name.as_ref().is_none_or(|name| *name == condition.name));
        // `unlisted` counts, for each name, the conditions that the brokers have left out: those beyond their limit for
        // one name, and those that ACLs hide from the caller.
        listing.unlisted.retain(|unlisted| name.as_ref().is_none_or(|name| *name == unlisted.name));

        let mut report = Report::new();
        for active in listing.conditions.iter() {
            crate::conditions::print(&mut report, active);
        }
        for unlisted in &listing.unlisted {
            report.line(format!("{}: {} more are beyond the limit, or hidden by ACLs", unlisted.name, unlisted.count));
        }
        if listing.conditions.is_empty() && listing.unlisted.is_empty() && failures.is_empty() {
            report.line("no conditions");
        }

        // Both calls record a failure, so the exit code is 1. `refuse` takes a message of this command instead of the
        // error. The request is Vltava's own, so it fails with `UnsupportedVersion` on Apache Kafka.
        for (broker, error) in &failures {
            match error.code() {
                Some(ErrorCode::UnsupportedVersion) => {
                    report.refuse("broker", broker, "Apache Kafka has no conditions; run `vltava cluster health`");
                }
                _ => report.fail("broker", broker, error),
            }
        }

        // For each fenced broker, this adds the warning "broker N is down, so" with this text to the command's output.
        activity::stopped::note(admin, "its conditions are unknown; run `vltava cluster health`").await;
        // Only an unfiltered list could be mistaken for a check of the whole cluster.
        if name.is_none() && filter == Subject::default() {
            terminal::note(SEE_HEALTH);
        }

        // `set` adds a field to the document that `--json` prints.
        report.set("conditions", serde_json::to_value(&listing.conditions).unwrap_or_default());
        report.set("unlisted", serde_json::to_value(&listing.unlisted).unwrap_or_default());
        Ok(report)
    }
}
