//! Sends writes as ordered commands. `put` returns when the server has acknowledged all of them.
//!
//! A retry continues with the unacknowledged command, and repeats its `txnNumber` (a retryable write). So the server
//! applies each statement once, and rejects a delayed copy of an older command.

use std::collections::VecDeque;
use std::sync::Arc;

use connect_api::{
    CommittedOffset, Error, ErrorKind, Result, SinkRecord, SinkTask, TaskContext, TaskHost, TopicPartition, async_trait,
};
use mongodb::ClientSession;
use mongodb::bson::raw::CString;
use mongodb::bson::{Bson, Document, RawArrayBuf, RawDocument, doc};
use mongodb::options::Acknowledgment;
use tokio::time::Instant;

use super::keys::TIME_FIELD;
use super::lease::{self, Lease};
use super::route::{Route, Routes};
use super::timeseries;
use super::writes::{INSERT, UPDATE, Write};
use crate::mongo::client::{self, Client, Topology, URI, failure};
use crate::mongo::{ID, Namespace, TOLERANCE, encode, tolerates_errors};

const MAX_STATEMENTS: usize = 1000;
/// A larger statement is sent alone.
const MAX_COMMAND_BYTES: usize = 4 << 20;
/// A full list is emptied.
const MAX_KNOWN_TIME_SERIES: usize = 1024;
const INVALID_NAMESPACE: i32 = 73;
/// For a whole command, these errors concern its options, such as the write concern.
const OPTION_CODES: [i32; 2] = [2, 9];
const DUPLICATE_KEY: i32 = 11000;
const PATH_NOT_VIABLE: i32 = 28;
/// The errors that concern one document. Tolerating others would empty the topic into the dead letter queue.
const DOCUMENT_CODES: [i32; 27] = [
    2, 9, 14, 15, 22, 28, 40, 52, 53, 54, 55, 56, 57, 61, 66, 73, 121, 171, 201, 10334, 11000, 16755, 16766, 17261,
    17262, 17419, 17420,
];

struct Pending {
    /// The index in the batch.
    record: usize,
    route: Arc<Route>,
    namespace: Namespace,
    write: Write,
}

pub(super) struct WriteTask {
    host: Arc<dyn TaskHost>,
    client: Client,
    routes: Routes,
    worker_tolerates: bool,
    write_concern: Document,
    /// It marks the commands of all tasks of the connector.
    comment: String,
    lease: Lease,
    /// Until then, a command may start that the session does not order before the next one.
    wait_until: Option<Instant>,
    /// `None` if the server has no retryable writes.
    session: Option<ClientSession>,
    txn_number: i64,
    commands: usize,
    /// The records of the batch that `pending` is from.
    batch: Vec<(TopicPartition, i64)>,
    pending: VecDeque<Pending>,
    /// It shrinks to find the statement for which the server rejects a whole command.
    limit: usize,
    time_series: Vec<Namespace>,
}

fn write_concern(client: &Client) -> Document {
    let given = client.driver.write_concern().cloned().unwrap_or_default();
    let mut concern = match given.w {
        Some(Acknowledgment::Nodes(count)) => doc! {"w": i64::from(count.max(1))},
        Some(Acknowledgment::Custom(name)) => doc! {"w": name},
        _ => doc! {"w": "majority"},
    };
    concern.extend(given.journal.map(|it| ("j".to_owned(), Bson::Boolean(it))));
    concern.extend(given.w_timeout.map(|it| ("wtimeout".to_owned(), Bson::Int64(it.as_millis() as i64))));
    concern
}

/// The code and the message of a write error or a write concern error.
fn describe(error: &RawDocument) -> (i32, Error) {
    let (code, message) = (error.get_i32("code").unwrap_or(0), error.get_str("errmsg").unwrap_or_default());
    (code, Error { kind: client::kind_of(code), message: format!("MongoDB: error {code}: {message:.300}") })
}

