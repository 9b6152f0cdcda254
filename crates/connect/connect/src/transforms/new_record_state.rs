//! Debezium's `ExtractNewRecordState`: replaces a change event by the row that it describes.

use std::mem::take;

use connect_api::{
    Config, ConfigError, Data, Error, Field, Header, Key, KeyType, Record, Result, Schema, Text, Transform, Type,
    Value, Verdict, Warnings,
};

use super::fields::{self, Fields, Projection, ReplaceNull};
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

const MODE: &str = "delete.tombstone.handling.mode";
const OLD_MODE: &str = "delete.handling.mode";
const OLD_DROP: &str = "drop.tombstones";
const DELETED: &str = "__deleted";

pub(super) fn keys() -> Vec<Key> {
    let key = |name, doc| Key::new(name, KeyType::String, doc);
    let flag = |name, doc| Key::new(name, KeyType::Boolean, doc);
    vec![
        key(MODE, "What becomes of deletes and tombstones. The default is `tombstone`.").one_of(&[
            "drop",
            "tombstone",
            "rewrite",
            "rewrite-with-tombstone",
            "delete-to-tombstone",
        ]),
        key(OLD_MODE, "Debezium 2's key for deletes.").one_of(&["drop", "rewrite", "none"]),
        flag(OLD_DROP, "Debezium 2's key for tombstones."),
        Key::new("add.fields", KeyType::List, "Parts of the event to add as fields, such as `op,source.lsn:lsn`."),
        key("add.fields.prefix", "The prefix of the added fields.").default("__"),
        Key::new("add.headers", KeyType::List, "Parts of the event to add as headers."),
        key("add.headers.prefix", "The prefix of the added headers.").default("__"),
        key("route.by.field", "The column whose value becomes the topic."),
        key("drop.fields.header.name", "A header that lists the fields to remove."),
        flag("drop.fields.from.key", "Whether to remove those fields from the key too.").default("false"),
        flag("drop.fields.keep.schema.compatible", "Whether required fields stay.").default("true"),
        fields::replace_null_key(),
    ]
}

/// What becomes of a delete event.
#[derive(Clone, Copy, PartialEq)]
enum OnDelete {
    Drop,
    /// A null that has the row's schema.
    Null,
    Tombstone,
    /// The old row with `__deleted`.
    Rewrite,
}

pub(super) fn new(config: &Config) -> Built<dyn Transform> {
    let keeps_by_old_key = config.text(OLD_DROP) == "false";
    // `MODE` takes precedence. The last three arms apply Debezium 2's two keys, if at least one of them is set.
    let (on_delete, keeps_tombstones) = match (config.text(MODE), config.text(OLD_MODE), config.text(OLD_DROP)) {
        ("tombstone", ..) | ("", "", "") => (OnDelete::Null, false),
        ("drop", ..) => (OnDelete::Drop, false),
        ("rewrite", ..) => (OnDelete::Rewrite, false),
        ("rewrite-with-tombstone", ..) => (OnDelete::Rewrite, true),
        ("delete-to-tombstone", ..) => (OnDelete::Tombstone, false),
        (_, "rewrite", _) => (OnDelete::Rewrite, keeps_by_old_key),
        (_, "none", _) => (OnDelete::Null, keeps_by_old_key),
        _ => (OnDelete::Drop, keeps_by_old_key),
    };
    for old in [OLD_MODE, OLD_DROP].into_iter().filter(|old| config.get(old).and(config.get(MODE)).is_some()) {
        config.warnings().warn(old, format_args!("this key has no effect, because `{MODE}` is set too"));
    }
    Ok(Box::new(NewRecordState {
        on_delete,
        keeps_tombstones,
        fields: Reference::list(config, "add.fields")?,
        headers: Reference::list(config, "add.headers")?,
        route_by: config.get("route.by.field").map(Text::from),
        drop_header: config.get("drop.fields.header.name").map(Text::from),
        drops_from_key: config.flag("drop.fields.from.key"),
        keeps_required: config.flag("drop.fields.keep.schema.compatible"),
        replace_null: ReplaceNull::new(config),
        warnings: config.warnings().clone(),
        plans: SchemaCache::default(),
    }))
}

/// A part of the event that becomes a field or a header.
struct Reference {
    /// The struct in the event that has the field, such as `source`. `None` for a field of the event itself.
    parent: Option<Text>,
    field: Text,
    new_name: Text,
}

