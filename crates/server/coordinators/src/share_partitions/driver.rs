//! The task of a share partition: it loads and writes the state, runs the timers, and writes dead letters.
//!
//! One write is in flight at a time. All changes that are made meanwhile go into the next one.
//!
//! The `persister` is the client of the share coordinator, which stores the state. A *condition* is a named problem
//! that the broker reports to operators.

use std::convert::Infallible;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use config::OffsetReset;
use shares::StateBatch;
use shares::coordinator::{DeletedRecords, LogEpoch, ShareState, SkippedRecords, merge};
use shares::partition::{SharePartition, StateWrite};
use types::{Backoff, ErrorCode, LeaderEpoch, NO_EPOCH, Offset};

use super::led::{LEASE, LedPartition};
use super::truncation;

/// The pause after an error of the share coordinator.
const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// How long `share.auto.offset.reset` waits for a new leader's high watermark. If it then uses an older high watermark,
/// the group only gets more records.
const HIGH_WATERMARK_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// Closes the share partition when its task ends.
pub(super) struct Driver(pub(super) Arc<LedPartition>);

impl Driver {
    /// Runs the four activities of the share partition, until one of them closes it with an error code for clients.
    pub(super) async fn run(self) {
        let led = &*self.0;
        let code = tokio::select! {
            biased;
            code = led.follow_metadata() => code,
            Err(code) = led.store() => code,
            never = led.keep_time() => match never {},
            never = led.write_dead_letters() => match never {},
        };
        led.state.lock().closed = Some(code);
    }
}

impl Drop for Driver {
    /// Closes the share partition, wakes the requests that wait for it, and removes it from the broker's table.
    fn drop(&mut self) {
        let led = &self.0;
        let mut state = led.state.lock();
        let code = *state.closed.get_or_insert(ErrorCode::NotLeaderOrFollower);
        state.machine = None;
        drop(state);
        // The number of the last complete write stays, so that the acknowledgements in it still succeed.
        led.progress.set((led.progress.get().0, Some(code)));
        led.waiters.wake();
        let mut all = led.shares.led.lock();
        // A successor for the same key may already have replaced this entry.
        if all.get(&led.key).is_some_and(|known| Arc::ptr_eq(known, led)) {
            all.remove(&led.key);
        }
    }
}

/// The offset after the last one that has a state.
fn end_of(start_offset: Offset, batches: &[StateBatch]) -> Offset {
    batches.last().map_or(start_offset, |batch| batch.last_offset.saturating_add(1).max(start_offset))
}

/// The records that the group has not processed. `None` in a write keeps the stored value.
#[derive(Default)]
struct Losses {
    deleted: Option<DeletedRecords>,
    skipped: Option<SkippedRecords>,
}

enum Job {
    /// A write, and the time at which it began.
    Write(StateWrite, Losses, Duration),
    /// A read, with the value of `reads_requested` that it satisfies.
    Read(u64),
    Wait,
    Unload,
}

impl LedPartition {
    /// Applies changes of the group's settings. Returns when this broker no longer leads the partition.
    async fn follow_metadata(&self) -> ErrorCode {
        let cluster = &self.shares.parts.cluster;
        loop {
            let offset = cluster.published_offset();
            if self.shares.parts.partitions.topic_by_id(self.key.topic_id).is_none() || !self.partition.is_leader() {
                return ErrorCode::NotLeaderOrFollower;
            }
            // Even an empty change applies the group's current settings and the log start offset.
            self.change(|_, _| ());
            cluster.reached(offset + 1).await;
        }
    }

    /// Runs the state machine's timers, such as lock timeouts. `timer` is notified when a deadline becomes earlier.
    async fn keep_time(&self) -> Infallible {
        loop {
            self.change(|machine, now| machine.expire(now));
            let due = {
                let mut state = self.state.lock();
                state.timer_due = state.machine.as_ref().and_then(SharePartition::deadline).unwrap_or(Duration::MAX);
                state.timer_due
            };
            let left = due.saturating_sub(self.shares.parts.clock.monotonic());
            tasks::timeout(left.min(MAX_SLEEP), self.timer.notified()).await;
        }
    }

