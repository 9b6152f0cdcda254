//! The service's settings.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use ::config::Scope;
use ::config::service::tables::KEYS;
use bucket_client::StoreConfig;
use formats::client::ClientOptions;
use http_server::access::{HttpSettings, Service, is_http_key};
use http_server::{ConfigError, Properties};
use iceberg::Expiry;
use iceberg::catalog::RestOptions;
use regex::Regex;
use vltava_client::{ConsumerConfig, IsolationLevel, KeyWarning, OffsetReset};

use crate::lake::Maintenance;
use crate::options::PREFIX;

/// The consumer's defaults. Its fetches are part of the process's memory, and a table waits for one after each job.
const CONSUMER_DEFAULTS: [(&str, &str); 3] =
    [("client.id", "vltava-tables"), ("fetch.max.bytes", "4194304"), ("fetch.max.wait.ms", "250")];
/// The registry client's defaults. A registry that hangs would occupy one of the service's few jobs, and the table
/// retries by itself, so the timeout is short and the client does not retry.
const REGISTRY_DEFAULTS: [(&str, &str); 2] = [("http.read.timeout.ms", "5000"), ("max.retries", "0")];
/// The keys below `schema.registry.`, apart from `ssl.*`. The credentials' source follows from the others.
const REGISTRY_KEYS: [&str; 7] = [
    "url",
    "basic.auth.credentials.source",
    "basic.auth.user.info",
    "bearer.auth.credentials.source",
    "bearer.auth.token",
    "http.read.timeout.ms",
    "max.retries",
];
/// The directories in a cluster's store.
const TABLES_DIRECTORY: &str = "tables";
pub(crate) const BACKUP_DIRECTORY: &str = "vltava";

/// Which topics have a table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pattern: Option<Regex>,
    /// The topics of the node's own services.
    service_topics: Vec<String>,
    /// The keys `table.*` without that prefix. They are the defaults of the topic keys `vltava.table.*`.
    pub(crate) defaults: BTreeMap<String, String>,
}

impl Selection {
    pub(crate) fn matches(&self, topic: &str) -> bool {
        self.pattern.as_ref().is_some_and(|pattern| pattern.is_match(topic))
    }

    /// Whether another service of this node, such as Connect, keeps its state in the topic.
    pub(crate) fn is_of_own_service(&self, topic: &str) -> bool {
        self.service_topics.iter().any(|name| name == topic)
    }
}

/// The keys of an external catalog.
#[derive(Clone)]
pub(crate) struct ExternalCatalog {
    pub(crate) options: RestOptions,
    pub(crate) tls: Properties,
    /// The AWS service and region, if requests are signed.
    pub(crate) signing: Option<(String, Option<String>)>,
}

/// The keys of the object store.
#[derive(Clone)]
pub(crate) struct StoreKeys {
    /// The URL of the store that has the tables, and their directory in it.
    pub(crate) home: Option<(String, Option<&'static str>)>,
    /// The URL of the cluster's store.
    pub(crate) cluster_url: Option<String>,
    /// The other keys, without `store.`.
    others: Properties,
}

impl StoreKeys {
    /// The settings for the store at `url`. They are parsed as a broker's `vltava.store.*` keys, so an error's key
    /// names are translated back.
    pub(crate) fn config(&self, url: &str) -> Result<StoreConfig, ConfigError> {
        let pairs = self.others.iter().map(|(key, value)| (key.as_str(), value.as_str())).chain([("url", url)]);
        let pairs = pairs.map(|(key, value)| (format!("vltava.store.{key}"), value.to_owned())).collect();
        let config = StoreConfig::from_pairs(&pairs)
            .map_err(|error| ConfigError(error.to_string().replace("vltava.store.", "store.")));
        config?.ok_or_else(|| ConfigError("`store.url` is empty".to_owned()))
    }

    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.others.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }
}

/// The settings of a process that writes tables.
#[derive(Clone)]
pub struct TablesConfig {
    pub(crate) http: HttpSettings,
    pub(crate) consumer: ConsumerConfig,
    pub(crate) group: String,
    pub(crate) session_timeout: Duration,
    pub(crate) namespace: String,
    pub(crate) selection: Selection,
    pub(crate) store: StoreKeys,
    pub(crate) catalog: Option<ExternalCatalog>,
    pub(crate) registry: Option<ClientOptions>,
    /// The text that Debezium sends in place of a large value that an update has not changed.
    pub(crate) placeholder: String,
    pub(crate) buffer_bytes: usize,
    /// The resident size above which freed memory is returned at once. `None` in a node, whose broker decides that.
    pub(crate) purge_above_bytes: Option<usize>,
    pub(crate) state_dir: PathBuf,
    pub(crate) maintenance: Maintenance,
}

