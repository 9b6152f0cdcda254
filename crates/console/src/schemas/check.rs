//! The compatibility check of a new schema. The registry decides, and registers nothing.

use askama::Template;
use formats::client::{Client, Definition, Reference};
use formats::schema::SchemaType;
use serde::Serialize;

use crate::frame::{Context, Error, Form, Outcome, url};

const TYPES: [(&str, &str); 3] = [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];
/// The registry's `error_code` for a schema that it cannot parse.
const INVALID_SCHEMA: u32 = 42201;

#[derive(Template, Serialize)]
#[template(path = "schemas/check.html")]
struct Page {
    subject: String,
    level: Option<String>,
    /// `None` before the check.
    is_compatible: Option<bool>,
    messages: Vec<String>,
    form: Form,
    /// The choices of what to check against.
    #[serde(skip)]
    targets: Vec<(String, String)>,
}

impl Page {
    async fn new(context: &Context, registry: &Client, form: Form) -> Result<Page, Error> {
        let subject = context.name("subject");
        let (versions, level) =
            tokio::join!(registry.versions(subject, false), super::level(context, registry, Some(subject)));
        let versions = versions?.into_iter().rev().map(|it| (it.to_string(), format!("Version {it} only")));
        let targets =
            [(String::new(), "What registering would check".to_owned())].into_iter().chain(versions).collect();
        Ok(Page { subject: subject.to_owned(), level, is_compatible: None, messages: Vec::new(), form, targets })
    }

    fn respond(&self, context: &Context) -> Outcome {
        let title = format!("Check a schema for {}", self.subject);
        if self.form.is_valid() { context.page(&title, self) } else { context.rejected(&title, self) }
    }
}

/// The form starts with the latest version.
pub(super) async fn show(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let latest = registry.version(context.name("subject"), None, false).await?.definition;
    let references = latest.references.iter().map(|it| format!("{}={}@{}\n", it.name, it.subject, it.version));
    let form = Form::default().or("type", latest.schema_type).or("schema", super::readable(&latest));
    Page::new(&context, &registry, form.or("references", references.collect::<String>())).await?.respond(&context)
}

pub(super) async fn submit(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let mut page = Page::new(&context, &registry, context.form()).await?;
    let (definition, version) = (read_definition(&mut page.form), page.form.number("version"));
    if page.form.is_valid() {
        match registry.check(&page.subject, version, &definition, false).await {
            Ok(result) => (page.is_compatible, page.messages) = (Some(result.is_compatible), result.messages),
            Err(formats::Error::Registry { code: INVALID_SCHEMA, message, .. }) => page.form.reject("schema", message),
            Err(error) => page.form.fail(error),
        }
    }
    page.respond(&context)
}

fn read_definition(form: &mut Form) -> Definition {
    let schema_type =
        form.get("type").parse::<SchemaType>().inspect_err(|error| form.reject("type", error)).unwrap_or_default();
    form.required("schema");
    // The registry's messages have line numbers, so the text is not trimmed.
    let mut definition = Definition::new(schema_type, form.raw("schema").replace("\r\n", "\n"));
    let lines = form.raw("references").to_owned();
    for (index, line) in lines.lines().enumerate().filter(|(_, line)| !line.trim().is_empty()) {
        match parse_reference(line) {
            Some(reference) => definition.references.push(reference),
            None => form.reject("references", format!("Line {} must have the form name=subject@version.", index + 1)),
        }
    }
    definition
}

fn parse_reference(line: &str) -> Option<Reference> {
    let (name, target) = line.split_once('=')?;
    let (subject, version) = target.rsplit_once('@')?;
    let version = if version.trim() == "latest" { -1 } else { version.trim().parse().ok()? };
    Some(Reference { name: name.trim().to_owned(), subject: subject.trim().to_owned(), version })
}
