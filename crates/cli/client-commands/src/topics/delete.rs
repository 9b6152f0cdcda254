//! `vltava topics delete NAME…`.

use activity::deletion::{self, Doomed};
use clap::Args;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;
use terminal::question;
use types::ErrorCode;
use vltava_client::Admin;

use super::patterns::{is_pattern, matching, no_match};

/// The default names of the topics in which Connect keeps its state.
const CONNECT_TOPICS: [&str; 3] = ["connect-configs", "connect-offsets", "connect-status"];

/// Delete topics and all their records.
#[derive(Debug, Args)]
#[command(
    after_help = "On a terminal, the command shows the clients and groups of a topic that is in use, and asks first.

Examples:
  vltava topics delete orders
  vltava topics delete orders payments --if-exists
  vltava topics delete '^test-'                 lists the matching topics
  vltava topics delete '^test-' --execute"
)]
pub(crate) struct Delete {
    /// Names of the topics. A name that starts with ^ is a regular expression, and needs --execute.
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Do not fail if the topic does not exist.
    #[arg(long)]
    if_exists: bool,
    /// Delete the topics that a pattern matches. Without it, a command with a pattern only lists them.
    #[arg(long)]
    execute: bool,
    /// Do not ask on a terminal, even if a topic is in use.
    #[arg(short, long)]
    yes: bool,
}

impl Delete {
    pub(crate) async fn run(self, admin: &Admin) -> Result<Report, Failure> {
        let mut report = Report::new();
        let mut topics = Vec::new();
        let names = self.names(admin).await?;
        // Without `--execute`, a command with a pattern only lists its topics.
        if !self.execute && !names.is_empty() && self.topics.iter().any(|topic| is_pattern(topic)) {
            return Ok(list(admin, &names).await);
        }
        if !self.yes && question::can_ask() {
            confirm(admin, &names).await?;
        }

        let mut deleted = Vec::new();
        for (name, outcome) in admin.delete_topics(names).await {
            match outcome {
                Ok(()) => {
                    report.line(format!("{name}: deleted"));
                    topics.push(json!({ "name": name, "deleted": true }));
                    deleted.push(name);
                }
                Err(error) if self.if_exists && error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    report.line(format!("{name}: does not exist"));
                    topics.push(json!({ "name": name, "deleted": false }));
                }
                // The report collects the failure, and the other topics are still reported.
                Err(error) => report.fail("topic", name, &error),
            }
        }
        // An owner is a run of `vltava apply`, or the operator, that manages a topic from a document. This warns if an
        // owner will create a deleted topic again.
        crate::ownership::warn(admin, crate::ownership::TOPIC, deleted).await;
        report.set("topics", Value::Array(topics));
        Ok(report)
    }

    /// The arguments, with each pattern replaced by its topics.
    async fn names(&self, admin: &Admin) -> Result<Vec<String>, Failure> {
        let (patterns, mut names): (Vec<String>, Vec<String>) =
            self.topics.iter().cloned().partition(|topic| is_pattern(topic));
        if patterns.is_empty() {
            return Ok(names);
        }
        let existing = admin.list_topics().await?;
        for pattern in &patterns {
            check_slip(pattern)?;

            // Services keep their state in topics such as `_schemas`, which the brokers do not mark as internal. So
            // only a pattern that starts with `^_` matches them.
            let mut matches = matching(pattern, &existing)?;
            matches.retain(|name| !name.starts_with('_') || pattern.starts_with("^_"));
            for name in matches.extract_if(.., |name| CONNECT_TOPICS.contains(&name.as_str())) {
                terminal::warn(&format!("{name} is kept, because Connect has its state in it; name it to delete it"));
            }
            if matches.is_empty() && !self.if_exists {
                return Err(no_match(pattern));
            }
            names.extend(matches);
        }
        names.sort();
        names.dedup();
        Ok(names)
    }
}

