//! Converts a record to a change of a table. A value is a struct, a map or Debezium's change event.
//!
//! An update's event has a TOAST placeholder instead of a large PostgreSQL value that has not changed. A new read is
//! change capture's repair of a table: it sends all rows again and then an end record, at which the sink removes the
//! rows that the read lacks.

use std::borrow::Cow;
use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use connect_api::read::{END_HEADER, End, PART_HEADER, Part};
use connect_api::{Bytes, ConfigError, Error, Record, Result, Schema, SinkRecord, Value, json};
use md5::{Digest, Md5};

use super::bits::{is_bits, is_varbit};
use super::config::{Action, Deletes, KeyMode, Naming, Settings};
use super::convert::column_kind_in;
use super::reads::Logged;
use crate::sql::database::{Kind, TableName};
use crate::sql::dialect::Dialect;

/// The placeholders of `table.name.format`.
pub(super) const PLACEHOLDERS: [&str; 4] = ["${topic}", "${source.db}", "${source.schema}", "${source.table}"];
pub(super) const NO_KEY: &str = "the source table has no key; give it one, or leave its topic out of this sink and copy it \
    with another that has pk.mode=none";

#[derive(Clone)]
pub(super) struct Field<'a> {
    pub name: &'a str,
    pub schema: Option<&'a Schema>,
    pub value: Cow<'a, Value>,
    /// Whether a header or the row's schema shows this key field to be a `varbit(n)`. Its schema is that of `bit(n)`.
    pub is_varbit_key: bool,
}

impl Field<'_> {
    /// The type of a new column for this field.
    pub(super) fn new_column_kind(&self, dialect: Dialect) -> Option<Kind> {
        if self.is_varbit_key && self.schema.is_some() && dialect == Dialect::Postgres {
            // `None` means that the bit string has no fixed length.
            return Some(Kind::Bits(None));
        }
        column_kind_in(dialect, self.schema, &self.value)
    }
}

#[derive(Clone)]
pub(super) struct Change<'a> {
    pub table: TableName,
    pub action: Action,
    /// The primary key's fields, then the others.
    pub fields: Vec<Field<'a>>,
    pub key_count: usize,
    /// Whether the fields come from a change event.
    pub is_event: bool,
    /// Whether no field was left out for its TOAST placeholder.
    pub is_complete: bool,
    /// Whether it comes from change capture, and the sink may alter its table.
    pub may_evolve: bool,
    /// Whether a new read of its table is due or has begun, according to the record's header.
    pub part: Option<Part>,
    /// Whether a new read replaces all rows of its table.
    pub is_mirrored: bool,
    /// How far the table is in such a read. The sink changes types only for one. `of` leaves it at its default.
    pub logged: Logged,
    pub record: &'a Record,
}

impl<'a> Change<'a> {
    /// Returns `None` for a record that the configuration skips.
    /// `record.record` is the record after the converters and transforms, and `record.origin` is the one that was
    /// consumed.
    pub(super) fn of(record: &'a SinkRecord, settings: &'a Settings) -> Result<Option<Change<'a>>> {
        let value = &record.record.value.value;
        let operation = operation(value);
        let member = |name| value.get(name).unwrap_or(&Value::Null);
        // Debezium's operations are `c` (create), `r` (snapshot), `u` (update), `d` (delete), `t` (truncate) and `m`
        // (message). A value without one is a plain row or a tombstone.
        // `settings.action` is the insert, upsert or update that `insert.mode` selects.
        let (mut action, row) = match operation {
            None if value.is_null() => (Action::Delete, value),
            None => (settings.action, value),
            Some("d") => (Action::Delete, member("before")),
            Some("t") if settings.truncates => (Action::Truncate, &Value::Null),
            Some("t" | "m") => return Ok(None),
            Some(_) => (settings.action, member("after")),
        };

