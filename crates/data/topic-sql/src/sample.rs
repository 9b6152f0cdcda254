//! Finds a topic's fields and their types in its schemas and in a sample of its records.
//!
//! A *captured* topic has Debezium's change events. A value has two *layers* of fields: the outer one has its own
//! members, and the inner one has the columns of a change event's row. A *quirk* is a type whose values SQLite compares
//! as text, although they have other rules. Arrays of two *parts* have the key at 0 and the value at 1.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use formats::schema::Schema as Registered;
use formats::wire::{Guid, SchemaId};
use formats::{Codec, Decoder};
use parking_lot::Mutex;
use record_types::{Shape, may_be_envelope};
use vltava_client::ConsumerRecord;

use crate::column_ids::ColumnIds;
use crate::columns::{self, KEY, VALUE};
use crate::declared::Declared;
use crate::decode::{Decoding, Part};
use crate::error::Result;
use crate::fields::{self, Layer, Opened, Place};
use crate::operand::Sort;
use crate::quirks::Quirk;
use crate::schemas::{Schema, Schemas, Written};
use crate::session::Session;
use crate::texts::Texts;
use crate::topic::{Ranges, Records, Topic};
use crate::units::Unit;
use crate::{Column, ErrorKind, Type, Value, reads, row};

/// The sample has about this many of the newest records, and as many of the first that the query reads.
const RECORDS: i64 = 500;
/// The versions of a subject that are searched for the former names of fields.
const MAX_VERSIONS: usize = 20;
const MAX_PARTITIONS: usize = 32;
const MAX_BYTES: usize = 4 << 20;
/// SQLite allows 2,000 columns. Values whose members are data, such as ids, have no fixed fields anyway.
const MAX_FIELDS: usize = 1_000;

/// What a sample has shown.
#[derive(Default)]
pub(crate) struct Sample {
    /// The fields in the order of their first appearance.
    fields: Vec<SampledField>,
    positions: BTreeMap<(Layer, String), usize>,
    /// For the whole key and value, the number of their values of each type, and what their texts stand for, such as
    /// times.
    parts: [BTreeMap<Type, u64>; 2],
    part_texts: [Option<Sort>; 2],
    /// What the first key with a structure is, and whether another key has none.
    key_quirk: Option<Arc<Quirk>>,
    has_plain_key: bool,
    /// The number of values, and of those that are objects.
    pub(crate) values: u64,
    objects: u64,
    pub(crate) schemas: Mutex<Schemas>,
    /// Whether the topic has Debezium's change events.
    pub(crate) is_captured: bool,
    /// See [`crate::Options::has_untyped_json`].
    is_untyped: bool,
    /// Whether that leaves change events or Connect's envelopes unopened.
    pub(crate) has_closed_envelopes: bool,
    /// What the newest change event with such ids says about renamed columns.
    pub(crate) column_ids: Option<ColumnIds>,
    /// Why a value could not be decoded.
    pub(crate) failure: Option<String>,
}

struct SampledField {
    column: Column,
    /// The number of its values of each type.
    counts: BTreeMap<Type, u64>,
    /// Whether it has an integer that a double would round.
    has_large_integer: bool,
    /// The unit in which its integers are times, and the number of characters of its texts.
    unit: Shared<Option<Unit>>,
    length: Shared<usize>,
    texts: Texts,
}

/// A property that all values so far may have in common.
#[derive(Clone, Copy, Default)]
enum Shared<T> {
    #[default]
    Unseen,
    Same(T),
    Different,
}

impl<T: Copy + PartialEq> Shared<T> {
    fn add(&mut self, value: T) {
        *self = match *self {
            Shared::Unseen => Shared::Same(value),
            Shared::Same(known) if known == value => Shared::Same(known),
            _ => Shared::Different,
        };
    }

    fn get(self) -> Option<T> {
        if let Shared::Same(value) = self { Some(value) } else { None }
    }
}

