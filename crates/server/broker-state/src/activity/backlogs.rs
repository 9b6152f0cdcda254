//! What the lag sampler knows about the logs that groups read: their ends, and the oldest unread record behind each
//! committed offset. It does no I/O.
//!
//! Only a search in the leader's log finds that record. Groups at the same offset share a search, and its result is
//! kept while a group stays there. So a group that has caught up or stands still causes no search.
//!
//! A *sample* is one round of the sampler. Samples are numbered from 1, and a log's *end* is its high watermark.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};

use types::{Offset, TimestampMs, Uuid};

/// The maximum number of searches in one minute, and so in one sample.
const MAX_SEARCHES: i64 = 10_000;
const MINUTE_MS: i64 = 60_000;
/// The earlier high watermarks that are kept of each partition, about a minute apart.
const MAX_EARLIER_ENDS: usize = 10;

/// A topic's id and a partition's number.
pub type PartitionId = (Uuid, i32);

/// The log start offset, the last stable offset and the high watermark of a partition.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bounds {
    pub start: Offset,
    pub stable: Offset,
    pub end: Offset,
}

/// The result of a search: there is nothing to read before `offset`. With a timestamp, a record is at `offset`.
#[derive(Clone, Copy, Debug)]
pub struct Unread {
    pub offset: Offset,
    pub timestamp: Option<TimestampMs>,
}

/// What a group has left to read in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backlog {
    /// From the oldest unread record to the high watermark.
    pub offsets: std::ops::Range<Offset>,
    /// How long that record has waited; `None` until a search has found it.
    pub age_ms: Option<i64>,
    /// The last time at which the log is known to have grown.
    pub appended_ms: TimestampMs,
    /// The leader has not responded, so the values are those of its last response.
    pub is_stale: bool,
}

#[derive(Debug)]
struct Entry {
    unread: Unread,
    /// The record is at or behind an open transaction, which may still abort. So each sample searches for it again.
    is_provisional: bool,
    /// The first and the last sample in which a group was at this offset.
    first_sample: u64,
    last_sample: u64,
}

impl Entry {
    fn needs_search(&self) -> bool {
        self.unread.timestamp.is_none() || self.is_provisional
    }
}

#[derive(Debug, Default)]
struct KnownLog {
    bounds: Bounds,
    measured_ms: TimestampMs,
    /// The time of the last sample that has found a higher end than the one before it.
    grown_ms: TimestampMs,
    /// The last sample in which the leader responded, and the last in which a group had an offset here.
    measured_in: u64,
    used_in: u64,
    /// Times with the high watermark at each, the oldest first.
    earlier_ends: VecDeque<(TimestampMs, Offset)>,
    /// By the offset of a group.
    entries: BTreeMap<Offset, Entry>,
}

impl KnownLog {
    /// Stores the bounds that the leader has returned in this sample, and notes when the log had which end.
    fn measure(&mut self, bounds: Bounds, sample: u64, now_ms: TimestampMs) {
        // After a truncation, the same offsets get other records.
        if bounds.end < self.bounds.end {
            self.entries.clear();
            self.earlier_ends.clear();
        }

        match self.earlier_ends.back_mut() {
            // The end has not moved, so the log is known to have lacked the next record until now.
            Some(last) if last.1 == bounds.end => last.0 = now_ms,
            // The ends are kept about a minute apart. The margin admits a periodic sample that comes slightly early.
            Some(last) if now_ms - last.0 < MINUTE_MS / 10 * 9 => {}
            _ => self.earlier_ends.push_back((now_ms, bounds.end)),
        }
        if self.earlier_ends.len() > MAX_EARLIER_ENDS {
            self.earlier_ends.pop_front();
        }

        // The first measurement has no earlier end to compare with.
        if self.measured_in > 0 && bounds.end > self.bounds.end {
            self.grown_ms = now_ms;
        }
        self.bounds = bounds;
        self.measured_ms = now_ms;
        self.measured_in = sample;
    }

