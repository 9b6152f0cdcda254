//! Turns a batch into ordered commands, and handles the writes that the server rejects.
//!
//! `put` returns when the server has acknowledged all writes, except the [blocked](super::blocked) ones. A retry continues
//! with the unacknowledged command.
//!
//! The lease is the time after an offset commit in which the task may start commands, because the commit has proved
//! that it owns its partitions. Its `stamps` store the id of each topic's collection in the metadata of those offsets.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    CommittedOffset, Error, ErrorKind, Result, SinkOffsets, SinkRecord, SinkTask, TaskContext, TaskHost,
    TopicPartition, async_trait,
};
use connector_support::hex::hex;
use connector_support::reused_offsets;
use mongodb::bson::{Document, doc};

use super::blocked::{Blocked, Rejected, Round};
use super::commands::{Commands, DUPLICATE_KEY, Outcome, Rejection, is_duplicate_id};
use super::keys::TIME_FIELD;
use super::route::{Route, Routes};
use super::writes::{INSERT, UPDATE, Write};
use super::{ids, timeseries};
use crate::mongo::client::{self, failure};
use crate::mongo::{ID, Namespace, TOLERANCE, encode, tolerates_errors};

const MAX_STATEMENTS: usize = 1000;
/// A larger statement is sent alone.
const MAX_COMMAND_BYTES: usize = 4 << 20;
/// When `time_series` reaches this length, it is emptied.
const MAX_KNOWN_TIME_SERIES: usize = 1024;
/// The server's code for an update whose path leads through a value that has no such field.
const PATH_NOT_VIABLE: i32 = 28;

/// A write that the server has not acknowledged yet.
struct Pending {
    /// The index in the batch.
    record: usize,
    route: Arc<Route>,
    namespace: Namespace,
    write: Write,
}

pub(super) struct WriteTask {
    host: Arc<dyn TaskHost>,
    commands: Commands,
    routes: Routes,
    /// Whether the worker's `errors.tolerance` is `all`. The connector's own key can override that.
    worker_tolerates: bool,
    /// The number of commands so far.
    sent: usize,
    /// The records of the batch that `pending` is from.
    /// It is kept only after a retriable error, so that `put` can recognize the retry.
    batch: Vec<(TopicPartition, i64)>,
    pending: VecDeque<Pending>,
    /// The writes that wait for a unique value which another document still has.
    blocked: Blocked,
    /// The collections that were written since the last flush, except those that records choose by their fields.
    written: BTreeMap<Namespace, Arc<Route>>,
    /// The maximum number of statements in the next command. It shrinks to find the statement for which the server
    /// rejects a whole command.
    limit: usize,
    /// The time series collections that are known to exist.
    time_series: Vec<Namespace>,
}

/// For an error after its write has left the queues. A retry of the batch would lose the record.
fn without_retry(error: Error) -> Error {
    if error.kind == ErrorKind::Retriable { Error::failed(error) } else { error }
}

impl WriteTask {
    pub(super) async fn start(context: TaskContext) -> Result<WriteTask> {
        let config = &context.connector.config;
        Ok(WriteTask {
            routes: Routes::new(config)?,
            commands: Commands::new(&context).await?,
            worker_tolerates: config.text("errors.tolerance").trim().eq_ignore_ascii_case("all"),
            host: context.host,
            sent: 0,
            batch: Vec::new(),
            pending: VecDeque::new(),
            blocked: Blocked::default(),
            written: BTreeMap::new(),
            limit: MAX_STATEMENTS,
            time_series: Vec::new(),
        })
    }

    /// Handles a bad record. If the two tolerances differ, the connector's decides. Otherwise the worker handles the
    /// record.
    async fn reject(&mut self, route: &Route, record: &SinkRecord, error: Error) -> Result<()> {
        match (tolerates_errors(&route.config), self.worker_tolerates) {
            (true, false) => self.host.skip(record, &error.message),
            (false, true) => {
                let partition = &record.origin.partition;
                let offset = record.origin.offset;
                return Err(Error::fatal(format!("{partition} at offset {offset}: {error}; `{TOLERANCE}` is `none`")));
            }
            _ => self.host.reject(record, Error::data(error)).await?,
        }
        Ok(())
    }

