//! Fetches of remote records. A fetch never waits here: it gets what is in the cache, and otherwise a task does the
//! read, keeps the result and wakes the partition's waiters. So the other partitions of a fetch are not delayed, and a
//! reader makes progress even if its chunks are evicted at once.
//!
//! A replica's *chain* is the remote part of its log: a sorted list of pieces, each a range of offsets in one remote
//! segment. `covered_from` returns the first offset at or after its argument that no piece has.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use batch::{Batches, HEADER_LENGTH};
use bytes::Bytes;
use observe::RateLimitedLog;
use parking_lot::Mutex;
use replica_manager::partition::{Found, Isolation, Partition, ReadRequest, RemoteRead, RemoteReads, Tiered};
use tasks::BoxFuture;
use tiering::PartitionKey;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::Instant;
use types::{ErrorCode, LeaderEpoch, Offset, TimestampMs};

use super::{Access, Cursor, Remote, RemoteError};

/// The most that a fetch gets from one partition's cached chunks.
const MAX_READ_BYTES: usize = 4 * 1024 * 1024;
/// The most that a task's read, which waits for the store, keeps for its fetch. Both limits admit one larger batch.
pub(super) const MAX_KEPT_BYTES: usize = 1024 * 1024;
/// Further fetches get an empty response.
const MAX_PENDING_READS: usize = 4_096;
/// A result waits this long for its fetch.
const RESULT_LIFETIME: Duration = Duration::from_secs(2);
/// Clients retry an error at once, so it is delayed.
pub(super) const ERROR_DELAY: Duration = Duration::from_millis(250);
/// How many ends of recent reads are remembered, in order to recognize sequential readers.
const MAX_SEQUENTIAL_READERS: usize = 256;

/// The partition, its leader epoch, the offset, and whether the reader wants only committed records.
type Key = (PartitionKey, LeaderEpoch, Offset, bool);

#[derive(Clone, Debug)]
struct Batched {
    batches: Bytes,
    /// The offset at which the next read continues.
    next_offset: Offset,
    /// The producer id and the first offset of each aborted transaction.
    aborted: Vec<(i64, Offset)>,
}

/// A finished read. Dropping it ends its task.
type Kept = (Result<Batched, ErrorCode>, oneshot::Sender<()>);

/// Where a read has ended. A read that begins there is taken for the same reader's.
#[derive(Clone, Copy, Debug)]
struct End {
    position: (PartitionKey, Offset),
    at: Instant,
    recent_bytes: usize,
}

impl End {
    /// The reader's bytes so far, which decay exponentially. At a steady rate, this is what it reads in a second.
    fn recent_bytes(&self, now: Instant) -> usize {
        let seconds = now.saturating_duration_since(self.at).as_secs_f64();
        (self.recent_bytes as f64 * (-seconds).exp()) as usize
    }
}

#[derive(Debug)]
pub(super) struct Fetches {
    /// The reads that a task does. The value is `None` until the read has finished.
    pending: Mutex<BTreeMap<Key, Option<Kept>>>,
    /// Where recent reads have ended, the latest first.
    ends: Mutex<VecDeque<End>>,
    /// One for each read that holds memory.
    permits: Semaphore,
}

impl Fetches {
    /// `bytes` is the memory for the results of all reads that wait for the store.
    pub(super) fn new(bytes: usize) -> Fetches {
        let permits = Semaphore::new((bytes / MAX_KEPT_BYTES).max(2));
        Fetches { pending: Mutex::default(), ends: Mutex::default(), permits }
    }

    pub(super) fn pending(&self) -> usize {
        self.pending.lock().len()
    }

    /// Waits for the right to hold one result in memory. The semaphore is never closed, so this returns `Some`.
    pub(super) async fn permit(&self) -> Option<SemaphorePermit<'_>> {
        self.permits.acquire().await.ok()
    }
}

impl RemoteReads for Remote {
    /// The offset below which this replica reads from the store. Only for a compacted topic can that be above the start
    /// of the local log.
    fn remote_end(&self, partition: &Partition) -> Offset {
        let log = partition.log();
        if !log.options().compact || !log.has_remote_only_records() {
            return partition.local_start();
        }
        // While the disk had the whole log, its cleaner may have removed tombstones whose values the store still has.
        // Below the purged offset, the local log may lack tombstones. So those offsets are read from the store, as far
        // as it has them.
        let purged = log.purged_offset().unwrap_or(0);
        if purged <= partition.local_start() {
            return partition.local_start();
        }
        // `tiered_end` is the first offset that awaits its upload, and `None` while the list of remote segments loads.
        self.tiered_end(partition).map_or(purged, |end| end.min(purged))
    }

