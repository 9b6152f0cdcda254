//! Reads one cursor at a time, reopens it after a failure, and tracks the offset.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use connect_api::{
    Config, Error, Record, Result, Retrying, SourceBatch, SourcePartition, SourceTask, TaskContext, TaskHost,
    async_trait,
};
use connector_support::inexact;
use futures_util::TryStreamExt;
use mongodb::bson::{RawDocument, RawDocumentBuf, Timestamp};
use mongodb::raw_batch_cursor::{RawBatch, RawBatchCursor};
use serde_json::json;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::fragments::Fragments;
use super::queries::{self, Queries, Start};
use super::records::Records;
use super::replacements::{self, Watcher};
use super::{keys, offset};
use crate::mongo::client::{self, Client, DriverResult, Topology, failure};
use crate::mongo::json::{Style, to_text};
use crate::mongo::{ID, Namespace, TOLERANCE, tolerates_errors};

/// The BSON that one poll converts. A response has up to 16 MiB.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// A response that is this much later than `poll.await.time.ms` stalls the task.
const MAX_RESPONSE_DELAY: Duration = Duration::from_secs(45);
const OVERDUE_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The server's error codes `ChangeStreamHistoryLost`, `ChangeStreamFatalError`, `InvalidResumeToken` and
/// `BSONObjectTooLarge`.
const HISTORY_LOST: i32 = 286;
const STREAM_FATAL: i32 = 280;
const INVALID_TOKEN: i32 = 260;
const TOO_LARGE: i32 = 10334;
/// The key of the warning that no collection has the configured name.
const MISSING: &str = "collection (missing)";

/// No record precedes the first stored offset. Otherwise a restart would begin later, and leave a gap after them.
#[derive(PartialEq)]
enum FirstOffset {
    Unsent,
    Sent,
    Stored,
}

/// The copy of the existing documents, which precedes the stream.
struct CopyProgress {
    all: VecDeque<Namespace>,
    /// The first one is being read.
    remaining: VecDeque<Namespace>,
    /// The cluster time at the copy's start. Its reads include all changes up to then.
    after: Timestamp,
    documents: usize,
}

pub(super) struct ChangeTask {
    config: Config,
    host: Arc<dyn TaskHost>,
    client: Client,
    queries: Queries,
    records: Records,
    partition: SourcePartition,
    /// A checksum of the keys that chose the copied documents, which each offset stores.
    selection: String,
    /// The status says that the configuration names no existing collection.
    is_missing: bool,
    first_offset: FirstOffset,
    /// The stream resumes after it.
    token: RawDocumentBuf,
    copy: Option<CopyProgress>,
    cursor: Option<RawBatchCursor>,
    /// Whether the token was compared with the start of the oplog since the stream was opened.
    is_oplog_checked: bool,
    /// A response, and the number of its events that have been returned.
    rest: Option<(RawBatch, usize)>,
    /// The parts of an event above 16 MiB that have arrived so far.
    fragments: Fragments,
    last_heartbeat: Instant,
    /// When the response to the cursor's open request is reported as overdue.
    overdue_at: Option<Instant>,
    /// Reports overdue responses to the worker, which raises a condition if they persist.
    receiving: Retrying,
    /// It has the [`Watcher`], which ends with the task.
    _background: JoinSet<()>,
}

/// The token after a response's events, and after those that the pipeline has filtered out.
fn end_token(response: &RawBatch) -> Result<&RawDocument> {
    let token = response
        .as_raw_document()
        .get_document("cursor")
        .and_then(|cursor| cursor.get_document("postBatchResumeToken"));
    token.map_err(|_| Error::fatal("the server sends no `postBatchResumeToken`; use MongoDB 4.4 or later"))
}

/// The token of a start, and the server's current time.
async fn locate(queries: &Queries, client: &Client, start: Start<'_>) -> Result<(RawDocumentBuf, Timestamp)> {
    let response = queries.watch(client, start).await.map_err(failure)?.try_next().await.map_err(failure)?;
    let response = response.ok_or_else(|| Error::failed("the change stream has ended at its start"))?;
    let time = response.as_raw_document().get_timestamp("operationTime").map_err(Error::failed)?;
    Ok((end_token(&response)?.to_owned(), time))
}

