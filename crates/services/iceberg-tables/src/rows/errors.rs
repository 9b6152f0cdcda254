//! Notices that rows keep having errors, and finds the declaration that would end them.
//!
//! A *declaration* is an entry of the topic's `vltava.table.columns`, which sets the column type of a field.

use conditions::Condition;
use conditions::table::tables::{TABLE_COLUMN_ERRORS, TABLE_FULL, TABLE_RECORD_ERRORS};
use config::table_options::{ColumnType, DeclaredColumn};
use iceberg::{Field, Kind};
use serde::{Deserialize, Serialize};

use super::evolve::MAX_COLUMNS;
use super::sources;
use crate::topics::Topic;

/// This many errors are reported, unless [`MAX_GAP_ROWS`] rows without one come between them.
const MIN_ERRORS: u32 = 10;
const MAX_GAP_ROWS: u64 = 100;
const MAX_STREAKS: usize = 8;
const MAX_CAUSE_BYTES: usize = 400;

/// What an error is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Problem {
    /// The path of a field in JSON. A string column can hold any of its values.
    Column(Vec<String>),
    /// The same with a wider type for its numbers.
    Number(Vec<String>, String),
    /// The path of the field with the most columns, the type of its members as a map's values, and the number of lists
    /// around that map.
    Full(Vec<String>, String, usize),
    /// The whole record, and no single column.
    Record,
}

impl Problem {
    /// `path` leads to a column whose value does not fit. `number` is the type that would hold it, if it is a number.
    /// The problem is a `Number` if a wider numeric column would hold the value, and otherwise a `Column`.
    pub(super) fn in_column(path: &[&Field], number: Option<Kind>) -> Problem {
        // A declaration names the members of structs. It replaces a list or a map of other values as a whole.
        let is_member = |index: &usize| *index == 0 || path[index - 1].kind == Kind::Struct;
        let members: Vec<&Field> = (0..path.len()).filter(is_member).map(|index| path[index]).collect();
        let wider = match (members.last().map(|column| column.kind), number) {
            (Some(Kind::Int), Some(Kind::Long)) => Kind::Long,
            (Some(Kind::Int | Kind::Long | Kind::Float), Some(Kind::Double)) => Kind::Double,
            _ => return Problem::Column(source_names(&members)),
        };
        Problem::Number(source_names(&members), wider.name())
    }

    /// The problem of a table that has reached its limit on columns. It finds the field that should be declared as a
    /// map.
    pub(super) fn full(root: &Field) -> Problem {
        let mut path = Vec::new();
        let mut lists = 0;
        let mut parent = root;
        // This descends into the child that has more than half of the columns, as long as there is one.
        while let Some(child) = parent.children.iter().find(|child| 2 * child.columns.len() > parent.columns.len()) {
            if parent.kind == Kind::Struct {
                path.push(child);
            }
            lists = if parent.kind == Kind::List { lists + 1 } else { 0 };
            parent = child;
        }
        // Members with one type keep it. The others become JSON text.
        let first = parent.children.first().map(|child| child.kind).filter(|kind| !kind.is_nested());
        let common = first.filter(|kind| parent.children.iter().all(|child| child.kind == *kind));
        Problem::Full(source_names(&path), common.unwrap_or(Kind::String).name(), lists)
    }
}

/// The names that the records use for the fields of a path, which can differ from those of the columns.
fn source_names(path: &[&Field]) -> Vec<String> {
    path.iter().map(|field| sources::source_name(field).into_owned()).collect()
}

/// A problem that is reported. It is committed with the offsets, so it outlives the writer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredReport", into = "StoredReport")]
pub(crate) struct Report {
    problem: Problem,
    /// The first error.
    pub(crate) cause: String,
}

