//! Finds the fields that have several columns, and the one column that can replace those.
//!
//! Iceberg cannot change a `long` column to `double` or to `string`. So the buffered rows put such a value into a
//! further column, and the commit rewrites the files with the joined column in place of both. Numbers get a number type
//! that holds them all, and values of different kinds become text.

use iceberg::{Batch, Field, Kind, Schema};

use super::convert::is_numeric;
use super::moves::number_text;
use super::scalar::decimal_of;
use super::{Rows, sources};

/// The columns of one field.
pub(crate) struct Split {
    pub(super) parent_id: i32,
    /// In the order of the schema.
    pub(crate) columns: Vec<Field>,
    /// Those that must stay: a user has chosen their types, or the table is partitioned or sorted by them.
    pub(crate) pinned: Vec<Field>,
}

/// A split with the column that replaces its columns. That column may be one of them.
pub(crate) struct Join<'a> {
    pub(crate) split: &'a Split,
    pub(crate) column: Field,
}

impl Rows {
    /// The fields that have several columns. A column that a new read has emptied does not count unless it must stay.
    pub(crate) fn splits(&self) -> Vec<Split> {
        let root = self.schema.root();
        let is_pinned = |column: &Field| {
            column.leaves().iter().any(|leaf| self.layout.is_chosen(leaf.id) || self.source_ids.contains(&leaf.id))
        };
        let mut splits = Vec::new();
        for (parent_id, name, positions) in self.layout.fields_with_further_columns() {
            let parent = root.find(parent_id).unwrap_or(root);
            let mut columns = Vec::new();
            for (_, column) in parent.children.iter().enumerate().filter(|(position, _)| positions.contains(position)) {
                let is_removed = self.empty_columns.contains(&column.id) && !is_pinned(column);
                // The routes also lead to a field by its former names.
                if sources::source_name(column) == name && !is_removed && !sources::is_json_copy(item_of(column)) {
                    columns.push(column.clone());
                }
            }
            if columns.len() > 1 {
                let pinned = columns.iter().filter(|column| is_pinned(column)).cloned().collect();
                splits.push(Split { parent_id, columns, pinned });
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

    /// Whether the other field is a member of a struct in one of these columns.
    pub(crate) fn encloses(&self, other: &Split) -> bool {
        self.has_leaf(other.parent_id)
    }

    /// Whether each column differs from `other` only in the primitive type of its items, as `list<long>` does from
    /// `list<double>`.
    pub(super) fn is_nested_like(&self, other: &Field) -> bool {
        let nesting =
            |column: &Field| (item_of(column).kind != Kind::Struct).then(|| with_items(column, Kind::Long).type_name());
        nesting(other).is_some_and(|wanted| self.columns.iter().all(|column| nesting(column).as_ref() == Some(&wanted)))
    }

    /// The number types to try for the joined column, the best first. There are none unless all columns have numbers.
    pub(crate) fn number_types(&self) -> Vec<Kind> {
        let kinds = Vec::from_iter(self.columns.iter().map(|column| item_of(column).kind));
        let mut candidates = Vec::new();
        if !self.is_nested_like(&self.columns[0]) || !kinds.iter().all(|kind| is_numeric(*kind)) {
            return candidates;
        }
        // An earlier join may have found that no other type holds the values. Keeping it rewrites only the new files.
        if matches!(kinds[0], Kind::Decimal { precision: Kind::MAX_PRECISION, .. }) {
            candidates.push(kinds[0]);
        }
        candidates.push(common_kind(&kinds));
        candidates.dedup();
        candidates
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

    /// The column whose items have this type: one of these, or a new one without ids. All must be nested alike.
    pub(crate) fn column_of(&self, kind: Kind) -> Field {
        let existing = self.columns.iter().find(|column| item_of(column).kind == kind);
        existing.cloned().unwrap_or_else(|| with_items(&self.columns[0], kind))
    }

    /// The column that holds any value, as its text. It is binary if some values are bytes, which need not be UTF-8.
    pub(crate) fn text_column(&self) -> Field {
        let first = &self.columns[0];
        let text_for = |kinds: Vec<Kind>| {
            let has_bytes = kinds.iter().any(|kind| matches!(kind, Kind::Binary | Kind::Fixed(_)));
            if has_bytes { Kind::Binary } else { Kind::String }
        };
        if self.is_nested_like(first) {
            return self.column_of(text_for(self.columns.iter().map(|column| item_of(column).kind).collect()));
        }
        let kind = text_for(self.columns.iter().map(|column| column.kind).collect());
        let existing = self.columns.iter().find(|column| column.kind == kind);
        existing.cloned().unwrap_or_else(|| Field { id: 0, kind, children: Vec::new(), ..first.clone() })
    }

    /// The join into this column. A new one gets the ids after `last_id`.
    pub(crate) fn join(&self, mut column: Field, last_id: &mut i32) -> Join<'_> {
        let first = &self.columns[0];
        column.assign_ids(last_id);
        Join { split: self, column: Field { name: first.name.clone(), doc: first.doc.clone(), ..column } }
    }
}

impl Join<'_> {
    /// The columns whose values move.
    pub(crate) fn moved(&self) -> impl Iterator<Item = &Field> {
        self.split.columns.iter().filter(|column| column.id != self.column.id)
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

/// A copy without ids whose primitive items have this type. It keeps the levels.
fn with_items(column: &Field, kind: Kind) -> Field {
    let mut copy = Field { id: 0, ..column.clone() };
    match &mut copy.children[..] {
        [keys @ .., item] => {
            for key in keys {
                clear_ids(key);
            }
            *item = with_items(item, kind);
        }
        [] => copy.kind = kind,
    }
    copy
}

fn clear_ids(field: &mut Field) {
    field.id = 0;
    field.children.iter_mut().for_each(clear_ids);
}
