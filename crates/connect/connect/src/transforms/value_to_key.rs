//! `ValueToKey`: makes a new key from fields of the value.

use connect_api::{
    Config, Data, Key, KeyType, Record, Result, Schema, Struct, Text, Transform, Value, Verdict, Warnings,
};

use super::fields::{self, ReplaceNull};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

pub(super) fn keys() -> Vec<Key> {
    vec![Key::new("fields", KeyType::List, "The fields that make the key.").required(), fields::replace_null_key()]
}

pub(super) fn new(config: &Config) -> Built<dyn Transform> {
    // An empty list is an error.
    let names = fields::some_names(config, "fields")?;
    let map_order = hash_map_order(&names);
    let replace_null = ReplaceNull::new(config);
    Ok(Box::new(ValueToKey {
        names,
        map_order,
        replace_null,
        warnings: config.warnings().clone(),
        plans: SchemaCache::default(),
    }))
}

/// The order of these keys in Java's `new HashMap<>(names.len())`. Apache writes a key without a schema in that order,
/// and the key's bytes choose the partition.
fn hash_map_order(names: &[Text]) -> Vec<Text> {
    let initial = names.len().next_power_of_two();
    // Java doubles the table when it is more than three quarters full.
    let buckets = if names.len() > initial * 3 / 4 { initial * 2 } else { initial };
    let mut sorted = names.to_vec();
    sorted.sort_by_key(|name| {
        let hash = types::java_hash(name).cast_unsigned();
        // This is how `HashMap` picks a bucket. Names in one bucket keep the order of their insertion.
        (hash ^ (hash >> 16)) as usize % buckets
    });
    sorted.dedup();
    sorted
}

struct ValueToKey {
    names: Vec<Text>,
    map_order: Vec<Text>,
    replace_null: ReplaceNull,
    warnings: Warnings,
    /// For each schema of a value: the key's schema, and the positions of its fields in the value.
    plans: SchemaCache<(Schema, Vec<usize>)>,
}

fn plan(schema: &Schema, names: &[Text]) -> Result<(Schema, Vec<usize>)> {
    let positions: Vec<usize> = names.iter().map(|name| fields::index_of(schema, name)).collect::<Result<_>>()?;
    let chosen = positions.iter().map(|&index| schema.fields()[index].clone());
    Ok((fields::with_fields(&Schema::structure([]), chosen.collect())?, positions))
}

impl Transform for ValueToKey {
    /// Replaces the record's key, and leaves its value unchanged. The value must be a struct, or a map without a
    /// schema. A configured field that a struct lacks is an error. One that a map lacks is null in the key, with a
    /// warning.
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        record.key = match (&record.value.value, &record.value.schema) {
            (Value::Struct(row), _) => {
                let (schema, positions) = self.plans.get(&row.schema, |schema| plan(schema, &self.names))?;
                let values = positions.iter().map(|&index| row.values.get(index).cloned().unwrap_or_default());
                let mut key = Struct::new(schema.clone(), values.collect());
                // With `replace.null.with.default`, nulls get their defaults.
                self.replace_null.fill(&mut key);
                Data::new(schema.clone(), key)
            }
            (map @ Value::Map(_), None) => {
                let entries = self.map_order.iter().map(|name| {
                    let value = map.get(name).cloned();
                    if value.is_none() {
                        fields::warn_missing(&self.warnings, "fields", name);
                    }
                    (name.clone().into(), value.into())
                });
                Data::schemaless(Value::Map(entries.collect()))
            }
            (value, _) => return Err(fields::no_fields(value)),
        };
        // This transform never drops a record.
        Ok(Verdict::Keep)
    }
}
