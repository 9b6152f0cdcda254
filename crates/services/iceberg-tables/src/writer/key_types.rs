//! Keeps a row's identity when its key's schema changes, or reports that it cannot.
//!
//! Keys are compared by their bytes until a table has seen a second schema. From then on, keys in JSON are compared by
//! their values, so `1`, `"1"` and the decimal 1.00 are one key.
//!
//! A "read" is a connector's new read of its whole source table, which replaces the table's rows. A table "differs" if
//! it may no longer match its topic, which raises a condition.

use std::hash::Hasher;

use bytes::Bytes;
use iceberg::Kind;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher13;
use vltava_client::ConsumerRecord;

use super::key_names::members;
use super::{KeyNames, Need, Writer};
use crate::options::{Format, Mode};
use crate::repair::CHANGED_KEYS_REMEDY;
use crate::rows::text_of;
use crate::values::debezium::key_payload;
use crate::values::{Datum, Decoder, Encoding, Shape, Value, split_envelope};

const MAX_SCHEMAS: usize = 16;
const MAX_FIELDS: usize = 32;
const ENVELOPE_START: &[u8] = b"{\"schema\"";
/// The magic byte and the schema id.
const FRAME_BYTES: usize = 5;

/// The schemas of the keys that a table has seen. They are committed with the offsets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KeyTypes {
    /// Compaction has removed all rows of a read, so the first key after its end shows the schema that they had.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) awaits_key_after_read: bool,
    schemas: Vec<KeySchema>,
    pub(crate) compares_values: bool,
    /// The newest timestamp of a record that was the first with its key's schema.
    #[serde(default)]
    changed_ms: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct KeySchema {
    family: Family,
    /// The hash of what else decides the bytes of a key.
    details: u32,
    /// The hash of each field's name, and its type.
    fields: Vec<(u32, KeyType)>,
}

/// Only the keys of one family can be those of one source table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Family {
    /// Connect's JSON, with the hash of the schema's name.
    Envelope(u32),
    /// With the hash of the record's or the message's name.
    Registry(u32),
    Schemaless,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum KeyType {
    Integer,
    Decimal,
    Text,
    Other(u32),
}

/// What the keys with one schema have in common. It is quick to compare.
pub(super) enum KeyForm {
    /// The bytes before the key's payload: its inline schema, or its schema id.
    Start(Bytes),
    /// JSON without a schema has this many quotes.
    Quotes(usize),
}

impl KeyForm {
    #[inline]
    fn matches(&self, key: &[u8]) -> bool {
        match self {
            KeyForm::Start(start) => key.starts_with(start),
            KeyForm::Quotes(count) => key[0] == b'{' && !key.starts_with(ENVELOPE_START) && quotes(key) == *count,
        }
    }
}

fn quotes(key: &[u8]) -> usize {
    key.iter().map(|byte| usize::from(*byte == b'"')).sum()
}

/// Without a schema, a null does not show its field's type.
fn has_null(key: &[u8]) -> bool {
    members(key).is_some_and(|(_, values)| values.contains(&"null"))
}

/// It is stored, so it must not change.
fn hash(bytes: impl AsRef<[u8]>) -> u32 {
    let mut hasher = SipHasher13::new();
    hasher.write(bytes.as_ref());
    hasher.finish() as u32
}

fn is_decimal(shape: &Shape) -> bool {
    matches!(shape.encoding, Encoding::Unscaled(_) | Encoding::VariableScale)
}

/// The fields of a key, or its only value.
fn fields_of(shape: &Shape) -> Vec<&Shape> {
    if shape.kind == Some(Kind::Struct) { shape.children.iter().map(|child| &**child).collect() } else { vec![shape] }
}

/// Tells apart the keys of several kinds of records in one topic.
fn struct_name(envelope: &str) -> Option<String> {
    let schema: serde_json::Value = serde_json::from_str(split_envelope(envelope)?.0).ok()?;
    schema["name"].as_str().filter(|_| schema["type"] == "struct").map(str::to_owned)
}

