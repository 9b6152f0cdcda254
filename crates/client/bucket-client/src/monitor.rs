//! Counts a client's requests, and logs the start and the end of a failure instead of each failed request.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{ErrorKind, Result, StoreError};

/// A failure is forgotten after this time, because nothing may repeat the request.
const FAILURE_LIFETIME: Duration = Duration::from_secs(180);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Put,
    Get,
    List,
    Delete,
}

impl Operation {
    pub(crate) fn verb(self) -> &'static str {
        ["write", "read", "list", "delete"][self as usize]
    }
}

/// Counts of completed requests. Immediate retries and further pages of a listing are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Writes, including each step of a multipart upload.
    pub puts: u64,
    /// Reads.
    pub gets: u64,
    /// Listings.
    pub lists: u64,
    /// Deletions.
    pub deletes: u64,
    /// Bytes written.
    pub put_bytes: u64,
    /// Bytes read.
    pub get_bytes: u64,
    /// Requests that failed, other than for the absence, presence or size of their object.
    pub errors: u64,
}

impl Stats {
    pub(crate) fn count(&mut self, operation: Operation, bytes: usize) {
        match operation {
            Operation::Put => (self.puts, self.put_bytes) = (self.puts + 1, self.put_bytes + bytes as u64),
            Operation::Get => (self.gets, self.get_bytes) = (self.gets + 1, self.get_bytes + bytes as u64),
            Operation::List => self.lists += 1,
            Operation::Delete => self.deletes += 1,
        }
    }
}

#[derive(Default)]
pub(crate) struct Monitor {
    state: Mutex<State>,
    /// Set by `forbid_changes`. The client and its clones then fail every write and deletion without a request.
    pub(crate) is_read_only: AtomicBool,
}

#[derive(Default)]
struct State {
    stats: Stats,
    /// The time and the error of each operation whose last request failed, indexed by `Operation`.
    failures: [Option<(Instant, StoreError)>; 4],
}

impl State {
    fn recent(&self) -> impl Iterator<Item = &StoreError> {
        self.failures.iter().flatten().filter(|(at, _)| at.elapsed() < FAILURE_LIFETIME).map(|(_, error)| error)
    }
}

impl Monitor {
    /// Counts a completed request, and returns its result unchanged. `bytes` counts only if it has succeeded.
    pub(crate) fn record<T>(&self, operation: Operation, bytes: usize, result: Result<T>) -> Result<T> {
        self.update(operation, if result.is_ok() { bytes } else { 0 }, result.as_ref().err());
        result
    }

    /// Counts a request, and records or clears the failure of its operation. A success clears only that operation's
    /// failure, so a store that allows reads and denies writes still counts as failing.
    fn update(&self, operation: Operation, bytes: usize, error: Option<&StoreError>) {
        use ErrorKind::{Denied, Misconfigured, Unavailable};
        let mut state = self.state.lock();
        state.stats.count(operation, bytes);
        // The other kinds concern one object, and show that the store itself works.
        if let Some(error) = error.filter(|error| matches!(error.kind(), Denied | Misconfigured | Unavailable)) {
            state.stats.errors += 1;
            // Each kind of failure is logged once while it lasts.
            if state.recent().all(|known| known.kind() != error.kind()) {
                tracing::warn!(%error, "object store requests are failing");
            }
            state.failures[operation as usize] = Some((Instant::now(), error.clone()));
        } else if state.failures[operation as usize].take().is_some() && state.recent().next().is_none() {
            // This request has ended the last failure that was still recent.
            tracing::info!("object store requests are succeeding again");
        }
    }

    pub(crate) fn stats(&self) -> Stats {
        self.state.lock().stats
    }

    pub(crate) fn failure(&self) -> Option<StoreError> {
        self.state.lock().recent().next().cloned()
    }
}
