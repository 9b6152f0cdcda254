//! Describes a write for the cluster's history of changes.
//!
//! A version appears with its id and without its text, which a permanent deletion must remove for good.
//!
//! A `Change` lists keys, each with its value before and after. The `Origin` says who has made it.

use activity::history::{Change, kind};
use http_server::access::Origin;
use serde_json::{Map, Value, json};

use crate::decide::Command;
use crate::model::{Config, Definition, Mode};
use crate::records::{self, Key, Record};
use crate::state::{Selector, State, Version};
use crate::subject;

/// What the records of a command change. `None` if they repeat what the state has.
/// `state` is the one before the records are applied.
pub(crate) fn made(origin: &Origin, state: &State, command: &Command, records: &[Record]) -> Option<Change> {
    let mut change = without_values(origin, command);
    for record in records {
        add_record(&mut change, state, record);
    }
    Some(change).filter(|change| change.differences().next().is_some())
}

/// What a command would have set, for the report of a denial. The earlier values are left out.
pub(crate) fn tried(origin: &Origin, command: &Command) -> Change {
    let mut change = without_values(origin, command);
    match command {
        Command::DeleteVersion { version, permanent, .. } => {
            let version = match version {
                Selector::Number(number) => number.to_string(),
                Selector::Latest => "latest".to_owned(),
            };
            change.set("version", None, Some(version));
            change.set("permanent", None, Some(permanent.to_string()));
        }
        Command::DeleteSubject { permanent, .. } => change.set("permanent", None, Some(permanent.to_string())),
        Command::SetConfig { config, .. } => set_config(&mut change, None, Some(config)),
        Command::SetMode { mode, .. } => set_mode(&mut change, None, Some(*mode)),
        Command::Register { .. }
        | Command::DeleteConfig { .. }
        | Command::DeleteMode { .. }
        | Command::DeleteContext { .. } => {}
    }
    change
}

/// The action of a command and the name of its subject or scope, without any keys.
fn without_values(origin: &Origin, command: &Command) -> Change {
    let (action, name) = match command {
        Command::Register { subject, .. } => ("register", subject.clone()),
        Command::DeleteVersion { subject, .. } | Command::DeleteSubject { subject, .. } => ("delete", subject.clone()),
        Command::SetConfig { scope, .. }
        | Command::DeleteConfig { scope }
        | Command::SetMode { scope, .. }
        | Command::DeleteMode { scope } => ("alter", scope.clone()),
        Command::DeleteContext { context } => ("delete", subject::join(context, "")),
    };
    origin.change(action, kind::SCHEMA, &name)
}

/// Adds to `change` what one record for the registry's topic would change in `state`.
fn add_record(change: &mut Change, state: &State, record: &Record) {
    use records::Change as New;
    match (&record.key, &record.change) {
        (Key::Schema(subject, number), New::Schema { id, definition, is_deleted }) => {
            let after = version_text(*id, definition, *is_deleted);
            set_version(change, (subject, *number), state.version(subject, *number), Some(after));
        }
        (Key::Schema(subject, number), New::Tombstone) => {
            set_version(change, (subject, *number), state.version(subject, *number), None);
        }
        // This soft-deletes the subject's versions up to a number. The command always names the last one, so the number
        // is not needed. `false` leaves out the versions that are soft-deleted already.
        (Key::DeleteSubject(subject), New::DeleteUpTo(_)) => {
            for version in state.versions(subject, false) {
                let after = version_text(version.id, &version.definition, true);
                set_version(change, (subject, version.number), Some(version), Some(after));
            }
        }
        // A scope is a subject, a context (a namespace of subjects) or the whole registry. `own_config` and `own_mode`
        // return only what is set on the scope itself, and nothing that it inherits.
        (Key::Config(scope), New::Config(config)) => set_config(change, state.own_config(scope), Some(config)),
        (Key::Config(scope), New::Tombstone) => set_config(change, state.own_config(scope), None),
        (Key::Mode(scope), New::Mode(mode)) => set_mode(change, state.own_mode(scope), Some(*mode)),
        (Key::Mode(scope), New::Tombstone) => set_mode(change, state.own_mode(scope), None),
        (Key::Context(context), New::Tombstone) => change.set("context", Some(context.clone()), None),
        // The other records are bookkeeping, such as a context's highest id.
        _ => {}
    }
}

fn version_text(id: i32, definition: &Definition, is_deleted: bool) -> String {
    let suffix = if is_deleted { ", soft-deleted" } else { "" };
    format!("id {id}, {}{suffix}", text(&json!(definition.schema_type)))
}

/// Adds a version's state before and after. `None` means that it does not exist.
fn set_version(change: &mut Change, (subject, number): (&str, i32), before: Option<&Version>, after: Option<String>) {
    // The mode IMPORT removes the soft-deleted versions of all subjects in its scope, so the key may need the subject.
    let key = if subject == change.name { format!("version {number}") } else { format!("{subject} version {number}") };
    change.set(&key, before.map(|version| version_text(version.id, &version.definition, version.is_deleted)), after);
}

fn set_mode(change: &mut Change, before: Option<Mode>, after: Option<Mode>) {
    change.set("mode", before.map(|mode| text(&json!(mode))), after.map(|mode| text(&json!(mode))));
}

/// Adds each field that is set before or after.
/// `change.set` ignores a key whose value stays the same.
fn set_config(change: &mut Change, before: Option<&Config>, after: Option<&Config>) {
    let before = fields(before);
    let after = fields(after);
    for field in before.keys().chain(after.keys()) {
        // The history uses the name that requests have for the level.
        let key = if field == "compatibilityLevel" { "compatibility" } else { field };
        let old = before.get(field);
        let new = after.get(field);
        // Metadata and rules, which are the fields with objects, can hold secrets under any name. So the history shows
        // only whether they are set.
        if !old.or(new).is_some_and(Value::is_object) {
            change.set(key, old.map(text), new.map(text));
        } else if old != new {
            change.set_secret(key, old.is_some(), new.is_some());
        }
    }
}

fn fields(config: Option<&Config>) -> Map<String, Value> {
    match json!(config) {
        Value::Object(fields) => fields,
        _ => Map::new(),
    }
}

fn text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
