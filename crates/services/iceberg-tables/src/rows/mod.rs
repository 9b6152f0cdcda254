//! Turns records into rows, and grows the table's schema as they need.
//!
//! A value that is valid in its source reaches a column. If the source changes a type in a way that Iceberg cannot follow,
//! the field gets a further column, which the commit joins with the first. Any other value is null, `_kafka.error`
//! names it, and `_kafka.value` has the record's raw value.
//!
//! A `Shape` is the type that a record's schema declares, and a `Binding` maps it to columns. As in Parquet, each entry
//! of a column has a definition level, which counts the parts of its path that are present, and a repetition level,
//! which is 0 at the start of a row.

mod append;
mod binding;
mod chosen;
mod convert;
mod errors;
mod evolve;
mod fields;
mod fills;
mod further;
mod identity;
mod joins;
mod json;
mod json_type;
mod kafka;
mod moves;
mod names;
mod rebuild;
mod renames;
mod replaced;
mod row;
mod scalar;
mod sources;
mod text;
mod typed;

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use config::table_options::DeclaredColumn;
use iceberg::metadata::PartitionSpec;
use iceberg::{Batch, Field, Kind, Partitioner, Schema, Table};

use self::binding::{Binding, Terms};
use self::chosen::Layout;
pub(crate) use self::convert::text_of;
pub(crate) use self::errors::{Errors, Problem, Report};
pub(crate) use self::evolve::Full;
pub(crate) use self::fills::Fill;
use self::identity::Translation;
pub(crate) use self::joins::{Join, Split};
use self::kafka::kafka_position;
pub(crate) use self::kafka::{
    KAFKA, KafkaColumn, check_schema, initial_schema, kafka_field, kafka_struct, timestamp_of,
};
pub(crate) use self::renames::Renames;
use self::row::Row;
pub(crate) use self::sources::first_of_field;
use crate::options::{ADOPTED_PROPERTY, has_rows, topic_of};
use crate::values::Shape;

/// The microseconds of the years 1 to 9999. Python's and Java's readers fail on others.
const TIMESTAMPS: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;
/// The memory of an entry's levels and word.
const ENTRY_BYTES: usize = 12;

/// The same fields, none of which is required. Any record can lack a value, or have one that does not fit.
pub(crate) fn all_optional(parent: &Field) -> Vec<Field> {
    let optional = |(index, child): (usize, &Field)| {
        // Iceberg requires the key of a map.
        let is_key = parent.kind == Kind::Map && index == 0;
        Field { is_required: is_key, children: all_optional(child), ..child.clone() }
    };
    parent.children.iter().enumerate().map(optional).collect()
}

/// The table's schema with all columns optional. Fails if `_kafka` is missing or changed.
fn writable_schema(table: &Table) -> crate::error::Result<Schema> {
    let schema = table.metadata.schema()?;
    let with_remedy = |cause| format!("{cause}; `vltava tables rebuild {}` restores it", topic_of(table));
    check_schema(&schema).map_err(with_remedy).map_err(iceberg::Error::Invalid)?;
    Ok(Schema::new(all_optional(schema.root())))
}

/// The highest field id of a table that a user has created in advance, or 0 for any other table.
fn last_adopted_id(table: &Table) -> i32 {
    table.metadata.properties.get(ADOPTED_PROPERTY).and_then(|id| id.parse().ok()).unwrap_or(0)
}

/// The rows that are not in a file yet, and their schema.
pub(crate) struct Rows {
    pub(crate) schema: Schema,
    /// The highest field id that the table has ever had.
    pub(crate) last_id: i32,
    /// The fields with higher ids are in no file and no commit, so their types can still change freely.
    last_written_id: i32,
    pub(crate) batch: Batch,
    /// An estimate of the batch's memory.
    pub(crate) bytes: usize,
    /// The position of `_kafka` among the root's children.
    kafka: usize,
    /// The cached bindings, which are valid for the current schema. `Terms` is what else a binding depends on.
    bindings: VecDeque<(Arc<Shape>, Terms, Arc<Binding>)>,
    seen: Vec<bool>,
    declared: Vec<DeclaredColumn>,
    last_adopted_id: i32,
    layout: Layout,
    spec: PartitionSpec,
    /// The names of the fields of all specs.
    partition_fields: Vec<String>,
    pub(crate) partitioner: Partitioner,
    /// The hashes of the table partitions of the buffered rows.
    pub(crate) partitions: BTreeSet<u64>,
    pub(crate) errors: Errors,
    /// The next record is older than the schema with which the table is being rebuilt.
    pub(crate) is_replayed: bool,
    /// The next record belongs to a new read of the source, in which a connector reads its whole table again.
    pub(crate) is_in_read: bool,
    /// The top-level columns in which no live row has had a value since a read.
    pub(crate) empty_columns: BTreeSet<i32>,
    /// The schema has lost columns since the last commit.
    pub(crate) has_removed_columns: bool,
    /// The columns by which the table is partitioned or sorted.
    source_ids: BTreeSet<i32>,
    /// The binding of the last row, if that row's value had a schema.
    last_binding: Option<Arc<Binding>>,
    /// The values are rows of a database, so none is an error, even without a schema.
    pub(crate) has_valid_types: bool,
    pub(crate) renames: Renames,
    /// An earlier release has written events with column ids to the columns with their fields' names.
    pub(crate) has_ignored_ids: bool,
    /// The last header with renames that has been applied.
    applied_header: Option<Bytes>,
    /// The present names of the fields of the last change event.
    translation: Option<Translation>,
    /// When the database has committed the next event, if that is needed.
    source_ms: Option<i64>,
    /// The columns' former names have been removed since the last rename.
    is_unlinked: bool,
    /// No column has values of change events.
    pub(crate) is_blank: bool,
    /// The ids and names of the top-level columns in the table's schemas, where the name has changed since.
    earlier_names: BTreeSet<(i32, String)>,
    /// Why values may be in the wrong columns, until the writer has taken it.
    pub(crate) difference: Option<String>,
}