/// Reports documents that the configuration selects, but that were not copied. Returns the selection to store.
fn check_selection(config: &Config, stored: Option<&connect_api::SourceOffset>) -> String {
    let copied = stored.and_then(|stored| stored.get(offset::SELECTION)?.as_str());
    // A source that copies nothing keeps the stored selection.
    let Some(selected) = offset::selection(config) else { return copied.unwrap_or(offset::NOTHING_COPIED).to_owned() };
    let cause = match copied.filter(|copied| *copied != selected) {
        // The selection is unchanged, or the offset has none to compare with.
        None => return selected,
        Some(offset::NOTHING_COPIED) => "a connector that has offsets copies nothing, so the existing documents",
        Some(_) => "the collections or the pipelines have changed since the copy, so newly selected documents",
    };
    let remedy = "to copy them, stop the connector and reset its offsets";
    let message = format_args!("{cause} have no records until they change; {remedy}");
    config.warnings().stop_at_difference("startup.mode (selection)", message);
    selected
}

impl ChangeTask {
    /// Finds where the change stream starts, and whether the existing documents are copied first. A *token* is
    /// MongoDB's resume token, a position in that stream.
    pub(super) async fn start(context: TaskContext) -> Result<ChangeTask> {
        let config = context.connector.config.clone();
        let mut queries = Queries::new(&config)?;
        let client = Client::new(&context.connector).await?;
        let partition = offset::partition(&config);
        let stored = context.host.offset(&partition).await?;
        if stored.is_none() {
            // The name of the source partition has the hosts of the connection URI. This fails if an offset is stored
            // under other hosts, because a new start would leave a gap.
            offset::check_hosts(&config, &context.host.stored_partitions().await?)?;
        }

        // A stored offset lacks a token only if MongoDB's own connector has written it during a copy.
        let resume = stored.as_ref().map(offset::token).transpose()?.flatten();
        let was_copying = stored.as_ref().is_some_and(|stored| stored.contains_key(offset::COPY));
        // `keys::copies` says whether the configuration requests a copy. Depending on `inexact.copy.handling.mode`,
        // both reports can stop the task. Otherwise `report_event` stores a notice until a user dismisses it, and
        // `report_risk` only warns.
        match (was_copying, keys::copies(&config), &resume) {
            (false, ..) => {}
            (_, false, _) => inexact::report_event(&config, "startup.mode", "an interrupted copy stays incomplete")?,
            (.., Some(_)) => {
                config.warnings().warn("startup.mode", "an interrupted copy starts again, so documents repeat")
            }
            (.., None) => {
                let message = "an interrupted copy has no token, so deletes since its first start are missing";
                inexact::report_risk(&config, "startup.mode", message)?;
            }
        }

        // An interrupted copy starts again, so its old selection does not matter.
        let selection = check_selection(&config, stored.as_ref().filter(|_| !was_copying));
        // A trial run only shows sample records. It stores no offsets, so it must not wait for the first.
        let first_offset = if resume.is_some() || context.is_trial { FirstOffset::Stored } else { FirstOffset::Unsent };
        // The token is taken before the copy, so the stream has all changes that are made during it.
        let token = match resume {
            Some(token) => token,
            None => locate(&queries, &client, queries.start_time.map_or(Start::Now, Start::At)).await?.0,
        };

        let mut copy = None;
        if keys::copies(&config) && (stored.is_none() || was_copying) {
            let after = locate(&queries, &client, Start::Now).await?.1;
            let all = queries.namespaces(&client).await?;
            // An event's document key includes the shard key, and a copied document needs the same key.
            if client.topology().await? == Topology::Sharded && config.flag(keys::DOCUMENT_KEY) {
                queries.read_shard_keys(&client, &all).await?;
            }
            copy = Some(CopyProgress { remaining: all.clone(), all, after, documents: 0 });
        }

        // A stream waits for an absent collection without an error, so a misspelled name needs a warning. `missing` is
        // the configured name or pattern if no collection matches it.
        let missing = queries.missing(&client).await;
        match &missing {
            Some(name) => {
                let remedy = "check the name, which is case-sensitive, and the user's roles";
                config.warnings().warn(MISSING, format_args!("the source finds no collection for {name}; {remedy}"));
            }
            None => config.warnings().withdraw(MISSING),
        }

        // The watcher is a second stream, which reports the drops and renames of collections that the user's `pipeline`
        // may hide. There is none without a pipeline, or for a single collection.
        let mut background = JoinSet::new();
        if let Some(watcher) = Watcher::new(&config, &queries.pipeline, &token).filter(|_| !context.is_trial) {
            background.spawn(watcher.run(Client::new(&context.connector).await?));
        }

        let records = Records::new(&config)?;
        let host = context.host;
        let last_heartbeat = Instant::now();
        Ok(ChangeTask {
            overdue_at: None,
            receiving: config.warnings().retrying("receive changes"),
            config,
            host,
            client,
            queries,
            records,
            partition,
            selection,
            is_missing: missing.is_some(),
            first_offset,
            token,
            copy,
            cursor: None,
            is_oplog_checked: true,
            rest: None,
            fragments: Fragments::default(),
            last_heartbeat,
            _background: background,
        })
    }

