//! The names of the tables' topics.

use std::collections::HashMap;

use connect_api::{Config, ConfigError};
use connector_support::hex::escape_unicode;

use super::keys::is_topic_character;

/// The longest name of a topic.
const MAX_TOPIC_CHARS: usize = 249;
const STRATEGY: &str = "topic.naming.strategy";

/// The table of each topic: its OID (PostgreSQL's id for it, which survives a rename), its schema and its name. Two
/// tables can get the same topic, because `topic` replaces forbidden characters and truncates long names.
#[derive(Default)]
pub(crate) struct Topics(HashMap<String, (Option<u32>, String, String)>);

impl Topics {
    /// Records the table as the owner of its topic. Fails if the topic belongs to another table, because their events
    /// would be mixed. A table that was renamed or created again is the same one.
    pub(crate) fn add(
        &mut self,
        oid: Option<u32>,
        schema: &str,
        name: &str,
        config: &Config,
    ) -> Result<(), ConfigError> {
        let topic = topic(schema, name, config);
        match self.0.insert(topic.clone(), (oid, schema.to_owned(), name.to_owned())) {
            // The topic's previous table is another one unless it has the same OID or the same name.
            Some((other, its_schema, its_name))
                if (oid.is_none() || other != oid) && (&*its_schema, &*its_name) != (schema, name) =>
            {
                // Debezium's Unicode strategies escape characters instead of replacing them, which keeps the names
                // apart. The `Schema` one is for PostgreSQL, whose tables are the only ones with an OID.
                let kind = if oid.is_some() { "Schema" } else { "Default" };
                let message = format!(
                    "the tables {its_schema:?}.{its_name:?} and {schema:?}.{name:?} would share the topic {topic}; \
                     set `{STRATEGY}=io.debezium.schema.{kind}UnicodeTopicNamingStrategy`, which also renames topics \
                     with `_`, or capture one of them with another connector and `topic.prefix`"
                );
                Err(ConfigError::new("table.include.list", message))
            }
            _ => Ok(()),
        }
    }
}

/// The topic of a table. Characters that Kafka forbids become `_`, or escapes with a Unicode naming strategy.
pub(crate) fn topic(schema: &str, name: &str, config: &Config) -> String {
    let topic = [config.text("topic.prefix"), schema, name].join(config.text("topic.delimiter"));
    if config.text(STRATEGY).to_lowercase().contains("unicode") {
        // The underscore starts an escape, so it is escaped itself.
        let mut escaped = escape_unicode(&topic, |letter| letter != '_' && is_topic_character(letter));
        escaped.truncate(MAX_TOPIC_CHARS);
        return escaped;
    }
    topic
        .chars()
        .map(|character| if is_topic_character(character) { character } else { '_' })
        .take(MAX_TOPIC_CHARS)
        .collect()
}
