//! Debezium's `ToLogicalTopicRouter` and `ByLogicalTableRouter`, which merge the topics of a table's shards.

use connect_api::{
    Config, ConfigError, Error, Field, Key, KeyType, Pattern, Record, Result, Schema, Text, Transform, Type, Value,
    Verdict, avro_name,
};

use super::fields::{self, Fields};
use super::routers::TopicCache;
use crate::plugins::Built;
use crate::schema_cache::SchemaCache;

const FIELD: &str = "key.field.name";

/// The two classes differ only in the default name of the key's new field.
pub(super) fn keys(field: &str) -> Vec<Key> {
    let key = |name, doc| Key::new(name, KeyType::String, doc);
    vec![
        key("topic.regex", "A regular expression that must match the whole topic.").required(),
        key("topic.replacement", "The new topic, with `$1` or `${name}` for groups.").required(),
        Key::new("key.enforce.uniqueness", KeyType::Boolean, "Whether to add the old topic to the key.")
            .default("true"),
        key(FIELD, "The name of that field.").default(field),
        key("key.field.regex", "A regular expression for the old topic."),
        key("key.field.replacement", "The field's value, if the old topic matches."),
        key("schema.name.adjustment.mode", "Replaces what Avro forbids in schema names.")
            .one_of(&["none", "avro"])
            .default("none"),
        key("logical.table.cache.size", "Not used.").ignored("it tunes Debezium's implementation"),
    ]
}

pub(super) fn new(config: &Config) -> Built<dyn Transform> {
    let pattern = |key| Pattern::new(config.text(key)).map_err(|why| ConfigError::new(key, why));
    if config.get("key.field.regex").is_some() && config.get("key.field.replacement").is_none() {
        return Err(ConfigError::new("key.field.replacement", "`key.field.regex` needs this key"));
    }
    Ok(Box::new(LogicalRouter {
        topic: pattern("topic.regex")?,
        shard: pattern("key.field.regex")?,
        field: config.flag("key.enforce.uniqueness").then(|| config.text(FIELD).into()),
        routes: TopicCache::default(),
        keys: SchemaCache::default(),
        envelopes: SchemaCache::default(),
        config: config.clone(),
    }))
}

struct LogicalRouter {
    config: Config,
    topic: Pattern,
    /// `key.field.regex`, which derives the value of the key's new field from the old topic.
    shard: Pattern,
    /// The name of the key's new field, which keeps the shards' keys distinct. `None` adds no field.
    field: Option<Text>,
    /// The new topic and the value of the key's field.
    /// It is `None` for a topic that is not rerouted.
    routes: TopicCache<Option<(Text, Text)>>,
    /// The renamed schema for each schema of a key. `envelopes` has the same for change events.
    keys: SchemaCache<Schema>,
    envelopes: SchemaCache<Schema>,
}

/// Whether a field of a change event holds the table's row.
fn is_row(field: &Field) -> bool {
    matches!(&*field.name, "before" | "after") && matches!(field.schema.kind, Type::Struct(_))
}

impl Transform for LogicalRouter {
    /// Moves the record to the merged topic, adds the shard to its key, and renames its schemas. A record whose topic
    /// does not match `topic.regex`, or whose new topic would be empty, passes unchanged.
    fn apply(&mut self, record: &mut Record) -> Result<Verdict> {
        let config = &self.config;
        let old = &record.topic;
        // The cache runs the closure only for a topic that it does not have. `replace` gives `None` unless the whole
        // topic matches.
        let route = self.routes.get(old, || {
            let topic = self.topic.replace(old, config.text("topic.replacement"))?.filter(|topic| !topic.is_empty());
            let shard = self.shard.replace(old, config.text("key.field.replacement"))?;
            // If `key.field.regex` does not match, the key's new field has the old topic itself.
            Ok(topic.map(|topic| (topic.into(), shard.unwrap_or_else(|| old.to_string()).into())))
        })?;
        let Some((topic, shard)) = route else { return Ok(Verdict::Keep) };

        // Debezium names schemas after their topic, so all shards get the names of the merged topic. `avro_name` turns
        // all but letters, digits and `_.` into underscores. `with_fields` fails for a repeated field name, and returns
        // a required schema.
        let rename = |schema: &Schema, suffix: &str, members: Vec<Field>| {
            let name = format!("{topic}.{suffix}");
            let name = if config.text("schema.name.adjustment.mode") == "avro" { avro_name(&name, "_.") } else { name };
            Ok::<_, Error>(fields::with_fields(schema, members)?.with_optional(schema.optional).named(name))
        };

        // `edit` leaves a null key as it is. A map is a key without a schema.
        fields::edit(&mut record.key, |key| {
            match (key, &self.field) {
                (Fields::Struct(key), field) => {
                    let added = field.iter().map(|name| Field::new(name.clone(), Schema::of(Type::String)));
                    let derive = |old: &Schema| rename(old, "Key", old.fields().iter().cloned().chain(added).collect());
                    key.schema = self.keys.get(&key.schema, derive)?.clone();
                    // The value is added only if the schema has gained the field.
                    key.values.extend(field.as_ref().map(|_| Value::from(shard)));
                }
                // An existing entry is overwritten, with a warning about the configuration key `FIELD`.
                (Fields::Map(key), Some(name)) => fields::insert(key, name, shard.into(), config.warnings(), FIELD),
                (Fields::Map(_), None) => {}
            }
            Ok(())
        })?;

        // An envelope is Debezium's change event, recognized by a schema name that ends in `.Envelope`. It and the rows
        // in it get the new schema names.
        if let Value::Struct(event) = &mut record.value.value
            && fields::is_envelope(&event.schema)
        {
            let schema = self.envelopes.get(&event.schema, |old| {
                let mut members = old.fields().to_vec();
                for row in members.iter_mut().filter(|field| is_row(field)) {
                    row.schema = rename(&row.schema, "Value", row.schema.fields().to_vec())?;
                }
                rename(old, "Envelope", members)
            })?;
            // Each struct value carries its own schema, which must agree with the envelope's.
            for (field, value) in schema.fields().iter().zip(&mut event.values).filter(|(field, _)| is_row(field)) {
                if let Value::Struct(row) = value {
                    row.schema = field.schema.clone();
                }
            }
            event.schema = schema.clone();
            record.value.schema = Some(schema.clone());
        }

        record.topic = topic;
        Ok(Verdict::Keep)
    }
}