    /// Loads the state and stores its changes. Returns the code with which the share partition is closed.
    async fn store(&self) -> Result<Infallible, ErrorCode> {
        // `end` is the offset after the last one that has a stored state.
        let (state_epoch, mut start_offset, mut end) = Box::pin(self.load()).await?;
        let mut has_read = true;

        loop {
            match self.next_job(has_read) {
                Job::Write(write, losses, began) => {
                    start_offset = write.start_offset;
                    has_read = false;
                    end = end.max(end_of(start_offset, &write.batches));
                    Box::pin(self.write(state_epoch, write, losses, end)).await?;
                    // A successful write proves that no other leader had fenced this one when it began. That renews the
                    // lease under which fetches get records. It also shows that the offset was not reset, and `checked`
                    // is the time of the last such proof.
                    let is_awaited = {
                        let mut state = self.state.lock();
                        (state.lease_end, state.checked) = (began + LEASE, began.max(state.checked));
                        std::mem::take(&mut state.is_lease_awaited)
                    };
                    if is_awaited {
                        self.waiters.wake();
                    }
                    // This releases the acknowledgements that wait for the write. `None` means that the share partition
                    // is open.
                    self.progress.set((self.change(|machine, _| machine.complete_write()).unwrap_or(0), None));
                }
                Job::Read(number) => {
                    let stored = Box::pin(self.read()).await?;
                    // An offset reset has replaced the state. Closing the share partition makes the next fetch load it
                    // again.
                    if (stored.state_epoch, stored.start_offset) != (state_epoch, start_offset) {
                        return Err(ErrorCode::NotLeaderOrFollower);
                    }
                    self.state.lock().reads_done = number;
                    has_read = true;
                    self.waiters.wake();
                }
                Job::Wait => self.writer.notified().await,
                Job::Unload => return Err(ErrorCode::NotLeaderOrFollower),
            }
        }
    }

    /// Chooses the next job. Reads and writes alternate while both are due, and `has_read` says that the last job was a
    /// read. The share partition is unloaded when no session is attached and nothing is pending.
    fn next_job(&self, has_read: bool) -> Job {
        let state = &mut *self.state.lock();
        let Some(machine) = &mut state.machine else { return Job::Unload };
        // The leader is not notified of an offset reset, so each new session requests a read of the stored state.
        if state.reads_done < state.reads_requested && !(has_read && machine.is_write_due()) {
            return Job::Read(state.reads_requested);
        }
        if let Some(write) = machine.begin_write() {
            let losses = Losses { deleted: state.deleted, skipped: state.skipped };
            return Job::Write(write, losses, *state.write_began.insert(self.shares.parts.clock.monotonic()));
        }
        if state.attachments > 0 || !machine.is_idle() {
            return Job::Wait;
        }
        // Under the same lock, so that no session attaches in between.
        state.closed = Some(ErrorCode::NotLeaderOrFollower);
        Job::Unload
    }

