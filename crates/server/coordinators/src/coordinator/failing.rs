//! `Failing`: a run of failed attempts that different requests or tasks make, so that no one retry loop sees it.

use std::time::Duration;

/// A shorter run is routine, as during an election.
const MIN_DURATION: Duration = Duration::from_secs(4);

#[derive(Clone, Debug)]
pub(super) struct Failing {
    since: Duration,
    last: Duration,
    /// The run is over if no attempt fails until then.
    until: Duration,
    pub(super) cause: String,
}

impl Failing {
    /// Returns the run after a failed attempt from `began` to `now`. That continues the `earlier` run, unless it was
    /// over when the attempt began. `next_within` is the longest time to the next attempt, and `cause` is the text that
    /// reports this failure.
    pub(super) fn after(
        earlier: Option<&Failing>,
        began: Duration,
        now: Duration,
        next_within: Duration,
        cause: String,
    ) -> Failing {
        // Attempts can overlap, so this one may have begun before the first of the earlier run.
        let since = earlier.filter(|failure| !failure.is_over(began)).map_or(began, |failure| failure.since.min(began));
        Failing { since, last: now, until: now + next_within, cause }
    }

    pub(super) fn is_over(&self, now: Duration) -> bool {
        now > self.until
    }

    /// Whether the run is long enough to report.
    pub(super) fn is_lasting(&self) -> bool {
        self.last >= self.since + MIN_DURATION
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_failures_that_follow_each_other_last() {
        let run = |times: &[u64]| {
            let times = times.iter().map(|it| Duration::from_secs(*it));
            let add = |run: Option<Failing>, at| {
                Some(Failing::after(run.as_ref(), at, at, Duration::from_secs(10), String::new()))
            };
            times.fold(None, add).is_some_and(|run| run.is_lasting())
        };
        assert_eq!([run(&[0]), run(&[0, 3]), run(&[0, 3, 6]), run(&[0, 20, 22])], [false, false, true, false]);
    }
}
