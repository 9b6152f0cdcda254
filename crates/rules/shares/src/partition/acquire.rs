//! Acquiring records: the window, both acquire modes, the isolation of failing records, and the delivery delay.
//!
//! The driver gets an offset from [`SharePartition::next_offset`], reads batch headers from there, and passes them to
//! [`SharePartition::acquire`]. Other members may acquire records in between.

use std::time::Duration;

use state_machine::Now;
use types::{Offset, TimestampMs};

use super::ranges::{Range, State};
use super::{Owner, SharePartition};

/// How far a fetch may exceed its limit to reach the end of a log batch. With this, the state fits into one record of
/// the share coordinator, however the acknowledgements split it.
const MAX_OVERSHOOT: i64 = 10_000;
/// The window, and the limit of a fetch, while the broker's memory for share partitions is used up.
const LOW_MEMORY_LOCKS: i64 = 32;
/// The maximum number of ranges that may stay behind the window while dead letters cannot be written. They also have to
/// fit into one record of the share coordinator.
const MAX_STALLED_RANGES: usize = 10_000;

/// A member's request for records.
#[derive(Clone, Copy, Debug)]
pub struct Acquire {
    /// The member.
    pub owner: Owner,
    /// `MaxRecords`.
    pub max_records: i64,
    /// `BatchSize`: a range with this many records ends at the next log batch.
    pub batch_size: i64,
    /// The acquire mode is `record_limit`, and not `batch_optimized`.
    pub is_exact: bool,
    /// The broker's memory for share partitions is used up.
    pub is_memory_low: bool,
}

/// A batch of the log.
#[derive(Clone, Copy, Debug)]
pub struct LogBatch {
    /// Its base offset.
    pub first: Offset,
    /// The offset after its last one.
    pub end: Offset,
    /// Its largest timestamp.
    pub timestamp: TimestampMs,
    /// It is a control batch, is empty, or is aborted for a group that reads committed records.
    pub is_skipped: bool,
}

/// Consecutive batches of the log.
#[derive(Clone, Debug)]
pub struct LogRead {
    /// The result of [`SharePartition::next_offset`]. The log has no record between it and the first batch.
    pub from: Offset,
    /// The high watermark or the last stable offset.
    pub readable_end: Offset,
    /// The batches.
    pub batches: Vec<LogBatch>,
}

/// Offsets that a member has acquired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The first offset.
    pub first: Offset,
    /// The offset after the last one.
    pub end: Offset,
    /// The number of this delivery, from 1.
    pub delivery_count: i16,
}

/// The state of the delivery delay.
#[derive(Debug, Default)]
pub(super) struct Delay {
    /// When the next new batch is due, while it is not.
    pub(super) until: Option<Duration>,
    /// The batches before this offset are due at `latest_due` at the latest. A timestamp in the future would otherwise
    /// block the partition.
    capped_end: Offset,
    latest_due: Duration,
}

impl Delay {
    /// Whether the batch is not due yet. If so, `until` is set to the time at which it is.
    /// A batch is due `delay_ms` after its largest timestamp.
    fn holds_back(&mut self, now: Now, delay_ms: i64, batch: &LogBatch, readable_end: Offset) -> bool {
        let left_ms = batch.timestamp.saturating_add(delay_ms).saturating_sub(now.wall_ms);
        if delay_ms <= 0 || left_ms <= 0 {
            return false;
        }

        // Records that are readable now were produced by now, so none of them needs to wait longer than one full delay.
        if batch.first >= self.capped_end {
            self.capped_end = readable_end;
            self.latest_due = now.after_ms(delay_ms);
        }
        let due = now.after_ms(left_ms).min(self.latest_due);
        self.until = if due > now.monotonic { Some(due) } else { None };
        self.until.is_some()
    }
}

/// One call of [`SharePartition::acquire`].
struct Fetch {
    acquired: Vec<Acquired>,
    /// The state that the acquired records get.
    lock: State,
    /// What remains of the request's limit. It is negative after an overshoot.
    records_left: i64,
    /// How far the fetch may exceed that limit to reach the end of a log batch.
    overshoot: i64,
    batch_size: i64,
    /// The delivery count of the failing records to which the fetch is limited.
    isolated: Option<i16>,
}