impl KeyTypes {
    pub(crate) fn is_empty(&self) -> bool {
        self.schemas.is_empty()
    }
}

impl KeySchema {
    /// `start` is the key's text before its payload, or its schema id.
    fn declared(mode: Mode, key: &[u8], start: &[u8], shape: &Shape, decoder: &Decoder) -> KeySchema {
        let key_type = |field: &Shape| match field.kind {
            _ if is_decimal(field) => KeyType::Decimal,
            Some(Kind::Int | Kind::Long) => KeyType::Integer,
            Some(Kind::String) => KeyType::Text,
            kind => {
                let name = kind.map(Kind::name).unwrap_or_default();
                KeyType::Other(hash(if field.encoding == Encoding::Millis { name + " ms" } else { name }))
            }
        };
        // -1 stands for a field without a fixed scale.
        let scale = |field: &&Shape| if let Encoding::Unscaled(scale) = field.encoding { scale } else { -1 };
        let fields = fields_of(shape);

        // The keys of change events are compared without their schemas, and their renames are followed.
        let is_plain = !mode.has_change_events();
        let is_envelope = key[0] == b'{';
        let name = match (is_plain, is_envelope) {
            (false, _) => None,
            (true, true) => std::str::from_utf8(key).ok().and_then(struct_name),
            (true, false) => decoder.record_name(key),
        };
        let name = hash(name.unwrap_or_default());
        let scales: Vec<u8> = fields.iter().map(scale).flat_map(i32::to_le_bytes).collect();
        // So a change event's fields all get the name hash 0. Of its details, only the decimals' scales change a
        // payload.
        let field = |shape: &&Shape| (if is_plain { hash(&shape.name) } else { 0 }, key_type(shape));
        KeySchema {
            family: if is_envelope { Family::Envelope(name) } else { Family::Registry(name) },
            details: if is_plain { hash(start) } else { hash(scales) },
            fields: fields.iter().take(MAX_FIELDS).map(field).collect(),
        }
    }

    /// The types that a JSON key without a schema shows. `None` unless it is an object.
    fn inferred(key: &[u8]) -> Option<KeySchema> {
        // An object is Debezium's decimal with a variable scale. The names do not count, so their hashes are 0.
        let field = |text: &&str| match text.as_bytes()[0] {
            b'"' => (0, KeyType::Text),
            b'{' => (0, KeyType::Decimal),
            _ => (0, KeyType::Integer),
        };
        let fields = members(key)?.1.iter().take(MAX_FIELDS).map(field).collect();
        Some(KeySchema { family: Family::Schemaless, details: 0, fields })
    }

    /// Whether each row's key has the same value in both schemas. A string without a schema may be a decimal's base64.
    fn continues(&self, earlier: &KeySchema) -> bool {
        // An integer keeps its value as a decimal or as text.
        let keeps_value = |(old, new): (&(u32, KeyType), &(u32, KeyType))| {
            old == new
                || (old.0 == new.0 && matches!((old.1, new.1), (KeyType::Integer, KeyType::Decimal | KeyType::Text)))
        };
        matches!(self.family, Family::Envelope(_))
            && earlier.fields.len() == self.fields.len()
            && earlier.fields.iter().zip(&self.fields).all(keeps_value)
    }
}

