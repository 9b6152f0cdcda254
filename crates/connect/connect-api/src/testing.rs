//! Runs a connector's task without a worker, for tests.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use crate::{
    Config, ConfigError, Connector, ConnectorContext, Error, FileAccess, Properties, Result, SinkOffsets, SinkRecord,
    SourceBatch, SourceOffset, SourcePartition, TableKey, Task, TaskContext, TaskHost, Warnings,
};

/// What a [`TestHost`] has stored.
#[derive(Debug, Default)]
pub struct Stored {
    /// The offsets of a source.
    pub offsets: Vec<(SourcePartition, SourceOffset)>,
    /// The offsets that a sink has committed itself.
    pub committed: SinkOffsets,
    /// The records that a sink has rejected.
    pub rejected: Vec<(SinkRecord, Error)>,
    /// The topics that a source has declared as those of tables, with their keys.
    pub table_topics: std::collections::BTreeMap<String, TableKey>,
    /// The details of the task's status.
    pub details: serde_json::Map<String, serde_json::Value>,
}

/// A host in memory. It allows all files, tolerates all rejected records and never interrupts.
/// Its fields are what it has stored, the warnings, the skipped records and the loss id.
#[derive(Debug, Default)]
pub struct TestHost(Mutex<Stored>, Warnings, Mutex<Vec<String>>, Mutex<Option<String>>);

impl TestHost {
    /// The warnings of the tasks that it has started.
    pub fn warnings(&self) -> &Warnings {
        &self.1
    }

    /// What its tasks have skipped, each as `POSITION: REASON`. A sink's position is `TOPIC-PARTITION@OFFSET`.
    pub fn skipped(&self) -> Vec<String> {
        self.2.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Sets its [`TaskHost::loss_id`], which identifies the cluster's last restore or failover.
    pub fn set_loss_id(&self, id: &str) {
        *self.3.lock().unwrap_or_else(PoisonError::into_inner) = Some(id.to_owned());
    }

    /// What it has stored.
    pub fn stored(&self) -> MutexGuard<'_, Stored> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stores the offsets of a batch, as the worker does after its delivery.
    pub fn store(&self, batch: &SourceBatch) {
        let offsets = &mut self.stored().offsets;
        for (partition, offset) in &batch.offsets {
            offsets.retain(|(known, _)| known != partition);
            // An offset of `None` only removes the stored one.
            offsets.extend(offset.clone().map(|offset| (partition.clone(), offset)));
        }
    }

    /// Validates the configuration and starts the connector's first task. Of several errors in the configuration, it
    /// returns the first.
    pub async fn start(self: &Arc<Self>, connector: &dyn Connector, config: &[(&str, &str)]) -> Result<Task> {
        let mut properties: Properties =
            config.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
        let context = |properties: &Properties| -> Result<ConnectorContext> {
            let config = Config::parse(&connector.description().keys, properties);
            Ok(ConnectorContext::new("test", config.map_err(|mut errors| errors.remove(0))?, self.clone()))
        };

        let whole = context(&properties)?;
        if let Some(error) = connector.validate(&whole).await.into_iter().next() {
            return Err(error.into());
        }

        // As in a worker, the task gets the connector's keys and its own. The `1` is `max_tasks`.
        properties.extend(connector.tasks(&whole, 1).await?.into_iter().next().unwrap_or_default());
        let context = context(&properties)?;
        // The task's configuration has its own warnings. They go to `self.1`, which a test reads through `warnings`.
        let warnings = self.1.clone();
        context.config.warnings().forward(move |key, message| warnings.warn(key, message));
        // The `0` is the task's number.
        connector.start(TaskContext::new(context, 0, self.clone())).await
    }
}

impl FileAccess for TestHost {
    fn resolve(&self, _key: &str, path: &str) -> Result<PathBuf, ConfigError> {
        Ok(path.into())
    }
}

#[async_trait]
impl TaskHost for TestHost {
    async fn offset(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        Ok(self.stored().offsets.iter().find(|(known, _)| known == partition).map(|(_, offset)| offset.clone()))
    }

    fn loss_id(&self) -> Option<String> {
        self.3.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn declare_table_topic(&self, topic: &str, key: TableKey) {
        self.stored().table_topics.insert(topic.to_owned(), key);
    }

    async fn interrupted(&self) {
        std::future::pending().await
    }

    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()> {
        self.stored().rejected.push((record.clone(), error));
        Ok(())
    }

    fn skip(&self, record: &SinkRecord, reason: &str) {
        let partition = &record.origin.partition;
        let offset = record.origin.offset;
        self.skip_at(&format_args!("{}-{}@{offset}", partition.topic, partition.partition), 1, reason);
    }

    fn skip_at(&self, position: &dyn std::fmt::Display, _count: u64, reason: &str) {
        self.2.lock().unwrap_or_else(PoisonError::into_inner).push(format!("{position}: {reason}"));
    }

    async fn commit(&self, offsets: SinkOffsets) -> Result<()> {
        self.stored().committed.extend(offsets);
        Ok(())
    }

    fn set_detail(&self, name: &str, value: serde_json::Value) {
        match value {
            serde_json::Value::Null => self.stored().details.remove(name),
            value => self.stored().details.insert(name.to_owned(), value),
        };
    }
}
