//! The configuration of an instance. `properties.rs` fills it from Java's keys.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use vltava_client::{ClientConfig, ConfigError, ConsumerConfig, IsolationLevel, KeyWarning, ProducerConfig};

use crate::{ErrorHandler, Host};

/// The clients' defaults where they differ from those of a plain client.
pub(super) const CONSUMER_DEFAULTS: [(&str, &str); 5] = [
    ("auto.offset.reset", "earliest"),
    ("isolation.level", "read_committed"),
    ("max.poll.records", "2000"),
    ("fetch.max.bytes", "8388608"),
    ("fetch.max.wait.ms", "250"),
];
pub(super) const PRODUCER_DEFAULTS: [(&str, &str); 3] =
    [("batch.size", "131072"), ("linger.ms", "10"), ("transaction.timeout.ms", "10000")];

const MAX_THREADS: usize = 1024;
const MIN_DISK_MEMORY_BYTES: usize = 1 << 20;
/// How much longer than a commit interval a transaction may take, if the application has not chosen transactions.
const TRANSACTION_MARGIN: Duration = Duration::from_secs(10);

/// What happens to the results of a record when an instance fails (`processing.guarantee`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Guarantee {
    /// The default: exactly-once if the topology [has state](crate::Topology::has_state), and otherwise at-least-once.
    Auto,
    /// The records since the last commit are processed again. A store may count them twice, and an operator that
    /// delays its results may lose some.
    AtLeastOnce,
    /// Results, state and offsets are committed in one transaction. Readers must use `read_committed`.
    ExactlyOnce,
}

/// How the instances share the tasks (`group.protocol`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum GroupProtocol {
    /// A streams group, unless the brokers do not support it or other instances already use a classic group.
    Auto,
    /// A streams group (KIP-1071): the coordinator assigns the tasks and creates the internal topics.
    Streams,
    /// A classic group, whose leader does both. Java instances cannot join it.
    Classic,
}

/// What an instance does if a changelog, a repartition topic, unread input or the committed offsets were lost without a
/// reset of the application (`state.lost.action`). Use the values other than the default for one start only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LostState {
    /// Stop, and keep the state directory.
    Stop,
    /// Write the local store to its changelog again. Stop if a store on disk lacks the last commit.
    Rewrite,
    /// Continue with what the topics still have. A store is rebuilt from the rest of its changelog.
    Accept,
}

/// The configuration of an instance. Set its fields, call its builder methods, or use
/// [`from_properties`](StreamsConfig::from_properties). The memory limits are for the whole instance.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[must_use]
pub struct StreamsConfig {
    /// The consumers. Their connection settings, session timeout and heartbeat interval also apply to the group.
    pub consumer: ConsumerConfig,
    /// The producers.
    pub producer: ProducerConfig,
    /// `processing.guarantee`
    pub guarantee: Guarantee,
    /// `num.stream.threads`
    pub threads: usize,
    /// `commit.interval.ms`. `None` is 1 s, or 100 ms with exactly-once processing.
    pub commit_interval: Option<Duration>,
    /// `state.dir`. The instance uses the subdirectory that has the application's id as its name.
    pub state_dir: PathBuf,
    /// `statestore.cache.max.bytes`: the caches of aggregates. With 0, every update is emitted.
    pub cache_bytes: usize,
    /// `statestore.uncommitted.max.bytes`: a thread commits early when its share of this limit is used.
    pub uncommitted_bytes: usize,
    /// `statestore.disk.memory.bytes`: the block cache and the write buffers of all stores on disk.
    pub disk_memory_bytes: usize,
    /// `num.standby.replicas`. In a streams group, the instance sets the group's configuration if this is not `None`.
    pub standby_replicas: Option<usize>,
    /// `replication.factor` of the internal topics. `None` is the cluster's default.
    pub replication_factor: Option<i16>,
    /// `topic.*`: configurations of new internal topics. A store's own settings take precedence.
    pub topic_configs: BTreeMap<String, String>,
    /// `application.server`: the `host:port` at which the application serves queries to its other instances.
    pub application_server: Option<String>,
    /// `max.task.idle.ms`: how long a task waits for an input that has no lag. `None` does not even wait for lag.
    pub max_task_idle: Option<Duration>,
    /// `group.protocol`
    pub group_protocol: GroupProtocol,
    /// `task.timeout.ms`: how long a thread retries after errors of the cluster before the instance stops.
    pub task_timeout: Duration,
    /// `state.cleanup.delay.ms`: how long the state of a task that has moved stays on disk, at least.
    pub state_cleanup_delay: Duration,
    /// `repartition.purge.interval.ms`: how often processed records are deleted from repartition topics. With
    /// exactly-once, they stay for five more intervals, which a rollback after a restore or a failover needs.
    pub purge_interval: Duration,
    /// Decides what happens to records that fail.
    pub error_handler: ErrorHandler,
    /// `state.lost.action`
    pub lost_state: LostState,
    /// `state.changed.action=accept`: continue although a store was added or renamed, or was built with other windows,
    /// another operator or other codecs. Set it for one run only.
    pub accepts_changed_stores: bool,
    /// What `from_properties` has returned.
    pub(super) warnings: Vec<KeyWarning>,
    /// `application.id`, which must be the topology's.
    pub(super) application_id: Option<String>,
    pub(super) host: Option<Arc<dyn Host>>,
}

