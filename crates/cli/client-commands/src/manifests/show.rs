//! Prints a plan as a diff or as JSON, and how the run has ended.

use std::process::ExitCode;

use activity::topics::Usage;
use manifests::{Action, Kind, ObjectId, Plan, Step};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, counted, explain};
use terminal::visible;
use vltava_client::Admin;

/// Limit on the objects that one error names, if many fail for the same reason.
const MAX_NAMED: usize = 3;

/// How a run has ended.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Outcome {
    /// A dry run has found no problem.
    Planned,
    /// The plan has a problem, and nothing was changed.
    Rejected,
    /// A request has failed after the changes began.
    Failed,
    Applied,
}

/// Prints the plan as text at once, so that the log of a killed run has it. With `as_json`, it prints nothing, and
/// returns the plan in the report, which `end` prints as one document. A step is what the plan does to one object, and
/// its remarks are notes such as why the object is left alone. Steps without a difference or a remark are left out, and
/// `end` prints those with a problem.
pub(super) async fn plan(admin: &Admin, plan: &Plan, as_json: bool) -> Result<Report, Failure> {
    // `usage.notes` are sentences about what could not be found out.
    let usage = usage(admin, plan).await;
    let mut text = Report::new();
    let mut objects = Vec::new();
    for (id, step) in plan
        .steps
        .iter()
        .filter(|(_, step)| is_valid_or_only_risky(step) && (step.differs() || !step.remarks().is_empty()))
    {
        // A change is risky if, for example, it deletes records or moves keys to other partitions. For such a topic,
        // `verdict` gives a sentence on whether it is in use.
        let used = usage.topics.get(&id.name).filter(|_| is_risky(id, step)).map(|topic| topic.verdict(usage.now_ms));
        match as_json {
            true => objects.push(object(id, step, used)),
            false => add_step(&mut text, id, step, used),
        }
    }

    let mut report = Report::new();
    if as_json {
        report.set("objects", objects);
        report.set("notes", usage.notes);
    } else {
        // `false` prints text instead of JSON.
        text.print(false)?;
        for note in usage.notes.iter() {
            // `visible` escapes control characters.
            terminal::note(&visible(note));
        }
    }
    Ok(report)
}

/// A reviewer needs to see the steps that `--reject-risky` stops.
fn is_valid_or_only_risky(step: &Step) -> bool {
    step.problem.is_none() || step.is_rejected_as_risky
}

/// Whether the step changes a topic in a way that is marked with `!`. Only topics have writers and readers to show.
fn is_risky(id: &ObjectId, step: &Step) -> bool {
    id.kind == Kind::Topic && step.is_risky()
}

/// Who uses the topics that lose records or whose keys move.
async fn usage(admin: &Admin, plan: &Plan) -> Usage {
    let risky = plan.steps.iter().filter(|(id, step)| is_valid_or_only_risky(step) && is_risky(id, step));
    let names: Vec<String> = risky.map(|(id, _)| id.name.clone()).collect();
    if names.is_empty() {
        return Usage::default();
    }
    activity::topics::with_users(admin, &names).await.unwrap_or_else(|error| {
        let mut usage = Usage::default();
        usage.notes.push(format!("the topics' writers and readers are unknown: {}", explain(&error)));
        usage
    })
}

fn sign_and_verb(action: Action) -> (char, &'static str) {
    match action {
        Action::Keep => ('=', "keep"),
        Action::Create => ('+', "create"),
        Action::Change => ('~', "change"),
        Action::Remove => ('-', "remove"),
    }
}

/// Adds a step as a diff. `used` says whether its topic is in use.
fn add_step(text: &mut Report, id: &ObjectId, step: &Step, used: Option<String>) {
    text.line(format!("{} {id}", sign_and_verb(step.action).0));
    for line in step.lines() {
        text.line(format!("    {line}"));
    }
    for remark in used.as_deref().into_iter().chain(step.remarks()) {
        text.line(format!("    # {remark}"));
    }
}

