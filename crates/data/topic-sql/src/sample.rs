//! Finds a topic's fields and their types in its schemas and in a sample of its records.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;

use formats::schema::Schema;
use formats::wire::SchemaId;
use formats::{Codec, Decoder, avro};
use vltava_client::ConsumerRecord;

use crate::columns::{KEY, VALUE};
use crate::decode::{Decoding, Part};
use crate::error::Result;
use crate::operand::Sort;
use crate::session::Session;
use crate::topic::{Ranges, Records, Topic};
use crate::{Column, ErrorKind, Type, Value, row};

/// The sample has about this many of the newest records, and as many of the first that the query reads.
const RECORDS: i64 = 500;
const MAX_PARTITIONS: usize = 32;
const MAX_BYTES: usize = 4 << 20;
/// SQLite allows 2,000 columns. Values whose members are data, such as ids, have no fixed fields anyway.
const MAX_FIELDS: usize = 1_000;

/// What a sample has shown.
#[derive(Default)]
pub(crate) struct Sample {
    /// The fields in the order of their first appearance, with the number of their values of each type.
    fields: Vec<(String, BTreeMap<Type, u64>)>,
    positions: BTreeMap<String, usize>,
    /// The same counts for the whole key and value.
    parts: [BTreeMap<Type, u64>; 2],
    /// What the texts of each field are, and those of the whole key and value.
    field_texts: BTreeMap<String, Option<Sort>>,
    part_texts: [Option<Sort>; 2],
    /// The number of values, and of those that are objects.
    pub(crate) values: u64,
    objects: u64,
    /// The schema id, timestamp and offset, the JSON and the codec of the newest value with the newest schema.
    newest: Option<((u32, i64, i64), String, Codec)>,
    /// Why a value could not be decoded.
    pub(crate) failure: Option<String>,
}

impl Sample {
    /// `selected` are the offsets that the query will read, as far as that is known.
    pub(crate) fn take(
        session: &Session,
        topic: &Topic,
        selected: &Ranges,
        decoder: Option<&Decoder>,
    ) -> Result<Sample> {
        let mut sample = Sample::default();
        let mut decoding = Decoding::new(session, &topic.name, decoder.cloned());

        // Compaction and aborted transactions can leave long ranges without records.
        for records in [RECORDS, RECORDS * 100, i64::MAX] {
            sample.read(session, topic, &ends(&topic.ranges, records, true), &mut decoding)?;
            if sample.values > 0 {
                break;
            }
        }
        sample.read(session, topic, &ends(selected, RECORDS, false), &mut decoding)?;

        if sample.values == 0 {
            sample.add_subject(session, topic, decoder)?;
        }
        Ok(sample)
    }

    fn read(&mut self, session: &Session, topic: &Topic, ranges: &Ranges, decoding: &mut Decoding) -> Result<()> {
        let mut records = Records::new(session, &topic.name, ranges);
        let mut bytes = 0;
        while bytes < MAX_BYTES {
            let mut chunk = match records.next_chunk(session) {
                Ok(Some(chunk)) => chunk,
                // The query itself may not need the deleted records.
                Err(error) if error.kind != ErrorKind::Deleted => return Err(error),
                _ => break,
            };
            decoding.mask(session, &mut chunk)?;
            for record in &chunk {
                bytes += record_filter::reader::size(record);
                self.add(record, &[decoding.decode(session, record, 0)?, decoding.decode(session, record, 1)?]);
            }
        }
        Ok(())
    }