    /// Returns a finished read or cached batches. Otherwise it starts a task for the read, and returns `Pending`.
    fn read(self: Arc<Self>, partition: &Partition, request: &ReadRequest) -> Result<RemoteRead, ErrorCode> {
        // `is_full` means that not even a batch header would fit into the response. `Pending` also stands for a read
        // that has nothing to return.
        let is_full = !request.at_least_one && (request.max_bytes as usize) < HEADER_LENGTH;
        if is_full || request.offset >= partition.readable_end(request.isolation) {
            return Ok(RemoteRead::Pending);
        }

        let key =
            (partition.key(), partition.leader_epoch(), request.offset, request.isolation == Isolation::Committed);
        let kept = match self.fetches.pending.lock().get(&key) {
            // A task is still reading at this position.
            Some(None) => return Ok(RemoteRead::Pending),
            kept => kept.and_then(Option::as_ref).map(|kept| kept.0.clone()),
        };
        let Some(result) = kept.or_else(|| self.read_cached(partition, request).map(Ok)) else {
            self.read_later(key, *request);
            return Ok(RemoteRead::Pending);
        };

        let read = result.and_then(|read| self.fit(read, request));
        // A result that does not fit stays for the next fetch. Removing it ends its task.
        if !matches!(read, Ok(RemoteRead::Pending)) {
            self.fetches.pending.lock().remove(&key);
            self.stats.fetches.count(&read);
        }
        read
    }

    fn search(
        self: Arc<Self>,
        partition: &Partition,
        timestamp: Option<TimestampMs>,
        local: Option<Found>,
    ) -> BoxFuture<'_, Result<Option<Found>, ErrorCode>> {
        Box::pin(async move { self.search_with_retries(partition, timestamp, local).await })
    }
}

