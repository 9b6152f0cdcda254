//! Cuts a partition into steps. A step is named by the time of its end, and is a range of offsets.
//!
//! A step ends at the first record with a later timestamp. So a late record joins the step of the record before it, or
//! the first step that has not run. No record is left out, and each is new in exactly one step.

use std::collections::VecDeque;
use std::ops::Range;

use types::Offset;

/// The end of the step that contains a time.
pub(crate) fn step_end_ms(time_ms: i64, every_ms: i64) -> i64 {
    time_ms.div_euclid(every_ms).saturating_add(1).saturating_mul(every_ms)
}

/// The times against which a record's timestamp is judged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) every_ms: i64,
    /// The end of the first step that has not run.
    pub(crate) open_end_ms: i64,
    pub(crate) now_ms: i64,
}

/// What a query needs to resume in one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// From the first offset of the next window to the first that has not been reported.
    pub offsets: Range<Offset>,
    /// The end and the first offset of the steps within, in ascending order. A late record's timestamp does not tell
    /// its step. Of a long window only some steps are kept, and timestamps decide between those.
    pub steps: Vec<(i64, Offset)>,
}

/// The steps of one partition, from the start of the window on.
#[derive(Clone, Debug)]
pub(crate) struct Steps {
    /// The end and the first offset of each step that has records. Both ascend.
    starts: VecDeque<(i64, Offset)>,
    /// The offset of the next record to add.
    pub(crate) scanned: Offset,
    /// The records up to its end were new before the query was restarted.
    resumed: Window,
    /// The records before this offset existed before the query. Only their timestamps decide their steps.
    history_end: Offset,
    /// Whether one of those is in a later step than its timestamp.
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
            scanned: history.start,
            resumed: Window::default(),
            history_end: history.end,
            has_late_history: false,
            has_late_arrival: false,
            reads_all: false,
        }
    }

    /// For a query that has reported the records up to the end of `window`.
    pub(crate) fn resume(window: Window) -> Steps {
        let Range { start, end } = window.offsets;
        Steps { resumed: window, ..Steps::new(start..end) }
    }

    /// The window after `start_ms`, as far as it has been reported at `end_ms`, with at most `max_steps` steps.
    pub(crate) fn window(&self, start_ms: i64, end_ms: i64, max_steps: usize) -> Window {
        let within: Vec<_> = self.starts.iter().filter(|(it, _)| (start_ms + 1..=end_ms).contains(it)).collect();
        let steps = within.iter().step_by(within.len().div_ceil(max_steps).max(1)).map(|it| **it).collect();
        Window { offsets: self.offset_after(start_ms)..self.offset_after(end_ms), steps }
    }

    /// An offset that the partition has had.
    pub(crate) fn known_end(&self) -> Offset {
        self.scanned.max(self.history_end)
    }

    /// The step of a record that was reported before the restart.
    fn reported_step(&self, offset: Offset, own_end_ms: i64, times: Times) -> i64 {
        let steps = &self.resumed.steps;
        let next = steps.partition_point(|(_, first_offset)| *first_offset <= offset);
        let earliest_ms = next.checked_sub(1).map_or(i64::MIN, |previous| steps[previous].0);
        let latest_ms = steps.get(next).map_or(times.open_end_ms, |(end_ms, _)| *end_ms) - times.every_ms;
        own_end_ms.min(latest_ms).max(earliest_ms).min(times.open_end_ms - times.every_ms)
    }

    pub(crate) fn add(&mut self, offset: Offset, timestamp_ms: i64, times: Times) {
        assert!(offset >= self.scanned, "records are added in the order of their offsets");
        self.scanned = offset + 1;

        // A timestamp in the future ends no step, or one wrong clock would hold back the whole partition.
        let own_end_ms = if timestamp_ms > times.now_ms { i64::MIN } else { step_end_ms(timestamp_ms, times.every_ms) };
        let end_ms = match offset {
            _ if offset < self.resumed.offsets.end => self.reported_step(offset, own_end_ms, times),
            _ if offset < self.history_end && (own_end_ms != i64::MIN || !self.reads_all) => own_end_ms,
            _ => own_end_ms.max(times.open_end_ms),
        };
        let is_history = (self.resumed.offsets.end..self.history_end).contains(&offset) && own_end_ms != i64::MIN;
        self.has_late_history |= is_history && self.starts.back().is_some_and(|(last_end_ms, _)| end_ms < *last_end_ms);
        self.has_late_arrival |= offset >= self.history_end && (1..times.open_end_ms).contains(&own_end_ms);
        if self.starts.back().is_none_or(|(last_end_ms, _)| end_ms > *last_end_ms) {
            self.starts.push_back((end_ms, offset));
        }
    }

    /// The end of the first step with records after the one that ends at `end_ms`, if such a record was added.
    pub(crate) fn next_after(&self, end_ms: i64) -> Option<i64> {
        self.first_after(end_ms).map(|(next_end_ms, _)| next_end_ms)
    }

    /// The offset at which the step that ends at `end_ms` ends.
    pub(crate) fn offset_after(&self, end_ms: i64) -> Offset {
        self.first_after(end_ms).map_or(self.scanned, |(_, offset)| offset)
    }

    fn first_after(&self, end_ms: i64) -> Option<(i64, Offset)> {
        self.starts.get(self.starts.partition_point(|(step_end_ms, _)| *step_end_ms <= end_ms)).copied()
    }

    /// Forgets the steps that end at this time or before it.
    pub(crate) fn forget_until(&mut self, end_ms: i64) {
        let count = self.starts.partition_point(|(step_end_ms, _)| *step_end_ms <= end_ms);
        self.starts.drain(..count);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EVERY_MS: i64 = 10;
    const WINDOW_MS: i64 = 30;

    #[test]
    fn only_a_record_whose_step_has_run_is_a_late_arrival() {
        let times = Times { every_ms: EVERY_MS, open_end_ms: 1_010, now_ms: 1_015 };
        let mut steps = Steps::new(0..1);
        // One from before the query, a punctual one, one from the future, and one without a timestamp.
        for (offset, timestamp_ms) in (0..).zip([990, 1_000, 9_000, -1]) {
            steps.add(offset, timestamp_ms, times);
        }
        assert!(!steps.has_late_arrival);
        steps.add(4, 999, times);
        assert!(steps.has_late_arrival);
    }

    #[test]
    fn each_record_is_new_once_under_disorder_and_restarts() {
        for seed in 0..2_000 {
            let random = runtime::Random::seeded(seed);
            let below = |limit: u64| (random.next_u64() % limit) as i64;
            let is_ordered = seed % 4 == 0;
            let mut log: Vec<i64> = Vec::new();
            let mut steps = Steps::new(0..0);
            let mut never_restarted = steps.clone();
            let mut reported = 0;

            for end_ms in (1..40).map(|step| 1_000 + step * EVERY_MS) {
                for _ in 0..if end_ms < 1_300 { below(4) } else { 0 } {
                    let noise =
                        if is_ordered { 0 } else { [0, 0, -below(100), below(8), 1_000_000][below(5) as usize] };
                    log.push(end_ms - EVERY_MS + below(10) + noise);
                }
                let times = Times { every_ms: EVERY_MS, open_end_ms: end_ms, now_ms: end_ms + 5 };
                for offset in steps.scanned..log.len() as i64 {
                    steps.add(offset, log[offset as usize], times);
                }

                for offset in never_restarted.scanned..log.len() as i64 {
                    never_restarted.add(offset, log[offset as usize], times);
                }

                let [first, first_new, end] = [WINDOW_MS, EVERY_MS, 0].map(|age| steps.offset_after(end_ms - age));
                assert_eq!(first_new, reported, "seed {seed}, step {end_ms}");
                assert!(first <= first_new && first_new <= end, "seed {seed}, step {end_ms}");
                // A restart never takes a record out of the window.
                assert!(first <= never_restarted.offset_after(end_ms - WINDOW_MS), "seed {seed}, step {end_ms}");
                assert_eq!(end, never_restarted.offset_after(end_ms), "seed {seed}, step {end_ms}");
                if is_ordered {
                    let is_within = |it: &usize| (end_ms - WINDOW_MS..end_ms).contains(&log[*it]);
                    assert!((0..log.len()).filter(is_within).eq(first as usize..end as usize), "seed {seed}");
                }
                reported = end;

                steps.forget_until(end_ms + EVERY_MS - WINDOW_MS);
                if below(5) == 0 {
                    steps = Steps::resume(steps.window(end_ms + EVERY_MS - WINDOW_MS, end_ms, 10));
                }
            }
            assert_eq!(reported, log.len() as i64, "seed {seed}");
        }
    }
}
