//! `Timers`: a set of deadlines, each with a name by which it can be moved or cancelled.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Timers in the order in which they fire. At most one per name.
#[derive(Debug)]
pub struct Timers<N> {
    order: BTreeSet<(Duration, N)>,
    by_name: BTreeMap<N, Duration>,
}

impl<N> Default for Timers<N> {
    fn default() -> Self {
        Timers { order: BTreeSet::new(), by_name: BTreeMap::new() }
    }
}

impl<N: Ord + Clone> Timers<N> {
    /// Sets or moves a timer.
    pub fn schedule(&mut self, name: N, at: Duration) {
        if let Some(before) = self.by_name.insert(name.clone(), at) {
            self.order.remove(&(before, name.clone()));
        }
        self.order.insert((at, name));
    }

    /// Sets a timer, unless it is set already.
    pub fn schedule_once(&mut self, name: N, at: Duration) {
        if !self.by_name.contains_key(&name) {
            self.schedule(name, at);
        }
    }

    /// Cancels a timer, if it is set.
    pub fn cancel(&mut self, name: N) {
        if let Some(at) = self.by_name.remove(&name) {
            self.order.remove(&(at, name));
        }
    }

    /// The time at which the next timer fires.
    pub fn first_due(&self) -> Option<Duration> {
        self.order.first().map(|(at, _)| *at)
    }

    /// The number of timers that are due.
    pub fn count_due(&self, now: Duration) -> usize {
        self.order.iter().take_while(|(at, _)| *at <= now).count()
    }

    /// Removes and returns the earliest timer that is due.
    pub fn pop_due(&mut self, now: Duration) -> Option<N> {
        if self.first_due()? > now {
            return None;
        }
        let (_, name) = self.order.pop_first()?;
        self.by_name.remove(&name);
        Some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moved_timer_fires_once_at_its_new_time() {
        let mut timers = Timers::default();
        timers.schedule("join", Duration::from_millis(5));
        timers.schedule("cleanup", Duration::from_millis(7));
        timers.schedule("join", Duration::from_millis(9));
        timers.schedule_once("join", Duration::from_millis(1));
        timers.schedule("held", Duration::ZERO);
        timers.cancel("held");
        assert_eq!(timers.first_due(), Some(Duration::from_millis(7)));
        assert_eq!(timers.count_due(Duration::from_millis(9)), 2);
        assert_eq!(timers.pop_due(Duration::from_millis(9)), Some("cleanup"));
        assert_eq!(timers.pop_due(Duration::from_millis(8)), None);
        assert_eq!(timers.pop_due(Duration::from_millis(9)), Some("join"));
        assert_eq!(timers.first_due(), None);
    }

    #[test]
    fn a_cancelled_timer_never_fires() {
        let mut timers = Timers::default();
        timers.schedule("cleanup", Duration::ZERO);
        timers.cancel("cleanup");
        timers.cancel("join");
        assert_eq!(timers.pop_due(Duration::MAX), None);
    }
}
