//! The properties that the fuzz target `registry_record` checks.

use crate::decide::repairs;
use crate::records::{Decoded, Record, decode_schema, decode_usual_schema};
use crate::state::State;
use crate::subject::{GLOBAL, context_of};

/// Loads a topic from lines of a key, a tab and a value. A line without a tab is a tombstone.
///
/// # Panics
///
/// If a record does not round-trip, the fast path decodes it differently, an index of the state disagrees with its
/// versions, or a new writer's repairs are incomplete.
pub fn load_topic(lines: &[u8]) {
    let mut state = State::default();
    for line in lines.split(|byte| *byte == b'\n') {
        let mut parts = line.splitn(2, |byte| *byte == b'\t');
        let (key, value) = (parts.next().unwrap_or_default(), parts.next());
        if let Ok(Some(record)) = Record::decode(key, value) {
            let (key, value) = record.encode();
            assert_eq!(Record::decode(&key, value.as_deref()), Ok(Some(record)));
        }
        if let Some((value, usual)) = value.and_then(|value| Some((value, decode_usual_schema(value)?))) {
            assert_eq!(decode_schema(value).ok(), Some(usual));
        }
        // An invalid record is skipped.
        let _ = state.load(Decoded::new(key, value), 0);
    }
    check_indexes(&state);
    for record in repairs(&state) {
        let (key, value) = record.encode();
        assert_eq!(state.load(Decoded::new(&key, value.as_deref()), 0), Ok(()));
    }
    check_indexes(&state);
    assert_eq!(state.orphans().next(), None);
}

fn check_indexes(state: &State) {
    for version in state.versions_in(GLOBAL) {
        let (context, id) = (context_of(&version.subject), version.id);
        assert!(state.uses(context, id).any(|it| it == version));
        assert!(state.uses(context, id).all(|it| state.version(&it.subject, it.number) == Some(it)));
        assert!(state.uses(context, id).all(|it| it.definition.schema == version.definition.schema));
        assert!(state.ids(context, version.guid).any(|it| it == id));
        assert!(state.referrers(version).all(|it| !it.definition.references.is_empty()));
        assert_eq!(version.guid, version.definition.guid());
    }
}
