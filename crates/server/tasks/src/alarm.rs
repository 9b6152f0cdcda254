//! One timer for all timeouts of a task. Starting and cancelling one of tokio's timers locks the runtime's timer wheel,
//! so the requests of a connection share a timer that is left running.

use std::fmt;
use std::future::poll_fn;
use std::task::Poll;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{BoxFuture, sleep_until};

/// Wakes one task no later than its earliest deadline. That task must poll all its waits whenever it wakes.
#[derive(Default)]
pub struct Alarm(Mutex<Option<(Instant, BoxFuture<'static, ()>)>>);

impl Alarm {
    /// Returns at `deadline`. All waits share one timer, which is stored with the time at which it is due.
    pub async fn at(&self, deadline: Instant) {
        poll_fn(|context| {
            if super::now() >= deadline {
                return Poll::Ready(());
            }
            let mut timer = self.0.lock();
            // A timer that is due too late is replaced. An earlier one stays, and only causes an extra wake-up.
            timer.take_if(|(due, _)| *due > deadline);
            let (_, sleep) = timer.get_or_insert_with(|| (deadline, Box::pin(sleep_until(deadline))));
            if sleep.as_mut().poll(context).is_ready() {
                // The timer has fired. Wake the task again, so that the waits that relied on it set another one.
                *timer = None;
                context.waker().wake_by_ref();
            }
            Poll::Pending
        })
        .await;
    }
}

impl fmt::Debug for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Alarm").field(&self.0.lock().as_ref().map(|(due, ..)| *due)).finish()
    }
}
