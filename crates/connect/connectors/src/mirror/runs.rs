//! Translates offsets of a source partition into offsets of its copy.
//!
//! Offsets advance in step, except at compacted records, transaction markers and records that were copied twice. So a
//! list of the runs between those places translates exactly. A missing run makes a group read records again, and never
//! makes it skip one.

/// The most runs that are kept for one partition. Past this, every second one of the older half is dropped.
const MAX_RUNS: usize = 16_384;

/// `length` records that have consecutive offsets in both clusters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Run {
    /// The first offset in the source. `downstream` is the first in the copy.
    pub(super) upstream: i64,
    pub(super) downstream: i64,
    pub(super) length: i64,
}

impl Run {
    /// Adds a record if it follows the run in both clusters, and returns whether it did.
    pub(super) fn extend(&mut self, upstream: i64, downstream: i64) -> bool {
        let follows = (upstream, downstream) == (self.upstream + self.length, self.downstream + self.length);
        self.length += i64::from(follows);
        follows
    }
}

/// Chooses the keys of a partition's runs, so that compaction thins old runs and the topic needs no retention.
/// A slot is the part of a run's key in the offset-syncs topic that distinguishes it from the partition's other runs.
#[derive(Default)]
pub(super) struct Slots {
    /// Counts runs. It starts at an offset, so that a restarted task does not use the same numbers again.
    number: i64,
    /// The slot of the newest run.
    pub(super) current: i64,
}

impl Slots {
    /// Chooses the slot of the run `new`. `last` is the task's previous run of the partition, if it has one.
    pub(super) fn advance(&mut self, last: Option<Run>, new: Run) {
        if last.is_none_or(|last| new.upstream <= last.upstream || new.downstream <= last.downstream) {
            // The task has just started, or the offsets have gone back. This run may replace earlier ones
            // (`Runs::add`), so compaction must not remove it. Its slot is its source offset, which the rotation below
            // never uses.
            self.number = new.upstream;
            self.current = new.upstream;
            return;
        }
        // The other runs go into rings of `size` slots, which are reused in rotation. Every second run is in ring 0,
        // every fourth in ring 1, and so on. So a higher ring is sparser, and reaches further back.
        self.number += 1;
        let ring = self.number.trailing_zeros();
        let size = MAX_RUNS as i64 / 2;
        // The shifts give the run's number within its ring. These slots are negative, so they never equal those above.
        self.current = -1 - (i64::from(ring) * size + (self.number >> ring >> 1) % size);
    }
}

/// The runs of one partition, by rising offsets.
#[derive(Debug, Default)]
pub(super) struct Runs(Vec<Run>);

impl Runs {
    /// Adds the newest run. It replaces those that begin at or after its start: the task has copied their records again.
    pub(super) fn add(&mut self, run: Run) {
        // A lower offset in the target means that the copy was deleted and created again.
        self.0.truncate(self.0.partition_point(|old| old.upstream < run.upstream && old.downstream < run.downstream));
        self.0.push(run);
        if self.0.len() > MAX_RUNS {
            let mut index = 0;
            self.0.retain(|_| {
                index += 1;
                index % 2 == 1 || index > MAX_RUNS / 2
            });
        }
    }

    /// The offset in the copy for a group whose next offset in the source is `upstream`.
    /// It is `None` if the offset precedes all runs.
    pub(super) fn translate(&self, upstream: i64) -> Option<i64> {
        let run = self.0[..self.0.partition_point(|run| run.upstream <= upstream)].last()?;
        // An offset between two runs maps to the end of the earlier one.
        Some(run.downstream.saturating_add((upstream - run.upstream).min(run.length)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn runs(rows: impl IntoIterator<Item = (i64, i64, i64)>) -> Runs {
        let mut runs = Runs::default();
        rows.into_iter().for_each(|(upstream, downstream, length)| runs.add(Run { upstream, downstream, length }));
        runs
    }

    #[test]
    fn offsets_in_runs_and_in_gaps_are_exact() {
        let runs = runs([(10, 0, 2), (10, 0, 5), (17, 5, 3)]);
        let translated = [9, 10, 14, 15, 16, 17, 20, 99].map(|offset| runs.translate(offset));
        assert_eq!(translated, [None, Some(0), Some(4), Some(5), Some(5), Some(5), Some(8), Some(8)]);
    }

    #[test]
    fn records_that_were_copied_twice_translate_to_the_second_copy() {
        let runs = runs([(0, 0, 10), (12, 10, 4), (6, 14, 4)]);
        assert_eq!([5, 6, 13].map(|offset| runs.translate(offset)), [Some(5), Some(14), Some(18)]);
    }

    #[test]
    fn compaction_keeps_the_first_and_the_recent_runs_and_thins_the_others() {
        let (mut slots, mut last, mut compacted) = (Slots::default(), None, std::collections::BTreeMap::new());
        let (recent, count) = (MAX_RUNS as i64, 16 * MAX_RUNS as i64);
        for index in 0..count {
            let run = Run { upstream: 7 + index * 3, downstream: index * 2, length: 2 };
            slots.advance(last.replace(run), run);
            compacted.insert(slots.current, index);
        }
        assert!(compacted.len() <= 4 * MAX_RUNS);
        assert_eq!(compacted.values().filter(|index| **index == 0 || **index >= count - recent).count(), MAX_RUNS + 1);
    }

    #[test]
    fn dropped_runs_never_make_a_group_skip() {
        let count = 3 * MAX_RUNS as i64;
        let runs = runs((0..count).map(|index| (index * 3, index * 2, 2)));
        assert!(runs.0.len() <= MAX_RUNS);
        assert!((0..count).all(|index| runs.translate(index * 3).is_some_and(|offset| offset <= index * 2)));
        assert_eq!(runs.translate((count - 100) * 3), Some((count - 100) * 2));
    }
}
