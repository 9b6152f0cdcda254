//! The schema with which an emptied or rebuilt table starts.

use iceberg::{Field, Kind, Schema, Table};

use super::evolve::SchemaChange;
use super::{KAFKA, Rows, all_optional, check_schema, kafka_struct, last_adopted_id, sources};
use crate::error::Result;

impl Rows {
    /// Rows with only those of a table's columns that records cannot bring back: the ones that it was created with in
    /// advance, and those by which it is partitioned or sorted.
    pub(crate) fn starting_over(table: &Table) -> Result<Rows> {
        let schema = with_kafka(table)?;
        let source_ids = table.metadata.source_ids();
        // These are the positions of the leaf columns within `_kafka`, which are kept too.
        let kafka = &schema.root().child(KAFKA).expect("the schema was checked").columns;
        // The ids up to `last_adopted_id` are those of a table that a user has created in advance. `source_ids` are the
        // columns of the partitioning and the sort order.
        let is_kept = |leaf: &Field| {
            kafka.contains(&leaf.columns.start) || leaf.id <= last_adopted_id(table) || source_ids.contains(&leaf.id)
        };
        let mut rows = Rows::with_schema(table, schema.project(is_kept))?;
        // A restored `_kafka` may have new ids.
        rows.last_id = rows.last_id.max(schema.root().last_id());
        Ok(rows)
    }

    /// Takes over what the newest records may not show: the former and present names of fields, and that JSON's numbers can have
    /// fractions.
    pub(crate) fn learn_from(&mut self, old: &Schema, is_json: bool) {
        let mut changes = Vec::new();
        compare(old.root(), self.schema.root(), &mut changes);
        changes.retain(|change| match change {
            // A long can become a double only if its column is in no file yet, and no user has chosen its type.
            SchemaChange::Widen(id, _) => is_json && *id > self.last_written_id && !self.layout.is_chosen(*id),
            _ => true,
        });
        // Only new columns can fail, and the table then gets them when it needs them.
        let _ = self.evolve(changes);
    }
}

/// The table's schema. If another engine has dropped or changed `_kafka`, that is restored. It gets its earlier ids, because
/// the partitioning may refer to them.
fn with_kafka(table: &Table) -> Result<Schema> {
    let schema = table.metadata.schema()?;
    let mut columns = all_optional(schema.root());
    // `check_schema` fails if another engine has changed the schema so that records cannot be written to it.
    if check_schema(&schema).is_ok() {
        return Ok(Schema::new(columns));
    }

    let earlier = table.metadata.schemas.iter().rev().filter_map(|json| Schema::from_json(json).ok());
    let intact =
        earlier.filter(|schema| check_schema(schema).is_ok()).find_map(|schema| schema.root().child(KAFKA).cloned());
    let mut kafka = intact.unwrap_or_else(kafka_struct);
    let mut last_id = table.metadata.last_column_id;
    // Only a new `_kafka` lacks ids.
    kafka.assign_ids(&mut last_id);

    columns.retain(|column| !column.name.eq_ignore_ascii_case(KAFKA) && column.id != kafka.id);
    columns.push(kafka);
    // The restored column must be optional too.
    Ok(Schema::new(all_optional(Schema::new(columns).root())))
}

/// Collects the changes that give the new schema what the old one knew: doubles in place of longs, and the fields'
/// present and former names. The new schema comes from the newest records, whose numbers may all be whole by chance.
/// `old` and `new` are the same field in the two schemas.
fn compare(old: &Field, new: &Field, changes: &mut Vec<SchemaChange>) {
    match (old.kind, new.kind) {
        (Kind::Double, Kind::Long) => changes.push(SchemaChange::Widen(new.id, Kind::Double)),
        (Kind::List, Kind::List) => compare(&old.children[0], &new.children[0], changes),
        (Kind::Struct, Kind::Struct) => {
            for column in &old.children {
                // This is the name of the records' field that the column belongs to. `sources::named` returns the
                // positions of the columns that belong to a field.
                let name = sources::source_name(column);
                // The new column may have one of the field's former names, if the topic's declared columns or the last
                // record's schema use it. Such a name counts only if no other field has taken it.
                let former =
                    Vec::from_iter(sources::former_names(column).filter(|name| sources::named(old, name).is_empty()));
                let located = |name: String| Some((*sources::named(new, &name).first()?, name));
                let Some((position, found)) = [name.to_string()].into_iter().chain(former).find_map(located) else {
                    continue;
                };

                // If the column already has the new name, a rename only records `from` as a former name.
                let rename = |from| SchemaChange::Rename { parent: new.id, from, to: name.to_string() };
                changes.extend([found].into_iter().chain(sources::former_names(column)).map(rename));
                compare(column, &new.children[position], changes);
            }
        }
        _ => {}
    }
}
