//! `Memory`: what clients may make this node take, whoever they are and whatever they send.
//!
//! ```text
//!  vltava.memory.bytes ─┬─ connections   buffers, requests that wait, answers: who holds most is closed (`net::Holdings`)
//!  (`config/memory.rs`) │    └─ requests, strangers, answers: connections wait for these first (`runtime::Budget`)
//!                       ├─ work          what a thread takes for a moment (`work.rs`)
//!                       ├─ logs          producers and indexes (`lifecycle/log_memory.rs`)
//!                       └─ remembered    partitions, metadata, groups, offsets, transactions, sessions: each refuses to grow
//! ```

mod work;

use std::sync::Arc;

use config::{Settings, key};
use net::{Holdings, PeerBudgets};
use observe::Page;
use runtime::heap::Ceiling;
use runtime::{Budget, Permit};
use storage::LogMemory;

pub use work::{NAMED_BYTES, Work};

/// Twice the largest request that a producer sends by default.
const USUAL_REQUEST: usize = 2 * 1024 * 1024;

/// The budgets that all connections of the node share. Clones are the same budgets.
#[derive(Clone, Debug)]
pub struct Memory {
    /// Received requests (`vltava.request.memory.bytes`).
    pub requests: Budget,
    /// Those of clients that have not logged in (`vltava.unauthenticated.memory.bytes`), so that nobody who is known waits for them.
    pub strangers: Budget,
    /// Answers that wait to be read (`vltava.answer.memory.bytes`).
    pub answers: Budget,
    /// The same two budgets once more, for connections from other nodes.
    pub peers: PeerBudgets,
    /// All that connections hold (`vltava.connection.memory.bytes`).
    pub connections: Holdings,
    /// What threads take for a moment (`vltava.work.memory.bytes`).
    pub work: Arc<Work>,
    /// What open logs take (`vltava.producer.memory.bytes`, `vltava.index.memory.bytes`, `vltava.max.segments`).
    pub logs: LogMemory,
    /// An eighth of `vltava.memory.bytes`, in bytes: twice what may be remembered of any kind. Only an answer that repeats something gets there,
    /// or one that is known beforehand to be larger.
    pub longest_answer: usize,
    /// From a quarter of `vltava.memory.bytes` on, what is free does not stay with the process.
    pub ceiling: Ceiling,
}

impl Memory {
    pub fn of(settings: &Settings) -> Memory {
        let bytes = |name: &str| usize::try_from(settings.get_long(name)).unwrap_or(1).max(1);
        let threads = runtime::worker_count();
        let total = usize::try_from(settings.get_long(key!("vltava.memory.bytes"))).unwrap_or(usize::MAX);
        let requests = || Budget::with_room_for(USUAL_REQUEST, settings.request_memory_bytes().max(1) as usize);
        let answers = || Budget::new(bytes(key!("vltava.answer.memory.bytes")));
        Memory {
            requests: requests(),
            strangers: Budget::new(bytes(key!("vltava.unauthenticated.memory.bytes"))),
            answers: answers(),
            peers: PeerBudgets { requests: requests(), answers: answers() },
            connections: Holdings::new(bytes(key!("vltava.connection.memory.bytes"))),
            work: Arc::new(Work::new(bytes(key!("vltava.work.memory.bytes")), threads)),
            logs: LogMemory::new(bytes(key!("vltava.producer.memory.bytes")), bytes(key!("vltava.max.segments"))),
            longest_answer: total / 8,
            ceiling: Ceiling { resident: total as u64 / 4, stride: total / 32 / threads },
        }
    }

    /// The right to so many bytes for a request that waits for something to happen, which may take minutes. Half of the memory stays for requests
    /// that arrive: one of them would wait for that, and all others behind it.
    pub fn to_wait(&self, bytes: usize) -> Option<Permit> {
        let has_room = (self.requests.limit() / 2).checked_sub(bytes).is_some_and(|most| !self.requests.is_above(most));
        if has_room { self.requests.try_acquire(bytes) } else { None }
    }

    /// What is taken now, and what may be.
    pub fn print(&self, page: &mut Page) {
        page.counter("vltava_memory_evicted_connections_total", &[], self.connections.evictions());
        page.gauge("vltava_log_segments", &[], self.logs.segments() as f64);
        page.counter("vltava_memory_large_work_total", &[], self.work.turns());
        let budgets = [
            ("requests", &self.requests),
            ("unauthenticated", &self.strangers),
            ("answers", &self.answers),
            ("peer_requests", &self.peers.requests),
            ("peer_answers", &self.peers.answers),
            ("controller", self.work.for_controller()),
        ];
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
