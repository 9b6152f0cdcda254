//! The schemas of one topic's values, each with its conversion to the newest schema of its own type.
//!
//! A *shape* is a schema's tree of types, in the same form for all formats. Connect's *envelope* is the JSON
//! `{"schema": …, "payload": …}`. The *sample* has the records from which a table's columns are derived.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use formats::Codec;
use formats::schema::{Schema as Registered, SchemaType};
use formats::wire::SchemaId;
use record_types::{Shape, connect, split_envelope};
use vltava_client::ConsumerRecord;

use crate::conversion::{self, ByteText, Conversion};

/// The maximum number of schemas in each of the lists of `Schemas`.
const MAX_CACHED: usize = 64;
/// The text of a longer schema in an envelope is not kept.
const MAX_CACHED_BYTES: usize = 256 << 10;

/// The maximum number of renamed enum values in one schema that get a warning.
const MAX_CHANGES: usize = 10;

/// Stands for the name of a top-level Avro union, which has none. No record can have this name.
const UNION: &str = "[]";

/// The registered schema with which a value was written.
#[derive(Clone)]
pub(crate) struct Written {
    pub(crate) id: SchemaId,
    pub(crate) codec: Codec,
}

/// A schema of any format.
pub(crate) struct Schema {
    pub(crate) shape: Shape,
    /// Whether it is from Connect's envelope.
    pub(crate) has_envelope: bool,
    /// How its format writes bytes in JSON: in Base64, or as Avro does with a character for each byte.
    pub(crate) bytes: ByteText,
    /// From its values to those that a query sees.
    pub(crate) conversion: Conversion,
    /// `None` if the type has no name, or its format has no rules of evolution.
    type_name: Option<TypeName>,
    /// The earlier names of an Avro record.
    aliases: Vec<String>,
}

/// The format is `None` for Connect's envelope.
type TypeName = (Option<SchemaType>, String);
/// Orders the versions of a type: by schema id, then by a record's timestamp and offset. The id comes first, because
/// during a deployment the records of old and new producers alternate.
type Age = (i32, i64, i64);

enum Key {
    /// With the name of the Protobuf message.
    Registered(SchemaId, String),
    /// The text before the payload.
    Envelope(String),
}

#[derive(Default)]
pub(crate) struct Schemas {
    /// The newest schema of each type in the sample.
    newest: Vec<(Age, Arc<Schema>)>,
    /// The sample's Avro and Protobuf schemas, until its end.
    versions: Vec<(Age, Arc<Schema>)>,
    /// The highest id in the sample. A schema with a higher one was registered later.
    max_id: i32,
    /// The last added is first. `None` stands for JSON that only looks like an envelope.
    cache: VecDeque<(Key, Option<Arc<Schema>>)>,
    /// Values stay in their envelopes, and are not converted to their schemas' types. The query connector sets this
    /// unless `typed.json` is on, so that an existing connector keeps the columns and types in its topic.
    is_untyped: bool,
    /// The words of the SQL statement in lower case. Any of them may name a field.
    words: BTreeSet<String>,
    /// What the schemas that are newer than the sample have renamed, until it is reported.
    pub(crate) changes: BTreeSet<String>,
}

impl Schemas {
    pub(crate) fn new(is_untyped: bool, words: BTreeSet<String>) -> Schemas {
        Schemas { is_untyped, words, ..Schemas::default() }
    }

    /// The schema of a value in the registry's wire format, from the cache or newly resolved.
    pub(crate) fn of_registered(&mut self, written: &Written) -> Arc<Schema> {
        let codec = &written.codec;
        let message = codec.message().map_or("", |message| message.full_name());
        let is_key = |key: &Key| matches!(key, Key::Registered(id, name) if *id == written.id && name == message);
        if let Some((_, Some(schema))) = self.cache.iter().find(|(key, _)| is_key(key)) {
            return schema.clone();
        }

        let (shape, is_from_connect) = Shape::of_codec(codec);
        let registered = codec.schema();
        let mut aliases = Vec::new();
        let (format, name) = match &registered {
            Registered::Avro(avro) => {
                aliases.extend(avro.node(avro.root()).aliases().iter().map(|alias| alias.full().to_owned()));
                (
                    SchemaType::Avro,
                    registered.record_name().or_else(|| conversion::is_union(&shape).then(|| UNION.to_owned())),
                )
            }
            _ if codec.message().is_some() => (SchemaType::Protobuf, Some(message.to_owned())),
            // In JSON Schema itself, a default is only a comment. So only a schema from Connect gets a type name, with
            // which it is resolved against its newest version.
            _ => (SchemaType::Json, registered.record_name().filter(|_| is_from_connect)),
        };

        // A query that keeps running can meet a schema that was registered after all those of the sample.
        let is_newer = matches!(written.id, SchemaId::Id(id) if self.max_id > 0 && id > self.max_id);
        let schema = self.resolve(shape, Some(format), name, aliases, is_newer);
        self.remember(Key::Registered(written.id, message.to_owned()), Some(schema.clone()));
        schema
    }