/// The stored form of a `Report`. Earlier releases read it too: they ignore further fields, but fail at another variant
/// or a longer tuple.
#[derive(Serialize, Deserialize)]
struct StoredReport {
    problem: StoredProblem,
    cause: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    number_type: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lists: Option<usize>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StoredProblem {
    Column(Vec<String>),
    Full(Vec<String>, String),
    Record,
}

impl From<Report> for StoredReport {
    fn from(report: Report) -> StoredReport {
        let (problem, number_type, lists) = match report.problem {
            Problem::Column(path) => (StoredProblem::Column(path), None, None),
            Problem::Number(path, kind) => (StoredProblem::Column(path), Some(kind), None),
            Problem::Full(path, value, lists) => (StoredProblem::Full(path, value), None, Some(lists)),
            Problem::Record => (StoredProblem::Record, None, None),
        };
        StoredReport { problem, cause: report.cause, number_type, lists }
    }
}

impl From<StoredReport> for Report {
    fn from(stored: StoredReport) -> Report {
        let problem = match (stored.problem, stored.number_type) {
            (StoredProblem::Column(path), None) => Problem::Column(path),
            (StoredProblem::Column(path), Some(kind)) => Problem::Number(path, kind),
            (StoredProblem::Full(path, value), _) => Problem::Full(path, value, stored.lists.unwrap_or(0)),
            (StoredProblem::Record, _) => Problem::Record,
        };
        Report { problem, cause: stored.cause }
    }
}

impl Report {
    /// The condition that reports this problem to the operator. Its `key` names the field, and `setting` is the topic
    /// setting that its remedy suggests.
    pub(crate) fn condition(&self, topic: &Topic) -> Condition {
        // The suggested setting keeps the existing declarations, except those that contain the path or lie within it.
        let setting = |path: &[String], kind: ColumnType| {
            let is_apart =
                |declared: &&DeclaredColumn| !declared.path.starts_with(path) && !path.starts_with(&declared.path);
            let mut columns: Vec<String> =
                topic.options.columns.iter().filter(is_apart).map(ToString::to_string).collect();
            columns.push(DeclaredColumn { path: path.to_vec(), kind }.to_string());
            format!("vltava.table.columns={}", columns.join(", "))
        };
        let condition = match &self.problem {
            Problem::Record => TABLE_RECORD_ERRORS.because(&self.cause),
            Problem::Column(path) => {
                let setting = setting(path, ColumnType::Primitive(Kind::String.name()));
                TABLE_COLUMN_ERRORS.because(&self.cause).key(path.join(".")).with("setting", setting)
            }
            Problem::Number(path, kind) => {
                let setting = setting(path, ColumnType::Primitive(kind.clone()));
                TABLE_COLUMN_ERRORS.because(&self.cause).key(path.join(".")).with("setting", setting)
            }
            // The top level cannot be declared as a map, so the only remedy is to store the raw values.
            Problem::Full(path, ..) if path.is_empty() => {
                TABLE_FULL.because(&self.cause).key("the top level").with("setting", "vltava.table.format=bytes")
            }
            // A map takes any number of members without new columns. It is wrapped in the lists that enclose it in the
            // records.
            Problem::Full(path, value, lists) => {
                let map = ColumnType::Map(Box::new(ColumnType::Primitive(value.clone())));
                let setting = setting(path, (0..*lists).fold(map, |element, _| ColumnType::List(Box::new(element))));
                TABLE_FULL.because(&self.cause).key(path.join(".")).with("setting", setting)
            }
        };
        condition.topic(&topic.name)
    }
}

/// The errors with one problem that have followed each other within `MAX_GAP_ROWS` rows.
struct Streak {
    report: Report,
    errors: u32,
    last_row: u64,
}

impl Streak {
    /// A table stays full, however rare new fields are.
    fn is_lasting(&self) -> bool {
        matches!(self.report.problem, Problem::Full(..))
    }
}

/// The recent errors of one table.
#[derive(Default)]
pub(crate) struct Errors {
    rows: u64,
    streaks: Vec<Streak>,
}

impl Errors {
    /// Continues the reports of the last commit.
    pub(crate) fn new(reports: &[Report], root: &Field) -> Errors {
        let streaks = reports.iter().map(|report| Streak { report: report.clone(), errors: MIN_ERRORS, last_row: 0 });
        // Another engine may have dropped columns.
        // So a report of a full table is kept only if the table is still full.
        let streaks = streaks.filter(|streak| !streak.is_lasting() || root.columns.len() >= MAX_COLUMNS);
        Errors { rows: 0, streaks: streaks.collect() }
    }

    #[inline]
    pub(super) fn count_row(&mut self) {
        self.rows += 1;
    }

    /// Counts an error in the current row. Beyond `MAX_STREAKS`, a new problem is ignored unless the table is full.
    #[cold]
    pub(crate) fn note(&mut self, problem: Problem, cause: &str) {
        self.forget_old();
        if let Some(streak) = self.streaks.iter_mut().find(|streak| streak.report.problem == problem) {
            streak.errors = streak.errors.saturating_add(1);
            streak.last_row = self.rows;
        } else if self.streaks.len() < MAX_STREAKS || matches!(problem, Problem::Full(..)) {
            let cause = cause[..cause.floor_char_boundary(MAX_CAUSE_BYTES)].to_owned();
            self.streaks.push(Streak { report: Report { problem, cause }, errors: 1, last_row: self.rows });
        }
    }

    fn forget_old(&mut self) {
        self.streaks.retain(|streak| streak.is_lasting() || self.rows - streak.last_row < MAX_GAP_ROWS);
    }

    /// The problems to report now: a full table, and those with a streak of at least `MIN_ERRORS` errors.
    pub(crate) fn reports(&mut self) -> Vec<Report> {
        self.forget_old();
        let due = self.streaks.iter().filter(|streak| streak.is_lasting() || streak.errors >= MIN_ERRORS);
        due.map(|streak| streak.report.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_problem_has_the_form_that_earlier_releases_read() {
        let path = || vec!["a".to_owned()];
        for (problem, earlier) in [
            (Problem::Column(path()), json!({"column": ["a"]})),
            (Problem::Number(path(), "double".to_owned()), json!({"column": ["a"]})),
            (Problem::Full(path(), "long".to_owned(), 2), json!({"full": [["a"], "long"]})),
            (Problem::Record, json!("record")),
        ] {
            let report = Report { problem, cause: "c".to_owned() };
            let stored = serde_json::to_value(&report).unwrap();
            assert_eq!(stored["problem"], earlier);
            assert_eq!(serde_json::from_value::<Report>(stored).unwrap(), report);
            assert!(serde_json::from_value::<Report>(json!({"problem": earlier, "cause": "c"})).is_ok());
        }
    }
}
