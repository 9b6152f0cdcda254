//! Keeps each column linked to its field of the change events when another engine moves names from one column to
//! another.
//!
//! Such an engine, another writer of the Iceberg table, has mostly repeated a swap of two column names in the source
//! database. If the columns were found by their new names, the swap's change event would swap them again. So the table
//! remembers the field of each column by the column's Iceberg id, in `renames.fields`.

use std::collections::{BTreeMap, BTreeSet};

use iceberg::{Field, Schema, Table};

use super::evolve::SchemaChange;
use super::{KAFKA, Rows, sources};
use crate::progress;

/// The names of the top-level columns' fields, by the columns' ids.
pub(super) type Fields = BTreeMap<i32, String>;

/// The field of each column, apart from `_kafka`, which has the record's Kafka metadata.
fn fields_of<'a>(columns: impl Iterator<Item = &'a Field>) -> Fields {
    columns
        .filter(|column| column.name != KAFKA)
        .map(|column| (column.id, sources::source_name(column).into_owned()))
        .collect()
}

/// The schema of the writer's last commit. Maintenance copies that commit's progress, possibly under a later schema.
fn last_written_schema(table: &Table) -> Option<Schema> {
    let own = || {
        table
            .metadata
            .ancestors()
            .filter_map(|ancestor| Some((ancestor.summary.get(progress::KEY)?, ancestor.schema_id)))
    };
    let (last, _) = own().next()?;
    // So the oldest snapshot with the same progress is the writer's own.
    let (_, schema_id) = own().take_while(|(text, _)| *text == last).last()?;
    let schema_id = schema_id?;
    Schema::from_json(table.metadata.schemas.iter().find(|schema| schema["schema-id"] == schema_id)?).ok()
}

impl Rows {
    /// Links the columns whose names an engine has moved to the fields that they had before.
    pub(crate) fn keep_fields(&mut self, table: &Table) {
        // The flag means that the values are rows of a database, so only a table of change events has it.
        if !self.has_valid_types {
            return;
        }
        let present = fields_of(self.data_fields());
        // No column has values yet, so the present names are right.
        if self.is_blank {
            self.renames.fields = present;
            return;
        }
        if self.renames.fields.is_empty() {
            // An earlier release has written the table without remembering the fields, so its last schema stands in.
            let written = last_written_schema(table).map(|schema| fields_of(schema.root().children.iter()));
            self.renames.fields = written.unwrap_or_else(|| present.clone());
        }

        // Only columns with a remembered field are compared. So one that an engine has added keeps the field of its
        // name, even if another column had it before.
        let known = &self.renames.fields;
        let pairs = present.iter().filter_map(|(id, now)| Some((*id, known.get(id)?, now)));
        let renamed = Vec::from_iter(pairs.filter(|(_, before, now)| before != now));
        let old_names: BTreeSet<&String> = known.values().collect();
        let new_names: BTreeSet<&String> = renamed.iter().map(|(.., now)| *now).collect();

        // A name has passed between columns if the new one was that of a known field, or if another column has taken
        // the old one. Any other rename is left alone.
        let passed = renamed.iter().filter(|(_, before, now)| old_names.contains(*now) || new_names.contains(*before));
        // `Link` leaves the column's name as it is, and makes it receive the values of its old field.
        let changes = Vec::from_iter(passed.map(|(id, before, _)| SchemaChange::Link(*id, (*before).clone())));
        self.evolve(changes).expect("it adds no column");
    }

    /// Remembers the fields of the columns that are the service's: those that it has added, or has written values to.
    pub(super) fn note_fields(&mut self) {
        let has_values =
            |column: &Field| self.batch.columns[column.columns.clone()].iter().any(|values| !values.words().is_empty());
        // A column with an id above `last_written_id` has been added by the service, and is in no file or commit yet.
        let is_own = |column: &&Field| {
            self.renames.fields.contains_key(&column.id) || column.id > self.last_written_id || has_values(column)
        };
        self.renames.fields = fields_of(self.data_fields().filter(is_own));
    }
}