    /// The schema in one of Connect's envelopes, and all text from the payload on, including the envelope's closing
    /// brace. `None` for other JSON, for a schema that does not parse, and with `is_untyped`.
    pub(crate) fn of_envelope<'a>(&mut self, text: &'a str) -> Option<(Arc<Schema>, &'a str)> {
        if self.is_untyped {
            return None;
        }

        // The schema is most of the text and rarely changes, so it is compared instead of scanned.
        let known = self.cache.iter().find_map(|(key, schema)| match key {
            Key::Envelope(start) => Some((schema, text.strip_prefix(start.as_str())?)),
            Key::Registered(..) => None,
        });
        if let Some((schema, rest)) = known {
            return Some((schema.clone()?, rest));
        }

        // `split_envelope` requires `schema` and `payload` as the first two members, and returns the schema's text.
        // That must be an object or `null`.
        let (json, rest) = split_envelope(text).filter(|(json, _)| json.starts_with(['{', 'n']))?;
        // An envelope has no registered format, no aliases, and no id that could show its age.
        let is_newer = false;
        let schema = match formats::data::json::parse_schema(&json.to_owned().into()) {
            Ok(Some(schema)) => {
                let name = schema.name.as_deref().map(str::to_owned);
                Some(self.resolve(connect::shape(&schema), None, name, Vec::new(), is_newer))
            }
            // A null schema declares no fields.
            Ok(None) => Some(self.resolve(Shape::default(), None, None, Vec::new(), is_newer)),
            Err(_) => None,
        };
        // A schema that does not parse is cached too, so that the next record does not parse it again.
        let start = &text[..text.len() - rest.len()];
        if start.len() <= MAX_CACHED_BYTES {
            self.remember(Key::Envelope(start.to_owned()), schema.clone());
        }
        Some((schema?, rest))
    }

    /// Builds a schema with its conversion to the newest version of its type, or to itself if there is none. `format`
    /// is `None` for an envelope, and `is_newer` says that it was registered after the sample's schemas.
    fn resolve(
        &mut self,
        shape: Shape,
        format: Option<SchemaType>,
        name: Option<String>,
        aliases: Vec<String>,
        is_newer: bool,
    ) -> Arc<Schema> {
        let type_name = name.map(|name| (format, name));
        let bytes = if format == Some(SchemaType::Avro) { ByteText::Characters } else { ByteText::Base64 };

        let of_type = self.newest.iter().filter_map(|(age, other)| Some((age, other.version_of(type_name.as_ref()?)?)));
        // A branch of a union could add columns to the output of a stored connector. So with untyped JSON, which such a
        // connector keeps, no branch counts as the newest version.
        let is_branch = |newest: &Shape| !newest.name.is_empty() && format == Some(SchemaType::Avro);
        let of_type = of_type.filter(|(_, newest)| !(self.is_untyped && is_branch(newest)));
        let newest = of_type.max_by_key(|(age, _)| **age).map_or(&shape, |(_, newest)| newest);
        let mut conversion = Conversion::between(&shape, newest, bytes);

        // The conversion may repeat a value, as under a field's former name. A repeat is kept only if the statement
        // may use that name.
        let is_used = |name: &str| self.words.contains(&name.to_ascii_lowercase());
        conversion.retain_repeated_members(&is_used);
        if is_newer {
            // A field that the newer schema has removed becomes null, and a renamed enum value keeps its new name
            // unless the statement has only the old one.
            let changes = conversion.follow_newer_schema(&is_used);
            self.changes.extend(changes.into_iter().filter(|_| !self.is_untyped).take(MAX_CHANGES));
        }
        // With untyped JSON, only the defaults and the new names of top-level fields apply.
        let conversion = if self.is_untyped { conversion.without_changed_values() } else { conversion };
        Arc::new(Schema { shape, has_envelope: format.is_none(), bytes, conversion, type_name, aliases })
    }

    fn remember(&mut self, key: Key, schema: Option<Arc<Schema>>) {
        self.cache.truncate(MAX_CACHED - 1);
        self.cache.push_front((key, schema));
    }

    /// Notes that a sampled record has this schema. Call [`Schemas::end_sample`] after the last.
    pub(crate) fn note(&mut self, schema: &Arc<Schema>, id: Option<SchemaId>, record: &ConsumerRecord) {
        if schema.type_name.is_none() {
            return;
        }
        // Without a numeric id, the record's timestamp and offset decide which schema is newer.
        let id = if let Some(SchemaId::Id(id)) = id { id } else { 0 };
        self.max_id = self.max_id.max(id);
        let age = (id, record.timestamp_ms, record.offset);
        let is_new = !self.versions.iter().any(|(_, known)| Arc::ptr_eq(known, schema));
        if is_new && schema.has_renames() && self.versions.len() < MAX_CACHED {
            self.versions.push((age, schema.clone()));
        }

        let has_room = self.newest.len() < MAX_CACHED;
        match self.newest.iter_mut().find(|(_, known)| known.type_name == schema.type_name) {
            Some(known) if known.0 < age => *known = (age, schema.clone()),
            None if has_room => self.newest.push((age, schema.clone())),
            _ => {}
        }
    }

    /// Describes the schema changes, such as a renamed enum value, that affect a name in the statement.
    pub(crate) fn surprises(&self) -> Vec<String> {
        let mut found = BTreeSet::new();
        for schema in self.cache.iter().filter_map(|(_, schema)| schema.as_ref()) {
            schema.conversion.add_surprises(&mut found);
        }
        let used = found.into_iter().filter(|(name, _)| self.words.contains(&name.to_ascii_lowercase()));
        used.map(|(_, change)| change).collect()
    }

    /// The names of the Protobuf messages in the sample.
    pub(crate) fn messages(&self) -> Vec<String> {
        let message = |(_, schema): &(Age, Arc<Schema>)| match &schema.type_name {
            Some((Some(SchemaType::Protobuf), name)) => Some(name.clone()),
            _ => None,
        };
        self.newest.iter().filter_map(message).collect()
    }

    /// Adds a version from the registry, even if no sampled record has it, to learn the former names of its fields.
    pub(crate) fn add_version(&mut self, id: i32, codec: Codec) {
        if self.versions.len() < MAX_CACHED {
            let schema = self.of_registered(&Written { id: SchemaId::Id(id), codec });
            self.versions.push(((id, 0, 0), schema));
        }
    }

    /// Whether the sampled records have more than one registered schema.
    pub(crate) fn has_several_ids(&self) -> bool {
        self.cache.iter().filter(|(key, _)| matches!(key, Key::Registered(..))).count() > 1
    }

    /// Makes a subject's latest version the newest of its type, if the sample has it. Its id is lower than that of an
    /// earlier version if another subject has registered the schema first.
    pub(crate) fn prefer(&mut self, latest: SchemaId) {
        for (key, schema) in &self.cache {
            if let (Key::Registered(id, _), Some(schema)) = (key, schema)
                && *id == latest
                && let Some(known) = self.newest.iter_mut().find(|(_, known)| known.type_name == schema.type_name)
            {
                // No other age exceeds this one.
                *known = ((i32::MAX, 0, 0), schema.clone());
            }
        }
    }

    /// Forgets the conversions that were made before the newest schemas were known. Returns those, the oldest first.
    pub(crate) fn end_sample(&mut self) -> Vec<Arc<Schema>> {
        self.cache.clear();
        self.changes.clear();
        self.newest.sort_by_key(|(age, _)| *age);
        let newest = self.newest.iter().map(|(_, schema)| schema.clone()).collect();

        // The older versions give each field its former names, which links a chain of renames.
        let mut versions = std::mem::take(&mut self.versions);
        versions.sort_by_key(|(age, _)| *age);
        for (_, schema) in self.newest.iter_mut().filter(|(_, schema)| schema.has_renames()) {
            *schema = Arc::new(schema.with_aliases_of(&versions));
        }
        newest
    }
}

