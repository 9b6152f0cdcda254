//! How many failed PUTs may be repeated at once. While PUTs fail it is one, so a store that throttles or a link that is
//! full gets less to do. Each success adds one, so that a large window drains in a few round trips after an outage.

use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Semaphore, SemaphorePermit};

#[derive(Debug)]
pub(super) struct RetryTurns {
    permits: Semaphore,
    /// The permits beyond the first.
    extra: AtomicUsize,
}

/// The right to repeat one PUT.
#[derive(Debug)]
pub(super) struct Turn<'t> {
    turns: &'t RetryTurns,
    permit: SemaphorePermit<'t>,
}

impl RetryTurns {
    pub(super) fn new() -> RetryTurns {
        RetryTurns { permits: Semaphore::new(1), extra: AtomicUsize::new(0) }
    }

    pub(super) async fn next(&self) -> Turn<'_> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        Turn { turns: self, permit }
    }
}

impl Turn<'_> {
    pub(super) fn succeeded(self) {
        // A free permit means that no PUT waits for one.
        if self.turns.permits.available_permits() == 0 {
            self.turns.extra.fetch_add(1, Ordering::Relaxed);
            self.turns.permits.add_permits(1);
        }
    }

    /// The PUT keeps its turn only if there is no other.
    pub(super) fn failed(self) -> Option<Self> {
        let remove_one = |extra: usize| extra.checked_sub(1);
        if self.turns.extra.fetch_update(Ordering::Relaxed, Ordering::Relaxed, remove_one).is_err() {
            return Some(self);
        }
        self.permit.forget();
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn take_all(turns: &RetryTurns) -> Vec<Turn<'_>> {
        let mut taken = Vec::new();
        while turns.permits.available_permits() > 0 {
            taken.push(turns.next().await);
        }
        taken
    }

    #[tokio::test]
    async fn successes_add_turns_and_failures_leave_one() {
        let turns = RetryTurns::new();
        take_all(&turns).await.into_iter().for_each(Turn::succeeded);
        let mut taken = take_all(&turns).await;
        for _ in 0..5 {
            taken.remove(0).succeeded();
            taken.extend(take_all(&turns).await);
        }
        assert_eq!(taken.len(), 7);

        let kept: Vec<_> = taken.into_iter().filter_map(Turn::failed).collect();
        assert_eq!((kept.len(), turns.permits.available_permits()), (1, 0));
    }
}
