//! Lets woken fetches run before the produce response: a record that reaches its consumer is worth more than one that
//! is acknowledged.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use crate::primitives::{AtomicUsize, Mutex, Ordering, planted};
use crate::wakers::Wakers;

/// Counts the fetches that a connection's appends have woken, and that have not run yet.
#[derive(Clone, Debug, Default)]
pub struct Precedence(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    fetches: AtomicUsize,
    /// The tasks that wait in `over` before they send a produce response.
    producers: Mutex<Wakers>,
}

/// One woken fetch, which drops this when it runs.
#[derive(Debug)]
pub(crate) struct Preceding(Arc<Shared>);

impl Precedence {
    #[inline]
    fn is_over(&self) -> bool {
        self.0.fetches.load(Ordering::SeqCst) == 0
    }

    /// Returns when all woken fetches have run.
    pub async fn over(&self) {
        poll_fn(|context| {
            if self.is_over() {
                return Poll::Ready(());
            }
            self.0.producers.lock().add(context.waker());

            // The last fetch may have run before the waker was there, so check again. `planted` is false unless a test
            // enables this deliberate bug.
            if !planted("no-second-check") && self.is_over() { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    /// Counts one more woken fetch, until the result is dropped.
    pub(crate) fn grant(&self) -> Preceding {
        self.0.fetches.fetch_add(1, Ordering::SeqCst);
        Preceding(self.0.clone())
    }
}

impl Drop for Preceding {
    fn drop(&mut self) {
        // This was the last fetch, so the produce responses may be sent.
        if self.0.fetches.fetch_sub(1, Ordering::SeqCst) == 1 {
            let producers = std::mem::take(&mut *self.0.producers.lock());
            producers.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use shuttle::future::block_on;
    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};

    /// The wake-up for the first fetch can arrive while the producer waits for the second.
    fn producer_and_two_fetches() {
        let precedence = Precedence::default();
        let first = precedence.grant();
        thread::spawn(move || drop(first));
        let second = precedence.grant();
        thread::spawn(move || drop(second));

        block_on(precedence.over());
        assert!(precedence.is_over());
    }

    #[test]
    fn producer_continues_after_the_last_fetch() {
        explore(producer_and_two_fetches);
    }

    #[test]
    fn checker_finds_a_producer_that_misses_the_last_fetch() {
        finds("no-second-check", "deadlock", producer_and_two_fetches);
    }
}
