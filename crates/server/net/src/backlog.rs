//! `Backlog`: the memory of a connection's answers that wait, in the node's budget for them, and since when its peer has taken none.
//!
//! What goes out as a slice of a file takes no memory, and most connections never have enough to be counted.

use runtime::{Budget, Permit};
use tokio::time::Instant;

/// So much memory of answers that wait is not counted.
const UNCOUNTED: usize = 128 * 1024;

pub(crate) struct Backlog {
    budget: Budget,
    /// The bytes that are counted: none, or all.
    memory: usize,
    /// The right to as many of them as the budget had.
    permit: Option<Permit>,
    /// How much the peer had taken of its answers, and when that was seen first.
    taken: Option<(u64, Instant)>,
}

impl Backlog {
    pub(crate) fn new(budget: Budget) -> Backlog {
        Backlog { budget, memory: 0, permit: None, taken: None }
    }

    /// The answers that wait take so many bytes now.
    pub(crate) fn count(&mut self, memory: usize) {
        if memory <= UNCOUNTED {
            (self.memory, self.permit, self.taken) = (0, None, None);
            return;
        }
        self.memory = memory;
        let granted = self.granted();
        match &mut self.permit {
            Some(permit) if granted >= memory => drop(permit.split(granted - memory)),
            Some(permit) => self.budget.try_acquire(memory - granted).into_iter().for_each(|more| permit.merge(more)),
            none => *none = self.budget.try_acquire(memory),
        }
    }

    /// Is it enough to be counted?
    pub(crate) fn is_large(&self) -> bool {
        self.memory > 0
    }

    /// Do the answers take more than there is? Nothing more is asked for then before they are out.
    pub(crate) fn is_crowded(&self) -> bool {
        self.granted() < self.memory
    }

    /// The peer has taken so many bytes in its life.
    pub(crate) fn note_taken(&mut self, bytes: u64, now: Instant) {
        if self.is_large() && self.taken.is_none_or(|(before, _)| before != bytes) {
            self.taken = Some((bytes, now));
        }
    }

    /// Since when the peer has taken nothing of a large backlog.
    pub(crate) fn unread_since(&self) -> Option<Instant> {
        self.taken.map(|(_, since)| since)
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
    fn the_budget_follows_what_waits_as_far_as_it_can() {
        let budget = Budget::new(4 * UNCOUNTED);
        let mut backlog = Backlog::new(budget.clone());
        for (waiting, used, is_crowded) in
            [(1, 0, false), (2, 2, false), (3, 3, false), (5, 3, true), (2, 2, false), (5, 2, true), (1, 0, false)]
        {
            backlog.count(waiting * UNCOUNTED);
            assert_eq!((budget.used(), backlog.is_crowded()), (used * UNCOUNTED, is_crowded), "{waiting}");
        }
    }

    #[test]
    fn a_peer_that_takes_anything_is_not_deaf() {
        let mut backlog = Backlog::new(Budget::new(4 * UNCOUNTED));
        let first = Instant::now();
        let later = first + Duration::from_secs(1);
        backlog.note_taken(7, first);
        assert_eq!(backlog.unread_since(), None, "nothing waits");
        backlog.count(2 * UNCOUNTED);
        backlog.note_taken(7, first);
        backlog.note_taken(7, later);
        assert_eq!(backlog.unread_since(), Some(first));
        backlog.note_taken(8, later);
        assert_eq!(backlog.unread_since(), Some(later));
        backlog.count(0);
        assert_eq!(backlog.unread_since(), None);
    }
}
