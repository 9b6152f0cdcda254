//! How commands print the use of topics and clients.

use activity::topics::{TopicUsage, Usage, User};
use config::units::format_duration;
use serde_json::{Value, json};
use terminal::output::{Report, Table, size};
use types::TimestampMs;

/// Bytes in a table. They have a unit only on a terminal.
pub(crate) fn bytes_cell(bytes: i64) -> String {
    if !terminal::is_displayed() {
        return bytes.to_string();
    }
    let sign = if bytes < 0 { "-" } else { "" };
    format!("{sign}{}", size::format(bytes.unsigned_abs()))
}

/// "3 min ago", or a dash.
pub(crate) fn ago(at_ms: Option<TimestampMs>, now_ms: TimestampMs) -> String {
    at_ms.map_or_else(|| "-".to_owned(), |at_ms| format!("{} ago", format_duration(now_ms - at_ms)))
}

/// Prints notes about what the command cannot know to standard error, and adds them to the JSON document.
pub(crate) fn print_unknown(report: &mut Report, notes: Vec<String>) {
    for note in &notes {
        terminal::warn(&terminal::visible(note));
    }
    report.set("unknown", notes);
}

/// Adds a topic's use to its document.
/// The brokers know every use since `known_since_ms`. `observed_since_ms` differs only after a crash: since then, they
/// know all uses but those just before it.
pub(crate) fn add_to_document(document: &mut Value, topic: &TopicUsage) {
    document["bytes_in_per_sec"] = topic.rates[0].into();
    document["bytes_out_per_sec"] = topic.rates[1].into();
    document["records_in_per_sec"] = topic.rates[2].into();
    document["growth_bytes_per_day"] = topic.growth_per_day.into();
    document["last_written_ms"] = topic.last.written_ms.into();
    document["last_read_ms"] = topic.last.read_ms.into();
    document["use_known_since_ms"] = topic.known_since_ms.into();
    document["use_observed_since_ms"] = topic.observed_since_ms.unwrap_or(topic.known_since_ms).into();
}

/// Prints the writers and readers of a topic, and adds them to its JSON document. It does nothing for an internal
/// topic, or for one that `usage` lacks because the caller may not describe it or no broker has reported it.
pub(crate) fn print_users(report: &mut Report, document: &mut Value, usage: &Usage, name: &str) {
    let Some(topic) = usage.topics.get(name).filter(|_| !types::is_internal(name)) else { return };
    add_to_document(document, topic);
    document["users"] = topic.users.iter().map(user_document).collect();
    document["omits_users"] = topic.omits_users.into();
    // Dependents are what needs the topic even without traffic, such as a group or a connector.
    document["dependents"] = serde_json::to_value(&topic.dependents).unwrap_or_default();

    let mut table = Table::new(&["USER", "CLIENT ID", "ADDRESS", "LAST WRITE", "LAST READ"]);
    for User { principal, client_id, host, last } in &topic.users {
        let [written, read] = [last.written_ms, last.read_ms].map(|at_ms| ago(at_ms, usage.now_ms));
        table.row([principal.clone(), client_id.clone(), host.clone(), written, read]);
    }
    // A table without rows is replaced with the summary, one line on the topic's last write and last read.
    report.table(&table, &topic.summary(usage.now_ms));
    if topic.omits_users {
        report.line("more clients have used the topic than the brokers remember");
    }
}

fn user_document(user: &User) -> Value {
    json!({
        "user": user.principal, "client_id": user.client_id, "address": user.host,
        "last_written_ms": user.last.written_ms, "last_read_ms": user.last.read_ms,
    })
}
