//! The compatibility check of a new schema. It shows the diff, and then offers to register that schema.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use askama::Template;
use formats::client::{Client, Definition, Reference, Version};
use formats::schema::SchemaType;
use serde::Serialize;

use super::diff::{self, Line};
use crate::frame::{Context, Error, Form, Outcome, fmt, url};

const TYPES: [(&str, &str); 3] = [("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];
/// The registry's `error_code` for a schema that it cannot parse.
const INVALID_SCHEMA: u32 = 42201;
const SUBJECT_NOT_FOUND: u32 = 40401;

#[derive(Template, Serialize)]
#[template(path = "schemas/check.html")]
struct Page {
    subject: String,
    /// The subject's compatibility level or else the registry's default. `None` if it cannot be read.
    level: Option<String>,
    /// `None` before the check.
    is_compatible: Option<bool>,
    messages: Vec<String>,
    /// The changes from the latest version.
    lines: Vec<Line>,
    /// Identifies what was checked. Only that is registered.
    checked: String,
    /// `None` for a new subject.
    #[serde(skip)]
    latest: Option<Version>,
    form: Form,
    /// The choices of what to check against, each as the value of the field `version` and its label.
    #[serde(skip)]
    targets: Vec<(String, String)>,
}

impl Page {
    /// Loads the subject's versions and its compatibility level. The subject need not exist yet.
    async fn new(context: &Context, registry: &Client, form: Form) -> Result<Page, Error> {
        // The subject is a parameter of the URL's path.
        let subject = context.name("subject");
        let include_deleted = false;
        let (versions, level) =
            tokio::join!(registry.versions(subject, include_deleted), super::level(context, registry, Some(subject)));
        let latest_version = None;
        let (versions, latest) = match versions {
            Err(formats::Error::Registry { code: SUBJECT_NOT_FOUND, .. }) => (Vec::new(), None),
            versions => (versions?, Some(registry.version(subject, latest_version, include_deleted).await?)),
        };

        let versions =
            versions.into_iter().rev().map(|version| (version.to_string(), format!("Version {version} only")));
        let targets =
            [(String::new(), "What registering would check".to_owned())].into_iter().chain(versions).collect();
        Ok(Page {
            subject: subject.to_owned(),
            level,
            is_compatible: None,
            messages: Vec::new(),
            lines: Vec::new(),
            checked: String::new(),
            latest,
            form,
            targets,
        })
    }

    /// Checks the form's schema, and returns it if it is compatible.
    async fn check(&mut self, registry: &Client) -> Option<Definition> {
        let definition = read_definition(&mut self.form);
        // An empty field gives `None`, which checks against the versions that registering would check.
        let version = self.form.number("version");
        // A form with errors is not sent to the registry.
        self.form.is_valid().then_some(())?;
        let normalize = false;
        match registry.check(&self.subject, version, &definition, normalize).await {
            Ok(result) => (self.is_compatible, self.messages) = (Some(result.is_compatible), result.messages),
            // `reject` shows an error beside a field, and `fail` one for the whole form.
            Err(formats::Error::Registry { code: INVALID_SCHEMA, message, .. }) => self.form.reject("schema", message),
            Err(error) => self.form.fail(error),
        }

        // Without a verdict there is no diff to show.
        self.is_compatible?;
        let old = self.latest.as_ref().map(|latest| super::readable(&latest.definition)).unwrap_or_default();
        self.lines = diff::lines(&old, &super::readable(&definition));
        // The hash covers both sides of the diff, so `register` notices if either has changed.
        let checked = (old, definition.schema_type, &definition.schema, &definition.references);
        self.checked = BuildHasherDefault::<DefaultHasher>::default().hash_one(checked).to_string();
        self.is_compatible?.then_some(definition)
    }

    fn respond(&self, context: &Context) -> Outcome {
        let title = format!("Check a schema for {}", self.subject);
        if self.form.is_valid() { context.page(&title, self) } else { context.rejected(&title, self) }
    }
}

/// The form starts with the latest version.
pub(super) async fn show(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let mut page = Page::new(&context, &registry, Form::default()).await?;
    if let Some(Version { definition: latest, .. }) = &page.latest {
        let references = latest
            .references
            .iter()
            .map(|reference| format!("{}={}@{}\n", reference.name, reference.subject, reference.version));
        // `or` sets the initial value of a field.
        let form = Form::default().or("type", latest.schema_type).or("schema", super::readable(latest));
        page.form = form.or("references", references.collect::<String>());
    }
    page.respond(&context)
}

/// Checks the schema, and shows the verdict. It registers nothing.
pub(super) async fn submit(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let mut page = Page::new(&context, &registry, context.form()).await?;
    page.check(&registry).await;
    page.respond(&context)
}

/// Checks the schema again, and registers it if it is compatible and is the one that the user has reviewed.
pub(super) async fn register(context: Context) -> Outcome {
    let registry = super::registry(&context)?;
    let mut page = Page::new(&context, &registry, context.form()).await?;
    let normalize = false;
    match page.check(&registry).await {
        None => page.form.fail("Nothing was registered."),
        Some(_) if page.form.get("checked") != page.checked => {
            page.form
                .fail("The schema or the subject has changed since the check. Review the diff, and register again.");
        }
        Some(definition) => match registry.register(&page.subject, &definition, normalize).await {
            Ok(outcome) => {
                return context.redirect(
                    super::path(&page.subject),
                    &format!("The schema is registered with id {}.", outcome.id),
                );
            }
            Err(error) => page.form.fail(error),
        },
    }
    page.respond(&context)
}

/// Reads the schema with its type and its references, and records the errors in the form.
fn read_definition(form: &mut Form) -> Definition {
    let schema_type =
        form.get("type").parse::<SchemaType>().inspect_err(|error| form.reject("type", error)).unwrap_or_default();
    // This only records an error if the field is empty.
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

/// Parses `name=subject@version`. For the registry, the version -1 is the latest.
fn parse_reference(line: &str) -> Option<Reference> {
    let (name, target) = line.split_once('=')?;
    let (subject, version) = target.rsplit_once('@')?;
    let version = if version.trim() == "latest" { -1 } else { version.trim().parse().ok()? };
    Some(Reference { name: name.trim().to_owned(), subject: subject.trim().to_owned(), version })
}