    /// The time from which the record at `offset` counts as waiting. Producers choose timestamps, so `timestamp` is
    /// limited to the time in which the record can have been appended: after the log last lacked it, and before the
    /// last measurement.
    fn waiting_since(&self, offset: Offset, timestamp: TimestampMs) -> TimestampMs {
        timestamp.max(self.absent_at(offset).unwrap_or(timestamp)).min(self.measured_ms)
    }

    /// The last known time at which the log did not have this offset yet.
    fn absent_at(&self, offset: Offset) -> Option<TimestampMs> {
        self.earlier_ends.iter().rev().find(|(_, end)| *end <= offset).map(|(time, _)| *time)
    }
}

/// The logs that the groups of this broker read. Its size follows the offsets of the last sample.
#[derive(Debug, Default)]
pub struct Backlogs {
    logs: BTreeMap<PartitionId, KnownLog>,
    sample: u64,
    /// The number of searches that are still allowed, and when that was computed.
    allowance: i64,
    allowed_ms: TimestampMs,
}

impl Backlogs {
    /// Starts a sample. `measured` has the bounds of the partitions whose leaders have responded, and `positions` has
    /// each group's committed offsets. Returns the offsets from which the caller should search for the oldest unread
    /// record. The caller passes the results to `learn`.
    pub fn plan(
        &mut self,
        measured: impl IntoIterator<Item = (PartitionId, Bounds)>,
        positions: impl IntoIterator<Item = (PartitionId, Offset)>,
        now_ms: TimestampMs,
    ) -> BTreeMap<PartitionId, Vec<Offset>> {
        self.sample += 1;
        let sample = self.sample;
        for (id, bounds) in measured {
            self.logs.entry(id).or_default().measure(bounds, sample, now_ms);
        }

        for (id, offset) in positions {
            // A partition whose leader has never responded has no bounds to compare the offset with.
            let Some(log) = self.logs.get_mut(&id) else { continue };
            log.used_in = sample;
            // Retention may have deleted the records at the group's offset.
            let from = offset.max(log.bounds.start);
            // A group that has caught up gets no entry. An existing entry keeps the result of its search.
            if from < log.bounds.end {
                let unread = Unread { offset: from, timestamp: None };
                let new = Entry { unread, is_provisional: false, first_sample: sample, last_sample: sample };
                log.entries.entry(from).or_insert(new).last_sample = sample;
            }
        }

        // Forget the offsets and the logs that no group has in this sample.
        self.logs.retain(|_, log| {
            log.entries.retain(|_, entry| entry.last_sample == sample);
            log.used_in == sample
        });

        // The allowance is a token bucket, which refills at `MAX_SEARCHES` a minute.
        let elapsed_ms = now_ms.saturating_sub(self.allowed_ms).clamp(0, MINUTE_MS);
        self.allowance = MAX_SEARCHES.min(self.allowance + elapsed_ms * MAX_SEARCHES / MINUTE_MS);
        self.allowed_ms = now_ms;
        self.choose_searches()
    }

    /// Chooses the offsets to search from, as many as the allowance permits. If there are too many, the offsets at
    /// which a group has stood longest come first, and then the largest backlogs.
    fn choose_searches(&mut self) -> BTreeMap<PartitionId, Vec<Offset>> {
        let mut wanted = Vec::new();
        // A leader that has not responded in this sample is not queried again.
        for (id, log) in self.logs.iter().filter(|(_, log)| log.measured_in == self.sample) {
            for entry in log.entries.values() {
                let offset = entry.unread.offset;
                if entry.needs_search() && offset < log.bounds.end {
                    wanted.push((entry.first_sample, Reverse(log.bounds.end - offset), *id, offset));
                }
            }
        }

        let allowed = self.allowance as usize;
        if wanted.len() > allowed {
            wanted.select_nth_unstable(allowed);
            wanted.truncate(allowed);
        }
        self.allowance -= wanted.len() as i64;

        let mut searches: BTreeMap<PartitionId, Vec<Offset>> = BTreeMap::new();
        for (_, _, id, offset) in wanted {
            searches.entry(id).or_default().push(offset);
        }
        searches
    }