impl Reference {
    /// Parses the items under `key`, each of the form `[parent.]field[:new_name]`.
    fn list(config: &Config, key: &str) -> Result<Vec<Reference>, ConfigError> {
        let prefix = config.text(&format!("{key}.prefix"));
        let parse = |item: &str| {
            let (path, new_name) = item.split_once(':').unwrap_or((item, item));
            if new_name.is_empty() || new_name.contains(':') {
                return Err(ConfigError::new(key, format!("`{item}` does not have the form name or name:new_name")));
            }
            // A name without a parent gets the one in which Debezium's events have it.
            let (parent, field) = match (path.split_once('.'), path) {
                (Some((parent, field)), _) => (Some(parent), field),
                (_, "op" | "ts_ms" | "ts_us" | "ts_ns") => (None, path),
                (_, "id" | "total_order" | "data_collection_order") => (Some("transaction"), path),
                _ => (Some("source"), path),
            };
            // An item without a new name is named after its path.
            let new_name = if path == item { path.replace('.', "_") } else { new_name.to_owned() };
            let new_name = format!("{prefix}{new_name}").into();
            Ok(Reference { parent: parent.map(Text::from), field: field.into(), new_name })
        };
        config.list(key).into_iter().map(parse).collect()
    }

    /// A field that its parent lacks is looked for in the event itself, where another transform may have put it.
    fn value<'a>(&self, event: &'a Value) -> Option<&'a Value> {
        self.parent.as_ref().and_then(|parent| event.get(parent)?.get(&self.field)).or_else(|| event.get(&self.field))
    }

    /// The schema of the field that `value` finds, made optional and without a default.
    fn schema(&self, event: &Schema) -> Option<Schema> {
        let nested = self.parent.as_ref().and_then(|parent| child(child(event, parent)?, &self.field));
        Some(fields::basics(nested.or_else(|| child(event, &self.field))?).with_optional(true))
    }
}

fn child<'a>(schema: &'a Schema, name: &str) -> Option<&'a Schema> {
    Some(&schema.fields()[schema.field_index(name)?].schema)
}

/// The schemas that follow from an event's schema.
struct Plan {
    /// The row's schema in the event.
    row: Schema,
    /// The row's schema with the added fields.
    result: Schema,
    /// For each of `add.fields`, whether the event has it.
    has_field: Vec<bool>,
    /// For each of `add.headers`, its schema if the event has it.
    headers: Vec<Option<Schema>>,
}

impl Plan {
    /// With `rewrites`, the result also has the field `__deleted`.
    fn new(event: &Schema, fields: &[Reference], headers: &[Reference], rewrites: bool) -> Result<Plan> {
        let row = event.fields()[fields::index_of(event, "after")?].schema.clone();
        let deleted = rewrites.then(|| Field::new(DELETED, Schema::of(Type::String).with_optional(true)));
        let added = fields.iter().map(|field| Some(Field::new(field.new_name.clone(), field.schema(event)?)));
        let added: Vec<Option<Field>> = added.collect();
        let has_field = added.iter().map(Option::is_some).collect();
        let all = row.fields().iter().cloned().chain(deleted).chain(added.into_iter().flatten()).collect();
        let headers = headers.iter().map(|header| header.schema(event)).collect();
        Ok(Plan { result: fields::with_fields(&row, all)?, row, has_field, headers })
    }
}

struct NewRecordState {
    on_delete: OnDelete,
    keeps_tombstones: bool,
    fields: Vec<Reference>,
    headers: Vec<Reference>,
    route_by: Option<Text>,
    drop_header: Option<Text>,
    drops_from_key: bool,
    keeps_required: bool,
    replace_null: ReplaceNull,
    warnings: Warnings,
    plans: SchemaCache<Plan>,
}

/// Whether the value is a change event. Heartbeats and transaction markers are not.
fn is_event(value: &Value) -> bool {
    let has = |name| value.get(name).is_some();
    match value {
        Value::Struct(row) => fields::is_envelope(&row.schema) && has("after"),
        // A value without a schema has no name, so its fields must identify it.
        _ => has("op") && has("source") && (has("after") || has("before")),
    }
}

/// Moves a field out of a struct or a map. The result is null if the field is missing.
fn take_field(value: &mut Value, name: &str) -> Value {
    let found = match value {
        Value::Struct(row) => row.schema.field_index(name).and_then(|index| row.values.get_mut(index)),
        Value::Map(entries) => fields::position(entries, name).map(|index| &mut entries[index].1),
        _ => None,
    };
    found.map(take).unwrap_or_default()
}

impl NewRecordState {
    /// Drops or keeps a tombstone. It has no event to read, so it gets only the header for `op`, as a delete.
    fn tombstone(&self, record: &mut Record) -> Verdict {
        if !self.keeps_tombstones {
            return Verdict::Drop;
        }
        for header in self.headers.iter().filter(|header| header.field == "op") {
            record
                .headers
                .push(Header { key: header.new_name.clone(), data: Data::new(Schema::of(Type::String), "d") });
        }
        Verdict::Keep
    }

