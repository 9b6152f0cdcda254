//! Whether a schema is registered under the subject of a topic. A broker validates records with this.

use serde::Deserialize;
use serde_json::json;

use super::transport::Request;
use super::{Client, Definition, Method, SCHEMA_NOT_FOUND, Version};
use crate::avro::Kind;
use crate::schema::Schema;
use crate::wire::{Guid, SchemaId};
use crate::{Error, SubjectStrategy};

const SUBJECT_NOT_FOUND: u32 = 40401;
const VERSION_NOT_FOUND: u32 = 40402;
/// The most subjects or contexts that are queried one by one. A Protobuf file can have thousands of messages.
const MAX_LOOKUPS: usize = 16;
/// The most versions of a subject that are read one by one.
const MAX_VERSIONS: usize = 64;

/// One of the ids of a GUID.
#[derive(Deserialize)]
struct ContextId {
    context: String,
    id: i32,
}

impl Client {
    /// Whether a serializer with this strategy could have got the id for a key or a value of the topic.
    ///
    /// Soft-deleted versions count, because consumers can still read their records. With a strategy that uses the
    /// record's name, every message of a Protobuf file counts, and so does every branch of an Avro union.
    /// `Ok(false)` is always the registry's own response: a denial or a response of another server is an error.
    pub async fn is_registered(
        &self,
        id: SchemaId,
        topic: &str,
        is_key: bool,
        strategy: &SubjectStrategy,
    ) -> Result<bool, Error> {
        // The subject, if the strategy fixes it. Otherwise it is `prefix` and one of the schema's record names.
        let fixed_subject = match strategy {
            SubjectStrategy::Topic => Some(format!("{topic}-{}", if is_key { "key" } else { "value" })),
            SubjectStrategy::Fixed(subject) => Some(subject.clone()),
            SubjectStrategy::Record | SubjectStrategy::TopicRecord => None,
        };
        let prefix = if *strategy == SubjectStrategy::TopicRecord { format!("{topic}-") } else { String::new() };

        let default_context = None;
        match (
            unknown_as_false(self.find_registration(id, fixed_subject.clone(), &prefix, default_context).await),
            fixed_subject,
        ) {
            // The id may be of another topic, whose subjects this client may not see.
            (Err(denial @ Error::Registry { status: 403, .. }), Some(subject)) => {
                // So the versions of the topic's own subject decide. If there are too many of them, the denial stands.
                self.is_among_versions(&subject, id).await?.ok_or(denial)
            }
            // A numeric id may belong to another context, which is a separate namespace of subjects and ids.
            (Ok(false), None) if matches!(id, SchemaId::Id(0..)) => self.find_in_contexts(id, &prefix).await,
            (result, _) => result,
        }
    }

