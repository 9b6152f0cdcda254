//! The tasks that sleep on one event.

use std::task::Waker;

/// There is rarely more than one task, and the first needs no allocation.
#[derive(Debug, Default)]
pub(crate) struct Wakers {
    first: Option<Waker>,
    others: Vec<Waker>,
}

impl Wakers {
    /// Registers a task, unless it is registered already.
    pub(crate) fn add(&mut self, waker: &Waker) {
        let Some(first) = &self.first else {
            self.first = Some(waker.clone());
            return;
        };
        let is_known = first.will_wake(waker) || self.others.iter().any(|other| other.will_wake(waker));
        if !is_known {
            self.others.push(waker.clone());
        }
    }

    pub(crate) fn wake(self) {
        // `others` is empty while there is no first task.
        let Some(first) = self.first else { return };
        first.wake();
        for other in self.others {
            other.wake();
        }
    }
}