        match settings.deletes {
            _ if action != Action::Delete => {}
            // The table's name needs the event's `source`, which a tombstone lacks. The delete event before it has
            // already removed the row.
            Deletes::Apply if value.is_null() && settings.naming.needs_source() => return Ok(None),
            Deletes::Apply => {}
            Deletes::Skip => return Ok(None),
            Deletes::Reject => {
                return Err(Error::data(
                    "the record is a delete; set delete.enabled to true, or to false to skip deletes",
                ));
            }
        }

        let is_event = operation.is_some();
        let mut fields = if action == Action::Truncate { Vec::new() } else { key_fields(record, row, settings)? };
        // This delete takes its key from the old row. Unless `delete.full.row` declares that row complete, its columns
        // outside PostgreSQL's replica identity may hold invented zeros or defaults.
        if operation == Some("d")
            && settings.key_mode == KeyMode::RecordValue
            && !row.is_null()
            && !settings.has_full_rows
        {
            check_old_key(&record.record, &fields)?;
        }

        // A `varbit(n)` key must not be padded like a `bit(n)`, but the key's own schema may not tell them apart.
        for field in fields
            .iter_mut()
            .filter(|field| field.schema.is_none() || is_bits(field.schema) && !is_varbit(field.schema))
        {
            field.is_varbit_key =
                is_varbit(field_schema(row, field.name)) || names_varbit_key(&record.record, field.name);
        }

        let key_count = fields.len();
        let mut is_complete = true;
        if !matches!(action, Action::Delete | Action::Truncate) {
            is_complete = add_values(&mut fields, row, &record.record.topic, operation, settings)?;
            // A patch updates only the columns that it has, so a TOAST value stays as it is. Like an upsert, it inserts
            // a missing row.
            action = if action == Action::Upsert && !is_complete { Action::Patch } else { action };
        }

        let table = settings.naming.table(&record.record.topic, value.get("source"))?;
        let may_evolve = settings.adds_columns && (is_event || is_captured(&record.record));
        // A truncate has no row that a read could replace.
        let part = part_of(record).filter(|_| action != Action::Truncate);
        Ok(Some(Change {
            table,
            action,
            fields,
            key_count,
            is_event,
            is_complete,
            may_evolve,
            part,
            // `follows_reads` is true if the settings make the table an exact copy of its source. With `pk.mode=none`,
            // that holds only for records without a key.
            is_mirrored: settings.follows_reads(has_key(record)),
            logged: Logged::default(),
            record: &record.record,
        }))
    }

    pub(super) fn has_whole_row(&self) -> bool {
        self.is_complete && !matches!(self.action, Action::Delete | Action::Truncate)
    }
}

/// Whether a record comes from change capture, also if a transform has flattened it. Its row was valid in the source.
pub(super) fn is_captured(record: &Record) -> bool {
    operation(&record.value.value).is_some()
        || record.headers.iter().any(|header| header.key.starts_with("__debezium."))
}

/// Whether the next records have the same fields. If these do not fit the table, the table is at fault.
pub(super) fn is_uniform(record: &Record) -> bool {
    record.value.schema.is_some() || is_captured(record)
}

/// The kind of database in an event's `source`.
pub(super) fn connector_of(record: &Record) -> Option<&str> {
    record.value.value.get("source")?.get("connector")?.as_str()
}

pub(super) fn is_truncate(record: &Record) -> bool {
    operation(&record.value.value) == Some("t")
}

/// The last header with this name as Kafka has it, before the header converter and the transforms.
fn raw_header<'a>(record: &'a SinkRecord, name: &str) -> Option<&'a [u8]> {
    record.origin.headers.iter().rfind(|header| header.key == name)?.value.as_deref()
}

