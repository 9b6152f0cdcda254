//! Fetches the references of a schema and parses it with them.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use super::{Client, Definition, Reference};
use crate::Error;
use crate::schema::limits::{MAX_REFERENCE_DEPTH, MAX_REFERENCES, MAX_TOTAL_BYTES};
use crate::schema::{ResolvedReference, Schema, SchemaError, SchemaType};

/// A definition with its parsed schema. Clones are cheap, and so are hashing and comparing clones.
#[derive(Clone, Debug)]
pub struct ResolvedSchema(Arc<Parts>);

#[derive(Debug)]
struct Parts {
    definition: Definition,
    schema: Schema,
    /// The hash of the definition's text and references, computed once for lookups in caches.
    hash: u64,
    /// The size of the text with all references, which counts against the limit of a cache.
    text_bytes: usize,
}

impl ResolvedSchema {
    /// Parses a schema that has no references. [`Client::resolve`] takes one that has.
    pub fn parse(schema_type: SchemaType, text: &str) -> Result<Self, SchemaError> {
        Self::new(Definition::new(schema_type, text), &[])
    }

    fn new(definition: Definition, references: &[ResolvedReference]) -> Result<Self, SchemaError> {
        // `parse_stored` also accepts the invalid Avro defaults that older registries have stored.
        let schema = Schema::parse_stored(definition.schema_type, &definition.schema, references)?;
        let mut hasher = DefaultHasher::new();
        (&definition.schema, &definition.references).hash(&mut hasher);
        let text_bytes =
            definition.schema.len() + references.iter().map(|reference| reference.text.len()).sum::<usize>();
        Ok(Self(Arc::new(Parts { definition, schema, hash: hasher.finish(), text_bytes })))
    }

    /// The schema as the registry takes it.
    pub fn definition(&self) -> &Definition {
        &self.0.definition
    }

    /// The parsed schema.
    pub fn schema(&self) -> &Schema {
        &self.0.schema
    }

    pub(crate) fn text_bytes(&self) -> usize {
        self.0.text_bytes
    }
}

impl PartialEq for ResolvedSchema {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.definition == other.0.definition
    }
}

impl Eq for ResolvedSchema {}

impl Hash for ResolvedSchema {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.0.hash.hash(state);
    }
}

/// A schema whose references are being fetched.
struct Pending {
    /// The reference that leads to it, with a qualified subject, and its text. `None` for the root.
    origin: Option<(Reference, String)>,
    references: std::vec::IntoIter<Reference>,
}

impl Client {
    /// Fetches the references of a definition, transitively, and parses it. A context is a namespace of the registry,
    /// which a subject names with the prefix `:.context:`. The definition's references default to the context of
    /// `subject`.
    pub async fn resolve(&self, definition: Definition, subject: Option<&str>) -> Result<ResolvedSchema, Error> {
        let invalid = |reason: String| Err(SchemaError::new(reason).into());
        let mut resolved = Vec::new();
        let mut names = HashSet::new();
        let mut bytes = 0;
        // The search is depth-first, and `chain` is the path from the root to the current schema.
        let mut chain = vec![Pending { origin: None, references: definition.references.clone().into_iter() }];

        while let Some(pending) = chain.last_mut() {
            let Some(mut reference) = pending.references.next() else {
                // A schema is listed after all its references, which is the order that the parser needs.
                let origin = chain.pop().and_then(|done| done.origin);
                resolved.extend(origin.map(|(reference, text)| ResolvedReference { name: reference.name, text }));
                continue;
            };

            // A reference without a context inherits that of the schema that has it.
            let parent = pending.origin.as_ref().map(|(parent, _)| parent.subject.as_str()).or(subject);
            if context_of(&reference.subject).is_none() {
                reference.subject.insert_str(0, parent.and_then(context_of).unwrap_or(""));
            }

            if chain.iter().flat_map(|pending| &pending.origin).any(|(ancestor, _)| *ancestor == reference) {
                return invalid(format!("the reference {:?} is part of a cycle", reference.name));
            }
            // The parser finds a reference by its name alone, so each name is fetched once, and its first reference
            // wins.
            if !names.insert(reference.name.clone()) {
                continue;
            }
            if chain.len() > MAX_REFERENCE_DEPTH || names.len() > MAX_REFERENCES || bytes > MAX_TOTAL_BYTES {
                let limits =
                    format!("{MAX_REFERENCE_DEPTH} levels, {MAX_REFERENCES} schemas or {MAX_TOTAL_BYTES} bytes");
                return invalid(format!("the references exceed the limit of {limits}"));
            }

            // The version -1 means the latest one that is not deleted. A numbered version may be soft-deleted, because
            // a soft-deleted schema may refer to such a version.
            let version = Some(reference.version).filter(|version| *version != -1);
            let include_deleted = version.is_some();
            let found = self.version(&reference.subject, version, include_deleted).await?.definition;
            bytes += found.schema.len();
            chain.push(Pending { origin: Some((reference, found.schema)), references: found.references.into_iter() });
        }
        Ok(ResolvedSchema::new(definition, &resolved)?)
    }
}

/// The prefix `:.context:` of a qualified subject.
fn context_of(subject: &str) -> Option<&str> {
    let length = subject.strip_prefix(":.")?.find(':')?;
    // The 3 adds the leading `:.` and the final colon.
    Some(&subject[..length + 3])
}
