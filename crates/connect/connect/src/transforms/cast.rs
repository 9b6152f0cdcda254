//! `Cast`: converts fields or a whole value to other primitive types, by Java's rules.

use std::fmt::Display;

use connect_api::{
    Config, ConfigError, Error, Field, Key, KeyType, Record, Result, Schema, Text, Transform, Type, Value, Verdict,
    Warnings,
};

use super::fields::{self, Fields, ReplaceNull, Side};
use crate::converters::header::AsText;
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

const TARGETS: [Type; 8] =
    [Type::Int8, Type::Int16, Type::Int32, Type::Int64, Type::Float32, Type::Float64, Type::Boolean, Type::String];

pub(super) fn keys() -> Vec<Key> {
    let doc = "A list of `field:type`, or one type for the whole value. The types are int8, int16, int32, int64, \
               float32, float64, boolean and string.";
    vec![Key::new("spec", KeyType::List, doc).required(), fields::replace_null_key()]
}

/// Builds the transform from `spec`, the first of `keys`. `side` selects the record's key or its value.
pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    let invalid = |item: &str| ConfigError::new("spec", format!("`{item}` is invalid. {}", keys()[0].doc));
    let target = |name: &str| TARGETS.into_iter().find(|kind| kind.name().eq_ignore_ascii_case(name.trim()));
    // This splits the list, and fails if it is empty.
    let items = fields::some_names(config, "spec")?;
    // A single type without a field name casts the whole value.
    if let [item] = &items[..]
        && let Some(target) = target(item)
    {
        return Ok(Box::new(CastWhole {
            side,
            target,
            warnings: config.warnings().clone(),
            schemas: SchemaCache::default(),
        }));
    }
    let parse = |item: &str| item.split_once(':').and_then(|(name, kind)| Some((name.trim().into(), target(kind)?)));
    let casts = items.iter().map(|item| parse(item).ok_or_else(|| invalid(item))).collect::<Result<_, _>>()?;
    Ok(Box::new(CastFields {
        side,
        casts,
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
        plans: SchemaCache::default(),
    }))
}

struct CastWhole {
    side: Side,
    target: Type,
    warnings: Warnings,
    schemas: SchemaCache<Schema>,
}

impl Transform for CastWhole {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let data = self.side.of(record);
        if data.value.is_null() {
            return Ok(Verdict::Keep);
        }
        cast_in_place(&mut data.value, &self.target, "a value", &self.warnings)?;
        if let Some(schema) = &mut data.schema {
            let derive = |old: &Schema| {
                let new = cast_schema(old, &self.target)?;
                // The name of a logical type does not fit the new type.
                Ok(match old.logical() {
                    Some(_) => new,
                    None => {
                        old.clone().with(|parts| (parts.kind, parts.default) = (new.kind.clone(), new.default.clone()))
                    }
                })
            };
            // The cache runs `derive` only for a schema that it does not have.
            *schema = self.schemas.get(schema, derive)?.clone();
        }
        Ok(Verdict::Keep)
    }
}

struct CastFields {
    side: Side,
    casts: Vec<(Text, Type)>,
    replace_null: ReplaceNull,
    warnings: Warnings,
    /// The new schema, and the positions of the fields to cast.
    plans: SchemaCache<(Schema, Vec<usize>)>,
}

impl Transform for CastFields {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // `edit` passes a value without a schema as a map, and leaves a null as it is. For a field that a map lacks,
        // `expected` adds a null and warns about the key `spec`.
        fields::edit(self.side.of(record), |fields| match fields {
            Fields::Map(entries) => self.casts.iter().try_for_each(|(name, kind)| {
                cast_field(fields::expected(entries, name, &self.warnings, "spec"), name, kind, &self.warnings)
            }),
            Fields::Struct(row) => {
                // This applies `replace.null.with.default`.
                self.replace_null.fill(row);
                let (schema, positions) = self.plans.get(&row.schema, |schema| plan(schema, &self.casts))?;
                row.schema = schema.clone();
                positions.iter().try_for_each(|&index| {
                    let Field { name, schema } = &schema.fields()[index];
                    cast_field(&mut row.values[index], name, &schema.kind, &self.warnings)
                })
            }
        })?;
        Ok(Verdict::Keep)
    }
}

/// The schema after the casts, and the positions of the fields to cast. If a field is listed twice, the last type
/// applies.
fn plan(schema: &Schema, casts: &[(Text, Type)]) -> Result<(Schema, Vec<usize>)> {
    let mut new = schema.fields().to_vec();
    let mut positions = Vec::new();
    for (index, field) in new.iter_mut().enumerate() {
        if let Some((_, target)) = casts.iter().rfind(|(name, _)| *name == field.name) {
            field.schema = cast_schema(&field.schema, target)?;
            positions.push(index);
        }
    }
    Ok((fields::with_fields(schema, new)?.with_optional(schema.optional), positions))
}

/// A schema of the type `target` that keeps only whether `schema` is optional, and its default, which is cast too.
fn cast_schema(schema: &Schema, target: &Type) -> Result<Schema> {
    let default = schema.default.as_ref().map(|default| cast(default, target)).transpose()?;
    Ok(Schema::of(target.clone()).with(|parts| (parts.optional, parts.default) = (schema.optional, default)))
}

fn cast_field(value: &mut Value, name: &str, target: &Type, warnings: &Warnings) -> Result<()> {
    cast_in_place(value, target, format_args!("the field `{name}`"), warnings)
        .map_err(|error| error.context(format_args!("field `{name}`")))
}

