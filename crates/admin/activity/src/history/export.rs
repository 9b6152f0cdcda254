//! The history as a table, for a CSV file.

use activity_reports::changes::{Change, Values};
use types::{SharedSort, TimestampMs};

use super::ChangeHistory;

/// The columns of [`row`].
pub const COLUMNS: [&str; 16] = [
    "time",
    "user",
    "address",
    "client",
    "action",
    "kind",
    "name",
    "topic",
    "outcome",
    "before",
    "after",
    "reported_by",
    "claimed_user",
    "node",
    "id",
    "replaces_all",
];

/// Takes the entries out of a history, the oldest first, and appends a gap for each reason why some may be missing.
/// A gap is an entry that states such a reason, which keeps it in the file after the warnings are gone. `limit_note` is
/// the reason if the query's limit has ended the search.
pub fn take_entries(history: &mut ChangeHistory, limit_note: &str, now_ms: TimestampMs) -> Vec<Change> {
    let mut entries = std::mem::take(&mut history.changes);
    // The history has the newest first. Each node writes its own changes, so that order is not quite that of time.
    entries.reverse();
    entries.shared_sort_by_key(|entry| entry.at_ms);

    // `next_offset` is set if the limit has ended the search. `notes` describe the changes that are not recorded at
    // all.
    let early_end_cause = history.failure.as_deref().or(history.next_offset.map(|_| limit_note));
    let causes = history.notes.iter().map(String::as_str).chain(early_end_cause);
    entries.extend(causes.map(|cause| Change::gap(cause, now_ms)));
    entries
}

/// The cells of one entry in the order of `COLUMNS`, not yet quoted. `time` is its time, formatted by the caller.
pub fn row(change: &Change, time: String) -> [String; 16] {
    // `before` has the values that the change replaced, and `after` those that it set or tried to set. Each cell is a
    // JSON object, or empty.
    let json = |values: &Values| if values.is_empty() { None } else { serde_json::to_string(values).ok() };
    [
        time,
        change.user.clone(),
        change.address.clone(),
        change.client.clone(),
        change.action.clone(),
        change.kind.clone(),
        change.name.clone(),
        change.topic.clone().unwrap_or_default(),
        change.outcome.clone(),
        json(&change.before).unwrap_or_default(),
        json(&change.after).unwrap_or_default(),
        change.reported_by.clone().unwrap_or_default(),
        change.claimed_user.clone().unwrap_or_default(),
        change.node.to_string(),
        change.id.clone(),
        change.replaces_all.to_string(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_export_ends_with_a_gap_for_a_failed_read_or_a_limit() {
        for (failure, expected) in [(Some("corrupt batch"), "corrupt batch"), (None, "too many")] {
            let changes = vec![Change::new("delete", "topic", "t")];
            let failure = failure.map(str::to_owned);
            let mut history = ChangeHistory { changes, next_offset: Some(7), failure, ..ChangeHistory::default() };
            assert_eq!(take_entries(&mut history, "too many", 5)[1..], [Change::gap(expected, 5)]);
        }
    }
}
