//! Writes that wait for a unique value which another document still has.
//!
//! Partitions have no common order, and `updateLookup` skips the steps by which two documents exchange their values. So
//! a duplicate key need not last. The write waits with the later ones of its document, and its offset stays uncommitted.
//!
//! Documents that wait for each other may be in different tasks. So once, and briefly, a task deletes the outdated
//! version of a document whose replacement waits. It restores that version unless the replacement succeeds.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use connect_api::{CommittedOffset, Error, Result, SinkOffsets, SinkRecord, TopicPartition};
use mongodb::bson::{Document, doc, rawdoc};
use tokio::time::Instant;

use super::commands::{Commands, DUPLICATE_KEY};
use super::keys::DUPLICATE_TIMEOUT;
use super::route::Route;
use super::writes::Write;
use crate::mongo::client::{failure, first_document};
use crate::mongo::{ID, Namespace};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a write waits before its document is temporarily deleted, and how long the document stays absent.
const YIELD_TIME: Duration = Duration::from_millis(1500);
/// If the waiting writes exceed this number or `MAX_BYTES`, those that still fail are rejected at once.
const MAX_WRITES: usize = 10_000;
const MAX_BYTES: usize = 32 << 20;

/// A collection, and the bytes of the query for a document.
type Key = (Namespace, Vec<u8>);
/// A record whose write has failed permanently.
pub(super) type Rejected = (Arc<Route>, SinkRecord, Error);

/// The writes of one document.
struct Queue {
    /// The settings of the topic that the writes are from.
    route: Arc<Route>,
    writes: VecDeque<(SinkRecord, Write)>,
    /// The first offset of each partition, including those of superseded writes.
    start: SinkOffsets,
    /// When the first write began to wait.
    since: Instant,
    /// Why the first write waits.
    error: Error,
    /// Whether `make_way` has had its one attempt for this replacement.
    has_yielded: bool,
    /// The write that restores the version which `make_way` has deleted.
    undo: Option<Write>,
}

/// The waiting writes of a task, by document.
#[derive(Default)]
pub(super) struct Blocked {
    queues: BTreeMap<Key, Queue>,
    retry_at: Option<Instant>,
}

/// `None` for an insert, which has no query.
fn key(namespace: &Namespace, write: &Write) -> Option<Key> {
    Some((namespace.clone(), write.query()?.as_bytes().to_vec()))
}

impl Queue {
    fn push(&mut self, record: &SinkRecord, write: Write) {
        // A write that replaces or deletes the document supersedes the earlier ones.
        if write.is_whole {
            self.writes.clear();
            self.has_yielded = false;
        }
        let origin = &record.origin;
        self.start.entry(origin.partition.clone()).or_insert_with(|| CommittedOffset::new(origin.offset));
        self.writes.push_back((record.clone(), write));
    }

    /// Sends the writes up to one that must wait.
    async fn retry(&mut self, round: &mut Round<'_>, namespace: &Namespace) -> Result<()> {
        while let Some((_, write)) = self.writes.front() {
            // The result is the server's rejection, or `None` if it has applied the write.
            match round.commands.send_one(&self.route, namespace, write, round.records).await? {
                Some((DUPLICATE_KEY, error)) => {
                    self.error = error;
                    break;
                }
                Some((_, error)) => self.reject_first(round, error),
                None => {
                    self.writes.pop_front();
                    // The document has a newer version, so the deleted one must not be restored.
                    self.undo = None;
                }
            }
        }
        Ok(())
    }

    /// Rejects the record of the first write, and drops that record's other writes.
    fn reject_first(&mut self, round: &mut Round<'_>, error: Error) {
        let Some((record, _)) = self.writes.pop_front() else { return };
        let is_same = |other: &SinkRecord| {
            other.origin.offset == record.origin.offset && other.origin.partition == record.origin.partition
        };
        self.writes.retain(|(other, _)| !is_same(other));
        round.rejected.push((self.route.clone(), record, error));
    }

    /// Deletes the document if the first write replaces it, so that other documents can take its unique values.
    /// A replacement is an upsert, so after a crash its replay creates the document again.
    async fn make_way(&mut self, round: &mut Round<'_>, namespace: &Namespace) -> Result<()> {
        let Some((_, write)) = self.writes.front().filter(|(_, write)| write.is_whole) else { return Ok(()) };
        // An upsert by a business key would give the document a new `_id`.
        let Some(query) = write.query().filter(|query| query.get(ID).is_ok_and(|id| id.is_some())) else {
            return Ok(());
        };
        let find = rawdoc! {"find": namespace.1.as_str(), "filter": query.to_owned(), "limit": 1, "singleBatch": true};
        // `None` runs the query outside the session of the writes.
        let response = round.commands.client.command(&namespace.0, find, None).await.map_err(failure)?;
        let Some(Ok(former)) = first_document(&response).map(Document::try_from) else { return Ok(()) };
        let id = doc! {"_id": former.get(ID)};
        // The undo is stored first, because the delete may take effect even if its response is lost.
        self.undo = Some(Write::replace(id.clone(), former)?);
        round.commands.send_one(&self.route, namespace, &Write::delete(id)?, round.records).await.map(drop)
    }
}

