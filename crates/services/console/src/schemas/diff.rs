//! The changed lines between two versions of a subject, and their compatibility in both directions.

use askama::Template;
use formats::client::{Client, Definition};
use formats::schema::{Direction, Policy};
use serde::Serialize;

use crate::frame::{Context, Form, Outcome, fmt, url};

/// The unchanged lines that are shown before and after a change.
const CONTEXT_LINES: usize = 8;
/// The most pairs of lines that are compared, each with two bytes of memory. Beyond that, all lines between the first
/// and the last change appear as replaced.
const MAX_LINE_PAIRS: usize = 4 << 20;

#[derive(Template, Serialize)]
#[template(path = "schemas/diff.html")]
struct Page {
    subject: String,
    versions: Vec<i32>,
    from: i32,
    to: i32,
    lines: Vec<Line>,
    verdicts: Vec<Verdict>,
    #[serde(skip)]
    form: Form,
}

#[derive(Debug, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Line {
    Same(String),
    Added(String),
    Removed(String),
    /// A number of unchanged lines.
    Omitted(usize),
}

#[derive(Serialize)]
struct Verdict {
    direction: &'static str,
    /// Empty if the versions are compatible in this direction.
    differences: Vec<String>,
}

impl Page {
    fn options(&self) -> Vec<(i32, String)> {
        self.versions.iter().rev().map(|version| (*version, format!("Version {version}"))).collect()
    }
}

/// Shows the changes between the versions in the query parameters `from` and `to`. By default, `to` is the latest
/// version and `from` the one before it. A subject's first version is compared with itself.
pub(super) async fn show(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let subject = context.name("subject");
    let include_deleted = false;
    let mut versions = registry.versions(subject, include_deleted).await?;
    versions.sort_unstable();
    let new = registry.version(subject, super::version_parameter(&context, "to")?, include_deleted).await?;
    let previous = versions.iter().copied().rfind(|version| *version < new.version).unwrap_or(new.version);
    let from = super::version_parameter(&context, "from")?.unwrap_or(previous);
    let to = new.version;
    let old = registry.version(subject, Some(from), include_deleted).await?.definition;
    let new = new.definition;

    // `readable` puts each member of a schema on its own line.
    let lines = lines(&super::readable(&old), &super::readable(&new));
    // `partial` turns an error into a notice on the page, which then has no verdicts.
    let verdicts = context.partial("Compatibility", verdicts(&registry, subject, old, new).await).unwrap_or_default();
    // The form starts with the two compared versions selected.
    let form = Form::default().or("from", from).or("to", to);
    let page = Page { subject: subject.to_owned(), versions, from, to, lines, verdicts, form };
    context.page(&format!("Changes of {subject}"), &page)
}

/// Compares two schemas in both directions. The console does this itself, after it has fetched their references.
async fn verdicts(
    registry: &Client,
    subject: &str,
    old: Definition,
    new: Definition,
) -> Result<Vec<Verdict>, formats::Error> {
    let old = registry.resolve(old, Some(subject)).await?;
    let new = registry.resolve(new, Some(subject)).await?;
    let mut verdicts = Vec::new();
    for (name, direction) in [("backward", Direction::Backward), ("forward", Direction::Forward)] {
        // With `Strict`, the reader's JSON Schema must accept every document that is valid for the writer's.
        let differences = new.schema().check(old.schema(), direction, Policy::Strict)?;
        verdicts.push(Verdict { direction: name, differences: differences.iter().map(ToString::to_string).collect() });
    }
    Ok(verdicts)
}

/// The changes with their context. Empty if the texts are the same.
pub(super) fn lines(old: &str, new: &str) -> Vec<Line> {
    // Each line has the mark `+` or `-`, or a space if it is unchanged.
    let edits = formats::text::diff_lines(old, new, MAX_LINE_PAIRS);
    let mut lines = Vec::new();
    for (index, (mark, text)) in edits.iter().enumerate() {
        let near = &edits[index.saturating_sub(CONTEXT_LINES)..edits.len().min(index + CONTEXT_LINES + 1)];
        // The second value says whether a change is near enough for the line to be its context.
        match (mark, near.iter().any(|(mark, _)| *mark != ' '), lines.last_mut()) {
            ('+', ..) => lines.push(Line::Added(text.to_string())),
            ('-', ..) => lines.push(Line::Removed(text.to_string())),
            (_, true, _) => lines.push(Line::Same(text.to_string())),
            (_, false, Some(Line::Omitted(count))) => *count += 1,
            (_, false, _) => lines.push(Line::Omitted(1)),
        }
    }
    if let [Line::Omitted(_)] = lines[..] { Vec::new() } else { lines }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distant_lines_are_omitted() {
        let same = "x\n".repeat(CONTEXT_LINES + 3);
        let found = lines(&format!("a\n{same}"), &format!("b\n{same}"));
        assert_eq!(found[..2], [Line::Removed("a".to_owned()), Line::Added("b".to_owned())]);
        assert_eq!(found[2 + CONTEXT_LINES..], [Line::Omitted(3)]);
        assert_eq!(lines(&same, &same), []);
    }
}
