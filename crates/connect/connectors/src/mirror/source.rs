//! `MirrorSourceConnector`: copies the records of topics, with their partitions, timestamps and headers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    Bytes, Config, ConfigError, Connector, ConnectorContext, ConnectorType, ConsumerRecord, Data, Delivered,
    Description, Error, Header, Properties, Record, Result, Schema, SourceBatch, SourceOffset, SourcePartition,
    SourceTask, Task, TaskContext, TaskHost, Text, TopicPartition, Type, Warnings, async_trait,
};
use tokio::task::JoinSet;
use tokio::time::Instant;
use vltava_client::{Consumer, ConsumerError, Producer, ProducerRecord};

use super::flow::{self, Flow};
use super::origins::{self, Origin, Origins};
use super::runs::{Run, Slots};
use super::target::{self, Copies};
use super::{keys, wire};

/// The key with a task's partitions, which `flow::deal` distributes and `flow::dealt` reads.
const PARTITIONS: &str = "task.assigned.partitions";
/// How often a run that is still growing is written.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct MirrorSource;

#[async_trait]
impl Connector for MirrorSource {
    fn description(&self) -> Description {
        keys::describe("MirrorSourceConnector", "mirror-source", keys::source())
    }

    /// Lists the keys that have the prefix of a cluster or a client, but that no client knows.
    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        keys::of_no_client(config)
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Source
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = Flow::validate(context);
        // `patterns` fails if an item of the list is not a valid regular expression.
        errors.extend(context.config.patterns("config.properties.exclude").err());
        errors
    }

    /// Lists the partitions of the topics that the flow copies, and distributes them among the tasks. A `Flow` is the
    /// replication from the source cluster to the target cluster.
    async fn tasks(&self, context: &ConnectorContext, max_tasks: usize) -> Result<Vec<Properties>> {
        if !context.config.flag("enabled") {
            return Ok(Vec::new());
        }
        let flow = Flow::new(context)?;
        let admin = flow.admin("source")?;
        let listed = admin.list_topics().await.map_err(|error| Error::failed(error).context("the source cluster"))?;
        let topics: Vec<String> = listed.into_iter().map(|topic| topic.name).filter(|name| flow.copies(name)).collect();
        flow::warn_of_unmatched(&context.config, "topics", &topics)?;
        let mut partitions = Vec::new();
        for (name, described) in admin.describe_topics(topics).await {
            let count = described.map_err(|error| Error::failed(error).context(&name))?.partitions.len();
            partitions.extend((0..count).map(|partition| format!("{name}-{partition}")));
        }
        Ok(flow::deal(PARTITIONS, partitions, max_tasks))
    }

    fn refresh_interval(&self, config: &Config) -> Option<Duration> {
        flow::interval(config, "refresh.topics")
    }

    fn supports_exactly_once(&self, config: &Config) -> bool {
        // Exactly-once delivery must not copy the records of aborted transactions.
        let is_uncommitted =
            |(key, value): (&String, &String)| key.ends_with(".isolation.level") && value != "read_committed";
        !config.properties().iter().any(is_uncommitted)
    }

    fn check_offset(&self, _config: &Config, partition: &SourcePartition, offset: Option<&SourceOffset>) -> Result<()> {
        let names_partition = ["cluster", "partition", "topic"].iter().all(|key| partition.contains_key(*key));
        match offset.is_none_or(|offset| names_partition && last_copied(offset).is_some()) {
            true => Ok(()),
            false => Err(Error::data(
                "the partition needs `cluster`, `topic` and `partition`, and the offset a number `offset`",
            )),
        }
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        Ok(Task::Source(Box::new(CopyTask::start(context).await?)))
    }
}

/// The source offset of the last copied record, or -1 for none. `None` if it is invalid, or leaves no next offset.
fn last_copied(offset: &SourceOffset) -> Option<i64> {
    offset.get("offset")?.as_i64().filter(|offset| (-1..i64::MAX).contains(offset))
}

/// A partition that the task copies.
struct Copied {
    source: TopicPartition,
    /// The name of the copy.
    name: Text,
    /// The key under which the worker stores the partition's offset.
    offset_key: SourcePartition,
    /// The newest run: records with consecutive offsets in both clusters. Runs are written as offset syncs.
    run: Option<Run>,
    /// Chooses the key of each run in the compacted offset-syncs topic.
    slots: Slots,
    /// The run has grown since it was last written.
    has_grown: bool,
}

