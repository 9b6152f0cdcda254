//! Memory budgets, and permits for a part of one. Waiters are served in FIFO order, so small requests cannot starve a
//! large one.
//!
//! Released bytes stay with the thread that acquired them, as credit for its next request, so a steady load writes
//! nothing that threads share. All credit is collected before a request is rejected or has to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::{Mutex, Notify};

use crate::per_thread::{PerThread, shard_count};

/// A limit on the bytes that may be held at once. Clones share the budget.
#[derive(Clone, Debug)]
pub struct Budget(Arc<State>);

#[derive(Debug)]
struct State {
    pool: Arc<Pool>,
    accounts: PerThread<Arc<Account>>,
    /// Held by the first waiter, which alone competes for released bytes. The other waiters queue on this lock.
    queue_lock: Mutex<()>,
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
    /// The number of waiters. It is usually 0, and a release then wakes no task.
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

    /// Releases bytes. Wakes the first waiter even if `bytes` is 0, because it may find new credit.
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

/// A smaller budget that large requests must acquire before the main one.
#[derive(Debug)]
struct Lane {
    /// Requests above this size are large.
    above: usize,
    budget: Budget,
}

/// Counts a waiter until it is dropped.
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

/// A reservation of bytes from a budget. Dropping it releases them.
#[derive(Debug)]
pub struct Permit {
    account: Arc<Account>,
    bytes: usize,
    /// The same bytes in the lane of large requests.
    lane: Option<Box<Permit>>,
}

impl Budget {
    /// Creates a budget of `limit` bytes.
    pub fn new(limit: usize) -> Budget {
        Budget::of(limit, None)
    }

    /// Creates a budget in which requests above `small` bytes leave 1/8 of the limit to smaller ones. Large requests
    /// wait for each other in a separate queue, where they do not block small ones.
    pub fn with_room_for(small: usize, limit: usize) -> Budget {
        Budget::of(limit, Some(Lane { above: small, budget: Budget::new(limit - limit / 8) }))
    }

    fn of(limit: usize, lane: Option<Lane>) -> Budget {
        let pool = Arc::new(Pool { limit, max_credit: limit / 2 / shard_count(), ..Pool::default() });
        Budget(Arc::new(State { pool, accounts: PerThread::default(), queue_lock: Mutex::new(()), lane }))
    }

    /// Bytes held now. This reads every thread's credit; [`Budget::is_above`] usually does not.
    pub fn used(&self) -> usize {
        let credit: usize = self.0.accounts.iter().map(|account| account.credit.load(Ordering::Relaxed)).sum();
        self.0.pool.reserved.load(Ordering::Relaxed).saturating_sub(credit)
    }

    /// Returns true if more than `bytes` are held.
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

    /// Returns true if more than half of the budget is held, or if a task is waiting.
    pub fn is_contended(&self) -> bool {
        let has_waiters = |budget: &Budget| budget.0.pool.waiting.load(Ordering::Relaxed) > 0;
        self.is_above(self.limit() / 2) || has_waiters(self) || self.lane_of(usize::MAX).is_some_and(has_waiters)
    }

    fn lane_of(&self, bytes: usize) -> Option<&Budget> {
        self.0.lane.as_ref().filter(|lane| bytes > lane.above).map(|lane| &lane.budget)
    }

    /// Acquires `bytes` without waiting. Returns `None` if they are not available, or if other tasks are waiting.
    ///
    /// A request larger than the whole budget is granted when nothing is held. It could never succeed otherwise, and
    /// the caller's own limit bounds a single request.
    pub fn try_acquire(&self, bytes: usize) -> Option<Permit> {
        let Some(lane) = self.lane_of(bytes) else { return self.take_unless_queued(bytes) };
        let in_lane = lane.take_unless_queued(bytes)?;
        Some(self.take_unless_queued(bytes)?.with_lane_permit(in_lane))
    }

    fn take_unless_queued(&self, bytes: usize) -> Option<Permit> {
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

    /// Acquires `bytes`, waiting behind earlier waiters. The caller must not hold a permit of the same budget, because
    /// that can deadlock the waiters.
    pub async fn acquire(&self, bytes: usize) -> Permit {
        let Some(lane) = self.lane_of(bytes) else { return self.wait_for(bytes).await };
        let in_lane = lane.wait_for(bytes).await;
        self.wait_for(bytes).await.with_lane_permit(in_lane)
    }

    async fn wait_for(&self, bytes: usize) -> Permit {
        if let Some(permit) = self.take_unless_queued(bytes) {
            return permit;
        }

        // Register before the next attempt: a concurrent release either sees the count, or is visible to that attempt.
        let _waiting = Waiting::begin(&self.0.pool.waiting);
        let _first_in_queue = self.0.queue_lock.lock().await;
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
    fn with_lane_permit(mut self, in_lane: Permit) -> Permit {
        self.lane = Some(Box::new(in_lane));
        self
    }

    /// The number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the bytes of another permit of the same budget.
    pub fn merge(&mut self, mut other: Permit) {
        debug_assert!(Arc::ptr_eq(&self.account.pool, &other.account.pool), "permits of one budget");
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Moves up to `bytes` into a new permit.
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
    async fn release_wakes_a_waiter() {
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
        assert!(budget.try_acquire(1).is_none(), "free bytes are reserved for the waiter");
        let small = wait_for(1);
        tokio::task::yield_now().await;
        assert_eq!(budget.used(), 5, "no request overtook the large one");
        drop(second);
        let large = large.await.expect("not cancelled");
        assert_eq!((large.bytes(), budget.used()), (10, 10));
        drop(large);
        assert_eq!(small.await.expect("not cancelled").bytes(), 1);
    }

    #[tokio::test]
    async fn waiting_large_requests_do_not_block_small_ones() {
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
    async fn cancelled_waiter_does_not_block_the_next() {
        let budget = Budget::new(10);
        let held = budget.acquire(5).await;
        let timeout = std::time::Duration::from_millis(1);
        assert!(tokio::time::timeout(timeout, budget.acquire(10)).await.is_err());
        assert_eq!(budget.acquire(5).await.bytes(), 5);
        drop(held);
    }
}
