//! The topic of each database and collection.

use std::collections::HashMap;

use connect_api::{Config, ConfigError, Pattern, Result, Text};
use mongodb::bson::{Document, RawDocument};

use super::keys::TOPIC_MAP;

/// A full cache is emptied.
const MAX_CACHED_TOPICS: usize = 4096;

pub(super) struct Topics {
    config: Config,
    /// `topic.namespace.map`.
    map: Document,
    /// The map's entries that start with a slash.
    templates: Vec<(Pattern, String)>,
    /// The cached topics, by the bytes of an event's `ns`, which names its database and collection.
    known: HashMap<Vec<u8>, Text>,
}

impl Topics {
    pub(super) fn new(config: &Config) -> Result<Topics, ConfigError> {
        let map = crate::mongo::document(config, TOPIC_MAP)?;
        let mut templates = Vec::new();
        for (name, topic) in &map {
            let topic = topic.as_str().ok_or_else(|| ConfigError::new(TOPIC_MAP, "each topic must be a string"))?;
            let Some(regex) = name.strip_prefix('/') else { continue };
            // A brace that remains after the expansion belongs to an unknown variable.
            if expand(topic, "", "", "").contains(['{', '}']) {
                return Err(ConfigError::new(
                    TOPIC_MAP,
                    "the variables are db, sep, coll, sep_coll, coll_sep and sep_coll_sep",
                ));
            }
            templates.push((Pattern::new(regex).map_err(|why| ConfigError::new(TOPIC_MAP, why))?, topic.to_owned()));
        }
        Ok(Topics { config: config.clone(), map, templates, known: HashMap::new() })
    }

    /// The topic for a change event's `ns` document: the result of `name` between `topic.prefix` and `topic.suffix`.
    /// Returns `None` if `ns` names no database.
    pub(super) fn get(&mut self, ns: &RawDocument) -> Result<Option<Text>> {
        if let Some(topic) = self.known.get(ns.as_bytes()) {
            return Ok(Some(topic.clone()));
        }
        let Ok(database) = ns.get_str("db") else { return Ok(None) };
        // An event of a whole database has no collection.
        let name = self.name(database, ns.get_str("coll").unwrap_or_default())?;
        let [prefix, suffix, separator] =
            ["topic.prefix", "topic.suffix", "topic.separator"].map(|key| self.config.text(key));
        let topic = Text::from(join(&[prefix, &name, suffix], separator));
        if self.known.len() >= MAX_CACHED_TOPICS {
            self.known.clear();
        } else if self.map.is_empty() && self.known.values().any(|known| *known == topic) {
            // Two collections can get the same topic if their names contain the separator, as `a_b.c` and `a.b_c` do
            // with `_`. With `topic.namespace.map`, a shared topic may be intended, so there is no warning.
            self.config.warnings().warn("topic.separator", format_args!("several collections have the topic {topic}"));
        }
        self.known.insert(ns.as_bytes().to_vec(), topic.clone());
        Ok(Some(topic))
    }

    /// The topic without its prefix and suffix. The map is searched for the collection, the database, a pattern and
    /// `*`.
    fn name(&self, database: &str, collection: &str) -> Result<String> {
        let namespace = join(&[database, collection], ".");
        let separator = self.config.text("topic.separator");
        let mapped = |name: &str| self.map.get_str(name).ok().filter(|topic| !topic.is_empty());
        if let Some(topic) = mapped(&namespace) {
            return Ok(topic.to_owned());
        } else if let Some(start) = mapped(database) {
            return Ok(join(&[start, collection], separator));
        }
        for (pattern, template) in &self.templates {
            if pattern.matches(&namespace)? {
                return Ok(expand(template, database, collection, separator));
            }
        }
        Ok(mapped("*").map_or_else(|| join(&[database, collection], separator), str::to_owned))
    }
}

fn join(parts: &[&str], separator: &str) -> String {
    Vec::from_iter(parts.iter().copied().filter(|part| !part.is_empty())).join(separator)
}

fn expand(template: &str, database: &str, collection: &str, separator: &str) -> String {
    // An event of a whole database has no collection, and then gets no separator beside it.
    let beside = if collection.is_empty() { "" } else { separator };
    template
        .replace("{sep_coll_sep}", &[beside, collection, beside].concat())
        .replace("{sep_coll}", &[beside, collection].concat())
        .replace("{coll_sep}", &[collection, beside].concat())
        .replace("{coll}", collection)
        .replace("{sep}", separator)
        .replace("{db}", database)
}