struct CopyTask {
    host: Arc<dyn TaskHost>,
    warnings: Warnings,
    consumer: Consumer,
    /// The ids of the source topics and their cluster, which reveal a recreated topic.
    origins: Origins,
    /// Stored offsets with the present ids, for the first batch. Otherwise an idle partition would keep the old ones,
    /// and each restart would report them again.
    renewed: Vec<(SourcePartition, Option<SourceOffset>)>,
    partitions: Vec<Copied>,
    indices: BTreeMap<TopicPartition, usize>,
    schema: Schema,
    /// The producer and the topic for offset syncs, unless they are turned off.
    syncs: Option<(Producer, String)>,
    /// For each batch that is not delivered yet, the partition's index and the offset of each record.
    in_flight: VecDeque<Vec<(usize, i64)>>,
    /// When the runs that have grown are written next.
    next_sync: Option<Instant>,
    /// The periodic jobs. They end with the task.
    _jobs: JoinSet<()>,
}

impl CopyTask {
    /// Positions the consumer after the stored offsets, creates the missing copies, and starts the periodic jobs. A
    /// copy is the topic in the target cluster that receives a source topic's records.
    async fn start(context: TaskContext) -> Result<CopyTask> {
        let flow = Flow::new(&context.connector)?;
        let config = flow.config();
        let has_isolation = config.properties().keys().any(|key| key.ends_with(".isolation.level"));
        // This connector defaults to `read_committed`, and Apache's MirrorMaker to `read_uncommitted`. A configuration
        // with Apache's class name, and not the short `mirror-source`, may expect the latter.
        if !has_isolation && config.text("connector.class").contains("MirrorSource") {
            let message = "read_committed is used, because Apache's default copies aborted records; set the key";
            config.warnings().warn("source.consumer.isolation.level", message);
        }

        // Each assigned partition is written as `TOPIC-NUMBER`.
        let parse = |name: &String| {
            name.rsplit_once('-').and_then(|(topic, number)| Some(TopicPartition::new(topic, number.parse().ok()?)))
        };
        let sources: Vec<TopicPartition> = flow::dealt(flow.config(), PARTITIONS).iter().filter_map(parse).collect();
        let mut consumer = flow.consumer("source")?;
        consumer.assign(sources.clone()).map_err(Error::failed)?;
        let origins =
            Origins::new(consumer.admin().clone(), sources.iter().map(|source| source.topic.to_string())).await?;

        let mut partitions = Vec::new();
        // The copies that should exist already, because records were written to them.
        let mut resumed = BTreeSet::new();
        let mut renewed = Vec::new();
        for source in &sources {
            let offset_key = SourcePartition::from_iter([
                ("cluster".to_owned(), flow.source.as_str().into()),
                ("partition".to_owned(), source.partition.into()),
                ("topic".to_owned(), (*source.topic).into()),
            ]);
            let stored = context.host.offset(&offset_key).await?;
            // A stored offset includes the ids of its topic and cluster. They show whether it is from this topic, from
            // an earlier one with its name (`Recreated`), or from another cluster. The last case only gets a report,
            // because this cluster may be a mirror with the same offsets.
            let origin = stored.as_ref().map_or(Origin::Same, |stored| origins.of(&source.topic, stored));
            report_origin(config.warnings(), &source.topic, &origin);
            let last = stored.as_ref().and_then(last_copied);
            resumed.extend(last.filter(|last| *last >= 0).map(|_| flow.copy_name(&source.topic)));

            // A stored offset that lacks the topic's current id (`is_outdated`) is stored again with that id and this
            // value. `starts_at_end` means that the source consumer has `auto.offset.reset=latest`.
            let last_to_store = match origin {
                // -1 means that nothing is copied yet. With -1, a task that starts at the end would skip the new
                // records after a restart. So it keeps the old offset, whose id makes a restart read from the
                // beginning.
                Origin::Recreated => (!flow.starts_at_end()).then_some(-1),
                _ => last,
            };
            if let Some(last_to_store) = last_to_store
                .filter(|_| stored.as_ref().is_some_and(|stored| origins.is_outdated(&source.topic, stored)))
            {
                renewed.push((offset_key.clone(), Some(origins.offset(&source.topic, last_to_store))));
            }

            let seek_result = match last {
                _ if origin == Origin::Recreated => consumer.seek_to_beginning(std::slice::from_ref(source)),
                Some(offset @ 0..) => consumer.seek(source, offset + 1),
                _ if flow.starts_at_end() => consumer.seek_to_end(std::slice::from_ref(source)),
                _ => consumer.seek_to_beginning(std::slice::from_ref(source)),
            };
            seek_result.map_err(Error::failed)?;

            let name = flow.copy_name(&source.topic).into();
            partitions.push(Copied {
                source: source.clone(),
                name,
                offset_key,
                run: None,
                slots: Slots::default(),
                has_grown: false,
            });
        }

        let mut jobs = JoinSet::new();
        let mut syncs = None;
        // A trial run only shows sample records, and must change nothing in either cluster.
        if !context.is_trial {
            let created = Copies::new(&flow, sources.iter().map(|source| &*source.topic))?.create().await?;
            // A copy that was missing although it has had records was deleted, and those records are not copied again.
            for name in created.iter().filter(|name| resumed.contains(*name)) {
                origins::report_deleted_copy(config.warnings(), name);
            }
            let copies = partitions.iter().map(|partition| partition.name.to_string()).collect();
            // This job reports the copies that are deleted while the task runs.
            jobs.spawn(origins::watch_copies(flow.admin("target")?, copies, config.warnings().clone()));
            start_jobs(&flow, &sources, &mut jobs)?;
            jobs.spawn(watch_source(consumer.admin().clone(), config.warnings().retrying("reach the source cluster")));
            syncs = sync_producer(&flow).await?;
        }

        Ok(CopyTask {
            host: context.host,
            warnings: config.warnings().clone(),
            consumer,
            origins,
            renewed,
            partitions,
            indices: sources.into_iter().zip(0..).collect(),
            schema: Schema::of(Type::Bytes).with_optional(true),
            syncs,
            in_flight: VecDeque::new(),
            next_sync: None,
            _jobs: jobs,
        })
    }

