//! Byte budgets: how much memory something may hold, and the right to hold a part of it. Who has to wait gets it in the order of
//! coming: many small requests cannot keep a large one waiting for ever.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

/// So many bytes may be held at once. Clones share the budget.
#[derive(Clone, Debug)]
pub struct Budget(Arc<State>);

#[derive(Debug)]
struct State {
    limit: usize,
    used: AtomicUsize,
    /// How many wait for what others give back. Nobody is woken while it is 0, which is the rule.
    waiting: AtomicUsize,
    /// Held by the first of them: it alone looks at what is given back. The others queue up for it.
    turn: Mutex<()>,
    freed: Notify,
    lane: Option<Lane>,
}

/// Where large requests queue up before they may ask the budget itself.
#[derive(Debug)]
struct Lane {
    /// Requests for more than so many bytes are large.
    above: usize,
    budget: Budget,
}

/// One who waits; counted as long as this lives.
struct Waiting<'a>(&'a AtomicUsize);

impl Waiting<'_> {
    fn begin(waiting: &AtomicUsize) -> Waiting<'_> {
        waiting.fetch_add(1, Ordering::SeqCst);
        Waiting(waiting)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

/// The right to hold some bytes; given back when dropped.
#[derive(Debug)]
pub struct Permit {
    budget: Budget,
    bytes: usize,
    /// The same bytes in the lane of large requests.
    lane: Option<Box<Permit>>,
}

impl Budget {
    /// A budget of so many bytes.
    pub fn new(limit: usize) -> Budget {
        Budget::of(limit, None)
    }

    /// A budget of which requests for more than `small` bytes leave an eighth to the others: they wait for each other, and nobody else
    /// waits behind them meanwhile.
    pub fn with_room_for(small: usize, limit: usize) -> Budget {
        Budget::of(limit, Some(Lane { above: small, budget: Budget::new(limit - limit / 8) }))
    }

    fn of(limit: usize, lane: Option<Lane>) -> Budget {
        let (used, waiting) = (AtomicUsize::new(0), AtomicUsize::new(0));
        Budget(Arc::new(State { limit, used, waiting, turn: Mutex::new(()), freed: Notify::new(), lane }))
    }

    /// Bytes held now.
    pub fn used(&self) -> usize {
        self.0.used.load(Ordering::Relaxed)
    }

    /// Bytes that may be held.
    pub fn limit(&self) -> usize {
        self.0.limit
    }

    /// Is more than half of it held, or does somebody wait?
    pub fn is_contended(&self) -> bool {
        let is_awaited = |budget: &Budget| budget.0.waiting.load(Ordering::Relaxed) > 0;
        self.used() > self.limit() / 2 || is_awaited(self) || self.lane_of(usize::MAX).is_some_and(is_awaited)
    }

    fn lane_of(&self, bytes: usize) -> Option<&Budget> {
        self.0.lane.as_ref().filter(|lane| bytes > lane.above).map(|lane| &lane.budget)
    }

    /// The right to hold `bytes` more, or nothing; nothing also as long as others wait. A request larger than the whole budget is
    /// granted when nobody holds anything: it could never be granted otherwise, and one alone is bounded by the caller's own limit.
    pub fn try_acquire(&self, bytes: usize) -> Option<Permit> {
        let Some(lane) = self.lane_of(bytes) else { return self.take_in_turn(bytes) };
        let in_lane = lane.take_in_turn(bytes)?;
        Some(self.take_in_turn(bytes)?.behind(in_lane))
    }

    fn take_in_turn(&self, bytes: usize) -> Option<Permit> {
        if self.0.waiting.load(Ordering::SeqCst) > 0 { None } else { self.take(bytes) }
    }

    fn take(&self, bytes: usize) -> Option<Permit> {
        let mut used = self.0.used.load(Ordering::SeqCst);
        loop {
            if used != 0 && used.saturating_add(bytes) > self.0.limit {
                return None;
            }
            match self.0.used.compare_exchange_weak(used, used + bytes, Ordering::AcqRel, Ordering::Relaxed) {
                Ok(_) => return Some(Permit { budget: self.clone(), bytes, lane: None }),
                Err(now) => used = now,
            }
        }
    }

