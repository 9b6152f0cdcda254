//! Parses schemas with their references, and checks a schema against a subject's versions. This is the CPU-heavy part
//! of the registry, so callers run it on a blocking thread.
//!
//! A `Definition` is a schema's text with its type, references, metadata and rules. A context is a namespace for
//! subjects. The `false` passed to `state.versions` and `state.select` leaves out soft-deleted versions.

use std::collections::HashSet;
use std::fmt::Display;

use formats::schema::limits::{
    MAX_DIFFERENCES, MAX_REFERENCE_DEPTH, MAX_REFERENCES, MAX_SCHEMA_BYTES, MAX_TOTAL_BYTES,
};
use formats::schema::{Direction, Policy, ResolvedReference, Schema, SchemaType};
use http_server::HttpError;
use types::SharedSort;

use crate::error::{Code, Result};
use crate::model::{Config, Definition, Level, Metadata, Reference, RuleSet, SchemaRequest, VERSION_PROPERTY};
use crate::state::{Selector, State, Version};
use crate::subject::{self, context_of};

/// The newest versions of a subject that are parsed to find another form of a schema.
const MAX_EQUIVALENT_CANDIDATES: usize = 100;

fn invalid(reason: impl Display) -> HttpError {
    Code::InvalidSchema.with(format!("Invalid schema: {reason}"))
}

/// The request's schema as it was sent, with each reference to version -1 replaced by the latest number.
pub(crate) fn as_sent(state: &State, subject: &str, request: &SchemaRequest) -> Result<Definition> {
    if request.schema.len() > MAX_SCHEMA_BYTES {
        return Err(Code::TooLarge.with(format!("The schema exceeds the limit of {MAX_SCHEMA_BYTES} bytes.")));
    }
    if request.references.len() > MAX_REFERENCES {
        return Err(invalid(format!("it has more than {MAX_REFERENCES} references")));
    }

    let schema_type = request.schema_type.as_deref().filter(|name| !name.is_empty());
    let mut definition = Definition {
        schema_type: schema_type.map_or(Ok(SchemaType::Avro), str::parse).map_err(invalid)?,
        references: request.references.clone(),
        metadata: request.metadata.clone(),
        rule_set: request.rule_set.clone(),
        schema: request.schema.clone(),
    };

    // A request with only metadata or rules adds them to the latest schema.
    if request.schema.is_empty()
        && (request.metadata.is_some() || request.rule_set.is_some())
        && let Some(latest) = state.versions(subject, false).last()
    {
        let Definition { schema_type, references, schema, .. } = Definition::clone(&latest.definition);
        definition = Definition { schema_type, references, schema, ..definition };
    }

    for reference in definition.references.iter_mut().filter(|reference| reference.version == -1) {
        let target = subject::qualify(context_of(subject), &reference.subject);
        reference.version = state.select(&target, Selector::Latest, false).map_err(|_| missing(reference))?.number;
    }
    Ok(definition)
}

/// Parses a definition and replaces its text with the one that the registry stores.
pub(crate) fn canonicalize(
    state: &State,
    subject: &str,
    definition: &mut Definition,
    normalize: bool,
) -> Result<Schema> {
    let schema = parse(state, subject, definition)?;
    definition.schema = schema.stored_text(normalize);
    // Normalizing makes the order of the references irrelevant too.
    if normalize {
        definition.references.shared_sort_by(|a, b| (&a.subject, a.version).cmp(&(&b.subject, b.version)));
    }
    Ok(schema)
}

/// Whether a request with this definition names the version.
pub(crate) fn matches(definition: &Definition, version: &Version) -> bool {
    let Definition { schema_type, references, rule_set, schema, .. } = &*version.definition;
    (schema, schema_type, references, rule_set)
        == (&definition.schema, &definition.schema_type, &definition.references, &definition.rule_set)
        && metadata_matches(definition, version)
}

/// Whether the definition has the metadata of the version. Either side may lack [`VERSION_PROPERTY`], in which the
/// registry stores a version's number.
fn metadata_matches(definition: &Definition, version: &Version) -> bool {
    let stored = &*version.definition;
    let without_number = |definition: &Definition| {
        let mut metadata = definition.metadata.clone().unwrap_or_default();
        metadata.properties.remove(VERSION_PROPERTY);
        metadata
    };
    match (definition.property(VERSION_PROPERTY), stored.property(VERSION_PROPERTY)) {
        (None, None) | (Some(_), Some(_)) => definition.metadata == stored.metadata,
        // The request names another number than this version has.
        (Some(number), None) if number.parse() != Ok(version.number) => false,
        _ => without_number(definition) == without_number(stored),
    }
}

