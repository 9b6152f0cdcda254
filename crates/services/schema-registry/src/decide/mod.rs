//! Decides what a command writes. It only reads the state; the records change it when they are applied.
//!
//! The records are those of the compacted topic `_schemas`, which one registry writes at a time. A context is a
//! namespace for subjects and ids, and a scope is a subject, a context or all of them.

mod delete;
mod register;
mod settings;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::{Code, Result};
use crate::model::{Config, Level, Mode, SchemaRequest};
use crate::records::{Change, Key, Record};
use crate::state::{Selector, State};

/// The key and the value of one record. A batch with it fits the default `max.message.bytes`.
const MAX_RECORD_BYTES: usize = 1_040_000;
/// The orphaned keys that one new writer deletes.
const MAX_ORPHANS: usize = 10_000;

/// What the registry's configuration file contributes to decisions.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Defaults {
    pub(crate) level: Level,
    pub(crate) is_mode_mutable: bool,
}

/// A write. Registries forward it to each other as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Register { subject: String, request: SchemaRequest, normalize: bool },
    DeleteVersion { subject: String, version: Selector, permanent: bool },
    DeleteSubject { subject: String, permanent: bool },
    SetConfig { scope: String, config: Box<Config> },
    DeleteConfig { scope: String },
    SetMode { scope: String, mode: Mode, force: bool },
    DeleteMode { scope: String },
    DeleteContext { context: String },
}

#[derive(Debug)]
pub(crate) struct Decision {
    /// Written in one transaction. Readers may apply them one by one, so every prefix leaves a valid state.
    pub(crate) records: Vec<Record>,
    /// The body of the response, once the records are committed.
    pub(crate) response: Value,
}

/// Returns the records and the response for a command, or the error that rejects it.
pub(crate) fn decide(state: &State, defaults: Defaults, command: &Command) -> Result<Decision> {
    let mut decision = match command {
        Command::Register { subject, request, normalize } => {
            register::register(state, defaults, subject, request, *normalize)
        }
        Command::DeleteVersion { subject, version, permanent } => delete::version(state, subject, *version, *permanent),
        Command::DeleteSubject { subject, permanent } => delete::subject(state, subject, *permanent),
        Command::SetConfig { scope, config } => settings::set_config(state, scope, config),
        Command::DeleteConfig { scope } => settings::delete_config(state, defaults, scope),
        Command::SetMode { scope, mode, force } => settings::set_mode(state, defaults, scope, *mode, *force),
        Command::DeleteMode { scope } => settings::delete_mode(state, defaults, scope),
        Command::DeleteContext { context } => delete::context(state, context),
    }?;

    // The value of a tombstone is `None`.
    let size = |(key, value): (Vec<u8>, Option<Vec<u8>>)| key.len() + value.map_or(0, |value| value.len());
    if decision.records.iter().any(|record| size(record.encode()) > MAX_RECORD_BYTES) {
        return Err(Code::TooLarge.with(format!("The stored record would exceed {MAX_RECORD_BYTES} bytes.")));
    }
    // A permanent delete writes tombstones, and can remove the last version with the highest schema id. That id must
    // never be assigned again, even after compaction and a restart, because records in topics may still refer to it.
    if decision.records.iter().any(|record| record.change == Change::Tombstone) {
        decision.records = protecting_ids(state, decision.records);
    }
    Ok(decision)
}

/// The records with which a new writer repairs what another registry has left in the topic.
pub(crate) fn repairs(state: &State) -> Vec<Record> {
    // An orphan is a deleted key whose record has no tombstone, so compaction would revive it. The topic can have a
    // key in several spellings, and each needs its own tombstone.
    let orphans = state.orphans().take(MAX_ORPHANS).flat_map(|key| state.tombstones(Key::clone(key)));
    protecting_ids(state, orphans.collect())
}

/// Precedes the records with one for each context whose highest id no version would have after them.
/// That record stores the id, so that it outlives compaction.
fn protecting_ids(state: &State, records: Vec<Record>) -> Vec<Record> {
    let mut after = state.clone();
    for record in records.iter() {
        // The timestamp does not matter in this copy.
        after.apply(record.clone(), 0);
    }
    after.highest_id_records().chain(records).collect()
}

/// Fails if the mode that applies to the scope is read-only. The empty scope is the default context.
fn require_writable(state: &State, scope: &str) -> Result<()> {
    match state.mode(scope) {
        Mode::Readonly | Mode::ReadonlyOverride if scope.is_empty() => {
            Err(Code::NotPermitted.with("The registry is in read-only mode"))
        }
        Mode::Readonly | Mode::ReadonlyOverride => {
            Err(Code::NotPermitted.with(format!("Subject {scope} is in read-only mode")))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
