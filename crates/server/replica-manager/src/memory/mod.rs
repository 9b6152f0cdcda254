//! The node's tree of memory accounts, and what happens at the limit of each.
//!
//! ```text
//!  node                         evict    freed memory goes back to the system at once, from a quarter of the limit on
//!  ├─ connections               evict    the largest are closed (`net::OpenConnections`)
//!  │  ├─ requests               wait     with the child `large_requests`
//!  │  ├─ unauthenticated        wait
//!  │  ├─ answers                reject   a connection starts no request until its responses are sent
//!  │  └─ peer_requests, peer_answers     the same for other nodes, with `large_peer_requests`
//!  ├─ large_work                wait     one request has all of it, and the others wait on the locks in `work.rs`
//!  ├─ controller                wait
//!  ├─ producers                 reject   new producers of the largest topics (`storage::LogAccounts`)
//!  ├─ indexes                   evict    the largest move to their files (`lifecycle/log_memory.rs`)
//!  │  └─ tail_caches            reject
//!  ├─ segments                  reject   small segments do not roll
//!  ├─ replica_fetches           evict    receive buffers (`fetchers/memory.rs`)
//!  │  └─ large_replica_fetches  wait
//!  └─ store_uploads, store_downloads     wait, on a broker with an object store
//! ```
//!
//! `config/memory.rs` derives the limits from `vltava.memory.bytes`. The metadata and the coordinators are pure state
//! machines, which count their own state and reject new entries (`Node::memory_use`).

mod work;

use std::sync::Arc;

use config::{Settings, key};
use net::{OpenConnections, PeerBudgets};
use observe::Page;
use runtime::{Account, Permit, heap};
use storage::{LogAccounts, LogLimits};

pub use work::{ELEMENT_BYTES, WorkScheduler};

/// Twice the largest request that a producer sends by default. Larger ones wait in a queue of their own.
const USUAL_REQUEST: usize = 2 * 1024 * 1024;

/// The memory accounts of a node. Clones share them.
#[derive(Clone, Debug)]
pub struct Memory {
    /// The root (`vltava.memory.bytes`). Nothing is charged to it: its use is the resident size of the process.
    pub node: Account,
    /// All that connections hold (`vltava.connection.memory.bytes`).
    pub connections: OpenConnections,
    /// Received requests (`vltava.request.memory.bytes`).
    pub requests: Account,
    /// The requests of unauthenticated clients (`vltava.unauthenticated.memory.bytes`), so that no other waits for
    /// them.
    pub unauthenticated: Account,
    /// Responses that wait to be read (`vltava.answer.memory.bytes`).
    pub responses: Account,
    /// The requests and responses of connections from other nodes.
    pub peers: PeerBudgets,
    /// What threads take for a moment (`vltava.work.memory.bytes`).
    pub work: Arc<WorkScheduler>,
    /// Requests that wait for the controller. They outlive their connections there.
    pub controller: Account,
    /// What open logs take (`vltava.producer.memory.bytes`, `vltava.index.memory.bytes`, `vltava.max.segments`).
    pub logs: LogAccounts,
    /// The responses that followers receive (`vltava.replica.fetch.memory.bytes`).
    pub replica_fetches: Account,
    /// An eighth of `vltava.memory.bytes`, which is twice the limit of any kind of state. A response is larger only if
    /// it repeats something, or if its size is known beforehand.
    pub max_response_bytes: usize,
    /// A thread checks the resident size each time that it has allocated this many bytes.
    heap_check_bytes: usize,
}

