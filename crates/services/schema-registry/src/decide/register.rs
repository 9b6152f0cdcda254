//! Registers a schema under a subject.
//!
//! A context is a namespace for subjects and ids. A `Definition` is a schema's text with its type, references, metadata
//! and rules. The `bool` of `state.versions` says whether soft-deleted versions count, and `state.uses` returns the
//! versions that have an id.

use std::sync::Arc;

use serde_json::{Value, json};

use super::{Decision, Defaults, require_writable};
use crate::error::{Code, Result};
use crate::model::{Definition, SchemaRequest, VERSION_PROPERTY};
use crate::parse;
use crate::records::{Change, Key, Record};
use crate::state::{State, Version};
use crate::subject::{self, DEFAULT_CONTEXT, context_of};

/// Decides a registration: returns the records to write and the response. If a version that is not deleted already has
/// the schema, there are no records. Otherwise it checks the schema and adds a version. With `normalize`, the schema's
/// normalized text is compared and stored.
pub(super) fn register(
    state: &State,
    defaults: Defaults,
    subject: &str,
    request: &SchemaRequest,
    normalize: bool,
) -> Result<Decision> {
    subject::validate(subject)?;
    // The registry's default compatibility level applies if the subject's configuration has none.
    let config = state.config(subject).or_level(defaults.level);
    let normalize = normalize || config.normalize == Some(true);
    // Clients send 0 or -1 for no id and no version number.
    let id = request.id.filter(|id| *id > 0);
    let number = request.version.filter(|number| *number > 0);
    // In an import, the caller chooses the numbers, and the schema is stored without inheritance or a compatibility
    // check.
    let imports = state.mode(subject).imports();
    // The version that an existing match must have, if any. -1 means the latest.
    let wanted = match request.version {
        Some(-1) => state.versions(subject, false).last().map(|latest| latest.number),
        _ => number,
    };
    let existing = |definition: &Definition| {
        let fits = |version: &&Version| {
            id.is_none_or(|id| id == version.id) && wanted.is_none_or(|number| number == version.number)
        };
        let version =
            state.versions(subject, false).filter(fits).filter(|version| parse::matches(definition, version)).last()?;
        Some(Decision { records: Vec::new(), response: response(version.id, version.number, &version.definition) })
    };

    // Serializers register their schema at every start. If they send the stored text, it need not be parsed.
    let mut definition = parse::as_sent(state, subject, request)?;
    if !normalize && let Some(decision) = existing(&definition) {
        return Ok(decision);
    }
    // This replaces the text with the form that the registry stores.
    let schema = parse::canonicalize(state, subject, &mut definition, normalize)?;
    if let Some(decision) = existing(&definition) {
        return Ok(decision);
    }
    if !imports {
        // The schema inherits metadata and rules from the latest version and from the configuration.
        definition = parse::with_inherited(state, subject, &config, &definition);
        if let Some(decision) = existing(&definition) {
            return Ok(decision);
        }
        // The subject may have the same schema in another form, such as with references instead of inlined types.
        let equivalent = parse::find_equivalent(state, subject, request, &definition, &schema);
        if let Some(decision) = equivalent.and_then(|version| existing(&version.definition)) {
            return Ok(decision);
        }
    }

    // This check follows the lookups, so registering a known schema succeeds in read-only mode too.
    require_writable(state, subject)?;
    if let Some(rules) = &definition.rule_set {
        rules.validate()?;
    }
    // Inherited values are in the topic already, so only those of the request count.
    if let (Some(metadata), Some(sent)) = (&definition.metadata, &request.metadata) {
        metadata.reject_sensitive(sent)?;
    }
    if imports {
        let (id, number) = imported_numbers(state, subject, &definition, id, number)?;
        return Ok(new_version(state, subject, id, number, definition));
    }

    require_live_references(state, subject, &definition)?;
    // This applies the stricter rules for new versions, such as that an Avro default must have its field's type.
    parse::validate_new(state, subject, &config, request)?;
    // `VERSION_PROPERTY` is `confluent:version`, which holds a version's number in its metadata. It is set if the
    // request names a version, including -1, or if the definition already has the property, sent or inherited.
    if request.version.is_some_and(|number| number != 0) || definition.property(VERSION_PROPERTY).is_some() {
        let next = next_version(state, subject)?.to_string();
        definition.metadata.get_or_insert_default().properties.insert(VERSION_PROPERTY.to_owned(), next);
    }
    let (id, number) = assigned_numbers(state, subject, &definition, id, number)?;
    let messages =
        parse::incompatibilities(state, &config, &definition, &schema, state.versions(subject, false).collect())?;
    if !messages.is_empty() {
        return Err(Code::Incompatible.with(format!(
            "Schema being registered is incompatible with an earlier schema for subject \"{subject}\", details: [{}]",
            messages.join("; ")
        )));
    }
    Ok(new_version(state, subject, id, number, definition))
}

