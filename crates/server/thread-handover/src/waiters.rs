//! Delayed operations that wait for any change of a partition, such as fetches (Kafka's purgatory).
//!
//! A waiter enters, then checks the partition, then sleeps. A change between the check and the sleep is not lost,
//! because the waiter keeps the wake-up.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::Poll;

use crate::precedence::{Precedence, Preceding};
use crate::primitives::{AtomicBool, Mutex, Ordering, planted};
use crate::wakers::Wakers;

/// Identifies which of a waiter's watched partitions has changed.
pub type WatchKey = (u32, i32);

/// Waits for any of the partitions that it has entered or watches.
#[derive(Clone, Debug, Default)]
pub struct Waiter(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// A partition has changed since [`Waiter::changed`] last returned.
    has_change: bool,
    changed_watches: Vec<WatchKey>,
    /// The pending calls of [`Waiter::changed`]. Two requests can use one fetch session at the same time.
    sleepers: usize,
    wakers: Wakers,
    /// Holds back the response of the producer that has ended the sleep, until it is dropped.
    preceding: Option<Preceding>,
}

/// Counts a call among the sleepers until it returns or is cancelled.
struct Sleeper<'w>(&'w Waiter);

impl Waiter {
    /// The keys of the watches that have ended with a change since the last call.
    pub fn take_changed(&self) -> Vec<WatchKey> {
        std::mem::take(&mut self.0.lock().changed_watches)
    }

    /// Returns when one of the partitions has changed since the last return. It is cancel safe.
    pub async fn changed(&self) {
        // The first pending poll creates this guard, which counts the call among the sleepers until it ends. Only while
        // there is a sleeper does `wake` hold a producer's response back.
        let mut sleeper = None;
        poll_fn(|context| {
            let mut state = self.0.lock();
            if std::mem::take(&mut state.has_change) {
                return Poll::Ready(());
            }

            state.wakers.add(context.waker());
            if sleeper.is_none() {
                state.sleepers += 1;
                sleeper = Some(Sleeper(self));
            }
            Poll::Pending
        })
        .await;
    }

    /// Records a change, and wakes the sleeping calls. `key` is the watch that has fired, if any. With `precedence`,
    /// the producer that caused the change delays its response until this waiter has run.
    fn wake(&self, key: Option<WatchKey>, precedence: Option<&Precedence>) {
        let mut state = self.0.lock();
        // This is always true, unless a test has planted the deliberate bug.
        state.has_change = !planted("only-sleepers-are-woken") || state.sleepers > 0;
        state.changed_watches.extend(key);

        // A busy waiter may not check for a long time, so only a sleeping one holds a producer back.
        if state.sleepers > 0 && state.preceding.is_none() {
            state.preceding = precedence.map(Precedence::grant);
        }
        let wakers = std::mem::take(&mut state.wakers);
        drop(state);
        wakers.wake();
    }
}

impl Drop for Sleeper<'_> {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        state.sleepers -= 1;
        if state.sleepers == 0 {
            state.wakers = Wakers::default();
        }

        // The waiter runs, so the producer may respond. That can wake its task, so it happens without the lock.
        let preceding = state.preceding.take();
        drop(state);
        drop(preceding);
    }
}

/// The waiters of one partition.
#[derive(Debug, Default)]
pub struct Waiters {
    /// Lets an append without waiters skip the lock.
    has_any: AtomicBool,
    /// An entry with a key is a watch, which ends with the first change.
    list: Mutex<Vec<(Waiter, Option<WatchKey>)>>,
}

/// Keeps a waiter entered until it is dropped.
#[derive(Debug)]
pub struct Entered<'w> {
    waiters: &'w Waiters,
    waiter: Waiter,
}

