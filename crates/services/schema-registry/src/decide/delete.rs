//! Soft and permanent deletion of versions and subjects, and deletion of contexts.
//!
//! A soft deletion hides a version, and must precede the permanent one, which writes tombstones. The `bool` of
//! `state.versions` and `state.select` says whether soft-deleted versions count. A referrer is a version that refers to
//! another.

use serde_json::{Value, json};

use super::{Decision, require_writable};
use crate::error::{Code, Result, subject_not_found};
use crate::records::{Change, Key, Record};
use crate::state::{Selector, State, Version};
use crate::subject::{self, DEFAULT_CONTEXT};

/// Deletes one version, and responds with its number.
pub(super) fn version(state: &State, subject: &str, selector: Selector, permanent: bool) -> Result<Decision> {
    // For a soft deletion, `latest` means the latest live version. A number also finds a soft-deleted one, which gets
    // its own error below.
    let version = state.select(subject, selector, permanent || selector != Selector::Latest)?;
    let number = version.number;
    require_writable(state, subject)?;
    // A permanent deletion needs a soft-deleted version, and a soft deletion a live one.
    if version.is_deleted != permanent {
        return Err(match permanent {
            true => Code::VersionNotSoftDeleted.with(format!(
                "Subject '{subject}' Version {number} was not deleted first before being permanently deleted"
            )),
            false => Code::VersionSoftDeleted.with(format!(
                "Subject '{subject}' Version {number} was soft deleted. Set permanent=true to delete permanently"
            )),
        });
    }

    require_unreferenced(version, state.referrers(version), permanent)?;
    let mut records = match permanent {
        true => state.tombstones(version.key()),
        false => {
            let change = Change::Schema { id: version.id, definition: version.definition.clone(), is_deleted: true };
            vec![Record::new(version.key(), change)]
        }
    };
    // The subject's configuration and mode go with its last version.
    if permanent && state.versions(subject, true).nth(1).is_none() {
        records.extend(settings_tombstones(state, subject));
    }
    Ok(Decision { records, response: json!(number) })
}

/// Deletes all versions of a subject, and responds with their numbers.
/// It changes no state: the `Decision` has the records to write to the registry's topic.
pub(super) fn subject(state: &State, subject: &str, permanent: bool) -> Result<Decision> {
    let last = state.versions(subject, true).last().ok_or_else(|| subject_not_found(subject))?.number;
    // This fails if the subject, its context or the registry is in a read-only mode.
    require_writable(state, subject)?;
    // A permanent deletion needs a subject without live versions, and a soft deletion one that has some.
    if state.versions(subject, false).next().is_some() == permanent {
        return Err(match permanent {
            true => Code::SubjectNotSoftDeleted
                .with(format!("Subject '{subject}' was not deleted first before being permanently deleted")),
            false => Code::SubjectSoftDeleted
                .with(format!("Subject '{subject}' was soft deleted. Set permanent=true to delete permanently")),
        });
    }

    let versions: Vec<&Version> = state.versions(subject, permanent).collect();
    // A referrer in the same subject is deleted too, so it does not count.
    for version in &versions {
        require_unreferenced(
            version,
            state.referrers(version).filter(|referrer| *referrer.subject != *subject),
            permanent,
        )?;
    }

    // The topic can have one key in several JSON spellings, so `tombstones` returns a record for each. A soft deletion
    // is a single record, which hides all versions up to `last`.
    let records = match permanent {
        true => {
            let tombstones = versions.iter().flat_map(|version| state.tombstones(version.key()));
            // The record of the soft deletion goes too.
            let marker = state.tombstones(Key::DeleteSubject(subject.to_owned()));
            tombstones.chain(marker).chain(settings_tombstones(state, subject)).collect()
        }
        false => vec![Record::new(Key::DeleteSubject(subject.to_owned()), Change::DeleteUpTo(last))],
    };
    Ok(Decision { records, response: versions.iter().map(|version| version.number).collect() })
}

/// A live referrer prevents any deletion, and a soft-deleted one prevents a permanent deletion.
pub(super) fn require_unreferenced<'a>(
    version: &Version,
    mut referrers: impl Iterator<Item = &'a Version>,
    permanent: bool,
) -> Result<()> {
    let Some(referrer) = referrers.find(|referrer| permanent || !referrer.is_deleted) else { return Ok(()) };
    Err(Code::Referenced.with(format!(
        "One or more references exist to version {} of the subject '{}', such as from the schema with id {}.",
        version.number, version.subject, referrer.id
    )))
}

/// The tombstones for the scope's own configuration and mode, as far as it has them.
fn settings_tombstones(state: &State, scope: &str) -> Vec<Record> {
    let config = state.own_config(scope).map(|_| Key::Config(scope.to_owned()));
    let mode = state.own_mode(scope).map(|_| Key::Mode(scope.to_owned()));
    config.into_iter().chain(mode).flat_map(|key| state.tombstones(key)).collect()
}

/// Deletes a context, which is a namespace for subjects. It must have no versions, not even soft-deleted ones.
pub(super) fn context(state: &State, context: &str) -> Result<Decision> {
    if context == DEFAULT_CONTEXT {
        return Err(Code::NotPermitted.with("The default context cannot be deleted."));
    }
    // `join` gives `:CONTEXT:`, with which the names of the context's subjects start.
    if state.versions_in(&subject::join(context, "")).next().is_some() {
        let message = format!("The context '{context}' is not empty: delete its subjects permanently first.");
        return Err(Code::ContextNotEmpty.with(message));
    }
    // A context is declared if the topic has a CONTEXT record for it. Otherwise there is nothing to delete.
    let records =
        if state.is_declared(context) { state.tombstones(Key::Context(context.to_owned())) } else { Vec::new() };
    Ok(Decision { records, response: Value::Null })
}
