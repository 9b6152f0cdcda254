//! The share partition: the locks and delivery counts of one group in one topic partition.
//!
//! ```text
//!              acquire             accept
//!  Available ──────────▶ Acquired ────────▶ Acknowledged
//!      ▲                  │    │ reject, or the delivery limit
//!      └──────────────────┘    └──▶ Archiving (with a dead-letter topic) ──▶ Archived
//!   release, lock timeout, end of the session
//! ```
//!
//! Locks are only in memory. Every other change goes into the next numbered [`StateWrite`], and is never rolled back:
//! the driver retries the write, or discards the share partition. A released record is delivered again, and a dead
//! letter is due, only when its write is complete.
//!
//! In-flight records are kept as ranges of equal state. The driver follows these rules:
//!
//! - Fetch. The request reads batch headers without the lock, and then acquires what is still available. It archives
//!   control batches, aborted batches and gaps.
//! - Writes. One write to the share coordinator is in flight, and the next has all changes since. Acknowledgement
//!   responses, redeliveries and dead letters wait for their write. A fenced write drops the share partition. Where
//!   `acks=all` needs an fsync, the write first waits for the fsync of its records.
//! - Lease. A successful write lets a replicated partition's leader serve the fetches that arrive within 50 ms of the
//!   write's start. Without a recent write, a delivery waits for one without changes. A new leader waits 50 ms after
//!   it fences the old one, so a deposed leader does not return accepted records.
//! - Start offset. The result of `share.auto.offset.reset` is stored before any delivery. Each new session has the
//!   stored state read again, which reveals an offset reset.
//! - Back-offs are only in memory too. A new leader continues with the last stored delivery count, and starts each
//!   back-off again.
//! - Dead letters. A record is stored as Archiving, its letter is produced with `acks=all`, and then it is archived. A
//!   new leader resumes from the stored state, so a letter can be written twice.

mod acknowledge;
mod acquire;
mod ranges;
#[cfg(test)]
mod tests;

pub use acknowledge::{AcknowledgeError, AcknowledgeType, Acknowledgements};
pub use acquire::{Acquire, Acquired, LogBatch, LogRead};

use std::time::Duration;

use state_machine::Now;
use types::{Backoff, Offset};

use crate::{DeliveryState, StateBatch};
use acquire::Delay;
use ranges::{Range, Ranges, State};

/// Identifies the member that holds a lock.
pub type Owner = u64;

/// The settings of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// `share.record.lock.duration.ms`.
    pub lock_ms: i64,
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// The group has a dead-letter topic.
    pub has_dead_letters: bool,
    /// `vltava.share.retry.backoff.ms`.
    pub backoff_ms: i64,
    /// `vltava.share.retry.backoff.max.ms`.
    pub max_backoff_ms: i64,
    /// `vltava.share.delivery.delay.ms`.
    pub delay_ms: i64,
}

impl Default for Options {
    fn default() -> Options {
        Options {
            lock_ms: 30_000,
            delivery_limit: 5,
            max_locks: 2_000,
            allows_renewal: true,
            has_dead_letters: false,
            backoff_ms: 0,
            max_backoff_ms: 60_000,
            delay_ms: 0,
        }
    }
}

impl Options {
    /// The state of a record whose delivery with this number has failed.
    fn released(&self, now: Now, count: i16) -> State {
        if count >= self.delivery_limit {
            return self.failed(Cause::DeliveryLimit);
        }
        // The back-off starts at `backoff_ms` and doubles with each delivery, up to `max_backoff_ms`.
        let first = Duration::from_millis(self.backoff_ms.max(0) as u64);
        let max = Duration::from_millis(self.max_backoff_ms.max(0) as u64).max(first);
        // The group's settings prescribe the delay of each redelivery, so there is no jitter.
        let backoff = Backoff::new(first, max).exact_delay(count.max(0) as u32).as_millis() as i64;
        if backoff > 0 { State::BackingOff { until: now.after_ms(backoff) } } else { State::Available }
    }

