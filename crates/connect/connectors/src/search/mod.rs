//! The Elasticsearch and OpenSearch sink, with the keys of Confluent's connector.
//!
//! ```text
//! record ─► indices (name, mapping) ─► document (id, version, JSON) ─► bulk (retries, order) ─► server
//! ```
//!
//! `put` returns when the server has acknowledged every record, except those that wait in `conflicts`.
//!
//! An operation writes or deletes the document of one record. A lane is a queue of operations with one request in
//! flight. A request is in doubt if it got no result, so that the server may still execute it, and restore a document
//! that was deleted since. So a sink that deletes writes through index aliases, and fences such a request by replacing
//! them: the server rejects a request whose alias is gone.

mod bulk;
mod conflicts;
mod document;
mod existing;
mod fence;
mod indices;
mod keys;
mod running;
mod server;
mod targets;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use connect_api::{
    CommittedOffset, Config, ConfigError, Connector, ConnectorContext, ConnectorType, Description, ErrorKind, Result,
    SinkOffsets, SinkRecord, SinkTask, Task, TaskContext, TopicPartition, async_trait,
};
use futures_util::future::join_all;

use bulk::Writer;
use conflicts::Conflicts;
use document::{Action, Encoder, Operation, Version};
use existing::Replays;
use fence::Fences;
use indices::Indices;
use server::Server;
use targets::Targets;

const SHORT_NAMES: &[&str] = &["elasticsearch-sink", "opensearch-sink"];

pub(crate) struct SearchSink;

#[async_trait]
impl Connector for SearchSink {
    fn description(&self) -> Description {
        let class = "io.confluent.connect.elasticsearch.ElasticsearchSinkConnector";
        Description::new(class, SHORT_NAMES, keys::keys())
    }

    fn connector_type(&self) -> ConnectorType {
        ConnectorType::Sink
    }

    async fn validate(&self, context: &ConnectorContext) -> Vec<ConfigError> {
        let mut errors = keys::check(&context.config);
        match Server::new(context).await {
            // Only a valid configuration is checked against the server.
            Ok(server) if errors.is_empty() => errors.extend(server.validate().await),
            outcome => errors.extend(outcome.err()),
        }
        errors
    }

    fn ineffective_keys(&self, config: &Config) -> Vec<ConfigError> {
        keys::ineffective(config)
    }

    async fn start(&self, context: TaskContext) -> Result<Task> {
        let config = &context.connector.config;
        // A configuration that another worker has stored was not validated here.
        keys::check(config).pop().map_or(Ok(()), Err)?;
        let server = Server::new(&context.connector).await?;
        // Without this, a task whose topics are empty would run with a wrong address or password.
        server.connect().await?;
        let writer = Writer {
            server,
            config: config.clone(),
            host: context.host,
            replays: Replays::default(),
            earlier_doubts: 0,
        };
        Ok(Task::Sink(Box::new(SearchTask {
            conflicts: Conflicts::default(),
            fences: Fences::new(&context.connector.name, config),
            in_doubt: 0,
            indices: Indices::new(config),
            targets: Targets::new(config),
            encoder: Encoder::new(config),
            writer,
        })))
    }
}

struct SearchTask {
    /// Names and creates the index or data stream of each topic.
    indices: Indices,
    /// Detects that the name of an index has come to mean another index, or several.
    targets: Targets,
    encoder: Encoder,
    writer: Writer,
    /// The records whose document has a version above their offset. Each waits for a later record of its key, which
    /// shows that it was only a replay.
    conflicts: Conflicts,
    fences: Fences,
    /// The server's count of requests in doubt when the aliases last expired.
    in_doubt: usize,
}