impl Fetch {
    /// Adds the offsets to the result, and counts them against the request's limit. Returns true if they were joined
    /// with the previous range.
    fn add(&mut self, first: Offset, end: Offset, delivery_count: i16) -> bool {
        self.records_left -= end - first;
        if let Some(last) = self.acquired.last_mut()
            && last.end == first
            && last.delivery_count == delivery_count
            && last.end - last.first < self.batch_size
        {
            last.end = end;
            return true;
        }
        self.acquired.push(Acquired { first, end, delivery_count });
        false
    }
}

impl SharePartition {
    /// The offset from which to read the log; `None` while no record can be acquired, whatever the log has.
    /// Released records come first. New ones need room in the window, the limit on records in flight.
    pub fn next_offset(&self, is_memory_low: bool) -> Option<Offset> {
        if let Some(redelivery) = self.ranges.iter().find(|range| self.is_deliverable(range)) {
            return Some(redelivery.first);
        }
        let may_acquire_new = self.delay.until.is_none() && self.free_locks(is_memory_low) > 0;
        may_acquire_new.then(|| self.ranges.end())
    }

    /// The first offset after the window, if that is full and has no record to deliver again.
    /// The configured window counts here, not the smaller one that applies while memory is low.
    pub fn blocked_at(&self) -> Option<Offset> {
        let is_memory_low = false;
        let is_blocked =
            self.free_locks(is_memory_low) <= 0 && !self.ranges.iter().any(|range| self.is_deliverable(range));
        is_blocked.then(|| self.ranges.end())
    }

    /// A released record is delivered again only when the write with its release is complete.
    /// `stored` is the number of the last write that the share coordinator has completed.
    fn is_deliverable(&self, range: &Range) -> bool {
        range.state == State::Available && range.write <= self.stored
    }

    /// How many new records fit into the window. Kafka's window includes final records. With a retry back-off they
    /// count once per range, or one failing record would stop the partition for all its back-offs.
    /// A record is final once it is acknowledged or archived.
    fn free_locks(&self, is_memory_low: bool) -> i64 {
        // While dead letters are stalled, the window begins after the leading ranges that need no further delivery.
        // A dead letter is a failed record's copy in the dead-letter topic. The record is `Archiving` until that is
        // written.
        let is_behind = |range: &&Range| range.state.is_final() || matches!(range.state, State::Archiving(_));
        let allowed_behind = if self.are_letters_stalled && !is_memory_low { MAX_STALLED_RANGES } else { 0 };
        let behind = self.ranges.iter().take(allowed_behind).take_while(is_behind).count();

        let mut window = self.ranges.iter().skip(behind);
        let used = match self.options.backoff_ms {
            0 => window.next().map_or(0, |first| self.ranges.end() - first.first),
            _ => window.map(|range| if range.state.is_final() { 1 } else { range.len() }).sum(),
        };

        let limit = if is_memory_low { LOW_MEMORY_LOCKS } else { i64::MAX };
        self.options.max_locks.min(limit) - used
    }

