//! The registry's settings, under Confluent's keys.

use std::collections::BTreeMap;
use std::time::Duration;

use ::config::service::registry::KEYS;
use http_server::access::{HttpSettings, Service, is_http_key};
use http_server::{ConfigError, Listener, Properties};
use vltava_client::{AdminConfig, ClientConfig, KeyWarning};

use crate::decide::Defaults;
use crate::model::Level;

/// The settings of a registry.
#[derive(Clone, Debug)]
pub struct RegistryConfig {
    pub(crate) http: HttpSettings,
    pub(crate) client: ClientConfig,
    pub(crate) topic: String,
    /// Lowered to the number of brokers when the topic is created.
    pub(crate) replication_factor: i16,
    pub(crate) topic_configs: BTreeMap<String, String>,
    pub(crate) skips_topic_validation: bool,
    /// The id with which the topic is written. It must be the same on all registries of a topic.
    pub(crate) transactional_id: String,
    /// How long to wait for the topic to load.
    pub(crate) load_timeout: Duration,
    pub(crate) cluster_name: String,
    /// Whether this registry may become the one that writes the topic.
    pub(crate) is_writer_eligible: bool,
    /// The default compatibility level, and whether modes can be changed.
    pub(crate) defaults: Defaults,
    host_name: Option<String>,
    /// Whether other registries use an HTTPS or an HTTP listener. `None` selects the first listener.
    advertises_https: Option<bool>,
}

impl RegistryConfig {
    /// The listeners, and who may call them.
    pub fn http(&self) -> &HttpSettings {
        &self.http
    }

    /// The topic that has the schemas.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Whether callers of the REST API must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.http.requires_authentication()
    }

    /// Reads Confluent's keys; of several with one name, the last counts. Also returns a warning for each key that is
    /// ignored.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(RegistryConfig, Vec<String>), ConfigError> {
        let owned = pairs.into_iter().map(|(key, value)| (key.as_ref().to_owned(), value.as_ref().trim().to_owned()));
        read(&owned.collect())
    }

    /// The URL under which other registries reach this one.
    pub(crate) fn advertised_url(&self, listeners: &[Listener]) -> String {
        let preferred = listeners.iter().find(|listener| Some(listener.is_https) == self.advertises_https);
        preferred
            .or(listeners.first())
            .map(|listener| listener.advertised(self.host_name.as_deref()).url())
            .unwrap_or_default()
    }
}

/// Builds the settings, and returns them with the warnings. Each key leaves `keys` when it is read, so those that
/// remain are unknown.
fn read(properties: &Properties) -> Result<(RegistryConfig, Vec<String>), ConfigError> {
    let mut keys = Keys(properties.clone());
    // `KEYS` is the table of the registry's keys, with their defaults. The keys that it ignores, and the HTTP keys,
    // must cause no warning. `HttpSettings` reads the latter from `properties`.
    keys.0.retain(|key, _| !KEYS.ignores(key) && !is_http_key(key));

    let topic = keys.text("kafkastore.topic").unwrap_or_default();
    let levels = "NONE, BACKWARD, FORWARD, FULL, or one of the last three with _TRANSITIVE";
    let level = keys.value("schema.compatibility.level", levels, Level::parse)?;
    let is_https = |text: &str| {
        ["http", "https"].iter().position(|scheme| scheme.eq_ignore_ascii_case(text)).map(|index| index == 1)
    };
    let advertises_https = keys.optional("inter.instance.protocol", "http or https", is_https)?;
    let factor = |text: &str| text.parse().ok().filter(|factor| *factor > 0);
    let replication_factor = keys.value("kafkastore.topic.replication.factor", "a positive number", factor)?;
    let load_timeout: u32 = keys.value("kafkastore.init.timeout.ms", "milliseconds", |text| text.parse().ok())?;
    let skips_topic_validation = keys.flag("kafkastore.topic.skip.validation")?;
    let transactional_id = keys.text("kafkastore.transactional.id");
    let topic_configs = keys.with_prefix("kafkastore.topic.config.");
    // This takes all remaining `kafkastore.*` keys, so it must follow the reads above.
    let (client, mut warnings) = keys.client()?;

    let config = RegistryConfig {
        http: HttpSettings::from_properties(Service::Registry, properties, default("listeners"), &client)?,
        client,
        replication_factor,
        topic_configs,
        skips_topic_validation,
        transactional_id: transactional_id.unwrap_or_else(|| format!("schema-registry-{topic}")),
        topic,
        load_timeout: Duration::from_millis(load_timeout.into()),
        cluster_name: keys.text("schema.registry.group.id").unwrap_or_default(),
        is_writer_eligible: keys.flag("leader.eligibility")?,
        defaults: Defaults { level, is_mode_mutable: keys.flag("mode.mutability")? },
        host_name: keys.text("host.name"),
        advertises_https,
    };
    warnings.extend(keys.0.keys().map(|key| format!("the key `{key}` is unknown or not supported, and is ignored")));
    Ok((config, warnings))
}

