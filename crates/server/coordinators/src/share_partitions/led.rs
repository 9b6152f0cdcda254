//! A share partition that this broker leads, as requests use it. They call the state machine under a mutex, and read
//! the log outside of it.
//!
//! The *driver* is the share partition's background task, which reads and writes the stored state and runs the timers.
//! The *window* is the limit on records in flight.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use replica_manager::partition::{Isolation, Partition, ReadData, Waiters};
use shares::coordinator::{DeletedRecords, ShareKey, SkippedRecords};
use shares::partition::{AcknowledgeError, Acknowledgements, Acquire, Acquired, Owner, SharePartition};
use state_machine::{Now, Share};
use tasks::Watched;
use tokio::sync::Notify;
use types::{ErrorCode, LeaderEpoch, Offset};

use super::group_config::{GroupConfig, dismissed_ms};
use super::metrics::Acquisitions;
use super::{SharePartitions, ShareSession, scan};

/// A successful state write lets the leader serve the fetches that arrive up to this long after the write began. A new
/// leader waits as long after it has fenced its predecessor. So a deposed leader never delivers what the new one has.
pub(super) const LEASE: Duration = Duration::from_millis(50);
/// The leader is not notified of an offset reset. A fetch has the stored state read again if no read or write has begun
/// for this long.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// One group's share partition in a partition that this broker leads.
pub struct LedPartition {
    pub(super) shares: Arc<SharePartitions>,
    pub(super) key: ShareKey,
    pub partition: Arc<Partition>,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) state: Mutex<State>,
    /// The number of the last complete write, and the error with which the share partition was closed.
    pub(super) progress: Watched<(u64, Option<ErrorCode>)>,
    /// Parked fetches. They also wait for the partition itself.
    pub waiters: Waiters,
    pub(super) writer: Notify,
    pub(super) timer: Notify,
    pub(super) archiver: Notify,
    /// Its charge to `vltava.share.memory.bytes`, without the in-flight records.
    _memory: Share,
}

pub(super) struct State {
    /// `None` until it is loaded, and after it is closed.
    pub(super) machine: Option<SharePartition>,
    pub(super) closed: Option<ErrorCode>,
    pub(super) config: GroupConfig,
    pub(super) attachments: usize,
    /// Each new session has the stored state read again, because the leader is not notified of an offset reset.
    pub(super) reads_requested: u64,
    pub(super) reads_done: u64,
    /// When the stored state was last checked for a reset, and the read that all sessions wait for.
    pub(super) checked: Duration,
    recheck: u64,
    /// When the last write began, and when the lease from the last successful one ends.
    pub(super) write_began: Option<Duration>,
    pub(super) lease_end: Duration,
    pub(super) timer_due: Duration,
    /// The next offset to deliver, as parked fetches last saw it.
    offered: Option<Offset>,
    /// A parked fetch waits for the lease.
    pub(super) is_lease_awaited: bool,
    pub(super) acquisitions: Acquisitions,
    /// The records that were deleted before the group had finished them. Each write includes this count, so it is
    /// stored together with the start offset that passes those records.
    pub(super) deleted: Option<DeletedRecords>,
    /// The same for the records that were skipped at the delivery limit.
    pub(super) skipped: Option<SkippedRecords>,
    /// The end of the full window, and since when the health checks have found it there.
    pub(super) blocked: Option<(Offset, Duration)>,
    /// The charge for the in-flight records.
    memory: Share,
}

/// A session's use of a share partition, which stays loaded while it has one.
pub struct Attachment {
    pub led: Arc<LedPartition>,
    /// The read of the stored state that must be done before the session gets records.
    read: u64,
}

/// What a fetch may still take.
#[derive(Clone, Copy, Debug)]
pub struct FetchLimits {
    pub max_records: i64,
    pub batch_size: i64,
    /// The acquire mode is `record_limit`, and not `batch_optimized`.
    pub is_exact: bool,
    pub max_bytes: u32,
    /// The first batch may exceed `max_bytes`.
    pub at_least_one: bool,
    /// When the request arrived, or last woke up after it had found no records.
    pub arrived: Duration,
}

