//! The worker's keys that affect tasks, and the configuration of the tasks' clients.

use std::time::Duration;

use connect_api::{Config, ConfigError, ConnectorType, Error, Key, KeyType, Properties, Result};
use http_server::access::ConnectorIdentity;
use vltava_client::{Admin, AdminConfig, ConsumerConfig, KeyWarning, NewTopic, ProducerConfig};

use super::TaskSpec;
use super::pipeline::has_short_name;
use super::restart::RestartPolicy;
use crate::metrics::{ClientKind, Clients};
use crate::plugins::Plugins;

const MAX_MS: i64 = i32::MAX as i64;

/// Large batches cost less CPU time per record. A source waits for an unavailable cluster without a time limit.
const PRODUCER_DEFAULTS: [(&str, &str); 2] = [("batch.size", "131072"), ("delivery.timeout.ms", "2147483647")];
const CONSUMER_DEFAULTS: [(&str, &str); 3] =
    [("auto.offset.reset", "earliest"), ("fetch.max.bytes", "2097152"), ("max.poll.records", "1000")];
/// The partitions of a killed worker move after the session timeout.
const CLASSIC_GROUP_DEFAULTS: [(&str, &str); 2] = [("session.timeout.ms", "10000"), ("heartbeat.interval.ms", "2000")];
/// The keys that the policy `Principal` lets a connector override.
const PRINCIPAL_KEYS: [&str; 3] = ["security.protocol", "sasl.jaas.config", "sasl.mechanism"];
const POLICY_KEY: &str = "connector.client.config.override.policy";

/// A kind of Kafka client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Client {
    Producer,
    Consumer,
    Admin,
}

impl Client {
    pub const ALL: [Client; 3] = [Client::Producer, Client::Consumer, Client::Admin];

    /// The prefix of its keys in a worker's properties.
    pub fn prefix(self) -> &'static str {
        match self {
            Client::Producer => "producer.",
            Client::Consumer => "consumer.",
            Client::Admin => "admin.",
        }
    }

    /// The client whose prefix `key` has, and the rest of the key.
    pub fn of_key(key: &str) -> Option<(Client, &str)> {
        Client::ALL.into_iter().find_map(|client| Some((client, key.strip_prefix(client.prefix())?)))
    }

    /// Why a connector's override of this key has no effect.
    pub fn override_warning(self, key: &str, value: &str) -> Option<String> {
        if key == "transactional.id" || (key == "enable.auto.commit" && !value.eq_ignore_ascii_case("false")) {
            return Some("this key has no effect, because the worker sets it".to_owned());
        }
        // The value is left out, because it may name a file that a connector must not read.
        // A configuration with only this key and the required one shows whether the client warns of the key.
        let pairs = [("bootstrap.servers", "localhost:9092"), (key, "")];
        let warnings = match self {
            Client::Producer => ProducerConfig::from_properties(pairs).ok()?.1,
            Client::Consumer => ConsumerConfig::from_properties(pairs).ok()?.1,
            Client::Admin => AdminConfig::from_properties(pairs).ok()?.1,
        };
        warnings.first().map(ToString::to_string)
    }
}

/// The worker's settings for its tasks.
#[derive(Clone)]
pub(crate) struct TaskSettings {
    pub(super) worker: Properties,
    /// The certificate that the connectors' clients inherit. Present if the worker has `vltava.identity.dir`.
    pub(super) identity: Option<ConnectorIdentity>,
    pub(super) commit_interval: Duration,
    pub(super) shutdown_timeout: Duration,
    pub topic_creation: bool,
    pub(super) restart: RestartPolicy,
    /// The client keys that connectors may override. `None` allows all.
    overridable: Option<Vec<String>>,
    /// `exactly.once.source.support` is `enabled`.
    pub exactly_once: bool,
    /// The settings with which a connector's own offsets topic is created. The name is empty here.
    pub offset_topic: NewTopic,
    /// Where the clients of the worker and its tasks report their traffic.
    pub clients: Clients,
}

