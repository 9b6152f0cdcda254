//! Assigns the records of a partition to steps. A step is named by the time of its end.
//!
//! A record belongs to the step of its timestamp. If that step has run, the record is *late*, and joins the first step
//! that has not. No record is left out, and each is new in exactly one step.
//!
//! Timestamps are not in order, so a step is not a range of offsets. It is the difference between two [`Cut`]s, and a
//! cut is two offsets and a time. With the step that ends at 20:
//!
//! ```text
//! timestamps   12  17  19  21  18  22  19  23  24
//!                          ^ boundary      ^ horizon
//! in the cut    x   x   x       x       x
//! ```
//!
//! A record such as the 18, which comes behind one of a later step, is a *straggler*.
//!
//! The *open* step is the first that has not run. The *position* is what a query stores to resume after a restart: the
//! end of its last step, and a `Window` for each partition.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use types::Offset;
use vltava_client::ConsumerRecord;

/// A producer's clock may be this far ahead. A later timestamp is *from the future*, and says nothing about its step.
pub(crate) const MAX_CLOCK_SKEW_MS: i64 = 5_000;

/// A timestamp this long after the end of a step shows that the step was due before the record was written.
///
/// A query that catches up cannot know when a record has arrived, and must not read the whole log for each step. So the
/// timestamps before a record stand for the clock. The margin is such that they never close a step that runs on time.
pub(crate) fn lookahead_ms(delay_ms: i64) -> i64 {
    delay_ms + 2 * MAX_CLOCK_SKEW_MS
}

/// The end of the step that contains a time.
pub(crate) fn step_end_ms(time_ms: i64, every_ms: i64) -> i64 {
    time_ms.div_euclid(every_ms).saturating_add(1).saturating_mul(every_ms)
}

/// The times against which a record's timestamp is judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// The length of a step.
    pub(crate) every_ms: i64,
    /// How long after its end a step runs.
    pub(crate) delay_ms: i64,
    /// The end of the first step that has not run.
    pub(crate) open_end_ms: i64,
    pub(crate) now_ms: i64,
}

impl Times {
    /// The first step that was not yet due when a record with this timestamp was written.
    fn first_open_at(self, timestamp_ms: i64) -> i64 {
        step_end_ms(timestamp_ms.saturating_sub(lookahead_ms(self.delay_ms)), self.every_ms)
    }
}

/// The records of a partition that belong to one step or to an earlier one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Cut {
    /// The first record of a later step. The cut has all records before it.
    pub(crate) boundary: Offset,
    /// From the boundary up to this offset, the cut has the records with a timestamp before `time_ms`.
    pub(crate) horizon: Offset,
    time_ms: i64,
}

impl Cut {
    fn contains(self, offset: Offset, timestamp_ms: i64) -> bool {
        offset < self.boundary || (offset < self.horizon && timestamp_ms < self.time_ms)
    }
}

/// The cuts of one partition for one run of the statement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowCuts {
    pub(crate) start: Cut,
    /// What the earlier steps have reported.
    pub(crate) reported: Cut,
    pub(crate) end: Cut,
}

impl WindowCuts {
    /// The offsets that hold the window's records, and perhaps others.
    pub(crate) fn offsets(&self) -> Range<Offset> {
        self.start.boundary..self.end.horizon
    }

    fn contains(&self, offset: Offset, timestamp_ms: i64) -> bool {
        self.end.contains(offset, timestamp_ms) && !self.start.contains(offset, timestamp_ms)
    }
}

/// Which of the records that a run fetches are in its window. For a query that ends it is empty, and selects all.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection(pub(crate) BTreeMap<i32, WindowCuts>);

impl Selection {
    pub(crate) fn contains(&self, record: &ConsumerRecord) -> bool {
        self.0.get(&record.partition.partition).is_none_or(|cuts| cuts.contains(record.offset, record.timestamp_ms))
    }

    /// The value of `_new`.
    pub(crate) fn is_new(&self, record: &ConsumerRecord) -> bool {
        let cuts = self.0.get(&record.partition.partition);
        cuts.is_none_or(|cuts| !cuts.reported.contains(record.offset, record.timestamp_ms))
    }
}