impl Remote {
    /// Reads from the cache alone. Returns `None` if the read is throttled, needs a download, or fails.
    fn read_cached(self: &Arc<Self>, partition: &Partition, request: &ReadRequest) -> Option<Batched> {
        // `allowance` fails with the time to wait while the broker is above its rate limit for remote fetches.
        self.throttles.remote_fetch.allowance(self.logs.clock.monotonic()).ok()?;
        // A read that does not wait for downloads can complete in one poll, so it needs no waker.
        let waits = false;
        match pin!(self.read_batches(partition, request, waits)).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(read) => read.ok(),
            Poll::Pending => None,
        }
    }

    /// Starts a task that reads from the store and keeps the result for a later fetch. It does nothing if that read is
    /// pending already, or too many are.
    fn read_later(self: &Arc<Self>, key: Key, request: ReadRequest) {
        let mut pending = self.fetches.pending.lock();
        let is_admitted = pending.len() < MAX_PENDING_READS && !pending.contains_key(&key);
        let Some(partition) = self.replica(key.0).filter(|_| is_admitted) else { return };
        pending.insert(key, None);

        let remote = self.clone();
        self.tasks.spawn(async move {
            // The read needs the catalog, which lists the remote segments. If this wait times out, the read fails
            // with `Loading`.
            let _ = remote.catalog.loaded(key.0).await;
            let mut permit = remote.fetches.permit().await;
            while let Err(delay) = remote.throttles.remote_fetch.allowance(remote.logs.clock.monotonic()) {
                tasks::sleep(delay).await;
            }

            let waits = true;
            let read = remote.read_batches(&partition, &request, waits).await;
            if let Err(error) = &read {
                // An error holds no records, so other reads can use the memory during the delay.
                permit.take();
                tasks::sleep(ERROR_DELAY).await;
                remote.report(&partition, error);
                // The tiering task checks a missing or corrupt offset again, and reports it. It is woken only if it had
                // no such offset yet.
                let tier = Tiered::of(&partition).state();
                if error.is_loss() && tier.missing.lock().replace(request.offset).is_none() {
                    tier.changed.notify_one();
                }
            }

            let (sender, taken) = oneshot::channel();
            remote.fetches.pending.lock().insert(key, Some((read.map_err(|error| error.code()), sender)));
            partition.waiters().wake();
            // The fetch that takes the result drops `sender`. A result that no fetch takes expires.
            if tasks::timeout(RESULT_LIFETIME, taken).await.is_none() {
                remote.fetches.pending.lock().remove(&key);
            }
        });
    }

    /// Logs a read's error and records it as the broker's current problem, unless it is transient or logged elsewhere.
    pub(super) fn report(&self, partition: &Partition, error: &RemoteError) {
        static LINE: RateLimitedLog = RateLimitedLog::new();
        if error.needs_log_line() {
            self.note_problem(error);
            LINE.log(
                self.logs.clock.monotonic(),
                |left_out| tracing::warn!(%partition, %error, left_out, "cannot read remote records"),
            );
        }
    }

    /// Reads the batches for a request from the remote segments, with the aborted transactions that a `read_committed`
    /// consumer needs. Unless `waits` is set, data that is not in the cache fails with `NotCached`.
    async fn read_batches(
        self: &Arc<Self>,
        partition: &Partition,
        request: &ReadRequest,
        waits: bool,
    ) -> Result<Batched, RemoteError> {
        let key = partition.key();
        let start = request.offset;
        let mut end = partition.readable_end(request.isolation).min(self.remote_end(partition));
        let chain = self.chain(partition)?;

        // A read that starts where an earlier one has ended is sequential, and downloads ahead according to its rate.
        let previous = self.fetches.ends.lock().iter().find(|end| end.position == (key, start)).copied();
        let recent_bytes = |now| previous.map_or(0, |previous| previous.recent_bytes(now));

        let covered = chain.covered_from(start);
        if request.isolation == Isolation::Committed
            && covered < partition.local_start()
            && let Some(last) = chain.within(start..covered).last()
        {
            // Offsets between `covered` and the local log are missing. The outcome of a transaction whose marker may be
            // in that gap is unknown, which must not fail the read of the records before it. So the read ends at
            // `stable_end` from the layout (the cached indexes) of the last segment before the gap: all earlier
            // transactions have their markers in or before that segment. A read that starts at or after that offset is
            // not limited.
            let stable_end = self.layout(&Tiered::of(partition).id(), last, waits).await?.stable_end;
            end = if stable_end > start { end.min(stable_end) } else { end };
        }

        let mut cursor =
            Cursor::new(self, partition, &chain, start..end, Access { waits, reads_ahead: previous.is_some() });
        cursor.recent_bytes = recent_bytes(tasks::now());
        let batches =
            cursor.read((request.max_bytes as usize).min(if waits { MAX_KEPT_BYTES } else { MAX_READ_BYTES })).await?;
        // The cursor has moved its range past the batches, and has noted whether any of them is transactional.
        let next_offset = cursor.offsets.start;
        let has_transactions = cursor.has_transactions;
        drop(cursor);

        // The list of aborted transactions starts at the first batch, which can be after `start`. A transaction that
        // has ended in between must not be listed, because the consumer would never see its marker.
        let first =
            Batches::stored(&batches).next().and_then(Result::ok).map_or(start, |batch| batch.base_offset().max(start));
        let aborted = match has_transactions && request.isolation == Isolation::Committed {
            true => self.aborted(partition, &chain, first..next_offset, waits).await?.for_fetch(),
            false => Vec::new(),
        };

        // The throttle counts all these bytes against its rate. It is shared code with replication, which forgives a
        // part of an in-sync replica's excess.
        let is_in_sync = false;
        self.throttles.remote_fetch.record(batches.len(), is_in_sync, self.logs.clock.monotonic());
        let at = tasks::now();
        let mut ends = self.fetches.ends.lock();
        ends.truncate(MAX_SEQUENTIAL_READERS - 1);
        ends.push_front(End { position: (key, next_offset), at, recent_bytes: recent_bytes(at) + batches.len() });
        Ok(Batched { batches: batches.into(), next_offset, aborted })
    }

    /// Cuts a result to the space that the response has now.
    fn fit(
        &self,
        Batched { mut batches, next_offset, aborted }: Batched,
        request: &ReadRequest,
    ) -> Result<RemoteRead, ErrorCode> {
        // The store has no batch at these offsets, so the caller continues after them.
        if batches.is_empty() {
            return Ok(RemoteRead::GapUntil(next_offset));
        }
        if batches.len() > request.max_bytes as usize {
            let mut length = 0;
            for size in Batches::stored(&batches).map_while(Result::ok).map(|batch| batch.size()) {
                // With `at_least_one`, the first batch is sent even if it is too large.
                if length + size > request.max_bytes as usize && (length > 0 || !request.at_least_one) {
                    break;
                }
                length += size;
            }
            batches.truncate(length);
        }
        // Not even the first batch fits.
        if batches.is_empty() {
            return Ok(RemoteRead::Pending);
        }
        Ok(RemoteRead::Records(batches, aborted))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_bytes_of_a_steady_reader_are_those_of_one_second() {
        for reads_per_second in [20, 100, 2_000] {
            let mut end = End { position: ((types::Uuid::ZERO, 0), 0), at: tasks::now(), recent_bytes: 0 };
            for _ in 0..10 * reads_per_second {
                let at = end.at + Duration::from_secs(1) / reads_per_second;
                end = End { at, recent_bytes: end.recent_bytes(at) + (1 << 20), ..end };
            }
            assert!((end.recent_bytes >> 20).abs_diff(reads_per_second as usize) <= 1, "{end:?}");
            assert_eq!(end.recent_bytes(end.at + Duration::from_secs(60)), 0);
        }
    }
}