/// The value of a header that contains JSON.
pub(super) fn json_header(record: &Record, name: &str) -> Option<Value> {
    let header = &record.headers.iter().find(|header| *header.key == *name)?.data.value;
    // Header converters return either the JSON text or its content.
    let parsed = header.as_str().and_then(|text| json::parse(&Bytes::copy_from_slice(text.as_bytes())).ok());
    Some(parsed.unwrap_or_else(|| header.clone()))
}

/// Whether the source's header lists this key field as a `varbit(n)`.
fn names_varbit_key(record: &Record, field: &str) -> bool {
    let Some(Value::Array(names)) = json_header(record, "__vltava.varbit.keys") else { return false };
    names.iter().any(|name| name.as_str() == Some(field))
}

/// Whether the record has a key in Kafka, other than one that is only there because its topic is compacted.
pub(super) fn has_key(record: &SinkRecord) -> bool {
    record.origin.key.is_some() && raw_header(record, "__vltava.filler.key").is_none()
}

/// How a record relates to a new read of its source table.
pub(super) fn part_of(record: &SinkRecord) -> Option<Part> {
    Part::parse(raw_header(record, PART_HEADER)?)
}

/// Whether the record lacks the key that the sink needs, and `auto.repair` reads its table again once that has one.
pub(super) fn awaits_key(record: &SinkRecord, settings: &Settings) -> bool {
    // The question is whether the sink would follow the read once the records have keys, hence the `true`.
    let follows_key =
        settings.key_mode == KeyMode::RecordKey && settings.evolves_types() && settings.follows_reads(true);
    follows_key && record.record.key.value.is_null() && raw_header(record, "__vltava.auto.repair").is_some()
}

/// The end of a read, if the record is one.
pub(super) fn end_of(record: &SinkRecord) -> Option<End> {
    End::parse(raw_header(record, END_HEADER)?)
}

/// The `op` of a change event.
fn operation(value: &Value) -> Option<&str> {
    let operation = value.get("op")?.as_str().filter(|code| ["c", "r", "u", "d", "t", "m"].contains(code))?;
    let has_source = matches!(value.get("source"), Some(Value::Struct(_) | Value::Map(_)));
    let has_row = value.get("after").or(value.get("before")).is_some();
    // A plain row can have a field `op` too. So an event also needs `source` and a row, or both rows. A truncate or a
    // message has only `source`.
    (has_row && (has_source || value.get("after").and(value.get("before")).is_some())
        || has_source && matches!(operation, "t" | "m"))
    .then_some(operation)
}

fn field_schema<'a>(row: &'a Value, name: &str) -> Option<&'a Schema> {
    let Value::Struct(row) = row else { return None };
    row.schema.fields().iter().find(|field| *field.name == *name).map(|field| &field.schema)
}

/// The fields of a struct, or of a map whose keys are strings.
fn fields_of(value: &Value) -> Option<Vec<Field<'_>>> {
    let field = |name, schema, value| Field { name, schema, value: Cow::Borrowed(value), is_varbit_key: false };
    match value {
        Value::Struct(row) => {
            let pairs = row.schema.fields().iter().zip(&row.values);
            Some(pairs.map(|(known, value)| field(&known.name, Some(&known.schema), value)).collect())
        }
        Value::Map(entries) => entries.iter().map(|(name, value)| Some(field(name.as_str()?, None, value))).collect(),
        _ => None,
    }
}