/// The bytes that identify a key's row, whatever its types were at the time. `None` unless the key is JSON with fields or
/// with a schema.
pub(super) fn identity_by_value(mode: Mode, key_names: &KeyNames, key: &[u8]) -> Option<Vec<u8>> {
    let envelope = std::str::from_utf8(key).ok().filter(|_| key.starts_with(ENVELOPE_START));
    if envelope.is_none() && !mode.has_change_events() {
        return None;
    }
    let payload = key_payload(key);
    // A key with a schema can also be a single value, which has no names.
    let only_value = || Some((Vec::new(), vec![std::str::from_utf8(payload).ok().filter(|_| envelope.is_some())?]));
    let (names, texts) = members(payload).or_else(only_value)?;

    // Only a decimal needs its schema, which is slow to parse. The names of both kinds of decimal have this word.
    // An envelope has its schema inline, so the decoder needs no registry.
    let decoded = envelope.filter(|text| text.contains("Decimal")).and_then(|text| Decoder::new(None).envelope(text));
    // This yields a decimal field's text without trailing zeros, so that `1.00` equals `1`.
    let decimal = |index: usize| {
        let Some(Value::Typed(datum, shape)) = &decoded else { return None };
        let (field, datum) = match (names.get(index), datum) {
            (Some(name), Datum::Items(items)) if shape.kind == Some(Kind::Struct) => {
                let position = shape.children.iter().position(|field| field.name == *name)?;
                (&*shape.children[position], items.get(position)?)
            }
            _ => (&**shape, datum),
        };
        let text = text_of(field, datum).filter(|_| is_decimal(field))?;
        Some(if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &*text }.to_owned())
    };
    // A string that holds an integer loses its quotes, so that it equals that integer.
    let value = |(index, text): (usize, &&str)| {
        let digits = text.trim_matches('"');
        decimal(index).unwrap_or_else(|| if digits.parse::<i128>().is_ok() { digits } else { *text }.to_owned())
    };
    let values: Vec<String> = texts.iter().enumerate().map(value).collect();

    let schema_name = envelope.filter(|_| !mode.has_change_events()).and_then(struct_name);
    // `first` gives the names that the key's columns had before any rename, so that a rename keeps the identity.
    Some(serde_json::to_vec(&(schema_name, key_names.first(&names), values)).expect("they are strings"))
}

impl Writer {
    /// Notes the schema of the record's key.
    #[inline]
    pub(super) fn follow_key_types(&mut self, record: &ConsumerRecord) -> Result<(), Need> {
        let (Some(target), Some(key)) = (&self.target, record.key.as_ref()) else { return Ok(()) };
        // Only a key in JSON, or one that starts with the magic byte 0 and a schema id, has types.
        let may_have_types = match (target.mode, &key[..]) {
            (Mode::Append | Mode::UpsertByPartition, _) => false,
            (mode, [b'{', ..]) => mode.has_change_events() || key.starts_with(ENVELOPE_START),
            // In this mode the keys are 64-bit numbers, which from 2^24 on look as if they began with a schema id.
            (Mode::ChangesByNumber, _) if key.len() == size_of::<i64>() => false,
            // The schema id 0 does not exist, so this is a small number.
            (_, [0, 0, 0, 0, 0, ..]) => false,
            // Other binary keys can start like a schema id.
            (Mode::Upsert, [0, 0, _, _, _, _, ..]) => {
                let has_registry = matches!(self.topic.options.format, Format::Auto | Format::Registry);
                has_registry && key.len() != size_of::<i64>() && matches!(record.value.as_deref(), Some([0, 0, ..]))
            }
            (_, key) => matches!(key, [0, 0, _, _, _, _, ..]),
        };
        if !may_have_types || target.key_forms.iter().any(|form| form.matches(key)) {
            return Ok(());
        }
        self.follow_new_key_form(record, key, target.mode)
    }