impl WriteTask {
    pub(super) async fn start(context: TaskContext) -> Result<WriteTask> {
        let config = &context.connector.config;
        let (routes, client) = (Routes::new(config)?, Client::new(&context.connector).await?);
        let retries = client.topology().await? != Topology::Standalone
            && !config.text(URI).to_lowercase().contains("retrywrites=false");
        Ok(WriteTask {
            session: if retries { Some(client.driver.start_session().await.map_err(failure)?) } else { None },
            worker_tolerates: config.text("errors.tolerance").trim().eq_ignore_ascii_case("all"),
            write_concern: write_concern(&client),
            comment: format!("vltava-connect {}", context.connector.name),
            lease: Lease::new(&context),
            wait_until: None,
            host: context.host,
            client,
            routes,
            txn_number: 0,
            commands: 0,
            batch: Vec::new(),
            pending: VecDeque::new(),
            limit: MAX_STATEMENTS,
            time_series: Vec::new(),
        })
    }

    async fn reject(&mut self, route: &Route, record: &SinkRecord, error: Error) -> Result<()> {
        match (tolerates_errors(&route.config), self.worker_tolerates) {
            (true, false) => self.host.skip(record, &error.message),
            (false, true) => {
                let (partition, offset) = (&record.origin.partition, record.origin.offset);
                return Err(Error::fatal(format!("{partition} at offset {offset}: {error}; `{TOLERANCE}` is `none`")));
            }
            _ => self.host.reject(record, Error::data(error)).await?,
        }
        Ok(())
    }

