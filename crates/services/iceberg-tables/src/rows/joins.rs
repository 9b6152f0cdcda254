//! Joins the number columns of one field into one column of a type that holds all their values.
//!
//! Iceberg cannot change a `long` column to `double`, or the scale of a decimal. So the buffered rows put such a number
//! into a further column, and the commit rewrites the files with the joined column in place of both.

use std::collections::{BTreeMap, HashMap};

use data::decimal::{has_same_digits, write_plain};
use iceberg::{Batch, Column, Field, Kind, Schema};

use super::convert::is_numeric;
use super::scalar::{decimal_of, push_number};
use super::{Rows, sources};

/// The columns of one field that differ only in the type of their numbers, such as `list<long>` and `list<double>`.
pub(crate) struct Split {
    pub(super) parent_id: i32,
    /// In the order of the schema.
    pub(crate) columns: Vec<Field>,
    /// The type that `vltava.table.columns` declares for the numbers.
    declared: Option<Kind>,
    /// A column cannot be replaced, because the table was created with it, or is partitioned or sorted by it.
    is_fixed: bool,
}

/// A split with the column that replaces its columns. That column may be one of them.
pub(crate) struct Join<'a> {
    pub(crate) split: &'a Split,
    pub(crate) column: Field,
}

impl Rows {
    /// The fields whose numbers are in several columns. A column that a new read has emptied does not count, because it
    /// is removed anyway.
    pub(crate) fn splits(&self) -> Vec<Split> {
        let root = self.schema.root();
        let mut splits = Vec::new();
        for (parent_id, name, positions) in self.layout.fields_with_further_columns() {
            let parent = root.find(parent_id).unwrap_or(root);
            let columns = parent.children.iter().enumerate().filter(|(position, _)| positions.contains(position));
            let mut by_nesting: BTreeMap<String, Vec<Field>> = BTreeMap::new();
            for (_, column) in columns {
                // The routes also lead to a field by its former names.
                if sources::source_name(column) == name
                    && is_numeric(item_of(column).kind)
                    && !self.empty_columns.contains(&column.id)
                {
                    by_nesting.entry(with_numbers(column, Kind::Long).type_name()).or_default().push(column.clone());
                }
            }

            for columns in by_nesting.into_values().filter(|columns| columns.len() > 1) {
                let items = || columns.iter().map(item_of);
                let declared = items().find(|item| self.layout.is_declared(item.id)).map(|item| item.kind);
                let is_fixed =
                    items().any(|item| item.id <= self.last_adopted_id || self.source_ids.contains(&item.id));
                splits.push(Split { parent_id, columns, declared, is_fixed });
            }
        }
        splits.sort_by_key(|split| split.columns[0].id);
        splits
    }
}

impl Split {
    pub(crate) fn ids(&self) -> Vec<i32> {
        self.columns.iter().map(|column| column.id).collect()
    }

    pub(crate) fn has_leaf(&self, id: i32) -> bool {
        self.columns.iter().any(|column| column.id == id || column.find(id).is_some())
    }

    /// The types to try for the joined column, the best first.
    pub(crate) fn candidates(&self) -> Vec<Kind> {
        if self.is_fixed || self.declared.is_some() {
            return Vec::from_iter(self.declared.filter(|_| !self.is_fixed));
        }
        let kinds = Vec::from_iter(self.columns.iter().map(|column| item_of(column).kind));
        let mut candidates = Vec::new();
        // An earlier join may have found that no other type holds the values. Keeping it rewrites only the new files.
        if matches!(kinds[0], Kind::Decimal { precision: Kind::MAX_PRECISION, .. }) {
            candidates.push(kinds[0]);
        }
        candidates.push(common_kind(&kinds));
        candidates.dedup();
        candidates
    }

    /// Whether the type may be any decimal, if no candidate holds all values.
    pub(crate) fn may_be_decimal(&self) -> bool {
        !self.is_fixed && self.declared.is_none()
    }

    /// The most digits after the point among the numbers of a batch. `None` if no decimal has as many, or if one of the
    /// numbers is not finite.
    pub(crate) fn max_scale(&self, batch: &Batch, schema: &Schema) -> Option<u8> {
        let mut scale = 0;
        for item in self.columns.iter().map(item_of) {
            let values = &batch.columns[schema.root().find(item.id)?.columns.start];
            for index in 0..values.words().len() {
                scale = scale.max(decimal_of(&number_text(values, item.kind, index)?)?.1);
            }
        }
        u8::try_from(scale).ok().filter(|scale| *scale <= Kind::MAX_PRECISION)
    }