impl TaskSettings {
    /// The worker's keys that [`TaskSettings::parse`] reads, besides those of clients and converters.
    pub fn keys() -> Vec<Key> {
        let millis = |name, default, doc| Key::new(name, KeyType::Long, doc).default(default).within(0..=MAX_MS);
        vec![
            millis("offset.flush.interval.ms", "1000", "How long offsets may wait before they are committed."),
            millis("task.shutdown.graceful.timeout.ms", "5000", "How long a task may take to stop."),
            millis("vltava.task.restart.backoff.ms", "1000", "The wait before the first restart of a failed task."),
            millis("vltava.task.restart.backoff.max.ms", "60000", "The longest wait before a restart."),
            Key::new("vltava.task.restart.max.attempts", KeyType::Int, "Restarts in a row; -1 means no limit.")
                .default("-1")
                .within(-1..=MAX_MS),
            Key::new("topic.creation.enable", KeyType::Boolean, "Whether sources may create topics.").default("true"),
            Key::new("exactly.once.source.support", KeyType::String, "Whether sources write in transactions.")
                .one_of(&["disabled", "preparing", "enabled"]),
            Key::new("offset.storage.partitions", KeyType::Int, "The partitions of an offsets topic.").default("25"),
            Key::new("offset.storage.replication.factor", KeyType::Short, "The replicas of an offsets topic."),
            Key::new(POLICY_KEY, KeyType::String, "All, None, Principal or Allowlist.").default("All"),
            Key::new("connector.client.config.override.allowlist", KeyType::List, "The keys that Allowlist allows."),
            Key::new(crate::files::ALLOWED_KEY, KeyType::List, "The directories whose files connectors may use."),
            Key::new(
                crate::process_login::SERVERS_KEY,
                KeyType::List,
                "Further brokers to which connectors may authenticate with the worker's credentials.",
            ),
        ]
    }

    /// Reads and checks the worker's properties. Placeholders such as `${env:NAME}` must already be resolved.
    pub fn parse(worker: &Properties) -> Result<TaskSettings, Vec<ConfigError>> {
        let config = Config::parse(&TaskSettings::keys(), worker)?;
        // A count that is missing or not positive, such as -1, becomes `None`, which selects the broker's default.
        let positive = |key| config.integer(key).filter(|number| *number > 0);
        let settings = TaskSettings {
            worker: worker.clone(),
            identity: ConnectorIdentity::of(worker),
            commit_interval: config.millis("offset.flush.interval.ms"),
            shutdown_timeout: config.millis("task.shutdown.graceful.timeout.ms"),
            topic_creation: config.flag("topic.creation.enable"),
            restart: RestartPolicy {
                backoff: config.millis("vltava.task.restart.backoff.ms"),
                max_backoff: config.millis("vltava.task.restart.backoff.max.ms"),
                // The conversion fails for -1, and `None` means no limit.
                max_attempts: config
                    .integer("vltava.task.restart.max.attempts")
                    .and_then(|attempts| attempts.try_into().ok()),
            },
            overridable: overridable(&config).map_err(|error| vec![error])?,
            exactly_once: config.text("exactly.once.source.support") == "enabled",
            offset_topic: NewTopic {
                partitions: positive("offset.storage.partitions").map(|count| count as i32),
                replication_factor: positive("offset.storage.replication.factor").map(|count| count as i16),
                ..NewTopic::with_defaults("")
            },
            clients: Clients::default(),
        };
        // The empty properties stand for a connector without overrides, so only the worker's own keys are checked.
        let check = |client: Client| settings.check_client(client, &Properties::new(), client.prefix()).err();
        let errors: Vec<ConfigError> = Client::ALL.into_iter().filter_map(check).collect();
        if errors.is_empty() { Ok(settings) } else { Err(errors) }
    }

    pub fn bootstrap_servers(&self) -> Option<&String> {
        self.worker.get("bootstrap.servers")
    }

    /// The `transactional.id` of an exactly-once source's task.
    pub fn transactional_id(&self, connector: &str, task: u32) -> String {
        format!("{}-{connector}-{task}", self.worker.get("group.id").map_or("connect-cluster", String::as_str))
    }

    /// The consumer group of a sink.
    pub fn sink_group(&self, name: &str, connector: &Properties) -> String {
        self.client_properties(Client::Consumer, connector)
            .remove("group.id")
            .unwrap_or_else(|| format!("connect-{name}"))
    }

