//! Fetches partitions from one source broker, as a `read_uncommitted` consumer in a fetch session.
//!
//! Each partition has a `Cursor`, which checks and appends its batches. A gap is a range of offsets that the source
//! compacted before it was copied. The batches after one wait until a mark in the metadata log records it.
//!
//! `assign` is the task that gives the partitions to the fetchers. A partition's `key` is its topic name and number.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use foldhash::HashMap;
use replica_manager::peers::{Address, Connection, PeerError};
use replication::{FetchSession, SessionFetch};
use tasks::Alarm;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use types::{ErrorCode, NO_EPOCH, Str, Uuid};
use wire::fetch_request::{ForgottenTopicsData, Partition, Topic};
use wire::{Api, FetchRequest, FetchResponse, Records, fetch_response};

use super::copy::{Assigned, Cursor, Round, Stop};
use super::settings::MirrorSettings;
use super::source::{self, EARLIEST, LATEST, REQUEST_TIMEOUT, Source};
use super::view::is_paused;
use super::{Mirrors, Result, Running, configs, gaps, tombstones};

const MAX_WAIT: Duration = Duration::from_millis(500);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
const CONFLICT_BACKOFF: Duration = Duration::from_millis(50);
/// The limits of one response. The source exceeds them for a single batch that is larger.
const MAX_BYTES: i64 = 16 << 20;
const MAX_PARTITION_BYTES: i32 = 4 << 20;
/// After a longer pause, a topic that is fetched by name may be another one.
const MAX_UNVERIFIED_PAUSE: Duration = Duration::from_secs(30);
/// The first versions of Fetch with `last_fetched_epoch`, and with topic ids in place of names.
const LAST_EPOCH_SINCE: i16 = 12;
const TOPIC_IDS_SINCE: i16 = 13;

pub(super) struct Fetcher {
    mirrors: Arc<Mirrors>,
    running: Arc<Running>,
    source: Source,
    address: Address,
    /// In the order of their keys. The session names them by index.
    cursors: Vec<Cursor>,
    /// The topics' names by their ids at the source. The id is zero if the source has none.
    names: HashMap<Uuid, Str>,
    session: FetchSession<usize>,
    /// Makes `assign` read the source's metadata again.
    trouble: Arc<Notify>,
    /// The memory for responses, which all fetchers of this broker divide equally.
    memory_bytes: i64,
    /// The number of full fetches so far, by which their partitions are rotated.
    fetches: usize,
    /// The partitions of the last response that wait for [`gaps::mark`].
    unmarked: Vec<Assigned>,
    /// When the partitions that responses leave out are next confirmed as unchanged.
    confirm_at: Duration,
}

