//! Holds the captured changes that conflict with another row of the copy.
//!
//! A row can take a unique value before the change that frees it has arrived, because that change is in another
//! partition, or because a restart repeats older changes. The same goes for the two ends of a foreign key. Such a change
//! waits here while later records are written, and its partition's offset stays before it. A later change of the same
//! row replaces it. The source's final rows have no conflict, so only a cycle of exchanged values can remain. Deleting
//! one outdated row ends that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{Error, SinkRecord, TopicPartition, Value};
use tokio::time::Instant;

use super::config::Action;
use super::statement::{OldRow, Operation};
use crate::sql::database::find_column;
use crate::sql::dialect::Violation;

/// A partition is paused while it has this many waiting changes, or this many bytes of them.
const MAX_CHANGES: usize = 10_000;
const MAX_BYTES: usize = 16 << 20;
/// How long a change waits before the outdated version of its row is deleted.
const VACATE_DELAY: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Conflict {
    pub operation: Operation,
    pub record: SinkRecord,
    /// The offset of the first record that it has replaced, or else its own.
    pub offset: i64,
    pub since: Instant,
    pub error: Error,
    /// Whether the outdated version of its row has been deleted, to free that row's unique values.
    is_vacated: bool,
}

/// By table and key. A transaction works on a clone, which replaces the original at its commit.
#[derive(Clone, Default)]
pub(super) struct Conflicts(BTreeMap<(String, String), Arc<Conflict>>);

/// The table and the key of a row. The key's debug text stands in for its values, so that the map can order it.
fn id(operation: &Operation, key: &[Value]) -> (String, String) {
    (operation.table.quoted_name.clone(), format!("{key:?}"))
}

/// The key that the row had before the operation.
fn old_key(operation: &Operation) -> &[Value] {
    match &operation.old_row {
        OldRow::Key(key) => key,
        _ => operation.key(),
    }
}

impl Conflicts {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Conflict> {
        self.0.values().map(|conflict| &**conflict)
    }

    /// The waiting change of the operation's row.
    pub(super) fn of(&self, operation: &Operation) -> Option<&Conflict> {
        if self.is_empty() { None } else { self.0.get(&id(operation, old_key(operation))).map(|conflict| &**conflict) }
    }

    /// Returns the operation with the values that it lacks taken from its row's waiting change, which the table does
    /// not have yet. An update omits a large PostgreSQL value (TOAST) that it has not changed. Returns `None` if the
    /// operation is complete, or if no waiting change can add to it.
    pub(super) fn complete(&self, operation: &Operation) -> Option<Operation> {
        let earlier = &(!operation.is_complete).then(|| self.of(operation))??.operation;
        if earlier.action == Action::Delete {
            return None;
        }

        let mut merged = Operation { is_complete: earlier.is_complete, ..operation.clone() };
        // `columns` has positions in the table's columns, and `parameters` has the value for each of them.
        for (position, value) in earlier.columns.iter().zip(&earlier.parameters) {
            // The table may have been altered between the two changes, so the columns are matched by name.
            let position = find_column(&operation.table.columns, &earlier.table.columns[*position].name);
            if let Some(position) = position.filter(|position| !operation.columns.contains(position)) {
                merged.columns.push(position);
                merged.parameters.push(value.clone());
            }
        }
        // `SameKey` means that the operation does not change the row's key.
        if matches!(operation.old_row, OldRow::SameKey) {
            // With the earlier values added, the operation can take the earlier one's action, such as an upsert instead
            // of a patch, which is an upsert that lacks some columns.
            merged.action = earlier.action;
        }
        Some(merged)
    }

    /// Makes a rejected operation wait. It replaces the waiting change of the same row, and keeps that one's offset and
    /// waiting time.
    pub(super) fn hold(&mut self, operation: &Operation, record: &SinkRecord, error: Error) {
        // Offsets of different partitions cannot be compared.
        let earlier = self.of(operation).filter(|earlier| earlier.record.origin.partition == record.origin.partition);
        let conflict = Conflict {
            offset: earlier.map_or(record.origin.offset, |earlier| earlier.offset.min(record.origin.offset)),
            since: earlier.map_or_else(Instant::now, |earlier| earlier.since),
            is_vacated: earlier.is_some_and(|earlier| earlier.is_vacated),
            operation: operation.clone(),
            record: record.clone(),
            error,
        };
        self.0.insert(id(operation, operation.key()), Arc::new(conflict));
    }

    /// Drops the changes that the applied `operations` have replaced.
    pub(super) fn resolve(&mut self, operations: &[Operation]) {
        for operation in operations {
            if self.is_empty() {
                return;
            } else if operation.action == Action::Truncate {
                self.0.retain(|(table, _), _| *table != operation.table.quoted_name);
            }
            // A key update replaces the changes of both its keys.
            self.0.remove(&id(operation, operation.key()));
            self.0.remove(&id(operation, old_key(operation)));
        }
    }

    /// Drops the waiting changes of partitions that the task has lost.
    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        self.0.retain(|_, conflict| !partitions.contains(&conflict.record.origin.partition));
    }

    /// The partitions that have reached a limit.
    pub(super) fn full_partitions(&self) -> Vec<TopicPartition> {
        let mut totals = BTreeMap::<&TopicPartition, (usize, usize)>::new();
        for Conflict { record, .. } in self.iter() {
            let (count, bytes) = totals.entry(&record.origin.partition).or_default();
            *count += 1;
            *bytes += record.origin.value.as_ref().map_or(0, |value| value.len());
        }
        let full = totals.into_iter().filter(|(_, (count, bytes))| *count >= MAX_CHANGES || *bytes >= MAX_BYTES);
        full.map(|(partition, _)| partition.clone()).collect()
    }

    /// Returns a delete for the outdated row of each change that has waited long for a unique value. The change must be
    /// an upsert of every column, so that it can restore the row. Each delete is returned once.
    pub(super) fn vacate(&mut self) -> Vec<Operation> {
        let is_due = |conflict: &Conflict| {
            !conflict.is_vacated
                && conflict.since.elapsed() >= VACATE_DELAY
                && Violation::of(&conflict.error) == Some(Violation::Unique)
                && conflict.operation.action == Action::Upsert
                && conflict.operation.columns.len() == conflict.operation.table.columns.len()
        };
        let mut deletes = Vec::new();
        for conflict in self.0.values_mut().filter(|conflict| is_due(conflict)) {
            Arc::make_mut(conflict).is_vacated = true;
            let mut delete = Operation { action: Action::Delete, ..conflict.operation.clone() };
            // A delete needs only the key, whose columns come first.
            delete.columns.truncate(delete.key_count);
            delete.parameters.truncate(delete.key_count);
            deletes.push(delete);
        }
        deletes
    }
}