    /// The records with the offset at `id`. During the copy, the offset also has the token at which the stream will
    /// start.
    fn batch(&self, records: Vec<Record>, id: &RawDocument) -> Result<SourceBatch> {
        let mut offset = offset::new(id, self.copy.as_ref().map(|_| &*self.token))?;
        offset.insert(offset::SELECTION.to_owned(), self.selection.as_str().into());
        Ok(SourceBatch { records, offsets: vec![(self.partition.clone(), Some(offset))], ..SourceBatch::default() })
    }

    /// The next response. `None` after an interruption and at the end of a cursor.
    /// It opens a cursor if there is none: for the next collection of the copy, or else for the stream.
    async fn read(&mut self) -> DriverResult<Option<RawBatch>> {
        let copied = self.copy.as_ref().and_then(|copy| Some((copy.remaining.front()?, copy.after)));
        let mut cursor = match (self.cursor.take(), copied) {
            (Some(cursor), _) => cursor,
            (None, Some((namespace, after))) => self.queries.copy(&self.client, namespace, after).await?,
            (None, None) => {
                // The stream resumes after the last whole event, so it sends these fragments again.
                self.fragments.clear();
                self.is_oplog_checked = false;
                self.queries.watch(&self.client, Start::After(&self.token)).await?
            }
        };
        // An idle server responds too. The worker cannot notice one that hangs, because this call waits for it as for data.
        let limit = self.config.millis("poll.await.time.ms") + MAX_RESPONSE_DELAY;
        let overdue_at = *self.overdue_at.get_or_insert_with(|| Instant::now() + limit);
        // The cursor keeps its request across an interruption, which is the worker's demand that `poll` returns.
        let response = tokio::select! {
            biased;
            response = self.client.within(cursor.try_next()) => {
                self.overdue_at = None;
                self.receiving.succeeded();
                Some(response?)
            }
            () = self.host.interrupted() => None,
            () = tokio::time::sleep_until(overdue_at) => {
                self.overdue_at = Some(Instant::now() + OVERDUE_REPORT_INTERVAL);
                self.receiving.failed(format_args!("MongoDB has sent no response within {limit:?}"));
                None
            }
        };
        // `Some(None)` is the end of the cursor. The copy then moves to its next collection, and a stream is opened
        // again.
        match (&response, &mut self.copy) {
            (Some(None), Some(copy)) => drop(copy.remaining.pop_front()),
            (Some(None), None) => {}
            _ => self.cursor = Some(cursor),
        }
        Ok(response.flatten())
    }

    /// Converts the events of a response after the first `done`.
    /// The events that do not fit into the batch are kept for the next poll.
    fn convert(&mut self, response: RawBatch, mut done: usize) -> Result<SourceBatch> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut has_more = false;
        let is_split = self.queries.splits_events();

        // The server closes a stream when its collection or database is dropped, renamed or replaced. The cursor id is
        // then 0, and `report_all` reports that copies of the watched collections may differ from them.
        let cursor_id = response.as_raw_document().get_document("cursor").and_then(|cursor| cursor.get_i64("id"));
        if self.copy.is_none() && cursor_id.is_ok_and(|id| id == 0) {
            replacements::report_all(&self.config);
        }