/// What a query needs to resume in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// From the first offset of the next window to the first that has not been reported.
    pub offsets: Range<Offset>,
    /// The end and the first offset of the steps within, in ascending order. A late record's timestamp does not tell
    /// its step. Of a long window only some steps are kept, and timestamps decide between those.
    pub steps: Vec<(i64, Offset)>,
    /// Pairs of a time and an offset, in ascending order: the records before both were reported by that time, even
    /// those beyond `offsets`. A partition whose timestamps are in order has none.
    pub horizons: Vec<(i64, Offset)>,
}

/// The steps of one partition, from the start of the window on.
#[derive(Clone, Debug)]
pub(crate) struct Steps {
    /// The end and the first offset of each step that has records other than stragglers. Both ascend.
    starts: VecDeque<(i64, Offset)>,
    /// The end of a step, and the offset after its last straggler, which also holds for the later steps. Both ascend.
    horizons: VecDeque<(i64, Offset)>,
    /// The offset of the next record to add.
    pub(crate) scanned: Offset,
    /// The greatest timestamp that was added, without those from the future.
    max_timestamp_ms: i64,
    /// The window from the stored position. The records before the end of its offsets were reported before the restart.
    resumed: Window,
    /// The stragglers within the horizons of `resumed` that have a timestamp before this were also reported. It is
    /// `i64::MIN` without such horizons.
    resumed_ms: i64,
    /// The records before this offset existed before the query. Only their timestamps decide their steps.
    history_end: Offset,
    /// The records before this offset also existed before the query, but an open transaction hid them at that time.
    pub(crate) held_back_end: Offset,
    /// Whether a record that existed before the query is in a later step than that of its timestamp.
    pub(crate) has_late_history: bool,
    /// Whether a newer record has arrived after its own step had run.
    pub(crate) has_late_arrival: bool,
    /// Whether the query starts at the earliest record, so that none is before its first step.
    pub(crate) reads_all: bool,
}

impl Steps {
    /// For a new query. `history` reaches from the first record of its first window to the end of the partition.
    pub(crate) fn new(history: Range<Offset>) -> Steps {
        Steps {
            starts: VecDeque::new(),
            horizons: VecDeque::new(),
            scanned: history.start,
            max_timestamp_ms: -1,
            resumed: Window::default(),
            resumed_ms: i64::MIN,
            history_end: history.end,
            held_back_end: 0,
            has_late_history: false,
            has_late_arrival: false,
            reads_all: false,
        }
    }

    /// For a query whose last step has ended at `end_ms`, and has left this window.
    pub(crate) fn resume(window: Window, end_ms: i64) -> Steps {
        let offsets = window.offsets.clone();
        let resumed_ms = window.horizons.last().map_or(i64::MIN, |(time_ms, _)| end_ms.max(*time_ms));
        Steps {
            horizons: window.horizons.iter().copied().collect(),
            resumed: window,
            resumed_ms,
            ..Steps::new(offsets)
        }
    }

    /// The window after `start_ms`, as far as it has been reported at `end_ms`, with at most `max_steps` steps.
    pub(crate) fn window(&self, start_ms: i64, end_ms: i64, max_steps: usize) -> Window {
        let within: Vec<_> =
            self.starts.iter().filter(|(time_ms, _)| (start_ms + 1..=end_ms).contains(time_ms)).collect();
        // A long window keeps only every nth step, so that the position fits into one record.
        let steps = within.iter().step_by(within.len().div_ceil(max_steps).max(1)).map(|step| **step).collect();
        let reported = self.reported(end_ms);
        let offsets = self.offset_after(start_ms)..reported.boundary;

        let is_needed = |(time_ms, horizon): &(i64, Offset)| *time_ms <= reported.time_ms && *horizon > offsets.start;
        let needed: Vec<_> = self.horizons.iter().copied().filter(is_needed).collect();
        // Merged steps share the last horizon. That is exact for all records that were not late.
        let merge = |merged: &[(i64, Offset)]| (merged[0].0, merged[merged.len() - 1].1);
        let mut horizons: Vec<_> = needed.chunks(needed.len().div_ceil(max_steps).max(1)).map(merge).collect();
        // After a change of the steps' length, the stored position can be later than `end_ms`. The last horizon keeps
        // that time for the next restart.
        if reported.time_ms > end_ms && horizons.last().is_some_and(|(time_ms, _)| *time_ms < reported.time_ms) {
            horizons.push((reported.time_ms, reported.horizon));
        }
        Window { offsets, steps, horizons }
    }

