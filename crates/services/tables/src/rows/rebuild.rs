//! The schema with which an emptied or rebuilt table starts.

use iceberg::{Field, Kind, Schema, Table};

use super::evolve::SchemaChange;
use super::{KAFKA, Rows, last_adopted_id, sources};
use crate::error::Result;

impl Rows {
    /// Rows with only those of a table's columns that records cannot bring back: the ones that it was created with in
    /// advance, and those by which it is partitioned or sorted.
    pub(crate) fn starting_over(table: &Table) -> Result<Rows> {
        let schema = super::writable_schema(table)?;
        let source_ids = table.metadata.source_ids();
        let kafka = &schema.root().child(KAFKA).expect("the schema was checked").columns;
        let is_kept = |leaf: &Field| {
            kafka.contains(&leaf.columns.start) || leaf.id <= last_adopted_id(table) || source_ids.contains(&leaf.id)
        };
        Rows::with_schema(table, schema.project(is_kept))
    }

    /// Takes over what the newest records may not show: the former names of fields, and that JSON's numbers can have
    /// fractions.
    pub(crate) fn learn_from(&mut self, old: &Schema, is_json: bool) {
        let mut changes = Vec::new();
        compare(old.root(), self.schema.root(), &mut changes);
        changes.retain(|change| match change {
            SchemaChange::Widen(id, _) => is_json && *id > self.last_written_id && !self.layout.is_chosen(*id),
            _ => true,
        });
        // Only new columns can fail, and the table then gets them when it needs them.
        let _ = self.evolve(changes);
    }
}

fn compare(old: &Field, new: &Field, changes: &mut Vec<SchemaChange>) {
    match (old.kind, new.kind) {
        (Kind::Double, Kind::Long) => changes.push(SchemaChange::Widen(new.id, Kind::Double)),
        (Kind::List, Kind::List) => compare(&old.children[0], &new.children[0], changes),
        (Kind::Struct, Kind::Struct) => {
            for column in &old.children {
                let name = sources::source_name(column);
                let Some(position) = sources::named(new, &name).first().copied() else { continue };
                let rename = |from| SchemaChange::Rename { parent: new.id, from, to: name.to_string() };
                changes.extend(sources::former_names(column).map(rename));
                compare(column, &new.children[position], changes);
            }
        }
        _ => {}
    }
}
