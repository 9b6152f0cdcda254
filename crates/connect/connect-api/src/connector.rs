//! Connectors, and what the worker gives to them and their tasks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;

use crate::{
    Config, ConfigError, Error, Key, Properties, Result, SinkOffsets, SinkRecord, SinkTask, SourceOffset,
    SourcePartition, SourceTask,
};

/// The direction of a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectorType {
    /// It writes to Kafka.
    Source,
    /// It reads from Kafka.
    Sink,
}

/// The names and keys of a plug-in.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Description {
    /// The Java class name that configurations use.
    pub class: String,
    /// Other names: a short one first, then the classes of compatible plug-ins.
    pub aliases: Vec<String>,
    /// The plug-in's own keys.
    pub keys: Vec<Key>,
    /// Keys that the plug-in reads without defining them. A `*` stands for any text. Other keys get a warning.
    pub other_keys: Vec<String>,
}

impl Description {
    /// Creates a description.
    pub fn new(class: &str, aliases: &[&str], keys: Vec<Key>) -> Description {
        let aliases = aliases.iter().map(ToString::to_string).collect();
        Description { class: class.to_owned(), aliases, keys, other_keys: Vec::new() }
    }

    /// Adds to [`other_keys`](Description::other_keys).
    #[must_use]
    pub fn also_reads(mut self, patterns: &[&str]) -> Description {
        self.other_keys.extend(patterns.iter().map(ToString::to_string));
        self
    }
}

/// Decides which files a connector may use.
pub trait FileAccess: Send + Sync {
    /// The absolute path of `path` without symbolic links, if the operator allows it. The file need not exist.
    /// Call this before each open. `key` is the configuration key that names the file.
    fn resolve(&self, key: &str, path: &str) -> Result<PathBuf, ConfigError>;

    /// Checks that a Kafka client with these keys may use the worker's AWS role, a keytab or a ticket cache with its
    /// bootstrap servers. Call this before you create the client. An error names its key with `prefix`.
    fn check_login(&self, prefix: &str, client: &Properties) -> Result<(), ConfigError> {
        // `ProcessLogin` is a login with the credentials of the worker's process. The default denies all of them.
        match vltava_client::config::ProcessLogin::of(client) {
            Some(_) => Err(ConfigError::new(format!("{prefix}sasl.mechanism"), "the host does not allow this login")),
            None => Ok(()),
        }
    }

    /// The `schema.registry.*` keys that a Schema Registry client with the connector's `own` keys inherits from the
    /// worker. They replace its own. Set them as they are: [`resolve`](FileAccess::resolve) denies their files.
    fn inherited_registry_keys(&self, _own: &Properties) -> Properties {
        Properties::new()
    }

    /// Whether a connector may read the standard input and write the standard output of the process.
    fn allows_standard_streams(&self) -> bool {
        true
    }
}

/// A connector's name, configuration and file access.
#[derive(Clone)]
#[non_exhaustive]
pub struct ConnectorContext {
    /// The connector's name.
    pub name: String,
    /// Its configuration, checked against its keys, with secrets resolved. For a task, it includes the task's own keys.
    pub config: Config,
    /// The files that it may use.
    pub files: Arc<dyn FileAccess>,
}

impl ConnectorContext {
    /// Creates a context.
    pub fn new(name: impl Into<String>, config: Config, files: Arc<dyn FileAccess>) -> ConnectorContext {
        ConnectorContext { name: name.into(), config, files }
    }
}

/// What a task is started with.
#[derive(Clone)]
#[non_exhaustive]
pub struct TaskContext {
    /// The connector, with the task's configuration.
    pub connector: ConnectorContext,
    /// The task's number, from 0.
    pub task: u32,
    /// The task only shows sample records. It must change nothing in the other system.
    pub is_trial: bool,
    /// The worker writes this source's records in transactions, by default one for each batch.
    pub is_transactional: bool,
    /// The worker.
    pub host: Arc<dyn TaskHost>,
}

impl TaskContext {
    /// Creates the context of a normal task, which is not a trial run.
    pub fn new(connector: ConnectorContext, task: u32, host: Arc<dyn TaskHost>) -> TaskContext {
        TaskContext { connector, task, is_trial: false, is_transactional: false, host }
    }
}

