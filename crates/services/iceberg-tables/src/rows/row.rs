//! The state of one attempt to write a row. `json` and `typed` add the methods that write the values.

use iceberg::{Column, Field, Kind};

use super::chosen::Layout;
use super::evolve::SchemaChange;
use super::json_type::JsonType;

/// A list of small objects in a wide table can expand to many nulls.
const MAX_ROW_ENTRIES: usize = 1 << 20;

/// The first field that does not fit: its id or that of its parent, its name in the latter case, and the cause.
pub(super) type Misfit = (i32, Option<String>, &'static str);

/// One attempt to write a row.
pub(super) struct Row<'a> {
    pub(super) columns: &'a mut [Column],
    /// For each struct that is being read, which children it has had.
    pub(super) seen: &'a mut Vec<bool>,
    pub(super) layout: &'a Layout,
    pub(super) present_names: &'a [(String, String)],
    pub(super) kafka_id: i32,
    pub(super) is_replayed: bool,
    /// A connector's read may be replacing columns, so a value of another type needs a column of that type.
    pub(super) needs_exact_types: bool,
    pub(super) has_schema: bool,
    /// See [`Binding::union_ids`].
    pub(super) union_ids: &'a [i32],
    /// The nulls and list items so far.
    pub(super) entries: usize,
    pub(super) misfit: Option<Misfit>,
    /// The JSON type of that field's value, and for a number, the type that holds it.
    pub(super) found: Option<(JsonType, Option<Kind>)>,
    /// The columns lack a detail that is no error, such as nanoseconds.
    pub(super) keeps_raw: bool,
    /// The schema changes that would make more of the record fit.
    pub(super) changes: Vec<SchemaChange>,
    /// The columns that could not hold a JSON value, each with a type that can.
    pub(super) further: Vec<(i32, Field)>,
    /// The leaves that could not hold a value of a declared type.
    pub(super) excluded: Vec<(i32, Kind)>,
}

impl<'a> Row<'a> {
    /// A row of a record without any history.
    #[inline]
    pub(super) fn new(
        columns: &'a mut [Column],
        seen: &'a mut Vec<bool>,
        layout: &'a Layout,
        kafka_id: i32,
    ) -> Row<'a> {
        Row {
            columns,
            seen,
            layout,
            kafka_id,
            present_names: &[],
            is_replayed: false,
            needs_exact_types: false,
            has_schema: false,
            union_ids: &[],
            entries: 0,
            misfit: None,
            found: None,
            keeps_raw: false,
            changes: Vec::new(),
            further: Vec::new(),
            excluded: Vec::new(),
        }
    }

    /// Appends a null, or an empty list or map, to all columns of a field.
    #[inline]
    pub(super) fn levels(&mut self, field: &Field, definition: i16, repetition: i16) {
        self.entries += field.columns.len();
        for column in self.columns[field.columns.clone()].iter_mut() {
            column.push_levels(definition, repetition);
        }
    }

    /// Appends a null, which has the definition level just below the field's own.
    #[inline]
    pub(super) fn null(&mut self, field: &Field, repetition: i16) {
        self.levels(field, field.definition - 1, repetition);
    }

    /// Records the cause for the row's error, unless it has one. `member` names a member of `field` that has no column.
    #[cold]
    pub(super) fn note(&mut self, field: &Field, member: Option<&str>, cause: &'static str) {
        self.misfit.get_or_insert_with(|| (field.id, member.map(str::to_owned), cause));
    }

    /// Appends a null in place of a value that does not fit. A map's key cannot be null.
    #[cold]
    pub(super) fn reject(&mut self, field: &Field, repetition: i16, cause: &'static str) -> data::Result<()> {
        if field.is_required {
            return Err(data::Error::data(format!("a key of a map does not fit: {cause}")));
        }
        self.note(field, None, cause);
        self.null(field, repetition);
        Ok(())
    }

    /// Call this for each item of a list or a map.
    #[inline]
    pub(super) fn count_item(&mut self) -> data::Result<()> {
        self.entries += 1;
        if self.entries > MAX_ROW_ENTRIES {
            Err(data::Error::data("the row would have over 2^20 values"))
        } else {
            Ok(())
        }
    }
}