impl StreamsConfig {
    /// The defaults, with a list of bootstrap servers or with the configuration of the connections.
    pub fn new(client: impl Into<ClientConfig>) -> StreamsConfig {
        // Parsing requires `bootstrap.servers`. The caller's `client` then replaces the parsed connection settings.
        let placeholder = [("bootstrap.servers", "localhost:9092")];
        let consumer = ConsumerConfig::from_properties(CONSUMER_DEFAULTS.into_iter().chain(placeholder));
        let producer = ProducerConfig::from_properties(PRODUCER_DEFAULTS.into_iter().chain(placeholder));
        let client = client.into();
        // `from_properties` also returns warnings, which are not needed for the defaults.
        StreamsConfig {
            consumer: ConsumerConfig { client: client.clone(), ..consumer.expect("the defaults are valid").0 },
            producer: ProducerConfig { client, ..producer.expect("the defaults are valid").0 },
            guarantee: Guarantee::Auto,
            threads: 1,
            commit_interval: None,
            state_dir: std::env::temp_dir().join("vltava-streams"),
            cache_bytes: 10 << 20,
            uncommitted_bytes: 32 << 20,
            disk_memory_bytes: 64 << 20,
            standby_replicas: None,
            replication_factor: None,
            topic_configs: BTreeMap::new(),
            application_server: None,
            max_task_idle: Some(Duration::ZERO),
            group_protocol: GroupProtocol::Auto,
            task_timeout: Duration::from_mins(5),
            state_cleanup_delay: Duration::from_mins(10),
            purge_interval: Duration::from_secs(30),
            error_handler: ErrorHandler::default(),
            lost_state: LostState::Stop,
            accepts_changed_stores: false,
            warnings: Vec::new(),
            application_id: None,
            host: None,
        }
    }

    /// Sets the guarantee to [`Guarantee::ExactlyOnce`].
    pub fn exactly_once(self) -> StreamsConfig {
        StreamsConfig { guarantee: Guarantee::ExactlyOnce, ..self }
    }

    /// Sets the guarantee to [`Guarantee::AtLeastOnce`].
    pub fn at_least_once(self) -> StreamsConfig {
        StreamsConfig { guarantee: Guarantee::AtLeastOnce, ..self }
    }

    /// Sets the number of stream threads.
    pub fn threads(self, threads: usize) -> StreamsConfig {
        StreamsConfig { threads, ..self }
    }

    /// Sets the commit interval.
    pub fn commit_interval(self, interval: Duration) -> StreamsConfig {
        StreamsConfig { commit_interval: Some(interval), ..self }
    }

    /// Sets the state directory. Each instance on a machine needs its own.
    pub fn state_dir(self, path: impl Into<PathBuf>) -> StreamsConfig {
        StreamsConfig { state_dir: path.into(), ..self }
    }

    /// Sets the number of standbys of each task that has a changelog.
    pub fn standby_replicas(self, replicas: usize) -> StreamsConfig {
        StreamsConfig { standby_replicas: Some(replicas), ..self }
    }