    /// The highest end offset that the partition is known to have had. A lower end means that it was truncated.
    pub(crate) fn known_end(&self) -> Offset {
        self.scanned.max(self.history_end).max(self.horizons.back().map_or(0, |(_, horizon)| *horizon))
    }

    /// The step of a record that was reported before the restart.
    /// That is the step of its timestamp, `own_end_ms`, but no earlier than the stored step before its offset. It is
    /// before the next stored step, and before the first step that has not run.
    fn reported_step(&self, offset: Offset, own_end_ms: i64, times: Times) -> i64 {
        let steps = &self.resumed.steps;
        let next = steps.partition_point(|(_, first_offset)| *first_offset <= offset);
        let earliest_ms = next.checked_sub(1).map_or(i64::MIN, |previous| steps[previous].0);
        let latest_ms = steps.get(next).map_or(times.open_end_ms, |(end_ms, _)| *end_ms) - times.every_ms;
        own_end_ms.min(latest_ms).max(earliest_ms).min(times.open_end_ms - times.every_ms)
    }

    /// Assigns the partition's next record to a step, and extends a horizon if the record is a straggler.
    pub(crate) fn add(&mut self, offset: Offset, timestamp_ms: i64, times: Times) {
        assert!(offset >= self.scanned, "records are added in the order of their offsets");
        self.scanned = offset + 1;

        // A record from the future goes with the one before it. Otherwise one wrong clock would keep it, and the offsets
        // from it on, in the position for years.
        let is_future = timestamp_ms > times.now_ms + MAX_CLOCK_SKEW_MS;
        // `own_end_ms` is the step of the record's timestamp. `i64::MIN` leaves the choice to the lower bounds below.
        let own_end_ms = if is_future { i64::MIN } else { step_end_ms(timestamp_ms, times.every_ms) };
        // The record was reported before the restart, so it must not become new again.
        if offset < self.resumed.offsets.end {
            self.start_step(self.reported_step(offset, own_end_ms, times), offset);
            return;
        }

        // A record that existed before the query may belong to a step before the first one, unless the query must read
        // all records. Any other joins the open step at the earliest.
        let is_history = offset < self.history_end.max(self.held_back_end);
        let first_open_ms = if is_history && !self.reads_all { i64::MIN } else { times.open_end_ms };
        // After several changes of the steps' length, even the open step can end before the stored position.
        let first_open_ms = first_open_ms.max(step_end_ms(self.resumed_ms, times.every_ms));
        // The record is also too late for the steps that were due when an earlier record of the partition was written.
        let end_ms = own_end_ms.max(first_open_ms).max(times.first_open_at(self.max_timestamp_ms));
        self.start_step(end_ms, offset);
        if is_future {
            return;
        }
        self.max_timestamp_ms = self.max_timestamp_ms.max(timestamp_ms);

        // After a restart, the stored horizon already covers the stragglers before it.
        if self.horizons.back().is_some_and(|(_, horizon)| offset < *horizon) {
            return;
        }
        // A negative timestamp means that the record has none.
        let is_late = timestamp_ms >= 0 && end_ms > own_end_ms;
        self.has_late_history |= is_late && is_history;
        self.has_late_arrival |= is_late && !is_history;
        // The record is a straggler if a later step has started. Its horizon also holds for the later steps, so it
        // replaces theirs.
        if self.starts.back().is_some_and(|(last_end_ms, _)| end_ms < *last_end_ms) {
            self.horizons.truncate(self.horizons.partition_point(|(step_end_ms, _)| *step_end_ms < end_ms));
            self.horizons.push_back((end_ms, offset + 1));
        }
    }

    /// Makes the record the first of its step, unless that step or a later one has started.
    fn start_step(&mut self, end_ms: i64, offset: Offset) {
        if self.starts.back().is_none_or(|(last_end_ms, _)| end_ms > *last_end_ms) {
            self.starts.push_back((end_ms, offset));
        }
    }