    /// The worker's keys for this client with the connector's overrides. As in Apache Kafka, only the admin client
    /// inherits the worker's own credentials. None does if the connectors have an identity, which is the certificate
    /// that their clients inherit with `vltava.identity.dir`.
    pub fn client_properties(&self, client: Client, connector: &Properties) -> Properties {
        let shares_login = client == Client::Admin && self.identity.is_none();
        let is_inherited = |key: &str| {
            let is_security_key = ["security.", "ssl.", "sasl."].iter().any(|prefix| key.starts_with(prefix));
            key == "bootstrap.servers" || (shares_login && is_security_key)
        };
        let mut properties = self.worker.clone();
        properties.retain(|key, _| is_inherited(key));
        properties.entry("bootstrap.servers".to_owned()).or_insert_with(|| "localhost:9092".to_owned());
        properties.extend(with_prefix(&self.worker, client.prefix()));
        let overrides = self.overrides(client, connector);
        // Credentials are removed if the overrides could send them to other servers.
        super::token_login::withhold(&mut properties, &overrides);
        if let Some(identity) = &self.identity {
            identity.withhold(&mut properties, &overrides);
        }
        properties.extend(overrides);
        properties
    }

    /// The error for a client whose overrides keep it from inheriting the connectors' identity, if they also leave
    /// `security.protocol` at its default, PLAINTEXT.
    pub fn lost_identity(&self, client: Client, connector: &Properties) -> Option<ConfigError> {
        let overrides = self.overrides(client, connector);
        let mut inherited = with_prefix(&self.worker, client.prefix());
        let is_withheld = self.identity.as_ref()?.withhold(&mut inherited, &overrides);
        let key = overrides.keys().next().filter(|_| is_withheld && !overrides.contains_key("security.protocol"))?;

        let prefix = format!("{}override.", client.prefix());
        let problem = format!(
            "a client that overrides the brokers or a security key inherits no identity, so it connects with PLAINTEXT; \
             set `{prefix}security.protocol`, and give it its own credentials and trust store"
        );
        Some(ConfigError::new(format!("{prefix}{key}"), problem))
    }

    /// A connector's overrides for this client that the policy allows, without their prefix.
    pub(super) fn overrides(&self, client: Client, connector: &Properties) -> Properties {
        let mut overrides = with_prefix(connector, &format!("{}override.", client.prefix()));
        overrides.retain(|key, _| self.check_override(key).is_ok());
        overrides
    }

    /// Applies `connector.client.config.override.policy` to a client's key.
    pub(super) fn check_override(&self, key: &str) -> Result<(), String> {
        match &self.overridable {
            Some(allowed) if !allowed.iter().any(|allowed| allowed == key) => Err(format!(
                "the worker's `{POLICY_KEY}` does not allow this override; remove it, or change the policy"
            )),
            _ => Ok(()),
        }
    }

    /// Checks a client's configuration. An error names its key with `prefix`.
    pub(super) fn check_client(&self, client: Client, connector: &Properties, prefix: &str) -> Result<(), ConfigError> {
        let mut properties = self.client_properties(client, connector);
        if client == Client::Producer {
            add_defaults(&mut properties, &PRODUCER_DEFAULTS);
        }
        let checked = match client {
            Client::Producer => ProducerConfig::from_properties(properties).map(drop),
            Client::Consumer => ConsumerConfig::from_properties(properties).map(drop),
            Client::Admin => AdminConfig::from_properties(properties).map(drop),
        };
        checked.map_err(|error| {
            let key = match &error {
                vltava_client::ConfigError::Invalid { key, .. } => key.as_str(),
                vltava_client::ConfigError::Missing(key) | vltava_client::ConfigError::Unsupported { key, .. } => key,
                vltava_client::ConfigError::Conflict(_) => "*",
            };
            ConfigError::new(format!("{prefix}{key}"), &error)
        })
    }

    /// An admin client with a connector's overrides.
    pub fn admin(&self, connector: &Properties) -> Result<Admin> {
        let mut properties = self.client_properties(Client::Admin, connector);
        let name = connector.get("name").map_or("", String::as_str);
        add_defaults(&mut properties, &[("client.id", &format!("connector-adminclient-{name}"))]);
        let config = AdminConfig::from_properties(properties);
        let admin = Admin::new(config.map_err(Error::fatal)?.0).map_err(Error::fatal)?;
        self.clients.add(ClientKind::Admin, admin.traffic());
        Ok(admin)
    }

