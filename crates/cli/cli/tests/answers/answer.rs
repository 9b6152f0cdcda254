//! An answer as its facts and its statements about what is missing, and the rule that compares two answers.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::platform::Fault;
use super::probe::Probe;

/// The JSON fields in which a command or a page says what has failed or is missing.
const STATEMENT_FIELDS: [&str; 8] =
    ["error", "errors", "unknown", "missing", "notes", "failure", "warnings", "hides_clients"];
/// The words with which a line of text does that.
const STATEMENT_WORDS: [&str; 7] =
    ["error", "warning", "are hidden", "unknown", "could not", "failed", "may be incomplete"];
/// The words of an error that denies an object's existence.
const ABSENCE_WORDS: [&str; 3] = ["does not exist", "not found", "has no"];
/// The fields that really lose values when a node stops. If it has led the quorum, the new leader has no time for it.
const SHRINKING_FIELDS: [&str; 2] = ["isr", "last_caught_up_ms"];
/// The numbers that can grow with each ACL.
const ACL_COUNTS: [&str; 2] = ["/listing/total", "/memory_budget/limits/vltava.metadata.memory.bytes"];

#[derive(Clone, Debug, Default)]
pub(super) struct Answer {
    /// An exit code, or an HTTP status.
    pub(super) status: i32,
    /// How often each value occurs at each path. The paths have no indices, so the order of a list does not count.
    values: BTreeMap<(String, String), usize>,
    /// How many values other than null each path has.
    paths: BTreeMap<String, usize>,
    statements: BTreeSet<String>,
}

impl Answer {
    /// `diagnostics` is a command's standard error.
    pub(super) fn new(status: i32, body: &str, diagnostics: &str) -> Answer {
        let mut answer = Answer { status, ..Answer::default() };
        let document: Option<Value> = serde_json::from_str(body).ok();
        match &document {
            Some(document) => answer.add_value("", document),
            None => body.lines().for_each(|line| answer.add_line(line)),
        }

        // A program that reads a report does not see the warnings, so only the document counts.
        if document.is_none_or(|document| document.get("errors").is_none()) {
            answer.statements.extend(diagnostics.lines().filter(|line| is_statement(line)).map(str::to_owned));
        }
        answer
    }

    fn add_line(&mut self, line: &str) {
        if is_statement(line) {
            self.statements.insert(line.to_owned());
        } else {
            self.add_fact("line", line.to_owned());
        }
    }

    fn add_value(&mut self, path: &str, value: &Value) {
        let is_statement = path.split('/').any(|field| STATEMENT_FIELDS.contains(&field)) || path == "/message"
            // Why a record is not decoded, and a dependent whose name is hidden.
            || path.ends_with("/value/reason")
            || value.as_str().is_some_and(|text| text.contains("that you may not describe"));
        match value {
            Value::Null => {}
            Value::Array(items) => items.iter().for_each(|item| self.add_value(path, item)),
            Value::Object(fields) => {
                fields.iter().for_each(|(name, field)| self.add_value(&format!("{path}/{name}"), field));
            }
            _ if is_statement => {
                self.statements.insert(value.to_string());
            }
            _ => self.add_fact(path, value.to_string()),
        }
    }

    fn add_fact(&mut self, path: &str, value: String) {
        *self.paths.entry(path.to_owned()).or_default() += 1;
        *self.values.entry((path.to_owned(), value)).or_default() += 1;
    }

    /// The facts that both have, and the statements of either.
    pub(super) fn common_with(mut self, other: &Answer) -> Answer {
        for (fact, count) in &mut self.values {
            *count = other.values.get(fact).map_or(0, |other| (*other).min(*count));
        }
        for (path, count) in &mut self.paths {
            *count = other.paths.get(path).map_or(0, |other| (*other).min(*count));
        }
        self.statements.extend(other.statements.iter().cloned());
        self
    }

    /// Whether this answer has a larger number at the path.
    fn exceeds(&self, path: &str, number: &str) -> bool {
        let Ok(number) = number.parse::<u64>() else { return false };
        self.values.keys().any(|(own_path, own)| own_path == path && own.parse().is_ok_and(|own: u64| own > number))
    }

