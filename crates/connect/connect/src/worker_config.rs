//! A worker's configuration: Apache's keys, with a default for each.

use std::path::PathBuf;
use std::time::Duration;

use connect_api::{Config, ConfigError, Key, KeyType, Properties};
use http_server::access::{Expansion, HttpSettings, Identity, Service};
use observe::{Loggers, Registry};
use vltava_client::{AdminConfig, ClientConfig, NewTopic};

use crate::WorkerError;
use crate::metrics::CONFLUENT;
use crate::providers::Providers;
use crate::secrets::Secrets;
use crate::tasks::{Client, TaskSettings};

/// The directory with the manifests of subprocess connectors.
pub(crate) const MANIFESTS_KEY: &str = "vltava.connector.manifests";
const NAMING_KEY: &str = "vltava.metrics.naming";
const DEFAULT_LISTENER: &str = "http://localhost:8083";
const DEFAULT_GROUP: &str = "connect-cluster";
const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
/// The replication factor of the internal topics in a cluster with enough brokers.
const REPLICATION_FACTOR: usize = 3;
/// The internal topics: the start of their keys, their default names and their default numbers of partitions.
const TOPICS: [(&str, &str, &str); 3] = [
    ("config.storage", "connect-configs", "1"),
    ("offset.storage", "connect-offsets", "25"),
    ("status.storage", "connect-status", "5"),
];

/// Keys that other parts of the worker read, and Apache's keys that need no counterpart here. An entry that ends in a
/// dot stands for all keys that begin with it.
const OTHER_KEYS: &[&str] = &[
    "admin.",
    "config.providers",
    "config.providers.",
    "config.storage.",
    "connect.protocol",
    "consumer.",
    "header.converter",
    "header.converter.",
    "inter.worker.",
    "internal.",
    "key.converter.",
    "listeners",
    "offset.flush.timeout.ms",
    "offset.storage.",
    "plugin.discovery",
    "plugin.path",
    "producer.",
    "rest.extension.classes",
    "sasl.",
    "status.storage.",
    "value.converter.",
    MANIFESTS_KEY,
    "worker.sync.timeout.ms",
    "worker.unsync.backoff.ms",
];

/// Where a worker keeps its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// In Kafka topics. The workers with the same `group.id` share the connectors.
    Distributed,
    /// Connectors in memory, and source offsets in a file.
    Standalone,
}

/// The checked configuration of a worker.
#[derive(Clone)]
#[non_exhaustive]
pub struct WorkerConfig {
    /// The file that the properties were read from. Connectors may use its directory, unless
    /// `vltava.allowed.directories` is set, but not the file itself.
    pub properties_file: Option<PathBuf>,
    /// Further files and directories that connectors and config providers must not use, such as a broker's.
    pub denied_paths: Vec<PathBuf>,
    /// Key stores and certificates that connectors may name in TLS and SASL keys, wherever they are, also if the worker
    /// uses them too. MirrorMaker's connectors share them with their worker.
    pub connector_key_files: Vec<PathBuf>,
    /// Values of `sasl.jaas.config` with which connectors may use the default keytab or ticket cache, besides the
    /// worker's own.
    pub connector_logins: Vec<String>,
    /// The configurations of the connectors that the operator starts with the worker, as text. Their placeholders need
    /// no allow list of their config provider.
    pub trusted_connectors: Vec<String>,
    /// Whether connectors may use the standard input and output of the process. The default is true.
    pub allows_standard_streams: bool,
    /// The loggers that `/admin/loggers` shows and changes.
    pub loggers: Loggers,
    /// The registry of the worker's metrics, which `/metrics` prints.
    pub metrics: Registry,
    pub(crate) mode: Mode,
    pub(crate) values: Config,
    pub(crate) client: ClientConfig,
    pub(crate) http: HttpSettings,
    pub(crate) admin_routes: AdminRoutes,
    pub(crate) tasks: TaskSettings,
    pub(crate) expansion: Expansion,
}

