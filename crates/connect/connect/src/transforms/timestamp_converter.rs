//! `TimestampConverter`: converts between strings, Unix times and the logical types of dates and times.

use connect_api::{
    Config, ConfigError, DatePattern, Error, Key, KeyType, Logical, Record, Result, Schema, Text, Transform, Type,
    Value, Verdict, Warnings,
};
use jiff::tz::TimeZone;

use super::fields::{self, Fields, ReplaceNull, Side};
use crate::converters::header::DAY_MS;
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

const NANOS_PER_MS: i128 = 1_000_000;
const INEXACT_TEXT: &str = "a time was misread: it has text after the pattern, a field that is out of range, or a \
                            fraction without exactly three digits (`S` counts milliseconds)";

pub(super) fn keys() -> Vec<Key> {
    vec![
        Key::new("field", KeyType::String, "The field with the time. Without one, the whole value is converted.")
            .default(""),
        Key::new("target.type", KeyType::String, "The new type: string, unix, Date, Time or Timestamp.")
            .one_of(&["string", "unix", "Date", "Time", "Timestamp"])
            .required(),
        Key::new("format", KeyType::String, "The pattern of strings, as in Java's SimpleDateFormat, in UTC.")
            .default(""),
        Key::new("unix.precision", KeyType::String, "The unit of Unix times.")
            .one_of(&["nanoseconds", "microseconds", "milliseconds", "seconds"])
            .default("milliseconds"),
        fields::replace_null_key(),
    ]
}

pub(super) fn new(config: &Config, side: Side) -> Built<dyn Transform> {
    // `get` returns `None` for an empty value, so the default of `format` and of `field` counts as not set.
    let format =
        config.get("format").map(DatePattern::new).transpose().map_err(|error| ConfigError::new("format", error))?;
    let target = match config.text("target.type") {
        "string" if format.is_none() => {
            return Err(ConfigError::new("format", "`target.type=string` requires this key"));
        }
        "string" => Schema::of(Type::String),
        "unix" => Schema::of(Type::Int64),
        "Date" => Schema::of_logical(Logical::Date),
        "Time" => Schema::of_logical(Logical::Time),
        _ => Schema::of_logical(Logical::Timestamp),
    };
    let unit_nanos = match config.text("unix.precision") {
        "nanoseconds" => 1,
        "microseconds" => 1000,
        "seconds" => 1000 * NANOS_PER_MS,
        _ => NANOS_PER_MS,
    };
    Ok(Box::new(TimestampConverter {
        side,
        field: config.get("field").map(Text::from),
        conversion: Conversion {
            logical: target.logical(),
            target,
            format,
            unit_nanos,
            warnings: config.warnings().clone(),
        },
        replace_null: ReplaceNull::new(config),
        schemas: SchemaCache::default(),
    }))
}

struct Conversion {
    target: Schema,
    /// The target's logical type. `None` for a string or a Unix time.
    logical: Option<Logical>,
    format: Option<DatePattern>,
    /// The length of the unit of Unix times.
    unit_nanos: i128,
    warnings: Warnings,
}

impl Conversion {
    /// Converts nanoseconds to whole units, each `unit` nanoseconds long, and warns if that drops a remainder.
    fn divide(&self, nanos: i128, unit: i128) -> i128 {
        let count = nanos / unit;
        if count * unit != nanos {
            // Times are held in milliseconds, so only these two units can leave a remainder.
            let unit = if unit == NANOS_PER_MS { "milliseconds" } else { "seconds" };
            self.warnings.warn("unix.precision", format_args!("a time was truncated to whole {unit}"));
        }
        count
    }