impl Sample {
    /// Reads the newest records and the first ones of `selected`, and derives the fields from them and their schemas.
    /// `selected` are the offsets that the query will read, as far as that is known.
    /// `topic.ranges` are all readable offsets of the topic. `decoder` is `None` without a Schema Registry.
    pub(crate) fn take(
        session: &Session,
        topic: &Topic,
        selected: &Ranges,
        decoder: Option<&Decoder>,
    ) -> Result<Sample> {
        let is_newest = true;
        let mut records = Vec::new();
        let mut has_newest = true;
        // Compaction and aborted transactions can leave long ranges without records, so the range grows until it has
        // one.
        for count in [RECORDS, RECORDS * 100, i64::MAX] {
            has_newest = read(session, topic, &ends(&topic.ranges, count, is_newest), &mut records)?;
            if records.iter().any(|record| record.value.is_some()) {
                break;
            }
        }
        // Large records reach the limit before the newest ones, which have the newest schema. Then shorter ranges
        // follow, down to the last two offsets of each partition.
        for count in [RECORDS / 8, 0] {
            has_newest = has_newest || read(session, topic, &ends(&topic.ranges, count, is_newest), &mut records)?;
        }
        let is_newest = false;
        read(session, topic, &ends(selected, RECORDS, is_newest), &mut records)?;

        let mut decoding = Decoding::new(session, &topic.name, decoder.cloned());
        // The topic's masking rules hide the fields that the user must not see, so they apply before any value is
        // sampled.
        decoding.mask(session, &mut records)?;

        // A record is converted to the newest schema with its type name, such as that of an Avro record or a Protobuf
        // message. So a first pass finds those schemas, and a second one the fields.
        let is_untyped = session.options.has_untyped_json;
        // `words` are those of the statement, any of which may name a field.
        let schemas = Mutex::new(Schemas::new(is_untyped, session.words.lock().clone()));
        let mut sample = Sample { is_untyped, schemas, ..Sample::default() };
        for record in &records {
            let value = decoding.decode(session, record, 1)?;
            sample.note_schema(record, &value, decoding.schema_of(record, &value));
        }

        // The highest schema id counts as the newest, but the subject's latest version has a lower one if another
        // subject has registered it first. So if the sample has several ids, `prefer` makes that version the newest.
        let has_several_ids = sample.schemas.lock().has_several_ids();
        if has_several_ids {
            match latest_ids(session, topic)? {
                Ok(ids) => ids.into_iter().for_each(|id| sample.schemas.lock().prefer(id)),
                Err(error) => session.warn(format!(
                    "the latest schema of {} is unknown, so the query may miss its defaults and renamed fields: {error}",
                    topic.name
                ))?,
            }
        }
        // `first_ms` is above 0 only for a standing query, which runs again after each step of time.
        if session.first_ms.load(Relaxed) > 0 && !sample.is_captured {
            sample.add_earlier_versions(session, topic, decoder)?;
        }
        // Change capture puts ids for a table's columns into a header, which identify them across renames.
        sample.column_ids = ColumnIds::newest(&records);
        // This returns the newest schema of each type name, the oldest of them first. It also clears the cached
        // conversions, which were made before those schemas were known.
        let newest = sample.schemas.lock().end_sample();

        let mut last_schema = None;
        for record in &records {
            let parts = [decoding.decode(session, record, 0)?, decoding.decode(session, record, 1)?];
            sample.add_parts(record, &parts);
            sample.add_value(record, &parts[1], decoding.schema_of(record, &parts[1]), &mut last_schema);
        }

        // A surprise is a schema change, such as a renamed enum value, that affects a name in the statement.
        let surprises = sample.schemas.lock().surprises();
        // Those of a captured topic are not reported, because Connect's converter numbers the columns of a table by
        // their positions.
        for change in surprises.into_iter().filter(|_| !sample.is_captured) {
            session.warn(format!("the schema of {} {change}", topic.name))?;
        }
        // If several schemas declare a field, the newest decides its type.
        let is_newest = true;
        for schema in newest {
            sample.add_declared(&schema, None, is_newest);
        }

        if sample.values == 0 {
            sample.add_subject(session, topic, decoder)?;
        }
        Ok(sample)
    }