impl TablesConfig {
    /// For a process that runs nothing else: it returns freed memory at once above three quarters of `buffer.memory`.
    /// The allocator would keep the buffers of each written file for a second, which doubles the memory of a busy
    /// table.
    #[must_use]
    pub fn in_own_process(mut self) -> TablesConfig {
        self.purge_above_bytes = Some(self.buffer_bytes / 4 * 3);
        self
    }

    /// Names the topics of other services, which the pattern `topics` leaves out.
    #[must_use]
    pub fn beside_services(mut self, topics: Vec<String>) -> TablesConfig {
        self.selection.service_topics = topics;
        self
    }

    /// Whether callers of the REST API must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.http.requires_authentication()
    }

    /// The listeners, and who may call them.
    pub fn http(&self) -> &HttpSettings {
        &self.http
    }

    /// `state.dir`, the local directory of its temporary files.
    pub fn state_dir(&self) -> &std::path::Path {
        &self.state_dir
    }

    /// The object store that has the tables, unless an external catalog chooses it.
    pub fn store(&self) -> Option<StoreConfig> {
        self.store.config(&self.store.home.as_ref()?.0).ok()
    }

    /// Reads the keys; of several with one name, the last counts. Also returns a warning for each key that is ignored.
    ///
    /// `cluster_store` has the keys `vltava.store.*` of the node in which the service runs, without that prefix.
    pub fn from_properties(
        pairs: Vec<(String, String)>,
        cluster_store: Vec<(String, String)>,
    ) -> Result<(TablesConfig, Vec<String>), ConfigError> {
        let properties: Properties = pairs.into_iter().map(|(key, value)| (key, value.trim().to_owned())).collect();
        let mut keys = Keys(properties.clone());

        // The Kafka client shares `ssl.*` with the listeners, so those keys stay. The other HTTP keys are left to
        // `HttpSettings`.
        keys.0.retain(|key, _| !is_http_key(key) || key.starts_with("ssl."));
        // This is the Iceberg namespace of the tables.
        let namespace = keys.text("namespace").unwrap_or_default();
        if !namespace.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-".contains(&byte)) {
            return Err(ConfigError(format!(
                "`namespace` cannot be `{namespace}`: expected letters, digits, `_` and `-`"
            )));
        }

        let store = keys.store(cluster_store)?;
        let catalog = keys.catalog()?;
        // `home` is the store for the tables' files. Without one, an external catalog must choose their location.
        if store.home.is_none() && catalog.is_none() {
            let text = "tables need a location: set `store.url` or `catalog.uri`, or `vltava.store.url` in a node";
            return Err(ConfigError(text.to_owned()));
        }

        // In a directory, the modes of the files keep the tables' readers from the backup. In a bucket, nothing does.
        if let Some((url, Some(directory))) = &store.home
            && !url.starts_with("file:")
            && catalog.is_none()
        {
            return Err(ConfigError(format!(
                "tables need a bucket of their own, because their readers must not read the backup's secrets: set \
                 `vltava.tables.store.url`. If you have tables already, set it to {}/{directory}, and limit their \
                 readers to that prefix",
                url.trim_end_matches('/')
            )));
        }

        let selection = keys.selection()?;
        let registry = keys.registry()?;
        let maintenance = keys.maintenance()?;
        let group = keys.text("group.id").unwrap_or_default();
        // The second argument of `number` is the minimum. The defaults are in `KEYS`, the table of the service's keys.
        let session_timeout = Duration::from_millis(keys.number::<u32>("session.timeout.ms", 1000)?.into());
        let placeholder = keys.text("unavailable.value.placeholder").unwrap_or_default();
        let buffer_bytes = keys.number("buffer.memory", 65_536)?;
        let state_dir = keys.text("state.dir").map_or_else(std::env::temp_dir, PathBuf::from);
        // Each read above has removed its keys, and this takes the rest as the Kafka client's, so it must come last.
        let (consumer, mut warnings) = keys.consumer()?;
        warnings.extend(properties.iter().filter_map(|(key, value)| registry_warning(key, value)));

        let default_listener = KEYS.row("listeners").default_text().unwrap_or_default();
        let config = TablesConfig {
            http: HttpSettings::from_properties(Service::Tables, &properties, default_listener, &consumer.client)?,
            consumer,
            group,
            session_timeout,
            namespace,
            selection,
            store,
            catalog,
            registry,
            placeholder,
            buffer_bytes,
            purge_above_bytes: None,
            state_dir,
            maintenance,
        };
        Ok((config, warnings))
    }
}