impl SearchTask {
    /// Sends the lanes concurrently, and notes the documents that are from higher offsets. `records` is the whole
    /// batch.
    async fn send(&mut self, mut lanes: Vec<Vec<Operation<'_>>>, records: &[SinkRecord]) -> Result<()> {
        // `start` has the batch's first offset in each partition, which is safe to commit during this batch. The fences
        // and the writer get it for such a commit, which fails in a task that has lost its partitions.
        let mut start = SinkOffsets::new();
        for SinkRecord { origin, .. } in records {
            start.entry(origin.partition.clone()).or_insert_with(|| CommittedOffset::new(origin.offset));
        }
        // `limit` keeps the offsets from passing the records that wait in `conflicts`. `stamp` puts the index that was
        // last written into their metadata.
        let start = self.targets.stamps.stamp(self.conflicts.limit(start));
        // If the count rises above this, a request of this batch is in doubt, and may itself have written a document
        // that a retry finds in conflict.
        self.writer.earlier_doubts = self.writer.server.requests_in_doubt();
        self.guard(&mut lanes, &start).await?;

        // With `fail`, a conflict waits for a later record of its key. Otherwise its record is only skipped.
        let conflicts_wait = self.writer.config.text(keys::CONFLICTS) == "fail";
        let sending: Vec<_> = lanes.into_iter().map(|lane| self.writer.send(lane.into(), &start)).collect();
        let lanes = join_all(sending).await;

        // This is true if a request has got no result since the call of `guard` above.
        let is_in_doubt = self.writer.server.requests_in_doubt() > self.in_doubt;
        let mut last_by_document = BTreeMap::new();
        for results in lanes {
            for (operation, is_conflict) in results? {
                if is_conflict {
                    self.writer.host.skip(operation.record, "the document is from a higher offset");
                } else if is_in_doubt {
                    last_by_document.insert((operation.index.clone(), operation.id.clone()), operation.clone());
                }
                self.conflicts.note(operation, is_conflict && conflicts_wait);
            }
        }

        // Until it is fenced or has ended, a request in doubt can undo the deletes of this batch. So a delete that was
        // its document's last operation is repeated after `guard`. Without such a request, the list is empty.
        let mut deletes =
            [Vec::from_iter(last_by_document.into_values().filter(|operation| operation.action == Action::Delete))];
        // A conditional delete writes only if its document is unchanged since it was read, so it starts again with that
        // read. The 0 is the version to use if the document is absent.
        for operation in deletes[0].iter_mut().filter(|operation| operation.is_conditional()) {
            operation.version = Version::Unread(0);
        }
        self.guard(&mut deletes, &start).await?;
        let [deletes] = deletes;
        self.writer.send(deletes.into(), &start).await.map(drop)
    }

    /// Gives the operations aliases that no request in doubt has used, and waits for the older requests that the server
    /// has already begun.
    async fn guard(&mut self, lanes: &mut [Vec<Operation<'_>>], start: &SinkOffsets) -> Result<()> {
        let in_doubt = self.writer.server.requests_in_doubt();
        // After a new request in doubt, all aliases expire, because the task does not know which of them it has used.
        if std::mem::replace(&mut self.in_doubt, in_doubt) < in_doubt {
            self.fences.expire(|_| true);
        }
        for lane in lanes {
            for operation in lane {
                // Only an operation whose document id is a key needs an alias, because no other document can be
                // deleted.
                if self.fences.covers(operation) {
                    self.fences.guard(&self.writer, operation, start).await?;
                }
            }
        }
        self.fences.wait_for_older_requests(&self.writer.server).await
    }
}

#[async_trait]
impl SinkTask for SearchTask {
    async fn open(&mut self, partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        for (partition, committed) in partitions {
            let Some(committed) = committed else { continue };
            // The offset's metadata shows which index was written before, and whether a replay may follow.
            self.targets.stamps.open(partition, committed);
            self.writer.replays.open(partition, committed);
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let Writer { server, config, host, .. } = &self.writer;
        let lane_count = config.count("max.in.flight.requests");
        let mut lanes: Vec<Vec<Operation<'_>>> = std::iter::repeat_with(Vec::new).take(lane_count).collect();

        for record in records {
            if let Some(reason) = self.encoder.skips(&record.record) {
                host.skip(record, reason);
                continue;
            }
            let index = self.indices.prepare(server, &record.record).await;
            match index.and_then(|index| self.encoder.encode(index, record)) {
                Ok(operation) => {
                    // This checks that the index has not been replaced, and that a topic's keys go to only one index.
                    self.targets.note(server, &operation).await?;
                    // The operations on one document share a lane, which has one request in flight.
                    let mut hasher = DefaultHasher::new();
                    // An operation without an id is spread by its offset.
                    operation.id.as_ref().ok_or(record.origin.offset).hash(&mut hasher);
                    lanes[hasher.finish() as usize % lane_count].push(operation);
                }
                Err(error) if error.kind != ErrorKind::Data => return Err(error),
                // With the flag, the record is skipped. Without it, `errors.tolerance` decides whether the task fails.
                Err(error) => self.writer.reject(record, error, config.flag("drop.invalid.message")).await?,
            }
        }

        // After an error the worker repeats these records, so documents that exist then may be their own.
        self.send(lanes, records).await.inspect_err(|_| self.writer.replays.failed(records))?;
        self.writer.replays.written(records);
        // The worker passes an empty batch when no records have arrived for the time of `wake_after`. The check
        // fails the task if the conflicts cannot wait any longer.
        self.conflicts.check(records.is_empty(), &self.writer.config)
    }

    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        // The offsets must not pass records that went to an index which has been replaced since.
        self.targets.check_written(&self.writer.server).await?;
        Ok(self.targets.stamps.stamp(self.conflicts.limit(consumed)))
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.conflicts.close(partitions);
        self.writer.replays.close(partitions);
        self.fences.expire(|partition| partitions.contains(partition));
        Ok(())
    }

    fn wake_after(&self) -> Option<Duration> {
        self.conflicts.wake_after()
    }
}
