//! One version of a subject, and one schema by its id.

use askama::Template;
use formats::client::{Definition, Reference};
use formats::schema::SchemaType;
use formats::wire::{Guid, SchemaId};
use serde::Serialize;

use crate::frame::{Context, Error, Outcome, fmt, url};

/// The page links to this many versions around the one that it shows.
const MAX_VERSION_LINKS: usize = 40;

/// A schema's text and what belongs to it.
#[derive(Template, Serialize)]
#[template(path = "schemas/schema.html")]
struct Shown {
    schema_type: &'static str,
    schema: String,
    references: Vec<Reference>,
    /// The metadata and the rule set as indented JSON, each with its title.
    #[serde(skip)]
    extras: Vec<(&'static str, String)>,
}

impl Shown {
    fn is_protobuf(&self) -> bool {
        self.schema_type == super::type_name(SchemaType::Protobuf)
    }

    fn new(definition: Definition) -> Shown {
        let extras = [("Metadata", &definition.metadata), ("Rules", &definition.rule_set)].into_iter();
        Shown {
            schema_type: super::type_name(definition.schema_type),
            schema: super::readable(&definition),
            extras: extras.filter_map(|(title, value)| Some((title, format!("{:#}", value.as_ref()?)))).collect(),
            references: definition.references,
        }
    }
}

#[derive(Template, Serialize)]
#[template(path = "schemas/subject.html")]
struct Subject {
    subject: String,
    /// The topic that the subject is named after, if it exists and the user may describe it.
    topic: Option<String>,
    versions: Vec<i32>,
    version: i32,
    id: i32,
    /// The compatibility level that applies to the subject, or `None` if it could not be read.
    level: Option<String>,
    #[serde(flatten)]
    shown: Shown,
}

impl Subject {
    fn has_predecessor(&self) -> bool {
        self.versions.first().is_some_and(|first| *first < self.version)
    }

    /// The versions to link to, newest first. Up to half of them are newer than the one that is shown.
    fn nearby_versions(&self) -> Vec<i32> {
        let end = self.versions.partition_point(|version| *version <= self.version) + MAX_VERSION_LINKS / 2;
        self.versions.iter().take(end).rev().take(MAX_VERSION_LINKS).copied().collect()
    }
}

/// Shows the version in the parameter `version`, or the latest.
pub(super) async fn show(context: Context) -> Outcome {
    // This fails with 404 if the console has no Schema Registry.
    let registry = super::registry(&context)?;
    let subject = context.name("subject");
    let include_deleted = false;
    let (versions, version, level) = tokio::join!(
        registry.versions(subject, include_deleted),
        registry.version(subject, super::version_parameter(&context, "version")?, include_deleted),
        super::level(&context, &registry, Some(subject)),
    );
    let mut versions = versions?;
    let version = version?;
    versions.sort_unstable();
    let shown = Shown::new(version.definition);
    // The result has one entry for each subject, which is `None` if it has no topic that the user may describe.
    let topic = super::existing_topics(&context, &[subject.to_owned()]).await.pop().flatten();
    let page = Subject {
        subject: subject.to_owned(),
        topic,
        versions,
        version: version.version,
        id: version.id,
        level,
        shown,
    };
    context.page(subject, &page)
}

#[derive(Template, Serialize)]
#[template(path = "schemas/by_id.html")]
struct ById {
    id: String,
    #[serde(flatten)]
    shown: Shown,
}

/// The schema that a record names by its id or its GUID.
pub(super) async fn show_by_id(context: Context) -> Outcome {
    let text = context.name("id");
    let id = text.parse().map(SchemaId::Id).ok().or_else(|| Guid::parse(text).map(SchemaId::Guid));
    let id = id.ok_or_else(|| Error::not_found("A schema's id is a number or a GUID."))?;
    // No subject is given, so the id is looked up in the registry's default context.
    let definition = match super::registry(&context)?.schema(id, None).await {
        Err(formats::Error::UnknownSchema(_)) => {
            return Err(Error::not_found(format!("There is no schema with {id}.")));
        }
        found => found?,
    };
    context.page(&format!("Schema {text}"), &ById { id: text.to_owned(), shown: Shown::new(definition) })
}
