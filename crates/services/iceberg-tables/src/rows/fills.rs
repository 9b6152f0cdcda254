//! Gives the rows in earlier files the default of a field that an Avro schema has added.
//!
//! Iceberg's format version 2 has no default values, so the commit that adds the column rewrites those files.

use std::sync::Arc;

use iceberg::{Batch, Column, Field, Kind, Schema};

use super::binding::{Binding, Terms};
use super::{Full, KAFKA, Row, Rows, sources};
use crate::values::Shape;
use crate::values::defaults::{default_of, same_field};

/// A column with the value that it has in the files that lack it.
pub(crate) struct Fill {
    pub(crate) parent_id: i32,
    pub(crate) column: Field,
    /// The field's name in the schema.
    pub(crate) name: String,
    /// The entries of that value in each of the column's leaves.
    value: Vec<Column>,
}

impl Rows {
    /// Adds the columns of a schema. Returns those of its fields with a default that the `previous` schema lacks. There
    /// must be no buffered rows.
    pub(crate) fn add_defaults(&mut self, shape: &Arc<Shape>, previous: &Shape) -> Result<Vec<Fill>, Full> {
        let terms = Terms { is_replayed: self.is_replayed, ..Terms::default() };
        let binding = self.binding(shape, &terms)?;
        let mut fills = Vec::new();
        if binding.wrapper.is_none() {
            self.collect_fills(self.schema.root(), shape, &binding, previous, &mut fills);
        }
        Ok(fills)
    }

    fn collect_fills(&self, parent: &Field, shape: &Shape, binding: &Binding, previous: &Shape, fills: &mut Vec<Fill>) {
        for (column, source) in parent.children.iter().zip(&binding.sources) {
            let Some((index, inner)) = source else { continue };
            let member = &shape.children[*index];
            let earlier = match parent.kind {
                Kind::Struct => previous.children.iter().find(|earlier| same_field(earlier, member)),
                _ => previous.children.get(*index),
            };
            // Without an earlier version, only the members of an existing column can be new.
            let unknown = Shape::default();
            let earlier = earlier.map(|earlier| &**earlier);
            let earlier =
                earlier.or((previous.kind.is_none() && column.id <= self.last_written_id).then_some(&unknown));
            match earlier {
                Some(earlier) => self.collect_fills(column, member, inner, earlier, fills),
                None => fills.extend(self.fill_of(parent, column, member, inner)),
            }
        }
    }

    /// `None` if the member has no default but null.
    fn fill_of(&self, parent: &Field, column: &Field, member: &Shape, binding: &Binding) -> Option<Fill> {
        let default = default_of(member)?;
        let mut batch = Batch::of(&self.schema);
        let mut seen = Vec::new();
        let kafka_id = self.schema.root().children[self.kafka].id;
        let mut row = Row::new(&mut batch.columns, &mut seen, &self.layout, kafka_id);
        row.typed(column, member, binding, &default, 0).ok()?;
        let value = batch.columns[column.columns.clone()].to_vec();
        Some(Fill { parent_id: parent.id, column: column.clone(), name: member.name.clone(), value })
    }

    /// Whether each top-level column belongs to a field of this schema.
    pub(crate) fn has_only_fields_of(&self, shape: &Shape) -> bool {
        self.data_fields().all(|column| {
            let name = sources::source_name(column);
            shape.children.iter().any(|member| member.name == name || member.aliases.iter().any(|alias| *alias == name))
        })
    }

    /// Whether a field of this schema has no column yet.
    pub(crate) fn lacks_field_of(&self, shape: &Shape) -> bool {
        lacks_field(self.schema.root(), shape)
    }
}

fn lacks_field(column: &Field, shape: &Shape) -> bool {
    match (column.kind, shape.kind) {
        (Kind::Struct, Some(Kind::Struct)) => shape.children.iter().filter(|it| it.kind.is_some()).any(|member| {
            let positions = sources::columns_of(column, &member.name);
            positions.iter().all(|position| lacks_field(&column.children[*position], member))
        }),
        _ => column.children.iter().zip(&shape.children).any(|(part, shape)| lacks_field(part, shape)),
    }
}

impl Fill {
    /// Puts the value in place of each null that the column has in `batch`. A row without any data, such as that of a
    /// tombstone, stays as it is.
    pub(crate) fn apply(&self, batch: &mut Batch, schema: &Schema) {
        let Some(column) = schema.root().find(self.column.id) else { return };
        // A nested column has a null only where its struct exists, and a top-level one has one entry for each row.
        let has_data = if self.parent_id == 0 { rows_with_data(batch, schema) } else { Vec::new() };
        for (leaf, value) in column.leaves().into_iter().zip(&self.value) {
            let mut filled = Column::of(leaf);
            for (entry, (definition, repetition)) in batch.columns[leaf.columns.start].levels().enumerate() {
                if definition < column.definition - 1 || has_data.get(entry) == Some(&false) {
                    filled.push_levels(definition, repetition);
                    continue;
                }
                for (index, levels) in value.levels().enumerate() {
                    filled.push_levels(levels.0, if index == 0 { repetition } else { levels.1 });
                }
                for index in 0..value.words().len() {
                    filled.push_value(value, index);
                }
            }
            batch.columns[leaf.columns.start] = filled;
        }
    }
}

fn rows_with_data(batch: &Batch, schema: &Schema) -> Vec<bool> {
    let mut has_data = vec![false; batch.rows];
    for column in schema.root().children.iter().filter(|column| column.name != KAFKA) {
        let row_starts = batch.columns[column.columns.start].levels().filter(|(_, repetition)| *repetition == 0);
        for (has_data, (definition, _)) in has_data.iter_mut().zip(row_starts) {
            *has_data |= definition > 0;
        }
    }
    has_data
}
