//! Random commands against a log that is compacted: the replay must equal the live state.

use std::collections::{BTreeMap, HashMap};

use runtime::Random;

use super::*;
use crate::state::Version;
use crate::subject::{GLOBAL, context_of};

const DEFAULTS: Defaults = Defaults { level: Level::None, is_mode_mutable: true };
const SUBJECTS: [&str; 3] = ["a", "b", ":.c:a"];

type Log = Vec<(Vec<u8>, Option<Vec<u8>>)>;

fn replay(log: &Log) -> State {
    let mut state = State::default();
    for (key, value) in log {
        state.apply(Record::decode(key, value.as_deref()).unwrap().unwrap(), 0);
    }
    state
}

/// Keeps the last record of each key, unless it is a tombstone.
fn compact(log: &mut Log) {
    let last: HashMap<Vec<u8>, usize> = log.iter().enumerate().map(|(index, (key, _))| (key.clone(), index)).collect();
    let kept = log.drain(..).enumerate().filter(|(index, (key, value))| last[key] == *index && value.is_some());
    *log = kept.map(|(_, record)| record).collect();
}

fn random_command(random: &Random) -> Command {
    let below = |bound: u64| random.next_u64() % bound;
    let (subject, permanent) = (SUBJECTS[below(3) as usize].to_owned(), below(2) == 0);
    match below(16) {
        0..6 => {
            let schema = format!(r#"{{"type":"fixed","name":"F","size":{}}}"#, 1 + below(6));
            Command::Register { subject, request: SchemaRequest { schema, ..Default::default() }, normalize: false }
        }
        6..9 => Command::DeleteVersion { subject, version: Selector::Number(1 + below(4) as i32), permanent },
        9..12 => Command::DeleteSubject { subject, permanent },
        12 => Command::SetConfig { scope: subject, config: Config::default().or_level(Level::None).into() },
        13 => Command::SetMode { scope: subject, mode: Mode::Import, force: false },
        _ => Command::DeleteMode { scope: subject },
    }
}

fn visible(state: &State) -> impl PartialEq + std::fmt::Debug {
    let fields = |it: &Version| (it.key(), it.id, it.guid(), it.definition.clone(), it.is_deleted, it.timestamp_ms);
    let versions: Vec<_> = state.versions_in(GLOBAL).map(fields).collect();
    (versions, SUBJECTS.map(|it| (state.highest_id(context_of(it)), state.config(it), state.mode(it))))
}

#[test]
fn compaction_changes_nothing_and_no_id_is_reused() {
    for seed in 0..30 {
        let (random, mut state, mut log, mut ids) =
            (Random::seeded(seed), State::default(), Log::new(), BTreeMap::new());
        for step in 0..150 {
            let Ok(decision) = decide(&state, DEFAULTS, &random_command(&random)) else { continue };
            for record in decision.records {
                if let (Key::Schema(subject, _), Change::Schema { id, definition, .. }) = (&record.key, &record.change)
                {
                    let first = ids.entry((context_of(subject).to_owned(), *id)).or_insert(definition.clone());
                    assert_eq!(first, definition, "seed {seed}");
                }
                log.push(record.encode());
                state.apply(record, 0);
            }
            if step % 7 == 0 {
                compact(&mut log);
                let replayed = replay(&log);
                assert_eq!(visible(&replayed), visible(&state), "seed {seed}, step {step}");
                state = replayed;
            }
        }
    }
}

#[test]
fn a_new_writer_deletes_what_another_registrys_tombstone_missed() {
    let value = br#"{"subject":"a","version":1,"id":5,"schema":"\"int\""}"#;
    let old_key = br#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#;
    let mut log = vec![(old_key.to_vec(), Some(value.to_vec())), (Key::Schema("a".into(), 1).encode(), None)];
    log.extend(repairs(&replay(&log)).iter().map(Record::encode));
    assert_eq!(repairs(&replay(&log)), []);
    compact(&mut log);
    let state = replay(&log);
    assert_eq!((state.subjects("").count(), state.highest_id(".")), (0, 5));
}

#[test]
fn corrupt_records_are_rejected_or_round_trip() {
    let (random, mut source, mut lines) = (Random::seeded(1), State::default(), Vec::new());
    let below = |bound: usize| random.next_u64() as usize % bound;
    for _ in 0..500 {
        let Ok(decision) = decide(&source, DEFAULTS, &random_command(&random)) else { continue };
        for record in decision.records {
            for _ in 0..20 {
                let (mut key, mut value) = record.encode();
                let bytes = value.as_mut().filter(|_| below(2) == 0).unwrap_or(&mut key);
                let at = below(bytes.len());
                bytes[at] = b"09-:.\" \\{\xff"[below(10)];
                lines.push(std::iter::once(key).chain(value).collect::<Vec<_>>().join(&b'\t'));
            }
            source.apply(record, 0);
        }
    }
    crate::fuzzing::load_topic(&lines.join(&b'\n'));
}
