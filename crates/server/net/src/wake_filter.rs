//! Polls a future only after it has been woken. Every poll of a cancellation token locks a mutex, and all connections
//! share the node's stop token.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

/// Wraps a future that is always polled by the same task.
pub(crate) struct WakeFilter<'f, F> {
    future: Pin<&'f mut F>,
    relay: Option<Arc<Relay>>,
}

struct Relay {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for Relay {
    fn wake(self: Arc<Relay>) {
        self.is_woken.store(true, Ordering::SeqCst);
        self.task.wake_by_ref();
    }
}

impl<'f, F: Future> WakeFilter<'f, F> {
    pub(crate) fn new(future: Pin<&'f mut F>) -> WakeFilter<'f, F> {
        WakeFilter { future, relay: None }
    }

    /// Returns true if the future has completed. Must not be called again after it returns true.
    pub(crate) fn is_ready(&mut self, context: &Context<'_>) -> bool {
        // The relay starts as woken, because the future must be polled once to register it.
        let new_relay = || Arc::new(Relay { is_woken: AtomicBool::new(true), task: context.waker().clone() });
        let relay = self.relay.get_or_insert_with(new_relay);
        // The plain load comes first, because it is cheaper than the swap in the usual case.
        relay.is_woken.load(Ordering::SeqCst)
            && relay.is_woken.swap(false, Ordering::SeqCst)
            && self.future.as_mut().poll(&mut Context::from_waker(&relay.clone().into())).is_ready()
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;

    use tokio_util::sync::CancellationToken;

    use super::*;

    #[test]
    fn stop_token_is_polled_once_before_it_is_cancelled() {
        let (token, mut polls, context) = (CancellationToken::new(), 0, Context::from_waker(Waker::noop()));
        let mut cancelled = pin!(token.cancelled());
        let counted = pin!(poll_fn(|context| {
            polls += 1;
            cancelled.as_mut().poll(context)
        }));
        let mut filter = WakeFilter::new(counted);
        assert!((0..1_000).all(|_| !filter.is_ready(&context)));
        token.cancel();
        assert!(filter.is_ready(&context));
        assert_eq!(polls, 2);
    }
}
