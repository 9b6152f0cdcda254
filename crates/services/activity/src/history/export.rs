//! The history as a table, for a CSV file.

use traffic::changes::{Change, Values};

/// The columns of [`row`].
pub const COLUMNS: [&str; 15] = [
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
];

/// One entry, not yet quoted. Its values are JSON objects.
pub fn row(change: &Change, time: String) -> [String; 15] {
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
    ]
}
