//! Turns records into rows, and grows the table's schema as they need.
//!
//! A value that is valid in its source reaches a column. If the source changes a type in a way that Iceberg cannot follow,
//! the field gets a further column, which the commit joins with the first if both have numbers. Any other value is null,
//! `_kafka.error` names it, and `_kafka.value` has the record's raw value.
//!
//! A `Shape` is the type that a record's schema declares, and a `Binding` maps it to columns. As in Parquet, each entry
//! of a column has a definition level, which counts the parts of its path that are present, and a repetition level,
//! which is 0 at the start of a row.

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
mod names;
mod rebuild;
mod renames;
mod replaced;
mod scalar;
mod sources;
mod strays;
mod typed;

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use config::table_options::DeclaredColumn;
use iceberg::metadata::PartitionSpec;
use iceberg::{Batch, Column, Field, Kind, Partitioner, Schema, Table};
use vltava_client::ConsumerRecord;

use self::binding::{Binder, Binding, Terms};
use self::chosen::Layout;
pub(crate) use self::convert::text_of;
pub(crate) use self::errors::{Errors, Problem, Report};
pub(crate) use self::evolve::Full;
use self::evolve::{MAX_COLUMNS, SchemaChange};
pub(crate) use self::fills::Fill;
pub(crate) use self::further::FormerTypes;
use self::identity::Translation;
pub(crate) use self::joins::{Join, Split};
use self::json::{NO_COLUMN, OTHER_TYPE};
use self::renames::PresentNames;
pub(crate) use self::renames::Renames;
pub(crate) use self::sources::first_of_field;
use self::strays::JsonType;
pub(crate) use self::strays::Strays;
use crate::options::{ADOPTED_PROPERTY, has_rows, topic_of};
use crate::values::{MAX_CACHED_SHAPES, Shape, Value};

/// The struct with what Kafka knows about a record.
pub(crate) const KAFKA: &str = "_kafka";
/// The microseconds of the years 1 to 9999. Python's and Java's readers fail on others.
const TIMESTAMPS: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;
/// A list of small objects in a wide table can expand to many nulls.
const MAX_ROW_ENTRIES: usize = 1 << 20;
/// The memory of an entry's levels and word.
const ENTRY_BYTES: usize = 12;
/// Lists can need one round to add a column, and another to widen it. Each column that fails to hold a value needs one.
const MAX_SCHEMA_ROUNDS: usize = 6;
/// A rename comes first, and a union adds its first column before the others.
const MAX_BINDING_ROUNDS: usize = 3;

const NOT_FINITE: &str = "NaN and Infinity are no JSON numbers, so they are null";

/// The columns of `_kafka`, in their order.
#[derive(Clone, Copy)]
pub(crate) enum KafkaColumn {
    Partition,
    Offset,
    Timestamp,
    Key,
    HeaderKey,
    HeaderValue,
    Value,
    Error,
}

/// The column `_kafka`, without ids.
pub(crate) fn kafka_struct() -> Field {
    let header =
        Field::nested("", Kind::Struct, vec![Field::new("key", Kind::String), Field::new("value", Kind::Binary)]);
    let fields = vec![
        Field::new("partition", Kind::Int),
        Field::new("offset", Kind::Long),
        Field::new("timestamp", Kind::TimestampTz),
        Field::new("key", Kind::Binary),
        Field::nested("headers", Kind::List, vec![header]),
        Field::new("value", Kind::Binary),
        Field::new("error", Kind::String),
    ];
    Field::nested(KAFKA, Kind::Struct, fields)
}

/// The schema of a new table.
pub(crate) fn initial_schema() -> Schema {
    let mut kafka = kafka_struct();
    kafka.assign_ids(&mut 0);
    Schema::new(vec![kafka])
}

/// A leaf of `_kafka` in a schema that [`check_schema`] accepts.
pub(crate) fn kafka_field(schema: &Schema, column: KafkaColumn) -> &Field {
    schema.root().child(KAFKA).expect("the schema was checked").leaves()[column as usize]
}

/// Another engine may have changed the schema so that records cannot be written to it.
pub(crate) fn check_schema(schema: &Schema) -> Result<(), String> {
    let kafka = |schema: &Schema| schema.root().child(KAFKA).map(Field::type_name);
    if kafka(schema) != kafka(&initial_schema()) {
        return Err(format!("the table's column {KAFKA} is missing or has been changed"));
    }
    Ok(())
}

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

