//! `vltava connect check`: whether a worker can run a configuration. It contacts nothing and reads no secret.

use connect_api::{Config, ConfigError, Connector, Properties};

use crate::catalog::{CLASS_KEY, Catalog, stages};
use crate::plugins::PluginType;
use crate::tasks::{check_pipeline, common_keys};
use crate::{Plugins, WorkerConfig, WorkerError, first_record};

/// What keeps a configuration from running. Without any entry it runs, as far as its keys show.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Assessment {
    /// The classes and features that only Java plug-ins have.
    pub unsupported: Vec<ConfigError>,
    /// The keys that are missing or have a value that this worker rejects.
    pub invalid: Vec<ConfigError>,
    /// A message for each key that is unknown or has no effect.
    pub warnings: Properties,
}

/// Assesses each configuration for a worker with these settings and plug-ins.
pub async fn assess_connectors(
    worker: &WorkerConfig,
    mut plugins: Plugins,
    configurations: &[Properties],
) -> Result<Vec<Assessment>, WorkerError> {
    // The converters of a trial register no schema.
    let is_trial = true;
    crate::converters::registry::register(&mut plugins, is_trial);
    let catalog = Catalog::new(worker, plugins).await?;
    Ok(configurations.iter().map(|properties| catalog.assess(properties)).collect())
}

impl Catalog {
    /// Classifies the problems of one configuration as unsupported, invalid or warnings. No message contains its
    /// secrets.
    fn assess(&self, properties: &Properties) -> Assessment {
        let mut found = Assessment { unsupported: self.missing_classes(properties), ..Assessment::default() };
        // This fails if `connector.class` is missing or names no known connector.
        match self.connector(properties) {
            Ok(connector) => self.assess_keys(&*connector, properties, &mut found),
            Err(error) => found.invalid.push(error),
        }
        // A config provider fills in a placeholder such as `${file:…}` later, so its value cannot be judged.
        let is_resolved_later = |key: &str| properties.get(key).is_some_and(|value| ::config::has_variable(value));
        let Assessment { unsupported, invalid, warnings } = &mut found;
        // A key whose class is unsupported is not listed again as invalid.
        invalid
            .retain(|error| !is_resolved_later(&error.key) && unsupported.iter().all(|other| other.key != error.key));
        // `scrub` masks these values, such as passwords, wherever a message repeats them.
        let secrets = self.masker(properties).secrets(properties);
        // Without all plug-ins, their keys would look unknown.
        if unsupported.is_empty() {
            *warnings = self.key_warnings_of(properties, &|message| secrets.scrub(message));
        }
        for error in unsupported.iter_mut().chain(invalid) {
            error.message = secrets.scrub(&error.message);
        }
        found
    }

    /// Checks the keys of the connector and of its converters, transforms and predicates.
    fn assess_keys(&self, connector: &dyn Connector, properties: &Properties, found: &mut Assessment) {
        let direction = connector.connector_type();
        let keys = [common_keys(direction), connector.description().keys].concat();
        let mut properties = properties.clone();
        // The name may be in the URL of a request instead.
        properties.entry("name".to_owned()).or_insert_with(|| "check".to_owned());
        // `check_pipeline` finds the errors that the definitions of the common keys cannot show.
        found.invalid = check_pipeline(&self.settings, &self.plugins, &*self.files, connector, &properties);
        // These are the settings with which a task would start, and then fail at its first record.
        found.invalid.extend(first_record::check(&self.plugins, direction, &properties));
        let config = Config::parse(&keys, &properties).unwrap_or_else(|errors| {
            // The valid keys may still show something unsupported.
            let valid: Vec<_> =
                keys.iter().filter(|key| errors.iter().all(|error| error.key != key.name)).cloned().collect();
            found.invalid.extend(errors);
            Config::parse(&valid, &properties).unwrap_or_default()
        });
        found.unsupported.extend(connector.unsupported(&config));
    }

    /// The keys that name a class which is not among the plug-ins.
    fn missing_classes(&self, properties: &Properties) -> Vec<ConfigError> {
        let mut keys = vec![
            (CLASS_KEY.to_owned(), vec![PluginType::Source, PluginType::Sink]),
            ("key.converter".to_owned(), vec![PluginType::Converter]),
            ("value.converter".to_owned(), vec![PluginType::Converter]),
            ("header.converter".to_owned(), vec![PluginType::HeaderConverter]),
        ];
        // The stages are the transforms and predicates that the configuration lists.
        keys.extend(stages(properties).into_iter().map(|(_, kind, prefix)| (format!("{prefix}.type"), vec![kind])));
        let missing = keys.into_iter().filter_map(|(key, kinds)| {
            let class = properties.get(&key).map(|class| class.trim()).filter(|class| !class.is_empty())?;
            // A name with quotes or a comment is invalid in Apache's worker too.
            let is_java_name = class.chars().all(|char| char.is_alphanumeric() || "._$".contains(char));
            let may_be_class = (is_java_name && !class.ends_with('.')) || ::config::has_variable(class);
            (may_be_class && self.plugins.lacks(&kinds, class))
                .then(|| ConfigError::new(key, format!("this build has no `{class}`")))
        });
        missing.collect()
    }
}