    /// Replaces the pending writes by those of a new batch, and skips or rejects the records that have none.
    async fn plan(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.pending.clear();
        // The next command gets a new `txnNumber`, so that the server does not take it for a retry.
        self.commands.start_again();
        for (index, record) in records.iter().enumerate() {
            // The route follows the topic after the transforms. `origin` is where the record was read.
            let route = self.routes.get(&record.record.topic)?;
            match route.plan(record) {
                Ok((_, writes)) if writes.is_empty() => self.host.skip(record, "it is no insert, update or delete"),
                Ok((namespace, writes)) => {
                    let pending =
                        |write| Pending { record: index, route: route.clone(), namespace: namespace.clone(), write };
                    self.pending.extend(writes.into_iter().map(pending));
                }
                Err(error) if error.kind == ErrorKind::Fatal => {
                    let origin = &record.origin;
                    return Err(error.context(format!("{} at offset {}", origin.partition, origin.offset)));
                }
                Err(error) => self.reject(&route, record, error).await?,
            }
        }
        Ok(())
    }

    /// The number of pending writes that fit into one command.
    fn next_count(&self) -> usize {
        let first = &self.pending[0];
        let mut bytes = 0;
        let limit = Some(first.route.config.count("max.batch.size")).filter(|size| *size > 0).unwrap_or(MAX_STATEMENTS);
        let fitting = self.pending.iter().take(limit.min(self.limit)).take_while(|pending| {
            bytes += pending.write.statement.as_bytes().len();
            bytes <= MAX_COMMAND_BYTES
                && pending.namespace == first.namespace
                && pending.write.command == first.write.command
                && !self.blocked.has(&pending.namespace, &pending.write)
        });
        // A first write that exceeds the limit on bytes is sent alone.
        fitting.count().max(1)
    }

    /// Sends one command, and removes the writes that it has applied. Returns the error of the next write, if any.
    async fn send(&mut self, records: &[SinkRecord]) -> Result<Option<Rejection>> {
        let count = self.next_count();
        let first = &self.pending[0];
        let writes = Vec::from_iter(self.pending.range(..count).map(|pending| &pending.write));
        // The committed offsets store the collection's id, to detect a replaced one. That needs a fixed collection per
        // topic, which a mapped route lacks: its records name their database or collection.
        if !first.route.is_mapped() {
            let (database, collection) = &first.namespace;
            let target = format!("{database}.{collection}");
            // A command can have the records of several topics. One of them is enough to keep the collection's id.
            self.commands.lease.stamps.set_target(&records[first.record].origin.partition.topic, &target);
            self.written.insert(first.namespace.clone(), first.route.clone());
        }

        match self.commands.send(&first.route, &first.namespace, &writes, records).await? {
            Outcome::Rejected(rejection) => {
                // The command is halved until the rejected write is alone, and only then is the error that write's.
                self.limit = count.div_ceil(2);
                Ok((count == 1).then_some(rejection))
            }
            Outcome::Executed { applied, unmatched, rejection } => {
                if first.write.command == UPDATE && unmatched > 0 {
                    let origin = &records[first.record].origin;
                    let position = format!("{} from offset {}", origin.partition, origin.offset);
                    self.host.skip_at(&position, unmatched as u64, "the updated document does not exist");
                }
                self.pending.drain(..applied);
                // In a replay, each insert is rejected. A full command for each would send the batch a thousand times.
                let reached = if rejection.is_some() { applied + 1 } else { self.limit };
                self.limit = (reached * 2).min(MAX_STATEMENTS);
                Ok(rejection)
            }
        }
    }

    /// Makes the first pending write wait.
    fn block(&mut self, records: &[SinkRecord], error: Error) -> Result<()> {
        let Some(Pending { record, route, namespace, write }) = self.pending.pop_front() else { return Ok(()) };
        let origin = &records[record].origin;
        // The lease commits offsets to renew itself. The floor keeps those commits from passing this record.
        self.commands
            .lease
            .floor
            .entry(origin.partition.clone())
            .or_insert_with(|| CommittedOffset::new(origin.offset));
        self.blocked.add(route, &namespace, &records[record], write, error)
    }

