//! Joins the records of a key update: a delete, its tombstone, and a create under the new key.
//!
//! The create lacks unchanged TOAST values, which only the old row has. So the sink moves that row instead of deleting
//! it, and a delete at the end of a batch waits for the next batch.
//!
//! Repeating a move is harmless only while nothing else has touched its two keys. So moves get transactions of their
//! own, with an offset commit before and after each.
//!
//! TOAST values are PostgreSQL's large values, which an event omits unless they have changed.

use std::collections::{HashMap, HashSet};

use connect_api::{CommittedOffset, Record, SinkOffsets, SinkRecord, TopicPartition, Value};

use super::statement::{OldRow, Operation};

/// Debezium's header on the delete and the tombstone of a key update.
const NEW_KEY: &str = "__debezium.newkey";
/// Debezium's header on the create of a key update.
const OLD_KEY: &str = "__debezium.oldkey";
/// A delete and its tombstone.
const MAX_DELETES: usize = 2;
/// The metadata of a committed offset after which the database may have applied moves already.
pub(super) const IN_DOUBT: &str = "vltava:key-updates-in-doubt";

/// Positions in a batch.
#[derive(Default)]
pub(super) struct Moves {
    /// By the position of each key update's create, those of its deletes. The list is empty if they do not directly
    /// precede the create, for example because they are in another partition.
    pub deletes: HashMap<usize, Vec<usize>>,
    /// The deletes whose create may follow, in order.
    pub waiting: Vec<usize>,
}

/// Finds the key updates in a batch, and pairs each create with the deletes that directly precede it in its partition.
pub(super) fn find(records: &[&SinkRecord]) -> Moves {
    let mut moves = Moves::default();
    // For each partition, the positions of the deletes that wait for their create. The partition's next record removes
    // them from here. Unless it is their tombstone or their create, they stay ordinary deletes.
    let mut open: HashMap<&TopicPartition, Vec<usize>> = HashMap::new();

    // `record` has the content. `origin` has the partition and the offset from which it was consumed.
    for (index, SinkRecord { record, origin }) in records.iter().copied().enumerate() {
        let header =
            |name: &str| record.headers.iter().find(|header| *header.key == *name).map(|header| &header.data.value);
        let mut deletes = if open.is_empty() { Vec::new() } else { open.remove(&origin.partition).unwrap_or_default() };
        let first = deletes.first().map(|first| &records[*first].record);
        if header(NEW_KEY).is_some() {
            // A third delete, or one of another key, starts another key update.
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

impl Moves {
    /// The offsets from which to continue once the operations before position `end` are applied.
    pub(super) fn offsets(&self, records: &[&SinkRecord], end: usize) -> SinkOffsets {
        // A delete is applied together with its create, so it is pending until then. Each offset stays before such a
        // delete.
        let later = self.deletes.iter().filter(|(create, _)| **create >= end).flat_map(|(_, deletes)| deletes);
        let pending: HashSet<usize> = later.chain(&self.waiting).copied().collect();
        let mut offsets = SinkOffsets::new();
        for (index, SinkRecord { origin, .. }) in records.iter().copied().enumerate() {
            let next = offsets.entry(origin.partition.clone()).or_insert_with(|| CommittedOffset::new(origin.offset));
            if index < end && !pending.contains(&index) {
                next.offset = origin.offset + 1;
            }
        }
        offsets
    }
}

/// Whether the operation moves a row from an old key to a new one.
pub(super) fn is_move(operation: &Operation) -> bool {
    matches!(operation.old_row, OldRow::Key(_))
}

/// The number of operations in the next transaction. It has either no move, or only moves that share no key.
pub(super) fn transaction_length(operations: &[Operation]) -> usize {
    if !operations.first().is_some_and(is_move) {
        return operations.iter().take_while(|operation| !is_move(operation)).count();
    }
    let mut keys = HashSet::new();
    // A collation may ignore case and trailing spaces.
    let mut is_new = |key: &[Value]| keys.insert(format!("{key:?}").to_lowercase().replace(' ', ""));
    let is_independent = |operation: &&Operation| match &operation.old_row {
        // The first `key_count` parameters are the new key.
        OldRow::Key(old) => is_new(old) && is_new(&operation.parameters[..operation.key_count]),
        _ => false,
    };
    operations.iter().take_while(is_independent).count().max(1)
}

/// Whether a delete and a create are the two halves of one key update. `old_key` is the create's header.
fn is_same_update(delete: &Record, create: &Record, old_key: &Value) -> bool {
    // In PostgreSQL's events, both have the same position in the WAL. Without one, the keys are compared.
    let lsn = |record: &Record| record.value.value.get("source")?.get("lsn")?.as_i64();
    if let (Some(first), Some(second)) = (lsn(delete), lsn(create)) {
        return first == second;
    }
    is_old_key(&delete.key.value, old_key, |text| text)
}

/// The header converter keeps no types, so the keys are compared as text, after `fold`.
fn is_old_key(key: &Value, old_key: &Value, fold: fn(String) -> String) -> bool {
    let is_same = |first: &Value, second: &Value| fold(first.to_string()) == fold(second.to_string());
    match old_key {
        // A transform may have reduced the key to its only field, which is then compared as a whole.
        Value::Map(fields) => fields
            .iter()
            .all(|(name, value)| is_same(name.as_str().and_then(|name| key.get(name)).unwrap_or(key), value)),
        other => is_same(other, key),
    }
}

/// Whether the create of a key update changes only case or spaces, so that a collation may take both keys for one row.
pub(super) fn has_similar_keys(create: &Record) -> bool {
    let old_key = create.headers.iter().find(|header| *header.key == *OLD_KEY);
    old_key
        .is_some_and(|old| is_old_key(&create.key.value, &old.data.value, |text| text.to_lowercase().replace(' ', "")))
}