    /// Whether no record that is added from now on can belong to the step that ends at `end_ms`, or to an earlier one.
    pub(crate) fn is_past(&self, end_ms: i64, times: Times) -> bool {
        times.first_open_at(self.max_timestamp_ms) > end_ms
    }

    /// The end of the first step that may have records after an empty window that ends at `end_ms`. `None` if the
    /// partition was read to its end, and has none.
    pub(crate) fn next_after(&self, end_ms: i64, times: Times) -> Option<i64> {
        // The candidates are the next step with a first record, the next with stragglers, and the first that records
        // beyond `scanned` can still join.
        let started = self.first_after(end_ms).map(|(next_end_ms, _)| next_end_ms);
        let with_stragglers = self.horizons.iter().map(|(next_end_ms, _)| *next_end_ms).find(|next| *next > end_ms);
        let unread = self.is_past(end_ms, times).then(|| times.first_open_at(self.max_timestamp_ms));
        [started, with_stragglers, unread].into_iter().flatten().min()
    }

    /// The cuts of a window, of which the steps up to `reported_ms` have run.
    pub(crate) fn cuts(&self, window_ms: &Range<i64>, reported_ms: i64) -> WindowCuts {
        WindowCuts {
            start: self.cut(window_ms.start, window_ms.start),
            reported: self.reported(reported_ms),
            end: self.cut(window_ms.end, window_ms.end),
        }
    }

    /// The cut of the records that the steps up to `end_ms` have reported. After a change of the steps' length, the
    /// last step that has run may have ended later than that.
    fn reported(&self, end_ms: i64) -> Cut {
        self.cut(end_ms, end_ms.max(self.resumed_ms))
    }

    /// The cut after the step that ends at `end_ms`, with the stragglers that have a timestamp before `time_ms`.
    fn cut(&self, end_ms: i64, time_ms: i64) -> Cut {
        let boundary = self.offset_after(end_ms);
        let count = self.horizons.partition_point(|(step_end_ms, _)| *step_end_ms <= time_ms);
        let horizon = count.checked_sub(1).map_or(boundary, |last| self.horizons[last].1.max(boundary));
        Cut { boundary, horizon, time_ms }
    }

    /// The offset of the first record of a step after the one that ends at `end_ms`.
    fn offset_after(&self, end_ms: i64) -> Offset {
        self.first_after(end_ms).map_or(self.scanned, |(_, offset)| offset)
    }

    fn first_after(&self, end_ms: i64) -> Option<(i64, Offset)> {
        self.starts.get(self.starts.partition_point(|(step_end_ms, _)| *step_end_ms <= end_ms)).copied()
    }