    /// Stores the results of a partition's searches, by the offset from which each started.
    pub fn learn(&mut self, id: PartitionId, results: &BTreeMap<Offset, Unread>) {
        let Some(log) = self.logs.get_mut(&id) else { return };
        let mut entries = std::mem::take(&mut log.entries);
        for (from, entry) in entries.iter_mut().filter(|(_, entry)| entry.needs_search()) {
            // The search started at `unread.offset`, which an earlier search may have moved beyond the group's offset.
            let Some(found) = results.get(&entry.unread.offset) else { continue };
            // A record at or beyond the measured end was appended after the measurement, so it is no part of this
            // backlog.
            let timestamp = found.timestamp.filter(|_| found.offset < log.bounds.end);
            // A record that is found again keeps the time from which it has waited.
            let earlier_ms = entry.unread.timestamp.filter(|_| found.offset == entry.unread.offset);
            entry.is_provisional = found.offset >= log.bounds.stable;
            entry.unread = Unread {
                offset: found.offset.min(log.bounds.end).max(*from),
                timestamp: timestamp
                    .map(|written_ms| earlier_ms.unwrap_or_else(|| log.waiting_since(found.offset, written_ms))),
            };
        }
        log.entries = entries;
    }

    /// The oldest unread record behind an offset and since when it has waited. `None` unless a group was at that offset
    /// in the last sample, and a search has found the record.
    pub fn waiting(&self, id: PartitionId, from: Offset) -> Option<(Offset, TimestampMs)> {
        let unread = self.logs.get(&id)?.entries.get(&from)?.unread;
        Some((unread.offset, unread.timestamp?))
    }

    /// The last known time at which the log did not have this offset yet.
    pub fn absent_at(&self, id: PartitionId, offset: Offset) -> Option<TimestampMs> {
        self.logs.get(&id)?.absent_at(offset)
    }