    /// Adds the subject's earlier versions from the registry, for the former names of their fields. A standing query
    /// must still find a renamed Protobuf field when its sample has no old record any more. The registry's errors are
    /// ignored: the query then warns of the field that the records lack.
    fn add_earlier_versions(&self, session: &Session, topic: &Topic, decoder: Option<&Decoder>) -> Result<()> {
        // These are the names of the Protobuf messages in the sample. Other formats have none.
        let messages = self.schemas.lock().messages();
        let Some((registry, decoder)) = session.cluster.registry.as_ref().zip(decoder) else { return Ok(()) };
        if messages.is_empty() {
            return Ok(());
        }

        let subject = format!("{}-value", topic.name);
        let include_deleted = false;
        let numbers =
            session.wait(async { Ok(registry.versions(&subject, include_deleted).await) })?.unwrap_or_default();
        // The versions are taken from the newest down, without the latest one.
        for number in numbers.into_iter().rev().skip(1).take(MAX_VERSIONS) {
            let version = async {
                let id = registry.version(&subject, Some(number), include_deleted).await.ok()?.id;
                Some((id, decoder.fetch(SchemaId::Id(id)).await.ok()?))
            };
            let Some((id, schema)) = session.wait(async { Ok(version.await) })? else { continue };
            for message in &messages {
                if let Ok(codec) = Codec::new(&schema, Some(message.as_str())) {
                    self.schemas.lock().add_version(id, codec);
                }
            }
        }
        Ok(())
    }

    /// `written` is the registered schema with which the value was written, if any.
    /// The first pass over a record: it notes the value's schema, and whether the topic is captured.
    fn note_schema(&mut self, record: &ConsumerRecord, value: &Part, written: Option<&Written>) {
        let Ok(Some(text)) = row::object_text(value, record.value.as_deref()) else { return };
        // Whether the topic is captured is not known yet, so each value is searched for a change event.
        let may_be_captured = true;
        let opened = Opened::new(text, written, &self.schemas, may_be_captured);
        self.note_captured(opened.is_of_captured_table());
        self.has_closed_envelopes |= self.is_untyped && written.is_none() && may_be_envelope(text);
        if let Some(schema) = &opened.schema {
            self.schemas.lock().note(schema, written.map(|written| written.id), record);
        }
    }

    /// Notes a sign of change events. A query with untyped JSON does not open them, and only remembers that for a
    /// warning.
    fn note_captured(&mut self, is_captured: bool) {
        self.is_captured |= is_captured && !self.is_untyped;
        self.has_closed_envelopes |= is_captured && self.is_untyped;
    }

    /// Counts the types of the whole key and value, for the columns `_key` and `_value`.
    fn add_parts(&mut self, record: &ConsumerRecord, parts: &[Part; 2]) {
        for (index, raw) in [&record.key, &record.value].into_iter().enumerate() {
            // A filler key exists only because the topic is compacted, and is no key of the data.
            if index == 0 && reads::has_filler_key(record) {
                continue;
            }
            // The column's type is not known yet. With `Text`, bytes that are valid text are not taken as an integer.
            let value = row::of_part(&parts[index], raw.as_deref(), Type::Text, index == 0);
            // Keys get a warning about their structure only if all of them are JSON objects.
            if index == 0
                && !self.has_plain_key
                && let Ok(Some(key)) = value.as_ref().map(Value::text)
            {
                let quirk = Quirk::of_key(&key);
                self.has_plain_key = quirk.is_none();
                self.key_quirk = self.key_quirk.take().or(quirk);
            }

            let kind = match value {
                Ok(Value::Null) | Err(_) => continue,
                Ok(Value::Boolean(_)) => Type::Boolean,
                Ok(Value::Integer(_)) => Type::Integer,
                Ok(Value::Real(_)) => Type::Real,
                Ok(Value::Json(_)) => Type::Json,
                Ok(Value::Text(text)) => {
                    Sort::add_text(&mut self.part_texts[index], &text);
                    Type::Text
                }
                Ok(Value::Bytes(_)) => Type::Text,
            };
            *self.parts[index].entry(kind).or_default() += 1;
        }
    }