    /// Waits for the right to hold `bytes` more, behind those who wait already. Whoever waits must not hold a part of the same budget:
    /// those behind may wait for just that.
    pub async fn acquire(&self, bytes: usize) -> Permit {
        let Some(lane) = self.lane_of(bytes) else { return self.wait_for(bytes).await };
        let in_lane = lane.wait_for(bytes).await;
        self.wait_for(bytes).await.behind(in_lane)
    }

    async fn wait_for(&self, bytes: usize) -> Permit {
        if let Some(permit) = self.take_in_turn(bytes) {
            return permit;
        }
        // Counted before the next look: who gives back either sees the count, or was early enough for the look to find it.
        let _waiting = Waiting::begin(&self.0.waiting);
        let _turn = self.0.turn.lock().await;
        loop {
            let freed = self.0.freed.notified();
            tokio::pin!(freed);
            freed.as_mut().enable();
            if let Some(permit) = self.take(bytes) {
                return permit;
            }
            freed.await;
        }
    }
}

impl Permit {
    fn behind(mut self, in_lane: Permit) -> Permit {
        self.lane = Some(Box::new(in_lane));
        self
    }

    /// How many bytes it stands for.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the right to hold what another permit of the same budget stands for.
    pub fn merge(&mut self, mut other: Permit) {
        debug_assert!(Arc::ptr_eq(&self.budget.0, &other.budget.0), "permits of one budget");
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Splits off the right to `bytes` of them.
    pub fn split(&mut self, bytes: usize) -> Permit {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Permit { budget: self.budget.clone(), bytes, lane: None }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.budget.0.used.fetch_sub(self.bytes, Ordering::SeqCst);
            if self.budget.0.waiting.load(Ordering::SeqCst) > 0 {
                self.budget.0.freed.notify_waiters();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_grants_more_than_the_limit() {
        let budget = Budget::new(100);
        let first = budget.try_acquire(60).expect("free");
        assert!(budget.try_acquire(41).is_none());
        let second = budget.try_acquire(40).expect("exactly the rest");
        drop(first);
        assert_eq!(budget.used(), 40);
        drop(second);
        assert!(budget.try_acquire(1_000).is_some(), "one request beyond the limit passes alone");
    }

    #[tokio::test]
    async fn a_waiter_is_woken_by_what_is_given_back() {
        let budget = Budget::new(10);
        let held = budget.acquire(10).await;
        let waiter = tokio::spawn({
            let budget = budget.clone();
            async move { budget.acquire(5).await.bytes() }
        });
        tokio::task::yield_now().await;
        drop(held);
        assert_eq!(waiter.await.expect("not cancelled"), 5);
    }

    #[tokio::test]
    async fn small_requests_do_not_overtake_a_large_one() {
        let budget = Budget::new(10);
        let (first, second) = (budget.acquire(5).await, budget.acquire(5).await);
        let wait_for = |bytes| {
            let budget = budget.clone();
            tokio::spawn(async move { budget.acquire(bytes).await })
        };
        let large = wait_for(10);
        tokio::task::yield_now().await;
        drop(first);
        assert!(budget.try_acquire(1).is_none(), "what is free is meant for who waits");
        let small = wait_for(1);
        tokio::task::yield_now().await;
        assert_eq!(budget.used(), 5, "nobody was let in before it");
        drop(second);
        let large = large.await.expect("not cancelled");
        assert_eq!((large.bytes(), budget.used()), (10, 10));
        drop(large);
        assert_eq!(small.await.expect("not cancelled").bytes(), 1);
    }

    #[tokio::test]
    async fn large_requests_that_wait_for_each_other_hold_no_small_one_up() {
        let budget = Budget::with_room_for(10, 80);
        let first = budget.acquire(30).await;
        assert!(!budget.is_contended());
        let second = tokio::spawn({
            let budget = budget.clone();
            async move { budget.acquire(60).await }
        });
        tokio::task::yield_now().await;
        assert!(budget.is_contended());
        let _small = budget.try_acquire(10).expect("it need not wait");
        drop(first);
        assert_eq!(second.await.expect("not cancelled").bytes(), 60);
    }

    #[tokio::test]
    async fn who_gives_up_waiting_lets_the_next_one_pass() {
        let budget = Budget::new(10);
        let held = budget.acquire(5).await;
        let patience = std::time::Duration::from_millis(1);
        assert!(tokio::time::timeout(patience, budget.acquire(10)).await.is_err());
        assert_eq!(budget.acquire(5).await.bytes(), 5);
        drop(held);
    }
}
