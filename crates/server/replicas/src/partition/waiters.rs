//! Who waits for a partition to change: held fetches, producers that want all replicas to have their records.
//!
//! A waiter enters, then looks, then waits: a change between looking and waiting is not lost, because the wake-up is kept.
//!
//! Whoever changes the partition may let those go first whom that wakes: a record that reaches its reader is worth more than one
//! that is acknowledged. [`Precedence`] is how he learns that they have looked.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Partition;

/// Tells a waiter which of its watched partitions has changed.
type WatchKey = (u32, i32);

/// Waits for any of the partitions it has entered.
#[derive(Clone, Debug, Default)]
pub struct Waiter(Arc<Bell>);

/// What wakes a waiter.
#[derive(Debug, Default)]
struct Bell {
    notify: Notify,
    sleep: Mutex<Sleep>,
    changed: Mutex<Vec<WatchKey>>,
}

#[derive(Debug, Default)]
enum Sleep {
    /// The waiter is busy, and looks when it comes to it.
    #[default]
    Awake,
    Asleep,
    /// It was woken and has not come to look yet.
    Woken {
        _before: Preceding,
    },
}

impl Waiter {
    /// The keys of the watches that have ended with a change since the last call.
    pub(crate) fn take_changed(&self) -> Vec<WatchKey> {
        std::mem::take(&mut self.0.changed.lock())
    }

    /// Returns when one of the partitions has changed since the last return.
    pub async fn changed(&self) {
        /// Awake again: those who let it go first go on.
        struct Bed<'w>(&'w Bell);
        impl Drop for Bed<'_> {
            fn drop(&mut self) {
                let woken = std::mem::take(&mut *self.0.sleep.lock());
                drop(woken);
            }
        }
        *self.0.sleep.lock() = Sleep::Asleep;
        let _bed = Bed(&self.0);
        self.0.notify.notified().await;
    }
}

/// Counts those who were woken and go first, until they have looked.
#[derive(Clone, Debug, Default)]
pub struct Precedence(Arc<First>);

#[derive(Debug, Default)]
struct First {
    count: AtomicUsize,
    none: Notify,
}

/// One who goes first; dropped when he has looked.
#[derive(Debug)]
struct Preceding(Arc<First>);

impl Precedence {
    fn is_over(&self) -> bool {
        self.0.count.load(Ordering::SeqCst) == 0
    }

    /// Returns when nobody goes first any more.
    pub async fn over(&self) {
        while !self.is_over() {
            let mut none = std::pin::pin!(self.0.none.notified());
            // Listens before it looks, so that the last one is not missed.
            none.as_mut().enable();
            if !self.is_over() {
                none.await;
            }
        }
    }

    fn grant(&self) -> Preceding {
        self.0.count.fetch_add(1, Ordering::SeqCst);
        Preceding(self.0.clone())
    }
}

impl Drop for Preceding {
    fn drop(&mut self) {
        if self.0.count.fetch_sub(1, Ordering::SeqCst) == 1 {
            self.0.none.notify_waiters();
        }
    }
}

/// The waiters of one partition.
#[derive(Debug, Default)]
pub struct Waiters {
    count: AtomicUsize,
    list: Mutex<Vec<(Arc<Bell>, Option<WatchKey>)>>,
}

/// Keeps a waiter entered; leaves when dropped.
#[derive(Debug)]
pub struct Entered<'p> {
    waiters: &'p Waiters,
    bell: Arc<Bell>,
}

/// Reports the next change of a partition to a waiter, once.
#[derive(Debug)]
pub struct Watch {
    partition: Weak<Partition>,
    bell: Arc<Bell>,
    key: WatchKey,
}

impl Partition {
    /// Watches the high watermark, the log start offset and the role.
    pub fn watch(self: &Arc<Partition>, waiter: &Waiter, key: WatchKey) -> Watch {
        self.waiters.add(waiter, Some(key));
        Watch { partition: Arc::downgrade(self), bell: waiter.0.clone(), key }
    }
}

impl Watch {
    pub fn is_of(&self, partition: &Arc<Partition>) -> bool {
        self.partition.as_ptr() == Arc::as_ptr(partition)
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        if let Some(partition) = self.partition.upgrade() {
            partition.waiters.remove(&self.bell, Some(self.key));
        }
    }
}