/// Whole log batches, and the offsets in them that the member has acquired.
pub struct Delivery {
    pub data: ReadData,
    pub acquired: Vec<Acquired>,
}

/// The result of a fetch from one share partition.
pub enum Fetched {
    Records(Delivery),
    Nothing,
    /// There may be records in a moment, and the waiters are woken then.
    Pending,
}

impl LedPartition {
    pub(super) fn new(
        shares: Arc<SharePartitions>,
        key: ShareKey,
        partition: Arc<Partition>,
        leader_epoch: LeaderEpoch,
        memory: Share,
    ) -> LedPartition {
        let state = State {
            machine: None,
            closed: None,
            config: GroupConfig::of(&shares.parts, &key.group),
            attachments: 0,
            reads_requested: 0,
            reads_done: 0,
            checked: shares.parts.clock.monotonic(),
            recheck: 0,
            write_began: None,
            lease_end: Duration::ZERO,
            timer_due: Duration::MAX,
            offered: None,
            is_lease_awaited: false,
            acquisitions: Acquisitions::default(),
            deleted: None,
            skipped: None,
            blocked: None,
            memory: shares.record_bytes.share(0),
        };
        LedPartition {
            shares,
            key,
            partition,
            leader_epoch,
            state: Mutex::new(state),
            progress: Watched::default(),
            waiters: Waiters::default(),
            writer: Notify::new(),
            timer: Notify::new(),
            archiver: Notify::new(),
            _memory: memory,
        }
    }

    /// `None` if this one is closed, or belongs to an earlier replica of the partition.
    pub(super) fn attach(self: &Arc<Self>, partition: &Arc<Partition>) -> Option<Attachment> {
        let mut state = self.state.lock();
        if state.closed.is_some() || !Arc::ptr_eq(&self.partition, partition) {
            return None;
        }
        state.attachments += 1;
        // The driver (woken through `writer`) reads the stored state again, so that the new session sees an offset
        // reset.
        state.reads_requested += 1;
        self.writer.notify_one();
        Some(Attachment { led: self.clone(), read: state.reads_requested })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().closed.is_some()
    }

    /// Whether it is loaded, and neither its window nor a delay holds records back.
    pub fn can_deliver(&self) -> bool {
        self.state.lock().offered.is_some()
    }

    fn is_memory_low(&self) -> bool {
        self.shares.bytes() >= self.shares.max_bytes
    }

