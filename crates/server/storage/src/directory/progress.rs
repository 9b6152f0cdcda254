//! How far the recovery of a directory's logs is, for somebody who waits for a node to come up.

use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use runtime::Clock;

/// A line is worth writing this often.
const TOLD_EVERY: Duration = Duration::from_secs(5);

/// Logs that are recovered by several threads, counted.
pub(super) struct Progress<'p> {
    path: &'p Path,
    clock: &'p Clock,
    total: usize,
    state: Mutex<State>,
}

struct State {
    done: usize,
    told: Duration,
}

impl<'p> Progress<'p> {
    /// Nothing of so many logs is done yet.
    pub(super) fn new(path: &'p Path, clock: &'p Clock, total: usize) -> Progress<'p> {
        Progress { path, clock, total, state: Mutex::new(State { done: 0, told: clock.monotonic() }) }
    }

    /// One more is done. Says how many there are now, where nothing was said for a while.
    pub(super) fn advance(&self) {
        if let Some(done) = self.count() {
            tracing::info!("Recovered {done} of {} partitions of {}", self.total, self.path.display());
        }
    }

    /// How many are done, if that is worth a line now.
    fn count(&self) -> Option<usize> {
        let now = self.clock.monotonic();
        let mut state = self.state.lock();
        state.done += 1;
        let is_due = now.saturating_sub(state.told) >= TOLD_EVERY;
        if is_due {
            state.told = now;
        }
        is_due.then_some(state.done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_recovery_is_told_now_and_then_and_a_short_one_is_not() {
        let clock = Clock::manual(0);
        let progress = Progress::new(Path::new("/d"), &clock, 100);
        assert!((0..50).all(|_| progress.count().is_none()), "it takes no time");
        clock.advance(TOLD_EVERY);
        assert_eq!(progress.count(), Some(51));
        assert_eq!(progress.count(), None, "it was told just now");
        clock.advance(TOLD_EVERY);
        assert_eq!(progress.count(), Some(53));
    }
}