/// The preview of a pattern. If standard output is a terminal, it also shows the clients and groups of each topic, and
/// notes on what is unknown about them.
async fn list(admin: &Admin, names: &[String]) -> Report {
    let preview = match terminal::is_displayed() {
        true => read_users(admin, names).await,
        false => deletion::Preview::default(),
    };

    let mut report = Report::new();
    for name in names {
        match preview.topics.get(name) {
            Some(topic) if topic.is_protected => report.line(format!("{name}: is protected from deletion")),
            Some(topic) if is_at_risk(topic) => {
                let lines = question::section(format!("{name}: would be deleted, and {}", state(topic)), &topic.users);
                for line in lines.iter() {
                    report.line(line);
                }
            }
            _ => report.line(format!("{name}: would be deleted")),
        }
    }
    for note in preview.notes.iter() {
        report.line(note);
    }
    report.line("nothing was deleted: add --execute to delete these topics");
    report.set("topics", names.iter().map(|name| json!({ "name": name, "deleted": false })).collect::<Value>());
    report
}

/// Whether the deletion may harm a client: the topic was used recently, or the brokers cannot rule that out.
fn is_at_risk(topic: &Doomed) -> bool {
    topic.is_in_use || topic.is_uncertain
}

fn state(topic: &Doomed) -> &'static str {
    if topic.is_in_use { "is in use" } else { "may be in use" }
}

/// Finds the clients and groups that use each topic, and whether it is protected from deletion.
pub(super) async fn read_users(admin: &Admin, names: &[String]) -> deletion::Preview {
    terminal::progress("looking for the topics' clients and groups");
    let preview = deletion::preview(admin, names).await;
    terminal::end_progress();
    preview
}

/// Asks for confirmation if a topic is or may be in use. Fails if the user declines.
async fn confirm(admin: &Admin, names: &[String]) -> Result<(), Failure> {
    let mut preview = read_users(admin, names).await;
    // A protected topic cannot be deleted, so it needs no question.
    preview.topics.retain(|_, topic| !topic.is_protected);
    let Some(subject) = show_users(&preview) else { return Ok(()) };
    question::confirm(&format!("Delete {subject} with all records?"), "nothing was deleted")
}

/// Shows the users of the topics, if one is or may be in use. Returns what a question then calls the topics.
/// `None` means that no topic is at risk, so no question is needed.
pub(super) fn show_users(preview: &deletion::Preview) -> Option<String> {
    let (at_risk, others): (Vec<_>, Vec<_>) = preview.topics.iter().partition(|(_, topic)| is_at_risk(topic));
    let (first, _) = at_risk.first()?;

    for (name, topic) in &at_risk {
        question::show(&question::section(format!("{name} {}", state(topic)), &topic.users));
    }
    question::show(&preview.notes);
    if !others.is_empty() {
        let others: Vec<&str> = others.iter().map(|(name, _)| name.as_str()).collect();
        question::show(&[format!("no recent use is known of {}", others.join(", "))]);
    }
    Some(match preview.topics.len() {
        1 => terminal::visible(first),
        count => format!("{count} topics"),
    })
}

/// Rejects a pattern such as `^p*`, which looks like a prefix and matches every name.
fn check_slip(pattern: &str) -> Result<(), Failure> {
    // No topic's name is empty or has a line break, so a pattern that matches both requires nothing of a name.
    let matches_all = regex::Regex::new(pattern).is_ok_and(|regex| regex.is_match("\n") && regex.is_match(""));
    if matches_all && !["^", "^.*"].contains(&pattern) {
        let reason = "because `*` also allows no repetition; leave it out for a prefix, or use '^.*' for all topics";
        return Err(Failure::usage(format!("'{pattern}' matches every topic, {reason}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pattern_that_matches_every_name_by_a_slip_is_rejected() {
        assert_eq!(["^p*", "^p", "^p.*", "^.*", "^"].map(|it| check_slip(it).is_ok()), [false, true, true, true, true]);
    }
}
