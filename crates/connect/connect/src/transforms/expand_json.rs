//! Expands the JSON payload of an outbox event into a struct, with the schema that Debezium infers.

use std::cell::Cell;

use connect_api::{Config, Field, Key, KeyType, Losses, Schema, Struct, Type, Value, Warnings, avro_name, json};

use super::fields;
use crate::schema_cache::Interned;

const EXPAND: &str = "table.expand.json.payload";
const NULLS: &str = "table.json.payload.null.behavior";
const EMPTY_ARRAYS: &str = "table.json.payload.empty.array.behavior";
const NAMES: &str = "field.name.adjustment.mode";

/// The objects of an array all get each other's fields, so a small payload could otherwise become a huge value.
/// This limits the fields of one struct, and `MAX_VALUES` those of all structs in a payload.
const MAX_FIELDS: usize = 4096;
const MAX_VALUES: usize = 1 << 20;
/// Each nested struct has its whole path as its name.
const MAX_NAME_BYTES: usize = 16 << 20;
/// A double holds each integer up to this one.
const MAX_EXACT_INTEGER: u64 = 1 << 53;
const TOO_LARGE: &str = "it has too many fields";
const MIXED: &str = "the items of an array have no common type";

/// The error says why the payload stays a string.
type Result<T> = std::result::Result<T, &'static str>;

pub(super) fn keys() -> [Key; 4] {
    let choice =
        |name, choices: [&str; 2], doc| Key::new(name, KeyType::String, doc).one_of(&choices).default(choices[0]);
    [
        Key::new(EXPAND, KeyType::Boolean, "Whether a payload with a JSON object becomes a struct.").default("false"),
        choice(NULLS, ["ignore", "optional_bytes"], "Whether that struct leaves out nulls."),
        choice(EMPTY_ARRAYS, ["ignore", "optional_string"], "Whether that struct leaves out empty arrays."),
        choice(NAMES, ["none", "avro"], "Replaces what Avro forbids in that struct's field names."),
    ]
}

pub(super) struct Expander {
    /// The schemas of a null and of an empty array, unless they are left out.
    null: Option<Schema>,
    empty_array: Option<Schema>,
    is_avro: bool,
    /// The length of all paths in the current payload.
    name_bytes: Cell<usize>,
    /// Reuses equal schemas, because later stages cache their work by a schema's identity.
    schemas: Interned,
    warnings: Warnings,
}

fn optional(kind: Type) -> Schema {
    Schema::of(kind).with_optional(true)
}

impl Expander {
    /// `None` if the expansion is turned off.
    pub(super) fn new(config: &Config) -> Option<Expander> {
        config.flag(EXPAND).then(|| Expander {
            null: (config.text(NULLS) != "ignore").then(|| optional(Type::Bytes)),
            empty_array: (config.text(EMPTY_ARRAYS) != "ignore").then(|| optional(Type::Array(optional(Type::String)))),
            is_avro: config.text(NAMES) == "avro",
            name_bytes: Cell::new(0),
            schemas: Interned::default(),
            warnings: config.warnings().clone(),
        })
    }

    /// The struct and its schema, which gets this name. If the payload cannot be expanded, it warns and returns `None`.
    pub(super) fn expand(&mut self, name: &str, payload: &Value) -> Option<(Schema, Value)> {
        let expanded = self.try_expand(name, payload);
        expanded.inspect_err(|why| self.warnings.warn(EXPAND, format_args!("a payload was not expanded: {why}"))).ok()
    }

    fn try_expand(&mut self, name: &str, payload: &Value) -> Result<(Schema, Value)> {
        // `losses` are the changes that the parser has made to values, such as a rounded number.
        let (parsed, losses) = match payload {
            Value::String(text) if text.starts_with('{') => Losses::of(|| json::parse(text.as_bytes())),
            _ => return Err("it is not the text of a JSON object"),
        };
        for loss in losses {
            self.warnings.warn(&format!("{EXPAND} ({})", loss.name()), loss);
        }

        let mut value = parsed.map_err(|_| "it is not valid JSON")?;
        // The first pass infers the schema, and the second converts the value to it.
        self.name_bytes.set(0);
        let schema = self.infer(Some(name), &mut value)?.ok_or(MIXED)?;
        let schema = self.schemas.get(schema);
        let mut budget = MAX_VALUES;
        Ok((schema.clone(), self.convert(value, &schema, &mut budget)?))
    }

    /// Infers the schema of `value`, and gives its numbers and field names their final form. Returns `None` for a null
    /// or an empty array that the configuration leaves out. `name` is the value's path, which becomes the name of a
    /// struct. It is `None` where Debezium gives a struct no name.
    fn infer(&self, name: Option<&str>, value: &mut Value) -> Result<Option<Schema>> {
        let kind = match value {
            Value::Null => return Ok(self.null.clone()),
            Value::Array(items) if items.is_empty() => return Ok(self.empty_array.clone()),
            Value::Map(entries) => return self.infer_object(name, entries).map(Some),
            Value::Array(items) => {
                // `common` fits all items so far, and `is_varied` records that their schemas have differed.
                let mut common = None::<Schema>;
                let mut is_varied = false;
                let has_nulls = items.iter().any(Value::is_null);
                for item in items {
                    // An object inherits the array's name, but the structs in a nested array do not.
                    let name = name.filter(|_| matches!(item, Value::Map(_)));
                    common = match (common, self.infer(name, item)?) {
                        (Some(one), Some(other)) => {
                            is_varied |= one != other;
                            Some(self.merge(&one, &other)?)
                        }
                        (one, other) => one.or(other),
                    };
                }
                // There is no item type if every item is left out, as in `[null]` with the default configuration.
                let item = common.ok_or(MIXED)?;
                // Debezium makes a merged struct required. It must stay optional here if an item is null.
                let is_required = is_varied && !has_nulls && matches!(item.kind, Type::Struct(_));
                Type::Array(if is_required { item.with_optional(false) } else { item })
            }
            Value::String(_) => Type::String,
            Value::Boolean(_) => Type::Boolean,
            Value::Int64(number) if i32::try_from(*number).is_ok() => {
                *value = Value::Int32(*number as i32);
                Type::Int32
            }
            Value::Int64(_) => Type::Int64,
            Value::Float64(_) => Type::Float64,
            // The parser returns a decimal for a number that neither an `i64` nor a double holds exactly.
            Value::Decimal(number) if number.scale() != 0 => {
                self.warnings.warn(&format!("{EXPAND} (rounded)"), "a number lost digits; write it as a string");
                *value = number.to_f64().into();
                Type::Float64
            }
            // The only other result of the parser is a decimal without a fraction.
            _ => return Err("an integer has more than 64 bits"),
        };
        Ok(Some(optional(kind)))
    }

