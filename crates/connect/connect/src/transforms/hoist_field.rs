//! `HoistField`: wraps a value in a struct or a map with one field.

use connect_api::{Config, Field, Key, KeyType, Record, Result, Schema, Struct, Text, Transform, Value, Verdict};

use super::fields::Side;
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

/// The capacity of the new struct or map. The next transform often adds fields.
const CAPACITY: usize = 4;

pub(super) fn keys() -> Vec<Key> {
    vec![Key::new("field", KeyType::String, "The name of the new field.").required()]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    Ok(Box::new(HoistField { side, name: config.text("field").into(), schemas: SchemaCache::default() }))
}

struct HoistField {
    side: Side,
    name: Text,
    /// The struct's schema for each input schema, so that records with the same schema share one.
    schemas: SchemaCache<Schema>,
}

impl Transform for HoistField {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `side` selects the record's key or its value.
        let data = self.side.of(record);
        let value = std::mem::take(&mut data.value);
        data.value = match &mut data.schema {
            None => Value::Map(list_of((self.name.clone().into(), value))),
            Some(schema) => {
                let wrap = |inner: &Schema| Ok(Schema::structure([Field::new(self.name.clone(), inner.clone())]));
                *schema = self.schemas.get(schema, wrap)?.clone();
                Struct::new(schema.clone(), list_of(value)).into()
            }
        };
        Ok(Verdict::Keep)
    }
}

fn list_of<T>(item: T) -> Vec<T> {
    let mut list = Vec::with_capacity(CAPACITY);
    list.push(item);
    list
}