    /// The state of a record that is not delivered again. With a dead-letter topic it first waits for its dead letter,
    /// the copy in that topic.
    fn failed(&self, cause: Cause) -> State {
        match cause {
            _ if self.has_dead_letters => State::Archiving(cause),
            // The member has decided to drop the record, so that is no loss to report.
            Cause::Rejected => State::Archived,
            Cause::DeliveryLimit => State::Skipped,
        }
    }
}

/// Why a record gets a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Cause {
    /// A member rejected it.
    Rejected,
    /// Its last delivery failed.
    DeliveryLimit,
}

impl Cause {
    /// The value of the header `__dlq.errors.message`.
    pub fn message(self) -> &'static str {
        match self {
            Cause::Rejected => "Offset rejected by client.",
            Cause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        }
    }
}

/// A record whose dead letter is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: Offset,
    /// How often it was delivered.
    pub delivery_count: i16,
    /// Why it is not delivered again.
    pub cause: Cause,
}

/// Records that have reached the delivery limit in a group without a dead-letter topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Skipped {
    /// Their number.
    pub count: i64,
    /// The lowest of their offsets.
    pub lowest: Offset,
    /// The highest of their offsets.
    pub highest: Offset,
}

/// All changes since the previous write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateWrite {
    /// All records before this offset are final.
    pub start_offset: Offset,
    /// The number of final records from the start offset on.
    pub complete_count: i32,
    /// The changed ranges.
    pub batches: Vec<StateBatch>,
}

/// The sizes of a share partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// The offsets from the start offset to the last delivered one.
    pub in_flight: i64,
    /// The ranges in which their state is kept.
    pub ranges: usize,
    /// The records whose dead letters are not written yet.
    pub archiving: i64,
    /// The final records among the in-flight ones.
    pub finished: i64,
    /// The records whose locks have timed out so far.
    pub lock_timeouts: u64,
    /// The memory of the ranges, if acknowledgements split the acquired ones as far as possible.
    pub bytes: usize,
}

/// The locks and delivery counts of one group in one topic partition.
#[derive(Debug)]
pub struct SharePartition {
    options: Options,
    ranges: Ranges,
    /// The number of the last complete write.
    stored: u64,
    /// The state of `vltava.share.delivery.delay.ms`. Its `until` is when the next new batch may be delivered.
    delay: Delay,
    lock_timeouts: u64,
    /// The offset after the last one whose lock has timed out.
    timed_out_end: Offset,
    /// The dead letters cannot be written at present.
    are_letters_stalled: bool,
}

impl SharePartition {
    /// Continues from the state that the share coordinator has stored. Each of `batches` is a range of offsets with one
    /// state and one delivery count, and they are in order. Offsets between them are available.
    pub fn load(options: Options, start_offset: Offset, batches: &[StateBatch]) -> SharePartition {
        let mut ranges = Ranges::new(start_offset);
        // The offset after a batch is computed below, and must not overflow.
        let is_valid = |batch: &&StateBatch| batch.first_offset <= batch.last_offset && batch.last_offset < Offset::MAX;
        for batch in batches.iter().filter(is_valid) {
            let count = batch.delivery_count.max(0);
            let state = match batch.state {
                // Locks do not outlive a leader, so a stored acquisition counts as released.
                DeliveryState::Available | DeliveryState::Acquired => State::Available,
                DeliveryState::Acknowledged => State::Acknowledged,
                // The cause is not stored, so it is inferred from the delivery count.
                DeliveryState::Archiving if count >= options.delivery_limit => State::Archiving(Cause::DeliveryLimit),
                DeliveryState::Archiving => State::Archiving(Cause::Rejected),
                DeliveryState::Archived => State::Archived,
            };
            // `extend_to` adds the offsets below its first argument that have no range yet. Those in a gap have no
            // stored delivery, so their count is 0.
            ranges.extend_to(batch.first_offset, State::Available, 0);
            ranges.extend_to(batch.last_offset + 1, state, count);
        }

        let mut partition = SharePartition {
            options,
            ranges,
            stored: 0,
            delay: Delay::default(),
            lock_timeouts: 0,
            timed_out_end: 0,
            are_letters_stalled: false,
        };
        // The delivery limit may have been lowered, so this starts archiving the available records that have reached
        // it. No back-off is running yet, so the time is not used.
        partition.configure(Now::default(), options);
        partition
    }