    /// Changes the state machine, if it is loaded, and wakes the tasks that have work afterwards.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut SharePartition, Now) -> T) -> Option<T> {
        self.change_locked(&mut self.state.lock(), change)
    }

    /// Like `change`, for a caller that holds the lock. It also applies the group's current settings and the log start
    /// offset. Returns `None`, without running `change`, unless the state machine is loaded.
    pub(super) fn change_locked<T>(
        &self,
        state: &mut State,
        change: impl FnOnce(&mut SharePartition, Now) -> T,
    ) -> Option<T> {
        let machine = state.machine.as_mut()?;
        let now = self.shares.now();
        // `refresh` reads the group's settings again, and returns true if they have changed.
        if state.config.refresh(&self.shares.parts, &self.key.group) {
            machine.configure(now, state.config.options);
        }

        let result = change(machine, now);
        // This gives up the unfinished records that retention or DeleteRecords has removed, and returns their number.
        let deleted = machine.follow_log_start(self.partition.log_start());
        if deleted > 0 {
            state.deleted = Some(self.add_deleted(state.deleted, deleted));
        }
        if let Some(skipped) = machine.take_skipped() {
            let dismissed_ms = dismissed_ms(&self.shares.parts.cluster.image(), &self.key.group);
            state.skipped = Some(SkippedRecords::add(state.skipped, skipped, now.wall_ms, dismissed_ms));
        }
        state.memory.set(machine.usage().bytes);

        // The driver has three loops. `writer` stores the state, and unloads it once no session is attached. `timer`
        // runs the timeouts, and sleeps until `timer_due`. `archiver` writes the records that the group has given up to
        // its dead letter topic.
        if machine.is_write_due() || state.attachments == 0 {
            self.writer.notify_one();
        }
        if machine.deadline().is_some_and(|deadline| deadline < state.timer_due) {
            self.timer.notify_one();
        }
        if machine.dead_letters().next().is_some() {
            self.archiver.notify_one();
        }

        // This is `None` while no record can be acquired. The window is smaller while memory is low.
        let next = machine.next_offset(self.is_memory_low());
        let before = std::mem::replace(&mut state.offered, next);
        // Parked fetches are woken only if delivery has become possible, or possible from an earlier offset. New
        // records wake them through the partition.
        if next.is_some_and(|next| before.is_none_or(|before| next < before)) {
            self.waiters.wake();
        }
        Some(result)
    }

    /// Counts records that were deleted before the group had finished them.
    pub(super) fn add_deleted(&self, earlier: Option<DeletedRecords>, count: i64) -> DeletedRecords {
        self.shares.metrics.count_deleted(&self.key.group, count);
        // The count starts again if an operator has dismissed the earlier deletions.
        let dismissed_ms = dismissed_ms(&self.shares.parts.cluster.image(), &self.key.group);
        DeletedRecords::add(earlier, count, self.shares.now().wall_ms, dismissed_ms)
    }

    /// Applies acknowledgements, and returns the write to pass to [`LedPartition::stored`]. `None` if it is not loaded.
    pub fn acknowledge(&self, owner: Owner, batches: &Acknowledgements<'_>) -> Option<Result<u64, AcknowledgeError>> {
        let result = self.change(|machine, now| machine.acknowledge(now, owner, batches))?;
        Some(result.inspect(|_| self.shares.metrics.count_acknowledgements(batches)))
    }

    /// Waits until the share coordinator has stored the write with this number. Returns the error with which the share
    /// partition was closed, if that happened first.
    pub async fn stored(&self, write: u64) -> ErrorCode {
        let (stored, closed) = self.progress.wait_for(|(stored, closed)| *stored >= write || closed.is_some()).await;
        closed.filter(|_| stored < write).unwrap_or(ErrorCode::None)
    }

    /// Locks the state, and returns the offset from which the log has records to deliver, if it has any. Fails if the
    /// share partition is closed.
    fn deliverable(&self) -> Result<(MutexGuard<'_, State>, Option<Offset>), ErrorCode> {
        let mut state = self.state.lock();
        state.closed.map_or(Ok(()), Err)?;
        // Even an empty change brings `offered` up to date.
        self.change_locked(&mut state, |_, _| ());
        let from = state.offered.filter(|from| *from < self.partition.readable_end(state.config.isolation));
        Ok((state, from))
    }

    /// How much counts toward a fetch's `MinBytes`. It is all of them if waiting would not help.
    pub fn available_bytes(&self, min_bytes: u32) -> u32 {
        let found = self.deliverable().map(|(state, from)| from.map(|from| (from, state.config.isolation)));
        // The offset is only in the object store, so its size is unknown here, and the fetch does not wait.
        if matches!(found, Ok(Some((from, _))) if self.partition.is_remote(from)) {
            return min_bytes;
        }
        // `true` returns at least one batch, whatever its size.
        let read = |(from, isolation)| scan::read(&self.partition, from, min_bytes, true, isolation);
        match found.and_then(|found| found.map(read).transpose()) {
            Ok(None) => 0,
            Ok(Some(read)) if !read.is_cut => read.data.map_or(0, |data| data.length()),
            // After an error, or if the read ended at a limit with more data behind it, the fetch should not wait.
            _ => min_bytes,
        }
    }

    /// Whether a fetch that arrived at this time may get records. If not, a write renews the lease.
    fn has_lease(&self, state: &mut State, arrived: Duration) -> bool {
        // Without another replica there can be no other leader, so no lease is needed.
        let is_only_replica = || {
            self.partition.as_leader(|leader| leader.epoch() == self.leader_epoch && leader.view().replicas.len() == 1)
        };
        if arrived < state.lease_end || is_only_replica() == Some(true) {
            return true;
        }
        state.is_lease_awaited = true;
        // A write that began recently enough will cover this fetch, so another one is not needed.
        if state.write_began.is_none_or(|began| began + LEASE <= arrived) {
            self.change_locked(state, |machine, _| machine.request_write());
        }
        false
    }

    /// Whether the stored state was checked recently enough for a fetch. If not, the driver reads it.
    fn is_checked(&self, state: &mut State, arrived: Duration) -> bool {
        if arrived >= state.checked + RECHECK_INTERVAL {
            state.reads_requested += 1;
            (state.checked, state.recheck) = (arrived, state.reads_requested);
            self.writer.notify_one();
        }
        state.reads_done >= state.recheck
    }

    /// Reads the batch headers from `from` on, and locks their records for the session's member. `is_redelivery` says
    /// that `from` has been delivered before, in which case the batches get a CRC check.
    fn acquire(
        &self,
        session: &ShareSession,
        limits: &FetchLimits,
        from: Offset,
        is_redelivery: bool,
        isolation: Isolation,
    ) -> Result<Fetched, ErrorCode> {
        let began = self.shares.parts.clock.monotonic();
        let scanned = match scan::batches(&self.partition, from, limits, is_redelivery, isolation) {
            Ok(Some(scanned)) => scanned,
            // The log has no data to read at this offset.
            Ok(None) => return Ok(Fetched::Nothing),
            // The log start offset has just moved, or the segment was replaced.
            Err(ErrorCode::OffsetOutOfRange) => return Ok(self.try_again()),
            Err(code) => return Err(code),
        };
        let request = Acquire {
            owner: session.owner,
            max_records: limits.max_records,
            batch_size: limits.batch_size,
            is_exact: limits.is_exact,
            is_memory_low: self.is_memory_low(),
        };
        // Tested under the lock, because a session that ends releases its records only once.
        let mut state = self.state.lock();
        let acquired = self.change_locked(&mut state, |machine, now| {
            (!session.has_ended()).then(|| (machine.acquire(now, &request, &scanned.log), now.monotonic))
        });
        // `acquisitions` has the histograms for the metrics.
        let acquired = acquired.flatten().inspect(|(ranges, now)| state.acquisitions.record(began, *now, ranges));
        drop(state);
        // Nothing is acquired if another member was faster, or if all batches were skipped.
        Ok(acquired.and_then(|(ranges, _)| scanned.delivery(ranges)).map_or_else(|| self.try_again(), Fetched::Records))
    }

    /// Makes the fetch run again at once.
    fn try_again(&self) -> Fetched {
        self.waiters.wake();
        Fetched::Pending
    }
}