impl Waiters {
    pub fn enter(&self, waiter: &Waiter) -> Entered<'_> {
        self.add(waiter, None);
        Entered { waiters: self, bell: waiter.0.clone() }
    }

    fn add(&self, waiter: &Waiter, key: Option<WatchKey>) {
        let mut list = self.list.lock();
        list.push((waiter.0.clone(), key));
        self.count.store(list.len(), Ordering::SeqCst);
    }

    fn remove(&self, bell: &Arc<Bell>, key: Option<WatchKey>) {
        let mut list = self.list.lock();
        if let Some(index) = list.iter().position(|it| Arc::ptr_eq(&it.0, bell) && it.1 == key) {
            list.swap_remove(index);
            self.count.store(list.len(), Ordering::SeqCst);
        }
    }

    /// Something has changed.
    pub fn wake(&self) {
        self.ring(|_| {});
    }

    /// The same; those who slept go first.
    pub(crate) fn wake_first(&self, precedence: &Precedence) {
        self.ring(|bell| {
            let mut sleep = bell.sleep.lock();
            if matches!(*sleep, Sleep::Asleep) {
                *sleep = Sleep::Woken { _before: precedence.grant() };
            }
        });
    }

    fn ring(&self, before: impl Fn(&Bell)) {
        // An append without anybody waiting must not take the lock.
        if self.count.load(Ordering::SeqCst) == 0 {
            return;
        }
        let mut list = self.list.lock();
        list.retain(|(bell, key)| {
            key.iter().for_each(|key| bell.changed.lock().push(*key));
            before(bell);
            bell.notify.notify_one();
            key.is_none()
        });
        self.count.store(list.len(), Ordering::SeqCst);
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.waiters.remove(&self.bell, None);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[tokio::test]
    async fn a_change_before_the_wait_is_not_lost() {
        let waiters = Waiters::default();
        let waiter = Waiter::default();
        let entered = waiters.enter(&waiter);
        waiters.wake();
        waiter.changed().await;
        drop(entered);
        assert_eq!(waiters.count.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn who_sleeps_is_let_go_first() {
        let mut context = Context::from_waker(Waker::noop());
        let (waiters, waiter, precedence) = (Waiters::default(), Waiter::default(), Precedence::default());
        let _entered = waiters.enter(&waiter);
        {
            let mut sleeping = std::pin::pin!(waiter.changed());
            assert!(sleeping.as_mut().poll(&mut context).is_pending());
            waiters.wake_first(&precedence);
            let mut over = std::pin::pin!(precedence.over());
            assert!(over.as_mut().poll(&mut context).is_pending());
            assert!(sleeping.as_mut().poll(&mut context).is_ready());
            assert!(over.as_mut().poll(&mut context).is_ready());
        }
        // Nobody sleeps: nobody is waited for.
        waiters.wake_first(&precedence);
        assert_eq!(std::pin::pin!(precedence.over()).poll(&mut context), Poll::Ready(()));
    }

    #[test]
    fn a_ring_for_those_before_wakes_nobody_too_early() {
        let mut context = Context::from_waker(Waker::noop());
        let precedence = Precedence::default();
        let first = precedence.grant();
        let mut over = std::pin::pin!(precedence.over());
        assert!(over.as_mut().poll(&mut context).is_pending());
        precedence.0.none.notify_waiters();
        assert!(over.as_mut().poll(&mut context).is_pending());
        drop(first);
        assert!(over.as_mut().poll(&mut context).is_ready());
    }

    #[test]
    fn who_never_looks_keeps_nobody_waiting() {
        let mut context = Context::from_waker(Waker::noop());
        let (waiters, waiter, precedence) = (Waiters::default(), Waiter::default(), Precedence::default());
        let _entered = waiters.enter(&waiter);
        let mut sleeping = Box::pin(waiter.changed());
        assert!(sleeping.as_mut().poll(&mut context).is_pending());
        waiters.wake_first(&precedence);
        drop(sleeping);
        assert_eq!(std::pin::pin!(precedence.over()).poll(&mut context), Poll::Ready(()));
    }
}