impl Memory {
    /// Builds the tree with the limits in the settings. An account counts the bytes in use for one purpose against a
    /// limit.
    pub fn of(settings: &Settings) -> Memory {
        let limit = |name: &str| usize::try_from(settings.get_long(name)).unwrap_or(1).max(1);
        let threads = runtime::worker_count().max(1);
        let node = Account::new(usize::try_from(settings.get_long(key!("vltava.memory.bytes"))).unwrap_or(usize::MAX));

        let connections = node.child("connections", limit(key!("vltava.connection.memory.bytes")));
        let request_limit = settings.request_memory_bytes().max(1) as usize;
        // In these accounts, requests above `USUAL_REQUEST` wait in the child named `large`, where they do not block
        // small ones.
        let requests =
            |name, large| connections.add(name, Account::with_large_queue(request_limit, USUAL_REQUEST, large));
        let responses = |name| connections.child(name, limit(key!("vltava.answer.memory.bytes")));

        // Work memory is what a request takes for a moment, as for decompressing a batch. A quarter is divided among
        // the threads. Half is for large work, which exceeds a thread's part and runs one piece at a time. The last
        // quarter is for the controller.
        let work_limit = limit(key!("vltava.work.memory.bytes"));
        // `read_mostly` is for a count that changes rarely and is read often.
        let large_work = node.add("large_work", Account::read_mostly(work_limit / 2));
        let work = WorkScheduler::new(work_limit / 4 / threads, large_work);

        let index_bytes = limit(key!("vltava.index.memory.bytes"));
        let log_limits = LogLimits {
            producer_bytes: limit(key!("vltava.producer.memory.bytes")),
            index_bytes,
            // A tail cache holds a log's last small writes for readers at the log end. It may grow only while the
            // indexes and the tail caches together stay within this limit.
            tail_bytes: index_bytes / 8 * 7,
            segments: limit(key!("vltava.max.segments")),
        };

        Memory {
            requests: requests("requests", "large_requests"),
            unauthenticated: connections.child("unauthenticated", limit(key!("vltava.unauthenticated.memory.bytes"))),
            responses: responses("answers"),
            peers: PeerBudgets {
                requests: requests("peer_requests", "large_peer_requests"),
                responses: responses("peer_answers"),
            },
            connections: OpenConnections::new(connections),
            work: Arc::new(work),
            controller: node.child("controller", work_limit / 4),
            logs: LogAccounts::new(&node, log_limits),
            replica_fetches: node.child("replica_fetches", limit(key!("vltava.replica.fetch.memory.bytes"))),
            max_response_bytes: node.limit() / 8,
            // So all threads together allocate at most 1/32 of the limit between two checks.
            heap_check_bytes: node.limit() / 32 / threads,
            node,
        }
    }

    /// Memory for a request that waits for an event, which may take minutes. Half of the account stays free for new
    /// requests: one of them would otherwise wait for that event, and all others behind it.
    /// Returns `None` if these bytes do not fit into the other half.
    pub fn try_park(&self, bytes: usize) -> Option<Permit> {
        let most_used = (self.requests.limit() / 2).checked_sub(bytes)?;
        if self.requests.is_above(most_used) { None } else { self.requests.try_acquire(bytes) }
    }

    /// Returns freed memory to the operating system if the process has more than a quarter of its limit. Threads that
    /// serve clients call this often; it usually costs one comparison.
    #[inline]
    pub fn trim_heap(&self) {
        if heap::has_allocated(self.heap_check_bytes) {
            heap::purge_above(self.node.limit() / 4);
        }
    }

    /// Prints the use and the limit of every account below the root.
    pub fn print(&self, page: &mut Page) {
        page.counter("vltava_memory_evicted_connections_total", &[], self.connections.evictions());
        page.gauge("vltava_log_segments", &[], self.logs.segments() as f64);
        page.counter("vltava_memory_large_work_total", &[], self.work.turns());

        for (name, account) in self.node.descendants() {
            page.gauge("vltava_memory_used_bytes", &[("for", name)], account.used() as f64);
            page.gauge("vltava_memory_limit_bytes", &[("for", name)], account.limit() as f64);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parked_requests_leave_half_to_new_ones() {
        let memory = Memory::of(&Settings::zero_configuration());
        let half = memory.requests.limit() / 2;
        let _parked = memory.try_park(half).expect("the account is empty");
        assert!(memory.try_park(1).is_none());
        let new: Vec<_> = std::iter::from_fn(|| memory.requests.try_acquire(USUAL_REQUEST)).collect();
        assert_eq!(new.len() * USUAL_REQUEST, half);
    }
}