/// The fields of the primary key, from the place that `pk.mode` names. `row` is the value, or the row in a change
/// event.
fn key_fields<'a>(record: &'a SinkRecord, row: &'a Value, settings: &'a Settings) -> Result<Vec<Field<'a>>> {
    let names = &settings.key_fields;
    let key = &record.record.key;
    let (source, place) = match settings.key_mode {
        KeyMode::None => return Ok(Vec::new()),
        KeyMode::Kafka => {
            let origin = &record.origin;
            let values = [(*origin.partition.topic).into(), origin.partition.partition.into(), origin.offset.into()];
            let field = |(name, value): (&'a String, Value)| Field {
                name,
                schema: None,
                value: Cow::Owned(value),
                is_varbit_key: false,
            };
            return Ok(names.iter().zip(values).map(field).collect());
        }
        KeyMode::RecordValue if !row.is_null() => (row, "value"),
        // A tombstone has no row, so `record_value` falls back to the record's key.
        KeyMode::RecordKey | KeyMode::RecordValue => (&key.value, "key"),
    };

    let mut fields = match (fields_of(source), &names[..]) {
        (Some(fields), _) => fields,
        // A primitive key becomes the one column that `pk.fields` names.
        (None, [name]) if place == "key" => {
            vec![Field { name, schema: key.schema.as_ref(), value: Cow::Borrowed(source), is_varbit_key: false }]
        }
        (None, _) if source.is_null() && is_captured(&record.record) && place == "key" => {
            return Err(Error::data(NO_KEY));
        }
        (None, _) => {
            let found = source.type_name();
            return Err(Error::data(format!(
                "the {place} is a {found}, which has no fields; check pk.mode and pk.fields"
            )));
        }
    };

    // `pk.fields` selects the fields and gives their order.
    if !names.is_empty() {
        if place == "key" && names.len() < fields.len() {
            let message = "it names only a part of the record's key, so records with different keys can share a row";
            settings.warnings.warn("pk.fields", message);
        }
        let take = |name: &String| {
            let index = fields.iter().position(|field| field.name == name);
            let missing = || Error::data(format!("the {place} has no field `{name}`, which pk.fields names"));
            index.map(|index| fields.swap_remove(index)).ok_or_else(missing)
        };
        fields = names.iter().map(take).collect::<Result<_>>()?;
    }

    match fields.iter().find(|field| field.value.is_null()) {
        Some(field) => Err(Error::data(format!("the primary key's field `{}` is null in the {place}", field.name))),
        None if fields.is_empty() => Err(Error::data(format!("the {place} has no fields for the primary key"))),
        None => Ok(fields),
    }
}

/// Rejects a delete whose key may be invented, because it would delete another row. In PostgreSQL's events, the
/// required columns outside the replica identity hold their default or zero. Only the record's key shows which columns
/// are inside.
fn check_old_key(record: &Record, fields: &[Field<'_>]) -> Result<()> {
    let connector = connector_of(record);
    let key = &record.key.value;
    // A value is doubtful if it could be invented and the record's key does not confirm it. A primitive key is compared
    // as a whole.
    let is_doubtful = |field: &Field<'_>| {
        let default = field.schema.and_then(|schema| schema.default.as_ref());
        key.get(field.name).unwrap_or(key) != &*field.value && (is_zero(&field.value) || default == Some(&field.value))
    };
    // A table without a key has a full replica identity. Its rows may well have a zero in some of the fields.
    let is_full_row = key.is_null() && !fields.iter().all(is_doubtful);
    match fields.iter().find(|field| is_doubtful(field)) {
        Some(field) if !is_full_row && connector.is_none_or(|name| name == "postgresql") => Err(Error::data(format!(
            "the field `{}` of the delete is zero or its default, which may stand for a column outside the replica \
             identity; use pk.mode=record_key, or set delete.full.row=true if the table has REPLICA IDENTITY FULL",
            field.name
        ))),
        _ => Ok(()),
    }
}

/// Whether a value is the zero of its type, also in the forms that JSON without a schema gives to decimals and times.
fn is_zero(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            text.bytes().all(|byte| b"0.-:Z".contains(&byte))
                // These are a zero byte in base64, the epoch as a date, and an empty interval.
                || ["AA==", "1970-01-01Z", "P0Y0M0DT0H0M0S"].contains(&&**text)
                || text.starts_with("1970-01-01T00:00:00")
        }
        Value::Bytes(bytes) => bytes.iter().all(|byte| *byte == 0),
        Value::Boolean(flag) => !flag,
        Value::Float32(number) => *number == 0.0,
        Value::Float64(number) => *number == 0.0,
        Value::Decimal(number) => number.to_f64() == 0.0,
        Value::Date(0) | Value::Time(0) | Value::Timestamp(0) => true,
        Value::Array(items) => items.is_empty(),
        // Debezium's `VariableScaleDecimal`.
        Value::Struct(_) | Value::Map(_) => value.get("value").is_some_and(is_zero),
        _ => value.as_i64() == Some(0),
    }
}