    /// Locks records of these batches for a member, and archives the offsets that have nothing to deliver. An archived
    /// offset is never delivered. In each batch, the released records come first, and then the new ones.
    pub fn acquire(&mut self, now: Now, request: &Acquire, log: &LogRead) -> Vec<Acquired> {
        // `i32::MAX` adds no limit, because `MaxRecords` is an int32.
        let record_limit = if request.is_memory_low { LOW_MEMORY_LOCKS } else { i32::MAX.into() };
        let mut fetch = Fetch {
            acquired: Vec::new(),
            lock: State::Acquired { owner: request.owner, until: now.after_ms(self.options.lock_ms) },
            records_left: request.max_records.min(record_limit),
            overshoot: if request.is_exact || request.is_memory_low { 0 } else { MAX_OVERSHOOT },
            // In the mode `record_limit`, `BatchSize` does not split the result.
            batch_size: if request.is_exact { i64::MAX } else { request.batch_size },
            isolated: None,
        };
        // `position` is the end of the previous batch. `self.ranges` has the state of the in-flight offsets, and its
        // end is the first offset that has been neither delivered nor archived.
        let mut position = log.from;
        let mut free_locks = self.free_locks(request.is_memory_low);

        for batch in &log.batches {
            // The ranges of in-flight records have no holes, so the fetch ends after a batch that it has taken only in
            // part.
            if position > self.ranges.end() {
                break;
            }

            // Archive the gap before the batch, and the batch too if it has nothing to deliver.
            self.skip(position, if batch.is_skipped { batch.end } else { batch.first });
            position = batch.end;
            if batch.is_skipped {
                continue;
            }

            if fetch.records_left <= 0 || !self.redeliver(&mut fetch, batch) {
                break;
            }

            // The rest of the batch has never been delivered.
            let first = self.ranges.end();
            if first >= batch.end {
                continue;
            }
            let allowed = fetch.records_left.min(free_locks);
            // A fetch that `redeliver` has limited to failing records, which are near the delivery limit, takes no new
            // ones.
            let is_full = allowed <= 0 || fetch.isolated.is_some();
            if is_full || self.delay.holds_back(now, self.options.delay_ms, batch, log.readable_end) {
                break;
            }

            // To reach the end of the batch, the overshoot may exceed both the request's limit and the window.
            let end = batch.end.min(first.saturating_add(allowed + fetch.overshoot));
            free_locks -= end - first;
            let delivery_count = 1;
            let continues_range = fetch.add(first, end, delivery_count);
            // `ranges` gets the same boundaries as the response, so a range's `original_len` is what was delivered
            // together.
            if continues_range {
                self.ranges.grow_last(end);
            } else {
                self.ranges.extend_to(end, fetch.lock, delivery_count);
            }
        }

        // This moves the start offset past the archived offsets, and joins equal ranges.
        self.ranges.compact();
        fetch.acquired
    }

    /// Acquires the available in-flight records of a batch. Returns false if the fetch must end here.
    fn redeliver(&mut self, fetch: &mut Fetch, batch: &LogBatch) -> bool {
        let mut position = batch.first;
        loop {
            let found = self.ranges.overlapping(position, batch.end).find(|range| self.is_deliverable(range)).copied();
            let Some(range) = found else { return true };

            // If the first records of a fetch are failing ones, it takes only records with their delivery count.
            // Otherwise it ends before the first failing record.
            let isolation_limit = self.isolation_limit(&range);
            if let Some(limit) = isolation_limit
                && fetch.acquired.is_empty()
            {
                fetch.isolated = Some(range.count);
                fetch.overshoot = 0;
                fetch.records_left = fetch.records_left.min(limit);
            }
            let needed_isolation = isolation_limit.is_some().then_some(range.count);
            let allowed = fetch.records_left + fetch.overshoot;
            if allowed <= 0 || fetch.isolated != needed_isolation {
                return false;
            }

            let first = range.first.max(position);
            position = range.end.min(batch.end).min(first.saturating_add(allowed));
            // Acquiring raises the stored delivery count, but `range` is a copy from before that.
            self.ranges.change(first, position, |_| Some(fetch.lock));
            fetch.add(first, position, range.count + 1);
        }
    }

    /// From half the delivery limit on, each delivery has half as many records, and the last one has a single record.
    /// A record that crashes its consumer then takes no other record to the limit.
    /// Returns the most records that a fetch of this range may take; `None` if the range is not failing yet.
    fn isolation_limit(&self, range: &Range) -> Option<i64> {
        let limit = i64::from(self.options.delivery_limit);
        let count = i64::from(range.count);
        let is_last_delivery = count > 0 && count + 1 >= limit;
        if is_last_delivery {
            return Some(1);
        }

        // The first redelivery is never halved, unless it is the last delivery.
        let first_halved_count = ((limit + 1) / 2).max(2);
        let halvings = count - first_halved_count + 1;
        // `original_len` is the length of the range at its first delivery. The cap keeps the shift within an `i64`.
        (halvings > 0).then(|| (range.original_len >> halvings.min(62)).max(1))
    }
}
