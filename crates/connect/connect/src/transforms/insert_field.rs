//! `InsertField`: adds fields with a record's metadata or with a fixed value.

use connect_api::{
    Config, ConfigError, Error, Field, Key, KeyType, Logical, Record, Result, Schema, Text, Transform, Type, Value,
    Verdict, Warnings,
};

use super::fields::{self, Fields, ReplaceNull, Side};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

/// What a new field holds.
#[derive(Clone, Copy, PartialEq)]
enum Source {
    Topic,
    Partition,
    Offset,
    Timestamp,
    Static,
}

/// In the order of the new fields, and of [`Source`].
const SOURCES: [(&str, Source, &str); 5] = [
    ("topic.field", Source::Topic, "the topic"),
    ("partition.field", Source::Partition, "the partition"),
    ("offset.field", Source::Offset, "the offset, in sinks only"),
    ("timestamp.field", Source::Timestamp, "the timestamp"),
    ("static.field", Source::Static, "`static.value`"),
];

pub(super) fn keys() -> Vec<Key> {
    let doc = |content| format!("The field for {content}. It is optional unless its name ends in `!`.");
    let mut keys: Vec<Key> = SOURCES.map(|(key, _, content)| Key::new(key, KeyType::String, &doc(content))).into();
    keys.extend([Key::new("static.value", KeyType::String, "The text in `static.field`."), fields::replace_null_key()]);
    keys
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let mut additions = Vec::new();
    for (key, source, _) in SOURCES {
        let Some(spec) = config.get(key) else { continue };
        let schema = match source {
            Source::Topic | Source::Static => Schema::of(Type::String),
            Source::Partition => Schema::of(Type::Int32),
            Source::Offset => Schema::of(Type::Int64),
            Source::Timestamp => Schema::of_logical(Logical::Timestamp),
        };
        // The suffix `!` makes the field required, and `?` leaves it optional.
        let name = spec.strip_suffix(['!', '?']).unwrap_or(spec);
        additions.push((source, Field::new(name, schema.with_optional(!spec.ends_with('!')))));
    }

    if additions.is_empty() {
        return Err(ConfigError::new("static.field", "no field is configured; set this key or another `*.field`"));
    }
    // `get` treats an empty value as missing, but an empty `static.value` is valid.
    if config.get("static.field").is_some() && !config.properties().contains_key("static.value") {
        return Err(ConfigError::new("static.value", "`static.field` requires this key"));
    }

    let static_value = config.text("static.value").into();
    let replace_null = ReplaceNull::new(config);
    Ok(Box::new(InsertField {
        side,
        additions,
        static_value,
        replace_null,
        warnings: config.warnings().clone(),
        schemas: SchemaCache::default(),
    }))
}

struct InsertField {
    side: Side,
    additions: Vec<(Source, Field)>,
    static_value: Text,
    replace_null: ReplaceNull,
    warnings: Warnings,
    /// For each input schema, the schema with the added fields.
    schemas: SchemaCache<Schema>,
}

impl Transform for InsertField {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let Record { topic, partition, offset, timestamp_ms, key, value, .. } = record;
        // The value of a new field. Without a schema, a timestamp is a plain number of milliseconds.
        let content = |source, has_schema| match source {
            Source::Topic => Ok(topic.clone().into()),
            Source::Partition => Ok((*partition).into()),
            Source::Offset => offset.map(Value::Int64).ok_or_else(|| Error::data("`offset.field` works only in sinks")),
            Source::Timestamp if has_schema => Ok(timestamp_ms.map(Value::Timestamp).into()),
            Source::Timestamp => Ok((*timestamp_ms).into()),
            Source::Static => Ok(self.static_value.clone().into()),
        };
        // `edit` leaves a null unchanged, and fails unless the data is a struct or a map without a schema.
        fields::edit(if let Side::Key = self.side { key } else { value }, |fields| match fields {
            Fields::Map(entries) => self.additions.iter().try_for_each(|(source, field)| {
                // A map has no schema, and gets no entry for a null.
                match content(*source, false)? {
                    Value::Null => {}
                    // The last argument is the field's configuration key, for the warning about an overwritten entry.
                    value => fields::insert(entries, &field.name, value, &self.warnings, SOURCES[*source as usize].0),
                }
                Ok(())
            }),
            Fields::Struct(row) => {
                // With `replace.null.with.default`, the existing nulls get their defaults.
                self.replace_null.fill(row);
                // `with_fields` fails if the struct already has a field with a new one's name. The cache runs `derive`
                // only for a schema that it does not have.
                let derive = |schema: &Schema| {
                    let added = self.additions.iter().map(|(_, field)| field);
                    fields::with_fields(schema, schema.fields().iter().chain(added).cloned().collect())
                };
                row.schema = self.schemas.get(&row.schema, derive)?.clone();
                self.additions
                    .iter()
                    .try_for_each(|(source, _)| content(*source, true).map(|value| row.values.push(value)))
            }
        })?;
        Ok(Verdict::Keep)
    }
}
