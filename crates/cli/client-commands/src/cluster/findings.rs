//! How the findings of a check are printed, and the exit codes of the `cluster` subcommands.

use std::io;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
pub(super) use health::finding::{Finding, Severity, named, some_of};
use health::problems::{self, runbook};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, time};
use tokio::time::Instant;
use types::SharedSort;
use vltava_client::Admin;

use super::progress::{self, counted};

/// The command ran, and a check failed or the plan is impossible. Nothing was changed.
const REJECTED: u8 = 3;
/// SIGINT or SIGTERM ended the command while replicas were moving. Shells use this code for Ctrl-C.
const INTERRUPTED: u8 = 130;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// A report and the exit code that goes with it.
pub(super) struct Outcome {
    report: Report,
    /// `None` leaves the exit code to the report.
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

    /// Makes the report name everything that this client could not read.
    pub(super) fn read_by(self, admin: &Admin) -> Outcome {
        Outcome { report: self.report.read_by(admin), ..self }
    }

    pub(super) fn print(self, as_json: bool) -> io::Result<ExitCode> {
        let printed = self.report.print(as_json)?;
        Ok(self.code.map_or(printed, ExitCode::from))
    }
}

fn document(finding: &Finding) -> Value {
    let partitions = finding.partitions.iter().map(|key| json!({ "topic": *key.topic, "partition": key.partition }));
    let mut document = json!({
        "severity": finding.severity.name(), "check": finding.check, "problem": finding.problem, "cause": finding.cause,
        "remedy": finding.remedy, "nodes": finding.nodes, "partitions": partitions.collect::<Vec<_>>(),
    });
    // Conditions are the problems that nodes have raised, on which this finding is based.
    if !finding.conditions.is_empty() {
        document["since_ms"] = json!(finding.since_ms());
        document["conditions"] = json!(finding.conditions);
    }
    document
}

pub(super) fn has_error(findings: &[Finding]) -> bool {
    findings.iter().any(|finding| finding.severity == Severity::Error)
}

/// Adds the findings to the text and to the document, errors first.
pub(super) fn add(report: &mut Report, findings: &[Finding]) {
    let sorted = errors_first(findings);
    for finding in &sorted {
        report.line(format!("{}: {}", finding.severity.name(), finding.problem));
        describe(report, finding);
    }
    report.set("findings", sorted.iter().map(document).collect::<Vec<_>>());
}

/// Like `add`, but the text has one entry for each root cause, with the findings that follow from it as its effects.
/// The JSON document keeps all findings, and its `problems` refer to them by index.
fn add_by_cause(report: &mut Report, findings: &[Finding]) {
    let sorted = errors_first(findings);
    let mut documents = Vec::new();
    // Here, a problem is the finding that is a root cause, with its effects. Both are indexes into `sorted`. A
    // finding's own fields `problem` and `cause` are texts: what is wrong, and why. Its `check` is a stable name for
    // scripts.
    for problem in problems::group(&sorted) {
        let cause = &sorted[problem.cause];
        // The page of the manual on what to do about this check, if there is one.
        let runbook = runbook(cause.check);
        // A problem has the worst severity and the worst impact on clients among its cause and its effects.
        report.line(format!("{}: {}", problem.severity.name(), cause.problem));
        report.line(format!("  clients  {}", problem.clients.describe()));
        describe(report, cause);
        if let Some(page) = &runbook {
            report.line(format!("  runbook  {page}"));
        }

        // An effect shows its own cause only if that adds something, and its own remedy only if that works without
        // repairing the problem.
        let with_cause = problem.effects_with_own_cause(&sorted);
        let with_remedy = problem.effects_with_own_remedy(&sorted);
        for index in &problem.effects {
            let effect = &sorted[*index];
            let partitions = affected(effect).map(|text| format!(" ({text})")).unwrap_or_default();
            report.line(format!("  effect   {}{partitions}", effect.problem));
            if with_cause.contains(index) {
                report.line(format!("           cause: {}", effect.cause));
            }
            if with_remedy.contains(index) {
                report.line(format!("           remedy: {}", effect.remedy));
            }
        }
        documents.push(json!({
            "severity": problem.severity.name(), "check": cause.check, "problem": cause.problem, "runbook": runbook,
            "finding": problem.cause, "effects": problem.effects, "effects_with_remedy": with_remedy,
            "clients": problem.clients.name(),
        }));
    }
    report.set("findings", sorted.iter().map(document).collect::<Vec<_>>());
    report.set("problems", documents);
}

