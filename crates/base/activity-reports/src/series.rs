//! The last 24 hours of many series, within a memory limit.
//!
//! A series stores a point only when its values change, so an idle one takes almost nothing. Older points are averaged
//! over longer steps. At the limit all steps double, so the resolution falls before any series is left out.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use types::{Str, TimestampMs, Uuid};

/// How far a history reaches back.
pub const DAY_MS: i64 = DAY_SECONDS as i64 * 1_000;
const DAY_SECONDS: u32 = 86_400;
/// Pairs of an age and a step, both in seconds. A point gets the step of the first age that it does not exceed.
const STEPS: [(u32, u32); 3] = [(600, 10), (3_600, 60), (u32::MAX, 300)];
/// With steps that have doubled this often, a series has only a few points.
const MAX_DOUBLINGS: u32 = 10;
/// How long the resolution stays before it may rise again.
const RECOVERY_SECONDS: u32 = 3_600;
/// The memory of a series besides its points and its name. The nodes of a B-tree may be half empty.
const SERIES_BYTES: usize = 2 * size_of::<(Key, Series)>() + 32;

/// The three values of a series at one time.
pub type Values = [f32; 3];

/// The name of a group or a connector, which is empty for a topic's own series, and the topic's id.
pub type Key = (Str, Uuid);

/// Equal steps in time. Each point is the mean of one step.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Axis {
    /// The start of the first step.
    pub start_ms: TimestampMs,
    /// The length of a step.
    pub step_ms: i64,
    /// The number of steps.
    pub points: usize,
}

impl Axis {
    /// The axis whose last step contains `now_ms`.
    pub fn until(now_ms: TimestampMs, step_ms: i64, points: usize) -> Axis {
        Axis { start_ms: (now_ms / step_ms + 1 - points as i64) * step_ms, step_ms, points }
    }

    /// The start of a step.
    pub fn time_ms(&self, index: usize) -> TimestampMs {
        self.start_ms.saturating_add(self.step_ms.saturating_mul(index as i64))
    }
}

/// Values that hold until the next point starts. NaN means that they are unknown.
#[derive(Clone, Copy, Debug)]
struct Point {
    /// In seconds since 1970, like all points in time of type `u32` in this file.
    start: u32,
    values: Values,
}

impl Point {
    fn is_known(&self) -> bool {
        !self.values[0].is_nan()
    }

    /// Compares the bits, so that an unknown value (NaN) equals itself.
    fn has(&self, values: Values) -> bool {
        self.values.map(f32::to_bits) == values.map(f32::to_bits)
    }
}

#[derive(Debug, Default)]
struct Series {
    points: Vec<Point>,
    /// The last call of [`TimeSeries::record`] that had values for it.
    round: u32,
}

impl Series {
    /// Appends a point at `now`, unless the values are unchanged. `doublings` is how often the steps of `STEPS` have
    /// doubled to save memory.
    fn push(&mut self, now: u32, values: Values, doublings: u32) {
        if self.points.last().is_some_and(|last| last.has(values)) {
            return;
        }
        // Two samples may share a second, and the clock may go back.
        self.points.truncate(self.points.partition_point(|point| point.start < now));
        // Thinning instead of growing keeps the series near the size that its steps require.
        if self.points.len() == self.points.capacity() {
            self.thin(now, doublings);
        }
        self.points.push(Point { start: now, values });
    }

    /// Drops what is older than a day, merges the points that lie within one step, and leaves room for a few more.
    fn thin(&mut self, now: u32, doublings: u32) {
        let mut kept: Vec<Point> = Vec::new();
        for (index, point) in self.points.iter().enumerate() {
            // The last point has no end yet, so it is never merged or dropped.
            let Some(end) = self.points.get(index + 1).map(|next| next.start) else {
                kept.push(*point);
                break;
            };

            let age = now.saturating_sub(end);
            let step = STEPS.iter().find(|(max_age, _)| age <= *max_age).map_or(1, |(_, step)| step << doublings);
            match kept.last_mut() {
                _ if age > DAY_SECONDS => {}
                // The previous point starts in the step in which this one ends. `end` is exclusive.
                Some(last) if last.start / step == (end - 1) / step => merge(last, point, end),
                _ => kept.push(*point),
            }
        }

        // `push` thins again when the spare capacity is used up. That grows with the series, so a long one is thinned
        // rarely.
        self.points = Vec::with_capacity(kept.len() + kept.len() / 8 + 2);
        self.points.extend(kept);
    }