/// What one round of retries works with.
pub(super) struct Round<'a> {
    pub commands: &'a mut Commands,
    /// The task's current batch.
    pub records: &'a [SinkRecord],
    /// Collects the records that have failed permanently. The task then reports them.
    pub rejected: &'a mut Vec<Rejected>,
}

impl Blocked {
    pub(super) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// The number of documents.
    pub(super) fn len(&self) -> usize {
        self.queues.len()
    }

    /// Whether earlier writes of this write's document wait.
    pub(super) fn has(&self, namespace: &Namespace, write: &Write) -> bool {
        !self.is_empty() && key(namespace, write).is_some_and(|key| self.queues.contains_key(&key))
    }

    /// Adds a write that has failed with `error`, or one for which [`Blocked::has`] is true.
    pub(super) fn add(
        &mut self,
        route: Arc<Route>,
        namespace: &Namespace,
        record: &SinkRecord,
        write: Write,
        error: Error,
    ) -> Result<()> {
        // A write without a query cannot wait, so its error stands.
        let key = key(namespace, &write).ok_or_else(|| error.clone())?;
        let (writes, start) = Default::default();
        let queue = Queue { route, writes, start, since: Instant::now(), error, has_yielded: false, undo: None };
        self.retry_at.get_or_insert_with(Instant::now);
        self.queues.entry(key).or_insert(queue).push(record, write);
        Ok(())
    }

    /// The first offset of each partition that must not be committed.
    pub(super) fn start(&self) -> SinkOffsets {
        let mut start = SinkOffsets::new();
        for queue in self.queues.values() {
            // `lower` keeps the smaller offset of each partition.
            super::lease::lower(&mut start, &queue.start);
        }
        start
    }

    /// Drops the waiting writes of these partitions, which the task has lost.
    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        for queue in self.queues.values_mut() {
            queue.writes.retain(|(record, _)| !partitions.contains(&record.origin.partition));
            queue.start.retain(|partition, _| !partitions.contains(partition));
        }
        self.queues.retain(|_, queue| !queue.writes.is_empty());
    }

    /// The time until the next retry, or `None` if no write waits.
    pub(super) fn wake_after(&self) -> Option<Duration> {
        self.retry_at.filter(|_| !self.is_empty()).map(|at| at.saturating_duration_since(Instant::now()))
    }

    fn is_full(&self) -> bool {
        let sizes =
            self.queues.values().flat_map(|queue| &queue.writes).map(|(_, write)| write.statement.as_bytes().len());
        sizes.clone().count() > MAX_WRITES || sizes.sum::<usize>() > MAX_BYTES
    }

    /// Retries the writes if that is due. It rejects those that have waited for `duplicate.key.timeout.ms`
    /// (`DUPLICATE_TIMEOUT`), or all that still fail if the queues exceed their limits.
    pub(super) async fn retry(&mut self, round: &mut Round<'_>) -> Result<()> {
        // A retry is due early if the queues exceed their limits.
        if self.wake_after().is_none_or(|wait| !wait.is_zero() && !self.is_full()) {
            return Ok(());
        }

        let began = Instant::now();
        self.retry_each(round).await?;
        // The pause is at least as long as this round of retries, so that they take at most half of the task's time.
        let interval = RETRY_INTERVAL.max(began.elapsed());

        // A write that has waited for long enough may be part of an exchange of unique values between documents, so its
        // document is deleted to free its values. Full queues are about to be rejected, so they try that at once.
        let is_full = self.is_full();
        for ((namespace, _), queue) in &mut self.queues {
            if !queue.has_yielded && (is_full || queue.since.elapsed() >= YIELD_TIME) {
                queue.make_way(round, namespace).await?;
                queue.has_yielded = true;
            }
        }

        // A deleted document has an `undo`. While there is one, the retries continue for `YIELD_TIME`, in which another
        // task can take the freed values too.
        let end = Instant::now() + YIELD_TIME;
        while self.queues.values().any(|queue| queue.undo.is_some() && !queue.writes.is_empty()) && Instant::now() < end
        {
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.retry_each(round).await?;
        }

        // The documents that are still absent are restored, and the overdue writes are rejected.
        let is_full = self.is_full();
        for ((namespace, _), queue) in &mut self.queues {
            if let Some(undo) = &queue.undo {
                // The server rejects this if another document has taken the former value. That is ignored, because the
                // exchange is then under way, and the waiting replacement creates the document again.
                round.commands.send_one(&queue.route, namespace, undo, round.records).await?;
                queue.undo = None;
            }
            let is_late = is_full || queue.since.elapsed() >= queue.route.config.millis(DUPLICATE_TIMEOUT);
            while is_late && !queue.writes.is_empty() {
                let remedy = format!(
                    "no other record has freed the value. Drop the index from the copy, raise `{DUPLICATE_TIMEOUT}`, or \
                     give update events whole documents with `change.stream.full.document=updateLookup`"
                );
                queue.reject_first(round, Error::data(format!("{}; {remedy}", queue.error)));
                // The document's later writes may succeed without the rejected one.
                queue.retry(round, namespace).await?;
            }
        }

        self.queues.retain(|_, queue| !queue.writes.is_empty());
        self.retry_at = Some(Instant::now() + interval);
        Ok(())
    }

    async fn retry_each(&mut self, round: &mut Round<'_>) -> Result<()> {
        for ((namespace, _), queue) in &mut self.queues {
            queue.retry(round, namespace).await?;
        }
        Ok(())
    }
}
