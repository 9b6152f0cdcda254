//! The schemas of one table, and the conversion of its rows to keys and values.

use std::sync::atomic::{AtomicBool, Ordering};

use connect_api::{Data, Error, Field, Result, Schema, Struct, Text, Type, Value};

use super::catalog::{Column, Definition};
use super::config::{Settings, is_topic_character};
use super::events::Schemas;
use super::pgoutput::Cell;
use super::selection::Mask;
use super::types::{self, Codec, SqlType};

/// The longest name of a topic.
const MAX_TOPIC_CHARS: usize = 249;
const UNFIT: &str = "does not fit its schema, as with NaN in a decimal or an array of several dimensions; change the \
    type's handling mode, or exclude the column";
const UNAVAILABLE: &str = "is an unchanged TOAST value, and its type has no placeholder; set REPLICA IDENTITY FULL on \
    the table, or exclude the column";

/// How a column becomes a field.
struct Conversion {
    /// The position of the column in a row.
    index: usize,
    field: Field,
    codec: Codec,
    mask: Option<Mask>,
    /// The declared length of a string.
    length: usize,
    /// The value of a null, which a required column has in an old row.
    absent: Value,
    /// The value of an unchanged TOAST value, if the schema can hold one.
    placeholder: Option<Value>,
    has_warned: AtomicBool,
}

/// The fields of a key or a row.
struct Fields {
    schema: Schema,
    conversions: Vec<Conversion>,
}

/// A captured table. It is built once for each definition.
pub(super) struct Table {
    pub definition: Definition,
    /// `SCHEMA.TABLE`.
    pub id: Text,
    pub schema_name: Text,
    pub name: Text,
    pub topic: Text,
    pub envelope: Schema,
    /// Whether old rows contain all columns of the key.
    pub has_old_key: bool,
    key: Option<Fields>,
    row: Fields,
    is_strict: bool,
}

impl Table {
    pub(super) fn new(definition: Definition, settings: &Settings, schemas: &Schemas) -> Result<Table> {
        let (config, selection) = (&settings.config, &settings.selection);
        let id = format!("{}.{}", definition.schema, definition.name);
        let parts = [settings.prefix(), &definition.schema, &definition.name];
        let topic = parts.join(config.text("topic.delimiter"));
        let topic: String =
            topic.chars().map(|it| if is_topic_character(it) { it } else { '_' }).take(MAX_TOPIC_CHARS).collect();
        let schema_name = |suffix: &str| {
            let name = format!("{topic}.{suffix}");
            if config.text("schema.name.adjustment.mode") == "avro" { avro_name(&name, "_.") } else { name }
        };
        let names: Vec<String> = definition.columns.iter().map(|column| format!("{id}.{}", column.name)).collect();
        let convert = |index: usize, mask| Conversion::new(index, &definition.columns[index], mask, settings);
        let mut row = Vec::new();
        for (index, name) in names.iter().enumerate() {
            if selection.columns.allows(name)? {
                row.extend(convert(index, selection.mask(name)?));
            }
        }
        let row = Fields::new(schema_name("Value"), true, row);
        let configured = selection.key_columns(&names)?;
        let key_columns = if configured.is_empty() { &definition.key } else { &configured };
        let key: Vec<Conversion> = key_columns.iter().filter_map(|index| convert(*index, None)).collect();
        if key.len() < key_columns.len() {
            let message =
                format!("the key of {id} has a column of an unknown type; set `include.unknown.datatypes=true`");
            return Err(Error::fatal(message));
        }
        Ok(Table {
            envelope: schemas.envelope(&row.schema).named(schema_name("Envelope")),
            has_old_key: key_columns.iter().all(|index| definition.columns[*index].is_identity),
            key: (!key.is_empty()).then(|| Fields::new(schema_name("Key"), false, key)),
            row,
            is_strict: config.text("event.converting.failure.handling.mode") == "fail",
            id: id.into(),
            schema_name: definition.schema.as_str().into(),
            name: definition.name.as_str().into(),
            topic: topic.into(),
            definition,
        })
    }

    /// Whether a key or value contains the column at `index`.
    pub(super) fn uses(&self, index: usize) -> bool {
        self.key.iter().chain([&self.row]).flat_map(|fields| &fields.conversions).any(|it| it.index == index)
    }

    pub(super) fn key(&self, cells: &[Cell]) -> Result<Data> {
        let Some(key) = &self.key else { return Ok(Data::NULL) };
        Ok(Data::new(key.schema.clone(), self.convert(key, cells, true)?))
    }

    pub(super) fn row(&self, cells: &[Cell]) -> Result<Value> {
        self.convert(&self.row, cells, self.is_strict)
    }

