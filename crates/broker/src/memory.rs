//! `Memory`: what requests and answers may take on this node, whoever sends and reads them.

use config::Settings;
use observe::Page;
use runtime::{Budget, Permit};

/// Twice the largest request that a producer sends by default.
const USUAL_REQUEST: usize = 2 * 1024 * 1024;

/// The budgets that all connections of the node share. Clones are the same budgets.
#[derive(Clone, Debug)]
pub(crate) struct Memory {
    /// Received requests (`vltava.request.memory.bytes`).
    pub(crate) requests: Budget,
    /// Those of clients that have not logged in (`vltava.unauthenticated.memory.bytes`), so that nobody who is known waits for them.
    pub(crate) strangers: Budget,
    /// Answers that wait to be read (`vltava.answer.memory.bytes`).
    pub(crate) answers: Budget,
}

impl Memory {
    pub(crate) fn of(settings: &Settings) -> Memory {
        let bytes = |name: &str| usize::try_from(settings.get_long(name)).unwrap_or(1).max(1);
        Memory {
            requests: Budget::with_room_for(USUAL_REQUEST, settings.request_memory_bytes().max(1) as usize),
            strangers: Budget::new(bytes("vltava.unauthenticated.memory.bytes")),
            answers: Budget::new(bytes("vltava.answer.memory.bytes")),
        }
    }

    /// The right to so many bytes for a request that waits for something to happen, which may take minutes. Half of the memory stays for requests
    /// that arrive: one of them would wait for that, and all others behind it.
    pub(crate) fn to_wait(&self, bytes: usize) -> Option<Permit> {
        let has_room = self.requests.used().saturating_add(bytes) <= self.requests.limit() / 2;
        if has_room { self.requests.try_acquire(bytes) } else { None }
    }

    /// What is taken now, and what may be.
    pub(crate) fn print(&self, page: &mut Page) {
        let budgets = [("requests", &self.requests), ("unauthenticated", &self.strangers), ("answers", &self.answers)];
        for (kind, budget) in budgets {
            page.gauge("vltava_memory_used_bytes", &[("for", kind)], budget.used() as f64);
            page.gauge("vltava_memory_limit_bytes", &[("for", kind)], budget.limit() as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_waits_leaves_half_to_who_comes() {
        let memory = Memory::of(&Settings::zero_configuration());
        let half = memory.requests.limit() / 2;
        let _waits = memory.to_wait(half).expect("nobody else is there");
        assert!(memory.to_wait(1).is_none());
        let come: Vec<_> = std::iter::from_fn(|| memory.requests.try_acquire(USUAL_REQUEST)).collect();
        assert_eq!(come.len() * USUAL_REQUEST, half);
    }
}