/// Casts a value, and warns if that has changed it. `what` names the value in the warning.
fn cast_in_place(value: &mut Value, target: &Type, what: impl Display, warnings: &Warnings) -> Result<()> {
    let new = cast(value, target)?;
    if !is_exact(value, &new) {
        let target = target.name();
        warnings.warn("spec", format_args!("{what} did not fit {target} and was changed; choose a wider type"));
    }
    *value = new;
    Ok(())
}

/// Whether the result of a cast stands for the same value.
fn is_exact(old: &Value, new: &Value) -> bool {
    match (old, new) {
        (_, Value::Null | Value::String(_))
        | (Value::Float32(_), Value::Float32(_))
        | (Value::Float32(_) | Value::Float64(_), Value::Float64(_)) => true,
        // Any text but `true` becomes false, which is exact only for the text `false`.
        (Value::String(text), Value::Boolean(flag)) => *flag || text.eq_ignore_ascii_case("false"),
        (Value::String(text), _) => has_digits(new, text),
        // A number such as 0.1 differs in binary, but counts as exact if it still prints with the same digits.
        (Value::Float64(old), Value::Float32(narrow)) => {
            *old == f64::from(*narrow) || has_digits(new, &format!("{old:e}"))
        }
        (Value::Decimal(old), Value::Float32(_) | Value::Float64(_)) => has_digits(new, &old.to_string()),
        _ => whole(old) == whole(new),
    }
}

/// The value as an integer, if it is one.
fn whole(value: &Value) -> Option<i128> {
    match value {
        Value::Boolean(flag) => Some((*flag).into()),
        Value::Date(number) | Value::Time(number) => Some((*number).into()),
        Value::Timestamp(number) => Some((*number).into()),
        Value::Float32(number) => (number.fract() == 0.0).then_some(*number as i128),
        Value::Float64(number) => (number.fract() == 0.0).then_some(*number as i128),
        Value::Decimal(decimal) => decimal.with_scale(0).ok()?.to_string().parse().ok(),
        _ => value.as_i64().map(i128::from),
    }
}

/// Whether a number prints with the significant digits of the text that it was made from.
fn has_digits(number: &Value, text: &str) -> bool {
    let digits = |text: &str| {
        let mantissa = text.chars().take_while(|letter| !matches!(letter, 'e' | 'E'));
        mantissa.filter(char::is_ascii_digit).collect::<String>().trim_matches('0').to_owned()
    };
    // A short text always fits into a normal float, and an integer that was parsed is exact.
    let printed = match number {
        Value::Float32(float) if !float.is_normal() || text.len() > f32::DIGITS as usize => format!("{float:e}"),
        Value::Float64(float) if !float.is_normal() || text.len() > f64::DIGITS as usize => format!("{float:e}"),
        _ => return true,
    };
    digits(&printed) == digits(text)
}

/// Converts a value to `target`. It fails for arrays, maps and structs, and for a text that does not parse. Bytes can
/// only become a string.
pub(super) fn cast(value: &Value, target: &Type) -> Result<Value> {
    let result = match (value, target) {
        (Value::Null, _) | (Value::String(_), Type::String) => return Ok(value.clone()),
        (Value::Array(_) | Value::Map(_) | Value::Struct(_), _) => None,
        (_, Type::String) => Some(AsText(value).to_string().into()),
        (Value::String(text), _) => from_text(text, target),
        (Value::Boolean(flag), _) => from_integer((*flag).into(), target),
        (Value::Date(number) | Value::Time(number), _) => from_integer((*number).into(), target),
        (Value::Timestamp(number), _) => from_integer(*number, target),
        (Value::Float32(number), _) => from_float((*number).into(), target),
        (Value::Float64(number), _) => from_float(*number, target),
        (Value::Decimal(decimal), Type::Float32 | Type::Float64) => from_float(decimal.to_f64(), target),
        (Value::Decimal(decimal), _) => {
            // The fraction is cut off.
            let whole = decimal.to_string().split('.').next().and_then(|digits| digits.parse().ok());
            whole.and_then(|whole| from_integer(whole, target))
        }
        _ => value.as_i64().and_then(|number| from_integer(number, target)),
    };
    result.ok_or_else(|| Error::data(format!("this {} cannot be cast to {}", value.type_name(), target.name())))
}

/// As in Java, only floats may have spaces around them, and any text but `true` is false.
fn from_text(text: &str, target: &Type) -> Option<Value> {
    match target {
        Type::Int8 => text.parse().ok().map(Value::Int8),
        Type::Int16 => text.parse().ok().map(Value::Int16),
        Type::Int32 => text.parse().ok().map(Value::Int32),
        Type::Int64 => text.parse().ok().map(Value::Int64),
        Type::Float32 => text.trim().parse().ok().map(Value::Float32),
        Type::Float64 => text.trim().parse().ok().map(Value::Float64),
        Type::Boolean => Some(text.eq_ignore_ascii_case("true").into()),
        _ => None,
    }
}

/// A narrower integer keeps the low bits, as in Java.
fn from_integer(number: i64, target: &Type) -> Option<Value> {
    Some(match target {
        Type::Int8 => Value::Int8(number as i8),
        Type::Int16 => Value::Int16(number as i16),
        Type::Int32 => Value::Int32(number as i32),
        Type::Int64 => Value::Int64(number),
        Type::Float32 => Value::Float32(number as f32),
        Type::Float64 => Value::Float64(number as f64),
        Type::Boolean => Value::Boolean(number != 0),
        _ => return None,
    })
}

/// As in Java, a type narrower than 64 bits is reached through a 32-bit integer, which saturates.
fn from_float(number: f64, target: &Type) -> Option<Value> {
    match target {
        Type::Float32 => Some(Value::Float32(number as f32)),
        Type::Float64 => Some(Value::Float64(number)),
        Type::Int64 => Some(Value::Int64(number as i64)),
        _ => from_integer((number as i32).into(), target),
    }
}