    /// The optional struct schema of a JSON object.
    fn infer_object(&self, name: Option<&str>, entries: &mut [(Value, Value)]) -> Result<Schema> {
        // The name is copied into the path of each field, and once into the struct's own schema.
        self.name_bytes.set(self.name_bytes.get() + name.map_or(0, str::len) * (entries.len() + 1));
        if entries.len() > MAX_FIELDS || self.name_bytes.get() > MAX_NAME_BYTES {
            return Err(TOO_LARGE);
        }

        let mut members = Vec::new();
        for (key, value) in entries {
            if self.is_avro {
                // All characters but letters, digits and the allowed `_` become underscores.
                *key = avro_name(&key.to_string(), "_").into();
            }
            let key = key.as_str().unwrap_or_default();
            let path = name.map_or_else(|| key.to_owned(), |name| format!("{name}.{key}"));
            members.extend(self.infer(Some(&path), value)?.map(|schema| Field::new(key, schema)));
        }

        let schema =
            fields::with_fields(&Schema::structure([]), members).map_err(|_| "two fields would share a name")?;
        Ok(schema.with(|parts| (parts.optional, parts.name) = (true, name.map(Into::into))))
    }

    /// A schema that fits the values of both schemas, for the items of one array.
    fn merge(&self, one: &Schema, other: &Schema) -> Result<Schema> {
        // `is` compares by identity, because a real array of strings has an equal schema.
        let is_empty = |schema: &Schema| self.empty_array.as_ref().is_some_and(|empty| empty.is(schema));
        Ok(match (&one.kind, &other.kind) {
            // JSON has no bytes, so that type stands for a null, which fits any other type.
            (Type::Bytes, _) => other.clone(),
            (_, Type::Bytes) => one.clone(),
            (_, Type::Array(_)) if is_empty(one) => other.clone(),
            (Type::Array(_), _) if is_empty(other) => one.clone(),
            _ if one == other => one.clone(),
            // JavaScript and Go write 10.0 as 10, so the numbers of one field differ in their types.
            (Type::Int32, Type::Int64) | (Type::Int32 | Type::Int64, Type::Float64) => other.clone(),
            (Type::Int64, Type::Int32) | (Type::Float64, Type::Int32 | Type::Int64) => one.clone(),
            (Type::Array(one), Type::Array(other)) => optional(Type::Array(self.merge(one, other)?)),
            (Type::Struct(all), _) if all.len() > MAX_FIELDS => return Err(TOO_LARGE),
            (Type::Struct(all), Type::Struct(more)) => {
                let mut all = all.clone();
                for field in more {
                    match one.field_index(&field.name) {
                        Some(index) => all[index].schema = self.merge(&all[index].schema, &field.schema)?,
                        None => all.push(field.clone()),
                    }
                }
                one.clone().with(|parts| parts.kind = Type::Struct(all)).with_optional(one.optional || other.optional)
            }
            _ => return Err(MIXED),
        })
    }

    /// Converts a parsed value to its inferred schema. `budget` is the number of struct fields that it may still
    /// create.
    fn convert(&self, value: Value, schema: &Schema, budget: &mut usize) -> Result<Value> {
        match (value, &schema.kind) {
            (Value::Array(items), Type::Array(item)) => items
                .into_iter()
                .map(|element| self.convert(element, item, budget))
                .collect::<Result<_>>()
                .map(Value::Array),
            (Value::Map(entries), Type::Struct(members)) => {
                *budget = budget.checked_sub(members.len()).ok_or(TOO_LARGE)?;
                let mut values = vec![Value::Null; members.len()];
                for (key, value) in entries {
                    match key.as_str().and_then(|name| schema.field_index(name)) {
                        Some(_) if value.is_null() => {}
                        Some(index) => values[index] = self.convert(value, &members[index].schema, budget)?,
                        // The schema omits only nulls and empty arrays.
                        None if value.is_null() => {
                            self.warnings.warn(NULLS, "a null was left out; set `optional_bytes`")
                        }
                        None => self.warnings.warn(EMPTY_ARRAYS, "an empty array was left out; set `optional_string`"),
                    }
                }
                Ok(Struct::new(schema.clone(), values).into())
            }
            (Value::Int32(number), Type::Int64) => Ok(Value::Int64(number.into())),
            (Value::Int32(number), Type::Float64) => Ok(Value::Float64(number.into())),
            (Value::Int64(number), Type::Float64) if number.unsigned_abs() <= MAX_EXACT_INTEGER => {
                Ok(Value::Float64(number as f64))
            }
            (value, kind) if value.is_null() || value.type_name() == kind.name() => Ok(value),
            _ => Err(MIXED),
        }
    }
}