/// A record's timestamp in microseconds, if it has one that a column can hold.
pub(crate) fn timestamp_of(record: &ConsumerRecord) -> Option<i64> {
    record.timestamp_ms.checked_mul(1000).filter(|micros| *micros >= 0 && TIMESTAMPS.contains(micros))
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
    /// The values are rows of a database, so one of another type is no stray value, even without a schema.
    pub(crate) has_valid_types: bool,
    /// The types that the columns had before a rebuild.
    pub(crate) former_types: FormerTypes,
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

/// The result of writing a value.
enum Outcome {
    /// It is in the data columns, apart from the field that this error names. The flag says that the row needs the raw
    /// value even without an error.
    Columns(Option<(Problem, String)>, bool),
    /// Its row has no data columns, with the error if that is one.
    NoColumns(Option<String>),
}

/// The first field that does not fit: its id or that of its parent, its name in the latter case, and the cause.
type Misfit = (i32, Option<String>, &'static str);

/// One attempt to write a row.
struct Row<'a> {
    columns: &'a mut [Column],
    /// For each struct that is being read, which children it has had.
    seen: &'a mut Vec<bool>,
    layout: &'a Layout,
    present_names: &'a [(String, String)],
    kafka_id: i32,
    is_replayed: bool,
    has_valid_types: bool,
    has_schema: bool,
    /// See [`Binding::union_ids`].
    union_ids: &'a [i32],
    has_former_types: bool,
    /// The nulls and list items so far.
    entries: usize,
    misfit: Option<Misfit>,
    /// The JSON type of that field's value, and for a number, the type that holds it.
    found: Option<(JsonType, Option<Kind>)>,
    /// The columns lack a detail that is no error, such as nanoseconds.
    keeps_raw: bool,
    /// The schema changes that would make more of the record fit.
    changes: Vec<SchemaChange>,
    /// The columns that could not hold a JSON value, each with a type that can. The values may be stray ones.
    further: Vec<(i32, Field)>,
    /// The leaves that could not hold a value of a declared type.
    excluded: Vec<(i32, Kind)>,
}

impl<'a> Row<'a> {
    /// A row of a record without any history.
    #[inline]
    fn new(columns: &'a mut [Column], seen: &'a mut Vec<bool>, layout: &'a Layout, kafka_id: i32) -> Row<'a> {
        Row {
            columns,
            seen,
            layout,
            kafka_id,
            present_names: &[],
            is_replayed: false,
            has_valid_types: false,
            has_schema: false,
            union_ids: &[],
            has_former_types: false,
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
    fn levels(&mut self, field: &Field, definition: i16, repetition: i16) {
        self.entries += field.columns.len();
        for column in self.columns[field.columns.clone()].iter_mut() {
            column.push_levels(definition, repetition);
        }
    }

    /// Appends a null, which has the definition level just below the field's own.
    #[inline]
    fn null(&mut self, field: &Field, repetition: i16) {
        self.levels(field, field.definition - 1, repetition);
    }

    /// Records the cause for the row's error, unless it has one. `member` names a member of `field` that has no column.
    #[cold]
    fn note(&mut self, field: &Field, member: Option<&str>, cause: &'static str) {
        self.misfit.get_or_insert_with(|| (field.id, member.map(str::to_owned), cause));
    }

    /// Appends a null in place of a value that does not fit. A map's key cannot be null.
    #[cold]
    fn reject(&mut self, field: &Field, repetition: i16, cause: &'static str) -> data::Result<()> {
        if field.is_required {
            return Err(data::Error::data(format!("a key of a map does not fit: {cause}")));
        }
        self.note(field, None, cause);
        self.null(field, repetition);
        Ok(())
    }

    /// Call this for each item of a list or a map.
    #[inline]
    fn count_item(&mut self) -> data::Result<()> {
        self.entries += 1;
        if self.entries > MAX_ROW_ENTRIES {
            Err(data::Error::data("the row would have over 2^20 values"))
        } else {
            Ok(())
        }
    }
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
            former_types: FormerTypes::default(),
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

    /// Appends a record's row. Returns false if the row has an error. Fails with `Full` if new columns would make the
    /// buffered rows too large, so that these must be flushed first.
    pub(crate) fn append(&mut self, record: &ConsumerRecord, value: &Value<'_>) -> Result<bool, Full> {
        self.append_with(record, value, None)
    }

    /// Like [`Rows::append`], with an error that does not concern the value.
    pub(crate) fn append_with(
        &mut self,
        record: &ConsumerRecord,
        value: &Value<'_>,
        other: Option<&str>,
    ) -> Result<bool, Full> {
        let is_change = self.has_valid_types && matches!(value, Value::Json(..) | Value::Typed(..));
        // A change event can show that its source has renamed columns. An older event's names are translated.
        let present_names = if is_change { self.follow_columns(record, value) } else { Vec::new() };

        // The format `bytes`, and a value that is neither framed nor a JSON object, get no data columns.
        let mut keeps_raw = matches!(value, Value::Bytes | Value::Unrecognized);
        let error = match self.append_value(value, present_names)? {
            Outcome::Columns(misfit, is_partial) => {
                keeps_raw |= is_partial;
                misfit
            }
            Outcome::NoColumns(cause) => {
                // Each data column gets a null at the top level.
                self.batch.discard_incomplete_row();
                let kafka = &self.schema.root().children[self.kafka].columns;
                let columns = self.batch.columns.iter_mut().enumerate().filter(|(index, _)| !kafka.contains(index));
                for (_, column) in columns {
                    column.push_levels(0, 0);
                }
                self.bytes += ENTRY_BYTES * self.batch.columns.len();
                cause.map(|cause| (Problem::Record, cause))
            }
        };

        self.errors.count_row();
        let error = other.map(|cause| (Problem::Record, cause.to_owned())).or(error).map(|(problem, cause)| {
            self.errors.note(problem, &cause);
            cause
        });
        let is_exact = self.append_kafka(record, error, keeps_raw);
        self.partitions.insert(self.partitioner.hash_of_last(&self.batch));
        Ok(is_exact)
    }

    /// Writes a value to the data columns. If it needs changes of the schema, it discards the row, applies them and
    /// writes it again, for up to `MAX_SCHEMA_ROUNDS` rounds. `present_names` has the old and the new name of each
    /// field that its source has renamed since the record was written. It fails with `Full` as `append` does.
    fn append_value(&mut self, value: &Value<'_>, present_names: PresentNames) -> Result<Outcome, Full> {
        self.last_binding = None;
        let shape = match value {
            Value::Tombstone | Value::Bytes => return Ok(Outcome::NoColumns(None)),
            // A topic of plain text is no error, but one such record among objects is.
            Value::Unrecognized => {
                let error = self.data_fields().next().map(|_| "the value is no JSON object".to_owned());
                return Ok(Outcome::NoColumns(error));
            }
            Value::Invalid(cause) => return Ok(Outcome::NoColumns(Some(cause.clone()))),
            // JSON has a shape only if it has a JSON Schema. `Typed` is a decoded value, which always has one.
            Value::Json(_, shape) => shape.as_ref(),
            Value::Typed(_, shape) => Some(shape),
        };

        let is_json = matches!(value, Value::Json(..));
        // `Terms` is what a binding depends on besides the shape and the table's schema. `is_json` says that the shape
        // only declares columns, because the row is written from the JSON text.
        let mut terms = Terms {
            is_replayed: self.is_replayed,
            is_in_read: self.is_in_read,
            is_json,
            present_names,
            excluded: Vec::new(),
        };

        let mut rounds_left = MAX_SCHEMA_ROUNDS;
        loop {
            let binding = shape.map(|shape| self.binding(shape, &terms)).transpose()?;
            let root = self.schema.root();
            self.seen.clear();
            let mut row = Row {
                present_names: &terms.present_names,
                is_replayed: self.is_replayed,
                has_valid_types: self.has_valid_types && shape.is_none(),
                has_schema: shape.is_some(),
                union_ids: binding.as_ref().map_or(&[], |binding| &binding.union_ids[..]),
                has_former_types: !self.former_types.is_empty(),
                ..Row::new(&mut self.batch.columns, &mut self.seen, &self.layout, root.children[self.kafka].id)
            };

            let written = match (value, &binding) {
                (Value::Typed(datum, shape), Some(binding)) => row.typed_root(root, shape, binding, datum),
                (Value::Json(text, _), _) => row.json_root(root, text),
                // The other kinds of value have returned above.
                _ => Ok(()),
            };
            if let Err(error) = written {
                return self.append_without_nan(value, terms.present_names, error.to_string());
            }

            let Row { entries, misfit, found, keeps_raw, mut changes, further, excluded, .. } = row;
            // A value that did not fit its column gets a further column (`Split`), unless it counts as a stray value.
            // That is one of an unusual type for its field, such as `"n/a"` among numbers.
            for (id, new) in further {
                if self.deserves_column(id, &new, shape.map(|shape| &**shape)) {
                    changes.push(SchemaChange::Split(id, new));
                }
            }

            if (changes.is_empty() && excluded.is_empty()) || rounds_left == 0 {
                self.bytes += ENTRY_BYTES * (entries + self.batch.columns.len());
                // The binding tells later which columns this row's schema fills. It does not tell that for JSON text.
                self.last_binding = binding.filter(|_| !is_json);
                let misfit = misfit.map(|misfit| self.describe_misfit(misfit, found, is_json));
                return Ok(Outcome::Columns(misfit, keeps_raw));
            }

            self.batch.discard_incomplete_row();
            // `evolve` applies the changes that the table allows, and returns whether there was one. If nothing has
            // changed, the next round is the last: it writes the row with its error.
            rounds_left = if self.evolve(changes)? || !excluded.is_empty() { rounds_left - 1 } else { 0 };
            // The next binding avoids the leaves that could not hold a value.
            terms.excluded.extend(excluded);
        }
    }

    /// Python and others write `NaN` and `Infinity` into JSON. The other values of such a record keep their columns.
    /// `error` is why the first attempt has failed. It stays the row's error if replacing these words does not help.
    #[cold]
    fn append_without_nan(&mut self, value: &Value<'_>, names: PresentNames, error: String) -> Result<Outcome, Full> {
        let Value::Json(text, shape) = value else { return Ok(Outcome::NoColumns(Some(error))) };
        let Some(text) = json::without_nan(text) else { return Ok(Outcome::NoColumns(Some(error))) };

        self.batch.discard_incomplete_row();
        Ok(match self.append_value(&Value::Json(&text, shape.clone()), names)? {
            Outcome::Columns(misfit, _) => {
                Outcome::Columns(misfit.or_else(|| Some((Problem::Record, NOT_FINITE.to_owned()))), true)
            }
            Outcome::NoColumns(_) => Outcome::NoColumns(Some(error)),
        })
    }

    /// The text of a row's error, and the problem under which repeated errors are counted. The problem decides which
    /// declaration is suggested.
    #[cold]
    fn describe_misfit(
        &self,
        (id, member, cause): Misfit,
        found: Option<(JsonType, Option<Kind>)>,
        is_json: bool,
    ) -> (Problem, String) {
        let root = self.schema.root();
        let path = sources::path_to(root, id);
        let member = member.as_deref().map(|name| &name[..name.floor_char_boundary(names::MAX_NAME_BYTES)]);
        let names: Vec<&str> = path.iter().map(|field| field.name.as_str()).chain(member).collect();
        let mut text = match path.last().filter(|_| member.is_none()) {
            Some(field) => format!("{} ({}): {cause}", names.join("."), field.kind.name()),
            None if names.is_empty() => format!("the value: {cause}"),
            None => format!("{}: {cause}", names.join(".")),
        };
        text.extend(found.map(|(found, _)| format!("; it is {}", found.description())));

        let is_full = root.columns.len() >= MAX_COLUMNS;
        // `Column` has the path of a JSON field that a string column could hold. For a nested member without a column,
        // that is its top-level field.
        let problem = match (cause, member) {
            (NO_COLUMN, _) if is_full => Problem::full(root),
            (NO_COLUMN, Some(name)) if is_json && path.is_empty() => Problem::Column(vec![name.to_owned()]),
            (NO_COLUMN, _) if is_json => Problem::in_column(&path[..1], None),
            (OTHER_TYPE, _) if is_json => Problem::in_column(&path, found.and_then(|(_, number)| number)),
            _ => Problem::Record,
        };
        (problem, text)
    }

    /// The columns of a shape. The first call adds those that are missing.
    fn binding(&mut self, shape: &Arc<Shape>, terms: &Terms) -> Result<Arc<Binding>, Full> {
        if let Some((.., binding)) =
            self.bindings.iter().find(|cached| Arc::ptr_eq(&cached.0, shape) && cached.1 == *terms)
        {
            return Ok(binding.clone());
        }

        let mut rounds_left = MAX_BINDING_ROUNDS;
        let binding = loop {
            let mut binder = Binder {
                layout: &self.layout,
                terms,
                empty_columns: &self.empty_columns,
                changes: Vec::new(),
                union_ids: Vec::new(),
            };
            let binding = binder.bind_root(self.schema.root(), shape);
            let Binder { changes, union_ids, .. } = binder;
            if rounds_left == 0 || !self.evolve(changes)? {
                break Arc::new(Binding { union_ids, ..binding });
            }
            rounds_left -= 1;
        };
        // The cache has the newest binding first, and drops the oldest.
        self.bindings.truncate(MAX_CACHED_SHAPES - 1);
        self.bindings.push_front((shape.clone(), terms.clone(), binding.clone()));
        Ok(binding)
    }

    /// Completes a row with the columns of `_kafka`. Returns false if the row has an error. The raw value is stored
    /// with an error, or with `keeps_raw`.
    fn append_kafka(&mut self, record: &ConsumerRecord, mut error: Option<String>, keeps_raw: bool) -> bool {
        // Appends bytes at this definition level, or a null one level below. Returns their length.
        fn bytes(column: &mut Column, bytes: Option<&[u8]>, definition: i16, repetition: i16) -> usize {
            column.push_levels(definition - i16::from(bytes.is_none()), repetition);
            if let Some(bytes) = bytes {
                column.push_bytes(bytes);
            }
            bytes.map_or(0, <[u8]>::len)
        }

        let kafka = &self.schema.root().children[self.kafka];
        let columns = &mut self.batch.columns[kafka.columns.clone()];
        let timestamp = timestamp_of(record);
        // -1 means that the record has no timestamp.
        if timestamp.is_none() && record.timestamp_ms != -1 {
            error.get_or_insert_with(|| format!("the record's timestamp {} is out of range", record.timestamp_ms));
        }

        // These are the first three columns. Level 1 means that only `_kafka` is present, and level 2 that its member
        // is too.
        let numbers = [Some(record.partition.partition.into()), Some(record.offset), timestamp];
        for (column, number) in columns.iter_mut().zip(numbers) {
            column.push_levels(1 + i16::from(number.is_some()), 0);
            if let Some(number) = number {
                column.push_word(number);
            }
        }

        let mut size = bytes(&mut columns[KafkaColumn::Key as usize], record.key.as_deref(), 2, 0);
        for (index, header) in record.headers.iter().enumerate() {
            let key = String::from_utf8_lossy(&header.key);
            let repetition = i16::from(index > 0);
            if matches!(key, Cow::Owned(_)) {
                error.get_or_insert_with(|| {
                    format!("the key of header {index} is not UTF-8: {}", header.key.escape_ascii())
                });
            }
            // Level 5 counts `_kafka`, the list, its item, the item's struct and the member.
            size += bytes(&mut columns[KafkaColumn::HeaderKey as usize], Some(key.as_bytes()), 5, repetition);
            size += bytes(&mut columns[KafkaColumn::HeaderValue as usize], header.value.as_deref(), 5, repetition);
            size += 2 * ENTRY_BYTES;
        }
        // Level 2 is an empty list.
        if record.headers.is_empty() {
            columns[KafkaColumn::HeaderKey as usize].push_levels(2, 0);
            columns[KafkaColumn::HeaderValue as usize].push_levels(2, 0);
        }

        let raw = record.value.as_deref().filter(|_| keeps_raw || error.is_some());
        size += bytes(&mut columns[KafkaColumn::Value as usize], raw, 2, 0);
        size += bytes(&mut columns[KafkaColumn::Error as usize], error.as_deref().map(str::as_bytes), 2, 0);

        // The strings in the data columns are at most about as long as the value.
        self.bytes += size + record.value.as_ref().map_or(0, |value| value.len());
        self.batch.rows += 1;
        error.is_none()
    }
}

fn kafka_position(schema: &Schema) -> usize {
    schema.root().children.iter().position(|field| field.name == KAFKA).expect("the schema was checked")
}