    /// Whether a context other than the default one has the id under one of its record names, after `prefix`.
    /// Each context numbers its schemas separately. Without a subject, the registry cannot tell which one is meant.
    async fn find_in_contexts(&self, id: SchemaId, prefix: &str) -> Result<bool, Error> {
        let contexts = match self.contexts().await {
            // An older registry has no contexts.
            Err(Error::Registry { status: 404, .. }) => return Ok(false),
            contexts => contexts?,
        };
        // The caller has already searched the default context, which is `.`.
        for context in contexts.iter().filter(|context| *context != ".").take(MAX_LOOKUPS) {
            let qualifier = format!(":{context}:");
            if unknown_as_false(self.find_registration(id, None, prefix, Some(&qualifier)).await)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether a version of the subject has the id. `None` if there are too many versions.
    async fn is_among_versions(&self, subject: &str, id: SchemaId) -> Result<Option<bool>, Error> {
        let include_deleted = true;
        let mut numbers = match self.versions(subject, include_deleted).await {
            Err(Error::Registry { code: SUBJECT_NOT_FOUND, .. }) => return Ok(Some(false)),
            numbers => numbers?,
        };
        if numbers.len() > MAX_VERSIONS {
            return Ok(None);
        }

        // A list from a registry's cache can lack the newest version, so the next number is tried too.
        numbers.push(numbers.iter().max().map_or(1, |last| last.saturating_add(1)));
        for number in numbers {
            match self.version(subject, Some(number), include_deleted).await {
                Ok(version) if has_id(&version, id) => return Ok(Some(true)),
                Ok(_) | Err(Error::Registry { code: VERSION_NOT_FOUND, .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(Some(false))
    }

    /// Whether the id is registered under the subject `named`. Without `named`, any subject counts that is `prefix`
    /// followed by one of the schema's record names.
    ///
    /// A context is a separate namespace of subjects and ids. Without `named`, the id is looked up in `context`, which
    /// has the form `:.name:`, or else in the default context.
    async fn find_registration(
        &self,
        id: SchemaId,
        named: Option<String>,
        prefix: &str,
        context: Option<&str>,
    ) -> Result<bool, Error> {
        let subjects = self.subjects_with(id, named.as_deref().or(context)).await?;
        if let Some(subject) = &named
            && self.lists_subject(&subjects, subject, id).await?
        {
            return Ok(true);
        }

        let definition = self.schema(id, named.as_deref().or(context)).await?;
        let wanted: Vec<String> = match named {
            Some(subject) => vec![subject],
            None => {
                // `resolve` fetches the schemas that this one references, and parses it. A subject of the schema
                // supplies the context in which they are looked up.
                let resolved = self.resolve(definition.clone(), subjects.first().map(String::as_str)).await?;
                let context = context.unwrap_or_default();
                let names = record_names(resolved.schema());
                let wanted: Vec<String> = names.iter().map(|name| format!("{context}{prefix}{name}")).collect();
                let is_wanted =
                    |listed: &String| wanted.iter().any(|name| name == listed || name == without_context(listed));
                if subjects.iter().any(is_wanted) {
                    return Ok(true);
                }
                wanted
            }
        };

        // `subjects` lacks aliases, which are other names for a subject, and the subjects that this client may not see.
        // It can also come from a registry's cache, which the response to a failed lookup never does. So the wanted
        // subjects are also queried directly. Those beyond `MAX_LOOKUPS` count only if they were listed.
        for subject in wanted.iter().take(MAX_LOOKUPS) {
            if self.has_version_with(subject, &definition, id).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the subjects of an id include this one, or its namesake: a subject of that name in another context.
    ///
    /// Each context counts its ids from 1. So if the client's own context has the subject, a namesake's id does not
    /// count: it would also let in the unrelated schema that has the same id there. A GUID is never ambiguous.
    async fn lists_subject(&self, listed: &[String], subject: &str, id: SchemaId) -> Result<bool, Error> {
        if listed.iter().any(|name| name == subject) {
            return Ok(true);
        }
        if !listed.iter().any(|name| without_context(name) == subject) {
            return Ok(false);
        }
        if matches!(id, SchemaId::Guid(_)) {
            return Ok(true);
        }

        // Only a namesake has the id. It counts if the subject has no versions here, not even soft-deleted ones.
        match self.versions(subject, true).await {
            Ok(_) => Ok(false),
            Err(Error::Registry { code: SUBJECT_NOT_FOUND, .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }

    /// The subjects that have the schema. `subject` selects the context of an id, as it does for a deserializer.
    async fn subjects_with(&self, id: SchemaId, subject: Option<&str>) -> Result<Vec<String>, Error> {
        let request = |number: i32, subject: Option<&str>| {
            let request = Request::get(&["schemas", "ids", &number.to_string(), "subjects"]);
            request.parameter("subject", subject).flag("deleted", true)
        };
        let guid = match id {
            // No schema has a negative id, so the request is not needed.
            SchemaId::Id(..0) => return Err(Error::UnknownSchema(id)),
            SchemaId::Id(number) => return self.0.send(request(number, subject)).await,
            SchemaId::Guid(guid) => guid.to_string(),
        };

        // A GUID has an id in each context that has the schema. The result is the subjects of all those ids.
        let ids: Vec<ContextId> = match self.0.send(Request::get(&["schemas", "guids", &guid, "ids"])).await {
            // An older registry lacks this route, and has never issued a GUID. Any other server lacks the route too, so
            // a second request confirms that this is a registry.
            Err(Error::Registry { status: 404, code: 404, .. }) => {
                self.0.send::<Vec<String>>(Request::get(&["schemas", "types"])).await?;
                return Err(Error::UnknownSchema(id));
            }
            ids => ids?,
        };

        let mut subjects = Vec::new();
        for ContextId { context, id } in ids {
            // The default context, `.`, needs no qualifier.
            let context = (context != ".").then(|| format!(":{context}:"));
            subjects.extend(self.0.send::<Vec<String>>(request(id, context.as_deref())).await?);
        }
        Ok(subjects)
    }

    /// Looks up the definition in a subject, soft-deleted versions included, and returns whether it has this id there.
    async fn has_version_with(&self, subject: &str, definition: &Definition, id: SchemaId) -> Result<bool, Error> {
        let request = Request::new(Method::POST, &["subjects", subject]).flag("deleted", true);
        match self.0.send::<Version>(request.body(json!(definition))).await {
            Ok(version) => Ok(has_id(&version, id)),
            Err(Error::Registry { code: SUBJECT_NOT_FOUND | SCHEMA_NOT_FOUND, .. }) => Ok(false),
            // The name cannot be a subject, or the schema cannot be one of its versions.
            Err(Error::Config(_) | Error::Registry { status: 422, .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Treats an id that the registry does not know as not registered.
fn unknown_as_false(result: Result<bool, Error>) -> Result<bool, Error> {
    match result {
        Err(Error::UnknownSchema(_) | Error::Registry { code: SCHEMA_NOT_FOUND, .. }) => Ok(false),
        other => other,
    }
}

fn has_id(version: &Version, id: SchemaId) -> bool {
    match id {
        SchemaId::Id(number) => version.id == number,
        SchemaId::Guid(guid) => version.guid.as_deref().and_then(Guid::parse) == Some(guid),
    }
}

/// A subject without its prefix `:.context:`.
fn without_context(subject: &str) -> &str {
    subject.strip_prefix(":.").and_then(|rest| rest.split_once(':')).map_or(subject, |(_, name)| name)
}

/// The names that a record of this schema can have.
fn record_names(schema: &Schema) -> Vec<String> {
    match schema {
        Schema::Avro(avro) => match &avro.node(avro.root()).kind {
            Kind::Union(branches) => branches.iter().map(|branch| avro.node(*branch).label().to_owned()).collect(),
            _ => vec![avro.node(avro.root()).label().to_owned()],
        },
        Schema::Json(_) => Vec::from_iter(schema.record_name()),
        Schema::Protobuf(protobuf) => {
            let mut messages = Vec::from_iter(protobuf.file().messages());
            let mut names = Vec::new();
            while let Some(message) = messages.pop() {
                messages.extend(message.child_messages());
                names.push(message.full_name().to_owned());
            }
            names
        }
    }
}