impl Rows {
    /// Rows for a table, with its schema.
    pub(crate) fn of(table: &Table) -> crate::error::Result<Rows> {
        Ok(Rows { is_blank: !has_rows(table), ..Rows::with_schema(table, writable_schema(table)?)? })
    }

    fn with_schema(table: &Table, schema: Schema) -> crate::error::Result<Rows> {
        let metadata = &table.metadata;
        let mut rows = Rows::new(schema, metadata.last_column_id, metadata.spec()?.clone())?;
        rows.partition_fields =
            metadata.partition_specs.iter().flat_map(|spec| &spec.fields).map(|field| field.name.clone()).collect();
        rows.source_ids = metadata.source_ids().into_iter().collect();
        rows.last_adopted_id = last_adopted_id(table);
        rows.earlier_names = identity::earlier_names(table, &rows.schema);
        rows.follow_schema();
        Ok(rows)
    }

    /// The schema must pass [`check_schema`], and have no required field.
    pub(crate) fn new(schema: Schema, last_id: i32, spec: PartitionSpec) -> crate::error::Result<Rows> {
        Ok(Rows {
            batch: Batch::of(&schema),
            kafka: kafka_position(&schema),
            partitioner: Partitioner::new(&spec, &schema)?,
            layout: Layout::new(schema.root(), &[], 0),
            schema,
            last_id,
            last_written_id: last_id,
            bytes: 0,
            bindings: VecDeque::new(),
            seen: Vec::new(),
            declared: Vec::new(),
            last_adopted_id: 0,
            spec,
            partition_fields: Vec::new(),
            partitions: BTreeSet::new(),
            errors: Errors::default(),
            is_replayed: false,
            is_in_read: false,
            empty_columns: BTreeSet::new(),
            has_removed_columns: false,
            source_ids: BTreeSet::new(),
            last_binding: None,
            has_valid_types: false,
            renames: Renames::default(),
            has_ignored_ids: false,
            applied_header: None,
            translation: None,
            source_ms: None,
            is_unlinked: false,
            is_blank: true,
            earlier_names: BTreeSet::new(),
            difference: None,
        })
    }

    /// Updates what is derived from the schema.
    fn follow_schema(&mut self) {
        self.kafka = kafka_position(&self.schema);
        self.layout = Layout::new(self.schema.root(), &self.declared, self.last_adopted_id);
        self.partitioner = Partitioner::new(&self.spec, &self.schema).expect("a promotion keeps each transform valid");
        self.bindings.clear();
    }

    /// Continues with the schema of a commit that has joined columns. There must be no buffered rows.
    pub(crate) fn set_schema(&mut self, schema: Schema, last_id: i32) {
        assert_eq!(self.batch.rows, 0);
        self.batch = Batch::of(&schema);
        self.schema = schema;
        self.last_id = last_id;
        self.last_written_id = last_id;
        self.follow_schema();
    }

    /// Takes the rows to write them to a file.
    pub(crate) fn take(&mut self) -> Batch {
        if self.has_valid_types {
            // This remembers which columns the service has added or has written values to.
            self.note_fields();
        }
        // The columns that have got a value are removed from `empty_columns`.
        self.note_filled_columns();
        self.last_written_id = self.last_id;
        self.bytes = 0;
        self.partitions.clear();
        std::mem::replace(&mut self.batch, Batch::of(&self.schema))
    }

    /// The top-level fields that come from the values.
    pub(crate) fn data_fields(&self) -> impl Iterator<Item = &Field> {
        self.schema.root().children.iter().enumerate().filter(|(index, _)| *index != self.kafka).map(|(_, field)| field)
    }
}
