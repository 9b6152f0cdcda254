//! `Flatten`: replaces nested structs and maps by fields with joined names.

use std::collections::HashSet;
use std::mem::take;

use connect_api::{
    Config, Error, Field, Key, KeyType, Record, Result, Schema, Struct, Text, Transform, Type, Value, Verdict, Warnings,
};

use super::fields::{self, Entries, Fields, ReplaceNull, Side};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

/// The most bytes of joined names in one result. A long name above many fields would otherwise multiply a record's size.
const MAX_NAME_BYTES: usize = 16 << 20;

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("delimiter", KeyType::String, "The text between the names of nested fields.").default("."),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    Ok(Box::new(Flatten {
        side,
        delimiter: config.text("delimiter").to_owned(),
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
        schemas: SchemaCache::default(),
    }))
}

struct Flatten {
    side: Side,
    delimiter: String,
    replace_null: ReplaceNull,
    warnings: Warnings,
    /// The flat schema for each input schema.
    schemas: SchemaCache<Schema>,
}

impl Transform for Flatten {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // Without a delimiter any names can collide, as `ab` does with `b` inside `a`.
        let mut joiner = Joiner {
            delimiter: &self.delimiter,
            name_bytes: 0,
            may_collide: self.delimiter.is_empty(),
            warnings: &self.warnings,
        };
        // `edit` passes the fields of the record's key or value, and leaves a null unchanged.
        fields::edit(self.side.of(record), |fields| match fields {
            Fields::Map(entries) if entries.iter().any(|(_, value)| matches!(value, Value::Map(_))) => {
                // The old entries are taken out, and the flat ones are written to the emptied list.
                joiner.flatten_map("", take(entries), entries)?;
                if joiner.may_collide {
                    remove_duplicates(entries, &self.warnings);
                }
                Ok(())
            }
            // A map without nested maps is flat already.
            Fields::Map(_) => Ok(()),
            Fields::Struct(row) => {
                // The closure runs only if the cache lacks this schema.
                let flat = self.schemas.get(&row.schema, |schema| {
                    let mut flat = Vec::new();
                    joiner.flatten_schema("", schema, schema.optional, schema.default.as_ref(), &mut flat)?;
                    // This fails if two joined names are equal, whereas a map keeps the last of such fields.
                    fields::with_fields(schema, flat)
                })?;
                let mut values = Vec::with_capacity(flat.fields().len());
                flatten_values(&row.schema, Some(take(&mut row.values)), &self.replace_null, &mut values);
                *row = Struct::new(flat.clone(), values);
                Ok(())
            }
        })?;
        Ok(Verdict::Keep)
    }
}

/// Joins the names of one record's nested fields.
struct Joiner<'a> {
    delimiter: &'a str,
    /// The length of all joined names so far.
    name_bytes: usize,
    /// Two paths of a map may have the same joined name.
    may_collide: bool,
    warnings: &'a Warnings,
}

impl Joiner<'_> {
    fn join(&mut self, prefix: &str, name: Text) -> Result<Text> {
        if prefix.is_empty() {
            return Ok(name);
        }
        self.name_bytes += prefix.len() + self.delimiter.len() + name.len();
        if self.name_bytes > MAX_NAME_BYTES {
            return Err(Error::data(format!("the flattened names would have more than {MAX_NAME_BYTES} bytes")));
        }
        Ok([prefix, self.delimiter, &name].concat().into())
    }

    /// Appends the leaves of a map to `flat`. `prefix` is the joined name of the map, and is empty at the top.
    fn flatten_map(&mut self, prefix: &str, entries: Entries, flat: &mut Entries) -> Result<()> {
        for (key, value) in entries {
            // Only such a name can collide, as `a.b` does with `b` inside `a`. Other records skip the search for
            // duplicates.
            let is_ambiguous = |name: &str| name.is_empty() || self.delimiter.chars().any(|char| name.contains(char));
            self.may_collide |= key.as_str().is_none_or(is_ambiguous);
            let name = self.join(prefix, if let Value::String(name) = key { name } else { key.to_string().into() })?;
            match value {
                Value::Map(nested) if nested.is_empty() => {
                    // No setting causes this, so the warning is filed under the transform's `type` key.
                    self.warnings.warn("type", format_args!("the field `{name}` was an empty map and was left out"));
                }
                Value::Map(nested) => self.flatten_map(&name, nested, flat)?,
                value => flat.push((name.into(), value)),
            }
        }
        Ok(())
    }

    /// Appends the leaves of a struct's schema to `flat`. A field inherits `optional` and `default` from the structs
    /// around it.
    fn flatten_schema(
        &mut self,
        prefix: &str,
        schema: &Schema,
        optional: bool,
        default: Option<&Value>,
        flat: &mut Vec<Field>,
    ) -> Result<()> {
        for Field { name, schema } in schema.fields() {
            let optional = optional || schema.optional;
            let default = schema.default.as_ref().or_else(|| default?.get(name)).filter(|value| !value.is_null());
            let name = self.join(prefix, name.clone())?;
            if let Type::Struct(_) = schema.kind {
                self.flatten_schema(&name, schema, optional, default, flat)?;
            } else {
                let leaf = schema.clone().with(|parts| (parts.optional, parts.default) = (optional, default.cloned()));
                flat.push(Field::new(name, leaf));
            }
        }
        Ok(())
    }
}

/// Keeps the last field of each name, as Apache's transform does.
fn remove_duplicates(entries: &mut Entries, warnings: &Warnings) {
    let mut names = HashSet::with_capacity(entries.len());
    // `retain` keeps the first occurrence, which in reverse order is the last.
    entries.reverse();
    entries.retain(|(key, _)| match key {
        Value::String(name) if !names.insert(name.clone()) => {
            fields::warn_overwritten(warnings, "delimiter", name);
            false
        }
        _ => true,
    });
    entries.reverse();
}

/// Appends the leaves of a struct to `flat`, in the order of `flatten_schema`. Without `values`, the struct is null,
/// and so are all its fields. `nulls` may replace a null by its field's default.
fn flatten_values(schema: &Schema, values: Option<Vec<Value>>, nulls: &ReplaceNull, flat: &mut Vec<Value>) {
    let mut values = values.into_iter().flatten();
    for field @ Field { schema, .. } in schema.fields() {
        match (values.next().map(|value| nulls.value(value, field)), &schema.kind) {
            (Some(Value::Struct(row)), Type::Struct(_)) => flatten_values(schema, Some(row.values), nulls, flat),
            (_, Type::Struct(_)) => flatten_values(schema, None, nulls, flat),
            (value, _) => flat.push(value.unwrap_or_default()),
        }
    }
}
