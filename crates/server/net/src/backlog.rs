//! `Backlog`: charges a connection's unsent responses to the node's response budget, and notes since when the client
//! has not read any.
//!
//! File slices take no memory, and most connections never have enough to be counted.

use runtime::{Budget, Permit};
use tokio::time::Instant;

/// Unsent responses up to this size are not charged to the budget.
const UNCOUNTED: usize = 128 * 1024;

pub(crate) struct Backlog {
    budget: Budget,
    /// The bytes that are counted: none, or all.
    memory: usize,
    /// Covers as many of them as the budget could grant.
    permit: Option<Permit>,
    /// The total bytes sent on the connection, and when that total was first seen.
    progress: Option<(u64, Instant)>,
}

impl Backlog {
    pub(crate) fn new(budget: Budget) -> Backlog {
        Backlog { budget, memory: 0, permit: None, progress: None }
    }

    /// Adjusts the permit to the memory that the unsent responses take now.
    pub(crate) fn set_memory(&mut self, memory: usize) {
        if memory <= UNCOUNTED {
            self.memory = 0;
            self.permit = None;
            self.progress = None;
            return;
        }

        self.memory = memory;
        let granted = self.granted();
        match &mut self.permit {
            Some(permit) if granted >= memory => drop(permit.split(granted - memory)),
            Some(permit) => {
                if let Some(more) = self.budget.try_acquire(memory - granted) {
                    permit.merge(more);
                }
            }
            None => self.permit = self.budget.try_acquire(memory),
        }
    }

    /// Is it enough to be counted?
    pub(crate) fn is_large(&self) -> bool {
        self.memory > 0
    }

    /// Do the responses take more than the budget has granted? Then no request starts until they are sent.
    pub(crate) fn exceeds_budget(&self) -> bool {
        self.granted() < self.memory
    }

    /// Notes the total bytes that were sent on the connection.
    pub(crate) fn note_sent(&mut self, bytes: u64, now: Instant) {
        if self.is_large() && self.progress.is_none_or(|(before, _)| before != bytes) {
            self.progress = Some((bytes, now));
        }
    }

    /// Since when the client has read nothing of a large backlog.
    pub(crate) fn unread_since(&self) -> Option<Instant> {
        self.progress.map(|(_, since)| since)
    }

    fn granted(&self) -> usize {
        self.permit.as_ref().map_or(0, Permit::bytes)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn permit_follows_unsent_responses_within_the_budget() {
        let budget = Budget::new(4 * UNCOUNTED);
        let mut backlog = Backlog::new(budget.clone());
        for (waiting, used, exceeds_budget) in
            [(1, 0, false), (2, 2, false), (3, 3, false), (5, 3, true), (2, 2, false), (5, 2, true), (1, 0, false)]
        {
            backlog.set_memory(waiting * UNCOUNTED);
            assert_eq!((budget.used(), backlog.exceeds_budget()), (used * UNCOUNTED, exceeds_budget), "{waiting}");
        }
    }

    #[test]
    fn any_read_restarts_the_unread_time() {
        let mut backlog = Backlog::new(Budget::new(4 * UNCOUNTED));
        let first = Instant::now();
        let later = first + Duration::from_secs(1);
        backlog.note_sent(7, first);
        assert_eq!(backlog.unread_since(), None, "nothing waits");
        backlog.set_memory(2 * UNCOUNTED);
        backlog.note_sent(7, first);
        backlog.note_sent(7, later);
        assert_eq!(backlog.unread_since(), Some(first));
        backlog.note_sent(8, later);
        assert_eq!(backlog.unread_since(), Some(later));
        backlog.set_memory(0);
        assert_eq!(backlog.unread_since(), None);
    }
}