    /// Starts the back-off of every released record again. A new leader does not know how long they have waited.
    pub fn restart_backoffs(&mut self, now: Now) {
        let is_released = |range: &Range| range.state == State::Available && range.count > 0;
        self.ranges.change_all(|range| is_released(range).then(|| self.options.released(now, range.count)));
    }

    /// Applies changed settings, also to the records that wait for a delivery. Pending dead letters remain.
    pub fn configure(&mut self, now: Now, options: Options) {
        self.options = options;
        // The next fetch computes the delivery delay again, from the new setting.
        self.delay = Delay::default();

        // A running back-off can become shorter, but never longer. A record that has reached the new delivery limit is
        // not delivered again.
        // The second value is the state that a release would give under the new settings. `None` leaves a range as it
        // is.
        self.ranges.change_all(|range| match (range.state, options.released(now, range.count)) {
            (State::BackingOff { until }, State::BackingOff { until: new }) if until <= new => None,
            (State::BackingOff { .. }, new) => Some(new),
            (State::Available, new) if range.count >= options.delivery_limit => Some(new),
            _ => None,
        });
    }

    /// All records before this offset are final.
    pub fn start_offset(&self) -> Offset {
        self.ranges.start()
    }

    /// When [`SharePartition::expire`] has something to do next.
    pub fn deadline(&self) -> Option<Duration> {
        let deadlines = self.ranges.iter().filter_map(|range| match range.state {
            State::Acquired { until, .. } | State::BackingOff { until } => Some(until),
            _ => None,
        });
        deadlines.chain(self.delay.until).min()
    }

    /// Ends the locks, back-offs and the delivery delay that are due.
    pub fn expire(&mut self, now: Now) {
        if self.deadline().is_none_or(|deadline| deadline > now.monotonic) {
            return;
        }
        self.delay.until.take_if(|until| *until <= now.monotonic);
        self.ranges.change_all(|range| match range.state {
            State::Acquired { until, .. } if until <= now.monotonic => {
                self.lock_timeouts += range.len() as u64;
                // An acknowledgement below this offset may have come too late, even after the start offset has passed
                // it.
                self.timed_out_end = self.timed_out_end.max(range.end);
                Some(self.options.released(now, range.count))
            }
            State::BackingOff { until } if until <= now.monotonic => Some(State::Available),
            _ => None,
        });
    }

    /// Whether the member holds a lock.
    pub fn is_locked_by(&self, owner: Owner) -> bool {
        self.ranges.iter().any(|range| range.is_locked_by(owner))
    }

    /// Releases the records of a member whose session has ended.
    pub fn release_all(&mut self, now: Now, owner: Owner) {
        self.ranges.change_all(|range| range.is_locked_by(owner).then(|| self.options.released(now, range.count)));
    }

    /// Archives the deleted records that wait for a delivery, and returns their number. Locks and pending dead letters
    /// remain.
    pub fn follow_log_start(&mut self, log_start: Offset) -> i64 {
        if log_start <= self.start_offset() {
            return 0;
        }
        let deleted = self.skip(self.start_offset(), log_start);
        // This moves the start offset past the finished records.
        self.ranges.compact();
        deleted
    }

    /// Archives the offsets in `first..end` that wait for a delivery. The caller has found that they have no record to
    /// deliver. Returns their number.
    fn skip(&mut self, first: Offset, end: Offset) -> i64 {
        let mut skipped = 0;
        if first < end {
            // Offsets that were never delivered get a range first, with a delivery count of 0.
            self.ranges.extend_to(end, State::Available, 0);
            self.ranges.change(first, end, |range| {
                if !matches!(range.state, State::Available | State::BackingOff { .. }) {
                    return None;
                }
                skipped += range.len();
                Some(State::Archived)
            });
        }
        skipped
    }