/// Where the routes below `/admin` are served (`admin.listeners`).
#[derive(Clone)]
pub(crate) enum AdminRoutes {
    WithOthers,
    Nowhere,
    Apart(Box<HttpSettings>),
    /// Nowhere, for this reason. The worker still starts, because earlier versions ignored the key.
    Unusable(String),
}

impl AdminRoutes {
    /// Without the key, the other listeners serve these routes. An empty value turns them off.
    fn read(given: &Properties, cluster: &ClientConfig) -> AdminRoutes {
        let Some(urls) = given.get("admin.listeners") else { return AdminRoutes::WithOthers };
        if urls.split(',').all(|url| url.trim().is_empty()) {
            return AdminRoutes::Nowhere;
        }

        // Apache's worker uses `admin.listeners.https.*` or else `ssl.*`. The keys of the other listeners apply only if
        // they would not bypass a requirement for client certificates.
        let has_own_keys = given.keys().any(|key| key.starts_with("admin.listeners.https."));
        let wants_certificates = given
            .get("ssl.client.auth")
            .is_some_and(|value| !["", "none"].iter().any(|off| value.trim().eq_ignore_ascii_case(off)));
        let mut keys = given.clone();
        if has_own_keys || wants_certificates {
            keys.retain(|key, _| !key.starts_with("listeners.https."));
        }
        let own = given.iter().filter(|(key, _)| key.starts_with("admin.listeners"));
        // The settings are parsed from `listeners*`, so the admin keys take those names.
        keys.extend(own.map(|(key, value)| (key["admin.".len()..].to_owned(), value.clone())));
        let no_default_listener = "";
        match HttpSettings::from_properties(Service::Connect, &keys, no_default_listener, cluster) {
            Ok(settings) => AdminRoutes::Apart(Box::new(settings)),
            Err(error) => AdminRoutes::Unusable(error.to_string()),
        }
    }
}

/// The worker's own keys with their defaults. Those of the tasks are in `TaskSettings`.
fn keys(mode: Mode) -> Vec<Key> {
    let text = |name: &str, default: &str| Key::new(name, KeyType::String, "").default(default);
    let flag = |name: &str| Key::new(name, KeyType::Boolean, "").default("true");
    let int = |name: &str, least: i64| Key::new(name, KeyType::Int, "").within(least..=i32::MAX.into());
    let mut keys = vec![
        text("bootstrap.servers", "localhost:9092"),
        text("key.converter", JSON_CONVERTER),
        text("value.converter", JSON_CONVERTER),
        text("rest.advertised.host.name", ""),
        int("rest.advertised.port", 1).within(1..=65535),
        Key::new("rest.advertised.listener", KeyType::String, "").one_of(&["http", "https"]),
        flag("topic.tracking.enable"),
        flag("topic.tracking.allow.reset"),
        text(NAMING_KEY, "strimzi").one_of(&["strimzi", "confluent"]),
    ];
    if mode == Mode::Standalone {
        keys.push(text("offset.storage.file.filename", "connect.offsets"));
        return keys;
    }
    keys.extend([
        text("group.id", DEFAULT_GROUP),
        text("exactly.once.source.support", "disabled").one_of(&["disabled", "preparing", "enabled"]),
        int("session.timeout.ms", 1).default("6000"),
        int("heartbeat.interval.ms", 1).default("1000"),
        int("rebalance.timeout.ms", 1).default("60000"),
        int("scheduled.rebalance.max.delay.ms", 0).default("0"),
        int("inter.worker.key.ttl.ms", 0).default("3600000"),
    ]);
    for (prefix, topic, partitions) in TOPICS {
        keys.push(text(&format!("{prefix}.topic"), topic));
        // -1 stands for the cluster's default, here and for the replication factor.
        keys.push(int(&format!("{prefix}.partitions"), -1).default(partitions));
        keys.push(Key::new(&format!("{prefix}.replication.factor"), KeyType::Short, "").within(-1..=i16::MAX.into()));
    }
    keys
}