    /// The backlog behind an offset of this sample; `None` if the partition's leader has never responded.
    pub fn behind(&self, id: PartitionId, offset: Offset) -> Option<Backlog> {
        let log = self.logs.get(&id)?;
        let from = offset.max(log.bounds.start);
        let is_stale = log.measured_in != self.sample;
        // An offset without an entry has nothing behind it.
        let unread = log.entries.get(&from).map_or(Unread { offset: from, timestamp: None }, |entry| entry.unread);
        let age_ms = match unread.timestamp {
            // While a partition is offline the age stands still, because no consumer could read the record.
            Some(since_ms) => Some(log.measured_ms.saturating_sub(since_ms).max(0)),
            // Either nothing is unread, or no search is possible because the leader does not respond.
            None if is_stale || unread.offset >= log.bounds.end => Some(0),
            None => None,
        };

        let offsets = unread.offset.min(log.bounds.end)..log.bounds.end;
        let appended_ms = log.grown_ms.max(unread.timestamp.unwrap_or(0));
        Some(Backlog { offsets, age_ms, appended_ms, is_stale })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: PartitionId = (Uuid::ZERO, 0);
    const START_MS: i64 = 100 * MINUTE_MS;

    fn until(end: Offset) -> Option<Bounds> {
        Some(Bounds { start: 0, stable: end, end })
    }

    /// Takes a sample in which each search finds a record with this timestamp at once. Returns the number of searches.
    fn sample(backlogs: &mut Backlogs, minute: i64, bounds: Option<Bounds>, offsets: &[Offset], time: i64) -> usize {
        let positions = offsets.iter().map(|offset| (ID, *offset));
        let mut searches = backlogs.plan(bounds.map(|it| (ID, it)), positions, START_MS + minute * MINUTE_MS);
        let searched = searches.remove(&ID).unwrap_or_default();
        let results = searched.iter().map(|&offset| (offset, Unread { offset, timestamp: Some(time) }));
        backlogs.learn(ID, &results.collect());
        searched.len()
    }

    fn lag(backlogs: &Backlogs, offset: Offset) -> (i64, Option<i64>) {
        let backlog = backlogs.behind(ID, offset).expect("the leader has responded");
        (backlog.offsets.end - backlog.offsets.start, backlog.age_ms.map(|it| it / MINUTE_MS))
    }

    #[test]
    fn groups_share_a_search_and_repeat_it_only_when_retention_passes_them() {
        let mut backlogs = Backlogs::default();
        assert_eq!(sample(&mut backlogs, 0, until(50), &[10, 10, 50, 70], 0), 1);
        assert_eq!([10, 50, 70].map(|it| lag(&backlogs, it)), [(40, Some(100)), (0, Some(0)), (0, Some(0))]);
        assert_eq!(sample(&mut backlogs, 1, until(60), &[10], 0), 0);
        assert_eq!(lag(&backlogs, 10), (50, Some(101)));

        let retained = Some(Bounds { start: 30, stable: 60, end: 60 });
        assert_eq!(sample(&mut backlogs, 2, retained, &[10, 20], START_MS), 1);
        assert_eq!(lag(&backlogs, 10), (30, Some(2)));
        sample(&mut backlogs, 3, retained, &[], 0);
        assert!(backlogs.logs.is_empty());
    }

    #[test]
    fn an_offline_partition_keeps_its_last_values() {
        let mut backlogs = Backlogs::default();
        sample(&mut backlogs, 0, until(50), &[10], 0);
        assert_eq!(sample(&mut backlogs, 9, None, &[10], 0), 0);
        assert_eq!(lag(&backlogs, 10), (40, Some(100)));
        assert!(backlogs.behind(ID, 10).unwrap().is_stale);
    }

    #[test]
    fn group_ages_behind_an_open_transaction_until_that_aborts() {
        let mut backlogs = Backlogs::default();
        for minute in [0, 1] {
            assert_eq!(sample(&mut backlogs, minute, Some(Bounds { start: 0, stable: 10, end: 50 }), &[10], 0), 1);
            assert_eq!(lag(&backlogs, 10), (40, Some(100 + minute)));
        }
        backlogs.plan(until(51).map(|it| (ID, it)), [(ID, 10)], START_MS + 2 * MINUTE_MS);
        backlogs.learn(ID, &[(10, Unread { offset: 51, timestamp: None })].into());
        assert_eq!(lag(&backlogs, 10), (0, Some(0)));
    }

    #[test]
    fn past_and_future_timestamps_are_clamped_to_the_samplers_observations() {
        for (timestamp, minutes) in [(0, 3), (i64::MAX, 2)] {
            let mut backlogs = Backlogs::default();
            for (minute, end) in [(0, 10), (1, 20), (3, 20)] {
                sample(&mut backlogs, minute, until(end), &[10], timestamp);
            }
            assert_eq!(lag(&backlogs, 10), (10, Some(minutes)));
        }
    }

    #[test]
    fn searches_beyond_the_limit_wait_for_the_next_minute() {
        let mut backlogs = Backlogs::default();
        let offsets = Vec::from_iter(0..MAX_SEARCHES + 5);
        assert_eq!(sample(&mut backlogs, 0, until(50_000), &offsets, 0), MAX_SEARCHES as usize);
        assert_eq!((lag(&backlogs, 0).1, lag(&backlogs, MAX_SEARCHES).1), (Some(100), None));
        assert_eq!(sample(&mut backlogs, 0, until(50_000), &offsets, 0), 0);
        assert_eq!(sample(&mut backlogs, 1, until(50_000), &offsets, 0), 5);
    }
}