    /// Sets the `host:port` at which the application serves queries.
    pub fn application_server(self, address: impl Into<String>) -> StreamsConfig {
        StreamsConfig { application_server: Some(address.into()), ..self }
    }

    /// Sets the group protocol.
    pub fn group_protocol(self, group_protocol: GroupProtocol) -> StreamsConfig {
        StreamsConfig { group_protocol, ..self }
    }

    /// Sets the handler of records that fail.
    pub fn error_handler(self, error_handler: ErrorHandler) -> StreamsConfig {
        StreamsConfig { error_handler, ..self }
    }

    /// Sets the hooks with which an interpreter that runs the operators takes its lock once for each run of records.
    pub fn host(self, host: impl Host) -> StreamsConfig {
        StreamsConfig { host: Some(Arc::new(host)), ..self }
    }

    /// Replaces [`Guarantee::Auto`]. Without state, a crash only repeats results, so transactions are not needed.
    pub(super) fn with_chosen_guarantee(mut self, has_state: bool) -> StreamsConfig {
        if self.guarantee != Guarantee::Auto {
            return self;
        }
        if !has_state {
            return self.at_least_once();
        }
        // A commit interval that was chosen without transactions in mind, such as Java's 30 s, must still work.
        if let Some(interval) = self.commit_interval {
            let timeout = &mut self.producer.transaction_timeout;
            *timeout = interval.saturating_add(TRANSACTION_MARGIN).max(*timeout);
        }
        if self.consumer.isolation_level == IsolationLevel::ReadUncommitted {
            self.warnings.push(KeyWarning::WithoutEffect("isolation.level".to_owned()));
        }
        self.exactly_once()
    }

    pub(super) fn is_exactly_once(&self) -> bool {
        self.guarantee == Guarantee::ExactlyOnce
    }

    /// The configured commit interval, or the default for the guarantee.
    pub(super) fn effective_commit_interval(&self) -> Duration {
        self.commit_interval.unwrap_or(Duration::from_millis(if self.is_exactly_once() { 100 } else { 1000 }))
    }

    /// The host and the port of `application.server`.
    /// Returns `None` if it is not set or is malformed.
    pub(super) fn endpoint(&self) -> Option<(&str, u16)> {
        let (host, port) = self.application_server.as_ref()?.rsplit_once(':')?;
        Some((host, port.parse().ok()?)).filter(|_| !host.is_empty())
    }

    /// Validates the settings. `application_id` is the topology's.
    pub(super) fn check(&self, application_id: &str) -> Result<(), ConfigError> {
        if !(1..=MAX_THREADS).contains(&self.threads) {
            return Err(invalid("num.stream.threads", &self.threads.to_string(), &format!("1 to {MAX_THREADS}")));
        }
        if self.disk_memory_bytes < MIN_DISK_MEMORY_BYTES {
            return Err(invalid("statestore.disk.memory.bytes", &self.disk_memory_bytes.to_string(), "1 MiB or more"));
        }
        if let Some(factor) = self.replication_factor.filter(|factor| *factor < 1) {
            return Err(invalid("replication.factor", &factor.to_string(), "1 or more"));
        }
        if let Some(address) = self.application_server.as_ref().filter(|_| self.endpoint().is_none()) {
            return Err(invalid("application.server", address, "host:port"));
        }
        if let Some(id) = self.application_id.as_ref().filter(|id| *id != application_id) {
            return Err(invalid("application.id", id, &format!("the id of the topology, {application_id}")));
        }
        // A transaction stays open for a whole commit interval, so the coordinator would abort each one.
        if self.is_exactly_once() && self.effective_commit_interval() >= self.producer.transaction_timeout {
            let problem =
                "with exactly-once processing, `commit.interval.ms` must be less than `transaction.timeout.ms`";
            return Err(ConfigError::Conflict(problem.to_owned()));
        }
        Ok(())
    }
}

pub(super) fn invalid(key: &str, value: &str, expected: &str) -> ConfigError {
    ConfigError::Invalid { key: key.to_owned(), value: value.to_owned(), expected: expected.to_owned() }
}
