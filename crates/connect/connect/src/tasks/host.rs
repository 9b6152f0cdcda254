//! What a task is started with, and the worker's services for the plug-in.

use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use connect_api::{
    Config, Connector, ConnectorContext, Error, RecreatedTopic, Result, SinkOffsets, SinkRecord, SourceOffset,
    SourcePartition, TableKey, Task, TaskContext, TaskHost,
};
use tokio::sync::{mpsc, oneshot, watch};
use vltava_client::{IsolationLevel, OffsetSpec};

use super::control::Control;
use super::errors::{BadRecord, ErrorHandler};
use super::output_topics::OutputTopics;
use super::pipeline::{Failure, Pipeline, Stage};
use super::{TaskEnvironment, TaskSpec};
use crate::offsets::ConnectorOffsets;

/// A task that is about to start.
pub(super) struct Start {
    pub environment: Arc<TaskEnvironment>,
    /// The task, with resolved properties.
    pub spec: TaskSpec,
    /// The values of the keys that all connectors have.
    pub common: Config,
    pub connector: Arc<dyn Connector>,
    pub context: ConnectorContext,
    pub control: Arc<Control>,
}

impl Start {
    /// Makes the task's transforms and converters. Their warnings join those of the connector.
    pub fn pipeline(&self) -> Result<Pipeline> {
        let plugins = self.environment.plugins.reporting_to(self.context.config.warnings());
        Pipeline::new(&self.environment.settings, &plugins, &self.spec.properties).map_err(super::keys::joined)
    }

    /// Starts the plug-in's task.
    pub async fn task(&self, errors: Arc<ErrorHandler>, services: Services) -> Result<Task> {
        let is_source = matches!(services, Services::Source { .. });
        let host = Arc::new(Host {
            control: self.control.clone(),
            environment: self.environment.clone(),
            spec: self.spec.clone(),
            errors,
            services,
        });
        let mut context = TaskContext::new(self.context.clone(), self.spec.task, host);
        context.is_transactional = is_source && self.environment.settings.exactly_once;
        self.connector.start(context).await
    }
}

/// A source's offsets, read on demand.
pub(super) struct StoredOffsets {
    pub store: ConnectorOffsets,
    /// The store has been read to its end since the task last wrote to it.
    is_current: AtomicBool,
}

impl StoredOffsets {
    pub fn new(store: ConnectorOffsets) -> StoredOffsets {
        StoredOffsets { store, is_current: AtomicBool::new(false) }
    }

    /// Makes the next lookup wait for what has been written.
    pub fn written(&self) {
        self.is_current.store(false, Ordering::Release);
    }

    async fn get(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        if !self.is_current.load(Ordering::Acquire) {
            self.store.refresh().await?;
            self.is_current.store(true, Ordering::Release);
        }
        self.store.get(partition)
    }
}

/// A sink's request to commit offsets now.
pub(super) type CommitRequest = (SinkOffsets, oneshot::Sender<Result<()>>);

/// The services that depend on the task's direction.
pub(super) enum Services {
    Source {
        offsets: Arc<StoredOffsets>,
        /// True while the worker wants the task's `poll` to return.
        interrupt: watch::Receiver<bool>,
        /// Identifies the cluster's last restore or failover, which may have lost records before the stored offsets.
        loss_id: Option<String>,
        outputs: Arc<OutputTopics>,
    },
    Sink {
        commits: mpsc::Sender<CommitRequest>,
        admin: vltava_client::Admin,
        group: String,
    },
}

struct Host {
    environment: Arc<TaskEnvironment>,
    spec: TaskSpec,
    control: Arc<Control>,
    errors: Arc<ErrorHandler>,
    services: Services,
}

#[async_trait]
impl TaskHost for Host {
    async fn offset(&self, partition: &SourcePartition) -> Result<Option<SourceOffset>> {
        match &self.services {
            Services::Source { offsets, .. } => offsets.get(partition).await,
            Services::Sink { .. } => Err(Error::fatal("a sink has no source offsets")),
        }
    }

    async fn stored_partitions(&self) -> Result<Vec<SourcePartition>> {
        let Services::Source { offsets, .. } = &self.services else { return Ok(Vec::new()) };
        offsets.store.refresh().await?;
        Ok(offsets.store.all().into_iter().map(|(partition, _)| partition).collect())
    }

    fn loss_id(&self) -> Option<String> {
        let Services::Source { loss_id, .. } = &self.services else { return None };
        loss_id.clone()
    }

    fn take_recreated_topics(&self) -> Vec<RecreatedTopic> {
        let Services::Source { outputs, .. } = &self.services else { return Vec::new() };
        outputs.take_recreated()
    }

    fn declare_table_topic(&self, topic: &str, key: TableKey) {
        if let Services::Source { outputs, .. } = &self.services {
            outputs.declare_table(topic, key);
        }
    }

    /// A source reports that it waits for a partition of `topic` that has no leader, or with `None` that this has
    /// ended.
    fn set_offline_input(&self, topic: Option<&str>) {
        self.control.monitor.set_offline_input(topic);
    }

    /// A client with which a source reads topics, with the permissions of a consumer.
    fn reader(&self) -> Result<vltava_client::Admin> {
        self.environment.settings.reader(&self.spec.connector, self.spec.task, &self.spec.properties)
    }

    /// Completes when a source's `poll` should return, or when a sink is asked to stop.
    async fn interrupted(&self) {
        match &self.services {
            Services::Source { interrupt, .. } => {
                // A source that waits here is idle, so its long `poll` is no stall.
                self.control.monitor.has_waited.store(true, Ordering::Relaxed);
                // An error means that the worker has dropped the task, which interrupts it too.
                let _ = interrupt.clone().wait_for(|is_set| *is_set).await;
            }
            Services::Sink { .. } => self.control.stopped().await,
        }
    }