impl WorkerConfig {
    /// The listeners, and who may call them.
    pub fn http(&self) -> &HttpSettings {
        &self.http
    }

    /// What the worker and its connectors inherit from `vltava.identity.dir`.
    pub fn expansion(&self) -> &Expansion {
        &self.expansion
    }

    /// Whether callers of the REST API must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.http.requires_authentication()
    }

    /// Checks a worker's properties and resolves their placeholders. Also returns a warning for each unknown key.
    pub fn from_properties<K: AsRef<str>, V: AsRef<str>>(
        mode: Mode,
        pairs: impl IntoIterator<Item = (K, V)>,
    ) -> Result<(WorkerConfig, Vec<String>), WorkerError> {
        let owned = |(key, value): (K, V)| (key.as_ref().to_owned(), value.as_ref().to_owned());
        WorkerConfig::parse(mode, pairs.into_iter().map(owned).collect())
    }

    /// Returns the configuration and its warnings.
    fn parse(mode: Mode, given: Properties) -> Result<(WorkerConfig, Vec<String>), WorkerError> {
        // Config providers resolve placeholders. No path is denied to them, because the operator has written these
        // keys.
        let providers = Providers::new(&given, &[]);
        providers.check().map_err(WorkerError::config)?;
        // This collects the resolved secrets, so that `scrub` can mask them in messages.
        let mut secrets = Secrets::default();
        let mut given = providers.resolve_blocking(given, &mut secrets).map_err(WorkerError::of_keys)?;

        let mut warnings = unknown_keys(&given);
        if mode == Mode::Standalone
            && given.remove("exactly.once.source.support").is_some_and(|given| given.trim() == "enabled")
        {
            let message = "exactly-once sources need a distributed worker; remove the key, or start one";
            return Err(WorkerError::config(ConfigError::new("exactly.once.source.support", message)));
        }

        // With `vltava.identity.dir`, the worker inherits further keys: its expansion. `None` says that it runs in no
        // broker.
        let expansion = Identity::of(&given).map(|identity| identity.expand(Service::Connect, &given, None));
        let expansion = expansion.transpose().map_err(|error| WorkerError::Config(secrets.scrub(&error.0)))?;
        let expansion = expansion.unwrap_or_default();
        given.extend(expansion.keys.clone());

        let config = WorkerConfig::check(mode, &given, expansion);
        let config = config.map_err(|error| WorkerError::Config(secrets.scrub(&error.to_string())))?;
        if let AdminRoutes::Unusable(cause) = &config.admin_routes {
            warnings
                .push(secrets.scrub(&format!("`admin.listeners` cannot be used, so /admin is not served: {cause}")));
        }
        Ok((config, warnings))
    }

    /// Builds the configuration from resolved properties. They already include the keys of `expansion`, which the
    /// worker inherits from the certificate directory `vltava.identity.dir`.
    fn check(mode: Mode, given: &Properties, expansion: Expansion) -> Result<WorkerConfig, WorkerError> {
        let values =
            Config::parse(&[keys(mode), TaskSettings::keys()].concat(), given).map_err(WorkerError::of_keys)?;
        // `AdminConfig` parses the worker's connection to the cluster. Its warnings are ignored, because `unknown_keys`
        // reports for the whole file.
        let (mut admin, _) = AdminConfig::from_properties(values.properties()).map_err(WorkerError::config)?;
        if admin.client.client_id.is_empty() {
            admin.client.client_id = format!("{}-worker", values.get("group.id").unwrap_or("connect"));
        }

        let tasks = TaskSettings::parse(values.properties()).map_err(WorkerError::of_keys)?;
        let mut http =
            HttpSettings::from_properties(Service::Connect, values.properties(), DEFAULT_LISTENER, &admin.client)
                .map_err(WorkerError::config)?;
        // The producers, consumers and admin clients of tasks may have their own connection keys, such as
        // `producer.sasl.*`. `include_client` adds such a client to the logins that `--check` tries. The empty
        // properties stand for a connector without overrides.
        for client in Client::ALL {
            if let Ok((config, _)) = AdminConfig::from_properties(tasks.client_properties(client, &Properties::new())) {
                http.include_client(values.properties(), client.prefix(), &config.client);
            }
        }

        let admin_routes = AdminRoutes::read(given, &admin.client);
        if let AdminRoutes::Apart(apart) = &admin_routes {
            // The check for a listener that is open to the network by accident then covers the admin listeners too.
            http.include_exposure_of(apart);
        }

        let (loggers, metrics) = Default::default();
        let denied_paths = Vec::new();
        let config = WorkerConfig {
            properties_file: None,
            denied_paths,
            connector_key_files: Vec::new(),
            connector_logins: Vec::new(),
            trusted_connectors: Vec::new(),
            allows_standard_streams: true,
            loggers,
            metrics,
            mode,
            values,
            client: admin.client,
            http,
            admin_routes,
            tasks,
            expansion,
        };

        if mode == Mode::Distributed {
            config.check_group().map_err(WorkerError::config)?;
        }
        Ok(config)
    }

    /// Checks the keys that only a distributed worker uses.
    fn check_group(&self) -> Result<(), ConfigError> {
        if self.group().is_empty() {
            return Err(ConfigError::new("group.id", "it must not be empty"));
        }
        if self.heartbeat_interval() >= self.session_timeout() {
            return Err(ConfigError::new("heartbeat.interval.ms", "it must be less than `session.timeout.ms`"));
        }
        // The empty name counts as taken, so that it is rejected too.
        let mut names = vec![""];
        for (prefix, ..) in TOPICS {
            let key = format!("{prefix}.topic");
            if names.contains(&self.values.text(&key)) {
                return Err(ConfigError::new(key, "each of the three internal topics needs a name of its own"));
            }
            names.push(self.values.text(&key));
        }
        Ok(())
    }

    /// The settings with which the worker connects to the cluster.
    pub fn client(&self) -> &ClientConfig {
        &self.client
    }

    /// The topics that a distributed worker creates in a cluster with this number of brokers.
    pub fn internal_topics(&self, brokers: usize) -> [NewTopic; 3] {
        let prefixes = ["offset.storage", "config.storage", "status.storage"];
        prefixes.map(|prefix| self.topic(prefix, brokers).config("cleanup.policy", "compact"))
    }

    /// An internal topic as it is created in a cluster with this number of brokers. `prefix` is the start of its keys.
    pub(crate) fn topic(&self, prefix: &str, brokers: usize) -> NewTopic {
        let mut settings = self.values.with_prefix(&format!("{prefix}."));
        let mut number = |key: &str| settings.remove(key).and_then(|value| value.parse::<i32>().ok());
        // The config topic always has one partition, because all workers must read its records in one order.
        let partitions = number("partitions").filter(|_| prefix != "config.storage").unwrap_or(1);
        let replicas = number("replication.factor").unwrap_or(brokers.clamp(1, REPLICATION_FACTOR) as i32);
        let topic = NewTopic::new(settings.remove("topic").unwrap_or_default(), partitions, replicas as i16);
        // The remaining keys become topic configurations. The cleanup policy is fixed, and the file is a standalone
        // worker's.
        settings.retain(|key, _| key != "cleanup.policy" && key != "file.filename");
        settings.into_iter().fold(topic, |topic, (key, value)| topic.config(key, value))
    }

    /// The files that config providers must not read for a connector.
    pub(crate) fn private_files(&self) -> Vec<PathBuf> {
        // `named_files` returns the paths in keys such as a key store's location, or in a login module's options.
        let named = self.values.properties().iter().flat_map(|(key, value)| crate::files::named_files(key, value));
        let identity = Identity::of(self.values.properties()).map(|identity| identity.directory().to_owned());
        let further = identity.into_iter().chain(self.properties_file.clone()).chain(self.denied_paths.clone());
        named.map(PathBuf::from).chain(further).collect()
    }

    pub(crate) fn group(&self) -> &str {
        self.values.text("group.id")
    }

    /// The group whose ACLs decide who sees the worker's conditions. A standalone worker does not join it.
    pub(crate) fn owner_group(&self) -> &str {
        Some(self.group()).filter(|group| !group.is_empty()).unwrap_or(DEFAULT_GROUP)
    }

    /// The names of the internal topics, the config topic first. A standalone worker has none.
    pub(crate) fn topic_names(&self) -> Vec<&str> {
        let topics = TOPICS.iter().filter(|_| self.mode == Mode::Distributed);
        topics.map(|(prefix, ..)| self.values.text(&format!("{prefix}.topic"))).collect()
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        self.values.millis("session.timeout.ms")
    }

    pub(crate) fn heartbeat_interval(&self) -> Duration {
        self.values.millis("heartbeat.interval.ms")
    }

    pub(crate) fn rebalance_timeout(&self) -> Duration {
        self.values.millis("rebalance.timeout.ms")
    }

    pub(crate) fn max_rebalance_delay(&self) -> Duration {
        self.values.millis("scheduled.rebalance.max.delay.ms")
    }

    /// The metrics in Prometheus' text format, with the names of `vltava.metrics.naming`.
    pub(crate) fn print_metrics(&self) -> String {
        let is_confluent = self.values.text(NAMING_KEY).eq_ignore_ascii_case("confluent");
        // The argument lists further names, which are printed besides the default ones.
        self.metrics.print_with(if is_confluent { CONFLUENT } else { &[] })
    }

    pub(crate) fn tracks_topics(&self) -> bool {
        self.values.flag("topic.tracking.enable")
    }

    /// The transactional id with which the leader writes the config topic, if it uses transactions.
    pub(crate) fn leader_transactional_id(&self) -> Option<String> {
        let is_fenced = matches!(self.values.text("exactly.once.source.support"), "preparing" | "enabled");
        is_fenced.then(|| format!("connect-cluster-{}", self.group()))
    }
}

