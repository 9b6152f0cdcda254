//! `/schemas`: schemas by id and by GUID.
//!
//! A context is a namespace for subjects and ids, and a GUID is the hash of a schema. `state.uses` returns the versions
//! that have an id, including soft-deleted ones.

use std::sync::Arc;

use http_server::HttpError;
use serde_json::json;

use super::call::{Call, resolve_alias};
use crate::error::{Code, Result, schema_not_found};
use crate::model::Guid;
use crate::permissions::{may_describe, may_read};
use crate::records::to_json;
use crate::state::{State, Version};
use crate::subject::{self, DEFAULT_CONTEXT, context_of};

/// The entries of one response to `GET /schemas`.
const MAX_LISTED_SCHEMAS: usize = 1000;

fn forbidden(call: &Call) -> HttpError {
    let principal = call.caller.principal();
    Code::Forbidden.with(format!("{principal} lacks the permission DESCRIBE on every subject that has this schema"))
}

/// A subject's version whose schema has the id in the path, and that the caller may read. That needs DESCRIBE on its
/// subject, or on that of a version which refers to it. The version under `?subject=` is preferred, and the flag says
/// that this subject has the id.
///
/// That parameter can also name the context, as `:.context:name`. If it does not and the subject lacks the id, the
/// subjects of that name in other contexts come next. Each context counts ids from 1, so the default context may have
/// another schema under the id.
fn find_any<'a>(call: &Call, state: &'a State) -> Result<(&'a Version, bool)> {
    let text = call.path.parameter(0);
    let not_found = || Code::SchemaNotFound.with(format!("Schema {text} not found"));
    let id = text.parse().map_err(|_| not_found())?;
    let requested = call.query.get("subject").unwrap_or_default();
    // A subject without a context gets that of the path. If its configuration names an `alias`, that subject replaces
    // it.
    let subject = resolve_alias(state, subject::qualify(&call.path.context, requested));
    let (context, name) = subject::split(&subject);
    let with_deleted = true;
    // The subject's newest version with this id.
    let under = |subject: &str| state.versions(subject, with_deleted).filter(|version| version.id == id).last();
    let mut preferred = under(&subject);
    // A subject that starts with `:.` names its context, even if that is the default one.
    if preferred.is_none() && context == DEFAULT_CONTEXT && !name.is_empty() && !requested.starts_with(":.") {
        preferred = state.contexts().find_map(|other| under(&subject::join(other, name)));
    }

    let context = preferred.map_or(context, |version| context_of(&version.subject));
    // An id that does not exist gets 404. One that exists only where the caller may not read gets 403.
    state.uses(context, id).next().ok_or_else(not_found)?;
    // After the preferred version come the live ones, and then the soft-deleted ones.
    let live = state.uses(context, id).filter(|version| !version.is_deleted);
    let mut candidates = preferred.into_iter().chain(live).chain(state.uses(context, id));
    let found = candidates.find(|version| may_read(&call.caller, state, version)).ok_or_else(|| forbidden(call))?;
    Ok((found, preferred.is_some_and(|preferred| preferred.subject == found.subject)))
}

/// Like [`find_any`], but fails if the id has several schemas and the request does not decide between them. A record
/// that is decoded with the wrong one can yield wrong values without an error.
fn find<'a>(call: &Call, state: &'a State) -> Result<&'a Version> {
    let (found, is_under_subject) = find_any(call, state)?;
    let id = found.id;
    let mut rivals = state.uses(context_of(&found.subject), id).filter(|other| {
        // The versions of an id mostly share their definition, which saves comparing the texts.
        !Arc::ptr_eq(&other.definition, &found.definition) && other.definition.schema != found.definition.schema
    });
    if rivals.any(|other| !is_under_subject || other.subject == found.subject) {
        return Err(Code::AmbiguousId.with(format!(
            "Several schemas have the id {id}. Name the subject with `?subject=`, or permanently delete the versions \
             of all but one schema; GET /schemas/ids/{id}/versions?deleted=true lists them."
        )));
    }
    Ok(found)
}

pub(super) fn by_id(call: &Call, state: &State) -> Result<Vec<u8>> {
    let version = find(call, state)?;
    let mut entry = call.entry(state, version)?;
    // The caller knows the id, so the response omits it.
    entry.id = None;
    entry.max_id = call.query.flag("fetchMaxId").then(|| state.highest_id(context_of(&version.subject)));
    Ok(to_json(&entry))
}

pub(super) fn text_by_id(call: &Call, state: &State) -> Result<Vec<u8>> {
    Ok(call.entry(state, find(call, state)?)?.definition.schema.as_bytes().to_vec())
}

/// The versions with the id in the path that the caller may describe. Soft-deleted ones need `?deleted=true`.
fn uses<'a>(call: &'a Call, state: &'a State) -> Result<impl Iterator<Item = &'a Version>> {
    let (found, _) = find_any(call, state)?;
    let all = state.uses(context_of(&found.subject), found.id);
    Ok(all.filter(|version| {
        (call.wants_deleted() || !version.is_deleted) && may_describe(&call.caller, &version.subject)
    }))
}

pub(super) fn subjects_of_id(call: &Call, state: &State) -> Result<Vec<u8>> {
    let mut subjects: Vec<&str> = uses(call, state)?.map(|version| &*version.subject).collect();
    // The versions are ordered by subject, so equal names are neighbors.
    subjects.dedup();
    call.list(subjects.into_iter())
}

pub(super) fn versions_of_id(call: &Call, state: &State) -> Result<Vec<u8>> {
    call.list(uses(call, state)?.map(|version| json!({"subject": &*version.subject, "version": version.number})))
}

/// For each id of the GUID in the path, a version that the caller may read. There is at least one.
fn find_guid<'a>(call: &Call, state: &'a State) -> Result<Vec<&'a Version>> {
    let guid = Guid::parse(call.path.parameter(0)).ok_or_else(schema_not_found)?;
    let ids = state.contexts().flat_map(|context| state.ids(context, guid).map(move |id| (context, id)));
    let mut ids = ids.peekable();
    ids.peek().ok_or_else(schema_not_found)?;
    let readable = |(context, id)| {
        state.uses(context, id).find(|version| version.guid() == guid && may_read(&call.caller, state, version))
    };
    let versions: Vec<&Version> = ids.filter_map(readable).collect();
    if versions.is_empty() { Err(forbidden(call)) } else { Ok(versions) }
}

pub(super) fn by_guid(call: &Call, state: &State) -> Result<Vec<u8>> {
    let mut entry = call.entry(state, find_guid(call, state)?[0])?;
    // A GUID can have another id in each context, so the response names none.
    entry.id = None;
    Ok(to_json(&entry))
}

pub(super) fn ids_of_guid(call: &Call, state: &State) -> Result<Vec<u8>> {
    call.list(
        find_guid(call, state)?
            .iter()
            .map(|version| json!({"context": context_of(&version.subject), "id": version.id})),
    )
}

/// Lists the versions of the subjects that the caller may see, or with `latestOnly` the last of each.
pub(super) fn list(call: &Call, state: &State) -> Result<Vec<u8>> {
    let with_deleted = call.wants_deleted();
    let latest_only = call.query.flag("latestOnly");
    let versions = call.subjects(state).into_iter().flat_map(|subject| {
        let older = if latest_only { state.versions(subject, with_deleted).count().saturating_sub(1) } else { 0 };
        state.versions(subject, with_deleted).skip(older)
    });
    let entries = call.page(versions, MAX_LISTED_SCHEMAS)?.into_iter().map(|version| call.entry(state, version));
    Ok(to_json(&entries.collect::<Result<Vec<_>>>()?))
}
