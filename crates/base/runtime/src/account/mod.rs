//! Memory accounts. An [`Account`] counts bytes against a limit, and its user chooses the policy at the limit:
//!
//! - **Wait.** [`Account::acquire`] reserves memory before it is allocated. Waiters are served in FIFO order, so small
//!   requests cannot starve a large one.
//! - **Reject.** [`Account::try_acquire`] does the same without waiting, and can fail.
//! - **Evict.** [`Account::charge`] counts memory whose size is known only afterwards, and always succeeds. The owner
//!   of that memory evicts while [`Account::is_over_limit`] returns true.
//!
//! Accounts form a tree, in which a child limits a part of its parent's memory. The parent measures that memory itself,
//! so a child's usage is not added to it, and a request writes only its own account's counter.

mod counter;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use counter::{Counter, Credit};
use parking_lot::Mutex;

/// A limit on the bytes that may be in use at once. Clones share the account.
#[derive(Clone, Debug)]
pub struct Account(Arc<State>);

#[derive(Debug)]
struct State {
    counter: Counter,
    /// Held by the first waiter, which alone competes for released bytes. The other waiters queue on this lock.
    queue_lock: tokio::sync::Mutex<()>,
    large_queue: Option<LargeQueue>,
    children: Mutex<Vec<(&'static str, Account)>>,
}

/// A child account that large requests must acquire before its parent.
#[derive(Debug)]
struct LargeQueue {
    /// Requests above this size are large.
    above: usize,
    account: Account,
}

/// Bytes that were reserved before their allocation. Dropping it releases them.
#[derive(Debug)]
pub struct Permit {
    /// The acquiring thread's credit: released bytes that it keeps for its next request, without a write to the shared
    /// count.
    credit: Arc<Credit>,
    bytes: usize,
    /// The same bytes in the account of large requests.
    large: Option<Box<Permit>>,
}

/// Bytes that are counted after their allocation. Dropping it releases them.
#[derive(Debug)]
pub struct Charge {
    account: Account,
    bytes: AtomicUsize,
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

impl Account {
    /// Creates an account of `limit` bytes, without a parent.
    pub fn new(limit: usize) -> Account {
        // The threads together may keep up to half of the limit as credit, that is, as released bytes for their own
        // reuse.
        Account::from_parts(Counter::new(limit, limit / 2), None)
    }

    /// Creates an account for usage that changes rarely and is read often. It has no per-thread credit, so each change
    /// writes the shared count, and a read loads only that count.
    pub fn read_mostly(limit: usize) -> Account {
        Account::from_parts(Counter::new(limit, 0), None)
    }

    /// Creates an account in which requests above `above` bytes leave 1/8 of the limit to smaller ones. Large requests
    /// wait for each other in the child account `name`, where they do not block small ones.
    pub fn with_large_queue(limit: usize, above: usize, name: &'static str) -> Account {
        let large = Account::new(limit - limit / 8);
        let account =
            Account::from_parts(Counter::new(limit, limit / 2), Some(LargeQueue { above, account: large.clone() }));
        account.add(name, large);
        account
    }

    fn from_parts(counter: Counter, large_queue: Option<LargeQueue>) -> Account {
        let queue_lock = tokio::sync::Mutex::new(());
        Account(Arc::new(State { counter, queue_lock, large_queue, children: Mutex::default() }))
    }

    /// Creates a child account of `limit` bytes.
    pub fn child(&self, name: &'static str, limit: usize) -> Account {
        self.add(name, Account::new(limit))
    }

    /// Adds `child` to this account and returns it. It replaces any existing child with the same name.
    pub fn add(&self, name: &'static str, child: Account) -> Account {
        let mut children = self.0.children.lock();
        children.retain(|(other, _)| *other != name);
        children.push((name, child.clone()));
        child
    }

    /// All descendants of this account with their names, in pre-order.
    pub fn descendants(&self) -> Vec<(&'static str, Account)> {
        let mut all = Vec::new();
        for (name, child) in self.0.children.lock().iter() {
            all.push((*name, child.clone()));
            all.extend(child.descendants());
        }
        all
    }

    /// The limit in bytes.
    #[inline]
    pub fn limit(&self) -> usize {
        self.0.counter.shared.limit
    }

    /// The bytes in use now. This reads every thread's credit; [`Account::is_above`] usually does not.
    pub fn used(&self) -> usize {
        self.0.counter.used()
    }

    /// Returns true if more than `bytes` are in use.
    #[inline]
    pub fn is_above(&self, bytes: usize) -> bool {
        self.0.counter.is_above(bytes)
    }

    /// Returns true if the usage has reached the limit.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.is_above(self.limit().saturating_sub(1))
    }

    /// Returns true if more than the limit is in use.
    #[inline]
    pub fn is_over_limit(&self) -> bool {
        self.is_above(self.limit())
    }

    /// Returns true if more than half of the limit is in use, or if a task is waiting.
    pub fn is_contended(&self) -> bool {
        self.is_above(self.limit() / 2)
            || self.has_waiters()
            // `usize::MAX` selects the account of large requests, if there is one.
            || self.large_queue_for(usize::MAX).is_some_and(Account::has_waiters)
    }

    /// The number of writes to the shared count. A thread writes it only when its own credit is insufficient.
    pub fn shared_writes(&self) -> usize {
        self.0.counter.shared.writes.load(Ordering::Relaxed)
    }