/// A warning for each key that no part of the worker reads, with the nearest known key if there is one.
fn unknown_keys(given: &Properties) -> Vec<String> {
    // A standalone worker accepts the keys of a distributed one without a warning.
    let defined = [keys(Mode::Distributed), TaskSettings::keys()].concat();
    let known = || defined.iter().map(|key| key.name.as_str()).chain(OTHER_KEYS.iter().copied());
    let is_known = |key: &str| {
        vltava_client::config::is_known_key(key)
            || http_server::access::is_http_key(key)
            || (key == "schema.registry.url" && Identity::of(given).is_some())
            || known().any(|known| key == known || (known.ends_with('.') && key.starts_with(known)))
    };
    let warning = |key: &String| match config::nearest_of(known(), key) {
        Some(nearest) => format!("the key `{key}` is unknown: did you mean `{nearest}`?"),
        None => format!("the key `{key}` has no effect in this worker"),
    };
    given.keys().filter(|key| !is_known(key)).map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_fit_the_cluster_and_mistakes_name_their_key() {
        let parse = |pairs: &[(&str, &str)]| WorkerConfig::from_properties(Mode::Distributed, pairs.iter().copied());
        let (config, warnings) = parse(&[("plugin.path", "/x"), ("listners", "x")]).unwrap();
        assert_eq!(warnings, ["the key `listners` is unknown: did you mean `listeners`?"]);
        assert_eq!(config.topic("offset.storage", 1), NewTopic::new("connect-offsets", 25, 1));
        assert_eq!(config.topic("config.storage", 5), NewTopic::new("connect-configs", 1, 3));
        for (key, value) in [("status.storage.topic", "connect-configs"), ("heartbeat.interval.ms", "9000")] {
            assert!(parse(&[(key, value)]).err().unwrap().to_string().contains(key));
        }
    }
}
