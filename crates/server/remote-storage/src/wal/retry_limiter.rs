//! How many failed PUTs may be repeated at once. While PUTs fail it is one, so a store that throttles or a link that is
//! full gets less to do. Each success adds one, so that a large window drains in a few round trips after an outage.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

#[derive(Debug)]
pub(super) struct RetryLimiter {
    permits: Semaphore,
    /// The permits beyond the first.
    extra: AtomicUsize,
}

/// The right to repeat one PUT.
#[derive(Debug)]
pub(super) struct RetryPermit<'t> {
    limiter: &'t RetryLimiter,
    permit: SemaphorePermit<'t>,
}

impl RetryLimiter {
    pub(super) fn new() -> RetryLimiter {
        RetryLimiter { permits: Semaphore::new(1), extra: AtomicUsize::new(0) }
    }

    /// Waits for the right to repeat a PUT.
    pub(super) async fn next(&self) -> RetryPermit<'_> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        RetryPermit { limiter: self, permit }
    }
}

impl RetryPermit<'_> {
    /// Returns the permit, and adds another if PUTs may be waiting.
    pub(super) fn succeeded(self) {
        // A free permit means that no PUT waits for one.
        if self.limiter.permits.available_permits() == 0 {
            self.limiter.extra.fetch_add(1, Ordering::Relaxed);
            self.limiter.permits.add_permits(1);
        }
    }

    /// The PUT keeps its permit only if there is no other.
    /// Otherwise the permit is removed from the limiter, and the result is `None`.
    pub(super) fn failed(self) -> Option<Self> {
        let remove_one = |extra: usize| extra.checked_sub(1);
        if self.limiter.extra.fetch_update(Ordering::Relaxed, Ordering::Relaxed, remove_one).is_err() {
            return Some(self);
        }
        self.permit.forget();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take_all(limiter: &RetryLimiter) -> Vec<RetryPermit<'_>> {
        let mut taken = Vec::new();
        while limiter.permits.available_permits() > 0 {
            taken.push(limiter.next().await);
        }
        taken
    }

    #[tokio::test]
    async fn successes_add_permits_and_failures_leave_one() {
        let limiter = RetryLimiter::new();
        take_all(&limiter).await.into_iter().for_each(RetryPermit::succeeded);
        let mut taken = take_all(&limiter).await;
        for _ in 0..5 {
            taken.remove(0).succeeded();
            taken.extend(take_all(&limiter).await);
        }
        assert_eq!(taken.len(), 7);

        let kept: Vec<_> = taken.into_iter().filter_map(RetryPermit::failed).collect();
        assert_eq!((kept.len(), limiter.permits.available_permits()), (1, 0));
    }
}
