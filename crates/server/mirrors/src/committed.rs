//! Reads the committed keys of one partition from the copy and from the source, for `compare`. A mirror copies topics
//! from another cluster, the source, and the copy is the partition in this cluster.
//!
//! A comparison can take hours. So a failed read is repeated at the same offset, also at a new source leader.
//!
//! A step that cannot continue returns a `Stop`. `Retry` may be transient, `Blocked` lasts until an operator acts, and
//! `Fail` fails the mirrored topic.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{DefaultHasher, Hasher};
use std::time::Duration;

use batch::{BatchError, BatchView, Batches, DecompressionLimit, UnpackedRecords, walk_keys};
use metadata::image::mirror::{TopicState, key, settings_resource};
use replica_manager::partition::{Isolation, ReadRequest};
use replica_manager::peers::Address;
use tasks::Alarm;
use tokio::time::Instant;
use types::{LeaderEpoch, NO_EPOCH, Offset, SharedSort};
use wire::{Api, FetchRequest, fetch_request, fetch_response};

use super::assign::leader_of;
use super::copy::{Assigned, Stop, missed_tombstones};
use super::fetcher::{exchange, max_bytes_by_rate, records_of};
use super::source::{self, EARLIEST, LATEST, REQUEST_TIMEOUT, Source};
use super::view::MirrorState;
use super::{Mirrors, Running};

const READ_BYTES: u32 = 1 << 20;
/// The last version that names topics.
const FETCH_VERSION: i16 = 12;
const READ_COMMITTED: i8 = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// How long a fetch waits for a moment in which the fetchers do not use the byte rate.
const MAX_YIELD: Duration = Duration::from_secs(5);
/// After this time without progress, the other partitions are checked first.
const STEP_TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Copy,
    Source,
}

/// A committed record with a key.
#[derive(Clone, Copy)]
pub(super) struct Keyed {
    pub(super) offset: Offset,
    pub(super) key_hash: u64,
    pub(super) has_value: bool,
    pub(super) is_transactional: bool,
}

/// A position in one side's log.
pub(super) struct Reader {
    side: Side,
    records: VecDeque<Keyed>,
    /// The offset of the next read.
    next: Offset,
}

impl Reader {
    pub(super) fn new(side: Side, next: Offset) -> Reader {
        Reader { side, records: VecDeque::new(), next }
    }

    /// Removes the first record if it has this offset, and returns whether it did.
    pub(super) fn take(&mut self, offset: Offset) -> bool {
        self.records.front().is_some_and(|record| record.offset == offset) && self.records.pop_front().is_some()
    }

    pub(super) fn skip_to(&mut self, offset: Offset) {
        self.records.drain(..self.records.partition_point(|record| record.offset < offset));
        self.next = self.next.max(offset);
    }

    /// Adds the result of a `read_committed` read at `next`.
    /// `aborted` has the producer id and the first offset of each aborted transaction.
    fn add(&mut self, bytes: &[u8], aborted: Vec<(i64, Offset)>) -> Result<(), Stop> {
        match tasks::block_in_place(|| decode(bytes, aborted, self.next)) {
            Ok((records, next)) if next > self.next => (self.records, self.next) = (records, next),
            Ok(_) => return Err(retry(format!("a read at offset {} returned no batch", self.next))),
            Err(error) => return Err(retry(format!("cannot decode the batches at offset {}: {error}", self.next))),
        }
        Ok(())
    }
}

