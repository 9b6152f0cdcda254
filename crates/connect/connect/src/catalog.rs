//! The worker's plug-ins, and the functions that apply a connector's configuration to them. None of this needs the
//! cluster.

use std::path::Path;
use std::sync::Arc;

use connect_api::{
    Config, ConfigError, Connector, ConnectorContext, ConnectorType, Error, FileAccess, Key, Properties, Result,
};

use crate::files::AllowedFiles;
use crate::plugins::PluginType;
use crate::providers::Providers;
use crate::secrets::{Masker, Secrets};
use crate::tasks::{TaskSettings, check_credentials, common_keys, find_connector, joined};
use crate::worker_config::MANIFESTS_KEY;
use crate::{Plugins, WorkerConfig, WorkerError};

pub(crate) const CLASS_KEY: &str = "connector.class";

pub(crate) struct Catalog {
    pub(crate) plugins: Arc<Plugins>,
    pub(crate) files: Arc<dyn FileAccess>,
    pub(crate) settings: TaskSettings,
    /// The config providers, which fill in placeholders such as `${file:...}`.
    /// They do not read the worker's `private_files` for a connector.
    pub(crate) providers: Providers,
}

impl Catalog {
    /// Adds the subprocess connectors to `plugins`, and sets up which files connectors and config providers may use.
    pub(crate) async fn new(config: &WorkerConfig, mut plugins: Plugins) -> Result<Catalog, WorkerError> {
        let properties = config.values.properties();
        if let Some(directory) = config.values.get(MANIFESTS_KEY).map(str::trim) {
            plugins.add_subprocess_connectors(Path::new(directory)).await.map_err(WorkerError::config)?;
        }
        // A connector's TLS and SASL settings may name the key files and logins that the operator has listed. It may
        // name no file that holds a plug-in's code, because writing to one would let it run any command.
        let files = AllowedFiles::new(properties, config.properties_file.as_deref(), &config.denied_paths)
            .with_key_files(&config.connector_key_files)
            .with_logins(&config.connector_logins)
            .with_code(&plugins.code_paths)
            .with_standard_streams(config.allows_standard_streams);
        Ok(Catalog {
            plugins: Arc::new(plugins),
            files: Arc::new(files),
            settings: config.tasks.clone(),
            providers: Providers::new(properties, &config.private_files()).for_connectors(&config.trusted_connectors),
        })
    }

    pub(crate) fn connector(&self, config: &Properties) -> Result<Arc<dyn Connector>, ConfigError> {
        find_connector(&self.plugins, config)
    }

    pub(crate) fn connector_type(&self, config: &Properties) -> Option<ConnectorType> {
        self.connector(config).ok().map(|connector| connector.connector_type())
    }

    /// The field `type` of the REST API.
    pub(crate) fn type_name(&self, config: &Properties) -> &'static str {
        match self.connector_type(config) {
            Some(ConnectorType::Source) => "source",
            Some(ConnectorType::Sink) => "sink",
            None => "unknown",
        }
    }

    /// The definitions of the configuration keys of the converters, transforms and predicates that `config` names. Each
    /// comes with the name of the group in which a validation's response lists it, such as `Transforms: ALIAS`.
    pub(crate) fn stage_keys(&self, config: &Properties) -> Vec<(String, Key)> {
        let mut keys = Vec::new();
        // A plug-in's keys get the prefix under which the connector configures it. An unknown class has no keys.
        let mut add = |group: &str, kind: PluginType, prefix: &str, class_key: &str| {
            let description = config.get(class_key).and_then(|class| self.plugins.description(kind, class).ok());
            for mut key in description.into_iter().flat_map(|description| description.keys.clone()) {
                std::iter::once(&mut key.name)
                    .chain(&mut key.aliases)
                    .for_each(|name| *name = format!("{prefix}.{name}"));
                keys.push((group.to_owned(), key));
            }
        };
        add("Common", PluginType::Converter, "key.converter", "key.converter");
        add("Common", PluginType::Converter, "value.converter", "value.converter");
        add("Common", PluginType::HeaderConverter, "header.converter", "header.converter");
        for (group, kind, prefix) in stages(config) {
            add(&group, kind, &prefix, &format!("{prefix}.type"));
        }
        keys
    }

    /// What hides the secrets of `config`, including the passwords that its plug-ins declare.
    pub(crate) fn masker(&self, config: &Properties) -> Masker {
        let own = self.connector(config).map(|connector| connector.description().keys).unwrap_or_default();
        Masker::new(own.iter().chain(self.stage_keys(config).iter().map(|(_, key)| key)))
    }

    /// Replaces the placeholders. A failure is not fatal, because a missing file may appear.
    /// The providers' values are added to `secrets`, so that later messages can be scrubbed of them.
    pub(crate) async fn resolve(&self, config: &Properties, secrets: &mut Secrets) -> Result<Properties> {
        self.providers.resolve(config, secrets).await.map_err(|errors| Error::failed(joined(errors)))
    }

    /// The same, before the worker creates a client with the connector's overrides. They are checked again, because a
    /// provider's value may have changed since the validation.
    pub(crate) async fn resolve_for_client(&self, config: &Properties, secrets: &mut Secrets) -> Result<Properties> {
        let resolved = self.resolve(config, secrets).await?;
        // This checks the files and the logins that the overrides would use.
        let errors = check_credentials(&self.settings, &*self.files, &resolved);
        if errors.is_empty() { Ok(resolved) } else { Err(Error::failed(secrets.scrub(&joined(errors).message))) }
    }

    /// The connector of a stored configuration, with its context.
    pub(crate) async fn prepare(
        &self,
        name: &str,
        config: &Properties,
        secrets: &mut Secrets,
    ) -> Result<(Arc<dyn Connector>, ConnectorContext)> {
        let resolved = self.resolve(config, secrets).await?;
        let connector = self.connector(&resolved)?;
        let keys = [common_keys(connector.connector_type()), connector.description().keys].concat();
        let config = Config::parse(&keys, &resolved).map_err(joined)?;
        Ok((connector, ConnectorContext::new(name, config, self.files.clone())))
    }

    /// See [`Connector::exclusive_resource`]. A configuration that is invalid has none.
    pub(crate) async fn exclusive_resource(&self, name: &str, config: &Properties) -> Option<(&'static str, String)> {
        let (connector, context) = self.prepare(name, config, &mut self.masker(config).secrets(config)).await.ok()?;
        connector.exclusive_resource(&context.config)
    }
}

/// The transforms and predicates that `config` lists, each with its group of keys, its type and its keys' prefix.
pub(crate) fn stages(config: &Properties) -> Vec<(String, PluginType, String)> {
    let lists =
        [("Transforms", PluginType::Transformation, "transforms"), ("Predicates", PluginType::Predicate, "predicates")];
    let mut stages = Vec::new();
    for (group, kind, key) in lists {
        let aliases = config.get(key).into_iter().flat_map(|list| list.split(',')).map(str::trim);
        let aliases = aliases.filter(|alias| !alias.is_empty());
        stages.extend(aliases.map(|alias| (format!("{group}: {alias}"), kind, format!("{key}.{alias}"))));
    }
    stages
}
