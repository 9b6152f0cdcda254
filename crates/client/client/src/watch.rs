//! tokio's `watch` channel, except that waiting tasks wake in the order in which they began to wait. tokio's order is
//! random, so a simulation could not repeat a run. The methods behave as they do in tokio.

use std::sync::Arc;

use tokio::sync::watch::Ref;
use tokio::sync::watch::error::RecvError;
use tokio::sync::{Notify, watch};

/// A sender with this value, and a receiver that has seen it.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// The sending half of the channel.
#[derive(Debug)]
pub struct Sender<T> {
    // Fields are dropped in this order, so the receivers find the channel closed when they wake.
    value: watch::Sender<T>,
    waiters: WakeOnDrop,
}

#[derive(Debug, Default)]
struct WakeOnDrop(Arc<Notify>);

impl Drop for WakeOnDrop {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

impl<T> Sender<T> {
    /// A channel without receivers.
    pub fn new(value: T) -> Sender<T> {
        Sender { value: watch::Sender::new(value), waiters: WakeOnDrop::default() }
    }

    /// A receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), changed: self.waiters.0.clone() }
    }

    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// Stores a value, and returns the previous one.
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.waiters.0.notify_waiters();
        previous
    }

    /// Changes the value in place.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.value.send_modify(modify);
        self.waiters.0.notify_waiters();
    }

    /// Changes the value in place. The receivers see a change only if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let is_modified = self.value.send_if_modified(modify);
        if is_modified {
            self.waiters.0.notify_waiters();
        }
        is_modified
    }
}

/// The receiving half of the channel. It tracks which version of the value it has seen.
#[derive(Debug)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    changed: Arc<Notify>,
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Receiver<T> {
        Receiver { value: self.value.clone(), changed: self.changed.clone() }
    }
}

impl<T> Receiver<T> {
    /// The current value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// The current value, which then counts as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }

    /// Makes the current value count as seen.
    pub fn mark_unchanged(&mut self) {
        self.value.mark_unchanged();
    }

    /// Whether the value is unseen. Fails if the sender is gone.
    pub fn has_changed(&self) -> Result<bool, RecvError> {
        self.value.has_changed()
    }

    /// Waits for an unseen value, which then counts as seen. Fails if the sender is gone and its last value was seen.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        // A loop over a value that keeps changing must still let other tasks run.
        tokio::task::coop::consume_budget().await;
        loop {
            // The future is created before the check, so that no change is missed.
            let notified = self.changed.notified();
            // The sender may store a last value just before it closes, so the value is checked after the channel.
            // tokio's `Receiver::has_changed` fails once the sender is gone, even if that value is unseen, so only its
            // error is used. `Ref::has_changed` reports whether the value was unseen before this borrow.
            let is_open = self.value.has_changed();
            if self.value.borrow_and_update().has_changed() {
                return Ok(());
            }
            is_open?;
            notified.await;
        }
    }

    /// Returns the first value that passes the test, which may be the current one.
    pub async fn wait_for(&mut self, mut test: impl FnMut(&T) -> bool) -> Result<T, RecvError>
    where
        T: Clone,
    {
        loop {
            // The block ends the borrow, which holds a lock, before the wait.
            {
                let value = self.value.borrow_and_update();
                if test(&value) {
                    return Ok(value.clone());
                }
            }
            self.changed().await?;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn waiters_wake_in_their_order_for_a_change_and_for_the_close() {
        let (sender, receiver) = channel(0);
        let (report, mut reports) = mpsc::unbounded_channel();
        for waiter in 0..20 {
            let mut receiver = receiver.clone();
            let report = report.clone();
            tokio::spawn(async move {
                while receiver.changed().await.is_ok() {
                    report.send(waiter).unwrap();
                }
                report.send(waiter).unwrap();
            });
        }
        tokio::task::yield_now().await;

        sender.send_replace(1);
        for waiter in 0..20 {
            assert_eq!(reports.recv().await, Some(waiter));
        }
        drop(sender);
        for waiter in 0..20 {
            assert_eq!(reports.recv().await, Some(waiter));
        }
    }

    #[tokio::test]
    async fn the_last_value_is_seen_after_the_close() {
        let (sender, mut receiver) = channel(0);
        assert!(!sender.send_if_modified(|_| false));
        assert!(!receiver.has_changed().unwrap());

        sender.send_modify(|value| *value = 7);
        drop(sender);
        assert!(receiver.changed().await.is_ok());
        assert!(receiver.changed().await.is_err());
        assert_eq!(receiver.wait_for(|value| *value == 7).await.unwrap(), 7);
        assert!(receiver.wait_for(|value| *value == 8).await.is_err());
    }
}
