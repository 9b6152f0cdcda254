//! `Watched`: a shared value that tasks can wait on. Unlike tokio's `watch`, it wakes them in a repeatable order.

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A shared value that tasks can wait on.
#[derive(Debug, Default)]
pub(crate) struct Watched<T> {
    value: Mutex<T>,
    changed: Notify,
}

impl<T: Clone + PartialEq> Watched<T> {
    pub(crate) fn new(value: T) -> Watched<T> {
        Watched { value: Mutex::new(value), changed: Notify::new() }
    }

    pub(crate) fn get(&self) -> T {
        self.value.lock().clone()
    }

    /// Stores the value, and wakes the waiting tasks if it differs.
    pub(crate) fn set(&self, value: T) {
        let mut current = self.value.lock();
        if *current != value {
            *current = value;
            drop(current);
            self.changed.notify_waiters();
        }
    }

    /// Returns the first value that passes the test. The test runs now and after every change.
    pub(crate) async fn wait_for(&self, mut test: impl FnMut(&T) -> bool) -> T {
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
