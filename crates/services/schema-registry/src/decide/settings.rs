//! Sets and deletes the configuration and the mode of a scope. Each function returns a `Decision`: the records to write
//! to the registry's topic, and the response to send once they are committed.
//!
//! A scope is a subject, a context (a namespace for subjects), or `GLOBAL`. The empty scope is the default context. A
//! scope without a setting of its own inherits that of the wider one.

use serde_json::json;

use super::delete::require_unreferenced;
use super::{Decision, Defaults, require_writable};
use crate::error::{Code, Result, subject_not_found};
use crate::model::{Config, Mode};
use crate::records::{Change, Key, Record};
use crate::state::State;
use crate::subject::{self, GLOBAL};

/// Updates the fields that `config` sets. The scope keeps its other fields.
pub(super) fn set_config(state: &State, scope: &str, config: &Config) -> Result<Decision> {
    subject::validate_scope(scope)?;
    require_writable(state, scope)?;
    if config.compatibility_policy.as_deref().is_some_and(|policy| !matches!(policy, "STRICT" | "LENIENT")) {
        return Err(Code::InvalidLevel.with("Invalid compatibility policy. Valid values are STRICT and LENIENT."));
    }
    for rules in [&config.default_rule_set, &config.override_rule_set].into_iter().flatten() {
        rules.validate()?;
    }
    for metadata in [&config.default_metadata, &config.override_metadata].into_iter().flatten() {
        metadata.reject_sensitive(metadata)?;
    }
    if let Some(alias) = &config.alias {
        subject::validate_scope(&subject::qualify(subject::context_of(scope), alias))?;
    }
    // The response echoes the request, in which the level is called `compatibility`.
    let mut response = json!(config);
    if let Some(level) = response.as_object_mut().and_then(|fields| fields.remove("compatibilityLevel")) {
        response["compatibility"] = level;
    }
    let merged = config.clone().or(state.own_config(scope).cloned().unwrap_or_default());
    Ok(Decision { records: vec![Record::new(Key::Config(scope.to_owned()), Change::Config(merged.into()))], response })
}

/// Deletes the scope's own configuration, and responds with the one that has applied until now.
pub(super) fn delete_config(state: &State, defaults: Defaults, scope: &str) -> Result<Decision> {
    let records = match state.own_config(scope) {
        // There is a tombstone for each spelling of the key that the topic has.
        Some(_) => state.tombstones(Key::Config(scope.to_owned())),
        // The default context always exists, so having nothing to delete is no error.
        None if scope.is_empty() => Vec::new(),
        None => return Err(subject_not_found(scope)),
    };
    require_writable(state, scope)?;
    Ok(Decision { records, response: json!(state.config(scope).or_level(defaults.level)) })
}

/// Sets the scope's mode. In the mode IMPORT, clients register schemas with ids and version numbers of their own.
/// Without `force`, a change to it needs a scope without live versions. It also permanently removes the soft-deleted
/// versions, which still occupy numbers that the import may need.
pub(super) fn set_mode(state: &State, defaults: Defaults, scope: &str, mode: Mode, force: bool) -> Result<Decision> {
    subject::validate_scope(scope)?;
    require_mutable(defaults)?;
    if mode == Mode::Forward && scope != GLOBAL {
        return Err(Code::InvalidMode.with(format!("The mode FORWARD can only be set on {GLOBAL}.")));
    }
    let mut records = Vec::new();
    if mode == Mode::Import && state.mode(scope) != Mode::Import && !force {
        if state.versions_in(scope).any(|version| !version.is_deleted) {
            return Err(
                Code::NotPermitted.with("Cannot import since found existing subjects; delete them or use force=true")
            );
        }
        for version in state.versions_in(scope) {
            // Only a reference from outside the scope prevents the removal, because the versions within it are all
            // removed.
            let outside = state.referrers(version).filter(|referrer| !subject::is_in_scope(&referrer.subject, scope));
            let permanent = true;
            require_unreferenced(version, outside, permanent)?;
        }
        // The record CLEAR_SUBJECT makes readers forget the scope's soft-deleted versions. Only their tombstones let
        // compaction remove them from the topic.
        records.extend(state.versions_in(scope).flat_map(|version| state.tombstones(version.key())));
        records.push(Record::new(Key::ClearSubject(scope.to_owned()), Change::Clear));
    }
    records.push(Record::new(Key::Mode(scope.to_owned()), Change::Mode(mode)));
    Ok(Decision { records, response: json!({"mode": mode}) })
}

/// Deletes the scope's own mode, and responds with the one that has applied until now.
pub(super) fn delete_mode(state: &State, defaults: Defaults, scope: &str) -> Result<Decision> {
    require_mutable(defaults)?;
    let (records, mode) = match state.own_mode(scope) {
        Some(mode) => (state.tombstones(Key::Mode(scope.to_owned())), mode),
        None if scope.is_empty() => (Vec::new(), state.mode(scope)),
        None => return Err(subject_not_found(scope)),
    };
    Ok(Decision { records, response: json!({"mode": mode}) })
}

fn require_mutable(defaults: Defaults) -> Result<()> {
    match defaults.is_mode_mutable {
        true => Ok(()),
        false => Err(Code::NotPermitted.with("Mode changes are not allowed: mode.mutability is false")),
    }
}