/// A topic that may lack records which a source has written to it, because it was deleted and created again, or because
/// it was not [compacted](TaskHost::declare_table_topic).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecreatedTopic {
    /// The topic's name, after the transforms.
    pub name: String,
    /// The key of the difference that the worker has reported for it.
    pub key: String,
}

/// What the keys of a table's records are, after the transforms. It decides whether their topic may be compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TableKey {
    /// Each key identifies one row, and a tombstone follows the row's deletion.
    Row,
    /// The table has no key.
    Missing,
    /// Compaction could remove current rows or keep deleted ones, for this reason.
    Unsuitable(&'static str),
}

/// The services of the worker for one task. The task may call them from within any of its methods.
#[async_trait]
pub trait TaskHost: Send + Sync {
    /// For a source: the stored offset of a source partition.
    async fn offset(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>>;

    /// For a source: the connector's source partitions that have a stored offset.
    async fn stored_partitions(&self) -> Result<Vec<SourcePartition>> {
        Ok(Vec::new())
    }

    /// For a source: identifies the cluster's last restore or failover, which may have lost records that the stored
    /// offsets have passed. It is `None` before the first one. The worker restarts its tasks when this changes.
    fn loss_id(&self) -> Option<String> {
        None
    }

    /// For a source: the topics that have lost its records since the last call. The worker has reported each as a
    /// difference, which a source that can write the records again may [resolve](crate::Warnings::resolve).
    fn take_recreated_topics(&self) -> Vec<RecreatedTopic> {
        Vec::new()
    }

    /// For a source: declares that `topic`, as the transforms name it, has the changes of a table. Call this before the
    /// table's records. With [`TableKey::Row`], the worker compacts the topic, so that it keeps the current rows.
    fn declare_table_topic(&self, _topic: &str, _key: TableKey) {}

    /// For a source that reads topics: reports that it waits for a partition of `topic` that has no leader. The task is
    /// stalled until it passes `None`.
    fn set_offline_input(&self, _topic: Option<&str>) {}

    /// For a source that reads topics: a client of the worker's cluster, with the credentials and overrides that a
    /// sink's consumer would have.
    fn reader(&self) -> Result<vltava_client::Admin> {
        Err(Error::fatal("this host has no cluster"))
    }

    /// For a source: completes when the worker wants [`SourceTask::poll`] to return. It is safe to cancel.
    async fn interrupted(&self);

    /// For a sink: reports a record that it cannot write. With `errors.tolerance=all`, the worker counts and logs it,
    /// writes it to the dead letter queue and returns `Ok`. Otherwise it returns the error, which the task passes on.
    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()>;

    /// For a sink: reports a record that its configuration tells it to skip. The worker counts it, and logs its topic,
    /// partition and offset at a limited rate.
    fn skip(&self, _record: &SinkRecord, _reason: &str) {}

    /// Like [`skip`](TaskHost::skip), for `count` records or events at a `position`, such as a table and an LSN.
    fn skip_at(&self, _position: &dyn std::fmt::Display, _count: u64, _reason: &str) {}

    /// For a sink: commits offsets with their metadata now. It fails if the group has fenced this task.
    async fn commit(&self, offsets: SinkOffsets) -> Result<()>;

    /// For a sink: the group's committed offset in each partition of a topic, whichever task reads it. The result is
    /// empty if the host does not know the topic.
    async fn committed(&self, _topic: &str) -> Result<Vec<Option<crate::CommittedOffset>>> {
        Ok(Vec::new())
    }

    /// For a sink: all committed offsets of the group, whichever task reads their partitions.
    async fn all_committed(&self) -> Result<SinkOffsets> {
        Ok(SinkOffsets::new())
    }

    /// For a sink: the committed offsets of the other groups whose names start with `connect-`, if it may read them.
    async fn committed_by_other_sinks(&self) -> Result<Vec<(String, SinkOffsets)>> {
        Ok(Vec::new())
    }

    /// For a sink: whether a topic is compacted. It is false if the host cannot tell.
    async fn is_compacted(&self, _topic: &str) -> bool {
        false
    }

    /// For a sink: whether a topic has lost its oldest records, as to retention. Compaction does not count.
    async fn is_trimmed(&self, _topic: &str) -> Result<bool> {
        Ok(false)
    }

    /// For a task with a schedule: when its next piece of work is due, in milliseconds since 1970. The worker's metrics
    /// have the time since then. `None` if no work is due.
    fn set_due_ms(&self, _due_ms: Option<i64>) {}

    /// Sets a detail in the task's status, such as the progress of a snapshot. Null removes it.
    fn set_detail(&self, name: &str, value: serde_json::Value);
}

/// A running task.
pub enum Task {
    /// A source task.
    Source(Box<dyn SourceTask>),
    /// A sink task.
    Sink(Box<dyn SinkTask>),
}

/// A kind of connector. One value serves all configurations, so it keeps no state of its own.
#[async_trait]
pub trait Connector: Send + Sync {
    /// Its names and keys.
    fn description(&self) -> Description;

