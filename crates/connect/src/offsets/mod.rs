//! The offsets of source connectors, and the REST operations on the offsets of sources and sinks.
//!
//! A store keeps all offsets in memory and persists them in a compacted topic or a file, in Apache Kafka's format.

mod file;
mod format;
mod java;
mod rest;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{Error, Properties, Result, SourceOffset, SourcePartition};
use parking_lot::Mutex;
use vltava_client::NewTopic;

use crate::stores::log::{Entry, LogSettings, TopicLog};
use crate::tasks::{Client, TaskEnvironment};
use format::Table;
pub(crate) use format::canonical;

pub(crate) use rest::{alter, list, reset};

/// Why offsets were not listed or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OffsetsError {
    /// The request or the connector's configuration is invalid (400).
    #[error("{0}")]
    Invalid(String),
    /// The cluster or the store has failed (500).
    #[error(transparent)]
    Failed(#[from] Error),
}

/// A source partition with its new offset. `None` removes the offset.
pub(crate) type Change = (SourcePartition, Option<SourceOffset>);

enum Backend {
    Topic(Box<TopicLog>),
    File(Arc<file::OffsetFile>),
}

/// A store of source offsets. Clones share it.
#[derive(Clone)]
pub(crate) struct OffsetStore {
    table: Arc<Mutex<Table>>,
    backend: Arc<Backend>,
}

impl OffsetStore {
    /// Opens a topic, as [`TopicLog::open`] does.
    pub async fn in_topic(settings: LogSettings) -> Result<OffsetStore> {
        let table = Arc::new(Mutex::new(Table::default()));
        let applied = table.clone();
        let apply = move |record: &connect_api::ConsumerRecord| {
            applied.lock().apply(record.key.as_deref().unwrap_or_default(), record.value.as_deref());
        };
        let log = TopicLog::open(settings, Box::new(apply)).await?;
        Ok(OffsetStore { table, backend: Arc::new(Backend::Topic(Box::new(log))) })
    }

    /// Opens the file of a standalone worker. It need not exist.
    pub async fn in_file(path: PathBuf) -> Result<OffsetStore> {
        let (file, table) = file::OffsetFile::open(path).await?;
        Ok(OffsetStore { table: Arc::new(Mutex::new(table)), backend: Arc::new(Backend::File(Arc::new(file))) })
    }

    fn log(&self) -> Option<&TopicLog> {
        match &*self.backend {
            Backend::Topic(log) => Some(log),
            Backend::File(_) => None,
        }
    }

    async fn refresh(&self) -> Result<()> {
        match self.log() {
            Some(log) => log.read_to_end().await,
            None => Ok(()),
        }
    }

    async fn write(&self, connector: &str, changes: &[Change]) -> Result<()> {
        let entries = self.table.lock().encode(connector, changes);
        match &*self.backend {
            Backend::Topic(log) => log.write(&entries).await,
            Backend::File(file) => file.store(self.table.clone(), entries).await,
        }
    }
}

/// The offsets of one connector: those in its own `offsets.storage.topic`, if it has one, over the worker's.
#[derive(Clone)]
pub(crate) struct ConnectorOffsets {
    connector: String,
    own: Option<OffsetStore>,
    shared: OffsetStore,
}

impl ConnectorOffsets {
    /// Opens the connector's own topic, if it has one.
    pub async fn open(environment: &TaskEnvironment, name: &str, properties: &Properties) -> Result<ConnectorOffsets> {
        let (settings, shared) = (&environment.settings, environment.offsets.clone());
        let client = |client| settings.client_properties(client, properties);
        let shared_topic = shared.log().map(TopicLog::topic);
        let is_other_cluster = client(Client::Producer).get("bootstrap.servers") != settings.bootstrap_servers();
        let named = properties.get("offsets.storage.topic").map(|topic| topic.trim()).filter(|topic| !topic.is_empty());
        // A transaction cannot span clusters, so an exactly-once source keeps its offsets where its records are.
        let topic = named.or(shared_topic.filter(|_| settings.exactly_once));
        let own = match topic.filter(|topic| is_other_cluster || Some(*topic) != shared_topic) {
            Some(topic) => {
                let topic = NewTopic { name: topic.to_owned(), ..settings.offset_topic.clone() };
                let (producer, consumer) = (client(Client::Producer), client(Client::Consumer));
                // The reader must see what the producer writes, also if only the producer has overrides.
                let consumer = if is_other_cluster { producer.clone() } else { consumer };
                let log =
                    LogSettings { topic, key_prefix: "offset.storage", single_partition: false, producer, consumer };
                Some(OffsetStore::in_topic(log).await?)
            }
            None => None,
        };
        Ok(ConnectorOffsets { connector: name.to_owned(), own, shared })
    }

    fn primary(&self) -> &OffsetStore {
        self.own.as_ref().unwrap_or(&self.shared)
    }

    /// Reads the stores to their ends.
    pub async fn refresh(&self) -> Result<()> {
        self.shared.refresh().await?;
        match &self.own {
            Some(own) => own.refresh().await,
            None => Ok(()),
        }
    }

    /// The offset of a partition, as of the last [`ConnectorOffsets::refresh`] or later.
    pub fn get(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        let get = |store: &OffsetStore| store.table.lock().get(&self.connector, partition);
        self.own.as_ref().and_then(get).or_else(|| get(&self.shared)).transpose()
    }

    fn all(&self) -> Vec<(SourcePartition, Result<SourceOffset>)> {
        let stores = std::iter::once(&self.shared).chain(&self.own);
        let offsets = stores.flat_map(|store| store.table.lock().of_connector(&self.connector));
        offsets.map(|entry| (canonical(&entry.0), entry)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Stores offsets outside a transaction.
    pub async fn write(&self, changes: &[Change]) -> Result<()> {
        self.before_primary_write(changes).await?;
        self.primary().write(&self.connector, changes).await?;
        self.after_primary_write(changes).await;
        Ok(())
    }

    /// The topic and the records that store these offsets, for a transaction. `None` if the store is no topic.
    pub fn records(&self, changes: &[Change]) -> Option<(&str, Vec<Entry>)> {
        let store = self.primary();
        Some((store.log()?.topic(), store.table.lock().encode(&self.connector, changes)))
    }

    /// Removes offsets from the worker's store first. Otherwise its old offset could show through the removed one.
    pub async fn before_primary_write(&self, changes: &[Change]) -> Result<()> {
        let removed: Vec<Change> = changes.iter().filter(|(_, offset)| offset.is_none()).cloned().collect();
        if self.own.is_none() || removed.is_empty() {
            return Ok(());
        }
        self.shared.write(&self.connector, &removed).await
    }

    /// Copies offsets from the connector's own topic to the worker's store.
    pub async fn after_primary_write(&self, changes: &[Change]) {
        if self.own.is_some()
            && let Err(error) = self.shared.write(&self.connector, changes).await
        {
            tracing::warn!(connector = self.connector, %error, "cannot copy offsets to the worker's offset store");
        }
    }
}
