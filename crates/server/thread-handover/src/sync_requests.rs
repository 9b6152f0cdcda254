//! Requests and completes the fsyncs of a log.
//!
//! One fsync runs at a time. The request that finds none running must start it. Requests that arrive meanwhile leave
//! their offset, and the thread that ends the fsync runs another if it has not covered them.

use crate::primitives::{Mutex, planted};
use crate::{Offset, OffsetWaiters};

/// The running fsync of one log, and the requests that wait for it.
#[derive(Debug, Default)]
pub struct SyncRequests {
    state: Mutex<State>,
    waiters: OffsetWaiters,
}

#[derive(Debug, Default)]
struct State {
    is_running: bool,
    /// The highest offset that was requested since the last fsync ended.
    requested: Offset,
    has_failed: bool,
}

impl SyncRequests {
    /// Requests an fsync of the records before `end`. If this returns true, the caller must run one, and then call
    /// [`SyncRequests::finish`].
    #[inline]
    #[must_use]
    pub fn request(&self, end: Offset) -> bool {
        let mut state = self.state.lock();
        state.requested = state.requested.max(end);
        !std::mem::replace(&mut state.is_running, true)
    }

    /// The running fsync has failed. [`SyncRequests::finish`] must follow.
    pub fn fail(&self) {
        self.state.lock().has_failed = true;
    }

    /// Has an fsync ever failed?
    #[inline]
    pub fn has_failed(&self) -> bool {
        self.state.lock().has_failed
    }

    /// Ends an fsync, and wakes the waiters. Returns true if the caller must run another, because a request is not
    /// covered yet and no fsync has failed. `synced_offset` returns the offset up to which the log is durable, and runs
    /// under the lock.
    #[must_use]
    pub fn finish(&self, synced_offset: impl FnOnce() -> Offset) -> bool {
        let mut state = self.state.lock();
        debug_assert!(state.is_running, "an fsync ends that no request has started");

        // The offset is reset even if it was not reached: after a truncation it never would be.
        let requested = std::mem::take(&mut state.requested);
        // `requested` is 0 without a request, and the synced offset can be negative after a truncation.
        let runs_again = requested > synced_offset().max(0) && !state.has_failed;
        // `planted` is false unless a test enables this deliberate bug. The lock must be held from the decision to the
        // next assignment, or a request in between would start no fsync and be lost.
        if planted("request-between-decision-and-end") {
            drop(state);
            state = self.state.lock();
        }
        state.is_running = runs_again;
        drop(state);

        // All waiters are woken whatever their offset, because a wait also ends at a failure or a truncation.
        if !planted("fsync-ends-silently") {
            self.waiters.wake_up_to(Offset::MAX);
        }
        runs_again
    }

    /// Returns the first result of `check`, which runs at once and after each fsync. Before it returns `None`, it must
    /// call [`SyncRequests::request`].
    pub async fn wait_for<T>(&self, end: Offset, check: impl Fn() -> Option<T>) -> T {
        self.waiters.wait_for(end, check).await
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use shuttle::future::block_on;
    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};
    use crate::primitives::{AtomicI64, Ordering};

    #[derive(Default)]
    struct Log {
        end: AtomicI64,
        synced: AtomicI64,
        requests: SyncRequests,
    }

    impl Log {
        /// An fsync is running on another thread, and covers offset 1.
        fn syncing(fails: bool) -> (Arc<Log>, thread::JoinHandle<()>) {
            let log = Arc::new(Log { end: AtomicI64::new(2), ..Log::default() });
            assert!(log.requests.request(1));
            let shared = log.clone();
            let syncer = thread::spawn(move || {
                if fails {
                    shared.requests.fail();
                } else {
                    shared.synced.store(1, Ordering::SeqCst);
                }
                if shared.requests.finish(|| shared.synced()) {
                    assert!(!fails, "an fsync follows a failed one");
                    shared.sync();
                }
            });
            (log, syncer)
        }

        fn synced(&self) -> Offset {
            self.synced.load(Ordering::SeqCst)
        }

        fn sync(&self) {
            self.synced.store(self.end.load(Ordering::SeqCst), Ordering::SeqCst);
            assert!(!self.requests.finish(|| self.synced()), "an fsync without a request");
        }
    }

    /// As at an ISR shrink, where no waiter would repeat the request.
    fn request_without_waiter() {
        let (log, syncer) = Log::syncing(false);
        if log.requests.request(2) {
            log.sync();
        }
        syncer.join().expect("no panic");
        assert_eq!(log.synced(), 2, "a request was lost");
    }

    fn request_with_waiter() {
        let (log, _syncer) = Log::syncing(false);
        block_on(log.requests.wait_for(2, || {
            if log.synced() >= 2 {
                return Some(());
            }
            if log.requests.request(2) {
                log.sync();
            }
            None
        }));
    }

    #[test]
    fn request_during_an_fsync_gets_another() {
        explore(request_without_waiter);
    }

    #[test]
    fn checker_finds_a_request_that_is_lost_as_an_fsync_ends() {
        finds("request-between-decision-and-end", "a request was lost", request_without_waiter);
    }

    #[test]
    fn waiter_is_woken_once_its_records_are_synced() {
        explore(request_with_waiter);
    }

    #[test]
    fn checker_finds_a_waiter_that_is_not_woken() {
        finds("fsync-ends-silently", "deadlock", request_with_waiter);
    }

    #[test]
    fn waiter_is_woken_by_a_failure() {
        explore(|| {
            let (log, _syncer) = Log::syncing(true);
            block_on(log.requests.wait_for(2, || {
                if log.requests.has_failed() {
                    return Some(());
                }
                if log.requests.request(2) {
                    assert!(!log.requests.finish(|| 0));
                }
                None
            }));
        });
    }
}