    /// Adds the time-weighted mean of each step of the axis to its element of `line`, so that several series can be
    /// summed in one line. An element stays unchanged if the series has no known value in that step.
    fn add_to(&self, line: &mut [Option<Values>], axis: Axis, now_ms: TimestampMs) {
        let millis = |point: &Point| i64::from(point.start) * 1_000;
        // The index of the point that holds at the start of the current step.
        let mut first = 0;
        for (index, sum) in line.iter_mut().enumerate() {
            let from = axis.time_ms(index);
            // `to` is exclusive. The last point holds only up to and including `now_ms`, so future steps stay unknown.
            let to = axis.time_ms(index + 1).min(now_ms + 1);
            while self.points.get(first + 1).is_some_and(|next| millis(next) <= from) {
                first += 1;
            }

            // The sum of each value times the milliseconds for which it held, and the sum of those milliseconds.
            let mut weighted = [0.0; 3];
            let mut covered = 0.0;
            for (at, point) in self.points.iter().enumerate().skip(first).take_while(|(_, point)| millis(point) < to) {
                let end = self.points.get(at + 1).map_or(to, millis).min(to);
                let length = end.saturating_sub(millis(point).max(from)) as f64;
                if length > 0.0 && point.is_known() {
                    weighted =
                        std::array::from_fn(|column| weighted[column] + f64::from(point.values[column]) * length);
                    covered += length;
                }
            }

            if covered > 0.0 {
                let earlier_sum = sum.unwrap_or_default();
                *sum = Some(std::array::from_fn(|column| earlier_sum[column] + (weighted[column] / covered) as f32));
            }
        }
    }

    /// The estimated memory of the series with its key.
    fn bytes(&self, key: &Key) -> usize {
        SERIES_BYTES + key.0.len() + self.points.capacity() * size_of::<Point>()
    }
}

/// Makes `last` the mean of itself and the point behind it, which ends at `end`.
/// The mean is weighted by duration. If only one of the points is known, its values apply to both.
fn merge(last: &mut Point, next: &Point, end: u32) {
    let weight = (end - next.start) as f32 / (end - last.start) as f32;
    last.values = match (last.is_known(), next.is_known()) {
        (true, true) => {
            std::array::from_fn(|column| last.values[column] + (next.values[column] - last.values[column]) * weight)
        }
        (true, false) => last.values,
        (false, _) => next.values,
    };
}

/// Series of one kind.
#[derive(Debug)]
pub struct TimeSeries {
    series: BTreeMap<Key, Series>,
    /// The values of a series that a sample lacks.
    absent: Values,
    max_bytes: usize,
    /// The memory of the series without their points.
    bytes: usize,
    /// How often all steps have doubled to meet the memory limit.
    doublings: u32,
    /// When `doublings` last changed, in either direction.
    doubled_at: u32,
    /// Counts the calls of `record`.
    round: u32,
    is_full: bool,
}

impl TimeSeries {
    /// A history in which a series without a sample is zero.
    pub fn of_rates(max_bytes: usize) -> TimeSeries {
        let series = BTreeMap::new();
        let absent = [0.0; 3];
        TimeSeries { series, absent, max_bytes, bytes: 0, doublings: 0, doubled_at: 0, round: 0, is_full: false }
    }

    /// A history in which a series without a sample is unknown.
    pub fn of_gauges(max_bytes: usize) -> TimeSeries {
        TimeSeries { absent: [f32::NAN; 3], ..TimeSeries::of_rates(max_bytes) }
    }

    /// Records the values of all series that have any. They hold from `at_ms` until the next call.
    pub fn record(&mut self, at_ms: TimestampMs, sample: impl IntoIterator<Item = (Key, Values)>) {
        let now = u32::try_from(at_ms / 1_000).unwrap_or_default();
        self.round = self.round.wrapping_add(1);
        self.is_full = false;

        for (key, values) in sample {
            if !self.series.contains_key(&key) {
                let bytes = Series::default().bytes(&key);
                // The names and the fixed costs of all series may take a third of the limit.
                // The rest is for the points, so that thinning them always meets the limit.
                if self.bytes + bytes > self.max_bytes / 3 {
                    self.is_full = true;
                    continue;
                }
                self.bytes += bytes;
            }
            let series = self.series.entry(key).or_default();
            series.push(now, values, self.doublings);
            series.round = self.round;
        }

        // A series that this sample lacks gets the absent values. It is removed when it has had them for a day.
        self.series.retain(|_, series| {
            if series.round != self.round {
                series.push(now, self.absent, self.doublings);
            }
            series.round == self.round
                || series.points.last().is_some_and(|point| now.saturating_sub(point.start) < DAY_SECONDS)
        });
        self.fit(now);
    }

    /// Lowers the resolution of all series until they fit the memory limit. Raises it by one doubling once it has
    /// stayed the same for `RECOVERY_SECONDS` and memory allows.
    fn fit(&mut self, now: u32) {
        self.bytes = self.series.keys().map(|key| Series::default().bytes(key)).sum();
        while self.total_bytes() > self.max_bytes && self.doublings < MAX_DOUBLINGS {
            self.doublings += 1;
            self.doubled_at = now;
            for series in self.series.values_mut() {
                series.thin(now, self.doublings);
            }
        }

        let may_recover = self.doublings > 0 && now.abs_diff(self.doubled_at) > RECOVERY_SECONDS;
        // Halved steps can need twice as many points, so half of the limit must be free.
        if may_recover && self.total_bytes() < self.max_bytes / 2 {
            self.doublings -= 1;
            self.doubled_at = now;
        }
    }