    /// Adds the fields of one value. `last_schema` is that of the previous value, whose declared fields have been
    /// added.
    fn add_value(
        &mut self,
        record: &ConsumerRecord,
        value: &Part,
        written: Option<&Written>,
        last_schema: &mut Option<Arc<Schema>>,
    ) {
        self.values += u64::from(record.value.is_some());
        if let Part::Undecodable(reason) = value {
            self.failure = Some(reason.clone());
        }
        let Ok(Some(text)) = row::object_text(value, record.value.as_deref()) else { return };
        let opened = Opened::new(text, written, &self.schemas, self.is_captured);

        if let Some(schema) = &opened.schema
            && last_schema.replace(schema.clone()).is_none_or(|last| !Arc::ptr_eq(&last, schema))
        {
            let is_newest = false;
            self.add_declared(schema, written, is_newest);
        }

        // Text that turns out to be invalid must add no fields, so a first pass only validates it. With `needs_outer`,
        // the outer fields of a change event are visited too.
        let needs_outer = true;
        if opened.for_each_field(needs_outer, |_| {}).is_err() {
            return;
        }
        self.objects += 1;
        let _ = opened.for_each_field(needs_outer, |field| {
            // An alias makes no column of its own.
            if field.is_former {
                return;
            }
            let Some(sampled) = self.field(field.place) else { return };
            // A value that cannot be read, such as Debezium's placeholder for an unchanged one, is left out. A scan
            // reports it, if the query uses it.
            if let Ok(json) = opened.check_presence(&field).and_then(|()| field.typed()) {
                sampled.add(&json);
            }
        });
    }