fn object(id: &ObjectId, step: &Step, used: Option<String>) -> Value {
    let lines =
        step.lines().iter().map(|line| json!({ "sign": line.sign.to_string(), "text": line.text, "risk": line.risk }));
    json!({
        "kind": id.kind.name(), "name": id.name, "action": sign_and_verb(step.action).1,
        "changes": Value::Array(lines.collect()), "usage": used, "notes": step.remarks(),
    })
}

/// Prints the problems and the last line, or the whole JSON document.
pub(super) fn end(mut report: Report, plan: &Plan, outcome: Outcome, as_json: bool) -> Result<ExitCode, Failure> {
    // In JSON, `refuse` adds each problem to the document's failures, which makes the exit code 1.
    if as_json {
        for (id, problem) in plan.steps.iter().filter_map(|(id, step)| Some((id, step.problem.as_ref()?))) {
            report.refuse(id.kind.name(), &id.name, problem);
        }
        report.set("status", format!("{outcome:?}").to_lowercase());
        report.set("differs", plan.steps.values().any(Step::differs));
        return Ok(report.print(true)?);
    }

    let last = match outcome {
        Outcome::Rejected => "nothing was changed",
        Outcome::Failed => "the run has stopped; remove the cause, and repeat the command to finish it",
        Outcome::Planned | Outcome::Applied => {
            report.line(summary(plan, outcome == Outcome::Applied));
            return Ok(report.print(false)?);
        }
    };
    Err(Failure::all(errors(plan).into_iter().chain([last.to_owned()])))
}

/// One line for each problem. Of neighbors that fail for the same reason, only the first few are named.
fn errors(plan: &Plan) -> Vec<String> {
    let failed: Vec<_> = plan.steps.iter().filter_map(|(id, step)| Some((id, step.problem.as_ref()?))).collect();
    let mut lines = Vec::new();
    for alike in failed.chunk_by(|a, b| a.1.message == b.1.message) {
        for (id, problem) in alike.iter().take(MAX_NAMED) {
            let location = if problem.origin.file.is_empty() { String::new() } else { format!("{}: ", problem.origin) };
            lines.push(visible(&format!("{location}{id}: {}", problem.message)));
        }
        if alike.len() > MAX_NAMED {
            lines.push(format!("and the same for {}", counted(alike.len() - MAX_NAMED, "more object")));
        }
    }
    lines
}

/// The last line of a run, with the number of objects for each action.
fn summary(plan: &Plan, is_applied: bool) -> String {
    let count = |action| plan.steps.values().filter(|step| step.action == action).count();
    let [created, changed, removed, kept] = [Action::Create, Action::Change, Action::Remove, Action::Keep].map(count);
    let is_equal = kept == plan.steps.len();
    // These objects are deliberately not made equal to their documents, so they do not count as unchanged.
    let left_alone =
        plan.steps.values().filter(|step| step.action == Action::Keep && step.left_alone.is_some()).count();
    let kept = kept - left_alone;
    let mut text = match (is_equal, is_applied) {
        (true, _) => format!("no differences in {}", counted(kept, "object")),
        (false, true) => format!("created {created}, changed {changed}, removed {removed}; {kept} unchanged"),
        (false, false) => format!("would create {created}, change {changed}, remove {removed}; {kept} unchanged"),
    };

    if left_alone > 0 {
        text += &format!("; {left_alone} left alone");
    }
    // These steps are for topics that a mirror still copies from another cluster. They have no problem yet, but would
    // have one after the mirror's switch, which makes the topics writable here.
    let later = plan.steps.values().filter(|step| step.is_rejected_later).count();
    if later > 0 {
        text += &format!(", of which {later} will be rejected after the mirror's switch");
    }
    let secrets = plan.steps.values().filter(|step| step.action == Action::Keep && step.sets_secrets()).count();
    if secrets > 0 {
        let verb = if is_applied { "set" } else { "would set" };
        text += &format!("; {verb} the secrets of {secrets}, which are adopted or cannot be compared");
    }
    text
}
