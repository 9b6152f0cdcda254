//! The lag of the groups that this broker coordinates: the last sample and the history, for the console and the
//! metrics. `lifecycle/lag_sampler.rs` takes the samples.
//!
//! A *row* is one group in one topic. A *search* is the sampler's query to a leader for the oldest unread record, whose
//! timestamp gives the lag in time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use activity_reports::{GroupLag, Key, TimeSeries};
use parking_lot::Mutex;
use tokio::sync::Notify;
use types::{REDRIVE_GROUP_PREFIX, SharedSort, TimestampMs};

const HISTORY_BYTES: usize = 16 << 20;
/// Up to this number of rows a sample is so cheap that a request waits for a new one.
const FEW_ROWS: usize = 1_000;
/// How long a request waits for that sample, because a partition's leader may not respond.
const SAMPLE_TIMEOUT: Duration = Duration::from_millis(100);
/// The time between the samples that requests cause, with few rows and with many.
const MIN_INTERVALS_MS: [TimestampMs; 2] = [1_000, 4_000];
/// The time between requested samples of many rows is at least this much for each row, and for each pair of a group and
/// a partition. So requests cannot make the sampler take more than a small part of a core.
const INTERVAL_US_PER_ROW: i64 = 3_000;
const INTERVAL_US_PER_POSITION: i64 = 500;
/// A scrape of the metrics requests a sample if the last one is this old.
const MIN_SCRAPE_INTERVAL_MS: TimestampMs = 10_000;
/// Consumers commit every five seconds by default, so a rate over a shorter time would jump.
const MIN_RATE_WINDOW_MS: TimestampMs = 15_000;

/// A group in one topic, as the sums over its partitions that have a committed offset or an owner.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    pub is_share: bool,
    pub members: usize,
    pub partitions: usize,
    /// The sum of the offsets up to which the group has consumed.
    pub finished: i64,
    pub lag: i64,
    /// How long the oldest unread record has waited, in the partitions where that is known.
    pub age_ms: i64,
    /// Whether that time is unknown in a partition with a lag.
    pub lacks_an_age: bool,
    /// Whether an offset of a partition is unknown or out of date.
    pub is_incomplete: bool,
    /// Whether it is behind only in partitions without a committed offset that have got no record since their
    /// assignment. A consumer that has started at the end and commits only what it reads looks like that.
    pub predates_assignment: bool,
}

#[derive(Clone, Debug)]
pub struct Row {
    /// The group's id and the topic's id.
    pub key: Key,
    pub progress: Progress,
    /// The offsets that the group finishes per second.
    pub rate: f32,
    /// For how long the group has been trying to reach the end offsets of an earlier sample.
    pub waited_ms: i64,
    /// A time, and the offsets that were finished then.
    rate_from: (TimestampMs, i64),
    /// A time, and the end offsets at that time, which the group has not reached yet.
    awaited: (TimestampMs, i64),
}

impl Row {
    /// Derives the rate and the waiting time from `last`, the same row in the previous sample.
    fn new(key: Key, progress: Progress, last: Option<&Row>, now_ms: TimestampMs) -> Row {
        let Progress { finished, lag, .. } = progress;
        let rate_from = (now_ms, finished);
        let awaited = (now_ms, finished.saturating_add(lag));
        let mut row = Row { key, progress, rate: 0.0, waited_ms: 0, rate_from, awaited };
        // Sums over other partitions cannot be compared.
        let Some(last) = last.filter(|last| last.progress.partitions == progress.partitions) else { return row };

        match now_ms - last.rate_from.0 {
            ..MIN_RATE_WINDOW_MS => {
                row.rate = last.rate;
                row.rate_from = last.rate_from;
            }
            millis => row.rate = finished.saturating_sub(last.rate_from.1).max(0) as f32 * 1e3 / millis as f32,
        }

        // The wait continues until the group reaches the earlier end offsets. Then it starts again with the present
        // ones.
        if lag > 0 && last.progress.lag > 0 && finished < last.awaited.1 {
            row.awaited = last.awaited;
            row.waited_ms = (now_ms - last.awaited.0).max(0);
        }
        row
    }

    /// The lag in time. Where a search is outstanding, it is at least the time for which the sampler has seen the
    /// backlog. `None` if nothing is known, because 0 would end an alert.
    pub fn age_ms(&self) -> Option<i64> {
        match self.progress.lacks_an_age {
            true => Some(self.progress.age_ms.max(self.waited_ms)).filter(|age_ms| *age_ms > 0),
            false => Some(self.progress.age_ms),
        }
    }

    /// The sort key for the metrics: the larger, the more they need the row. A short wait does not count, so that the
    /// order is steadier.
    fn urgency(&self) -> (i64, i64) {
        (self.age_ms().filter(|age_ms| *age_ms >= GroupLag::BEHIND_MS).unwrap_or(0), self.progress.lag)
    }
}

#[derive(Debug, Default)]
pub struct LagSample {
    /// The rows that have waited for `GroupLag::BEHIND_MS` come first. Within both parts, the largest lag is first.
    pub rows: Vec<Row>,
    /// The indexes of the rows that the metrics report, the most urgent first.
    pub for_metrics: Vec<usize>,
    /// The groups that are left out, because the broker has more offsets than a sample covers.
    pub skipped_groups: usize,
    recorded_ms: TimestampMs,
    /// The shortest time between requested samples of this size.
    min_interval_ms: TimestampMs,
}

#[derive(Debug)]
pub struct Lags {
    last: Mutex<Arc<LagSample>>,
    pub history: Mutex<TimeSeries>,
    /// A large sample holds the lock for long, so only blocking work takes it.
    pub backlogs: Mutex<super::Backlogs>,
    requested_ms: Mutex<TimestampMs>,
    /// Wakes the sampler.
    pub requested: Notify,
    recorded: Notify,
}

