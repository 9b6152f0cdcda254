//! The documentation of every key, written from the table: `docs/reference/configuration.md`.

use crate::key::{Acted, DefaultValue, Importance, Key, Scope, Update, Valid};
use crate::table::FAMILIES;

const INTRODUCTION: &str = "\
# Configuration

A node reads a properties file with Apache Kafka's key names. At startup it logs a warning for each key that is unknown
or has no effect, and it exits if a value is invalid. Without a file, the node runs as broker and controller on
localhost and stores its data in `./vltava-data`.

The tables list the keys that take effect. The others are under [Keys without effect](#keys-without-effect).

*Update mode* is `read-only` (needs a restart), `per-broker` (dynamic, for one broker), `cluster-wide` (dynamic, for one
broker or as the default for all) or `dynamic` (topic and group keys). A topic or group key that is not set uses the
first of its fallback keys that has a value.

This page is generated from the key table in `crates/base/config`. To change the page, change the table.
";

const TABLE_HEAD: &str = "\
| Key | Type | Default | Valid values | Update mode | Description |
|---|---|---|---|---|---|
";

const WITHOUT_EFFECT: &str = "
## Keys without effect

Vltava accepts these keys, so that existing Kafka configurations load, but ignores their values.
";

/// The whole page, in Markdown.
pub fn markdown() -> String {
    let mut page = INTRODUCTION.to_owned();
    for family in FAMILIES {
        // A family is a group of related keys. Only its keys that take effect (`Acted::Yes`) get a row. The others are
        // listed at the end, by the reason why they have no effect.
        let rows: String = family.keys.iter().filter(|key| matches!(key.acted_on, Acted::Yes)).map(row).collect();
        if !rows.is_empty() {
            // `words` is the description of a family or of a key.
            page.push_str(&format!("\n## {}\n\n{}\n\n{TABLE_HEAD}{rows}", family.title, family.words));
        }
    }
    page.push_str(WITHOUT_EFFECT);
    page.push_str(&by_reason("Not supported yet", |acted| match acted {
        Acted::NotYet(reason) => Some(reason),
        Acted::Yes | Acted::Inert(_) => None,
    }));
    page.push_str(&by_reason("Not applicable to Vltava", |acted| match acted {
        Acted::Inert(reason) => Some(reason),
        Acted::Yes | Acted::NotYet(_) => None,
    }));
    page
}

/// A section with one table row for each reason that `reason_of` returns, and the names of the keys that have it.
fn by_reason(title: &str, reason_of: fn(Acted) -> Option<&'static str>) -> String {
    let mut groups: Vec<(&str, Vec<String>)> = Vec::new();
    for key in FAMILIES.iter().flat_map(|family| family.keys) {
        let Some(reason) = reason_of(key.acted_on) else { continue };
        match groups.iter().position(|(known, _)| *known == reason) {
            Some(index) => groups[index].1.push(name_with_scope(key)),
            None => groups.push((reason, vec![name_with_scope(key)])),
        }
    }
    let mut section = format!("\n### {title}\n\n| Reason | Keys |\n|---|---|\n");
    for (reason, names) in groups {
        section.push_str(&format!("| {reason} | {} |\n", names.join(", ")));
    }
    section
}

fn name_with_scope(key: &Key) -> String {
    match key.scope {
        Scope::Broker => format!("`{}`", key.name),
        Scope::Topic => format!("`{}` (topic)", key.name),
        Scope::Group => format!("`{}` (group)", key.name),
    }
}

/// One line of a Markdown table, with the columns of `TABLE_HEAD`.
fn row(key: &Key) -> String {
    let allowed = match key.valid {
        Valid::Any => String::new(),
        valid => valid.words(),
    };
    format!(
        "| `{}` | {} | {} | {allowed} | {} | {} |\n",
        key.name,
        key.kind.name(),
        default(key),
        changes(key),
        meaning(key)
    )
}

fn default(key: &Key) -> String {
    match key.default {
        DefaultValue::Is("") => "empty".to_owned(),
        DefaultValue::Is(text) => format!("`{text}`"),
        DefaultValue::Null => "unset".to_owned(),
        DefaultValue::Required => "required".to_owned(),
    }
}

fn changes(key: &Key) -> &'static str {
    match key.update {
        Update::ReadOnly => "read-only",
        Update::PerBroker => "per-broker",
        Update::ClusterWide => "cluster-wide",
        Update::PerResource => "dynamic",
    }
}

/// The key's description, followed by any notes about it.
fn meaning(key: &Key) -> String {
    let mut text = key.words.to_owned();
    // A key's synonyms are the broker keys that it falls back to if it is not set.
    if key.scope != Scope::Broker && !key.synonyms.is_empty() {
        let names: Vec<String> = key.synonyms.iter().map(|synonym| format!("`{}`", synonym.key)).collect();
        text.push_str(&format!(" Fallback: {}.", names.join(", ")));
    }
    if key.importance == Importance::Internal {
        text.push_str(" Internal.");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::keys;

    #[test]
    fn every_key_has_a_row_of_six_cells_or_is_listed_under_its_reason() {
        let page = markdown();
        let (tables, others) = page.split_once(WITHOUT_EFFECT).expect("the last section");
        for key in keys(Scope::Broker).chain(keys(Scope::Topic)).chain(keys(Scope::Group)) {
            let row = row(key);
            assert_eq!(row.matches('|').count(), 7, "{row}");
            assert_eq!(tables.contains(&row), matches!(key.acted_on, Acted::Yes), "{}", key.name);
            if let Acted::NotYet(reason) | Acted::Inert(reason) = key.acted_on {
                let (begin, name) = (format!("| {reason} |"), name_with_scope(key));
                assert!(others.lines().any(|line| line.starts_with(&begin) && line.contains(&name)), "{name}");
            }
        }
    }

    #[test]
    fn row_shows_default_bounds_update_mode_and_effect() {
        let page = markdown();
        assert!(page.contains("| `num.partitions` | int | `1` | at least 1 | read-only | The default number of"));
        assert!(page.contains("| segments are not preallocated | `"));
        assert!(page.contains("Fallback: `log.retention.ms`, `log.retention.minutes`, `log.retention.hours`."));
    }
}