    /// A schema also names the fields that no sampled record has. `is_newest` replaces what other schemas have said.
    fn add_declared(&mut self, schema: &Schema, written: Option<&Written>, is_newest: bool) {
        // A shape, the schema's tree of types, lacks the properties behind a reference to another JSON Schema.
        if let Some(Registered::Json(json_schema)) = written.map(|written| written.codec.schema()) {
            // `*` leaves out the members of a change event, and shows the columns of its row instead.
            let is_shown = fields::row_shape(&schema.shape).is_none();
            for name in json_schema.property_names() {
                self.field(Place { layer: Layer::Outer, name, is_shown });
            }
        }
        let is_typed = !self.is_untyped;
        fields::for_each_declared(schema, |place: Place<'_>, shape: &Shape| {
            // The newest schemas have not been resolved, so they do not know which of their names are former ones.
            // They therefore add no field to `*`.
            let Some(field) = self.field(Place { is_shown: place.is_shown && !is_newest, ..place }) else { return };
            if is_typed && (is_newest || field.column.declared.is_none()) {
                field.column.declared = Declared::of(shape, schema.bytes);
                field.column.quirk = Quirk::of_shape(shape);
            }
        });
    }

    /// Adds a field that an earlier run has used, if this sample lacks it. A field that had fractions stays a
    /// double, or `/` would truncate after a restart.
    pub(crate) fn add_known(&mut self, stored: &str, kind: Type) {
        let (layer, name) = columns::parse_stored_field(stored);
        // Without sampled values, a stored field of the inner layer is the only sign of change events.
        self.note_captured(layer == Layer::Inner && self.values == 0);

        // A field that the sample lacks is added to `*`. One that it has keeps its visibility.
        let is_shown = !self.positions.contains_key(&(layer, name.to_owned()));
        let is_absent = is_shown && self.values > 0;
        let Some(field) = self.field(Place { layer, name, is_shown }) else { return };
        field.column.is_absent = is_absent;
        // The schema overrules what an earlier run has guessed.
        let is_guessed = field.counts.is_empty() && field.column.declared.is_none();
        if (is_guessed && kind != Type::Unknown) || kind == Type::Real {
            *field.counts.entry(kind).or_default() += 1;
        }
    }

    /// Adds the field if it is new. `None` if there are too many, or if it is in an envelope that stays closed.
    fn field(&mut self, place: Place<'_>) -> Option<&mut SampledField> {
        if self.is_untyped && place.layer == Layer::Inner {
            return None;
        }
        let key = (place.layer, place.name.to_owned());
        let position = match self.positions.get(&key) {
            Some(position) => *position,
            None if self.fields.len() >= MAX_FIELDS => return None,
            None => {
                self.positions.insert(key, self.fields.len());
                let column = Column::of_field(place.layer, place.name);
                self.fields.push(SampledField {
                    column,
                    counts: BTreeMap::new(),
                    has_large_integer: false,
                    unit: Shared::Unseen,
                    length: Shared::Unseen,
                    texts: Texts::default(),
                });
                self.fields.len() - 1
            }
        };
        let field = &mut self.fields[position];
        // A field starts hidden, and `*` has it as soon as one place shows it.
        field.column.is_hidden &= !(place.is_shown || self.is_untyped);
        Some(field)
    }

    /// A topic without records may have a schema already. Any failure only means that its fields are not known yet.
    fn add_subject(&mut self, session: &Session, topic: &Topic, decoder: Option<&Decoder>) -> Result<()> {
        let ids = latest_ids(session, topic)?.unwrap_or_default();
        let Some((id, decoder)) = ids.first().copied().zip(decoder) else { return Ok(()) };
        // `None` selects the first message of a Protobuf schema.
        let latest = async { Some(Written { id, codec: Codec::new(&decoder.fetch(id).await.ok()?, None).ok()? }) };
        if let Some(written) = session.wait(async { Ok(latest.await) })? {
            let schema = self.schemas.lock().of_registered(&written);
            self.note_captured(fields::row_shape(&schema.shape).is_some());
            let is_newest = false;
            self.add_declared(&schema, Some(&written), is_newest);
        }
        Ok(())
    }

    /// All columns of the table. `text_columns` are the names of those that the user wants as text.
    pub(crate) fn columns(&self, text_columns: &[String]) -> Vec<Column> {
        let part_type = |counts| Some(usual_type(counts)).filter(|kind| *kind != Type::Unknown).unwrap_or(Type::Text);
        let fields = self.fields.iter().map(SampledField::to_column).collect();
        let mut columns = columns::of_fields(self.parts.each_ref().map(part_type), fields, text_columns);
        [columns[KEY].texts, columns[VALUE].texts] = self.part_texts.clone();
        columns[KEY].quirk = self.key_quirk.clone().filter(|_| !self.has_plain_key);

        // If only some values are objects, `*` includes `_value`, because it must show something of the others.
        let is_mixed = (1..self.values).contains(&self.objects);
        columns[VALUE].is_hidden &= !is_mixed;
        columns
    }
}

impl SampledField {
    /// Adds one value of the field, given as its JSON text.
    fn add(&mut self, json: &str) {
        let kind = Type::of_json(json);
        if kind != Type::Unknown {
            *self.counts.entry(kind).or_default() += 1;
        }
        self.has_large_integer |= kind == Type::Integer && !row::is_exact_integer(json);
        match row::of_json(json) {
            Ok(Value::Integer(integer)) => self.unit.add(Unit::of_number(integer as f64)),
            Ok(Value::Text(text)) => self.length.add(text.chars().count()),
            _ => {}
        }
        // A column of numbers can be forced to text, so numbers count among the texts too.
        if matches!(kind, Type::Text | Type::Integer | Type::Real) {
            self.texts.add(json.trim_matches('"'));
        }
    }

    /// The column, with the type that the sampled values and the schema give it.
    fn to_column(&self) -> Column {
        let mut column = self.column.clone();
        column.texts = self.texts.sort();
        column.unit = self.unit.get().flatten();
        // A captured column whose texts all have one length may be a `char(n)`, whose padding comparisons must ignore.
        column.may_be_padded = column.layer == Layer::Inner && self.length.get().is_some();
        let declared = column.declared.as_ref().map_or(Type::Unknown, |declared| declared.kind);
        // The values differ from their schema if they are masked, or if nothing has checked them against a JSON Schema.
        column.kind = match (usual_type(&self.counts), declared) {
            (Type::Unknown, declared) => declared,
            // JSON Schema's `number` also serves for ids, so integers that a double would round stay integers.
            (Type::Integer, Type::Real) if !self.has_large_integer => Type::Real,
            (sampled, _) => sampled,
        };

        // The sample may have no time, or `infinity`. The schema then decides what the texts stand for.
        let declared_texts = column.declared.as_ref().and_then(|declared| declared.texts.clone());
        if declared_texts.is_some() && column.kind == Type::Text && !matches!(column.texts, Some(Sort::Time(_))) {
            column.texts = declared_texts;
        }
        column
    }
}