impl Drop for Fetcher {
    fn drop(&mut self) {
        self.mirrors.fetchers.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Fetcher {
    pub(super) fn new(
        mirrors: &Arc<Mirrors>,
        running: &Arc<Running>,
        source: Source,
        address: Address,
        partitions: &[Assigned],
        trouble: &Arc<Notify>,
    ) -> Fetcher {
        mirrors.fetchers.fetch_add(1, Ordering::Relaxed);
        Fetcher {
            mirrors: mirrors.clone(),
            running: running.clone(),
            source,
            address,
            cursors: partitions.iter().cloned().map(Cursor::new).collect(),
            names: partitions.iter().map(|partition| (partition.source_topic_id, partition.key.0.clone())).collect(),
            session: FetchSession::default(),
            trouble: trouble.clone(),
            memory_bytes: mirrors.parts.logs.settings.get_long("vltava.mirror.memory.bytes"),
            fetches: 0,
            unmarked: Vec::new(),
            confirm_at: Duration::ZERO,
        }
    }

    /// Fetches until an error that concerns all partitions. `assign` then starts a new fetcher with fresh metadata.
    pub(super) async fn run(mut self, ended: CancellationToken) {
        let Err(error) = self.keep_fetching().await;
        let stop = Stop::from(error);
        for cursor in self.cursors.iter() {
            cursor.assigned.note(&stop);
        }
        ended.cancel();
        self.trouble.notify_one();
    }

    fn now(&self) -> Duration {
        self.mirrors.parts.logs.clock.monotonic()
    }

    /// Lowers each partition's tombstone retention to the source's current `delete.retention.ms`.
    /// The source may have begun to remove tombstones earlier while nothing was copied.
    async fn read_tombstone_retention(&mut self) -> Result<()> {
        let mut names: Vec<Str> = self.cursors.iter().map(|cursor| cursor.assigned.key.0.clone()).collect();
        names.dedup();
        // `configs::read` sends its requests to `source.any`.
        self.source.any = self.address.clone();
        let found = configs::read(&mut self.source, &names).await?;
        for Cursor { assigned, .. } in &mut self.cursors {
            // A topic whose configs cannot be read keeps the retention that the mirror has stored.
            let Some(Ok(configs)) = found.get(&assigned.key.0) else { continue };
            let current = tombstones::configured_ms(configs);
            assigned.tombstone_ms = assigned.tombstone_ms.into_iter().chain(current).min();
        }
        Ok(())
    }

    /// Connects, and then fetches and appends until an error that concerns all partitions.
    async fn keep_fetching(&mut self) -> Result<Infallible> {
        self.read_tombstone_retention().await?;
        let mut connection = self.source.connect(&self.address).await?;
        // The alarm is the timer with which `exchange` detects a source that sends no bytes. All fetches reuse it.
        let alarm = Alarm::default();
        let newest = connection.version(Api::Fetch).map_err(|error| source::failure(&self.address, &error))?;
        // Without topic ids at the source, only the versions that name topics work.
        let version = if self.names.contains_key(&Uuid::ZERO) { newest.min(TOPIC_IDS_SINCE - 1) } else { newest };
        self.reset_all();
        let mut responded_at = self.now();

        loop {
            let now = self.now();
            // After `reset_all`, each cursor fetches its last copied batch again and compares it. Without topic ids,
            // only that detects a topic that was deleted and created again during a long pause.
            if version < TOPIC_IDS_SINCE && now - responded_at > MAX_UNVERIFIED_PAUSE {
                self.reset_all();
            }
            // There is no fetch while every partition has failed or backs off after an error.
            let Some(fetch) = self.session.next_fetch(now) else {
                tasks::sleep(self.session.deadline().map_or(MAX_BACKOFF, |due| due.saturating_sub(now))).await;
                continue;
            };

            // A connection whose SASL session is about to end is replaced.
            if connection.is_expiring() {
                connection = self.source.connect(&self.address).await?;
            }
            let request = self.request(fetch, version, now);
            // The response shows the source's state as of this time or later, so the cursors date their progress by it.
            let sent_ms = self.mirrors.now_ms();
            let response = exchange(&mut connection, version, &request, &alarm).await;
            let response = response.map_err(|error| source::failure(&self.address, &error))?;
            responded_at = self.now();
            // The source has lost the fetch session, so a full fetch follows. The error of a full fetch, which has
            // epoch 0, is handled below.
            if response.error_code != 0 && request.session_epoch != 0 {
                self.session.reset();
                continue;
            }

            // A paused mirror must append nothing. `assign` stops this fetcher only later, because it may be waiting
            // for the source.
            if is_paused(&self.mirrors.image(), &self.running.name) {
                drop(response);
                self.mirrors.parts.logs.cluster.wait_for(|image| !is_paused(image, &self.running.name)).await;
                // The source's session counts the dropped response as delivered, so a full fetch must follow.
                self.session.reset();
                continue;
            }

            // The text names the ACL that the request needs, for the message of an authorization error.
            source::check(response.error_code, "Read on the topic")?;
            // This stores the session id and advances the session's epoch, so that the next fetch is incremental.
            self.session.accepted(response.session_id);
            let (bytes, out_of_range) = self.apply(&response, sent_ms);
            self.running.bytes.fetch_add(bytes, Ordering::Relaxed);
            // The next fetch waits for the source's quota or for the mirror's rate limit, whichever is longer.
            let pause = tasks::millis(response.throttle_time_ms).max(self.charge(&response));
            // The response's memory is released before the waits below, and an idle fetcher also frees its buffer.
            drop(response);
            if bytes == 0 {
                connection.release_buffer();
            }

            if !out_of_range.is_empty() {
                self.move_into_range(out_of_range).await?;
            }
            if !self.unmarked.is_empty() {
                self.mark_gaps().await?;
            }
            if !pause.is_zero() {
                tasks::sleep(pause).await;
            }
        }
    }

    /// Stores the marks that the partitions with a gap wait for. The next fetch returns the same batches again.
    async fn mark_gaps(&mut self) -> Result<()> {
        match gaps::mark(&self.mirrors, &self.running.name, &std::mem::take(&mut self.unmarked)).await {
            // Another change of the mirror came first. The repeated fetch finds the gap again, and retries the mark.
            Err(error) if error.code == ErrorCode::InvalidUpdateVersion => tasks::sleep(CONFLICT_BACKOFF).await,
            result => result?,
        }
        self.session.reset();
        Ok(())
    }

    /// Starts a new session, in which each partition that has not failed first compares its last batch again.
    fn reset_all(&mut self) {
        self.session.reset();
        for (index, cursor) in self.cursors.iter_mut().enumerate() {
            if !cursor.assigned.progress.lock().has_failed {
                cursor.reset();
                self.session.set(index, cursor.position());
            }
        }
    }

    /// Returns how long `bytes.per.second` delays the next fetch. Batches that were not appended count too.
    fn charge(&self, response: &FetchResponse) -> Duration {
        let partitions = response.responses.iter().flat_map(|response| &response.partitions);
        let bytes: u64 = partitions.map(|partition| records_of(partition).len() as u64).sum();
        let rate = self.source.settings.bytes_per_second as f64;
        if rate == 0.0 || bytes == 0 {
            return Duration::ZERO;
        }
        self.running.pace.reserve(bytes, rate, self.now())
    }

    /// Builds the request for the session's next fetch, whose partitions are indexes into `cursors`.
    fn request(&mut self, mut fetch: SessionFetch<usize>, version: i16, now: Duration) -> FetchRequest {
        // Without a session, the first partitions would fill every response, so their order rotates.
        if fetch.session_epoch == 0 {
            let first = self.fetches % fetch.partitions.len().max(1);
            fetch.partitions.rotate_left(first);
            self.fetches = self.fetches.wrapping_add(1);
        }

        let assigned_at = |index: usize| &self.cursors[index].assigned;
        let topics =
            fetch.partitions.chunk_by(|a, b| assigned_at(a.0).key.0 == assigned_at(b.0).key.0).map(|of_topic| {
                let partitions = of_topic.iter().map(|(index, position)| Partition {
                    partition: assigned_at(*index).key.1,
                    current_leader_epoch: position.leader_epoch,
                    fetch_offset: position.fetch_offset,
                    last_fetched_epoch: if version >= LAST_EPOCH_SINCE {
                        position.last_fetched_epoch
                    } else {
                        NO_EPOCH
                    },
                    partition_max_bytes: MAX_PARTITION_BYTES,
                    ..Default::default()
                });
                let first = assigned_at(of_topic[0].0);
                Topic {
                    topic: first.key.0.clone(),
                    topic_id: first.source_topic_id,
                    partitions: partitions.collect(),
                    ..Default::default()
                }
            });

        let forgotten = fetch.forgotten.iter().map(|index| assigned_at(*index)).map(|assigned| ForgottenTopicsData {
            topic: assigned.key.0.clone(),
            topic_id: assigned.source_topic_id,
            partitions: vec![assigned.key.1],
            ..Default::default()
        });

        let by_memory = self.memory_bytes / self.mirrors.fetchers.load(Ordering::Relaxed).max(1) as i64;
        let by_rate = max_bytes_by_rate(&self.source.settings);
        // The response must arrive by the time at which a partition's backoff ends.
        let max_wait = self.session.deadline().map_or(MAX_WAIT, |due| due.saturating_sub(now).min(MAX_WAIT));
        FetchRequest {
            max_wait_ms: max_wait.as_millis().max(1) as i32,
            min_bytes: 1,
            max_bytes: by_memory.min(by_rate).clamp(1, MAX_BYTES) as i32,
            session_id: fetch.session_id,
            session_epoch: fetch.session_epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            ..Default::default()
        }
    }

    /// Appends the batches of a response to a request that was sent at `sent_ms`.
    /// Returns the appended bytes, and the partitions whose offsets are out of range.
    fn apply(&mut self, response: &FetchResponse, sent_ms: i64) -> (u64, Vec<usize>) {
        let settings = self.source.settings.clone();
        let mirrors = self.mirrors.clone();
        let round = Round { settings: &settings, directories: &mirrors.parts.logs.directories, sent_ms };
        let mut bytes = 0;
        let mut out_of_range = Vec::new();
        for topic in &response.responses {
            // A response in a version with topic ids has no names.
            let name =
                self.names.get(&topic.topic_id).filter(|_| topic.topic.is_empty()).unwrap_or(&topic.topic).clone();
            for fetched in &topic.partitions {
                let wanted = (&name, fetched.partition_index);
                let found = self
                    .cursors
                    .binary_search_by(|cursor| (&cursor.assigned.key.0, cursor.assigned.key.1).cmp(&wanted));
                let Ok(index) = found else { continue };
                if fetched.error_code == ErrorCode::OffsetOutOfRange.code() {
                    out_of_range.push(index);
                    continue;
                }

                let result = self.cursors[index].apply(&round, fetched);
                if std::mem::take(&mut self.cursors[index].needs_mark) {
                    self.unmarked.push(self.cursors[index].assigned.clone());
                }
                // The source has deleted these offsets before they were copied. Another task stores their count.
                if let Some(count) = self.cursors[index].skipped.take() {
                    self.running.skipped.add((name.clone(), self.cursors[index].assigned.topic.id()), count);
                }
                self.note_result(index, result.map(|appended| bytes += appended as u64));
            }
        }

        // A session leaves out the unchanged partitions, so their absence confirms the source's last offsets. A
        // throttled response proves nothing, because it is empty whatever the source has. A cursor that is out of
        // range still has outdated offsets, until `move_into_range` clears them.
        if self.now() >= self.confirm_at && response.throttle_time_ms == 0 && out_of_range.is_empty() {
            for cursor in self.cursors.iter_mut() {
                cursor.confirm(&round);
            }
            self.confirm_at = self.now() + MAX_WAIT;
        }
        (bytes, out_of_range)
    }

    /// Handles OFFSET_OUT_OF_RANGE for these cursors, with the source's start and end offsets.
    async fn move_into_range(&mut self, mut indexes: Vec<usize>) -> Result<()> {
        // ListOffsets needs the partitions of a topic next to each other.
        indexes.sort_unstable();
        let partitions: Vec<_> = indexes
            .iter()
            .map(|index| &self.cursors[*index].assigned)
            .map(|assigned| (assigned.key.clone(), assigned.source_epoch))
            .collect();
        let starts = self.source.list_offsets(&self.address, &partitions, EARLIEST).await?;
        let ends = self.source.list_offsets(&self.address, &partitions, LATEST).await?;
        for (index, (key, _)) in indexes.into_iter().zip(partitions) {
            let result = match starts.get(&key).zip(ends.get(&key)) {
                Some((start, end)) => self.cursors[index].move_into_range(*start, *end),
                None => Err(Stop::Retry("the source did not return its offsets".into())),
            };
            self.note_result(index, result);
        }
        // A full fetch returns each partition, also one that has no records.
        self.session.reset();
        Ok(())
    }

    /// Updates the session after one partition's result. After an error, the partition backs off or leaves the session,
    /// and the source's metadata is read again.
    fn note_result(&mut self, index: usize, result: std::result::Result<(), Stop>) {
        let Err(stop) = result else { return self.session.set(index, self.cursors[index].position()) };

        let now = self.now();
        let cursor = &mut self.cursors[index];
        cursor.assigned.note(&stop);
        cursor.reset();
        match stop {
            // `Blocked` lasts until an operator acts, usually at the source, and only another attempt shows when that
            // has happened.
            Stop::Retry(_) | Stop::Blocked(_) => drop(self.session.delay(&index, cursor.position(), MAX_BACKOFF, now)),
            Stop::Fail(_) => self.session.remove(&index),
        }
        self.trouble.notify_one();
    }
}

/// A response may use a quarter of a second of `bytes.per.second`.
pub(super) fn max_bytes_by_rate(settings: &MirrorSettings) -> i64 {
    Some(settings.bytes_per_second).filter(|rate| *rate > 0).map_or(MAX_BYTES, |rate| rate / 4)
}

pub(super) fn records_of(fetched: &fetch_response::Partition) -> &[u8] {
    match &fetched.records {
        Some(Records::Bytes(records)) => records,
        _ => &[],
    }
}

/// Sends a fetch, and receives its response. A large response may take longer than the timeout while bytes keep
/// arriving. `alarm` is the timer for that.
pub(super) async fn exchange(
    connection: &mut Connection,
    version: i16,
    request: &FetchRequest,
    alarm: &Alarm,
) -> std::result::Result<FetchResponse, PeerError> {
    tasks::timeout(REQUEST_TIMEOUT, connection.send(version, request)).await.ok_or(PeerError::TimedOut)??;
    connection.receive_unless_silent::<FetchRequest>(version, REQUEST_TIMEOUT, alarm).await
}
