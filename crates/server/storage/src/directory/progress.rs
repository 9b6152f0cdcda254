//! Logs the progress of a directory's recovery during startup.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Clock;

/// The minimum interval between two progress lines.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// Counts the logs that the recovery threads have finished.
pub(super) struct Progress<'p> {
    path: &'p Path,
    clock: &'p Clock,
    total: usize,
    state: Mutex<State>,
}

struct State {
    done: usize,
    last_report: Duration,
}

impl<'p> Progress<'p> {
    /// Starts counting towards `total` logs.
    pub(super) fn new(path: &'p Path, clock: &'p Clock, total: usize) -> Progress<'p> {
        Progress { path, clock, total, state: Mutex::new(State { done: 0, last_report: clock.monotonic() }) }
    }

    /// Counts one recovered log, and logs the progress if a line is due.
    pub(super) fn advance(&self) {
        if let Some(done) = self.count() {
            tracing::info!("Recovered {done} of {} partitions of {}", self.total, self.path.display());
        }
    }

    /// Counts one recovered log. Returns the count if a progress line is due.
    fn count(&self) -> Option<usize> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.done += 1;
        let is_due = now.saturating_sub(state.last_report) >= REPORT_INTERVAL;
        if is_due {
            state.last_report = now;
        }
        is_due.then_some(state.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_reported_once_per_interval() {
        let clock = Clock::manual(0);
        let progress = Progress::new(Path::new("/d"), &clock, 100);
        assert!((0..50).all(|_| progress.count().is_none()), "no time has passed");
        clock.advance(REPORT_INTERVAL);
        assert_eq!(progress.count(), Some(51));
        assert_eq!(progress.count(), None, "progress was just reported");
        clock.advance(REPORT_INTERVAL);
        assert_eq!(progress.count(), Some(53));
    }
}
