//! What repairs a table that differs from its topic or its source.
//!
//! The cause of a difference is stored in the table as text, which ends with its remedy if it has one. This module
//! writes the remedies and recognizes them. It must keep recognizing those that earlier releases have stored.

const SNAPSHOT_COMMAND: &str = "vltava connect snapshot ";
const REBUILD_COMMAND: &str = "`vltava tables rebuild";
/// A cause with one of these phrases needs a new snapshot of the source table.
const SNAPSHOT_PHRASES: [&str; 3] = ["snapshot of the source", "new snapshot", "of a snapshot"];

/// The remedy for large values that may be outdated.
pub(crate) const OUTDATED_VALUES_REMEDY: &str = "a new snapshot of the source table repairs the rows";
/// The remedy for a changed schema of the keys.
pub(crate) const CHANGED_KEYS_REMEDY: &str = "it needs a new snapshot of the source";
/// The remedy for change events without a key.
pub(crate) const KEYLESS_REMEDY: &str =
    "give the source table a primary key or set the connector's `message.key.columns`, and take a new snapshot";

/// The remedy for rows that a snapshot has missed. `arguments` are the connector and the source table.
pub(crate) fn snapshot_remedy(arguments: &str) -> String {
    format!("`{SNAPSHOT_COMMAND}{arguments} --replace --wait` reads them again")
}

/// The remedy for values that may be in the wrong column.
pub(crate) fn rebuild_remedy(topic: &str) -> String {
    format!("{REBUILD_COMMAND} {topic}` writes them again")
}

/// The action that ends a difference.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Repair<'a> {
    /// This command reads the source table again.
    SnapshotCommand(&'a str),
    /// The topic's own records are wrong. Only the connector knows its name and that of the source table.
    Snapshot,
    /// The rows must be written again from the topic.
    Rebuild,
    /// The table must be dropped with its rows.
    Discard,
}

impl<'a> Repair<'a> {
    /// The repair that the cause of a difference asks for.
    pub(crate) fn of(cause: &'a str) -> Repair<'a> {
        if let Some(command) = cause.split('`').find(|part| part.starts_with(SNAPSHOT_COMMAND)) {
            Repair::SnapshotCommand(command)
        } else if SNAPSHOT_PHRASES.iter().any(|phrase| cause.contains(phrase)) {
            Repair::Snapshot
        } else if cause.contains(REBUILD_COMMAND) {
            Repair::Rebuild
        } else {
            Repair::Discard
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_remedy_is_recognized() {
        let command = "vltava connect snapshot shop public.orders --replace --wait";
        assert_eq!(Repair::of(&snapshot_remedy("shop public.orders")), Repair::SnapshotCommand(command));
        for remedy in [OUTDATED_VALUES_REMEDY, CHANGED_KEYS_REMEDY, KEYLESS_REMEDY] {
            assert_eq!(Repair::of(remedy), Repair::Snapshot, "{remedy}");
        }
        assert_eq!(Repair::of(&rebuild_remedy("orders")), Repair::Rebuild);
        assert_eq!(Repair::of("it may have missed tombstones"), Repair::Discard);
    }
}