    /// Replaces the change event by its row, and adds the configured fields and headers.
    fn unwrap(&mut self, record: &mut Record) -> Result<Verdict> {
        let mut event = take(&mut record.value).value;
        let is_null = |name| event.get(name).is_none_or(Value::is_null);
        let is_delete = is_null("after");
        // A truncate event has neither row. Only `op` distinguishes it from a delete without the old row.
        let is_truncate = is_delete && is_null("before") && event.get("op").and_then(Value::as_str) != Some("d");
        if is_truncate {
            self.warnings.warn("type", "a truncate event was dropped, so a copy of the table keeps its rows");
        }
        if is_truncate || (is_delete && self.on_delete == OnDelete::Drop) {
            return Ok(Verdict::Drop);
        }

        let rewrites = self.on_delete == OnDelete::Rewrite;
        let derive = |schema: &Schema| Plan::new(schema, &self.fields, &self.headers, rewrites);
        // The plan has the output schemas, and is cached for each input schema. An event without a schema has none.
        let plan =
            if let Value::Struct(envelope) = &event { Some(self.plans.get(&envelope.schema, derive)?) } else { None };
        for (index, header) in self.headers.iter().enumerate() {
            let schema = plan.and_then(|plan| plan.headers[index].clone());
            let value = header.value(&event).cloned();
            // A header is left out only if neither the event nor its schema has that part.
            if schema.is_some() || value.is_some() {
                record
                    .headers
                    .push(Header { key: header.new_name.clone(), data: Data { schema, value: value.into() } });
            }
        }

        // The added values, in the order of the fields that `Plan::new` appends.
        let fields = self.fields.iter().enumerate().filter(|(index, _)| plan.is_none_or(|plan| plan.has_field[*index]));
        let deleted = Text::from_static(if is_delete { "true" } else { "false" });
        let added: Vec<(Text, Value)> = (rewrites.then(|| (Text::from_static(DELETED), deleted.into())).into_iter())
            .chain(fields.map(|(_, field)| (field.new_name.clone(), field.value(&event).cloned().into())))
            .collect();

        let row = take_field(&mut event, if is_delete { "before" } else { "after" });
        route(record, &row, self.route_by.as_deref())?;
        // A delete that is not rewritten, or that lacks the old row, keeps the null value that `take` has left. With
        // `OnDelete::Tombstone` it also has no schema.
        if is_delete && (!rewrites || row.is_null()) {
            record.value.schema = plan.filter(|_| self.on_delete != OnDelete::Tombstone).map(|plan| plan.row.clone());
            return Ok(Verdict::Keep);
        }

        record.value.value = row;
        fields::edit(&mut record.value, |fields| {
            match (fields, plan) {
                (Fields::Struct(row), Some(plan)) if row.values.len() == plan.row.fields().len() => {
                    // `fill` applies `replace.null.with.default`. In the other modes, the row keeps its nulls.
                    if rewrites {
                        self.replace_null.fill(row);
                    }
                    row.values.extend(added.into_iter().map(|(_, value)| value));
                    row.schema = plan.result.clone();
                }
                // `insert` warns under the key `add.fields.prefix` if it overwrites a value of the row.
                (Fields::Map(row), None) => added
                    .into_iter()
                    .for_each(|(name, value)| fields::insert(row, &name, value, &self.warnings, "add.fields.prefix")),
                _ => return Err(Error::data("the row of the change event does not match the schema of `after`")),
            }
            Ok(())
        })?;
        Ok(Verdict::Keep)
    }

    /// Removes the fields that a header lists.
    fn drop_fields(&self, record: &mut Record) -> Result<()> {
        let header = record.headers.iter().find(|header| Some(&header.key) == self.drop_header.as_ref());
        let Some(Value::Array(names)) = header.map(|header| &header.data.value) else { return Ok(()) };
        let remove = |fields: Fields<'_>| {
            match fields {
                Fields::Map(entries) => entries.retain(|(key, _)| !names.contains(key)),
                Fields::Struct(row) => {
                    let is_listed = |field: &Field| names.iter().any(|name| name.as_str() == Some(&field.name));
                    // Removing a required field would make the schema incompatible with the earlier one.
                    let stays = |field: &Field| !is_listed(field) || (self.keeps_required && !field.schema.optional);
                    // A projection drops the fields for which the closure returns `None`.
                    Projection::new(&row.schema, |field| stays(field).then(|| field.name.clone()))?.apply(row);
                }
            }
            Ok(())
        };
        if self.drops_from_key {
            fields::edit(&mut record.key, remove)?;
        }
        fields::edit(&mut record.value, remove)
    }
}

/// Sets the topic from the row's `field`, if one is configured. A null or blank value keeps the topic.
fn route(record: &mut Record, row: &Value, field: Option<&str>) -> Result<()> {
    let Some(name) = field.filter(|_| !row.is_null()) else { return Ok(()) };
    match row.get(name) {
        Some(Value::String(topic)) if !topic.trim().is_empty() => record.topic = topic.clone(),
        Some(Value::String(_) | Value::Null) => {}
        _ => return Err(Error::data(format!("`route.by.field`: the row has no string field `{name}`"))),
    }
    Ok(())
}

impl Transform for NewRecordState {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        if record.value.value.is_null() {
            return Ok(self.tombstone(record));
        }
        if !is_event(&record.value.value) {
            return Ok(Verdict::Keep);
        }
        let verdict = self.unwrap(record)?;
        if verdict == Verdict::Keep {
            self.drop_fields(record)?;
        }
        Ok(verdict)
    }
}
