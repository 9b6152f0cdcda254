//! Which runbook of the manual handles a condition or an alert.

/// The pages in `docs/how-to`, and the names that lead to each.
const RUNBOOKS: &[(&str, &[&str])] = &[
    ("replace-a-machine", &["broker-down", "node-down"]),
    ("replace-a-disk", &["disk-failed", "hung-disk"]),
    ("full-disk", &["disk-low", "disk-full", "full-disk"]),
    (
        "bucket-outage",
        &[
            "store-failing",
            "denied-store",
            "backup-behind",
            "tiering-stalled",
            "diskless-backlog",
            "store-cleanup-failing",
        ],
    ),
    ("repair-the-quorum", &["no-quorum"]),
    ("power-cut", &["corrupt-journal"]),
    ("rotate-certificates", &["certificate-expiring"]),
    ("fail-over", &["mirror-stalled"]),
    ("lagging-group", &["group-lagging", "share-window-blocked"]),
];

/// The runbook's path below `docs`. Without one, the condition's entry in the reference has the remedy.
pub fn page(name: &str) -> Option<String> {
    RUNBOOKS.iter().find(|(_, names)| names.contains(&name)).map(|(page, _)| format!("how-to/{page}.md"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_a_condition_or_an_alert() {
        for name in RUNBOOKS.iter().flat_map(|(_, names)| names.iter().copied()) {
            assert!(crate::table::kind(name).is_some() || matches!(name, "node-down" | "group-lagging"), "{name}");
        }
    }
}
