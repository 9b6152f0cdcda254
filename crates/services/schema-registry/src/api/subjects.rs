//! `/subjects` and `/compatibility`.
//!
//! A soft-deleted version is hidden but still stored. The `bool` of `state.versions` and `state.select` says whether
//! such versions count. A `Definition` is a schema's text with its type, references, metadata and rules.

use std::collections::BTreeSet;

use http_server::Operation;
use serde_json::{Value, json};

use super::call::Call;
use crate::decide::Command;
use crate::error::{Code, Result, schema_not_found, subject_not_found};
use crate::model::{Definition, SchemaRequest};
use crate::records::to_json;
use crate::state::{Selector, State, Version};
use crate::{parse, permissions};

/// Lists the subjects. One without a live version counts as deleted.
pub(super) fn list(call: &Call, state: &State) -> Result<Vec<u8>> {
    let with_deleted = call.wants_deleted();
    let deleted_only = call.query.flag("deletedOnly");
    call.list(call.subjects(state).into_iter().filter(|subject| match state.versions(subject, false).next() {
        Some(_) => !deleted_only,
        None => with_deleted || deleted_only,
    }))
}

/// Lists a subject's version numbers.
pub(super) fn versions(call: &Call, state: &State) -> Result<Vec<u8>> {
    let subject = call.subject(state);
    let deleted_only = call.query.flag("deletedOnly");
    let mut versions = state.versions(&subject, call.wants_deleted() || deleted_only).peekable();
    versions.peek().ok_or_else(|| subject_not_found(&subject))?;
    call.list(versions.filter(|version| version.is_deleted || !deleted_only).map(|version| version.number))
}

/// The version in the path. A caller without permission cannot tell whether it exists.
fn readable<'a>(call: &Call, state: &'a State) -> Result<&'a Version> {
    let subject = call.subject(state);
    let version = state.select(&subject, call.version()?, call.wants_deleted());
    // `may_read` also allows a version that a readable schema refers to. In every other case, a missing permission
    // takes precedence over a missing version.
    if !version.as_ref().is_ok_and(|version| permissions::may_read(&call.caller, state, version)) {
        permissions::require(&call.caller, Operation::Describe, &subject)?;
    }
    version
}

/// Returns the version in the path. `call.entry` puts its text into the `format` that the query asks for.
pub(super) fn version(call: &Call, state: &State) -> Result<Vec<u8>> {
    Ok(to_json(&call.entry(state, readable(call, state)?)?))
}

pub(super) fn version_text(call: &Call, state: &State) -> Result<Vec<u8>> {
    Ok(call.entry(state, readable(call, state)?)?.definition.schema.as_bytes().to_vec())
}

/// Lists the ids of the live schemas that refer to the version in the path.
pub(super) fn referenced_by(call: &Call, state: &State) -> Result<Vec<u8>> {
    let selector = call.version()?;
    // A number also finds a soft-deleted version, but `latest` means the latest live one.
    let version = state.select(&call.subject(state), selector, selector != Selector::Latest)?;
    let ids: BTreeSet<i32> =
        state.referrers(version).filter(|referrer| !referrer.is_deleted).map(|referrer| referrer.id).collect();
    call.list(ids.into_iter())
}

/// Returns the latest version whose metadata has all pairs of `key` and `value` in the query.
pub(super) fn latest_with_metadata(call: &Call, state: &State) -> Result<Vec<u8>> {
    let subject = call.subject(state);
    let wanted: Vec<(&str, &str)> = call.query.all("key").zip(call.query.all("value")).collect();
    let matches =
        |version: &&Version| wanted.iter().all(|(key, value)| version.definition.property(key) == Some(value));
    // This only checks that the subject exists, which has its own error code.
    state.select(&subject, Selector::Latest, call.wants_deleted())?;
    let version = state.versions(&subject, call.wants_deleted()).filter(matches).last().ok_or_else(schema_not_found)?;
    Ok(to_json(&call.entry(state, version)?))
}

/// Parses the body, and checks that the caller may read the versions that it refers to.
fn schema_request(call: &Call, state: &State, subject: &str) -> Result<SchemaRequest> {
    let request = call.json()?;
    permissions::require_references(&call.caller, state, subject, &request)?;
    Ok(request)
}

