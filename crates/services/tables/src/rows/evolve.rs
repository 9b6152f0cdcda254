//! Changes the schema under the buffered rows.

use std::collections::HashSet;

use iceberg::{Field, Kind, Schema};
use types::SharedSort;

use super::{KAFKA, Rows, kafka_position};
use crate::values::MAX_DEPTH;

/// JSON objects that are used as maps would otherwise add columns without end.
pub(super) const MAX_COLUMNS: usize = 1000;
pub(super) const MAX_NAME_BYTES: usize = 255;
/// The most nulls that new columns add to the buffered rows.
const MAX_FILLED_ENTRIES: usize = 1 << 20;

/// New columns would make the buffered rows too large, so these must be flushed first.
#[derive(Debug)]
pub(crate) struct Full;

pub(super) enum SchemaChange {
    /// Adds a field without ids to the struct with this id. The root's id is 0.
    Add(i32, Field),
    /// Promotes the leaf with this id. A long becomes a double only while it is in no file.
    Widen(i32, Kind),
}

impl Rows {
    /// Applies the changes that the table allows. Returns false if there is none.
    pub(super) fn evolve(&mut self, mut changes: Vec<SchemaChange>) -> Result<bool, Full> {
        if changes.is_empty() {
            return Ok(false);
        }
        // Only widening changes the rows at once, so it comes after all that can fail.
        changes.shared_sort_by_key(|change| matches!(change, SchemaChange::Widen(..)));
        let (mut last_id, mut filled_entries) = (self.last_id, 0);
        let mut root = self.schema.root().clone();
        let mut room = Room { names: HashSet::new(), columns: MAX_COLUMNS.saturating_sub(root.columns.len()) };
        room.note_names(&root, "");
        let mut is_changed = false;
        for change in changes {
            let (SchemaChange::Add(id, _) | SchemaChange::Widen(id, _)) = change;
            let Some((target, path, depth)) = find(&mut root, id, String::new(), 0) else { continue };
            match change {
                SchemaChange::Add(_, mut field) => {
                    if !room.admit(&mut field, &path, depth) {
                        continue;
                    }
                    let sibling = &self.batch.columns[target.columns.start];
                    let entries = if target.depth == 0 { self.batch.rows } else { sibling.entries() };
                    filled_entries += entries * field.leaves().len();
                    if filled_entries > MAX_FILLED_ENTRIES {
                        return Err(Full);
                    }
                    field.assign_ids(&mut last_id);
                    // `_kafka` stays the last column.
                    let kafka = target.children.iter().position(|child| depth == 0 && child.name == KAFKA);
                    target.children.insert(kafka.unwrap_or(target.children.len()), field);
                    is_changed = true;
                }
                SchemaChange::Widen(_, kind) if kind != target.kind => {
                    let is_new_long = (target.kind, kind) == (Kind::Long, Kind::Double) && id > self.last_written_id;
                    if kind.includes(target.kind)
                        || (is_new_long && self.batch.columns[target.columns.start].make_double())
                    {
                        target.kind = kind;
                        is_changed = true;
                    }
                }
                SchemaChange::Widen(..) => {}
            }
        }
        if is_changed {
            let schema = Schema::new(root.children);
            self.batch = std::mem::take(&mut self.batch).convert(&self.schema, &schema);
            self.bytes = self.bytes.max(self.batch.bytes());
            self.kafka = kafka_position(&schema);
            self.schema = schema;
            self.last_id = last_id;
            self.bindings.clear();
        }
        Ok(is_changed)
    }
}

/// The field with this id, the prefix of its children's paths, and its depth.
fn find(field: &mut Field, id: i32, prefix: String, depth: usize) -> Option<(&mut Field, String, usize)> {
    if field.id == id {
        return Some((field, prefix, depth));
    }
    let child = field.children.iter_mut().find(|child| child.id == id || child.find(id).is_some())?;
    let prefix = path(&prefix, child) + ".";
    find(child, id, prefix, depth + 1)
}

/// Engines look up a field by its dotted path, and most ignore case.
fn path(prefix: &str, field: &Field) -> String {
    format!("{prefix}{}", field.name.to_lowercase())
}

/// What a schema can still take.
struct Room {
    names: HashSet<String>,
    columns: usize,
}

impl Room {
    fn note_names(&mut self, field: &Field, prefix: &str) {
        for child in &field.children {
            self.names.insert(path(prefix, child));
            self.note_names(child, &(path(prefix, child) + "."));
        }
    }

    /// Removes the parts of a new field that cannot have a column. Returns false if nothing is left.
    fn admit(&mut self, field: &mut Field, prefix: &str, depth: usize) -> bool {
        let path = path(prefix, field);
        // The partition field's name starts like this, and must differ from all columns.
        let is_reserved = depth == 0 && path.starts_with(KAFKA);
        let has_name = (1..=MAX_NAME_BYTES).contains(&field.name.len()) && !field.name.contains(char::is_control);
        if !has_name || is_reserved || depth >= MAX_DEPTH || self.columns == 0 || !self.names.insert(path.clone()) {
            return false;
        }
        let count = field.children.len();
        field.children.retain_mut(|child| self.admit(child, &format!("{path}."), depth + 1));
        match field.kind {
            Kind::Struct => !field.children.is_empty(),
            Kind::List | Kind::Map => field.children.len() == count,
            _ => {
                self.columns -= 1;
                true
            }
        }
    }
}