/// The registry's client ignores unknown keys, and uses its URL only when a record needs a schema.
/// So this returns a warning for an unknown key or a malformed URL, which would otherwise go unnoticed at the start.
fn registry_warning(key: &str, value: &str) -> Option<String> {
    let name = key.strip_prefix("schema.registry.").filter(|name| !name.starts_with("ssl."))?;
    if !REGISTRY_KEYS.contains(&name) {
        return Some(format!("the key `{key}` is unknown"));
    }
    let is_url = |url: &String| {
        url.split_once("://").is_some_and(|(scheme, rest)| {
            !rest.is_empty() && ["http", "https"].iter().any(|known| scheme.eq_ignore_ascii_case(known))
        })
    };
    (name == "url" && !ClientOptions::new(value).urls.iter().all(is_url))
        .then(|| format!("`{key}` must have http or https URLs, such as `http://localhost:8081`"))
}

/// The keys that have not been read yet.
struct Keys(Properties);

impl Keys {
    /// Takes a key's value. If that is missing or empty, it returns the default from `KEYS`, if there is one.
    fn text(&mut self, name: &str) -> Option<String> {
        self.0
            .remove(name)
            .filter(|value| !value.is_empty())
            .or_else(|| KEYS.row(name).default_text().map(str::to_owned))
    }

    fn number<T: FromStr + PartialOrd + std::fmt::Display>(&mut self, name: &str, min: T) -> Result<T, ConfigError> {
        let text = self.text(name).unwrap_or_default();
        let number = text.parse().ok().filter(|number| *number >= min);
        number.ok_or_else(|| ConfigError(format!("`{name}` cannot be `{text}`: expected a number of at least {min}")))
    }

    fn flag(&mut self, name: &str) -> Result<bool, ConfigError> {
        let text = self.text(name).unwrap_or_default();
        text.to_ascii_lowercase()
            .parse()
            .map_err(|_| ConfigError(format!("`{name}` cannot be `{text}`: expected true or false")))
    }

    /// Takes all keys with this prefix, and returns them without it.
    fn with_prefix(&mut self, prefix: &str) -> Properties {
        let taken = self.0.extract_if(.., |key, _| key.starts_with(prefix));
        taken.map(|(key, value)| (key[prefix.len()..].to_owned(), value)).collect()
    }

    /// Takes the pattern `topics`, and the defaults `table.*` of the topic keys.
    fn selection(&mut self) -> Result<Selection, ConfigError> {
        // The pattern must match a whole name. It is compiled alone first, so that `a)|(b` cannot escape the anchors.
        let whole = |pattern: String| Regex::new(&pattern).and_then(|_| Regex::new(&format!("^(?:{pattern})$")));
        let pattern = self.text("topics").map(whole).transpose();
        let pattern = pattern.map_err(|error| ConfigError(format!("`topics` is no regular expression: {error}")))?;
        let defaults = self.with_prefix("table.");
        for (name, value) in &defaults {
            let key = format!("{PREFIX}{name}");
            // `enable` is a valid topic key, but has no default here, because the pattern selects the topics.
            if name == "enable" || ::config::find(Scope::Topic, &key).is_none() {
                let hint = if name.starts_with("enable") { "; `topics` selects the topics" } else { "" };
                return Err(ConfigError(format!("the key `table.{name}` is unknown{hint}")));
            }
            ::config::validate(Scope::Topic, &key, value)
                .map_err(|error| ConfigError(error.to_string().replace(PREFIX, "table.")))?;
        }
        Ok(Selection { pattern, service_topics: Vec::new(), defaults })
    }

    /// Takes the keys `store.*`. They override `cluster`, the keys of the node's own store.
    fn store(&mut self, cluster: Vec<(String, String)>) -> Result<StoreKeys, ConfigError> {
        const CREDENTIALS: [&str; 3] = ["access.key.id", "secret.access.key", "session.token"];
        let own_url = self.text("store.url");
        let own = self.with_prefix("store.");
        let mut others = Properties::from_iter(cluster);

        // The keys `store.option.*` are passed to the `object_store` crate, and have no definitions here.
        if let Some(key) = own.keys().find(|key| {
            !key.starts_with("option.") && ::config::find(Scope::Broker, &format!("vltava.store.{key}")).is_none()
        }) {
            return Err(ConfigError(format!("the key `store.{key}` is unknown")));
        }

        let cluster_url = others.remove("url").filter(|url| !url.is_empty());
        // The cluster's credentials are neither mixed with others nor sent to another server.
        if CREDENTIALS
            .into_iter()
            .chain(["endpoint"])
            .any(|key| own.get(key).is_some_and(|value| others.get(key) != Some(value)))
        {
            others.retain(|key, _| !CREDENTIALS.contains(&key.as_str()));
        }

        others.extend(own);
        // Without a URL of its own, the service uses a directory in the cluster's store.
        let home = own_url.map(|url| (url, None)).or(cluster_url.clone().map(|url| (url, Some(TABLES_DIRECTORY))));
        let keys = StoreKeys { home, cluster_url, others };
        // This only validates the keys, so that a mistake fails at the start.
        keys.home.as_ref().map(|(url, _)| keys.config(url)).transpose()?;
        Ok(keys)
    }

