//! The rules for the table's rows, and the files that are generated from them. `UPDATE_DOCS=1` writes those again.
#![allow(clippy::disallowed_methods, reason = "the test reads and writes the source tree")]

use std::collections::BTreeSet;
use std::path::Path;

use conditions::{Source, table};

fn check(name: &str, generate: impl Fn(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(name);
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    let generated = generate(&written);
    if std::env::var("UPDATE_DOCS").is_ok_and(|value| value == "1") {
        return std::fs::write(&path, &generated).expect("the file can be written");
    }
    let difference = generated.lines().zip(written.lines()).find(|(table, file)| table != file);
    assert!(generated == written, "{name} is out of date; UPDATE_DOCS=1 writes it again: {difference:?}");
}

#[test]
fn manual_lists_every_condition() {
    const START: &str = "<!-- Generated from crates/base/conditions/src/table. -->";
    check("docs/reference/conditions.md", |page| {
        let (before, _) = page.split_once(START).expect("the page marks the start of the list");
        format!("{before}{START}\n\n{}\n", conditions::manual().trim_end())
    });
}

#[test]
fn chart_has_the_alert_rules() {
    check("deploy/helm/files/alerts.yaml", |_| conditions::alert_rules());
}

#[test]
fn every_row_has_a_unique_name_a_meaning_and_a_command() {
    let mut names = BTreeSet::new();
    for kind in table::all() {
        let name = kind.name;
        assert!(names.insert(name), "{name} has two rows");
        assert!(name.chars().all(|it| it.is_ascii_lowercase() || it == '-'), "{name}");
        assert!(kind.meaning.ends_with('.') && !kind.meaning.contains('|'), "the meaning of {name}");
        assert!(!kind.because("").describe("", None, 0).command.is_empty(), "the remedy of {name} has no command");
        // The console copies the first command without the words around it.
        assert!(!kind.because("").describe("", None, 0).command.starts_with("rm "), "{name} starts by deleting files");
        assert!(matches!(kind.source, Source::Cluster(_)) || !kind.problem.is_empty(), "{name} has no problem");
    }
}

#[test]
fn alert_waits_unless_only_an_operator_ends_its_condition() {
    let rules = conditions::alert_rules();
    let wait = |name: &str| {
        let rule = rules.split("- alert: ").find(|it| it.contains(&format!("{{condition: {name},")))?;
        rule.lines().find_map(|line| line.trim().strip_prefix("for: "))
    };
    assert_eq!(wait("hung-disk"), Some("2m"));
    assert_eq!(wait("truncated-committed"), Some("0s"));
    assert_eq!(wait("records-lost"), Some("0s"));

    for kind in table::all().filter(|it| it.source != Source::Cluster(None)) {
        assert_eq!(wait(kind.name) == Some("0s"), kind.needs_operator, "{}", kind.name);
        // A patience is for failures that may pass.
        assert!(!kind.needs_operator || kind.patience.is_zero(), "{}", kind.name);
    }
}
