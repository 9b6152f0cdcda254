//! Moves the values of a field's columns into the column that joins them.

use std::collections::HashMap;

use data::decimal::has_same_digits;
use iceberg::{Batch, Column, Field, Kind, Schema};

use super::Join;
use super::convert::{Fit, is_numeric, push_text};
use super::scalar::push_number;
use super::text::{Cursor, scalar_text, write_json};

impl Join<'_> {
    /// Whether a batch has a value in a column that the join removes.
    pub(crate) fn moves_values(&self, batch: &Batch, schema: &Schema) -> bool {
        self.moved().filter_map(|column| schema.root().find(column.id)).any(|column| {
            batch.columns[column.columns.start].levels().any(|(definition, _)| definition >= column.definition)
        })
    }

    /// The leaves of the joined column that change, by their ids, for a batch that has all columns of the split. `None`
    /// if a value would change, or if two columns have a value for the same row, as after another engine's update.
    pub(crate) fn apply(&self, batch: &Batch, schema: &Schema) -> Option<HashMap<i32, Column>> {
        let columns: Vec<&Field> =
            self.split.columns.iter().map(|column| schema.root().find(column.id)).collect::<Option<_>>()?;
        let mut joined = HashMap::new();
        if self.split.is_nested_like(&self.column) {
            // Only a map has more than one leaf.
            for (index, leaf) in self.column.leaves().into_iter().enumerate() {
                let leaves = columns.iter().map(|column| column.leaves()[index]);
                let sources = Vec::from_iter(leaves.map(|source| (&batch.columns[source.columns.start], source.kind)));
                joined.insert(leaf.id, merge(&sources, &self.column, leaf)?);
            }
        } else if !self.column.kind.is_nested() {
            joined.insert(self.column.id, flatten(batch, &columns, &self.column)?);
        } else if self.moves_values(batch, schema) {
            return None;
        }
        Some(joined)
    }
}

/// Merges the same leaf of sibling columns. They have one value or null each for every instance of their struct.
fn merge(sources: &[(&Column, Kind)], column: &Field, leaf: &Field) -> Option<Column> {
    let mut merged = Column::of(leaf);
    let mut entries = Vec::from_iter(sources.iter().map(|(values, _)| values.levels().peekable()));
    let mut next_values = vec![0; sources.len()];
    while entries[0].peek().is_some() {
        let mut present = None;
        for (source, entries) in entries.iter_mut().enumerate() {
            if entries.peek()?.0 >= column.definition && present.replace(source).is_some() {
                return None;
            }
        }

        // If all are null, they have the same entry.
        let chosen = present.unwrap_or(0);
        for (source, entries) in entries.iter_mut().enumerate() {
            let mut entry = entries.next();
            while let Some((definition, repetition)) = entry {
                if source == chosen {
                    merged.push_levels(definition, repetition);
                }
                if definition == leaf.definition {
                    let (values, kind) = sources[source];
                    push_moved(&mut merged, leaf.kind, values, kind, next_values[source])?;
                    next_values[source] += 1;
                }
                entry = entries.next_if(|(_, repetition)| *repetition > column.depth);
            }
        }
    }
    Some(merged)
}

/// Merges sibling columns of any nesting into a primitive one. A nested value becomes JSON text.
fn flatten(batch: &Batch, sources: &[&Field], column: &Field) -> Option<Column> {
    let mut merged = Column::of(column);
    let cursors_of = |source: &&Field| Vec::from_iter(batch.columns[source.columns.clone()].iter().map(Cursor::new));
    let mut cursors = Vec::from_iter(sources.iter().map(cursors_of));
    while let Some((null_definition, repetition)) = cursors[0][0].peek() {
        let mut has_value = false;
        for (source, leaves) in sources.iter().zip(&mut cursors) {
            if leaves[0].peek()?.0 < source.definition {
                leaves.iter_mut().for_each(Cursor::skip_entry);
            } else if std::mem::replace(&mut has_value, true) {
                return None;
            } else if source.kind.is_nested() {
                let mut json = String::new();
                write_json(source, leaves, &mut json)?;
                push_exact_text(&mut merged, column.kind, &json)?;
            } else {
                let (values, index) = leaves[0].take_value();
                push_moved(&mut merged, column.kind, values, source.kind, index)?;
            }
        }
        merged.push_levels(if has_value { column.definition } else { null_definition }, repetition);
    }
    Some(merged)
}

/// Appends a value of a column of the type `from`, unless the type `kind` would change it.
fn push_moved(column: &mut Column, kind: Kind, values: &Column, from: Kind, index: usize) -> Option<()> {
    if kind.includes(from) || matches!((from, kind), (Kind::Fixed(_), Kind::Binary)) {
        column.push_value(values, index);
        Some(())
    } else if is_numeric(from) && is_numeric(kind) {
        push_number(column, kind, &number_text(values, from, index)?)
    } else {
        push_exact_text(column, kind, &scalar_text(values, from, index)?)
    }
}

fn push_exact_text(column: &mut Column, kind: Kind, text: &str) -> Option<()> {
    let kind = if kind == Kind::Binary { Kind::String } else { kind };
    (push_text(column, kind, text)? == Fit::Exact).then_some(())
}

/// A number as JSON. `None` if it has no such text, or more than one.
pub(super) fn number_text(values: &Column, kind: Kind, index: usize) -> Option<String> {
    if !matches!(kind, Kind::Float | Kind::Double) {
        return scalar_text(values, kind, index);
    }
    let number = f64::from_bits(values.words()[index].cast_unsigned());
    let shortest = format!("{number:?}");
    // A double such as 2^60 may have been sent as its exact integer, or in the shortest form.
    let is_ambiguous = number.fract() == 0.0 && !has_same_digits(&shortest, &format!("{number:.0}"));
    (number.is_finite() && !is_ambiguous).then_some(shortest)
}