    /// Takes the keys `catalog.*`. `None` means the built-in catalog.
    fn catalog(&mut self) -> Result<Option<ExternalCatalog>, ConfigError> {
        let Some(uri) = self.text("catalog.uri") else { return Ok(None) };
        let options = RestOptions {
            uri,
            warehouse: self.text("catalog.warehouse"),
            credential: self.text("catalog.credential"),
            oauth2_server_uri: self.text("catalog.oauth2-server-uri"),
            scope: self.text("catalog.scope").unwrap_or_default(),
            token: self.text("catalog.token"),
            headers: self.with_prefix("catalog.header."),
            location: None,
        };
        for (name, url) in [("uri", Some(&options.uri)), ("oauth2-server-uri", options.oauth2_server_uri.as_ref())] {
            // The URL must have no credentials, because a table's description shows it to every reader.
            if url.is_some_and(|url| url.contains('@') || !(url.starts_with("http://") || url.starts_with("https://")))
            {
                return Err(ConfigError(format!("`catalog.{name}` must be an http or https URL without credentials")));
            }
        }
        let signing =
            (self.text("catalog.rest.signing-name").unwrap_or_default(), self.text("catalog.rest.signing-region"));
        let tls =
            self.with_prefix("catalog.ssl.").into_iter().map(|(key, value)| (format!("ssl.{key}"), value)).collect();
        Ok(Some(ExternalCatalog { options, tls, signing: self.flag("catalog.rest.sigv4-enabled")?.then_some(signing) }))
    }

    /// Takes the keys `schema.registry.*`. `None` if they have no URL.
    fn registry(&mut self) -> Result<Option<ClientOptions>, ConfigError> {
        let keys: Properties = self.0.extract_if(.., |key, _| key.starts_with("schema.registry.")).collect();
        let pairs = REGISTRY_DEFAULTS.into_iter().chain(keys.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        let has_url = keys.get("schema.registry.url").is_some_and(|url| !url.is_empty());
        has_url
            .then(|| ClientOptions::from_properties(pairs))
            .transpose()
            .map_err(|error| ConfigError(error.to_string()))
    }

    fn maintenance(&mut self) -> Result<Maintenance, ConfigError> {
        Ok(Maintenance {
            is_enabled: self.flag("maintenance.enable")?,
            interval: Duration::from_millis(self.number::<u32>("maintenance.interval.ms", 100)?.into()),
            min_files: self.number("merge.min.files", 2)?,
            target_bytes: self.number("merge.target.bytes", 1024)?,
            expiry: Expiry {
                retention_ms: self.number("snapshot.retention.ms", 0)?,
                max_count: self.number("snapshot.max.count", 2)?,
            },
            orphan_retention_ms: self.number("orphan.retention.ms", 1000)?,
        })
    }

    /// Takes all remaining keys as those of the Kafka client.
    /// Also returns a warning for each key that the client does not know.
    fn consumer(mut self) -> Result<(ConsumerConfig, Vec<String>), ConfigError> {
        let servers = self.text("bootstrap.servers").unwrap_or_default();
        self.0.insert("bootstrap.servers".to_owned(), servers);
        for (key, value) in CONSUMER_DEFAULTS {
            self.0.entry(key.to_owned()).or_insert_with(|| value.to_owned());
        }
        let (mut consumer, warnings) =
            ConsumerConfig::from_properties(self.0).map_err(|error| ConfigError(error.to_string()))?;
        // A table has only committed records, and stores its offsets itself. A missing offset must fail instead of
        // skipping records.
        consumer.isolation_level = IsolationLevel::ReadCommitted;
        consumer.offset_reset = OffsetReset::None;
        consumer.auto_commit = false;
        consumer.allow_auto_create_topics = false;
        let unknown =
            warnings.iter().filter(|warning| matches!(warning, KeyWarning::Unknown { .. })).map(ToString::to_string);
        // An `ssl.*` key that the client does not know may be one of the listeners.
        Ok((consumer, unknown.filter(|warning| !warning.contains("`ssl.")).collect()))
    }
}
