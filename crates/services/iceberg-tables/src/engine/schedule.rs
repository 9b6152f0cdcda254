//! Which tables the engine has, and which of them get a job next.
//!
//! The engine writes topics to Iceberg tables. Each table has a `Slot`, whose phase is `Closed` (it has no writer until
//! a given time), `Reading` (its writer takes records) or `Busy`. A busy table has a *job*, a background task that
//! opens it or commits its writer. A *condition* is a problem that is reported to operators.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use conditions::table::tables::TABLE_STALLED;
use tokio::time::Instant;
use types::Backoff;

use super::jobs::Job;
use super::scan::Scans;
use super::{Engine, MAX_JOBS, Phase, READ_TIMEOUT, RECHECK_INTERVAL, Slot};
use crate::error::Error;
use crate::lake::TableState;
use crate::progress::Position;
use crate::writer::Need;

/// Scheduled jobs leave slots free for the jobs that records need, so that reading continues.
const MAX_SCHEDULED_JOBS: usize = MAX_JOBS - 2;
/// A new writer commits soon, whatever its interval: the table appears, or a failure turns out to be over.
const FIRST_COMMIT_DELAY: Duration = Duration::from_secs(1);
/// An idle writer notices within five intervals, or within this time, that the table was dropped through another process.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(300);
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));

impl Engine {
    /// Updates the slots from the latest description of the enabled topics, the group's members and the consumer's
    /// positions. `close` drops a writer with its uncommitted rows, whereas `Job::Close` commits them first.
    pub(super) fn follow(&mut self) {
        let shared = self.shared.clone();
        let now = Instant::now();
        let topics = shared.topics.borrow().clone();
        let members = shared.members.borrow().clone();

        // The members of the group divide the topics. `owns` is true for those of this process.
        for name in topics.keys().filter(|name| members.owns(name)) {
            if !self.slots.contains_key(name) {
                self.add(name, now);
            }
        }

        // The consumer also passes offsets without records, such as transaction markers. The writers' offsets follow
        // it.
        for (partition, next) in self.consumer.iter().flat_map(vltava_client::Consumer::positions) {
            if let Some(Slot { phase: Phase::Reading(writer), .. }) = self.slots.get_mut(&*partition.topic) {
                writer.skip_to(partition.partition, Position(next.offset, next.leader_epoch));
            }
        }

        // These tables were dropped, resumed or reset through the API, so their writers are outdated.
        let changed = std::mem::take(&mut *shared.changed.lock());
        for name in self.slots.keys().cloned().collect::<Vec<_>>() {
            let topic = topics.get(&name);
            let has_room = self.jobs.len() < MAX_SCHEDULED_JOBS;
            let Some(slot) = self.slots.get_mut(&name) else { continue };
            // The second value is `None` if this process should no longer write the table. Neither `Dormant`, which
            // means that, nor `Superseded` raises a condition. After `Superseded`, a new writer starts from the table's
            // last commit.
            match (&mut slot.phase, topic.filter(|_| members.owns(&name))) {
                // A job has the writer, so the note of a change is kept for a later tick.
                (Phase::Busy, _) => shared.changed.lock().extend(changed.get(&name).cloned()),
                (Phase::Closed(_), None) => self.remove(&name),
                (Phase::Closed(_), Some(topic)) => slot.state.measure_lag(topic),
                // Another process owns the topic. `close` discards the uncommitted rows, and the new owner reads them.
                (Phase::Reading(_), None) if topic.is_some() => self.close(&name, &Error::Dormant),
                // The topic is disabled or deleted, so the writer commits what it has as soon as a job is free.
                (Phase::Reading(_), None) if has_room => self.start(&name, |writer| Job::Close(writer, Error::Dormant)),
                (Phase::Reading(_), None) => {}
                (Phase::Reading(_), Some(_)) if changed.contains(&name) => self.close(&name, &Error::Superseded),
                (Phase::Reading(writer), Some(topic)) => {
                    // Only a description that is newer than the writer's counts. Another id means that the topic was
                    // recreated.
                    if topic.described_ms > writer.topic.described_ms {
                        if topic.id != writer.topic.id || topic.options.needs_new_writer(&writer.topic.options) {
                            self.close(&name, &Error::Superseded);
                            continue;
                        }
                        writer.observe(topic.clone());
                        // The task that maintains the tables takes their retention from `writing`.
                        shared.writing.lock().insert(name.clone(), topic.options.retention_ms);
                    }

                    // `log_failure` says why a partition's offsets could not be listed. This raises or clears the
                    // condition for that.
                    let stalled = |cause| TABLE_STALLED.because(cause).topic(&name).key("partitions");
                    slot.silent_leader.set(topic.log_failure.as_ref().map(stalled));
                    // If compaction may have removed tombstones before the writer read them, this starts or completes a
                    // scan of the log for the keys that are gone.
                    slot.scans.follow(&shared, writer);
                    if slot.is_stuck(now) {
                        let error = Error::Unavailable("the brokers do not return its records".to_owned());
                        self.start(&name, |writer| Job::Close(writer, error));
                    }
                    self.assign_new_partitions(&name);
                }
            }
        }

        // This publishes the memory of all writers' buffers.
        shared.buffered_bytes.store(self.memory, Relaxed);
    }