    /// Whether an update has changed the key.
    pub(super) fn changes_key(&self, old: &[Cell], new: &[Cell]) -> Result<bool> {
        let differs = |conversion: &Conversion| old.get(conversion.index) != new.get(conversion.index);
        // Different text can be the same value, such as 1.0 and 1.00.
        let text_differs = self.key.as_ref().is_some_and(|key| key.conversions.iter().any(differs));
        Ok(self.has_old_key && text_differs && self.key(old)? != self.key(new)?)
    }

    fn convert(&self, fields: &Fields, cells: &[Cell], is_strict: bool) -> Result<Value> {
        let mut values = Vec::with_capacity(fields.conversions.len());
        for conversion in &fields.conversions {
            let schema = &conversion.field.schema;
            let value = match cells.get(conversion.index) {
                Some(Cell::Text(text)) => match conversion.codec.decode(text, schema) {
                    Some(value) => value,
                    None => self.report(conversion, UNFIT, is_strict).map(|()| Value::Null)?,
                },
                Some(Cell::Null) => conversion.absent.clone(),
                Some(Cell::Unchanged) => match &conversion.placeholder {
                    Some(placeholder) if matches!(conversion.mask, Some(Mask::Replace(_))) => placeholder.clone(),
                    // A sink must still recognize the placeholder, so it is not truncated or hashed.
                    Some(placeholder) => {
                        values.push(placeholder.clone());
                        continue;
                    }
                    None => self.report(conversion, UNAVAILABLE, is_strict).map(|()| conversion.absent.clone())?,
                },
                None => return Err(Error::failed(format!("a row of {} has fewer columns than the table", self.id))),
            };
            values.push(match &conversion.mask {
                Some(mask) => mask.apply(value, schema, conversion.length),
                None => value,
            });
        }
        Ok(Struct::new(fields.schema.clone(), values).into())
    }

    /// Fails, or warns once for each column, because a value cannot be written as it is.
    #[cold]
    fn report(&self, conversion: &Conversion, problem: &str, is_strict: bool) -> Result<()> {
        let message = format!("a value of {}.{} {problem}", self.id, conversion.field.name);
        if is_strict {
            return Err(Error::fatal(message));
        }
        if !conversion.has_warned.swap(true, Ordering::Relaxed) {
            tracing::warn!("{message}. Such values are written as null, or as the default of a required column");
        }
        Ok(())
    }
}

impl Fields {
    fn new(name: String, is_optional: bool, conversions: Vec<Conversion>) -> Fields {
        let schema = Schema::structure(conversions.iter().map(|conversion| conversion.field.clone()));
        Fields { schema: schema.named(name).with_optional(is_optional), conversions }
    }
}

impl Conversion {
    /// Returns `None` for a column whose type has no mapping.
    fn new(index: usize, column: &Column, mask: Option<Mask>, settings: &Settings) -> Option<Conversion> {
        let Some((codec, mut schema)) = types::map(&column.sql, column.modifier, &settings.modes) else {
            tracing::warn!(
                column = column.name,
                "leaving out a column of an unknown type; see include.unknown.datatypes"
            );
            return None;
        };
        let has_length = schema.kind == Type::String
            && matches!(&column.sql, SqlType::Named(name) if name == "varchar" || name == "bpchar");
        let length = usize::try_from(column.modifier - 4).ok().filter(|_| has_length).unwrap_or(usize::MAX);
        if let Some(mask) = &mask {
            if schema.kind != Type::String && !matches!(mask, Mask::Truncate(_)) {
                tracing::warn!(column = column.name, "masks apply only to strings; exclude the column instead");
            }
            schema = mask.describe(schema, length);
        }
        let default = column.default.as_ref().and_then(|text| codec.default_value(&column.sql, text, &schema));
        let schema = schema.with(|parts| {
            parts.optional |= column.is_optional;
            parts.default = default.clone();
        });
        let absent = if column.is_optional { Value::Null } else { default.unwrap_or_else(|| codec.zero(&schema)) };
        let placeholder = codec.placeholder(&schema, &settings.modes);
        let is_avro = settings.config.text("field.name.adjustment.mode") == "avro";
        let field = Field::new(if is_avro { avro_name(&column.name, "_") } else { column.name.clone() }, schema);
        Some(Conversion { index, field, codec, mask, length, absent, placeholder, has_warned: AtomicBool::new(false) })
    }
}

/// Replaces all but letters, digits and `allowed` by underscores, and puts one before a leading digit.
fn avro_name(name: &str, allowed: &str) -> String {
    let lead = name.starts_with(|letter: char| letter.is_ascii_digit()).then_some('_');
    let valid = |letter: char| if letter.is_ascii_alphanumeric() || allowed.contains(letter) { letter } else { '_' };
    lead.into_iter().chain(name.chars().map(valid)).collect()
}