impl Lags {
    pub(super) fn new() -> Lags {
        let (last, backlogs, requested_ms, requested, recorded) = Default::default();
        Lags {
            last,
            history: Mutex::new(TimeSeries::of_gauges(HISTORY_BYTES)),
            backlogs,
            requested_ms,
            requested,
            recorded,
        }
    }

    pub fn last(&self) -> Arc<LagSample> {
        self.last.lock().clone()
    }

    /// Requests a sample unless one was just requested.
    /// With few rows it also waits briefly for the result.
    pub async fn refresh(&self, now_ms: TimestampMs) {
        let last = self.last();
        let has_many = last.rows.len() > FEW_ROWS;
        let min_interval_ms = match has_many {
            true => MIN_INTERVALS_MS[1].max(last.min_interval_ms),
            false => MIN_INTERVALS_MS[0],
        };
        {
            let mut requested_ms = self.requested_ms.lock();
            // The wall clock can jump back, and `abs` keeps that from blocking all requests.
            if (now_ms - *requested_ms).abs() < min_interval_ms {
                return;
            }
            *requested_ms = now_ms;
        }

        // Created before the request, so that it cannot miss the sample.
        let recorded = self.recorded.notified();
        self.requested.notify_one();
        if !has_many {
            // After the timeout, the caller uses the previous sample.
            tasks::timeout(SAMPLE_TIMEOUT, recorded).await;
        }
    }

    /// Requests a sample for the next scrape, so that the series of a group follow its coordinator within seconds.
    pub fn request_for_metrics(&self, now_ms: TimestampMs) {
        let last = self.last();
        if (now_ms - last.recorded_ms).abs() >= MIN_SCRAPE_INTERVAL_MS.max(last.min_interval_ms) {
            self.requested.notify_one();
        }
    }

    /// Stores a new sample: adds it to the history, orders its rows, and wakes the requests that wait for it.
    pub fn record(&self, sample: BTreeMap<Key, Progress>, skipped_groups: usize, now_ms: TimestampMs) {
        let last = self.last();
        let last: BTreeMap<&Key, &Row> = last.rows.iter().map(|row| (&row.key, row)).collect();
        let rows = sample.into_iter().map(|(key, progress)| {
            let last = last.get(&key).copied();
            Row::new(key, progress, last, now_ms)
        });
        let mut rows: Vec<Row> = rows.collect();

        // The history keeps three series for each row, in this order: the lag, the rate, and 1 for an incomplete
        // sample.
        let values = |row: &Row| [row.progress.lag as f32, row.rate, f32::from(row.progress.is_incomplete)];
        self.history.lock().record(now_ms, rows.iter().map(|row| (row.key.clone(), values(row))));
        // `rank` is the pair of whether the row has waited for `GroupLag::BEHIND_MS`, and its lag. `shared_sort_by_key`
        // is `sort_by_key` with less generated code.
        rows.shared_sort_by_key(|row| Reverse(GroupLag::rank(row.waited_ms, row.progress.lag)));

        // The metrics omit a row without partitions, and the group of a redrive, which only stores the progress of
        // resending dead letters. `key.0` is the group id.
        let is_reported = |row: &Row| row.progress.partitions > 0 && !row.key.0.starts_with(REDRIVE_GROUP_PREFIX);
        let mut for_metrics: Vec<usize> = (0..rows.len()).filter(|index| is_reported(&rows[*index])).collect();
        for_metrics.shared_sort_by_key(|index| Reverse(rows[*index].urgency()));

        // A position is one group in one partition. A sample that costs more may be requested less often.
        let positions: usize = rows.iter().map(|row| row.progress.partitions).sum();
        let min_interval_ms =
            (rows.len() as i64 * INTERVAL_US_PER_ROW).max(positions as i64 * INTERVAL_US_PER_POSITION) / 1_000;
        let sample = LagSample { rows, for_metrics, skipped_groups, recorded_ms: now_ms, min_interval_ms };
        *self.last.lock() = Arc::new(sample);
        self.recorded.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use types::Uuid;

    use super::*;

    #[test]
    fn a_stuck_group_ranks_before_a_busy_one_with_a_larger_lag() {
        let lags = Lags::new();
        for minute in 0..3 {
            let groups = [("busy", minute * 60_000, 5_000), ("stuck", 7, 2)].map(|(id, finished, lag)| {
                ((id.into(), Uuid::ZERO), Progress { partitions: 1, finished, lag, ..Progress::default() })
            });
            lags.record(groups.into(), 0, minute * 60_000);
        }
        let sample = lags.last();
        let rows: Vec<_> = sample.rows.iter().map(|row| (row.key.0.as_str(), row.waited_ms, row.rate)).collect();
        assert_eq!(rows, [("stuck", 120_000, 0.0), ("busy", 0, 1_000.0)]);
    }

    #[test]
    fn the_metrics_rank_by_age_and_report_no_age_that_is_unknown() {
        let lags = Lags::new();
        let groups = [("large", 9_000, 5, false), ("old", 1, 600_000, false), ("unsearched", 50, 0, true)];
        let groups = groups.map(|(id, lag, age_ms, lacks_an_age)| {
            ((id.into(), Uuid::ZERO), Progress { partitions: 1, lag, age_ms, lacks_an_age, ..Progress::default() })
        });
        lags.record(groups.into(), 0, 0);
        let sample = lags.last();
        let rows = sample.for_metrics.iter().map(|index| &sample.rows[*index]);
        let ages: Vec<_> = rows.map(|row| (row.key.0.as_str(), row.age_ms())).collect();
        assert_eq!(ages, [("old", Some(600_000)), ("large", Some(5)), ("unsearched", None)]);
    }
}