    /// Its direction.
    fn connector_type(&self) -> ConnectorType;

    /// Finds the errors that the keys' definitions cannot. It may contact the other system, but changes nothing there.
    async fn validate(&self, _context: &ConnectorContext) -> Vec<ConfigError> {
        Vec::new()
    }

    /// Finds the settings that the Java connector of the same class supports and this one does not. It contacts
    /// nothing. `vltava connect check` reports them; [`validate`](Connector::validate) must reject them too.
    fn unsupported(&self, _config: &Config) -> Vec<ConfigError> {
        Vec::new()
    }

    /// Finds problems that would make a task fail now but can be fixed later, such as a missing directory. The worker
    /// accepts the configuration, and reports these as warnings.
    async fn advice(&self, _context: &ConnectorContext) -> Vec<ConfigError> {
        Vec::new()
    }

    /// Finds keys that have no effect in this configuration, beyond those that are unknown or
    /// [`ignored`](Key::ignored). The worker reports those of them that the user has set.
    fn ineffective_keys(&self, _config: &Config) -> Vec<ConfigError> {
        Vec::new()
    }

    /// Divides the work among at most `max_tasks` tasks. Each entry has the keys to add to the connector's configuration
    /// for one task. They are stored in Kafka, so they must contain no secrets.
    async fn tasks(&self, _context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        // The consumer group divides a sink's partitions, so its tasks need no keys of their own.
        let count = if self.connector_type() == ConnectorType::Sink { max_tasks } else { 1 };
        Ok(vec![Properties::new(); count])
    }

    /// How often the worker calls [`tasks`](Connector::tasks) again. It restarts the tasks if the result has changed.
    fn refresh_interval(&self, _config: &Config) -> Option<Duration> {
        None
    }

    /// Whether a source resumes exactly at its stored offsets, which exactly-once delivery needs.
    fn supports_exactly_once(&self, _config: &Config) -> bool {
        false
    }

    /// Whether a source acts on each new [`TaskHost::loss_id`] itself. For other sources, the worker reports that the
    /// copy may differ.
    fn handles_lost_records(&self, _config: &Config) -> bool {
        false
    }

    /// Whether a source sets [`SourceBatch::ends_transaction`](crate::SourceBatch::ends_transaction).
    fn defines_transactions(&self, _config: &Config) -> bool {
        false
    }

    /// Checks an offset that a user wants to store for a source. `None` removes it.
    fn check_offset(
        &self,
        _config: &Config,
        _partition: &SourcePartition,
        _offset: Option<&SourceOffset>,
    ) -> Result<()> {
        Ok(())
    }

    /// A resource in the other system that only one connector may use, such as a replication slot: the key that names
    /// it, and a description that identifies it. The worker rejects a second connector with the same description.
    fn exclusive_resource(&self, _config: &Config) -> Option<(&'static str, String)> {
        None
    }

    /// Describes the resources that remain in the other system after the connector is deleted, and how to remove them.
    fn leaves_behind(&self, _config: &Config) -> Option<String> {
        None
    }

    /// Passes a signal, such as Debezium's `execute-snapshot`, to the connector's tasks. Any worker may call this, so
    /// the signal must travel through the other system. An error of the kind `Data` means that it is invalid.
    async fn signal(
        &self,
        _context: &ConnectorContext,
        _id: &str,
        _kind: &str,
        _data: &serde_json::Value,
    ) -> Result<()> {
        Err(Error::data("this connector does not support signals or incremental snapshots"))
    }

    /// Whether [`signal`](Connector::signal) waits for the task. The worker then rejects a signal while that cannot take it.
    fn signals_need_running_task(&self, _config: &Config) -> bool {
        false
    }

    /// Starts a task. It must be of the connector's type.
    async fn start(&self, context: TaskContext) -> Result<Task>;
}
