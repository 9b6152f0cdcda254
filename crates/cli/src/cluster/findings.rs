//! What a check has found, how it is printed, and the exit codes of the `cluster` subcommands.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::Instant;
use types::{NodeId, TopicPartition};

use super::progress::{self, counted};
use crate::exit::Failure;
use crate::output::Report;

/// The command ran, and a check failed or the plan is impossible. Nothing was changed.
const REJECTED: u8 = 3;
/// SIGINT or SIGTERM ended the command while replicas were moving. Shells use this code for Ctrl-C.
const INTERRUPTED: u8 = 130;
/// Text output names this many items of a list. JSON output has all of them.
const MAX_NAMED: usize = 5;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A report and the exit code that goes with it.
pub(super) struct Outcome {
    report: Report,
    code: Option<u8>,
}

impl Outcome {
    pub(super) fn success(report: Report) -> Outcome {
        Outcome { report, code: None }
    }

    pub(super) fn rejected(report: Report) -> Outcome {
        Outcome { report, code: Some(REJECTED) }
    }

    pub(super) fn interrupted(report: Report) -> Outcome {
        Outcome { report, code: Some(INTERRUPTED) }
    }

    pub(super) fn print(self, as_json: bool) -> io::Result<ExitCode> {
        let printed = self.report.print(as_json)?;
        Ok(self.code.map_or(printed, ExitCode::from))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Severity {
    Error,
    Warning,
}

/// One problem, with its cause and its remedy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Finding {
    pub(super) severity: Severity,
    /// A stable name for scripts.
    pub(super) check: &'static str,
    pub(super) problem: String,
    pub(super) cause: String,
    pub(super) remedy: String,
    pub(super) nodes: Vec<NodeId>,
    pub(super) partitions: Vec<TopicPartition>,
}

impl Finding {
    pub(super) fn new(severity: Severity, check: &'static str, problem: impl Into<String>) -> Finding {
        let (cause, remedy) = (String::new(), String::new());
        Finding { severity, check, problem: problem.into(), cause, remedy, nodes: Vec::new(), partitions: Vec::new() }
    }

    pub(super) fn error(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Error, check, problem)
    }

    pub(super) fn warning(check: &'static str, problem: impl Into<String>) -> Finding {
        Finding::new(Severity::Warning, check, problem)
    }

    pub(super) fn cause(self, cause: impl Into<String>) -> Finding {
        Finding { cause: cause.into(), ..self }
    }

    pub(super) fn remedy(self, remedy: impl Into<String>) -> Finding {
        Finding { remedy: remedy.into(), ..self }
    }

    pub(super) fn nodes(self, nodes: impl IntoIterator<Item = NodeId>) -> Finding {
        Finding { nodes: nodes.into_iter().collect(), ..self }
    }

    /// Adds the affected partitions. Without any there is no finding.
    pub(super) fn affecting(self, partitions: impl IntoIterator<Item = TopicPartition>) -> Option<Finding> {
        let partitions: Vec<TopicPartition> = partitions.into_iter().collect();
        (!partitions.is_empty()).then_some(Finding { partitions, ..self })
    }

    fn severity_name(&self) -> &'static str {
        match self.severity {
            Severity::Error => "error",
            Severity::Warning => "warning",
        }
    }

    fn document(&self) -> Value {
        let partitions = self.partitions.iter().map(|key| json!({ "topic": *key.topic, "partition": key.partition }));
        json!({
            "severity": self.severity_name(), "check": self.check, "problem": self.problem, "cause": self.cause,
            "remedy": self.remedy, "nodes": self.nodes, "partitions": partitions.collect::<Vec<_>>(),
        })
    }
}

/// `a, b, c, d, e and 3 more`.
pub(super) fn some_of<T: ToString>(items: &[T]) -> String {
    let named = items.iter().take(MAX_NAMED).map(T::to_string).collect::<Vec<_>>().join(", ");
    match items.len().saturating_sub(MAX_NAMED) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// `broker 4`, `brokers 4, 5`.
pub(super) fn named(noun: &str, ids: &[NodeId]) -> String {
    format!("{noun}{} {}", if ids.len() == 1 { "" } else { "s" }, some_of(ids))
}

/// `broker 4 is`, `brokers 4, 5 are`.
pub(super) fn named_are(noun: &str, ids: &[NodeId]) -> String {
    format!("{} {}", named(noun, ids), if ids.len() == 1 { "is" } else { "are" })
}

pub(super) fn has_error(findings: &[Finding]) -> bool {
    findings.iter().any(|it| it.severity == Severity::Error)
}

/// Adds the findings to the text and to the document, errors first.
pub(super) fn add(report: &mut Report, findings: &[Finding]) {
    let mut sorted: Vec<&Finding> = findings.iter().collect();
    sorted.sort_by_key(|it| it.severity);
    for it in &sorted {
        report.line(format!("{}: {}", it.severity_name(), it.problem));
        if !it.partitions.is_empty() {
            report.line(format!(
                "  affects  {}: {}",
                counted(it.partitions.len(), "partition"),
                some_of(&it.partitions)
            ));
        }
        report.line(format!("  cause    {}", it.cause));
        report.line(format!("  remedy   {}", it.remedy));
    }
    report.set("findings", sorted.iter().map(|it| it.document()).collect::<Vec<_>>());
}

/// The flags of the subcommands that only check.
#[derive(Debug, Args)]
pub(super) struct CheckFlags {
    /// Repeat the check until it passes, for at most this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    wait: u32,
    /// Fail on warnings too.
    #[arg(long)]
    strict: bool,
    /// Has no effect, because this command never changes the cluster.
    #[arg(long)]
    dry_run: bool,
}

/// The last line of a check's output, and the boolean field that says the same in JSON.
pub(super) struct Verdict {
    pub(super) field: &'static str,
    pub(super) passed: String,
    pub(super) failed: String,
}

impl CheckFlags {
    /// Runs a check, repeatedly with `--wait`, and reports its last result.
    pub(super) async fn run(
        &self,
        verdict: Verdict,
        check: impl AsyncFn() -> Result<Vec<Finding>, Failure>,
    ) -> Result<Outcome, Failure> {
        let began = Instant::now();
        let findings = loop {
            let result = check().await;
            let reason = match &result {
                Ok(findings) => self.blocker(findings).map(|it| it.problem.clone()),
                Err(failure) => Some(failure.to_string()),
            };
            let (waited, limit) = (began.elapsed().as_secs(), u64::from(self.wait));
            let Some(reason) = reason.filter(|_| waited < limit) else { break result? };
            progress::show(waited, limit, &format!("waiting: {reason}"));
            tokio::time::sleep(RETRY_INTERVAL.max(began.elapsed() / 20).min(20 * RETRY_INTERVAL)).await;
        };
        let has_passed = self.blocker(&findings).is_none();
        let mut report = Report::new();
        add(&mut report, &findings);
        report.line(if has_passed { verdict.passed } else { verdict.failed });
        report.set(verdict.field, has_passed);
        report.set("dry_run", self.dry_run);
        Ok(if has_passed { Outcome::success(report) } else { Outcome::rejected(report) })
    }

    fn blocker<'a>(&self, findings: &'a [Finding]) -> Option<&'a Finding> {
        findings.iter().find(|it| self.strict || it.severity == Severity::Error)
    }
}