    fn add(&mut self, record: &ConsumerRecord, parts: &[Part; 2]) {
        for (index, raw) in [&record.key, &record.value].into_iter().enumerate() {
            let value = row::of_part(&parts[index], raw.as_deref(), Type::Text, index == 0, &AtomicBool::default());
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

        self.values += u64::from(record.value.is_some());
        match &parts[1] {
            Part::Decoded(json, codec) => {
                self.add_schema(codec);
                // During a deployment, old and new producers alternate. The registry's ids ascend.
                let schema_id = match record.value.as_deref() {
                    Some(&[0, a, b, c, d, ..]) => u32::from_be_bytes([a, b, c, d]),
                    _ => 0,
                };
                let position = (schema_id, record.timestamp_ms, record.offset);
                if self.newest.as_ref().is_none_or(|(newest, ..)| *newest < position) {
                    self.newest = Some((position, json.clone(), codec.clone()));
                }
            }
            Part::Undecodable(reason) => self.failure = Some(reason.clone()),
            Part::Raw => {}
        }
        let Ok(Some(text)) = row::object_text(&parts[1], record.value.as_deref()) else { return };
        let mut found = Vec::new();
        if row::members(text, &mut |name, json| found.push((name, json))).is_err() {
            return;
        }
        self.objects += 1;
        for (name, json) in found {
            let kind = Type::of_json(json);
            self.add_field(&name, kind);
            // A column of numbers can be forced to text.
            if matches!(kind, Type::Text | Type::Integer | Type::Real) && self.positions.contains_key(&*name) {
                Sort::add_text(self.field_texts.entry(name.into_owned()).or_default(), json.trim_matches('"'));
            }
        }
    }

    /// An object with the default values of the newest schema. The codec fills them in for a value that lacks them.
    pub(crate) fn defaults(&self) -> Option<String> {
        let (_, json, codec) = self.newest.as_ref()?;
        let required: Vec<String> = match codec.schema() {
            Schema::Avro(schema) => {
                let avro::Kind::Record(record) = &schema.node(schema.root()).kind else { return None };
                record.fields.iter().filter(|it| it.default_json().is_none()).map(|it| it.name.clone()).collect()
            }
            Schema::Json(_) => return None,
            _ => Vec::new(),
        };
        let object = |json: &str, keeps_required: bool| {
            let mut members = Vec::new();
            let read = row::members(json, &mut |name, value| {
                if required.iter().any(|it| *it == name) == keeps_required {
                    members.push(format!("{}:{value}", serde_json::Value::from(name)));
                }
            });
            read.ok().map(|()| format!("{{{}}}", members.join(",")))
        };

        let mut payload = Vec::new();
        codec.encode_json(&object(json, true)?, &mut payload).ok()?;
        let mut filled = Vec::new();
        codec.decode_json(&payload, &mut filled).ok()?;
        object(str::from_utf8(&filled).ok()?, false)
    }

    /// Tells the columns what their texts are.
    pub(crate) fn describe_texts(&self, columns: &mut [Column]) {
        for column in columns.iter_mut() {
            column.texts = column.field.as_ref().and_then(|field| self.field_texts.get(field)?.clone());
        }
        [columns[KEY].texts, columns[VALUE].texts] = self.part_texts.clone();
    }

    /// Adds a field that an earlier run has used, if this sample lacks it. A field that had fractions stays a
    /// double, or `/` would truncate after a restart.
    pub(crate) fn add_known(&mut self, name: &str, kind: Type) {
        let has_values = self.positions.get(name).is_some_and(|position| !self.fields[*position].1.is_empty());
        if !has_values || kind == Type::Real {
            self.add_field(name, kind);
        }
    }

    fn add_field(&mut self, name: &str, kind: Type) {
        let position = match self.positions.get(name) {
            Some(position) => *position,
            None if self.fields.len() >= MAX_FIELDS => return,
            None => {
                self.positions.insert(name.to_owned(), self.fields.len());
                self.fields.push((name.to_owned(), BTreeMap::new()));
                self.fields.len() - 1
            }
        };
        if kind != Type::Unknown {
            *self.fields[position].1.entry(kind).or_default() += 1;
        }
    }

    /// A schema also names the fields that no sampled record has.
    fn add_schema(&mut self, codec: &Codec) {
        match (codec.schema(), codec.message()) {
            (_, Some(message)) => message.fields().for_each(|field| self.add_field(field.name(), Type::Unknown)),
            (Schema::Json(schema), _) => {
                schema.property_names().into_iter().for_each(|name| self.add_field(name, Type::Unknown));
            }
            (Schema::Avro(schema), _) => {
                if let avro::Kind::Record(record) = &schema.node(schema.root()).kind {
                    record.fields.iter().for_each(|field| self.add_field(&field.name, Type::Unknown));
                }
            }
            _ => {}
        }
    }

    /// A topic without records may have a schema already. Any failure only means that its fields are not known yet.
    fn add_subject(&mut self, session: &Session, topic: &Topic, decoder: Option<&Decoder>) -> Result<()> {
        let Some((registry, decoder)) = session.cluster.registry.as_ref().zip(decoder) else { return Ok(()) };
        let latest = async {
            let version = registry.version(&format!("{}-value", topic.name), None, false).await.ok()?;
            Codec::new(&decoder.fetch(SchemaId::Id(version.id)).await.ok()?, None).ok()
        };
        if let Some(codec) = session.wait(async { Ok(latest.await) })? {
            self.add_schema(&codec);
        }
        Ok(())
    }

    /// Whether some values are objects, and others are not.
    pub(crate) fn is_mixed(&self) -> bool {
        (1..self.values).contains(&self.objects)
    }

    pub(crate) fn part_types(&self) -> [Type; 2] {
        let kind = |counts| Some(usual_type(counts)).filter(|it| *it != Type::Unknown).unwrap_or(Type::Text);
        self.parts.each_ref().map(kind)
    }

    pub(crate) fn field_types(&self) -> Vec<(String, Type)> {
        self.fields.iter().map(|(name, counts)| (name.clone(), usual_type(counts))).collect()
    }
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
    let span = records / chosen.len().max(1) as i64;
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
        sample.add_field("used", Type::Integer);
        sample.add_known("used", Type::Real);
        assert_eq!(sample.field_types(), [("used".to_owned(), Type::Real)]);
    }
}