/// Appends the row's selected fields after the keys. Returns false if it left out a TOAST placeholder.
/// `operation` is the `op` of a change event, and `None` for a plain row.
fn add_values<'a>(
    fields: &mut Vec<Field<'a>>,
    row: &'a Value,
    topic: &str,
    operation: Option<&str>,
    settings: &Settings,
) -> Result<bool> {
    let values = fields_of(row).ok_or_else(|| {
        Error::data(format!("the value is a {}, not a struct or a JSON object; check value.converter", row.type_name()))
    })?;

    let key_count = fields.len();
    let mut is_complete = true;
    let included: Vec<&str> = for_topic(&settings.included, topic).collect();
    for mut field in values {
        let is_selected = (included.is_empty() || included.contains(&field.name))
            && !for_topic(&settings.excluded, topic).any(|name| name == field.name)
            && !fields[..key_count].iter().any(|key| key.name == field.name);
        if !is_selected {
            continue;
        }

        // A snapshot has all values.
        if operation != Some("r") && settings.unavailable.matches(&field.value) {
            is_complete = false;
            continue;
        }

        // A null in a change event is the source's real value, so only a plain row gets the default.
        let default = field.schema.and_then(|schema| schema.default.as_ref());
        if let Some(default) =
            default.filter(|_| field.value.is_null() && settings.uses_defaults && operation.is_none())
        {
            let name = field.name;
            let remedy = "set this key to false to keep nulls";
            let key = "replace.null.with.default";
            settings
                .warnings
                .warn(key, format_args!("a null in the field `{name}` of {topic} became its default; {remedy}"));
            field.value = Cow::Borrowed(default);
        }
        fields.push(field);
    }
    Ok(is_complete)
}

/// The names in a list of `FIELD` and `TOPIC:FIELD` that apply to a topic.
fn for_topic<'a>(entries: &'a [String], topic: &'a str) -> impl Iterator<Item = &'a str> {
    entries.iter().filter_map(move |entry| match entry.split_once(':') {
        Some((scope, name)) => (scope == topic).then_some(name),
        None => Some(entry),
    })
}

/// Recognizes the placeholder of a TOAST value that an update did not change.
pub(crate) struct Unavailable {
    text: String,
    /// Its other forms as a string: base64, hex, the JSON of an hstore, and the name-based UUID in an array of UUIDs.
    variants: [String; 4],
}

impl Unavailable {
    pub(crate) fn new(text: &str) -> Unavailable {
        let mut hash: [u8; 16] = Md5::digest(text).into();
        // These bits mark a UUID of version 3, which is based on MD5, and its standard variant.
        (hash[6], hash[8]) = (hash[6] & 0x0f | 0x30, hash[8] & 0x3f | 0x80);
        let hex = format!("{:032x}", u128::from_be_bytes(hash));
        let uuid = [0..8, 8..12, 12..16, 16..20, 20..32].map(|part| &hex[part]).join("-");
        let hstore = serde_json::json!({text: text}).to_string();
        Unavailable {
            text: text.to_owned(),
            variants: [BASE64_STANDARD.encode(text), connector_support::hex::hex(text.as_bytes()), hstore, uuid],
        }
    }