    /// Finds the schema of a key whose form is not in the cache, notes it if it is new, and caches the form.
    #[cold]
    fn follow_new_key_form(&mut self, record: &ConsumerRecord, key: &Bytes, mode: Mode) -> Result<(), Need> {
        // `start` is the part of the key that names or contains its schema. It is `None` for JSON without a schema.
        let start = match key[0] {
            b'{' => {
                std::str::from_utf8(key).ok().and_then(split_envelope).map(|(_, rest)| &key[..key.len() - rest.len()])
            }
            _ => Some(&key[..FRAME_BYTES]),
        };
        let schema = match start {
            Some(start) => {
                // The decoder takes only values, so the key poses as one. The headers are removed, because they may
                // name the value's schema.
                let as_value = ConsumerRecord { value: Some(key.clone()), headers: Vec::new(), ..record.clone() };
                match self.decoder.decode(&as_value, Format::Auto).map_err(Need::Schema)? {
                    Value::Typed(_, shape) | Value::Json(_, Some(shape)) => {
                        Some(KeySchema::declared(mode, key, start, &shape, &self.decoder))
                    }
                    _ => None,
                }
            }
            // Its form is not remembered either, because a key with a number has the same one.
            None if has_null(key) => return Ok(()),
            None => KeySchema::inferred(key).filter(|_| mode.has_change_events()),
        };
        if let Some(schema) = schema.filter(|schema| !self.progress.key_types.schemas.contains(schema)) {
            self.add_key_schema(schema, record)?;
        }
        self.progress.key_types.awaits_key_after_read &= !self.is_in_or_after_read(record);

        let forms = &mut self.target.as_mut().expect("the caller has its mode").key_forms;
        forms.truncate(MAX_SCHEMAS - 1);
        forms.insert(
            0,
            start.map_or_else(|| KeyForm::Quotes(quotes(key)), |start| KeyForm::Start(start.to_vec().into())),
        );
        Ok(())
    }

    /// Whether the record belongs to the open read or follows its end. It is true if no read is open.
    fn is_in_or_after_read(&self, record: &ConsumerRecord) -> bool {
        self.progress.read.as_ref().is_none_or(|read| read.includes_or_precedes(record, super::reads::part_of(record)))
    }

    /// Remembers a new schema of the keys. The table differs if that schema's keys may not match the rows of an earlier
    /// one. `Need::Commit` makes the caller commit the pending rows, and then try the record again.
    fn add_key_schema(&mut self, schema: KeySchema, record: &ConsumerRecord) -> Result<(), Need> {
        let time_ms = record.timestamp_ms;
        // This key shows the schema of a read's rows. The read removes the rows with the earlier keys, so they need not
        // match.
        let is_key_of_read = self.progress.key_types.awaits_key_after_read && self.is_in_or_after_read(record);
        // `target` is the existing table with its uncommitted rows. The caller has returned early if there is none.
        let target = self.target.as_mut().expect("the caller has its mode");
        let types = &mut self.progress.key_types;

        let relatives = || types.schemas.iter().filter(|earlier| earlier.family == schema.family);
        let is_change = relatives().next().is_some();
        // Another partition can have older records, so the table may read the source's later schema first. If this
        // record is not newer than the last change, the schemas are therefore also compared in the other direction.
        let is_older = types.changed_ms >= Some(time_ms);
        let is_related = |known: &KeySchema| schema.continues(known) || (is_older && known.continues(&schema));
        let keeps_rows = !is_change || relatives().any(is_related);

        // Only keys in JSON can be compared by their values.
        if is_change && !matches!(schema.family, Family::Registry(_)) && !types.compares_values {
            // An upsert finds its row by a hash of the key. The hashes change, so the rows with the old ones are
            // committed first.
            if target.has_rows() {
                return Err(Need::Commit);
            }
            types.compares_values = true;
            target.upserts.hasher.compares_values = true;
            // `log_keys` has the keys from a scan of the topic's log, with the old hashes, so it is discarded.
            self.log_keys = None;
        }
        types.schemas.truncate(MAX_SCHEMAS - 1);
        types.schemas.insert(0, schema);
        types.changed_ms = types.changed_ms.max(Some(time_ms));

        // If the record has the header that relates it to a read, the connector reads the table again or has raised a
        // condition.
        if !keeps_rows && !is_key_of_read && super::reads::part_of(record).is_none() {
            let cause =
                "the schema of the keys has changed, so later records may not replace or delete the earlier rows";
            self.stop_or_differ(format!("{cause}; {CHANGED_KEYS_REMEDY}"));
        }
        Ok(())
    }
}
