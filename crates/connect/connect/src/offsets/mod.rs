//! The offsets of source connectors.
//!
//! A store keeps all offsets in memory and persists them in a compacted topic or a file, in Apache Kafka's format.

pub(crate) mod differences;
mod file;
mod format;
mod java;
pub(crate) mod losses;
pub(crate) mod topic_ids;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use connect_api::{Result, SourceOffset, SourcePartition};
use parking_lot::Mutex;

use crate::stores::log::{Entry, LogSettings, TopicLog};
use format::Table;
pub(crate) use format::canonical;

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

    pub fn log(&self) -> Option<&TopicLog> {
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
    pub fn new(connector: &str, own: Option<OffsetStore>, shared: OffsetStore) -> ConnectorOffsets {
        ConnectorOffsets { connector: connector.to_owned(), own, shared }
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

    /// Each partition with its offset. The connector's own topic comes last, so its offsets replace the worker's.
    pub fn all(&self) -> Vec<(SourcePartition, Result<SourceOffset>)> {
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
    /// The primary store is the connector's own topic if it has one, and otherwise the worker's store.
    pub async fn before_primary_write(&self, changes: &[Change]) -> Result<()> {
        let removed: Vec<Change> = changes.iter().filter(|(_, offset)| offset.is_none()).cloned().collect();
        if self.own.is_none() || removed.is_empty() {
            return Ok(());
        }
        self.shared.write(&self.connector, &removed).await
    }

    /// Copies offsets from the connector's own topic to the worker's store.
    /// A failure is only logged, because the own topic takes precedence.
    pub async fn after_primary_write(&self, changes: &[Change]) {
        if self.own.is_some()
            && let Err(error) = self.shared.write(&self.connector, changes).await
        {
            tracing::warn!(connector = self.connector, %error, "cannot copy offsets to the worker's offset store");
        }
    }
}