    /// Whether the value is the placeholder, in the form that the column's type gives it. An empty placeholder matches
    /// nothing.
    pub(crate) fn matches(&self, value: &Value) -> bool {
        match value {
            _ if self.text.is_empty() => false,
            Value::String(text) => **text == self.text || self.variants.iter().any(|variant| **text == *variant),
            Value::Bytes(bytes) => *bytes == self.text.as_bytes(),
            Value::Array(items) if items.len() == 1 => self.matches(&items[0]),
            // An array of integers has the placeholder's bytes as its items.
            Value::Array(items) => items.iter().map(Value::as_i64).eq(self.text.bytes().map(|byte| Some(byte.into()))),
            Value::Map(entries) => matches!(&entries[..], [(key, value)] if self.matches(key) && self.matches(value)),
            _ => false,
        }
    }
}

pub(super) fn shared_table(first: &str, second: &str, table: &TableName) -> String {
    format!(
        "the topics {first} and {second} share the table {table}; check `table.name.format`, or name their tables in \
         `topics.to.tables.mapping`"
    )
}

impl Naming {
    /// Whether the table's name depends on the `source` of a change event.
    pub(super) fn needs_source(&self) -> bool {
        self.schema_format.iter().chain([&self.table_format]).any(|format| format.contains("${source."))
    }

    /// Whether the format means to give the topic a table of its own.
    pub(super) fn separates(&self, topic: &str) -> bool {
        !self.by_topic.contains_key(topic)
            && self.schema_format.iter().chain([&self.table_format]).any(|format| format.contains("${topic}"))
    }

    /// Whether all records of the record's topic go to `table`, as far as the names show.
    pub(super) fn is_only_table(&self, record: &SinkRecord, table: &TableName) -> bool {
        let topic = &*record.origin.partition.topic;
        // A name from `source` or from a transformed topic can vary between records, unless the topic itself is named
        // after the table.
        (!self.needs_source() && *record.record.topic == *topic) || topic.ends_with(&table.name)
    }

    /// Fails if two topics get the same table only because their names are adjusted.
    pub(super) fn check_topics(&self, topics: &[&str], dialect: Dialect) -> Result<(), ConfigError> {
        let mut owners = HashMap::new();
        for topic in topics.iter().filter(|topic| self.separates(topic)) {
            // Without a record there is no `source`, so a format that needs one cannot be checked here.
            let Ok(table) = self.table(topic, None) else { continue };
            if let Some(other) = owners.insert(dialect.table_identity(&table), topic).filter(|other| *other != topic) {
                return Err(ConfigError::new("topics", shared_table(other, topic, &table)));
            }
        }
        Ok(())
    }

    pub(super) fn fold_case(&self, name: &str) -> String {
        if self.is_lower_case { name.to_ascii_lowercase() } else { name.to_owned() }
    }

    /// The table for a topic. `source` is the member of that name in a change event. A placeholder's value stays within
    /// one name, whatever it contains.
    pub(super) fn table(&self, topic: &str, source: Option<&Value>) -> Result<TableName> {
        let expand = |format: &String| {
            let mut pieces = format.split("${");
            let mut name = pieces.next().unwrap_or_default().to_owned();
            for (placeholder, rest) in pieces.filter_map(|piece| piece.split_once('}')) {
                // Any placeholder but `${source.…}` is `${topic}`.
                match (placeholder.strip_prefix("source."), self.by_topic.get(topic)) {
                    (None, Some(mapped)) => name += mapped,
                    // `replaced` has the characters that the configuration does not keep in a table's name.
                    (None, None) => name += &topic.replace(self.replaced, "_"),
                    (Some(field), _) => {
                        let missing = || Error::data(format!("table.name.format needs the field {placeholder}"));
                        name += source.and_then(|source| source.get(field)?.as_str()).ok_or_else(missing)?;
                    }
                }
                name += rest;
            }
            Ok::<_, Error>(self.fold_case(&name))
        };
        Ok(TableName {
            schema: self.schema_format.as_ref().map(expand).transpose()?,
            name: expand(&self.table_format)?,
        })
    }
}