    /// Forgets the steps that end at this time or before it.
    pub(crate) fn forget_until(&mut self, end_ms: i64) {
        let count = self.starts.partition_point(|(step_end_ms, _)| *step_end_ms <= end_ms);
        self.starts.drain(..count);
        // The last of their horizons still holds for the later steps.
        let count = self.horizons.partition_point(|(step_end_ms, _)| *step_end_ms <= end_ms);
        self.horizons.drain(..count.saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use runtime::Random;

    use super::*;

    const START_MS: i64 = 1_200_000;
    const EVERY_MS: i64 = 1_000;
    const WINDOW_MS: i64 = 3_000;
    const FAR_FUTURE_MS: i64 = 1_000_000_000;

    #[test]
    fn only_a_record_whose_step_has_run_is_a_late_arrival() {
        let times = Times { every_ms: 10, delay_ms: 5, open_end_ms: 1_010, now_ms: 1_015 };
        let mut steps = Steps::new(0..1);
        // One from before the query, a punctual one, one from the future, one without a timestamp, and a straggler.
        for (offset, timestamp_ms) in (0..).zip([990, 1_000, 9_000, -1, 1_012, 1_001]) {
            steps.add(offset, timestamp_ms, times);
        }
        assert!(!steps.has_late_arrival);
        steps.add(6, 999, times);
        assert!(steps.has_late_arrival);
    }

    #[test]
    fn old_records_behind_a_transaction_are_not_in_the_first_step() {
        let times = Times { every_ms: 10, delay_ms: 5, open_end_ms: 1_010, now_ms: 1_015 };
        let mut steps = Steps { held_back_end: 2, ..Steps::new(0..0) };
        for (offset, timestamp_ms) in (0..).zip([900, 901, 1_000]) {
            steps.add(offset, timestamp_ms, times);
        }
        assert_eq!(steps.cuts(&(1_000..1_010), 1_000).offsets(), 2..3);
    }

    /// A partition, and a query over it that drives [`Steps`] as `standing.rs` does.
    struct Model {
        random: Random,
        /// The time of arrival and the timestamp of each record.
        log: Vec<(i64, i64)>,
        delay_ms: i64,
        steps: Steps,
    }

    impl Model {
        /// Records arrive for a minute, with gaps. Only with `has_faults` are some late, or from the future.
        fn new(seed: u64, has_faults: bool) -> Model {
            let random = Random::seeded(seed);
            let below = |limit: i64| (random.next_u64() % limit as u64) as i64;
            let delay_ms = [0, 400, 2_500, 7_000][below(4) as usize];
            let mut log = Vec::new();
            let mut arrival_ms = START_MS + 20_000;
            while arrival_ms < START_MS + 80_000 {
                arrival_ms += if below(40) == 0 { below(30_000) } else { below(600) };
                let lateness_ms = match below(if has_faults { 8 } else { 6 }) {
                    0..=2 => 0,
                    3 | 4 => below(delay_ms + 1),
                    5 => -below(MAX_CLOCK_SKEW_MS),
                    6 => below(40_000) - 20_000,
                    _ => -FAR_FUTURE_MS,
                };
                log.push((arrival_ms, arrival_ms - lateness_ms));
            }
            Model { random, log, delay_ms, steps: Steps::new(0..0) }
        }

        fn below(&self, limit: i64) -> i64 {
            (self.random.next_u64() % limit as u64) as i64
        }

        /// Reads no further than it must, so that a record which is missed shows.
        fn scan_past(&mut self, end_ms: i64, times: Times) {
            while !self.steps.is_past(end_ms, times) || self.below(3) == 0 {
                match self.log.get(self.steps.scanned as usize) {
                    Some(&(arrival_ms, timestamp_ms)) if arrival_ms <= times.now_ms => {
                        self.steps.add(self.steps.scanned, timestamp_ms, times);
                    }
                    _ => break,
                }
            }
        }

        /// The records of the window, and the new ones among them.
        fn select(&self, cuts: &WindowCuts) -> (Vec<Offset>, Vec<Offset>) {
            let timestamp_ms = |offset: Offset| self.log[offset as usize].1;
            let all: Vec<_> = cuts.offsets().filter(|offset| cuts.contains(*offset, timestamp_ms(*offset))).collect();
            let is_new = |offset: &Offset| !cuts.reported.contains(*offset, timestamp_ms(*offset));
            let new = all.iter().copied().filter(is_new).collect();
            (all, new)
        }

        fn within(&self, times_ms: Range<i64>) -> Vec<Offset> {
            (0..).zip(&self.log).filter(|(_, record)| times_ms.contains(&record.1)).map(|(offset, _)| offset).collect()
        }
    }

    #[test]
    fn a_record_within_the_delay_counts_in_the_step_of_its_timestamp() {
        for seed in 0..300 {
            let mut model = Model::new(seed, false);
            let mut end_ms = START_MS + EVERY_MS;
            let mut now_ms = 0;
            while end_ms < START_MS + 130_000 {
                // Now and then the query stands still, and has to catch up.
                let outage_ms = if model.below(30) == 0 { model.below(60_000) } else { 0 };
                now_ms = now_ms.max(end_ms + model.delay_ms + outage_ms);
                let times = Times { every_ms: EVERY_MS, delay_ms: model.delay_ms, open_end_ms: end_ms, now_ms };
                model.scan_past(end_ms, times);

                let cuts = model.steps.cuts(&(end_ms - WINDOW_MS..end_ms), end_ms - EVERY_MS);
                let expected = (model.within(end_ms - WINDOW_MS..end_ms), model.within(end_ms - EVERY_MS..end_ms));
                assert_eq!(model.select(&cuts), expected, "seed {seed}, step {end_ms}");
                assert!(!model.steps.has_late_arrival, "seed {seed}, step {end_ms}");

                if cuts.offsets().is_empty() {
                    let unseen_ms = step_end_ms(now_ms - model.delay_ms, EVERY_MS);
                    let next_ms = model.steps.next_after(end_ms, times).map_or(unseen_ms, |next| next.min(unseen_ms));
                    assert!(model.within(end_ms..next_ms - EVERY_MS).is_empty(), "seed {seed}, step {end_ms}");
                    end_ms = next_ms - EVERY_MS;
                }
                let start_ms = end_ms + EVERY_MS - WINDOW_MS;
                model.steps.forget_until(start_ms);
                if model.below(5) == 0 {
                    model.steps = Steps::resume(model.steps.window(start_ms, end_ms, 10), end_ms);
                }
                end_ms += EVERY_MS;
            }
        }
    }

    #[test]
    fn a_restart_changes_no_window_of_a_punctual_query() {
        for seed in 0..200 {
            let mut restarted = Model::new(seed, true);
            let mut steady = Model::new(seed, true);
            // A record that is far ahead when it is first read would no longer be so after a restart.
            for model in [&mut restarted, &mut steady] {
                model
                    .log
                    .retain(|(arrival_ms, time_ms)| !(MAX_CLOCK_SKEW_MS..=20_000).contains(&(time_ms - arrival_ms)));
            }
            for end_ms in (1..130).map(|step| START_MS + step * EVERY_MS) {
                let delay_ms = steady.delay_ms;
                let times = Times { every_ms: EVERY_MS, delay_ms, open_end_ms: end_ms, now_ms: end_ms + delay_ms };
                let [found, expected] = [&mut restarted, &mut steady].map(|model| {
                    model.scan_past(end_ms, times);
                    model.select(&model.steps.cuts(&(end_ms - WINDOW_MS..end_ms), end_ms - EVERY_MS))
                });
                assert_eq!(found, expected, "seed {seed}, step {end_ms}");

                let start_ms = end_ms + EVERY_MS - WINDOW_MS;
                restarted.steps.forget_until(start_ms);
                if restarted.below(5) == 0 {
                    restarted.steps = Steps::resume(restarted.steps.window(start_ms, end_ms, 10), end_ms);
                }
            }
        }
    }

    #[test]
    fn each_record_is_new_once_under_disorder_restarts_and_new_schedules() {
        for seed in 0..500 {
            let mut model = Model::new(seed, true);
            let mut every_ms = EVERY_MS;
            let mut end_ms = START_MS;
            let mut now_ms = 0;
            let mut reported = Vec::new();
            while end_ms < START_MS + 160_000 {
                let outage_ms = if model.below(30) == 0 { model.below(60_000) } else { 0 };
                let open_end_ms = end_ms + every_ms;
                now_ms = now_ms.max(open_end_ms + model.delay_ms + outage_ms);
                let times = Times { every_ms, delay_ms: model.delay_ms, open_end_ms, now_ms };

                // A query also stores its position before its first step, and may be killed right after that.
                model.scan_past(end_ms, times);
                if model.below(8) > 0 {
                    model.scan_past(open_end_ms, times);
                    let cuts = model.steps.cuts(&(open_end_ms - 3 * every_ms..open_end_ms), end_ms);
                    reported.extend(model.select(&cuts).1);
                    end_ms = open_end_ms;
                }

                let start_ms = end_ms - 2 * every_ms;
                model.steps.forget_until(start_ms);
                if model.below(4) == 0 {
                    let max_steps = 1 + model.below(3) as usize;
                    model.steps = Steps::resume(model.steps.window(start_ms, end_ms, max_steps), end_ms);
                    if model.below(3) == 0 {
                        every_ms = [300, 1_000, 7_000][model.below(3) as usize];
                        model.delay_ms = model.below(8_000);
                        end_ms = step_end_ms(end_ms, every_ms) - every_ms;
                    }
                }
            }
            reported.sort_unstable();
            assert!(reported.iter().copied().eq(0..model.log.len() as i64), "seed {seed}: {reported:?}");
        }
    }
}