    /// Converts consumed records to their copies, with each partition's last offset.
    fn batch(&mut self, records: impl Iterator<Item = ConsumerRecord>) -> SourceBatch {
        let mut batch = SourceBatch::default();
        let mut source_offsets = Vec::new();
        let mut last = BTreeMap::new();
        let data = |bytes: Option<Bytes>| Data::new(self.schema.clone(), bytes);

        for record in records {
            let Some(&index) = self.indices.get(&record.partition) else { continue };
            source_offsets.push((index, record.offset));
            last.insert(index, record.offset);
            let changed = |how: &str| {
                self.warnings.warn("topics", format_args!("{} at offset {}: {how}", record.partition, record.offset));
            };
            if record.timestamp_ms < 0 {
                changed("the record has no timestamp, and its copy got the current time");
            }

            let header = |header: vltava_client::Header| Header {
                key: Text::try_from(header.key.clone()).unwrap_or_else(|_| {
                    changed("the name of a header is not UTF-8, and its invalid bytes became U+FFFD");
                    String::from_utf8_lossy(&header.key).into_owned().into()
                }),
                data: data(header.value),
            };
            batch.records.push(Record {
                partition: Some(record.partition.partition),
                timestamp_ms: Some(record.timestamp_ms).filter(|time| *time >= 0),
                key: data(record.key),
                headers: record.headers.into_iter().map(header).collect(),
                ..Record::new(self.partitions[index].name.clone(), data(record.value))
            });
        }

        for (index, offset) in last {
            let Copied { source, offset_key, .. } = &self.partitions[index];
            batch.offsets.push((offset_key.clone(), Some(self.origins.offset(&source.topic, offset))));
        }
        if self.syncs.is_some() && !source_offsets.is_empty() {
            self.in_flight.push_back(source_offsets);
            // Only a batch with a ticket gets a call of `delivered`. Those calls come in order, so the number does not
            // matter.
            batch.ticket = Some(0);
        }
        batch
    }