    /// Acquires `bytes`, waiting in FIFO order. The caller must not hold a permit of the same account, because
    /// that can deadlock the waiters.
    pub async fn acquire(&self, bytes: usize) -> Permit {
        let Some(queue) = self.large_queue_for(bytes) else { return self.wait_for(bytes).await };
        // A large request waits in the child account first, so that it does not block small requests in this one.
        let large = queue.wait_for(bytes).await;
        self.wait_for(bytes).await.with_large_permit(large)
    }

    /// Acquires `bytes` without waiting. Returns `None` if they are not available, or if other tasks are waiting.
    ///
    /// A request larger than the limit is granted when nothing is in use. It could never succeed otherwise, and the
    /// caller's own limit bounds a single request.
    pub fn try_acquire(&self, bytes: usize) -> Option<Permit> {
        let Some(queue) = self.large_queue_for(bytes) else { return self.try_acquire_if_no_waiters(bytes) };
        let large = queue.try_acquire_if_no_waiters(bytes)?;
        Some(self.try_acquire_if_no_waiters(bytes)?.with_large_permit(large))
    }

    /// Shrinks or grows a permit of this account to `bytes`, without waiting. If the permit cannot grow, it is left
    /// unchanged and the result is false.
    /// If there is no permit yet, it tries to acquire one.
    pub fn try_resize(&self, permit: &mut Option<Permit>, bytes: usize) -> bool {
        match permit {
            // Dropping the excess releases it.
            Some(permit) if permit.bytes >= bytes => drop(permit.split(permit.bytes - bytes)),
            Some(permit) => match self.try_acquire(bytes - permit.bytes) {
                Some(more) => permit.merge(more),
                None => return false,
            },
            None => *permit = self.try_acquire(bytes),
        }
        permit.is_some()
    }

    /// Counts `bytes` that are already allocated, even beyond the limit.
    pub fn charge(&self, bytes: usize) -> Charge {
        let charge = Charge { account: self.clone(), bytes: AtomicUsize::new(0) };
        charge.set(bytes);
        charge
    }

    /// The child account in which a request of this size must wait first. `None` for a small request, or if there is no
    /// such account.
    fn large_queue_for(&self, bytes: usize) -> Option<&Account> {
        self.0.large_queue.as_ref().filter(|queue| bytes > queue.above).map(|queue| &queue.account)
    }

    fn has_waiters(&self) -> bool {
        self.0.counter.shared.waiting.load(Ordering::SeqCst) > 0
    }

    /// Fails while tasks are waiting, so that a new request cannot overtake them.
    fn try_acquire_if_no_waiters(&self, bytes: usize) -> Option<Permit> {
        if self.has_waiters() { None } else { self.take(bytes) }
    }

    /// Acquires `bytes` if they fit, regardless of any waiters.
    fn take(&self, bytes: usize) -> Option<Permit> {
        let credit = self.0.counter.try_add(bytes)?.clone();
        Some(Permit { credit, bytes, large: None })
    }

    /// Acquires `bytes` of this account alone. Tokio's mutex is fair, which gives the waiters their FIFO order.
    async fn wait_for(&self, bytes: usize) -> Permit {
        if let Some(permit) = self.try_acquire_if_no_waiters(bytes) {
            return permit;
        }

        // A release notifies `freed` only while `waiting` is above zero. So register before the next attempt: a
        // concurrent release either sees the count, or is visible to that attempt.
        let shared = &self.0.counter.shared;
        let _waiting = Waiting::begin(&shared.waiting);
        let _first_in_queue = self.0.queue_lock.lock().await;
        loop {
            // Enable the notification before the attempt, so that a release between the attempt and the await is not
            // missed.
            let freed = shared.freed.notified();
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
    fn with_large_permit(mut self, large: Permit) -> Permit {
        self.large = Some(Box::new(large));
        self
    }

    /// The number of reserved bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds the bytes of another permit of the same account.
    /// What `other` holds in the account of large requests is released, and not added.
    pub fn merge(&mut self, mut other: Permit) {
        debug_assert!(Arc::ptr_eq(&self.credit.shared, &other.credit.shared), "permits of one account");
        // `other` is left with 0 bytes, so dropping it releases none of them.
        self.bytes += std::mem::take(&mut other.bytes);
    }

    /// Moves up to `bytes` into a new permit.
    /// What this permit holds in the account of large requests stays with it in full.
    pub fn split(&mut self, bytes: usize) -> Permit {
        let bytes = bytes.min(self.bytes);
        self.bytes -= bytes;
        Permit { credit: self.credit.clone(), bytes, large: None }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        if self.bytes > 0 {
            self.credit.release(self.bytes);
        }
    }
}

impl Charge {
    /// The number of counted bytes.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets the charge to `bytes`. Other threads may read the charge, but only one at a time may set it.
    #[inline]
    pub fn set(&self, bytes: usize) {
        if bytes != self.bytes() {
            self.change(bytes);
        }
    }

    /// Adds or releases the difference to the current charge.
    ///
    /// Uses the calling thread's credit: one thread creates the charges of all connections, and many threads change
    /// them.
    fn change(&self, bytes: usize) {
        let counter = &self.account.0.counter;
        let before = self.bytes();
        self.bytes.store(bytes, Ordering::Relaxed);

        match bytes.checked_sub(before) {
            Some(more) => counter.add(more),
            None => counter.thread_credit().release(before - bytes),
        }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}