    /// Handles the first pending write, which the server has rejected with the error `code`. The write counts as done,
    /// waits, is split, or makes its record a bad one. `records` is the current batch.
    async fn recover(&mut self, records: &[SinkRecord], code: i32, error: Error) -> Result<()> {
        // After a restart, records are replayed, so an insert may find its own document. It then counts as done.
        let is_replay = code == DUPLICATE_KEY && self.is_inserted().await?;
        if code == DUPLICATE_KEY && !is_replay {
            let Pending { record, route, namespace: (database, collection), write } = &self.pending[0];
            let position = ids::position(&records[*record]);
            // If the duplicate is in a unique index other than `_id`, a later record may free the value, so the write
            // waits. A route, which has the settings for a topic, allows that if it has a timeout for the wait and its
            // ids are not generated.
            if !is_duplicate_id(&error) && write.command == UPDATE && route.waits_for_unique_values() {
                return self.block(records, error);
            } else if is_duplicate_id(&error)
                && write.statement.get_str(ID).is_ok_and(|id| id == position)
                && !reused_offsets::overwrites(&route.config)
            {
                // The id is the record's topic, partition and offset, but the document differs. So the offset was used
                // before, for example in a topic that was created again. The task fails, unless the user has set
                // `behavior.on.reused.offset=overwrite`.
                let document = format!("the document {position} of {database}.{collection}");
                return Err(reused_offsets::failure(document, "set another `collection` or `document.id.strategy`"));
            }
        }

        let Some(Pending { record, route, namespace, write }) = self.pending.pop_front() else { return Ok(()) };
        // A delta is an update with only the paths that a change event has changed. These two errors mean that a path
        // does not fit the document's structure.
        if write.is_delta && (code == PATH_NOT_VIABLE || error.message.contains("must be an array")) {
            // In a replay, the document already reflects a later event, which has replaced a part of the path and will
            // be replayed too. The other paths still count, so `split` makes one delta for each path, and only a delta
            // with a single path is skipped.
            match write.split()? {
                parts if parts.len() == 1 => {
                    self.host.skip(&records[record], "the document no longer has an updated path")
                }
                parts => parts.into_iter().rev().for_each(|write| {
                    self.pending.push_front(Pending {
                        record,
                        route: route.clone(),
                        namespace: namespace.clone(),
                        write,
                    });
                }),
            }
        } else if !is_replay {
            // The record's other writes are dropped with it.
            self.pending.retain(|pending| pending.record != record);
            self.reject(&route, &records[record], error).await.map_err(without_retry)?;
        }
        Ok(())
    }

    /// Whether the first pending write inserts a document that the collection already has.
    async fn is_inserted(&mut self) -> Result<bool> {
        let Pending { namespace: (database, collection), write, .. } = &self.pending[0];
        if write.command != INSERT {
            return Ok(false);
        }
        let document = Document::try_from(&write.statement).map_err(Error::failed)?;
        // The whole document must be equal, not only its id.
        let query = doc! {"_id": {"$eq": document.get(ID)}, "$expr": {"$eq": ["$$ROOT", {"$literal": &document}]}};
        let response =
            self.commands.client.command(database, encode(&doc! {"count": collection, "query": query})?, None).await;
        Ok(response.map_err(failure)?.get_i32("n").is_ok_and(|count| count > 0))
    }

    /// Sends all pending writes, and then retries the blocked ones.
    async fn write(&mut self, records: &[SinkRecord]) -> Result<()> {
        while let Some(Pending { route, namespace, write, .. }) = self.pending.front() {
            let route = route.clone();
            // A write must not overtake the waiting writes of its document.
            if self.blocked.has(namespace, write) {
                self.block(records, Error::data("an earlier write of the document waits"))?;
                continue;
            }

            if route.config.get(TIME_FIELD).is_some() && !self.time_series.contains(namespace) {
                timeseries::create(&self.commands.client, namespace, &route.config).await?;
                if self.time_series.len() >= MAX_KNOWN_TIME_SERIES {
                    self.time_series.clear();
                }
                self.time_series.push(namespace.clone());
            }

            let rejected = self.send(records).await?;
            self.sent += 1;
            if let Some((code, error)) = rejected {
                self.recover(records, code, error).await?;
            }
            // If the command may have outlasted the lease, this checks that the task still owns its partitions.
            self.commands.lease.finish(records).await?;
            // With the default of 0, no count is a multiple. The worker may interrupt the pause.
            if self.sent.is_multiple_of(route.config.count("rate.limiting.every.n")) {
                let _ =
                    tokio::time::timeout(route.config.millis("rate.limiting.timeout"), self.host.interrupted()).await;
            }
        }

        self.retry_blocked(records).await
    }

