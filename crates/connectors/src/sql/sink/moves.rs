//! Joins the records of a key update: a delete, its tombstone, and a create under the new key.
//!
//! The create lacks unchanged TOAST values, which only the old row has. So the sink moves that row instead of deleting
//! it, and a delete at the end of a batch waits for the next batch.

use std::collections::HashMap;

use connect_api::{CommittedOffset, Record, SinkOffsets, SinkRecord, TopicPartition, Value};

use super::statement::{OldRow, Operation};

const NEW_KEY: &str = "__debezium.newkey";
const OLD_KEY: &str = "__debezium.oldkey";
/// A delete and its tombstone.
const MAX_DELETES: usize = 2;
/// The metadata of a committed offset after which the database may have applied moves already.
pub(super) const IN_DOUBT: &str = "vltava:key-updates-in-doubt";

/// Positions in a batch.
#[derive(Default)]
pub(super) struct Moves {
    /// The deletes of each key update's create. There are none if they are in another partition.
    pub deletes: HashMap<usize, Vec<usize>>,
    /// The deletes whose create may follow, in order.
    pub waiting: Vec<usize>,
}

pub(super) fn find(records: &[&SinkRecord]) -> Moves {
    let mut moves = Moves::default();
    let mut open: HashMap<&TopicPartition, Vec<usize>> = HashMap::new();
    for (index, SinkRecord { record, origin }) in records.iter().copied().enumerate() {
        let header = |name: &str| record.headers.iter().find(|it| *it.key == *name).map(|it| &it.data.value);
        let mut deletes = if open.is_empty() { Vec::new() } else { open.remove(&origin.partition).unwrap_or_default() };
        let first = deletes.first().map(|first| &records[*first].record);
        if header(NEW_KEY).is_some() {
            if deletes.len() == MAX_DELETES || first.is_some_and(|first| first.key.value != record.key.value) {
                deletes.clear();
            }
            deletes.push(index);
            open.insert(&origin.partition, deletes);
        } else if let Some(old_key) = header(OLD_KEY) {
            let is_pair = first.is_some_and(|delete| is_same_update(delete, record, old_key));
            moves.deletes.insert(index, if is_pair { deletes } else { Vec::new() });
        }
    }
    moves.waiting = open.into_values().flatten().collect();
    moves.waiting.sort_unstable();
    moves
}

/// The first offset of each partition in which the batch moves a TOAST value, marked [`IN_DOUBT`].
pub(super) fn marks(records: &[&SinkRecord], operations: &[Operation]) -> SinkOffsets {
    let mut marks = SinkOffsets::new();
    for operation in operations.iter().filter(|it| !it.is_complete && matches!(it.old_row, OldRow::Key(_))) {
        let origin = &records[operation.index].origin;
        marks.entry(origin.partition.clone()).or_insert_with(|| {
            let first = records.iter().find(|it| it.origin.partition == origin.partition);
            let mut mark = CommittedOffset::new(first.map_or(origin.offset, |it| it.origin.offset));
            mark.metadata.push_str(IN_DOUBT);
            mark
        });
    }
    marks
}

fn is_same_update(delete: &Record, create: &Record, old_key: &Value) -> bool {
    let lsn = |record: &Record| record.value.value.get("source")?.get("lsn")?.as_i64();
    if let (Some(first), Some(second)) = (lsn(delete), lsn(create)) {
        return first == second;
    }
    // The header converter keeps no types, so the keys are compared as text.
    let key = &delete.key.value;
    match old_key {
        Value::Map(fields) => fields.iter().all(|(name, value)| {
            name.as_str().and_then(|name| key.get(name)).unwrap_or(key).to_string() == value.to_string()
        }),
        other => other.to_string() == key.to_string(),
    }
}
