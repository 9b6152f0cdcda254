//! The names of the tables' topics.

use std::collections::HashMap;

use connect_api::ConfigError;

use super::catalog::Listed;
use super::config::{Settings, is_topic_character};

/// The longest name of a topic.
const MAX_TOPIC_CHARS: usize = 249;

/// The table of each topic, by its OID, schema and name. Different names can give the same topic.
#[derive(Default)]
pub(super) struct Topics(HashMap<String, (u32, String, String)>);

impl Topics {
    pub(super) fn add_all(&mut self, tables: &[Listed], settings: &Settings) -> Result<(), ConfigError> {
        tables.iter().try_for_each(|table| self.add(table.oid, &table.schema, &table.name, settings))
    }

    /// Fails if the topic belongs to another table. A table that was renamed or created again is the same one.
    pub(super) fn add(&mut self, oid: u32, schema: &str, name: &str, settings: &Settings) -> Result<(), ConfigError> {
        let topic = topic(schema, name, settings);
        match self.0.insert(topic.clone(), (oid, schema.to_owned(), name.to_owned())) {
            Some((other, its_schema, its_name)) if other != oid && (&*its_schema, &*its_name) != (schema, name) => {
                let message = format!(
                    "the tables {its_schema:?}.{its_name:?} and {schema:?}.{name:?} would share the topic {topic}; \
                     capture one of them with another connector and `topic.prefix`"
                );
                Err(ConfigError::new("table.include.list", message))
            }
            _ => Ok(()),
        }
    }
}

pub(super) fn topic(schema: &str, name: &str, settings: &Settings) -> String {
    let topic = [settings.prefix(), schema, name].join(settings.config.text("topic.delimiter"));
    topic.chars().map(|it| if is_topic_character(it) { it } else { '_' }).take(MAX_TOPIC_CHARS).collect()
}
