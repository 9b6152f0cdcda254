//! The properties that the fuzz target `registry_record` checks.

use std::ptr;

use crate::decide::repairs;
use crate::records::{Decoded, Key, Record, decode_schema, decode_usual_schema};
use crate::state::{State, Version};
use crate::subject::{GLOBAL, context_of};

/// Loads the registry's state as from its schemas topic. Each line is a record: a key, a tab and a value. A line
/// without a tab is a tombstone.
///
/// # Panics
///
/// If a record does not round-trip, the fast path decodes it differently, an index of the state disagrees with its
/// versions, or a new writer's repairs are incomplete.
pub fn load_topic(lines: &[u8]) {
    let mut state = State::default();
    for (index, line) in lines.split(|byte| *byte == b'\n').enumerate() {
        // The index of GUIDs is built on its first use, which is this check, so the later records must keep it up to
        // date. The check visits every version, and the powers of two keep it rare in a long input.
        if index.is_power_of_two() {
            check_indexes(&state);
        }

        let mut parts = line.splitn(2, |byte| *byte == b'\t');
        let key = parts.next().unwrap_or_default();
        let value = parts.next();
        // A record that decodes must decode to the same after it is encoded again. `Ok(None)` is a key type that the
        // registry does not use.
        if let Ok(Some(record)) = Record::decode(key, value) {
            let (key, value) = record.encode();
            assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
        }

        // The functions with `usual` are the fast paths. Where they give a result, it must be that of the general code.
        if let Some((value, usual)) = value.and_then(|value| Some((value, decode_usual_schema(value)?))) {
            assert_eq!(decode_schema(value).ok(), Some(usual));
        }
        if let Some(usual) = Key::decode_usual(key) {
            assert_eq!(usual.encode(), key);
        }

        // An invalid record is skipped. The timestamp 0 is arbitrary.
        let _ = state.load(Decoded::new(key, value), 0);
    }

    check_indexes(&state);
    // `repairs` has the records that a registry writes when it becomes the topic's writer. They must remove all
    // orphans: deleted keys whose records have no tombstone, and which compaction would revive.
    for record in repairs(&state) {
        let (key, value) = record.encode();
        assert_eq!(state.load(Decoded::new(&key, value.as_deref()), 0), Ok(()));
    }
    check_indexes(&state);
    assert_eq!(state.orphans().next(), None);
}

/// Checks that the indexes by id (`uses`), by GUID (`ids`) and by reference (`referrers`) agree with the stored
/// versions.
fn check_indexes(state: &State) {
    // `GLOBAL` is the scope above all contexts, so this visits every version.
    for version in state.versions_in(GLOBAL) {
        let context = context_of(&version.subject);
        let id = version.id;
        assert!(state.uses(context, id).any(|other| ptr::eq(other, version)));
        let is_stored =
            |other: &Version| state.version(&other.subject, other.number).is_some_and(|stored| ptr::eq(stored, other));
        assert!(state.uses(context, id).all(is_stored));
        assert!(state.ids(context, version.guid()).any(|other| other == id));
        assert!(
            state
                .ids(context, version.guid())
                .all(|id| state.uses(context, id).any(|other| other.guid() == version.guid()))
        );
        assert!(state.referrers(version).all(|referrer| !referrer.definition.references.is_empty()));
        assert_eq!(version.guid(), version.definition.guid());
    }
}