/// Returns the committed records with a key from the offset `from` on, and the offset after the last complete batch.
/// `aborted` has the producer id and the first offset of each aborted transaction.
fn decode(
    bytes: &[u8],
    mut aborted: Vec<(i64, Offset)>,
    from: Offset,
) -> Result<(VecDeque<Keyed>, Offset), BatchError> {
    // `shared_sort_by_key` is a stable `sort_by_key` that generates less machine code.
    aborted.shared_sort_by_key(|(_, first_offset)| *first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let mut aborting = BTreeSet::new();
    let mut buffer = UnpackedRecords::default();
    let mut records = VecDeque::new();
    let mut next = from;

    // The size limit of a read can truncate the last batch. `stored` also accepts the record formats 0 and 1.
    for batch in Batches::stored(bytes).take_while(|batch| !matches!(batch, Err(BatchError::Incomplete { .. }))) {
        let batch = batch?;
        batch.check_crc()?;
        next = batch.next_offset().max(next);
        let limit = DecompressionLimit::for_stored(batch.bytes().len());
        // A message of format 0 or 1 is converted to a batch of format 2. `upgraded` is `None` if it has that format.
        let upgraded = batch.upgraded(limit)?;
        let batch = upgraded.as_deref().map_or(Ok(batch), BatchView::parse)?;

        // As in a `read_committed` consumer: a producer's batches are aborted from the transaction's start to its
        // marker.
        while let Some((producer, _)) = aborted.next_if(|(_, first_offset)| *first_offset <= batch.last_offset()) {
            aborting.insert(producer);
        }

        let is_transactional = batch.is_transactional();
        if batch.is_control() {
            aborting.remove(&batch.producer_id());
        } else if batch.count() > 0 && !(is_transactional && aborting.contains(&batch.producer_id())) {
            // The count is checked because compaction can leave a batch without records. `buffer.of` decompresses the
            // records, up to `limit`, and `walk_keys` visits each.
            walk_keys(batch.header(), buffer.of(&batch, limit)?, |record, _| {
                let offset = record.offset;
                let has_value = record.has_value;
                let mut hasher = DefaultHasher::new();
                // The first batch may start before `from`.
                if let Some(key) = record.key.filter(|_| offset >= from) {
                    hasher.write(key);
                    records.push_back(Keyed { offset, key_hash: hasher.finish(), has_value, is_transactional });
                }
            })?;
        }
    }
    Ok((records, next))
}

fn retry(error: impl ToString) -> Stop {
    Stop::Retry(error.to_string().into())
}

/// Both sides of a partition.
pub(super) struct Logs<'a> {
    mirrors: &'a Mirrors,
    running: &'a Running,
    source: &'a mut Source,
    /// The mirrored partition in this cluster, with its progress.
    /// Its `key` is the topic's name and the partition's number.
    copy: &'a Assigned,
    /// The address and the leader epoch of the partition's leader at the source.
    leader: (Address, LeaderEpoch),
    source_start: Offset,
}