    /// Adds a table that is closed, and due to be opened at once.
    fn add(&mut self, name: &str, now: Instant) {
        let state = Arc::new(TableState::new(&self.shared.lake));
        self.shared.assigned.lock().insert(name.to_owned(), state.clone());
        let slot = Slot {
            state,
            phase: Phase::Closed(now),
            partitions: Vec::new(),
            memory: 0,
            opened: now,
            worked: now,
            committed: None,
            // `moved` is when the writer's offsets last changed, and their sum.
            moved: (now, 0),
            retry: self.shared.conditions.retry(RETRY_BACKOFF),
            failed_at: None,
            was_stopped: false,
            difference: self.shared.conditions.raiser(),
            silent_leader: self.shared.conditions.raiser(),
            scans: Scans::new(&self.shared),
        };
        self.slots.insert(name.to_owned(), slot);
    }

    fn remove(&mut self, name: &str) {
        self.slots.remove(name);
        self.shared.assigned.lock().remove(name);
        self.shared.writing.lock().remove(name);
    }

    /// Starts the jobs that are due, the most overdue first.
    pub(super) fn schedule(&mut self) {
        self.relieve_memory();
        let now = Instant::now();
        let due = self.slots.iter().filter_map(|(name, slot)| Some((slot.due(now).filter(|due| *due <= now)?, name)));
        let mut due: Vec<(Instant, &String)> = due.collect();
        due.sort_unstable();
        let room = MAX_SCHEDULED_JOBS.saturating_sub(self.jobs.len());
        for name in due.into_iter().take(room).map(|(_, name)| name.clone()).collect::<Vec<_>>() {
            let Some(slot) = self.slots.get_mut(&name) else { continue };
            match &slot.phase {
                Phase::Reading(writer) => {
                    // Without changes, the job only checks the table, which must not delay the next commit. `None`
                    // means that no record is waiting for the job.
                    slot.committed = if writer.has_changes() { Some(now) } else { slot.committed };
                    self.start(&name, |writer| Job::Provide(writer, Need::Commit, None));
                }
                // A busy table is never due, so this one is closed.
                _ => {
                    slot.phase = Phase::Busy;
                    let job = Job::Open(slot.state.clone());
                    self.spawn(&name, job);
                }
            }
        }
    }

    /// Over the limit, no records are read, and the largest writers flush or commit.
    pub(super) fn relieve_memory(&mut self) {
        if self.memory <= self.shared.config.buffer_bytes {
            return;
        }
        let is_reading = |slot: &Slot| matches!(slot.phase, Phase::Reading(_));
        // Busy writers are already being flushed or committed, so only the memory of the others counts.
        let mut idle_memory: usize = self.slots.values().filter(|slot| is_reading(slot)).map(|slot| slot.memory).sum();
        // Going down to three quarters leaves room to read before the limit is reached again.
        while idle_memory > self.shared.config.buffer_bytes / 4 * 3 && self.jobs.len() < MAX_JOBS {
            let largest = self.slots.iter().filter(|(_, slot)| is_reading(slot)).max_by_key(|(_, slot)| slot.memory);
            let Some((name, memory)) = largest.map(|(name, slot)| (name.clone(), slot.memory)) else { return };
            idle_memory -= memory;
            self.start(&name, |writer| {
                // `relief` is the action that frees the most memory.
                let need = writer.relief();
                Job::Provide(writer, need, None)
            });
        }
    }
}

impl Slot {
    /// When it is opened, committed or checked next.
    /// `None` while a job runs, or while the writer defers its commit.
    fn due(&self, now: Instant) -> Option<Instant> {
        let writer = match &self.phase {
            Phase::Closed(until) => return Some(*until),
            Phase::Busy => return None,
            Phase::Reading(writer) => writer,
        };
        let interval = writer.topic.options.commit_interval;
        if !writer.has_changes() {
            // A difference is a reason why the table may have rows that the topic lacks. A table with one or errors
            // is checked often, so that a `resume` through another process soon ends its conditions. `worked` is the
            // end of the last job.
            let has_difference = writer.committed.difference.is_some() || !writer.committed.errors.is_empty();
            return Some(
                self.worked
                    + if has_difference { 2 * RECHECK_INTERVAL } else { (5 * interval).min(MAX_CHECK_INTERVAL) },
            );
        }
        Some(match self.committed {
            // Old pending files must be committed before maintenance deletes them as orphans. The end of a connector's
            // new read of its source needs a commit before the next record.
            _ if writer.has_old_files() || writer.has_ended_read() => now,
            _ if writer.progress.difference != writer.committed.difference => now,
            _ if writer.defers_commit() => return None,
            Some(committed) => committed + interval,
            None => self.opened + FIRST_COMMIT_DELAY,
        })
    }

    /// Whether the table has records to read, but its offsets have not moved for `READ_TIMEOUT`. Also updates the lag,
    /// and ends a condition whose table has nothing left to do.
    fn is_stuck(&mut self, now: Instant) -> bool {
        let Phase::Reading(writer) = &self.phase else { return false };
        let offsets = writer.progress.offset_sum();
        let has_read_all = writer.topic.lag(&writer.progress) == Some(0);
        self.state.measure_lag(&writer.topic);
        if has_read_all || offsets != self.moved.1 {
            self.moved = (now, offsets);
        }
        if has_read_all && !writer.has_changes() {
            self.recover();
        }
        now > self.moved.0 + READ_TIMEOUT
    }
}