    /// Continues at the first record of a partition that no longer has `offset`.
    async fn rewind(&mut self, partition: TopicPartition, offset: i64) -> Result<(), ConsumerError> {
        self.consumer.seek_to_beginning(std::slice::from_ref(&partition))?;
        let first = self.consumer.position(&partition).await?;
        if first > offset {
            let reason = "the source deleted the records before they were copied";
            let message = format_args!("{partition} from offset {offset} to {first}: {reason}");
            self.warnings.stop_at_difference(&format!("{} (gap)", partition.topic), message);
            self.host.skip_at(&format_args!("{partition} at offset {offset}"), first.abs_diff(offset), reason);
        } else {
            // The offset is beyond the partition's end, so the topic has started again.
            report_origin(&self.warnings, &partition.topic, &Origin::Recreated);
        }
        Ok(())
    }

    /// Writes a partition's run as an offset sync, if it has grown.
    /// A sync that fails only makes the translation less exact, so it does not fail the task.
    async fn write_run(&mut self, index: usize) {
        let copied = &mut self.partitions[index];
        let Some(((producer, topic), run)) = self.syncs.as_ref().zip(copied.run) else { return };
        if std::mem::take(&mut copied.has_grown) {
            let (key, value) = wire::write_sync(&copied.source, copied.slots.current, run);
            if let Err(error) = producer.send(ProducerRecord::to(topic).partition(0).key(&key).value(&value)).await {
                tracing::warn!(%error, "cannot write an offset sync");
            }
        }
    }

    async fn write_runs(&mut self) {
        self.next_sync = None;
        for index in 0..self.partitions.len() {
            self.write_run(index).await;
        }
    }
}

#[async_trait]
impl SourceTask for CopyTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        if !self.renewed.is_empty() {
            return Ok(SourceBatch { offsets: std::mem::take(&mut self.renewed), ..SourceBatch::default() });
        }
        if self.next_sync.is_some_and(|due| due <= Instant::now()) {
            self.write_runs().await;
        }

        // The wait ends in time for the next offset sync or the next check of the topic ids.
        let timeout = self.next_sync.map_or(self.origins.due, |due| due.min(self.origins.due)) - Instant::now();
        // `interrupted` completes when the worker wants this poll to return.
        let polled = tokio::select! {
            biased;
            polled = self.consumer.poll(timeout) => polled,
            () = self.host.interrupted() => return Ok(SourceBatch::default()),
        };

        // The consumer reads a recreated topic from the old offset without an error, if the topic has reached it.
        if polled.is_err() || self.origins.due <= Instant::now() {
            self.origins.check().await?;
        }
        let seek_result = match polled {
            Ok(records) => return Ok(self.batch(records.into_iter())),
            Err(ConsumerError::OffsetOutOfRange { partition, offset }) => {
                tracing::warn!(%partition, offset, "the source no longer has this offset; copying from its first record");
                self.rewind(partition, offset).await
            }
            // The source's log has diverged below the position, as after an unclean election. The copy continues from
            // `end`, where the logs diverge. If the leader has not reported that offset, the task fails.
            Err(ConsumerError::Truncated { partition, position, end: Some(end) }) => {
                let message = format!(
                    "{partition} from offset {position} to {end}: the source was truncated; the copy keeps the lost records"
                );
                self.warnings.stop_at_difference(&format!("{} (truncated)", partition.topic), message);
                self.host.set_detail("source_truncated", format!("{partition} from offset {position} to {end}").into());
                self.consumer.seek(&partition, end)
            }
            Err(error) => Err(error),
        };
        seek_result.map(|()| SourceBatch::default()).map_err(|error| Error::failed(error).context("the source cluster"))
    }

    /// Learns the target offsets of the oldest batch in flight, and extends the runs with them.
    async fn delivered(&mut self, _ticket: u64, records: &[Option<Delivered>]) -> Result<()> {
        for ((index, upstream), delivered) in self.in_flight.pop_front().into_iter().flatten().zip(records) {
            // A record has no offset if it was dropped, or if the worker does not know it.
            let Some(Delivered { offset: downstream, .. }) = *delivered else { continue };
            if !self.partitions[index].run.as_mut().is_some_and(|run| run.extend(upstream, downstream)) {
                // The record starts a new run, so the finished one is written first.
                self.write_run(index).await;
                let copied = &mut self.partitions[index];
                let run = Run { upstream, downstream, length: 1 };
                // `advance` chooses the new run's slot, which is part of its key. It takes the previous run and the new
                // one.
                copied.slots.advance(copied.run.replace(run), run);
            }
            self.partitions[index].has_grown = true;
        }
        self.next_sync.get_or_insert_with(|| Instant::now() + SYNC_INTERVAL);
        Ok(())
    }

    async fn stop(&mut self) {
        self.write_runs().await;
        if let Some((producer, _)) = self.syncs.take() {
            producer.close().await;
        }
    }
}