/// The id and the GUID of the latest schema of the topic's usual subject, or the registry's error. A topic without that
/// subject has no ids.
fn latest_ids(session: &Session, topic: &Topic) -> Result<std::result::Result<Vec<SchemaId>, formats::Error>> {
    let Some(registry) = &session.cluster.registry else { return Ok(Ok(Vec::new())) };
    let subject = format!("{}-value", topic.name);
    let latest_version = None;
    let include_deleted = false;
    let response = session.wait(async { Ok(registry.version(&subject, latest_version, include_deleted).await) })?;

    Ok(match response {
        Ok(latest) => {
            let guid = latest.guid.as_deref().and_then(Guid::parse).map(SchemaId::Guid);
            Ok([SchemaId::Id(latest.id)].into_iter().chain(guid).collect())
        }
        Err(formats::Error::Registry { status: 404, .. }) => Ok(Vec::new()),
        Err(error) => Err(error),
    })
}

/// Appends the records in the ranges, up to a limit on their size. Returns false if it has stopped at that limit.
fn read(session: &Session, topic: &Topic, ranges: &Ranges, sampled: &mut Vec<ConsumerRecord>) -> Result<bool> {
    let mut records = Records::new(session, &topic.name, ranges);
    let mut bytes = 0;
    while bytes < MAX_BYTES {
        let chunk = match records.next_chunk(session) {
            Ok(Some(chunk)) => chunk,
            // Records that retention has just deleted only end the sample. The query itself may not need them.
            Err(error) if error.kind != ErrorKind::Deleted => return Err(error),
            _ => break,
        };
        bytes += chunk.iter().map(record_filter::reader::size).sum::<usize>();
        // The marker with which change capture ends a read of a table is no row.
        sampled.extend(chunk.into_iter().filter(|record| reads::end_of(record).is_none()));
    }
    Ok(bytes < MAX_BYTES)
}

/// The most frequent type. Integers count as numbers with fractions if there is one of those.
fn usual_type(counts: &BTreeMap<Type, u64>) -> Type {
    let mut counts = counts.clone();
    if counts.contains_key(&Type::Real) {
        *counts.entry(Type::Real).or_default() += counts.get(&Type::Integer).copied().unwrap_or(0);
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map_or(Type::Unknown, |(kind, _)| kind)
}

/// About `records` offsets at the end or at the start of some partitions.
fn ends(ranges: &Ranges, records: i64, is_newest: bool) -> Ranges {
    let filled: Vec<_> = ranges.iter().filter(|(_, range)| !range.is_empty()).collect();
    let chosen: Vec<_> = filled.iter().step_by(filled.len().div_ceil(MAX_PARTITIONS).max(1)).collect();
    // The last offset may be the marker of a transaction, so each partition gets at least two.
    let span = (records / chosen.len().max(1) as i64).max(2);
    let cut = |range: &std::ops::Range<i64>| match is_newest {
        true => range.start.max(range.end.saturating_sub(span))..range.end,
        false => range.start..range.end.min(range.start.saturating_add(span)),
    };
    chosen.into_iter().map(|(partition, range)| (**partition, cut(range))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_that_had_fractions_stays_a_double() {
        let mut sample = Sample::default();
        sample.field(Place { layer: Layer::Outer, name: "used", is_shown: true }).unwrap().add("1");
        sample.add_known("used", Type::Real);
        assert_eq!(sample.columns(&[]).pop().map(|it| (it.name, it.kind)), Some(("used".to_owned(), Type::Real)));
    }
}
