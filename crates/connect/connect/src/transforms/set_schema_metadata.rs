//! `SetSchemaMetadata`: sets the name and the version of a schema.

use connect_api::{
    Config, ConfigError, Error, Key, KeyType, Logical, Record, Result, Schema, Text, Transform, Value, Verdict,
};

use super::fields::{self, ReplaceNull, Side};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("schema.name", KeyType::String, "The new name."),
        Key::new("schema.version", KeyType::Int, "The new version."),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let name = config.get("schema.name").map(Text::from);
    let version = config.integer("schema.version").and_then(|version| version.try_into().ok());
    if name.is_none() && version.is_none() {
        return Err(ConfigError::new("schema.name", "set this key, `schema.version` or both"));
    }
    let replace_null = ReplaceNull::new(config);
    let schemas = SchemaCache::default();
    Ok(Box::new(SetSchemaMetadata { side, name, version, replace_null, schemas }))
}

struct SetSchemaMetadata {
    side: Side,
    name: Option<Text>,
    version: Option<i32>,
    replace_null: ReplaceNull,
    schemas: SchemaCache<Schema>,
}

impl Transform for SetSchemaMetadata {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `side` selects the record's key or its value. `Verdict::Keep` passes the record on to the next stage.
        let data = self.side.of(record);
        let Some(schema) = &mut data.schema else {
            let missing = || Error::data("the record has no schema; use a converter that provides one");
            return if data.value.is_null() { Ok(Verdict::Keep) } else { Err(missing()) };
        };

        let derive = |old: &Schema| {
            let name = self.name.clone().or_else(|| old.name.clone());
            let version = self.version.or(old.version);
            Ok(old.clone().with(|parts| (parts.name, parts.version) = (name, version)))
        };
        // The cache calls `derive` only for an input schema that it does not have.
        *schema = self.schemas.get(schema, derive)?.clone();

        // The schema's name decides its logical type, such as a date. The value must follow if that changes.
        match (&mut data.value, schema.logical()) {
            (Value::Struct(row), _) => {
                // With `replace.null.with.default`, nulls get their defaults.
                self.replace_null.fill(row);
                row.schema = schema.clone();
            }
            (Value::Int32(number) | Value::Date(number) | Value::Time(number), logical) => {
                data.value = match logical {
                    Some(Logical::Date) => Value::Date(*number),
                    Some(Logical::Time) => Value::Time(*number),
                    _ => Value::Int32(*number),
                }
            }
            (Value::Int64(number), Some(Logical::Timestamp)) => data.value = Value::Timestamp(*number),
            (Value::Timestamp(number), None) => data.value = Value::Int64(*number),
            (Value::Decimal(number), None) => data.value = Value::Bytes(number.unscaled().clone()),
            _ => {}
        }
        Ok(Verdict::Keep)
    }
}
