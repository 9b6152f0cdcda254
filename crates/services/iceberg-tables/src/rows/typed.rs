//! Puts the data of a declared type into the columns that are bound to it.
//!
//! A `Shape` is the declared type, a `Datum` is a decoded value, and a `Binding` maps the shape's members to columns.
//! `repetition` is Parquet's repetition level of the next entry, which is 0 at the start of a row.
//!
//! `note` records the cause of the row's error, unless it has one, and may name a member that has no column. A row with
//! an error, or with `keeps_raw`, also stores the record's raw value.

use data::Result;
use iceberg::{Field, Kind};

use super::Row;
use super::binding::Binding;
use super::convert::{Fit, is_temporal, push_typed};
use super::json::{NO_COLUMN, OTHER_TYPE};
use crate::values::{Datum, Shape};

impl Row<'_> {
    /// Appends a record's whole value as one row.
    pub(super) fn typed_root(
        &mut self,
        root: &Field,
        shape: &Shape,
        binding: &Binding,
        datum: &Datum<'_>,
    ) -> Result<()> {
        match (&binding.wrapper, datum) {
            // A value that is no struct is the only member of the wrapper.
            (Some(wrapper), _) => self.fields(root, wrapper, binding, std::slice::from_ref(datum), 0),
            (None, Datum::Items(items)) => self.fields(root, shape, binding, items, 0),
            (None, Datum::Null) => self.fields(root, shape, binding, &[], 0),
            // The row gets the part that could be decoded, and an error that says what is missing.
            (None, Datum::Incomplete(known, cause)) => {
                self.note(root, None, cause);
                self.typed_root(root, shape, binding, known)
            }
            _ => Err(data::Error::data("the value does not have its schema's type")),
        }
    }

    /// Appends one value to its column. A value that does not fit becomes a null, and gives the row an error.
    /// `field` is the value's place in the table's schema. Each leaf field has one column, with a definition and a
    /// repetition level for each entry, as in Parquet.
    pub(super) fn typed(
        &mut self,
        field: &Field,
        shape: &Shape,
        binding: &Binding,
        datum: &Datum<'_>,
        repetition: i16,
    ) -> Result<()> {
        match (datum, field.kind) {
            (Datum::Null, _) if !field.is_required => self.null(field, repetition),
            (Datum::Incomplete(known, cause), _) => {
                self.note(field, None, cause);
                self.typed(field, shape, binding, known, repetition)?;
            }
            // The time has lost its nanoseconds, so the row keeps the raw record.
            (Datum::Rounded(micros), _) => {
                self.keeps_raw = true;
                self.typed(field, shape, binding, &Datum::Integer(*micros), repetition)?;
            }
            (Datum::Items(items), Kind::Struct) => self.fields(field, shape, binding, items, repetition)?,
            // The field's own definition level marks it as empty, but not null.
            (Datum::Items(items), Kind::List | Kind::Map) if items.is_empty() => {
                self.levels(field, field.definition, repetition);
            }
            (Datum::Items(items), Kind::List | Kind::Map) => {
                // A map's items are its keys and values in turn. Each entry after the first has the repetition level of
                // this list or map, which is one more than `depth`, the number of those that enclose it.
                let width = field.children.len();
                for (index, item) in items.iter().enumerate() {
                    // This fails if the row has too many items in all its lists and maps.
                    self.count_item()?;
                    let part = index % width;
                    let repetition = if index < width { repetition } else { field.depth + 1 };
                    // `sources` has the binding of each child: the element, or the key and the value.
                    let (_, inner) = binding.sources[part].as_ref().expect("all parts of a list or a map are bound");
                    self.typed(&field.children[part], &shape.children[part], inner, item, repetition)?;
                }
            }
            // A scalar goes to its field's only column. `push_typed` appends nothing and returns `None` if the value
            // does not fit the column's type.
            (_, kind) => {
                let column = &mut self.columns[field.columns.start];
                match push_typed(column, kind, shape, datum) {
                    Some(fit) => {
                        column.push_levels(field.definition, repetition);
                        self.keeps_raw |= fit == Fit::Rounded;
                    }
                    None => self.exclude(field, shape, repetition)?,
                }
            }
        }
        Ok(())
    }

    /// Appends a null for a value that its column cannot hold, and gives the row an error. The column is added to
    /// `excluded`, so that the next attempt at this record looks for another one, unless the value does not have its
    /// own schema's type.
    #[cold]
    fn exclude(&mut self, field: &Field, shape: &Shape, repetition: i16) -> Result<()> {
        // A column of the declared type rejects a valid value only if that is a time or a decimal beyond the column's
        // range.
        let may_be_valid =
            |kind: Kind| !field.kind.includes(kind) || is_temporal(kind) || matches!(kind, Kind::Decimal { .. });
        let leaf = (field.id, field.kind);
        if shape.kind.is_some_and(may_be_valid) && !field.kind.is_nested() && !self.excluded.contains(&leaf) {
            self.excluded.push(leaf);
        }
        self.reject(field, repetition, OTHER_TYPE)
    }

    /// The fields after the last item are null.
    fn fields(
        &mut self,
        field: &Field,
        shape: &Shape,
        binding: &Binding,
        items: &[Datum<'_>],
        repetition: i16,
    ) -> Result<()> {
        for (child, source) in field.children.iter().zip(&binding.sources) {
            match source.as_ref().and_then(|(index, inner)| Some((*index, inner, items.get(*index)?))) {
                Some((index, inner, item)) => self.typed(child, &shape.children[index], inner, item, repetition)?,
                // The caller fills `_kafka`.
                None if child.id == self.kafka_id => {}
                None => self.null(child, repetition),
            }
        }
        // A member without a column is an error only if it has a value.
        for index in &binding.unbound {
            if !items.get(*index).is_none_or(Datum::is_empty) {
                self.note(field, Some(&shape.children[*index].name), NO_COLUMN);
            }
        }
        Ok(())
    }
}
