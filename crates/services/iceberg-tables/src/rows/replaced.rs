//! After a change of a field's type, a new read of the source writes all its values to a further column. That column
//! then takes the field's name, and the earlier columns are removed.
//!
//! In a new read, a connector sends every row of the source table again. A further column is one that a field has got
//! in addition to its first, for values of another type.

use std::collections::BTreeSet;

use iceberg::{Field, Kind};

use super::evolve::SchemaChange;
use super::{Rows, sources};

impl Rows {
    /// The ids of the top-level columns to which the last row was written. With a schema, a null has its column too.
    pub(crate) fn columns_of_last_row(&self) -> impl Iterator<Item = i32> {
        // The binding says which field of the row's schema fills each column. It is `None` for a row without a schema.
        let is_bound = |index: usize| {
            self.last_binding.as_ref().and_then(|binding| binding.sources.get(index)?.as_ref()).is_some()
        };
        let has_value = |field: &Field| {
            self.batch.columns[field.columns.clone()].iter().any(|column| !column.last_span().values.is_empty())
        };
        // `self.kafka` is the index of the column `_kafka`, which is left out.
        let columns = self.schema.root().children.iter().enumerate();
        columns
            .filter(move |(index, field)| *index != self.kafka && (is_bound(*index) || has_value(field)))
            .map(|(_, field)| field.id)
    }

    /// The ids of the top-level columns that are not among these.
    pub(crate) fn columns_except(&self, used: &BTreeSet<i32>) -> BTreeSet<i32> {
        self.data_fields().map(|field| field.id).filter(|id| !used.contains(id)).collect()
    }

    /// Gives each field's name to one of its columns that is not `unused`, unless a user has chosen the first.
    pub(crate) fn promote(&mut self, unused: &BTreeSet<i32>) {
        let mut changes = Vec::new();
        for columns in self.split_fields() {
            // A string column may hold only the values that do not fit the field's type, so it takes the name only if
            // no other column is used.
            let used = columns.iter().filter(|column| !unused.contains(&column.id));
            let new = used.min_by_key(|column| (column.kind == Kind::String, column.id));
            let may_replace = unused.contains(&columns[0].id) && !self.layout.is_chosen(columns[0].id);
            changes.extend(new.filter(|_| may_replace).map(|column| SchemaChange::Promote(column.id)));
        }
        self.evolve(changes).expect("it adds no column");
    }

    /// Removes the columns that another has replaced, and in which no live row has a value. There must be no buffered
    /// rows.
    pub(crate) fn remove_replaced(&mut self) {
        assert_eq!(self.batch.rows, 0);
        // An empty first column is replaced by a further one with values. It then is a further column itself, and can
        // be removed below.
        self.promote(&self.empty_columns.clone());

        // A column stays if the table is partitioned or sorted by it, if a user has chosen its type, or if it has
        // values.
        let is_needed = |column: &Field| {
            let is_source = column.leaves().iter().any(|leaf| self.source_ids.contains(&leaf.id));
            is_source || self.layout.is_chosen(column.id) || !self.empty_columns.contains(&column.id)
        };
        let further = self.split_fields().into_iter().flat_map(|columns| columns.into_iter().skip(1));
        let changes =
            further.filter(|column| !is_needed(column)).map(|column| SchemaChange::Remove(column.id)).collect();
        // `evolve` returns whether the schema has changed, which makes a commit due. It fails only for too many
        // columns.
        self.has_removed_columns |= self.evolve(changes).expect("it adds no column");
    }

    /// Sets the columns in which no live row has a value. The cached bindings depend on them.
    pub(crate) fn set_empty_columns(&mut self, ids: BTreeSet<i32>) {
        if ids != self.empty_columns {
            self.empty_columns = ids;
            self.bindings.clear();
        }
    }

    /// Call this before the buffered rows are taken.
    /// It removes the columns that have got a value from `empty_columns`.
    pub(super) fn note_filled_columns(&mut self) {
        let root = self.schema.root();
        let columns = &self.batch.columns;
        let is_empty = |field: &Field| columns[field.columns.clone()].iter().all(|column| column.words().is_empty());
        self.empty_columns.retain(|id| root.children.iter().any(|field| field.id == *id && is_empty(field)));
    }

    /// The columns of each top-level field that has several, in the order of the schema.
    fn split_fields(&self) -> Vec<Vec<&Field>> {
        let root = self.schema.root();
        let names = BTreeSet::from_iter(
            // A further column is always linked: its description names its field.
            self.data_fields().filter(|column| sources::is_linked(column)).map(sources::source_name),
        );
        let columns =
            |name: &str| Vec::from_iter(sources::named(root, name).into_iter().map(|index| &root.children[index]));
        names.iter().map(|name| columns(name)).filter(|columns| columns.len() > 1).collect()
    }
}
