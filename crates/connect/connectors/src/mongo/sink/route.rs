//! The settings of each topic, and the collection and the writes of each record.

use std::collections::BTreeMap;
use std::sync::Arc;

use connect_api::{Config, ConfigError, Error, Result, SinkRecord};

use super::documents::{Documents, Side, lookup};
use super::keys::{self, DUPLICATE_TIMEOUT, HANDLER, MAPPER};
use super::strategies::Strategy;
use super::writes::Write;
use crate::mongo::{Namespace, reporting};

pub(super) struct Routes {
    overridden: BTreeMap<String, Arc<Route>>,
    /// It need not be valid if each topic has overrides.
    default: Result<Arc<Route>, ConfigError>,
}

impl Routes {
    pub(super) fn new(config: &Config) -> Result<Routes, ConfigError> {
        let mut routes = Routes { overridden: BTreeMap::new(), default: Route::new(config.clone()) };
        for (topic, own) in keys::overrides(config)? {
            let route = Route::new(own).map_err(|error| keys::for_topic(&topic, error))?;
            routes.overridden.insert(topic, route);
        }
        // Each listed topic needs a valid route. Without a list, the empty name checks the default one.
        config.text("topics").split(',').try_for_each(|topic| routes.get(topic.trim()).map(drop))?;
        Ok(routes)
    }

    pub(super) fn get(&self, topic: &str) -> Result<Arc<Route>, ConfigError> {
        self.overridden.get(topic).map_or_else(|| self.default.clone(), |route| Ok(route.clone()))
    }
}

/// How the records of a topic are written.
pub(super) struct Route {
    pub config: Config,
    /// What builds the write of a record. `None` with `change.data.capture.handler`, which derives the writes from a
    /// change event.
    strategy: Option<Strategy>,
    /// The fields that name the database and the collection.
    fields: [Option<(Side, String)>; 2],
}

impl Route {
    /// Checks a topic's settings: the connector's, with that topic's overrides.
    fn new(config: Config) -> Result<Arc<Route>, ConfigError> {
        if config.get("database").is_none_or(|name| name.contains(['/', '\\', '.', ' ', '"', '$'])) {
            return Err(ConfigError::new("database", r#"name a database, without spaces or any of /\."$"#));
        }
        // If `namespace.mapper` is the class `FieldPathNamespaceMapper`, fields of a record name its database or
        // collection. Otherwise the settings for those fields are ignored.
        let is_mapped = config.text(MAPPER).contains("FieldPath");
        // For each part of the namespace, the fields that are configured in the record's key and in its value.
        let fields = ["database", "collection"].map(|part| {
            let field =
                |side: Side| Some((side, config.get(&format!("{MAPPER}.{}.{part}.field", side.name()))?.to_owned()));
            Vec::from_iter([Side::Key, Side::Value].into_iter().filter_map(field).filter(|_| is_mapped))
        });
        // At least one part needs a field, and neither may have two.
        if is_mapped && fields.iter().map(Vec::len).max() != Some(1) {
            return Err(ConfigError::new(MAPPER, "name one field for the database, one for the collection, or both"));
        }
        let strategy = config.get(HANDLER).is_none().then(|| Strategy::new(&config)).transpose()?;
        Ok(Arc::new(Route { config, strategy, fields: fields.map(|mut names| names.pop()) }))
    }

    /// Whether records name their database or collection.
    pub(super) fn is_mapped(&self) -> bool {
        self.fields.iter().any(Option::is_some)
    }

    /// Whether a later record may free a value that a write finds in a unique index.
    pub(super) fn waits_for_unique_values(&self) -> bool {
        // With generated ids, no later record changes an existing document, so waiting would not help.
        self.config.count(DUPLICATE_TIMEOUT) > 0 && self.strategy.as_ref().is_none_or(Strategy::has_stable_ids)
    }

    /// The collection of a record, and its writes. A change event may have none or several.
    pub(super) fn plan(&self, record: &SinkRecord) -> Result<(Namespace, Vec<Write>)> {
        let config = &self.config;
        let documents = &mut Documents::new(record);
        // `reporting` warns under this key if the conversion changes a value.
        reporting(config, "value.converter", || {
            let database = self.name(0, documents, config.text("database"))?;
            let collection = self.name(1, documents, config.get("collection").unwrap_or(&record.record.topic))?;
            let writes = match &self.strategy {
                Some(strategy) => vec![strategy.write(documents)?],
                None => super::handlers::writes(config, documents)?,
            };
            Ok(((database, collection), writes))
        })
    }

    /// The name of the database (`part` 0) or of the collection (1): from the record's field if it is mapped, or
    /// `default`.
    fn name(&self, part: usize, documents: &mut Documents<'_>, default: &str) -> Result<String> {
        const STRICT: &str = "namespace.mapper.error.if.invalid";
        let Some((side, path)) = &self.fields[part] else { return Ok(default.to_owned()) };
        match documents.get(*side)?.and_then(|document| lookup(document, path)?.as_str()) {
            Some(name) => Ok(name.to_owned()),
            None if self.config.flag(STRICT) => {
                Err(Error::data(format!("`{MAPPER}`: the record has no string `{path}`")))
            }
            None => {
                self.config.warnings().warn(STRICT, format_args!("a record without `{path}` was written to {default}"));
                Ok(default.to_owned())
            }
        }
    }
}
