//! `Recent`: the ratio of the recent increases of two counters, such as busy time per elapsed time, or records per
//! second.

use std::time::Duration;

use parking_lot::Mutex;

/// How long a sample is kept. A ratio covers one to two windows, or the time since the previous call.
const WINDOW: Duration = Duration::from_secs(15);

/// Keeps earlier samples of two counters.
#[derive(Debug, Default)]
pub struct Recent(Mutex<Samples>);

#[derive(Clone, Copy, Debug, Default)]
struct Samples {
    older: Sample,
    newer: Sample,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at: Duration,
    part: f64,
    whole: f64,
}

impl Recent {
    /// The recent increase of `part` divided by that of `whole`. Returns 0 if `whole` has not increased. The arguments
    /// are the present totals of the two counters, which are assumed to have been 0 when `now` was zero.
    pub fn ratio(&self, now: Duration, part: f64, whole: f64) -> f64 {
        let mut samples = self.0.lock();
        let sample = Sample { at: now, part, whole };
        // The ratio is measured from the older sample, so it does not start from nothing when a new window begins.
        if now.saturating_sub(samples.newer.at) >= WINDOW {
            *samples = Samples { older: samples.newer, newer: sample };
        }
        let whole_increase = sample.whole - samples.older.whole;
        if whole_increase > 0.0 { (sample.part - samples.older.part) / whole_increase } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_samples_do_not_affect_the_ratio() {
        let recent = Recent::default();
        let ratio = |seconds: u64, busy: f64| recent.ratio(Duration::from_secs(seconds), busy, seconds as f64);
        assert_eq!(ratio(10, 5.0), 0.5);
        assert_eq!(ratio(20, 10.0), 0.5);
        assert_eq!(ratio(40, 10.0), 0.0);
        assert_eq!(ratio(50, 20.0), 1.0 / 3.0);
        assert_eq!(ratio(60, 30.0), 1.0);
        assert_eq!(Recent::default().ratio(Duration::ZERO, 0.0, 0.0), 0.0, "nothing has happened yet");
    }
}