    fn total_bytes(&self) -> usize {
        self.series.iter().map(|(key, series)| series.bytes(key)).sum()
    }

    /// Whether the last sample had a series for which there was no memory.
    pub fn is_full(&self) -> bool {
        self.is_full
    }

    /// The topics in which a group or a connector has a series.
    pub fn topics_of(&self, name: &Str) -> Vec<Uuid> {
        // Keys sort by name first, and the zero id is the lowest, so the range starts at the name's first series.
        let from_name = self.series.range((name.clone(), Uuid::ZERO)..).map(|(key, _)| key);
        from_name.take_while(|key| key.0 == *name).map(|key| key.1).collect()
    }

    /// Adds a series to a line, which has one element for each point of the axis.
    pub fn add_to(&self, line: &mut [Option<Values>], key: &Key, axis: Axis, now_ms: TimestampMs) {
        if let Some(series) = self.series.get(key) {
            series.add_to(line, axis, now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START_MS: i64 = 10 * DAY_MS;
    const HOUR_MS: i64 = 3_600_000;

    fn key(number: usize) -> Key {
        (number.to_string().into(), Uuid::from_random([7; 16]))
    }

    fn line(history: &TimeSeries, axis: Axis, now_ms: i64) -> Vec<Option<f32>> {
        let mut line = vec![None; axis.points];
        history.add_to(&mut line, &key(0), axis, now_ms);
        line.into_iter().map(|values| Some(values?[0].round())).collect()
    }

    #[test]
    fn a_burst_keeps_its_time_and_its_volume_for_a_day_and_then_expires() {
        let mut history = TimeSeries::of_rates(1 << 20);
        for at_ms in (0..DAY_MS).step_by(10_000) {
            let rate = if at_ms / 10_000 % 2 == 0 { 50.0 } else { 150.0 };
            let is_busy = at_ms / HOUR_MS == 1 || at_ms / HOUR_MS >= 20;
            history.record(START_MS + at_ms, is_busy.then(|| (key(0), [rate; 3])));
        }
        let hours = line(&history, Axis { start_ms: START_MS, step_ms: HOUR_MS, points: 25 }, START_MS + DAY_MS - 1);
        assert_eq!(hours[..3], [None, Some(100.0), Some(0.0)]);
        assert_eq!(hours[19..], [Some(0.0), Some(100.0), Some(100.0), Some(100.0), Some(100.0), None]);
        assert!(history.total_bytes() < 4_000, "{}", history.total_bytes());
        history.record(START_MS + DAY_MS, []);
        history.record(START_MS + 2 * DAY_MS, []);
        assert_eq!(history.total_bytes(), 0);
    }

    #[test]
    fn an_idle_series_outlasts_a_clock_that_goes_back() {
        let mut history = TimeSeries::of_rates(1 << 20);
        history.record(START_MS, [(key(0), [1.0; 3])]);
        history.record(START_MS + 20_000, []);
        history.record(START_MS + 10_000, []);
        assert_eq!(history.topics_of(&key(0).0), [key(0).1]);
    }

    #[test]
    fn the_limit_lowers_the_resolution_and_then_rejects_further_series() {
        const LIMIT: usize = 40_000;
        let mut history = TimeSeries::of_rates(LIMIT);
        for at_ms in (0..DAY_MS).step_by(60_000) {
            let rate = (at_ms / 60_000 % 2 * 200) as f32;
            history.record(START_MS + at_ms, (0..40).map(|number| (key(number), [rate; 3])));
            assert!(history.total_bytes() <= LIMIT && !history.is_full());
        }
        let day = Axis { start_ms: START_MS, step_ms: DAY_MS, points: 1 };
        assert_eq!((line(&history, day, START_MS + DAY_MS), history.series.len()), (vec![Some(100.0)], 40));
        for round in 0..200 {
            let values = [round as f32; 3];
            history.record(START_MS + DAY_MS + round * 600_000, (0..500).map(|number| (key(number), values)));
            assert!(history.total_bytes() <= LIMIT && history.is_full(), "{}", history.total_bytes());
        }
    }

    #[test]
    fn a_gauge_has_gaps_and_survives_a_clock_that_goes_back() {
        let mut history = TimeSeries::of_gauges(1 << 20);
        for (second, value) in [(0, Some(5.0)), (10, None), (30, Some(9.0)), (20, Some(7.0))] {
            history.record(START_MS + second * 1_000, value.map(|it| (key(0), [it; 3])));
        }
        let now_ms = START_MS + 35_000;
        assert_eq!(line(&history, Axis::until(now_ms, 10_000, 4), now_ms), [Some(5.0), None, Some(7.0), Some(7.0)]);
        assert_eq!(line(&history, Axis { start_ms: i64::MIN, step_ms: -1, points: 2 }, now_ms), [None, None]);
    }
}