    /// Reads the stored state, fences earlier leaders, removes the state of records that the log has lost, and creates
    /// the state machine. Returns the state epoch, which changes with each offset reset, the start offset, and the
    /// offset after the last one that has a stored state.
    async fn load(&self) -> Result<(i32, Offset, Offset), ErrorCode> {
        let began = tasks::now();
        // Sessions request reads of the stored state. The load satisfies only the requests that were made before it
        // began.
        let reads_requested = self.state.lock().reads_requested;
        // The leader epochs of the last two unclean elections, the older one first; `NO_EPOCH` for none.
        let unclean = self.unclean_elections().await;
        let has_backoff = self.state.lock().config.options.backoff_ms > 0;
        // The predecessor is the epoch of the earlier leader that the stored state comes from. It matters only after an
        // unclean election, or if released records wait for a retry back-off (`vltava.share.retry.backoff.ms`).
        let predecessor = if has_backoff || unclean[1] > NO_EPOCH { self.predecessor().await? } else { None };

        // A state's *log epoch* is the leader epoch of the last record that has a state. Comparing it with the log
        // shows a truncation. A state that Apache Kafka wrote has none, so the epoch of the last leader that read the
        // state stands in: `LogEpoch::Reset` says that no record of a later epoch is finished. That epoch is looked up
        // first, because a read with this leader's epoch overwrites it. `truncated` keeps the state if it had to be cut
        // back.
        let mut superseded = None;
        let mut truncated = None::<ShareState>;
        if let Some(first) = predecessor
            && let Some((epoch, mut stored)) =
                self.read_as_predecessor(first..unclean[1].min(self.leader_epoch)).await?
            && stored.log_epoch.is_none()
        {
            superseded = Some(LogEpoch::Reset(epoch));
            stored.log_epoch = superseded;
            truncated = self.follow_truncation(&mut stored, unclean).await?.then_some(stored);
        }

        let mut stored = self.read().await?;
        if let Some(kept) = truncated.filter(|kept| kept.state_epoch == stored.state_epoch) {
            // `follow_truncation` has left the coordinator only the start offset, so the batches before the truncation
            // are taken from `kept`, and written again below. With another state epoch, an offset reset has made them
            // obsolete.
            stored.batches = merge(&kept.batches, &stored.batches, stored.start_offset);
        }

        // The start offset is -1 until a leader has chosen it.
        let is_new = stored.start_offset < 0;
        if is_new {
            stored.start_offset = self.initial_offset().await?;
        } else if self.leader_epoch > 0 {
            // An earlier leader may exist. The read has fenced it, but it may deliver records for up to `LEASE` after
            // its last write. This leader waits that long, so that the two never deliver at the same time.
            stored.log_epoch = stored.log_epoch.or(superseded);
            tasks::sleep(LEASE).await;
        }

        let is_truncated = self.follow_truncation(&mut stored, unclean).await?;
        let start_offset = stored.start_offset;
        let end = end_of(stored.start_offset, &stored.batches);
        // A state that refers to records in the log, and has no log epoch of a record, is written again. `write` adds
        // that epoch, so that a later truncation can be detected.
        let has_epoch = matches!(stored.log_epoch, Some(LogEpoch::Record { .. }));
        // A first start offset is stored before any delivery: another leader would choose a later one.
        if is_new || is_truncated || (!has_epoch && end > self.partition.log_start()) {
            // Kafka's `DeliveryCompleteCount` is the number of records from the start offset on that need no further
            // delivery.
            let finished = stored.batches.iter().filter(|batch| batch.state.is_final());
            let count: i64 = finished.map(|batch| batch.last_offset + 1 - batch.first_offset).sum();
            let complete_count = count.try_into().unwrap_or(i32::MAX);
            let batches = stored.batches.clone();
            let write = StateWrite { start_offset, complete_count, batches };
            self.write(stored.state_epoch, write, Losses::default(), end).await?;
        }

        let mut state = self.state.lock();
        state.config.refresh(&self.shares.parts, &self.key.group);
        state.machine = Some(SharePartition::load(state.config.options, stored.start_offset, &stored.batches));
        state.reads_done = reads_requested;
        state.deleted = stored.deleted;
        state.skipped = stored.skipped;
        self.change_locked(&mut state, |machine, now| {
            // The time that released records have waited is not stored, so a new leader starts their back-offs again.
            // The same leader need not, because it unloads a share partition only after they have ended.
            if predecessor.is_some() {
                machine.restart_backoffs(now);
            }
        });

        self.waiters.wake();
        self.shares.metrics.count_load(tasks::now() - began);
        Ok((stored.state_epoch, start_offset, end))
    }

    /// Returns the leader epochs of the last two unclean elections, the older one first; -1 for none. It waits for the
    /// image of this leader's election, which is published after the partition has acted on it.
    async fn unclean_elections(&self) -> [LeaderEpoch; 2] {
        let cluster = &self.shares.parts.cluster;
        let key = &self.key;
        let is_published = |image: &metadata::ClusterImage| {
            let partition = image.topic_by_id(key.topic_id).and_then(|topic| topic.partitions.get(&key.partition));
            partition.is_some_and(|partition| partition.leader_epoch >= self.leader_epoch)
        };
        cluster.wait_for(is_published).await;
        cluster.image().unclean_elections(key.topic_id, key.partition)
    }

    /// The leader epoch of the stored state, if that has a start offset and comes from an earlier leader.
    async fn predecessor(&self) -> Result<Option<LeaderEpoch>, ErrorCode> {
        loop {
            match self.shares.parts.persister.summary(&self.key).await {
                Ok(state) => {
                    return Ok(
                        Some(state.leader_epoch).filter(|&old| state.start_offset >= 0 && old < self.leader_epoch)
                    );
                }
                Err(code) => self.before_retry(code).await?,
            }
        }
    }

    /// Finds the epoch of the last leader that has read the state, by trying these epochs in order until one is not
    /// fenced. Returns it with the state, or `None` if all are fenced.
    async fn read_as_predecessor(
        &self,
        epochs: Range<LeaderEpoch>,
    ) -> Result<Option<(LeaderEpoch, ShareState)>, ErrorCode> {
        let persister = &self.shares.parts.persister;
        let key = &self.key;
        loop {
            match truncation::first_unfenced(epochs.clone(), move |epoch| persister.read(key, epoch)).await {
                Ok(found) => return Ok(found),
                Err(code) => self.before_retry(code).await?,
            }
        }
    }

