//! Turns records into rows, and grows the table's schema as they need.
//!
//! A value arrives unchanged, or its row says why not: a field that does not fit is null, `_kafka.error` names it, and
//! `_kafka.value` has the record's raw value.

mod evolve;
mod json;
mod scalar;
mod typed;

use std::borrow::Cow;
use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use iceberg::{Batch, Column, Field, Kind, Schema};
use vltava_client::ConsumerRecord;

pub(crate) use self::evolve::Full;
use self::evolve::SchemaChange;
use self::typed::Binding;
use crate::values::{MAX_CACHED_SHAPES, Shape, Value};

/// The struct with what Kafka knows about a record.
pub(crate) const KAFKA: &str = "_kafka";
/// The microseconds of the years 1 to 9999. Python's and Java's readers fail on others.
const TIMESTAMPS: RangeInclusive<i64> = -62_135_596_800_000_000..=253_402_300_799_999_999;
/// A list of small objects in a wide table can expand to many nulls.
const MAX_ROW_ENTRIES: usize = 1 << 20;
/// The memory of an entry's levels and word.
const ENTRY_BYTES: usize = 12;
/// Lists can need one round to add a column, and another to widen it.
const MAX_SCHEMA_ROUNDS: usize = 4;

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

/// The schema of a new table.
pub(crate) fn initial_schema() -> Schema {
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
    let mut kafka = Field::nested(KAFKA, Kind::Struct, fields);
    kafka.assign_ids(&mut 0);
    Schema::new(vec![kafka])
}

/// A leaf of `_kafka` in a schema that [`check_schema`] accepts.
pub(crate) fn kafka_field(schema: &Schema, column: KafkaColumn) -> &Field {
    schema.root().child(KAFKA).expect("the schema was checked").leaves()[column as usize]
}

/// Another engine may have changed the schema so that records cannot be written to it.
pub(crate) fn check_schema(schema: &Schema) -> Result<(), String> {
    fn has_required(field: &Field) -> bool {
        let is_key = |index| field.kind == Kind::Map && index == 0;
        field.children.iter().enumerate().any(|(index, it)| (it.is_required && !is_key(index)) || has_required(it))
    }
    let kafka = |schema: &Schema| schema.root().child(KAFKA).map(Field::type_name);
    if kafka(schema) != kafka(&initial_schema()) {
        return Err(format!("the table's column {KAFKA} is missing or has been changed"));
    }
    if has_required(schema.root()) { Err("the table has a required column".to_owned()) } else { Ok(()) }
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
    /// They are valid for the current schema.
    bindings: VecDeque<(Arc<Shape>, Arc<Binding>)>,
    seen: Vec<bool>,
}

/// What has become of a value.
enum Outcome {
    /// It is in the data columns, apart from the field that this error names.
    Columns(Option<String>),
    /// Its row has no data columns, with the error if that is one.
    NoColumns(Option<String>),
}

/// One attempt to write a row.
struct Row<'a> {
    columns: &'a mut [Column],
    /// For each struct that is being read, which children it has had.
    seen: &'a mut Vec<bool>,
    kafka_id: i32,
    last_written_id: i32,
    /// The nulls and list items so far.
    entries: usize,
    /// The first field that does not fit: its id or that of its parent, its name in the latter case, and the cause.
    misfit: Option<(i32, Option<String>, &'static str)>,
    /// What would make more of the record fit.
    changes: Vec<SchemaChange>,
}

