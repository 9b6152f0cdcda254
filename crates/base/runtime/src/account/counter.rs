//! The byte count of one account.
//!
//! A thread keeps the bytes that it releases as credit for its next request, so a steady load writes no shared state.
//! All credit is collected before a request is rejected or has to wait.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::Notify;

use crate::per_thread::{PerThread, shard_count};

#[derive(Debug)]
pub(super) struct Counter {
    pub(super) shared: Arc<Shared>,
    credits: PerThread<Arc<Credit>>,
}

/// The state that all threads share.
#[derive(Debug, Default)]
pub(super) struct Shared {
    pub(super) limit: usize,
    /// The maximum credit of one thread.
    max_credit: usize,
    /// The bytes in use plus the credit of all threads.
    reserved: AtomicUsize,
    /// The number of writes to `reserved`.
    pub(super) writes: AtomicUsize,
    /// The number of waiters. It is usually 0, and a release then wakes no task.
    pub(super) waiting: AtomicUsize,
    /// Wakes the waiter when bytes are released.
    pub(super) freed: Notify,
}

/// One thread's credit. Permits refer to it, so their reference count is per thread too.
#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Credit {
    pub(super) shared: Arc<Shared>,
    bytes: AtomicUsize,
}

/// Applies `change` atomically and returns the previous value, unless `change` returns `None`.
#[inline]
fn update(value: &AtomicUsize, change: impl Fn(usize) -> Option<usize>) -> Option<usize> {
    let mut current = value.load(Ordering::SeqCst);
    while let Err(actual) = value.compare_exchange_weak(current, change(current)?, Ordering::SeqCst, Ordering::SeqCst) {
        current = actual;
    }
    Some(current)
}

impl Counter {
    /// Creates a counter whose threads keep at most `credit` bytes of credit in total.
    pub(super) fn new(limit: usize, credit: usize) -> Counter {
        let shared = Shared { limit, max_credit: credit / shard_count(), ..Shared::default() };
        Counter { shared: Arc::new(shared), credits: PerThread::default() }
    }

    /// The bytes in use, without credit. It is approximate while other threads change them.
    pub(super) fn used(&self) -> usize {
        // An account without credit need not read each thread's cache line.
        let credit: usize = match self.shared.max_credit {
            0 => 0,
            _ => self.credits.iter().map(|credit| credit.bytes.load(Ordering::SeqCst)).sum(),
        };
        self.shared.reserved.load(Ordering::SeqCst).saturating_sub(credit)
    }

    /// Whether more than `bytes` are in use. `reserved` is an upper bound, and usually saves summing the credit.
    #[inline]
    pub(super) fn is_above(&self, bytes: usize) -> bool {
        self.shared.reserved.load(Ordering::SeqCst) > bytes && self.used() > bytes
    }

    /// Adds `bytes` if they fit, or if nothing is in use. Returns the credit to which they must be released.
    pub(super) fn try_add(&self, bytes: usize) -> Option<&Arc<Credit>> {
        let shared = &self.shared;
        let credit = self.thread_credit();
        // While the account is over its limit, a thread must not spend its credit, because that would bypass the limit.
        let has_credit = shared.reserved.load(Ordering::SeqCst) <= shared.limit && credit.spend(bytes);

        if !has_credit && !shared.try_reserve(bytes) {
            self.collect_credit();
            if !shared.try_reserve(bytes) {
                return None;
            }
        }
        Some(credit)
    }

    /// Adds `bytes`, even beyond the limit.
    pub(super) fn add(&self, bytes: usize) {
        if !self.thread_credit().spend(bytes) {
            self.shared.writes.fetch_add(1, Ordering::Relaxed);
            self.shared.reserved.fetch_add(bytes, Ordering::SeqCst);
        }
    }

    /// The credit of the calling thread.
    #[inline]
    pub(super) fn thread_credit(&self) -> &Arc<Credit> {
        self.credits.get_or(|| Arc::new(Credit { shared: self.shared.clone(), bytes: AtomicUsize::new(0) }))
    }

    /// Returns the credit of all threads to the shared count.
    fn collect_credit(&self) {
        for credit in self.credits.iter() {
            if let Some(bytes) = update(&credit.bytes, |bytes| (bytes > 0).then_some(0)) {
                self.shared.release(bytes);
            }
        }
    }
}

impl Shared {
    /// Adds `bytes` to the shared count. Returns false if they exceed the limit. An empty account admits any size,
    /// because a request above the limit could never succeed otherwise.
    fn try_reserve(&self, bytes: usize) -> bool {
        self.writes.fetch_add(1, Ordering::Relaxed);
        update(&self.reserved, |reserved| reserved.checked_add(bytes).filter(|&sum| reserved == 0 || sum <= self.limit))
            .is_some()
    }

    /// Subtracts `bytes` from the shared count. It wakes the first waiter even if `bytes` is 0, because the waiter may
    /// find new credit.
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

impl Credit {
    /// Takes `bytes` from the credit. Returns false, and takes nothing, if the credit is smaller.
    #[inline]
    fn spend(&self, bytes: usize) -> bool {
        update(&self.bytes, |credit| credit.checked_sub(bytes)).is_some()
    }

    /// Keeps `bytes` as credit up to the per-thread maximum, and returns the rest to the shared count.
    #[inline]
    pub(super) fn release(&self, bytes: usize) {
        let kept = |credit: usize| bytes.min(self.shared.max_credit - credit);
        // This update cannot fail. Applying `kept` to the previous credit gives the amount that it has added.
        let before = update(&self.bytes, |credit| Some(credit + kept(credit)));
        self.shared.release(bytes - before.map_or(0, kept));
    }
}
