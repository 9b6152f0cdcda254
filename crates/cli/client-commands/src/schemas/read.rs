//! `vltava schemas list` and `get`.

use clap::Args;
use formats::client::Client;
use formats::wire::{Guid, SchemaId};
use serde_json::{Value, json};
use terminal::exit::Failure;
use terminal::output::{Report, Table};

use super::file::{readable, subject_and_version};

/// List the subjects, or the versions of some.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas list
  vltava schemas list --prefix orders --deleted
  vltava schemas list orders-value                        the versions with their ids")]
pub(super) struct List {
    /// List the versions of these subjects.
    #[arg(value_name = "SUBJECT")]
    subjects: Vec<String>,
    /// Only subjects that start with this text.
    #[arg(long, value_name = "TEXT", conflicts_with = "subjects")]
    prefix: Option<String>,
    /// Include soft-deleted subjects or versions.
    #[arg(long)]
    deleted: bool,
}

impl List {
    /// Lists the registry's subjects, or the versions of the subjects that were named. The report has both output
    /// forms: `line` and `table` add to the text, and `set` adds a field to the JSON document.
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let mut report = Report::new();
        if self.subjects.is_empty() {
            let subjects = client.subjects(self.prefix.as_deref(), self.deleted).await?;
            for subject in subjects.iter() {
                report.line(subject);
            }
            report.set("subjects", subjects);
            return Ok(report);
        }

        let mut table = Table::new(&["SUBJECT", "VERSION", "ID", "TYPE", "STATE"]);
        let mut versions = Vec::new();
        for subject in &self.subjects {
            for number in client.versions(subject, self.deleted).await? {
                let found = client.version(subject, Some(number), self.deleted).await?;
                let kind = found.definition.schema_type;
                let state = if found.deleted { "deleted" } else { "live" };
                table.row([subject, &number.to_string(), &found.id.to_string(), kind.as_str(), state]);
                versions.push(json!(found));
            }
        }

        // The second argument is printed instead of a table without rows.
        report.table(&table, "no versions");
        report.set("versions", versions);
        Ok(report)
    }
}

/// Print a schema.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  vltava schemas get orders-value > order.avsc
  vltava schemas get orders-value@2 --json                with its id and references
  vltava schemas get --id 7")]
pub(super) struct Get {
    /// The subject, and a version other than the latest.
    #[arg(value_name = "SUBJECT[@VERSION]", required_unless_present = "id")]
    subject: Option<String>,
    /// The schema with this id or GUID.
    #[arg(long, conflicts_with = "subject", value_parser = schema_id)]
    id: Option<SchemaId>,
    /// Also find a soft-deleted version.
    #[arg(long)]
    deleted: bool,
}

fn schema_id(text: &str) -> Result<SchemaId, &'static str> {
    let guid = || Guid::parse(text).map(SchemaId::Guid);
    text.parse().ok().map(SchemaId::Id).or_else(guid).ok_or("expected a number or a GUID")
}

impl Get {
    pub(super) async fn run(self, client: &Client) -> Result<Report, Failure> {
        let (document, definition) = match self.id {
            // Without a subject, the lookup is not limited to one subject's context.
            Some(id) => client.schema(id, None).await.map(|definition| (json!(definition), definition))?,
            None => {
                let (subject, version) = subject_and_version(self.subject.as_deref().unwrap_or_default());
                client.version(subject, version, self.deleted).await.map(|found| (json!(found), found.definition))?
            }
        };
        let mut report = Report::new();
        // The text output is the schema alone, so that it can be saved to a file. JSON has all fields of the response.
        // `readable` indents a schema that is JSON. `terminal::data` escapes control characters, but only on a
        // terminal.
        report.data(terminal::data(&readable(definition.schema_type, &definition.schema)));
        if let Value::Object(fields) = document {
            for (key, value) in fields {
                report.set(&key, value);
            }
        }
        Ok(report)
    }
}