/// Fails if a reference names a version that is missing or soft-deleted.
fn require_live_references(state: &State, subject: &str, definition: &Definition) -> Result<()> {
    for reference in &definition.references {
        let target = state.version(&subject::qualify(context_of(subject), &reference.subject), reference.version);
        target.filter(|version| !version.is_deleted).ok_or_else(|| parse::missing(reference))?;
    }
    Ok(())
}

fn successor(number: i32, what: &str) -> Result<i32> {
    number.checked_add(1).ok_or_else(|| Code::NotPermitted.with(format!("The highest possible {what} is in use.")))
}

/// The number after the subject's last version. Soft-deleted versions keep their numbers.
fn next_version(state: &State, subject: &str) -> Result<i32> {
    successor(state.versions(subject, true).last().map_or(0, |version| version.number), "version")
}

/// The id and the version that the registry assigns. A request may name them only to have them checked.
fn assigned_numbers(
    state: &State,
    subject: &str,
    definition: &Definition,
    id: Option<i32>,
    number: Option<i32>,
) -> Result<(i32, i32)> {
    let context = context_of(subject);
    // A schema that the context already has keeps its id. Different definitions can share a GUID, which is their hash,
    // so they are compared. An id that another schema has too is not given out again.
    let has_definition = |id: &i32| {
        state.uses(context, *id).next().is_some_and(|version| *version.definition == *definition)
            && state.uses(context, *id).all(|version| version.definition.schema == definition.schema)
    };
    let known = state.ids(context, definition.guid()).filter(has_definition).last();
    // `register` has found no version with this id and schema, and only an import may choose an id.
    if let Some(id) = id {
        return Err(
            match state.versions(subject, false).find(|version| *version.definition == *definition && version.id != id)
            {
                Some(existing) => Code::IdDoesNotMatch
                    .with(format!("The schema is registered with the id {}, not {id}.", existing.id)),
                None => Code::NotPermitted.with(format!("Subject {subject} is not in import mode")),
            },
        );
    }
    let next = next_version(state, subject)?;
    if number.is_some_and(|number| number != next) {
        return Err(
            Code::InvalidSchema.with(format!("The next version is {next}; other numbers need the mode IMPORT."))
        );
    }
    // A new id also lies above `id_floor`, up to which a restore or a failover may have lost schemas.
    Ok((known.map_or_else(|| successor(state.highest_id(context).max(state.id_floor()), "id"), Ok)?, next))
}

/// The id and the version that an import names. Neither may belong to another schema.
fn imported_numbers(
    state: &State,
    subject: &str,
    definition: &Definition,
    id: Option<i32>,
    number: Option<i32>,
) -> Result<(i32, i32)> {
    let rejected = |message: String| Code::NotPermitted.with(message);
    let id = id.ok_or_else(|| rejected(format!("Subject {subject} is in import mode: the request needs an id")))?;
    if state.uses(context_of(subject), id).next().is_some_and(|version| *version.definition != *definition) {
        return Err(rejected(format!("Overwrite new schema with id {id} is not permitted.")));
    }
    let number = number.map_or_else(|| next_version(state, subject), Ok)?;
    if state.version(subject, number).is_some_and(|version| version.id != id) {
        return Err(rejected(format!(
            "Version {number} of the subject '{subject}' has another id; delete it permanently first."
        )));
    }
    Ok((id, number))
}

/// The records that add a version, and the response.
fn new_version(state: &State, subject: &str, id: i32, number: i32, definition: Definition) -> Decision {
    let response = response(id, number, &definition);
    let context = context_of(subject);
    let mut records = Vec::new();
    // The first version in a named context also writes that context's record.
    if context != DEFAULT_CONTEXT && !state.is_declared(context) {
        records.push(Record::new(Key::Context(context.to_owned()), Change::Context));
    }
    let change = Change::Schema { id, definition: Arc::new(definition), is_deleted: false };
    records.push(Record::new(Key::Schema(subject.into(), number), change));
    // The new version replaces the soft-deleted ones with the same id, except those that another version refers to.
    let replaced = state
        .versions(subject, true)
        .filter(|version| version.is_deleted && version.id == id && version.number < number);
    records.extend(
        replaced
            .filter(|version| state.referrers(version).next().is_none())
            .flat_map(|version| state.tombstones(version.key())),
    );
    Decision { records, response }
}

fn response(id: i32, number: i32, definition: &Definition) -> Value {
    let mut response = json!(definition);
    response["id"] = json!(id);
    response["version"] = json!(number);
    response["guid"] = json!(definition.guid());
    response
}