/// Finds the version that registering the schema would return.
pub(super) fn look_up(call: &Call, state: &State) -> Result<Vec<u8>> {
    let subject = call.subject(state);
    let request = schema_request(call, state, &subject)?;
    // This only checks that the subject exists, which has its own error code.
    state.select(&subject, Selector::Latest, call.wants_deleted())?;
    let config = state.config(&subject);
    let normalize = call.query.flag("normalize") || config.normalize == Some(true);
    // Of several matches, a live version wins, and then the newest.
    let find = |definition: &Definition| {
        let equal =
            state.versions(&subject, call.wants_deleted()).filter(|version| parse::matches(definition, version));
        equal.max_by_key(|version| (!version.is_deleted, version.number))
    };

    // The text as it was sent needs no parsing, so it is tried first. Then come the form that the registry stores, that
    // form with inherited metadata and rules, and the same schema in another form.
    let mut definition = parse::as_sent(state, &subject, &request)?;
    let mut found = find(&definition).filter(|_| !normalize);
    if found.is_none() {
        let schema = parse::canonicalize(state, &subject, &mut definition, normalize)?;
        found = find(&definition).or_else(|| find(&parse::with_inherited(state, &subject, &config, &definition)));
        found = found.or_else(|| parse::find_equivalent(state, &subject, &request, &definition, &schema));
    }
    Ok(to_json(&call.entry(state, found.ok_or_else(schema_not_found)?)?))
}

/// Checks a schema against the version in the path or, without one, as registering would.
pub(super) fn check(call: &Call, state: &State) -> Result<Vec<u8>> {
    let subject = call.subject(state);
    let request = schema_request(call, state, &subject)?;
    let versions = match call.path.parameters.len() {
        // The path has only the subject.
        1 => state.versions(&subject, false).collect(),
        _ => match call.version()? {
            // A subject without versions has nothing to compare, so every valid schema is compatible.
            Selector::Latest => state.versions(&subject, false).last().into_iter().collect(),
            Selector::Number(number) => {
                let version = state.version(&subject, number).filter(|version| !version.is_deleted);
                vec![version.ok_or_else(|| crate::error::version_not_found(number))?]
            }
        },
    };

    // The registry's default compatibility level applies if the stored configuration has none.
    let config = state.config(&subject).or_level(call.config.defaults.level);
    // The schema gets the metadata and the rules that registering would give it.
    let definition = parse::with_inherited(state, &subject, &config, &parse::as_sent(state, &subject, &request)?);
    let schema = parse::parse(state, &subject, &definition)?;
    // New Avro and JSON schemas must meet stricter rules than `parse` applies.
    parse::validate_new(state, &subject, &config, &request)?;
    // A transitive level compares the schema with all of `versions`, any other level with the newest, and NONE with
    // none.
    let messages = parse::incompatibilities(state, &config, &definition, &schema, versions)?;
    let mut response = json!({"is_compatible": messages.is_empty()});
    if call.query.flag("verbose") {
        response["messages"] = messages.into();
    }
    Ok(to_json(&response))
}

/// Builds the command for a registration. Its permissions, including those for references, are checked on the command.
pub(super) fn register(call: &Call, state: &State) -> Result<Command> {
    Ok(Command::Register {
        subject: call.subject(state),
        request: call.json()?,
        normalize: call.query.flag("normalize"),
    })
}

/// Applies `format` to the response of a registration.
pub(super) fn format_registered(call: &Call, state: &State, subject: &str, mut response: Value) -> Result<Value> {
    let number = response["version"].as_i64().and_then(|number| i32::try_from(number).ok());
    // The writer is the registry that has made the change, which can be another one.
    let number = number.ok_or_else(|| Code::ForwardingFailed.with("The writer's response has no version."))?;
    if let Some(version) = state.version(subject, number) {
        response["schema"] = call.entry(state, version)?.definition.schema.as_str().into();
    }
    Ok(response)
}

pub(super) fn delete(call: &Call, state: &State) -> Result<Command> {
    Ok(Command::DeleteSubject { subject: call.subject(state), permanent: call.query.flag("permanent") })
}

pub(super) fn delete_version(call: &Call, state: &State) -> Result<Command> {
    let subject = call.subject(state);
    let permanent = call.query.flag("permanent");
    Ok(Command::DeleteVersion { subject, version: call.version()?, permanent })
}
