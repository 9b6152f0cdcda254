//! What the transforms of keys and values share: access to the fields of structs and maps, and derived schemas.

use std::collections::HashSet;

use connect_api::{
    Config, ConfigError, Data, Error, Field, Key, KeyType, Record, Result, Schema, Struct, Text, Type, Value, Warnings,
};

const REPLACE_NULL: &str = "replace.null.with.default";

pub(super) fn replace_null_key() -> Key {
    Key::new(REPLACE_NULL, KeyType::Boolean, "Whether a null field gets the default of its schema.").default("true")
}

/// The items of a list of names.
pub(super) fn names(config: &Config, key: &str) -> Vec<Text> {
    config.list(key).into_iter().map(Text::from).collect()
}

/// The items of a list of names that must not be empty.
pub(super) fn some_names(config: &Config, key: &str) -> Result<Vec<Text>, ConfigError> {
    Some(names(config, key)).filter(|names| !names.is_empty()).ok_or_else(|| ConfigError::new(key, "the list is empty"))
}

/// The part of a record that a transform changes.
#[derive(Clone, Copy)]
pub(super) enum Side {
    Key,
    Value,
}

impl Side {
    pub(super) fn of(self, record: &mut Record) -> &mut Data {
        match self {
            Side::Key => &mut record.key,
            Side::Value => &mut record.value,
        }
    }
}

/// The entries of a map.
pub(super) type Entries = Vec<(Value, Value)>;

/// A value that has fields.
pub(super) enum Fields<'a> {
    Struct(&'a mut Struct),
    /// A map without a schema.
    Map(&'a mut Entries),
}

/// Lets `change` edit the fields of `data`, a record's key or value with its optional schema. A null stays as it is.
/// Fails unless the value is a struct or a map without a schema, the two forms in which Connect represents fields.
pub(super) fn edit(data: &mut Data, change: impl FnOnce(Fields<'_>) -> Result<()>) -> Result<()> {
    match (&mut data.value, &mut data.schema) {
        (Value::Null, _) => Ok(()),
        (Value::Map(entries), None) => change(Fields::Map(entries)),
        // `change` may index the values by the schema's fields, so a struct whose counts differ is an error.
        (Value::Struct(row), schema) if row.values.len() == row.schema.fields().len() => {
            change(Fields::Struct(row))?;
            // A struct carries its own schema, which `change` may have replaced. `data.schema` must agree with it.
            *schema = Some(row.schema.clone());
            Ok(())
        }
        (value, _) => Err(no_fields(value)),
    }
}

/// Whether it is the schema of one of Debezium's change events.
pub(super) fn is_envelope(schema: &Schema) -> bool {
    schema.name.as_ref().is_some_and(|name| name.ends_with(".Envelope"))
}

pub(super) fn no_fields(value: &Value) -> Error {
    Error::data(format!(
        "the transform needs a struct or a map without a schema, but got {}; check the converter, or wrap the value \
         with HoistField",
        value.type_name()
    ))
}

pub(super) fn index_of(schema: &Schema, name: &str) -> Result<usize> {
    schema.field_index(name).ok_or_else(|| Error::data(format!("the schema has no field `{name}`")))
}

pub(super) fn position(entries: &[(Value, Value)], name: &str) -> Option<usize> {
    entries.iter().position(|(key, _)| key.as_str() == Some(name))
}

/// The value of a map's entry, which is added as null if it is missing.
pub(super) fn entry<'a>(entries: &'a mut Entries, name: &Text) -> &'a mut Value {
    let index = position(entries, name).unwrap_or_else(|| {
        entries.push((name.clone().into(), Value::Null));
        entries.len() - 1
    });
    &mut entries[index].1
}

/// Applies `replace.null.with.default`, and reports the first null that it replaces.
/// It holds `None` if that key is false.
pub(super) struct ReplaceNull(Option<Warnings>);

