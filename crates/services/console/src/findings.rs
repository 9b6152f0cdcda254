//! The findings of the `health` crate, as pages show them.

use askama::Template;
use health::finding::{Finding, Severity, some_of};
use health::{ReadError, Style};
use serde::Serialize;

use crate::frame::{Error, fmt};

pub(crate) const STYLE: Style = Style { error: |error| error.to_string(), size: fmt::bytes, progress: |_, _, _| () };

/// The checks whose findings come first, because clients notice them.
const WORST_CHECKS: [&str; 4] = ["no-quorum", "offline", "under-min-isr", "under-replicated"];

/// Findings, the worst first. A template shows them with `{{ findings|safe }}`.
#[derive(Debug, Default, Serialize, Template)]
#[serde(transparent)]
#[template(path = "findings.html")]
pub(crate) struct Findings {
    pub(crate) rows: Vec<Row>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Row {
    pub(crate) is_error: bool,
    check: &'static str,
    pub(crate) problem: String,
    pub(crate) cause: String,
    remedy: String,
    pub(crate) partition_count: usize,
    /// The first few partitions.
    partitions: String,
}

impl Findings {
    pub(crate) fn new(mut findings: Vec<Finding>) -> Findings {
        let rank = |it: &Finding| WORST_CHECKS.iter().position(|check| *check == it.check).unwrap_or(usize::MAX);
        findings.sort_by_key(|it| (it.severity, rank(it)));
        let rows = findings.into_iter().map(|it| Row {
            is_error: it.severity == Severity::Error,
            check: it.check,
            problem: capitalized(&it.problem),
            cause: it.cause,
            remedy: it.remedy,
            partition_count: it.partitions.len(),
            partitions: some_of(&it.partitions),
        });
        Findings { rows: rows.collect() }
    }

    pub(crate) fn has_error(&self) -> bool {
        self.rows.iter().any(|it| it.is_error)
    }

    /// The class that colors a verdict.
    pub(crate) fn tone(&self) -> &'static str {
        match self.rows.first() {
            None => "ok",
            Some(worst) if worst.is_error => "bad",
            Some(_) => "warn",
        }
    }
}

impl Row {
    /// The remedy in pieces. Every second one is a command.
    fn remedy_pieces(&self) -> Vec<String> {
        capitalized(&self.remedy).split('`').map(str::to_owned).collect()
    }
}

pub(crate) fn capitalized(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().into_iter().flat_map(char::to_uppercase).chain(characters).collect()
}

impl From<ReadError> for Error {
    fn from(ReadError { subject, error }: ReadError) -> Error {
        let error = Error::from(error);
        match subject {
            Some(subject) => Error::new(error.status, format!("Cannot read {subject}: {error}")),
            None => error,
        }
    }
}