    async fn plan(&mut self, records: &[SinkRecord]) -> Result<()> {
        self.pending.clear();
        self.txn_number += 1;
        for (index, record) in records.iter().enumerate() {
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
        let (first, mut bytes) = (&self.pending[0], 0);
        let limit = Some(first.route.config.count("max.batch.size")).filter(|it| *it > 0).unwrap_or(MAX_STATEMENTS);
        let fitting = self.pending.iter().take(limit.min(self.limit)).take_while(|it| {
            bytes += it.write.statement.as_bytes().len();
            bytes <= MAX_COMMAND_BYTES && it.namespace == first.namespace && it.write.command == first.write.command
        });
        fitting.count().max(1)
    }

    /// Sends one command, and removes the writes that it has applied. Returns the error of the next write, if any.
    async fn send(&mut self, records: &[SinkRecord]) -> Result<Option<(i32, Error)>> {
        let (count, first) = (self.next_count(), &self.pending[0]);
        let ((database, collection), (name, list)) = (&first.namespace, first.write.command);
        let mut command = doc! {name: collection, "ordered": true, "writeConcern": self.write_concern.clone()};
        command.insert("comment", &self.comment);
        if let Some(deadline) = self.lease.begin(&self.client, &first.namespace, first.write.command, records).await? {
            command.insert("let", deadline);
        }
        if self.session.is_some() {
            command.insert("txnNumber", self.txn_number);
        }
        if self.pending.range(..count).any(|it| it.write.has_zero_timestamp) {
            command.insert("bypassEmptyTsReplacement", true);
        }
        let statements = RawArrayBuf::from_iter(self.pending.range(..count).map(|it| &it.write.statement));
        let mut command = encode(&command)?;
        command.append(CString::try_from(list).map_err(Error::failed)?, &statements);
        let is_about_record =
            |code: i32| DOCUMENT_CODES.contains(&code) && (code != INVALID_NAMESPACE || first.route.is_mapped());
        let response = self.client.command(database, command, self.session.as_mut()).await;
        // Only an error of the server has a code.
        if !response.as_ref().is_err_and(|error| client::code(error) == 0) {
            self.lease.responded();
        }
        let response = match response {
            Err(error) if is_about_record(client::code(&error)) && !OPTION_CODES.contains(&client::code(&error)) => {
                self.limit = count.div_ceil(2);
                return Ok((count == 1).then(|| (client::code(&error), failure(error))));
            }
            response => response.map_err(|it| self.lease.retry_if_expired(failure(it)))?,
        };
        if let Ok(error) = response.get_document("writeConcernError") {
            return Err(describe(error).1);
        }
        let error = response.get_array("writeErrors").and_then(|it| it.get_document(0)).ok();
        if let Some((_, error)) = error.map(describe).filter(|(code, _)| !is_about_record(*code)) {
            return Err(self.lease.retry_if_expired(error));
        }
        let applied = error.map_or(count, |it| (it.get_i32("index").unwrap_or(0) as usize).min(count - 1));
        let unmatched = response.get_i32("n").map_or(0, |matched| applied.saturating_sub(matched as usize));
        if first.write.command == UPDATE && unmatched > 0 {
            let origin = &records[first.record].origin;
            let position = format!("{} from offset {}", origin.partition, origin.offset);
            self.host.skip_at(&position, unmatched as u64, "the updated document does not exist");
        }
        self.pending.drain(..applied);
        self.limit = (self.limit * 2).min(MAX_STATEMENTS);
        Ok(error.map(describe))
    }

    /// Handles the first pending write, which the server has rejected.
    async fn recover(&mut self, records: &[SinkRecord], code: i32, error: Error) -> Result<()> {
        let is_replay = code == DUPLICATE_KEY && self.is_inserted().await?;
        let Some(Pending { record, route, namespace, write }) = self.pending.pop_front() else { return Ok(()) };
        if write.is_delta && (code == PATH_NOT_VIABLE || error.message.contains("must be an array")) {
            // A later event has replaced a part of the path, and will be replayed too. The other paths still count.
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
            self.pending.retain(|it| it.record != record);
            // The write is no longer pending, so a retry of this batch would lose the record.
            let no_retry = |it: Error| if it.kind == ErrorKind::Retriable { Error::failed(it) } else { it };
            self.reject(&route, &records[record], error).await.map_err(no_retry)?;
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
        let query = doc! {"_id": {"$eq": document.get(ID)}, "$expr": {"$eq": ["$$ROOT", {"$literal": &document}]}};
        let response = self.client.command(database, encode(&doc! {"count": collection, "query": query})?, None).await;
        Ok(response.map_err(failure)?.get_i32("n").is_ok_and(|count| count > 0))
    }

    async fn write(&mut self, records: &[SinkRecord]) -> Result<()> {
        while let Some(Pending { route, namespace, .. }) = self.pending.front() {
            let route = route.clone();
            if let Some(end) = self.wait_until {
                tokio::time::sleep_until(end).await;
                super::running::wait(&self.client, &route.config, &self.comment).await?;
                self.wait_until = None;
            }
            if route.config.get(TIME_FIELD).is_some() && !self.time_series.contains(namespace) {
                timeseries::create(&self.client, namespace, &route.config).await?;
                if self.time_series.len() >= MAX_KNOWN_TIME_SERIES {
                    self.time_series.clear();
                }
                self.time_series.push(namespace.clone());
            }
            let rejected = self.send(records).await?;
            (self.txn_number, self.commands) = (self.txn_number + 1, self.commands + 1);
            if let Some((code, error)) = rejected {
                self.recover(records, code, error).await?;
            }
            self.lease.finish(records).await?;
            if self.commands.is_multiple_of(route.config.count("rate.limiting.every.n")) {
                let _ =
                    tokio::time::timeout(route.config.millis("rate.limiting.timeout"), self.host.interrupted()).await;
            }
        }
        Ok(())
    }
}

#[async_trait]
impl SinkTask for WriteTask {
    async fn open(&mut self, _: &[(TopicPartition, Option<CommittedOffset>)]) -> Result<()> {
        self.wait_until = Some(Instant::now() + lease::TERM);
        Ok(())
    }

    async fn close(&mut self, partitions: &[TopicPartition]) -> Result<()> {
        self.lease.release();
        if self.batch.iter().any(|it| partitions.contains(&it.0)) {
            // Another owner may repeat the start of the batch, so the task must not continue in its middle.
            self.batch.clear();
        }
        Ok(())
    }

    async fn put(&mut self, records: &[SinkRecord]) -> Result<()> {
        let batch = Vec::from_iter(records.iter().map(|it| (it.origin.partition.clone(), it.origin.offset)));
        if std::mem::take(&mut self.batch) != batch || batch.is_empty() {
            self.plan(records).await?;
        }
        let outcome = self.write(records).await;
        if outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Retriable) {
            self.batch = batch;
            if self.session.is_none() {
                self.wait_until = Some(Instant::now() + lease::TERM);
            }
        }
        outcome
    }
}
