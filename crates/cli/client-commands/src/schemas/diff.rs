//! `vltava schemas diff`: the changed lines of two schemas, and their compatibility in both directions.

use std::path::Path;

use clap::{Args, ValueEnum};
use formats::client::{Client, Reference, ResolvedSchema};
use formats::schema::{Direction, Policy, SchemaType};
use runtime::Disk;
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::Report;

use super::{Verdict, file};

/// The unchanged lines that are shown before and after a change.
const CONTEXT_LINES: usize = 3;
/// The most pairs of lines that are compared. Beyond that, all lines between the first and last change are replaced.
const MAX_LINE_PAIRS: usize = 16 << 20;

/// Makes the client. Two files need none.
type NewClient<'a> = &'a dyn Fn() -> Result<Client, Failure>;

/// Compare two schemas, each in a file or in the registry.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas diff orders-value@1 orders-value@2
  vltava schemas diff orders-value order.avsc
  vltava schemas diff old.avsc new.avsc --require backward   needs no registry")]
pub(super) struct Diff {
    /// The old schema: an existing file, or SUBJECT[@VERSION].
    old: String,
    /// The new schema.
    new: String,
    /// The type of the files: avro, protobuf or json [default: from the extension or the content].
    #[arg(long = "type", value_name = "TYPE")]
    schema_type: Option<SchemaType>,
    /// A schema that the files refer to; may be repeated.
    #[arg(long, value_name = "NAME=SUBJECT[@VERSION]", value_parser = file::reference)]
    reference: Vec<Reference>,
    /// Exit with 3 unless the schemas are compatible at this level.
    #[arg(long, value_name = "LEVEL", ignore_case = true)]
    require: Option<Level>,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum Level {
    Backward,
    Forward,
    Full,
}

impl Diff {
    /// Returns the report, and whether the schemas are compatible at the level of `--require`.
    pub(super) async fn run(self, client: NewClient<'_>) -> Result<Verdict, Failure> {
        let old = self.load(&self.old, client).await.map_err(|failure| failure.about(&self.old))?;
        let new = self.load(&self.new, client).await.map_err(|failure| failure.about(&self.new))?;
        let old = old.schema();
        let new = new.schema();

        // The texts are compared as the registry would store them, without normalization (`false`). `readable` puts
        // each JSON member on its own line, so that a comparison by lines can show what has changed.
        let [old_text, new_text] =
            [old, new].map(|schema| file::readable(schema.schema_type(), &schema.stored_text(false)));
        let lines = hunks(&edits(&old_text, &new_text));

        let mut report = Report::new();
        let mut has_passed = true;
        for line in lines.iter() {
            report.line(line);
        }
        // An empty line separates the changed lines from the compatibility results.
        report.line(if lines.is_empty() { "the texts are the same" } else { "" });
        report.set("lines", lines);

        for (name, level, direction) in
            [("backward", Level::Backward, Direction::Backward), ("forward", Level::Forward, Direction::Forward)]
        {
            // `Backward` checks that the new schema can read data that was written with the old one, and `Forward` the
            // reverse. The policy affects only JSON Schema: with `Strict`, the reader must accept every valid document
            // of the writer.
            let violations = new.check(old, direction, Policy::Strict)?;
            // A violation fails the command only in a direction that `--require` covers.
            has_passed &=
                violations.is_empty() || self.require.is_none_or(|require| require != level && require != Level::Full);
            report.line(format!("{name}: {}", if violations.is_empty() { "compatible" } else { "not compatible" }));
            for difference in violations.iter() {
                report.line(format!("  {difference}"));
            }
            let differences = violations.iter().map(|difference| {
                json!({ "rule": difference.rule, "path": difference.path, "old": difference.old, "new": difference.new, "explanation": difference.explanation })
            });
            report.set(
                name,
                json!({ "compatible": violations.is_empty(), "differences": differences.collect::<Value>() }),
            );
        }
        Ok((report, has_passed))
    }

    /// Reads a schema from a file, from standard input for `-`, or else from the registry as `SUBJECT[@VERSION]`.
    async fn load(&self, name: &str, client: NewClient<'_>) -> Result<ResolvedSchema, Failure> {
        if name != "-" && !Disk::os().exists(Path::new(name)) {
            let (subject, version) = file::subject_and_version(name);
            let client = client()?;
            // A version that is named by its number may be soft-deleted.
            let found = client.version(subject, version, version.is_some()).await;
            let found = found.map_err(|error| Failure::new(format!("there is no such file, and {error}")))?;
            // `resolve` fetches the references. One that names no context is looked up in the context of the subject.
            return Ok(client.resolve(found.definition, Some(subject)).await?);
        }
        let mut definition = file::read(Path::new(name), self.schema_type)?;
        if self.reference.is_empty() {
            return Ok(ResolvedSchema::parse(definition.schema_type, &definition.schema)?);
        }
        definition.references.clone_from(&self.reference);
        Ok(client()?.resolve(definition, None).await?)
    }
}

/// All lines of both texts, each marked with `-`, `+`, or a space if it is unchanged.
fn edits<'a>(old: &'a str, new: &'a str) -> Vec<(char, &'a str)> {
    formats::text::diff_lines(old, new, MAX_LINE_PAIRS)
}

/// The changed lines with their context. `...` stands for the lines between two groups.
fn hunks(edits: &[(char, &str)]) -> Vec<String> {
    let mut lines = Vec::new();
    let mut last_shown = None;
    for (index, (mark, line)) in edits.iter().enumerate() {
        let near = &edits[index.saturating_sub(CONTEXT_LINES)..edits.len().min(index + CONTEXT_LINES + 1)];
        if near.iter().any(|(mark, _)| *mark != ' ') {
            lines.extend(
                last_shown.replace(index).filter(|last_shown| last_shown + 1 < index).map(|_| "...".to_owned()),
            );
            lines.push(format!("{mark} {line}"));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_lines_are_shown_with_their_context() {
        let [old, new] = ["a 1 2 3 4 5 6 7 b", "1 2 3 4 5 6 7 c b"].map(|text| text.replace(' ', "\n"));
        assert_eq!(hunks(&edits(&old, &new)).join("|"), "- a|  1|  2|  3|...|  5|  6|  7|+ c|  b");
        assert!(hunks(&edits(&old, &old)).is_empty());
    }
}