    /// A client that reads topics for a source. It has the consumers' keys, so it may read only what a sink may.
    pub fn reader(&self, name: &str, task: u32, connector: &Properties) -> Result<Admin> {
        let mut properties = self.client_properties(Client::Consumer, connector);
        add_defaults(&mut properties, &[("client.id", &format!("connector-consumer-{name}-{task}"))]);
        let admin =
            Admin::new(AdminConfig::from_properties(properties).map_err(Error::fatal)?.0).map_err(Error::fatal)?;
        self.clients.add(ClientKind::Consumer, admin.traffic());
        Ok(admin)
    }

    /// The configuration of a task's producer, without a `transactional.id`.
    pub(super) fn producer_config(&self, spec: &TaskSpec, client_id: &str) -> Result<ProducerConfig> {
        let mut properties = self.client_properties(Client::Producer, &spec.properties);
        properties.remove("transactional.id");
        add_defaults(&mut properties, &PRODUCER_DEFAULTS);
        add_defaults(&mut properties, &[("client.id", &format!("{client_id}-{}-{}", spec.connector, spec.task))]);
        let (mut config, warnings) = ProducerConfig::from_properties(&properties).map_err(Error::fatal)?;
        warn(spec, &warnings);
        // Unless the user has set it, the buffer has room for two requests of the largest size.
        if !properties.contains_key("buffer.memory") {
            config.buffer_memory = config.buffer_memory.max(config.max_request_size.saturating_mul(2));
        }
        Ok(config)
    }

    /// The configuration of a sink task's consumer.
    pub(super) fn consumer_config(&self, spec: &TaskSpec, plugins: &Plugins) -> Result<ConsumerConfig> {
        let mut properties = self.client_properties(Client::Consumer, &spec.properties);
        let client_id = format!("connector-consumer-{}-{}", spec.connector, spec.task);
        let group = self.sink_group(&spec.connector, &spec.properties);
        add_defaults(&mut properties, &[("client.id", &client_id), ("group.id", &group)]);
        add_defaults(&mut properties, &CONSUMER_DEFAULTS);
        // With Kafka's default, the sink would copy the records of aborted transactions.
        if has_short_name(plugins, ConnectorType::Sink, &spec.properties) {
            add_defaults(&mut properties, &[("isolation.level", "read_committed")]);
        }
        let is_classic =
            properties.get("group.protocol").is_none_or(|property| property.trim().eq_ignore_ascii_case("classic"));
        // The two defaults belong together, so neither applies if the user has set one.
        if is_classic && !CLASSIC_GROUP_DEFAULTS.iter().any(|(key, _)| properties.contains_key(*key)) {
            add_defaults(&mut properties, &CLASSIC_GROUP_DEFAULTS);
        }
        let (config, warnings) = ConsumerConfig::from_properties(properties).map_err(Error::fatal)?;
        warn(spec, &warnings);
        // An automatic commit would include records that the task has not written yet.
        Ok(config.auto_commit(false))
    }
}

/// The client keys that connectors may override, or `None` for all. The policy may be a short name or Apache's class.
fn overridable(config: &Config) -> Result<Option<Vec<String>>, ConfigError> {
    let policy = config.text(POLICY_KEY);
    let name = policy.rsplit('.').next().unwrap_or(policy).trim_end_matches("ConnectorClientConfigOverridePolicy");
    let keys = match name {
        "All" => return Ok(None),
        "None" => Vec::new(),
        "Principal" => PRINCIPAL_KEYS.to_vec(),
        "Allowlist" => config.list("connector.client.config.override.allowlist"),
        _ => {
            return Err(ConfigError::new(
                POLICY_KEY,
                format!("`{policy}` is unknown; use All, None, Principal or Allowlist"),
            ));
        }
    };
    Ok(Some(keys.into_iter().map(str::to_owned).collect()))
}

/// The keys that begin with `prefix`, without it.
pub(super) fn with_prefix(properties: &Properties, prefix: &str) -> Properties {
    properties.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

fn add_defaults(properties: &mut Properties, defaults: &[(&str, &str)]) {
    for (key, value) in defaults {
        properties.entry(key.to_string()).or_insert_with(|| value.to_string());
    }
}

/// Logs the unknown keys of a task's client.
fn warn(spec: &TaskSpec, warnings: &[KeyWarning]) {
    for warning in warnings.iter().filter(|warning| matches!(warning, KeyWarning::Unknown { .. })) {
        tracing::warn!(connector = spec.connector, "in the configuration of a client, {warning}");
    }
}