/// The live version that has the request's schema in another form. The normalized texts are compared.
///
/// - A Protobuf descriptor loses how the file was written, such as relative type names.
/// - A class that Avro has generated contains the types that the registered text only refers to.
pub(crate) fn find_equivalent<'a>(
    state: &'a State,
    subject: &str,
    request: &SchemaRequest,
    definition: &Definition,
    schema: &Schema,
) -> Option<&'a Version> {
    // A descriptor is sent in base64, which has neither of these characters. The text of a `.proto` file has.
    let is_descriptor = definition.schema_type == SchemaType::Protobuf && !request.schema.contains([';', '{']);
    // Such a schema may have inlined the types that a stored version refers to.
    let is_inlined = definition.schema_type == SchemaType::Avro && definition.references.is_empty();
    let candidates = state.versions(subject, false).filter(|version| {
        let Definition { schema_type, references, rule_set, .. } = &*version.definition;
        *schema_type == definition.schema_type
            && (is_descriptor && *references == definition.references || is_inlined && !references.is_empty())
            && (definition.metadata.is_none() || metadata_matches(definition, version))
            && (definition.rule_set.is_none() || *rule_set == definition.rule_set)
    });
    let candidates: Vec<&Version> = candidates.collect();
    let normalize = true;
    let text = (!candidates.is_empty()).then(|| schema.stored_text(normalize))?;
    let text_of = |version: &Version| match parse(state, subject, &version.definition).ok()? {
        Schema::Avro(old) => old.inlined_text(),
        old => Some(old.stored_text(normalize)),
    };
    candidates
        .into_iter()
        .rev()
        .take(MAX_EQUIVALENT_CANDIDATES)
        .find(|candidate| text_of(candidate).as_ref() == Some(&text))
}

/// The definition with the metadata and rules of the latest version, unless it has its own, between the configured
/// defaults and overrides.
pub(crate) fn with_inherited(state: &State, subject: &str, config: &Config, definition: &Definition) -> Definition {
    let latest = state.versions(subject, false).last().map(|version| &version.definition);
    // Each array is in the order of precedence, with the lowest first.
    let metadata = definition.metadata.as_deref().or_else(|| latest?.metadata.as_deref());
    let metadata = [config.default_metadata.as_ref(), metadata, config.override_metadata.as_ref()];
    let rules = definition.rule_set.as_deref().or_else(|| latest?.rule_set.as_deref());
    let rules = [config.default_rule_set.as_ref(), rules, config.override_rule_set.as_ref()];
    Definition {
        metadata: metadata.into_iter().flatten().cloned().reduce(Metadata::merged).map(Box::new),
        rule_set: rules.into_iter().flatten().cloned().reduce(RuleSet::merged).map(Box::new),
        ..definition.clone()
    }
}

/// Parses a definition whose references are relative to the context of `subject`. It accepts Avro defaults of the wrong
/// type, because older registries have stored them.
pub(crate) fn parse(state: &State, subject: &str, definition: &Definition) -> Result<Schema> {
    let references = resolve(state, subject, definition)?;
    Schema::parse_stored(definition.schema_type, &definition.schema, &references).map_err(invalid)
}

/// Rejects what [`parse`] accepts, but a new version must not have.
pub(crate) fn validate_new(state: &State, subject: &str, config: &Config, request: &SchemaRequest) -> Result<()> {
    let definition = as_sent(state, subject, request)?;
    // Only Avro and JSON Schema have stricter rules for new versions.
    if definition.schema_type == SchemaType::Protobuf || config.validate_new_schemas == Some(false) {
        return Ok(());
    }
    let references = resolve(state, subject, &definition)?;
    // The strict parser rejects Avro defaults of the wrong type. A JSON Schema must also be able to validate values.
    if let Schema::Json(schema) =
        Schema::parse(definition.schema_type, &definition.schema, &references).map_err(invalid)?
    {
        schema.check_usable().map_err(invalid)?;
    }
    Ok(())
}