fn errors_first(findings: &[Finding]) -> Vec<Finding> {
    let mut sorted = findings.to_vec();
    // `Error` is the lowest severity in this order.
    sorted.shared_sort_by_key(|finding| finding.severity);
    sorted
}

fn describe(report: &mut Report, finding: &Finding) {
    if let Some(partitions) = affected(finding) {
        report.line(format!("  affects  {partitions}"));
    }
    if let Some(since_ms) = finding.since_ms() {
        report.line(format!("  since    {}", time::format(since_ms)));
    }
    report.line(format!("  cause    {}", finding.cause));
    report.line(format!("  remedy   {}", finding.remedy));
}

fn affected(Finding { partitions, .. }: &Finding) -> Option<String> {
    (!partitions.is_empty()).then(|| format!("{}: {}", counted(partitions.len(), "partition"), some_of(partitions)))
}

/// The flags of the subcommands that only check.
#[derive(Debug, Args)]
pub(super) struct CheckFlags {
    /// Repeat the check until it passes, for at most this long.
    #[arg(long, value_name = "SECONDS", default_value_t = 0, value_parser = terminal::parse::seconds::<u32>)]
    wait: u32,
    /// Fail on warnings too.
    #[arg(long)]
    strict: bool,
    /// The checks whose findings do not count. Only `health` offers this, because the others decide what is safe.
    #[arg(skip)]
    pub(super) ignore: Vec<String>,
    /// Lists effects under their cause. The other checks find what a change would break, and not what is broken.
    #[arg(skip)]
    pub(super) groups_by_cause: bool,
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
        admin: &Admin,
        verdict: Verdict,
        check: impl AsyncFn() -> Result<Vec<Finding>, Failure>,
    ) -> Result<Outcome, Failure> {
        self.run_with_figures(admin, verdict, async || Ok((check().await?, Report::new()))).await
    }

    /// The same for a check that also reports figures, which precede its findings.
    pub(super) async fn run_with_figures(
        &self,
        admin: &Admin,
        verdict: Verdict,
        check: impl AsyncFn() -> Result<(Vec<Finding>, Report), Failure>,
    ) -> Result<Outcome, Failure> {
        let began = Instant::now();
        let (findings, mut report) = loop {
            // Only the last attempt is reported, so forget the reads that failed in earlier ones.
            admin.unknowns().clear();
            let result = check().await;
            // `None` if the check has passed. A check that could not run is repeated too.
            let reason = match &result {
                Ok((findings, _)) => self.blocker(findings).map(|finding| finding.problem.clone()),
                Err(failure) => Some(failure.to_string()),
            };
            let waited = began.elapsed().as_secs();
            let limit = u64::from(self.wait);
            let Some(reason) = reason.filter(|_| waited < limit) else { break result? };
            progress::show(waited, limit, &format!("waiting: {reason}"));
            // The pause is a twentieth of the time waited so far, between 250 ms and 5 s.
            tokio::time::sleep(RETRY_INTERVAL.max(began.elapsed() / 20).min(20 * RETRY_INTERVAL)).await;
        };

        let has_passed = self.blocker(&findings).is_none();
        match self.groups_by_cause {
            true => add_by_cause(&mut report, &findings),
            false => add(&mut report, &findings),
        }
        report.line(if has_passed { verdict.passed } else { verdict.failed });
        report.set(verdict.field, has_passed);
        report.set("dry_run", self.dry_run);
        Ok(if has_passed { Outcome::success(report) } else { Outcome::rejected(report) })
    }

    /// The first finding that fails the check: an error, or with `--strict` also a warning, unless its check is
    /// ignored.
    fn blocker<'a>(&self, findings: &'a [Finding]) -> Option<&'a Finding> {
        let mut counted = findings.iter().filter(|finding| !self.ignore.iter().any(|check| check == finding.check));
        counted.find(|finding| self.strict || finding.severity == Severity::Error)
    }
}