impl Row<'_> {
    /// Appends a null, or an empty list or map, to all columns of a field.
    #[inline]
    fn levels(&mut self, field: &Field, definition: i16, repetition: i16) {
        self.entries += field.columns.len();
        self.columns[field.columns.clone()].iter_mut().for_each(|column| column.push_levels(definition, repetition));
    }

    #[inline]
    fn null(&mut self, field: &Field, repetition: i16) {
        self.levels(field, field.definition - 1, repetition);
    }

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
    /// The schema must pass [`check_schema`].
    pub(crate) fn new(schema: Schema, last_id: i32) -> Rows {
        let (batch, kafka) = (Batch::of(&schema), kafka_position(&schema));
        let bindings = VecDeque::new();
        Rows { schema, last_id, last_written_id: last_id, batch, bytes: 0, kafka, bindings, seen: Vec::new() }
    }

    /// Takes the rows to write them to a file.
    pub(crate) fn take(&mut self) -> Batch {
        self.last_written_id = self.last_id;
        self.bytes = 0;
        std::mem::replace(&mut self.batch, Batch::of(&self.schema))
    }

    /// The top-level fields that come from the values.
    pub(crate) fn data_fields(&self) -> impl Iterator<Item = &Field> {
        self.schema.root().children.iter().enumerate().filter(|(index, _)| *index != self.kafka).map(|(_, it)| it)
    }

    /// Appends a record's row. Returns false if the row has an error.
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
        let error = match self.append_value(value)? {
            Outcome::Columns(misfit) => misfit,
            Outcome::NoColumns(cause) => {
                self.batch.discard_incomplete_row();
                let kafka = &self.schema.root().children[self.kafka].columns;
                let columns = self.batch.columns.iter_mut().enumerate().filter(|(index, _)| !kafka.contains(index));
                columns.for_each(|(_, column)| column.push_levels(0, 0));
                self.bytes += ENTRY_BYTES * self.batch.columns.len();
                cause
            }
        };
        let keeps_raw = matches!(value, Value::Bytes | Value::Unrecognized);
        Ok(self.append_kafka(record, other.map(str::to_owned).or(error), keeps_raw))
    }

    fn append_value(&mut self, value: &Value<'_>) -> Result<Outcome, Full> {
        let shape = match value {
            Value::Tombstone | Value::Bytes => return Ok(Outcome::NoColumns(None)),
            // A topic of plain text is no error, but one such record among objects is.
            Value::Unrecognized => {
                let error = self.data_fields().next().map(|_| "the value is no JSON object".to_owned());
                return Ok(Outcome::NoColumns(error));
            }
            Value::Invalid(cause) => return Ok(Outcome::NoColumns(Some(cause.clone()))),
            Value::Json(_, shape) => shape.as_ref(),
            Value::Typed(_, shape) => Some(shape),
        };
        let mut rounds_left = MAX_SCHEMA_ROUNDS;
        loop {
            let binding = shape.map(|shape| self.binding(shape)).transpose()?;
            let root = self.schema.root();
            self.seen.clear();
            let mut row = Row {
                columns: &mut self.batch.columns,
                seen: &mut self.seen,
                kafka_id: root.children[self.kafka].id,
                last_written_id: self.last_written_id,
                entries: 0,
                misfit: None,
                changes: Vec::new(),
            };
            let written = match (value, binding) {
                (Value::Typed(datum, shape), Some(binding)) => row.typed_root(root, shape, &binding, datum),
                (Value::Json(text, _), _) => row.json_root(root, text),
                _ => Ok(()),
            };
            if let Err(error) = written {
                return Ok(Outcome::NoColumns(Some(error.to_string())));
            }
            let Row { entries, misfit, changes, .. } = row;
            if changes.is_empty() || rounds_left == 0 {
                self.bytes += ENTRY_BYTES * (entries + self.batch.columns.len());
                return Ok(Outcome::Columns(misfit.map(|(id, member, cause)| self.describe_misfit(id, member, cause))));
            }
            self.batch.discard_incomplete_row();
            rounds_left = if self.evolve(changes)? { rounds_left - 1 } else { 0 };
        }
    }

    #[cold]
    fn describe_misfit(&self, id: i32, member: Option<String>, cause: &str) -> String {
        fn path_to<'a>(field: &'a Field, id: i32, path: &mut Vec<&'a str>) {
            if let Some(child) = field.children.iter().find(|child| child.id == id || child.find(id).is_some()) {
                path.push(&child.name);
                path_to(child, id, path);
            }
        }
        let mut path = Vec::new();
        path_to(self.schema.root(), id, &mut path);
        path.extend(member.as_deref().map(|name| &name[..name.floor_char_boundary(evolve::MAX_NAME_BYTES)]));
        match self.schema.root().find(id).filter(|_| member.is_none()) {
            Some(field) => format!("{} ({}): {cause}", path.join("."), field.kind.name()),
            None if path.is_empty() => format!("the value: {cause}"),
            None => format!("{}: {cause}", path.join(".")),
        }
    }

    /// The columns of a shape. The first call adds those that are missing.
    fn binding(&mut self, shape: &Arc<Shape>) -> Result<Arc<Binding>, Full> {
        if let Some((_, binding)) = self.bindings.iter().find(|(known, _)| Arc::ptr_eq(known, shape)) {
            return Ok(binding.clone());
        }
        let mut changes = Vec::new();
        typed::bind_root(self.schema.root(), shape, &mut changes);
        self.evolve(changes)?;
        let binding = Arc::new(typed::bind_root(self.schema.root(), shape, &mut Vec::new()));
        self.bindings.truncate(MAX_CACHED_SHAPES - 1);
        self.bindings.push_front((shape.clone(), binding.clone()));
        Ok(binding)
    }

    fn append_kafka(&mut self, record: &ConsumerRecord, mut error: Option<String>, keeps_raw: bool) -> bool {
        fn bytes(column: &mut Column, bytes: Option<&[u8]>, definition: i16, repetition: i16) -> usize {
            column.push_levels(definition - i16::from(bytes.is_none()), repetition);
            bytes.into_iter().for_each(|bytes| column.push_bytes(bytes));
            bytes.map_or(0, <[u8]>::len)
        }
        let kafka = &self.schema.root().children[self.kafka];
        let columns = &mut self.batch.columns[kafka.columns.clone()];
        let timestamp = timestamp_of(record);
        // -1 means that the record has no timestamp.
        if timestamp.is_none() && record.timestamp_ms != -1 {
            error.get_or_insert_with(|| format!("the record's timestamp {} is out of range", record.timestamp_ms));
        }
        let numbers = [Some(record.partition.partition.into()), Some(record.offset), timestamp];
        for (column, number) in columns.iter_mut().zip(numbers) {
            column.push_levels(1 + i16::from(number.is_some()), 0);
            number.into_iter().for_each(|number| column.push_word(number));
        }
        let mut size = bytes(&mut columns[KafkaColumn::Key as usize], record.key.as_deref(), 2, 0);
        for (index, header) in record.headers.iter().enumerate() {
            let (key, repetition) = (String::from_utf8_lossy(&header.key), i16::from(index > 0));
            if matches!(key, Cow::Owned(_)) {
                error.get_or_insert_with(|| {
                    format!("the key of header {index} is not UTF-8: {}", header.key.escape_ascii())
                });
            }
            size += bytes(&mut columns[KafkaColumn::HeaderKey as usize], Some(key.as_bytes()), 5, repetition);
            size += bytes(&mut columns[KafkaColumn::HeaderValue as usize], header.value.as_deref(), 5, repetition);
            size += 2 * ENTRY_BYTES;
        }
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