fn default(name: &str) -> &'static str {
    KEYS.row(name).default_text().unwrap_or_default()
}

/// The keys that have not been read yet.
struct Keys(Properties);

impl Keys {
    /// Takes a key and its older names. The first that has a value counts, and then the default of the key's row.
    fn text(&mut self, name: &str) -> Option<String> {
        let row = KEYS.row(name);
        let values: Vec<String> = row.names().filter_map(|name| self.0.remove(name)).collect();
        values.into_iter().find(|value| !value.is_empty()).or_else(|| row.default_text().map(str::to_owned))
    }

    /// Takes a key and parses its value. `None` if it has neither a value nor a default. `expected` describes a valid
    /// value for the error.
    fn optional<T>(
        &mut self,
        name: &str,
        expected: &str,
        parse: fn(&str) -> Option<T>,
    ) -> Result<Option<T>, ConfigError> {
        let Some(text) = self.text(name) else { return Ok(None) };
        parse(&text).map(Some).ok_or_else(|| ConfigError(format!("`{name}` cannot be `{text}`: expected {expected}")))
    }

    fn value<T>(&mut self, name: &str, expected: &str, parse: fn(&str) -> Option<T>) -> Result<T, ConfigError> {
        self.optional(name, expected, parse)?.ok_or_else(|| ConfigError(format!("`{name}` is required")))
    }

    fn flag(&mut self, name: &str) -> Result<bool, ConfigError> {
        self.value(name, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    /// Takes all keys with the prefix, and returns them without it.
    fn with_prefix(&mut self, prefix: &str) -> Properties {
        let taken = self.0.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(key, value)| (key[prefix.len()..].to_owned(), value)).collect()
    }

    /// Takes all remaining keys that start with `kafkastore.` as the settings of the Kafka client.
    /// Also returns a warning for each key that the client does not know.
    fn client(&mut self) -> Result<(ClientConfig, Vec<String>), ConfigError> {
        let mut pairs = self.with_prefix("kafkastore.");
        if pairs.remove("connection.url").is_some() && !pairs.contains_key("bootstrap.servers") {
            let text = "`kafkastore.connection.url` names ZooKeeper: set `kafkastore.bootstrap.servers` instead";
            return Err(ConfigError(text.to_owned()));
        }
        pairs
            .entry("bootstrap.servers".to_owned())
            .or_insert_with(|| default("kafkastore.bootstrap.servers").to_owned());
        pairs.entry("client.id".to_owned()).or_insert_with(|| default("kafkastore.client.id").to_owned());
        let parsed =
            AdminConfig::from_properties(pairs).map_err(|error| ConfigError(format!("`kafkastore.*`: {error}")));
        let (admin, warnings) = parsed?;
        // The other warnings are about known keys that have no effect in this client, and are dropped.
        let unknown = warnings.iter().filter(|warning| matches!(warning, KeyWarning::Unknown { .. }));
        Ok((admin.client, unknown.map(|warning| format!("`kafkastore.*`: {warning}")).collect()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_confluent_file_is_read_unchanged() {
        let (config, warnings) = RegistryConfig::from_properties([
            ("listeners", "http://0.0.0.0:8081"),
            ("kafkastore.bootstrap.servers", "PLAINTEXT://kafka:9092"),
            ("kafkastore.topic", "schemas"),
            ("avro.compatibility.level", "full_transitive"),
            ("host.name", "registry-1"),
            ("debug", "false"),
            ("resource.extension.class", "io.confluent.dekregistry.DekRegistryResourceExtension"),
        ])
        .unwrap();
        assert_eq!(config.advertised_url(&config.http.server.listeners), "http://registry-1:8081");
        assert_eq!((config.topic.as_str(), config.defaults.level), ("schemas", Level::FullTransitive));
        assert_eq!(warnings, ["the key `resource.extension.class` is unknown or not supported, and is ignored"]);
    }

    #[test]
    fn every_row_is_read_and_has_its_default() {
        let (config, _) = RegistryConfig::from_properties([("debug", "false")]).unwrap();
        assert_eq!(config.transactional_id, "schema-registry-_schemas");
        assert_eq!((config.replication_factor, config.load_timeout.as_secs()), (3, 60));
        assert_eq!((config.defaults.level, config.is_writer_eligible), (Level::Backward, true));
        let (_, warnings) = RegistryConfig::from_properties(KEYS.defaults()).unwrap();
        assert_eq!(warnings, [""; 0]);
    }

    #[test]
    fn a_file_that_required_passwords_does_not_start_an_open_registry() {
        let error = RegistryConfig::from_properties([("authentication.method", "BASIC")]).unwrap_err();
        assert!(error.0.contains("http.authentication=none"), "{error}");
    }
}