    /// The join to this type. A column that has the type stays, and a new one gets the ids after `last_id`.
    pub(crate) fn join(&self, kind: Kind, last_id: &mut i32) -> Join<'_> {
        let first = &self.columns[0];
        let existing = self.columns.iter().find(|column| item_of(column).kind == kind);
        let mut column = existing.cloned().unwrap_or_else(|| with_numbers(first, kind));
        column.assign_ids(last_id);
        Join { split: self, column: Field { name: first.name.clone(), doc: first.doc.clone(), ..column } }
    }
}

impl Join<'_> {
    /// The columns whose values move.
    pub(crate) fn moved(&self) -> impl Iterator<Item = &Field> {
        self.split.columns.iter().filter(|column| column.id != self.column.id)
    }

    /// The leaves of the joined column by their ids, for a batch that has all columns of the split. `None` if a number
    /// would change, or if two columns have a value for the same place, as after another engine's update.
    pub(crate) fn apply(&self, batch: &Batch, schema: &Schema) -> Option<HashMap<i32, Column>> {
        let mut joined = HashMap::new();
        // Only a map has more than one leaf.
        for (index, leaf) in self.column.leaves().into_iter().enumerate() {
            let mut sources = Vec::new();
            for column in &self.split.columns {
                let source = schema.root().find(column.leaves()[index].id)?;
                sources.push((&batch.columns[source.columns.start], source.kind));
            }
            joined.insert(leaf.id, merge(&sources, &self.column, leaf)?);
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

/// Appends a value of a column of the type `from`, unless the type `kind` would change it.
fn push_moved(column: &mut Column, kind: Kind, values: &Column, from: Kind, index: usize) -> Option<()> {
    if kind.includes(from) {
        column.push_value(values, index);
        return Some(());
    }
    push_number(column, kind, &number_text(values, from, index)?)
}

/// A number as JSON. `None` if it has no such text, or more than one.
fn number_text(values: &Column, kind: Kind, index: usize) -> Option<String> {
    match kind {
        Kind::Decimal { scale, .. } => {
            let mut text = Vec::new();
            write_plain(values.bytes_at(index), scale.into(), &mut text);
            String::from_utf8(text).ok()
        }
        Kind::Float | Kind::Double => {
            let number = f64::from_bits(values.words()[index].cast_unsigned());
            let shortest = format!("{number:?}");
            // A double such as 2^60 may have been sent as its exact integer, or in the shortest form.
            let is_ambiguous = number.fract() == 0.0 && !has_same_digits(&shortest, &format!("{number:.0}"));
            (number.is_finite() && !is_ambiguous).then_some(shortest)
        }
        _ => Some(values.words()[index].to_string()),
    }
}

/// The type for numbers of all these types, as far as one exists.
fn common_kind(kinds: &[Kind]) -> Kind {
    let mut whole_digits = 0;
    let mut fraction_digits = None;
    for kind in kinds {
        match *kind {
            Kind::Int => whole_digits = whole_digits.max(10),
            Kind::Long => whole_digits = whole_digits.max(19),
            Kind::Decimal { precision, scale } => {
                whole_digits = whole_digits.max(precision - scale);
                fraction_digits = fraction_digits.max(Some(scale));
            }
            _ => return Kind::Double,
        }
    }
    let decimal = |scale| Kind::Decimal { precision: Kind::MAX_PRECISION.min(whole_digits + scale), scale };
    fraction_digits.map_or(Kind::Long, decimal)
}

/// The column itself, or the innermost element or value of its lists and maps.
pub(super) fn item_of(column: &Field) -> &Field {
    match (column.kind, column.children.last()) {
        (Kind::List | Kind::Map, Some(item)) => item_of(item),
        _ => column,
    }
}

/// A copy without ids whose numbers have this type. It keeps the levels.
fn with_numbers(column: &Field, kind: Kind) -> Field {
    let mut copy = Field { id: 0, ..column.clone() };
    match &mut copy.children[..] {
        [keys @ .., item] => {
            for key in keys {
                clear_ids(key);
            }
            *item = with_numbers(item, kind);
        }
        [] => copy.kind = kind,
    }
    copy
}

fn clear_ids(field: &mut Field) {
    field.id = 0;
    field.children.iter_mut().for_each(clear_ids);
}
