//! The state of one compatibility check: the path, the differences, the pairs already compared and the limits.

use indexmap::IndexMap;

use super::{Difference, Direction};
use crate::schema::SchemaError;
use crate::schema::limits::{MAX_COMPARISON_DEPTH, MAX_COMPARISON_STEPS, MAX_DIFFERENCES};

pub(super) type Checked<T = ()> = Result<T, SchemaError>;

/// Collects the differences of one check, and enforces its limits.
pub(super) struct Report {
    direction: Direction,
    pub differences: Vec<Difference>,
    /// One segment for each level of recursion. Segments may be empty.
    path: Vec<String>,
    steps: usize,
    /// The differences found, including those that are not listed.
    pub failures: usize,
    /// Above 0 while a branch of a union is tried. Differences are then only counted.
    trials: usize,
    /// The pairs of a reader's and a writer's type, by address, in the order in which they were first met.
    pairs: IndexMap<(usize, usize), Verdict>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    /// A pair that is met again while it is being compared is assumed to be compatible.
    InProgress {
        /// Whether that has happened, so that other verdicts may depend on it.
        is_assumed: bool,
    },
    Compatible,
    Incompatible {
        /// False if the pair was compared in a trial, so its differences are not in the list.
        is_listed: bool,
    },
}

/// A pair that is being compared.
pub(super) struct Visit {
    /// The position of the pair in `Report::pairs`.
    index: usize,
    /// The position from which `Report::pairs` has the pairs that were first met within this one.
    first_descendant: usize,
    failures_before: usize,
}

impl Report {
    pub fn new(direction: Direction) -> Self {
        Self {
            direction,
            differences: Vec::new(),
            path: Vec::new(),
            steps: 0,
            failures: 0,
            trials: 0,
            pairs: IndexMap::new(),
        }
    }

    /// Starts the comparison of a type in the reader's schema with one in the writer's. The caller compares them, and
    /// passes the result to `end_pair`. Returns `None` if the caller must skip the pair: its verdict is known and has
    /// been counted, or it is still being compared, as with a recursive type.
    pub fn begin_pair<T>(&mut self, reader: &T, writer: &T) -> Option<Visit> {
        let key = (std::ptr::from_ref(reader).addr(), std::ptr::from_ref(writer).addr());
        let is_listing = self.is_listing();
        match self.pairs.get_mut(&key) {
            Some(Verdict::InProgress { is_assumed }) => *is_assumed = true,
            Some(Verdict::Compatible) => {}
            // A pair that has failed only in a trial is compared again when its differences can be listed.
            Some(Verdict::Incompatible { is_listed }) if *is_listed || !is_listing => self.failures += 1,
            _ => {
                let (index, _) = self.pairs.insert_full(key, Verdict::InProgress { is_assumed: false });
                return Some(Visit { index, first_descendant: self.pairs.len(), failures_before: self.failures });
            }
        }
        None
    }

    /// Records the verdict on a pair: it is compatible if no difference was found since `begin_pair`.
    pub fn end_pair(&mut self, visit: Visit) {
        if self.failures == visit.failures_before {
            self.pairs[visit.index] = Verdict::Compatible;
            return;
        }
        // Verdicts of "compatible" that rest on a wrong assumption are forgotten.
        if self.pairs[visit.index] == (Verdict::InProgress { is_assumed: true }) {
            let later = self.pairs.split_off(visit.first_descendant);
            // Filtering is cheap but not free, so 16 pairs count as one step.
            self.steps += later.len() / 16;
            self.pairs.extend(later.into_iter().filter(|(_, verdict)| *verdict != Verdict::Compatible));
        }
        self.pairs[visit.index] = Verdict::Incompatible { is_listed: self.trials == 0 };
    }

    /// Counts work, and fails once the check exceeds its limit on steps.
    pub fn spend(&mut self, steps: usize) -> Checked {
        self.steps += steps;
        if self.steps > MAX_COMPARISON_STEPS {
            return Err(SchemaError::new(format!(
                "comparing the schemas takes more than {MAX_COMPARISON_STEPS} steps"
            )));
        }
        Ok(())
    }

    /// Descends one level, and appends `segment` to the path. Fails beyond the limit on depth or on steps.
    pub fn enter(&mut self, segment: String) -> Checked {
        if self.path.len() == MAX_COMPARISON_DEPTH {
            return Err(SchemaError::new(format!("the schemas nest more than {MAX_COMPARISON_DEPTH} types deep")));
        }
        // A long name costs more, because the caller has copied it.
        self.spend(1 + segment.len() / 256)?;
        self.path.push(segment);
        Ok(())
    }

    pub fn leave(&mut self) {
        self.path.pop();
    }

    /// Starts a comparison whose differences do not count. Pass the result to [`Self::end_trial`].
    pub fn begin_trial(&mut self) -> usize {
        self.trials += 1;
        self.failures
    }

    /// Returns whether the trial found no difference.
    pub fn end_trial(&mut self, failures_before: usize) -> bool {
        self.trials -= 1;
        std::mem::replace(&mut self.failures, failures_before) == failures_before
    }

    /// Whether the next difference is listed, and not only counted.
    pub fn is_listing(&self) -> bool {
        self.trials == 0 && self.differences.len() < MAX_DIFFERENCES
    }

    /// Records a broken rule. `writer` and `reader` describe each side, and `None` is a side that lacks the element.
    /// In `explanation`, `{reader}` and `{writer}` become "the new schema" and "the old schema", or the reverse.
    pub fn add(&mut self, rule: &'static str, writer: Option<String>, reader: Option<String>, explanation: &str) {
        self.failures += 1;
        if !self.is_listing() {
            return;
        }

        let (old, new, reader_name, writer_name) = match self.direction {
            Direction::Backward => (writer, reader, "the new schema", "the old schema"),
            Direction::Forward => (reader, writer, "the old schema", "the new schema"),
        };
        let explanation = explanation.replace("{reader}", reader_name).replace("{writer}", writer_name);
        let path = self.path.concat();
        let path = if path.is_empty() { "the root".to_owned() } else { path.trim_start_matches('.').to_owned() };
        self.differences.push(Difference { direction: self.direction, rule, path, old, new, explanation });
    }
}