    /// Converts a time in place, by way of milliseconds since 1970. A null stays null.
    fn apply(&self, value: &mut Value) -> Result<()> {
        let out_of_range = |_| Error::data("the time is out of range; check `unix.precision`");
        let format = || self.format.as_ref().ok_or_else(|| Error::data("the time is a string, so set `format`"));
        let ms = match &*value {
            Value::Null => return Ok(()),
            Value::String(text) => {
                // As in Java, the parser accepts the mistakes that `INEXACT_TEXT` lists, so they only cause a warning.
                let (ms, is_exact) = format()?.parse_checked(text, &TimeZone::UTC)?;
                if !is_exact {
                    self.warnings.warn("format", INEXACT_TEXT);
                }
                ms
            }
            Value::Int64(count) => {
                self.divide(i128::from(*count) * self.unit_nanos, NANOS_PER_MS).try_into().map_err(out_of_range)?
            }
            Value::Date(days) => i64::from(*days) * DAY_MS,
            Value::Time(ms) => (*ms).into(),
            Value::Timestamp(ms) => *ms,
            other => {
                let found = other.type_name();
                return Err(Error::data(format!("a time cannot be {found}; cast it to int64 or string first")));
            }
        };

        // A date counts days since 1970, and a time milliseconds since midnight. The Euclidean division keeps both
        // right before 1970.
        *value = match (self.logical, &self.target.kind) {
            (Some(Logical::Date), _) => Value::Date(ms.div_euclid(DAY_MS).try_into().map_err(out_of_range)?),
            (Some(Logical::Time), _) => Value::Time(ms.rem_euclid(DAY_MS) as i32),
            (Some(_), _) => Value::Timestamp(ms),
            (None, Type::String) => format()?.format(ms, &TimeZone::UTC)?.into(),
            _ => Value::Int64(
                self.divide(i128::from(ms) * NANOS_PER_MS, self.unit_nanos).try_into().map_err(out_of_range)?,
            ),
        };
        Ok(())
    }

    /// The schema of the result, for a whole value or for a struct with the time in `field`.
    fn schema(&self, schema: &Schema, field: Option<&str>) -> Result<Schema> {
        let Some(name) = field else { return Ok(self.target.clone().with_optional(schema.optional)) };
        let mut new = schema.fields().to_vec();
        for field in new.iter_mut().filter(|field| *field.name == *name) {
            field.schema = self.schema(&field.schema, None)?;
        }
        Ok(fields::with_fields(schema, new)?.with_optional(schema.optional))
    }
}

struct TimestampConverter {
    side: Side,
    field: Option<Text>,
    conversion: Conversion,
    replace_null: ReplaceNull,
    schemas: SchemaCache<Schema>,
}

impl Transform for TimestampConverter {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let data = self.side.of(record);
        let derive = |schema: &Schema| self.conversion.schema(schema, self.field.as_deref());
        // Without `field`, the whole key or value is the time. A null takes this path too, so that its schema is
        // converted.
        let Some(name) = self.field.as_ref().filter(|_| !data.value.is_null()) else {
            self.conversion.apply(&mut data.value)?;
            if let Some(schema) = &mut data.schema {
                // The cache calls `derive` only for a schema that it does not have.
                *schema = self.schemas.get(schema, derive)?.clone();
            }
            return Ok(Verdict::Keep);
        };

        let convert =
            |value: &mut _| self.conversion.apply(value).map_err(|error| error.context(format!("field `{name}`")));
        fields::edit(data, |fields| match fields {
            // `expected` warns of a missing entry, and adds it as null.
            Fields::Map(entries) => convert(fields::expected(entries, name, &self.conversion.warnings, "field")),
            Fields::Struct(row) => {
                // With `replace.null.with.default`, nulls get their defaults before the conversion.
                self.replace_null.fill(row);
                row.schema = self.schemas.get(&row.schema, derive)?.clone();
                let index = row.schema.field_index(name);
                if index.is_none() {
                    fields::warn_missing(&self.conversion.warnings, "field", name);
                }
                index.map_or(Ok(()), |index| convert(&mut row.values[index]))
            }
        })?;
        Ok(Verdict::Keep)
    }
}