impl Attachment {
    /// Acquires records for the session's member.
    pub fn fetch(&self, session: &ShareSession, limits: &FetchLimits) -> Result<Fetched, ErrorCode> {
        let (mut state, from) = self.led.deliverable()?;
        // The stored state has not been read since this session attached, so an offset reset could be unnoticed.
        if state.reads_done < self.read {
            return Ok(Fetched::Pending);
        }
        let Some(from) = from else {
            // The check for an offset reset is only started here. If it finds one, the driver closes the share
            // partition, which wakes the fetch.
            self.led.is_checked(&mut state, limits.arrived);
            return Ok(Fetched::Nothing);
        };
        if !self.led.has_lease(&mut state, limits.arrived) || !self.led.is_checked(&mut state, limits.arrived) {
            return Ok(Fetched::Pending);
        }
        let isolation = state.config.isolation;
        // `in_flight` counts the offsets from the start offset to the last delivered one.
        let is_redelivery =
            state.machine.as_ref().is_some_and(|machine| from < machine.start_offset() + machine.usage().in_flight);
        drop(state);
        self.led.acquire(session, limits, from, is_redelivery, isolation)
    }
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.led.state.lock().attachments -= 1;
        // The driver unloads the share partition if this was its last session.
        self.led.writer.notify_one();
    }
}
