//! Byte budgets: how much memory something may hold, and the right to hold a part of it. Who has to wait gets it in the order of
//! coming: many small requests cannot keep a large one waiting for ever.
//!
//! Released bytes stay with the thread that acquired them, as credit for its next request, so a steady load writes
//! nothing that threads share. All credit is collected before a request is rejected or has to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

use crate::per_thread::{PerThread, shard_count};

/// So many bytes may be held at once. Clones share the budget.
#[derive(Clone, Debug)]
pub struct Budget(Arc<State>);

#[derive(Debug)]
struct State {
    pool: Arc<Pool>,
    accounts: PerThread<Arc<Account>>,
    /// Held by the first waiter: it alone looks at what is given back. The others queue up for it.
    turn: Mutex<()>,
    lane: Option<Lane>,
}

/// What all threads share.
#[derive(Debug, Default)]
struct Pool {
    limit: usize,
    /// The most credit that one thread keeps.
    max_credit: usize,
    /// Bytes in permits and in credit.
    reserved: AtomicUsize,
    /// How often `reserved` was written.
    writes: AtomicUsize,
    /// How many wait for what others give back. Nobody is woken while it is 0, which is the rule.
    waiting: AtomicUsize,
    freed: Notify,
}

/// One thread's credit. Permits refer to it, so their reference count is per thread too.
#[derive(Debug)]
#[repr(align(128))]
struct Account {
    pool: Arc<Pool>,
    credit: AtomicUsize,
}

/// Applies `change` atomically and returns the previous value, unless `change` returns `None`.
#[inline]
fn update(value: &AtomicUsize, change: impl Fn(usize) -> Option<usize>) -> Option<usize> {
    let mut seen = value.load(Ordering::SeqCst);
    while let Err(now) = value.compare_exchange_weak(seen, change(seen)?, Ordering::SeqCst, Ordering::SeqCst) {
        seen = now;
    }
    Some(seen)
}

impl Pool {
    fn reserve(&self, bytes: usize) -> bool {
        self.writes.fetch_add(1, Ordering::Relaxed);
        update(&self.reserved, |held| held.checked_add(bytes).filter(|&sum| held == 0 || sum <= self.limit)).is_some()
    }

    /// Takes bytes back, and wakes the first waiter even if there are none: it may find new credit.
    fn release(&self, bytes: usize) {
        if bytes > 0 {
            self.writes.fetch_add(1, Ordering::Relaxed);
            self.reserved.fetch_sub(bytes, Ordering::SeqCst);
        }
        if self.waiting.load(Ordering::SeqCst) > 0 {
            self.freed.notify_waiters();
        }
    }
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
    account: Arc<Account>,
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
        let pool = Arc::new(Pool { limit, max_credit: limit / 2 / shard_count(), ..Pool::default() });
        Budget(Arc::new(State { pool, accounts: PerThread::default(), turn: Mutex::new(()), lane }))
    }

    /// Bytes held now. This reads every thread's credit; [`Budget::is_above`] usually does not.
    pub fn used(&self) -> usize {
        let credit: usize = self.0.accounts.iter().map(|account| account.credit.load(Ordering::Relaxed)).sum();
        self.0.pool.reserved.load(Ordering::Relaxed).saturating_sub(credit)
    }

    /// Are more than `bytes` held?
    #[inline]
    pub fn is_above(&self, bytes: usize) -> bool {
        self.0.pool.reserved.load(Ordering::Relaxed) > bytes && self.used() > bytes
    }

    /// How often a thread's credit did not suffice, so that it wrote the count that all threads share.
    pub fn shared_writes(&self) -> usize {
        self.0.pool.writes.load(Ordering::Relaxed)
    }

    /// Bytes that may be held.
    #[inline]
    pub fn limit(&self) -> usize {
        self.0.pool.limit
    }

    /// Is more than half of it held, or does somebody wait?
    pub fn is_contended(&self) -> bool {
        let is_awaited = |budget: &Budget| budget.0.pool.waiting.load(Ordering::Relaxed) > 0;
        self.is_above(self.limit() / 2) || is_awaited(self) || self.lane_of(usize::MAX).is_some_and(is_awaited)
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
        if self.0.pool.waiting.load(Ordering::SeqCst) > 0 { None } else { self.take(bytes) }
    }

    fn take(&self, bytes: usize) -> Option<Permit> {
        let pool = &self.0.pool;
        let account = self.0.accounts.get_or(|| Arc::new(Account { pool: pool.clone(), credit: AtomicUsize::new(0) }));
        // While a request larger than the budget is held, credit from its released parts must not be spent.
        let has_credit = pool.reserved.load(Ordering::SeqCst) <= pool.limit
            && update(&account.credit, |credit| credit.checked_sub(bytes)).is_some();
        if !has_credit && !pool.reserve(bytes) {
            self.collect_credit();
            if !pool.reserve(bytes) {
                return None;
            }
        }
        Some(Permit { account: account.clone(), bytes, lane: None })
    }

    fn collect_credit(&self) {
        for account in self.0.accounts.iter() {
            if let Some(credit) = update(&account.credit, |credit| (credit > 0).then_some(0)) {
                self.0.pool.release(credit);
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
        let _waiting = Waiting::begin(&self.0.pool.waiting);
        let _turn = self.0.turn.lock().await;
        loop {
            let freed = self.0.pool.freed.notified();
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
        debug_assert!(Arc::ptr_eq(&self.account.pool, &other.account.pool), "permits of one budget");
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Splits off the right to `bytes` of them.
    pub fn split(&mut self, bytes: usize) -> Permit {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Permit { account: self.account.clone(), bytes, lane: None }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.bytes > 0 {
            let Account { pool, credit } = &*self.account;
            let kept = |credit: usize| self.bytes.min(pool.max_credit - credit);
            let before = update(credit, |credit| Some(credit + kept(credit)));
            pool.release(self.bytes - before.map_or(0, kept));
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

    #[test]
    fn a_steady_load_does_not_write_the_shared_count() {
        let budget = Budget::new(1 << 30);
        for _ in 0..1_000 {
            drop([(); 5].map(|()| budget.try_acquire(16 << 10).expect("free")));
        }
        assert_eq!((budget.shared_writes(), budget.used()), (5, 0));
        assert!(budget.try_acquire(1 << 30).is_some(), "the credit is collected");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 32)]
    async fn credit_neither_exceeds_the_limit_nor_strands_a_waiter() {
        const LIMIT: usize = 1 << 16;
        let (budget, held) = (Budget::new(LIMIT), Arc::new(AtomicUsize::new(0)));
        let mut tasks = tokio::task::JoinSet::new();
        for seed in 0..32usize {
            let (budget, held) = (budget.clone(), held.clone());
            tasks.spawn(async move {
                for round in 0..200 {
                    let permit = budget.acquire(LIMIT >> ((seed * 7 + round * round) % 17)).await;
                    assert!(held.fetch_add(permit.bytes(), Ordering::SeqCst) + permit.bytes() <= LIMIT);
                    tokio::task::yield_now().await;
                    held.fetch_sub(permit.bytes(), Ordering::SeqCst);
                }
            });
        }
        tasks.join_all().await;
        assert_eq!(budget.used(), 0);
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