        for event in response.doc_slices().map_err(failure)?.into_iter().skip(done) {
            let event =
                event.ok().and_then(|value| value.as_document()).ok_or_else(|| Error::failed("a corrupt response"))?;
            let whole = if is_split { self.fragments.join(event)? } else { Some(Cow::Borrowed(event)) };
            let Some(whole) = whole else {
                // More fragments of this event follow.
                done += 1;
                continue;
            };
            match (bytes < MAX_BATCH_BYTES).then(|| self.records.convert(&whole, &*self.host)) {
                Some(Ok(record)) => records.extend(record),
                Some(Err(error)) if last.is_none() => return Err(error),
                // The batch is full, or the event is invalid and those before it are delivered first.
                _ => {
                    has_more = true;
                    break;
                }
            }

            self.fragments.clear();
            bytes += whole.as_bytes().len();
            done += 1;
            last = Some(event);
        }

        // An event shows that the collection exists by now.
        if last.is_some() && std::mem::take(&mut self.is_missing) {
            self.config.warnings().withdraw(MISSING);
        }

        let id = last.map(|event| event.get_document(ID)).transpose();
        let id = id.map_err(|_| Error::fatal("`pipeline` must keep the `_id` of each event"))?;
        let batch = match (&mut self.copy, id) {
            (Some(copy), Some(id)) => {
                copy.documents += records.len();
                self.host
                    .set_detail("copy", json!({"documents": copy.documents, "collections_left": copy.remaining.len()}));
                self.batch(records, id)
            }
            (Some(_), None) => Ok(SourceBatch::default()),
            (None, Some(id)) => {
                // Only an event of the stream has a resume token as its id.
                self.token = id.to_owned();
                self.batch(records, id)
            }
            // The offset never points into a split event.
            (None, None) if !self.fragments.is_empty() => Ok(SourceBatch::default()),
            (None, None) => self.advance(end_token(&response)?),
        };