    /// Reports the written collections that were dropped and created again.
    async fn check_written(&mut self) -> Result<()> {
        for ((database, collection), route) in &self.written {
            let list = doc! {"listCollections": 1, "filter": {"name": collection}};
            // The check is skipped if the user may not list collections, or if the collection is gone.
            let Some(response) = self.commands.client.if_allowed(database, list).await? else { continue };
            let Some(found) = client::first_document(&response) else { continue };
            let id =
                found.get_document("info").and_then(|info| info.get_binary("uuid")).ok().map(|uuid| hex(uuid.bytes));
            // This compares the UUID with the known one, and reports a change. A view has none.
            self.commands.lease.stamps.set_id(&route.config, &format!("{database}.{collection}"), id.as_deref())?;
        }
        self.written.clear();
        Ok(())
    }

    /// Updates the offsets that no commit may pass, and the task's status, after the blocked writes have changed.
    fn note_blocked(&mut self) {
        self.commands.lease.floor = self.blocked.start();
        self.host.set_detail("blocked_documents", Some(self.blocked.len()).filter(|count| *count > 0).into());
    }

    async fn retry_blocked(&mut self, records: &[SinkRecord]) -> Result<()> {
        if self.blocked.is_empty() {
            return Ok(());
        }
        let mut rejected: Vec<Rejected> = Vec::new();
        let outcome =
            self.blocked.retry(&mut Round { commands: &mut self.commands, records, rejected: &mut rejected }).await;
        // These records have left their queues, so they are reported even if the round has failed.
        for (route, record, error) in rejected {
            self.reject(&route, &record, error).await.map_err(without_retry)?;
        }
        self.note_blocked();
        outcome
    }
}

#[async_trait]
impl SinkTask for WriteTask {
    async fn open(&mut self, partitions: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        // The metadata of an offset has the id of the collection that an earlier task has written to.
        for (partition, committed) in partitions {
            if let Some(offset) = &committed {
                self.commands.lease.stamps.open(partition, offset);
            }
        }
        // The next command waits until the lease of the partitions' former owner has ended.
        self.commands.wait_for_former_owner();
        Ok(())
    }

    async fn flush(&mut self, consumed: SinkOffsets) -> Result<SinkOffsets> {
        // `batch` is set after a retriable error. The server may then be unavailable, and the check would hold up a
        // stop or a rebalance. A later task still finds the old id.
        if self.batch.is_empty() {
            self.check_written().await?;
        }
        // The offsets are lowered to the first blocked writes, and get the collections' ids as metadata.
        Ok(self.commands.lease.committable(consumed))
    }

    fn wake_after(&self) -> Option<Duration> {
        self.blocked.wake_after()
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.commands.lease.release();
        self.blocked.close(partitions);
        self.note_blocked();
        if self.batch.iter().any(|(partition, ..)| partitions.contains(partition)) {
            // Another owner may repeat the start of the batch, so the task must not continue in its middle.
            self.batch.clear();
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let batch =
            Vec::from_iter(records.iter().map(|record| (record.origin.partition.clone(), record.origin.offset)));
        // A retry of the same batch continues with its pending writes. An empty batch is a wake-up for the blocked
        // ones.
        if std::mem::take(&mut self.batch) != batch || batch.is_empty() {
            self.plan(records).await?;
        }
        let outcome = self.write(records).await;
        if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Retriable) {
            self.batch = batch;
            // The failed command may still run on the server, and the retry must not overtake it.
            self.commands.note_doubt();
        }
        outcome
    }
}