/// Reports a difference between the copy and its source if the stored offsets are from another topic.
fn report_origin(warnings: &Warnings, topic: &str, origin: &Origin) {
    let message = match origin {
        Origin::Same => return,
        Origin::Recreated => {
            "the topic was recreated, and is copied from its start; the copy keeps the old topic's records, and lacks \
             any that were not copied before"
        }
        Origin::OtherCluster => {
            "the stored offsets are from another cluster; unless this one has kept them, stop the connector and reset them"
        }
    };
    warnings.stop_at_difference(&format!("{topic} (recreated)"), message);
}

/// Prepares the offset-syncs topic, and returns a producer and the topic's name. `None` if syncs are turned off.
async fn sync_producer(flow: &Flow) -> Result<Option<(Producer, String)>> {
    if !flow.config().flag("emit.offset-syncs.enabled") {
        return Ok(None);
    }
    // `side` is the cluster that has the topic: `source` or `target`.
    let (side, topic) = flow.syncs_topic();
    let factor = flow.config().integer("offset-syncs.topic.replication.factor");
    let admin = flow.admin(side)?;
    if !admin.list_topics().await.map_err(Error::failed)?.iter().any(|listed| listed.name == topic) {
        target::create_internal(&admin, &topic, factor).await?;
    } else if let Err(error) = target::keep_compacted(&admin, &topic).await {
        let message = format!("offset syncs expire unless {topic} has cleanup.policy=compact; cannot set it: {error}");
        flow.config().warnings().warn("emit.offset-syncs.enabled", message);
    }
    Ok(Some((flow.producer(side)?, topic)))
}

/// Probes the source cluster, and reports its outages. A consumer retries an unreachable cluster without an error,
/// which would look like an idle source.
async fn watch_source(admin: vltava_client::Admin, mut retrying: connect_api::Retrying) {
    const INTERVAL: Duration = Duration::from_secs(3);
    loop {
        tokio::time::sleep(INTERVAL).await;
        // Only the response matters, and `false` omits fenced brokers. An old broker that lacks the API is reachable
        // too.
        match admin.within(INTERVAL).describe_cluster(false).await {
            Err(error) if error.code() != Some(vltava_client::ErrorCode::UnsupportedVersion) => retrying.failed(error),
            _ => retrying.succeeded(),
        }
    }
}

/// The task that copies a topic's first partition also copies its configuration and ACLs.
fn start_jobs(flow: &Flow, sources: &[TopicPartition], jobs: &mut JoinSet<()>) -> Result<()> {
    let copies = Arc::new(Copies::new(
        flow,
        sources.iter().filter(|source| source.partition == 0).map(|source| &*source.topic),
    )?);
    for (job, is_acls) in [("sync.topic.configs", false), ("sync.topic.acls", true)] {
        let (Some(interval), copies) = (flow::interval(flow.config(), job), copies.clone()) else { continue };
        let operation = if is_acls { "copy ACLs" } else { "copy topic configurations" };
        // Unlike an outage of the source cluster, a failure of these jobs does not block the task's records.
        let mut retrying = flow.config().warnings().retrying_in_background(operation);
        jobs.spawn(async move {
            loop {
                match if is_acls { copies.sync_acls().await } else { copies.sync_configs().await } {
                    Ok(()) => retrying.succeeded(),
                    Err(error) => {
                        tracing::warn!(job, %error, "cannot update the copied topics");
                        retrying.failed(error);
                    }
                }
                tokio::time::sleep(interval).await;
            }
        });
    }
    Ok(())
}