        self.rest = has_more.then_some((response, done));
        batch
    }

    /// Moves the offset of a quiet stream, so that its token does not leave the oplog.
    /// The oplog is the server's log of changes, which has a limited size.
    fn advance(&mut self, token: &RawDocument) -> Result<SourceBatch> {
        if token.as_bytes() == self.token.as_bytes() {
            return Ok(SourceBatch::default());
        }
        self.token = token.to_owned();
        let mut batch = self.batch(Vec::new(), token)?;
        let interval = self.config.millis("heartbeat.interval.ms");
        if !interval.is_zero() && self.last_heartbeat.elapsed() >= interval {
            self.last_heartbeat = Instant::now();
            batch.records.push(self.records.heartbeat(token)?);
            batch.offsets[0].1.get_or_insert_default().insert("HEARTBEAT".to_owned(), "true".into());
        }
        Ok(batch)
    }

    /// Handles a failed read. After a retriable error, the next poll opens the cursor again.
    async fn recover(&mut self, error: mongodb::error::Error) -> Result<SourceBatch> {
        let code = client::code(&error);
        let error = failure(error);
        // The server may also report a lost token as a fatal error of the stream.
        let is_lost = code == HISTORY_LOST || (code == STREAM_FATAL && error.message.contains("not found"));
        let remedy = match code {
            TOO_LARGE => {
                "an event exceeds 16 MiB; end `pipeline` with `$changeStreamSplitLargeEvent`, or use `$project`"
            }
            _ if is_lost => return self.handle_gap(error).await,
            STREAM_FATAL | INVALID_TOKEN => "the stream cannot resume; check `pipeline` and the connector's offset",
            _ => {
                if self.copy.is_some() {
                    self.config.warnings().warn("startup.mode", "a collection is copied again, so documents repeat");
                }
                return Err(error);
            }
        };
        Err(Error::fatal(error.context(remedy)))
    }

    /// A replica set that was initiated again, as after a restore, accepts an older token although it lacks the changes.
    /// Returns whether that has happened. It checks once for each opening of the stream.
    async fn is_oplog_replaced(&mut self) -> Result<bool> {
        if std::mem::replace(&mut self.is_oplog_checked, true) {
            return Ok(false);
        }
        // After an error, the response is dropped, so the stream must be opened again.
        let start = queries::initiation(&self.client).await.inspect_err(|_| self.cursor = None)?;
        let time = offset::time(&self.token);
        // An unknown `start` is `None`, which sorts first and gives false. A token at the configured start time may
        // precede it.
        Ok(time < start && time > self.queries.start_time)
    }

    /// Handles changes that the oplog no longer has. It stops the task, or with error tolerance continues after the
    /// gap.
    async fn handle_gap(&mut self, error: Error) -> Result<SourceBatch> {
        if !tolerates_errors(&self.config) {
            // A reset of the offsets removes all other evidence of the gap.
            let message = "the resume token has left the oplog, and a new copy lacks the deletes in between";
            self.config.warnings().stop_at_difference("oplog (gap)", message);
            return Err(Error::fatal(error.context(
                "the resume token has left the oplog, so changes are lost. Reset the offsets and use \
                 `startup.mode=copy_existing`, or accept the gap with `mongo.errors.tolerance=all`",
            )));
        }

        self.cursor = None;
        // The oldest remaining change loses the least. If that is unknown or not after the token, the stream continues
        // from now.
        let oldest = queries::oldest_change(&self.client).await?.map_or(Start::Now, |(time, _)| Start::At(time));
        let next = match locate(&self.queries, &self.client, oldest).await {
            // Tokens sort by their time.
            Ok((token, _)) if token.get_str("_data").ok() > self.token.get_str("_data").ok() => token,
            _ => locate(&self.queries, &self.client, Start::Now).await?.0,
        };

        let from = to_text(&self.token, Style::Relaxed)?;
        let to = to_text(&next, Style::Relaxed)?;
        let reason = "the resume token has left the oplog, and changes after it were skipped";
        self.config.warnings().copy_differs(TOLERANCE, None, reason);
        // The worker counts and logs this as one skipped event.
        self.host.skip_at(&from, 1, reason);
        let notice = json!({"error": error.context(reason).message, "from": from, "to": to});
        self.token = next;
        // The notice becomes a record only if a dead letter queue is configured.
        self.batch(Vec::from_iter(self.records.dead_letter(from, notice.to_string())), &self.token)
    }
}

#[async_trait]
impl SourceTask for ChangeTask {
    async fn poll(&mut self) -> Result<SourceBatch> {
        if self.first_offset == FirstOffset::Unsent {
            self.first_offset = FirstOffset::Sent;
            // The ticket makes the worker call `stored`, which ends the wait for this offset.
            return Ok(SourceBatch { ticket: Some(0), ..self.batch(Vec::new(), &self.token)? });
        } else if self.first_offset == FirstOffset::Sent {
            self.host.interrupted().await;
            return Ok(SourceBatch::default());
        } else if let Some((response, done)) = self.rest.take() {
            return self.convert(response, done);
        } else if let Some(copy) = self.copy.as_ref().filter(|copy| copy.remaining.is_empty()) {
            // The copy is complete. Its last batch has an offset without `copy`, so a restart continues with the
            // stream.
            let current = self.queries.namespaces(&self.client).await?;
            if let Some((database, name)) = copy.all.iter().find(|namespace| current.binary_search(namespace).is_err())
            {
                let message = format!("{database}.{name} was renamed or dropped, so its copy may be incomplete");
                inexact::report_risk(&self.config, "database", message)?;
            }
            self.copy = None;
            self.host.set_detail("copy", serde_json::Value::Null);
            return self.batch(Vec::new(), &self.token);
        }

        match self.read().await {
            Ok(Some(response)) => match self.is_oplog_replaced().await? {
                true => self.handle_gap(Error::failed("the replica set was initiated after the token")).await,
                false => self.convert(response, 0),
            },
            Ok(None) => Ok(SourceBatch::default()),
            Err(error) => self.recover(error).await,
        }
    }

    async fn stored(&mut self, _ticket: u64) -> Result<()> {
        self.first_offset = FirstOffset::Stored;
        Ok(())
    }
}