impl Schema {
    fn is_avro(&self) -> bool {
        matches!(self.type_name, Some((Some(SchemaType::Avro), _)))
    }

    /// Whether its format identifies a field across a rename.
    fn has_renames(&self) -> bool {
        matches!(self.type_name, Some((Some(SchemaType::Avro | SchemaType::Protobuf), _)))
    }

    /// A copy to resolve other schemas against. Its fields also have their names in `versions` as aliases. `versions`
    /// starts with the oldest.
    fn with_aliases_of(&self, versions: &[(Age, Arc<Schema>)]) -> Schema {
        let mut shape = self.shape.clone();
        for (_, older) in versions.iter().rev() {
            if older.type_name.as_ref().is_some_and(|name| self.reads(name)) {
                conversion::inherit_aliases(&mut shape, &older.shape);
            }
        }
        Schema {
            shape,
            has_envelope: self.has_envelope,
            bytes: self.bytes,
            conversion: Conversion::Unchanged,
            type_name: self.type_name.clone(),
            aliases: self.aliases.clone(),
        }
    }

    /// Its version of the type with this name, which may be a branch of its union.
    fn version_of(&self, type_name: &TypeName) -> Option<&Shape> {
        if self.reads(type_name) {
            return Some(&self.shape);
        }
        let (format, name) = type_name;
        let short_name = name.rsplit('.').next().filter(|_| self.is_avro() && *format == Some(SchemaType::Avro))?;
        conversion::branch_named(&self.shape, short_name)
    }

    /// Whether it is a version of the type with this name.
    fn reads(&self, (format, name): &TypeName) -> bool {
        let is_named = |own: &String| own == name || self.aliases.contains(name);
        self.type_name.as_ref().is_some_and(|(own_format, own)| own_format == format && is_named(own))
    }
}