impl ReplaceNull {
    pub(super) fn new(config: &Config) -> ReplaceNull {
        ReplaceNull(config.flag(REPLACE_NULL).then(|| config.warnings().clone()))
    }

    /// The value, or the field's default if it replaces a null.
    pub(super) fn value(&self, value: Value, Field { name, schema }: &Field) -> Value {
        match (&self.0, &schema.default) {
            (Some(warnings), Some(default)) if value.is_null() && !default.is_null() => {
                let remedy = "set this key to false to keep nulls";
                warnings.warn(REPLACE_NULL, format_args!("a null in the field `{name}` became its default; {remedy}"));
                default.clone()
            }
            _ => value,
        }
    }

    /// Replaces each null in `row` by its field's default, if the replacement is turned on.
    pub(super) fn fill(&self, row: &mut Struct) {
        for (value, field) in row.values.iter_mut().zip(row.schema.fields()).filter(|(value, _)| value.is_null()) {
            *value = self.value(Value::Null, field);
        }
    }
}

/// Reports that a record lacks a field that the configuration names in `key`.
pub(super) fn warn_missing(warnings: &Warnings, key: &str, name: &str) {
    warnings.warn(key, format_args!("a record has no field `{name}`; check the name"));
}

/// Like [`entry`], for a field that the configuration's `key` expects.
pub(super) fn expected<'a>(entries: &'a mut Entries, name: &Text, warnings: &Warnings, key: &str) -> &'a mut Value {
    if let Some(index) = position(entries, name) {
        return &mut entries[index].1;
    }
    warn_missing(warnings, key, name);
    entry(entries, name)
}

/// Reports that a field of a map has replaced another, which Apache's transforms allow.
pub(super) fn warn_overwritten(warnings: &Warnings, key: &str, name: &str) {
    warnings.warn(key, format_args!("two fields got the name `{name}`, and the earlier one was lost; change this key"));
}

/// Sets a field that the configuration's `key` adds to a map.
/// It warns if that overwrites another value.
pub(super) fn insert(entries: &mut Entries, name: &Text, value: Value, warnings: &Warnings, key: &str) {
    let old = entry(entries, name);
    if !old.is_null() && *old != value {
        warn_overwritten(warnings, key, name);
    }
    *old = value;
}

/// A required schema without a default that has the type, name, version, doc and parameters of `schema`.
pub(super) fn basics(schema: &Schema) -> Schema {
    schema.clone().with(|parts| (parts.optional, parts.default) = (false, None))
}

/// The [`basics`] of a struct with other fields.
pub(super) fn with_fields(schema: &Schema, fields: Vec<Field>) -> Result<Schema> {
    let mut names = HashSet::new();
    if let Some(field) = fields.iter().find(|field| !names.insert(&*field.name)) {
        return Err(Error::data(format!("the result would have two fields with the name `{}`", field.name)));
    }
    Ok(basics(schema).with(|parts| parts.kind = Type::Struct(fields)))
}

/// A struct's schema with some fields left out or renamed.
pub(super) struct Projection {
    schema: Schema,
    /// For each old field, whether it stays.
    stays: Vec<bool>,
}

impl Projection {
    /// `rename` returns the new name of a field that stays.
    pub(super) fn new(schema: &Schema, rename: impl Fn(&Field) -> Option<Text>) -> Result<Projection> {
        let renamed = schema.fields().iter().map(|field| Some(Field::new(rename(field)?, field.schema.clone())));
        let fields: Vec<Option<Field>> = renamed.collect();
        let stays = fields.iter().map(Option::is_some).collect();
        Ok(Projection { schema: with_fields(schema, fields.into_iter().flatten().collect())?, stays })
    }

    /// Converts `row`, which must have the schema that the projection was made from.
    pub(super) fn apply(&self, row: &mut Struct) {
        let mut stays = self.stays.iter();
        row.values.retain(|_| stays.next() == Some(&true));
        row.schema = self.schema.clone();
    }
}