impl<'a> Logs<'a> {
    /// Finds the partition's leader at the source. Fails if this broker has stopped copying the partition.
    pub(super) async fn open(
        mirrors: &'a Mirrors,
        running: &'a Running,
        source: &'a mut Source,
        copy: &'a Assigned,
    ) -> Result<Logs<'a>, Stop> {
        // This is a placeholder until `find_source` has found the leader.
        let leader = (source.any.clone(), NO_EPOCH);
        let mut logs = Logs { mirrors, running, source, copy, leader, source_start: 0 };
        logs.check_active()?;
        logs.find_source().await?;
        Ok(logs)
    }

    /// The reader's first record, if it is before `end`. Skips the offsets that retention has deleted on either side.
    pub(super) async fn peek(&mut self, reader: &mut Reader, end: Offset) -> Result<Option<Keyed>, Stop> {
        let mut failing_since = None;
        while reader.records.is_empty() {
            reader.skip_to(self.start());
            if reader.next >= end {
                break;
            }
            // A repeated read keeps the time of its first attempt, from which the timeouts count.
            let started = failing_since.take().unwrap_or_else(tasks::now);
            let side = reader.side;
            let read = if side == Side::Copy { self.read_copy(reader).await } else { self.read_source(reader).await };
            let must_repeat = self.recover(read, started).await?.is_none();
            failing_since = must_repeat.then_some(started);
        }
        Ok(reader.records.front().copied().filter(|record| record.offset < end))
    }

    pub(super) async fn pop(&mut self, reader: &mut Reader, end: Offset) -> Result<Option<Keyed>, Stop> {
        Ok(self.peek(reader, end).await?.and_then(|_| reader.records.pop_front()))
    }

    /// Waits until the copy has caught up with the source. For each record that the source has compacted away so far,
    /// the copy then has a later one with its key (a successor), unless it has missed a tombstone. Returns the copy's
    /// last stable offset.
    pub(super) async fn catch_up(&mut self) -> Result<Offset, Stop> {
        let started = tasks::now();
        loop {
            let result = self.try_catch_up(started + STEP_TIMEOUT).await;
            if let Some(stable) = self.recover(result, started).await? {
                return Ok(stable);
            }
        }
    }

    /// One attempt of `catch_up`.
    async fn try_catch_up(&mut self, deadline: Instant) -> Result<Offset, Stop> {
        let partition = &self.copy.partition;
        // A gap is a range that the source compacted before it was copied. The fetcher counts the responses with one.
        let gap_count = self.copy.progress.lock().gaps.count;
        // A fetch of zero bytes returns only the source's offsets.
        let source = self.fetch(partition.log_end(), 0).await?;
        // The high watermark of that response may be older than its last stable offset.
        let end = self.source_offset(LATEST).await?.max(source.last_stable_offset);
        while partition.high_watermark() < end {
            self.check_active()?;
            if tasks::now() > deadline {
                return Err(retry("the copy has not caught up"));
            }
            tasks::sleep(POLL_INTERVAL).await;
        }

        // The successors of a new gap's records may be beyond that end offset.
        if self.copy.progress.lock().gaps.count != gap_count {
            return Err(retry("the source still compacts records before they are copied"));
        }

        // This read returns no records, only offsets. Unlike `last_stable_offset`, it cannot see the new high watermark
        // with an older last stable offset.
        let max_bytes = 0;
        let min_one_batch = false;
        let read = partition.log().read(partition.log_end(), max_bytes, min_one_batch, storage::Isolation::LastStable);
        let stable = read.map_err(retry)?.last_stable_offset;
        self.check_active()?;
        // The copy has caught up, so a transaction that is open only here has lost its marker at the source.
        if (source.log_start_offset..source.last_stable_offset).contains(&stable) {
            // This error fails the topic, because the copy may keep values that the source has deleted or aborted.
            return Err(missed_tombstones(&format!("only the source has ended the transaction at offset {stable}")));
        }
        Ok(stable)
    }

    /// The first offset that retention has deleted on neither side.
    fn start(&self) -> Offset {
        self.source_start.max(self.copy.partition.log_start())
    }

    /// Handles the result of a step that was first tried at `started`. Returns `None` if it must be repeated.
    async fn recover<T>(&mut self, result: Result<T, Stop>, started: Instant) -> Result<Option<T>, Stop> {
        self.check_active()?;
        let elapsed = tasks::now() - started;
        // `gaps.error` is reported to the operator, so a transient error is stored only once it has lasted.
        self.copy.progress.lock().gaps.error = match &result {
            Err(Stop::Retry(error)) if elapsed > REQUEST_TIMEOUT => Some(error.clone()),
            Err(Stop::Blocked(error)) => Some(error.clone()),
            _ => None,
        };
        if !matches!(result, Err(Stop::Retry(_) | Stop::Blocked(_))) || elapsed > STEP_TIMEOUT {
            return result.map(Some);
        }
        // The backoff grows with the time for which the step has failed.
        tasks::sleep(elapsed.clamp(POLL_INTERVAL, MAX_BACKOFF)).await;
        // The source's leader may have changed. A transient error of this lookup is left to the next attempt.
        match self.find_source().await {
            Err(stop @ Stop::Fail(_)) => Err(stop),
            _ => Ok(None),
        }
    }

    /// Fails unless the mirror runs, the topic is being copied, and this broker leads in the same leader epoch.
    fn check_active(&self) -> Result<(), Stop> {
        let image = self.mirrors.image();
        let resource = settings_resource(&self.running.name);
        let is_active = image
            .config(&resource, key::STATE)
            .is_some_and(|state| MirrorState::named(state.as_str()) == MirrorState::Active)
            && image.mirrored_topic(&self.copy.key.0).is_some_and(|topic| topic.state() == TopicState::Mirroring)
            && self.copy.partition.check_leader(self.copy.epoch).is_ok();
        if is_active { Ok(()) } else { Err(retry("a pause or a change of leader has interrupted the check")) }
    }

    /// Refreshes the partition's leader and log start offset at the source.
    async fn find_source(&mut self) -> Result<(), Stop> {
        let mut topics = self.source.metadata(Some(std::slice::from_ref(&self.copy.key.0))).await?;
        // `leader_of` finds a partition by its index.
        for topic in topics.values_mut() {
            topic.partitions.shared_sort_by_key(|partition| partition.partition_index);
        }
        self.leader = leader_of(self.copy, self.source, &topics)?;
        self.source_start = self.source_offset(EARLIEST).await?.max(self.source_start);
        Ok(())
    }

    async fn source_offset(&mut self, timestamp: i64) -> Result<Offset, Stop> {
        let partitions = [(self.copy.key.clone(), self.leader.1)];
        let mut offsets = self.source.list_offsets(&self.leader.0, &partitions, timestamp).await?;
        offsets.remove(&self.copy.key).ok_or_else(|| retry("the source did not return its offsets"))
    }

    /// Counts fetched bytes against `bytes.per.second`. Returns the time until the earlier ones are paid for.
    fn charge(&self, bytes: usize) -> Duration {
        match self.source.settings.bytes_per_second {
            0 => Duration::ZERO,
            rate => self.running.pace.reserve(bytes as u64, rate as f64, self.mirrors.parts.logs.clock.monotonic()),
        }
    }

    /// Fills the reader with the next records of the source.
    async fn read_source(&mut self, reader: &mut Reader) -> Result<(), Stop> {
        // Charging zero bytes only queries how long the rate limiter, which the fetchers share, is still in debt.
        // The fetchers come first, because their lag causes further gaps.
        let deadline = tasks::now() + MAX_YIELD;
        while tasks::now() < deadline
            && let owed = self.charge(0)
            && owed > POLL_INTERVAL
        {
            tasks::sleep(owed).await;
        }

        // A response may use a quarter of a second of `bytes.per.second`.
        let max_bytes = max_bytes_by_rate(&self.source.settings).clamp(1, READ_BYTES.into());
        let fetched = self.fetch(reader.next, max_bytes as i32).await?;
        let aborted = fetched
            .aborted_transactions
            .iter()
            .flatten()
            .map(|transaction| (transaction.producer_id, transaction.first_offset));
        reader.add(records_of(&fetched), aborted.collect())
    }

    /// Sends one `read_committed` fetch to the source's leader.
    /// With a limit of zero, the source responds at once.
    async fn fetch(&mut self, offset: Offset, max_bytes: i32) -> Result<fetch_response::Partition, Stop> {
        let (address, epoch) = self.leader.clone();
        let (topic, partition) = self.copy.key.clone();
        let partitions = vec![fetch_request::Partition {
            partition,
            current_leader_epoch: epoch,
            fetch_offset: offset,
            partition_max_bytes: max_bytes,
            ..Default::default()
        }];
        let request = FetchRequest {
            // The source waits for half of the timeout, so that its response arrives in time.
            max_wait_ms: if max_bytes == 0 { 0 } else { REQUEST_TIMEOUT.as_millis() as i32 / 2 },
            min_bytes: 1,
            isolation_level: READ_COMMITTED,
            topics: vec![fetch_request::Topic { topic, partitions, ..Default::default() }],
            ..Default::default()
        };

        let mut connection = self.source.connect(&address).await?;
        let failure = |error| source::failure(&address, &error);
        let version = connection.version(Api::Fetch).map_err(failure)?.min(FETCH_VERSION);
        // The `Alarm` is the timer that detects a silent source.
        let response = exchange(&mut connection, version, &request, &Alarm::default()).await.map_err(failure)?;
        // The connection is kept for the next request.
        self.source.release(&address, connection);

        // The text names the ACL that the error message requests after an authorization failure.
        source::check(response.error_code, "Read on the topic")?;
        tasks::sleep(tasks::millis(response.throttle_time_ms)).await;
        let fetched = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
        // A throttled response has no partitions.
        let fetched = fetched.ok_or_else(|| retry("the source has throttled the fetch"))?;
        source::check(fetched.error_code, "Read on the topic")?;
        // The delay is ignored here, because `read_source` waits before its next fetch.
        self.charge(records_of(&fetched).len());
        Ok(fetched)
    }

    /// Fills the reader with the next records of the local log, or moves it past offsets that have none.
    async fn read_copy(&mut self, reader: &mut Reader) -> Result<(), Stop> {
        let partition = &self.copy.partition;
        let from = reader.next;
        let deadline = tasks::now() + REQUEST_TIMEOUT;
        let request = ReadRequest {
            offset: from,
            max_bytes: READ_BYTES,
            at_least_one: true,
            isolation: Isolation::Committed,
            current_leader_epoch: self.copy.epoch,
            last_fetched_epoch: NO_EPOCH,
            allows_follower: false,
            is_estimate: false,
        };
        // Lets a shutdown cancel a long scan.
        tasks::sleep(Duration::from_millis(1)).await;

        let (data, aborted) = loop {
            let was_remote = partition.is_remote(from);
            let read = partition.read(&request).map_err(|error| retry(format!("cannot read the copy: {error:?}")))?;
            match read.data {
                Some(data) => break (data, read.aborted.unwrap_or_default()),
                // A local read without data shows that no record is left below the last stable offset. A read from the
                // object store may only be waiting for its download, so it is repeated.
                None if !was_remote && !partition.is_remote(from) && from < read.last_stable_offset => {
                    reader.next = read.last_stable_offset;
                    return Ok(());
                }
                None if tasks::now() > deadline => return Err(retry(format!("cannot read the copy at offset {from}"))),
                None => tasks::sleep(POLL_INTERVAL).await,
            }
        };
        reader.add(&tasks::block_in_place(|| data.read()).map_err(retry)?, aborted)
    }
}