    /// Returns true if the log has lost records that have a state. The group is then moved back to where the logs
    /// agree. `stored` keeps its earlier batches, but the coordinator keeps only the start offset. `unclean` has the
    /// epochs of the last two unclean elections.
    async fn follow_truncation(&self, stored: &mut ShareState, unclean: [LeaderEpoch; 2]) -> Result<bool, ErrorCode> {
        let from = end_of(stored.start_offset, &stored.batches);
        let to = truncation::common_end(&self.partition, stored.log_epoch, from, unclean)?;
        if from <= to {
            return Ok(false);
        }
        tracing::warn!(
            group = %self.key.group, partition = %self.partition, from, to,
            "the log was truncated or ends before a share group's offset; moving the group back"
        );
        truncation::truncate(stored, to);
        while let Err(code) =
            self.shares.parts.persister.reset(&self.key, stored.state_epoch, stored.start_offset).await
        {
            self.before_retry(code).await?;
        }
        Ok(true)
    }

    /// Applies `share.auto.offset.reset`.
    async fn initial_offset(&self) -> Result<Offset, ErrorCode> {
        let partition = &self.partition;
        let parts = &self.shares.parts;
        let reset = self.state.lock().config.reset;
        let since = match reset {
            OffsetReset::Earliest => return Ok(partition.log_start()),
            OffsetReset::Latest => None,
            OffsetReset::ByDuration(ms) => Some(parts.clock.now_ms().saturating_sub(ms).max(0)),
        };
        let is_known = || partition.knows_high_watermark().then_some(());
        partition.wait_until(tasks::now() + HIGH_WATERMARK_TIMEOUT, is_known).await;
        let latest = partition.high_watermark();
        let Some(since) = since else { return Ok(latest) };
        let found = partition.search(Some(since), &parts.work).await;
        // Share consumers do not retry a partition after a timeout.
        let found = found
            .map_err(|code| if code == ErrorCode::RequestTimedOut { ErrorCode::KafkaStorageError } else { code })?;
        // If no record is that recent, the group starts at the end.
        Ok(found.map_or(latest, |(offset, ..)| offset.min(latest)))
    }

    /// Reads the stored state with this leader's epoch, which fences earlier leaders.
    async fn read(&self) -> Result<ShareState, ErrorCode> {
        loop {
            match self.shares.parts.persister.read(&self.key, self.leader_epoch).await {
                Ok(stored) => return Ok(stored),
                Err(code) => self.before_retry(code).await?,
            }
        }
    }

    /// Writes a change of the state, and retries until that succeeds or the share partition must be closed. `end` is
    /// the offset after the last one that has a stored state, with this write.
    async fn write(
        &self,
        state_epoch: i32,
        write: StateWrite,
        Losses { deleted, skipped }: Losses,
        end: Offset,
    ) -> Result<(), ErrorCode> {
        let StateWrite { start_offset, complete_count, batches } = write;
        let leader_epoch = self.leader_epoch;
        let log_epoch = truncation::epoch_before(&truncation::epochs_of(&self.partition)?, end);
        let state = ShareState {
            state_epoch,
            leader_epoch,
            start_offset,
            complete_count,
            log_epoch,
            deleted,
            skipped,
            batches,
        };
        while let Err(code) = self.shares.parts.persister.write(&self.key, state.clone()).await {
            self.before_retry(code).await?;
        }
        Ok(())
    }

    /// Pauses after an error of the share coordinator. Fails with the code for clients if a retry is useless.
    async fn before_retry(&self, code: ErrorCode) -> Result<(), ErrorCode> {
        // A newer leader or an offset reset has replaced this state. The code makes clients refresh their metadata and
        // retry.
        if matches!(code, ErrorCode::FencedLeaderEpoch | ErrorCode::FencedStateEpoch) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        // The persister raises the condition.
        tracing::debug!(group = %self.key.group, partition = %self.partition, %code, "cannot read or write share state");
        // The pause also comes before a final error, because clients retry that at once.
        tasks::sleep(Backoff::constant(RETRY_BACKOFF).next_delay(self.shares.parts.client.random.next_u64())).await;
        match code {
            // Java clients accept few partition errors, so only the condition names the limit.
            ErrorCode::MessageTooLarge => Err(ErrorCode::KafkaStorageError),
            _ if !code.is_retriable() => Err(ErrorCode::UnknownServerError),
            // No session waits for the state, so the share partition is unloaded.
            _ if self.state.lock().attachments == 0 => Err(ErrorCode::NotLeaderOrFollower),
            _ => Ok(()),
        }
    }
}