    /// The records that were skipped since the last call.
    pub fn take_skipped(&mut self) -> Option<Skipped> {
        self.ranges.skipped.take()
    }

    /// While dead letters cannot be written, the window of in-flight records (`share.partition.max.record.locks`) moves
    /// on without them. Otherwise it waits for them, so that failing members cannot outrun the writer of the letters.
    pub fn set_letters_stalled(&mut self, are_stalled: bool) {
        self.are_letters_stalled = are_stalled;
    }

    /// The dead letters that are due, by offset.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let due = self.ranges.iter().filter_map(|range| match range.state {
            // `range.write` is the write that stores the state `Archiving`.
            State::Archiving(cause) if range.write <= self.stored => Some((*range, cause)),
            _ => None,
        });
        due.flat_map(|(range, cause)| {
            (range.first..range.end).map(move |offset| DeadLetter { offset, delivery_count: range.count, cause })
        })
    }

    /// Archives the records of these dead letters, which the dead-letter topic has acknowledged.
    pub fn archive(&mut self, written: &[DeadLetter]) {
        for run in written.chunk_by(|one, next| one.offset + 1 == next.offset) {
            let first = run[0].offset;
            let end = first + run.len() as i64;
            self.ranges
                .change(first, end, |range| matches!(range.state, State::Archiving(_)).then_some(State::Archived));
        }
        // This moves the start offset past the finished records.
        self.ranges.compact();
    }

    /// Makes a write due even without a change.
    pub fn request_write(&mut self) {
        self.ranges.is_changed = true;
    }

    /// The number of the write after which all changes so far are stored.
    pub fn last_write(&self) -> u64 {
        // `begun` is the number of the last write that was started. A change since then goes into the one after it.
        self.ranges.begun + u64::from(self.ranges.is_changed)
    }

    /// Whether [`SharePartition::begin_write`] would return a write.
    pub fn is_write_due(&self) -> bool {
        self.ranges.is_changed && self.ranges.begun == self.stored
    }

    /// The next write, unless nothing has changed or a write is in flight.
    pub fn begin_write(&mut self) -> Option<StateWrite> {
        if !self.is_write_due() {
            return None;
        }

        // `begun` is the number of the write in flight.
        self.ranges.begun = self.stored + 1;
        self.ranges.is_changed = false;
        // `range.write` is the number of the write that a range's last change goes into. Stored ranges are left out.
        Some(StateWrite {
            start_offset: self.start_offset(),
            complete_count: self.ranges.count(State::is_final).try_into().unwrap_or(i32::MAX),
            batches: self.ranges.iter().filter(|range| range.write > self.stored).map(Range::batch).collect(),
        })
    }

    /// The coordinator has stored the write in flight. Returns its number.
    pub fn complete_write(&mut self) -> u64 {
        self.stored = self.ranges.begun;
        self.stored
    }

    /// Whether the stored state is all there is: no lock, delay, dead letter or write is pending.
    pub fn is_idle(&self) -> bool {
        self.last_write() == self.stored && self.deadline().is_none() && self.dead_letters().next().is_none()
    }

    /// The current sizes.
    pub fn usage(&self) -> Usage {
        let ranges = self.ranges.iter().len();
        let acquired = self.ranges.count(|state| matches!(state, State::Acquired { .. }));
        // In the worst case each acquired record becomes a range of its own.
        Usage {
            in_flight: self.ranges.end() - self.ranges.start(),
            ranges,
            archiving: self.ranges.count(|state| matches!(state, State::Archiving(_))),
            finished: self.ranges.count(State::is_final),
            lock_timeouts: self.lock_timeouts,
            bytes: (ranges + acquired as usize) * size_of::<Range>(),
        }
    }
}
