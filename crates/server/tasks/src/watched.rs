//! `Watched`: a shared value that tasks can wait on. Unlike tokio's `watch`, it wakes them in a repeatable order.

use std::sync::Arc;

use arc_swap::ArcSwap;
use tokio::sync::Notify;

/// A shared value that tasks can wait on. Reading it takes no lock.
#[derive(Debug, Default)]
pub struct Watched<T> {
    value: ArcSwap<T>,
    changed: Notify,
}

impl<T: Clone + PartialEq> Watched<T> {
    pub fn new(value: T) -> Watched<T> {
        Watched { value: ArcSwap::from_pointee(value), changed: Notify::new() }
    }

    pub fn get(&self) -> T {
        T::clone(&self.value.load())
    }

    /// Stores the value, and wakes the waiting tasks if it differs.
    pub fn set(&self, value: T) {
        if **self.value.load() != value {
            self.value.store(Arc::new(value));
            self.changed.notify_waiters();
        }
    }

    /// Returns the first value that it sees pass the test. The test runs now and whenever a change wakes the task, so a
    /// value that is replaced before the task runs is missed.
    pub async fn wait_for(&self, mut test: impl FnMut(&T) -> bool) -> T {
        loop {
            // Created before the test, so that no change is missed.
            let changed = self.changed.notified();
            let value = self.get();
            if test(&value) {
                return value;
            }
            changed.await;
        }
    }
}
