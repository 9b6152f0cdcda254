//! The recent lag of the groups that a session has looked at.
//!
//! The console has no permissions of its own, so it cannot sample in the background. An open page adds a sample with
//! each refresh.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use parking_lot::Mutex;
use serde::Serialize;

use super::lag::Lag;
use crate::frame::chart::{Chart, Sparkline};
use crate::frame::fmt;

/// The history keeps one sample for each interval of this length.
const STEP_MS: i64 = 10_000;
const MAX_SAMPLES: i64 = 60;
/// A further group replaces the one that was viewed least recently.
const MAX_GROUPS: usize = 128;
/// The direction depends on this number of the latest samples.
const DIRECTION_SAMPLES: usize = 12;

#[derive(Clone, Copy, Debug)]
struct Sample {
    /// The time, in steps since 1970.
    step: i64,
    records: i64,
}

/// The samples of one session.
#[derive(Default)]
pub(super) struct History {
    /// By the hash of the group id, which may have 32 KiB.
    groups: Mutex<HashMap<u64, VecDeque<Sample>>>,
    hasher: RandomState,
}

impl History {
    /// Records the current lag, and returns the trend that ends with it. An incomplete sum has no trend.
    pub(super) fn record(&self, group: &str, lag: &Lag, now_ms: i64) -> Trend {
        let Some(records) = lag.records.filter(|_| !lag.is_partial) else { return Trend::default() };
        let (key, current) = (self.hasher.hash_one(group), Sample { step: now_ms / STEP_MS, records });
        let mut groups = self.groups.lock();
        if groups.len() >= MAX_GROUPS && !groups.contains_key(&key) {
            let oldest = groups.iter().min_by_key(|(_, samples)| samples.back().map(|it| it.step)).map(|(key, _)| *key);
            groups.retain(|key, _| Some(*key) != oldest);
        }
        let stored = groups.entry(key).or_default();
        stored.retain(|sample| (0..MAX_SAMPLES).contains(&(current.step - sample.step)));
        let samples: Vec<Sample> = stored.iter().copied().chain([current]).collect();
        if stored.back().is_none_or(|last| last.step < current.step) {
            stored.push_back(current);
        }
        Trend { direction: direction(&samples), samples }
    }
}

/// How a group's lag has changed.
#[derive(Default, Serialize)]
pub(super) struct Trend {
    /// `growing`, `falling` or `steady`. `None` until there are two samples.
    pub(super) direction: Option<&'static str>,
    #[serde(skip)]
    samples: Vec<Sample>,
}

impl Trend {
    /// The CSS class of the direction.
    pub(super) fn tone(&self) -> &'static str {
        match self.direction {
            Some("growing") => "warn",
            Some("falling") => "ok",
            _ => "",
        }
    }

    pub(super) fn sparkline(&self) -> Sparkline {
        Sparkline { values: self.samples.iter().map(|sample| Some(sample.records as f64)).collect() }
    }

    /// `None` until the samples cover two steps.
    pub(super) fn chart(&self) -> Option<Chart> {
        let (first, last) = (self.samples.first()?.step, self.samples.last()?.step);
        let mut values = vec![None; (last - first) as usize + 1];
        for sample in &self.samples {
            values[(sample.step - first) as usize] = Some(sample.records as f64);
        }
        let chart = Chart::new("Lag in records", first * STEP_MS, STEP_MS, fmt::compact);
        (first < last).then(|| chart.series("Lag", values))
    }
}

/// The lag of a healthy group rises and falls with each commit. So it counts as growing only if all newer samples are
/// above all older ones.
fn direction(samples: &[Sample]) -> Option<&'static str> {
    let recent = &samples[samples.len().saturating_sub(DIRECTION_SAMPLES)..];
    let range = |half: &[Sample]| half.iter().map(|it| it.records).min().zip(half.iter().map(|it| it.records).max());
    let (older, newer) = recent.split_at(recent.len() / 2);
    let ((older_min, older_max), (newer_min, newer_max)) = (range(older)?, range(newer)?);
    Some(match (newer_min > older_max, newer_max < older_min) {
        (true, _) => "growing",
        (_, true) => "falling",
        _ => "steady",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(records: i64) -> Lag {
        Lag { records: Some(records), ..Lag::default() }
    }

    #[test]
    fn the_direction_ignores_the_rise_between_commits() {
        let direction_of = |lags: &[i64]| {
            let history = History::default();
            lags.iter().zip(0..).map(|(it, step)| history.record("g", &lag(*it), step * STEP_MS)).last()?.direction
        };
        assert_eq!(direction_of(&[5]), None);
        assert_eq!(direction_of(&[5, 90, 0, 80, 10, 95]), Some("steady"));
        assert_eq!(direction_of(&[5, 90, 100, 180]), Some("growing"));
        assert_eq!(direction_of(&[500, 400, 100, 0]), Some("falling"));
    }

    #[test]
    fn the_history_is_bounded_and_survives_a_clock_that_goes_back() {
        let history = History::default();
        for step in 0..200 {
            history.record("busy", &lag(step), step * STEP_MS);
            history.record(&step.to_string(), &lag(step), step * STEP_MS);
        }
        assert_eq!(history.groups.lock().len(), MAX_GROUPS);
        assert_eq!(history.record("busy", &lag(1), 200 * STEP_MS).samples.len(), MAX_SAMPLES as usize);
        assert!(history.record("busy", &lag(1), 0).chart().is_none());
    }
}