impl Waiters {
    /// Wakes the waiter at every change.
    pub fn enter(&self, waiter: &Waiter) -> Entered<'_> {
        self.add(waiter, None);
        Entered { waiters: self, waiter: waiter.clone() }
    }

    /// Wakes the waiter at the next change only, and reports the key to it.
    pub fn watch(&self, waiter: &Waiter, key: WatchKey) {
        self.add(waiter, Some(key));
    }

    /// Ends a watch, unless a change has ended it.
    pub fn unwatch(&self, waiter: &Waiter, key: WatchKey) {
        self.remove(waiter, Some(key));
    }

    /// The partition has changed.
    #[inline]
    pub fn wake(&self) {
        if self.has_any.load(Ordering::SeqCst) {
            self.wake_all(None);
        }
    }

    /// Like [`Waiters::wake`], and `precedence` lasts until the waiters that slept have run.
    #[inline]
    pub fn wake_first(&self, precedence: &Precedence) {
        if self.has_any.load(Ordering::SeqCst) {
            self.wake_all(Some(precedence));
        }
    }

    /// Wakes every waiter, and removes the watches, which end with their first change.
    fn wake_all(&self, precedence: Option<&Precedence>) {
        let mut list = self.list.lock();
        list.retain(|(waiter, key)| {
            waiter.wake(*key, precedence);
            key.is_none()
        });
        self.note_if_empty(list.is_empty());
    }

    fn add(&self, waiter: &Waiter, key: Option<WatchKey>) {
        let mut list = self.list.lock();
        list.push((waiter.clone(), key));
        self.has_any.store(true, Ordering::SeqCst);
    }

    fn remove(&self, waiter: &Waiter, key: Option<WatchKey>) {
        let mut list = self.list.lock();
        if let Some(index) = list.iter().position(|entry| Arc::ptr_eq(&entry.0.0, &waiter.0) && entry.1 == key) {
            list.swap_remove(index);
            self.note_if_empty(list.is_empty());
        }
    }

    /// The caller holds the list's lock.
    fn note_if_empty(&self, is_empty: bool) {
        if is_empty {
            self.has_any.store(false, Ordering::SeqCst);
        }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        self.waiters.remove(&self.waiter, None);
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use shuttle::future::block_on;
    use shuttle::thread;

    use super::*;
    use crate::checker::{explore, finds};

    #[derive(Default)]
    struct Partition {
        has_records: AtomicBool,
        waiters: Waiters,
    }

    /// A partition to which another thread appends.
    fn appending() -> Arc<Partition> {
        let partition = Arc::new(Partition::default());
        let shared = partition.clone();
        thread::spawn(move || {
            let precedence = Precedence::default();
            shared.has_records.store(true, Ordering::SeqCst);
            shared.waiters.wake_first(&precedence);
            block_on(precedence.over());
        });
        partition
    }

    fn fetch_and_append() {
        let partition = appending();
        let waiter = Waiter::default();
        let _entered = partition.waiters.enter(&waiter);
        while !partition.has_records.load(Ordering::SeqCst) {
            block_on(waiter.changed());
        }
    }

    fn is_ready(future: impl Future) -> bool {
        std::pin::pin!(future).poll(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn fetch_and_producer_both_finish() {
        explore(fetch_and_append);
    }

    #[test]
    fn checker_finds_a_change_between_the_check_and_the_sleep() {
        finds("only-sleepers-are-woken", "deadlock", fetch_and_append);
    }

    #[test]
    fn watch_reports_its_key_once() {
        explore(|| {
            let partition = appending();
            let waiter = Waiter::default();
            partition.waiters.watch(&waiter, (7, 0));
            if !partition.has_records.load(Ordering::SeqCst) {
                block_on(waiter.changed());
                partition.waiters.wake();
                assert_eq!(waiter.take_changed(), [(7, 0)]);
            }
        });
    }

    #[test]
    fn cancelled_fetch_does_not_hold_the_producer_back() {
        explore(|| {
            let partition = appending();
            let waiter = Waiter::default();
            let _entered = partition.waiters.enter(&waiter);
            is_ready(waiter.changed());
        });
    }

    #[test]
    fn only_a_sleeping_fetch_runs_before_the_produce_response() {
        explore(|| {
            let waiters = Waiters::default();
            let waiter = Waiter::default();
            let precedence = Precedence::default();
            let entered = waiters.enter(&waiter);

            let mut sleeping = Box::pin(waiter.changed());
            assert!(!is_ready(&mut sleeping));
            waiters.wake_first(&precedence);
            assert!(!is_ready(precedence.over()));
            assert!(is_ready(&mut sleeping));
            assert!(is_ready(precedence.over()));

            waiters.wake_first(&precedence);
            assert!(is_ready(precedence.over()));

            drop(entered);
            assert!(!waiters.has_any.load(Ordering::SeqCst));
        });
    }
}
