//! `vltava cluster history`: who changed what, and who tried to.

use activity::history::{Change, ChangeQuery, kind, outcome};
use clap::Args;
use terminal::exit::Failure;
use terminal::output::{Report, time};
use types::{CHANGE_HISTORY, SharedSort};
use vltava_client::Admin;

use super::snapshot::require_brokers;

/// Show the latest administrative changes and denied attempts, with their users.
#[derive(Debug, Args)]
#[command(after_help = "The brokers record changes while vltava.history.enable is true. You see those of the \
resources that you may describe. A line with GAP stands where changes may be missing.

Examples:
  vltava cluster history
  vltava cluster history --topic orders
  vltava cluster history --user alice --since 7d
  vltava cluster history --kind acl --name billing --json")]
pub(super) struct History {
    /// Only this topic, and the offsets of groups in it.
    #[arg(long, conflicts_with_all = ["group", "kind", "name"])]
    topic: Option<String>,
    /// Only this group.
    #[arg(long, conflicts_with_all = ["kind", "name"])]
    group: Option<String>,
    /// Only resources of this kind.
    #[arg(long, value_parser = kind::ALL)]
    kind: Option<String>,
    /// Only resources with this name. That of an ACL is its principal.
    #[arg(long)]
    name: Option<String>,
    /// Only what this user did or tried.
    #[arg(long)]
    user: Option<String>,
    /// Only denied attempts.
    #[arg(long)]
    denied: bool,
    /// Only from this time on: a date, a time, or an age such as 7d.
    #[arg(long, value_name = "TIME", value_parser = terminal::parse::timestamp)]
    since: Option<i64>,
    /// The number of changes.
    #[arg(long, default_value = "50", value_parser = clap::value_parser!(u32).range(1..))]
    limit: u32,
}

impl History {
    pub(super) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        require_brokers(admin)?;
        let show_progress = |left| terminal::progress(&format!("searching the history, now at offset {left}"));
        let mut history = activity::history::read(admin, &self.query(), &show_progress).await?;
        terminal::end_progress();
        // Each node writes its own changes, so the order of the topic is not quite that of time.
        history.changes.reverse();
        history.changes.shared_sort_by(|a, b| a.at_ms.cmp(&b.at_ms));

        let mut report = Report::new();
        if history.next_offset.is_some() && history.failure.is_none() {
            report.line("(a higher --limit shows older changes)");
        }
        for change in &history.changes {
            print(&mut report, change);
        }
        match history.failure {
            Some(failure) => report.refuse("topic", CHANGE_HISTORY, failure),
            None if history.changes.is_empty() => report.line("no matching changes"),
            None => {}
        }

        report.set("changes", serde_json::to_value(&history.changes).unwrap_or_default());
        report.set("has_more", history.next_offset.is_some());
        crate::usage::tell_unknown(&mut report, history.notes);
        Ok(report)
    }

    fn query(self) -> ChangeQuery {
        let (kind, name) = match (self.topic, self.group) {
            (Some(topic), _) => (Some(kind::TOPIC.to_owned()), Some(topic)),
            (_, Some(group)) => (Some(kind::GROUP.to_owned()), Some(group)),
            _ => (self.kind, self.name),
        };
        let limit = self.limit as usize;
        ChangeQuery {
            kind,
            name,
            user: self.user,
            only_denied: self.denied,
            since_ms: self.since,
            before_offset: None,
            limit,
        }
    }
}

fn print(report: &mut Report, change: &Change) {
    let at = time::format(change.at_ms);
    if change.is_gap() {
        return report.line(format!("{at}  GAP: {}", change.action));
    }

    let mut line = format!("{at}  ");
    if change.outcome != outcome::DONE {
        line += &format!("{}: ", change.outcome.to_uppercase());
    }
    line += &format!("{} {} {}", change.action, change.kind, change.name);
    if let Some(topic) = &change.topic {
        line += &format!(" in topic {topic}");
    }
    line += &format!("  by {}", change.user);
    if !change.address.is_empty() {
        line += &format!(" from {}", change.address);
    }
    if !change.client.is_empty() {
        line += &format!(" ({})", change.client);
    }
    if let Some(service) = &change.reported_by {
        line += &format!(", reported by {service}");
    }
    report.line(line);

    for (key, before, after) in change.differences() {
        report.line(match (before, after) {
            (Some(before), Some(after)) => format!("    {key}: {before} -> {after}"),
            (Some(before), None) => format!("  - {key}: {before}"),
            (None, after) => format!("  + {key}: {}", after.unwrap_or_default()),
        });
    }
}
