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
    // A single eviction is reported for five minutes.
    assert_eq!(wait("producers-evicted"), Some("7m"));
    assert_eq!(wait("truncated-committed"), Some("0s"));
    assert_eq!(wait("records-lost"), Some("0s"));

    for kind in table::all().filter(|it| it.source != Source::Cluster(None)) {
        assert_eq!(wait(kind.name) == Some("0s"), kind.needs_operator, "{}", kind.name);
        // A grace period is only for transient failures.
        assert!(!kind.needs_operator || kind.patience.is_zero(), "{}", kind.name);
    }
}

/// The values of one annotation in all rules.
fn annotations<'r>(rules: &'r str, name: &str) -> Vec<&'r str> {
    let prefix = format!("{name}: '");
    rules.lines().filter_map(|line| line.trim().strip_prefix(prefix.as_str())?.strip_suffix('\'')).collect()
}

#[test]
fn every_alert_names_its_subject_and_has_no_placeholder() {
    let rules = conditions::alert_rules();
    let remedies = table::all().flat_map(|kind| kind.remedy.split('{').skip(1));
    let names: BTreeSet<&str> = remedies.filter_map(|it| Some(it.split_once('}')?.0.trim_end_matches('.'))).collect();
    let summaries = annotations(&rules, "summary");
    assert_eq!(summaries.len(), rules.matches("- alert: ").count());
    assert!(summaries.iter().all(|it| it.contains("$labels.job")), "{summaries:?}");

    for text in summaries.into_iter().chain(annotations(&rules, "description")) {
        for name in &names {
            assert!(!text.contains(&format!("{{{name}}}")) && !text.contains("...}"), "{text}");
            let is_placeholder = |word: &str| word == name.to_uppercase() && word != "URL";
            assert!(!text.split(|it: char| !it.is_ascii_alphabetic()).any(is_placeholder), "{text}");
        }
    }
}

#[test]
fn every_alert_links_to_a_page_and_an_anchor_that_exist() {
    let (rules, list) = (conditions::alert_rules(), conditions::manual());
    let urls = annotations(&rules, "runbook_url");
    assert_eq!(urls.len(), rules.matches("- alert: ").count());

    for url in urls {
        let path = url.strip_prefix("file:///usr/share/doc/vltava/").unwrap();
        let (page, anchor) = path.split_once('#').unwrap_or((path, ""));
        assert!(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..").join(page).is_file(), "{url}");
        let is_listed = page == "docs/reference/conditions.md" && list.contains(&format!("<a id=\"{anchor}\">"));
        assert!(anchor.is_empty() || is_listed, "{url}");
    }
}

/// A drain is rejected if no other broker can take the replicas, or if the node is a static voter. A row knows neither.
#[test]
fn no_remedy_offers_a_drain() {
    for kind in table::all() {
        assert!(!kind.remedy.contains("cluster drain"), "{}", kind.name);
    }
}

/// Stopped workers are the usual cause. But a broker cannot tell a copy of a config topic from the original, and a worker
/// on a copy runs its connectors twice.
#[test]
fn remedy_for_unserved_connectors_starts_only_their_own_workers_and_warns_of_a_copy() {
    let kind = &table::services::CONNECTOR_UNSERVED;
    assert!(kind.remedy.starts_with("start the workers that have run these connectors"), "{}", kind.remedy);
    assert!(kind.remedy.contains("start no worker on a copy"), "{}", kind.remedy);
    assert_eq!(kind.because("").describe("", None, 0).command, "systemctl start vltava-connect");
}

/// Each rule's name, and its expression on one line.
fn expressions(rules: &str) -> Vec<(&str, String)> {
    let of_rule = |rule| {
        let (name, rest) = str::split_once(rule, "\n        expr: ")?;
        let (first, rest) = rest.split_once('\n')?;
        let further = rest.lines().take_while(|line| line.starts_with("          "));
        let lines: Vec<&str> = [first].into_iter().filter(|line| *line != "|").chain(further).map(str::trim).collect();
        Some((name, lines.join(" ")))
    };
    rules.split("\n      - ").skip(1).map(|rule| of_rule(rule).expect("a rule has an expression")).collect()
}

/// A longer expression needs a recording rule for one of its parts.
#[test]
fn expressions_are_short() {
    const MAX_ALERT_LENGTH: usize = 300;
    const MAX_RECORD_LENGTH: usize = 400;
    let rules = conditions::alert_rules();
    for (name, expression) in expressions(&rules) {
        let limit = if name.starts_with("alert: ") { MAX_ALERT_LENGTH } else { MAX_RECORD_LENGTH };
        assert!((1..=limit).contains(&expression.len()), "{name} has {} characters", expression.len());
    }
}

/// Prometheus reports no error for a misspelled series, and the alert never fires.
#[test]
fn every_recorded_series_is_defined_before_its_use_and_is_used() {
    let rules = conditions::alert_rules();
    let mut defined = BTreeSet::new();
    let mut used = BTreeSet::new();
    for (name, expression) in expressions(&rules) {
        let words = expression.split(|it: char| !it.is_ascii_alphanumeric() && it != '_' && it != ':');
        for series in words.filter(|word| word.contains(':')) {
            assert!(series.contains(":vltava_") && defined.contains(series), "{name} uses {series}");
            used.insert(series.to_owned());
        }
        defined.extend(name.strip_prefix("record: ").map(str::to_owned));
    }
    assert_eq!(used, defined);
}

#[test]
fn remedy_that_stops_a_node_warns_of_the_outage() {
    // These stop or restart something else, or a node that serves no client.
    const HARMLESS: &[&str] = &[
        "stop clients",
        "stop the source's producers",
        "stop the applications",
        "stop the worker",
        "restart the group's consumers",
        "restart these clients",
        "vltava connect restart",
        "vltava connect serve",
        "vltava tables serve",
        "stop it; to register it again, start it with `vltava serve",
        "if this cluster was replaced, stop it; otherwise stop the other one",
    ];
    for kind in table::all() {
        let rest = HARMLESS.iter().fold(kind.remedy.to_owned(), |text, harmless| text.replace(harmless, ""));
        let mut words = rest.split(|it: char| !it.is_ascii_alphabetic());
        let stops_node = words.any(|word| matches!(word, "stop" | "restart" | "reboot" | "serve"));
        assert!(!stops_node || rest.contains("take partitions offline"), "{}: {}", kind.name, kind.remedy);
    }
}