    /// The facts of this answer that `other` lacks.
    fn dropped_in(&self, other: &Answer, fault: &Fault) -> Vec<String> {
        let mut dropped = Vec::new();
        for (path, count) in &self.paths {
            let may_shrink = *fault == Fault::StoppedBroker && path.split('/').any(|it| SHRINKING_FIELDS.contains(&it));
            let left = other.paths.get(path).copied().unwrap_or(0);
            if left < *count && !may_shrink {
                dropped.push(format!("{} of {count} values at {path}", count - left));
            }
        }

        // Without a broker, the true values are different ones.
        if *fault != Fault::StoppedBroker {
            let changed = self.values.iter().filter(|(fact, count)| other.values.get(*fact).unwrap_or(&0) < *count);
            // The ACL that denies a permission is itself counted.
            let counts_acls = |path: &str| matches!(fault, Fault::Denied(..)) && ACL_COUNTS.contains(&path);
            let changed = changed.filter(|((path, value), _)| !(counts_acls(path) && other.exceeds(path, value)));
            dropped.extend(changed.map(|((path, value), _)| format!("{path}={value:.120}")));
        }
        dropped
    }
}

fn is_statement(line: &str) -> bool {
    STATEMENT_WORDS.iter().any(|word| line.contains(word))
}

/// How the answer under a fault breaks the rule, if it does.
pub(super) fn violation(probe: &Probe, whole: &Answer, faulted: &Answer, fault: &Fault) -> Option<String> {
    let report = |problem: String| Some(format!("{fault:?}: `{}` {problem}", probe.line));
    if probe.is_guard() && faulted.status == 0 {
        return report("has passed, although it refuses when it can look".to_owned());
    }

    // Kafka's ACLs hide an object from a principal that may not describe it. Only a probe that names it can miss it.
    if fault.hidden_name().is_some_and(|name| !probe.line.contains(name)) {
        return None;
    }

    let new_statements: Vec<&String> = faulted.statements.difference(&whole.statements).collect();
    let denies_existence = |statement: &&String| ABSENCE_WORDS.iter().any(|words| statement.contains(words));
    let has_failed = faulted.status != whole.status;
    if has_failed && (faulted.status == 404 || new_statements.iter().any(denies_existence)) {
        return report(format!("says that there is none: {new_statements:?}"));
    }

    // A failed check explains itself in its findings.
    let says_why = !new_statements.is_empty() || (has_failed && faulted.status == 3);
    let dropped = whole.dropped_in(faulted, fault);
    if says_why || (dropped.is_empty() && !has_failed) {
        return None;
    }
    report(format!("has the status {}, and silently lacks {:?}", faulted.status, &dropped[..dropped.len().min(5)]))
}

#[test]
fn rule_accepts_only_whole_answers_and_those_that_say_what_is_missing() {
    let probe = Probe::parse("0 vltava topics describe orders --json").unwrap();
    let whole = Answer::new(0, r#"{"configs": {"a": 1}, "isr": [1, 2], "errors": []}"#, "");
    let passes = |status, body: &str, diagnostics: &str| {
        violation(&probe, &whole, &Answer::new(status, body, diagnostics), &Fault::Unreachable).is_none()
    };

    assert!(passes(0, r#"{"configs": {"a": 1, "b": 2}, "isr": [2, 1], "errors": []}"#, ""));
    assert!(passes(0, r#"{"isr": [1, 2], "errors": [], "unknown": ["the settings could not be read"]}"#, ""));
    assert!(passes(1, r#"{"error": "timed out"}"#, ""));

    assert!(!passes(0, r#"{"configs": {}, "isr": [1, 2], "errors": []}"#, ""));
    assert!(!passes(0, r#"{"configs": {"a": 0}, "isr": [1, 2], "errors": []}"#, ""));
    assert!(!passes(0, r#"{"configs": null, "isr": [1, 2], "errors": []}"#, "warning: only a person sees this"));
    assert!(!passes(1, r#"{"error": "the topic does not exist"}"#, ""));
}
