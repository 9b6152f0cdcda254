//! `InsertHeader`, `DropHeaders` and `HeaderFrom`.

use connect_api::{
    Config, ConfigError, Data, Header, Key, KeyType, Record, Result, Text, Transform, Verdict, Warnings,
};

use super::fields::{self, Fields, Projection, ReplaceNull, Side};
use crate::converters::header::guess;
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

pub(super) fn insert_keys() -> Vec<Key> {
    vec![
        Key::new("header", KeyType::String, "The name of the header.").required(),
        Key::new("value.literal", KeyType::String, "Its value. The type is guessed from the text.").required(),
    ]
}

pub(super) fn new_insert(config: &Config) -> Built<dyn Transform> {
    // `guess` infers the type and the schema from the text.
    let header = Header { key: config.text("header").into(), data: guess(config.text("value.literal").into()) };
    Ok(Box::new(InsertHeader(header)))
}

struct InsertHeader(Header);

impl Transform for InsertHeader {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        record.headers.push(self.0.clone());
        Ok(Verdict::Keep)
    }
}

pub(super) fn drop_keys() -> Vec<Key> {
    vec![Key::new("headers", KeyType::List, "The names of the headers to remove.").required()]
}

pub(super) fn new_drop(config: &Config) -> Built<dyn Transform> {
    Ok(Box::new(DropHeaders(fields::some_names(config, "headers")?)))
}

struct DropHeaders(Vec<Text>);

impl Transform for DropHeaders {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        record.headers.retain(|header| !self.0.contains(&header.key));
        Ok(Verdict::Keep)
    }
}

pub(super) fn from_keys() -> Vec<Key> {
    vec![
        Key::new("fields", KeyType::List, "The fields that become headers.").required(),
        Key::new("headers", KeyType::List, "The names of the headers, in the order of `fields`.").required(),
        Key::new("operation", KeyType::String, "Whether to move or copy the fields.")
            .one_of(&["move", "copy"])
            .required(),
        fields::replace_null_key(),
    ]
}

/// Builds `HeaderFrom`, which copies or moves fields into headers. `side` says whether they are fields of the record's
/// key or of its value.
pub(super) fn new_from(config: &Config, side: Side) -> Built<dyn Transform> {
    // `some_names` rejects an empty list. The length check below does that for `headers`.
    let fields = fields::some_names(config, "fields")?;
    let headers = fields::names(config, "headers");
    if fields.len() != headers.len() {
        return Err(ConfigError::new("headers", "the list must have as many names as `fields`"));
    }
    let moves = config.text("operation") == "move";
    // This applies `replace.null.with.default`: whether a null field is read as the default of its schema.
    let replace_null = ReplaceNull::new(config);
    Ok(Box::new(HeaderFrom {
        side,
        fields,
        headers,
        moves,
        replace_null,
        warnings: config.warnings().clone(),
        remainders: SchemaCache::default(),
    }))
}

struct HeaderFrom {
    side: Side,
    fields: Vec<Text>,
    headers: Vec<Text>,
    moves: bool,
    replace_null: ReplaceNull,
    /// Gets a warning if a map lacks one of the fields.
    warnings: Warnings,
    /// For each input schema, the struct without the moved fields.
    remainders: SchemaCache<Projection>,
}

impl HeaderFrom {
    /// The data for the header of one field. A missing field is null in a map, and an error in a struct.
    fn read(&self, fields: &Fields<'_>, name: &str) -> Result<Data> {
        Ok(match fields {
            Fields::Map(entries) => {
                let value = fields::position(entries, name).map(|at| entries[at].1.clone());
                if value.is_none() {
                    fields::warn_missing(&self.warnings, "fields", name);
                }
                Data::schemaless(value)
            }
            Fields::Struct(row) => {
                let index = fields::index_of(&row.schema, name)?;
                let field = &row.schema.fields()[index];
                Data::new(field.schema.clone(), self.replace_null.value(row.values[index].clone(), field))
            }
        })
    }

    /// Removes the fields that have moved into headers.
    fn remove(&mut self, fields: Fields<'_>) -> Result<()> {
        let is_moved = |name: &str| self.fields.iter().any(|field| **field == *name);
        match fields {
            Fields::Map(entries) => entries.retain(|(key, _)| !key.as_str().is_some_and(is_moved)),
            Fields::Struct(row) => {
                // With `replace.null.with.default`, the remaining nulls get their defaults.
                self.replace_null.fill(row);
                // The closure gives the name of each field that stays. A `Projection` has the resulting schema, and
                // `apply` cuts a row down to it.
                let derive =
                    |schema: &_| Projection::new(schema, |field| (!is_moved(&field.name)).then(|| field.name.clone()));
                self.remainders.get(&row.schema, derive)?.apply(row);
            }
        }
        Ok(())
    }
}

impl Transform for HeaderFrom {
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        // The headers are taken out, because `of` borrows the whole record to return its key or its value.
        let mut headers = std::mem::take(&mut record.headers);
        // `edit` skips a null key or value. After an error the record lacks its headers, but retries and reports use
        // the worker's own copy of it.
        fields::edit(self.side.of(record), |fields| {
            for (name, key) in self.fields.iter().zip(&self.headers) {
                headers.push(Header { key: key.clone(), data: self.read(&fields, name)? });
            }
            if self.moves { self.remove(fields) } else { Ok(()) }
        })?;
        record.headers = headers;
        Ok(Verdict::Keep)
    }
}