/// The texts of all schemas that the definition refers to, directly or indirectly. Each comes after those that it
/// needs.
fn resolve(state: &State, subject: &str, definition: &Definition) -> Result<Vec<ResolvedReference>> {
    let mut resolver = Resolver { state, resolved: Vec::new(), seen: HashSet::new(), path: Vec::new(), bytes: 0 };
    resolver.visit(subject, &definition.references)?;
    Ok(resolver.resolved)
}

pub(crate) fn missing(reference: &Reference) -> HttpError {
    let Reference { name, subject, version } = reference;
    invalid(format!("the reference {name:?} names version {version} of the subject '{subject}', which does not exist"))
}

/// Collects the texts of references in depth-first post-order.
struct Resolver<'a> {
    state: &'a State,
    resolved: Vec<ResolvedReference>,
    /// The names that are resolved or being resolved. The first reference with a name counts.
    seen: HashSet<&'a str>,
    /// The versions that are being resolved, from the outermost one, to detect cycles.
    path: Vec<&'a Version>,
    /// The total size of the texts.
    bytes: usize,
}

impl<'a> Resolver<'a> {
    /// Resolves the references of a schema under `subject`, in whose context they are unless they name another.
    fn visit(&mut self, subject: &str, references: &'a [Reference]) -> Result<()> {
        for reference in references {
            let name = subject::qualify(context_of(subject), &reference.subject);
            let target = self.state.version(&name, reference.version).ok_or_else(|| missing(reference))?;
            if self.path.iter().any(|other| std::ptr::eq(*other, target)) {
                return Err(invalid(format!("its references form a cycle through the subject '{name}'")));
            }
            if !self.seen.insert(&reference.name) {
                continue;
            }
            self.bytes += target.definition.schema.len();
            if self.path.len() == MAX_REFERENCE_DEPTH
                || self.seen.len() > MAX_REFERENCES
                || self.bytes > MAX_TOTAL_BYTES
            {
                return Err(invalid(format!(
                    "its references exceed a limit: {MAX_REFERENCE_DEPTH} levels, {MAX_REFERENCES} schemas or \
                     {MAX_TOTAL_BYTES} bytes"
                )));
            }
            self.path.push(target);
            self.visit(&name, &target.definition.references)?;
            self.path.pop();
            self.resolved
                .push(ResolvedReference { name: reference.name.clone(), text: target.definition.schema.clone() });
        }
        Ok(())
    }
}

/// Explains why `schema`, the parsed form of `definition`, is not compatible with `versions`, which are in ascending
/// order. The result is empty if it is compatible, or if `config` has the level NONE or no level. So the caller must
/// resolve an inherited level first.
pub(crate) fn incompatibilities(
    state: &State,
    config: &Config,
    definition: &Definition,
    schema: &Schema,
    mut versions: Vec<&Version>,
) -> Result<Vec<String>> {
    let Some(level) = config.compatibility_level.filter(|level| *level != Level::None) else { return Ok(Vec::new()) };
    // The policy affects only JSON Schema. With LENIENT, optional properties may also be added to open objects and
    // removed from closed ones.
    let is_lenient = config.compatibility_policy.as_deref() == Some("LENIENT");
    let policy = if is_lenient { Policy::Lenient } else { Policy::Strict };
    // `compatibilityGroup` names a metadata property, and only versions with the same value are compared. The versions
    // without the property are a group too.
    if let Some(group) = &config.compatibility_group {
        versions.retain(|version| version.definition.property(group) == definition.property(group));
    }
    // A transitive level compares with all versions, and any other with the newest only. The newest comes first, and
    // only the first incompatible one is reported.
    for version in versions.iter().rev().take(if level.is_transitive() { usize::MAX } else { 1 }) {
        let number = version.number;
        let old = parse(state, &version.subject, &version.definition).map_err(|error| {
            invalid(format!(
                "the stored version {number} cannot be compared; delete it or use the level NONE ({error})"
            ))
        })?;
        let mut messages = Vec::new();
        for direction in level.directions() {
            let name = if *direction == Direction::Backward { "backward" } else { "forward" };
            let differences = schema.check(&old, *direction, policy).map_err(invalid)?;
            messages.extend(
                differences
                    .iter()
                    .map(|difference| format!("not {name} compatible with version {number}: {difference}")),
            );
        }
        if !messages.is_empty() {
            messages.truncate(MAX_DIFFERENCES);
            return Ok(messages);
        }
    }
    Ok(Vec::new())
}