    /// Applies `errors.tolerance` to a record that a sink cannot write. An error means that the task must fail.
    async fn reject(&self, record: &SinkRecord, error: Error) -> Result<()> {
        let Services::Sink { .. } = &self.services else { return Err(error) };
        // `Stage::Put` attributes the error to the sink's own write, and not to a converter or a transform.
        let failure = Failure { stage: Stage::Put, class: self.errors.connector_class(), error };
        self.errors.tolerate(failure, BadRecord::Consumed(&record.origin)).await
    }

    /// Counts and logs a record that the sink skips on purpose. `origin` is the record as it was read from Kafka.
    fn skip(&self, SinkRecord { origin, .. }: &SinkRecord, reason: &str) {
        self.skip_at(&format_args!("{} at offset {}", origin.partition, origin.offset), 1, reason);
    }

    fn skip_at(&self, position: &dyn Display, count: u64, reason: &str) {
        self.errors.skipped(position, count, reason);
    }

    /// Has the sink's loop, which owns the consumer, commit these offsets, and waits for the outcome.
    async fn commit(&self, offsets: SinkOffsets) -> Result<()> {
        let Services::Sink { commits, .. } = &self.services else {
            return Err(Error::fatal("a source has no consumer group"));
        };
        // The dead letters of skipped records must be in Kafka before a commit passes them.
        self.errors.flush().await?;
        let (done, outcome) = oneshot::channel();
        let stopped = || Error::failed("the task has stopped");
        commits.send((offsets, done)).await.map_err(|_| stopped())?;
        outcome.await.map_err(|_| stopped())?
    }

    /// The group's committed offset for each partition of `topic`, in the order of the partitions.
    async fn committed(&self, topic: &str) -> Result<Vec<Option<connect_api::CommittedOffset>>> {
        let Services::Sink { admin, group, .. } = &self.services else { return Ok(Vec::new()) };
        // A topic that does not exist has no partitions.
        let count = crate::stores::log::partition_count(admin, topic).await?.unwrap_or(0);
        let partitions = Vec::from_iter((0..count).map(|number| connect_api::TopicPartition::new(topic, number)));
        let failed = |error| Error::retriable(error).context("cannot read the committed offsets");
        let mut committed = admin.list_group_offsets(group, Some(&partitions)).await.map_err(failed)?;
        partitions.iter().map(|partition| committed.remove(partition).unwrap_or(Ok(None)).map_err(failed)).collect()
    }

    async fn all_committed(&self) -> Result<SinkOffsets> {
        let Services::Sink { admin, group, .. } = &self.services else { return Ok(SinkOffsets::new()) };
        offsets_of(admin, group).await
    }

    /// The committed offsets of the other groups whose names begin with `connect-`, as a sink's group does by default.
    /// A database sink uses them to detect another sink that has written to the same table.
    async fn committed_by_other_sinks(&self) -> Result<Vec<(String, SinkOffsets)>> {
        let Services::Sink { admin, group, .. } = &self.services else { return Ok(Vec::new()) };
        let failed = |error| Error::retriable(error).context("cannot list the groups");
        let listed = admin.list_groups(&Default::default()).await.map_err(failed)?;
        // The list is incomplete if a broker has failed to return its groups.
        if let Some(error) = listed.failed.into_values().next() {
            return Err(failed(error));
        }

        let mut others = Vec::new();
        let names = listed.found.into_iter().map(|listing| listing.group_id);
        for name in names.filter(|name| name.starts_with("connect-") && name != group) {
            // With the Describe permission on the cluster, the list also has groups whose offsets the sink may not
            // read. So a failure only skips the group.
            others.extend(offsets_of(admin, &name).await.ok().map(|offsets| (name, offsets)));
        }
        Ok(others)
    }

    async fn is_compacted(&self, topic: &str) -> bool {
        let Services::Sink { admin, .. } = &self.services else { return false };
        crate::stores::log::cleanup_policy(admin, topic).await.is_some_and(|policy| policy.contains("compact"))
    }

    /// Whether a partition of `topic` has lost its oldest records, as to retention.
    async fn is_trimmed(&self, topic: &str) -> Result<bool> {
        let Services::Sink { admin, .. } = &self.services else { return Ok(false) };
        let count = crate::stores::log::partition_count(admin, topic).await?.unwrap_or(0);
        let earliest = (0..count).map(|number| (connect_api::TopicPartition::new(topic, number), OffsetSpec::Earliest));
        let failed = |error| Error::retriable(error).context("cannot read the log start offsets");
        for start in admin.list_offsets(earliest, IsolationLevel::ReadUncommitted).await.into_values() {
            if start.map_err(failed)?.offset > Some(0) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Sets the metric of when a scheduled task's next work is due, in milliseconds since 1970. It is 0 if none is due.
    fn set_due_ms(&self, due_ms: Option<i64>) {
        self.control.metrics.due_ms.set(due_ms.unwrap_or(0));
    }

    fn set_detail(&self, name: &str, value: serde_json::Value) {
        self.control.set_detail(name, value);
    }
}

async fn offsets_of(admin: &vltava_client::Admin, group: &str) -> Result<SinkOffsets> {
    let failed = |error| Error::retriable(error).context("cannot read the committed offsets");
    let mut all = SinkOffsets::new();
    let all_partitions = None;
    for (partition, offset) in admin.list_group_offsets(group, all_partitions).await.map_err(failed)? {
        all.extend(offset.map_err(failed)?.map(|offset| (partition, offset)));
    }
    Ok(all)
}
